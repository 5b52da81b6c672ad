//! Silent corruption of the model store: unreadable or changed metadata, missing objects, lost and misdirected writes.
//!
//! Corruption that causes read errors may affect any copy. Corruption that no checksum detects affects only copies that
//! clients do not read; scrubs must find it.

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead, Transaction, TxOp};
use sorted::SortedSet;
use types::{GHObject, ObjectInfo, object_flag};

use crate::rng::Rng;

type Name = (Coll, GHObject);

/// What may happen to each object.
pub type Allowed<'a> = &'a dyn Fn(Coll, &GHObject) -> Damage;

/// What may happen to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    None,
    /// Only what causes read errors.
    Unreadable,
    /// Also an info that cannot be decoded, which any access detects.
    Undecodable,
    /// Only what recovery could pass on: they lose their second half, or their snapset cannot be decoded.
    Flawed,
    /// Only other data or omaps, which have valid checksums but contradict a digest in their info.
    WrongDigest,
    /// Also what no read detects.
    Any,
}

/// The numbers of some kinds of damage.
const TRUNCATED: u64 = 9;
const BAD_INFO: u64 = 6;
const BAD_SNAPSET: u64 = 12;
const WRONG_DATA: u64 = 13;
const WRONG_OMAP_HEADER: u64 = 3;

/// The corrupt objects of a disk.
#[derive(Debug, Default)]
pub struct CorruptObjects {
    /// Objects that differ from what was last written.
    names: SortedSet<Name>,
    /// An earlier version of an object, to simulate lost writes.
    earlier: Option<(Name, Transaction)>,
}

impl CorruptObjects {
    pub fn has(&self, coll: Coll, oid: &GHObject) -> bool {
        // Splits and merges move objects between PGs.
        self.names.iter().any(|(c, o)| o == oid && matches!(c, Coll::Pg(_)) == matches!(coll, Coll::Pg(_)))
    }

    fn has_family_of(&self, coll: Coll, oid: &GHObject) -> bool {
        self.names.iter().any(|(c, o)| *c == coll && o.hobj.is_same_family(&oid.hobj))
    }

    /// Follows the effect of a transaction: it may overwrite corrupt objects, or copy them.
    pub fn note(&mut self, txn: &Transaction) {
        if self.names.is_empty() {
            return;
        }
        for op in &txn.ops {
            match op {
                TxOp::Remove { coll, oid } => drop(self.names.remove(&(*coll, oid.clone()))),
                TxOp::MoveRename { coll, oid, dest_coll, dest } => {
                    match self.names.remove(&(*coll, oid.clone())) {
                        true => self.names.insert((*dest_coll, dest.clone())),
                        false => self.names.remove(&(*dest_coll, dest.clone())),
                    };
                }
                TxOp::Clone { coll, oid, dest } | TxOp::CloneRange { coll, oid, dest, .. } if self.has(*coll, oid) => {
                    self.names.insert((*coll, dest.clone()));
                }
                // A write to an object with a missing clone or head creates that without its previous contents.
                TxOp::SetAttrs { coll, oid, .. } if self.has_family_of(*coll, oid) => {
                    self.names.insert((*coll, oid.clone()));
                }
                _ => {}
            }
        }
    }

    /// Corrupts a random object in both `stores`, which represent the same disk. Returns a description.
    pub fn corrupt(&mut self, stores: [&mut MemStore; 2], rng: &mut Rng, allowed: Allowed) -> Option<String> {
        let [now, durable] = stores;
        let (coll, oid) = any(now, rng)?;
        if !exists(durable, coll, &oid) {
            return None;
        }
        let is_empty = now.stat(coll, &oid).is_ok_and(|stat| stat.is_some_and(|stat| stat.size == 0));
        let kind = match allowed(coll, &oid) {
            Damage::None => return None,
            Damage::Unreadable => rng.below(2),
            Damage::Undecodable => *rng.pick(&[0, 1, BAD_INFO]),
            Damage::Flawed => *rng.pick(&[TRUNCATED, BAD_SNAPSET]),
            Damage::WrongDigest => {
                let kinds = [(object_flag::DATA_DIGEST, WRONG_DATA), (object_flag::OMAP_DIGEST, WRONG_OMAP_HEADER)];
                let (flag, kind) = *rng.pick(&kinds);
                let info: ObjectInfo = denc::from_bytes(now.attr(coll, &oid, b"_").ok()??).ok()?;
                info.test_flag(flag).then_some(kind)?
            }
            Damage::Any => rng.below(13),
        };
        let mut each = |f: &dyn Fn(&mut MemStore)| [&mut *now, &mut *durable].into_iter().for_each(f);
        let what = match kind {
            // An empty object has no blocks.
            0 | WRONG_DATA if is_empty => return None,
            0 => {
                each(&|s| s.make_data_unreadable(coll, &oid).expect(EXISTS));
                "its data cannot be read"
            }
            1 => {
                each(&|s| s.make_omap_unreadable(coll, &oid).expect(EXISTS));
                "its omap cannot be read"
            }
            kind => {
                let (txn, what) = self.corrupt_silently(now, coll, &oid, kind, rng)?;
                [now, durable].into_iter().for_each(|s| s.apply_in_place(&txn).expect(EXISTS));
                what
            }
        };
        self.names.insert((coll, oid.clone()));
        Some(format!("{coll} {oid}: {what}"))
    }

