//! Whether a client's write fits on every disk that it goes to.
//!
//! A replica cannot refuse a write: its OSD would have to stop. The monitors' full flags come too late if disks differ
//! in size, if the monitors are slow, or if they have no quorum. So a replica that is low on space reports its free
//! space when it is activated, and whenever it acknowledges a write or a lease. A primary admits only writes that fit
//! everywhere in addition to those in flight. Other writes wait; small ones and those that free space are admitted.
//!
//! Invariant: the writes that all primaries together have in flight to an OSD that reported its free space need less
//! than that, because each primary uses only its share. The exception is the first write after `IDLE_AFTER`.

use std::collections::BTreeMap;
use std::time::Duration;

use os::{ObjectRead, Transaction};
use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, OsdId, PoolId, SpgId, osd_state};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::injected_bugs::{self, Bug};
use crate::ops::WriteSet;
use crate::pg::{Pg, Role};
use crate::primary::Primary;
use crate::replicated::bytes_to_come;
use crate::space_needed::{
    WRITE_MIN, adds_metadata, space_for_contents, space_for_info, space_for_push, space_for_write,
};

/// Replicas with less free space than this report it.
const LOW_SPACE: u64 = 2 << 30;
/// Reserved for logs, maps and operations that free space: this much, or this fraction of a small disk.
const RESERVE: u64 = 64 << 20;
const RESERVE_DIVISOR: u64 = 12;
/// What stays reserved even from clients that ask to write to a full cluster (`FULL_TRY`, `FULL_FORCE`).
const HARD_RESERVE: u64 = 24 << 20;
const HARD_RESERVE_DIVISOR: u64 = 32;
/// The log of a PG is small if this many fit into the hard reserve.
const SMALL_LOGS: u64 = 256;

/// After this time without a write to an OSD, one may take all that it has reported, except for the hard reserve. So a write
/// that exceeds a primary's share gets its turn, and an OSD of an older version, which reports only for writes, does so again.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// How much of a disk a write must leave free.
#[derive(Debug, Clone, Copy)]
enum Reserve {
    Usual,
    Hard,
}

impl Reserve {
    fn of(self, disk_size: u64) -> u64 {
        match self {
            Self::Usual => RESERVE.min(disk_size / RESERVE_DIVISOR),
            Self::Hard => HARD_RESERVE.min(disk_size / HARD_RESERVE_DIVISOR),
        }
    }
}

/// The free space that an OSD reported.
#[derive(Debug, Clone, Copy)]
struct SpaceReport {
    bytes: u64,
    /// When it last acknowledged a write that needs space, or else first reported; on the monotonic clock.
    at: Duration,
    /// Whether the OSD reports with leases too. One of an older version does so only for writes.
    is_renewed: bool,
}

/// How large a pool's objects on one OSD are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PoolSize {
    /// As the statistics of PGs count them: with holes, and before compression.
    pub logical: u64,
    /// What a new copy of them would take on a disk.
    pub on_disk: u64,
}

/// The free space of this OSD and its peers; one for all PGs of the OSD.
#[derive(Debug)]
pub struct PeerSpace {
    /// Free space of our own store.
    local_free: u64,
    /// What was submitted during the present input, which the store does not count yet.
    just_submitted: u64,
    /// Size of our own store.
    local_size: u64,
    /// Those of other stores. One that has not said is assumed to be as large as ours.
    sizes: SortedMap<OsdId, u64>,
    /// The last report of each OSD that is low on space.
    reports: SortedMap<OsdId, SpaceReport>,
    /// The OSDs that are full according to the map.
    full: SortedSet<OsdId>,
    /// Bytes of writes that are not committed yet.
    in_flight: SortedMap<OsdId, BTreeMap<SpgId, u64>>,
    /// How many primaries share an OSD's free space.
    primaries: u64,
    /// The pools on this OSD, as last measured.
    pool_sizes: SortedMap<PoolId, PoolSize>,
}

