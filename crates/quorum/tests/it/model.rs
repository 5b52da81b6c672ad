//! A model checker runs the real [`Raft`] through all interleavings of a small scope: three members, elections up to a
//! term, a short log, a crash that loses unwritten data, and messages that are lost, duplicated, delayed and reordered.
//!
//! To keep the search finite and fast, the model allows more than can really happen. What holds for all of it holds for
//! real runs, too:
//! - There are no timers. Any member may start an election at any time, as if a majority had answered its pre-vote. A
//!   leader may step down, and a member may vote, although there was a message from a leader recently.
//! - A message that was sent may arrive at any time and any number of times. So messages in flight are a set of [`Fact`]s.
//!   For a leader, the set includes everything that it could have sent: each entry of its log, one at a time, and its commit
//!   index, to everyone. (What it does send is checked to be part of that.) So it does not matter which entry a leader sends
//!   next, or what a rejection tells it.
//! - A member that receives a message of a later term may also just learn that term.
//! - Members that never crash write at once. Slow writes would only delay messages, which may be late anyway.
//! - Heartbeats are only numbered for leases. Here the number is always 0.
//!
//! States are considered equal if they have the same possible futures. The checker keeps a 64-bit hash of each, and searches
//! depth first, so memory is not a limit:
//! - Only the first member may crash. The other two are interchangeable ([`Cluster::hash_as`]).
//! - Facts that can no longer have an effect are removed ([`Cluster::remove_useless_facts`]).
//! - Of a member, only its [`quorum::SafetyState`] counts; a vote does not count once there can be no candidate in its term;
//!   of what a leader knows about others, only what is beyond its commit index counts.
//!
//! The test runs one term. `QUORUM_MODEL=TERMS,ENTRIES,CRASHES` selects another scope (see docs/TESTING.md).

#![allow(clippy::disallowed_methods, reason = "the test says how long it took")]

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use quorum::{
    Body, Entry, HardState, Index, MemberId, Members, Message, Output, Payload, Persist, Raft, Restored, Role, Setup,
    Term, Timing,
};
use stateright::{Checker, HasDiscoveries, Model, Property};

/// Without timeouts: a tick makes a member start an election, and a leader step down.
const TIMING: Timing = Timing { heartbeat: 1, election: 0, jitter: 0 };
/// The member that may crash.
const MAY_CRASH: MemberId = 1;

#[derive(Debug, Clone)]
struct Scope {
    terms: Term,
    /// The maximum length of the log, including the no-op of each leader.
    entries: Index,
    crashes: u64,
    /// Injects a bug: replies do not wait for the disk.
    skip_disk_wait: bool,
}

/// A message that was sent and may still arrive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Fact {
    Asked { term: Term, by: MemberId, last_index: Index, last_term: Term },
    Granted { term: Term, by: MemberId, to: MemberId },
    Holds { term: Term, by: MemberId, index: Index },
    Term(Term),
}

