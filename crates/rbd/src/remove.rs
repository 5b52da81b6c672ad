//! Removes images. An image is first moved to the trash and marked as being removed, so that `rbd rm` can continue
//! after an interruption (Ceph: `api::Image::remove`).

use std::time::Duration;

use cls::rbd::{ChildSpec, GroupSpec, SnapshotInfo, SnapshotNamespace, TrashSpec, features};
use denc::{ByteStr, to_bytes};
use types::errno::{
    EBLOCKLISTED, EBUSY, ECANCELED, ECHILD, EEXIST, EMLINK, ENOENT, ENOTEMPTY, EOPNOTSUPP, EPERM, EROFS,
};
use types::{SNAP_HEAD, UTime};

use crate::cluster::{Errno, Pool, Result};
use crate::config::PoolOptions;
use crate::directory::{self, CHILDREN, TRASH, source, state};
use crate::header::{Header, Snap, object_name};
use crate::image::{Image, Writer};
use crate::journal;
use crate::migration::{Side, restore};
use crate::mirror;
use crate::object_map::map_object;
use crate::snapshot::missing_is_fine;
use crate::work::Progress;

/// Which images are moved to the trash instead of being removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keep {
    /// All, at least for this time (`rbd_move_to_trash_on_remove`, `rbd_move_to_trash_on_remove_expire_seconds`).
    pub all: Option<Duration>,
    /// Those with clones, until the last clone is removed (`rbd_move_parent_to_trash_on_remove`).
    pub parents: bool,
}

impl Keep {
    /// What the options say. `configured` returns their values for this client. Those of the pool (`rbd config pool set`) have
    /// precedence, as in Ceph.
    ///
    /// # Errors
    /// If the pool's options cannot be read.
    pub fn configured<'a>(pool: &Pool, configured: impl Fn(&str) -> Option<&'a str>) -> Result<Self> {
        let of_pool = PoolOptions::read(pool)?;
        let value =
            |name: &str| types::options::find(name)?.check(of_pool.get(name).or_else(|| configured(name))?).ok();
        let is_set = |name| value(name).is_some_and(|value| value == "true");
        let seconds = value("rbd_move_to_trash_on_remove_expire_seconds").and_then(|value| value.parse().ok());
        Ok(Self {
            all: is_set("rbd_move_to_trash_on_remove").then(|| Duration::from_secs(seconds.unwrap_or_default())),
            parents: is_set("rbd_move_parent_to_trash_on_remove"),
        })
    }

    /// Checks that the image can be removed or moved to the trash. Returns the reason for which it will be there, and how long
    /// it must stay.
    fn check(&self, image: &Image) -> Result<(u8, Duration)> {
        if let Some(time) = self.all {
            let state = image.writable_state_mut().map_err(|errno| if errno == EROFS { EBUSY } else { errno })?;
            return match mirror::mirroring(&image.meta, &image.id, &state.header)? {
                None => Ok((directory::BY_USER, time)),
                // The other clusters learn of the removal from rbd.
                Some(_) => Err(EOPNOTSUPP),
            };
        }
        match check(image) {
            Err(ECHILD) if self.parents => Ok((source::USER_PARENT, Duration::ZERO)),
            Err(ECHILD) => Err(ENOTEMPTY),
            checked => checked.map(|()| (source::REMOVING, Duration::ZERO)),
        }
    }
}

/// Removes an image, whatever the options say.
///
/// # Errors
/// ENOTEMPTY if the image has snapshots or clones, EBUSY if a client uses it, EMLINK if it belongs to a group, EOPNOTSUPP
/// if it is mirrored. Mirror snapshots count as snapshots.
pub fn remove(pool: &Pool, name: &str, progress: Progress<'_>) -> Result<()> {
    remove_or_keep(pool, name, Keep::default(), progress)
}

