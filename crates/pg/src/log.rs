//! The PG's log in memory: the last writes, found by version and request id.
//!
//! Invariants:
//! - Entries are in strictly rising order of version; all are in `(tail, head]`. After a split the
//!   last one may be older than `head`: the newest writes may have been the other PG's.
//! - Dups are in order of version and request: after a merge two writes may have one version.
//! - The indexes `requests` and `hashes` are built when they are first needed, and kept up to date until they are dropped.
//!   A replica seldom needs either, and each costs a cache miss for every write.
//! - `requests` names every request id of the entries and of the dups (what remains of trimmed entries,
//!   so that an old resend is still recognised).
//! - `changed` and `changed_dups` name what the store does not know yet: [`PgLog::take_changes`]
//!   turns them into keys to set and keys to remove.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::OnceLock;

use denc::ByteStr;
use foldhash::HashMap;
use types::{EVersion, Epoch, HObject, LogDup, LogEntry, OpReturn, OsdReqId, PgLogData, Version};

use crate::block_deque::BlockDeque;
use crate::request_index::RequestIndex;

/// A merged PG remembers at most so many times as many requests as another one.
const MERGED_DUPS_FACTOR: usize = 4;

/// No write has this version. It stands for an unknown one where 0 has another meaning: as the prior version of an object that is
/// given up (0: it is new), and in a pull for whatever an OSD has (0: only if it is up to date).
pub(crate) const UNKNOWN_VERSION: EVersion = EVersion { epoch: 0, version: 1 };

/// What the log remembers of a request that was carried out.
#[derive(Debug, Clone, PartialEq)]
pub struct Recorded {
    pub version: EVersion,
    pub user_version: Version,
    pub return_code: i32,
    pub op_returns: Vec<OpReturn>,
}

/// What orders the dups, and names each.
type DupId = (EVersion, OsdReqId);

fn dup_id(d: &LogDup) -> DupId {
    (d.version, d.reqid)
}

#[derive(Debug, Clone, Default)]
pub struct PgLog {
    pub head: EVersion,
    pub tail: EVersion,
    entries: BlockDeque<LogEntry>,
    /// The sum of [`name_bytes`] over the entries.
    name_bytes: usize,
    dups: BlockDeque<LogDup>,
    requests: OnceLock<RequestIndex>,
    /// The last change of any object with this hash. Each request for an absent object looks there.
    /// Whole versions would take three times the memory of their numbers' low bits.
    hashes: OnceLock<HashMap<u32, u32>>,
    changed: Vec<EVersion>,
    changed_dups: Vec<DupId>,
}

/// Keys of the log in the pgmeta object that changed.
#[derive(Debug, Default, PartialEq)]
pub struct LogChanges<'a> {
    pub set: Vec<&'a LogEntry>,
    pub set_dups: Vec<&'a LogDup>,
    pub remove: Vec<ByteStr>,
}

impl PgLog {
    /// A log as it was stored or sent.
    pub fn new(tail: EVersion, head: EVersion, entries: Vec<LogEntry>, mut dups: Vec<LogDup>) -> Self {
        dups.sort_by_key(dup_id);
        let mut log = Self { head, tail, dups: dups.into(), ..Self::default() };
        entries.into_iter().for_each(|entry| log.push(entry));
        log
    }

    /// How many entries it holds.
    pub fn size(&self) -> usize {
        self.entries.len()
    }

    pub fn dups(&self) -> impl Iterator<Item = &LogDup> {
        self.dups.range(0..self.dups.len())
    }

    /// The mean length of an entry's object name, with locator key and namespace.
    pub fn mean_name_len(&self) -> usize {
        self.name_bytes / self.entries.len().max(1)
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        let requests = self.requests.get().map_or(0, RequestIndex::bytes);
        // Not the capacity of the table, which depends on the random seed of its hashes.
        let hashes = self.hashes.get().map_or(0, HashMap::len) * size_of::<(u32, u32)>();
        let records = self.entries.len() * size_of::<LogEntry>() + self.dups.len() * size_of::<LogDup>();
        records + self.name_bytes + requests + hashes
    }

    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &LogEntry> + ExactSizeIterator {
        self.entries.range(0..self.entries.len())
    }

    /// The entries later than `v`.
    pub fn after(&self, v: EVersion) -> impl DoubleEndedIterator<Item = &LogEntry> + ExactSizeIterator {
        let at = self.entries.partition_point(|e| e.version <= v);
        self.entries.range(at..self.entries.len())
    }

    /// The newest entry earlier than `v`.
    pub fn last_before(&self, v: EVersion) -> Option<&LogEntry> {
        self.entries.partition_point(|e| e.version < v).checked_sub(1).map(|at| &self.entries[at])
    }

