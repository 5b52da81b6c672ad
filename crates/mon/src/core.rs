//! The node: its parts, its start, and its inputs. `replication.rs` has what happens to the replicated state.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use auth::{Protection, Refusals};
use messages::{Body, Message};
use mgr::{Digest, Mgr};
use node::{ConnId, Dest, Endpoint, Input, Level, Logging, Node, Now, Output, Token};
use os::{Coll, ObjectRead, Transaction, TxOp};
use quorum::{Index, MemberId, Raft, Restored};
use sorted::SortedMap;
use types::options::{Config, Source, Vars};
use types::{EntityAddr, OsdId, error_chain};

use crate::Setup;
use crate::auth::GlobalIds;
use crate::auth_queue::AuthQueue;
use crate::change::Space;
use crate::client_counts::ClientCounts;
use crate::clocks::Clocks;
use crate::commands::ParsedCommand;
use crate::counters::Counts;
use crate::forward::Forwards;
use crate::health::HealthWatch;
use crate::http::HttpStatus;
use crate::jobs::{Job, JobOutput, Proxies};
use crate::keys::Keys;
use crate::logins::{self, Logins};
use crate::map_fetch::MapFetch;
use crate::members::Membership;
use crate::osd_service::OsdService;
use crate::peers::Links;
use crate::pending::{Pending, Waiter};
use crate::refused_logins::RefusedLogins;
use crate::replication::{RAFT_TICK, raft};
use crate::send_maps::MapStream;
use crate::session::Sessions;
use crate::snapshot::DecodedMetadata;
use crate::state::{State, meta};

/// What a handler of an input gets.
pub struct Cx<'a> {
    pub now: Now,
    pub store: &'a dyn ObjectRead,
    pub out: &'a mut Vec<Output>,
    pub job_output: Vec<JobOutput>,
}

impl Cx<'_> {
    pub fn send(&mut self, conn: ConnId, msg: impl Into<Message>) {
        self.send_message(conn, msg.into());
    }

    fn send_message(&mut self, conn: ConnId, msg: Message) {
        match Proxies::is_proxy(conn) {
            true => self.job_output.push(JobOutput::Message(conn, msg)),
            false => self.out.push(Output::Send { to: Dest::Conn(conn), msg, after: None }),
        }
    }

    pub fn log(&mut self, level: Level, text: impl Into<String>) {
        self.out.push(Output::Log { level, text: text.into() });
    }
}

/// An input that waits for a lease, or for the proposal in flight.
#[derive(Debug)]
pub enum DeferredInput {
    Job(Box<Job>),
    Mgr(mgr::ToMonitor),
}

/// The proposal that is being committed.
#[derive(Debug)]
pub struct InFlight {
    pub since: Duration,
    pub index: Index,
    pub waiters: Vec<Waiter>,
}

/// How often timeouts and health are checked (Ceph: `mon_tick_interval`, 5 s). A second is cheap, and shows failures
/// sooner.
const TICK: Duration = Duration::from_secs(1);

/// The monitor, with its manager inside.
pub struct Mon {
    pub(crate) setup: Setup,
    /// The options in force for this monitor.
    pub(crate) config: Config,
    pub(crate) logging: Logging,
    /// Which methods and modes connections may use.
    pub(crate) protection: Protection,
    pub(crate) state: State,
    pub(crate) pending: Pending,
    pub(crate) sessions: Sessions,
    pub(crate) osd: OsdService,
    /// The manager that lives in this process, at an address of its own.
    pub(crate) mgr: Mgr,
    pub(crate) keys: Keys,
    pub(crate) logins: Logins,
    pub(crate) refusals: Refusals,
    pub(crate) refused_logins: RefusedLogins,
    /// When the manager was stopped, if it was.
    pub(crate) mgr_stopped: Option<Duration>,
    /// The statistics of its last tick.
    pub(crate) digest: Digest,
    /// Whether all OSDs have contributed to `digest`. Without some, pools look emptier and PGs healthier than they are.
    pub(crate) digest_is_complete: bool,
    /// See [`Mon::awaits_statistics`].
    pub(crate) statistics_due: Option<Duration>,
    pub(crate) health: HealthWatch,
    pub(crate) ids: GlobalIds,
    pub(crate) log: Raft,
    /// When this monitor became the leader, if it is.
    pub(crate) leading_since: Option<Now>,
    /// When the quorum last changed.
    pub(crate) quorum_since: Option<Now>,
    pub(crate) in_flight: Option<InFlight>,
    pub(crate) deferred: VecDeque<DeferredInput>,
    pub(crate) auth_queue: AuthQueue,
    pub(crate) forwards: Forwards,
    pub(crate) proxies: Proxies,
    pub(crate) links: Links,
    pub(crate) map_fetch: Option<MapFetch>,
    pub(crate) map_streams: VecDeque<MapStream>,
    /// At the leader: monitors that get the log and do not vote yet, by name and address.
    pub(crate) learners: SortedMap<MemberId, (String, EntityAddr)>,
    pub(crate) membership: Membership,
    pub(crate) clocks: Clocks,
    pub(crate) client_counts: ClientCounts,
    pub(crate) counts: Counts,
    pub(crate) http_status: HttpStatus,
    pub(crate) osd_metadata: DecodedMetadata,
    /// Pending writes of the log.
    pub(crate) writes: VecDeque<(Token, u64)>,
    pub(crate) next_token: u64,
    next_tick: Option<Duration>,
    /// The time of the log's last tick.
    pub(crate) raft_ticked: Duration,
    pub(crate) dead: bool,
    /// After `quorum exit`: messages of other monitors are ignored, and none are sent.
    pub(crate) left_quorum: bool,
}

