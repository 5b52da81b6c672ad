//! `tell PG salvage`: rebuilds objects without an intact copy from the blocks that can still be read, on whichever OSD. Ceph
//! can only give up such an object as a whole.
//!
//! One family is handled at a time, the head first, since its clones probably share the bad blocks. Writes to it wait
//! meanwhile. [`reader`] decides what to ask of the [`sources`], [`fetch`] collects it in a temporary object, and
//! [`replace`] puts that in place.
//!
//! Invariant: no copy changes until all of the object has been read, and blocks are given up only if the operator has
//! confirmed that. A salvage ends with its interval, and can always be repeated.

mod fetch;
mod reader;
mod replace;
mod sources;

use std::collections::BTreeSet;
use std::time::Duration;

use node::{Level, Now, Token};
use types::errno::{EBUSY, EINVAL, EROFS};
use types::{EVersion, HObject, IntervalSet, OsdId};

use self::reader::Reader;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::Lock;
use crate::pg::Pg;
use crate::primary::Primary;
use crate::scrub::Doubt;

/// How often a salvage checks whether what it waits for has happened.
const POLL: Duration = Duration::from_millis(100);
/// A family is skipped after this time without progress, so that its clients can continue.
const STALL_MAX: Duration = Duration::from_secs(300);
/// The most ranges that are logged for an object.
const RANGES_LOGGED_MAX: usize = 64;

/// A salvage in progress.
#[derive(Debug, Default)]
pub(crate) struct Salvage {
    /// The operator accepts zeros in place of unreadable blocks.
    may_zero: bool,
    /// The families that are left; the first is the current one.
    heads: BTreeSet<HObject>,
    /// Whether we hold a read lock on its head.
    has_lock: bool,
    /// Its members that are left; the last is the current one.
    members: Vec<HObject>,
    /// Our copy of its head may be out of date or wrong, and so must not be written.
    doubts_head: bool,
    attempt: Option<Attempt>,
    /// The member before, if it has been replaced but has no new version yet.
    replaced: Option<HObject>,
    counts: Counts,
    progress_at: Duration,
    pub wake_at: Duration,
}

/// The work on one object. It starts again if recovery takes the object over.
#[derive(Debug, Default)]
struct Attempt {
    reader: Reader,
    /// The version that the object should have.
    need: EVersion,
    /// The OSDs that had the PG when it began.
    asked: Vec<OsdId>,
    /// When the current request is repeated, if it has been sent.
    repeat_at: Option<Duration>,
    /// The answer to it.
    answer: Option<messages::PushOp>,
    /// An OSD has refused a request without saying which.
    older_osd: Option<OsdId>,
    /// The transaction with the last piece.
    written: Option<Token>,
}

/// The result of a step of an [`Attempt`].
enum Step {
    Continue,
    Wait,
    Done(Outcome),
}

impl Step {
    fn failed(why: impl Into<String>) -> Self {
        Self::Done(Outcome::Failed(why.into()))
    }
}

enum Outcome {
    /// It needs nothing, or only what recovery and repair do.
    Intact,
    Restored,
    Zeroed(IntervalSet),
    /// These ranges would be lost, and the operator has not accepted that. Reverting to an `older` copy may lose less.
    Unconfirmed {
        lost: IntervalSet,
        older: Option<(OsdId, EVersion)>,
    },
    NoCopy,
    Failed(String),
}

#[derive(Debug, Default)]
struct Counts {
    restored: usize,
    zeroed: usize,
    unconfirmed: usize,
    no_copy: usize,
    failed: usize,
}

impl Pg {
    /// Starts to salvage the unfound objects, and those of which a read or the last scrub has found no readable copy.
    ///
    /// # Errors
    /// If an OSD that may have a good copy has not been asked, or the PG is not ready.
    pub fn salvage(&mut self, env: &mut Env, may_zero: bool) -> Result<String, (i32, String)> {
        let done = self.as_primary(env, |p, pg, env| p.start_salvage(pg, env, may_zero));
        done.unwrap_or_else(|| Err((EROFS, "not primary".into())))
    }
}