impl Default for PeerSpace {
    fn default() -> Self {
        Self {
            local_free: u64::MAX,
            just_submitted: 0,
            local_size: u64::MAX,
            sizes: SortedMap::new(),
            reports: SortedMap::new(),
            full: SortedSet::new(),
            in_flight: SortedMap::new(),
            primaries: 1,
            pool_sizes: SortedMap::new(),
        }
    }
}

impl PeerSpace {
    /// Sets the free space and the size of our own store.
    pub fn set_local(&mut self, free: u64, size: u64) {
        (self.local_free, self.local_size) = (free.saturating_sub(self.just_submitted), size);
    }

    /// Counts a transaction for our own store, so that further writes and pushes are not admitted for the same space.
    /// Also if there is plenty: one input may release all the writes that have waited for it.
    pub(crate) fn submitted(&mut self, txn: &Transaction) {
        self.take(space_for_contents(txn));
    }

    fn take(&mut self, bytes: u64) {
        self.just_submitted += bytes;
        self.local_free = self.local_free.saturating_sub(bytes);
    }

    /// Whether the log of a PG that is recovered to this OSD fits, and counts it if so. Like a push, it must leave the hard
    /// reserve. A small one always fits, since the PG may have too few members without this OSD.
    pub(crate) fn admit_log(&mut self, store: &dyn ObjectRead, need: impl FnOnce() -> u64) -> bool {
        if self.local_free >= LOW_SPACE {
            return true;
        }
        let need = need();
        self.admit_metadata(store, need, self.hard_reserve()) || need <= self.hard_reserve() / SMALL_LOGS
    }

    /// The same for a backfill target. It can do without the log for now, so that must leave space for backfills.
    pub(crate) fn admit_log_before_backfill(&mut self, store: &dyn ObjectRead, need: impl FnOnce() -> u64) -> bool {
        self.local_free >= LOW_SPACE || self.admit_metadata(store, need(), 4 * self.reserve())
    }

    /// The same when its backfill begins. The next checkpoint does not count: an idle store may never make it.
    pub(crate) fn admit_log_of_backfill(&mut self, need: u64) -> bool {
        self.take_leaving(need, self.hard_reserve())
    }

    fn admit_metadata(&mut self, store: &dyn ObjectRead, need: u64, left: u64) -> bool {
        // In this order, because the checkpoint may end at any time.
        let for_checkpoint = store.space_for_checkpoint();
        self.local_free = self.local_free.min(store.statfs().available.saturating_sub(self.just_submitted));
        self.take_leaving(need, left + for_checkpoint)
    }

    fn take_leaving(&mut self, bytes: u64, left: u64) -> bool {
        let fits = self.local_free >= bytes + left;
        if fits {
            self.take(bytes);
        }
        fits
    }

    /// A new input begins: the store has all transactions that were submitted.
    pub fn begin_input(&mut self) {
        self.just_submitted = 0;
    }

    /// Sets how large the pools on this OSD are.
    pub fn set_pool_sizes(&mut self, sizes: SortedMap<PoolId, PoolSize>) {
        self.pool_sizes = sizes;
    }

    /// An estimate of the space that a backfill of so many bytes of a pool takes.
    ///
    /// Unlike in Ceph, holes and compression count, or a disk could not take back what it had. If the estimate is too low, the
    /// target stops the backfill at `backfillfull_ratio`.
    pub(crate) fn bytes_on_disk(&self, pool: PoolId, logical: i64) -> i64 {
        match self.pool_sizes.get(&pool).filter(|size| size.on_disk < size.logical) {
            Some(size) => (i128::from(logical) * i128::from(size.on_disk) / i128::from(size.logical)) as i64,
            None => logical,
        }
    }

    fn reserve(&self) -> u64 {
        Reserve::Usual.of(self.local_size)
    }

    fn hard_reserve(&self) -> u64 {
        Reserve::Hard.of(self.local_size)
    }

