//! Backfill as a value: it walks along the lists of all copies at once, decides what is next, and knows how far the
//! targets are. It reads and sends nothing; the primary carries out what it decides.
//!
//! Invariants:
//! - `last_started` only grows, and so does each target's `last_backfill`, which follows it.
//! - All objects up to `last_started` that exist are in no list any more; those in `in_flight` are not on
//!   all targets yet.
//! - What is past and not in flight waits in `passed` until all before it is there as well: then
//!   `last_backfill` moves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, LogEntry, ObjectStatSum, OsdId, PgInfo};

use crate::injected_bugs::{self, Bug};
use crate::log::PgLog;

/// How many objects the walk may be ahead of the first one that is on its way.
const PASSED_MAX: usize = 10_000;
/// How many objects are done, or bytes, before a target is told to remember how far it is. A target that
/// restarts is compared, not copied, from there on: little is lost with what it was not told.
const TOLD_OBJECTS: usize = 32;
const TOLD_BYTES: i64 = 64 << 20;

/// `BackfillInterval`: the objects of one copy from `begin` up to, not including, `end`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Interval {
    /// Of the primary's: it is true as of this entry of the log.
    pub version: EVersion,
    pub begin: HObject,
    pub end: HObject,
    pub objects: BTreeMap<HObject, EVersion>,
}

impl Interval {
    /// Nothing is known from here on.
    fn at(begin: HObject) -> Self {
        Self { version: EVersion::ZERO, end: begin.clone(), begin, objects: BTreeMap::new() }
    }

    /// All of it is used up, and there is more to list.
    fn wants_more(&self) -> bool {
        self.objects.is_empty() && !self.end.is_max()
    }

    fn is_used_up(&self) -> bool {
        self.objects.is_empty() && self.end.is_max()
    }

    fn trim(&mut self) {
        self.begin = self.objects.keys().next().unwrap_or(&self.end).clone();
    }

    fn pop_front(&mut self) -> Option<(HObject, EVersion)> {
        let first = self.objects.pop_first();
        self.trim();
        first
    }

    /// Drops what is not later than `soid`.
    fn trim_to(&mut self, soid: &HObject) {
        self.trim();
        while !self.objects.is_empty() && self.begin <= *soid {
            self.pop_front();
        }
    }

    /// Follows the log from where the list was true. Entries that it knows already change nothing.
    fn follow(&mut self, log: &PgLog) {
        for e in log.after(self.version).filter(|e| !e.is_error() && e.soid >= self.begin && e.soid < self.end) {
            if e.is_delete() {
                self.objects.remove(&e.soid);
            } else {
                self.objects.insert(e.soid.clone(), e.version);
            }
        }
        self.version = log.head;
    }
}

/// What is to be done next.
#[derive(Debug, PartialEq)]
pub(super) enum Next {
    /// List our objects from here on.
    List(HObject),
    /// Ask [`Backfill::scanning`] for more of their lists.
    Ask,
    /// No target should have this object any more; these have it.
    Remove(HObject, Vec<(OsdId, EVersion)>),
    /// An object of ours that these targets lack, or have in this other version; perhaps none.
    Copy { soid: HObject, version: EVersion, lacking: Vec<(OsdId, EVersion)> },
    /// Nothing is left to compare.
    End,
}

/// How much further all targets are.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// Objects that all targets have now, and what each adds to their sums.
    pub passed: BTreeMap<HObject, ObjectStatSum>,
    /// The new `last_backfill`, if it moves.
    pub reached: Option<HObject>,
    /// It is time that the targets note it.
    pub tell: bool,
}

/// An object that a target was told to remove.
#[derive(Debug)]
pub(super) struct Removal {
    pub soid: HObject,
    /// The version that the target had.
    pub version: EVersion,
    /// A write has created it again since. That removes it from the target first.
    pub is_back: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Backfill {
    /// The lists are set up.
    begun: bool,
    /// Up to here the targets follow what is written.
    last_started: HObject,
    ours: Interval,
    theirs: SortedMap<OsdId, Interval>,
    /// Targets that are listing their objects.
    scanning: SortedSet<OsdId>,
    in_flight: BTreeSet<HObject>,
    /// Those of them that hold a read lock on their head: all but clones that were unfound.
    locking: BTreeSet<HObject>,
    /// What moves on with `last_backfill`, and how the sums of the targets grow then.
    passed: BTreeMap<HObject, ObjectStatSum>,
    /// Told that they have everything, and not yet answered.
    finishing: SortedSet<OsdId>,
    /// What each target was told to remove since it last answered.
    removed: SortedMap<OsdId, Vec<Removal>>,
    /// Objects and bytes since the targets were last told how far they are.
    untold: (usize, i64),
    /// The head of an object that is being written, and is to be pushed next: new writes wait.
    awaited: Option<HObject>,
    /// It is free now.
    awaited_is_free: bool,
    /// Its writes go on at this time if backfill has not had its turn by then.
    pub give_way_at: Option<Duration>,
    /// How often that has happened, and to which head. Not counted beyond a push or a pause.
    pub(super) missed_turns: u32,
    last_awaited: Option<HObject>,
}

impl Backfill {
    // --- what others want to know

