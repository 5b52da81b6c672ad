//! How long the disk takes to make writes durable and to read: for `ceph osd perf`, and for a warning when it is slow.
//!
//! One write and one read at a time are measured from submission to completion. One that does not complete counts with
//! its age, so that a hanging disk is noticed, too.
//!
//! If no write, or no read, completes for `osd_op_thread_timeout` although some are pending, the disk hangs. The OSD then answers no
//! pings, as in Ceph: its peers report it, and serve its PGs until the disk is back. A long queue alone does not count.

use std::time::Duration;

use node::{Level, Now, Token};

use crate::Osd;
use crate::context::Cx;

/// What follows an OSD's name in the cluster log when its disk begins to hang, and when it is back. `explain` looks for it.
const DISK_HANGS: &str = ": its disk has not answered for ";
const DISK_ANSWERS: &str = ": its disk answers again";

/// Averages are over this period.
const WINDOW: Duration = Duration::from_secs(10);
/// Without a tick for this long, the daemon itself did not run: what was measured says nothing about the disk.
const SUSPENDED: Duration = Duration::from_secs(5);
/// The average from which a disk counts as slow, and the time until the next warning.
const SLOW: Duration = Duration::from_secs(1);
const WARN_INTERVAL: Duration = Duration::from_secs(600);

/// Latency of writes, or of reads.
#[derive(Debug, Default)]
struct Latency {
    /// The one that is being measured, and when it was submitted.
    measured: Option<(Token, Duration)>,
    sum: Duration,
    count: u32,
    /// Of the last window.
    mean: Duration,
    /// Since the start.
    total: pg::Latency,
    /// For how long the daemon has run since any completed, while some were pending.
    stalled_for: Duration,
}

impl Latency {
    fn begin(&mut self, token: Token, now: Duration) {
        self.measured.get_or_insert((token, now));
    }

    fn end(&mut self, is_over: impl Fn(Token) -> bool, now: Duration) {
        self.stalled_for = Duration::ZERO;
        if let Some((_, began)) = self.measured.take_if(|(token, _)| is_over(*token)) {
            self.total.add(now.saturating_sub(began));
            self.sum += now.saturating_sub(began);
            self.count += 1;
        }
    }

    fn forget_window(&mut self) {
        (self.measured, self.sum, self.count) = (None, Duration::ZERO, 0);
    }

    fn close_window(&mut self, now: Duration) {
        let mean = self.sum.checked_div(self.count).unwrap_or_default();
        (self.sum, self.count) = (Duration::ZERO, 0);
        self.mean = mean.max(hanging_for(self.measured, now));
    }
}