    /// Forgets the reports of OSDs that are gone, or that are no longer full and send no new one. A report stays valid while
    /// its OSD is down.
    pub fn new_map(&mut self, map: &OsdMap) {
        self.primaries = map.num_up_osds() as u64;
        let is_full = |osd: OsdId| map.state(osd) & osd_state::FULL != 0;
        let was_full = std::mem::take(&mut self.full);
        self.reports.retain(|osd, report| {
            let is_outdated = !report.is_renewed && was_full.contains(osd) && !is_full(*osd);
            map.exists(*osd) && !map.is_destroyed(*osd) && !is_outdated
        });
        // It may return with another disk.
        self.sizes.retain(|osd, _| map.is_up(*osd));
        self.full = (0..map.max_osd()).filter(|osd| is_full(*osd)).collect();
    }

    /// The report of our own free space for `MOSDRepOpReply::result`, which Ceph's primaries ignore: 0 if there is
    /// plenty, else −1 minus the free MiB.
    pub(crate) fn local_report(&self) -> i32 {
        if self.local_free >= LOW_SPACE { 0 } else { -1 - (self.local_free >> 20) as i32 }
    }

    /// Whether any OSD is low on space. Until then nothing is counted.
    pub(crate) fn is_low(&self) -> bool {
        self.local_free < LOW_SPACE || !self.reports.is_empty()
    }

    /// A replica's report, as [`Self::local_report`] encodes it.
    pub(crate) fn reported(&mut self, now: Duration, osd: OsdId, report: i32) {
        match report {
            ..0 => {
                let bytes = u64::from((report + 1).unsigned_abs()) << 20;
                let is_renewed = self.reports.get(&osd).is_some_and(|last| last.is_renewed);
                self.reports.insert(osd, SpaceReport { bytes, at: now, is_renewed });
            }
            0.. => drop(self.reports.remove(&osd)),
        }
    }

    /// The same if the OSD has not been given anything that needs space.
    pub(crate) fn reported_without_write(&mut self, now: Duration, osd: OsdId, report: i32) {
        self.reported(self.reports.get(&osd).map_or(now, |last| last.at), osd, report);
    }

    /// The report that came with the acknowledgement of a lease. Older versions send none.
    pub(crate) fn reported_with_lease(&mut self, now: Duration, osd: OsdId, report: Option<i32>) {
        if let Some(report) = report {
            self.reported_without_write(now, osd, report);
        }
        if let Some(last) = self.reports.get_mut(&osd) {
            last.is_renewed = report.is_some();
        }
    }

    pub(crate) fn local_size(&self) -> u64 {
        self.local_size
    }

    /// The size of a replica's store, which comes with the acknowledgement of a lease.
    pub(crate) fn reported_size(&mut self, osd: OsdId, size: Option<u64>) {
        self.sizes.extend(size.map(|size| (osd, size)));
    }

    /// A write of this size was sent to the OSD.
    pub(crate) fn sent(&mut self, osd: OsdId, pg: SpgId, bytes: u64) {
        if bytes == 0 {
            return;
        }
        *self.in_flight.entry(osd).or_default().entry(pg).or_default() += bytes;
    }

    /// The OSD has committed such a write.
    pub(crate) fn committed(&mut self, osd: OsdId, pg: SpgId, bytes: u64) {
        if bytes > 0
            && let Some(sum) = self.in_flight.get_mut(&osd).and_then(|pgs| pgs.get_mut(&pg))
        {
            *sum = sum.saturating_sub(bytes);
        }
    }

    /// Whether this OSD has space for a push. Recovery must not use up the hard reserve.
    ///
    /// An object that comes in pieces replaces its old copy only with the last one. So it begins only if all of it fits beside
    /// the rest of those that have begun, which `promised` gives: otherwise all might stop halfway. One alone may always try,
    /// since it may have holes.
    pub fn fits_push(&self, m: &messages::MOSDPGPush, promised: impl FnOnce() -> u64) -> bool {
        let bytes: u64 = m.pushes.iter().map(space_for_push).sum();
        let beginning = m.pushes.iter().filter(|p| p.before_progress.first);
        let rest = beginning.map(bytes_to_come).fold(0, u64::saturating_add);
        let later = match (rest > 0).then(promised) {
            None | Some(0) => 0,
            Some(promised) => promised.saturating_add(rest),
        };
        self.local_free >= later.saturating_add(bytes + self.hard_reserve())
    }

