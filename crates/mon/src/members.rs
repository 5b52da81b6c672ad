//! Membership: how monitors join and leave the quorum.
//!
//! The monitor map has the names of monitors, the log has the ids of their stores (`quorum::MemberId`). A monitor whose
//! store was lost returns with a new id. It gets the log as a learner until it has all entries. Then the leader records in
//! the replicated state that the name now belongs to the new id, and adapts the log's members to the state, one change at a
//! time. Each step can be continued by another leader.
//!
//! A monitor cannot join if it belongs to another cluster, if it is not in the monitor map, or if there is another one of
//! the same name.

use std::time::Duration;

use node::{Level, Output};
use os::Transaction;
use quorum::{MemberId, Restored};
use sorted::SortedMap;
use types::{EntityAddr, EntityAddrVec, MgrStandby, features};

use crate::auth;
use crate::change::Space;
use crate::core::{Cx, Mon};
use crate::peers::{Hello, LeaderRequest, PeerMsg};
use crate::quorum_record::Absent;
use crate::state::{State, meta};

/// The founders' ids are their ranks. All others have random ids from here on.
const FIRST_RANDOM_ID: MemberId = 1 << 32;
/// A monitor that can never join exits after this time: the one that has its name may be about to fail.
const REFUSED_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct Membership {
    /// At the leader.
    pub absent: Absent,
    /// When this monitor was first refused, and the last reason.
    refused: Option<(Duration, String)>,
    /// The rank under which other daemons know this monitor.
    rank: Option<usize>,
}

impl Mon {
    /// The id of this store. An empty store gets its id now.
    pub(crate) fn identify(&mut self, cx: &mut Cx, state: &State, restored: &mut Restored) -> MemberId {
        let empty = state.applied == 0 && restored.entries.is_empty() && restored.hard.snapshot.index == 0;
        let place = self.setup.mons.iter().position(|(name, _)| *name == self.setup.name);
        let me = match (state.member, place) {
            (Some(me), _) => me,
            // Stores of versions that support only one monitor have no id.
            (None, _) if !empty => 0,
            (None, Some(place)) if self.setup.is_founder => place as MemberId,
            (None, _) => FIRST_RANDOM_ID | u64::from_le_bytes(*self.setup.entropy.first_chunk().expect("of 32")),
        };
        if state.member.is_none() {
            let mut txn = Transaction::new();
            State::write_member(me, &mut txn);
            self.submit(cx, txn);
        }
        if restored.hard.snapshot.members.is_empty() && me < FIRST_RANDOM_ID {
            // A founder: the members of an empty log are the same for all founders.
            let founders = if empty || state.member.is_some() { self.setup.mons.len() } else { 1 };
            restored.hard.snapshot.members = (0..founders as MemberId).collect();
        }
        me
    }

    /// The id of each monitor's store, by name.
    pub(crate) fn member_names(&self) -> Option<SortedMap<String, MemberId>> {
        if let Some(names) = self.state.value(Space::Meta, meta::MEMBERS) {
            return Some(names);
        }
        // The state of a version that supports only one monitor.
        (!self.state.is_new()).then(|| [(self.setup.name.clone(), self.log.me())].into())
    }

    /// The same with pending changes: several monitors may be removed in one proposal.
    pub(crate) fn pending_member_names(&self) -> Option<SortedMap<String, MemberId>> {
        let pending = self.pending.get(Space::Meta, meta::MEMBERS).flatten();
        pending.and_then(|b| denc::from_bytes(b.clone()).ok()).or_else(|| self.member_names())
    }

    pub(crate) fn rank(&self) -> Option<usize> {
        self.monmap().rank_of(&self.setup.name)
    }

    /// This monitor's addresses as the monitor map has them.
    pub(crate) fn own_addrs(&self) -> EntityAddrVec {
        let info = self.pending_monmap().mons.remove(&self.setup.name);
        info.map_or_else(|| self.setup.listening.public.into(), |info| info.public_addrs)
    }

    /// Otherwise nothing would say why the monitors do not find each other.
    pub(crate) fn warn_of_other_address(&self, cx: &mut Cx) {
        let (map, name, own) = (self.monmap(), &self.setup.name, self.setup.listening.public);
        let Some(known) = map.mons.get(name).map(|info| &info.public_addrs) else { return };
        if map.mons.len() > 1 && !known.0.iter().any(|addr| addr.sock == own.sock) {
            let text = format!(
                "mon.{name} listens at {own}, but its monitor map has {known}: if it finds no quorum, correct mon_addr"
            );
            cx.log(Level::Warn, text);
        }
    }

