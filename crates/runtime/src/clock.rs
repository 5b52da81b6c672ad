//! The time as a node and its shards see it.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use node::Now;
use types::UTime;

/// The present time for a node that has `started` then.
pub(crate) fn now(started: Instant) -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono: started.elapsed(), wall: UTime::from_duration(wall) }
}
