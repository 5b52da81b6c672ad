//! The index of clones: it finds the clones of a removed snapshot without reading every object.
//!
//! All PGs of an OSD share one index, an object in the OSD's own collection. Its keys start with the snapshot and the
//! object's hash, so it need not change when PGs split or merge. Keys and values are Ceph's (`SnapMapper`):
//!
//! | key | value |
//! |---|---|
//! | `SNA_POOL_SNAP_OBJECT` | the snapshot and the clone |
//! | `OBJ_OBJECT` | the clone and all its snapshots |
//!
//! Invariant: the index has the snapshots of every clone in the PG's collection, and of no other object. It changes in
//! the same transaction as the clone: code that creates or changes a clone calls [`SnapMap::set`], and
//! [`SnapMap::prepare`] finds removals in the transaction itself, so that none can be forgotten.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use denc::{ByteStr, Encode, Encoder};
use node::Token;
use os::{Access, AccessKind, Coll, ObjectRead, ReadError, Transaction, TxOp, prefix_end};
use sorted::{SortedMap, SortedSet};
use types::{GHObject, HObject, LogEntry, PgId, PoolId, SNAP_DIR, SNAP_HEAD, SnapId, SnapSet, features};

/// About what the index takes for each snapshot of a clone.
pub(crate) const BYTES_PER_SNAP: usize = 200;

type Snaps = SortedSet<SnapId>;

/// About what the rows take that list a clone under so many snapshots. They have its names in their values, and escaped in
/// their keys.
pub(crate) fn index_bytes(clone: &HObject, snaps: usize) -> usize {
    snaps * (BYTES_PER_SNAP + 3 * name_bytes(clone))
}

pub(crate) fn name_bytes(soid: &HObject) -> usize {
    soid.oid.len() + soid.key.len() + soid.nspace.len()
}

fn mapper() -> GHObject {
    HObject { oid: "snapmapper".into(), pool: -1, ..HObject::default() }.into()
}

/// `hobject_t::to_str`: sorts by the hash with its hexadecimal digits reversed.
fn object_key(soid: &HObject) -> Vec<u8> {
    let mut key = format!("{:016X}.{:08X}.", soid.pool, reversed_digits(soid.hash));
    let _ = match soid.snap {
        SNAP_HEAD => key.write_str("head"),
        SNAP_DIR => key.write_str("snapdir"),
        snap => write!(key, "{snap:x}"),
    };
    let mut key = key.into_bytes();
    for part in [&soid.oid, &soid.key, &soid.nspace] {
        key.push(b'.');
        push_escaped(&mut key, part);
    }
    key
}

/// Escapes a part of a key, because dots and underscores separate the parts (Ceph: `append_escaped`).
pub(crate) fn push_escaped(key: &mut Vec<u8>, part: &ByteStr) {
    for byte in part.as_bytes() {
        match byte {
            b'%' => key.extend(b"%p"),
            b'.' => key.extend(b"%e"),
            b'_' => key.extend(b"%u"),
            other => key.push(*other),
        }
    }
}

/// The hash with its hexadecimal digits in reverse order.
fn reversed_digits(hash: u32) -> u32 {
    (0..8).fold(0, |out, digit| out << 4 | hash >> (4 * digit) & 0xf)
}

fn snap_prefix(pool: PoolId, snap: SnapId) -> String {
    format!("SNA_{pool}_{snap:016X}_")
}

fn mapping_key(snap: SnapId, soid: &HObject) -> ByteStr {
    let mut key = snap_prefix(soid.pool, snap).into_bytes();
    key.extend(object_key(soid));
    key.into()
}

fn snaps_key(soid: &HObject) -> ByteStr {
    let mut key = b"OBJ_".to_vec();
    key.extend(object_key(soid));
    key.into()
}

fn framed<T: Encode>(pair: &T) -> Bytes {
    let mut e = Encoder::new(features::ALL);
    e.versioned(1, 1, |e| e.put(pair));
    e.finish()
}

fn unframed<A: denc::Decode, B: denc::Decode>(raw: Bytes) -> Option<(A, B)> {
    denc::Decoder::new(raw).versioned("SnapMapper", 1, |d, _| Ok((d.get()?, d.get()?))).ok()
}

/// The prefixes of [`object_key`] for all objects of a PG: one for each value of the last digit that the PG's hash bits
/// determine only in part (Ceph: `hobject_t::get_prefixes`).
fn pg_prefixes(pgid: PgId, bits: u32) -> Vec<String> {
    let digits = bits.div_ceil(4);
    let low = if bits >= 32 { pgid.seed } else { pgid.seed & ((1 << bits) - 1) };
    let free = 4 * digits - bits;
    let mut out: Vec<String> = (0..1_u32 << free)
        .map(|high| reversed_digits(low | high.checked_shl(bits).unwrap_or(0)))
        .map(|hash| format!("{:016X}.{}", pgid.pool, &format!("{hash:08X}")[..digits as usize]))
        .collect();
    out.sort_unstable();
    out
}

