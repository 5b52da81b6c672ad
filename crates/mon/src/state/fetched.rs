//! OSD maps that a monitor has fetched for a snapshot (see `map_fetch.rs`), before it installs that.
//!
//! They are stored under their final names. Every monitor has the same maps, so they do no harm if they are left behind,
//! and a restarted monitor continues with them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder, from_bytes};
use os::{Coll, ObjectRead, Transaction, TxOp};
use osdmap::{Incremental, OsdMap};
use types::Epoch;

use super::{CACHED_MAPS, FETCHED, LoadError, State, cache, full_object, inc_object, put_object};

/// The approximate maximum size of the maps that are sent at a time.
const PIECE_BYTES: usize = 1 << 20;
/// The maximum number of maps that are sent at a time: all of them are cached, so that they can be read at once.
const PIECE_MAPS: usize = CACHED_MAPS;

/// Maps in a row, those beyond the state's own ones.
#[derive(Debug)]
pub(super) struct Fetched {
    first: Epoch,
    newest: Arc<OsdMap>,
}

/// Which maps a monitor needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MapsWanted {
    /// The last one that it has, and its checksum.
    pub after: Epoch,
    pub crc: u32,
    /// The last one that it needs.
    pub until: Epoch,
}

/// Some of these maps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Maps {
    /// The oldest map that is kept, if `after` is no longer; else empty.
    pub full: Bytes,
    /// The incrementals that follow.
    pub incs: Vec<Bytes>,
}

impl State {
    /// Loads what [`Self::add_fetched`] has stored.
    pub(super) fn load_fetched(
        &mut self,
        store: &dyn ObjectRead,
        (first, last): (Epoch, Epoch),
    ) -> Result<(), LoadError> {
        if last > self.osdmap.epoch {
            self.fetched = Some(Fetched { first, newest: self.stored_map(store, last)? });
        }
        Ok(())
    }

    /// The maps that are stored without a gap, up to the newest.
    fn stored_maps(&self) -> RangeInclusive<Epoch> {
        let (first, last) = (self.first_map, self.osdmap.epoch);
        match self.fetched.as_ref().filter(|f| f.newest.epoch > last) {
            Some(f) if f.first <= last + 1 => first..=f.newest.epoch,
            Some(f) => f.first..=f.newest.epoch,
            None => first..=last,
        }
    }

    pub fn has_maps(&self, (first, last): (Epoch, Epoch)) -> bool {
        let stored = self.stored_maps();
        last == 0 || *stored.start() <= first && last <= *stored.end()
    }

    /// The request for the maps up to `until` that this monitor lacks.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn maps_wanted(&self, store: &dyn ObjectRead, until: Epoch) -> Result<MapsWanted, LoadError> {
        let after = *self.stored_maps().end();
        let full = if after == 0 { Bytes::new() } else { self.stored_full_map(store, after)? };
        Ok(MapsWanted { after, crc: OsdMap::crc_of_encoded(&full), until })
    }

    /// The first of the maps that another monitor needs. `None` if its maps are not those of this cluster's history.
    ///
    /// # Errors
    /// If the store cannot be read, or a map is missing.
    pub fn maps_for(&self, store: &dyn ObjectRead, wanted: MapsWanted) -> Result<Option<Maps>, LoadError> {
        let mut maps = Maps::default();
        let mut last = wanted.after;
        if last < self.first_map {
            last = self.first_map;
            maps.full = self.stored_full_map(store, last)?;
        } else if OsdMap::crc_of_encoded(&self.stored_full_map(store, last)?) != wanted.crc {
            return Ok(None);
        }
        let mut size = maps.full.len();
        while last < wanted.until && maps.incs.len() + 1 < PIECE_MAPS && size < PIECE_BYTES {
            last += 1;
            let inc = self.inc_for_monitor(store, last)?;
            size += inc.len();
            maps.incs.push(inc);
        }
        Ok(Some(maps))
    }

    /// Adds maps to those that were fetched, and to `txn`. Returns false if they do not follow those that are there, as when
    /// they have come twice; then nothing has changed.
    ///
    /// # Errors
    /// If they cannot be decoded or applied; then nothing has changed.
    pub fn add_fetched(&mut self, maps: Maps, txn: &mut Transaction) -> Result<bool, DecodeError> {
        let last = *self.stored_maps().end();
        let known = self.fetched.as_ref().filter(|f| f.newest.epoch == last);
        let mut added = Vec::new();
        let starts_over = !maps.full.is_empty();
        let (first, mut newest) = match known {
            _ if starts_over => {
                let map = from_bytes::<OsdMap>(maps.full.clone())?;
                if map.epoch <= last {
                    return Ok(false);
                }
                added.push((map.epoch, maps.full, None));
                (map.epoch, Arc::new(map))
            }
            Some(f) => (f.first, f.newest.clone()),
            None => (last + 1, self.osdmap.clone()),
        };
        for bytes in maps.incs {
            let inc = from_bytes::<Incremental>(bytes.clone())?;
            let mut map = OsdMap::clone(&newest);
            if inc.epoch != map.epoch + 1 {
                return Ok(false);
            }
            let invalid = |_| DecodeError::Invalid { what: "OSD map", value: inc.epoch.into() };
            map.apply(&inc).map_err(invalid)?;
            added.push((inc.epoch, map.encode_canonical(), Some(bytes)));
            newest = Arc::new(map);
        }
        if starts_over {
            // Nobody needs the earlier ones any more.
            self.delete_fetched(txn);
        }
        for (epoch, full, inc) in added {
            put_object(txn, full_object(epoch), full.clone());
            cache(&mut self.full, epoch, full);
            if let Some(inc) = inc {
                put_object(txn, inc_object(epoch), inc.clone());
                cache(&mut self.inc, epoch, inc);
            }
        }
        self.write_value(txn, FETCHED, &(first, newest.epoch));
        self.fetched = Some(Fetched { first, newest });
        Ok(true)
    }

    fn delete_fetched(&mut self, txn: &mut Transaction) {
        if let Some(f) = self.fetched.take() {
            delete_maps(f.first.max(self.osdmap.epoch + 1)..=f.newest.epoch, txn);
        }
    }

    /// Deletes all stored maps except for `kept`.
    pub(super) fn delete_maps_except(&self, kept: Option<RangeInclusive<Epoch>>, txn: &mut Transaction) {
        let fetched = self.fetched.as_ref().map(|f| f.first.max(self.osdmap.epoch + 1)..=f.newest.epoch);
        let all = (self.first_map..=self.osdmap.epoch).chain(fetched.into_iter().flatten());
        delete_maps(all.filter(|epoch| !kept.as_ref().is_some_and(|kept| kept.contains(epoch))), txn);
    }
}

