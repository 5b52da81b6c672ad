//! The client as a node: it accepts requests and returns replies.
//!
//! Invariants:
//! - Each request gets one reply, unless it is cancelled.
//! - Maps are applied in order. If epochs are missing, a full map replaces them, and then every operation is sent
//!   again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use auth::Protection;
use bytes::Bytes;
use messages::{Body, MGetPoolStats, MLog, MOSDMap, MPoolOp, MPoolOpReply, MStatfs, Message};
use monclient::{Event as MonEvent, MonAddr, MonClient, mons_of};
use node::{ConnId, Dest, Endpoint, Input, Level, Node, Now, Output, Peer, Timers};
use os::ObjectRead;
use osdmap::{Incremental, OsdMap};
use sorted::SortedMap;
use types::{EntityName, Epoch, HObject, MgrMap, MonMap, PgNlsResponse, SnapId, Uuid, errno};

use crate::linger::{Lingers, Sender};
use crate::objecter::{Objecter, OpId};
use crate::op::{ObjectOp, OpReply};
use crate::request::{CommandReply, Event, Page, Reply, Request, RequestId};
use crate::tell::{Kind, Maps, Tells};

#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub mons: Vec<MonAddr>,
    pub hostname: String,
    /// Selects the first monitor to connect to.
    pub seed: u64,
    /// The nonce of the client's address. It must be random, because blocklist entries are recognised by it.
    pub nonce: u32,
    /// Object operations that take longer fail with `ETIMEDOUT` (`rados_osd_op_timeout`).
    pub op_timeout: Option<Duration>,
    /// The same for all other requests (`rados_mon_op_timeout`).
    pub mon_timeout: Option<Duration>,
    /// The methods and modes that connections may use (`auth_client_required`, `ms_client_mode`).
    pub protection: Protection,
}

/// What a request waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
enum WaitsFor {
    Op(OpId),
    /// A page of a pool's objects.
    Page(OpId),
    /// A map with at least this epoch. If `pool` is set, the reply is the ID of that pool.
    Map {
        epoch: Epoch,
        pool: Option<String>,
    },
    /// A map with at least this epoch, which contains a new snapshot.
    Snap {
        epoch: Epoch,
        id: SnapId,
    },
    /// The monitors' newest epoch, from the request with this handle.
    Version {
        handle: u64,
        pool: Option<String>,
    },
    MonCommand(u64),
    Tell,
    /// A watch or a notify.
    Linger,
    /// The reply to a message to the monitors with this tid. It is sent again in each new session.
    Mon(u64),
}

/// See the file's documentation.
#[derive(Debug)]
pub struct Client {
    mon: MonClient,
    objecter: Objecter,
    tells: Tells,
    lingers: Lingers,
    /// While the cluster log is watched: the subscription, and the last version received.
    log_seen: Option<(String, u64)>,
    mon_map: Option<MonMap>,
    mgr_map: Option<MgrMap>,
    fsid: Uuid,
    global_id: u64,
    queue: VecDeque<(RequestId, Request)>,
    next_request: RequestId,
    waiting: SortedMap<RequestId, WaitsFor>,
    /// By tid, what the monitors have yet to answer with a message of its own kind.
    mon_requests: BTreeMap<u64, Request>,
    /// The request for the newest epoch that the objecter waits for.
    latest_handle: Option<u64>,
    deadlines: Timers<RequestId>,
    mon_timeout: Option<Duration>,
    protection: Protection,
    /// The monitors do not accept our key, and never have: requests fail with this errno.
    denied: Option<i32>,
    /// Our options in the monitors' database.
    config: SortedMap<String, String>,
    replies: VecDeque<(RequestId, Reply)>,
}

