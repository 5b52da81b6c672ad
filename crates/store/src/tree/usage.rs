//! Which blocks of the disk are in use as of a commit, so that opening a store need not go through all objects.
//!
//! The disk is divided into parts. Each has an image of its bitmap, and the blocks that were taken and given back since.
//! When these changes take much space, the parts with the most of them get new images, so that no commit writes much of a large
//! map. A part is split when its image would have more than [`IMAGE_PAGES`] pages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use super::cells::Blob;
use super::merge::Merge;
use super::segment::Reading;
use super::storage::Storage;
use super::version::Version;
use super::writer::Writer;
use crate::alloc::Run;
use crate::bitmap::{Bitmap, PAGE, PAGE_BYTES};
use crate::crc::crc32c;
use crate::device::BlockDevice;
use crate::kv::{KvError, Table};
use crate::overlay::Overlay;
use crate::read::blocks_in_row;
use crate::space::Space;

/// How many pages of the bitmap an image has at most, empty ones not counted. It then takes up to 2 MiB.
const IMAGE_PAGES: usize = if cfg!(test) { 2 } else { 63 };
/// The space for the largest image.
pub const IMAGE_BYTES_MAX: u64 = ((IMAGE_PAGES + 1) * PAGE_BYTES) as u64;
/// A commit may write so many bytes of images, or as many as its manifest has of changes if that is more.
const IMAGES_OF_A_COMMIT: u64 = 4 * (IMAGE_PAGES * PAGE_BYTES) as u64;
/// No new image is written for fewer bytes of changes.
const CHANGES_MIN: u64 = if cfg!(test) { 1 << 10 } else { 256 << 10 };
/// About how many bytes of changes a checkpoint of scattered small writes adds.
const CHANGES_OF_A_COMMIT: u64 = if cfg!(test) { 16 } else { 128 << 10 };

#[derive(Debug, Clone)]
pub struct Usage {
    /// By their first block, which is that of a page of the bitmap. The first one is 0, and each ends where the next begins.
    parts: BTreeMap<u64, Part>,
    pub space: Space,
}

#[derive(Debug, Clone, Default)]
pub struct Part {
    image: Option<(Blob, u32)>,
    /// Runs of blocks in the order in which they were taken (with 1 in the lowest bit of their number) and given back.
    changes: Arc<Vec<u8>>,
}

fn damaged() -> KvError {
    KvError::Damaged(" (the map of used blocks cannot be read)".to_owned())
}

/// The blocks in use. If an image is damaged, the rows tell as well, which takes longer.
pub fn of_version(storage: &Storage, version: &Arc<Version>) -> Result<Bitmap, KvError> {
    version.usage.load(storage.device()).or_else(|e| count(storage, version, &e))
}

fn count(storage: &Storage, version: &Arc<Version>, why: &KvError) -> Result<Bitmap, KvError> {
    tracing::warn!("the used blocks are counted again: {why}");
    let mut used = Bitmap::default();
    for table in [Table::Object, Table::Chunk] {
        let (from, to) = ([table as u8], [table as u8 + 1]);
        version.check_readable(&from, &to)?;
        let mut rows = Merge::range(storage, Reading::Segments, version.clone(), &from, &to)?;
        while rows.next()? && *rows.key() < to[..] {
            let Some(row) = rows.value() else { continue };
            let blocks = blocks_in_row(table, Bytes::copy_from_slice(row))?;
            blocks.places().for_each(|phys| _ = used.insert(phys));
        }
    }
    Ok(used)
}

