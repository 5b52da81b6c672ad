//! Which objects of a PG are missing on a member, and in which version.
//!
//! Invariant: `rmissing` has the same objects as `items`. It gives the order of recovery and is not encoded.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use triomphe::Arc;

use crate::clean_regions::ObjectCleanRegions;
use crate::features;
use crate::hobject::HObject;
use crate::ids::EVersion;
use crate::pg_log::LogEntry;

/// `pg_missing_item`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingItem {
    pub need: EVersion,
    /// Zero if there is no older version.
    pub have: EVersion,
    pub clean_regions: ObjectCleanRegions,
    /// What is missing is the deletion.
    pub is_delete: bool,
}

const FLAG_DELETE: u8 = 1;

impl Encode for MissingItem {
    fn encode(&self, e: &mut Encoder) {
        // Later encodings begin with a version that cannot occur.
        let octopus = e.has_feature(features::SERVER_OCTOPUS);
        e.put(&EVersion::ZERO);
        if octopus {
            e.put(&EVersion::MAX);
        }
        e.put(&self.need);
        e.put(&self.have);
        e.u8(if self.is_delete { FLAG_DELETE } else { 0 });
        if octopus {
            e.put(&self.clean_regions);
        }
    }
}

impl Decode for MissingItem {
    const MIN_SIZE: usize = 37;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let (_mark, second): (EVersion, EVersion) = d.get()?;
        let octopus = second == EVersion::MAX;
        let need = if octopus { d.get()? } else { second };
        let (have, flags) = (d.get()?, d.u8()?);
        let clean_regions = if octopus { d.get()? } else { ObjectCleanRegions::fully_dirty() };
        Ok(Self { need, have, clean_regions, is_delete: flags & FLAG_DELETE != 0 })
    }
}

/// An object with what is missing of it, compared by the object alone.
///
/// Clones share their memory: a primary has each in three indexes, and an OSD may have hundreds of thousands.
#[derive(Debug, Clone)]
pub struct MissingObject(Arc<(HObject, MissingItem)>);

impl MissingObject {
    pub fn new(oid: HObject, item: MissingItem) -> Self {
        Self(Arc::new((oid, item)))
    }

    pub fn oid(&self) -> &HObject {
        &self.0.0
    }

    pub fn item(&self) -> &MissingItem {
        &self.0.1
    }

    pub fn as_pair(&self) -> (&HObject, &MissingItem) {
        (self.oid(), self.item())
    }
}

impl Borrow<HObject> for MissingObject {
    fn borrow(&self) -> &HObject {
        self.oid()
    }
}

impl Ord for MissingObject {
    fn cmp(&self, other: &Self) -> Ordering {
        self.oid().cmp(other.oid())
    }
}

impl PartialOrd for MissingObject {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for MissingObject {
    fn eq(&self, other: &Self) -> bool {
        self.oid() == other.oid()
    }
}

impl Eq for MissingObject {}

/// `pg_missing_t`.
#[derive(Debug, Clone, Default)]
pub struct PgMissing {
    items: BTreeSet<MissingObject>,
    /// By needed version. Two objects can need the same one: they may have been written in PGs that were merged later.
    /// (Ceph: `rmissing`, which loses one of them then.)
    rmissing: BTreeSet<(EVersion, MissingObject)>,
    pub may_include_deletes: bool,
}

impl PgMissing {
    pub fn items(&self) -> &BTreeSet<MissingObject> {
        &self.items
    }

    /// Sorted by the needed version.
    pub fn by_version(&self) -> impl Iterator<Item = &HObject> {
        self.rmissing.iter().map(|(_, object)| object.oid())
    }

