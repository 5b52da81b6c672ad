//! Operations in progress, recent slow ones, and the warnings about them (Ceph: `OpTracker`, `OSD::asok_command`,
//! `OSD::get_health_metrics`).
//!
//! PGs keep clients' operations and their traces. Writes for other OSDs are kept here until they are on disk.

use std::collections::VecDeque;
use std::time::Duration;

use messages::{Body, Message};
use node::{Level, Now, Token};
use pg::track::{Event, OpReport, Trace, Tracker};
use sorted::SortedMap;
use types::dump::Dump;
use types::errno::EPERM;
use types::{EVersion, Epoch, HObject, OsdReqId, PoolId, SpgId};

use crate::counters::SubOpCounts;
use crate::{Osd, State};

/// What an `MOSDRepOp` is about, to describe it after it was handled.
#[derive(Debug)]
pub struct SubOp {
    reqid: OsdReqId,
    pgid: SpgId,
    epochs: (Epoch, Epoch),
    poid: HObject,
    version: EVersion,
    committed_to: EVersion,
    bytes: u64,
}

impl SubOp {
    pub(crate) fn of(msg: &Message) -> Option<Self> {
        let Body::MOSDRepOp(m) = &msg.body else { return None };
        Some(Self {
            reqid: m.reqid,
            pgid: m.pgid,
            epochs: (m.map_epoch, m.min_epoch),
            poid: m.poid.clone(),
            version: m.version,
            committed_to: m.min_last_complete_ondisk,
            bytes: m.data.len() as u64,
        })
    }

    /// As Ceph prints it.
    fn describe(&self) -> String {
        let Self { reqid, pgid, epochs: (map, min), poid, version, committed_to, .. } = self;
        format!("osd_repop({reqid} {pgid} e{map}/{min} {poid} v {version}, mlcod={committed_to})")
    }
}

/// Writes for other OSDs.
#[derive(Debug, Default)]
pub struct SubOps {
    /// Those that have not committed, oldest first.
    in_progress: VecDeque<(Token, SubOp, Box<Trace>)>,
    counts: SubOpCounts,
}

impl SubOps {
    pub(crate) fn counts(&self) -> &SubOpCounts {
        &self.counts
    }

    pub(crate) fn forget_counts(&mut self) {
        self.counts = SubOpCounts::default();
    }

    pub(crate) fn begin(&mut self, now: Now, token: Token, op: SubOp, tracker: &mut Tracker) {
        let mut trace = tracker.begin(now, now);
        trace.mark(now, Event::Started);
        self.in_progress.push_back((token, op, trace));
    }

    pub(crate) fn committed(&mut self, now: Now, up_to: Token, tracker: &mut Tracker) {
        while self.in_progress.front().is_some_and(|(token, ..)| *token <= up_to) {
            let Some((_, op, mut trace)) = self.in_progress.pop_front() else { return };
            trace.mark(now, Event::CommitSent);
            self.counts.add(now.mono.saturating_sub(trace.initiated()), op.bytes);
            tracker.finish(now, trace, || (op.describe(), None));
        }
    }
}

/// Operations that have been in progress for longer than `osd_op_complaint_time`.
#[derive(Debug, Default)]
pub(crate) struct SlowOps {
    pub count: u32,
    pub oldest: Duration,
    by_state: SortedMap<&'static str, u32>,
    by_pool: SortedMap<PoolId, u32>,
}

const NOT_TRACKED: &str = "op_tracker tracking is not enabled now, so no ops are tracked currently, even those get \
    stuck. Please enable \"osd_enable_op_tracker\", and the tracker will start to track new ops received afterwards.";

impl Osd {
    /// In the order of arrival.
    fn ops_in_flight(&self) -> Vec<OpReport> {
        let mut all: Vec<OpReport> = self.pgs.values().flat_map(|pg| pg.ops_in_flight()).collect();
        all.extend(self.sub_ops.in_progress.iter().map(|(_, op, trace)| OpReport {
            description: op.describe(),
            client: None,
            trace: Trace::clone(trace),
        }));
        all.extend(self.deferred_ops());
        all.sort_by_key(|op| op.trace.initiated());
        all
    }

    /// Clients' operations that wait for a map or a PG.
    fn deferred_ops(&self) -> impl Iterator<Item = OpReport> {
        self.deferred.iter().filter_map(|m| pg::waiting_op(self.conns.get(&m.conn)?.peer(), &m.msg, m.arrived))
    }

