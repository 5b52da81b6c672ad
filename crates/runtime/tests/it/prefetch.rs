//! Requests whose metadata has to come from the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier, Mutex, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use messages::{MOSDOp, MOSDOpReply, Message, OpResult};
use node::{Dest, Endpoint, Input, Output, Token};
use os::{Access, Coll, MemStore, ObjectRead, ReadError, ReadThrough, Residency, ScrubRead, Transaction};
use runtime::{BulkRead, Disk, completions};
use types::{EntityName, GHObject, HObject, KnownCrcs, OsdOp, op};

use crate::scripted::{Running, Start, reply};

/// Lacks the object `cold`. Prefetches end only when all who share the barrier have arrived, and reads when nobody has the lock.
#[derive(Clone)]
struct ColdDisk(MemStore, Arc<Barrier>, Arc<Mutex<()>>);

impl Residency for ColdDisk {
    fn is_cold(&self) -> bool {
        true
    }

    fn would_wait(&self, access: &Access) -> bool {
        access.oid.hobj.oid.as_bytes() == b"cold"
    }
}

impl ReadThrough for ColdDisk {
    fn below(&self) -> &dyn ObjectRead {
        &self.0
    }

    fn in_memory(&self) -> &dyn Residency {
        self
    }
}

impl BulkRead for ColdDisk {
    fn reader(&self) -> &dyn ObjectRead {
        self
    }

    fn read(&self, _: Coll, _: &GHObject, _: u64, _: u64) -> Result<Option<types::DataSegment>, ReadError> {
        unreachable!()
    }

    fn scrub(&self, _: &ScrubRead) -> Result<Option<store::Scrubbed>, ReadError> {
        drop(self.2.lock());
        Ok(None)
    }

    fn prefetch(&self, _: &[Access]) {
        self.1.wait();
        self.1.wait();
    }
}

impl Disk for ColdDisk {
    fn submit(&mut self, _: Token, _: Transaction, _: &KnownCrcs) {
        unreachable!()
    }

    fn reader(&self) -> &dyn ObjectRead {
        self
    }

    fn try_read_now(&self, _: Coll, _: &GHObject, _: u64, _: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        unreachable!()
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        Arc::new(self.clone())
    }
}

/// Sends a request for each object, with these numbers.
fn client(server: &Running, nonce: u32, requests: &'static [(u64, &'static str)]) -> Running {
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    let send = move |(tid, name): &(u64, &str)| {
        let op = MOSDOp { hobj: HObject { oid: (*name).into(), ..HObject::default() }, ..MOSDOp::default() };
        Output::Send { to: to.clone(), msg: Message::new(op).with_tid(*tid), after: None }
    };
    Start { nonce, ..Start::new(EntityName::client(7), Endpoint::Public) }.run(move |_| {
        move |input, out| {
            if let Input::Start = input {
                out.extend(requests.iter().map(&send));
            }
        }
    })
}

#[test]
fn the_disk_gets_several_prefetches_at_once_and_other_clients_go_on() {
    for workers in [0, 1] {
        let (barrier, (_completions, queue)) = (Arc::new(Barrier::new(4)), completions());
        let disk = ColdDisk(MemStore::new(), barrier.clone(), Arc::default());
        let server = Start { workers, ..Start::new(EntityName::osd(0), Endpoint::Public) }.run_on(
            move || (disk, queue),
            |report| {
                move |input, _| {
                    if let Input::Message { msg, .. } = input {
                        report.send(msg.tid.to_string()).unwrap();
                    }
                }
            },
        );
        let waits = client(&server, 10, &[(1, "cold"), (2, "cold"), (3, "warm"), (4, "cold")]);
        barrier.wait();
        let passes = client(&server, 11, &[(5, "warm")]);
        assert_eq!(server.next(), "5");
        barrier.wait();
        assert_eq!([(); 4].map(|()| server.next()), ["1", "2", "3", "4"]);
        assert_eq!([waits, passes, server].map(Running::stop), [7; 3]);
    }
}

