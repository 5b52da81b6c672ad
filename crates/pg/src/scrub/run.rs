//! One scrub as a state machine on the primary: it reserves slots, then requests the scrub maps of a chunk from all
//! members, compares them, and continues with the next chunk.
//!
//! It reads the PG but changes only itself; [`Progress`] tells the PG what to do.

use std::time::Duration;

use messages::{MOSDRepScrub, MOSDRepScrubMap, MOSDScrubReserve, Message};
use node::{Level, Now, Token};
use os::{Access, AccessKind, ReadError};
use sorted::{SortedMap, SortedSet};
use types::dump::Dump;
use types::pool::flag;
use types::{EVersion, GHObject, HObject, ObjectStatSum, OsdId, ScrubMap, osdmap_flag};

use super::Kind;
use super::chunk::Findings;
use super::replica::send_reserve;
use super::results::Results;
use super::scan::{ReadResult, Scan};
use super::snapsets::CorrectedSnapset;
use super::writes::DigestUpdate;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::prefetch::Prefetch;

/// The smallest chunk after repeated preemptions.
const CHUNK_MIN: usize = 3;
/// About how much data a chunk has under client load, as far as `osd_scrub_chunk_min` and `_max` allow. Clients' ops wait
/// behind its reads.
const LOADED_CHUNK_BYTES: i64 = 16 << 20;
/// How long to wait for the writes that record the results of a chunk, unless they commit earlier.
const WRITES_PAUSE: Duration = Duration::from_millis(500);
/// How long to wait for objects that are being recovered or repaired.
const RECOVERY_PAUSE: Duration = Duration::from_millis(100);

/// What a scrub needs to know of its PG.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub pg: &'a PgCopy,
    /// The acting set and backfill targets.
    pub members: &'a SortedSet<OsdId>,
    pub is_clean: bool,
    /// Whether objects are being recovered or repaired.
    pub is_recovering: bool,
}

/// What the PG must do after a step of a scrub.
#[derive(Debug)]
pub(super) enum Progress {
    Nothing,
    /// A chunk was compared: record the results, and let writes to the chunk continue.
    Chunk {
        digests: Vec<DigestUpdate>,
        snapsets: Vec<CorrectedSnapset>,
        is_last: bool,
    },
    /// A write changed the chunk, which is scrubbed again. Until then, no write to it has to wait.
    Preempted,
    /// The PG is no longer clean, or scrubs are disabled. A requested scrub starts again later.
    Interrupted,
    Failed,
}

#[derive(Debug)]
pub(super) struct Run {
    pub kind: Kind,
    stage: Stage,
    /// Identifies the requests for the current chunk.
    tid: u64,
    /// The start of the current chunk, or of the next one.
    start: HObject,
    preemptions_left: u64,
    /// Each preemption halves the size of the chunk.
    divisor: usize,
    holds_slots: bool,
    pub found: Findings,
    /// Writes that record results and are not committed yet. The next chunk waits for them.
    writes: SortedSet<u64>,
    /// For the objects of the next chunk.
    prefetch: Prefetch,
}

#[derive(Debug)]
enum Stage {
    /// Waits for slots; these members have granted theirs.
    Reserving(SortedSet<OsdId>),
    Paused(Duration),
    Chunk(Box<Chunk>),
}

#[derive(Debug)]
struct Chunk {
    end: HObject,
    started: Duration,
    /// The PG's last write when the chunk was started.
    last_update: EVersion,
    /// Whether a write to the chunk interrupts it. Otherwise the write waits.
    can_preempt: bool,
    preempted: bool,
    /// Our own scan, until it is finished.
    scan: Option<Scan>,
    maps: SortedMap<OsdId, ScrubMap>,
    /// Members whose map has not arrived.
    waiting: SortedSet<OsdId>,
}

impl Run {
    /// Asks all members for a slot.
    pub fn reserve(pg: &PgCopy, env: &mut Env, kind: Kind) -> Self {
        for osd in replicas(pg) {
            send_reserve(pg, env, osd, MOSDScrubReserve::REQUEST);
        }
        Self::new(pg, env, kind, Stage::Reserving([pg.whoami].into()))
    }

