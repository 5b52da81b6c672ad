//! Which objects a copy of the PG lacks.
//!
//! An object is *missing* on a copy if the copy's log names a version that its store does not have.

use std::collections::{BTreeMap, BTreeSet};

use types::{EVersion, HObject, LogEntry, MissingItem, MissingObject, PgMissing};

/// The missing set of one copy, and which parts of it have to be stored. It includes deletes that were not carried out
/// (`may_include_deletes`, as in all clusters since luminous).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Missing {
    set: PgMissing,
    changed: BTreeSet<HObject>,
    /// It is another OSD's, so its changes are never stored.
    is_remote: bool,
}

impl From<PgMissing> for Missing {
    fn from(set: PgMissing) -> Self {
        Self { set, ..Self::default() }
    }
}

impl Missing {
    /// As it was stored.
    pub fn from_items(items: BTreeMap<HObject, MissingItem>) -> Self {
        Self::from(items.into_iter().collect::<PgMissing>())
    }

    /// As it is sent.
    pub fn to_wire(&self) -> PgMissing {
        let mut set = self.set.clone();
        set.may_include_deletes = true;
        set
    }

    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
    }

    pub fn len(&self) -> usize {
        self.set.len()
    }

    pub fn get(&self, soid: &HObject) -> Option<&MissingItem> {
        self.set.get(soid)
    }

    pub fn contains(&self, soid: &HObject) -> bool {
        self.set.is_missing(soid)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&HObject, &MissingItem)> {
        self.objects().map(MissingObject::as_pair)
    }

    /// The same in the form that other indexes can share.
    pub fn objects(&self) -> impl Iterator<Item = &MissingObject> {
        self.set.items().iter()
    }

    /// The first missing object that is not before `from`.
    pub fn first_from(&self, from: &HObject) -> Option<&HObject> {
        self.set.items().range::<HObject, _>(from..).next().map(MissingObject::oid)
    }

    /// Missing objects in the order of the versions that are needed.
    pub fn by_version(&self) -> impl Iterator<Item = &HObject> {
        self.set.by_version()
    }

    /// The same from the version `first` on, without the objects at the beginning that are to be skipped. Moves `first` past
    /// those, so that the next search does not look at them again.
    pub fn by_version_skipping<'a>(
        &'a self,
        first: &mut EVersion,
        skips: &dyn Fn(&HObject) -> bool,
    ) -> impl Iterator<Item = &'a HObject> + use<'a> {
        let mut rest = self.set.by_version_from(*first).peekable();
        while let Some((version, _)) = rest.next_if(|(_, soid)| skips(soid)) {
            *first = version;
        }
        rest.map(|(_, soid)| soid)
    }

    /// The version of the oldest write that is missing.
    pub fn oldest_need(&self) -> Option<EVersion> {
        self.set.oldest_need()
    }

    /// Adds what a log entry changed and this copy's store does not have.
    pub fn add_next_event(&mut self, e: &LogEntry) {
        self.note_change(&e.soid);
        self.set.add_next_event(e);
    }

    pub fn add(&mut self, soid: &HObject, need: EVersion, have: EVersion, is_delete: bool) {
        self.note_change(soid);
        self.set.add(soid, need, have, is_delete);
    }

    /// Does not store that an object has just been added.
    pub fn keep_in_memory(&mut self, soid: &HObject) {
        self.changed.remove(soid);
    }

    /// Changes the version that is needed; what is held stays.
    pub fn revise_need(&mut self, soid: &HObject, need: EVersion, is_delete: bool) {
        self.note_change(soid);
        self.set.revise_need(soid, need, is_delete);
    }

    pub fn revise_have(&mut self, soid: &HObject, have: EVersion) {
        if self.contains(soid) {
            self.note_change(soid);
            self.set.revise_have(soid, have);
        }
    }

    /// The object is no longer missing.
    pub fn remove(&mut self, soid: &HObject) {
        if self.contains(soid) {
            self.note_change(soid);
            self.set.remove(soid);
        }
    }

    /// The same for one object alone.
    pub fn only(&self, soid: &HObject) -> Self {
        Self::from_items(self.get(soid).map(|item| (soid.clone(), item.clone())).into_iter().collect())
    }

    /// To be called after many objects were added.
    pub fn shrink_to_fit(&mut self) {
        self.set.shrink_to_fit();
    }

    /// Empties the set.
    pub fn clear(&mut self) {
        if !self.is_remote {
            self.changed.extend(self.set.items().iter().map(|object| object.oid().clone()));
        }
        self.set = PgMissing::default();
    }

    /// Splits off some objects, for a child PG.
    pub fn split_off(&mut self, belongs: impl Fn(&HObject) -> bool) -> Self {
        let theirs: Vec<_> = self.iter().filter(|(o, _)| belongs(o)).map(|(o, i)| (o.clone(), i.clone())).collect();
        theirs.iter().for_each(|(o, _)| self.remove(o));
        let changed = theirs.iter().map(|(o, _)| o.clone()).collect();
        Self { set: theirs.into_iter().collect(), changed, is_remote: self.is_remote }
    }

    /// The copy got version `v`.
    pub fn got(&mut self, soid: &HObject, v: EVersion) {
        match self.get(soid) {
            Some(item) if item.need <= v => self.remove(soid),
            // The old copy is gone.
            Some(_) => {
                self.note_change(soid);
                self.set.mark_fully_dirty(soid);
            }
            None => (),
        }
    }

    /// From now on, changes are not remembered.
    pub fn set_remote(&mut self) {
        (self.changed, self.is_remote) = (BTreeSet::new(), true);
    }

    fn note_change(&mut self, soid: &HObject) {
        if !self.is_remote {
            self.changed.insert(soid.clone());
        }
    }

    /// Whether the store has to be told anything.
    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Changes that have to be stored: items to set and objects to remove.
    pub fn take_changes(&mut self) -> (Vec<(&HObject, &MissingItem)>, Vec<HObject>) {
        let mut set = Vec::new();
        let mut gone = Vec::new();
        for soid in std::mem::take(&mut self.changed) {
            match self.set.items().get(&soid) {
                Some(object) => set.push(object.as_pair()),
                None => gone.push(soid),
            }
        }
        (set, gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_remains_of_the_objects_that_another_osd_has_got() {
        let (mut missing, soid, version) = (Missing::default(), HObject::default(), EVersion::new(1, 1));
        missing.set_remote();
        missing.add(&soid, version, EVersion::ZERO, false);
        missing.got(&soid, version);
        missing.add(&soid, version, EVersion::ZERO, false);
        missing.clear();
        assert!(missing.is_empty() && !missing.has_changes());
    }

    #[test]
    fn objects_that_a_search_has_skipped_are_not_looked_at_again() {
        let mut missing = Missing::default();
        (1..=100).for_each(|hash| {
            missing.add(&HObject { hash, ..HObject::default() }, EVersion::new(1, hash.into()), EVersion::ZERO, false)
        });
        let (mut first, looked_at) = (EVersion::ZERO, std::cell::Cell::new(0));
        let skips = |soid: &HObject| {
            looked_at.update(|count| count + 1);
            soid.hash <= 97 || soid.hash == 99
        };
        for expected in [98, 2] {
            let hashes: Vec<u32> = missing.by_version_skipping(&mut first, &skips).map(|soid| soid.hash).collect();
            assert_eq!((hashes, looked_at.take()), (vec![98, 99, 100], expected));
        }
    }
}