/// Everything that a leader may have sent: its log and its commit index.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sent {
    leader: MemberId,
    entries: Vec<Entry>,
    commit: Index,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Node {
    raft: Raft,
    hard: HardState,
    entries: BTreeMap<Index, Entry>,
    writes: Vec<Persist>,
    /// Messages that wait for a write, with its number.
    waiting: BTreeMap<Fact, u64>,
    delivered: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Cluster {
    nodes: [Node; 3],
    facts: BTreeSet<Fact>,
    sent: BTreeMap<Term, Sent>,
    crashes: u64,
    two_leaders: bool,
    /// All entries that any member has delivered, with the first term in which one did.
    delivered: Vec<(Entry, Term)>,
    two_outcomes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Stand(MemberId),
    Propose(MemberId),
    Written(MemberId),
    Crash(MemberId),
    Hear(MemberId, Fact),
    /// Receive the entry at this index from the leader of the term.
    Entry(MemberId, Term, Index),
    /// Receive this commit index from the leader of the term.
    Commit(MemberId, Term, Index),
}

fn setup(id: MemberId) -> Setup {
    Setup { me: id, timing: TIMING, election_delay: 0, seed: 0 }
}

impl Node {
    fn new(id: MemberId) -> Self {
        let mut hard = HardState::default();
        hard.snapshot.members = Members::from_iter(1..=3);
        let raft = Raft::new(setup(id), Restored { hard: hard.clone(), entries: vec![] }, 0);
        Self { raft, hard, entries: BTreeMap::new(), writes: vec![], waiting: BTreeMap::new(), delivered: vec![] }
    }

    fn perform(&mut self, p: Persist) {
        if let Some(from) = p.truncate {
            self.entries.retain(|i, _| *i < from);
        }
        self.entries.extend(p.entries.into_iter().map(|e| (e.index, e)));
        if let Some(hard) = p.hard {
            self.hard = hard;
        }
    }

    fn crash(&mut self) {
        let entries = self.entries.values().cloned().collect();
        self.raft = Raft::new(setup(self.raft.me()), Restored { hard: self.hard.clone(), entries }, 0);
        self.writes.clear();
        self.waiting.clear();
        self.delivered.clear();
    }

    /// A leader steps down without replies from a majority.
    fn step_down(&mut self) {
        if self.raft.role() == Role::Leader {
            self.raft.tick();
        }
    }

    fn stand(&mut self) {
        self.step_down();
        self.raft.tick();
        let (from, term) = (self.raft.me() % 3 + 1, self.raft.term() + 1);
        self.raft.step(Message { from, term, body: Body::PreVoteReply { granted: true } });
    }

    /// Whether it is a candidate in this term, or may become one. A crash may return it to the term on its disk.
    fn may_be_candidate_in(&self, term: Term) -> bool {
        self.hard.term < term || (self.raft.role() == Role::Candidate && self.raft.term() == term)
    }

    /// Hashes the state of this member that counts, with members renamed. `open`: whether there may be a candidate in a
    /// term.
    fn digest(&self, name: Renaming, open: impl Fn(Term) -> bool, state: &mut DefaultHasher) {
        let mut raft = self.raft.safety_state();
        let vote = |vote: Option<MemberId>, term: Term| vote.filter(|_| open(term)).map(name);
        raft.vote = vote(raft.vote, raft.term);
        raft.votes = raft.votes.into_iter().map(name).collect();
        raft.matched = raft.matched.into_iter().map(|(id, index)| (name(id), index.max(raft.commit))).collect();
        (raft, self.hard.term, vote(self.hard.vote, self.hard.term)).hash(state);
        self.entries.values().chain(&self.delivered).for_each(|e| e.hash(state));
        // Writes are numbered from the newest one.
        let newest = self.writes.last().map_or(0, |w| w.seq);
        for w in &self.writes {
            let hard = w.hard.as_ref().map(|h| (h.term, vote(h.vote, h.term)));
            (newest - w.seq, hard, w.truncate, &w.entries).hash(state);
        }
        let waiting: BTreeSet<_> =
            self.waiting.iter().map(|(f, seq)| (f.renamed(name), newest.wrapping_sub(*seq))).collect();
        waiting.hash(state);
    }
}

/// Maps the id of a member to another one.
type Renaming = fn(MemberId) -> MemberId;

impl Fact {
    fn renamed(&self, name: Renaming) -> Self {
        match self.clone() {
            Self::Asked { term, by, last_index, last_term } => {
                Self::Asked { term, by: name(by), last_index, last_term }
            }
            Self::Granted { term, by, to } => Self::Granted { term, by: name(by), to: name(to) },
            Self::Holds { term, by, index } => Self::Holds { term, by: name(by), index },
            Self::Term(term) => Self::Term(term),
        }
    }
}

/// The hash is the same if the second and the third member are exchanged.
impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let exchanged = |id| if id == MAY_CRASH { id } else { 5 - id };
        self.hash_as([0, 1, 2], |id| id).min(self.hash_as([0, 2, 1], exchanged)).hash(state);
    }
}

fn fact(to: MemberId, message: &Message) -> Option<Fact> {
    let (by, term) = (message.from, message.term);
    match message.body {
        Body::Vote { last_index, last_term } => Some(Fact::Asked { term, by, last_index, last_term }),
        Body::VoteReply { granted: true } => Some(Fact::Granted { term, by, to }),
        Body::Appended { matched, .. } => Some(Fact::Holds { term, by, index: matched }),
        Body::VoteReply { granted: false } | Body::Rejected { .. } => Some(Fact::Term(term)),
        Body::PreVote { .. } | Body::PreVoteReply { .. } => None,
        Body::Append { .. } | Body::Snapshot { .. } => unreachable!("messages of leaders are in `sent`"),
    }
}

