//! The replicated log: performing its outputs, applying committed entries, and proposing changes.
//!
//! Invariants:
//! - At most one proposal is in flight, and only at the leader.
//! - Entries are applied in order; each one's effect and `State::applied` are written in one transaction.
//! - A monitor that is no longer the leader does not answer requests whose changes it has not seen committed. They are
//!   sent to the next leader, or, if they came to the manager, again by their clients.

use std::time::Duration;

use denc::to_bytes;
use messages::ClogLevel;
use node::{Level, Output, Token};
use os::Transaction;
use quorum::{Index, MemberId, Raft, Restored, Setup as RaftSetup, Timing};
use types::error_chain;

use crate::change::{Change, Proposal, Space};
use crate::core::{Cx, DeferredInput, InFlight, Mon, answer};
use crate::peers::PeerMsg;
use crate::pending::{Pending, Waiter};
use crate::state::{Effects, meta};

/// A leader that dies is replaced after 1.2 to 2 s.
pub const RAFT_TICK: Duration = Duration::from_millis(100);
pub const TIMING: Timing = Timing { heartbeat: 3, election: 12, jitter: 2 };
/// Ticks by which each rank waits longer for an election than the rank before it, so that the lowest one usually wins, as
/// with Ceph's classic strategy, and monitors rarely compete.
const ELECTION_DELAY_PER_RANK: u32 = 4;
/// The maximum number of ticks at once, after the process was suspended. It is enough for every timeout.
const TICKS_MAX: u32 = 40;
/// The number of applied entries that the log keeps, for monitors that are a little behind.
const KEEP_ENTRIES: Index = 200;
/// The same while one catches up. Otherwise its snapshot could be too old each time when it has fetched the maps for it.
const KEEP_ENTRIES_MAX: Index = 10_000;
const COMPACT_STEP: Index = 100;

/// The log of a monitor, with what its store had.
pub fn raft(me: MemberId, rank: u32, restored: Restored, applied: Index) -> Raft {
    Raft::new(
        RaftSetup { me, timing: TIMING, election_delay: rank * ELECTION_DELAY_PER_RANK, seed: me },
        restored,
        applied,
    )
}

impl Mon {
    /// Deletes applied entries that other monitors are unlikely to need. Returns how many.
    pub(crate) fn compact_log(&mut self) -> Index {
        let first = self.log.first_index();
        let [least, most] = [KEEP_ENTRIES_MAX, KEEP_ENTRIES].map(|kept| self.state.applied.saturating_sub(kept));
        self.log.compact(self.log.last_unneeded().clamp(least, most));
        self.log.first_index() - first
    }

    /// Advances the log's clock. This comes before any input is handled, so that a leader whose process was suspended does
    /// not use an expired lease.
    pub(crate) fn advance_log(&mut self, cx: &mut Cx) {
        if !self.needs_ticks() {
            self.raft_ticked = cx.now.mono;
            return;
        }
        let mut ticks = 0;
        while self.raft_ticked + RAFT_TICK <= cx.now.mono {
            self.raft_ticked += RAFT_TICK;
            if ticks < TICKS_MAX {
                ticks += 1;
                self.log.tick();
            }
        }
        if ticks > 0 {
            self.drive(cx);
            self.reconcile_members(cx);
        }
    }

    /// A single monitor has no timeouts.
    pub(crate) fn needs_ticks(&self) -> bool {
        !self.dead && (self.log.members().len() != 1 || !self.learners.is_empty() || !self.log.is_leading())
    }

