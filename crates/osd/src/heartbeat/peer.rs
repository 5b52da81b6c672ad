//! One peer: which pings it has answered, and for how long it has been silent.

use std::collections::VecDeque;
use std::time::Duration;

use types::{EntityAddrVec, HbPing, OsdId};

use super::times::Window;
use super::{HbAddrs, HbNet};

/// After so much silence, a peer that is still up counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(60);
/// How many unanswered pings are remembered: the oldest and the newest ones.
const OPEN_MAX: usize = 256;

/// A peer to ping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub addrs: HbAddrs,
    /// It is in another CRUSH subtree (`mon_osd_reporter_subtree_level`), so this OSD's own network may be the cause if
    /// it does not answer.
    pub is_remote: bool,
}

#[cfg(test)]
impl Wanted {
    pub fn of(peer: &HbPeer) -> Self {
        Self { addrs: peer.addrs.clone(), is_remote: peer.is_remote }
    }
}

#[derive(Debug, Clone, Copy)]
struct OpenPing {
    sent: Duration,
    awaited: [bool; 2],
}

/// The last report of a peer to the monitors.
#[derive(Debug, Clone)]
pub(crate) struct Reported {
    pub addrs: EntityAddrVec,
    pub isolated: bool,
    /// `None` if the report is due again.
    pub at: Option<Duration>,
    /// The peer refused a connection.
    pub refused: bool,
}

/// See the file's documentation. Arrays by network are in the order of [`HbNet`].
#[derive(Debug, Clone)]
pub(crate) struct HbPeer {
    pub addrs: HbAddrs,
    pub is_remote: bool,
    /// Pings not yet answered on both networks, oldest first.
    open: VecDeque<OpenPing>,
    first_tx: Option<Duration>,
    last_rx: [Option<Duration>; 2],
    /// When a small ping was last answered since the last answer to a large one.
    small_rx: [Option<Duration>; 2],
    times: [Window; 2],
    /// Seconds since 1970.
    last_update: u32,
    pub reported: Option<Reported>,
    /// When it was last pinged between two rounds.
    pub pinged_early: Option<Duration>,
    probed: Option<Duration>,
    /// See [`super::Heartbeats::session_changed`].
    pub session_changed: Duration,
}

impl HbPeer {
    pub fn new(wanted: Wanted) -> Self {
        Self {
            addrs: wanted.addrs,
            is_remote: wanted.is_remote,
            open: VecDeque::new(),
            first_tx: None,
            last_rx: [None; 2],
            small_rx: [None; 2],
            times: Default::default(),
            last_update: 0,
            reported: None,
            pinged_early: None,
            probed: None,
            session_changed: Duration::ZERO,
        }
    }

    /// Whether it has answered all pings, and at least one.
    pub fn has_answered(&self) -> bool {
        self.first_tx.is_some() && self.open.is_empty()
    }

    pub fn pinged(&mut self, mono: Duration) {
        self.first_tx.get_or_insert(mono);
        if self.open.len() == OPEN_MAX {
            self.open.remove(OPEN_MAX / 2);
        }
        self.open.push_back(OpenPing { sent: mono, awaited: [true; 2] });
    }

    pub fn is_unreachable(&self, mono: Duration) -> bool {
        self.overdue(mono, UNREACHABLE_AFTER) && mono > self.session_changed + UNREACHABLE_AFTER
    }

    /// Whether a ping has not been answered on both networks within the grace period.
    pub fn overdue(&self, mono: Duration, grace: Duration) -> bool {
        self.open.front().is_some_and(|oldest| mono > oldest.sent + grace)
    }

    /// When it becomes overdue unless it answers.
    pub fn deadline(&self, grace: Duration) -> Option<Duration> {
        Some(self.open.front()?.sent + grace)
    }

    /// Whether it has answered on both networks and is not overdue (Ceph: `HeartbeatInfo::is_healthy`).
    pub fn healthy(&self, mono: Duration, grace: Duration) -> bool {
        self.last_rx.iter().all(Option::is_some) && !self.overdue(mono, grace)
    }

