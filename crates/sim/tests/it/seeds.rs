//! Random scenarios.

#![allow(clippy::disallowed_methods, reason = "the time is the seed")]

use std::time::{SystemTime, UNIX_EPOCH};

#[test]
fn a_few_fixed_seeds_break_no_rule() {
    for seed in [1, 2, 3] {
        println!("seed {seed}: {:?}", sim::scenario::run(seed));
    }
}

#[test]
fn long_scenarios_break_no_rule() {
    sim::scenario::run_long(3, sim::Trace::default(), &mut |_| {});
    sim::scenario::run_sick(6, sim::Trace::default(), &mut |_| {});
}

#[test]
fn a_salvage_keeps_every_block_that_some_copy_can_read() {
    for seed in [1, 2, 3, 15] {
        sim::bad_blocks::run(seed, sim::Trace::default(), &mut |_| {});
    }
}

#[test]
fn a_seed_that_nobody_has_seen_breaks_no_rule() {
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |t| t.as_nanos() as u64 >> 10);
    println!("again: cargo xtask sim --seed {seed}");
    println!("seed {seed}: {:?}", sim::scenario::run(seed));
}

#[test]
fn the_same_seed_gives_the_same_trace_twice() {
    assert_eq!(sim::scenario::run(11), sim::scenario::run(11));
    assert_ne!(sim::scenario::run(11).trace_hash, sim::scenario::run(12).trace_hash);
}
