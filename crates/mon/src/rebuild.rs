//! Rebuilds the state of the monitors from the maps of OSDs, after all monitors were lost.
//!
//! This recovers what is part of the OSD map: pools, CRUSH, the states of OSDs, the blocklist and snapshots. [`LOST`] lists
//! what only the monitors had.

use std::collections::{BTreeMap, BTreeSet};

use auth::{Keyring, Random};
use bytes::Bytes;
use denc::{from_bytes, to_bytes};
use os::{Coll, Transaction, TxOp};
use osdmap::{Incremental, OsdMap};
use quorum::MemberId;
use sorted::SortedMap;
use types::{EntityAddrVec, Epoch, MonFeatures, MonInfo, MonMap, UTime, Uuid, features};

use crate::change::Space;
use crate::keys::StoredEntity;
use crate::mkfs::first_keys;
use crate::state::{State, meta};

/// What cannot be recovered, for operators.
pub const LOST: &[&str] = &[
    "settings made with `ceph config set`; ceph.conf still applies",
    "config-keys",
    "keys and capabilities made with `ceph auth`; client.admin and the bootstrap clients get new keys",
    "the cluster log, health mutes, and the metadata of daemons (they report it again)",
    "which placement groups of new pools were not created yet; if one stays unknown, use `ceph osd force-create-pg`",
    "the other monitors; add them again",
];

/// OSD maps from the stores of OSDs, encoded.
#[derive(Debug, Clone, Default)]
pub struct Found {
    pub full: BTreeMap<Epoch, Bytes>,
    pub inc: BTreeMap<Epoch, Bytes>,
    /// The epochs of which an OSD has a full map or an incremental that cannot be read.
    pub unreadable: BTreeSet<Epoch>,
    /// The last epoch of which OSDs have different maps; 0 if there is none. Only later maps are used.
    pub disputed: Epoch,
}

/// Two OSDs have different maps under one epoch, so one of them has followed monitors that had lost maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    pub epoch: Epoch,
    /// When the map was made that had been found before, and when the other one.
    pub modified: [UTime; 2],
}

impl Fork {
    fn between((epoch, ours, theirs): (Epoch, &Bytes, &Bytes)) -> Option<Self> {
        // Versions may encode the same map differently.
        let modified = |map| Some(decode::<OsdMap>(epoch, map).ok()?.modified);
        let modified = (ours != theirs).then(|| Some([modified(ours)?, modified(theirs)?]))??;
        (modified[0] != modified[1]).then_some(Self { epoch, modified })
    }
}

impl Found {
    /// Adds the maps of another OSD. Old ones may differ, if the OSDs have followed the same monitors since: the first release
    /// let them do that.
    ///
    /// # Errors
    /// If the newest map that both have differs. Nothing is added then.
    pub fn add(&mut self, other: Self) -> Result<(), Fork> {
        let mut common =
            other.full.iter().rev().filter_map(|(epoch, theirs)| Some((*epoch, self.full.get(epoch)?, theirs)));
        if let Some(fork) = common.next().and_then(Fork::between) {
            return Err(fork);
        }
        self.disputed = self.disputed.max(common.find_map(Fork::between).map_or(0, |fork| fork.epoch));
        for (known, more) in [(&mut self.full, other.full), (&mut self.inc, other.inc)] {
            more.into_iter().for_each(|(epoch, map)| _ = known.entry(epoch).or_insert(map));
        }
        self.unreadable.extend(other.unreadable);
        Ok(())
    }

    /// With the unreadable maps that can be made from the others.
    fn completed(mut self) -> Self {
        for &epoch in &self.unreadable {
            let rebuilt =
                || osdmap::rebuild_full(epoch, |at| self.full.get(&at).cloned(), |at| self.inc.get(&at).cloned());
            let Some(full) = self.full.get(&epoch).cloned().or_else(rebuilt) else { continue };
            if !self.inc.contains_key(&epoch) {
                self.inc.extend(osdmap::incremental_with(full.clone()).map(|inc| (epoch, inc)));
            }
            self.full.insert(epoch, full);
        }
        self
    }
}

