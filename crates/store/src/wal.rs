//! The write-ahead log: a ring of batches.
//!
//! Positions count bytes from the first one ever logged and never repeat; modulo the ring's size they give the place in
//! the file. A batch starts at a multiple of 64 and never wraps around: if there is not enough space before the ring's
//! end, it starts at the ring's beginning. When the file system is low on space, it also does so rather than extend the
//! file, as soon as the beginning has space for all that will be logged until the next checkpoint.
//!
//! ```text
//! batch   ┌ magic 8 · store's tag 8 · position 8 · first transaction 8
//!   64 B  │ transactions 4 · body length 4 · crc32c of header and body 4 · hash of the body 8 · zeros 12
//!         └ body: records
//! record    meta length 4 · pieces 4 · (block 4 · blocks 4 · bytes 4)… · meta · bytes of pieces
//! ```
//! Changes that are too large for the ring are stored in separate blocks, which are written and synced before the
//! record that refers to them (see [`crate::record::SpilledMeta`]).
//! A batch is written in one piece, and the next one only after it was synced. So a crash can damage only the last
//! batch. Another batch after a damaged one means that something else changed the log, and the store refuses to open.
//! The checksum covers position and tag, so batches of earlier rounds or other stores are never accepted. Nor is data of
//! an earlier round that looks like a batch, if clients cannot know the tag ([`crate::Superblock::log_tag`]).
//!
//! Batches are written with direct I/O, which needs whole blocks of 4 KiB. So each write repeats the beginning of the
//! block in which the batch starts (identical bytes, so a torn write does no harm) and ends with zeros, which must not
//! overwrite anything that is still needed.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use denc::{DecodeError, Decoder};
use twox_hash::XxHash3_64;

use crate::aligned::AlignedBuf;
use crate::crc::crc32c_of;
use crate::device::{BlockDevice, read_repeatedly};
use crate::kv::Mark;
use crate::onode::BLOCK;
use crate::record::Record;

const MAGIC: u64 = u64::from_le_bytes(*b"SPIRWAL1");
const HEADER: usize = 64;
const ALIGN: u64 = 64;
/// The file grows ahead of the log by at least this much. Zeros are written, so that later syncs change no file-system
/// metadata. Growing faster than the log would save nothing, and syncs are slow meanwhile.
const LEAD: u64 = 8 << 20;
/// The file grows by this much at a time.
const GROWTH: u64 = 1 << 20;
/// The size of these writes.
const ZEROS: usize = 256 << 10;

/// So many unreadable blocks at the beginning of the ring may be ignored. The page cache can fail 2 MiB for one bad sector.
const BAD_BLOCKS_MAX: usize = 512;

/// A larger buffer is not kept.
const BUFFER_MAX: usize = 2 << 20;

/// Why the log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    #[error("the log cannot be read")]
    Io(#[from] io::Error),
    #[error(
        "the log is damaged: transaction {expected} at byte {at} of `wal` is unreadable, but transaction {later} \
         was logged after it, so going on would lose acknowledged writes"
    )]
    Damaged { at: u64, expected: u64, later: u64 },
    #[error("the log belongs to another store")]
    Foreign,
    #[error("the log is older than the metadata, as if it came from a backup or a snapshot")]
    OldLog,
    #[error("the metadata is older than the log, as if it came from a backup or a snapshot")]
    OldMetadata,
    #[error("transaction {txn} in the log is intact, but malformed")]
    Malformed { txn: u64, source: DecodeError },
    #[error("the changes of transaction {txn}, which are stored outside the log, cannot be read")]
    SpilledMeta { txn: u64, source: io::Error },
}

impl WalError {
    /// Whether the transactions before the damage can be replayed: see [`LogDamage::EndsLog`].
    pub fn spares_earlier_transactions(&self) -> bool {
        matches!(self, Self::Io(_) | Self::Damaged { .. })
    }
}

/// What a replay makes of a batch that is damaged or cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDamage {
    Refused,
    /// Acknowledged writes from there on are lost, so this is only for a replay in memory.
    EndsLog,
}

/// Why a record could not be replayed.
#[derive(Debug)]
pub enum ReplayError {
    Malformed(DecodeError),
    /// Its changes are stored outside the log, and cannot be read.
    SpilledMeta(io::Error),
    /// It was written after a checkpoint that the metadata lacks.
    OldMetadata,
}

impl From<DecodeError> for ReplayError {
    fn from(e: DecodeError) -> Self {
        Self::Malformed(e)
    }
}

struct Header {
    tag: u64,
    pos: u64,
    first_txn: u64,
    count: u32,
    body_len: u32,
    /// See [`body_hash`]. Earlier versions wrote 0.
    hash: u64,
}

