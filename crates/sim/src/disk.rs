//! The stores of simulated hosts: what survives a crash, and what does not.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use node::Token;
use os::{
    Access, Coll, MemStore, ObjectRead, Payload, PoolCompression, ReadError, ScrubRead, Statfs, Transaction, TxOp,
};
use sorted::SortedMap;
use store::sim::{CrashLoss, SimDisk};
use store::{BlockDevice, Options, Reader, Role, Scattered, Scrubbed, Store, Superblock};
use types::{GHObject, KnownCrcs, Uuid};

use crate::corruption::{Allowed, CorruptObjects};
use crate::rng::Rng;

const VALID: &str = "cores submit only valid transactions";

/// A store in the simulator: submitted transactions are visible at once, and become durable later; a crash loses the
/// others.
pub trait SimStore {
    fn reader(&self) -> &dyn ObjectRead;
    /// The state that certainly survives a crash, if the store can tell.
    fn durable(&self) -> Option<&dyn ObjectRead> {
        None
    }
    /// Reads for a deep scrub.
    ///
    /// # Errors
    /// As [`ObjectRead::read`].
    fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        Ok(read.read_from(self.reader())?.map(|data| Scrubbed { data, scattered: Vec::new() }))
    }
    /// Stores blocks together that [`Self::scrub`] has found scattered, and returns whether it did.
    fn defragment(&mut self, _scattered: &Scattered) -> bool {
        false
    }
    /// Reads what the accesses need.
    fn prefetch(&self, _accesses: &[Access]) {}
    /// Compresses data that is about to be submitted.
    fn precompress(&self, _payloads: &Arc<[Payload]>) {}
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs);
    /// Sets how later data is compressed.
    fn set_compression(&mut self, _pools: PoolCompression) {}
    /// Lets one of the next commits compact the metadata.
    fn compact(&mut self) {}
    /// Whether any transaction is not yet durable.
    fn has_pending(&self) -> bool;
    /// Makes all submitted transactions durable; returns their tokens in order.
    fn commit(&mut self) -> Vec<Token>;
    /// Corrupts something silently, and returns a description if anything was changed. The model
    /// store keeps to what is `allowed` for each object.
    fn corrupt(&mut self, rng: &mut Rng, allowed: Allowed) -> Option<String>;
    /// Makes the block at `off` of a durable object unreadable. Only the model store can.
    fn damage_block(&mut self, _coll: Coll, oid: &GHObject, _off: u64) {
        panic!("this store does not know where the blocks of {oid} are");
    }
    /// Leaves so many bytes free, as other users of a file system do. Only the model store can.
    fn set_free_space(&mut self, _bytes: u64) {
        panic!("this store has a fixed size");
    }
    /// Whether an object is known to be corrupt.
    fn is_corrupt(&self, _coll: Coll, _oid: &GHObject) -> bool {
        false
    }
    /// Loses what is not durable. `rng` decides about torn and partial writes.
    fn crash(&mut self, rng: &mut Rng);
    /// A copy of what is durable.
    fn snapshot(&self) -> Box<dyn SimStore>;
}

/// The last large writes to the disks of a cluster. All OSDs store the same maps, and each of them is in memory once.
#[derive(Debug, Default, Clone)]
pub struct SharedWrites(Rc<RefCell<VecDeque<Bytes>>>);

impl SharedWrites {
    const LARGE: usize = 16 << 10;
    const COUNT: usize = 256;

    /// Replaces data that is known by what is in memory already.
    fn share(&self, txn: &mut Transaction) {
        let mut known = self.0.borrow_mut();
        for op in &mut txn.ops {
            let TxOp::Write { data, .. } = op else { continue };
            if data.len() < Self::LARGE {
                continue;
            }
            match known.iter().rev().find(|known| *known == data) {
                Some(same) => data.clone_from(same),
                None => known.push_back(data.clone()),
            }
            if known.len() > Self::COUNT {
                known.pop_front();
            }
        }
    }
}

/// The model store: two copies of all data, one of them durable. They share what was written in whole pages.
#[derive(Debug, Default)]
pub struct ModelDisk {
    durable: MemStore,
    visible: MemStore,
    pending: VecDeque<(Token, Transaction)>,
    corrupt_objects: CorruptObjects,
    writes: SharedWrites,
    has_size: bool,
}