    /// Adopts the rank that the monitor map gives to this monitor.
    pub(crate) fn on_members(&mut self, cx: &mut Cx) {
        let rank = self.rank();
        if rank != self.membership.rank
            && let Some(rank) = rank
        {
            let name = types::EntityName::mon(rank as i64);
            cx.out.push(Output::Identity { name, global_id: 0 });
        }
        self.membership.rank = rank;
    }

    // --- at the leader

    /// Adapts the log's members to the replicated state.
    pub(crate) fn reconcile_members(&mut self, cx: &mut Cx) {
        if !self.log.is_leading() || self.state.is_new() {
            return;
        }
        self.update_quorum(cx);
        let Some(mut names) = self.member_names() else { return };
        if !self.is_writeable() {
            return;
        }
        if self.state.get(Space::Meta, meta::MEMBERS).is_none() {
            return self.pending.put_value(Space::Meta, meta::MEMBERS, &names);
        }
        if !self.learners.is_empty() {
            // It was removed while it caught up.
            let map = self.pending_monmap();
            self.drop_learners(|_, name| !map.mons.contains_key(name));
        }
        // A learner that has all entries replaces the lost store of its name.
        let ready = |id: MemberId| self.log.is_caught_up(id) && !self.log.members().contains(id);
        let next = self.learners.iter().find(|(id, (name, _))| ready(**id) && names.get(name) != Some(id));
        if let Some((id, (name, _))) = next {
            cx.log(Level::Info, format!("mon.{name} has all entries and joins the quorum"));
            names.insert(name.clone(), *id);
            return self.pending.put_value(Space::Meta, meta::MEMBERS, &names);
        }
        let me = self.log.me();
        let members = self.log.members().clone();
        let is_named = |id: &MemberId| names.values().any(|m| m == id);
        let leaver = members.iter().filter(|id| !is_named(id)).min_by_key(|id| *id == me);
        let comer = names.values().copied().find(|id| !members.contains(*id) && ready(*id));
        let change = match (leaver, comer) {
            (Some(id), _) => members.without(id),
            (None, Some(id)) => members.with(id),
            (None, None) => return,
        };
        // If the previous change is not committed yet, this one is tried again later.
        if self.log.change_members(change).is_ok() {
            self.learners.retain(|id, _| Some(*id) != comer);
        }
        self.drive(cx);
    }

    /// If the address of the only monitor has changed, nobody else can correct the monitor map.
    pub(crate) fn adopt_own_address(&mut self, cx: &mut Cx) {
        let (mut map, own) = (self.pending_monmap(), self.setup.listening.public);
        let is_only = map.mons.len() == 1;
        let Some(info) = map.mons.get_mut(&self.setup.name).filter(|_| is_only) else { return };
        if own.sock.is_none() || info.public_addrs.0.contains(&own) {
            return;
        }
        let has_v1 = info.public_addrs.0.len() > 1;
        info.public_addrs = if has_v1 { own.with_legacy() } else { own.into() };
        cx.log(Level::Info, format!("mon.{} has the address {own} from now on", self.setup.name));
        self.put_monmap(cx.now.wall, map);
    }

    /// At the leader: a monitor that may not be a member asks to join.
    pub(crate) fn on_join(&mut self, cx: &mut Cx, from: MemberId, name: String, addr: EntityAddr) {
        if self.state.is_new() || self.log.members().contains(from) {
            return;
        }
        if let Err((why, fatal)) = self.check_join(from, &name, addr) {
            return self.send_peer_at(cx, -1, addr, PeerMsg::Refused { why, fatal }, None);
        }
        if self.learners.get(&from).is_none_or(|(_, at)| *at != addr) {
            cx.log(Level::Info, format!("mon.{name} at {addr} is catching up"));
        }
        // If several stores of this name have asked, only the last one can be alive.
        self.drop_learners(|id, other| other == name && id != from);
        self.learners.insert(from, (name, addr));
        self.log.add_learner(from);
        self.drive(cx);
    }

