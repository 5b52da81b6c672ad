//! `accept_copy`: an operator lets an incomplete PG go on with a copy that is not good enough, because all better ones are
//! lost (Ceph: `ceph-objectstore-tool --op mark-complete`, `osd_find_best_info_ignore_history_les`).
//!
//! The OSD that has the copy records that it is complete as of now, so that peering chooses it and nothing older. What
//! its log names but its store does not have is missing there: it is recovered from other OSDs, or is listed as unfound.
//!
//! Invariants:
//! - Nothing is given up while an OSD that served the PG is down and not declared lost.
//! - Only one copy is accepted. Two could get the same version, and would pass for identical.
//! - No other copy catches up from the log, whose writes this copy may lack: all are compared object by object (backfill).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

use messages::MOSDPGBackfill;
use node::Level;
use types::errno::{EBUSY, EINVAL, EIO, ENOENT, EPERM, EROFS};
use types::{EVersion, HObject, LogEntry, OsdId, PgInfo};

use super::Step;
use crate::choose;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::interval::is_given_up;
use crate::pg::{LoadError, Pg};
use crate::primary::Primary;
use crate::replica::{self, Replica};

/// The operation of a `MOSDPGBackfill` that tells an OSD to accept its copy. Ceph has none like it, and earlier versions
/// ignore it.
pub(crate) const ACCEPT: u32 = 5;

type Refused = (i32, String);

impl Pg {
    /// Lists the copies that an incomplete PG has left, and what each lacks. Nothing is changed.
    ///
    /// # Errors
    /// If this is not the primary, or if the PG is not incomplete.
    pub fn list_copies(&mut self, env: &mut Env) -> Result<String, Refused> {
        self.as_primary(env, |p, pg, _| p.list_copies(pg)).unwrap_or_else(|| Err(not_primary()))
    }

    /// Lets an incomplete PG go on with the copy of `osd`. Without `confirmed` it only says what would be lost.
    ///
    /// # Errors
    /// Also if that OSD has no copy, or if a better one may come back.
    pub fn accept_copy(&mut self, env: &mut Env, osd: OsdId, confirmed: bool) -> Result<String, Refused> {
        let done = self.as_primary(env, |p, pg, env| p.accept_copy(pg, env, osd, confirmed));
        done.unwrap_or_else(|| Err(not_primary()))
    }
}

fn not_primary() -> Refused {
    (EROFS, "not primary".into())
}

