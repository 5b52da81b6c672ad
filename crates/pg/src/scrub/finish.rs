//! The end of a scrub: the PG's statistics and time stamps, the result in the cluster log, and what to repair.

use node::Level;
use types::ObjectStatSum;

use super::Kind;
use super::pace::Urgency;
use super::run::Run;
use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;

impl Primary {
    pub(super) fn finish_scrub(&mut self, pg: &mut PgCopy, env: &mut Env) {
        let Some(Run { kind, mut found, .. }) = self.scrub.take_run(pg, env) else { return };
        let (pgid, mode) = (pg.id.pgid, kind.mode());
        let is_consistent = found.objects.count == 0 && found.bad_snapsets.is_empty();
        // Any other difference shows that more has been lost.
        let surplus = pg.info.stats.stats.sum.num_objects - found.sum.num_objects;
        pg.info.stats.stats_invalid |= surplus > 0 && surplus == self.scrub.replaced_losses;
        let stats = pg.check_stats(env, kind, &found.sum, is_consistent);
        if pg.info.stats.stats.sum.num_objects == found.sum.num_objects {
            self.scrub.replaced_losses = 0;
        }
        found.shallow += u32::from(stats == StatsCheck::Wrong);
        if found.objects.count > 0 {
            let text = format!("{pgid} {mode} {} missing, {} inconsistent objects", found.missing, found.inconsistent);
            env.cluster_log(Level::Error, text);
        }
        pg.log_result(env, kind, found.shallow + found.deep);
        pg.record_result(env, kind, &found);
        let (mut repair, bad_before) = (kind.repair, self.scrub.too_many.take());
        if repair && !kind.requested && found.objects.count > env.cfg.scrub.auto_repair_num_errors {
            // So many errors probably have a common cause, which an operator should find first.
            repair = false;
            let text = format!(
                "{pgid} {mode}: no automatic repair, because more than osd_scrub_auto_repair_num_errors objects are \
                 inconsistent; check the disks, then run `ceph pg repair {pgid}`"
            );
            env.cluster_log(Level::Warn, text);
        }
        if kind.deep {
            self.scrub.suspects.clear();
            self.scrub.osds_with_wrong_copies.clear();
        }
        self.scrub.osds_with_wrong_copies.append(&mut found.objects.osds_with_wrong_copies);
        self.scrub.undecided = std::mem::take(&mut found.objects.undecided);
        self.scrub.later_writes = std::mem::take(&mut found.objects.later_writes);
        self.scrub.damaged_heads = std::mem::take(&mut found.objects.damaged_heads);
        if repair && kind.deep {
            // The others are about to be repaired.
            let last = found.objects.repairs.last().map(|repair| &repair.copies.soid);
            self.scrub.damaged_heads.retain(|head| Some(head) > last);
        }
        self.scrub.bad_snapsets = if repair { found.bad_snapsets } else { Default::default() };
        if repair && !kind.deep && found.objects.count > 0 {
            // A shallow scrub does not know enough for a repair, so a deep one follows.
            pg.request_scrub(Some(Kind { deep: true, urgency: Urgency::Repair, ..kind }));
        } else if repair {
            let has_fallen = bad_before.is_none_or(|before| found.objects.count < before);
            self.scrub.too_many = (found.objects.postponed > 0 && has_fallen).then_some(found.objects.count);
            self.scrub.scrub_again = (found.repair_again || self.scrub.too_many.is_some()) && kind.requested;
            let nothing_else = found.objects.count == 0 && found.corrected_snapsets == 0;
            if stats == StatsCheck::Corrected && nothing_else && self.scrub.bad_snapsets.is_empty() {
                env.cluster_log(Level::Info, format!("{pgid} repair: corrected the PG's statistics"));
            }
            self.repair_findings(pg, env, kind.requested, found.objects, found.corrected_snapsets);
        }
        self.schedule_scrub(pg, env);
        self.share_info(pg, env);
        self.trim.queue_again(&found.untrimmed);
        self.retry_snap_trim(pg, env);
        pg.stat_changed(env);
    }
}