impl Client {
    pub fn new(setup: Setup) -> Self {
        let mut mon = MonClient::new(setup.mons, setup.hostname, setup.seed);
        for what in ["monmap", "osdmap", "mgrmap", "config"] {
            mon.subscribe(what, 0, false);
        }
        Self {
            mon,
            objecter: Objecter::new(Endpoint::Public, setup.nonce, setup.op_timeout),
            tells: Tells::default(),
            lingers: Lingers::default(),
            log_seen: None,
            mon_map: None,
            mgr_map: None,
            fsid: Uuid::default(),
            global_id: 0,
            queue: VecDeque::new(),
            next_request: 1,
            waiting: SortedMap::new(),
            mon_requests: BTreeMap::new(),
            latest_handle: None,
            deadlines: Timers::default(),
            mon_timeout: setup.mon_timeout,
            protection: setup.protection,
            denied: None,
            config: SortedMap::new(),
            replies: VecDeque::new(),
        }
    }

    /// Queues a request. It starts with the next input; until then, the node is runnable.
    pub fn submit(&mut self, request: Request) -> RequestId {
        let id = self.next_request;
        self.next_request += 1;
        self.queue.push_back((id, request));
        id
    }

    /// The oldest reply.
    pub fn next_reply(&mut self) -> Option<(RequestId, Reply)> {
        self.replies.pop_front()
    }

    /// Stops waiting for a reply. The request may still take effect.
    pub fn cancel(&mut self, id: RequestId) {
        self.queue.retain(|(queued, _)| *queued != id);
        self.deadlines.cancel(&id);
        match self.waiting.remove(&id) {
            Some(WaitsFor::Op(op) | WaitsFor::Page(op)) => self.objecter.cancel(op),
            Some(WaitsFor::MonCommand(tid)) => self.mon.cancel_command(tid),
            Some(WaitsFor::Tell) => self.tells.cancel(id),
            Some(WaitsFor::Linger) => self.lingers.cancel(id),
            Some(WaitsFor::Mon(tid)) => {
                self.mon_requests.remove(&tid);
            }
            _ => {}
        }
    }

    /// The oldest event.
    pub fn take_event(&mut self) -> Option<Event> {
        self.lingers.events.pop_front()
    }

    /// 0 until a monitor has assigned one.
    pub fn global_id(&self) -> u64 {
        self.global_id
    }

    pub fn fsid(&self) -> Uuid {
        self.fsid
    }

    /// Whether a session with a monitor is open.
    pub fn is_connected(&self) -> bool {
        self.mon.conn().is_some()
    }

    pub fn map(&self) -> &Arc<OsdMap> {
        self.objecter.map()
    }

    pub fn mgr_map(&self) -> Option<&MgrMap> {
        self.mgr_map.as_ref()
    }

    pub fn mon_map(&self) -> Option<&MonMap> {
        self.mon_map.as_ref()
    }

    /// Describes each pending operation, and what it waits for.
    pub fn describe(&self) -> Vec<String> {
        self.objecter.describe()
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        self.waiting.remove(&id);
        self.deadlines.cancel(&id);
        self.replies.push_back((id, reply));
    }

    // --- requests

