//! Requests that were carried out, and are answered when their objects have been recovered.
//!
//! That can take long, for example if the object is unfound, and a PG may remember a request for only
//! `osd_pg_log_dups_tracked` writes. So that it is not carried out a second time, its result is logged again in time. All members
//! then have it, and so will the next primary. (Ceph forgets it.)

use std::collections::BTreeMap;

use os::Transaction;
use sorted::SortedSet;
use types::{EVersion, HObject, LogEntry, LogOp, MissingItem, ObjectStatSum, OsdReqId, RareOfEntry, Version};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::{PgLog, Recorded};
use crate::lost::is_write_given_up;
use crate::ops::WriteSet;
use crate::primary::Primary;

#[derive(Debug, Default)]
pub(crate) struct Unanswered {
    /// With the object that each waits for.
    requests: BTreeMap<OsdReqId, (HObject, Versions)>,
    /// The number of the PG's write after which they are logged again.
    renew_at: Version,
    /// These were old already when they came, and are logged again at once, without the others.
    overdue: Vec<OsdReqId>,
}

/// Where a request is in the log.
#[derive(Debug, Clone, Copy)]
struct Versions {
    /// The entry that changed its object. Zero if there was none, or it is not known.
    write: EVersion,
    /// Its entry before we logged it again.
    first: EVersion,
    last: EVersion,
}

impl Unanswered {
    fn versions(&self, log: &PgLog, reqid: OsdReqId, logged_at: EVersion) -> Versions {
        let followed = self.requests.get(&reqid).map(|(_, versions)| *versions);
        followed.filter(|versions| versions.last == logged_at).unwrap_or_else(|| {
            // A dup does not say whether it was a renewal.
            let entry = log.find(logged_at).filter(|e| e.reqid == reqid);
            let write = entry.map_or(EVersion::ZERO, |e| if e.is_error() { e.prior_version } else { e.version });
            Versions { write, first: logged_at, last: logged_at }
        })
    }

    fn follow(&mut self, pg: &PgCopy, env: &Env, reqid: OsdReqId, awaited: HObject, logged_at: EVersion) {
        let versions = self.versions(&pg.log, reqid, logged_at);
        if let Some(known) = self.requests.get_mut(&reqid) {
            *known = (awaited, versions);
        } else if self.requests.len() < period(env) {
            let mut due = logged_at.version + period(env) as u64;
            if due <= pg.log.head.version {
                self.overdue.push(reqid);
                due = pg.log.head.version + period(env) as u64;
            }
            self.renew_at = if self.requests.is_empty() { due } else { due.min(self.renew_at) };
            self.requests.insert(reqid, (awaited, versions));
        }
    }
}

/// After so many other writes, results are logged again. No more requests than that are followed, or their entries would
/// displace each other.
fn period(env: &Env) -> usize {
    (env.cfg.pg_log_dups_tracked / 4).max(1)
}

fn is_logged(pg: &PgCopy, op: &ClientOp) -> bool {
    op.access.write && op.earlier_result(&pg.log).is_some()
}

/// Whether a request's write was given up. If it was repeated before, another revert may have gone back to the earlier write.
fn is_undone(log: &PgLog, op: &ClientOp, write: EVersion) -> bool {
    let is_given_up = |version| is_write_given_up(log, &op.head(), version);
    let mut all = log.entries().filter(|e| e.reqid == op.reqid && e.soid.is_head() && !e.is_error());
    !write.is_zero() && is_given_up(write) && all.all(|e| is_given_up(e.version))
}

impl Primary {
    /// A request is in the log. All members have its entry, but its data may be on a single disk: then it waits. Returns it if
    /// an operator has given up what it wrote, so that it has to be carried out again. (Ceph acknowledges it.)
    pub(crate) fn answer_when_recovered(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        op: ClientOp,
        recorded: Recorded,
    ) -> Option<ClientOp> {
        // Not the version of a renewal: later requests would pass it while it waits for that to commit.
        let Versions { write, first: version, .. } = self.unanswered.versions(&pg.log, op.reqid, recorded.version);
        let Some(soid) = self.unrecovered_part(pg, &op.head(), version) else {
            self.unanswered.requests.remove(&op.reqid);
            if is_undone(&pg.log, &op, write) {
                return Some(ClientOp { recorded: None, ..op });
            }
            pg.answer_again(env, op, Recorded { version, ..recorded });
            return None;
        };
        self.unanswered.follow(pg, env, op.reqid, soid.clone(), recorded.version);
        self.wait_for_object(pg, env, ClientOp { recorded: Some(Box::new(recorded)), ..op }, soid);
        None
    }

