//! Committed entries survive a crash at every step.

use std::assert_matches;

use bytes::Bytes;
use os::{Coll, MemStore, Transaction, TxOp};
use quorum::{Body, Entry, Index, Message, Output, Payload, Raft, Restored, Setup, Timing, disk};

/// All transactions of a run, and the number of them before each entry was delivered.
#[derive(Default)]
struct Run {
    txns: Vec<Transaction>,
    delivered: Vec<(usize, Entry)>,
    applied: Index,
}

impl Run {
    fn new() -> Self {
        let mut first = Transaction::new();
        first.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
        Self { txns: vec![first], ..Self::default() }
    }

    /// Performs the outputs of the log. Every write is durable at once.
    fn drive(&mut self, log: &mut Raft) {
        while let Some(output) = log.poll() {
            match output {
                Output::Persist(p) => {
                    self.txns.push(disk::transaction(&p));
                    log.persisted(p.seq);
                }
                Output::Committed(entry) => {
                    self.applied = entry.index;
                    self.delivered.push((self.txns.len(), entry));
                }
                _ => {}
            }
        }
    }
}

/// The log of a single member.
fn single(mut restored: Restored, applied: Index) -> Raft {
    restored.hard.snapshot.members = [7].into_iter().collect();
    let timing = Timing { heartbeat: 3, election: 10, jitter: 10 };
    Raft::new(Setup { me: 7, timing, election_delay: 0, seed: 1 }, restored, applied)
}

fn store_after(txns: &[Transaction]) -> MemStore {
    let mut store = MemStore::new();
    for txn in txns {
        store.apply(txn).unwrap();
    }
    store
}

fn proposals(run: &mut Run, log: &mut Raft, n: u8) {
    for i in 0..n {
        log.propose(Bytes::from(vec![i])).unwrap();
        run.drive(log);
        if i % 7 == 6 {
            log.compact(run.applied - 3);
            run.drive(log);
        }
    }
}

#[test]
fn delivered_entries_survive_a_crash_after_every_write() {
    let mut run = Run::new();
    let mut log = single(disk::load(&store_after(&run.txns)).unwrap(), 0);
    log.campaign();
    run.drive(&mut log);
    proposals(&mut run, &mut log, 30);
    for crash in 1..=run.txns.len() {
        let restored = disk::load(&store_after(&run.txns[..crash])).unwrap();
        let cut = restored.hard.snapshot.index;
        for (_, entry) in run.delivered.iter().filter(|(at, e)| *at <= crash && e.index > cut) {
            assert!(restored.entries.contains(entry), "entry {} lost by a crash after write {crash}", entry.index);
        }
        // It becomes the leader in a later term and continues at the end of the log.
        let (last, term) = (restored.entries.last().map_or(cut, |e| e.index), restored.hard.term);
        let mut again = Run { txns: run.txns[..crash].to_vec(), ..Run::default() };
        let mut log = single(restored, cut);
        log.campaign();
        again.drive(&mut log);
        assert!(log.is_leading() && log.term() > term);
        assert_eq!(log.propose(Bytes::from_static(b"new")), Some(last + 2), "each term starts with a no-op");
        again.drive(&mut log);
        let indexes: Vec<Index> = again.delivered.iter().map(|(_, e)| e.index).collect();
        assert_eq!(indexes, (cut + 1..=last + 2).collect::<Vec<_>>(), "delivered in order, without gaps");
    }
}

#[test]
fn nothing_is_committed_before_it_is_persisted() {
    let mut log = single(Restored::default(), 0);
    log.campaign();
    let Some(Output::Persist(vote)) = log.poll() else { panic!("the vote is written first") };
    assert_eq!((log.poll(), log.propose(Bytes::new())), (None, None));
    log.persisted(vote.seq);
    let Some(Output::Persist(noop)) = log.poll() else { panic!("then the no-op of the term") };
    assert_eq!((log.poll(), log.is_leading()), (None, false));
    log.persisted(noop.seq);
    assert_matches!(log.poll(), Some(Output::Committed(e)) if e.payload == Payload::Noop);
    assert_eq!(log.poll(), Some(Output::Leading { term: 1 }));
    log.propose(Bytes::from_static(b"a"));
    log.propose(Bytes::from_static(b"b"));
    let (Some(Output::Persist(a)), Some(Output::Persist(b))) = (log.poll(), log.poll()) else { panic!("two writes") };
    assert_eq!(log.poll(), None);
    log.persisted(b.seq);
    let delivered: Vec<_> = std::iter::from_fn(|| log.poll()).collect();
    assert_eq!(delivered.len(), 2, "a durable write implies that earlier ones are ({})", a.seq);
}

#[test]
fn a_corrupt_log_is_refused() {
    let mut run = Run::new();
    let mut log = single(Restored::default(), 0);
    log.campaign();
    run.drive(&mut log);
    proposals(&mut run, &mut log, 3);
    let mut store = store_after(&run.txns);
    let mut txn = Transaction::new();
    txn.push(TxOp::OmapRm { coll: Coll::Meta, oid: disk::object(), keys: vec!["e0000000000000002".into()] });
    store.apply(&txn).unwrap();
    assert_eq!(disk::load(&store), Err(disk::LoadError::Gap { last: 1, found: 3 }));
    let mut txn = Transaction::new();
    let keys = [("hard".into(), Bytes::from_static(b"?"))].into();
    txn.push(TxOp::OmapSet { coll: Coll::Meta, oid: disk::object(), keys });
    store.apply(&txn).unwrap();
    assert_matches!(disk::load(&store), Err(disk::LoadError::Decode { .. }));
}

#[test]
fn a_member_does_not_follow_a_leader_that_contradicts_what_it_has_committed() {
    let mut run = Run::new();
    let mut log = single(Restored::default(), 0);
    log.campaign();
    run.drive(&mut log);
    proposals(&mut run, &mut log, 3);
    let (index, term) = (log.committed_index(), log.term() + 1);
    let entries = vec![Entry { term, index, payload: Payload::Noop }];
    let body = Body::Append {
        round: Default::default(),
        prev_index: index - 1,
        prev_term: log.term(),
        commit: index,
        entries,
    };
    log.step(Message { from: 8, term, body });
    let outputs: Vec<Output> = std::iter::from_fn(|| log.poll()).collect();
    assert_matches!(outputs.last(), Some(Output::Diverged { leader: 8, .. }), "{outputs:?}");
    assert!(!outputs.iter().any(|output| matches!(output, Output::Send { .. })), "it confirms nothing");
}
