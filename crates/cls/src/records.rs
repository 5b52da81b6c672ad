//! Records in an object's omap, one per key. Most classes store their data this way.
//!
//! The keys of one kind of record share a prefix; the rest of the key is the record's name.

use bytes::Bytes;
use denc::{ByteStr, Decode, Decoder, Encode, to_bytes};
use sorted::SortedMap;
use types::errno::{EIO, ENOENT};

use crate::{ClsContext, Result};

/// Records read at a time.
const PAGE: u64 = 1000;

/// The most records that one call lists, even if the client asks for more. Clients ask for 1024 at most, and continue
/// after the last one as long as they get as many as they asked for.
pub const LIST_MAX: u64 = 16_384;

/// Decodes a stored record. Trailing bytes are ignored, as in Ceph.
pub fn decode<T: Decode>(raw: Bytes) -> Result<T> {
    Decoder::new(raw).get().map_err(|_| EIO)
}

/// The record under `key`; ENOENT if there is none.
pub fn read<T: Decode>(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>) -> Result<T> {
    decode(ctx.omap_value(key.as_ref())?)
}

/// The record under `key`, if there is one.
pub fn find<T: Decode>(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>) -> Result<Option<T>> {
    match read(ctx, key) {
        Err(ENOENT) => Ok(None),
        found => found.map(Some),
    }
}

/// Whether `key` exists, even if its record does not decode.
pub fn exists(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>) -> Result<bool> {
    match ctx.omap_value(key.as_ref()) {
        Err(ENOENT) => Ok(false),
        found => found.map(|_| true),
    }
}

pub fn write<T: Encode + ?Sized>(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>, value: &T) -> Result<()> {
    let value = to_bytes(value, ctx.features());
    write_raw(ctx, key, value)
}

pub fn write_raw(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>, value: Bytes) -> Result<()> {
    ctx.omap_set([(ByteStr::from(key.as_ref()), value)].into())
}

/// Removes the record, if there is one.
pub fn remove(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>) -> Result<()> {
    match ctx.omap_rm(vec![key.as_ref().into()]) {
        Err(ENOENT) => Ok(()),
        removed => removed,
    }
}

/// Removes the record; ENOENT if there is none.
pub fn remove_existing(ctx: &mut dyn ClsContext, key: impl AsRef<[u8]>) -> Result<()> {
    ctx.omap_value(key.as_ref())?;
    remove(ctx, key)
}

pub fn key(prefix: &str, name: &ByteStr) -> Vec<u8> {
    [prefix.as_bytes(), name.as_bytes()].concat()
}

/// A key whose name is a number, such that keys sort by number.
pub fn number_key(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:016x}")
}

/// The number in a name that [`number_key`] made.
pub fn number(name: &ByteStr) -> Result<u64> {
    u64::from_str_radix(&name.to_string_lossy(), 16).map_err(|_| EIO)
}

/// Iterates over the records of one kind in the order of their names. It does not see changes made by the same op vector.
pub struct Cursor {
    prefix: Vec<u8>,
    last: ByteStr,
    page: std::vec::IntoIter<(ByteStr, Bytes)>,
    more: bool,
    page_len: u64,
}

impl Cursor {
    pub fn new(prefix: impl Into<Vec<u8>>) -> Self {
        Self::after(prefix, &ByteStr::default())
    }

    /// Starts after the record `name`, whether it exists or not.
    pub fn after(prefix: impl Into<Vec<u8>>, name: &ByteStr) -> Self {
        let prefix = prefix.into();
        let last = [&prefix[..], name.as_bytes()].concat().into();
        Self { prefix, last, page: Vec::new().into_iter(), more: true, page_len: PAGE }
    }

    /// Includes a record with an empty name. Ceph skips it, except for journal clients.
    pub fn from_unnamed(prefix: &str) -> Self {
        Self { last: ByteStr::default(), ..Self::new(prefix) }
    }

    /// The next record's name and value.
    pub fn next(&mut self, ctx: &mut dyn ClsContext) -> Result<Option<(ByteStr, Bytes)>> {
        if self.page.len() == 0 && self.more {
            let (page, more) = ctx.omap_values(self.last.as_bytes(), &self.prefix, self.page_len)?;
            if let Some((last, _)) = page.last() {
                self.last = last.clone();
            }
            self.more = more && !page.is_empty();
            self.page = page.into_iter();
        }
        let named = |(key, value): (ByteStr, Bytes)| (key.as_bytes()[self.prefix.len()..].into(), value);
        Ok(self.page.next().map(named))
    }

    /// The next record, decoded.
    pub fn next_as<T: Decode>(&mut self, ctx: &mut dyn ClsContext) -> Result<Option<(ByteStr, T)>> {
        match self.next(ctx)? {
            Some((name, raw)) => Ok(Some((name, decode(raw)?))),
            None => Ok(None),
        }
    }
}

/// Up to `max` records by name, starting after `after`.
pub fn list<T>(
    ctx: &mut dyn ClsContext,
    prefix: &str,
    after: &ByteStr,
    max: u64,
    read: impl Fn(Bytes) -> Result<T>,
) -> Result<SortedMap<ByteStr, T>> {
    take(ctx, Cursor::after(prefix, after), max, read)
}

/// Up to `max` records by name, starting at the cursor.
pub fn take<T>(
    ctx: &mut dyn ClsContext,
    mut records: Cursor,
    max: u64,
    read: impl Fn(Bytes) -> Result<T>,
) -> Result<SortedMap<ByteStr, T>> {
    // Records can be large, and all that is read counts towards the limit of a request.
    records.page_len = max.min(PAGE);
    let mut found = SortedMap::new();
    while (found.len() as u64) < max.min(LIST_MAX) {
        let Some((name, raw)) = records.next(ctx)? else { break };
        found.insert(name, read(raw)?);
    }
    Ok(found)
}