impl Writer {
    /// Writes new images until the changes are small enough or space runs out: the old ones are free only after the commit.
    /// After scattered deletions, that takes several commits.
    pub(super) fn limit_usage_changes(&mut self, version: &mut Version) -> Result<(), KvError> {
        let mut bytes_left = IMAGES_OF_A_COMMIT.max(version.usage.bytes_of_changes());
        while let Some(first) = version.usage.part_to_rewrite().filter(|_| bytes_left > 0) {
            let (part, mut used) = (&version.usage.parts[&first], Bitmap::default());
            if let Err(e) = part.load_into(self.storage.device(), &mut used) {
                // Counting reads all rows, and would be repeated by each checkpoint.
                if version.usage.blobs().map(|blob| blob.len as usize).sum::<usize>() > self.room_for_images() {
                    break;
                }
                let used = count(&self.storage, &Arc::new(version.clone()), &e)?;
                if used.encoded_len() <= self.room_for_images() {
                    self.replace_usage(&mut version.usage, &used)?;
                }
                break;
            }
            if used.encoded_len() > self.room_for_images().max(part.changes.len()) {
                break;
            }
            bytes_left = bytes_left.saturating_sub(used.encoded_len() as u64);
            self.free.extend(part.blob());
            self.write_parts(&mut version.usage, &used, first)?;
        }
        Ok(())
    }

    /// Writes new images as long as the manifest has no place because of its changes.
    pub(super) fn make_manifest_fit(&mut self, version: &mut Version) -> Result<(), KvError> {
        while self.is_out_of_reach(self.cells.find(denc::to_bytes(&*version, 0).len() as u64))
            && let Some(first) = version.usage.part_with_most_changes()
        {
            let (part, mut used) = (&version.usage.parts[&first], Bitmap::default());
            if part.load_into(self.storage.device(), &mut used).is_err() {
                break;
            }
            self.free.extend(part.blob());
            self.write_parts(&mut version.usage, &used, first)?;
        }
        Ok(())
    }

    /// Writes new images of the whole disk.
    pub(super) fn replace_usage(&mut self, usage: &mut Usage, used: &Bitmap) -> Result<(), KvError> {
        self.free.extend(usage.blobs());
        usage.parts.clear();
        self.write_parts(usage, used, 0)
    }

    /// Makes one or more parts of `used`, which has no block before `first`.
    fn write_parts(&mut self, usage: &mut Usage, used: &Bitmap, first: u64) -> Result<(), KvError> {
        let mut next = Some(first);
        while let Some(first) = next {
            let image;
            (image, next) = used.encode(first, IMAGE_PAGES);
            let image = if image.is_empty() { None } else { Some((self.write(&image)?, crc32c(&image))) };
            usage.parts.insert(first, Part { image, changes: Arc::default() });
        }
        Ok(())
    }
}

impl Usage {
    pub fn blobs(&self) -> impl Iterator<Item = Blob> {
        self.parts.values().filter_map(Part::blob)
    }

    /// The bytes of an image; `None` if it is damaged.
    pub fn read_image(&self, device: &dyn BlockDevice, blob: Blob) -> Option<Vec<u8>> {
        let (_, crc) = self.parts.values().filter_map(|part| part.image).find(|(image, _)| *image == blob)?;
        blob.read_verified(device, 0..blob.len, crc).ok()
    }

    /// An image was copied to another place.
    pub fn move_image(&mut self, from: Blob, to: Blob) {
        let images = self.parts.values_mut().filter_map(|part| part.image.as_mut());
        images.filter(|(blob, _)| *blob == from).for_each(|(blob, _)| *blob = to);
    }

    pub fn add(&mut self, overlay: &Overlay) {
        // What was taken may have been given back at once, but not the other way round.
        self.add_runs(&overlay.taken, true);
        self.add_runs(&overlay.freed, false);
        self.space.merge(&overlay.space);
    }

    fn add_runs(&mut self, runs: &[Run], taken: bool) {
        // Small objects take one block each, but mostly neighbours.
        for row in runs.chunk_by(|(first, blocks), (next, _)| first + blocks == *next) {
            let start = row[0].0;
            let mut end = start + row.iter().map(|(_, blocks)| blocks).sum::<u64>();
            while start < end {
                let (first, part) = self.parts.range_mut(..end).next_back().expect("the first part begins at 0");
                let from = start.max(*first);
                let change = [from, (end - from) << 1 | u64::from(taken)].map(u64::to_le_bytes);
                Arc::make_mut(&mut part.changes).extend_from_slice(change.as_flattened());
                end = from;
            }
        }
    }

