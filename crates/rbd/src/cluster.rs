//! The interface to a cluster, and a pool in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use bytes::Bytes;
use denc::{ByteStr, Decode, Decoder};
use osdmap::OsdMap;
use rados::{Event, ObjectOp, OpReply, PoolOp, Reply, Request};
use types::osd_op::osd_flag;
use types::{EntityName, PoolId, SnapId, errno};

/// A positive errno.
pub type Errno = i32;
pub type Result<T> = std::result::Result<T, Errno>;

/// A client of a cluster, which threads can share. Calls block until the reply arrives.
pub trait Cluster: Send + Sync {
    fn call(&self, request: Request) -> Reply;
    /// Watches an object, given as an operation without ops, until [`Request::Unwatch`]. Returns the cookie of the
    /// watch. `events` is dropped when the watch ends.
    fn watch(&self, object: ObjectOp, events: Sender<Event>) -> Result<u64>;
    fn global_id(&self) -> u64;
    /// A random number for IDs, which must differ between clients.
    fn random(&self) -> u32;
    /// Ends the client: calls that are waiting fail, and all later ones.
    fn close(&self) {}
}

/// The errno of an unexpected reply.
fn errno_of(reply: &Reply) -> Errno {
    match reply {
        Reply::Failed(errno) => errno.abs(),
        _ => errno::EIO,
    }
}

/// Decodes a reply; EIO if that is not possible.
pub(crate) fn decoded<T: Decode>(bytes: Bytes) -> Result<T> {
    Decoder::new(bytes).get().map_err(|_| errno::EIO)
}

/// A namespace of a pool.
#[derive(Clone)]
pub struct Pool {
    cluster: Arc<dyn Cluster>,
    pub id: PoolId,
    pub nspace: ByteStr,
    /// Bits of `osd_flag` for all writes.
    flags: u32,
    /// The cluster has refused us as blocklisted: another client considers us dead, and writes our images. We must not
    /// write them again when the blocklist entry expires.
    is_blocklisted: Arc<AtomicBool>,
}

impl Pool {
    /// # Errors
    /// ENOENT if the pool does not exist.
    pub fn open(cluster: Arc<dyn Cluster>, name: &str, nspace: &str) -> Result<Self> {
        match cluster.call(Request::FindPool(name.to_owned())) {
            Reply::Pool(id) => {
                Ok(Self { cluster, id, nspace: nspace.into(), flags: 0, is_blocklisted: Arc::default() })
            }
            other => Err(errno_of(&other)),
        }
    }

    /// Another pool or namespace of the same cluster.
    pub fn other(&self, id: PoolId, nspace: ByteStr) -> Self {
        Self { id, nspace, ..self.clone() }
    }

    /// The same pool, for operations that free space, which are also possible when the cluster is full.
    #[must_use]
    pub fn to_free_space(&self) -> Self {
        Self { flags: osd_flag::FULL_TRY, ..self.clone() }
    }

    pub fn cluster(&self) -> &Arc<dyn Cluster> {
        &self.cluster
    }

    /// Our name.
    pub fn entity(&self) -> EntityName {
        EntityName::client(self.cluster.global_id() as i64)
    }

    /// The newest map.
    ///
    /// # Errors
    /// If no monitor replies.
    pub fn map(&self) -> Result<Arc<OsdMap>> {
        match self.cluster.call(Request::LatestMap) {
            Reply::Map(map) => Ok(map),
            other => Err(errno_of(&other)),
        }
    }

