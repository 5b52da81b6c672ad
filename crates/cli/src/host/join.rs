//! `spirula host join`: adds this host to a cluster.
//!
//! The token is the key of a short-lived entity (`mon/src/commands/hosts.rs`). It is never sent: host and monitors prove to
//! each other that they know it, and all that follows is encrypted. A monitor that does not know it, or offers a
//! connection without keys or encryption, is refused.
//!
//! ```text
//! host-id ─► ask for keys ─► keyrings, ceph.conf ─► marker ─► reachable? ─► `mon add`, start ─► in the quorum ─► remove token
//! ```
//!
//! Until the marker exists, the host asks again, and gets the same answer. From then on, it has the cluster's keys.

use std::net::IpAddr;
use std::time::SystemTime;

use anyhow::{Context, Error, Result, anyhow, bail};
use auth::Keyring;
use serde_json::{Value, json};
use types::{EntityAddr, errno};
use zeroize::Zeroizing;

use super::cluster::Refused;
use super::{Cluster, Root, init, members, mon_host, reach, service, wait};
use crate::conf::{self, Conf};
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::tools::{Connect, KeyOptions, access_errno, read_input};
use crate::{addresses, interrupt, keyrings, lock};

/// Makes a token that is valid for so many seconds.
pub(super) fn new_token(cluster: &mut Cluster, ttl: i64) -> Result<String> {
    Ok(cluster.ask(&json!({"prefix": "host token", "ttl": ttl}))?.trim().to_owned())
}

/// What `spirula host token` prints: an ID and a key.
struct Token {
    id: String,
    key: Zeroizing<String>,
}

impl Token {
    fn parse(text: &str) -> Result<Self> {
        let text = if text == "-" { String::from_utf8_lossy(&read_input("-")?).into_owned() } else { text.to_owned() };
        let text = Zeroizing::new(text);
        let parts = text
            .trim()
            .split_once('.')
            .filter(|(id, key)| id.chars().all(|c| c.is_ascii_hexdigit()) && key.parse::<auth::CryptoKey>().is_ok());
        let (id, key) = parts
            .context("--token: this is not a token; `spirula host token` on any host of the cluster prints one")?;
        Ok(Self { id: id.to_owned(), key: Zeroizing::new(key.to_owned()) })
    }
}

pub(super) fn run(root: &Root, host: &str, token: &str, addr: Option<&str>) -> Result<()> {
    let dir = root.files()?;
    service::check_program(&dir)?;
    let name = init::host_name()?;
    let token = Token::parse(token)?;
    let mons = conf::addresses(host).with_context(|| host.to_owned())?;
    let addr = own_address(addr, &mons)?;
    interrupt::catch();
    let _lock = lock::take(&dir, "host-join")?;
    if dir.holds_cluster() {
        check_same(&dir, &mons)?;
    } else {
        init::refuse_other_cluster(&dir)?;
        let newcomer = json!({"host": name, "id": init::host_id(&dir)?, "addr": addr.to_string()});
        let answer = ask_for_keys(host, &token, newcomer)?;
        write_all(&dir, &name, addr, &answer)?;
    }
    service::install(&dir)?;
    let mut cluster = Cluster::open(&dir)?;
    members::check_name(&dir, &mut cluster)?;
    let is_known = cluster.ask(&json!({"prefix": "config-key exists", "key": format!("spirula/host/{name}")}));
    is_known.map_err(|error| explain_unknown(error, &name, &dir))?;
    let mon = Daemon::Mon(name.clone());
    let has_monitor = dir.data(&mon).exists();
    reach::check(&mut cluster, &dir.conf()?, &name, addr, has_monitor)?;
    if has_monitor {
        // The monitors may have changed since an earlier attempt.
        mon_host::update_from(&dir, &mut cluster)?;
        start_monitor(&dir, &mut cluster, &mon)?;
    }
    mon_host::update(&dir)?;
    forget(&mut cluster, &token)?;
    let with = if has_monitor { ", with a monitor" } else { "" };
    say!("host {name} is part of cluster {}{with}", init::fsid(&dir)?);
    say!("  spirula disk ls                              # which disks are free, then: spirula disk add /dev/…");
    Ok(())
}

/// This host's address: the given one, or that from which it reaches the cluster.
fn own_address(given: Option<&str>, mons: &[EntityAddr]) -> Result<IpAddr> {
    if let Some(text) = given {
        return init::local_address(text).context("--addr");
    }
    let peer = mons.iter().find_map(|mon| mon.sock).context("no address")?;
    addresses::source_for(peer.ip())
}

/// A host that is part of a cluster already can only continue to join the same one.
fn check_same(dir: &ClusterDir, mons: &[EntityAddr]) -> Result<()> {
    let ip = |addr: &EntityAddr| addr.sock.map(|sock| sock.ip());
    let known = conf::monitors(&dir.conf()?, "client.admin")?;
    if !mons.iter().any(|mon| known.iter().any(|known| ip(known) == ip(mon))) {
        return Err(init::member_of_another(dir)?);
    }
    Ok(())
}

