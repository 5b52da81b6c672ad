//! Data is compressed before an OSD handles its message, and not again afterwards. The stores are real ones.

use std::assert_matches;

use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan};

#[test]
fn each_copy_of_a_write_is_compressed_once_and_beforehand_also_during_recovery() {
    let mut plan = Plan { osds: 4, model_disks: false, ..Plan::default() };
    plan.options.push(("bluestore_compression_mode".into(), "force".into()));
    let mut c = Cluster::new(1, &plan);
    c.wait_up(4);
    c.create_pool(1);
    c.wait_clean();
    let Reply::Pool(pool) = c.ask(Request::FindPool(Cluster::pool_name(0))) else { panic!("no pool") };
    let op = ObjectOp::new(pool, "o").write_full(vec![1; 512 << 10].into()).write(1 << 20, vec![2; 512 << 10].into());
    assert_matches!(c.ask(Request::Op(Box::new(op))), Reply::Op(r) if r.result == 0);
    let op = ObjectOp::new(pool, "o").append(vec![3; 512 << 10].into());
    assert_matches!(c.ask(Request::Op(Box::new(op))), Reply::Op(r) if r.result == 0);
    let counts = |c: &Cluster, n: usize| c.world.disk(c.osds[n]).reader().compression_counts();
    let member = (0..4).find(|n| counts(&c, *n).kept > 0).unwrap();
    c.command(&json!({"prefix": "osd out", "ids": [member.to_string()]}));
    c.run(5);
    c.wait_clean();
    c.compare_replicas();
    assert_eq!([0, 1, 2, 3].map(|n| (counts(&c, n).kept, counts(&c, n).inline)), [(24, 0); 4]);
}
