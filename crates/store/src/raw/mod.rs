//! A store on raw devices: a whole disk, a partition or a logical volume, without a file system.
//!
//! ```text
//! block   superblock │ … │ copy at 8 MiB │ log │ object data and, from the end, segments of metadata
//! wal     superblock │ … │ copy at 8 MiB │ log
//! db      superblock │ … │ copy at 8 MiB │ log, unless `wal` has it │ segments of metadata
//! ```
//! Only `block` is necessary. The OSD's folder has a link to each device, with the names that ceph-volume gives them.
//! Blocks of object data have the same numbers as on the device.

mod contents;
mod discard;
pub mod disk;
pub mod generation;
mod label;
mod log;
mod newest;
mod replay;
mod segments;
mod space;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use os::DeviceSpace;
use sorted::SortedMap;
use types::Uuid;

pub use contents::{Contents, Identity, check_not_in_use, contents, identify, wipe};
pub use discard::DiscardUnit;
pub use disk::partition_paths;
pub use label::Role;
pub use newest::CREATED_FILE;
pub use replay::{share_during_repair, share_during_replay};
pub use segments::{NoFreeSegment, Segments, claim};
pub use space::SharedAllocator;

use crate::alloc::Allocator;
use crate::device::{Access, BlockDevice, Devices, FileDevice, Layout};
use crate::kv;
use crate::onode::BLOCK;
use crate::raw::generation::{Outdated, outdated};
use crate::raw::label::{Found, KvSpace, LOG_AT, Label};
use crate::store::{Geometry, OpenError};
use crate::superblock::{Superblock, SuperblockError};
use crate::volume::Volume;

