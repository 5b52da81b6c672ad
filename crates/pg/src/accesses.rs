//! What a PG will need from the store for a message, so that it can be prefetched.
//!
//! These are guesses from messages that nobody has checked yet: a wrong one costs time, and changes no result.

use bytes::Bytes;
use denc::{ByteStr, Decoder, from_bytes};
use messages::{Body, MOSDOp, MOSDPGScan, MOSDRepOp, Message, PushOp};
use os::{Access, AccessKind, Coll, ObjectRead, Transaction, TxOp, prefix_end};
use types::osd_op::is_write;
use types::{GHObject, HObject, OpArgs, OsdOp, SnapId, op};

use crate::env::PgConfig;
use crate::object::SS_ATTR;
use crate::snap_map;

/// Only so many accesses of a message are looked at, and so many omap keys of an op.
const ACCESSES_MAX: usize = 32;
const KEYS_MAX: usize = 256;
/// Only so much of an op's input is looked at: keys are copied.
const INPUT_MAX: usize = 32 << 10;
/// Which keys a method of the class `rbd` reads is not known. This many cover the header of an image.
const KEYS_OF_CALL: usize = 64;

/// See [`node::Node::accesses`].
pub fn accesses(store: &dyn ObjectRead, cfg: &PgConfig, msg: &Message) -> Vec<Access> {
    match &msg.body {
        Body::MOSDOp(m) => of_request(store, cfg, m),
        Body::MOSDRepOp(m) => of_write(m),
        Body::MOSDPGPush(m) => first(m.pushes.iter().flat_map(|push| of_push(Coll::Pg(m.pgid), push))),
        Body::MOSDPGPull(m) => {
            first(m.pulls.iter().map(|pull| Access::new(Coll::Pg(m.pgid), pull.soid.clone(), AccessKind::Attrs)))
        }
        Body::MOSDPGBackfillRemove(m) => {
            first(m.objects.iter().flat_map(|(soid, _)| of_removal(Coll::Pg(m.pgid), soid.clone().into())))
        }
        Body::MOSDPGRecoveryDelete(m) => {
            first(m.objects.iter().flat_map(|(soid, _)| of_removal(Coll::Pg(m.pgid), soid.clone().into())))
        }
        Body::MOSDPGScan(m) if m.op == MOSDPGScan::GET_DIGEST => {
            vec![Access::new(Coll::Pg(m.pgid), m.begin.clone(), AccessKind::List { max: cfg.backfill_scan_max })]
        }
        _ => Vec::new(),
    }
}

fn first(accesses: impl Iterator<Item = Access>) -> Vec<Access> {
    accesses.take(ACCESSES_MAX).collect()
}

/// The access itself, and for a clone its entry in the index of clones.
pub(crate) fn of_change(coll: Coll, oid: GHObject, kind: AccessKind) -> impl Iterator<Item = Access> {
    let entry = (oid.hobj.is_snap() && !oid.is_pgmeta()).then(|| snap_map::entry_access(&oid.hobj));
    [Access { coll, oid, kind }].into_iter().chain(entry)
}

pub(crate) fn of_removal(coll: Coll, oid: GHObject) -> impl Iterator<Item = Access> {
    of_change(coll, oid, AccessKind::REMOVE)
}

fn of_request(store: &dyn ObjectRead, cfg: &PgConfig, m: &MOSDOp) -> Vec<Access> {
    let coll = Coll::Pg(m.pgid);
    if let Some((cursor, max)) = m.ops.first().and_then(listing) {
        return vec![Access::new(coll, cursor, AccessKind::List { max: max.min(cfg.max_pgls) as usize })];
    }
    let head = Access::new(coll, m.hobj.head(), AccessKind::Attrs);
    let may_clone = !m.snaps.is_empty() && m.ops.iter().any(|o| is_write(o.op));
    let (mut soid, mut after_clone) = (m.hobj.head(), false);
    // Only the snapset tells which clone is read, and whether a write makes one.
    if may_clone || m.hobj.is_snap() {
        if store.residency().would_wait(&head) {
            return vec![head];
        }
        if let Some((seq, clones)) = store.attr(coll, &head.oid, SS_ATTR.as_bytes()).ok().flatten().and_then(clones_in)
        {
            after_clone = may_clone && m.snaps[0] > seq;
            soid.snap = clones.into_iter().find(|clone| *clone >= m.hobj.snap).unwrap_or(soid.snap);
        }
    }
    let mut kinds: Vec<_> = m.ops.iter().take(ACCESSES_MAX).filter_map(|o| kind_of(o, cfg, after_clone)).collect();
    kinds.dedup();
    if after_clone && !kinds.iter().any(|kind| matches!(kind, AccessKind::Write { .. })) {
        kinds.push(AccessKind::CLONE);
    }
    kinds.into_iter().map(|kind| Access::new(coll, soid.clone(), kind)).chain([head]).collect()
}

