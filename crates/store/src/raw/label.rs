//! The superblock of a raw device: a text in two places, each with its checksum.
//!
//! On the main device it also says which of its space the metadata has. It is written to one place, synced, written to
//! the other, and synced again, so that one of the two is intact at any time. The one that was written later counts.

use std::io;

use crate::aligned::{ALIGN, AlignedBuf};
use crate::device::{BlockDevice, read_repeatedly};
use crate::superblock::{Fields, SIGNATURE, Superblock, SuperblockError};

/// Space for a superblock.
pub const AREA: u64 = 1 << 20;
/// Where it is. Tools that partition, format or wipe a disk by mistake begin at the start, and most end within 8 MiB.
pub const PLACES: [u64; 2] = [0, 8 << 20];
/// Where the log is on the device that has it, and where space for data and metadata begins.
pub const LOG_AT: u64 = PLACES[1] + AREA;

/// With a superblock this long, a device counts as full. The rest is for what accepted writes and deletions need.
const CROWDED: usize = AREA as usize * 3 / 4;

/// What a store uses a device for. Ceph calls them `block`, `block.wal` and `block.db`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Object data, and everything that has no device of its own.
    Block,
    /// The log.
    Wal,
    /// Metadata as far as it fits, and the log if that has no device of its own.
    Db,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Block, Self::Wal, Self::Db];

    /// The name of the link in the OSD's folder.
    pub fn link(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Wal => "block.wal",
            Self::Db => "block.db",
        }
    }
}

/// A piece of the metadata's address space, and the blocks that hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// Its first block in the address space.
    pub at: u64,
    /// [`Role::Db`] or [`Role::Block`].
    pub on: Role,
    pub first: u64,
    pub blocks: u64,
}

/// The metadata's address space.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvSpace {
    /// Its length in bytes.
    pub len: u64,
    /// How many blocks it gets at once.
    pub segment: u64,
    /// Sorted; what is missing reads as zeros.
    pub pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// Its size is that of this device.
    pub superblock: Superblock,
    pub role: Role,
    /// When the store was created, in nanoseconds since 1970. All devices of a store have the same.
    pub created: u64,
    /// How often it was written.
    pub written: u64,
    /// Grows with each start, on all devices of a store; 0 if unknown. See [`crate::raw::generation`].
    pub generation: u64,
    /// Which devices the store has besides the main one.
    pub others: Vec<Role>,
    /// Only on the main device.
    pub kv: KvSpace,
    /// Whether it begins with the [`SIGNATURE`]. A device that was formatted without it stays so, because the program that did
    /// that would take it for BlueStore.
    pub has_signature: bool,
}

impl Label {
    fn to_text(&self) -> String {
        let mut fields: Fields = [
            ("device".to_owned(), self.role.link().to_owned()),
            ("created".to_owned(), self.created.to_string()),
            ("written".to_owned(), self.written.to_string()),
        ]
        .into();
        if self.generation > 0 {
            fields.insert("generation".to_owned(), self.generation.to_string());
        }
        let others: Vec<_> = self.others.iter().map(|role| role.link()).collect();
        fields.insert("other_devices".to_owned(), others.join(" "));
        if self.role == Role::Block {
            fields.insert("kv_len".to_owned(), self.kv.len.to_string());
            fields.insert("kv_segment".to_owned(), self.kv.segment.to_string());
            for on in [Role::Block, Role::Db] {
                let mut last = None;
                let pieces = self.kv.pieces.iter().filter(|piece| piece.on == on);
                let pieces: Vec<_> = pieces.map(|piece| piece_text(piece, last.replace(piece))).collect();
                fields.insert(format!("kv on {}", on.link()), pieces.join(" "));
            }
        }
        let signature = if self.has_signature { SIGNATURE } else { "" };
        signature.to_owned() + &self.superblock.to_text_with(&fields)
    }

