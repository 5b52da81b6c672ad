//! Runs a daemon: opens its folder, sockets and store, and starts the node on them.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use cli::addresses::{self, Addresses};
use cli::conf::{self, Conf};
use cli::dir::{ClusterDir, Daemon};
use cli::host::mon_host;
use cli::process::{StartReport, write_pid};
use cli::{keyrings, osd_folder};
use monclient::MonAddr;
use nettest::Agent;
use node::{Endpoint, Listening};
use runtime::{
    AdminHandle, BindError, CompletionQueue, Disk as _, Endpoints, Identity, Listen, RuntimeConfig, StoreDisk, run_node,
};
use sorted::SortedMap;
use store::{OpenError, Share, Superblock, SuperblockError};
use types::{AddrType, EntityAddr, EntityAddrVec, EntityName, Uuid, options};

use crate::dashboard::MonWithDashboard;
use crate::images::MonWithImages;
use crate::mounts::Mounts;
use crate::net_test::WithNetTest;
use crate::{crash, machine, notify};

/// Runs a daemon until it exits, and returns its exit code. If it cannot start, the reason is one line in its log and
/// in the output of the command that started it.
pub fn run(dir: &ClusterDir, daemon: &Daemon) -> Result<i32> {
    let parent = StartReport::new();
    // On a host, its folder is empty after each boot.
    std::fs::create_dir_all(dir.run()).with_context(|| format!("cannot create {}", dir.run().display()))?;
    // The log is opened by its path, so that it can be reopened after it was moved (`log reopen`).
    let log_file = dir.log_file(daemon);
    let logs_to_file = cli::dir::is_same(Path::new("/proc/self/fd/2"), &log_file);
    let _log = runtime::init_daemon_log(logs_to_file.then_some(log_file.as_path()))?;
    if let Err(e) = runtime::raise_file_limit() {
        tracing::warn!("cannot raise the limit on open files: {e}");
    }
    crash::install_hook(dir, daemon);
    crash::post(dir, daemon);
    if std::os::unix::net::UnixStream::connect(dir.socket(daemon)).is_err() {
        // Left by an earlier process.
        let _ = std::fs::remove_file(dir.socket(daemon));
    }
    notify::when_ready(dir, daemon);
    mon_host::keep_updated(dir);
    let result = match daemon {
        Daemon::Mon(name) => run_mon(dir, daemon, name),
        Daemon::Osd(id) => run_osd(dir, daemon, *id),
    };
    match result {
        Err(e) if logs_to_file => {
            tracing::error!("{daemon} exits: {e:#}");
            runtime::flush_log();
            notify::failed(&e);
            parent.send(&e);
            Ok(1)
        }
        other => other,
    }
}

/// The key in the metadata of a monitor's store for the names of the cluster's first monitors.
const FOUNDERS: &str = "founders";
/// The first size of a monitor's store, in a sparse file.
const MON_STORE_BYTES: u64 = 4 << 30;
/// How many writes an OSD compresses at once, and how many threads share a large one. A host has several OSDs, which
/// share its cores.
const COMPRESSION_THREADS_MAX: usize = 4;

/// The configured size of an OSD.
fn osd_size(common: &Common) -> u64 {
    option(common, "bluestore_block_size").and_then(options::parse_size).unwrap_or(10 << 30)
}

/// The settings in `ceph.conf` that monitors and OSDs need.
struct Common {
    conf: Conf,
    fsid: Uuid,
    mons: Vec<EntityAddr>,
    options: Vec<(String, String)>,
}

fn common(dir: &ClusterDir, daemon: &Daemon) -> Result<Common> {
    let conf = dir.conf()?;
    let who = daemon.to_string();
    let get = |name: &str| conf.get(&who, name).with_context(|| format!("{} has no {name}", dir.conf_file().display()));
    let fsid = get("fsid")?.parse().map_err(|e| anyhow::anyhow!("fsid in {}: {e}", dir.conf_file().display()))?;
    let mons = conf::monitors(&conf, &who).with_context(|| dir.conf_file().display().to_string())?;
    let options = options_of(&conf, &who);
    Ok(Common { fsid, mons, options, conf })
}

/// Settings for monitors in `ceph.conf` that are not options.
const MON_SETTINGS: [&str; 3] = ["mon_addr", "mon_priority", "mon_weight"];

