//! Snapshots during a workload, with and without OSDs that restart.

use std::time::Duration;

use sim::client::{Mix, Snaps};
use sim::{Cluster, Plan, Rng};

fn cluster(seed: u64, model_disks: bool) -> Cluster {
    // The workload only needs to create some clones.
    let mix = Mix { think: Duration::from_millis(300), ..Mix::default() };
    cluster_of(seed, &Plan { model_disks, mix, ..Plan::default() })
}

fn cluster_of(seed: u64, plan: &Plan) -> Cluster {
    let mut c = Cluster::new(seed, plan);
    c.wait_up(3);
    c.create_pool(4);
    c.wait_clean();
    c
}

/// Ends the workload, and checks that nothing is left of the snapshots.
fn wind_up(c: &mut Cluster, work: &std::rc::Rc<std::cell::RefCell<sim::snap_client::SnapWork>>) {
    c.end_snapshots(work);
    c.settle();
    c.wait_trimmed();
}

#[test]
fn what_snapshots_hold_is_kept_while_they_last_and_gone_when_they_are_removed() {
    let mut c = cluster(31, false);
    let work = c.start_snapshots(0);
    c.load(true);
    c.run(15);
    wind_up(&mut c, &work);
    let w = work.borrow();
    assert!(w.writes > 10 && w.snaps_removed > 0, "{w:?}");
}

#[test]
fn clients_use_the_snapshots_that_they_take() {
    let mix = Mix { snaps: Snaps::OfClients, ..Mix::default() };
    let mut c = cluster_of(5, &Plan { model_disks: true, mix, ..Plan::default() });
    c.load(true);
    c.run(20);
    assert!(c.work.borrow().snaps.values().any(|snaps| snaps.len() > 2));
    c.settle();
    c.remove_snapshots();
    c.wait_trimmed();
}

/// `SIM_SNAP_SEEDS=N` runs that many seeds, `SIM_SNAP_SEED=S` a single one.
pub fn seeds() -> std::ops::Range<u64> {
    let var = |name| std::env::var(name).ok().and_then(|v| v.parse::<u64>().ok());
    match (var("SIM_SNAP_SEED"), var("SIM_SNAP_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(count)) => 0..count,
        (None, None) => 0..2,
    }
}

#[test]
fn snapshots_come_through_osds_that_come_and_go() {
    for seed in seeds() {
        println!("SIM_SNAP_SEED={seed}");
        let mut rng = Rng::new(seed ^ 0x0005_4a95);
        let mut c = cluster(seed, rng.below(4) > 0);
        let work = c.start_snapshots(0);
        c.load(true);
        let mut down = None;
        for _ in 0..8 {
            c.run(rng.between(1, 9));
            match down.take() {
                Some(osd) => c.start_osd(osd),
                None => {
                    let osd = rng.below(3) as usize;
                    c.kill_osd(osd);
                    down = Some(osd);
                }
            }
        }
        if let Some(osd) = down {
            c.start_osd(osd);
        }
        c.run(3);
        wind_up(&mut c, &work);
    }
}

/// Snapshots are removed slowly, so that PGs are split and merged that have trimmed different ones.
#[test]
fn snapshots_come_through_splits_and_merges() {
    for seed in seeds() {
        println!("SIM_SNAP_SEED={seed}");
        let mut rng = Rng::new(seed ^ 0x0005_4a96);
        let mix = Mix { think: Duration::from_millis(300), ..Mix::default() };
        let mut plan = Plan { model_disks: true, mix, ..Plan::default() };
        plan.options.push(("osd_snap_trim_sleep".into(), "0.3".into()));
        let mut c = cluster_of(seed, &plan);
        let work = c.start_snapshots(0);
        c.load(true);
        for _ in 0..6 {
            c.set_pg_num(rng.between(1, 10) as u32);
            c.run(rng.between(3, 15));
            if rng.percent(30) {
                let osd = rng.below(3) as usize;
                c.kill_osd(osd);
                c.run(rng.between(1, 5));
                c.start_osd(osd);
            }
        }
        c.wait_pg_num();
        wind_up(&mut c, &work);
    }
}
