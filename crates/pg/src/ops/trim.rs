//! Removes a deleted snapshot from a clone. The clone is deleted with its last snapshot, and a whiteout with its last
//! clone.
//!
//! Ceph: `PrimaryLogPG::trim_object`. Unlike there, one write removes several clones of an object if their snapshots were
//! all removed, because each write stores the whole snapset again.

use std::sync::Arc;

use bytes::Bytes;
use denc::{ByteStr, to_bytes};
use os::{Coll, ReadError, Transaction, TxOp};
use types::{
    EVersion, HObject, LogEntry, LogOp, ObjectInfo, ObjectStatSum, SnapId, SnapSet, UTime, features, object_flag,
};

use super::exec::{OI_NAME, SS_NAME};
use super::{OpEnv, WriteSet};
use crate::object::ObjectContext;

/// How many clones one write removes at most, and the limit of their [`unshared_bytes`]. Clients wait while the store looks up
/// the owners of each of those blocks.
const CLONES_MAX: usize = 16;
const BYTES_MAX: u64 = 12 << 20;
/// Objects share the lists of their blocks in parts of this size, so even a small write gives a clone a whole part of its own.
pub(crate) const SHARED_PART: u64 = 128 << 10;

/// Why a clone cannot be trimmed.
#[derive(Debug, thiserror::Error)]
pub enum TrimError {
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The index has a clone that does not exist.
    #[error("the clone does not exist")]
    NoClone,
    /// Our disk has lost it; other members may have it.
    #[error("it is gone, though its head's snapset has it")]
    Lost,
    #[error("it is not in the snapset of its head")]
    NotInSnapSet,
}

/// Removes `snap`, and all other snapshots that are being deleted, from a clone.
///
/// # Errors
/// If the clone and its head are inconsistent: the PG needs repair.
pub fn trim_clone(env: &mut OpEnv, clone: &HObject, snap: SnapId) -> Result<Box<WriteSet>, TrimError> {
    let (store, coll) = (env.store, env.coll());
    let mut clone_ctx = env.contexts.load(store, coll, clone)?.clone();
    let mut head_ctx = env.contexts.load(store, coll, &clone.head())?.clone();
    let snaps = head_ctx.ssc.clone_snaps.get(&clone.snap).cloned().unwrap_or_default();
    match (clone_ctx.obs.exists, head_ctx.obs.exists && !snaps.is_empty()) {
        (true, true) => (),
        (true, false) => return Err(TrimError::NotInSnapSet),
        (false, true) => return Err(TrimError::Lost),
        (false, false) => return Err(TrimError::NoClone),
    }
    let removed_snaps = env.removed_snaps;
    let is_removed = |s: &SnapId| *s == snap || removed_snaps.is_some_and(|r| r.contains(*s));
    let left: Vec<SnapId> = snaps.into_iter().filter(|s| !is_removed(s)).collect();
    let mut trim = Trim::new(env);
    let set = Arc::make_mut(&mut head_ctx.ssc);
    if left.is_empty() {
        let further = clones_to_remove(set, clone.snap, is_removed).into_iter().skip(1);
        trim.remove_clone(set, &clone_ctx.obs.oi).ok_or(TrimError::NotInSnapSet)?;
        trim.remove_further_clones(env, set, further.map(|snap| clone.with_snap(snap)));
    } else {
        let oi = trim.modify(&mut clone_ctx.obs.oi);
        trim.write.log[0].set_snaps(&left);
        trim.write.txn.push(TxOp::SetAttrs { coll, oid: clone.clone().into(), attrs: [oi].into() });
        trim.write.contexts.push(clone_ctx);
        set.clone_snaps.insert(clone.snap, left);
    }
    if set.clones.is_empty() && head_ctx.obs.oi.is_whiteout() {
        trim.remove(&head_ctx.obs.oi);
    } else {
        set.snaps.clear();
        let oi = trim.modify(&mut head_ctx.obs.oi);
        let ss = (SS_NAME.clone(), to_bytes(&*set, features::ALL));
        trim.write.txn.push(TxOp::SetAttrs { coll, oid: clone.head().into(), attrs: [oi, ss].into() });
        trim.write.contexts.push(head_ctx);
    }
    Ok(trim.write)
}

/// Removes a whiteout that has lost its last clone in another way. The caller holds the lock.
pub fn remove_whiteout(env: &OpEnv, head: &ObjectInfo) -> Box<WriteSet> {
    let mut trim = Trim::new(env);
    trim.remove(head);
    trim.write
}

/// The clones that [`trim_clone`] will probably remove. `is_removed` includes the snapshot that is trimmed.
pub fn clones_to_remove(set: &SnapSet, clone: SnapId, is_removed: impl Fn(&SnapId) -> bool) -> Vec<SnapId> {
    if !set.clone_snaps.get(&clone).is_some_and(|snaps| snaps.iter().all(&is_removed)) {
        return Vec::new();
    }
    let mut bytes = unshared_bytes(set, clone);
    let further = unused_clones(set, is_removed).filter(|other| *other != clone).take_while(|other| {
        bytes = bytes.saturating_add(unshared_bytes(set, *other));
        bytes <= BYTES_MAX
    });
    [clone].into_iter().chain(further).take(CLONES_MAX).collect()
}

