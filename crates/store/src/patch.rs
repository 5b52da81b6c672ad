//! A large attribute as a *base*, which has a row of its own, and a small patch in the onode.
//!
//! Every write logs its object's onode. The snapset of an object with a hundred clones can take 80 KiB, of which a write
//! changes a few bytes.
//!
//! A patch always leads from the base to the present value, so two rows are enough to read it. Patches grow with every
//! change; one that would become too large is replaced by a new base.

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use memchr::memmem;
use os::Splice;

/// Smaller attributes stay in the onode: a base costs another look-up if the object is not in memory.
pub const LARGE_ATTRIBUTE: usize = 4 << 10;

/// After a difference, two values agree again where they have this many bytes in common, …
const ANCHOR: usize = 32;
/// … which are searched for in so many bytes of the old one.
const WINDOW: usize = 4 << 10;
/// The encoded size of a [`Kept`].
const KEPT_BYTES: usize = 12;

/// The key of a base's row.
pub fn base_key(id: u64) -> [u8; 8] {
    id.to_be_bytes()
}

/// The largest patch for a value. If a change adds 32 bytes to a patch, this logs the least for patches and bases together.
fn patch_bytes_max(value: &[u8]) -> usize {
    8 * value.len().isqrt()
}

/// What makes an attribute's value from its base.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patch {
    /// The number of the base, which belongs to this attribute alone.
    pub base: u64,
    base_len: usize,
    /// In ascending order and without overlaps, in the value and in the base.
    kept: Vec<Kept>,
    /// All other bytes of the value.
    rest: Bytes,
}

/// Bytes that a value has in common with an older one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Kept {
    at: usize,
    old_at: usize,
    len: usize,
}

impl Kept {
    /// The part of it that was itself kept from an even older value.
    fn through(self, older: Self) -> Option<Self> {
        let (start, end) = (self.old_at.max(older.at), (self.old_at + self.len).min(older.at + older.len));
        (start + KEPT_BYTES < end).then(|| Self {
            at: self.at + (start - self.old_at),
            old_at: older.old_at + (start - older.at),
            len: end - start,
        })
    }
}

impl Patch {
    /// For a value that is the same as its base.
    pub fn empty(base: u64, value: &[u8]) -> Self {
        Self {
            base,
            base_len: value.len(),
            kept: vec![Kept { at: 0, old_at: 0, len: value.len() }],
            rest: Bytes::new(),
        }
    }

    /// The patch for `new`, if this is the one for `old`. `None` if it is not worth keeping the base.
    pub fn updated(&self, old: &[u8], new: &[u8]) -> Option<Self> {
        self.keeping(common_parts(old, new, patch_bytes_max(new))?, new)
    }

    /// The same if `splices` have made `new` from a value of `old_len` bytes.
    pub fn spliced(&self, old_len: usize, splices: &[Splice], new: &[u8]) -> Option<Self> {
        let (mut common, mut at, mut old_at) = (Vec::new(), 0, 0);
        for splice in splices.iter().filter(|splice| splice.old != splice.new) {
            let len = splice.range().start - old_at;
            common.push(Kept { at, old_at, len });
            (at, old_at) = (at + len + splice.new.len(), splice.range().end);
        }
        common.push(Kept { at, old_at, len: old_len - old_at });
        self.keeping(common, new)
    }

    /// The patch for a value that has these parts in common with ours.
    fn keeping(&self, common: Vec<Kept>, new: &[u8]) -> Option<Self> {
        if new.len() < LARGE_ATTRIBUTE.max(self.base_len / 2) {
            return None;
        }
        let from_base = |part: Kept| self.kept.iter().filter_map(move |older| part.through(*older));
        let kept: Vec<Kept> = common.into_iter().flat_map(from_base).collect();
        let rest_len = new.len() - kept.iter().map(|part| part.len).sum::<usize>();
        if kept.len() * KEPT_BYTES + rest_len > patch_bytes_max(new) {
            return None;
        }
        let (mut rest, mut done) = (Vec::with_capacity(rest_len), 0);
        for part in &kept {
            rest.extend_from_slice(&new[done..part.at]);
            done = part.at + part.len;
        }
        rest.extend_from_slice(&new[done..]);
        Some(Self { kept, rest: rest.into(), ..*self })
    }

    /// The value; `None` if the patch cannot be for this base.
    pub fn apply(&self, base: &[u8]) -> Option<Bytes> {
        let kept_len: usize = self.kept.iter().map(|part| part.len).sum();
        if base.len() != self.base_len || kept_len > base.len() {
            return None;
        }
        let mut value = Vec::with_capacity(kept_len + self.rest.len());
        let (mut rest, mut base_done) = (&self.rest[..], 0);
        for part in &self.kept {
            value.extend_from_slice(rest.split_off(..part.at.checked_sub(value.len())?)?);
            if part.old_at < base_done {
                return None;
            }
            base_done = part.old_at.checked_add(part.len)?;
            value.extend_from_slice(base.get(part.old_at..base_done)?);
        }
        value.extend_from_slice(rest);
        Some(value.into())
    }

    /// Approximate memory use.
    pub fn mem_bytes(&self) -> usize {
        size_of::<Self>() + self.kept.capacity() * size_of::<Kept>() + self.rest.len()
    }
}

