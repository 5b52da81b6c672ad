//! Whole images on a cluster in memory: their data is compared with a plain buffer, and their object maps with what
//! `rbd object-map check` expects.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cls::rbd::{BitVector, TrashSpec, features};
use denc::{ByteStr, to_bytes};
use sorted::SortedMap;
use types::errno::{EBLOCKLISTED, EBUSY, EEXIST, EINVAL, ENOENT, ENOSYS, ENOTEMPTY, EOPNOTSUPP, EROFS};
use types::{ObjListSnapResponse, SNAP_HEAD, SnapId, UTime};

use crate::cluster::decoded;
use crate::object_map::{map_object, state};
use crate::testing::{Fake, OTHER_POOL};
use crate::{
    CloneOptions, CreateOptions, Header, Image, Keep, Pool, Quiesce, Writer, clone, create, directory, lock, mirror,
    purge_trash, quiet, remove, remove_if_same, remove_or_keep,
};

pub(crate) const OBJECT: u64 = 4096;

pub(crate) fn small() -> CreateOptions {
    CreateOptions { order: 12, ..CreateOptions::default() }
}

pub(crate) fn contents(image: &Image) -> Vec<u8> {
    let mut data = vec![1; image.size().expect("a size") as usize];
    image.read(0, &mut data).expect("readable");
    data
}

/// The state that the object's clones prove (Ceph: `C_VerifyObjectCallback::get_object_state`).
fn proven(header: &Header, found: Option<&ObjListSnapResponse>, snap: SnapId) -> u8 {
    let next = |id: SnapId| header.snaps.range(id..).next().map_or(SNAP_HEAD, |(id, _)| *id);
    for clone in found.map(|f| &f.clones[..]).unwrap_or_default() {
        let (from, to) = match clone.cloneid {
            SNAP_HEAD => (next(found.map_or(0, |f| f.seq) + 1), SNAP_HEAD),
            _ => (next(clone.snaps[0]), clone.snaps[clone.snaps.len() - 1]),
        };
        if to < snap {
            continue;
        }
        if snap < from {
            break;
        }
        let is_clean = header.has(features::FAST_DIFF) && from != snap;
        return if is_clean { state::EXISTS_CLEAN } else { state::EXISTS };
    }
    state::NONEXISTENT
}

pub(crate) fn check_maps(pool: &Pool, id: &str) {
    let header = Header::read(pool, id).expect("a header");
    assert_eq!(header.flags, 0, "the map is said to be invalid");
    for snap in header.snaps.keys().copied().chain([SNAP_HEAD]) {
        let map: BitVector = pool.ask(&map_object(id, snap), "rbd", "object_map_load", &[]).expect("a map");
        for no in 0..header.layout.objects(header.size_at(snap)) {
            let reply = pool.run(pool.object(header.data_object(no)).list_snaps());
            let found = reply.ok().map(|r| decoded::<ObjListSnapResponse>(r.data(0)).expect("clones"));
            let proven = proven(&header, found.as_ref(), snap);
            assert_eq!(map.get(no), proven, "object {no} at snapshot {snap}: {found:?}");
        }
    }
}

#[test]
fn an_image_can_be_created_written_and_removed() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let id = create(&pool, "disk", 10 * OBJECT, &small()).expect("created");
    assert_eq!(create(&pool, "disk", 1, &small()), Err(EEXIST));
    assert_eq!(
        directory::list(&pool).expect("a list").into_keys().map(|n| n.to_string()).collect::<Vec<_>>(),
        ["disk"]
    );
    assert_eq!(directory::name_of(&pool, &id), Ok(("disk".to_owned(), false)));
    let image = Writer::open(&pool, "disk").expect("open");
    image.write(OBJECT - 2, &Bytes::from_static(b"abcd")).expect("written");
    assert_eq!(contents(&image)[OBJECT as usize - 3..OBJECT as usize + 3], *b"\0abcd\0");
    assert_eq!(image.write(10 * OBJECT - 1, &Bytes::from_static(b"ab")), Err(EINVAL));
    assert_eq!(Image::open(&pool, "disk").expect("open").write(0, &Bytes::from_static(b"a")), Err(EROFS));
    drop(image);
    check_maps(&pool, &id);
    assert_eq!(remove(&pool, "disk", &quiet), Ok(()));
    assert_eq!(fake.names(), [directory::DIRECTORY, directory::TRASH]);
    assert_eq!(remove(&pool, "disk", &quiet), Err(ENOENT));
}

#[test]
fn a_pool_is_not_reserved_for_images_if_its_validation_is_skipped() {
    for skip_pool_validation in [false, true] {
        let pool = Arc::new(Fake::default()).pool(10);
        let before = pool.new_snap().expect("an ID");
        create(&pool, "disk", OBJECT, &CreateOptions { skip_pool_validation, ..small() }).expect("created");
        // Reserving a pool uses up the ID of a snapshot.
        assert_eq!(pool.new_snap() == Ok(before + 1), skip_pool_validation);
    }
}

#[test]
fn a_key_for_one_namespace_need_not_read_the_options_of_the_pool() {
    let fake = Arc::new(Fake::default());
    fake.allow_only("team");
    let pool = fake.pool(10);
    assert_eq!(Keep::configured(&pool.other(pool.id, "team".into()), |_| None), Ok(Keep::default()));
}