    fn start(&mut self, now: Now, id: RequestId, request: Request, out: &mut Vec<Output>) {
        if let (Some(timeout), true) = (self.mon_timeout, request.is_for_monitors()) {
            self.deadlines.set(id, now.mono + timeout);
        }
        let waits_for = match request {
            Request::Op(op) => WaitsFor::Op(self.objecter.submit(now, *op, out)),
            Request::List { pool, nspace, from, max } => {
                // With a `max` of 0, pages would be empty and the listing would never end.
                let op = ObjectOp::on_pg(pool, nspace, from.hash).pgnls(&from, max.max(1), self.map().epoch);
                WaitsFor::Page(self.objecter.submit(now, op, out))
            }
            Request::Map => WaitsFor::Map { epoch: 1, pool: None },
            Request::Config => return self.reply(id, Reply::Config(self.config.clone())),
            Request::LatestMap => WaitsFor::Version { handle: self.mon.get_version("osdmap", out), pool: None },
            Request::FindPool(name) => match self.map().pool_id(&name) {
                Some(pool) => return self.reply(id, Reply::Pool(pool)),
                None => WaitsFor::Version { handle: self.mon.get_version("osdmap", out), pool: Some(name) },
            },
            Request::MonCommand { cmd, data } => WaitsFor::MonCommand(self.mon.command(cmd, data, out)),
            Request::MgrCommand { cmd, data } => {
                self.tells.add(self.objecter.take_tid(), id, Kind::Cluster, cmd, data);
                WaitsFor::Tell
            }
            Request::Tell { target, cmd, data } => {
                self.tells.add(self.objecter.take_tid(), id, Kind::Daemon(target), cmd, data);
                WaitsFor::Tell
            }
            Request::Statfs { .. } | Request::PoolOp { .. } | Request::PoolStats(_) => {
                let tid = self.objecter.take_tid();
                self.mon_requests.insert(tid, request);
                self.send_to_mon(tid, out);
                WaitsFor::Mon(tid)
            }
            Request::Watch { object, timeout } => {
                let mut to = Sender { objecter: &mut self.objecter, out };
                self.lingers.watch(now, id, *object, timeout, &mut to);
                WaitsFor::Linger
            }
            Request::Notify { object, payload, timeout } => {
                let mut to = Sender { objecter: &mut self.objecter, out };
                self.lingers.notify(now, id, *object, (payload, timeout), &mut to);
                WaitsFor::Linger
            }
            Request::Unwatch(cookie) => match self.lingers.unwatch(cookie) {
                Some(op) => WaitsFor::Op(self.objecter.submit(now, op, out)),
                None => return self.reply(id, Reply::Failed(errno::ENOTCONN)),
            },
            Request::NotifyAck { cookie, notify_id, reply } => match self.lingers.ack(cookie, notify_id, &reply) {
                Some(op) => WaitsFor::Op(self.objecter.submit(now, op, out)),
                None => return self.reply(id, Reply::Failed(errno::ENOTCONN)),
            },
            Request::WatchLog(what) => {
                self.mon.subscribe(&what, 0, false);
                self.mon.renew(out);
                self.log_seen = Some((what, 0));
                return;
            }
        };
        self.waiting.insert(id, waits_for);
    }

    /// Sends a request if there is a session, and the FSID is known: the monitors refuse any other.
    fn send_to_mon(&self, tid: u64, out: &mut Vec<Output>) {
        let (Some(conn), Some(_)) = (self.mon.conn(), &self.mon_map) else { return };
        let fsid = self.fsid;
        let msg: Message = match self.mon_requests.get(&tid) {
            Some(Request::Statfs { pool }) => MStatfs { fsid, data_pool: *pool, ..MStatfs::default() }.into(),
            Some(Request::PoolOp { pool, op, name, snap }) => {
                let (pool, name) = (*pool as u32, name.clone());
                MPoolOp { fsid, pool, op: *op, name, snapid: *snap, crush_rule: -1, ..MPoolOp::default() }.into()
            }
            Some(Request::PoolStats(pools)) => {
                MGetPoolStats { fsid, pools: pools.clone(), ..MGetPoolStats::default() }.into()
            }
            _ => return,
        };
        out.push(Output::Send { to: Dest::Conn(conn), msg: msg.with_tid(tid), after: None });
    }

    fn find_waiting(&self, matches: impl Fn(&WaitsFor) -> bool) -> Option<RequestId> {
        self.waiting.iter().find(|(_, w)| matches(w)).map(|(id, _)| *id)
    }

    // --- maps

