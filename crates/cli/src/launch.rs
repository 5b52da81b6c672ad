//! Starts a cluster's daemons, and waits until the cluster is ready.
//!
//! If a daemon does not start, the others start nevertheless, and the caller learns which one failed and why.

use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::dir::{ClusterDir, Daemon};
use crate::{asok, host, interrupt, keyrings, osd_folder, process};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a cluster that lacks OSDs, and may therefore never become healthy.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

/// A daemon that did not start, and why.
#[derive(Debug)]
pub struct Failed {
    pub name: Daemon,
    pub why: anyhow::Error,
}

/// A time limit for several waits together.
struct Deadline(Instant);

impl Deadline {
    fn after(timeout: Duration) -> Self {
        Self(Instant::now() + timeout)
    }

    /// The time that remains, but at least enough for one check.
    fn remaining(&self) -> Duration {
        self.0.saturating_duration_since(Instant::now()).max(Duration::from_secs(1))
    }
}

/// Returns the daemons that are stopped, and those in a state that prevents a start. Waits for daemons that were killed
/// and are still ending, and for those that an interrupted `up` started.
///
/// # Errors
/// If the user interrupts.
pub fn stopped<'a>(dir: &ClusterDir, daemons: &'a [Daemon]) -> Result<(Vec<&'a Daemon>, Vec<Failed>)> {
    let deadline = Deadline::after(START_TIMEOUT);
    let (mut stopped, mut failed) = (Vec::new(), Vec::new());
    for daemon in daemons {
        let settled = process::wait_dead(dir, daemon, deadline.remaining())
            .and_then(|()| process::wait_answering(dir, daemon, deadline.remaining()));
        interrupt::check()?;
        match settled {
            Err(why) => failed.push(Failed { name: daemon.clone(), why }),
            Ok(()) if process::pid(dir, daemon).is_none() => stopped.push(daemon),
            Ok(()) => {}
        }
    }
    Ok((stopped, failed))
}

/// Starts daemons.
///
/// # Errors
/// Why the first of them did not start.
pub fn start_all(dir: &ClusterDir, daemons: &[&Daemon]) -> Result<()> {
    match try_start_all(dir, daemons)?.into_iter().next() {
        Some(failed) => Err(failed.why),
        None => Ok(()),
    }
}

/// Starts monitors, then all OSDs at the same time. Returns those that did not start.
///
/// # Errors
/// If too few monitors are running for the OSDs to start, or the user interrupts.
pub fn try_start_all(dir: &ClusterDir, daemons: &[&Daemon]) -> Result<Vec<Failed>> {
    sync_for_next_start(dir);
    let (mons, osds): (Vec<&Daemon>, Vec<&Daemon>) = daemons.iter().partition(|d| matches!(d, Daemon::Mon(_)));
    if keyrings::uses_keys(&dir.conf()?) {
        mons.iter().try_for_each(|mon| keyrings::make_for_mon(dir, mon))?;
    }
    let mut failed = start_in_parallel(dir, &mons)?;
    let all_mons: Vec<Daemon> = dir.daemons()?.into_iter().filter(|d| matches!(d, Daemon::Mon(_))).collect();
    let running = all_mons.iter().filter(|d| process::pid(dir, d).is_some()).count();
    if running * 2 <= all_mons.len() {
        let why: Vec<String> = failed.iter().map(|f| format!("{:#}", f.why)).collect();
        match (all_mons.len(), why.is_empty()) {
            (_, true) => bail!("too few monitors are running: start them with `spirula up --dir {dir}`"),
            (1, false) => bail!("{}", why.join("; ")),
            (n, false) => bail!("only {running} of {n} monitors are running, which is no quorum: {}", why.join("; ")),
        }
    }
    let mut registered = Vec::new();
    for osd in osds {
        match register(dir, osd).with_context(|| format!("{osd} does not start")) {
            Ok(()) => registered.push(osd),
            Err(why) => failed.push(Failed { name: osd.clone(), why }),
        }
        interrupt::check()?;
    }
    failed.extend(start_in_parallel(dir, &registered)?);
    Ok(failed)
}