impl Primary {
    /// The best first: complete ones by their last write, then the others by how far they got.
    fn copies<'a>(&'a self, pg: &'a PgCopy) -> Result<Vec<(OsdId, &'a PgInfo)>, Refused> {
        let pgid = pg.id.pgid;
        if !matches!(&self.phase, crate::primary::Phase::Peering(p) if matches!(p.step, Step::Incomplete)) {
            return Err((EINVAL, format!("pg {pgid} is not incomplete, so it does not need this")));
        }
        let infos = self.all_infos(pg);
        if let Some(best) = choose::best_info(&infos, pg.whoami, |_| true) {
            let text =
                format!("osd.{best} has a complete copy of pg {pgid}; `spirula explain {pgid}` says what it waits for");
            return Err((EINVAL, text));
        }
        let mut copies: Vec<(OsdId, &PgInfo)> = infos.into_iter().filter(|(_, i)| !i.is_empty()).collect();
        copies.sort_by_key(|(_, i)| Reverse((i.last_backfill.clone(), i.last_update)));
        if copies.is_empty() {
            return Err((ENOENT, format!("no OSD that is up has any part of pg {pgid}")));
        }
        Ok(copies)
    }

    /// Former members that are down and may have a better copy.
    fn may_come_back(&self, pg: &PgCopy) -> Vec<OsdId> {
        let former = pg.past.all_participants().into_iter().map(|shard| shard.osd);
        let mut osds: Vec<OsdId> = former.filter(|osd| !pg.map.is_up(*osd) && !is_given_up(&pg.map, *osd)).collect();
        osds.dedup();
        osds
    }

    fn list_copies(&self, pg: &PgCopy) -> Result<String, Refused> {
        let (pgid, copies) = (pg.id.pgid, self.copies(pg)?);
        let mut text = format!("pg {pgid} is incomplete. The copies that are left, the best first:\n");
        for (osd, info) in &copies {
            let _ = writeln!(text, "  osd.{osd} has {}", self.content(pg, info));
        }
        match self.better_may_exist(pg) {
            Err((_, why)) => text += &why,
            Ok(()) => {
                let _ = write!(
                    text,
                    "To go on with the copy of osd.{0}, and to give up for good what it lacks: \
                     ceph tell {pgid} accept_copy {0} --yes-i-really-mean-it",
                    copies[0].0
                );
            }
        }
        Ok(text + "\n")
    }

    fn better_may_exist(&self, pg: &PgCopy) -> Result<(), Refused> {
        let osds = self.may_come_back(pg);
        let Some(first) = osds.first() else { return Ok(()) };
        let names: Vec<String> = osds.iter().map(|osd| format!("osd.{osd}")).collect();
        let (names, are) = (names.join(", "), if osds.len() == 1 { "is" } else { "are" });
        let text = format!(
            "{names} {are} down and may have a better copy: start it, or take the copy from its disk (`spirula store \
             export`). Only if that disk is lost for good: ceph osd lost {first} --yes-i-really-mean-it"
        );
        Err((EBUSY, text))
    }

    /// What a copy has and lacks, in words.
    fn content(&self, pg: &PgCopy, info: &PgInfo) -> String {
        let newest = self.all_infos(pg).values().map(|i| i.last_update).max().unwrap_or_default();
        let mut text = if info.is_incomplete() {
            let part = part_before(pg, &info.last_backfill);
            format!("about {part}% of the objects, and of the others at most what it had before it was backfilled")
        } else if info.has_missing() {
            "all objects but those that it had not recovered yet".to_owned()
        } else {
            "all objects".to_owned()
        };
        match newest.version.saturating_sub(info.last_update.version) {
            0 => text += ", with the newest write that is known",
            lacks => {
                let _ = write!(text, ", without the last {lacks} writes that are known");
            }
        }
        if info.last_epoch_started < pg.info.history.last_epoch_started {
            let _ = write!(
                text,
                "; the PG went on without it until epoch {}, perhaps with more writes",
                pg.info.history.last_epoch_started
            );
        }
        text
    }

    fn accept_copy(&mut self, pg: &mut PgCopy, env: &mut Env, osd: OsdId, sure: bool) -> Result<String, Refused> {
        let pgid = pg.id.pgid;
        let copies = self.copies(pg)?;
        let Some((_, info)) = copies.iter().find(|(o, _)| *o == osd) else {
            return Err((ENOENT, format!("osd.{osd} is down or has no copy of pg {pgid}")));
        };
        self.better_may_exist(pg)?;
        let content = format!("osd.{osd} has {}", self.content(pg, info));
        if !sure {
            let text = format!("{content}. What it lacks is given up for good: repeat with --yes-i-really-mean-it");
            return Err((EPERM, text));
        }
        let chosen = self.peering().and_then(|p| p.accepted).unwrap_or(osd);
        if chosen != osd {
            return Err((
                EBUSY,
                format!("the copy of osd.{chosen} was accepted already; pg {pgid} waits for that OSD"),
            ));
        }
        if osd == pg.whoami {
            pg.accept(env).map_err(|e| (EIO, cannot_accept(pg, &e)))?;
        }
        if let Some(peering) = self.peering() {
            peering.accepted = Some(osd);
        }
        env.cluster_log(Level::Warn, format!("{pgid} goes on with an operator's choice: {content}"));
        let when = if osd == pg.whoami {
            self.get_log(pg, env);
            ""
        } else {
            let epoch = pg.map.epoch;
            let (op, pgid) = (ACCEPT, pg.id);
            env.send_osd(osd, MOSDPGBackfill { op, map_epoch: epoch, query_epoch: epoch, pgid, ..Default::default() });
            " when that OSD confirms (if it never does, upgrade it and repeat this)"
        };
        Ok(format!(
            "pg {pgid} goes on with the copy of osd.{osd}{when}; objects that are still missing are listed as unfound"
        ))
    }
}

