//! Data that was compressed before its transaction was submitted.
//!
//! It is found by the address and length of the plain data, but only while its [`Payload`]s exist: until then, those
//! bytes can neither change nor be freed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use os::{Compression, Payload};

use crate::pack::Packed;

/// All that compressed data depends on, apart from the plain data.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Parameters {
    pub how: Compression,
    pub off_in_chunk: u64,
    pub piece_size: u64,
}

#[derive(Debug)]
struct Entry {
    owner: Weak<[Payload]>,
    parameters: Parameters,
    packed: Packed,
}

type Key = (usize, usize);

#[derive(Debug, Default)]
pub struct Precompressed(Mutex<BTreeMap<Key, Entry>>);

fn key(data: &[u8]) -> Key {
    (data.as_ptr().addr(), data.len())
}

impl Precompressed {
    /// Keeps the result for `payloads[i]`.
    pub fn insert(&self, payloads: &Arc<[Payload]>, i: usize, parameters: Parameters, packed: Packed) {
        self.lock().insert(key(&payloads[i].data), Entry { owner: Arc::downgrade(payloads), parameters, packed });
    }

    pub fn take(&self, data: &[u8], parameters: &Parameters) -> Option<Packed> {
        let entry = self.lock().remove(&key(data))?;
        (entry.owner.strong_count() > 0 && entry.parameters == *parameters).then_some(entry.packed)
    }

    /// Frees the results for writes that did not take place.
    pub fn drop_unused(&self) {
        self.lock().retain(|_, entry| entry.owner.strong_count() > 0);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
