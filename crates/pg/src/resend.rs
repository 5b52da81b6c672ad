//! Resending. A session between OSDs loses no message, but it can end within an interval, because the peer forgot it or
//! took it for an older one. Then messages are lost, and no map makes anyone start over.
//!
//! Invariant: whatever a PG waits for from a peer is requested again when the session with that peer was lost, and,
//! unless it is unreachable, after a pause that doubles each time. Everything may be answered or carried out twice: a question has the
//! same answer until the asker moves on, an activation is taken once and confirmed each time, and a write is known by
//! its version.

use std::time::Duration;

use messages::MOSDPGRemove;
use types::{EVersion, OsdId, PgQueryKind};

use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::peering::Step;
use crate::pg::{Pg, Role};
use crate::primary::{Catchup, Phase, Primary};

/// The first pause: about how long a peer may take that is busy with many PGs.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// What is waited for. The pauses grow while that stays the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Infos,
    Log,
    Missing,
    Activation,
    /// The write of this tid.
    Write(u64),
    Unfound,
}

#[derive(Debug, Default)]
pub(crate) struct Resend {
    what: Option<Waiting>,
    /// How many answers are missing; fewer than before means progress.
    left: usize,
    pause: Duration,
    pub at: Option<Duration>,
}

impl Pg {
    /// The session with an OSD was lost, with what was on its way in either direction.
    pub fn peer_reset(&mut self, env: &mut Env, osd: OsdId) {
        let pg = &mut self.pg;
        if osd == pg.whoami || !pg.map.is_up(osd) {
            return;
        }
        match &mut self.role {
            Role::Primary(p) => p.peer_reset(pg, env, osd),
            Role::Replica(r) if osd == pg.ua.acting_primary => r.primary_reset(pg, env),
            Role::Replica(_) => (),
            Role::Deleting(_) | Role::Failed => return,
        }
        self.finish(env);
    }
}

impl Primary {
    fn peer_reset(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        self.leases_unanswered.remove(&osd);
        self.ask_again(pg, env, &|o| o == osd);
        if !self.is_active() {
            return;
        }
        // Writes and recovery go first: backfill may have passed an object only because one of them deletes it.
        self.resend_repops(pg, env, osd);
        self.transfer_again(pg, env, osd);
        self.backfill_again(pg, env, osd);
        self.reserve_again(pg, env, osd);
        self.scrub.resend(pg, env, osd);
        if self.peers.purged.contains(&osd) {
            env.send_osd(osd, MOSDPGRemove { epoch: pg.map.epoch, pg_list: vec![pg.id] });
        }
    }
}

impl Primary {
    /// Repeats the questions that some peers have not answered.
    fn ask_again(&mut self, pg: &mut PgCopy, env: &mut Env, whom: &dyn Fn(OsdId) -> bool) {
        let mut ask: Vec<(OsdId, PgQueryKind, EVersion)> = Vec::new();
        match &self.phase {
            Phase::Peering(p) => match &p.step {
                Step::GetInfo { requested } => {
                    ask.extend(requested.iter().map(|o| (*o, PgQueryKind::Info, EVersion::ZERO)));
                }
                Step::GetLog { auth } => ask.push((*auth, PgQueryKind::Log, self.log_wanted_since(pg, *auth))),
                Step::GetMissing { requested } => {
                    ask.extend(
                        requested
                            .iter()
                            .filter_map(|o| Some((*o, self.missing_question(pg, *o)?)))
                            .map(|(o, (kind, since))| (o, kind, since)),
                    );
                }
                Step::WaitUpThru => env.out.push(PgOutput::UpThru { want: pg.info.history.same_interval_since }),
                Step::Down | Step::Incomplete => (),
            },
            Phase::Active(a) => {
                let told: Vec<OsdId> = a.activating.keys().copied().filter(|o| whom(*o)).collect();
                for osd in told {
                    self.activate_again(pg, env, osd);
                }
                ask.extend(self.peers.missing_requested.iter().map(|o| (*o, PgQueryKind::FullLog, EVersion::ZERO)));
            }
            _ => (),
        }
        for (osd, kind, since) in ask.into_iter().filter(|(o, ..)| whom(*o) && *o != pg.whoami) {
            pg.ask(env, osd, kind, since);
        }
    }

    fn activate_again(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId) {
        let Some(told) = self.active().and_then(|a| a.activating.get_mut(&osd)) else { return };
        if let Catchup::UpToDate = told.how {
            // Send a log without entries: a member that is active already confirms that as well.
            told.how = Catchup::LogSince(pg.info.last_update);
        }
        self.send_or_queue_activation(pg, env, osd);
    }

    /// What we wait for, and how many answers are missing.
    fn waiting_for(&self, pg: &PgCopy) -> Option<(Waiting, usize)> {
        match &self.phase {
            Phase::Peering(p) => match &p.step {
                Step::GetInfo { requested } if !requested.is_empty() => Some((Waiting::Infos, requested.len())),
                Step::GetLog { auth } if *auth != pg.whoami => Some((Waiting::Log, 1)),
                Step::GetMissing { requested } if !requested.is_empty() => Some((Waiting::Missing, requested.len())),
                _ => None,
            },
            Phase::Active(a) if !a.activating.is_empty() => Some((Waiting::Activation, a.activating.len())),
            Phase::Active(_) => match self.repops.oldest() {
                Some((tid, waiting)) if waiting.iter().any(|o| *o != pg.whoami) => {
                    Some((Waiting::Write(tid), waiting.len()))
                }
                _ if !self.peers.missing_requested.is_empty() => {
                    Some((Waiting::Unfound, self.peers.missing_requested.len()))
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// Called at the end of each call.
    pub(crate) fn plan_resend(&mut self, pg: &mut PgCopy, env: &Env) {
        let Some((what, left)) = self.waiting_for(pg) else {
            self.resend = Resend::default();
            return;
        };
        let r = &mut self.resend;
        if r.what != Some(what) || left < r.left || r.at.is_none() {
            *r = Resend { what: Some(what), left, pause: PAUSE_MIN, at: Some(env.now.mono + PAUSE_MIN) };
        }
    }

    pub(crate) fn resend_due(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.resend.at.is_none_or(|at| at > env.now.mono) {
            return;
        }
        let unreachable = env.unreachable;
        if let Some(Waiting::Write(_)) = self.resend.what {
            let late: Vec<OsdId> = self.repops.oldest().map(|(_, w)| w.to_vec()).unwrap_or_default();
            for osd in late.into_iter().filter(|o| *o != pg.whoami && !unreachable.contains(o)) {
                self.resend_repops(pg, env, osd);
            }
        }
        self.ask_again(pg, env, &|osd| !unreachable.contains(&osd));
        self.resend.pause = (self.resend.pause * 2).min(PAUSE_MAX);
        self.resend.at = Some(env.now.mono + self.resend.pause);
    }
}
