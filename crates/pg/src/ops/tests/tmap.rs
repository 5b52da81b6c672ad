//! The trivial map.

use types::errno::{EEXIST, EINVAL, ENODATA, ENOENT, EOPNOTSUPP};

use super::*;

fn command(letter: u8, key: &str, value: Option<&str>) -> Vec<u8> {
    let mut e = Encoder::new(0);
    e.u8(letter);
    e.string(key);
    value.iter().for_each(|v| e.string(v));
    e.finish().to_vec()
}

fn update(commands: &[Vec<u8>]) -> OsdOp {
    OsdOp::new(op::TMAPUP, OpArgs::default(), commands.concat())
}

fn map(header: &str, items: &[(&str, &str)]) -> Bytes {
    denc::to_bytes(&(Bytes::copy_from_slice(header.as_bytes()), pairs(items)), 0)
}

#[test]
fn a_trivial_map_is_updated_key_by_key() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![update(&[command(b's', "b", Some("2"))])]), 0);
    let several = [command(b'h', "head", None), command(b'c', "a", Some("1")), command(b's', "b", Some("3"))];
    assert_eq!(r.run("o", vec![update(&several)]), 0);
    assert_eq!(r.data("o"), map("head", &[("a", "1"), ("b", "3")]));
    assert_eq!(r.run("o", vec![update(&[command(b'r', "b", None), command(b'R', "none", None)])]), 0);
    assert_eq!(r.one("o", plain(op::TMAPGET)), (0, map("head", &[("a", "1")])));
}

#[test]
fn the_order_of_new_keys_hardly_matters_for_the_time_of_an_update() {
    let mut commands: Vec<_> = (0..200_000).map(|n| command(b's', &format!("{n:08}"), Some(""))).collect();
    let ascending = time_of(|| assert_eq!(Rig::new().run("o", vec![update(&commands)]), 0));
    commands.reverse();
    let descending = time_of(|| assert_eq!(Rig::new().run("o", vec![update(&commands)]), 0));
    assert!(descending < 5 * ascending + Duration::from_secs(1), "{descending:?} against {ascending:?}");
}

#[test]
fn all_updates_of_a_trivial_map_in_one_request_count() {
    let mut r = Rig::new();
    let set = |key| update(&[command(b's', key, Some("1"))]);
    assert_eq!(r.run("o", vec![set("a"), set("b")]), 0);
    assert_eq!(r.run("o", vec![set("c"), set("d")]), 0);
    assert_eq!(r.data("o"), map("", &[("a", "1"), ("b", "1"), ("c", "1"), ("d", "1")]));
}

#[test]
fn a_refused_update_of_a_trivial_map_changes_nothing() {
    let mut r = Rig::new();
    let kept = command(b's', "a", Some("1"));
    assert_eq!(r.run("new", vec![update(&[command(b'r', "a", None)])]), -ENOENT);
    assert_eq!(r.size("new"), Err(ENOENT));
    assert_eq!(r.run("o", vec![update(std::slice::from_ref(&kept))]), 0);
    let changed = command(b's', "a", Some("2"));
    assert_eq!(r.run("o", vec![update(&[changed.clone(), command(b'r', "none", None)])]), -ENOENT);
    assert_eq!(r.run("o", vec![update(&[command(b'c', "a", Some("2"))])]), -EEXIST);
    assert_eq!(r.run("o", vec![update(&[changed, command(b'x', "a", None)])]), -EINVAL);
    assert_eq!(r.run("o", vec![update(&[command(b's', "a", None)])]), -EINVAL);
    assert_eq!(r.data("o"), map("", &[("a", "1")]));
    r.pool.kind = types::pool::POOL_TYPE_ERASURE;
    assert_eq!(r.run("o", vec![update(&[kept])]), -EOPNOTSUPP);
}

#[test]
fn a_trivial_map_can_be_replaced_and_moved_to_the_omap() {
    let mut r = Rig::new();
    // The keys are not in order.
    let input = (Bytes::from("head"), vec![("b".to_owned(), Bytes::from("2")), ("a".to_owned(), Bytes::from("1"))]);
    assert_eq!(r.run("o", vec![encoded(op::TMAPPUT, &input)]), 0);
    assert_eq!(r.data("o"), map("head", &[("a", "1"), ("b", "2")]));
    assert_eq!(r.run("o", vec![encoded(op::TMAPPUT, &7_u32)]), -EINVAL);
    let to_omap = |flags| OsdOp::new(op::TMAP2OMAP, OpArgs::Tmap2Omap { flags }, "");
    assert_eq!(r.run("o", vec![to_omap(0)]), 0);
    assert_eq!(r.size("o"), Ok(0));
    assert_eq!(r.one("o", plain(op::OMAPGETHEADER)), (0, "head".into()));
    let by_keys = encoded(op::OMAPGETVALSBYKEYS, &vec![ByteStr::from("a"), "b".into()]);
    assert_eq!(r.one("o", by_keys), (0, denc::to_bytes(&pairs(&[("a", "1"), ("b", "2")]), 0)));
    assert_eq!(r.run("o", vec![to_omap(0)]), -ENODATA);
    assert_eq!(r.run("o", vec![to_omap(1)]), 0);
}