    /// The PG's writes are no longer in flight: a new interval began, or the PG is gone.
    pub fn forget(&mut self, pg: SpgId) {
        for pgs in self.in_flight.values_mut() {
            pgs.remove(&pg);
        }
        self.in_flight.retain(|_, pgs| !pgs.is_empty());
    }

    fn fits(&self, now: Duration, osd: OsdId, bytes: u64, reserve: Reserve) -> bool {
        // If we are low on space ourselves, assume that OSDs without a report are as well.
        let ours = SpaceReport { bytes: self.local_free, at: now, is_renewed: false };
        let assumed = (self.local_free < LOW_SPACE).then_some(ours);
        let Some(report) = self.reports.get(&osd).copied().or(assumed) else { return true };
        let in_flight: u64 = self.in_flight.get(&osd).map_or(0, |pgs| pgs.values().sum());
        let is_idle = in_flight == 0 && now.saturating_sub(report.at) > IDLE_AFTER;
        let size = self.sizes.get(&osd).copied().unwrap_or(self.local_size);
        let free = report.bytes.saturating_sub(if is_idle { Reserve::Hard } else { reserve }.of(size));
        let is_only_write = in_flight == 0 && (is_idle || self.fits_from_all(report.bytes, size, bytes));
        bytes <= free && (is_only_write || in_flight + bytes <= self.share(free))
    }

    /// One primary's share of an OSD's free space.
    fn share(&self, free: u64) -> u64 {
        free / self.primaries.max(1)
    }

    /// Whether every primary could send one write of this size at the same time. Their overhead is covered by the store's
    /// own reserve, which reports do not include.
    fn fits_from_all(&self, free: u64, disk_size: u64, bytes: u64) -> bool {
        bytes <= self.share(free.saturating_add(Reserve::Hard.of(disk_size)))
    }
}

/// Whether a write may be made now.
pub(crate) enum Admission {
    Admit,
    /// Until there is space.
    Wait(SpaceNeeded),
    Refuse,
}

/// What a waiting write needs. Finding that out again may mean reading a whole omap.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpaceNeeded {
    bytes: u64,
    /// See [`state_of`].
    as_of: (Option<EVersion>, usize),
    /// It can depend on more, such as the source of a copy.
    until: Duration,
}

/// For how long a [`SpaceNeeded`] is relied on.
const SPACE_NEEDED_FRESH: Duration = Duration::from_secs(60);

/// The last write of the op's object, and how many snapshots there are that may need a clone.
fn state_of(pg: &PgCopy, op: &ClientOp) -> (Option<EVersion>, usize) {
    let removed = pg.map.removed_snaps_queue.get(&pg.id.pgid.pool);
    let snaps = op.msg.snaps.iter().filter(|snap| removed.is_none_or(|removed| !removed.contains(**snap)));
    (pg.log.newest(&op.head()).map(|entry| entry.version), snaps.count() + pg.pool.snaps.len())
}

impl Primary {
    /// Checks a client's write against the free space of all members.
    pub(crate) fn check_space(&self, pg: &PgCopy, env: &Env, op: &ClientOp, write: &WriteSet) -> Admission {
        if !env.space.is_low() || injected_bugs::has(Bug::IgnoredSpace) {
            return Admission::Admit;
        }
        let tries = op.tries_when_full();
        let need = space_for_write(env.store, pg.coll(), write);
        if need == 0 || tries && need <= WRITE_MIN && !adds_metadata(env.store, &write.txn) {
            return Admission::Admit;
        }
        let reserve = if tries { Reserve::Hard } else { Reserve::Usual };
        match self.fits_everywhere(pg, env, need, reserve) {
            true => Admission::Admit,
            false if tries => Admission::Refuse,
            false => {
                let until = env.now.mono + SPACE_NEEDED_FRESH;
                Admission::Wait(SpaceNeeded { bytes: need, as_of: state_of(pg, op), until })
            }
        }
    }

