//! Holds messages back while other threads read from the disk what the node will need for them, as far as it can
//! tell ([`node::Node::accesses`]), or compress their data ([`node::Node::payloads`]).
//!
//! A node's look-ups in the store block its thread. If metadata is not in memory, the disk would get one request at a time,
//! and every client and heartbeat would wait for it.
//!
//! Invariants:
//! - The messages of a connection stay in order, except for pings, and come before its end. To the node, a prefetch is like
//!   a slow network.
//! - Of a client, only requests and its answers to backoffs are held, and they count against the node's room. When it
//!   disconnects, they are dropped from the first one on that is not compressed yet: the node would have to compress all of
//!   them at once.
//! - Messages that are ready go one at a time. Their connections take turns, with each other and with new inputs. The driver
//!   can pause that, since hundreds may have gathered.
//! - After [`HELD_MAX`], a message no longer waits for the disk: the node does. Otherwise an OSD whose disk hangs would
//!   look healthy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use messages::{Attachment, Body, MOSDOp, Message};
use node::{ConnId, Endpoint, Input, Token};
use os::{Access, Payload, Residency};
use types::{EntityName, HObject};

use crate::Effect;
use crate::precompression::Precompression;

const HELD_MAX: Duration = Duration::from_secs(3);
/// With this many requests held, no more are read from clients. More would not keep the disk busier.
const REQUESTS_MAX: usize = 256;

/// Identifies a prefetch, or the compression of a message's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrefetchId(pub(crate) Requester);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    Message(HeldId),
    Payloads(HeldId),
    /// See [`node::Output::Prefetch`].
    Node(Token),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeldId {
    pub conn: ConnId,
    number: u64,
}

/// See [`node::Node::accesses`].
type Accesses<'a> = &'a dyn Fn(&Message) -> Vec<Access>;
/// See [`node::Node::payloads`].
type Payloads<'a> = &'a dyn Fn(&Message) -> Vec<Payload>;

/// What a message needs when it arrives.
struct Needs {
    seen: Vec<Access>,
    missing: Vec<Access>,
    payloads: Vec<Payload>,
}

#[derive(Debug)]
struct Held {
    number: u64,
    via: Endpoint,
    msg: Message,
    since: Duration,
    /// What it takes of the room for clients' requests, if it is one.
    cost: Option<u64>,
    /// The accesses that were looked at, and prefetched if necessary. That is done only once for each.
    seen: Vec<Access>,
    awaits_disk: bool,
    payloads: Option<Arc<[Payload]>>,
    awaits_compression: bool,
}

impl Held {
    fn is_ready(&self) -> bool {
        !self.awaits_disk && !self.awaits_compression
    }
}

/// Whose messages stay held although they are ready.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pause {
    #[default]
    Nobody,
    Clients,
    All,
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct Prefetching {
    /// No queue is empty.
    held: BTreeMap<ConnId, VecDeque<Held>>,
    /// Includes each connection whose first message is ready, and none twice.
    turns: VecDeque<ConnId>,
    pause: Pause,
    /// The last input was a message that had become ready.
    was_last: bool,
    next_number: u64,
    /// Inputs that the node gets before any others.
    released: VecDeque<Input>,
    /// Those of released messages. The store keeps their compressed data as long as they exist.
    released_payloads: Vec<Arc<[Payload]>>,
    compression: Precompression,
    started: VecDeque<(PrefetchId, Vec<Access>)>,
    finished: Vec<HeldId>,
    /// The number and the size of clients' requests that are held.
    requests: usize,
    bytes: u64,
    /// The sessions with other OSDs. What they send is limited by what their clients may.
    osds: BTreeMap<ConnId, EntityName>,
}

