//! Recently active clients are sent the new map as soon as it shows an OSD down.
//!
//! Clients do not follow the map; they ask for the next one when a session with an OSD ends. A client that is only
//! connecting when its OSD dies gets refused, retries, and asks for a map only once its operation is ten seconds old
//! (Ceph: `objecter_timeout`, `Objecter::tick`). So does a client that asked but was answered with a map from before
//! the failure. If it has sessions with other OSDs, this message gets it the map at once; a new client that has none gets it
//! from its monitor (`mon/src/subs.rs`).
//!
//! The cost is one small message for each client that would have been sent the same map with its next operation.

use std::sync::Arc;
use std::time::Duration;

use node::{ConnId, Now};
use osdmap::OsdMap;
use types::Epoch;

use crate::Osd;
use crate::context::Cx;
use crate::sessions::Conn;

/// Clients whose last operation is older have long asked for a map themselves if an operation is stuck.
const RECENT: Duration = Duration::from_secs(30);

impl Conn {
    /// Notes that the peer sent an operation and has the map of this epoch.
    pub(crate) fn note_op(&mut self, now: Now, has: Epoch) {
        if self.peer().name.is_client() {
            let before = self.last_op.map_or(0, |(_, epoch)| epoch);
            self.last_op = Some((now.mono, has.max(before)));
        }
    }

    /// The epoch that a client has, if it was active recently.
    fn recent_client_epoch(&self, now: Now) -> Option<Epoch> {
        let (at, has) = self.last_op?;
        (now.mono.saturating_sub(at) < RECENT).then_some(has)
    }
}

impl Osd {
    /// Sends the newest map to recently active clients if one of these new maps marks an OSD down.
    pub(crate) fn notify_osd_down(&mut self, cx: &mut Cx, maps: &[Arc<OsdMap>]) {
        if !maps.iter().any(|map| map.marks_osd_down()) {
            return;
        }
        self.collect_from_shards(cx.now);
        let recent = |(conn, c): (&ConnId, &Conn)| Some((*conn, c.recent_client_epoch(cx.now)?));
        let clients: Vec<(ConnId, Epoch)> = self.conns.iter().filter_map(recent).collect();
        for (conn, has) in clients {
            self.share_map(cx, conn, has);
        }
    }
}

#[cfg(test)]
mod tests {
    use node::ConnId;
    use osdmap::Incremental;
    use types::{Uuid, osd_state};

    use crate::testing::{client, learn, osd};

    #[test]
    fn recently_active_clients_are_told_at_once_that_an_osd_is_down() {
        let (mut osd, store) = osd();
        client(&mut osd, 1, Some((95, 1)));
        client(&mut osd, 2, Some((20, 1)));
        client(&mut osd, 3, None);
        let mut reweighted = Incremental::new(Uuid::default(), 2);
        reweighted.new_weight.insert(1, 0x8000);
        let (mut osd, told) = learn(osd, &store, reweighted, 99);
        assert_eq!(told, []);
        client(&mut osd, 1, Some((98, 2)));
        client(&mut osd, 4, Some((98, 3)));
        let mut down = Incremental::new(Uuid::default(), 3);
        down.new_state.insert(1, osd_state::UP);
        // Not those that have this map already, were idle for long, or never sent an operation.
        assert_eq!(learn(osd, &store, down, 100).1, [ConnId(1)]);
    }
}