#[test]
fn a_removed_image_is_kept_in_the_trash_if_the_options_say_so() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    for name in ["one", "parent"] {
        create(&pool, name, OBJECT, &small()).expect("created");
    }
    let on = |option: &str| (!option.ends_with("seconds")).then_some("true");
    let keep = Keep::configured(&pool, on).expect("options");
    assert_eq!(keep, Keep { all: Some(Duration::ZERO), parents: true });
    // The pool's options have precedence.
    let set =
        [("conf_rbd_move_to_trash_on_remove_expire_seconds", "60"), ("conf_rbd_move_parent_to_trash_on_remove", "0")];
    let set: SortedMap<ByteStr, Bytes> = set.into_iter().map(|(k, v)| (k.into(), v.into())).collect();
    pool.change("rbd_info", "metadata_set", &to_bytes(&set, 0)).expect("set");
    let keep = Keep::configured(&pool, on).expect("options");
    assert_eq!(keep, Keep { all: Some(Duration::from_secs(60)), parents: false });

    assert_eq!(remove_or_keep(&pool, "one", keep, &quiet), Ok(()));
    assert_eq!(directory::id_of(&pool, "one"), Err(ENOENT));
    let trash = directory::trash(&pool).expect("the trash");
    let (id, entry) = trash.iter().next().expect("the image");
    assert_eq!((entry.source, entry.state), (directory::BY_USER, directory::state::NORMAL));
    assert_eq!(entry.deferment_end_time.sec - entry.deletion_time.sec, 60);
    assert!(Image::open_id(&pool, &id.to_string()).is_ok());

    let parent = Writer::open(&pool, "parent").expect("open");
    parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
    clone(&parent, "s", &pool, "child", &CloneOptions::default()).expect("a clone");
    parent.snap_remove("s").expect("in the trash");
    drop(parent);
    assert_eq!(remove(&pool, "parent", &quiet), Err(ENOTEMPTY));
    assert_eq!(remove_or_keep(&pool, "parent", Keep { all: None, parents: true }, &quiet), Ok(()));
    assert_eq!(directory::trash(&pool).expect("the trash").len(), 2);
    assert_eq!(remove(&pool, "child", &quiet), Ok(()));
    assert_eq!(directory::trash(&pool).expect("the trash").len(), 1);
}

#[test]
fn a_removal_that_was_requested_earlier_spares_a_new_image_of_the_same_name() {
    let pool = Arc::new(Fake::default()).pool(10);
    let new_image = || {
        create(&pool, "disk", 4 * OBJECT, &small()).expect("created");
        directory::id_of(&pool, "disk").expect("its ID")
    };
    let remove_old = |id: &str| remove_if_same(&pool, "disk", id, Keep::default(), &quiet);
    let interrupted = new_image();
    Writer::open(&pool, "disk").and_then(|image| image.write(0, &Bytes::from_static(b"data"))).expect("written");
    assert!(remove(&pool, "disk", &|_, _| Err(types::errno::ECANCELED)).is_err());
    let kept = new_image();
    assert_eq!(remove_or_keep(&pool, "disk", Keep { all: Some(Duration::ZERO), parents: false }, &quiet), Ok(()));
    let new = new_image();

    assert_eq!([&interrupted, &interrupted, &kept].map(|id| remove_old(id)), [Ok(()), Err(ENOENT), Err(ENOENT)]);
    assert_eq!(directory::trash(&pool).expect("the trash").len(), 1);
    assert_eq!(directory::id_of(&pool, "disk").as_ref(), Ok(&new));
    assert_eq!((remove_old(&new), directory::id_of(&pool, "disk")), (Ok(()), Err(ENOENT)));
}

#[test]
fn removing_an_image_ends_when_its_pool_is_removed() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let options = CreateOptions { features: features::LAYERING, ..small() };
    create(&pool, "disk", 100_000 * OBJECT, &options).expect("created");
    let remove_pool = |done, _| {
        if done == 1 {
            fake.remove_pool(pool.id);
        }
        Ok(())
    };
    assert_eq!(remove(&pool, "disk", &remove_pool), Err(ENOENT));
    let in_vain = fake.remove_pool(pool.id);
    assert!(in_vain < 1000, "{in_vain} operations on a pool that does not exist");
}

#[test]
fn images_of_format_1_are_listed_but_not_opened() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    assert_eq!(directory::list_format1(&pool), Ok(vec![]));
    create(&pool, "new", OBJECT, &small()).expect("created");
    assert_eq!(directory::list_format1(&pool), Ok(vec![]));
    let names: SortedMap<ByteStr, Bytes> = [("a".into(), Bytes::new()), ("b".into(), Bytes::new())].into();
    let tmap = to_bytes(&(Bytes::new(), names), 0);
    pool.run(pool.object(directory::DIRECTORY).write_full(tmap)).expect("written");
    pool.run(pool.object("a.rbd").write_full("<<< Rados Block Device Image >>>".into())).expect("written");
    assert_eq!(directory::list_format1(&pool), Ok(vec!["a".into(), "b".into()]));
    assert_eq!(Image::open(&pool, "a").map(drop), Err(ENOSYS));
    assert_eq!(create(&pool, "a", OBJECT, &small()), Err(EEXIST));
}

