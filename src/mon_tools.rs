//! `spirula mon rebuild`: rebuilds a monitor's store from the maps on the OSDs.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cli::args::MonCommand;
use cli::dir::{ClusterDir, Daemon, write_file};
use cli::{conf, keyrings, lock, process};
use mon::rebuild::{Fork, Found, Identity, LOST, rebuild};
use os::{Coll, ObjectRead};
use store::{Options, Store};
use types::{Epoch, GHObject, UTime};

use crate::daemon;
use crate::store_tools::{cannot_open, store_dir};

/// The number of objects per listing.
const LIST_BATCH: usize = 512;
/// Without the last one, the others do not open.
const STORE_FILES: [&str; 4] = ["wal", "kv", "block", "superblock"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command, and returns its exit code.
pub fn run(command: &MonCommand) -> Result<i32> {
    let MonCommand::Rebuild { dir, daemon, from_osds } = command;
    let dir = ClusterDir::open(&dir.path())?;
    let daemon: Daemon = daemon.parse()?;
    let Daemon::Mon(name) = &daemon else { bail!("{daemon} is not a monitor") };
    let _lock = lock::take(&dir, "mon-rebuild")?;
    check_all_lost(&dir, &daemon)?;
    check_no_majority(&dir, &daemon)?;
    let mut found = Found::default();
    for osd in from_osds {
        let before = found.full.len();
        let maps = collect(osd).with_context(|| format!("cannot read maps from {}", osd.display()))?;
        if let Err(Fork { epoch, modified: [others, its] }) = found.add(maps) {
            bail!(
                "map {epoch} of {} was made at {its}, but that of the OSDs named before it at {others}: those with the later one \
                 have run with monitors that had lost maps. Name only the OSDs of one kind, usually those with the earlier \
                 map; nothing was changed",
                osd.display()
            );
        }
        cli::say!("{}: {} new maps", osd.display(), found.full.len() - before);
    }
    let (fsid, addrs) = daemon::mon_identity(&dir, &daemon)?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let now = UTime::from_duration(now);
    let keyring = keyrings::recover(&dir, from_osds)?;
    let who = Identity { name: name.clone(), addrs, fsid, now, entropy: runtime::entropy()?, keyring };
    let ((first, newest), txn) = rebuild(&found, &who)?;
    let data = dir.make_data(&daemon)?;
    keyrings::write_recovered(&dir, &daemon, &who.keyring)?;
    // With an empty store of this kind, the monitor would found a new cluster.
    let (unfinished, path) = (data.join("store/unfinished"), data.join("store"));
    let _ = std::fs::remove_dir_all(&unfinished);
    daemon::make_mon_store(&unfinished, fsid, &daemon, name)?;
    let store = Store::open_unthreaded(&unfinished, Options { grows: true, ..Options::default() })?;
    store.submit(1, &txn)?;
    store.commit_step()?;
    store.close()?;
    // The other monitors are lost, so clients must connect to this one.
    let mut conf = dir.conf()?;
    conf.set("global", "mon_host", &who.addrs.in_brackets());
    write_file(&dir.conf_file(), conf.text())?;
    // File by file, since the store's folder may be a link or a mount point.
    for file in STORE_FILES {
        let moved = store::durable::rename(&unfinished.join(file), &path.join(file));
        moved.with_context(|| format!("cannot create a store in {}", path.display()))?;
    }
    let _ = std::fs::remove_dir_all(&unfinished);
    cli::say!("rebuilt {daemon} with the OSD maps of epochs {first} to {newest}; not recovered:");
    LOST.iter().for_each(|lost| cli::say!("  - {lost}"));
    cli::say!("start it with `spirula start {daemon} --dir {dir}`");
    Ok(0)
}

/// Existing monitors and stores know more than the OSDs, so a rebuild would lose data.
fn check_all_lost(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let store = dir.data(daemon).join("store");
    if STORE_FILES.iter().any(|file| store.join(file).exists()) {
        bail!("{} already exists; if it is damaged beyond repair, move it away first", store.display());
    }
    for other in dir.daemons()? {
        if matches!(other, Daemon::Mon(_)) && process::pid(dir, &other).is_some() {
            bail!("{other} is running, so a rebuild is not necessary: `spirula start {daemon}` lets {daemon} join it");
        }
    }
    Ok(())
}

/// Beside a majority of the monitors, a rebuilt one would begin a second cluster. Stopped ones on other hosts cannot be seen.
fn check_no_majority(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let mons = conf::monitors(&dir.conf()?, "client.admin")?;
    let (left, state) = if dir.is_host() {
        let socks = mons.iter().filter_map(|mon| mon.sock);
        (socks.filter(|sock| TcpStream::connect_timeout(sock, CONNECT_TIMEOUT).is_ok()).count(), "are running")
    } else {
        let has_store = |d: &&Daemon| matches!(d, Daemon::Mon(_)) && dir.data(d).join("store/superblock").exists();
        (dir.daemons()?.iter().filter(has_store).count(), "have a store")
    };
    // An earlier rebuild has left only one address.
    let all = mons.len().max(left + 1);
    if 2 * left > all {
        bail!(
            "{left} of {all} monitors {state}: if they have the cluster's state, a rebuild is not necessary, and {daemon} \
             gets it when it starts; if theirs is lost too, stop them and move their folders away first"
        );
    }
    Ok(())
}

/// Reads all maps in an OSD's store.
fn collect(osd: &Path) -> Result<Found> {
    let mut found = Found::default();
    let dir: PathBuf = store_dir(osd)?;
    let store = Store::open_read_only(&dir, Options::default()).map_err(|e| cannot_open(&dir, e))?;
    let reader = store.reader();
    let mut from = Some(GHObject::min());
    while let Some(at) = from {
        let (objects, next) = reader.list(Coll::Meta, &at, LIST_BATCH)?;
        for oid in objects {
            let name = oid.hobj.oid.to_string_lossy().into_owned();
            let epoch = |prefix: &str| name.strip_prefix(prefix).and_then(|n| n.parse::<Epoch>().ok());
            let (maps, epoch) = match (epoch("osdmap."), epoch("inc_osdmap.")) {
                (Some(epoch), _) => (&mut found.full, epoch),
                (_, Some(epoch)) => (&mut found.inc, epoch),
                _ => continue,
            };
            match reader.read(Coll::Meta, &oid, 0, u64::MAX) {
                Ok(bytes) => maps.extend(bytes.filter(|bytes| !bytes.is_empty()).map(|bytes| (epoch, bytes))),
                Err(e) => {
                    cli::complain!("{}: cannot read {name}: {e}", osd.display());
                    found.unreadable.insert(epoch);
                }
            }
        }
        from = next;
    }
    Ok(found)
}
