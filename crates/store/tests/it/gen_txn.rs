//! Random transactions over a few objects, and the comparison of two stores.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use denc::ByteStr;
use os::{
    Algorithm, Coll, Compression, CompressionMode, MemStore, ObjectRead, ReadError, ScrubRead, Splice, Transaction,
    TxOp,
};
use sorted::SortedMap;
use store::sim::SimDisk;
use store::{BlockDevice, Geometry, Options, Reader, Role, Store, Superblock};
use twox_hash::XxHash3_64;
use types::{GHObject, HObject, PgId, SNAP_HEAD, Uuid, op_flag};

/// SplitMix64: small, seeded, the same everywhere.
pub struct Rng(pub u64);

impl Rng {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, n: u64) -> u64 {
        self.next() % n.max(1)
    }

    /// Bytes that do not compress. Tests are not optimised, so making them one by one would take most of their time.
    pub fn noise(&mut self, len: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len as usize + 8);
        while bytes.len() < len as usize {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(len as usize);
        bytes
    }
}

pub fn pg(seed: u32) -> Coll {
    Coll::Pg(PgId::new(1, seed).into())
}

/// Where an object may be; now and then where it is not, since a split or a merge.
fn coll_of(rng: &mut Rng, oid: &GHObject) -> Coll {
    match rng.below(3) {
        0 => Coll::Meta,
        1 => pg(0),
        _ => pg(oid.hobj.hash & 1),
    }
}

/// One PG becomes two, or two become one; refused if it is so already.
fn split_or_merge(rng: &mut Rng) -> Vec<TxOp> {
    match rng.below(2) {
        0 => vec![TxOp::MkColl { coll: pg(1), bits: 1 }, TxOp::SplitColl { coll: pg(0), bits: 1, rem: 1, dest: pg(1) }],
        _ => vec![TxOp::MergeColl { coll: pg(1), dest: pg(0), bits: 0 }],
    }
}

/// As recovery replaces an object: its new parts arrive in a temporary collection, and later get the rest from the old copy.
/// Refused if these steps are out of turn.
fn recovery_step(rng: &mut Rng) -> Vec<TxOp> {
    let (temp, oid) = (Coll::Temp(PgId::new(1, 0).into()), object(2));
    if rng.below(2) == 0 {
        let write = TxOp::Write { coll: temp, oid, off: offset(rng), data: data(rng, 50_000), fadvise: 0 };
        return vec![TxOp::MkColl { coll: temp, bits: 0 }, write];
    }
    let (old, off) = (GHObject { generation: 0, ..oid.clone() }, offset(rng));
    vec![
        TxOp::Touch { coll: pg(0), oid: oid.clone() },
        TxOp::MoveRename { coll: pg(0), oid: oid.clone(), dest_coll: temp, dest: old.clone() },
        TxOp::CloneRange { coll: temp, oid: old.clone(), dest: oid.clone(), off, len: length(rng), dest_off: off },
        TxOp::Remove { coll: temp, oid: old },
        TxOp::MoveRename { coll: temp, oid: oid.clone(), dest_coll: pg(0), dest: oid },
        TxOp::RmColl { coll: temp },
    ]
}

pub fn object(n: u64) -> GHObject {
    let oid = format!("object{n}").as_str().into();
    HObject { pool: 1, hash: (n as u32).wrapping_mul(0x9e37_79b9), snap: SNAP_HEAD, oid, ..HObject::default() }.into()
}

pub fn superblock() -> Superblock {
    let Geometry { uuid, size, wal_ring } =
        Geometry { uuid: Uuid::from_random([9; 16]), size: 64 << 20, wal_ring: 256 << 10 };
    Superblock { uuid, size, wal_ring, log_tag: None, meta: Default::default() }
}

pub fn options() -> Options {
    Options {
        onode_cache_bytes: 4096,
        chunk_cache_bytes: 4096,
        kv_cache_bytes: 1 << 20,
        overlay_bytes: 32 << 10,
        large_write: 32 << 10,
        deferred_bytes: 16 << 10,
        ..Options::default()
    }
}

pub fn open(disk: &SimDisk) -> Result<Store, store::OpenError> {
    open_with(disk, options())
}