/// The options for a daemon. Settings without effect are logged.
fn options_of(conf: &Conf, who: &str) -> Vec<(String, String)> {
    for section in conf.misnamed() {
        tracing::warn!("ceph.conf: the section [{section}] has no effect; use a name like [osd.2]");
    }
    let mut options = Vec::new();
    for (name, value) in conf.values_for(who) {
        match options::find(name).map(|def| def.check(value)) {
            // `config show` prints all options.
            _ if name == "key" => {}
            Some(Ok(_)) => options.push((name.to_owned(), value.to_owned())),
            Some(Err(why)) => tracing::warn!("ceph.conf: {why}; the setting is ignored"),
            None if MON_SETTINGS.contains(&name) => {}
            None => {
                let meant = cli::suggest::did_you_mean(name, options::all().map(|def| def.name));
                tracing::info!("ceph.conf: unknown option '{name}'{meant}");
            }
        }
    }
    options
}

/// The ports that `ceph.conf` sets, or Ceph's defaults.
fn port_range(common: &Common) -> Result<RangeInclusive<u16>> {
    let mut config = options::Config::daemon();
    for name in PORT_RANGE {
        option(common, name).map_or(Ok(()), |value| config.set(name, value, options::Source::File))?;
    }
    let [min, max] = PORT_RANGE.map(|name| u16::try_from(config.u64(name)).unwrap_or(u16::MAX).max(1));
    Ok(min..=max)
}

const PORT_RANGE: [&str; 2] = ["ms_bind_port_min", "ms_bind_port_max"];

fn option<'a>(common: &'a Common, name: &str) -> Option<&'a str> {
    common.options.iter().find(|(option, _)| option == name).map(|(_, value)| value.as_str())
}

/// The threads of an OSD that serve clients beside its own. Each does what Ceph has two kinds of threads for.
fn workers(options: &[(String, String)]) -> usize {
    const NAMES: [&str; 2] = ["osd_op_num_shards", "ms_async_op_threads"];
    const WORKERS_MAX: i64 = 64;
    let mut config = options::Config::daemon();
    for (name, value) in options.iter().filter(|(name, _)| NAMES.contains(&name.as_str())) {
        // Errors are reported where the command line and the file are read.
        let _ = config.set(name, value, options::Source::File);
    }
    match NAMES.map(|name| config.i64(name)).into_iter().max() {
        Some(threads @ 2..) => threads.min(WORKERS_MAX) as usize,
        _ => 0,
    }
}

/// Binds the daemon's ports. They cannot be changed, so a program that uses one of them must be stopped.
fn bind(wanted: &[Listen]) -> Result<Endpoints> {
    Endpoints::bind(wanted).map_err(|e| match e {
        BindError::InUse { addr } => anyhow::anyhow!(
            "{addr} is in use by another program (`ss -ltnp` shows it), perhaps by a copy of this cluster; stop that first"
        ),
        e => e.into(),
    })
}

/// A monitor's address.
fn mon_addr(dir: &ClusterDir, common: &Common, daemon: &Daemon) -> Result<EntityAddr> {
    let own = match common.conf.get(&daemon.to_string(), "mon_addr") {
        Some(text) => conf::addresses(text)?.first().copied(),
        // Clusters created by versions with only one monitor have no `mon_addr`.
        None => common.mons.first().copied(),
    };
    own.with_context(|| format!("{} has no address for {daemon}", dir.conf_file().display()))
}

/// The cluster's fsid, and a monitor's addresses.
pub fn mon_identity(dir: &ClusterDir, daemon: &Daemon) -> Result<(Uuid, EntityAddrVec)> {
    let common = common(dir, daemon)?;
    let addr = mon_addr(dir, &common, daemon)?;
    Ok((common.fsid, if publishes_v1(&common) { addr.with_legacy() } else { addr.into() }))
}

/// Creates an empty store for a monitor that is the first of its cluster.
pub fn make_mon_store(path: &Path, fsid: Uuid, daemon: &Daemon, name: &str) -> Result<()> {
    make_store(path, fsid, MON_STORE_BYTES, daemon, fsid, name)
        .with_context(|| format!("cannot create a store in {}", path.display()))
}