/// Why a device cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("{0} does not exist, so the disk may be missing")]
    Missing(String),
    #[error("{0} is in use: it is mounted, part of a volume, or another process has it open")]
    InUse(String),
    #[error("{0} is named twice: log and metadata need no device of their own")]
    NamedTwice(String),
    #[error("{0} has no partition table, but the kernel still knows its partitions: `partx -d {0}` removes them")]
    Partitioned(String),
    #[error("{0} is read-only (`blockdev --getro`)")]
    ReadOnly(String),
    #[error("{0} is neither a block device nor a file")]
    NoDevice(String),
    #[error("{device} has {size} bytes, but a store needs at least {SIZE_MIN}")]
    TooSmall { device: String, size: u64 },
    #[error("{device} holds {contents}: nothing was changed; `spirula store wipe` destroys that")]
    Occupied { device: String, contents: Contents },
    #[error("{device} holds {contents}, not this store's `{role}`; nothing was changed")]
    OtherContents { device: String, contents: Contents, role: &'static str },
    #[error(
        "{device} holds the `{role}` of another store that this OSD has had: link the current one (`ln -sfn`); nothing was changed"
    )]
    OtherStore { device: String, role: &'static str },
    #[error(
        "{device} is an outdated copy of this store's `{role}`: link the current one (`ln -sfn`); nothing was changed"
    )]
    Outdated { device: String, role: &'static str },
    #[error("the store has a device `{0}`, but its folder has no link to it: add that with `ln -s`")]
    NoLink(&'static str),
    #[error("the store's folder has a link `{0}`, but the store has no such device: remove the link")]
    UnknownLink(&'static str),
    #[error("{device} has shrunk from {was} to {size} bytes: give it its size back; nothing was changed")]
    Shrunk { device: String, was: u64, size: u64 },
    #[error("{device} cannot be used")]
    Io { device: String, source: io::Error },
}

impl DeviceError {
    pub(crate) fn new(path: &Path, source: io::Error) -> Self {
        let device = path.display().to_string();
        match source.kind() {
            ErrorKind::NotFound => Self::Missing(device),
            _ if matches!(source.raw_os_error(), Some(libc::ENXIO | libc::ENODEV)) => Self::Missing(device),
            _ => Self::Io { device, source },
        }
    }
}

/// The minimum size of each device.
pub const SIZE_MIN: u64 = 64 << 20;
/// The maximum size of the log.
const LOG_MAX: u64 = 384 << 20;

/// The devices of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DevicePaths {
    pub block: PathBuf,
    /// A faster device for the log.
    pub wal: Option<PathBuf>,
    /// A faster device for metadata, and for the log unless `wal` is there.
    pub db: Option<PathBuf>,
}

impl DevicePaths {
    fn all(&self) -> impl Iterator<Item = (Role, &Path)> {
        let others = [(Role::Wal, &self.wal), (Role::Db, &self.db)];
        let others = others.into_iter().filter_map(|(role, path)| Some((role, path.as_deref()?)));
        std::iter::once((Role::Block, self.block.as_path())).chain(others)
    }
}

/// The devices of a store, with their names for messages.
#[derive(Debug, Clone)]
pub struct Disks(pub Vec<(Role, String, Arc<dyn BlockDevice>)>);

impl Disks {
    fn open<'a>(paths: impl IntoIterator<Item = (Role, &'a Path)>, access: Access) -> Result<Self, DeviceError> {
        let open = |(role, path): (Role, &Path)| {
            let device: Arc<dyn BlockDevice> = Arc::new(FileDevice::open_disk(path, access)?);
            Ok((role, path.display().to_string(), device))
        };
        Ok(Self(paths.into_iter().map(open).collect::<Result<_, _>>()?))
    }

    fn get(&self, role: Role) -> Option<&Arc<dyn BlockDevice>> {
        self.0.iter().find(|(r, ..)| *r == role).map(|(.., device)| device)
    }

    fn name(&self, role: Role) -> String {
        self.0.iter().find(|(r, ..)| *r == role).map(|(_, name, _)| name.clone()).unwrap_or_default()
    }

    fn block(&self) -> Arc<dyn BlockDevice> {
        self.get(Role::Block).expect("each store has one").clone()
    }

    /// The device that has the log.
    fn log(&self) -> &Arc<dyn BlockDevice> {
        let log = Role::Wal;
        self.get(log).or_else(|| self.get(Role::Db)).or_else(|| self.get(Role::Block)).expect("each store has one")
    }

    /// Refuses devices that are too small or hold anything, except for what an interrupted attempt to create the same
    /// store left behind on the devices that it had `begun` with.
    fn check_unused(&self, uuid: Uuid, begun: &[Role]) -> Result<(), DeviceError> {
        for (role, name, device) in &self.0 {
            let (device_name, size) = (name.clone(), device.len());
            if size < SIZE_MIN {
                return Err(DeviceError::TooSmall { device: device_name, size });
            }
            let contents =
                contents::of(&**device).map_err(|source| DeviceError::Io { device: name.clone(), source })?;
            match &contents {
                Contents::Nothing => {}
                Contents::DataAtEnd if begun.contains(role) => {}
                Contents::Store(old)
                    if begun.contains(role) && *role != Role::Block && (old.uuid, old.role) == (uuid, *role) => {}
                _ => return Err(DeviceError::Occupied { device: device_name, contents }),
            }
        }
        Ok(())
    }

    /// Creates an empty store. The superblock of the main device is written last.
    pub fn format(
        &self,
        uuid: Uuid,
        ring: u64,
        log_tag: u64,
        created: u64,
        meta: SortedMap<String, String>,
        discard: bool,
    ) -> Result<(), OpenError> {
        let others: Vec<Role> = self.0.iter().map(|(role, ..)| *role).filter(|role| *role != Role::Block).collect();
        let label = |role: Role, device: &dyn BlockDevice| {
            let superblock =
                Superblock { uuid, size: device.len(), wal_ring: ring, log_tag: Some(log_tag), meta: meta.clone() };
            Label {
                superblock,
                role,
                created,
                written: 0,
                generation: 0,
                others: others.clone(),
                kv: KvSpace::default(),
                has_signature: true,
            }
        };
        if discard {
            self.0.iter().for_each(|(.., device)| discard::all(&**device));
        }
        // What an earlier store with the same UUID logged must not be replayed.
        segments::fill_with_zeros(&**self.log(), LOG_AT, ring)?;
        self.log().sync()?;
        for (role, _, device) in self.0.iter().filter(|(role, ..)| *role != Role::Block) {
            label(*role, &**device).write(&**device)?;
        }
        self.check_distinct()?;
        let block = self.block();
        let mut main = label(Role::Block, &*block);
        main.kv.segment = segments::segment_blocks(block.len());
        let db_label = self.get(Role::Db).map(|device| (device.clone(), label(Role::Db, &**device)));
        let db = db_label.as_ref().map(|(device, label)| (device.clone(), label));
        let segments = Arc::new(Segments::new(block.clone(), db, main, false)?);
        let mut free = Allocator::new(block.len() / BLOCK);
        claim(&mut free, segments.reserved())?;
        segments.share(SharedAllocator::new(free));
        drop(kv::open(segments.clone(), 0)?);
        Ok(segments.complete()?)
    }

    /// Once all devices but the main one have their superblocks: refuses two paths that lead to one disk, and erases the
    /// superblocks again then.
    fn check_distinct(&self) -> Result<(), OpenError> {
        let has_other = |role, device| label::read_from_disk(device).is_some_and(|label| label.role != role);
        let Some((_, name, _)) = self.0.iter().find(|(role, _, device)| has_other(*role, &**device)) else {
            return Ok(());
        };
        for (.., device) in &self.0 {
            label::PLACES.into_iter().try_for_each(|place| segments::fill_with_zeros(&**device, place, label::AREA))?;
            device.sync()?;
        }
        Err(DeviceError::NamedTwice(name.clone()).into())
    }

    /// Reads a device's superblock, and checks that it is the one that the store needs.
    fn label(&self, role: Role, main: Option<&Label>) -> Result<Label, SuperblockError> {
        let found = self.0.iter().find(|(r, ..)| *r == role);
        let (_, name, device) = found.ok_or(DeviceError::NoLink(role.link()))?;
        let other = |contents| DeviceError::OtherContents { device: name.clone(), contents, role: role.link() };
        let is_ours = |label: &Label| {
            main.is_none_or(|main| (main.created, main.superblock.uuid) == (label.created, label.superblock.uuid))
        };
        let found = label::read(&**device).map_err(|e| match e {
            SuperblockError::Damaged(_) => other(Contents::DamagedStore(e.to_string())).into(),
            // Otherwise the main device would get the blame.
            SuperblockError::Io(source) if role != Role::Block => {
                DeviceError::Io { device: name.clone(), source }.into()
            }
            e => e,
        });
        let label = match found? {
            Found::Label(label)
                if label.role == role && is_ours(&label) && contents::reused_for(&**device).is_none() =>
            {
                *label
            }
            Found::Label(label)
                if label.role == role
                    && !is_ours(&label)
                    && main.is_some_and(|main| main.superblock.uuid == label.superblock.uuid) =>
            {
                return Err(DeviceError::OtherStore { device: name.clone(), role: role.link() }.into());
            }
            _ => return Err(other(contents::of(&**device)?).into()),
        };
        let (was, size) = (label.superblock.size, device.len());
        if size < was {
            return Err(DeviceError::Shrunk { device: name.clone(), was, size }.into());
        }
        Ok(label)
    }

    /// Opens a store that [`Self::format`] created.
    pub fn devices(&self) -> Result<(Devices, Superblock), OpenError> {
        let main = self.label(Role::Block, None)?;
        if let Some((role, ..)) = self.0.iter().find(|(role, ..)| *role != Role::Block && !main.others.contains(role)) {
            return Err(DeviceError::UnknownLink(role.link()).into());
        }
        let mut db = None;
        for role in &main.others {
            let label = self.label(*role, Some(&main))?;
            if let Some(which) = outdated(main.generation, label.generation) {
                let role = if which == Outdated::Main { Role::Block } else { *role };
                return Err(DeviceError::Outdated { device: self.name(role), role: role.link() }.into());
            }
            if *role == Role::Db {
                db = self.get(Role::Db).cloned().zip(Some(label));
            }
        }
        let (superblock, block) = (main.superblock.clone(), self.block());
        let db = db.as_ref().map(|(device, label)| (device.clone(), label));
        let wal_space = |wal: &dyn BlockDevice| DeviceSpace { size: wal.len(), used: LOG_AT + superblock.wal_ring };
        let wal = self.get(Role::Wal).map(|wal| (wal.clone(), wal_space(&**wal)));
        let segments = Arc::new(Segments::new(block.clone(), db, main, true)?.with_wal(wal));
        if !label::copies_agree(&*block) {
            segments.mark_changed();
        }
        let devices = Devices {
            block,
            wal: Arc::new(log::LogDevice::new(self.log().clone(), LOG_AT, superblock.wal_ring)),
            kv: segments.clone(),
            volume: Volume::new(None),
            layout: Layout::Raw(segments),
        };
        Ok((devices, superblock))
    }

    /// Lets a store use all of its devices after they became larger. Returns the size of the main one.
    pub fn grow(&self) -> Result<u64, OpenError> {
        let (devices, superblock) = self.devices()?;
        // The log keeps its size, so its device may get its old one back.
        if let Some(device) = self.get(Role::Db) {
            let mut label = self.label(Role::Db, None)?;
            if label.superblock.size < device.len() {
                label.superblock.size = device.len();
                label.written += 1;
                label.write(&**device)?;
            }
        }
        let size = self.block().len();
        if let Layout::Raw(segments) = &devices.layout
            && size > superblock.size
        {
            segments.relabel(|label| label.superblock.size = size)?;
        }
        Ok(size)
    }
}

