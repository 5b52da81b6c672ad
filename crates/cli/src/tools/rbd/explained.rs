//! Collects the facts about an image for `spirula explain POOL/IMAGE`.

use std::sync::Arc;
use std::time::Duration;

use ::explain::image::{self, ImageFacts, Lock, Phase, Snap, Watcher};
use ::rados::{Reply, Request, TellTarget};
use ::rbd::lock::WRITERS_TAG;
use ::rbd::migration::{Migration, Side, state};
use ::rbd::{ChildSpec, Errno, Image, Pool, directory, lock};
use bytes::Bytes;
use serde_json::{Value, json};
use types::EntityName;
use types::errno::ENOENT;

use super::show::path;
use super::spec::Spec;
use crate::tools::{Session, strerror};

/// How long an OSD may take to say when watches expire.
const TELL_TIMEOUT: Duration = Duration::from_secs(3);

/// # Errors
/// A message, and the errno.
pub(crate) fn facts(session: &mut Session, name: &str) -> Result<ImageFacts, (String, i32)> {
    let spec = Spec::parse(name, false).map_err(|failure| (failure.0, failure.1))?;
    let (pool, namespace) = (spec.pool.unwrap_or_default(), spec.namespace.unwrap_or_default());
    let failed = |what: &str| {
        let text = format!("{what} of image {name}: ");
        move |errno: Errno| (text + &strerror(errno), errno)
    };
    let pool = Pool::open(Arc::new(session.handle()), &pool, &namespace).map_err(failed("cannot open the pool"))?;
    let migration = Migration::find(&pool, &spec.image).ok();
    let image = match (Image::open(&pool, &spec.image), &migration) {
        // The former name of an image that is being migrated.
        (Err(ENOENT), Some(Migration { target, .. })) => Image::open(&target.pool, &target.name),
        (image, _) => image,
    };
    let image = image.map_err(failed("cannot read the header"))?;
    let migration = migration
        .as_ref()
        .map(|migration| of_migration(migration, &image))
        .transpose()
        .map_err(failed("cannot read the state"))?;
    // The commands for the image need its new name.
    let name = migration.as_ref().map_or(name, |migration| &migration.target).to_owned();
    of_image(session, &image, name, migration).map_err(failed("cannot read the state"))
}

fn of_image(
    session: &mut Session,
    image: &Image,
    name: String,
    migration: Option<image::Migration>,
) -> Result<ImageFacts, Errno> {
    let header = image.header()?;
    let lockers = lock::info(image.pool(), &image.header_object())?;
    let is_manual = lockers.tag != WRITERS_TAG;
    let lock = |l: lock::Locker| Lock { who: l.who.to_string(), addr: l.addr, id: l.cookie, is_manual };
    let watchers = image.watchers()?;
    let unresponsive = if watchers.is_empty() { Vec::new() } else { image.silent_watches()? };
    let timeouts =
        if unresponsive.is_empty() { Vec::new() } else { watch_timeouts(session, image).unwrap_or_default() };
    let seconds_left = |w: &types::WatchItem| {
        let found = timeouts.iter().find(|t| t["client"] == w.name.to_string() && t["cookie"] == w.cookie)?;
        u32::try_from(found["seconds_left"].as_u64()?).ok()
    };
    let watcher = |w: &types::WatchItem| Watcher {
        who: w.name.to_string(),
        addr: w.addr.legacy_str(),
        answers: !unresponsive
            .iter()
            .any(|(gid, cookie)| EntityName::client(*gid as i64) == w.name && *cookie == w.cookie),
        seconds_left: seconds_left(w).unwrap_or(w.timeout_seconds),
    };
    let mut clones_in_trash = Vec::new();
    let mut names = |children: Vec<ChildSpec>| -> Vec<String> {
        let all: Vec<(String, bool)> = children.iter().map(|child| child_name(image, child)).collect();
        clones_in_trash.extend(all.iter().filter(|(_, is_in_trash)| *is_in_trash).map(|(name, _)| name.clone()));
        all.into_iter().map(|(name, _)| name).collect()
    };
    let (mut snaps, mut clones_of_removed) = (Vec::new(), Vec::new());
    for snap in header.snaps.values() {
        if snap.is_users() {
            let children = names(image.children(snap.id)?);
            snaps.push(Snap { name: snap.name.clone(), protected: snap.is_protected, children });
        } else if snap.is_in_trash() {
            clones_of_removed.extend(names(image.new_children(snap.id)?));
        }
    }
    let (map, namespace) = (image.pool().map()?, image.pool().nspace.to_string());
    let group = match image.group() {
        Ok(group) => group.map(|(pool, group)| path(map.pool_name(pool).unwrap_or_default(), &namespace, &group)),
        // Its pool is gone, or our key may not read it.
        Err(_) => image.is_in_group()?.then(|| "POOL/GROUP".to_owned()),
    };
    Ok(ImageFacts {
        name,
        size: image.size()?,
        locks: lockers.list.into_iter().map(lock).collect(),
        watchers: watchers.iter().map(watcher).collect(),
        snaps,
        clones_of_removed,
        group,
        has_other_migration: migration.is_none() && header.migration.is_some(),
        migration,
        clones_in_trash,
        needs_lock: header.features & ::rbd::features::EXCLUSIVE_LOCK != 0,
    })
}

