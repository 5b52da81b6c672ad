//! Makes a snapset match its clones again after an operator has given up the head or a clone ([`crate::lost`]).
//!
//! A reverted head has the snapset of its time, and a deleted one has none. The clones that were made since are intact, but
//! reads of their snapshots would not find them, the next write would overwrite one, and trimming would fail at them. Ceph
//! leaves that to the operator.
//!
//! Invariant: until a family is corrected, clients neither write to it nor read its snapshots, and the PG trims nothing.

use std::collections::BTreeSet;

use node::Level;
use types::{HObject, LogOp, SNAP_HEAD};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::PgLog;
use crate::primary::Primary;
use crate::rebuilt_snapset::Reason;

/// The heads of the families that are still to be checked.
#[derive(Debug, Default)]
pub(crate) struct GivenUp(BTreeSet<HObject>);

/// Why a family cannot be corrected now.
enum Obstacle {
    Recovery(HObject),
    Scrub,
    Lock,
}

impl GivenUp {
    /// Those that an earlier primary may have left: their heads have not been written since.
    pub fn of_log(log: &PgLog) -> Self {
        let mut heads = BTreeSet::new();
        for e in log.entries() {
            if matches!(e.op, LogOp::LostRevert | LogOp::LostDelete) {
                heads.insert(e.soid.head());
            } else if !e.is_error() {
                heads.remove(&e.soid);
            }
        }
        Self(heads)
    }

    pub fn add(&mut self, soid: &HObject) {
        self.0.insert(soid.head());
    }

    pub fn contains(&self, head: &HObject) -> bool {
        self.0.contains(head)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Primary {
    /// Corrects the family that an op needs, if that is necessary. Returns the op unless it has to wait for that.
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
        match self.obstacle(pg, head) {
            Some(Obstacle::Recovery(soid)) => self.wait_for_object(pg, env, op, soid),
            Some(Obstacle::Scrub) => {
                op.delayed(env.now, "waiting for scrub");
                pg.waiting.for_scrub.push(op);
            }
            Some(Obstacle::Lock) => pg.waiting.hold_for_lock(env.now, op, head.clone()),
            None => {
                self.correct_family(pg, env, head);
                return Some(op);
            }
        }
        None
    }

    /// Corrects a family that no client has asked for. Whether there was one.
    pub(crate) fn correct_next_family(&mut self, pg: &mut PgCopy, env: &mut Env) -> bool {
        let Some(head) = self.next_family_to_correct(pg).cloned() else { return false };
        self.correct_family(pg, env, &head);
        true
    }

    /// There is none before recovery has ended: each call would otherwise pass all families that wait for it.
    pub(crate) fn next_family_to_correct(&self, pg: &PgCopy) -> Option<&HObject> {
        let is_due = !self.given_up.is_empty() && self.serves(pg) && self.missing_loc.all().len() == 0;
        is_due.then(|| self.given_up.0.iter().find(|head| self.obstacle(pg, head).is_none()))?
    }

    fn obstacle(&self, pg: &PgCopy, head: &HObject) -> Option<Obstacle> {
        let needed = self.missing_loc.needs(head).map(|_| head);
        let needed = needed.or_else(|| self.missing_loc.clones_of(head).next().map(|(clone, _)| clone));
        if let Some(soid) = needed.or_else(|| self.recovery.settling_in_family(head)) {
            return Some(Obstacle::Recovery(soid.clone()));
        }
        if self.scrub.blocks(head) {
            return Some(Obstacle::Scrub);
        }
        let is_reserved = self.backfill.is_awaited(head) || self.is_salvaging(head);
        (is_reserved || self.scrub.repairs.awaits_lock(head) || pg.contexts.is_locked(head)).then_some(Obstacle::Lock)
    }

    fn correct_family(&mut self, pg: &mut PgCopy, env: &mut Env, head: &HObject) {
        self.given_up.0.remove(head);
        let written = match pg.rebuild_snapset(env.store, head, Reason::GivenUp) {
            Ok(rebuilt) if rebuilt.is_unchanged || rebuilt.lacks_head() && !pg.was_deleted(head) => Ok(false),
            Ok(rebuilt) => self.write_snapset(pg, env, rebuilt).map(|()| true),
            Err(e) => Err(e),
        };
        let pgid = pg.id.pgid;
        match written {
            Ok(false) => (),
            Ok(true) => env.cluster_log(Level::Info, format!("{pgid} corrected the snapset of {head} from its clones")),
            Err(e) => {
                let text = format!("{pgid} cannot compare {head} with its clones: {e}; run `ceph pg repair {pgid}`");
                env.cluster_log(Level::Error, text);
            }
        }
        self.kick_snap_trim(pg, env);
    }
}