/// Removes an image, or moves it to the trash.
///
/// # Errors
/// Those of [`remove`]; also EOPNOTSUPP if a mirrored image would be moved to the trash.
pub fn remove_or_keep(pool: &Pool, name: &str, keep: Keep, progress: Progress<'_>) -> Result<()> {
    let pool = &pool.to_free_space();
    let id = match pool.ask::<ByteStr>(directory::DIRECTORY, "rbd", "dir_get_id", &to_bytes(name, 0)) {
        Ok(id) => id.to_string(),
        Err(ENOENT) => {
            let is_unfinished = |spec: &TrashSpec| spec.name == *name && spec.source == source::REMOVING;
            let unfinished = directory::trash(pool)?.into_iter().find(|(_, spec)| is_unfinished(spec));
            return match unfinished {
                Some((id, _)) => finish(pool, &id.to_string(), progress),
                None => Err(ENOENT),
            };
        }
        Err(errno) => return Err(errno),
    };
    remove_listed(pool, name, id, keep, progress)
}

/// Like [`remove_or_keep`], for a removal that was requested earlier: the name may belong to another image by now.
///
/// # Errors
/// Those of [`remove_or_keep`]; ENOENT if the image with this ID no longer has the name.
pub fn remove_if_same(pool: &Pool, name: &str, id: &str, keep: Keep, progress: Progress<'_>) -> Result<()> {
    let pool = &pool.to_free_space();
    match pool.ask::<ByteStr>(directory::DIRECTORY, "rbd", "dir_get_id", &to_bytes(name, 0)) {
        Ok(listed) if listed == *id => return remove_listed(pool, name, id.to_owned(), keep, progress),
        Ok(_) | Err(ENOENT) => {}
        Err(errno) => return Err(errno),
    }
    let spec: TrashSpec = pool.ask(TRASH, "rbd", "trash_get", &to_bytes(id, 0))?;
    if spec.source == source::REMOVING { finish(pool, id, progress) } else { Err(ENOENT) }
}

/// Removes an image that is in the pool's directory.
fn remove_listed(pool: &Pool, name: &str, id: String, keep: Keep, progress: Progress<'_>) -> Result<()> {
    let (why, time) = match Writer::open_despite(features::JOURNALING, pool, name, &id) {
        Ok(image) => keep.check(&image)?,
        // An earlier removal has already removed the header.
        Err(ENOENT) => (source::REMOVING, Duration::ZERO),
        Err(errno) => return Err(errno),
    };
    to_trash(pool, name, &id, why, time)?;
    if why != source::REMOVING {
        return Ok(());
    }
    finish(pool, &id, progress).inspect_err(|errno| {
        if [EBUSY, ENOTEMPTY, EMLINK].contains(errno) {
            // A client has opened the image meanwhile. If this fails, the removal can be repeated.
            let _ = restore(&Side { pool: pool.clone(), name: name.to_owned(), id }, state::NORMAL);
        }
    })
}

/// Removes an image that is in the trash.
///
/// # Errors
/// Those of [`remove`]; also EBUSY if the image is being restored, or is the source of a migration, which has the data that is
/// not copied yet; EPERM if its deferment has not ended.
pub fn remove_from_trash(pool: &Pool, id: &str, now: UTime, progress: Progress<'_>) -> Result<()> {
    let pool = &pool.to_free_space();
    let spec: TrashSpec = pool.ask(TRASH, "rbd", "trash_get", &to_bytes(&ByteStr::from(id), 0))?;
    if ![state::NORMAL, state::REMOVING].contains(&spec.state) || spec.source == source::MIGRATION {
        return Err(EBUSY);
    }
    if now < spec.deferment_end_time && spec.state == state::NORMAL && spec.source != source::REMOVING {
        return Err(EPERM);
    }
    finish(pool, id, progress)
}

