//! Access to a pool's objects that hold tasks, schedules and the like.

use std::sync::Arc;

use denc::{ByteStr, Decode, Decoder, to_bytes};
use osdmap::OsdMap;
use rados::{ObjectOp, OpReply, Reply, Request};
use rbd::{Cluster, Errno, Pool};
use serde_json::Value;
use sorted::SortedMap;
use types::errno::{EIO, ENOENT, EOPNOTSUPP};
use types::{PoolId, osd_flag};

/// Entries per request.
const PAGE: u64 = 128;

pub fn object(pool: &Pool, oid: &str) -> ObjectOp {
    ObjectOp::new(pool.id, oid).in_namespace(pool.nspace.clone())
}

pub fn run(pool: &Pool, op: ObjectOp) -> Result<OpReply, Errno> {
    match pool.cluster().call(Request::Op(Box::new(op))) {
        Reply::Op(reply) => reply.ok(),
        Reply::Failed(errno) => Err(errno.abs()),
        _ => Err(EIO),
    }
}

/// Calls a method of the object class `rbd` that only reads.
pub fn call<T: Decode>(pool: &Pool, oid: &str, method: &str, input: &[u8]) -> Result<T, Errno> {
    let reply = run(pool, object(pool, oid).call("rbd", method, input, false))?;
    Decoder::new(reply.data(0)).get().map_err(|_| EIO)
}

/// The omap of an object; empty if the object does not exist.
pub fn omap(pool: &Pool, oid: &str) -> Result<SortedMap<String, String>, Errno> {
    let mut all = SortedMap::new();
    let mut after = ByteStr::default();
    loop {
        let reply = match run(pool, object(pool, oid).omap_get(after.as_bytes(), PAGE)) {
            Err(ENOENT) => return Ok(all),
            reply => reply?,
        };
        let mut d = Decoder::new(reply.data(0));
        let page: SortedMap<ByteStr, ByteStr> = d.get().map_err(|_| EIO)?;
        let Some(last) = page.keys().next_back().cloned() else { return Ok(all) };
        after = last;
        all.extend(page.into_iter().map(|(key, value)| (key.to_string(), value.to_string())));
        if !d.bool().unwrap_or(false) {
            return Ok(all);
        }
    }
}

/// Also in a full pool, because tasks and schedules are small, and may be there to free space.
pub fn set_key(pool: &Pool, oid: &str, key: &str, value: &str) -> Result<(), Errno> {
    let op = object(pool, oid).omap_set([(key.as_bytes(), value.as_bytes())]);
    run(pool, op.with_flags(osd_flag::FULL_FORCE | osd_flag::FULL_TRY)).map(drop)
}

pub fn remove_keys<'a>(pool: &Pool, oid: &str, keys: impl IntoIterator<Item = &'a str>) -> Result<(), Errno> {
    match run(pool, object(pool, oid).omap_rm_keys(keys.into_iter().map(str::as_bytes)).with_flags(osd_flag::FULL_TRY))
    {
        Err(ENOENT) => Ok(()),
        done => done.map(drop),
    }
}

/// The namespaces of a pool, except the default one.
pub fn namespaces(pool: &Pool) -> Result<Vec<String>, Errno> {
    let mut all = Vec::new();
    let mut after = ByteStr::default();
    loop {
        let page: Vec<ByteStr> = match call(pool, "rbd_namespace", "namespace_list", &to_bytes(&(after, PAGE), 0)) {
            Err(ENOENT | EOPNOTSUPP) => return Ok(all),
            page => page?,
        };
        let is_last = (page.len() as u64) < PAGE;
        after = page.last().cloned().unwrap_or_default();
        all.extend(page.iter().map(ToString::to_string));
        if is_last {
            return Ok(all);
        }
    }
}

/// Runs a command of the monitors, and returns its output.
pub fn mon_command(cluster: &Arc<dyn Cluster>, cmd: &Value) -> Result<String, Errno> {
    match cluster.call(Request::MonCommand { cmd: cmd.to_string(), data: Vec::new().into() }) {
        Reply::Command(reply) if reply.r >= 0 => Ok(String::from_utf8_lossy(&reply.data).into_owned()),
        Reply::Command(reply) => Err(-reply.r),
        Reply::Failed(errno) => Err(errno.abs()),
        _ => Err(EIO),
    }
}

/// The newest map.
pub fn map(cluster: &Arc<dyn Cluster>) -> Result<Arc<OsdMap>, Errno> {
    match cluster.call(Request::LatestMap) {
        Reply::Map(map) => Ok(map),
        Reply::Failed(errno) => Err(errno.abs()),
        _ => Err(EIO),
    }
}

/// The pools for images.
pub fn image_pools(map: &OsdMap) -> SortedMap<PoolId, String> {
    let is_for_images = |id: &PoolId| map.pool(*id).is_some_and(|p| p.application_metadata.contains_key("rbd"));
    let pools = map.pool_names.iter().filter(|(id, _)| is_for_images(id));
    pools.map(|(id, name)| (*id, name.to_string())).collect()
}