    /// Starts at once, without slots.
    pub fn start(pg: &PgCopy, env: &Env, kind: Kind) -> Self {
        Self::new(pg, env, kind, Stage::Paused(env.now.mono))
    }

    fn new(pg: &PgCopy, env: &Env, kind: Kind, stage: Stage) -> Self {
        Self {
            kind,
            holds_slots: matches!(stage, Stage::Reserving(_)),
            stage,
            tid: 0,
            start: pg.id.pgid.hobj_start(),
            preemptions_left: env.cfg.scrub.max_preemptions,
            divisor: 1,
            found: Findings::default(),
            writes: SortedSet::new(),
            prefetch: Prefetch::default(),
        }
    }

    pub fn is_reserving(&self) -> bool {
        matches!(self.stage, Stage::Reserving(_))
    }

    /// Whether the slots of the members are reserved for it. A requested scrub needs none.
    pub fn holds_slots(&self) -> bool {
        self.holds_slots
    }

    /// A member has granted its slot. Returns whether this was the last one, so that the scrub starts.
    pub fn slot_granted(&mut self, pg: &PgCopy, env: &Env, from: OsdId) -> bool {
        let Stage::Reserving(granted) = &mut self.stage else { return false };
        granted.insert(from);
        let all = pg.actingset().is_subset(granted);
        if all {
            self.stage = Stage::Paused(env.now.mono);
        }
        all
    }

    pub fn release_slots(&self, pg: &PgCopy, env: &mut Env) {
        env.scrubs.release_requested(pg.id);
        if self.holds_slots {
            env.scrubs.release_local(pg.id);
            for osd in replicas(pg).filter(|o| pg.map.is_up(*o)) {
                send_reserve(pg, env, osd, MOSDScrubReserve::RELEASE);
            }
        }
    }

    // --- writes meanwhile

    /// Whether writes to this object and its clones must wait.
    pub fn blocks(&self, head: &HObject) -> bool {
        matches!(&self.stage, Stage::Chunk(c) if !c.can_preempt && *head >= self.start && *head < c.end)
    }

    /// A write preempts the current chunk. If it is to an earlier chunk, it changes the statistics that were counted there.
    pub fn written(&mut self, soid: &HObject, stats: &ObjectStatSum) {
        if *soid < self.start {
            self.found.sum += stats;
        } else if let Stage::Chunk(c) = &mut self.stage
            && *soid < c.end
        {
            c.preempted = true;
        }
    }

    /// The next chunk waits for these writes.
    pub fn wait_for(&mut self, writes: SortedSet<u64>) {
        self.writes = writes;
    }

    pub fn write_committed(&mut self, now: Now, tid: u64) {
        if self.writes.remove(&tid)
            && self.writes.is_empty()
            && let Stage::Paused(until) = &mut self.stage
        {
            *until = (*until).min(now.mono);
        }
    }

    // --- progress

    /// Whether [`Self::step`] has anything to do now.
    pub fn is_runnable(&self, now: Now) -> bool {
        match &self.stage {
            Stage::Reserving(_) => false,
            Stage::Paused(_) => self.next_wakeup().is_some_and(|at| at <= now.mono),
            Stage::Chunk(c) => c.scan.as_ref().is_some_and(|s| s.is_runnable() || s.is_done()),
        }
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        if let Stage::Paused(until) = self.stage { self.prefetch.running().is_none().then_some(until) } else { None }
    }

    pub fn step(&mut self, view: View, env: &mut Env, last_tid: &mut u64, results: &mut Results) -> Progress {
        match &mut self.stage {
            Stage::Paused(until) if *until <= env.now.mono => self.next_chunk(view, env, last_tid),
            Stage::Chunk(c) => {
                if let Some(scan) = &mut c.scan {
                    scan.step(env);
                }
                let Some(scan) = c.scan.take_if(|s| s.is_done()) else { return Progress::Nothing };
                match scan.into_map() {
                    Some(map) => self.add_map(view, env, view.pg.whoami, map, results),
                    None => Progress::Failed,
                }
            }
            _ => Progress::Nothing,
        }
    }

