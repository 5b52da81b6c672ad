//! Images of format 1: `NAME.rbd` has a header, which clients read directly, followed by the snapshots.

use bytes::Bytes;
use denc::{ByteStr, Encoder};
use types::SnapId;
use types::errno::{EDQUOT, EEXIST, EINVAL, EIO, ENOENT, ESTALE};

use super::snapshot;
use crate::{ClsContext, Result, input};

/// The size of `rbd_obj_header_ondisk`, which precedes the snapshots.
const FIXED_LEN: usize = 112;
const IMAGE_SIZE_AT: usize = 80;
const SNAP_SEQ_AT: usize = 88;
const SNAP_COUNT_AT: usize = 96;
const NAMES_LEN_AT: usize = 104;
/// `rbd_obj_snap_ondisk`.
const SNAP_LEN: usize = 16;

pub struct Snap {
    id: SnapId,
    image_size: u64,
    name: ByteStr,
}

/// A parsed header.
pub struct Header {
    fixed: Vec<u8>,
    seq: SnapId,
    /// Newest first.
    pub snaps: Vec<Snap>,
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"))
}

impl Header {
    /// EINVAL if the object is too short.
    pub fn read(ctx: &mut dyn ClsContext) -> Result<Self> {
        let fixed = ctx.read(0, FIXED_LEN as u64)?.to_vec();
        if fixed.len() < FIXED_LEN {
            return Err(EINVAL);
        }
        let count = u32::from_le_bytes(fixed[SNAP_COUNT_AT..][..4].try_into().expect("4 bytes")) as usize;
        let names_len = u64_at(&fixed, NAMES_LEN_AT);
        let (size, _) = ctx.stat()?;
        let snaps_len = (count * SNAP_LEN) as u64;
        // Neither may exceed the size of the object.
        if names_len.saturating_add(snaps_len + FIXED_LEN as u64) > size {
            return Err(EIO);
        }
        let tail = match snaps_len + names_len {
            0 => Bytes::new(),
            len => ctx.read(FIXED_LEN as u64, len)?,
        };
        let (snaps, names) = tail.split_at_checked(snaps_len as usize).ok_or(EIO)?;
        let mut names = names.split(|b| *b == 0);
        let snap = |raw: &[u8; SNAP_LEN]| {
            let name = names.next().ok_or(EIO)?.into();
            Ok(Snap { id: u64_at(raw, 0), image_size: u64_at(raw, 8), name })
        };
        let snaps = snaps.as_chunks().0.iter().map(snap).collect::<Result<_>>()?;
        Ok(Self { seq: u64_at(&fixed, SNAP_SEQ_AT), fixed, snaps })
    }

    fn write(mut self, ctx: &mut dyn ClsContext) -> Result<()> {
        let names_len: usize = self.snaps.iter().map(|s| s.name.len() + 1).sum();
        self.fixed[SNAP_SEQ_AT..][..8].copy_from_slice(&self.seq.to_le_bytes());
        self.fixed[SNAP_COUNT_AT..][..4].copy_from_slice(&(self.snaps.len() as u32).to_le_bytes());
        self.fixed[NAMES_LEN_AT..][..8].copy_from_slice(&(names_len as u64).to_le_bytes());
        let mut e = Encoder::with_capacity(0, FIXED_LEN + self.snaps.len() * SNAP_LEN + names_len);
        e.raw(&self.fixed);
        for snap in &self.snaps {
            e.u64(snap.id);
            e.u64(snap.image_size);
        }
        for snap in &self.snaps {
            e.raw(snap.name.as_bytes());
            e.u8(0);
        }
        ctx.write_full(e.finish())
    }

    /// EEXIST if a snapshot has this name.
    fn check_free(&self, name: &ByteStr) -> Result<()> {
        if self.snaps.iter().any(|s| s.name == *name) { Err(EEXIST) } else { Ok(()) }
    }
}

/// Names end at a zero byte, as in C.
fn until_zero(name: &ByteStr) -> ByteStr {
    name.as_bytes().split(|b| *b == 0).next().unwrap_or_default().into()
}

pub fn snap_list(ctx: &mut dyn ClsContext, _: Bytes, out: &mut Encoder) -> Result<i32> {
    let header = Header::read(ctx)?;
    out.u64(header.seq);
    out.u32(header.snaps.len() as u32);
    for snap in &header.snaps {
        out.u64(snap.id);
        out.u64(snap.image_size);
        out.put(&snap.name);
    }
    Ok(0)
}

pub fn snap_add(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let mut header = Header::read(ctx)?;
    let (name, id): (ByteStr, SnapId) = input(bytes)?;
    let name = until_zero(&name);
    // Another client has taken a snapshot meanwhile.
    if header.seq > id {
        return Err(ESTALE);
    }
    if header.snaps.len() as u64 >= snapshot::limit(ctx)? {
        return Err(EDQUOT);
    }
    header.check_free(&name)?;
    header.seq = id;
    header.snaps.insert(0, Snap { id, image_size: u64_at(&header.fixed, IMAGE_SIZE_AT), name });
    header.write(ctx)?;
    Ok(0)
}

pub fn snap_remove(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let mut header = Header::read(ctx)?;
    let name = until_zero(&input(bytes)?);
    let at = header.snaps.iter().position(|s| s.name == name).ok_or(ENOENT)?;
    header.snaps.remove(at);
    header.write(ctx)?;
    Ok(0)
}

pub fn snap_rename(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let mut header = Header::read(ctx)?;
    let (id, name): (SnapId, ByteStr) = input(bytes)?;
    let name = until_zero(&name);
    header.check_free(&name)?;
    header.snaps.iter_mut().find(|s| s.id == id).ok_or(ENOENT)?.name = name;
    header.write(ctx)?;
    Ok(0)
}
