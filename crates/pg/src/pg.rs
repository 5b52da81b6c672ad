//! The PG as the OSD sees it: the copy, its role in the present interval, and the calls that the OSD makes.
//!
//! ```text
//!            ┌ Primary    leads the interval: peers, serves clients, recovers (`primary`, `peering/`, `active`, …)
//!  PgCopy ◄──┼ Replica    follows the primary, or is a stray copy (`replica`)
//!  (`copy`)  └ Deleting   is on its way out (`remove`)
//! ```
//! The methods of a role take the copy as `pg` and the environment as `env`. Each call gathers changes to the store in
//! one transaction and ends with [`Pg::finish`], which adds the PG's own metadata and submits it. What must wait for
//! that commit is kept under the transaction's token.
//!
//! Invariant: nothing of an earlier interval is answered. A role begins and ends with the interval, and
//! [`Pg::interrupt_ops`] drops or requeues what clients had under way.

use std::sync::Arc;
use std::time::Duration;

use messages::{Body, Message};
use node::Token;
use os::ReadError;
use osdmap::OsdMap;
use sorted::SortedSet;
use types::{EVersion, Epoch, HObject, LogEntry, OsdId, OsdReqId, PgInfo, SpgId};

use crate::copy::{OnCommit, PgCopy};
use crate::env::{Env, PgOutput};
use crate::interval::members;
use crate::persist::Dirty;
use crate::primary::Primary;
use crate::remove::Deleting;
use crate::replica::Replica;

