//! A PG's log: its entries, and records of older requests.

use std::fmt;

use denc::{ByteStr, Decode, DecodeError, Decoder, Encode, Encoder};

use crate::clean_regions::ObjectCleanRegions;
use crate::framed::framed;
use crate::hobject::HObject;
use crate::ids::{EVersion, Epoch, OsdReqId, PgId, SnapId, Version};
use crate::time::UTime;

/// What a [`LogEntry`] did to its object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogOp {
    /// In Ceph's empty entry.
    #[default]
    None,
    Modify,
    Clone,
    Delete,
    /// The newest version was lost, and an older one is current again.
    LostRevert,
    LostDelete,
    LostMark,
    Promote,
    Clean,
    /// Nothing. Records the error that a client got, for resends.
    Error,
}

impl LogOp {
    const ALL: [(Self, i32, &'static str); 10] = [
        (Self::None, 0, "unknown"),
        (Self::Modify, 1, "modify"),
        (Self::Clone, 2, "clone"),
        (Self::Delete, 3, "delete"),
        (Self::LostRevert, 5, "l_revert"),
        (Self::LostDelete, 6, "l_delete"),
        (Self::LostMark, 7, "l_mark"),
        (Self::Promote, 8, "promote"),
        (Self::Clean, 9, "clean"),
        (Self::Error, 10, "error"),
    ];

    fn row(self) -> (Self, i32, &'static str) {
        *Self::ALL.iter().find(|(op, ..)| *op == self).expect("the table names every op")
    }

    pub fn as_str(self) -> &'static str {
        self.row().2
    }
}

impl Encode for LogOp {
    fn encode(&self, e: &mut Encoder) {
        e.i32(self.row().1);
    }
}

impl Decode for LogOp {
    const MIN_SIZE: usize = 4;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let code = d.i32()?;
        let known = Self::ALL.iter().find(|(_, c, _)| *c == code);
        known.map(|(op, ..)| *op).ok_or(DecodeError::Invalid { what: "pg_log_entry_t op", value: code as u64 })
    }
}

/// `ObjectModDesc`: how an erasure-coded shard can roll the entry back, in encoded form. Entries of replicated pools
/// cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectModDesc {
    pub can_local_rollback: bool,
    pub rollback_info_completed: bool,
    /// The version that is written, which readers must know.
    pub max_required_version: u8,
    pub ops: ByteStr,
}

impl Default for ObjectModDesc {
    fn default() -> Self {
        Self {
            can_local_rollback: true,
            rollback_info_completed: false,
            max_required_version: 1,
            ops: ByteStr::default(),
        }
    }
}

impl ObjectModDesc {
    /// What replicated pools write (Ceph: `mark_unrollbackable`).
    fn unrollbackable() -> Self {
        Self { can_local_rollback: false, ..Self::default() }
    }
}

impl Encode for ObjectModDesc {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(self.max_required_version, self.max_required_version, |e| {
            e.bool(self.can_local_rollback);
            e.bool(self.rollback_info_completed);
            e.put(&self.ops);
        });
    }
}

impl Decode for ObjectModDesc {
    const MIN_SIZE: usize = 12;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("ObjectModDesc", 2, |d, v| {
            Ok(Self {
                can_local_rollback: d.bool()?,
                rollback_info_completed: d.bool()?,
                max_required_version: v.min(2), // later versions are compatible with 2
                ops: d.get()?,
            })
        })
    }
}

/// `pg_log_op_return_item_t`: what one op of a write returned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpReturn {
    pub rval: i32,
    pub data: Vec<u8>,
}

impl Encode for OpReturn {
    fn encode(&self, e: &mut Encoder) {
        e.i32(self.rval);
        e.blob(&self.data);
    }
}

impl Decode for OpReturn {
    const MIN_SIZE: usize = 8;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { rval: d.i32()?, data: d.blob()?.to_vec() })
    }
}

