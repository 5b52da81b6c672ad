//! A client of the monitors, shared by OSDs, managers and clients.
//!
//! [`MonClient`] keeps a session with one monitor. If the session is lost, or does not open in time, it hunts for another
//! monitor, renews its subscriptions and resends unanswered requests. It is a part of a core: its owner passes on inputs
//! and performs outputs.
//!
//! Invariants:
//! - A command is sent in each new session until it is answered or cancelled, and its answer is reported once.
//! - Each new session begins with all subscriptions, from the version after the last one that [`MonClient::sub_got`]
//!   reported.
//! - A session with an unresponsive monitor ends, even if there is no other one: after a power failure of its host, nothing
//!   else may tell that it has lost the session.

#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use messages::{Body, MMonCommand, MMonGetVersion, MMonSubscribe, Message, Paxos, SubscribeItem};
use node::{ConnId, Dest, Endpoint, Now, Output, Peer};
use sorted::SortedMap;
use types::{EntityAddrVec, EntityName, Uuid};

/// The address of a monitor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MonAddr {
    pub rank: i64,
    pub addrs: EntityAddrVec,
}

/// The monitors of a map, by rank.
pub fn mons_of(map: &types::MonMap) -> Vec<MonAddr> {
    map.by_rank().map(|(rank, m)| MonAddr { rank: rank as i64, addrs: m.public_addrs.clone() }).collect()
}

