//! Adds and removes monitors of a running cluster: `add-mon` and `rm-mon`.
//!
//! The monitor map is authoritative; `ceph.conf` is updated after it, for clients that connect later.

use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::conf::{self, Conf};
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::{asok, keyrings, launch, lock, ports, process};

/// Adds a monitor, and returns its name.
///
/// # Errors
/// If all reserved ports are in use, the other monitors reject it, or it does not start.
pub fn add(path: &Path) -> Result<String> {
    let dir = ClusterDir::open(path)?;
    if dir.is_host() {
        bail!("a host has one monitor at most, which it gets with `spirula host join`");
    }
    let _lock = lock::take(&dir, "add-mon")?;
    let here = dir.daemons()?;
    let mut conf = dir.conf()?;
    let base = base_port(&dir, &conf)?;
    let free = |n: &u16| !here.contains(&Daemon::Mon(ports::mon_name(*n)));
    let Some(n) = (0..ports::MONS_RESERVED).find(free) else {
        bail!("the cluster already has {} monitors, the maximum on one machine", ports::MONS_RESERVED)
    };
    let (name, port) = (ports::mon_name(n), ports::mon_port(base, n));
    let (daemon, addr) = (Daemon::Mon(name.clone()), ports::mon_addr(port));
    ask(&dir, &json!({"prefix": "mon add", "name": name, "addr": addr.to_string()}))?;
    conf.set(&daemon.to_string(), "mon_addr", &addr.to_string());
    let host = conf.get("global", "mon_host").unwrap_or_default();
    let known = conf::addresses(host).is_ok_and(|all| all.contains(&addr));
    if !known {
        let own = ports::mon_host(port, types::conf::names_v1(host));
        let host = if host.is_empty() { own } else { format!("{host},{own}") };
        conf.set("global", "mon_host", &host);
    }
    write_file(&dir.conf_file(), conf.text())?;
    dir.make_data(&daemon)?;
    if keyrings::uses_keys(&conf) {
        keyrings::make_for_mon(&dir, &daemon)?;
    }
    launch::start_all(&dir, &[&daemon])?;
    Ok(name)
}

/// Removes a monitor from the map, stops it, and deletes its data.
///
/// # Errors
/// If there is no such monitor, or the other monitors do not allow it.
pub fn rm(path: &Path, name: &str) -> Result<()> {
    let dir = ClusterDir::open(path)?;
    let daemon: Daemon = name.parse()?;
    let Daemon::Mon(id) = &daemon else { bail!("{daemon} is not a monitor") };
    dir.find(&daemon)?;
    let _lock = lock::take(&dir, "rm-mon")?;
    ask(&dir, &json!({"prefix": "mon ok-to-rm", "id": id}))?;
    ask(&dir, &json!({"prefix": "mon rm", "name": id}))?;
    process::end(&dir, &daemon, libc::SIGTERM, crate::STOP_TIMEOUT)?;
    let mut conf = dir.conf()?;
    let own = conf.get(name, "mon_addr").and_then(|text| conf::addresses(text).ok()).unwrap_or_default();
    let mut host = conf.get("global", "mon_host").unwrap_or_default().to_owned();
    for sock in own.iter().filter_map(|addr| addr.sock) {
        host = types::conf::without(&host, &sock.ip().to_string(), sock.port());
    }
    if conf.get("global", "mon_host").is_some_and(|old| old != host) {
        conf.set("global", "mon_host", &host);
    }
    conf.remove(name, "mon_addr");
    write_file(&dir.conf_file(), conf.text())?;
    let data = dir.data(&daemon);
    let removed = std::fs::remove_dir_all(&data).and_then(|()| store::durable::sync_parent(&data));
    removed.with_context(|| format!("cannot remove {}", data.display()))?;
    let _ = std::fs::remove_file(dir.pid_file(&daemon));
    say!("removed {daemon}");
    Ok(())
}

/// The cluster's first port.
fn base_port(dir: &ClusterDir, conf: &Conf) -> Result<u16> {
    let port = conf.get("spirula", "port").and_then(|port| port.parse().ok());
    port.with_context(|| {
        format!(
            "{} has no [spirula] port: the cluster was created by a version that supports only one monitor",
            dir.conf_file().display()
        )
    })
}

fn ask(dir: &ClusterDir, command: &serde_json::Value) -> Result<()> {
    let answer = launch::ask_mon(dir, command)?;
    match asok::refusal(&answer) {
        Some(why) => bail!("the monitors do not allow it: {why}"),
        None => Ok(()),
    }
}