    fn osd_map(&mut self, now: Now, conn: ConnId, m: MOSDMap, out: &mut Vec<Output>) {
        let before = self.map().epoch;
        let (Some(first), Some(last)) = (m.first(), m.last()) else { return };
        for epoch in first.max(before + 1)..=last {
            let have = self.map().epoch;
            // OSDs skip maps that the monitors still have, and we need to know whether any has blocklisted us.
            if epoch != have + 1 && self.objecter.needs_each_map() && self.mon.conn() != Some(conn) {
                break;
            }
            let incremental = m.incremental_maps.get(&epoch).filter(|_| epoch == have + 1 && have > 0);
            let next = match (incremental, m.maps.get(&epoch)) {
                (Some(inc), _) => self.applied(inc),
                (None, Some(full)) => denc::from_bytes(full.clone()).map_err(|e: denc::DecodeError| e.to_string()),
                (None, None) => continue,
            };
            match next {
                Ok(map) => {
                    let skipped = have > 0 && epoch != have + 1;
                    self.lingers.advance(&map, skipped);
                    self.objecter.advance(Arc::new(map), skipped, out);
                }
                Err(why) => {
                    let text = format!("cannot apply OSD map {epoch}: {why}");
                    out.push(Output::Log { level: Level::Warn, text });
                    break;
                }
            }
        }
        let epoch = self.map().epoch;
        if epoch == before {
            return self.subscribe_to_maps(last, out);
        }
        self.mon.sub_got("osdmap", epoch.into());
        if epoch < last {
            self.subscribe_to_maps(last, out);
        }
        self.objecter.send_unsent(out);
        self.lingers.maps_changed(now, &mut Sender { objecter: &mut self.objecter, out });
        self.tells.maps_changed(&maps(&self.objecter, self.mgr_map.as_ref(), self.mon_map.as_ref()));
        self.answer_map_requests();
    }

    /// Requests the maps up to `newest` that have not arrived yet.
    fn subscribe_to_maps(&mut self, newest: Epoch, out: &mut Vec<Output>) {
        let have = self.map().epoch;
        if newest > have {
            self.mon.subscribe("osdmap", if have == 0 { 0 } else { u64::from(have) + 1 }, false);
            self.mon.renew(out);
        }
    }

    fn applied(&self, inc: &Bytes) -> Result<OsdMap, String> {
        let inc: Incremental = denc::from_bytes(inc.clone()).map_err(|e| e.to_string())?;
        let mut map = OsdMap::clone(self.map());
        map.apply(&inc).map_err(|e| e.to_string())?;
        Ok(map)
    }

    fn answer_map_requests(&mut self) {
        let map = self.map().clone();
        if self.waiting.is_empty() || map.epoch == 0 {
            return;
        }
        let new_snap = |w: &WaitsFor| match w {
            WaitsFor::Snap { epoch, id } if *epoch <= map.epoch => Some(*id),
            _ => None,
        };
        let snaps: Vec<(RequestId, SnapId)> =
            self.waiting.iter().filter_map(|(id, w)| Some((*id, new_snap(w)?))).collect();
        for (id, snap) in snaps {
            self.reply(id, Reply::Snap(snap));
        }
        let ready: Vec<(RequestId, Option<String>)> = self
            .waiting
            .iter()
            .filter_map(|(id, w)| match w {
                WaitsFor::Map { epoch, pool } if *epoch <= map.epoch => Some((*id, pool.clone())),
                _ => None,
            })
            .collect();
        for (id, pool) in ready {
            let reply = match pool.map(|name| map.pool_id(&name)) {
                None => Reply::Map(map.clone()),
                Some(Some(pool)) => Reply::Pool(pool),
                Some(None) => Reply::Failed(errno::ENOENT),
            };
            self.reply(id, reply);
        }
    }

    fn version(&mut self, handle: u64, newest: u64, out: &mut Vec<Output>) {
        let epoch = Epoch::try_from(newest).unwrap_or(Epoch::MAX);
        if self.latest_handle == Some(handle) {
            self.latest_handle = None;
            self.objecter.latest(handle, epoch, out);
        }
        for w in self.waiting.values_mut() {
            if let WaitsFor::Version { handle: requested, pool } = w
                && *requested == handle
            {
                *w = WaitsFor::Map { epoch: epoch.max(1), pool: pool.take() };
            }
        }
        self.answer_map_requests();
    }

    // --- inputs

