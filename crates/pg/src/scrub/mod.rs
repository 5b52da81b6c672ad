//! Scrub: the members of a PG compare their copies while clients continue (Ceph: `PG::chunky_scrub`).
//!
//! ```text
//!   requested ───────────────┐
//!   due ─► reserve slots ────┴─► chunk ─► pause ─► chunk ─► … ─► finish ─► repair
//!                                  └── scrubbed again after a write
//! ```
//! A chunk is a range of objects, which never separates a head from its clones. Every member lists and digests its objects
//! in the range ([`scan`]), and the primary compares the result ([`chunk`], [`compare`], [`snapsets`]). If a client writes
//! to the range meanwhile, the chunk is scrubbed again and gets smaller; after `osd_scrub_max_preemptions` such writes,
//! later ones wait. The pauses between chunks depend on the client load ([`pace`]).
//!
//! The findings are stored for clients ([`results`]) and counted in the PG's statistics. They are repaired if an operator
//! requested it (`pg repair`) or if the scrub was a scheduled one ([`repair`]), but only if it is certain which copy is good
//! ([`verdict`]).
//!
//! [`Scrub`] and its parts are values that read the PG and change only themselves. What the PG must do is in their results,
//! and in the methods of [`Primary`] in this module.
//!
//! Invariants:
//! - A member's scrub map is compared only if its range was not written since the chunk was started.
//! - A copy is replaced only by a good one, and never while a client uses the object.
//! - A scheduled scrub holds a slot of each member. A requested one holds none, so it need not wait for others.

mod bad_objects;
mod candidate;
mod chunk;
mod compare;
mod config;
mod differences;
mod finish;
mod keep_copy;
mod later_writes;
mod member_read;
mod pace;
mod rebuild_snapset;
mod repair;
mod repairs;
mod replica;
mod results;
mod run;
mod scan;
mod schedule;
mod slots;
mod snapsets;
mod verdict;
mod writes;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use messages::{MOSDRepScrubMap, MOSDScrubReserve};
use node::{Level, Now, Token};
use types::dump::Dump;
use types::{HObject, LogEntry, ObjectStatSum, OsdId, pg_state, shard_error};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::PgLog;
use crate::object::ObjectContext;
use crate::pg::{Pg, Role};
use crate::primary::Primary;

pub use config::ScrubConfig;
pub use pace::Pace;
pub use repairs::ChosenCopy;
pub(crate) use replica::ReplicaScrub;
pub use results::{Results, list};
pub(crate) use scan::{ReadResult, add_to_omap_digest};
pub use slots::ScrubSlots;

use compare::Finding;
use later_writes::LaterWrites;
use pace::Urgency;
use repairs::Repairs;
use replica::send_reserve;
use run::{Progress, Run, View};
use snapsets::CorrectedSnapset;

/// After how many seconds a scheduled scrub is tried again if this OSD has no slot, if a member has none, and if it failed.
const RETRY_WITHOUT_SLOT: Range<f64> = 1.0..5.0;
const RETRY_AFTER_REJECTION: Range<f64> = 3.0..10.0;
const RETRY_AFTER_FAILURE: Range<f64> = 3000.0..4200.0;

/// The kind of a scrub, and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Kind {
    pub deep: bool,
    pub repair: bool,
    /// Requested by an operator or a program, rather than scheduled.
    pub requested: bool,
    /// Part of a request for several PGs, so it may have to wait for others.
    pub is_queued: bool,
    pub urgency: Urgency,
}

impl Kind {
    /// `pg repair`.
    const REPAIR: Self = Self { deep: true, repair: true, requested: true, is_queued: false, urgency: Urgency::Repair };

    /// An operator's request for one PG, or for several.
    fn request(deep: bool, repair: bool, is_queued: bool) -> Self {
        let urgency = match (repair, is_queued) {
            (true, false) => Urgency::Repair,
            (true, true) | (false, false) => Urgency::Prompt,
            (false, true) => Urgency::Background,
        };
        Self { deep: deep || repair, repair, requested: true, is_queued, urgency }
    }

    /// Whether a request of this kind ends a scrub in progress instead of waiting for it: a scheduled one, a scrub that
    /// does not repair, or a less urgent one that does no more.
    fn replaces(self, running: Self) -> bool {
        let does_as_much = self.deep >= running.deep && self.repair >= running.repair;
        !running.requested || self.repair && !running.repair || does_as_much && self.urgency > running.urgency
    }

