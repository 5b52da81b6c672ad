//! The PGs of this OSD: calling them, and performing their outputs.

use std::cell::OnceCell;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use messages::Message;
use node::{Dest, Endpoint, Now, Output, Token};
use os::{Coll, Transaction};
use osdmap::OsdMap;
use pg::{Env, Pg, PgOutput};
use types::{EntityName, Epoch, OsdId, PgInfo, SpgId, error_chain};

use crate::context::Cx;
use crate::shared_pgs::Pgs;
use crate::{Osd, Timer, copy_from};

impl Osd {
    pub(crate) fn pg_ids(&self) -> Vec<SpgId> {
        self.pgs.keys().copied().collect()
    }

    /// Calls a PG at the newest map and performs its outputs. Does nothing if the PG is not here.
    pub(crate) fn with_pg(&mut self, cx: &mut Cx, id: SpgId, call: impl FnOnce(&mut Pg, &mut Env)) {
        let _ = self.ask_pg(cx, id, call);
    }

    /// As [`Self::with_pg`], returning the result of the call, or `None` if the PG is not here.
    pub(crate) fn ask_pg<R>(&mut self, cx: &mut Cx, id: SpgId, call: impl FnOnce(&mut Pg, &mut Env) -> R) -> Option<R> {
        let map = self.maps.as_ref()?.current();
        let mut pg = self.pgs.get_mut(&id)?;
        let mut env = Env {
            now: cx.now,
            whoami: self.setup.whoami,
            map,
            store: cx.store,
            cfg: &self.pg_cfg,
            failsafe_full: self.fullness.failsafe_full,
            clocks: self.heartbeats.clocks(),
            unreachable: self.heartbeats.unreachable(),
            tokens: &mut self.tokens,
            tracker: &mut self.tracker,
            refusals: &mut self.refusals,
            scrubs: &mut self.scrubs,
            snapsets: &self.snapsets,
            space: &mut self.space,
            out: &mut self.pg_out,
        };
        let answer = call(&mut pg, &mut env);
        match pg.next_wakeup() {
            // If the deadline has passed, the PG handles it in its next step. Waking it again at once would be a busy
            // loop.
            Some(at) => self.timers.set(Timer::Pg(id), at.max(cx.now.mono + Duration::from_millis(1))),
            None => self.timers.cancel(&Timer::Pg(id)),
        }
        if pg.runnable(cx.now) {
            self.run_queue.insert(id);
        }
        if pg.wants_to_delete(cx.now) {
            self.removals.request(id, pg.urgency_of_deletion());
        }
        let held = (pg.holds_messages() && pg.remains(&self.pg_cfg).is_some()).then(|| pg.take_held());
        drop(pg);
        if let Some(held) = held {
            self.deliver_again(cx.now, held);
        }
        for next in self.scrubs.take_granted() {
            self.timers.set(Timer::Pg(next), cx.now.mono);
        }
        self.perform(cx, id);
        Some(answer)
    }

    /// One step of the next PG that has work to do without an input. The driver can serve clients between two steps.
    pub(crate) fn run_next_pg(&mut self, cx: &mut Cx) {
        let later = self.last_run.and_then(|last| self.run_queue.range((Excluded(last), Unbounded)).next());
        let Some(&id) = later.or(self.run_queue.first()) else { return };
        self.run_queue.remove(&id);
        self.last_run = Some(id);
        let has_more = self.ask_pg(cx, id, Pg::step).unwrap_or(false);
        if !has_more {
            self.run_queue.remove(&id);
        }
    }

    pub(crate) fn perform(&mut self, cx: &mut Cx, id: SpgId) {
        let mut outputs = std::mem::take(&mut self.pg_out);
        for output in outputs.drain(..) {
            self.perform_one(cx, id, output);
        }
        self.pg_out = outputs;
    }