fn delete_maps(epochs: impl Iterator<Item = Epoch>, txn: &mut Transaction) {
    for epoch in epochs {
        txn.push(TxOp::Remove { coll: Coll::Meta, oid: full_object(epoch) });
        txn.push(TxOp::Remove { coll: Coll::Meta, oid: inc_object(epoch) });
    }
}

impl Encode for MapsWanted {
    fn encode(&self, e: &mut Encoder) {
        [self.after, self.crc, self.until].into_iter().for_each(|v| e.u32(v));
    }
}

impl Decode for MapsWanted {
    const MIN_SIZE: usize = 12;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { after: d.u32()?, crc: d.u32()?, until: d.u32()? })
    }
}

impl Encode for Maps {
    fn encode(&self, e: &mut Encoder) {
        e.blob(&self.full);
        e.put(&self.incs);
    }
}

impl Decode for Maps {
    const MIN_SIZE: usize = 8;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { full: d.blob()?, incs: d.get()? })
    }
}

#[cfg(test)]
mod tests {
    use os::MemStore;
    use osdmap::NewCluster;
    use quorum::{Entry, Payload, Snapshot, SnapshotMeta};
    use types::{UTime, Uuid};

    use super::*;
    use crate::change::{Change, Proposal};

    /// A monitor's state with its store.
    struct Member(State, MemStore);

    impl Member {
        fn new() -> Self {
            let (mut store, mut txn) = (MemStore::default(), Transaction::new());
            txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
            store.apply(&txn).expect("the model store takes it");
            Self(State::default(), store)
        }

        fn apply(&mut self, change: Change) {
            let Self(state, store) = self;
            let data = denc::to_bytes(&Proposal { changes: vec![change], ..Proposal::default() }, 0);
            let entry = Entry { index: state.applied + 1, term: 1, payload: Payload::Data(data) };
            let mut txn = Transaction::new();
            state.apply(&entry, &mut txn);
            store.apply(&txn).expect("the model store takes it");
        }

        /// A cluster with the maps of epochs 1 to `last`.
        fn with_maps(last: Epoch) -> Self {
            let mut member = Self::new();
            let options = NewCluster { chooseleaf_type: 0, ..NewCluster::default() };
            let map = OsdMap::new_cluster(Uuid([7; 16]), UTime::ZERO, &options).expect("a first map");
            member.apply(Change::FirstOsdMap(map.encode_canonical()));
            member.continue_to(last, 0);
            member
        }

        /// `what` makes one history differ from another.
        fn continue_to(&mut self, last: Epoch, what: u32) {
            while self.0.osdmap.epoch < last {
                let mut inc = Incremental::after(&self.0.osdmap);
                inc.modified = UTime { sec: inc.epoch, nsec: what };
                let (_, _, bytes) = inc.seal(&self.0.osdmap).expect("it follows");
                self.apply(Change::OsdMapInc(bytes));
            }
        }