    fn connected(&mut self, conn: ConnId, peer: &Peer, out: &mut Vec<Output>) {
        if self.mon.connected(conn, peer, out) {
            self.denied = None;
            // Keep the first name, because OSDs use it to recognise repeated operations.
            if self.global_id == 0 && peer.global_id != 0 {
                self.global_id = peer.global_id;
                let name = EntityName::client(peer.global_id as i64);
                out.push(Output::Identity { name, global_id: peer.global_id });
                self.objecter.set_ready(out);
            }
            self.mon_requests.keys().for_each(|tid| self.send_to_mon(*tid, out));
        }
        self.objecter.connected(conn, peer);
        self.tells.connected(conn, peer);
    }

    fn message(&mut self, now: Now, conn: ConnId, msg: Message, out: &mut Vec<Output>) {
        if let Some(event) = self.mon.message(conn, &msg) {
            return self.mon_event(event, out);
        }
        let tid = msg.tid;
        match msg.body {
            Body::MOSDOpReply(reply) => self.objecter.reply(conn, tid, *reply, out),
            Body::MOSDBackoff(m) => self.objecter.backoff(conn, *m, out),
            Body::MOSDMap(m) => self.osd_map(now, conn, m, out),
            Body::MMgrMap(m) => match denc::from_bytes::<MgrMap>(m.map) {
                Ok(map) => {
                    self.mon.sub_got("mgrmap", map.epoch.into());
                    self.mgr_map = Some(map);
                    self.tells.maps_changed(&maps(&self.objecter, self.mgr_map.as_ref(), self.mon_map.as_ref()));
                }
                Err(e) => out.push(Output::Log { level: Level::Warn, text: format!("cannot decode the MgrMap: {e}") }),
            },
            Body::MCommandReply(m) => self.command_done(tid, m.r, m.rs, m.data),
            Body::MMgrCommandReply(m) => self.command_done(tid, m.r, m.rs, m.data),
            Body::MPoolOpReply(m) => self.pool_op_done(tid, &m),
            Body::MWatchNotify(m) => {
                let mut to = Sender { objecter: &mut self.objecter, out };
                self.lingers.message(now, m, &mut to);
            }
            Body::MLog(m) => self.log_lines(m),
            Body::MStatfsReply(m) => self.mon_reply(tid, Reply::Statfs(Box::new(m))),
            Body::MGetPoolStatsReply(m) => self.mon_reply(tid, Reply::PoolStats(Box::new(m))),
            _ => {}
        }
    }

    fn mon_event(&mut self, event: MonEvent, out: &mut Vec<Output>) {
        match event {
            MonEvent::MonMap(bytes) => {
                if let Ok(map) = denc::from_bytes::<MonMap>(bytes) {
                    self.fsid = map.fsid;
                    self.mon.set_fsid(map.fsid);
                    self.mon.set_mons(mons_of(&map));
                    self.mon.sub_got("monmap", map.epoch.into());
                    if self.mon_map.replace(map).is_none() {
                        self.mon_requests.keys().for_each(|tid| self.send_to_mon(*tid, out));
                    }
                }
            }
            MonEvent::Config(options) => self.config = options,
            MonEvent::CommandDone { tid, r, rs, data } => {
                if let Some(id) = self.find_waiting(|w| *w == WaitsFor::MonCommand(tid)) {
                    self.reply(id, Reply::Command(CommandReply { r, rs, data }));
                }
            }
            MonEvent::Version { handle, newest, .. } => self.version(handle, newest, out),
        }
    }

    /// The request is complete when a map shows the change.
    fn pool_op_done(&mut self, tid: u64, m: &MPoolOpReply) {
        let Some(id) = self.find_waiting(|w| *w == WaitsFor::Mon(tid)) else { return };
        self.mon_requests.remove(&tid);
        match m.reply_code.cast_signed() {
            0 => {
                let epoch = m.epoch.max(1);
                let waits_for = match denc::from_bytes::<SnapId>(m.response_data.clone()) {
                    Ok(id) => WaitsFor::Snap { epoch, id },
                    Err(_) => WaitsFor::Map { epoch, pool: None },
                };
                self.waiting.insert(id, waits_for);
            }
            r => self.reply(id, Reply::Failed(r.abs())),
        }
    }

