//! Looks outside of the acting set for objects of which no member has a readable copy.
//!
//! While an OSD that is down, or no longer a member, may have such an object, it is unfound: clients wait for it, and get
//! no error. Unlike Ceph, the primary also asks incomplete copies, such as a backfill target that still has its old objects.
//! That is safe because they send exactly the version that they are asked for, or nothing.

use types::{EVersion, HObject, MissingItem, OsdId, PgInfo};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::interval::is_given_up;
use crate::missing::Missing;
use crate::missing_loc::has_reached;
use crate::primary::{Peers, Primary};
use crate::reserve::Stage;

impl Primary {
    /// Whether an OSD that is down, or has not told what it lacks, may have this version of an object; 0 is an unknown one.
    pub(crate) fn may_be_elsewhere(&self, pg: &PgCopy, version: EVersion) -> bool {
        self.unasked_holders(pg, version).next().is_some()
    }

    /// These OSDs.
    pub(crate) fn unasked_holders(&self, pg: &PgCopy, version: EVersion) -> impl Iterator<Item = OsdId> {
        let (map, members, is_clean) = (&pg.map, pg.actingset(), self.is_clean(pg));
        let may_have = move |osd: OsdId| match (map.is_up(osd), self.peers.info.get(&osd)) {
            (true, _) if self.peers.missing.contains_key(&osd) => false,
            (true, Some(info)) => {
                !info.is_empty() && info.last_update >= if version.is_zero() { pg.log.tail } else { version }
            }
            (true, None) => !self.peers.purged.contains(&osd),
            (false, _) => !is_given_up(map, osd) && version.epoch <= map.info(osd).down_at,
        };
        self.peers
            .might_have_unfound
            .iter()
            .copied()
            .filter(move |osd| !is_clean && !members.contains(osd) && may_have(*osd))
    }

    /// Our copy cannot be read, and no other member has one. Makes the object unfound if it may be elsewhere.
    pub(crate) fn wait_for_other_copy(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) -> bool {
        let version = self.needed_version(pg, env, soid);
        if self.scrub.repairs.is_unrecoverable(soid) || !self.may_be_elsewhere(pg, version) {
            return false;
        }
        self.mark_own_copy_missing(pg, env, soid, version);
        pg.contexts.forget(soid);
        self.look_elsewhere(pg, env);
        true
    }

    /// An object has become unfound after the PG was activated.
    pub(crate) fn look_elsewhere(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.discover_missing(pg, env);
        if matches!(self.stage(), Some(Stage::Recovered | Stage::Clean)) {
            self.begin_recovery(pg, env);
        }
        pg.stat_changed(env);
    }

    /// The copies outside of the acting set that may have this version of an object, and were not asked yet. They need not have
    /// told what they lack, unless the version is unknown: then they could send a write that was rolled back.
    pub(crate) fn outsiders_with(&self, pg: &PgCopy, soid: &HObject, version: EVersion) -> Vec<OsdId> {
        let (members, nothing) = (pg.actingset(), Missing::default());
        let may_have = |(osd, info): &(&OsdId, &PgInfo)| {
            let is_there = **osd != pg.whoami && pg.map.is_up(**osd) && !self.peers.purged.contains(osd);
            is_there
                && (!version.is_zero() || self.peers.missing.contains_key(osd))
                && !members.contains(osd)
                && !self.missing_loc.is_ruled_out(soid, **osd)
                && may_hold(pg, info, self.peers.missing.get(osd).unwrap_or(&nothing), soid, version)
        };
        self.peers.info.iter().filter(may_have).map(|(osd, _)| *osd).collect()
    }

    /// Whether an OSD has seen all writes to an object whose version is unknown.
    pub(crate) fn is_up_to_date(&self, pg: &PgCopy, osd: OsdId, soid: &HObject) -> bool {
        let (Some(info), Some(missing)) = (self.peers.info.get(&osd), self.peers.missing.get(&osd)) else {
            return false;
        };
        pg.is_acting(osd) && !missing.contains(soid)
            || may_hold(pg, info, missing, soid, EVersion::ZERO)
                && *soid <= info.last_backfill
                && !self.has_diverged(osd)
    }

    /// Whether an OSD's last update says nothing about the writes that it has.
    pub(crate) fn has_diverged(&self, osd: OsdId) -> bool {
        self.peers.diverged.contains(&osd) && !self.actingbackfill.contains(&osd)
    }

    /// The version of an object on an OSD that has missed the write `need`, if the log tells.
    pub(crate) fn older_version_at(&self, pg: &PgCopy, osd: OsdId, soid: &HObject, need: EVersion) -> Option<EVersion> {
        let (info, missing) = match osd == pg.whoami {
            true => (&pg.info, Some(&pg.missing)),
            false => (self.peers.info.get(&osd)?, self.peers.missing.get(&osd)),
        };
        let newest = missing.and_then(|missing| missing.get(soid)).map_or(info.last_update, |item| item.have);
        let prior = |version: &EVersion| pg.log.find(*version).map(|e| e.prior_version).filter(|v| v < version);
        std::iter::successors(Some(need), prior).find(|v| *v <= newest).filter(|v| *v != need)
    }

    /// Makes all known copies sources for the unfound objects that they may have and were not asked for yet. Whether there
    /// are any.
    pub(crate) fn locate_in_known_copies(&mut self, pg: &PgCopy) -> bool {
        let mut found = false;
        for (osd, info, missing) in self.peers.known_copies(pg) {
            found |= self.missing_loc.add_possible_source(osd, |soid, need| may_hold(pg, info, missing, soid, need));
        }
        found
    }
}

impl Peers {
    /// The other OSDs that are up and have told what they lack.
    pub(crate) fn known_copies<'a>(&'a self, pg: &'a PgCopy) -> impl Iterator<Item = (OsdId, &'a PgInfo, &'a Missing)> {
        let up = self.info.iter().filter(|(osd, _)| pg.map.is_up(**osd) && **osd != pg.whoami);
        up.filter_map(|(osd, info)| Some((*osd, info, self.missing.get(osd)?)))
    }
}

fn may_hold(pg: &PgCopy, info: &PgInfo, missing: &Missing, soid: &HObject, version: EVersion) -> bool {
    // It may wait for a write that was given up.
    let has_it = |item: &MissingItem| !version.is_zero() && item.have == version && item.need > version;
    !info.is_empty() && has_reached(info, soid, version, &pg.log) && missing.get(soid).is_none_or(has_it)
}