    /// Whether a write that has waited for space would have to wait again.
    pub(crate) fn still_lacks_space(&self, pg: &PgCopy, env: &Env, op: &ClientOp) -> bool {
        op.space_needed.as_ref().is_some_and(|needed| {
            env.space.is_low()
                && env.now.mono < needed.until
                && needed.as_of == state_of(pg, op)
                && !self.fits_everywhere(pg, env, needed.bytes, Reserve::Usual)
        })
    }

    /// Whether the PG itself may change the info of an object, which may have large attributes.
    pub(crate) fn has_space_for_info(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> bool {
        let need = env.space.is_low().then(|| space_for_info(env.store, pg.coll(), &soid.clone().into())).flatten();
        need.is_none_or(|need| self.fits_everywhere(pg, env, need, Reserve::Hard))
    }

    fn fits_everywhere(&self, pg: &PgCopy, env: &Env, need: u64, reserve: Reserve) -> bool {
        let (free, size) = (env.space.local_free, env.space.local_size);
        let fits_here = free >= reserve.of(size) + need && env.space.fits_from_all(free, size, need);
        let mut others = self.actingbackfill.iter().filter(|o| **o != pg.whoami);
        fits_here && others.all(|osd| env.space.fits(env.now.mono, *osd, need, reserve))
    }

    /// Asks for new reports if a replica is no longer full. By its old one, writes that cannot wait would be refused.
    pub(crate) fn refresh_space_reports(&mut self, pg: &mut PgCopy, env: &mut Env, last: &OsdMap) {
        let is_full = |map: &OsdMap, osd: OsdId| map.state(osd) & osd_state::FULL != 0;
        let is_cleared = |osd: &OsdId| *osd != pg.whoami && is_full(last, *osd) && !is_full(&pg.map, *osd);
        if self.all_activated() && self.actingbackfill.iter().any(is_cleared) {
            self.renew_leases(pg, env);
        }
    }

    /// Whether recovery or backfill would fill up an OSD (Ceph: `recovery_toofull`, `backfill_toofull`).
    ///
    /// Unlike in Ceph, a full OSD that lacks no objects stops no recovery. Otherwise nothing would be copied to a new OSD that
    /// was added because the others are full. [Missed deletes](Self::missed_deletes) go on in any case.
    pub(crate) fn is_too_full_to_recover(&self, pg: &PgCopy, env: &Env) -> bool {
        let chunk = env.cfg.recovery_max_chunk;
        let lacks_space = |osd: &OsdId| match *osd == pg.whoami {
            true => env.space.local_free < env.space.reserve() + chunk,
            // One that reports nothing has plenty, however little we have; if not, it defers our pushes.
            false => env.space.reports.contains_key(osd) && !env.space.fits(env.now.mono, *osd, chunk, Reserve::Usual),
        };
        if self.is_backfilling() {
            return self.backfill_targets.iter().any(lacks_space);
        }
        let is_full = |o: &OsdId| pg.map.state(*o) & osd_state::FULL != 0;
        self.actingbackfill.iter().any(|o| self.member_lacks_objects(pg, *o) && (is_full(o) || lacks_space(o)))
    }

    pub(crate) fn member_lacks_objects(&self, pg: &PgCopy, osd: OsdId) -> bool {
        match osd == pg.whoami {
            true => !pg.missing.is_empty(),
            false => self.peers.missing.get(&osd).is_some_and(|missing| !missing.is_empty()),
        }
    }
}

impl Pg {
    /// Retries the operations that wait for space. If some still do, asks the replicas for new reports.
    pub fn recheck_space(&mut self, env: &mut Env) {
        self.pg.requeue_for_room();
        self.run_ready(env);
        if let Role::Primary(p) = &mut self.role
            && p.all_activated()
            && self.pg.waiting.any_for_room()
        {
            p.renew_leases(&mut self.pg, env);
        }
        self.finish(env);
    }
}

#[cfg(test)]
mod tests {
    use os::{Coll, TxOp};
    use types::GHObject;

