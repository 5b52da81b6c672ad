//! Reads from replicas, which clients permit with `BALANCE_READS` or `LOCALIZE_READS`.
//!
//! A replica serves an object whose last write is on disk on every member, while its lease runs. Until the lease ends
//! no write is acknowledged without us, and no client is shown a write that a member may lack. So a read here returns
//! at least everything that was acknowledged or shown before it began, and nothing that may yet be lost. In all other
//! cases the answer is `EAGAIN`, and the client asks the primary. (Ceph: `PrimaryLogPG::do_op`,
//! `PeeringState::can_serve_replica_read`)
//!
//! | it may be stale, so the primary serves it | how we know |
//! |---|---|
//! | others may lead the PG by now | no lease: it ended, or the primary has none or may not serve yet itself |
//! | the primary may still carry out a write of a client that is blocklisted | no lease since the map that says so |
//! | a write has not reached all members, or we have not heard that it has | `last_update_ondisk` |
//! | the object is to be recovered, or was and is not in the store yet | `missing`, `recovered` |
//! | it was written or repaired while we read | the log, `ReadMark` |

use std::time::Duration;

use messages::{MOSDOp, MOSDOpReply};
use node::{Level, Now, ReadMark};
use types::errno::EAGAIN;
use types::{EVersion, Epoch, HObject, SNAP_HEAD, osd_flag};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::injected_bugs::{self, Bug};
use crate::lost::is_given_up;
use crate::ops::{self, Access, Blocked, Executed};
use crate::pg::{Pg, Role};
use crate::replica::{Phase, Replica};
use crate::track::Event;

/// Minimum time between two requests to the primary for permission to serve.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// The answer to a read from any member when this OSD does not have the PG yet. `None` if only the primary may answer.
pub fn answer_without_pg(msg: &MOSDOp, epoch: Epoch) -> Option<MOSDOpReply> {
    let access = Access::of(msg).ok()?;
    may_read_anywhere(msg, access).then(|| ask_the_primary(msg, epoch))
}

/// Whether the client lets any member serve this op.
pub(crate) fn may_read_anywhere(msg: &MOSDOp, access: Access) -> bool {
    let anywhere = osd_flag::BALANCE_READS | osd_flag::LOCALIZE_READS;
    !access.write && msg.flags & anywhere != 0
}

fn ask_the_primary(msg: &MOSDOp, epoch: Epoch) -> MOSDOpReply {
    MOSDOpReply::to(msg, -EAGAIN, epoch, osd_flag::ACK | osd_flag::ONDISK)
}

impl Replica {
    /// Whether reads may be answered at this moment of our own clock.
    fn may_read(&self, pg: &PgCopy, mono: Duration) -> bool {
        let leased = pg.leases.holds(mono) || injected_bugs::has(Bug::EndlessReplicaLease);
        self.phase == Phase::Active && leased && pg.is_acting(pg.whoami) && !pg.info.is_incomplete()
    }

    /// Whether this copy has what the op reads, apart from writes in progress.
    fn has_object_of(&self, pg: &PgCopy, op: &ClientOp) -> bool {
        let head = op.head();
        // Its snapset may not have all clones yet ([`crate::given_up`]).
        let may_miss_clone = op.msg.hobj.snap != SNAP_HEAD && pg.log.newest(&head).is_some_and(is_given_up);
        pg.is_plain_read(op) && !self.recovered.contains_key(&head) && !may_miss_clone
    }

    /// Whether [`Self::read_at_replica`] would carry out this op, if its client has the capabilities.
    pub(crate) fn may_read_now(&self, pg: &PgCopy, now: Now, op: &ClientOp) -> bool {
        op.may_read_anywhere()
            && self.has_object_of(pg, op)
            && self.may_read(pg, now.mono)
            && pg.is_committed(&op.head())
    }