    pub fn find(&self, v: EVersion) -> Option<&LogEntry> {
        // Versions count up by one but for gaps that errors and divergence leave. Counting from the newest entry avoids
        // a cache miss.
        let age = self.entries.back()?.version.version.checked_sub(v.version);
        let at = age.and_then(|age| (self.entries.len() - 1).checked_sub(usize::try_from(age).ok()?));
        let guess = at.and_then(|at| self.entries.get(at)).filter(|e| e.version == v);
        guess.or_else(|| self.entries.search(v, |e| e.version))
    }

    /// The newest entry about an object.
    pub fn newest(&self, soid: &HObject) -> Option<&LogEntry> {
        let age = (self.head.version as u32).wrapping_sub(*self.hashes().get(&soid.hash)?);
        let end = self.entries.partition_point(|e| e.version.version + u64::from(age) <= self.head.version);
        self.entries.range(0..end).rfind(|e| e.soid == *soid && !e.is_error())
    }

    /// The version of the newest entry about each of some objects.
    pub fn newest_of<'a>(&self, objects: impl Iterator<Item = &'a HObject>) -> HashMap<&'a HObject, EVersion> {
        let mut newest: HashMap<&HObject, EVersion> = objects.map(|o| (o, EVersion::ZERO)).collect();
        for e in self.entries.iter().filter(|e| !e.is_error()) {
            if let Some(v) = newest.get_mut(&e.soid) {
                *v = e.version;
            }
        }
        newest
    }

    /// What was recorded of a request, if the log or the dups still hold it.
    pub fn request(&self, reqid: &OsdReqId) -> Option<Recorded> {
        let version = self.requests().get(reqid)?;
        if let Some(e) = self.find(version) {
            if e.reqid == *reqid {
                return Some(Recorded {
                    version: e.version,
                    user_version: e.user_version,
                    return_code: e.return_code,
                    op_returns: e.rare().op_returns.clone(),
                });
            }
            // A request that the object brought along when it was copied here.
            let at = e.rare().extra_reqids.iter().position(|(id, _)| id == reqid)?;
            let of_extra = e.rare().extra_reqid_return_codes.iter().find(|(i, _)| *i as usize == at);
            let return_code = of_extra.map_or(0, |(_, code)| *code);
            let user_version = e.rare().extra_reqids[at].1;
            return Some(Recorded { version: e.version, user_version, return_code, op_returns: Vec::new() });
        }
        let d = self.dups.search((version, *reqid), dup_id)?;
        Some(Recorded {
            version: d.version,
            user_version: d.user_version,
            return_code: d.return_code,
            op_returns: d.op_returns.clone(),
        })
    }

    /// Adds the next write.
    pub fn append(&mut self, entry: LogEntry) {
        assert!(entry.version > self.head, "{} after {}", entry.version, self.head);
        self.head = entry.version;
        self.changed.push(entry.version);
        if let Some(hashes) = self.hashes.get_mut() {
            hashes.extend(hash_and_version(&entry));
        }
        if let Some(requests) = self.requests.get_mut() {
            index_requests(requests, &self.entries, &entry);
        }
        self.push(entry);
    }

    /// The entry shares its name with the one before it about the same object: an image has thousands of them for each.
    fn push(&mut self, mut entry: LogEntry) {
        if entry.prior_version > self.tail
            && let Some(prior) = self.find(entry.prior_version).filter(|prior| prior.soid.oid == entry.soid.oid)
        {
            entry.soid.oid = prior.soid.oid.clone();
        }
        self.name_bytes += name_bytes(&entry);
        self.entries.push_back(entry);
    }

    /// Frees the indexes. They are built again if they are needed.
    pub fn drop_indexes(&mut self) {
        (self.requests, self.hashes) = Default::default();
    }

    /// Takes off the entries later than `head`, oldest first (Ceph: `rewind_from_head`).
    pub fn rewind(&mut self, head: EVersion) -> Vec<LogEntry> {
        assert!(head >= self.tail, "rewind to {head}, but the tail is {}", self.tail);
        let mut divergent: Vec<LogEntry> =
            std::iter::from_fn(|| self.entries.pop_back_if(|e| e.version > head)).collect();
        divergent.reverse();
        self.name_bytes -= divergent.iter().map(name_bytes).sum::<usize>();
        self.changed.extend(divergent.iter().map(|e| e.version));
        if !divergent.is_empty() {
            // An earlier entry may have the same request or hash.
            self.drop_indexes();
        }
        self.head = head;
        divergent
    }

    /// Puts older entries, all of versions up to our tail, in front (Ceph: `merge_log`, "extend on
    /// tail").
    pub fn extend_tail(&mut self, tail: EVersion, older: Vec<LogEntry>) {
        for e in older.into_iter().rev() {
            self.changed.push(e.version);
            self.index_older_request(e.reqid, e.version);
            self.name_bytes += name_bytes(&e);
            self.entries.push_front(e);
        }
        self.hashes = OnceLock::new();
        self.tail = tail;
        self.drop_overlapping_dups();
    }

    /// Forgets entries up to `to`; keeps the request ids of those whose versions are within the
    /// last `dups_tracked` writes (Ceph: `IndexedLog::trim`).
    pub fn trim(&mut self, to: EVersion, dups_tracked: usize) {
        let oldest_dup = self.head.version.saturating_sub(dups_tracked as u64);
        // Most writes trim nothing, and a look at the oldest entry would be a cache miss.
        while to > self.tail
            && let Some(e) = self.entries.pop_front_if(|e| e.version <= to)
        {
            self.changed.push(e.version);
            self.name_bytes -= name_bytes(&e);
            self.unindex_hash(&e);
            if e.version.version < oldest_dup || !e.reqid_is_indexed() {
                self.unindex_requests(&e);
            } else {
                for (id, _) in &e.rare().extra_reqids {
                    self.unindex_request(id, e.version);
                }
                self.changed_dups.push((e.version, e.reqid));
                self.dups.push_back(LogDup::from(&e));
            }
        }
        while let Some(d) = self.dups.pop_front_if(|d| d.version.version < oldest_dup) {
            self.changed_dups.push(dup_id(&d));
            self.unindex_request(&d.reqid, d.version);
        }
        self.tail = self.tail.max(to);
    }

    /// Forgets the dups that [`Self::trim`] would, except for the last `kept_max` before each of two epochs.
    /// It goes through all dups, so it is too slow for every write.
    pub fn trim_dups_except_before(&mut self, epochs: [Epoch; 2], kept_max: usize, dups_tracked: usize) {
        let oldest_dup = self.head.version.saturating_sub(dups_tracked as u64);
        let ends = epochs.map(|epoch| self.dups.partition_point(|d| d.version.epoch < epoch));
        let kept = ends.map(|end| end.saturating_sub(kept_max)..end);
        let mut all = std::mem::take(&mut self.dups);
        // The newest first, since one that is kept may have the same request as a later one that is not.
        while let Some(d) = all.pop_back_if(|_| true) {
            if d.version.version >= oldest_dup {
                self.dups.push_front(d);
            } else if kept.iter().any(|range| range.contains(&all.len())) {
                self.index_older_request(d.reqid, d.version);
                self.dups.push_front(d);
            } else {
                self.changed_dups.push(dup_id(&d));
                self.unindex_request(&d.reqid, d.version);
            }
        }
    }

    /// Whether it has an entry or a dup from before this epoch.
    pub fn reaches_before(&self, epoch: Epoch) -> bool {
        let oldest = self.dups.front().map(|d| d.version).or_else(|| self.entries.front().map(|e| e.version));
        oldest.is_some_and(|version| version.epoch < epoch)
    }

    /// Whether a request is remembered that more than `dups_tracked` writes have followed.
    pub fn has_dups_beyond(&self, dups_tracked: usize) -> bool {
        let oldest = self.dups.iter().next();
        oldest.is_some_and(|d| d.version.version < self.head.version.saturating_sub(dups_tracked as u64))
    }

    /// Takes over request ids from another copy's dups (Ceph: `merge_log_dups`).
    pub fn merge_dups(&mut self, theirs: &[LogDup]) {
        let mut all = self.dups.take_all();
        let ours = all.len();
        for d in theirs {
            if d.version <= self.tail && all[..ours].binary_search_by_key(&dup_id(d), dup_id).is_err() {
                self.changed_dups.push(dup_id(d));
                self.index_older_request(d.reqid, d.version);
                all.push(d.clone());
            }
        }
        all.sort_by_key(dup_id);
        all.dedup_by_key(|d| dup_id(d));
        self.dups = all.into();
        self.drop_overlapping_dups();
    }

    /// Replaces everything (a backfill target starts with the primary's recent log).
    pub fn replace(&mut self, other: PgLogData) {
        let stale: Vec<EVersion> = self.entries.iter().map(|e| e.version).collect();
        let stale_dups: Vec<DupId> = self.dups.iter().map(dup_id).collect();
        let changed: Vec<EVersion> = stale.into_iter().chain(other.log.iter().map(|e| e.version)).collect();
        let changed_dups = stale_dups.into_iter().chain(other.dups.iter().map(dup_id)).collect();
        *self = Self::new(other.tail, other.head, other.log, other.dups);
        self.changed = changed;
        self.changed_dups = changed_dups;
    }

    /// The log as it is sent: entries later than `since` and all dups (Ceph: `copy_after`).
    pub fn copy_after(&self, since: EVersion) -> PgLogData {
        // Replicated pools never roll back.
        let mut data = PgLogData {
            head: self.head,
            tail: self.tail,
            can_rollback_to: self.head,
            rollback_info_trimmed_to: self.head,
            ..PgLogData::default()
        };
        data.log.extend(self.after(since).cloned());
        if data.log.len() < self.entries.len() {
            // The tail of what is sent is the last entry that is not.
            let at = self.entries.len() - data.log.len() - 1;
            data.tail = self.entries[at].version;
        }
        data.dups.extend(self.dups.iter().cloned());
        data
    }

    /// About the size of a message with so many entries, and all dups.
    pub fn message_bytes(&self, entries: usize) -> usize {
        const ENTRY_BYTES: usize = 170;
        const DUP_BYTES: usize = 60;
        entries * (ENTRY_BYTES + self.mean_name_len()) + self.dups.len() * DUP_BYTES
    }

    /// The newest `max` entries, with what identifies the requests of those before them
    /// (Ceph: `copy_up_to`).
    pub fn copy_up_to(&self, max: usize) -> PgLogData {
        let skipped = self.entries.len().saturating_sub(max);
        let since = skipped.checked_sub(1).and_then(|at| self.entries.get(at)).map_or(self.tail, |e| e.version);
        let mut data = self.copy_after(since);
        data.dups.extend(self.entries.range(0..skipped).filter(|e| e.reqid_is_indexed()).map(LogDup::from));
        data
    }

    /// Whether the store has to be told anything.
    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty() || !self.changed_dups.is_empty()
    }

    /// The store has nothing of this log.
    pub fn mark_all_changed(&mut self) {
        self.changed = self.entries.iter().map(|e| e.version).collect();
        self.changed_dups = self.dups.iter().map(dup_id).collect();
    }

    /// What the store has to be told, and forgets it.
    pub fn take_changes(&mut self) -> LogChanges<'_> {
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        changed.dedup();
        let mut changed_dups = std::mem::take(&mut self.changed_dups);
        changed_dups.sort_unstable();
        changed_dups.dedup();
        let mut changes = LogChanges::default();
        for v in changed {
            match self.find(v) {
                Some(e) => changes.set.push(e),
                None => changes.remove.push(entry_key(v)),
            }
        }
        for id in changed_dups {
            match self.dups.search(id, dup_id) {
                Some(d) => changes.set_dups.push(d),
                None => changes.remove.push(dup_key(id)),
            }
        }
        changes
    }

    /// Gives the entries of some objects away, to the PG that splits off. Head and tail are those of both
    /// from now on. A dup does not say which object it was about, so both get all of them
    /// (Ceph: `pg_log_t::split_out_child`).
    pub fn split_off(&mut self, belongs: impl Fn(&HObject) -> bool) -> Self {
        let (theirs, ours): (Vec<_>, Vec<_>) = self.entries.take_all().into_iter().partition(|e| belongs(&e.soid));
        let dups: Vec<LogDup> = self.dups.iter().cloned().collect();
        let mut child = Self::new(self.tail, self.head, theirs, dups);
        child.mark_all_changed();
        for e in child.entries.iter() {
            self.changed.push(e.version);
            self.unindex_requests(e);
        }
        self.hashes = OnceLock::new();
        self.entries = ours.into();
        self.name_bytes -= child.name_bytes;
        child
    }

    /// The logs of PGs that become one: nothing of them is needed any more but which requests were carried
    /// out. `head` is not below any of the heads (Ceph: `pg_log_t::merge_from`).
    ///
    /// How long a request is remembered depends on how many writes came after it. So its version becomes as much older
    /// than `head` as it was older than the head of its own log. (Unlike Ceph, which forgets the requests of the PG that
    /// had fewer writes with the next write, and carries out a resent one again.)
    pub fn absorb(&mut self, others: Vec<Self>, head: EVersion, dups_tracked: usize) {
        self.trim(self.head, dups_tracked);
        let (changed, mut changed_dups) = (std::mem::take(&mut self.changed), std::mem::take(&mut self.changed_dups));
        changed_dups.extend(self.dups.iter().map(dup_id));
        // PGs that were one before can both have a request.
        let mut by_request: BTreeMap<OsdReqId, LogDup> = BTreeMap::new();
        for mut log in std::iter::once(std::mem::take(self)).chain(others) {
            log.trim(log.head, dups_tracked);
            for mut dup in log.dups.take_all() {
                let age = log.head.version.saturating_sub(dup.version.version);
                dup.version.version = head.version.saturating_sub(age);
                let known = by_request.entry(dup.reqid).or_insert_with(|| dup.clone());
                if known.version < dup.version {
                    *known = dup;
                }
            }
        }
        // They would pile up in a quiet pool that shrinks a lot, and a split copies all of them to each new PG.
        let mut dups: Vec<LogDup> = by_request.into_values().collect();
        dups.sort_by_key(|dup| std::cmp::Reverse(dup.version.version));
        dups.truncate(dups_tracked.saturating_add(1).saturating_mul(MERGED_DUPS_FACTOR));
        *self = Self::new(head, head, Vec::new(), dups);
        self.changed = changed;
        self.changed_dups = changed_dups;
        self.changed_dups.extend(self.dups.iter().map(dup_id));
    }

    fn hashes(&self) -> &HashMap<u32, u32> {
        self.hashes.get_or_init(|| self.entries.iter().filter_map(hash_and_version).collect())
    }

    /// Forgets the oldest entry.
    fn unindex_hash(&mut self, e: &LogEntry) {
        if let Some((hashes, (hash, version))) = self.hashes.get_mut().zip(hash_and_version(e))
            && hashes.get(&hash) == Some(&version)
        {
            hashes.remove(&hash);
        }
    }

    fn requests(&self) -> &RequestIndex {
        self.requests.get_or_init(|| {
            let mut requests = RequestIndex::default();
            self.dups.iter().for_each(|d| requests.insert(d.reqid, d.version));
            for e in self.entries.iter() {
                index_requests(&mut requests, &self.entries, e);
            }
            requests
        })
    }

    /// Adds a request, unless it is known by a later version.
    fn index_older_request(&mut self, id: OsdReqId, version: EVersion) {
        if let Some(requests) = self.requests.get_mut()
            && requests.get(&id).is_none_or(|known| known < version)
        {
            requests.insert(id, version);
        }
    }

    fn unindex_requests(&mut self, e: &LogEntry) {
        for id in std::iter::once(&e.reqid).chain(e.rare().extra_reqids.iter().map(|(id, _)| id)) {
            self.unindex_request(id, e.version);
        }
    }

    /// Forgets a request, unless it is known by another version.
    fn unindex_request(&mut self, id: &OsdReqId, version: EVersion) {
        if let Some(requests) = self.requests.get_mut()
            && requests.get(id) == Some(version)
        {
            requests.remove(id);
        }
    }

    fn drop_overlapping_dups(&mut self) {
        while let Some(d) = self.dups.pop_back_if(|d| d.version > self.tail) {
            self.changed_dups.push(dup_id(&d));
            if self.find(d.version).is_none()
                && let Some(requests) = self.requests.get_mut()
            {
                requests.remove(&d.reqid);
            }
        }
    }
}

