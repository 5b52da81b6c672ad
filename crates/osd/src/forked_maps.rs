//! Notices that the monitors have other maps than this OSD under the same epochs, because they were restored from an older copy
//! or rebuilt without it. Going on would reuse the ids of pools and snapshots that the OSD has data of. Ceph has no such check.
//!
//! The OSD subscribes to maps from its own epoch on, so each session with a monitor begins with a map that it can compare.

use std::time::Duration;

use messages::MOSDMap;
use node::{Level, Output};
use osdmap::Incremental;
use types::{Epoch, UTime};

use crate::Osd;
use crate::context::Cx;
use crate::maps::decode_map;

/// `explain` looks for its beginning.
const CAUSE: &str =
    "they were restored from an older copy, or rebuilt without this OSD; `spirula explain` says what helps";

/// Monitors that are behind the OSD send no map. It boots after this time, so that they can refuse it and say why.
const FIRST_MAP_TIMEOUT: Duration = Duration::from_secs(3);

/// When the message's map of this epoch was made.
fn modified(m: &MOSDMap, epoch: Epoch) -> Option<UTime> {
    match m.incremental_maps.get(&epoch) {
        Some(raw) => denc::Decoder::new(raw.clone()).get::<Incremental>().ok().map(|inc| inc.modified),
        None => decode_map(m.maps.get(&epoch)?.clone()).ok().map(|map| map.modified),
    }
}

impl Osd {
    /// To be called when a session with a monitor begins: the OSD must not be marked up before it has compared the maps.
    pub(crate) fn await_first_map(&mut self, cx: &Cx) {
        self.map_backlog.forget_waiting();
        self.cluster_maps.awaited_until = Some(cx.now.mono + FIRST_MAP_TIMEOUT);
    }

    /// Ends the process if these maps from a monitor contradict ours, and says whether it has.
    pub(crate) fn stop_if_forked(&mut self, cx: &mut Cx, m: &MOSDMap) -> bool {
        let Some(ours) = self.maps.as_ref().map(|maps| maps.current().clone()) else { return false };
        let Some(theirs) = modified(m, ours.epoch).filter(|theirs| *theirs != ours.modified) else { return false };
        let (me, epoch, ours) = (self.setup.whoami, ours.epoch, ours.modified);
        self.report_error(
            cx,
            format!("osd.{me}: its map {epoch} was made at {ours}, but the monitors' at {theirs}: {CAUSE}"),
        );
        cx.out.push(Output::Exit { code: 1 });
        true
    }

    /// To be called when the monitors have not marked the OSD up in time.
    pub(crate) fn warn_if_ahead_of_monitors(&self, cx: &mut Cx) {
        let (me, ours, theirs) = (self.setup.whoami, self.epoch(), self.cluster_maps.newest);
        if (1..ours).contains(&theirs) {
            cx.log(Level::Error, format!("osd.{me}: it has map {ours}, but the monitors only {theirs}: {CAUSE}"));
        }
    }
}