    /// A client's read has come to a replica.
    pub(crate) fn read_at_replica(&mut self, pg: &mut PgCopy, env: &mut Env, mut op: ClientOp) {
        let head = op.head();
        if !self.has_object_of(pg, &op) {
            return pg.send_to_primary(env, op);
        }
        let permitted = self.may_read(pg, env.now.mono) || injected_bugs::has(Bug::EndlessReplicaLease);
        if !permitted || !pg.is_committed(&head) {
            self.ask_for_permission(pg, env);
            return pg.send_to_primary(env, op);
        }
        if let Some(needs) = pg.lacks_caps(env.cfg, &op) {
            return pg.refuse(env, op, &needs);
        }
        op.trace.mark(env.now, Event::Started);
        self.read_here(pg, env, op);
    }

    /// Asks the primary which writes are committed everywhere: otherwise we learn it only with the next write or lease.
    fn ask_for_permission(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.phase == Phase::Active && env.now.mono >= pg.leases.asked_at + ASK_EVERY {
            pg.leases.asked_at = env.now.mono;
            pg.acknowledge_lease(env, true);
        }
    }

    fn read_here(&mut self, pg: &mut PgCopy, env: &mut Env, op: ClientOp) {
        let result = pg.with_op_env(None, env, &op, |op_env| ops::execute(op_env, &op.msg));
        // The primary's writes do not update the contexts here, and watches belong to the primary.
        pg.contexts.clear();
        pg.watches.end_interval(env.now, false);
        match result {
            Executed::Reply { reply, effects: None, .. } => pg.reply(env, op, *reply),
            Executed::Blocked(Blocked::Read(ranges)) => pg.start_reads(env, op, ranges),
            Executed::Blocked(Blocked::Damaged { soid, why }) => self.damaged_at_replica(pg, env, op, &soid, &why),
            _ => pg.send_to_primary(env, op),
        }
    }

    /// The data that a read needs is there; `since` is from when it was asked for.
    pub(crate) fn go_on_at_replica(&mut self, pg: &mut PgCopy, env: &mut Env, op: ClientOp, since: ReadMark) {
        // Otherwise the data may be of several versions. The lease may have ended meanwhile: the answer was true when
        // the read began.
        match pg.was_unchanged(&op.head(), since) {
            true => self.read_here(pg, env, op),
            false => pg.send_to_primary(env, op),
        }
    }

    /// Our copy cannot be read; the primary's may be good.
    pub(crate) fn damaged_at_replica(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        op: ClientOp,
        soid: &HObject,
        why: &str,
    ) {
        let text = format!("{} {soid} on osd.{}: {why}; a deep scrub shows what is damaged", pg.id.pgid, pg.whoami);
        env.cluster_log(Level::Error, text);
        pg.send_to_primary(env, op);
    }
}

impl Pg {
    /// A replica that would answer reads at this moment of its own clock.
    pub fn may_read_as_replica(&self, mono: Duration) -> bool {
        matches!(&self.role, Role::Replica(r) if r.may_read(&self.pg, mono))
    }
}

impl PgCopy {
    /// Whether it only reads an object of this PG, and was sent with a map of this interval.
    fn is_plain_read(&self, op: &ClientOp) -> bool {
        op.msg.map_epoch >= self.info.history.same_interval_since
            && !op.access.write_ordered()
            && !op.access.pg_op
            && self.holds(&op.msg.hobj)
    }

    /// Whether all members are known to have what was last written to an object and its clones.
    fn is_committed(&self, head: &HObject) -> bool {
        self.is_untouched_since(head, self.last_update_ondisk) || injected_bugs::has(Bug::UncommittedRead)
    }

    /// Whether an object stayed the same since its mark was taken. False if that is no longer known.
    pub(crate) fn was_unchanged(&self, head: &HObject, since: ReadMark) -> bool {
        self.read_mark(head).replacements == since.replacements
            && self.log.tail <= since.version
            && self.is_untouched_since(head, since.version)
    }

    fn is_untouched_since(&self, head: &HObject, v: EVersion) -> bool {
        self.log.after(v).all(|e| e.soid.hash != head.hash || e.soid.head() != *head)
    }

    pub(crate) fn send_to_primary(&self, env: &mut Env, op: ClientOp) {
        let reply = ask_the_primary(&op.msg, self.map.epoch);
        self.end_op(env, op, reply);
    }
}