/// What `new` has of `old`, in the same order. Gives up when the differences take more than `bytes_max`.
fn common_parts(old: &[u8], new: &[u8], bytes_max: usize) -> Option<Vec<Kept>> {
    let mut parts = Vec::new();
    let (mut old_done, mut done, mut at, mut cost) = (0, 0, 0, 0);
    while let Some(anchor) = new.get(at..at + ANCHOR) {
        if cost + (at - done) > bytes_max {
            return None;
        }
        let Some(skipped) = memmem::find(&old[old_done..old.len().min(old_done + WINDOW)], anchor) else {
            at += ANCHOR / 2;
            continue;
        };
        let old_at = old_done + skipped;
        let backwards = old[old_done..old_at].iter().rev().zip(new[done..at].iter().rev());
        let before = backwards.take_while(|(a, b)| a == b).count();
        let len = before + common_prefix(&old[old_at..], &new[at..]);
        let part = Kept { at: at - before, old_at: old_at - before, len };
        cost += KEPT_BYTES + (part.at - done);
        (old_done, done) = (part.old_at + len, part.at + len);
        at = done;
        parts.push(part);
    }
    Some(parts)
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    const STEP: usize = 256;
    let whole = STEP * a.as_chunks::<STEP>().0.iter().zip(b.as_chunks::<STEP>().0).take_while(|(a, b)| a == b).count();
    whole + a[whole..].iter().zip(&b[whole..]).take_while(|(a, b)| a == b).count()
}

impl Encode for Patch {
    fn encode(&self, e: &mut Encoder) {
        e.u64(self.base);
        e.u32(self.base_len as u32);
        e.u32(self.kept.len() as u32);
        self.kept.iter().flat_map(|part| [part.at, part.old_at, part.len]).for_each(|n| e.u32(n as u32));
        e.put(&self.rest);
    }
}

impl Decode for Patch {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let (base, base_len, count) = (d.u64()?, d.u32()? as usize, d.count(KEPT_BYTES)?);
        let mut number = || d.u32().map(|n| n as usize);
        let kept = (0..count).map(|_| Ok(Kept { at: number()?, old_at: number()?, len: number()? }));
        let kept = kept.collect::<Result<_, DecodeError>>()?;
        // A slice would keep the onode's whole row alive.
        Ok(Self { base, base_len, kept, rest: Bytes::copy_from_slice(&d.blob()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers below `n`, the same in every run.
    fn random(seed: u64) -> impl FnMut(usize) -> usize {
        let mut state = seed;
        move |n| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % n
        }
    }

    #[test]
    fn patches_give_the_value_after_any_changes_even_if_it_repeats_itself() {
        for (seed, letters) in [1, 2, 3, 256].into_iter().enumerate() {
            let (mut below, mut patched) = (random(seed as u64), 0);
            let mut base: Vec<u8> = (0..20_000).map(|_| below(letters) as u8).collect();
            let (mut value, mut patch) = (base.clone(), Patch::empty(7, &base));
            for _ in 0..2000 {
                let mut new = value.clone();
                for _ in 0..below(4) {
                    let at = [0, new.len(), below(new.len()), below(new.len())][below(4)];
                    let removed = at..new.len().min(at + below(40));
                    let added: Vec<u8> = (0..below(30)).map(|_| below(letters) as u8).collect();
                    new.splice(removed, added);
                }
                patch = patch.updated(&value, &new).inspect(|_| patched += 1).unwrap_or_else(|| {
                    base.clone_from(&new);
                    Patch::empty(7, &base)
                });
                let stored = denc::to_bytes(&patch, 0);
                assert!(stored.len() <= patch_bytes_max(&new) + 20);
                assert!(denc::from_bytes::<Patch>(stored).unwrap().apply(&base).unwrap() == new, "seed {seed}");
                value = new;
            }
            assert!(patched > 1800, "seed {seed}: {patched}");
        }
    }

    #[test]
    fn a_value_that_has_become_much_smaller_or_quite_different_gets_no_patch() {
        let mut below = random(1);
        let [old, other] = [(); 2].map(|()| (0..9000).map(|_| below(256) as u8).collect::<Vec<_>>());
        let patch = Patch::empty(1, &old);
        assert_eq!(patch.updated(&old, &old), Some(patch.clone()));
        assert_eq!([4500, 4499].map(|len| patch.updated(&old, &old[..len]).is_some()), [true, false]);
        assert_eq!(patch.updated(&old, &other), None);
    }

    #[test]
    fn a_stored_patch_is_read_and_one_that_does_not_fit_its_base_gives_no_value() {
        let patched = |parts: [u32; 6]| {
            let numbers = [9, 0, 8, 2].into_iter().chain(parts).chain([3]).flat_map(u32::to_le_bytes);
            denc::from_bytes::<Patch>(numbers.chain(*b"XYZ").collect::<Bytes>()).unwrap().apply(b"abcdefgh")
        };
        assert_eq!(patched([1, 0, 2, 4, 5, 3]).unwrap(), "XabYfghZ");
        for wrong in [[1, 0, 2, 4, 5, 4], [1, 0, 2, 2, 5, 3], [1, 0, 2, 9, 5, 3], [1, 0, 2, 4, 1, 3]] {
            assert_eq!(patched(wrong), None, "{wrong:?}");
        }
    }
}
