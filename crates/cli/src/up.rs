//! `spirula up`: creates a cluster if necessary, starts it, and waits until it is healthy.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::create::{create, make_osd, warn_of_ineffective};
use crate::dir::{ClusterDir, Daemon};
use crate::ports::{self, OSDS_MAX};
use crate::{dashboard, interrupt, launch, lock, process};

/// The settings of a new cluster.
#[derive(Debug, Clone)]
pub struct UpOptions {
    pub osds: i32,
    pub mons: i32,
    pub port: Option<u16>,
    /// `None`: an equal share of the file system's free space.
    pub osd_size: Option<u64>,
    /// `OPTION=VALUE` as given.
    pub set: Vec<String>,
}

/// The options that the user gave. For an existing cluster, they must match it.
#[derive(Debug, Clone, Default)]
pub struct UpArgs {
    pub osds: Option<i32>,
    pub mons: Option<i32>,
    pub port: Option<u16>,
    pub osd_size: Option<u64>,
    pub set: Vec<String>,
}

impl UpArgs {
    fn with_defaults(&self) -> UpOptions {
        UpOptions {
            osds: self.osds.unwrap_or(3),
            mons: self.mons.unwrap_or(1),
            port: self.port,
            osd_size: self.osd_size,
            set: self.set.clone(),
        }
    }
}

/// Starts the cluster in `path`, and creates it first if necessary.
///
/// # Errors
/// One line: what failed, why, and what to do. Daemons that did start keep running, so that the user can examine them.
pub fn up(path: &Path, args: &UpArgs) -> Result<i32> {
    let dir = ClusterDir::new(path)?;
    interrupt::catch();
    let result = up_in(&dir, args);
    if !interrupt::is_interrupted() {
        return result.map(|()| 0);
    }
    if !dir.holds_cluster() {
        dir.remove_leftovers();
        complain!("spirula: interrupted before the cluster was created; nothing is left in {dir}");
        return Ok(interrupt::EXIT_CODE);
    }
    let daemons = dir.daemons()?;
    let running = daemons.iter().filter(|d| process::pid(&dir, d).is_some()).count();
    complain!(
        "spirula: interrupted with {running} of {} daemons running: continue with `spirula up --dir {dir}`, or stop them \
         with `spirula down --dir {dir}`",
        daemons.len()
    );
    Ok(interrupt::EXIT_CODE)
}

/// Creates and starts a cluster without printing anything. The caller handles Ctrl-C.
///
/// # Errors
/// Like [`up`].
pub fn up_quietly(dir: &ClusterDir, options: &UpOptions) -> Result<()> {
    let lock = create(dir, options)?;
    let daemons = dir.daemons()?;
    launch::start_all(dir, &daemons.iter().collect::<Vec<_>>())?;
    drop(lock);
    launch::wait_healthy(dir).map(drop)
}

fn up_in(dir: &ClusterDir, args: &UpArgs) -> Result<()> {
    let start = Instant::now();
    if dir.is_host() {
        bail!("{dir} is a host of a cluster: `spirula host start` starts its daemons");
    }
    let is_new = !dir.holds_cluster();
    let lock = if !is_new {
        dir.check_layout()?;
        check_matches(dir, args)?;
        lock::take(dir, "up")?
    } else {
        warn_of_ineffective(&args.set);
        create(dir, &args.with_defaults())?
    };
    dir.update_paths()?;
    let daemons = dir.daemons()?;
    if daemons.iter().all(is_osd) {
        bail!(
            "{dir} has no monitor left: run `spirula down --dir {dir}`, then `spirula mon rebuild --dir {dir} --from-osds \
             {dir}/osd.*` to make one from the maps of the OSDs, then `spirula up --dir {dir}`"
        );
    }
    let (stopped, mut failed) = launch::stopped(dir, &daemons)?;
    if stopped.is_empty() && failed.is_empty() {
        say!("the cluster in {dir} is already running; nothing was changed");
        return Ok(());
    }
    failed.extend(launch::try_start_all(dir, &stopped)?);
    drop(lock);
    for daemon in &failed {
        complain!("spirula: {:#}", daemon.why);
    }
    let osds = count(&daemons, is_osd);
    let mut running: Vec<&Daemon> =
        daemons.iter().filter(|d| is_osd(d) && !failed.iter().any(|f| f.name == **d)).collect();
    let check_any_runs = |running: &[&Daemon]| match running.is_empty() && osds > 0 {
        true => bail!("no OSD is running in {dir}"),
        false => Ok(()),
    };
    check_any_runs(&running)?;
    let health = launch::wait_healthy(dir)?;
    // Some reasons to stop show only in the monitors' maps.
    for exited in running.extract_if(.., |osd| process::pid(dir, osd).is_none()) {
        complain!("spirula: {exited} has exited{}", process::last_log_line(dir, exited));
    }
    check_any_runs(&running)?;
    let running = running.len();
    let enabled = if is_new { dashboard::enable(dir) } else { Ok(()) };
    let page = enabled.and_then(|()| dashboard::address(dir));
    say!(
        "{health} after {:.1} s: {} OSDs, {} in {dir}",
        start.elapsed().as_secs_f64(),
        if running == osds { osds.to_string() } else { format!("{running} of {osds}") },
        match count(&daemons, |d| !is_osd(d)) {
            1 => "one monitor".to_owned(),
            n => format!("{n} monitors"),
        }
    );
    print_usage(dir, osds == 1 && health.contains("TOO_FEW_OSDS"));
    // The cluster works without it.
    match page {
        Ok(Some(address)) => say!("  {address:<44} # the dashboard; its keys: ceph auth get-key client.admin"),
        Ok(None) => {}
        Err(why) => complain!("spirula: the dashboard is not available: {why:#}"),
    }
    Ok(())
}

