//! One member as a value: messages, ticks and proposals in; writes, messages and committed entries out.
//!
//! ```text
//!             election timeout              a majority would vote        a majority voted
//! Follower ───────────────────────► PreCandidate ─────────────► Candidate ──────────────► Leader
//!    ▲  ▲                               │  ▲                        │                        │
//!    │  └── message from a leader ──────┘  └── election timeout ────┘                        │
//!    └──────── a higher term, or no replies from a majority for an election timeout ─────────┘
//! ```
//!
//! The owner calls [`Raft::tick`] to measure time. Safety does not depend on it, except for a leader's lease
//! ([`Raft::lease`]): the ticks of two members must not differ in length by half.

mod election;
mod follower;
mod leader;
mod log;
mod safety_state;

use std::collections::VecDeque;

use bytes::Bytes;
use sorted::SortedSet;

use crate::entry::{Entry, HardState, Index, MemberId, Members, Payload, SnapshotMeta, Term};
use crate::message::{Body, Message};
use leader::LeaderState;
use log::EntryLog;
pub use safety_state::SafetyState;

/// Intervals in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The time between a leader's heartbeats.
    pub heartbeat: u32,
    /// The election timeout: without a heartbeat for this long, followers elect another leader; without replies from a
    /// majority for this long, a leader steps down.
    pub election: u32,
    /// The maximum random delay that is added to the election timeout, so that members rarely compete.
    pub jitter: u32,
}

/// A member's configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Setup {
    pub me: MemberId,
    pub timing: Timing,
    /// Ticks that are added to this member's election timeout, so that members with a shorter one usually win.
    pub election_delay: u32,
    pub seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// To be written atomically and in order. Call [`Raft::persisted`] with `seq` when it is on stable storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Persist {
    pub seq: u64,
    pub hard: Option<HardState>,
    /// Delete the entries from here on, before adding any.
    pub truncate: Option<Index>,
    pub entries: Vec<Entry>,
    /// Delete these entries (exclusive start, inclusive end): a snapshot contains them.
    pub forget: Option<(Index, Index)>,
    /// Replace the owner's state with this.
    pub install: Option<Snapshot>,
}

/// The owner's state after the entry that `meta` names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Snapshot {
    pub meta: SnapshotMeta,
    pub data: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Output {
    Persist(Persist),
    /// Send this once the write `after` is on stable storage. It may be lost.
    Send {
        to: MemberId,
        message: Message,
        after: Option<u64>,
    },
    /// Apply this. Each entry is delivered once in the lifetime of this value, in order and without gaps, except for those
    /// that an installed snapshot contains.
    Committed(Entry),
    /// This member is the leader: [`Raft::propose`] works, and everything that earlier leaders committed was delivered.
    Leading {
        term: Term,
    },
    /// Another member is the leader, or none is known. What was proposed here may or may not be committed.
    Following {
        leader: Option<MemberId>,
        term: Term,
    },
    /// This member needs entries that the log no longer has: call [`Raft::send_snapshot`] with the state after everything
    /// that was delivered.
    SnapshotWanted {
        to: MemberId,
    },
    /// This member no longer has entries that it had confirmed to have on stable storage, as if its disk had been replaced
    /// with an older copy. It gets them again. Until then, another loss can mean that committed entries are lost.
    EntriesLost {
        by: MemberId,
        /// The last entry that it still has.
        after: Index,
        until: Index,
    },
    /// The leader has another entry than the one that is committed here: it was elected by members that had lost entries.
    /// This member cannot follow it.
    Diverged {
        leader: MemberId,
        index: Index,
    },
}

/// What was loaded from a store (see [`crate::disk::load`]).
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Restored {
    pub hard: HardState,
    /// Without gaps, from the snapshot on.
    pub entries: Vec<Entry>,
}

/// Why a change of the members is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefused {
    #[error("this monitor is not the leader")]
    NotLeading,
    #[error("an earlier change is not committed yet")]
    UnderWay,
    #[error("only one monitor can be added or removed at a time")]
    TooMany,
    #[error("the last monitor cannot be removed")]
    Last,
}

/// One member. See the crate's documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Raft {
    setup: Setup,
    role: RoleState,
    term: Term,
    vote: Option<MemberId>,
    log: EntryLog,
    commit: Index,
    /// The last entry that was delivered as committed.
    delivered: Index,
    leader: Option<MemberId>,
    /// Ticks since the last message from a leader, or since this member started.
    leader_silent: u32,
    /// Ticks since the role or the leader changed, or since the last message from a leader.
    elapsed: u32,
    /// How often this member started a pre-vote: each has another random delay.
    campaigns: u64,
    last_seq: u64,
    /// Pending writes: their number and the last index that each makes stable.
    writes: VecDeque<(u64, Index)>,
    /// The last entry on stable storage.
    stable: Index,
    out: VecDeque<Output>,
}

