//! Snapshots: clones, reads at one, rolling back, whiteouts.

use types::errno::{EFBIG, EINVAL, EIO, ENOENT, EOLDSNAPC};
use types::{LogOp, SNAP_DIR, osd_flag};

use super::*;
use crate::object::SS_ATTR;

impl Rig {
    fn snaps(&mut self, seq: u64, snaps: &[u64]) {
        (self.msg.snap_seq, self.msg.snaps) = (seq, snaps.to_vec());
    }

    fn at<T>(&mut self, snap: u64, f: impl FnOnce(&mut Self) -> T) -> T {
        self.msg.hobj.snap = snap;
        let out = f(self);
        self.msg.hobj.snap = SNAP_HEAD;
        out
    }

    fn roll_back(&mut self, oid: &str, snap: u64) -> i32 {
        self.run(oid, vec![OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: snap }, "")])
    }
}

#[test]
fn the_first_write_after_a_snapshot_clones_the_object() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("v1"), xattr(op::SETXATTR, "x", b"1")]), 0);
    r.snaps(5, &[5]);
    assert_eq!(r.run("o", vec![write_full("v2")]), 0);
    assert_eq!(r.run("o", vec![write_full("v3")]), 0);
    let kinds: Vec<LogOp> = r.log.iter().map(|l| l.op).collect();
    assert_eq!(kinds, [LogOp::Modify, LogOp::Clone, LogOp::Modify, LogOp::Modify]);
    assert_eq!(r.log[1].snaps(), [5]);
    r.forget();
    assert_eq!(r.data("o"), "v3");
    assert_eq!(r.at(5, |r| r.data("o")), "v1");
    assert_eq!(r.at(5, |r| r.one("o", xattr(op::GETXATTR, "x", b""))), (0, "1".into()));
    assert_eq!(r.at(4, |r| r.run("o", vec![read(0, 0)])), -ENOENT);
    assert_eq!(r.at(6, |r| r.data("o")), "v3");
    assert_eq!(r.at(5, |r| r.run("o", vec![write_full("no")])), -EINVAL);
    assert_eq!((r.stats.num_objects, r.stats.num_object_clones, r.stats.num_bytes), (2, 1, 4));
}

#[test]
fn a_deleted_object_is_still_readable_at_its_snapshots() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("v1")]), 0);
    r.snaps(3, &[3]);
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
    r.forget();
    assert_eq!(r.size("o"), Err(ENOENT));
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), -ENOENT);
    assert_eq!(r.at(3, |r| r.data("o")), "v1");
    assert_eq!(r.stats.num_whiteouts, 1);
    assert_eq!(r.roll_back("o", 3), 0);
    r.forget();
    assert_eq!(r.data("o"), "v1");
    assert_eq!(r.stats.num_whiteouts, 0);
}

#[test]
fn rollback_restores_any_snapshot() {
    let mut r = Rig::new();
    for (i, text) in ["a", "b", "c", "d"].into_iter().enumerate() {
        assert_eq!(r.run("o", vec![append(text)]), 0);
        let newest = i as u64 + 1;
        r.snaps(newest, &(1..=newest).rev().collect::<Vec<_>>());
    }
    assert_eq!(r.run("o", vec![write_full("head")]), 0);
    for (snap, text) in [(1, "a"), (2, "ab"), (3, "abc"), (4, "abcd")] {
        assert_eq!(r.at(snap, |r| r.data("o")), text);
    }
    assert_eq!(r.roll_back("o", 3), 0);
    r.forget();
    assert_eq!((r.data("o"), r.size("o")), ("abc".into(), Ok(3)));
    assert_eq!(r.at(4, |r| r.data("o")), "abcd");
}

