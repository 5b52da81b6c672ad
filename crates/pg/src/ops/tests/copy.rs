//! Copies of objects, through the messages that OSDs exchange for them.

use std::assert_matches;

use types::ObjectLocator;
use types::errno::{EINVAL, ENOENT, ERANGE};

use super::*;

fn copy_from(source: &str, version: u64) -> OsdOp {
    copy_at(source, SNAP_HEAD, version)
}

fn copy_at(source: &str, snapid: u64, version: u64) -> OsdOp {
    let args = OpArgs::CopyFrom { snapid, src_version: version, flags: 0, src_fadvise_flags: 0 };
    OsdOp::new(op::COPY_FROM, args, denc::to_bytes(&(ByteStr::from(source), ObjectLocator::pool(POOL)), 0))
}

#[test]
fn a_copy_equals_its_source() {
    let mut r = Rig::new();
    let big = OsdOp::extent(op::WRITEFULL, 0, 9 << 10, vec![5; 9 << 10]);
    let omap = encoded(op::OMAPSETVALS, &pairs(&[("k1", "v1"), ("k2", "v2")]));
    let header = OsdOp::new(op::OMAPSETHEADER, OpArgs::default(), Bytes::from("head"));
    let version = r.reply("src", vec![big, xattr(op::SETXATTR, "a", b"1"), omap, header]).expect("done").user_version;
    assert_eq!(r.run("dst", vec![write_full("old"), xattr(op::SETXATTR, "gone", b"1")]), 0);
    r.msg.mtime = UTime { sec: 1_800_000_000, nsec: 0 };
    assert_eq!(r.run("dst", vec![copy_from("src", version)]), 0);
    r.forget();
    assert_eq!(r.size("dst"), Ok(9 << 10));
    assert!(r.data("dst").iter().all(|b| *b == 5));
    let attrs = std::collections::BTreeMap::from([(ByteStr::from("a"), Bytes::from("1"))]);
    assert_eq!(r.one("dst", plain(op::GETXATTRS)).1, denc::to_bytes(&attrs, 0));
    let all = encoded(op::OMAPGETVALSBYKEYS, &vec![ByteStr::from("k1"), "k2".into()]);
    assert_eq!(r.one("dst", all).1, denc::to_bytes(&pairs(&[("k1", "v1"), ("k2", "v2")]), 0));
    assert_eq!(r.one("dst", plain(op::OMAPGETHEADER)).1, "head");
    let stat = r.reply("dst", vec![plain(op::STAT)]).expect("a reply");
    assert_eq!(stat.user_version, version);
    assert_eq!(stat.ops[0].outdata.to_bytes()[8..12], 1_700_000_000_u32.to_le_bytes());
}

#[test]
fn a_copy_has_the_empty_key_of_an_omap() {
    let (mut r, omap) = (Rig::new(), pairs(&[("", "v0"), ("k1", "v1")]));
    assert_eq!(r.run("src", vec![encoded(op::OMAPSETVALS, &omap)]), 0);
    assert_eq!(r.run("dst", vec![copy_from("src", 0)]), 0);
    let all = encoded(op::OMAPGETVALSBYKEYS, &vec![ByteStr::from(""), "k1".into()]);
    assert_eq!(r.one("dst", all).1, denc::to_bytes(&omap, 0));
}

#[test]
fn a_copy_that_the_same_request_changes_gets_a_new_version() {
    let mut r = Rig::new();
    let source = r.reply("src", vec![write_full("x")]).expect("done").user_version;
    let copy = r.reply("dst", vec![copy_from("src", 0), append("y")]).expect("done").user_version;
    assert_eq!((copy, r.data("dst")), (source + 1, "xy".into()));
}

#[test]
fn copying_a_missing_object_itself_or_another_version_fails() {
    let mut r = Rig::new();
    assert_eq!(r.run("src", vec![write_full("x")]), 0);
    assert_eq!(r.run("src", vec![write_full("y")]), 0);
    assert_eq!(r.run("dst", vec![copy_from("none", 0)]), -ENOENT);
    assert_eq!(r.run("dst", vec![copy_from("src", 1)]), -ERANGE);
    assert_eq!(r.run("src", vec![copy_from("src", 0)]), -EINVAL);
    assert_eq!(r.size("dst"), Err(ENOENT));
    assert_eq!(r.run("dst", vec![copy_from("src", 0)]), 0);
    assert_eq!(r.data("dst"), "y");
}

#[test]
fn a_snapshot_of_the_object_itself_is_read_without_a_request_that_would_wait_for_this_op() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("old")]), 0);
    (r.msg.snap_seq, r.msg.snaps) = (5, vec![5]);
    assert_eq!(r.run("o", vec![write_full("new")]), 0);
    let mut msg = MOSDOp { ops: vec![copy_at("o", 5, 0)], ..r.msg.clone() };
    (msg.hobj.oid, msg.hobj.hash) = ("o".into(), types::hash::rjenkins(b"o"));
    assert_matches!(r.execute(&msg, &Prefetched::new(), None), Executed::Write(_));
    assert_eq!(r.deliver(&msg).expect("a reply").result, 0);
    r.forget();
    assert_eq!(r.data("o"), "old");
}