/// How the PG's statistics compare with its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StatsCheck {
    Correct,
    /// They were wrong and have been corrected.
    Corrected,
    Wrong,
}

impl PgCopy {
    /// Compares the PG's statistics with those of its objects, and corrects them if that is certain and wanted. After a
    /// split they are only estimates, which are replaced without a message.
    fn check_stats(&mut self, env: &mut Env, kind: Kind, sum: &ObjectStatSum, is_consistent: bool) -> StatsCheck {
        let stats = &mut self.info.stats;
        let old = &mut stats.stats.sum;
        let mut fields = [
            (sum.num_objects, &mut old.num_objects, "objects"),
            (sum.num_object_clones, &mut old.num_object_clones, "clones"),
            (sum.num_objects_dirty, &mut old.num_objects_dirty, "dirty"),
            (sum.num_objects_omap, &mut old.num_objects_omap, "omap"),
            (sum.num_objects_pinned, &mut old.num_objects_pinned, "pinned"),
            (sum.num_objects_hit_set_archive, &mut old.num_objects_hit_set_archive, "hit_set_archive"),
            (sum.num_whiteouts, &mut old.num_whiteouts, "whiteouts"),
            (sum.num_bytes, &mut old.num_bytes, "bytes"),
            (sum.num_objects_manifest, &mut old.num_objects_manifest, "manifest objects"),
            (sum.num_bytes_hit_set_archive, &mut old.num_bytes_hit_set_archive, "hit_set_archive bytes"),
        ];
        if fields.iter().all(|(counted, old, _)| *counted == **old) {
            stats.stats_invalid = false;
            return StatsCheck::Correct;
        }
        let were_estimates = stats.stats_invalid;
        if !were_estimates {
            let parts: Vec<String> =
                fields.iter().map(|(counted, old, name)| format!("{counted}/{old} {name}")).collect();
            let text = format!("{} {} : stat mismatch, got {}.", self.id.pgid, kind.mode(), parts.join(", "));
            env.cluster_log(Level::Error, text);
        }
        if !is_consistent || !were_estimates && !kind.repair {
            return if were_estimates { StatsCheck::Correct } else { StatsCheck::Wrong };
        }
        for (counted, old, _) in &mut fields {
            **old = *counted;
        }
        stats.stats_invalid = false;
        self.dirty.info = true;
        if were_estimates { StatsCheck::Correct } else { StatsCheck::Corrected }
    }

    fn log_result(&self, env: &mut Env, kind: Kind, errors: u32) {
        let mut text = format!("{} {} ", self.id.pgid, kind.mode());
        text += &if errors > 0 { format!("{errors} errors") } else { "ok".to_owned() };
        let remaining = self.info.stats.stats.sum.num_deep_scrub_errors;
        if !kind.deep && remaining > 0 {
            text += &format!(" ( {remaining} remaining deep scrub error details lost)");
        }
        env.cluster_log(if errors > 0 { Level::Error } else { Level::Debug }, text);
    }

    fn record_result(&mut self, env: &Env, kind: Kind, found: &super::chunk::Findings) {
        let (last_update, now) = (self.info.last_update, env.now.wall);
        let h = &mut self.info.history;
        (h.last_scrub, h.last_scrub_stamp) = (last_update, now);
        if kind.deep {
            (h.last_deep_scrub, h.last_deep_scrub_stamp) = (last_update, now);
        }
        if found.shallow == 0 && (found.deep == 0 || !kind.deep) {
            h.last_clean_scrub_stamp = now;
        }
        let sum = &mut self.info.stats.stats.sum;
        sum.num_shallow_scrub_errors = found.shallow.into();
        if kind.deep {
            sum.num_deep_scrub_errors = found.deep.into();
            sum.num_omap_keys = found.omap.keys;
            sum.num_omap_bytes = found.omap.bytes;
            sum.num_large_omap_objects = found.omap.large_objects;
        }
        sum.num_scrub_errors = sum.num_shallow_scrub_errors + sum.num_deep_scrub_errors;
        self.dirty.info = true;
    }
}