#[test]
fn list_snaps_returns_clones_and_overlaps() {
    let mut r = Rig::new();
    let full = |b: u8, n: usize| OsdOp::extent(op::WRITEFULL, 0, n as u64, vec![b; n]);
    assert_eq!(r.run("o", vec![full(b'a', 8192)]), 0);
    r.snaps(7, &[7]);
    assert_eq!(r.run("o", vec![OsdOp::extent(op::WRITE, 0, 4096, vec![b'b'; 4096])]), 0);
    let (result, out) = r.at(SNAP_DIR, |r| r.one("o", plain(op::LIST_SNAPS)));
    assert_eq!(result, 0);
    let mut e = Encoder::new(0);
    e.versioned(2, 1, |e| {
        e.u32(2);
        for (clone, snaps, overlap) in [(7, vec![7_u64], vec![(4096_u64, 4096_u64)]), (SNAP_HEAD, vec![], vec![])] {
            e.versioned(1, 1, |e| {
                e.u64(clone);
                e.put(&snaps);
                e.put(&overlap);
                e.u64(8192);
            });
        }
        e.u64(7);
    });
    assert_eq!(out, e.finish());
    assert_eq!(r.stats.num_bytes, 8192 + 4096);
    assert_eq!(r.run("o", vec![plain(op::LIST_SNAPS)]), -EINVAL);
}

#[test]
fn ordersnap_refuses_an_outdated_snap_context() {
    let mut r = Rig::new();
    r.snaps(9, &[9]);
    assert_eq!(r.run("o", vec![write_full("x")]), 0);
    r.snaps(8, &[8]);
    r.msg.flags = osd_flag::ORDERSNAP;
    assert_eq!(r.run("o", vec![write_full("y")]), -EOLDSNAPC);
    r.snaps(8, &[9]);
    r.msg.flags = 0;
    assert_eq!(r.run("o", vec![write_full("y")]), -EINVAL);
}

impl Rig {
    /// Trims a snapshot from a clone and applies the outcome.
    pub(super) fn trim(&mut self, oid: &str, clone: u64, snap: u64) {
        let peer = self.peer();
        let clone = self.object(oid).with_snap(clone);
        let write = super::super::trim_clone(&mut self.env(&peer, &Prefetched::new()), &clone, snap)
            .expect("it can be trimmed");
        self.submit(*write);
    }

    fn object(&self, oid: &str) -> HObject {
        HObject { oid: oid.into(), hash: types::hash::rjenkins(oid.as_bytes()), ..self.msg.hobj.clone() }
    }

    fn snapset(&self, oid: &str) -> types::SnapSet {
        let raw = self.store.attr(Coll::Pg(self.msg.pgid), &self.object(oid).into(), SS_ATTR.as_bytes());
        denc::from_bytes(raw.expect("memory").expect("a head")).expect("it decodes")
    }

    /// Objects, clones, whiteouts and bytes, counted from the store.
    fn counted(&self) -> (i64, i64, i64, i64) {
        let coll = Coll::Pg(self.msg.pgid);
        let (all, _) = self.store.list(coll, &types::GHObject::min(), 1000).expect("memory");
        let mut sums = (0, 0, 0, 0);
        for oid in all.iter().filter(|o| !o.is_pgmeta()) {
            let raw = self.store.attr(coll, oid, crate::object::OI_ATTR.as_bytes()).expect("memory");
            let oi: types::ObjectInfo = denc::from_bytes(raw.expect("an info")).expect("it decodes");
            sums.0 += 1;
            sums.2 += i64::from(oi.is_whiteout());
            if oid.hobj.is_head() {
                sums.3 += oi.size.cast_signed();
                let set = self.snapset(&oid.hobj.oid.to_string());
                let own = set.clones.iter().map(|c| set.clone_bytes(*c).expect("a clone"));
                sums.3 += own.sum::<u64>().cast_signed();
            } else {
                sums.1 += 1;
            }
        }
        sums
    }

    fn sums(&self) -> (i64, i64, i64, i64) {
        let s = &self.stats;
        (s.num_objects, s.num_object_clones, s.num_whiteouts, s.num_bytes)
    }
}