pub fn open_with(disk: &SimDisk, options: Options) -> Result<Store, store::OpenError> {
    let (devices, superblock) = parts(disk)?;
    Store::open_devices(devices, options, "sim", &superblock)
}

fn parts(disk: &SimDisk) -> Result<(store::Devices, Superblock), store::OpenError> {
    // A test that needs a larger store gives `block` that length, as `mkfs` does.
    let size = superblock().size.max(disk.block.len());
    if disk.is_raw() { disk.raw_devices() } else { Ok((disk.devices(), Superblock { size, ..superblock() })) }
}

/// A read of a deep scrub that defragments nothing.
pub fn scrub_read(coll: Coll, oid: &GHObject, off: u64, len: u64) -> ScrubRead {
    ScrubRead { coll, oid: oid.clone(), ranges: [(off, len)].into_iter().collect(), fragment_max: 0 }
}

/// Any range of an object, as a deep scrub finds it.
pub fn from_disk(reader: &Reader, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<Bytes>, ReadError> {
    let skipped = off % os::BLOCK;
    let found = reader.scrub(&scrub_read(coll, oid, off - skipped, len.saturating_add(skipped)))?;
    Ok(found.map(|found| found.data.slice(found.data.len().min(skipped as usize)..)))
}

/// What fsck finds.
pub fn findings(disk: &SimDisk) -> Vec<store::Finding> {
    let (devices, superblock) = parts(disk).unwrap();
    store::fsck_devices(&devices, &superblock)
}

/// Where a store is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Files,
    /// A raw device, …
    Raw,
    /// … with a device for the log, and one for metadata.
    Separate,
    /// … with one for metadata and the log on which there is not enough space.
    SmallDb,
}

impl Place {
    pub const RAW: [Self; 3] = [Self::Raw, Self::Separate, Self::SmallDb];

    /// An empty disk.
    pub fn disk(self) -> SimDisk {
        const MIB: u64 = 1 << 20;
        let raw = |others: &[(Role, u64)]| SimDisk::raw(80 * MIB, superblock().wal_ring, others);
        match self {
            Self::Files => SimDisk::new(),
            Self::Raw => raw(&[]),
            Self::Separate => raw(&[(Role::Wal, 10 * MIB), (Role::Db, 20 * MIB)]),
            Self::SmallDb => raw(&[(Role::Db, 10 * MIB)]),
        }
    }
}

/// As [`open`], and compresses the data of PGs; `seed` decides how.
pub fn open_compressing(disk: &SimDisk, seed: u64) -> Result<Store, store::OpenError> {
    let store = open(disk)?;
    store.set_compression([(1, compression(seed))].into());
    Ok(store)
}

pub fn compression(seed: u64) -> Compression {
    Compression {
        mode: if seed.is_multiple_of(3) { CompressionMode::Aggressive } else { CompressionMode::Force },
        algorithm: Algorithm::ALL[(seed % 4) as usize],
        required_ratio: 0.875,
        min_blob_size: [64 << 10, 20 << 10, 128 << 10, 8 << 10][(seed / 4 % 4) as usize],
        max_blob_size: 128 << 10,
    }
}

/// Makes the collections.
pub fn first_txn() -> Transaction {
    Transaction { ops: [Coll::Meta, pg(0)].map(|coll| TxOp::MkColl { coll, bits: 0 }).into() }
}

fn name(rng: &mut Rng) -> ByteStr {
    format!("key{}", rng.below(6)).as_str().into()
}

fn value(rng: &mut Rng, max: u64) -> Bytes {
    let (n, fill) = (rng.below(max), rng.next() as u8);
    (0..n).map(|i| fill.wrapping_add(i as u8)).collect()
}

/// No two blocks are alike. It shrinks to nearly nothing, to a bit more than half, or not at all.
pub fn data(rng: &mut Rng, max: u64) -> Bytes {
    let (len, mut own) = (rng.below(max) as usize, Rng(rng.next()));
    let (mut data, step) = (vec![b'.'; len.next_multiple_of(8)], [1024, 1024, 16, 8][own.below(4) as usize]);
    data.chunks_mut(step).for_each(|part| part[..8].copy_from_slice(&own.next().to_le_bytes()));
    data.truncate(len);
    data.into()
}