#[test]
fn invalid_options_are_refused() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let cases = [
        (CreateOptions { features: features::OBJECT_MAP, ..small() }, 1, EINVAL),
        (CreateOptions { features: 1 << 40, ..small() }, 1, ENOSYS),
        (CreateOptions { order: 26, ..small() }, 1, types::errno::EDOM),
        (CreateOptions { stripe_unit: 3000, stripe_count: 2, ..small() }, 1, EINVAL),
        (CreateOptions { stripe_unit: 4096, ..small() }, 1, EINVAL),
        (small(), 1 << 63, EINVAL),
        (CreateOptions::default(), u64::MAX, EINVAL),
    ];
    for (options, size, errno) in cases {
        assert_eq!(create(&pool, "bad", size, &options), Err(errno), "{options:?}");
    }
    assert!(fake.names().is_empty());
}

/// xorshift: the same run each time.
pub(crate) struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

/// Applies random operations to an image and to a buffer.
fn play(options: &CreateOptions, of_clone: bool, seed: u64) {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let mut random = Random(seed);
    let mut now = vec![0; 9 * OBJECT as usize + 100];
    let id = if of_clone {
        create(&pool, "parent", now.len() as u64, options).expect("created");
        let parent = Writer::open(&pool, "parent").expect("open");
        for at in [0, 2 * OBJECT + 7, 5 * OBJECT] {
            now[at as usize..at as usize + 9].copy_from_slice(b"of parent");
            parent.write(at, &Bytes::from_static(b"of parent")).expect("written");
        }
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        clone(&parent, "s", &pool, "disk", &CloneOptions::default()).expect("a clone")
    } else {
        create(&pool, "disk", now.len() as u64, options).expect("created")
    };
    let image = Writer::open(&pool, "disk").expect("open");
    let mut snaps: SortedMap<String, Vec<u8>> = SortedMap::new();
    for step in 0..120 {
        let size = now.len() as u64;
        let at = random.below(size);
        let len = (1 + random.below(2 * OBJECT)).min(size - at);
        let range = at as usize..(at + len) as usize;
        let one_snap = snaps.keys().nth(random.below(snaps.len().max(1) as u64) as usize).cloned();
        match (random.below(14), one_snap) {
            (0..=4, _) => {
                now[range.clone()].fill(step as u8 + 1);
                image.write(at, &Bytes::copy_from_slice(&now[range])).expect("written");
            }
            (5, _) => {
                let no = at / OBJECT;
                let (from, to) = (no * OBJECT, ((no + 1) * OBJECT).min(size));
                now[from as usize..to as usize].fill(0);
                image.zero(from, to - from).expect("zeroed");
            }
            (6 | 7, _) => {
                now[range].fill(0);
                image.zero(at, len).expect("zeroed");
            }
            (8 | 9, _) if snaps.len() < 5 => {
                let name = format!("snap{step}");
                image.snap_create(&name, Quiesce::Skip).expect("a snapshot");
                snaps.insert(name, now.clone());
            }
            (10, Some(name)) => {
                image.snap_remove(&name).expect("removed");
                snaps.remove(&name);
            }
            (11, Some(name)) => {
                image.snap_rollback(&name, &quiet).expect("as it was");
                now = snaps[&name].clone();
            }
            (12, _) => {
                let size = 3 * OBJECT + random.below(9 * OBJECT);
                now.resize(size as usize, 0);
                image.resize(size, true, &quiet).expect("resized");
            }
            (13, _) if of_clone && step > 90 => {
                let flattened = image.flatten(&quiet);
                assert_matches!(flattened, Ok(()) | Err(EINVAL));
            }
            _ => {}
        }
        assert!(contents(&image) == now, "seed {seed}, step {step}: the image");
        for (name, then) in &snaps {
            let snap = Image::open(&pool, "disk").and_then(|i| i.at_snap(name)).expect("the snapshot");
            assert!(contents(&snap) == *then, "seed {seed}, step {step}: {name}");
            snap.load_object_map().expect("its map");
            assert!(contents(&snap) == *then, "seed {seed}, step {step}: {name} with its map");
        }
        if options.features & features::OBJECT_MAP != 0 {
            check_maps(&pool, &id);
        }
    }
    for name in snaps.keys() {
        image.snap_remove(name).expect("removed");
    }
    drop(image);
    remove(&pool, "disk", &quiet).expect("removed");
    if of_clone {
        let parent = Writer::open(&pool, "parent").expect("open");
        parent.snap_remove("s").expect("removed");
        drop(parent);
        remove(&pool, "parent", &quiet).expect("removed");
    }
    let left = fake.names();
    assert!(left.iter().all(|n| [directory::DIRECTORY, directory::TRASH].contains(&&n[..])), "left: {left:?}");
}

#[test]
fn features_that_mean_nothing_alone_are_left_out_as_by_ceph() {
    use features::{EXCLUSIVE_LOCK, FAST_DIFF, LAYERING, MIGRATING, NON_PRIMARY, OBJECT_MAP, OPERATIONS};
    let pool = Arc::new(Fake::default()).pool(10);
    for (wanted, made) in [
        (FAST_DIFF, 0),
        (LAYERING | FAST_DIFF | EXCLUSIVE_LOCK, LAYERING | EXCLUSIVE_LOCK),
        (EXCLUSIVE_LOCK | OBJECT_MAP, EXCLUSIVE_LOCK | OBJECT_MAP | FAST_DIFF),
        (OPERATIONS | MIGRATING | NON_PRIMARY, 0),
    ] {
        let id = create(&pool, "image", OBJECT, &CreateOptions { features: wanted, ..small() }).expect("created");
        assert_eq!(crate::Header::read(&pool, &id).expect("a header").features, made, "{wanted:#x}");
        crate::remove(&pool, "image", &quiet).expect("removed");
    }
}

