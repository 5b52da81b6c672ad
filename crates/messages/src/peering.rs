//! Peering: queries and replies, logs, leases, reservations.

use std::collections::BTreeMap;

use types::{
    EVersion, Epoch, NO_SHARD, PastIntervals, PgHistory, PgInfo, PgLease, PgLeaseAck, PgLogData, PgMissing, PgNotify,
    PgQuery, ShardId, SpgId, UTime,
};

use crate::payload::message;

/// `MOSDPGTrim`: the receiver should trim its log to this version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGTrim {
    pub epoch: Epoch,
    pub pgid: SpgId,
    pub trim_to: EVersion,
}
message!(MOSDPGTrim = 86, v 2 / 2; epoch, pgid.pgid, trim_to, pgid.shard);

/// `MOSDPGRemove`: the receiver should remove its copies of these PGs, which have moved to other OSDs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGRemove {
    pub epoch: Epoch,
    pub pg_list: Vec<SpgId>,
}
message!(MOSDPGRemove = 84, v 3 / 3; epoch, pg_list);

/// `MRecoveryReserve`: the primary's reservation of a recovery slot on a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MRecoveryReserve {
    pub pgid: SpgId,
    pub query_epoch: Epoch,
    /// One of the constants below, such as [`Self::REQUEST`].
    pub kind: u32,
    pub priority: u32,
}

impl MRecoveryReserve {
    /// Primary to replica: requests a slot.
    pub const REQUEST: u32 = 0;
    /// Replica to primary: the slot is reserved.
    pub const GRANT: u32 = 1;
    /// Primary to replica: releases the slot.
    pub const RELEASE: u32 = 2;
    /// Replica to primary: the slot is revoked.
    pub const REVOKE: u32 = 3;
}
message!(MRecoveryReserve = 150, v 3 / 2; pgid.pgid, query_epoch, kind, pgid.shard, since 3 priority);

/// `MBackfillReserve`: the same for a backfill slot, with the space that the backfill needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MBackfillReserve {
    pub pgid: SpgId,
    pub query_epoch: Epoch,
    /// One of the constants below, such as [`Self::REQUEST`].
    pub kind: u32,
    pub priority: u32,
    pub primary_num_bytes: i64,
    pub shard_num_bytes: i64,
}

impl MBackfillReserve {
    pub const REQUEST: u32 = 0;
    pub const GRANT: u32 = 1;
    /// Replica to primary: refused, because the disk is too full at the moment.
    pub const REJECT_TOOFULL: u32 = 2;
    pub const RELEASE: u32 = 3;
    /// Replica to primary: revoked, because the disk has become too full.
    pub const REVOKE_TOOFULL: u32 = 4;
    pub const REVOKE: u32 = 5;
}
message!(MBackfillReserve = 99, v 5 / 4;
    pgid.pgid, query_epoch, kind, priority, pgid.shard, since 5 primary_num_bytes, since 5 shard_num_bytes);

/// `MOSDPGNotify`: infos for a primary, of several PGs (before release 15).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGNotify {
    pub epoch: Epoch,
    pub pg_list: Vec<PgNotify>,
}
message!(MOSDPGNotify = 80, v 7 / 6, prio PRIO_HIGH; old 7, epoch, pg_list);

/// `MOSDPGNotify2`: a member's info for the primary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGNotify2 {
    pub spgid: SpgId,
    pub notify: PgNotify,
}
message!(MOSDPGNotify2 = 130, v 1 / 1, prio PRIO_HIGH; spgid, notify);

/// `MOSDPGQuery`: the primary's questions, of several PGs (before release 15).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGQuery {
    pub epoch: u64,
    pub pg_list: BTreeMap<SpgId, PgQuery>,
}
message!(MOSDPGQuery = 81, v 4 / 4, prio PRIO_HIGH; epoch, pg_list);

/// `MOSDPGQuery2`: the primary's query for a member's info, log or missing set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGQuery2 {
    pub spgid: SpgId,
    pub query: PgQuery,
}
message!(MOSDPGQuery2 = 131, v 1 / 1, prio PRIO_HIGH; spgid, query);

