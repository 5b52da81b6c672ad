//! A copy that is not the primary: a replica, or a stray copy.
//!
//! ```text
//!  Reset ─► Stray ─► Activating ─► Active          (Ceph: `Started/Stray`, `Started/ReplicaActive`)
//!             │  the primary's word  on disk
//!             └─► Deleting, if the primary needs no copy here
//! ```

use std::collections::{BTreeMap, VecDeque};

use messages::{Body, MOSDPGInfo2, MOSDPGLog, MOSDPGNotify2, Message};
use node::{Level, Token};
use types::{EVersion, Epoch, HObject, OsdId, PgInfo, PgLogData, PgNotify, PgQuery, PgQueryKind};

use crate::choose::LEAVES_OUT_FULL;
use crate::copy::{OnCommit, PgCopy};
use crate::env::Env;
use crate::log_admission::TAKES_REFUSAL;
use crate::merge_log::{merge_log, rewind_divergent};
use crate::old_copy::KEEPS_OLD_DATA;
use crate::ops::SPLICES_ATTRS;
use crate::peering::LEADS_FOR_FULL;
use crate::reserve::RemoteSlot;
use crate::scrub::ReplicaScrub;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// A new interval; until the next `activate_map`.
    Reset,
    /// Not (yet) told by the primary to be active.
    Stray,
    /// Activated by the primary; not committed yet.
    Activating,
    Active,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub phase: Phase,
    /// The primary does not know yet that we have a copy.
    send_notify: bool,
    /// Objects (by their heads) that were recovered, but are not on disk yet.
    pub recovered: BTreeMap<HObject, Token>,
    /// Writes that are not on disk yet, and the first entry of each in the log.
    pub written: VecDeque<(Token, EVersion)>,
    /// The slot that the primary asked for.
    pub slot: Option<RemoteSlot>,
    /// The last attempt to list our objects for backfill failed.
    pub cannot_list: bool,
    pub scrub: ReplicaScrub,
}

impl Default for Replica {
    fn default() -> Self {
        Self {
            phase: Phase::Reset,
            send_notify: true,
            recovered: BTreeMap::new(),
            written: VecDeque::new(),
            slot: None,
            cannot_list: false,
            scrub: ReplicaScrub::default(),
        }
    }
}

