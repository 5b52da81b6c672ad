//! The manager in this process: its messages, its commands for the monitor, and its statistics.

use std::time::Duration;

use messages::Message;
use mgr::{Digest, ImageRequest, ScrubThresholds, Thresholds, ToMonitor};
use node::{ConnId, Now, Output};
use types::dump::Dump;
use types::{OsdId, PgId, PoolId};

use crate::commands::ParsedCommand;
use crate::core::{Cx, DeferredInput, Mon};
use crate::pending::Waiter;

/// How long a new leader waits for the OSDs' reports before it answers without them. They usually take 0.1 s.
const STATISTICS_WAIT: Duration = Duration::from_secs(3);

impl Mon {
    /// A message to the manager's address.
    pub(crate) fn mgr_message(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) {
        let map = self.state.osdmap.clone();
        if let Some(osd) = self.mgr.osd_of(conn).filter(|osd| map.is_up(*osd)) {
            self.osd.note_heard(cx.now, osd);
        }
        if let Some(request) = self.mgr.message(cx.now, &map, conn, msg, cx.out) {
            self.mgr_request(cx, request);
        }
        for refused in self.mgr.take_refused() {
            self.report_refusal(cx, refused);
        }
    }

    /// A command that the manager passes on to the monitor, because it changes the replicated state.
    pub(crate) fn mgr_request(&mut self, cx: &mut Cx, request: ToMonitor) {
        let command = ParsedCommand::new(vec![request.cmd.clone()], request.input.clone());
        if !self.is_writeable() || !self.pending.admit(command.needs_own_map()) {
            return self.deferred.push_back(DeferredInput::Mgr(request));
        }
        let (r, reply) = self.run_for_mgr(cx, &command);
        let msg = request.reply(r, reply.rs, &reply.data);
        self.reply(cx, r == 0, Waiter::Message { conn: request.client.conn, msg });
    }

    /// A sentence on the data that would be lost with an OSD, with a leading space.
    pub(crate) fn loss_with_osd(&self, osd: OsdId) -> String {
        self.mgr.stats.loss_with_osd(&self.state.osdmap, osd)
    }

    pub(crate) fn loss_with_pool(&self, pool: PoolId) -> String {
        self.mgr.stats.loss_with_pool(pool)
    }

    pub(crate) fn loss_with_pg(&self, pg: PgId) -> String {
        self.mgr.stats.loss_with_pg(pg)
    }

    /// Updates the statistics that health checks and quotas use.
    pub(crate) fn mgr_tick(&mut self, cx: &mut Cx) {
        let map = self.state.osdmap.clone();
        let warn = self.mgr_thresholds();
        self.mgr.set_mgr_map(&self.mgrmap());
        self.digest = self.mgr.tick(cx.now, &map, warn);
        self.digest_is_complete = self.has_statistics(cx.now);
        if self.is_readable() {
            self.mgr.tick_images(cx.now, &map, cx.out);
        } else {
            self.mgr.tick_images_without_lease(cx.now);
        }
    }

    /// Whether every PG and OSD has reported to this manager, or had the time to (Ceph: `DaemonServer::send_report`).
    fn has_statistics(&self, now: Now) -> bool {
        let patience = Duration::from_secs(self.mgr.stats_period().into()) * 4;
        !self.mgr.is_stopped() && (self.mgr.gathers_for(now) >= patience || self.knows_all_pgs())
    }

    /// Called when this monitor becomes the leader: its manager knows nothing of the PGs yet.
    pub(crate) fn expect_statistics(&mut self, now: Now) {
        let has_osds = self.state.osdmap.osds().any(|osd| self.state.osdmap.is_up(osd));
        self.statistics_due = (has_osds && !self.mgr.is_stopped()).then(|| now.mono + STATISTICS_WAIT);
    }

    /// Whether requests that read the statistics should wait. Otherwise a cluster would look empty just after a change of
    /// the leader, and programs would find no space in it. (Ceph's monitors keep the manager's last statistics.)
    pub(crate) fn awaits_statistics(&mut self, now: Now) -> bool {
        let is_due = |due: Duration| now.mono >= due;
        if self.statistics_due.is_none_or(is_due) || self.knows_all_pgs() {
            self.statistics_due = None;
        }
        self.statistics_due.is_some()
    }

    fn mgr_thresholds(&self) -> Thresholds {
        Thresholds {
            stuck_secs: self.config.u64("mon_pg_stuck_threshold") as u32,
            trimq: self.config.i64("mon_osd_snap_trim_queue_warn_on").max(0) as u32,
            scrub: ScrubThresholds {
                scrub: (self.config.f64("osd_scrub_max_interval"), self.config.f64("mon_warn_pg_not_scrubbed_ratio")),
                deep: (
                    self.config.f64("osd_deep_scrub_interval"),
                    self.config.f64("mon_warn_pg_not_deep_scrubbed_ratio"),
                ),
                repairs: self.config.u64("mon_osd_warn_num_repaired"),
            },
        }
    }

    /// The manager's current statistics.
    pub(crate) fn mgr_digest(&self, now: Now) -> Digest {
        self.mgr.digest(now, &self.state.osdmap, self.mgr_thresholds())
    }

    pub(crate) fn mgr_new_map(&mut self, cx: &mut Cx) {
        let map = self.state.osdmap.clone();
        self.mgr.follow(cx.now, &map);
    }

    /// See [`mgr::Mgr::serve_images`].
    pub fn serve_images(&mut self) {
        self.mgr.serve_images();
    }

    pub fn take_image_request(&mut self) -> Option<ImageRequest> {
        self.mgr.take_image_request()
    }

    pub fn image_answer(&mut self, id: u64, reply: mgr::Reply, out: &mut Vec<Output>) {
        self.mgr.image_answer(id, reply, out);
    }

    pub(crate) fn pgmap_dump(&self) -> Dump {
        self.mgr.summary(&self.state.osdmap).status_dump()
    }

    pub(crate) fn pgmap_text(&self) -> String {
        self.mgr.summary(&self.state.osdmap).status_text()
    }

    /// The registered services, as in `status -f json`.
    pub(crate) fn service_map_dump(&self) -> Dump {
        let map = self.mgr.services();
        Dump::obj()
            .with("epoch", map.epoch)
            .with("modified", map.modified)
            .with("services", map.dump().get("services").cloned().unwrap_or_else(Dump::obj))
    }
}