    use super::*;

    const PG: SpgId = SpgId { pgid: types::PgId { pool: 1, seed: 0 }, shard: -1 };

    const NOW: Duration = Duration::from_secs(1);

    /// Three primaries, and a report of osd.2.
    fn with_report(report: i32) -> PeerSpace {
        let mut space = PeerSpace { primaries: 3, ..PeerSpace::default() };
        space.reported(Duration::ZERO, 2, report);
        space
    }

    #[test]
    fn what_was_submitted_counts_until_the_store_shows_it() {
        let data = bytes::Bytes::from(vec![1; 4 << 20]);
        let pushes = vec![messages::PushOp { data: data.clone(), ..Default::default() }];
        let push = messages::MOSDPGPush { pushes, ..Default::default() };
        let (coll, oid) = (Coll::Meta, GHObject::min());
        let omap = TxOp::OmapSet { coll, oid: oid.clone(), keys: [("key".into(), data.clone())].into() };
        for op in [TxOp::Write { coll, oid, off: 0, data, fadvise: 0 }, omap] {
            let mut space = PeerSpace::default();
            let fits_with = |space: &mut PeerSpace, mib: u64| {
                space.set_local(mib << 20, 1 << 40);
                space.fits_push(&push, || 0)
            };
            assert!(fits_with(&mut space, 30));
            space.submitted(&Transaction { ops: vec![op] });
            assert!(!space.fits_push(&push, || 0) && !fits_with(&mut space, 30));
            space.begin_input();
            assert!(fits_with(&mut space, 30));
        }
    }

    #[test]
    fn space_can_become_low_within_one_input() {
        let (mut space, data) = (PeerSpace::default(), vec![1; 4 << 20].into());
        space.set_local(LOW_SPACE + (1 << 20), 1 << 40);
        assert!(!space.is_low());
        let write = TxOp::Write { coll: Coll::Meta, oid: GHObject::min(), off: 0, data, fadvise: 0 };
        space.submitted(&Transaction { ops: vec![write] });
        assert!(space.is_low() && !space.fits(NOW, 2, LOW_SPACE, Reserve::Usual));
    }

    #[test]
    fn an_osd_without_a_report_or_with_plenty_of_space_takes_everything() {
        assert!(with_report(0).fits(NOW, 2, 1 << 40, Reserve::Usual));
        assert!(with_report(-1).fits(NOW, 1, 1 << 40, Reserve::Usual));
    }

    #[test]
    fn a_primary_has_no_more_in_flight_than_its_share_of_the_reported_space() {
        let mut space = with_report(-1 - (64 + 30));
        assert!(space.fits(NOW, 2, 30 << 20, Reserve::Usual), "a single write may exceed the share");
        assert!(!space.fits(NOW, 2, 31 << 20, Reserve::Usual));
        space.sent(2, PG, 6 << 20);
        assert!(space.fits(NOW, 2, 4 << 20, Reserve::Usual));
        assert!(!space.fits(NOW, 2, 5 << 20, Reserve::Usual));
        space.committed(2, PG, 6 << 20);
        assert!(space.fits(NOW, 2, 5 << 20, Reserve::Usual));
    }

    #[test]
    fn writes_of_an_earlier_interval_are_not_in_flight() {
        let mut space = with_report(-1 - (64 + 30));
        space.sent(2, PG, 20 << 20);
        space.forget(PG);
        assert!(space.fits(NOW, 2, 30 << 20, Reserve::Usual));
    }

