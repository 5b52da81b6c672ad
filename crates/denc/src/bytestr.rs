//! Strings as in Ceph: arbitrary bytes, compared as bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use triomphe::ThinArc;

/// Ceph's `std::string` for strings that clients choose: object names, keys, namespaces, attribute names. They need not
/// be UTF-8. Clones share the bytes. It is a single pointer, because logs and missing sets have millions of them.
#[derive(Clone, Default)]
pub struct ByteStr(
    /// `None` if and only if it is empty, as most keys and namespaces are. These then need no reference count, and are
    /// compared without a call.
    Option<ThinArc<(), u8>>,
);

impl ByteStr {
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |shared| &shared.slice)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.as_bytes().len()
    }

    /// The text for messages, with invalid UTF-8 replaced.
    pub fn to_string_lossy(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.as_bytes())
    }
}

impl From<&str> for ByteStr {
    fn from(s: &str) -> Self {
        Self::from(s.as_bytes())
    }
}

impl From<String> for ByteStr {
    fn from(s: String) -> Self {
        Self::from(s.as_bytes())
    }
}

impl From<&[u8]> for ByteStr {
    #[inline]
    fn from(s: &[u8]) -> Self {
        Self((!s.is_empty()).then(|| ThinArc::from_header_and_slice((), s)))
    }
}

impl From<Vec<u8>> for ByteStr {
    fn from(s: Vec<u8>) -> Self {
        Self::from(s.as_slice())
    }
}

impl PartialEq for ByteStr {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(a), Some(b)) => a.ptr() == b.ptr() || a.slice == b.slice,
            (a, b) => a.is_none() && b.is_none(),
        }
    }
}

impl Eq for ByteStr {}

impl Ord for ByteStr {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (Some(a), Some(b)) => a.slice.cmp(&b.slice),
            (a, b) => a.is_some().cmp(&b.is_some()),
        }
    }
}

impl PartialOrd for ByteStr {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// As that of `[u8]`, which [`Borrow`] requires.
impl Hash for ByteStr {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl PartialEq<str> for ByteStr {
    fn eq(&self, other: &str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl PartialEq<&str> for ByteStr {
    fn eq(&self, other: &&str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

/// For lookups with `&[u8]` in maps whose keys are `ByteStr`.
impl Borrow<[u8]> for ByteStr {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl AsRef<[u8]> for ByteStr {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl fmt::Display for ByteStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_string_lossy())
    }
}

impl fmt::Debug for ByteStr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string_lossy())
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn strings_are_ordered_and_hashed_as_their_bytes() {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let cases: [&[u8]; 5] = [b"", b"\0", b"a", b"ab", b"b"];
        for a in cases {
            assert_eq!(hasher.hash_one(ByteStr::from(a)), hasher.hash_one(a));
            for b in cases {
                assert_eq!(ByteStr::from(a).cmp(&ByteStr::from(b)), a.cmp(b));
                assert_eq!(ByteStr::from(a) == ByteStr::from(b), a == b);
            }
        }
    }

    #[test]
    fn empty_strings_are_equal_however_they_were_made() {
        for empty in [ByteStr::from(""), ByteStr::from(String::new()), ByteStr::from(Vec::<u8>::new())] {
            assert_eq!(empty, ByteStr::default());
        }
    }
}
