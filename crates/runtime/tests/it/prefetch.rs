//! Requests whose metadata has to come from the disk.

use std::sync::{Arc, Barrier};

use bytes::Bytes;
use messages::{MOSDOp, Message};
use node::{Dest, Endpoint, Input, Output, Token};
use os::{Coll, MemStore, ObjectRange, ObjectRead, ReadError, Residency, Transaction};
use runtime::{BulkRead, Disk, completions};
use types::{EntityName, GHObject, HObject};

use crate::scripted::{Running, Start};

/// Lacks the object `cold`. Prefetches end only when all who share the barrier have arrived.
#[derive(Clone)]
struct ColdDisk(MemStore, Arc<Barrier>);

impl Residency for ColdDisk {
    fn is_cold(&self) -> bool {
        true
    }

    fn would_wait(&self, range: &ObjectRange) -> bool {
        range.oid.hobj.oid.as_bytes() == b"cold"
    }
}

impl BulkRead for ColdDisk {
    fn read(&self, _: Coll, _: &GHObject, _: u64, _: u64, _: bool) -> Result<Option<Bytes>, ReadError> {
        unreachable!()
    }

    fn prefetch(&self, _: &ObjectRange) {
        self.1.wait();
        self.1.wait();
    }
}

impl Disk for ColdDisk {
    fn submit(&mut self, _: Token, _: Transaction) {
        unreachable!()
    }

    fn reader(&self) -> &dyn ObjectRead {
        &self.0
    }

    fn residency(&self) -> &dyn Residency {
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
        let disk = ColdDisk(MemStore::new(), barrier.clone());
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