impl Cluster {
    fn node(&mut self, id: MemberId) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// The hash of this state with the members in this order and renamed.
    fn hash_as(&self, order: [usize; 3], name: Renaming) -> u64 {
        let mut state = DefaultHasher::new();
        let open = |term| self.nodes.iter().any(|n| n.may_be_candidate_in(term));
        order.iter().for_each(|at| self.nodes[*at].digest(name, open, &mut state));
        self.facts.iter().map(|fact| fact.renamed(name)).collect::<BTreeSet<_>>().hash(&mut state);
        for (term, sent) in &self.sent {
            (term, name(sent.leader), &sent.entries, sent.commit).hash(&mut state);
        }
        (self.crashes, self.two_leaders, &self.delivered, self.two_outcomes).hash(&mut state);
        state.finish()
    }

    fn drain(&mut self, id: MemberId, scope: &Scope) {
        let slow = id == MAY_CRASH && self.crashes < scope.crashes;
        let waits = slow && !scope.skip_disk_wait;
        self.note_leader(id);
        while let Some(output) = self.node(id).raft.poll() {
            match output {
                Output::Persist(p) if slow => self.node(id).writes.push(p),
                Output::Persist(p) => {
                    let (seq, node) = (p.seq, self.node(id));
                    node.perform(p);
                    node.raft.persisted(seq);
                    self.note_leader(id);
                }
                Output::Send { message, after, .. } if matches!(message.body, Body::Append { .. }) => {
                    assert_eq!(after, None);
                    self.check_sent(&message);
                }
                Output::Send { to, message, after } => match (fact(to, &message), after) {
                    (Some(fact), Some(seq)) if waits => _ = self.node(id).waiting.entry(fact).or_insert(seq),
                    (Some(fact), _) => self.add_fact(fact),
                    (None, _) => {}
                },
                Output::Committed(entry) => self.note_delivered(id, entry),
                Output::Leading { .. } | Output::Following { .. } => {}
                Output::SnapshotWanted { .. } => unreachable!("nothing is cut off here"),
                Output::EntriesLost { .. } | Output::Diverged { .. } => {
                    unreachable!("disks lose nothing that was confirmed")
                }
            }
        }
    }

    fn add_fact(&mut self, fact: Fact) {
        let (Fact::Asked { term, .. } | Fact::Granted { term, .. } | Fact::Holds { term, .. } | Fact::Term(term)) =
            fact;
        self.facts.insert(Fact::Term(term));
        match fact {
            // A member that has an entry has those before it.
            Fact::Holds { term, by, index } => {
                self.facts.extend((1..=index).map(|index| Fact::Holds { term, by, index }));
            }
            _ => _ = self.facts.insert(fact),
        }
    }

    /// Removes facts that can no longer have an effect: a member never returns to an earlier term than that on its disk, nor
    /// to a role that it gave up in this term, and votes only once per term. (A vote for a member that is no longer a
    /// candidate would only prevent a vote for others, and a committed entry stays committed if another member has it.)
    fn remove_useless_facts(&mut self) {
        let Self { nodes, facts, sent, .. } = self;
        let raft = |id: MemberId| &nodes[id as usize - 1].raft;
        let is = |id: MemberId, role: Role, term: Term| raft(id).role() == role && raft(id).term() == term;
        let useful = |fact: &Fact| match fact {
            Fact::Asked { term, by, .. } => {
                let open = |hard: &HardState| hard.term < *term || (hard.term == *term && hard.vote.is_none());
                is(*by, Role::Candidate, *term) && nodes.iter().any(|n| n.raft.me() != *by && open(&n.hard))
            }
            Fact::Granted { term, to, .. } => is(*to, Role::Candidate, *term),
            Fact::Holds { term, index, .. } => {
                (1..=3).any(|id| is(id, Role::Leader, *term) && raft(id).committed_index() < *index)
            }
            Fact::Term(term) => nodes.iter().any(|n| n.hard.term < *term),
        };
        facts.retain(useful);
        let useless = |n: &Node| n.waiting.keys().filter(|f| !useful(f)).cloned().collect::<BTreeSet<Fact>>();
        let useless = [0, 1, 2].map(|at| useless(&nodes[at]));
        sent.retain(|term, sent| {
            nodes.iter().any(|n| n.hard.term < *term || (n.hard.term == *term && n.raft.me() != sent.leader))
        });
        for (node, useless) in nodes.iter_mut().zip(useless) {
            node.waiting.retain(|fact, _| !useless.contains(fact));
        }
    }

