//! Clients and what they may do (Ceph: `Session`, `PG::op_has_sufficient_caps`).
//!
//! Capabilities are parsed once, when a client connects. An operation is checked each time that it is tried, with the
//! name and the applications that its pool has in the PG's map.

use auth::caps::{ClassCall, OsdCaps, OsdRequest};
use messages::MOSDOp;
use node::Peer;

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::PgConfig;
use crate::ops::{self, Access};
use crate::reply_size::RecentReplies;

/// A connected client or daemon.
#[derive(Debug)]
pub struct Session {
    pub peer: Peer,
    /// `None` for `allow *`, so that the usual case costs nothing.
    caps: Option<OsdCaps>,
    pub(crate) recent_replies: RecentReplies,
}

impl Session {
    /// Capabilities that cannot be parsed allow nothing (Ceph: `OSD::ms_handle_authentication`).
    pub fn new(peer: Peer) -> Self {
        let caps = (peer.caps != "allow *").then(|| OsdCaps::parse(&peer.caps).unwrap_or_default());
        Self { peer, caps, recent_replies: RecentReplies::default() }
    }

    /// Whether the peer may also command the OSD.
    pub fn allows_all(&self) -> bool {
        self.caps.as_ref().is_none_or(OsdCaps::allows_all)
    }
}

/// What an op vector does, as far as capabilities distinguish it (Ceph: `OpInfo`).
#[derive(Debug)]
pub(crate) struct Needs {
    /// Other than by calling classes.
    pub reads: bool,
    pub writes: bool,
    pub calls: Vec<ClassCall<'static>>,
}

impl Needs {
    fn of(msg: &MOSDOp, cfg: &PgConfig) -> Self {
        let Access { read: reads, write: writes, .. } = Access::without_calls(msg);
        let calls = ops::calls(msg).map(|call| ClassCall {
            class: call.class.name,
            method: call.method.name,
            reads: call.method.flags.reads(),
            writes: call.method.flags.writes(),
            is_default: cfg.default_classes.contains(&call.class.name),
        });
        Self { reads, writes, calls: calls.collect() }
    }
}

impl PgCopy {
    /// What an op needs, if its client may not do that.
    pub(crate) fn lacks_caps(&self, cfg: &PgConfig, op: &ClientOp) -> Option<Needs> {
        let caps = op.session.caps.as_ref()?;
        let (needs, hobj) = (Needs::of(&op.msg, cfg), &op.msg.hobj);
        let request = OsdRequest {
            pool: self.pool_name(),
            namespace: hobj.nspace.as_bytes(),
            applications: &self.pool.application_metadata,
            // As in Ceph, a locator takes the place of the name.
            object: if hobj.key.is_empty() { hobj.oid.as_bytes() } else { hobj.key.as_bytes() },
            reads: needs.reads,
            writes: needs.writes,
            calls: &needs.calls,
            addr: op.session.peer.ip(),
        };
        (!caps.allows(&request)).then_some(needs)
    }

    pub(crate) fn pool_name(&self) -> &str {
        self.map.pool_names.get(&self.id.pgid.pool).map_or("", String::as_str)
    }
}