    /// In each new session, the monitors repeat old entries.
    fn log_lines(&mut self, m: MLog) {
        let Some((what, seen)) = &mut self.log_seen else { return };
        if m.paxos.version > *seen {
            *seen = m.paxos.version;
            self.mon.sub_got(what, m.paxos.version);
            self.lingers.events.extend(m.entries.into_iter().map(Event::Log));
        }
    }

    fn command_done(&mut self, tid: u64, r: i32, rs: String, data: Bytes) {
        if let Some((id, reply)) = self.tells.done(tid, r, rs, data) {
            self.reply(id, Reply::Command(reply));
        }
    }

    fn mon_reply(&mut self, tid: u64, reply: Reply) {
        if self.mon_requests.remove(&tid).is_some()
            && let Some(id) = self.find_waiting(|w| *w == WaitsFor::Mon(tid))
        {
            self.reply(id, reply);
        }
    }

    fn wake(&mut self, now: Now, out: &mut Vec<Output>) {
        self.mon.wake(now, out);
        self.objecter.wake(now, out);
        self.lingers.wake(now, &mut Sender { objecter: &mut self.objecter, out });
        self.tells.wake(now);
        while let Some(id) = self.deadlines.pop_due(now.mono) {
            self.cancel(id);
            self.reply(id, Reply::Failed(errno::ETIMEDOUT));
        }
    }

    /// No monitor accepts our key. A client that was accepted before goes on with the tickets that it has, as in Ceph.
    fn denied(&mut self, now: Now, name: EntityName, errno: i32, out: &mut Vec<Output>) {
        if self.mon.denied(now, name, out) && self.global_id == 0 {
            // The other errors only say which methods are allowed.
            self.denied = Some(if matches!(errno, 0 | errno::EOPNOTSUPP) { errno::EACCES } else { errno });
        }
    }

    /// After each input: starts queued requests, and passes on replies.
    fn maintain(&mut self, now: Now, out: &mut Vec<Output>) {
        while let Some((id, request)) = self.queue.pop_front() {
            self.start(now, id, request, out);
        }
        if let Some(errno) = self.denied {
            for id in self.waiting.keys().copied().collect::<Vec<_>>() {
                self.cancel(id);
                self.reply(id, Reply::Failed(errno));
            }
        }
        self.answer_map_requests();
        if self.latest_handle.is_none() && self.objecter.wants_latest() {
            let handle = self.mon.get_version("osdmap", out);
            self.latest_handle = Some(handle);
            self.objecter.asked_latest(now, handle);
        }
        let maps = maps(&self.objecter, self.mgr_map.as_ref(), self.mon_map.as_ref());
        // Daemons check the FSID, which is part of the MonMap.
        if self.mon_map.is_some() {
            for (id, errno) in self.tells.send(&maps, self.fsid, out) {
                self.reply(id, Reply::Failed(errno));
            }
        }
        while let Some((op, reply)) = self.objecter.take_done() {
            let mut to = Sender { objecter: &mut self.objecter, out };
            if !self.lingers.op_done(now, op, &reply, &mut to) {
                self.op_done(op, reply);
            }
        }
        while let Some((id, reply)) = self.lingers.done.pop_front() {
            self.reply(id, reply);
        }
    }

    fn op_done(&mut self, op: OpId, reply: OpReply) {
        let Some(id) = self.find_waiting(|w| matches!(w, WaitsFor::Op(o) | WaitsFor::Page(o) if *o == op)) else {
            return;
        };
        let page = matches!(self.waiting.get(&id), Some(WaitsFor::Page(_)));
        let reply = if page { page_of(&reply) } else { Reply::Op(reply) };
        self.reply(id, reply);
    }
}

fn maps<'a>(objecter: &'a Objecter, mgr: Option<&'a MgrMap>, mon: Option<&'a MonMap>) -> Maps<'a> {
    Maps { osd: objecter.map(), mgr, mon }
}