impl ModelDisk {
    /// An empty disk that shares memory with others. With a size in bytes, it must never be written beyond that.
    pub fn new(writes: SharedWrites, size: Option<u64>) -> Self {
        let store = size.map_or_else(MemStore::new, MemStore::with_size);
        Self { durable: store.clone(), visible: store, writes, has_size: size.is_some(), ..Self::default() }
    }
}

fn used(space: &Statfs) -> u64 {
    space.stored + space.internal_metadata
}

impl SimStore for ModelDisk {
    fn snapshot(&self) -> Box<dyn SimStore> {
        let (durable, visible) = (self.durable.clone(), self.durable.clone());
        Box::new(Self { durable, visible, writes: self.writes.clone(), has_size: self.has_size, ..Self::default() })
    }

    fn reader(&self) -> &dyn ObjectRead {
        &self.visible
    }

    fn durable(&self) -> Option<&dyn ObjectRead> {
        Some(&self.durable)
    }

    fn submit(&mut self, token: Token, mut txn: Transaction, _: &KnownCrcs) {
        self.writes.share(&mut txn);
        self.visible.apply_in_place(&txn).expect(VALID);
        if self.has_size {
            let space = self.visible.statfs();
            assert!(used(&space) <= space.total, "a write does not fit on its disk: {space:?}");
        }
        self.corrupt_objects.note(&txn);
        self.pending.push_back((token, txn));
    }

    fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    fn commit(&mut self) -> Vec<Token> {
        let durable = &mut self.durable;
        self.pending
            .drain(..)
            .map(|(token, txn)| {
                durable.apply_in_place(&txn).expect(VALID);
                token
            })
            .collect()
    }

    fn corrupt(&mut self, rng: &mut Rng, allowed: Allowed) -> Option<String> {
        // Only durable data can be corrupted.
        self.pending.is_empty().then_some(())?;
        self.corrupt_objects.corrupt([&mut self.visible, &mut self.durable], rng, allowed)
    }

    fn damage_block(&mut self, coll: Coll, oid: &GHObject, off: u64) {
        for store in [&mut self.visible, &mut self.durable] {
            store.make_block_unreadable(coll, oid, off).expect("the object is durable");
        }
    }

    fn set_free_space(&mut self, bytes: u64) {
        let size = used(&self.visible.statfs()) + bytes;
        self.visible.set_size(size);
        self.durable.set_size(size);
        self.has_size = true;
    }

    fn is_corrupt(&self, coll: Coll, oid: &GHObject) -> bool {
        self.corrupt_objects.has(coll, oid)
    }

    fn crash(&mut self, rng: &mut Rng) {
        // Any number of the oldest transactions may have become durable before the crash.
        let kept = rng.below(self.pending.len() as u64 + 1) as usize;
        for (_, txn) in self.pending.drain(..).take(kept) {
            self.durable.apply_in_place(&txn).expect(VALID);
        }
        self.visible = self.durable.clone();
    }
}

/// The real store on a simulated disk.
pub struct StoreDisk {
    disk: SimDisk,
    /// `None`: it is on raw devices, which have their own.
    superblock: Option<Superblock>,
    /// `None` only while it is being reopened.
    store: Option<(Store, Reader)>,
    pending: usize,
}

/// Small, so that short runs include checkpoints and wrap around the log. A record may take an eighth of it.
const WAL_RING: u64 = 32 << 20;
/// The devices that a raw store may have besides its main one. The last one has the log and some of the metadata.
const OTHER_DEVICES: [&[(Role, u64)]; 3] =
    [&[], &[(Role::Wal, WAL_RING + (10 << 20)), (Role::Db, 64 << 20)], &[(Role::Db, WAL_RING + (10 << 20))]];
/// A power failure during a commit prevents all but some of its writes and syncs, of which most have fewer than this.
const OPS_OF_A_COMMIT: u64 = 12;
const OVERLAY_BYTES: usize = 512 << 10;

const CAN_OPEN: &str = "a store can be opened after any crash";