#[test]
fn images_and_snapshots_return_the_written_data() {
    (1..6).for_each(|seed| play(&small(), false, seed));
}

#[test]
fn clones_return_the_data_of_the_parent_until_it_is_overwritten() {
    (1..8).for_each(|seed| play(&small(), true, seed));
}

#[test]
fn striped_images_return_the_written_data() {
    let options = CreateOptions { stripe_unit: 1024, stripe_count: 3, ..small() };
    (1..3).for_each(|seed| play(&options, false, seed));
    (1..3).for_each(|seed| play(&options, true, seed));
}

#[test]
fn images_without_lock_and_map_return_the_written_data() {
    let options = CreateOptions { features: features::LAYERING, ..small() };
    (1..3).for_each(|seed| play(&options, false, seed));
    (1..4).for_each(|seed| play(&options, true, seed));
}

#[test]
fn a_snapshot_with_clones_and_its_image_cannot_be_removed() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "parent", 2 * OBJECT, &small()).expect("created");
    let parent = Writer::open(&pool, "parent").expect("open");
    parent.write(0, &Bytes::from_static(b"old")).expect("written");
    parent.snap_create("s", Quiesce::Must).expect("a snapshot");
    assert_eq!(parent.snap_create("s", Quiesce::Must), Err(EEXIST));
    let old_format = CloneOptions { old_format: true, ..CloneOptions::default() };
    assert_eq!(clone(&parent, "s", &pool, "old", &old_format), Err(EINVAL), "it is not protected");
    parent.snap_protect("s").expect("protected");
    assert_eq!(parent.snap_protect("s"), Err(EBUSY));
    let other = pool.other(OTHER_POOL, pool.nspace.clone());
    clone(&parent, "s", &other, "old", &old_format).expect("a clone");
    clone(&parent, "s", &pool, "new", &CloneOptions::default()).expect("a clone");
    let snap = parent.header().expect("a header").snap_named("s").expect("the snapshot").id;
    assert_eq!(parent.children(snap).expect("clones").len(), 2);
    assert_eq!(parent.snap_unprotect("s"), Err(EBUSY));
    assert_eq!(parent.snap_remove("s"), Err(EBUSY));
    assert_eq!(remove(&other, "old", &quiet), Ok(()));
    assert_eq!(parent.snap_unprotect("s"), Ok(()));
    assert_eq!(parent.snap_unprotect("s"), Err(EINVAL));
    // The newer kind lets the snapshot go to the trash, where it stays as long as it is needed.
    assert_eq!(parent.snap_remove("s"), Ok(()));
    drop(parent);
    assert_eq!(remove(&pool, "parent", &quiet), Err(ENOTEMPTY));
    assert_eq!(contents(&Image::open(&pool, "new").expect("open"))[..3], *b"old");
    assert_eq!(remove(&pool, "new", &quiet), Ok(()));
    assert_eq!(remove(&pool, "parent", &quiet), Ok(()));
}

#[test]
fn a_clone_from_another_client_keeps_its_snapshot() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    create(&ours, "parent", OBJECT, &small()).expect("created");
    let parent = Writer::open(&ours, "parent").expect("open");
    parent.write(0, &Bytes::from_static(b"old")).expect("written");
    parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
    assert!(parent.header().is_ok_and(|h| h.snap_named("s").is_some()));
    // Another client clones it, without a notify.
    let seen = Image::open(&theirs, "parent").expect("open");
    clone(&seen, "s", &theirs, "child", &CloneOptions::default()).expect("a clone");
    parent.snap_remove("s").expect("in the trash");
    parent.write(0, &Bytes::from_static(b"new")).expect("written");
    assert_eq!(contents(&Image::open(&theirs, "child").expect("open"))[..3], *b"old");
}

