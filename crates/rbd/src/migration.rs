//! Live migration of images: clients use the target from the beginning, and read from the source what is not copied yet
//! (Ceph: `api::Migration`).
//!
//! ```text
//! prepare  `rbd migration prepare`: creates the target with all snapshots, and moves the source to the trash
//! execute  copies the data
//! commit   removes the source
//! abort    copies later writes back, removes the target and restores the source
//! ```
//!
//! The headers of both images refer to each other. Each function can be repeated after an interruption, also by `rbd`.

use std::sync::atomic::{AtomicU64, Ordering};

pub use cls::rbd::migration::state;
use cls::rbd::migration::{MigrationSpec, side};
use cls::rbd::{ChildSpec, GroupImageSpec, GroupImageStatus, GroupSpec, ParentSpec, TrashSpec, features};
use denc::{ByteStr, to_bytes};
use types::SnapId;
use types::errno::{EBUSY, EEXIST, EINVAL, ENOENT, ENOSYS, EOPNOTSUPP, ERESTART};

use crate::cluster::{Errno, Pool, Result};
use crate::deep_copy::DeepCopy;
use crate::directory::{self, CHILDREN, TRASH, source};
use crate::header::{Header, object_name};
use crate::image::{Image, State, Writer};
use crate::layout::Piece;
use crate::mirror;
use crate::remove::{self, group_of};
use crate::snapshot::missing_is_fine;
use crate::work::{Progress, each};

/// One of the two images.
#[derive(Clone)]
pub struct Side {
    pub pool: Pool,
    pub name: String,
    /// Empty for an image of format 1.
    pub id: String,
}

impl Side {
    pub(crate) fn header_object(&self) -> String {
        match &self.id[..] {
            "" => format!("{}.rbd", self.name),
            id => object_name(id),
        }
    }

    pub(crate) fn spec(&self) -> Result<MigrationSpec> {
        self.pool.ask(&self.header_object(), "rbd", "migration_get", &[])
    }

    fn open(&self) -> Result<Writer> {
        if self.id.is_empty() { Err(EOPNOTSUPP) } else { Writer::open_migrating(&self.pool, &self.name, &self.id) }
    }

    fn child_spec(&self) -> ChildSpec {
        let (pool_id, pool_namespace) = (self.pool.id, self.pool.nspace.clone());
        ChildSpec { pool_id, pool_namespace, image_id: ByteStr::from(&self.id[..]) }
    }

    pub(crate) fn other(&self, spec: &MigrationSpec) -> Self {
        let pool = self.pool.other(spec.pool_id, spec.pool_namespace.clone());
        Self { pool, name: spec.image_name.to_string(), id: spec.image_id.to_string() }
    }
}

#[derive(Clone)]
pub struct Migration {
    pub source: Side,
    pub target: Side,
    /// One of [`state`].
    pub state: u8,
    /// `34% complete`
    pub progress: String,
    /// Whether the image was mirrored before.
    pub is_mirrored: bool,
}

impl Migration {
    /// Finds a migration by the name of the target, or by the former name of the source.
    ///
    /// # Errors
    /// ENOENT if there is no such image; EINVAL if it is not being migrated; EOPNOTSUPP if the source is not an image of
    /// this cluster.
    pub fn find(pool: &Pool, name: &str) -> Result<Self> {
        let side = |id: String| Side { pool: pool.clone(), name: name.to_owned(), id };
        let named = match directory::id_of(pool, name) {
            Err(ENOENT) => {
                let is_it = |spec: &TrashSpec| spec.source == source::MIGRATION && spec.name == *name;
                let (id, _) = directory::trash(pool)?.into_iter().find(|(_, spec)| is_it(spec)).ok_or(ENOENT)?;
                side(id.to_string())
            }
            // The source has format 1.
            Err(ENOSYS) => side(String::new()),
            id => side(id?),
        };
        let spec = named.spec()?;
        if !spec.source_spec.is_empty() {
            return Err(EOPNOTSUPP);
        }
        let (source, spec) = match spec.side {
            side::SOURCE => (named, spec),
            side::DESTINATION => {
                let mut source = named.other(&spec);
                let spec = source.spec()?;
                if !source.id.is_empty() {
                    source.name = directory::name_of(&source.pool, &source.id)?.0;
                }
                (source, spec)
            }
            _ => return Err(EINVAL),
        };
        Ok(Self::of_source(source, &spec))
    }

    /// `spec` is in the header of the source.
    pub(crate) fn of_source(source: Side, spec: &MigrationSpec) -> Self {
        Self {
            target: source.other(spec),
            source,
            state: spec.state,
            progress: spec.state_description.to_string(),
            is_mirrored: spec.mirroring,
        }
    }

    /// Finds a migration whose target no longer refers to its source, because `commit` or `abort` was interrupted.
    /// `pools` are those that may have the source.
    ///
    /// # Errors
    /// ENOENT if there is none.
    pub fn find_interrupted(pools: impl IntoIterator<Item = Pool>, target_id: &str) -> Result<Self> {
        for pool in pools {
            for (id, entry) in directory::trash(&pool)?.into_iter().filter(|(_, e)| e.source == source::MIGRATION) {
                let source = Side { pool: pool.clone(), name: entry.name.to_string(), id: id.to_string() };
                let Ok(spec) = source.spec() else { continue };
                if spec.image_id == *target_id {
                    return Ok(Self::of_source(source, &spec));
                }
            }
        }
        Err(ENOENT)
    }

