//! Notices that an OSD comes back without writes that it had confirmed, as after a power failure on a disk that ignores
//! flushes. Peering restores the writes in any case; this only tells the operator. Ceph has no such check.
//!
//! When an interval ends, each copy remembers the newest write that it knows all members had on disk. As a primary, it
//! compares that with the first info that a member sends after a restart.
//!
//! A false alarm would cost a good disk, so doubtful cases are not reported. Nothing is stored or sent, so a loss also
//! goes unnoticed if all copies restart together, or if the OSD that lost the writes returns as the PG's primary,
//! unless it has lost maps as well (`osd::outdated_store`).
//!
//! It also tells the operator when a PG goes on although no copy of some interval is left.

use node::Level;
use osdmap::OsdMap;
use types::{EVersion, Epoch, OsdId, PgInfo};

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::interval::{UpActing, members};
use crate::pg::Pg;

/// What a member of an earlier interval had on disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Confirmed {
    version: EVersion,
    /// When that interval went active.
    last_epoch_started: Epoch,
    /// When the member had come up.
    up_from: Epoch,
}

impl Pg {
    /// The interval ends with the map `last`: remembers what its members have confirmed.
    pub(crate) fn note_confirmed(&mut self, last: &OsdMap, next: &UpActing) {
        // A primary sets `last_update_ondisk` as it activates, before the members have confirmed that.
        let is_activating = self.is_primary() && !self.is_active_everywhere();
        let pg = &mut self.pg;
        if !next.acting.contains(&pg.whoami) {
            // Without us, the others may go on from an older state, for example after `osd lost`.
            return pg.confirmed.clear();
        }
        let (version, last_epoch_started) = (pg.last_update_ondisk, pg.info.last_epoch_started);
        // The log of an interval with too few members may still be rewound.
        let went_active = last_epoch_started >= pg.info.history.same_interval_since;
        if is_activating || !went_active || version.is_zero() {
            return;
        }
        for osd in members(&pg.ua.acting).filter(|osd| *osd != pg.whoami) {
            pg.confirmed.insert(osd, Confirmed { version, last_epoch_started, up_from: last.up_from(osd) });
        }
    }
}

impl PgCopy {
    /// To be called before the PG goes active. Reports if that gives up an interval of which no member has its copy any more.
    pub(crate) fn report_lost_intervals(&self, env: &mut Env) {
        let started = self.info.last_epoch_started.max(self.info.history.last_epoch_started);
        let is_lost = |osd: OsdId, since: Epoch| !self.map.exists(osd) || self.map.info(osd).lost_at > since;
        let mut later = self.past.mayberw_back_to(started).filter(|i| i.first > started);
        let Some(lost) = later.find(|i| i.acting.iter().all(|shard| is_lost(shard.osd, i.first))) else { return };
        let osds: Vec<String> = lost.acting.iter().map(|shard| format!("osd.{}", shard.osd)).collect();
        // Intervals forget OSDs that are removed.
        let named = if osds.is_empty() { String::new() } else { format!(" ({})", osds.join(", ")) };
        let text = format!(
            "pg {} has lost the writes of epochs {} to {}, if it took any: all OSDs that served it then{named} were removed, declared \
             lost, or started without their copy",
            self.id.pgid, lost.first, lost.last
        );
        env.cluster_log(Level::Error, text);
    }

    /// Reports an OSD whose info, sent since it last came up, lacks writes that it had confirmed before.
    pub(crate) fn check_confirmed(&mut self, env: &mut Env, osd: OsdId, info: &PgInfo) {
        let up_from = self.map.up_from(osd);
        let Some(had) = self.confirmed.get(&osd).copied().filter(|had| had.up_from < up_from) else { return };
        self.confirmed.remove(&osd);
        // A new disk, or a copy that was removed or is being backfilled, does not claim to have the writes.
        let is_whole = !info.is_empty() && !info.is_incomplete();
        // A later activation may have rewound its log on purpose.
        let moved_on = info.last_epoch_started > had.last_epoch_started;
        let is_lost_there = info.last_update < had.version && had.version <= self.info.last_update;
        if is_whole && !moved_on && is_lost_there {
            let text = format!(
                "osd.{osd} has lost writes that it had confirmed: pg {} is at {} there, but had reached {}. The other \
                 copies restore them. Its disk or controller ignores flushes, or an older copy of the disk or PG was \
                 put in its place",
                self.id.pgid, info.last_update, had.version
            );
            env.out.push(PgOutput::LostWrites { osd, up_from, text });
        }
    }
}
