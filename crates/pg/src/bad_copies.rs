//! Recovers objects of which some copies exist but are bad. This is the only way in which scrub and failed reads change
//! what the PG knows of its copies.
//!
//! A bad copy counts as missing until it is replaced. So clients wait for it as for any recovery, and nobody reads it.
//! (Ceph: `PG::repair_object`, `PrimaryLogPG::rep_repair_primary_object`)

use std::time::Duration;

use denc::ByteStr;
use os::{Coll, ObjectRead, ReadError};
use types::{EVersion, GHObject, HObject, MissingItem, OsdId, SnapSet, crc32c, object_flag};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::{SS_ATTR, read_object_info};
use crate::primary::Primary;
use crate::replicated::Reuse;
use crate::scrub::add_to_omap_digest;

/// See [`Primary::forget_absent_objects`].
const LOOK_UP_AGAIN: Duration = Duration::from_secs(10);

/// The bad copies of an object, and the good ones that replace them. If the object was deleted, there are no good ones,
/// and the bad ones are removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BadCopies {
    pub soid: HObject,
    pub bad: Vec<OsdId>,
    pub good: Vec<OsdId>,
    pub version: EVersion,
    pub is_delete: bool,
}

impl Primary {
    /// Starts to replace bad copies. False if recovery cannot start, because no good copy can be read.
    pub(crate) fn replace_copies(&mut self, pg: &mut PgCopy, env: &mut Env, copies: &BadCopies) -> bool {
        let BadCopies { soid, bad, version, is_delete, .. } = copies;
        self.mark_bad_copies(pg, copies);
        if !is_delete && bad.contains(&pg.whoami) {
            self.start_pull(pg, env, soid, *version, Reuse::Repaired);
        } else {
            self.recover_now(pg, env, soid);
        }
        self.recovery.is_recovering(soid)
    }

    /// From now on, the bad copies count as missing.
    pub(crate) fn mark_bad_copies(&mut self, pg: &mut PgCopy, copies: &BadCopies) {
        let BadCopies { soid, bad, good, version, is_delete } = copies;
        for osd in bad {
            if *osd == pg.whoami {
                pg.missing.add(soid, *version, EVersion::ZERO, *is_delete);
                pg.contexts.forget(soid);
                pg.dirty.info = true;
            } else {
                self.peers.missing.entry(*osd).or_default().add(soid, *version, EVersion::ZERO, *is_delete);
            }
        }
        self.missing_loc.need(soid, MissingItem { need: *version, is_delete: *is_delete, ..MissingItem::default() });
        for osd in good {
            self.missing_loc.add_location(soid, *osd);
        }
    }

    /// Gives up replacing bad copies: they no longer count as missing.
    pub(crate) fn keep_copies(&mut self, pg: &mut PgCopy, env: &mut Env, copies: &BadCopies) {
        let soid = &copies.soid;
        for osd in &copies.bad {
            if *osd == pg.whoami {
                pg.missing.remove(soid);
            } else if let Some(missing) = self.peers.missing.get_mut(osd) {
                missing.remove(soid);
            }
        }
        // Another member may lack the object for another reason.
        if self.replicas_lacking(pg, soid).is_empty() {
            self.missing_loc.recovered(soid);
            self.backfill_object_done(pg, env, soid);
        } else if copies.bad.contains(&pg.whoami) {
            self.missing_loc.add_location(soid, pg.whoami);
        }
        pg.info.last_complete = pg.complete_to();
        pg.info.stats.stats.sum.num_objects_missing = pg.missing.len() as i64;
        pg.dirty.info = true;
        pg.requeue_for_object(soid);
        // The object may have been unfound for a moment.
        pg.lift_object_backoffs(env, soid);
    }

    /// The other members that should have an object.
    pub(crate) fn others_with(&self, pg: &PgCopy, soid: &HObject) -> Vec<OsdId> {
        let has_it = |o: &OsdId| *o != pg.whoami && self.peers.missing.get(o).is_none_or(|m| !m.contains(soid));
        pg.actingset().into_iter().filter(has_it).collect()
    }

    /// Whether our copy is [flawed](PgCopy::is_flawed), while another OSD may have a good one. Nobody must get ours
    /// then: the members with a good one may leave the PG afterwards.
    pub(crate) fn has_replaceable_flaw(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        let version = || pg.stored_version(env.store, soid).ok().flatten().unwrap_or_default();
        pg.is_flawed(env.store, soid) && self.may_replace_own_copy(pg, soid, version())
    }

