//! What can still be read of a store that does not open any more.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use os::{Coll, ObjectRead, Transaction, TxOp};
use store::{OpenError, Options, Store};

use crate::files::Dir;
use crate::gen_txn::{Rng, first_txn, object};

const COLL: Coll = Coll::Meta;

/// A store with three objects that each got this change in a commit of its own, and the data of each.
fn store_with(dir: &Dir, change: impl Fn(u64, Bytes) -> TxOp) -> (Store, Vec<Bytes>) {
    let (store, mut rng) = (Store::open_unthreaded(&dir.0, Options::default()).unwrap(), Rng(1));
    store.submit(0, &first_txn()).unwrap();
    let all: Vec<Bytes> = (0..3).map(|_| rng.noise(40_000).into()).collect();
    for (n, data) in (0..).zip(&all) {
        store.submit(n, &Transaction { ops: vec![change(n, data.clone())] }).unwrap();
        store.commit_step().unwrap();
    }
    (store, all)
}

fn damage(dir: &Dir, file: &str, data: &[u8]) {
    damage_part(dir, file, &data[20_000..20_032]);
}

fn damage_part(dir: &Dir, file: &str, part: &[u8]) {
    let path = dir.0.join(file);
    let (all, file) = (fs::read(&path).unwrap(), fs::File::options().write(true).open(path).unwrap());
    // Merges leave old copies.
    let places: Vec<usize> =
        all.windows(part.len()).enumerate().filter(|(_, w)| *w == part).map(|(at, _)| at).collect();
    assert!(!places.is_empty(), "it was not written");
    places.into_iter().for_each(|at| file.write_all_at(&[!part[0]], at as u64).unwrap());
}

#[test]
fn metadata_that_is_known_to_be_damaged_hides_nothing_else() {
    let dir = Dir::new("rescue-tree");
    let set = |n, value| TxOp::OmapSet { coll: COLL, oid: object(n), keys: [("key".into(), value)].into() };
    let (store, values) = store_with(&dir, set);
    store.close().unwrap();
    damage(&dir, "kv", &values[1]);
    let value = |store: &Store, n| store.omap_values(COLL, &object(n), &["key".into()]).map(|v| v.into_values().next());
    assert!(value(&Store::open_unthreaded(&dir.0, Options::default()).unwrap(), 1).is_err());

    let store = Store::open_read_only(&dir.0, Options::default()).unwrap();
    assert!(value(&store, 1).is_err());
    assert_eq!(value(&store, 0).unwrap().unwrap(), values[0]);
    drop(store);
    assert_matches!(Store::open_unthreaded(&dir.0, Options::default()), Err(OpenError::Kv(_)));
}

/// The checkpoint that ends a replay reads older rows: to merge them, or to remove those of a deleted omap.
#[test]
fn damaged_metadata_that_a_checkpoint_needs_hides_nothing_else() {
    let set = |n, value| TxOp::OmapSet { coll: COLL, oid: object(n), keys: [("key".into(), value)].into() };
    let value = |store: &Store, n| store.omap_values(COLL, &object(n), &["key".into()]).map(|v| v.into_values().next());
    for removes in [false, true] {
        let dir = Dir::new("rescue-checkpoint");
        let (store, values) = store_with(&dir, set);
        // Its blocks are in rows of their own.
        let write = TxOp::Write { coll: COLL, oid: object(1), off: 0, data: vec![7; 4 << 20].into(), fadvise: 0 };
        store.submit(0, &Transaction { ops: vec![write] }).unwrap();
        store.close().unwrap();
        damage(&dir, "kv", &values[1]);
        let fails_with = |round: &u64| {
            let store = Store::open_unthreaded(&dir.0, Options::default()).unwrap();
            let mut ops: Vec<TxOp> = (0..3).map(|n| set(10 * round + n, values[2].clone())).collect();
            ops.extend(removes.then(|| TxOp::Remove { coll: COLL, oid: object(1) }));
            store.submit(0, &Transaction { ops }).unwrap();
            store.commit_step().unwrap();
            store.close().is_err()
        };
        let last = (1..10).find(fails_with).expect("a checkpoint reads the damaged row");

        let store = Store::open_read_only(&dir.0, Options::default()).unwrap();
        assert_eq!(value(&store, 0).unwrap().unwrap(), values[0]);
        assert_eq!(value(&store, 10 * last).unwrap().unwrap(), values[2], "only the log has this one");
        assert_eq!(store.stat(COLL, &object(1)).unwrap().is_none(), removes);
    }
}

/// To find out whether blocks are shared, opening a store reads the rows that follow the omaps.
#[test]
fn damage_after_the_last_omap_hides_nothing_else() {
    let dir = Dir::new("rescue-last");
    let set = |n, value| TxOp::OmapSet { coll: COLL, oid: object(n), keys: [("key".into(), value)].into() };
    let (store, values) = store_with(&dir, set);
    let write = TxOp::Write { coll: COLL, oid: object(7), off: 0, data: Bytes::from(vec![7; 4096]), fadvise: 0 };
    let clone = TxOp::Clone { coll: COLL, oid: object(7), dest: object(8) };
    let small: Bytes = values[0][..100].iter().map(|byte| byte ^ 0x55).collect();
    store.submit(0, &Transaction { ops: vec![set(7, small.clone()), write, clone] }).unwrap();
    store.close().unwrap();
    damage_part(&dir, "kv", &small[..32]);

    let store = Store::open_read_only(&dir.0, Options::default()).unwrap();
    assert_eq!(store.whole_omap(COLL, &object(0)).unwrap()[0].1, values[0]);
}

#[test]
fn a_damaged_log_leaves_the_transactions_before() {
    let dir = Dir::new("rescue-log");
    let (store, data) =
        store_with(&dir, |n, data| TxOp::Write { coll: COLL, oid: object(n), off: 0, data, fadvise: 0 });
    drop(store);
    damage(&dir, "wal", &data[1]);

    let store = Store::open_before_damage(&dir.0, Options::default()).unwrap();
    let found = [0, 1, 2].map(|n| store.read(COLL, &object(n), 0, u64::MAX).unwrap());
    assert_eq!(found, [Some(data[0].clone()), None, None]);
    drop(store);
    let refused = Store::open_read_only(&dir.0, Options::default()).map(drop);
    assert_matches!(refused, Err(OpenError::Wal(e)) if e.spares_earlier_transactions());
}

#[test]
fn a_damaged_onode_hides_no_other_object() {
    let dir = Dir::new("rescue-onode");
    let set = |n, value| TxOp::SetAttrs { coll: COLL, oid: object(n), attrs: [("name".into(), value)].into() };
    let (store, values) = store_with(&dir, set);
    store.close().unwrap();
    damage(&dir, "kv", &values[1]);

    let store = Store::open_read_only(&dir.0, Options::default()).unwrap();
    assert!(store.attr(COLL, &object(1), b"name").is_err());
    assert_eq!(store.attr(COLL, &object(0), b"name").unwrap().unwrap(), values[0]);
}