impl Replica {
    /// Whether the primary has told us to be active.
    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Activating | Phase::Active)
    }

    pub fn state_name(&self) -> &'static str {
        match self.phase {
            Phase::Reset => "Reset",
            Phase::Stray => "Started/Stray",
            Phase::Activating | Phase::Active => "Started/ReplicaActive",
        }
    }

    /// The interval has begun.
    pub fn start(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.phase = Phase::Stray;
        pg.entered(env, self.state_name());
        self.notify_primary(pg, env);
    }

    /// The session with the primary was lost: reports our state again.
    pub fn primary_reset(&mut self, pg: &mut PgCopy, env: &mut Env) {
        match self.phase {
            Phase::Reset => (),
            Phase::Stray => self.notify_primary(pg, env),
            Phase::Activating | Phase::Active => self.acknowledge_activation(pg, env),
        }
    }

    pub fn on_message(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, body: Body) {
        match body {
            Body::MOSDPGQuery2(m) => self.on_query(pg, env, from, m.query),
            Body::MOSDPGInfo2(m) => self.on_info(pg, env, from, *m),
            Body::MOSDPGLog(m) => self.on_log(pg, env, from, tid, *m),
            Body::MOSDPGLease(m) => self.on_lease(pg, env, from, m),
            Body::MOSDPGTrim(m) => self.on_trim(pg, env, from, &m),
            Body::MRecoveryReserve(m) => self.on_recovery_reserve(pg, env, from, &m),
            Body::MBackfillReserve(m) => self.on_backfill_reserve(pg, env, from, &m),
            Body::MOSDPGScan(m) => self.on_scan(pg, env, from, *m),
            Body::MOSDPGBackfill(m) => self.on_backfill(pg, env, from, *m),
            Body::MOSDPGBackfillRemove(m) => self.on_backfill_remove(pg, from, m),
            Body::MOSDRepOp(mut m) => self.on_repop(pg, env, from, tid, &mut m),
            Body::MOSDPGPush(m) => self.on_push(pg, env, from, tid, m),
            Body::MOSDPGPull(m) => self.on_pull(pg, env, from, m),
            Body::MOSDPGRecoveryDelete(m) => self.on_recovery_delete(pg, env, from, m),
            Body::MOSDScrubReserve(m) => self.on_scrub_reserve(pg, env, from, &m),
            Body::MOSDRepScrub(m) => self.on_rep_scrub(pg, from, tid, &m),
            _ => (),
        }
    }

    fn on_info(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGInfo2) {
        if pg.is_old(m.epoch_sent, m.min_epoch) || from != pg.ua.acting_primary {
            return;
        }
        match self.phase {
            Phase::Reset => (),
            Phase::Stray => self.stray_info(pg, env, from, m),
            Phase::Activating | Phase::Active => self.history_shared(pg, env, from, &m),
        }
    }

    fn on_log(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: MOSDPGLog) {
        if pg.is_old(m.epoch, m.query_epoch) || from != pg.ua.acting_primary {
            return;
        }
        match self.phase {
            Phase::Reset => (),
            Phase::Stray if tid & TAKES_REFUSAL != 0 && self.refuses_activation(pg, env, from, &m) => (),
            Phase::Stray => self.stray_log(pg, env, from, m),
            Phase::Activating | Phase::Active => self.activated_again(pg, env, from, &m),
        }
    }

    /// Tells the primary that there is a copy here.
    pub fn notify_primary(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let primary = pg.ua.acting_primary;
        if !self.send_notify || primary < 0 || primary == pg.whoami {
            return;
        }
        let epoch = pg.map.epoch;
        self.send_info(pg, env, primary, epoch);
    }

    fn send_info(&mut self, pg: &mut PgCopy, env: &mut Env, to: OsdId, query_epoch: Epoch) {
        pg.leases.refresh_history(env.now.mono, &mut pg.info.history);
        env.send_osd(to, notify(pg, query_epoch));
    }

    pub fn on_query(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, query: PgQuery) {
        if pg.is_old(query.epoch_sent, query.epoch_sent) || self.phase == Phase::Reset || from != pg.ua.acting_primary {
            return;
        }
        pg.update_history(env, &query.history);
        if query.kind == PgQueryKind::Info {
            return self.send_info(pg, env, from, query.epoch_sent);
        }
        let since = match query.kind {
            PgQueryKind::Log if query.since >= pg.log.tail => query.since,
            PgQueryKind::Log if !query.since.is_zero() => {
                let text = format!(
                    "{} was asked for the log since {}, but it begins at {}; sent all of it",
                    pg.id.pgid, query.since, pg.log.tail
                );
                env.cluster_log(Level::Error, text);
                EVersion::ZERO
            }
            _ => EVersion::ZERO,
        };
        let m = MOSDPGLog {
            epoch: pg.map.epoch,
            query_epoch: query.epoch_sent,
            info: pg.info.clone(),
            log: pg.log.copy_after(since),
            missing: pg.missing.to_wire(),
            ..MOSDPGLog::default()
        };
        env.send_osd(from, m);
    }

    // --- Stray: the primary activates us

    /// Our log is that of the primary, perhaps with divergent writes at the end.
    fn stray_info(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGInfo2) {
        if pg.info.last_update < m.info.last_update {
            return;
        }
        if pg.info.last_update > m.info.last_update {
            if m.info.last_update < pg.log.tail {
                return;
            }
            let removed = rewind_divergent(&mut pg.log, &mut pg.missing, &mut pg.info, m.info.last_update);
            pg.remove_objects(removed);
            if !pg.info.is_incomplete() {
                pg.info.stats = m.info.stats.clone();
            }
            pg.info.purged_snaps = m.info.purged_snaps.clone();
        }
        if let Some(lease) = &m.lease {
            pg.take_lease(env, from, lease);
        }
        self.activate(pg, env, m.info.last_epoch_started);
    }

    /// The primary sends what we lack of its log.
    fn stray_log(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLog) {
        if m.info.last_backfill == HObject::min() {
            if !is_sane(&m) {
                let text = format!("{} osd.{from} sent an invalid log to start from", pg.id);
                return env.cluster_log(Level::Error, text);
            }
            pg.admit_log_of_target(env, &m.log);
            self.restart_as_backfill_target(pg, &m.info, m.log);
        } else if !self.follow_log(pg, env, &m.info, m.log) {
            return;
        }
        if let Some(lease) = &m.lease {
            pg.take_lease(env, from, lease);
        }
        self.activate(pg, env, m.info.last_epoch_started);
    }

    /// We are backfilled from the start. The objects stay: backfill compares their versions and replaces those that
    /// differ (Ceph: `reset_backfill_claim_log`).
    fn restart_as_backfill_target(&mut self, pg: &mut PgCopy, info: &PgInfo, log: PgLogData) {
        pg.info = PgInfo { pgid: pg.info.pgid, ..info.clone() };
        pg.log.replace(log);
        pg.info.log_tail = pg.log.tail;
        pg.missing.clear();
        pg.dirty.big = true;
    }

    fn follow_log(&mut self, pg: &mut PgCopy, env: &mut Env, info: &PgInfo, log: PgLogData) -> bool {
        match merge_log(&mut pg.log, &mut pg.missing, &mut pg.info, info, log) {
            Ok(removed) => {
                pg.remove_objects(removed);
                pg.dirty.big = true;
                true
            }
            Err(e) => {
                env.cluster_log(Level::Error, format!("{} cannot follow its primary's log: {e}", pg.id.pgid));
                false
            }
        }
    }

    fn activate(&mut self, pg: &mut PgCopy, env: &mut Env, activation: Epoch) {
        if pg.is_acting(pg.whoami) && pg.info.last_epoch_started < activation {
            pg.info.last_epoch_started = activation;
            pg.info.last_interval_started = pg.info.history.same_interval_since;
        }
        self.phase = Phase::Activating;
        self.send_notify = false;
        pg.entered(env, self.state_name());
        pg.activate_self(env);
        pg.then.push(OnCommit::Activated { reset: pg.last_peering_reset, activation });
    }

    // --- active

    /// Our activation has committed.
    pub fn activation_committed(&mut self, pg: &mut PgCopy, env: &mut Env, activation: Epoch) {
        self.phase = Phase::Active;
        self.acknowledge_activation_of(pg, env, activation);
    }

    /// Confirms our activation to the primary, or confirms it again, once it has committed.
    pub fn acknowledge_activation(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.phase == Phase::Active {
            self.acknowledge_activation_of(pg, env, pg.info.last_epoch_started);
        }
    }

    fn acknowledge_activation_of(&mut self, pg: &mut PgCopy, env: &mut Env, activation: Epoch) {
        let mut info = pg.info.clone();
        info.history.last_epoch_started = activation;
        info.history.last_interval_started = info.history.same_interval_since;
        let epoch = pg.map.epoch;
        let m = MOSDPGInfo2 {
            spgid: pg.id,
            epoch_sent: epoch,
            min_epoch: epoch,
            info,
            lease: None,
            lease_ack: Some(pg.leases.ack()),
            free_space: Some(env.space.local_report()),
        };
        env.send_osd(pg.ua.acting_primary, Message::new(m).with_tid(KEEPS_OLD_DATA | SPLICES_ATTRS));
    }

    /// The primary shares the history (Ceph: `proc_primary_info`).
    fn history_shared(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGInfo2) {
        pg.update_history(env, &m.info.history);
        // If we took over before the next write, repaired errors would be back, and the last scrub's findings lost.
        let (ours, theirs) = (&mut pg.info.stats.stats.sum, &m.info.stats.stats.sum);
        if ours.num_scrub_errors != theirs.num_scrub_errors {
            ours.num_scrub_errors = theirs.num_scrub_errors;
            ours.num_shallow_scrub_errors = theirs.num_shallow_scrub_errors;
            ours.num_deep_scrub_errors = theirs.num_deep_scrub_errors;
            pg.dirty.info = true;
        }
        let omap = (theirs.num_omap_bytes, theirs.num_omap_keys, theirs.num_large_omap_objects);
        if (ours.num_omap_bytes, ours.num_omap_keys, ours.num_large_omap_objects) != omap {
            (ours.num_omap_bytes, ours.num_omap_keys, ours.num_large_omap_objects) = omap;
            pg.dirty.info = true;
        }
        if pg.info.purged_snaps != m.info.purged_snaps {
            pg.info.purged_snaps = m.info.purged_snaps.clone();
            pg.dirty.info = true;
        }
        if let Some(lease) = &m.lease {
            pg.take_lease(env, from, lease);
        }
    }

    /// The primary activates us again, because our confirmation was lost. Its log is the same as before, since nothing
    /// is written until we have confirmed.
    fn activated_again(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGLog) {
        if let Some(lease) = &m.lease {
            pg.take_lease(env, from, lease);
        }
        self.acknowledge_activation(pg, env);
    }
}

/// What the primary is told of this copy.
pub(crate) fn notify(pg: &PgCopy, query_epoch: Epoch) -> Message {
    debug_assert!(pg.missing.is_empty() || pg.info.has_missing(), "{} hides its missing objects", pg.id);
    let notify = PgNotify {
        query_epoch,
        epoch_sent: pg.map.epoch,
        info: pg.info.clone(),
        past_intervals: pg.past.clone(),
        ..PgNotify::default()
    };
    Message::new(MOSDPGNotify2 { spgid: pg.id, notify }).with_tid(LEAVES_OUT_FULL | LEADS_FOR_FULL)
}

/// Whether a log that is to replace ours is valid.
fn is_sane(m: &MOSDPGLog) -> bool {
    let log = &m.log;
    let rising = log.log.iter().zip(log.log.iter().skip(1)).all(|(a, b)| a.version < b.version);
    let inside = log.log.iter().all(|e| e.version > log.tail && e.version <= log.head);
    rising && inside && log.tail <= log.head && log.head == m.info.last_update
}
