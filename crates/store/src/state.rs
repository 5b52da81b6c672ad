//! The shared state of an open store.
//!
//! Lock order: `state`, then `pending` or one of the caches. Nobody waits for a disk while holding `state` for writing, except
//! `submit` when it must read metadata or the rest of a block that was not [prefetched](crate::prefetch).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockReadGuard, RwLockWriteGuard};

use os::{Coll, ReadError, Statfs};
use types::GHObject;

use crate::alloc::Phys;
use crate::backlog::Backlog;
use crate::cache_credit::CacheCredit;
use crate::compaction::Compaction;
use crate::device::{Devices, Layout};
use crate::freed::RecentlyFreed;
use crate::gather::Gatherers;
use crate::holes::HolePuncher;
use crate::key;
use crate::kv::Table;
use crate::onode::BLOCK;
use crate::overlay::{Layers, Overlay};
use crate::pack::Packer;
use crate::prefetch::Coldness;
use crate::raw::SharedAllocator;
use crate::recent::{ChunkCache, OnodeCache};
use crate::record::Piece;
use crate::space::Space;
use crate::unpacked::Unpacked;
use crate::volume::{Share, VolumeSpace};

/// Limits on resources.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of the cache of decoded onodes.
    pub onode_cache_bytes: usize,
    /// Size of the cache of decoded chunks.
    pub chunk_cache_bytes: usize,
    /// Size of the cache of metadata blocks and their indexes.
    pub kv_cache_bytes: usize,
    /// An overlay that uses more memory is frozen and checkpointed.
    pub overlay_bytes: usize,
    /// Writes from this size on go directly to the block device before they are logged, not through the log.
    pub large_write: usize,
    /// Smaller writes are gathered up to this size after they were logged, and then written to their final place
    /// together.
    pub deferred_bytes: usize,
    /// Who else uses the free space of the file system.
    pub share: Share,
    /// Tell the device or the file system which space is free.
    pub discard: bool,
    /// How many threads compress a large write, including the one that submits it.
    pub compression_threads: usize,
    /// The OSD's own objects may take the blocks that are kept for metadata. For tools that write one before they delete data.
    pub uses_last_blocks: bool,
    /// A store in files doubles its size whenever it is half full, so that only its file system limits it.
    pub grows: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            onode_cache_bytes: 16 << 20,
            chunk_cache_bytes: 8 << 20,
            kv_cache_bytes: 32 << 20,
            overlay_bytes: 24 << 20,
            large_write: 64 << 10,
            deferred_bytes: 1 << 20,
            share: Share::default(),
            discard: false,
            compression_threads: 1,
            uses_last_blocks: false,
            grows: false,
        }
    }
}

#[derive(Debug)]
pub struct State {
    pub layers: Layers,
    pub backlog: Arc<Backlog>,
    pub alloc: SharedAllocator,
    /// Whether the table `shared` may have rows. If not, blocks are freed without looking there.
    pub may_share_blocks: bool,
    pub colls: BTreeMap<Coll, u32>,
    pub next_id: u64,
    /// The number of the next transaction to be submitted.
    pub next_txn: u64,
    /// Blocks that were freed, but are not available before the next checkpoint.
    pub pending_free: u64,
    /// Blocks of damaged metadata that belongs to no object; `spirula store repair` removes it.
    pub unowned: u64,
    pub space: Space,
    /// Log space of the active overlay.
    pub active_log_bytes: u64,
    /// Blocks whose data large writes have replaced since the active overlay began. After enough of them, a checkpoint
    /// makes them available: more large writes may follow, and written blocks are faster than new ones (`alloc`).
    pub replaced_by_large: u64,
    pub freeze_point: FreezePoint,
}

/// The fraction of its limits at which the active overlay is frozen, in units of 1/[`FreezePoint::FULL`].
/// It is random because the copies of a pool are written at the same rate. Without it, stores on the same machine would
/// checkpoint at the same time, and writes would wait for all of them.
#[derive(Debug)]
pub struct FreezePoint {
    parts: u64,
    random: u64,
}

