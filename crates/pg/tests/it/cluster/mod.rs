//! One PG on several OSDs, with minimal monitors, and a network and disks that the cases control.
//!
//! Each OSD has a store as it would be after a crash (`durable`) and one as its PG sees it (`live`).
//! Every message is encoded and decoded.

mod client;
mod damage;
mod inspect;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use messages::{BackoffOp, Body, MOSDBackoff, MOSDOp, Message};
use node::{Now, Token};
use os::{Access, ColdStore, Coll, MemStore, ObjectRead, Transaction, TxOp};
use osdmap::{Incremental, OsdMap};
use pg::ops::Fetch;
use pg::scrub::ScrubSlots;
use pg::track::Tracker;
use pg::{ClockDelta, Env, Pg, PgConfig, PgOutput, Refusals, Session, Stray, Tokens};
use sorted::{SortedMap, SortedSet};
use types::options::{Config, Source};
use types::pool::PgMergeMeta;
use types::{EntityAddr, EntityAddrVec, Epoch, GHObject, OsdId, PgId, PgPool, SNAP_HEAD, SpgId, UTime, Uuid, features};

use client::COPY_TID;
pub use client::{
    append, copy_from, filtered_list, get, list, put, remove, roll_back, set_keys, set_xattr, swap, take, watch,
    write_at,
};

pub const POOL: i64 = 1;

pub fn pgid() -> SpgId {
    PgId::new(POOL, 0).into()
}

/// The PG that splits off.
pub fn child() -> SpgId {
    PgId::new(POOL, 1).into()
}

enum Read {
    Range(Coll, GHObject, u64, u64),
    Scrub(os::ScrubRead),
}

pub struct Host {
    pub live: MemStore,
    pub durable: MemStore,
    /// An earlier state of `durable`; at first the empty store.
    pub saved: MemStore,
    /// Transactions that are not committed yet, in order.
    unsynced: VecDeque<(Token, Transaction)>,
    /// Messages that wait for a commit.
    held: Vec<(Token, PgOutput)>,
    pub pg: Option<Pg>,
    /// The half of a split PG that commands do not refer to at present. It makes no progress.
    aside: Option<Pg>,
    /// Whether the process is running.
    pub running: bool,
    tokens: Tokens,
    scrubs: ScrubSlots,
    space: pg::PeerSpace,
    /// The disk is beyond the failsafe ratio.
    pub failsafe_full: bool,
    /// Transactions do not commit.
    pub slow_disk: bool,
    /// New maps do not arrive.
    pub deaf: bool,
    reads: VecDeque<(Token, Read)>,
    /// Reads at this offset hang.
    pub hang_at: Option<u64>,
    hanging: Vec<(Token, Read)>,
    recoveries: u32,
    /// The members whose logs wait for their turn.
    queued_logs: BTreeSet<OsdId>,
    /// How many slots for objects the PG holds.
    pub slots: i64,
    /// The store has only what was prefetched in memory.
    pub is_cold: bool,
    /// The oldest map that it can still get.
    pub skips_to: usize,
    prefetched: Vec<Access>,
    /// Prefetches that have not ended. Only the cases end them.
    prefetches: VecDeque<(Token, Vec<Access>)>,
}