    /// Whether another OSD may have a copy that has not been tried in place of ours.
    pub(crate) fn may_replace_own_copy(&self, pg: &PgCopy, soid: &HObject, version: EVersion) -> bool {
        let repairs = &self.scrub.repairs;
        let has_source =
            || !self.others_with(pg, soid).is_empty() || !self.outsiders_with(pg, soid, version).is_empty();
        !repairs.is_repairing(soid) && !repairs.is_unrecoverable(soid) && has_source()
    }

    /// Our copy cannot be read. Treats it as missing if another OSD may have a good one; false if there is none.
    /// If nothing here tells its version any more, that is 0, and the version that the others have will do.
    pub(crate) fn lose_unreadable_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let version = self.needed_version(pg, env, soid);
        let mut sources = self.others_with(pg, soid);
        if sources.is_empty() {
            sources = self.outsiders_with(pg, soid, version);
        }
        if sources.is_empty() {
            return false;
        }
        self.scrub.repairs.count_unreadable(pg.id.pgid, env, soid, version);
        self.mark_own_copy_missing(pg, env, soid, version);
        for osd in sources {
            self.missing_loc.add_location(soid, osd);
        }
        true
    }

    /// Whether recovery still has to send our unreadable copy to a member. That may need only its readable parts, which makes a
    /// good copy; otherwise the object becomes unfound. Either way, clients should wait and not get an error.
    pub(crate) fn is_left_to_recovery(&self, pg: &PgCopy, soid: &HObject) -> bool {
        let repairs = &self.scrub.repairs;
        self.missing_loc.needs(soid).is_some()
            && self.replicas_lacking(pg, soid).iter().any(|osd| pg.is_acting(*osd))
            && !repairs.is_repairing(soid)
            && !repairs.is_unrecoverable(soid)
    }

    /// The version that should replace our unreadable copy, or 0 if nothing here tells it.
    pub(crate) fn needed_version(&self, pg: &mut PgCopy, env: &Env, soid: &HObject) -> EVersion {
        let needed = self.missing_loc.needs(soid).map(|item| item.need);
        pg.expected_version(env, soid).max(needed).unwrap_or_default()
    }

    pub(crate) fn mark_own_copy_missing(&mut self, pg: &mut PgCopy, env: &Env, soid: &HObject, version: EVersion) {
        let is_unknown = version.is_zero() && soid.is_head() && !pg.missing.contains(soid);
        if is_unknown && env.store.stat(pg.coll(), &soid.clone().into()).is_err() {
            self.recovery.may_not_exist.insert(soid.clone());
            self.recovery.look_up_at.get_or_insert(env.now.mono + LOOK_UP_AGAIN);
        }
        pg.missing.add(soid, version, pg.version_before(env.store, soid, version), false);
        pg.dirty.info = true;
        let item = pg.missing.get(soid).cloned().expect("just added");
        self.missing_loc.need(soid, item);
        self.missing_loc.remove_location(soid, pg.whoami);
    }

    /// A lookup that fails makes an object missing in an unknown version, even one that has never existed. No copy would ever
    /// be found of that, so it is looked up again until our disk answers. That ends with the interval: in the next one, the
    /// object may be unfound because a member has gone down before it was asked.
    pub(crate) fn forget_absent_objects(&mut self, pg: &mut PgCopy, env: &mut Env) {
        for soid in std::mem::take(&mut self.recovery.may_not_exist) {
            if !pg.missing.get(&soid).is_some_and(|item| item.need.is_zero()) {
                continue;
            }
            let is_given_up = self.missing_loc.is_unfound(&soid)
                && !self.recovery.is_recovering(&soid)
                && !self.scrub.repairs.is_repairing(&soid)
                && self.replicas_lacking(pg, &soid).is_empty();
            match env.store.stat(pg.coll(), &soid.clone().into()) {
                Ok(Some(_)) => (),
                Ok(None) if is_given_up => {
                    let (bad, version) = (vec![pg.whoami], EVersion::ZERO);
                    self.keep_copies(pg, env, &BadCopies { soid, bad, good: Vec::new(), version, is_delete: false });
                    self.resume(pg, env);
                    pg.stat_changed(env);
                }
                _ => {
                    self.recovery.may_not_exist.insert(soid);
                    self.recovery.look_up_at = Some(env.now.mono + LOOK_UP_AGAIN);
                }
            }
        }
    }

    /// Our copy should have replaced others, but cannot be read either. Fetches it from another member first; false if
    /// there is none.
    pub(crate) fn replace_source(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, version: EVersion) -> bool {
        let need = self.missing_loc.needs(soid).map_or(version, |item| item.need);
        self.scrub.repairs.count_unreadable(pg.id.pgid, env, soid, need);
        pg.missing.add(soid, need, EVersion::ZERO, false);
        pg.dirty.info = true;
        self.missing_loc.remove_location(soid, pg.whoami);
        self.fetch_copy(pg, env, soid, need)
    }

    /// Fetches our copy from another member, instead of sending it to others.
    pub(crate) fn fetch_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject, need: EVersion) -> bool {
        pg.contexts.forget(soid);
        self.stop_transfer(pg, soid);
        self.start_pull(pg, env, soid, need, Reuse::Repaired)
    }
}