    /// A request is dropped because of a backoff, and its client repeats it only when that ends.
    pub(crate) fn note_backed_off(&mut self, pg: &PgCopy, env: &Env, reqid: OsdReqId, head: HObject) {
        if let Some(recorded) = pg.log.request(&reqid)
            && self.serves(pg)
            && self.is_unrecovered(pg, &head)
        {
            self.unanswered.follow(pg, env, reqid, head, recorded.version);
        }
    }

    /// What a member lacks of a write to an object: its head, or the clone that it has made.
    fn unrecovered_part(&self, pg: &PgCopy, head: &HObject, write: EVersion) -> Option<HObject> {
        let is_its_own = |(_, item): &(&HObject, &MissingItem)| item.need.version + 1 == write.version;
        let own = self.missing_loc.clones_of(head).find(is_its_own).map(|(clone, _)| clone);
        // It must not pass earlier ones that wait for a clone.
        let earlier = pg.waiting.clone_awaited(head, |op| is_logged(pg, op));
        let clones = earlier.into_iter().chain(own).filter(|clone| !self.missing_loc.is_unfound(clone));
        [head].into_iter().chain(clones).find(|soid| self.is_unrecovered(pg, soid)).cloned()
    }

    /// Ends the wait for clones that have become unfound. It would hold up all writes to their heads, which are intact.
    pub(crate) fn stop_awaiting_unfound_clones(&self, pg: &mut PgCopy) {
        let unfound =
            pg.waiting.for_object.iter().filter(|(soid, _)| soid.is_snap() && self.missing_loc.is_unfound(soid));
        let awaited = unfound.filter(|(_, ops)| ops.iter().any(|op| is_logged(pg, op)));
        let clones: SortedSet<HObject> = awaited.map(|(clone, _)| clone.clone()).collect();
        clones.iter().for_each(|clone| pg.requeue_for_object(clone));
    }

    fn is_unrecovered(&self, pg: &PgCopy, soid: &HObject) -> bool {
        pg.missing.contains(soid) || self.recovery.is_settling(soid) || self.missing_loc.needs(soid).is_some()
    }

    /// Logs the results of the requests that still wait, if that is due.
    pub(crate) fn renew_unanswered(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.unanswered.requests.is_empty() || !self.serves(pg) {
            return;
        }
        let overdue = std::mem::take(&mut self.unanswered.overdue);
        if pg.log.head.version < self.unanswered.renew_at {
            for reqid in overdue {
                pg.extra_dups.note_renewal();
                self.renew(pg, env, reqid);
            }
            return;
        }
        let all: Vec<OsdReqId> = self.unanswered.requests.keys().copied().collect();
        all.into_iter().for_each(|reqid| self.renew(pg, env, reqid));
        self.unanswered.renew_at = pg.log.head.version + period(env) as u64;
    }

    fn renew(&mut self, pg: &mut PgCopy, env: &mut Env, reqid: OsdReqId) {
        let Some((soid, _)) = self.unanswered.requests.get(&reqid).cloned() else { return };
        let Some(recorded) = pg.log.request(&reqid).filter(|_| self.is_unrecovered(pg, &soid)) else {
            self.unanswered.requests.remove(&reqid);
            return;
        };
        let versions =
            Versions { last: pg.next_version(), ..self.unanswered.versions(&pg.log, reqid, recorded.version) };
        let entry = LogEntry {
            // The only kind that changes no object.
            op: LogOp::Error,
            soid: soid.clone(),
            version: versions.last,
            prior_version: versions.write,
            reqid,
            user_version: recorded.user_version,
            return_code: recorded.return_code,
            rare: RareOfEntry { op_returns: recorded.op_returns, ..RareOfEntry::default() }.boxed(),
            ..LogEntry::default()
        };
        let (txn, stats) = (Transaction::new(), ObjectStatSum::default());
        let ws = WriteSet { txn, log: vec![entry], contexts: Vec::new(), stats, reply: None, effects: None };
        self.submit_write(pg, env, None, reqid, ws);
        self.unanswered.requests.insert(reqid, (soid, versions));
    }
}
