//! The public interface of a store.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use os::{PoolCompression, Transaction};
use sorted::SortedMap;
use types::{KnownCrcs, Uuid};

use crate::alloc::BLOCKS_MAX;
use crate::commit::{Committer, log_bytes};
use crate::convert::{convert, sync_conversion};
use crate::data_label;
use crate::defragment::{MOVES_QUEUED_MAX, Scattered};
use crate::device::{Access, Devices, Layout, is_full};
use crate::durable;
use crate::growth::{self, Growth};
use crate::holes::{self, SpareBlocks};
use crate::kv::{self, KvError, Table};
use crate::onode::BLOCK;
use crate::overlay::Layers;
use crate::priority;
use crate::raw::{self, DeviceError, DevicePaths, SharedAllocator};
use crate::reader::Reader;
use crate::record::{Meta, Record};
use crate::recover::{Claimed, check_blocks, find_blocks, open_existing, read_colls, recover_with};
use crate::scratch;
use crate::stage::{Changes, Effort, OldData, Stage, SubmitError, Task};
use crate::state::{FreezePoint, Options, Shared, State, reserve};
use crate::superblock::{self, Superblock, SuperblockError};
use crate::tree;
use crate::wal::{LogDamage, WalError};

/// How long closing a store may take to tell its device which space is free.
const DISCARDS_AT_CLOSE: Duration = Duration::from_secs(2);

/// What a store with threads reports to its owner, in order, from one of its threads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreEvent {
    /// These transactions, and all submitted before them, are on stable storage.
    Committed(Vec<u64>),
    /// A write or a sync failed. Nothing more will commit.
    Failed(String),
}

/// The main function of one of the store's threads.
type Work = dyn Fn(&Committer) -> Result<(), String> + Send;

/// The damage in spite of which a store is opened.
#[derive(Clone, Copy)]
struct Tolerated {
    log: LogDamage,
    /// Reads as few rows as possible. Only for a store whose writes stay in memory.
    metadata: bool,
}

impl Tolerated {
    const NOTHING: Self = Self { log: LogDamage::Refused, metadata: false };
}

/// Why a store did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Superblock(#[from] SuperblockError),
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("a device cannot be opened: {0}")]
    Io(std::io::Error),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error("block {block} belongs to two objects, or is beyond the end of the disk ({owner})")]
    BadBlock { block: u64, owner: String },
    #[error(
        "more or fewer objects share blocks {first} to {last} than is recorded: `spirula store repair` counts them"
    )]
    Miscounted { first: u64, last: u64 },
    #[error("more or fewer objects share chunks of number {0} than is recorded: `spirula store repair` counts them")]
    MiscountedChunks(u64),
    #[error("blocks beyond the end of the disk are in use: it was larger before")]
    BlocksBeyondEnd,
    #[error("row {0} is malformed")]
    BadRow(String),
    #[error("`{0}` is empty: it was truncated after the store was created, and its data is lost")]
    EmptyFile(&'static str),
    #[error("`block` belongs to another store (uuid {0}): put this store's own file back; nothing was changed")]
    ForeignData(Uuid),
    #[error("`wal` has {len} bytes, but had at least {mark} at the last checkpoint: its end was cut off")]
    TruncatedLog { len: u64, mark: u64 },
    #[error("there is already a store in this folder")]
    Exists,
    #[error("`superblock` is missing, although the store has been used: nothing was changed")]
    MissingSuperblock,
    #[error("recovery failed: {0}")]
    Recovery(String),
}

/// Not as its source, or a chain of errors would show it twice.
impl From<std::io::Error> for OpenError {
    fn from(e: std::io::Error) -> Self {
        Self::Io(e)
    }
}

/// A write or a sync failed. Whether transactions submitted since the last commit are durable is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StoreFailed(pub String);

/// The parameters of a new store.
#[derive(Debug, Clone)]
pub struct Geometry {
    pub uuid: Uuid,
    /// Maximum size of data, log and metadata together.
    pub size: u64,
    /// Maximum size of the log.
    pub wal_ring: u64,
}

impl Geometry {
    pub fn new(uuid: Uuid, size: u64) -> Self {
        Self { uuid, size, wal_ring: (128 << 20).min(size / 16).next_multiple_of(4096) }
    }
}

/// An open store. Dropping it commits everything submitted but makes no checkpoint, so the next open replays the log.
/// See also [`Store::close`].
#[derive(Debug)]
pub struct Store {
    committer: Arc<Committer>,
    pub(crate) reader: Reader,
    threads: Vec<JoinHandle<()>>,
    /// Empty, for the next transaction.
    spare_changes: Mutex<Option<Box<Changes>>>,
    uuid: Uuid,
    meta: SortedMap<String, String>,
    growth: Option<Growth>,
    _lock: Option<File>,
}

/// Whether the files in a folder cannot be from an interrupted `mkfs`, which creates the log before it extends the others, and
/// leaves it empty.
fn has_been_used(dir: &Path) -> std::io::Result<bool> {
    let len = |name: &str| match fs::metadata(dir.join(name)) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(|file| Some(file.len())),
    };
    Ok(len("wal")?.or(len("block")?.max(len("kv")?)).is_some_and(|len| len > 0))
}

