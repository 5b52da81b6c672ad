//! Removed snapshots.
//!
//! A removed snapshot is in the map's `removed_snaps_queue` until all PGs of its pool have trimmed it. Then it leaves the
//! queue (`new_purged_snaps`) and is recorded here as purged, so that it is not removed again. Keys and values are Ceph's
//! (prefix `osd_snap`):
//!
//! | key | value |
//! |---|---|
//! | `purged_snap_POOL_LAST` | first, one past the last (u64 each), and the epoch (u32) |
//! | `purged_epoch_EPOCH` | pool → intervals; unlike in Ceph, only as long as the map of that epoch is kept |
//!
//! (Ceph: `OSDMonitor::try_prune_purged_snaps`, `insert_purged_snap_update`)

use bytes::Bytes;
use denc::{from_bytes, to_bytes};
use messages::{MMonGetPurgedSnaps, MMonGetPurgedSnapsReply};
use sorted::{SortedMap, SortedSet};
use types::{Epoch, IntervalSet, PoolId, SnapId};

use crate::change::{Change, Space};
use crate::core::Mon;
use crate::state::State;

type Range = (SnapId, SnapId, Epoch);

/// The approximate maximum size of a reply to `MMonGetPurgedSnaps`.
const REPLY_SIZE: usize = 1 << 20;
/// How many records of old epochs are deleted with one proposal. Earlier versions kept them all.
const FORGOTTEN_TOGETHER: usize = 100;

fn pool_prefix(pool: PoolId) -> String {
    format!("purged_snap_{pool}_")
}

fn range_key(pool: PoolId, last: SnapId) -> String {
    format!("purged_snap_{pool}_{last:016x}")
}

fn epoch_key(epoch: Epoch) -> String {
    format!("purged_epoch_{epoch:08x}")
}

impl State {
    /// The purged range that contains `snap`, or else the next one.
    fn purged_from(&self, pool: PoolId, snap: SnapId) -> Option<Range> {
        let (key, value) = self.space_from(Space::OsdSnap, &range_key(pool, snap)).next()?;
        if !key.starts_with(&pool_prefix(pool)) {
            return None;
        }
        from_range(value)
    }

    /// Deletes the records of epochs whose maps are gone.
    pub(super) fn old_purge_records(&self) -> impl Iterator<Item = Change> {
        let (space, first) = (Space::OsdSnap, epoch_key(self.first_map));
        let old = self.space(space).take_while(move |(key, _)| **key < first).take(FORGOTTEN_TOGETHER);
        old.map(move |(key, _)| Change::Rm { space, key: key.clone() })
    }

    fn is_purged(&self, pool: PoolId, snap: SnapId) -> bool {
        self.purged_from(pool, snap).is_some_and(|(first, end, _)| (first..end).contains(&snap))
    }
}

fn from_range(value: &Bytes) -> Option<Range> {
    from_bytes::<((SnapId, SnapId), Epoch)>(value.clone()).ok().map(|((first, end), epoch)| (first, end, epoch))
}

/// The changes of the records when `purged` leaves the queue. `pseudo` has numbers that never were snapshots; recording them
/// as purged joins the ranges around them. Of `old_pools`, which are deleted, nothing stays.
pub(super) fn purge_changes(
    state: &State,
    epoch: Epoch,
    purged: &SortedMap<PoolId, IntervalSet>,
    pseudo: &SortedMap<PoolId, SortedSet<SnapId>>,
    old_pools: &SortedSet<PoolId>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let space = Space::OsdSnap;
    let mut purged = purged.clone();
    purged.retain(|pool, _| !old_pools.contains(pool));
    if !purged.is_empty() {
        changes.push(Change::Put { space, key: epoch_key(epoch), value: to_bytes(&purged, 0) });
    }
    let pools: SortedSet<PoolId> = purged.keys().chain(pseudo.keys()).copied().collect();
    for pool in pools.difference(old_pools) {
        let mut added = purged.get(pool).cloned().unwrap_or_default();
        pseudo.get(pool).into_iter().flatten().for_each(|snap| added.insert_one(*snap));
        record_purged(state, *pool, added, epoch, &mut changes);
    }
    for pool in old_pools {
        let prefix = pool_prefix(*pool);
        let gone = state.space_from(space, &prefix).take_while(|(key, _)| key.starts_with(&prefix));
        changes.extend(gone.map(|(key, _)| Change::Rm { space, key: key.clone() }));
    }
    changes
}

