//! Sending OSDMaps.

use std::collections::BTreeMap;

use bytes::Bytes;
use sorted::SortedMap;
use types::{Epoch, IntervalSet, PoolId, Uuid};

use crate::payload::{Paxos, message};

/// `MOSDMap`: encoded maps and incrementals by epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDMap {
    pub fsid: Uuid,
    pub incremental_maps: BTreeMap<Epoch, Bytes>,
    pub maps: BTreeMap<Epoch, Bytes>,
    /// The range of maps that exist, so that the receiver knows what it can request.
    pub oldest_map: Epoch,
    pub newest_map: Epoch,
    /// Snapshots that were removed in skipped epochs. No longer used.
    pub gap_removed_snaps: SortedMap<PoolId, IntervalSet>,
}
message!(MOSDMap = 41, v 4 / 3;
    old 2, fsid, incremental_maps, maps, oldest_map, newest_map, since 4 gap_removed_snaps);

impl MOSDMap {
    pub fn first(&self) -> Option<Epoch> {
        self.maps.keys().next().into_iter().chain(self.incremental_maps.keys().next()).min().copied()
    }

    /// The size of its maps and incrementals.
    pub fn bytes(&self) -> u64 {
        self.maps.values().chain(self.incremental_maps.values()).map(|map| map.len() as u64).sum()
    }

    pub fn last(&self) -> Option<Epoch> {
        self.maps.keys().next_back().into_iter().chain(self.incremental_maps.keys().next_back()).max().copied()
    }
}

/// `MMonGetOSDMap`: requests ranges of full and incremental maps from a monitor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MMonGetOSDMap {
    pub paxos: Paxos,
    pub full_first: Epoch,
    pub full_last: Epoch,
    pub inc_first: Epoch,
    pub inc_last: Epoch,
}
message!(MMonGetOSDMap = 6, v 1 / 1; paxos, full_first, full_last, inc_first, inc_last);

/// `MMonGetPurgedSnaps`: requests the snapshots that were purged in epochs `start..last`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MMonGetPurgedSnaps {
    pub paxos: Paxos,
    pub start: Epoch,
    pub last: Epoch,
}
message!(MMonGetPurgedSnaps = 76, v 1 / 1; paxos, start, last);

/// `MMonGetPurgedSnapsReply`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MMonGetPurgedSnapsReply {
    pub paxos: Paxos,
    pub start: Epoch,
    pub last: Epoch,
    pub purged_snaps: BTreeMap<Epoch, SortedMap<PoolId, IntervalSet>>,
}
message!(MMonGetPurgedSnapsReply = 77, v 1 / 1, prio PRIO_HIGH; paxos, start, last, purged_snaps);