/// Syncs this program and the cluster's folder, which may just have been copied. Daemons sync their own folders.
pub(crate) fn sync_for_next_start(dir: &ClusterDir) {
    let folder = || match dir.is_host() {
        true => Ok(()),
        false => store::durable::sync_folder(dir.root()).with_context(|| format!("cannot sync {dir}")),
    };
    if let Err(e) = host::service::sync_program().and_then(|()| folder()) {
        complain!("spirula: {e:#}");
    }
}

pub(crate) fn start_in_parallel(dir: &ClusterDir, daemons: &[&Daemon]) -> Result<Vec<Failed>> {
    let mut children: Vec<(&Daemon, Result<Child>)> = Vec::new();
    for daemon in daemons {
        interrupt::check()?;
        children.push((daemon, process::spawn(dir, daemon)));
    }
    let deadline = Deadline::after(START_TIMEOUT);
    let mut failed = Vec::new();
    for (daemon, child) in children {
        let ready = child.and_then(|mut child| process::wait_ready(dir, daemon, &mut child, deadline.remaining()));
        interrupt::check()?;
        failed.extend(ready.err().map(|why| Failed { name: daemon.clone(), why }));
    }
    Ok(failed)
}

/// Registers an OSD's ID and UUID with the monitors, if that has not been done yet, and gets its key.
pub(crate) fn register(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let Daemon::Osd(id) = daemon else { return Ok(()) };
    let uuid = osd_folder::uuid(dir, *id)?.to_string();
    let answer = ask_mon(dir, &json!({"prefix": "osd new", "uuid": uuid, "id": id.to_string()}))?;
    if let Some(why) = asok::refusal(&answer) {
        bail!("the monitors do not accept it: {why}");
    }
    if keyrings::uses_keys(&dir.conf()?) {
        keyrings::make_for_osd(dir, *id)?;
    }
    Ok(())
}

/// Sends a command to the monitors. On a host, which may have none, it goes over the network.
///
/// # Errors
/// If none answers.
pub fn ask_mon(dir: &ClusterDir, command: &serde_json::Value) -> Result<String> {
    if dir.is_host() { host::ask_text(dir, command) } else { ask_local_mon(dir, command) }
}

/// Sends a command to the first monitor of this machine that answers.
///
/// # Errors
/// If none does.
pub fn ask_local_mon(dir: &ClusterDir, command: &serde_json::Value) -> Result<String> {
    let mons = dir.daemons()?.into_iter().filter(|d| matches!(d, Daemon::Mon(_)));
    let mut last = anyhow::anyhow!("{dir} has no monitor");
    for mon in mons {
        match asok::ask(&dir.socket(&mon), command, START_TIMEOUT) {
            Ok(answer) => return Ok(answer),
            Err(e) => last = e,
        }
    }
    Err(last)
}

/// The cluster's health, from a monitor.
struct Health {
    /// `HEALTH_OK`, or `unknown`.
    status: String,
    codes: Vec<String>,
    present: Present,
}

impl Health {
    fn ask(dir: &ClusterDir) -> Result<Self> {
        let text = ask_mon(dir, &json!({"prefix": "health", "format": "json"}))?;
        let answer: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let status = answer["status"].as_str().unwrap_or("unknown").to_owned();
        let codes = answer["checks"].as_object().into_iter().flat_map(|checks| checks.keys().cloned()).collect();
        Ok(Self { status, codes, present: Present::count(dir)? })
    }
}

/// Waits until the cluster is HEALTH_OK, or has only warnings that waiting does not clear. If OSDs are missing, it
/// waits only a moment for the others.
///
/// # Errors
/// If it takes too long, or no monitor answers.
pub fn wait_healthy(dir: &ClusterDir) -> Result<String> {
    let start = Instant::now();
    loop {
        let Health { status, codes, present } = Health::ask(dir)?;
        let settled = !codes.iter().any(|code| is_temporary(code)) || !present.all && start.elapsed() > SETTLE_TIMEOUT;
        if status != "unknown" && settled && present.osds_are_up {
            let codes = codes.join(", ");
            return Ok(if codes.is_empty() { status } else { format!("{status} ({codes})") });
        }
        interrupt::check()?;
        if start.elapsed() > HEALTH_TIMEOUT {
            bail!(
                "still {status} after {} s: `spirula explain --dir {dir}` says why; the daemons keep running",
                HEALTH_TIMEOUT.as_secs()
            );
        }
        std::thread::sleep(POLL);
    }
}