    pub(crate) fn submit(&mut self, cx: &mut Cx, txn: Transaction) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        cx.out.push(Output::Submit { token, txn });
        token
    }

    /// Performs the outputs of the log.
    pub(crate) fn drive(&mut self, cx: &mut Cx) {
        let mut behind = Vec::new();
        loop {
            while let Some(output) = self.log.poll() {
                if self.dead {
                    return;
                }
                match output {
                    quorum::Output::Persist(p) => self.persist(cx, p),
                    quorum::Output::Committed(entry) => self.apply(cx, &entry),
                    quorum::Output::Leading { .. } => self.on_leading(cx),
                    quorum::Output::Following { leader, .. } => self.on_following(cx, leader),
                    quorum::Output::Send { to, message, after } => {
                        let after = after.and_then(|seq| self.writes.iter().find(|(_, s)| *s >= seq)).map(|(t, _)| *t);
                        self.send_peer(cx, to, PeerMsg::Raft(message), after);
                    }
                    quorum::Output::SnapshotWanted { to } => behind.push(to),
                    quorum::Output::EntriesLost { by, after, until } => self.report_lost_entries(by, until - after),
                    quorum::Output::Diverged { leader, index } => self.stop_diverged(cx, leader, index),
                }
            }
            // Now everything that was delivered is applied, as a snapshot requires.
            let Some(to) = behind.pop() else { break };
            // It is expensive to make, and a monitor may be down for weeks. The log asks again.
            if self.is_linked(to) {
                self.send_snapshot(cx, to, !self.takes_parts(to));
            }
        }
    }

    fn name_of(&self, id: MemberId) -> String {
        self.mon_place(id).map_or_else(|| id.to_string(), |place| place.name)
    }

    fn stop_diverged(&mut self, cx: &mut Cx, leader: MemberId, index: Index) {
        let name = self.name_of(leader);
        let text = format!(
            "the leader, mon.{name}, has another change number {index} than this monitor has committed: a monitor was \
             restored from an older copy, or rebuilt. Keep this store until all OSDs run with the other monitors; then move \
             it away, and start this monitor with an empty one"
        );
        self.die(cx, &text);
    }

    fn report_lost_entries(&mut self, by: MemberId, lost: Index) {
        let name = self.name_of(by);
        let text = format!(
            "the store of mon.{name} lacks {lost} changes that it had: its disk has lost writes, or is an older copy"
        );
        self.pending.clog(ClogLevel::Warn, text);
    }

    /// Sends the state to a monitor that is far behind. Unless it is `with_maps`, the receiver fetches those that it lacks.
    pub(crate) fn send_snapshot(&mut self, cx: &mut Cx, to: MemberId, with_maps: bool) {
        let name = self.name_of(to);
        cx.log(Level::Info, format!("mon.{name} is far behind, and gets a snapshot"));
        match self.state.snapshot(cx.store, with_maps) {
            Ok(data) => self.log.send_snapshot(to, data),
            Err(e) => {
                cx.log(Level::Error, format!("cannot create a snapshot for another monitor: {}", error_chain(&e)))
            }
        }
    }

    fn persist(&mut self, cx: &mut Cx, p: quorum::Persist) {
        let mut txn = quorum::disk::transaction(&p);
        let installed = match p.install.as_ref().map(|s| self.state.install(cx.store, s, &mut txn)).transpose() {
            Ok(installed) => installed,
            // The leader may be of another version. No monitor is better than one with a wrong state. Nothing is written, or
            // the next process would continue after the snapshot, with the state from before it.
            Err(e) => return self.die(cx, &format!("cannot read the snapshot from the leader: {}", error_chain(&e))),
        };
        let token = self.submit(cx, txn);
        self.writes.push_back((token, p.seq));
        if installed.is_some() {
            self.on_installed(cx);
        }
    }

    /// The whole state was replaced by a snapshot.
    fn on_installed(&mut self, cx: &mut Cx) {
        self.reload_config();
        self.load_keys(cx);
        self.on_members(cx);
        // Clients keep ids that were granted meanwhile, by which their requests are recognized.
        self.ids.set_max(self.state.value(Space::Meta, meta::GLOBAL_ID_MAX).unwrap_or(0));
        self.mgr_new_map(cx);
        self.osd.primaries_unknown_before = self.state.osdmap.epoch;
        let everything = Effects { osdmap: true, spaces: Space::ALL.into_iter().collect(), ..Effects::default() };
        self.notify_subscribers(cx, &everything, true);
        // Nobody knows what the entities were allowed before. All prove again who they are.
        self.revoke_sessions(cx, |_| true);
        self.deliver_early_replies(cx);
    }

    pub(crate) fn committed(&mut self, cx: &mut Cx, token: Token) {
        while let Some(&(first, seq)) = self.writes.front() {
            if first > token {
                break;
            }
            self.writes.pop_front();
            self.log.persisted(seq);
        }
        self.drive(cx);
    }

    fn apply(&mut self, cx: &mut Cx, entry: &quorum::Entry) {
        let (before, first_map) = (self.state.osdmap.clone(), self.state.first_map);
        let mut txn = Transaction::new();
        let effects = self.state.apply(entry, &mut txn);
        self.submit(cx, txn);
        if entry.index.is_multiple_of(COMPACT_STEP) {
            self.compact_log();
        }
        if effects.spaces.contains(&Space::Config) {
            self.reload_config();
        }
        if [Space::Meta, Space::Auth].iter().any(|space| effects.spaces.contains(space)) {
            self.load_keys(cx);
        }
        self.ids.set_max(self.state.value(Space::Meta, meta::GLOBAL_ID_MAX).unwrap_or(0));
        if effects.osdmap {
            self.osd.on_new_map(cx.now, &before, &self.state.osdmap);
            let creating: Vec<_> = self.creating().map(|(pgid, _)| pgid).collect();
            self.mgr_new_map(cx);
            self.osd.note_primaries(&before, &self.state.osdmap, creating.into_iter());
        }
        if effects.spaces.contains(&Space::Meta) {
            self.on_members(cx);
            self.on_quorum(cx.now, &effects);
        }
        let moved = before.crush_version != self.state.osdmap.crush_version;
        self.notify_subscribers(cx, &effects, moved);
        if self.state.first_map > first_map && !effects.osdmap {
            self.notify_trimmed(cx);
        }
        if self.in_flight.as_ref().is_some_and(|f| f.index == entry.index) {
            let proposal = self.in_flight.take().expect("it was there");
            self.counts.commits += 1;
            self.counts.commit_time += cx.now.mono.saturating_sub(proposal.since);
            proposal.waiters.into_iter().for_each(|w| answer(cx, w));
        }
        self.deliver_early_replies(cx);
        self.revoke_sessions(cx, |entity| effects.revoked.contains(entity));
    }

    /// Notifies subscribers of what an entry has changed. `moved`: the CRUSH map changed, on which settings may depend.
    fn notify_subscribers(&mut self, cx: &mut Cx, effects: &Effects, moved: bool) {
        if effects.osdmap {
            self.notify_osdmap(cx);
        }
        // Only PGs that are to be created matter, not those that were.
        let to_make =
            |(space, key): &(Space, String)| *space == Space::Creating && self.state.get(*space, key).is_some();
        if effects.osdmap || effects.keys.iter().any(to_make) {
            self.notify_creates(cx);
        }
        if moved || effects.spaces.contains(&Space::Config) {
            self.notify_config(cx);
        }
        if effects.spaces.contains(&Space::ClusterLog) {
            self.notify_log(cx);
        }
        if effects.spaces.contains(&Space::Meta) {
            self.notify_maps(cx);
        }
    }

    fn can_propose(&self) -> bool {
        self.log.is_leading() && self.in_flight.is_none()
    }

    /// Whether requests that change the state can be handled now: this is the leader, no proposal is in flight, and the
    /// first maps exist.
    pub(crate) fn is_writeable(&self) -> bool {
        self.can_propose() && !self.state.is_new()
    }

    /// Whether the state of this monitor is the current one: it is the leader and has a lease.
    pub(crate) fn is_readable(&self) -> bool {
        self.log.is_leading() && self.log.lease() > 0 && !self.state.is_new()
    }

    /// Handles deferred inputs, and proposes pending changes. Called at the end of each input.
    pub(crate) fn maintain(&mut self, cx: &mut Cx) {
        if self.dead {
            return;
        }
        self.request_ids(cx);
        self.answer_auth(cx);
        // Ends when a proposal is in flight or nothing is pending.
        while self.log.is_leading() {
            for input in std::mem::take(&mut self.deferred) {
                self.retry(cx, input);
            }
            if !self.can_propose() {
                break;
            }
            if self.is_writeable() {
                self.osd_service(cx);
            }
            if self.pending.is_empty() {
                std::mem::take(&mut self.pending.waiters).into_iter().for_each(|w| answer(cx, w));
                self.pending = Pending::default();
                break;
            }
            self.propose(cx);
        }
    }

    fn propose(&mut self, cx: &mut Cx) {
        let pending = std::mem::take(&mut self.pending);
        let mut changes = pending.changes;
        if let Some(map) = pending.map
            && !map.is_empty()
        {
            let (inc, creating) = map.finish(cx.now.wall, &self.state);
            changes.push(Change::OsdMapInc(inc));
            changes.extend(creating);
        }
        self.log_changes(cx.now, pending.log, &mut changes);
        self.delete_old_answers(cx.now, &mut changes);
        let proposal = Proposal { stamp: cx.now.wall, changes };
        let index = self.log.propose(to_bytes(&proposal, types::features::ALL)).expect("only a leader proposes");
        self.in_flight = Some(InFlight { since: cx.now.mono, index, waiters: pending.waiters });
        self.drive(cx);
    }

    // --- leadership

    /// This monitor has become the leader, and all earlier entries are applied.
    fn on_leading(&mut self, cx: &mut Cx) {
        self.leading_since = Some(cx.now);
        self.counts.elections_won += 1;
        self.pending = Pending::default();
        self.in_flight = None;
        if self.state.is_new() {
            self.mkfs(cx);
        }
        self.begin_quorum(cx);
        self.announce(cx);
        self.rotate_service_keys(cx.now);
        if self.mgr_stopped.is_none() {
            self.mgr.start();
        }
        self.mgr_new_map(cx);
        self.expect_statistics(cx.now);
        self.begin_health_log();
        self.osd.on_leading(cx.now, &self.state);
        self.route_all(cx);
    }

    /// Whether these changes will be committed is unknown. Clients of monitors are answered by the next leader, which may be
    /// this monitor again. Those of the manager have to ask it again.
    fn drop_proposals(&mut self, cx: &mut Cx) {
        let gathered = std::mem::take(&mut self.pending).waiters;
        let proposed = self.in_flight.take().map(|flight| flight.waiters);
        for waiter in gathered.into_iter().chain(proposed.into_iter().flatten()) {
            if let Waiter::Message { conn, .. } = waiter {
                self.mgr.close(conn, cx.out);
            }
        }
    }

    /// Another monitor is the leader, or none is known.
    fn on_following(&mut self, cx: &mut Cx, leader: Option<MemberId>) {
        if self.leading_since.take().is_some() {
            cx.log(Level::Info, format!("mon.{} is no longer the leader", self.setup.name));
            self.drop_proposals(cx);
            self.learners.clear();
            self.forget_clocks();
            self.forget_client_counts();
        }
        self.drop_jobs();
        if leader.is_some() {
            self.counts.elections_lost += 1;
            // The active manager is the one in the leader's process. Until there is a new leader, this one answers what it
            // can without a monitor, as Ceph's does: some clients crash when a reply comes after their timeout (librados
            // 16, `MgrClient::handle_command_reply`).
            self.mgr.stop(cx.out);
            self.deferred.retain(|h| !matches!(h, DeferredInput::Mgr(_)));
            self.on_accepted();
            self.say_hello(cx);
            self.route_all(cx);
        }
    }
}
