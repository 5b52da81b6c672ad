//! Where the objects are that some copy in the acting set lacks (Ceph: `MissingLoc`). The primary keeps this while the PG is
//! active.
//!
//! An object is *unfound* if no copy that we know of has the version that is needed.
//!
//! Invariant: the counts are those of the objects. Each report to the manager needs them, up to twenty times a second, and an
//! OSD may have hundreds of thousands of these objects.

use std::collections::BTreeMap;
use std::ops::Bound;

use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, MissingItem, MissingObject, OsdId, PgInfo};

use crate::log::PgLog;
use crate::missing::Missing;

#[derive(Debug, Default)]
pub struct MissingLoc {
    /// Most keys share their memory with a missing set.
    objects: BTreeMap<MissingObject, Needed>,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Needed {
    /// As in its key.
    is_delete: bool,
    locations: SortedSet<OsdId>,
    /// Few objects have any.
    failures: Option<Box<Failures>>,
}

/// What attempts to read an object have shown.
#[derive(Debug, Default)]
struct Failures {
    /// Copies that turned out not to hold it.
    ruled_out: SortedSet<OsdId>,
    /// Copies that can be read, but have a flaw such as a wrong digest. They are the last resort, in this order.
    doubtful: Vec<OsdId>,
    /// Copies that may be outdated, with the versions that they have shown when they were asked for any.
    shown: Vec<(EVersion, OsdId)>,
    /// An operator wants it reverted unless one of them can send it after all.
    revert_if_unfound: bool,
}

impl Needed {
    fn is_unfound(&self) -> bool {
        !self.is_delete && self.locations.is_empty()
    }

    fn failures(&self) -> &Failures {
        const NONE: &Failures = &Failures {
            ruled_out: SortedSet::new(),
            doubtful: Vec::new(),
            shown: Vec::new(),
            revert_if_unfound: false,
        };
        self.failures.as_deref().unwrap_or(NONE)
    }

    /// Returns whether a revert was wanted.
    fn cancel_revert(&mut self) -> bool {
        self.failures.as_mut().is_some_and(|failures| std::mem::take(&mut failures.revert_if_unfound))
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Counts {
    /// None of them is 0.
    by_locations: SortedMap<SortedSet<OsdId>, usize>,
    unfound: usize,
}

impl Counts {
    fn add(&mut self, object: &Needed) {
        self.unfound += usize::from(object.is_unfound());
        match self.by_locations.get_mut(&object.locations) {
            Some(count) => *count += 1,
            None => _ = self.by_locations.insert(object.locations.clone(), 1),
        }
    }

    fn remove(&mut self, object: &Needed) {
        self.unfound -= usize::from(object.is_unfound());
        match self.by_locations.get_mut(&object.locations) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.by_locations.remove(&object.locations),
        }
    }

    /// Changes an object that is counted.
    fn change<R>(&mut self, object: &mut Needed, change: impl FnOnce(&mut Needed) -> R) -> R {
        self.remove(object);
        let result = change(object);
        self.add(object);
        result
    }
}

impl MissingLoc {
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Adds what one member of the acting set lacks.
    pub fn add_active_missing(&mut self, missing: &Missing) {
        for key in missing.objects() {
            if self.needs(key.oid()).is_none_or(|known| key.item().need > known.need) {
                self.put(key.clone());
            }
        }
    }

    /// Frees unused memory: a tree that has grown in the order of its keys is half empty.
    pub fn shrink_to_fit(&mut self) {
        self.objects = std::mem::take(&mut self.objects).into_iter().collect();
    }

    /// Adds a copy as a source for the objects that it has. Whether there was any new one.
    pub fn add_source(&mut self, osd: OsdId, info: &PgInfo, missing: &Missing, log: &PgLog) -> bool {
        let mut found = false;
        for (key, object) in &mut self.objects {
            let (soid, item) = key.as_pair();
            // It must have reached the version, and have the object (Ceph: add_source_info).
            let holds =
                has_reached(info, soid, item.need, log) && *soid <= info.last_backfill && !missing.contains(soid);
            if holds && !item.is_delete {
                found |= self.counts.change(object, |object| object.locations.insert(osd));
            }
        }
        found
    }

