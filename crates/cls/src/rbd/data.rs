//! Methods for an image's data objects.

use std::collections::BTreeMap;

use bytes::Bytes;
use denc::Encoder;
use types::SnapId;
use types::errno::{EINVAL, ENOENT, EOPNOTSUPP, ERANGE};

use super::image::check_exists;
use crate::{ClsContext, Result, input};

/// Writes data from the parent, unless the clone already has the object.
pub fn copyup(ctx: &mut dyn ClsContext, data: Bytes, _: &mut Encoder) -> Result<i32> {
    if check_exists(ctx).is_err() {
        ctx.write(0, data)?;
    }
    Ok(0)
}

/// Like [`copyup`], for data with holes.
pub fn sparse_copyup(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (extents, mut data): (BTreeMap<u64, u64>, Bytes) = input(bytes)?;
    if check_exists(ctx).is_ok() {
        return Ok(0);
    }
    if extents.is_empty() {
        ctx.create(true)?;
    }
    for (off, len) in extents {
        let len = usize::try_from(len).ok().filter(|len| *len <= data.len()).ok_or(EINVAL)?;
        ctx.write(off, data.split_to(len))?;
    }
    Ok(0)
}

/// `cls::rbd::AssertSnapcSeqState`.
pub mod relation {
    pub const GREATER: u8 = 0;
    pub const NOT_GREATER: u8 = 1;
}

/// Compares the writer's snapshot sequence with the object's. ERANGE if the comparison fails.
pub fn assert_snapc_seq(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (seq, relation): (SnapId, u8) = input(bytes)?;
    let is_newer = match ctx.snapset_seq() {
        Err(ENOENT) => true,
        newest => seq > newest?,
    };
    match relation {
        relation::GREATER if is_newer => Ok(0),
        relation::NOT_GREATER if !is_newer => Ok(0),
        relation::GREATER | relation::NOT_GREATER => Err(ERANGE),
        _ => Err(EOPNOTSUPP),
    }
}

/// Frees the space of blocks with only zeros. Can remove the object if nothing else is left.
pub fn sparsify(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (block, remove_empty): (u64, bool) = input(bytes)?;
    check_exists(ctx)?;
    let block = usize::try_from(block).ok().filter(|block| *block > 0).ok_or(EINVAL)?;
    let data = ctx.read(0, 0)?;
    let runs = runs_of_data(&data, block);
    match runs[..] {
        [] if remove_empty => ctx.remove()?,
        [] if data.is_empty() => (),
        [(0, end)] if end == data.len() => (),
        _ => {
            ctx.truncate(0)?;
            for (start, end) in runs {
                ctx.write(start as u64, data.slice(start..end))?;
            }
        }
    }
    Ok(0)
}

/// A shorter hole frees no space, and each hole costs a write.
const HOLE_MIN: usize = 4096;

/// Start and end of each run of blocks that are not all zeros.
fn runs_of_data(data: &[u8], block: usize) -> Vec<(usize, usize)> {
    let mut runs: Vec<(usize, usize)> = Vec::new();
    let mut start = 0;
    for block in data.chunks(block) {
        let end = start + block.len();
        if !types::is_zero(block) {
            match runs.last_mut() {
                Some((_, last)) if start - *last < HOLE_MIN => *last = end,
                _ => runs.push((start, end)),
            }
        }
        start = end;
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Object;
    use denc::to_bytes;

    #[test]
    fn sparsify_keeps_data_and_removes_trailing_zeros() {
        let mut o = Object::with_data(&[&[0; 8][..], b"data", &[0; 9]].concat());
        assert_eq!(o.call("rbd", "sparsify", &to_bytes(&(4_u64, true), 0)), Ok(vec![]));
        assert_eq!(o.data, [&[0; 8][..], b"data"].concat());
        assert_eq!(o.call("rbd", "sparsify", &to_bytes(&(0_u64, true), 0)), Err(EINVAL));
        let mut o = Object::with_data(&[0; 100]);
        assert_eq!(o.call("rbd", "sparsify", &to_bytes(&(4_u64, true), 0)), Ok(vec![]));
        assert!(!o.exists);
    }

    #[test]
    fn sparsify_makes_no_holes_that_free_nothing() {
        let data = [&[1, 0].repeat(1000)[..], &[0; 5000], &[1]].concat();
        assert_eq!(runs_of_data(&data, 1), [(0, 1999), (7000, 7001)]);
    }

    #[test]
    fn a_copyup_does_not_overwrite_an_existing_object() {
        let copyup = |extents: &[(u64, u64)], data: &[u8]| {
            let extents: BTreeMap<u64, u64> = extents.iter().copied().collect();
            to_bytes(&(extents, Bytes::copy_from_slice(data)), 0)
        };
        let mut o = Object::default();
        assert_eq!(o.call("rbd", "sparse_copyup", &copyup(&[(2, 2), (6, 1)], b"abc")), Ok(vec![]));
        assert_eq!(o.data, b"\0\0ab\0\0c");
        assert_eq!(o.call("rbd", "sparse_copyup", &copyup(&[(0, 1)], b"z")), Ok(vec![]));
        assert_eq!(o.data, b"\0\0ab\0\0c");
        assert_eq!(Object::default().call("rbd", "sparse_copyup", &copyup(&[(0, 9)], b"z")), Err(EINVAL));
    }
}