/// The `seq` and the `clones` of an encoded snapset, without the rest, which may be large.
fn clones_in(snapset: Bytes) -> Option<(SnapId, Vec<SnapId>)> {
    let fields = |d: &mut Decoder, _| {
        let (seq, _head_exists, _snaps) = (d.u64()?, d.u8()?, d.get::<Vec<SnapId>>()?);
        Ok((seq, d.get()?))
    };
    Decoder::new(snapset).versioned("SnapSet", 3, fields).ok()
}

/// Where a listing of objects begins, and how many it asks for.
fn listing(o: &OsdOp) -> Option<(HObject, u64)> {
    let (op::PGNLS | op::PGLS, OpArgs::Pgls { count, .. }) = (o.op, &o.args) else { return None };
    Some((Decoder::new(o.indata.clone()).get().ok()?, *count))
}

fn kind_of(o: &OsdOp, cfg: &PgConfig, after_clone: bool) -> Option<AccessKind> {
    let (off, len) = match o.args {
        OpArgs::Extent { offset, length, .. } => (offset, length),
        _ => (0, 0),
    };
    let input = || Decoder::new(o.indata.slice(..o.indata.len().min(INPUT_MAX)));
    Some(match o.op {
        op::READ | op::SPARSE_READ | op::MAPEXT | op::CMPEXT => {
            AccessKind::Read { off, len: if len == 0 { u64::MAX } else { len } }
        }
        op::WRITE | op::ZERO => AccessKind::Write { off, len, after_clone },
        op::TRUNCATE => AccessKind::Write { off, len: u64::MAX, after_clone },
        op::WRITEFULL | op::DELETE => AccessKind::Write { off: 0, len: u64::MAX, after_clone },
        op::OMAPGETKEYS | op::OMAPGETVALS => {
            let mut d = input();
            let (after, max): (ByteStr, u64) = d.get().ok()?;
            let prefix: ByteStr = if o.op == op::OMAPGETVALS { d.get().ok()? } else { ByteStr::default() };
            let before = prefix_end(prefix.as_bytes()).map(ByteStr::from);
            let max = max.min(cfg.max_omap_entries_per_request) as usize;
            // The key `after` may exist, and the reply tells whether there are more.
            AccessKind::OmapRange { from: after.max(prefix), before, max: max.saturating_add(2) }
        }
        op::OMAPGETVALSBYKEYS => {
            let mut d = input();
            let count = KEYS_MAX.min(d.u32().ok()? as usize);
            AccessKind::OmapKeys((0..count).map_while(|_| d.get().ok()).collect())
        }
        op::OMAPRMKEYRANGE => {
            let (from, before) = input().get().ok()?;
            AccessKind::OmapRange { from, before: Some(before), max: usize::MAX }
        }
        op::CALL if matches!(o.args, OpArgs::Cls { class_len: 3, .. }) && o.indata.starts_with(b"rbd") => {
            AccessKind::OmapRange { from: ByteStr::default(), before: None, max: KEYS_OF_CALL }
        }
        _ => return None,
    })
}

fn of_write(m: &MOSDRepOp) -> Vec<Access> {
    // The PG reports one that does not decode.
    let txn: Transaction = from_bytes(m.data.to_bytes()).unwrap_or_default();
    let mut cloned = None;
    let access = |op: TxOp| {
        let write =
            |oid: &GHObject, off, len| AccessKind::Write { off, len, after_clone: cloned.as_ref() == Some(oid) };
        let (coll, kind, oid) = match op {
            TxOp::Clone { coll, oid, .. } => {
                cloned = Some(oid.clone());
                (coll, AccessKind::CLONE, oid)
            }
            TxOp::Write { coll, oid, off, data, .. } => (coll, write(&oid, off, data.len() as u64), oid),
            TxOp::Zero { coll, oid, off, len } => (coll, write(&oid, off, len), oid),
            TxOp::Truncate { coll, oid, size } => (coll, write(&oid, size, u64::MAX), oid),
            TxOp::Remove { coll, oid } => (coll, write(&oid, 0, u64::MAX), oid),
            TxOp::SetAttrs { coll, oid, .. } => (coll, AccessKind::Attrs, oid),
            TxOp::OmapRmRange { coll, oid, first, last } => {
                (coll, AccessKind::OmapRange { from: first, before: Some(last), max: usize::MAX }, oid)
            }
            _ => return None,
        };
        Some(of_change(coll, oid, kind))
    };
    first(txn.ops.into_iter().filter_map(access).flatten())
}

/// The blocks that the new data replaces in an old copy.
fn of_push(coll: Coll, push: &PushOp) -> impl Iterator<Item = Access> {
    let write =
        move |(off, len)| Access::new(coll, push.soid.clone(), AccessKind::Write { off, len, after_clone: false });
    of_change(coll, push.soid.clone().into(), AccessKind::Attrs).chain(push.data_included.iter().map(write))
}

