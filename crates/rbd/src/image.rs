//! An open image.
//!
//! Each operation locks the image's [`State`]: shared for reading and writing data, and exclusively for changes of the
//! header or of the exclusive lock. So the exclusive lock is released, or a snapshot created, only between operations.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use cls::rbd::features;
use denc::{ByteStr, to_bytes};
use types::errno::{EBLOCKLISTED, ENOENT, EOPNOTSUPP, ERESTART, EROFS};
use types::{PoolId, SNAP_HEAD, SnapId};

use crate::cluster::{Pool, Result};
use crate::directory;
use crate::header::{Header, Snap, object_name};
use crate::object_map::{self, ObjectMap};
use crate::owner::Owner;
use crate::remove::group_of;

/// The part of an open image that can change.
pub(crate) struct State {
    pub header: Header,
    /// Up to date while we own the exclusive lock. Without it, see [`Image::load_object_map`].
    pub map: Option<ObjectMap>,
    /// Whether we own the exclusive lock.
    pub is_owned: bool,
    /// The image of [`Header::origin`], opened when data is first read from it.
    parent: Mutex<Option<Arc<Image>>>,
}

/// An image, or one of its snapshots.
pub struct Image {
    pub name: String,
    pub id: String,
    pub(crate) meta: Pool,
    pub(crate) data: Pool,
    pub(crate) snap: SnapId,
    state: RwLock<State>,
    /// The header has changed and must be read again.
    pub(crate) is_stale: AtomicBool,
    /// Locks for objects: exclusive for creating and removing one, shared for writing into an existing one.
    pub(crate) guards: Vec<RwLock<()>>,
    /// `None` if the image is open only for reading.
    pub(crate) owner: Option<Owner>,
    /// See [`Image::alloc_flags`].
    pub(crate) alloc_flags: OnceLock<u32>,
}

/// Several objects share a lock.
const GUARDS: usize = 128;

/// With these features, Spirula can only read an image.
const READ_ONLY: u64 = features::JOURNALING | features::MIGRATING | features::DIRTY_CACHE;

impl Image {
    /// Opens an image for reading.
    ///
    /// # Errors
    /// ENOENT if the image does not exist; ENOSYS if it has format 1 or unknown features.
    pub fn open(pool: &Pool, name: &str) -> Result<Self> {
        let id = directory::id_of(pool, name)?;
        Self::new(pool, name, &id, None)
    }

    /// # Errors
    /// As [`Self::open`].
    pub fn open_id(pool: &Pool, id: &str) -> Result<Self> {
        let name = match directory::name_of(pool, id) {
            Err(ENOENT) => String::new(),
            found => found?.0,
        };
        Self::new(pool, &name, id, None)
    }

    pub(crate) fn new(pool: &Pool, name: &str, id: &str, owner: Option<Owner>) -> Result<Self> {
        let header = Header::read(pool, id)?;
        Ok(Self {
            name: name.to_owned(),
            id: id.to_owned(),
            data: header.data_pool.map_or_else(|| pool.clone(), |id| pool.other(id, pool.nspace.clone())),
            meta: pool.clone(),
            snap: SNAP_HEAD,
            state: RwLock::new(State { header, map: None, is_owned: false, parent: Mutex::new(None) }),
            is_stale: AtomicBool::new(false),
            guards: (0..GUARDS).map(|_| RwLock::new(())).collect(),
            owner,
            alloc_flags: OnceLock::new(),
        })
    }

    /// Selects a snapshot for reading, instead of the current data.
    ///
    /// # Errors
    /// ENOENT if the snapshot does not exist.
    pub fn at_snap(mut self, name: &str) -> Result<Self> {
        self.snap = self.header()?.snap_named(name).map(|s| s.id).ok_or(ENOENT)?;
        Ok(self)
    }

    /// The pool with the header.
    pub fn pool(&self) -> &Pool {
        &self.meta
    }

    /// The object with the header, which all clients that write the image watch.
    pub fn header_object(&self) -> String {
        object_name(&self.id)
    }

    /// # Errors
    /// If another client has changed it, and it cannot be read again.
    pub fn header(&self) -> Result<Header> {
        Ok(self.state()?.header.clone())
    }

