//! The journal of an image. We never write or replay one, but remove it, and find out whether it needs a replay.

use bytes::Bytes;
use cls::JournalClient;
use denc::{ByteStr, DecodeError, Decoder, to_bytes};
use types::PoolId;
use types::errno::ENOENT;

use crate::cluster::{Pool, Result};
use crate::snapshot::missing_is_fine;
use crate::work::each;

/// Begins each entry.
const PREAMBLE: u64 = 0x3141_5926_5358_9793;

/// The number of an entry's tag, and its own number within that. Later entries have higher ones.
type EntryId = (u64, u64);

pub(crate) fn header_object(id: &str) -> String {
    format!("journal.{id}")
}

/// The objects that may have entries.
struct Objects {
    pool: Pool,
    prefix: String,
    numbers: std::ops::Range<u64>,
    /// Entries go to this many objects in turn.
    splay_width: u64,
}

impl Objects {
    /// ENOENT if there is no journal.
    fn of(pool: &Pool, id: &str) -> Result<Self> {
        let header = header_object(id);
        let splay_width = u64::from(pool.ask::<u8>(&header, "journal", "get_splay_width", &[])?);
        let first: u64 = pool.ask(&header, "journal", "get_minimum_set", &[])?;
        let last: u64 = pool.ask(&header, "journal", "get_active_set", &[])?;
        let data = match pool.ask::<PoolId>(&header, "journal", "get_pool_id", &[])? {
            other if other >= 0 && other != pool.id => pool.other(other, ByteStr::default()),
            _ => pool.clone(),
        };
        let numbers = first.saturating_mul(splay_width)..last.saturating_add(1).saturating_mul(splay_width);
        Ok(Self { pool: data, prefix: format!("journal_data.{}.{id}.", pool.id), numbers, splay_width })
    }

    fn name(&self, no: u64) -> String {
        format!("{}{no}", self.prefix)
    }
}

/// Removes the journal of an image whose header is gone (Ceph: `journal::RemoveRequest`).
pub(crate) fn remove(pool: &Pool, id: &str) -> Result<()> {
    let objects = match Objects::of(pool, id) {
        Err(ENOENT) => return Ok(()),
        objects => objects?,
    };
    each(objects.numbers.clone(), &crate::quiet, |no| {
        objects.pool.run(objects.pool.object(objects.name(no)).remove()).map(drop).or_else(missing_is_fine)
    })?;
    pool.run(pool.object(header_object(id)).remove()).map(drop).or_else(missing_is_fine)
}

/// Whether the journal has entries that may not have reached the image, as a client leaves them when it dies. The caller
/// must own the image's lock.
pub(crate) fn needs_replay(pool: &Pool, id: &str) -> Result<bool> {
    let objects = Objects::of(pool, id)?;
    // The client that stands for the image itself has no name.
    let image: JournalClient = pool.ask(&header_object(id), "journal", "get_client", &to_bytes("", 0))?;
    let positions = &image.committed.positions;
    let committed = positions.iter().map(|at| (at.tag_tid, at.entry_tid)).max();
    // An object is full before the one that follows it in the next set gets entries.
    let follows = |later: u64, no: u64| later > no && (later - no).is_multiple_of(objects.splay_width);
    for no in objects.numbers.clone().rev().filter(|no| !positions.iter().any(|at| follows(at.object_number, *no))) {
        let entries = match objects.pool.run(objects.pool.object(objects.name(no)).read(0, 0)) {
            Err(ENOENT) => continue,
            read => read?.data(0),
        };
        if !newest_entry(entries).is_ok_and(|newest| newest <= committed) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Ceph: `journal::Entry`.
fn newest_entry(entries: Bytes) -> std::result::Result<Option<EntryId>, DecodeError> {
    let (mut d, mut newest) = (Decoder::new(entries), None);
    while !d.is_empty() {
        let first = d.u8()?;
        // Ceph's OSDs pad what is appended.
        if first == 0 {
            continue;
        }
        if [&[first][..], &d.take(7)?].concat() != PREAMBLE.to_le_bytes() {
            return Err(DecodeError::Invalid { what: "preamble of a journal entry", value: first.into() });
        }
        let (_version, entry, tag) = (d.u8()?, d.u64()?, d.u64()?);
        let (_event, _crc) = (d.blob()?, d.u32()?);
        newest = newest.max(Some((tag, entry)));
    }
    Ok(newest)
}

#[cfg(test)]
pub(crate) mod tests {
    use cls::rbd::features;
    use denc::Encoder;

    use super::*;

    fn call(pool: &Pool, id: &str, method: &str, input: &[u8]) {
        pool.run(pool.object(header_object(id)).call("journal", method, input, true)).expect(method);
    }

    /// `rbd feature enable journaling`, with two objects in a set.
    pub(crate) fn enable(pool: &Pool, id: &str) {
        let journaling = to_bytes(&(features::JOURNALING, features::JOURNALING), 0);
        pool.change(&format!("rbd_header.{id}"), "set_features", &journaling).expect("enabled");
        call(pool, id, "create", &to_bytes(&(12_u8, (2_u8, -1_i64)), 0));
        call(pool, id, "client_register", &to_bytes(&(ByteStr::default(), Bytes::new()), 0));
    }

    /// Appends an entry, and some padding.
    pub(crate) fn append(pool: &Pool, id: &str, (tag, entry): EntryId) {
        let mut e = Encoder::new(0);
        e.put(&(PREAMBLE, (1_u8, (entry, tag))));
        e.put(&(Bytes::from_static(b"an event"), 0_u32));
        e.raw(&vec![0; entry as usize]);
        let oid = Objects::of(pool, id).expect("a journal").name(entry % 2);
        pool.run(pool.object(oid).call("journal", "append", &to_bytes(&(4096_u64, e.finish()), 0), true))
            .expect("appended");
    }

    pub(crate) fn commit(pool: &Pool, id: &str, (tag, entry): EntryId) {
        let mut e = Encoder::new(0);
        e.string("");
        e.versioned(1, 1, |e| {
            e.u32(1);
            e.versioned(1, 1, |e| e.put(&(entry % 2, (tag, entry))));
        });
        call(pool, id, "client_commit", &e.finish());
    }
}
