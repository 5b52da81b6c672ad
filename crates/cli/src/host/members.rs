//! `spirula host ls|drain|rm|stop`: the hosts of a cluster.
//!
//! A host is known by its record in the monitors' key-value store, `spirula/host/NAME`, by its bucket in the CRUSH map, and
//! by its monitor. Hosts that were set up in another way have only some of these.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow, bail};
use serde_json::{Value, json};

use super::turn::Turn;
use super::{Cluster, drain, init, mon_host, service, wait};
use crate::dir::{ClusterDir, Daemon};
use crate::{disk, interrupt, lock, process, tools};

/// The config-keys with what is known of each host.
const HOSTS: &str = "spirula/host/";

#[derive(Debug, Default)]
pub(super) struct Host {
    addr: String,
    /// Whether it has a monitor, and that is in the quorum.
    monitor: Option<bool>,
    osds: Vec<Osd>,
    has_bucket: bool,
}

#[derive(Debug)]
struct Osd {
    id: i64,
    is_up: bool,
    is_in: bool,
}

impl Host {
    fn ids(&self, which: impl Fn(&Osd) -> bool) -> Vec<i64> {
        self.osds.iter().filter(|osd| which(osd)).map(|osd| osd.id).collect()
    }
}

pub(super) fn names(osds: &[i64]) -> String {
    osds.iter().map(|id| format!("osd.{id}")).collect::<Vec<_>>().join(", ")
}

/// All hosts by name.
fn all(cluster: &mut Cluster) -> Result<BTreeMap<String, Host>> {
    let mut hosts: BTreeMap<String, Host> = BTreeMap::new();
    let records = cluster.json(json!({"prefix": "config-key dump", "key": HOSTS}))?;
    for (key, record) in records.as_object().into_iter().flatten() {
        let record: Value = serde_json::from_str(record.as_str().unwrap_or_default()).unwrap_or_default();
        let host = hosts.entry(key.trim_start_matches(HOSTS).to_owned()).or_default();
        host.addr = record["addr"].as_str().unwrap_or_default().to_owned();
    }
    let quorum = cluster.json(json!({"prefix": "quorum_status"}))?;
    let is_in = |name: &str| quorum["quorum_names"].as_array().is_some_and(|all| all.iter().any(|n| n == name));
    for mon in quorum["monmap"]["mons"].as_array().into_iter().flatten() {
        let name = mon["name"].as_str().unwrap_or_default();
        let host = hosts.entry(name.to_owned()).or_default();
        host.monitor = Some(is_in(name));
        if host.addr.is_empty() {
            let addr = mon["public_addr"].as_str().unwrap_or_default();
            host.addr = addr.rsplit_once(':').map_or(addr, |(ip, _)| ip).to_owned();
        }
    }
    let tree = cluster.json(json!({"prefix": "osd tree"}))?;
    let nodes: Vec<&Value> = tree["nodes"].as_array().into_iter().flatten().collect();
    for bucket in nodes.iter().filter(|node| node["type"] == "host") {
        let host = hosts.entry(bucket["name"].as_str().unwrap_or_default().to_owned()).or_default();
        host.has_bucket = true;
        let children = bucket["children"].as_array().into_iter().flatten().filter_map(Value::as_i64);
        for id in children.filter(|id| *id >= 0) {
            let node = nodes.iter().find(|node| node["id"] == id);
            let (is_up, is_in) = node.map_or((false, false), |osd| {
                (osd["status"] == "up", osd["reweight"].as_f64().is_some_and(|weight| weight > 0.0))
            });
            host.osds.push(Osd { id, is_up, is_in });
        }
        host.osds.sort_by_key(|osd| osd.id);
    }
    Ok(hosts)
}

fn find(cluster: &mut Cluster, name: &str) -> Result<Host> {
    let mut hosts = all(cluster)?;
    match hosts.remove(name) {
        Some(host) => Ok(host),
        None => bail!("no host {name}; there are {}", hosts.into_keys().collect::<Vec<_>>().join(", ")),
    }
}

/// Refuses to go on with a host that was renamed after it joined. Its new OSDs would be in another bucket than its old ones,
/// and two copies of an object could be on this host.
pub(crate) fn check_name(dir: &ClusterDir, cluster: &mut Cluster) -> Result<()> {
    let (name, id) = (tools::hostname(), init::host_id(dir)?);
    let records = cluster.json(json!({"prefix": "config-key dump", "key": HOSTS}))?;
    former_name(&records, &id, &name).map_or(Ok(()), |old| Err(renamed(&old, &name)))
}