impl Primary {
    fn start_salvage(&mut self, pg: &mut PgCopy, env: &mut Env, may_zero: bool) -> Result<String, (i32, String)> {
        let pgid = pg.id.pgid;
        self.check_no_salvage()?;
        if !self.all_activated() || pg.is_premerge() {
            return Err((EBUSY, format!("pg {pgid} is not active; `spirula explain` says why")));
        }
        let damaged = self.missing_loc.unfound().chain(self.scrub.unreadable_objects()).chain(&self.scrub.suspects);
        let heads: BTreeSet<HObject> = damaged.map(HObject::head).collect();
        if heads.is_empty() {
            return Ok(format!(
                "no object is known to be unfound or unreadable; `ceph pg deep-scrub {pgid}` checks all"
            ));
        }
        if self.missing_loc.num_unfound() > 0 && !self.unfound_are_lost(pg) {
            let text =
                "an OSD that has not answered may have a good copy: start it, or declare it lost if its disk is gone";
            return Err((EINVAL, format!("{text}; `spirula explain` names it")));
        }
        if may_zero && !pg.enough_members() {
            return Err((
                EINVAL,
                format!("pg {pgid} has too few copies to take writes: lower the pool's min_size first"),
            ));
        }
        self.postpone_scrub(pg, env);
        let (count, now) = (heads.len(), env.now.mono);
        self.salvage =
            Some(Box::new(Salvage { may_zero, heads, progress_at: now, wake_at: now, ..Default::default() }));
        let objects = if count == 1 { "object" } else { "objects" };
        Ok(format!("reading all copies of {count} {objects}; `ceph log last` will show the result"))
    }

    pub(crate) fn check_no_salvage(&self) -> Result<(), (i32, String)> {
        let Some(salvage) = &self.salvage else { return Ok(()) };
        Err((EBUSY, format!("a salvage is in progress (objects left: {})", salvage.heads.len())))
    }

    /// Whether new writes to this family must wait.
    pub(crate) fn is_salvaging(&self, head: &HObject) -> bool {
        self.salvage.as_ref().is_some_and(|salvage| salvage.heads.first() == Some(head))
    }

    pub(crate) fn is_salvage_due(&self, now: Now) -> bool {
        self.salvage.as_ref().is_some_and(|salvage| salvage.wake_at <= now.mono)
    }

    /// What the salvage waits for may have happened.
    pub(crate) fn wake_salvage(&mut self, now: Now) {
        if let Some(salvage) = &mut self.salvage {
            salvage.wake_at = now.mono;
        }
    }

    /// The interval is over.
    pub(crate) fn interrupt_salvage(&mut self, pg: &PgCopy, env: &mut Env) {
        if let Some(salvage) = self.salvage.take() {
            let (pgid, counts) = (pg.id.pgid, salvage.counts.describe());
            env.cluster_log(Level::Warn, format!("{pgid} salvage interrupted by peering: {counts}; run it again"));
        }
    }

    /// Takes one step, if it is due. Returns whether the next one is due as well.
    pub(crate) fn step_salvage(&mut self, pg: &mut PgCopy, env: &mut Env) -> bool {
        let now = env.now.mono;
        let Some(mut salvage) = self.salvage.take_if(|salvage| salvage.wake_at <= now) else { return false };
        let Some(head) = salvage.heads.first().cloned() else {
            salvage.log_summary(pg, env);
            return false;
        };
        match self.step_family(pg, env, &mut salvage, &head) {
            Step::Wait if now < salvage.progress_at + STALL_MAX => salvage.wake_at = now + POLL,
            Step::Wait => {
                let why = format!("no progress for {} s; an OSD may be full or slow", STALL_MAX.as_secs());
                self.end_member(pg, env, &mut salvage, &head, &Outcome::Failed(why));
                self.end_family(pg, &mut salvage, &head);
            }
            Step::Continue => (),
            Step::Done(outcome) => self.end_member(pg, env, &mut salvage, &head, &outcome),
        }
        let has_advanced = salvage.wake_at <= now;
        if has_advanced {
            salvage.progress_at = now;
        }
        self.salvage = Some(salvage);
        has_advanced
    }

    fn step_family(&mut self, pg: &mut PgCopy, env: &mut Env, salvage: &mut Salvage, head: &HObject) -> Step {
        if !salvage.has_lock {
            // Backfill may hold a read lock as well, for as long as the object is unfound.
            salvage.has_lock = pg.contexts.try_lock(head, Lock::Read);
            salvage.members = vec![head.clone()];
        }
        if !salvage.has_lock || pg.has_uncommitted_write(head) {
            return Step::Wait;
        }
        if salvage.replaced.is_some() {
            return salvage
                .replaced
                .take_if(|soid| self.record_salvaged(pg, env, soid))
                .map_or(Step::Wait, |_| Step::Continue);
        }
        let Some(soid) = salvage.members.last() else {
            self.end_family(pg, salvage, head);
            return Step::Continue;
        };
        if let Err(why) = sources::check_neighbour(pg, env, soid) {
            return Step::failed(format!("{why}; `ceph pg repair {}` may help", pg.id.pgid));
        }
        match &mut salvage.attempt {
            Some(attempt) if self.recovery.is_salvaging(soid) => self
                .fetch_next(pg, env, attempt, salvage.progress_at)
                .unwrap_or_else(|| self.replace_by_salvaged(pg, env, attempt, salvage.may_zero, salvage.doubts_head)),
            _ if self.recovery.objects().any(|other| other.is_same_family(soid)) => Step::Wait,
            _ if self.missing_loc.needs(soid).is_some_and(|item| item.is_delete) => Step::Done(Outcome::Intact),
            attempt => {
                *attempt = Some(self.begin_attempt(pg, env, soid));
                Step::Continue
            }
        }
    }