/// Keeps clients' data out of the blocks in which other programs look for signatures. Those that have some already are
/// left to a later call.
pub fn claim_probed_blocks(free: &mut Allocator) {
    let claimed = contents::PROBED.into_iter().filter(|at| free.claim(at / BLOCK)).count() as u64;
    free.set_reserved(|reserved| reserved + claimed);
}

/// Whether the store in a folder is on a raw device. One in files may have a link to its `block`, too.
pub fn is_linked(dir: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    let link = fs::symlink_metadata(dir.join(Role::Block.link())).map(|meta| meta.file_type());
    let is_in_files = || ["superblock", "kv"].iter().all(|name| dir.join(name).symlink_metadata().is_ok());
    link.is_ok_and(|kind| kind.is_symlink() || kind.is_block_device()) && !is_in_files()
}

/// The devices that are linked in a folder.
fn linked(dir: &Path) -> Vec<(Role, PathBuf)> {
    let links = Role::ALL.map(|role| (role, dir.join(role.link())));
    let is_there = |(_, link): &(Role, PathBuf)| fs::symlink_metadata(link).is_ok();
    // Messages name the device.
    let target = |(role, link): (Role, PathBuf)| (role, target_of(dir, link));
    links.into_iter().filter(is_there).map(target).collect()
}

