//! Changes to parts of an attribute's value.

use bytes::Bytes;
use denc::{Decode, unframed};

/// Replaces the bytes `old` by `new`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Splice {
    /// The offset in the value before any splice.
    pub at: u32,
    pub old: Bytes,
    pub new: Bytes,
}

unframed! { Splice; at: u32, old: Bytes, new: Bytes }

impl Splice {
    /// Where the old bytes are.
    pub fn range(&self) -> std::ops::Range<usize> {
        self.at as usize..self.at as usize + self.old.len()
    }

    /// The encoded size.
    pub fn bytes(&self) -> usize {
        Self::MIN_SIZE + self.old.len() + self.new.len()
    }
}

/// The value after these splices. `None` unless they ascend without overlapping, and the value has all their old bytes.
///
/// If nobody else refers to the value, only the bytes behind a change of length are moved.
pub fn spliced(value: Bytes, splices: &[Splice]) -> Option<Bytes> {
    let is_found = |splice: &Splice| value.get(splice.range()) == Some(&splice.old);
    if !splices.iter().all(is_found) || !splices.is_sorted_by(|a, b| a.range().end <= b.range().start) {
        return None;
    }
    if splices.iter().all(|splice| splice.old == splice.new) {
        return Some(value);
    }
    let mut value = Vec::from(value);
    let growth: usize = splices.iter().map(|splice| splice.new.len().saturating_sub(splice.old.len())).sum();
    if value.capacity() - value.len() < growth {
        // Enough for further changes, but not twice the size: caches count only the length.
        value.reserve_exact(growth + value.len() / 64);
    }
    for splice in splices.iter().rev() {
        value.splice(splice.range(), splice.new.iter().copied());
    }
    Some(value.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(value: Bytes, splices: &[(u32, &'static str, &'static str)]) -> Option<Bytes> {
        let splices = splices.iter().map(|(at, old, new)| Splice { at: *at, old: (*old).into(), new: (*new).into() });
        spliced(value, &splices.collect::<Vec<_>>())
    }

    #[test]
    fn offsets_refer_to_the_old_value_which_others_keep() {
        let value = Bytes::from(b"abcdefgh".to_vec());
        let new = apply(value.clone(), &[(0, "a", "XYZ"), (1, "bc", ""), (4, "e", "e"), (8, "", "!")]);
        assert_eq!((value, new.unwrap()), ("abcdefgh".into(), "XYZdefgh!".into()));
    }

    #[test]
    fn splices_that_do_not_fit_give_no_value() {
        for wrong in [
            &[(1, "a", "x")][..],
            &[(1, "a", "a")],
            &[(2, "cd", "")],
            &[(4, "", "x")],
            &[(u32::MAX, "a", "")],
            &[(0, "ab", ""), (1, "b", "")],
            &[(1, "b", ""), (0, "a", "")],
        ] {
            assert_eq!(apply("abc".into(), wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_value_that_grows_is_seldom_copied() {
        let (mut value, mut moves) = (Bytes::from(vec![0; 100_000]), 0);
        for _ in 0..1000 {
            let before = value.as_ptr();
            value = apply(value, &[(99_000, "", "sixteen letters.")]).unwrap();
            moves += usize::from(value.as_ptr() != before);
        }
        assert!(moves <= 10, "{moves}");
    }

    #[test]
    fn the_encoding_is_the_offset_and_then_the_old_and_the_new_bytes() {
        let splice = Splice { at: 258, old: "ab".into(), new: "c".into() };
        let encoded = Bytes::from_static(b"\x02\x01\0\0\x02\0\0\0ab\x01\0\0\0c");
        assert_eq!((denc::to_bytes(&splice, 0), splice.bytes()), (encoded.clone(), encoded.len()));
        assert_eq!(denc::from_bytes::<Splice>(encoded).unwrap(), splice);
    }
}
