//! Which peers have stopped answering pings, and what the monitors are told about them.
//!
//! Each peer is pinged over the cluster and the public network. If a ping is not answered on both within
//! `osd_heartbeat_grace`, this OSD reports the peer as failed (`MOSDFailure`), repeats the report while that lasts, and
//! withdraws it when the peer answers again. The monitors decide whether the peer is down.
//!
//! Unlike in Ceph,
//! - an OSD that has lost more than half of its peers says so in its reports ([`MOSDFailure::ISOLATED`]). Probably it
//!   is the one that is cut off, so the monitors want more evidence before they believe it;
//! - a late peer is also pinged with a small message over a new connection. If it answers that, the network drops large
//!   packets, which needs another fix than a dead host;
//! - at least twelve pings are sent within the grace period, so that a frozen OSD is noticed soon after it. If many OSDs
//!   ping the same ones, each does so less often: the monitors want the reports of a few, and rounds are spread over time,
//!   so that some begin at every moment. This lasts as long as all peers answer.
//!
//! Pings also carry the bounds on clock differences that read leases need (Ceph: `HeartbeatStamps`).

use std::time::Duration;

use messages::{MOSDFailure, MOSDPing, PingOp, SignedSpan};
use node::Now;
use pg::ClockDelta;
use sorted::{SortedMap, SortedSet};
use types::options::Config;
use types::{EntityAddrVec, Epoch, HbPing, OsdId, Uuid};

mod peer;
mod times;

pub use peer::Wanted;
use peer::{HbPeer, Reported};

/// How often a report is repeated, since a new leader among the monitors does not know earlier ones.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two early pings to a peer whose connections break.
const EARLY_PING_INTERVAL: Duration = Duration::from_millis(500);
/// The least number of pings within the grace period, unless they would be less than a second apart.
const PINGS_PER_GRACE: u32 = 12;
/// With so many peers outside the largest subtree, pings are sent at the shortest interval; with twice as many, half as often.
const PINGERS: usize = 10;
/// The least number of pings within the grace period. The monitors rely on it, too (`is_silent_here`).
const PINGS_PER_GRACE_MIN: u32 = 4;
/// Pings without padding are shorter than this.
const SMALL: u32 = 64;
/// After this OSD itself has stood still, it needs this time to read what its peers have answered meanwhile.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The addresses of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HbAddrs {
    pub front: EntityAddrVec,
    pub back: EntityAddrVec,
    pub cluster: EntityAddrVec,
    /// Identifies the instance in reports to the monitors.
    pub public: EntityAddrVec,
}

/// A ping to send.
#[derive(Debug, Clone, PartialEq)]
pub struct PingTo {
    pub osd: OsdId,
    pub net: HbNet,
    pub addrs: EntityAddrVec,
    pub ping: MOSDPing,
    /// Use a new connection, since the existing one may be stuck.
    pub new_connection: bool,
}

/// A report of a peer that does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureReport {
    pub failure: MOSDFailure,
    /// Explanations for the cluster log. Only the first report of a failure has them.
    pub why: Vec<String>,
}

/// A network that pings use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HbNet {
    Back = 0,
    Front = 1,
}

/// See the file's documentation.
#[derive(Debug)]
pub struct Heartbeats {
    peers: SortedMap<OsdId, HbPeer>,
    clocks: SortedMap<OsdId, ClockDelta>,
    clock_epochs: SortedMap<OsdId, Epoch>,
    /// As of the last round.
    unreachable: SortedSet<OsdId>,
    last_round: Duration,
    next_round: Duration,
    /// Between two rounds, if a peer has not answered the last one or there are few peers.
    interval: Duration,
    /// The longest time between two rounds.
    interval_max: Duration,
    /// How many peers there are outside the largest subtree.
    pingers: usize,
    /// When this OSD's rounds begin, as a part of the interval.
    phase: f64,
    grace: Duration,
    min_size: u32,
    min_healthy: f64,
    /// When failures were last looked for, which happens every second.
    checked: Option<Duration>,
    /// Until when none are reported.
    catching_up: Duration,
}

/// What pings and reports say about this OSD.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    pub fsid: Uuid,
    pub epoch: Epoch,
    pub up_from: Epoch,
}

impl HbAddrs {
    fn of(&self, net: HbNet) -> &EntityAddrVec {
        match net {
            HbNet::Back => &self.back,
            HbNet::Front => &self.front,
        }
    }
}

