//! How an OSD shuts down: on request (SIGTERM), or because its store can no longer be written or read.
//!
//! In both cases it asks to be marked down, so that other OSDs take over its PGs at once instead of after missed
//! heartbeats.
//!
//! Invariants:
//! - An OSD that has asked to be marked down serves no more reads, so others need not wait for its leases.
//! - Once the store has failed, nothing more is accepted from clients or peers. Operations in progress are never
//!   acknowledged: the driver holds their replies until a commit, and there are no more commits.

use std::time::Duration;

use messages::{MOSDMarkMeDown, Paxos};
use node::{Level, Output};

use crate::context::Cx;
use crate::{Osd, State};

/// How long to wait for the monitors to acknowledge (Ceph: `osd_mon_shutdown_timeout`).
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Between an OSD's name and the reason, in the cluster log. `spirula upgrade` looks for it.
pub const STORE_FAILED: &str = ": the store failed, no more writes are acknowledged: ";

impl Osd {
    /// Asks to be marked down; the process ends when that is acknowledged.
    pub(crate) fn shutdown(&mut self, cx: &mut Cx) {
        self.map_backlog.forget_waiting();
        if self.state != State::Active || self.mon.conn().is_none() {
            return self.exit(cx);
        }
        self.pgs.values_mut().for_each(|mut pg| pg.resign());
        let epoch = self.epoch();
        let m = MOSDMarkMeDown {
            paxos: Paxos { version: epoch.into(), ..Paxos::default() },
            fsid: self.setup.fsid,
            target_osd: self.setup.whoami,
            target_addrs: self.setup.listening.published(self.setup.listening.public),
            epoch,
            request_ack: true,
            down_and_dead: true,
        };
        self.mon.send(m, cx.out);
        self.state = State::Stopping { until: cx.now.mono + SHUTDOWN_TIMEOUT };
    }

    /// A write or a sync failed, or written data cannot be read back. The OSD logs which disk it is and what to do, and
    /// shuts down.
    pub(crate) fn store_failed(&mut self, cx: &mut Cx, why: &str) {
        if self.failed {
            return;
        }
        let me = self.setup.whoami;
        let advice = if types::errno::tells_of_no_space(why) {
            format!(
                "The disk is full: free space or enlarge it, or run `ceph osd out {me}` so that it gets no further PGs; then \
                 start osd.{me} again"
            )
        } else {
            format!("Check the disk; after replacing it, start osd.{me} again, and it recovers its data from its peers")
        };
        self.report_error(cx, format!("osd.{me}{STORE_FAILED}{why}. {advice}"));
        self.failed = true;
        self.shards.are_outdated = true;
        self.shutdown(cx);
    }

    /// Logs an error to this OSD's log and, without delay, to the cluster's.
    pub(crate) fn report_error(&mut self, cx: &mut Cx, text: String) {
        cx.log(Level::Error, text.clone());
        self.cluster_log.add(cx.now, Level::Error, text);
        self.cluster_log.flush(&self.setup, &mut self.mon, cx.out);
    }

    /// Ends the process. The exit code tells a supervisor whether the OSD failed.
    pub(crate) fn exit(&self, cx: &mut Cx) {
        cx.out.push(Output::Exit { code: i32::from(self.failed) });
    }
}
