//! The cluster's answers to [`Question`](crate::Question)s, and their text form: one line per answer, reduced to the
//! fields that [`Facts`](crate::Facts) needs. A saved state can be sent to somebody else and explained there.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use sorted::SortedMap;
use types::PgId;

use crate::facts::PgFacts;

/// Answers by the name of their question.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Answers {
    pub got: SortedMap<String, Value>,
    /// Why a question has no answer.
    pub failed: SortedMap<String, String>,
    /// What a program knows of the PGs without asking; otherwise it is in the answer to `pg dump`. The text form lacks it.
    pub pgs: Option<Arc<BTreeMap<PgId, PgFacts>>>,
}

/// The fields that the text form keeps, whichever answer contains them.
const KEPT: &[&str] = &[
    "acting",
    "acting_primary",
    "age",
    "allocated",
    "application_metadata",
    "blocked_by",
    "blocklist",
    "bluestore_bdev_size",
    "buckets",
    "bytes_used",
    "checks",
    "class",
    "comment",
    "count",
    "crush_rule",
    "current_lost_at",
    "data",
    "degraded_objects",
    "description",
    "detail",
    "devices",
    "down_at",
    "down_osds_we_would_probe",
    "down_stamp",
    "end",
    "enter_time",
    "epoch",
    "errors",
    "event",
    "events",
    "first",
    "flag_point",
    "flags_set",
    "flags_names",
    "full_ratio",
    "backfillfull_ratio",
    "nearfull_ratio",
    "id",
    "in",
    "inconsistents",
    "info",
    "intervals",
    "item",
    "item_name",
    "items",
    "kb",
    "kb_avail",
    "kb_used",
    "kb_used_data",
    "last",
    "last_active",
    "last_change",
    "last_fresh",
    "last_peered",
    "last_undegraded",
    "last_fullsized",
    "last_unstale",
    "last_update",
    "less_bound",
    "lost_at",
    "maybe_went_rw",
    "message",
    "might_have_unfound",
    "max_size",
    "min_size",
    "misplaced_objects",
    "monmap",
    "mons",
    "name",
    "num",
    "num_bytes",
    "num_mons",
    "num_object_copies",
    "num_objects",
    "num_objects_degraded",
    "num_objects_misplaced",
    "num_objects_missing_on_primary",
    "num_objects_repaired",
    "num_objects_unfound",
    "num_pgs",
    "num_scrub_errors",
    "num_shards_repaired",
    "perf_stat",
    "commit_latency_ms",
    "commit_latency_ns",
    "num_unfound",
    "object",
    "objects",
    "oid",
    "op",
    "ops",
    "osd",
    "osd_stats",
    "osd_xinfo",
    "osds",
    "overall",
    "past_intervals",
    "peer",
    "peer_info",
    "peering_blocked_by",
    "peering_blocked_by_detail",
    "pg_map",
    "pg_num",
    "pg_stats",
    "pg_temp",
    "pg_upmap",
    "pgid",
    "pgmap",
    "pool",
    "pool_name",
    "pools",
    "primary",
    "probing_osds",
    "quorum_names",
    "quota_max_bytes",
    "quota_max_objects",
    "recovering_bytes_per_sec",
    "recovering_keys_per_sec",
    "recovering_objects_per_sec",
    "recovery_progress",
    "recovery_state",
    "reported_epoch",
    "rule_id",
    "rule_name",
    "rules",
    "same_interval_since",
    "selected_object_info",
    "severity",
    "shards",
    "size",
    "all_participants",
    "stamp",
    "stat_sum",
    "state",
    "stats_sum",
    "status",
    "steps",
    "summary",
    "type",
    "type_data",
    "type_id",
    "type_name",
    "types",
    "union_shard_errors",
    "up",
    "up_from",
    "up_primary",
    "up_thru",
    "utilization",
    "waiting_on_backfill",
    "backfill_targets",
    "weight",
    "weights",
    "detail",
    "health",
    "osdmap",
    "muted",
    "lines",
    "incomplete",
    "last_complete",
    "last_epoch_started",
    "history",
    "hostname",
    "missing",
    "requested_info_from",
    "reweight",
    "scrubber",
    "processes",
    "primary_affinity",
    "version",
    "epoch",
    "locations",
    "need",
    "have",
    "snap",
    "nspace",
    "tunables",
    "choose_total_tries",
];

/// Objects whose keys are names (of applications, checks, versions or daemons) and not fields: all are kept.
const NAMED: &[&str] = &["application_metadata", "blocklist", "checks", "overall", "place", "processes"];

fn prune(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(k, _)| KEPT.contains(&k.as_str()));
            let all = kept.map(|(k, v)| {
                let names = NAMED.contains(&k.as_str());
                let inner = match v {
                    Value::Object(by_name) if names => by_name.iter().map(|(n, v)| (n.clone(), prune(v))).collect(),
                    v => prune(v),
                };
                (k.clone(), inner)
            });
            Value::Object(all.collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(prune).collect()),
        plain => plain.clone(),
    }
}

impl Answers {
    /// One line per answer: `name: JSON`, or `name! reason` if there is none.
    pub fn to_text(&self) -> String {
        let pruned = |name: &str, v: &Value| if NAMED.contains(&name) { v.clone() } else { prune(v) };
        let got = self.got.iter().map(|(name, v)| format!("{name}: {}\n", pruned(name, v)));
        let failed = self.failed.iter().map(|(name, why)| format!("{name}! {}\n", why.replace('\n', " ")));
        got.chain(failed).collect()
    }

    /// Reads the output of [`Self::to_text`].
    ///
    /// # Errors
    /// The first invalid line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut all = Self::default();
        for line in text.lines().filter(|l| !l.trim().is_empty() && !l.starts_with('#')) {
            let at = line.find([':', '!']).ok_or_else(|| line.to_owned())?;
            let (name, rest) = (line[..at].to_owned(), line[at + 1..].trim());
            if line[at..].starts_with('!') {
                all.failed.insert(name, rest.to_owned());
            } else {
                let value = serde_json::from_str(rest).map_err(|e| format!("{name}: {e}"))?;
                all.got.insert(name, value);
            }
        }
        Ok(all)
    }
}
