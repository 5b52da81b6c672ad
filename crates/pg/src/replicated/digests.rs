//! Compares an object with the digests in its info while it is transferred, so that recovery does not spread a bad copy.
//!
//! The store's checksums do not show data that was wrong before it was stored. Ceph compares only data that fits into one
//! piece. Here, data is compared unless the receiver has some of it already, and the omap always.

use messages::PushOp;
use types::{crc32c, crc32c_zeros, object_flag};

use crate::injected_bugs::{self, Bug};
use crate::scrub::add_to_omap_digest;

/// The digests of the pieces so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digests {
    data: u32,
    /// Where the data ends that `data` covers.
    data_end: u64,
    omap: u32,
}

/// A copy contradicts its info.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its {part} digest is {found:#010x}, but should be {recorded:#010x}")]
pub(crate) struct WrongDigest {
    part: &'static str,
    found: u32,
    recorded: u32,
}

impl Digests {
    /// Adds the next piece, which must be [sane](super::is_sane). A first piece starts over.
    ///
    /// # Errors
    /// If it is the last one, and a digest is wrong.
    pub fn add(&mut self, push: &PushOp) -> Result<(), WrongDigest> {
        let (info, oi) = (&push.recovery_info, &push.recovery_info.oi);
        let has_data = oi.test_flag(object_flag::DATA_DIGEST) && info.copy_subset.size() == info.size;
        let has_omap = oi.test_flag(object_flag::OMAP_DIGEST);
        if push.before_progress.first {
            *self = Self { data: u32::MAX, data_end: 0, omap: crc32c(u32::MAX, &push.omap_header) };
        }
        if has_data {
            self.add_data(push);
        }
        if has_omap {
            self.omap = push.omap_entries.iter().fold(self.omap, |crc, (key, v)| add_to_omap_digest(crc, key, v));
        }
        if !push.after_progress.is_complete() || injected_bugs::has(Bug::IgnoredDigests) {
            return Ok(());
        }
        let data = crc32c_zeros(self.data, info.size.saturating_sub(self.data_end));
        if has_data && data != oi.data_digest {
            return Err(WrongDigest { part: "data", found: data, recorded: oi.data_digest });
        }
        if has_omap && self.omap != oi.omap_digest {
            return Err(WrongDigest { part: "omap", found: self.omap, recorded: oi.omap_digest });
        }
        Ok(())
    }

    fn add_data(&mut self, push: &PushOp) {
        let mut rest = &push.data[..];
        for (off, len) in push.data_included.iter() {
            let (data, later) = rest.split_at(len as usize);
            // Holes are not sent.
            self.data = crc32c(crc32c_zeros(self.data, off.saturating_sub(self.data_end)), data);
            (self.data_end, rest) = (off + len, later);
        }
    }
}
