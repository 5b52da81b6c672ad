//! The compressed extents that were decompressed last, for clients that read an object in pieces smaller than these.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use crate::extent::Extent;

/// How many extents are kept, of 128 KiB at most.
const KEPT: usize = 8;

/// An extent is recognised by its address in memory. Its description would not do: the next extent in the same place can have
/// the same checksums, as data does that includes its own.
type Entry = (Arc<Extent>, Arc<[u8]>);

#[derive(Debug, Default)]
pub struct Unpacked(Mutex<VecDeque<Entry>>);

impl Unpacked {
    pub fn get(&self, extent: &Arc<Extent>) -> Option<Arc<[u8]>> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.iter().find(|(known, _)| Arc::ptr_eq(known, extent)).map(|(_, data)| data.clone())
    }

    pub fn put(&self, extent: &Arc<Extent>, data: Arc<[u8]>) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.truncate(KEPT - 1);
        kept.push_front((extent.clone(), data));
    }
}