    /// The image's group: its pool and name.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn group(&self) -> Result<Option<(PoolId, String)>> {
        let Some(group) = group_of(&self.meta, &self.header_object())? else { return Ok(None) };
        let (pool, id) = (self.meta.other(group.pool_id, self.meta.nspace.clone()), group.group_id);
        let name: ByteStr = pool.ask("rbd_group_directory", "rbd", "dir_get_name", &to_bytes(&id, 0))?;
        Ok(Some((group.pool_id, name.to_string())))
    }

    /// Whether the image is in a group. Unlike [`Self::group`], this needs no access to the group's pool.
    ///
    /// # Errors
    /// As [`Self::header`].
    pub fn is_in_group(&self) -> Result<bool> {
        Ok(group_of(&self.meta, &self.header_object())?.is_some())
    }

    /// The selected snapshot.
    ///
    /// # Errors
    /// As [`Self::header`].
    pub fn snap(&self) -> Result<Option<Snap>> {
        Ok(self.state()?.header.snaps.get(&self.snap).cloned())
    }

    /// The size of the image, or of the selected snapshot.
    ///
    /// # Errors
    /// As [`Self::header`].
    pub fn size(&self) -> Result<u64> {
        Ok(self.state()?.header.size_at(self.snap))
    }

    /// ENOENT if the selected snapshot no longer exists. Then the data that was read last may be wrong.
    pub(crate) fn check_snap_exists(&self) -> Result<()> {
        let exists = self.snap == SNAP_HEAD || Header::read(&self.meta, &self.id)?.snaps.contains_key(&self.snap);
        if exists { Ok(()) } else { Err(ENOENT) }
    }

    /// ENOENT if the image is being removed, or is gone. Only clients that watch it prevent that.
    pub(crate) fn check_not_removed(&self) -> Result<()> {
        // In this order, because the entry in the trash goes last.
        let id = denc::to_bytes(self.id.as_str(), 0);
        let in_trash = self.meta.ask::<cls::rbd::TrashSpec>(directory::TRASH, "rbd", "trash_get", &id);
        if in_trash.is_ok_and(|spec| spec.state == directory::state::REMOVING) {
            return Err(ENOENT);
        }
        Header::read(&self.meta, &self.id).map(drop)
    }

    // --- state

    /// For reading.
    pub(crate) fn state(&self) -> Result<RwLockReadGuard<'_, State>> {
        // Another client writes the image now, so our object map would show holes where there is data.
        if self.meta.is_blocklisted() {
            return Err(EBLOCKLISTED);
        }
        if self.is_stale.load(Ordering::Acquire) {
            drop(self.state_mut()?);
        }
        Ok(self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// For changes of the state.
    pub(crate) fn state_mut(&self) -> Result<RwLockWriteGuard<'_, State>> {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        if self.is_stale.load(Ordering::Acquire) {
            self.refresh(&mut state)?;
        }
        Ok(state)
    }

    /// Like [`Self::state_mut`], but does not read the header again.
    pub(crate) fn unrefreshed_state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn refresh(&self, state: &mut State) -> Result<()> {
        // Clear this first, because the header may change again while it is being read.
        self.is_stale.store(false, Ordering::Release);
        let header =
            Header::read(&self.meta, &self.id).inspect_err(|_| self.is_stale.store(true, Ordering::Release))?;
        if header.origin(SNAP_HEAD) != state.header.origin(SNAP_HEAD) {
            *state.parent.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        state.header = header;
        if !state.is_owned {
            // Without the lock, the map may be out of date.
            state.map = None;
        }
        Ok(())
    }

    /// For writing data. Acquires the exclusive lock if necessary.
    pub(crate) fn writable_state(&self) -> Result<RwLockReadGuard<'_, State>> {
        loop {
            let state = self.state()?;
            if self.can_write(&state)? {
                return Ok(state);
            }
            drop(state);
            self.acquire()?;
        }
    }

    /// For writing data, but only while we own the lock. ERESTART: another client has taken it.
    pub(crate) fn owned_state(&self) -> Result<RwLockReadGuard<'_, State>> {
        let state = self.state()?;
        if self.can_write(&state)? { Ok(state) } else { Err(ERESTART) }
    }

    /// The same for changes of the whole image, which no other operation may overlap.
    pub(crate) fn writable_state_mut(&self) -> Result<RwLockWriteGuard<'_, State>> {
        loop {
            let state = self.state_mut()?;
            if self.can_write(&state)? {
                return Ok(state);
            }
            drop(state);
            self.acquire()?;
        }
    }

    /// Whether we own the lock, if the image needs one.
    pub(crate) fn can_write(&self, state: &State) -> Result<bool> {
        if self.snap != SNAP_HEAD || self.owner.is_none() || state.header.has(features::NON_PRIMARY) {
            return Err(EROFS);
        }
        let allowed = self.owner.as_ref().map_or(0, |owner| owner.allowed);
        if state.header.features & READ_ONLY & !allowed != 0 {
            return Err(EOPNOTSUPP);
        }
        Ok(state.is_owned || !state.header.has(features::EXCLUSIVE_LOCK))
    }

    // --- parent and object map

    /// The image and snapshot with the data that the image does not have itself (see [`Header::origin`]).
    pub(crate) fn parent(&self, state: &State, snap: SnapId) -> Result<Option<(Arc<Image>, SnapId)>> {
        let Some(spec) = state.header.origin(snap) else { return Ok(None) };
        if spec.image_id.is_empty() {
            // A migration from an image of format 1, or from a file.
            return Err(EOPNOTSUPP);
        }
        let mut parent = state.parent.lock().unwrap_or_else(PoisonError::into_inner);
        if parent.is_none() {
            let pool = self.meta.other(spec.pool_id, spec.pool_namespace.clone());
            let mut image = Self::open_id(&pool, &spec.image_id.to_string())?;
            if state.header.source().is_none() {
                // Most clones have a sparse parent, and a snapshot's map is final.
                image.snap = spec.snap_id;
                image.load_object_map()?;
            }
            *parent = Some(Arc::new(image));
        }
        Ok(parent.clone().map(|parent| (parent, spec.snap_id)))
    }

    /// Loads the object map, so that [`Self::read`] can skip objects that do not exist. After that, objects that other
    /// clients create are not visible. This has no effect if the image has no valid map.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn load_object_map(&self) -> Result<()> {
        let mut state = self.state_mut()?;
        // The map of a clone does not show which data comes from the parent, and flattening may copy it at any time.
        if state.map.is_none() && state.header.overlap_at(self.snap) == 0 {
            let map = object_map::read(&self.meta, &self.id, &state.header, self.snap)?;
            state.map = map.map(ObjectMap::read_only);
        }
        Ok(())
    }
}