impl PgCopy {
    /// Whether our copy has damage that does not keep it from being sent: a wrong size, or a snapset that cannot be decoded.
    pub(crate) fn is_flawed(&self, store: &dyn ObjectRead, soid: &HObject) -> bool {
        let (coll, oid) = (self.coll(), soid.clone().into());
        let has_snapset = || matches!(store.attr(coll, &oid, SS_ATTR.as_bytes()), Ok(Some(raw)) if denc::from_bytes::<SnapSet>(raw.clone()).is_ok());
        self.has_wrong_size(store, soid)
            || soid.is_head() && !has_snapset() && matches!(read_object_info(store, coll, &oid), Ok(Some(_)))
    }

    /// Whether the stored object is shorter or longer than its info says. A write to an object that the disk has lost
    /// leaves such a copy, with the right version.
    pub(crate) fn has_wrong_size(&self, store: &dyn ObjectRead, soid: &HObject) -> bool {
        let (coll, oid) = (self.coll(), soid.clone().into());
        let found = (store.stat(coll, &oid), read_object_info(store, coll, &oid));
        matches!(found, (Ok(Some(stat)), Ok(Some(oi))) if stat.size != oi.size)
    }

    /// Reads all of our copy: whether it is readable, has this version, and matches the size and digests in its info.
    pub(crate) fn is_intact(&mut self, store: &dyn ObjectRead, soid: &HObject, version: EVersion) -> bool {
        let Ok(context) = self.contexts.load(store, self.coll(), soid) else { return false };
        let (exists, oi) = (context.obs.exists, context.obs.oi.clone());
        let matches = |(data, omap): (u32, u32)| {
            (!oi.test_flag(object_flag::DATA_DIGEST) || oi.data_digest == data)
                && (!oi.test_flag(object_flag::OMAP_DIGEST) || oi.omap_digest == omap)
        };
        exists
            && oi.version == version
            && !self.has_wrong_size(store, soid)
            && digests(store, self.coll(), &soid.clone().into(), oi.size).is_ok_and(matches)
    }

    /// The version of our copy if it has missed the write `need`, so that an operator can revert to it; otherwise 0.
    pub(crate) fn version_before(&self, store: &dyn ObjectRead, soid: &HObject, need: EVersion) -> EVersion {
        self.stored_version(store, soid).ok().flatten().filter(|have| *have < need).unwrap_or_default()
    }

    /// The version that our copy of an object should have, from the first source that still knows it. The copy itself comes after
    /// the log, because its disk may have lost a write.
    fn expected_version(&mut self, env: &Env, soid: &HObject) -> Option<EVersion> {
        if let Some(entry) = self.log.newest(soid).filter(|e| e.is_update()) {
            return Some(entry.version);
        }
        let context = self.contexts.load(env.store, Coll::Pg(self.id), soid).map(|c| c.obs.oi.version);
        if let Some(version) = context.ok().filter(|v| !v.is_zero()) {
            return Some(version);
        }
        // A context needs the snapset as well, which may be what is damaged.
        let info = read_object_info(env.store, Coll::Pg(self.id), &soid.clone().into()).ok().flatten();
        info.filter(|oi| oi.soid == *soid).map(|oi| oi.version)
    }
}

/// The digests of an object's data and omap.
fn digests(store: &dyn ObjectRead, coll: Coll, oid: &GHObject, size: u64) -> Result<(u32, u32), ReadError> {
    const PIECE: u64 = 1 << 20;
    const KEYS: usize = 1024;
    let mut data = u32::MAX;
    for off in (0..size).step_by(PIECE as usize) {
        data = crc32c(data, &store.read(coll, oid, off, PIECE)?.unwrap_or_default());
    }
    let mut omap = crc32c(u32::MAX, &store.omap_header(coll, oid)?);
    let mut after: Option<ByteStr> = None;
    loop {
        let (mut pairs, more) = store.omap_range(coll, oid, after.as_ref().map(ByteStr::as_bytes), KEYS)?;
        omap = pairs.iter().fold(omap, |crc, (key, value)| add_to_omap_digest(crc, key, value));
        after = pairs.pop().map(|(key, _)| key);
        if !more || after.is_none() {
            return Ok((data, omap));
        }
    }
}
