//! Creates a cluster: its folder with everything that the daemons need to start.

use anyhow::{Context, Result, bail};
use sorted::SortedMap;
use types::Uuid;

use crate::conf::{Conf, accepts_v1};
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::keyrings::{self, AUTH_OPTIONS};
use crate::lock::Lock;
use crate::ports::{self, OSDS_MAX};
use crate::up::UpOptions;
use crate::{interrupt, lock, suggest};

/// The minimum that an OSD needs, and a little less than a store can address.
const OSD_SIZE_MIN: u64 = 16 << 20;
pub(crate) const OSD_SIZE_MAX: u64 = 15 << 40;
/// For file systems that do not report their size.
const OSD_SIZE_UNKNOWN: u64 = 10 << 30;
/// Whether new clusters use keys.
const AUTH_DEFAULT: &str = "cephx";
/// Odd numbers, because an even one tolerates no more failures than the next lower.
const MON_COUNTS: [i32; 4] = [1, 3, 5, 7];
/// The file in a new monitor's folder with the names of the cluster's first monitors.
pub const FOUNDERS: &str = "founders";

/// Writes everything that a new cluster needs. The file that marks the folder as a cluster comes last, so that the next
/// `up` recognises what an interrupted one left behind.
pub(crate) fn create(dir: &ClusterDir, options: &UpOptions) -> Result<Lock> {
    if !MON_COUNTS.contains(&options.mons) {
        bail!("--mons {}: use 1, 3, 5 or 7; one more monitor would not tolerate more failures", options.mons);
    }
    if !(1..=i32::from(OSDS_MAX)).contains(&options.osds) {
        bail!("--osds {}: use a number from 1 to {OSDS_MAX}; for more, use several hosts", options.osds);
    }
    if let Some(size) = options.osd_size.filter(|size| !(OSD_SIZE_MIN..=OSD_SIZE_MAX).contains(size)) {
        bail!("--osd-size {size}: use a size from {}M to {}T", OSD_SIZE_MIN >> 20, OSD_SIZE_MAX >> 40);
    }
    dir.check_complete()?;
    if !dir.holds_cluster() && !dir.has_only_leftovers() {
        bail!("{dir} is not empty and is not a cluster's folder: use --dir with an empty or new folder");
    }
    let chosen = parse_set(&options.set)?;
    let lock = lock::take(dir, "up")?;
    if dir.holds_cluster() {
        return Ok(lock); // Another `up` created it in the meantime.
    }
    let written = write_all(dir, options, &chosen);
    if written.is_err() {
        dir.remove_leftovers();
    }
    written.map(|()| lock)
}

fn write_all(dir: &ClusterDir, options: &UpOptions, chosen: &SortedMap<String, String>) -> Result<()> {
    let osd_size = match options.osd_size {
        Some(size) => size,
        None => free_share(dir, options.osds)?,
    };
    let base = ports::choose(options.port, options.mons as u16, options.osds as u16)?;
    let fsid = random_uuid()?;
    let root = dir.root();
    for folder in ["", "run", "log"] {
        let path = root.join(folder);
        store::durable::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    }
    let keys = keyrings::first_keys()?;
    let names: Vec<String> = (0..options.mons as u16).map(ports::mon_name).collect();
    for name in &names {
        let mon = Daemon::Mon(name.clone());
        let data = dir.make_data(&mon)?;
        keyrings::write(&dir.daemon_keyring(&mon), &keys)?;
        // Removed once the store exists: a monitor that loses its store later must not found the cluster again.
        write_file(&data.join(FOUNDERS), &format!("{}\n", names.join(" ")))?;
    }
    for id in 0..options.osds {
        interrupt::check()?;
        make_osd(dir, id)?;
    }
    let conf = initial_conf(dir, options, osd_size, chosen, fsid, base);
    keyrings::write_for_clients(dir, &keys)?;
    write_file(&dir.conf_file(), conf.text())?;
    interrupt::check()?;
    dir.write_layout()
}

