//! State of a PG for simulators, which check invariants across a cluster.

use std::time::Duration;

use types::{EVersion, EntityAddr, Epoch, HObject, LogEntry, OsdId};

use crate::interval::members;
use crate::lease::Readable;
use crate::missing::Missing;
use crate::pg::Pg;
use crate::primary::Primary;
use crate::watch::WatchKey;

impl Pg {
    /// The watches on objects of this PG, if it is led here: object, watch, timeout, address.
    pub fn watchers(&self) -> impl Iterator<Item = (&HObject, &WatchKey, Duration, &EntityAddr)> {
        self.pg.watches.all()
    }

    /// When these watches expire unless their clients are heard from.
    pub fn watch_deadlines(&self) -> impl Iterator<Item = (&WatchKey, Duration)> {
        self.pg.watches.deadlines()
    }

    pub fn up(&self) -> &[OsdId] {
        &self.pg.ua.up
    }

    pub fn acting(&self) -> &[OsdId] {
        &self.pg.ua.acting
    }

    /// A primary that would take writes.
    pub fn may_write(&self) -> bool {
        self.primary().is_some_and(Primary::is_active) && self.pg.enough_members()
    }

    /// A primary that would answer reads at this moment of its own clock.
    pub fn may_read(&self, mono: Duration) -> bool {
        let activated = self.primary().is_some_and(Primary::all_activated);
        activated && self.pg.enough_members() && self.pg.readable(mono) == Readable::Yes
    }

    /// A primary that holds all its copies to be complete, with no write under way.
    pub fn is_clean_and_idle(&self) -> bool {
        let whole = |p: &Primary| p.is_clean(&self.pg) && p.missing_loc.all().next().is_none();
        self.primary().is_some_and(whole) && self.pg.last_update_ondisk == self.pg.info.last_update
    }

    pub fn same_interval_since(&self) -> Epoch {
        self.pg.info.history.same_interval_since
    }

    /// How many objects this copy lacks.
    pub fn num_missing(&self) -> usize {
        self.pg.missing.len()
    }

    /// About how much memory it takes to know which objects this copy lacks and, on a primary, which the others do.
    pub fn missing_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 176;
        const LOCATIONS_BYTES: usize = 72;
        let of_primary = |p: &Primary| {
            let entries: usize = p.peers.missing.values().map(Missing::len).sum();
            entries * ENTRY_BYTES + p.missing_loc.all().len() * LOCATIONS_BYTES
        };
        self.pg.missing.len() * ENTRY_BYTES + self.primary().map_or(0, of_primary)
    }

    /// Whether objects are being copied between OSDs, or will be once one returns.
    pub fn expects_recovery(&self) -> bool {
        let is_undersized = members(self.acting()).count() < usize::from(self.pg.pool.size);
        is_undersized || self.up() != self.acting() || self.missing_bytes() > 0
    }

    /// About how much memory its log takes.
    pub fn log_bytes(&self) -> usize {
        self.pg.log.bytes()
    }

    /// The objects that a primary finds nowhere, with the versions that it needs.
    pub fn unfound(&self) -> impl Iterator<Item = (&HObject, EVersion)> {
        let all = self.primary().map(|p| &p.missing_loc).into_iter();
        all.flat_map(|loc| loc.unfound().filter_map(|soid| Some((soid, loc.needs(soid)?.need))))
    }

    pub fn log_tail(&self) -> EVersion {
        self.pg.log.tail
    }

    /// Memory use: the number and bytes of log entries, and the number of cached object contexts.
    pub fn memory(&self) -> ((usize, usize), usize) {
        let entry = |e: &LogEntry| size_of::<LogEntry>() + e.soid.oid.as_bytes().len() + e.soid.nspace.as_bytes().len();
        ((self.pg.log.size(), self.pg.log.entries().map(entry).sum()), self.pg.contexts.count())
    }

    pub fn log_head(&self) -> EVersion {
        self.pg.log.head
    }
}
