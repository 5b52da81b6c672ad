//! The OSD: boot, maps, placement groups, heartbeats, scheduling.
//!
//! [`Osd`] is the node. What a PG does is crate `pg`; the OSD
//! - joins the cluster ([`boot`]) and leaves it ([`shutdown`]),
//! - receives and stores maps ([`map_updates`], [`maps`]), and advances its PGs to them ([`advance_map`]),
//! - passes messages to PGs ([`dispatch`]) and performs their outputs ([`pgs`]),
//! - lets other threads answer reads ([`shards`], [`shared_pgs`]),
//! - limits what peering and recovery use ([`log_queue`], [`recovery`]),
//! - monitors other OSDs ([`heartbeat`], [`pings`]),
//! - reports to the monitors ([`mon_requests`]) and the manager ([`mgr_session`]).
//!
//! Invariants, of which [`Osd::check`] asserts what it can after each input:
//! - No PG sees a map unless its transaction was submitted to the store before any that the PG then submits.
//! - A PG gets a message from an OSD only if the sender is the instance that the newest map shows.
//! - A client that sends what only daemons may send loses its connection.
//! - After each input, all PGs are at the newest map.

#![forbid(unsafe_code)]

mod advance_map;
mod bench;
mod boot;
mod check;
mod client_room;
mod cluster_log;
mod command;
mod compaction;
mod compression;
mod context;
mod copy_from;
mod counters;
mod deferred;
mod disk_latency;
mod dispatch;
mod forked_maps;
mod fullness;
mod heartbeat;
mod inspect;
mod log_queue;
mod map_backlog;
mod map_updates;
mod maps;
mod markdowns;
mod memory;
mod metadata_space;
mod mgr_session;
mod mon_requests;
mod notify_osd_down;
pub mod offline;
mod ops;
mod outdated_store;
mod pg_creates;
mod pgs;
mod pings;
mod ready_to_merge;
mod recovery;
mod recovery_throttle;
mod removals;
mod reserver;
mod sessions;
mod shards;
mod shared_pgs;
mod shutdown;
#[cfg(test)]
mod testing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use auth::Protection;
use client_room::{ClientRoom, Load};
use context::Cx;
use heartbeat::Heartbeats;
use maps::Maps;
use messages::Message;
use monclient::{MonAddr, MonClient};
use node::{ConnId, Input, Listening, Logging, Node, Now, OpenFiles, Output, Shard, Timers, Token};
use os::{Access, ObjectRead, Payload};
use pg::scrub::ScrubSlots;
use pg::track::Tracker;
use pg::{PgConfig, PgOutput, Refusals, Tokens};
pub use shared_pgs::PgRef;
use shared_pgs::Pgs;
pub use shutdown::STORE_FAILED;
use sorted::SortedMap;
use types::options::{Config, Source, Vars};
use types::{Epoch, OsdId, SpgId, Uuid};

/// What an OSD needs to know when it starts.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub whoami: OsdId,
    /// The cluster's.
    pub fsid: Uuid,
    /// Must match the one in the store.
    pub osd_fsid: Uuid,
    pub listening: Listening,
    pub mons: Vec<MonAddr>,
    pub hostname: String,
    /// For `$pid` in options.
    pub pid: u32,
    /// Names and values from the configuration file and the command line.
    pub options: Vec<(String, String)>,
    /// The host's part of `osd metadata`.
    pub metadata: SortedMap<String, String>,
    pub seed: u64,
}

impl Setup {
    fn is_rotational(&self) -> bool {
        self.metadata.get("rotational").is_some_and(|v| v == "1")
    }
}

/// Whether the OSD is part of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Getting the newest map.
    PreBoot,
    /// Marked down although it runs; waits until enough peers answer its pings.
    WaitingForHealthy,
    /// Has sent `MOSDBoot` with this map, and will repeat it if no map shows the OSD up by then.
    Booting { until: Duration, epoch: Epoch },
    /// Up in the map.
    Active,
    /// Has asked the monitors to mark it down, and exits by then in any case.
    Stopping { until: Duration },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Tick,
    /// To the monitors.
    Beacon,
    /// To the manager.
    Report,
    /// The next deadline of a PG.
    Pg(SpgId),
    /// Recovery may continue.
    Recovery,
    /// The store may have finished its compaction.
    Compaction,
}

/// See the crate's documentation.
#[derive(Debug)]
pub struct Osd {
    setup: Setup,
    cfg: Config,
    logging: Logging,
    protection: Protection,
    state: State,
    /// The epoch in which this process first came up, or 0.
    boot_epoch: Epoch,
    /// The newest map that the store had when this process started.
    epoch_at_start: Epoch,
    /// The store has failed, and the OSD is shutting down.
    failed: bool,
    timers: Timers<Timer>,
    open_files: OpenFiles,