pub struct Cluster {
    /// The PG that commands refer to: the first one, or the one that split off.
    pub pgid: SpgId,
    pub maps: Vec<Arc<OsdMap>>,
    pub hosts: SortedMap<OsdId, Host>,
    pub net: VecDeque<(OsdId, OsdId, Message)>,
    /// Pairs of OSDs that cannot exchange messages; these are delivered later.
    pub cut: BTreeSet<(OsdId, OsdId)>,
    pub stuck: VecDeque<(OsdId, OsdId, Message)>,
    /// Pairs of OSDs between which messages are lost, although their sessions stay open.
    pub lossy: BTreeSet<(OsdId, OsdId)>,
    /// Types of messages to an OSD that are held back.
    pub hold: BTreeSet<(String, OsdId)>,
    held_back: VecDeque<(OsdId, OsdId, Message)>,
    stashed: BTreeMap<(OsdId, String), Transaction>,
    pub now: Duration,
    pub cfg: PgConfig,
    clocks: SortedMap<OsdId, ClockDelta>,
    pub unreachable: SortedSet<OsdId>,
    pub client: Arc<Session>,
    last_tid: u64,
    pub sent: BTreeMap<u64, MOSDOp>,
    /// All messages to clients.
    pub replies: Vec<Message>,
    /// Backoffs that the client has not confirmed, with the OSDs that asked for them.
    unconfirmed: Vec<(OsdId, MOSDBackoff)>,
    /// The client has not read what it was sent.
    pub client_is_late: bool,
    /// The epochs of the maps that clients used for ops that were dropped; the OSD sends them newer maps.
    pub outdated: Vec<Epoch>,
    /// The OSDs that have said that their disks fail, once for each time.
    leaving: Vec<OsdId>,
    /// OSDs whose PG has had new statistics for the manager since the last report.
    news: SortedSet<OsdId>,
    /// Whether the monitors answer OSDs.
    pub mon: bool,
    /// Whether OSDs that missed several maps activate each of them instead of only the last one.
    pub map_by_map: bool,
    /// Queued logs do not get their turn.
    pub logs_wait: bool,
    /// How many objects a PG may start to recover at a time.
    pub recovery_slots: u32,
    wanted: Vec<Wanted>,
    pub log: Vec<String>,
    refusals: Refusals,
    /// Copies of objects of this PG: those that need another piece, those that wait for one by its tid, and the answers.
    copies: Vec<(OsdId, Token, Fetch)>,
    asked: BTreeMap<u64, (OsdId, Token, Fetch)>,
    copied: Vec<Message>,
    /// Bytes of data in pushes.
    pub pushed: usize,
    /// For each log that was sent: by whom, and how many entries it had.
    pub logs_sent: Vec<(OsdId, usize)>,
    /// The most clones that a piece or a pull of a clone has described.
    pub most_clones_described: usize,
    /// How many maps were read for PGs that a peer's message has created.
    pub maps_read_for_peers: usize,
    /// How many writes for replicas had splices.
    pub spliced: usize,
    /// Bytes of data that PGs have had read.
    pub bytes_read: u64,
    /// For each read of a deep scrub, whether it may defragment.
    pub scrub_reads: Vec<bool>,
    /// An OSD that names none of its abilities, like older versions.
    pub older: Option<OsdId>,
    /// What the primary has last said about a merge.
    pub ready_to_merge: Option<bool>,
    /// The sources of copies do not answer, as if they were in a PG that is down.
    pub sources_are_down: bool,
    /// What flow control counts for the ops that the last call has left unanswered.
    pub client_bytes: u64,
    /// The most omap keys that one operation of a transaction has removed.
    pub most_keys_removed: usize,
    /// The most objects that one transaction has removed.
    pub most_objects_removed: usize,
    /// Flags of the ops that clients send.
    pub op_flags: u32,
    /// The namespace and the locator of clients' objects.
    pub namespace: String,
    pub locator: String,
    /// The clients' map, if it is not the newest one.
    pub known_map: Option<Epoch>,
    /// The snapshots that clients include in writes, newest first.
    pub snaps: Vec<u64>,
    /// The snapshot that clients read.
    pub read_at: u64,
    tracing: bool,
}

#[derive(Debug, PartialEq)]
enum Wanted {
    UpThru(OsdId, Epoch),
    PgTemp(Vec<OsdId>),
}

fn addr(osd: OsdId, nonce: u32) -> EntityAddrVec {
    let sock = format!("127.0.0.1:{}", 6800 + osd).parse().expect("an address");
    EntityAddr::msgr2(sock, nonce).into()
}

impl Cluster {
    pub fn new(osds: i32, size: u8, min_size: u8) -> Self {
        let mut config = Config::daemon();
        config.set("osd_delete_sleep", "0", Source::Override).expect("an option");
        // Only the cases start scrubs.
        config.set("osd_scrub_min_interval", "1e12", Source::Override).expect("an option");
        let mut c = Self {
            pgid: pgid(),
            maps: vec![Arc::new(OsdMap::default())],
            hosts: SortedMap::new(),
            net: VecDeque::new(),
            cut: BTreeSet::new(),
            stuck: VecDeque::new(),
            lossy: BTreeSet::new(),
            hold: BTreeSet::new(),
            held_back: VecDeque::new(),
            stashed: BTreeMap::new(),
            now: Duration::from_secs(1000),
            cfg: PgConfig::new(&config, 1),
            clocks: SortedMap::new(),
            unreachable: SortedSet::new(),
            client: Arc::new(client::session("allow *")),
            last_tid: 0,
            sent: BTreeMap::new(),
            replies: Vec::new(),
            unconfirmed: Vec::new(),
            client_is_late: false,
            outdated: Vec::new(),
            leaving: Vec::new(),
            news: SortedSet::new(),
            mon: true,
            map_by_map: false,
            logs_wait: false,
            recovery_slots: 3,
            wanted: Vec::new(),
            log: Vec::new(),
            refusals: Refusals::default(),
            copies: Vec::new(),
            asked: BTreeMap::new(),
            copied: Vec::new(),
            pushed: 0,
            most_clones_described: 0,
            maps_read_for_peers: 0,
            logs_sent: Vec::new(),
            spliced: 0,
            bytes_read: 0,
            scrub_reads: Vec::new(),
            older: None,
            ready_to_merge: None,
            sources_are_down: false,
            most_keys_removed: 0,
            most_objects_removed: 0,
            client_bytes: 0,
            op_flags: 0,
            namespace: String::new(),
            locator: String::new(),
            known_map: None,
            snaps: Vec::new(),
            read_at: SNAP_HEAD,
            tracing: std::env::var_os("PG_TRACE").is_some(),
        };
        c.next_map(|inc, _| {
            inc.new_max_osd = Some(osds);
            for osd in 0..osds {
                inc.new_state.insert(osd, types::osd_state::EXISTS);
                inc.new_weight.insert(osd, 0x10000);
                inc.new_uuid.insert(osd, Uuid([osd as u8 + 1; 16]));
                boot(inc, osd, 1);
            }
        });
        c.next_map(|inc, _| {
            let pool = PgPool {
                kind: types::pool::POOL_TYPE_REPLICATED,
                size,
                min_size,
                pg_num: 1,
                pgp_num: 1,
                pg_num_pending: 1,
                pg_num_target: 1,
                pgp_num_target: 1,
                object_hash: 2,
                ..PgPool::default()
            };
            inc.new_pools.insert(POOL, pool);
            inc.new_pool_names.insert(POOL, "rbd".into());
            inc.new_pg_upmap.insert(pgid().pgid, (0..i32::from(size)).collect());
        });
        for osd in 0..osds {
            c.clocks.insert(osd, ClockDelta { lb: Some(0), ub: Some(0) });
            c.hosts.insert(osd, Host::new());
        }
        c.create_pg();
        c
    }

