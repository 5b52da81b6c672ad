//! Waits for the cluster, and says what for.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::cluster::{Cluster, Refused};
use crate::interrupt;

const POLL: Duration = Duration::from_millis(500);
/// How often it is said that nothing has changed.
const REMIND: Duration = Duration::from_secs(60);
/// For a new monitor to get the state from the others.
const MON_TIMEOUT: Duration = Duration::from_secs(120);
/// For PGs to report that they are active again. They peer first, and OSDs send reports every 5 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// For the other monitors to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until `missing` returns nothing. What it returns is printed when it changes.
///
/// # Errors
/// If the user interrupts, `missing` fails, or it takes longer than `timeout`.
pub(crate) fn until(timeout: Option<Duration>, mut missing: impl FnMut() -> Result<Option<String>>) -> Result<()> {
    let start = Instant::now();
    let (mut told, mut last) = (start, String::new());
    while let Some(what) = missing()? {
        let now = Instant::now();
        if timeout.is_some_and(|timeout| now > start + timeout) {
            bail!("gave up after {} s: {what}", start.elapsed().as_secs());
        }
        // What is over in a moment is not worth a line.
        let is_news = what != last && now > start + Duration::from_secs(2);
        if is_news || now > told + REMIND {
            say!("waiting: {what}");
            (told, last) = (now, what);
        }
        interrupt::check()?;
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Waits until a monitor is in the quorum.
///
/// # Errors
/// As [`until`].
pub(crate) fn in_quorum(cluster: &mut Cluster, mon: &str) -> Result<()> {
    until(Some(MON_TIMEOUT), || {
        let is_in = is_in_quorum(cluster, mon)?;
        Ok((!is_in).then(|| format!("mon.{mon} is not in the quorum yet")))
    })
}

pub(crate) fn is_in_quorum(cluster: &mut Cluster, mon: &str) -> Result<bool> {
    let status = cluster.json(json!({"prefix": "quorum_status"}))?;
    Ok(status["quorum_names"].as_array().is_some_and(|names| names.iter().any(|name| name == mon)))
}

/// Why some OSDs cannot be destroyed yet, in the manager's words; `None` if nothing would be lost.
pub(crate) fn unsafe_to_destroy(cluster: &mut Cluster, osds: &[i64]) -> Result<Option<String>> {
    objection(cluster, "osd safe-to-destroy", osds)
}

/// Why some OSDs cannot be stopped; `None` if all data stays available.
pub(crate) fn unsafe_to_stop(cluster: &mut Cluster, osds: &[i64]) -> Result<Option<String>> {
    objection(cluster, "osd ok-to-stop", osds)
}

fn objection(cluster: &mut Cluster, command: &str, osds: &[i64]) -> Result<Option<String>> {
    if osds.is_empty() {
        return Ok(None);
    }
    let ids: Vec<String> = osds.iter().map(ToString::to_string).collect();
    // With a format, `safe-to-destroy` has no errors, as in Ceph.
    match cluster.ask(&json!({"prefix": command, "ids": ids})) {
        Ok(_) => Ok(None),
        Err(error) if error.is::<Refused>() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// The PGs with a copy on an OSD.
pub(crate) fn pgs_on(cluster: &mut Cluster, osd: i64) -> Result<BTreeSet<String>> {
    pgs_in(cluster, json!({"prefix": "pg ls-by-osd", "osd": osd.to_string()}))
}

/// The PGs that a command such as `pg ls` lists.
pub(crate) fn pgs_in(cluster: &mut Cluster, command: Value) -> Result<BTreeSet<String>> {
    let answer = cluster.json(command)?;
    let pgs = answer["pg_stats"].as_array().into_iter().flatten();
    Ok(pgs.filter_map(|pg| Some(pg["pgid"].as_str()?.to_owned())).collect())
}

/// Why OSDs that have been stopped are needed; `pgs` are those with copies on them. Others may have failed at the same time, and
/// the cluster can do without each, but not without all of them. So the PGs must say that they are active without these and all
/// that are missing. If one says that it is not, nobody waits any longer, because its data is unavailable meanwhile.
pub(crate) fn inactive_without(cluster: &mut Cluster, pgs: &BTreeSet<String>) -> Result<Option<String>> {
    let epoch = cluster.json(json!({"prefix": "osd dump"}))?["epoch"].as_u64().context("the map has no epoch")?;
    let until = Instant::now() + REPORT_TIMEOUT;
    while let Some(inactive) = Inactive::find(&cluster.json(json!({"prefix": "pg ls"}))?, pgs, epoch) {
        interrupt::check()?;
        if inactive.is_certain || Instant::now() > until {
            return Ok(Some(inactive.why));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(None)
}

/// A PG that is not active, or has not said so yet.
#[derive(Debug, PartialEq, Eq)]
struct Inactive {
    why: String,
    /// The PG has said that it needs more copies than it finds.
    is_certain: bool,
}

impl Inactive {
    /// The first one, considering only what PGs have reported since the map had this epoch.
    fn find(answer: &Value, pgs: &BTreeSet<String>, epoch: u64) -> Option<Self> {
        let all = answer["pg_stats"].as_array().into_iter().flatten();
        let wanted = all.filter(|pg| pg["pgid"].as_str().is_some_and(|id| pgs.contains(id)));
        wanted.filter_map(|pg| Self::of(pg, epoch)).max_by_key(|inactive| inactive.is_certain)
    }

    fn of(pg: &Value, epoch: u64) -> Option<Self> {
        let state = pg["state"].as_str().unwrap_or_default();
        let is = |wanted: &str| state.split('+').any(|part| part == wanted);
        // Some versions of Ceph have the number as a text.
        let reported = pg["reported_epoch"].as_u64().or_else(|| pg["reported_epoch"].as_str()?.parse().ok());
        let is_new = reported.is_some_and(|reported| reported >= epoch) && !is("stale");
        let what = if is_new { format!("is {state}") } else { "has not said whether it is active".to_owned() };
        let why = format!("PG {} {what} without it", pg["pgid"].as_str().unwrap_or_default());
        let is_certain = is_new && ["peered", "down", "incomplete"].into_iter().any(is);
        (!is_new || !is("active")).then_some(Self { why, is_certain })
    }
}

/// Why a monitor that has been stopped is needed: the others have no quorum without it, perhaps because another one was stopped
/// at the same time.
pub(crate) fn no_quorum_without(cluster: &mut Cluster, mon: &str) -> Result<Option<String>> {
    let until = Instant::now() + ELECTION_TIMEOUT;
    // Until the others have elected a leader, they may still answer for the old quorum.
    while !cluster.quorum_within(Duration::from_secs(5)).is_some_and(|names| names.iter().all(|name| name != mon)) {
        interrupt::check()?;
        if Instant::now() > until {
            return Ok(Some(format!("the other monitors have no quorum without mon.{mon}")));
        }
        std::thread::sleep(POLL);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_osd_is_not_needed_when_its_pgs_are_active_without_it() {
        let find = |state: &str, reported: u64| {
            let pg = |id: &str, state: &str, at: u64| json!({"pgid": id, "state": state, "reported_epoch": at});
            let answer =
                json!({"pg_stats": [pg("1.0", "active+clean", 7), pg("1.1", state, reported), pg("1.2", "down", 8)]});
            Inactive::find(&answer, &["1.0".to_owned(), "1.1".to_owned()].into(), 7)
        };
        assert_eq!(find("active+undersized+degraded", 7), None);
        for (state, reported) in
            [("active+clean", 6), ("undersized+peered", 6), ("stale+active+clean", 8), ("peering", 8)]
        {
            assert!(find(state, reported).is_some_and(|inactive| !inactive.is_certain), "{state} may change");
        }
        let why = "PG 1.1 is undersized+degraded+peered without it".to_owned();
        assert_eq!(find("undersized+degraded+peered", 8), Some(Inactive { why, is_certain: true }));
    }
}