/// Most of these differ so little that the store keeps one as a patch of another.
fn large_attribute(rng: &mut Rng) -> Bytes {
    let mut common = Rng(rng.below(8) / 7);
    let mut bytes: Vec<u8> = (0..5000).map(|_| common.next() as u8).collect();
    let at = rng.below(4900) as usize;
    bytes.splice(at..at + rng.below(50) as usize, value(rng, 50));
    bytes.into()
}

/// Most of these fit a [`large_attribute`], unless earlier ones have moved its bytes.
fn splices(rng: &mut Rng) -> Vec<Splice> {
    let mut common = Rng(0);
    let common: Bytes = (0..5000).map(|_| common.next() as u8).collect();
    let mut splice = |from: u64| {
        let at = (from + rng.below(400)) as usize;
        let new = if rng.below(4) == 0 { value(rng, 400) } else { value(rng, 20) };
        Splice { at: at as u32, old: common.slice(at..at + rng.below(2) as usize * 30), new }
    };
    vec![splice(0), splice(450)]
}

fn offset(rng: &mut Rng) -> u64 {
    match rng.below(4) {
        0 => 0,
        1 => 4096 * rng.below(80),
        2 => rng.below(20_000),
        _ => rng.below(400_000),
    }
}

fn length(rng: &mut Rng) -> u64 {
    match rng.below(4) {
        0 => 4096 * (1 + rng.below(20)),
        1 => rng.below(200),
        2 => rng.below(10_000),
        _ => rng.below(90_000),
    }
}

pub fn op(rng: &mut Rng) -> TxOp {
    let (oid, dest) = (object(rng.below(5)), object(rng.below(5)));
    let coll = coll_of(rng, &oid);
    match rng.below(49) {
        0 => TxOp::Touch { coll, oid },
        1 => TxOp::Create { coll, oid },
        2..12 => {
            let len = length(rng);
            TxOp::Write { coll, oid, off: offset(rng), data: data(rng, len), fadvise: 0 }
        }
        12..15 => TxOp::Zero { coll, oid, off: offset(rng), len: length(rng) },
        15..18 => TxOp::Truncate { coll, oid, size: offset(rng) },
        18..20 => TxOp::Remove { coll, oid },
        20..22 => TxOp::SetAttrs { coll, oid, attrs: [(name(rng), value(rng, 200))].into() },
        22..24 => TxOp::SetAttrs { coll, oid, attrs: [("key0".into(), large_attribute(rng))].into() },
        24 => TxOp::RmAttr { coll, oid, name: name(rng) },
        25 => TxOp::RmAttrs { coll, oid },
        // Now and then too large for the log.
        26 => TxOp::OmapSet { coll, oid, keys: [(name(rng), value(rng, 60_000))].into() },
        27..33 => TxOp::OmapSet { coll, oid, keys: [(name(rng), value(rng, 200)), (name(rng), value(rng, 9))].into() },
        33 => TxOp::OmapRm { coll, oid, keys: vec![name(rng)] },
        34 => TxOp::OmapRmRange { coll, oid, first: name(rng), last: name(rng) },
        35 => TxOp::OmapSetHeader { coll, oid, header: value(rng, 30) },
        36 => TxOp::OmapClear { coll, oid },
        37 => TxOp::MoveRename { coll, oid, dest_coll: coll_of(rng, &dest), dest },
        38..40 => TxOp::Clone { coll, oid, dest },
        40 => TxOp::CloneRange { coll, oid, dest, off: offset(rng), len: length(rng), dest_off: offset(rng) },
        // In the same place, as recovery does it.
        41 => {
            let off = offset(rng);
            TxOp::CloneRange { coll, oid, dest, off, len: length(rng), dest_off: off }
        }
        // Whole blocks, as a replica writes them.
        42..45 => {
            let (fill, len) = (rng.next(), 4096 * (1 + rng.below(4)));
            let data = (0..len).map(|i| fill.wrapping_add(i + i / 4096) as u8).collect();
            TxOp::Write { coll, oid, off: 4096 * rng.below(80), data, fadvise: op_flag::FADVISE_DONTNEED }
        }
        45..48 => TxOp::SpliceAttr { coll, oid, name: "key0".into(), splices: splices(rng) },
        _ => TxOp::SetAllocHint { coll, oid, object_size: 1, write_size: 1, flags: rng.below(1 << 10) as u32 },
    }
}

