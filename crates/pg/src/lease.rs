//! Read leases: until when a primary may serve reads without asking anyone.
//!
//! A primary that is cut off cannot know that others have taken over. So it serves only while a lease
//! runs that all members of the acting set have acknowledged, and members of a later interval wait
//! until every lease that the earlier one may hold has run out (`prior_readable_until_ub`).
//! (Ceph: doc/dev/osd_internals/stale_read; PeeringState::renew_lease and what follows)
//!
//! Replicas serve reads by the same lease (see `replica_read`), once the primary permits it: not while it may not serve
//! itself. What a replica is permitted has been acknowledged by all members, so whoever leads the next interval waits
//! for that as well.
//!
//! The past intervals say whom to wait for. A PG that is clean drops them, so it is not clean while such a lease may
//! run (`active+wait`): otherwise the next primary, which may know of the lease only from other copies, would see
//! nobody to wait for. (Unlike Ceph, where the state is `active+clean+wait`, and the intervals are dropped.)
//!
//! Times are on our own monotonic clock unless said otherwise; zero means none.

use std::time::Duration;

use messages::{MOSDPGLease, MOSDPGLeaseAck};
use sorted::{SortedMap, SortedSet};
use types::{EVersion, Epoch, OsdId, PgHistory, PgLease, PgLeaseAck, Timespan};

use crate::copy::PgCopy;
use crate::env::{ClockDelta, Env};
use crate::injected_bugs::{self, Bug};
use crate::interval::{UpActing, members};
use crate::pg::Pg;
use crate::primary::Primary;
use crate::replica::Replica;

#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// How long one lease runs.
    interval: Duration,
    /// When our permission to serve reads ends.
    readable_until: Duration,
    /// No one of this interval serves later than this.
    readable_until_ub: Duration,
    /// The latest bound that we gave out as primary.
    sent: Duration,
    /// On the primary's clock: the latest bound that it gave us; to be acknowledged.
    from_primary: Timespan,
    /// What each member of the acting set acknowledged.
    acked: SortedMap<OsdId, Duration>,
    /// Members of earlier intervals may serve until then.
    pub prior_readable_until_ub: Duration,
    /// On the primary: peering has all the answers that it needs, so later ones do not change that bound.
    has_all_bounds: bool,
    /// Members of earlier intervals that are down according to the map, but may still be running.
    prior_down: SortedSet<OsdId>,
    /// Those of them that the monitors have confirmed dead in this interval. That remains true when they are removed
    /// from the map, and nobody gets a lease of an earlier interval any more.
    prior_dead: SortedSet<OsdId>,
    /// On a replica: when we last asked the primary for permission to serve reads.
    pub asked_at: Duration,
    /// On a replica: the last epoch in which the blocklist changed. A permission from before it does not count.
    blocklist_epoch: Epoch,
    /// We have announced that we stop serving: others do not wait for our leases.
    resigned: bool,
    renew_at: Option<Duration>,
    /// When to check again whether the leases of earlier intervals have ended.
    recheck_at: Option<Duration>,
}

/// A replica stops serving a hundredth of a lease before it ends: its clock may run slower than its primary's.
const SLACK: u32 = 100;

fn minus(a: Duration, delta_ns: i64) -> Duration {
    let shift = Duration::from_nanos(delta_ns.unsigned_abs());
    if delta_ns >= 0 { a.saturating_sub(shift) } else { a + shift }
}

impl Leases {
    /// The OSD has just started: the remaining time in the stored history counts from now. If the PG was served before, we may
    /// have acknowledged a lease before the restart of which nothing is stored; it cannot run longer than one that begins now.
    /// (Unlike Ceph, which forgets such a lease: if this OSD is the only member of its interval that is asked, a primary that is
    /// cut off may then serve stale data.)
    pub fn started(&mut self, now: Duration, prior: Timespan, served: bool) {
        let prior = prior.to_duration().max(if served { self.interval } else { Duration::ZERO });
        if !prior.is_zero() {
            self.prior_readable_until_ub = now + prior;
        }
    }

    /// The PGs share objects through a split or merge, so the other PG's leases count for this one as well.
    pub fn split_from(&mut self, other: &Self) {
        let theirs = other.prior_readable_until_ub.max(other.readable_until_ub);
        self.prior_readable_until_ub = self.prior_readable_until_ub.max(theirs);
    }

    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// An interval is over.
    pub fn new_interval(&mut self, ua: &UpActing, primary: bool, now: Duration, history: &mut PgHistory) {
        self.has_all_bounds = false;
        self.prior_readable_until_ub = self.prior_readable_until_ub.max(self.readable_until_ub);
        self.refresh_history(now, history);
        self.prior_down.clear();
        self.prior_dead.clear();
        self.readable_until = Duration::ZERO;
        self.readable_until_ub = Duration::ZERO;
        self.sent = Duration::ZERO;
        self.from_primary = Timespan::ZERO;
        self.renew_at = None;
        self.recheck_at = None;
        self.acked =
            if primary { members(&ua.acting).map(|o| (o, Duration::ZERO)).collect() } else { SortedMap::new() };
    }

