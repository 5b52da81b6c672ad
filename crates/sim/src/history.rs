//! Records what clients did and saw, and checks that it is linearizable.
//!
//! For each object, the history contains every operation with its start, end and result. It is valid if the operations
//! can be ordered such that an operation which ended before another began comes first, and every result matches
//! [`crate::model`]. This implies that no acknowledged write is lost, no write is applied twice or partially, and no
//! read returns older data than an earlier one.
//!
//! A client's successful writes to an object must also take effect in the order in which it sent them, however many of
//! them are in flight: librados promises that, and a client that writes one place twice without waiting relies on it.
//! They must be answered in that order, too: librbd's cache asserts it.
//!
//! The outcome of an operation without a reply is *unknown*: it may take effect at any time after it began, or never.
//!
//! The number of possible orders is exponential, but four facts make the search fast:
//! - An operation that changes nothing (a read, an error) can be placed as soon as its result matches.
//! - The versions in the replies give the order of writes, which must be the order in which they took effect.
//! - A read reports the object's version, and every write raises it. That limits how many writes can precede the read.
//! - So only unknown operations need guessing. Fewer guesses are tried first, and combinations that lead to the same
//!   state of the object are tried only once.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use sorted::SortedMap;

use crate::model::{self, Action, Answer, Op, State};

/// Operations by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Successful writes.
    pub acked: u64,
    /// Writes that failed, because of a comparison or because the object did or did not exist.
    pub failed: u64,
    pub unknown: u64,
    pub reads: u64,
}

/// Identifies an operation in the history.
pub type OpId = usize;

#[derive(Debug)]
struct Event {
    op: Op,
    who: usize,
    began: u64,
    /// Time, result and version; `None` if unknown.
    ended: Option<(u64, Answer, u64)>,
    at: Duration,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub struct History {
    objects: SortedMap<String, Vec<OpId>>,
    events: Vec<Event>,
    clock: u64,
    pub counts: Counts,
}

impl History {
    pub fn begins(&mut self, at: Duration, who: usize, object: &str, op: Op) -> OpId {
        self.clock += 1;
        let id = self.events.len();
        self.objects.entry(object.to_owned()).or_default().push(id);
        self.events.push(Event { op, who, began: self.clock, ended: None, at });
        id
    }

    pub fn ends(&mut self, id: OpId, answer: Answer, version: u64) {
        self.clock += 1;
        let event = &mut self.events[id];
        match (&answer, model::is_write(&event.op)) {
            (Answer::Errno(_), true) => self.counts.failed += 1,
            (_, true) => self.counts.acked += 1,
            (_, false) => self.counts.reads += 1,
        }
        event.ended = Some((self.clock, answer, version));
    }

    pub fn objects(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    /// Checks the history of all objects.
    ///
    /// # Errors
    /// The first object whose history is invalid, with the longest valid order of operations.
    pub fn check(&self) -> Result<(), String> {
        for (object, ids) in &self.objects {
            let events: Vec<&Event> = ids.iter().map(|id| &self.events[*id]).collect();
            check_sent_order(&events).map_err(|why| format!("{object}: {why}"))?;
            Search::new(&events).run().map_err(|why| format!("{object}: {why}"))?;
        }
        Ok(())
    }
}

impl Event {
    /// The version that a successful write gave the object.
    fn version_written(&self) -> Option<u64> {
        match self.ended {
            Some((_, Answer::Ok, version)) => Some(version),
            _ => None,
        }
    }

    /// The version that a successful read of the head reported.
    fn version_read(&self) -> Option<u64> {
        match self.ended {
            Some((_, Answer::Read(..), version)) if self.op.contains(&Action::ReadAll) => Some(version),
            _ => None,
        }
    }
}

/// Checks that no write overtook an earlier one of the same client.
fn check_sent_order(events: &[&Event]) -> Result<(), String> {
    let mut newest: SortedMap<usize, (u64, u64, &Event)> = SortedMap::new();
    // Those that may use the last space do not wait behind others.
    for event in events.iter().copied().filter(|e| !e.op.contains(&Action::EvenIfFull)) {
        let Some((ended, Answer::Ok, version)) = event.ended else { continue };
        let (what, earlier) = match newest.insert(event.who, (version, ended, event)) {
            Some((before, _, earlier)) if version < before => ("overtook", earlier),
            Some((_, before, earlier)) if ended < before => ("was answered before", earlier),
            _ => continue,
        };
        return Err(format!("a write {what} an earlier one of its client:\n    {earlier}\n    {event}"));
    }
    Ok(())
}

/// The search gives up after this many steps, and considers the history invalid: a valid one needs few guesses between
/// two reads, but an invalid one may take all orders of its unknown writes.
const STEPS_MAX: usize = 200_000;

/// The search for a valid order of one object's operations.
struct Search<'a> {
    events: &'a [&'a Event],
    /// Successful writes by version.
    writes: Vec<usize>,
    /// Successful reads of the head by version.
    reads: Vec<usize>,
    /// The attempts to continue; the last one is the most promising. Each is kept as the step that leads to it, because
    /// thousands of copies of a large object would take gigabytes.
    open: SortedMap<Rank, (Rc<Attempt>, Step)>,
    /// How many attempts have been made.
    attempts: usize,
    seen: HashSet<(Vec<u64>, u64, u64)>,
    /// The longest valid order so far, for the error message.
    best: (usize, Vec<usize>, State),
}

