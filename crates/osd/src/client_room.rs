//! How many more requests of clients the OSD accepts.
//!
//! The caps keep queues short while a disk is the limit. But operations can also be stuck for half a minute, for example until
//! a replica on a host without power is marked down. If they kept the room, all other PGs of this OSD would stop as well, so
//! they get an allowance of their own.
//!
//! Old operations are stuck if none of them has finished for a [`PERIOD`]. On a disk that is only slow, the oldest finish
//! all the time.

use std::time::Duration;

use types::options::Config;

const PERIOD: Duration = Duration::from_secs(1);
/// The allowance for stuck operations, as a multiple of the caps.
const STUCK_FACTOR: u64 = 2;

/// A number of operations, and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub ops: u64,
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ClientRoom {
    caps: Load,
    checked_at: Duration,
    /// The operations that were older than a [`PERIOD`] at that time.
    old: Load,
    is_stuck: bool,
}

impl ClientRoom {
    pub fn new(cfg: &Config) -> Self {
        Self { caps: caps(cfg), ..Self::default() }
    }

    pub fn configure(&mut self, cfg: &Config) {
        self.caps = caps(cfg);
    }

    pub fn size_cap(&self) -> u64 {
        self.caps.bytes
    }

    /// How many more bytes are accepted while this much is in progress.
    pub fn left(&self, load: Load) -> u64 {
        let stuck = if self.is_stuck { self.old } else { Load::default() };
        let left = |cap: u64, all: u64, stuck: u64| {
            cap.saturating_sub(all.saturating_sub(stuck.min(cap.saturating_mul(STUCK_FACTOR))))
        };
        match left(self.caps.ops, load.ops, stuck.ops) {
            0 => 0,
            _ => left(self.caps.bytes, load.bytes, stuck.bytes),
        }
    }

    /// Checks for stuck operations, if that is due. `ops` has the time of arrival and the size of each one in progress.
    pub fn check(&mut self, now: Duration, ops: impl Iterator<Item = (Duration, u64)>) {
        if now < self.checked_at + PERIOD {
            return;
        }
        let (mut old, mut still_there) = (Load::default(), 0);
        for (arrived, bytes) in ops.filter(|(arrived, _)| *arrived + PERIOD <= now) {
            old = Load { ops: old.ops + 1, bytes: old.bytes + bytes };
            still_there += u64::from(arrived + PERIOD <= self.checked_at);
        }
        (self.is_stuck, self.old, self.checked_at) = (still_there >= self.old.ops, old, now);
    }
}

/// As in Ceph, 0 means no limit.
fn caps(cfg: &Config) -> Load {
    let cap = |name| Some(cfg.u64(name)).filter(|cap| *cap > 0).unwrap_or(u64::MAX);
    Load { ops: cap("osd_client_message_cap"), bytes: cap("osd_client_message_size_cap") }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Clients send all that is accepted, and the oldest operations finish at this rate. Returns how many are in progress
    /// in each second.
    fn in_progress(bytes: u64, per_second: &[usize]) -> Vec<usize> {
        let (mut room, mut ops) = (ClientRoom::new(&Config::daemon()), VecDeque::new());
        let second = |(now, finished): (u64, &usize)| {
            let now = Duration::from_secs(now);
            ops.drain(..ops.len().min(*finished));
            room.check(now, ops.iter().copied());
            while room.left(Load { ops: ops.len() as u64, bytes: ops.len() as u64 * bytes }) > 0 {
                ops.push_back((now, bytes));
            }
            ops.len()
        };
        (1..).zip(per_second).map(second).collect()
    }

    #[test]
    fn stuck_operations_make_room_for_others_up_to_a_limit() {
        assert_eq!(in_progress(4 << 20, &[0, 0, 0, 0, 0, 100]), [16, 32, 48, 48, 48, 16]);
        assert_eq!(in_progress(1, &[0; 4]), [4096, 8192, 12288, 12288]);
    }

    #[test]
    fn the_queue_of_a_slow_disk_stays_at_the_cap() {
        assert_eq!(in_progress(4 << 20, &[4; 20])[4..], [16; 16]);
    }
}
