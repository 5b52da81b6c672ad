//! When submitted transactions are committed.
//!
//! Usually that is at once. But a commit takes more CPU time than a small write, so if the processors are the limit, small
//! transactions wait until there are enough of them to share one. docs/PERFORMANCE.md has what that gains.
//!
//! Transactions only wait for a group that is likely to fill: it is a fraction of those that were in progress recently, and
//! no more than arrive within [`WAIT_MAX`]. That guess is wrong for clients that wait for all their writes before they send
//! more. So if groups often stay incomplete, nothing waits for a while.

use std::time::Duration;

/// How long a transaction waits for others. The timer may add as much again.
const WAIT_MAX: Duration = Duration::from_millis(2);
/// The time in which a group should fill. The rest is a margin, since transactions arrive in bursts.
const FILL_TIME: Duration = Duration::from_micros(1500);
/// Larger groups save little more.
const GROUP_MAX: usize = 16;
/// With this much data, the commit is the smaller part of the work.
const BYTES_MAX: usize = 128 << 10;
/// A group is one in this many of the transactions in progress, so that three copies never all wait for each other.
const GROUPS_IN_PROGRESS: usize = 3;
/// How often the size of groups is chosen.
const PERIOD: Duration = Duration::from_millis(100);
/// How many full groups save the time that an incomplete one costs.
const PENALTY: u32 = 24;
/// The credit at first, and after a pause.
const FIRST_CREDIT: u32 = 2 * PENALTY;
const CREDIT_MAX: u32 = 8 * PENALTY;
/// How long nothing waits when the credit is used up.
const PAUSE: Duration = Duration::from_secs(2);

/// See the file's documentation. Times are those of a monotonic clock.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    /// How many transactions make a full group.
    size: usize,
    group: Option<Group>,
    /// Full groups that have not made up for an incomplete one yet.
    credit: u32,
    paused_until: Duration,
    period: Period,
}

/// The transactions that wait.
#[derive(Debug)]
struct Group {
    deadline: Duration,
    transactions: usize,
    bytes: usize,
}

/// What has happened since the size was chosen.
#[derive(Debug, Default)]
struct Period {
    start: Duration,
    submitted: u32,
    most_in_progress: usize,
}

impl GroupCommit {
    pub fn new() -> Self {
        Self { size: 1, group: None, credit: FIRST_CREDIT, paused_until: Duration::ZERO, period: Period::default() }
    }

    /// Notes a transaction. `in_progress` counts all that are not durable yet. `is_cpu_busy` tells whether the processors have
    /// been the limit since it was last called.
    pub fn submitted(&mut self, now: Duration, bytes: usize, in_progress: usize, is_cpu_busy: impl FnOnce() -> bool) {
        if now >= self.period.start + PERIOD {
            let size = self.likely_size(now);
            self.size = if size > 1 && now >= self.paused_until && is_cpu_busy() { size } else { 1 };
            self.period = Period { start: now, ..Period::default() };
        }
        self.period.submitted += 1;
        self.period.most_in_progress = self.period.most_in_progress.max(in_progress);
        let group = self.group.get_or_insert(Group { deadline: now + WAIT_MAX, transactions: 0, bytes: 0 });
        group.transactions += 1;
        group.bytes += bytes;
    }

    /// The largest group that would have filled in the period that ends now.
    fn likely_size(&self, now: Duration) -> usize {
        let Period { start, submitted, most_in_progress } = self.period;
        let arriving = (FILL_TIME * submitted).div_duration_f64(now - start) as usize;
        most_in_progress.div_ceil(GROUPS_IN_PROGRESS).min(arriving).min(GROUP_MAX)
    }