    // --- the cluster
    mon: MonClient,
    mon_requests: mon_requests::MonRequests,
    cluster_log: cluster_log::ClusterLog,
    mgr: mgr_session::MgrSession,
    maps: Option<Maps>,
    cluster_maps: map_updates::ClusterMaps,
    map_backlog: map_backlog::MapBacklog,
    conns: BTreeMap<ConnId, sessions::Conn>,
    heartbeats: Heartbeats,
    heartbeat_peers_changed: bool,
    markdowns: markdowns::Markdowns,

    // --- PGs and their work
    pgs: Pgs,
    shards: shards::Shards,
    pg_cfg: PgConfig,
    /// Outputs of the PG that was called last; empty between inputs.
    pg_out: Vec<PgOutput>,
    /// PGs that may have work to do without an input.
    run_queue: BTreeSet<SpgId>,
    /// They take turns; this one had the last.
    last_run: Option<SpgId>,
    removals: removals::Removals,
    pg_creates: pg_creates::PgCreates,
    merges: ready_to_merge::Merges,
    deferred: deferred::DeferredMessages,
    /// Clients to send newer maps to at the end of the input, and the epochs that they have.
    map_shares: Vec<(ConnId, Epoch)>,
    copies: copy_from::Copies,
    tracker: Tracker,
    refusals: Refusals,
    sub_ops: ops::SubOps,
    client_room: ClientRoom,

    // --- the store
    tokens: Tokens,
    /// Transactions that have not committed, in the order of submission, and the PGs that they belong to.
    submitted: VecDeque<(Token, Option<SpgId>)>,
    reads: BTreeMap<Token, SpgId>,
    fullness: fullness::Fullness,
    disk_latency: disk_latency::DiskLatency,
    /// As of the last [`Output::Memory`].
    memory_needs: memory::MemoryNeeds,
    /// How the store was told to compress.
    compression: os::PoolCompression,
    bench: Option<bench::RunningBench>,
    /// Commands that wait for the store's compaction.
    compactions: Vec<compaction::Request>,

    // --- what PGs share
    slots: recovery::PgSlots,
    recovery: recovery::RecoveryQueue,
    logs: log_queue::LogQueue,
    scrubs: ScrubSlots,
    snapsets: pg::DecodedSnapsets,
    space: pg::PeerSpace,
}

impl Osd {
    pub fn new(setup: Setup) -> Self {
        let vars = Vars::of(&format!("osd.{}", setup.whoami), &setup.hostname).with_pid(setup.pid);
        let mut cfg = Config::daemon().with_vars(vars);
        for (name, value) in &setup.options {
            // Errors are reported where the command line and the file are read.
            let _ = cfg.set(name, value, Source::File);
        }
        Self {
            logging: Logging::default().configured(&cfg, DEBUG),
            protection: Protection::configured(&cfg),
            state: State::PreBoot,
            boot_epoch: 0,
            epoch_at_start: 0,
            failed: false,
            timers: Timers::default(),
            open_files: OpenFiles::default(),
            mon: MonClient::new(setup.mons.clone(), setup.hostname.clone(), setup.seed),
            mon_requests: mon_requests::MonRequests::default(),
            cluster_log: cluster_log::ClusterLog::default(),
            mgr: mgr_session::MgrSession::default(),
            maps: None,
            cluster_maps: map_updates::ClusterMaps::default(),
            map_backlog: map_backlog::MapBacklog::default(),
            conns: BTreeMap::new(),
            heartbeats: Heartbeats::new(&cfg, setup.whoami),
            heartbeat_peers_changed: false,
            markdowns: markdowns::Markdowns::default(),
            pgs: Pgs::default(),
            shards: shards::Shards::default(),
            pg_cfg: PgConfig::for_disk(&cfg, 0, setup.is_rotational()),
            pg_out: Vec::new(),
            run_queue: BTreeSet::new(),
            last_run: None,
            removals: removals::Removals::default(),
            pg_creates: pg_creates::PgCreates::default(),
            merges: ready_to_merge::Merges::default(),
            deferred: deferred::DeferredMessages::default(),
            map_shares: Vec::new(),
            copies: copy_from::Copies::default(),
            tracker: Tracker::new(&cfg),
            refusals: Refusals::default(),
            sub_ops: ops::SubOps::default(),
            client_room: ClientRoom::new(&cfg),
            tokens: Tokens::default(),
            submitted: VecDeque::new(),
            reads: BTreeMap::new(),
            fullness: fullness::Fullness::new(&cfg),
            disk_latency: disk_latency::DiskLatency::default(),
            compression: os::PoolCompression::new(),
            memory_needs: memory::MemoryNeeds::default(),
            bench: None,
            compactions: Vec::new(),
            slots: recovery::PgSlots::new(&cfg),
            recovery: recovery::RecoveryQueue::default(),
            logs: log_queue::LogQueue::default(),
            scrubs: ScrubSlots::new(cfg.u64("osd_max_scrubs") as usize),
            snapsets: pg::DecodedSnapsets::default(),
            space: pg::PeerSpace::default(),
            setup,
            cfg,
        }
    }

