//! Messages that may be sent only after a transaction has committed.
//!
//! Invariants:
//! - A message is released when its token has committed: not before, and not later either, whatever else waits for the
//!   same connection. In a new interval, a PG's messages wait for its last transaction. Those that it sends after that
//!   has committed have no token, and must not pass them.
//! - Messages that wait for the same token are released in the order in which they were given.

use std::collections::VecDeque;

use foldhash::HashMap;
use node::{ConnId, Token};

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct SendsAwaitingCommit<M> {
    /// Tokens that have not committed, in the order of submission, which is also that of commits.
    pending: VecDeque<Token>,
    /// The messages that wait for each of them.
    waiting: HashMap<Token, Vec<(ConnId, M)>>,
}

/// The result of [`SendsAwaitingCommit::committed`].
#[derive(Debug)]
pub(crate) struct Committed<M> {
    pub tokens: Vec<Token>,
    pub sends: Vec<(ConnId, M)>,
}

impl<M> Default for SendsAwaitingCommit<M> {
    fn default() -> Self {
        Self { pending: VecDeque::new(), waiting: HashMap::default() }
    }
}

impl<M> SendsAwaitingCommit<M> {
    pub fn submitted(&mut self, token: Token) {
        let before = self.waiting.insert(token, Vec::new());
        assert!(before.is_none(), "{token:?} was submitted twice");
        self.pending.push_back(token);
    }

    pub fn all_committed(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn uncommitted(&self) -> usize {
        self.pending.len()
    }

    /// Returns the message if it may be sent now, and keeps it otherwise.
    pub fn push(&mut self, conn: ConnId, after: Option<Token>, message: M) -> Option<M> {
        match after.and_then(|token| self.waiting.get_mut(&token)) {
            Some(sends) => {
                sends.push((conn, message));
                None
            }
            None => Some(message),
        }
    }

    /// This token and all before it have committed. Returns them, and the messages that may be sent now.
    pub fn committed(&mut self, up_to: Token) -> Committed<M> {
        let mut committed = Committed { tokens: Vec::new(), sends: Vec::new() };
        if !self.waiting.contains_key(&up_to) {
            return committed;
        }
        while let Some(token) = self.pending.pop_front() {
            committed.tokens.push(token);
            committed.sends.extend(self.waiting.remove(&token).unwrap_or_default());
            if token == up_to {
                break;
            }
        }
        committed
    }

    /// Drops the messages for a connection that has ended.
    pub fn drop_conn(&mut self, conn: ConnId) {
        self.waiting.values_mut().for_each(|sends| sends.retain(|(to, _)| *to != conn));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ConnId = ConnId(1);
    const B: ConnId = ConnId(2);

    fn commit(h: &mut SendsAwaitingCommit<u32>, token: u64) -> Vec<(ConnId, u32)> {
        h.committed(Token(token)).sends
    }

    #[test]
    fn messages_are_sent_after_their_commit_and_in_order() {
        let mut h = SendsAwaitingCommit::default();
        h.submitted(Token(1));
        h.submitted(Token(2));
        assert_eq!(h.push(A, Some(Token(1)), 10), None);
        assert_eq!(h.push(B, Some(Token(1)), 20), None);
        assert_eq!(h.push(A, Some(Token(1)), 11), None);
        assert_eq!(h.push(A, Some(Token(2)), 12), None);
        // A message without a token need not wait.
        assert_eq!(h.push(A, None, 13), Some(13));
        assert_eq!(commit(&mut h, 1), [(A, 10), (B, 20), (A, 11)]);
        assert_eq!(commit(&mut h, 2), [(A, 12)]);
        assert_eq!(h.push(A, Some(Token(2)), 14), Some(14));
        assert!(h.all_committed());
    }

    #[test]
    fn a_message_whose_transaction_has_committed_is_not_passed_by_those_that_follow_it() {
        let mut h = SendsAwaitingCommit::default();
        (1..=2).for_each(|t| h.submitted(Token(t)));
        // Of another PG, for a later transaction.
        assert_eq!(h.push(A, Some(Token(2)), 1), None);
        assert_eq!(h.push(A, Some(Token(1)), 2), None);
        let mut sent = commit(&mut h, 1);
        // What follows does not wait any more.
        sent.extend(h.push(A, None, 3).map(|message| (A, message)));
        assert_eq!(sent, [(A, 2), (A, 3)]);
    }

    #[test]
    fn a_commit_includes_all_earlier_transactions() {
        let mut h = SendsAwaitingCommit::default();
        (1..=3).for_each(|t| h.submitted(Token(t)));
        h.push(A, Some(Token(1)), 1);
        h.push(B, Some(Token(3)), 3);
        let committed = h.committed(Token(3));
        assert_eq!(committed.tokens, [1, 2, 3].map(Token));
        assert_eq!(committed.sends, [(A, 1), (B, 3)]);
    }

    #[test]
    fn messages_for_a_lost_connection_are_dropped() {
        let mut h = SendsAwaitingCommit::default();
        h.submitted(Token(1));
        h.push(A, Some(Token(1)), 1);
        h.drop_conn(A);
        assert_eq!(commit(&mut h, 1), []);
    }
}
