//! Slows commits down to the pace of checkpoints, so that the log does not fill up.
//!
//! A full log would stop all writes until the running checkpoint ends. Spread over many commits, the same wait costs no
//! throughput: checkpoints follow each other without a pause either way.

use std::time::{Duration, Instant};

/// How long checkpoints take.
#[derive(Debug, Default)]
pub struct Pace {
    last: Duration,
    running_since: Option<Instant>,
}

impl Pace {
    pub fn checkpoint_begins(&mut self, now: Instant) {
        self.running_since = Some(now);
    }

    pub fn checkpoint_ends(&mut self, now: Instant) {
        self.last = self.running_for(now);
        self.running_since = None;
    }

    fn running_for(&self, now: Instant) -> Duration {
        self.running_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// How long a batch of so many bytes waits if `used` of a log of `ring` bytes are in use.
    ///
    /// It is zero up to half the log. At three quarters, a quarter of the log takes as long as the checkpoint that frees
    /// as much, and beyond that ever longer.
    pub fn delay(&self, now: Instant, bytes: u64, used: u64, ring: u64) -> Duration {
        let free = ring.saturating_sub(used).max(bytes).max(1);
        let pressure = (ring as f64 / 2.0 / free as f64 - 1.0).max(0.0);
        self.last.max(self.running_for(now)).mul_f64(pressure * bytes as f64 / (ring as f64 / 4.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING: u64 = 128 << 20;
    const BATCH: u64 = 512 << 10;

    /// The longest wait of a writer that could fill the log in a quarter of a second, if checkpoints take so long.
    fn longest_wait(checkpoints: &[Duration]) -> Duration {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        let (mut used, mut longest) = (RING / 4, Duration::ZERO);
        for took in checkpoints {
            pace.checkpoint_begins(now);
            let end = now + *took;
            while now < end {
                let delay =
                    if used + BATCH > RING { end - now } else { pace.delay(now, BATCH, used, RING).min(end - now) };
                longest = longest.max(delay);
                now += delay + Duration::from_millis(1);
                used += BATCH;
            }
            pace.checkpoint_ends(now);
            used -= RING / 4;
            assert!(used >= RING / 4, "the next checkpoint has to wait for writes");
        }
        longest
    }

    #[test]
    fn nothing_waits_while_half_the_log_is_free() {
        let pace = Pace { last: Duration::from_secs(9), running_since: None };
        assert_eq!(pace.delay(Instant::now(), BATCH, RING / 2, RING), Duration::ZERO);
    }

    #[test]
    fn a_write_waits_for_a_small_part_of_a_checkpoint() {
        for millis in [[200; 6], [5000; 6], [300, 900, 300, 300, 900, 300]] {
            let checkpoints = millis.map(Duration::from_millis);
            let (wait, slowest) = (longest_wait(&checkpoints), *checkpoints.iter().max().unwrap());
            // The longest is during a checkpoint that is slower than the one before.
            assert!(wait < slowest / 5, "{millis:?}: {wait:?}");
        }
    }
}