impl Store {
    /// Creates a store in `dir`, which may exist. `meta` can be read back with [`Store::meta`].
    ///
    /// # Errors
    /// [`OpenError::Exists`] if there is one; it is not changed.
    pub fn mkfs(dir: &Path, geometry: &Geometry, meta: SortedMap<String, String>) -> Result<(), OpenError> {
        durable::create_dir_all(dir)?;
        let _lock = superblock::lock(dir)?;
        if dir.join("superblock").exists() || raw::is_linked(dir) {
            return Err(OpenError::Exists);
        }
        if has_been_used(dir)? {
            return Err(OpenError::MissingSuperblock);
        }
        // Files of an interrupted attempt.
        for name in ["block", "kv", "wal"] {
            match fs::remove_file(dir.join(name)) {
                Err(e) if e.kind() != ErrorKind::NotFound => return Err(e.into()),
                _ => {}
            }
        }
        let devices = Devices::open_files(dir, Access::Create)?;
        durable::sync_parent(&dir.join("wal"))?;
        devices.block.set_len(geometry.size)?;
        data_label::write(&*devices.block, geometry.uuid)?;
        devices.block.sync()?;
        kv::open(devices.kv.clone(), 0)?;
        let Geometry { uuid, size, wal_ring } = *geometry;
        let log_tag = Some(superblock::new_log_tag()?);
        Ok(Superblock { uuid, size, wal_ring, log_tag, meta }.write(dir)?)
    }

    /// Creates a store on raw devices. `dir`, which may exist, gets links to them. With `discard`, all their space is
    /// discarded first.
    ///
    /// # Errors
    /// A device is in use, too small, or holds something; nothing is changed then.
    pub fn mkfs_on(
        devices: &DevicePaths,
        dir: &Path,
        uuid: Uuid,
        meta: SortedMap<String, String>,
        discard: bool,
    ) -> Result<(), OpenError> {
        durable::create_dir_all(dir)?;
        let _lock = superblock::lock(dir)?;
        if dir.join("superblock").exists() || raw::is_linked(dir) && Superblock::read(dir).is_ok() {
            return Err(OpenError::Exists);
        }
        raw::mkfs(dir, uuid, devices, meta, discard)
    }

    /// Raises the maximum size of the store in `dir`, which must not be in use. A store cannot shrink, since its data
    /// may lie anywhere. On raw devices, the store gets all of their space, whatever `size` is. On a full file system it keeps
    /// its size, so that it can still be opened to delete data; also if no file can be that large. Returns the size.
    ///
    /// # Errors
    /// If there is no store, or it cannot be changed.
    pub fn grow(dir: &Path, size: u64) -> Result<u64, OpenError> {
        let _lock = superblock::lock(dir)?;
        if raw::is_linked(dir) {
            return raw::grow(dir);
        }
        let superblock = Superblock::read(dir)?;
        if superblock.size >= size {
            return Ok(superblock.size);
        }
        let devices = open_existing(dir, &superblock, Access::Write)?;
        match growth::enlarge_files(dir, &*devices.block, superblock, size) {
            Err(e) if is_full(&e) => {
                tracing::warn!("{}: the store cannot grow until a later start: {e}", dir.display());
                Ok(Superblock::read(dir)?.size)
            }
            Err(e) if e.kind() == ErrorKind::FileTooLarge => {
                tracing::warn!(
                    "{}: the store keeps its size: its file system allows no file of {size} bytes",
                    dir.display()
                );
                Ok(Superblock::read(dir)?.size)
            }
            size => Ok(size?),
        }
    }

    /// Opens a store with its own threads, which call `on_event`.
    ///
    /// # Errors
    /// Any [`OpenError`]. At most the log was replayed.
    pub fn open(
        dir: &Path,
        options: Options,
        on_event: impl Fn(StoreEvent) + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let mut store = Self::open_unthreaded(dir, options)?;
        let on_event = Arc::new(on_event);
        let commit_event = on_event.clone();
        let report = move |c: crate::commit::Committed| commit_event(StoreEvent::Committed(c.tokens));
        let spawn = |name: &str, run: Box<Work>| {
            let (committer, on_event) = (store.committer.clone(), on_event.clone());
            std::thread::Builder::new().name(name.into()).spawn({
                let name = name.to_owned();
                move || {
                    let ended = catch_unwind(AssertUnwindSafe(|| run(&committer)));
                    // Without a report, a panic would look like a slow disk.
                    let ended = ended.unwrap_or_else(|_| Err(committer.fail(&format!("thread {name}"), "it panicked")));
                    if let Err(why) = ended {
                        on_event(StoreEvent::Failed(why));
                    }
                }
            })
        };
        let threads = [
            spawn(
                "store-commit",
                Box::new(move |c| {
                    priority::raise();
                    c.commit_loop(&mut |done| report(done))
                }),
            )?,
            spawn("store-data", Box::new(Committer::data_loop))?,
            spawn("store-ckpt", Box::new(Committer::checkpoint_loop))?,
        ];
        store.threads.extend(threads);
        if store.reader.shared.options.discard {
            store.threads.push(spawn("store-discard", Box::new(Committer::discard_loop))?);
        }
        store.reader.shared.devices.volume.set_waits_for_space(true);
        Ok(store)
    }