    /// One scrub that does what both would. But a request does not make an automatic repair do more than it may.
    fn with(self, other: Self) -> Self {
        if self.requested != other.requested {
            return if self.requested { self } else { other };
        }
        Self {
            deep: self.deep || other.deep,
            repair: self.repair || other.repair,
            requested: self.requested,
            is_queued: self.is_queued && other.is_queued,
            urgency: self.urgency.max(other.urgency),
        }
    }

    fn is_for_damage(self) -> bool {
        self.repair && self.requested || self.urgency == Urgency::Repair
    }

    /// The name in messages.
    fn mode(self) -> &'static str {
        match (self.repair && self.requested, self.deep) {
            (true, _) => "repair",
            (false, true) => "deep-scrub",
            (false, false) => "scrub",
        }
    }
}

/// Whether a copy would be sent without an error although it is wrong. The best source of an object comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    None,
    /// Its OSD has such copies. The findings may not list all, and lack the clones that were made of them since.
    Possible,
    Wrong,
}

/// The scrubs of a PG in an interval, on its primary.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// When to check whether a scrub is due.
    next_check: Option<Duration>,
    /// When a read error last caused a scrub, and the pause after it if it does not help, in seconds.
    after_read_error: Option<(u32, u32)>,
    run: Option<Run>,
    last_tid: u64,
    /// The findings of the last scrub.
    pub results: Option<Results>,
    /// Findings that an operator must decide.
    undecided: Vec<Finding>,
    /// The heads of undecided clones that have bad copies themselves, which the last scrub did not repair.
    damaged_heads: BTreeSet<HObject>,
    /// The OSDs on which a readable but wrong copy has been found, by the last deep scrub or since.
    osds_with_wrong_copies: BTreeSet<OsdId>,
    /// The heads whose snapsets are wrong on all copies, after a repair.
    bad_snapsets: BTreeSet<HObject>,
    pub repairs: Repairs,
    /// Objects that could not be repaired and were overwritten. Their bad blocks may live on in a clone or in their omap.
    pub suspects: BTreeSet<HObject>,
    /// How many objects that were lost on all copies have been replaced or removed. The statistics still count them.
    replaced_losses: i64,
    /// For the objects that are undecided, or wait for their repair.
    later_writes: LaterWrites,
    /// The last repair that was requested is incomplete.
    repair_failed: bool,
    /// Another repair must follow the current one.
    scrub_again: bool,
    /// The number of bad objects, if they are too many for the current repair. Another one then follows even if some
    /// fail, as long as their number falls.
    too_many: Option<usize>,
}

impl Scrub {
    /// Bits of [`pg_state`].
    fn flags(&self) -> u64 {
        let mut flags = match self.run.as_ref().filter(|r| !r.is_reserving()) {
            Some(Run { kind, .. }) => {
                let deep = if kind.deep { pg_state::DEEP_SCRUB } else { 0 };
                let repair = if kind.repair && kind.requested { pg_state::REPAIR } else { 0 };
                pg_state::SCRUBBING | deep | repair
            }
            None => 0,
        };
        if self.repairs.is_requested() {
            flags |= pg_state::REPAIR;
        }
        if self.repair_failed {
            flags |= pg_state::FAILED_REPAIR;
        }
        flags
    }

    /// Whether [`Primary::step_scrub`] has anything to do now.
    pub fn is_runnable(&self, now: Now) -> bool {
        self.run.as_ref().is_some_and(|r| r.is_runnable(now))
            || self.repairs.next_start().is_some_and(|at| at <= now.mono)
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        let run = self.run.as_ref().and_then(Run::next_wakeup);
        [run, self.next_check, self.repairs.next_start()].into_iter().flatten().min()
    }

    /// Whether objects are being scrubbed.
    pub fn is_active(&self) -> bool {
        self.run.as_ref().is_some_and(|r| !r.is_reserving())
    }

    /// Whether snapshots may be trimmed. Unlike in Ceph, that goes on beside a scrub, which can take hours under load. But it
    /// builds on the primary's copies, so it waits if the PG is believed or found to be damaged.
    pub fn permits_trimming(&self) -> bool {
        let is_suspect = |run: &Run| run.kind.is_for_damage() || run.found.shallow > 0 || run.found.deep > 0;
        !self.run.as_ref().is_some_and(is_suspect)
    }