/// A PG's view of the index, including changes that the store does not show yet.
#[derive(Debug, Default)]
pub(crate) struct SnapMap {
    /// Changes in the current transaction. A removed clone has no snapshots.
    pending: BTreeMap<HObject, Snaps>,
    /// Changes that were submitted but may not be visible in the store yet.
    submitted: BTreeMap<HObject, (Token, Snaps)>,
}

impl SnapMap {
    /// Sets the snapshots of a clone.
    pub fn set(&mut self, clone: &HObject, snaps: impl IntoIterator<Item = SnapId>) {
        self.pending.insert(clone.clone(), snaps.into_iter().collect());
    }

    /// A clone was recovered together with the snapset of its head (Ceph: `on_local_recover`).
    pub fn note_recovered(&mut self, soid: &HObject, set: &SnapSet) {
        if soid.is_snap() {
            self.set(soid, set.clone_snaps.get(&soid.snap).cloned().unwrap_or_default());
        }
    }

    /// Applies a log entry, if it concerns a clone (Ceph: `PG::update_snap_map`).
    pub fn note_entry(&mut self, e: &LogEntry) {
        // A reverted clone keeps the snapshots that it has here, or gets them when it is recovered.
        if !e.soid.is_snap() || e.is_error() || e.is_lost_revert() {
            return;
        }
        let snaps = if e.is_delete() { Vec::new() } else { e.snaps() };
        self.set(&e.soid, snaps);
    }

    /// Adds the changes of the index to the transaction. `coll` is the PG's collection.
    ///
    /// # Errors
    /// If the index cannot be read; outdated entries then remain.
    pub fn prepare(&mut self, store: &dyn ObjectRead, coll: Coll, txn: &mut Transaction) -> Result<(), ReadError> {
        for op in &txn.ops {
            if let TxOp::Remove { coll: at, oid } = op
                && *at == coll
                && oid.hobj.is_snap()
                && !oid.is_pgmeta()
            {
                self.pending.entry(oid.hobj.clone()).or_default();
            }
        }
        let (mut set, mut remove, mut result) = (SortedMap::new(), Vec::new(), Ok(()));
        for (clone, snaps) in &self.pending {
            let before = match self.current(store, clone) {
                Ok(before) if before == *snaps => continue,
                Ok(before) => before,
                Err(e) => {
                    result = Err(e);
                    Snaps::new()
                }
            };
            remove.extend(before.difference(snaps).map(|s| mapping_key(*s, clone)));
            set.extend(snaps.difference(&before).map(|s| (mapping_key(*s, clone), framed(&(*s, clone.clone())))));
            if snaps.is_empty() {
                remove.push(snaps_key(clone));
            } else {
                set.insert(snaps_key(clone), framed(&(clone.clone(), snaps.clone())));
            }
        }
        let (coll, oid) = (Coll::Meta, mapper());
        if !remove.is_empty() {
            txn.push(TxOp::OmapRm { coll, oid: oid.clone(), keys: remove });
        }
        if !set.is_empty() {
            txn.push(TxOp::OmapSet { coll, oid, keys: set });
        }
        result
    }

    /// The transaction was submitted with this token.
    pub fn submitted(&mut self, token: Token) {
        let changes = std::mem::take(&mut self.pending);
        self.submitted.extend(changes.into_iter().map(|(clone, snaps)| (clone, (token, snaps))));
    }

    pub fn committed(&mut self, token: Token) {
        if !self.submitted.is_empty() {
            self.submitted.retain(|_, (t, _)| *t > token);
        }
    }

    /// Whether the store shows all changes.
    pub fn is_stored(&self) -> bool {
        self.pending.is_empty() && self.submitted.is_empty()
    }

    /// The current snapshots of a clone.
    pub fn current(&self, store: &dyn ObjectRead, clone: &HObject) -> Result<Snaps, ReadError> {
        if let Some((_, snaps)) = self.submitted.get(clone) {
            return Ok(snaps.clone());
        }
        let found = store.omap_values(Coll::Meta, &mapper(), &[snaps_key(clone)])?;
        let raw = found.into_values().next();
        Ok(raw.and_then(unframed::<HObject, Snaps>).map(|(_, snaps)| snaps).unwrap_or_default())
    }

    /// Removes the entries of a clone that does not exist in the store.
    pub fn forget(&mut self, clone: &HObject, snap: SnapId, txn: &mut Transaction) {
        let keys = vec![mapping_key(snap, clone), snaps_key(clone)];
        txn.push(TxOp::OmapRm { coll: Coll::Meta, oid: mapper(), keys });
    }
}

