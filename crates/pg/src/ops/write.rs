//! Ops that write data, and those that create and delete objects.

use bytes::Bytes;
use os::TxOp;
use types::errno::{EEXIST, EFBIG, EINVAL, ENOENT};
use types::pool::flag;
use types::{SnapId, object_flag, op, op_flag};

use super::Loss;
use super::exec::{Exec, Step, decoded, kib};
use crate::watch::Effect;

/// The flags with hints on how the data will be used, which are passed on to the store.
const FADVISE: u32 = op_flag::FADVISE_RANDOM
    | op_flag::FADVISE_SEQUENTIAL
    | op_flag::FADVISE_WILLNEED
    | op_flag::FADVISE_DONTNEED
    | op_flag::FADVISE_NOCACHE;

/// How much of the object a write replaces.
#[derive(PartialEq, Eq)]
enum Extent {
    Part,
    All,
}

impl Exec<'_, '_> {
    /// Ceph: `check_offset_and_length`.
    fn check_range(&self, offset: u64, length: u64) -> Step {
        let max = self.env.cfg.max_object_size;
        let fits = offset < max && length <= max && offset + length <= max;
        if fits { Ok(()) } else { Err(EFBIG.into()) }
    }

    fn fadvise(&self, flags: u32) -> u32 {
        let pool = self.env.pool.has_flag(flag::WRITE_FADVISE_DONTNEED);
        flags & FADVISE | if pool { op_flag::FADVISE_DONTNEED } else { 0 }
    }