    /// Whether writes to this object and its clones must wait.
    pub fn blocks(&self, head: &HObject) -> bool {
        self.run.as_ref().is_some_and(|r| r.blocks(head))
    }

    /// What scrubs have found that speaks against an OSD's copy of an object.
    pub fn doubt(&self, soid: &HObject, osd: OsdId) -> Doubt {
        let is_in_run = || self.run.as_ref().is_some_and(|run| run.found.objects.osds_with_wrong_copies.contains(&osd));
        if !self.osds_with_wrong_copies.contains(&osd) && !is_in_run() {
            Doubt::None
        } else if self.results.as_ref().is_some_and(|results| results.lists_as_wrong(soid, osd)) {
            Doubt::Wrong
        } else {
            Doubt::Possible
        }
    }

    /// The objects of which a repair or the last scrub has found no readable copy.
    pub fn unreadable_objects(&self) -> impl Iterator<Item = &HObject> {
        let is_unreadable = |f: &&Finding| {
            f.report.shards.values().all(|s| s.errors & (shard_error::READ_ERROR | shard_error::MISSING) != 0)
        };
        self.undecided.iter().filter(is_unreadable).map(|f| &f.soid).chain(self.repairs.unrecoverable())
    }

    /// An object was written, and perhaps its clones. The log does not have the entries yet.
    pub fn written(&mut self, log: &PgLog, entries: &[LogEntry], contexts: &[ObjectContext], stats: &ObjectStatSum) {
        for entry in entries {
            self.later_writes.note(entry);
            if self.repairs.is_unrecoverable(&entry.soid) {
                let is_new = entry.prior_version.is_zero() && !entry.is_error();
                self.replaced_losses += i64::from(is_new && log.newest(&entry.soid).is_some_and(LogEntry::is_update));
                self.unrecoverable_written(entry, contexts.iter().find(|c| c.obs.oi.soid == entry.soid));
            }
        }
        if let Some((run, last)) = self.run.as_mut().zip(entries.last()) {
            entries.iter().for_each(|entry| run.found.objects.later_writes.note(entry));
            run.written(&last.soid, stats);
        }
    }

    /// A head is restored from one of its clones.
    pub fn rolled_back(&mut self, head: &HObject) {
        self.later_writes.note_rollback(head);
        if let Some(run) = &mut self.run {
            run.found.objects.later_writes.note_rollback(head);
        }
    }

    /// An object whose data is all replaced can be repaired again. `after` is its context after the write.
    fn unrecoverable_written(&mut self, entry: &LogEntry, after: Option<&ObjectContext>) {
        let regions = &entry.clean_regions;
        let is_overwritten = after.is_some_and(|c| {
            regions.dirty_data().contains_range(0, c.obs.oi.size.max(1)) || c.obs.oi.size == 0 && !regions.clean_omap
        });
        if entry.is_delete() || entry.is_update() && (entry.prior_version.is_zero() || is_overwritten) {
            self.repairs.set_unrecoverable(&entry.soid, false);
            if after.is_some_and(|c| !c.ssc.clones.is_empty() || c.obs.oi.is_omap()) {
                self.suspects.insert(entry.soid.clone());
            }
        }
    }

    /// A write is committed on all members. It may be one of the scrub's.
    pub fn write_committed(&mut self, now: Now, tid: u64) {
        if let Some(run) = &mut self.run {
            run.write_committed(now, tid);
        }
    }

    /// The session with a member was reset.
    pub fn resend(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        if let Some(run) = &self.run {
            run.resend(pg, env, osd);
        }
        if pg.is_acting(osd) && !self.run.as_ref().is_some_and(Run::holds_slots) {
            // The release of the last scrub's slot may be lost.
            send_reserve(pg, env, osd, MOSDScrubReserve::RELEASE);
        }
    }