    /// The monitors tell the primary to create the PG.
    fn create_pg(&mut self) {
        let map = self.map();
        let primary = map.pg_to_up_acting(pgid().pgid).acting_primary;
        let (created, maps) = (map.epoch, self.maps.clone());
        let lookup = move |e: Epoch| maps.get(e as usize).cloned();
        self.with_env(primary, &map, |host, env| {
            host.pg = Some(Pg::create(pg::EarlyHistory::new(pgid(), created, UTime { sec: 7, nsec: 0 }), env, &lookup));
        });
        self.with_pg(primary, Pg::activate_map);
    }

    pub fn map(&self) -> Arc<OsdMap> {
        self.maps.last().expect("there is a map").clone()
    }

    pub fn next_map(&mut self, change: impl FnOnce(&mut Incremental, &OsdMap)) {
        let mut map = (*self.map()).clone();
        let mut inc = Incremental::new(Uuid([9; 16]), map.epoch + 1);
        change(&mut inc, &map);
        map.apply(&inc).expect("a good incremental");
        self.maps.push(Arc::new(map));
        self.trace(|| {
            let map = self.map();
            let up: Vec<OsdId> = map.osds().filter(|o| map.is_up(*o)).collect();
            let up_thru: Vec<Epoch> = map.osds().map(|o| map.info(o).up_thru).collect();
            format!("map: up {up:?} up_thru {up_thru:?} temp {:?}", map.pg_temp)
        });
    }

    /// `PG_TRACE=1` prints all events.
    fn trace(&self, what: impl FnOnce() -> String) {
        if self.tracing {
            eprintln!("e{} {}", self.map().epoch, what());
        }
    }

    // --- hosts

    pub fn with_env<R>(&mut self, osd: OsdId, map: &Arc<OsdMap>, f: impl FnOnce(&mut Host, &mut Env) -> R) -> R {
        let mut out = Vec::new();
        let host = self.hosts.get_mut(&osd).expect("a host");
        let mut tokens = std::mem::take(&mut host.tokens);
        let mut tracker = Tracker::new(&Config::daemon());
        let mut scrubs = std::mem::take(&mut host.scrubs);
        let mut space = std::mem::take(&mut host.space);
        space.begin_input();
        let (store, failsafe_full) = (host.live.clone(), host.failsafe_full);
        let (is_cold, prefetched) = (host.is_cold, host.prefetched.clone());
        let cold = ColdStore { store: &store, would_wait: &|access| !prefetched.contains(access) };
        let wall = UTime::from_duration(Duration::from_secs(1_700_000_000) + self.now);
        let mut env = Env {
            now: Now { mono: self.now, wall },
            whoami: osd,
            map,
            store: if is_cold { &cold } else { &store },
            cfg: &self.cfg,
            failsafe_full,
            clocks: &self.clocks,
            unreachable: &self.unreachable,
            tokens: &mut tokens,
            tracker: &mut tracker,
            refusals: &mut self.refusals,
            scrubs: &mut scrubs,
            snapsets: &pg::DecodedSnapsets::default(),
            space: &mut space,
            out: &mut out,
        };
        let result = f(host, &mut env);
        // Or each object that is changed would be copied first.
        drop(store);
        host.tokens = tokens;
        host.scrubs = scrubs;
        host.space = space;
        self.client_bytes = tracker.client_load().bytes();
        self.perform(osd, out);
        result
    }

    pub fn with_pg(&mut self, osd: OsdId, f: impl FnOnce(&mut Pg, &mut Env)) {
        let Some(map) = self.hosts[&osd].pg.as_ref().map(|pg| pg.map().clone()) else { return };
        self.with_env(osd, &map, |host, env| {
            let mut pg = host.pg.take().expect("just looked");
            f(&mut pg, env);
            host.pg = Some(pg);
        });
        if let Some(pg) =
            self.hosts.get_mut(&osd).and_then(|host| host.pg.as_mut()).filter(|pg| pg.remains(&self.cfg).is_some())
        {
            self.net.extend(pg.take_held().map(|(from, msg)| (from, osd, msg)));
        }
    }