    fn end_member(&mut self, pg: &mut PgCopy, env: &mut Env, salvage: &mut Salvage, head: &HObject, outcome: &Outcome) {
        let soid = salvage.replaced.take().or_else(|| salvage.members.pop()).unwrap_or_else(|| head.clone());
        if let Some((level, text)) = salvage.counts.add(outcome) {
            env.cluster_log(level, format!("{} salvage: {soid}: {text}", pg.id.pgid));
        }
        if self.recovery.is_salvaging(&soid) {
            self.stop_transfer(pg, &soid);
            self.give_up(pg, env, &soid);
            self.recover_awaited(pg, env);
        }
        let attempt = salvage.attempt.take();
        if let Some(info) = attempt.as_ref().and_then(|attempt| attempt.reader.info()).filter(|_| soid.is_head()) {
            salvage.members.extend(info.ss.clones.iter().map(|snap| head.with_snap(*snap)));
        }
        let is_replaced = matches!(outcome, Outcome::Restored | Outcome::Zeroed(_));
        if soid.is_head() {
            let is_current = attempt.is_some_and(|attempt| attempt.reader.is_current_on(pg.whoami));
            let is_sound = is_current && self.scrub.doubt(head, pg.whoami) != Doubt::Wrong;
            // If we lack it, it is recovered before a clone is replaced.
            salvage.doubts_head = !is_sound && !is_replaced && !pg.missing.contains(head);
            // A head that was given up does not list the clones that were made since.
            salvage.members.extend(self.missing_loc.clones_of(head).map(|(clone, _)| clone.clone()));
            salvage.members.sort();
            salvage.members.dedup();
        }
        salvage.replaced = is_replaced.then_some(soid);
    }

    fn end_family(&mut self, pg: &mut PgCopy, salvage: &mut Salvage, head: &HObject) {
        salvage.heads.pop_first();
        match std::mem::take(&mut salvage.has_lock) && pg.contexts.unlock(head, Lock::Read) {
            true => self.object_is_free(pg, head),
            false => self.requeue_for_lock(pg, head),
        }
    }
}

impl Salvage {
    fn log_summary(&self, pg: &PgCopy, env: &mut Env) {
        let (pgid, counts) = (pg.id.pgid, &self.counts);
        let mut text = format!("{pgid} salvage done: {}", counts.describe());
        if counts.unconfirmed > 0 {
            text +=
                &format!("; to keep them with zeros in those blocks: ceph tell {pgid} salvage --yes-i-really-mean-it");
        }
        let is_complete = counts.unconfirmed + counts.no_copy + counts.failed == 0;
        env.cluster_log(if is_complete { Level::Info } else { Level::Error }, text);
    }
}

impl Counts {
    /// Counts an object, and returns what to log about it.
    fn add(&mut self, outcome: &Outcome) -> Option<(Level, String)> {
        let (count, line) = match outcome {
            Outcome::Intact => return None,
            Outcome::Restored => (&mut self.restored, Some((Level::Info, "restored without loss".to_owned()))),
            Outcome::Zeroed(lost) => {
                (&mut self.zeroed, Some((Level::Error, format!("{} replaced by zeros", describe_ranges(lost)))))
            }
            Outcome::Unconfirmed { lost, older } => {
                let mut text = format!("{} unreadable in every copy", describe_ranges(lost));
                if let Some((osd, version)) = older {
                    text += &format!(
                        "; osd.{osd} has the older version {version}, so `mark_unfound_lost revert` may lose less"
                    );
                }
                (&mut self.unconfirmed, Some((Level::Error, text)))
            }
            // There may be thousands, and `list_unfound` names them.
            Outcome::NoCopy => (&mut self.no_copy, None),
            Outcome::Failed(why) => (&mut self.failed, Some((Level::Error, format!("failed: {why}")))),
        };
        *count += 1;
        line
    }

    fn describe(&self) -> String {
        let all = [
            (self.restored, "restored without loss"),
            (self.zeroed, "kept with zeros"),
            (self.no_copy, "without any copy"),
            (self.failed, "failed"),
            (self.unconfirmed, "with unreadable blocks"),
        ];
        let parts: Vec<String> = all.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
        if parts.is_empty() { "nothing changed".to_owned() } else { parts.join(", ") }
    }
}

/// `8192 bytes (0~4096, 65536~4096)`.
fn describe_ranges(ranges: &IntervalSet) -> String {
    let listed: Vec<String> = ranges.iter().take(RANGES_LOGGED_MAX).map(|(off, len)| format!("{off}~{len}")).collect();
    let more = if ranges.num_intervals() > RANGES_LOGGED_MAX { ", ..." } else { "" };
    format!("{} bytes ({}{more})", ranges.size(), listed.join(", "))
}