    /// Opens a store without threads: [`Store::commit_step`] commits.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_unthreaded(dir: &Path, options: Options) -> Result<Self, OpenError> {
        let lock = superblock::lock(dir)?;
        // The store may just have been copied here, or a process that was killed may have renamed a file without syncing
        // that. If a file had its old contents again after a power failure, later transactions would be lost.
        durable::sync_folder(dir)?;
        let superblock = Superblock::read(dir)?;
        if !raw::is_linked(dir)
            && let Err(error) = convert(dir, &open_existing(dir, &superblock, Access::Write)?, &superblock)
        {
            // The store is as it was. What is wrong with it, if anything, is found when it is opened.
            tracing::warn!("{}: its metadata stays in the old format: {error}", dir.display());
        }
        // The same holds for the converted file.
        sync_conversion(dir)?;
        let devices = open_existing(dir, &superblock, Access::Write)?;
        let mut store = Self::open_devices(devices, options, &dir.display().to_string(), &superblock)?;
        if !raw::is_linked(dir) {
            store.check_upgraded(superblock.upgrade(dir));
            store.growth = store.reader.shared.options.grows.then(|| Growth::new(dir, superblock));
        }
        crate::cow::warn_if_on(dir);
        store._lock = Some(lock);
        Ok(store)
    }

    /// Takes the result of raising the format in the superblock. Without that, older programs refuse shared blocks as damage
    /// instead of the format. So a full disk is no reason to keep the store closed.
    fn check_upgraded(&self, upgraded: std::io::Result<()>) {
        if let Err(error) = upgraded {
            tracing::warn!(
                "{}: its superblock could not be updated, so nothing is compressed until the next start: {error}",
                self.reader.shared.disk
            );
            self.reader.shared.packer.forbid();
        }
    }

    /// Opens a store without changing it: writes, including the replay of the log, stay in memory and are discarded. Damaged
    /// metadata fails only the reads that need it.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_read_only(dir: &Path, options: Options) -> Result<Self, OpenError> {
        Self::open_in_memory(dir, options, LogDamage::Refused)
    }

    /// As [`Store::open_read_only`], but without the transactions from a damaged batch of the log on.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_before_damage(dir: &Path, options: Options) -> Result<Self, OpenError> {
        Self::open_in_memory(dir, options, LogDamage::EndsLog)
    }

    fn open_in_memory(dir: &Path, options: Options, damage: LogDamage) -> Result<Self, OpenError> {
        let superblock = Superblock::read(dir)?;
        let lock = superblock::lock(dir)?;
        let on_disk = open_existing(dir, &superblock, Access::Read)?;
        let open = |metadata| {
            let devices = scratch::over(&on_disk);
            tree::forget_damage(&*devices.kv)?;
            let tolerated = Tolerated { log: damage, metadata };
            Self::open_with(devices, options.clone(), &dir.display().to_string(), &superblock, tolerated)
        };
        let mut store = match open(false) {
            Err(OpenError::Kv(_)) => open(true),
            opened => opened,
        }?;
        store._lock = Some(lock);
        Ok(store)
    }

    /// Opens a store without threads on the given devices. If they are empty, so is the store.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_devices(
        devices: Devices,
        options: Options,
        disk: &str,
        superblock: &Superblock,
    ) -> Result<Self, OpenError> {
        let store = Self::open_with(devices, options, disk, superblock, Tolerated::NOTHING)?;
        if let Layout::Raw(segments) = &store.reader.shared.devices.layout {
            raw::generation::raise(segments)?;
        }
        Ok(store)
    }

    fn open_with(
        devices: Devices,
        options: Options,
        disk: &str,
        superblock: &Superblock,
        tolerated: Tolerated,
    ) -> Result<Self, OpenError> {
        devices.volume.configure(options.share.clone(), 2 * reserve(superblock.size));
        let base = kv::open_verified(devices.kv.clone(), options.kv_cache_bytes)?;
        if tolerated.metadata {
            base.stop_reading_old_rows();
        }
        let wal = recover_with(&devices, &*base, superblock, tolerated.log)?;
        let mark = base.mark()?;
        let mut layers = Layers::over(base);
        let found = find_blocks(&devices, &layers, superblock.size)?;
        // If old rows are not read, those of deleted objects stay.
        if cfg!(debug_assertions) && !tolerated.metadata {
            check_blocks(&found, &layers, superblock.size)?;
        }
        let Claimed { mut alloc, present, space } = found;
        let unowned = alloc.used() - 1 - space.blocks();
        match devices.layout.is_raw() {
            true => alloc.mark_written(devices.block.allocated() / BLOCK),
            false => holes::find(&*devices.block, &mut alloc),
        }
        raw::claim(&mut alloc, devices.layout.reserved())?;
        if devices.layout.is_raw() {
            raw::claim_probed_blocks(&mut alloc);
            alloc.prefer_runs_at_end();
        }
        let alloc = SharedAllocator::new(alloc);
        if let Layout::Raw(segments) = &devices.layout {
            segments.share(alloc.clone());
            if options.discard {
                segments.enable_discards();
            }
        } else if let Layout::Files = devices.layout {
            devices.volume.set_spare(Some(SpareBlocks::new(&devices.block, alloc.clone())));
        }
        layers.present = present;
        layers.base_ids = mark.next_id;
        let state = State {
            alloc,
            may_share_blocks: tolerated.metadata || layers.base.may_have_rows(kv::Table::Shared)?,
            colls: read_colls(&layers)?,
            layers,
            backlog: Arc::default(),
            next_id: mark.next_id,
            next_txn: wal.next_txn(),
            pending_free: 0,
            unowned,
            space,
            active_log_bytes: 0,
            replaced_by_large: 0,
            freeze_point: FreezePoint::new(superblock.short_uuid()),
        };
        // Space beyond the largest block number can never be used, so it must not be reported as free.
        let (size, ring) = (superblock.size.min(BLOCKS_MAX * BLOCK), superblock.wal_ring);
        devices.volume.refill();
        let shared = Arc::new(Shared::new(devices, options, disk.to_owned(), size, ring, state));
        shared.check_for_snapshots();
        Ok(Self {
            committer: Arc::new(Committer::new(shared.clone(), wal)),
            reader: Reader { shared },
            threads: Vec::new(),
            spare_changes: Mutex::default(),
            uuid: superblock.uuid,
            meta: superblock.meta.clone(),
            growth: None,
            _lock: None,
        })
    }

    /// The maximum size, if the file system has that much space.
    pub fn size(&self) -> u64 {
        self.reader.shared.size()
    }

    /// Whether small writes now go into the gaps between used blocks. For tests that must reach that state.
    pub fn fills_gaps(&self) -> bool {
        self.reader.shared.read_state().alloc.lock().fills_gaps()
    }

    pub fn uuid(&self) -> Uuid {
        self.uuid
    }

    /// The metadata given to [`Store::mkfs`].
    pub fn meta(&self) -> &SortedMap<String, String> {
        &self.meta
    }

    /// Applies a transaction. Reads see it from now on. `token` is reported once it is durable, in the order of
    /// submission, so only one thread at a time may submit.
    ///
    /// # Errors
    /// Nothing of a refused transaction is visible.
    pub fn submit(&self, token: u64, txn: &Transaction) -> Result<(), SubmitError> {
        self.submit_held(token, txn, &KnownCrcs::NONE)?;
        self.release();
        Ok(())
    }

    /// Sets which pools' data is compressed from now on. What is stored stays as it is.
    pub fn set_compression(&self, pools: PoolCompression) {
        self.reader.shared.packer.set(pools);
    }

    /// Says whether the machine's processors are fully used. If so, large writes stay out of the page cache, since filling
    /// it takes CPU time.
    pub fn set_short_of_cpu(&self, is_short: bool) {
        self.reader.shared.is_short_of_cpu.store(is_short, Ordering::Relaxed);
    }

    /// Sets the memory for all caches and the map of used blocks together, in place of those in [`Options`].
    pub fn set_cache_bytes(&self, bytes: usize) {
        self.reader.shared.set_cache_bytes(bytes);
    }

    /// Begins to merge all metadata, which frees the space of removed and replaced rows. [`os::ObjectRead::is_compacting`]
    /// tells when that is over.
    pub fn compact(&self) {
        self.committer.request_compaction();
    }

    /// As [`Store::submit`], but the transaction is only committed after the next [`Store::release`], so that several
    /// transactions share a sync. Blocks whose checksums are `known` are not summed again.
    ///
    /// # Errors
    /// As [`Store::submit`].
    pub fn submit_held(&self, token: u64, txn: &Transaction, known: &KnownCrcs) -> Result<(), SubmitError> {
        let packed = self.reader.shared.pack(txn);
        let shared = &self.reader.shared;
        if let Some(growth) = &self.growth {
            growth.make_room(shared, txn);
        }
        let reclaim =
            |gives_up| self.committer.reclaim(!self.threads.is_empty(), gives_up).map_err(SubmitError::Failed);
        // That may take for ever, and the caller has reads to serve.
        let is_stuck: &dyn Fn() -> bool = &|| shared.waits_for_space();
        let is_short = || shared.needs_quarantined_space(|| txn.data_len() as u64);
        if (shared.is_checkpoint_urgent() || is_short()) && !is_stuck() {
            reclaim(is_stuck)?;
            self.await_merges(&|| shared.is_merge_urgent())?;
        }
        match self.try_submit(Some(token), Task::Apply(txn, &packed, known, Effort::Full)) {
            Err(SubmitError::NoSpace { .. }) => (),
            other => return other,
        }
        // If there is nothing to reclaim, a checkpoint may have done so since the attempt.
        let (state, is_raw) = (shared.read_state(), shared.devices.layout.is_raw());
        // On a raw device, rows that wait for a checkpoint count with more than they will take.
        let may_gain = state.pending_free > 0 || is_raw && state.layers.checkpoint_bytes() > 0;
        drop(state);
        if may_gain {
            reclaim(&|| false)?;
        }
        let used = || shared.read_state().alloc.lock().used();
        let attempt = || self.try_submit(Some(token), Task::Apply(txn, &packed, known, Effort::Least));
        loop {
            let before = used();
            let result = attempt();
            if !is_raw || !matches!(result, Err(SubmitError::NoSpace { .. })) {
                return result;
            }
            // Removed metadata, as of a PG that a tool has deleted, is free only after a merge.
            self.await_merges(&|| used() >= before)?;
            if used() >= before {
                // Rows also fit into the gaps that merges have left.
                return attempt();
            }
        }
    }

    fn await_merges(&self, needed: &dyn Fn() -> bool) -> Result<(), SubmitError> {
        self.committer.await_merges(!self.threads.is_empty(), needed).map_err(SubmitError::Failed)
    }

    /// Stores blocks together that [`Reader::scrub`] has found scattered, and returns whether it did. It does not if they have
    /// changed since, or if the disk is short of space or busy with earlier ones. This counts as submitting, and
    /// [releases](Store::release) all transactions, but no token is reported for it.
    pub fn defragment(&self, scattered: &Scattered) -> bool {
        let shared = &self.reader.shared;
        // Errors are reported to whoever needs the rows, or the store.
        let is_moved = self.committer.queued_without_token() < MOVES_QUEUED_MAX
            && shared.may_move(scattered)
            && self.try_submit(None, Task::Defragment(scattered)).is_ok();
        if is_moved {
            shared.defragmented_bytes.fetch_add(scattered.data.len() as u64, Ordering::Relaxed);
            self.release();
        }
        is_moved
    }

    fn try_submit(&self, token: Option<u64>, task: Task) -> Result<(), SubmitError> {
        let shared = &self.reader.shared;
        if let Some(why) = shared.failed.get() {
            return Err(SubmitError::Failed(why.clone()));
        }
        // Taken out, so that nothing of a transaction remains even after a panic.
        let spare = || self.spare_changes.lock().unwrap_or_else(|p| p.into_inner());
        let mut changes = spare().take().unwrap_or_default();
        let applied = self.apply(token, task, &mut changes);
        match applied {
            Ok(()) => changes.overlay.clear(),
            Err(_) => changes.discard(),
        }
        *spare() = Some(changes);
        applied
    }

    fn apply(&self, token: Option<u64>, task: Task, changes: &mut Changes) -> Result<(), SubmitError> {
        let shared = &self.reader.shared;
        let mut state = shared.write_state();
        let state = &mut *state;
        let mut staged = Stage::run(shared, state, changes, task)?;
        if staged.old_data == OldData::OutOfReach {
            let why = std::io::Error::from_raw_os_error(libc::EIO);
            return Err(SubmitError::Failed(self.committer.fail("no data can be read", why)));
        }
        let meta = changes.encode(state.next_id);
        let meta = match shared.exceeds_half_a_record(meta.len()) {
            true => {
                let spilled = staged.spill_meta(shared, state, &changes.overlay, &meta)?;
                changes.overlay.freed.extend(&spilled.runs);
                Meta::Spilled(spilled)
            }
            false => Meta::Inline(meta),
        };
        shared
            .check_room_for_rows(state, &changes.overlay, || staged.adds_little(task, &changes.overlay))
            .map_err(|(bytes, left)| staged.refuse(state, bytes, left))?;
        let record = Record::new(meta, std::mem::take(&mut staged.logged));
        let pieces = record.pieces.iter().chain(&staged.direct);
        shared.lock_pending().extend(pieces.map(|p| (p.phys, p.clone())));
        staged.fill_caches(shared, changes);
        let changes = &mut changes.overlay;
        let freed: u64 = changes.freed.iter().map(|(_, n)| n).sum();
        state.pending_free += freed;
        if !staged.direct.is_empty() {
            state.replaced_by_large += freed;
        }
        state.space.merge(&changes.space);
        state.may_share_blocks |= changes.rows(Table::Shared).next().is_some();
        state.layers.merge(changes);
        state.colls = staged.colls.unwrap_or_else(|| std::mem::take(&mut state.colls));
        state.next_txn += 1;
        state.active_log_bytes += log_bytes(&record);
        let in_memory = state.layers.active.mem_bytes() as u64;
        let full = state.freeze_point.is_reached(in_memory, shared.options.overlay_bytes as u64)
            || state.freeze_point.is_reached(state.active_log_bytes, shared.freeze_bytes())
            // One at a time: checkpoints may be slower than the writes.
            || state.replaced_by_large >= Shared::blocks_worth_a_checkpoint(state) && state.layers.frozen.is_empty();
        // First, so that whoever commits the transaction finds the checkpoint that it makes possible.
        if full {
            state.freeze();
        }
        // What is queued gets committed, even after a panic.
        state.check();
        // Queued under the lock, so that transactions are logged in the order of their numbers.
        self.committer.enqueue(token, record, staged.direct, staged.old_data == OldData::Damaged);
        Ok(())
    }

    /// Allows all submitted transactions to be committed.
    pub fn release(&self) {
        self.committer.release();
    }

    /// Commits everything submitted, for stores without threads; returns the tokens in order.
    ///
    /// # Errors
    /// The store has failed. Whether the transactions of this step are durable is unknown.
    pub fn commit_step(&self) -> Result<Vec<u64>, StoreFailed> {
        self.committer.idle_step().map_err(StoreFailed)?;
        self.committer.step().map(|c| c.tokens).map_err(StoreFailed)
    }

    /// A handle for reads from other threads.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Commits and checkpoints everything, so that the next open has nothing to replay.
    ///
    /// # Errors
    /// The store has failed; transactions reported as committed are durable nevertheless.
    pub fn close(mut self) -> Result<(), StoreFailed> {
        self.flush_all()?;
        // What is not discarded now stays so until it is used again or trimmed, but nobody should wait for it.
        let give_up = Instant::now() + DISCARDS_AT_CLOSE;
        self.reader.shared.discard_all(&|| Instant::now() > give_up);
        Ok(())
    }

    /// Closes the store, and tells its main device about all free space, also what an earlier run had no time for. Returns how
    /// many bytes that is; `None` if the store is in files, or the device cannot discard.
    ///
    /// # Errors
    /// The store or the device has failed.
    pub fn trim(mut self) -> Result<Option<u64>, StoreFailed> {
        self.flush_all()?;
        let Layout::Raw(segments) = &self.reader.shared.devices.layout else { return Ok(None) };
        segments.trim().map_err(|e| StoreFailed(format!("discarding free space: {e}")))
    }

    fn flush_all(&mut self) -> Result<(), StoreFailed> {
        self.join();
        self.committer.step().map_err(StoreFailed)?;
        self.committer.flush().map_err(StoreFailed)
    }

    fn join(&mut self) {
        self.reader.shared.devices.volume.set_waits_for_space(false);
        self.committer.stop();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.join();
        // A reader may outlive the lock, and then others use these blocks.
        self.reader.shared.devices.volume.set_spare(None);
    }
}