    /// Handles a completed read. False if it was not one of the scan.
    pub fn read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        let Stage::Chunk(c) = &mut self.stage else { return self.prefetch.read_done(token) };
        c.scan.as_mut().is_some_and(|scan| scan.read_done(env, token, result))
    }

    fn pause(&mut self, env: &Env, time: Duration) -> Progress {
        self.stage = Stage::Paused(env.now.mono + time);
        Progress::Nothing
    }

    fn next_chunk(&mut self, view: View, env: &mut Env, last_tid: &mut u64) -> Progress {
        let pg = view.pg;
        if !self.writes.is_empty() {
            return self.pause(env, WRITES_PAUSE);
        }
        if !view.is_clean || !self.kind.requested && is_disabled(pg, self.kind) {
            return Progress::Interrupted;
        }
        if view.is_recovering {
            return self.pause(env, RECOVERY_PAUSE);
        }
        let max = self.chunk_objects(pg, env);
        let listing = Access::new(pg.coll(), self.start.clone(), AccessKind::List { max: max + 1 });
        if self.prefetch.postpones_last(env, [listing]) {
            return Progress::Nothing;
        }
        if let Err(at) = env.scrubs.pace.begin_chunk(env.now.mono, self.kind.urgency) {
            return self.pause(env, at.saturating_sub(env.now.mono));
        }
        let end = match chunk_end(pg, env, &self.start, max) {
            Ok(end) => end,
            Err(e) => {
                env.cluster_log(Level::Error, format!("{} scrub cannot list objects: {e}", pg.id.pgid));
                return Progress::Failed;
            }
        };
        *last_tid += 1;
        self.tid = *last_tid;
        let last_update = pg.info.last_update;
        self.stage = Stage::Chunk(Box::new(Chunk {
            scan: Some(Scan::new(pg, &self.start, &end, self.kind.deep)),
            end,
            started: env.now.mono,
            last_update,
            can_preempt: self.preemptions_left > 0,
            preempted: false,
            maps: SortedMap::new(),
            waiting: view.members.clone(),
        }));
        for osd in view.members.iter().filter(|o| **o != pg.whoami) {
            self.request_map(pg, env, *osd);
        }
        Progress::Nothing
    }

    /// The number of objects in the next chunk.
    fn chunk_objects(&self, pg: &PgCopy, env: &Env) -> usize {
        let (cfg, sum) = (&env.cfg.scrub, &pg.info.stats.stats.sum);
        let mut objects = cfg.chunk_max;
        if self.kind.deep && env.scrubs.pace.has_client_load() {
            let mean_size = (sum.num_bytes / sum.num_objects.max(1)).max(1);
            objects = objects.min((LOADED_CHUNK_BYTES / mean_size) as usize);
        }
        (objects.max(cfg.chunk_min) / self.divisor).max(CHUNK_MIN)
    }

    fn request_map(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        let Stage::Chunk(c) = &self.stage else { return };
        let m = MOSDRepScrub {
            pgid: pg.id,
            scrub_from: EVersion::ZERO,
            scrub_to: c.last_update,
            map_epoch: pg.map.epoch,
            min_epoch: pg.last_peering_reset,
            chunky: true,
            start: self.start.clone(),
            end: c.end.clone(),
            deep: self.kind.deep,
            allow_preemption: c.can_preempt,
            priority: 5,
            high_priority: self.kind.requested,
            seed: u32::MAX,
        };
        env.send_osd(osd, Message::new(m).with_tid(self.tid));
    }

    /// The session with a member was reset, so a request or the reply to it may have been lost.
    pub fn resend(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        match &self.stage {
            Stage::Chunk(c) if c.waiting.contains(&osd) => self.request_map(pg, env, osd),
            Stage::Reserving(granted) if !granted.contains(&osd) => {
                send_reserve(pg, env, osd, MOSDScrubReserve::REQUEST);
            }
            _ => (),
        }
    }

    pub fn on_map(
        &mut self,
        view: View,
        env: &mut Env,
        from: OsdId,
        tid: u64,
        m: &MOSDRepScrubMap,
        results: &mut Results,
    ) -> Progress {
        let Stage::Chunk(c) = &mut self.stage else { return Progress::Nothing };
        // Replies without a tid are to the last request.
        if !c.waiting.contains(&from) || tid != 0 && tid != self.tid {
            return Progress::Nothing;
        }
        match denc::from_bytes::<ScrubMap>(m.scrub_map.clone()) {
            Ok(map) => {
                c.preempted |= m.preempted;
                self.add_map(view, env, from, map, results)
            }
            Err(e) => {
                let text = format!("{} osd.{from} sent an invalid scrub map: {e}", view.pg.id.pgid);
                env.cluster_log(Level::Error, text);
                Progress::Failed
            }
        }
    }

    /// Compares the maps when all have arrived, unless the chunk was preempted.
    fn add_map(&mut self, view: View, env: &mut Env, from: OsdId, map: ScrubMap, results: &mut Results) -> Progress {
        let Stage::Chunk(c) = &mut self.stage else { return Progress::Nothing };
        c.waiting.remove(&from);
        c.maps.insert(from, map);
        if !c.waiting.is_empty() {
            return Progress::Nothing;
        }
        env.scrubs.pace.end_chunk(env.now.mono, c.started, self.kind.urgency);
        if c.preempted {
            self.preemptions_left = self.preemptions_left.saturating_sub(1);
            self.divisor = self.divisor.saturating_mul(2);
            self.pause(env, Duration::ZERO);
            return Progress::Preempted;
        }
        let (maps, end) = (std::mem::take(&mut c.maps), c.end.clone());
        let (digests, snapsets) = self.found.add_chunk(view.pg, env, self.kind, &maps, results);
        let is_last = end.is_max();
        self.start = end;
        self.preemptions_left = env.cfg.scrub.max_preemptions;
        self.divisor = 1;
        self.pause(env, if self.kind.requested { Duration::ZERO } else { env.cfg.scrub.sleep });
        Progress::Chunk { digests, snapsets, is_last }
    }

    /// The fields of `pg query` on this scrub.
    pub fn dump(&self, pg: &PgCopy, d: &mut Dump) {
        let (state, end, waiting) = match &self.stage {
            Stage::Reserving(granted) => ("RESERVING", None, pg.actingset().difference(granted).copied().collect()),
            Stage::Paused(_) => ("NEW_CHUNK", None, Vec::new()),
            Stage::Chunk(c) => ("WAIT_REPLICAS", Some(&c.end), c.waiting.iter().copied().collect::<Vec<_>>()),
        };
        d.put("state", state);
        d.put("start", self.start.to_string());
        d.put("end", end.unwrap_or(&self.start).to_string());
        d.put("deep", self.kind.deep);
        d.put("must_scrub", self.kind.requested);
        d.put("must_repair", self.kind.repair);
        d.put("objects_scrubbed", self.found.scrubbed);
        d.put("shallow_errors", self.found.shallow);
        d.put("deep_errors", self.found.deep);
        d.put("waiting_on_whom", Dump::arr("shard", waiting.into_iter().map(|o| o.to_string())));
    }
}

