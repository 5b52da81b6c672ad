//! Keys that are too long for the manifest. It has their beginning, and says where their segments have them.
//!
//! Each commit writes the whole manifest in one piece, also on a full disk. With the last key of each segment in it, it
//! could otherwise be half as large as the tree.

use std::sync::Arc;

use super::segment::{Cursor, Description, Reading, RowPlace, Segment};
use super::storage::Storage;
use super::version::{Slice, Version};
use crate::kv::{KvError, Wait};

/// The longest key that a manifest gets whole.
pub const KEY_MAX: usize = if cfg!(test) { 40 } else { 4 << 10 };
/// What it gets of a longer one: enough to tell the object or omap.
const PREFIX: usize = 32;

pub fn is_long(key: &[u8]) -> bool {
    key.len() > KEY_MAX
}

/// What a manifest has of a key; only long ones have a `place`.
pub fn in_manifest(key: &[u8], place: Option<RowPlace>) -> &[u8] {
    if place.is_some() { &key[..PREFIX.min(key.len())] } else { key }
}

impl Slice {
    /// Records that the rows up to `key` have been merged. A long key is replaced by that of the last of these rows here.
    pub fn mark_merged(&mut self, storage: &Storage, key: &Arc<[u8]>) -> Result<(), KvError> {
        if !is_long(key) {
            (self.after, self.after_place) = (Some(key.clone()), None);
            return Ok(());
        }
        let from = self.after.as_deref().unwrap_or_default();
        let mut cursor = Cursor::new(self.segment.clone(), storage, from, Wait::Yes)?;
        while cursor.next(storage, Reading::Segments)? && *cursor.key() <= **key {
            if self.has(cursor.key()) {
                self.after = Some(cursor.key().into());
                self.after_place = is_long(cursor.key()).then(|| cursor.place());
            }
        }
        Ok(())
    }
}

impl Version {
    pub fn has_long_keys(&self) -> bool {
        let mut slices = self.runs.iter().flat_map(|run| &run.slices);
        slices.any(|slice| slice.after_place.is_some() || slice.segment.described.last_place.is_some())
    }

    /// Completes the keys of a version that was just decoded. Those that are damaged go to [`Self::unreadable`], so that
    /// other rows can still be exported.
    pub fn read_long_keys(&mut self, storage: &Storage) {
        for slice in self.runs.iter_mut().flat_map(|run| &mut run.slices) {
            let segment = slice.segment.clone();
            let mut whole = |prefix: &Arc<[u8]>, place| {
                segment.key_at(storage, place).unwrap_or_else(|error| {
                    tracing::warn!("a long key of the metadata cannot be read: {error}");
                    self.unreadable.push(prefix.clone());
                    prefix.clone()
                })
            };
            if let Some(place) = segment.described.last_place {
                let described = Description { last: whole(&segment.described.last, place), ..segment.described };
                slice.segment = Arc::new(Segment::new(segment.blob, described));
            }
            if let Some((prefix, place)) = slice.after.as_ref().zip(slice.after_place) {
                slice.after = Some(whole(prefix, place));
            }
        }
    }

    /// Fails if it is unknown which rows there are from `first` to `last`, both included.
    pub fn check_readable(&self, first: &[u8], last: &[u8]) -> Result<(), KvError> {
        let overlaps = |prefix: &Arc<[u8]>| **prefix <= *last && (*first <= **prefix || first.starts_with(prefix));
        match self.unreadable.iter().any(overlaps) {
            true => Err(super::damaged("a long key at which a segment begins or ends cannot be read")),
            false => Ok(()),
        }
    }

    pub fn check_all_readable(&self) -> Result<(), KvError> {
        self.check_readable(&[], &[u8::MAX])
    }
}
