//! What every copy of a PG has, whatever its role: identity, map, stored state, and transactions under way.
//!
//! Invariant: `info.last_update` is the log's head, `info.log_tail` its tail.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use messages::Message;
use node::{Level, Token};
use os::{Coll, Transaction, TxOp};
use osdmap::OsdMap;
use sorted::{SortedMap, SortedSet};
use types::{EVersion, Epoch, HObject, LogEntry, ObjectStatSum, OsdId, PastIntervals, PgInfo, PgPool, SpgId, UTime};

use crate::backoff::Backoffs;
use crate::env::Env;
use crate::extra_dups::ExtraDups;
use crate::interval::{UpActing, members};
use crate::lease::Leases;
use crate::log::PgLog;
use crate::lost_writes::Confirmed;
use crate::missing::Missing;
use crate::object::ObjectContexts;
use crate::persist::{self, Dirty, EncodedEntry};
use crate::reads::Reads;
use crate::replicated::{PieceReads, TempObject};
use crate::reserve::Forced;
use crate::scrub;
use crate::snap_map::SnapMap;
use crate::state_history::StateHistory;
use crate::stats::Published;
use crate::waiting::Waiting;
use crate::watch::Watches;

/// What is to be done when a transaction has committed. `reset` says of which interval it is.
#[derive(Debug)]
pub(crate) enum OnCommit {
    /// The activation of an interval.
    Activated {
        reset: Epoch,
        activation: Epoch,
    },
    /// Our own part of a write.
    RepOp {
        reset: Epoch,
        tid: u64,
    },
    /// An object that we recovered for ourselves.
    Recovered {
        reset: Epoch,
        soid: HObject,
    },
    Removed,
}

#[derive(Debug)]
pub(crate) struct PgCopy {
    pub id: SpgId,
    pub whoami: OsdId,
    pub map: Arc<OsdMap>,
    /// As last seen; stays when the pool is deleted.
    pub pool: Arc<PgPool>,
    pub ua: UpActing,
    pub phase_since: UTime,
    pub started_since: UTime,
    pub states: StateHistory,

    // What is stored.
    pub info: PgInfo,
    pub past: PastIntervals,
    pub log: PgLog,
    pub missing: Missing,
    /// Some of the snapshots that have left the map's queue since this copy was created.
    pub recently_purged: types::IntervalSet,
    /// Snapshots that this primary has trimmed and that do not fit into its info.
    pub more_purged: types::IntervalSet,
    /// One snapshot from each of the ranges that were added last, oldest first. It is not stored.
    pub last_purged: Vec<types::SnapId>,
    pub dirty: Dirty,
    pub persisted_epoch: Epoch,
    /// While the log is [only in memory](crate::log_admission): the last write that the objects may have.
    pub stored_up_to: Option<EVersion>,
    /// The sums in the stored `pg_info_t`.
    written_sum: ObjectStatSum,

    // The call under way, and what waits for commits.
    pub txn: Transaction,
    pub then: Vec<OnCommit>,
    on_commit: BTreeMap<Token, Vec<OnCommit>>,
    pub last_submitted: Token,
    pub last_committed: Token,
    /// In a new interval we report what we hold, so such messages wait until that is on disk: until the last
    /// transaction of the earlier intervals has committed (Ceph: `begin_block_outgoing`).
    pub flush: Option<Token>,
    /// Messages of peers that need a later map than ours.
    pub waiting_for_map: VecDeque<(OsdId, Message)>,

    /// The epoch in which peering last began; answers to older questions are void.
    pub last_peering_reset: Epoch,
    /// All writes up to this one are on disk on every member; a replica knows that from its primary.
    pub last_update_ondisk: EVersion,
    pub extra_dups: ExtraDups,
    /// What the other members of earlier intervals had on disk.
    pub confirmed: SortedMap<OsdId, Confirmed>,
    pub leases: Leases,
    pub contexts: ObjectContexts,
    pub watches: Watches,
    pub waiting: Waiting,
    pub backoffs: Backoffs,
    pub reads: Reads,
    pub snap_map: SnapMap,
    /// Pieces of objects that are being read, to be sent.
    pub pieces: PieceReads,
    /// Objects that are being put together in the temp collection.
    pub temp_objects: BTreeMap<HObject, TempObject>,

    // What a primary keeps over intervals.
    /// The next scrub, as soon as the PG is clean.
    pub scrub_request: Option<scrub::Kind>,
    /// OSDs whose logs were found not to join the authoritative one, with the tail and head that these logs had.
    pub cut_off: SortedMap<OsdId, (EVersion, EVersion)>,
    pub forced: Forced,
    pub published: Published,
}

impl PgCopy {
    pub fn new(id: SpgId, env: &Env, info: PgInfo) -> Self {
        let pool = env.map.pools.get(&id.pgid.pool).cloned().unwrap_or_default();
        Self {
            id,
            whoami: env.whoami,
            map: env.map.clone(),
            pool,
            ua: UpActing::of(env.map, id.pgid),
            phase_since: env.now.wall,
            started_since: env.now.wall,
            states: StateHistory::new("Reset", env.map.epoch, env.now),
            past: PastIntervals::default(),
            log: PgLog::new(info.log_tail, info.last_update, Vec::new(), Vec::new()),
            missing: Missing::default(),
            dirty: Dirty::default(),
            persisted_epoch: 0,
            stored_up_to: None,
            written_sum: info.stats.stats.sum.clone(),
            txn: Transaction::new(),
            then: Vec::new(),
            on_commit: BTreeMap::new(),
            last_submitted: Token(0),
            last_committed: Token(0),
            flush: None,
            waiting_for_map: VecDeque::new(),
            last_peering_reset: env.map.epoch,
            last_update_ondisk: EVersion::ZERO,
            extra_dups: ExtraDups::default(),
            confirmed: SortedMap::new(),
            leases: Leases::default(),
            contexts: ObjectContexts::default(),
            watches: Watches::default(),
            waiting: Waiting::default(),
            backoffs: Backoffs::default(),
            reads: Reads::default(),
            snap_map: SnapMap::default(),
            recently_purged: types::IntervalSet::new(),
            more_purged: types::IntervalSet::new(),
            last_purged: Vec::new(),
            pieces: PieceReads::default(),
            temp_objects: BTreeMap::new(),
            scrub_request: None,
            cut_off: SortedMap::new(),
            forced: Forced::default(),
            published: Published::default(),
            info,
        }
    }

