//! Which blocks of the disk are in use as of a commit, so that opening a store need not go through all objects.
//!
//! An image of the bitmap, and the blocks that were taken and given back since. When these changes take much space, a
//! new image replaces both.

use std::sync::Arc;

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use super::cells::Blob;
use super::merge::Merge;
use super::segment::Reading;
use super::version::Version;
use crate::alloc::Run;
use crate::bitmap::Bitmap;
use crate::crc::crc32c;
use crate::device::BlockDevice;
use crate::kv::{KvError, Table};
use crate::overlay::Overlay;
use crate::read::blocks_in_row;
use crate::space::Space;

/// Changes are part of every manifest, so there are never more than this, …
const CHANGES_MAX: usize = 16 << 20;
/// … nor more than a fraction of the image, unless they are few.
const CHANGES_MIN: usize = 256 << 10;

#[derive(Debug, Clone, Default)]
pub struct Usage {
    image: Option<(Blob, u32)>,
    /// Runs of blocks in the order in which they were taken (with 1 in the lowest bit of their number) and given back.
    changes: Arc<Vec<u8>>,
    pub space: Space,
}

fn damaged() -> KvError {
    KvError::Damaged(" (the map of used blocks cannot be read)".to_owned())
}

/// The blocks in use. If the image is damaged, the rows tell as well, which takes longer.
pub fn of_version(device: &dyn BlockDevice, version: &Arc<Version>) -> Result<Bitmap, KvError> {
    version.usage.load(device).or_else(|e| {
        tracing::warn!("the used blocks are counted again: {e}");
        count(device, version)
    })
}

fn count(device: &dyn BlockDevice, version: &Arc<Version>) -> Result<Bitmap, KvError> {
    let mut used = Bitmap::default();
    for table in [Table::Object, Table::Chunk] {
        let (from, to) = ([table as u8], [table as u8 + 1]);
        let mut rows = Merge::range(device, Reading::Segments, version.clone(), &from, &to)?;
        while rows.next()? && *rows.key() < to[..] {
            let Some(row) = rows.value() else { continue };
            let blocks = blocks_in_row(table, Bytes::copy_from_slice(row))?;
            blocks.places().for_each(|phys| _ = used.insert(phys));
        }
    }
    Ok(used)
}

impl Usage {
    pub fn blob(&self) -> Option<Blob> {
        self.image.map(|(blob, _)| blob)
    }

    /// The image was copied to another place.
    pub fn move_image(&mut self, to: Blob) {
        self.image = self.image.map(|(_, crc)| (to, crc));
    }

    /// With an image that was just written.
    pub fn of(image: &[u8], blob: Blob, space: Space) -> Self {
        Self { image: Some((blob, crc32c(image))), changes: Arc::default(), space }
    }

    pub fn add(&mut self, overlay: &Overlay) {
        let changes = Arc::make_mut(&mut self.changes);
        let mut put = |runs: &[Run], taken: u64| {
            // Small objects take one block each, but mostly neighbours.
            for row in runs.chunk_by(|(first, blocks), (next, _)| first + blocks == *next) {
                let blocks: u64 = row.iter().map(|(_, blocks)| blocks).sum();
                changes.extend_from_slice(&row[0].0.to_le_bytes());
                changes.extend_from_slice(&(blocks << 1 | taken).to_le_bytes());
            }
        };
        // What was taken may have been given back at once, but not the other way round.
        put(&overlay.taken, 1);
        put(&overlay.freed, 0);
        self.space.merge(&overlay.space);
    }

    /// Whether a new image should be written.
    pub fn needs_image(&self) -> bool {
        let image = self.image.map_or(0, |(blob, _)| blob.len as usize);
        self.changes.len() > (image / 8).clamp(CHANGES_MIN, CHANGES_MAX)
    }

    /// The blocks in use.
    pub fn load(&self, device: &dyn BlockDevice) -> Result<Bitmap, KvError> {
        let mut used = Bitmap::default();
        if let Some((blob, crc)) = self.image {
            let image = blob.read_verified(device, 0..blob.len, crc);
            used = image.ok().and_then(|image| Bitmap::decode(&image)).ok_or_else(damaged)?;
        }
        for change in self.changes.as_chunks::<8>().0.chunks_exact(2) {
            let [first, blocks] = [change[0], change[1]].map(u64::from_le_bytes);
            for block in first..first + (blocks >> 1) {
                if blocks & 1 == 1 {
                    used.insert(block)
                } else {
                    used.remove(block)
                };
            }
        }
        Ok(used)
    }
}

impl Encode for Usage {
    fn encode(&self, e: &mut Encoder) {
        e.bool(self.image.is_some());
        if let Some((blob, crc)) = self.image {
            e.put(&blob);
            e.u32(crc);
        }
        e.blob(&self.changes);
        e.put(&self.space);
    }
}

impl Decode for Usage {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let image = if d.bool()? { Some((d.get()?, d.u32()?)) } else { None };
        Ok(Self { image, changes: Arc::new(d.blob()?.to_vec()), space: Space::decode_rest(d)? })
    }
}
