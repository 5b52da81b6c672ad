//! What a disk learns of the checksums of a write's data.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use messages::{Body, MOSDOp, MOSDRepOp, Message};
use node::{Dest, Endpoint, Input, Output, Token};
use os::{Coll, ObjectRead, ReadError, Transaction, TxOp};
use runtime::{BulkRead, Disk, MemDisk, completions};
use types::osd_op::{OsdOp, op};
use types::{EntityName, GHObject, KnownCrcs, crc32c};

use crate::scripted::Start;

/// Reports how many blocks of each write came with their correct checksum.
struct CountingDisk(MemDisk, mpsc::Sender<usize>);

impl Disk for CountingDisk {
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs) {
        let [TxOp::Write { data, .. }] = &txn.ops[..] else { panic!("{txn:?}") };
        let is_known = |block: &&[u8]| known.of_block(block) == Some(!crc32c(u32::MAX, block));
        self.1.send(data.chunks(4096).filter(is_known).count()).unwrap();
        self.0.submit(token, Transaction::new(), known);
    }

    fn reader(&self) -> &dyn ObjectRead {
        self.0.reader()
    }

    fn try_read_now(&self, _: Coll, _: &GHObject, _: u64, _: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        None
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        self.0.bulk_reader()
    }
}

fn write(data: Bytes) -> Transaction {
    Transaction { ops: vec![TxOp::Write { coll: Coll::Meta, oid: GHObject::min(), off: 0, data, fadvise: 0 }] }
}

#[test]
fn neither_a_primary_nor_a_replica_has_to_sum_a_large_write_again() {
    let ((done, queue), (report, counts)) = (completions(), mpsc::channel());
    let server = Start::new(EntityName::mon(0), Endpoint::Public).run_on(
        move || (CountingDisk(MemDisk::new(done), report), queue),
        |_| {
            |input, out| {
                let Input::Message { msg, .. } = input else { return };
                let txn = match msg.body {
                    Body::MOSDOp(m) => write(m.ops[0].indata.clone()),
                    Body::MOSDRepOp(m) => denc::from_bytes(m.data.to_bytes()).unwrap(),
                    other => panic!("{other:?}"),
                };
                out.push(Output::Submit { token: Token(msg.tid), txn });
            }
        },
    );
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    let client = Start::new(EntityName::osd(5), Endpoint::Public).run(move |_| {
        move |input, out| {
            let Input::Start = input else { return };
            let data: Bytes = (0..1 << 20).map(|i| (i % 251) as u8).collect();
            let op = MOSDOp { ops: vec![OsdOp::extent(op::WRITEFULL, 0, 1 << 20, data.clone())], ..MOSDOp::default() };
            let rep_op = MOSDRepOp { data: write(data).to_segment(&KnownCrcs::NONE), ..MOSDRepOp::default() };
            for msg in [Message::new(op).with_tid(1), Message::new(rep_op).with_tid(2)] {
                out.push(Output::Send { to: to.clone(), msg, after: None });
            }
        }
    });
    assert_eq!([counts.recv(), counts.recv()], [Ok(256); 2]);
    client.stop();
    server.stop();
}