/// An object with three clones: 2 for snapshot 2, 4 for snapshots 3 and 4, 5 for snapshot 5.
fn family() -> Rig {
    let mut r = Rig::new();
    let write = |off, n: usize| OsdOp::extent(op::WRITE, off, n as u64, vec![b'x'; n]);
    assert_eq!(r.run("o", vec![write(0, 100)]), 0);
    r.snaps(2, &[2]);
    assert_eq!(r.run("o", vec![write(0, 10)]), 0);
    r.snaps(4, &[4, 3, 2]);
    assert_eq!(r.run("o", vec![write(10, 10)]), 0);
    r.snaps(5, &[5, 4, 3, 2]);
    assert_eq!(r.run("o", vec![write(20, 100)]), 0);
    assert_eq!(r.sums(), r.counted());
    r
}

#[test]
fn a_clone_is_deleted_with_its_last_snapshot() {
    let mut r = family();
    assert_eq!(r.snapset("o").clone_snaps[&4], [4, 3]);
    r.log.clear();
    r.trim("o", 4, 3);
    let kinds: Vec<_> = r.log.iter().map(|e| (e.op, e.soid.snap)).collect();
    assert_eq!(kinds, [(LogOp::Modify, 4), (LogOp::Modify, SNAP_HEAD)]);
    assert_eq!(r.log[0].snaps(), [4]);
    assert_eq!(r.snapset("o").clone_snaps[&4], [4]);
    assert_eq!(r.at(3, |r| r.run("o", vec![read(0, 0)])), -ENOENT);
    assert_eq!(r.at(4, |r| r.size("o")), Ok(100));
    r.log.clear();
    r.trim("o", 4, 4);
    let kinds: Vec<_> = r.log.iter().map(|e| (e.op, e.soid.snap)).collect();
    assert_eq!(kinds, [(LogOp::Delete, 4), (LogOp::Modify, SNAP_HEAD)]);
    assert_eq!(r.snapset("o").clones, [2, 5]);
    assert_eq!(r.sums(), r.counted());
}

#[test]
fn a_removed_snapshot_of_an_image_shows_a_deep_copy_the_next_state_that_exists() {
    let (mut r, image) = (Rig::new(), "rbd_data.1.0");
    for (snaps, text) in [(&[1][..], "a"), (&[3, 2, 1], "b"), (&[4, 3, 2, 1], "c")] {
        r.snaps(snaps[0], snaps);
        assert_eq!([image, "other"].map(|oid| r.run(oid, vec![append(text)])), [0, 0]);
    }
    let size_with = |r: &mut Rig, oid, flags| {
        let (result, data) = r.one(oid, OsdOp { flags, ..read(0, 0) });
        (result == 0).then_some(data.len())
    };
    let shown_with = |r: &mut Rig, oid, flags| [1, 2, 3, 4].map(|snap| r.at(snap, |r| size_with(r, oid, flags)));
    let shown = |r: &mut Rig, oid| shown_with(r, oid, types::osd_op::op_flag::FADVISE_NOCACHE);
    r.removed_snaps = [(3, 2)].into_iter().collect();
    assert_eq!(shown_with(&mut r, image, 0), [None, Some(1), None, None]);
    assert_eq!(shown(&mut r, "other"), [None, Some(1), None, None]);
    assert_eq!(shown(&mut r, image), [None, Some(1), Some(1), Some(2)]);
    r.trim(image, 3, 3);
    r.trim(image, 4, 4);
    assert_eq!(shown(&mut r, image), [None, Some(1), Some(1), Some(3)]);
    r.purged_snaps = std::mem::take(&mut r.removed_snaps);
    assert_eq!(shown(&mut r, image), [None, Some(1), Some(1), Some(3)]);
}

#[test]
fn an_image_is_not_rolled_back_to_a_removed_snapshot() {
    let (mut r, image) = (Rig::new(), "rbd_data.1.0");
    assert_eq!(r.run(image, vec![append("a")]), 0);
    r.snaps(2, &[2]);
    assert_eq!(r.run(image, vec![append("b")]), 0);
    r.removed_snaps = [(2, 1)].into_iter().collect();
    assert_eq!((r.roll_back(image, 2), r.size(image)), (-EINVAL, Ok(2)));
    r.trim(image, 2, 2);
    r.purged_snaps = std::mem::take(&mut r.removed_snaps);
    assert_eq!((r.roll_back(image, 2), r.size(image)), (-EINVAL, Ok(2)));
}