/// `MOSDPGInfo`: infos of several PGs (before release 15).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGInfo {
    pub epoch: Epoch,
    pub pg_list: Vec<PgNotify>,
}
message!(MOSDPGInfo = 85, v 6 / 5, prio PRIO_HIGH; old 6, epoch, pg_list);

/// `MOSDPGInfo2`: the primary's info, which activates a replica, or the replica's confirmation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGInfo2 {
    pub spgid: SpgId,
    pub epoch_sent: Epoch,
    pub min_epoch: Epoch,
    pub info: PgInfo,
    pub lease: Option<PgLease>,
    pub lease_ack: Option<PgLeaseAck>,
    /// Not in Ceph: in a confirmation, as [`MOSDPGLeaseAck::free_space`].
    pub free_space: Option<i32>,
}
message!(MOSDPGInfo2 = 132, v 2 / 1, prio PRIO_HIGH;
    spgid, epoch_sent, min_epoch, info, lease, lease_ack, since 2 free_space);

/// `MOSDPGLog`: a log, or a part of it, with the missing set: from a member to the primary, or the authoritative one to
/// a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MOSDPGLog {
    pub epoch: Epoch,
    /// The epoch of the query that this is the reply to.
    pub query_epoch: Epoch,
    pub to: ShardId,
    pub from: ShardId,
    pub info: PgInfo,
    pub log: PgLogData,
    pub missing: PgMissing,
    pub past_intervals: PastIntervals,
    pub lease: Option<PgLease>,
}

impl Default for MOSDPGLog {
    fn default() -> Self {
        Self {
            epoch: 0,
            query_epoch: 0,
            to: NO_SHARD,
            from: NO_SHARD,
            info: PgInfo::default(),
            log: PgLogData::default(),
            missing: PgMissing::default(),
            past_intervals: PastIntervals::default(),
            lease: None,
        }
    }
}
message!(MOSDPGLog = 83, v 6 / 5, prio PRIO_HIGH;
    epoch, info, log, missing, query_epoch, past_intervals, to, from, since 6 lease);

impl MOSDPGLog {
    /// The PG at the receiver.
    pub fn spgid(&self) -> SpgId {
        SpgId { pgid: self.info.pgid.pgid, shard: self.to }
    }
}

/// `MOSDPGLease`: until when a replica may serve reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGLease {
    pub epoch: Epoch,
    pub spgid: SpgId,
    pub lease: PgLease,
    /// Not in Ceph: while the lease is valid, replicas may serve reads of objects that were last written at or before
    /// this version, which all members have committed. Zero if they may not, or if the sender is too old to say.
    pub committed_to: EVersion,
}
message!(MOSDPGLease = 133, v 2 / 1; epoch, spgid, lease, since 2 committed_to);

/// `MOSDPGLeaseAck`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGLeaseAck {
    pub epoch: Epoch,
    pub spgid: SpgId,
    pub lease_ack: PgLeaseAck,
    /// Not in Ceph: requests [`MOSDPGLease::committed_to`] without delay.
    pub wants_committed_to: bool,
    /// Not in Ceph: 0 if the sender has plenty of space, else −1 minus its free MiB. Older versions do not say.
    pub free_space: Option<i32>,
    /// Not in Ceph: the size of the sender's store, on which its reserve depends. Older versions do not say.
    pub store_size: Option<u64>,
}
message!(MOSDPGLeaseAck = 134, v 4 / 1;
    epoch, spgid, lease_ack, since 2 wants_committed_to, since 3 free_space, since 4 store_size);

/// `MOSDPGCreate2`: a monitor asks the primary to create new PGs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MOSDPGCreate2 {
    pub epoch: Epoch,
    /// The epoch and time of their creation.
    pub pgs: BTreeMap<SpgId, (Epoch, UTime)>,
    pub pg_extra: BTreeMap<SpgId, (PgHistory, PastIntervals)>,
}
message!(MOSDPGCreate2 = 120, v 2 / 1, prio PRIO_HIGH; epoch, pgs, since 2 pg_extra);