    /// Why only `rbd` can continue this migration, if that is so.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn unsupported(&self) -> Result<Option<&'static str>> {
        if self.source.id.is_empty() {
            return Ok(Some("its source has format 1"));
        }
        for side in [&self.source, &self.target] {
            let features = match Header::read(&side.pool, &side.id) {
                Err(ENOENT) => continue,
                header => header?.features,
            };
            if features & (features::JOURNALING | features::DIRTY_CACHE) != 0 {
                return Ok(Some("it has a journal or a persistent cache"));
            }
            if mirror::includes(&side.pool, self.is_mirrored)? {
                return Ok(Some("it is mirrored"));
            }
        }
        Ok(None)
    }

    fn set_state_of(side: &Side, state: u8, description: &str) -> Result<()> {
        let input = to_bytes(&(state, ByteStr::from(description)), 0);
        side.pool.change(&side.header_object(), "migration_set_state", &input)
    }

    fn set_state(&self, state: u8) -> Result<()> {
        Self::set_state_of(&self.source, state, "")?;
        Self::set_state_of(&self.target, state, "")
    }

    // --- execute

    /// Copies the data to the target. Clients can use it at the same time. An interrupted call can be repeated, and does
    /// not copy the same data again.
    ///
    /// # Errors
    /// EINVAL if the data is copied already.
    pub fn execute(&self, progress: Progress<'_>) -> Result<()> {
        if ![state::PREPARED, state::EXECUTING].contains(&self.state) {
            return Err(EINVAL);
        }
        let target = self.target.open()?;
        self.set_state(state::EXECUTING)?;
        self.copy(&target, progress)?;
        self.set_state(state::EXECUTED)?;
        target.notify_change();
        Ok(())
    }

    fn copy(&self, target: &Writer, progress: Progress<'_>) -> Result<()> {
        let shown = AtomicU64::new(0);
        let report = |done: u64, of: u64| {
            let percent = done * 100 / of.max(1);
            if shown.fetch_max(percent, Ordering::Relaxed) < percent {
                // `rbd status` shows this. A failure does not matter.
                let text = format!("{percent}% complete");
                let _ = Self::set_state_of(&self.source, state::EXECUTING, &text);
            }
            progress(done, of)
        };
        // All objects before this one are copied.
        let next = AtomicU64::new(0);
        loop {
            // A client that writes keeps the lock, and copies the data as well. So it need not wait for us.
            if target.delegate_migration(&report)? {
                return Ok(());
            }
            drop(target.writable_state()?);
            let copy = DeepCopy::new(target)?;
            let (start, count) = (next.swap(u64::MAX, Ordering::Relaxed), copy.objects(&target.header()?));
            let copied = each(start..count, &|done, _| report(start + done, count), |no| {
                let state = target.owned_state().inspect_err(|_| {
                    next.fetch_min(no, Ordering::Relaxed);
                })?;
                copy.object(target, &state, no)
            });
            if copied != Err(ERESTART) {
                return copied;
            }
        }
    }

    // --- commit

    /// Removes the source.
    ///
    /// # Errors
    /// EINVAL if the data is not copied yet.
    pub fn commit(&self, progress: Progress<'_>) -> Result<()> {
        if self.state != state::EXECUTED {
            return Err(EINVAL);
        }
        let target = self.target.open()?;
        end_migration(&target)?;
        drop(target);
        self.remove_source(progress)
    }

    fn remove_source(&self, progress: Progress<'_>) -> Result<()> {
        let Side { pool, name, id } = &self.source;
        // It is being removed, so its journal does not matter any more.
        match Writer::open_despite(features::MIGRATING | features::JOURNALING, pool, name, id) {
            Ok(source) => drop_snaps(&source)?,
            Err(ENOENT) => {}
            Err(errno) => return Err(errno),
        }
        remove::finish(&pool.to_free_space(), id, progress)
    }

    // --- abort

    /// Copies what clients have written to the target back to the source, and removes the target.
    ///
    /// # Errors
    /// EBUSY if a client has the target open.
    pub fn abort(&self, progress: Progress<'_>) -> Result<()> {
        let source = self.source.open()?;
        let mut group = None;
        match self.target.open() {
            Ok(target) => {
                if target.is_used_by_others()? {
                    return Err(EBUSY);
                }
                if target.header()?.migration.is_some_and(|spec| spec.state == state::EXECUTED) {
                    revert_discards(&target, &source, &|_, _| progress(0, 1))?;
                    // That may have taken long.
                    if target.is_used_by_others()? {
                        return Err(EBUSY);
                    }
                }
                // From now on, clients can only read the target.
                self.set_state(state::ABORTING)?;
                target.notify_change();
                revert(&target, &source, &|done, of| progress(done, 2 * of))?;
                self.relink_children(&target, &source)?;
                drop_snaps(&target)?;
                group = group_of(&self.target.pool, &self.target.header_object())?;
                if let Some(group) = &group {
                    leave_group(&self.target, group)?;
                }
                remove::empty(&target, &|done, of| progress(of + done, 2 * of))?;
                drop(target);
                // It may have been renamed.
                match directory::name_of(&self.target.pool, &self.target.id) {
                    Ok((name, _)) => directory::remove(&self.target.pool, &name, &self.target.id)?,
                    Err(errno) => missing_is_fine(errno)?,
                }
                remove::remove_header(&self.target.pool, &self.target.id)?;
            }
            Err(ENOENT) => {}
            Err(errno) => return Err(errno),
        }
        restore(&self.source, directory::state::NORMAL)?;
        if let Some(group) = &group {
            join_group(&self.source, group)?;
        }
        end_migration(&source)
    }

    /// Makes clones of the target's snapshots clones of the source's.
    fn relink_children(&self, target: &Image, source: &Image) -> Result<()> {
        let (of_target, of_source) = (target.header()?, source.header()?);
        for old in of_target.snaps.values() {
            // If `prepare` was interrupted, a clone may be listed only at the source.
            let new = of_source.snap_named(&old.name);
            let at_source = new.map_or(Ok(Vec::new()), |new| source.children(new.id))?;
            for child in target.children(old.id)?.into_iter().chain(at_source) {
                self.relink(&child, old.id, new.ok_or(ENOENT)?.id)?;
            }
        }
        Ok(())
    }

    fn relink(&self, child: &ChildSpec, old: SnapId, new: SnapId) -> Result<()> {
        let pool = self.source.pool.other(child.pool_id, child.pool_namespace.clone());
        let id = child.image_id.to_string();
        let header = Header::read(&pool, &id)?;
        let overlap = header.snaps.values().map(|snap| snap.overlap).chain([header.overlap]).flatten().max();
        let ChildSpec { pool_id, pool_namespace, image_id } = self.source.child_spec();
        let parent = ParentSpec { pool_id, pool_namespace, image_id: image_id.clone(), snap_id: new };
        if header.parent.as_ref() != Some(&parent) {
            let input = to_bytes(&(parent, (overlap.unwrap_or(0), true)), 0);
            pool.change(&object_name(&id), "parent_attach", &input)?;
        }
        let exists_is_fine = |errno: Errno| if errno == EEXIST { Ok(()) } else { Err(errno) };
        if header.op_features & features::operation::CLONE_CHILD == 0 {
            let change = |method: &str, side: &Side, snap: SnapId| {
                let key = (side.pool.id, (ByteStr::from(&side.id[..]), snap));
                pool.change(CHILDREN, method, &to_bytes(&(key, child.image_id.clone()), 0))
            };
            change("add_child", &self.source, new).or_else(exists_is_fine)?;
            change("remove_child", &self.target, old).or_else(missing_is_fine)?;
        } else {
            let change = |method: &str, side: &Side, snap: SnapId| {
                side.pool.change(&side.header_object(), method, &to_bytes(&(snap, child.clone()), 0))
            };
            change("child_attach", &self.source, new).or_else(exists_is_fine)?;
            change("child_detach", &self.target, old).or_else(missing_is_fine)?;
        }
        // The child's clients must open the other parent.
        let _ = pool.notify(&object_name(&id), crate::notify::Message::HeaderUpdate.encode());
        Ok(())
    }
}