    /// Writes the remaining time into the history that is shared.
    pub fn refresh_history(&mut self, now: Duration, history: &mut PgHistory) {
        if now >= self.prior_readable_until_ub {
            self.prior_readable_until_ub = Duration::ZERO;
        }
        history.prior_readable_until_ub = self.prior_readable_until_ub.saturating_sub(now).into();
    }

    /// Merges what a peer's history says about earlier leases (the part of Ceph's `pg_history_t::merge` that depends on
    /// the clock). To be called after the rest is merged.
    ///
    /// The longest bound counts. A shorter one proves nothing: its owner may not have been a member, may have missed the last
    /// leases, or may have restarted. (Unlike Ceph, which takes that of whoever knows of the latest start, or else the shortest.)
    pub fn merge(&mut self, now: Duration, mine: &mut PgHistory, theirs: &PgHistory) {
        if !self.has_all_bounds {
            let until = now + theirs.prior_readable_until_ub.to_duration();
            self.prior_readable_until_ub = self.prior_readable_until_ub.max(until);
        }
        self.refresh_history(now, mine);
    }

    /// Peering begins to ask others. Notes which members of past intervals are down.
    pub fn set_prior_down(&mut self, down: &SortedSet<OsdId>) {
        self.has_all_bounds = false;
        self.prior_down = down.difference(&self.prior_dead).copied().collect();
    }

    /// Notes which of them are known to be dead. Whether there were new ones.
    pub fn forget_dead(&mut self, is_dead: impl Fn(OsdId) -> bool) -> bool {
        let before = self.prior_dead.len();
        let dead = self.prior_down.iter().copied().filter(|o| is_dead(*o));
        self.prior_dead.extend(dead);
        self.prior_down.retain(|o| !self.prior_dead.contains(o));
        self.prior_dead.len() > before
    }

    /// Every member of a past interval that is up has answered, and so knows that its interval is over. Whether nobody
    /// is left to wait for.
    ///
    /// An OSD that is up but has not answered may be cut off and still serve; if it is marked down later, it must be
    /// waited for. (Unlike Ceph, which drops the bound as soon as all are up.)
    pub fn all_heard(&mut self) -> bool {
        self.has_all_bounds = true;
        let freed = self.prior_down.is_empty();
        if freed {
            self.prior_readable_until_ub = Duration::ZERO;
        }
        freed
    }

    pub fn renew(&mut self, whoami: OsdId, now: Duration) {
        self.sent = now + self.interval;
        self.recalc(whoami);
    }

    fn recalc(&mut self, whoami: OsdId) {
        let acked = self.acked.iter().filter(|(o, _)| **o != whoami).map(|(_, t)| *t).min();
        let min = acked.map_or(self.sent, |a| a.min(self.sent));
        self.readable_until = min;
        self.readable_until_ub = self.readable_until_ub.max(min);
    }

    pub fn lease(&self) -> PgLease {
        PgLease {
            readable_until: self.readable_until.into(),
            readable_until_ub: self.sent.into(),
            interval: self.interval.into(),
        }
    }

    pub fn ack(&self) -> PgLeaseAck {
        PgLeaseAck { readable_until_ub: self.from_primary }
    }

    /// A replica receives a lease.
    pub fn told(&mut self, now: Duration, lease: &PgLease, clock: ClockDelta) {
        if lease.readable_until_ub.ns > self.from_primary.ns {
            self.from_primary = lease.readable_until_ub;
        }
        let bound = match clock.lb {
            Some(lb) => minus(lease.readable_until_ub.to_duration(), lb),
            None => now + lease.interval.to_duration(),
        };
        self.readable_until_ub = self.readable_until_ub.max(bound);
    }

    /// Whether reads may be served by our own lease.
    pub fn holds(&self, now: Duration) -> bool {
        self.readable_until > now && !self.resigned
    }

    /// The primary permits a replica to serve reads for as long as it does itself.
    pub fn permitted(&mut self, lease: &PgLease, clock: ClockDelta) {
        if let (false, Some(ub)) = (lease.readable_until.is_zero(), clock.ub) {
            let until = minus(lease.readable_until.to_duration(), ub);
            let slack = lease.interval.to_duration() / SLACK;
            self.readable_until = self.readable_until.max(until.saturating_sub(slack));
        }
    }