/// Records snapshots as purged. Ranges become one with those that they touch, of which each may touch several.
fn record_purged(state: &State, pool: PoolId, mut added: IntervalSet, epoch: Epoch, changes: &mut Vec<Change>) {
    let space = Space::OsdSnap;
    let mut touched: SortedSet<(SnapId, SnapId)> = SortedSet::new();
    for (start, len) in added.iter() {
        let around = [start.saturating_sub(1), start + len].map(|snap| state.purged_from(pool, snap));
        let touches = |(first, end, _): &Range| *first <= start + len && start <= *end;
        touched.extend(around.into_iter().flatten().filter(touches).map(|(first, end, _)| (first, end)));
    }
    for (first, end) in touched {
        changes.push(Change::Rm { space, key: range_key(pool, end - 1) });
        added.insert(first, end - first);
    }
    for (start, len) in added.iter() {
        let value = to_bytes(&((start, start + len), epoch), 0);
        changes.push(Change::Put { space, key: range_key(pool, start + len - 1), value });
    }
}

impl Mon {
    /// Whether a snapshot was removed already, including pending changes.
    pub(crate) fn is_removed_snap(&mut self, pool: PoolId, snap: SnapId) -> bool {
        let map = self.map();
        let queued = map.base().removed_snaps_queue.get(&pool).is_some_and(|q| q.contains(snap));
        let pending = map.inc.new_removed_snaps.get(&pool).is_some_and(|q| q.contains(snap));
        queued || pending || self.state.is_purged(pool, snap)
    }

    /// Removes snapshots from the queue that all PGs have trimmed (Ceph: `try_prune_purged_snaps`).
    pub(super) fn prune_purged_snaps(&mut self) {
        let base = self.state.osdmap.clone();
        if base.removed_snaps_queue.is_empty() || !self.map().inc.new_purged_snaps.is_empty() {
            return;
        }
        let max = match self.config.u64("mon_max_snap_prune_per_epoch") {
            0 => 100_000,
            set => set,
        };
        // Nobody will trim the snapshots of a pool that was deleted.
        let queued = base.removed_snaps_queue.iter().filter(|(pool, _)| base.pool(**pool).is_none());
        self.map().inc.new_purged_snaps.extend(queued.map(|(pool, queue)| (*pool, queue.clone())));
        let mut left = max;
        for (pool, reported) in self.mgr.stats.purged_snaps() {
            let Some(queue) = base.removed_snaps_queue.get(&pool).filter(|_| base.pool(pool).is_some()) else {
                continue;
            };
            // PGs may report snapshots that have left the queue already.
            let mut purged = reported;
            purged.intersection_of(queue);
            let purged = purged.first_n(left);
            if purged.is_empty() || self.map().inc.old_pools.contains(&pool) {
                continue;
            }
            left -= purged.size();
            self.map().inc.new_purged_snaps.insert(pool, purged);
            if left == 0 {
                break;
            }
        }
    }

