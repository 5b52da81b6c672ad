//! Tests of an open image while other clients change it, or what it depends on.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cls::rbd::features;
use rados::{Event, Request};
use types::errno::{EBLOCKLISTED, ENODEV};

use crate::header::object_name;
use crate::notify::Message;
use crate::testing::{Fake, OTHER_POOL};
use crate::tests::{OBJECT, contents, small};
use crate::{CreateOptions, Image, Pool, Quiesce, Writer, create, directory, quiet, remove};

const DATA: Bytes = Bytes::from_static(b"data");

fn at_snap(pool: &Pool, snap: &str) -> Vec<u8> {
    contents(&Image::open(pool, "disk").and_then(|image| image.at_snap(snap)).expect("a snapshot"))
}

#[test]
fn a_blocklisted_client_does_not_answer_from_its_object_map() {
    let fake = Arc::new(Fake::default());
    create(&fake.pool(10), "disk", 2 * OBJECT, &small()).expect("created");
    let dead = Writer::open(&fake.pool(11), "disk").expect("open");
    dead.write(0, &DATA).expect("written");
    fake.shut_out(11);
    Writer::open(&fake.pool(10), "disk").and_then(|image| image.write(OBJECT, &DATA)).expect("written");
    let began = Instant::now();
    while dead.read(OBJECT, &mut [0; 4]) != Err(EBLOCKLISTED) {
        assert!(began.elapsed() < Duration::from_secs(20), "it reads zeros");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(dead.zero(OBJECT, OBJECT), Err(EBLOCKLISTED));
}

#[test]
fn a_snapshot_that_is_taken_while_an_image_is_opened_is_not_overwritten() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    let id =
        create(&ours, "disk", OBJECT, &CreateOptions { features: features::LAYERING, ..small() }).expect("created");
    let other = Writer::open(&theirs, "disk").expect("open");
    other.write(0, &DATA).expect("written");
    fake.before_watch_of(&object_name(&id), move || other.snap_create("s", Quiesce::Must).expect("a snapshot"));
    Writer::open(&ours, "disk").and_then(|image| image.write(0, &Bytes::from_static(b"late"))).expect("written");
    assert_eq!(at_snap(&ours, "s")[..4], *DATA);
}

#[test]
fn a_client_can_flush_when_it_is_asked_to_pause_for_a_snapshot() {
    let fake = Arc::new(Fake::default());
    let (ours, theirs) = (fake.pool(10), fake.pool(11));
    let id = create(&ours, "disk", OBJECT, &small()).expect("created");
    let guest = Writer::open(&theirs, "disk").expect("open");
    let (events_in, events) = channel();
    let cookie = theirs.cluster().watch(theirs.object(object_name(&id)), events_in).expect("a watch");
    std::thread::scope(|scope| {
        let (theirs, guest) = (&theirs, &guest);
        scope.spawn(move || {
            while let Ok(Event::Notify { notify_id, payload, .. }) = events.recv() {
                scope.spawn(move || {
                    if matches!(Message::decode(payload), Ok(Message::Quiesce(..))) {
                        guest.write(0, &DATA).expect("written");
                    }
                    theirs.cluster().call(Request::NotifyAck { cookie, notify_id, reply: Bytes::new() });
                });
            }
        });
        let created = Writer::open(&ours, "disk").and_then(|image| image.snap_create("s", Quiesce::Must));
        theirs.cluster().call(Request::Unwatch(cookie));
        assert_eq!(created, Ok(()));
    });
    assert_eq!(at_snap(&ours, "s")[..4], *DATA);
}

#[test]
fn an_image_whose_data_pool_is_gone_cannot_be_read_but_removed() {
    let fake = Arc::new(Fake::default());
    let pool = fake.pool(10);
    create(&pool, "disk", OBJECT, &CreateOptions { data_pool: Some(OTHER_POOL), ..small() }).expect("created");
    Writer::open(&pool, "disk").and_then(|image| image.write(0, &DATA)).expect("written");
    fake.remove_pool(OTHER_POOL);
    assert_eq!(Image::open(&pool, "disk").and_then(|image| image.read(0, &mut [0; 4])), Err(ENODEV));
    assert_eq!(remove(&pool, "disk", &quiet), Ok(()));
    assert_eq!(directory::trash(&pool).map(|trash| trash.len()), Ok(0));
}

#[test]
fn a_thread_that_asks_for_the_lock_while_it_is_released_does_not_take_it_for_granted() {
    let fake = Arc::new(Fake::default());
    let id = create(&fake.pool(10), "disk", 2 * OBJECT, &small()).expect("created");
    let [first, second] = [10, 11].map(|client| Writer::open(&fake.pool(client), "disk").expect("open"));
    first.write(0, &DATA).expect("written");
    let (releases, is_releasing) = channel();
    fake.before_write_to(&crate::object_map::map_object(&id, types::SNAP_HEAD), move || {
        releases.send(()).expect("it waits");
        std::thread::sleep(Duration::from_millis(200));
    });
    std::thread::scope(|scope| {
        let first = &first;
        scope.spawn(move || is_releasing.recv().map(|()| first.acquire()));
        second.write(OBJECT, &DATA).expect("written");
    });
    first.write(0, &DATA).expect("written");
    let locker = crate::owner::writer(&fake.pool(12), &object_name(&id)).expect("readable");
    assert_eq!(locker.map(|locker| locker.who.num), Some(10));
}
