//! Invariants that are checked after every call, in every build.
//!
//! A broken invariant is a bug in this program, and going on could carry it to disks and to other members. So the call
//! that broke it has no effect: nothing that it wrote or said leaves the PG. The PG then does nothing until the OSD
//! restarts and loads it from the store; the OSD's other PGs are not affected. Builds with debug assertions panic
//! instead.

use node::Level;

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::persist;
use crate::pg::{Pg, Role};
use crate::primary::Primary;
use crate::reads::Reads;
use crate::replica::Replica;

/// The first of these invariants that is broken.
fn first_broken(rules: &[(bool, &'static str)]) -> Option<&'static str> {
    rules.iter().find(|(holds, _)| !holds).map(|(_, rule)| *rule)
}

impl Pg {
    /// The invariant that is broken, if any. Runs after each input, so every check is cheap.
    pub(crate) fn broken_rule(&self) -> Option<&'static str> {
        let pg = &self.pg;
        match &self.role {
            Role::Primary(p) => pg.broken_rule().or_else(|| p.broken_rule(pg)),
            Role::Replica(r) => pg.broken_rule().or_else(|| r.broken_rule(pg)),
            // Its info says on purpose that it is empty.
            Role::Deleting(_) | Role::Failed => None,
        }
    }

    /// Drops the effects of the call, and stops the PG.
    pub(crate) fn fail(&mut self, env: &mut Env, rule: &str) {
        let (id, whoami) = (self.pg.id, self.pg.whoami);
        if cfg!(debug_assertions) {
            panic!("pg {id} on osd.{whoami} breaks an invariant: {rule}");
        }
        env.out.clear();
        let slots = match &mut self.role {
            Role::Primary(p) => p.recovery.interrupt(),
            _ => 0,
        };
        env.out.push(PgOutput::RecoveryDone { slots });
        env.out.extend([PgOutput::CancelLocal, PgOutput::CancelRemote, PgOutput::CancelSnapTrim]);
        env.scrubs.forget(id);
        env.space.forget(id);
        self.pg.txn = os::Transaction::new();
        // That may have stored a later epoch. The OSD must keep the map from which the PG starts again.
        self.pg.persisted_epoch = persist::read_epoch(id, env.store).unwrap_or(0);
        self.pg.then.clear();
        self.pg.waiting = Default::default();
        self.pg.reads = Reads::default();
        self.role = Role::Failed;
        let text = format!(
            "pg {id} has stopped on osd.{whoami}, because its state breaks an invariant: {rule}. Restart osd.{whoami}"
        );
        env.cluster_log(Level::Error, text);
    }

    /// A failed PG cannot be split or merged as the map wants: the OSD has to restart first.
    pub(crate) fn check_can_follow(&self, env: &mut Env) {
        if let Role::Failed = self.role {
            let why = format!("{} has failed, and is to be split or merged", self.pg.id);
            env.out.push(PgOutput::DiskFails { why });
        }
    }
}

impl PgCopy {
    fn broken_rule(&self) -> Option<&'static str> {
        let (info, log) = (&self.info, &self.log);
        first_broken(&[
            (info.last_update == log.head, "the log ends with last_update"),
            (info.log_tail == log.tail, "the log begins with log_tail"),
            (log.tail <= log.head, "the log's tail is not after its head"),
            (info.last_complete <= info.last_update, "last_complete is not after last_update"),
            (self.last_update_ondisk <= info.last_update, "last_update_ondisk is not after last_update"),
            (self.stored_up_to.is_none() || info.last_backfill.is_min(), "backfill begins after the log is stored"),
        ])
    }
}

impl Primary {
    fn broken_rule(&self, pg: &PgCopy) -> Option<&'static str> {
        let active = self.is_active();
        first_broken(&[
            (pg.leads(), "a primary is the one in the map"),
            (active || self.repops.oldest().is_none(), "only an active PG has writes under way"),
            (active || self.recovery.is_idle(), "only an active PG recovers objects"),
            (!active || self.actingbackfill.contains(&pg.whoami), "the primary takes part in its writes"),
            (self.backfill_targets.is_subset(&self.actingbackfill), "targets of backfill get every write"),
            (self.trim_to <= pg.last_update_ondisk, "only what all members have on disk is trimmed"),
            (self.backfill.is_in_order(), "objects are backfilled in order"),
        ])
    }
}

impl Replica {
    fn broken_rule(&self, pg: &PgCopy) -> Option<&'static str> {
        first_broken(&[
            (!pg.leads(), "a replica is not the primary in the map"),
            (self.is_active() || self.slot.is_none(), "only an active replica holds a slot for its primary"),
        ])
    }
}
