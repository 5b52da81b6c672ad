//! `rbd_object_map.ID`: which of an image's data objects exist, so that clients need not check each of them.

use bytes::Bytes;
use denc::{Decoder, Encoder, to_bytes};
use types::errno::{EINVAL, ENOENT, ERANGE, ESTALE};

use super::bit_vector::{self, BitVector, HEADER_LEN};
use crate::{ClsContext, Result, args, input};

/// `OBJECT_*`.
#[cfg(test)]
const NONEXISTENT: u8 = 0;
const EXISTS: u8 = 1;
/// Exists, and has not changed since the newest snapshot.
const EXISTS_CLEAN: u8 = 3;

/// `cls::rbd::MAX_OBJECT_MAP_OBJECT_COUNT`: 64 MB of states.
const OBJECTS_MAX: u64 = 256_000_000;

fn read(ctx: &mut dyn ClsContext) -> Result<BitVector> {
    match ctx.stat()? {
        (0, _) => Err(ENOENT),
        (size, _) => args(ctx.read(0, size)?, |d| d.get()),
    }
}

fn write(ctx: &mut dyn ClsContext, map: &BitVector) -> Result<()> {
    ctx.write_full(to_bytes(map, 0))
}

pub fn load(ctx: &mut dyn ClsContext, _: Bytes, out: &mut Encoder) -> Result<i32> {
    read(ctx)?.encode_plain(out);
    Ok(0)
}

pub fn save(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    write(ctx, &input(bytes)?)?;
    Ok(0)
}

/// Objects that are cut off must be in `state`, the state of new objects.
pub fn resize(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (count, state): (u64, u8) = input(bytes)?;
    if count > OBJECTS_MAX {
        return Err(EINVAL);
    }
    let mut map = match read(ctx) {
        Err(ENOENT) => BitVector::default(),
        found => found?,
    };
    if (count..map.len()).any(|at| map.get(at) != state) {
        return Err(ESTALE);
    }
    map.resize(count, state);
    write(ctx, &map)?;
    Ok(0)
}

/// Changes the state of a range of objects, optionally only of those in a given state. Reads and writes only the blocks
/// with this range.
pub fn update(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (start, (end, (new, only))): (u64, (u64, (u8, Option<u8>))) = input(bytes)?;
    ctx.stat()?;
    let len = args(ctx.read(0, HEADER_LEN)?, bit_vector::decode_header)?;
    if start >= end || end > len {
        return Err(ERANGE);
    }
    let blocks = bit_vector::blocks_of(&(start..end));
    let data_len = bit_vector::data_len(len);
    let (at, sums_at) = (bit_vector::block_bytes(&blocks, data_len), bit_vector::block_sums(&blocks, data_len));
    let mut sums = Decoder::new(ctx.read(sums_at.start, sums_at.end - sums_at.start)?);
    let mut data = ctx.read(HEADER_LEN + at.start, at.end - at.start)?.to_vec();
    let is_whole = data.len() as u64 == at.end - at.start;
    if !is_whole || !bit_vector::sums(&data).all(|sum| sums.u32() == Ok(sum)) {
        return Err(EINVAL);
    }
    let first = at.start * 4;
    let applies = |state| only.is_none_or(|only| state == only || only == EXISTS && state == EXISTS_CLEAN);
    if bit_vector::replace(&mut data, start - first..end - first, |state| state != new && applies(state), new) {
        let mut sums = Encoder::with_capacity(0, 4 * data.len().div_ceil(4096));
        bit_vector::sums(&data).for_each(|sum| sums.u32(sum));
        ctx.write(HEADER_LEN + at.start, data.into())?;
        ctx.write(sums_at.start, sums.finish())?;
    }
    Ok(0)
}

/// The low bit of each state in a byte that is [`EXISTS`].
fn existing(byte: u8) -> u8 {
    byte & !(byte >> 1) & 0b0101_0101
}

/// The low bit of each state in a byte that is [`EXISTS_CLEAN`].
fn clean(byte: u8) -> u8 {
    byte & byte >> 1 & 0b0101_0101
}

/// After a snapshot all existing objects are clean.
pub fn snap_add(ctx: &mut dyn ClsContext, _: Bytes, _: &mut Encoder) -> Result<i32> {
    let mut map = read(ctx)?;
    if map.update(|byte, used, _| byte | (existing(byte) & used) << 1) {
        write(ctx, &map)?;
    }
    Ok(0)
}

/// When a snapshot is removed, objects that it had changed count as changed since the snapshot before it. The input is the
/// removed snapshot's map.
pub fn snap_remove(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let snap: BitVector = input(bytes)?;
    let mut map = read(ctx)?;
    let changed = map.update(|byte, used, i| {
        let (snap, known) = snap.byte(i);
        let newer = existing(snap) | !known;
        byte & !((clean(byte) & used & newer) << 1)
    });
    if changed {
        write(ctx, &map)?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Object;

    fn states(o: &mut Object) -> Vec<u8> {
        let map: BitVector = denc::from_bytes(o.call("rbd", "object_map_load", b"").expect("a map")).expect("readable");
        (0..map.len()).map(|at| map.get(at)).collect()
    }

    fn update(o: &mut Object, range: std::ops::Range<u64>, new: u8, only: Option<u8>) -> Result<Vec<u8>> {
        o.call("rbd", "object_map_update", &to_bytes(&(range.start, (range.end, (new, only))), 0))
    }

    #[test]
    fn a_snapshot_marks_objects_clean_and_its_removal_reverts_that() {
        let mut o = Object::default();
        let resize = |count: u64| to_bytes(&(count, NONEXISTENT), 0);
        assert_eq!(o.call("rbd", "object_map_resize", &resize(7)), Ok(vec![]));
        assert_eq!(update(&mut o, 1..6, EXISTS, None), Ok(vec![]));
        let snap = o.data.clone();
        assert_eq!(o.call("rbd", "object_map_snap_add", b""), Ok(vec![]));
        assert_eq!(states(&mut o), [0, 3, 3, 3, 3, 3, 0]);
        assert_eq!(update(&mut o, 2..4, 2, Some(EXISTS)), Ok(vec![]));
        assert_eq!(states(&mut o), [0, 3, 2, 2, 3, 3, 0]);
        assert_eq!(o.call("rbd", "object_map_snap_remove", &snap), Ok(vec![]));
        assert_eq!(states(&mut o), [0, 1, 2, 2, 1, 1, 0]);
        assert_eq!(o.call("rbd", "object_map_resize", &resize(5)), Err(ESTALE));
        assert_eq!(update(&mut o, 6..8, EXISTS, None), Err(ERANGE));
    }

    #[test]
    fn updating_one_block_keeps_all_checksums_valid() {
        let mut o = Object::default();
        assert_eq!(o.call("rbd", "object_map_resize", &to_bytes(&(50_000_u64, NONEXISTENT), 0)), Ok(vec![]));
        for range in [0..1, 16_383..16_385, 49_999..50_000, 5..40_000] {
            assert_eq!(update(&mut o, range.clone(), EXISTS, None), Ok(vec![]));
            let now = states(&mut o);
            assert!(range.into_iter().all(|at| now[at as usize] == EXISTS));
        }
    }
}