impl FreezePoint {
    const FULL: u64 = 64;

    /// The first overlay is frozen early.
    pub fn new(tag: u64) -> Self {
        let mut freeze_point = Self { parts: 0, random: tag };
        freeze_point.randomize(Self::FULL / 4);
        freeze_point
    }

    fn randomize(&mut self, min: u64) {
        // Knuth's linear congruential generator; its high bits are the most random.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.parts = min + (self.random >> 32) % (Self::FULL - min + 1);
    }

    /// Whether `now` has reached the chosen fraction of the limit.
    pub fn is_reached(&self, now: u64, limit: u64) -> bool {
        now >= limit / Self::FULL * self.parts
    }
}

impl State {
    /// The key of an object's run; `None` if the object does not belong to the collection.
    pub fn key_in(&self, coll: Coll, oid: &GHObject) -> Option<Vec<u8>> {
        let bits = *self.colls.get(&coll)?;
        coll.holds(bits, oid).then(|| key::object(coll, oid))
    }

    /// Checks the invariants of the state. Called after every transaction and every checkpoint.
    pub fn check(&self) {
        let Self { layers, alloc, space, pending_free, unowned, next_id, next_txn, .. } = self;
        // Block 0 is never allocated, but counts as used.
        let known = 1 + unowned + space.blocks() + pending_free;
        assert_eq!(
            alloc.lock().used_by_data(),
            known,
            "every block is free, an object's, or waits for a checkpoint to become free"
        );
        let (mut last_txn, mut last_id) = (0, layers.base_ids);
        for overlay in &layers.frozen {
            let txns = last_txn < overlay.last_txn && overlay.last_txn < *next_txn;
            assert!(txns, "overlays are frozen in the order of their transactions");
            assert!(last_id <= overlay.next_id, "object numbers are never reused");
            (last_txn, last_id) = (overlay.last_txn, overlay.next_id);
        }
        assert!(last_id <= *next_id, "object numbers are never reused");
    }

    /// Checks the invariants that take time to verify.
    pub fn check_slowly(&self) {
        let freed: u64 = self.layers.overlays().flat_map(|o| &o.freed).map(|(_, n)| n).sum();
        assert_eq!(self.pending_free, freed, "the overlays list the blocks that wait for a checkpoint");
        let frozen = self.layers.frozen.iter().map(|overlay| overlay.last_txn);
        assert!(frozen.eq(self.backlog.last_txns()), "the backlog has the frozen overlays");
    }

    /// Closes the active overlay for a checkpoint and starts a new one.
    /// Its last transactions may not be committed yet; the checkpoint waits for them. An overlay must never need more
    /// log space than there is, or its end could not be logged before its beginning is checkpointed. So this is called
    /// as soon as it uses a quarter of the log.
    pub fn freeze(&mut self) {
        // Transactions that changed nothing take log space as well, which only a checkpoint releases.
        if self.active_log_bytes == 0 {
            return;
        }
        let mut frozen = std::mem::take(&mut self.layers.active);
        frozen.last_txn = self.next_txn - 1;
        frozen.next_id = self.next_id;
        self.layers.scanned().expire();
        (self.active_log_bytes, self.replaced_by_large) = (0, 0);
        self.freeze_point.randomize(FreezePoint::FULL * 7 / 8);
        self.backlog.push(&frozen);
        self.layers.frozen.push_back(Arc::new(frozen));
    }
}

