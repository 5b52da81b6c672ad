//! Builds the scrub map of a range on one member: its objects with their attributes and, for a deep scrub, the digests of
//! their data and omap (Ceph: `PGBackend::be_scan_list`, `ReplicatedBackend::be_deep_scrub`).
//!
//! Data is read asynchronously, a few objects at a time, so that a slow disk delays only the scan. The members of a family
//! are read one after the other, so that what they share is read once. Omaps are read a batch per step. Read errors are
//! recorded in the map and logged.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use denc::{ByteStr, Encoder};
use node::{Level, Token};
use os::{Access, AccessKind, BLOCK, Coll, ReadError, ScrubRead};
use types::{GHObject, HObject, IntervalSet, ScrubMap, ScrubObject, crc32c};

use super::member_read::MemberRead;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::ops::limits::pairs_bytes;
use crate::prefetch::Prefetch;

/// The result of a read that the PG requested.
pub(crate) type ReadResult = Result<Option<Bytes>, ReadError>;

/// The ranges of each.
type PendingReads = BTreeMap<Token, IntervalSet>;

/// The number of concurrent reads.
const READS_MAX: usize = 4;
/// The smallest read, unless the object is smaller. For reads of this size the store bypasses the page cache, which takes
/// a quarter of the CPU time.
const READ_MIN: u64 = 1 << 20;
/// [`ScrubRead::fragment_max`] for hard disks, where each fragment costs a seek, …
const FRAGMENT_MAX_HDD: u64 = 128 << 10;
/// … and for SSDs, which gain less, and wear out.
const FRAGMENT_MAX_SSD: u64 = 32 << 10;
/// Objects listed at a time.
const LIST_MAX: usize = 64;
/// Objects whose attributes are read in one step.
const STEP_MAX: usize = 32;
/// The attributes in a map may take this many times the limit for one object. A message between OSDs has at most 2 GiB.
const ATTRS_FACTOR: u64 = 10;
/// What each of them takes in memory besides its name and value.
const ATTR_BYTES: u64 = 64;

#[derive(Debug)]
struct Reading {
    soid: HObject,
    off: u64,
    /// Of the read in progress.
    len: u64,
    crc: u32,
}

#[derive(Debug)]
struct OmapWalk {
    soid: HObject,
    after: Option<ByteStr>,
    crc: u32,
}

#[derive(Debug)]
pub(crate) struct Scan {
    coll: Coll,
    /// The PG has known errors. This may be the last good copy of an object, which is best left where it is.
    is_damaged: bool,
    pub end: HObject,
    pub deep: bool,
    /// Where listing continues; `None` at the end.
    cursor: Option<GHObject>,
    listed: VecDeque<HObject>,
    reading: BTreeMap<Token, Reading>,
    /// The member of a family that is being read, …
    member: Option<(MemberRead, PendingReads)>,
    /// … and the last one that could be read.
    last_member: Option<MemberRead>,
    omap: VecDeque<OmapWalk>,
    map: ScrubMap,
    /// The size of the attributes in it.
    attrs_bytes: u64,
    /// The map lacks some objects, so it cannot show which are missing.
    failed: bool,
    prefetch: Prefetch,
}

impl Scan {
    pub fn new(pg: &PgCopy, start: &HObject, end: &HObject, deep: bool) -> Self {
        Self {
            coll: pg.coll(),
            is_damaged: pg.has_scrub_errors(),
            end: end.clone(),
            deep,
            cursor: Some(GHObject::from(start.clone())),
            listed: VecDeque::new(),
            reading: BTreeMap::new(),
            member: None,
            last_member: None,
            omap: VecDeque::new(),
            map: ScrubMap { valid_through: pg.info.last_update, ..ScrubMap::default() },
            attrs_bytes: 0,
            failed: false,
            prefetch: Prefetch::default(),
        }
    }

    pub fn is_done(&self) -> bool {
        let is_reading = !self.reading.is_empty() || self.member.is_some();
        self.cursor.is_none() && self.listed.is_empty() && !is_reading && self.omap.is_empty()
    }

    /// `None` if the objects could not be listed, or their attributes are too large.
    pub fn into_map(self) -> Option<ScrubMap> {
        (!self.failed).then_some(self.map)
    }

    /// Whether [`Self::step`] has anything to do now.
    pub fn is_runnable(&self) -> bool {
        let has_work = !self.omap.is_empty() || self.may_read() && (!self.listed.is_empty() || self.cursor.is_some());
        has_work && self.prefetch.running().is_none()
    }

    fn may_read(&self) -> bool {
        self.reading.len() < READS_MAX && self.member.is_none()
    }