    fn from_text(text: &str) -> Result<Self, SuperblockError> {
        let after_signature = text.strip_prefix(SIGNATURE);
        let (superblock, fields) = Superblock::from_text_with(after_signature.unwrap_or(text))?;
        let bad = || SuperblockError::Damaged("a field of its device is missing or malformed");
        let field = |name: &str| fields.get(name).map(String::as_str).ok_or_else(bad);
        let number = |name: &str| field(name)?.parse::<u64>().map_err(|_| bad());
        let role = |name: &str| Role::ALL.into_iter().find(|role| role.link() == name).ok_or_else(bad);
        let mut label = Self {
            role: role(field("device")?)?,
            created: number("created")?,
            written: number("written")?,
            generation: if fields.contains_key("generation") { number("generation")? } else { 0 },
            others: field("other_devices")?.split_whitespace().map(role).collect::<Result<_, _>>()?,
            kv: KvSpace::default(),
            has_signature: after_signature.is_some(),
            superblock,
        };
        if label.role == Role::Block {
            label.kv.len = number("kv_len")?;
            label.kv.segment = number("kv_segment")?.max(1);
            for on in [Role::Block, Role::Db] {
                let mut last = None;
                for piece in field(&format!("kv on {}", on.link()))?.split_whitespace() {
                    last = Some(parse_piece(piece, on, last).ok_or_else(bad)?);
                    label.kv.pieces.extend(last);
                }
            }
            label.kv.pieces.sort_unstable_by_key(|piece| piece.at);
        }
        Ok(label)
    }

    /// Whether the log is on this device.
    pub fn has_log(&self) -> bool {
        match self.role {
            Role::Wal => true,
            Role::Db => !self.others.contains(&Role::Wal),
            Role::Block => self.others.is_empty(),
        }
    }

    /// Where space for data and metadata begins.
    pub fn space_at(&self) -> u64 {
        LOG_AT + if self.has_log() { self.superblock.wal_ring } else { 0 }
    }

    /// Whether the list of the metadata's space is so long that metadata should not grow any more.
    pub fn is_crowded(&self) -> bool {
        self.to_text().len() >= CROWDED
    }

