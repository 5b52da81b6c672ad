//! What a scrub keeps of its findings until it ends. All objects of a PG may be bad, so that is limited.

use std::collections::BTreeSet;

use sorted::SortedMap;
use types::{HObject, OsdId};

use super::compare::Finding;
use super::later_writes::LaterWrites;
use super::repairs::Repair;
use super::verdict::Verdict;

/// The most undecided objects that are stored for an operator to decide.
const UNDECIDED_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct BadObjects {
    pub count: usize,
    /// How many of them are heads whose snapset is wrong as well.
    pub with_bad_snapset: usize,
    pub repairs: Vec<Repair>,
    /// How many more could be repaired.
    pub postponed: usize,
    /// How many cannot, by the reason.
    pub unrepairable: SortedMap<&'static str, usize>,
    pub undecided: Vec<Finding>,
    /// The heads of undecided clones that need a repair. Choosing a clone writes its head, and the info of a bad copy on the
    /// primary would then make the good ones look bad.
    pub damaged_heads: BTreeSet<HObject>,
    /// The OSDs with a copy that can be read, but is wrong.
    pub osds_with_wrong_copies: BTreeSet<OsdId>,
    /// For the objects in `repairs` and `undecided`.
    pub later_writes: LaterWrites,
}

impl BadObjects {
    /// Adds the findings of a chunk, which has whole families in their order. Once there are `repairs_max` repairs, those of
    /// further chunks are only counted.
    pub fn add(&mut self, chunk: Vec<Finding>, whoami: OsdId, bad_snapsets: &BTreeSet<HObject>, repairs_max: usize) {
        let has_room = self.repairs.len() < repairs_max;
        for finding in chunk {
            self.count += 1;
            self.with_bad_snapset += usize::from(bad_snapsets.contains(&finding.soid));
            self.osds_with_wrong_copies.extend(finding.wrong_copies());
            match finding.verdict {
                Verdict::Undecided(why) => {
                    *self.unrepairable.entry(why).or_default() += 1;
                    if self.undecided.len() < UNDECIDED_MAX {
                        self.later_writes.follow(&finding.soid, finding.last_update);
                        self.undecided.push(finding);
                    }
                }
                // For example, an object that is larger than allowed.
                Verdict::Consistent => *self.unrepairable.entry("the copies are equal").or_default() += 1,
                Verdict::Replace { .. } | Verdict::Remove { .. } => {
                    if self.undecided.last().is_some_and(|clone| clone.soid.head() == finding.soid) {
                        self.damaged_heads.insert(finding.soid.clone());
                    }
                    if has_room {
                        self.later_writes.follow(&finding.soid, finding.last_update);
                        self.repairs.extend(Repair::of(&finding, whoami));
                    } else {
                        self.postponed += 1;
                    }
                }
            }
        }
    }
}
