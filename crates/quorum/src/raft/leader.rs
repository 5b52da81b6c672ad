//! Leaders: replication, commits, the lease, and changes of the members.

use std::collections::VecDeque;

use bytes::Bytes;
use sorted::{SortedMap, SortedSet};

use super::{ChangeRefused, Output, Raft, Role, RoleState};
use crate::entry::{Index, MemberId, Members, Payload, SnapshotMeta};
use crate::message::{Body, Round};

/// The approximate maximum size of the entries in one message, in bytes.
const APPEND_MAX: usize = 1 << 20;
/// Without an acknowledgement, a snapshot is sent again after this many election timeouts.
const SNAPSHOT_TIMEOUT: u64 = 10;

/// A leader's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeaderState {
    /// All other members, and the learners.
    progress: SortedMap<MemberId, Progress>,
    /// They get the log and do not vote.
    learners: SortedSet<MemberId>,
    /// The leader's first entry, until it is committed.
    pub noop: Option<Index>,
    /// Ticks since it became the leader.
    now: u64,
    round: Round,
    /// The start of each of the last heartbeats.
    rounds: VecDeque<(Round, u64)>,
}

/// How much of the log another member has.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Progress {
    /// The last entry that it has on stable storage.
    matched: Index,
    /// The latest heartbeat when it last confirmed that.
    confirmed: Round,
    /// The next entry to send.
    next: Index,
    /// It is not known up to which entry its log matches ours: one message at a time.
    probing: bool,
    /// A probe was sent. The next heartbeat sends another one.
    waiting: bool,
    /// When a snapshot for it was requested from the owner, or sent.
    snapshot: Option<u64>,
    /// The last entry in the snapshot that it was sent last.
    snapshot_index: Index,
    /// When its last message came.
    heard: u64,
    /// The last heartbeat that it answered.
    answered: Round,
}

impl LeaderState {
    pub(super) fn matched(&self) -> SortedMap<MemberId, Index> {
        self.progress.iter().map(|(id, p)| (*id, p.matched)).collect()
    }
}

impl Progress {
    fn new(next: Index, now: u64) -> Self {
        Self {
            matched: 0,
            confirmed: 0,
            next,
            probing: true,
            waiting: false,
            snapshot: None,
            snapshot_index: 0,
            heard: now,
            answered: 0,
        }
    }

    fn has_answered_since(&self, time: u64) -> bool {
        self.heard >= time && self.answered > 0
    }
}

impl Raft {
    pub(super) fn become_leader(&mut self) {
        self.leader = Some(self.setup.me);
        self.role = RoleState::Leader(LeaderState {
            progress: SortedMap::new(),
            learners: SortedSet::new(),
            noop: None,
            now: 0,
            round: 0,
            rounds: VecDeque::new(),
        });
        let index = self.append(Payload::Noop);
        self.leader_state().noop = Some(index);
        self.sync_progress();
        self.heartbeat();
        self.advance_commit();
    }

    fn leader_state(&mut self) -> &mut LeaderState {
        match &mut self.role {
            RoleState::Leader(state) => state,
            _ => unreachable!("only called for a leader"),
        }
    }

    /// Updates the set of members that get the log.
    fn sync_progress(&mut self) {
        let me = self.setup.me;
        let next = self.log.last_index() + 1;
        let members = self.members().clone();
        let state = self.leader_state();
        let learners = &mut state.learners;
        learners.retain(|l| !members.contains(*l));
        let wanted: SortedSet<_> = members.iter().chain(learners.iter().copied()).filter(|m| *m != me).collect();
        state.progress.retain(|m, _| wanted.contains(m));
        for m in wanted {
            state.progress.entry(m).or_insert_with(|| Progress::new(next, state.now));
        }
    }

    pub(super) fn tick_leader(&mut self) {
        let election = u64::from(self.setup.timing.election);
        let every = u64::from(self.setup.timing.heartbeat);
        let state = self.leader_state();
        state.now += 1;
        let now = state.now;
        if self.heard_since(now.saturating_sub(election)) < self.members().majority() {
            return self.become_follower(self.term, None);
        }
        if now.is_multiple_of(every) {
            self.heartbeat();
        }
    }

    /// The number of members with a message at `since` or later, including this one.
    fn heard_since(&self, since: u64) -> usize {
        let RoleState::Leader(state) = &self.role else { return 0 };
        let heard = |m: MemberId| m == self.setup.me || state.progress.get(&m).is_some_and(|p| p.heard >= since);
        self.members().iter().filter(|m| heard(*m)).count()
    }

    /// Sends a heartbeat to all, even if they have not answered the last message.
    pub(super) fn heartbeat(&mut self) {
        let kept = usize::try_from(self.setup.timing.election).unwrap_or(usize::MAX);
        let timeout = SNAPSHOT_TIMEOUT * u64::from(self.setup.timing.election);
        let state = self.leader_state();
        state.round += 1;
        state.rounds.push_back((state.round, state.now));
        if state.rounds.len() > kept {
            state.rounds.pop_front();
        }
        let now = state.now;
        for p in state.progress.values_mut() {
            p.waiting = false;
            p.snapshot = p.snapshot.filter(|at| now - at < timeout);
        }
        self.broadcast();
    }