fn is_osd(daemon: &Daemon) -> bool {
    matches!(daemon, Daemon::Osd(_))
}

fn count(daemons: &[Daemon], which: impl Fn(&Daemon) -> bool) -> usize {
    daemons.iter().filter(|d| which(d)).count()
}

fn print_usage(dir: &ClusterDir, needs_second_osd: bool) {
    say!("  export CEPH_CONF={}", dir.conf_file().display());
    say!("  ceph -s                                      # or: spirula ceph -s");
    if needs_second_osd {
        let command = format!("spirula add-osd --dir {dir}");
        say!("  {command:<44} # pools with three copies need two OSDs to accept writes");
    }
    say!("  ceph osd pool create data && rados -p data put greeting /etc/hostname");
    say!("  spirula down --dir {dir}");
}

/// `up` does not change an existing cluster: for options that do not match it, the error says which command to use.
fn check_matches(dir: &ClusterDir, args: &UpArgs) -> Result<()> {
    let conf = dir.conf()?;
    let number = |section: &str, key: &str| conf.get(section, key).and_then(types::options::parse_size);
    let daemons = dir.daemons()?;
    let osds = daemons.iter().filter(|d| matches!(d, Daemon::Osd(_))).count();
    let mons = daemons.len() - osds;
    if let Some(wanted) = args.osds.filter(|n| usize::try_from(*n) != Ok(osds)) {
        let how = match usize::try_from(wanted).is_ok_and(|n| n > osds) {
            true => format!("add more with `spirula add-osd --dir {dir}`"),
            false => "remove one with `ceph osd purge` (`spirula explain osd.N` says if that is safe)".to_owned(),
        };
        bail!("--osds {wanted}: the cluster in {dir} already has {osds} OSDs; {how}");
    }
    if let Some(wanted) = args.mons.filter(|n| usize::try_from(*n) != Ok(mons)) {
        bail!(
            "--mons {wanted}: the cluster in {dir} already has {mons}; use `spirula add-mon` and `spirula rm-mon` to \
             change that"
        );
    }
    if let Some(wanted) = args.port.filter(|p| number("spirula", "port").is_some_and(|port| port != u64::from(*p))) {
        bail!("--port {wanted}: the ports of an existing cluster cannot be changed; omit the option");
    }
    if let Some(wanted) =
        args.osd_size.filter(|s| number("global", "bluestore_block_size").is_some_and(|size| size != *s))
    {
        bail!(
            "--osd-size {wanted}: the cluster in {dir} already exists; to enlarge its OSDs, change bluestore_block_size in \
             {} and restart them (they cannot shrink)",
            dir.conf_file().display()
        );
    }
    if !args.set.is_empty() {
        bail!(
            "--set: the cluster in {dir} already exists; change its options with `ceph config set`, or edit {}",
            dir.conf_file().display()
        );
    }
    Ok(())
}

/// Adds an OSD to a running cluster, and returns its ID.
///
/// # Errors
/// If all reserved ports are in use, or the OSD does not start.
pub fn add_osd(path: &Path) -> Result<i32> {
    let dir = ClusterDir::open(path)?;
    if dir.is_host() {
        bail!("on a host of a cluster, each OSD has a disk of its own: use `spirula disk add`");
    }
    let _lock = lock::take(&dir, "add-osd")?;
    let taken = dir.daemons()?.into_iter().filter_map(|daemon| daemon.osd_id());
    let id = taken.max().map_or(0, |max| max + 1);
    if id >= i32::from(OSDS_MAX) {
        bail!("no free OSD ID: a cluster on one machine can have IDs 0 to {}", OSDS_MAX - 1);
    }
    let conf = dir.conf()?;
    let has_range =
        ["ms_bind_port_min", "ms_bind_port_max"].iter().any(|o| conf.get(&format!("osd.{id}"), o).is_some());
    if let Some(base) = conf.get("spirula", "port").filter(|_| !has_range).and_then(|port| port.parse().ok()) {
        ports::check_osd(base, id)?;
    }
    dir.update_paths()?;
    make_osd(&dir, id)?;
    launch::start_all(&dir, &[&Daemon::Osd(id)])?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_monitors_a_rebuild_is_advised() {
        let folder = std::env::temp_dir().join(format!("spirula-up-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("osd.0")).expect("the folder can be written");
        std::fs::write(folder.join("ceph.conf"), "[global]\n").expect("the folder can be written");
        let dir = ClusterDir::new(&folder).expect("a path");
        dir.write_layout().expect("the folder can be written");
        let error = up_in(&dir, &UpArgs::default()).expect_err("there is no monitor").to_string();
        let _ = std::fs::remove_dir_all(&folder);
        assert!(error.contains("`spirula mon rebuild"), "{error}");
    }
}