/// An attempt is better if it explains more reads of the head, then if it guesses less, then if it is newer.
type Rank = (usize, Reverse<usize>, usize);

/// A write to place next, and the lowest version that the object has after it.
type Step = (usize, u64);

/// A partial order of operations.
#[derive(Clone, Default)]
struct Attempt {
    done: Vec<u64>,
    order: Vec<usize>,
    /// The number of successful writes in it.
    writes: usize,
    /// The number of successful reads of the head in it.
    reads: usize,
    /// The number of unknown operations in it.
    guesses: usize,
    /// The lowest version that the object can have after it.
    version: u64,
    /// All events before this one are in it, or unknown.
    first: usize,
    state: State,
}

impl Attempt {
    fn has(&self, n: usize) -> bool {
        self.done[n / 64] & 1 << (n % 64) != 0
    }

    fn put(&mut self, n: usize) {
        self.done[n / 64] |= 1 << (n % 64);
        self.order.push(n);
    }
}

impl<'a> Search<'a> {
    fn new(events: &'a [&'a Event]) -> Self {
        let sorted_by = |version: fn(&Event) -> Option<u64>| {
            let mut found: Vec<usize> = (0..events.len()).filter(|n| version(events[*n]).is_some()).collect();
            found.sort_by_key(|n| version(events[*n]));
            found
        };
        Self {
            events,
            writes: sorted_by(Event::version_written),
            reads: sorted_by(Event::version_read),
            open: SortedMap::new(),
            attempts: 0,
            seen: HashSet::new(),
            best: (0, Vec::new(), None),
        }
    }

    fn run(mut self) -> Result<(), String> {
        let mut attempt = Attempt { done: vec![0; self.events.len().div_ceil(64)], ..Attempt::default() };
        while !self.advance(&mut attempt) {
            if attempt.order.len() - attempt.guesses > self.best.0 {
                self.best = (attempt.order.len() - attempt.guesses, attempt.order.clone(), attempt.state.clone());
            }
            if self.attempts > STEPS_MAX {
                return Err(format!("the search gave up after {STEPS_MAX} steps; {}", self.report()));
            }
            let steps = self.steps_from(&mut attempt);
            let before = Rc::new(attempt);
            if steps.into_iter().any(|step| self.try_step(&before, step)) {
                break;
            }
            let next = self.open.pop_last().and_then(|(_, (before, step))| self.after(&before, step));
            attempt = next.ok_or_else(|| self.report())?;
        }
        Ok(())
    }

    /// Whether a step completes the order. It is remembered, unless it is impossible or an equivalent one is known.
    fn try_step(&mut self, before: &Rc<Attempt>, step: Step) -> bool {
        let Some(mut attempt) = self.after(before, step) else { return false };
        let is_complete = self.advance(&mut attempt);
        self.attempts += 1;
        let rank = (attempt.reads, Reverse(attempt.guesses), self.attempts);
        if self.seen.insert((attempt.done, model::digest_of(&attempt.state), attempt.version)) {
            self.open.insert(rank, (before.clone(), step));
        }
        is_complete
    }

    /// The earliest end of an operation that has not been placed. Operations that began later must come after it.
    fn horizon(&self, attempt: &mut Attempt) -> u64 {
        while self.events.get(attempt.first).is_some_and(|e| attempt.has(attempt.first) || e.ended.is_none()) {
            attempt.first += 1;
        }
        let mut horizon = u64::MAX;
        for (n, event) in self.events.iter().enumerate().skip(attempt.first) {
            if event.began > horizon {
                break;
            }
            if !attempt.has(n)
                && let Some((end, ..)) = event.ended
            {
                horizon = horizon.min(end);
            }
        }
        horizon
    }

    /// Places operations that change nothing and whose results match; returns whether all operations are placed.
    fn advance(&self, attempt: &mut Attempt) -> bool {
        loop {
            let horizon = self.horizon(attempt);
            if horizon == u64::MAX {
                return true;
            }
            let mut moved = false;
            for (n, event) in self.events.iter().enumerate().skip(attempt.first) {
                if event.began > horizon {
                    break;
                }
                let Some((_, answer, _)) = &event.ended else { continue };
                if attempt.has(n) || *answer == Answer::Ok {
                    continue;
                }
                if fits(answer, &model::apply(&attempt.state, &event.op).1) {
                    attempt.put(n);
                    attempt.reads += usize::from(event.version_read().is_some());
                    moved = true;
                }
            }
            if !moved {
                return false;
            }
        }
    }

    /// The possible next steps: the next write by version, or any unknown operation for which a version is left.
    fn steps_from(&self, attempt: &mut Attempt) -> Vec<Step> {
        let horizon = self.horizon(attempt);
        let write = self.writes.get(attempt.writes).and_then(|n| Some((*n, self.events[*n].version_written()?)));
        let read = self.reads.iter().find(|n| !attempt.has(**n)).and_then(|n| self.events[*n].version_read());
        let highest = read.into_iter().chain(write.map(|(_, version)| version)).min().unwrap_or(u64::MAX);
        let unknown = (0..self.events.len()).filter(|n| self.events[*n].ended.is_none() && !attempt.has(*n));
        let steps = unknown.map(|n| (n, attempt.version + 1)).chain(write);
        steps.filter(|(n, version)| self.events[*n].began <= horizon && *version <= highest).collect()
    }

    /// The attempt with one more write, unless that would fail or is a guess without effect.
    fn after(&self, attempt: &Attempt, (n, version): Step) -> Option<Attempt> {
        let is_guess = self.events[n].ended.is_none();
        let (state, answer) = model::apply(&attempt.state, &self.events[n].op);
        if answer != Answer::Ok || is_guess && state == attempt.state {
            return None;
        }
        let mut next = Attempt { state, version, ..attempt.clone() };
        next.put(n);
        *if is_guess { &mut next.guesses } else { &mut next.writes } += 1;
        Some(next)
    }

    fn report(&self) -> String {
        let (_, order, state) = &self.best;
        let mut text =
            String::from("no valid order of the operations explains their results. The longest possible one ends:\n");
        for n in order.iter().rev().take(12).rev() {
            text += &format!("    {}\n", self.line(*n));
        }
        let object = model::describe_all(state);
        text += &format!("  Then the object is {object}\n  and none of these can be next:\n");
        let done: HashSet<usize> = order.iter().copied().collect();
        let rest = (0..self.events.len()).filter(|n| !done.contains(n));
        for n in rest.take(12) {
            text += &format!("    {}\n", self.line(n));
        }
        text
    }

    fn line(&self, n: usize) -> String {
        self.events[n].to_string()
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ended = match &self.ended {
            Some((end, answer, version)) => format!("until {end}: {answer:?} version {version}"),
            None => "outcome unknown".to_owned(),
        };
        let mut op = format!("{:?}", self.op);
        if let Some((at, _)) = op.char_indices().nth(160) {
            op.truncate(at);
            op += "…";
        }
        write!(f, "{:.6} client {} {op} from {} {ended}", self.at.as_secs_f64(), self.who, self.began)
    }
}