#[cfg(test)]
mod tests {
    use denc::to_bytes;
    use os::{ColdStore, MemStore};
    use types::options::Config;
    use types::{SNAP_HEAD, SnapSet, SpgId, features};

    use super::*;

    fn coll() -> Coll {
        Coll::Pg(SpgId::default())
    }

    fn member(snap: SnapId) -> HObject {
        HObject { oid: "o".into(), snap, pool: SpgId::default().pgid.pool, ..HObject::default() }
    }

    /// Has a head with the clones 4 and 8.
    fn store() -> MemStore {
        let snapset = SnapSet { seq: 8, snaps: vec![8, 4], clones: vec![4, 8], ..SnapSet::default() };
        let attrs = [(SS_ATTR.into(), to_bytes(&snapset, features::ALL))].into();
        let set = TxOp::SetAttrs { coll: coll(), oid: member(SNAP_HEAD).into(), attrs };
        let mut store = MemStore::new();
        store.apply(&Transaction { ops: vec![TxOp::MkColl { coll: coll(), bits: 0 }, set] }).unwrap();
        store
    }

    fn of(store: &dyn ObjectRead, msg: impl Into<Message>) -> Vec<Access> {
        accesses(store, &PgConfig::new(&Config::daemon(), 1), &msg.into())
    }

    fn request(snap: SnapId, snaps: &[SnapId], op: OsdOp) -> MOSDOp {
        MOSDOp { hobj: member(snap), snaps: snaps.into(), ops: vec![op], ..MOSDOp::default() }
    }

    fn on(snap: SnapId, kind: AccessKind) -> Access {
        Access::new(coll(), member(snap), kind)
    }

    #[test]
    fn a_read_of_a_snapshot_needs_the_head_first_and_then_the_clone_that_has_it() {
        let (store, read) = (store(), |snap| request(snap, &[], OsdOp::extent(op::READ, 5, 10, Vec::new())));
        let cold = ColdStore { store: &store, would_wait: &|_| true };
        assert_eq!(of(&cold, read(3)), [on(SNAP_HEAD, AccessKind::Attrs)]);
        for (snap, clone) in [(3, 4), (4, 4), (5, 8), (9, SNAP_HEAD), (SNAP_HEAD, SNAP_HEAD)] {
            assert_eq!(of(&store, read(snap))[0], on(clone, AccessKind::Read { off: 5, len: 10 }));
        }
    }

    #[test]
    fn only_the_first_write_after_a_snapshot_needs_what_a_clone_does() {
        for (newest, after_clone) in [(8, false), (9, true)] {
            let write = request(SNAP_HEAD, &[newest, 4], OsdOp::extent(op::WRITE, 5, 1, vec![1]));
            assert_eq!(of(&store(), write)[0], on(SNAP_HEAD, AccessKind::Write { off: 5, len: 1, after_clone }));
        }
    }

    #[test]
    fn omap_ops_need_their_keys_and_bad_ones_only_the_object() {
        let first =
            |op, indata| of(&store(), request(SNAP_HEAD, &[], OsdOp { op, indata, ..OsdOp::default() })).remove(0).kind;
        let [a, m, n] = ["a", "m", "n"].map(ByteStr::from);
        let keys = to_bytes(&vec![a.clone(), m.clone()], 0);
        assert_eq!(first(op::OMAPGETVALSBYKEYS, keys), AccessKind::OmapKeys(vec![a.clone(), m.clone()]));
        let with_prefix = to_bytes(&(a, (u64::MAX, m.clone())), 0);
        assert_eq!(first(op::OMAPGETVALS, with_prefix), AccessKind::OmapRange { from: m, before: Some(n), max: 1026 });
        for op in [op::OMAPGETVALSBYKEYS, op::OMAPGETVALS, op::OMAPGETKEYS, op::OMAPRMKEYRANGE] {
            assert_eq!(first(op, Bytes::from_static(&[0xff; 3])), AccessKind::Attrs);
        }
    }

    #[test]
    fn a_replica_needs_what_the_transaction_changes() {
        let (coll, oid) = (coll(), GHObject::from(member(SNAP_HEAD)));
        let ops = vec![
            TxOp::Clone { coll, oid: oid.clone(), dest: member(9).into() },
            TxOp::Write { coll, oid, off: 512, data: vec![1; 512].into(), fadvise: 0 },
            TxOp::Remove { coll, oid: member(4).into() },
        ];
        let data = to_bytes(&Transaction { ops }, features::ALL).into();
        let write = |off, len| on(SNAP_HEAD, AccessKind::Write { off, len, after_clone: true });
        let expected = [write(0, 0), write(512, 512), on(4, AccessKind::REMOVE), snap_map::entry_access(&member(4))];
        assert_eq!(of(&store(), MOSDRepOp { data, ..MOSDRepOp::default() }), expected);
    }
}
