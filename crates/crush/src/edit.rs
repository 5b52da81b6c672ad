//! Changes the hierarchy, for operators and booting OSDs: adding, moving, linking, swapping and removing items.
//!
//! A location maps type names to bucket names (`host=vm1 root=default`). A change that fails may leave the map in an
//! intermediate state, so apply it to a clone.

use sorted::SortedMap;

use crate::build::WEIGHT_MAX;
use crate::{Bucket, CrushError, CrushMap};

/// `type=name` pairs that describe where an item is.
pub type Location = SortedMap<String, String>;

/// The location of an OSD on `host` whose option `crush_location` is `configured`.
pub fn location_of_osd(configured: &str, host: &str) -> Location {
    let named = configured.split([' ', ',', ';', '\t']).filter_map(|word| word.split_once('='));
    let mut place = Location::new();
    for (kind, name) in [("root", "default"), ("host", host)].into_iter().chain(named) {
        place.insert(kind.trim().to_owned(), name.trim().to_owned());
    }
    place
}

type Result<T> = std::result::Result<T, CrushError>;

/// Whether operators may use this name (Ceph: `is_valid_crush_name`). `~` is reserved for shadow buckets.
pub fn is_valid_name(name: &str) -> bool {
    let ok = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    !name.is_empty() && name.bytes().all(ok)
}

fn check_name(name: &str) -> Result<()> {
    if is_valid_name(name) { Ok(()) } else { Err(CrushError::InvalidName(name.to_owned())) }
}

fn check_location(loc: &Location) -> Result<()> {
    loc.iter().try_for_each(|(kind, name)| check_name(kind).and_then(|()| check_name(name)))
}

impl CrushMap {
    // --- names

    /// Names an item.
    ///
    /// # Errors
    /// [`CrushError::InvalidName`].
    pub fn set_item_name(&mut self, item: i32, name: &str) -> Result<()> {
        check_name(name)?;
        self.item_names.insert(item, name.to_owned());
        self.finalize();
        Ok(())
    }

    /// Renames a bucket (Ceph: `rename_bucket`).
    ///
    /// # Errors
    /// If a name is invalid or does not fit, or `src` is a device.
    pub fn rename_bucket(&mut self, src: &str, dst: &str) -> Result<()> {
        let Some(id) = self.item_id(src) else {
            return Err(match self.name_exists(dst) {
                true => CrushError::AlreadyRenamed { src: src.to_owned(), dst: dst.to_owned() },
                false => CrushError::NoSuchItem(src.to_owned()),
            });
        };
        if self.name_exists(dst) {
            return Err(CrushError::Exists(dst.to_owned()));
        }
        check_name(dst)?;
        if id >= 0 {
            return Err(CrushError::NotABucket(src.to_owned()));
        }
        self.set_item_name(id, dst)?;
        // The names of shadows contain the name of the original.
        self.rebuild_shadows()
    }

    // --- adding

    /// Adds an empty bucket outside the hierarchy (`osd crush add-bucket`).
    ///
    /// # Errors
    /// If the name is taken or invalid, or there is no such type.
    pub fn add_bucket(&mut self, name: &str, type_name: &str) -> Result<i32> {
        check_name(name)?;
        if self.name_exists(name) {
            return Err(CrushError::Exists(name.to_owned()));
        }
        let type_id = self.type_id(type_name).and_then(|id| u16::try_from(id).ok()).filter(|id| *id != 0);
        let type_id = type_id.ok_or_else(|| CrushError::NoSuchType(type_name.to_owned()))?;
        let id = self.new_bucket(type_id)?;
        self.set_item_name(id, name)?;
        Ok(id)
    }

    fn new_bucket(&mut self, type_id: u16) -> Result<i32> {
        let t = &self.tunables;
        let bucket = Bucket::new(t.default_bucket_alg(), type_id, &[], &[], t.straw_calc_version)?;
        let id = self.insert_bucket(0, bucket)?;
        self.add_to_choose_args(id);
        Ok(id)
    }

    /// Adds an item at a location, creating missing buckets.
    ///
    /// # Errors
    /// If a name is invalid or already in use, a bucket of the location has another type, the item is already there or
    /// would contain itself, or nothing of the location exists.
    pub fn insert_item(&mut self, item: i32, weight: u32, name: &str, loc: &Location) -> Result<()> {
        check_name(name)?;
        check_location(loc)?;
        if u64::from(weight) > WEIGHT_MAX {
            return Err(CrushError::Weight);
        }
        match self.item_id(name) {
            Some(id) if id != item => return Err(CrushError::Exists(name.to_owned())),
            Some(_) => {}
            None => self.set_item_name(item, name)?,
        }
        self.hang(item, loc)?;
        let held = self.adjust_weight_in_loc(item, weight, loc)?;
        if !held {
            return Err(CrushError::NoPlace);
        }
        if item < 0 {
            self.sum_choose_args(item)?;
        }
        self.finalize();
        self.rebuild_shadows()
    }

