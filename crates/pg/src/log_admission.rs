//! What an OSD does with the log of a PG that moves to it, if its disk is too full for that.
//!
//! Logs come with the activation, before any slot or space is reserved, and those of all PGs come at once. An OSD that stored
//! them regardless, as in Ceph, would fill its disk and stop.
//!
//! - An empty copy that should be recovered from the log declares itself incomplete, so it is backfilled instead.
//! - A backfill target keeps the log in memory, and stores it when it grants a slot for the backfill.
//!
//! A copy that has objects and can catch up always takes the log: it may have the only good copy of an object, and the deletes
//! that it missed may be what frees its space.
//!
//! Invariant: while a log is not stored, the stored info says that nothing is backfilled, and does not name the last write.
//! So after a restart the primary sends the log again.

use messages::MOSDPGLog;
use node::Level;
use types::{EVersion, HObject, OsdId, PgInfo, PgLogData};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::log::PgLog;
use crate::persist::{self, Dirty};
use crate::primary::Primary;
use crate::replica::{self, Replica};
use crate::space_needed::{space_for_log, space_for_missing};

/// A primary sets this bit in the `tid` of the log that activates a member if it can handle a refusal. Older versions send 0.
pub(crate) const TAKES_REFUSAL: u64 = 1;

impl PgCopy {
    /// Makes an empty copy a backfill target if there is no space for this log, and for its objects in the missing set.
    /// Whether it did.
    pub(crate) fn refuses_log(&mut self, env: &mut Env, log: &PgLogData) -> bool {
        if !self.info.is_empty() {
            return false;
        }
        if self.info.is_incomplete() {
            return true;
        }
        let need = || space_for_log(&log.log, &log.dups) + space_for_missing(&log.log);
        // Without that option, a PG that lacks members would not begin the backfill.
        if !env.cfg.allow_recovery_below_min_size || env.space.admit_log(env.store, need) {
            return false;
        }
        let text = format!("{} osd.{} has no space for its log: it will be backfilled", self.id.pgid, self.whoami);
        env.cluster_log(Level::Warn, text);
        self.info.last_backfill = HObject::min();
        self.dirty.info = true;
        true
    }

    /// Decides whether the log that a backfill target starts with is stored now. Called before it replaces ours.
    pub(crate) fn admit_log_of_target(&mut self, env: &mut Env, log: &PgLogData) {
        if env.space.admit_log_before_backfill(env.store, || space_for_log(&log.log, &log.dups)) {
            self.stored_up_to = None;
        } else if self.stored_up_to.is_none() {
            self.stored_up_to = Some(self.info.last_update);
            persist::clear_metadata(self.id, &mut self.txn);
            persist::write_purged(self.id, &self.recently_purged, &mut self.txn);
        }
    }

    /// The space for the log, if that is not stored yet.
    pub(crate) fn space_for_unstored_log(&self) -> u64 {
        self.stored_up_to.map_or(0, |_| space_for_log(self.log.entries(), self.log.dups()))
    }

    /// Stores the log for a backfill that is about to begin. False if there is no space for it.
    pub(crate) fn store_log_if_it_fits(&mut self, env: &mut Env) -> bool {
        let fits = self.stored_up_to.is_none() || env.space.admit_log_of_backfill(self.space_for_unstored_log());
        if fits {
            self.store_log();
        }
        fits
    }

    /// The next transaction stores the log, if it was only in memory.
    pub(crate) fn store_log(&mut self) {
        if self.stored_up_to.take().is_some() {
            self.log.mark_all_changed();
            self.dirty.info = true;
        }
    }

    /// Adds the metadata to the transaction, for a copy whose log is only in memory.
    pub(crate) fn write_metadata_without_log(&mut self, stored_up_to: EVersion, dirty: Dirty) {
        self.log.take_changes();
        self.info.log_tail = self.log.tail;
        self.persisted_epoch = self.map.epoch;
        let head = self.log.head;
        let version = stored_up_to.min(EVersion::new(head.epoch, head.version.saturating_sub(1)));
        let (last_update, last_complete, log_tail) = (version, version, version);
        // `accept_copy` then warns that the PG went on without this copy.
        let last_epoch_started = 0;
        let parts = persist::Parts {
            id: self.id,
            epoch: self.map.epoch,
            info: &PgInfo { last_update, last_complete, log_tail, last_epoch_started, ..self.info.clone() },
            past: &self.past,
            log: &mut PgLog::default(),
            missing: &mut self.missing,
        };
        persist::write(Dirty { info: true, ..dirty }, parts, &mut self.txn);
    }
}

impl Replica {
    /// Tells the primary if we cannot be a member of the acting set for lack of space. Whether we did.
    pub(crate) fn refuses_activation(&self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGLog) -> bool {
        let refuses = pg.is_acting(pg.whoami) && pg.refuses_log(env, &m.log);
        if refuses {
            env.send_osd(from, replica::notify(pg, m.query_epoch));
        }
        refuses
    }
}

impl Primary {
    /// Asks for another acting set if this info is a member's refusal of its activation.
    pub(crate) fn note_refusal(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, info: &PgInfo) {
        let is_activating = self.active().is_some_and(|active| active.activating.contains_key(&from));
        if is_activating
            && pg.is_acting(from)
            && info.is_incomplete()
            && let Some(known) = self.peers.info.get_mut(&from)
        {
            known.last_backfill = HObject::min();
            self.choose_acting(pg, env, false, true);
        }
    }
}