fn name_bytes(e: &LogEntry) -> usize {
    e.soid.oid.len() + e.soid.key.len() + e.soid.nspace.len()
}

/// `None` if the entry changes no object.
fn hash_and_version(e: &LogEntry) -> Option<(u32, u32)> {
    (!e.is_error()).then_some((e.soid.hash, e.version.version as u32))
}

/// Adds the requests of an entry that is newer than all that are indexed.
fn index_requests(requests: &mut RequestIndex, entries: &BlockDeque<LogEntry>, e: &LogEntry) {
    if e.reqid_is_indexed() {
        requests.insert(e.reqid, e.version);
    }
    for (id, _) in &e.rare().extra_reqids {
        // If the source is in this PG as well, the request's own entry says more, and remains as a dup.
        let is_own = |v: EVersion| entries.search(v, |known| known.version).is_none_or(|known| known.reqid == *id);
        if !requests.get(id).is_some_and(is_own) {
            requests.insert(*id, e.version);
        }
    }
}

/// Where an entry is kept in the pgmeta object (Ceph: `eversion_t::get_key_name`).
pub fn entry_key(v: EVersion) -> ByteStr {
    version_digits(v).as_slice().into()
}

fn version_digits(v: EVersion) -> [u8; 31] {
    let mut digits = [b'.'; 31];
    put_digits(&mut digits[..10], v.epoch.into());
    put_digits(&mut digits[11..], v.version);
    digits
}