    fn count_snapsets(&mut self, body: &Body) {
        let infos: Vec<_> = match body {
            Body::MOSDPGPush(m) => m.pushes.iter().map(|push| &push.recovery_info).collect(),
            Body::MOSDPGPull(m) => m.pulls.iter().map(|pull| &pull.recovery_info).collect(),
            _ => Vec::new(),
        };
        for info in &infos {
            let bytes = denc::to_bytes(&info.ss, types::features::ALL).len() as u64;
            assert!(info.soid.is_snap() || bytes <= self.cfg.attrs_bytes_max / 16, "a large snapset is sent twice");
        }
        for info in infos.into_iter().filter(|info| info.soid.is_snap()) {
            self.most_clones_described = self.most_clones_described.max(info.ss.clone_snaps.len());
        }
        if let Body::MOSDRepOp(m) = body {
            let txn: os::Transaction = denc::from_bytes(m.data.to_bytes()).expect("it decodes");
            self.spliced += usize::from(txn.ops.iter().any(|op| matches!(op, os::TxOp::SpliceAttr { .. })));
        }
    }

    fn perform(&mut self, osd: OsdId, out: Vec<PgOutput>) {
        for output in out {
            let host = self.hosts.get_mut(&osd).expect("a host");
            match output {
                PgOutput::ToOsd { after: Some(t), .. } | PgOutput::ToClient { after: Some(t), .. }
                    if host.unsynced.iter().any(|(u, _)| *u >= t) =>
                {
                    host.held.push((t, output));
                }
                PgOutput::ToOsd { osd: to, mut msg, .. } => {
                    let names_abilities =
                        matches!(msg.body, Body::MOSDPGInfo2(_) | Body::MOSDPGNotify2(_) | Body::MOSDPGLog(_));
                    if self.older == Some(osd) && names_abilities {
                        msg.tid = 0;
                    }
                    if let Body::MOSDPGPull(m) = &mut msg.body
                        && self.older == Some(to)
                    {
                        m.pulls.iter_mut().for_each(|pull| pull.recovery_info.head_version = None);
                    }
                    if let Body::MOSDPGPush(m) = &mut msg.body {
                        for refusal in m.pushes.iter_mut().filter(|p| p.version.is_zero() && self.older == Some(osd)) {
                            *refusal = messages::PushOp { soid: refusal.soid.clone(), ..Default::default() };
                        }
                        self.pushed += m.pushes.iter().map(|p| p.data.len()).sum::<usize>();
                    }
                    if let Body::MOSDPGLog(m) = &msg.body {
                        self.logs_sent.push((osd, m.log.log.len()));
                    }
                    self.count_snapsets(&msg.body);
                    self.net.push_back((osd, to, recoded(msg)));
                }
                PgOutput::ToClient { msg, .. } => {
                    match &msg.body {
                        Body::MOSDBackoff(m) if m.op == BackoffOp::Block => {
                            self.unconfirmed.push((osd, MOSDBackoff::clone(m)));
                        }
                        _ => (),
                    }
                    match msg.tid & COPY_TID {
                        0 => self.replies.push(recoded(msg)),
                        _ => self.copied.push(msg),
                    }
                }
                PgOutput::DiskFails { why } => {
                    self.log.push(format!("osd.{osd} leaves: {why}"));
                    self.leaving.push(osd);
                }
                PgOutput::Recall { .. } => self.log.push(format!("osd.{osd} has the client send again")),
                PgOutput::ShareMap { has, .. } => self.outdated.push(has),
                PgOutput::Submit { token, txn } => {
                    for op in &txn.ops {
                        if let os::TxOp::OmapRm { keys, .. } = op {
                            self.most_keys_removed = self.most_keys_removed.max(keys.len());
                        }
                    }
                    let removed = txn.ops.iter().filter(|op| matches!(op, os::TxOp::Remove { .. })).count();
                    self.most_objects_removed = self.most_objects_removed.max(removed);
                    host.live.apply_in_place(&txn).unwrap_or_else(|e| panic!("osd.{osd} {e}: {txn:?}"));
                    host.unsynced.push_back((token, txn));
                }
                PgOutput::Read { token, coll, oid, off, len } => {
                    host.reads.push_back((token, Read::Range(coll, oid, off, len)));
                }
                PgOutput::ScrubRead { token, read } => {
                    self.scrub_reads.push(read.fragment_max > 0);
                    host.reads.push_back((token, Read::Scrub(read)));
                }
                PgOutput::RecoveryDone { slots } => host.slots -= i64::from(slots),
                PgOutput::Prefetch { token, accesses } => host.prefetches.push_back((token, accesses)),
                PgOutput::Fetch { token, source } => {
                    self.copies.push((osd, token, Fetch::new(*source, self.cfg.copy_chunk)));
                }
                PgOutput::UpThru { want } => self.want(Wanted::UpThru(osd, want)),
                PgOutput::PgTemp { want, .. } => self.want(Wanted::PgTemp(want)),
                PgOutput::QueueLog { osd: to, .. } => _ = host.queued_logs.insert(to),
                PgOutput::ReserveLocal { .. } => self.with_pg(osd, Pg::local_reserved),
                PgOutput::ReserveRemote { .. } => self.with_pg(osd, Pg::remote_reserved),
                PgOutput::ReserveSnapTrim => self.with_pg(osd, Pg::snap_trim_reserved),
                PgOutput::QueueRecovery { .. } => host.recoveries += 1,
                PgOutput::Log { text, .. } | PgOutput::ClusterLog { text, .. } | PgOutput::LostWrites { text, .. } => {
                    self.log.push(format!("osd.{osd}: {text}"))
                }
                PgOutput::Removed => {
                    if let Some(mut pg) = host.pg.take() {
                        self.net.extend(pg.take_held().map(|(from, msg)| (from, osd, msg)));
                    }
                }
                PgOutput::StatChanged => {
                    self.news.insert(osd);
                }
                PgOutput::Merge { ready, .. } => self.ready_to_merge = Some(ready.is_some()),
                PgOutput::PgTempDone
                | PgOutput::MergeOff
                | PgOutput::Created
                | PgOutput::LogStored { .. }
                | PgOutput::CancelLocal
                | PgOutput::UpdateLocal { .. }
                | PgOutput::CancelRemote
                | PgOutput::CancelSnapTrim
                | PgOutput::PeersChanged => (),
            }
        }
    }

