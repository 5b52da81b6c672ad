//! A map from request ids to the versions of the entries or dups that record them.
//!
//! A primary has one item for each write in its logs, which would be a third of their memory. So the ids that clients usually
//! have are packed, without loss, and take half as much.

use foldhash::HashMap;
use types::{ENTITY_TYPE_CLIENT, EVersion, Epoch, OsdReqId, Version};

/// The bits that a [`PackedId`] has for the client's number, and for the request's.
const NUMBER_BITS: u32 = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(C, packed(4))]
struct PackedId {
    low: u64,
    high: u32,
}

impl PackedId {
    /// `None` if the id does not fit.
    fn of(id: &OsdReqId) -> Option<Self> {
        let client = id.name.num.cast_unsigned();
        let fits = id.name.kind == ENTITY_TYPE_CLIENT && id.inc == 0 && (client | id.tid) >> NUMBER_BITS == 0;
        let both = u128::from(client) << NUMBER_BITS | u128::from(id.tid);
        fits.then_some(Self { low: both as u64, high: (both >> u64::BITS) as u32 })
    }
}

/// An [`EVersion`] without padding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C, packed(4))]
struct PackedVersion {
    version: Version,
    epoch: Epoch,
}

/// See the file's documentation. It is never iterated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestIndex {
    packed: HashMap<PackedId, PackedVersion>,
    others: HashMap<OsdReqId, EVersion>,
}

impl RequestIndex {
    pub fn get(&self, id: &OsdReqId) -> Option<EVersion> {
        match PackedId::of(id) {
            Some(id) => self.packed.get(&id).map(|found| EVersion::new(found.epoch, found.version)),
            None => self.others.get(id).copied(),
        }
    }

    pub fn insert(&mut self, id: OsdReqId, version: EVersion) {
        match PackedId::of(&id) {
            Some(id) => _ = self.packed.insert(id, PackedVersion { version: version.version, epoch: version.epoch }),
            None => _ = self.others.insert(id, version),
        }
    }

    pub fn remove(&mut self, id: &OsdReqId) {
        match PackedId::of(id) {
            Some(id) => _ = self.packed.remove(&id),
            None => _ = self.others.remove(id),
        }
    }

    /// The size of its items. The capacity of the tables depends on the random seeds of their hashes.
    pub fn bytes(&self) -> usize {
        self.packed.len() * size_of::<(PackedId, PackedVersion)>()
            + self.others.len() * size_of::<(OsdReqId, EVersion)>()
    }
}

#[cfg(test)]
mod tests {
    use types::EntityName;

    use super::*;

    #[test]
    fn no_id_is_taken_for_another_whether_it_is_packed_or_not() {
        let numbers = [0, 1, 1 << 16, 1 << 32, 1 << 47, (1 << 48) - 1, 1 << 48, (1 << 48) + 1, u64::MAX];
        let names = numbers.map(|n| EntityName::client(n.cast_signed())).into_iter().chain([EntityName::osd(1)]);
        let of_name = |name| numbers.into_iter().flat_map(move |tid| [0, 1].map(|inc| OsdReqId { name, tid, inc }));
        let ids: Vec<OsdReqId> = names.flat_map(of_name).collect();
        let version = |i: usize| EVersion::new(Epoch::MAX - i as Epoch, Version::MAX - i as Version);
        let mut index = RequestIndex::default();
        for (i, id) in ids.iter().enumerate() {
            assert_eq!(index.get(id), None, "{id}");
            index.insert(*id, version(i));
        }
        for (i, id) in ids.iter().enumerate() {
            assert_eq!(index.get(id), Some(version(i)), "{id}");
            index.remove(id);
        }
        assert_eq!(index.bytes(), 0);
    }

    #[test]
    fn a_usual_request_takes_24_bytes() {
        let mut index = RequestIndex::default();
        index.insert(OsdReqId { name: EntityName::client(1 << 40), tid: 1 << 40, inc: 0 }, EVersion::MAX);
        assert_eq!(index.bytes(), 24);
    }
}