/// `pg_log_entry_t`: one write to the PG.
///
/// An OSD has about 300,000 of them in memory. Fields that are rarely set are in a box; see [`LogEntry::rare`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogEntry {
    pub op: LogOp,
    pub soid: HObject,
    pub version: EVersion,
    pub prior_version: EVersion,
    pub user_version: Version,
    pub reqid: OsdReqId,
    pub mtime: UTime,
    pub clean_regions: ObjectCleanRegions,
    pub return_code: i32,
    /// `None` if all of its fields are empty.
    pub rare: Option<Box<RareOfEntry>>,
}

/// Fields that are rarely set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RareOfEntry {
    /// For [`LogOp::LostRevert`]: the version that is current again.
    pub reverting_to: EVersion,
    /// The snapshots of a clone, encoded; else empty. See [`LogEntry::snaps`].
    pub snaps_raw: Vec<u8>,
    /// Requests that were recorded with a promoted object.
    pub extra_reqids: Vec<(OsdReqId, Version)>,
    /// By index in `extra_reqids`.
    pub extra_reqid_return_codes: Vec<(u32, i32)>,
    pub op_returns: Vec<OpReturn>,
    /// `None` if the entry cannot be rolled back.
    pub mod_desc: Option<ObjectModDesc>,
}

impl RareOfEntry {
    const NONE: Self = Self {
        reverting_to: EVersion::ZERO,
        snaps_raw: Vec::new(),
        extra_reqids: Vec::new(),
        extra_reqid_return_codes: Vec::new(),
        op_returns: Vec::new(),
        mod_desc: None,
    };

    /// For [`LogEntry::rare`].
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::NONE).then(|| Box::new(self))
    }
}

impl LogEntry {
    pub fn rare(&self) -> &RareOfEntry {
        const NONE: &RareOfEntry = &RareOfEntry::NONE;
        self.rare.as_deref().unwrap_or(NONE)
    }

    pub fn is_delete(&self) -> bool {
        matches!(self.op, LogOp::Delete | LogOp::LostDelete)
    }

    pub fn is_error(&self) -> bool {
        self.op == LogOp::Error
    }

    pub fn is_clone(&self) -> bool {
        self.op == LogOp::Clone
    }

    /// Whether the object exists after it, and may need recovery (Ceph: `is_update`).
    pub fn is_update(&self) -> bool {
        matches!(
            self.op,
            LogOp::Clone | LogOp::Modify | LogOp::Promote | LogOp::LostRevert | LogOp::LostMark | LogOp::Clean
        )
    }

    pub fn is_lost_revert(&self) -> bool {
        self.op == LogOp::LostRevert
    }

    /// Whether it is for a request that a client may resend (Ceph: `reqid_is_indexed`).
    pub fn reqid_is_indexed(&self) -> bool {
        self.reqid != OsdReqId::default() && matches!(self.op, LogOp::Modify | LogOp::Delete | LogOp::Error)
    }

    /// The snapshots of a clone; none if they cannot be read.
    pub fn snaps(&self) -> Vec<SnapId> {
        denc::from_bytes(self.rare().snaps_raw.clone()).unwrap_or_default()
    }

    pub fn clear_snaps(&mut self) {
        if let Some(rare) = self.rare.take_if(|rare| !rare.snaps_raw.is_empty()) {
            self.rare = RareOfEntry { snaps_raw: Vec::new(), ..*rare }.boxed();
        }
    }

    pub fn set_snaps(&mut self, snaps: &[SnapId]) {
        let mut e = Encoder::new(0);
        e.seq(snaps.iter());
        let snaps_raw = e.finish().to_vec();
        self.rare = RareOfEntry { snaps_raw, ..self.rare().clone() }.boxed();
    }
}

impl fmt::Display for LogEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = self.op.as_str();
        write!(f, "{} ({}) {op:<8} {} by {} ", self.version, self.prior_version, self.soid, self.reqid)?;
        write!(f, "{} {} ObjectCleanRegions {}", self.mtime, self.return_code, self.clean_regions)
    }
}

