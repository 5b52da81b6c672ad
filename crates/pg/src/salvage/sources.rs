//! Where a salvage looks for the data of an object.

use types::{EVersion, HObject, IntervalSet, OsdId, SNAP_HEAD, SnapSet};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::{PgLog, UNKNOWN_VERSION};
use crate::object::{OI_ATTR, SS_ATTR};
use crate::old_copy::changed_ranges;
use crate::primary::Primary;
use crate::scrub::Doubt;

/// An object that an OSD may have. It sends nothing unless it has exactly this version. Version 0 only asks a member
/// which one it has. [`UNKNOWN_VERSION`] asks for any older one, of which [`unchanged`] tells what it shares.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub osd: OsdId,
    pub soid: HObject,
    pub version: EVersion,
    /// Of another version or clone, the ranges in which it has the same data.
    pub shared: Option<IntervalSet>,
}

impl Primary {
    /// Those that are up, beginning with this one.
    pub(super) fn osds_with_pg(&self, pg: &PgCopy) -> impl Iterator<Item = OsdId> {
        let others = self.peers.info.iter().filter(|(osd, info)| **osd != pg.whoami && !info.is_empty());
        [pg.whoami].into_iter().chain(others.map(|(osd, _)| *osd).filter(|osd| pg.map.is_up(*osd)))
    }

    /// The best come first. A copy with a bad block may count as missing, so all OSDs are asked.
    pub(super) fn salvage_sources(&self, pg: &PgCopy, env: &Env, soid: &HObject, need: EVersion) -> Vec<Source> {
        let reverted_to = Some(pg.version_to_fetch(need)).filter(|version| *version != need);
        let mut sources = Vec::new();
        for version in [need].into_iter().chain(reverted_to).filter(|version| !version.is_zero()) {
            sources.extend(self.osds_with_pg(pg).map(|osd| Source { osd, soid: soid.clone(), version, shared: None }));
        }
        sources.extend(self.osds_with_pg(pg).filter_map(|osd| self.older_copy(pg, osd, soid, need)));
        sources.extend(self.newer_neighbours(pg, env, soid).into_iter().flatten());
        let any_version = |osd| Source { osd, soid: soid.clone(), version: EVersion::ZERO, shared: None };
        sources.extend(pg.actingset().into_iter().map(any_version));
        sources
    }

    /// The copy of an OSD that has missed writes, if the log tells what they changed.
    fn older_copy(&self, pg: &PgCopy, osd: OsdId, soid: &HObject, need: EVersion) -> Option<Source> {
        let missing = if osd == pg.whoami { Some(&pg.missing) } else { self.peers.missing.get(&osd) };
        // A copy that counts as missing because of a bad block has no recorded version.
        if missing.and_then(|missing| missing.get(soid)).is_some_and(|item| item.have.is_zero()) {
            return Some(Source { osd, soid: soid.clone(), version: UNKNOWN_VERSION, shared: None });
        }
        let version = self.older_version_at(pg, osd, soid, need)?;
        Some(Source { osd, soid: soid.clone(), version, shared: Some(unchanged(&pg.log, soid, version, need)?) })
    }

    /// The copies of the head or clone that follows a clone. It has had its turn, and does not share the zeros that it may have
    /// got. But if one copy of it is intact, the others have been left as they are.
    fn newer_neighbours(&self, pg: &PgCopy, env: &Env, clone: &HObject) -> Option<impl Iterator<Item = Source>> {
        let family = pg.family(env, clone);
        let shared = Some(IntervalSet::clone(family.clone_overlap.get(&clone.snap)?));
        let soid = next_member(&family, clone);
        let version = pg.stored_version(env.store, &soid).ok()??;
        let is_current = !pg.missing.contains(&soid) && !pg.missing.contains(&clone.head());
        let doubt = |osd: &OsdId| self.scrub.doubt(&soid, *osd);
        let mut osds: Vec<OsdId> = pg.actingset().into_iter().filter(|osd| doubt(osd) != Doubt::Wrong).collect();
        osds.sort_by_key(|osd| (doubt(osd), *osd != pg.whoami));
        let source = move |osd| Source { osd, soid: soid.clone(), version, shared: shared.clone() };
        is_current.then(|| osds.into_iter().map(source))
    }
}

/// The ranges of an object that no write has changed between two versions, if the log tells.
pub(super) fn unchanged(log: &PgLog, soid: &HObject, old: EVersion, new: EVersion) -> Option<IntervalSet> {
    let mut ranges = IntervalSet::from_iter([(0, os::OBJECT_SIZE_MAX)]);
    ranges.subtract(&changed_ranges(log, (soid, old), (soid, new))?);
    Some(ranges)
}

fn next_member(family: &SnapSet, clone: &HObject) -> HObject {
    clone.with_snap(family.clones.iter().copied().find(|snap| *snap > clone.snap).unwrap_or(SNAP_HEAD))
}

/// Checks that a read error does not hide what a clone shares with its neighbour: it would get zeros in place of that data.
pub(super) fn check_neighbour(pg: &PgCopy, env: &Env, soid: &HObject) -> Result<(), String> {
    let check = |member: HObject, attr: &str| match env.store.attr(pg.coll(), &member.clone().into(), attr.as_bytes()) {
        Err(e) if !pg.missing.contains(&member) => Err(format!("metadata that it needs cannot be read: {e}")),
        _ => Ok(()),
    };
    if !soid.is_snap() {
        return Ok(());
    }
    check(soid.head(), SS_ATTR)?;
    check(next_member(&pg.family(env, soid), soid), OI_ATTR)
}