fn make_store(path: &Path, uuid: Uuid, size: u64, owner: &Daemon, fsid: Uuid, founders: &str) -> Result<(), OpenError> {
    let mut meta: sorted::SortedMap<String, String> =
        [("daemon".to_owned(), owner.to_string()), ("fsid".to_owned(), fsid.to_string())].into();
    if !founders.is_empty() {
        meta.insert(FOUNDERS.to_owned(), founders.to_owned());
    }
    store::Store::mkfs(path, &store::Geometry::new(uuid, size), meta)
}

/// Whether clients of messenger v1 may connect, at the same ports as those of msgr2.
fn accepts_v1(common: &Common) -> bool {
    conf::accepts_v1(option(common, "ms_bind_msgr1"))
}

/// Whether the maps have addresses of messenger v1 for OSDs and the manager, and for the monitors of a new cluster. That is
/// so if `ceph.conf` has one for a monitor, as in new clusters. In others, addresses stay as they are.
fn publishes_v1(common: &Common) -> bool {
    let conf = &common.conf;
    let names_v1 = |section: &str, name: &str| conf.get(section, name).is_some_and(types::conf::names_v1);
    let mut mons = conf.sections().filter(|section| section.starts_with("mon."));
    accepts_v1(common) && (names_v1("global", "mon_host") || mons.any(|mon| names_v1(mon, "mon_addr")))
}

/// Where monitors listen for clients of messenger v1, by name, if `mon_addr` says so, as in
/// `[v2:127.0.0.1:3300,v1:127.0.0.1:6789]`.
fn v1_addrs(conf: &Conf) -> SortedMap<String, EntityAddr> {
    let addr = |section: &str| {
        let name = section.strip_prefix("mon.")?;
        let text = conf.get(section, "mon_addr").filter(|text| types::conf::names_v1(text))?;
        let places = types::conf::places(text).ok()?;
        let place = places.iter().find(|p| p.kind == AddrType::Legacy)?;
        let sock = SocketAddr::new(place.host.parse().ok()?, place.port);
        Some((name.to_owned(), EntityAddr { kind: AddrType::Legacy, nonce: place.nonce, sock: Some(sock) }))
    };
    conf.sections().filter_map(addr).collect()
}

/// A cluster's only monitor must not begin an empty store: it would wait for others for ever.
fn check_has_store(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let (data, store) = (dir.data(daemon), osd_folder::store_of(&dir.data(daemon)));
    if matches!(Superblock::read(&store), Err(SuperblockError::Missing)) {
        osd_folder::check_mounted(&data)?;
        anyhow::bail!(
            "{} holds no store, and there is no other monitor: put it back or, if it is lost, stop the OSDs and make a new one \
             from their maps (`spirula mon rebuild --help`)",
            store.display()
        );
    }
    Ok(())
}