    pub fn write(&mut self, offset: u64, mut data: Bytes, truncate_size: u64, truncate_seq: u64, flags: u32) -> Step {
        let (seq, size) = (self.obs.oi.truncate_seq, self.obs.oi.size);
        if seq > truncate_seq && offset.saturating_add(data.len() as u64) > size {
            // The write was sent before a truncation and arrives after it.
            data.truncate(usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX));
        }
        let len = data.len() as u64;
        self.check_range(offset, len)?;
        if truncate_seq > seq {
            self.truncate_ahead(truncate_size, truncate_seq)?;
        }
        self.create_object();
        self.modify = true;
        let size = self.obs.oi.size;
        self.digest_write(offset, &data);
        if len > 0 {
            let fadvise = self.fadvise(flags);
            self.push(TxOp::Write { coll: self.coll(), oid: self.goid.clone(), off: offset, data, fadvise });
        } else if offset > size {
            self.push(TxOp::Truncate { coll: self.coll(), oid: self.goid.clone(), size: offset });
            self.resize(offset);
        }
        self.account_write(offset, len, Extent::Part);
        self.clean.mark_data_region_dirty(offset, len);
        Ok(())
    }

    /// The write was sent after a truncation and arrives before it: truncate first.
    fn truncate_ahead(&mut self, truncate_size: u64, truncate_seq: u64) -> Step {
        if self.is_visible() {
            self.check_range(0, truncate_size)?;
            self.push(TxOp::Truncate { coll: self.coll(), oid: self.goid.clone(), size: truncate_size });
            let cut = self.obs.oi.size.saturating_sub(truncate_size);
            self.modified.insert(truncate_size, cut);
            self.clean.mark_data_region_dirty(truncate_size, cut);
            if truncate_size != self.obs.oi.size {
                self.obs.oi.clear_data_digest();
            }
            self.resize(truncate_size);
        }
        self.obs.oi.truncate_seq = truncate_seq;
        self.obs.oi.truncate_size = truncate_size;
        Ok(())
    }

    /// Updates the data digest if the write replaces or extends all data, otherwise clears it.
    fn digest_write(&mut self, offset: u64, data: &Bytes) {
        let (oi, known) = (&mut self.obs.oi, &self.msg.known_crcs);
        if offset == 0 && data.len() as u64 >= oi.size {
            oi.set_data_digest(known.crc32c(u32::MAX, data));
        } else if offset == oi.size && oi.test_flag(object_flag::DATA_DIGEST) {
            oi.set_data_digest(known.crc32c(oi.data_digest, data));
        } else {
            oi.clear_data_digest();
        }
    }

    pub fn write_full(&mut self, data: Bytes, flags: u32) -> Step {
        let len = data.len() as u64;
        self.check_range(0, len)?;
        self.create_object();
        let size = self.obs.oi.size;
        if len < size {
            // Within a block, the store would read and write it only for the write to replace it.
            self.push(TxOp::Truncate { coll: self.coll(), oid: self.goid.clone(), size: len - len % os::BLOCK });
        }
        self.obs.oi.set_data_digest(self.msg.known_crcs.crc32c(u32::MAX, &data));
        if len > 0 {
            let fadvise = self.fadvise(flags);
            self.push(TxOp::Write { coll: self.coll(), oid: self.goid.clone(), off: 0, data, fadvise });
        }
        self.clean.mark_data_region_dirty(0, len.max(size));
        self.account_write(0, len, Extent::All);
        Ok(())
    }

    pub fn write_same(&mut self, offset: u64, length: u64, data_length: u64, input: &Bytes, flags: u32) -> Step {
        if length == 0 {
            return Ok(());
        }
        let fits = data_length == input.len() as u64 && data_length > 0 && length.is_multiple_of(data_length);
        if !fits {
            return Err(EINVAL.into());
        }
        // Check before allocating the repeated data.
        self.check_range(offset, length)?;
        self.write(offset, input.repeat((length / data_length) as usize).into(), 0, 0, flags)
    }

    /// `code` is the op code in the reply; it changes if the op is carried out as a truncation. Beyond the object's end,
    /// the op is skipped and has no result of its own.
    pub fn zero(&mut self, offset: u64, length: u64, code: &mut u16) -> Step<Option<i32>> {
        let (max, size) = (self.env.cfg.max_object_size, self.obs.oi.size);
        let in_bounds = offset < max && (1..=max).contains(&length);
        if self.obs.exists && in_bounds && offset + length >= size {
            // Truncate rather than delete, even at offset 0: the object keeps its attributes.
            if offset >= size {
                return Ok(None);
            }
            // The range counts, although only its start is used: beyond the largest object, Ceph refuses the truncation too.
            self.check_range(offset, length)?;
            *code = op::TRUNCATE;
            return self.truncate(offset, 0, 0).map(|()| Some(0));
        }
        self.check_range(offset, length)?;
        // Clients from release 18 on send a length of 0, which crashes OSDs of release 16.
        if length > 0 && self.is_visible() {
            self.push(TxOp::Zero { coll: self.coll(), oid: self.goid.clone(), off: offset, len: length });
            self.modified.insert(offset, length);
            self.clean.mark_data_region_dirty(offset, length);
            self.stats.num_wr += 1;
            self.obs.oi.clear_data_digest();
        }
        Ok(Some(0))
    }

    /// Truncating an object that does not exist succeeds and does not create it.
    pub fn truncate(&mut self, size: u64, truncate_size: u64, truncate_seq: u32) -> Step {
        if !self.is_visible() {
            return Ok(());
        }
        self.check_range(size, 0)?;
        if truncate_seq != 0 {
            if u64::from(truncate_seq) <= self.obs.oi.truncate_seq {
                return Ok(());
            }
            self.obs.oi.truncate_seq = truncate_seq.into();
            self.obs.oi.truncate_size = truncate_size;
        }
        self.create_object();
        self.push(TxOp::Truncate { coll: self.coll(), oid: self.goid.clone(), size });
        let old = self.obs.oi.size;
        if old > size {
            self.modified.insert(size, old - size);
        }
        self.clean.mark_data_region_dirty(old.min(size), old.abs_diff(size));
        self.resize(size);
        self.stats.num_wr += 1;
        self.obs.oi.clear_data_digest();
        Ok(())
    }

    pub fn create(&mut self, exclusive: bool, input: &Bytes) -> Step {
        if exclusive && self.is_visible() {
            return Err(EEXIST.into());
        }
        if !input.is_empty() {
            // An obsolete category, which is ignored.
            decoded::<denc::ByteStr>(input)?;
        }
        self.create_object();
        self.modify = true;
        Ok(())
    }

    pub fn set_alloc_hint(&mut self, object_size: u64, write_size: u64, flags: u32) {
        self.create_object();
        self.modify = true;
        // Stores before format 4 kept no flags, although the object info has them.
        if self.note_alloc_hint(object_size, write_size, flags) || flags != 0 {
            self.push(TxOp::SetAllocHint { coll: self.coll(), oid: self.goid.clone(), object_size, write_size, flags });
        }
    }

    /// Records which hint the store has for the object, so that it need not be told the same one again. Returns whether
    /// that is another one.
    pub fn note_alloc_hint(&mut self, object_size: u64, write_size: u64, flags: u32) -> bool {
        let oi = &mut self.obs.oi;
        let before = (oi.expected_object_size, oi.expected_write_size, oi.alloc_hint_flags);
        (oi.expected_object_size, oi.expected_write_size, oi.alloc_hint_flags) = (object_size, write_size, flags);
        before != (object_size, write_size, flags)
    }

    /// Whether the object should have existed before this vector, but no member has a readable copy.
    pub fn was_lost(&self) -> bool {
        !self.before.exists && self.env.availability.loss(self.soid()) == Loss::Total
    }

    /// Deletes the object. If it has clones, or gets one by this, it stays as a whiteout for their snapset.
    pub fn delete(&mut self) -> Step {
        // The log has to show the deletion, or the object would still count as lost.
        if !self.modify && self.was_lost() {
            self.create_object();
        }
        let newest: Option<&SnapId> = self.snapc.snaps.first();
        let will_clone = newest.is_some_and(|s| *s > self.snapset.seq) && !self.was_lost();
        let whiteout = !self.snapset.clones.is_empty() || will_clone;
        if !self.obs.exists || self.obs.oi.is_whiteout() && whiteout {
            return Err(ENOENT.into());
        }
        self.push(TxOp::Remove { coll: self.coll(), oid: self.goid.clone() });
        let size = self.obs.oi.size;
        self.modified.insert(0, size);
        self.clean.mark_data_region_dirty(0, size);
        self.clean.mark_omap_dirty();
        self.stats.num_wr += 1;
        self.resize(0);
        self.note_alloc_hint(0, 0, 0);
        let oi = &mut self.obs.oi;
        oi.clear_data_digest();
        oi.clear_omap_digest();
        oi.clear_flag(object_flag::OMAP);
        let watches = std::mem::take(&mut oi.watchers).into_keys();
        self.effects.extend(watches.map(|watch| Effect::Disconnect { watch, tell: true }));
        if whiteout {
            oi.set_flag(object_flag::WHITEOUT);
            self.stats.num_whiteouts += 1;
            return Ok(());
        }
        self.stats.num_objects -= 1;
        if oi.is_whiteout() {
            oi.clear_flag(object_flag::WHITEOUT);
            self.stats.num_whiteouts -= 1;
        }
        self.obs.exists = false;
        Ok(())
    }

    /// Ceph: `truncate_update_size_and_usage`.
    pub fn resize(&mut self, size: u64) {
        self.visited += self.obs.oi.size.saturating_sub(size) / os::BLOCK;
        self.stats.num_bytes += size.cast_signed() - self.obs.oi.size.cast_signed();
        self.obs.oi.size = size;
    }

    /// Ceph: `write_update_size_and_usage`.
    fn account_write(&mut self, offset: u64, length: u64, extent: Extent) {
        let size = self.obs.oi.size;
        match extent {
            Extent::All => self.modified.insert(0, size),
            Extent::Part => self.modified.insert(offset, length),
        }
        if extent == Extent::All || length > 0 && offset + length > size {
            self.resize(offset + length);
        }
        self.stats.num_wr += 1;
        self.stats.num_wr_kb += kib(length);
    }
}