    /// Whether the map has this OSD lead the PG.
    pub fn leads(&self) -> bool {
        self.ua.acting_primary == self.whoami
    }

    /// A state was entered.
    pub fn entered(&mut self, env: &Env, name: &'static str) {
        self.phase_since = env.now.wall;
        self.note_state(env, name);
    }

    /// A transaction has committed: gives what waited for it.
    pub fn committed(&mut self, token: Token) -> Vec<OnCommit> {
        self.last_committed = token;
        self.snap_map.committed(token);
        if self.flush.is_some_and(|t| t <= token) {
            self.flush = None;
        }
        self.on_commit.remove(&token).unwrap_or_default()
    }

    pub fn is_acting(&self, osd: OsdId) -> bool {
        self.ua.acting.contains(&osd)
    }

    pub fn is_up_member(&self, osd: OsdId) -> bool {
        self.ua.up.contains(&osd)
    }

    /// Members of the acting set.
    pub fn actingset(&self) -> SortedSet<OsdId> {
        members(&self.ua.acting).collect()
    }

    pub fn coll(&self) -> Coll {
        Coll::Pg(self.id)
    }

    /// Whether a peering message answers a question from before peering was reset (Ceph: `old_peering_msg`).
    pub fn is_old(&self, sent: Epoch, query: Epoch) -> bool {
        self.last_peering_reset > sent || self.last_peering_reset > query
    }

    /// Whether a message about a replicated write or a recovery was sent in an earlier interval, or before its sender
    /// restarted (Ceph: `can_discard_replica_op`).
    pub fn is_stale(&self, from: OsdId, epoch: Epoch) -> bool {
        epoch < self.info.history.same_interval_since || !self.map.is_up(from) || self.map.up_from(from) > epoch
    }

    /// Submits what has been gathered.
    pub fn submit(&mut self, env: &mut Env) -> Token {
        let coll = self.coll();
        if let Err(e) = self.snap_map.prepare(env.store, coll, &mut self.txn) {
            env.cluster_log(Level::Error, format!("{} cannot read the index of its clones: {e}", self.id.pgid));
        }
        let token = env.submit(std::mem::take(&mut self.txn));
        self.last_submitted = token;
        self.snap_map.submitted(token);
        if !self.then.is_empty() {
            self.on_commit.insert(token, std::mem::take(&mut self.then));
        }
        token
    }

    pub fn write_metadata(&mut self) {
        self.write_metadata_with(None);
    }

    /// As [`Self::write_metadata`], for a write whose log entry is already encoded.
    pub fn write_metadata_with(&mut self, encoded: Option<EncodedEntry>) {
        let mut dirty = std::mem::take(&mut self.dirty);
        // The small record has no place for the log's tail.
        dirty.info |= self.info.log_tail != self.log.tail;
        // Every call ends here, and most have nothing left to write.
        if dirty == Dirty::default() && !self.log.has_changes() && !self.missing.has_changes() {
            return;
        }
        if let Some(stored_up_to) = self.stored_up_to {
            return self.write_metadata_without_log(stored_up_to, dirty);
        }
        dirty.info |= dirty.fast && !persist::fits_fast_info(&self.written_sum, &self.info.stats.stats.sum);
        if dirty.info || dirty.big {
            self.written_sum.clone_from(&self.info.stats.stats.sum);
        }
        if dirty.info || dirty.big || dirty.epoch {
            self.persisted_epoch = self.map.epoch;
        }
        self.info.log_tail = self.log.tail;
        let parts = persist::Parts {
            id: self.id,
            epoch: self.map.epoch,
            info: &self.info,
            past: &self.past,
            log: &mut self.log,
            missing: &mut self.missing,
        };
        persist::write_with(dirty, parts, encoded, &mut self.txn);
    }

    /// Removes objects from the store that divergent writes created.
    pub fn remove_objects(&mut self, objects: Vec<HObject>) {
        let coll = self.coll();
        for soid in objects {
            self.contexts.forget(&soid);
            self.txn.push(TxOp::Remove { coll, oid: soid.into() });
        }
    }

    /// The version of the next write.
    pub fn next_version(&self) -> EVersion {
        EVersion::new(self.map.epoch, self.log.head.version.max(self.info.last_update.version) + 1)
    }

    /// Takes an entry into the log and the info (Ceph: `add_log_entry`). Unlike in Ceph, the log does not keep a clone's
    /// snapshots, which may be thousands: recovery takes them from the snapset.
    pub fn append_entry(&mut self, mut entry: LogEntry) {
        entry.clear_snaps();
        if self.info.last_complete == self.info.last_update {
            self.info.last_complete = entry.version;
        }
        self.info.last_update = entry.version;
        self.info.last_user_version = self.info.last_user_version.max(entry.user_version);
        self.info.stats.version = entry.version;
        self.log.append(entry);
    }
}