#[test]
fn the_id_of_an_image_in_the_trash_is_not_reused() {
    let fake = Arc::new(Fake::default());
    let id = create(&fake.pool(10), "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&fake.pool(10), "disk").expect("open");
    image.write(0, &Bytes::from_static(b"data")).expect("written");
    drop(image);
    // Its name is gone, as `rbd trash mv` leaves it.
    directory::remove(&fake.pool(10), "disk", &id).expect("without a name");
    // A client with the same random numbers, and so the same ids.
    let other = create(&fake.pool(10), "other", OBJECT, &small()).expect("created");
    assert_ne!(other, id);
    assert_eq!(contents(&Image::open_id(&fake.pool(10), &id).expect("still there"))[..4], *b"data");
}

#[test]
fn a_late_removal_leaves_a_new_image_its_name() {
    let pool = Arc::new(Fake::default()).pool(10);
    let old = create(&pool, "disk", OBJECT, &small()).expect("created");
    directory::remove(&pool, "disk", &old).expect("without a name");
    let new = create(&pool, "disk", OBJECT, &small()).expect("created");
    assert_eq!(directory::remove(&pool, "disk", &old), Ok(()));
    assert_eq!(directory::id_of(&pool, "disk"), Ok(new));
}

/// Moves an image to the trash, as `rbd trash mv` does.
fn move_to_trash(pool: &Pool, name: &str, deferment_end_time: UTime) {
    let id = directory::id_of(pool, name).expect("it exists");
    let entry = TrashSpec { name: name.into(), deferment_end_time, ..TrashSpec::default() };
    pool.change(directory::TRASH, "trash_add", &to_bytes(&(ByteStr::from(&id[..]), entry), 0)).expect("in the trash");
    directory::remove(pool, name, &id).expect("without a name");
}

#[test]
fn an_image_that_cannot_be_removed_does_not_keep_others_in_the_trash() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    for name in ["first", "newer", "mirrored", "parent", "used", "deferred", "last"] {
        create(&pool, name, OBJECT, &small()).expect("created");
    }
    let id = |name: &str| directory::id_of(&pool, name).expect("it exists");
    let set_features = |name: &str, features: u64| {
        let features = to_bytes(&features, 0);
        let op = pool.object(format!("rbd_header.{}", id(name))).omap_set([(&b"features"[..], &features[..])]);
        pool.run(op).expect("changed");
    };
    set_features("newer", features::LAYERING | 1 << 40);
    set_features("mirrored", features::LAYERING | features::EXCLUSIVE_LOCK | features::JOURNALING);
    mirror::tests::enable(&pool, &id("mirrored"), mirror::tests::BY_JOURNAL);
    let parent = Writer::open(&pool, "parent").expect("open");
    parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
    clone(&parent, "s", &pool, "child", &CloneOptions::default()).expect("a clone");
    drop(parent);
    let user = Writer::open(&fake.pool(11), "used").expect("open");
    let now = UTime { sec: 9, nsec: 0 };
    for name in ["first", "newer", "mirrored", "parent", "used", "last"] {
        move_to_trash(&pool, name, now);
    }
    move_to_trash(&pool, "deferred", UTime { sec: 10, nsec: 0 });

    let mut failed = Vec::new();
    let purged = purge_trash(&pool, now, &quiet, |name, errno| failed.push((name.to_string(), errno)));
    assert_eq!(purged, Ok(()));
    failed.sort();
    assert_eq!(failed, [("mirrored".to_owned(), EOPNOTSUPP), ("newer".to_owned(), ENOSYS)]);
    let left = directory::trash(&pool).expect("the trash");
    let mut names: Vec<_> = left.values().map(|entry| entry.name.to_string()).collect();
    names.sort();
    assert_eq!(names, ["deferred", "mirrored", "newer", "parent", "used"]);
    assert!(left.values().all(|entry| entry.state == directory::state::NORMAL), "they can be restored: {left:?}");
    drop(user);
}

#[test]
fn writes_succeed_after_a_watch_was_lost() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    for round in 0..3 {
        image.write(round, &Bytes::from_static(b"x")).expect("written");
        fake.lose_watches();
        image.write(round + 3, &Bytes::from_static(b"y")).expect("written");
    }
    assert_eq!(contents(&image)[..7], *b"xxxyyy\0");
}

#[test]
fn no_watch_is_left_of_an_image_that_is_closed_while_it_is_registered_again() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    let (header, in_use) = (image.header_object(), Arc::downgrade(&image.image()));
    fake.before_watch_of(&header, move || drop(image));
    fake.lose_watches();
    while in_use.strong_count() > 0 {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    assert_eq!(Image::open(&pool, "disk").and_then(|image| image.watchers()), Ok(vec![]));
    assert_eq!(remove(&pool, "disk", &quiet), Ok(()));
}

#[test]
fn a_removed_snapshot_cannot_be_read() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    image.snap_create("s", Quiesce::Skip).expect("a snapshot");
    let snap = Writer::open_snap(&pool, "disk", "s").expect("the snapshot");
    assert_eq!(snap.write(0, &Bytes::from_static(b"x")), Err(EROFS));
    assert_eq!(snap.read(0, &mut [0; 4]), Ok(()));
    image.snap_remove("s").expect("removed");
    assert_eq!(snap.read(0, &mut [0; 4]), Err(ENOENT));
}

#[test]
fn writers_take_turns_with_the_lock_without_losing_writes() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    let id = create(&ours, "disk", 16 * OBJECT, &small()).expect("created");
    let images = [ours.clone(), theirs].map(|pool| Writer::open(&pool, "disk").expect("open"));
    assert_eq!(remove(&ours, "disk", &quiet), Err(EBUSY), "it is open");
    for round in 0..4_u8 {
        for (n, image) in images.iter().enumerate() {
            let at = u64::from(round) * 3000 + n as u64 * 1000;
            image.write(at, &Bytes::from(vec![round + 1; 1000])).expect("written");
            let lockers = lock::info(&ours, &image.header_object()).expect("lockers");
            assert_eq!(lockers.list.iter().map(|l| l.who.num).collect::<Vec<_>>(), [10 + n as i64]);
        }
    }
    let mut expected = vec![0; 16 * OBJECT as usize];
    (0..4).for_each(|round| expected[round * 3000..round * 3000 + 2000].fill(round as u8 + 1));
    images.iter().for_each(|image| assert!(contents(image) == expected));
    // A snapshot that one takes is named by what the other writes.
    images[0].snap_create("s", Quiesce::Must).expect("a snapshot");
    images[1].write(0, &Bytes::from_static(b"new")).expect("written");
    let snap = Image::open(&ours, "disk").and_then(|i| i.at_snap("s")).expect("the snapshot");
    assert!(contents(&snap) == expected);
    drop(images);
    check_maps(&ours, &id);
}