#[test]
fn slow_requests_that_have_gathered_behind_a_prefetch_do_not_hold_up_another_client() {
    const MANY: [(u64, &str); 100] = {
        let mut requests = [(2, "warm"); 100];
        requests[0] = (1, "cold");
        requests
    };
    for workers in [0, 1] {
        let (barrier, (_completions, queue)) = (Arc::new(Barrier::new(2)), completions());
        let disk = ColdDisk(MemStore::new(), barrier.clone(), Arc::default());
        let server = Start { workers, ..Start::new(EntityName::osd(0), Endpoint::Public) }.run_on(
            move || (disk, queue),
            |report| {
                move |input, _| {
                    if let Input::Message { msg, .. } = input {
                        report.send(msg.tid.to_string()).unwrap();
                        std::thread::sleep(Duration::from_millis(10));
                    }
                }
            },
        );
        let busy = client(&server, 10, &MANY);
        barrier.wait();
        // By the time that this arrives, so have the others.
        let first = client(&server, 11, &[(3, "warm")]);
        assert_eq!(server.next(), "3");
        barrier.wait();
        assert_eq!(server.next(), "1");
        let other = client(&server, 12, &[(3, "warm"), (3, "warm"), (4, "warm")]);
        let order: Vec<String> = (0..MANY.len() + 2).map(|_| server.next()).collect();
        assert!(order[..90].contains(&"4".to_owned()), "{order:?}");
        assert_eq!([busy, first, other, server].map(Running::stop), [7; 4]);
    }
}

#[test]
fn a_prefetch_does_not_wait_for_reads_of_data() {
    let (disk, (_completions, queue)) =
        (ColdDisk(MemStore::new(), Barrier::new(1).into(), Arc::default()), completions());
    let data = disk.2.clone();
    let slow_reads = data.lock().unwrap();
    let read = |n| {
        let ranges = [(0, 1)].into_iter().collect();
        let read = ScrubRead { coll: Coll::Meta, oid: GHObject::min(), ranges, fragment_max: 0 };
        Output::ScrubRead { token: Token(n), read }
    };
    let server = Start::new(EntityName::osd(0), Endpoint::Public).run_on(
        move || (disk, queue),
        move |report| {
            move |input, out| match input {
                Input::Start => out.extend((1..100).map(read)),
                Input::Message { msg, .. } => report.send(msg.tid.to_string()).unwrap(),
                _ => {}
            }
        },
    );
    let start = Instant::now();
    let client = client(&server, 10, &[(1, "cold"), (2, "warm")]);
    assert_eq!([(); 2].map(|()| server.next()), ["1", "2"]);
    // After that long, they would be passed on without their prefetch.
    assert!(start.elapsed() < Duration::from_secs(3));
    drop(slow_reads);
    assert_eq!([client, server].map(Running::stop), [7; 2]);
}

#[test]
fn a_node_goes_on_during_its_own_prefetch_and_learns_of_the_end() {
    let (barrier, (_completions, queue)) = (Arc::new(Barrier::new(2)), completions());
    let disk = ColdDisk(MemStore::new(), barrier.clone(), Arc::default());
    let server = Start::new(EntityName::osd(0), Endpoint::Public).run_on(
        move || (disk, queue),
        |report| {
            move |input, out| match input {
                Input::Start => out.push(Output::Prefetch { token: Token(9), accesses: Vec::new() }),
                Input::Message { msg, .. } => report.send(msg.tid.to_string()).unwrap(),
                Input::ReadDone { token, result } => report.send(format!("{token:?} {result:?}")).unwrap(),
                _ => {}
            }
        },
    );
    barrier.wait();
    let client = client(&server, 10, &[(1, "warm")]);
    assert_eq!(server.next(), "1");
    barrier.wait();
    assert_eq!(server.next(), "Token(9) Ok(None)");
    assert_eq!([client, server].map(Running::stop), [7; 2]);
}