    pub fn whoami(&self) -> OsdId {
        self.setup.whoami
    }

    /// The PGs here, for tests and tools.
    pub fn pgs(&self) -> impl Iterator<Item = PgRef<'_>> {
        self.pgs.inspect()
    }

    /// How many bad copies were repaired here since the OSD started.
    pub fn repaired(&self) -> u64 {
        self.scrubs.repaired()
    }

    /// The OSDs that this one has reported for lost writes since it started.
    pub fn reported_for_lost_writes(&self) -> Vec<OsdId> {
        self.cluster_log.lost_writes.keys().copied().collect()
    }

    /// The epoch of the newest map here, for tests and tools.
    pub fn map_epoch(&self) -> Epoch {
        self.epoch()
    }

    fn epoch(&self) -> Epoch {
        self.maps.as_ref().map_or(0, Maps::epoch)
    }

    /// Applies options that have changed to everything that caches them.
    fn configure(&mut self, now: Now) {
        self.pg_cfg = PgConfig::for_disk(&self.cfg, self.pgs.len(), self.setup.is_rotational());
        self.heartbeats.configure(&self.cfg);
        self.tracker.configure(&self.cfg);
        self.client_room.configure(&self.cfg);
        self.fullness.configure(&self.cfg);
        self.map_backlog.configure(&self.cfg);
        self.logging = self.logging.configured(&self.cfg, DEBUG);
        self.protection = Protection::configured(&self.cfg);
        self.slots.configure(&self.cfg);
        self.scrubs.set_max(self.cfg.u64("osd_max_scrubs") as usize);
        self.shards.are_outdated = true;
        self.delay_recovery(now);
        self.plan_tick(now);
    }

    fn plan_tick(&mut self, now: Now) {
        let tick = self.cfg.secs("osd_heartbeat_interval").min(Duration::from_secs(1));
        self.timers.set(Timer::Tick, now.mono + tick.max(Duration::from_millis(100)));
    }

    fn wake(&mut self, cx: &mut Cx) {
        self.mon.wake(cx.now, cx.out);
        // Collected first, because a PG with work left sets its timer again at once, and continues in its next step.
        let due: Vec<Timer> = std::iter::from_fn(|| self.timers.pop_due(cx.now.mono)).collect();
        for timer in due {
            match timer {
                Timer::Tick => self.tick(cx),
                Timer::Beacon => self.send_beacon(cx),
                Timer::Report => self.send_report(cx),
                Timer::Pg(id) => self.with_pg(cx, id, |pg, env| pg.wake(env)),
                Timer::Recovery => self.run_recovery(cx),
                Timer::Compaction => self.reply_if_compacted(cx),
            }
        }
        if self.heartbeats.next_wakeup() <= cx.now.mono {
            self.ping_round(cx);
        }
    }

    /// Runs about once a second.
    fn tick(&mut self, cx: &mut Cx) {
        self.plan_tick(cx.now);
        self.collect_from_shards(cx.now);
        match self.state {
            State::PreBoot => self.try_boot(cx),
            State::WaitingForHealthy => self.boot_if_healthy(cx),
            State::Booting { until, .. } if cx.now.mono >= until => {
                self.warn_if_ahead_of_monitors(cx);
                self.state = State::PreBoot;
                self.try_boot(cx);
            }
            State::Stopping { until } if cx.now.mono >= until => self.exit(cx),
            _ => {}
        }
        self.refresh_heartbeat_peers();
        self.check_heartbeats(cx);
        self.note_fullness(cx);
        self.report_fullness(cx);
        self.measure_pools(cx.store);
        self.stop_backfill_if_full(cx);
        self.retry_waiting_for_space(cx);
        self.map_backlog.waits_for_space = cx.store.statfs().waits_for_space;
        self.create_requested_pgs(cx);
        self.measure_client_latency(cx.now);
        self.scrubs.pace.measure(cx.now.mono, self.tracker.counts().latency());
        self.scrubs.set_recovering(self.recovery.is_busy());
        self.trim_maps(cx);
        self.trim_idle_log(cx);
        self.count_memory_needs(cx);
        self.repeat_late_requests(cx);
        self.pgs.values_mut().for_each(|mut pg| pg.release_reads_of_unfound());
        self.client_room.check(cx.now.mono, self.pgs.values().flat_map(|pg| pg.counted_ops().collect::<Vec<_>>()));
        self.warn_of_slow_ops(cx.now);
        self.notice_hanging_disk(cx);
        self.warn_of_slow_disk(cx.now);
        self.repeat_mon_requests(cx);
        self.cluster_log.flush(&self.setup, &mut self.mon, cx.out);
    }
}

