//! What has been written to objects since a scrub found them bad. The log cannot tell: in a busy PG, it is trimmed many times
//! before the scrub ends, or an operator chooses a copy.

use std::collections::{BTreeMap, BTreeSet};

use types::{EVersion, HObject, LogEntry, LogOp};

use super::verdict::Logged;
use crate::log::PgLog;

#[derive(Debug, Default)]
pub(crate) struct LaterWrites {
    /// For each object, the PG's version when it was scrubbed, and its last write since then.
    objects: BTreeMap<HObject, (EVersion, Logged)>,
    /// The clones that these writes have made, by their heads.
    clones: BTreeMap<HObject, Vec<(HObject, EVersion)>>,
    /// Heads with a bad member in their family that were rolled back. Each OSD has restored its own copy of the clone, so
    /// which copies of the head are good is no longer known.
    rolled_back: BTreeSet<HObject>,
}

impl LaterWrites {
    /// Follows the writes to an object that was scrubbed when the PG had this version.
    pub fn follow(&mut self, soid: &HObject, scrubbed: EVersion) {
        self.objects.insert(soid.clone(), (scrubbed, Logged::Nothing));
    }

    pub fn forget(&mut self, soid: &HObject) {
        self.objects.remove(soid);
    }

    /// The clones that have been made of a head since the scrub, with their versions.
    pub fn take_clones(&mut self, head: &HObject) -> Vec<(HObject, EVersion)> {
        self.clones.remove(head).unwrap_or_default()
    }

    /// Notes a new entry of the log.
    pub fn note(&mut self, entry: &LogEntry) {
        if entry.op == LogOp::Clone && self.objects.contains_key(&entry.soid.head()) {
            self.clones.entry(entry.soid.head()).or_default().push((entry.soid.clone(), entry.version));
            self.follow(&entry.soid, entry.version);
        }
        if entry.is_delete()
            && entry.soid.is_snap()
            && let Some(clones) = self.clones.get_mut(&entry.soid.head())
            && let Some(at) = clones.iter().position(|(clone, _)| *clone == entry.soid)
        {
            // Otherwise each snapshot would take more memory until the next scrub.
            clones.remove(at);
            self.forget(&entry.soid);
        }
        if let Some((_, last)) = self.objects.get_mut(&entry.soid).filter(|_| !entry.is_error()) {
            *last = Logged::of(entry);
        }
    }

    pub fn note_rollback(&mut self, head: &HObject) {
        if self.objects.range(head.with_snap(0)..=head.clone()).next().is_some() {
            self.rolled_back.insert(head.clone());
        }
    }

    pub fn is_rolled_back(&self, soid: &HObject) -> bool {
        self.rolled_back.contains(soid)
    }

    /// Whether a rollback may have spread damage that only another scrub will find.
    pub fn has_rollbacks(&self) -> bool {
        !self.rolled_back.is_empty()
    }

    /// The last write to an object, as far as it is known, and a version after which it was certainly not written.
    pub fn last(&self, log: &PgLog, soid: &HObject) -> (Logged, EVersion) {
        let (scrubbed, noted) = self.objects.get(soid).copied().unwrap_or((log.tail, Logged::Nothing));
        match log.newest(soid).map_or(noted, Logged::of) {
            last @ (Logged::Write(version) | Logged::Delete(version)) => (last, version),
            Logged::Nothing => (Logged::Nothing, scrubbed.min(log.tail)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_that_was_made_and_trimmed_since_the_scrub_is_forgotten() {
        let (mut writes, head) = (LaterWrites::default(), HObject::default().head());
        writes.follow(&head, EVersion::ZERO);
        for (op, snap) in [(LogOp::Clone, 1), (LogOp::Clone, 2), (LogOp::Delete, 1)] {
            writes.note(&LogEntry { op, soid: head.with_snap(snap), ..LogEntry::default() });
        }
        assert_eq!(writes.take_clones(&head), [(head.with_snap(2), EVersion::ZERO)]);
        assert_eq!(writes.objects.into_keys().collect::<Vec<_>>(), [head.with_snap(2), head]);
    }
}