/// Why a PG that the store holds cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("pg {0}: reading its metadata")]
    Read(SpgId, #[source] ReadError),
    #[error("pg {0}: {1} is missing or does not decode")]
    Corrupt(SpgId, &'static str),
}

/// One placement group on one OSD.
#[derive(Debug)]
pub struct Pg {
    pub(crate) pg: PgCopy,
    pub(crate) role: Role,
}

/// The role of this OSD in the present interval.
#[derive(Debug)]
pub(crate) enum Role {
    Primary(Box<Primary>),
    Replica(Replica),
    Deleting(Deleting),
    /// An invariant was broken: it does nothing until the OSD restarts (see `check`).
    Failed,
}

impl Role {
    /// The role that the map gives this OSD, at the beginning of an interval.
    pub fn of(pg: &PgCopy) -> Self {
        match pg.leads() {
            true => Self::Primary(Box::new(Primary::new(pg.whoami))),
            false => Self::Replica(Replica::default()),
        }
    }
}

impl Pg {
    pub(crate) fn with_role(pg: PgCopy) -> Self {
        Self { role: Role::of(&pg), pg }
    }

    pub fn id(&self) -> SpgId {
        self.pg.id
    }

    pub fn map(&self) -> &Arc<OsdMap> {
        &self.pg.map
    }

    /// The epoch of the map that [`Pg::load`] would begin with.
    pub fn stored_at(&self) -> Epoch {
        self.pg.persisted_epoch
    }

    pub fn info(&self) -> &PgInfo {
        &self.pg.info
    }

    pub fn is_primary(&self) -> bool {
        matches!(self.role, Role::Primary(_))
    }

    /// Whether this is the primary, and all members are active.
    pub fn is_active_everywhere(&self) -> bool {
        self.primary().is_some_and(Primary::all_activated)
    }

    /// Whether this copy takes part in intervals.
    pub(crate) fn has_part(&self) -> bool {
        matches!(self.role, Role::Primary(_) | Role::Replica(_))
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        match &self.role {
            Role::Primary(p) => Some(p),
            _ => None,
        }
    }

    /// Calls the primary, and ends the call. `None` if another OSD leads the PG.
    pub(crate) fn as_primary<T>(
        &mut self,
        env: &mut Env,
        f: impl FnOnce(&mut Primary, &mut PgCopy, &mut Env) -> T,
    ) -> Option<T> {
        let Role::Primary(p) = &mut self.role else { return None };
        let done = f(p, &mut self.pg, env);
        self.run_ready(env);
        self.finish(env);
        Some(done)
    }

    // --- messages

    /// What other OSDs send.
    pub fn peer_message(&mut self, env: &mut Env, from: OsdId, msg: Message) {
        let Some((_, epoch)) = crate::route::route(&msg) else { return };
        let pg = &mut self.pg;
        let is_behind = epoch > pg.map.epoch || !pg.waiting_for_map.is_empty() && pg.map.epoch != env.map.epoch;
        if is_behind || self.is_deleting() {
            self.pg.waiting_for_map.push_back((from, msg));
            return self.answer_while_deleting(env);
        }
        self.dispatch(env, from, msg);
        self.run_ready(env);
        self.finish(env);
    }

    /// A stray that is being deleted tells those who ask that it has nothing. Their peering would otherwise wait for its end.
    pub(crate) fn answer_while_deleting(&mut self, env: &mut Env) {
        if !self.is_deleting() || self.pg.waiting_for_map.is_empty() || self.pg.is_mapped_here() {
            return;
        }
        let remains = self.pg.info_of_remains();
        self.pg.waiting_for_map.retain(|(from, msg)| match &msg.body {
            Body::MOSDPGQuery2(m) if m.query.epoch_sent <= env.map.epoch => {
                env.send_osd(*from, crate::route::nothing_here(env, m.spgid, &m.query, Some(&remains)));
                false
            }
            _ => true,
        });
    }

    /// Messages that arrived while the PG was being deleted, for a PG that is created afterwards.
    pub fn take_held(&mut self) -> impl Iterator<Item = (OsdId, Message)> + use<> {
        std::mem::take(&mut self.pg.waiting_for_map).into_iter()
    }

    /// Whether [`Self::take_held`] has anything.
    pub fn holds_messages(&self) -> bool {
        !self.pg.waiting_for_map.is_empty()
    }

    fn dispatch(&mut self, env: &mut Env, from: OsdId, msg: Message) {
        let (pg, tid) = (&mut self.pg, msg.tid);
        match (&mut self.role, msg.body) {
            (_, Body::MOSDPGRemove(m)) => self.on_remove(env, from, m.epoch),
            (Role::Primary(p), body) => p.on_message(pg, env, from, tid, body),
            (Role::Replica(r), body) => r.on_message(pg, env, from, tid, body),
            (Role::Deleting(_) | Role::Failed, _) => (),
        }
    }

    // --- commits

    /// A token of a `Submit` has committed.
    pub fn committed(&mut self, env: &mut Env, token: Token) {
        if let Role::Replica(r) = &mut self.role {
            r.recovered.retain(|_, submitted| *submitted > token);
            while r.written.pop_front_if(|(submitted, _)| *submitted <= token).is_some() {}
        }
        if let Role::Primary(p) = &mut self.role {
            p.wake_salvage(env.now);
        }
        for what in self.pg.committed(token) {
            self.on_committed(env, what);
        }
        self.run_ready(env);
        self.finish(env);
    }

    fn on_committed(&mut self, env: &mut Env, what: OnCommit) {
        let pg = &mut self.pg;
        match (&mut self.role, what) {
            (_, OnCommit::Removed) => env.out.push(PgOutput::Removed),
            (
                _,
                OnCommit::Activated { reset, .. } | OnCommit::RepOp { reset, .. } | OnCommit::Recovered { reset, .. },
            ) if reset < pg.last_peering_reset => {}
            (Role::Primary(p), OnCommit::Activated { .. }) => p.activation_committed(pg, env),
            (Role::Primary(p), OnCommit::RepOp { tid, .. }) => p.repop_committed(pg, env, pg.whoami, tid),
            (Role::Primary(p), OnCommit::Recovered { soid, .. }) => p.recovered_on_disk(pg, env, &soid),
            (Role::Replica(r), OnCommit::Activated { activation, .. }) => r.activation_committed(pg, env, activation),
            _ => (),
        }
    }

    /// Ends a call: adds changed metadata to the transaction, checks the invariants, and submits the transaction.
    pub(crate) fn finish(&mut self, env: &mut Env) {
        let pg = &mut self.pg;
        if let Role::Primary(p) = &mut self.role {
            p.kick_backfill(pg, env);
            p.renew_unanswered(pg, env);
        }
        if let Some(flush) = pg.flush {
            for output in env.out.iter_mut() {
                if let PgOutput::ToOsd { after: after @ None, .. } = output {
                    *after = Some(flush);
                }
            }
        }
        match &mut self.role {
            Role::Primary(p) => {
                p.plan_resend(pg, env);
                pg.write_metadata();
            }
            Role::Replica(_) => pg.write_metadata(),
            // The stored info has to stay as [`Pg::start_delete`] left it.
            Role::Deleting(_) => pg.dirty = Dirty::default(),
            Role::Failed => return,
        }
        if let Some(rule) = self.broken_rule() {
            return self.fail(env, rule);
        }
        let pg = &mut self.pg;
        if !pg.txn.is_empty() {
            pg.submit(env);
            return;
        }
        // Nothing to write: it is on disk already.
        for what in std::mem::take(&mut pg.then) {
            self.on_committed(env, what);
        }
        if !self.pg.txn.is_empty() || self.pg.dirty != Dirty::default() {
            self.finish(env);
        }
    }

    // --- time and work

    /// Timers: to be called at [`Pg::next_wakeup`] or later.
    pub fn wake(&mut self, env: &mut Env) {
        match &mut self.role {
            Role::Primary(p) => p.timers_due(&mut self.pg, env),
            Role::Deleting(d) => d.wake(env.now),
            Role::Replica(_) | Role::Failed => (),
        }
        self.step(env);
    }

    /// Continues work that needs no input (queues of writes, trimming, scrubs, salvage). Whether there is more.
    pub fn step(&mut self, env: &mut Env) -> bool {
        self.run_ready(env);
        self.step_lock_queues(env);
        let more = match &mut self.role {
            Role::Primary(p) => {
                let pg = &mut self.pg;
                p.correct_next_family(pg, env) | p.trim_some(pg, env) | p.step_salvage(pg, env)
            }
            Role::Replica(_) | Role::Deleting(_) => false,
            Role::Failed => return false,
        };
        let more = more | self.step_scrub(env);
        self.run_ready(env);
        self.finish(env);
        more || self.has_lock_queues_to_step()
    }

    /// Whether [`Pg::step`] would do something now.
    pub fn runnable(&self, now: node::Now) -> bool {
        match &self.role {
            Role::Primary(p) => {
                p.trim.is_runnable(now)
                    || p.scrub.is_runnable(now)
                    || p.is_salvage_due(now)
                    || p.next_family_to_correct(&self.pg).is_some()
                    || self.has_lock_queues_to_step()
            }
            Role::Replica(r) => r.scrub.is_runnable(),
            Role::Deleting(_) | Role::Failed => false,
        }
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        let own = match &self.role {
            Role::Primary(p) => p.next_wakeup(),
            Role::Replica(_) => None,
            Role::Deleting(d) => d.next_wakeup(),
            Role::Failed => return None,
        };
        let pg = &self.pg;
        let others = [pg.leases.next_wakeup(), pg.watches.next_deadline()];
        others.into_iter().chain([own]).flatten().min()
    }

    // --- what others want to know

    /// The newest entries, for tests and queries.
    pub fn log_entries(&self) -> impl DoubleEndedIterator<Item = &LogEntry> {
        self.pg.log.entries()
    }

    /// What this copy lacks, with the version that it has and the one it needs; for tests and queries.
    pub fn missing_objects(&self) -> impl Iterator<Item = (&HObject, EVersion, EVersion)> {
        self.pg.missing.iter().map(|(soid, item)| (soid, item.have, item.need))
    }

    /// Whether the log or its dups have the request.
    pub fn knows_request(&self, reqid: &OsdReqId) -> bool {
        self.pg.log.request(reqid).is_some()
    }

    /// The OSDs that the PG must exchange pings with.
    pub fn heartbeat_peers(&self) -> Vec<OsdId> {
        let Some(p) = self.primary() else { return Vec::new() };
        let ua = &self.pg.ua;
        let known = p.peers.info.keys().copied();
        let mut peers: SortedSet<OsdId> = members(&ua.acting).chain(members(&ua.up)).chain(known).collect();
        peers.remove(&self.pg.whoami);
        peers.into_iter().collect()
    }

    /// The last epoch in which the PG was clean (for the trimming of maps).
    pub fn last_epoch_clean(&self) -> Epoch {
        let is_clean = self.primary().is_some_and(|p| p.is_clean(&self.pg));
        if is_clean { self.pg.map.epoch } else { self.pg.info.history.last_epoch_clean }
    }
}
