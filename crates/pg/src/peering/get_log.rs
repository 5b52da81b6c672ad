//! `GetLog`: picks the authoritative log and the acting set, and fetches that log.

use messages::MOSDPGLog;
use sorted::{SortedMap, SortedSet};
use types::{EVersion, HObject, OsdId, PgInfo, PgQueryKind, osd_state};

use super::Step;
use crate::choose;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::merge_log::{common_point, merge_log};
use crate::missing::Missing;
use crate::primary::{Phase, Primary};

/// The result of [`Primary::choose_acting`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Chosen {
    /// The acting set is right; the log of `auth` is authoritative.
    Keep { auth: OsdId },
    /// Another acting set was requested.
    Change,
    /// No copy is complete enough.
    Nobody,
}

impl Primary {
    /// Picks the authoritative log and the best acting set, and requests that set if it is not the present one (Ceph:
    /// `choose_acting`).
    pub(crate) fn choose_acting(
        &mut self,
        pg: &mut PgCopy,
        env: &mut Env,
        restrict_to_up_acting: bool,
        ask_only: bool,
    ) -> Chosen {
        let infos = self.all_infos(pg);
        let allowed = |o: OsdId| !restrict_to_up_acting || pg.is_up_member(o) || pg.is_acting(o);
        let Some(auth) = choose::best_info(&infos, pg.whoami, allowed) else {
            if pg.ua.up != pg.ua.acting {
                self.want_acting = pg.ua.up.clone();
                env.out.push(PgOutput::PgTemp { want: Vec::new(), forced: false });
                return Chosen::Change;
            }
            return Chosen::Nobody;
        };
        let blocks_backfill = |osd: OsdId| {
            let is_full = pg.map.state(osd) & osd_state::FULL != 0;
            is_full && !pg.is_up_member(osd) && self.lacks_objects(pg, osd, infos[&osd], infos[&auth])
        };
        // Its log may be the longest, but as the primary it could not be left out.
        let can_replace = |o: OsdId| !blocks_backfill(o) && (o == pg.whoami || self.peers.leave_out_full.contains(&o));
        let other =
            blocks_backfill(auth).then(|| choose::best_info(&infos, pg.whoami, |o| allowed(o) && can_replace(o)));
        let auth = other.flatten().filter(|o| infos[o].last_update == infos[&auth].last_update).unwrap_or(auth);
        let size = usize::from(pg.pool.size);
        let force = env.cfg.force_auth_primary_missing_objects;
        let cut_off = pg.cut_off_now(&infos);
        let mut choice = choose::acting_set(&infos, auth, &pg.ua, size, force, restrict_to_up_acting, &cut_off);
        self.replace_full_primary(pg, &mut choice.want, &infos, auth);
        choice.leave_out(usize::from(pg.pool.min_size), blocks_backfill);
        let enough = choice.want.len() >= usize::from(pg.pool.min_size);
        if !enough && !env.cfg.allow_recovery_below_min_size {
            self.want_acting.clear();
            return Chosen::Nobody;
        }
        // An operator's `primary-temp` can name an OSD that is not a member, or whose log does not reach all members as that of
        // the first one does. Any request ends that.
        let tail = |osd: &OsdId| {
            if *osd == pg.whoami { infos[&auth].log_tail } else { pg.log.tail.min(infos[&auth].log_tail) }
        };
        let can_lead = choice.want.first() == Some(&pg.whoami)
            || pg.is_acting(pg.whoami) && choice.want.iter().all(|osd| infos[osd].last_update >= tail(osd));
        if choice.want != pg.ua.acting || !can_lead {
            let want = if choice.want == pg.ua.up { Vec::new() } else { choice.want.clone() };
            self.want_acting = choice.want;
            env.out.push(PgOutput::PgTemp { want, forced: false });
            return Chosen::Change;
        }
        if !self.want_acting.is_empty() {
            // Withdraw the earlier request.
            env.out.push(PgOutput::PgTempDone);
            self.want_acting.clear();
        }
        if !ask_only {
            self.actingbackfill = choice.members();
            self.backfill_targets = choice.backfill;
        }
        Chosen::Keep { auth }
    }

    /// Whether a copy with this info needs recovery.
    fn lacks_objects(&self, pg: &PgCopy, osd: OsdId, info: &PgInfo, auth: &PgInfo) -> bool {
        match self.is_active() && pg.is_acting(osd) {
            // The infos of members are outdated then.
            true => self.member_lacks_objects(pg, osd),
            false => info.last_update < auth.last_update || info.has_missing(),
        }
    }

    /// The infos of all known copies, including ours.
    pub(super) fn all_infos<'a>(&'a self, pg: &'a PgCopy) -> SortedMap<OsdId, &'a PgInfo> {
        let mut infos: SortedMap<OsdId, &PgInfo> = self.peers.info.iter().map(|(o, i)| (*o, i)).collect();
        infos.insert(pg.whoami, &pg.info);
        infos
    }