    /// A change that no checksum detects.
    fn corrupt_silently(
        &mut self,
        store: &MemStore,
        coll: Coll,
        oid: &GHObject,
        kind: u64,
        rng: &mut Rng,
    ) -> Option<(Transaction, &'static str)> {
        let mut txn = Transaction::new();
        let oid = oid.clone();
        let attrs = |name: &'static str, value: &'static [u8]| TxOp::SetAttrs {
            coll,
            oid: oid.clone(),
            attrs: [(name.into(), Bytes::from_static(value))].into(),
        };
        let what = match kind {
            2 => {
                let (keys, _) = store.omap_range(coll, &oid, None, 100).ok()?;
                let key = keys.get(rng.below(keys.len() as u64) as usize)?.0.clone();
                txn.push(match rng.percent(50) {
                    true => TxOp::OmapRm { coll, oid, keys: vec![key] },
                    false => TxOp::OmapSet { coll, oid, keys: [(key, Bytes::from_static(b"broken"))].into() },
                });
                "an omap key is lost or changed"
            }
            WRONG_OMAP_HEADER => {
                txn.push(TxOp::OmapSetHeader { coll, oid, header: Bytes::from_static(b"broken") });
                "the omap header has changed"
            }
            4 => {
                txn.push(attrs("_guard", b"broken"));
                "an attribute has changed"
            }
            5 => {
                txn.push(attrs("_broken", b"attribute"));
                "it has an additional attribute"
            }
            BAD_INFO | BAD_SNAPSET => {
                let name = if kind == BAD_INFO { "_" } else { "snapset" };
                txn.push(attrs(name, b"broken"));
                "its object info or snapset is malformed"
            }
            7 => {
                let name = *rng.pick(&["_", "snapset"]);
                txn.push(TxOp::RmAttr { coll, oid, name: name.into() });
                "its object info or snapset is lost"
            }
            8 => {
                txn.push(TxOp::Remove { coll, oid });
                "it is lost"
            }
            TRUNCATED => {
                let size = store.stat(coll, &oid).ok()??.size;
                txn.push(TxOp::Truncate { coll, oid, size: size / 2 });
                "it is truncated"
            }
            WRONG_DATA => {
                let off = rng.below(store.stat(coll, &oid).ok()??.size);
                let byte = store.read(coll, &oid, off, 1).ok()??[0].wrapping_add(1);
                txn.push(TxOp::Write { coll, oid, off, data: vec![byte].into(), fadvise: 0 });
                "a byte of its data has changed"
            }
            10 => {
                let (before, old) = self.earlier.replace(((coll, oid.clone()), content(store, coll, &oid)?))?;
                // Only writes to this object are lost. Others that were committed with them are not.
                if !exists(store, before.0, &before.1) || before != (coll, oid) {
                    return None;
                }
                txn.append(old);
                "its last writes are lost"
            }
            _ => {
                let other = any(store, rng).filter(|(c, o)| *c == coll && *o != oid)?;
                txn.append(renamed(content(store, coll, &other.1)?, &oid));
                "it was overwritten with another object"
            }
        };
        Some((txn, what))
    }
}

const EXISTS: &str = "the object exists";

/// A random object of a random PG.
fn any(store: &MemStore, rng: &mut Rng) -> Option<Name> {
    let pgs: Vec<Coll> = store.collections().into_iter().filter(|c| matches!(c, Coll::Pg(_))).collect();
    let coll = *pgs.get(rng.below(pgs.len().max(1) as u64) as usize)?;
    let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).ok()?;
    let all: Vec<GHObject> = all.into_iter().filter(|o| !o.is_pgmeta()).collect();
    Some((coll, all.get(rng.below(all.len().max(1) as u64) as usize)?.clone()))
}

/// Whether an object has got an info or snapset that cannot be decoded.
pub(crate) fn is_malformed(store: &dyn ObjectRead, coll: Coll, oid: &GHObject) -> bool {
    ["_", "snapset"]
        .iter()
        .any(|name| store.attr(coll, oid, name.as_bytes()) == Ok(Some(Bytes::from_static(b"broken"))))
}

fn exists(store: &MemStore, coll: Coll, oid: &GHObject) -> bool {
    store.stat(coll, oid).is_ok_and(|stat| stat.is_some())
}

/// A transaction that recreates an object with its current contents.
fn content(store: &MemStore, coll: Coll, oid: &GHObject) -> Option<Transaction> {
    let oid = oid.clone();
    let data = store.read(coll, &oid, 0, u64::MAX).ok()??;
    let attrs = store.attrs(coll, &oid).ok()??;
    let header = store.omap_header(coll, &oid).ok()?;
    let keys = store.whole_omap(coll, &oid).ok()?;
    let mut txn = Transaction::new();
    txn.push(TxOp::Remove { coll, oid: oid.clone() });
    txn.push(TxOp::Write { coll, oid: oid.clone(), off: 0, data, fadvise: 0 });
    txn.push(TxOp::SetAttrs { coll, oid: oid.clone(), attrs });
    txn.push(TxOp::OmapSetHeader { coll, oid: oid.clone(), header });
    txn.push(TxOp::OmapSet { coll, oid, keys: keys.into_iter().collect() });
    Some(txn)
}

/// The same transaction for another object.
fn renamed(mut txn: Transaction, to: &GHObject) -> Transaction {
    for op in &mut txn.ops {
        match op {
            TxOp::Remove { oid, .. }
            | TxOp::Write { oid, .. }
            | TxOp::SetAttrs { oid, .. }
            | TxOp::OmapSetHeader { oid, .. }
            | TxOp::OmapSet { oid, .. } => *oid = to.clone(),
            _ => {}
        }
    }
    txn
}