    fn drop_learners(&mut self, is_dropped: impl Fn(MemberId, &str) -> bool) {
        let dropped = self.learners.iter().filter(|(id, (name, _))| is_dropped(**id, name));
        for id in dropped.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.learners.remove(&id);
            self.log.remove_learner(id);
        }
    }

    fn check_join(&self, from: MemberId, name: &str, addr: EntityAddr) -> Result<(), (String, bool)> {
        let map = self.monmap();
        let Some(info) = map.mons.get(name) else {
            let addr = addr.to_string();
            return Err((format!("mon.{name} is not in the monitor map; `ceph mon add {name} {addr}` adds it"), false));
        };
        if !info.public_addrs.0.contains(&addr) {
            let theirs = &info.public_addrs;
            return Err((format!("mon.{name} has the address {theirs} in the monitor map, not {addr}"), true));
        }
        let holder = self.member_names().and_then(|names| names.get(name).copied());
        if holder.is_some_and(|id| id != from && self.log.active_members().contains(&id)) {
            return Err((format!("another mon.{name} is already in the quorum"), true));
        }
        Ok(())
    }

    /// Tells a monitor that was removed, and may not know it, if it still sends messages.
    pub(crate) fn refuse_removed_monitor(&mut self, cx: &mut Cx, from: MemberId) {
        let known = self.log.members().contains(from) || self.learners.contains_key(&from);
        if known || !self.log.is_leading() {
            return;
        }
        let why = "this monitor was removed from the cluster".to_owned();
        self.send_peer(cx, from, PeerMsg::Refused { why, fatal: true }, None);
    }

    // --- at the other monitors

    /// Unless this monitor is certain to be a member, it asks all known monitors to let it join.
    pub(crate) fn request_to_join(&mut self, cx: &mut Cx) {
        // The log of a monitor that was removed may not have the removal.
        let is_accepted = self.log.leader().is_some() && self.membership.refused.is_none();
        if self.dead || (is_accepted && self.log.members().contains(self.log.me())) {
            return;
        }
        let (name, own) = (self.setup.name.clone(), self.setup.listening.public);
        let known = self.monmap().by_rank().filter_map(|(_, m)| m.public_addrs.0.first().copied()).collect::<Vec<_>>();
        let mut addrs: Vec<EntityAddr> = self.setup.mons.iter().map(|(_, addr)| *addr).chain(known).collect();
        addrs.sort();
        addrs.dedup();
        for addr in addrs.into_iter().filter(|a| *a != own) {
            let join = PeerMsg::Join { name: name.clone(), addr: own };
            self.send_peer_at(cx, -1, addr, join, None);
        }
    }

    /// There are messages from a leader, so this monitor is a member.
    pub(crate) fn on_accepted(&mut self) {
        self.membership.refused = None;
    }

    pub(crate) fn on_refused_join(&mut self, cx: &mut Cx, why: &str, fatal: bool) {
        let (since, before) = self.membership.refused.get_or_insert((cx.now.mono, String::new()));
        if before != why {
            why.clone_into(before);
            cx.log(Level::Warn, format!("mon.{} cannot join the quorum: {why}", self.setup.name));
        }
        if fatal && cx.now.mono.saturating_sub(*since) >= REFUSED_TIMEOUT {
            self.exit(cx, &format!("mon.{} exits: {why}", self.setup.name));
        }
    }

    // --- what monitors announce about themselves

    pub(crate) fn hello(&self) -> Hello {
        Hello {
            name: self.setup.name.clone(),
            mgr: self.setup.listening.mgr,
            mgr_runs: self.mgr_stopped.is_none(),
            metadata: self.own_metadata(),
        }
    }

    /// Announces this monitor to the leader.
    pub(crate) fn say_hello(&mut self, cx: &mut Cx) {
        let hello = LeaderRequest::Hello(self.hello());
        if self.in_quorum() && !self.forwards.is_waiting_for(&hello) {
            self.request_own(cx, hello);
        }
    }

    pub(crate) fn on_hello(&mut self, hello: &Hello) {
        let name = &hello.name;
        if !self.monmap().mons.contains_key(name) {
            return;
        }
        let of_mgr = mgr_metadata(hello);
        for (space, fields) in [(Space::MonMetadata, &hello.metadata), (Space::MgrMetadata, &of_mgr)] {
            if self.state.value::<SortedMap<String, String>>(space, name).as_ref() != Some(fields) {
                self.pending.put_value(space, name.clone(), fields);
            }
        }
        if *name == self.setup.name {
            return;
        }
        let mut map = self.pending_mgrmap();
        let gid = u64::from(hello.mgr.nonce) << 16;
        let known = map.standbys.values().any(|s| s.name == *name && s.gid == gid);
        if known == hello.mgr_runs {
            return;
        }
        map.standbys.retain(|_, s| s.name != *name);
        if hello.mgr_runs {
            let available_modules = mgr::registry::available();
            let standby = MgrStandby { gid, name: name.clone(), available_modules, mgr_features: features::ALL };
            map.standbys.insert(gid, standby);
        }
        self.put_mgrmap(map);
    }

    /// Removes the standby manager in the process of a monitor that is gone.
    pub(crate) fn drop_standby(&mut self, name: &str) {
        let mut map = self.pending_mgrmap();
        let before = map.standbys.len();
        map.standbys.retain(|_, s| s.name != *name);
        if map.standbys.len() != before {
            self.put_mgrmap(map);
        }
    }

    pub(crate) fn put_mgrmap(&mut self, mut map: types::MgrMap) {
        map.epoch += 1;
        self.pending.put_value(Space::Meta, meta::MGRMAP, &map);
    }

    pub(crate) fn pending_mgrmap(&self) -> types::MgrMap {
        let pending = self.pending.get(Space::Meta, meta::MGRMAP).flatten();
        pending.and_then(|b| denc::from_bytes(b.clone()).ok()).unwrap_or_else(|| self.mgrmap())
    }

    /// The next range of global ids. The monitor may use it once the change is committed.
    pub(crate) fn grant_ids(&mut self) -> (u64, u64) {
        let pending = self.pending.get(Space::Meta, meta::GLOBAL_ID_MAX).flatten();
        let pending = pending.and_then(|b| denc::from_bytes(b.clone()).ok());
        let max = pending.or_else(|| self.state.value(Space::Meta, meta::GLOBAL_ID_MAX)).unwrap_or(0);
        let (from, to) = auth::next_range(max);
        self.pending.put_value(Space::Meta, meta::GLOBAL_ID_MAX, &to);
        (from, to)
    }
}