#[test]
fn writers_of_one_client_take_turns_as_well() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let id = create(&pool, "disk", 16 * OBJECT, &small()).expect("created");
    let images = [(); 2].map(|()| Writer::open(&pool, "disk").expect("open"));
    let mut expected = vec![0; 16 * OBJECT as usize];
    for round in 0..4 {
        for (n, image) in images.iter().enumerate() {
            let at = (2 * round + n) * OBJECT as usize;
            expected[at] = 1 + n as u8;
            image.write(at as u64, &Bytes::from(vec![1 + n as u8])).expect("written");
            image.snap_create(&format!("{round} {n}"), Quiesce::Skip).expect("a snapshot");
            image.write(0, &Bytes::from_static(b"x")).expect("written");
            expected[0] = b'x';
        }
    }
    images.iter().for_each(|image| assert!(contents(image) == expected));
    drop(images);
    check_maps(&pool, &id);
    assert_eq!(fake.blocklisted(), 0);
}

#[test]
fn an_image_that_is_opened_during_its_removal_is_kept() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    create(&ours, "disk", OBJECT, &small()).expect("created");
    Writer::open(&ours, "disk").expect("open").write(0, &Bytes::from_static(b"data")).expect("written");
    let client = Arc::new(std::sync::Mutex::new(None));
    let opened = client.clone();
    fake.before_write_to("rbd_id.disk", move || {
        *opened.lock().expect("no panic") = Some(Writer::open(&theirs, "disk").expect("open"));
    });
    assert_eq!(remove(&ours, "disk", &quiet), Err(EBUSY));
    let image = client.lock().expect("no panic").take().expect("it was opened");
    assert_eq!(contents(&image)[..4], *b"data");
    image.write(0, &Bytes::from_static(b"more")).expect("written");
    drop(image);
    assert_eq!(contents(&Image::open(&ours, "disk").expect("it has its name"))[..4], *b"more");
    assert_eq!(remove(&ours, "disk", &quiet), Ok(()));
    assert_eq!(fake.names(), [directory::DIRECTORY, directory::TRASH]);
}

#[test]
fn a_clone_stays_readable_when_its_parent_no_longer_needs_its_own() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "first", 4 * OBJECT, &small()).expect("created");
    for (from, to) in [("first", "second"), ("second", "third")] {
        let parent = Writer::open(&pool, from).expect("open");
        parent.write(OBJECT, &Bytes::from_static(b"data")).expect("written");
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        clone(&parent, "s", &pool, to, &CloneOptions::default()).expect("a clone");
    }
    let third = Writer::open(&fake.pool(11), "third").expect("open");
    // This opens the parent, but not yet the parent's own.
    third.write(OBJECT, &Bytes::from_static(b"x")).expect("written");
    Writer::open(&pool, "second").expect("open").flatten(&quiet).expect("flattened");
    Writer::open(&pool, "first").expect("open").snap_remove("s").expect("removed");
    remove(&pool, "first", &quiet).expect("removed");
    assert_eq!(third.read(0, &mut [0; 4]), Ok(()));
    assert_eq!(third.write(5, &Bytes::from_static(b"x")), Ok(()));
    assert_eq!(contents(&third)[..6], *b"\0\0\0\0\0x");
}

#[test]
fn a_clone_asks_for_no_object_that_its_parent_never_had() {
    for missing in [0, 2] {
        let fake = Arc::new(Fake::default());
        let pool = fake.pool(10);
        create(&pool, "first", 4 * OBJECT, &small()).expect("created");
        let parent = Writer::open(&pool, "first").expect("open");
        parent.write(OBJECT, &Bytes::from_static(b"data")).expect("written");
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        clone(&parent, "s", &pool, "second", &CloneOptions::default()).expect("a clone");
        // Written too late for the clone.
        parent.write(missing * OBJECT, &Bytes::from_static(b"late")).expect("written");
        let object = parent.header().expect("a header").data_object(missing);
        fake.before_read_of(&object, || panic!("it asked for the object"));
        let clone = Writer::open(&pool, "second").expect("open");
        let expected = contents(&clone);
        assert_eq!(expected[OBJECT as usize..][..4], *b"data");
        assert!(expected[(missing * OBJECT) as usize..][..OBJECT as usize].iter().all(|b| *b == 0));
        clone.flatten(&quiet).expect("flattened");
        assert_eq!(contents(&clone), expected);
        check_maps(&pool, &clone.id);
    }
}

