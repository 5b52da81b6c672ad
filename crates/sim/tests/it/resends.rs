//! Writes that are sent again much later are applied once. Random scenarios cannot show that: their PGs remember all requests.

use bytes::Bytes;
use rados::{ObjectOp, Reply, Request};
use serde_json::json;
use sim::{Cluster, Plan, PoolPlan};

#[test]
fn appends_that_wait_for_an_unfound_object_are_not_forgotten() {
    let mut plan = Plan { osds: 2, ..Plan::default() };
    let short = ["osd_min_pg_log_entries", "osd_max_pg_log_entries", "osd_pg_log_trim_min"].map(|name| (name, "2"));
    let options = short.into_iter().chain([("osd_pg_log_dups_tracked", "40")]);
    plan.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut c = Cluster::new(1, &plan);
    c.wait_up(2);
    c.create_pool_as(&PoolPlan { size: 2, min_size: 2, pg_num: 1 });
    c.wait_clean();
    let pool = c.work.borrow().pools[0];
    let append = |text: &'static str| Request::Op(Box::new(ObjectOp::new(pool, "a").append(Bytes::from(text))));
    c.ask(append("1"));
    c.command(&json!({"prefix": "osd set", "key": "norecover"}));
    let leads = |n: &usize| c.world.osd(c.osds[*n]).unwrap().pgs().any(|pg| pg.is_primary());
    let primary = (0..2).find(leads).unwrap();

    // The replica gets their log entries, but not their data.
    c.kill_osd(1 - primary);
    let appends = ["2", "3"].map(|text| c.post(append(text)));
    c.run(10);
    c.world.cut(&[c.operator], &c.osds.clone());
    c.start_osd(1 - primary);
    c.run(30);
    c.kill_osd(primary);
    c.command(&json!({"prefix": "osd pool set", "pool": "data", "var": "min_size", "val": "1"}));
    c.run(30);
    c.heal();
    c.run(30);

    c.more_writes(200);
    c.load(false);
    assert!(appends.iter().all(|request| !c.wait_reply(*request, std::time::Duration::ZERO)));
    c.start_osd(primary);
    c.command(&json!({"prefix": "osd unset", "key": "norecover"}));
    c.settle();
    let Reply::Op(read) = c.ask(Request::Op(Box::new(ObjectOp::new(pool, "a").read(0, 0)))) else { panic!("no read") };
    assert_eq!(read.data(0), "123");
}
