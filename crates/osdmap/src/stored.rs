//! Monitors and OSDs store each epoch twice, as a full map and as an incremental. Either can stand in for the other if a bad
//! block has damaged it.

use bytes::Bytes;
use denc::{from_bytes, to_bytes};
use types::{Epoch, features};

use crate::{Incremental, OsdMap};

/// How many unreadable full maps in a row are made again.
const REBUILT_MAX: u32 = 8;

/// Makes an encoded full map from an earlier one and the incrementals since. `full` and `inc` return what can be read.
pub fn rebuild_full(
    epoch: Epoch,
    full: impl Fn(Epoch) -> Option<Bytes>,
    inc: impl Fn(Epoch) -> Option<Bytes>,
) -> Option<Bytes> {
    let mut map: OsdMap = from_bytes((epoch.saturating_sub(REBUILT_MAX)..epoch).rev().find_map(full)?).ok()?;
    for next in map.epoch + 1..=epoch {
        map.apply(&from_bytes(inc(next)?).ok()?).ok()?;
    }
    Some(map.encode_canonical())
}

/// An encoded incremental that contains this full map, and so leads to it.
pub fn incremental_with(fullmap: Bytes) -> Option<Bytes> {
    let map: OsdMap = from_bytes(fullmap.clone()).ok()?;
    let full_crc = OsdMap::crc_of_encoded(&fullmap);
    let inc = Incremental { fullmap, full_crc, modified: map.modified, ..Incremental::new(map.fsid, map.epoch) };
    Some(to_bytes(&inc, features::ALL))
}