    /// A replica serves no reads until its primary has this map too, and has sent all writes that it took from the clients that
    /// are shut out now. Otherwise their successors could read data that then changes. (Unlike Ceph.)
    pub fn blocklist_changed(&mut self, epoch: Epoch) {
        if !injected_bugs::has(Bug::UnfencedRead) {
            (self.readable_until, self.blocklist_epoch) = (Duration::ZERO, epoch);
        }
    }

    /// A member acknowledged a lease (in terms of our clock). Whether we may serve for longer now.
    pub fn acknowledged(&mut self, whoami: OsdId, from: OsdId, ack: &PgLeaseAck) -> bool {
        let until = ack.readable_until_ub.to_duration();
        match self.acked.get_mut(&from) {
            Some(at) if *at < until => *at = until,
            _ => return false,
        }
        let before = self.readable_until;
        self.recalc(whoami);
        self.readable_until > before
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        [self.renew_at, self.recheck_at].into_iter().flatten().min()
    }
}

/// Whether reads (and writes, which must be ordered with them) may be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readable {
    Yes,
    /// Members of an earlier interval may still serve (`wait`).
    Wait,
    /// Our own lease ran out (`laggy`).
    Laggy,
}

impl PgCopy {
    pub(crate) fn readable(&self, now: Duration) -> Readable {
        if self.leases.prior_readable_until_ub > now && !injected_bugs::has(Bug::IgnoredLease) {
            Readable::Wait
        } else if !self.leases.holds(now) {
            Readable::Laggy
        } else {
            Readable::Yes
        }
    }

    /// How long a lease of this pool runs (Ceph: `PGPool::get_readable_interval`).
    pub(crate) fn set_lease_interval(&mut self, env: &Env) {
        let of_pool = self.pool.opts.get_f64("read_lease_interval").and_then(|s| Duration::try_from_secs_f64(s).ok());
        let default = env.cfg.heartbeat_grace.mul_f64(env.cfg.pool_default_read_lease_ratio.clamp(0.0, 1.0));
        self.leases.set_interval(of_pool.unwrap_or(default));
    }

    /// Plans to check again when the leases of earlier intervals have ended.
    pub(crate) fn plan_readable_check(&mut self, env: &Env) {
        let until = self.leases.prior_readable_until_ub;
        self.leases.recheck_at = (until > env.now.mono).then_some(until);
    }

    pub(crate) fn acknowledge_lease(&self, env: &mut Env, wants_committed_to: bool) {
        let (epoch, spgid, lease_ack) = (self.map.epoch, self.id, self.leases.ack());
        let (free_space, store_size) = (Some(env.space.local_report()), Some(env.space.local_size()));
        env.send_osd(
            self.ua.acting_primary,
            MOSDPGLeaseAck { epoch, spgid, lease_ack, wants_committed_to, free_space, store_size },
        );
    }

    pub(crate) fn take_lease(&mut self, env: &Env, from: OsdId, lease: &PgLease) {
        self.leases.told(env.now.mono, lease, clock_of(env, from));
    }
}

impl Pg {
    /// The OSD shuts down and announces that it is dead, so others may serve before it sees the map that says so: no
    /// reads are served here from now on. (Unlike Ceph, which serves until a map has it down.)
    pub fn resign(&mut self) {
        self.pg.leases.resigned = true;
    }
}

impl Primary {
    /// Renews the lease, tells the members, and plans the next renewal.
    pub(crate) fn renew_leases(&mut self, pg: &mut PgCopy, env: &mut Env) {
        pg.set_lease_interval(env);
        pg.leases.renew(pg.whoami, env.now.mono);
        // Backfill targets get it only so that they report their free space.
        let targets = self.backfill_targets.iter().copied().filter(|o| !pg.is_acting(*o));
        for osd in members(&pg.ua.acting).chain(targets).filter(|o| *o != pg.whoami) {
            // One must be under way: its answer may be all that shows that the member is back.
            if self.leases_unanswered.insert(osd) || !env.unreachable.contains(&osd) {
                self.send_lease(pg, env, osd);
            }
        }
        // Replicas serve by the lease before this one: the next must arrive before it ends.
        pg.leases.renew_at = Some(env.now.mono + pg.leases.interval.mul_f64(0.4));
    }

    /// Sends a member the lease, with the permission to serve reads if we serve them ourselves.
    fn send_lease(&self, pg: &PgCopy, env: &mut Env, osd: OsdId) {
        // A blocklisted client's write may have been lost with a session, and reach the replica after this lease.
        let has_late_write = self.repops.ops().any(|op| op.is_blocklisted(&pg.map));
        let serves = self.serves(pg) && pg.readable(env.now.mono) != Readable::Wait && !has_late_write;
        let committed_to = if serves && pg.is_acting(osd) { pg.last_update_ondisk } else { EVersion::ZERO };
        let (epoch, spgid, lease) = (pg.map.epoch, pg.id, pg.leases.lease());
        env.send_osd(osd, MOSDPGLease { epoch, spgid, lease, committed_to });
    }

