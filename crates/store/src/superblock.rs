//! The superblock: a text that identifies a store, in a file or, with more fields, on a raw device ([`crate::raw`]).
//!
//! It is written last when a store is created. A folder without one is not a store (or an incomplete one, which can be
//! created again).

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use sorted::SortedMap;
use types::Uuid;

use crate::crc::crc32c;
use crate::raw::{self, DeviceError, Role};

/// The format of new stores.
pub const FORMAT: u32 = 7;
/// The format of stores without a [`Superblock::log_tag`]. Opening a store of formats 2 to 5 converts it to this one.
const FORMAT_WITHOUT_TAG: u32 = 6;
const READABLE: [u32; 6] = [2, 3, 4, 5, FORMAT_WITHOUT_TAG, FORMAT];
const FIRST_LINE: &str = "spirula store, format";
/// The line before it on a raw device. Programs that look for unused disks (`blkid`, `mkfs`, `ceph-volume`) know it, and no
/// signature of ours.
pub(crate) const SIGNATURE: &str = "bluestore block device\n";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Superblock {
    pub uuid: Uuid,
    /// Maximum size of data, log and metadata together.
    pub size: u64,
    pub wal_ring: u64,
    /// A random number that marks the batches of the log. Clients know the uuid but not this, so they cannot write data that
    /// passes for a batch in the ring's next round.
    pub log_tag: Option<u64>,
    /// Metadata of the owner: `whoami`, `fsid`, `magic`, …
    pub meta: SortedMap<String, String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SuperblockError {
    #[error("there is no store in this folder (no file `superblock`)")]
    Missing,
    #[error("`superblock` cannot be read")]
    Io(#[from] io::Error),
    #[error("the store has format {0}, but this version reads format {FORMAT}: use the version that created it")]
    OtherFormat(String),
    #[error(
        "the store has format {0}, which this version does not read, or `superblock` is damaged: its checksum is wrong"
    )]
    OtherFormatOrDamaged(String),
    #[error("`superblock` is damaged: {0}")]
    Damaged(&'static str),
    #[error("another process uses this store (it holds the lock on `lock`)")]
    InUse,
    #[error(transparent)]
    Device(#[from] DeviceError),
}

/// The fields of a superblock that only some have.
pub type Fields = SortedMap<String, String>;

impl Superblock {
    /// Identifies this store in its log, so that another store's log is never replayed.
    pub fn tag(&self) -> u64 {
        self.log_tag.unwrap_or_else(|| self.short_uuid())
    }

    pub(crate) fn short_uuid(&self) -> u64 {
        u64::from_le_bytes(self.uuid.0[..8].try_into().expect("8 bytes"))
    }

    fn to_text(&self) -> String {
        self.to_text_with(&Fields::new())
    }

    pub(crate) fn to_text_with(&self, more: &Fields) -> String {
        let format = if self.log_tag.is_some() { FORMAT } else { FORMAT_WITHOUT_TAG };
        let mut text = format!("{FIRST_LINE} {format}\nuuid = {}\n", self.uuid);
        text += &format!("size = {}\nwal_ring = {}\n", self.size, self.wal_ring);
        if let Some(tag) = self.log_tag {
            text += &format!("log_tag = {tag:016x}\n");
        }
        for (name, value) in more {
            text += &format!("{name} = {value}\n");
        }
        for (name, value) in &self.meta {
            text += &format!("meta.{name} = {value}\n");
        }
        let crc = crc32c(text.as_bytes());
        text + &format!("crc32c = {crc:08x}\n")
    }

    fn from_text(text: &str) -> Result<Self, SuperblockError> {
        Self::from_text_with(text).map(|(superblock, _)| superblock)
    }

    /// Also returns all fields.
    pub(crate) fn from_text_with(text: &str) -> Result<(Self, Fields), SuperblockError> {
        use SuperblockError::Damaged;
        let first = text.lines().next().unwrap_or_default();
        let format = first.strip_prefix(FIRST_LINE).ok_or(Damaged("its first line is wrong"))?.trim();
        let body = verified_body(text);
        if !READABLE.iter().any(|readable| readable.to_string() == format) {
            return Err(match body {
                Ok(_) => SuperblockError::OtherFormat(format.to_owned()),
                Err(_) => SuperblockError::OtherFormatOrDamaged(format.to_owned()),
            });
        }
        let body = body?;
        let fields: SortedMap<_, _> = body.lines().filter_map(|l| l.split_once(" = ")).collect();
        let number = |name| fields.get(name).and_then(|v| v.parse().ok()).ok_or(Damaged("a size is missing"));
        let meta = fields.iter().filter_map(|(k, v)| Some((k.strip_prefix("meta.")?.to_owned(), (*v).to_owned())));
        let log_tag = || {
            let tag = fields.get("log_tag").and_then(|v| u64::from_str_radix(v, 16).ok());
            tag.ok_or(Damaged("the tag of the log is missing"))
        };
        let superblock = Self {
            uuid: fields.get("uuid").and_then(|v| v.parse().ok()).ok_or(Damaged("the uuid is missing"))?,
            size: number("size")?,
            wal_ring: number("wal_ring")?,
            log_tag: (format == FORMAT.to_string()).then(log_tag).transpose()?,
            meta: meta.collect(),
        };
        Ok((superblock, fields.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()))
    }

    /// Whether these bytes begin as a superblock does, after the [`SIGNATURE`] or without it.
    pub(crate) fn begins(bytes: &[u8]) -> bool {
        bytes.strip_prefix(SIGNATURE.as_bytes()).unwrap_or(bytes).starts_with(FIRST_LINE.as_bytes())
    }

    /// The superblock of the store in `dir`, or on the device that is linked there.
    ///
    /// # Errors
    /// If there is none, or it cannot be read.
    pub fn read(dir: &Path) -> Result<Self, SuperblockError> {
        match fs::read_to_string(dir.join("superblock")) {
            Ok(text) => Self::from_text(&text),
            Err(e) if e.kind() == io::ErrorKind::NotFound => match raw::is_linked(dir) {
                true => raw::read_superblock(dir),
                false => Err(SuperblockError::Missing),
            },
            Err(e) => Err(e.into()),
        }
    }

    /// Whether the first start converts the store in `dir`, so that programs which wrote its format cannot use it any more.
    pub fn will_be_converted(dir: &Path) -> bool {
        let mut head = Vec::new();
        // A raw device begins with the same text.
        let file = File::open(dir.join("superblock")).or_else(|_| File::open(dir.join(Role::Block.link())));
        let read = file.and_then(|file| file.take(512).read_to_end(&mut head));
        let text = read.map(|_| String::from_utf8_lossy(&head)).unwrap_or_default();
        let text = text.strip_prefix(SIGNATURE).unwrap_or(&text);
        let format = text.lines().next().and_then(|line| line.strip_prefix(FIRST_LINE)?.trim().parse::<u32>().ok());
        format.is_some_and(|format| format < FORMAT_WITHOUT_TAG)
    }

    /// Writes the superblock again if it has an older format, so that programs that do not know the present one refuse the
    /// store.
    pub fn upgrade(&self, dir: &Path) -> io::Result<()> {
        let now = fs::read_to_string(dir.join("superblock"))?;
        if now == self.to_text() { Ok(()) } else { self.write(dir) }
    }

    /// Writes the superblock durably; it makes the folder a store.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let tmp = dir.join("superblock.tmp");
        // It may be another user's, or a link.
        let _ = fs::remove_file(&tmp);
        let mut file = File::create_new(&tmp)?;
        crate::durable::inherit_access(&file, &dir.join("superblock"));
        #[cfg(test)]
        crate::device::others::write()?;
        file.write_all(self.to_text().as_bytes())?;
        file.sync_all()?;
        fs::rename(&tmp, dir.join("superblock"))?;
        File::open(dir)?.sync_all()
    }
}

/// A [`Superblock::log_tag`] for a new store.
pub(crate) fn new_log_tag() -> io::Result<u64> {
    let mut bytes = [0; 8];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// The text before its checksum.
fn verified_body(text: &str) -> Result<&str, SuperblockError> {
    let (body, crc) = text.rsplit_once("crc32c = ").ok_or(SuperblockError::Damaged("its end is missing"))?;
    let is_intact = u32::from_str_radix(crc.trim(), 16) == Ok(crc32c(body.as_bytes()));
    is_intact.then_some(body).ok_or(SuperblockError::Damaged("its checksum is wrong"))
}

/// How long a killed process may keep the lock: one of its threads may still be waiting for the disk.
pub(crate) const DYING: Duration = Duration::from_secs(2);
pub(crate) const DYING_POLL: Duration = Duration::from_millis(20);

/// Locks the store for this process until the file is dropped.
pub fn lock(dir: &Path) -> Result<File, SuperblockError> {
    let path = dir.join("lock");
    // On a file system that is read-only, a store can still be checked and exported.
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.or_else(|e| File::open(&path).map_err(|_| e))?;
    let give_up = Instant::now() + DYING;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < give_up => std::thread::sleep(DYING_POLL),
            Err(TryLockError::WouldBlock) => return Err(SuperblockError::InUse),
            Err(TryLockError::Error(e)) => return Err(e.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_superblock_comes_back_and_a_changed_one_does_not() {
        let meta = [("whoami".to_owned(), "3".to_owned())].into();
        let sb =
            Superblock { uuid: Uuid::from_random([7; 16]), size: 10 << 30, wal_ring: 1 << 20, log_tag: Some(10), meta };
        let text = sb.to_text();
        assert_eq!(Superblock::from_text(&text).unwrap(), sb);
        let older = Superblock { log_tag: None, ..sb };
        assert_eq!(Superblock::from_text(&older.to_text()).unwrap(), older);
        assert_matches!(Superblock::from_text(&text.replace("= 3", "= 4")), Err(SuperblockError::Damaged(_)));
        for format in ["1", "8", "70", ""] {
            let other = text.replace("format 7", &format!("format {format}"));
            assert_matches!(Superblock::from_text(&other), Err(SuperblockError::OtherFormatOrDamaged(_)), "{format}");
            let body = other.split("crc32c").next().unwrap();
            let intact = format!("{body}crc32c = {:08x}\n", crc32c(body.as_bytes()));
            assert_matches!(Superblock::from_text(&intact), Err(SuperblockError::OtherFormat(_)), "{format}");
        }
    }
}