    fn want(&mut self, wanted: Wanted) {
        if !self.wanted.contains(&wanted) {
            self.wanted.push(wanted);
        }
    }

    /// Lets all OSDs report to the manager, and returns those with new statistics.
    pub fn report(&mut self) -> SortedSet<OsdId> {
        let now = Now { mono: self.now, wall: UTime::default() };
        for pg in self.hosts.values_mut().filter_map(|h| h.pg.as_mut()) {
            pg.stat(now);
        }
        std::mem::take(&mut self.news)
    }

    /// Changes the pool's `pg_num`. `meta` is that of a merge for which both PGs were ready.
    pub fn set_pg_num(&mut self, pg_num: u32, meta: PgMergeMeta) {
        self.next_map(|inc, map| {
            let p = inc.pool_mut(map, POOL).expect("the pool");
            (p.pg_num, p.pg_num_pending, p.pg_num_target) = (pg_num, pg_num, pg_num);
            p.last_pg_merge_meta = meta;
        });
    }

    /// Splits the PG into two with the same members. Commands still refer to the first.
    pub fn split_in_two(&mut self) {
        self.next_map(|inc, map| {
            let pool = inc.pool_mut(map, POOL).expect("the pool");
            (pool.pg_num, pool.pg_num_pending, pool.pg_num_target) = (2, 2, 2);
            let places = map.pg_upmap.get(&pgid().pgid).cloned().expect("the PG has an upmap");
            inc.new_pg_upmap.insert(child().pgid, places);
        });
    }

    /// Later commands refer to the other half of the split PG.
    pub fn switch(&mut self) {
        self.settle();
        self.pgid = if self.pgid == child() { pgid() } else { child() };
        self.hosts.values_mut().for_each(Host::switch);
    }

    /// Gives the newest map to the PG, and returns the PGs that split off.
    pub fn split(&mut self, osd: OsdId) -> Vec<Pg> {
        let map = self.map();
        self.with_env(osd, &map, |host, env| host.pg.as_mut().expect("there").advance_map(env))
    }

    /// Writes everything to disk without reporting it as committed.
    pub fn sync(&mut self, osd: OsdId) {
        let host = self.hosts.get_mut(&osd).expect("a host");
        host.durable.clone_from(&host.live);
        host.unsynced.clear();
    }

    // --- one step at a time

    /// Runs until nothing more happens.
    pub fn settle(&mut self) {
        self.leaving.clear();
        for _ in 0..10_000 {
            if !self.step() {
                return;
            }
            // A real OSD ends the first time. This one goes on, unless it would be repaired for ever.
            if let [.., before, last] = self.leaving[..]
                && before == last
            {
                self.leaving.clear();
                self.kill(last);
            }
        }
        panic!("the cluster does not settle");
    }

    /// Every OSD does one thing, if there is any to do.
    pub fn step(&mut self) -> bool {
        let moved = self.take_maps() | self.deliver() | self.commit() | self.read() | self.copy();
        moved | self.send_logs() | self.recover() | self.delete() | self.decide()
    }

    /// Does one thing, depending on a random number.
    pub fn step_one(&mut self, choice: usize) {
        match choice % 10 {
            0 | 1 => self.take_maps(),
            2..=5 => self.deliver_any(choice / 10),
            6 | 7 => self.commit(),
            8 => self.read() | self.send_logs() | self.recover() | self.copy(),
            _ => self.decide() | self.delete(),
        };
    }

    /// Delivers the oldest message between a random pair.
    fn deliver_any(&mut self, choice: usize) -> bool {
        let mut pairs: Vec<(OsdId, OsdId)> = self.net.iter().map(|(a, b, _)| (*a, *b)).collect();
        pairs.sort_unstable();
        pairs.dedup();
        let Some(pair) = pairs.get(choice % pairs.len().max(1)) else { return false };
        let at = self.net.iter().position(|(a, b, _)| (*a, *b) == *pair).expect("just seen");
        let first = self.net.remove(at).expect("just seen");
        self.net.push_front(first);
        self.deliver()
    }

