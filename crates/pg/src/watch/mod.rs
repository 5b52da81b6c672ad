//! Watches and notifies: which clients watch an object, and which notifies wait for their replies.
//!
//! The watches themselves are part of the object's info, on disk. This module has their volatile state: connections,
//! deadlines, and notifies in progress. It is discarded when the interval ends; clients then renew their watches and
//! repeat their notifies.
//!
//! The watch of a dead client can block others, for example if it holds the exclusive lock of an image. So a watch
//! expires even if intervals change meanwhile: a primary that stays primary remembers how long the client has been
//! silent, and the object's info records it for other primaries. (Unlike Ceph, where the timeout restarts with each
//! interval, or with the first request for the object in it.) A live client must not lose its watch because of an
//! outage: a watch also expires only after the client has had `RECONNECT_TIME` to reconnect while the PG was active.
//!
//! Ceph: `Watch`, `Notify`, `PrimaryLogPG::do_osd_op_effects`.
//!
//! Invariants:
//! - A notify waits only for watches in [`Watches`], and each of these has the notify in its `pending`.
//! - A watch without a connection has a deadline.
//! - Nothing is due for a watch before `earliest`.

mod notify;
mod watcher;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use messages::{MWatchNotify, Message, watch_event};
use node::{ConnId, Now};
use sorted::{SortedMap, SortedSet};
use types::{EntityAddr, EntityName, Epoch, HObject, UTime, Version, WatchInfo, WatcherSilence};

use notify::{Notify, notify_message};
use watcher::{RecordedSilence, Silence, Watch};

/// A request of the client may be queued behind the one that loaded the object: its watch does not expire before this
/// time has passed.
const QUEUE_TIME: Duration = Duration::from_secs(2);

/// When to retry an update of an object that could not be written.
const RETRY: Duration = Duration::from_secs(1);

/// Identifies a watch of an object: the client's cookie and name.
pub type WatchKey = (u64, EntityName);

/// What an op vector does to watches once it is committed; the argument of [`Watches::apply`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effects {
    pub soid: HObject,
    pub conn: ConnId,
    pub entity: EntityName,
    /// The object's version after the op.
    pub user_version: Version,
    pub list: Vec<Effect>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Connect {
        info: WatchInfo,
        /// Old clients do not ping; they count as alive as long as they are connected.
        will_ping: bool,
    },
    Disconnect {
        watch: WatchKey,
        /// Whether to notify the client: it did not ask for this.
        tell: bool,
    },
    Ping {
        cookie: u64,
    },
    Notify {
        notify_id: u64,
        cookie: u64,
        timeout: Duration,
        payload: Bytes,
    },
    Ack {
        notify_id: u64,
        /// `None` for all watches of the client; old clients send no cookie.
        cookie: Option<u64>,
        reply: Bytes,
    },
}

/// A message to a client.
pub type Send = (ConnId, Message);

/// A watch that has expired, to be removed from the object's info with [`crate::ops::remove_watches`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    pub soid: HObject,
    pub watch: WatchKey,
}

/// How long a watcher has been silent, to be recorded in the object's info with [`crate::ops::record_silence`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SilenceUpdate {
    pub soid: HObject,
    pub watch: WatchKey,
    /// `None` if the client is no longer silent.
    pub silence: Option<WatcherSilence>,
}

/// The watches and notifies of one PG.
#[derive(Debug, Default)]
pub struct Watches {
    objects: BTreeMap<HObject, SortedMap<WatchKey, Watch>>,
    /// May be too early. Each call into the PG asks for it, and a PG can have thousands of watches.
    earliest: Option<Duration>,
    notifies: BTreeMap<u64, Notify>,
    last_id: u32,
    /// When the PG became active in this interval.
    serving_since: Duration,
    /// Watches of earlier intervals whose objects have not been loaded since. Kept only while we stay primary.
    earlier: BTreeMap<(HObject, WatchKey), Silence>,
    /// Watches were added by [`Self::adopt`], and their clients may be on the blocklist.
    unchecked: bool,
}