#[cfg(test)]
mod large_disk_tests;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;
    use os::{Coll, ObjectRead, TxOp};
    use types::{GHObject, HObject};

    use super::*;
    use crate::fsck_devices;
    use crate::sim::SimDisk;

    fn empty_store() -> (SimDisk, Superblock, Store) {
        empty_store_with(Options::default())
    }

    fn empty_store_with(options: Options) -> (SimDisk, Superblock, Store) {
        let superblock = Superblock {
            uuid: Uuid::from_random([3; 16]),
            size: 64 << 20,
            wal_ring: 1 << 20,
            log_tag: None,
            meta: [].into(),
        };
        let disk = SimDisk::new();
        let store = Store::open_devices(disk.devices(), options, "sim", &superblock).unwrap();
        (disk, superblock, store)
    }

    fn object(n: u32) -> GHObject {
        HObject { oid: n.to_string().as_str().into(), ..HObject::default() }.into()
    }

    #[test]
    fn large_writes_stay_out_of_the_page_cache_while_the_processors_are_fully_used() {
        let store = empty_store().2;
        let cached = [true, false].map(|is_short| {
            store.set_short_of_cpu(is_short);
            (0..9).filter(|_| store.reader.shared.choose_cached()).count()
        });
        assert_eq!(cached, [0, 3]);
    }

    #[test]
    fn a_log_that_has_just_gone_round_early_takes_many_writes_when_the_file_system_has_space_again() {
        for low_for in 25..40 {
            let (coll, (disk, space)) = (Coll::Meta, SimDisk::within(1 << 30));
            let superblock = Superblock { size: 1 << 30, wal_ring: 64 << 20, ..empty_store().1 };
            space.set_used_by_others(960 << 20);
            let store = Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
            store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).unwrap();
            let data = Bytes::from(vec![7; 16 << 10]);
            let write = |n: u32| TxOp::Write { coll, oid: object(n % 8), off: 0, data: data.clone(), fadvise: 0 };
            let submit =
                |count| (0..count).for_each(|n| store.submit(0, &Transaction { ops: vec![write(n)] }).unwrap());
            submit(8);
            for _ in 0..low_for {
                submit(35);
                store.committer.commit_next(&mut Vec::new()).unwrap();
            }
            space.set_used_by_others(0);
            submit(256);
            store.commit_step().unwrap_or_else(|e| panic!("low for {low_for} batches: {e}"));
        }
    }

    #[test]
    fn small_writes_share_a_buffer_although_transactions_between_them_are_refused() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let submit = |op| store.submit(0, &Transaction { ops: vec![op] });
        submit(TxOp::MkColl { coll, bits: 0 }).unwrap();
        for n in 0..2 {
            let (data, fadvise) = (Bytes::from(vec![1; 4096]), types::op_flag::FADVISE_DONTNEED);
            submit(TxOp::Write { coll, oid: object(n), off: 0, data, fadvise }).unwrap();
            submit(TxOp::MkColl { coll, bits: 0 }).unwrap_err();
        }
        let at: Vec<_> = store.reader.shared.lock_pending().values().map(|piece| piece.data.as_ptr().addr()).collect();
        assert_eq!(at[0].abs_diff(at[1]), 4096);
    }

    #[test]
    fn nobody_steps_over_objects_again_that_were_removed_in_order() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let submit = |ops| store.submit(0, &Transaction { ops });
        submit(vec![TxOp::MkColl { coll, bits: 0 }]).unwrap();
        submit((0..50).map(|n| TxOp::Touch { coll, oid: object(n) }).collect()).unwrap();
        let mut next = Some(GHObject::min());
        while let Some(from) = next {
            let (page, more) = store.list(coll, &from, 7).unwrap();
            submit(page.into_iter().map(|oid| TxOp::Remove { coll, oid }).collect()).unwrap();
            next = more;
        }
        let (first, end) = crate::key::bounds(coll, 0);
        let known = || store.reader.shared.read_state().layers.scanned().keys(kv::Table::Object, &first, &end);
        assert_eq!(known(), Some(Vec::new()));
        submit(vec![TxOp::Touch { coll, oid: object(7) }]).unwrap();
        assert_matches!(submit(vec![TxOp::RmColl { coll }]), Err(SubmitError::Refused(_)));
        assert_eq!(known().map(|keys| keys.len()), Some(1));
        submit(vec![TxOp::Remove { coll, oid: object(7) }, TxOp::RmColl { coll }]).unwrap();
    }

    #[test]
    fn nobody_steps_over_omap_keys_again_that_were_removed_by_range() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let submit = |ops| store.submit(0, &Transaction { ops }).unwrap();
        let key = |n: u32| denc::ByteStr::from(format!("{n:02}"));
        let keys = (0..50).map(|n| (key(n), bytes::Bytes::new())).collect();
        submit(vec![TxOp::MkColl { coll, bits: 0 }, TxOp::OmapSet { coll, oid: object(0), keys }]);
        for last in [10, 20].map(key) {
            submit(vec![TxOp::OmapRmRange { coll, oid: object(0), first: "".into(), last }]);
        }
        let state = store.reader.shared.read_state();
        let id = store.reader.onode_in(&state, coll, &object(0)).unwrap().unwrap().omap_id;
        let next = state.layers.scanned().skip(kv::Table::Omap, &crate::key::numbered(id, b""));
        assert_eq!(next, Some(crate::key::numbered(id, b"20")));
    }

    #[test]
    fn scans_do_not_read_removed_keys_beyond_their_end_or_behind_a_key_that_stays() {
        let (coll, (disk, _, store)) =
            (Coll::Meta, empty_store_with(Options { kv_cache_bytes: 0, ..Options::default() }));
        let commit = |ops| {
            store.submit(0, &Transaction { ops }).unwrap();
            store.commit_step().unwrap();
            store.committer.flush().unwrap();
        };
        let key = |n: u32| denc::ByteStr::from(format!("{n:05}"));
        // So many others that the removed ones are not worth a merge.
        let keys = (0..20_000).map(|n| (key(n), vec![1; 100].into())).collect();
        commit(vec![TxOp::MkColl { coll, bits: 0 }, TxOp::OmapSet { coll, oid: object(0), keys }]);
        commit(vec![TxOp::OmapRm { coll, oid: object(0), keys: (1..3000).map(key).collect() }]);
        let scan = |before: Option<&[u8]>| {
            disk.kv.empty_page_cache();
            let (rows, _) = store.omap_between(coll, &object(0), None, before, 1).unwrap();
            assert_eq!(rows[0].0, key(0));
            disk.kv.waits()
        };
        let [with_end, first, again] = [Some(&b"00002"[..]), None, None].map(scan);
        assert!(with_end < 15 && first > 50 && again < 15, "{with_end}, {first}, {again}");
    }

    #[test]
    fn a_small_change_does_not_keep_the_large_buffer_that_it_came_in() {
        let (coll, (_, _, store), buffer) = (Coll::Meta, empty_store(), Bytes::from(vec![1; 4 << 20]));
        let part = || buffer.slice(..BLOCK as usize);
        let ops = vec![
            TxOp::MkColl { coll, bits: 0 },
            TxOp::Write { coll, oid: object(0), off: 0, data: part(), fadvise: 0 },
            TxOp::SetAttrs { coll, oid: object(0), attrs: [("a".into(), part())].into() },
            TxOp::OmapSet { coll, oid: object(0), keys: [("k".into(), part())].into() },
            TxOp::OmapSetHeader { coll, oid: object(0), header: part() },
        ];
        store.submit(0, &Transaction { ops }).unwrap();
        assert!(buffer.is_unique());
    }

    #[test]
    fn a_block_keeps_the_checksum_with_which_it_arrived_so_a_later_change_is_found() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).unwrap();
        let arrived: Vec<u8> = (0..200_000).map(|i| (i % 251) as u8).collect();
        // Only at offsets that fit do the blocks of the store coincide with those that were summed.
        for (n, (off, is_changed, is_read)) in (0..).zip([(100, false, true), (101, false, true), (100, true, false)]) {
            let (mut crcs, mut data) = (types::BlockCrcs::new(100), arrived.clone());
            crcs.catch_up(&arrived);
            data[50_000] ^= u8::from(is_changed);
            let segment = types::DataSegment::received_in_blocks(data.into(), None, crcs);
            let ops = vec![TxOp::Write { coll, oid: object(n), off, data: segment.to_bytes(), fadvise: 0 }];
            store.submit_held(0, &Transaction { ops }, &segment.known_crcs()).unwrap();
            store.commit_step().unwrap();
            let read = store.read(coll, &object(n), off, u64::MAX);
            assert!(read.ok() == is_read.then(|| Some(arrived.clone().into())), "case {n}");
        }
    }

    #[test]
    fn an_operation_is_refused_if_the_one_before_removed_its_collection() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let (touch, remove) = (TxOp::Touch { coll, oid: object(0) }, TxOp::Remove { coll, oid: object(0) });
        let ops = vec![TxOp::MkColl { coll, bits: 0 }, touch.clone(), remove, TxOp::RmColl { coll }, touch];
        let refused = store.submit(0, &Transaction { ops });
        assert_matches!(refused, Err(SubmitError::Refused(os::ApplyError::NoCollection(_))));
    }

    #[test]
    fn a_new_small_object_is_cached_at_its_next_use_and_no_longer_as_absent() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let key = crate::key::object(coll, &object(0));
        let cached = || store.reader.shared.lock_onodes().get(key.as_slice()).map(|onode| onode.is_some());
        let exists = || store.stat(coll, &object(0)).unwrap().is_some();
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).unwrap();
        assert_eq!((exists(), cached()), (false, Some(false)));
        store.submit(1, &Transaction { ops: vec![TxOp::Touch { coll, oid: object(0) }] }).unwrap();
        assert_eq!((cached(), exists(), cached()), (None, true, Some(true)));
    }

    #[test]
    fn keys_that_are_set_after_a_cached_omap_was_cleared_go_to_the_new_one() {
        let (coll, (_, _, store)) = (Coll::Meta, empty_store());
        let submit = |ops| store.submit(0, &Transaction { ops }).unwrap();
        let set = |name: &str| TxOp::OmapSet { coll, oid: object(0), keys: [(name.into(), Bytes::new())].into() };
        let omap = || store.omap_range(coll, &object(0), None, 9).unwrap().0;
        submit(vec![TxOp::MkColl { coll, bits: 0 }, set("a")]);
        assert_eq!(omap().len(), 1);
        submit(vec![set("b"), TxOp::OmapClear { coll, oid: object(0) }, set("c")]);
        assert_eq!(omap(), [(denc::ByteStr::from("c"), Bytes::new())]);
    }

    #[test]
    fn what_shares_chunks_can_be_cloned_although_the_format_was_not_raised() {
        let (coll, (disk, superblock, store)) = (Coll::Meta, empty_store());
        let clone = |from, to| TxOp::Clone { coll, oid: object(from), dest: object(to) };
        let submit = |ops| store.submit(0, &Transaction { ops }).unwrap();
        let data = Bytes::from(vec![7; 1 << 20]);
        let write = TxOp::Write { coll, oid: object(0), off: 0, data: data.clone(), fadvise: 0 };
        submit(vec![TxOp::MkColl { coll, bits: 0 }, write, clone(0, 1)]);
        store.reader.shared.packer.forbid();
        submit(vec![
            clone(0, 2),
            clone(1, 3),
            TxOp::Remove { coll, oid: object(0) },
            TxOp::Remove { coll, oid: object(1) },
        ]);
        for n in [2, 3] {
            assert_eq!(store.read(coll, &object(n), 0, u64::MAX).unwrap(), Some(data.clone()));
        }
        store.close().unwrap();
        assert_eq!(fsck_devices(&disk.devices(), &superblock), []);
    }

    #[test]
    fn after_a_failed_write_no_checkpoint_contains_what_was_not_written() {
        let coll = Coll::Meta;
        let data = Bytes::from(vec![7; 10_000]);
        let failures = (0..).take_while(|ops| {
            let (disk, superblock, store) = empty_store_with(Options { deferred_bytes: 1, ..Options::default() });
            let write = TxOp::Write { coll, oid: object(0), off: 0, data: data.clone(), fadvise: 0 };
            store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, write] }).unwrap();
            disk.fail_after(Some(*ops));
            let failed = store.commit_step().is_err();
            // The disk goes on, and so may the thread that makes checkpoints.
            disk.fail_after(None);
            let _ = store.committer.flush();
            drop(store);
            let store = Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
            let found = store.read(coll, &object(0), 0, u64::MAX).unwrap();
            assert!(found.map_or(failed, |found| found == data), "{ops} writes and syncs succeed");
            failed
        });
        assert!(failures.count() > 2);
    }

    #[test]
    fn after_the_loss_of_a_batch_that_a_checkpoint_has_in_part_later_transactions_are_replayed() {
        let (coll, (disk, superblock, store)) = (Coll::Meta, empty_store());
        let open = || Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
        let touch = |n| Transaction { ops: vec![TxOp::Touch { coll, oid: object(n) }] };
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).unwrap();
        store.submit(1, &touch(1)).unwrap();
        store.reader.shared.write_state().freeze();
        store.submit(2, &touch(2)).unwrap();
        store.commit_step().unwrap();
        drop(store);
        disk.devices().wal.write_at(0, &[0; 4096]).unwrap();
        let store = open();
        store.submit(3, &touch(3)).unwrap();
        store.commit_step().unwrap();
        drop(store);
        let store = open();
        assert_eq!([1, 2, 3].map(|n| store.stat(coll, &object(n)).unwrap().is_some()), [true, false, true]);
    }

    #[test]
    fn commits_go_on_while_a_later_transaction_is_being_applied() {
        let dir = std::env::temp_dir().join(format!("spirula-commits-{}", std::process::id()));
        let (report, events) = std::sync::mpsc::channel();
        Store::mkfs(&dir, &Geometry::new(Uuid::from_random([3; 16]), 64 << 20), [].into()).unwrap();
        let store = Store::open(&dir, Options::default(), move |event| drop(report.send(event))).unwrap();
        store
            .submit_held(7, &Transaction { ops: vec![TxOp::MkColl { coll: Coll::Meta, bits: 0 }] }, &KnownCrcs::NONE)
            .unwrap();
        let applying = store.reader.shared.write_state();
        store.release();
        let event = events.recv_timeout(Duration::from_secs(20));
        drop(applying);
        drop(store);
        fs::remove_dir_all(&dir).unwrap();
        assert_matches!(event, Ok(StoreEvent::Committed(tokens)) if tokens == [7]);
    }

    #[test]
    fn transactions_that_change_nothing_do_not_fill_the_log() {
        let (coll, (disk, superblock, mut store)) = (Coll::Meta, empty_store());
        let touch = TxOp::Touch { coll, oid: object(0) };
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, touch.clone()] }).unwrap();
        for n in 1..9000 {
            store.submit(n, &Transaction { ops: vec![touch.clone()] }).unwrap();
            assert_eq!(store.commit_step().unwrap().last(), Some(&n));
            if n.is_multiple_of(1500) {
                drop(store);
                store = Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
            }
        }
    }

    #[test]
    fn a_store_works_beyond_16_tib() {
        works_from_block(17 << 40, (1 << 32) - 2);
    }

    #[test]
    fn a_store_works_at_the_end_of_1_pib() {
        works_from_block(1 << 50, (1 << 38) - 200);
    }

    /// Writes, clones and reads objects that begin at the block `first` of a disk of `size` bytes.
    fn works_from_block(size: u64, first: u64) {
        let superblock =
            Superblock { uuid: Uuid::from_random([3; 16]), size, wal_ring: 4 << 20, log_tag: None, meta: [].into() };
        let (disk, coll) = (SimDisk::new(), Coll::Meta);
        let open = || Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap();
        let object = |name: &str| GHObject::from(HObject { oid: name.into(), ..HObject::default() });
        let data = |seed: u32, len: u32| Bytes::from_iter((0..len).map(|i| (i.wrapping_mul(seed) >> 8) as u8));
        let write = |name: &str, off, data| TxOp::Write { coll, oid: object(name), off, data, fadvise: 0 };
        // A small one in the log, a large one outside it, and one that begins at `first` and so may cross a limit.
        let [small, large, both] = [data(77, 10_000), data(79, 300_000), data(83, 20_000)];

        let store = open();
        assert_eq!(store.statfs().total, superblock.size);
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).unwrap();
        store.reader.shared.write_state().alloc.lock().go_to(first);
        let clone = TxOp::Clone { coll, oid: object("large"), dest: object("clone") };
        let ops = vec![
            write("both", 0, both.clone()),
            write("small", 0, small.clone()),
            write("large", 0, large.clone()),
            clone,
        ];
        store.submit(1, &Transaction { ops }).unwrap();
        // Reads the rest of a block.
        store.submit(2, &Transaction { ops: vec![write("large", 5, small.clone())] }).unwrap();
        store.commit_step().unwrap();
        drop(store);
        let changed = [&large[..5], &small, &large[10_005..]].concat();
        let all = [("both", &both[..]), ("small", &small), ("clone", &large), ("large", &changed)];
        // At first from the log, then from the rows.
        for _ in 0..2 {
            let store = open();
            for (name, data) in all {
                let found = store.reader().read(coll, &object(name), 0, u64::MAX).unwrap().unwrap();
                assert!(found == data, "{name}");
            }
            store.close().unwrap();
        }
        assert_eq!(fsck_devices(&disk.devices(), &superblock), []);
        let used = disk.devices().block.len();
        assert!(used > (first + 2) * 4096, "{used}");
    }
}
