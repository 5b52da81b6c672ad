//! Decides which copies of an object are good, and what a repair must do.
//!
//! Unlike Ceph, which prefers the primary's copy unless it has an error, this needs evidence for a copy, in this order:
//!
//! 1. A copy is bad if it cannot be read, if its info does not decode, or if its size, data or omap contradicts its info.
//! 2. The newest log entry for the object has its version, or says that it was deleted. A copy with another version missed
//!    a write.
//! 3. If all remaining copies are equal, they are good.
//! 4. Otherwise, of the copies with the newest version, those that form a majority of all members are good.
//! 5. Otherwise those with the newest version whose data and omap are confirmed by digests, if they are equal.
//!
//! The result must not destroy a copy that may be more valuable: a damaged copy of a later write, or a larger number of
//! equal copies that only contradict their info.
//!
//! If this does not decide, an operator must: see [`Verdict::Undecided`].

use types::scrub_result::shard_error as se;
use types::{EVersion, LogEntry, OsdId};

use super::candidate::Candidate;

/// The newest log entry for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Logged {
    /// There is none: its last write has been trimmed.
    Nothing,
    Write(EVersion),
    Delete(EVersion),
}

impl Logged {
    pub fn of(entry: &LogEntry) -> Self {
        if entry.is_delete() { Self::Delete(entry.version) } else { Self::Write(entry.version) }
    }
}

/// What must happen to the copies of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The copies are equal.
    Consistent,
    /// Replace the bad copies by good ones.
    Replace { good: Vec<OsdId>, bad: Vec<OsdId>, version: EVersion },
    /// The object was deleted: remove these copies.
    Remove { bad: Vec<OsdId>, version: EVersion },
    /// Nothing can be done without an operator, for this reason.
    Undecided(&'static str),
}

/// Returns the verdict, and the copies that are good, if that is known. `absent` are the members without a copy. No write
/// was later than `last_update` when the members read their copies.
pub(super) fn judge(
    copies: &[Candidate],
    absent: &[OsdId],
    logged: Logged,
    last_update: EVersion,
) -> (Verdict, Vec<OsdId>) {
    let undecided = |why| (Verdict::Undecided(why), Vec::new());
    let members = copies.len() + absent.len();
    let holders = || copies.iter().map(|c| c.osd).collect::<Vec<_>>();
    if let Logged::Delete(version) = logged {
        return (Verdict::Remove { bad: holders(), version }, Vec::new());
    }
    let mut good: Vec<&Candidate> = copies.iter().filter(|c| c.is_valid()).collect();
    if good.iter().any(|c| c.version() <= last_update) {
        // An info with a later version is corrupt, because there was no such write.
        good.retain(|c| c.version() <= last_update);
    }
    if let Logged::Write(v) = logged
        && good.iter().any(|c| c.version() != v)
    {
        let all_equal = good.len() == members && good.iter().all(|c| c.equals(good[0]));
        good.retain(|c| c.version() == v);
        if good.is_empty() && !all_equal {
            // An older copy must not replace a damaged copy of the last write, which may be recoverable.
            return undecided("no good copy has the last write in the log");
        }
        if good.is_empty() {
            return (Verdict::Consistent, holders());
        }
    }
    if good.is_empty() {
        return undecided(match copies.first() {
            Some(c) if copies.iter().all(|o| o.errors == 0 && o.equals(c)) && absent.is_empty() => {
                "all copies are equal, but contradict their object info"
            }
            _ => "there is no good copy",
        });
    }
    let Some(chosen) = choose(&good, members) else {
        return undecided("good copies differ, and nothing shows which is right");
    };
    if logged == Logged::Nothing && absent.len() > chosen.len() {
        return undecided("most OSDs lack the object, and the log does not show whether it was deleted");
    }
    if let Some(why) = more_valuable(copies, &chosen, last_update) {
        return undecided(why);
    }
    let version = chosen[0].version();
    let good: Vec<OsdId> = chosen.iter().map(|c| c.osd).collect();
    let mut bad: Vec<OsdId> = holders().into_iter().filter(|o| !good.contains(o)).collect();
    bad.extend(absent);
    if bad.is_empty() {
        return (Verdict::Consistent, good);
    }
    (Verdict::Replace { good: good.clone(), bad, version }, good)
}

