//! Data that a worker reads before the node asks for it, so that the node need not.
//!
//! A worker knows what a client wants to read, but not whether the client may, nor what was written meanwhile. So the data
//! only replaces a read of the node itself, and only if the node has submitted nothing for that collection since the worker
//! has begun to read.

use bytes::Bytes;
use foldhash::HashMap;
use messages::{Body, Message};
use os::{Coll, ObjectRead, ReadThrough, Transaction};
use types::GHObject;
use types::osd_op::{OpArgs, op};

/// Larger reads are left to the node, which does not wait for them.
const LENGTH_MAX: u64 = 64 << 10;

/// A range of an object, and its data if that could be read at once.
#[derive(Debug)]
pub(crate) struct Ahead {
    coll: Coll,
    oid: GHObject,
    off: u64,
    len: u64,
    data: Bytes,
}

impl Ahead {
    /// Reads what a client's message asks for.
    pub fn of(msg: &Message, read: &mut dyn FnMut(Coll, &GHObject, u64, u64) -> Option<Bytes>) -> Option<Self> {
        let Body::MOSDOp(m) = &msg.body else { return None };
        let is_read = |o: &&types::OsdOp| o.op == op::READ;
        let OpArgs::Extent { offset: off, length: len, .. } = m.ops.iter().find(is_read)?.args else { return None };
        if !(1..=LENGTH_MAX).contains(&len) {
            return None;
        }
        let (coll, oid) = (Coll::Pg(m.pgid), GHObject::from(m.hobj.clone()));
        let data = read(coll, &oid, off, len)?;
        Some(Self { coll, oid, off, len, data })
    }

    fn get(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Bytes> {
        let is_this = off == self.off && len <= self.len && coll == self.coll && *oid == self.oid;
        // There is less only at the end of the object.
        is_this.then(|| self.data.slice(..self.data.len().min(len as usize)))
    }
}

/// When the node has changed each collection.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The number of transactions so far.
    submitted: u64,
    last: HashMap<Coll, u64>,
    /// For collections that are not in `last`.
    others: u64,
}

impl Changes {
    /// Otherwise those of deleted pools would stay.
    const COLLECTIONS_MAX: usize = 4096;

    pub fn note(&mut self, txn: &Transaction) {
        if self.last.len() >= Self::COLLECTIONS_MAX {
            self.last.clear();
            self.others = self.submitted;
        }
        self.submitted += 1;
        let mut before = None;
        for op in &txn.ops {
            let colls = op.colls();
            if before.replace(colls) != Some(colls) {
                self.last.insert(colls.0, self.submitted);
                colls.1.and_then(|other| self.last.insert(other, self.submitted));
            }
        }
    }

    pub fn submitted(&self) -> u64 {
        self.submitted
    }

    /// Whether data is current that was read when so many transactions had been submitted.
    pub fn allow(&self, ahead: &Ahead, submitted: u64) -> bool {
        *self.last.get(&ahead.coll).unwrap_or(&self.others) <= submitted
    }
}

/// The store as a node sees it while it handles a message for which a worker has read data.
pub(crate) struct WithAhead<'a> {
    pub store: &'a dyn ObjectRead,
    pub ahead: &'a Ahead,
}

impl ReadThrough for WithAhead<'_> {
    fn below(&self) -> &dyn ObjectRead {
        self.store
    }

    fn known(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Bytes> {
        self.ahead.get(coll, oid, off, len)
    }
}

#[cfg(test)]
mod tests {
    use messages::MOSDOp;
    use os::{MemStore, TxOp};
    use types::{HObject, OsdOp, PgId, SpgId};

    use super::*;

    fn object(seed: u32) -> (SpgId, Coll, HObject) {
        let pgid = SpgId::from(PgId::new(1, seed));
        (pgid, Coll::Pg(pgid), HObject { pool: 1, hash: seed, oid: "x".into(), ..HObject::default() })
    }

    fn write(store: &mut MemStore, changes: &mut Changes, seed: u32, data: &'static [u8]) {
        let (_, coll, hobj) = object(seed);
        let mut txn = Transaction::new();
        if !store.collection_exists(coll) {
            txn.push(TxOp::MkColl { coll, bits: 0 });
        }
        txn.push(TxOp::Write { coll, oid: hobj.into(), off: 0, data: data.into(), fadvise: 0 });
        store.apply(&txn).expect("a valid transaction");
        changes.note(&txn);
    }

    fn read_ahead(store: &MemStore, seed: u32, length: u64) -> Option<Ahead> {
        let (pgid, _, hobj) = object(seed);
        let args = OpArgs::Extent { offset: 1, length, truncate_size: 0, truncate_seq: 0 };
        let ops = vec![OsdOp { op: op::READ, args, ..OsdOp::default() }];
        let msg = Message::new(MOSDOp { pgid, hobj, ops, ..MOSDOp::default() });
        Ahead::of(&msg, &mut |coll, oid, off, len| store.try_read(coll, oid, off, len)?.ok()?)
    }

    #[test]
    fn data_read_ahead_is_used_until_its_collection_changes() {
        let (mut store, mut changes) = (MemStore::new(), Changes::default());
        write(&mut store, &mut changes, 0, b"before");
        write(&mut store, &mut changes, 1, b"other");
        let submitted = changes.submitted();
        let ahead = read_ahead(&store, 0, 100).expect("it is there");
        write(&mut store, &mut changes, 1, b"new");
        assert!(changes.allow(&ahead, submitted));
        write(&mut store, &mut changes, 0, b"after!");
        assert!(!changes.allow(&ahead, submitted));
        assert!(changes.allow(&read_ahead(&store, 0, 100).expect("it is there"), changes.submitted()));
        (2..5000).for_each(|seed| write(&mut store, &mut changes, seed, b"other"));
        assert!(changes.last.len() < 1000 && !changes.allow(&ahead, submitted));
    }

    #[test]
    fn only_the_range_that_was_read_is_replaced() {
        let (mut store, mut changes) = (MemStore::new(), Changes::default());
        write(&mut store, &mut changes, 0, b"before");
        let ahead = read_ahead(&store, 0, 3).expect("it is there");
        write(&mut store, &mut changes, 0, b"after!");
        let (_, coll, hobj) = object(0);
        let both = WithAhead { store: &store, ahead: &ahead };
        let get = |off, len| both.try_read(coll, &hobj.clone().into(), off, len).expect("in memory").expect("intact");
        let cases: [(u64, u64, &[u8]); 4] = [(1, 3, b"efo"), (1, 2, b"ef"), (1, 4, b"fter"), (0, 3, b"aft")];
        for (off, len, expected) in cases {
            assert_eq!(get(off, len).as_deref(), Some(expected), "{off}, {len}");
        }
    }

    #[test]
    fn absent_objects_and_long_ranges_are_left_to_the_node() {
        let (mut store, mut changes) = (MemStore::new(), Changes::default());
        assert!(read_ahead(&store, 0, 3).is_none());
        write(&mut store, &mut changes, 0, b"before");
        assert!(read_ahead(&store, 0, LENGTH_MAX + 1).is_none());
        assert!(read_ahead(&store, 0, 0).is_none());
    }
}