    fn perform_one(&mut self, cx: &mut Cx, id: SpgId, output: PgOutput) {
        match output {
            PgOutput::ToOsd { osd, msg, after } => self.send_osd(cx, osd, msg, after),
            PgOutput::ToClient { conn, msg, .. } if conn == copy_from::OWN_CONN => self.copies.replied(msg),
            PgOutput::Fetch { token, source } => self.copies.start(id, token, *source, self.pg_cfg.copy_chunk),
            PgOutput::ToClient { conn, msg, after } => cx.out.push(Output::Send { to: Dest::Conn(conn), msg, after }),
            PgOutput::DiskFails { why } => self.store_failed(cx, &why),
            PgOutput::Recall { conn } => self.deferred.note_dropped(conn, id),
            PgOutput::ShareMap { conn, has } => self.map_shares.push((conn, has)),
            PgOutput::Submit { token, txn } => {
                self.submitted.push_back((token, Some(id)));
                self.disk_latency.write_submitted(token, cx.now.mono);
                cx.out.push(Output::Submit { token, txn });
            }
            PgOutput::Read { token, coll, oid, off, len } => {
                self.reads.insert(token, id);
                self.disk_latency.read_submitted(token, cx.now.mono);
                cx.out.push(Output::Read { token, coll, oid, off, len });
            }
            PgOutput::ScrubRead { token, read } => {
                self.reads.insert(token, id);
                self.disk_latency.read_submitted(token, cx.now.mono);
                cx.out.push(Output::ScrubRead { token, read });
            }
            PgOutput::Prefetch { token, accesses } => {
                self.reads.insert(token, id);
                self.disk_latency.prefetch_submitted(token, cx.now.mono);
                cx.out.push(Output::Prefetch { token, accesses });
            }
            PgOutput::UpThru { want } => self.need_up_thru(cx, want),
            PgOutput::PgTemp { want, forced } => {
                self.mon_requests.pg_temp.insert(id.pgid, (want, forced));
                self.send_pg_temp(cx);
            }
            PgOutput::PgTempDone => {
                self.mon_requests.pg_temp.remove(&id.pgid);
            }
            PgOutput::Created => self.pg_created(cx, id.pgid),
            PgOutput::Merge { role, ready } => {
                self.merges.set(id.pgid, role, ready);
                self.send_merges(cx);
            }
            PgOutput::MergeOff => self.merges.forget(id.pgid),
            PgOutput::Log { level, text } => cx.log(level, text),
            PgOutput::ClusterLog { level, text } => self.cluster_log.add(cx.now, level, text),
            PgOutput::LostWrites { osd, up_from, text } => self.cluster_log.lost_writes(cx.now, osd, up_from, text),
            PgOutput::QueueLog { osd, bytes } => self.logs.push(osd, id, bytes),
            PgOutput::LogStored { osd } => self.logs.release(osd, id),
            PgOutput::ReserveLocal { priority } => self.slots.local.request(id, priority),
            PgOutput::UpdateLocal { priority } => self.slots.local.update(id, priority),
            PgOutput::CancelLocal => self.slots.local.cancel(id),
            PgOutput::ReserveSnapTrim => self.slots.trim.request(id, 0),
            PgOutput::CancelSnapTrim => self.slots.trim.cancel(id),
            PgOutput::ReserveRemote { priority, space } => self.recovery.request_remote(id, priority, space),
            PgOutput::CancelRemote => self.cancel_remote(id),
            PgOutput::QueueRecovery { priority } => self.queue_recovery(cx.now, id, priority),
            PgOutput::RecoveryDone { slots } => self.recovery_done(cx.now, slots),
            PgOutput::StatChanged => self.report_soon(cx.now, id),
            PgOutput::PeersChanged => self.heartbeat_peers_changed = true,
            PgOutput::Removed => self.forget_pg(cx.now, id),
        }
    }

    /// Messages that a copy has held while it was being deleted.
    fn deliver_again(&mut self, now: Now, held: impl Iterator<Item = (OsdId, Message)>) {
        for (from, msg) in held {
            let name = EntityName::osd(from);
            let conn = self.conns.iter().find(|(_, c)| c.via == Endpoint::Cluster && c.peer().name == name);
            if let Some(conn) = conn.map(|(id, _)| *id) {
                self.deferred.push(conn, msg, now);
                self.deferred.retry_soon();
            }
        }
    }

    pub(crate) fn forget_pg(&mut self, now: Now, id: SpgId) {
        if let Some(mut pg) = self.pgs.remove(&id) {
            self.deliver_again(now, pg.take_held());
        }
        self.run_queue.remove(&id);
        self.timers.cancel(&Timer::Pg(id));
        self.slots.local.cancel(id);
        self.slots.trim.cancel(id);
        self.scrubs.forget(id);
        self.space.forget(id);
        self.cancel_remote(id);
        self.recovery.forget(id);
        self.mon_requests.pg_temp.remove(&id.pgid);
        self.merges.forget(id.pgid);
        self.pg_cfg.pgs = self.pgs.len();
        self.heartbeat_peers_changed = true;
    }

    /// Sends to the instance of an OSD that the newest map shows, or not at all if it is down.
    pub(crate) fn send_osd(&mut self, cx: &mut Cx, osd: OsdId, msg: Message, after: Option<Token>) {
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        if map.is_up(osd) {
            let to = Dest::Peer { via: Endpoint::Cluster, name: EntityName::osd(osd), addrs: map.cluster_addrs(osd) };
            cx.out.push(Output::Send { to, msg, after });
        }
    }

    /// Submits a transaction that belongs to no PG.
    pub(crate) fn submit_own(&mut self, cx: &mut Cx, txn: Transaction) -> Token {
        let token = self.tokens.next();
        self.submitted.push_back((token, None));
        cx.out.push(Output::Submit { token, txn });
        token
    }

    pub(crate) fn committed(&mut self, cx: &mut Cx, token: Token) {
        self.disk_latency.committed(token, cx.now.mono);
        self.removals.committed(token);
        self.map_backlog.committed(token);
        while let Some((submitted, owner)) = self.submitted.front().copied() {
            if submitted > token {
                break;
            }
            self.submitted.pop_front();
            self.sub_ops.committed(cx.now, submitted, &mut self.tracker);
            if let Some(id) = owner {
                self.with_pg(cx, id, |pg, env| pg.committed(env, submitted));
            } else {
                self.bench_committed(cx, submitted);
            }
        }
    }

