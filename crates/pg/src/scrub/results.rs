//! The findings of the last scrub, for clients (`SCRUBLS`; Ceph: `Scrub::Store`). As in Ceph, they are discarded when the
//! interval ends.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use denc::{Encode, to_bytes};
use sorted::SortedMap;
use types::errno::{EAGAIN, EINVAL, ENOENT};
use types::{
    Epoch, HObject, InconsistentObject, InconsistentSnapset, SNAP_HEAD, ScrubLsArg, ScrubLsResult, ScrubObjectId,
    object_error, shard_error,
};

use crate::object::SS_ATTR;
use crate::snap_map::push_escaped;

/// The most findings that are stored. Further ones are only counted and logged.
const FINDINGS_MAX: usize = 10_000;
/// The same for their size. Each has all attributes of all copies, and snapsets can be large.
const BYTES_MAX: usize = 16 << 20;

/// Sorts in Ceph's order: by snapshot as text, then name, locator and namespace, escaped as in its keys.
type Key = (String, Vec<u8>);

#[derive(Debug, Default)]
pub struct Results {
    objects: List,
    snapsets: List,
    /// The listed heads whose copies all have the same snapset, and nothing wrong but their data or omap.
    heads_with_same_snapset: BTreeSet<Key>,
    /// The copies of clones differ that are not listed.
    pub omits_clones: bool,
}

/// Encoded findings of one kind.
#[derive(Debug, Default)]
struct List {
    findings: SortedMap<Key, Bytes>,
    /// The size of all that were added.
    bytes: usize,
    /// Some findings are not listed.
    is_truncated: bool,
}

impl List {
    fn add(&mut self, id: &ScrubObjectId, found: &impl Encode) {
        if self.findings.len() < FINDINGS_MAX && self.bytes < BYTES_MAX {
            let raw = to_bytes(found, types::features::ALL);
            self.bytes += raw.len();
            self.findings.insert(key(id), raw);
        } else {
            self.is_truncated = true;
        }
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
    pub fn add_object(&mut self, found: &InconsistentObject) {
        self.objects.add(&found.object, found);
        self.omits_clones |= self.objects.is_truncated && found.object.snap != SNAP_HEAD;
        if !self.objects.is_truncated && has_same_snapset(found) {
            self.heads_with_same_snapset.insert(key(&found.object));
        }
    }

    pub fn add_snapset(&mut self, found: &InconsistentSnapset) {
        self.snapsets.add(&found.object, found);
    }

    /// Whether nothing is wrong with a head's snapset, or no longer.
    pub fn clears_snapset(&self, head: &HObject) -> bool {
        let key = key(&head.into());
        let clears = |list: &List| !list.is_truncated && !list.findings.contains_key(&key);
        clears(&self.snapsets) && (clears(&self.objects) || self.heads_with_same_snapset.contains(&key))
    }

    /// The object has been repaired.
    pub fn remove(&mut self, soid: &HObject) {
        let key = key(&soid.into());
        self.objects.findings.remove(&key);
        self.snapsets.findings.remove(&key);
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

    #[test]
    fn large_findings_are_stored_up_to_a_limit_and_then_no_object_is_cleared() {
        let mut results = Results::default();
        let object = |n: usize| HObject { oid: n.to_string().into(), ..HObject::default() };
        for n in 0..20 {
            assert_eq!(results.clears_snapset(&object(99)), n <= 16);
            let (object, snapset) = ((&object(n)).into(), vec![0; 1 << 20].into());
            results.add_snapset(&InconsistentSnapset { object, snapset, ..InconsistentSnapset::default() });
        }
        assert_eq!(results.snapsets.findings.len(), 16);
    }

    #[test]
    fn bad_data_casts_no_doubt_on_a_snapset_that_all_copies_have() {
        let head = HObject { oid: "a".into(), snap: SNAP_HEAD, ..HObject::default() };
        let clears = |union_errors, snapsets: [&'static str; 2]| {
            let shard =
                |set: &'static str| ScrubShard { attrs: [(SS_ATTR.into(), set.into())].into(), ..Default::default() };
            let shards = (0..).map(PgShard::from).zip(snapsets.map(shard)).collect();
            let mut results = Results::default();
            results.add_object(&InconsistentObject {
                object: (&head).into(),
                shards,
                union_errors,
                ..Default::default()
            });
            results.clears_snapset(&head)
        };
        assert!(clears(shard_error::READ_ERROR, ["same", "same"]));
        assert!(!clears(shard_error::READ_ERROR, ["one", "other"]));
        assert!(!clears(shard_error::SNAPSET_CORRUPTED, ["same", "same"]));
    }
}