    /// Up to here the targets follow what is written.
    pub fn last_started(&self) -> &HObject {
        &self.last_started
    }

    /// What is known of each copy.
    pub fn lists(&self) -> (&Interval, &SortedMap<OsdId, Interval>) {
        (&self.ours, &self.theirs)
    }

    /// Targets that are listing their objects.
    pub fn scanning(&self) -> &SortedSet<OsdId> {
        &self.scanning
    }

    pub fn is_in_flight(&self, soid: &HObject) -> bool {
        self.in_flight.contains(soid)
    }

    pub fn in_flight(&self) -> impl Iterator<Item = &HObject> {
        self.in_flight.iter()
    }

    /// Nothing is on its way, and no target has to answer that it has everything.
    pub(super) fn is_settled(&self) -> bool {
        self.finishing.is_empty() && self.in_flight.is_empty()
    }

    /// Whether all objects on their way have been come to.
    pub fn is_in_order(&self) -> bool {
        self.in_flight.last().is_none_or(|o| *o <= self.last_started)
    }

    // --- the walk

    /// Sets the lists up, once in an interval. `targets` have everything up to these objects.
    pub(super) fn begin(&mut self, targets: impl Iterator<Item = (OsdId, HObject)>) {
        if !self.begun {
            self.begun = true;
            self.theirs = targets.map(|(osd, done)| (osd, Interval::at(done))).collect();
            self.last_started = self.earliest();
            self.ours = Interval::at(self.last_started.clone());
        }
    }

    /// Where the target that is least far is.
    fn earliest(&self) -> HObject {
        self.theirs.values().map(|i| &i.begin).min().cloned().unwrap_or_else(HObject::max)
    }

    /// Whether the log reaches back to when our list was made.
    pub(super) fn can_follow(&self, log: &PgLog) -> bool {
        self.ours.version >= log.tail
    }

    /// Brings our list up to the newest write. False if it [cannot](Self::can_follow).
    pub(super) fn follow_log(&mut self, log: &PgLog) -> bool {
        self.ours.begin = self.last_started.clone();
        let reaches = self.can_follow(log);
        if reaches {
            self.ours.follow(log);
        }
        reaches
    }

    /// Takes a new list of our objects, true as of its version.
    pub(super) fn take_ours(&mut self, list: Interval, log: &PgLog) {
        self.ours = list;
        self.ours.follow(log);
        // The object at which it was to begin may have been deleted since, and must then be removed from the targets.
        self.ours.trim();
    }

    /// Drops from the lists what has been dealt with.
    pub(super) fn skip_done(&mut self, infos: &SortedMap<OsdId, PgInfo>) {
        let from = &self.last_started;
        self.ours.trim_to(from);
        for (osd, list) in &mut self.theirs {
            list.trim_to(infos.get(osd).map_or(from, |i| (&i.last_backfill).max(from)));
        }
    }

    /// Decides what is next. An object to remove has then been dealt with; one to copy has when
    /// [`Self::pass`] is called.
    pub(super) fn next(&mut self, infos: &SortedMap<OsdId, PgInfo>) -> Next {
        let earliest = self.earliest();
        if self.ours.wants_more() && self.ours.begin <= earliest {
            return Next::List(self.ours.end.clone());
        }
        let used_up = self.theirs.iter().filter(|(_, l)| l.wants_more() && l.begin <= self.ours.begin);
        self.scanning.extend(used_up.map(|(osd, _)| *osd));
        if !self.scanning.is_empty() {
            return Next::Ask;
        }
        if earliest < self.ours.begin {
            let holders = self.theirs.iter_mut().filter(|(_, l)| l.begin == earliest);
            let holders = holders.filter_map(|(osd, l)| Some((*osd, l.pop_front()?.1))).collect();
            // The next write to its head, which is still ahead, may make such a clone. The targets would only log that.
            if !earliest.is_snap() {
                self.passed.entry(earliest.clone()).or_default();
                self.last_started = earliest.clone();
            }
            return Next::Remove(earliest, holders);
        }
        let Some((soid, version)) = self.ours.objects.first_key_value() else { return Next::End };
        let lacks = |osd: &OsdId, list: &Interval| match list.objects.first_key_value() {
            // A copy whose info cannot be read has no version.
            Some((theirs, at)) if theirs == soid => {
                (at != version || at.is_zero()) && !injected_bugs::has(Bug::StaleBackfill)
            }
            _ => infos.get(osd).is_some_and(|i| *soid > i.last_backfill),
        };
        let have = |list: &Interval| list.objects.get(soid).copied().unwrap_or_default();
        let lacking = self.theirs.iter().filter(|(osd, list)| lacks(osd, list));
        let lacking = lacking.map(|(osd, list)| (*osd, have(list))).collect();
        Next::Copy { soid: soid.clone(), version: *version, lacking }
    }