#[test]
fn trimming_a_clone_reduces_the_overlap_of_the_next_older_one() {
    let mut r = family();
    let overlap = |r: &Rig, clone| r.snapset("o").clone_overlap[&clone].iter().collect::<Vec<_>>();
    assert_eq!((overlap(&r, 2), overlap(&r, 4)), (vec![(10, 90)], vec![(0, 10), (20, 80)]));
    r.trim("o", 4, 4);
    r.trim("o", 4, 3);
    assert_eq!(overlap(&r, 2), [(20, 80)]);
    assert_eq!(r.sums(), r.counted());
    r.trim("o", 5, 5);
    r.trim("o", 2, 2);
    assert_eq!((r.sums(), r.counted()), ((1, 0, 0, 120), (1, 0, 0, 120)));
}

#[test]
fn one_write_removes_the_clones_whose_snapshots_are_all_removed() {
    let mut r = family();
    r.removed_snaps = [(2, 2), (5, 1)].into_iter().collect();
    r.log.clear();
    r.trim("o", 2, 2);
    let kinds: Vec<_> = r.log.iter().map(|e| (e.op, e.soid.snap)).collect();
    assert_eq!(kinds, [(LogOp::Delete, 2), (LogOp::Delete, 5), (LogOp::Modify, SNAP_HEAD)]);
    assert_eq!(r.snapset("o").clone_overlap[&4].iter().collect::<Vec<_>>(), [(0, 10)]);
    assert_eq!((r.at(4, |r| r.size("o")), r.sums()), (Ok(100), r.counted()));
}

#[test]
fn one_write_removes_only_so_many_clones_and_bytes() {
    // The object's size, the length of the write after each snapshot, and how many clones are left.
    for (size, len, left) in [(100, 1, 4), (20 << 20, 1, 4), (4 << 20, 4 << 20, 17)] {
        let mut r = Rig::new();
        for snap in 0..=20 {
            r.snaps(snap, &(1..=snap).rev().collect::<Vec<_>>());
            assert_eq!(r.run("o", vec![write(size - len, "x".repeat(len as usize).leak())]), 0);
        }
        r.removed_snaps = [(1, 20)].into_iter().collect();
        r.trim("o", 1, 1);
        assert_eq!((r.snapset("o").clones.len(), r.sums()), (left, r.counted()));
    }
}

fn family_without_clone_4() -> Rig {
    let mut r = family();
    let (coll, oid) = (Coll::Pg(r.msg.pgid), r.object("o").with_snap(4).into());
    let mut lose = Transaction::new();
    lose.push(TxOp::Remove { coll, oid });
    r.store.apply(&lose).unwrap();
    r.forget();
    r
}

#[test]
fn a_lost_clone_is_not_removed_together_with_others() {
    let mut r = family_without_clone_4();
    r.removed_snaps = [(2, 4)].into_iter().collect();
    r.trim("o", 2, 2);
    assert_eq!(r.snapset("o").clones, [4]);
}

#[test]
fn a_rollback_to_a_lost_clone_fails_and_keeps_the_head() {
    let mut r = family_without_clone_4();
    let before = r.data("o");
    assert_eq!((r.roll_back("o", 4), r.data("o")), (-EIO, before));
}

/// Clients can see it: the version of a later request is that of the whiteout.
#[test]
fn an_object_that_one_request_creates_and_deletes_leaves_a_whiteout_as_in_ceph() {
    let mut r = Rig::new();
    r.snaps(5, &[5]);
    assert_eq!(r.run("o", vec![write_full("x"), plain(op::DELETE)]), 0);
    assert_eq!((r.sums(), r.counted()), ((1, 0, 1, 0), (1, 0, 1, 0)));
}