/// An image that is open for writing. It acquires the exclusive lock when necessary, and releases it when dropped.
pub struct Writer(Arc<Image>);

impl Writer {
    /// # Errors
    /// As [`Image::open`].
    pub fn open(pool: &Pool, name: &str) -> Result<Self> {
        let id = directory::id_of(pool, name)?;
        Self::open_known(pool, name, &id)
    }

    /// # Errors
    /// As [`Image::open`].
    pub fn open_id(pool: &Pool, id: &str) -> Result<Self> {
        let name = match directory::name_of(pool, id) {
            Err(ENOENT) => String::new(),
            found => found?.0,
        };
        Self::open_known(pool, &name, id)
    }

    pub(crate) fn open_known(pool: &Pool, name: &str, id: &str) -> Result<Self> {
        Self::watched(Image::new(pool, name, id, Some(Owner::default()))?)
    }

    /// Opens either side of a migration. Others cannot write to them with this library.
    pub(crate) fn open_migrating(pool: &Pool, name: &str, id: &str) -> Result<Self> {
        Self::open_despite(features::MIGRATING, pool, name, id)
    }

    /// Opens an image that may have these features, with which this library cannot write other images.
    pub(crate) fn open_despite(features: u64, pool: &Pool, name: &str, id: &str) -> Result<Self> {
        Self::watched(Image::new(pool, name, id, Some(Owner::allowing(features)))?)
    }

    fn watched(image: Image) -> Result<Self> {
        let image = Arc::new(image);
        Image::begin_watch(&image)?;
        Ok(Self(image))
    }

    /// Opens a snapshot. This is read-only, but notices when the snapshot is removed or detached from its parent.
    ///
    /// # Errors
    /// ENOENT if the image or snapshot does not exist.
    pub fn open_snap(pool: &Pool, name: &str, snap: &str) -> Result<Self> {
        let id = directory::id_of(pool, name)?;
        Self::watched(Image::new(pool, name, &id, Some(Owner::default()))?.at_snap(snap)?)
    }

    /// For use in other threads.
    pub fn image(&self) -> Arc<Image> {
        self.0.clone()
    }
}

impl Deref for Writer {
    type Target = Image;

    fn deref(&self) -> &Image {
        &self.0
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.end_watch();
    }
}
