//! One watch: its connection, its deadline, and how long its client has been silent.

use std::time::Duration;

use node::ConnId;
use sorted::SortedSet;
use types::{EntityAddr, WatchInfo};

/// Clients ping every 5 s. A longer silence is recorded.
const SILENT_AFTER: Duration = Duration::from_secs(8);

/// A live client reconnects within this time. It may learn of a new interval only from its next ping, and it may wait
/// this long between attempts to connect to an OSD that was down (Ceph: `ms_max_backoff`).
const RECONNECT_TIME: Duration = Duration::from_secs(15);

/// Silence on an open connection counts towards [`RECONNECT_TIME`] up to this much. The client may have been unable to reach
/// only this primary, so it keeps enough time to ping the next one.
const SILENCE_COUNTED_MAX: Duration = RECONNECT_TIME.saturating_sub(SILENT_AFTER);

/// When the absence of a client is first recorded. Most live clients have reconnected by then.
const RECORD_AFTER: Duration = Duration::from_secs(1);

/// The record is updated at this interval, until the absence has lasted for [`RECONNECT_TIME`].
const RECORD_EVERY: Duration = Duration::from_secs(2);

/// How long a client has been silent as of a point in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Silence {
    pub as_of: Duration,
    pub lasted: Duration,
    /// The part of it in which the client could have reconnected: the PG was active, and the client had no connection, or its
    /// pings were overdue.
    pub absent: Duration,
}

impl Silence {
    pub fn starting(as_of: Duration) -> Self {
        Self { as_of, lasted: Duration::ZERO, absent: Duration::ZERO }
    }

    pub fn lasted(&self, now: Duration) -> Duration {
        self.lasted + now.saturating_sub(self.as_of)
    }
}

/// The silence that the object's info has on record.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordedSilence {
    pub at: Duration,
    pub absent: Duration,
}

#[derive(Debug)]
pub(super) struct Watch {
    pub conn: Option<ConnId>,
    pub timeout: Duration,
    pub addr: EntityAddr,
    pub will_ping: bool,
    /// As of the last ping, or of the loss of the connection.
    pub silence: Silence,
    pub recorded: Option<RecordedSilence>,
    /// After a failed attempt the object's info is not updated before this time.
    pub record_after: Duration,
    /// When the watch expires.
    pub deadline: Option<Duration>,
    /// Notifies that the client has not acknowledged.
    pub pending: SortedSet<u64>,
}

impl Watch {
    pub fn absent(silence: Silence, info: &WatchInfo) -> Self {
        let timeout = Duration::from_secs(info.timeout_seconds.into());
        let to_reconnect = RECONNECT_TIME.min(timeout).saturating_sub(silence.absent);
        Self {
            conn: None,
            timeout,
            addr: info.addr,
            will_ping: false,
            silence,
            recorded: None,
            record_after: Duration::ZERO,
            deadline: Some(silence.as_of + timeout.saturating_sub(silence.lasted).max(to_reconnect)),
            pending: SortedSet::new(),
        }
    }

    pub fn pinged(&mut self, now: Duration) {
        self.silence = Silence::starting(now);
        self.deadline = Some(now + self.timeout);
    }

    pub fn disconnected(&mut self, now: Duration) {
        self.silence = self.silence(now);
        self.conn = None;
        if !self.will_ping {
            self.deadline = Some(now + self.timeout);
        }
    }

    pub fn silence(&self, now: Duration) -> Silence {
        let lasted = self.silence.lasted(now);
        match self.conn {
            // A client that does not ping counts as alive as long as its connection.
            Some(_) if !self.will_ping => Silence::starting(now),
            // Only what was recorded counts: at other times, the PG may have kept its pings waiting.
            Some(_) => {
                let recorded = self.recorded.filter(|_| !self.has_returned());
                Silence { as_of: now, lasted, absent: recorded.map_or(Duration::ZERO, |recorded| recorded.absent) }
            }
            None => {
                Silence { as_of: now, lasted, absent: self.silence.absent + now.saturating_sub(self.silence.as_of) }
            }
        }
    }

    /// The silence as of now, if the PG would have answered a ping.
    pub fn silence_to_record(&self, now: Duration) -> Silence {
        let silence = self.silence(now);
        match self.conn {
            Some(_) => {
                Silence { absent: silence.lasted.saturating_sub(SILENT_AFTER).min(SILENCE_COUNTED_MAX), ..silence }
            }
            None => silence,
        }
    }

    /// Whether the client has pinged since its silence was recorded.
    pub fn has_returned(&self) -> bool {
        self.conn.is_some() && self.recorded.is_some_and(|recorded| self.silence.as_of > recorded.at)
    }

    /// When the object's info must be updated: the client is silent, or no longer is.
    pub fn record_due(&self) -> Option<Duration> {
        let last_heard = self.silence.as_of;
        let due = match (self.conn, self.recorded) {
            (Some(_), None) if self.will_ping => last_heard + SILENT_AFTER,
            _ if self.has_returned() => last_heard,
            (Some(_), Some(recorded)) if recorded.absent < SILENCE_COUNTED_MAX => {
                last_heard + SILENT_AFTER + SILENCE_COUNTED_MAX.min(recorded.absent + RECORD_EVERY)
            }
            (Some(_), _) => return None,
            (None, recorded) => {
                let next = recorded.map_or(RECORD_AFTER, |recorded| recorded.absent + RECORD_EVERY);
                if next >= RECONNECT_TIME + RECORD_EVERY {
                    return None;
                }
                last_heard + next.saturating_sub(self.silence.absent)
            }
        };
        Some(due.max(self.record_after))
    }
}