    pub(crate) fn get_log(&mut self, pg: &mut PgCopy, env: &mut Env) {
        self.blocked_by.clear();
        let infos = self.all_infos(pg);
        let bound = choose::is_history_les_bound(&infos);
        if let Some(p) = self.peering() {
            p.history_les_bound = bound;
        }
        let auth = match self.choose_acting(pg, env, false, false) {
            Chosen::Keep { auth } => auth,
            Chosen::Change => return self.enter(pg, env, Phase::WaitActingChange),
            Chosen::Nobody => return self.enter_incomplete(pg, env),
        };
        if auth == pg.whoami {
            self.set_step(pg, env, Step::GetLog { auth });
            return self.got_log(pg, env, auth, None);
        }
        let best = &self.peers.info[&auth];
        if pg.info.last_update < best.log_tail {
            return self.enter_incomplete(pg, env);
        }
        self.blocked_by.insert(auth);
        self.set_step(pg, env, Step::GetLog { auth });
        let since = self.log_wanted_since(pg, auth);
        pg.ask(env, auth, PgQueryKind::Log, since);
    }

    /// From which version on the authoritative log is needed: far enough back to reach every member that it can still
    /// bring up to date.
    pub(crate) fn log_wanted_since(&self, pg: &PgCopy, auth: OsdId) -> EVersion {
        let mut since = pg.info.last_update;
        let Some(best) = self.peers.info.get(&auth) else { return since };
        for info in self.actingbackfill.iter().filter_map(|o| self.peers.info.get(o)) {
            if info.last_update < pg.info.log_tail && info.last_update >= best.log_tail {
                since = since.min(info.last_update);
            }
        }
        since
    }

    pub(super) fn got_log(&mut self, pg: &mut PgCopy, env: &mut Env, auth: OsdId, msg: Option<MOSDPGLog>) {
        if msg.as_ref().is_some_and(|m| pg.needs_more_of(m)) {
            return pg.ask(env, auth, PgQueryKind::FullLog, EVersion::ZERO);
        }
        self.blocked_by.clear();
        if let Some(m) = msg
            && !self.take_master_log(pg, env, auth, m)
        {
            if pg.info.is_incomplete() {
                // Another OSD becomes primary, and backfills us.
                return self.get_log(pg, env);
            }
            return self.enter_incomplete(pg, env);
        }
        self.get_missing(pg, env);
    }

    /// Takes over the authoritative log (Ceph: `proc_master_log`).
    fn take_master_log(&mut self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: MOSDPGLog) -> bool {
        if pg.refuses_log(env, &m.log) {
            return false;
        }
        let theirs = m.info;
        if common_point(&pg.log, &m.log, theirs.log_tail, &pg.info.history).is_none() {
            let ours = pg.info.clone();
            pg.note_cut_off(env, pg.whoami, &ours);
            // The next primary must know that too, or it would ask us to lead again.
            pg.info.last_backfill = HObject::min();
            pg.dirty.info = true;
            return false;
        }
        let merged = merge_log(&mut pg.log, &mut pg.missing, &mut pg.info, &theirs, m.log);
        let removed = match merged {
            Ok(removed) => removed,
            Err(e) => {
                env.cluster_log(node::Level::Error, format!("{} osd.{from} sent an invalid log: {e}", pg.id));
                return false;
            }
        };
        pg.remove_objects(removed);
        pg.show_missing();
        pg.dirty.big = true;
        pg.info.last_epoch_started = pg.info.last_epoch_started.max(theirs.last_epoch_started);
        pg.info.last_interval_started = pg.info.last_interval_started.max(theirs.last_interval_started);
        pg.update_history(env, &theirs.history);
        self.peers.might_have_unfound.insert(from);
        self.peers.missing.insert(from, Missing::from(m.missing));
        self.peers.info.insert(from, theirs);
        true
    }
}

impl PgCopy {
    /// Whether the part of a log that was sent has no write in common with ours, though its older part may.
    pub(super) fn needs_more_of(&self, m: &MOSDPGLog) -> bool {
        let mut history = self.info.history.clone();
        history.merge(&m.info.history);
        m.log.tail > m.info.log_tail && common_point(&self.log, &m.log, m.info.log_tail, &history).is_none()
    }

    /// OSDs whose logs do not join the authoritative one, and that still have those logs.
    fn cut_off_now(&self, infos: &SortedMap<OsdId, &PgInfo>) -> SortedSet<OsdId> {
        let same = |osd: &OsdId, (tail, head): &(EVersion, EVersion)| {
            infos.get(osd).is_some_and(|i| !i.is_incomplete() && i.log_tail == *tail && i.last_update == *head)
        };
        self.cut_off.iter().filter(|(osd, log)| same(osd, log)).map(|(osd, _)| *osd).collect()
    }

    /// An OSD's log has no write in common with the authoritative one, so it must be backfilled from the start.
    /// Remembered, because its info will look the same in the next interval.
    pub(crate) fn note_cut_off(&mut self, env: &mut Env, osd: OsdId, info: &PgInfo) {
        let text = format!(
            "{} osd.{osd} has divergent writes that its log ({},{}] does not cover: it will be backfilled",
            self.id.pgid, info.log_tail, info.last_update
        );
        env.cluster_log(node::Level::Warn, text);
        self.cut_off.insert(osd, (info.log_tail, info.last_update));
    }
}
