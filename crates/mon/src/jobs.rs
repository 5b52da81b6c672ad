//! Requests at the leader, from its own clients and from other monitors (see `forward.rs`).
//!
//! A job waits until the request can be handled: until the leader has a lease, and, if the request may change the state,
//! until no proposal is in flight. For a client of another monitor there is a proxy session, so that handlers do not
//! have to know where a request came from.
//!
//! Most commands about the OSD map share it with no other request, because an incremental has no order: it cannot mark an OSD up
//! and then down, or free a pool's name and then use it.
//!
//! Requests may arrive again, at this leader or the next one. Commands and pool operations must not be carried out twice,
//! so their answer is stored in the replicated state, by client and tid, in the same proposal as their changes. A repeated
//! request gets the stored answer. (Ceph stores none: a repeated command has to find its work done.)

use std::collections::BTreeMap;

use denc::{Decoder, Encoder};
use messages::{Body, Message, PoolOp};
use node::{ConnId, Now, Peer};
use quorum::{MemberId, Role};

use crate::change::{Change, Space};
use crate::commands::ParsedCommand;
use crate::core::{Cx, DeferredInput, Mon};
use crate::handlers::{Handled, changes_state};
use crate::peers::{Client, Hello, LeaderReply, LeaderRequest, PeerMsg, wire};
use crate::pending::Waiter;

/// Stored answers are kept for at least this many seconds. Clients repeat requests sooner.
const ANSWER_KEEP_SECS: u32 = 600;
/// If there are more, the oldest are deleted regardless of their age.
const ANSWERS_MAX: usize = 10_000;
/// This many of the newest are kept regardless of their age: a clock that jumps ahead makes all of them old.
const ANSWERS_MIN: usize = 500;
/// Connections with this bit are proxy sessions.
pub const PROXY: u64 = 1 << 62;

/// The request that a job belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobId {
    Local(u64),
    /// From another monitor, by its request id.
    Forwarded(MemberId, u64),
}

#[derive(Debug)]
pub struct Job {
    id: JobId,
    /// The client's session, or its proxy.
    conn: ConnId,
    task: Task,
}

/// A request with its command parsed, once for as long as the job waits.
#[derive(Debug)]
enum Task {
    /// `ceph …`, or `ceph tell mon.X …` if `tell`.
    Command {
        client: Client,
        tid: u64,
        command: ParsedCommand,
        tell: bool,
    },
    /// Any other message of a client.
    Message {
        client: Client,
        msg: Message,
    },
    Admin(ParsedCommand),
    Hello(Hello),
    Ids,
}

/// What a job outputs: its request's monitor passes it on.
#[derive(Debug)]
pub enum JobOutput {
    /// A message to a proxy session.
    Message(ConnId, Message),
    Reply(JobId, LeaderReply),
}

/// Sessions that stand for clients of other monitors.
#[derive(Debug, Default)]
pub struct Proxies {
    jobs: BTreeMap<ConnId, JobId>,
    next: u64,
}

impl Proxies {
    pub fn is_proxy(conn: ConnId) -> bool {
        conn.0 & PROXY != 0
    }

    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    fn add(&mut self, id: JobId) -> ConnId {
        self.next += 1;
        let conn = ConnId(PROXY | self.next);
        self.jobs.insert(conn, id);
        conn
    }

    fn of_job(&self, id: JobId) -> Option<ConnId> {
        self.jobs.iter().find(|(_, job)| **job == id).map(|(conn, _)| *conn)
    }
}

impl Job {
    pub fn new(id: JobId, conn: ConnId, request: LeaderRequest) -> Self {
        let task = match request {
            LeaderRequest::Message { client, msg } => match msg.body {
                Body::MMonCommand(m) => {
                    let command = ParsedCommand::new(m.cmd, m.data);
                    Task::Command { client, tid: msg.tid, command, tell: false }
                }
                Body::MCommand(m) => {
                    let command = ParsedCommand::new(m.cmd, m.data);
                    Task::Command { client, tid: msg.tid, command, tell: true }
                }
                body => Task::Message { client, msg: Message { body, ..msg } },
            },
            LeaderRequest::Admin { command } => Task::Admin(ParsedCommand::admin(&command)),
            LeaderRequest::Hello(hello) => Task::Hello(hello),
            LeaderRequest::Ids => Task::Ids,
        };
        Self { id, conn, task }
    }
}

impl Task {
    /// Whether it may change the replicated state.
    fn writes(&self) -> bool {
        match self {
            Self::Command { command, .. } | Self::Admin(command) => command.writes(),
            Self::Message { msg, .. } => changes_state(msg),
            Self::Hello(_) | Self::Ids => true,
        }
    }

    fn needs_own_map(&self) -> bool {
        match self {
            Self::Command { command, .. } | Self::Admin(command) => command.needs_own_map(),
            Self::Message { msg, .. } => {
                matches!(&msg.body, Body::MPoolOp(m) if matches!(m.op, PoolOp::Create | PoolOp::Delete))
            }
            Self::Hello(_) | Self::Ids => false,
        }
    }

