//! Finds out what a device holds, so that none is overwritten by mistake.

use std::fmt;
use std::io;
use std::path::Path;

use sorted::SortedMap;
use types::Uuid;

use crate::device::{Access, BlockDevice, FileDevice};
use crate::raw::generation::{Outdated, outdated};
use crate::raw::label::{self, AREA, Found, LOG_AT, Label, PLACES, Role};
use crate::raw::{DeviceError, disk};
use crate::superblock::{SIGNATURE, Superblock, SuperblockError};

/// Whom a device belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The OSD's UUID.
    pub uuid: Uuid,
    pub role: Role,
    /// When the store was created, in seconds since 1970.
    pub created: u64,
    pub(super) created_ns: u64,
    generation: u64,
    /// The devices that the store has besides the main one.
    pub others: Vec<Role>,
    /// The size that the store uses.
    pub size: u64,
    /// The metadata given when the store was created: `daemon` (such as `osd.3`), `fsid` (the cluster), …
    pub meta: SortedMap<String, String>,
}

impl Identity {
    /// Whether this device is an old copy, or that of an earlier store, given the main device with the same UUID.
    pub fn is_outdated(&self, main: &Self) -> bool {
        self.created_ns != main.created_ns || outdated(main.generation, self.generation) == Some(Outdated::Other)
    }
}

impl From<&Label> for Identity {
    fn from(label: &Label) -> Self {
        let created = label.created / 1_000_000_000;
        let Superblock { uuid, size, meta, .. } = label.superblock.clone();
        Self {
            uuid,
            role: label.role,
            created,
            created_ns: label.created,
            others: label.others.clone(),
            generation: label.generation,
            size,
            meta,
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |name: &str| self.meta.get(name).map_or("unknown", String::as_str);
        write!(f, "the store of {} of cluster {} (`{}`)", of("daemon"), of("fsid"), self.role.link())
    }
}

/// What a device holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contents {
    /// Its first and last mebibyte are zeros, and it has no known signature.
    Nothing,
    /// Only its last mebibyte has data. An interrupted `mkfs` can leave that.
    DataAtEnd,
    /// Other data without a known signature.
    Unknown(&'static str),
    Store(Box<Identity>),
    /// A store of which the beginning was overwritten, by zeros or something unknown.
    OverwrittenStore(Box<Identity>),
    /// A store beside whose superblock there is the signature of something else.
    ReusedStore(Box<Identity>, &'static str),
    /// A store whose superblock cannot be read, and why.
    DamagedStore(String),
    /// A file system, a partition table, …
    Other(&'static str),
}

impl Contents {
    /// Whether the device may have been empty when `mkfs` began with it.
    pub fn may_be_unfinished(&self) -> bool {
        matches!(self, Self::Nothing | Self::DataAtEnd)
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("nothing"),
            Self::DataAtEnd => f.write_str(UNKNOWN),
            Self::Store(identity) => write!(f, "{identity}"),
            Self::OverwrittenStore(identity) => write!(
                f,
                "{identity}, of which the beginning was overwritten (`spirula store repair` restores its superblock)"
            ),
            Self::ReusedStore(identity, what) => {
                write!(f, "{what}, written over {identity} (if by mistake, `wipefs` removes its signature)")
            }
            Self::DamagedStore(why) => write!(f, "a damaged store: {why}"),
            Self::Unknown(what) | Self::Other(what) => f.write_str(what),
        }
    }
}

/// Bytes that reveal what a device holds, by their place. The first that is there counts.
const SIGNATURES: [(u64, &[u8], &str); 22] = [
    (0, b"bluestore block device", "an OSD of Ceph (BlueStore)"),
    (0, b"LUKS\xba\xbe", "an encrypted volume (LUKS)"),
    (0, b"XFSB", "an XFS file system"),
    (0, b"\xfc\x4e\x2b\xa9", "a member of a RAID"),
    (4096, b"\xfc\x4e\x2b\xa9", "a member of a RAID"),
    (0, b"LABELONE", "an LVM physical volume"),
    (512, b"LABELONE", "an LVM physical volume"),
    (1024, b"LABELONE", "an LVM physical volume"),
    (1536, b"LABELONE", "an LVM physical volume"),
    (512, b"EFI PART", "a partition table (GPT)"),
    (4096, b"EFI PART", "a partition table (GPT)"),
    (1080, b"\x53\xef", "an ext2, ext3 or ext4 file system"),
    (1024, b"\x10\x20\xf5\xf2", "an F2FS file system"),
    (4086, b"SWAPSPACE2", "swap space"),
    (4086, b"SWAP-SPACE", "swap space"),
    (4120, b"\xc6\x85\x73\xf6\x4e\x1a\x45\xca", "a bcache device"),
    (32_769, b"CD001", "an ISO 9660 file system"),
    (65_600, b"_BHRfS_M", "a Btrfs file system"),
    (131_072, b"\x0c\xb1\xba\x00", "a member of a ZFS pool"),
    (3, b"NTFS    ", "an NTFS file system"),
    (510, b"\x55\xaa", "a partition table (MBR) or a FAT file system"),
    (LOG_AT, b"SPIRWAL1", LOST_LOG),
];

/// Where LUKS2 may have a copy of its header, between the superblocks. `blkid` looks there on every disk.
pub const PROBED: [u64; 3] = [1 << 20, 2 << 20, 4 << 20];

const LOST_LOG: &str = "the log of a store whose superblock is lost";
const UNKNOWN: &str = "unknown data";

/// How much of a device's beginning and end must be zero for it to count as empty.
const MARGIN: u64 = AREA;

/// `has_label`: the device has a superblock, which may be damaged.
fn signature(device: &dyn BlockDevice, has_label: bool) -> io::Result<Option<&'static str>> {
    let mut head = vec![0; device.len().min(512) as usize];
    device.read_at(0, &mut head)?;
    // A store has BlueStore's first line too, but no UUID as its second.
    let is_uuid = |line: &str| line.parse::<Uuid>().is_ok();
    let rest = head.strip_prefix(SIGNATURE.trim_end().as_bytes()).map(String::from_utf8_lossy);
    let is_ours = has_label && rest.is_some_and(|rest| !rest.lines().nth(1).is_some_and(is_uuid));
    for (at, bytes, what) in SIGNATURES.into_iter().filter(|(at, ..)| !is_ours || *at != 0) {
        let mut found = vec![0; bytes.len()];
        if at + bytes.len() as u64 <= device.len() {
            device.read_at(at, &mut found)?;
            if found == bytes {
                return Ok(Some(what));
            }
        }
    }
    Ok(None)
}

/// What else has been put on a device that has a superblock: a partition table or a RAID may leave the first bytes alone. A
/// bad sector is no reason to think so.
pub(super) fn reused_for(device: &dyn BlockDevice) -> Option<&'static str> {
    signature(device, true).ok().flatten().filter(|what| *what != LOST_LOG)
}