impl Encode for LogEntry {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(14, 4, |e| {
            e.put(&self.op);
            e.put(&self.soid);
            e.put(&self.version);
            let reverts = self.is_lost_revert();
            let rare = self.rare();
            e.put(if reverts { &rare.reverting_to } else { &self.prior_version });
            e.put(&self.reqid);
            e.put(&self.mtime);
            if reverts {
                e.put(&self.prior_version);
            }
            e.blob(&rare.snaps_raw);
            e.u64(self.user_version);
            e.put(rare.mod_desc.as_ref().unwrap_or(&ObjectModDesc::unrollbackable()));
            e.put(&rare.extra_reqids);
            if self.is_error() {
                e.i32(self.return_code);
            }
            if !rare.extra_reqids.is_empty() {
                e.put(&rare.extra_reqid_return_codes);
            }
            e.put(&self.clean_regions);
            if !self.is_error() {
                e.i32(self.return_code);
            }
            e.put(&rare.op_returns);
        });
    }
}

impl Decode for LogEntry {
    const MIN_SIZE: usize = 6;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("pg_log_entry_t", 14, |d, v| {
            if v < 11 {
                return Err(DecodeError::TooOld { what: "pg_log_entry_t", version: v });
            }
            let op: LogOp = d.get()?;
            let (soid, version) = (d.get()?, d.get()?);
            let mut prior_version: EVersion = d.get()?;
            let (reqid, mtime) = (d.get()?, d.get()?);
            let mut rare = RareOfEntry::NONE;
            if op == LogOp::LostRevert {
                rare.reverting_to = prior_version;
                prior_version = d.get()?;
            }
            rare.snaps_raw = d.blob()?.to_vec();
            let user_version = d.u64()?;
            rare.mod_desc = Some(d.get()?).filter(|desc| *desc != ObjectModDesc::unrollbackable());
            rare.extra_reqids = d.get()?;
            let mut return_code = if op == LogOp::Error { d.i32()? } else { 0 };
            if v >= 12 && !rare.extra_reqids.is_empty() {
                rare.extra_reqid_return_codes = d.get()?;
            }
            let clean_regions = if v >= 13 { d.get()? } else { ObjectCleanRegions::fully_dirty() };
            if v >= 14 {
                if op != LogOp::Error {
                    return_code = d.i32()?;
                }
                rare.op_returns = d.get()?;
            }
            let rare = rare.boxed();
            Ok(Self { op, soid, version, prior_version, user_version, reqid, mtime, clean_regions, return_code, rare })
        })
    }
}

/// `pg_log_dup_t`: what is kept of a trimmed entry to answer the request if it is resent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogDup {
    pub reqid: OsdReqId,
    pub version: EVersion,
    pub user_version: Version,
    pub return_code: i32,
    pub op_returns: Vec<OpReturn>,
}

framed! { LogDup, "pg_log_dup_t", 2, compat 1, min 1; reqid, version, user_version, return_code; 2 => op_returns; }

impl From<&LogEntry> for LogDup {
    fn from(l: &LogEntry) -> Self {
        Self {
            reqid: l.reqid,
            version: l.version,
            user_version: l.user_version,
            return_code: l.return_code,
            op_returns: l.rare().op_returns.clone(),
        }
    }
}

/// `pg_log_t`: a PG's log, or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PgLogData {
    pub head: EVersion,
    /// The version before the oldest entry.
    pub tail: EVersion,
    pub can_rollback_to: EVersion,
    pub rollback_info_trimmed_to: EVersion,
    /// Oldest first.
    pub log: Vec<LogEntry>,
    /// Oldest first, all older than `log`.
    pub dups: Vec<LogDup>,
}

framed! { PgLogData, "pg_log_t", 7, compat 3, min 6;
    head, tail, log, can_rollback_to, rollback_info_trimmed_to; 7 => dups;
}

/// `pg_create_t`: when a PG was created, and by which parent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PgCreate {
    pub created: Epoch,
    pub parent: PgId,
    pub split_bits: i32,
}

framed! { PgCreate, "pg_create_t", 1, compat 1, min 1; created, parent, split_bits; }
