//! The machine's load, and what a thread notices of it.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use node::Load;

use crate::local_time::utc_offset;

/// The load at a time in seconds since 1970. `None` except on Linux.
pub fn machine_load(unix_secs: i64) -> Option<Load> {
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    let mut words = text.split(' ').map(|w| w.parse::<f64>().ok());
    let (minute, quarter) = (words.next()??, words.nth(1)??);
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    Some(Load { minute, quarter, cpus: u32::try_from(cpus).unwrap_or(1), utc_offset: utc_offset(unix_secs) })
}

/// Tells whether a thread has to wait for a processor.
#[derive(Debug)]
pub struct CpuWatch {
    /// `None` if the kernel keeps no such statistics.
    file: Option<File>,
    /// Nanoseconds that it has run, and that it was ready to run.
    last: [u64; 2],
}

impl CpuWatch {
    /// Watches the calling thread.
    pub fn new() -> Self {
        Self { file: File::open("/proc/thread-self/schedstat").ok(), last: [0; 2] }
    }

    /// Whether it has waited at least half as long as it has run since the last call.
    pub fn is_busy(&mut self) -> bool {
        let Some(now) = self.read() else { return false };
        let [ran, waited] = [0, 1].map(|i| now[i].saturating_sub(self.last[i]));
        self.last = now;
        waited > ran / 2
    }

    fn read(&self) -> Option<[u64; 2]> {
        let mut text = [0; 80];
        let len = self.file.as_ref()?.read_at(&mut text, 0).ok()?;
        let mut numbers = str::from_utf8(&text[..len]).ok()?.split(' ').map(|word| word.parse().ok());
        Some([numbers.next()??, numbers.next()??])
    }
}

/// How often [`IdleWatch`] asks the kernel, which takes a while on a machine with many processors.
const IDLE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// Tells whether the machine's processors are fully used. [`CpuWatch`] cannot: if work comes in bursts, a thread waits for a
/// processor even though most are idle most of the time.
#[derive(Debug, Default)]
pub struct IdleWatch {
    check_at: Duration,
    last: Ticks,
    is_short: bool,
}

/// The time of all processors since the machine's start.
#[derive(Debug, Default, Clone, Copy)]
struct Ticks {
    all: u64,
    idle: u64,
}

impl IdleWatch {
    /// Whether they were idle for less than a fifth of the time between the last two checks. Always `false` except on Linux.
    pub fn is_short_of_cpu(&mut self, now: Duration) -> bool {
        self.check(now, || BufReader::new(File::open("/proc/stat").ok()?).lines().next()?.ok())
    }

    fn check(&mut self, now: Duration, read: impl FnOnce() -> Option<String>) -> bool {
        if now >= self.check_at {
            let ticks = read().and_then(|line| Ticks::parse(&line)).unwrap_or(self.last);
            // The time of waiting for disks can go back.
            let (all, idle) = (ticks.all.saturating_sub(self.last.all), ticks.idle.saturating_sub(self.last.idle));
            *self = Self { check_at: now + IDLE_CHECK_EVERY, last: ticks, is_short: idle < all / 5 };
        }
        self.is_short
    }
}

impl Ticks {
    /// Parses the first line of `/proc/stat`. Its last two numbers, for guests, are part of the first two.
    fn parse(line: &str) -> Option<Self> {
        let numbers: Vec<u64> = line.split_whitespace().skip(1).take(8).map_while(|word| word.parse().ok()).collect();
        let [_user, _nice, _system, idle, waiting_for_disks, ..] = numbers[..] else { return None };
        Some(Self { all: numbers.iter().sum(), idle: idle + waiting_for_disks })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Instant;

    use super::*;

    #[test]
    fn processors_that_wait_for_disks_count_as_idle() {
        let mut watch = IdleWatch::default();
        let mut check = |ms, line: &str| watch.check(Duration::from_millis(ms), || Some(line.to_owned()));
        assert!(!check(0, "cpu  100 0 100 9000 0 0 0 0 0 0"));
        assert!(check(250, "cpu  120 0 120 9002 3 0 5 0 0 0"));
        assert!(check(300, "too early to be read"));
        assert!(!check(500, "cpu  130 0 130 9004 31 0 5 0 0 0"));
        assert!(!check(750, "unknown format"));
    }

    #[test]
    fn a_thread_notices_that_others_take_all_processors() {
        let (mut cpu, done) = (CpuWatch::new(), AtomicBool::new(false));
        let is_busy = std::thread::scope(|threads| {
            for _ in 0..4 * std::thread::available_parallelism().unwrap().get() {
                threads.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let mut spin = || {
                let start = Instant::now();
                while start.elapsed() < Duration::from_millis(100) {}
                cpu.is_busy()
            };
            let is_busy = (0..50).any(|_| spin());
            done.store(true, Ordering::Relaxed);
            is_busy
        });
        assert_eq!(is_busy, cpu.read().is_some_and(|[ran, _]| ran > 0));
    }
}