/// Chooses among valid copies, as steps 3 to 5 of the file's documentation say.
fn choose<'a, 'b>(valid: &[&'a Candidate<'b>], members: usize) -> Option<Vec<&'a Candidate<'b>>> {
    let equal_to = |c: &Candidate| valid.iter().copied().filter(|o| o.equals(c)).collect::<Vec<_>>();
    let first = equal_to(valid[0]);
    if first.len() == valid.len() {
        return Some(first);
    }
    // A copy that missed the last writes is valid as well, so a majority of older copies means nothing.
    let newest = valid.iter().map(|c| c.version()).max();
    let newest = || valid.iter().copied().filter(|c| Some(c.version()) == newest);
    if let Some(majority) = newest().map(equal_to).find(|equal| equal.len() * 2 > members) {
        return Some(majority);
    }
    // Digests do not cover attributes, so they count only where there is no majority.
    let proven: Vec<&Candidate> = newest().filter(|c| c.proven).collect();
    let one = proven.first()?;
    proven.iter().all(|c| c.equals(one)).then(|| equal_to(one))
}

/// Why the chosen copies must not replace the invalid ones.
fn more_valuable(copies: &[Candidate], chosen: &[&Candidate], last_update: EVersion) -> Option<&'static str> {
    let version = chosen[0].version();
    let invalid = copies.iter().filter(|c| !c.is_valid() && c.oi.is_some() && c.version() <= last_update);
    if invalid.clone().any(|c| c.version() > version) {
        return Some("a damaged copy is newer than the good ones");
    }
    // This happens if an OSD lost the object and then was the primary for a write to it: that created the object there, but
    // changed the existing copies on the others. Its digest then proves nothing against copies that are longer.
    let proven = chosen.iter().any(|c| c.proven);
    let invalid = invalid.filter(|c| !proven || c.o.size > chosen[0].o.size);
    let readable = invalid.filter(|c| c.version() == version && c.errors & !se::OBJ_SIZE_INFO_MISMATCH == 0);
    let outnumbered = readable.clone().any(|c| readable.clone().filter(|o| o.equals(c)).count() > chosen.len());
    outnumbered.then_some("more copies agree with each other than with their object info")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use types::{HObject, ObjectInfo, ScrubObject, SnapSet, object_flag};

    use super::super::candidate::info_in;
    use super::*;
    use crate::object::{OI_ATTR, SS_ATTR};

    /// The PG's last write.
    const LAST_UPDATE: EVersion = EVersion { epoch: 3, version: 100 };

    /// Changes the info of a copy.
    fn with_info(o: &ScrubObject, change: impl FnOnce(&mut ObjectInfo)) -> ScrubObject {
        let mut oi = info_in(&o.attrs).expect("it has one");
        change(&mut oi);
        let mut o = o.clone();
        o.attrs.insert(OI_ATTR.into(), denc::to_bytes(&oi, u64::MAX));
        o
    }

    /// A copy whose info has a digest of the data, but not of the omap.
    fn with_omap() -> ScrubObject {
        let o = ScrubObject {
            digest_present: true,
            omap_digest_present: true,
            omap_digest: 7,
            object_omap_keys: 2,
            ..copy_at(2, false)
        };
        with_info(&o, |oi| {
            oi.set_flag(object_flag::DATA_DIGEST | object_flag::OMAP);
            oi.data_digest = o.digest;
        })
    }

    fn copy_at(version: u64, read_error: bool) -> ScrubObject {
        let soid = HObject { oid: "a".into(), pool: 1, snap: types::SNAP_HEAD, ..HObject::default() };
        let oi = ObjectInfo { soid, version: EVersion { epoch: 3, version }, size: 0, ..ObjectInfo::default() };
        let attrs = [
            (OI_ATTR.into(), denc::to_bytes(&oi, u64::MAX)),
            (SS_ATTR.into(), denc::to_bytes(&SnapSet::default(), u64::MAX)),
        ];
        ScrubObject { size: 0, attrs: attrs.into_iter().collect(), read_error, ..ScrubObject::default() }
    }

    /// The verdict on an object whose last write in the log is 3'2.
    fn verdict<const N: usize>(copies: [ScrubObject; N]) -> Verdict {
        let oi = info_in(&copies[0].attrs).expect("it has one");
        let copies: Vec<Candidate> =
            copies.iter().enumerate().map(|(i, o)| Candidate::new(i as OsdId, &oi.soid, o)).collect();
        judge(&copies, &[], Logged::Write(EVersion { epoch: 3, version: 2 }), LAST_UPDATE).0
    }

    #[test]
    fn a_copy_that_missed_the_last_write_does_not_replace_an_unreadable_one() {
        assert_matches!(verdict([copy_at(2, true), copy_at(1, false)]), Verdict::Undecided(_));
        assert_matches!(verdict([copy_at(2, false), copy_at(1, false)]), Verdict::Replace { .. });
        assert_eq!(verdict([copy_at(2, false), copy_at(2, false)]), Verdict::Consistent);
    }

    #[test]
    fn a_copy_that_lost_its_omap_is_not_confirmed_by_its_data_digest() {
        let good = with_omap();
        let lost = ScrubObject { omap_digest: u32::MAX, object_omap_keys: 0, ..good.clone() };
        let expected = Verdict::Replace { good: vec![1, 2], bad: vec![0], version: EVersion { epoch: 3, version: 2 } };
        assert_eq!(verdict([lost.clone(), good.clone(), good.clone()]), expected);
        assert_matches!(verdict([lost, good]), Verdict::Undecided(_));
    }

    #[test]
    fn a_confirmed_copy_outweighs_one_other_but_not_two_equal_ones() {
        let two = with_omap();
        let one = with_info(&two, |oi| {
            oi.set_flag(object_flag::OMAP_DIGEST);
            oi.omap_digest = 7;
        });
        let (good, bad, version) = (vec![0], vec![1], EVersion { epoch: 3, version: 2 });
        assert_eq!(verdict([one.clone(), two.clone()]), Verdict::Replace { good, bad, version });
        let (good, bad) = (vec![1, 2], vec![0]);
        assert_eq!(verdict([one, two.clone(), two]), Verdict::Replace { good, bad, version });
    }

    /// The verdict on an object without a log entry.
    fn unlogged<const N: usize>(copies: [ScrubObject; N]) -> Verdict {
        let oi = info_in(&copies[0].attrs).expect("it has one");
        let copies: Vec<Candidate> =
            copies.iter().enumerate().map(|(i, o)| Candidate::new(i as OsdId, &oi.soid, o)).collect();
        judge(&copies, &[], Logged::Nothing, LAST_UPDATE).0
    }

    #[test]
    fn two_older_copies_do_not_replace_a_newer_one_without_a_log_entry() {
        let (newer, older) = (copy_at(2, false), copy_at(1, false));
        assert_matches!(unlogged([newer, older.clone(), older]), Verdict::Undecided(_));
    }

    #[test]
    fn an_older_copy_does_not_replace_an_unreadable_newer_one_without_a_log_entry() {
        assert_matches!(unlogged([copy_at(2, true), copy_at(1, false)]), Verdict::Undecided(_));
        assert_matches!(unlogged([copy_at(1, true), copy_at(2, false)]), Verdict::Replace { .. });
    }

    #[test]
    fn an_info_with_an_impossible_version_is_not_the_newest() {
        let right = copy_at(2, false);
        let wrong = ScrubObject { digest_present: true, omap_digest_present: true, ..copy_at(2000, false) };
        let wrong = with_info(&wrong, |oi| oi.set_data_digest(wrong.digest));
        let expected = Verdict::Replace { good: vec![0], bad: vec![1], version: EVersion { epoch: 3, version: 2 } };
        assert_eq!(unlogged([right, wrong]), expected);
    }

    #[test]
    fn a_copy_recreated_by_a_write_does_not_replace_two_complete_ones() {
        let recreated = copy_at(2, false);
        let complete = ScrubObject { size: 9, ..recreated.clone() };
        assert_matches!(verdict([recreated.clone(), complete.clone(), complete.clone()]), Verdict::Undecided(_));
        let (good, bad, version) = (vec![0, 2], vec![1], EVersion { epoch: 3, version: 2 });
        assert_eq!(verdict([recreated.clone(), complete, recreated]), Verdict::Replace { good, bad, version });
    }
}