    fn reads_statistics(&self) -> bool {
        match self {
            Self::Command { command, .. } | Self::Admin(command) => command.reads_statistics(),
            Self::Message { msg, .. } => matches!(msg.body, Body::MStatfs(_) | Body::MGetPoolStats(_)),
            Self::Hello(_) | Self::Ids => false,
        }
    }

    /// The key for its answer, if it must not be carried out twice.
    fn answer_key(&self) -> Option<String> {
        let (client, tid, kind) = match self {
            Self::Command { client, tid, command, tell: false } if command.writes() => (client, *tid, "command"),
            Self::Message { client, msg } if matches!(msg.body, Body::MPoolOp(_)) => (client, msg.tid, "pool_op"),
            _ => return None,
        };
        // A client without tids does not repeat requests.
        let repeats = client.global_id != 0 && tid != 0 && !crate::injected_bugs::forgets_answers();
        repeats.then(|| format!("{}.{:x}.{kind}.{tid:x}", client.name.kind_str(), client.global_id))
    }
}

/// Which stored answers to delete, given when each was stored; not all at once if there are many.
fn expired<K: Ord>(now: u32, mut answers: Vec<(u32, K)>) -> Vec<K> {
    answers.sort_unstable();
    let too_many = answers.len() > ANSWERS_MAX;
    answers.truncate(answers.len().saturating_sub(ANSWERS_MIN));
    let is_old = |at: u32| now.saturating_sub(at) > ANSWER_KEEP_SECS;
    let expired = answers.into_iter().filter(|(at, _)| too_many || is_old(*at));
    expired.take(ANSWERS_MAX / 10).map(|(_, key)| key).collect()
}

impl Mon {
    /// A request from another monitor.
    pub(crate) fn on_leader_request(&mut self, cx: &mut Cx, from: MemberId, rid: u64, request: LeaderRequest) {
        let id = JobId::Forwarded(from, rid);
        // A leader that was just elected accepts it as well: the job waits until all earlier entries are applied.
        if self.log.role() != Role::Leader || self.proxies.of_job(id).is_some() {
            return;
        }
        let conn = self.proxies.add(id);
        if let LeaderRequest::Message { client, .. } = &request {
            let Client { name, entity, addrs, features, global_id, host, caps } = client.clone();
            self.sessions.open(conn, Peer { name, addrs, features, global_id, entity, caps });
            if let Some(session) = self.sessions.get_mut(conn) {
                session.host = host;
            }
        }
        self.run_job(cx, Job::new(id, conn, request));
    }

    /// Runs a job, or defers it until it can be run.
    pub(crate) fn run_job(&mut self, cx: &mut Cx, job: Job) {
        let must_wait = !self.is_readable()
            || job.task.writes() && !self.is_writeable()
            || job.task.reads_statistics() && self.awaits_statistics(cx.now)
            || job.task.writes() && !self.pending.admit(job.task.needs_own_map());
        if must_wait {
            return self.deferred.push_back(DeferredInput::Job(Box::new(job)));
        }
        let Job { id, conn, task } = job;
        let is_of_client = matches!(task, Task::Command { .. } | Task::Message { .. });
        if is_of_client && self.sessions.get(conn).is_none() {
            // The client has disconnected. If it was a proxy, the other monitor sends the request again.
            self.proxies.jobs.remove(&conn);
            return;
        }
        let key = task.answer_key();
        if let Some(msg) = key.as_ref().and_then(|key| self.stored_answer(key)) {
            self.reply(cx, true, Waiter::Message { conn, msg });
            return self.reply(cx, true, Waiter::Job(id, LeaderReply::Done));
        }
        let handled = match task {
            Task::Message { client, msg } => match self.dispatch(cx, conn, msg) {
                Handled::Retry(msg) => {
                    let job = Job { id, conn, task: Task::Message { client, msg } };
                    return self.deferred.push_back(DeferredInput::Job(Box::new(job)));
                }
                handled => handled,
            },
            Task::Command { tid, command, tell: false, .. } => self.mon_command(cx, conn, tid, &command),
            Task::Command { tid, command, .. } => {
                self.tell_command(cx, conn, tid, &command);
                Handled::Done
            }
            Task::Admin(command) => {
                let body = self.admin_command(cx, &command);
                self.reply(cx, true, Waiter::Job(id, LeaderReply::Admin(body)));
                Handled::Done
            }
            Task::Hello(hello) => {
                self.on_hello(&hello);
                Handled::Done
            }
            Task::Ids => {
                let (from, to) = self.grant_ids();
                self.reply(cx, true, Waiter::Job(id, LeaderReply::Ids(from, to)));
                Handled::Done
            }
        };
        if let Handled::Reply(msg) = handled {
            self.store_answer(cx, key, &msg);
            self.reply(cx, true, Waiter::Message { conn, msg });
        }
        self.reply(cx, true, Waiter::Job(id, LeaderReply::Done));
    }

    // --- stored answers

    fn stored_answer(&self, key: &str) -> Option<Message> {
        let stored = match self.pending.get(Space::Done, key) {
            Some(pending) => pending,
            None => self.state.get(Space::Done, key),
        };
        let mut d = Decoder::new(stored?.clone());
        d.u32().ok()?;
        wire::message_from(d.rest()).ok()
    }

