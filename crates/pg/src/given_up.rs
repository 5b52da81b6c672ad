//! Makes a snapset match its clones again after an operator has given up the head or a clone ([`crate::lost`]).
//!
//! A reverted head has the snapset of its time, and a deleted one has none. The clones that were made since are intact, but
//! reads of their snapshots would not find them, the next write would overwrite one, and trimming would fail at them. Ceph
//! leaves that to the operator.
//!
//! Invariants:
//! - Until a family is corrected, clients neither write to it nor read its snapshots, and recovery does not rely on its overlaps.
//! - While corrections are pending, the PG is not scrubbed or merged, trims no snapshots, and keeps its log: that tells the
//!   next primary of them, and which objects are gone for good.

use std::collections::BTreeSet;

use node::Level;
use os::ReadError;
use types::errno::EIO;
use types::{HObject, OsdReqId, SNAP_HEAD};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::PgLog;
use crate::lost::is_given_up;
use crate::primary::Primary;
use crate::rebuilt_snapset::{Reason, RebuiltSnapset};

/// The heads of the families that may need a correction.
#[derive(Debug, Default)]
pub(crate) struct GivenUp {
    pending: BTreeSet<HObject>,
    /// These are tried again only for clients and for trimming, so that they do not keep a repair from starting.
    unreadable: BTreeSet<HObject>,
}

/// Why a family cannot be corrected now.
enum Obstacle {
    Recovery(HObject),
    Scrub,
    Lock,
    Unreadable,
}

impl GivenUp {
    /// Those that an earlier primary may have left: no client has written their heads since. The OSD's own writes, as by a
    /// salvage, do not wait for the correction.
    pub fn of_log(log: &PgLog) -> Self {
        let mut pending = BTreeSet::new();
        for e in log.entries() {
            if is_given_up(e) {
                pending.insert(e.soid.head());
            } else if !e.is_error() && e.reqid != OsdReqId::default() {
                pending.remove(&e.soid);
            }
        }
        Self { pending, unreadable: BTreeSet::new() }
    }

    pub fn add(&mut self, soid: &HObject) {
        self.pending.insert(soid.head());
    }

    pub fn contains(&self, head: &HObject) -> bool {
        self.pending.contains(head) || self.unreadable.contains(head)
    }

    /// A reverted head has the overlaps of its time, and an operator may have replaced the data of a clone since.
    pub fn trusts_overlaps(&self, member: &HObject) -> bool {
        !self.contains(&member.head())
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.unreadable.is_empty()
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether a pending correction would change anything. Those that do not are pending again in each interval.
    pub fn has_wrong_snapset(&self, pg: &PgCopy, env: &Env) -> bool {
        let mut rebuilt = self.pending.iter().map(|head| (head, pg.rebuild_snapset(env.store, head, Reason::GivenUp)));
        rebuilt.any(|(head, rebuilt)| rebuilt.is_ok_and(|rebuilt| is_correction(pg, head, &rebuilt)))
    }
}

fn is_correction(pg: &PgCopy, head: &HObject, rebuilt: &RebuiltSnapset) -> bool {
    !rebuilt.is_unchanged && (!rebuilt.lacks_head() || pg.was_deleted(head))
}

impl Primary {
    /// Corrects the family that an op needs, if that is necessary. Returns the op if it can go on.
    pub(crate) fn correct_before(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        mut op: ClientOp,
        head: &HObject,
    ) -> Option<ClientOp> {
        if !self.given_up.contains(head) || !op.access.write_ordered() && op.msg.hobj.snap == SNAP_HEAD {
            return Some(op);
        }
        match self.correct_family(pg, env, head) {
            Ok(()) => return Some(op),
            Err(Obstacle::Recovery(soid)) => self.wait_for_object(pg, env, op, soid),
            Err(Obstacle::Scrub) => {
                op.delayed(env.now, "waiting for scrub");
                pg.waiting.for_scrub.push(op);
            }
            Err(Obstacle::Lock) => pg.waiting.hold_for_lock(env.now, op, head.clone()),
            Err(Obstacle::Unreadable) => self.fail_op(pg, env, op, EIO),
        }
        None
    }

