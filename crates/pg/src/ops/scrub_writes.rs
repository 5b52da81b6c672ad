//! Writes that scrub and repair make to an object's info or snapset. They change neither its contents nor the version and
//! modification time that users see.

use denc::to_bytes;
use os::{ReadError, Transaction, TxOp};
use types::{HObject, LogEntry, LogOp, ObjectInfo, ObjectStatSum, SnapId, SnapSet, UTime, features};

use super::exec::{OI_NAME, SS_NAME};
use super::{OpEnv, WriteSet};
use crate::object::ObjectContext;
use crate::scrub::ChosenCopy;

/// Records the digests of an object whose copies are all alike. `None` if the object no longer exists. The caller holds
/// the lock of its head.
///
/// # Errors
/// If its info cannot be read.
pub fn record_digests(
    env: &mut OpEnv,
    soid: &HObject,
    data: Option<u32>,
    omap: Option<u32>,
) -> Result<Option<Box<WriteSet>>, ReadError> {
    record(env, soid, |oi| {
        if let Some(crc) = data {
            oi.set_data_digest(crc);
        }
        if let Some(crc) = omap {
            oi.set_omap_digest(crc);
        }
    })
}

/// Makes an object's info match the copy that an operator chose, unless it has been written since, and logs that all of its
/// data has changed. `None` if the object no longer exists. The caller holds the lock of its head.
///
/// # Errors
/// If its info cannot be read.
pub fn record_chosen(env: &mut OpEnv, soid: &HObject, chosen: &ChosenCopy) -> Result<Option<Box<WriteSet>>, ReadError> {
    let mut grown = 0;
    let written = record_all_changed(env, soid, |oi| {
        if oi.prior_version != chosen.version {
            return;
        }
        grown = chosen.size.cast_signed() - oi.size.cast_signed();
        oi.size = chosen.size;
        oi.clear_data_digest();
        oi.clear_omap_digest();
        if let Some(crc) = chosen.data {
            oi.set_data_digest(crc);
        }
        if let Some(crc) = chosen.omap {
            oi.set_omap_digest(crc);
        }
    });
    let mut ws = written?;
    // The size of a clone in the PG's statistics depends on the snapset, not on its info.
    if let Some(ws) = ws.as_mut().filter(|_| soid.is_head()) {
        ws.stats.num_bytes = grown;
    }
    Ok(ws)
}

/// Logs that all data of an object has been replaced. `None` if it no longer exists. The caller holds the lock of its head.
///
/// # Errors
/// If its info cannot be read.
pub fn record_replaced(env: &mut OpEnv, soid: &HObject) -> Result<Option<Box<WriteSet>>, ReadError> {
    record_all_changed(env, soid, |_| ())
}

/// A copy that took no part in a repair may differ anywhere, so recovery must keep nothing of it.
fn record_all_changed(
    env: &mut OpEnv,
    soid: &HObject,
    change: impl FnOnce(&mut ObjectInfo),
) -> Result<Option<Box<WriteSet>>, ReadError> {
    let mut ws = record(env, soid, change)?;
    ws.iter_mut().flat_map(|ws| &mut ws.log).for_each(|entry| entry.clean_regions.mark_fully_dirty());
    Ok(ws)
}

fn record(
    env: &mut OpEnv,
    soid: &HObject,
    change: impl FnOnce(&mut ObjectInfo),
) -> Result<Option<Box<WriteSet>>, ReadError> {
    let (store, coll, version) = (env.store, env.coll(), env.next_version);
    let mut context = env.contexts.load(store, coll, soid)?.clone();
    if !context.obs.exists {
        return Ok(None);
    }
    let prior_version = context.obs.oi.version;
    let mut entry = LogEntry {
        op: LogOp::Modify,
        soid: soid.clone(),
        version,
        prior_version,
        mtime: UTime::ZERO,
        ..LogEntry::default()
    };
    if soid.is_snap() {
        // The index of clones is updated from the log entry, which so must have the clone's snapshots.
        let head = env.contexts.load(store, coll, &soid.head())?;
        let Some(snaps) = head.ssc.clone_snaps.get(&soid.snap) else { return Ok(None) };
        entry.set_snaps(snaps);
    }
    let oi = &mut context.obs.oi;
    (oi.prior_version, oi.version) = (prior_version, version);
    change(oi);
    let attrs = [(OI_NAME.clone(), to_bytes(oi, features::ALL))].into();
    let mut txn = Transaction::new();
    txn.push(TxOp::SetAttrs { coll, oid: soid.clone().into(), attrs });
    Ok(Some(Box::new(WriteSet {
        txn,
        log: vec![entry],
        contexts: vec![context],
        stats: ObjectStatSum::default(),
        reply: None,
        effects: None,
    })))
}

