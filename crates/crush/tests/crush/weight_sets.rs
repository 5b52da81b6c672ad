//! Weight sets while the hierarchy changes. A bucket whose weight in a set is 0 gets no data.

use crush::CrushMap;

use crate::edit::{check, cluster, id, loc};

const SET: i64 = -1;
const ONE: u32 = 0x1_0000;

/// Two hosts with two OSDs each. In the weight set, `osd.0` weighs 3 instead of 1.
fn balanced() -> CrushMap {
    let mut map = cluster();
    map.create_choose_args(SET, 1);
    map.reweight_choose_args(SET, 0, &[3 * ONE]).unwrap();
    map
}

/// The weights by which a bucket chooses among its items.
fn weights(map: &CrushMap, bucket: &str) -> Vec<u32> {
    check(map);
    let bucket = map.bucket(id(map, bucket)).unwrap();
    let set = map.choose_args()[&SET].get(&(-1 - bucket.id).cast_unsigned()).and_then(|arg| arg.weight_set.first());
    set.cloned().unwrap_or_else(|| bucket.item_weights()).iter().map(|weight| weight / ONE).collect()
}

#[test]
fn a_new_host_has_the_weight_of_its_osds() {
    for is_added_first in [false, true] {
        let mut map = balanced();
        if is_added_first {
            let host = map.add_bucket("h2", "host").unwrap();
            map.move_bucket(host, &loc(&[("root", "default")])).unwrap();
        }
        map.set_device_class(4, "ssd").unwrap();
        map.create_or_move_item(4, 5 * ONE, "osd.4", &loc(&[("host", "h2"), ("root", "default")])).unwrap();
        assert_eq!(weights(&map, "default"), [4, 2, 5]);
        assert_eq!(weights(&map, "default~ssd"), [1, 1, 5]);
    }
}

#[test]
fn a_moved_host_keeps_its_weight() {
    let mut map = balanced();
    for host in ["h0", "h1"] {
        map.move_bucket(id(&map, host), &loc(&[("rack", "r"), ("root", "default")])).unwrap();
    }
    assert_eq!((weights(&map, "r"), weights(&map, "default")), (vec![4, 2], vec![6]));
    assert_eq!(weights(&map, "default~hdd"), [4]);
}

#[test]
fn a_host_in_two_places_has_its_weight_in_both() {
    let mut map = balanced();
    map.link_bucket(id(&map, "h0"), &loc(&[("root", "other")])).unwrap();
    assert_eq!(weights(&map, "other"), [4]);
    map.reweight_item(1, 2 * ONE).unwrap();
    assert_eq!((weights(&map, "other"), weights(&map, "default")), (vec![5], vec![5, 2]));
}

#[test]
fn hosts_keep_their_weights_when_their_roots_are_swapped() {
    let mut map = balanced();
    let other = map.add_bucket("other", "root").unwrap();
    map.swap_buckets(other, id(&map, "default")).unwrap();
    assert_eq!(weights(&map, "default"), [4, 2]);
}

#[test]
fn reweight_all_corrects_the_sums() {
    let mut map = balanced();
    map.reweight_choose_args(SET, id(&map, "h0"), &[0]).unwrap();
    map.reweight_all().unwrap();
    assert_eq!((weights(&map, "h0"), weights(&map, "default")), (vec![3, 1], vec![4, 2]));
}
