//! The large snapsets that an OSD has decoded last. Recovery needs a snapset several times for each of its clones, and a large
//! one does not stay among a PG's contexts.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use types::SnapSet;

/// A few objects are recovered at once.
const SNAPSETS_MAX: usize = 4;
/// Smaller ones are decoded quickly, and would only displace others.
const BYTES_MIN: usize = 4096;

/// One for all PGs of the OSD. A snapset is found by its bytes, so none is ever outdated.
#[derive(Debug, Default)]
pub struct DecodedSnapsets(RefCell<VecDeque<(Bytes, Arc<SnapSet>)>>);

impl DecodedSnapsets {
    /// `None` if the bytes are damaged.
    pub(crate) fn decode(&self, raw: Bytes) -> Option<Arc<SnapSet>> {
        let mut known = self.0.borrow_mut();
        if let Some((_, set)) = known.iter().find(|(bytes, _)| *bytes == raw) {
            return Some(set.clone());
        }
        let set = Arc::new(denc::from_bytes::<SnapSet>(raw.clone()).ok()?);
        if raw.len() >= BYTES_MIN {
            known.truncate(SNAPSETS_MAX - 1);
            known.push_front((raw, set.clone()));
        }
        Some(set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapset_is_decoded_once_until_others_displace_it() {
        let all = DecodedSnapsets::default();
        let decode = |seq, clones| {
            let set = SnapSet { seq, clones: (0..clones).collect(), ..SnapSet::default() };
            let decoded = all.decode(denc::to_bytes(&set, types::features::ALL)).unwrap();
            assert_eq!(*decoded, set);
            decoded
        };
        let first = decode(0, 1000);
        (1..9).for_each(|seq| drop(decode(seq, 3)));
        assert!(Arc::ptr_eq(&first, &decode(0, 1000)));
        (1..=4).for_each(|seq| drop(decode(seq, 1000)));
        assert!(!Arc::ptr_eq(&first, &decode(0, 1000)));
    }
}