#[test]
fn a_whiteout_is_deleted_with_its_last_clone() {
    let mut r = family();
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
    assert_eq!((r.sums(), r.sums().2), (r.counted(), 1));
    for (clone, snap) in [(2, 2), (4, 3), (4, 4)] {
        r.trim("o", clone, snap);
    }
    assert_eq!(r.sums(), r.counted());
    r.log.clear();
    r.trim("o", 5, 5);
    let kinds: Vec<_> = r.log.iter().map(|e| (e.op, e.soid.snap)).collect();
    assert_eq!(kinds, [(LogOp::Delete, 5), (LogOp::Delete, SNAP_HEAD)]);
    assert_eq!((r.sums(), r.counted()), ((0, 0, 0, 0), (0, 0, 0, 0)));
    assert_eq!(r.stats.num_objects_dirty, 0);
}

#[test]
fn statistics_stay_correct_through_rollback_truncate_and_delete() {
    let mut r = family();
    assert_eq!(r.roll_back("o", 2), 0);
    assert_eq!(r.sums(), r.counted());
    r.snaps(6, &[6, 5, 4, 3, 2]);
    assert_eq!(r.run("o", vec![truncate(30)]), 0);
    assert_eq!(r.run("o", vec![OsdOp::extent(op::ZERO, 5, 10, "")]), 0);
    assert_eq!(r.sums(), r.counted());
    assert_eq!(r.roll_back("o", 3), 0);
    assert_eq!(r.run("o", vec![write_full("short")]), 0);
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
    assert_eq!(r.sums(), r.counted());
    assert_eq!(r.run("o", vec![append("back")]), 0);
    assert_eq!(r.sums(), r.counted());
    for (clone, snap) in [(2, 2), (4, 3), (4, 4), (5, 5), (6, 6)] {
        r.trim("o", clone, snap);
    }
    assert_eq!((r.sums(), r.counted()), ((1, 0, 0, 4), (1, 0, 0, 4)));
}

#[test]
fn the_store_gets_a_hint_again_after_it_has_lost_it_with_the_data() {
    let mut r = Rig::new();
    assert_eq!([1, 1].map(|size| r.stores_hint(size, 0)), [true, false]);
    r.snaps(3, &[3]);
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
    assert_eq!([1, 2].map(|size| r.stores_hint(size, 0)), [true, true]);
    assert_eq!(r.roll_back("o", 3), 0);
    assert_eq!([1, 2].map(|size| r.stores_hint(size, 0)), [false, true]);
}

#[test]
fn the_store_gets_every_hint_with_flags_and_the_first_without() {
    let mut r = Rig::new();
    assert_eq!([256, 256, 0, 0].map(|flags| r.stores_hint(9, flags)), [true, true, true, false]);
}

impl Rig {
    /// Runs a write with an allocation hint, and tells whether the store got that.
    fn stores_hint(&mut self, size: u64, flags: u32) -> bool {
        let args = OpArgs::AllocHint { expected_object_size: size, expected_write_size: size, flags };
        assert_eq!(self.run("o", vec![OsdOp::new(op::SETALLOCHINT, args, ""), write(0, "x")]), 0);
        self.last_txn.ops.iter().any(|op| matches!(op, TxOp::SetAllocHint { .. }))
    }

    /// An object whose twenty clones each lack two ranges of the next one.
    fn with_many_clones() -> Self {
        let mut r = Self::new();
        assert_eq!(r.run("o", vec![write(999, "x")]), 0);
        for snap in 1..=20 {
            r.snaps(snap, &(1..=snap).rev().collect::<Vec<_>>());
            assert_eq!(r.run("o", vec![write(snap, "a"), write(500 + snap, "b")]), 0);
        }
        r
    }

    /// Runs a write, and tells whether it has stored the whole snapset.
    fn stores_whole_snapset(&mut self, ops: Vec<OsdOp>) -> bool {
        assert_eq!(self.run("o", ops), 0);
        assert_eq!(self.snapset("o"), *self.contexts.get(&self.object("o")).unwrap().ssc);
        let has_it = |op: &TxOp| matches!(op, TxOp::SetAttrs { attrs, .. } if attrs.contains_key(SS_ATTR.as_bytes()));
        self.last_txn.ops.iter().any(has_it)
    }
}

