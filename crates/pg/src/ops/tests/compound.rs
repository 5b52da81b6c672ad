//! Several ops at once: guards, atomicity, versions.

use types::errno::{ECANCELED, EDQUOT, ENOENT, ENOSPC, EOVERFLOW, ERANGE, MAX_ERRNO};
use types::osd_op::cmpxattr;
use types::pool::flag;
use types::{op_flag, osd_flag};

use super::*;

fn assert_version(ver: u64) -> OsdOp {
    OsdOp::new(op::ASSERT_VER, OpArgs::AssertVer { unused: 0, ver }, "")
}

#[test]
fn assert_ver_compares_with_the_objects_version() {
    let mut r = Rig::new();
    let v = r.reply("o", vec![write_full("1")]).expect("a reply").user_version;
    assert_eq!(r.run("o", vec![assert_version(v), append("2")]), 0);
    assert_eq!(r.run("o", vec![assert_version(v), append("3")]), -ERANGE);
    assert_eq!(r.run("o", vec![assert_version(v + 10), append("3")]), -EOVERFLOW);
    assert_eq!(r.data("o"), "12");
}

#[test]
fn only_changes_that_users_see_raise_the_user_version() {
    let mut r = Rig::new();
    let first = r.reply("o", vec![write_full("1")]).expect("a reply");
    assert_eq!((first.replay_version, first.user_version), (EVersion::new(10, 1), 1));
    let read_back = r.reply("o", vec![read(0, 0)]).expect("a reply");
    assert_eq!((read_back.replay_version, read_back.user_version), (EVersion::ZERO, 1));
    // A failure uses a version in the log, but the object keeps its own.
    assert_eq!(r.run("o", vec![assert_version(9), append("x")]), -EOVERFLOW);
    let third = r.reply("o", vec![append("2")]).expect("a reply");
    assert_eq!((third.replay_version.version, third.user_version), (3, 3));
    let log = r.log.last().expect("logged");
    assert_eq!((log.prior_version, log.user_version), (EVersion::new(10, 1), 3));
}

#[test]
fn attributes_are_compared_as_text_or_number() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![xattr(op::SETXATTR, "a", b"abc")]), 0);
    for (cmp_op, value, holds) in [
        (cmpxattr::EQ, "abc", true),
        (cmpxattr::EQ, "abd", false),
        (cmpxattr::NE, "abd", true),
        (cmpxattr::NE, "abc", false),
        (cmpxattr::GT, "abb", false),
        (cmpxattr::GT, "abd", true),
        (cmpxattr::LTE, "abc", true),
    ] {
        let guard = compare_xattr_as(op::CMPXATTR, "a", value.as_bytes(), cmp_op, cmpxattr::MODE_STRING);
        let want = if holds { 0 } else { -ECANCELED };
        assert_eq!(r.run("o", vec![guard, append("x")]), want, "{cmp_op} {value}");
    }
    assert_eq!(r.run("o", vec![xattr(op::SETXATTR, "n", b"17")]), 0);
    let number = |v: u64, cmp_op| compare_xattr_as(op::CMPXATTR, "n", &v.to_le_bytes(), cmp_op, cmpxattr::MODE_U64);
    assert_eq!(r.run("o", vec![number(18, cmpxattr::GT), append("x")]), 0);
    assert_eq!(r.run("o", vec![number(17, cmpxattr::NE), append("x")]), -ECANCELED);
}

#[test]
fn a_failed_vector_has_no_effect() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("keep")]), 0);
    let guard = compare_xattr_as(op::CMPXATTR, "nosuch", b"v", cmpxattr::EQ, cmpxattr::MODE_STRING);
    let ops = vec![write_full("gone"), xattr(op::SETXATTR, "x", b"1"), guard];
    assert_eq!(r.run("o", ops), -ECANCELED);
    assert_eq!(r.data("o"), "keep");
    assert_eq!(r.one("o", plain(op::GETXATTRS)), (0, denc::to_bytes(&0_u32, 0)));
}

