//! Locks on the header of an image, with the object class `lock`: the exclusive lock of writers, and advisory locks of
//! users.

use std::collections::BTreeMap;

use bytes::Bytes;
use denc::{DecodeError, Decoder, Encoder};
use types::errno::{EINVAL, EIO, ENOENT};
use types::{EntityAddr, EntityName, UTime};

use crate::cluster::{Pool, Result};

/// `RBD_LOCK_NAME`.
const NAME: &str = "rbd_lock";
/// The tag of exclusive locks that clients manage automatically (Ceph: `WATCHER_LOCK_TAG`).
pub const WRITERS_TAG: &str = "internal";

const EXCLUSIVE: u8 = 1;
const SHARED: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Locker {
    pub who: EntityName,
    /// Distinguishes the locks of one client.
    pub cookie: String,
    /// `127.0.0.1:0/2502324924`
    pub addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lockers {
    pub list: Vec<Locker>,
    pub is_shared: bool,
    pub tag: String,
}

fn encoded(fields: impl FnOnce(&mut Encoder)) -> Bytes {
    let mut e = Encoder::new(types::features::ALL);
    e.versioned(1, 1, fields);
    e.finish()
}

/// The clients that hold locks on an object.
///
/// # Errors
/// If the object cannot be read.
pub fn info(pool: &Pool, oid: &str) -> Result<Lockers> {
    let op = pool.object(oid).call("lock", "get_info", &encoded(|e| e.string(NAME)), false);
    decode(pool.run(op)?.data(0)).map_err(|_| EIO)
}

fn decode(data: Bytes) -> std::result::Result<Lockers, DecodeError> {
    Decoder::new(data).versioned("cls_lock_get_info_reply", 1, |d, _| {
        let mut found: BTreeMap<(EntityName, String), EntityAddr> = BTreeMap::new();
        for _ in 0..d.u32()? {
            let id = d.versioned("locker_id_t", 1, |d, _| Ok((d.get()?, d.get()?)))?;
            let addr = d.versioned("locker_info_t", 1, |d, _| {
                let (_, addr, _): (UTime, EntityAddr, String) = (d.get()?, d.get()?, d.get()?);
                Ok(addr)
            })?;
            found.insert(id, addr);
        }
        let list = found.into_iter().map(|((who, cookie), addr)| Locker { who, cookie, addr: addr.legacy_str() });
        Ok(Lockers { list: list.collect(), is_shared: d.u8()? == SHARED, tag: d.get()? })
    })
}

/// Locks an object. Several clients can hold a `shared` lock with the same tag.
///
/// # Errors
/// EBUSY if another client holds the lock, EEXIST if we do.
pub fn lock(pool: &Pool, oid: &str, cookie: &str, tag: &str, shared: bool) -> Result<()> {
    let input = encoded(|e| {
        e.string(NAME);
        e.u8(if shared { SHARED } else { EXCLUSIVE });
        e.string(cookie);
        e.string(tag);
        e.string("");
        e.put(&UTime::ZERO);
        e.u8(0);
    });
    pool.run(pool.object(oid).call("lock", "lock", &input, true)).map(drop)
}

/// Releases our own lock.
///
/// # Errors
/// ENOENT if we do not hold it.
pub fn unlock(pool: &Pool, oid: &str, cookie: &str) -> Result<()> {
    let input = encoded(|e| {
        e.string(NAME);
        e.string(cookie);
    });
    // Whoever frees space in a full pool needs the lock first.
    pool.to_free_space().run(pool.object(oid).call("lock", "unlock", &input, true)).map(drop)
}

/// Breaks another client's lock.
///
/// # Errors
/// ENOENT if the client does not hold it.
pub fn break_lock(pool: &Pool, oid: &str, who: EntityName, cookie: &str) -> Result<()> {
    let input = encoded(|e| {
        e.string(NAME);
        e.put(&who);
        e.string(cookie);
    });
    pool.to_free_space().run(pool.object(oid).call("lock", "break_lock", &input, true)).map(drop)
}

/// The input of `assert_locked`: the operation fails unless we hold the object's lock, without cookie and tag.
pub(crate) fn assertion() -> Bytes {
    encoded(|e| {
        e.string(NAME);
        e.u8(EXCLUSIVE);
        e.string("");
        e.string("");
    })
}

/// Locks an object map, and breaks any other lock on it. We own the image's lock, so the other client is dead.
pub(crate) fn seize(pool: &Pool, oid: &str) -> Result<()> {
    for _ in 0..10 {
        match lock(pool, oid, "", "", false) {
            Err(types::errno::EEXIST) => return Ok(()),
            Err(types::errno::EBUSY) => {}
            result => return result,
        }
        for locker in info(pool, oid)?.list {
            match break_lock(pool, oid, locker.who, &locker.cookie) {
                Ok(()) | Err(ENOENT) => {}
                failed => return failed,
            }
        }
    }
    Err(types::errno::EBUSY)
}

/// Parses a locker's name: `client.4123`.
///
/// # Errors
/// EINVAL if the text is not such a name.
pub fn parse_locker(text: &str) -> Result<EntityName> {
    text.strip_prefix("client.").and_then(|id| id.parse().ok()).map(EntityName::client).ok_or(EINVAL)
}

/// The cookie of a writer's lock. It names the writer's watch on the header, which exists as long as the writer is
/// alive.
pub(crate) fn cookie(watch: u64) -> String {
    format!("auto {watch}")
}

/// The watch in a writer's cookie.
pub(crate) fn watch_of(cookie: &str) -> Option<u64> {
    cookie.strip_prefix("auto ")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cookie_of_a_writer_names_its_watch() {
        assert_eq!(watch_of(&cookie(94_000)), Some(94_000));
        assert_eq!(["", "auto", "auto x", "lockid", "auto -1"].map(watch_of), [None; 5]);
        assert_eq!(parse_locker("client.4123"), Ok(EntityName::client(4123)));
        assert_eq!(["4123", "client.", "osd.1", "client.x"].map(|t| parse_locker(t).is_ok()), [false; 4]);
    }
}