/// How many percent of a PG's objects are sorted before this one.
fn part_before(pg: &PgCopy, at: &HObject) -> u64 {
    let bits = pg.id.pgid.split_bits(pg.pool.pg_num);
    let within = if at.is_min() { 0 } else { at.bitwise_key().checked_shl(bits).unwrap_or(0) };
    (u64::from(within) * 100) >> 32
}

fn cannot_accept(pg: &PgCopy, why: &LoadError) -> String {
    let why = types::error_chain(why);
    format!(
        "the copy of osd.{} was not accepted: {why}; repeat the command, or stop that OSD and see what is damaged with \
         `spirula store fsck`",
        pg.whoami
    )
}

impl Replica {
    /// The primary passes on that an operator accepts our copy.
    pub(crate) fn on_accept(&self, pg: &mut PgCopy, env: &mut Env, from: OsdId, m: &MOSDPGBackfill) {
        if self.phase != replica::Phase::Stray || from != pg.ua.acting_primary {
            return;
        }
        if let Err(e) = pg.accept(env) {
            let text = format!("{}; to choose another copy, run `ceph osd down {from}` first", cannot_accept(pg, &e));
            return env.cluster_log(Level::Error, text);
        }
        pg.write_metadata();
        let after = Some(pg.submit(env));
        let msg = replica::notify(pg, m.query_epoch);
        env.out.push(PgOutput::ToOsd { osd: from, msg, after });
    }
}

impl PgCopy {
    /// From now on this copy counts as complete.
    ///
    /// # Errors
    /// If it cannot read which version of a logged object it has. It is still incomplete then.
    fn accept(&mut self, env: &mut Env) -> Result<(), LoadError> {
        let mut newest: BTreeMap<&HObject, &LogEntry> = BTreeMap::new();
        for e in self.log.entries().filter(|e| e.soid > self.info.last_backfill && !e.is_error()) {
            newest.insert(&e.soid, e);
        }
        let (mut deleted, mut outdated) = (Vec::new(), Vec::new());
        for e in newest.into_values() {
            match self.stored_version(env.store, &e.soid) {
                Ok(None) if e.is_delete() => (),
                _ if e.is_delete() => deleted.push(e.soid.clone()),
                Ok(Some(have)) if have == e.version => (),
                have => {
                    // A revert must not return to a deleted object, and will not have this log.
                    let created = self.created_at(&e.soid, e.version).unwrap_or_default();
                    let have = have?.filter(|have| *have >= created);
                    outdated.push((e.soid.clone(), e.version, have.unwrap_or_default()));
                }
            }
        }
        self.store_log();
        self.info.last_backfill = HObject::max();
        for (soid, need, have) in outdated {
            self.missing.add(&soid, need, have, false);
        }
        self.remove_objects(deleted);
        let now = self.next_version();
        self.log.absorb(Vec::new(), now, env.cfg.pg_log_dups_tracked);
        (self.info.last_update, self.info.last_complete, self.info.log_tail) = (now, now, now);
        self.info.stats.version = now;
        if !self.missing.is_empty() {
            // Peering asks for the missing set only of a copy that does not look complete.
            self.info.last_complete = EVersion::ZERO;
        }
        self.info.last_epoch_started = self.map.epoch;
        self.info.last_interval_started = self.info.history.same_interval_since;
        // A scrub counts the objects.
        self.info.stats.stats_invalid = true;
        self.dirty.big = true;
        self.dirty.info = true;
        Ok(())
    }
}