#[test]
fn a_vector_can_combine_all_kinds_of_writes() {
    let mut r = Rig::new();
    let write_same =
        OsdOp::new(op::WRITESAME, OpArgs::WriteSame { offset: 6, length: 4, data_length: 2 }, Bytes::from("QR"));
    let hint = OpArgs::AllocHint { expected_object_size: 4 << 20, expected_write_size: 4096, flags: 0 };
    let ops = vec![
        with_flags(plain(op::CREATE), op_flag::EXCL),
        write(0, "0123456789"),
        append("ab"),
        OsdOp::extent(op::ZERO, 2, 3, ""),
        truncate(11),
        xattr(op::SETXATTR, "x", b"v"),
        write_same,
        OsdOp::new(op::SETALLOCHINT, hint, ""),
    ];
    assert_eq!(r.run("o", ops), 0);
    assert_eq!(r.data("o"), "01\0\0\x005QRQRa");
    assert_eq!(r.one("o", xattr(op::GETXATTR, "x", b"")), (0, "v".into()));
}

#[test]
fn a_failed_comparison_returns_the_offset_of_the_first_difference() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("abcdef")]), 0);
    let compare = |off, data: &'static str| OsdOp::extent(op::CMPEXT, off, data.len() as u64, data);
    assert_eq!(r.run("o", vec![compare(0, "abcdef"), write(0, "Z")]), 0);
    assert_eq!(r.run("o", vec![compare(0, "ZbcXef"), write(0, "Q")]), -MAX_ERRNO - 3);
    assert_eq!(r.data("o"), "Zbcdef");
    assert_eq!(r.run("o", vec![compare(4, "ef\0\0")]), 0);
    assert_eq!(r.run("o", vec![compare(4, "ef\0x")]), -MAX_ERRNO - 3);
    assert_eq!(r.run("new", vec![compare(0, "\0"), write(0, "Q")]), 0);
}

#[test]
fn a_failed_stat_prevents_creation() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![plain(op::STAT), write_full("x")]), -ENOENT);
    assert_eq!(r.size("o"), Err(ENOENT));
}

#[test]
fn an_op_with_failok_may_fail() {
    let mut r = Rig::new();
    let delete = with_flags(plain(op::DELETE), op_flag::FAILOK);
    let reply = r.reply("o", vec![delete, write_full("x")]).expect("a reply");
    assert_eq!((reply.result, reply.ops[0].rval), (0, -ENOENT));
    assert_eq!(r.data("o"), "x");
}

#[test]
fn each_read_of_a_vector_has_its_own_result() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("0123456789")]), 0);
    let reply = r.reply("o", vec![plain(op::STAT), read(2, 4), read(8, 20)]).expect("a reply");
    assert_eq!(
        (reply.result, &reply.ops[1].outdata.to_bytes()[..], &reply.ops[2].outdata.to_bytes()[..]),
        (0, &b"2345"[..], &b"89"[..])
    );
}

#[test]
fn reads_in_a_vector_see_the_data_before_it_but_the_size_after() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("old")]), 0);
    r.msg.flags = osd_flag::RETURNVEC;
    let reply = r.reply("o", vec![append("new"), plain(op::STAT), read(0, 2)]).expect("a reply");
    assert_eq!((reply.ops[1].outdata.to_bytes()[0], &reply.ops[2].outdata.to_bytes()[..]), (6, &b"ol"[..]));
    // A resend gets the same reply.
    assert_eq!(r.log.last().expect("logged").rare().op_returns[2].data, b"ol");
}

#[test]
fn writes_return_data_only_with_returnvec() {
    let mut r = Rig::new();
    let call = |input: &[u8]| OsdOp::call("hello", "write_return_data", input);
    let reply = r.reply("o", vec![call(b"")]).expect("a reply");
    assert_eq!((reply.result, reply.ops[0].outdata.len()), (0, 0));
    r.msg.flags = osd_flag::RETURNVEC;
    let reply = r.reply("o", vec![call(b"")]).expect("a reply");
    assert_eq!((reply.result, &reply.ops[0].outdata.to_bytes()[..]), (42, &b"you might see this"[..]));
    let reply = r.reply("o", vec![OsdOp::call("hello", "write_too_much_return_data", b"")]).expect("a reply");
    assert_eq!((reply.result, reply.ops[0].rval), (-EOVERFLOW, -EOVERFLOW));
    assert_eq!(r.log.len(), 2, "not logged");
}

