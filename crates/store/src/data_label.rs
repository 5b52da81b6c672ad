//! The label in the first block of the file `block`, which says whose data the file has.
//!
//! Replay and new writes would destroy the data in another store's file, so that is refused. A file without a readable label
//! is accepted: earlier versions wrote none, and a bad sector there harms no object.

use std::io;

use types::Uuid;

use crate::crc::crc32c;
use crate::device::BlockDevice;
use crate::onode::BLOCK;

const MAGIC: &[u8; 8] = b"SPIRDATA";

/// Labels the file of a new store.
pub fn write(block: &dyn BlockDevice, uuid: Uuid) -> io::Result<()> {
    block.write_at(0, &encode(uuid))
}

/// The store that the file belongs to, if it says so.
pub fn owner(block: &dyn BlockDevice) -> Option<Uuid> {
    let mut label = [0; BLOCK as usize];
    block.read_at(0, &mut label).ok()?;
    let uuid = Uuid(*label.strip_prefix(MAGIC)?.first_chunk()?);
    (encode(uuid) == label).then_some(uuid)
}

fn encode(uuid: Uuid) -> Vec<u8> {
    let mut label = [&MAGIC[..], &uuid.0].concat();
    label.extend(crc32c(&label).to_le_bytes());
    label.resize(BLOCK as usize, 0);
    label
}