/// Only the answer that there is no such host means that it was removed; without a quorum, for example, there is none.
fn explain_unknown(error: Error, name: &str, dir: &ClusterDir) -> Error {
    match error.downcast_ref::<Refused>() {
        Some(refused) if refused.errno == errno::ENOENT => anyhow!(
            "host {name} was removed from this cluster: delete {} and its daemons' data first",
            dir.conf_file().display()
        ),
        _ => error,
    }
}

/// Presents the token, and returns what the monitors have for this host.
fn ask_for_keys(host: &str, token: &Token, mut newcomer: Value) -> Result<Value> {
    let mut settings = Conf::default();
    // Whoever offers less does not know the token.
    settings.set("global", "auth_client_required", "cephx");
    settings.set("global", "ms_mon_client_mode", "secure");
    let keys = KeyOptions { key: Some(token.key.to_string().into()), ..KeyOptions::default() };
    let name = Some(format!("client.join.{}", token.id));
    let connect =
        Connect { settings: Some(settings), name, mon_host: Some(host.to_owned()), keys, ..Connect::default() };
    let mut cluster = Cluster::connect(&connect).map_err(|error| match access_errno(&error) {
        Some(_) => anyhow!(
            "the cluster at {host} does not accept this token: it has expired, was used, or is that of another cluster; \
             `spirula host token` on a host of the cluster makes a new one"
        ),
        None => error,
    })?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    newcomer["prefix"] = json!("host join");
    newcomer["token"] = json!(token.id);
    newcomer["now"] = json!(now);
    let answer = Zeroizing::new(cluster.ask(&newcomer)?);
    serde_json::from_str(&answer).context("unexpected answer from the monitors")
}

fn write_all(dir: &ClusterDir, name: &str, addr: IpAddr, answer: &Value) -> Result<()> {
    let text = |key: &str| answer[key].as_str().with_context(|| format!("the monitors did not send {key}"));
    let mut conf = Conf::default();
    conf.set("global", "fsid", text("fsid")?);
    conf.set("global", "mon_host", text("mon_host")?);
    for (option, value) in answer["conf"].as_object().into_iter().flatten() {
        conf.set("global", option, value.as_str().unwrap_or_default());
    }
    let mon = Daemon::Mon(name.to_owned());
    // An address outside the cluster's networks is an error now, not when the first OSD starts.
    addresses::choose(&conf, "osd.0", &[])?;
    let keyring = Keyring::parse(text("keyring")?).map_err(|e| anyhow!("invalid keyring from the monitors: {e}"))?;
    init::begin(dir)?;
    let folder = dir.conf_file();
    let folder = folder.parent().context("a file has a folder")?;
    store::durable::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    keyrings::write_for_clients(dir, &keyring)?;
    if answer["mon"] == true {
        conf.set(&mon.to_string(), "mon_addr", &init::mon_addr(addr));
        dir.make_data(&mon)?;
        keyrings::write(&dir.daemon_keyring(&mon), &keyring)?;
    }
    init::add_paths(dir, &mut conf);
    write_file(&dir.conf_file(), conf.text())?;
    init::finish(dir)
}

/// Adds this host's monitor to the monitor map, starts it, and waits until it is in the quorum.
fn start_monitor(dir: &ClusterDir, cluster: &mut Cluster, mon: &Daemon) -> Result<()> {
    let Daemon::Mon(name) = mon else { bail!("{mon} is not a monitor") };
    let conf = dir.conf()?;
    let text = conf.get(&mon.to_string(), "mon_addr").with_context(|| format!("ceph.conf has no address for {mon}"))?;
    let addr = conf::addresses(text)?.first().context("no address")?.to_string();
    cluster.ask(&json!({"prefix": "mon add", "name": name, "addr": addr}))?;
    service::start(dir, mon)?;
    wait::in_quorum(cluster, name)
}

/// Removes a token that has served its purpose.
fn forget(cluster: &mut Cluster, token: &Token) -> Result<()> {
    cluster.ask(&json!({"prefix": "auth rm", "entity": format!("client.join.{}", token.id)}))?;
    cluster.ask(&json!({"prefix": "config-key rm", "key": format!("spirula/token/{}", token.id)}))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_the_cluster_does_not_know_is_told_to_delete_its_data() {
        let dir = ClusterDir::host(std::path::Path::new("/")).expect("a path");
        let refused = |errno| Refused { errno, text: "the answer".to_owned() }.into();
        let said = |error| explain_unknown(error, "h2", &dir).to_string();
        assert!(said(refused(errno::ENOENT)).starts_with("host h2 was removed from this cluster"));
        assert_eq!(said(refused(errno::ETIMEDOUT)), "the answer");
        assert_eq!(said(anyhow!("no answer from the monitors within 60 s")), "no answer from the monitors within 60 s");
    }
}
