//! Requests that would take too much memory, or leave what cannot be replicated.

use types::errno::{EEXIST, EFBIG, EINVAL, EMSGSIZE, EOVERFLOW, MAX_ERRNO};
use types::{op_flag, osd_flag};

use super::*;

fn fill(length: u64) -> OsdOp {
    OsdOp::new(op::WRITESAME, OpArgs::WriteSame { offset: 0, length, data_length: 4 }, "same")
}

#[test]
fn no_setting_allows_objects_that_stores_refuse() {
    let mut config = Config::daemon();
    config.set("osd_max_object_size", "8G", types::options::Source::Mon).expect("a size");
    let mut r = Rig { cfg: PgConfig::new(&config, 1), ..Rig::new() };
    assert_eq!(r.run("o", vec![write(5 << 30, "x")]), -EFBIG);
}

#[test]
fn a_short_request_cannot_take_any_amount_of_memory() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = (2 << 20) + 4096;
    assert_eq!(r.run("o", vec![fill(3 << 20)]), -EMSGSIZE);
    assert_eq!(r.run("o", vec![fill(1 << 20); 100]), -EMSGSIZE);
    assert_eq!(r.run("o", vec![fill(1 << 20); 2]), 0);
    for len in [1 << 20, 32 << 10] {
        assert_eq!(r.run("o", vec![read(0, len); 100]), -EMSGSIZE);
        assert_eq!(r.run("o", vec![read(0, len); 2]), 0);
    }
    assert_eq!(r.bulk_reads.len(), 2, "nothing is read for a request that is refused");
    let args = OpArgs::Checksum { offset: 0, length: 0, chunk_size: 0, kind: types::osd_op::checksum_type::CRC32C };
    assert_eq!(r.run("o", vec![OsdOp::new(op::CHECKSUM, args, "init"); 100]), -EMSGSIZE);
    r.cfg.request_bytes_max = 10;
    assert_eq!(r.data("o").len(), 1 << 20, "a single read is never refused");
    assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[("key", "value")]))]), -EMSGSIZE);
}

#[test]
fn a_short_request_cannot_take_any_amount_of_time() {
    let mut r = Rig::new();
    let resize = [truncate(0), truncate(8 << 20)];
    assert_eq!(r.run("o", vec![write(0, "x"), resize[1].clone()]), 0);
    (r.msg.snap_seq, r.msg.snaps) = (3, vec![3]);
    assert_eq!(r.run("o", (0..2000).map(|n| write(2 * n, "x")).collect()), 0);
    r.cfg.request_bytes_max = 1 << 20;
    let rollback = OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 3 }, "");
    for ops in [&[OsdOp::extent(op::MAPEXT, 0, 8 << 20, "")][..], &[rollback], &resize] {
        let mut repeated = |times| r.run("o", std::iter::repeat_n(ops, times).flatten().cloned().collect());
        assert_eq!([repeated(100), repeated(10)], [-EMSGSIZE, 0], "{ops:?}");
    }
}

#[test]
fn no_setting_makes_a_push_too_large_for_a_message() {
    let mut config = Config::daemon();
    config.set("osd_recovery_max_chunk", "1G", types::options::Source::Mon).expect("a size");
    assert_eq!(PgConfig::new(&config, 1).recovery_max_chunk, 8 << 20);
}

#[test]
fn attributes_and_omap_header_have_a_limit_together() {
    let mut r = Rig::new();
    r.cfg.attrs_bytes_max = 3000;
    let set = |name| xattr(op::SETXATTR, name, &[7; 1000]);
    assert_eq!(r.run("o", vec![set("a"), set("b"), set("c")]), -EFBIG);
    for name in ["a", "b", "b"] {
        assert_eq!(r.run("o", vec![set(name)]), 0);
    }
    assert_eq!(r.run("o", vec![set("c")]), -EFBIG);
    assert_eq!(r.run("o", vec![OsdOp::new(op::OMAPSETHEADER, OpArgs::default(), vec![7; 1000])]), -EFBIG);
    assert_eq!(r.run("o", vec![xattr(op::RMXATTR, "a", b""), set("c")]), 0);
}

#[test]
fn the_log_does_not_keep_what_a_failed_write_has_read() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![fill(4000)]), 0);
    r.msg.flags = osd_flag::RETURNVEC;
    assert_eq!(r.run("o", vec![read(0, 0), with_flags(plain(op::CREATE), op_flag::EXCL)]), -EEXIST);
    let entry = r.log.last().expect("the failure");
    assert!(denc::to_bytes(entry, types::features::ALL).len() < 1000);
}

