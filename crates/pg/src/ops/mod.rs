//! What a client's op vector (`MOSDOp`) does to an object.
//!
//! [`execute`] only computes the outcome; it changes nothing but caches. The outcome, [`Executed`], is data: a reply, a
//! [`WriteSet`] to be logged, replicated and committed, or what to wait for before calling it again. The primary calls
//! it once the op has passed its checks and holds the lock that [`Access::lock`] names.
//!
//! Invariants (Ceph's; clients depend on them):
//! - A vector takes effect as a whole or not at all, except for ops with FAILOK.
//! - Later ops of a vector see the existence, size and version that earlier ones produced, but data, attributes and omap
//!   as they were before the vector (Ceph: `PrimaryLogPG::do_osd_ops` reads the store while it builds the transaction).
//! - A write that fails or changes nothing still gets a log entry, of kind ERROR, so that a resend gets the same reply.
//! - `execute` may be called again for the same message, for example after [`Blocked::Read`].

use std::collections::BTreeMap;

use messages::MOSDOpReply;
use node::{ConnId, Now, Peer};
use os::{Coll, ObjectRead, Transaction};
use types::{
    DataSegment, EVersion, Epoch, HObject, IntervalSet, LogEntry, ObjectStatSum, OsdReqId, PgPool, SpgId, Version,
};

use crate::env::PgConfig;
use crate::object::{ObjectContext, ObjectContexts};
use crate::watch::{Effects, Watches};

mod access;
mod attr;
mod call;
mod clone;
mod compact;
mod copy;
mod data;
mod exec;
mod finish;
pub(crate) mod limits;
mod list;
mod omap;
mod precheck;
mod scrub_writes;
mod snapset_splices;
mod tmap;
mod trim;
mod watch;
mod write;
mod xxhash;

pub use access::Access;
pub(crate) use access::{Call, calls};
pub use copy::{Copied, CopyData, Fetch, RemoteCopy};
pub(crate) use finish::logged_error;
pub(crate) use precheck::checked_access;
pub use precheck::execute;
pub use scrub_writes::{
    clear_overlaps, record_chosen, record_digests, record_rebuilt, record_replaced, record_snapset, unshare_head,
};
pub(crate) use snapset_splices::{SPLICES_ATTRS, snapset_bytes};
pub(crate) use trim::SHARED_PART;
pub use trim::{TrimError, clones_to_remove, remove_whiteout, trim_clone};
pub use watch::{record_silence, remove_watches};

/// The state of the PG and the request that ops depend on.
pub struct OpEnv<'a> {
    pub now: Now,
    pub pgid: SpgId,
    pub pool: &'a PgPool,
    /// The epoch of the PG's current map.
    pub epoch: Epoch,
    pub cfg: &'a PgConfig,
    /// Must show every transaction that the PG has submitted before.
    pub store: &'a dyn ObjectRead,
    pub contexts: &'a mut ObjectContexts,
    pub watches: &'a mut Watches,
    pub availability: &'a dyn Availability,
    /// Snapshots that are being removed from the pool.
    pub removed_snaps: Option<&'a IntervalSet>,
    /// Removed snapshots that all PGs have recently finished trimming.
    pub purged_snaps: &'a IntervalSet,
    /// `pg_history_t::last_epoch_marked_full`.
    pub last_epoch_marked_full: Epoch,
    /// The disk is so full that nothing more may be written.
    pub failsafe_full: bool,
    /// The version of the next log entry; further entries of a write set count up from it.
    pub next_version: EVersion,
    /// `pg_info_t::last_update` and `last_user_version`.
    pub last_update: EVersion,
    pub last_user_version: Version,
    pub conn: ConnId,
    pub peer: &'a Peer,
    /// Identifies the request, even if it is sent again ([`messages::MOSDOp::reqid`]).
    pub reqid: OsdReqId,
    /// The data that an earlier call asked for with [`Blocked::Read`].
    pub prefetched: &'a Prefetched,
    /// The object that an earlier call asked for with [`Blocked::Remote`].
    pub copied: Option<&'a Copied>,
    /// The findings of the last scrub in this interval.
    pub scrub_results: Option<&'a crate::scrub::Results>,
    pub same_interval_since: Epoch,
    /// Writes to objects newer than this send only the changes of their snapset. With `None`, all send the whole of it.
    pub splice_snapsets_after: Option<EVersion>,
}

