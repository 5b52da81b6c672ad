//! The primary of an interval: its state, and the messages that it handles.
//!
//! It is created with the interval and dropped at its end, so results of an earlier interval cannot be mistaken for
//! current ones, and a replica has no such state at all.

use std::time::Duration;

use messages::Body;
use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, OsdId, PgInfo};

use crate::backfill::Backfill;
use crate::choose::LEAVES_OUT_FULL;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::given_up::GivenUp;
use crate::missing::Missing;
use crate::missing_loc::MissingLoc;
use crate::peering::LEADS_FOR_FULL;
use crate::peering::Peering;
use crate::recovery::Recovery;
use crate::replicated::RepOps;
use crate::resend::Resend;
use crate::reserve::Stage;
use crate::salvage::Salvage;
use crate::scrub::Scrub;
use crate::snap_trim::SnapTrim;
use crate::unanswered::Unanswered;

/// The phase of the interval. The names are Ceph's.
#[derive(Debug)]
pub(crate) enum Phase {
    /// A new interval, or peering that must begin again; until the next `activate_map`.
    Reset,
    Peering(Peering),
    /// Another acting set has been requested.
    WaitActingChange,
    Active(Active),
}

/// State while the PG is active (or peered).
#[derive(Debug)]
pub(crate) struct Active {
    /// Members of `acting_recovery_backfill` that committed the activation.
    pub activated: SortedSet<OsdId>,
    /// All of them did.
    pub all_activated: bool,
    /// The members that have not yet, and what each was sent.
    pub activating: SortedMap<OsdId, Activation>,
    pub stage: Stage,
    /// A target had no space when it was last asked.
    pub backfill_toofull: bool,
}

/// How a member was activated.
#[derive(Debug)]
pub(crate) struct Activation {
    pub how: Catchup,
    /// It did not have the PG, so it needs the past intervals as well.
    pub with_past: bool,
}

#[derive(Debug)]
pub(crate) enum Catchup {
    /// Its log is ours.
    UpToDate,
    /// It lacks what was written since.
    LogSince(EVersion),
    /// It is backfilled from the start.
    Backfill,
}

/// What is known of the other copies.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub info: SortedMap<OsdId, PgInfo>,
    pub missing: SortedMap<OsdId, Missing>,
    pub missing_requested: SortedSet<OsdId>,
    /// Strays that were told to delete their copies.
    pub purged: SortedSet<OsdId>,
    /// Have a copy, but are not members.
    pub strays: SortedSet<OsdId>,
    pub might_have_unfound: SortedSet<OsdId>,
    /// Members that can keep unchanged data of an object ([`crate::old_copy`]).
    pub keep_old_data: SortedSet<OsdId>,
    /// Members that know [`os::TxOp::SpliceAttr`].
    pub splice_attrs: SortedSet<OsdId>,
    /// Those that would not hand the PG back to a full OSD for its longer log.
    pub leave_out_full: SortedSet<OsdId>,
    /// Those that would keep the PG while its primary is full and lacks objects.
    pub lead_for_full: SortedSet<OsdId>,
    /// Those whose log does not join ours: their last update does not tell which of our writes they have.
    pub diverged: SortedSet<OsdId>,
}

#[derive(Debug)]
pub(crate) struct Primary {
    whoami: OsdId,
    pub phase: Phase,
    pub peers: Peers,
    /// Everyone who gets every write, including this OSD: the acting set and the backfill targets.
    pub actingbackfill: SortedSet<OsdId>,
    /// Members that the log does not bring up to date. They join the acting set when they are backfilled.
    pub backfill_targets: SortedSet<OsdId>,
    /// The acting set that the monitors were asked for; empty if this one is right.
    pub want_acting: Vec<OsdId>,
    /// The monitors do not know yet that we are alive in this interval.
    pub need_up_thru: bool,
    /// The OSDs that peering or activation waits for.
    pub blocked_by: SortedSet<OsdId>,
    pub missing_loc: MissingLoc,
    pub recovery: Recovery,
    pub backfill: Backfill,
    pub repops: RepOps,
    /// Up to where all members may trim their logs.
    pub trim_to: EVersion,
    pub trim: SnapTrim,
    pub scrub: Scrub,
    pub unanswered: Unanswered,
    pub given_up: GivenUp,
    pub salvage: Option<Box<Salvage>>,
    pub resend: Resend,
    /// The members that have not answered since the last renewal.
    pub leases_unanswered: SortedSet<OsdId>,
}

impl Primary {
    pub fn new(whoami: OsdId) -> Self {
        Self {
            whoami,
            phase: Phase::Reset,
            peers: Peers::default(),
            actingbackfill: SortedSet::new(),
            backfill_targets: SortedSet::new(),
            want_acting: Vec::new(),
            need_up_thru: false,
            blocked_by: SortedSet::new(),
            missing_loc: MissingLoc::default(),
            recovery: Recovery::default(),
            given_up: GivenUp::default(),
            backfill: Backfill::default(),
            repops: RepOps::default(),
            trim_to: EVersion::ZERO,
            trim: SnapTrim::default(),
            scrub: Scrub::default(),
            unanswered: Unanswered::default(),
            salvage: None,
            resend: Resend::default(),
            leases_unanswered: SortedSet::new(),
        }
    }

