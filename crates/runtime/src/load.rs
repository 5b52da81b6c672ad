//! The machine's load, and what a thread notices of it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    use super::*;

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