    /// Creates buckets around the item, from the lowest type up, until one exists that can hold it.
    fn hang(&mut self, item: i32, loc: &Location) -> Result<()> {
        let mut current = item;
        for (type_id, type_name) in self.type_names.clone() {
            let Some(name) = loc.get(&type_name) else { continue };
            let Some(type_id) = u16::try_from(type_id).ok().filter(|t| *t != 0) else { continue };
            let Some(id) = self.item_id(name) else {
                let id = self.new_bucket(type_id)?;
                self.bucket_add_item(id, current, 0)?;
                self.set_item_name(id, name)?;
                current = id;
                continue;
            };
            let Some(bucket) = self.bucket(id) else { return Err(CrushError::NotABucket(name.clone())) };
            if bucket.type_id != type_id {
                let is = self.type_name(bucket.type_id.into()).unwrap_or("unknown").to_owned();
                return Err(CrushError::WrongType { name: name.clone(), is, wanted: type_name });
            }
            if self.subtree_contains(id, current) {
                return Err(CrushError::AlreadyThere(name.clone()));
            }
            if self.subtree_contains(current, id) {
                return Err(CrushError::Loop(name.clone()));
            }
            return self.bucket_add_item(id, current, 0);
        }
        Ok(())
    }

    /// Adds an item, or moves it without changing its weight (`osd crush create-or-move`, which OSDs run at every
    /// start). Returns whether anything changed.
    ///
    /// # Errors
    /// As [`Self::insert_item`].
    pub fn create_or_move_item(&mut self, item: i32, weight: u32, name: &str, loc: &Location) -> Result<bool> {
        check_name(name)?;
        if self.weight_at(item, loc).is_some() {
            return Ok(false);
        }
        let mut weight = weight;
        if self.is_held(item) {
            weight = self.item_weight(item).unwrap_or(weight);
            self.remove_item(item, true)?;
        }
        self.insert_item(item, weight, name, loc)?;
        Ok(true)
    }

    /// Adds an item, or moves it and sets its weight (`osd crush set`, `osd crush add`). Returns whether anything
    /// changed.
    ///
    /// # Errors
    /// As [`Self::insert_item`].
    pub fn update_item(&mut self, item: i32, weight: u32, name: &str, loc: &Location) -> Result<bool> {
        check_name(name)?;
        check_location(loc)?;
        let Some(old) = self.weight_at(item, loc) else {
            if self.item_exists(item) && self.is_held(item) {
                self.remove_item(item, true)?;
            }
            self.insert_item(item, weight, name, loc)?;
            return Ok(true);
        };
        let mut changed = false;
        if old != weight {
            self.adjust_weight_in_loc(item, weight, loc)?;
            self.rebuild_shadows()?;
            changed = true;
        }
        if self.item_name(item) != Some(name) {
            self.set_item_name(item, name)?;
            changed = true;
        }
        Ok(changed)
    }

    /// The item's weight in the lowest bucket of the location, if it is there (Ceph: `check_item_loc`).
    pub fn weight_at(&self, item: i32, loc: &Location) -> Option<u32> {
        let lowest = self.type_names.iter().filter(|(id, _)| **id != 0).find_map(|(_, name)| loc.get(name))?;
        let bucket = self.bucket(self.item_id(lowest)?)?;
        Some(bucket.item_weight(bucket.position_of(item)?))
    }

    // --- moving

    /// Moves a bucket (`osd crush move`).
    ///
    /// # Errors
    /// As [`Self::insert_item`], and if it is not a bucket.
    pub fn move_bucket(&mut self, id: i32, loc: &Location) -> Result<()> {
        let (name, weight) = self.named_bucket(id)?;
        if let Some(parent) = self.parent(id) {
            self.take_out(id, parent)?;
        }
        self.insert_item(id, weight, &name, loc)
    }

    /// Adds a bucket at a further location (`osd crush link`).
    ///
    /// # Errors
    /// As [`Self::insert_item`], and if it is not a bucket.
    pub fn link_bucket(&mut self, id: i32, loc: &Location) -> Result<()> {
        let (name, weight) = self.named_bucket(id)?;
        self.insert_item(id, weight, &name, loc)
    }

    fn named_bucket(&self, id: i32) -> Result<(String, u32)> {
        let name = self.item_name(id).ok_or(CrushError::NoSuchId(id))?.to_owned();
        match self.bucket(id) {
            Some(bucket) => Ok((name, bucket.weight)),
            None => Err(CrushError::NotABucket(name)),
        }
    }

    /// Swaps the contents and names of two buckets (`osd crush swap-bucket`).
    ///
    /// # Errors
    /// If either is not a bucket, or one contains the other.
    pub fn swap_buckets(&mut self, a: i32, b: i32) -> Result<()> {
        let ((a_name, a_weight), (b_name, b_weight)) = (self.named_bucket(a)?, self.named_bucket(b)?);
        if self.ancestors(a).contains(&b) || self.ancestors(b).contains(&a) {
            return Err(CrushError::Loop(b_name));
        }
        for (id, weight) in [(a, b_weight), (b, a_weight)] {
            if self.is_held(id) {
                self.reweight_item(id, weight)?;
            }
        }
        let (mut from_a, from_b) = (self.empty_bucket(a), self.empty_bucket(b));
        // The order of items affects mapping. Ceph keeps that of the second bucket, and sorts the items of the first.
        from_a.sort_unstable_by_key(|(item, _)| *item);
        from_b.into_iter().try_for_each(|(item, weight)| self.bucket_add_item(a, item, weight))?;
        from_a.into_iter().try_for_each(|(item, weight)| self.bucket_add_item(b, item, weight))?;
        for child in [self.children(a), self.children(b)].concat().into_iter().filter(|item| *item < 0) {
            self.sum_choose_args(child)?;
        }
        self.item_names.insert(a, b_name);
        self.item_names.insert(b, a_name);
        self.rebuild_shadows()
    }