/// The name under which the cluster knows the host with this ID, if it has another one now.
fn former_name(records: &Value, id: &str, name: &str) -> Option<String> {
    let mut all = records.as_object()?.iter().filter(|(_, record)| {
        let record: Value = serde_json::from_str(record.as_str().unwrap_or_default()).unwrap_or_default();
        record["id"] == id
    });
    let is_known = all.clone().any(|(key, _)| key.strip_prefix(HOSTS) == Some(name));
    all.next().filter(|_| !is_known)?.0.strip_prefix(HOSTS).map(str::to_owned)
}

pub(super) fn renamed(old: &str, new: &str) -> anyhow::Error {
    anyhow!(
        "the cluster knows this host as {old}, but it is called {new} now: give it its name back (`hostnamectl hostname \
         {old}`), then run the same command again; nothing was changed"
    )
}

pub(super) fn ls(dir: &ClusterDir, as_json: bool) -> Result<()> {
    let hosts = all(&mut Cluster::open(dir)?)?;
    if as_json {
        let osd = |osd: &Osd| json!({"id": osd.id, "up": osd.is_up, "in": osd.is_in});
        let list: Vec<Value> = hosts
            .iter()
            .map(|(name, host)| {
                let osds: Vec<Value> = host.osds.iter().map(osd).collect();
                json!({"name": name, "addr": host.addr, "monitor": host.monitor.is_some(),
                    "in_quorum": host.monitor == Some(true), "osds": osds})
            })
            .collect();
        say!("{}", Value::from(list));
        return Ok(());
    }
    say!("{:<20} {:<24} {:<14} OSDS", "HOST", "ADDRESS", "MONITOR");
    for (name, host) in &hosts {
        let monitor = match host.monitor {
            Some(true) => "in quorum",
            Some(false) => "out of quorum",
            None => "-",
        };
        let osds = host.osds.iter().map(|osd| match (osd.is_up, osd.is_in) {
            (true, true) => osd.id.to_string(),
            (true, false) => format!("{} (out)", osd.id),
            (false, _) => format!("{} (down)", osd.id),
        });
        let osds: Vec<String> = osds.collect();
        let osds = if osds.is_empty() { "-".to_owned() } else { osds.join(", ") };
        say!("{name:<20} {:<24} {monitor:<14} {osds}", host.addr);
    }
    Ok(())
}

pub(super) fn drain(dir: &ClusterDir, name: &str) -> Result<()> {
    interrupt::catch();
    let mut cluster = Cluster::open(dir)?;
    let host = find(&mut cluster, name)?;
    let osds = osds_on(&mut cluster, name, &host)?;
    if osds.is_empty() {
        say!("{name} has no OSDs");
        return Ok(());
    }
    drain::run(&mut cluster, &osds)?;
    say!("{name} is drained: no data depends on {}; `spirula host rm {name}` removes it", names(&osds));
    Ok(())
}

pub(super) fn rm(dir: &ClusterDir, name: &str, force: bool) -> Result<()> {
    let mut cluster = Cluster::open(dir)?;
    let host = find(&mut cluster, name)?;
    let is_this = tools::hostname() == name;
    let up = host.ids(|osd| osd.is_up);
    if !force {
        check_unneeded(&mut cluster, name, &host)?;
    }
    // Even with --force: without a quorum, nothing could undo it.
    if let Some(why) = mon_needed(&mut cluster, name)? {
        bail!("{name} still has a monitor that is needed: {why}; nothing was changed");
    }
    if !is_this && !up.is_empty() {
        bail!("{} still run: first stop the host, with `spirula host stop` on {name}; nothing was changed", names(&up));
    }
    let _lock = lock::take(dir, "host-rm")?;
    if is_this {
        let osds = removable(dir, &mut cluster, name, &host)?;
        osds.iter().try_for_each(|osd| service::remove(dir, osd))?;
    }
    for osd in host.ids(|_| true) {
        purge(&mut cluster, osd, force)?;
    }
    if host.has_bucket {
        cluster.ask(&json!({"prefix": "osd crush rm", "name": name}))?;
    }
    cluster.ask(&json!({"prefix": "config-key rm", "key": format!("spirula/host/{name}")}))?;
    if host.monitor.is_some() {
        cluster.ask(&json!({"prefix": "mon rm", "name": name}))?;
        if is_this {
            service::remove(dir, &Daemon::Mon(name.to_owned()))?;
        }
    }
    say!("removed host {name}; delete its /etc/ceph/ceph.conf and its daemons' data before it joins again");
    Ok(())
}