    /// The same from this version on, with the versions.
    pub fn by_version_from(&self, first: EVersion) -> impl Iterator<Item = (EVersion, &HObject)> {
        let smallest = MissingObject::new(HObject::min(), MissingItem::default());
        self.rmissing.range((first, smallest)..).map(|(need, object)| (*need, object.oid()))
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn get(&self, oid: &HObject) -> Option<&MissingItem> {
        self.items.get(oid).map(MissingObject::item)
    }

    pub fn is_missing(&self, oid: &HObject) -> bool {
        self.items.contains(oid)
    }

    /// The oldest version that is missing.
    pub fn oldest_need(&self) -> Option<EVersion> {
        self.rmissing.first().map(|(need, _)| *need)
    }

    pub fn have_old(&self, oid: &HObject) -> EVersion {
        self.get(oid).map_or(EVersion::ZERO, |i| i.have)
    }

    fn put(&mut self, oid: &HObject, item: MissingItem) {
        let object = MissingObject::new(oid.clone(), item);
        if let Some(old) = self.items.replace(object.clone()) {
            self.rmissing.remove(&(old.item().need, old));
        }
        self.rmissing.insert((object.item().need, object));
    }

    /// Adds the effect of a log entry that this member has not applied (Ceph: `add_next_event`).
    pub fn add_next_event(&mut self, e: &LogEntry) {
        let old = self.get(&e.soid);
        let is_new = e.prior_version.is_zero() || e.is_clone();
        let mut item = match old {
            Some(old) if !is_new => old.clone(),
            _ => MissingItem { have: if is_new { EVersion::ZERO } else { e.prior_version }, ..MissingItem::default() },
        };
        item.need = e.version;
        item.is_delete = e.is_delete();
        // A write that was based on an outdated copy: the entries before it do not lead to the new version.
        let skips_writes = old.is_some_and(|old| old.need != e.prior_version);
        if is_new || e.is_lost_revert() || skips_writes {
            item.clean_regions.mark_fully_dirty();
        } else {
            // The default for an object that was not missing is that nothing has changed.
            item.clean_regions.merge(&e.clean_regions);
            item.clean_regions.new_object |= old.is_none() && e.clean_regions.new_object;
        }
        self.put(&e.soid, item);
    }

    pub fn add(&mut self, oid: &HObject, need: EVersion, have: EVersion, is_delete: bool) {
        self.put(oid, MissingItem { need, have, is_delete, clean_regions: ObjectCleanRegions::fully_dirty() });
    }

    /// Changes the needed version, but not the one that the member has.
    pub fn revise_need(&mut self, oid: &HObject, need: EVersion, is_delete: bool) {
        self.add(oid, need, self.have_old(oid), is_delete);
    }

    pub fn revise_have(&mut self, oid: &HObject, have: EVersion) {
        if let Some(item) = self.get(oid) {
            self.put(oid, MissingItem { have, ..item.clone() });
        }
    }

    pub fn mark_fully_dirty(&mut self, oid: &HObject) {
        if let Some(item) = self.get(oid) {
            self.add(oid, item.need, item.have, item.is_delete);
        }
    }

    /// Returns whether it was missing.
    pub fn remove(&mut self, oid: &HObject) -> bool {
        self.items.take(oid).is_some_and(|object| self.rmissing.remove(&(object.item().need, object)))
    }

    /// Removes the object once it has been recovered in that version or a newer one (Ceph: `got`).
    pub fn got(&mut self, oid: &HObject, version: EVersion) -> bool {
        let enough = self.get(oid).is_some_and(|i| i.need <= version);
        enough && self.remove(oid)
    }

    /// Frees unused memory: trees that have grown item by item are up to half empty.
    pub fn shrink_to_fit(&mut self) {
        self.items = std::mem::take(&mut self.items).into_iter().collect();
        self.rmissing = std::mem::take(&mut self.rmissing).into_iter().collect();
    }

    pub fn clear(&mut self) {
        self.items.clear();
        self.rmissing.clear();
    }
}

impl PartialEq for PgMissing {
    fn eq(&self, other: &Self) -> bool {
        let pairs = self.items.iter().map(MissingObject::as_pair);
        self.may_include_deletes == other.may_include_deletes
            && pairs.eq(other.items.iter().map(MissingObject::as_pair))
    }
}

impl Eq for PgMissing {}

impl FromIterator<(HObject, MissingItem)> for PgMissing {
    fn from_iter<I: IntoIterator<Item = (HObject, MissingItem)>>(items: I) -> Self {
        let items: BTreeSet<_> = items.into_iter().map(|(oid, item)| MissingObject::new(oid, item)).collect();
        let rmissing = items.iter().map(|object| (object.item().need, object.clone())).collect();
        Self { items, rmissing, may_include_deletes: false }
    }
}

impl Encode for PgMissing {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(5, 2, |e| {
            e.u32(u32::try_from(self.len()).expect("no map reaches 2^32 items"));
            for object in &self.items {
                e.put(object.oid());
                e.put(object.item());
            }
            e.bool(self.may_include_deletes);
        });
    }
}

impl Decode for PgMissing {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("pg_missing_t", 5, |d, v| {
            let items: Vec<(HObject, MissingItem)> = d.get()?;
            let mut missing: Self = items.into_iter().collect();
            missing.may_include_deletes = v >= 4 && d.bool()?;
            Ok(missing)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pg_log::LogOp;

    #[test]
    fn a_missing_object_keeps_what_it_has_and_needs_the_newest() {
        let entry = |version, prior, op| LogEntry {
            op,
            soid: HObject { oid: "a".into(), pool: 1, ..HObject::default() },
            version: EVersion::new(1, version),
            prior_version: if prior == 0 { EVersion::ZERO } else { EVersion::new(1, prior) },
            ..LogEntry::default()
        };
        let mut m = PgMissing::default();
        let oid = entry(1, 0, LogOp::Modify).soid;
        m.add_next_event(&entry(5, 3, LogOp::Modify));
        m.add_next_event(&entry(6, 5, LogOp::Modify));
        assert_eq!((m.get(&oid).unwrap().have, m.get(&oid).unwrap().need), (EVersion::new(1, 3), EVersion::new(1, 6)));
        assert_eq!((m.by_version().count(), m.oldest_need()), (1, Some(EVersion::new(1, 6))));
        m.add_next_event(&entry(7, 6, LogOp::Delete));
        assert!(m.get(&oid).unwrap().is_delete);
        m.add_next_event(&entry(8, 0, LogOp::Modify));
        assert_eq!(m.get(&oid).unwrap().have, EVersion::ZERO);
        assert!(!m.got(&oid, EVersion::new(1, 7)) && m.got(&oid, EVersion::new(1, 8)));
        assert!(m.is_empty() && m.by_version().next().is_none());
    }

    #[test]
    fn a_change_does_not_reach_a_clone_of_the_set() {
        let (mut m, oid) = (PgMissing::default(), HObject::default());
        m.add(&oid, EVersion::new(1, 7), EVersion::ZERO, false);
        let before = m.clone();
        m.revise_have(&oid, EVersion::new(1, 3));
        assert_eq!((before.have_old(&oid), m.have_old(&oid)), (EVersion::ZERO, EVersion::new(1, 3)));
        assert!(m != before && m.by_version().eq(before.by_version()));
    }

    #[test]
    fn objects_of_merged_pgs_that_need_the_same_version_are_all_found() {
        let oid = |name: &str| HObject { oid: name.into(), pool: 1, ..HObject::default() };
        let mut m = PgMissing::default();
        for (name, epoch) in [("a", 4), ("b", 4), ("c", 5)] {
            m.add(&oid(name), EVersion::new(epoch, 7), EVersion::ZERO, false);
        }
        assert!(m.by_version().eq([&oid("a"), &oid("b"), &oid("c")]));
        m.remove(&oid("b"));
        assert!(m.by_version().eq([&oid("a"), &oid("c")]));
        m.remove(&oid("a"));
        assert_eq!(m.oldest_need(), Some(EVersion::new(5, 7)));
    }
}