    pub fn take_maps(&mut self) -> bool {
        let mut any = false;
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            let mut moved = false;
            loop {
                let host = &self.hosts[&osd];
                let at = host.pg.as_ref().filter(|_| host.running && !host.deaf).map(|pg| pg.map().epoch as usize);
                let Some(next) = at.and_then(|at| self.maps.get(host.skips_to.max(at + 1)).cloned()) else { break };
                self.with_env(osd, &next, |host, env| {
                    env.space.new_map(env.map);
                    let mut children = host.pg.as_mut().expect("there").advance_map(env);
                    host.aside = children.pop().or(host.aside.take());
                });
                moved = true;
                if self.map_by_map {
                    self.with_pg(osd, Pg::activate_map);
                }
            }
            if moved && !self.map_by_map {
                self.with_pg(osd, Pg::activate_map);
            }
            any |= moved;
        }
        any
    }

    fn deliver(&mut self) -> bool {
        let Some((from, to, msg)) = self.net.pop_front() else { return false };
        if self.cut.contains(&(from.min(to), from.max(to))) {
            self.stuck.push_back((from, to, msg));
            return true;
        }
        if self.lossy.contains(&(from.min(to), from.max(to))) {
            return true;
        }
        if self.hold.contains(&(msg.body.name().to_owned(), to)) {
            self.held_back.push_back((from, to, msg));
            return true;
        }
        self.trace(|| {
            format!("osd.{from} -> osd.{to} {}", format!("{:?}", msg.body).chars().take(260).collect::<String>())
        });
        let map = self.map();
        let host = &self.hosts[&to];
        if !host.running || !self.hosts[&from].running || map.is_down(to) && !host.deaf {
            return true;
        }
        let remains = host.pg.as_ref().and_then(|pg| pg.remains(&self.cfg));
        if host.pg.is_some() && remains.is_none() {
            self.with_pg(to, |pg, env| pg.peer_message(env, from, msg));
            return true;
        }
        match self.with_env(to, &map, |_, env| pg::stray_message(env, &msg, remains.as_ref())) {
            Stray::Create => {
                let (pgid, maps) = (self.pgid, self.maps.clone());
                let reads = std::cell::Cell::new(0);
                let lookup = |e: Epoch| maps.get(e as usize).cloned().inspect(|_| reads.update(|n| n + 1));
                self.with_env(to, &map, |host, env| {
                    host.pg = Some(Pg::create_for_peer(pgid, env, &msg, remains, &lookup));
                });
                self.maps_read_for_peers += reads.get();
                self.with_pg(to, Pg::activate_map);
                self.with_pg(to, |pg, env| pg.peer_message(env, from, msg));
            }
            Stray::Reply(reply) => self.net.push_back((to, from, *reply)),
            Stray::Ignore => (),
        }
        true
    }

    fn commit(&mut self) -> bool {
        let mut any = false;
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            let host = self.hosts.get_mut(&osd).expect("a host");
            if host.slow_disk || !host.running {
                continue;
            }
            let Some((token, txn)) = host.unsynced.pop_front() else { continue };
            host.durable.apply_in_place(&txn).expect("it was applied once");
            let (go, keep) = std::mem::take(&mut host.held).into_iter().partition(|(t, _)| *t <= token);
            host.held = keep;
            let go: Vec<(Token, PgOutput)> = go;
            self.perform(osd, go.into_iter().map(|(_, o)| o).collect());
            for _half in 0..2 {
                self.with_pg(osd, |pg, env| pg.committed(env, token));
                self.hosts.get_mut(&osd).expect("a host").switch();
            }
            any = true;
        }
        any
    }

    fn read(&mut self) -> bool {
        let mut any = false;
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            let host = self.hosts.get_mut(&osd).expect("a host");
            let Some((token, read)) = host.reads.pop_front() else { continue };
            let (off, len, result) = match &read {
                Read::Range(coll, oid, off, len) => (*off, *len, host.live.read(*coll, oid, *off, *len)),
                Read::Scrub(read) => {
                    (read.ranges.range_start().unwrap(), read.ranges.size(), read.read_from(&host.live))
                }
            };
            if host.hang_at == Some(off) {
                host.hanging.push((token, read));
                continue;
            }
            self.bytes_read += len;
            self.with_pg(osd, |pg, env| pg.read_done(env, token, result.map(|data| data.map(Into::into))));
            any = true;
        }
        any
    }

    /// Ends the oldest prefetch, and returns its accesses. Unless it `stays`, what it has read is gone again at once.
    pub fn end_prefetch(&mut self, osd: OsdId, stays: bool) -> Option<Vec<Access>> {
        let accesses = self.finish_prefetch(osd, stays)?;
        self.settle();
        Some(accesses)
    }

    /// The same, but nothing else happens.
    pub fn finish_prefetch(&mut self, osd: OsdId, stays: bool) -> Option<Vec<Access>> {
        let host = self.hosts.get_mut(&osd).expect("a host");
        let (token, accesses) = host.prefetches.pop_front()?;
        host.prefetched.extend(accesses.iter().filter(|_| stays).cloned());
        self.with_pg(osd, |pg, env| pg.read_done(env, token, Ok(None)));
        Some(accesses)
    }

    /// Ends the newest read that hangs.
    pub fn end_hanging_read(&mut self, osd: OsdId) {
        let host = self.hosts.get_mut(&osd).expect("a host");
        host.reads.extend(host.hanging.pop());
    }

    fn send_logs(&mut self) -> bool {
        if self.logs_wait {
            return false;
        }
        let due = self.hosts.iter_mut().filter_map(|(osd, host)| Some((*osd, host.queued_logs.pop_first()?)));
        let due: Vec<_> = due.collect();
        due.iter().for_each(|(osd, to)| self.with_pg(*osd, |pg, env| _ = pg.send_log(env, *to)));
        !due.is_empty()
    }

    fn recover(&mut self) -> bool {
        let mut any = false;
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            let host = self.hosts.get_mut(&osd).expect("a host");
            if std::mem::take(&mut host.recoveries) > 0 {
                let mut taken = 0;
                let slots = self.recovery_slots;
                self.with_pg(osd, |pg, env| taken = pg.recover(env, slots));
                self.hosts.get_mut(&osd).expect("a host").slots += i64::from(taken);
                any = true;
            }
        }
        any
    }

    fn delete(&mut self) -> bool {
        let now = Now { mono: self.now, wall: UTime::default() };
        let runnable = |h: &Host| h.pg.as_ref().is_some_and(|pg| pg.wants_to_delete(now) || pg.runnable(now));
        let osds: Vec<OsdId> = self.hosts.iter().filter(|(_, h)| runnable(h)).map(|(o, _)| *o).collect();
        for osd in &osds {
            self.with_pg(*osd, |pg, env| {
                pg.step(env);
                pg.delete_some(env);
            });
        }
        !osds.is_empty()
    }

    /// The monitors.
    fn decide(&mut self) -> bool {
        if !self.mon || self.wanted.is_empty() {
            return false;
        }
        let wanted = std::mem::take(&mut self.wanted);
        let map = self.map();
        let needed = wanted.into_iter().filter(|w| match w {
            Wanted::UpThru(osd, want) => map.is_up(*osd) && map.info(*osd).up_thru < *want,
            Wanted::PgTemp(want) => {
                let has_primary = map.primary_temp.contains_key(&self.pgid.pgid);
                has_primary || map.pg_temp.get(&self.pgid.pgid).cloned().unwrap_or_default() != *want
            }
        });
        let needed: Vec<Wanted> = needed.collect();
        if needed.is_empty() {
            return false;
        }
        let pgid = self.pgid.pgid;
        self.next_map(|inc, map| {
            for w in needed {
                match w {
                    Wanted::UpThru(osd, _) => {
                        inc.new_up_thru.insert(osd, map.epoch);
                    }
                    Wanted::PgTemp(want) => {
                        inc.new_pg_temp.insert(pgid, want);
                        inc.new_primary_temp.insert(pgid, -1);
                    }
                }
            }
        });
        true
    }

    // --- what cases do

    /// Kills the process, which loses what was not synced. The monitors do not notice.
    pub fn kill(&mut self, osd: OsdId) {
        self.trace(|| format!("kill osd.{osd}"));
        let host = self.hosts.get_mut(&osd).expect("a host");
        host.running = false;
        host.live = host.durable.clone();
        (host.pg, host.aside) = (None, None);
        host.unsynced.clear();
        host.held.clear();
        host.reads.clear();
        host.prefetches.clear();
        host.slots = 0;
        host.hanging.clear();
        host.recoveries = 0;
        host.queued_logs.clear();
        self.net.retain(|(from, to, _)| *from != osd && *to != osd);
        self.stuck.retain(|(from, to, _)| *from != osd && *to != osd);
    }

    pub fn set_space(&mut self, osd: OsdId, free: u64, size: u64) {
        self.hosts.get_mut(&osd).expect("a host").space.set_local(free, size);
    }

    pub fn mark_down(&mut self, osds: &[OsdId]) {
        self.next_map(|inc, map| osds.iter().for_each(|o| inc.mark_down(map, *o)));
    }

    /// Marks OSDs down and dead: they certainly serve no more reads.
    pub fn mark_dead(&mut self, osds: &[OsdId]) {
        self.next_map(|inc, map| {
            for osd in osds {
                inc.mark_down(map, *osd);
                inc.xinfo_mut(map, *osd).dead_epoch = map.epoch + 1;
            }
        });
    }

    /// Starts the processes, which the monitors mark up.
    pub fn start(&mut self, osds: &[OsdId]) {
        for osd in osds {
            self.hosts.get_mut(osd).expect("a host").running = true;
            let other = if self.pgid == child() { pgid() } else { child() };
            let pg = self.load(*osd, self.pgid);
            let aside = self.load(*osd, other);
            assert!(pg.is_some() || aside.is_none(), "commands must refer to the PG that has yet to split");
            let host = self.hosts.get_mut(osd).expect("a host");
            (host.pg, host.aside) = (pg, aside);
        }
        // The interval must change even if the monitors have not noticed that an OSD was gone.
        let unnoticed: Vec<OsdId> = osds.iter().copied().filter(|o| self.map().is_up(*o)).collect();
        if !unnoticed.is_empty() {
            self.mark_down(&unnoticed);
        }
        let nonce = self.maps.len() as u32;
        self.next_map(|inc, _| osds.iter().for_each(|o| boot(inc, *o, nonce)));
    }

    fn load(&mut self, osd: OsdId, id: SpgId) -> Option<Pg> {
        let epoch = Pg::stored_epoch(id, &self.hosts[&osd].live).ok()?;
        let map = self.maps[epoch as usize].clone();
        Some(self.with_env(osd, &map, |_, env| Pg::load(id, env).expect("what was stored can be loaded")))
    }

    pub fn heal(&mut self) {
        self.cut.clear();
        // Messages that were held back were sent earlier.
        let mut all = std::mem::take(&mut self.stuck);
        all.append(&mut self.net);
        self.net = all;
    }

    /// Resets the session between two OSDs, which loses the messages in flight. Both notice.
    pub fn lose_session(&mut self, a: OsdId, b: OsdId) {
        self.trace(|| format!("session of osd.{a} and osd.{b} lost"));
        let theirs = |from: &OsdId, to: &OsdId| (*from, *to) == (a, b) || (*from, *to) == (b, a);
        self.net.retain(|(from, to, _)| !theirs(from, to));
        self.stuck.retain(|(from, to, _)| !theirs(from, to));
        for (osd, peer) in [(a, b), (b, a)] {
            if self.hosts[&osd].running {
                self.with_pg(osd, |pg, env| pg.peer_reset(env, peer));
            }
        }
    }

    /// `pg scrub|deep-scrub|repair`, as part of a request for this many PGs.
    pub fn scrub(&mut self, verb: &str, pgs: usize) {
        let request = messages::MOSDScrub2 {
            scrub_pgs: vec![self.pgid; pgs],
            deep: verb == "deep-scrub",
            repair: verb == "repair",
            ..messages::MOSDScrub2::default()
        };
        let primary = self.leader();
        self.with_pg(primary, |pg, env| pg.order_scrub(env, &request));
    }

    /// Drops the messages that are held back.
    pub fn lose(&mut self) -> String {
        let what = |(from, to, m): (OsdId, OsdId, Message)| format!("{} {from} to {to}", m.body.name());
        self.held_back.drain(..).map(what).collect::<Vec<_>>().join(", ")
    }

    pub fn unhold(&mut self) {
        self.hold.clear();
        let mut all = std::mem::take(&mut self.held_back);
        all.append(&mut self.net);
        self.net = all;
    }

    pub fn tick(&mut self, by: Duration) {
        self.now += by;
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            if self.hosts[&osd].running {
                self.with_pg(osd, Pg::wake);
            }
        }
    }

    pub fn pg(&self, osd: OsdId) -> Option<&Pg> {
        self.hosts.get(&osd)?.pg.as_ref()
    }

    pub fn primary(&self) -> OsdId {
        self.map().pg_to_up_acting(self.pgid.pgid).acting_primary
    }

    /// The OSD that clients send ops to: the primary, if there is one.
    pub fn leader(&self) -> OsdId {
        self.primary().max(0)
    }
}

