//! `spirula host init`: the first host of a cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use auth::caps::Network;
use serde_json::json;
use types::EntityAddr;

use super::{Cluster, Root, join, service};
use crate::addresses;
use crate::conf::Conf;
use crate::create::{FOUNDERS, random_uuid};
use crate::dir::{ClusterDir, Daemon, write_file, write_secret};
use crate::keyrings::{self, AUTH_OPTIONS};
use crate::{interrupt, lock, tools};

/// Where clients look for monitors.
pub(super) const MON_PORT: u16 = 3300;

pub(super) fn run(root: &Root, addr: &str, cluster_network: Option<&str>) -> Result<()> {
    let dir = root.files()?;
    service::check_program(&dir)?;
    let name = host_name()?;
    let addr = local_address(addr).context("--addr")?;
    if let Some(network) = cluster_network.filter(|text| !Network::parse(text).is_valid()) {
        bail!("--cluster-network {network}: use a form like 10.1.0.0/24");
    }
    interrupt::catch();
    let _lock = lock::take(&dir, "host-init")?;
    let mon = Daemon::Mon(name.clone());
    if dir.holds_cluster() {
        check_same(&dir, &mon, addr)?;
    } else {
        refuse_other_cluster(&dir)?;
        write_all(&dir, &mon, addr, cluster_network)?;
    }
    service::install(&dir)?;
    service::start(&dir, &mon)?;
    let mut cluster = Cluster::open(&dir)?;
    let id = host_id(&dir)?;
    let record = json!({"id": id, "addr": addr.to_string(), "mon": true}).to_string();
    cluster.ask(&json!({"prefix": "config-key set", "key": format!("spirula/host/{name}"), "val": record}))?;
    let token = join::new_token(&mut cluster, 3600)?;
    say!("this host, {name}, has the first monitor of cluster {}", fsid(&dir)?);
    say!("  spirula disk ls                              # which disks are free, then: spirula disk add /dev/…");
    say!("  ceph -s                                      # or: spirula ceph -s");
    say!("on another host, within an hour (`spirula host token` prints a new token for each further one):");
    say!("  echo {token} | spirula host join {addr} --token -");
    Ok(())
}

pub(super) fn fsid(dir: &ClusterDir) -> Result<String> {
    Ok(dir.conf()?.get("global", "fsid").unwrap_or_default().to_owned())
}

/// The name of this host, its monitor, and its bucket in the CRUSH map.
pub(super) fn host_name() -> Result<String> {
    let name = tools::hostname();
    if name == "localhost" || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        bail!("this host is called '{name}': give it a name of its own first (`hostnamectl hostname NAME`)");
    }
    Ok(name)
}

/// An address that this host has, given as such or by name.
pub(super) fn local_address(text: &str) -> Result<IpAddr> {
    let addr = addresses::resolve(text).with_context(|| text.to_owned())?;
    let local = addresses::local_addresses();
    if !local.contains(&addr) {
        let known: Vec<String> = local.iter().map(ToString::to_string).collect();
        bail!("this host does not have the address {addr}; it has {}", known.join(", "));
    }
    Ok(addr)
}

/// A random number that tells this host from another one of the same name. With it and the token, anybody could get the
/// keys that this host gets, so other users cannot read it.
pub(super) fn host_id(dir: &ClusterDir) -> Result<String> {
    let path = dir.state_file("host-id");
    if let Ok(id) = std::fs::read_to_string(&path)
        && !id.trim().is_empty()
    {
        return Ok(id.trim().to_owned());
    }
    let id = random_uuid()?.to_string();
    write_secret(&path, &format!("{id}\n"))?;
    Ok(id)
}

/// The file that says that the other files are from a command that was interrupted.
fn unfinished(dir: &ClusterDir) -> PathBuf {
    dir.state_file("unfinished")
}

/// Refuses to overwrite the files of another cluster.
pub(super) fn refuse_other_cluster(dir: &ClusterDir) -> Result<()> {
    // Stores are made only after `finish`.
    if unfinished(dir).exists() && !dir.daemons()?.iter().any(|daemon| dir.may_have_store(daemon)) {
        return Ok(());
    }
    let conf = dir.conf_file();
    if conf.exists() {
        bail!(
            "{} is that of another cluster: nothing was changed; move it away if this host has left it",
            conf.display()
        );
    }
    if let Some(daemon) = dir.daemons()?.first() {
        bail!(
            "{} contains the data of a {daemon}: nothing was changed; move it away first",
            dir.data(daemon).display()
        );
    }
    Ok(())
}

/// Marks the files that are written from now on as our own. Keeps an earlier cluster's key, which may be its only copy.
pub(super) fn begin(dir: &ClusterDir) -> Result<()> {
    let keyring = dir.keyring_file();
    if keyring.exists() && !unfinished(dir).exists() {
        let mut names = (1..u32::MAX).map(|n| keyring.with_added_extension(format!("old{n}")));
        let kept = names.find(|name| !name.exists()).expect("a folder has fewer files");
        store::durable::rename(&keyring, &kept).with_context(|| format!("cannot move {}", keyring.display()))?;
        say!("the keyring of an earlier cluster is now {}", kept.display());
    }
    write_file(&unfinished(dir), "")
}

/// From now on, this host is part of a cluster.
pub(super) fn finish(dir: &ClusterDir) -> Result<()> {
    dir.write_layout()?;
    let _ = std::fs::remove_file(unfinished(dir));
    Ok(())
}

/// `mon_addr` as all hosts have it: old kernels find messenger v1 at the same port.
pub(super) fn mon_addr(addr: IpAddr) -> String {
    EntityAddr::msgr2(SocketAddr::new(addr, MON_PORT), 0).with_legacy().in_brackets()
}