/// Each OSD's share of the space that is free now, rounded down. OSDs notice if others use some of it later.
fn free_share(dir: &ClusterDir, osds: i32) -> Result<u64> {
    let space = std::fs::File::open(dir.root()).and_then(|folder| store::space(&folder));
    let (free, size) = space.with_context(|| format!("cannot determine the free space of {dir}"))?;
    if size == 0 {
        return Ok(OSD_SIZE_UNKNOWN);
    }
    let share = (free / osds.max(1).unsigned_abs() as u64).min(OSD_SIZE_MAX);
    if share < OSD_SIZE_MIN {
        bail!(
            "each OSD needs at least {} MiB, but the file system of {dir} has only {} MiB free: use another folder \
             (--dir) or fewer OSDs (--osds)",
            OSD_SIZE_MIN >> 20,
            free >> 20
        );
    }
    let unit = if share >= 8 << 30 { 1 << 30 } else { 1 << 20 };
    Ok(share / unit * unit)
}

/// Creates an OSD's folder, with the UUID that identifies the OSD.
pub fn make_osd(dir: &ClusterDir, id: i32) -> Result<()> {
    let data = dir.make_data(&Daemon::Osd(id))?;
    let uuid = data.join("uuid");
    if !uuid.exists() {
        write_file(&uuid, &format!("{}\n", random_uuid()?))?;
    }
    Ok(())
}

/// Warns of options that have no effect here.
pub(crate) fn warn_of_ineffective(set: &[String]) {
    let named = set.iter().filter_map(|text| types::options::find(text.split_once('=')?.0));
    for why in named.filter_map(|def| def.ineffective("global", false)) {
        complain!("spirula: --set: {why}");
    }
}

fn parse_set(set: &[String]) -> Result<SortedMap<String, String>> {
    let mut chosen = SortedMap::new();
    for text in set {
        let Some((name, value)) = text.split_once('=') else { bail!("--set {text}: use the form OPTION=VALUE") };
        let Some(def) = types::options::find(name) else {
            let meant = suggest::did_you_mean(name, types::options::all().map(|o| o.name));
            bail!("--set {text}: unknown option '{name}'{meant} (`spirula ceph config ls` lists them)")
        };
        if value.contains(['\n', '\r']) {
            bail!("--set {}: the value contains a line break", def.name);
        }
        def.check(value).with_context(|| format!("--set {text}"))?;
        chosen.insert(def.name.to_owned(), value.trim().to_owned());
    }
    Ok(chosen)
}

/// The settings for a cluster whose only failure domain is this machine; `--set` overrides each.
fn initial_conf(
    dir: &ClusterDir,
    options: &UpOptions,
    osd_size: u64,
    chosen: &SortedMap<String, String>,
    fsid: Uuid,
    base: u16,
) -> Conf {
    let mut conf = Conf::default();
    let mut global = |name: &str, value: &str| conf.set("global", name, value);
    global("fsid", &fsid.to_string());
    let mon_ports: Vec<u16> = (0..options.mons as u16).map(|n| ports::mon_port(base, n)).collect();
    let has_v1 = accepts_v1(chosen.get("ms_bind_msgr1").map(String::as_str));
    let mon_hosts: Vec<_> = mon_ports.iter().map(|port| ports::mon_host(*port, has_v1)).collect();
    global("mon_host", &mon_hosts.join(","));
    global("public_addr", "127.0.0.1");
    global("cluster_addr", "127.0.0.1");
    // Without keys between daemons, none can be used at all: OSDs verify clients with what monitors only give to who has
    // a key. And daemons must not require what their own clients may not use.
    let of_clients = chosen.get("auth_client_required").filter(|methods| *methods == "none");
    let auth = chosen.get(AUTH_OPTIONS[0]).or(of_clients).map_or(AUTH_DEFAULT, String::as_str);
    AUTH_OPTIONS.iter().for_each(|option| global(option, auth));
    global("auth_allow_insecure_global_id_reclaim", "false");
    global("osd_crush_chooseleaf_type", "0");
    global("mon_osd_reporter_subtree_level", "osd");
    if options.osds <= 2 {
        global("mon_osd_min_down_reporters", "1");
    }
    global("mon_allow_pool_delete", "true");
    global("osd_pool_default_pg_autoscale_mode", "off");
    global("osd_pool_default_pg_num", "32");
    global("osd_pool_default_pgp_num", "32");
    global("bluestore_block_size", &osd_size.to_string());
    for (name, value) in chosen {
        global(name, value);
    }
    for (n, port) in (0..).zip(mon_ports) {
        conf.set(&format!("mon.{}", ports::mon_name(n)), "mon_addr", &ports::mon_addr(port).to_string());
    }
    // For `ceph daemon osd.0 …`.
    for kind in ["mon", "osd"] {
        conf.set(kind, "admin_socket", &dir.run().join("$name.asok").display().to_string());
    }
    conf.set("spirula", "port", &base.to_string());
    conf.set("client", "keyring", &dir.keyring_file().display().to_string());
    conf.set("client", "admin_socket", "");
    conf.set("client", "log_file", "");
    // The kernel's client would use messenger v1.
    let map_options = chosen.get("rbd_default_map_options").map_or("ms_mode=crc", String::as_str);
    conf.set("client", "rbd_default_map_options", map_options);
    conf
}

