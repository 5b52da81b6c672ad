//! Maintains the OSD map: the states of OSDs, and pools.
//!
//! `boot.rs` marks OSDs up, `failure.rs` marks them down, `timers.rs` marks them out and has everything else that happens
//! after a time, `expiry.rs` decides when blocklisted addresses are let in again, `pg_num.rs` changes the number of PGs,
//! `autoscale.rs` decides it, `trim.rs` deletes old maps, `requests.rs` handles other messages of OSDs, and
//! `pending_map.rs` has the next epoch until it is proposed.

use std::time::Duration;

use messages::{Body, Message};
use node::{ConnId, Now};
use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::{Epoch, OsdId, PgId};

use crate::core::{Cx, Mon};
use crate::handlers::Handled;
use crate::state::State;

mod autoscale;
mod balance;
mod boot;
mod expiry;
mod failure;
mod lost_maps;
mod pending_map;
mod pg_num;
mod pools;
mod requests;
mod snaps;
mod timers;
mod trim;

pub use pending_map::PendingMap;
pub use pools::{NewPool, autoscale_mode};

/// What the leader knows about OSDs and does not replicate. A new leader starts without it.
#[derive(Debug, Default)]
pub struct OsdService {
    failures: SortedMap<OsdId, failure::Failure>,
    /// When each OSD last sent anything to the monitor or the manager.
    last_heard: SortedMap<OsdId, Duration>,
    /// OSDs that have lost a session with the monitor or the manager since they came up.
    disconnected: SortedSet<OsdId>,
    /// When OSDs were last reported for having newer maps than the monitors.
    reported_ahead: SortedMap<OsdId, Duration>,
    /// The time of the last input.
    last_input: Duration,
    /// Until when no OSD is marked down, because its messages may not have been read yet.
    catching_up: Duration,
    /// The time of each OSD's last beacon, and its interval in seconds.
    beacons: SortedMap<OsdId, (Duration, u32)>,
    /// When OSDs that are down and in went down.
    down_since: SortedMap<OsdId, Duration>,
    /// The last epoch in which the primary of a PG that is to be created changed.
    primary_changed: SortedMap<PgId, Epoch>,
    /// This monitor has not seen the changes of primaries up to this epoch.
    pub primaries_unknown_before: Epoch,
    clean_epochs: trim::CleanEpochs,
    blocklist: expiry::Expiry,
    next_check: Duration,
    next_autoscale: Duration,
}

/// How often timeouts are checked.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A monitor that had no input for this time has stood still: it wakes up each second.
const STANDSTILL: Duration = Duration::from_secs(2);
/// Afterwards it needs this time to read what was sent to it meanwhile.
const CATCH_UP: Duration = Duration::from_secs(1);

impl OsdService {
    pub fn on_leading(&mut self, now: Now, state: &State) {
        let (primary_changed, primaries_unknown_before) =
            (std::mem::take(&mut self.primary_changed), self.primaries_unknown_before);
        let last_input = self.last_input;
        let blocklist = expiry::Expiry::after(state.stamp);
        *self = Self { primary_changed, primaries_unknown_before, last_input, blocklist, ..Self::default() };
        let map = &state.osdmap;
        for osd in map.osds() {
            if map.is_up(osd) {
                self.beacons.insert(osd, (now.mono, 0));
            } else if map.is_in(osd) {
                self.down_since.insert(osd, now.mono);
            }
        }
    }

    pub fn on_new_map(&mut self, now: Now, old: &OsdMap, new: &OsdMap) {
        for osd in new.osds() {
            if new.is_up(osd) {
                self.down_since.remove(&osd);
                self.beacons.entry(osd).or_insert((now.mono, 0));
                if old.up_from(osd) != new.up_from(osd) {
                    self.beacons.insert(osd, (now.mono, 0));
                    self.failures.remove(&osd);
                    self.disconnected.remove(&osd);
                }
            } else {
                self.beacons.remove(&osd);
                self.failures.remove(&osd);
                if new.is_in(osd) {
                    self.down_since.entry(osd).or_insert(now.mono);
                }
            }
            if new.is_out(osd) {
                self.down_since.remove(&osd);
            }
        }
        self.down_since.retain(|osd, _| new.exists(*osd));
        self.failures.retain(|osd, _| new.exists(*osd));
        self.beacons.retain(|osd, _| new.exists(*osd));
        self.clean_epochs.on_new_map(old, new);
        self.last_heard.retain(|osd, _| new.is_up(*osd));
        self.primary_changed.retain(|pgid, _| new.pools.contains_key(&pgid.pool));
    }

    /// Notes changes of primaries of PGs that are to be created.
    pub fn note_primaries(&mut self, old: &OsdMap, new: &OsdMap, creating: impl Iterator<Item = PgId>) {
        for pgid in creating {
            let before = old.pool(pgid.pool).map(|_| old.pg_to_up_acting(pgid).acting_primary);
            if before != Some(new.pg_to_up_acting(pgid).acting_primary) {
                self.primary_changed.insert(pgid, new.epoch);
            }
        }
    }

