//! Keeps `mon_host` in this host's `ceph.conf` up to date, so that its clients and daemons find the cluster when the
//! monitors that they first knew are gone.
//!
//! Each daemon has a thread for this, and a lock decides which one works.

#![allow(unsafe_code, reason = "flock has no safe interface")]

use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use types::conf::Conf;

use super::Cluster;
use crate::conf::addresses;
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::{launch, lock};

const INTERVAL: Duration = Duration::from_secs(30);

/// Starts the thread, on a host.
pub fn keep_updated(dir: &ClusterDir) {
    if !dir.is_host() {
        return;
    }
    let dir = dir.clone();
    let work = move || {
        let _lock = match wait_for_turn(&dir) {
            Ok(lock) => lock,
            Err(e) => return tracing::warn!("ceph.conf will not follow changes of the monitors: {e:#}"),
        };
        let mut session = None;
        loop {
            std::thread::sleep(INTERVAL);
            if let Err(e) = follow(&dir, &mut session) {
                tracing::debug!("cannot update mon_host: {e:#}");
            }
        }
    };
    if let Err(e) = std::thread::Builder::new().name("mon-host".to_owned()).spawn(work) {
        tracing::warn!("cannot start a thread: {e}");
    }
}

/// Takes the lock only if there is something to write. Whoever had it may have changed the monitors, so they are asked again.
fn follow(dir: &ClusterDir, session: &mut Option<Cluster>) -> Result<()> {
    if with_monitors(dir, &ask(dir, session)?)?.is_none() {
        return Ok(());
    }
    let _lock = lock::take(dir, "mon-host")?;
    write(dir, &ask(dir, session)?)
}

/// Waits until no other daemon of this host does the work.
fn wait_for_turn(dir: &ClusterDir) -> Result<File> {
    let path = dir.run().join("ceph-mon-host.lock");
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    // SAFETY: flock takes two numbers and touches no memory; the file is open.
    let result = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX) };
    if result != 0 {
        return Err(std::io::Error::last_os_error()).context("cannot take the lock");
    }
    Ok(file)
}

/// Writes the monitors' addresses to `ceph.conf` if they have changed. Names that stand for the same addresses are kept.
/// The caller has the lock of this host's files.
pub(crate) fn update(dir: &ClusterDir) -> Result<()> {
    write(dir, &ask(dir, &mut None)?)
}

/// The same with what the monitors of an open session say.
pub(super) fn update_from(dir: &ClusterDir, cluster: &mut Cluster) -> Result<()> {
    write(dir, &cluster.ask(&question())?)
}

fn question() -> Value {
    json!({"prefix": "config generate-minimal-conf"})
}

/// What the monitors say of themselves. A host without a working monitor keeps its session for the next time: by then, all addresses in
/// `ceph.conf` may be old ones, but a client that is connected learns the new ones.
fn ask(dir: &ClusterDir, session: &mut Option<Cluster>) -> Result<String> {
    // It may be dead, or have been removed.
    if dir.daemons()?.iter().any(|daemon| matches!(daemon, Daemon::Mon(_)))
        && let Ok(answer) = launch::ask_local_mon(dir, &question())
    {
        return Ok(answer);
    }
    if let Some(Ok(answer)) = session.as_mut().map(|cluster| cluster.ask(&question())) {
        return Ok(answer);
    }
    let mut cluster = Cluster::open(dir)?;
    let answer = cluster.ask(&question())?;
    *session = Some(cluster);
    Ok(answer)
}

fn write(dir: &ClusterDir, answer: &str) -> Result<()> {
    match with_monitors(dir, answer)? {
        Some(conf) => write_file(&dir.conf_file(), conf.text()),
        None => Ok(()),
    }
}

/// The configuration with the monitors' addresses in `answer`; `None` if it has them already.
fn with_monitors(dir: &ClusterDir, answer: &str) -> Result<Option<Conf>> {
    let answer = Conf::parse(answer)?;
    let new = answer.get("global", "mon_host").context("the monitors name no address")?;
    let mut conf = dir.conf()?;
    let sorted = |text: &str| {
        let mut all = addresses(text).unwrap_or_default();
        all.sort();
        all
    };
    let old = conf.get("global", "mon_host").unwrap_or_default();
    if sorted(new).is_empty() || sorted(new) == sorted(old) {
        return Ok(None);
    }
    conf.set("global", "mon_host", &new.replace(' ', ","));
    Ok(Some(conf))
}
