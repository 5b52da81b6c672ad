//! Random vectors of writes, with arguments at their limits. A store that refuses a transaction ends its OSD, and the
//! client then sends the request to the next one.

use types::{object_flag, op_flag};

use super::*;
use crate::object::read_object_info;

const SIZE_MAX: u64 = 12;
const NUMBERS: [u64; 12] = [0, 0, 1, 2, 3, 6, 6, SIZE_MAX - 1, SIZE_MAX, SIZE_MAX + 1, 1 << 32, u64::MAX];

struct Random(u32);

impl Random {
    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        self.0 += 1;
        from[types::hash::rjenkins(&self.0.to_le_bytes()) as usize % from.len()]
    }

    fn op(&mut self, snap: u64) -> OsdOp {
        let [offset, length, truncate_size] = [(); 3].map(|()| self.pick(&NUMBERS));
        let (truncate_seq, data) = (self.pick(&[0, 0, 1, 2, 3, u32::MAX]), self.pick(&["", "a", "bcd", "efghij"]));
        let extent = |length| OpArgs::Extent { offset, length, truncate_size, truncate_seq };
        let data_length = data.len() as u64;
        let codes = [op::WRITE, op::WRITE, op::WRITEFULL, op::APPEND, op::WRITESAME, op::ZERO, op::TRUNCATE];
        let rare = self.pick(&[op::TRIMTRUNC, op::DELETE, op::CREATE, op::ROLLBACK]);
        let usual = self.pick(&codes);
        let op = match self.pick(&[usual, usual, rare]) {
            code @ (op::WRITE | op::WRITEFULL | op::APPEND) => OsdOp::new(code, extent(data_length), data),
            op::WRITESAME => OsdOp::new(op::WRITESAME, OpArgs::WriteSame { offset, length, data_length }, data),
            op::ROLLBACK => OsdOp::new(op::ROLLBACK, OpArgs::Snap { snapid: self.pick(&[1, snap, SNAP_HEAD]) }, ""),
            code => OsdOp::new(code, extent(length), ""),
        };
        with_flags(op, self.pick(&[0, op_flag::FAILOK]))
    }
}

/// What a deep scrub would find wrong with the head or a clone.
fn contradiction(r: &Rig) -> Option<String> {
    let coll = Coll::Pg(r.msg.pgid);
    r.store.list(coll, &types::GHObject::min(), 100).expect("a list").0.into_iter().find_map(|oid| {
        let data = r.store.read(coll, &oid, 0, u64::MAX).expect("a read").expect("it was listed");
        let oi = read_object_info(&r.store, coll, &oid).expect("it can be read").expect("an info");
        let digest_fits = !oi.test_flag(object_flag::DATA_DIGEST) || oi.data_digest == types::crc32c(u32::MAX, &data);
        let fits = oi.size == data.len() as u64 && oi.size <= SIZE_MAX && digest_fits;
        (!fits).then(|| format!("{oid:?} has {data:?}, but {oi:?}"))
    })
}

#[test]
fn the_store_takes_every_write_and_the_info_describes_what_it_has() {
    let mut random = Random(0);
    let cfg = PgConfig { max_object_size: SIZE_MAX, ..Rig::new().cfg };
    let mut r = Rig { cfg, ..Rig::new() };
    for _ in 0..3000 {
        r.adopt(&r.msg.clone(), 1);
        r.forget();
        let (mut snap, mut history) = (0, Vec::new());
        for _ in 0..8 {
            snap += random.pick(&[0, 0, 1]);
            let seq = random.pick(&[snap, snap, snap, snap, snap, SNAP_HEAD]);
            (r.msg.snap_seq, r.msg.snaps) = (seq, (1..=snap).rev().collect());
            let ops: Vec<OsdOp> = (0..random.pick(&[1, 1, 2, 3])).map(|_| random.op(snap)).collect();
            history.push((seq, ops.clone()));
            r.run("o", ops);
            assert_eq!(contradiction(&r), None, "after {history:?}");
        }
    }
}