/// Removes the reference to the other image.
fn end_migration(image: &Image) -> Result<()> {
    image.pool().change(&image.header_object(), "migration_remove", &[]).or_else(missing_is_fine)?;
    image.notify_change();
    Ok(())
}

/// Removes all snapshots, newest first.
fn drop_snaps(image: &Image) -> Result<()> {
    let mut state = image.writable_state_mut()?;
    let snaps: Vec<_> = state.header.snaps.values().rev().map(|snap| (snap.id, snap.is_protected)).collect();
    for (id, is_protected) in snaps {
        if is_protected {
            image.force_protection(id, false)?;
        }
        image.drop_snap(&mut state, id)?;
    }
    Ok(())
}

/// Copies what clients have written to the target back to the source, which has all the rest.
fn revert(target: &Writer, source: &Writer, progress: Progress<'_>) -> Result<()> {
    let copy = DeepCopy::new(target)?;
    let header = target.header()?;
    if header.size > source.size()? {
        // Clients may have written beyond the old end.
        source.resize(header.size, false, &crate::quiet)?;
    }
    let size = header.size.min(source.size()?);
    each(0..header.layout.objects(size), progress, |no| {
        {
            let state = target.writable_state()?;
            if !has_object(target, &state, no)? {
                return Ok(());
            }
            // An interrupted copy may have left the object as it was at an old snapshot.
            copy.object(target, &state, no)?;
        }
        header.layout.of_object(no, size).try_for_each(|piece| revert_piece(target, source, piece))
    })
}