    /// Handles a completed read. False if it was not one of a scrub.
    pub fn read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        self.run.as_mut().is_some_and(|r| r.read_done(env, token, result))
    }

    /// Ends the current scrub, releasing its slots.
    fn take_run(&mut self, pg: &PgCopy, env: &mut Env) -> Option<Run> {
        let run = self.run.take()?;
        run.release_slots(pg, env);
        Some(run)
    }

    /// A snapset that the current scrub found wrong has been corrected.
    fn snapset_corrected(&mut self, corrected: &CorrectedSnapset) {
        if let Some(Run { found, .. }) = &mut self.run {
            found.shallow = found.shallow.saturating_sub(corrected.errors);
            found.bad_snapsets.remove(&corrected.head);
            found.corrected_snapsets += 1;
        }
        if let Some(results) = &mut self.results {
            corrected.clones.iter().chain([&corrected.head]).for_each(|soid| results.remove(soid));
        }
    }

    /// The requested scrub that the end of the interval interrupts, or the repair that was to follow.
    pub fn interrupted(&self) -> Option<Kind> {
        self.run.as_ref().map(|r| r.kind).filter(|k| k.requested).or(self.scrub_again.then_some(Kind::REPAIR))
    }

    /// For `pg query`.
    fn dump(&self, pg: &PgCopy) -> Dump {
        let is_active = self.is_active();
        let mut d = Dump::obj()
            .with("epoch_start", if is_active { pg.info.history.same_interval_since } else { 0 }.to_string())
            .with("active", is_active);
        if let Some(run) = &self.run {
            run.dump(pg, &mut d);
        }
        if let Some(progress) = self.repairs.dump() {
            d.put("repair", progress);
        }
        d
    }
}

impl Primary {
    /// Starts and continues scrubs and repairs. Returns whether there is more to do now.
    pub(crate) fn step_scrub(&mut self, pg: &mut PgCopy, env: &mut Env) -> bool {
        self.start_due_scrub(pg, env);
        let progress = self.with_run(pg, |run, view, last_tid, results| run.step(view, env, last_tid, results));
        self.scrub_progress(pg, env, progress);
        self.start_repairs(pg, env);
        self.scrub.is_runnable(env.now)
    }

    pub(crate) fn on_rep_scrub_map(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        from: OsdId,
        tid: u64,
        m: &MOSDRepScrubMap,
    ) {
        if !pg.is_stale(from, m.map_epoch) {
            let progress = self.with_run(pg, |run, view, _, results| run.on_map(view, env, from, tid, m, results));
            self.scrub_progress(pg, env, progress);
        }
    }

    fn with_run(
        &mut self,
        pg: &PgCopy,
        f: impl FnOnce(&mut Run, View, &mut u64, &mut Results) -> Progress,
    ) -> Progress {
        let (is_clean, is_recovering) = (self.is_clean(pg), self.missing_loc.all().next().is_some());
        let view = View { pg, members: &self.actingbackfill, is_clean, is_recovering };
        let Scrub { run: Some(run), last_tid, results, .. } = &mut self.scrub else { return Progress::Nothing };
        f(run, view, last_tid, results.get_or_insert_default())
    }

    fn scrub_progress(&mut self, pg: &mut PgCopy, env: &mut Env, progress: Progress) {
        match progress {
            Progress::Nothing => (),
            // Later writes would overtake those that wait.
            Progress::Preempted => pg.release_scrub_waiters(),
            Progress::Chunk { digests, snapsets, is_last } => {
                let mut writes = self.record_digests(pg, env, digests);
                for (tid, corrected) in self.correct_snapsets(pg, env, snapsets) {
                    writes.insert(tid);
                    self.scrub.snapset_corrected(&corrected);
                }
                if let Some(run) = &mut self.scrub.run {
                    run.wait_for(writes);
                }
                pg.release_scrub_waiters();
                if is_last {
                    self.finish_scrub(pg, env);
                }
            }
            Progress::Interrupted => self.postpone_scrub(pg, env),
            Progress::Failed => {
                self.abort_scrub(pg, env);
                // It is still due, and would most likely fail again.
                if pg.scrub_request.is_none() {
                    self.retry_scrub(pg, env, RETRY_AFTER_FAILURE);
                }
            }
        }
    }

    /// A scheduled scrub first needs a slot of each member.
    fn reserve_scrub(&mut self, pg: &mut PgCopy, env: &mut Env, kind: Kind) {
        if !env.scrubs.take_local(pg.id) {
            return self.retry_scrub(pg, env, RETRY_WITHOUT_SLOT);
        }
        self.scrub.run = Some(Run::reserve(pg, env, kind));
        self.slot_granted(pg, env, pg.whoami);
    }