/// This host's OSDs. Nobody has checked those whose data the cluster needs, but that are below another host in the CRUSH map,
/// as with `crush_location = root=ssd host=host1-ssd`.
fn removable(dir: &ClusterDir, cluster: &mut Cluster, name: &str, host: &Host) -> Result<Vec<Daemon>> {
    let osds: Vec<Daemon> = dir.daemons()?.into_iter().filter(|daemon| matches!(daemon, Daemon::Osd(_))).collect();
    let known = cluster.json(json!({"prefix": "osd ls"}))?;
    let known: Vec<i64> = known.as_array().into_iter().flatten().filter_map(Value::as_i64).collect();
    for id in elsewhere(&osds, &host.ids(|_| true), &known) {
        if disk::other_host(dir, cluster, id)?.is_none() {
            bail!(
                "osd.{id} is on this host, but not below {name} in the CRUSH map: remove it first, with `spirula disk rm \
                 osd.{id}`; nothing was changed"
            );
        }
    }
    Ok(osds)
}

fn elsewhere(osds: &[Daemon], in_bucket: &[i64], known: &[i64]) -> Vec<i32> {
    let ids = osds.iter().filter_map(Daemon::osd_id);
    ids.filter(|id| known.contains(&(*id).into()) && !in_bucket.contains(&(*id).into())).collect()
}

/// Removes a stopped OSD from the maps, with its key. Unless forced, the manager checks once more that nothing is lost.
pub(crate) fn purge(cluster: &mut Cluster, osd: i64, force: bool) -> Result<()> {
    cluster.ask(&json!({"prefix": "osd down", "ids": [osd.to_string()]}))?;
    cluster.ask(&json!({"prefix": "osd purge", "id": osd.to_string(), "force": force})).map(drop)
}

/// Refuses to remove a host on which data depends.
fn check_unneeded(cluster: &mut Cluster, name: &str, host: &Host) -> Result<()> {
    let osds = osds_on(cluster, name, host)?;
    if let Some(why) = wait::unsafe_to_destroy(cluster, &osds)? {
        bail!(
            "{name} still has data that would be lost: {why}; move it away with `spirula host drain {name}`, or wait for the \
             recovery; nothing was changed"
        );
    }
    Ok(())
}

/// The OSDs in a host's bucket, and those that last ran on it but are in another one, such as `host1-ssd`.
fn osds_on(cluster: &mut Cluster, name: &str, host: &Host) -> Result<Vec<i64>> {
    let metadata = cluster.json(json!({"prefix": "osd metadata"}))?;
    let there = metadata.as_array().into_iter().flatten().filter(|osd| osd["hostname"] == name);
    let mut osds: Vec<i64> = there.filter_map(|osd| osd["id"].as_i64()).chain(host.ids(|_| true)).collect();
    osds.sort_unstable();
    osds.dedup();
    Ok(osds)
}