/// The age of a request, unless it may still complete as usual.
fn hanging_for(request: Option<(Token, Duration)>, now: Duration) -> Duration {
    request.map(|(_, began)| now.saturating_sub(began)).filter(|age| *age > WINDOW).unwrap_or_default()
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct DiskLatency {
    writes: Latency,
    reads: Latency,
    /// One may consist of many reads, so it counts only if it hangs.
    prefetch: Option<(Token, Duration)>,
    window_ends: Duration,
    ticked_at: Duration,
    stall_counted_at: Duration,
    warned_at: Option<Duration>,
    /// The OSD answers no pings, and does not boot.
    pub hangs: bool,
}

impl DiskLatency {
    pub fn write_submitted(&mut self, token: Token, now: Duration) {
        self.writes.begin(token, now);
    }

    /// This transaction and all before it are durable.
    pub fn committed(&mut self, token: Token, now: Duration) {
        self.writes.end(|t| t <= token, now);
    }

    pub fn read_submitted(&mut self, token: Token, now: Duration) {
        self.reads.begin(token, now);
    }

    pub fn prefetch_submitted(&mut self, token: Token, now: Duration) {
        self.prefetch.get_or_insert((token, now));
    }

    pub fn read_done(&mut self, token: Token, now: Duration) {
        self.prefetch.take_if(|(measured, _)| *measured == token);
        self.reads.end(|t| t == token, now);
    }

    /// Average latency of writes in the last window.
    pub fn write_mean(&self) -> Duration {
        self.writes.mean
    }

    /// The measured writes and reads since the start.
    pub fn totals(&self) -> [pg::Latency; 2] {
        [self.writes.total, self.reads.total]
    }

    /// For how long writes or reads have made no progress. To be called about once a second.
    fn count_stall(&mut self, now: Duration, has_writes: bool) -> Duration {
        let passed = now.saturating_sub(std::mem::replace(&mut self.stall_counted_at, now));
        let passed = if passed <= SUSPENDED { passed } else { Duration::ZERO };
        let has_reads = self.reads.measured.is_some();
        for (kind, is_pending) in [(&mut self.writes, has_writes), (&mut self.reads, has_reads)] {
            kind.stalled_for = if is_pending { kind.stalled_for + passed } else { Duration::ZERO };
        }
        self.writes.stalled_for.max(self.reads.stalled_for)
    }

    /// To be called about once a second. Gives a warning if the disk is slow.
    pub fn tick(&mut self, now: Duration) -> Option<String> {
        if now > std::mem::replace(&mut self.ticked_at, now) + SUSPENDED {
            self.writes.forget_window();
            self.reads.forget_window();
            self.prefetch = None;
        }
        if now < self.window_ends {
            return None;
        }
        self.window_ends = now + WINDOW;
        self.writes.close_window(now);
        self.reads.close_window(now);
        self.reads.mean = self.reads.mean.max(hanging_for(self.prefetch, now));
        let slow = self.writes.mean.max(self.reads.mean) >= SLOW;
        if !slow || self.warned_at.is_some_and(|at| now < at + WARN_INTERVAL) {
            return None;
        }
        self.warned_at = Some(now);
        let secs = |t: &Latency| format!("{:.1} s", t.mean.as_secs_f64());
        Some(format!(
            "its disk is slow: in the last {} s a write took {} on average, a read {}",
            WINDOW.as_secs(),
            secs(&self.writes),
            secs(&self.reads)
        ))
    }
}

impl Osd {
    /// Writes a warning to the cluster log if the disk is slow.
    pub(crate) fn warn_of_slow_disk(&mut self, now: Now) {
        if let Some(text) = self.disk_latency.tick(now.mono) {
            let me = self.setup.whoami;
            let text = format!("osd.{me}: {text}; `spirula explain osd.{me}` says what helps");
            self.cluster_log.add(now, Level::Warn, text);
        }
    }

    /// Decides whether the disk hangs. Writes that wait for space do not count: the OSD is reported as full, and serves reads.
    pub(crate) fn notice_hanging_disk(&mut self, cx: &mut Cx) {
        let (me, limit) = (self.setup.whoami, self.cfg.u64("osd_op_thread_timeout"));
        let has_writes = !self.submitted.is_empty() && !cx.store.statfs().waits_for_space;
        let stalled_for = self.disk_latency.count_stall(cx.now.mono, has_writes);
        let hangs = limit > 0 && stalled_for.as_secs() >= limit;
        if hangs == std::mem::replace(&mut self.disk_latency.hangs, hangs) {
            return;
        }
        if hangs {
            let text = format!(
                "osd.{me}{DISK_HANGS}{limit} s, so the OSD answers no heartbeats and will be marked \
                 down; it returns when the disk does. Check the disk (`dmesg`)"
            );
            cx.log(Level::Warn, text.clone());
            self.cluster_log.add(cx.now, Level::Error, text);
        } else {
            self.cluster_log.add(cx.now, Level::Info, format!("osd.{me}{DISK_ANSWERS}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(secs: f64) -> Duration {
        Duration::from_secs_f64(secs)
    }

    /// Ticks each second until then.
    fn run(d: &mut DiskLatency, until: u64) -> Option<String> {
        let from = d.ticked_at.as_secs() + 1;
        (from..=until).filter_map(|at| d.tick(Duration::from_secs(at))).last()
    }

    #[test]
    fn a_slow_disk_is_reported_once_per_interval() {
        let mut d = DiskLatency::default();
        assert_eq!(d.tick(s(0.0)), None);
        for n in 0..5_u32 {
            d.write_submitted(Token(n.into()), s(f64::from(n) * 2.0));
            d.committed(Token(n.into()), s(f64::from(n) * 2.0 + 1.5));
        }
        let warning = run(&mut d, 10).expect("1.5 s a write");
        assert!(warning.contains("a write took 1.5 s on average, a read 0.0 s"), "{warning}");
        assert_eq!(d.write_mean(), s(1.5));
        d.write_submitted(Token(9), s(11.0));
        d.committed(Token(9), s(13.0));
        assert_eq!(run(&mut d, 20), None, "the interval is not over");
    }

    #[test]
    fn a_disk_that_hangs_counts_as_slow() {
        let mut d = DiskLatency::default();
        d.tick(s(0.0));
        d.write_submitted(Token(1), s(1.0));
        d.committed(Token(3), s(1.001));
        assert_eq!(run(&mut d, 10), None);
        assert_eq!(d.write_mean(), s(0.001));
        d.read_submitted(Token(4), s(11.0));
        d.read_submitted(Token(5), s(12.0));
        assert_eq!(run(&mut d, 20), None, "it may still complete");
        assert!(run(&mut d, 30).expect("it has hung for 19 s").contains("a read 19.0 s"));
    }

    #[test]
    fn a_daemon_that_was_suspended_does_not_blame_its_disk() {
        let mut d = DiskLatency::default();
        assert_eq!(run(&mut d, 12), None);
        d.write_submitted(Token(1), s(12.0));
        d.committed(Token(1), s(40.0));
        d.read_submitted(Token(2), s(12.0));
        assert_eq!(run(&mut d, 12), None);
        assert_eq!(d.tick(s(40.0)), None);
        assert_eq!(run(&mut d, 60), None);
        assert_eq!(d.write_mean(), Duration::ZERO);
    }

    #[test]
    fn a_prefetch_counts_only_if_it_hangs() {
        let mut d = DiskLatency::default();
        d.tick(s(0.0));
        d.prefetch_submitted(Token(1), s(1.0));
        d.read_done(Token(1), s(6.0));
        d.prefetch_submitted(Token(2), s(7.0));
        assert_eq!(run(&mut d, 10), None);
        assert!(run(&mut d, 20).expect("it has hung for 13 s").contains("a read 13.0 s"));
    }

    #[test]
    fn a_stall_ends_with_any_completion_and_does_not_grow_while_the_daemon_is_suspended() {
        let mut d = DiskLatency::default();
        let stall_at =
            |d: &mut DiskLatency, at, has_writes| d.count_stall(Duration::from_secs(at), has_writes).as_secs();
        d.read_submitted(Token(1), s(0.0));
        assert_eq!([1, 2].map(|at| stall_at(&mut d, at, false)), [1, 2]);
        d.read_done(Token(2), s(2.0));
        assert_eq!(stall_at(&mut d, 3, false), 1, "the measured read is only queued");
        d.read_done(Token(1), s(3.0));
        assert_eq!([4, 5, 60, 61].map(|at| stall_at(&mut d, at, true)), [1, 2, 2, 3]);
        d.committed(Token(3), s(61.0));
        assert_eq!([stall_at(&mut d, 62, true), stall_at(&mut d, 63, false)], [1, 0]);
    }
}
