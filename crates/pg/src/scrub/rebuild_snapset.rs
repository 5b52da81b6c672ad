//! `rebuild_snapset`: rebuilds a head's snapset from the existing clones, if it is wrong on all copies.
//!
//! | part of the snapset | source |
//! |---|---|
//! | clones | the clones that the primary has |
//! | sizes | their object infos |
//! | snapshots of a clone | the index of clones ([`crate::snap_map`]), else the old snapset, else the clone's own id |
//! | overlaps | none, which is always valid |
//! | `seq` | the old snapset, so that a read at a lost snapshot does not return the head. If that does not decode, the newest clone; the next write may then make an unneeded clone |
//!
//! This drops clones that the old snapset has but that no longer exist. So it happens only if an operator confirms it, and
//! not while copies of the family's clones differ, because then another member may have a clone that the primary lacks.
//! Ceph has no such command; there, `ceph-objectstore-tool` must be used on each stopped OSD.

use std::collections::BTreeMap;
use std::sync::Arc;

use node::Level;
use os::ReadError;
use types::errno::{EBUSY, EINVAL, EIO, ENOENT, EPERM, EROFS};
use types::{GHObject, HObject, SNAP_HEAD, SnapId, SnapSet};

use super::Kind;
use super::results::Results;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::{ObjectContext, ObjectState, SS_ATTR, read_object_info};
use crate::ops;
use crate::pg::Pg;
use crate::primary::Primary;

/// The most clones that are read.
const CLONES_MAX: usize = 100_000;

struct Rebuilt {
    head: ObjectContext,
    /// Clones without an entry in the index.
    unindexed: Vec<HObject>,
}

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

    fn write_family(&mut self, pg: &mut PgCopy, env: &mut Env, family: Rebuilt) -> Result<(), Refused> {
        let head = family.head.obs.oi.soid.clone();
        let failed = |e: ReadError| (EIO, format!("cannot write {head}: {e}"));
        if pg.contexts.is_locked(&head) {
            return Err((EBUSY, format!("a client is using {head}: try again")));
        }
        let snapset = SnapSet::clone(&family.head.ssc);
        // The stored snapset may not decode, so the context cannot be loaded from the store.
        pg.contexts.put(family.head);
        self.write_internally(pg, env, &head, |op_env| ops::record_snapset(op_env, &head, snapset)).map_err(failed)?;
        // Each member updates its index from the log entries.
        for clone in family.unindexed {
            let write = self.write_internally(pg, env, &head, |op_env| ops::record_digests(op_env, &clone, None, None));
            write.map_err(failed)?;
        }
        self.scrub.bad_snapsets.remove(&head);
        self.scrub.repairs.set_unrecoverable(&head, false);
        env.cluster_log(Level::Warn, format!("{} rebuilt the snapset of {head} from the existing clones", pg.id.pgid));
        Ok(())
    }
}

impl PgCopy {
    fn rebuilt(&self, env: &Env, results: Option<&Results>, head: &HObject) -> Result<Rebuilt, Refused> {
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
        let unreadable = |e: ReadError| (EIO, format!("cannot read {head}: {e}"));
        let info = |soid: &HObject| read_object_info(env.store, self.coll(), &soid.clone().into());
        let Some(mut oi) = info(head).map_err(unreadable)? else {
            let text = format!(
                "{head} itself is gone: use `spirula store remove-object --clone` on each stopped OSD to remove its clones"
            );
            return Err((EINVAL, text));
        };
        oi.soid = head.clone();
        let mut clones = BTreeMap::new();
        let first = GHObject::from(head.with_snap(0));
        let (found, _) = env.store.list(self.coll(), &first, CLONES_MAX).map_err(unreadable)?;
        let family = found.into_iter().map(|o| o.hobj).take_while(|o| o <= head).filter(|o| o.is_same_family(head));
        for clone in family.filter(HObject::is_snap) {
            let size =
                info(&clone).map_err(unreadable)?.ok_or_else(|| (EIO, format!("{clone} has no object info")))?.size;
            let snaps = self.snap_map.current(env.store, &clone).map_err(unreadable)?;
            clones.insert(clone.snap, (clone, size, snaps));
        }
        let old = env.store.attr(self.coll(), &head.clone().into(), SS_ATTR.as_bytes()).map_err(unreadable)?;
        let old = old.and_then(|raw| denc::from_bytes::<SnapSet>(raw).ok()).unwrap_or_default();
        let newest = clones.keys().next_back().copied().unwrap_or(0);
        let mut ssc = SnapSet { seq: old.seq.max(newest), ..SnapSet::default() };
        let mut unindexed = Vec::new();
        for (snap, (clone, size, snaps)) in clones {
            let mut snaps: Vec<SnapId> = snaps.into_iter().rev().collect();
            if snaps.is_empty() {
                snaps = old.clone_snaps.get(&snap).cloned().unwrap_or_else(|| vec![snap]);
                unindexed.push(clone);
            }
            ssc.clones.push(snap);
            ssc.clone_size.insert(snap, size);
            ssc.clone_overlap.insert(snap, Arc::default());
            ssc.clone_snaps.insert(snap, snaps);
        }
        Ok(Rebuilt { head: ObjectContext { obs: ObjectState { exists: true, oi }, ssc: ssc.into() }, unindexed })
    }
}

fn describe(family: &Rebuilt) -> String {
    let ssc = &family.head.ssc;
    let clones = ssc.clones.iter().map(|clone| {
        let snaps: Vec<String> = ssc.clone_snaps[clone].iter().map(ToString::to_string).collect();
        let guessed = if family.unindexed.iter().any(|o| o.snap == *clone) { " (probably)" } else { "" };
        format!("clone {clone} with {} bytes for snapshots {}{guessed}", ssc.clone_size[clone], snaps.join(","))
    });
    let clones: Vec<String> = clones.collect();
    let clones = if clones.is_empty() { "no clones".to_owned() } else { clones.join(", ") };
    format!("the new snapset of {} has {clones}", family.head.obs.oi.soid)
}