    fn note_delivered(&mut self, id: MemberId, entry: Entry) {
        let at = entry.index as usize - 1;
        let term = self.node(id).raft.term();
        match self.delivered.get_mut(at) {
            Some((known, first)) => {
                self.two_outcomes |= *known != entry;
                *first = term.min(*first);
            }
            None => self.delivered.push((entry.clone(), term)),
        }
        self.node(id).delivered.push(entry);
    }

    fn note_leader(&mut self, id: MemberId) {
        let raft = &self.nodes[id as usize - 1].raft;
        if raft.role() != Role::Leader {
            return;
        }
        let entries = (1..=raft.last_index()).map(|i| raft.entry(i).expect("nothing is cut off").clone()).collect();
        let sent = Sent { leader: id, entries, commit: raft.committed_index() };
        self.two_leaders |= self.sent.get(&raft.term()).is_some_and(|s| s.leader != id);
        self.facts.insert(Fact::Term(raft.term()));
        self.sent.insert(raft.term(), sent);
    }

    /// Checks that a message of a leader is part of what the model lets it send.
    fn check_sent(&self, message: &Message) {
        let Body::Append { prev_index, prev_term, commit, entries, .. } = &message.body else { return };
        let sent = &self.sent[&message.term];
        let term_at = |index: Index| if index == 0 { 0 } else { sent.entries[index as usize - 1].term };
        assert!(sent.leader == message.from && *commit <= sent.commit && *prev_term == term_at(*prev_index));
        assert!(entries.iter().all(|e| sent.entries[e.index as usize - 1] == *e));
    }

    fn append(&self, term: Term, prev_index: Index, commit: Index, entries: &[Entry]) -> Message {
        let sent = &self.sent[&term];
        let prev_term = if prev_index == 0 { 0 } else { sent.entries[prev_index as usize - 1].term };
        let entries = entries.to_vec();
        Message { from: sent.leader, term, body: Body::Append { round: 0, prev_index, prev_term, commit, entries } }
    }
}

