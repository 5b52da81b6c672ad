//! What a PG will need from the store for a message, so that it can be prefetched.
//!
//! These are guesses from messages that nobody has checked yet: a wrong one costs time, and changes no result.

use denc::{ByteStr, Decoder, from_bytes};
use messages::{Body, MOSDOp, MOSDPGScan, MOSDRepOp, Message, PullOp, PushOp};
use os::{Access, AccessKind, Coll, ObjectRead, Transaction, TxOp, prefix_end};
use types::osd_op::is_write;
use types::{GHObject, HObject, IntervalSet, OpArgs, OsdOp, SnapSet, op};

use crate::env::PgConfig;
use crate::object::SS_ATTR;
use crate::snap_map;

/// Only so many accesses of a message are looked at, and so many omap keys of an op.
const ACCESSES_MAX: usize = 32;
const KEYS_MAX: usize = 256;
/// So many objects of a listing are prefetched.
const LISTED_MAX: usize = 512;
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
        Body::MOSDPGPull(m) => first(m.pulls.iter().flat_map(|pull| of_pull(Coll::Pg(m.pgid), pull))),
        Body::MOSDPGBackfillRemove(m) => {
            first(m.objects.iter().flat_map(|(soid, _)| of_removal(Coll::Pg(m.pgid), soid.clone().into())))
        }
        Body::MOSDPGRecoveryDelete(m) => {
            first(m.objects.iter().flat_map(|(soid, _)| of_removal(Coll::Pg(m.pgid), soid.clone().into())))
        }
        Body::MOSDPGScan(m) if m.op == MOSDPGScan::GET_DIGEST => {
            of_backfill_listing(store, cfg, Coll::Pg(m.pgid), &m.begin)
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

/// The attributes of an object, and for a clone those of its head.
pub(crate) fn with_head(coll: Coll, soid: &HObject) -> impl Iterator<Item = Access> {
    let members = [soid.clone()].into_iter().chain(soid.is_snap().then(|| soid.head()));
    members.map(move |member| Access::new(coll, member, AccessKind::Attrs))
}

/// The listing itself. Once that is in memory, the attributes of its objects: large ones are stored apart.
pub(crate) fn of_backfill_listing(store: &dyn ObjectRead, cfg: &PgConfig, coll: Coll, begin: &HObject) -> Vec<Access> {
    let max = cfg.backfill_scan_max;
    let listing = Access::new(coll, begin.clone(), AccessKind::List { max });
    let would_wait = |access: &Access| store.residency().would_wait(access);
    if would_wait(&listing) {
        return vec![listing];
    }
    let (objects, _) = store.list(coll, &listing.oid, max).unwrap_or_default();
    objects
        .into_iter()
        .map(|oid| Access::new(coll, oid, AccessKind::Attrs))
        .filter(would_wait)
        .take(LISTED_MAX)
        .collect()
}

/// For [`ObjectRead::shared_ranges`] of an object and these members of its family.
pub(crate) fn of_shared_blocks(coll: Coll, soid: &HObject, members: Vec<HObject>) -> impl Iterator<Item = Access> {
    // Before it searches several members, the store looks up the owners of the blocks, as for a removal.
    let kind = if members.len() > 2 { AccessKind::REMOVE } else { AccessKind::READ_ALL };
    let own = (!members.is_empty()).then(|| Access::new(coll, soid.clone(), kind));
    own.into_iter().chain(members.into_iter().map(move |member| Access::new(coll, member, AccessKind::READ_ALL)))
}

fn of_request(store: &dyn ObjectRead, cfg: &PgConfig, m: &MOSDOp) -> Vec<Access> {
    let coll = Coll::Pg(m.pgid);
    if let Some((cursor, max)) = m.ops.first().and_then(listing) {
        return vec![Access::new(coll, cursor, AccessKind::List { max: max.min(cfg.max_pgls) as usize })];
    }
    let head = Access::new(coll, m.hobj.head(), AccessKind::Attrs);
    let may_clone = !m.snaps.is_empty() && m.ops.iter().any(|o| is_write(o.op));
    let rollback_to = m.ops.iter().find_map(|o| match (o.op, &o.args) {
        (op::ROLLBACK, OpArgs::Snap { snapid }) => Some(*snapid),
        _ => None,
    });
    // Only the snapset tells which clone is read or restored, and whether a write makes one.
    let mut snapset = None;
    if may_clone || m.hobj.is_snap() || rollback_to.is_some() {
        if store.residency().would_wait(&head) {
            return vec![head];
        }
        let raw = store.attr(coll, &head.oid, SS_ATTR.as_bytes()).ok().flatten();
        snapset = raw.and_then(|raw| SnapSet::decode_lists(raw).ok());
    }
    let clone_with = |snap| Some(m.hobj.with_snap(*snapset.as_ref()?.clones.iter().find(|clone| **clone >= snap)?));
    let after_clone = may_clone && snapset.as_ref().is_some_and(|set| m.snaps[0] > set.seq);
    let soid = clone_with(m.hobj.snap).unwrap_or_else(|| m.hobj.head());
    let restored = rollback_to.and_then(clone_with).map(|clone| Access::new(coll, clone, AccessKind::CLONE));
    let mut kinds: Vec<_> = m.ops.iter().take(ACCESSES_MAX).filter_map(|o| kind_of(o, cfg, after_clone)).collect();
    kinds.dedup();
    if after_clone && !kinds.iter().any(|kind| matches!(kind, AccessKind::Write { .. })) {
        kinds.push(AccessKind::CLONE);
    }
    kinds.into_iter().map(|kind| Access::new(coll, soid.clone(), kind)).chain(restored).chain([head]).collect()
}

/// Where a listing of objects begins, and how many it asks for.
fn listing(o: &OsdOp) -> Option<(HObject, u64)> {
    let (op::PGNLS | op::PGLS, OpArgs::Pgls { count, .. }) = (o.op, &o.args) else { return None };
    Some((Decoder::new(o.indata.clone()).get().ok()?, *count))
}

fn kind_of(o: &OsdOp, cfg: &PgConfig, after_clone: bool) -> Option<AccessKind> {
    let (off, len) = match o.args {
        OpArgs::Extent { offset, length, .. } | OpArgs::WriteSame { offset, length, .. } => (offset, length),
        _ => (0, 0),
    };
    let input = || Decoder::new(o.indata.slice(..o.indata.len().min(INPUT_MAX)));
    Some(match o.op {
        op::READ | op::SPARSE_READ | op::MAPEXT | op::CMPEXT => {
            AccessKind::Read { off, len: if len == 0 { u64::MAX } else { len } }
        }
        op::WRITE | op::WRITESAME | op::ZERO => AccessKind::Write { off, len, after_clone },
        op::TRUNCATE => AccessKind::Write { off, len: u64::MAX, after_clone },
        op::WRITEFULL | op::DELETE | op::ROLLBACK | op::COPY_FROM | op::COPY_FROM2 => {
            AccessKind::Write { off: 0, len: u64::MAX, after_clone }
        }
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
        op::OMAP_CMP => {
            let mut d = input();
            let count = KEYS_MAX.min(d.u32().ok()? as usize);
            let comparisons = (0..count).map_while(|_| d.get::<(ByteStr, (ByteStr, i32))>().ok());
            AccessKind::OmapKeys(comparisons.map(|(key, _)| key).collect())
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

/// What the last piece takes from the family, and the blocks of an old copy that it replaces.
fn of_push(coll: Coll, push: &PushOp) -> Vec<Access> {
    let (soid, sources) = (&push.soid, &push.recovery_info.clone_subset);
    let own = |kind| of_change(coll, soid.clone().into(), kind);
    if !push.after_progress.is_complete() {
        return own(AccessKind::Attrs).collect();
    }
    let share = |(member, ranges): (&HObject, &IntervalSet)| {
        Access::new(coll, member.clone(), AccessKind::Share(ranges.clone()))
    };
    let Some(kept) = sources.get(soid).filter(|_| push.before_progress.first) else {
        return first(own(AccessKind::REMOVE).chain(sources.iter().map(share)));
    };
    // It is changed in place.
    let write = |off, len| AccessKind::Write { off, len, after_clone: false };
    let size = kept.range_end().unwrap_or(0);
    let mut gaps = IntervalSet::from_iter([(0, size)]);
    gaps.subtract(kept);
    let taken = sources.iter().filter(|(member, _)| *member != soid).map(share);
    let replaced = gaps.iter().map(|(off, len)| Access::new(coll, soid.clone(), write(off, len)));
    first(own(write(size, u64::MAX)).chain(taken).chain(replaced))
}

/// Reading the piece itself does not hold up the PG.
fn of_pull(coll: Coll, PullOp { soid, recovery_info, recovery_progress }: &PullOp) -> impl Iterator<Item = Access> {
    let may_share = recovery_progress.first && recovery_info.head_version.is_some();
    let offered = recovery_info.clone_subset.keys().filter(|_| may_share).take(ACCESSES_MAX).cloned().collect();
    with_head(coll, soid).chain(of_shared_blocks(coll, soid, offered))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;
    use denc::to_bytes;
    use messages::{MOSDPGPull, MOSDPGPush};
    use os::{ColdStore, MemStore};
    use types::options::Config;
    use types::{EVersion, SNAP_HEAD, SnapId, SpgId, features};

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
    fn a_rollback_needs_the_blocks_of_the_head_and_what_it_takes_to_clone_its_source() {
        let rollback = OsdOp { op: op::ROLLBACK, args: OpArgs::Snap { snapid: 3 }, ..OsdOp::default() };
        let expected = [on(SNAP_HEAD, AccessKind::REMOVE), on(4, AccessKind::CLONE), on(SNAP_HEAD, AccessKind::Attrs)];
        assert_eq!(of(&store(), request(SNAP_HEAD, &[], rollback)), expected);
    }

    #[test]
    fn omap_ops_need_their_keys_and_bad_ones_only_the_object() {
        let first =
            |op, indata| of(&store(), request(SNAP_HEAD, &[], OsdOp { op, indata, ..OsdOp::default() })).remove(0).kind;
        let [a, m, n] = ["a", "m", "n"].map(ByteStr::from);
        let keys = to_bytes(&vec![a.clone(), m.clone()], 0);
        assert_eq!(first(op::OMAPGETVALSBYKEYS, keys), AccessKind::OmapKeys(vec![a.clone(), m.clone()]));
        let comparisons = to_bytes(&vec![(a.clone(), (n.clone(), 1)), (m.clone(), (n.clone(), 1))], 0);
        assert_eq!(first(op::OMAP_CMP, comparisons), AccessKind::OmapKeys(vec![a.clone(), m.clone()]));
        let with_prefix = to_bytes(&(a, (u64::MAX, m.clone())), 0);
        assert_eq!(first(op::OMAPGETVALS, with_prefix), AccessKind::OmapRange { from: m, before: Some(n), max: 1026 });
        for op in [op::OMAPGETVALSBYKEYS, op::OMAPGETVALS, op::OMAPGETKEYS, op::OMAPRMKEYRANGE, op::OMAP_CMP] {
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

    #[test]
    fn a_listing_for_backfill_comes_before_the_attributes_of_its_objects() {
        let (store, scan) =
            (store(), || MOSDPGScan { op: MOSDPGScan::GET_DIGEST, begin: HObject::min(), ..MOSDPGScan::default() });
        let cold = ColdStore { store: &store, would_wait: &|_| true };
        assert_matches!(of(&cold, scan())[..], [Access { kind: AccessKind::List { .. }, .. }]);
        let listed = ColdStore { store: &store, would_wait: &|access| access.kind == AccessKind::Attrs };
        assert_eq!(of(&listed, scan()), [on(SNAP_HEAD, AccessKind::Attrs)]);
    }

    #[test]
    fn the_source_of_a_pull_looks_for_shared_blocks_only_for_the_first_piece() {
        let pull = |first| {
            let mut pull = PullOp { soid: member(8), ..PullOp::default() };
            pull.recovery_progress.first = first;
            pull.recovery_info.head_version = Some(EVersion::new(1, 1));
            pull.recovery_info.clone_subset.insert(member(4), IntervalSet::new());
            of(&store(), MOSDPGPull { pulls: vec![pull], ..MOSDPGPull::default() })
        };
        let attrs = [on(8, AccessKind::Attrs), on(SNAP_HEAD, AccessKind::Attrs)];
        assert_eq!(pull(false), attrs);
        assert_eq!(pull(true), [attrs, [on(8, AccessKind::READ_ALL), on(4, AccessKind::READ_ALL)]].concat());
    }

    #[test]
    fn only_the_last_piece_of_a_push_needs_the_blocks_of_clones_and_of_an_old_copy() {
        let taken: IntervalSet = [(2, 8), (15, 5)].into_iter().collect();
        let push = |source, is_first, is_last| {
            let mut push =
                PushOp { soid: member(SNAP_HEAD), data_included: [(10, 5)].into_iter().collect(), ..PushOp::default() };
            push.before_progress.first = is_first;
            (push.after_progress.data_complete, push.after_progress.omap_complete) = (is_last, true);
            push.recovery_info.clone_subset.insert(member(source), taken.clone());
            of(&store(), MOSDPGPush { pushes: vec![push], ..MOSDPGPush::default() })
        };
        let (head, share) = (|kind| on(SNAP_HEAD, kind), |snap| on(snap, AccessKind::Share(taken.clone())));
        assert_eq!(push(8, true, false), [head(AccessKind::Attrs)]);
        assert_eq!(push(8, true, true), [head(AccessKind::REMOVE), share(8)]);
        assert_eq!(push(SNAP_HEAD, false, true), [head(AccessKind::REMOVE), share(SNAP_HEAD)]);
        let write = |off, len| head(AccessKind::Write { off, len, after_clone: false });
        assert_eq!(push(SNAP_HEAD, true, true), [write(20, u64::MAX), write(0, 2), write(10, 5)]);
    }
}