#[test]
fn a_lock_names_a_watch_that_exists_even_if_watches_are_lost_at_any_time() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    for round in 0..300 {
        let losing = fake.clone();
        std::thread::scope(|scope| {
            scope.spawn(move || losing.lose_watches());
            image.write(0, &Bytes::from_static(b"x")).expect("written");
        });
        image.write(0, &Bytes::from_static(b"x")).expect("written");
        // Until the loss is noticed.
        let is_alive = || {
            let lockers = lock::info(&pool, &image.header_object()).expect("lockers").list;
            let watches: Vec<u64> = image.watchers().expect("watchers").iter().map(|w| w.cookie).collect();
            lockers.iter().all(|l| lock::watch_of(&l.cookie).is_some_and(|watch| watches.contains(&watch)))
        };
        let holds = (0..1000).any(|_| {
            is_alive() || {
                std::thread::sleep(std::time::Duration::from_millis(1));
                false
            }
        });
        assert!(holds, "round {round}");
    }
}

#[test]
fn concurrent_writers_lose_no_writes() {
    let fake = Arc::new(Fake::default());
    let pools = [fake.pool(10), fake.pool(11)];
    create(&pools[0], "disk", 16 * OBJECT, &small()).expect("created");
    std::thread::scope(|scope| {
        for (n, pool) in pools.iter().enumerate() {
            scope.spawn(move || {
                let image = Writer::open(pool, "disk").expect("open");
                for at in (0..16 * OBJECT).step_by(8192) {
                    image.write(at + n as u64 * 4000, &Bytes::from(vec![n as u8 + 1; 4000])).expect("written");
                }
            });
        }
    });
    let all = contents(&Image::open(&pools[0], "disk").expect("open"));
    for block in all.chunks(8192) {
        assert!(block[..4000].iter().all(|b| *b == 1) && block[4000..8000].iter().all(|b| *b == 2));
    }
}

#[test]
fn a_dead_client_is_blocklisted_and_loses_its_lock() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    create(&ours, "disk", OBJECT, &small()).expect("created");
    let dead = Writer::open(&theirs, "disk").expect("open");
    dead.write(0, &Bytes::from_static(b"last words")).expect("written");
    fake.kill(11);
    let image = Writer::open(&ours, "disk").expect("open");
    image.write(5, &Bytes::from_static(b"W")).expect("written");
    assert_eq!(fake.blocklisted(), 1);
    assert_eq!(contents(&image)[..10], *b"last Words");
    assert_eq!(dead.write(0, &Bytes::from_static(b"too late")), Err(EBLOCKLISTED));
    // It was only unreachable, and still considers itself the owner when the blocklist entry expires.
    fake.forgive(11);
    assert_eq!(dead.write(0, &Bytes::from_static(b"too late")), Err(EBLOCKLISTED));
    assert_eq!(contents(&image)[..10], *b"last Words");
}

#[test]
fn an_advisory_lock_prevents_writes() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    lock::lock(&pool, &image.header_object(), "mine", "", false).expect("locked");
    assert_eq!(image.write(0, &Bytes::from_static(b"x")), Err(EROFS));
    lock::break_lock(&pool, &image.header_object(), pool.entity(), "mine").expect("unlocked");
    assert_eq!(image.write(0, &Bytes::from_static(b"x")), Ok(()));
}

#[test]
fn an_interrupted_removal_can_be_continued() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", 50 * OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    image.write(0, &Bytes::from(vec![1; 50 * OBJECT as usize])).expect("written");
    drop(image);
    let was_stopped = AtomicBool::new(false);
    let stop = |_, _| {
        was_stopped.store(true, Ordering::Relaxed);
        Err(types::errno::EINTR)
    };
    assert_eq!(remove(&pool, "disk", &stop), Err(types::errno::EINTR));
    assert!(was_stopped.load(Ordering::Relaxed));
    assert!(Image::open(&pool, "disk").is_err());
    assert_eq!(remove(&pool, "disk", &quiet), Ok(()));
    assert_eq!(fake.names(), [directory::DIRECTORY, directory::TRASH]);
}

#[test]
fn a_journal_is_removed_with_its_image() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let id = create(&pool, "disk", OBJECT, &small()).expect("created");
    let journaling = to_bytes(&(features::JOURNALING, features::JOURNALING), 0);
    pool.change(&format!("rbd_header.{id}"), "set_features", &journaling).expect("enabled");
    let journal = |method: &str, input: &[u8]| {
        pool.run(pool.object(format!("journal.{id}")).call("journal", method, input, true)).expect("done");
    };
    journal("create", &to_bytes(&(12_u8, (2_u8, -1_i64)), 0));
    journal("set_active_set", &to_bytes(&1_u64, 0));
    for no in 0..4 {
        let oid = format!("journal_data.{}.{id}.{no}", pool.id);
        pool.run(pool.object(oid).write_full(Bytes::from_static(b"entries"))).expect("written");
    }
    let write = Writer::open(&pool, "disk").expect("open").write(0, &Bytes::from_static(b"x"));
    assert_eq!(write, Err(EOPNOTSUPP));
    assert_eq!(remove(&pool, "disk", &quiet), Ok(()));
    assert_eq!(fake.names(), [directory::DIRECTORY, directory::TRASH]);
}

