//! Monitors agree: there is one leader per term, committed entries are identical everywhere and never lost, and map
//! epochs never decrease and have the same contents everywhere.

use std::collections::BTreeMap;

use quorum::{Index, MemberId, Payload, Role, Term};
use sorted::SortedMap;
use types::Epoch;

use super::Invariant;
use crate::world::{HostId, World};

#[derive(Debug, Default)]
pub(super) struct Monitors {
    leaders: SortedMap<Term, MemberId>,
    /// Term and checksum of each committed entry.
    committed: SortedMap<Index, (Term, u64)>,
    /// How far the log of each incarnation has been checked.
    checked: BTreeMap<(HostId, u32), Index>,
    maps: BTreeMap<Epoch, u64>,
    newest: BTreeMap<(HostId, u32), Epoch>,
}

/// Not a crc32c: encoded maps end with their own, so all of the same length would have the same.
fn hash(bytes: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(bytes)
}

fn sum(payload: &Payload) -> u64 {
    match payload {
        Payload::Noop => 1,
        Payload::Data(data) => hash(data),
        Payload::Members(members) => hash(&members.iter().flat_map(|id| id.to_le_bytes()).collect::<Vec<_>>()),
    }
}

impl Invariant for Monitors {
    fn check(&mut self, world: &World) {
        for (host, mon) in world.mons() {
            let (name, raft, incarnation) = (mon.name(), mon.raft(), world.incarnation(host));
            if raft.role() == Role::Leader {
                let leader = *self.leaders.entry(raft.term()).or_insert(raft.me());
                assert_eq!(leader, raft.me(), "mon.{name} is a second leader in term {}", raft.term());
            }
            let checked = self.checked.entry((host, incarnation)).or_default();
            let commit = raft.committed_index();
            for index in (*checked + 1).max(raft.first_index())..=commit {
                let entry = raft.entry(index).expect("a log has no gaps");
                let seen = (entry.term, sum(&entry.payload));
                let known = *self.committed.entry(index).or_insert(seen);
                assert_eq!(known, seen, "mon.{name} committed a different entry {index}");
            }
            assert!(*checked <= commit, "mon.{name} committed up to {checked}, and now to {commit}");
            *checked = commit;
            let map = mon.osdmap();
            let newest = self.newest.entry((host, incarnation)).or_default();
            assert!(*newest <= map.epoch, "mon.{name} went back from map {newest} to {}", map.epoch);
            if *newest < map.epoch {
                *newest = map.epoch;
                let seen = hash(&map.encode_canonical());
                let known = *self.maps.entry(map.epoch).or_insert(seen);
                assert_eq!(known, seen, "mon.{name} has a different map {}", map.epoch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use osdmap::OsdMap;

    use super::*;

    #[test]
    fn maps_of_the_same_length_are_told_apart() {
        let [one, other] = [1, 2].map(|flags| {
            let mut map = OsdMap::default();
            map.flags = flags;
            map.encode_canonical()
        });
        assert_eq!(one.len(), other.len());
        assert_ne!(hash(&one), hash(&other));
    }
}