/// Every write makes such a key: with `format!`, that took a hundredth of an OSD's time.
fn put_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Where a dup is kept (Ceph: `pg_log_dup_t::get_key_name`, which has no request and loses a dup when the
/// merge of two PGs brings two of one version).
pub fn dup_key((v, reqid): DupId) -> ByteStr {
    let mut key: Vec<u8> = Vec::with_capacity(96);
    key.extend_from_slice(b"dup_");
    key.extend_from_slice(&version_digits(v));
    write!(key, "/{reqid}").expect("a vector takes any bytes");
    key.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{EntityName, LogOp};

    fn entry(version: u64) -> LogEntry {
        LogEntry {
            op: LogOp::Modify,
            version: EVersion::new(1, version),
            user_version: version,
            reqid: OsdReqId { name: EntityName::client(1), tid: version, inc: 0 },
            return_code: version as i32,
            ..LogEntry::default()
        }
    }

    fn log(versions: std::ops::RangeInclusive<u64>) -> PgLog {
        let mut log = PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new());
        versions.for_each(|v| log.append(entry(v)));
        log
    }

    #[test]
    fn entries_are_found_on_both_sides_of_a_gap() {
        let mut l = log(1..=100);
        (150..=200).for_each(|v| l.append(entry(v)));
        l.trim(EVersion::new(1, 10), 100);
        let found = (0..300).filter_map(|v| l.find(EVersion::new(1, v))).map(|e| e.version.version);
        assert!(found.eq((11..=100).chain(150..=200)));
        assert_eq!(l.find(EVersion::new(2, 200)), None);
    }

    #[test]
    fn entries_about_one_object_share_its_name_whether_they_are_loaded_or_appended() {
        let write = |(version, prior, name): (u64, u64, &str)| LogEntry {
            soid: HObject { oid: name.into(), ..HObject::default() },
            prior_version: EVersion::new(1, prior),
            ..entry(version)
        };
        let loaded = [(1, 0, "a"), (2, 0, "b"), (3, 1, "a")].map(write).into();
        let mut l = PgLog::new(EVersion::ZERO, EVersion::new(1, 3), loaded, Vec::new());
        // After a merge, a prior version may be that of another object.
        [(4, 3, "a"), (5, 4, "c")].map(write).into_iter().for_each(|entry| l.append(entry));
        let names: Vec<&[u8]> = l.entries().map(|e| e.soid.oid.as_bytes()).collect();
        assert_eq!(names.concat(), b"abaac");
        assert!(std::ptr::eq(names[0], names[2]) && std::ptr::eq(names[0], names[3]));
    }

    #[test]
    fn an_entry_is_small() {
        assert!(size_of::<LogEntry>() <= 168, "{} bytes an entry", size_of::<LogEntry>());
    }

    fn keys(changes: &LogChanges) -> (Vec<u64>, Vec<u64>, usize) {
        let set = changes.set.iter().map(|e| e.version.version).collect();
        let dups = changes.set_dups.iter().map(|d| d.version.version).collect();
        (set, dups, changes.remove.len())
    }

    #[test]
    fn the_store_is_told_of_each_change_once() {
        let mut l = log(1..=3);
        assert_eq!(keys(&l.take_changes()), (vec![1, 2, 3], vec![], 0));
        assert_eq!(keys(&l.take_changes()), (vec![], vec![], 0));
        l.append(entry(4));
        l.trim(EVersion::new(1, 2), 100);
        assert_eq!(keys(&l.take_changes()), (vec![4], vec![1, 2], 2));
    }

    #[test]
    fn the_last_dups_before_an_epoch_outlive_later_ones_even_of_the_same_request() {
        let mut l = PgLog::default();
        (1..=5).for_each(|n| l.append(entry(n)));
        l.append(LogEntry { version: EVersion::new(2, 6), ..entry(5) });
        (7..=12).for_each(|n| l.append(LogEntry { version: EVersion::new(2, n), ..entry(n) }));
        l.trim(l.head, usize::MAX);
        let known = |l: &PgLog| (1..=12).filter(|n| l.request(&entry(*n).reqid).is_some()).collect::<Vec<_>>();
        assert_eq!(known(&l).len(), 11);
        l.take_changes();
        l.trim_dups_except_before([0, 2], 3, 2);
        assert_eq!(known(&l), [3, 4, 5, 10, 11, 12]);
        assert_eq!(l.take_changes().remove.len(), 6);
    }

    #[test]
    fn a_trimmed_request_is_remembered_among_the_last_dups_tracked_writes() {
        let mut l = log(1..=10);
        l.trim(EVersion::new(1, 8), 5);
        let known = |tid| l.request(&entry(tid).reqid).map(|r| (r.user_version, r.return_code));
        assert_eq!(known(4), None);
        assert_eq!(known(5), Some((5, 5)));
        assert_eq!(known(10), Some((10, 10)));
    }

    #[test]
    fn a_request_on_the_source_of_a_copy_stays_known_when_the_copy_leaves_the_log() {
        let mut l = log(1..=2);
        let rare = types::RareOfEntry { extra_reqids: vec![(entry(1).reqid, 1)], ..Default::default() }.boxed();
        l.append(LogEntry { rare, ..entry(3) });
        assert_eq!(l.request(&entry(1).reqid).map(|r| r.return_code), Some(1));
        l.trim(EVersion::new(1, 3), 100);
        assert_eq!(l.request(&entry(1).reqid).map(|r| r.return_code), Some(1));
    }

    #[test]
    fn what_is_rewound_was_never_requested() {
        let mut l = log(1..=5);
        let divergent = l.rewind(EVersion::new(1, 3));
        assert_eq!(divergent.iter().map(|e| e.version.version).collect::<Vec<_>>(), [4, 5]);
        assert_eq!((l.head, l.request(&entry(5).reqid)), (EVersion::new(1, 3), None));
    }

    #[test]
    fn a_piece_of_the_log_begins_after_the_last_entry_that_is_left_out() {
        let piece = log(1..=5).copy_after(EVersion::new(1, 3));
        assert_eq!((piece.tail, piece.log.len()), (EVersion::new(1, 3), 2));
        let all = log(1..=5).copy_after(EVersion::ZERO);
        assert_eq!((all.tail, all.log.len()), (EVersion::ZERO, 5));
    }

    #[test]
    fn the_newest_part_of_the_log_carries_the_requests_of_the_rest() {
        let mut l = log(1..=6);
        l.trim(EVersion::new(1, 2), 100);
        let piece = l.copy_up_to(2);
        assert_eq!((piece.tail, piece.log.len()), (EVersion::new(1, 4), 2));
        assert_eq!(piece.dups.iter().map(|d| d.version.version).collect::<Vec<_>>(), [1, 2, 3, 4]);
        let all = l.copy_up_to(100);
        assert_eq!((all.tail, all.log.len(), all.dups.len()), (EVersion::new(1, 2), 4, 2));
    }

    fn about(version: u64, hash: u32) -> LogEntry {
        LogEntry { soid: HObject { hash, ..HObject::default() }, ..entry(version) }
    }

    #[test]
    fn indexes_that_are_built_late_are_like_those_that_were_kept_up_to_date() {
        let (mut early, mut late) = (log(1..=1), log(1..=1));
        assert_eq!((early.requests().get(&entry(1).reqid), early.hashes().len()), (Some(early.head), 1));
        for l in [&mut early, &mut late] {
            (2..=100).for_each(|v| l.append(about(v, v as u32 / 3)));
            l.trim(EVersion::new(1, 60), 70);
            l.rewind(EVersion::new(1, 90));
            l.extend_tail(EVersion::new(1, 50), (51..=60).map(|v| about(v, v as u32 / 3)).collect());
            l.merge_dups(&[LogDup::from(&entry(20))]);
            l.split_off(|o| o.hash == 25);
        }
        assert!(late.requests.get().is_none() && late.hashes.get().is_none());
        assert_eq!((late.requests(), late.hashes()), (early.requests(), early.hashes()));
    }

    #[test]
    fn names_are_counted_through_every_change() {
        let named = |v: u64| {
            let soid = HObject { oid: "x".repeat(v as usize).into(), hash: v as u32 % 2, ..HObject::default() };
            LogEntry { soid, ..entry(v) }
        };
        let mut l = PgLog::default();
        (1..=100).for_each(|v| l.append(named(v)));
        l.trim(EVersion::new(1, 60), 70);
        l.rewind(EVersion::new(1, 90));
        l.extend_tail(EVersion::new(1, 50), (51..=60).map(named).collect());
        let odd = l.split_off(|o| o.hash == 1);
        assert_eq!([odd.mean_name_len(), l.mean_name_len()], [70, 71]);
        l.absorb(vec![odd], l.head, 10);
        assert_eq!(l.mean_name_len(), 0);
    }

    #[test]
    fn the_index_leads_to_the_newest_change_of_each_object_and_leaves_out_errors() {
        let mut l = PgLog::default();
        let objects: Vec<HObject> = (0..22).map(|n| about(1, n / 2).soid.with_snap((n % 2).into())).collect();
        for v in (1 << 32) - 100..(1 << 32) + 100_u64 {
            let op = if v % 3 == 0 { types::LogOp::Error } else { types::LogOp::Modify };
            l.append(LogEntry { op, soid: objects[((v % 1000).pow(2) / 7 % 22) as usize].clone(), ..entry(v) });
            l.trim(EVersion::new(1, v - 15), 0);
            if v % 50 == 0 {
                l.rewind(EVersion::new(1, v - 5));
            }
            for soid in &objects {
                let mut changes = l.entries().filter(|e| e.soid.hash == soid.hash && !e.is_error()).rev().peekable();
                assert_eq!(l.hashes().get(&soid.hash).copied(), changes.peek().map(|e| e.version.version as u32));
                assert_eq!(l.newest(soid), changes.find(|e| e.soid == *soid));
            }
        }
    }

    #[test]
    fn a_split_gives_each_request_to_the_pg_of_its_object_and_old_ones_to_both() {
        let mut l = PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new());
        (1..=6).for_each(|v| l.append(about(v, v as u32 % 2)));
        l.trim(EVersion::new(1, 2), 100);
        l.take_changes();
        let mut child = l.split_off(|o| o.hash == 0);
        assert_eq!((child.head, child.tail), (l.head, l.tail));
        let known = |l: &PgLog| (1..=6).filter(|v| l.request(&entry(*v).reqid).is_some()).collect::<Vec<_>>();
        assert_eq!((known(&l), known(&child)), (vec![1, 2, 3, 5], vec![1, 2, 4, 6]));
        assert_eq!(keys(&l.take_changes()), (vec![], vec![], 2));
        assert_eq!(keys(&child.take_changes()), (vec![4, 6], vec![1, 2], 0));
        child.append(about(7, 0));
        l.append(about(7, 1));
    }

    #[test]
    fn a_merge_keeps_the_requests_of_both_also_where_two_writes_have_one_version() {
        let (mut a, mut b) = (log(1..=4), PgLog::new(EVersion::ZERO, EVersion::ZERO, Vec::new(), Vec::new()));
        let of_b = |v: u64| OsdReqId { inc: 1, ..entry(v).reqid };
        (3..=6).for_each(|v| b.append(LogEntry { reqid: of_b(v), return_code: -1, ..entry(v) }));
        a.take_changes();
        a.absorb(vec![b], EVersion::new(1, 6), 100);
        assert_eq!((a.head, a.tail, a.size()), (EVersion::new(1, 6), EVersion::new(1, 6), 0));
        let code = |id| a.request(&id).map(|r| r.return_code);
        assert_eq!((code(entry(3).reqid), code(of_b(3)), code(of_b(6))), (Some(3), Some(-1), Some(-1)));
        let (set, dups, removed) = keys(&a.take_changes());
        assert_eq!((set, dups.len(), removed), (vec![], 8, 8));
    }

    #[test]
    fn after_many_merges_only_the_newest_requests_of_each_pg_are_left() {
        let of = |inc: i32, v: u64| OsdReqId { inc, ..entry(v).reqid };
        let mut merged = log(1..=10);
        for inc in 1..=20 {
            let mut other = PgLog::default();
            (1..=10).for_each(|v| other.append(LogEntry { reqid: of(inc, v), ..entry(v) }));
            merged.absorb(vec![other], merged.head, 10);
        }
        assert_eq!(merged.dups.len(), 44);
        assert!((1..=20).all(|inc| merged.request(&of(inc, 9)).is_some()));
    }

    #[test]
    fn a_merge_remembers_the_requests_of_each_pg_for_as_many_writes_however_many_it_had_before() {
        let of = |inc: i32, v: u64| OsdReqId { inc, ..entry(v).reqid };
        let log_of = |inc: i32, epoch: u32, last: u64| {
            let before = EVersion::new(epoch, last - 4);
            let mut log = PgLog::new(before, before, Vec::new(), Vec::new());
            for v in last - 3..=last {
                log.append(LogEntry { version: EVersion::new(epoch, v), reqid: of(inc, v), ..entry(v) });
            }
            log
        };
        for (epoch_of_busy, head) in [(3, EVersion::new(3, 5000)), (1, EVersion::new(2, 10))] {
            let (mut idle, busy) = (log_of(1, 2, 10), log_of(2, epoch_of_busy, 5000));
            idle.absorb(vec![busy], head, 100);
            let write = |log: &mut PgLog, n: u64| {
                let version = EVersion::new(4, log.head.version + n);
                log.append(LogEntry { version, reqid: of(3, version.version), ..entry(version.version) });
                log.trim(version, 100);
            };
            write(&mut idle, 1);
            assert!((7..=10).all(|v| idle.request(&of(1, v)).is_some()), "of the PG with few writes");
            assert!((4997..=5000).all(|v| idle.request(&of(2, v)).is_some()), "of the PG with many");
            (0..200).for_each(|_| write(&mut idle, 1));
            assert!(idle.dups.len() <= 101, "{} are remembered", idle.dups.len());
        }
    }

    #[test]
    fn keys_are_as_ceph_writes_them() {
        assert_eq!(entry_key(EVersion::new(19, 1)), "0000000019.00000000000000000001");
        let id = (EVersion::new(19, 1), entry(7).reqid);
        assert_eq!(dup_key(id), "dup_0000000019.00000000000000000001/client.1.0:7");
    }
}
