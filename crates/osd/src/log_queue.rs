//! Large logs take turns on their way to a peer.
//!
//! When an OSD returns, all its PGs are activated at once. Their logs would take as much memory again in messages as they do in
//! the PGs, and then in the store of that OSD.
//!
//! A log counts until the peer has stored it, but only for a limited time: the peer may never answer for a PG, for example
//! because it has too many, and that must not keep the others inactive.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{OsdId, SpgId};

use crate::Osd;
use crate::context::Cx;

/// A log is sent while less than this is on its way to its peer.
const WINDOW_BYTES: usize = 4 << 20;
/// How long a log counts at most.
const COUNTS_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    /// Only those to which a log is due or on its way.
    peers: BTreeMap<OsdId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    /// Oldest first.
    waiting: VecDeque<Log>,
    /// With the time until which each counts.
    sent: Vec<(Log, Duration)>,
}

#[derive(Debug, Clone, Copy)]
struct Log {
    pg: SpgId,
    bytes: usize,
}

impl LogQueue {
    /// A PG that is waiting already keeps its place.
    pub fn push(&mut self, osd: OsdId, pg: SpgId, bytes: usize) {
        let waiting = &mut self.peers.entry(osd).or_default().waiting;
        match waiting.iter_mut().find(|log| log.pg == pg) {
            Some(log) => log.bytes = bytes,
            None => waiting.push_back(Log { pg, bytes }),
        }
    }

    /// The log of this PG is no longer on its way.
    pub fn release(&mut self, osd: OsdId, pg: SpgId) {
        if let Some(peer) = self.peers.get_mut(&osd) {
            peer.sent.retain(|(log, _)| log.pg != pg);
        }
    }

    /// The next log that may be sent. It counts as sent from now on.
    fn next(&mut self, now: Duration) -> Option<(OsdId, SpgId)> {
        if self.peers.is_empty() {
            return None;
        }
        self.peers.retain(|_, peer| {
            peer.sent.retain(|(_, until)| *until > now);
            !peer.sent.is_empty() || !peer.waiting.is_empty()
        });
        self.peers.iter_mut().find_map(|(osd, peer)| {
            let sent_bytes: usize = peer.sent.iter().map(|(log, _)| log.bytes).sum();
            let log = peer.waiting.pop_front_if(|_| sent_bytes < WINDOW_BYTES)?;
            peer.sent.push((log, now + COUNTS_FOR));
            Some((*osd, log.pg))
        })
    }
}

impl Osd {
    /// Called after each input, so at least with each tick.
    pub(crate) fn send_queued_logs(&mut self, cx: &mut Cx) {
        while let Some((osd, id)) = self.logs.next(cx.now.mono) {
            // A large log means many missing objects, and all PGs can peer before the next tick.
            self.count_memory_needs(cx);
            if self.ask_pg(cx, id, |pg, env| pg.send_log(env, osd)) != Some(true) {
                self.logs.release(osd, id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::PgId;

    use super::*;

    fn pg(seed: u32) -> SpgId {
        PgId::new(1, seed).into()
    }

    fn sent(queue: &mut LogQueue, now: Duration) -> Vec<(OsdId, SpgId)> {
        std::iter::from_fn(|| queue.next(now)).collect()
    }

    #[test]
    fn a_log_waits_until_its_peer_has_stored_earlier_ones() {
        let (mut queue, now) = (LogQueue::default(), Duration::ZERO);
        [0, 1, 2, 3, 2].into_iter().for_each(|seed| queue.push(7, pg(seed), WINDOW_BYTES / 2));
        queue.push(8, pg(3), 10 * WINDOW_BYTES);
        assert_eq!(sent(&mut queue, now), [(7, pg(0)), (7, pg(1)), (8, pg(3))]);
        queue.release(7, pg(1));
        assert_eq!(sent(&mut queue, now), [(7, pg(2))]);
        [0, 2].into_iter().for_each(|seed| queue.release(7, pg(seed)));
        assert_eq!(sent(&mut queue, now), [(7, pg(3))]);
    }

    #[test]
    fn a_log_that_is_never_confirmed_holds_up_others_only_for_a_while() {
        let mut queue = LogQueue::default();
        (0..2).for_each(|seed| queue.push(7, pg(seed), WINDOW_BYTES));
        let turns = [0, 1, 2, 4].map(|halves| sent(&mut queue, COUNTS_FOR * halves / 2));
        assert_eq!(turns, [vec![(7, pg(0))], vec![], vec![(7, pg(1))], vec![]]);
        assert!(queue.peers.is_empty());
    }
}