/// What a message from a monitor means to the owner.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// `MMonMap`, encoded.
    MonMap(Bytes),
    /// `MConfig`: the owner's options that are set in the monitors' database.
    Config(SortedMap<String, String>),
    CommandDone {
        tid: u64,
        r: i32,
        rs: String,
        data: Bytes,
    },
    Version {
        handle: u64,
        newest: u64,
        oldest: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Session {
    /// Connecting to `mons[target]`.
    Hunting {
        timeout: Duration,
    },
    Open {
        conn: ConnId,
    },
    Closed,
}

/// See the crate's documentation.
#[derive(Debug)]
pub struct MonClient {
    mons: Vec<MonAddr>,
    /// Index into `mons`.
    target: usize,
    session: Session,
    fsid: Uuid,
    hostname: String,
    subs: SortedMap<String, SubscribeItem>,
    commands: BTreeMap<u64, MMonCommand>,
    versions: BTreeMap<u64, String>,
    /// `subs` has changed since it was sent.
    subs_changed: bool,
    /// To be sent once a session is open. Unlike commands, these messages are not sent again.
    queue: Vec<Message>,
    next_tid: u64,
    hunt_interval: Duration,
    /// How many monitors in a row did not accept our key.
    denials: usize,
    /// How many in a row did not accept a connection.
    refusals: usize,
    /// Whether a message arrived since the last check of the session.
    heard: bool,
    /// Whether a keepalive was sent because none did.
    pinged: bool,
    next_check: Option<Duration>,
}

/// Ceph: `mon_client_hunt_interval`.
const HUNT_INTERVAL: Duration = Duration::from_secs(3);
/// So many monitors are asked whether they accept our key, because one that lags behind may not know it yet (Ceph:
/// `mon_client_hunt_parallel`).
const DENIALS_MAX: usize = 3;
/// After this time without a message, a keepalive is sent; after the same time again, the session ends (Ceph:
/// `mon_client_ping_interval` and `mon_client_ping_timeout`, 10 s and 30 s).
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The keepalive is a request for a version with this handle, which no other request has.
const KEEPALIVE_HANDLE: u64 = u64::MAX;

impl MonClient {
    /// `seed` chooses the first monitor to try.
    pub fn new(mons: Vec<MonAddr>, hostname: impl Into<String>, seed: u64) -> Self {
        let target = if mons.is_empty() { 0 } else { (seed % mons.len() as u64) as usize };
        Self {
            mons,
            target,
            session: Session::Closed,
            fsid: Uuid::default(),
            hostname: hostname.into(),
            subs: SortedMap::new(),
            commands: BTreeMap::new(),
            versions: BTreeMap::new(),
            subs_changed: false,
            queue: Vec::new(),
            next_tid: 1,
            hunt_interval: HUNT_INTERVAL,
            denials: 0,
            refusals: 0,
            heard: false,
            pinged: false,
            next_check: None,
        }
    }

    pub fn set_fsid(&mut self, fsid: Uuid) {
        self.fsid = fsid;
    }

    /// Replaces the list of monitors. The current session stays open.
    pub fn set_mons(&mut self, mons: Vec<MonAddr>) {
        if !mons.is_empty() {
            self.target %= mons.len();
            self.mons = mons;
        }
    }

    pub fn conn(&self) -> Option<ConnId> {
        match self.session {
            Session::Open { conn } => Some(conn),
            _ => None,
        }
    }

    /// Starts to hunt for a monitor.
    pub fn start(&mut self, now: Now, out: &mut Vec<Output>) {
        self.hunt(now, out);
    }

    fn hunt(&mut self, now: Now, out: &mut Vec<Output>) {
        let Some(mon) = self.mons.get(self.target) else { return };
        self.session = Session::Hunting { timeout: now.mono + self.hunt_interval };
        // Sending a message opens the connection. Every client begins with its subscriptions.
        let to = Dest::Peer { via: Endpoint::Public, name: EntityName::mon(mon.rank), addrs: mon.addrs.clone() };
        out.push(Output::Send { to, msg: self.subscribe_message(), after: None });
        self.subs_changed = false;
    }

    fn subscribe_message(&self) -> Message {
        MMonSubscribe { what: self.subs.clone(), hostname: self.hostname.clone() }.into()
    }

    /// Handles [`node::Input::Connected`] of an outgoing connection. Returns whether it is the one to a monitor.
    pub fn connected(&mut self, conn: ConnId, peer: &Peer, out: &mut Vec<Output>) -> bool {
        if !peer.name.is_mon() || !matches!(self.session, Session::Hunting { .. }) {
            return false;
        }
        self.session = Session::Open { conn };
        (self.heard, self.pinged, self.next_check) = (true, false, None);
        (self.denials, self.refusals) = (0, 0);
        if self.subs_changed {
            self.renew(out);
        }
        for (tid, command) in &self.commands {
            let mut msg: Message = command.clone().into();
            msg.tid = *tid;
            out.push(Output::Send { to: Dest::Conn(conn), msg, after: None });
        }
        for (handle, what) in &self.versions {
            let msg = MMonGetVersion { handle: *handle, what: what.clone() };
            out.push(Output::Send { to: Dest::Conn(conn), msg: msg.into(), after: None });
        }
        for msg in self.queue.drain(..) {
            out.push(Output::Send { to: Dest::Conn(conn), msg, after: None });
        }
        true
    }

    /// Handles [`node::Input::Reset`]. Returns whether the session was lost; the client then hunts for another monitor.
    pub fn reset(&mut self, now: Now, conn: ConnId, out: &mut Vec<Output>) -> bool {
        if self.session != (Session::Open { conn }) {
            return false;
        }
        self.next_mon();
        self.hunt(now, out);
        true
    }

    /// Ends the session with a monitor that is of no use, and tries the next one after a while: it may be the same.
    pub fn leave(&mut self, now: Now, out: &mut Vec<Output>) {
        if let Session::Open { conn } = self.session {
            out.push(Output::Close { conn });
            self.session = Session::Hunting { timeout: now.mono + self.hunt_interval };
        }
    }

    /// Handles [`node::Input::Refused`]: tries the next monitor at once, or after a short time if all have refused.
    pub fn refused(&mut self, now: Now, name: EntityName, out: &mut Vec<Output>) {
        if !name.is_mon() || !matches!(self.session, Session::Hunting { .. }) {
            return;
        }
        self.next_mon();
        self.refusals += 1;
        if self.refusals < self.mons.len() {
            self.hunt(now, out);
        } else {
            // They may be restarting.
            self.refusals = 0;
            self.session = Session::Hunting { timeout: now.mono + self.hunt_interval / 10 };
        }
    }

    /// Handles [`node::Input::Denied`]: asks the next monitor. Returns whether enough of them have refused our key that
    /// the others need not be asked. As keys can be restored, the client then tries again every [`HUNT_INTERVAL`].
    pub fn denied(&mut self, now: Now, name: EntityName, out: &mut Vec<Output>) -> bool {
        if !name.is_mon() || !matches!(self.session, Session::Hunting { .. }) {
            return false;
        }
        self.denials += 1;
        let is_final = self.denials >= self.mons.len().min(DENIALS_MAX);
        self.close_target(out);
        if is_final {
            self.denials = 0;
            self.session = Session::Hunting { timeout: now.mono + self.hunt_interval };
        } else {
            self.next_mon();
            self.hunt(now, out);
        }
        is_final
    }

    /// Ends the attempt to connect to the current monitor.
    fn close_target(&self, out: &mut Vec<Output>) {
        if let Some(mon) = self.mons.get(self.target) {
            out.push(Output::ClosePeer { via: Endpoint::Public, addrs: mon.addrs.clone() });
        }
    }

    fn next_mon(&mut self) {
        self.target = (self.target + 1) % self.mons.len().max(1);
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        match self.session {
            Session::Hunting { timeout } => Some(timeout),
            Session::Open { .. } => Some(self.next_check.unwrap_or_default()),
            Session::Closed => None,
        }
    }

    /// Checks whether the monitor still responds.
    fn check_session(&mut self, now: Now, conn: ConnId, out: &mut Vec<Output>) {
        let due = *self.next_check.get_or_insert(now.mono + KEEPALIVE_INTERVAL);
        if due > now.mono {
            return;
        }
        self.next_check = Some(now.mono + KEEPALIVE_INTERVAL);
        if std::mem::take(&mut self.heard) {
            self.pinged = false;
        } else if self.pinged {
            out.push(Output::Close { conn });
            self.next_mon();
            self.hunt(now, out);
        } else {
            self.pinged = true;
            let msg = MMonGetVersion { handle: KEEPALIVE_HANDLE, what: "monmap".to_owned() };
            out.push(Output::Send { to: Dest::Conn(conn), msg: msg.into(), after: None });
        }
    }

    pub fn wake(&mut self, now: Now, out: &mut Vec<Output>) {
        if let Session::Open { conn } = self.session {
            self.check_session(now, conn, out);
        }
        if let Session::Hunting { timeout } = self.session
            && now.mono >= timeout
        {
            self.close_target(out);
            self.next_mon();
            self.hunt(now, out);
        }
    }

    /// Sends a message in the current session, or in the next one if none is open.
    pub fn send(&mut self, msg: impl Into<Message>, out: &mut Vec<Output>) {
        match self.session {
            Session::Open { conn } => out.push(Output::Send { to: Dest::Conn(conn), msg: msg.into(), after: None }),
            _ => {
                let msg = msg.into();
                self.queue.retain(|earlier| !replaces(&msg.body, &earlier.body));
                self.queue.push(msg);
            }
        }
    }

    /// Subscribes to `what` (`osdmap`, `monmap`, `config`, …) from version `start` on, or for one version only. Takes effect
    /// with [`Self::renew`].
    pub fn subscribe(&mut self, what: &str, start: u64, onetime: bool) {
        let flags = if onetime { SubscribeItem::ONETIME } else { 0 };
        self.subs.insert(what.to_owned(), SubscribeItem { start, flags });
        self.subs_changed = true;
    }

    /// Sends the subscriptions to the monitor.
    pub fn renew(&mut self, out: &mut Vec<Output>) {
        if let Session::Open { conn } = self.session {
            self.subs_changed = false;
            out.push(Output::Send { to: Dest::Conn(conn), msg: self.subscribe_message(), after: None });
        }
    }

    /// Notes that version `have` of `what` has arrived.
    pub fn sub_got(&mut self, what: &str, have: u64) {
        let Some(item) = self.subs.get_mut(what) else { return };
        if item.start > have {
            return;
        }
        if item.is_onetime() {
            self.subs.remove(what);
        } else {
            item.start = have + 1;
        }
    }

    /// Sends a command in JSON. Returns the tid of the [`Event::CommandDone`] to come.
    pub fn command(&mut self, cmd: String, data: Bytes, out: &mut Vec<Output>) -> u64 {
        let tid = self.next_tid;
        self.next_tid += 1;
        let command = MMonCommand { paxos: Paxos::default(), fsid: self.fsid, cmd: vec![cmd], data };
        if let Session::Open { conn } = self.session {
            let mut msg: Message = command.clone().into();
            msg.tid = tid;
            out.push(Output::Send { to: Dest::Conn(conn), msg, after: None });
        }
        self.commands.insert(tid, command);
        tid
    }

    /// Drops a command: it is not sent in later sessions, and its answer is ignored. If it was sent already, it may still
    /// take effect.
    pub fn cancel_command(&mut self, tid: u64) {
        self.commands.remove(&tid);
    }

    /// Requests the newest version of a map. Returns the handle of the [`Event::Version`] to come.
    pub fn get_version(&mut self, what: &str, out: &mut Vec<Output>) -> u64 {
        let handle = self.next_tid;
        self.next_tid += 1;
        self.versions.insert(handle, what.to_owned());
        if let Session::Open { conn } = self.session {
            let msg = MMonGetVersion { handle, what: what.to_owned() };
            out.push(Output::Send { to: Dest::Conn(conn), msg: msg.into(), after: None });
        }
        handle
    }

    /// Handles a message from `conn`. `None` if it is not for this client.
    pub fn message(&mut self, conn: ConnId, msg: &Message) -> Option<Event> {
        if self.conn() != Some(conn) {
            return None;
        }
        self.heard = true;
        match &msg.body {
            Body::MMonMap(m) => Some(Event::MonMap(m.map.clone())),
            Body::MConfig(m) => Some(Event::Config(m.config.clone())),
            Body::MMonCommandAck(m) => {
                self.commands.remove(&msg.tid)?;
                Some(Event::CommandDone { tid: msg.tid, r: m.r, rs: m.rs.clone(), data: m.data.clone() })
            }
            Body::MMonGetVersionReply(m) => {
                self.versions.remove(&m.handle)?;
                Some(Event::Version { handle: m.handle, newest: m.version, oldest: m.oldest_version })
            }
            _ => None,
        }
    }
}

/// Whether a message makes an earlier one obsolete. OSDs repeat these for as long as there is no monitor, and a new session
/// must not begin with old reports of OSDs that answer again.
fn replaces(new: &Body, earlier: &Body) -> bool {
    match (new, earlier) {
        (Body::MOSDFailure(new), Body::MOSDFailure(earlier)) => new.target_osd == earlier.target_osd,
        (Body::MOSDBeacon(_), Body::MOSDBeacon(_)) | (Body::MOSDFull(_), Body::MOSDFull(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use messages::MOSDFailure;
    use types::UTime;

    fn at(secs: u64) -> Now {
        Now { mono: Duration::from_secs(secs), wall: UTime { sec: 1_795_000_000, nsec: 0 } }
    }

    fn client(mons: i64) -> MonClient {
        let mons = (0..mons).map(|rank| MonAddr { rank, addrs: EntityAddrVec::default() }).collect();
        MonClient::new(mons, "host", 0)
    }

    fn mon(rank: i64) -> Peer {
        Peer {
            name: EntityName::mon(rank),
            addrs: EntityAddrVec::default(),
            features: 0,
            global_id: 4,
            entity: String::new(),
            caps: "allow *".to_owned(),
        }
    }

    #[test]
    fn a_command_without_an_answer_is_sent_again_in_the_next_session() {
        let mut c = client(2);
        let mut out = Vec::new();
        c.start(at(1), &mut out);
        assert!(c.connected(ConnId(1), &mon(0), &mut out));
        let tid = c.command("{}".into(), Bytes::new(), &mut out);
        assert!(c.reset(at(2), ConnId(1), &mut out));
        out.clear();
        assert!(c.connected(ConnId(2), &mon(1), &mut out));
        let again = out.iter().any(
            |o| matches!(o, Output::Send { msg: Message { tid: t, body: Body::MMonCommand(_), .. }, .. } if *t == tid),
        );
        assert!(again, "{out:?}");
    }

    #[test]
    fn after_leaving_a_monitor_the_next_one_is_asked_but_not_at_once() {
        let (mut c, mut out) = (client(3), Vec::new());
        c.start(at(1), &mut out);
        assert!(c.connected(ConnId(1), &mon(0), &mut out));
        c.leave(at(2), &mut out);
        c.wake(at(3), &mut out);
        assert_matches!(out.last(), Some(Output::Close { conn: ConnId(1) }), "{out:?}");
        c.wake(at(5), &mut out);
        assert_matches!(out.last(), Some(Output::Send { to: Dest::Peer { name, .. }, .. }) if *name == mon(1).name);
    }

    #[test]
    fn there_is_a_pause_when_all_monitors_have_refused() {
        let (mut c, mut out) = (client(3), Vec::new());
        c.start(at(1), &mut out);
        (0..3).for_each(|rank| c.refused(at(1), EntityName::mon(rank), &mut out));
        assert_eq!((out.len(), c.next_wakeup()), (3, Some(at(1).mono + HUNT_INTERVAL / 10)));
    }

    #[test]
    fn a_monitor_that_does_not_answer_gives_way_to_the_next() {
        let mut c = client(3);
        let mut out = Vec::new();
        c.start(at(1), &mut out);
        out.clear();
        c.wake(at(1) /* too early */, &mut out);
        assert!(out.is_empty());
        c.wake(at(9), &mut out);
        assert_matches!(&out[..], [Output::ClosePeer { .. }, Output::Send { to: Dest::Peer { name, .. }, .. }]
            if *name == EntityName::mon(1));
    }

    #[test]
    fn a_key_that_all_monitors_refuse_is_refused_for_good_but_tried_again_later() {
        for mons in [1, 2, 3, 7] {
            let mut c = client(mons);
            let mut out = Vec::new();
            c.start(at(1), &mut out);
            let asked = mons.min(3);
            for rank in 0..asked {
                assert_eq!(c.denied(at(1), mon(rank).name, &mut out), rank == asked - 1, "mon.{rank} of {mons}");
            }
            out.clear();
            c.wake(at(2), &mut out);
            assert!(out.is_empty(), "{out:?}");
            c.wake(at(4), &mut out);
            assert!(out.iter().any(|o| matches!(o, Output::Send { .. })), "{out:?}");
            assert!(c.connected(ConnId(1), &mon(0), &mut out), "the key was restored");
        }
    }

    #[test]
    fn a_session_that_says_nothing_is_left() {
        for mons in [1, 2] {
            let mut c = client(mons);
            let mut out = Vec::new();
            c.start(at(1), &mut out);
            assert!(c.connected(ConnId(1), &mon(0), &mut out));
            for secs in [1, 6, 11] {
                c.wake(at(secs), &mut out);
                assert_eq!(c.conn(), Some(ConnId(1)));
            }
            c.wake(at(16), &mut out);
            assert!(out.iter().any(|o| matches!(o, Output::Close { conn: ConnId(1) })));
            let next = EntityName::mon(mons - 1);
            assert_matches!(out.last(), Some(Output::Send { to: Dest::Peer { name, .. }, .. }) if *name == next);
        }
    }

    #[test]
    fn what_is_subscribed_while_hunting_is_asked_for_when_the_session_opens() {
        let mut c = client(1);
        let mut out = Vec::new();
        c.start(at(1), &mut out);
        c.subscribe("osdmap", 1, false);
        out.clear();
        assert!(c.connected(ConnId(1), &mon(0), &mut out));
        assert_matches!(&out[..], [Output::Send { msg: Message { body: Body::MMonSubscribe(m), .. }, .. }]
            if m.what.contains_key("osdmap"));
    }

    #[test]
    fn a_new_session_begins_with_the_last_report_of_each_osd() {
        let mut c = client(1);
        let mut out = Vec::new();
        c.start(at(1), &mut out);
        let report = |target_osd, flags| MOSDFailure { target_osd, flags, ..MOSDFailure::default() };
        for _ in 0..1000 {
            c.send(report(3, MOSDFailure::FAILED), &mut out);
            c.send(report(4, MOSDFailure::FAILED), &mut out);
        }
        c.send(report(3, 0), &mut out);
        out.clear();
        assert!(c.connected(ConnId(1), &mon(0), &mut out));
        let sent = out.iter().filter_map(|o| match o {
            Output::Send { msg: Message { body: Body::MOSDFailure(m), .. }, .. } => Some((m.target_osd, m.flags)),
            _ => None,
        });
        assert_eq!(sent.collect::<Vec<_>>(), [(4, MOSDFailure::FAILED), (3, 0)]);
    }

    #[test]
    fn a_subscription_is_renewed_from_what_arrived() {
        let mut c = client(1);
        c.subscribe("osdmap", 5, false);
        c.subscribe("monmap", 0, true);
        c.sub_got("osdmap", 9);
        c.sub_got("monmap", 1);
        assert_eq!(c.subs, [("osdmap".to_owned(), SubscribeItem { start: 10, flags: 0 })].into());
    }
}