    /// Loads the PGs in the store and advances each of them to the newest map.
    pub(crate) fn load_pgs(&mut self, cx: &mut Cx) -> Result<(), String> {
        let newest = self.epoch();
        let mut oldest = newest;
        for coll in cx.store.collections() {
            let Coll::Pg(id) = coll else { continue };
            let epoch = Pg::stored_epoch(id, cx.store).map_err(|e| error_chain(&e))?;
            let maps = self.maps.as_mut().expect("maps are loaded before PGs");
            let map = maps.get(cx.store, epoch).map_err(|e| format!("pg {id}: {}", error_chain(&e)))?;
            let pg = Pg::load(id, &mut self.env(cx, &map)).map_err(|e| error_chain(&e))?;
            self.pgs.insert(id, pg);
            self.perform(cx, id);
            oldest = oldest.min(epoch);
        }
        self.pg_cfg.pgs = self.pgs.len();
        // If epochs were skipped and the OSD crashed before its PGs advanced, some maps after `oldest` do not exist.
        let stored = self.maps.as_ref().map_or(0, |m| m.superblock.oldest_map);
        for epoch in stored.max(oldest + 1)..=newest {
            let maps = self.maps.as_mut().expect("maps are loaded before PGs");
            let map =
                maps.get(cx.store, epoch).map_err(|e| format!("the map of epoch {epoch}: {}", error_chain(&e)))?;
            self.advance_to(cx, &map);
        }
        for id in self.pg_ids() {
            self.with_pg(cx, id, Pg::activate_map);
        }
        Ok(())
    }

    /// What a PG is called with, at any map. [`Self::ask_pg`] does the same for the newest.
    pub(crate) fn env<'a>(&'a mut self, cx: &Cx<'a>, map: &'a Arc<OsdMap>) -> Env<'a> {
        self.pgs_and_env(cx, map).1
    }

    /// The PGs, and what one of them needs to be called at this map.
    pub(crate) fn pgs_and_env<'a>(&'a mut self, cx: &Cx<'a>, map: &'a Arc<OsdMap>) -> (&'a mut Pgs, Env<'a>) {
        let env = Env {
            now: cx.now,
            whoami: self.setup.whoami,
            map,
            store: cx.store,
            cfg: &self.pg_cfg,
            failsafe_full: self.fullness.failsafe_full,
            clocks: self.heartbeats.clocks(),
            unreachable: self.heartbeats.unreachable(),
            tokens: &mut self.tokens,
            tracker: &mut self.tracker,
            refusals: &mut self.refusals,
            scrubs: &mut self.scrubs,
            snapsets: &self.snapsets,
            space: &mut self.space,
            out: &mut self.pg_out,
        };
        (&mut self.pgs, env)
    }

    pub(crate) fn activate_all(&mut self, cx: &mut Cx) {
        for id in self.pg_ids() {
            self.with_pg(cx, id, Pg::activate_map);
        }
        self.retry_deferred(cx);
    }

    /// A peer sent a message for a PG that has to be created first.
    pub(crate) fn create_pg_for_peer(&mut self, cx: &mut Cx, id: SpgId, msg: &Message, remains: Option<PgInfo>) {
        if remains.is_some() {
            self.forget_pg(cx.now, id);
        }
        self.add_new_pg(cx, id, |env, maps| Pg::create_for_peer(id, env, msg, remains, maps));
    }

    /// Adds the PG that `create` makes from the stored maps. If one of them is damaged, the OSD ends instead: the PG would not
    /// know who may have written to it in that epoch.
    pub(crate) fn add_new_pg(
        &mut self,
        cx: &mut Cx,
        id: SpgId,
        create: impl FnOnce(&mut Env, &dyn Fn(Epoch) -> Option<Arc<OsdMap>>) -> Pg,
    ) {
        let Some(maps) = &self.maps else { return };
        let (map, lookup, damage) = (maps.current().clone(), maps.lookup(cx.store), OnceCell::new());
        let intact = |epoch| lookup(epoch).map_err(|e| damage.set(e)).ok().flatten();
        let pg = create(&mut self.env(cx, &map), &intact);
        let Some(e) = damage.get() else { return self.add_pg(cx, id, pg) };
        self.pg_out.clear();
        cx.fail(format!("cannot create pg {id}: {}", error_chain(e)));
    }

    pub(crate) fn add_pg(&mut self, cx: &mut Cx, id: SpgId, pg: Pg) {
        self.pgs.insert(id, pg);
        self.pg_cfg.pgs = self.pgs.len();
        self.heartbeat_peers_changed = true;
        self.perform(cx, id);
        self.with_pg(cx, id, Pg::activate_map);
        // Clients may be waiting for it.
        self.deferred.retry_soon();
    }
}