pub fn txn(rng: &mut Rng) -> Transaction {
    let mut ops: Vec<TxOp> = (0..1 + rng.below(4)).map(|_| op(rng)).collect();
    match rng.below(8) {
        0 => ops.extend(split_or_merge(rng)),
        1 => ops.extend(recovery_step(rng)),
        _ => {}
    }
    Transaction { ops }
}

/// Everything that can be read, as text that differs where the stores do.
pub fn contents(s: &dyn ObjectRead) -> Result<Vec<String>, ReadError> {
    contents_of(s, &s.collections())
}

/// The same, of these collections.
pub fn contents_of(s: &dyn ObjectRead, colls: &[Coll]) -> Result<Vec<String>, ReadError> {
    // Any hash that is compiled with the tests would be slow, and so would printing large attributes.
    let sum = |data: &[u8]| XxHash3_64::oneshot(data);
    let sums =
        |attrs: SortedMap<ByteStr, Bytes>| attrs.into_iter().map(|(name, value)| (name, value.len(), sum(&value)));
    listing(s, colls, &sum, &|attrs| format!("{:?}", attrs.map(sums).map(Vec::from_iter)))
}

/// The same in the form in which it was recorded with older stores.
pub fn recorded_contents(s: &dyn ObjectRead) -> Result<Vec<String>, ReadError> {
    let sum = |data: &[u8]| {
        let mut sum = DefaultHasher::new();
        sum.write(data);
        sum.finish()
    };
    listing(s, &s.collections(), &sum, &|attrs| format!("{attrs:?}"))
}

fn listing(
    s: &dyn ObjectRead,
    colls: &[Coll],
    sum: &dyn Fn(&[u8]) -> u64,
    show_attrs: &dyn Fn(Option<SortedMap<ByteStr, Bytes>>) -> String,
) -> Result<Vec<String>, ReadError> {
    let mut out = Vec::new();
    for coll in colls.iter().copied() {
        out.push(format!("{coll}"));
        for oid in s.list(coll, &GHObject::min(), usize::MAX)?.0 {
            let size = s.stat(coll, &oid)?.expect("listed").size;
            let data = s.read(coll, &oid, 0, u64::MAX)?.expect("listed");
            for (off, len) in [(size / 3, 100), (size / 2 / 4096 * 4096, 8192)] {
                let part = data.slice(off as usize..data.len().min((off + len) as usize));
                assert!(s.read(coll, &oid, off, len)?.expect("listed") == part, "{oid}: {len} bytes at {off}");
            }
            let extents = s.extents(coll, &oid, 0, u64::MAX)?;
            let (attrs, header) = (show_attrs(s.attrs(coll, &oid)?), s.omap_header(coll, &oid)?);
            // As in the listings that were recorded with older stores.
            let omap = (s.whole_omap(coll, &oid)?, false);
            out.push(format!("{oid} {size} {} {:x} {extents:?} {attrs} {header:?} {omap:?}", data.len(), sum(&data)));
        }
    }
    Ok(out)
}

/// A model that has seen everything the store took.
pub fn apply_both(store: &Store, model: &mut MemStore, token: u64, txn: &Transaction) -> bool {
    let mut next = model.clone();
    let expected = next.apply(txn);
    match (store.submit(token, txn), expected) {
        (Ok(()), Ok(())) => {
            *model = next;
            true
        }
        (Err(store::SubmitError::Refused(a)), Err(b)) => {
            assert_eq!(a, b, "{txn:?}");
            false
        }
        (a, b) => panic!("the store says {a:?}, the model {b:?} to {txn:?}"),
    }
}

#[test]
fn random_transactions_complete_recoveries() {
    let (mut model, mut rng, mut completed) = (MemStore::default(), Rng(1), 0);
    model.apply(&first_txn()).unwrap();
    for txn in (0..400).map(|_| txn(&mut rng)) {
        let mut next = model.clone();
        if next.apply(&txn).is_ok() {
            model = next;
            completed += usize::from(matches!(txn.ops.last(), Some(TxOp::RmColl { .. })));
        }
    }
    assert!(completed >= 3, "only {completed}");
}