/// Makes sure that a search for this snapshot no longer finds the clone, even if [`SnapMap::prepare`] cannot read the index.
/// Otherwise it would be trimmed again and again.
pub(crate) fn unlist(clone: &HObject, snap: SnapId, txn: &mut Transaction) {
    txn.push(TxOp::OmapRm { coll: Coll::Meta, oid: mapper(), keys: vec![mapping_key(snap, clone)] });
}

/// What [`SnapMap::current`] reads.
pub(crate) fn entry_access(clone: &HObject) -> Access {
    Access::new(Coll::Meta, mapper(), AccessKind::OmapKeys(vec![snaps_key(clone)]))
}

/// Finds the clones of a PG that belong to a snapshot (Ceph: `get_next_objects_to_trim`).
pub(crate) struct CloneSearch {
    /// Of the keys, in the order in which they are searched.
    prefixes: Vec<Vec<u8>>,
    /// Whether the first one had clones the last time.
    is_resumed: bool,
    max: usize,
}

impl CloneSearch {
    /// For at most `max` clones. The search begins near the one that was trimmed `last`, so that it does not pass the removed
    /// keys of all earlier ones again and again.
    pub fn new(pgid: PgId, bits: u32, snap: SnapId, max: usize, last: Option<&HObject>) -> Self {
        let mut prefixes = pg_prefixes(pgid, bits);
        let first = last.map(object_key).and_then(|key| prefixes.iter().position(|p| key.starts_with(p.as_bytes())));
        prefixes.rotate_left(first.unwrap_or(0));
        let of_snap = snap_prefix(pgid.pool, snap);
        let prefixes = prefixes.iter().map(|prefix| format!("{of_snap}{prefix}").into_bytes()).collect();
        Self { prefixes, is_resumed: first.is_some(), max }
    }

    /// What [`Self::run`] will probably read.
    pub fn accesses(&self) -> impl Iterator<Item = Access> {
        self.prefixes.iter().take(if self.is_resumed { 1 } else { usize::MAX }).map(|prefix| {
            let (from, before) = (prefix.as_slice().into(), prefix_end(prefix).map(ByteStr::from));
            Access::new(Coll::Meta, mapper(), AccessKind::OmapRange { from, before, max: self.max })
        })
    }

    pub fn run(&self, store: &dyn ObjectRead) -> Result<Vec<HObject>, ReadError> {
        let mut found = Vec::new();
        for prefix in &self.prefixes {
            if found.len() >= self.max {
                break;
            }
            let (end, left) = (prefix_end(prefix), self.max - found.len());
            let (pairs, _) = store.omap_between(Coll::Meta, &mapper(), Some(prefix), end.as_deref(), left)?;
            let entries = pairs.into_iter().filter_map(|(_, raw)| unframed::<SnapId, HObject>(raw));
            found.extend(entries.map(|(_, clone)| clone));
        }
        Ok(found)
    }
}

/// The whole index of an OSD, for tests and tools: the snapshots of each clone, and the number of entries by snapshot,
/// which should equal the total number of these snapshots.
///
/// # Errors
/// If it cannot be read.
pub fn clone_index(store: &dyn ObjectRead) -> Result<(BTreeMap<HObject, Snaps>, usize), ReadError> {
    let (mut clones, mut by_snap) = (BTreeMap::new(), 0);
    for (key, raw) in store.whole_omap(Coll::Meta, &mapper())? {
        match unframed::<HObject, Snaps>(raw).filter(|_| key.as_bytes().starts_with(b"OBJ_")) {
            Some((clone, snaps)) => {
                clones.insert(clone, snaps);
            }
            None => by_snap += 1,
        }
    }
    Ok((clones, by_snap))
}

#[cfg(test)]
mod tests {
    use super::*;
    use os::MemStore;
    use types::SpgId;

    fn clone_of(name: &str, snap: SnapId, hash: u32) -> HObject {
        HObject { oid: name.into(), pool: 2, snap, hash, ..HObject::default() }
    }

    fn store() -> MemStore {
        let mut store = MemStore::new();
        let mut txn = Transaction::new();
        txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
        store.apply(&txn).expect("a new collection");
        store
    }

    fn apply(map: &mut SnapMap, store: &mut MemStore, mut txn: Transaction) {
        map.prepare(store, coll(), &mut txn).expect("the index can be read");
        map.submitted(Token(1));
        map.committed(Token(1));
        txn.ops.retain(|op| op.colls().0 == Coll::Meta);
        store.apply(&txn).expect("it applies");
    }

    fn coll() -> Coll {
        Coll::Pg(SpgId::from(PgId::new(2, 0)))
    }

    fn keys(store: &MemStore) -> Vec<String> {
        let (pairs, _) = store.omap_range(Coll::Meta, &mapper(), None, 100).expect("it can be read");
        pairs.into_iter().map(|(k, _)| k.to_string_lossy().into_owned()).collect()
    }