impl Heartbeats {
    pub fn new(cfg: &Config, whoami: OsdId) -> Self {
        let mut hb = Self {
            peers: SortedMap::new(),
            clocks: SortedMap::new(),
            clock_epochs: SortedMap::new(),
            unreachable: SortedSet::new(),
            last_round: Duration::ZERO,
            next_round: Duration::ZERO,
            interval: Duration::ZERO,
            interval_max: Duration::ZERO,
            pingers: 0,
            // Multiples of the golden ratio are spread evenly, however many there are.
            phase: (f64::from(whoami) * 0.618_033_988_749_895).fract().abs(),
            grace: Duration::ZERO,
            min_size: 0,
            min_healthy: 0.0,
            checked: None,
            catching_up: Duration::ZERO,
        };
        hb.configure(cfg);
        hb
    }

    pub fn configure(&mut self, cfg: &Config) {
        self.grace = cfg.secs("osd_heartbeat_grace");
        let at_least = |pings: u32| (self.grace / pings).max(Duration::from_secs(1));
        let wanted = cfg.secs("osd_heartbeat_interval").max(Duration::from_millis(100));
        self.interval = wanted.min(at_least(PINGS_PER_GRACE));
        self.interval_max = wanted.min(at_least(PINGS_PER_GRACE_MIN));
        self.min_size = cfg.u64("osd_heartbeat_min_size").min(64 << 10) as u32;
        self.min_healthy = cfg.f64("osd_heartbeat_min_healthy_ratio");
    }

    pub fn clocks(&self) -> &SortedMap<OsdId, ClockDelta> {
        &self.clocks
    }

    /// See [`pg::Env::unreachable`].
    pub fn unreachable(&self) -> &SortedSet<OsdId> {
        &self.unreachable
    }

    /// Called when a peer sends a message or its session is reset. It then counts as reachable for a while, even if pings fail.
    pub fn session_changed(&mut self, now: Now, osd: OsdId) {
        self.unreachable.remove(&osd);
        if let Some(peer) = self.peers.get_mut(&osd) {
            peer.session_changed = now.mono;
        }
    }

    pub fn peers(&self) -> SortedSet<OsdId> {
        self.peers.keys().copied().collect()
    }

    /// When the next round is due or the next peer becomes overdue.
    pub fn next_wakeup(&self) -> Duration {
        let unreported = self.peers.values().filter(|p| p.reported.is_none());
        // A ping is overdue only *after* its deadline.
        let deadlines = unreported.filter_map(|p| Some(p.deadline(self.grace)? + Duration::from_millis(1)));
        deadlines.min().unwrap_or(Duration::MAX).max(self.catching_up).min(self.next_round)
    }

    pub fn next_round(&self) -> Duration {
        self.next_round
    }

    /// Makes the next round due at once.
    pub fn ping_now(&mut self) {
        self.next_round = Duration::ZERO;
    }

    /// Ping times by peer, for the manager.
    pub fn ping_times(&self) -> SortedMap<OsdId, HbPing> {
        self.peers.iter().filter_map(|(osd, p)| Some((*osd, p.ping_times()?))).collect()
    }

    /// Pings exactly these from now on. Reports about others are dropped without being withdrawn: the map shows those
    /// peers down or elsewhere, or this OSD no longer monitors them.
    pub fn set_peers(&mut self, wanted: SortedMap<OsdId, Wanted>) {
        self.peers.retain(|osd, peer| wanted.get(osd).is_some_and(|w| w.addrs == peer.addrs));
        self.unreachable.retain(|osd| self.peers.contains_key(osd));
        if wanted.len() > self.peers.len() {
            // Read leases need the clocks of new peers.
            self.next_round = self.next_round.min(self.last_round + self.interval);
        }
        for (osd, wanted) in wanted {
            let is_remote = wanted.is_remote;
            self.peers.entry(osd).or_insert_with(|| HbPeer::new(wanted)).is_remote = is_remote;
        }
    }

    /// Sets how many peers there are outside the largest subtree: the monitors count each subtree once.
    pub fn set_pingers(&mut self, pingers: usize) {
        self.pingers = pingers;
    }

    pub fn forget_peer(&mut self, osd: OsdId) {
        self.peers.remove(&osd);
    }

    /// Forgets all peers. While this OSD was down, they had no reason to answer it.
    pub fn forget(&mut self) {
        self.peers.clear();
    }