/// Replaces a head's snapset. `None` if the object no longer exists. The caller holds the lock.
///
/// # Errors
/// If its info cannot be read.
pub fn record_snapset(env: &mut OpEnv, head: &HObject, snapset: SnapSet) -> Result<Option<Box<WriteSet>>, ReadError> {
    let Some(mut ws) = record_digests(env, head, None, None)? else { return Ok(None) };
    let attrs = [(SS_NAME.clone(), to_bytes(&snapset, features::ALL))].into();
    ws.txn.push(TxOp::SetAttrs { coll: env.coll(), oid: head.clone().into(), attrs });
    for context in &mut ws.contexts {
        context.ssc = snapset.clone().into();
    }
    Ok(Some(ws))
}

/// As [`record_snapset`], but a head without a version is created, as a whiteout.
///
/// # Errors
/// If its info cannot be read.
pub fn record_rebuilt(env: &mut OpEnv, head: &HObject, snapset: SnapSet) -> Result<Option<Box<WriteSet>>, ReadError> {
    let Some(mut ws) = record_snapset(env, head, snapset)? else { return Ok(None) };
    if let Some(created) = ws.log.iter_mut().find(|entry| entry.prior_version.is_zero()) {
        created.clean_regions.mark_fully_dirty();
        (ws.stats.num_objects, ws.stats.num_whiteouts) = (1, 1);
    }
    Ok(Some(ws))
}

/// Clears the overlaps of the newest clone up to `since` and of all later ones. `None` if they are empty already. The
/// caller holds the lock.
///
/// # Errors
/// If the head's info cannot be read.
pub fn clear_overlaps(env: &mut OpEnv, head: &HObject, since: SnapId) -> Result<Option<Box<WriteSet>>, ReadError> {
    let (store, coll) = (env.store, env.coll());
    let mut set = SnapSet::clone(&env.contexts.load(store, coll, head)?.ssc);
    let first = set.clones.partition_point(|clone| *clone <= since).saturating_sub(1);
    let mut unshared = 0_u64;
    for clone in &set.clones[first..] {
        if let Some(overlap) = set.clone_overlap.get_mut(clone) {
            unshared += std::mem::take(overlap).size();
        }
    }
    if unshared == 0 {
        return Ok(None);
    }
    let Some(mut ws) = record_snapset(env, head, set)? else { return Ok(None) };
    ws.stats.num_bytes = unshared.cast_signed();
    Ok(Some(ws))
}

/// Gives a head the snapset of the copy that an operator chose, without the overlap with its newest clone. `None` if that is
/// empty already. The caller holds the lock.
///
/// The head gets no new version: if the OSD of the chosen copy missed that, recovery would replace it with another one.
pub fn unshare_head(env: &mut OpEnv, head: &HObject, mut set: SnapSet) -> Option<Box<WriteSet>> {
    let overlap = set.clone_overlap.get_mut(set.clones.last()?).filter(|overlap| !overlap.is_empty())?;
    let stats = ObjectStatSum { num_bytes: std::mem::take(overlap).size().cast_signed(), ..ObjectStatSum::default() };
    let (store, coll) = (env.store, env.coll());
    let attrs = [(SS_NAME.clone(), to_bytes(&set, features::ALL))].into();
    let txn = Transaction { ops: vec![TxOp::SetAttrs { coll, oid: head.clone().into(), attrs }] };
    let context = env.contexts.load(store, coll, head).ok().filter(|context| context.obs.exists).cloned();
    let contexts = context.map(|context| ObjectContext { ssc: set.into(), ..context }).into_iter().collect();
    // The only kind of entry that makes nothing missing.
    let entry = LogEntry { op: LogOp::Error, soid: head.clone(), version: env.next_version, ..LogEntry::default() };
    Some(Box::new(WriteSet { txn, log: vec![entry], contexts, stats, reply: None, effects: None }))
}