pub(crate) fn random_uuid() -> Result<Uuid> {
    let bytes = runtime::entropy().context("cannot read /dev/urandom")?;
    Ok(Uuid::from_random(*bytes.first_chunk().expect("of 32")))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn set_rejects_unknown_options() {
        let e = parse_set(&["osd_colour=red".into()]).unwrap_err();
        assert!(e.to_string().contains("unknown option 'osd_colour'"), "{e}");
        let e = parse_set(&["osd_hartbeat_grace=6".into()]).unwrap_err();
        assert!(e.to_string().contains("did you mean osd_heartbeat_grace?"), "{e}");
        assert!(parse_set(&["osd_heartbeat_grace=6".into()]).is_ok());
    }

    #[test]
    fn ceph_finds_the_daemons_admin_sockets() {
        let dir = ClusterDir::new(Path::new("/c")).unwrap();
        let options = UpOptions { osds: 3, mons: 1, port: None, osd_size: None, set: vec![] };
        let conf = initial_conf(&dir, &options, 1 << 30, &SortedMap::new(), Uuid::default(), 21_000);
        let socket = conf.get("osd.0", "admin_socket").map(|path| path.replace("$name", "osd.0"));
        assert_eq!(socket, Some(dir.socket(&"osd.0".parse().unwrap()).display().to_string()));
        assert_eq!(conf.get("client.admin", "admin_socket"), Some(""), "clients have none");
    }

    #[test]
    fn a_new_cluster_has_keys_unless_its_daemons_shall_use_none() {
        let dir = ClusterDir::new(Path::new("/c")).unwrap();
        let options = UpOptions { osds: 3, mons: 1, port: None, osd_size: None, set: vec![] };
        let methods = |chosen: &[(&str, &str)]| {
            let chosen = chosen.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let conf = initial_conf(&dir, &options, 1 << 30, &chosen, Uuid::default(), 21_000);
            AUTH_OPTIONS.map(|option| conf.get("osd.0", option).unwrap_or_default().to_owned())
        };
        assert_eq!(methods(&[]), ["cephx"; 3]);
        assert_eq!(methods(&[("auth_cluster_required", "none")]), ["none"; 3]);
        assert_eq!(methods(&[("auth_client_required", "none")]), ["none"; 3]);
        assert_eq!(methods(&[("auth_client_required", "cephx, none")]), ["cephx", "cephx", "cephx, none"]);
    }

    #[test]
    fn images_are_mapped_with_msgr2_unless_set_otherwise() {
        let dir = ClusterDir::new(Path::new("/c")).unwrap();
        let options = UpOptions { osds: 3, mons: 1, port: None, osd_size: None, set: vec![] };
        let map_options = |chosen: &SortedMap<String, String>| {
            let conf = initial_conf(&dir, &options, 1 << 30, chosen, Uuid::default(), 21_000);
            conf.get("client.admin", "rbd_default_map_options").map(str::to_owned)
        };
        assert_eq!(map_options(&SortedMap::new()).as_deref(), Some("ms_mode=crc"));
        let chosen = [("rbd_default_map_options".to_owned(), "ms_mode=prefer-crc,ro".to_owned())].into();
        assert_eq!(map_options(&chosen).as_deref(), Some("ms_mode=prefer-crc,ro"));
    }
}
