//! The findings of the last scrub, for clients (`SCRUBLS`; Ceph: `Scrub::Store`). As in Ceph, they are discarded when the
//! interval ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use denc::{Encode, to_bytes};
use sorted::SortedMap;
use types::errno::{EAGAIN, EINVAL, ENOENT};
use types::{
    Epoch, HObject, InconsistentObject, InconsistentSnapset, OsdId, SNAP_HEAD, ScrubLsArg, ScrubLsResult,
    ScrubObjectId, object_error, shard_error,
};

use crate::object::SS_ATTR;
use crate::snap_map::push_escaped;

/// The most findings that are stored. Further ones are only counted and logged.
const FINDINGS_MAX: usize = 10_000;
/// The same for their size. Each has all attributes of all copies, and snapsets can be large.
const BYTES_MAX: usize = 16 << 20;
/// A sick disk makes hundreds of PGs inconsistent. Once all PGs of an OSD have [`BYTES_MAX`], each stores only this much.
const BYTES_MIN: usize = 64 << 10;

/// Sorts in Ceph's order: by snapshot as text, then name, locator and namespace, escaped as in its keys.
type Key = (String, Vec<u8>);

#[derive(Debug, Default)]
pub struct Results {
    objects: List,
    snapsets: List,
    /// For the listed objects, the OSDs whose copies can be read, but are wrong.
    wrong_copies: BTreeMap<Key, Vec<OsdId>>,
    /// The heads, listed or not, of which more may be wrong than data or omap.
    doubtful_heads: BTreeSet<Key>,
    /// There are more of them than [`FINDINGS_MAX`].
    omits_doubtful_heads: bool,
    /// The copies of clones differ that are not listed.
    pub omits_clones: bool,
}

/// Encoded findings of one kind.
#[derive(Debug, Default)]
struct List {
    findings: SortedMap<Key, Bytes>,
    /// Their size.
    bytes: usize,
    /// Some findings are not listed.
    is_truncated: bool,
}

impl List {
    /// `osd_bytes` is the size of the findings of all PGs of this OSD.
    fn add(&mut self, id: &ScrubObjectId, found: &impl Encode, osd_bytes: &mut usize) {
        let bytes_max = if *osd_bytes < BYTES_MAX { BYTES_MAX } else { BYTES_MIN };
        self.is_truncated |= self.findings.len() >= FINDINGS_MAX || self.bytes >= bytes_max;
        if !self.is_truncated {
            // The encoder's buffer can be twice as large.
            let raw = Bytes::copy_from_slice(&to_bytes(found, types::features::ALL));
            self.bytes += raw.len();
            *osd_bytes += raw.len();
            self.findings.insert(key(id), raw);
        }
    }

    fn remove(&mut self, key: &Key) {
        self.bytes -= self.findings.remove(key).map_or(0, |raw| raw.len());
    }
}

fn key(id: &ScrubObjectId) -> Key {
    let snap = if id.snap == SNAP_HEAD { "head".to_owned() } else { format!("{:x}", id.snap) };
    let mut key = Vec::new();
    for part in [&id.name, &id.locator, &id.nspace] {
        key.push(b'.');
        push_escaped(&mut key, part);
    }
    (snap, key)
}

fn has_same_snapset(found: &InconsistentObject) -> bool {
    let mut snapsets = found.shards.values().map(|shard| shard.attrs.get(SS_ATTR.as_bytes()));
    found.errors & !object_error::DEEP == 0
        && found.union_errors & !shard_error::DEEP == 0
        && snapsets.next().flatten().is_some_and(|first| snapsets.all(|other| other == Some(first)))
}

impl Results {
    /// `osd_bytes` is the sum of [`Self::bytes`] over all PGs of this OSD.
    pub fn add_object(&mut self, found: &InconsistentObject, osd_bytes: &mut usize) {
        self.objects.add(&found.object, found, osd_bytes);
        self.omits_clones |= self.objects.is_truncated && found.object.snap != SNAP_HEAD;
        if !has_same_snapset(found) {
            self.doubt(&found.object);
        }
    }

    /// Records the wrong copies of the object that was added last.
    pub fn add_wrong_copies(&mut self, soid: &HObject, osds: Vec<OsdId>) {
        if !self.objects.is_truncated && !osds.is_empty() {
            self.wrong_copies.insert(key(&soid.into()), osds);
        }
    }

    pub fn lists_as_wrong(&self, soid: &HObject, osd: OsdId) -> bool {
        self.wrong_copies.get(&key(&soid.into())).is_some_and(|osds| osds.contains(&osd))
    }

    pub fn add_snapset(&mut self, found: &InconsistentSnapset, osd_bytes: &mut usize) {
        self.snapsets.add(&found.object, found, osd_bytes);
        self.doubt(&found.object);
    }