    /// Adds a copy as a source for the unfound objects that it may hold, unless it was asked in vain. Whether there was any.
    pub fn add_possible_source(&mut self, osd: OsdId, may_hold: impl Fn(&HObject, EVersion) -> bool) -> bool {
        if self.counts.unfound == 0 {
            return false;
        }
        let mut found = false;
        for (key, object) in self.objects.iter_mut().filter(|(_, object)| object.is_unfound()) {
            if !object.failures().ruled_out.contains(&osd) && may_hold(key.oid(), key.item().need) {
                found |= self.counts.change(object, |object| object.locations.insert(osd));
            }
        }
        found
    }

    /// A copy went away.
    pub fn remove_source(&mut self, gone: impl Fn(OsdId) -> bool) {
        if self.counts.by_locations.keys().flatten().any(|osd| gone(*osd)) {
            for object in self.objects.values_mut() {
                self.counts.change(object, |object| object.locations.retain(|osd| !gone(*osd)));
                if object.is_unfound() {
                    object.cancel_revert();
                }
            }
        }
    }

    /// A copy got the object.
    pub fn add_location(&mut self, soid: &HObject, osd: OsdId) {
        if let Some(object) = self.objects.get_mut(soid) {
            self.counts.change(object, |object| object.locations.insert(osd));
            object.cancel_revert();
        }
    }

    /// Makes the copies that were ruled out sources again, if they can be asked. Whether there are any.
    pub fn retry_before_revert(&mut self, soid: &HObject, can_ask: impl Fn(OsdId) -> bool) -> bool {
        let Some(object) = self.objects.get_mut(soid) else { return false };
        let sources: Vec<OsdId> = object.failures().ruled_out.iter().copied().filter(|osd| can_ask(*osd)).collect();
        self.counts.change(object, |object| object.locations.extend(sources));
        let has_sources = !object.is_unfound();
        object.failures.get_or_insert_default().revert_if_unfound = has_sources;
        has_sources
    }

    pub fn awaits_revert(&self, soid: &HObject) -> bool {
        self.objects.get(soid).is_some_and(|object| object.failures().revert_if_unfound)
    }

    /// A copy that may be outdated has this version.
    pub fn note_shown(&mut self, soid: &HObject, osd: OsdId, version: EVersion) {
        if let Some(object) = self.objects.get_mut(soid) {
            object.failures.get_or_insert_default().shown.push((version, osd));
        }
    }

    pub fn shown(&self, soid: &HObject) -> impl Iterator<Item = (EVersion, OsdId)> {
        self.objects.get(soid).into_iter().flat_map(|object| object.failures().shown.iter().copied())
    }

    /// Whether all sources that were retried before a revert have failed again.
    pub fn take_due_revert(&mut self, soid: &HObject) -> bool {
        self.objects.get_mut(soid).is_some_and(|o| o.is_unfound() && o.cancel_revert())
    }

    /// A copy turned out not to hold the object.
    pub fn remove_location(&mut self, soid: &HObject, osd: OsdId) {
        if let Some(object) = self.objects.get_mut(soid) {
            self.counts.change(object, |object| object.locations.remove(&osd));
            object.failures.get_or_insert_default().ruled_out.insert(osd);
        }
    }

    /// A copy turned out to have a flaw. One that `is_usable` in spite of that is preferred to those that are not.
    pub fn doubt_location(&mut self, soid: &HObject, osd: OsdId, is_usable: bool) {
        if let Some(object) = self.objects.get_mut(soid) {
            let doubtful = &mut object.failures.get_or_insert_default().doubtful;
            doubtful.insert(if is_usable { 0 } else { doubtful.len() }, osd);
        }
    }

    pub fn is_doubtful(&self, soid: &HObject, osd: OsdId) -> bool {
        self.objects.get(soid).is_some_and(|object| object.failures().doubtful.contains(&osd))
    }

    /// The locations, except for `whoami`, from which to pull an object: those without a known flaw, or else the best other one.
    pub fn best_locations(&self, soid: &HObject, whoami: OsdId) -> Vec<OsdId> {
        let Some(object) = self.objects.get(soid) else { return Vec::new() };
        let (locations, doubtful) = (&object.locations, &object.failures().doubtful);
        let mut best: Vec<OsdId> =
            locations.iter().copied().filter(|o| *o != whoami && !doubtful.contains(o)).collect();
        if best.is_empty() {
            best.extend(doubtful.iter().find(|osd| locations.contains(osd)));
        }
        best
    }

    /// No copy in the acting set lacks it any longer.
    pub fn recovered(&mut self, soid: &HObject) {
        if let Some(object) = self.objects.remove(soid) {
            self.counts.remove(&object);
        }
    }