    /// `dump_ops_in_flight` and similar commands, for clients at the addresses in `filters`, or for all.
    pub(crate) fn dump_ops(&mut self, now: Now, command: &str, filters: &[String]) -> Result<Dump, (i32, String)> {
        if !self.tracker.is_enabled() {
            return Err((EPERM, NOT_TRACKED.to_owned()));
        }
        let dumped = |ops: &[&OpReport]| -> Vec<Dump> {
            ops.iter().filter(|op| matches(op, filters)).map(|op| op.dump(now)).collect()
        };
        let in_flight = |ops: Vec<OpReport>| dumped(&ops.iter().collect::<Vec<_>>());
        Ok(match command {
            "dump_blocked_ops" => {
                let complaint = self.cfg.secs("osd_op_complaint_time");
                let mut all = self.ops_in_flight();
                all.retain(|op| now.mono.saturating_sub(op.trace.initiated()) > complaint);
                let ops = in_flight(all);
                let count = ops.len();
                Dump::obj()
                    .with("ops", Dump::arr("op", ops))
                    .with("complaint_time", complaint.as_secs_f64())
                    .with("num_blocked_ops", count)
            }
            "dump_historic_ops" | "dump_historic_ops_by_duration" => {
                let ops = dumped(&self.tracker.history(now, command.ends_with("duration")));
                Dump::obj()
                    .with("size", self.cfg.u64("osd_op_history_size"))
                    .with("duration", self.cfg.u64("osd_op_history_duration"))
                    .with("ops", Dump::arr("op", ops))
            }
            "dump_historic_slow_ops" => {
                let ops = dumped(&self.tracker.slow_history().iter().collect::<Vec<_>>());
                Dump::obj()
                    .with("num to keep", self.cfg.u64("osd_op_history_slow_op_size"))
                    .with("threshold to keep", self.cfg.secs("osd_op_history_slow_op_threshold").as_secs())
                    .with("Ops", Dump::arr("Op", ops))
            }
            _ => {
                let ops = in_flight(self.ops_in_flight());
                let count = ops.len();
                Dump::obj().with("ops", Dump::arr("op", ops)).with("num_ops", count)
            }
        })
    }

    pub(crate) fn slow_ops(&self, now: Now) -> SlowOps {
        let mut slow = SlowOps::default();
        // Nobody waits for an OSD that was marked down.
        if !self.tracker.is_enabled() || self.state == State::WaitingForHealthy {
            return slow;
        }
        let Some(before) = now.mono.checked_sub(self.cfg.secs("osd_op_complaint_time")) else { return slow };
        let mut note = |pool: PoolId, since: Duration, state: &'static str| {
            slow.count += 1;
            slow.oldest = slow.oldest.max(now.mono.saturating_sub(since));
            *slow.by_state.entry(state).or_default() += 1;
            *slow.by_pool.entry(pool).or_default() += 1;
        };
        for pg in self.pgs.values() {
            pg.slow_ops(before).for_each(|(since, state)| note(pg.id().pgid.pool, since, state));
        }
        for m in self.deferred.iter().filter(|m| m.arrived.mono < before) {
            if let Body::MOSDOp(op) = &m.msg.body {
                note(op.pgid.pgid.pool, m.arrived.mono, "delayed");
            }
        }
        for (_, op, trace) in self.sub_ops.in_progress.iter().take_while(|(.., trace)| trace.initiated() < before) {
            note(op.pgid.pgid.pool, trace.initiated(), trace.flag_point());
        }
        slow
    }

    /// Writes a warning to the cluster log if operations are slow.
    pub(crate) fn warn_of_slow_ops(&mut self, now: Now) {
        let slow = self.slow_ops(now);
        if slow.count == 0 {
            return;
        }
        let states: Vec<String> = slow.by_state.iter().map(|(state, n)| format!("'{state}' : {n}")).collect();
        let pool = slow.by_pool.iter().max_by_key(|(_, n)| **n).map(|(pool, n)| {
            let map = self.maps.as_ref().map(|m| m.current().clone());
            let name = map.and_then(|m| m.pool_names.get(pool).map(ToString::to_string));
            format!(" most affected pool [ '{}' : {n} ]", name.unwrap_or_else(|| pool.to_string()))
        });
        let text =
            format!("{} slow requests (by type [ {} ]{})", slow.count, states.join(" "), pool.unwrap_or_default());
        let text = self.explain_oldest(now).map_or(text.clone(), |oldest| format!("{text}; the oldest: {oldest}"));
        self.cluster_log.add(now, Level::Warn, text);
    }

    /// Where the time of the oldest operation in progress goes, in one sentence.
    pub(crate) fn explain_oldest(&self, now: Now) -> Option<String> {
        self.ops_in_flight().first().map(|op| op.explain(now, self.setup.whoami))
    }

    /// The same for each operation that is slow or was so recently, the oldest first.
    pub(crate) fn explain_slow_ops(&self, now: Now) -> String {
        let complaint = self.cfg.secs("osd_op_complaint_time");
        let mut ops = self.ops_in_flight();
        ops.retain(|op| now.mono.saturating_sub(op.trace.initiated()) > complaint);
        let all = self.tracker.slow_history().iter().chain(&ops);
        let lines: Vec<String> = all.map(|op| op.explain(now, self.setup.whoami) + "\n").collect();
        if lines.is_empty() { "no slow operations now or recently\n".to_owned() } else { lines.concat() }
    }
}

/// Whether the client has one of these addresses, which may lack the nonce, or port and nonce.
fn matches(op: &OpReport, filters: &[String]) -> bool {
    let at = op.client.as_ref().map_or("", |c| &c.addr);
    let (without_nonce, _) = at.split_once('/').unwrap_or((at, ""));
    let (host, _) = without_nonce.rsplit_once(':').unwrap_or((without_nonce, ""));
    let is = |f: &String| *f == at || f.split('/').next() == Some(without_nonce) && f.ends_with("/0") || *f == host;
    filters.is_empty() || filters.iter().any(|f| is(f) || f == without_nonce)
}