/// What a device without a known signature holds. Somebody may miss even unknown data, such as an encrypted volume.
fn without_signature(device: &dyn BlockDevice) -> io::Result<Contents> {
    let mut bytes = vec![0; MARGIN.min(device.len()) as usize];
    let is_empty = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    device.read_at(0, &mut bytes)?;
    if !is_empty(&bytes) {
        return Ok(Contents::Unknown(UNKNOWN));
    }
    for at in PROBED.into_iter().filter(|at| at + MARGIN <= device.len()) {
        device.read_at(at, &mut bytes[..512])?;
        if bytes.starts_with(b"SKUL\xba\xbe") {
            return Ok(Contents::Unknown("remains of an encrypted volume (LUKS)"));
        }
    }
    device.read_at(device.len().saturating_sub(MARGIN), &mut bytes)?;
    // The second copy of a GPT is in the last sector.
    if bytes.windows(8).step_by(512).any(|bytes| bytes == b"EFI PART") {
        return Ok(Contents::Unknown("remains of a partition table (GPT)"));
    }
    Ok(if is_empty(&bytes) { Contents::Nothing } else { Contents::DataAtEnd })
}

/// What a device holds.
pub fn of(device: &dyn BlockDevice) -> io::Result<Contents> {
    let label = label::read(device);
    if let Ok(Found::Label(label)) = &label {
        let identity = Box::new((&**label).into());
        return Ok(match reused_for(device) {
            Some(what) => Contents::ReusedStore(identity, what),
            None => Contents::Store(identity),
        });
    }
    let has_copy = matches!(label, Ok(Found::Overwritten(_)));
    let has_label = !matches!(label, Ok(Found::Nothing));
    if let Some(what) = signature(device, has_label)?.filter(|what| !has_copy || *what != LOST_LOG) {
        return Ok(Contents::Other(what));
    }
    match label {
        Ok(Found::Overwritten(label)) => Ok(Contents::OverwrittenStore(Box::new((&*label).into()))),
        Ok(_) => without_signature(device),
        Err(SuperblockError::Io(e)) => Err(e),
        Err(e) => Ok(Contents::DamagedStore(types::error_chain(&e))),
    }
}

/// What a device, or a file that serves as one, holds. It may be in use.
///
/// # Errors
/// It is missing, or cannot be read.
pub fn contents(path: &Path) -> Result<Contents, DeviceError> {
    let device = FileDevice::read_only(path, disk::open_for_reading(path)?).map_err(|e| DeviceError::new(path, e))?;
    // It may have been written under another name, or by another host.
    device.drop_cached(0, LOG_AT + AREA);
    of(&device).map_err(|e| DeviceError::new(path, e))
}

/// Who a device belongs to, if it has a store, or part of one. It may be in use.
pub fn identify(path: &Path) -> Option<Identity> {
    match contents(path) {
        Ok(Contents::Store(identity)) => Some(*identity),
        _ => None,
    }
}

/// Checks that nobody has a device open for itself.
///
/// # Errors
/// It is in use, or missing.
pub fn check_not_in_use(path: &Path) -> Result<(), DeviceError> {
    disk::open_exclusively(path, Access::Read).map(drop)
}

/// Destroys what a device holds: overwrites all places where a store or something else could be recognized. The kernel
/// forgets its partitions, through which a new store could be overwritten.
///
/// # Errors
/// It is in use, or cannot be written.
pub fn wipe(path: &Path) -> Result<(), DeviceError> {
    let device = FileDevice::open_disk(path, Access::Write)?;
    let wipe = || -> io::Result<()> {
        // First, so that nothing is erased if one of them is open.
        disk::remove_partitions(path)?;
        // A store uses only whole blocks, but a partition table also the last sectors.
        let len = super::disk::len(&std::fs::File::open(path)?)?;
        // The place at the end is for the copy of a partition table.
        for at in [PLACES[1], LOG_AT].into_iter().chain(PROBED).chain([len.saturating_sub(AREA), PLACES[0]]) {
            let end = (at + AREA).min(len);
            device.write_at(at.min(end), &vec![0; end.saturating_sub(at) as usize])?;
        }
        device.sync()
    };
    wipe().map_err(|e| DeviceError::new(path, e))
}
