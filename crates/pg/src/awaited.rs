//! Recovers the objects that clients wait for, without a slot of the OSD (Ceph: `maybe_kick_recovery`).
//!
//! Unlike in Ceph, only so many are under way at once, because each takes memory here and on the other members. The rest
//! follow in the order in which they were asked for. Pulls and pushes are counted apart, so that a replica that takes
//! nothing does not hold up reads. Transfers that stall, as on a full disk, stop counting: others may well succeed, and
//! that matters more than memory.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use types::HObject;

use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;

/// Transfers have stalled if no piece in their direction has arrived for so long.
const STALLED_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Pull,
    Push,
}

const DIRECTIONS: [Direction; 2] = [Direction::Pull, Direction::Push];

/// Objects that wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct AwaitedQueue {
    /// By [`Direction`].
    lanes: [Lane; 2],
    queued: BTreeSet<HObject>,
}

#[derive(Debug, Default)]
struct Lane {
    queue: VecDeque<HObject>,
    /// When a transfer last began or advanced.
    progress_at: Duration,
    stalled: BTreeSet<HObject>,
}

impl Lane {
    fn stalls_at(&self) -> Option<Duration> {
        (!self.queue.is_empty()).then_some(self.progress_at + STALLED_AFTER)
    }
}

impl AwaitedQueue {
    fn push(&mut self, direction: Direction, soid: &HObject) {
        if self.queued.insert(soid.clone()) {
            self.lanes[direction as usize].queue.push_back(soid.clone());
        }
    }

    fn pop(&mut self, direction: Direction) -> Option<HObject> {
        self.lanes[direction as usize].queue.pop_front().inspect(|soid| _ = self.queued.remove(soid))
    }

    pub fn note_progress(&mut self, direction: Direction, now: Duration) {
        self.lanes[direction as usize].progress_at = now;
    }

    /// When [`Primary::start_awaited`] has to be called at the latest.
    pub fn next_wakeup(&self) -> Option<Duration> {
        self.lanes.iter().filter_map(Lane::stalls_at).min()
    }
}

impl Primary {
    /// A client waits for this object.
    pub(crate) fn recover_soon(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        let first = pg.head_first(soid);
        // That takes neither memory nor space.
        if self.missing_loc.needs(&first).is_some_and(|item| item.is_delete) {
            return self.recover_now(pg, env, soid);
        }
        let direction = if pg.missing.contains(&first) { Direction::Pull } else { Direction::Push };
        self.recovery.awaited.push(direction, soid);
        self.start_awaited(pg, env);
    }

    /// The same for all objects that clients wait for. Sources may have been found or lost.
    pub(crate) fn recover_awaited(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.serves(pg) && self.missing_loc.all().next().is_some() {
            pg.awaited_objects().iter().for_each(|soid| self.recover_soon(pg, env, soid));
        }
    }

    /// Starts those whose turn it is.
    pub(crate) fn start_awaited(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.recovery.awaited.queued.is_empty() {
            return;
        }
        for direction in DIRECTIONS {
            if self.recovery.awaited.lanes[direction as usize].stalls_at().is_some_and(|at| at <= env.now.mono) {
                let stalled = self.recovery.without_slot(direction).cloned().collect();
                self.recovery.awaited.lanes[direction as usize].stalled = stalled;
            }
            while self.has_room_for(env, direction)
                && let Some(soid) = self.recovery.awaited.pop(direction)
            {
                self.recovery.awaited.note_progress(direction, env.now.mono);
                if direction == Direction::Push || pg.missing.contains(&pg.head_first(&soid)) {
                    self.recover_now(pg, env, &soid);
                } else if pg.is_awaited(&soid) {
                    // It was pulled meanwhile.
                    self.recovery.awaited.push(Direction::Push, &soid);
                }
            }
        }
    }

    /// Whether another transfer may begin without a slot.
    pub(crate) fn has_room_for(&self, env: &Env, direction: Direction) -> bool {
        let stalled = &self.recovery.awaited.lanes[direction as usize].stalled;
        let moving = self.recovery.without_slot(direction).filter(|soid| !stalled.contains(soid));
        moving.count() < env.cfg.awaited_recoveries_of_pg()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_object_is_queued_once_and_apart_from_the_other_direction() {
        let mut queue = AwaitedQueue::default();
        for (direction, name) in [(Direction::Push, "a"), (Direction::Pull, "c"), (Direction::Pull, "b")].repeat(2) {
            queue.push(direction, &HObject { oid: name.into(), ..HObject::default() });
        }
        let pulls = std::iter::from_fn(|| queue.pop(Direction::Pull));
        assert_eq!(pulls.map(|soid| soid.oid.to_string()).collect::<Vec<_>>(), ["c", "b"]);
    }
}