/// About how much of a clone is in parts that it does not share with the next newer member of its family.
fn unshared_bytes(set: &SnapSet, clone: SnapId) -> u64 {
    let writes = set.clone_overlap.get(&clone).map_or(0, |overlap| overlap.num_intervals() as u64);
    let size = set.clone_size.get(&clone).copied().unwrap_or(0);
    size.min(set.clone_bytes(clone).unwrap_or(0).saturating_add(writes * SHARED_PART))
}

/// The clones whose snapshots are all removed.
fn unused_clones(set: &SnapSet, is_removed: impl Fn(&SnapId) -> bool) -> impl Iterator<Item = SnapId> {
    let unused = set.clone_snaps.iter().filter(move |(_, snaps)| !snaps.is_empty() && snaps.iter().all(&is_removed));
    unused.map(|(clone, _)| *clone)
}

/// The write that is being put together.
struct Trim {
    write: Box<WriteSet>,
    coll: Coll,
    next_version: EVersion,
    mtime: UTime,
}

impl Trim {
    fn new(env: &OpEnv) -> Self {
        let write = Box::new(WriteSet {
            txn: Transaction::new(),
            log: Vec::new(),
            contexts: Vec::new(),
            stats: ObjectStatSum::default(),
            reply: None,
            effects: None,
        });
        Self { write, coll: env.coll(), next_version: env.next_version, mtime: env.now.wall }
    }

    /// Logs a change of an object; returns its version.
    fn log(&mut self, op: LogOp, info: &ObjectInfo) -> EVersion {
        let version = self.next_version;
        self.next_version.version += 1;
        self.write.log.push(LogEntry {
            op,
            soid: info.soid.clone(),
            version,
            prior_version: info.version,
            mtime: self.mtime,
            ..LogEntry::default()
        });
        version
    }

    /// Gives an object a new version; returns the attribute to store.
    fn modify(&mut self, info: &mut ObjectInfo) -> (ByteStr, Bytes) {
        (info.prior_version, info.version) = (info.version, self.log(LogOp::Modify, info));
        (OI_NAME.clone(), to_bytes(info, features::ALL))
    }

    fn remove(&mut self, info: &ObjectInfo) {
        account_object(info, &mut self.write.stats);
        self.log(LogOp::Delete, info);
        self.write.txn.push(TxOp::Remove { coll: self.coll, oid: info.soid.clone().into() });
        self.write.contexts.push(ObjectContext::absent(info.soid.clone()));
    }

    /// `None` if the clone is not in the snapset; nothing is changed then.
    fn remove_clone(&mut self, set: &mut SnapSet, info: &ObjectInfo) -> Option<()> {
        account_removal(set, info.soid.snap, &mut self.write.stats)?;
        self.remove(info);
        Some(())
    }

    fn remove_further_clones(&mut self, env: &mut OpEnv, set: &mut SnapSet, clones: impl Iterator<Item = HObject>) {
        for clone in clones {
            let found = env.contexts.load(env.store, self.coll, &clone);
            // A damaged or lost clone is dealt with in its own turn.
            let Some(context) = found.ok().filter(|context| context.obs.exists) else { continue };
            if self.remove_clone(set, &context.obs.oi).is_none() {
                return;
            }
        }
    }
}

/// Removes a clone from its family's snapset. The next older clone then overlaps with the next newer member where both
/// overlapped with this one. `None` if the clone is not in the snapset.
fn account_removal(set: &mut SnapSet, clone: SnapId, stats: &mut ObjectStatSum) -> Option<()> {
    let at = set.clones.iter().position(|c| *c == clone)?;
    let bytes = |set: &SnapSet, clone| set.clone_bytes(clone).unwrap_or(0).cast_signed();
    stats.num_bytes -= bytes(set, clone);
    let overlap = set.clone_overlap.remove(&clone).unwrap_or_default();
    if let Some(older) = at.checked_sub(1).map(|i| set.clones[i]) {
        stats.num_bytes -= bytes(set, older);
        Arc::make_mut(set.clone_overlap.entry(older).or_default()).intersection_of(&overlap);
        stats.num_bytes += bytes(set, older);
    }
    set.clones.remove(at);
    set.clone_size.remove(&clone);
    set.clone_snaps.remove(&clone);
    stats.num_object_clones -= 1;
    Some(())
}

fn account_object(info: &ObjectInfo, stats: &mut ObjectStatSum) {
    let one_if = |flag| i64::from(info.test_flag(flag));
    stats.num_objects -= 1;
    stats.num_objects_dirty -= one_if(object_flag::DIRTY);
    stats.num_objects_omap -= one_if(object_flag::OMAP);
    stats.num_whiteouts -= one_if(object_flag::WHITEOUT);
    stats.num_objects_manifest -= one_if(object_flag::MANIFEST);
}