    /// Whether enough peers answer for this OSD to boot (Ceph: `OSD::_is_healthy`). If not, how many do, and of how
    /// many.
    pub fn healthy(&self, now: Now) -> Result<(), (usize, usize)> {
        let healthy = self.peers.values().filter(|p| p.healthy(now.mono, self.grace)).count();
        let all = self.peers.len();
        if (healthy as f64) < all as f64 * self.min_healthy { Err((healthy, all)) } else { Ok(()) }
    }

    /// Whether more than half of the OSDs in question are lost: this one and the peers in other subtrees, or all peers
    /// if there are none. Half of the grace period suffices to count as lost, because some peers may have answered the
    /// last round before the network failed.
    pub fn isolated(&self, now: Now) -> bool {
        let any_remote = self.peers.values().any(|p| p.is_remote);
        let judged = self.peers.values().filter(|p| p.is_remote || !any_remote);
        let lost = |p: &&HbPeer| p.overdue(now.mono, self.grace / 2) || p.reported.as_ref().is_some_and(|r| r.refused);
        let (all, lost) = (judged.clone().count(), judged.filter(lost).count());
        2 * lost > all + 1
    }

    /// If a round is due: the pings to send.
    pub fn round(&mut self, now: Now, us: Sender) -> Vec<PingTo> {
        if now.mono < self.next_round {
            return Vec::new();
        }
        self.last_round = now.mono;
        self.next_round = now.mono + self.until_next_round(now);
        self.unreachable = self.peers.iter().filter(|(_, p)| p.is_unreachable(now.mono)).map(|(osd, _)| *osd).collect();
        let osds: Vec<OsdId> = self.peers.keys().copied().collect();
        osds.into_iter().flat_map(|osd| self.ping_peer(now, us, osd)).collect()
    }

    /// The time from this round to the next.
    fn until_next_round(&self, now: Now) -> Duration {
        let interval = self.interval.mul_f64(self.pingers as f64 / PINGERS as f64).min(self.interval_max);
        if interval <= self.interval || !self.peers.values().all(HbPeer::has_answered) {
            return self.interval;
        }
        let (wall, every) = (f64::from(now.wall.sec) + f64::from(now.wall.nsec) * 1e-9, interval.as_secs_f64());
        let wait = (self.phase - wall / every).rem_euclid(1.0);
        // This round may be a moment early.
        interval.mul_f64(if wait < 0.02 { wait + 1.0 } else { wait })
    }

    /// A connection to a peer broke: the pings that show at once whether it is still there.
    pub fn ping_early(&mut self, now: Now, us: Sender, osd: OsdId) -> Vec<PingTo> {
        let Some(peer) = self.peers.get_mut(&osd) else { return Vec::new() };
        if peer.reported.is_some() || peer.pinged_early.is_some_and(|at| now.mono < at + EARLY_PING_INTERVAL) {
            return Vec::new();
        }
        peer.pinged_early = Some(now.mono);
        self.ping_peer(now, us, osd)
    }

    fn ping_peer(&mut self, now: Now, us: Sender, osd: OsdId) -> Vec<PingTo> {
        // An upper bound for how far our clock is ahead of theirs.
        let delta_ub = self.clocks.get(&osd).and_then(|c| c.lb).map(|lb| SignedSpan::from_nanos(-lb));
        let Some(peer) = self.peers.get_mut(&osd) else { return Vec::new() };
        let to = |net: HbNet, addrs: &HbAddrs, size: u32, new_connection: bool| {
            let (addrs, ping) = (addrs.of(net).clone(), us.ping(PingOp::Ping, now, size, delta_ub));
            PingTo { osd, net, addrs, ping, new_connection }
        };
        let mut pings = Vec::new();
        for net in peer.probe(now.mono, self.grace) {
            pings.push(to(net, &peer.addrs, 0, true));
        }
        peer.pinged(now.mono);
        pings.extend([HbNet::Front, HbNet::Back].map(|net| to(net, &peer.addrs, self.min_size, false)));
        pings
    }

    /// Handles a ping from a peer and returns the reply, which is as long as the ping.
    pub fn ping(&mut self, now: Now, us: Sender, from: OsdId, m: &MOSDPing) -> MOSDPing {
        let lower = ahead(m.mono_send_stamp, now);
        if self.clock_is_current(from, m.up_from) {
            self.clocks.insert(from, ClockDelta { lb: Some(lower), ub: m.delta_ub.map(difference) });
        }
        let size = m.min_message_size.min(64 << 10);
        let mut reply = us.ping(PingOp::PingReply, now, size, Some(SignedSpan::from_nanos(-lower)));
        reply.ping_stamp = m.ping_stamp;
        reply.mono_ping_stamp = m.mono_ping_stamp;
        reply
    }