    pub fn step(&mut self, env: &mut Env) {
        let next_keys = self.omap.front().map(|walk| {
            let (from, max) = (walk.after.clone().unwrap_or_default(), env.cfg.scrub.deep_keys.saturating_add(1));
            Access::new(self.coll, walk.soid.clone(), AccessKind::OmapRange { from, before: None, max })
        });
        if next_keys.is_some() && self.prefetch.postpones_last(env, next_keys) {
            return;
        }
        if let Some(walk) = self.omap.pop_front() {
            self.walk_omap(env, walk);
        }
        for _ in 0..STEP_MAX {
            if !self.may_read() || self.prefetch.postpones_last(env, self.next_access()) {
                return;
            }
            let Some(soid) = self.listed.pop_front() else {
                return self.list(env);
            };
            let Some(size) = self.read_attrs(env, &soid).filter(|_| self.deep) else { continue };
            match MemberRead::new(env.store, self.coll, &soid, size, self.last_member.as_ref()) {
                // Finding the shared blocks was enough work for one step.
                Some(member) => return self.read_member(env, member, BTreeMap::new()),
                None => self.read_next(env, Reading { soid, off: 0, len: 0, crc: u32::MAX }),
            }
        }
    }

    /// What the next object needs, or the listing of further ones.
    fn next_access(&self) -> Option<Access> {
        let Some(soid) = self.listed.front() else {
            return Some(Access::new(self.coll, self.cursor.clone()?, AccessKind::List { max: LIST_MAX }));
        };
        Some(Access::new(self.coll, soid.clone(), if self.deep { AccessKind::READ_ALL } else { AccessKind::Attrs }))
    }

    fn list(&mut self, env: &mut Env) {
        let Some(cursor) = self.cursor.take() else { return };
        match env.store.list(self.coll, &cursor, LIST_MAX) {
            Ok((found, next)) => {
                let inside = found.into_iter().filter(|o| !o.is_pgmeta()).map(|o| o.hobj).filter(|o| *o < self.end);
                self.listed.extend(inside);
                self.cursor = next.filter(|n| n.hobj < self.end);
            }
            Err(e) => {
                self.failed = true;
                env.cluster_log(Level::Error, format!("{} scrub cannot list objects: {e}", self.coll));
            }
        }
    }

    /// Returns the object's size, if it can be read.
    fn read_attrs(&mut self, env: &mut Env, soid: &HObject) -> Option<u64> {
        let oid = GHObject::from(soid.clone());
        let found = env.store.stat(self.coll, &oid).and_then(|stat| match stat {
            Some(stat) => Ok(env.store.attrs(self.coll, &oid)?.map(|attrs| (stat.size, attrs))),
            None => Ok(None),
        });
        match found {
            Ok(Some((size, attrs))) => {
                self.attrs_bytes += pairs_bytes(&attrs) + attrs.len() as u64 * ATTR_BYTES;
                if self.attrs_bytes > ATTRS_FACTOR * env.cfg.attrs_bytes_max {
                    self.give_up_at(env, soid);
                    return None;
                }
                self.map.objects.insert(soid.clone(), ScrubObject { size, attrs, ..ScrubObject::default() });
                Some(size)
            }
            // It has been deleted meanwhile.
            Ok(None) => None,
            Err(e) => {
                log_read_error(env, self.coll, soid, &e);
                self.map.objects.insert(soid.clone(), ScrubObject { stat_error: true, ..ScrubObject::default() });
                None
            }
        }
    }

    fn give_up_at(&mut self, env: &mut Env, soid: &HObject) {
        (self.failed, self.cursor) = (true, None);
        self.listed.clear();
        let text = format!(
            "{} scrub cannot compare the objects up to {soid}, because their attributes are too large together: lower \
             osd_scrub_chunk_min and osd_scrub_chunk_max, or remove snapshots",
            self.coll
        );
        env.cluster_log(Level::Error, text);
    }

    /// Requests the next part of an object's data, or starts with its omap after the last one.
    fn read_next(&mut self, env: &mut Env, mut r: Reading) {
        let Some(size) = self.map.objects.get(&r.soid).map(|o| o.size) else { return };
        if r.off >= size {
            return self.data_done(r.soid, r.crc);
        }
        r.len = stride(env).min(size - r.off);
        let token = self.request(env, &r.soid, IntervalSet::from_iter([(r.off, r.len)]));
        self.reading.insert(token, r);
    }

    /// The same for a member of a family.
    fn read_member(&mut self, env: &mut Env, mut member: MemberRead, mut pending: PendingReads) {
        if let Some(digest) = member.digest() {
            self.data_done(member.soid.clone(), digest);
            self.last_member = Some(member);
            return;
        }
        while pending.len() < READS_MAX
            && let Some(ranges) = member.next_ranges(stride(env))
        {
            pending.insert(self.request(env, &member.soid, ranges.clone()), ranges);
        }
        self.member = Some((member, pending));
    }

