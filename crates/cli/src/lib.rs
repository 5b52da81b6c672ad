//! The command line: clusters on this machine and their daemons.
//!
//! A cluster is a folder ([`dir::ClusterDir`]). `up` creates and starts it, `down` stops it; each daemon is a process
//! of this same program with the hidden command `run-daemon`. The binary provides the daemons themselves
//! ([`Programs`]).

#![allow(clippy::disallowed_methods, reason = "commands wait for other processes")]

/// Like `println!`, but ignores errors: a command must finish even if nobody reads its output any more.
#[macro_export]
macro_rules! say {
    ($($arg:tt)*) => { $crate::write_line(&mut std::io::stdout().lock(), format_args!($($arg)*)) };
}
/// Like `eprintln!`; see [`say!`].
#[macro_export]
macro_rules! complain {
    ($($arg:tt)*) => { $crate::write_line(&mut std::io::stderr().lock(), format_args!($($arg)*)) };
}

pub mod addresses;
pub mod args;
pub mod asok;
pub mod conf;
pub mod create;
pub mod crush;
mod dashboard;
pub mod dir;
pub mod disk;
pub mod drill;
pub mod enable_keys;
pub mod explain;
pub mod host;
pub mod interrupt;
pub mod keyrings;
pub mod launch;
mod layout;
pub mod lock;
mod manual;
pub mod mons;
mod net;
pub mod osd_folder;
pub mod ports;
pub mod process;
pub mod read_progress;
pub mod repairs;
mod socket;
pub mod suggest;
pub mod tools;
pub mod top;
pub mod up;
pub mod upgrade;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use args::{Command, StoreCommand};
use dir::{ClusterDir, Daemon};

/// What the binary provides: the daemons, and the tools that need them. Each returns the exit code.
pub trait Programs {
    fn run_daemon(&self, dir: &ClusterDir, daemon: &Daemon) -> Result<i32>;
    fn mon(&self, command: &args::MonCommand) -> Result<i32>;
    fn store(&self, command: &StoreCommand) -> Result<i32>;
    fn ceph(&self, args: &[String]) -> Result<i32>;
    fn rados(&self, args: &[String]) -> Result<i32>;
    fn rbd(&self, args: &[String]) -> Result<i32>;
}

const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// See [`say!`].
#[doc(hidden)]
pub fn write_line(out: &mut dyn std::io::Write, text: std::fmt::Arguments<'_>) {
    // There is nowhere to report an error to.
    let _ = out.write_fmt(format_args!("{text}\n"));
}

/// Runs a command and returns its exit code.
///
/// # Errors
/// To be printed after `spirula: `.
pub fn run(command: &Command, programs: &dyn Programs) -> Result<i32> {
    match command {
        Command::Up { dir, osds, mons, port, osd_size, set } => {
            let args = up::UpArgs { osds: *osds, mons: *mons, port: *port, osd_size: *osd_size, set: set.clone() };
            return up::up(&dir.path_for_new(), &args);
        }
        Command::Down { dir } => down(&dir.path())?,
        Command::Start { daemon, dir } => start(&dir.path(), daemon)?,
        Command::Stop { daemon, dir } => end_one(&dir.path(), daemon, libc::SIGTERM, STOP_TIMEOUT)?,
        Command::Kill { daemon, dir } => end_one(&dir.path(), daemon, libc::SIGKILL, KILL_TIMEOUT)?,
        Command::AddOsd { dir } => say!("{}", up::add_osd(&dir.path())?),
        Command::AddMon { dir } => say!("{}", mons::add(&dir.path())?),
        Command::RmMon { daemon, dir } => mons::rm(&dir.path(), daemon)?,
        Command::Upgrade(args) => return upgrade::run(args),
        Command::Drill { name, keep } => return drill::run(name.as_deref(), *keep),
        Command::WriteManual { folder } => manual::write(folder)?,
        Command::RunDaemon { daemon, dir } => {
            return programs.run_daemon(&ClusterDir::open(&dir.path())?, &daemon.parse()?);
        }
        Command::Host(command) => host::run(command)?,
        Command::Disk(command) => disk::run(command)?,
        Command::Net(command) => return net::run(command),
        Command::Explain(args) => return explain::run(args),
        Command::Top(args) => return top::run(args),
        Command::Repairs { dir } => repairs::show(&ClusterDir::open(&dir.path())?)?,
        Command::Store(command) => return programs.store(command),
        Command::Mon(command) => return programs.mon(command),
        Command::Auth(command) => return enable_keys::run(command),
        Command::Crush(command) => crush::run(command)?,
        Command::Ceph { args } => return programs.ceph(args),
        Command::Rados { args } => return programs.rados(args),
        Command::Rbd { args } => return programs.rbd(args),
    }
    Ok(0)
}