    /// Everyone who gets every write, except this OSD.
    pub fn replicas(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.actingbackfill.iter().copied().filter(|osd| *osd != self.whoami)
    }

    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active(_))
    }

    /// Whether the PG is active on all members.
    pub fn all_activated(&self) -> bool {
        matches!(&self.phase, Phase::Active(a) if a.all_activated)
    }

    pub fn enter(&mut self, pg: &mut PgCopy, env: &Env, phase: Phase) {
        self.phase = phase;
        pg.entered(env, self.state_name());
    }

    pub fn on_message(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, body: Body) {
        match body {
            Body::MOSDPGNotify2(m) => {
                self.peers.leave_out_full.extend((tid & LEAVES_OUT_FULL != 0).then_some(from));
                self.peers.lead_for_full.extend((tid & LEADS_FOR_FULL != 0).then_some(from));
                self.on_notify(pg, env, from, m.notify);
            }
            Body::MOSDPGInfo2(m) => self.on_info(pg, env, from, tid, &m),
            Body::MOSDPGLog(m) => self.on_log(pg, env, from, *m),
            Body::MOSDPGLeaseAck(m) => self.on_lease_ack(pg, env, from, m),
            Body::MRecoveryReserve(m) => self.on_recovery_reserve(pg, env, from, &m),
            Body::MBackfillReserve(m) => self.on_backfill_reserve(pg, env, from, &m),
            Body::MOSDPGScan(m) => self.on_scan(pg, env, from, *m),
            Body::MOSDPGBackfill(m) => self.on_backfill(pg, env, from, &m),
            Body::MOSDRepOpReply(m) => self.on_repop_reply(pg, env, from, tid, &m),
            Body::MOSDPGPush(m) => self.on_push(pg, env, from, m),
            Body::MOSDPGPushReply(m) => self.on_push_reply(pg, env, from, tid, m),
            Body::MOSDScrubReserve(m) => self.on_scrub_reserve(pg, env, from, &m),
            Body::MOSDRepScrubMap(m) => self.on_rep_scrub_map(pg, env, from, tid, &m),
            Body::MOSDPGRecoveryDeleteReply(m) => self.on_recovery_delete_reply(pg, env, from, m),
            _ => (),
        }
    }

    pub fn timers_due(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.give_way_if_due(pg, env);
        self.leases_due(pg, env);
        self.watches_due(pg, env);
        self.resend_due(pg, env);
        self.recovery_due(pg, env);
        if self.recovery.look_up_at.take_if(|at| *at <= env.now.mono).is_some() {
            self.forget_absent_objects(pg, env);
        }
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        [self.trim.next_wakeup(), self.scrub.next_wakeup(), self.resend.at, self.recovery_wakeup()]
            .into_iter()
            .chain([
                self.recovery.awaited.next_wakeup(),
                self.salvage.as_ref().map(|s| s.wake_at),
                self.recovery.look_up_at,
                self.backfill.give_way_at,
            ])
            .flatten()
            .min()
    }

    /// Whether a member gets the data of writes to an object. All do, except backfill targets that have not reached it.
    pub fn is_backfilled_at(&self, osd: OsdId, soid: &HObject) -> bool {
        soid <= self.backfill.last_started() || self.peers.info.get(&osd).is_none_or(|i| *soid <= i.last_backfill)
    }

    /// Forgets what is known of a copy.
    pub fn forget_peer(&mut self, osd: OsdId) {
        self.peers.info.remove(&osd);
        self.peers.missing.remove(&osd);
        self.peers.missing_requested.remove(&osd);
        self.peers.strays.remove(&osd);
    }

    /// Forgets copies whose OSDs are down.
    pub fn remove_down_peers(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let map = pg.map.clone();
        let gone: Vec<OsdId> = self.peers.info.keys().copied().filter(|o| !map.is_up(*o)).collect();
        gone.into_iter().for_each(|osd| self.forget_peer(osd));
        self.peers.purged.retain(|o| map.is_up(*o));
        self.missing_loc.remove_source(|o| !map.is_up(o));
        self.stop_awaiting_unfound_clones(pg);
        self.stop_blocking_for_unfound(pg);
        for (soid, ..) in self.recovery.pulls().filter(|(_, from, _)| !map.is_up(*from)) {
            pg.drop_temp_object(soid);
        }
        let slots = self.recovery.drop_pulls_from(|o| !map.is_up(o));
        env.out.extend((slots > 0).then_some(PgOutput::RecoveryDone { slots }));
    }
}
