//! Shards answer clients' reads on other threads, in the [PGs](crate::shared_pgs) that they share with the OSD.
//!
//! Each has its own copy of the options and its own counters, so that shards write to no common memory except that of a PG. The
//! OSD updates the copies at the end of an input, and collects the counters before it needs them.
//!
//! Lock order: a shard's state, then a PG.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use messages::{Body, Message};
use node::{ConnId, Now, Peer, Served, Shard, Wanted};
use os::ObjectRead;
use pg::track::Tracker;
use pg::{Pg, PgConfig, Session, ShardEnv};
use types::Epoch;

use crate::Osd;
use crate::shared_pgs::SharedPgs;

/// From this debug level on, the OSD's thread logs each input.
const LOGS_INPUTS: u8 = 20;
/// This often, a shard leaves a read from the disk to the OSD, which [measures](crate::disk_latency) it.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

/// The OSD's side of its shards; usually there are none.
#[derive(Debug, Default)]
pub(crate) struct Shards {
    states: Vec<Arc<SharedState>>,
    /// Their copies have to be updated.
    pub are_outdated: bool,
}

#[derive(Debug)]
struct SharedState {
    state: Mutex<State>,
    /// The OSD waits for the lock, which a busy shard would otherwise take again and again.
    is_wanted: AtomicBool,
}

#[derive(Debug)]
struct State {
    pgs: Arc<SharedPgs>,
    cfg: PgConfig,
    tracker: Tracker,
    /// The clients that were answered since the OSD last looked, and their epochs.
    answered: BTreeMap<ConnId, (Arc<Session>, Epoch)>,
}

impl SharedState {
    fn lock_for_osd(&self) -> MutexGuard<'_, State> {
        self.is_wanted.store(true, Relaxed);
        let state = self.state.lock().expect("no thread has panicked in a shard");
        self.is_wanted.store(false, Relaxed);
        state
    }

    fn lock_for_shard(&self) -> Option<MutexGuard<'_, State>> {
        (!self.is_wanted.load(Relaxed)).then(|| self.state.lock().ok())?
    }
}

#[derive(Debug)]
struct OsdShard {
    state: Arc<SharedState>,
    sessions: BTreeMap<ConnId, Arc<Session>>,
    next_sample: Duration,
}

impl Shard for OsdShard {
    fn connected(&mut self, conn: ConnId, peer: Peer) {
        self.sessions.insert(conn, Session::new(peer).into());
    }

    fn reset(&mut self, conn: ConnId) {
        self.sessions.remove(&conn);
    }

    fn serve(
        &mut self,
        now: Now,
        store: &dyn ObjectRead,
        conn: ConnId,
        request: Message,
        data: Option<(Box<Wanted>, Bytes)>,
    ) -> Served {
        let Body::MOSDOp(op) = &request.body else { return Served::Declined(request) };
        let (id, epoch) = (op.pgid, op.map_epoch);
        let (Some(access), Some(session)) = (Pg::access_on_shard(op), self.sessions.get(&conn)) else {
            return Served::Declined(request);
        };
        let Some(mut state) = self.state.lock_for_shard() else { return Served::Declined(request) };
        let State { pgs, cfg, tracker, answered } = &mut *state;
        let memory = store.residency();
        // On its way to the OSD, it gets a prefetch.
        if memory.is_cold() && pg::accesses(store, cfg, &request).iter().any(|access| memory.would_wait(access)) {
            return Served::Declined(request);
        }
        let Some(mut pg) = pgs.try_get(id) else { return Served::Declined(request) };
        let env = &mut ShardEnv { now, store, cfg, tracker };
        match pg.read_on_shard(env, (conn, session), (request, access), data) {
            reply @ Served::Reply(_) => {
                answered.entry(conn).or_insert_with(|| (session.clone(), epoch)).1 = epoch;
                reply
            }
            Served::NeedsData(request, _) if now.mono >= self.next_sample => {
                self.next_sample = now.mono + SAMPLE_EVERY;
                Served::Declined(request)
            }
            other => other,
        }
    }
}

impl Osd {
    pub(crate) fn add_shard(&mut self) -> Box<dyn Shard> {
        let (cfg, tracker) = (self.pg_cfg.clone(), Tracker::new(&self.cfg));
        let state = State { pgs: Arc::default(), cfg, tracker, answered: BTreeMap::new() };
        let state = Arc::new(SharedState { state: Mutex::new(state), is_wanted: false.into() });
        self.shards.states.push(state.clone());
        self.shards.are_outdated = true;
        Box::new(OsdShard { state, sessions: BTreeMap::new(), next_sample: Duration::ZERO })
    }

    /// Gives the shards the present PGs and options, if these have changed.
    pub(crate) fn update_shards(&mut self) {
        let are_outdated = std::mem::take(&mut self.shards.are_outdated) | self.pgs.take_changed();
        if !are_outdated || self.shards.states.is_empty() {
            return;
        }
        // Their requests and replies would be missing from the log.
        let logs_all = self.logging.ms > 0 || self.logging.own >= LOGS_INPUTS;
        let pgs = if self.failed || logs_all { Arc::default() } else { Arc::new(self.pgs.share()) };
        for state in &self.shards.states {
            let mut state = state.lock_for_osd();
            state.pgs = pgs.clone();
            state.cfg.clone_from(&self.pg_cfg);
            state.tracker.configure(&self.cfg);
            self.tracker.groups.pass_queries_to(&mut state.tracker.groups);
        }
    }

    /// Adds what the shards have done to the OSD's own counters and sessions.
    pub(crate) fn collect_from_shards(&mut self, now: Now) {
        for state in &self.shards.states {
            let mut state = state.lock_for_osd();
            self.tracker.take_from(now, &mut state.tracker);
            for (conn, (session, epoch)) in std::mem::take(&mut state.answered) {
                let Some(c) = self.conns.get_mut(&conn) else { continue };
                c.note_op(now, epoch);
                c.session.learn_from(&session);
            }
        }
    }
}
