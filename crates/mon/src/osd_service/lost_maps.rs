//! OSDs that have newer maps than the leader: the monitors were restored from an older copy, or rebuilt without them.
//!
//! Clients of these monitors must not use such an OSD, because new pools and snapshots would get the ids of ones that it has
//! data of. Once the monitors reach its epoch, the OSD sees that their maps differ, and stops (`osd::forked_maps`).

use messages::ClogLevel;
use node::ConnId;
use types::{Epoch, OsdId};

use crate::core::{Cx, Mon};

impl Mon {
    /// Marks an OSD down that has the map `epoch`, if the monitors do not. Returns whether that is so.
    pub(super) fn refuse_if_ahead(&mut self, cx: &mut Cx, conn: ConnId, osd: OsdId, epoch: Epoch) -> bool {
        let ours = self.state.osdmap.epoch;
        if epoch <= ours {
            return false;
        }
        if self.osd.ahead.insert(osd) {
            let text = format!(
                "osd.{osd} has map {epoch}, but the monitors only {ours}: they were restored from an older copy, or rebuilt \
                 without this OSD, which cannot be used with them; `spirula explain` says what helps"
            );
            self.pending.clog(ClogLevel::Error, text);
        }
        if self.state.osdmap.is_up(osd) {
            self.map().mark_down(cx.now.wall, osd);
        }
        // So that the OSD's own log can say why.
        self.send_maps(cx, conn, ours);
        true
    }
}