/// Removes the images from the trash that users moved there, and whose deferment has ended. Those that are in use stay. So do
/// those that cannot be removed for another reason, which `failed` gets with their name.
///
/// # Errors
/// If the trash cannot be read, or no image could be removed: those of `progress`, and EBLOCKLISTED.
pub fn purge_trash(
    pool: &Pool,
    now: UTime,
    progress: Progress<'_>,
    mut failed: impl FnMut(&ByteStr, Errno),
) -> Result<()> {
    /// Others are removed by whoever moved them there.
    const BY_USERS: [u8; 2] = [directory::BY_USER, source::USER_PARENT];
    let is_due = |spec: &TrashSpec| BY_USERS.contains(&spec.source) && spec.deferment_end_time <= now;
    let mut due: Vec<_> = directory::trash(pool)?.into_iter().filter(|(_, spec)| is_due(spec)).collect();
    // A parent can be removed once its clones are.
    loop {
        let (before, mut parents) = (due.len(), Vec::new());
        for (id, spec) in due {
            progress(0, 1)?;
            match remove_from_trash(pool, &id.to_string(), now, progress) {
                Err(ENOTEMPTY) => parents.push((id, spec)),
                // ENOENT: it has just been removed.
                Ok(()) | Err(EBUSY | EMLINK | ENOENT) => {}
                Err(errno @ (ECANCELED | EBLOCKLISTED)) => return Err(errno),
                Err(errno) => failed(&spec.name, errno),
            }
        }
        if parents.len() == before {
            return Ok(());
        }
        due = parents;
    }
}

/// Checks that the image can be removed, and removes snapshots in the trash that are no longer needed. ECHILD if only clones
/// prevent the removal.
fn check(image: &Image) -> Result<()> {
    let check_unused = |header: &Header| {
        if mirror::uses_journal(&image.meta, &image.id, header)? {
            // The other clusters learn of the removal from the journal.
            return Err(EOPNOTSUPP);
        }
        if !header.snaps.values().all(Snap::is_in_trash) {
            return Err(ENOTEMPTY);
        }
        if mirror::has_snapshot_mode(&image.meta, &image.id)? {
            // Mirroring is just being enabled or disabled. The pool would go on listing the image as mirrored.
            return Err(EOPNOTSUPP);
        }
        if image.is_used_by_others()? { Err(EBUSY) } else { Ok(()) }
    };
    // An owner whose writes wait for space would not release the lock.
    if image.is_used_by_others()? {
        check_unused(&image.header()?)?;
    }
    let mut state = image.writable_state_mut().map_err(|errno| if errno == EROFS { EBUSY } else { errno })?;
    check_unused(&state.header)?;
    if group_of(&image.meta, &image.header_object())?.is_some() {
        return Err(EMLINK);
    }
    let ids: Vec<_> = state.header.snaps.keys().copied().collect();
    for id in ids {
        image.drop_snap(&mut state, id).map_err(|errno| if errno == EBUSY { ECHILD } else { errno })?;
    }
    Ok(())
}

/// The group of an image, given the object with its header.
pub(crate) fn group_of(pool: &Pool, header: &str) -> Result<Option<GroupSpec>> {
    let group: GroupSpec = pool.ask(header, "rbd", "image_group_get", &[])?;
    Ok(Some(group).filter(|group| !group.group_id.is_empty()))
}

fn to_trash(pool: &Pool, name: &str, id: &str, source: u8, time: Duration) -> Result<()> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let spec = TrashSpec {
        source,
        name: name.into(),
        deletion_time: UTime::from_duration(now),
        deferment_end_time: UTime::from_duration(now.saturating_add(time)),
        state: state::MOVING,
    };
    match pool.change(TRASH, "trash_add", &to_bytes(&(ByteStr::from(id), spec), 0)) {
        Ok(()) | Err(EEXIST) => {}
        failed => return failed,
    }
    directory::remove(pool, name, id)?;
    set_state(pool, id, state::NORMAL, state::MOVING)
}

pub(crate) fn set_state(pool: &Pool, id: &str, new: u8, old: u8) -> Result<()> {
    pool.change(TRASH, "trash_state_set", &to_bytes(&(ByteStr::from(id), (new, old)), 0))
}

/// Removes an image that is in the trash.
pub(crate) fn finish(pool: &Pool, id: &str, progress: Progress<'_>) -> Result<()> {
    set_state(pool, id, state::REMOVING, state::NORMAL)?;
    // The image may be the source of a migration that is complete.
    let emptied = match Writer::open_despite(features::MIGRATING | features::JOURNALING, pool, "", id) {
        // Only now, no client can open it by its name any more.
        Ok(image) => Keep::default().check(&image).and_then(|_| empty(&image, progress)),
        Err(ENOENT) => Ok(()),
        Err(errno) => Err(errno),
    };
    emptied.inspect_err(|_| {
        let _ = set_state(pool, id, state::NORMAL, state::REMOVING);
    })?;
    remove_header(pool, id)?;
    journal::remove(pool, id)?;
    pool.change(TRASH, "trash_remove", &to_bytes(&ByteStr::from(id), 0)).or_else(missing_is_fine)
}

