//! `Started/Primary/Peering`: how a primary finds the authoritative state before it serves.
//!
//! ```text
//!  Reset ─► GetInfo ─► GetLog ─► GetMissing ─► (WaitUpThru) ─► Active
//!             │  ▲        │
//!             ▼  │        ├─► WaitActingChange   others should serve: pg_temp was asked for
//!            Down         └─► Incomplete         no copy is complete enough
//! ```
//! A map that invalidates the prior set sends the PG back to `Reset`. (Ceph: PeeringState.cc, doc/dev/peering)

use messages::{MOSDPGInfo2, MOSDPGLog, MOSDPGQuery2};
use osdmap::OsdMap;
use sorted::SortedSet;
use types::{Epoch, OsdId, PgHistory, PgInfo, PgNotify, PgQuery, PgQueryKind};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::injected_bugs::{self, Bug};
use crate::interval::PriorSet;
use crate::old_copy::KEEPS_OLD_DATA;
use crate::ops::SPLICES_ATTRS;
use crate::primary::{Phase, Primary};

mod accept_copy;
mod full_primary;
mod get_info;
mod get_log;
mod get_missing;

pub(crate) use accept_copy::ACCEPT;
pub(crate) use full_primary::LEADS_FOR_FULL;
pub(crate) use get_log::Chosen;

/// The state of peering.
#[derive(Debug)]
pub(crate) struct Peering {
    pub prior: PriorSet,
    pub step: Step,
    /// Only the shared history says how far a log must reach; that may be why no copy is good enough.
    pub history_les_bound: bool,
    /// The OSD whose copy an operator has accepted.
    pub accepted: Option<OsdId>,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// Asking the prior set for infos.
    GetInfo {
        requested: SortedSet<OsdId>,
    },
    /// Fetching the authoritative log from `auth`.
    GetLog {
        auth: OsdId,
    },
    /// Fetching the logs and missing sets of the other members.
    GetMissing {
        requested: SortedSet<OsdId>,
    },
    /// The monitors must note that we are alive in this interval before we may take writes.
    WaitUpThru,
    /// An OSD whose writes we may lack is not up.
    Down,
    Incomplete,
}

impl Peering {
    /// Whether peering waits for an OSD to come back, or for an operator.
    pub fn is_stuck(&self) -> bool {
        matches!(self.step, Step::Down | Step::Incomplete)
    }

    /// Whether a map invalidates what was learnt so far.
    pub fn is_void(&self, map: &OsdMap) -> bool {
        // The log's source may be a stray, which is not in the prior set.
        let source_gone = matches!(self.step, Step::GetLog { auth } if map.is_down(auth));
        source_gone || self.prior.affected_by(map)
    }
}

impl Primary {
    /// Enters `Primary/Peering/GetInfo`.
    pub(crate) fn start_peering(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if pg.info.history.last_epoch_started == 0 {
            pg.stamp_creation();
        }
        self.get_info(pg, env);
    }

    pub(crate) fn peering(&mut self) -> Option<&mut Peering> {
        match &mut self.phase {
            Phase::Peering(p) => Some(p),
            _ => None,
        }
    }

    pub(crate) fn set_step(&mut self, pg: &mut PgCopy, env: &mut Env, step: Step) {
        pg.phase_since = env.now.wall;
        if let Some(p) = self.peering() {
            p.step = step;
            // Their clients are told to hold them back, or they would keep the OSD's room from other PGs.
            if p.is_stuck() {
                pg.requeue_for_activation();
            }
        }
        pg.note_state(env, self.state_name());
        pg.stat_changed(env);
    }

    pub(crate) fn build_prior(&mut self, pg: &mut PgCopy) -> PriorSet {
        let les = pg.info.history.last_epoch_started;
        let infos = self.all_infos(pg);
        let started =
            |osd| infos.get(&osd).filter(|info| !info.is_incomplete()).map_or(0, |info| info.last_epoch_started);
        let prior = PriorSet::new(&pg.past, les, &pg.ua, &pg.map, started);
        self.need_up_thru = pg.map.info(pg.whoami).up_thru < pg.info.history.same_interval_since
            && !injected_bugs::has(Bug::SkippedUpThru);
        pg.leases.set_prior_down(&prior.down);
        prior
    }

    /// Takes the info of another copy. Whether it is new (Ceph: `proc_replica_info`).
    pub(crate) fn take_info(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        from: OsdId,
        info: &PgInfo,
        sent: Epoch,
    ) -> bool {
        if self.peers.info.get(&from).is_some_and(|i| i.last_update == info.last_update) {
            return false;
        }
        if !pg.is_this_life(from, sent) {
            return false;
        }
        pg.check_confirmed(env, from, info);
        let is_new = self.peers.info.insert(from, info.clone()).is_none();
        self.peers.might_have_unfound.insert(from);
        pg.update_history(env, &info.history);
        self.note_if_stray(pg, env, from);
        if is_new {
            env.out.push(crate::env::PgOutput::PeersChanged);
        }
        true
    }