/// The identity of the new monitor.
#[derive(Debug, Clone)]
pub struct Identity {
    pub name: String,
    pub addrs: EntityAddrVec,
    pub fsid: Uuid,
    pub now: UTime,
    pub entropy: [u8; 32],
    /// Keys that are still known, such as those of `mon.` and `client.admin`. The others are generated.
    pub keyring: Keyring,
}

/// Why the state cannot be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    #[error("these stores have no OSD map")]
    NoMap,
    #[error("OSD map {epoch} belongs to cluster {found}, not to {wanted}")]
    OtherCluster { epoch: Epoch, found: Uuid, wanted: Uuid },
    #[error(
        "the newest OSD map, {0}, cannot be read on any of these OSDs: add one that has it, or leave out those where it is \
         damaged and never start them again"
    )]
    NewestUnreadable(Epoch),
    #[error("OSD map {epoch} cannot be decoded")]
    Decode {
        epoch: Epoch,
        #[source]
        source: denc::DecodeError,
    },
}

/// Returns the first and the last recovered epoch, and a transaction that writes the state to an empty store.
///
/// # Errors
/// See [`RebuildError`].
pub fn rebuild(found: &Found, who: &Identity) -> Result<((Epoch, Epoch), Transaction), RebuildError> {
    let found = found.clone().completed();
    let (&newest, full) = found.full.last_key_value().ok_or(RebuildError::NoMap)?;
    // The monitor would make other maps with the epochs that this OSD has already.
    if let Some(&epoch) = found.unreadable.last().filter(|epoch| **epoch > newest) {
        return Err(RebuildError::NewestUnreadable(epoch));
    }
    let map = decode::<OsdMap>(newest, full)?;
    if map.fsid != who.fsid {
        return Err(RebuildError::OtherCluster { epoch: newest, found: map.fsid, wanted: who.fsid });
    }
    // Go back until a map is missing: OSDs need all epochs without gaps.
    let mut first = newest;
    while first > found.disputed + 1 && found.inc.contains_key(&first) && found.full.contains_key(&(first - 1)) {
        decode::<Incremental>(first, &found.inc[&first])?;
        decode::<OsdMap>(first - 1, &found.full[&(first - 1)])?;
        first -= 1;
    }
    let mut txn = Transaction::new();
    txn.push(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
    let full = found.full.range(first..=newest).map(|(e, b)| (*e, b.clone()));
    let inc = found.inc.range(first + 1..=newest).map(|(e, b)| (*e, b.clone()));
    State::write_new(&mut txn, who.now, (first, newest), keys(who), full, inc);
    Ok(((first, newest), txn))
}

fn decode<T: denc::Decode>(epoch: Epoch, bytes: &Bytes) -> Result<T, RebuildError> {
    from_bytes(bytes.clone()).map_err(|source| RebuildError::Decode { epoch, source })
}

fn keys(who: &Identity) -> Vec<(Space, String, Bytes)> {
    let name = who.name.clone();
    let info = MonInfo { name: name.clone(), public_addrs: who.addrs.clone(), ..MonInfo::default() };
    let monmap = MonMap {
        epoch: 1,
        fsid: who.fsid,
        last_changed: who.now,
        created: who.now,
        persistent_features: MonFeatures::PACIFIC,
        mons: [(name.clone(), info)].into(),
        ranks: vec![name.clone()],
        min_mon_release: 16,
        election_strategy: 1,
        ..MonMap::default()
    };
    let members: SortedMap<String, MemberId> = [(name, 0)].into();
    let meta = |key: &str, value: Bytes| (Space::Meta, key.to_owned(), value);
    // Global ids that were assigned must not be used again, and it is unknown which those were. They start at 4100 and are
    // granted by ten thousand, so they are far below the time in seconds.
    let ids = u64::from(who.now.sec);
    let mut keys = vec![
        meta(meta::FSID, who.fsid.to_string().into()),
        meta(meta::MONMAP, to_bytes(&monmap, features::ALL)),
        meta(meta::MEMBERS, to_bytes(&members, 0)),
        meta(meta::GLOBAL_ID_MAX, to_bytes(&ids, 0)),
    ];
    let entities = first_keys(who.keyring.clone(), who.now, &mut Random::new(who.entropy));
    let entities = entities.0.into_iter();
    keys.extend(entities.map(|(entity, auth)| (Space::Auth, entity.to_string(), to_bytes(&StoredEntity(auth), 0))));
    keys
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use os::MemStore;

    fn who() -> Identity {
        Identity {
            name: "a".to_owned(),
            addrs: EntityAddrVec::default(),
            fsid: Uuid([7; 16]),
            now: UTime { sec: 1_795_000_000, nsec: 0 },
            entropy: [1; 32],
            keyring: Keyring::default(),
        }
    }

    /// Maps of epochs 1 to 3.
    fn found() -> Found {
        let options = osdmap::NewCluster { chooseleaf_type: 0, ..osdmap::NewCluster::default() };
        let mut map = OsdMap::new_cluster(who().fsid, who().now, &options).expect("a first map");
        let mut found = Found::default();
        found.full.insert(1, map.encode_canonical());
        for epoch in 2..=3 {
            let inc = Incremental::after(&map);
            map.apply(&inc).expect("it follows");
            found.inc.insert(epoch, to_bytes(&inc, features::ALL));
            found.full.insert(epoch, map.encode_canonical());
        }
        found
    }

    #[test]
    fn a_rebuilt_state_can_be_loaded() {
        let (epochs, txn) = rebuild(&found(), &who()).expect("it can be made");
        assert_eq!(epochs, (1, 3));
        let mut store = MemStore::default();
        store.apply(&txn).expect("it is written");
        let state = State::load(&store).expect("it is read");
        assert_eq!((state.osdmap.epoch, state.first_map, state.member), (3, 1, Some(0)));
        assert_eq!(state.value::<u64>(Space::Meta, meta::GLOBAL_ID_MAX), Some(1_795_000_000));
        assert!(state.get(Space::Auth, "client.admin").is_some());
    }

    #[test]
    fn maps_before_a_gap_are_left_out() {
        let mut maps = found();
        maps.inc.remove(&2);
        assert_eq!(rebuild(&maps, &who()).expect("it can be made").0, (2, 3));
        maps.full.clear();
        assert_eq!(rebuild(&maps, &who()), Err(RebuildError::NoMap));
    }

    #[test]
    fn maps_of_two_histories_are_not_mixed() {
        let (mut ours, mut theirs) = (found(), found());
        ours.full.remove(&3);
        let mut map: OsdMap = decode(2, &theirs.full[&2]).expect("a map");
        map.modified.sec += 1;
        theirs.full.insert(2, map.encode_canonical());
        assert_matches!(ours.add(theirs), Err(Fork { epoch: 2, .. }));
        assert_eq!(ours.full.len(), 2);
        assert_eq!((ours.add(found()), ours.full.len()), (Ok(()), 3));
    }

    #[test]
    fn maps_up_to_an_old_difference_are_left_out_if_later_ones_agree() {
        let (mut ours, mut theirs) = (found(), found());
        let mut map: OsdMap = decode(1, &theirs.full[&1]).expect("a map");
        map.modified.sec += 1;
        theirs.full.insert(1, map.encode_canonical());
        assert_eq!((ours.add(theirs), ours.add(found())), (Ok(()), Ok(())));
        assert_eq!(rebuild(&ours, &who()).map(|(epochs, _)| epochs), Ok((2, 3)));
    }

    #[test]
    fn another_cluster_s_maps_are_refused() {
        let other = Identity { fsid: Uuid([8; 16]), ..who() };
        assert_matches!(rebuild(&found(), &other), Err(RebuildError::OtherCluster { epoch: 3, .. }));
    }

    #[test]
    fn unreadable_maps_are_made_from_the_others_and_the_newest_is_never_left_out() {
        let mut found = Found { unreadable: [2, 3].into(), ..found() };
        found.inc.remove(&2);
        found.full.remove(&3);
        assert_eq!(rebuild(&found, &who()).map(|(epochs, _)| epochs), Ok((1, 3)));
        found.inc.remove(&3);
        assert_eq!(rebuild(&found, &who()).map(|(epochs, _)| epochs), Err(RebuildError::NewestUnreadable(3)));
    }
}
