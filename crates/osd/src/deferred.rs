//! Messages that arrived before the map or the PG that they need.

use std::collections::BTreeSet;

use messages::{Body, Message};
use node::{ConnId, Now};
use types::{Epoch, SpgId};

/// Further messages are dropped, and their sessions closed, so that the peers resend what still matters.
pub(crate) const MESSAGES_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) struct DeferredMessage {
    pub conn: ConnId,
    pub msg: Message,
    pub arrived: Now,
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct DeferredMessages {
    /// In order of arrival.
    messages: Vec<DeferredMessage>,
    /// The size of clients' operations among them.
    client_bytes: u64,
    /// Connections of which a message was dropped.
    overflowed: BTreeSet<ConnId>,
    /// Clients of which an operation for an absent PG was dropped.
    dropped: BTreeSet<(ConnId, SpgId)>,
    /// Some of the messages may be handled now.
    retry: bool,
}

impl DeferredMessages {
    pub fn push(&mut self, conn: ConnId, mut msg: Message, arrived: Now) {
        if self.messages.len() < MESSAGES_MAX {
            if let Body::MOSDOp(op) = &mut msg.body {
                op.copy_small_data();
            }
            self.client_bytes += client_bytes(&msg);
            self.messages.push(DeferredMessage { conn, msg, arrived });
        } else {
            self.overflowed.insert(conn);
        }
    }

    /// Defers a client's operation for a PG that does not exist. If all of its copies are lost, that lasts until an
    /// operator acts. So beyond `bytes_max`, operations are dropped instead of keeping the clients of other PGs
    /// waiting, and with one of them all later ones of its client for that PG.
    pub fn push_for_absent_pg(&mut self, conn: ConnId, id: SpgId, msg: Message, arrived: Now, bytes_max: u64) {
        if self.client_bytes + client_bytes(&msg) > bytes_max || self.messages.len() >= MESSAGES_MAX / 2 {
            self.dropped.insert((conn, id));
        } else {
            self.push(conn, msg, arrived);
        }
    }

    /// A copy that is going away has dropped operations of this client, which were for the PG's next copy.
    pub fn note_dropped(&mut self, conn: ConnId, id: SpgId) {
        self.dropped.insert((conn, id));
        self.retry = true;
    }

    /// Whether this client's operations for the PG are dropped until it is disconnected.
    pub fn drops(&self, conn: ConnId, id: SpgId) -> bool {
        !self.dropped.is_empty() && self.dropped.contains(&(conn, id))
    }

    /// The connections of which operations were dropped for a PG that is no longer absent.
    pub fn take_dropped(&mut self, is_absent: impl Fn(SpgId) -> bool) -> BTreeSet<ConnId> {
        let there = self.dropped.iter().filter(|(_, id)| !is_absent(*id)).map(|(conn, _)| *conn).collect();
        self.dropped.retain(|(_, id)| is_absent(*id));
        there
    }

    /// The messages are tried again at the end of the current input.
    pub fn retry_soon(&mut self) {
        self.retry = true;
    }

    pub fn take_retry(&mut self) -> bool {
        std::mem::take(&mut self.retry)
    }

    pub fn take_overflowed(&mut self) -> BTreeSet<ConnId> {
        std::mem::take(&mut self.overflowed)
    }

    pub fn iter(&self) -> impl Iterator<Item = &DeferredMessage> {
        self.messages.iter()
    }

    /// Whether a message from this connection needs a later map than this one.
    pub fn has_later_than(&self, conn: ConnId, epoch: Epoch) -> bool {
        let is_later = |m| pg::route(m).is_some_and(|(_, needs)| needs > epoch);
        self.messages.iter().any(|m| m.conn == conn && is_later(&m.msg))
    }

    /// Whether a message from this connection waits for this PG.
    pub fn has_any_for(&self, conn: ConnId, id: SpgId) -> bool {
        self.messages.iter().any(|m| m.conn == conn && pg::route(&m.msg).is_some_and(|(to, _)| to == id))
    }

    /// Drops the messages of a connection that has ended.
    pub fn drop_from(&mut self, conn: ConnId) {
        self.messages.retain(|m| m.conn != conn);
        self.dropped.retain(|(of, _)| *of != conn);
        self.client_bytes = self.messages.iter().map(|m| client_bytes(&m.msg)).sum();
    }

    pub fn take_all(&mut self) -> Vec<DeferredMessage> {
        self.client_bytes = 0;
        std::mem::take(&mut self.messages)
    }

    /// What clients' operations here count against `osd_client_message_size_cap`.
    pub fn client_bytes(&self) -> u64 {
        self.client_bytes
    }
}

fn client_bytes(msg: &Message) -> u64 {
    if let Body::MOSDOp(op) = &msg.body { op.memory_needed() } else { 0 }
}

#[cfg(test)]
mod tests {
    use messages::MOSDOp;
    use types::{OsdOp, op};

    use super::*;

    #[test]
    fn a_small_write_does_not_keep_the_buffer_in_which_it_has_arrived() {
        let (mut deferred, buffer) = (DeferredMessages::default(), bytes::Bytes::from(vec![7; 64 << 10]));
        let ops = vec![OsdOp::extent(op::WRITE, 0, 4096, buffer.slice(..4096))];
        let now = Now { mono: std::time::Duration::ZERO, wall: types::UTime::ZERO };
        deferred.push(ConnId(1), Message::new(MOSDOp { ops, ..MOSDOp::default() }), now);
        assert!(buffer.is_unique() && deferred.client_bytes >= 4096);
    }
}