impl StoreDisk {
    /// An empty store of this size.
    pub fn new(uuid: Uuid, size: u64) -> Self {
        let disk = SimDisk::new();
        disk.block.set_len(size).and_then(|()| disk.block.sync()).expect("a new disk has no faults");
        let superblock = Superblock { uuid, size, wal_ring: WAL_RING, log_tag: None, meta: SortedMap::new() };
        Self::opened(disk, Some(superblock))
    }

    /// An empty store on a raw device of this size, and perhaps on others.
    pub fn raw(size: u64, rng: &mut Rng) -> Self {
        let others = *rng.pick(&OTHER_DEVICES);
        Self::opened(SimDisk::raw(size, WAL_RING, others), None)
    }

    fn opened(disk: SimDisk, superblock: Option<Superblock>) -> Self {
        let mut new = Self { disk, superblock, store: None, pending: 0 };
        new.open();
        new
    }

    fn open(&mut self) {
        let options =
            Options { overlay_bytes: OVERLAY_BYTES, kv_cache_bytes: 2 << 20, discard: true, ..Options::default() };
        let (devices, superblock) = match &self.superblock {
            Some(superblock) => (self.disk.devices(), superblock.clone()),
            None => self.disk.raw_devices().expect(CAN_OPEN),
        };
        let store = Store::open_devices(devices, options, "sim", &superblock).expect(CAN_OPEN);
        let reader = store.reader();
        self.store = Some((store, reader));
        self.pending = 0;
    }

    fn store(&self) -> &(Store, Reader) {
        self.store.as_ref().expect("the store is only closed during `crash`")
    }
}

impl SimStore for StoreDisk {
    fn snapshot(&self) -> Box<dyn SimStore> {
        Box::new(Self::opened(self.disk.crash(CrashLoss::All, &mut |_| 0), self.superblock.clone()))
    }

    fn set_compression(&mut self, pools: PoolCompression) {
        self.store().0.set_compression(pools);
    }

    fn compact(&mut self) {
        self.store().0.compact();
    }

    fn reader(&self) -> &dyn ObjectRead {
        &self.store().1
    }

    fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        self.store().1.scrub(read)
    }

    fn defragment(&mut self, scattered: &Scattered) -> bool {
        let is_moved = self.store().0.defragment(scattered);
        self.pending += usize::from(is_moved);
        is_moved
    }

    fn prefetch(&self, accesses: &[Access]) {
        self.store().1.prefetch(accesses);
    }

    fn precompress(&self, payloads: &Arc<[Payload]>) {
        self.store().1.precompress(payloads);
    }

    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs) {
        self.store().0.submit_held(token.0, &txn, known).expect(VALID);
        self.pending += 1;
    }

    fn has_pending(&self) -> bool {
        self.pending > 0 || self.store().1.is_compacting()
    }

    fn commit(&mut self) -> Vec<Token> {
        self.pending = 0;
        let tokens = self.store().0.commit_step().expect("a healthy disk commits");
        tokens.into_iter().map(Token).collect()
    }

    fn corrupt(&mut self, rng: &mut Rng, _allowed: Allowed) -> Option<String> {
        let (block, pages) = (&self.disk.block, self.disk.block.used_pages());
        if pages.is_empty() {
            return None;
        }
        let (page, other) = (*rng.pick(&pages), *rng.pick(&pages));
        Some(match rng.below(4) {
            0 => {
                block.flip_bits(page * 4096 + rng.below(4096), 1 << rng.below(8));
                format!("a bit of page {page} is flipped")
            }
            1 => {
                block.make_page_unreadable(page);
                format!("page {page} is unreadable")
            }
            2 => {
                block.misdirect_write(other, page);
                format!("page {page} is overwritten with page {other}")
            }
            _ => {
                block.lose_page_writes(page);
                format!("page {page} has lost all writes")
            }
        })
    }

    fn crash(&mut self, rng: &mut Rng) {
        if self.has_pending() && rng.percent(50) {
            // Nobody is told whether it succeeds.
            self.disk.fail_after(Some(rng.below(OPS_OF_A_COMMIT)));
            let _ = self.store().0.commit_step();
        }
        let lost = *rng.pick(&[CrashLoss::None, CrashLoss::All, CrashLoss::Random, CrashLoss::Suffix]);
        self.disk = self.disk.crash(lost, &mut |n| rng.below(n));
        // The old store may still write when it is dropped, but not to the new disk.
        self.store = None;
        self.open();
    }
}
