//! Comparisons whose data is read asynchronously.

use types::errno::MAX_ERRNO;
use types::{OsdOp, op, osdmap_flag};

use crate::cluster::{Cluster, put, roll_back, write_at};

#[test]
fn a_comparison_reads_again_after_its_request_has_waited_for_a_clone() {
    let (mut c, text) = (Cluster::new(2, 2, 1), "a".repeat(128 << 10));
    c.next_map(|inc, map| inc.set_flags(map, osdmap_flag::NORECOVER, true));
    c.settle();
    let (primary, replica) = (c.leader(), 1 - c.leader());
    let write = |c: &mut Cluster, text: &str| {
        c.settle();
        c.send_op(primary, "o", put(text));
        c.settle();
    };
    // The clone shares nothing with the head, or it would be recovered first.
    write(&mut c, "old");
    let snap = c.make_snap();
    c.kill(replica);
    c.mark_dead(&[replica]);
    write(&mut c, &text);
    c.start(&[replica]);
    // The replica gets the head, and still lacks the clone.
    write(&mut c, &text);
    c.hold.insert(("MOSDPGPush".to_owned(), replica));

    // It came first, but waits for a map until the comparison has read its data.
    c.known_map = Some(c.map().epoch + 1);
    c.send_op(primary, "o", write_at(0, "b"));
    c.known_map = None;
    let compare = OsdOp::extent(op::CMPEXT, 0, text.len() as u64, text.clone());
    let tid = c.send_op(primary, "o", [vec![compare], roll_back(snap)].concat());
    c.settle();
    c.next_map(|_, _| ());
    c.settle();
    c.unhold();
    c.settle();
    assert_eq!(c.take_reply(tid), Some(format!("error -{MAX_ERRNO}")));
}
