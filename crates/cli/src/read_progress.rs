//! Tells a process that works through a large store from one that hangs, by how much it reads.

use std::time::{Duration, Instant};

/// Less than this may be the files that it polls.
const STEP: u64 = 256 << 10;

/// Watches one process.
#[derive(Debug)]
pub struct ReadProgress {
    pid: u32,
    bytes: u64,
    interval: Duration,
    next_look: Instant,
}

impl ReadProgress {
    /// It looks no more often than each `interval`, and the first time after one.
    pub fn new(pid: u32, interval: Duration) -> Self {
        Self { pid, bytes: bytes_read(pid).unwrap_or(0), interval, next_look: Instant::now() + interval }
    }

    /// How many MiB the process has read in all, if that has grown since the last such answer.
    pub fn advanced(&mut self) -> Option<u64> {
        let now = Instant::now();
        if now < self.next_look {
            return None;
        }
        self.next_look = now + self.interval;
        self.bytes = bytes_read(self.pid).filter(|bytes| *bytes >= self.bytes + STEP)?;
        Some(self.bytes >> 20)
    }
}

fn bytes_read(pid: u32) -> Option<u64> {
    let counts = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    counts.lines().find_map(|line| line.strip_prefix("rchar: "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_advances_only_while_it_reads() {
        let mut cat = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        let mut progress = ReadProgress::new(cat.id(), Duration::ZERO);
        assert_eq!(progress.advanced(), None);
        cat.stdin.as_ref().unwrap().write_all(&vec![0; 7 << 19]).unwrap();
        assert_eq!([progress.advanced(), progress.advanced()], [Some(3), None]);
        cat.wait().unwrap();
    }
}
