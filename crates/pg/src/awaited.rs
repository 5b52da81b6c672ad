//! Recovers the objects that clients wait for, without a slot of the OSD (Ceph: `maybe_kick_recovery`).
//!
//! Unlike in Ceph, only so many are under way at once, because each takes memory here and on the other members. The rest
//! follow in the order in which they were asked for. Pulls and pushes are counted apart, so that a replica that takes
//! nothing does not hold up reads.

use std::collections::{BTreeSet, VecDeque};

use types::HObject;

use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Pull,
    Push,
}

/// Objects that wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct AwaitedQueue {
    /// By [`Direction`].
    queues: [VecDeque<HObject>; 2],
    queued: BTreeSet<HObject>,
}

impl AwaitedQueue {
    pub fn push(&mut self, direction: Direction, soid: &HObject) {
        if self.queued.insert(soid.clone()) {
            self.queues[direction as usize].push_back(soid.clone());
        }
    }

    /// The next object in a direction that `has_room`.
    pub fn pop(&mut self, has_room: impl Fn(Direction) -> bool) -> Option<HObject> {
        let is_due = |direction: &Direction| !self.queues[*direction as usize].is_empty() && has_room(*direction);
        let direction = [Direction::Pull, Direction::Push].into_iter().find(is_due)?;
        self.queues[direction as usize].pop_front().inspect(|soid| _ = self.queued.remove(soid))
    }
}

impl Primary {
    /// A client waits for this object.
    pub(crate) fn recover_soon(&mut self, pg: &mut PgCopy, env: &mut Env, soid: &HObject) {
        let direction = if pg.missing.contains(&pg.head_first(soid)) { Direction::Pull } else { Direction::Push };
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
        while let Some(soid) = self.recovery.next_awaited(env.cfg) {
            self.recover_now(pg, env, &soid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_object_is_queued_once_and_pushes_do_not_hold_up_pulls() {
        let mut queue = AwaitedQueue::default();
        for (direction, name) in [(Direction::Push, "a"), (Direction::Pull, "c"), (Direction::Pull, "b")].repeat(2) {
            queue.push(direction, &HObject { oid: name.into(), ..HObject::default() });
        }
        let pulls = std::iter::from_fn(|| queue.pop(|direction| direction == Direction::Pull));
        assert_eq!(pulls.map(|soid| soid.oid.to_string()).collect::<Vec<_>>(), ["c", "b"]);
    }
}