fn copy_from(name: &str) -> OsdOp {
    let args = OpArgs::CopyFrom { snapid: SNAP_HEAD, src_version: 0, flags: 0, src_fadvise_flags: 0 };
    let locator = types::ObjectLocator { pool: POOL, ..Default::default() };
    OsdOp::new(op::COPY_FROM, args, denc::to_bytes(&(ByteStr::from(name), locator), 0))
}

#[test]
fn a_request_copies_only_once() {
    let msg = MOSDOp { ops: vec![copy_from("a"), copy_from("b")], ..MOSDOp::default() };
    assert_eq!(Access::of(&msg), Err(EINVAL));
}

fn method(name: &str, input: &impl denc::Encode) -> OsdOp {
    let input = denc::to_bytes(input, 0);
    let args = OpArgs::Cls { class_len: 3, method_len: name.len() as u8, argc: 0, indata_len: input.len() as u32 };
    OsdOp::new(op::CALL, args, [b"rbd", name.as_bytes(), &input].concat())
}

#[test]
fn each_write_of_a_method_counts_however_short_it_is() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = 100_000;
    let copyup = |count: u64| {
        let extents: std::collections::BTreeMap<u64, u64> = (0..count).map(|n| (2 * n, 1)).collect();
        vec![method("sparse_copyup", &(extents, Bytes::from(vec![1; count as usize])))]
    };
    assert_eq!(r.run("o", copyup(30)), -EMSGSIZE);
    assert_eq!(r.run("o", copyup(20)), 0);
}

#[test]
fn what_a_method_reads_counts_even_if_it_returns_little() {
    let mut r = Rig::new();
    let mut size = denc::to_bytes(&7_u64, 0).to_vec();
    size.resize(10_000, 0);
    let rows: sorted::SortedMap<ByteStr, Bytes> =
        [("order".into(), "\x16".into()), ("size".into(), size.into())].into();
    assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &rows)]), 0);
    r.cfg.request_bytes_max = 100_000;
    let mut repeated = |times| r.run("o", vec![method("get_size", &types::SNAP_HEAD); times]);
    assert_eq!([repeated(5), repeated(20)], [0, -EMSGSIZE]);
}

#[test]
fn a_method_lists_no_more_than_a_request_may_read() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = 10_000;
    let list = |max: u64| vec![method("metadata_list", &(ByteStr::default(), max))];
    for (count, result) in [(1, 0), (2, 0), (3, -EMSGSIZE)] {
        let entry = pairs(&[(&format!("key{count}"), &"v".repeat(4000))]);
        assert_eq!(r.run("o", vec![method("metadata_set", &entry)]), 0);
        assert_eq!(r.run("o", list(100)), result);
    }
}

#[test]
fn an_omap_entry_that_recovery_could_not_send_is_refused() {
    let mut r = Rig::new();
    r.cfg.attrs_bytes_max = 3000;
    let mut set =
        |key, value| r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[(&"k".repeat(key), &"v".repeat(value))]))]);
    assert_eq!([set(1 << 20, 3000), set((1 << 20) + 1, 1), set(1, 3001)], [0, -EFBIG, -EFBIG]);
}

#[test]
fn an_omap_that_is_too_large_to_be_copied_takes_no_write_that_needs_a_clone() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = 4096;
    let set = |r: &mut Rig, n: u32| {
        let entries = pairs(&[(&format!("{n:03}"), &"v".repeat(100))]);
        r.run("o", vec![encoded(op::OMAPSETVALS, &entries)])
    };
    assert!((0..100).all(|n| set(&mut r, n) == 0));
    (r.msg.snap_seq, r.msg.snaps) = (3, vec![3]);
    assert!((100..200).all(|n| set(&mut r, n) == 0));
    (r.msg.snap_seq, r.msg.snaps) = (4, vec![4, 3]);
    assert_eq!(set(&mut r, 200), -EFBIG);
    r.msg.snaps = vec![3];
    assert_eq!(set(&mut r, 200), 0, "the snapshot has been removed");
}

#[test]
fn a_rollback_is_refused_if_it_would_copy_two_omaps_that_are_too_large_together() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = 4096;
    for n in 0..115 {
        assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[(&format!("{n:03}"), &"v".repeat(100))]))]), 0);
    }
    (r.msg.snap_seq, r.msg.snaps) = (3, vec![3]);
    assert_eq!(r.run("o", vec![truncate(1)]), 0);
    (r.msg.snap_seq, r.msg.snaps) = (4, vec![4, 3]);
    let rollback = OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 3 }, "");
    assert_eq!([rollback.clone(), truncate(2), rollback].map(|op| r.run("o", vec![op])), [-EFBIG, 0, 0]);
}

