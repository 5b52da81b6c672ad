//! Tracks the progress of each op for `dump_ops_in_flight`, `dump_historic_ops` and related commands (Ceph: `OpTracker`,
//! `OpRequest`).
//!
//! An op carries its [`Trace`] from arrival to reply. Traces are reused to avoid allocations, and an op is described in
//! text only on request or when it enters the history. As in Ceph, the history has the slowest ops of the last
//! `osd_op_history_duration`, not the latest.

mod trace;

use std::time::Duration;

use node::Now;
use types::options::Config;

pub use trace::{ClientInfo, Event, OpReport, Trace};

use crate::client_load::ClientLoad;
use crate::op_counts::OpCounts;
use crate::perf_groups::PerfGroups;

/// The pool of traces, the history of finished ops, and the OSD's counters of ops.
#[derive(Debug)]
pub struct Tracker {
    #[expect(clippy::vec_box, reason = "ops hold a box, because they are moved often; this reuses the boxes")]
    free: Vec<Box<Trace>>,
    /// Sorted by arrival.
    history: Vec<OpReport>,
    /// The shortest duration in a full history: only slower ops are added.
    history_min: Duration,
    slow: Vec<OpReport>,
    enabled: bool,
    size: usize,
    duration: Duration,
    slow_size: usize,
    slow_threshold: Duration,
    /// The number of client ops that finished since [`Self::take_answered`] was last called, and their total duration.
    answered: (u64, Duration),
    counts: OpCounts,
    /// Copies of objects that recovery has restored, and their bytes.
    recovered: (u64, u64),
    /// Counts by groups of objects, which the manager can ask for.
    pub groups: PerfGroups,
    client_load: ClientLoad,
}

/// The most unused traces that are kept.
const FREE_MAX: usize = 1_024;

impl Tracker {
    pub fn new(cfg: &Config) -> Self {
        let mut tracker = Self {
            free: Vec::new(),
            history: Vec::new(),
            history_min: Duration::ZERO,
            slow: Vec::new(),
            enabled: true,
            size: 0,
            duration: Duration::ZERO,
            slow_size: 0,
            slow_threshold: Duration::ZERO,
            answered: (0, Duration::ZERO),
            counts: OpCounts::default(),
            recovered: (0, 0),
            groups: PerfGroups::default(),
            client_load: ClientLoad::default(),
        };
        tracker.configure(cfg);
        tracker
    }

    pub fn configure(&mut self, cfg: &Config) {
        self.enabled = cfg.bool("osd_enable_op_tracker");
        self.size = cfg.u64("osd_op_history_size") as usize;
        self.duration = cfg.secs("osd_op_history_duration");
        self.slow_size = cfg.u64("osd_op_history_slow_op_size") as usize;
        self.slow_threshold = cfg.secs("osd_op_history_slow_op_threshold");
        self.history_min = Duration::ZERO;
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Starts the trace of an op that arrived at `since` and now reaches its PG.
    pub fn begin(&mut self, since: Now, now: Now) -> Box<Trace> {
        let mut trace = self.free.pop().unwrap_or_default();
        trace.restart(since);
        trace.mark(since, Event::QueuedForPg);
        trace.mark(now, Event::ReachedPg);
        trace
    }

    /// A write was answered.
    pub fn answered(&mut self, now: Now, trace: &Trace) {
        self.answered.0 += 1;
        self.answered.1 += now.mono.saturating_sub(trace.initiated());
    }

    /// Counts an op that was answered. `kind`: whether it reads, and whether it writes.
    pub fn count(&mut self, now: Now, trace: &Trace, kind: (bool, bool), bytes_in: u64, bytes_out: u64) {
        self.counts.add(kind, trace.took(now.mono), bytes_in, bytes_out);
    }

    /// The memory that clients' ops use at the moment.
    pub fn client_load(&self) -> &ClientLoad {
        &self.client_load
    }

    pub fn counts(&self) -> &OpCounts {
        &self.counts
    }

    /// Recovery has restored a copy of an object.
    pub(crate) fn count_recovered(&mut self, bytes: u64) {
        self.recovered.0 += 1;
        self.recovered.1 += bytes;
    }

    /// The number of copies of objects that recovery has restored, and their bytes.
    pub fn recovered(&self) -> (u64, u64) {
        self.recovered
    }

    /// Resets the counters.
    pub fn forget_counts(&mut self) {
        self.recovered = (0, 0);
        self.counts = OpCounts::default();
    }

    /// The number of writes that were answered since the last call, and their total duration.
    pub fn take_answered(&mut self) -> (u64, Duration) {
        std::mem::take(&mut self.answered)
    }

    /// Moves the counts and the history of a shard's tracker here.
    pub fn take_from(&mut self, now: Now, shard: &mut Self) {
        self.counts.take_reads_from(&mut shard.counts);
        self.groups.take_from(&mut shard.groups);
        shard.slow.clear();
        for op in shard.history.drain(..) {
            self.add_to_history(now, op);
        }
    }

    /// An op has finished. `describe` is called only if the op enters the history.
    pub fn finish(&mut self, now: Now, mut trace: Box<Trace>, describe: impl FnOnce() -> (String, Option<ClientInfo>)) {
        let took = now.mono.saturating_sub(trace.initiated());
        if self.enabled && (self.history.len() < self.size || took > self.history_min || took >= self.slow_threshold) {
            trace.mark(now, Event::Done);
            let (description, client) = describe();
            self.add_to_history(now, OpReport { description, client, trace: Trace::clone(&trace) });
        }
        if self.free.len() < FREE_MAX {
            self.free.push(trace);
        }
    }

    fn add_to_history(&mut self, now: Now, op: OpReport) {
        if op.duration() >= self.slow_threshold && self.slow_size > 0 {
            self.slow.push(op.clone());
            self.slow.sort_by_key(|op| op.trace.initiated());
            let over = self.slow.len().saturating_sub(self.slow_size);
            self.slow.drain(..over);
        }
        self.history.push(op);
        self.history.sort_by_key(|op| op.trace.initiated());
        self.trim(now);
    }

    /// Removes old ops, then the fastest ones.
    fn trim(&mut self, now: Now) {
        let oldest = now.mono.saturating_sub(self.duration);
        self.history.retain(|op| op.trace.initiated() >= oldest);
        while self.history.len() > self.size {
            let fastest = (0..self.history.len()).min_by_key(|i| self.history[*i].duration());
            self.history.remove(fastest.expect("it is longer than its size"));
        }
        let full = self.history.len() >= self.size;
        self.history_min = self.history.iter().map(OpReport::duration).min().filter(|_| full).unwrap_or_default();
    }

    /// The finished ops, sorted by arrival or with the slowest first.
    pub fn history(&mut self, now: Now, by_duration: bool) -> Vec<&OpReport> {
        self.trim(now);
        let mut all: Vec<&OpReport> = self.history.iter().collect();
        if by_duration {
            all.sort_by_key(|op| std::cmp::Reverse(op.duration()));
        }
        all
    }

    /// The latest ops that took longer than `osd_op_history_slow_op_threshold`.
    pub fn slow_history(&self) -> &[OpReport] {
        &self.slow
    }
}

#[cfg(test)]
mod tests {
    use types::UTime;

