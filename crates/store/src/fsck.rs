//! Checks a store without changing it: opens it with a copy-on-write layer in memory, into which the log is replayed,
//! and reads everything.

mod shared_crcs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;

use os::Coll;
use sorted::SortedMap;

use self::shared_crcs::SharedCrcs;
use crate::alloc::{Allocator, Phys, Run};
use crate::chunk_map::{CountedOwners, PerChunk};
use crate::device::{Access, Devices, read_runs};
use crate::extent::Extent;
use crate::gather;
use crate::key;
use crate::kv::{self, KvError, Table};
use crate::onode::{BLOCK, Block, CHUNK_BLOCKS, Chunk, Onode, chunk_key, parse_chunk_key};
use crate::overlay::Layers;
use crate::owners::{GROUP, Owners, parse_group_key, place};
use crate::patch::base_key;
use crate::raw::{self, Contents, DeviceError};
use crate::read::{WRONG_CRC, contiguous_runs, decode_row, verify};
use crate::recover::{claim_blocks, open_existing, recover};
use crate::redb_base::without_panic;
use crate::scratch;
use crate::space::{Counts, Space};
use crate::state::Options;
use crate::store::OpenError;
use crate::superblock::{self, Superblock, SuperblockError};
use crate::tree::TreeBase;

/// One problem, in one line, and what can be done about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding(pub String, pub Remedy);

/// What can be done about a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// The metadata tree can be rebuilt from its rows, which are all intact.
    RebuildTree,
    /// The rows of this number of an object, an omap or an attribute have no owner.
    DropStray(Table, u64),
    /// Objects have other chunk rows of this number, but none has the row of this chunk.
    DropChunk(u64, u32),
    /// The blocks in use and their owners can be counted again.
    CountOwners,
    /// The file `block` is shorter than it should be.
    ExtendBlock,
    /// The file `block` has data beyond the size in the superblock.
    RaiseSize,
    /// A raw device is too full for the replay of the log.
    Enlarge,
    /// Other copies of the PG have the data, and can repair it.
    OtherCopy,
    /// An object of the OSD itself, such as a map, of which other OSDs have no copy. It may be outdated.
    OwnObject,
    /// The store is in use, and was not checked.
    InUse,
    /// A device or file is missing, or is not the store's, so that nothing was checked.
    CorrectDevices,
    /// Nothing in the store tells what was there.
    None,
}

/// How much a check reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Of the objects' data, only blocks that seem to be used twice. It finds all that a repair can correct.
    Metadata,
    All,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Checks the store in `dir`, which must not be in use. Returns no findings if all is well.
pub fn fsck(dir: &Path) -> Vec<Finding> {
    fsck_to(dir, Depth::All)
}

/// As [`fsck`], as far as `depth` says.
pub fn fsck_to(dir: &Path, depth: Depth) -> Vec<Finding> {
    let open = || -> Result<_, OpenError> {
        // Take the lock only if there is a store, so that fsck creates no files.
        let superblock = Superblock::read(dir)?;
        let lock = superblock::lock(dir)?;
        let devices = open_existing(dir, &superblock, Access::Read)?;
        Ok((superblock, lock, devices))
    };
    match open() {
        Ok((superblock, _lock, devices)) => fsck_files(&devices, &superblock, depth),
        Err(e @ OpenError::Superblock(SuperblockError::InUse)) => vec![Finding(e.to_string(), Remedy::InUse)],
        Err(e) if is_wrong_device(&e) => vec![Finding(types::error_chain(&e), Remedy::CorrectDevices)],
        Err(e) => vec![finding(&e)],
    }
}

/// Whether the error is about a device or file that no repair may touch.
pub(crate) fn is_wrong_device(e: &OpenError) -> bool {
    match e {
        // Its superblock cannot be read.
        OpenError::Superblock(SuperblockError::Device(DeviceError::Io { source, .. }))
            if source.raw_os_error() == Some(libc::EIO) =>
        {
            false
        }
        OpenError::Device(e) | OpenError::Superblock(SuperblockError::Device(e)) => !matches!(
            e,
            DeviceError::OtherContents { contents: Contents::OverwrittenStore(_) | Contents::DamagedStore(_), .. }
        ),
        _ => matches!(e, OpenError::ForeignData(_)),
    }
}