#[test]
fn an_omap_that_is_too_large_for_a_snapshot_can_be_rolled_back_to_if_an_earlier_version_copied_it() {
    let mut r = Rig::new();
    for n in 0..150 {
        assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[(&format!("{n:03}"), &"v".repeat(100))]))]), 0);
    }
    (r.msg.snap_seq, r.msg.snaps) = (3, vec![3]);
    assert_eq!(r.run("o", vec![encoded(op::OMAPRMKEYRANGE, &("0".to_owned(), "2".to_owned()))]), 0);
    r.cfg.request_bytes_max = 4096;
    assert_eq!(r.run("o", vec![OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 3 }, "")]), 0);
}

#[test]
fn a_clone_with_a_long_name_can_have_only_so_many_snapshots() {
    let (mut r, name) = (Rig::new(), "o".repeat(2000));
    r.cfg.request_bytes_max = 64 << 10;
    let mut write_with = |snaps: u64| {
        (r.msg.snap_seq, r.msg.snaps) = (snaps, (1..=snaps).rev().collect());
        r.run(&name, vec![write(0, "x")])
    };
    assert_eq!([0, 100, 2].map(&mut write_with), [0, -EFBIG, 0]);
}

#[test]
fn one_request_removes_only_as_many_keys_as_fit_into_a_record_of_the_store() {
    let mut r = Rig::new();
    r.cfg.request_bytes_max = 4096;
    for n in 0..300 {
        assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[(&format!("{n:03}{:97}", ""), "")]))]), 0);
    }
    let range = |first: &str, last: &str| encoded(op::OMAPRMKEYRANGE, &(first.to_owned(), last.to_owned()));
    let requests =
        [vec![range("0", "3")], vec![range("0", "099"), range("1", "3")], vec![range("0", "2")], vec![range("0", "3")]];
    assert_eq!(requests.map(|ops| r.run("o", ops)), [-EFBIG, -EFBIG, 0, 0]);
}

#[test]
fn the_log_keeps_only_so_many_results_of_a_request() {
    let mut r = Rig::new();
    r.msg.flags = osd_flag::RETURNVEC;
    let mut run = |last: OsdOp, most_bytes| {
        let result = r.run("o", [vec![write(0, "x"); 20_000], vec![last]].concat());
        assert!(denc::to_bytes(r.log.last().expect("a write"), types::features::ALL).len() < most_bytes);
        (result, r.log.len())
    };
    assert_eq!(run(write(0, "y"), 500), (0, 1));
    assert_eq!(run(plain(op::STAT), 500), (-EOVERFLOW, 1), "a resend would not get the last result");
    assert_eq!(run(with_flags(plain(op::CREATE), op_flag::EXCL), 5000), (-EEXIST, 2));
}

#[test]
fn repeated_rollbacks_attributes_and_removed_ranges_reach_the_store_once() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![encoded(op::OMAPSETVALS, &pairs(&[("key", "value")]))]), 0);
    (r.msg.snap_seq, r.msg.snaps) = (3, vec![3]);
    assert_eq!(r.run("o", vec![write(0, "x")]), 0);
    let repeated: [fn(u32) -> OsdOp; 3] = [
        |_| OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: 3 }, ""),
        |n| xattr(op::SETXATTR, &n.to_string(), b"value"),
        |n| encoded(op::OMAPRMKEYRANGE, &(ByteStr::default(), ByteStr::from(format!("{n:04}")))),
    ];
    for op in repeated {
        assert_eq!(r.run("o", (0..1000).map(op).collect()), 0);
        assert!(r.last_txn.ops.len() <= 3, "{:?}", &r.last_txn.ops[..4]);
    }
}

#[test]
fn the_data_of_all_checksums_and_comparisons_is_read_in_one_round() {
    let (mut r, len) = (Rig::new(), 128 << 10);
    assert_eq!(r.run("o", vec![fill(1 << 20)]), 0);
    let kind = types::osd_op::checksum_type::CRC32C;
    let checksum =
        |offset| OsdOp::new(op::CHECKSUM, OpArgs::Checksum { offset, length: len, chunk_size: 0, kind }, "init");
    let compare = |offset| OsdOp::extent(op::CMPEXT, offset, len, "same".repeat(len as usize / 4));
    assert_eq!(r.run("o", vec![checksum(0), compare(4), checksum(8), compare(12)]), 0);
    assert_eq!(r.bulk_reads.len(), 4);
    assert_eq!(r.run("o", vec![compare(4), compare(1), write(0, "x")]), -MAX_ERRNO);
    assert_eq!(r.data("o").slice(..4), "same");
    assert_eq!(r.run("o", vec![compare(1), copy_from("absent")]), -MAX_ERRNO);
}