/// Zeroes in the source what clients have discarded in a target that has all its data. Only as long as its header says so, a
/// missing object does not stand for the source's data.
fn revert_discards(target: &Writer, source: &Writer, progress: Progress<'_>) -> Result<()> {
    let header = target.header()?;
    let size = header.size.min(source.writable_state()?.header.size);
    each(0..header.layout.objects(size), progress, |no| {
        if has_object(target, &*target.writable_state()?, no)? {
            return Ok(());
        }
        header.layout.of_object(no, size).try_for_each(|piece| match source.may_have_data(piece.at, piece.len)? {
            true => revert_piece(target, source, piece),
            false => Ok(()),
        })
    })
}

fn has_object(image: &Image, state: &State, no: u64) -> Result<bool> {
    if state.map.as_ref().is_some_and(|map| !map.may_exist(no)) {
        return Ok(false);
    }
    match image.data.run(image.data.object(state.header.data_object(no)).stat()) {
        Err(ENOENT) => Ok(false),
        found => found.map(|_| true),
    }
}

fn revert_piece(target: &Image, source: &Image, piece: Piece) -> Result<()> {
    let read = |image: &Image| -> Result<Vec<u8>> {
        let mut data = vec![0; piece.len as usize];
        image.read(piece.at, &mut data).map(|()| data)
    };
    let (new, old) = (read(target)?, read(source)?);
    match types::is_zero(&new) {
        _ if new == old => Ok(()),
        true => source.zero(piece.at, piece.len),
        false => source.write(piece.at, &new.into()),
    }
}

/// Gives an image in the trash its name back. `state` is that of its entry there.
pub(crate) fn restore(image: &Side, state: u8) -> Result<()> {
    let Side { pool, name, id } = image;
    match remove::set_state(pool, id, directory::state::RESTORING, state) {
        // An earlier attempt has already restored it.
        Err(ENOENT) => return Ok(()),
        done => done?,
    }
    directory::add_again(pool, name, id)?;
    pool.change(TRASH, "trash_remove", &to_bytes(&ByteStr::from(&id[..]), 0)).or_else(missing_is_fine)
}

// --- groups

/// `GROUP_IMAGE_LINK_STATE_*`.
const ATTACHED: u8 = 0;
const INCOMPLETE: u8 = 1;

fn group_header(image: &Side, group: &GroupSpec) -> (Pool, String) {
    (image.pool.other(group.pool_id, image.pool.nspace.clone()), format!("rbd_group_header.{}", group.group_id))
}

fn set_link(image: &Side, group: &GroupSpec, state: u8) -> Result<()> {
    let (pool, oid) = group_header(image, group);
    let spec = GroupImageSpec { image_id: ByteStr::from(&image.id[..]), pool_id: image.pool.id };
    pool.change(&oid, "group_image_set", &to_bytes(&GroupImageStatus { spec, state }, 0))
}

fn leave_group(image: &Side, group: &GroupSpec) -> Result<()> {
    set_link(image, group, INCOMPLETE)?;
    image.pool.change(&image.header_object(), "image_group_remove", &to_bytes(group, 0)).or_else(missing_is_fine)?;
    let (pool, oid) = group_header(image, group);
    let spec = GroupImageSpec { image_id: ByteStr::from(&image.id[..]), pool_id: image.pool.id };
    pool.change(&oid, "group_image_remove", &to_bytes(&spec, 0)).or_else(missing_is_fine)
}