impl Model for Scope {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        let nodes = [1, 2, 3].map(Node::new);
        vec![Cluster {
            nodes,
            facts: BTreeSet::new(),
            sent: BTreeMap::new(),
            crashes: 0,
            two_leaders: false,
            delivered: vec![],
            two_outcomes: false,
        }]
    }

    fn actions(&self, state: &Cluster, actions: &mut Vec<Action>) {
        for node in &state.nodes {
            let (raft, id) = (&node.raft, node.raft.me());
            if raft.term() < self.terms {
                actions.push(Action::Stand(id));
            }
            if raft.is_leading() && raft.last_index() < self.entries {
                actions.push(Action::Propose(id));
            }
            if !node.writes.is_empty() {
                actions.push(Action::Written(id));
            }
            if id == MAY_CRASH && state.crashes < self.crashes {
                actions.push(Action::Crash(id));
            }
            let concerns = |fact: &&Fact| match fact {
                Fact::Asked { by, term, .. } => *by != id && *term >= raft.term(),
                Fact::Granted { to, term, .. } => *to == id && *term == raft.term() && raft.role() == Role::Candidate,
                Fact::Holds { term, by, .. } => *by != id && *term == raft.term() && raft.role() == Role::Leader,
                Fact::Term(term) => *term > raft.term(),
            };
            actions.extend(state.facts.iter().filter(concerns).map(|fact| Action::Hear(id, fact.clone())));
            for (term, sent) in state.sent.iter().filter(|(t, s)| s.leader != id && **t >= raft.term()) {
                let (last, commit) = (sent.entries.len() as Index, sent.commit);
                actions.extend((1..=last).map(|i| Action::Entry(id, *term, i)));
                actions.extend((1..=commit).map(|i| Action::Commit(id, *term, i)));
            }
        }
    }

    fn next_state(&self, state: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = state.clone();
        let id = match action {
            Action::Stand(id) => {
                next.node(id).stand();
                id
            }
            Action::Propose(id) => {
                next.node(id).raft.propose(Bytes::from_static(b"v"));
                id
            }
            Action::Written(id) => {
                let node = next.node(id);
                let write = node.writes.remove(0);
                let seq = write.seq;
                node.perform(write);
                node.raft.persisted(seq);
                let ready: Vec<_> = node.waiting.extract_if(.., |_, after| *after <= seq).collect();
                ready.into_iter().for_each(|(fact, _)| next.add_fact(fact));
                id
            }
            Action::Crash(id) => {
                next.crashes += 1;
                next.node(id).crash();
                id
            }
            Action::Hear(id, fact) => {
                let node = next.node(id);
                let message = match fact {
                    Fact::Asked { term, by, last_index, last_term } => {
                        if term > node.raft.term() {
                            node.step_down();
                        }
                        Message { from: by, term, body: Body::Vote { last_index, last_term } }
                    }
                    Fact::Granted { term, by, .. } => {
                        Message { from: by, term, body: Body::VoteReply { granted: true } }
                    }
                    Fact::Holds { term, by, index } => {
                        Message { from: by, term, body: Body::Appended { round: 0, matched: index } }
                    }
                    Fact::Term(term) => Message { from: id % 3 + 1, term, body: Body::VoteReply { granted: false } },
                };
                node.raft.step(message);
                id
            }
            Action::Entry(id, term, index) => {
                let message = next.append(term, index - 1, 0, &state.sent[&term].entries[index as usize - 1..][..1]);
                next.node(id).raft.step(message);
                id
            }
            Action::Commit(id, term, index) => {
                let message = next.append(term, index, index, &[]);
                next.node(id).raft.step(message);
                id
            }
        };
        next.drain(id, self);
        next.remove_useless_facts();
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one leader per term", |_, s: &Cluster| !s.two_leaders),
            Property::always("all members deliver the same entries", |_, s: &Cluster| !s.two_outcomes),
            Property::always("delivered entries are on two disks", |_, s: &Cluster| {
                let disks = |e: &Entry| s.nodes.iter().filter(|n| n.entries.get(&e.index) == Some(e)).count();
                s.delivered.iter().all(|(e, _)| disks(e) >= 2)
            }),
            Property::always("the leaders of this and later terms have all delivered entries", |_, s: &Cluster| {
                let leaders = s.nodes.iter().map(|n| &n.raft).filter(|r| r.role() == Role::Leader);
                let holds =
                    |r: &Raft| s.delivered.iter().all(|(e, term)| *term > r.term() || r.entry(e.index) == Some(e));
                leaders.into_iter().all(holds)
            }),
            Property::always("logs that are equal at an index are equal before it", |_, s: &Cluster| {
                let logs = s.nodes.each_ref().map(|n| &n.raft);
                let agree = |a: &Raft, b: &Raft| {
                    let common = a.last_index().min(b.last_index());
                    let term = |r: &Raft, i| r.entry(i).map(|e| e.term);
                    let last = (1..=common).rev().find(|i| term(a, *i) == term(b, *i)).unwrap_or(0);
                    (1..=last).all(|i| a.entry(i) == b.entry(i))
                };
                agree(logs[0], logs[1]) && agree(logs[0], logs[2]) && agree(logs[1], logs[2])
            }),
            Property::sometimes("something is committed", |_, s: &Cluster| {
                s.nodes.iter().any(|n| n.delivered.iter().any(|e| matches!(e.payload, Payload::Data(_))))
            }),
        ]
    }
}

#[test]
fn no_interleaving_of_the_small_scope_breaks_safety() {
    let numbers = std::env::var("QUORUM_MODEL").unwrap_or_else(|_| "1,3,1".into());
    let numbers: Vec<u64> = numbers.split(',').map(|n| n.parse().expect("terms,entries,crashes")).collect();
    let scope = Scope { terms: numbers[0], entries: numbers[1], crashes: numbers[2], skip_disk_wait: false };
    let began = std::time::Instant::now();
    let checker = scope.clone().checker().threads(std::thread::available_parallelism().map_or(1, usize::from));
    let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_dfs().join();
    let (steps, states) = (checker.state_count(), checker.unique_state_count());
    println!("{scope:?}: {steps} steps, {states} states, {:?}", began.elapsed());
    checker.assert_properties();
}

/// Proves that the properties are checked.
#[test]
fn a_vote_that_does_not_wait_for_the_disk_is_caught() {
    let scope = Scope { terms: 1, entries: 2, crashes: 1, skip_disk_wait: true };
    let checker = scope.checker().spawn_bfs().join();
    checker.assert_any_discovery("one leader per term");
}