    pub fn primary_changed_since(&self, pgid: PgId, start: u64) -> bool {
        start <= u64::from(self.primaries_unknown_before)
            || self.primary_changed.get(&pgid).is_some_and(|e| u64::from(*e) >= start)
    }

    /// Notes that an OSD has sent something.
    pub fn note_heard(&mut self, now: Now, osd: OsdId) {
        self.last_heard.insert(osd, now.mono);
    }

    /// An OSD has lost its session with the monitor or the manager. If it was reported, that is checked again soon.
    pub fn note_disconnected(&mut self, osd: OsdId) {
        self.disconnected.insert(osd);
        if !self.failures.is_empty() {
            self.next_check = Duration::ZERO;
        }
    }

    /// Called before each input. While this monitor stood still, OSDs could not be heard, so that time does not count as
    /// their silence.
    pub fn advance(&mut self, now: Now) {
        let pause = now.mono.saturating_sub(std::mem::replace(&mut self.last_input, now.mono));
        if pause < STANDSTILL {
            return;
        }
        self.catching_up = now.mono + CATCH_UP;
        let heard = self.last_heard.values_mut().chain(self.beacons.values_mut().map(|(at, _)| at));
        let refused = self.failures.values_mut().flat_map(failure::Failure::refusals);
        heard.chain(refused).chain(self.down_since.values_mut()).for_each(|at| *at += pause);
    }

    pub fn beacon(&mut self, now: Now, osd: OsdId, interval: u32) {
        self.beacons.insert(osd, (now.mono, interval));
    }
}

/// The CRUSH location of an OSD: `root=default,host=vm`.
fn location(map: &OsdMap, osd: OsdId) -> String {
    let mut parts = map.crush.full_location_ordered(osd);
    parts.reverse();
    parts.into_iter().map(|(kind, name)| format!("{kind}={name}")).collect::<Vec<_>>().join(",")
}

impl Mon {
    /// The next OSD map, for changes.
    ///
    /// Commands that only read (`osd pool get`) use it as well, even while a proposal is in flight. Then they leave an empty
    /// successor of the old map. Changes to that one would be acknowledged and never applied, since its epoch is taken, so
    /// it is replaced here. It cannot have changes, because requests that change the state are deferred until the commit.
    pub(crate) fn map(&mut self) -> &mut PendingMap {
        if let Some(map) = self.pending.map.take_if(|map| map.epoch() <= self.state.osdmap.epoch) {
            debug_assert!(map.is_empty(), "the map changed while a proposal was being committed");
        }
        self.pending.map.get_or_insert_with(|| PendingMap::after(&self.state.osdmap))
    }

    /// The OSD of this session, if it is one, and if the map has this instance of it as up.
    pub(crate) fn reporter(&self, conn: ConnId) -> Option<OsdId> {
        let peer = &self.sessions.get(conn)?.peer;
        let osd = OsdId::try_from(peer.name.num).ok().filter(|_| peer.name.is_osd())?;
        let map = &self.state.osdmap;
        (map.is_up(osd) && map.addrs(osd) == peer.addrs).then_some(osd)
    }

    /// Handles a message of an OSD. Unknown messages are ignored: newer clients may send some.
    pub(crate) fn osd_message(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) -> Handled {
        match msg.body {
            Body::MOSDBoot(m) => return self.osd_boot(cx, conn, msg.tid, m),
            Body::MOSDAlive(m) => self.osd_alive(cx, conn, &m),
            Body::MOSDFailure(m) => self.osd_failure(cx, conn, &m),
            Body::MOSDMarkMeDown(m) => self.osd_mark_me_down(cx, conn, m),
            Body::MOSDBeacon(m) => self.osd_beacon(cx, conn, &m),
            Body::MOSDPGTemp(m) => self.osd_pg_temp(cx, conn, m),
            Body::MOSDPGCreated(m) => self.osd_pg_created(conn, &m),
            Body::MOSDPGReadyToMerge(m) => self.osd_ready_to_merge(cx, conn, &m),
            Body::MOSDFull(m) => self.osd_full(cx, conn, &m),
            _ => {}
        }
        Handled::Done
    }

    /// Checks timeouts. Called whenever changes can be proposed.
    pub(crate) fn osd_service(&mut self, cx: &mut Cx) {
        if self.osd.next_check > cx.now.mono || self.state.is_new() {
            return;
        }
        self.osd.next_check = cx.now.mono + CHECK_EVERY;
        self.check_failures(cx);
        self.check_beacons(cx);
        self.check_down_out(cx);
        self.check_blocklist(cx);
        self.check_quotas();
        self.check_full_pools();
        self.check_creating();
        self.prune_purged_snaps();
        self.trim_maps();
        self.pending.changes.extend(self.state.old_purge_records());
    }
}