#[test]
fn a_full_pool_accepts_writes_that_free_space() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("abc")]), 0);
    r.pool.flags |= flag::FULL | flag::FULL_QUOTA;
    assert!(r.reply("o", vec![append("x")]).is_none(), "dropped: the client resends it");
    r.msg.flags = osd_flag::FULL_TRY;
    assert_eq!(r.run("o", vec![append("x")]), -EDQUOT);
    assert_eq!(r.run("new", vec![plain(op::CREATE)]), -EDQUOT);
    r.pool.flags &= !flag::FULL_QUOTA;
    assert_eq!(r.run("o", vec![append("x")]), -ENOSPC);
    assert_eq!(r.run("o", vec![write_full("ab")]), 0);
    r.msg.flags = osd_flag::FULL_FORCE;
    assert_eq!(r.run("o", vec![append("x")]), 0);
    r.msg.flags = 0;
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
}

#[test]
fn the_first_image_of_a_full_pool_can_be_moved_to_the_trash() {
    let mut r = Rig::new();
    r.pool.flags |= flag::FULL;
    let entry = denc::to_bytes(&(denc::ByteStr::from("1"), cls::rbd::TrashSpec::default()), 0);
    let add = || OsdOp::call("rbd", "trash_add", &entry);
    assert!(r.reply("rbd_trash", vec![add()]).is_none(), "dropped: the client resends it");
    r.msg.flags = osd_flag::FULL_TRY;
    assert_eq!(r.run("rbd_trash", vec![add(), append("x")]), -ENOSPC);
    assert_eq!(r.run("rbd_trash", vec![add()]), 0);
}

#[test]
fn a_failed_vector_returns_what_it_read_before() {
    let mut r = Rig::new();
    let large = Bytes::from(vec![b'x'; 100_000]);
    assert_eq!(r.run("o", vec![OsdOp::extent(op::WRITEFULL, 0, 100_000, large)]), 0);
    let guard = compare_xattr_as(op::CMPXATTR, "nosuch", b"v", cmpxattr::EQ, cmpxattr::MODE_STRING);
    let reply = r.reply("o", vec![read(0, 100_000), guard]).expect("a reply");
    assert_eq!((reply.result, reply.ops[0].outdata.len()), (-ECANCELED, 100_000));
}

#[test]
fn an_object_created_and_deleted_by_one_vector_never_existed() {
    let mut r = Rig::new();
    let reply = r.reply("o", vec![write(0, "x"), plain(op::DELETE)]).expect("a reply");
    assert_eq!((reply.result, reply.user_version), (0, 0));
    assert_eq!(r.log.last().expect("logged").op, types::LogOp::Error);
    assert_eq!(r.size("o"), Err(ENOENT));
    assert_eq!(r.stats.num_objects, 0);
}

/// Whether the attribute `n` is this number.
fn is_number(value: u64) -> OsdOp {
    use types::osd_op::cmpxattr::{EQ, MODE_U64};
    let args = OpArgs::Xattr { name_len: 1, value_len: 8, cmp_op: EQ, cmp_mode: MODE_U64 };
    OsdOp::new(op::CMPXATTR, args, [&b"n"[..], &value.to_le_bytes()].concat())
}

#[test]
fn attributes_are_compared_as_strtoull_reads_them() {
    let mut r = Rig::new();
    for (text, value) in [(" +7x", 7), ("x", 0), ("-2", u64::MAX - 1), ("-99999999999999999999", u64::MAX)] {
        assert_eq!(r.run("o", vec![xattr(op::SETXATTR, "n", text.as_bytes())]), 0);
        assert_eq!(r.run("o", vec![is_number(value)]), 1, "{text}");
    }
}

#[test]
fn zeroing_beyond_the_end_keeps_the_result_of_the_op_before() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("x")]), 0);
    assert_eq!(r.run("o", vec![is_number(0), OsdOp::extent(op::ZERO, 5, 5, "")]), 1);
}