#[test]
fn a_clone_with_a_journal_can_be_flattened_unless_it_is_mirrored() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "parent", 3 * OBJECT, &small()).expect("created");
    let parent = Writer::open(&pool, "parent").expect("open");
    parent.write(OBJECT, &Bytes::from_static(b"of parent")).expect("written");
    parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
    for (name, is_mirrored) in [("alone", false), ("mirrored", true)] {
        let id = clone(&parent, "s", &pool, name, &CloneOptions::default()).expect("a clone");
        let journaling = to_bytes(&(features::JOURNALING, features::JOURNALING), 0);
        pool.change(&format!("rbd_header.{id}"), "set_features", &journaling).expect("enabled");
        if is_mirrored {
            mirror::tests::enable(&pool, &id, mirror::tests::BY_JOURNAL);
        }
        let image = Writer::open(&pool, name).expect("open");
        assert_eq!(image.flatten(&quiet), if is_mirrored { Err(EOPNOTSUPP) } else { Ok(()) });
        assert_eq!(image.header().expect("a header").parent.is_some(), is_mirrored);
        assert_eq!(contents(&image)[OBJECT as usize..][..9], *b"of parent");
        assert_eq!(image.write(0, &Bytes::from_static(b"x")), Err(EOPNOTSUPP));
    }
}

#[test]
fn extents_show_where_there_may_be_data() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", 6 * OBJECT, &small()).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    assert_eq!(image.extents(0, 6 * OBJECT), Ok(vec![(6 * OBJECT, false)]));
    image.write(2 * OBJECT, &Bytes::from_static(b"x")).expect("written");
    let expected = vec![(2 * OBJECT - 5, false), (OBJECT, true), (10, false)];
    assert_eq!(image.extents(5, 3 * OBJECT + 5), Ok(expected.clone()));
    assert_eq!(Image::open(&pool, "disk").and_then(|i| i.extents(5, 3 * OBJECT + 5)), Ok(expected));
    image.snap_create("s", Quiesce::Skip).expect("a snapshot");
    clone(&image, "s", &pool, "child", &CloneOptions::default()).expect("a clone");
    let child = Writer::open(&pool, "child").expect("open");
    assert_eq!(child.extents(0, 6 * OBJECT), Ok(vec![(6 * OBJECT, true)]), "its parent may have some");
}

#[test]
fn usage_counts_what_each_snapshot_changed() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    for (name, features) in [("fast", small().features), ("slow", features::LAYERING)] {
        create(&pool, name, 4 * OBJECT + 10, &CreateOptions { features, ..small() }).expect("created");
        let image = Writer::open(&pool, name).expect("open");
        image.write(0, &Bytes::from_static(b"one")).expect("written");
        image.write(4 * OBJECT, &Bytes::from_static(b"end")).expect("written");
        assert_eq!(image.used(0, false), Ok(OBJECT + 10), "{name}");
        assert_eq!(image.used(0, true), Ok(6), "{name}");
        image.snap_create("s", Quiesce::Skip).expect("a snapshot");
        image.write(OBJECT, &Bytes::from_static(b"two")).expect("written");
        let snap = image.header().expect("a header").snap_named("s").expect("the snapshot").id;
        assert_eq!(image.used(snap, false), Ok(OBJECT), "{name}");
        let then = Image::open(&pool, name).and_then(|i| i.at_snap("s")).expect("the snapshot");
        assert_eq!(then.used(0, false), Ok(OBJECT + 10), "{name}");
    }
}

#[test]
fn zeroing_removes_the_objects_of_a_striped_image() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    let options = CreateOptions { stripe_unit: OBJECT / 8, stripe_count: 3, ..small() };
    create(&pool, "disk", 9 * OBJECT, &options).expect("created");
    let image = Writer::open(&pool, "disk").expect("open");
    image.write(0, &Bytes::from(vec![1; 9 * OBJECT as usize])).expect("written");
    image.zero(700, 6 * OBJECT).expect("zeroed");
    assert_eq!(
        contents(&image),
        [vec![1; 700], vec![0; 6 * OBJECT as usize], vec![1; 3 * OBJECT as usize - 700]].concat()
    );
    // The second set, and the last object of the first.
    assert_eq!(fake.names().iter().filter(|name| name.starts_with("rbd_data.")).count(), 5);
}

#[test]
fn an_image_stays_in_the_trash_until_its_deferment_ends() {
    let pool = Arc::new(Fake::default()).pool(10);
    let id = create(&pool, "disk", OBJECT, &small()).expect("created");
    let at = |sec| UTime { sec, nsec: 0 };
    move_to_trash(&pool, "disk", at(100));
    let removed = [99, 100].map(|now| crate::remove_from_trash(&pool, &id, at(now), &quiet));
    assert_eq!(removed, [Err(types::errno::EPERM), Ok(())]);
}

#[test]
fn one_purge_removes_a_chain_of_clones() {
    let pool = Arc::new(Fake::default()).pool(10);
    create(&pool, "0", OBJECT, &small()).expect("created");
    for n in 0..3 {
        let parent = Writer::open(&pool, &n.to_string()).expect("open");
        parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
        clone(&parent, "s", &pool, &(n + 1).to_string(), &CloneOptions::default()).expect("cloned");
        parent.snap_remove("s").expect("moved to the trash");
    }
    (0..4).for_each(|n| move_to_trash(&pool, &n.to_string(), UTime::ZERO));
    assert_eq!(purge_trash(&pool, UTime::ZERO, &quiet, |name, errno| panic!("{name}: {errno}")), Ok(()));
    assert_eq!(directory::trash(&pool).map(|trash| trash.len()), Ok(0));
}