fn target_of(dir: &Path, link: PathBuf) -> PathBuf {
    fs::read_link(&link).map_or(link, |target| dir.join(target))
}

/// Refuses a path that is about to be replaced by a link, which would then lead to itself.
fn check_is_no_own_link(dir: &Path, path: &Path) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    let identity = |path: &Path| fs::symlink_metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    if identity(path).is_some() && Role::ALL.iter().any(|role| identity(&dir.join(role.link())) == identity(path)) {
        let text = format!("{} is where the link to a device will be: name the device itself", path.display());
        return Err(io::Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(())
}

fn open_linked(dir: &Path, access: Access) -> Result<Disks, OpenError> {
    let linked = linked(dir);
    Ok(Disks::open(linked.iter().map(|(role, path)| (*role, path.as_path())), access)?)
}

/// The superblock of the device that is linked in a folder, which may be in use.
pub fn read_superblock(dir: &Path) -> Result<Superblock, SuperblockError> {
    let path = target_of(dir, dir.join(Role::Block.link()));
    let device = FileDevice::read_only(&path, disk::open_for_reading(&path)?)?;
    let disks = Disks(vec![(Role::Block, path.display().to_string(), Arc::new(device))]);
    disks.label(Role::Block, None).map(|label| label.superblock)
}

/// Restores superblocks at the beginning of devices from their copies, if nothing that is known has taken their place.
/// Returns what was done.
pub fn restore_superblock(dir: &Path, dry_run: bool) -> Result<Option<String>, OpenError> {
    let (mut stores, mut overwritten) = (Vec::new(), Vec::new());
    for (role, name, device) in open_linked(dir, Access::Write)?.0 {
        match contents::of(&*device)? {
            Contents::Store(found) => stores.push(found),
            Contents::OverwrittenStore(found) => overwritten.push((role, name, device, found)),
            _ => {}
        }
    }
    // A wrong link may lead to a disk that another store had once, and that is used otherwise now.
    let named: Option<Uuid> = fs::read_to_string(dir.join("uuid")).ok().and_then(|text| text.trim().parse().ok());
    let mut all = stores.iter().chain(overwritten.iter().map(|(.., found)| found));
    let ours = all.find(|of| named.is_none_or(|uuid| uuid == of.uuid)).map(|of| (of.uuid, of.created));
    let foreign = overwritten.iter().find(|(role, .., of)| of.role != *role || Some((of.uuid, of.created)) != ours);
    if let Some((role, name, ..)) = foreign {
        let contents = Contents::Unknown("remains of another store");
        return Err(DeviceError::OtherContents { device: name.clone(), contents, role: role.link() }.into());
    }
    let mut names = Vec::new();
    for (_, name, device, _) in overwritten {
        if let Found::Overwritten(mut label) = label::read(&*device)?
            && !dry_run
        {
            label.written += 1;
            label.write(&*device)?;
        }
        names.push(name);
    }
    let line = || format!("the superblock of {} was overwritten; there is a copy", names.join(" and "));
    Ok((!names.is_empty()).then(line))
}

/// Opens the devices of the store in a folder.
pub fn open(dir: &Path, access: Access) -> Result<Devices, OpenError> {
    let disks = open_linked(dir, access)?;
    let (devices, _) = disks.devices()?;
    Ok(devices)
}

/// Lets the store in a folder use all of its devices.
pub fn grow(dir: &Path) -> Result<u64, OpenError> {
    open_linked(dir, Access::Write)?.grow()
}

/// Creates a store on these devices, and links to them in `dir`, which must be locked.
pub fn mkfs(
    dir: &Path,
    uuid: Uuid,
    paths: &DevicePaths,
    meta: SortedMap<String, String>,
    discard: bool,
) -> Result<(), OpenError> {
    let real = |path: &Path| path.canonicalize().ok();
    for (i, (_, path)) in paths.all().enumerate() {
        check_is_no_own_link(dir, path)?;
        if real(path).is_some() && paths.all().take(i).any(|(_, earlier)| real(earlier) == real(path)) {
            return Err(DeviceError::NamedTwice(path.display().to_string()).into());
        }
    }
    let disks = Disks::open(paths.all(), Access::Write)?;
    // The superblock of the main device is written last. If that device is only missing, the others hold data.
    let main = linked(dir).into_iter().find(|(role, _)| *role == Role::Block);
    let was_interrupted = main.is_some_and(|(_, path)| contents(&path).is_ok_and(|found| found.may_be_unfinished()));
    let begun = paths.all().filter(|(role, path)| was_interrupted && real(path) == real(&dir.join(role.link())));
    disks.check_unused(uuid, &begun.map(|(role, _)| role).collect::<Vec<_>>())?;
    if let Some((_, path)) = paths.all().find(|(_, path)| !disk::partitions(path).is_empty()) {
        return Err(DeviceError::Partitioned(path.display().to_string()).into());
    }
    let log_tag = crate::superblock::new_log_tag()?;
    let created = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_nanos() as u64);
    newest::record(dir, uuid, created)?;
    for (role, _) in linked(dir) {
        fs::remove_file(dir.join(role.link()))?;
    }
    // First the links, so that a store is always found through its folder.
    for (role, path) in paths.all() {
        std::os::unix::fs::symlink(std::path::absolute(path)?, dir.join(role.link()))?;
    }
    fs::File::open(dir)?.sync_all()?;
    let log_space = disks.log().len() - LOG_AT;
    let ring = match (&paths.wal, &paths.db) {
        (Some(_), _) => log_space.min(LOG_MAX),
        (None, Some(_)) => (log_space / 4).min(LOG_MAX),
        (None, None) => Geometry::new(uuid, disks.block().len()).wal_ring,
    };
    disks.format(uuid, ring / BLOCK * BLOCK, log_tag, created, meta, discard)
}
