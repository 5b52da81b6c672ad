//! The OSD's entries for the cluster log, kept until the monitors acknowledge them.

use std::collections::BTreeMap;

use messages::{AuthName, ClogEntry, ClogLevel, MLog, Paxos};
use monclient::MonClient;
use node::{Level, Now, Output};
use types::{EntityName, Epoch, OsdId};

use crate::Setup;

/// Entries that the monitors have not acknowledged.
#[derive(Debug, Default)]
pub struct ClusterLog {
    pub(crate) entries: Vec<ClogEntry>,
    next_seq: u64,
    /// The last entry that was sent in this session.
    sent: u64,
    /// OSDs that were reported for lost writes, and the epoch in which they had come up.
    pub(crate) lost_writes: BTreeMap<OsdId, Epoch>,
}

/// With more entries than this, the oldest are dropped.
const LOG_MAX: usize = 1_000;

impl ClusterLog {
    pub(crate) fn add(&mut self, now: Now, level: Level, msg: String) {
        self.next_seq += 1;
        let level = match level {
            Level::Debug => ClogLevel::Debug,
            Level::Info => ClogLevel::Info,
            Level::Warn => ClogLevel::Warn,
            Level::Error => ClogLevel::Error,
        };
        let entry = ClogEntry {
            stamp: now.wall,
            seq: self.next_seq,
            level,
            msg,
            channel: "cluster".into(),
            ..ClogEntry::default()
        };
        self.entries.push(entry);
        if self.entries.len() > LOG_MAX {
            self.entries.remove(0);
        }
    }

    pub(crate) fn warn(&mut self, now: Now, msg: String) {
        self.add(now, Level::Warn, msg);
    }

    /// Reports that an OSD has lost writes, once for each time that it comes up.
    pub(crate) fn lost_writes(&mut self, now: Now, osd: OsdId, up_from: Epoch, msg: String) {
        if self.lost_writes.insert(osd, up_from) != Some(up_from) {
            self.add(now, Level::Error, msg);
        }
    }

    /// The next flush sends all entries again, as the last session may have lost them.
    pub(crate) fn resend(&mut self) {
        self.sent = 0;
    }

    pub(crate) fn acknowledged(&mut self, last: u64) {
        self.entries.retain(|e| e.seq > last);
    }

    pub(crate) fn flush(&mut self, setup: &Setup, mon: &mut MonClient, out: &mut Vec<Output>) {
        if mon.conn().is_none() || self.sent >= self.next_seq {
            return;
        }
        let name = AuthName { kind: types::ENTITY_TYPE_OSD.into(), id: setup.whoami.to_string() };
        let entries: Vec<ClogEntry> = self
            .entries
            .iter()
            .filter(|e| e.seq > self.sent)
            .map(|e| ClogEntry {
                name: name.clone(),
                rank: EntityName::osd(setup.whoami),
                addrs: setup.listening.published(setup.listening.public),
                ..e.clone()
            })
            .collect();
        self.sent = self.next_seq;
        if !entries.is_empty() {
            mon.send(MLog { paxos: Paxos::default(), fsid: setup.fsid, entries }, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_writes_are_reported_once_for_each_osd_and_restart() {
        let now = Now { mono: std::time::Duration::ZERO, wall: types::UTime::default() };
        let mut log = ClusterLog::default();
        for (osd, up_from, text) in [(1, 7, "first"), (2, 7, "other OSD"), (1, 7, "other PG"), (1, 9, "restart")] {
            log.lost_writes(now, osd, up_from, text.to_owned());
        }
        let lines: Vec<&str> = log.entries.iter().map(|e| e.msg.as_str()).collect();
        assert_eq!(lines, ["first", "other OSD", "restart"]);
    }
}