    /// Tries again to correct a family, if that has failed before. Whether it still cannot be read.
    pub(crate) fn fails_to_correct(&mut self, pg: &mut PgCopy, env: &mut Env, head: &HObject) -> bool {
        self.given_up.contains(head) && matches!(self.correct_family(pg, env, head), Err(Obstacle::Unreadable))
    }

    /// Corrects a family that no client has asked for. Whether there was one.
    pub(crate) fn correct_next_family(&mut self, pg: &mut PgCopy, env: &mut Env) -> bool {
        let Some(head) = self.next_family_to_correct(pg).cloned() else { return false };
        _ = self.correct_family(pg, env, &head);
        true
    }

    /// There is none before recovery has ended: each call would otherwise pass all families that wait for it.
    pub(crate) fn next_family_to_correct(&self, pg: &PgCopy) -> Option<&HObject> {
        let is_due = self.given_up.has_pending() && self.serves(pg) && self.missing_loc.all().len() == 0;
        let is_free =
            |head: &&HObject| self.check_complete(pg, head).and_then(|()| self.check_writable(pg, head)).is_ok();
        is_due.then(|| self.given_up.pending.iter().find(is_free))?
    }

    fn correct_family(&mut self, pg: &mut PgCopy, env: &mut Env, head: &HObject) -> Result<(), Obstacle> {
        self.check_complete(pg, head)?;
        let rebuilt = pg.rebuild_snapset(env.store, head, Reason::GivenUp);
        let rebuilt = rebuilt.map_err(|e| self.family_unreadable(pg, env, head, &e))?;
        if is_correction(pg, head, &rebuilt) {
            self.check_writable(pg, head)?;
            self.write_snapset(pg, env, rebuilt).map_err(|e| self.family_unreadable(pg, env, head, &e))?;
            env.cluster_log(Level::Info, format!("{} corrected the snapset of {head} from its clones", pg.id.pgid));
        }
        self.given_up.pending.remove(head);
        self.given_up.unreadable.remove(head);
        self.kick_snap_trim(pg, env);
        Ok(())
    }

    /// Our store must show the whole family.
    fn check_complete(&self, pg: &PgCopy, head: &HObject) -> Result<(), Obstacle> {
        let lacked = self.needed_in_family(head).find(|soid| pg.missing.contains(soid));
        lacked
            .or_else(|| self.recovery.settling_in_family(head))
            .map_or(Ok(()), |soid| Err(Obstacle::Recovery(soid.clone())))
    }

    /// What a client's write would wait for, and the recovery of the clones, which relies on the old snapset.
    fn check_writable(&self, pg: &PgCopy, head: &HObject) -> Result<(), Obstacle> {
        if let Some(soid) = self.needed_in_family(head).next() {
            return Err(Obstacle::Recovery(soid.clone()));
        }
        if self.scrub.blocks(head) {
            return Err(Obstacle::Scrub);
        }
        match self.is_reserved(head) || pg.contexts.is_locked(head) {
            true => Err(Obstacle::Lock),
            false => Ok(()),
        }
    }

    fn needed_in_family<'a>(&'a self, head: &'a HObject) -> impl Iterator<Item = &'a HObject> {
        let clones = self.missing_loc.clones_of(head).map(|(clone, _)| clone);
        self.missing_loc.needs(head).map(|_| head).into_iter().chain(clones)
    }

    fn family_unreadable(&mut self, pg: &mut PgCopy, env: &mut Env, head: &HObject, why: &ReadError) -> Obstacle {
        self.given_up.pending.remove(head);
        if self.given_up.unreadable.insert(head.clone()) {
            let pgid = pg.id.pgid;
            let text = format!(
                "{pgid} cannot compare {head} with its clones, so writes to it fail: {why}; run `ceph pg repair {pgid}`"
            );
            env.cluster_log(Level::Error, text);
        }
        self.kick_snap_trim(pg, env);
        Obstacle::Unreadable
    }
}