    #[test]
    fn keys_equal_cephs() {
        let soid = HObject { nspace: "n_s".into(), key: "k.1".into(), ..clone_of("a%b", 0x1f, 0x1234_abcd) };
        assert_eq!(snaps_key(&soid).to_string_lossy(), "OBJ_0000000000000002.DCBA4321.1f.a%pb.k%e1.n%us");
        assert_eq!(
            mapping_key(10, &soid).to_string_lossy(),
            "SNA_2_000000000000000A_0000000000000002.DCBA4321.1f.a%pb.k%e1.n%us"
        );
    }

    #[test]
    fn a_pgs_keys_are_found_by_the_low_digits_of_its_hash() {
        let pg = |seed| PgId::new(2, seed);
        assert_eq!(pg_prefixes(pg(0), 0), ["0000000000000002."]);
        assert_eq!(pg_prefixes(pg(5), 4), ["0000000000000002.5"]);
        assert_eq!(pg_prefixes(pg(0x15), 5).len(), 8);
        for hash in [0x35, 0xf5, 0x1234_5675_u32] {
            let key = object_key(&clone_of("o", 1, hash));
            let mine = pg_prefixes(pg(0x15), 5).iter().any(|p| key.starts_with(p.as_bytes()));
            assert_eq!(mine, hash & 0x1f == 0x15, "{hash:x}");
        }
    }

    #[test]
    fn a_clone_is_found_by_each_of_its_snapshots_until_it_is_removed() {
        let (mut map, mut store) = (SnapMap::default(), store());
        let (a, b) = (clone_of("a", 4, 0), clone_of("b", 4, 1));
        map.set(&a, [4, 3]);
        map.set(&b, [4]);
        apply(&mut map, &mut store, Transaction::new());
        let trim = |store: &MemStore, seed, snap| {
            CloneSearch::new(PgId::new(2, seed), 1, snap, 9, None).run(store).expect("readable")
        };
        assert_eq!((trim(&store, 0, 4), trim(&store, 0, 3)), (vec![a.clone()], vec![a.clone()]));
        assert_eq!((trim(&store, 1, 4), trim(&store, 1, 3)), (vec![b.clone()], vec![]));
        assert_eq!(keys(&store).len(), 5);

        map.set(&a, [4]);
        apply(&mut map, &mut store, Transaction::new());
        assert_eq!((trim(&store, 0, 4), trim(&store, 0, 3)), (vec![a.clone()], vec![]));

        let mut txn = Transaction::new();
        txn.push(TxOp::Remove { coll: coll(), oid: a.into() });
        txn.push(TxOp::Remove { coll: coll(), oid: b.head().into() });
        apply(&mut map, &mut store, txn);
        assert_eq!((trim(&store, 0, 4), trim(&store, 1, 4)), (vec![], vec![b]));
    }

    #[test]
    fn submitted_changes_count_before_the_store_shows_them() {
        let (mut map, store) = (SnapMap::default(), store());
        let a = clone_of("a", 4, 0);
        map.set(&a, [4]);
        map.prepare(&store, coll(), &mut Transaction::new()).expect("readable");
        map.submitted(Token(1));
        let mut txn = Transaction::new();
        txn.push(TxOp::Remove { coll: coll(), oid: a.clone().into() });
        map.prepare(&store, coll(), &mut txn).expect("readable");
        let removed = vec![mapping_key(4, &a), snaps_key(&a)];
        assert_eq!(txn.ops.last(), Some(&TxOp::OmapRm { coll: Coll::Meta, oid: mapper(), keys: removed }));
    }

    #[test]
    fn a_clone_that_is_replaced_stays_in_the_index() {
        let (mut map, mut store) = (SnapMap::default(), store());
        let a = clone_of("a", 4, 0);
        map.set(&a, [4]);
        let mut txn = Transaction::new();
        txn.push(TxOp::Remove { coll: coll(), oid: a.clone().into() });
        apply(&mut map, &mut store, txn);
        assert_eq!(CloneSearch::new(PgId::new(2, 0), 1, 4, 9, None).run(&store), Ok(vec![a]));
    }

    #[test]
    fn the_search_for_clones_begins_at_the_last_one_and_finds_all() {
        let (mut map, mut store) = (SnapMap::default(), store());
        let clones = [clone_of("a", 4, 0), clone_of("b", 4, 2), clone_of("c", 4, 4)];
        clones.iter().for_each(|clone| map.set(clone, [4]));
        apply(&mut map, &mut store, Transaction::new());
        let [a, b, c] = clones;
        assert_eq!(CloneSearch::new(PgId::new(2, 0), 1, 4, 9, Some(&b)).run(&store), Ok(vec![b, c, a]));
    }
}