/// Stops all OSDs at the same time, so that they do not report each other as failed, then the monitors.
fn down(path: &Path) -> Result<()> {
    let dir = ClusterDir::open(path)?;
    // Without --dir, this may be the host on which somebody has a cluster to play with in another folder.
    if dir.is_host() {
        bail!(
            "{dir} is a host of a cluster: `spirula host stop` stops its daemons, unless data would become unavailable"
        );
    }
    let _lock = lock::take(&dir, "down")?;
    let daemons = dir.daemons()?;
    let (mons, osds): (Vec<Daemon>, Vec<Daemon>) =
        daemons.into_iter().filter(|d| process::pid(&dir, d).is_some()).partition(|d| matches!(d, Daemon::Mon(_)));
    if mons.is_empty() && osds.is_empty() {
        say!("no daemon is running in {dir}");
        return Ok(());
    }
    let count = mons.len() + osds.len();
    for group in [osds, mons] {
        let failed: Vec<String> = std::thread::scope(|scope| {
            let waits: Vec<_> = group.iter().map(|d| (d, scope.spawn(|| stop_or_kill(&dir, d)))).collect();
            waits
                .into_iter()
                .filter_map(|(d, wait)| match wait.join() {
                    Ok(Ok(())) => None,
                    Ok(Err(e)) => Some(format!("{e:#}")),
                    Err(_) => Some(format!("stopping {d} failed")),
                })
                .collect()
        });
        if !failed.is_empty() {
            bail!("{}", failed.join("; "));
        }
    }
    say!("stopped {count} daemon{}; the data is kept in {dir}", if count == 1 { "" } else { "s" });
    Ok(())
}

fn stop_or_kill(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    if process::end(dir, daemon, libc::SIGTERM, STOP_TIMEOUT).is_err() {
        process::end(dir, daemon, libc::SIGKILL, KILL_TIMEOUT)?;
    }
    let _ = std::fs::remove_file(dir.pid_file(daemon));
    Ok(())
}

/// Starts one daemon, unless it is already running.
///
/// # Errors
/// If there is no such daemon or it does not start.
pub fn start(path: &Path, name: &str) -> Result<()> {
    let dir = ClusterDir::open(path)?;
    let daemon: Daemon = name.parse()?;
    dir.find(&daemon)?;
    let lock = lock::take(&dir, "start")?;
    if dir.is_host() {
        host::service::start(&dir, &daemon)?;
        say!("{daemon} is running");
        return Ok(());
    }
    dir.update_paths()?;
    process::wait_dead(&dir, &daemon, START_TIMEOUT)?;
    if process::pid(&dir, &daemon).is_some() {
        say!("{daemon} is already running");
        return Ok(());
    }
    if !dir.daemon_keyring(&daemon).exists() && keyrings::uses_keys(&dir.conf()?) {
        match &daemon {
            Daemon::Mon(_) => keyrings::make_for_mon(&dir, &daemon)?,
            Daemon::Osd(_) => launch::register(&dir, &daemon)?,
        }
    }
    launch::sync_for_next_start(&dir);
    let mut child = process::spawn(&dir, &daemon)?;
    drop(lock);
    process::wait_ready(&dir, &daemon, &mut child, START_TIMEOUT)?;
    say!("started {daemon}");
    Ok(())
}

fn end_one(path: &Path, name: &str, signal: i32, timeout: Duration) -> Result<()> {
    let dir = ClusterDir::open(path)?;
    let daemon: Daemon = name.parse()?;
    dir.find(&daemon)?;
    let was_running = process::end(&dir, &daemon, signal, timeout)?;
    let _ = std::fs::remove_file(dir.pid_file(&daemon));
    match (was_running, signal) {
        (false, _) => say!("{daemon} was not running"),
        (true, libc::SIGKILL) => say!("killed {daemon}"),
        (true, _) => say!("stopped {daemon}"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_leaves_the_daemons_of_a_host_alone() {
        let root = std::env::temp_dir().join(format!("spirula-down-{}", std::process::id()));
        let host = ClusterDir::host(&root).expect("a path");
        for file in [host.conf_file(), host.lock_file()] {
            std::fs::create_dir_all(file.parent().expect("a file has a folder")).expect("a temporary folder");
        }
        let written =
            std::fs::write(host.conf_file(), "").map_err(anyhow::Error::from).and_then(|()| host.write_layout());
        let refused = down(&root).map_err(|e| e.to_string());
        let _ = std::fs::remove_dir_all(&root);
        written.expect("there is space");
        assert!(refused.as_ref().is_err_and(|why| why.contains("`spirula host stop`")), "{refused:?}");
    }
}
