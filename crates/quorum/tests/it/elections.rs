//! Elections.

use crate::net::Net;

/// Three members on a network without faults, and their leader.
fn three(seed: u64) -> (Net, u64) {
    let mut net = Net::new(3, seed);
    net.heal();
    assert!(net.run_until(20_000, |net| net.leader().is_some()));
    let leader = net.leader().expect("just seen");
    (net, leader)
}

fn term(net: &Net, id: u64) -> u64 {
    net.members[&id].raft.as_ref().expect("it runs").term()
}

#[test]
fn a_leader_that_is_killed_is_replaced_within_three_seconds_of_ticks() {
    for seed in 0..50 {
        let (mut net, leader) = three(seed);
        net.crash(leader);
        // Thirty ticks: three seconds, at ten a second.
        assert!(net.run_until(3_000, |net| net.leader().is_some_and(|l| l != leader)), "seed {seed}");
    }
}

#[test]
fn a_member_that_was_isolated_does_not_depose_the_leader() {
    let (mut net, leader) = three(5);
    let other = net.members.keys().copied().find(|m| *m != leader).expect("three members");
    let before = term(&net, leader);
    net.isolate(other);
    net.run_until(30_000, |_| false);
    net.heal();
    net.run_until(10_000, |_| false);
    assert_eq!((net.leader(), term(&net, leader), term(&net, other)), (Some(leader), before, before));
}

#[test]
fn an_isolated_leader_steps_down_and_its_proposals_are_not_acknowledged() {
    let (mut net, leader) = three(6);
    net.isolate(leader);
    net.propose();
    net.propose();
    let acked = net.acked.len();
    assert!(net.run_until(5_000, |net| net.leader().is_some_and(|l| l != leader)));
    assert!(!net.members[&leader].raft.as_ref().expect("it runs").is_leading());
    net.propose();
    assert!(net.run_until(2_000, |net| net.acked.len() > acked));
    net.heal();
    let same = |net: &Net| net.members.values().all(|m| m.applied.len() == net.committed.len());
    assert!(net.run_until(20_000, same));
    net.check_client();
}

#[test]
fn there_is_no_leader_without_a_majority() {
    let (mut net, leader) = three(7);
    for other in net.members.keys().copied().filter(|m| *m != leader).collect::<Vec<_>>() {
        net.crash(other);
    }
    assert!(net.run_until(3_000, |net| net.leader().is_none()));
    net.run_until(20_000, |_| false);
    assert_eq!(net.leader(), None);
}

#[test]
fn a_member_whose_disk_is_replaced_with_an_older_copy_gets_all_entries_from_the_same_leader() {
    for seed in 0..50 {
        let (mut net, leader) = three(seed);
        let same = |net: &Net| net.members.values().all(|m| m.applied.len() == net.committed.len());
        assert!(net.run_until(5_000, same));
        let other = net.members.keys().copied().find(|m| *m != leader).expect("three members");
        let copy = net.members[&other].disk.clone();
        for _ in 0..20 {
            net.propose();
            net.run_until(100, |_| false);
        }
        assert!(net.run_until(5_000, same));
        net.restore(other, copy);
        assert!(net.run_until(3_000, same), "seed {seed}");
        assert_eq!((net.leader(), net.is_loss_noticed(other)), (Some(leader), true), "seed {seed}");
    }
}

#[test]
fn a_member_that_needs_a_snapshot_is_not_in_the_quorum_although_it_answers() {
    let (mut net, leader) = three(8);
    let other = net.members.keys().copied().find(|m| *m != leader).expect("three members");
    net.compact = 3;
    net.isolate(other);
    (0..20).for_each(|_| net.propose());
    net.run_until(3_000, |_| false);
    net.heal();
    let lists = |net: &Net| {
        let raft = net.members[&leader].raft.as_ref().expect("it runs");
        (raft.active_members().contains(&other), raft.quorum().contains(&other))
    };
    assert!(net.run_until(5_000, |net| lists(net).0));
    assert_eq!(lists(&net), (true, false));
    assert!(net.run_until(20_000, |net| lists(net).1));
    assert!(net.members[&other].applied.len() > 10);
}

#[test]
fn entries_are_needed_for_a_member_that_catches_up_but_not_for_one_that_is_down() {
    let (mut net, leader) = three(8);
    let other = net.members.keys().copied().find(|m| *m != leader).expect("three members");
    let unneeded = |net: &Net| net.members[&leader].raft.as_ref().expect("it runs").last_unneeded();
    let propose = |net: &mut Net| {
        (0..20).for_each(|_| net.propose());
        net.run_until(3_000, |_| false);
    };
    net.compact = 3;
    net.crash(other);
    net.run_until(60_000, |_| false);
    propose(&mut net);
    net.run_until(60_000, |_| false);
    let applied = net.members[&leader].applied.len() as u64;
    assert_eq!(unneeded(&net), applied);
    net.compact = 0;
    net.start(other);
    assert!(net.run_until(30_000, |net| net.members[&other].applied.len() as u64 == applied));
    net.isolate(other);
    propose(&mut net);
    assert_eq!(unneeded(&net), applied);
    net.heal();
    assert!(net.run_until(20_000, |net| unneeded(net) == applied + 20));
}
