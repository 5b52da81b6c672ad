//! OSDs that have newer maps than the leader: the monitors were restored from an older copy, or rebuilt without them.
//!
//! Clients of these monitors must not use such an OSD, because new pools and snapshots would get the ids of ones that it has
//! data of. Once the monitors reach its epoch, the OSD sees that their maps differ, and stops (`osd::forked_maps`).

use std::time::Duration;

use messages::ClogLevel;
use node::ConnId;
use types::{Epoch, OsdId};

use crate::core::{Cx, Mon};

/// `explain` finds the OSD by its line among the latest errors, so that is repeated.
const REPORT_INTERVAL: Duration = Duration::from_secs(120);

impl Mon {
    /// If the OSD's map `epoch` is newer than the monitors', keeps it down and returns `true`.
    pub(super) fn refuse_if_ahead(&mut self, cx: &mut Cx, conn: ConnId, osd: OsdId, epoch: Epoch) -> bool {
        let ours = self.state.osdmap.epoch;
        if epoch <= ours {
            return false;
        }
        if self.osd.reported_ahead.get(&osd).is_none_or(|at| cx.now.mono >= *at + REPORT_INTERVAL) {
            self.osd.reported_ahead.insert(osd, cx.now.mono);
            let text = format!(
                "osd.{osd} has map {epoch}, but the monitors only {ours}: they were restored from an older copy, or rebuilt \
                 without this OSD, which cannot be used with them; `spirula explain` says what helps"
            );
            self.pending.clog(ClogLevel::Error, text);
        }
        // Another process may run under this id, with a store that fits.
        let has_successor = self.reporter(conn) != Some(osd) && self.is_connected(osd);
        if self.state.osdmap.is_up(osd) && !has_successor {
            self.map().mark_down(cx.now.wall, osd);
        }
        // So that the log of an OSD that boots can say why.
        self.send_maps(cx, conn, ours);
        true
    }
}