impl Prefetching {
    /// Returns the input if the node can have it now. Otherwise [`Self::next_released`] will. There must be none released.
    pub fn admit(
        &mut self,
        now: Duration,
        store: &dyn Residency,
        accesses: Accesses,
        payloads: Payloads,
        input: Input,
    ) -> Option<Input> {
        match &input {
            Input::Connected { conn, via: Endpoint::Cluster, peer, .. } if peer.name.is_osd() => {
                _ = self.osds.insert(*conn, peer.name)
            }
            Input::Reset { conn } => _ = self.osds.remove(conn),
            _ => {}
        }
        match input {
            Input::Message { conn, via, ref msg } if self.may_hold(conn, via, msg) => {
                let seen = if store.is_cold() { accesses(msg) } else { Vec::new() };
                let missing = missing_of(&seen, store);
                let payloads = payloads(msg);
                if missing.is_empty() && payloads.is_empty() && !self.held.contains_key(&conn) {
                    return Some(input);
                }
                let Input::Message { msg, .. } = input else { unreachable!("it was matched as one") };
                self.hold(now, conn, via, msg, Needs { seen, missing, payloads });
                return None;
            }
            _ if self.held.is_empty() => return Some(input),
            // librados sends them every few seconds while it has a watch, and they ask for nothing.
            Input::Message { msg: Message { body: Body::MPing(_), .. }, .. } => return Some(input),
            // A new session with an OSD may replace any other with it.
            Input::Connected { conn, via: Endpoint::Cluster, .. } => self.release_all_of_peer(conn),
            Input::Reset { conn } => {
                self.release_while(conn, |held| held.cost.is_none() || !held.awaits_compression);
                self.drop_held(conn);
            }
            Input::Message { conn, .. } | Input::Connected { conn, .. } | Input::RemoteReset { conn } => {
                self.release_while(conn, |_| true);
            }
            _ => return Some(input),
        }
        self.released.push_back(input);
        None
    }

    fn may_hold(&self, conn: ConnId, via: Endpoint, msg: &Message) -> bool {
        match via {
            Endpoint::Public => matches!(msg.body, Body::MOSDOp(_) | Body::MOSDBackoff(_)),
            _ => self.osds.contains_key(&conn),
        }
    }

    fn hold(
        &mut self,
        now: Duration,
        conn: ConnId,
        via: Endpoint,
        mut msg: Message,
        Needs { seen, missing, payloads }: Needs,
    ) {
        let cost = match &msg.body {
            Body::MOSDOp(m) if via == Endpoint::Public => Some(cost_of(m)),
            Body::MOSDBackoff(m) if via == Endpoint::Public => Some((name_len(&m.begin) + name_len(&m.end)) as u64),
            _ => None,
        };
        self.next_number += 1;
        let (number, awaits_disk, awaits_compression) = (self.next_number, !missing.is_empty(), !payloads.is_empty());
        let (id, payloads) = (HeldId { conn, number }, awaits_compression.then(|| payloads.into()));
        if awaits_disk {
            self.started.push_back((PrefetchId(Requester::Message(id)), missing));
        }
        if let Some(payloads) = &payloads {
            self.compression.add(id, payloads, cost.is_some());
            // A request may have to wait in the node, too.
            if let Body::MOSDOp(m) = &mut msg.body {
                m.attachment = Attachment(Some(Arc::new(Arc::clone(payloads))));
            }
        }
        let held = Held { number, via, msg, since: now, cost, seen, awaits_disk, payloads, awaits_compression };
        if let Some(cost) = held.cost {
            (self.requests, self.bytes) = (self.requests + 1, self.bytes + cost);
        }
        self.held.entry(conn).or_default().push_back(held);
    }

    /// The next prefetch for the driver to start.
    pub fn next_started(&mut self) -> Option<(PrefetchId, Vec<Access>)> {
        self.started.pop_front()
    }

    /// The next [`Effect::Precompress`].
    pub fn next_compression(&mut self) -> Option<Effect> {
        let (id, payloads) = self.compression.start()?;
        Some(Effect::Precompress { id: PrefetchId(Requester::Payloads(id)), payloads })
    }

    /// The next input that comes before a new one. The node must have handled the one before.
    pub fn next_released(&mut self) -> Option<Input> {
        if self.released.is_empty() {
            self.released_payloads.clear();
        }
        self.released.pop_front().or_else(|| if std::mem::take(&mut self.was_last) { None } else { self.next_ready() })
    }

    /// The next message that is ready, if [`Self::next_released`] has none and there is no new input either.
    pub fn next_ready(&mut self) -> Option<Input> {
        while self.released.is_empty() {
            let conn = self.turns.remove(self.turns.iter().position(|conn| !self.is_paused(*conn))?)?;
            self.was_last = self.release_first_if(conn, Held::is_ready);
            self.note_ready(conn);
        }
        self.released.pop_front()
    }

    /// A pause begins only if messages are ready.
    pub fn pause(&mut self, pause: Pause) {
        if !self.turns.is_empty() {
            self.pause = self.pause.max(pause);
        }
    }

    pub fn end_pause(&mut self) {
        self.pause = Pause::Nobody;
    }