    pub(super) fn broadcast(&mut self) {
        for to in self.leader_state().progress.keys().copied().collect::<Vec<_>>() {
            self.send_append(to);
        }
    }

    fn send_append(&mut self, to: MemberId) {
        let (first, commit) = (self.log.first_index(), self.commit);
        let snapshot = (self.log.snapshot.index, self.log.snapshot.term);
        let state = self.leader_state();
        let (round, now) = (state.round, state.now);
        let Some(p) = state.progress.get_mut(&to) else { return };
        if p.waiting {
            return;
        }
        if p.next < first {
            // Until it has the snapshot, it gets heartbeats that it has to reject.
            p.waiting = true;
            let first = p.snapshot.replace(p.snapshot.unwrap_or(now)).is_none();
            let body =
                Body::Append { round, prev_index: snapshot.0, prev_term: snapshot.1, commit, entries: Vec::new() };
            self.send(to, body, None);
            if first {
                self.out.push_back(Output::SnapshotWanted { to });
            }
            return;
        }
        let next = p.next;
        let entries = self.log.from(next, APPEND_MAX);
        let sent = entries.last().map_or(next, |e| e.index + 1);
        let prev_index = next - 1;
        let prev_term = self.log.term_at(prev_index).expect("the log has it, or it is the snapshot's last entry");
        let p = self.leader_state().progress.get_mut(&to).expect("it was there");
        if p.probing {
            p.waiting = true;
        } else {
            p.next = sent;
        }
        self.send(to, Body::Append { round, prev_index, prev_term, commit, entries }, None);
    }

    /// Sends the owner's state, which must include everything that was delivered.
    pub fn send_snapshot(&mut self, to: MemberId, data: Bytes) {
        let index = self.delivered;
        let Some(term) = self.log.term_at(index) else { return };
        let meta = SnapshotMeta { index, term, members: self.log.members_at(index).clone() };
        let RoleState::Leader(state) = &mut self.role else { return };
        let round = state.round;
        let now = state.now;
        let Some(p) = state.progress.get_mut(&to) else { return };
        (p.snapshot, p.snapshot_index) = (Some(now), index);
        p.waiting = true;
        self.send(to, Body::Snapshot { round, meta, data }, None);
    }

    fn latest_round(&self) -> Round {
        match &self.role {
            RoleState::Leader(state) => state.round,
            _ => 0,
        }
    }

    /// Notes a reply from `from` and returns its progress.
    fn answered(&mut self, from: MemberId, round: Round) -> Option<&mut Progress> {
        let RoleState::Leader(state) = &mut self.role else { return None };
        let (now, latest) = (state.now, state.round);
        let p = state.progress.get_mut(&from)?;
        p.heard = now;
        p.answered = p.answered.max(round.min(latest));
        p.waiting = false;
        Some(p)
    }

    pub(super) fn on_appended(&mut self, from: MemberId, round: Round, matched: Index) {
        let (last, first) = (self.log.last_index(), self.log.first_index());
        let latest = self.latest_round();
        let Some(p) = self.answered(from, round) else { return };
        if matched > last {
            return; // Impossible for a correct member.
        }
        p.matched = p.matched.max(matched);
        p.confirmed = latest;
        p.next = p.next.max(p.matched + 1);
        p.probing = false;
        if p.next >= first {
            p.snapshot = None;
        }
        let behind = p.next <= last;
        self.advance_commit();
        if behind && matches!(self.role, RoleState::Leader(_)) {
            self.send_append(from);
        }
    }

    pub(super) fn on_rejected(&mut self, from: MemberId, round: Round, hint: Index) {
        let Some(p) = self.answered(from, round) else { return };
        if p.snapshot.is_some() {
            p.waiting = true; // Heartbeats are enough until it has the snapshot.
            return;
        }
        let had = p.matched;
        if hint < had && round <= p.confirmed {
            return; // It was asked before it confirmed more.
        }
        p.matched = had.min(hint);
        p.next = (hint.saturating_add(1)).min(p.next).max(p.matched + 1);
        p.probing = true;
        if hint < had {
            self.out.push_back(Output::EntriesLost { by: from, after: hint, until: had });
        }
        self.send_append(from);
    }