    /// Whether the walk must wait for a slow object, because everything after that stays in memory until it has arrived.
    pub(super) fn is_far_ahead(&self) -> bool {
        self.passed.len() >= PASSED_MAX && !self.in_flight.is_empty()
    }

    /// An object goes to the targets; from now on they follow what is written to it.
    pub(super) fn send(&mut self, soid: &HObject) {
        (self.awaited, self.missed_turns) = (None, 0);
        self.in_flight.insert(soid.clone());
        self.locking.insert(soid.clone());
        self.last_started = soid.clone();
    }

    /// The first object of our list is dealt with; it adds `sum` to what a target has.
    pub(super) fn pass(&mut self, soid: HObject, sum: ObjectStatSum) {
        self.ours.pop_front();
        for list in self.theirs.values_mut().filter(|l| l.objects.keys().next() == Some(&soid)) {
            list.pop_front();
        }
        self.passed.insert(soid.clone(), sum);
        self.last_started = soid;
    }

    /// An object that all targets will have soon was written.
    pub(super) fn wrote(&mut self, soid: &HObject, delta: &ObjectStatSum) {
        if *soid <= self.last_started {
            *self.passed.entry(soid.clone()).or_default() += delta;
        }
    }

    // --- what targets answer

    /// A target answers the question for its list from `begin` on. False if that is not what it was asked last.
    pub(super) fn answered(&mut self, osd: OsdId, begin: &HObject) -> bool {
        // A question that was repeated has two answers, and the second one may come after the next question. An answer to
        // what was asked before backfill was stopped is as good.
        let is_last = self.theirs.get(&osd).is_some_and(|known| known.end == *begin);
        let answers = is_last && self.scanning.remove(&osd);
        if answers {
            // What was sent before the question has arrived.
            self.removed.remove(&osd);
        }
        answers
    }

    /// The next piece of a target's list.
    pub(super) fn take_theirs(&mut self, osd: OsdId, list: Interval) {
        self.theirs.insert(osd, list);
    }

    /// All targets have an object that was sent, or have given up on it. False if it is no object of ours.
    pub(super) fn arrived(&mut self, soid: &HObject) -> bool {
        self.in_flight.remove(soid)
    }

    /// Whether an object on its way still held the lock on its head, which the caller releases.
    pub(super) fn take_lock(&mut self, soid: &HObject) -> bool {
        self.locking.remove(soid)
    }

    /// A target is told that it has everything, and has to answer.
    pub(super) fn finish(&mut self, osd: OsdId) {
        self.finishing.insert(osd);
    }

    /// A target has noted that it has everything. Whether it was the last.
    pub(super) fn finished(&mut self, osd: OsdId) -> bool {
        self.finishing.remove(&osd) && self.finishing.is_empty()
    }

    pub(super) fn is_finishing(&self, osd: OsdId) -> bool {
        self.finishing.contains(&osd)
    }

    pub(super) fn any_finishing(&self) -> bool {
        !self.finishing.is_empty()
    }

    /// A target is told to remove objects.
    pub(super) fn note_removed(&mut self, osd: OsdId, objects: &[(HObject, EVersion)]) {
        let removals = objects.iter().cloned().map(|(soid, version)| Removal { soid, version, is_back: false });
        self.removed.entry(osd).or_default().extend(removals);
    }

    /// A write is logged. Neither the log nor the store could tell later: one may be trimmed, and the other unreadable.
    pub fn note_entry(&mut self, entry: &LogEntry) {
        for removal in self.removed.values_mut().flatten().filter(|r| r.soid == entry.soid && !entry.is_error()) {
            removal.is_back = !entry.is_delete();
        }
    }

    /// What a target may not have heard that it should remove.
    pub(super) fn removed(&self, osd: OsdId) -> &[Removal] {
        self.removed.get(&osd).map_or(&[], Vec::as_slice)
    }