    fn is_paused(&self, conn: ConnId) -> bool {
        self.pause == Pause::All || self.pause == Pause::Clients && !self.osds.contains_key(&conn)
    }

    pub fn paused_sessions(&self) -> usize {
        self.turns.iter().filter(|conn| self.is_paused(**conn)).count()
    }

    /// Gives a connection a turn if its first message is ready.
    fn note_ready(&mut self, conn: ConnId) {
        if self.held.get(&conn).and_then(VecDeque::front).is_some_and(Held::is_ready) && !self.turns.contains(&conn) {
            self.turns.push_back(conn);
        }
    }

    /// A prefetch has ended. Its message may be gone.
    pub fn done(&mut self, id: HeldId) {
        self.finished.push(id);
    }

    /// The data of a message is compressed. The message may be gone.
    pub fn compressed(&mut self, id: HeldId) {
        self.compression.done(id);
        if let Some(held) = self.find(id) {
            held.awaits_compression = false;
            self.note_ready(id.conn);
        }
    }

    fn find(&mut self, id: HeldId) -> Option<&mut Held> {
        let queue = self.held.get_mut(&id.conn)?;
        queue.get_mut(queue.binary_search_by_key(&id.number, |held| held.number).ok()?)
    }

    /// Releases the messages whose prefetch has ended, unless what it has read shows that they need more.
    pub fn go_on(&mut self, store: &dyn Residency, accesses: Accesses) {
        while let Some(id) = self.finished.pop() {
            let Some(held) = self.find(id).filter(|held| held.awaits_disk) else { continue };
            let mut new = accesses(&held.msg);
            new.retain(|access| !held.seen.contains(access));
            let missing = missing_of(&new, store);
            held.seen.extend(new);
            held.awaits_disk = !missing.is_empty();
            match missing.is_empty() {
                true => self.note_ready(id.conn),
                false => self.started.push_back((PrefetchId(Requester::Message(id)), missing)),
            }
        }
    }

    /// The node has closed a connection, and expects nothing more from it.
    pub fn drop_conn(&mut self, conn: ConnId) {
        self.drop_held(conn);
        self.osds.remove(&conn);
        self.released.retain(|input| !matches!(input, Input::Message { conn: of, .. } | Input::Connected { conn: of, .. } if *of == conn));
    }

    fn drop_held(&mut self, conn: ConnId) {
        for cost in self.held.remove(&conn).into_iter().flatten().filter_map(|held| held.cost) {
            (self.requests, self.bytes) = (self.requests - 1, self.bytes - cost);
        }
    }

    fn release_while(&mut self, conn: ConnId, may_go: impl Fn(&Held) -> bool) {
        while self.release_first_if(conn, &may_go) {}
    }

    fn release_first_if(&mut self, conn: ConnId, may_go: impl Fn(&Held) -> bool) -> bool {
        let Some(queue) = self.held.get_mut(&conn) else { return false };
        let Some(held) = queue.pop_front_if(|held| may_go(held)) else { return false };
        if queue.is_empty() {
            self.held.remove(&conn);
        }
        if let Some(cost) = held.cost {
            (self.requests, self.bytes) = (self.requests - 1, self.bytes - cost);
        }
        self.released_payloads.extend(held.payloads);
        self.released.push_back(Input::Message { conn, via: held.via, msg: held.msg });
        true
    }

    /// Releases the messages of all sessions with the OSD at the other end of this one.
    fn release_all_of_peer(&mut self, conn: ConnId) {
        let is_same = |other: &ConnId| self.osds.get(other).is_some_and(|name| self.osds.get(&conn) == Some(name));
        for other in self.held.keys().copied().filter(is_same).collect::<Vec<_>>() {
            self.release_while(other, |_| true);
        }
    }

    /// What is left of the node's room for clients' requests.
    pub fn room(&self, of_node: u64) -> u64 {
        if self.requests < REQUESTS_MAX { of_node.saturating_sub(self.bytes) } else { 0 }
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.held
            .values()
            .filter_map(VecDeque::front)
            .filter(|held| held.awaits_disk && !held.awaits_compression)
            .map(|held| held.since + HELD_MAX)
            .min()
    }

    pub fn wake(&mut self, now: Duration) {
        for conn in self.held.keys().copied().collect::<Vec<_>>() {
            let late = self.held.get_mut(&conn).into_iter().flatten().take_while(|held| held.since + HELD_MAX <= now);
            late.for_each(|held| held.awaits_disk = false);
            self.note_ready(conn);
        }
    }
}