/// As [`fsck_devices`], for a store in files, where `block` has its full length from the start.
pub(crate) fn fsck_files(devices: &Devices, superblock: &Superblock, depth: Depth) -> Vec<Finding> {
    let mut found = check_devices(devices, superblock, depth);
    let (len, size) = (devices.block.len(), superblock.size);
    if len < size {
        let line = format!("`block` has {len} bytes instead of {size}: its end is lost");
        found.push(Finding(line, Remedy::ExtendBlock));
    }
    // By itself, a longer file is what a crash leaves of growing.
    if len > size && !devices.layout.is_raw() && !found.is_empty() {
        let mut if_larger = check_devices(devices, &Superblock { size: len, ..superblock.clone() }, depth);
        if if_larger.len() < found.len() {
            let line = format!("`superblock` is older than `block`: it says {size} bytes instead of {len}");
            if_larger.push(Finding(line, Remedy::RaiseSize));
            return if_larger;
        }
    }
    found
}

fn finding(e: &dyn std::error::Error) -> Finding {
    Finding(types::error_chain(e), Remedy::None)
}

/// As [`fsck`], on any devices.
pub fn fsck_devices(devices: &Devices, superblock: &Superblock) -> Vec<Finding> {
    check_devices(devices, superblock, Depth::All)
}

fn check_devices(devices: &Devices, superblock: &Superblock, depth: Depth) -> Vec<Finding> {
    for device in [&devices.block, &devices.wal, &devices.kv] {
        device.drop_cached(0, device.len());
    }
    let (mut found, disputed) = check_once(devices, superblock, depth, BTreeSet::new());
    if depth == Depth::All && !disputed.is_empty() {
        (found, _) = check_once(devices, superblock, depth, disputed);
    }
    // With a wrong map of used blocks, the device may only seem to be full.
    let is_space_known = !found.iter().any(|f| matches!(f.1, Remedy::None | Remedy::CountOwners));
    if is_space_known && matches!(replay_within_devices(devices, superblock), Err(OpenError::Kv(KvError::Full(_)))) {
        let line = "the store does not open: its device has no space for the metadata in its log";
        found.push(Finding(line.to_owned(), Remedy::Enlarge));
    }
    found
}

/// Reads the shared blocks of the `disputed` groups for each of their owners, and all others once. Also returns the groups
/// that need this.
fn check_once(
    devices: &Devices,
    superblock: &Superblock,
    depth: Depth,
    disputed: BTreeSet<u32>,
) -> (Vec<Finding>, BTreeSet<u32>) {
    let (mut found, mut used) = (Vec::new(), Used::new(superblock.size));
    if let Err(e) = raw::claim(&mut used.alloc, devices.layout.reserved()) {
        found.push(finding(&e));
    }
    let mut check = Check { devices: scratch::over(devices), found: &mut found, used, depth, disputed };
    // redb writes once more when it closes, and only then notices some kinds of damage.
    let disputed = match without_panic(|| check.run(superblock)).unwrap_or_else(|e| Err(e.into())) {
        Ok(()) => check.used.crcs.disputed(),
        Err(e) => {
            check.found.push(finding(&e));
            BTreeSet::new()
        }
    };
    (found, disputed)
}

/// Replays the log of a store on raw devices in memory, with no more space than they have.
fn replay_within_devices(devices: &Devices, superblock: &Superblock) -> Result<(), OpenError> {
    let Some(devices) = scratch::over_raw(devices)? else { return Ok(()) };
    let base = TreeBase::open(devices.kv.clone(), Options::default().kv_cache_bytes)?;
    recover(&devices, &base, superblock).map(drop)
}

/// Where an object is damaged, and what is wrong with the first of these blocks.
type Bad = (Range<u64>, String);

/// Whether two blocks are damaged in the same way. Messages about checksums differ in their numbers.
fn is_alike(a: &str, b: &str) -> bool {
    a == b || [a, b].iter().all(|why| why.contains(WRONG_CRC))
}

fn remedy_for_object(owner: &str) -> Remedy {
    if owner.starts_with("meta ") { Remedy::OwnObject } else { Remedy::OtherCopy }
}

/// The numbers of all objects' rows.
#[derive(Default)]
struct Numbers {
    /// The objects' own numbers.
    chunks: BTreeSet<u64>,
    /// For each shared number, 1 for the chunks that any object has.
    borrowed: BTreeMap<u64, PerChunk>,
    omaps: BTreeSet<u64>,
    /// Those of the bases of attributes.
    bases: BTreeSet<u64>,
    chunk_owners: CountedOwners,
}

