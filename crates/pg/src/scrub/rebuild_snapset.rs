//! `rebuild_snapset`: gives a head a [snapset from the existing clones](crate::rebuilt_snapset), if it is wrong on all copies.
//!
//! This drops clones that the old snapset has but that no longer exist. So it happens only if an operator confirms it, and
//! not while copies of the family's clones differ, because then another member may have a clone that the primary lacks.
//! Ceph has no such command; there, `ceph-objectstore-tool` must be used on each stopped OSD.

use node::Level;
use types::errno::{EBUSY, EIO, ENOENT, EPERM, EROFS};
use types::{HObject, SNAP_HEAD};

use super::Kind;
use super::results::Results;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::pg::Pg;
use crate::primary::Primary;
use crate::rebuilt_snapset::{Reason, RebuiltSnapset};

type Refused = (i32, String);

impl Pg {
    /// Rebuilds the snapset of the object `name`. Without `confirmed` it only says what the result would be.
    ///
    /// # Errors
    /// If the last repair did not leave a bad snapset for this object, or if it cannot be written now.
    pub fn rebuild_snapset(&mut self, env: &mut Env, name: &str, confirmed: bool) -> Result<String, Refused> {
        let done = self.as_primary(env, |p, pg, env| p.rebuild_snapset(pg, env, name, confirmed));
        done.unwrap_or_else(|| Err((EROFS, "not primary".into())))
    }
}

impl Primary {
    fn rebuild_snapset(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        name: &str,
        confirmed: bool,
    ) -> Result<String, Refused> {
        let pgid = pg.id.pgid;
        let heads: Vec<HObject> = self.scrub.bad_snapsets.iter().filter(|h| h.oid == name).cloned().collect();
        if heads.is_empty() {
            let text = format!("no repair left a bad snapset for '{name}': run `ceph pg repair {pgid}` first");
            return Err((ENOENT, text));
        }
        if !self.is_clean(pg) || self.scrub.run.is_some() || !self.scrub.repairs.is_idle() {
            return Err((EBUSY, format!("{pgid} is not clean, or is being scrubbed or repaired: try again later")));
        }
        let results = self.scrub.results.as_ref();
        let families = heads.iter().map(|head| pg.rebuilt(env, results, head)).collect::<Result<Vec<_>, _>>()?;
        let plan: Vec<String> = families.iter().map(describe).collect();
        let plan = plan.join("; ");
        if !confirmed {
            let text = format!("{plan}. All other clones will be lost. To confirm, add --yes-i-really-mean-it");
            return Err((EPERM, text));
        }
        for family in families {
            self.write_family(pg, env, family)?;
        }
        // Another scrub verifies the result and corrects the PG's statistics.
        pg.scrub_request = Some(Kind::REPAIR);
        self.scrub.next_check = Some(env.now.mono);
        Ok(plan)
    }

    fn write_family(&mut self, pg: &mut PgCopy, env: &mut Env, family: RebuiltSnapset) -> Result<(), Refused> {
        let head = family.head.soid.clone();
        if pg.contexts.is_locked(&head) {
            return Err((EBUSY, format!("a client is using {head}: try again")));
        }
        self.write_snapset(pg, env, family).map_err(|e| (EIO, format!("cannot write {head}: {e}")))?;
        self.scrub.bad_snapsets.remove(&head);
        self.scrub.repairs.set_unrecoverable(&head, false);
        env.cluster_log(Level::Warn, format!("{} rebuilt the snapset of {head} from the existing clones", pg.id.pgid));
        Ok(())
    }
}

impl PgCopy {
    fn rebuilt(&self, env: &Env, results: Option<&Results>, head: &HObject) -> Result<RebuiltSnapset, Refused> {
        let is_clone = |o: types::ScrubObjectId| {
            o.snap != SNAP_HEAD && o.name == head.oid && o.locator == head.key && o.nspace == head.nspace
        };
        if results.is_some_and(|r| r.objects().any(|o| is_clone(o.object))) {
            let text = format!("copies of a clone of {head} differ: run `ceph pg repair {}` first", self.id.pgid);
            return Err((EBUSY, text));
        }
        if results.is_some_and(|r| r.omits_clones) {
            let text = format!("the copies of too many clones differ: run `ceph pg repair {}` first", self.id.pgid);
            return Err((EBUSY, text));
        }
        self.rebuild_snapset(env.store, head, Reason::Damaged).map_err(|e| (EIO, format!("cannot read {head}: {e}")))
    }
}

fn describe(family: &RebuiltSnapset) -> String {
    let ssc = &family.snapset;
    let clones = ssc.clones.iter().map(|clone| {
        let snaps: Vec<String> = ssc.clone_snaps[clone].iter().map(ToString::to_string).collect();
        let guessed = if family.guessed.contains(clone) { " (probably)" } else { "" };
        format!("clone {clone} with {} bytes for snapshots {}{guessed}", ssc.clone_size[clone], snaps.join(","))
    });
    let clones: Vec<String> = clones.collect();
    let clones = if clones.is_empty() { "no clones".to_owned() } else { clones.join(", ") };
    let gone = if family.lacks_head() { ", and the object itself stays deleted" } else { "" };
    format!("the new snapset of {} has {clones}{gone}", family.head.soid)
}
