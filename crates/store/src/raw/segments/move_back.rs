//! Moves metadata that has spilled over back to its own device when that has space again, for example because it was
//! enlarged.
//!
//! A segment keeps its addresses, so the tree does not notice. A read that has looked up the old blocks may find other data
//! there; its checksum then fails, and it is repeated.

use std::io;
use std::sync::atomic::Ordering;

use super::{Segments, locked};
use crate::device::BlockDevice;
use crate::onode::BLOCK;
use crate::raw::label::{Piece, Role};

/// How many blocks are copied at once.
const COPIED_TOGETHER: u64 = 256;
/// How often a segment is copied before it is left where it is.
const ATTEMPTS: usize = 3;

impl Segments {
    /// Moves one segment; `false` if there is none to move, or no space for it.
    ///
    /// # Errors
    /// A write or a sync has failed.
    pub fn move_back(&self) -> io::Result<bool> {
        let Some(space) = &self.db_space else { return Ok(false) };
        let _writing = locked(&self.writing);
        let Some(at) = self.next_spilled() else { return Ok(false) };
        let Some(pieces) = self.allocate_on(Role::Db, at) else { return Ok(false) };
        for _ in 0..ATTEMPTS {
            if self.copy_to(&pieces)? {
                let mut map = self.write_map();
                map.remove(at..at + self.segment);
                map.add(pieces);
                drop(map);
                return self.sync().map(|()| true);
            }
        }
        tracing::warn!("a part of the metadata cannot be copied to `block.db`, and stays on the main device");
        pieces.iter().for_each(|piece| space.give_back(piece.first..piece.first + piece.blocks));
        self.movable_from.store(at + self.segment, Ordering::Relaxed);
        Ok(true)
    }

    /// The address of the first movable segment on the main device.
    fn next_spilled(&self) -> Option<u64> {
        let (map, from) = (self.read_map(), self.movable_from.load(Ordering::Relaxed));
        let mut spilled = map.kv.pieces.iter().filter(|piece| piece.on == Role::Block);
        spilled.find(|piece| piece.at + piece.blocks > from).map(|piece| piece.at.max(from))
    }

    /// Copies what is at the addresses of these pieces to their blocks. Returns whether both are equal when they are read
    /// from the disks again: the original is about to be freed, and only the tree knows the checksums.
    fn copy_to(&self, pieces: &[Piece]) -> io::Result<bool> {
        let db = self.device(Role::Db);
        for (at, place, len) in pieces.iter().flat_map(parts_of) {
            let mut bytes = vec![0; len];
            if self.read_mapped(at, &mut bytes).is_err() {
                return Ok(false);
            }
            db.write_at(place, &bytes)?;
        }
        db.sync()?;
        for (at, place, len) in pieces.iter().flat_map(parts_of) {
            self.drop_cached(at, len as u64);
            db.drop_cached(place, len as u64);
        }
        Ok(pieces.iter().flat_map(parts_of).all(|(at, place, len)| {
            let (mut original, mut copy) = (vec![0; len], vec![0; len]);
            self.read_mapped(at, &mut original).is_ok() && db.read_at(place, &mut copy).is_ok() && original == copy
        }))
    }
}

/// Address, place on the device and length of each part that is copied at once, in bytes.
fn parts_of(piece: &Piece) -> impl Iterator<Item = (u64, u64, usize)> {
    (0..piece.blocks).step_by(COPIED_TOGETHER as usize).map(|done| {
        let blocks = COPIED_TOGETHER.min(piece.blocks - done);
        ((piece.at + done) * BLOCK, (piece.first + done) * BLOCK, (blocks * BLOCK) as usize)
    })
}