/// A role with its state.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RoleState {
    Follower,
    PreCandidate {
        votes: SortedSet<MemberId>,
    },
    /// Its vote for itself counts once `vote_write` is on stable storage.
    Candidate {
        votes: SortedSet<MemberId>,
        vote_write: u64,
    },
    Leader(LeaderState),
}

impl Raft {
    /// Starts a member with what its store had. Entries up to `applied` are part of the owner's state already and are not
    /// delivered again.
    pub fn new(setup: Setup, restored: Restored, applied: Index) -> Self {
        let Restored { hard, entries } = restored;
        let delivered = applied.max(hard.snapshot.index);
        let log = EntryLog::new(hard.snapshot, entries);
        let stable = log.last_index();
        let raft = Self {
            setup,
            role: RoleState::Follower,
            term: hard.term,
            vote: hard.vote,
            log,
            commit: delivered,
            delivered,
            leader: None,
            leader_silent: 0,
            elapsed: 0,
            campaigns: 0,
            last_seq: 0,
            writes: VecDeque::new(),
            stable,
            out: VecDeque::new(),
        };
        raft.check();
        raft
    }

    // ---- Input -------------------------------------------------------------------------------

    /// One tick has passed.
    pub fn tick(&mut self) {
        self.leader_silent = self.leader_silent.saturating_add(1);
        self.elapsed = self.elapsed.saturating_add(1);
        if matches!(self.role, RoleState::Leader(_)) {
            self.tick_leader();
        } else if self.elapsed >= self.election_timeout() {
            self.campaign();
        }
        self.check();
    }

    /// A message has arrived.
    pub fn step(&mut self, message: Message) {
        if self.check_term(&message) {
            let Message { from, term, body } = message;
            match body {
                Body::PreVote { last_index, last_term } => self.on_pre_vote(from, term, (last_term, last_index)),
                Body::PreVoteReply { granted } => self.on_pre_vote_reply(from, term, granted),
                Body::Vote { last_index, last_term } => self.on_vote(from, (last_term, last_index)),
                Body::VoteReply { granted } => self.on_vote_reply(from, granted),
                Body::Append { round, prev_index, prev_term, commit, entries } => {
                    self.on_append(from, round, (prev_index, prev_term), commit, entries);
                }
                Body::Appended { round, matched } => self.on_appended(from, round, matched),
                Body::Rejected { round, hint } => self.on_rejected(from, round, hint),
                Body::Snapshot { round, meta, data } => self.on_snapshot(from, round, meta, data),
            }
        }
        self.check();
    }

    /// The write `seq` and all earlier ones are on stable storage.
    pub fn persisted(&mut self, seq: u64) {
        while let Some(&(first, index)) = self.writes.front() {
            if first > seq {
                break;
            }
            self.stable = self.stable.max(index);
            self.writes.pop_front();
        }
        match &self.role {
            RoleState::Candidate { vote_write, .. } if *vote_write <= seq => self.count_own_vote(),
            RoleState::Leader(_) => self.advance_commit(),
            _ => {}
        }
        self.check();
    }

    /// Appends an entry, which [`Output::Committed`] delivers later. `None` unless this member is the leader.
    pub fn propose(&mut self, data: Bytes) -> Option<Index> {
        if !self.is_leading() {
            return None;
        }
        let index = self.append(Payload::Data(data));
        self.broadcast();
        self.check();
        Some(index)
    }

    /// Deletes entries up to `index`, whose effect is part of the owner's state on stable storage.
    pub fn compact(&mut self, index: Index) {
        let index = index.min(self.delivered).min(self.log.last_index());
        let from = self.log.snapshot.index;
        if index <= from {
            return;
        }
        self.log.compact(index);
        self.persist(Persist { forget: Some((from, index)), ..Persist::default() }, true);
        self.check();
    }

    /// The next output, in order.
    pub fn poll(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    // ---- State -------------------------------------------------------------------------------

    pub fn me(&self) -> MemberId {
        self.setup.me
    }

    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate { .. } => Role::PreCandidate,
            RoleState::Candidate { .. } => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Whether this is the leader, and all earlier entries were delivered: proposals are accepted.
    pub fn is_leading(&self) -> bool {
        matches!(&self.role, RoleState::Leader(l) if l.noop.is_none())
    }

    /// The leader of this term, if known.
    pub fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub fn vote(&self) -> Option<MemberId> {
        self.vote
    }

    pub fn members(&self) -> &Members {
        self.log.members()
    }

    pub fn first_index(&self) -> Index {
        self.log.first_index()
    }

    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    pub fn committed_index(&self) -> Index {
        self.commit
    }

    /// The entry at `index`, if the log has it.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.get(index)
    }

    // ---- Common to all roles -----------------------------------------------------------------

