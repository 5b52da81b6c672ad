//! No OSD is reported for lost writes while all disks keep what they have flushed.

use crate::world::World;

/// Panics if an OSD has reported another one since it last started.
pub fn none_reported(world: &World) {
    for (host, osd) in world.osds() {
        let (at, reported) = (world.label(host), osd.reported_for_lost_writes());
        assert!(reported.is_empty(), "{at} reported lost writes on OSDs {reported:?}, although no disk lost any");
    }
}
