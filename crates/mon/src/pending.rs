//! Changes that will be proposed next. They gather while the previous proposal is being committed.

use bytes::Bytes;
use denc::{Encode, to_bytes};
use messages::{ClogEntry, ClogLevel, Message};
use node::ConnId;

use crate::change::{Change, Space};
use crate::jobs::JobId;
use crate::osd_service::PendingMap;
use crate::peers::LeaderReply;

/// A reply that waits until the changes are committed.
#[derive(Debug)]
pub enum Waiter {
    Message { conn: ConnId, msg: Message },
    Job(JobId, LeaderReply),
}

/// The next proposal.
#[derive(Debug, Default)]
pub struct Pending {
    pub changes: Vec<Change>,
    /// Changes of the OSD map.
    pub map: Option<PendingMap>,
    /// A request that needs its own map has run, or is waiting.
    is_exclusive: bool,
    /// Lines for the cluster log.
    pub log: Vec<ClogEntry>,
    pub waiters: Vec<Waiter>,
}

/// The pending changes at some moment.
#[derive(Debug)]
pub struct Mark {
    changes: usize,
    log: usize,
    map: Option<PendingMap>,
}

impl Pending {
    pub fn mark(&self) -> Mark {
        Mark { changes: self.changes.len(), log: self.log.len(), map: self.map.clone() }
    }

    /// Removes what was added since.
    pub fn revert_to(&mut self, mark: Mark) {
        self.changes.truncate(mark.changes);
        self.log.truncate(mark.log);
        self.map = mark.map;
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && !self.changes_map() && self.log.is_empty()
    }

    /// Whether a request may add to this proposal. Once one may not, nor may those behind it, which keeps their order.
    pub fn admit(&mut self, needs_own_map: bool) -> bool {
        self.is_exclusive |= needs_own_map;
        !(self.is_exclusive && self.changes_map())
    }

    fn changes_map(&self) -> bool {
        self.map.as_ref().is_some_and(|map| !map.is_empty())
    }

    pub fn put(&mut self, space: Space, key: impl Into<String>, value: impl Into<Bytes>) {
        self.changes.push(Change::Put { space, key: key.into(), value: value.into() });
    }

    pub fn put_value(&mut self, space: Space, key: impl Into<String>, value: &impl Encode) {
        self.put(space, key, to_bytes(value, types::features::ALL));
    }

    pub fn rm(&mut self, space: Space, key: impl Into<String>) {
        self.changes.push(Change::Rm { space, key: key.into() });
    }

    /// The pending value of a key: `None` if it is not changed, `Some(None)` if it is removed.
    pub fn get(&self, space: Space, key: &str) -> Option<Option<&Bytes>> {
        self.changes.iter().rev().find_map(|c| match c {
            Change::Put { space: s, key: k, value } if *s == space && k == key => Some(Some(value)),
            Change::Rm { space: s, key: k } if *s == space && k == key => Some(None),
            _ => None,
        })
    }

    /// The keys of a space that are changed.
    pub fn keys(&self, space: Space) -> impl Iterator<Item = &str> {
        self.changes.iter().filter_map(move |c| match c {
            Change::Put { space: s, key, .. } | Change::Rm { space: s, key } if *s == space => Some(key.as_str()),
            _ => None,
        })
    }

    /// Adds a line from this monitor to the cluster log. The sender and the time are set when it is proposed.
    pub fn clog(&mut self, level: ClogLevel, msg: impl Into<String>) {
        self.log.push(ClogEntry { level, msg: msg.into(), channel: "cluster".to_owned(), ..ClogEntry::default() });
    }
}