/// Why the cluster cannot do without a monitor; `None` if it can.
pub(super) fn mon_needed(cluster: &mut Cluster, name: &str) -> Result<Option<String>> {
    match cluster.ask(&json!({"prefix": "mon ok-to-rm", "id": name})) {
        Ok(_) => Ok(None),
        Err(error) if error.is::<super::cluster::Refused>() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

pub(super) fn stop(dir: &ClusterDir, force: bool) -> Result<()> {
    interrupt::catch();
    let _lock = lock::take(dir, "host-stop")?;
    let daemons = dir.daemons()?;
    if force {
        // OSDs first: they tell the monitors that they leave.
        daemons.iter().rev().try_for_each(|daemon| service::stop(dir, daemon))?;
    } else {
        // Without a quorum, the cluster does not answer. That is so if all hosts are being stopped.
        let refused = |why: String| anyhow!("{why}; nothing was stopped; --force stops the host nevertheless");
        let turn = Turn::take(dir).map_err(|error| refused(format!("{error:#}")))?;
        let why = objection_to_stop(dir, &daemons).unwrap_or_else(|error| Some(format!("{error:#}")));
        why.map_or(Ok(()), |why| Err(refused(why)))?;
        stop_unneeded(dir, &daemons, &turn)?;
    }
    say!("stopped {} daemons; `spirula host start` starts them again", daemons.len());
    Ok(())
}

/// Stops daemons, and starts them again if the cluster cannot do without them after all.
fn stop_unneeded(dir: &ClusterDir, daemons: &[Daemon], turn: &Turn<'_>) -> Result<()> {
    let running: Vec<&Daemon> = daemons.iter().filter(|daemon| process::pid(dir, daemon).is_some()).collect();
    let why = match stop_and_check(dir, daemons, &running, turn) {
        Ok(None) => return Ok(()),
        _ if interrupt::is_interrupted() => {
            bail!("interrupted; `spirula host start` starts the daemons that were stopped")
        }
        Ok(Some(why)) => why,
        Err(error) => format!("{error:#}"),
    };
    let failed = running.iter().filter_map(|daemon| service::start(dir, daemon).err());
    let failed: String = failed.map(|error| format!("; {error:#}")).collect();
    bail!(
        "this host cannot be stopped now: {why}; its daemons were started again{failed}; --force stops the host \
         nevertheless"
    );
}

/// Stops daemons, and returns why they are needed: others may have failed since the cluster was asked.
fn stop_and_check(
    dir: &ClusterDir,
    daemons: &[Daemon],
    running: &[&Daemon],
    turn: &Turn<'_>,
) -> Result<Option<String>> {
    let mut cluster = Cluster::open(dir)?;
    // The turn is released at another monitor, which `ceph.conf` may not name yet. If this fails, the turn expires.
    let _ = mon_host::update_from(dir, &mut cluster);
    let (mut ids, mut pgs) = (Vec::new(), BTreeSet::new());
    for id in running.iter().filter_map(|daemon| daemon.osd_id()) {
        pgs.extend(wait::pgs_on(&mut cluster, id.into())?);
        ids.push(id.to_string());
    }
    let (mons, osds): (Vec<&Daemon>, Vec<&Daemon>) = daemons.iter().partition(|d| matches!(d, Daemon::Mon(_)));
    // OSDs first: they tell the monitors that they leave.
    osds.iter().try_for_each(|osd| turn.renew().and_then(|()| service::stop(dir, osd)))?;
    if !ids.is_empty() {
        cluster.ask(&json!({"prefix": "osd down", "ids": ids}))?;
        if let Some(why) = wait::inactive_without(&mut cluster, &pgs)? {
            return Ok(Some(why));
        }
    }
    for mon in mons {
        service::stop(dir, mon)?;
        if let Daemon::Mon(name) = mon
            && let Some(why) = wait::no_quorum_without(&mut cluster, name)?
        {
            return Ok(Some(why));
        }
    }
    Ok(None)
}

fn objection_to_stop(dir: &ClusterDir, daemons: &[Daemon]) -> Result<Option<String>> {
    let mut cluster = Cluster::open(dir)?;
    let osds: Vec<i64> = daemons.iter().filter_map(Daemon::osd_id).map(i64::from).collect();
    if let Some(why) = wait::unsafe_to_stop(&mut cluster, &osds)? {
        return Ok(Some(why));
    }
    let mons: Vec<&str> =
        daemons.iter().filter_map(|d| if let Daemon::Mon(id) = d { Some(id.as_str()) } else { None }).collect();
    if mons.is_empty() {
        return Ok(None);
    }
    match cluster.ask(&json!({"prefix": "mon ok-to-stop", "ids": mons})) {
        Ok(_) => Ok(None),
        Err(error) if error.is::<super::cluster::Refused>() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_osds_that_were_checked_are_removed_with_their_host() {
        let osds = [Daemon::Osd(1), Daemon::Osd(2), Daemon::Osd(3)];
        // The cluster has lost the third one already.
        assert_eq!(elsewhere(&osds, &[1], &[0, 1, 2]), [2]);
    }

    #[test]
    fn a_host_that_was_renamed_is_told_its_former_name() {
        let record = |id: &str| json!({"id": id, "addr": "10.0.0.1"}).to_string();
        let records = json!({"spirula/host/h1": record("one"), "spirula/host/h2": record("two")});
        let former = |id, name| former_name(&records, id, name);
        assert_eq!(former("one", "h1"), None);
        assert_eq!(former("one", "new").as_deref(), Some("h1"));
        assert_eq!(former("three", "h3"), None);
    }
}