    /// Whether a target may still have an object that it was told to remove.
    pub fn may_still_have(&self, osd: OsdId, soid: &HObject) -> bool {
        self.removed(osd).iter().any(|removal| removal.soid == *soid)
    }

    // --- progress

    /// Moves on to the first object that is still on its way. Only who has just followed the log may say that
    /// nothing is left.
    pub(super) fn advance(&mut self, may_finish: bool) -> Progress {
        if !self.begun {
            return Progress::default();
        }
        // How far a target certainly is.
        let position = self.theirs.values().map(|i| &i.begin).chain([&self.ours.begin]).min();
        let next = self.in_flight.first().or(position).cloned().unwrap_or_else(HObject::max);
        // Not into the middle of a family: the clone may turn out to be divergent, and be made again by a write to its head.
        let last_clone = self.passed.range(..&next).next_back().filter(|(soid, _)| soid.is_snap() && !next.is_max());
        let next = last_clone.map(|(clone, _)| clone.with_snap(0)).unwrap_or(next);
        let later = self.passed.split_off(&next);
        let passed = std::mem::replace(&mut self.passed, later);
        let mut reached = passed.keys().next_back().cloned();
        let all_compared = self.ours.is_used_up() && self.theirs.values().all(Interval::is_used_up);
        let nothing_left =
            all_compared && self.passed.is_empty() && self.in_flight.is_empty() && self.scanning.is_empty();
        let finished = may_finish && nothing_left && !self.last_started.is_max();
        if finished {
            self.last_started = HObject::max();
            reached = Some(HObject::max());
        }
        self.untold.0 += passed.len();
        self.untold.1 += passed.values().map(|sum| sum.num_bytes).sum::<i64>();
        let tell = finished || self.untold.0 >= TOLD_OBJECTS || self.untold.1 >= TOLD_BYTES;
        if tell {
            self.untold = (0, 0);
        }
        Progress { passed, reached, tell }
    }

    // --- beside clients

    /// The object that is next is being written: new writes to it wait, so that its turn comes.
    pub(super) fn wait_for(&mut self, head: HObject) {
        if self.last_awaited.replace(head.clone()).as_ref() != Some(&head) {
            self.missed_turns = 0;
        }
        self.awaited = Some(head);
    }

    /// Whether a write must wait so that backfill gets at the object.
    pub fn is_awaited(&self, head: &HObject) -> bool {
        self.awaited.as_ref() == Some(head)
    }

    /// Nobody is at an object any more.
    pub(super) fn freed(&mut self, head: &HObject) {
        self.awaited_is_free |= self.is_awaited(head);
    }

    /// Whether the object that is next has become free.
    pub(super) fn take_free(&mut self) -> bool {
        std::mem::take(&mut self.awaited_is_free)
    }

    /// Limits how long its writes wait for the next turn, which may come after pauses or other PGs' recovery. The limit
    /// doubles with each missed turn, or an object that is written all the time would never be sent.
    pub(super) fn await_turn(&mut self, now: Duration) {
        const FIRST_LIMIT: Duration = Duration::from_millis(50);
        self.give_way_at.get_or_insert(now + FIRST_LIMIT * 2_u32.saturating_pow(self.missed_turns));
    }

    /// Writes need not wait any more; gives the object for which some may.
    pub(super) fn give_way(&mut self) -> Option<HObject> {
        self.give_way_at = None;
        self.awaited.take()
    }