/// Includes the parts of a request whose size the node has not checked yet.
fn cost_of(m: &MOSDOp) -> u64 {
    m.memory_needed() + (name_len(&m.hobj) + size_of_val(&m.snaps[..]) + size_of_val(&m.ops[..])) as u64
}

fn name_len(object: &HObject) -> usize {
    object.oid.len() + object.key.len() + object.nspace.len()
}

/// The accesses from the first one on for which the store would wait. The prefetch looks at the rest.
fn missing_of(accesses: &[Access], store: &dyn Residency) -> Vec<Access> {
    accesses.iter().skip_while(|access| !store.would_wait(access)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use messages::{BackoffOp, MOSDBackoff, MOSDRepOp, MPing};
    use os::{AccessKind, Coll};
    use types::{OsdOp, op};

    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    /// Lacks the objects whose names begin with `cold`.
    struct Store;

    impl Residency for Store {
        fn is_cold(&self) -> bool {
            true
        }

        fn would_wait(&self, access: &Access) -> bool {
            access.oid.hobj.oid.as_bytes().starts_with(b"cold")
        }
    }

    fn object(name: &str) -> HObject {
        HObject { oid: name.into(), ..HObject::default() }
    }

    fn attrs_of(name: &str) -> Access {
        Access::new(Coll::Meta, object(name), AccessKind::Attrs)
    }

    fn accesses(msg: &Message) -> Vec<Access> {
        let name = if let Body::MOSDOp(m) = &msg.body { m.hobj.oid.to_string() } else { "cold".into() };
        vec![attrs_of(&name)]
    }

    /// 4 MiB for the objects whose names end with `large`, and for all writes from OSDs.
    fn payloads(msg: &Message) -> Vec<Payload> {
        let is_small = match &msg.body {
            Body::MOSDOp(m) => !m.hobj.oid.as_bytes().ends_with(b"large"),
            other => !matches!(other, Body::MOSDRepOp(_)),
        };
        let payload = || Payload {
            coll: Coll::Meta,
            oid: object("").into(),
            off: Some(0),
            data: vec![0; 4 << 20].into(),
            hints: None,
        };
        (!is_small).then(payload).into_iter().collect()
    }

    fn done(p: &mut Prefetching, id: PrefetchId, accesses: Accesses) {
        let Requester::Message(id) = id.0 else { unreachable!() };
        p.done(id);
        p.go_on(&Store, accesses);
    }

    /// Sends a write of 100 bytes; returns whether the node gets it at once.
    fn write(p: &mut Prefetching, conn: u64, name: &str) -> bool {
        let ops = vec![OsdOp::extent(op::WRITE, 0, 100, vec![1u8; 100])];
        let msg = Message::new(MOSDOp { hobj: object(name), ops, ..MOSDOp::default() });
        p.admit(NOW, &Store, &accesses, &payloads, Input::Message { conn: ConnId(conn), via: Endpoint::Public, msg })
            .is_some()
    }

    fn released(p: &mut Prefetching) -> Vec<String> {
        let name = |input| match input {
            Input::Message { msg: Message { body: Body::MOSDOp(m), .. }, .. } => m.hobj.oid.to_string(),
            other => format!("{other:?}"),
        };
        std::iter::from_fn(|| p.next_released().or_else(|| p.next_ready())).map(name).collect()
    }

    #[test]
    fn a_connection_keeps_its_order_and_holds_up_no_other() {
        let mut p = Prefetching::default();
        let at_once =
            [(1, "a"), (1, "cold1"), (1, "b"), (1, "cold2"), (2, "c")].map(|(conn, o)| write(&mut p, conn, o));
        assert_eq!(at_once, [true, false, false, false, true]);
        let [first, second] = [(); 2].map(|()| p.next_started().unwrap().0);
        done(&mut p, second, &accesses);
        assert!(released(&mut p).is_empty() && p.room(1000) < 700);
        done(&mut p, first, &accesses);
        assert_eq!(released(&mut p), ["cold1", "b", "cold2"]);
        assert_eq!((p.room(1000), p.next_deadline(), write(&mut p, 1, "d")), (1000, None, true));
    }

    #[test]
    fn messages_come_before_the_end_of_their_connection_unless_the_node_has_closed_it() {
        let mut p = Prefetching::default();
        assert!(!write(&mut p, 1, "cold1") && !write(&mut p, 2, "cold2"));
        assert!(p.admit(NOW, &Store, &accesses, &payloads, Input::Reset { conn: ConnId(1) }).is_none());
        p.drop_conn(ConnId(2));
        while let Some((id, _)) = p.next_started() {
            done(&mut p, id, &accesses);
        }
        assert_eq!(released(&mut p), ["cold1", "Reset { conn: conn#1 }"]);
        assert_eq!(p.room(1000), 1000);
    }

    #[test]
    fn clients_wait_while_many_requests_are_held_but_not_for_a_disk_that_hangs() {
        let mut p = Prefetching::default();
        (0..REQUESTS_MAX).for_each(|_| _ = write(&mut p, 1, "cold"));
        assert_eq!(p.room(u64::MAX), 0);
        assert!(!write(&mut p, 2, "cold"));
        let (other, _) = std::iter::from_fn(|| p.next_started()).last().unwrap();
        done(&mut p, other, &accesses);
        p.wake(NOW + HELD_MAX / 2);
        assert_eq!((released(&mut p).len(), p.next_deadline()), (1, Some(NOW + HELD_MAX)));
        p.wake(NOW + HELD_MAX);
        assert_eq!((released(&mut p).len(), p.room(1000)), (REQUESTS_MAX, 1000));
    }

    #[test]
    fn what_does_not_count_against_the_room_is_held_only_for_osds() {
        let mut p = Prefetching::default();
        let send = |p: &mut Prefetching, conn, via| {
            let msg = MOSDRepOp::default().into();
            p.admit(NOW, &Store, &accesses, &payloads, Input::Message { conn: ConnId(conn), via, msg }).is_some()
        };
        assert!(!write(&mut p, 1, "cold") && !send(&mut p, 1, Endpoint::Public));
        assert_eq!((released(&mut p).len(), p.next_deadline()), (2, None));
        for (conn, name) in [(2, EntityName::client(7)), (3, EntityName::osd(1))] {
            let (addrs, entity, caps) = Default::default();
            let peer = node::Peer { name, addrs, features: 0, global_id: 0, entity, caps };
            p.admit(
                NOW,
                &Store,
                &accesses,
                &payloads,
                Input::Connected { conn: ConnId(conn), via: Endpoint::Cluster, peer, incoming: true },
            );
            assert_eq!(send(&mut p, conn, Endpoint::Cluster), name.is_client());
        }
    }

    #[test]
    fn what_a_prefetch_brings_to_light_is_prefetched_too_but_nothing_twice() {
        let mut p = Prefetching::default();
        assert!(!write(&mut p, 1, "cold1"));
        let now_known = |_: &Message| ["cold1", "warm", "cold2"].map(attrs_of).to_vec();
        for name in ["cold1", "cold2"] {
            let (id, accesses) = p.next_started().unwrap();
            assert_eq!((accesses, released(&mut p).len()), (vec![attrs_of(name)], 0));
            done(&mut p, id, &now_known);
        }
        assert_eq!((released(&mut p), p.next_started()), (vec!["cold1".to_owned()], None));
    }

    #[test]
    fn a_write_waits_for_its_compression_however_long_and_keeps_the_result_until_its_end() {
        let mut p = Prefetching::default();
        assert_eq!(
            [(1, "cold large"), (1, "a"), (2, "b")].map(|(conn, o)| write(&mut p, conn, o)),
            [false, false, true]
        );
        let ping = Input::Message { conn: ConnId(1), via: Endpoint::Public, msg: MPing::default().into() };
        assert!(p.admit(NOW, &Store, &accesses, &payloads, ping).is_some());
        let (id, data) = p.compression.start().unwrap();
        p.wake(NOW + HELD_MAX);
        assert_eq!((released(&mut p).len(), p.next_deadline()), (0, None));
        p.compressed(id);
        let request = p.next_released();
        assert_eq!((released(&mut p), data.strong_count()), (vec!["a".to_owned()], 1));
        drop(request);
        assert_eq!(data.strong_count(), 0);
    }

    #[test]
    fn clients_take_turns_at_compression_and_osds_do_not_wait_for_them() {
        let mut p = Prefetching::default();
        p.osds.insert(ConnId(9), EntityName::osd(1));
        [1, 1, 1, 2, 2].into_iter().for_each(|conn| assert!(!write(&mut p, conn, "large")));
        for conn in [1, 2, 1, 2, 1] {
            let (id, _) = p.compression.start().unwrap();
            assert!(id.conn == ConnId(conn) && p.compression.start().is_none());
            let msg = MOSDRepOp::default().into();
            p.admit(NOW, &Store, &accesses, &payloads, Input::Message { conn: ConnId(9), via: Endpoint::Cluster, msg });
            assert_eq!(p.compression.start().unwrap().0.conn, ConnId(9));
            p.compressed(id);
            assert_eq!(released(&mut p), ["large"]);
        }
    }

    #[test]
    fn messages_that_are_ready_take_turns_and_can_be_paused() {
        let mut p = Prefetching::default();
        let writes = [(1, "cold1"), (1, "a"), (1, "b"), (2, "cold2"), (2, "c")];
        writes.into_iter().for_each(|(conn, name)| assert!(!write(&mut p, conn, name)));
        while let Some((id, _)) = p.next_started() {
            done(&mut p, id, &accesses);
        }
        assert!(p.next_released().is_some() && p.next_released().is_none(), "a new input is next");
        p.pause(Pause::Clients);
        assert!(released(&mut p).is_empty() && p.paused_sessions() == 2 && p.next_deadline().is_none());
        assert_eq!([write(&mut p, 1, "d"), write(&mut p, 3, "e")], [false, true]);
        p.end_pause();
        assert_eq!(released(&mut p), ["cold2", "a", "c", "b", "d"]);
    }

    #[test]
    fn osds_go_on_while_only_clients_are_paused() {
        for (pause, expected) in [(Pause::Clients, (1, 0)), (Pause::All, (0, 1))] {
            let mut p = Prefetching::default();
            p.osds.insert(ConnId(9), EntityName::osd(1));
            let input = Input::Message { conn: ConnId(9), via: Endpoint::Cluster, msg: MOSDRepOp::default().into() };
            assert!(p.admit(NOW, &Store, &accesses, &|_| Vec::new(), input).is_none());
            p.wake(NOW + HELD_MAX);
            p.pause(pause);
            p.pause(Pause::Clients);
            assert_eq!((released(&mut p).len(), p.paused_sessions()), expected);
        }
    }

    #[test]
    fn the_node_is_not_left_to_compress_because_another_osd_connects_or_a_client_confirms_a_backoff() {
        let mut p = Prefetching::default();
        let admit = |p: &mut Prefetching, input| p.admit(NOW, &Store, &|_| Vec::new(), &payloads, input);
        let connect = |conn, osd| {
            let (addrs, entity, caps) = Default::default();
            let peer = node::Peer { name: EntityName::osd(osd), addrs, features: 0, global_id: 0, entity, caps };
            Input::Connected { conn: ConnId(conn), via: Endpoint::Cluster, peer, incoming: true }
        };
        admit(&mut p, connect(1, 1));
        admit(&mut p, Input::Message { conn: ConnId(1), via: Endpoint::Cluster, msg: MOSDRepOp::default().into() });
        // The new session, and then also the write in the one that it may replace.
        let counts = [connect(2, 2), connect(3, 1)].map(|input| (admit(&mut p, input), released(&mut p).len()).1);
        assert_eq!(counts, [1, 2]);

        assert!(!write(&mut p, 4, "large"));
        let (pgid, begin, end) = Default::default();
        let msg = MOSDBackoff { pgid, map_epoch: 1, op: BackoffOp::AckBlock, id: 1, begin, end }.into();
        assert!(admit(&mut p, Input::Message { conn: ConnId(4), via: Endpoint::Public, msg }).is_none());
        assert!(released(&mut p).is_empty());
        while let Some((id, _)) = p.compression.start() {
            p.compressed(id);
        }
        assert_eq!((released(&mut p).len(), p.room(1000)), (2, 1000));
    }

    #[test]
    fn the_node_is_not_left_to_compress_the_writes_of_a_client_that_is_gone() {
        let mut p = Prefetching::default();
        ["cold", "large", "a"].into_iter().for_each(|name| assert!(!write(&mut p, 1, name)));
        p.admit(NOW, &Store, &accesses, &payloads, Input::Reset { conn: ConnId(1) });
        assert_eq!(released(&mut p), ["cold", "Reset { conn: conn#1 }"]);
        assert_eq!((p.room(1000), p.compression.start().unwrap().1.strong_count()), (1000, 0));
    }
}
