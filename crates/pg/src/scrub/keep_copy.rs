//! `keep_copy`: an operator chooses the good copy of an object where there is no evidence.

use node::Level;
use types::errno::{EBUSY, EINVAL, ENOENT, EROFS};
use types::{OsdId, PgId, PgShard, ScrubShard, shard_error as se};

use super::candidate::info_in;
use super::compare::Finding;
use super::repairs::{ChosenCopy, Repair};
use super::verdict::Verdict;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::object::SS_ATTR;
use crate::pg::Pg;
use crate::primary::Primary;

/// Errors of a copy that cannot be chosen.
const UNUSABLE: u64 = se::MISSING
    | se::READ_ERROR
    | se::STAT_ERROR
    | se::INFO_MISSING
    | se::INFO_CORRUPTED
    | se::SNAPSET_MISSING
    | se::SNAPSET_CORRUPTED;

impl Pg {
    /// Replaces all other copies of the object `name` and its clones with those of an OSD. A full name, as in the log, means a
    /// single one.
    ///
    /// # Errors
    /// If the last scrub did not leave the choice to the operator, if that OSD has no usable copy, or if the head of a
    /// clone has to be repaired first.
    pub fn keep_copy(&mut self, env: &mut Env, name: &str, osd: OsdId) -> Result<String, (i32, String)> {
        let done = self.as_primary(env, |p, pg, env| p.keep_copy(pg, env, name, osd));
        done.unwrap_or_else(|| Err((EROFS, "not primary".into())))
    }
}

impl Primary {
    fn keep_copy(&mut self, pg: &mut PgCopy, env: &mut Env, name: &str, osd: OsdId) -> Result<String, (i32, String)> {
        let pgid = pg.id.pgid;
        let is_chosen = |f: &Finding| f.soid.oid == name || f.soid.to_string() == name;
        let repairs: Vec<Option<Repair>> =
            self.scrub.undecided.iter().filter(|f| is_chosen(f)).map(|f| chosen_repair(f, osd, pg.whoami)).collect();
        if repairs.is_empty() {
            let text = format!("no scrub left the copies of '{name}' undecided: run `ceph pg deep-scrub {pgid}` first");
            return Err((ENOENT, text));
        }
        let Some(repairs) = repairs.into_iter().collect::<Option<Vec<_>>>() else {
            return Err((EINVAL, format!("osd.{osd} has no usable copy of '{name}'")));
        };
        let head = repairs[0].copies.soid.head();
        if repairs.iter().any(|repair| !repair.copies.soid.is_same_family(&head)) {
            let text = format!("several undecided objects are called '{name}': give the full name, such as '{head}'");
            return Err((EINVAL, text));
        }
        if self.scrub.damaged_heads.contains(&head) {
            return Err((
                EBUSY,
                format!("the head of '{name}' has bad copies, too: run `ceph pg repair {pgid}` first"),
            ));
        }
        // The overlaps of a chosen clone could not be cleared.
        if self.scrub.repairs.is_unrecoverable(&head) && repairs.iter().all(|repair| repair.copies.soid.is_snap()) {
            return Err((EBUSY, format!("the head of '{name}' cannot be read: run `ceph tell {pgid} salvage` first")));
        }
        self.scrub.undecided.retain(|f| !is_chosen(f));
        let count = repairs.len();
        self.scrub.repairs.begin(true, count, 0);
        self.scrub.repairs.add(repairs);
        // Another scrub verifies the result and corrects the PG's statistics.
        self.scrub.scrub_again = true;
        self.scrub.repairs.start_at(env.now.mono);
        self.start_repairs(pg, env);
        let objects = if count == 1 { "object" } else { "objects" };
        Ok(format!("keeping the copy on osd.{osd} of {count} {objects}; the other copies are being replaced"))
    }
}

/// The repair that replaces all other copies with that of `osd`; `None` if that copy is unusable.
fn chosen_repair(f: &Finding, osd: OsdId, whoami: OsdId) -> Option<Repair> {
    let shard = f.report.shards.get(&PgShard::from(osd)).filter(|s| s.errors & UNUSABLE == 0)?;
    let version = info_in(&shard.attrs).map(|oi| oi.version).unwrap_or_default();
    let bad = f.report.shards.keys().map(|at| at.osd).filter(|o| *o != osd).collect();
    let finding = Finding { verdict: Verdict::Replace { good: vec![osd], bad, version }, ..f.clone() };
    let ScrubShard { size, data_digest, omap_digest, .. } = *shard;
    let chosen = Some(ChosenCopy { version, size, data: data_digest, omap: omap_digest });
    let mut repair = Repair::of(&finding, whoami)?;
    repair.chosen = chosen;
    repair.chosen_snapset = shard.attrs.get(SS_ATTR.as_bytes()).and_then(|raw| denc::from_bytes(raw.clone()).ok());
    Some(repair)
}

/// Logs each copy of an undecided object with the command that keeps it, and none of the others in `all`.
pub(super) fn log_choices(pgid: PgId, env: &mut Env, f: &Finding, all: &[Finding]) {
    let is_ambiguous = all.iter().any(|other| other.soid.oid == f.soid.oid && other.soid != f.soid);
    let name = if is_ambiguous { f.soid.to_string() } else { f.soid.oid.to_string() };
    for (at, shard) in &f.report.shards {
        if shard.errors & se::MISSING != 0 {
            let advice = if f.soid.is_head() { "; if it was deleted, keep a copy and then use `rados rm`" } else { "" };
            env.cluster_log(Level::Error, format!("{pgid} {}: osd.{} has no copy{advice}", f.soid, at.osd));
            continue;
        }
        let digest = shard.data_digest.map_or_else(|| "unknown".to_owned(), |d| format!("{d:#010x}"));
        let info = match info_in(&shard.attrs) {
            Some(oi) => format!("version {} of {} by {}", oi.version, oi.mtime, oi.last_reqid.name),
            None => "no object info".to_owned(),
        };
        let advice = match shard.errors & UNUSABLE {
            0 => format!("to keep this copy: ceph tell {pgid} keep_copy {name} {}", at.osd),
            _ => "this copy is too damaged to be kept".to_owned(),
        };
        let text =
            format!("{pgid} {}: osd.{} has {} bytes, digest {digest}, {info}; {advice}", f.soid, at.osd, shard.size);
        env.cluster_log(Level::Error, text);
    }
}