/// Reads are compared by digest.
fn fits(seen: &Answer, expected: &Answer) -> bool {
    match (seen, expected) {
        (Answer::Read(a, _), Answer::Read(b, _)) => a == b,
        (seen, expected) => seen == expected,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const ZERO: Duration = Duration::ZERO;

    fn append(text: &'static str) -> Op {
        vec![Action::Append(Bytes::from_static(text.as_bytes()))]
    }

    fn sees(text: &str) -> Answer {
        let object = model::Object { data: text.as_bytes().to_vec(), ..Default::default() };
        model::apply(&Some(model::Family::from(object).into()), &vec![Action::ReadAll]).1
    }

    /// Records a read of the object, with a version that leaves room for any number of writes.
    fn read(h: &mut History, answer: Answer) {
        let id = h.begins(ZERO, 9, "o", vec![Action::ReadAll]);
        h.ends(id, answer, 1000);
    }

    /// A history with twelve appends of unknown outcome, whose orders are too many to try.
    fn with_many_unknown() -> History {
        let mut h = History::default();
        for text in ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "x", "y"] {
            h.begins(ZERO, 1, "o", append(text));
        }
        h
    }

    #[test]
    fn the_few_unknown_writes_that_happened_are_found_among_many() {
        for shown in ["0a", "a0", "5a2", "370a", "ya"] {
            let mut h = with_many_unknown();
            let id = h.begins(ZERO, 0, "o", append("a"));
            h.ends(id, Answer::Ok, 500);
            read(&mut h, sees(shown));
            assert_eq!(h.check(), Ok(()), "{shown}");
        }
    }

    #[test]
    fn a_read_may_precede_a_concurrent_write_and_follow_an_unknown_one() {
        let mut h = with_many_unknown();
        let (reading, writing) = (h.begins(ZERO, 0, "o", vec![Action::ReadAll]), h.begins(ZERO, 0, "o", append("a")));
        h.ends(reading, sees("4"), 15);
        h.ends(writing, Answer::Ok, 16);
        read(&mut h, sees("4a"));
        assert_eq!(h.check(), Ok(()));
    }

    #[test]
    fn a_read_whose_version_is_older_than_its_data_is_found() {
        let mut h = History::default();
        let id = h.begins(ZERO, 0, "o", append("a"));
        h.ends(id, Answer::Ok, 2);
        let id = h.begins(ZERO, 0, "o", vec![Action::ReadAll]);
        h.ends(id, sees("a"), 1);
        assert!(h.check().is_err());
    }

    #[test]
    fn an_unknown_write_may_happen_or_not_or_late() {
        for shown in [["", "", "b"], ["", "b", "b"], ["b", "b", "b"], ["", "", ""]] {
            let mut h = History::default();
            let id = h.begins(ZERO, 0, "o", vec![Action::Touch]);
            h.ends(id, Answer::Ok, 1);
            h.begins(ZERO, 0, "o", append("b"));
            shown.iter().for_each(|text| read(&mut h, sees(text)));
            assert_eq!(h.check(), Ok(()));
        }
    }

    #[test]
    fn a_lost_write_a_doubled_one_and_a_read_that_goes_back_are_found() {
        for shown in [vec!["a"], vec!["abb"], vec!["ab", "a"], vec!["ba"], vec![""]] {
            let mut h = History::default();
            for (n, text) in ["a", "b"].into_iter().enumerate() {
                let id = h.begins(ZERO, 0, "o", append(text));
                h.ends(id, Answer::Ok, n as u64 + 1);
            }
            shown.iter().for_each(|text| read(&mut h, sees(text)));
            assert!(h.check().is_err(), "{shown:?}");
        }
    }

    #[test]
    fn a_lost_write_is_found_among_more_unknown_ones_than_can_be_tried() {
        let mut h = with_many_unknown();
        let id = h.begins(ZERO, 0, "o", append("a"));
        h.ends(id, Answer::Ok, 1);
        read(&mut h, sees(""));
        assert!(h.check().is_err_and(|why| why.contains("gave up")));
    }

    #[test]
    fn versions_that_go_back_are_found() {
        let mut h = History::default();
        for (text, version) in [("a", 2), ("b", 1)] {
            let id = h.begins(ZERO, 0, "o", append(text));
            h.ends(id, Answer::Ok, version);
        }
        assert!(h.check().is_err());
    }

    #[test]
    fn concurrent_operations_may_come_in_either_order() {
        for shown in ["ab", "ba"] {
            let mut h = History::default();
            let (a, b) = (h.begins(ZERO, 0, "o", append("a")), h.begins(ZERO, 1, "o", append("b")));
            let (first, second) = if shown == "ab" { (1, 2) } else { (2, 1) };
            h.ends(b, Answer::Ok, second);
            h.ends(a, Answer::Ok, first);
            read(&mut h, sees(shown));
            assert_eq!(h.check(), Ok(()));
        }
    }

    #[test]
    fn a_write_that_overtakes_an_earlier_one_of_its_client_is_found() {
        for (second_client, is_valid) in [(0, false), (1, true)] {
            let mut h = History::default();
            let first = h.begins(ZERO, 0, "o", append("a"));
            let second = h.begins(ZERO, second_client, "o", append("b"));
            h.ends(second, Answer::Ok, 1);
            h.ends(first, Answer::Ok, 2);
            assert_eq!(h.check().is_ok(), is_valid);
        }
    }

    #[test]
    fn replies_in_the_wrong_order_are_found() {
        let mut h = History::default();
        let (first, second) = (h.begins(ZERO, 0, "o", append("a")), h.begins(ZERO, 0, "o", append("b")));
        h.ends(second, Answer::Ok, 2);
        h.ends(first, Answer::Ok, 1);
        assert!(h.check().is_err_and(|why| why.contains("was answered before")));
    }

    #[test]
    fn two_winners_of_one_comparison_are_found() {
        let mut h = History::default();
        let id = h.begins(ZERO, 0, "o", vec![Action::Touch]);
        h.ends(id, Answer::Ok, 1);
        for (version, value) in [(2, "1"), (3, "2")] {
            let op =
                vec![Action::Compare("n", Bytes::new()), Action::SetXattr("n", Bytes::from_static(value.as_bytes()))];
            let id = h.begins(ZERO, 0, "o", op);
            h.ends(id, Answer::Ok, version);
        }
        assert!(h.check().is_err());
    }
}