/// Only what it is and how far: its state, its log and waiting requests have keys in them.
impl fmt::Debug for Mon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut mon = f.debug_struct("Mon");
        mon.field("name", &self.setup.name).field("applied", &self.state.applied).field("leads", &self.is_leader());
        mon.finish_non_exhaustive()
    }
}

impl Mon {
    pub fn new(mut setup: Setup) -> Self {
        if setup.mons.is_empty() {
            setup.mons = vec![(setup.name.clone(), setup.listening.public)];
            setup.is_founder = true;
        }
        let vars = Vars::of(&format!("mon.{}", setup.name), &setup.hostname).with_pid(setup.pid);
        let mut config = Config::daemon().with_vars(vars);
        for (name, value) in &setup.options {
            // Invalid options are reported where the file is read.
            let _ = config.set(name, value, Source::File);
        }
        let keys = Keys::new(setup.entropy, &config);
        let mgr = Mgr::new(&setup.name, &config);
        Self {
            logging: Logging::default(),
            protection: Protection::configured(&config),
            config,
            mgr,
            keys,
            logins: Logins::default(),
            refusals: Refusals::default(),
            refused_logins: RefusedLogins::default(),
            mgr_stopped: None,
            state: State::default(),
            pending: Pending::default(),
            sessions: Sessions::default(),
            osd: OsdService::default(),
            digest: Digest::default(),
            digest_is_complete: false,
            statistics_due: None,
            health: HealthWatch::default(),
            ids: GlobalIds::default(),
            log: raft(0, 0, Restored::default(), 0),
            leading_since: None,
            quorum_since: None,
            in_flight: None,
            deferred: VecDeque::new(),
            auth_queue: AuthQueue::default(),
            forwards: Forwards::new(u64::from_le_bytes(*setup.entropy.first_chunk().expect("of 32"))),
            proxies: Proxies::default(),
            links: Links::default(),
            map_fetch: None,
            map_streams: VecDeque::new(),
            learners: SortedMap::new(),
            membership: Membership::default(),
            clocks: Clocks::default(),
            client_counts: ClientCounts::default(),
            counts: Counts::default(),
            http_status: HttpStatus::new(),
            osd_metadata: DecodedMetadata::new(),
            writes: VecDeque::new(),
            next_token: 1,
            next_tick: None,
            raft_ticked: Duration::ZERO,
            dead: false,
            left_quorum: false,
            setup,
        }
    }

    pub fn name(&self) -> &str {
        &self.setup.name
    }