    /// Whether the pool exists in the map that the client has. Operations on a removed pool fail with ENOENT, as those on
    /// missing objects do.
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.cluster.call(Request::Map), Reply::Map(map) if !map.pools.contains_key(&self.id))
    }

    pub(crate) fn is_blocklisted(&self) -> bool {
        self.is_blocklisted.load(Ordering::Acquire)
    }

    pub(crate) fn note_blocklisted(&self) {
        self.is_blocklisted.store(true, Ordering::Release);
    }

    pub(crate) fn object(&self, oid: impl Into<ByteStr>) -> ObjectOp {
        ObjectOp::new(self.id, oid).in_namespace(self.nspace.clone())
    }

    pub(crate) fn run(&self, op: ObjectOp) -> Result<OpReply> {
        if op.is_write() && self.is_blocklisted() {
            return Err(errno::EBLOCKLISTED);
        }
        // The flag is only valid for writes.
        let flags = if op.is_write() { self.flags } else { 0 };
        let result = match self.cluster.call(Request::Op(Box::new(op.with_flags(flags)))) {
            Reply::Op(reply) => reply.ok(),
            other => Err(errno_of(&other)),
        };
        if matches!(result, Err(errno::EBLOCKLISTED)) {
            self.note_blocklisted();
        }
        result
    }

    /// Calls a read-only method.
    pub(crate) fn ask<T: Decode>(&self, oid: &str, class: &str, method: &str, input: &[u8]) -> Result<T> {
        decoded(self.run(self.object(oid).call(class, method, input, false))?.data(0))
    }

    /// Calls a method of class `rbd` that changes the object.
    pub(crate) fn change(&self, oid: &str, method: &str, input: &[u8]) -> Result<()> {
        self.run(self.object(oid).call("rbd", method, input, true)).map(drop)
    }

    /// Makes sure that images in this pool can have snapshots: from now on, the pool itself can have none (Ceph:
    /// `ValidatePoolRequest`). EINVAL if it has had one.
    pub(crate) fn reserve_for_image_snaps(&self) -> Result<()> {
        let is_reserved = |map: &OsdMap| map.pools.get(&self.id).is_some_and(|pool| pool.is_unmanaged_snaps_mode());
        if matches!(self.cluster.call(Request::Map), Reply::Map(map) if is_reserved(&map)) {
            return Ok(());
        }
        match self.new_snap().and_then(|snap| self.free_snap(snap)) {
            // This key can take no snapshots anyway.
            Err(errno::EPERM) => Ok(()),
            done => done,
        }
    }

    /// Allocates the ID of a self-managed snapshot.
    pub(crate) fn new_snap(&self) -> Result<SnapId> {
        match self.cluster.call(self.snap_request(PoolOp::CreateUnmanagedSnap, 0)) {
            Reply::Snap(id) => Ok(id),
            other => Err(errno_of(&other)),
        }
    }

    /// Removes a self-managed snapshot; the OSDs then trim its data.
    pub(crate) fn free_snap(&self, snap: SnapId) -> Result<()> {
        match self.cluster.call(self.snap_request(PoolOp::DeleteUnmanagedSnap, snap)) {
            Reply::Map(_) => Ok(()),
            other => Err(errno_of(&other)),
        }
    }

    fn snap_request(&self, op: PoolOp, snap: SnapId) -> Request {
        Request::PoolOp { pool: self.id, op, name: String::new(), snap }
    }

    /// Notifies all watchers of an object.
    pub(crate) fn notify(&self, oid: &str, payload: Bytes) -> Result<rados::Notified> {
        let timeout = crate::notify::TIMEOUT;
        match self.cluster.call(Request::Notify { object: Box::new(self.object(oid)), payload, timeout }) {
            Reply::Notified(result) => Ok(result),
            other => Err(errno_of(&other)),
        }
    }

    /// Blocklists a client that is presumed dead, so that none of its writes can still arrive.
    pub(crate) fn blocklist(&self, addr: &str) -> Result<()> {
        let cmd = format!(r#"{{"prefix": "osd blocklist", "blocklistop": "add", "addr": "{addr}"}}"#);
        match self.cluster.call(Request::MonCommand { cmd, data: Bytes::new() }) {
            // Our next operations contain the epoch of this map, so OSDs must know the blocklist before they apply
            // them.
            Reply::Command(reply) if reply.r >= 0 => self.map().map(drop),
            Reply::Command(reply) => Err(-reply.r),
            other => Err(errno_of(&other)),
        }
    }
}