/// Reads the omap of `cold`, and then that of `warm` 99 times. It reads no replies after the first until `may_read` is closed.
fn omap_reader(server: &Running, may_read: mpsc::Receiver<()>) -> Running {
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    let send = move |tid| {
        let hobj = HObject { oid: if tid == 0 { "cold" } else { "warm" }.into(), ..HObject::default() };
        let op = MOSDOp { hobj, ops: vec![OsdOp { op: op::OMAPGETVALS, ..OsdOp::default() }], ..MOSDOp::default() };
        Output::Send { to: to.clone(), msg: Message::new(op).with_tid(tid), after: None }
    };
    Start::new(EntityName::client(8), Endpoint::Public).run(move |report| {
        move |input, out| match input {
            Input::Start => out.extend((0..100).map(&send)),
            Input::Message { msg, .. } => {
                let _ = may_read.recv();
                report.send(msg.tid.to_string()).unwrap();
            }
            _ => {}
        }
    })
}

#[test]
fn reads_of_unknown_size_wait_until_their_client_has_read_earlier_replies() {
    for workers in [0, 1] {
        let (barrier, (_completions, queue)) = (Arc::new(Barrier::new(2)), completions());
        let disk = ColdDisk(MemStore::new(), barrier.clone(), Arc::default());
        let server = Start { workers, ..Start::new(EntityName::osd(0), Endpoint::Public) }.run_on(
            move || (disk, queue),
            |report| {
                let large = OpResult { outdata: Bytes::from(vec![0; 2 << 20]).into(), ..OpResult::default() };
                move |input, out| {
                    if let Input::Message { conn, msg, .. } = input {
                        report.send(msg.tid.to_string()).unwrap();
                        let answer = MOSDOpReply { ops: vec![large.clone()], ..MOSDOpReply::default() };
                        out.push(reply(conn, Message::new(answer).with_tid(msg.tid)));
                    }
                }
            },
        );
        let (start_reading, may_read) = mpsc::channel();
        let slow = omap_reader(&server, may_read);
        barrier.wait();
        barrier.wait();
        assert_eq!(server.next(), "0");
        let other = client(&server, 11, &[(1000, "warm")]);
        let answered = (0..).take_while(|_| server.next() != "1000").count();
        assert!(answered < 50, "{answered} replies wait for the client");
        drop(start_reading);
        (0..100).for_each(|tid| assert_eq!(slow.next(), tid.to_string()));
        assert_eq!([slow, other, server].map(Running::stop), [7; 3]);
    }
}

#[test]
fn reads_of_unknown_size_wait_for_room_after_their_prefetch() {
    let (barrier, (_completions, queue)) = (Arc::new(Barrier::new(2)), completions());
    let (disk, room) = (ColdDisk(MemStore::new(), barrier.clone(), Arc::default()), Arc::new(AtomicU64::new(u64::MAX)));
    let server = Start { client_room: room.clone(), ..Start::new(EntityName::osd(0), Endpoint::Public) }.run_on(
        move || (disk, queue),
        // Each request turns out to need all the room, until the next command.
        |report| {
            move |input, out| match input {
                Input::Message { msg, .. } => {
                    room.store(0, Ordering::Relaxed);
                    report.send(msg.tid.to_string()).unwrap();
                }
                Input::Admin { id, .. } => {
                    room.store(u64::MAX, Ordering::Relaxed);
                    report.send("room".into()).unwrap();
                    out.push(Output::AdminReply { id, body: String::new() });
                }
                _ => {}
            }
        },
    );
    let client = omap_reader(&server, mpsc::channel().1);
    barrier.wait();
    barrier.wait();
    for tid in 0..100 {
        assert_eq!(server.next(), tid.to_string());
        let _ = server.admin.command_blocking("finish".into());
        assert_eq!(server.next(), "room");
    }
    assert_eq!([client, server].map(Running::stop), [7; 2]);
}