impl Host {
    /// Switches to the other half of a split PG.
    fn switch(&mut self) {
        std::mem::swap(&mut self.pg, &mut self.aside);
    }

    fn new() -> Self {
        let mut store = MemStore::new();
        let mkfs = Transaction { ops: vec![TxOp::MkColl { coll: Coll::Meta, bits: 0 }] };
        store.apply(&mkfs).expect("a new collection");
        Self {
            live: store.clone(),
            saved: store.clone(),
            durable: store,
            unsynced: VecDeque::new(),
            held: Vec::new(),
            pg: None,
            aside: None,
            running: true,
            tokens: Tokens::default(),
            scrubs: ScrubSlots::new(1),
            space: pg::PeerSpace::default(),
            failsafe_full: false,
            slow_disk: false,
            deaf: false,
            reads: VecDeque::new(),
            slots: 0,
            is_cold: false,
            skips_to: 0,
            prefetched: Vec::new(),
            prefetches: VecDeque::new(),
            hang_at: None,
            hanging: Vec::new(),
            recoveries: 0,
            queued_logs: BTreeSet::new(),
        }
    }
}

fn boot(inc: &mut Incremental, osd: OsdId, nonce: u32) {
    inc.new_up_client.insert(osd, addr(osd, nonce));
    inc.new_up_cluster.insert(osd, addr(osd + 20, nonce));
}

fn recoded(msg: Message) -> Message {
    let again = Message::decode(msg.encode(features::ALL), features::ALL).expect("a sent message decodes");
    assert_eq!(again.body, msg.body, "it decodes to the same message");
    again
}