fn replicas(pg: &PgCopy) -> impl Iterator<Item = OsdId> {
    let whoami = pg.whoami;
    pg.actingset().into_iter().filter(move |o| *o != whoami)
}

/// Whether the cluster or the pool has scheduled scrubs of this kind disabled.
pub(super) fn is_disabled(pg: &PgCopy, kind: Kind) -> bool {
    match kind.deep {
        true => pg.map.test_flag(osdmap_flag::NODEEP_SCRUB) || pg.pool.has_flag(flag::NODEEP_SCRUB),
        false => pg.map.test_flag(osdmap_flag::NOSCRUB) || pg.pool.has_flag(flag::NOSCRUB),
    }
}

/// The end of a chunk of about `max` objects. A head and its clones are always in the same chunk.
fn chunk_end(pg: &PgCopy, env: &Env, start: &HObject, max: usize) -> Result<HObject, ReadError> {
    let mut from = GHObject::from(start.clone());
    loop {
        let (found, next) = env.store.list(pg.coll(), &from, max + 1)?;
        let Some(next) = next else { return Ok(HObject::max()) };
        let boundary = next.hobj.with_snap(0);
        if boundary > *start && found.iter().any(|o| !o.is_pgmeta() && o.hobj < boundary) {
            return Ok(boundary);
        }
        // So far there is only one family. It can have thousands of clones, which come before its head.
        from = GHObject::from(next.hobj.head()).max(next);
    }
}