fn page_of(reply: &OpReply) -> Reply {
    if reply.result < 0 {
        return Reply::Failed(-reply.result);
    }
    match denc::from_bytes::<PgNlsResponse>(reply.data(0)) {
        Ok(PgNlsResponse { handle, entries }) => {
            let next: Option<HObject> = (!handle.is_max()).then_some(handle);
            Reply::Page(Page { entries, next })
        }
        Err(_) => Reply::Failed(errno::EIO),
    }
}

impl Node for Client {
    fn handle(&mut self, now: Now, _store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        let first_output = out.len();
        self.objecter.check_silence(now, out);
        match input {
            Input::Start => self.mon.start(now, out),
            Input::Connected { conn, peer, incoming: false, .. } => self.connected(conn, &peer, out),
            Input::Message { conn, msg, .. } => self.message(now, conn, msg, out),
            Input::Reset { conn } | Input::RemoteReset { conn } => {
                self.mon.reset(now, conn, out);
                self.tells.reset(now, conn);
                self.objecter.reset(now, conn, out);
                self.lingers.reset(now, conn, &mut Sender { objecter: &mut self.objecter, out });
            }
            Input::Refused { name, addrs, .. } => {
                self.mon.refused(now, name, out);
                self.tells.failed(now, &addrs);
                self.objecter.refused(now, name, &addrs, out);
            }
            Input::Denied { name, errno, .. } => self.denied(now, name, errno, out),
            Input::Wake => self.wake(now, out),
            Input::Shutdown => out.push(Output::Exit { code: 0 }),
            // A client does not listen, and stores nothing.
            _ => {}
        }
        // Before `maintain` sends commands: those go to new connections.
        self.tells.closed(now, &out[first_output..]);
        self.maintain(now, out);
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let timers =
            [self.mon.next_wakeup(), self.objecter.next_wakeup(), self.tells.next_wakeup(), self.deadlines.next()];
        timers.into_iter().chain([self.lingers.next_wakeup()]).flatten().min()
    }

    fn runnable(&self) -> bool {
        !self.queue.is_empty()
    }

