//! Which data of a message a PG will write, so that it can be compressed beforehand.
//!
//! Nobody has checked these messages yet. What `writesame`, copies and most methods of classes write is only known on
//! replicas.

use bytes::Bytes;
use denc::from_bytes;
use messages::{Body, MOSDOp, MOSDRepOp, Message, PushOp};
use os::{Algorithm, BLOCK, Coll, Payload, PoolCompression, Transaction, TxOp};
use types::{OpArgs, OsdOp, SpgId, op};

use crate::ops::Call;

/// See [`node::Node::payloads`].
pub fn payloads(pools: &PoolCompression, msg: &Message) -> Vec<Payload> {
    let pays_off = |pg: SpgId, bytes| pools.get(&pg.pgid.pool).is_some_and(|how| bytes >= bytes_min(how.algorithm));
    match &msg.body {
        _ if pools.is_empty() => Vec::new(),
        Body::MOSDOp(m) if pays_off(m.pgid, m.ops.iter().map(|o| o.indata.len()).sum()) => of_request(m),
        Body::MOSDRepOp(m) if pays_off(m.pgid, m.data.len()) => of_write(m),
        Body::MOSDPGPush(m) if pays_off(m.pgid, m.pushes.iter().map(|push| push.data.len()).sum()) => {
            m.pushes.iter().flat_map(|push| of_push(Coll::Pg(m.pgid), push)).filter(has_several_blocks).collect()
        }
        _ => Vec::new(),
    }
}

/// Compressing less than this takes too little time to wake another thread for it.
fn bytes_min(algorithm: Algorithm) -> usize {
    match algorithm {
        Algorithm::Zlib => 8 << 10,
        Algorithm::Zstd => 64 << 10,
        Algorithm::Snappy | Algorithm::Lz4 => 128 << 10,
    }
}

fn has_several_blocks(payload: &Payload) -> bool {
    payload.data.len() as u64 > BLOCK
}

fn of_request(m: &MOSDOp) -> Vec<Payload> {
    let hints = m.ops.iter().rev().find_map(|o| match o.args {
        OpArgs::AllocHint { flags, .. } => Some(flags),
        _ => (o.op == op::DELETE).then_some(0),
    });
    let payload = |(off, data)| Payload { coll: Coll::Pg(m.pgid), oid: m.hobj.head().into(), off, data, hints };
    m.ops.iter().filter_map(written_by).flatten().map(payload).filter(has_several_blocks).collect()
}

/// Offsets, as in [`Payload`], and data.
fn written_by(o: &OsdOp) -> Option<Vec<(Option<u64>, Bytes)>> {
    match (o.op, &o.args) {
        (op::WRITE, OpArgs::Extent { offset, .. }) => Some(vec![(Some(*offset), o.indata.clone())]),
        (op::WRITEFULL, _) => Some(vec![(Some(0), o.indata.clone())]),
        (op::APPEND, _) => Some(vec![(None, o.indata.clone())]),
        (op::CALL, _) => {
            let Call { class, method, input } = Call::parse(o).ok()?;
            match (class.name, method.name) {
                ("rbd", "copyup") => Some(vec![(Some(0), input)]),
                ("rbd", "sparse_copyup") => {
                    let (extents, data): (Vec<(u64, u64)>, Bytes) = from_bytes(input).ok()?;
                    Some(split(extents.into_iter(), data).collect())
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// The offset and the data of each extent, as far as `data` has them.
fn split(extents: impl Iterator<Item = (u64, u64)>, mut data: Bytes) -> impl Iterator<Item = (Option<u64>, Bytes)> {
    extents.map_while(move |(off, len)| (len <= data.len() as u64).then(|| (Some(off), data.split_to(len as usize))))
}

fn of_write(m: &MOSDRepOp) -> Vec<Payload> {
    // The PG reports one that does not decode.
    let txn: Transaction = from_bytes(m.data.to_bytes()).unwrap_or_default();
    let hints = txn.ops.iter().rev().find_map(|op| match op {
        TxOp::SetAllocHint { flags, .. } => Some(*flags),
        TxOp::Remove { oid, .. } => oid.hobj.is_head().then_some(0),
        _ => None,
    });
    let payload = |op| match op {
        TxOp::Write { coll, oid, off, data, .. } => Some(Payload { coll, oid, off: Some(off), data, hints }),
        _ => None,
    };
    txn.ops.into_iter().filter_map(payload).filter(has_several_blocks).collect()
}

fn of_push(coll: Coll, push: &PushOp) -> impl Iterator<Item = Payload> {
    let hints = Some(push.recovery_info.oi.alloc_hint_flags);
    let payload = move |(off, data)| Payload { coll, oid: push.soid.clone().into(), off, data, hints };
    split(push.data_included.iter(), push.data.clone()).map(payload)
}

#[cfg(test)]
mod tests {
    use messages::MOSDPGPush;
    use os::{Compression, CompressionMode};

    use super::*;

    fn of(algorithm: Algorithm, msg: impl Into<Message>) -> Vec<(u64, usize, Option<u32>)> {
        let mode = CompressionMode::Force;
        let how = Compression { mode, algorithm, required_ratio: 0.875, min_blob_size: 0, max_blob_size: 0 };
        let found = payloads(&[(SpgId::default().pgid.pool, how)].into(), &msg.into());
        found.iter().map(|payload| (payload.off.unwrap(), payload.data.len(), payload.hints)).collect()
    }

    #[test]
    fn a_request_counts_if_its_pool_takes_long_to_compress_it() {
        let args = OpArgs::AllocHint { expected_object_size: 0, expected_write_size: 0, flags: 256 };
        let write = |len| OsdOp::extent(op::WRITE, 5, len, vec![1; len as usize]);
        let ops = vec![OsdOp { op: op::SETALLOCHINT, args, ..OsdOp::default() }, write(9000), write(BLOCK)];
        let mut request = MOSDOp { ops, ..MOSDOp::default() };
        assert_eq!(of(Algorithm::Zlib, request.clone()), [(5, 9000, Some(256))]);
        assert_eq!(of(Algorithm::Lz4, request.clone()), []);
        request.ops.swap(0, 1);
        assert_eq!(of(Algorithm::Zlib, request.clone()), [(5, 9000, Some(256))]);
        request.pgid.pgid.pool += 1;
        assert_eq!(of(Algorithm::Zlib, request), []);
    }

    #[test]
    fn a_push_counts_as_far_as_it_has_the_data_that_it_lists() {
        let data_included = [(0, 5000), (10_000, 6000), (20_000, 7000)].into_iter().collect();
        let pushes = vec![PushOp { data: vec![1; 12_000].into(), data_included, ..PushOp::default() }];
        let found = of(Algorithm::Zlib, MOSDPGPush { pushes, ..MOSDPGPush::default() });
        assert_eq!(found, [(0, 5000, Some(0)), (10_000, 6000, Some(0))]);
    }

    #[test]
    fn what_a_cloned_image_copies_from_its_parent_counts() {
        let call = |method, input: &[u8]| MOSDOp { ops: vec![OsdOp::call("rbd", method, input)], ..MOSDOp::default() };
        let data = Bytes::from(vec![1; 9000]);
        assert_eq!(of(Algorithm::Zlib, call("copyup", &data)), [(0, 9000, None)]);
        let sparse = denc::to_bytes(&(vec![(0_u64, 1000_u64), (50_000, 8000)], data), 0);
        assert_eq!(of(Algorithm::Zlib, call("sparse_copyup", &sparse)), [(50_000, 8000, None)]);
    }
}