pub(crate) fn remove_header(pool: &Pool, id: &str) -> Result<()> {
    for oid in [object_name(id), map_object(id, SNAP_HEAD)] {
        pool.run(pool.object(oid).remove()).map(drop).or_else(missing_is_fine)?;
    }
    Ok(())
}

/// Removes the data of an image without snapshots.
pub(crate) fn empty(image: &Image, progress: Progress<'_>) -> Result<()> {
    let mut state = image.writable_state_mut()?;
    let is_data_pool_gone = image.data.id != image.meta.id && !image.meta.map()?.pools.contains_key(&image.data.id);
    if !is_data_pool_gone {
        image.trim(&mut state, 0, progress)?;
    }
    detach_parent(image, &state.header)
}

/// Detaches a clone from its parent, and removes the parent's snapshot if it was kept only for this clone.
pub(crate) fn detach_parent(image: &Image, header: &Header) -> Result<()> {
    leave_parent(image, header)?;
    drop_unused_parent(image, header);
    Ok(())
}

/// Removes a clone from the list of its parent, so that the parent's snapshot can be removed.
pub(crate) fn leave_parent(image: &Image, header: &Header) -> Result<()> {
    let Some(spec) = &header.parent else { return Ok(()) };
    let (pool, id) = (&image.meta, ByteStr::from(&image.id[..]));
    if header.op_features & features::operation::CLONE_CHILD == 0 {
        let key = (spec.pool_id, (spec.image_id.clone(), spec.snap_id));
        return pool.change(CHILDREN, "remove_child", &to_bytes(&(key, id), 0)).or_else(missing_is_fine);
    }
    let parents = pool.other(spec.pool_id, spec.pool_namespace.clone());
    let child = ChildSpec { pool_id: pool.id, pool_namespace: pool.nspace.clone(), image_id: id };
    let oid = object_name(&spec.image_id.to_string());
    parents.change(&oid, "child_detach", &to_bytes(&(spec.snap_id, child), 0)).or_else(missing_is_fine)
}

/// Removes the parent's snapshot if it is in the trash and has no clones left. Ignores errors, because the snapshot will
/// be removed with the parent.
pub(crate) fn drop_unused_parent(image: &Image, header: &Header) {
    let Some(spec) = header.parent.as_ref().filter(|_| header.op_features & features::operation::CLONE_CHILD != 0)
    else {
        return;
    };
    let parents = image.meta.other(spec.pool_id, spec.pool_namespace.clone());
    let id = spec.image_id.to_string();
    let snap = parents.ask::<SnapshotInfo>(&object_name(&id), "rbd", "snapshot_get", &to_bytes(&spec.snap_id, 0));
    if snap.is_ok_and(|snap| snap.child_count == 0 && matches!(snap.namespace, SnapshotNamespace::Trash { .. })) {
        let _ = drop_unused(&parents, &id, spec.snap_id);
    }
}

fn drop_unused(pool: &Pool, id: &str, snap: types::SnapId) -> Result<()> {
    let parent = Writer::open_id(pool, id)?;
    parent.snap_remove_id(snap)?;
    let is_last = parent.header()?.snaps.is_empty();
    drop(parent);
    let is_waiting = |spec: &TrashSpec| spec.source == source::USER_PARENT && spec.state == state::NORMAL;
    match pool.ask::<TrashSpec>(TRASH, "rbd", "trash_get", &to_bytes(&ByteStr::from(id), 0)) {
        Ok(spec) if is_last && is_waiting(&spec) => finish(pool, id, &crate::quiet),
        Ok(_) | Err(ENOENT | EOPNOTSUPP) => Ok(()),
        Err(errno) => Err(errno),
    }
}