fn join_group(image: &Side, group: &GroupSpec) -> Result<()> {
    set_link(image, group, INCOMPLETE)?;
    image.pool.change(&image.header_object(), "image_group_add", &to_bytes(group, 0))?;
    set_link(image, group, ATTACHED)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use bytes::Bytes;
    use sorted::SortedMap;
    use types::SnapContext;
    use types::errno::ECANCELED;

    use super::*;
    use crate::testing::{Fake, OTHER_POOL};
    use crate::tests::{OBJECT, Random, check_maps, contents, small};
    use crate::{CloneOptions, CreateOptions, Quiesce, clone, create, quiet};

    const NAME: &str = "disk";

    /// Gives the target the size and the parent that the source had at some time, without any effect on data (Ceph:
    /// `deep_copy::SetHeadRequest`).
    fn set_head(target: &Writer, size: u64, parent: Option<&ParentSpec>, overlap: Option<u64>) {
        let set =
            |method: &str, input: &[u8]| target.meta.change(&target.header_object(), method, input).expect(method);
        let mut state = target.writable_state_mut().expect("the lock");
        set("set_size", &to_bytes(&size, 0));
        match (parent, overlap.unwrap_or(0)) {
            (Some(spec), overlap @ 1..) => set("parent_attach", &to_bytes(&(spec.clone(), (overlap, true)), 0)),
            // This hides the parent, too.
            _ => [0, size].into_iter().for_each(|size| set("set_size", &to_bytes(&size, 0))),
        }
        target.refresh(&mut state).expect("a header");
        if let Some(map) = &state.map {
            map.resize(&target.meta, &target.id, state.header.layout.objects(size)).expect("resized");
        }
    }

    /// What `rbd migration prepare` does. `parent` is that of the source.
    pub(crate) fn prepare(from: &Pool, to: &Pool, options: &CreateOptions, parent: Option<&Image>) -> Migration {
        let source = Image::open(from, NAME).expect("the source");
        let header = source.header().expect("a header");
        let id = match parent {
            Some(parent) => {
                let options =
                    CloneOptions { order: Some(options.order), features: Some(options.features), ..Default::default() };
                clone(parent, "s", to, NAME, &options)
            }
            None => create(to, NAME, header.size, options),
        };
        let id = id.expect("a target");
        let target = Writer::open(to, NAME).expect("the target");
        let mut snap_seqs = SortedMap::new();
        for snap in header.snaps.values() {
            set_head(&target, snap.size, header.parent.as_ref(), snap.overlap);
            target.snap_create(&snap.name, Quiesce::Skip).expect("a snapshot");
            let copy = target.header().expect("a header").snap_named(&snap.name).expect("the snapshot").id;
            snap_seqs.insert(snap.id, copy);
        }
        set_head(&target, header.size, header.parent.as_ref(), header.overlap);
        drop(target);
        let spec = |side: u8, other: &Pool, image_id: &str, snap_seqs| MigrationSpec {
            side,
            pool_id: other.id,
            pool_namespace: other.nspace.clone(),
            image_name: if side == side::SOURCE { NAME.into() } else { "".into() },
            image_id: image_id.into(),
            snap_seqs,
            overlap: header.size,
            flatten: false,
            mirroring: false,
            state: state::PREPARED,
            state_description: ByteStr::default(),
            mirror_image_mode: 0,
            source_spec: ByteStr::default(),
        };
        let set = |pool: &Pool, id: &str, spec: MigrationSpec| {
            pool.change(&object_name(id), "migration_set", &to_bytes(&spec, 0)).expect("a migration");
        };
        set(from, &source.id, spec(side::SOURCE, to, &id, SortedMap::new()));
        set(to, &id, spec(side::DESTINATION, from, &source.id, snap_seqs));
        let entry = TrashSpec { source: source::MIGRATION, name: NAME.into(), ..TrashSpec::default() };
        from.change(TRASH, "trash_add", &to_bytes(&(ByteStr::from(&source.id[..]), entry), 0)).expect("in the trash");
        directory::remove(from, NAME, &source.id).expect("without a name");
        Migration::find(to, NAME).expect("the migration")
    }

    /// Fills an image, and returns its contents and those of its snapshots.
    fn fill(image: &Image, random: &mut Random) -> BTreeMap<String, Vec<u8>> {
        let mut all = BTreeMap::new();
        for step in 0..25_u8 {
            let size = image.size().expect("a size");
            let at = random.below(size);
            let len = (1 + random.below(2 * OBJECT)).min(size - at);
            match random.below(8) {
                0 if all.len() < 4 => {
                    let name = format!("snap{step}");
                    image.snap_create(&name, Quiesce::Skip).expect("a snapshot");
                    all.insert(name, contents(image));
                }
                1 => image.resize(3 * OBJECT + random.below(12 * OBJECT), true, &quiet).expect("resized"),
                2 => image.zero(at, len).expect("zeroed"),
                _ => image.write(at, &Bytes::from(vec![step + 1; len as usize])).expect("written"),
            }
        }
        all.insert(String::new(), contents(image));
        all
    }

    fn check(pool: &Pool, expected: &BTreeMap<String, Vec<u8>>, when: &str) {
        for (name, data) in expected {
            let image = Image::open(pool, NAME).expect("open");
            let image = if name.is_empty() { image } else { image.at_snap(name).expect("the snapshot") };
            assert!(contents(&image) == *data, "{when}: snapshot '{name}'");
        }
    }

    /// A client writes to the target: it copies the object first.
    fn write(target: &Writer, at: u64, data: &Bytes) {
        let copy = DeepCopy::new(target).expect("a source");
        for piece in target.header().expect("a header").layout.pieces(at, data.len() as u64) {
            copy.object(target, &target.writable_state().expect("the lock"), piece.object).expect("copied");
        }
        target.write(at, data).expect("written");
    }

    /// Migrates an image with interruptions, while a client writes to it. Then commits or aborts.
    fn play(seed: u64, options: &CreateOptions, order: u8, of_clone: bool) {
        let fake = Arc::new(Fake::default());
        let from = fake.pool(10);
        let to = fake.pool(11).other(OTHER_POOL, ByteStr::default());
        let mut random = Random(seed);
        let parent = of_clone.then(|| {
            create(&from, "parent", 9 * OBJECT, options).expect("created");
            let parent = Writer::open(&from, "parent").expect("open");
            parent.write(OBJECT + 5, &Bytes::from(vec![99; 5 * OBJECT as usize])).expect("written");
            parent.snap_create("s", Quiesce::Skip).expect("a snapshot");
            parent
        });
        match &parent {
            Some(parent) => clone(parent, "s", &from, NAME, &CloneOptions::default()),
            None => create(&from, NAME, 9 * OBJECT, options),
        }
        .expect("created");
        let mut expected = fill(&Writer::open(&from, NAME).expect("open"), &mut random);
        let options = CreateOptions { order, ..options.clone() };
        let migration = prepare(&from, &to, &options, parent.as_deref());
        check(&to, &expected, "prepared");

        let mut write_some = |when: &str| {
            let now = expected.get_mut("").expect("the image");
            let at = random.below(now.len() as u64) as usize;
            let data = vec![200 + random.below(50) as u8; (1 + random.below(OBJECT) as usize).min(now.len() - at)];
            now[at..at + data.len()].copy_from_slice(&data);
            let client = Writer::open_migrating(&to, NAME, &migration.target.id).expect("open");
            write(&client, at as u64, &data.into());
            check(&to, &expected, when);
        };
        (0..3).for_each(|_| write_some("written"));
        assert_eq!(migration.execute(&|_, _| Err(ECANCELED)), Err(ECANCELED));
        let migration = Migration::find(&to, NAME).expect("still migrating");
        assert_eq!((migration.state, migration.commit(&quiet)), (state::EXECUTING, Err(EINVAL)));
        write_some("interrupted");
        if seed.is_multiple_of(2) {
            migration.execute(&quiet).expect("copied");
            check(&to, &expected, "executed");
            if options.features & features::OBJECT_MAP != 0 {
                check_maps(&to, &migration.target.id);
            }
            let migration = Migration::find(&from, NAME).expect("by the name of the source");
            migration.commit(&quiet).expect("committed");
            check(&to, &expected, "committed");
            assert_eq!(Migration::find(&to, NAME).map(|m| m.state), Err(EINVAL));
            assert!(directory::trash(&from).expect("the trash").is_empty());
        } else {
            migration.abort(&quiet).expect("aborted");
            check(&from, &expected, "aborted");
            assert!(directory::list(&to).expect("a list").is_empty());
        }
        let left = fake.names();
        let ids = left.iter().filter(|name| name.starts_with("rbd_header")).count();
        assert_eq!(ids, 1 + usize::from(of_clone), "{left:?}");
    }

    #[test]
    fn a_migrated_image_has_all_snapshots_and_later_writes() {
        (1..13).for_each(|seed| play(seed, &small(), 12, false));
    }

    #[test]
    fn a_migration_can_change_the_object_size() {
        (1..7).for_each(|seed| play(seed, &small(), 14, false));
        (1..7).for_each(|seed| play(seed, &CreateOptions { order: 13, ..small() }, 12, false));
    }

    #[test]
    fn a_migration_writes_only_what_has_changed_between_snapshots() {
        const SIZE: u64 = 1 << 20;
        let fake = Arc::new(Fake::default());
        let (from, to) = (fake.pool(10), fake.pool(11).other(OTHER_POOL, ByteStr::default()));
        let options = CreateOptions { order: 20, ..small() };
        create(&from, NAME, SIZE, &options).expect("created");
        let image = Writer::open(&from, NAME).expect("open");
        image.write(0, &vec![1; SIZE as usize].into()).expect("written");
        for n in 0..20 {
            image.snap_create(&format!("snap{n}"), Quiesce::Skip).expect("a snapshot");
            image.write(n * 12 * 4096, &vec![2; 4096].into()).expect("written");
        }
        drop(image);
        let expected = all_contents(&from);
        let migration = prepare(&from, &to, &options, None);
        let before = fake.written_bytes();
        migration.execute(&quiet).expect("copied");
        assert_eq!(fake.written_bytes() - before, SIZE + 20 * 4096);
        check(&to, &expected, "executed");
    }

    /// The contents of the image and its snapshots.
    fn all_contents(pool: &Pool) -> BTreeMap<String, Vec<u8>> {
        let open = || Image::open(pool, NAME).expect("open");
        let of_snap = |name: &str| (name.to_owned(), contents(&open().at_snap(name).expect("the snapshot")));
        let header = open().header().expect("a header");
        header.snaps.values().map(|snap| of_snap(&snap.name)).chain([(String::new(), contents(&open()))]).collect()
    }

    /// Writes, discards, resizes and rolls back at random, and creates and removes snapshots.
    fn make_history(image: &Image, random: &mut Random) {
        let mut snaps: Vec<String> = Vec::new();
        for step in 0..60_u8 {
            let header = image.header().expect("a header");
            let (size, object) = (header.size, header.layout.object_size());
            let at = random.below(size);
            let len_max = [100, 3 * 4096, 2 * object][random.below(3) as usize];
            let len = (1 + random.below(len_max)).min(size - at);
            let snap = random.below(snaps.len().max(1) as u64) as usize;
            match random.below(12) {
                0..3 => {
                    let name = format!("snap{step}");
                    image.snap_create(&name, Quiesce::Skip).expect("a snapshot");
                    snaps.push(name);
                }
                3 if !snaps.is_empty() => image.snap_rollback(&snaps[snap], &quiet).expect("rolled back"),
                4 if !snaps.is_empty() => image.snap_remove(&snaps.remove(snap)).expect("removed"),
                5 => image.resize(1 + random.below(4 * object), true, &quiet).expect("resized"),
                6 | 7 => image.zero(at, len).expect("zeroed"),
                _ => image.write(at, &vec![step + 1; len as usize].into()).expect("written"),
            }
        }
    }

    #[test]
    fn all_snapshots_are_copied_after_any_history_even_if_the_copy_is_killed() {
        for seed in 1..31 {
            let fake = Arc::new(Fake::default());
            let other_pool = |client: u64| fake.pool(client).other(OTHER_POOL, ByteStr::default());
            let (from, to, mut random) = (fake.pool(10), other_pool(11), Random(seed));
            create(&from, NAME, 3 << 17, &CreateOptions { order: 17, ..small() }).expect("created");
            make_history(&Writer::open(&from, NAME).expect("open"), &mut random);
            let expected = all_contents(&from);
            let migration = prepare(&from, &to, &CreateOptions { order: 16 + (seed % 3) as u8, ..small() }, None);
            if seed.is_multiple_of(2) {
                let victim = Migration::find(&other_pool(12), NAME).expect("the migration");
                fake.kill_after(12, random.below(30) as u32);
                let _ = victim.execute(&quiet);
                fake.kill(12);
            }
            if migration.target.spec().expect("a migration").state != state::EXECUTED {
                migration.execute(&quiet).expect("copied");
            }
            Migration::find(&to, NAME).and_then(|migration| migration.commit(&quiet)).expect("committed");
            check(&to, &expected, &format!("seed {seed}"));
        }
    }

    #[test]
    fn a_state_that_a_client_has_copied_between_two_of_ours_is_replaced() {
        let fake = Arc::new(Fake::default());
        let (from, to) = (fake.pool(10), fake.pool(11).other(OTHER_POOL, ByteStr::default()));
        let all = |byte: u8| Bytes::from(vec![byte; OBJECT as usize]);
        create(&from, NAME, OBJECT, &small()).expect("created");
        let image = Writer::open(&from, NAME).expect("open");
        for (byte, snap) in [(1, "kept"), (2, "removed")] {
            image.write(0, &all(byte)).and_then(|()| image.snap_create(snap, Quiesce::Skip)).expect("a snapshot");
        }
        image.write(0, &all(1)).expect("written");
        drop(image);
        let migration = prepare(&from, &to, &small(), None);
        migration.target.open().and_then(|target| target.snap_remove("removed")).expect("removed");

        // The client still knows the removed snapshot, and copies it just before our second write.
        let header = Header::read(&to, &migration.target.id).expect("a header");
        let (oid, seq) = (header.data_object(0).to_string(), header.snap_named("kept").expect("the snapshot").id);
        let snapc = SnapContext { seq, snaps: vec![seq] };
        let theirs = rados::ObjectOp { snapc, ..to.object(header.data_object(0)) }.write(0, all(2));
        let (hooks, pool) = (fake.clone(), to.clone());
        fake.before_write_to(&oid.clone(), move || {
            hooks.before_write_to(&oid, move || drop(pool.run(theirs).expect("copied")));
        });
        let before = fake.written_bytes();
        migration.execute(&quiet).expect("copied");
        check(&to, &["kept", ""].map(|name| (name.to_owned(), all(1).to_vec())).into(), "executed");
        assert_eq!(fake.written_bytes() - before, 3 * OBJECT, "our two states and the client's");
    }

    #[test]
    fn an_aborted_migration_keeps_what_was_written_after_the_image_had_grown() {
        let fake = Arc::new(Fake::default());
        let (from, to) = (fake.pool(10), fake.pool(11).other(OTHER_POOL, ByteStr::default()));
        create(&from, NAME, 3 * OBJECT, &small()).expect("created");
        Writer::open(&from, NAME).expect("open").write(0, &Bytes::from_static(b"old")).expect("written");
        let migration = prepare(&from, &to, &small(), None);
        let client = Writer::open_migrating(&to, NAME, &migration.target.id).expect("open");
        client.resize(7 * OBJECT, false, &quiet).expect("larger");
        write(&client, 6 * OBJECT - 2, &Bytes::from_static(b"new"));
        let expected = contents(&client);
        drop(client);
        migration.abort(&quiet).expect("aborted");
        let image = Image::open(&from, NAME).expect("open");
        assert!(contents(&image) == expected);
        check_maps(&from, &image.id);
    }

    /// A migration of three objects of ones to another pool.
    fn prepared(fake: &Arc<Fake>) -> Migration {
        let (from, to) = (fake.pool(10), fake.pool(11).other(OTHER_POOL, ByteStr::default()));
        create(&from, NAME, 3 * OBJECT, &small()).expect("created");
        Writer::open(&from, NAME).expect("open").write(0, &vec![1; 3 * OBJECT as usize].into()).expect("written");
        prepare(&from, &to, &small(), None)
    }

    #[test]
    fn what_was_discarded_after_the_copy_is_zero_after_an_abort() {
        let migration = prepared(&Arc::default());
        migration.execute(&quiet).expect("executed");
        let client = migration.target.open().expect("open");
        client.zero(OBJECT, OBJECT).expect("zeroed");
        drop(client);
        migration.abort(&quiet).expect("aborted");
        let image = Image::open(&migration.source.pool, NAME).expect("open");
        assert!(contents(&image) == [1, 0, 1].map(|byte| vec![byte; OBJECT as usize]).concat());
    }

    #[test]
    fn a_client_that_opens_the_target_while_discards_are_looked_for_prevents_the_abort() {
        let migration = prepared(&Arc::default());
        migration.execute(&quiet).expect("executed");
        let client = std::sync::OnceLock::new();
        let opens = |_, _| {
            client.get_or_init(|| migration.target.open().expect("open"));
            Ok(())
        };
        assert_eq!(migration.abort(&opens), Err(EBUSY));
    }

    #[test]
    fn an_abort_removes_the_name_that_the_target_has_now() {
        let migration = prepared(&Arc::default());
        let Side { pool, id, .. } = &migration.target;
        directory::remove(pool, NAME, id).and_then(|()| directory::add(pool, "renamed", id)).expect("renamed");
        let other = create(pool, NAME, OBJECT, &small()).expect("created");
        migration.abort(&quiet).expect("aborted");
        assert_eq!([NAME, "renamed"].map(|name| directory::id_of(pool, name)), [Ok(other), Err(ENOENT)]);
    }

    #[test]
    fn the_source_of_a_migration_cannot_be_removed_from_the_trash() {
        let Side { pool, id, .. } = prepared(&Arc::default()).source;
        let late = types::UTime { sec: u32::MAX, nsec: 0 };
        assert_eq!(remove::remove_from_trash(&pool, &id, late, &quiet), Err(EBUSY));
    }

    #[test]
    fn a_migration_is_not_aborted_while_a_client_uses_the_target() {
        let fake = Arc::new(Fake::default());
        create(&fake.pool(10), NAME, 9 * OBJECT, &small()).expect("created");
        let to = fake.pool(11).other(OTHER_POOL, ByteStr::default());
        let migration = prepare(&fake.pool(10), &to, &small(), None);
        let theirs = fake.pool(12).other(OTHER_POOL, ByteStr::default());
        let client = Writer::open_migrating(&theirs, NAME, &migration.target.id).expect("open");
        assert_eq!(migration.abort(&quiet), Err(EBUSY));
        drop(client);
        assert_eq!(migration.abort(&quiet), Ok(()));
    }

    #[test]
    fn clones_can_be_migrated() {
        (1..13).for_each(|seed| play(seed, &small(), 12, true));
        (1..7).for_each(|seed| play(seed, &small(), 13, true));
    }

    #[test]
    fn images_without_lock_and_map_can_be_migrated() {
        let options = CreateOptions { features: features::LAYERING, ..small() };
        (1..7).for_each(|seed| play(seed, &options, 12, false));
    }

    /// Kills a client after each possible number of writes during `step`, and repeats that with another client. The manager
    /// treats the rest.
    fn kill_during(name: &str, is_executed: bool, step: impl Fn(&Migration) -> Result<()>) {
        const VICTIM: u64 = 77;
        for writes in (0..).step_by(5) {
            let fake = Arc::new(Fake::default());
            let from = fake.pool(10);
            let to = fake.pool(11).other(OTHER_POOL, ByteStr::default());
            create(&from, NAME, 5 * OBJECT, &small()).expect("created");
            let mut random = Random(u64::from(writes) + 1);
            let mut expected = fill(&Writer::open(&from, NAME).expect("open"), &mut random);
            let migration = prepare(&from, &to, &small(), None);
            let at = random.below(expected[""].len() as u64 - 50);
            let client = Writer::open_migrating(&to, NAME, &migration.target.id).expect("open");
            write(&client, at, &Bytes::from(vec![251; 50]));
            drop(client);
            expected.get_mut("").expect("the image")[at as usize..][..50].fill(251);
            if is_executed {
                migration.execute(&quiet).expect("copied");
            }
            let victim = fake.pool(VICTIM).other(OTHER_POOL, ByteStr::default());
            let victim = Migration::find(&victim, NAME).expect("the migration");
            fake.kill_after(VICTIM, writes);
            let has_ended = step(&victim).is_ok();
            fake.kill(VICTIM);
            let when = format!("{name}, killed after {writes} writes");
            let found = Migration::find(&to, NAME)
                .or_else(|_| Migration::find(&from, NAME))
                .or_else(|_| Migration::find_interrupted([from.clone()], &migration.target.id));
            match found.and_then(|migration| step(&migration)) {
                // It was complete.
                Ok(()) | Err(ENOENT | EINVAL) => {}
                Err(errno) => panic!("{when}: {errno}"),
            }
            crate::stranded::tests::treat_all(&from);
            let end = if name == "abort" { &from } else { &to };
            check(end, &expected, &when);
            if name != "execute" {
                Writer::open(end, NAME).expect("open").write(0, &Bytes::from_static(b"x")).expect(&when);
                assert!(directory::trash(&from).expect("the trash").is_empty(), "{when}");
            }
            if has_ended {
                break;
            }
        }
    }

    #[test]
    fn a_killed_step_can_be_repeated() {
        kill_during("execute", false, |migration| migration.execute(&quiet));
        kill_during("commit", true, |migration| migration.commit(&quiet));
        kill_during("abort", false, |migration| migration.abort(&quiet));
        kill_during("abort", true, |migration| migration.abort(&quiet));
    }
}
