//! Decides which PG deletes its next batch of objects, and when.
//!
//! Only a few batches are uncommitted at a time, however many PGs are being deleted. Otherwise the removal of a large pool
//! would keep the OSD from its clients and heartbeats for seconds, and pile up changes in memory. PGs are deleted one after
//! the other, first those for which another OSD waits.

use std::collections::{BTreeSet, VecDeque};

use node::Token;
use pg::{Pg, Urgency};
use types::SpgId;

use crate::Osd;
use crate::context::Cx;

const UNCOMMITTED_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// PGs that want to delete a batch.
    waiting: BTreeSet<(Urgency, SpgId)>,
    uncommitted: VecDeque<Token>,
    /// While one PG waits for this, all do. Otherwise each would begin its own, and clients would wait behind them.
    prefetch: Option<Token>,
}

impl Removals {
    pub fn request(&mut self, id: SpgId, urgency: Urgency) {
        self.waiting.insert((urgency, id));
    }

    pub fn is_runnable(&self) -> bool {
        !self.waiting.is_empty() && self.uncommitted.len() < UNCOMMITTED_MAX && self.prefetch.is_none()
    }

    fn next(&mut self) -> Option<SpgId> {
        self.is_runnable().then(|| self.waiting.pop_first())?.map(|(_, id)| id)
    }

    pub fn read_done(&mut self, token: Token) {
        self.prefetch.take_if(|awaited| *awaited == token);
    }

    pub fn committed(&mut self, up_to: Token) {
        while self.uncommitted.pop_front_if(|token| *token <= up_to).is_some() {}
    }
}

impl Osd {
    /// Lets the next PG delete a batch, unless enough are uncommitted.
    pub(crate) fn delete_some(&mut self, cx: &mut Cx) {
        let Some(id) = self.removals.next() else { return };
        let before = self.submitted.len();
        self.with_pg(cx, id, Pg::delete_some);
        self.removals.uncommitted.extend(self.submitted.get(before).map(|(token, _)| *token));
        self.removals.prefetch = self.pgs.get(&id).and_then(|pg| pg.prefetch_of_deletion());
    }
}

#[cfg(test)]
mod tests {
    use types::PgId;

    use super::*;

    #[test]
    fn a_few_batches_are_deleted_at_a_time_and_first_those_that_others_wait_for() {
        let mut removals = Removals::default();
        let urgency = |seed| match seed {
            50 => Urgency::Awaited,
            60 => Urgency::AwaitedBriefly,
            _ => Urgency::Background,
        };
        (0..100).for_each(|seed| removals.request(PgId::new(1, seed).into(), urgency(seed)));
        let run = |removals: &mut Removals| {
            let mut seeds = Vec::new();
            while let Some(id) = removals.next() {
                seeds.push(id.pgid.seed);
                removals.uncommitted.push_back(Token(seeds.len() as u64));
            }
            seeds
        };
        assert_eq!(run(&mut removals), [60, 50, 0, 1]);
        removals.committed(Token(2));
        removals.prefetch = Some(Token(7));
        removals.read_done(Token(6));
        assert!(run(&mut removals).is_empty());
        removals.read_done(Token(7));
        assert_eq!(run(&mut removals), [2, 3]);
    }
}