    fn protection(&self) -> Protection {
        self.protection
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use os::MemStore;
    use types::{EntityAddrVec, UTime};

    use super::*;
    use crate::request::TellTarget;

    #[test]
    fn requests_fail_at_once_if_the_monitors_do_not_accept_the_key() {
        let mons = vec![MonAddr { rank: 0, addrs: EntityAddrVec::default() }];
        let mut client = Client::new(Setup { mons, ..Setup::default() });
        let now = Now { mono: Duration::from_secs(1), wall: UTime::default() };
        let give = |client: &mut Client, input| client.handle(now, &MemStore::default(), input, &mut Vec::new());
        let first = client.submit(Request::Map);
        give(&mut client, Input::Start);
        let (name, addrs) = (EntityName::mon(0), EntityAddrVec::default());
        give(&mut client, Input::Denied { via: Endpoint::Public, name, addrs, errno: errno::EOPNOTSUPP });
        assert_matches!(client.next_reply(), Some((id, Reply::Failed(errno::EACCES))) if id == first);
        let second = client.submit(Request::LatestMap);
        give(&mut client, Input::Continue);
        assert_matches!(client.next_reply(), Some((id, Reply::Failed(errno::EACCES))) if id == second);
    }

    #[test]
    fn requests_of_a_new_client_wait_for_the_id_of_its_cluster() {
        let mons = vec![MonAddr { rank: 0, addrs: EntityAddrVec::default() }];
        let mut client = Client::new(Setup { mons, ..Setup::default() });
        let now = Now { mono: Duration::from_secs(1), wall: UTime::default() };
        let mut fsids_after = |input| {
            let mut out = Vec::new();
            client.submit(Request::Statfs { pool: None });
            client.handle(now, &MemStore::default(), input, &mut out);
            let asked = |output| match output {
                Output::Send { msg: Message { body: Body::MStatfs(m), .. }, .. } => Some(m.fsid),
                _ => None,
            };
            out.into_iter().filter_map(asked).collect::<Vec<_>>()
        };
        assert_eq!(fsids_after(Input::Start), []);
        let peer = crate::testing::peer(EntityName::mon(0));
        assert_eq!(fsids_after(Input::Connected { conn: ConnId(1), via: Endpoint::Public, peer, incoming: false }), []);
        let fsid = Uuid([7; 16]);
        let map = denc::to_bytes(&MonMap { fsid, ..MonMap::default() }, types::features::ALL);
        let msg = messages::MMonMap { map }.into();
        assert_eq!(fsids_after(Input::Message { conn: ConnId(1), via: Endpoint::Public, msg }), [fsid; 3]);
    }

    fn at(secs: u64) -> Now {
        Now { mono: Duration::from_secs(secs), wall: UTime::default() }
    }

    /// The commands that are sent after an input.
    fn commands_after(client: &mut Client, now: Now, input: Input) -> Vec<String> {
        let mut out = Vec::new();
        client.handle(now, &MemStore::default(), input, &mut out);
        let command = |output| match output {
            Output::Send { msg: Message { body: Body::MMonCommand(m), .. }, .. } => Some(m.cmd.concat()),
            Output::Send { msg: Message { body: Body::MCommand(m), .. }, .. } => Some(m.cmd.concat()),
            _ => None,
        };
        out.into_iter().filter_map(command).collect()
    }

    #[test]
    fn a_command_that_has_timed_out_is_not_sent_in_the_next_session() {
        let mons = vec![MonAddr { rank: 0, addrs: EntityAddrVec::default() }];
        let mut client = Client::new(Setup { mons, mon_timeout: Some(Duration::from_secs(5)), ..Setup::default() });
        let late = client.submit(Request::MonCommand { cmd: "late".to_owned(), data: Bytes::new() });
        assert!(commands_after(&mut client, at(1), Input::Start).is_empty());
        client.submit(Request::MonCommand { cmd: "in time".to_owned(), data: Bytes::new() });
        assert!(commands_after(&mut client, at(7), Input::Wake).is_empty());
        assert_matches!(client.next_reply(), Some((id, Reply::Failed(errno::ETIMEDOUT))) if id == late);
        let peer = crate::testing::peer(EntityName::mon(0));
        let connected = Input::Connected { conn: ConnId(1), via: Endpoint::Public, peer, incoming: false };
        assert_eq!(commands_after(&mut client, at(8), connected), ["in time"]);
    }

    #[test]
    fn a_tell_is_sent_again_if_the_client_stops_connecting_to_its_osd() {
        let (mut client, mut out) = (Client::new(Setup::default()), Vec::new());
        client.mon_map = Some(MonMap::default());
        // One operation is answered, and the next one waits for a new connection.
        let objecter = &mut client.objecter;
        objecter.set_ready(&mut out);
        objecter.advance(Arc::new(crate::testing::first_map(|_| ())), false, &mut out);
        objecter.connected(ConnId(1), &crate::testing::peer(EntityName::osd(0)));
        let tid = objecter.submit(at(1), ObjectOp::new(1, "o").stat(), &mut out);
        let reply = messages::MOSDOpReply { retry_attempt: -1, ..Default::default() };
        objecter.reply(ConnId(1), tid, reply, &mut out);
        objecter.reset(at(1), ConnId(1), &mut out);
        objecter.submit(at(1), ObjectOp::new(1, "o").stat(), &mut out);

        client.submit(Request::Tell { target: TellTarget::Osd(0), cmd: "version".to_owned(), data: Bytes::new() });
        assert_eq!(commands_after(&mut client, at(2), Input::Continue), ["version"]);
        // After a long silence, the client closes the connections that have not opened.
        assert!(commands_after(&mut client, at(3600), Input::Wake).is_empty());
        assert_eq!(commands_after(&mut client, at(3601), Input::Wake), ["version"]);
        assert!(commands_after(&mut client, at(3602), Input::Wake).is_empty());
    }
}