fn run_mon(dir: &ClusterDir, daemon: &Daemon, name: &str) -> Result<i32> {
    let common = common(dir, daemon)?;
    let mut endpoints = addresses::listen(|| mon_endpoints(dir, &common, daemon), |why| wait_for_network(dir, why))?;
    let port = endpoints.addr(Endpoint::Public).port();
    let (v1_addrs, publishes_v1) = (v1_addrs(&common.conf), publishes_v1(&common));
    match v1_addrs.get(name).and_then(|addr| addr.sock) {
        Some(sock) if sock.port() != port => endpoints.add_v1(Endpoint::Public, sock)?,
        // The monitor map decides whether clients are told.
        _ if accepts_v1(&common) => endpoints.share_with_v1(&[Endpoint::Public]),
        _ => {}
    }
    if publishes_v1 {
        endpoints.share_with_v1(&[Endpoint::Mgr]);
    }
    let data = dir.data(daemon);
    let founders_file = data.join(cli::create::FOUNDERS);
    let founders = std::fs::read_to_string(&founders_file).unwrap_or_default();
    let is_alone = common.mons.iter().all(|mon| mon.sock == endpoints.addr(Endpoint::Public).sock);
    if is_alone && founders.is_empty() {
        check_has_store(dir, daemon)?;
    }
    let (disk, queue) = open_store(dir, common.fsid, MON_STORE_BYTES, daemon, &common, founders.trim())?;
    // The store has recorded the founders.
    let _ = std::fs::remove_file(&founders_file).and_then(|()| store::durable::sync_parent(&founders_file));
    write_pid(dir, daemon, std::process::id())?;
    let founders = disk.store().and_then(|s| s.meta().get(FOUNDERS).cloned()).unwrap_or_default();
    let mut mons = Vec::new();
    for founder in founders.split_whitespace() {
        let addr = common.conf.get(&format!("mon.{founder}"), "mon_addr").map(conf::addresses).transpose()?;
        mons.extend(addr.into_iter().flatten().map(|addr| (founder.to_owned(), addr)));
    }
    let is_founder = !mons.is_empty();
    if !is_founder {
        mons = common.mons.iter().map(|addr| (String::new(), *addr)).collect();
    }
    let agent = net_agent(&endpoints, &common)?;
    let node = mon::Mon::new(mon::Setup {
        name: name.to_owned(),
        fsid: common.fsid,
        listening: Listening { has_v1: publishes_v1, ..endpoints.listening() },
        mons,
        v1_addrs,
        is_founder,
        options: common.options,
        hostname: machine::hostname(),
        pid: std::process::id(),
        metadata: mon_metadata(&dir.data(daemon)),
        keyring: keyrings::read(&dir.daemon_keyring(daemon))?.unwrap_or_default(),
        entropy: runtime::entropy()?,
    });
    let (node, wake, admin) = MonWithImages::new(node, dir.conf_file())?;
    let node = MonWithDashboard::new(node, &wake, dir.clone())?;
    let node = WithNetTest::new(node, agent, wake);
    let config = RuntimeConfig {
        mgr: Some((EntityName::mgr(0), name.to_owned())),
        admin: Some(admin),
        admin_socket: Some(dir.socket(daemon)),
        ..RuntimeConfig::new(EntityName::mon(0), name, Identity::open(runtime::entropy()?))
    };
    run_node(node, endpoints, disk, queue, config)
}

