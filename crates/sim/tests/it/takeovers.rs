//! Clients take over the objects of others while OSDs lag behind.

use std::time::Duration;

use sim::takeover::Takeovers;
use sim::{Cluster, Plan};

/// Returns the number of acknowledged writes.
pub fn run(seed: u64) -> u64 {
    let mut c = Cluster::new(seed, &Plan { model_disks: true, ..Plan::default() });
    c.wait_up(3);
    c.create_pool(1);
    c.wait_clean();
    let mut takeovers = Takeovers::default();
    for osd in (0..3).cycle().take(12) {
        takeovers.begin(&mut c, Duration::from_secs(5));
        c.run(4);
        // They get the next map late.
        c.world.cut(&[c.osds[osd], takeovers.owner().unwrap()], &[c.mons[0]]);
        c.run(5);
        c.heal();
        c.run(5);
    }
    takeovers.end(&mut c)
}

#[test]
fn an_object_does_not_change_after_its_owner_was_blocklisted() {
    assert!(run(1) > 100);
}
