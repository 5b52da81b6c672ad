//! Followers: entries and snapshots from the leader.

use bytes::Bytes;

use super::log::EntryLog;
use super::{Output, Persist, Raft, Snapshot};
use crate::entry::{Entry, Index, MemberId, SnapshotMeta, Term};
use crate::message::{Body, Round};

impl Raft {
    fn note_leader(&mut self, leader: MemberId) {
        self.become_follower(self.term, Some(leader));
        self.leader_silent = 0;
    }

    pub(super) fn on_append(
        &mut self,
        from: MemberId,
        round: Round,
        prev: (Index, Term),
        commit: Index,
        entries: Vec<Entry>,
    ) {
        if matches!(self.role, super::RoleState::Leader(_)) {
            return; // A term has only one leader.
        }
        self.note_leader(from);
        let (prev_index, prev_term) = prev;
        let theirs = std::iter::once(prev).chain(entries.iter().map(|e| (e.index, e.term)));
        let mut committed = theirs.take_while(|(index, _)| *index <= self.commit);
        if let Some((index, _)) = committed.find(|(index, term)| self.log.term_at(*index).is_some_and(|t| t != *term)) {
            return self.out.push_back(Output::Diverged { leader: from, index });
        }
        // Every leader has what is committed here, so that counts even if it has left the log.
        let agrees = prev_index <= self.commit || self.log.term_at(prev_index) == Some(prev_term);
        if !agrees {
            let hint = self.log.last_index_of_term(prev_index - 1, prev_term).max(self.commit);
            return self.send(from, Body::Rejected { round, hint }, None);
        }
        let matched = entries.last().map_or(prev_index, |e| e.index).max(self.commit);
        self.merge_entries(entries);
        self.commit_to(commit.min(matched));
        let after = if matched <= self.stable { None } else { self.pending_write() };
        self.send(from, Body::Appended { round, matched }, after);
    }

    /// Adds entries that the log does not have, and removes those that conflict with them.
    fn merge_entries(&mut self, entries: Vec<Entry>) {
        let known = |e: &Entry| e.index <= self.commit || self.log.term_at(e.index) == Some(e.term);
        let Some(first) = entries.iter().position(|e| !known(e)) else { return };
        let new = entries[first..].to_vec();
        let truncate = (new[0].index <= self.log.last_index()).then_some(new[0].index);
        if let Some(from) = truncate {
            self.log.truncate(from);
        }
        new.iter().for_each(|e| self.log.push(e.clone()));
        self.persist(Persist { truncate, entries: new, ..Persist::default() }, false);
    }

    pub(super) fn on_snapshot(&mut self, from: MemberId, round: Round, meta: SnapshotMeta, data: Bytes) {
        if matches!(self.role, super::RoleState::Leader(_)) {
            return;
        }
        self.note_leader(from);
        if meta.index > self.commit {
            self.install_snapshot(meta, data);
        }
        let after = self.pending_write();
        self.send(from, Body::Appended { round, matched: self.commit }, after);
    }

    /// Replaces the owner's state. Entries after the snapshot stay if they continue it: a leader may have counted them as
    /// acknowledged.
    fn install_snapshot(&mut self, meta: SnapshotMeta, data: Bytes) {
        let from = self.log.snapshot.index;
        let index = meta.index;
        let continues = self.log.term_at(index) == Some(meta.term);
        let mut write = Persist { install: Some(Snapshot { meta: meta.clone(), data }), ..Persist::default() };
        if continues {
            self.log.compact(index);
            self.log.snapshot = meta;
            write.forget = Some((from, index));
        } else {
            write.truncate = Some(from + 1);
            self.log = EntryLog::new(meta, Vec::new());
        }
        self.commit = index;
        self.delivered = index;
        self.persist(write, true);
    }
}