    fn doubt(&mut self, id: &ScrubObjectId) {
        if id.snap != SNAP_HEAD {
            return;
        }
        self.omits_doubtful_heads |= self.doubtful_heads.len() >= FINDINGS_MAX;
        if !self.omits_doubtful_heads {
            self.doubtful_heads.insert(key(id));
        }
    }

    /// Whether nothing is wrong with a head's snapset, or no longer.
    pub fn clears_snapset(&self, head: &HObject) -> bool {
        !self.omits_doubtful_heads && !self.doubtful_heads.contains(&key(&head.into()))
    }

    /// The object has been repaired.
    pub fn remove(&mut self, soid: &HObject) {
        let key = key(&soid.into());
        self.objects.remove(&key);
        self.snapsets.remove(&key);
        self.wrong_copies.remove(&key);
        self.doubtful_heads.remove(&key);
    }

    /// The size of the findings.
    pub fn bytes(&self) -> usize {
        self.objects.bytes + self.snapsets.bytes
    }

    pub fn objects(&self) -> impl Iterator<Item = InconsistentObject> {
        self.objects.findings.values().filter_map(|raw| denc::from_bytes(raw.clone()).ok())
    }

    pub fn snapsets(&self) -> impl Iterator<Item = InconsistentSnapset> {
        self.snapsets.findings.values().filter_map(|raw| denc::from_bytes(raw.clone()).ok())
    }
}

/// Answers `SCRUBLS`: result and data. `results` is `None` if there was no scrub in this interval.
pub fn list(results: Option<&Results>, interval: Epoch, indata: Bytes) -> (i32, Bytes) {
    let Ok(arg) = denc::Decoder::new(indata).get::<ScrubLsArg>() else { return (-EINVAL, Bytes::new()) };
    let mut answer = ScrubLsResult { interval, vals: Vec::new() };
    let result = match results {
        _ if arg.interval != 0 && arg.interval != interval => -EAGAIN,
        None => -ENOENT,
        Some(results) => {
            let all = if arg.snapsets { &results.snapsets } else { &results.objects };
            let start = match arg.start_after.name.is_empty() {
                true => Bound::Unbounded,
                false => Bound::Excluded(key(&arg.start_after)),
            };
            let after = all.findings.range((start, Bound::Unbounded));
            let max = usize::try_from(arg.max).unwrap_or(usize::MAX);
            answer.vals = after.take(max).map(|(_, v)| v.clone()).collect();
            0
        }
    };
    (result, to_bytes(&answer, types::features::ALL))
}

#[cfg(test)]
mod tests {
    use types::{PgShard, ScrubShard};

    use super::*;

    fn head(n: usize) -> HObject {
        HObject { oid: n.to_string().into(), snap: SNAP_HEAD, ..HObject::default() }
    }

    fn with_bad_snapsets(count: usize, size: usize, osd_bytes: &mut usize) -> Results {
        let mut results = Results::default();
        for n in 0..count {
            let (object, snapset) = ((&head(n)).into(), vec![0; size].into());
            results.add_snapset(&InconsistentSnapset { object, snapset, ..InconsistentSnapset::default() }, osd_bytes);
        }
        results
    }

    #[test]
    fn the_pgs_of_an_osd_share_the_limit_for_findings_and_each_lists_some() {
        let mut osd_bytes = 0;
        let all = [(); 3].map(|()| with_bad_snapsets(10, 1 << 20, &mut osd_bytes));
        assert_eq!(all.each_ref().map(|results| results.snapsets().count()), [10, 6, 1]);
        assert_eq!(all.iter().map(Results::bytes).sum::<usize>(), osd_bytes);
        assert_eq!([9, 10].map(|n| all[2].clears_snapset(&head(n))), [false, true], "listed or not");
    }

    #[test]
    fn with_too_many_doubtful_heads_none_is_cleared() {
        let clears = |count| with_bad_snapsets(count, 0, &mut 0).clears_snapset(&head(usize::MAX));
        assert_eq!([FINDINGS_MAX, FINDINGS_MAX + 1].map(clears), [true, false]);
    }

    #[test]
    fn bad_data_casts_no_doubt_on_a_snapset_that_all_copies_have() {
        let head = HObject { oid: "a".into(), snap: SNAP_HEAD, ..HObject::default() };
        let clears = |union_errors, snapsets: [&'static str; 2]| {
            let shard =
                |set: &'static str| ScrubShard { attrs: [(SS_ATTR.into(), set.into())].into(), ..Default::default() };
            let shards = (0..).map(PgShard::from).zip(snapsets.map(shard)).collect();
            let mut results = Results::default();
            results.add_object(
                &InconsistentObject { object: (&head).into(), shards, union_errors, ..Default::default() },
                &mut 0,
            );
            results.clears_snapset(&head)
        };
        assert!(clears(shard_error::READ_ERROR, ["same", "same"]));
        assert!(!clears(shard_error::READ_ERROR, ["one", "other"]));
        assert!(!clears(shard_error::SNAPSET_CORRUPTED, ["same", "same"]));
    }
}
