//! User metadata of an image, and its configuration overrides.

use bytes::Bytes;
use denc::{ByteStr, Encoder};
use sorted::SortedMap;

use crate::{ClsContext, Result, input, records};

const PREFIX: &str = "metadata_";

/// The length of a list if the client asks for 0 entries.
const LIST_DEFAULT: u64 = 64;

pub fn list(ctx: &mut dyn ClsContext, bytes: Bytes, out: &mut Encoder) -> Result<i32> {
    let (after, max): (ByteStr, u64) = input(bytes)?;
    let max = if max == 0 { LIST_DEFAULT } else { max };
    out.put(&records::list(ctx, PREFIX, &after, max, Ok)?);
    Ok(0)
}

pub fn set(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let data: SortedMap<ByteStr, Bytes> = input(bytes)?;
    ctx.omap_set(data.into_iter().map(|(name, value)| (records::key(PREFIX, &name).into(), value)).collect())?;
    Ok(0)
}

pub fn remove(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let name = input(bytes)?;
    ctx.omap_rm(vec![records::key(PREFIX, &name).into()])?;
    Ok(0)
}

pub fn get(ctx: &mut dyn ClsContext, bytes: Bytes, out: &mut Encoder) -> Result<i32> {
    let name = input(bytes)?;
    out.put(&ctx.omap_value(&records::key(PREFIX, &name))?);
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_no_more_than_it_returns() {
        let mut o = crate::testing::Object::default();
        let all: SortedMap<ByteStr, Bytes> = (0..100).map(|n| (format!("key{n}").into(), Bytes::new())).collect();
        assert_eq!(o.call("rbd", "metadata_set", &denc::to_bytes(&all, 0)), Ok(vec![]));
        assert!(o.call("rbd", "metadata_list", &denc::to_bytes(&(ByteStr::default(), 10_u64), 0)).is_ok());
        assert_eq!(o.pairs_listed, 10);
    }
}