    /// Whether it is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.log.is_leading()
    }

    /// Its part of the replicated log.
    pub fn raft(&self) -> &Raft {
        &self.log
    }

    /// The newest OSD map that is committed here.
    pub fn osdmap(&self) -> &osdmap::OsdMap {
        &self.state.osdmap
    }

    // --- start

    fn start(&mut self, cx: &mut Cx) {
        if !cx.store.collection_exists(Coll::Meta) {
            let mut txn = Transaction::new();
            txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
            self.submit(cx, txn);
        }
        let loaded = State::load(cx.store).map_err(|e| error_chain(&e));
        let loaded = loaded.and_then(|state| Ok((state, quorum::disk::load(cx.store).map_err(|e| error_chain(&e))?)));
        let (state, mut restored) = match loaded {
            Ok(loaded) => loaded,
            Err(why) => return self.die(cx, &why),
        };
        if let Some(fsid) = state.text(Space::Meta, meta::FSID)
            && fsid != self.setup.fsid.to_string()
        {
            let why = format!("this store belongs to cluster {fsid}, not to {}", self.setup.fsid);
            return self.die(cx, &why);
        }
        let me = self.identify(cx, &state, &mut restored);
        let applied = state.applied;
        self.state = state;
        self.state.member = Some(me);
        self.raft_ticked = cx.now.mono;
        self.osd.primaries_unknown_before = self.state.osdmap.epoch;
        self.log = raft(me, 0, restored.clone(), applied);
        let rank = self.rank().unwrap_or(0);
        self.log = raft(me, rank as u32, restored, applied);
        self.ids.set_max(self.state.value(Space::Meta, meta::GLOBAL_ID_MAX).unwrap_or(0));
        self.reload_config();
        self.load_keys(cx);
        self.on_members(cx);
        self.warn_of_other_address(cx);
        if self.log.members().len() == 1 {
            self.log.campaign();
        }
        self.drive(cx);
        self.next_tick = Some(cx.now.mono + TICK);
    }

    /// Ends this daemon because of its environment, not because of an error.
    pub(crate) fn exit(&mut self, cx: &mut Cx, why: &str) {
        cx.log(Level::Warn, why);
        cx.out.push(Output::Exit { code: 1 });
        self.dead = true;
    }

    pub(crate) fn die(&mut self, cx: &mut Cx, why: &str) {
        cx.log(Level::Error, why);
        cx.out.push(Output::Exit { code: 1 });
        self.dead = true;
    }

    pub(crate) fn retry(&mut self, cx: &mut Cx, input: DeferredInput) {
        match input {
            DeferredInput::Job(job) => self.run_job(cx, *job),
            DeferredInput::Mgr(request) => self.mgr_request(cx, request),
        }
    }

    // --- inputs

    /// Whether this monitor is the leader, or a voting member that follows one.
    pub(crate) fn in_quorum(&self) -> bool {
        let follows = self.log.leader().is_some() && self.log.members().contains(self.log.me());
        self.log.is_leading() || follows && self.log.leader() != Some(self.log.me()) && !self.is_synchronizing()
    }

    fn on_message(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) {
        if let Body::MMonPeer(m) = msg.body {
            return self.peer_message(cx, conn, m);
        }
        if self.sessions.get(conn).is_none_or(|session| session.is_revoked) {
            return;
        }
        if let Body::MAuth(m) = msg.body {
            return self.on_ticket_request(cx, conn, msg.tid, m);
        }
        let is_for_this_monitor = matches!(msg.body, Body::MPing(_) | Body::MCommand(_));
        if self.auth_queue.is_no_quorum_session(conn) && !is_for_this_monitor {
            return;
        }
        if let Body::MCommand(m) = &msg.body {
            let command = ParsedCommand::new(m.cmd.clone(), m.data.clone());
            if command.is_local() {
                return self.tell_command(cx, conn, msg.tid, &command);
            }
        }
        if let Some(msg) = self.answer_locally(cx, conn, msg) {
            self.request(cx, conn, msg);
        }
    }

    fn on_admin(&mut self, cx: &mut Cx, id: u64, command: String) {
        let parsed = ParsedCommand::admin(&command);
        if !parsed.is_local() {
            return self.request_admin(cx, id, command);
        }
        let body = self.admin_command(cx, &parsed);
        cx.out.push(Output::AdminReply { id, body });
    }

    fn on_reset(&mut self, conn: ConnId) {
        let is_up = |osd: &OsdId| self.mgr.is_connected(*osd, &self.state.osdmap.addrs(*osd));
        if let Some(osd) = self.reporter(conn).or_else(|| self.mgr.osd_of(conn).filter(is_up)) {
            self.osd.note_disconnected(osd);
        }
        self.sessions.close(conn);
        self.forwards.forget(conn);
        self.auth_queue.reset(conn);
        self.logins.forget(conn);
        self.mgr.reset(conn);
        self.links.reset(conn);
    }

    /// Replies now, or, if the request may have changed the state, once the pending changes are committed.
    pub(crate) fn reply(&mut self, cx: &mut Cx, wrote: bool, waiter: Waiter) {
        if wrote && !self.pending.is_empty() {
            self.pending.waiters.push(waiter);
        } else {
            answer(cx, waiter);
        }
    }

    pub(crate) fn reply_message(&mut self, cx: &mut Cx, wrote: bool, conn: ConnId, tid: u64, body: impl Into<Body>) {
        let msg = Message::new(body).with_tid(tid);
        self.reply(cx, wrote, Waiter::Message { conn, msg });
    }

    fn tick(&mut self, cx: &mut Cx) {
        if self.next_tick.is_some_and(|at| at <= cx.now.mono) {
            self.next_tick = Some(cx.now.mono + TICK);
            self.mgr_tick(cx);
            self.close_sessions_without_quorum(cx);
            self.close_revoked_sessions(cx);
            self.resend_requests(cx);
            self.fetch_maps_again(cx);
            self.request_to_join(cx);
            self.send_client_counts(cx);
            if self.is_writeable() {
                self.check_clocks(cx);
                self.autoscale(cx);
                self.adjust_pools();
                self.balance(cx.now);
                self.watch_mgr(cx);
                self.publish_http();
                self.watch_health(cx);
                self.rotate_service_keys(cx.now);
                self.expire_tokens(cx.now.wall);
            }
        }
    }
}

