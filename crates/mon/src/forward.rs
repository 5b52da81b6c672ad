//! Requests that only the leader can serve, at the monitor that received them.
//!
//! ```text
//! client ─► peon: keeps the request ─Request─► leader: runs a job (`jobs.rs`)
//! client ◄─ peon: once its state is as new as the reply ◄─Reply─┘
//! ```
//!
//! The monitor keeps a request until the leader reports that it is done. It sends it again if the leader changes or does
//! not answer, or runs the job itself if it has become the leader. So a request survives the death of its leader.
//!
//! A reply waits until the state of this monitor includes what the reply depends on. A client that then reads its maps
//! here finds what it was told.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use messages::{Body, MOSDFailure, Message};
use node::{ConnId, Now, Output};
use quorum::{Index, MemberId};
use types::dump::Dump;
use types::options::Config;
use types::{EntityName, OsdId, errno};

use crate::commands::loggable;
use crate::core::{Cx, Mon};
use crate::jobs::{Job, JobId, PROXY};
use crate::peers::{Client, LeaderReply, LeaderRequest, PeerMsg};

/// A request without a reply is sent again after this time.
const RESEND_AFTER: Duration = Duration::from_secs(2);
/// A command from the admin socket fails if it is this old and there is no leader. It is not noticed if its sender gives up.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
/// With so many requests of its own waiting for a leader, a monitor adds no more lines to the cluster log.
const OWN_REQUESTS_MAX: usize = 100;

/// Where a request came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client(ConnId),
    Admin(u64),
    /// This monitor itself.
    Monitor,
}

#[derive(Debug, Clone)]
struct OpenRequest {
    origin: Origin,
    request: LeaderRequest,
    since: Now,
    /// The leader that it was sent to, and when; `None` if this monitor is the leader, or none is known.
    sent: Option<(MemberId, Duration)>,
}

impl OpenRequest {
    fn dump(&self, age: Duration, duration: Duration) -> Dump {
        let (source, what) = match &self.request {
            LeaderRequest::Message { client, msg } => (client.name.to_string(), describe(msg)),
            LeaderRequest::Admin { command } => ("admin socket".to_owned(), command.clone()),
            LeaderRequest::Hello(_) => ("this monitor".to_owned(), "hello to the leader".to_owned()),
            LeaderRequest::Ids => ("this monitor".to_owned(), "ids for clients".to_owned()),
        };
        let info = Dump::obj().with("source", source).with("forwarded_to_leader", self.sent.is_some());
        Dump::obj()
            .with("description", what)
            .with("initiated_at", self.since.wall)
            .with("age", age.as_secs_f64())
            .with("duration", duration.as_secs_f64())
            .with("type_data", Dump::obj().with("info", info))
    }
}

/// As Ceph prints it: `mon_command({"prefix": "status"} v 0)`.
fn describe(msg: &Message) -> String {
    match &msg.body {
        Body::MMonCommand(m) => format!("mon_command({} v {})", loggable(&m.cmd), m.paxos.version),
        Body::MCommand(m) => format!("command(tid {}: {})", msg.tid, loggable(&m.cmd)),
        other => other.name().to_owned(),
    }
}

/// Requests that this monitor received.
#[derive(Debug, Default)]
pub struct Forwards {
    /// Those that are not done, by request id.
    requests: BTreeMap<u64, OpenRequest>,
    next_rid: u64,
    /// Replies that depend on entries which are not applied here yet.
    early_replies: Vec<(Index, u64, LeaderReply)>,
    /// Recent requests and when they were done, the oldest first.
    history: VecDeque<(OpenRequest, Duration)>,
    /// Those of them that took long.
    slow: VecDeque<(OpenRequest, Duration)>,
    /// Failure reports of OSDs that were not withdrawn. Only the leader remembers reports, so a new leader gets them again.
    failures: BTreeMap<(ConnId, OsdId), (Box<MOSDFailure>, Duration)>,
}

impl Forwards {
    /// Request ids start at `seed`, so that they differ from those of this monitor's previous process.
    pub fn new(seed: u64) -> Self {
        Self { next_rid: seed, ..Self::default() }
    }

    fn add(&mut self, since: Now, origin: Origin, request: LeaderRequest) -> u64 {
        self.next_rid = self.next_rid.wrapping_add(1);
        self.requests.insert(self.next_rid, OpenRequest { origin, request, since, sent: None });
        self.next_rid
    }

    /// Open requests, the oldest first, in the form of Ceph's `ops`.
    pub fn dump(&self, now: Now) -> Dump {
        let mut open: Vec<&OpenRequest> = self.requests.values().collect();
        open.sort_by_key(|r| r.since.mono);
        let ops = open.into_iter().map(|r| {
            let age = now.mono.saturating_sub(r.since.mono);
            r.dump(age, age)
        });
        Dump::obj().with("ops", Dump::arr("op", ops)).with("num_ops", self.requests.len())
    }

