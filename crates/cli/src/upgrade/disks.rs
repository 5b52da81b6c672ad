//! Disks that fail during an upgrade. It is not their cause, so it continues without their OSDs, and ends with what to do about
//! them.

use std::collections::BTreeMap;

use ::explain::facts::STORE_FAILED as SAID;
use anyhow::{Error, Result, bail};
use serde_json::{Value, json};

use super::program;
use super::state::{State, ask_json, settle_without_disk};
use crate::dir::{ClusterDir, Daemon};
use crate::{interrupt, osd_folder};

#[derive(Debug, Default)]
pub(super) struct FailedDisks {
    /// Those that were down before.
    known: BTreeMap<i32, String>,
    /// What the operator must know of each.
    found: Vec<String>,
}

impl FailedDisks {
    /// Disks that have failed until now do not explain what is missing later.
    pub fn ignore_former(&mut self, dir: &ClusterDir) {
        self.known = left(dir);
    }

    /// Continues without an OSD that does not start because its disk has failed.
    ///
    /// # Errors
    /// Any other reason.
    pub fn leave_out(&mut self, daemon: &Daemon, why: Error) -> Result<()> {
        if !is_failure(daemon, &why) {
            return Err(why);
        }
        self.found.push(format!("{why:#}"));
        Ok(())
    }

    /// Whether only failed disks keep the cluster from being as well as `before`. Then `before` becomes the state without them.
    /// `restarted` is the daemon for which the upgrade waits, if it was just restarted.
    ///
    /// # Errors
    /// If the user interrupts.
    pub fn explain(
        &mut self,
        dir: &ClusterDir,
        restarted: Option<&Daemon>,
        why: &Error,
        before: &mut State,
    ) -> Result<bool> {
        interrupt::check()?;
        let runs = restarted.is_none_or(|daemon| program::is_current(dir, daemon).unwrap_or(false));
        let osd = restarted.and_then(Daemon::osd_id);
        if osd.is_none() && !runs {
            return Ok(false);
        }
        let mut left = left(dir);
        left.retain(|osd, _| !self.known.contains_key(osd));
        let does_not_start = restarted.is_some_and(|daemon| is_failure(daemon, why));
        let has_left = osd.is_some_and(|id| left.contains_key(&id));
        if left.is_empty() && !does_not_start || !(runs || has_left || does_not_start) {
            return Ok(false);
        }
        let settled = settle_without_disk(dir);
        interrupt::check()?;
        let Ok(now) = settled else { return Ok(false) };
        let failed = left.len() as u64 + u64::from(does_not_start);
        if now.quorum < before.quorum || now.up + failed < before.up {
            return Ok(false);
        }
        self.found.extend(does_not_start.then(|| format!("{why:#}")));
        let metadata = ask_json(dir, json!({"prefix": "osd metadata"})).unwrap_or_default();
        self.found.extend(left.iter().map(|(osd, why)| advice(dir, *osd, host_of(&metadata, *osd), why)));
        self.known.extend(left);
        *before = now;
        Ok(true)
    }

    /// # Errors
    /// What the operator must do, after whatever else went wrong.
    pub fn report(&self, done: Result<()>) -> Result<()> {
        if self.found.is_empty() {
            return done;
        }
        let (found, it) = (self.found.join("; "), if self.found.len() > 1 { "them" } else { "it" });
        match done {
            Ok(()) => bail!("{found}; the upgrade continues without {it}"),
            Err(why) => bail!("{why:#}; {found}"),
        }
    }
}

/// Whether an OSD does not start because its disk has failed.
fn is_failure(daemon: &Daemon, why: &Error) -> bool {
    daemon.osd_id().is_some() && osd_folder::is_disk_failure(&format!("{why:#}"))
}

fn host_of(metadata: &Value, osd: i32) -> &str {
    let mut all = metadata.as_array().into_iter().flatten();
    all.find(|found| found["id"] == osd).and_then(|found| found["hostname"].as_str()).unwrap_or("its host")
}

fn advice(dir: &ClusterDir, osd: i32, host: &str, why: &str) -> String {
    let what = format!("osd.{osd} has stopped, because its disk failed ({why})");
    match dir.is_host() {
        true => format!("{what}: replace it with `spirula disk replace osd.{osd} /dev/…` on {host}"),
        false => format!("{what}: `spirula explain osd.{osd} --dir {dir}` says what helps"),
    }
}

/// The OSDs that have left because their disks failed, and are still down.
fn left(dir: &ClusterDir) -> BTreeMap<i32, String> {
    let command = json!({"prefix": "log last", "num": 2000, "level": "info", "channel": "cluster"});
    left_in(&ask_json(dir, command).unwrap_or_default())
}

/// An OSD that has started since has a disk that works.
fn left_in(log: &Value) -> BTreeMap<i32, String> {
    let mut left = BTreeMap::new();
    for message in log.as_array().into_iter().flatten().filter_map(|entry| entry["message"].as_str()) {
        let osd = |name: &str| name.strip_prefix("osd.")?.parse::<i32>().ok();
        if let Some((name, why)) = message.split_once(SAID)
            && let Some(osd) = osd(name)
            // A full disk works.
            && !types::errno::tells_of_no_space(why)
        {
            left.insert(osd, why.split(". Check the disk").next().unwrap_or(why).to_owned());
        } else if let Some((name, _)) = message.split_once(' ')
            && message.ends_with(" boot")
            && let Some(osd) = osd(name)
        {
            left.remove(&osd);
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_failed_if_its_osd_said_so_and_has_not_returned() {
        assert_eq!(SAID, osd::STORE_FAILED);
        let failed = |osd: i32, why: &str| format!("osd.{osd}{SAID}{why}. Check the disk; after replacing it, …");
        let lines = [
            failed(1, "sync of /dev/sdb: EIO"),
            failed(2, "EIO"),
            "osd.2 [v2:10.0.0.1:6800/1] boot".to_owned(),
            failed(3, "no space left on device"),
            "osd.4 failed".to_owned(),
            failed(5, "`kv` cannot be written: No space left on device (os error 28)"),
            failed(6, "`kv` cannot be written: Disk quota exceeded (os error 122)"),
        ];
        let log: Vec<Value> = lines.iter().map(|line| json!({"message": line})).collect();
        assert_eq!(left_in(&log.into()), [(1, "sync of /dev/sdb: EIO".to_owned())].into());
    }

    #[test]
    fn an_upgrade_ends_with_what_to_do_about_failed_disks() {
        let mut disks = FailedDisks::default();
        assert!(disks.report(Ok(())).is_ok());
        let (why, bug) = ("osd.3 does not start: /dev/sdb cannot be read or written", "osd.3 does not start: a bug");
        let mut leave_out = |daemon, why: &'static str| disks.leave_out(&daemon, Error::msg(why)).is_ok();
        assert!(!leave_out(Daemon::Mon("a".to_owned()), why), "the others need it");
        assert!(!leave_out(Daemon::Osd(3), bug));
        assert!(leave_out(Daemon::Osd(3), why));
        let report = |done| disks.report(done).map_err(|e| e.to_string());
        assert_eq!(report(Ok(())), Err(format!("{why}; the upgrade continues without it")));
        assert_eq!(report(Err(Error::msg("stopped"))), Err(format!("stopped; {why}")));
    }
}