pub fn answer(cx: &mut Cx, waiter: Waiter) {
    match waiter {
        Waiter::Message { conn, msg } => cx.send(conn, msg),
        Waiter::Job(id, reply) => cx.job_output.push(JobOutput::Reply(id, reply)),
    }
}

impl Node for Mon {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        let mut cx = Cx { now, store, out, job_output: Vec::new() };
        let cx = &mut cx;
        if !matches!(input, Input::Start) {
            self.advance_log(cx);
        }
        self.osd.advance(now);
        match input {
            Input::Start => self.start(cx),
            Input::Committed(token) => self.committed(cx, token),
            Input::Connected { conn, via: Endpoint::Mgr, peer, .. } => {
                let has_key = self.logins.take_ticket_holder(conn);
                self.mgr.connected(conn, peer, has_key, cx.out);
            }
            Input::Connected { conn, peer, incoming, .. } if peer.name.is_mon() => {
                self.links.connected(cx, conn, &peer, incoming);
            }
            Input::Connected { conn, peer, .. } => self.sessions.open(conn, peer),
            Input::Reset { conn } => self.on_reset(conn),
            Input::Refused { addrs, .. } => self.links.refused(cx.now.mono, &addrs),
            Input::Message { conn, via: Endpoint::Mgr, msg } => self.mgr_message(cx, conn, msg),
            Input::Message { conn, via: Endpoint::Public, msg } => self.on_message(cx, conn, msg),
            Input::Auth { conn, via, peer_type, method, payload, more, secure, from } => {
                let request = logins::Request { conn, via, peer_type, method, payload, secure, from };
                self.on_auth(cx, request, more);
            }
            Input::Admin { id, command } => self.on_admin(cx, id, command),
            Input::Wake => self.tick(cx),
            Input::OpenFiles(files) => self.health.open_files = files,
            Input::Load(load) => self.mgr.set_utc_offset(load.utc_offset),
            Input::Shutdown => cx.out.push(Output::Exit { code: 0 }),
            Input::StoreFailed { why } => self.die(cx, &format!("the monitor's store failed: {why}")),
            Input::Continue => self.continue_map_streams(cx),
            Input::Message { .. } | Input::Denied { .. } | Input::RemoteReset { .. } | Input::ReadDone { .. } => {}
        }
        self.maintain(cx);
        // Replies to requests of this monitor itself, such as granted ids, may allow it to do more.
        while !cx.job_output.is_empty() {
            self.flush_job_output(cx);
            self.maintain(cx);
        }
        self.check();
    }

    fn runnable(&self) -> bool {
        !self.map_streams.is_empty()
    }

    fn logging(&self) -> Logging {
        self.logging
    }

    fn protection(&self) -> Protection {
        self.protection
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let log = self.needs_ticks().then_some(self.raft_ticked + RAFT_TICK);
        [self.next_tick, log].into_iter().flatten().min()
    }
}