    /// If an OSD with a copy is no member, it has to delete that as soon as the PG is clean.
    pub(crate) fn note_if_stray(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        if !pg.is_up_member(osd) && !pg.is_acting(osd) {
            self.peers.strays.insert(osd);
            if self.is_clean(pg) {
                self.purge_strays(pg, env);
            }
        }
    }

    pub(crate) fn on_notify(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, notify: PgNotify) {
        if pg.is_old(notify.epoch_sent, notify.query_epoch) {
            return;
        }
        // An OSD that starts processes the maps that it missed one by one. What it sends before it reaches the map that
        // shows it up is no answer: going on then could miss writes that only this OSD has.
        if !pg.is_this_life(from, notify.epoch_sent) {
            return;
        }
        let sent = notify.epoch_sent;
        match &self.phase {
            Phase::Peering(p) => match p.step {
                Step::GetInfo { .. } => self.got_info(pg, env, from, &notify.info, sent),
                Step::Down => self.down_notified(pg, env, from, &notify.info, sent),
                Step::Incomplete => {
                    if self.take_info(pg, env, from, &notify.info, sent) {
                        self.get_log(pg, env);
                    }
                }
                // A repeated notify would bring back writes that comparing the logs has found to be divergent.
                Step::GetMissing { .. } | Step::WaitUpThru if self.peers.missing.contains_key(&from) => (),
                Step::GetLog { .. } | Step::GetMissing { .. } | Step::WaitUpThru => {
                    self.take_info(pg, env, from, &notify.info, sent);
                }
            },
            Phase::Active(_) => self.active_notified(pg, env, from, &notify.info, sent),
            _ => (),
        }
    }

    /// The PG has advanced to the newest map at hand.
    pub(crate) fn peering_map_activated(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let waiting = self.peering().is_some_and(|p| matches!(p.step, Step::WaitUpThru));
        if waiting && !self.need_up_thru {
            self.activate(pg, env);
        }
        pg.stat_changed(env);
    }

    pub(crate) fn enter_incomplete(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let down = self.peering().map(|p| p.prior.down.clone()).unwrap_or_default();
        self.blocked_by = down;
        self.set_step(pg, env, Step::Incomplete);
    }
}

impl PgCopy {
    /// A PG that was never active counts as fresh since the monitors created it.
    fn stamp_creation(&mut self) {
        let t = self.info.history.last_scrub_stamp;
        let s = &mut self.info.stats;
        for stamp in [
            &mut s.last_fresh,
            &mut s.last_active,
            &mut s.last_change,
            &mut s.last_peered,
            &mut s.last_clean,
            &mut s.last_unstale,
            &mut s.last_undegraded,
            &mut s.last_fullsized,
            &mut s.last_scrub_stamp,
            &mut s.last_deep_scrub_stamp,
            &mut s.last_clean_scrub_stamp,
        ] {
            *stamp = t;
        }
    }

    /// Merges the history that another copy knows.
    pub(crate) fn update_history(&mut self, env: &Env, theirs: &PgHistory) {
        let history = &mut self.info.history;
        let changed = history.merge(theirs);
        self.leases.merge(env.now.mono, history, theirs);
        if !changed {
            return;
        }
        self.dirty.info = true;
        if history.last_epoch_clean >= history.same_interval_since {
            self.past.clear();
            self.dirty.big = true;
        }
    }

    /// Whether an OSD that sent something in epoch `sent` is still up, and has not restarted since.
    pub(crate) fn is_this_life(&self, osd: OsdId, sent: Epoch) -> bool {
        self.map.is_up(osd) && self.map.up_from(osd) <= sent
    }

    pub(crate) fn ask(&self, env: &mut Env, osd: OsdId, kind: PgQueryKind, since: types::EVersion) {
        let epoch_sent = self.map.epoch;
        let history = self.info.history.clone();
        let query = PgQuery { kind, since, history, epoch_sent, ..PgQuery::default() };
        env.send_osd(osd, MOSDPGQuery2 { spgid: self.id, query });
    }
}

impl Primary {
    pub(crate) fn on_info(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, tid: u64, m: &MOSDPGInfo2) {
        if !pg.is_old(m.epoch_sent, m.min_epoch) && self.is_active() {
            self.peers.keep_old_data.extend((tid & KEEPS_OLD_DATA != 0).then_some(from));
            self.peers.splice_attrs.extend((tid & SPLICES_ATTRS != 0).then_some(from));
            self.replica_activated(pg, env, from, m);
        }
    }

    pub(crate) fn on_log(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLog) {
        if pg.is_old(m.epoch, m.query_epoch) {
            return;
        }
        match &self.phase {
            Phase::Peering(p) => match p.step {
                Step::GetLog { auth } if auth == from => self.got_log(pg, env, from, Some(m)),
                Step::GetMissing { .. } => self.got_missing(pg, env, from, m),
                _ => (),
            },
            Phase::Active(_) => self.active_log(pg, env, from, m),
            Phase::Reset | Phase::WaitActingChange => (),
        }
    }
}
