//! The differences between a copy and the authoritative one, with Ceph's error bits and messages (Ceph:
//! `be_compare_scrub_objects`).

use denc::ByteStr;
use types::scrub_result::{object_error as oe, shard_error as se};
use types::{HObject, ObjectInfo, ScrubObject, object_flag};

use super::candidate::Candidate;
use crate::object::{OI_ATTR, SS_ATTR};

#[derive(Debug, Default)]
pub(super) struct Differences {
    pub messages: Vec<String>,
    /// Bits of [`se`]: errors of this copy.
    pub shard_errors: u64,
    /// Bits of [`oe`]: differences between copies.
    pub object_errors: u64,
}

impl Differences {
    /// `reported` are the object's errors that were found with other copies.
    pub fn find(soid: &HObject, c: &Candidate, auth: &Candidate, max_object_size: u64, reported: u64) -> Self {
        let mut found = Self::default();
        found.compare_digests(c, auth);
        let Some(oi) = &auth.oi else { return found };
        found.check_digests(c.o, oi);
        if c.o.stat_error {
            return found;
        }
        found.compare_metadata(soid, c, auth.o);
        found.check_size(c.o, auth, oi);
        if c.o.size > max_object_size && reported & oe::SIZE_TOO_LARGE == 0 {
            found.object(oe::SIZE_TOO_LARGE, format!("size {} > {max_object_size} is too large", c.o.size));
        }
        found.compare_user_attrs(c.o, auth.o);
        found
    }

    fn object(&mut self, error: u64, message: impl Into<String>) {
        self.object_errors |= error;
        self.messages.push(message.into());
    }

    fn shard(&mut self, error: u64, message: String) {
        self.shard_errors |= error;
        self.messages.push(message);
    }

    fn compare_digests(&mut self, c: &Candidate, auth: &Candidate) {
        let (o, a, from) = (c.o, auth.o, auth.osd);
        if o.digest_present && a.digest_present && o.digest != a.digest {
            let text = format!("data_digest {:#010x} != data_digest {:#010x} from shard {from}", o.digest, a.digest);
            self.object(oe::DATA_DIGEST_MISMATCH, text);
        }
        if o.omap_digest_present && a.omap_digest_present && o.omap_digest != a.omap_digest {
            let (ours, theirs) = (o.omap_digest, a.omap_digest);
            let text = format!("omap_digest {ours:#010x} != omap_digest {theirs:#010x} from shard {from}");
            self.object(oe::OMAP_DIGEST_MISMATCH, text);
        }
    }

    fn check_digests(&mut self, o: &ScrubObject, oi: &ObjectInfo) {
        if oi.test_flag(object_flag::DATA_DIGEST) && o.digest_present && oi.data_digest != o.digest {
            let (digest, expected) = (o.digest, oi.data_digest);
            let text = format!("data_digest {digest:#010x} != data_digest {expected:#010x} from auth oi {}", show(oi));
            self.shard(se::DATA_DIGEST_MISMATCH_INFO, text);
        }
        if oi.test_flag(object_flag::OMAP_DIGEST) && o.omap_digest_present && oi.omap_digest != o.omap_digest {
            let (digest, expected) = (o.omap_digest, oi.omap_digest);
            let text = format!("omap_digest {digest:#010x} != omap_digest {expected:#010x} from auth oi {}", show(oi));
            self.shard(se::OMAP_DIGEST_MISMATCH_INFO, text);
        }
    }

    fn compare_metadata(&mut self, soid: &HObject, c: &Candidate, auth: &ScrubObject) {
        let differs = |name: &str| c.o.attrs.get(name.as_bytes()) != auth.attrs.get(name.as_bytes());
        if c.errors & (se::INFO_MISSING | se::INFO_CORRUPTED) == 0 && differs(OI_ATTR) {
            self.object(oe::OBJECT_INFO_INCONSISTENCY, "object info inconsistent ");
        }
        let has_snapset = c.errors & (se::SNAPSET_MISSING | se::SNAPSET_CORRUPTED) == 0;
        if soid.is_head() && has_snapset && differs(SS_ATTR) {
            self.object(oe::SNAPSET_INCONSISTENCY, "snapset inconsistent ");
        }
    }

    fn check_size(&mut self, o: &ScrubObject, auth: &Candidate, oi: &ObjectInfo) {
        if oi.size != o.size {
            let text = format!("size {} != size {} from auth oi {}", o.size, oi.size, show(oi));
            self.shard(se::SIZE_MISMATCH_INFO, text);
        }
        if auth.o.size != o.size {
            let text = format!("size {} != size {} from shard {}", o.size, auth.o.size, auth.osd);
            self.object(oe::SIZE_MISMATCH, text);
        }
    }

    fn compare_user_attrs(&mut self, o: &ScrubObject, auth: &ScrubObject) {
        if o.attrs == auth.attrs {
            return;
        }
        let is_users = |name: &ByteStr| name.as_bytes().starts_with(b"_") && *name != *OI_ATTR;
        for (name, value) in auth.attrs.iter().filter(|(n, _)| is_users(n)) {
            match o.attrs.get(name) {
                None => self.object(oe::ATTR_NAME_MISMATCH, format!("attr name mismatch '{name}'")),
                Some(ours) if ours != value => {
                    self.object(oe::ATTR_VALUE_MISMATCH, format!("attr value mismatch '{name}'"));
                }
                Some(_) => (),
            }
        }
        for name in o.attrs.keys().filter(|n| is_users(n) && !auth.attrs.contains_key(*n)) {
            self.object(oe::ATTR_NAME_MISMATCH, format!("attr name mismatch '{name}'"));
        }
    }
}

/// Formats an object's info like Ceph.
fn show(oi: &ObjectInfo) -> String {
    let mut s = format!("{}({} {}", oi.soid, oi.version, oi.last_reqid);
    let flags = object_flag::names(oi.flags).collect::<Vec<_>>().join("|");
    if !flags.is_empty() {
        s += &format!(" {flags}");
    }
    s += &format!(" s {} uv {}", oi.size, oi.user_version);
    if oi.test_flag(object_flag::DATA_DIGEST) {
        s += &format!(" dd {:x}", oi.data_digest);
    }
    if oi.test_flag(object_flag::OMAP_DIGEST) {
        s += &format!(" od {:x}", oi.omap_digest);
    }
    let hint = (oi.expected_object_size, oi.expected_write_size, oi.alloc_hint_flags);
    s + &format!(" alloc_hint [{} {} {}])", hint.0, hint.1, hint.2)
}