    /// Tells a peer that the map shows it down.
    pub fn you_died(&self, now: Now, us: Sender, m: &MOSDPing) -> MOSDPing {
        let mut reply = us.ping(PingOp::YouDied, now, self.min_size, None);
        reply.ping_stamp = m.ping_stamp;
        reply.mono_ping_stamp = m.mono_ping_stamp;
        reply
    }

    /// Handles a reply. If the peer was reported and answers again, returns the message that withdraws the report.
    pub fn reply(&mut self, now: Now, us: Sender, from: OsdId, net: HbNet, m: &MOSDPing) -> Option<MOSDFailure> {
        if self.clock_is_current(from, m.up_from) {
            let lb = Some(ahead(m.mono_send_stamp, now));
            self.clocks.insert(from, ClockDelta { lb, ub: m.delta_ub.map(difference) });
        }
        let peer = self.peers.get_mut(&from)?;
        if m.min_message_size <= SMALL && self.min_size > SMALL {
            peer.answered_small(now.mono, net);
            return None;
        }
        peer.answered(now.mono, now.wall.sec, net, m.mono_ping_stamp.nanos());
        if peer.overdue(now.mono, self.grace) {
            return None;
        }
        let reported = peer.reported.take()?;
        Some(us.failure(from, reported.addrs, 0, 0))
    }

    /// Forgets the clocks of OSDs that have restarted. `up_from` gives the epoch since which an OSD is up in the newest
    /// map. Unlike in Ceph, this happens before any message from the new instance is handled, or its lease would be
    /// measured by the clock of the old one.
    pub fn forget_old_clocks(&mut self, up_from: impl Fn(OsdId) -> Epoch) {
        for (osd, known) in &mut self.clock_epochs {
            if up_from(*osd) > *known {
                *known = up_from(*osd);
                self.clocks.remove(osd);
            }
        }
    }

    /// Whether a ping is from the current instance of a peer, whose clock counts.
    fn clock_is_current(&mut self, from: OsdId, up_from: Epoch) -> bool {
        let known = self.clock_epochs.entry(from).or_insert(up_from);
        if up_from > *known {
            *known = up_from;
            self.clocks.remove(&from);
        }
        up_from >= *known
    }

    /// Nobody listens at an address. If it belongs to a peer, returns the report, which needs no grace period.
    pub fn refused(&mut self, now: Now, us: Sender, osd: OsdId, addrs: &EntityAddrVec) -> Option<MOSDFailure> {
        let peer = self.peers.get_mut(&osd)?;
        // The address may belong to an earlier instance.
        let current = [&peer.addrs.front, &peer.addrs.back, &peer.addrs.cluster].contains(&addrs);
        if !current || peer.reported.as_ref().is_some_and(|r| r.refused) {
            return None;
        }
        let public = peer.addrs.public.clone();
        peer.reported = Some(Reported { addrs: public, isolated: false, at: Some(now.mono), refused: true });
        let isolated = self.isolated(now);
        Some(self.report(now, us, osd, isolated))
    }

    /// Reports of peers that have failed, including those due for repetition: at the interval, or because this OSD has
    /// become isolated or is no longer.
    pub fn failures(&mut self, now: Now, us: Sender) -> Vec<FailureReport> {
        // Almost a grace period without a check: this OSD did not run, so answers may be waiting to be read.
        let pause = (self.grace * 4 / 5).max(Duration::from_secs(2));
        if self.checked.replace(now.mono).is_some_and(|at| now.mono >= at + pause) {
            self.catching_up = now.mono + CATCH_UP;
        }
        if now.mono < self.catching_up {
            return Vec::new();
        }
        let isolated = self.isolated(now);
        let due = |p: &HbPeer| match &p.reported {
            None => p.overdue(now.mono, self.grace),
            Some(r) => r.isolated != isolated || r.at.is_none_or(|at| now.mono >= at + REPORT_INTERVAL),
        };
        let due: Vec<OsdId> = self.peers.iter().filter(|(_, p)| due(p)).map(|(osd, _)| *osd).collect();
        due.into_iter()
            .map(|osd| FailureReport { why: self.why(now, osd), failure: self.report(now, us, osd, isolated) })
            .collect()
    }