    #[test]
    fn a_report_survives_a_restart_of_its_osd_but_not_its_loss_or_the_end_of_its_full_state() {
        let map = |state: u32| {
            let mut map = OsdMap::default();
            let mut inc = osdmap::Incremental::new(types::Uuid::default(), 1);
            inc.new_max_osd = Some(3);
            inc.new_state.insert(2, state);
            map.apply(&inc).expect("the first map");
            map
        };
        let mut space = with_report(-1);
        let (up, full) = (osd_state::EXISTS | osd_state::UP, osd_state::EXISTS | osd_state::UP | osd_state::FULL);
        for state in [up, osd_state::EXISTS, up, full] {
            space.new_map(&map(state));
            assert!(!space.fits(NOW, 2, 4 << 20, Reserve::Usual));
        }
        space.new_map(&map(up));
        assert!(space.fits(NOW, 2, 4 << 20, Reserve::Usual), "it is no longer full");
        space.reported(NOW, 2, -1);
        space.new_map(&map(osd_state::EXISTS | osd_state::DESTROYED));
        assert!(space.fits(NOW, 2, 4 << 20, Reserve::Usual));
    }

    #[test]
    fn on_a_small_disk_others_are_assumed_to_have_no_more_space_than_we_have() {
        let mut space = PeerSpace { primaries: 3, ..PeerSpace::default() };
        space.set_local(13 << 20, 21 << 20);
        assert!(space.fits(NOW, 1, 4 << 20, Reserve::Usual));
        space.sent(1, PG, 4 << 20);
        assert!(!space.fits(NOW, 1, 4 << 20, Reserve::Usual), "the other primaries may have one in flight, too");
    }

    #[test]
    fn nothing_fits_on_a_full_disk() {
        assert!(!with_report(-1).fits(NOW, 2, 1, Reserve::Hard));
    }

    #[test]
    fn an_idle_osd_gets_one_write_that_fits_into_the_reported_space() {
        let (mut space, later) = (with_report(-1 - 40), Duration::from_secs(6));
        assert!(!space.fits(NOW, 2, 1 << 20, Reserve::Usual));
        space.reported_with_lease(later, 2, Some(-1 - 40));
        assert!(space.fits(later, 2, 16 << 20, Reserve::Usual));
        assert!(!space.fits(later, 2, 17 << 20, Reserve::Usual));
        space.sent(2, PG, 1 << 20);
        assert!(!space.fits(later, 2, 1 << 20, Reserve::Usual), "one at a time");
    }

    #[test]
    fn an_object_in_pieces_begins_only_if_it_fits_beside_those_that_have_begun() {
        let mut space = PeerSpace::default();
        space.set_local(HARD_RESERVE + (10 << 20), 1 << 40);
        // A piece of 1 MiB; all sizes are in MiB.
        let fits = |first, size: u64, promised: u64| {
            let mut push = messages::PushOp { data: vec![0; 1 << 20].into(), ..Default::default() };
            (push.before_progress.first, push.after_progress.data_recovered_to) = (first, 1 << 20);
            push.after_progress.omap_complete = true;
            push.recovery_info.size = size << 20;
            push.recovery_info.copy_subset.insert(0, size << 20);
            space.fits_push(&messages::MOSDPGPush { pushes: vec![push], ..Default::default() }, || promised << 20)
        };
        assert!(fits(true, 4, 5) && !fits(true, 4, 6));
        assert!(fits(false, 4, 100), "it has begun");
        assert!(fits(true, 1, 100), "it is complete");
        assert!(fits(true, 100, 0), "it is the only one");
    }

    #[test]
    fn on_a_nearly_full_disk_large_omaps_are_recovered_one_at_a_time() {
        let mut push = messages::PushOp::default();
        push.before_progress.first = true;
        let (promised, m) = (bytes_to_come(&push), messages::MOSDPGPush { pushes: vec![push], ..Default::default() });
        let fits = |mib: u64, promised| {
            let mut space = PeerSpace::default();
            space.set_local(mib << 20, 1 << 40);
            space.fits_push(&m, || promised)
        };
        assert!(fits(400, 0) && !fits(400, promised) && fits(4000, promised));
    }
}