struct Check<'a> {
    devices: Devices,
    found: &'a mut Vec<Finding>,
    used: Used,
    depth: Depth,
    /// Groups of blocks that are read for each of their owners.
    disputed: BTreeSet<u32>,
}

/// The blocks that were found so far.
struct Used {
    alloc: Allocator,
    /// Which blocks have several owners according to the table, and according to the objects.
    recorded: BTreeMap<u32, Owners>,
    counted: BTreeMap<u32, Owners>,
    /// Shared blocks that cannot be read, and why.
    bad: BTreeMap<Phys, String>,
    crcs: SharedCrcs,
}

impl Used {
    fn new(size: u64) -> Self {
        let (alloc, crcs) = (Allocator::new(size / BLOCK), SharedCrcs::default());
        Self { alloc, recorded: BTreeMap::new(), counted: BTreeMap::new(), bad: BTreeMap::new(), crcs }
    }

    /// Claims a block for an owner that has this checksum, and returns whether that is its first one.
    fn claim(&mut self, phys: Phys, crc: u32) -> bool {
        let (is_first, (group, bit)) = (self.alloc.claim(phys), place(phys));
        match self.recorded.get(&group).map_or(0, |owners| owners.further_of(bit)) {
            0 => (),
            further if is_first => self.crcs.add_first_owner(phys, crc, further),
            _ => self.crcs.add_further_owner(phys, crc),
        }
        is_first
    }

    fn is_recorded_as_shared(&self, phys: Phys) -> bool {
        let (group, bit) = place(phys);
        self.recorded.get(&group).is_some_and(|owners| owners.blocks() & bit != 0)
    }

    /// Counts an owner of a block that has another one already.
    fn count(&mut self, phys: Phys) {
        let (group, bit) = place(phys);
        self.counted.entry(group).or_default().add(bit);
    }
}

