//! A session with an OSD: its connection and its backoffs.

use std::collections::BTreeMap;

use node::ConnId;
use types::{EntityAddrVec, HObject, SpgId};

/// A range of objects of a PG for which the OSD accepts no operations now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub pgid: SpgId,
    pub begin: HObject,
    pub end: HObject,
}

impl Backoff {
    /// If begin and end are equal, the range is that object. Its clones go with it.
    pub fn covers(&self, pgid: SpgId, oid: &HObject) -> bool {
        let oid = &oid.head();
        self.pgid == pgid && *oid >= self.begin && (*oid < self.end || *oid == self.begin)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Session {
    /// These change when the OSD restarts.
    pub addrs: EntityAddrVec,
    /// `None` until it is open.
    pub conn: Option<ConnId>,
    pub backoffs: BTreeMap<u64, Backoff>,
}

impl Session {
    pub fn is_blocked(&self, pgid: SpgId, oid: &HObject) -> bool {
        self.backoffs.values().any(|b| b.covers(pgid, oid))
    }
}
