//! Object classes: methods that run on the OSD, next to the object's data, and that clients call by name (`CALL`).
//!
//! A class is an entry in a static table. Its methods are plain functions on a [`ClsContext`], which the OSD implements.
//! Their changes become part of the op vector's transaction.
//!
//! Start at [`find`]. Each class is a file of its own.
//!
//! Invariants:
//! - A method depends only on its input and the context: it has no clock, randomness or state of its own.
//! - As in Ceph, a method sees data, attributes and omap as they were before the op vector, but existence and size as
//!   earlier ops of the vector left them.
//! - A method that reads or writes without being flagged for it fails with EIO.

#![forbid(unsafe_code)]

use bytes::Bytes;
use denc::{ByteStr, Decode, DecodeError, Decoder, Encoder};
use sorted::SortedMap;
use types::errno::EINVAL;
use types::{EntityAddr, EntityInst, EntityName, SnapId, UTime, Uuid};

#[cfg(test)]
mod corpus;
mod hello;
mod journal;
mod lock;
mod numops;
pub mod rbd;
#[cfg(test)]
mod recorded;
mod records;
mod refcount;
pub mod testing;
mod version;

pub use journal::{Client as JournalClient, Tag as JournalTag};

/// A positive number of `types::errno`.
pub type Errno = i32;
pub type Result<T> = std::result::Result<T, Errno>;

/// The object that a method works on, and its caller. Attributes have the names that clients use.
pub trait ClsContext {
    /// The wall-clock time of this op.
    fn now(&self) -> UTime;
    /// The caller (Ceph: `cls_get_request_origin`).
    fn origin(&self) -> EntityInst;
    /// The caller's feature bits.
    fn features(&self) -> u64;
    /// Bytes that are unique to this op, for tags and UUIDs.
    fn unique(&self) -> [u8; 18];

    /// Size and modification time; ENOENT if the object does not exist.
    fn stat(&mut self) -> Result<(u64, UTime)>;
    /// Up to `len` bytes, or all if 0. Empty if the object does not exist.
    fn read(&mut self, off: u64, len: u64) -> Result<Bytes>;
    /// ENODATA if there is no such attribute, ENOENT if the object does not exist.
    fn xattr(&mut self, name: &[u8]) -> Result<Bytes>;
    fn xattrs(&mut self) -> Result<SortedMap<ByteStr, Bytes>>;
    /// ENOENT if there is no such key.
    fn omap_value(&mut self, key: &[u8]) -> Result<Bytes>;
    /// At most `max` pairs whose keys are greater than `after` and start with `prefix`, and whether there are more.
    fn omap_values(&mut self, after: &[u8], prefix: &[u8], max: u64) -> Result<(Vec<(ByteStr, Bytes)>, bool)>;
    fn omap_header(&mut self) -> Result<Bytes>;
    /// Who watches the object.
    fn watchers(&mut self) -> Result<Vec<(EntityName, EntityAddr)>>;
    /// The newest snapshot that a writer of this object has sent; ENOENT if the object does not exist.
    fn snapset_seq(&mut self) -> Result<SnapId>;

    /// EEXIST if `exclusive` and the object exists.
    fn create(&mut self, exclusive: bool) -> Result<()>;
    fn remove(&mut self) -> Result<()>;
    fn write(&mut self, off: u64, data: Bytes) -> Result<()>;
    fn write_full(&mut self, data: Bytes) -> Result<()>;
    fn truncate(&mut self, size: u64) -> Result<()>;
    fn set_xattr(&mut self, name: &[u8], value: Bytes) -> Result<()>;
    fn rm_xattr(&mut self, name: &[u8]) -> Result<()>;
    fn omap_set(&mut self, pairs: SortedMap<ByteStr, Bytes>) -> Result<()>;
    fn omap_rm(&mut self, keys: Vec<ByteStr>) -> Result<()>;
    fn omap_clear(&mut self) -> Result<()>;
    fn omap_set_header(&mut self, header: Bytes) -> Result<()>;
}

/// `CLS_METHOD_RD`, `CLS_METHOD_WR`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flags {
    Rd,
    Wr,
    RdWr,
}

impl Flags {
    pub fn reads(self) -> bool {
        self != Self::Wr
    }

    pub fn writes(self) -> bool {
        self != Self::Rd
    }
}

/// Runs a method. Its output in the encoder goes to the client even if it fails. The value is the op's result, 0 or
/// positive.
pub type MethodFn = fn(&mut dyn ClsContext, Bytes, &mut Encoder) -> Result<i32>;

pub struct Method {
    pub name: &'static str,
    pub flags: Flags,
    pub call: MethodFn,
}

impl Method {
    const fn rd(name: &'static str, call: MethodFn) -> Self {
        Self { name, flags: Flags::Rd, call }
    }

    const fn wr(name: &'static str, call: MethodFn) -> Self {
        Self { name, flags: Flags::Wr, call }
    }

    const fn rw(name: &'static str, call: MethodFn) -> Self {
        Self { name, flags: Flags::RdWr, call }
    }
}

/// A filter for listings (`PGNLS_FILTER`): selects objects by the value of an attribute.
pub struct Filter {
    pub name: &'static str,
    /// Decodes the filter's parameters: the attribute's name as stored, and the value that it must have.
    pub init: fn(&mut Decoder) -> Result<XattrEquals>,
}

/// Matches objects whose attribute has exactly this value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct XattrEquals {
    pub xattr: ByteStr,
    pub value: ByteStr,
}

pub struct Class {
    pub name: &'static str,
    pub methods: &'static [Method],
    pub filters: &'static [Filter],
}

impl Class {
    pub fn method(&self, name: &[u8]) -> Option<&'static Method> {
        self.methods.iter().find(|m| m.name.as_bytes() == name)
    }

    pub fn filter(&self, name: &[u8]) -> Option<&'static Filter> {
        self.filters.iter().find(|f| f.name.as_bytes() == name)
    }
}

pub const CLASSES: &[&Class] =
    &[&hello::CLASS, &journal::CLASS, &lock::CLASS, &numops::CLASS, &rbd::CLASS, &refcount::CLASS, &version::CLASS];

/// The class with this name, if it exists.
pub fn find(name: &[u8]) -> Option<&'static Class> {
    CLASSES.iter().find(|c| c.name.as_bytes() == name).copied()
}

/// The names of the classes in a list such as `osd_class_default_list`: names with blanks between them, or `*` for all.
pub fn listed(list: &str) -> Vec<&'static str> {
    let is_listed = |class: &&str| list.split_whitespace().any(|name| name == *class || name == "*");
    CLASSES.iter().map(|class| class.name).filter(is_listed).collect()
}

/// Decodes a method's input. Trailing bytes are ignored, as in Ceph.
fn input<T: Decode>(bytes: Bytes) -> Result<T> {
    args(bytes, |d| d.get())
}

/// Decodes a method's input field by field, for inputs that have fewer fields from older clients.
fn args<T>(bytes: Bytes, read: impl FnOnce(&mut Decoder) -> std::result::Result<T, DecodeError>) -> Result<T> {
    read(&mut Decoder::new(bytes)).map_err(|_| EINVAL)
}

/// A new UUID.
fn uuid(ctx: &dyn ClsContext) -> ByteStr {
    let unique = ctx.unique();
    Uuid::from_random(unique[..16].try_into().expect("16 of 18 bytes")).to_string().into()
}