#[derive(Debug)]
pub struct Shared {
    pub devices: Devices,
    pub options: Options,
    /// The name of this disk in messages.
    pub disk: String,
    size: AtomicU64,
    pub wal_ring: u64,
    pub state: RwLock<State>,
    /// Data that is not in its final place yet, by first block.
    pub pending: Mutex<BTreeMap<Phys, Piece>>,
    onodes: Mutex<OnodeCache>,
    chunks: Mutex<ChunkCache>,
    pub packer: Packer,
    pub unpacked: Unpacked,
    pub gatherers: Gatherers,
    pub failed: OnceLock<String>,
    pub cache_credit: CacheCredit,
    pub coldness: Coldness,
    pub compaction: Compaction,
    pub hole_puncher: HolePuncher,
    /// Bytes of free blocks that a snapshot or a copy shares; see [`crate::cow`].
    pub free_in_snapshots: AtomicU64,
    pub recently_freed: RecentlyFreed,
    pub defragmented_bytes: AtomicU64,
    /// As of the last [`Self::measure_omaps`].
    omap_bytes: AtomicU64,
    /// Counts large writes, for [`Self::choose_cached`].
    large_writes: AtomicU32,
    /// See [`crate::Store::set_short_of_cpu`].
    pub is_short_of_cpu: AtomicBool,
    /// As last set by [`Self::set_cache_bytes`], or 0.
    cache_bytes: AtomicUsize,
}

impl Shared {
    pub fn new(devices: Devices, options: Options, disk: String, size: u64, wal_ring: u64, state: State) -> Self {
        Self {
            onodes: Mutex::new(OnodeCache::new(options.onode_cache_bytes)),
            chunks: Mutex::new(ChunkCache::new(options.chunk_cache_bytes)),
            packer: Packer::default(),
            unpacked: Unpacked::default(),
            gatherers: Gatherers::default(),
            devices,
            options,
            disk,
            size: size.into(),
            wal_ring,
            state: RwLock::new(state),
            pending: Mutex::default(),
            failed: OnceLock::new(),
            cache_credit: CacheCredit::default(),
            coldness: Coldness::default(),
            compaction: Compaction::default(),
            hole_puncher: HolePuncher::default(),
            free_in_snapshots: AtomicU64::new(0),
            recently_freed: RecentlyFreed::default(),
            defragmented_bytes: AtomicU64::new(0),
            omap_bytes: AtomicU64::new(0),
            large_writes: AtomicU32::new(0),
            is_short_of_cpu: AtomicBool::new(false),
            cache_bytes: AtomicUsize::new(0),
        }
    }

    /// Maximum size of data, log and metadata together.
    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    /// Raises it. The superblock on the disk must allow that already.
    pub fn enlarge(&self, size: u64) {
        self.read_state().alloc.lock().enlarge(size / BLOCK);
        self.size.store(size, Ordering::Relaxed);
    }

    /// Whether the current large write goes through the page cache; every third one does, while there is CPU time to spare.
    /// This way a third of the reads that soon follow need no disk, which makes reads from a slow disk half as fast again.
    /// Caching all of it would slow writes down by more than that where allocating memory is expensive.
    pub fn choose_cached(&self) -> bool {
        const ONE_IN: u32 = 3;
        !self.is_short_of_cpu.load(Ordering::Relaxed)
            && self.large_writes.fetch_add(1, Ordering::Relaxed).is_multiple_of(ONE_IN)
    }

    /// The maximum size of a log record.
    pub fn record_max(&self) -> usize {
        (self.log_bytes() / RECORDS_PER_LOG) as usize
    }

    /// Data and changed rows may each take half of a record. For few bytes, the size of the log need not be asked for.
    pub fn exceeds_half_a_record(&self, bytes: usize) -> bool {
        bytes as u64 > LOG_MIN.min(self.wal_ring) / RECORDS_PER_LOG / 2 && bytes > self.record_max() / 2
    }

    /// The usable size of the log: if the file system is low on space, no more than the file already has.
    pub fn log_bytes(&self) -> u64 {
        match self.is_low_on_space() {
            true => self.log_bytes_if_low(),
            false => self.wal_ring,
        }
    }

    fn log_bytes_if_low(&self) -> u64 {
        self.devices.wal.len().clamp(LOG_MIN.min(self.wal_ring), self.wal_ring)
    }