    use super::*;

    fn at(ms: u64) -> Now {
        let mono = Duration::from_millis(ms);
        Now { mono, wall: UTime::from_duration(Duration::from_secs(1_700_000_000) + mono) }
    }

    fn tracker(size: &str) -> Tracker {
        let mut cfg = Config::daemon();
        cfg.set("osd_op_history_size", size, types::options::Source::File).unwrap();
        Tracker::new(&cfg)
    }

    fn one(t: &mut Tracker, from: u64, to: u64) {
        let trace = t.begin(at(from), at(from));
        t.finish(at(to), trace, || (format!("op {from}"), None));
    }

    fn names(ops: &[&OpReport]) -> Vec<String> {
        ops.iter().map(|op| op.description.clone()).collect()
    }

    #[test]
    fn the_history_has_the_slowest_ops_until_they_are_old() {
        let mut t = tracker("2");
        one(&mut t, 0, 50);
        one(&mut t, 10, 12);
        one(&mut t, 20, 25);
        one(&mut t, 30, 31);
        assert_eq!(names(&t.history(at(40), false)), ["op 0", "op 20"]);
        assert_eq!(names(&t.history(at(600_010), false)), ["op 20"]);
        // A history that is not full also accepts fast ops.
        one(&mut t, 600_020, 600_021);
        assert_eq!(names(&t.history(at(600_022), true)), ["op 600020"]);
    }

    #[test]
    fn an_op_is_dumped_as_by_ceph() {
        let mut t = tracker("20");
        let mut trace = t.begin(at(0), at(1));
        trace.mark(at(1), Event::Started);
        trace.sub_ops_sent(at(2), &[1, 2]);
        trace.mark(at(3), Event::SubOpCommit(1));
        trace.mark(at(4), Event::SubOpCommit(2));
        assert_eq!(trace.flag_point(), "waiting for sub ops");
        trace.mark(at(5), Event::CommitSent);
        t.finish(at(11_000), trace, || ("osd_op(x)".into(), None));
        assert_eq!(t.slow_history().len(), 1);
        let json = t.history(at(12_000), false)[0].dump(at(12_000)).to_json();
        for part in [
            r#""age":12,"duration":11,"type_data":{"flag_point":"commit sent; apply or cleanup","events":[{"event":"initiated","time":"2023-11-14T22:13:20.000000+0000","duration":0"#,
            r#"{"event":"waiting for subops from 1,2","time":"2023-11-14T22:13:20.002000+0000","duration":0.001"#,
            r#"{"event":"done","time":"2023-11-14T22:13:31.000000+0000","duration":11}"#,
        ] {
            assert!(json.contains(part), "{json}");
        }
    }
}