    /// When the network that has been silent for longer last carried an answer.
    pub fn silent_since(&self) -> Duration {
        let first = self.first_tx.unwrap_or_default();
        self.last_rx.iter().map(|rx| rx.unwrap_or(first)).min().unwrap_or(first)
    }

    /// The networks over which the oldest ping has not been answered within `limit`.
    pub fn late(&self, mono: Duration, limit: Duration) -> Vec<HbNet> {
        let Some(oldest) = self.open.front().filter(|oldest| mono > oldest.sent + limit) else { return vec![] };
        [HbNet::Back, HbNet::Front].into_iter().filter(|net| oldest.awaited[*net as usize]).collect()
    }

    /// The late networks, over which to try a small ping; empty until the next try is due.
    pub fn probe(&mut self, mono: Duration, grace: Duration) -> Vec<HbNet> {
        let nets = self.late(mono, grace / 2);
        if nets.is_empty() || self.probed.is_some_and(|at| mono < at + grace / 4) {
            return Vec::new();
        }
        self.probed = Some(mono);
        nets
    }

    /// A reply counts for its ping and for all older ones on that network.
    pub fn answered(&mut self, mono: Duration, wall_secs: u32, net: HbNet, sent_ns: i64) {
        let i = net as usize;
        self.last_rx[i] = Some(mono);
        self.small_rx[i] = None;
        self.last_update = wall_secs;
        let sent = Duration::from_nanos(u64::try_from(sent_ns).unwrap_or(0));
        if self.open.iter().any(|p| p.sent == sent && p.awaited[i]) {
            self.times[i].add(mono, mono.saturating_sub(sent));
        }
        for ping in self.open.iter_mut().take_while(|p| p.sent <= sent) {
            ping.awaited[i] = false;
        }
        while self.open.front().is_some_and(|p| p.awaited == [false; 2]) {
            self.open.pop_front();
        }
    }

    /// A small ping was answered.
    pub fn answered_small(&mut self, mono: Duration, net: HbNet) {
        self.small_rx[net as usize] = Some(mono);
    }

    /// The networks over which small pings are answered and large ones are not.
    pub fn drops_large(&self, mono: Duration, grace: Duration) -> Vec<HbNet> {
        let late = self.late(mono, grace / 2).into_iter();
        late.filter(|net| self.small_rx[*net as usize].is_some_and(|at| at + grace > mono)).collect()
    }

    pub fn ping_times(&self) -> Option<HbPing> {
        let [back, front] = &self.times;
        let some = !back.is_empty() || !front.is_empty();
        some.then(|| HbPing { last_update: self.last_update, back: back.times(), front: front.times() })
    }
}

/// The warning that large packets are dropped.
pub(crate) fn mtu_text(osd: OsdId, addrs: &HbAddrs, net: HbNet, size: u32) -> String {
    let (name, at) = match net {
        HbNet::Back => ("back (cluster)", &addrs.back),
        HbNet::Front => ("front (public)", &addrs.front),
    };
    format!(
        "osd.{osd} at {at} answers small pings over the {name} network but not those of {size} bytes: large packets \
         are dropped, so check the MTU of both hosts and of the switches between them"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_of_the_pings_to_a_silent_peer_are_remembered() {
        let [front, back, cluster, public] = Default::default();
        let mut peer = HbPeer::new(Wanted { addrs: HbAddrs { front, back, cluster, public }, is_remote: true });
        let secs = Duration::from_secs;
        (1..=10_000).for_each(|sec| peer.pinged(secs(sec)));
        assert_eq!((peer.open.len(), peer.deadline(secs(20))), (OPEN_MAX, Some(secs(21))));
        for net in [HbNet::Back, HbNet::Front] {
            peer.answered(secs(10_000), 0, net, secs(10_000).as_nanos() as i64);
        }
        assert!(peer.has_answered());
    }
}