    /// Adds the answer to a request to its changes, if it has made any.
    fn store_answer(&mut self, cx: &Cx, key: Option<String>, reply: &Message) {
        if let Some(key) = key.filter(|_| !self.pending.is_empty()) {
            let mut e = Encoder::new(0);
            e.u32(cx.now.wall.sec);
            e.raw(&wire::message_bytes(reply));
            self.pending.put(Space::Done, key, e.finish());
        }
    }

    /// Deletes old answers in proposals that store a new one.
    pub(crate) fn delete_old_answers(&self, now: Now, changes: &mut Vec<Change>) {
        if !changes.iter().any(|c| matches!(c, Change::Put { space: Space::Done, .. })) {
            return;
        }
        let all = self.state.space(Space::Done);
        let all = all.map(|(key, v)| (Decoder::new(v.clone()).u32().unwrap_or(0), key)).collect();
        let expired = expired(now.wall.sec, all).into_iter();
        changes.extend(expired.map(|key| Change::Rm { space: Space::Done, key: key.clone() }));
    }

    // --- output

    /// Passes the output of jobs on to where the requests came from.
    pub(crate) fn flush_job_output(&mut self, cx: &mut Cx) {
        for output in std::mem::take(&mut cx.job_output) {
            let (id, reply) = match output {
                JobOutput::Message(conn, msg) => {
                    let Some(id) = self.proxies.jobs.get(&conn) else { continue };
                    (*id, LeaderReply::Message(msg))
                }
                JobOutput::Reply(id, reply) => (id, reply),
            };
            match id {
                JobId::Local(rid) => self.deliver(cx, rid, reply),
                JobId::Forwarded(to, rid) => {
                    if matches!(reply, LeaderReply::Done) {
                        self.close_proxy(id);
                    }
                    let applied = self.state.applied;
                    self.send_peer(cx, to, PeerMsg::Reply { rid, applied, reply }, None);
                }
            }
        }
    }

    fn close_proxy(&mut self, id: JobId) {
        if let Some(conn) = self.proxies.of_job(id) {
            self.proxies.jobs.remove(&conn);
            self.sessions.close(conn);
        }
    }

    /// This monitor is no longer the leader. Other monitors send their requests to the next one.
    pub(crate) fn drop_jobs(&mut self) {
        for conn in std::mem::take(&mut self.proxies.jobs).into_keys() {
            self.sessions.close(conn);
        }
        self.deferred.retain(|d| !matches!(d, DeferredInput::Job(_)));
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use messages::MOSDMarkMeDown;
    use node::{Input, Node, Output};
    use os::MemStore;
    use types::{EntityAddrVec, EntityName, UTime};

    use super::*;

    const NOW: Now = Now { mono: Duration::from_secs(1), wall: UTime { sec: 1_795_000_000, nsec: 0 } };

    /// A single monitor with the first maps.
    fn leader() -> (Mon, MemStore) {
        let (mut mon, mut store) = (Mon::new(crate::Setup::default()), MemStore::default());
        let mut inputs = std::collections::VecDeque::from([Input::Start]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            mon.handle(NOW, &store, input, &mut out);
            for output in out {
                if let Output::Submit { token, txn } = output {
                    store.apply(&txn).expect("the model store accepts what the monitor writes");
                    inputs.push_back(Input::Committed(token));
                }
            }
        }
        (mon, store)
    }

    #[test]
    fn a_client_of_another_monitor_gets_its_answer_before_the_request_is_done() {
        let (mut mon, store) = leader();
        let client = Client {
            name: EntityName::osd(0),
            entity: "osd.0".to_owned(),
            addrs: EntityAddrVec::default(),
            features: types::features::ALL,
            global_id: 4100,
            host: String::new(),
            caps: "allow *".to_owned(),
        };
        // This OSD is down already, so nothing has to be committed.
        let msg = MOSDMarkMeDown { request_ack: true, ..MOSDMarkMeDown::default() }.into();
        let cx = &mut Cx { now: NOW, store: &store, out: &mut Vec::new(), job_output: Vec::new() };
        mon.on_leader_request(cx, 7, 1, LeaderRequest::Message { client, msg });
        mon.maintain(cx);
        assert_matches!(
            &cx.job_output[..],
            [JobOutput::Message(..), JobOutput::Reply(_, LeaderReply::Done)],
            "{:?}",
            cx.job_output
        );
    }

    #[test]
    fn a_clock_that_jumps_ahead_does_not_delete_recent_answers() {
        let answers = |n: usize| (0..n as u32).map(|i| (1000 + i, i)).collect::<Vec<_>>();
        let later = 1_000_000;
        assert!(expired(later, answers(ANSWERS_MIN)).is_empty());
        assert_eq!(expired(later, answers(ANSWERS_MIN + 2)), [0, 1]);
        assert!(expired(1000, answers(ANSWERS_MAX)).is_empty());
        assert_eq!(expired(1000, answers(ANSWERS_MAX + 1)).len(), ANSWERS_MAX / 10);
    }
}