    pub(crate) fn leases_due(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if pg.leases.renew_at.is_some_and(|t| t <= env.now.mono) {
            pg.leases.renew_at = None;
            if self.all_activated() {
                self.renew_leases(pg, env);
            }
        }
        if pg.leases.recheck_at.is_some_and(|t| t <= env.now.mono) {
            pg.leases.recheck_at = None;
            self.recheck_readable(pg, env);
        }
    }

    pub(crate) fn on_lease_ack(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLeaseAck) {
        if pg.is_stale(from, m.epoch) || !self.is_active() {
            return;
        }
        self.leases_unanswered.remove(&from);
        env.space.reported_with_lease(env.now.mono, from, m.free_space);
        env.space.reported_size(from, m.store_size);
        // A small disk can run out of space without a new map.
        self.release_slots_if_too_full(pg, env);
        self.take_lease_ack(pg, env, from, &m.lease_ack);
        if m.wants_committed_to && pg.is_acting(from) {
            self.send_lease(pg, env, from);
        }
    }

    pub(crate) fn take_lease_ack(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, ack: &PgLeaseAck) {
        if pg.leases.acknowledged(pg.whoami, from, ack) {
            self.recheck_readable(pg, env);
        }
    }
}

impl Replica {
    pub(crate) fn on_lease(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLease) {
        if pg.is_stale(from, m.epoch) || !self.is_active() {
            return;
        }
        pg.take_lease(env, from, &m.lease);
        if !m.committed_to.is_zero() && m.epoch >= pg.leases.blocklist_epoch {
            pg.leases.permitted(&m.lease, clock_of(env, from));
            pg.last_update_ondisk = pg.last_update_ondisk.max(m.committed_to);
        }
        pg.acknowledge_lease(env, false);
    }
}

fn clock_of(env: &Env, osd: OsdId) -> ClockDelta {
    env.clocks.get(&osd).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A member of the interval that began with epoch 10, which holds a lease of its primary until 9 s.
    fn ended_member() -> (Leases, PgHistory) {
        let mut history = PgHistory { last_interval_started: 10, ..PgHistory::default() };
        let mut leases = Leases::default();
        let lease =
            PgLease { readable_until_ub: (9 * SECOND).into(), interval: (9 * SECOND).into(), ..PgLease::default() };
        leases.told(SECOND, &lease, ClockDelta { lb: Some(0), ub: Some(0) });
        leases.new_interval(&UpActing::default(), true, 2 * SECOND, &mut history);
        (leases, history)
    }

    #[test]
    fn a_backfill_target_that_never_held_a_lease_does_not_end_a_members() {
        let (mut leases, mut mine) = ended_member();
        let theirs = PgHistory { last_interval_started: 10, ..PgHistory::default() };
        leases.merge(3 * SECOND, &mut mine, &theirs);
        assert_eq!(leases.prior_readable_until_ub, 9 * SECOND);
        assert_eq!(mine.prior_readable_until_ub.to_duration(), 6 * SECOND);
    }

    #[test]
    fn a_longer_bound_counts_until_all_have_answered() {
        let (mut leases, mut mine) = ended_member();
        let theirs = PgHistory { prior_readable_until_ub: (8 * SECOND).into(), ..PgHistory::default() };
        leases.merge(3 * SECOND, &mut mine, &theirs);
        assert_eq!(leases.prior_readable_until_ub, 11 * SECOND);
        assert!(leases.all_heard());
        leases.merge(4 * SECOND, &mut mine, &theirs);
        assert_eq!(leases.prior_readable_until_ub, Duration::ZERO);
    }

    #[test]
    fn a_replica_serves_until_the_earliest_moment_at_which_the_lease_may_end_by_its_own_clock() {
        let ends = |lb, ub| {
            let mut leases = Leases::default();
            let (until, interval) = ((20 * SECOND).into(), (10 * SECOND).into());
            leases.permitted(&PgLease { readable_until: until, interval, ..PgLease::default() }, ClockDelta { lb, ub });
            leases.readable_until
        };
        let seconds = |s: i64| Some(s * 1_000_000_000);
        // The primary's clock is ahead by 3 to 5 s.
        assert_eq!(ends(seconds(3), seconds(5)), Duration::from_millis(14_900));
        assert_eq!(ends(seconds(-5), seconds(-3)), Duration::from_millis(22_900));
        assert_eq!(ends(seconds(3), None), Duration::ZERO);
    }
}