impl OpEnv<'_> {
    pub fn coll(&self) -> Coll {
        Coll::Pg(self.pgid)
    }
}

/// Which objects the PG can read, and which it must recover first.
pub trait Availability {
    fn is_missing(&self, soid: &HObject) -> bool;
    /// Whether a member of the acting set lacks it.
    fn is_degraded(&self, soid: &HObject) -> bool;
    /// The first missing object at or after `from`. Listings include missing objects.
    fn first_missing(&self, from: &HObject) -> Option<HObject>;
    /// Whether it has been deleted, and recovery has yet to remove it here.
    fn is_deleted(&self, _soid: &HObject) -> bool {
        false
    }
    /// Whether an object that is not in the store has been lost.
    fn loss(&self, _soid: &HObject) -> Loss {
        Loss::None
    }
}

/// Whether an object that is not in the store should be there according to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    None,
    /// Our disk lost it; other members may have it.
    Local,
    /// No member has it.
    Total,
}

#[cfg(test)]
struct AllAvailable;

#[cfg(test)]
impl Availability for AllAvailable {
    fn is_missing(&self, _: &HObject) -> bool {
        false
    }

    fn is_degraded(&self, _: &HObject) -> bool {
        false
    }

    fn first_missing(&self, _: &HObject) -> Option<HObject> {
        None
    }
}

/// A read that is too large to be done within [`execute`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadRange {
    pub soid: HObject,
    pub off: u64,
    pub len: u64,
}

/// The data of such reads.
pub type Prefetched = BTreeMap<ReadRange, DataSegment>;

/// How much an op vector has read, for the statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Volume {
    pub ops: i64,
    pub kib: i64,
}

/// The outcome of an op vector.
#[derive(Debug)]
pub enum Executed {
    /// Reply at once; nothing changes on disk. `effects` go to [`Watches::apply`].
    Reply {
        reply: Box<MOSDOpReply>,
        effects: Option<Box<Effects>>,
        read: Volume,
    },
    /// Log, replicate and commit it, then reply.
    Write(Box<WriteSet>),
    Blocked(Blocked),
    /// Drop it without a reply: the client resends it when the full flag is cleared.
    Drop,
}

/// Why an op cannot run now. `execute` must be called again when the condition is resolved.
#[derive(Debug, PartialEq, Eq)]
pub enum Blocked {
    /// This object must be recovered first. It may be a clone that a read or a rollback needs.
    Missing(HObject),
    /// These ranges must be read and passed in as [`OpEnv::prefetched`]; the lock is held meanwhile.
    Read(Vec<ReadRange>),
    /// Our copy of the object could not be read; another one may be good.
    Damaged { soid: HObject, why: String },
    /// Our store cannot list the PG's objects, for this reason. No single object is to blame, so the op fails.
    Unlistable(String),
    /// `COPY_FROM`: the source must be read with a [`Fetch`] and passed in as [`OpEnv::copied`]; the lock is held
    /// meanwhile.
    Remote(Box<RemoteCopy>),
    /// The disk is beyond the failsafe ratio, where only writes with FULL_TRY are accepted. Unlike Ceph, which drops
    /// others: if space becomes free before a map shows the disk as full, no client learns that it has to resend.
    Full,
}

/// All changes of one op vector.
#[derive(Debug)]
pub struct WriteSet {
    /// Changes to the PG's collection, without the log. Empty if only the log changes.
    pub txn: Transaction,
    /// With versions from [`OpEnv::next_version`] on: an optional clone, then the object; or a single ERROR entry.
    pub log: Vec<LogEntry>,
    /// To be put into [`ObjectContexts`] when the transaction is submitted. The last one is the object's.
    pub contexts: Vec<ObjectContext>,
    pub stats: ObjectStatSum,
    /// To be sent when all members of the acting set have committed.
    pub reply: Option<Box<MOSDOpReply>>,
    /// To be passed to [`Watches::apply`] when all members of the acting set have committed.
    pub effects: Option<Box<Effects>>,
}

#[cfg(test)]
mod tests;