    /// The snapshots that were purged after the epoch `start`, up to `last`.
    pub(crate) fn purged_snaps_since(&self, m: &MMonGetPurgedSnaps) -> MMonGetPurgedSnapsReply {
        let mut reply = MMonGetPurgedSnapsReply { start: m.start, last: m.last, ..MMonGetPurgedSnapsReply::default() };
        let mut size = 0;
        let (first, last) = (epoch_key(m.start.saturating_add(1)), epoch_key(m.last));
        let epochs = self.state.space_from(Space::OsdSnap, &first);
        for (key, value) in epochs.take_while(|(key, _)| **key <= last) {
            let hex = key.trim_start_matches("purged_epoch_");
            let (Ok(epoch), Ok(purged)) = (Epoch::from_str_radix(hex, 16), from_bytes(value.clone())) else { continue };
            reply.purged_snaps.insert(epoch, purged);
            reply.last = epoch;
            size += value.len();
            if size > REPLY_SIZE {
                return reply;
            }
        }
        reply.last = m.last;
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies changes to the state.
    fn apply(state: &mut State, changes: Vec<Change>) {
        let proposal = crate::change::Proposal { changes, ..Default::default() };
        let index = state.applied + 1;
        let entry = quorum::Entry { index, term: 1, payload: quorum::Payload::Data(to_bytes(&proposal, 0)) };
        state.apply(&entry, &mut os::Transaction::new());
    }

    fn purge(state: &mut State, epoch: Epoch, start: SnapId, len: u64) {
        let purged = SortedMap::from([(1, IntervalSet::from_iter([(start, len)]))]);
        let changes = purge_changes(state, epoch, &purged, &SortedMap::new(), &SortedSet::new());
        apply(state, changes);
    }

    fn ranges(state: &State) -> Vec<(String, Range)> {
        let of_pools = state.space(Space::OsdSnap).filter(|(k, _)| k.starts_with("purged_snap_"));
        of_pools.map(|(k, v)| (k.clone(), from_range(v).expect("it decodes"))).collect()
    }

    #[test]
    fn adjacent_ranges_become_one_record_under_its_last_number() {
        let mut state = State::default();
        purge(&mut state, 10, 2, 1);
        purge(&mut state, 11, 6, 1);
        assert_eq!(
            ranges(&state),
            [
                ("purged_snap_1_0000000000000002".to_owned(), (2, 3, 10)),
                ("purged_snap_1_0000000000000006".to_owned(), (6, 7, 11))
            ]
        );
        purge(&mut state, 12, 3, 3);
        assert_eq!(ranges(&state), [("purged_snap_1_0000000000000006".to_owned(), (2, 7, 12))]);
        assert!(state.is_purged(1, 2) && state.is_purged(1, 6));
        assert!(!state.is_purged(1, 7) && !state.is_purged(1, 1) && !state.is_purged(12, 2));
    }

    #[test]
    fn two_ranges_that_touch_the_same_record_are_both_kept() {
        let mut state = State::default();
        purge(&mut state, 10, 5, 1);
        purge(&mut state, 10, 9, 1);
        let purged = SortedMap::from([(1, IntervalSet::from_iter([(4, 1), (6, 1), (8, 1)]))]);
        let changes = purge_changes(&state, 11, &purged, &SortedMap::new(), &SortedSet::new());
        apply(&mut state, changes);
        let left: Vec<Range> = ranges(&state).into_iter().map(|(_, range)| range).collect();
        assert_eq!(left, [(4, 7, 11), (8, 10, 11)]);
    }

    #[test]
    fn the_records_of_a_pool_are_removed_with_it() {
        let mut state = State::default();
        purge(&mut state, 10, 2, 1);
        let none = SortedMap::new();
        let changes = purge_changes(&state, 11, &none, &SortedMap::new(), &SortedSet::from([1]));
        apply(&mut state, changes);
        assert_eq!(ranges(&state), []);
    }

    #[test]
    fn the_records_of_an_epoch_are_removed_after_its_map() {
        let mut state = State::default();
        (1..=250).for_each(|epoch| purge(&mut state, epoch, epoch.into(), 1));
        state.first_map = 150;
        for left in [150, 101, 101] {
            let changes = state.old_purge_records().collect();
            apply(&mut state, changes);
            assert_eq!(state.space(Space::OsdSnap).count() - 1, left);
        }
        assert!(state.is_purged(1, 1));
    }

    #[test]
    fn records_are_encoded_as_by_ceph() {
        // purged_snap_137_0000000000000003 and purged_epoch_00000141 of a cluster of 16.2.15.
        let raw = Bytes::from_static(&[2, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0x41, 1, 0, 0]);
        assert_eq!(from_range(&raw), Some((2, 4, 0x141)));
        assert_eq!(to_bytes(&((2_u64, 4_u64), 0x141_u32), 0), raw);
        let mut e = denc::Encoder::new(0);
        e.u32(1);
        e.u64(0x89);
        e.u32(1);
        e.u64(2);
        e.u64(1);
        let purged = SortedMap::from([(0x89_i64, IntervalSet::from_iter([(2, 1)]))]);
        assert_eq!(to_bytes(&purged, 0), e.finish());
        assert_eq!(
            (range_key(137, 3), epoch_key(0x141)),
            ("purged_snap_137_0000000000000003".to_owned(), "purged_epoch_00000141".to_owned())
        );
    }
}