    /// A part that may have to be split, or else the one with the most changes, if there are too many in all. Every manifest has
    /// all changes, and the fewer there may be, the more images a commit must write; at this limit, both take about as many bytes.
    fn part_to_rewrite(&self) -> Option<u64> {
        if let Some((first, _)) = self.parts.iter().find(|(_, part)| part.taken() > IMAGE_PAGES as u64 * PAGE) {
            return Some(*first);
        }
        let images: u64 = self.blobs().map(|blob| blob.len).sum();
        let changes_max = (images * CHANGES_OF_A_COMMIT / 2).isqrt().max(CHANGES_MIN);
        self.part_with_most_changes().filter(|_| self.bytes_of_changes() > changes_max)
    }

    fn part_with_most_changes(&self) -> Option<u64> {
        let changed = self.parts.iter().filter(|(_, part)| !part.changes.is_empty());
        changed.max_by_key(|(_, part)| part.changes.len()).map(|(first, _)| *first)
    }

    pub fn bytes_of_changes(&self) -> u64 {
        self.parts.values().map(|part| part.changes.len() as u64).sum()
    }

    /// The blocks in use.
    pub fn load(&self, device: &dyn BlockDevice) -> Result<Bitmap, KvError> {
        let mut used = Bitmap::default();
        self.parts.values().try_for_each(|part| part.load_into(device, &mut used))?;
        Ok(used)
    }

    /// All parts but the first, which [`Encode`] leaves out because small disks have none.
    pub fn further_parts(&self) -> impl ExactSizeIterator<Item = (&u64, &Part)> {
        self.parts.iter().skip(1)
    }

    /// Adds one of [`Self::further_parts`], in their order.
    pub fn push_part(&mut self, first: u64, part: Part) -> Result<(), DecodeError> {
        if !first.is_multiple_of(PAGE) || self.parts.range(first..).next().is_some() {
            return Err(DecodeError::Invalid { what: "first block of a part of the disk", value: first });
        }
        self.parts.insert(first, part);
        Ok(())
    }
}

impl Default for Usage {
    fn default() -> Self {
        Self { parts: [(0, Part::default())].into(), space: Space::default() }
    }
}

impl Part {
    fn blob(&self) -> Option<Blob> {
        self.image.map(|(blob, _)| blob)
    }

    /// Each run, and whether it was taken.
    fn changes(&self) -> impl Iterator<Item = (Run, bool)> {
        self.changes.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(|change| {
            let [first, blocks] = change.map(u64::from_le_bytes);
            ((first, blocks >> 1), blocks & 1 == 1)
        })
    }

    /// How many blocks were taken since its image was written.
    fn taken(&self) -> u64 {
        self.changes().filter(|(_, taken)| *taken).map(|((_, blocks), _)| blocks).sum()
    }

    /// Adds its blocks to those of the parts before it.
    fn load_into(&self, device: &dyn BlockDevice, used: &mut Bitmap) -> Result<(), KvError> {
        if let Some((blob, crc)) = self.image {
            let image = blob.read_verified(device, 0..blob.len, crc);
            image.ok().and_then(|image| used.append_encoded(&image)).ok_or_else(damaged)?;
        }
        self.changes().for_each(|((first, blocks), taken)| _ = used.change(first..first + blocks, taken));
        Ok(())
    }
}

impl Encode for Part {
    fn encode(&self, e: &mut Encoder) {
        e.bool(self.image.is_some());
        if let Some((blob, crc)) = self.image {
            e.put(&blob);
            e.u32(crc);
        }
        e.blob(&self.changes);
    }
}

impl Decode for Part {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let image = if d.bool()? { Some((d.get()?, d.u32()?)) } else { None };
        Ok(Self { image, changes: Arc::new(d.blob()?.to_vec()) })
    }
}

impl Encode for Usage {
    fn encode(&self, e: &mut Encoder) {
        e.put(&self.parts[&0]);
        e.put(&self.space);
    }
}

impl Decode for Usage {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { parts: [(0, d.get()?)].into(), space: Space::decode_rest(d)? })
    }
}
