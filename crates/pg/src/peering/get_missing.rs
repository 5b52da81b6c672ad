//! `GetMissing`: finds out what each member of the acting set lacks, also because of divergent writes. Then the PG goes
//! active, or to `WaitUpThru` until the monitors know that we are alive.

use messages::MOSDPGLog;
use sorted::SortedSet;
use types::{EVersion, HObject, OsdId, PgQueryKind};

use super::{Peering, Step};
use crate::copy::PgCopy;
use crate::env::Env;
use crate::merge_log::replica_missing;
use crate::missing::Missing;
use crate::primary::Primary;

impl Primary {
    pub(super) fn get_missing(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let mut ask = Vec::new();
        for osd in self.actingbackfill.iter().copied().filter(|o| *o != pg.whoami) {
            let Some(info) = self.peers.info.get(&osd) else { continue };
            self.peers.missing.entry(osd).or_default();
            // It is backfilled from the start: its missing set is of no interest.
            let beyond_log = info.last_update < pg.log.tail || info.last_backfill == HObject::min();
            let restarts = self.backfill_targets.contains(&osd) && !info.is_incomplete();
            let beyond_log = beyond_log || restarts;
            let up_to_date = !info.has_missing() && info.last_update == pg.info.last_update;
            if info.is_empty() || beyond_log || up_to_date {
                self.peers.missing.insert(osd, Missing::default());
                continue;
            }
            ask.push(osd);
        }
        let requested: SortedSet<OsdId> = ask.iter().copied().collect();
        self.blocked_by = requested.clone();
        self.set_step(pg, env, Step::GetMissing { requested });
        for osd in ask {
            if let Some((kind, since)) = self.missing_question(pg, osd) {
                pg.ask(env, osd, kind, since);
            }
        }
        self.got_all_missing(pg, env);
    }

    /// What to ask a member for, so that its divergent writes show: its log after the newest write of ours that it can have.
    /// If it lacks that one too, we ask again for all. Ceph asks for the log since the member last went active, which is the
    /// whole log as a rule, and an OSD that returns is asked by all its PGs at once.
    pub(crate) fn missing_question(&self, pg: &PgCopy, osd: OsdId) -> Option<(PgQueryKind, EVersion)> {
        let info = self.peers.info.get(&osd)?;
        let newest = pg.log.find(info.last_update).or_else(|| pg.log.last_before(info.last_update));
        let since = newest.map_or(pg.log.tail, |e| e.version);
        Some(if info.log_tail <= since { (PgQueryKind::Log, since) } else { (PgQueryKind::FullLog, EVersion::ZERO) })
    }

    pub(super) fn got_missing(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLog) {
        let Some(Peering { step: Step::GetMissing { requested }, .. }) = self.peering() else { return };
        if requested.contains(&from) && pg.needs_more_of(&m) {
            return pg.ask(env, from, PgQueryKind::FullLog, EVersion::ZERO);
        }
        if !requested.remove(&from) {
            return;
        }
        self.blocked_by.remove(&from);
        let shown = m.info.clone();
        if !self.take_replica_log(pg, from, m) && self.actingbackfill.contains(&from) {
            if !shown.is_incomplete() {
                // It cannot serve with this log: choose the acting set again.
                pg.note_cut_off(env, from, &shown);
                return self.get_log(pg, env);
            }
            if let Some(info) = self.peers.info.get_mut(&from) {
                info.last_backfill = HObject::min();
            }
            self.peers.missing.insert(from, Missing::default());
        }
        self.got_all_missing(pg, env);
    }

    /// Takes the info and missing set of another copy. False if its log does not join ours (Ceph: `proc_replica_log`).
    pub(crate) fn take_replica_log(&mut self, pg: &mut PgCopy, from: OsdId, m: MOSDPGLog) -> bool {
        let (mut info, mut missing) = (m.info, Missing::from(m.missing));
        let joins = replica_missing(&pg.log, &mut info, &m.log, &mut missing);
        self.peers.info.insert(from, info);
        self.peers.might_have_unfound.insert(from);
        self.peers.missing.insert(from, missing);
        self.peers.diverged.extend((!joins).then_some(from));
        joins
    }

    fn got_all_missing(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(Peering { step: Step::GetMissing { requested }, .. }) = self.peering() else { return };
        if !requested.is_empty() {
            return;
        }
        if self.need_up_thru {
            self.set_step(pg, env, Step::WaitUpThru);
        } else {
            self.activate(pg, env);
        }
    }
}