pub fn mgr_metadata(hello: &Hello) -> SortedMap<String, String> {
    let mut of_mgr = hello.metadata.clone();
    of_mgr.insert("addr".to_owned(), hello.mgr.sock.map(|s| s.ip().to_string()).unwrap_or_default());
    of_mgr.insert("addrs".to_owned(), hello.mgr.legacy_str());
    of_mgr
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use denc::to_bytes;
    use messages::MMonPeer;
    use node::{ConnId, Endpoint, Input, Node, Now, Peer};
    use os::MemStore;
    use quorum::{Body, Entry, Message, Payload, SnapshotMeta};
    use types::{AddrType, EntityName};

    use super::*;
    use crate::change::{Change, Proposal};
    use crate::peers::Envelope;

    /// Handles an input and performs its writes.
    fn input(mon: &mut Mon, store: &mut MemStore, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        mon.handle(Now { mono: Duration::from_secs(1), wall: types::UTime::ZERO }, store, input, &mut out);
        for output in &out {
            if let Output::Submit { txn, .. } = output {
                store.apply(txn).expect("the model store accepts what the monitor writes");
            }
        }
        out
    }

    fn addr(port: u16) -> EntityAddr {
        EntityAddr::parse(&format!("v2:127.0.0.1:{port}"), AddrType::Msgr2).expect("an address")
    }

    /// A new monitor with the addresses of `mon_host`.
    fn new_monitor(ports: &[u16]) -> (Mon, MemStore) {
        let mons = ports.iter().map(|port| (String::new(), addr(*port))).collect();
        let mut mon = Mon::new(crate::Setup { name: "b".to_owned(), mons, ..crate::Setup::default() });
        let mut store = MemStore::default();
        input(&mut mon, &mut store, Input::Start);
        (mon, store)
    }

    /// A message from the leader of an existing cluster, at port 3300.
    fn from_leader(mon: &mut Mon, store: &mut MemStore, from: MemberId, body: Body) -> Vec<Output> {
        let body = PeerMsg::Raft(Message { from, term: 1, body });
        let envelope = Envelope { fsid: mon.setup.fsid, from, at: addr(3300), takes_parts: true, body };
        deliver(mon, store, &envelope)
    }

    fn deliver(mon: &mut Mon, store: &mut MemStore, envelope: &Envelope) -> Vec<Output> {
        let (conn, via) = (ConnId(1), Endpoint::Public);
        let (name, addrs) = (EntityName::mon(0), EntityAddrVec::from(envelope.at));
        let peer = Peer {
            name,
            addrs,
            features: features::ALL,
            global_id: 0,
            entity: "mon.a".to_owned(),
            caps: "allow *".to_owned(),
        };
        input(mon, store, Input::Connected { conn, via, peer, incoming: true });
        let msg = MMonPeer { payload: denc::to_bytes(envelope, features::ALL) }.into();
        input(mon, store, Input::Message { conn, via, msg })
    }

    /// A new monitor that gets a snapshot up to entry 500. Its store, and the id that it had before.
    fn after_snapshot(data: Bytes) -> (Mon, MemStore, Option<MemberId>) {
        let (mut mon, mut store) = new_monitor(&[3300, 3301]);
        let id = State::load(&store).expect("a state").member;
        assert!(id.is_some_and(|id| id >= FIRST_RANDOM_ID), "{id:?}");
        let meta = SnapshotMeta { index: 500, term: 1, members: [0].into_iter().collect() };
        from_leader(&mut mon, &mut store, 0, Body::Snapshot { round: 1, meta, data });
        (mon, store, id)
    }

    /// As after the first founder was removed.
    #[test]
    fn a_new_monitor_answers_a_leader_whose_id_is_not_its_place_in_the_setup() {
        let (mut mon, mut store) = new_monitor(&[3300, 3301, 3302]);
        mon.links = crate::peers::Links::default();
        let append = Body::Append { round: 1, prev_index: 50, prev_term: 1, commit: 50, entries: Vec::new() };
        let dialled = from_leader(&mut mon, &mut store, 1, append).into_iter().filter_map(|output| match output {
            Output::Send { to: node::Dest::Peer { addrs, .. }, .. } => Some(addrs),
            _ => None,
        });
        assert_eq!(dialled.collect::<Vec<_>>(), [addr(3300).into()]);
    }

    #[test]
    fn a_new_monitor_names_each_monitor_of_another_cluster_once() {
        let (mut mon, mut store) = new_monitor(&[3300, 3301]);
        let refusal = |port| {
            let body = PeerMsg::Refused { why: String::new(), fatal: true };
            Envelope { fsid: types::Uuid([7; 16]), from: 0, at: addr(port), takes_parts: true, body }
        };
        let said = [3300, 3301, 3300].map(|port| format!("{:?}", deliver(&mut mon, &mut store, &refusal(port))));
        assert_eq!(said.map(|outputs| outputs.contains("a monitor of cluster 0707")), [true, true, false]);
    }

    #[test]
    fn a_new_member_that_gets_a_snapshot_keeps_its_id() {
        let data = State::default().snapshot(&MemStore::default(), true).expect("an empty state");
        let (_, store, id) = after_snapshot(data);
        let state = State::load(&store).expect("the snapshot's state");
        assert_eq!((state.applied, state.member), (500, id));
    }

    #[test]
    fn clients_keep_ids_that_were_granted_before_the_snapshot() {
        let mut state = State::default();
        let changes = vec![Change::Put {
            space: Space::Meta,
            key: meta::GLOBAL_ID_MAX.to_owned(),
            value: to_bytes(&9000_u64, 0),
        }];
        let data = to_bytes(&Proposal { changes, ..Proposal::default() }, 0);
        state.apply(&Entry { term: 1, index: 1, payload: Payload::Data(data) }, &mut Transaction::new());
        let (mon, ..) = after_snapshot(state.snapshot(&MemStore::default(), true).expect("it can be made"));
        assert_eq!(mon.ids.max(), 9000);
    }

    #[test]
    fn a_snapshot_that_cannot_be_read_does_not_advance_the_log() {
        let (_, store, _) = after_snapshot(Bytes::from_static(b"of a later version"));
        let state = State::load(&store).expect("the state as before");
        let log = quorum::disk::load(&store).expect("the log as before");
        assert_eq!((state.applied, log.hard.snapshot.index), (0, 0));
    }
}