/// When these watches expire, and when their silence is to be recorded.
fn times_due(watches: &SortedMap<WatchKey, Watch>) -> impl Iterator<Item = Duration> {
    watches.values().flat_map(|watch| [watch.deadline, watch.record_due()]).flatten()
}

impl Watches {
    /// A new notify id (Ceph: `OSDService::get_next_id`).
    pub(crate) fn next_notify_id(&mut self, epoch: Epoch) -> u64 {
        self.last_id = self.last_id.wrapping_add(1);
        u64::from(epoch) << 32 | u64::from(self.last_id)
    }

    /// Adds the watches from an object's info. Unknown ones are from earlier intervals; their clients have the rest of
    /// the timeout to reconnect (Ceph: `populate_obc_watchers`).
    pub(crate) fn adopt(&mut self, now: Now, soid: &HObject, watchers: &SortedMap<WatchKey, WatchInfo>) {
        let here = match self.objects.get_mut(soid) {
            Some(here) => here,
            None => self.objects.entry(soid.clone()).or_default(),
        };
        let since = self.serving_since;
        for (key, info) in watchers {
            here.entry(*key).or_insert_with(|| {
                self.unchecked = true;
                let recorded = info.silence.map(|recorded| {
                    let lasted = now.wall.since(recorded.since).saturating_sub(now.mono.saturating_sub(since));
                    Silence { as_of: since, lasted, absent: Duration::from_millis(recorded.absent_ms.into()) }
                });
                let remembered = self.earlier.remove(&(soid.clone(), *key));
                let remembered = remembered.map(|s| Silence { as_of: since, lasted: s.lasted(since), ..s });
                let silence = remembered.or(recorded).unwrap_or(Silence::starting(since));
                let recorded = recorded.map(|s| RecordedSilence { at: since, absent: s.absent });
                let watch = Watch::absent(silence, info);
                Watch { recorded, deadline: watch.deadline.max(Some(now.mono + QUEUE_TIME)), ..watch }
            });
        }
        self.note_deadlines(soid);
    }

    /// The PG has become active in a new interval.
    pub(crate) fn serve(&mut self, now: Now) {
        self.serving_since = now.mono;
    }