    /// Slots are given back; what is on its way still arrives.
    pub(super) fn pause(&mut self) {
        self.scanning.clear();
        self.missed_turns = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: OsdId = 2;

    fn object(name: &str) -> HObject {
        HObject { oid: name.into(), pool: 1, ..HObject::default() }
    }

    fn list(objects: &[(&str, u64)]) -> Interval {
        let objects = objects.iter().map(|(name, v)| (object(name), EVersion::new(1, *v))).collect();
        Interval { version: EVersion::ZERO, begin: HObject::min(), end: HObject::max(), objects }
    }

    /// The target's answer.
    fn listed(b: &mut Backfill, list: Interval) -> bool {
        let answers = b.answered(TARGET, &list.begin);
        if answers {
            b.take_theirs(TARGET, list);
        }
        answers
    }

    /// What backfill does with two lists, one object after the other.
    fn decisions(ours: &[(&str, u64)], theirs: &[(&str, u64)]) -> Vec<String> {
        let infos = SortedMap::from([(TARGET, PgInfo { last_backfill: HObject::min(), ..PgInfo::default() })]);
        let mut b = Backfill::default();
        b.begin([(TARGET, HObject::min())].into_iter());
        assert_eq!(b.next(&infos), Next::List(HObject::min()));
        b.take_ours(list(ours), &PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new()));
        assert_eq!(b.next(&infos), Next::Ask);
        assert!(listed(&mut b, list(theirs)));
        b.skip_done(&infos);
        let mut said = Vec::new();
        loop {
            match b.next(&infos) {
                Next::Remove(soid, from) => said.push(format!("remove {} from {}", soid.oid, from.len())),
                Next::Copy { soid, lacking, .. } => {
                    if !lacking.is_empty() {
                        said.push(format!("copy {}", soid.oid));
                    }
                    b.pass(soid, ObjectStatSum::default());
                }
                Next::End => break,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(b.advance(true).reached, Some(HObject::max()));
        said
    }

    #[test]
    fn the_walk_does_not_get_far_ahead_of_a_slow_object() {
        let mut b = Backfill::default();
        b.send(&object("slow"));
        for n in 0..PASSED_MAX {
            assert!(!b.is_far_ahead());
            b.pass(object(&format!("small{n}")), ObjectStatSum::default());
        }
        assert!(b.is_far_ahead());
        b.arrived(&object("slow"));
        assert!(!b.is_far_ahead());
    }

    #[test]
    fn what_differs_is_copied_what_only_a_target_has_is_removed_and_what_is_equal_stays() {
        let said = decisions(&[("a", 1), ("b", 2), ("d", 4)], &[("a", 1), ("b", 1), ("c", 3)]);
        assert_eq!(said, ["copy b", "remove c from 1", "copy d"]);
        assert!(decisions(&[("a", 1)], &[("a", 1)]).is_empty());
    }

    #[test]
    fn an_object_that_was_deleted_after_it_had_ended_a_page_is_removed() {
        let mut b = Backfill::default();
        b.begin([(TARGET, HObject::min())].into_iter());
        b.take_theirs(TARGET, list(&[("e", 1), ("w", 1)]));
        b.skip_done(&SortedMap::new());
        let page = Interval { begin: object("e"), ..list(&[("w", 1)]) };
        b.take_ours(page, &PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new()));
        assert_eq!(b.next(&SortedMap::new()), Next::Remove(object("e"), vec![(TARGET, EVersion::new(1, 1))]));
    }

    #[test]
    fn a_second_answer_to_an_earlier_question_does_not_count_for_the_next_one() {
        let mut b = Backfill::default();
        b.begin([(TARGET, HObject::min())].into_iter());
        b.take_ours(list(&[("z", 1)]), &PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new()));
        let infos = SortedMap::new();
        assert_eq!(b.next(&infos), Next::Ask);
        let first = Interval { end: object("b"), ..list(&[("a", 1)]) };
        assert!(listed(&mut b, first.clone()));
        b.skip_done(&infos);
        let Next::Remove(soid, _) = b.next(&infos) else { panic!("the target has an object that we lack") };
        b.note_removed(TARGET, &[(soid.clone(), EVersion::new(1, 1))]);
        assert_eq!(b.next(&infos), Next::Ask);
        assert!(!listed(&mut b, first));
        assert!(b.may_still_have(TARGET, &soid));
        assert!(listed(&mut b, Interval { begin: object("b"), ..list(&[("z", 1)]) }));
        assert!(b.removed(TARGET).is_empty());
    }

    #[test]
    fn missed_turns_delay_only_the_writes_to_their_object_and_only_until_a_pause() {
        let wait_ms = |b: &mut Backfill, name| {
            b.wait_for(object(name));
            b.await_turn(Duration::ZERO);
            let limit = b.give_way_at.unwrap().as_millis();
            b.missed_turns += 1;
            b.give_way();
            limit
        };
        let mut b = Backfill::default();
        assert_eq!(["a", "a", "a", "b", "b"].map(|name| wait_ms(&mut b, name)), [50, 100, 200, 50, 100]);
        b.pause();
        assert_eq!(wait_ms(&mut b, "b"), 50);
    }

    #[test]
    fn targets_are_no_further_than_the_first_object_on_its_way() {
        let mut b = Backfill::default();
        b.begin([(TARGET, HObject::min())].into_iter());
        b.take_ours(list(&[("a", 1), ("b", 2)]), &PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new()));
        b.theirs.insert(TARGET, list(&[]));
        b.skip_done(&SortedMap::new());
        for name in ["a", "b"] {
            b.send(&object(name));
            b.pass(object(name), ObjectStatSum::default());
        }
        assert!(b.arrived(&object("b")));
        assert_eq!(b.advance(true).reached, None);
        assert!(b.arrived(&object("a")));
        assert_eq!(b.advance(false).reached, Some(object("b")));
    }
}
