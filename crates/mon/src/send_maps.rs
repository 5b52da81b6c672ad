//! Sends OSD maps to OSDs and clients.
//!
//! One that has been away for long may lack tens of thousands. Reading them at once would take longer than an election
//! timeout, so each input sends one message, and peers take turns.
//!
//! The answer to a request that another monitor has forwarded is only the first message. The OSD asks its own monitor for the rest.

use bytes::Bytes;
use messages::MOSDMap;
use node::ConnId;
use types::Epoch;

use crate::core::{Cx, Mon};

/// Epochs per `MOSDMap` (Ceph: `osd_map_message_max`).
const MAPS_MAX: Epoch = 40;

/// Maps that are being sent to a peer, up to whichever is the newest by then.
#[derive(Debug, Clone, Copy)]
pub struct MapStream {
    conn: ConnId,
    first: Epoch,
    next: Epoch,
}

impl Mon {
    pub(crate) fn map_message(&self) -> MOSDMap {
        MOSDMap {
            fsid: self.setup.fsid,
            oldest_map: self.state.first_map,
            newest_map: self.state.osdmap.epoch,
            ..MOSDMap::default()
        }
    }

    pub(crate) fn send_latest_map(&self, cx: &mut Cx, conn: ConnId) {
        let epoch = self.state.osdmap.epoch;
        let mut m = self.map_message();
        if let Some(full) = self.full(cx, epoch) {
            m.maps.insert(epoch, full);
            cx.send(conn, m);
        }
    }

    /// Tells the OSDs that are up that they can delete old maps. Otherwise they would keep them until the next epoch.
    pub(crate) fn notify_trimmed(&self, cx: &mut Cx) {
        for conn in self.sessions.subscribed("osdmap").into_iter().filter(|conn| self.reporter(*conn).is_some()) {
            cx.send(conn, self.map_message());
        }
    }

    /// Sends all epochs from `first` on, as increments if possible.
    pub(crate) fn send_maps(&mut self, cx: &mut Cx, conn: ConnId, first: Epoch) {
        // An OSD asks again when it sees that there are more.
        if !self.map_streams.iter().any(|stream| stream.conn == conn && stream.first <= first) {
            self.map_streams.retain(|stream| stream.conn != conn);
            self.send_next_maps(cx, MapStream { conn, first, next: first });
        }
    }

    /// Sends one more message to the peer that has waited longest.
    pub(crate) fn continue_map_streams(&mut self, cx: &mut Cx) {
        if let Some(stream) = self.map_streams.pop_front().filter(|stream| self.sessions.get(stream.conn).is_some()) {
            self.send_next_maps(cx, stream);
        }
    }

    fn send_next_maps(&mut self, cx: &mut Cx, stream: MapStream) {
        let newest = self.state.osdmap.epoch;
        let mut next = stream.next.max(self.state.first_map);
        if next > newest {
            return;
        }
        // An OSD needs each epoch, and asks another monitor for one that is left out.
        let may_skip = self.sessions.get(stream.conn).is_some_and(|session| !session.peer.name.is_osd());
        // A full map needs its own message: if there are increments, too, the kernel client applies them first.
        let is_oldest = next == self.state.first_map && next < newest;
        let mut m = self.maps_between(cx, next, if is_oldest { next } else { newest.min(next + MAPS_MAX - 1) });
        if m.last().is_none() && may_skip {
            self.skip_unreadable(cx, next, &mut m);
        } else if m.last().is_none() && is_oldest {
            // It cannot be read, and there is nothing to make it from. To the peer, it has been deleted.
            next += 1;
            m.oldest_map = next;
            m.maps.extend(self.full(cx, next).map(|full| (next, full)));
        }
        let last = m.last().unwrap_or(next);
        if m.last().is_some() || is_oldest {
            cx.send(stream.conn, m);
        }
        if last < newest {
            self.map_streams.push_back(MapStream { next: last + 1, ..stream });
        }
    }

    /// Adds the first full map after an epoch that cannot be read. To the peer, those before it have been deleted.
    fn skip_unreadable(&self, cx: &mut Cx, epoch: Epoch, m: &mut MOSDMap) {
        if let Some((next, full)) = (epoch + 1..=self.state.osdmap.epoch).find_map(|e| Some((e, self.full(cx, e)?))) {
            m.oldest_map = next;
            m.maps.insert(next, full);
        }
    }

    /// Whether a map may be added to a message. Receivers have limits: 16 MiB in the kernel.
    pub(crate) fn fits_into(&self, m: &MOSDMap, map: &Bytes) -> bool {
        m.last().is_none() || m.bytes() + map.len() as u64 <= self.config.u64("osd_map_message_max_bytes")
    }

    /// These epochs, as far as they fit and can be read.
    fn maps_between(&self, cx: &mut Cx, first: Epoch, last: Epoch) -> MOSDMap {
        let mut m = self.map_message();
        for epoch in first..=last {
            // The oldest epoch has no predecessor that an increment could be applied to.
            let inc = if epoch > self.state.first_map { self.inc(cx, epoch) } else { None };
            let is_full = inc.is_none();
            let Some(map) = inc.or_else(|| self.full(cx, epoch)) else { break };
            if !self.fits_into(&m, &map) {
                break;
            }
            let maps = if is_full { &mut m.maps } else { &mut m.incremental_maps };
            maps.insert(epoch, map);
        }
        m
    }
}
