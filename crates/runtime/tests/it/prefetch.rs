//! Requests whose metadata has to come from the disk.

use std::sync::{Arc, Barrier, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use messages::{MOSDOp, Message};
use node::{Dest, Endpoint, Input, Output, Token};
use os::{Access, Coll, MemStore, ObjectRead, ReadError, ReadThrough, Residency, Transaction};
use runtime::{BulkRead, Disk, completions};
use types::{EntityName, GHObject, HObject};

use crate::scripted::{Running, Start};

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
    fn read(&self, _: Coll, _: &GHObject, _: u64, _: u64, _: bool) -> Result<Option<Bytes>, ReadError> {
        drop(self.2.lock());
        Ok(None)
    }

    fn prefetch(&self, _: &[Access]) {
        self.1.wait();
        self.1.wait();
    }
}

impl Disk for ColdDisk {
    fn submit(&mut self, _: Token, _: Transaction) {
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
fn a_prefetch_does_not_wait_for_reads_of_data() {
    let (disk, (_completions, queue)) =
        (ColdDisk(MemStore::new(), Barrier::new(1).into(), Arc::default()), completions());
    let data = disk.2.clone();
    let slow_reads = data.lock().unwrap();
    let read =
        |n| Output::Read { token: Token(n), coll: Coll::Meta, oid: GHObject::min(), off: 0, len: 1, fresh: true };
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