fn put(metadata: &mut SortedMap<String, String>, fields: impl IntoIterator<Item = (&'static str, String)>) {
    metadata.extend(fields.into_iter().map(|(k, v)| (k.to_owned(), v)));
}

fn mon_metadata(data: &Path) -> SortedMap<String, String> {
    let mut metadata = machine::metadata();
    put(&mut metadata, machine::inventory(&machine::disk(data)));
    metadata
}

/// Waits a moment for an address of a host that has just been booted. After a power failure, switches may need minutes longer
/// than hosts, and systemd would give up on a daemon that fails ten times.
fn wait_for_network(dir: &ClusterDir, why: &anyhow::Error) -> bool {
    const BOOT: Duration = Duration::from_secs(15 * 60);
    let is_booting = dir.is_host() && machine::uptime().is_some_and(|uptime| uptime < BOOT);
    let waits = is_booting && notify::status(&format!("Waiting for the network: {why:#}"));
    if waits {
        std::thread::sleep(Duration::from_secs(1));
    }
    waits
}

/// Binds a monitor's port, and one for its manager: the next one in a cluster on one machine, as `up` reserved it, or else
/// a free one in the range for daemons, which firewalls let through.
fn mon_endpoints(dir: &ClusterDir, common: &Common, daemon: &Daemon) -> Result<Endpoints> {
    let own = mon_addr(dir, common, daemon)?;
    let sock = own.sock.with_context(|| format!("invalid address for {daemon}: {own}"))?;
    let nonce = new_nonce()?;
    let public = Listen { endpoint: Endpoint::Public, addr: sock, nonce: 0 };
    if dir.is_host() {
        let mgr = Endpoints::bind_within(&[(Endpoint::Mgr, sock.ip())], port_range(common)?, nonce)?;
        return Ok(bind(&[public])?.and(mgr));
    }
    let mgr = SocketAddr::new(sock.ip(), sock.port() + 1);
    bind(&[public, Listen { endpoint: Endpoint::Mgr, addr: mgr, nonce }])
}

/// What tells this process from earlier ones at the same ports. Their PIDs may be the same: in a container, or after a reboot.
fn new_nonce() -> Result<u32> {
    let [a, b, c, d, ..] = runtime::entropy()?;
    Ok(u32::from_le_bytes([a, b, c, d]).max(1))
}

/// Binds an OSD's ports: those that `up` reserved for it, or free ones in the range for daemons.
fn osd_endpoints(dir: &ClusterDir, common: &Common, id: i32) -> Result<Endpoints> {
    let nonce = new_nonce()?;
    let choose = if dir.is_host() { addresses::choose } else { addresses::choose_in_folder };
    let Addresses { public, cluster } = choose(&common.conf, &format!("osd.{id}"), &common.mons)?;
    let wanted = [
        (Endpoint::Public, public),
        (Endpoint::Cluster, cluster),
        (Endpoint::HbBack, cluster),
        (Endpoint::HbFront, public),
    ];
    if dir.is_host() || PORT_RANGE.iter().any(|name| option(common, name).is_some()) {
        return Ok(Endpoints::bind_within(&wanted, port_range(common)?, nonce)?);
    }
    let base = match common.conf.get("spirula", "port") {
        Some(port) => port.parse().with_context(|| format!("[spirula] port = {port}"))?,
        None => common.mons.first().context("mon_host has no address")?.port(),
    };
    let listen = |((endpoint, ip), port)| Listen { endpoint, addr: SocketAddr::new(ip, port), nonce };
    bind(&wanted.into_iter().zip(cli::ports::osd_ports(base, id)).map(listen).collect::<Vec<_>>())
}

fn run_osd(dir: &ClusterDir, daemon: &Daemon, id: i32) -> Result<i32> {
    runtime::tune_allocator_for_osd();
    let common = common(dir, daemon)?;
    let data = dir.data(daemon);
    // Only an OSD in a folder is given a size of its own.
    let has_disk = dir.is_host() && !dir.conf()?.section(&daemon.to_string()).contains_key("bluestore_block_size");
    cli::disk::relink(&data, has_disk)?;
    let osd_fsid = osd_folder::uuid(dir, id)?;
    let identity = Identity { key: keyrings::osd_key(dir, id)?, seed: runtime::entropy()? };
    let mut endpoints = addresses::listen(|| osd_endpoints(dir, &common, id), |why| wait_for_network(dir, why))?;
    let publishes_v1 = publishes_v1(&common);
    if publishes_v1 {
        endpoints.share_with_v1(&[Endpoint::Public, Endpoint::Cluster, Endpoint::HbBack, Endpoint::HbFront]);
    }
    let (disk, queue) = open_store(dir, osd_fsid, osd_size(&common), daemon, &common, "")?;
    write_pid(dir, daemon, std::process::id())?;
    let mut metadata = machine::metadata();
    metadata.insert("osd_data".to_owned(), data.display().to_string());
    if let Some(place) = option(&common, "crush_location") {
        metadata.insert("crush_location".to_owned(), place.to_owned());
    }
    let block = osd_folder::store_of(&data).join("block");
    let is_device = std::fs::metadata(&block).is_ok_and(|m| m.file_type().is_block_device());
    if let (true, Ok(device)) = (is_device, block.canonicalize()) {
        metadata.insert("bluestore_bdev_dev_node".to_owned(), device.display().to_string());
    }
    let [db, wal] = ["block.db", "block.wal"].map(|link| machine::disk(&data.join(link)));
    put(&mut metadata, machine::store_metadata(machine::disk(&block).as_ref(), db.as_ref(), wal.as_ref()));
    put(
        &mut metadata,
        [
            ("bluestore_bdev_size", disk.store().map_or(0, store::Store::size).to_string()),
            // A block of the store (`docs/formats/store.md`).
            ("bluestore_bdev_block_size", "4096".to_owned()),
            ("bluestore_min_alloc_size", "4096".to_owned()),
            ("bluestore_bdev_access_mode", if is_device { "blk" } else { "file" }.to_owned()),
            ("bluestore_bdev_driver", "KernelDevice".to_owned()),
            ("bluestore_bdev_path", block.display().to_string()),
            // By these fields, Proxmox tells what kind of store it is.
            ("bluefs", "1".to_owned()),
            ("back_iface", String::new()),
            ("front_iface", String::new()),
        ],
    );
    put(&mut metadata, machine::faster_devices(&data));
    if let Ok(created) = std::fs::metadata(data.join("uuid")).and_then(|m| m.modified()) {
        let since = created.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        put(&mut metadata, [("created_at", types::UTime::from_duration(since).zulu())]);
    }
    let mons = common
        .mons
        .iter()
        .enumerate()
        .map(|(rank, addr)| MonAddr { rank: rank as i64, addrs: (*addr).into() })
        .collect();
    let agent = net_agent(&endpoints, &common)?;
    let workers = workers(&common.options);
    let node = osd::Osd::new(osd::Setup {
        whoami: id,
        fsid: common.fsid,
        osd_fsid,
        listening: Listening { has_v1: publishes_v1, ..endpoints.listening() },
        mons,
        hostname: machine::hostname(),
        pid: std::process::id(),
        options: common.options,
        metadata,
        seed: machine::seed(),
    });
    let (wake, admin) = AdminHandle::new();
    let node = WithNetTest::new(node, agent, wake);
    let config = RuntimeConfig {
        admin: Some(admin),
        admin_socket: Some(dir.socket(daemon)),
        workers,
        compression_threads: compression_threads(),
        ..RuntimeConfig::new(EntityName::osd(id), id.to_string(), identity)
    };
    run_node(node, endpoints, disk, queue, config)
}

fn compression_threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(COMPRESSION_THREADS_MAX)
}