    /// Recent requests, or only the slow ones, in the form of Ceph's `dump_historic_ops`.
    pub fn dump_history(&self, now: Now, cfg: &Config, slow: bool) -> Dump {
        let kept = cfg.secs("mon_op_history_duration");
        let is_recent = |(_, done): &&(OpenRequest, Duration)| now.mono.saturating_sub(*done) <= kept;
        let dump = |(r, done): &(OpenRequest, Duration)| {
            r.dump(now.mono.saturating_sub(r.since.mono), done.saturating_sub(r.since.mono))
        };
        let (all, d, ops) = if slow {
            let d = Dump::obj().with("num to keep", cfg.u64("mon_op_history_slow_op_size"));
            (&self.slow, d.with("threshold to keep", cfg.secs("mon_op_history_slow_op_threshold").as_secs()), "Ops")
        } else {
            let d = Dump::obj().with("size", cfg.u64("mon_op_history_size"));
            (&self.history, d.with("duration", kept.as_secs()), "ops")
        };
        d.with(ops, Dump::arr("op", all.iter().filter(is_recent).map(dump)))
    }

    fn finish(&mut self, now: Duration, cfg: &Config, rid: u64) {
        let Some(request) = self.requests.remove(&rid) else { return };
        if request.origin == Origin::Monitor {
            return;
        }
        let slow = now.saturating_sub(request.since.mono) >= cfg.secs("mon_op_history_slow_op_threshold");
        let max = |name: &str| cfg.u64(name) as usize;
        if slow {
            self.slow.push_back((request.clone(), now));
            while self.slow.len() > max("mon_op_history_slow_op_size") {
                self.slow.pop_front();
            }
        }
        self.history.push_back((request, now));
        while self.history.len() > max("mon_op_history_size") {
            self.history.pop_front();
        }
    }

    /// Drops the requests of a client that has disconnected.
    pub fn forget(&mut self, conn: ConnId) {
        self.requests.retain(|_, r| r.origin != Origin::Client(conn));
        self.failures.retain(|(c, _), _| *c != conn);
    }

    pub fn has_many_of_own(&self) -> bool {
        self.requests.values().filter(|r| r.origin == Origin::Monitor).count() >= OWN_REQUESTS_MAX
    }

    /// Fails the commands from the admin socket that have waited too long.
    fn expire_admin_requests(&mut self, cx: &mut Cx) {
        self.requests.retain(|_, request| match request.origin {
            Origin::Admin(id) if cx.now.mono >= request.since.mono + ADMIN_TIMEOUT => {
                let why = "the monitors have no quorum, so it is unknown whether the command was carried out";
                cx.out.push(Output::AdminReply { id, body: errno::admin_answer(errno::ETIMEDOUT, why) });
                false
            }
            _ => true,
        });
    }

    /// Whether this monitor itself is waiting for the reply to such a request.
    pub fn is_waiting_for(&self, request: &LeaderRequest) -> bool {
        self.requests.values().any(|r| r.origin == Origin::Monitor && r.request == *request)
    }
}

impl Mon {
    /// A client's message that the leader has to handle.
    pub(crate) fn request(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) {
        let Some(session) = self.sessions.get(conn) else { return };
        if let Body::MOSDFailure(m) = &msg.body {
            self.forwards.failures.insert((conn, m.target_osd), (Box::new(m.clone()), cx.now.mono));
            if m.flags & MOSDFailure::FAILED == 0 {
                self.forwards.failures.remove(&(conn, m.target_osd));
            }
        }
        let p = &session.peer;
        let client = Client {
            name: p.name,
            entity: p.entity.clone(),
            addrs: p.addrs.clone(),
            features: p.features,
            global_id: p.global_id,
            host: session.host.clone(),
            caps: p.caps.clone(),
        };
        let rid = self.forwards.add(cx.now, Origin::Client(conn), LeaderRequest::Message { client, msg });
        self.route(cx, rid);
    }

    pub(crate) fn request_admin(&mut self, cx: &mut Cx, id: u64, command: String) {
        let rid = self.forwards.add(cx.now, Origin::Admin(id), LeaderRequest::Admin { command });
        self.route(cx, rid);
    }

    pub(crate) fn request_own(&mut self, cx: &mut Cx, request: LeaderRequest) {
        let rid = self.forwards.add(cx.now, Origin::Monitor, request);
        self.route(cx, rid);
    }