    /// A member has granted or refused a slot.
    pub(crate) fn on_scrub_reserve(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDScrubReserve) {
        if pg.is_stale(from, m.map_epoch) {
            return;
        }
        match m.kind {
            MOSDScrubReserve::GRANT => self.slot_granted(pg, env, from),
            MOSDScrubReserve::REJECT if self.scrub.run.as_ref().is_some_and(Run::is_reserving) => {
                self.abort_scrub(pg, env);
                self.retry_scrub(pg, env, RETRY_AFTER_REJECTION);
            }
            _ => (),
        }
    }

    fn slot_granted(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId) {
        match &mut self.scrub.run {
            Some(run) if run.holds_slots() => {
                if run.slot_granted(pg, env, from) {
                    let kind = run.kind;
                    self.scrub_started(pg, env, kind);
                }
            }
            // The scrub that needed it has ended.
            _ => send_reserve(pg, env, from, MOSDScrubReserve::RELEASE),
        }
    }

    fn scrub_started(&mut self, pg: &mut PgCopy, env: &mut Env, kind: Kind) {
        let has_deep_errors = pg.info.stats.stats.sum.num_deep_scrub_errors > 0;
        if kind.requested && !kind.deep && has_deep_errors {
            let text = format!("{} Regular scrub request, deep-scrub details will be lost", pg.id.pgid);
            env.cluster_log(Level::Error, text);
        }
        env.cluster_log(Level::Debug, format!("{} {} starts", pg.id.pgid, kind.mode()));
        self.scrub.results = Some(Results::default());
        self.scrub.repair_failed = false;
        pg.stat_changed(env);
    }

    /// Ends the current scrub, if any. One that was requested runs again later.
    pub(crate) fn postpone_scrub(&mut self, pg: &mut PgCopy, env: &mut Env) {
        pg.request_scrub(self.scrub.interrupted());
        self.abort_scrub(pg, env);
    }

    /// Ends the current scrub without a result.
    fn abort_scrub(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.scrub.take_run(pg, env).is_some() {
            pg.release_scrub_waiters();
            self.schedule_scrub(pg, env);
            self.kick_snap_trim(pg, env);
            pg.stat_changed(env);
        }
    }

    /// Bits of [`pg_state`].
    pub(crate) fn scrub_flags(&self, pg: &PgCopy) -> u64 {
        let has_errors = pg.info.stats.stats.sum.num_scrub_errors > 0;
        self.scrub.flags() | if has_errors { pg_state::INCONSISTENT } else { 0 }
    }
}

impl Role {
    /// Handles a completed read. False if it was not one of a scrub.
    pub(crate) fn scrub_read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        match self {
            Self::Primary(p) => p.scrub.read_done(env, token, result),
            Self::Replica(r) => r.scrub.read_done(env, token, result),
            Self::Deleting(_) | Self::Failed => false,
        }
    }
}

impl Pg {
    /// Continues our own scrub, or our part of the primary's. Returns whether there is more to do now.
    pub(crate) fn step_scrub(&mut self, env: &mut Env) -> bool {
        match &mut self.role {
            Role::Primary(p) => p.step_scrub(&mut self.pg, env),
            Role::Replica(r) => r.scrub.step(&self.pg, env),
            Role::Deleting(_) | Role::Failed => false,
        }
    }

    /// The findings of the last scrub in this interval.
    pub fn scrub_results(&self) -> Option<&Results> {
        self.primary()?.scrub.results.as_ref()
    }

    /// For `pg query`.
    pub(crate) fn dump_scrub(&self) -> Dump {
        match self.primary() {
            Some(p) => p.scrub.dump(&self.pg),
            None => Scrub::default().dump(&self.pg),
        }
    }

    /// For `dump_scrubs`.
    pub fn scrub_schedule(&self, cfg: &ScrubConfig) -> Dump {
        let h = &self.pg.info.history;
        let [due, deadline] = schedule::due(&self.pg, cfg);
        Dump::obj()
            .with("pgid", self.pg.id.pgid.to_string())
            .with("sched_time", Dump::text(due))
            .with("deadline", Dump::text(deadline))
            .with("last_scrub_stamp", Dump::text(h.last_scrub_stamp))
            .with("last_deep_scrub_stamp", Dump::text(h.last_deep_scrub_stamp))
            .with("forced", self.pg.scrub_request.is_some())
            .with("scrubber", self.dump_scrub())
    }
}