    fn empty_bucket(&mut self, id: i32) -> Vec<(i32, u32)> {
        let Some(bucket) = self.bucket(id) else { return Vec::new() };
        let held: Vec<_> = bucket.items.iter().copied().zip(bucket.item_weights()).collect();
        held.iter().for_each(|(item, _)| self.bucket_remove_item(id, *item));
        held
    }

    // --- removing

    /// Removes an item from all buckets. Unless `unlink_only`, the item itself is removed as well.
    ///
    /// # Errors
    /// If it does not exist, or is a bucket that is not empty or used by a rule.
    pub fn remove_item(&mut self, item: i32, unlink_only: bool) -> Result<()> {
        if item < 0 && !unlink_only {
            self.check_removable(item)?;
        }
        let holders: Vec<i32> = self.buckets().filter(|b| b.items.contains(&item)).map(|b| b.id).collect();
        let mut found = !holders.is_empty();
        for holder in holders {
            self.take_out(item, holder)?;
        }
        found |= self.forget_last(item, unlink_only)?;
        if found { Ok(()) } else { Err(CrushError::NoSuchId(item)) }
    }

    /// As [`Self::remove_item`], but only below one bucket (`osd crush rm NAME ANCESTOR`).
    ///
    /// # Errors
    /// As [`Self::remove_item`], and if the item is not below `ancestor`.
    pub fn remove_item_under(&mut self, item: i32, ancestor: i32, unlink_only: bool) -> Result<()> {
        let name = || self.item_name(item).unwrap_or_default().to_owned();
        if self.bucket(ancestor).is_none() {
            return Err(CrushError::NotABucket(self.item_name(ancestor).unwrap_or_default().to_owned()));
        }
        if !unlink_only && self.is_bucket_in_use(item) {
            return Err(CrushError::InUse(name()));
        }
        let below = self.subtree(ancestor);
        let holders: Vec<i32> = below.into_iter().filter(|id| self.children(*id).contains(&item)).collect();
        if holders.is_empty() {
            return Err(CrushError::NoSuchId(item));
        }
        if item < 0 && !unlink_only && !self.children(item).is_empty() {
            return Err(CrushError::NotEmpty(name()));
        }
        for holder in holders {
            self.take_out(item, holder)?;
        }
        self.forget_last(item, unlink_only)?;
        Ok(())
    }

    fn check_removable(&self, id: i32) -> Result<()> {
        let name = || self.item_name(id).unwrap_or_default().to_owned();
        match self.bucket(id) {
            None => Err(CrushError::NoSuchId(id)),
            Some(b) if !b.items.is_empty() => Err(CrushError::NotEmpty(name())),
            Some(_) if self.is_bucket_in_use(id) => Err(CrushError::InUse(name())),
            Some(_) => Ok(()),
        }
    }

    /// Whether a rule starts from this bucket or its shadow.
    pub fn is_bucket_in_use(&self, id: i32) -> bool {
        let is_it = |taken: i32| taken == id || self.split_class(taken).is_some_and(|(plain, _)| plain == id);
        self.rules().any(|(_, rule)| rule.takes().any(is_it))
    }

    fn take_out(&mut self, item: i32, holder: i32) -> Result<()> {
        self.adjust_weight_in_bucket(item, 0, holder)?;
        self.bucket_remove_item(holder, item);
        Ok(())
    }

    /// Removes an item that no bucket contains any more (Ceph: `_maybe_remove_last_instance`).
    fn forget_last(&mut self, item: i32, unlink_only: bool) -> Result<bool> {
        if self.is_held(item) || (item < 0 && self.is_bucket_in_use(item)) {
            self.rebuild_shadows()?;
            return Ok(false);
        }
        let known = self.item_names.contains_key(&item) || self.bucket(item).is_some();
        if item < 0 && !unlink_only {
            self.drop_bucket(item);
        }
        if item >= 0 {
            self.item_names.remove(&item);
            if !unlink_only {
                self.item_class.remove(&item);
            }
        }
        self.finalize();
        self.rebuild_shadows()?;
        Ok(known)
    }

    /// Removes a bucket from the tables. No other bucket may contain it.
    pub(crate) fn drop_bucket(&mut self, id: i32) {
        if let Some(slot) = crate::map::index_of(id).and_then(|i| self.buckets.get_mut(i)) {
            *slot = None;
        }
        self.item_names.remove(&id);
        self.class_bucket.remove(&id);
        self.item_class.remove(&id);
        self.repair_choose_args();
    }
}