    /// What to tell the operator when a peer is reported for the first time.
    fn why(&self, now: Now, osd: OsdId) -> Vec<String> {
        let Some(peer) = self.peers.get(&osd).filter(|p| p.reported.is_none()) else { return Vec::new() };
        let nets = peer.drops_large(now.mono, self.grace).into_iter();
        nets.map(|net| peer::mtu_text(osd, &peer.addrs, net, self.min_size)).collect()
    }

    /// The report of an existing peer, which is marked as reported.
    fn report(&mut self, now: Now, us: Sender, osd: OsdId, isolated: bool) -> MOSDFailure {
        let peer = self.peers.get_mut(&osd).expect("callers pass existing peers");
        let refused = peer.reported.as_ref().is_some_and(|r| r.refused);
        let addrs = peer.addrs.public.clone();
        peer.reported = Some(Reported { addrs: addrs.clone(), isolated, at: Some(now.mono), refused });
        let silent = if refused { 0 } else { now.mono.saturating_sub(peer.silent_since()).as_secs() };
        let flags = MOSDFailure::FAILED
            | if refused { MOSDFailure::IMMEDIATE } else { 0 }
            | if isolated { MOSDFailure::ISOLATED } else { 0 };
        us.failure(osd, addrs, flags, i32::try_from(silent).unwrap_or(i32::MAX))
    }

    /// Makes all reports due again, since the last session with the monitors may have lost them.
    pub fn report_again(&mut self) {
        self.peers.values_mut().filter_map(|p| p.reported.as_mut()).for_each(|r| r.at = None);
    }
}

impl Sender {
    fn ping(self, op: PingOp, now: Now, min_message_size: u32, delta_ub: Option<SignedSpan>) -> MOSDPing {
        let mono = SignedSpan::from_nanos(mono_ns(now));
        MOSDPing {
            fsid: self.fsid,
            map_epoch: self.epoch,
            op,
            ping_stamp: now.wall,
            up_from: self.up_from,
            mono_ping_stamp: mono,
            mono_send_stamp: mono,
            delta_ub,
            min_message_size,
        }
    }

    fn failure(self, osd: OsdId, addrs: EntityAddrVec, flags: u8, failed_for: i32) -> MOSDFailure {
        MOSDFailure {
            paxos: messages::Paxos { version: self.epoch.into(), ..messages::Paxos::default() },
            fsid: self.fsid,
            target_osd: osd,
            target_addrs: addrs,
            epoch: self.epoch,
            flags,
            failed_for,
        }
    }
}

/// A difference of clocks from a peer, within limits that allow calculations with several of them.
fn difference(said: SignedSpan) -> i64 {
    said.nanos().clamp(i64::MIN / 8, i64::MAX / 8)
}

/// How far the clock of a peer is ahead of ours, at least.
fn ahead(its_clock: SignedSpan, now: Now) -> i64 {
    difference(its_clock) - mono_ns(now)
}