    /// This monitor, for messages that it sends to the leader as clients do.
    pub(crate) fn as_client(&self) -> Client {
        Client {
            name: EntityName::mon(self.rank().map_or(-1, |rank| rank as i64)),
            entity: format!("mon.{}", self.name()),
            addrs: self.own_addrs(),
            features: types::features::ALL,
            global_id: 0,
            host: self.setup.hostname.clone(),
            caps: "allow *".to_owned(),
        }
    }

    /// Runs a request here if this monitor is the leader, else sends it to the leader, if there is one.
    fn route(&mut self, cx: &mut Cx, rid: u64) {
        let Some(open) = self.forwards.requests.get_mut(&rid) else { return };
        if self.log.is_leading() {
            if let (Origin::Monitor, LeaderRequest::Message { msg, .. }) = (open.origin, &open.request) {
                // Its own lines for the cluster log, which it can add now.
                if let Body::MLog(m) = &msg.body {
                    self.pending.log.extend(m.entries.iter().cloned());
                }
                self.forwards.requests.remove(&rid);
                return;
            }
            open.sent = None;
            let conn = if let Origin::Client(conn) = open.origin { conn } else { ConnId(PROXY) };
            let job = Job::new(JobId::Local(rid), conn, open.request.clone());
            return self.run_job(cx, job);
        }
        let Some(leader) = self.log.leader().filter(|l| *l != self.log.me()) else { return };
        open.sent = Some((leader, cx.now.mono));
        let request = open.request.clone();
        self.send_peer(cx, leader, PeerMsg::Request { rid, request }, None);
    }

    /// There is a new leader, perhaps this monitor: it gets all open requests.
    pub(crate) fn route_all(&mut self, cx: &mut Cx) {
        self.forwards.early_replies.clear();
        for rid in self.forwards.requests.keys().copied().collect::<Vec<_>>() {
            self.route(cx, rid);
        }
        self.report_failures_again(cx);
    }

    fn report_failures_again(&mut self, cx: &mut Cx) {
        let map = self.state.osdmap.clone();
        self.forwards.failures.retain(|(_, osd), (m, _)| map.is_up(*osd) && map.addrs(*osd) == m.target_addrs);
        for ((conn, osd), (m, at)) in self.forwards.failures.clone() {
            let later = cx.now.mono.saturating_sub(at).as_secs();
            let failed_for = m.failed_for.saturating_add(i32::try_from(later).unwrap_or(i32::MAX));
            let m = MOSDFailure { failed_for, ..*m };
            self.request(cx, conn, m.clone().into());
            self.forwards.failures.insert((conn, osd), (Box::new(m), cx.now.mono));
        }
    }

    /// Sends requests again that the leader has not answered: the request or its reply may have been lost.
    pub(crate) fn resend_requests(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        let is_late = |r: &OpenRequest| r.sent.is_none_or(|(_, at)| now.saturating_sub(at) >= RESEND_AFTER);
        if self.log.is_leading() {
            return;
        }
        if self.log.leader().is_none() {
            self.forwards.expire_admin_requests(cx);
        }
        let late: Vec<u64> = self.forwards.requests.iter().filter(|(_, r)| is_late(r)).map(|(rid, _)| *rid).collect();
        late.into_iter().for_each(|rid| self.route(cx, rid));
    }

    /// A reply from the leader, which depends on the entries up to `applied`.
    pub(crate) fn on_leader_reply(&mut self, cx: &mut Cx, rid: u64, applied: Index, reply: LeaderReply) {
        if applied > self.state.applied || self.forwards.early_replies.iter().any(|(_, r, _)| *r == rid) {
            return self.forwards.early_replies.push((applied, rid, reply));
        }
        self.deliver(cx, rid, reply);
    }

    /// Delivers the replies that were waiting for what is applied now.
    pub(crate) fn deliver_early_replies(&mut self, cx: &mut Cx) {
        if self.forwards.early_replies.is_empty() {
            return;
        }
        let applied = self.state.applied;
        let all = std::mem::take(&mut self.forwards.early_replies);
        let (ready, early) = all.into_iter().partition(|(at, ..)| *at <= applied);
        self.forwards.early_replies = early;
        for (_, rid, reply) in ready {
            self.deliver(cx, rid, reply);
        }
    }

    pub(crate) fn deliver(&mut self, cx: &mut Cx, rid: u64, reply: LeaderReply) {
        let Some(open) = self.forwards.requests.get(&rid) else { return };
        match (reply, open.origin) {
            (LeaderReply::Message(msg), Origin::Client(conn)) => cx.send(conn, msg),
            (LeaderReply::Admin(body), Origin::Admin(id)) => cx.out.push(Output::AdminReply { id, body }),
            (LeaderReply::Ids(from, to), Origin::Monitor) => self.ids.add(from, to),
            (LeaderReply::Done, _) => self.forwards.finish(cx.now.mono, &self.config, rid),
            _ => {}
        }
    }
}