    /// Writes both copies durably. What they refer to must have been synced.
    pub fn write(&self, device: &dyn BlockDevice) -> io::Result<()> {
        let text = self.to_text();
        if text.len() as u64 >= AREA {
            let why = "free space is too fragmented: the list of the metadata's space is full";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let mut buf = AlignedBuf::default();
        buf.extend_from_slice(text.as_bytes());
        // At least one zero marks the end.
        buf.resize((text.len() + 1).next_multiple_of(ALIGN));
        for place in worse_first(device) {
            device.write_direct_at(place, buf.as_slice())?;
            device.sync()?;
        }
        Ok(())
    }
}

/// How often the copy at this place was written, if it is intact.
fn times_written(device: &dyn BlockDevice, place: u64) -> Option<u64> {
    Some(read_copy(device, place).ok()??.ok()?.written)
}

/// Whether the last [`Label::write`] reached both copies. If not, the newer one may not even be synced, and nothing must come to
/// depend on it.
pub fn copies_agree(device: &dyn BlockDevice) -> bool {
    let [first, second] = PLACES.map(|place| times_written(device, place));
    first == second
}

/// The order in which to write the copies. An earlier crash may have left only one that is intact and current, and that one
/// must stay until the other has been written.
fn worse_first(device: &dyn BlockDevice) -> [u64; 2] {
    let [first, second] = PLACES;
    if times_written(device, second) < times_written(device, first) { [second, first] } else { PLACES }
}

/// `AT:FIRST+BLOCKS`, shortened by what follows from the piece before it: `AT:` if it continues that one, `FIRST` to the
/// difference if it lies before it on the device, `+BLOCKS` if it is as long. On a full disk, where free space is scattered,
/// the list has a hundred thousand pieces.
fn piece_text(piece: &Piece, last: Option<&Piece>) -> String {
    let is_next = last.is_some_and(|last| last.at + last.blocks == piece.at);
    let at = if is_next { String::new() } else { format!("{}:", piece.at) };
    let before = last.and_then(|last| last.first.checked_sub(piece.first));
    let first = before.map_or_else(|| piece.first.to_string(), |before| format!("-{before}"));
    let is_as_long = last.is_some_and(|last| last.blocks == piece.blocks);
    let blocks = if is_as_long { String::new() } else { format!("+{}", piece.blocks) };
    at + &first + &blocks
}

fn parse_piece(text: &str, on: Role, last: Option<Piece>) -> Option<Piece> {
    let (at, rest) = match text.split_once(':') {
        Some((at, rest)) => (at.parse().ok()?, rest),
        None => (last?.at.checked_add(last?.blocks)?, text),
    };
    let (first, blocks) = match rest.split_once('+') {
        Some((first, blocks)) => (first, blocks.parse().ok()?),
        None => (rest, last?.blocks),
    };
    let first = match first.strip_prefix('-') {
        Some(before) => last?.first.checked_sub(before.parse().ok()?)?,
        None => first.parse().ok()?,
    };
    Some(Piece { at, on, first, blocks })
}

/// What is in the places of a device's superblock.
#[derive(Debug)]
pub enum Found {
    Label(Box<Label>),
    /// The beginning of the device has been overwritten since the store was created.
    Overwritten(Box<Label>),
    Nothing,
}

/// Reads the superblock of a device.
///
/// # Errors
/// If there is one, but both copies are damaged, or it has an unknown format.
pub fn read(device: &dyn BlockDevice) -> Result<Found, SuperblockError> {
    choose(PLACES.map(|place| read_copy_repeatedly(device, place)))
}

fn choose([first, second]: [Copy; 2]) -> Result<Found, SuperblockError> {
    // A bad sector damages one copy. Only where there is no other one, it may hide a store.
    Ok(match (first, second) {
        (None, Some(Err(e @ SuperblockError::Io(_)))) => return Err(e),
        (None, None | Some(Err(_))) => Found::Nothing,
        (None, Some(Ok(label))) => Found::Overwritten(label.into()),
        (Some(Ok(a)), Some(Ok(b))) if a.created == b.created && b.written > a.written => Found::Label(b.into()),
        (Some(Ok(label)), _) | (Some(Err(_)), Some(Ok(label))) => Found::Label(label.into()),
        (Some(Err(e)), _) => return Err(e),
    })
}

/// The superblock that is on the disk now, whatever the page cache has, if there is one. Each copy is read only once, because
/// every checkpoint does this, and a bad sector can take seconds.
pub fn read_from_disk(device: &dyn BlockDevice) -> Option<Label> {
    PLACES.into_iter().for_each(|place| device.drop_cached(place, AREA));
    match choose(PLACES.map(|place| read_copy(device, place).unwrap_or_else(|e| Some(Err(e.into()))))).ok()? {
        Found::Label(label) | Found::Overwritten(label) => Some(*label),
        Found::Nothing => None,
    }
}

type Copy = Option<Result<Label, SuperblockError>>;

fn read_copy_repeatedly(device: &dyn BlockDevice, place: u64) -> Copy {
    let read = || match read_copy(device, place) {
        Ok(Some(Ok(label))) => Ok(label),
        Ok(other) => Err(other.and_then(Result::err)),
        Err(e) => Err(Some(e.into())),
    };
    read_repeatedly(read, || device.drop_cached(place, AREA)).map_or_else(|e| e.map(Err), |label| Some(Ok(label)))
}

/// `None`: no superblock begins here.
fn read_copy(device: &dyn BlockDevice, place: u64) -> io::Result<Copy> {
    let end = (place + AREA).min(device.len());
    let mut text = Vec::new();
    let mut at = place;
    while at < end && !text.contains(&0) {
        // Most fit into the first block.
        let n = if at == place { ALIGN as u64 } else { AREA / 4 }.min(end - at);
        device.read_onto(at, n as usize, &mut text)?;
        if !Superblock::begins(&text) {
            return Ok(None);
        }
        at += n;
    }
    let len = text.iter().position(|b| *b == 0).unwrap_or(text.len());
    // A device may end before this place. A loop device without a file has no bytes at all.
    Ok((len > 0).then(|| Label::from_text(&String::from_utf8_lossy(&text[..len]))))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use types::Uuid;

    use super::*;
    use crate::sim::{CrashLoss, SimDevice, SimDisk};

    fn label() -> Label {
        let meta = [("whoami".to_owned(), "3".to_owned())].into();
        let superblock =
            Superblock { uuid: Uuid::from_random([7; 16]), size: 64 << 20, wal_ring: 1 << 20, log_tag: Some(1), meta };
        let piece = |at, on, first| Piece { at, on, first, blocks: 16 };
        let pieces = [(0, Role::Db, 7000), (16, Role::Block, 9000), (32, Role::Block, 8000), (48, Role::Db, 8000)];
        let pieces = pieces.map(|(at, on, first)| piece(at, on, first)).into();
        let kv = KvSpace { len: 1 << 20, segment: 16, pieces };
        let others = vec![Role::Db];
        Label { superblock, role: Role::Block, created: 5, written: 1, generation: 3, others, kv, has_signature: true }
    }

    fn found(device: &SimDevice) -> u64 {
        match read(device).unwrap() {
            Found::Label(label) => label.written,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_list_of_the_metadatas_space_has_room_for_a_gigabyte_in_single_blocks() {
        let mut label = label();
        // Every third block is free.
        label.kv.pieces = scattered(250_000, 3);
        assert!(!label.is_crowded());
        assert!(Label::from_text(&label.to_text()).unwrap() == label);
    }

    /// Single blocks at this distance.
    fn scattered(count: u64, distance: u64) -> Vec<Piece> {
        (0..count).map(|at| Piece { at, on: Role::Block, first: (1 << 32) - distance * at, blocks: 1 }).collect()
    }

    #[test]
    fn a_list_with_large_gaps_is_crowded_before_it_is_full() {
        let mut label = label();
        label.kv.pieces = scattered(140_000, 2000);
        assert!(label.is_crowded() && (label.to_text().len() as u64) < AREA);
    }

    #[test]
    fn two_power_failures_in_a_row_leave_the_superblock_that_was_last_read_or_a_later_one() {
        let mut label = label();
        let mut random = 1_u64;
        let mut cut = |disk: &SimDisk, written: u64, ops: u64| {
            (label.written, label.kv.pieces) = (written, scattered(3000, 100 + written));
            disk.fail_after(Some(ops));
            let _ = label.write(&*disk.block);
            disk.crash(CrashLoss::Random, &mut |n| {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (random >> 33) % n
            })
        };
        for ops in (0..8).flat_map(|_| 0..16) {
            let disk = SimDisk::new();
            disk.block.set_len(16 << 20).unwrap();
            let whole = cut(&disk, 1, 4);
            let once = cut(&whole, 2, ops / 4);
            let before = found(&once.block);
            assert!(found(&cut(&once, before + 1, ops % 4).block) >= before, "{ops}");
        }
    }

    #[test]
    fn a_label_is_written_again_with_the_first_line_that_it_had() {
        for (has_signature, first_line) in [(true, "bluestore block device\n"), (false, "spirula store, format")] {
            let device = SimDevice::default();
            device.set_len(64 << 20).unwrap();
            Label { has_signature, ..label() }.write(&device).unwrap();
            let Found::Label(found) = read(&device).unwrap() else { panic!("no label") };
            assert!(found.to_text().starts_with(first_line));
        }
    }

    #[test]
    fn the_list_of_format_4_is_read_as_well() {
        let last = Piece { at: 0, on: Role::Db, first: 5, blocks: 16 };
        assert_eq!(parse_piece("16:9000+16", Role::Db, Some(last)), Some(Piece { at: 16, first: 9000, ..last }));
        assert_eq!(parse_piece("-6", Role::Db, Some(last)), None);
        assert_eq!(parse_piece("7", Role::Db, None), None);
    }

    #[test]
    fn the_later_of_two_intact_copies_counts_and_one_is_enough() {
        let device = SimDevice::default();
        device.set_len(64 << 20).unwrap();
        assert_matches!(read(&device).unwrap(), Found::Nothing);
        let old = label();
        old.write(&device).unwrap();
        assert_eq!(Label::from_text(&old.to_text()).unwrap(), old);
        let new = Label { written: 2, ..old };
        let (whole, half) = (SimDevice::default(), new.to_text());
        whole.set_len(64 << 20).unwrap();
        new.write(&whole).unwrap();
        // A crash between the two writes.
        device.write_at(PLACES[0], half.as_bytes()).unwrap();
        assert_eq!(found(&device), 2);
        for place in PLACES {
            whole.flip_bits(place + 60, 1);
            assert_eq!(found(&whole), 2);
            whole.flip_bits(place + 60, 1);
        }
        whole.write_at(0, &[0; 4096]).unwrap();
        assert_matches!(read(&whole).unwrap(), Found::Overwritten(_));
    }

    #[test]
    fn a_bad_sector_in_one_copy_hides_no_store_and_is_written_again() {
        for place in PLACES {
            let device = SimDevice::default();
            device.set_len(64 << 20).unwrap();
            label().write(&device).unwrap();
            device.make_page_unreadable(place / 4096);
            assert_eq!(found(&device), 1);
            device.write_at(PLACES[1] - place, &[0; 4096]).unwrap();
            assert!(read(&device).is_err(), "nobody knows whose device this is");
            label().write(&device).unwrap();
            assert_eq!(found(&device), 1);
        }
    }
}
