//! `GetInfo`: asks every OSD that may know of a write for its info. `Down`: an OSD that must be asked is not up.

use sorted::SortedSet;
use types::{EVersion, Epoch, OsdId, PgInfo, PgQueryKind};

use super::{Peering, Step};
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::primary::{Phase, Primary};

impl Primary {
    pub(crate) fn get_info(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let prior = self.build_prior(pg);
        if self.need_up_thru {
            env.out.push(PgOutput::UpThru { want: pg.info.history.same_interval_since });
        }
        let step = Step::GetInfo { requested: SortedSet::new() };
        self.enter(pg, env, Phase::Peering(Peering { prior, step, history_les_bound: false, accepted: None }));
        self.ask_infos(pg, env);
        self.got_all_infos(pg, env);
    }

    /// Asks those of the prior set that were not asked yet.
    fn ask_infos(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(Peering { prior, step: Step::GetInfo { requested }, .. }) = self.peering() else { return };
        let (probe, asked) = (prior.probe.clone(), requested.clone());
        self.blocked_by.clear();
        let mut ask = Vec::new();
        for osd in probe {
            if osd == pg.whoami || self.peers.info.contains_key(&osd) || pg.map.is_down(osd) {
                continue;
            }
            self.blocked_by.insert(osd);
            if !asked.contains(&osd) {
                ask.push(osd);
            }
        }
        pg.leases.refresh_history(env.now.mono, &mut pg.info.history);
        for osd in &ask {
            pg.ask(env, *osd, PgQueryKind::Info, EVersion::ZERO);
        }
        if let Some(Peering { step: Step::GetInfo { requested }, .. }) = self.peering() {
            requested.extend(ask);
        }
        let map = pg.map.clone();
        pg.leases.forget_dead(|o| crate::active::is_dead(&map, o));
        pg.stat_changed(env);
    }

    pub(super) fn got_info(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, info: &PgInfo, sent: Epoch) {
        if let Some(Peering { step: Step::GetInfo { requested }, .. }) = self.peering() {
            requested.remove(&from);
        }
        self.blocked_by.remove(&from);
        let old_start = pg.info.history.last_epoch_started;
        if !self.take_info(pg, env, from, info, sent) {
            return self.got_all_infos(pg, env);
        }
        if old_start < pg.info.history.last_epoch_started {
            // The PG went active later than we knew: fewer past intervals matter.
            let prior = self.build_prior(pg);
            if let Some(p) = self.peering() {
                if let Step::GetInfo { requested } = &mut p.step {
                    requested.retain(|o| prior.probe.contains(o));
                }
                p.prior = prior;
            }
            self.ask_infos(pg, env);
        }
        self.got_all_infos(pg, env);
    }

    fn got_all_infos(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(p) = self.peering() else { return };
        let Step::GetInfo { requested } = &p.step else { return };
        if p.prior.pg_down {
            self.blocked_by = p.prior.down.clone();
            self.set_step(pg, env, Step::Down);
        } else if requested.is_empty() {
            pg.leases.all_heard();
            self.get_log(pg, env);
        }
    }

    /// While down, only the history is of interest, and the copies of OSDs that count as lost: they may show that we need not
    /// wait.
    pub(super) fn down_notified(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, info: &PgInfo, sent: Epoch) {
        let old_start = pg.info.history.last_epoch_started;
        let is_new = pg.is_this_life(from, sent) && !self.peers.info.contains_key(&from);
        let may_have_survived = is_new && pg.map.info(from).lost_at > 0 && self.take_info(pg, env, from, info, sent);
        if is_new {
            pg.update_history(env, &info.history);
        }
        if may_have_survived || pg.info.history.last_epoch_started > old_start {
            self.get_info(pg, env);
        }
    }
}