#[test]
fn a_write_stores_the_whole_snapset_only_if_more_than_the_newest_overlap_changes() {
    let mut r = Rig::with_many_clones();
    let rollback = OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 5 }, "");
    for (ops, is_whole) in [
        (vec![write(20, "a")], false),
        (vec![write(0, "a")], false),
        (vec![write(100, "ab"), write(999, "c")], false),
        (vec![write(1, "over the range that was written first")], false),
        (vec![xattr(op::SETXATTR, "x", b"1"), append("d")], false),
        (vec![write_full("short")], false),
        (vec![rollback], true),
        (vec![plain(op::DELETE), write(0, "g")], true),
        (vec![plain(op::DELETE)], true),
        (vec![write(0, "i")], false),
    ] {
        assert_eq!(r.stores_whole_snapset(ops.clone()), is_whole, "{ops:?}");
    }
    r.snaps(22, &[20]);
    assert!(r.stores_whole_snapset(vec![write(0, "a")]), "no clone, but another seq");
    r.snaps(23, &[23, 20]);
    assert!(r.stores_whole_snapset(vec![write(0, "a")]));
}

#[test]
fn splices_keep_the_stored_snapset_right_after_any_writes() {
    let mut r = Rig::with_many_clones();
    for n in 0..300_u64 {
        let (off, len) = (n * n * 7919 % 1000, 1 + n as usize * 31 % 7);
        assert!(!r.stores_whole_snapset(vec![write(off, &"letters"[..len])]), "write {n}");
    }
}

#[test]
fn overlaps_with_too_many_ranges_lose_the_smallest_which_then_count_as_used() {
    let mut r = Rig::with_many_clones();
    let ranges = |r: &Rig| r.snapset("o").clone_overlap.values().map(|o| o.num_intervals()).collect::<Vec<_>>();
    r.cfg.overlap_ranges_max = 67;
    let writes = (1..=7).map(|n| write(600 + 10 * n, "c")).collect();
    assert_eq!((r.run("o", writes), &ranges(&r)[18..]), (0, &[3, 10][..]));
    assert_eq!((r.run("o", vec![write(200, "d")]), &ranges(&r)[18..]), (0, &[3, 8][..]));
    assert_eq!(r.snapset("o").clone_overlap[&20].size(), 1000 - 10 - 3 * 9, "the smallest ones are left out");
    assert_eq!(r.sums(), r.counted());
    r.snaps(21, &(1..=21).rev().collect::<Vec<_>>());
    assert_eq!(r.roll_back("o", 1), 0);
    assert_eq!((r.data("o")[200], ranges(&r)[20]), (0, 8));
    assert_eq!(r.sums(), r.counted());
}

#[test]
fn attributes_that_a_rollback_restores_count_towards_the_limit() {
    let mut r = Rig::new();
    r.cfg.attrs_bytes_max = 3000;
    let set = |name| xattr(op::SETXATTR, name, &[7; 2000]);
    assert_eq!(r.run("o", vec![set("a")]), 0);
    r.snaps(1, &[1]);
    assert_eq!(r.run("o", vec![xattr(op::RMXATTR, "a", b"")]), 0);
    assert_eq!(r.run("o", vec![OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 1 }, ""), set("b")]), -EFBIG);
    r.cfg.attrs_bytes_max = 2000;
    assert_eq!(r.roll_back("o", 1), -EFBIG);
    r.cfg.attrs_bytes_max = 3000;
    assert_eq!(r.roll_back("o", 1), 0);
}

#[test]
fn a_snapset_that_recovery_could_not_send_gets_no_further_clone() {
    let mut r = Rig::with_many_clones();
    r.cfg.attrs_bytes_max = 4000;
    r.snaps(400, &(1..=400).rev().collect::<Vec<_>>());
    assert_eq!([write(0, "a"), plain(op::DELETE)].map(|op| r.run("o", vec![op])), [-EFBIG; 2]);
    r.snaps(400, &(1..=30).rev().collect::<Vec<_>>());
    assert_eq!(r.run("o", vec![write(0, "a")]), 0, "most of the snapshots have been removed");
}