    fn request(&self, env: &mut Env, soid: &HObject, ranges: IntervalSet) -> Token {
        let token = env.tokens.next();
        let fragment_max = match env.cfg.is_rotational {
            _ if self.is_damaged || !env.cfg.scrub.defragment => 0,
            true => FRAGMENT_MAX_HDD,
            false => FRAGMENT_MAX_SSD,
        };
        let read = ScrubRead { coll: self.coll, oid: soid.clone().into(), ranges, fragment_max };
        env.out.push(PgOutput::ScrubRead { token, read });
        token
    }

    fn data_done(&mut self, soid: HObject, digest: u32) {
        if let Some(o) = self.map.objects.get_mut(&soid) {
            (o.digest, o.digest_present) = (digest, true);
        }
        self.omap.push_back(OmapWalk { soid, after: None, crc: u32::MAX });
    }

    /// Handles a completed read. False if it was not one of this scan.
    pub fn read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        let Some(mut r) = self.reading.remove(&token) else {
            return self.prefetch.read_done(token) || self.member_read_done(env, token, result);
        };
        match result {
            Ok(Some(data)) if data.len() as u64 == r.len => {
                r.crc = crc32c(r.crc, data);
                r.off += r.len;
                self.read_next(env, r);
            }
            // It has been deleted or truncated meanwhile: the chunk will be scrubbed again.
            Ok(_) => {
                self.map.objects.remove(&r.soid);
            }
            Err(e) => self.unreadable(env, &r.soid, e),
        }
        true
    }

    fn member_read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        let Some(ranges) = self.member.as_mut().and_then(|(_, pending)| pending.remove(&token)) else {
            return false;
        };
        let (mut member, pending) = self.member.take().expect("it had the read");
        match result {
            Ok(Some(data)) if data.len() as u64 == ranges.size() => {
                member.add(&ranges, data);
                self.read_member(env, member, pending);
            }
            // It has been deleted or truncated meanwhile.
            Ok(_) => drop(self.map.objects.remove(&member.soid)),
            Err(e) => self.unreadable(env, &member.soid, e),
        }
        true
    }

    fn unreadable(&mut self, env: &mut Env, soid: &HObject, e: &ReadError) {
        log_read_error(env, self.coll, soid, e);
        if let Some(o) = self.map.objects.get_mut(soid) {
            o.read_error = true;
            o.digest_present = false;
        }
    }

    fn walk_omap(&mut self, env: &mut Env, mut walk: OmapWalk) {
        match self.omap_batch(env, &mut walk) {
            Ok(true) => self.omap.push_front(walk),
            Ok(false) => {
                let limits = (env.cfg.scrub.large_omap_keys, env.cfg.scrub.large_omap_bytes);
                let Some(o) = self.map.objects.get_mut(&walk.soid) else { return };
                (o.omap_digest, o.omap_digest_present) = (walk.crc, true);
                if o.object_omap_keys > limits.0 || o.object_omap_bytes > limits.1 {
                    o.large_omap_object_found = true;
                    o.large_omap_object_key_count = o.object_omap_keys;
                    o.large_omap_object_value_size = o.object_omap_bytes;
                }
            }
            Err(e) => self.unreadable(env, &walk.soid, &e),
        }
    }

    /// Adds a batch of keys to the digest. Returns whether there are more.
    fn omap_batch(&mut self, env: &Env, walk: &mut OmapWalk) -> Result<bool, ReadError> {
        let oid = GHObject::from(walk.soid.clone());
        if walk.after.is_none() {
            let header = env.store.omap_header(self.coll, &oid)?;
            walk.crc = crc32c(walk.crc, &header);
        }
        let after = walk.after.as_ref().map(|k| k.as_bytes());
        let (pairs, more) = env.store.omap_range(self.coll, &oid, after, env.cfg.scrub.deep_keys)?;
        let Some(o) = self.map.objects.get_mut(&walk.soid) else { return Ok(false) };
        for (key, value) in &pairs {
            walk.crc = add_to_omap_digest(walk.crc, key, value);
            o.object_omap_keys += 1;
            o.object_omap_bytes += value.len() as u64;
        }
        walk.after = pairs.into_iter().next_back().map(|(k, _)| k);
        Ok(more && walk.after.is_some())
    }
}

/// The size of a read, in whole blocks.
fn stride(env: &Env) -> u64 {
    env.cfg.scrub.deep_stride.max(READ_MIN) / BLOCK * BLOCK
}

/// An omap's digest covers its header, and then each pair in order.
pub(crate) fn add_to_omap_digest(crc: u32, key: &ByteStr, value: &Bytes) -> u32 {
    let mut e = Encoder::new(0);
    e.put(key);
    e.put(value);
    crc32c(crc, &e.finish())
}

fn log_read_error(env: &mut Env, coll: Coll, soid: &HObject, e: &ReadError) {
    let Coll::Pg(id) = coll else { return };
    let text = format!("{} shard {} soid {soid} : read error: {e}", id.pgid, env.whoami);
    env.cluster_log(Level::Error, text);
}
