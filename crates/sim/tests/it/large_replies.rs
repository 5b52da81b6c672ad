//! Small requests with large replies take no more of an OSD's memory than others.

use std::assert_matches;
use std::time::Duration;

use rados::{ObjectOp, Reply, Request};
use sim::{Cluster, Plan, PoolPlan};

const REPLY: usize = 512 << 10;

/// One OSD that admits 4 MiB, and an object with large data and a large omap.
fn cluster(seed: u64) -> (Cluster, ObjectOp) {
    let mut plan = Plan { osds: 1, ..Plan::default() };
    plan.options.push(("osd_client_message_size_cap".to_owned(), (4 << 20).to_string()));
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(1);
    c.create_pool_as(&PoolPlan { size: 1, min_size: 1, pg_num: 1 });
    c.wait_clean();
    let object = ObjectOp::new(c.work.borrow().pools[0], "a");
    let set = object.clone().write_full(vec![1; 4 * REPLY].into()).omap_set([(&b"key"[..], &[1; REPLY][..])]);
    assert_matches!(c.ask(Request::Op(Box::new(set))), Reply::Op(_));
    (c, object)
}

/// Sends all requests at once, and returns the most bytes that have waited for the client.
fn longest_queue(c: &mut Cluster, ops: impl Iterator<Item = ObjectOp>) -> usize {
    let requests: Vec<u64> = ops.map(|op| c.post(Request::Op(Box::new(op)))).collect();
    assert!(requests.into_iter().all(|request| c.wait_reply(request, Duration::from_secs(60))));
    c.world.longest_queue(c.osds[0])
}

/// The seed decides whether there are workers, and how often metadata has to be prefetched.
#[test]
fn replies_to_many_reads_of_an_omap_do_not_pile_up() {
    for seed in [0, 1, 4, 9, 19] {
        let (mut c, object) = cluster(seed);
        let longest = longest_queue(&mut c, std::iter::repeat_n(object.omap_get(b"", 10), 60));
        assert!((REPLY..13 << 20).contains(&longest), "seed {seed}: {longest} bytes");
    }
}

#[test]
fn nor_do_those_to_reads_that_have_waited_in_their_pg() {
    for seed in [0, 1] {
        let (mut c, object) = cluster(seed);
        for read in [object.clone().omap_get(b"", 10), object.clone().omap_get_by_keys([&b"key"[..]])] {
            c.world.hang_disk(c.osds[0], Duration::from_millis(500));
            let write = object.clone().append(vec![1].into());
            let longest = longest_queue(&mut c, [write].into_iter().chain(std::iter::repeat_n(read, 60)));
            assert!((REPLY..17 << 20).contains(&longest), "seed {seed}: {longest} bytes");
        }
    }
}

#[test]
fn nor_if_only_a_shard_has_seen_such_replies_before() {
    let (mut c, object) = cluster(1);
    let read = object.clone().omap_get_by_keys([&b"key"[..]]);
    c.run(1);
    longest_queue(&mut c, [read.clone()].into_iter());
    assert_eq!(c.world.answered_by_shards(), 1);
    c.run(2);
    c.world.hang_disk(c.osds[0], Duration::from_millis(500));
    let write = object.append(vec![1].into());
    let longest = longest_queue(&mut c, [write].into_iter().chain(std::iter::repeat_n(read, 60)));
    assert!((REPLY..17 << 20).contains(&longest), "{longest} bytes");
}
