//! Ops on an object's omap. Reads see it as it was before the vector.

use bytes::Bytes;
use denc::{ByteStr, Encoder};
use os::{TxOp, prefix_end};
use sorted::{SortedMap, SortedSet};
use types::errno::{EINVAL, ENOENT, EOPNOTSUPP};
use types::object_flag;
use types::osd_op::cmpxattr;

use super::exec::{Exec, Step, canceled, decoded, kib};
use super::limits::pairs_bytes;

/// Pairs read from the store at a time: few at first, because most scans end early, then more and more.
const FIRST_BATCH: usize = 16;
const LAST_BATCH: usize = 1024;

/// Pairs in order, and whether there are more.
type Page = (Vec<(ByteStr, Bytes)>, bool);

/// Calls `take` for the pairs after `from` until it returns false. Returns whether it did. `read` reads at most so many pairs
/// after a key. `take` wants no more than `wanted`.
fn scan_after(
    mut from: ByteStr,
    mut wanted: u64,
    mut read: impl FnMut(&[u8], usize) -> Step<Page>,
    mut take: impl FnMut(&ByteStr, &Bytes) -> bool,
) -> Step<bool> {
    let mut max = FIRST_BATCH;
    loop {
        let (pairs, more) = read(from.as_bytes(), wanted.saturating_add(1).min(max as u64) as usize)?;
        wanted = wanted.saturating_sub(pairs.len() as u64);
        for (key, value) in &pairs {
            if !take(key, value) {
                return Ok(true);
            }
        }
        match pairs.last() {
            Some((last, _)) if more => from = last.clone(),
            _ => return Ok(false),
        }
        max = LAST_BATCH.min(max * 4);
    }
}

impl Exec<'_, '_> {
    /// Whether the object had an omap before the vector.
    fn has_omap(&self) -> bool {
        self.obs.oi.is_omap() && self.before.exists
    }

    /// Calls `take` for each pair whose key is greater than `after` and starts with `prefix`, in order, until it returns
    /// false. Returns whether it did, that is, whether there are more pairs. It wants no more than `wanted`.
    pub fn scan(
        &mut self,
        after: &[u8],
        prefix: &[u8],
        wanted: u64,
        mut take: impl FnMut(&ByteStr, &Bytes) -> bool,
    ) -> Step<bool> {
        if !self.has_omap() {
            return Ok(false);
        }
        let (coll, store) = (self.coll(), self.env.store);
        let mut from = ByteStr::from(after);
        if prefix > after {
            // The prefix itself may be a key.
            let key = ByteStr::from(prefix);
            let exact = store.omap_values(coll, &self.goid, std::slice::from_ref(&key));
            if let Some(value) = exact.map_err(|e| self.damaged(e))?.get(&key)
                && !take(&key, value)
            {
                return Ok(true);
            }
            from = key;
        }
        let end = prefix_end(prefix);
        let read = |after: &[u8], max| {
            store.omap_between(coll, &self.goid, Some(after), end.as_deref(), max).map_err(|e| self.damaged(e))
        };
        scan_after(from, wanted, read, take)
    }

    /// Scans within the limits of one request. The reply has a count, what `put` encodes of each pair, and whether there
    /// are more.
    fn scan_limited(
        &mut self,
        after: &[u8],
        prefix: &[u8],
        max: u64,
        put: impl Fn(&mut Encoder, &ByteStr, &Bytes),
    ) -> Step<Bytes> {
        let max = max.min(self.env.cfg.max_omap_entries_per_request);
        let max_bytes = self.env.cfg.max_omap_bytes_per_request;
        let mut e = Encoder::new(0);
        let count_at = e.reserve_u32();
        let mut count = 0_u32;
        let truncated = self.scan(after, prefix, max, |key, value| {
            let fits = u64::from(count) < max && (e.len() - 4) < max_bytes as usize;
            if fits {
                count += 1;
                put(&mut e, key, value);
            }
            fits
        })?;
        e.fill_u32(count_at, count);
        e.bool(truncated);
        let bytes = e.finish();
        self.account_read(&bytes);
        Ok(bytes)
    }

    fn account_read(&mut self, bytes: &Bytes) {
        self.account_read_len(bytes.len());
    }

