//! Decides how much of an OSD's time scrubs take from clients.
//!
//! Without client load there are no pauses. Under load an OSD leads one chunk of each [`Urgency`] at a time, and then
//! pauses for a multiple of the chunk's duration, which grows with the load. Since every member reads its copy for each
//! chunk, with three copies background scrubs take about a sixteenth of a busy disk's time.

use std::time::Duration;

use crate::op_counts::Latency;

/// The load is full from this mean number of client ops in progress.
const FULL_LOAD_OPS: f64 = 0.2;
/// A smaller part of the full load is ignored. Idle clients cause that much with the pings of their watches.
const LOAD_MIN: f64 = 0.01;
/// Added to the latency of each op, which does not include receiving it and sending the reply.
const OP_OVERHEAD_SECS: f64 = 50e-6;
/// The load is the highest of this many measurements, so that scrubs do not speed up between two bursts.
const MEASUREMENTS: usize = 3;

const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How often a scrub asks again while the chunk of another one is in progress.
const RETRY: Duration = Duration::from_millis(100);

/// How soon the result of a scrub is needed. Scrubs of different urgency do not wait for each other's chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// On schedule, or part of a request for many PGs.
    #[default]
    Background,
    /// Somebody waits for it, or it is behind its schedule.
    Prompt,
    /// The PG is known or believed to be damaged.
    Repair,
}

impl Urgency {
    /// The pause after a chunk at full load, as a multiple of the chunk's duration.
    fn pause_factor(self) -> f64 {
        match self {
            Self::Background => 49.0,
            Self::Prompt => 4.0,
            Self::Repair => 1.0,
        }
    }
}

/// When the next chunk of one urgency may start.
#[derive(Debug, Clone, Copy, Default)]
struct Turn {
    not_before: Duration,
    /// A chunk is in progress. If its scrub is aborted, the turn ends at `not_before`.
    is_taken: bool,
}

/// The client load of one OSD, and the pauses of its scrubs.
#[derive(Debug, Default)]
pub struct Pace {
    /// The time of the last measurement, and the seconds spent on client ops until then.
    measured: (Duration, f64),
    /// The latest loads, from 0 to 1.
    loads: [f64; MEASUREMENTS],
    /// By [`Urgency`].
    turns: [Turn; 3],
}

impl Pace {
    /// Measures the load since the last call, about once a second. `served`: all client ops that were answered so far.
    pub fn measure(&mut self, now: Duration, served: Latency) {
        let spent = served.sum().as_secs_f64() + served.count() as f64 * OP_OVERHEAD_SECS;
        let (at, spent_before) = self.measured;
        if now > at {
            let in_progress = (spent - spent_before) / now.saturating_sub(at).as_secs_f64();
            self.loads.rotate_right(1);
            // It is negative after `perf reset`.
            self.loads[0] = (in_progress / FULL_LOAD_OPS).clamp(0.0, 1.0);
            self.measured = (now, spent);
        }
    }

    fn load(&self) -> f64 {
        self.loads.into_iter().fold(0.0, f64::max)
    }

    pub(crate) fn has_client_load(&self) -> bool {
        self.load() >= LOAD_MIN
    }

    /// Starts a chunk, or returns the time of the next attempt.
    pub(super) fn begin_chunk(&mut self, now: Duration, urgency: Urgency) -> Result<(), Duration> {
        if !self.has_client_load() {
            return Ok(());
        }
        let turn = &mut self.turns[urgency as usize];
        if now < turn.not_before {
            return Err(if turn.is_taken { now + RETRY } else { turn.not_before });
        }
        *turn = Turn { not_before: now + PAUSE_MAX, is_taken: true };
        Ok(())
    }

    pub(super) fn end_chunk(&mut self, now: Duration, began: Duration, urgency: Urgency) {
        // Under a light load, urgent scrubs pause as long as others: that is short already.
        let factor = (self.load() * Urgency::Background.pause_factor()).min(urgency.pause_factor());
        let pause = now.saturating_sub(began).mul_f64(factor).min(PAUSE_MAX);
        self.turns[urgency as usize] = Turn { not_before: now + pause, is_taken: false };
    }
}

#[cfg(test)]
impl Pace {
    /// After one second with this many client ops of this duration.
    pub(super) fn with_load(ops: u32, each: Duration) -> Self {
        let mut served = Latency::default();
        (0..ops).for_each(|_| served.add(each));
        let mut pace = Self::default();
        pace.measure(Duration::from_secs(1), served);
        pace
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Background, Prompt, Repair};
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn busy() -> Pace {
        Pace::with_load(1000, ms(1))
    }

    /// The pause in milliseconds after a chunk of this duration.
    fn pause(mut pace: Pace, took: Duration, urgency: Urgency) -> u64 {
        let (began, ended) = (ms(1000), ms(1000) + took);
        assert_eq!(pace.begin_chunk(began, urgency), Ok(()));
        pace.end_chunk(ended, began, urgency);
        let next = pace.begin_chunk(ended, urgency).err().unwrap_or(ended);
        (next.saturating_sub(ended).as_secs_f64() * 1000.0).round() as u64
    }

    #[test]
    fn the_pause_grows_with_the_load() {
        let pauses = [0, 1, 10, 50, 200, 5000].map(|ops| pause(Pace::with_load(ops, ms(1)), ms(20), Background));
        assert_eq!(pauses, [0, 0, 51, 257, 980, 980]);
        assert_eq!(pause(busy(), ms(500), Background), 4000);
    }

    #[test]
    fn reads_from_memory_count_although_they_have_no_latency() {
        assert_eq!(pause(Pace::with_load(10_000, Duration::ZERO), ms(20), Background), 980);
    }

    #[test]
    fn urgent_scrubs_pause_less_and_do_not_wait_for_others() {
        assert_eq!([Background, Prompt, Repair].map(|urgency| pause(busy(), ms(20), urgency)), [980, 80, 20]);
        let mut pace = busy();
        assert_eq!([Background, Prompt, Repair].map(|urgency| pace.begin_chunk(ms(1000), urgency)), [Ok(()); 3]);
    }

    #[test]
    fn a_scrub_that_waits_for_the_chunk_of_another_asks_again_soon() {
        let mut pace = busy();
        assert_eq!(pace.begin_chunk(ms(1000), Prompt), Ok(()));
        assert_eq!(pace.begin_chunk(ms(1010), Prompt), Err(ms(1010) + RETRY));
        assert_eq!(pace.begin_chunk(ms(1000) + PAUSE_MAX, Prompt), Ok(()), "the other one was aborted");
    }

    #[test]
    fn the_load_ends_three_measurements_after_the_last_op() {
        let mut pace = busy();
        let loaded = [2, 3, 4].map(|secs| {
            // As after `perf reset`.
            pace.measure(Duration::from_secs(secs), Latency::default());
            pace.has_client_load()
        });
        assert_eq!(loaded, [true, true, false]);
        assert_eq!([(); 2].map(|()| pace.begin_chunk(ms(4000), Background)), [Ok(()); 2]);
    }
}
