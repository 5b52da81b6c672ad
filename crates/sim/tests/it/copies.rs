//! Objects that are copied while they change, and while OSDs restart.

use std::time::Duration;

use sim::client::Mix;
use sim::copy_client::CopyWork;
use sim::{Cluster, FaultRates, Plan};

pub fn run(seed: u64) -> CopyWork {
    let mix = Mix { think: Duration::from_millis(400), ..Mix::default() };
    let mut plan = Plan { model_disks: true, mix, ..Plan::default() };
    plan.options.push(("osd_copyfrom_max_chunk".into(), "500".into()));
    let mut c = Cluster::new(seed, &plan);
    c.wait_up(3);
    c.create_pool(4);
    c.wait_clean();
    // A source often changes before the last piece of it has arrived.
    c.world.fault_rates = FaultRates { delay_us: (500, 20_000), ..FaultRates::default() };
    let work = c.start_copies(0);
    c.load(true);
    for osd in 0..3 {
        c.run(6);
        c.kill_osd(osd);
        c.run(3);
        c.start_osd(osd);
    }
    c.run(5);
    c.end_copies(&work);
    c.settle();
    c.wait_trimmed();
    work.take()
}

#[test]
fn a_copy_is_one_state_of_its_source_and_complete() {
    // About every other seed has a copy that is refused.
    let was_refused = (1..=12).map(run).any(|work| {
        assert!(work.copies > 50 && work.copies_of_snaps > 5 && work.twins > 20, "{work:?}");
        work.refused > 0
    });
    assert!(was_refused, "no source changed while it was copied");
}