impl Check<'_> {
    fn report_lost(&mut self, line: String) {
        self.report(line, Remedy::None);
    }

    fn report(&mut self, line: String, remedy: Remedy) {
        self.found.push(Finding(line, remedy));
    }

    fn run(&mut self, superblock: &Superblock) -> Result<(), OpenError> {
        let mut base = kv::open(self.devices.kv.clone(), Options::default().kv_cache_bytes)?;
        if !base.check()? {
            self.report("metadata: the tree in `kv` is damaged".to_owned(), Remedy::RebuildTree);
        }
        recover(&self.devices, &*base, superblock)?;
        let layers = Layers::over(base.into());
        let colls = self.collections(&layers)?;
        self.rows(&layers, &colls)?;
        self.usage(&layers, superblock.size)?;
        // Counting again would remove the only sign of these.
        if self.found.iter().any(|f| f.1 == Remedy::CountOwners) {
            self.lost_chunks(&layers, &colls)?;
        }
        Ok(())
    }

    /// Reports the objects whose chunks have other blocks than they have counted. This reads shared chunks for each owner.
    fn lost_chunks(&mut self, layers: &Layers, colls: &SortedMap<Coll, u32>) -> Result<(), KvError> {
        layers.scan_all::<KvError>(Table::Object, &mut |key, row| {
            let onode: Onode = decode_row(Table::Object, row.clone())?;
            let Some(held) = onode.held.filter(|_| onode.chunked) else { return Ok(()) };
            let mut counted = Counts::default();
            for number in 0..onode.size.div_ceil(CHUNK_BLOCKS * BLOCK) {
                if let Some(row) = layers.get(Table::Chunk, &chunk_key(onode.chunk_id(number), number))? {
                    counted += Counts::chunk(&decode_row(Table::Chunk, row)?);
                }
            }
            if counted != held {
                let owner = Self::owner(colls, key).unwrap_or_else(|(name, _)| name);
                self.report(
                    format!("{owner}: the list of its blocks is incomplete or wrong"),
                    remedy_for_object(&owner),
                );
            }
            Ok(())
        })
    }

    fn rows(&mut self, layers: &Layers, colls: &SortedMap<Coll, u32>) -> Result<(), OpenError> {
        layers.scan_all::<KvError>(Table::Shared, &mut |key, row| {
            match parse_group_key(key) {
                Some(group) => drop(self.used.recorded.insert(group, decode_row(Table::Shared, row.clone())?)),
                None => self.report_lost(format!("malformed row of shared blocks {key:02x?}")),
            }
            Ok(())
        })?;
        let mut known = Numbers::default();
        layers.scan_all::<KvError>(Table::Object, &mut |key, row| {
            // Even without a collection it has its blocks and rows, which would seem to belong to nothing.
            let owner = Self::owner(colls, key).unwrap_or_else(|(name, why)| {
                self.report_lost(format!("{name}: {why}"));
                name
            });
            let mut onode: Onode = decode_row(Table::Object, row.clone())?;
            if let Err(e) = onode.complete(|id| layers.get(Table::Attribute, &base_key(id))) {
                self.report_lost(format!("{owner}: {e}"));
            }
            if onode.patches.values().filter(|patch| !known.bases.insert(patch.base)).count() > 0 {
                self.report_lost(format!("{owner}: has the same row of an attribute as another object"));
            }
            if onode.chunked {
                if !known.chunks.insert(onode.id) {
                    self.report_lost(format!("{owner}: has the same number as another object"));
                }
                for (chunks, id) in onode.borrowed.runs() {
                    known.borrowed.entry(id).or_default().change(chunks, |_| 1);
                }
                known.chunk_owners.add(&onode);
            }
            if onode.omap_id != 0 && !known.omaps.insert(onode.omap_id) {
                self.report_lost(format!("{owner}: has the same omap as another object"));
            }
            let bad = self.blocks(&onode.inline, 0, &owner);
            self.report_bad(&owner, &bad.iter().collect::<Vec<_>>());
            Ok(())
        })?;
        self.chunks(layers, colls, &known)?;
        self.owners();
        known.chunk_owners.compare(layers, &mut |id, _| {
            let line = format!("more or fewer objects share chunks of number {id} than is recorded");
            self.report(line, Remedy::CountOwners);
        })?;
        self.strays(layers, Table::Omap, "omap", &known.omaps)?;
        Ok(self.strays(layers, Table::Attribute, "attribute", &known.bases)?)
    }

    /// Reports the numbers that have rows in a table, but belong to no object.
    fn strays(&mut self, layers: &Layers, table: Table, what: &str, known: &BTreeSet<u64>) -> Result<(), KvError> {
        let mut stray = BTreeSet::new();
        layers.scan_all(table, &mut |key, _| {
            let (id, _) = key::parse_numbered(key).unwrap_or_default();
            if !known.contains(&id) && stray.insert(id) {
                self.report(format!("{what} number {id} belongs to no object"), Remedy::DropStray(table, id));
            }
            Ok(())
        })
    }

    fn collections(&mut self, layers: &Layers) -> Result<SortedMap<Coll, u32>, KvError> {
        let mut colls = SortedMap::new();
        layers.scan_all::<KvError>(Table::Coll, &mut |key, row| {
            let bits = row.as_ref().try_into().map(u32::from_le_bytes);
            match (key::parse_coll(key), bits) {
                (Some(coll), Ok(bits)) => drop(colls.insert(coll, bits)),
                _ => self.report_lost(format!("malformed collection row {key:02x?}")),
            }
            Ok(())
        })?;
        Ok(colls)
    }

    /// The collection and the name of an object; or its name, and why it has no collection.
    fn owner(colls: &SortedMap<Coll, u32>, key: &[u8]) -> Result<String, (String, String)> {
        let Some((row_of, oid)) = key::parse_object(key) else {
            return Err((format!("object {key:02x?}"), "its key is malformed".to_owned()));
        };
        let owners: Vec<Coll> = match row_of {
            Coll::Pg(_) => {
                let is_owner = |c: &&Coll| c.is_sibling(row_of, 0) && c.holds(colls[*c], &oid);
                colls.keys().filter(is_owner).copied().collect()
            }
            other => colls.contains_key(&other).then_some(other).into_iter().collect(),
        };
        match owners[..] {
            [coll] => Ok(format!("{coll} {oid}")),
            [] => Err((oid.to_string(), "belongs to no collection".to_owned())),
            _ => Err((oid.to_string(), format!("belongs to several collections: {owners:?}"))),
        }
    }

    fn chunks(&mut self, layers: &Layers, colls: &SortedMap<Coll, u32>, known: &Numbers) -> Result<(), KvError> {
        let mut stray = BTreeSet::new();
        let mut damaged: BTreeMap<(u64, u32), Vec<Bad>> = BTreeMap::new();
        layers.scan_all::<KvError>(Table::Chunk, &mut |key, row| {
            let (id, number) = parse_chunk_key(key).unwrap_or_default();
            let (is_own, borrowed) = (known.chunks.contains(&id), known.borrowed.get(&id));
            if !is_own && borrowed.is_none() && stray.insert(id) {
                let line = format!("blocks of object number {id}, which does not exist");
                self.report(line, Remedy::DropStray(Table::Chunk, id));
            }
            if !is_own && borrowed.is_some_and(|chunks| chunks.get(number) == 0) {
                let line = format!("chunk {number} of number {id} belongs to no object");
                self.report(line, Remedy::DropChunk(id, number));
            }
            let chunk = decode_row(Table::Chunk, row.clone())?;
            let bad = self.blocks(&chunk, u64::from(number) * CHUNK_BLOCKS, &format!("object number {id}"));
            if !bad.is_empty() {
                damaged.insert((id, number), bad);
            }
            Ok(())
        })?;
        if damaged.is_empty() {
            return Ok(());
        }
        // Several objects may have the same chunk.
        layers.scan_all::<KvError>(Table::Object, &mut |key, row| {
            let onode: Onode = decode_row(Table::Object, row.clone())?;
            for (chunks, id) in onode.chunk_rows().filter(|_| onode.chunked) {
                let bad: Vec<&Bad> =
                    damaged.range((id, chunks.start)..(id, chunks.end)).flat_map(|(_, bad)| bad).collect();
                if !bad.is_empty() {
                    self.report_bad(&Self::owner(colls, key).unwrap_or_else(|(name, _)| name), &bad);
                }
            }
            Ok(())
        })
    }

    /// Compares the stored map of used blocks, and the space of the pools, with what was found.
    fn usage(&mut self, layers: &Layers, size: u64) -> Result<(), OpenError> {
        let (mut used, space) = match layers.base.usage() {
            Ok(Some(usage)) => usage,
            Ok(None) => return Ok(()),
            Err(e) => {
                self.report(e.to_string(), Remedy::CountOwners);
                return Ok(());
            }
        };
        // Raw devices have more in them than objects.
        let reserved = self.devices.layout.reserved().into_iter().map(|blocks| blocks.start.max(1)..blocks.end);
        let claimed_twice = reserved.filter(|run| run.start + used.change(run.clone(), true) < run.end).count();
        used.insert(0);
        if claimed_twice > 0 || used != *self.used.alloc.bitmap() {
            self.report(
                "the map of used blocks differs from the blocks of all objects".to_owned(),
                Remedy::CountOwners,
            );
        }
        // Counting fails for what has been reported already. Only sums can be compared: to which pool a block belongs that
        // several have depends on the order.
        let sums = |space: &Space| (space.blocks(), space.total());
        if claim_blocks(layers, size).is_ok_and(|counted| sums(&counted.space) != sums(&space)) {
            let line = "the recorded space of the pools differs from that of all objects".to_owned();
            self.report(line, Remedy::CountOwners);
        }
        Ok(())
    }

    /// Compares the recorded numbers of owners with those found.
    fn owners(&mut self) {
        let Used { recorded, counted, .. } = &mut self.used;
        let (recorded, counted) = (std::mem::take(recorded), std::mem::take(counted));
        let groups: BTreeSet<&u32> = recorded.keys().chain(counted.keys()).collect();
        for group in groups.into_iter().filter(|group| counted.get(group) != recorded.get(group)) {
            self.used.crcs.ignore(*group);
            let first = u64::from(*group) * GROUP;
            let line = format!("more or fewer objects share blocks from {first} on than is recorded");
            self.report(line, Remedy::CountOwners);
        }
    }

    /// Reports adjacent blocks that are damaged in the same way in one line: on a dying disk that can be all of them.
    fn report_bad(&mut self, owner: &str, bad: &[&Bad]) {
        let remedy = remedy_for_object(owner);
        for run in bad.chunk_by(|a, b| a.0.end == b.0.start && is_alike(&a.1, &b.1)) {
            let (at, end, why) = (run[0].0.start, run[run.len() - 1].0.end, &run[0].1);
            let to = if end - at == BLOCK { String::new() } else { format!(" to {end}") };
            self.report(format!("{owner} at {at}{to}: {why}"), remedy);
        }
    }

    /// Reads the blocks of a chunk, and returns those that are damaged.
    fn blocks(&mut self, chunk: &Chunk, first: u64, owner: &str) -> Vec<Bad> {
        let mut bad: Vec<Bad> = Vec::new();
        for ((i, block), is_intact) in (first..).zip(&chunk.0).zip(self.read_adjacent(chunk)) {
            let why = match block {
                Block::Hole => None,
                Block::Plain { phys, crc } if is_intact => self.stored(&[*phys], *crc, i, owner, |_| Ok(())),
                Block::Plain { phys, crc } => self.stored(&[*phys], *crc, i, owner, |check| check.read(block)),
                // A chunk has an extent once, whatever it has of it.
                Block::Packed(extent, _)
                    if chunk.blocks_in(extent).next().is_some_and(|(j, _)| i == first + j as u64) =>
                {
                    let places: Vec<Phys> = extent.places().collect();
                    self.stored(&places, extent.crc, i, owner, |check| check.unpack(extent))
                }
                Block::Packed(..) => None,
            };
            match (why, bad.last_mut()) {
                (Some(why), Some((run, same))) if run.end == i * BLOCK && is_alike(&why, same) => run.end += BLOCK,
                (why, _) => bad.extend(why.map(|why| (i * BLOCK..(i + 1) * BLOCK, why))),
            }
        }
        bad
    }

    /// Reads adjacent blocks that are not claimed yet together, and says for each block whether that has shown it intact.
    fn read_adjacent(&self, chunk: &Chunk) -> Vec<bool> {
        if self.depth == Depth::Metadata {
            return vec![false; chunk.0.len()];
        }
        let mut unread: Vec<Run> = contiguous_runs(&chunk.0).flat_map(gather::places).collect();
        unread.retain(|(first, _)| !self.used.alloc.bitmap().contains(*first));
        gather::start_reading(&*self.devices.block, &unread);
        let unclaimed = |block: &Block| match block {
            Block::Plain { phys, .. } if !self.used.alloc.bitmap().contains(*phys) => Some(*phys),
            _ => None,
        };
        let is_intact = |run: &[Block]| {
            let (Some(first), mut data) = (unclaimed(&run[0]), Vec::new()) else { return false };
            let read = self.devices.block.read_onto(first * BLOCK, run.len() * BLOCK as usize, &mut data);
            read.is_ok() && verify(run, &data).is_ok()
        };
        let runs = chunk.0.chunk_by(|a, b| unclaimed(a).is_some_and(|phys| unclaimed(b) == Some(phys + 1)));
        runs.flat_map(|run| std::iter::repeat_n(run.len() > 1 && is_intact(run), run.len())).collect()
    }

    /// Claims the places of what an object has at block `i`, and reads it once. Returns why it is damaged.
    fn stored(
        &mut self,
        places: &[Phys],
        crc: u32,
        i: u64,
        owner: &str,
        read: impl Fn(&Self) -> Result<(), String>,
    ) -> Option<String> {
        let (mut is_first, mut is_ours) = (true, None);
        for phys in places {
            is_first = self.used.claim(*phys, crc);
            if is_first {
                continue;
            }
            // If the checksum is right for this owner too, only the count is wrong.
            if self.used.is_recorded_as_shared(*phys) || *is_ours.get_or_insert_with(|| read(self).is_ok()) {
                self.used.count(*phys);
            } else {
                let line =
                    format!("{owner} at {}: block {phys} is used twice, or beyond the end of the disk", i * BLOCK);
                self.report_lost(line);
            }
        }
        if self.disputed.contains(&place(places[0]).0) {
            return read(self).err();
        }
        if !is_first || self.depth == Depth::Metadata {
            return self.used.bad.get(&places[0]).cloned();
        }
        let why = read(self).err()?;
        if self.used.is_recorded_as_shared(places[0]) {
            self.used.bad.insert(places[0], why.clone());
        }
        Some(why)
    }

    fn read(&self, block: &Block) -> Result<(), String> {
        let Block::Plain { phys, .. } = block else { return Ok(()) };
        let verified =
            |data: Vec<u8>| verify(std::slice::from_ref(block), &data).map_err(|(_, why)| io::Error::other(why));
        read_runs(&*self.devices.block, &[(*phys, 1)], verified).map_err(|e| e.to_string())
    }

    fn unpack(&self, extent: &Extent) -> Result<(), String> {
        let verified = |stored: Vec<u8>| extent.unpack(&stored, &mut Vec::new()).map_err(io::Error::other);
        read_runs(&*self.devices.block, &extent.runs, verified).map_err(|e| e.to_string())
    }
}