    /// Compares terms, and returns whether to process the message.
    fn check_term(&mut self, message: &Message) -> bool {
        let Message { from, term, body } = message;
        if *from == self.setup.me {
            return false;
        }
        let asks = matches!(body, Body::PreVote { .. } | Body::Vote { .. });
        if asks && *term > self.term && self.has_live_leader() {
            // A member that was isolated or removed must not depose a working leader.
            return false;
        }
        if *term > self.term {
            let is_pre_vote =
                matches!(body, Body::PreVote { .. }) || matches!(body, Body::PreVoteReply { granted: true });
            if !is_pre_vote {
                let leader = matches!(body, Body::Append { .. } | Body::Snapshot { .. }).then_some(*from);
                self.become_follower(*term, leader);
            }
            return true;
        }
        if *term < self.term {
            self.reject_stale(*from, body);
            return false;
        }
        true
    }

    /// Answers a message of an earlier term, so that its sender learns of ours.
    fn reject_stale(&mut self, from: MemberId, body: &Body) {
        match body {
            Body::PreVote { .. } => self.send(from, Body::PreVoteReply { granted: false }, None),
            Body::Vote { .. } => self.send(from, Body::VoteReply { granted: false }, None),
            Body::Append { round, .. } | Body::Snapshot { round, .. } => {
                let body = Body::Rejected { round: *round, hint: self.commit };
                self.send(from, body, None);
            }
            _ => {}
        }
    }

    /// Whether there was a message from a leader recently, so that no election is due.
    fn has_live_leader(&self) -> bool {
        match &self.role {
            RoleState::Leader(_) => true,
            _ => self.leader_silent < self.setup.timing.election,
        }
    }

    /// Becomes a follower in `term`, which is the current or a later one.
    fn become_follower(&mut self, term: Term, leader: Option<MemberId>) {
        let changed = term != self.term || !matches!(self.role, RoleState::Follower) || leader != self.leader;
        self.role = RoleState::Follower;
        self.leader = leader;
        self.elapsed = 0;
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.persist(Persist::default(), true);
        }
        if changed {
            self.out.push_back(Output::Following { leader, term });
        }
    }

    /// Ticks without a leader after which this member campaigns.
    fn election_timeout(&self) -> u32 {
        let Setup { me, timing, election_delay, seed } = self.setup;
        let random = splitmix(seed ^ splitmix(me) ^ splitmix(self.term) ^ self.campaigns);
        timing.election + election_delay + (random % (u64::from(timing.jitter) + 1)) as u32
    }

    fn append(&mut self, payload: Payload) -> Index {
        let entry = Entry { term: self.term, index: self.log.last_index() + 1, payload };
        let index = entry.index;
        self.log.push(entry.clone());
        self.persist(Persist { entries: vec![entry], ..Persist::default() }, false);
        index
    }

    /// Outputs a write and returns its number.
    fn persist(&mut self, mut persist: Persist, hard: bool) -> u64 {
        self.last_seq += 1;
        persist.seq = self.last_seq;
        persist.hard =
            hard.then(|| HardState { term: self.term, vote: self.vote, snapshot: self.log.snapshot.clone() });
        if let Some(from) = persist.truncate {
            self.stable = self.stable.min(from - 1);
            self.writes.iter_mut().for_each(|(_, index)| *index = (*index).min(from - 1));
        }
        let installed = persist.install.as_ref().map_or(0, |s| s.meta.index);
        let last = persist.entries.last().map_or(installed, |e| e.index);
        self.writes.push_back((persist.seq, last));
        self.out.push_back(Output::Persist(persist));
        self.last_seq
    }

    fn send(&mut self, to: MemberId, body: Body, after: Option<u64>) {
        let message = Message { from: self.setup.me, term: self.term, body };
        self.out.push_back(Output::Send { to, message, after });
    }

    /// The last pending write, for which messages that depend on the current state have to wait.
    fn pending_write(&self) -> Option<u64> {
        self.writes.back().map(|(seq, _)| *seq)
    }

    /// Advances the commit index and delivers the entries.
    fn commit_to(&mut self, index: Index) {
        if index <= self.commit {
            return;
        }
        assert!(index <= self.log.last_index(), "committed entries are in the log");
        self.commit = index;
        while self.delivered < self.commit {
            let entry = self.log.get(self.delivered + 1).expect("the log has no gaps").clone();
            self.delivered += 1;
            self.out.push_back(Output::Committed(entry));
        }
    }

    /// Panics if an invariant is broken. Called at the end of each input.
    fn check(&self) {
        assert!(self.delivered <= self.commit, "an entry was delivered that is not committed");
        assert!(self.log.snapshot.index <= self.delivered, "an entry was deleted that was not delivered");
        assert!(self.log.last_term() <= self.term, "the log has an entry of a later term");
        assert!(self.stable <= self.log.last_index(), "the stable index is beyond the log");
    }
}

/// A well mixed number from another (Steele, Lea, Flood 2014).
fn splitmix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