    /// This version of the object is needed.
    pub fn need(&mut self, soid: &HObject, item: MissingItem) {
        self.put(MissingObject::new(soid.clone(), item));
    }

    fn put(&mut self, key: MissingObject) {
        // An insertion alone would keep the old key.
        let known = self.objects.remove(&key).inspect(|known| self.counts.remove(known));
        let object = Needed { is_delete: key.item().is_delete, ..known.unwrap_or_default() };
        self.counts.add(&object);
        self.objects.insert(key, object);
    }

    pub fn needs(&self, soid: &HObject) -> Option<&MissingItem> {
        self.objects.get_key_value(soid).map(|(key, _)| key.item())
    }

    pub fn all(&self) -> impl ExactSizeIterator<Item = (&HObject, &MissingItem)> {
        self.objects.keys().map(MissingObject::as_pair)
    }

    /// The clones of a head that are needed.
    pub fn clones_of<'a>(&'a self, head: &'a HObject) -> impl Iterator<Item = (&'a HObject, &'a MissingItem)> {
        let before = self.objects.range(head.with_snap(0)..head.clone());
        before.map(|(key, _)| key.as_pair()).filter(|(soid, _)| soid.is_same_family(head))
    }

    pub fn locations(&self, soid: &HObject) -> impl Iterator<Item = OsdId> {
        self.objects.get(soid).into_iter().flat_map(|object| &object.locations).copied()
    }

    /// How many objects are on each set of OSDs.
    pub fn by_locations(&self) -> impl Iterator<Item = (&SortedSet<OsdId>, usize)> {
        self.counts.by_locations.iter().map(|(osds, count)| (osds, *count))
    }

    pub fn is_ruled_out(&self, soid: &HObject, osd: OsdId) -> bool {
        self.objects.get(soid).is_some_and(|object| object.failures().ruled_out.contains(&osd))
    }

    pub fn is_unfound(&self, soid: &HObject) -> bool {
        self.objects.get(soid).is_some_and(Needed::is_unfound)
    }

    pub fn unfound(&self) -> impl Iterator<Item = &HObject> {
        self.unfound_after(None)
    }

    pub fn unfound_after(&self, after: Option<&HObject>) -> impl Iterator<Item = &HObject> + use<'_> {
        let later =
            self.objects.range::<HObject, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let unfound = later.filter(|(_, object)| object.is_unfound());
        unfound.map(|(key, _)| key.oid()).take(self.counts.unfound)
    }

    pub fn num_unfound(&self) -> usize {
        self.counts.unfound
    }
}

/// Whether a copy has seen the write of this version. If that is unknown (0), it must have seen the last change of the object,
/// which may be its deletion, or may have been just before our log begins.
pub(crate) fn has_reached(info: &PgInfo, soid: &HObject, version: EVersion, log: &PgLog) -> bool {
    let last_change = || log.newest(soid).map_or(log.tail, |entry| entry.version);
    info.last_update >= if version.is_zero() { last_change() } else { version }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_is_needed_in_another_version_keeps_its_locations() {
        let (mut loc, soid) = (MissingLoc::default(), HObject::default());
        let item = |version| MissingItem { need: EVersion::new(1, version), ..MissingItem::default() };
        loc.need(&soid, item(1));
        loc.add_location(&soid, 3);
        loc.need(&soid, item(2));
        assert_eq!((loc.needs(&soid), loc.locations(&soid).collect()), (Some(&item(2)), vec![3]));
    }

    #[test]
    fn the_counts_are_those_of_the_objects_after_any_change() {
        let (mut loc, mut state) = (MissingLoc::default(), 1_u64);
        let mut random = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        let info = PgInfo { last_backfill: HObject::max(), ..PgInfo::default() };
        for _ in 0..5000 {
            let (soid, osd) = (HObject { hash: random(8) as u32, ..HObject::default() }, random(3) as OsdId);
            match random(10) {
                0..3 => loc.need(&soid, MissingItem { is_delete: random(4) == 0, ..MissingItem::default() }),
                3 => loc.recovered(&soid),
                4 | 5 => loc.add_location(&soid, osd),
                6 => loc.remove_location(&soid, osd),
                7 => _ = loc.add_source(osd, &info, &Missing::default(), &PgLog::default()),
                8 => _ = loc.add_possible_source(osd, |_, _| true),
                _ => loc.remove_source(|gone| gone == osd),
            }
            let mut counted = Counts::default();
            loc.objects.values().for_each(|object| counted.add(object));
            assert_eq!(loc.counts, counted);
        }
    }
}