    /// The maximum size of a batch of several records. It does not rise when the file system has space again: a log that has
    /// gone round early has no room for more until the next checkpoint, which may need the first record of the batch.
    pub fn batch_max(&self) -> usize {
        (self.log_bytes_if_low() / RECORDS_PER_LOG) as usize
    }

    /// The active overlay is frozen when its transactions take this much in the log.
    pub fn freeze_bytes(&self) -> u64 {
        self.log_bytes() / 4
    }

    fn space(&self) -> Option<VolumeSpace> {
        let Devices { block, wal, kv, volume, .. } = &self.devices;
        volume.space(&**block, &**wal, &**kv)
    }

    /// Whether the file system has so little space left that the log file must not grow.
    pub fn is_low_on_space(&self) -> bool {
        self.space().is_some_and(|space| space.free < (self.size() / 8).min(LOW_BELOW))
    }

    /// Whether blocks that have been written before should be reused first. This begins long before space is scarce:
    /// others may use it up at any time, and accepted writes must still find space.
    pub fn should_reuse_blocks(&self) -> bool {
        self.space().is_some_and(|space| space.free < (self.size() / 2).min(REUSE_BELOW))
    }

    // A poisoned lock is no problem: the panic has already ended the operation, and a transaction is only added to the
    // state once it is complete.
    pub fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(|p| p.into_inner())
    }

    pub fn write_state(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(|p| p.into_inner())
    }

    pub fn lock_pending(&self) -> MutexGuard<'_, BTreeMap<Phys, Piece>> {
        self.pending.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn lock_onodes(&self) -> MutexGuard<'_, OnodeCache> {
        self.onodes.lock().unwrap_or_else(|p| p.into_inner())
    }

    pub fn lock_chunks(&self) -> MutexGuard<'_, ChunkCache> {
        self.chunks.lock().unwrap_or_else(|p| p.into_inner())
    }

    /// Sets the memory for the caches and the map of used blocks together.
    pub fn set_cache_bytes(&self, bytes: usize) {
        self.cache_bytes.store(bytes, Ordering::Relaxed);
        self.divide_cache();
    }

    /// Divides what the map of used blocks leaves among the caches, in the proportions of the default [`Options`]. Decoded rows
    /// get only so much, because it takes long to free a generation of them.
    pub fn divide_cache(&self) {
        let all = self.cache_bytes.load(Ordering::Relaxed);
        if all == 0 {
            return;
        }
        let bitmap = self.read_state().alloc.lock().mem_bytes();
        let bytes = all.saturating_sub(bitmap).max(all.min(CACHE_MIN));
        let chunks = (bytes / 7).min(CHUNK_CACHE_MAX);
        self.lock_chunks().set_max_bytes(chunks);
        self.lock_onodes().set_max_bytes(2 * chunks);
        self.read_state().layers.base.set_cache_bytes(bytes - 3 * chunks);
    }

    pub fn io_error(&self, coll: Coll, oid: &GHObject, off: u64, why: impl std::fmt::Display) -> ReadError {
        ReadError::Io { coll, oid: oid.clone().into(), off, why: format!("{}: {why}", self.disk) }
    }

    /// Space as `ceph df` reports it. Log and metadata count as used.
    pub fn statfs(&self) -> Statfs {
        let state = self.read_state();
        // Blocks that wait for a checkpoint count as free: a write that needs them triggers one.
        let allocated = state.alloc.lock().used_by_data().saturating_sub(state.pending_free) * BLOCK;
        let (data, kept) = (state.space.total(), self.kept_from_data(&state));
        drop(state);
        let internal_metadata = match self.devices.layout.is_raw() {
            true => self.devices.layout.reserved_blocks() * BLOCK,
            false => self.wal_ring + self.devices.kv.len(),
        };
        let used = allocated + internal_metadata + kept;
        let (mut total, mut available) = (self.size(), self.size().saturating_sub(used));
        if let Some(mut space) = self.space() {
            space.data -= self.free_in_snapshots.load(Ordering::Relaxed).min(space.data.saturating_sub(allocated));
            total = total.min(space.total);
            available = available.min(space.left(allocated)).min(total);
        }
        // No data fits on the device for metadata, but it counts (Ceph: `BlueStore::_get_statfs_overall`).
        let db = self.devices.layout.db_space();
        let waits_for_space = self.waits_for_space();
        if waits_for_space || self.devices.layout.is_fragmented() {
            // Deletions go on, and make room.
            available = 0;
        }
        let omap_allocated = self.omap_bytes.load(Ordering::Relaxed).min(internal_metadata + db.used);
        Statfs {
            total: total + db.size,
            available,
            allocated,
            stored: data.stored,
            internal_metadata: internal_metadata + db.used - omap_allocated,
            omap_allocated,
            compressed: data.compressed,
            waits_for_space,
        }
    }

    /// Finds out for [`Self::statfs`], which must not wait for the disk, how much of the metadata is omaps.
    pub fn measure_omaps(&self) {
        let base = self.read_state().layers.base.clone();
        // Damage is reported by whoever needs the rows.
        if let Ok(bytes) = base.table_bytes(Table::Omap) {
            self.omap_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// If the disk is nearly full: the least amount of space that is worth some work to free.
    pub fn shortage(&self) -> Option<u64> {
        let Statfs { available, total, .. } = self.statfs();
        // Then only less metadata helps, however little that is of the disk.
        let gain_min = if self.devices.layout.is_fragmented() { 0 } else { total / 256 };
        (available < total / 8).then_some(gain_min)
    }

    /// Whether writes may soon stop for lack of space. A large disk can stay above seven eighths for good, and each of its
    /// checkpoints writes a manifest of several MiB.
    pub fn is_close_to_full(&self) -> bool {
        let Statfs { available, total, .. } = self.statfs();
        available < (total / 16).max(16 << 30)
    }

    /// As [`Self::shortage`], if metadata has overflowed its device. That may last for good, so only a large gain is worth a merge of all of it.
    pub fn spillover(&self) -> Option<u64> {
        (self.devices.layout.faster_devices().spilled > 0).then(|| self.devices.kv.len() / 4)
    }

    /// How many replaced blocks are worth a checkpoint that frees them. What that writes grows with the data that is stored.
    pub fn blocks_worth_a_checkpoint(state: &State) -> u64 {
        crate::alloc::RETURN_AFTER.max(state.space.blocks() / 4096)
    }

    /// Whether commits or checkpoints wait until somebody else frees space on the file system.
    pub fn waits_for_space(&self) -> bool {
        self.devices.volume.is_full()
    }

    /// Whether space that waits for a checkpoint is most of what the file system has left, or is needed for a transaction
    /// with so much data. [`Self::statfs`] promises it.
    pub fn needs_quarantined_space(&self, data_len: impl FnOnce() -> u64) -> bool {
        let state = self.read_state();
        let quarantined = state.pending_free * BLOCK;
        if quarantined == 0 {
            return false;
        }
        let used = state.alloc.lock().used_by_data() * BLOCK;
        drop(state);
        self.space().is_some_and(|space| quarantined.max(data_len()) > space.left(used))
    }

    /// All blocks that are still free. [`Self::statfs`] reports less, since log and metadata count as used there; but a
    /// write accepted on that basis must succeed even if the metadata has grown since.
    pub fn spare_blocks(&self, state: &State) -> u64 {
        self.spare_blocks_keeping(state, self.kept_from_data(state))
    }

    /// The reserve; more on a raw device if the rows that wait for a checkpoint would take most of it.
    fn kept_from_data(&self, state: &State) -> u64 {
        let reserve = reserve(self.size());
        let needed = if self.devices.layout.is_raw() { state.layers.checkpoint_bytes() + reserve / 4 } else { 0 };
        if needed <= reserve {
            return reserve;
        }
        let db = self.devices.layout.db_space();
        needed.saturating_sub(db.size.saturating_sub(db.used)).max(reserve)
    }

    /// The same for the OSD's own objects, such as maps. It cannot start without writing them, even if metadata has grown into
    /// the reserve. `wanted` is the number of blocks that are about to be taken.
    pub fn spare_blocks_for_osd(&self, state: &State, wanted: u64) -> u64 {
        let kept = match &self.devices.layout {
            _ if self.options.uses_last_blocks => 0,
            // Less than a segment is of no use to metadata, and may be all that it has left.
            Layout::Raw(segments) if segments.segment_bytes() > reserve(self.size()) / 8 => {
                let step = segments.segment_bytes();
                // The transaction's own checkpoint must fit, or no replay could complete.
                let fits = segments.room_keeping(wanted * BLOCK + KEPT_FOR_TOOLS) > 0
                    || state.layers.base.has_room_within(self.devices.kv.len().next_multiple_of(step));
                if fits { KEPT_FOR_TOOLS } else { step + KEPT_FOR_TOOLS }
            }
            _ => reserve(self.size()) / 8,
        };
        self.spare_blocks_keeping(state, kept.max(self.kept_for_checkpoints(state)))
    }

    /// The free segments of the main device that the rows which wait for a checkpoint may need. Without them, no replay could
    /// complete either. A transaction that is refused for this is tried again after that checkpoint.
    fn kept_for_checkpoints(&self, state: &State) -> u64 {
        let Layout::Raw(segments) = &self.devices.layout else { return 0 };
        // Twice their size, as in `is_checkpoint_urgent`.
        let needed = (2 * state.layers.checkpoint_bytes()).next_multiple_of(segments.segment_bytes());
        let on_db = segments.room_keeping(u64::MAX);
        needed.min(segments.room_keeping(0)).saturating_sub(on_db)
    }

    /// The same for spilled changes. They stay until a checkpoint has written them again as rows, which may be too large for
    /// the gaps in the metadata. Earlier ones that wait for it are among the quarantined blocks.
    pub fn spare_blocks_for_spill(&self, state: &State, changes: &Overlay) -> u64 {
        let spare = self.spare_blocks(state);
        let for_indexes: u64 = state.layers.overlays().chain([changes]).map(Overlay::index_bytes).sum();
        match self.devices.layout.is_raw() {
            true => spare
                .min(self.spare_blocks_keeping(state, 0).saturating_sub(state.pending_free + for_indexes / BLOCK) / 2),
            false => spare,
        }
    }

    /// Checks that a raw device has space for the checkpoint of the rows that are set, beside those that wait for one. A
    /// checkpoint that does not fit fails in every replay too, and the store could not be opened again.
    ///
    /// A change that [adds little](crate::stage::Staged::adds_little) may take the space that is kept back.
    ///
    /// # Errors
    /// Their size, and how much would fit.
    pub fn check_room_for_rows(
        &self,
        state: &State,
        changes: &Overlay,
        adds_little: impl FnOnce() -> bool,
    ) -> Result<(), (u64, u64)> {
        let Layout::Raw(segments) = &self.devices.layout else { return Ok(()) };
        let bytes = if changes.checkpoint_bytes() < ROWS_CHECKED_MIN { 0 } else { changes.bytes_set() };
        if bytes < ROWS_CHECKED_MIN {
            return Ok(());
        }
        let adds = !adds_little();
        // Many changes of one size, such as the logs of PGs, must leave space for smaller ones, and for the next start.
        let margin = if adds { 4 * bytes } else { bytes };
        let kept = state.layers.checkpoint_bytes() + margin.min(reserve(self.size()) / 2);
        // Merges need some space, and the OSD cannot start without writing maps.
        let mut room = segments.room_keeping(if adds { reserve(self.size()) / 4 } else { 0 });
        if room < kept + bytes {
            let longest = state.layers.overlays().chain([changes]).flat_map(Overlay::sizes_set).max().unwrap_or(0);
            let base = &state.layers.base;
            // A merge may take the other half. Maps may have taken all but small gaps, and removals must go on.
            room += if adds { base.unused(longest) } else { base.unused_with_small_gaps(longest) } / 2;
        }
        if room < kept + bytes { Err((bytes, room.saturating_sub(kept))) } else { Ok(()) }
    }

    /// Whether the rows that wait for a checkpoint are about to outgrow the free space. Deletions are never refused, so they
    /// have to wait for that checkpoint instead.
    pub fn is_checkpoint_urgent(&self) -> bool {
        let state = self.read_state();
        let (waiting, used) = (state.layers.checkpoint_bytes(), state.alloc.lock().used_by_data() * BLOCK);
        drop(state);
        let room = || match &self.devices.layout {
            Layout::Raw(segments) if segments.is_fragmented() => 0,
            Layout::Raw(segments) => segments.room_keeping(0),
            _ => self.space().map_or(u64::MAX, |space| space.left(used) + reserve(space.total) / 2),
        };
        // Gaps in the metadata take longer to count.
        let gaps = || self.read_state().layers.base.unused(0);
        waiting >= ROWS_CHECKED_MIN && (2 * waiting).checked_sub(room()).is_some_and(|lacking| lacking > gaps() / 2)
    }

    /// Whether the metadata of a raw device has taken half of the reserve. More removals could leave no room for the merge that
    /// frees their space.
    pub fn is_merge_urgent(&self) -> bool {
        let Layout::Raw(segments) = &self.devices.layout else { return false };
        let lacking = (reserve(self.size()) / 2).saturating_sub(segments.room_keeping(0));
        lacking > 0 && lacking > self.read_state().layers.base.unused(0)
    }

    /// The blocks that may be taken for work that can be left undone: not the last ones, of the store or of its file system.
    pub fn spare_blocks_for_optional(&self, state: &State) -> u64 {
        let used = state.alloc.lock().used_by_data() * BLOCK;
        let on_volume = self.space().map_or(u64::MAX, |space| space.left(used) / BLOCK);
        self.spare_blocks(state).min(on_volume).saturating_sub(reserve(self.size()) / BLOCK)
    }

    fn spare_blocks_keeping(&self, state: &State, for_metadata: u64) -> u64 {
        // Only a raw device has its metadata among these blocks.
        let kept = if self.devices.layout.is_raw() { for_metadata / BLOCK } else { 0 };
        (self.size() / BLOCK).saturating_sub(state.alloc.lock().used() + kept)
    }
}

/// The file system is low on space when it has less than this, regardless of the store's size, …
const LOW_BELOW: u64 = 1 << 30;
/// … and below this, blocks that have been written before are reused first.
const REUSE_BELOW: u64 = 8 << 30;
/// See [`Shared::divide_cache`].
const CHUNK_CACHE_MAX: usize = 32 << 20;
/// What the map of used blocks must leave to the caches, however large it is.
const CACHE_MIN: usize = 28 << 20;
/// The minimum size of the log file, unless the ring is smaller.
const LOG_MIN: u64 = 4 << 20;
/// A transaction may always set fewer bytes of rows than this: deletions set some too, and must work on a full disk.
pub const ROWS_CHECKED_MIN: u64 = 32 << 10;
/// How many of the largest records the log has space for.
const RECORDS_PER_LOG: u64 = 8;

/// What even the OSD's own objects leave free, so that a tool can make room.
const KEPT_FOR_TOOLS: u64 = 256 << 10;

/// Space that only checkpoints and deletes may use, so that they work on a full disk.
pub fn reserve(size: u64) -> u64 {
    (size / 32).min(64 << 20)
}
