//! Notices that the OSD has started with an older state of its store than it once had: from a backup, a snapshot of its
//! virtual machine, or a disk that ignores flushes. Ceph has no such check.
//!
//! PGs must not take such an OSD for a survivor of the intervals that its store has missed, or they would go on without the
//! writes of that time. The monitors therefore treat it as one with an empty store, whose copies count for what they show. They
//! see the state of the store in `MOSDBoot`, unless the OSD has got newer maps first; then it says that it was never up.
//!
//! The evidence is `up_thru`, which an OSD requests only for maps that it has committed. An older state from the same
//! epoch, or of an OSD that has led no PG since, goes unnoticed.

use os::Transaction;

use crate::Osd;
use crate::context::Cx;

impl Osd {
    /// To be called for new maps, before the OSD's state follows them. `txn` stores them.
    pub(crate) fn notice_outdated_store(&mut self, cx: &mut Cx, txn: &mut Transaction) {
        let (me, stored) = (self.setup.whoami, self.epoch_at_start);
        let Some(maps) = self.maps.as_mut().filter(|maps| maps.superblock.mounted != 0) else { return };
        let info = maps.current().info(me);
        let has_successor = maps.current().uuid(me) != self.setup.osd_fsid;
        if self.boot_epoch != 0 || has_successor || info.up_thru <= stored {
            return;
        }
        maps.superblock.mounted = 0;
        maps.write_superblock(txn);
        let text = format!(
            "osd.{me} has lost writes that it had confirmed: its store ends at epoch {stored}, but it had reached epoch {}. \
             Its PGs take their state from the other copies, and wait for those if necessary. An older copy of its disk was \
             put in its place, or the disk or its controller ignores flushes",
            info.up_thru
        );
        cx.log(node::Level::Warn, text.clone());
        self.cluster_log.lost_writes(cx.now, me, info.up_from, text);
    }
}