/// The options that set how much an OSD logs.
const DEBUG: &[&str] = &["debug_osd", "debug_filestore", "debug_bluestore", "debug_objclass"];

impl Node for Osd {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        let cx = &mut Cx { now, store, out };
        self.space.begin_input();
        self.pgs.release();
        match input {
            Input::Start => self.start(cx),
            Input::Message { conn, via, msg } => self.message(cx, conn, via, msg),
            Input::Connected { conn, via, peer, incoming } => self.connected(cx, conn, via, peer, incoming),
            Input::Reset { conn } => self.reset(cx, conn),
            Input::RemoteReset { conn } => self.remote_reset(cx, conn),
            Input::Refused { via, name, addrs } => self.refused(cx, via, name, &addrs),
            // The driver verifies peers and refuses clients if too many files are open.
            Input::Auth { .. } | Input::Denied { .. } => {}
            Input::OpenFiles(files) => self.open_files = files,
            Input::Committed(token) => self.committed(cx, token),
            Input::ReadDone { token, result } => {
                self.disk_latency.read_done(token, now.mono);
                self.removals.read_done(token);
                if let Some(id) = self.reads.remove(&token) {
                    self.with_pg(cx, id, |pg, env| pg.read_done(env, token, result));
                }
            }
            Input::Admin { id, command } => self.admin(cx, id, &command),
            Input::Load(load) => self.scrubs.set_load(load),
            Input::Wake => self.wake(cx),
            // Nothing else in this input: the store does not show the splits and merges of these maps before the next one.
            Input::Continue if self.map_backlog.is_runnable() => self.take_waiting_maps(cx),
            Input::Continue => {
                self.run_next_pg(cx);
                self.delete_some(cx);
                if self.pg_creates.is_runnable() {
                    self.create_requested_pgs(cx);
                }
            }
            Input::Shutdown => self.shutdown(cx),
            Input::StoreFailed { why } => self.store_failed(cx, &why),
        }
        self.continue_copies(cx);
        if self.deferred.take_retry() {
            self.retry_deferred(cx);
        }
        self.close_overflowed_sessions(cx);
        self.send_queued_logs(cx);
        // Any input may have freed a slot.
        self.grant_slots(cx);
        self.share_requested_maps(cx);
        self.update_shards();
        self.check(cx);
        // Otherwise the next input does that, when the store has the transactions.
        if !cx.out.iter().any(|output| matches!(output, Output::Submit { .. })) {
            self.pgs.release();
        }
    }

    fn client_room(&self) -> u64 {
        let load = self.tracker.client_load();
        self.client_room.left(Load { ops: load.ops(), bytes: load.bytes() + self.deferred.client_bytes() })
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let heartbeat = match self.state {
            State::Active => Some(self.heartbeats.next_wakeup()),
            State::WaitingForHealthy => Some(self.heartbeats.next_round()),
            _ => None,
        };
        [self.timers.next(), self.mon.next_wakeup(), heartbeat].into_iter().flatten().min()
    }

    fn accesses(&self, store: &dyn ObjectRead, msg: &Message) -> Vec<Access> {
        pg::accesses(store, &self.pg_cfg, msg)
    }

    fn payloads(&self, msg: &Message) -> Vec<Payload> {
        pg::payloads(&self.compression, msg)
    }

    fn logging(&self) -> Logging {
        self.logging
    }

    fn protection(&self) -> Protection {
        self.protection
    }

    fn new_shard(&mut self) -> Option<Box<dyn Shard>> {
        Some(self.add_shard())
    }

    fn runnable(&self) -> bool {
        !self.run_queue.is_empty()
            || self.removals.is_runnable()
            || self.pg_creates.is_runnable()
            || self.map_backlog.is_runnable()
    }
}