/// How long the watches on the OSD with the image's header last. `None` if it is too old to tell, or our key may not ask.
fn watch_timeouts(session: &mut Session, image: &Image) -> Option<Vec<Value>> {
    let (pool, header) = (image.pool(), image.header_object());
    let map = pool.map().ok()?;
    let pg = map.raw_pg_to_pg(map.object_to_pg(pool.id, &header.as_str().into(), &"".into(), &pool.nspace, None)?)?;
    let cmd = json!({"prefix": "dump_watch_timeouts", "format": "json"}).to_string();
    let request = Request::Tell { target: TellTarget::Osd(map.pg_primary(pg)), cmd, data: Bytes::new() };
    let Reply::Command(reply) = session.call_within(request, TELL_TIMEOUT)? else { return None };
    serde_json::from_slice(&reply.data).ok()
}

fn of_migration(migration: &Migration, target: &Image) -> Result<image::Migration, Errno> {
    let map = migration.target.pool.map()?;
    let shown = |side: &Side| {
        let pool = map.pool_name(side.pool.id).unwrap_or_default();
        path(pool, &side.pool.nspace.to_string(), &side.name)
    };
    let phase = match migration.state {
        state::PREPARED => Phase::Prepared,
        state::EXECUTING => Phase::Copying,
        state::EXECUTED => Phase::Copied,
        state::ABORTING => Phase::Aborting,
        _ => Phase::Preparing,
    };
    let progress = match &migration.progress[..] {
        "" => "just begun",
        progress => progress,
    };
    let header = target.header()?;
    // While it is being prepared, the snapshots of the source are not listed yet.
    let listed = header.migration.as_ref().filter(|_| phase != Phase::Preparing);
    let is_new = |id: &u64| listed.is_some_and(|spec| spec.snap_seqs.values().all(|copy| copy != id));
    let new_snaps = header.snaps.values().filter(|snap| snap.is_users() && is_new(&snap.id));
    let new_snaps = new_snaps.map(|snap| snap.name.clone()).collect();
    let (source, target) = (shown(&migration.source), shown(&migration.target));
    Ok(image::Migration { source, target, phase, progress: progress.to_owned(), new_snaps })
}

/// The name of a clone, or else its ID: its pool may be gone, or our key may not read it. Also whether it is in the trash, where
/// commands need its ID.
fn child_name(image: &Image, child: &ChildSpec) -> (String, bool) {
    let (pool, id) = (image.pool().other(child.pool_id, child.pool_namespace.clone()), child.image_id.to_string());
    let (name, is_in_trash) = match directory::name_of(&pool, &id) {
        Ok((name, false)) => (name, false),
        found => (id, found.is_ok()),
    };
    let pool_name = pool.map().ok().and_then(|map| map.pool_name(child.pool_id).map(str::to_owned));
    let pool_name = pool_name.unwrap_or_else(|| child.pool_id.to_string());
    (path(&pool_name, &child.pool_namespace.to_string(), &name), is_in_trash)
}