fn write_all(dir: &ClusterDir, mon: &Daemon, addr: IpAddr, cluster_network: Option<&str>) -> Result<()> {
    let keys = keyrings::first_keys()?;
    begin(dir)?;
    let data = dir.make_data(mon)?;
    keyrings::write(&dir.daemon_keyring(mon), &keys)?;
    let Daemon::Mon(name) = mon else { bail!("{mon} is not a monitor") };
    write_file(&data.join(FOUNDERS), &format!("{name}\n"))?;
    let folder = dir.conf_file();
    let folder = folder.parent().context("a file has a folder")?;
    store::durable::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    keyrings::write_for_clients(dir, &keys)?;
    let mut conf = Conf::default();
    conf.set("global", "fsid", &random_uuid()?.to_string());
    conf.set("global", "mon_host", &mon_addr(addr));
    if let Some(network) = addresses::network_of(addr) {
        conf.set("global", "public_network", &network);
    }
    if let Some(network) = cluster_network {
        conf.set("global", "cluster_network", network);
    }
    AUTH_OPTIONS.iter().for_each(|option| conf.set("global", option, "cephx"));
    conf.set("global", "auth_allow_insecure_global_id_reclaim", "false");
    conf.set(&mon.to_string(), "mon_addr", &mon_addr(addr));
    add_paths(dir, &mut conf);
    write_file(&dir.conf_file(), conf.text())?;
    finish(dir)
}

/// With `--root`, Ceph's tools do not find the files by themselves.
pub(super) fn add_paths(dir: &ClusterDir, conf: &mut Conf) {
    if dir.root() != std::path::Path::new("/") {
        conf.set("client", "keyring", &dir.keyring_file().display().to_string());
        conf.set("global", "run_dir", &dir.run().display().to_string());
    }
}

/// The refusal of a host that is part of another cluster. Often somebody has run `host init` on each host.
pub(super) fn member_of_another(dir: &ClusterDir) -> Result<anyhow::Error> {
    let (name, daemons) = (tools::hostname(), dir.daemons()?);
    let way_out = match &daemons[..] {
        [mon @ Daemon::Mon(_)] => format!(
            "if nobody uses that, run `spirula host stop --force`, delete {} and {}, then run the same command again",
            dir.conf_file().display(),
            dir.data(mon).display()
        ),
        _ => format!("it can leave that with `spirula host drain {name}` and `spirula host rm {name}`"),
    };
    Ok(anyhow!("this host is already part of cluster {}; nothing was changed; {way_out}", fsid(dir)?))
}

/// An existing cluster is only continued with, not changed.
fn check_same(dir: &ClusterDir, mon: &Daemon, addr: IpAddr) -> Result<()> {
    let conf = dir.conf()?;
    let own = conf.get(&mon.to_string(), "mon_addr").map(crate::conf::addresses).transpose()?.unwrap_or_default();
    if !own.iter().any(|own| own.sock.is_some_and(|sock| sock.ip() == addr)) {
        return Err(member_of_another(dir)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_host_that_began_a_cluster_of_its_own_is_told_how_to_leave_it() {
        let root = std::env::temp_dir().join(format!("spirula-host-member-{}", std::process::id()));
        let dir = ClusterDir::host(&root).expect("a path");
        std::fs::create_dir_all(root.join("etc/ceph")).expect("a temporary folder");
        std::fs::write(dir.conf_file(), "fsid = f\n").expect("there is space");
        let told = |daemon| {
            dir.make_data(&daemon).expect("a temporary folder");
            member_of_another(&dir).map(|why| why.to_string()).expect("the file can be read")
        };
        let [without_data, with_data] = [told(Daemon::Mon("h".to_owned())), told(Daemon::Osd(1))];
        let _ = std::fs::remove_dir_all(&root);
        assert!(without_data.contains("delete ") && without_data.contains("/mon/ceph-h"), "{without_data}");
        assert!(with_data.contains("`spirula host drain ") && !with_data.contains("delete"), "{with_data}");
    }

    #[test]
    fn the_files_of_an_earlier_cluster_are_kept_even_after_a_failed_attempt() {
        let root = std::env::temp_dir().join(format!("spirula-host-earlier-{}", std::process::id()));
        let dir = ClusterDir::host(&root).unwrap();
        ["etc/ceph", "var/lib/ceph"].iter().for_each(|folder| std::fs::create_dir_all(root.join(folder)).unwrap());
        refuse_other_cluster(&dir).unwrap();
        write_file(&dir.conf_file(), "").unwrap();
        assert!(refuse_other_cluster(&dir).is_err());
        write_file(&dir.keyring_file(), "key").unwrap();
        begin(&dir).unwrap();
        assert_eq!(std::fs::read(dir.keyring_file().with_added_extension("old1")).unwrap(), b"key");
        refuse_other_cluster(&dir).expect("it may be repeated");
        std::fs::create_dir(dir.make_data(&Daemon::Mon("h".to_owned())).unwrap().join("store")).unwrap();
        assert!(refuse_other_cluster(&dir).is_err());
        std::fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_host_keeps_its_id_and_tells_no_other_user() {
        let root = std::env::temp_dir().join(format!("spirula-host-id-{}", std::process::id()));
        let dir = ClusterDir::host(&root).expect("a path");
        std::fs::create_dir_all(root.join("var/lib/ceph")).expect("a temporary folder");
        let ids = [host_id(&dir), host_id(&dir)].map(|id| id.expect("it can be written"));
        let mode = std::fs::metadata(dir.state_file("host-id")).map(|file| file.permissions().mode() & 0o777);
        let _ = std::fs::remove_dir_all(&root);
        assert_eq!(ids[0], ids[1]);
        assert_eq!(mode.ok(), Some(0o600));
    }
}