/// Waits until all daemons are up and all objects have all their copies, so that the next daemon can be restarted.
///
/// # Errors
/// If that takes longer than `timeout`, no monitor answers for a minute, or the user interrupts.
pub(crate) fn wait_clean(dir: &ClusterDir, timeout: Option<Duration>) -> Result<()> {
    /// For so long nothing may be wrong, because OSDs report the states of their PGs with a delay.
    const STABLE: Duration = Duration::from_secs(3);
    let start = Instant::now();
    let (mut answered, mut clean_since, mut is_told) = (start, None, false);
    loop {
        let now = Instant::now();
        let wrong = match Health::ask(dir) {
            Err(why) if now > answered + HEALTH_TIMEOUT => return Err(why),
            Err(_) => "no monitor answers".to_owned(),
            Ok(Health { codes, present, .. }) => {
                answered = now;
                let wrong: Vec<String> = codes.into_iter().filter(|code| lacks_redundancy(code)).collect();
                if wrong.is_empty() && !present.osds_are_up { "OSDs are starting".to_owned() } else { wrong.join(", ") }
            }
        };
        clean_since = if wrong.is_empty() { clean_since.or(Some(now)) } else { None };
        if clean_since.is_some_and(|since| now >= since + STABLE) {
            return Ok(());
        }
        interrupt::check()?;
        if timeout.is_some_and(|timeout| now > start + timeout) {
            bail!("the cluster is not clean: {wrong}; `spirula explain --dir {dir}` says what helps");
        }
        if !is_told && now > start + Duration::from_secs(10) {
            say!("waiting until the cluster is clean: {wrong}");
            is_told = true;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Whether a health check means that a further daemon must not stop.
fn lacks_redundancy(code: &str) -> bool {
    matches!(code, "PG_AVAILABILITY" | "PG_DEGRADED" | "OBJECT_UNFOUND" | "OBJECT_MISPLACED") || code.ends_with("_DOWN")
}

/// Whether a health check clears by itself while daemons start and PGs recover. Overdue scrubs can take days.
fn is_temporary(code: &str) -> bool {
    lacks_redundancy(code) || code == "SLOW_OPS"
}

/// Which daemons are running.
struct Present {
    /// All daemons of this folder are running, and the OSD map has no others.
    all: bool,
    /// All running OSDs are up in the map. A cluster without pools is healthy even before that.
    osds_are_up: bool,
}

impl Present {
    fn count(dir: &ClusterDir) -> Result<Self> {
        let text = ask_mon(dir, &json!({"prefix": "osd stat", "format": "json"}))?;
        let stat: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let number = |key: &str| stat[key].as_u64();
        let daemons = dir.daemons()?;
        let running: Vec<&Daemon> = daemons.iter().filter(|d| process::pid(dir, d).is_some()).collect();
        let osds = running.iter().filter(|d| matches!(d, Daemon::Osd(_))).count() as u64;
        Ok(Self {
            all: running.len() == daemons.len() && number("num_osds").is_some_and(|known| known <= osds),
            osds_are_up: number("num_up_osds").is_some_and(|up| up >= osds),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_that_stay_are_not_waited_for() {
        assert!(["PG_DEGRADED", "OSD_HOST_DOWN", "MGR_DOWN"].iter().all(|c| is_temporary(c)));
        assert!(
            !["POOL_APP_NOT_ENABLED", "TOO_FEW_OSDS", "OSDMAP_FLAGS", "OSD_NEARFULL"].iter().any(|c| is_temporary(c))
        );
        assert!(!["PG_NOT_SCRUBBED", "PG_NOT_DEEP_SCRUBBED", "PG_DAMAGED"].iter().any(|c| is_temporary(c)));
    }
}