/// The log's file, which grows up to the size of the ring.
#[derive(Debug)]
pub struct LogFile {
    device: Arc<dyn BlockDevice>,
    ring: u64,
    /// Held while zeros are appended, so that only one thread does that.
    growing: Mutex<()>,
    /// The file must not grow, since the file system is low on space: the log wraps around before its end.
    fixed_len: AtomicBool,
}

impl LogFile {
    /// Extends the file to at least this length. Any thread may call this.
    ///
    /// # Errors
    /// A write failed.
    pub fn extend_to(&self, wanted: u64) -> io::Result<()> {
        if self.device.len() >= wanted {
            return Ok(());
        }
        let _growing = self.growing.lock().unwrap_or_else(|p| p.into_inner());
        let mut zeros = AlignedBuf::default();
        zeros.resize(ZEROS);
        let wanted = wanted.next_multiple_of(GROWTH).min(self.ring);
        while self.device.len() < wanted {
            let len = self.device.len();
            let n = (wanted - len).min(ZEROS as u64) as usize;
            self.device.write_direct_at(len, &zeros.as_slice()[..n])?;
        }
        Ok(())
    }

    /// Sets whether the file keeps its length if possible.
    pub fn set_fixed_len(&self, fixed_len: bool) {
        self.fixed_len.store(fixed_len, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub struct Wal {
    file: Arc<LogFile>,
    tag: u64,
    /// The position of the next batch.
    head: u64,
    /// Everything before this position is in the checkpoint.
    tail: u64,
    /// At most this much more is logged before a checkpoint can release space.
    to_come: u64,
    next_txn: u64,
    /// First transaction and position of each batch since the tail.
    batches: VecDeque<(u64, u64)>,
    /// The contents of the block in which the head lies, up to the head. `None`: not read yet.
    block: Option<AlignedBuf>,
    pub damage: LogDamage,
}

impl Wal {
    pub fn new(device: Arc<dyn BlockDevice>, ring: u64, tag: u64, mark: Mark) -> Self {
        let (pos, next_txn) = (mark.wal_pos, mark.wal_txn);
        let file = Arc::new(LogFile { device, ring, growing: Mutex::default(), fixed_len: AtomicBool::new(false) });
        let (batches, damage) = (VecDeque::new(), LogDamage::Refused);
        Self { file, tag, head: pos, tail: pos, to_come: 0, next_txn, batches, block: None, damage }
    }

    /// Passes all records after the mark to `each`, in order, and checks that the log ends with them.
    pub fn replay(&mut self, each: impl FnMut(u64, Record) -> Result<(), ReplayError>) -> Result<(), WalError> {
        self.check_round()?;
        self.read_records(each)?;
        match self.damage {
            LogDamage::Refused => self.refuse_if_anything_follows(),
            LogDamage::EndsLog => Ok(()),
        }
    }

    /// Checks that the log and the mark belong together. The batch at the beginning of the file tells the log's round, unless
    /// it is torn or unreadable. The mark is less than one ring behind it, and not in a later round.
    fn check_round(&self) -> Result<(), WalError> {
        let mut raw = [0; HEADER];
        if self.file.device.len() >= HEADER as u64 {
            self.read_what_is_readable(0, &mut raw);
        }
        let Some(header) = self.parse_any_header(&raw) else { return Ok(()) };
        let error = match header {
            Header { tag, .. } if tag != self.tag => WalError::Foreign,
            Header { pos, .. } if self.tail.saturating_sub(pos) > self.file.ring => WalError::OldLog,
            Header { pos, .. } if pos.saturating_sub(self.tail) >= self.file.ring => WalError::OldMetadata,
            _ => return Ok(()),
        };
        if matches!(self.read_body(0, &header, raw), Ok(Some(_))) { Err(error) } else { Ok(()) }
    }

    /// Passes all records after the mark to `each`, in order, up to the last intact batch.
    pub fn read_records(
        &mut self,
        mut each: impl FnMut(u64, Record) -> Result<(), ReplayError>,
    ) -> Result<(), WalError> {
        loop {
            let expected = self.next_txn;
            let round_end = (self.head / self.file.ring + 1) * self.file.ring;
            let mut found = self.read_batch(self.head, expected)?.map(|b| (self.head, b));
            if found.is_none() && !self.head.is_multiple_of(self.file.ring) {
                found = match self.read_batch(round_end, expected) {
                    // The disk answers now, but may have been away.
                    Err(_) if self.hides_one_batch_at_most() => match self.read_batch(round_end, expected) {
                        // What is there is almost always outdated. If not, later batches show it.
                        Err(_) if self.read_header(round_end).is_err() => None,
                        batch => batch?,
                    },
                    batch => batch?,
                }
                .map(|b| (round_end, b));
            }
            let Some((pos, (header, body))) = found else { break };
            let mut d = Decoder::new(body);
            for txn in expected..expected + u64::from(header.count) {
                let failed = |e| match e {
                    ReplayError::Malformed(source) => WalError::Malformed { txn, source },
                    ReplayError::SpilledMeta(source) => WalError::SpilledMeta { txn, source },
                    ReplayError::OldMetadata => WalError::OldMetadata,
                };
                let record = Record::read(&mut d).map_err(|e| failed(e.into()))?;
                each(txn, record).map_err(failed)?;
            }
            self.batches.push_back((expected, pos));
            self.next_txn += u64::from(header.count);
            self.head = pos + batch_len(header.body_len as usize);
        }
        Ok(())
    }

    /// Whether the unreadable blocks at the beginning of the ring end within a batch that may have gone there. That batch is
    /// longer than what is left behind the head, less its padding.
    fn hides_one_batch_at_most(&self) -> bool {
        let left = self.file.device.len().min(self.file.ring).saturating_sub(self.head % self.file.ring);
        (1..left / BLOCK).take(BAD_BLOCKS_MAX).any(|n| self.file.device.read_at(n * BLOCK, &mut [0; HEADER]).is_ok())
    }

    fn read_header(&self, pos: u64) -> Result<Option<(Header, [u8; HEADER])>, WalError> {
        let at = pos % self.file.ring;
        if at + HEADER as u64 > self.file.device.len() {
            return Ok(None);
        }
        let mut raw = [0; HEADER];
        self.file.device.read_at(at, &mut raw)?;
        Ok(self.parse_header(&raw, pos).map(|h| (h, raw)))
    }

    /// The header, if it is one for this position; its checksum is not verified.
    fn parse_header(&self, raw: &[u8], pos: u64) -> Option<Header> {
        self.parse_any_header(raw).filter(|header| header.tag == self.tag && header.pos == pos)
    }

    fn parse_any_header(&self, raw: &[u8]) -> Option<Header> {
        let u64_at = |i: usize| u64::from_le_bytes(raw[i..i + 8].try_into().expect("8 bytes"));
        let u32_at = |i: usize| u32::from_le_bytes(raw[i..i + 4].try_into().expect("4 bytes"));
        if u64_at(0) != MAGIC {
            return None;
        }
        let (tag, pos) = (u64_at(8), u64_at(16));
        let header =
            Header { tag, pos, first_txn: u64_at(24), count: u32_at(32), body_len: u32_at(36), hash: u64_at(44) };
        let fits = pos % self.file.ring + HEADER as u64 + u64::from(header.body_len) <= self.file.ring;
        (fits && header.count > 0).then_some(header)
    }

    /// The batch at `pos` if it is intact and starts with transaction `first`. Without it the log ends, so one wrong read
    /// must not decide that.
    fn read_batch(&self, pos: u64, first: u64) -> Result<Option<(Header, Bytes)>, WalError> {
        let read = || self.read_batch_once(pos, first).map_err(Some)?.ok_or(None);
        let drop_cached = || {
            let at = pos % self.file.ring;
            self.file.device.drop_cached(at, HEADER as u64);
            if let Ok(Some((header, _))) = self.read_header(pos) {
                self.file.device.drop_cached(at, HEADER as u64 + u64::from(header.body_len));
            }
        };
        match read_repeatedly(read, drop_cached) {
            Ok(batch) => Ok(Some(batch)),
            Err(Some(e)) if self.damage == LogDamage::Refused => Err(e),
            Err(_) => Ok(None),
        }
    }

    fn read_batch_once(&self, pos: u64, first: u64) -> Result<Option<(Header, Bytes)>, WalError> {
        match self.read_header(pos)? {
            Some((header, raw)) if header.first_txn == first => {
                Ok(self.read_body(pos, &header, raw)?.map(|body| (header, body)))
            }
            _ => Ok(None),
        }
    }

    fn read_body(&self, pos: u64, header: &Header, raw: [u8; HEADER]) -> Result<Option<Bytes>, WalError> {
        Ok(self.read_unverified_body(pos, header)?.filter(|body| is_intact(header, raw, body)))
    }

    fn read_unverified_body(&self, pos: u64, header: &Header) -> Result<Option<Bytes>, WalError> {
        let at = pos % self.file.ring + HEADER as u64;
        if at + u64::from(header.body_len) > self.file.device.len() {
            return Ok(None);
        }
        let mut body = BytesMut::zeroed(header.body_len as usize);
        self.file.device.read_at(at, &mut body)?;
        Ok(Some(body.freeze()))
    }

    /// Searches the rest of the ring for a batch with a later transaction. Even a torn one shows that those before it were synced.
    fn refuse_if_anything_follows(&self) -> Result<(), WalError> {
        let mut buf = vec![0; 1 << 20];
        let end = self.head + self.file.ring - self.head % ALIGN;
        // Whole blocks, so that a bad sector hides no more than itself.
        let mut pos = self.head / BLOCK * BLOCK;
        while pos < end {
            let at = pos % self.file.ring;
            let n = (buf.len() as u64).min(self.file.ring - at).min(end - pos);
            let readable = n.min(self.file.device.len().saturating_sub(at)) as usize / HEADER * HEADER;
            self.read_what_is_readable(at, &mut buf[..readable]);
            for i in (0..readable).step_by(ALIGN as usize) {
                let here = pos + i as u64;
                let Some(header) = self.parse_header(&buf[i..i + HEADER], here) else { continue };
                let raw = buf[i..i + HEADER].try_into().expect("a header's bytes");
                if header.first_txn > self.next_txn && self.is_later(here, &header, raw)? {
                    let (expected, later) = (self.next_txn, header.first_txn);
                    return Err(WalError::Damaged { at: self.head % self.file.ring, expected, later });
                }
            }
            pos += n;
        }
        Ok(())
    }

    /// Whether a batch whose number is too high was logged after the one that is expected next. It could also be that one, or
    /// an earlier one, with a damaged number.
    fn is_later(&self, pos: u64, header: &Header, raw: [u8; HEADER]) -> Result<bool, WalError> {
        if pos > self.head && pos != self.head.next_multiple_of(self.file.ring) {
            return Ok(true);
        }
        let Some(body) = self.read_unverified_body(pos, header)? else { return Ok(false) };
        // If the body explains the wrong checksum, there is no reason to doubt the header.
        let is_torn = header.hash != 0 && header.hash != body_hash(&body);
        Ok(is_intact(header, raw, &body) || pos > self.head && is_torn)
    }

    /// Reads a part of the file; blocks that cannot be read count as zeros. What is behind the last batch is outdated, so a
    /// bad sector there must not keep the store closed. The log will overwrite it.
    fn read_what_is_readable(&self, at: u64, buf: &mut [u8]) {
        let device = &self.file.device;
        if buf.is_empty() || device.read_at(at, buf).is_ok() {
            return;
        }
        for (place, block) in (at..).step_by(BLOCK as usize).zip(buf.chunks_mut(BLOCK as usize)) {
            if device.read_at(place, block).is_err() {
                block.fill(0);
            }
        }
    }

    pub fn next_txn(&self) -> u64 {
        self.next_txn
    }

    /// Whether the header of the next batch is there, or may be, after a replay that did not find that batch intact.
    pub fn ends_with_torn_batch(&self) -> bool {
        let is_there = |pos| match self.read_header(pos) {
            Ok(found) => found.is_some_and(|(header, _)| header.first_txn == self.next_txn),
            Err(_) => true,
        };
        is_there(self.head) || is_there(self.head.next_multiple_of(self.file.ring))
    }

    /// Continues with this transaction. A checkpoint must record that before anything is appended.
    pub fn skip_to(&mut self, txn: u64) {
        self.next_txn = txn;
    }

    pub fn file(&self) -> Arc<LogFile> {
        self.file.clone()
    }

    /// The length to which the file should grow now, so that no batch has to wait for it.
    pub fn wanted_len(&self) -> Option<u64> {
        let (len, wanted) = (self.file.device.len(), self.head % self.file.ring + LEAD);
        let grows = !self.file.fixed_len.load(Ordering::Relaxed) && len < wanted.min(self.file.ring);
        grows.then_some(wanted)
    }

    /// The part of the ring that a checkpoint could release.
    pub fn used(&self) -> u64 {
        self.head - self.tail
    }

    fn place(&self, len: u64) -> u64 {
        let round_end = (self.head / self.file.ring + 1) * self.file.ring;
        let goes_round = self.head + len > round_end || self.reaches_beyond(self.head, len) && self.may_go_round(len);
        if goes_round { round_end } else { self.head }
    }

    /// Whether a batch at this position would extend the file.
    fn reaches_beyond(&self, pos: u64, len: u64) -> bool {
        self.padded(pos, pos + len) - pos / self.file.ring * self.file.ring > self.file.device.len()
    }

    /// Whether a batch may start at the ring's beginning although there is space after the last one. What is skipped
    /// cannot be used until a checkpoint has released it.
    fn may_go_round(&self, len: u64) -> bool {
        let round_end = (self.head / self.file.ring + 1) * self.file.ring;
        let is_free = self.padded(round_end, round_end + len) + self.to_come - self.tail <= self.file.ring;
        self.file.fixed_len.load(Ordering::Relaxed) && is_free && !self.reaches_beyond(round_end, len)
    }

    /// Sets how much more may be logged before a checkpoint can release space.
    pub fn set_to_come(&mut self, bytes: u64) {
        self.to_come = bytes;
    }

    /// Whether a batch with this many bytes of records would extend a file that should keep its length.
    pub fn would_grow(&self, body_len: usize) -> bool {
        let len = batch_len(body_len);
        self.file.fixed_len.load(Ordering::Relaxed) && self.reaches_beyond(self.place(len), len)
    }

    /// Whether a batch with this many bytes of records would be put at the ring's beginning.
    pub fn would_go_round(&self, body_len: usize) -> bool {
        self.place(batch_len(body_len)) != self.head
    }

    /// The end of the zeros that follow a batch which ends at `end`.
    fn padded(&self, pos: u64, end: u64) -> u64 {
        let round = pos / self.file.ring * self.file.ring;
        round + (end - round).next_multiple_of(BLOCK).min(self.file.ring)
    }

    /// Whether a batch with this many bytes of records can be appended now.
    pub fn has_space(&self, body_len: usize) -> bool {
        let len = batch_len(body_len);
        let pos = self.place(len);
        self.padded(pos, pos + len) - self.tail <= self.file.ring
    }

    /// Appends a batch; it is durable after `sync`.
    pub fn append(&mut self, records: &[&Record]) -> io::Result<()> {
        let body_len: usize = records.iter().map(|r| r.len()).sum();
        assert!(self.has_space(body_len), "the caller asked");
        let len = batch_len(body_len);
        let pos = self.place(len);
        let mut buf = match self.block.take() {
            Some(block) => block,
            None => self.read_block()?,
        };
        if pos != self.head {
            buf.clear();
        }
        let start = buf.len();
        let at = pos % self.file.ring - start as u64;
        buf.reserve((len + 2 * BLOCK) as usize);
        for word in [MAGIC, self.tag, pos, self.next_txn] {
            buf.extend_from_slice(&word.to_le_bytes());
        }
        for word in [records.len() as u32, body_len as u32] {
            buf.extend_from_slice(&word.to_le_bytes());
        }
        buf.resize(start + HEADER);
        records.iter().for_each(|r| r.write(&mut buf));
        let batch = &mut buf.as_mut_slice()[start..];
        let hash = body_hash(&batch[HEADER..]);
        batch[44..52].copy_from_slice(&hash.to_le_bytes());
        let header = batch[..HEADER].try_into().expect("a header's bytes");
        let crc = batch_crc(header, &batch[HEADER..]);
        batch[40..44].copy_from_slice(&crc.to_le_bytes());
        let end = self.padded(pos, pos + len);
        buf.resize((end - pos) as usize + start);
        self.file.extend_to(at + buf.len() as u64)?;
        self.file.device.write_direct_at(at, buf.as_slice())?;
        self.batches.push_back((self.next_txn, pos));
        self.next_txn += records.len() as u64;
        self.head = pos + len;
        self.keep_block(buf, start + len as usize);
        self.check();
        Ok(())
    }

    /// Keeps the block that the next write must repeat, from a buffer in which the head is at offset `head`.
    fn keep_block(&mut self, mut buf: AlignedBuf, head: usize) {
        buf.resize(head);
        buf.keep_from(head / BLOCK as usize * BLOCK as usize);
        if buf.capacity() > BUFFER_MAX {
            let mut small = AlignedBuf::default();
            small.extend_from_slice(buf.as_slice());
            buf = small;
        }
        self.block = Some(buf);
    }

    /// Reads the contents of the block in which the head lies, up to the head.
    fn read_block(&self) -> io::Result<AlignedBuf> {
        let head = self.head % self.file.ring;
        let start = head / BLOCK * BLOCK;
        let mut block = AlignedBuf::default();
        block.resize((head - start) as usize);
        // Beyond the end of the file there are zeros.
        let there = self.file.device.len().clamp(start, head) - start;
        self.file.device.read_at(start, &mut block.as_mut_slice()[..there as usize])?;
        Ok(block)
    }

    /// The mark of a checkpoint that contains all transactions up to `txn`.
    pub fn mark_after(&self, txn: u64, next_id: u64) -> Mark {
        let behind = self.batches.iter().rev().find(|(first, _)| *first <= txn + 1);
        let (wal_txn, wal_pos) = match behind {
            _ if txn + 1 == self.next_txn => (self.next_txn, self.head),
            Some(&batch) => batch,
            None => (self.next_txn, self.tail),
        };
        Mark { wal_pos, wal_txn, applied_txn: txn, next_id }
    }

    /// Releases the space before the mark.
    pub fn trim(&mut self, mark: Mark) {
        while self.batches.front().is_some_and(|(_, pos)| *pos < mark.wal_pos) {
            self.batches.pop_front();
        }
        self.tail = mark.wal_pos;
        self.check();
    }

    /// Checks the invariants of the log. Called after every batch and every checkpoint.
    fn check(&self) {
        assert!(self.tail <= self.head && self.used() <= self.file.ring, "the log is no longer than its ring");
        let oldest = self.batches.front().is_none_or(|(_, pos)| self.tail <= *pos);
        let newest = self.batches.back().is_none_or(|(first, pos)| *first < self.next_txn && *pos < self.head);
        assert!(oldest && newest, "batches lie between tail and head");
    }
}

fn batch_len(body_len: usize) -> u64 {
    (HEADER as u64 + body_len as u64).next_multiple_of(ALIGN)
}

fn is_intact(header: &Header, raw: [u8; HEADER], body: &[u8]) -> bool {
    let stored = u32::from_le_bytes(raw[40..44].try_into().expect("4 bytes"));
    batch_crc(raw, body) == stored && (header.hash == 0 || header.hash == body_hash(body))
}

fn batch_crc(mut header: [u8; HEADER], body: &[u8]) -> u32 {
    header[40..44].fill(0);
    crc32c_of(&[&header, body])
}

/// The crc32c alone can miss a torn batch: it is the same if a page that ends with its own crc32c takes the place of another.
fn body_hash(body: &[u8]) -> u64 {
    XxHash3_64::oneshot(body)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::ops::Range;
    use std::sync::atomic::AtomicU64;

    use os::{Coll, Transaction, TxOp};

    use super::*;
    use crate::record::{Meta, Piece};
    use crate::sim::SimDevice;
    use crate::{Geometry, OpenError, Options, Store, Superblock};

    const RING: u64 = 40 << 20;

    fn record(n: u64) -> Record {
        let data = Bytes::from(vec![n as u8 | 1; 300_000]);
        Record::new(
            Meta::Inline(Bytes::copy_from_slice(&n.to_le_bytes())),
            vec![Piece { phys: 1, blocks: 74, data, cached: false }],
        )
    }

    /// Clients know the uuid of an OSD, and their data stays in the ring until the next round.
    #[test]
    fn data_of_a_client_does_not_pass_for_a_batch() {
        open_after_forgery(|new| new).unwrap();
        let as_format_6 = open_after_forgery(|new| Superblock { log_tag: None, ..new });
        assert_matches!(as_format_6, Err(OpenError::Wal(WalError::Damaged { .. })), "the forgery is not valid");
    }

    /// Opens a store to which a client has written a batch for the next round.
    fn open_after_forgery(change: fn(Superblock) -> Superblock) -> Result<(), OpenError> {
        let (ring, uuid) = (1 << 20, types::Uuid::from_random([3; 16]));
        let dir = std::env::temp_dir().join(format!("spirula-forged-batch-{}", std::process::id()));
        Store::mkfs(&dir, &Geometry { uuid, size: 64 << 20, wal_ring: ring }, [].into()).unwrap();
        change(Superblock::read(&dir).unwrap()).write(&dir).unwrap();
        let store = Store::open_unthreaded(&dir, Options::default()).unwrap();
        let commit = |op| {
            store.submit(0, &Transaction { ops: vec![op] }).unwrap();
            store.commit_step().unwrap();
        };
        // Returns where the data is logged. A client would find that out by trial.
        let write = |name: &str, data: Vec<u8>| {
            let oid = types::HObject { oid: name.into(), ..Default::default() }.into();
            commit(TxOp::Write { coll: Coll::Meta, oid, off: 0, data: data.clone().into(), fadvise: 0 });
            memchr::memmem::find(&std::fs::read(dir.join("wal")).unwrap(), &data).unwrap() as u64
        };
        commit(TxOp::MkColl { coll: Coll::Meta, bits: 0 });
        let (first, second) = (write("a", vec![0xaa; 2000]), write("b", vec![0xbb; 2000]));
        let next = 2 * second - first;
        let (mut header, pos) = ([0; HEADER], next.next_multiple_of(ALIGN));
        let tag = u64::from_le_bytes(*uuid.0.first_chunk().unwrap());
        header[..40].copy_from_slice([MAGIC, tag, ring + pos, u64::MAX, 1].map(u64::to_le_bytes).as_flattened());
        let crc = batch_crc(header, &[]);
        header[40..44].copy_from_slice(&crc.to_le_bytes());
        let mut data = vec![0xcc; 2000];
        data[(pos - next) as usize..][..HEADER].copy_from_slice(&header);
        assert_eq!(write("c", data), next);
        store.close().unwrap();
        let opened = Store::open_unthreaded(&dir, Options::default()).map(drop);
        std::fs::remove_dir_all(&dir).unwrap();
        opened
    }

    #[test]
    fn a_torn_batch_is_not_replayed_although_its_crc_matches() {
        let page = |byte: u8| {
            let contents = [byte; BLOCK as usize - 4];
            [&contents[..], &crate::crc::crc32c(&contents).to_le_bytes()].concat()
        };
        let (device, mark) = (Arc::new(SimDevice::default()), Mark { wal_txn: 1, ..Mark::default() });
        let piece = Piece { phys: 1, blocks: 1, data: page(1).into(), cached: false };
        let record = Record::new(Meta::Inline(Bytes::new()), vec![piece]);
        Wal::new(device.clone(), RING, 7, mark).append(&[&record]).unwrap();
        let replayed = || {
            let mut wal = Wal::new(device.clone(), RING, 7, mark);
            wal.replay(|_, _| Ok(())).unwrap();
            wal.next_txn() - 1
        };
        assert_eq!(replayed(), 1);
        let mut batch = vec![0; HEADER + record.len()];
        device.read_at(0, &mut batch).unwrap();
        let at = batch.len() - BLOCK as usize;
        batch[at..].copy_from_slice(&page(2));
        assert_eq!(batch_crc(*batch.first_chunk().unwrap(), &batch[HEADER..]).to_le_bytes(), batch[40..44]);
        device.write_at(0, &batch).unwrap();
        assert_eq!(replayed(), 0);
    }

    const SMALL_RING: u64 = 64 << 10;

    /// A log that has gone round at `wraps_at`. Behind its mark, it has a batch that was too long for the rest of the ring,
    /// and so many tiny ones.
    fn wrapped(wraps_at: u64, tiny: usize) -> (Arc<SimDevice>, Wal) {
        let of = |len: u64| Record::new(Meta::Inline(vec![1; len as usize].into()), Vec::new());
        let device = Arc::new(SimDevice::default());
        let mut wal = Wal::new(device.clone(), SMALL_RING, 7, Mark { wal_txn: 1, ..Mark::default() });
        wal.append(&[&of(wraps_at - 100)]).unwrap();
        let mark = wal.mark_after(1, 0);
        wal.trim(mark);
        wal.append(&[&of(SMALL_RING - wraps_at + 100)]).unwrap();
        (0..tiny).for_each(|_| wal.append(&[&of(10)]).unwrap());
        (device.clone(), Wal::new(device, SMALL_RING, 7, mark))
    }

    #[test]
    fn bad_sectors_at_the_beginning_of_the_ring_hide_no_more_than_the_last_batch() {
        for (left_kib, bad_pages) in (1..24).flat_map(|left| (1..8).map(move |bad| (left, bad))) {
            let (device, mut wal) = wrapped(SMALL_RING - (left_kib << 10), 3);
            (0..bad_pages).for_each(|page| device.make_page_unreadable(page));
            assert!(wal.replay(|_, _| Ok(())).is_err(), "{left_kib} KiB were left, and {bad_pages} pages are bad");
        }
    }

    /// The sector may be readable again when the batch's blocks have other contents.
    #[test]
    fn a_last_batch_that_a_bad_sector_hides_counts_as_torn() {
        let (device, mut wal) = wrapped(SMALL_RING - 3 * BLOCK, 0);
        device.make_page_unreadable(0);
        wal.replay(|_, _| unreachable!()).unwrap();
        assert!(wal.ends_with_torn_batch());
    }

    /// Two batches, of which the second one went to the beginning of the ring.
    fn one_on_each_side() -> (Arc<SimDevice>, Wal) {
        let of = |len: u64| Record::new(Meta::Inline(vec![1; len as usize].into()), Vec::new());
        let device = Arc::new(SimDevice::default());
        let mut wal = Wal::new(device.clone(), SMALL_RING, 7, Mark { wal_txn: 1, ..Mark::default() });
        wal.append(&[&of(SMALL_RING - 2 * BLOCK)]).unwrap();
        let mark = wal.mark_after(1, 0);
        wal.trim(mark);
        [BLOCK, 2 * BLOCK].into_iter().for_each(|len| wal.append(&[&of(len)]).unwrap());
        (device.clone(), Wal::new(device, SMALL_RING, 7, mark))
    }

    #[test]
    fn a_torn_batch_at_the_beginning_of_the_ring_proves_damage_before_it() {
        let (device, mut wal) = one_on_each_side();
        device.flip_bits(SMALL_RING - BLOCK - 100, 1);
        device.write_at(BLOCK, &[0; BLOCK as usize]).unwrap();
        assert_matches!(wal.replay(|_, _| Ok(())), Err(WalError::Damaged { expected: 2, later: 3, .. }));
    }

    #[test]
    fn a_last_batch_at_the_beginning_of_the_ring_whose_number_is_damaged_counts_as_torn() {
        let (device, mut wal) = one_on_each_side();
        device.flip_bits(24, 0x40);
        wal.replay(|_, _| Ok(())).unwrap();
        assert_eq!(wal.next_txn(), 3);
        // This one fits before the end, so that the damaged one is still there at the next start.
        wal.append(&[&Record::new(Meta::Inline(Bytes::new()), Vec::new())]).unwrap();
        Wal::new(device, SMALL_RING, 7, wal.mark_after(3, 0)).replay(|_, _| unreachable!()).unwrap();
    }

    /// A disk whose reads fail while their numbers are in a range.
    #[derive(Debug)]
    struct Away(Arc<SimDevice>, Range<u64>, AtomicU64);

    impl BlockDevice for Away {
        fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
            match self.1.contains(&self.2.fetch_add(1, Ordering::Relaxed)) {
                true => Err(io::Error::from_raw_os_error(libc::EIO)),
                false => self.0.read_at(off, buf),
            }
        }

        fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!()
        }

        fn sync(&self) -> io::Result<()> {
            unreachable!()
        }

        fn len(&self) -> u64 {
            self.0.len()
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn a_disk_that_is_away_for_a_while_does_not_hide_the_batch_at_the_beginning_of_the_ring() {
        for away in (0..20).flat_map(|from| (1..20).map(move |reads| from..from + reads)) {
            let (device, wal) = wrapped(SMALL_RING - 5 * BLOCK, 0);
            let mark = wal.mark_after(1, 0);
            let mut wal = Wal::new(Arc::new(Away(device, away.clone(), AtomicU64::new(0))), SMALL_RING, 7, mark);
            assert!(wal.replay(|_, _| Ok(())).is_err() || wal.next_txn() == 3, "{away:?}");
        }
    }

    #[test]
    fn a_mark_is_outdated_as_soon_as_the_log_has_overwritten_its_place() {
        let (device, _) = wrapped(SMALL_RING - BLOCK, 0);
        let replayed = Wal::new(device, SMALL_RING, 7, Mark { wal_txn: 1, ..Mark::default() }).replay(|_, _| Ok(()));
        assert_matches!(replayed, Err(WalError::OldMetadata));
    }

    #[test]
    fn a_file_that_another_thread_makes_longer_keeps_every_batch() {
        let device = Arc::new(SimDevice::default());
        let mark = Mark { wal_txn: 1, ..Mark::default() };
        let mut wal = Wal::new(device.clone(), RING, 7, mark);
        let (file, all) = (wal.file(), 1..=120);
        std::thread::scope(|scope| {
            let grower = scope.spawn(|| (1..=RING / GROWTH).try_for_each(|n| file.extend_to(n * GROWTH)));
            all.clone().for_each(|n| wal.append(&[&record(n)]).unwrap());
            grower.join().unwrap().unwrap();
        });
        assert_eq!((device.len(), wal.wanted_len()), (RING, None));
        let mut found = Vec::new();
        let mut again = Wal::new(device, RING, 7, mark);
        again
            .replay(|txn, r| {
                assert_eq!(r, record(txn));
                found.push(txn);
                Ok(())
            })
            .unwrap();
        assert_eq!(found, all.collect::<Vec<_>>());
    }

    #[test]
    fn the_file_grows_ahead_of_the_log_until_it_is_as_long_as_the_ring() {
        let ring = 2 * LEAD;
        let mut wal = Wal::new(Arc::new(SimDevice::default()), ring, 7, Mark { wal_txn: 1, ..Mark::default() });
        let mut lengths = vec![];
        for n in 1..=50 {
            if let Some(wanted) = wal.wanted_len() {
                wal.file().extend_to(wanted).unwrap();
                lengths.push(wal.file().device.len());
            }
            assert!(wal.file().device.len() >= (wal.head + LEAD).min(ring));
            wal.append(&[&record(n)]).unwrap();
        }
        assert_eq!((lengths[0], lengths.last()), (LEAD, Some(&ring)));
        assert!(lengths.windows(2).all(|pair| pair[1] - pair[0] <= GROWTH), "{lengths:?}");
    }
}