    /// All watches with their objects, timeouts and the clients' addresses.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&HObject, &WatchKey, Duration, &EntityAddr)> {
        self.objects.iter().flat_map(|(soid, at)| at.iter().map(move |(key, w)| (soid, key, w.timeout, &w.addr)))
    }

    /// When watches expire unless their clients are heard from.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = (&WatchKey, Duration)> {
        self.objects.values().flatten().filter_map(|(key, watch)| Some((key, watch.deadline?)))
    }

    pub(crate) fn is_connected(&self, soid: &HObject, key: &WatchKey) -> bool {
        self.objects.get(soid).and_then(|w| w.get(key)).is_some_and(|w| w.conn.is_some())
    }

    /// Carries out the effects of an op vector.
    pub fn apply(&mut self, now: Now, effects: Effects, out: &mut Vec<Send>) {
        let Effects { soid, conn, entity, user_version, mut list } = effects;
        // Disconnects come first (Ceph: do_osd_op_effects).
        list.sort_by_key(|e| !matches!(e, Effect::Disconnect { .. }));
        for effect in list {
            match effect {
                Effect::Disconnect { watch, tell } => self.remove(&soid, &watch, tell, out),
                Effect::Connect { info, will_ping } => self.connect(now, &soid, conn, entity, &info, will_ping, out),
                Effect::Ping { cookie } => {
                    if let Some(w) = self.watch(&soid, &(cookie, entity)).filter(|w| w.conn.is_some()) {
                        w.pinged(now.mono);
                    }
                }
                Effect::Notify { notify_id, cookie, timeout, payload } => {
                    let notify = Notify {
                        soid: soid.clone(),
                        client: conn,
                        client_gid: entity.num.cast_unsigned(),
                        cookie,
                        version: user_version,
                        payload,
                        deadline: now.mono + timeout,
                        waiting: SortedSet::new(),
                        replies: Vec::new(),
                    };
                    self.notify(now, notify_id, notify, out);
                }
                Effect::Ack { notify_id, cookie, reply } => {
                    self.acknowledge(&soid, entity, notify_id, cookie, &reply, out)
                }
            }
        }
        self.note_deadlines(&soid);
    }

    /// A client's connection was lost. Its watches stay until they expire.
    pub fn conn_reset(&mut self, now: Now, conn: ConnId) {
        for watch in self.objects.values_mut().flat_map(SortedMap::values_mut) {
            if watch.conn == Some(conn) {
                watch.disconnected(now.mono);
            }
        }
        self.earliest = self.first_due();
    }

    /// Nothing is due before this time.
    pub fn next_deadline(&self) -> Option<Duration> {
        debug_assert!(self.first_due().is_none_or(|due| self.earliest.is_some_and(|earliest| earliest <= due)));
        let earliest = self.earliest.filter(|_| !self.objects.is_empty());
        self.notifies.values().map(|n| n.deadline).chain(earliest).min()
    }

    fn first_due(&self) -> Option<Duration> {
        self.objects.values().flat_map(times_due).min()
    }

    /// To be called when the watches of an object have changed.
    fn note_deadlines(&mut self, soid: &HObject) {
        self.earliest = self.objects.get(soid).into_iter().flat_map(times_due).chain(self.earliest).min();
    }

    /// The same for one watch. All of an object's may be retried at once.
    fn note_deadlines_of(&mut self, soid: &HObject, key: &WatchKey) {
        let times = self.watch(soid, key).map(|watch| [watch.deadline, watch.record_due()]).unwrap_or_default();
        self.earliest = times.into_iter().flatten().chain(self.earliest).min();
    }

    /// Completes the notifies that have timed out and returns the watches that have expired. Each is returned once: if
    /// its object cannot be written now, the caller passes it to [`Self::retry_expiry`].
    pub fn expire(&mut self, now: Now, out: &mut Vec<Send>) -> Vec<Expired> {
        let late = self.notifies.iter().filter(|(_, n)| n.deadline <= now.mono).map(|(id, _)| *id);
        for id in late.collect::<Vec<_>>() {
            self.complete(id, true, out);
        }
        self.take_watches(|w| w.deadline.is_some_and(|d| d <= now.mono))
    }

    /// Whether watches have been loaded since the last call, so that [`Self::expire_blocklisted`] is due even without a
    /// new map (Ceph: `check_blocklisted_obc_watchers`).
    pub(crate) fn take_unchecked(&mut self) -> bool {
        std::mem::take(&mut self.unchecked)
    }

    /// Returns the watches of clients on the blocklist, as [`Self::expire`] does (Ceph: `check_blocklisted_watchers`).
    pub fn expire_blocklisted(&mut self, is_blocklisted: impl Fn(&EntityAddr) -> bool) -> Vec<Expired> {
        self.take_watches(|w| is_blocklisted(&w.addr))
    }

    /// Returns the updates of objects' infos that are due. Each is returned once; see [`Self::retry_update`].
    pub fn silence_updates(&mut self, now: Now, answers_pings: bool) -> Vec<SilenceUpdate> {
        let mut out = Vec::new();
        for (soid, watches) in &mut self.objects {
            for (key, watch) in watches.iter_mut().filter(|(_, w)| w.record_due().is_some_and(|due| due <= now.mono)) {
                if watch.conn.is_some() && !answers_pings {
                    watch.record_after = now.mono + RETRY;
                    continue;
                }
                let Silence { lasted, absent, .. } = watch.silence_to_record(now.mono);
                let returned = watch.has_returned();
                watch.recorded = (!returned).then_some(RecordedSilence { at: now.mono, absent });
                let silence = (!returned).then(|| WatcherSilence {
                    since: UTime::from_duration(now.wall.to_duration().saturating_sub(lasted)),
                    absent_ms: absent.as_millis().try_into().unwrap_or(u32::MAX),
                });
                out.push(SilenceUpdate { soid: soid.clone(), watch: *key, silence });
            }
        }
        self.earliest = self.first_due();
        out
    }

    /// The object's info could not be updated: the update is due again after [`RETRY`].
    pub(crate) fn retry_update(&mut self, now: Now, update: &SilenceUpdate) {
        if let Some(watch) = self.watch(&update.soid, &update.watch) {
            // An earlier record may still be there, which must be cleared when the client returns.
            let at = if update.silence.is_some() { now.mono } else { Duration::ZERO };
            watch.recorded = Some(RecordedSilence { at, absent: Duration::ZERO });
            watch.record_after = now.mono + RETRY;
        }
        self.note_deadlines_of(&update.soid, &update.watch);
    }

    /// Discards everything at the end of an interval. Clients are not notified: they learn of it from the map.
    pub fn end_interval(&mut self, now: Now, stays_primary: bool) {
        let watches = std::mem::take(&mut self.objects);
        if stays_primary {
            for (soid, at) in watches {
                self.earlier.extend(at.iter().map(|(key, w)| ((soid.clone(), *key), w.silence(now.mono))));
            }
        } else {
            self.earlier.clear();
        }
        self.earliest = None;
        self.notifies.clear();
    }

    /// Forgets the earlier silence of watchers whose objects go to another PG. It would be outdated if a merge brought them back.
    pub(crate) fn split_off(&mut self, belongs: impl Fn(&HObject) -> bool) {
        self.earlier.retain(|(soid, _), _| !belongs(soid));
    }

    /// The watch could not be removed from the object's info: it expires again after [`RETRY`].
    pub(crate) fn retry_expiry(&mut self, now: Now, expired: &Expired) {
        if let Some(watch) = self.watch(&expired.soid, &expired.watch) {
            watch.deadline = Some(now.mono + RETRY);
        }
        self.note_deadlines_of(&expired.soid, &expired.watch);
    }

    /// Ends a watch that its object's info lacks, as that of a lost object does. If the info is only unreadable, the watch is
    /// adopted again once it can be read.
    pub(crate) fn forget(&mut self, expired: &Expired, out: &mut Vec<Send>) {
        self.remove(&expired.soid, &expired.watch, true, out);
    }

    fn take_watches(&mut self, mut has_expired: impl FnMut(&Watch) -> bool) -> Vec<Expired> {
        let mut out = Vec::new();
        for (soid, watches) in &mut self.objects {
            for (key, watch) in watches.iter_mut().filter(|(_, w)| has_expired(w)) {
                watch.deadline = None;
                out.push(Expired { soid: soid.clone(), watch: *key });
            }
        }
        self.earliest = self.first_due();
        out
    }

    fn watch(&mut self, soid: &HObject, key: &WatchKey) -> Option<&mut Watch> {
        self.objects.get_mut(soid)?.get_mut(key)
    }

    #[expect(clippy::too_many_arguments, reason = "a struct for its only call would not make it clearer")]
    fn connect(
        &mut self,
        now: Now,
        soid: &HObject,
        conn: ConnId,
        entity: EntityName,
        info: &WatchInfo,
        will_ping: bool,
        out: &mut Vec<Send>,
    ) {
        let key = (info.cookie, entity);
        let watches = self.objects.entry(soid.clone()).or_default();
        let watch = watches.entry(key).or_insert_with(|| Watch::absent(Silence::starting(now.mono), info));
        if watch.conn == Some(conn) {
            return;
        }
        watch.conn = Some(conn);
        watch.will_ping = will_ping;
        watch.pinged(now.mono);
        // The op that reconnects also clears the record in the object's info.
        watch.recorded = None;
        if !will_ping {
            watch.deadline = None;
        }
        // Notifies that were sent while the client was disconnected.
        for id in &watch.pending {
            out.push((conn, notify_message(info.cookie, *id, &self.notifies[id])));
        }
    }

    fn remove(&mut self, soid: &HObject, key: &WatchKey, tell: bool, out: &mut Vec<Send>) {
        let Some(watches) = self.objects.get_mut(soid) else { return };
        let Some(watch) = watches.remove(key) else { return };
        if watches.is_empty() {
            self.objects.remove(soid);
        }
        if let (true, Some(conn)) = (tell, watch.conn) {
            let gone = MWatchNotify { opcode: watch_event::DISCONNECT, cookie: key.0, ..MWatchNotify::default() };
            out.push((conn, Message::new(gone)));
        }
        for id in watch.pending {
            self.stop_waiting(id, key, out);
        }
    }
}