    /// Whether transactions are to be committed now. If so, they no longer count as waiting.
    pub fn take_due(&mut self, now: Duration) -> bool {
        let Some(group) = &self.group else { return false };
        if group.transactions >= self.size || group.bytes >= BYTES_MAX {
            self.credit = CREDIT_MAX.min(self.credit + u32::from(self.size > 1));
        } else if now < group.deadline {
            return false;
        } else if let Some(left) = self.credit.checked_sub(PENALTY) {
            self.credit = left;
        } else {
            (self.size, self.credit, self.paused_until) = (1, FIRST_CREDIT, now + PAUSE);
        }
        self.group = None;
        true
    }

    /// When the transactions that wait are due at the latest.
    pub fn deadline(&self) -> Option<Duration> {
        self.group.as_ref().map(|group| group.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients of one OSD.
    struct Load {
        commits: GroupCommit,
        now: Duration,
        every: Duration,
        bytes: usize,
        in_progress: usize,
        is_cpu_busy: bool,
    }

    impl Load {
        /// 5,000 small writes a second, 16 at a time, on a busy machine.
        fn steady() -> Self {
            let (commits, every) = (GroupCommit::new(), Duration::from_micros(200));
            Self { commits, now: Duration::ZERO, every, bytes: 4096, in_progress: 16, is_cpu_busy: true }
        }

        /// Whether this write is committed at once.
        fn write(&mut self) -> bool {
            self.now += self.every;
            self.commits.submitted(self.now, self.bytes, self.in_progress, || self.is_cpu_busy);
            self.commits.take_due(self.now)
        }

        /// How many writes share a commit once the load has lasted for a while.
        fn group_size(&mut self) -> usize {
            let until = self.now + 3 * PERIOD;
            while !self.write() || self.now < until {}
            (1..).find(|_| self.write()).unwrap()
        }

        /// Waits for what is not committed yet; returns how long that took.
        fn wait(&mut self) -> Duration {
            let Some(deadline) = self.commits.deadline() else { return Duration::ZERO };
            assert!(self.commits.take_due(deadline));
            deadline - std::mem::replace(&mut self.now, deadline)
        }
    }

    #[test]
    fn only_many_small_writes_on_a_busy_machine_wait_for_each_other() {
        let loads = [
            (Load::steady(), 6),
            (Load { in_progress: 1000, every: Duration::from_micros(10), ..Load::steady() }, GROUP_MAX),
            (Load { in_progress: 1000, ..Load::steady() }, 7),
            (Load { in_progress: 3, ..Load::steady() }, 1),
            (Load { every: Duration::from_millis(1), ..Load::steady() }, 1),
            (Load { bytes: BYTES_MAX, ..Load::steady() }, 1),
            (Load { is_cpu_busy: false, ..Load::steady() }, 1),
        ];
        for (i, (mut load, size)) in loads.into_iter().enumerate() {
            assert_eq!(load.group_size(), size, "load {i}");
        }
    }

    #[test]
    fn the_last_write_waits_until_the_deadline_and_the_first_after_a_rest_does_not() {
        let mut load = Load::steady();
        load.group_size();
        assert!(!load.write() && !load.commits.take_due(load.now + WAIT_MAX / 2));
        assert_eq!([load.wait(), load.wait()], [WAIT_MAX, Duration::ZERO]);
        load.now += 10 * PERIOD;
        assert!(load.write());
    }

    #[test]
    fn a_client_that_waits_for_all_its_writes_loses_little_time() {
        for burst in [16, 64, 100] {
            let (mut load, mut lost) = (Load::steady(), Duration::ZERO);
            while load.now < 10 * PAUSE {
                (0..burst).for_each(|_| _ = load.write());
                lost += load.wait();
            }
            assert!(!lost.is_zero() && lost < load.now / 100, "{burst} at a time: {lost:?}");
            load.now += PAUSE;
            assert_eq!(load.group_size(), 6, "a steady load forms groups again");
        }
    }

    #[test]
    fn a_few_incomplete_groups_change_nothing() {
        let mut load = Load::steady();
        for _ in 0..100 {
            assert_eq!(load.group_size(), 6);
            assert!(!load.write());
            load.wait();
        }
    }
}