    fn account_read_len(&mut self, len: usize) {
        self.stats.num_rd += 1;
        self.stats.num_rd_kb += kib(len as u64);
    }

    pub fn omap_keys_op(&mut self, input: &Bytes) -> Step<Bytes> {
        let (after, max): (ByteStr, u64) = decoded(input)?;
        self.scan_limited(after.as_bytes(), b"", max, |e, key, _| e.put(key))
    }

    pub fn omap_values_op(&mut self, input: &Bytes) -> Step<Bytes> {
        let (after, (max, prefix)): (ByteStr, (u64, ByteStr)) = decoded(input)?;
        self.scan_limited(after.as_bytes(), prefix.as_bytes(), max, |e, key, value| {
            e.put(key);
            e.put(value);
        })
    }

    /// At most `max` pairs, for an object class, and whether there are more.
    pub fn omap_pairs(&mut self, after: &[u8], prefix: &[u8], max: u64) -> Step<(Vec<(ByteStr, Bytes)>, bool)> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        let left = self.env.cfg.request_bytes_max.saturating_sub(self.data_bytes);
        let more = self.scan(after, prefix, max, |key, value| {
            let fits = (pairs.len() as u64) < max && bytes <= left;
            if fits {
                bytes += pairs_bytes([(key, value)]);
                pairs.push((key.clone(), value.clone()));
            }
            fits
        })?;
        // A short page would look like the end of a list.
        self.data_bytes += bytes;
        self.check_request_bytes()?;
        // Counted as what a client would get (Ceph: `cls_cxx_map_get_vals` runs the client's op).
        self.account_read_len(5 + bytes as usize);
        Ok((pairs, more))
    }

    /// The value of one key, for an object class.
    pub fn omap_value(&mut self, key: &[u8]) -> Step<Bytes> {
        let key = ByteStr::from(key);
        let value = self.omap_values(std::slice::from_ref(&key))?.remove(&key);
        self.account_read_len(4 + value.as_ref().map_or(0, |v| 8 + key.len() + v.len()));
        value.ok_or_else(|| ENOENT.into())
    }

    pub fn omap_header(&mut self) -> Step<Bytes> {
        if !self.has_omap() {
            return Ok(Bytes::new());
        }
        let header = self.env.store.omap_header(self.coll(), &self.goid).map_err(|e| self.damaged(e))?;
        self.account_read(&header);
        Ok(header)
    }

    /// The values of those keys that exist.
    pub fn omap_values(&mut self, keys: &[ByteStr]) -> Step<SortedMap<ByteStr, Bytes>> {
        if !self.has_omap() {
            return Ok(SortedMap::new());
        }
        self.env.store.omap_values(self.coll(), &self.goid, keys).map_err(|e| self.damaged(e))
    }

    pub fn omap_values_by_keys_op(&mut self, input: &Bytes) -> Step<Bytes> {
        let keys: SortedSet<ByteStr> = decoded(input)?;
        let keys: Vec<ByteStr> = keys.into_iter().collect();
        let bytes = denc::to_bytes(&self.omap_values(&keys)?, 0);
        self.account_read(&bytes);
        Ok(bytes)
    }

    /// `OMAP_CMP`: fails unless every comparison of a stored value with the client's holds. A missing value compares as
    /// empty.
    pub fn omap_compare(&mut self, input: &Bytes) -> Step {
        if !self.is_visible() {
            return Err(ENOENT.into());
        }
        let assertions: SortedMap<ByteStr, (Bytes, i32)> = decoded(input)?;
        if self.obs.oi.is_omap() && !self.before.exists {
            // The vector has created both the object and its omap, and the store has neither yet.
            return Err(ENOENT.into());
        }
        let keys: Vec<ByteStr> = assertions.keys().cloned().collect();
        let stored = self.omap_values(&keys)?;
        self.stats.num_rd += 1;
        for (key, (value, cmp_op)) in &assertions {
            let order = stored.get(key).map_or(&[][..], |v| &v[..]).cmp(&value[..]);
            let holds = match u8::try_from(*cmp_op) {
                Ok(cmpxattr::EQ) => order.is_eq(),
                Ok(cmpxattr::LT) => order.is_lt(),
                Ok(cmpxattr::GT) => order.is_gt(),
                _ => return Err(EINVAL.into()),
            };
            if !holds {
                return canceled();
            }
        }
        Ok(())
    }

    fn supports_omap(&self) -> Step {
        if self.env.pool.supports_omap() { Ok(()) } else { Err(EOPNOTSUPP.into()) }
    }

    /// Updates statistics and the object's info after a change of the omap.
    fn omap_changed(&mut self, written: usize) {
        self.clean.mark_omap_dirty();
        self.stats.num_wr += 1;
        self.stats.num_wr_kb += kib(written as u64);
        self.obs.oi.clear_omap_digest();
    }

    pub fn omap_set(&mut self, keys: SortedMap<ByteStr, Bytes>, encoded_len: usize) -> Step {
        self.supports_omap()?;
        self.check_omap_entries(&keys)?;
        self.create_object();
        self.push(TxOp::OmapSet { coll: self.coll(), oid: self.goid.clone(), keys });
        self.obs.oi.set_flag(object_flag::OMAP);
        self.omap_changed(encoded_len);
        Ok(())
    }

    pub fn omap_set_header(&mut self, header: Bytes) -> Step {
        self.supports_omap()?;
        self.create_object();
        self.push(TxOp::OmapSetHeader { coll: self.coll(), oid: self.goid.clone(), header });
        self.obs.oi.set_flag(object_flag::OMAP);
        self.omap_changed(0);
        Ok(())
    }

    pub fn omap_clear(&mut self) -> Step {
        self.supports_omap()?;
        if !self.is_visible() {
            return Err(ENOENT.into());
        }
        if self.obs.oi.is_omap() {
            self.push(TxOp::OmapClear { coll: self.coll(), oid: self.goid.clone() });
            self.omap_changed(0);
            self.obs.oi.clear_flag(object_flag::OMAP);
        }
        Ok(())
    }

    pub fn omap_rm_op(&mut self, input: &Bytes) -> Step {
        if self.is_visible() {
            let keys: SortedSet<ByteStr> = decoded(input)?;
            return self.omap_rm(keys.into_iter().collect());
        }
        self.omap_rm(Vec::new())
    }

    pub fn omap_rm(&mut self, keys: Vec<ByteStr>) -> Step {
        self.supports_omap()?;
        if !self.is_visible() {
            return Err(ENOENT.into());
        }
        self.push(TxOp::OmapRm { coll: self.coll(), oid: self.goid.clone(), keys });
        self.omap_changed(0);
        Ok(())
    }

    pub fn omap_rm_range_op(&mut self, input: &Bytes) -> Step {
        self.supports_omap()?;
        if !self.is_visible() {
            return Err(ENOENT.into());
        }
        let (first, last): (ByteStr, ByteStr) = decoded(input)?;
        self.push(TxOp::OmapRmRange { coll: self.coll(), oid: self.goid.clone(), first, last });
        // Unlike Ceph 16, which omits this, so that recovery copies the omap.
        self.omap_changed(0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_reads_little_more_than_it_takes() {
        let keys: Vec<ByteStr> = (0..5000).map(|n| format!("{n:04}").into()).collect();
        let scan = |after: &str, wanted: usize| {
            let (mut read, mut taken) = (0, 0);
            let page = |after: &[u8], max: usize| {
                let rest = &keys[keys.partition_point(|key| key.as_bytes() <= after)..];
                let page = &rest[..max.min(rest.len())];
                read += page.len();
                Ok((page.iter().map(|key| (key.clone(), Bytes::new())).collect(), page.len() < rest.len()))
            };
            let more = scan_after(after.into(), wanted as u64, page, |_, _| {
                taken += 1;
                taken <= wanted
            });
            (more, taken.min(wanted), read)
        };
        assert_eq!(scan("12", 1), (Ok(true), 1, 2));
        assert_eq!(scan("12", 1000), (Ok(true), 1000, 1001));
        assert_eq!(scan("499", 1000), (Ok(false), 10, 10));
        assert_eq!(scan("", 5000), (Ok(false), 5000, 5000));
    }
}