        /// Gets the maps for the leader's snapshot in pieces, until this one is stored; returns the epochs that were sent.
        fn fetch(&mut self, leader: &Self, pieces: usize) -> Vec<(Epoch, Epoch)> {
            let Self(state, store) = self;
            let (first, newest) = (leader.0.first_map, leader.0.osdmap.epoch);
            let mut sent = Vec::new();
            while !state.has_maps((first, newest)) && sent.len() < pieces {
                let wanted = state.maps_wanted(store, newest).expect("it has the last one");
                let maps = leader.0.maps_for(&leader.1, wanted).expect("it has them").expect("the same history");
                let mut txn = Transaction::new();
                assert_eq!(state.add_fetched(maps.clone(), &mut txn), Ok(true));
                assert_eq!(state.add_fetched(maps, &mut Transaction::new()), Ok(false), "it comes twice");
                store.apply(&txn).expect("the model store takes it");
                sent.push((wanted.after, *state.stored_maps().end()));
            }
            sent
        }

        fn install(&mut self, leader: &Self) {
            let data = leader.0.snapshot(&leader.1, false).expect("it can be made");
            assert_eq!(State::maps_needed(&data), Some((leader.0.first_map, leader.0.osdmap.epoch)));
            let meta = SnapshotMeta { index: leader.0.applied, term: 1, members: [0].into_iter().collect() };
            let mut txn = Transaction::new();
            self.0.install(&self.1, &Snapshot { meta, data }, &mut txn).expect("all maps are there");
            self.1.apply(&txn).expect("the model store takes it");
        }

        /// All maps in the store.
        fn maps(&self) -> Vec<(Epoch, Option<Bytes>, Option<Bytes>)> {
            let read = |oid| self.1.read(Coll::Meta, &oid, 0, u64::MAX).expect("the model store can be read");
            let all = (1..999).map(|epoch| (epoch, read(full_object(epoch)), read(inc_object(epoch))));
            all.filter(|(_, full, inc)| full.is_some() || inc.is_some()).collect()
        }

        fn restart(self) -> Self {
            Self(State::load(&self.1).expect("it loads"), self.1)
        }
    }

    #[test]
    fn an_empty_store_gets_all_maps_in_pieces_and_then_the_state() {
        let (leader, mut new) = (Member::with_maps(150), Member::new());
        assert_eq!(new.fetch(&leader, 99), [(0, 64), (64, 127), (127, 150)]);
        new.install(&leader);
        assert_eq!((new.0.osdmap.epoch, new.0.first_map, new.0.applied), (150, 1, leader.0.applied));
        assert_eq!(new.maps(), leader.maps());
        let new = new.restart();
        assert_eq!((new.0.osdmap.epoch, new.0.fetched.is_some()), (150, false));
    }

    #[test]
    fn only_missing_maps_are_fetched_and_a_restart_does_not_lose_them() {
        let mut leader = Member::with_maps(50);
        let mut late = Member::with_maps(50);
        leader.continue_to(200, 0);
        leader.apply(Change::TrimMaps(40));
        assert_eq!(late.fetch(&leader, 1), [(50, 113)]);
        let mut late = late.restart();
        assert_eq!(late.0.osdmap.epoch, 50, "the state is still the old one");
        assert_eq!(late.fetch(&leader, 99), [(113, 176), (176, 200)]);
        late.install(&leader);
        assert_eq!(late.maps(), leader.maps());
    }

    #[test]
    fn maps_that_the_leader_has_deleted_meanwhile_are_not_needed() {
        let mut leader = Member::with_maps(20);
        let mut late = Member::with_maps(20);
        leader.continue_to(300, 0);
        late.fetch(&leader, 1);
        leader.apply(Change::TrimMaps(290));
        assert_eq!(late.fetch(&leader, 99), [(83, 300)]);
        late.install(&leader);
        assert_eq!(late.maps().len(), 11);
        assert_eq!(late.maps()[1..], leader.maps()[1..]);
    }

    #[test]
    fn a_leader_with_unreadable_maps_starts_and_sends_the_right_ones() {
        let (mut leader, mut late) = (Member::with_maps(20), Member::with_maps(5));
        let full_maps = |member: &Member| member.maps().into_iter().map(|(_, full, _)| full).collect::<Vec<_>>();
        let expected = full_maps(&leader);
        for oid in [full_object(5), inc_object(10), full_object(20)] {
            leader.1.make_data_unreadable(Coll::Meta, &oid).expect("it is there");
        }
        let leader = leader.restart();
        late.fetch(&leader, 99);
        late.install(&leader);
        assert_eq!(full_maps(&late), expected);
    }

    #[test]
    fn a_monitor_with_another_history_gets_no_maps() {
        let (mut leader, mut other) = (Member::with_maps(20), Member::with_maps(20));
        leader.continue_to(40, 0);
        other.continue_to(30, 1);
        let wanted = other.0.maps_wanted(&other.1, 40).expect("it has maps");
        assert_eq!(leader.0.maps_for(&leader.1, wanted).expect("it can be read"), None);
    }

    #[test]
    fn a_snapshot_without_maps_is_as_large_however_many_there_are() {
        let size = |last| {
            let Member(state, store) = Member::with_maps(last);
            state.snapshot(&store, false).expect("it can be made").len()
        };
        assert_eq!(size(200), size(2));
    }
}