fn mono_ns(now: Now) -> i64 {
    now.mono.as_nanos() as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{AddrType, EntityAddr, UTime};

    const US: Sender = Sender { fsid: Uuid([7; 16]), epoch: 9, up_from: 5 };

    fn at(secs: f64) -> Now {
        let wall = UTime::from_duration(Duration::from_secs(1_795_000_000) + Duration::from_secs_f64(secs));
        Now { mono: Duration::from_secs_f64(secs), wall }
    }

    fn addr(port: u16) -> EntityAddrVec {
        EntityAddr::parse(&format!("v2:127.0.0.1:{port}/1"), AddrType::Msgr2).unwrap().into()
    }

    fn config() -> Config {
        let mut cfg = Config::daemon();
        cfg.set("osd_heartbeat_grace", "6", types::options::Source::Cmdline).unwrap();
        cfg.set("osd_heartbeat_interval", "1", types::options::Source::Cmdline).unwrap();
        cfg
    }

    fn with_one_peer() -> Heartbeats {
        let mut hb = Heartbeats::new(&config(), 0);
        let addrs = HbAddrs { front: addr(1), back: addr(2), cluster: addr(4), public: addr(3) };
        hb.set_peers([(2, Wanted { addrs, is_remote: true })].into());
        hb
    }

    /// Peers 1, 2, …: first those in our subtree, then the others.
    fn with_peers(local: i32, remote: i32) -> Heartbeats {
        let mut hb = Heartbeats::new(&config(), 0);
        let wanted = |osd: i32| {
            let at = |n: u16| addr(osd as u16 * 10 + n);
            let addrs = HbAddrs { front: at(1), back: at(2), cluster: at(4), public: at(3) };
            (osd, Wanted { addrs, is_remote: osd > local })
        };
        hb.set_peers((1..=local + remote).map(wanted).collect());
        hb
    }

    /// One round of pings per second, which the peers in `alive` answer.
    fn play(hb: &mut Heartbeats, secs: std::ops::Range<u32>, alive: &[OsdId]) -> Vec<FailureReport> {
        let mut reports = Vec::new();
        for sec in secs {
            for p in hb.round(at(sec.into()), US) {
                if alive.contains(&p.osd) {
                    let m = MOSDPing { op: PingOp::PingReply, ..p.ping };
                    hb.reply(at(f64::from(sec) + 0.01), US, p.osd, p.net, &m);
                }
            }
            reports.extend(hb.failures(at(f64::from(sec) + 0.5), US));
        }
        reports
    }

    fn answer(hb: &mut Heartbeats, secs: f64, ping: &MOSDPing, net: HbNet) -> Option<MOSDFailure> {
        let m = MOSDPing { op: PingOp::PingReply, ..ping.clone() };
        hb.reply(at(secs), US, 2, net, &m)
    }

    #[test]
    fn with_many_peers_rounds_are_rare_and_spread_while_all_answer() {
        let rounds = |whoami: OsdId, answers: bool| {
            let mut hb = Heartbeats::new(&Config::daemon(), whoami);
            hb.set_peers(with_peers(0, 30).peers.into_iter().map(|(osd, p)| (osd, Wanted::of(&p))).collect());
            hb.set_pingers(30);
            let mut begun = Vec::new();
            for tenth in 0..600_u32 {
                let now = at(f64::from(tenth) / 10.0);
                let pings = hb.round(now, US);
                begun.extend((!pings.is_empty()).then_some(tenth));
                for p in pings.into_iter().filter(|_| answers) {
                    hb.reply(now, US, p.osd, p.net, &MOSDPing { op: PingOp::PingReply, ..p.ping });
                }
            }
            begun
        };
        assert_eq!(rounds(0, false).len(), 36, "every 1.7 s");
        let calm = [1, 2, 3].map(|osd| rounds(osd, true));
        assert!(calm.iter().all(|begun| (12..=14).contains(&begun.len())), "every 5 s: {calm:?}");
        let last = calm.each_ref().map(|begun| begun.last().map_or(0, |at| at % 50));
        assert!(last[0].abs_diff(last[1]) > 5 && last[1].abs_diff(last[2]) > 5, "{last:?}");
    }

    #[test]
    fn a_peer_is_unreachable_while_nothing_has_come_from_it_for_long() {
        let mut hb = with_peers(0, 3);
        let unreachable = |hb: &Heartbeats| Vec::from_iter(hb.unreachable().iter().copied());
        play(&mut hb, 1..60, &[1]);
        assert_eq!(unreachable(&hb), [0; 0]);
        hb.session_changed(at(60.0), 2);
        play(&mut hb, 60..100, &[1]);
        assert_eq!(unreachable(&hb), [3]);
        play(&mut hb, 100..1000, &[1]);
        assert_eq!(unreachable(&hb), [2, 3]);
        hb.session_changed(at(1000.0), 2);
        assert_eq!(unreachable(&hb), [3]);
        play(&mut hb, 1000..1002, &[1, 3]);
        assert_eq!(unreachable(&hb), [0; 0]);
    }

    #[test]
    fn absurd_clocks_of_a_peer_are_no_problem() {
        for nanos in [i64::MIN, i64::MAX] {
            let mut hb = with_one_peer();
            let span = SignedSpan::from_nanos(nanos);
            let said = MOSDPing { mono_send_stamp: span, delta_ub: Some(span), ..MOSDPing::default() };
            hb.ping(at(1.0), US, 2, &said);
            hb.reply(at(1.0), US, 2, HbNet::Back, &said);
            assert_eq!(hb.round(at(2.0), US).len(), 2);
        }
    }

    #[test]
    fn a_peer_that_answers_on_one_network_only_is_reported_after_the_grace() {
        let mut hb = with_one_peer();
        let ping = hb.round(at(1.0), US).remove(0).ping;
        answer(&mut hb, 1.1, &ping, HbNet::Back);
        assert!(hb.failures(at(6.9), US).is_empty());
        assert_eq!(hb.next_wakeup(), at(2.0).mono);
        hb.round(at(7.0), US);
        assert_eq!(hb.next_wakeup(), at(7.001).mono, "right after the grace period");
        let report = hb.failures(at(7.5), US).remove(0).failure;
        assert_eq!((report.target_osd, report.flags, &report.target_addrs), (2, MOSDFailure::FAILED, &addr(3)));
        assert!(hb.failures(at(8.0), US).is_empty());
        assert_eq!(hb.failures(at(12.6), US).len(), 1, "a new leader among the monitors needs it, too");
        hb.report_again();
        assert_eq!(hb.failures(at(12.7), US).len(), 1);
    }

    #[test]
    fn an_osd_that_stood_still_reads_the_answers_before_it_reports_anybody() {
        let mut hb = with_one_peer();
        play(&mut hb, 1..10, &[2]);
        let ping = hb.round(at(10.0), US).remove(0).ping;
        // Everything stops for half a minute; then the timer comes first.
        assert!(hb.failures(at(40.0), US).is_empty());
        assert_eq!(hb.next_wakeup(), at(11.0).mono, "the next round is overdue");
        hb.round(at(40.0), US);
        assert_eq!(hb.next_wakeup(), at(41.0).mono);
        answer(&mut hb, 40.1, &ping, HbNet::Front);
        answer(&mut hb, 40.1, &ping, HbNet::Back);
        assert!(hb.failures(at(41.0), US).is_empty(), "the peer has answered");
        assert_eq!(hb.failures(at(46.1), US).len(), 0, "it stood still again");
        assert_eq!(hb.failures(at(47.2), US).len(), 1, "the peer does not answer any more");
    }

    #[test]
    fn a_report_is_withdrawn_when_the_peer_answers_again() {
        let mut hb = with_one_peer();
        let old = hb.round(at(1.0), US).remove(0).ping;
        assert_eq!(hb.failures(at(8.0), US).len(), 1);
        assert_eq!(answer(&mut hb, 8.1, &old, HbNet::Front), None);
        let alive = answer(&mut hb, 8.2, &old, HbNet::Back).expect("the report is withdrawn");
        assert_eq!(alive.flags & MOSDFailure::FAILED, 0);
    }

    #[test]
    fn a_refused_connection_is_reported_at_once_and_once() {
        let mut hb = with_one_peer();
        let report = hb.refused(at(1.0), US, 2, &addr(1)).unwrap();
        assert_eq!(report.flags, MOSDFailure::FAILED | MOSDFailure::IMMEDIATE);
        assert_eq!(hb.refused(at(1.0), US, 2, &addr(2)), None);
    }

    #[test]
    fn a_broken_connection_causes_one_early_ping() {
        let mut hb = with_one_peer();
        hb.round(at(1.0), US);
        assert_eq!(hb.ping_early(at(1.2), US, 2).len(), 2);
        assert!(hb.ping_early(at(1.3), US, 2).is_empty());
        assert!(hb.ping_early(at(1.3), US, 5).is_empty());
    }

    #[test]
    fn an_osd_that_has_lost_most_of_its_peers_reports_itself_as_isolated() {
        let mut hb = with_peers(0, 3);
        play(&mut hb, 1..10, &[1, 2, 3]);
        let reports = play(&mut hb, 10..18, &[1]);
        let isolated: Vec<_> = reports.iter().map(|r| (r.failure.target_osd, r.failure.flags)).collect();
        assert_eq!(isolated, [(2, 1), (3, 1)], "two of four OSDs are lost, which is not a majority");
        let mut hb = with_peers(0, 3);
        play(&mut hb, 1..10, &[1, 2, 3]);
        let reports = play(&mut hb, 10..18, &[]);
        assert!(reports.iter().all(|r| r.failure.flags == MOSDFailure::FAILED | MOSDFailure::ISOLATED), "{reports:?}");
        let back = play(&mut hb, 18..20, &[1, 2]);
        assert_eq!(
            back.last().map(|r| (r.failure.target_osd, r.failure.flags)),
            Some((3, 1)),
            "it is no longer isolated"
        );
    }

    #[test]
    fn peers_on_the_same_host_do_not_count_for_isolation() {
        let mut hb = with_peers(4, 2);
        play(&mut hb, 1..10, &[1, 2, 3, 4, 5, 6]);
        let reports = play(&mut hb, 10..18, &[1, 2, 3, 4]);
        assert_eq!(reports.len(), 2);
        assert!(reports.iter().all(|r| r.failure.flags & MOSDFailure::ISOLATED != 0));
    }

    #[test]
    fn an_isolated_osd_does_not_report_the_first_overdue_peer_as_if_it_were_connected() {
        let mut hb = with_peers(0, 4);
        play(&mut hb, 1..10, &[1, 2, 3, 4]);
        // The network fails before osd.1 has answered the last round, but after the others have.
        play(&mut hb, 10..11, &[2, 3, 4]);
        let reports = play(&mut hb, 11..18, &[]);
        assert!(reports.iter().all(|r| r.failure.flags & MOSDFailure::ISOLATED != 0), "{reports:?}");
    }

    #[test]
    fn a_network_that_drops_large_packets_is_distinguished_from_a_dead_host() {
        let mut hb = with_one_peer();
        let mut reports = Vec::new();
        for sec in 1..9 {
            for p in hb.round(at(sec.into()), US) {
                let large = p.ping.min_message_size > SMALL;
                if !(large && p.net == HbNet::Back) {
                    // On the wire the field holds the actual length, and the reply is as long.
                    let size = p.ping.min_message_size.max(29);
                    let reply = hb.ping(at(sec.into()), US, 7, &MOSDPing { min_message_size: size, ..p.ping });
                    hb.reply(at(f64::from(sec) + 0.01), US, 2, p.net, &reply);
                }
            }
            reports.extend(hb.failures(at(f64::from(sec) + 0.5), US));
        }
        assert_eq!(reports.len(), 1);
        assert_eq!(
            reports[0].why,
            ["osd.2 at v2:127.0.0.1:2/1 answers small pings over the back (cluster) network but not those of 2000 \
                 bytes: large packets are dropped, so check the MTU of both hosts and of the switches between them"]
        );
        // A dead peer answers neither.
        let mut hb = with_one_peer();
        assert_eq!(play(&mut hb, 1..9, &[])[0].why, [""; 0]);
    }

    #[test]
    fn ping_times_are_kept_by_network() {
        let mut hb = with_one_peer();
        let ping = hb.round(at(1.0), US).remove(0).ping;
        answer(&mut hb, 1.004, &ping, HbNet::Front);
        answer(&mut hb, 1.002, &ping, HbNet::Back);
        assert!(hb.ping_times().is_empty());
        let ping = hb.round(at(62.0), US).remove(0).ping;
        answer(&mut hb, 62.1, &ping, HbNet::Front);
        answer(&mut hb, 62.1, &ping, HbNet::Back);
        let times = &hb.ping_times()[&2];
        assert_eq!((times.front.pingtime, times.back.pingtime), ([4_000; 3], [2_000; 3]));
        assert_eq!(times.last_update, 1_795_000_062);
    }

    #[test]
    fn pings_bound_how_far_the_peers_clock_is_ahead() {
        let mut hb = with_one_peer();
        // The peer's clock reads 100 s when ours reads 10 s; it took up to 1 s to get here.
        let mut m = hb.round(at(10.0), US).remove(0).ping;
        m.mono_send_stamp = SignedSpan::from_nanos(100_000_000_000);
        m.up_from = 3;
        let reply = hb.ping(at(11.0), US, 2, &m);
        assert_eq!(hb.clocks()[&2].lb, Some(89_000_000_000));
        assert_eq!(reply.delta_ub, Some(SignedSpan::from_nanos(-89_000_000_000)));
        let next = hb.round(at(12.0), US).remove(0).ping;
        assert_eq!(next.delta_ub, reply.delta_ub, "our clock is at least 89 s behind theirs");
    }

    #[test]
    fn the_clock_of_a_peer_that_has_started_again_is_unknown_until_it_pings() {
        let mut hb = with_one_peer();
        let mut m = hb.round(at(10.0), US).remove(0).ping;
        m.up_from = 3;
        hb.ping(at(11.0), US, 2, &m);
        hb.forget_old_clocks(|_| 3);
        assert!(hb.clocks().contains_key(&2));
        hb.forget_old_clocks(|_| 8);
        assert!(!hb.clocks().contains_key(&2));
        hb.ping(at(12.0), US, 2, &m);
        assert!(!hb.clocks().contains_key(&2), "a late ping from the old instance");
        m.up_from = 8;
        hb.ping(at(13.0), US, 2, &m);
        assert!(hb.clocks().contains_key(&2));
    }
}