    /// Commits what a majority has on stable storage, if it is of this term; earlier entries are committed with it (Raft
    /// §5.4.2).
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(state) = &self.role else { return };
        let me = self.setup.me;
        let matched = |m| if m == me { self.stable } else { state.progress.get(&m).map_or(0, |p| p.matched) };
        let mut have: Vec<Index> = self.members().iter().map(matched).collect();
        have.sort_unstable_by(|a, b| b.cmp(a));
        let Some(&index) = have.get(self.members().majority() - 1) else { return };
        if index <= self.commit || self.log.term_at(index) != Some(self.term) {
            return;
        }
        self.commit_to(index);
        let term = self.term;
        let state = self.leader_state();
        if state.noop.is_some_and(|noop| noop <= index) {
            state.noop = None;
            self.out.push_back(Output::Leading { term });
        }
        self.broadcast();
        if !self.members().contains(me) && self.log.last_change() <= self.commit {
            self.become_follower(self.term, None);
        }
    }

    /// Adds or removes one member; takes effect at once.
    ///
    /// # Errors
    /// See [`ChangeRefused`].
    pub fn change_members(&mut self, members: Members) -> Result<Index, ChangeRefused> {
        if !self.is_leading() {
            return Err(ChangeRefused::NotLeading);
        }
        if self.log.last_change() > self.commit {
            return Err(ChangeRefused::UnderWay);
        }
        if members.is_empty() {
            return Err(ChangeRefused::Last);
        }
        if self.members().differences(&members) > 1 {
            return Err(ChangeRefused::TooMany);
        }
        let index = self.append(Payload::Members(members));
        self.sync_progress();
        self.broadcast();
        self.advance_commit();
        self.check();
        Ok(index)
    }

    /// Sends the log to `id`, which does not vote, until it is a member or this one is no longer the leader.
    pub fn add_learner(&mut self, id: MemberId) {
        if self.role() == Role::Leader && id != self.setup.me && !self.members().contains(id) {
            self.leader_state().learners.insert(id);
            self.sync_progress();
            self.send_append(id);
        }
    }

    pub fn remove_learner(&mut self, id: MemberId) {
        if self.role() == Role::Leader && self.leader_state().learners.remove(&id) {
            self.sync_progress();
        }
    }

    /// Whether `id` has all committed entries, so that commits would not have to wait for it if it voted.
    pub fn is_caught_up(&self, id: MemberId) -> bool {
        let RoleState::Leader(state) = &self.role else { return false };
        state.progress.get(&id).is_some_and(|p| p.matched >= self.commit)
    }

    /// The members that answered this leader within an election timeout, including itself. Empty if this is not the leader.
    pub fn active_members(&self) -> Vec<MemberId> {
        let RoleState::Leader(state) = &self.role else { return Vec::new() };
        let since = state.now.saturating_sub(u64::from(self.setup.timing.election));
        let active =
            |m: &MemberId| *m == self.setup.me || state.progress.get(m).is_some_and(|p| p.has_answered_since(since));
        self.members().iter().filter(active).collect()
    }

    /// The last entry that a leader can delete without making a member or learner need another snapshot. Those that have long been silent
    /// do not count; installing a snapshot may keep one from answering for a while.
    pub fn last_unneeded(&self) -> Index {
        let RoleState::Leader(state) = &self.role else { return Index::MAX };
        let since = state.now.saturating_sub(SNAPSHOT_TIMEOUT * u64::from(self.setup.timing.election));
        let answering = state.progress.values().filter(|p| p.has_answered_since(since));
        let has = answering.map(|p| p.matched.max(p.snapshot_index));
        has.filter(|index| *index >= self.log.snapshot.index).min().unwrap_or(Index::MAX)
    }

    /// The active members without those that need a snapshot, which cannot help to commit anything yet: Ceph's quorum.
    pub fn quorum(&self) -> Vec<MemberId> {
        let RoleState::Leader(state) = &self.role else { return Vec::new() };
        let follows = |m: &MemberId| state.progress.get(m).is_none_or(|p| p.next >= self.log.first_index());
        self.active_members().into_iter().filter(follows).collect()
    }

    /// The ticks for which no other member can become the leader, so that reads of the state are linearizable. A majority
    /// answered a heartbeat that started at most `election - lease` ticks ago, and none of them votes for another leader
    /// before `election` ticks of its own without one. Half of the timeout is a margin for clock drift.
    pub fn lease(&self) -> u64 {
        let RoleState::Leader(state) = &self.role else { return 0 };
        let half = u64::from(self.setup.timing.election / 2);
        let members = self.members();
        if state.noop.is_some() {
            return 0;
        }
        if members.majority() == 1 && members.contains(self.setup.me) {
            return half;
        }
        let answered = |m: MemberId| {
            if m == self.setup.me { state.round } else { state.progress.get(&m).map_or(0, |p| p.answered) }
        };
        let mut rounds: Vec<Round> = members.iter().map(answered).collect();
        rounds.sort_unstable_by(|a, b| b.cmp(a));
        let round = rounds[members.majority() - 1];
        let began = state.rounds.iter().find(|(r, _)| *r == round).map(|(_, at)| *at);
        began.map_or(0, |at| (at + half).saturating_sub(state.now))
    }
}