/// What measures the network from and to this daemon's addresses.
fn net_agent(endpoints: &Endpoints, common: &Common) -> Result<Agent> {
    let addr = |(network, endpoint)| Some((network, endpoints.addr(endpoint).sock?.ip()));
    let addrs = [("public", Endpoint::Public), ("cluster", Endpoint::Cluster)].into_iter().filter_map(addr);
    Ok(Agent::new(addrs, port_range(common)?))
}

/// Opens a daemon's store, and creates it first if there is none.
fn open_store(
    dir: &ClusterDir,
    uuid: Uuid,
    size: u64,
    owner: &Daemon,
    common: &Common,
    founders: &str,
) -> Result<(StoreDisk, CompletionQueue)> {
    let path = osd_folder::store_of(&dir.data(owner));
    let explain = |e: OpenError| anyhow::Error::msg(osd_folder::why_not_open(&e, dir, owner));
    match Superblock::read(&path) {
        Ok(superblock) => osd_folder::check_owner(dir, owner, &superblock)?,
        Err(SuperblockError::Missing) => {
            osd_folder::check_mounted(&dir.data(owner))?;
            make_store(&path, uuid, size, owner, common.fsid, founders).map_err(explain)?;
        }
        Err(e) => return Err(explain(e.into())),
    }
    osd_folder::remember_mount(&dir.data(owner));
    // It may just have been moved here.
    store::durable::sync_folder(&dir.data(owner)).map_err(|e| explain(e.into()))?;
    let discard = conf::discards(&common.conf, &owner.to_string());
    let grows = matches!(owner, Daemon::Mon(_));
    let mut options = store::Options { discard, grows, ..store::Options::default() };
    if let Daemon::Osd(_) = owner {
        store::Store::grow(&path, size).map_err(explain)?;
        options.share = osds_on_same_device(dir, &path);
        options.compression_threads = compression_threads();
    }
    let (mut disk, completions) = StoreDisk::open(&path, options).map_err(explain)?;
    if let Daemon::Osd(_) = owner {
        // Until the OSD has loaded its PGs and sizes the caches. Their logs would fill larger ones, and are never read again.
        disk.set_cache_bytes(14 << 20);
    }
    Ok((disk, completions))
}

/// The OSDs of this cluster whose stores share a file system with this one, and therefore its free space.
fn osds_on_same_device(dir: &ClusterDir, store: &Path) -> Share {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let (dir, root, store) = (dir.clone(), real(dir.root()), real(store));
    Share::Shared(Arc::new(move || {
        let mounts = Mounts::read();
        let device = |path: &Path| mounts.device(path, |link| std::fs::read_link(link).ok());
        let ours = device(&store);
        let folder = |d: &Daemon| root.join(dir.data(d).strip_prefix(dir.root()).unwrap_or(Path::new("")));
        let is_on_it = |d: &Daemon| matches!(d, Daemon::Osd(_)) && device(&folder(d)) == ours;
        dir.daemons().map_or(1, |all| all.iter().filter(|d| is_on_it(d)).count() as u64)
    }))
}
