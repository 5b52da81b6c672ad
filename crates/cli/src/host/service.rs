//! Starts this host's daemons: through systemd, which also does so at boot, or directly where there is no systemd.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::dir::{ClusterDir, Daemon, is_same, write_file};
use crate::{launch, lock, process};

/// The files of the package, where the program is `/usr/bin/spirula`.
const UNITS: [(&str, &str); 3] = [
    (TARGET, include_str!("units/spirula.target")),
    ("spirula-mon@.service", include_str!("units/spirula-mon@.service")),
    ("spirula-osd@.service", include_str!("units/spirula-osd@.service")),
];
const TARGET: &str = "spirula.target";
const LOGROTATE: &str = include_str!("units/logrotate");
const PROGRAM: &str = "/usr/bin/spirula";
/// What `ProtectHome` and `PrivateTmp` in the units hide from daemons.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether systemd starts the daemons of this host. With `--root`, it knows nothing of them.
pub(crate) fn has_systemd(dir: &ClusterDir) -> bool {
    dir.root() == Path::new("/") && Path::new("/run/systemd/system").exists()
}

pub(crate) fn unit(daemon: &Daemon) -> String {
    match daemon {
        Daemon::Mon(id) => format!("spirula-mon@{id}.service"),
        Daemon::Osd(id) => format!("spirula-osd@{id}.service"),
    }
}

fn systemctl(args: &[&str]) -> Result<()> {
    // Ctrl-C is for this program, which may be about to start again what systemctl stops.
    let output = Command::new("systemctl").args(args).process_group(0).output().context("cannot run systemctl")?;
    if !output.status.success() {
        bail!("`systemctl {}` failed: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// A command that changes what starts at boot. systemctl does not sync its links.
fn systemctl_durably(args: &[&str]) -> Result<()> {
    let result = systemctl(args);
    for target in [TARGET, "multi-user.target"] {
        let links = Path::new("/etc/systemd/system").join(format!("{target}.wants"));
        if links.is_dir() {
            store::durable::sync_folder(&links).with_context(|| format!("cannot sync {}", links.display()))?;
        }
    }
    result
}

/// Checks that systemd can start daemons from where this program is.
///
/// # Errors
/// If its folder is hidden from them.
pub(crate) fn check_program(dir: &ClusterDir) -> Result<()> {
    if !has_systemd(dir) || is_packaged(dir) { Ok(()) } else { check_place(&program()?) }
}

fn check_place(program: &Path) -> Result<()> {
    match HIDDEN.iter().find(|folder| program.starts_with(folder)) {
        Some(folder) => bail!(
            "daemons cannot use {}, because systemd hides {folder} from them: move it to /usr/local/bin first; nothing \
             was changed",
            program.display()
        ),
        None => Ok(()),
    }
}

fn program() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of this program")
}

/// Syncs this program, which may have been copied a moment ago. After a power failure, no other may be able to open the stores.
pub(crate) fn sync_program() -> Result<()> {
    let program = program()?;
    match File::open(&program).and_then(|file| file.sync_all()).and_then(|()| store::durable::sync_parent(&program)) {
        // Read-only file systems cannot be synced.
        Err(e) if matches!(e.kind(), ErrorKind::InvalidInput | ErrorKind::ReadOnlyFilesystem) => Ok(()),
        synced => synced.with_context(|| format!("cannot sync {}", program.display())),
    }
}

/// Whether a package has installed the units.
fn is_packaged(dir: &ClusterDir) -> bool {
    ["lib", "usr/lib"].iter().any(|lib| dir.root().join(lib).join("systemd/system/spirula.target").exists())
}

/// The program that systemd starts.
pub(crate) fn program_of_units(dir: &ClusterDir) -> Result<PathBuf> {
    if is_packaged(dir) { Ok(PathBuf::from(PROGRAM)) } else { program() }
}

/// Makes this program the one that the host's daemons run from their next start on.
///
/// # Errors
/// If a package decides that, and has another one.
pub(crate) fn use_this_program(dir: &ClusterDir) -> Result<()> {
    check_program(dir)?;
    let started = program_of_units(dir)?;
    if has_systemd(dir) && !is_same(&started, &program()?) {
        bail!(
            "this host's daemons run {0}, from the package: use `{0} upgrade`; nothing was changed",
            started.display()
        );
    }
    install(dir)
}

/// Writes the units and the configuration of `logrotate`, unless a package has installed them.
pub(crate) fn install(dir: &ClusterDir) -> Result<()> {
    sync_program()?;
    let program = program()?;
    let ours = |text: &str| text.replace(PROGRAM, &program.display().to_string());
    for folder in [dir.run(), dir.logs()] {
        store::durable::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let logrotate = dir.root().join("etc/logrotate.d");
    if logrotate.is_dir() && !logrotate.join("00-spirula").exists() {
        write_file(&logrotate.join("00-spirula"), &ours(LOGROTATE))?;
    }
    let folder = dir.root().join("etc/systemd/system");
    if is_packaged(dir) {
        return use_packaged_units(dir, &folder);
    }
    if !folder.is_dir() {
        return Ok(());
    }
    for (name, text) in UNITS {
        write_file(&folder.join(name), &ours(text))?;
    }
    if has_systemd(dir) {
        systemctl(&["daemon-reload"])?;
        systemctl_durably(&["enable", TARGET])?;
    }
    Ok(())
}

/// Removes the units that this program wrote before the package was installed: systemd prefers those in `/etc`, and would
/// start the old program.
fn use_packaged_units(dir: &ClusterDir, folder: &Path) -> Result<()> {
    let written: Vec<PathBuf> = UNITS.iter().map(|(name, _)| folder.join(name)).filter(|unit| unit.exists()).collect();
    for unit in &written {
        std::fs::remove_file(unit).with_context(|| format!("cannot remove {}", unit.display()))?;
    }
    if written.is_empty() || !has_systemd(dir) {
        return Ok(());
    }
    systemctl(&["daemon-reload"])?;
    // Their links still lead to the removed files.
    systemctl_durably(&["reenable", TARGET])?;
    dir.daemons()?.iter().try_for_each(|daemon| systemctl_durably(&["reenable", &unit(daemon)]))
}

/// Starts a daemon, now and at each boot.
///
/// # Errors
/// Why it does not start, in one line.
pub(crate) fn start(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    if process::pid(dir, daemon).is_some() {
        return process::wait_answering(dir, daemon, START_TIMEOUT);
    }
    if !has_systemd(dir) {
        return launch::start_in_parallel(dir, &[daemon])?.into_iter().next().map_or(Ok(()), |failed| Err(failed.why));
    }
    let unit = unit(daemon);
    // One that has failed too often is not started otherwise.
    let _ = systemctl(&["reset-failed", &unit]);
    systemctl_durably(&["enable", "--now", &unit]).map_err(|e| match last_line(&dir.log_file(daemon)) {
        Some(line) => anyhow::anyhow!("{daemon} does not start: {line}"),
        None => e,
    })?;
    // Active, as after a boot. Without the option, it would start daemons that somebody has stopped.
    systemctl(&["start", "--job-mode=ignore-dependencies", TARGET])
}

fn last_line(log: &Path) -> Option<String> {
    let log = std::fs::read(log).ok()?;
    String::from_utf8_lossy(&log).lines().rfind(|line| !line.trim().is_empty()).map(|line| line.trim().to_owned())
}

/// Stops a daemon; it is not started at boot any more.
pub(crate) fn remove(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    if has_systemd(dir) {
        return systemctl_durably(&["disable", "--now", &unit(daemon)]);
    }
    stop(dir, daemon)
}

/// Stops a daemon until it is started again, or the host is.
pub(crate) fn stop(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    if has_systemd(dir) {
        return systemctl(&["stop", &unit(daemon)]);
    }
    process::end(dir, daemon, libc::SIGTERM, crate::STOP_TIMEOUT)?;
    let _ = std::fs::remove_file(dir.pid_file(daemon));
    Ok(())
}

/// Restarts a daemon, or starts it if it does not run.
///
/// # Errors
/// Why it does not start, in one line.
pub(crate) fn restart(dir: &ClusterDir, daemon: &Daemon, timeout: Duration) -> Result<()> {
    stop(dir, daemon)?;
    if has_systemd(dir) {
        return start(dir, daemon).and_then(|()| process::wait_loaded(dir, daemon, timeout));
    }
    let mut child = process::spawn(dir, daemon)?;
    process::wait_ready(dir, daemon, &mut child, timeout)
}

/// Starts all daemons of this host. One that does not start keeps no other from starting.
///
/// # Errors
/// If any does not start.
pub(crate) fn start_all(dir: &ClusterDir) -> Result<()> {
    let _lock = lock::take(dir, "host-start")?;
    let daemons = dir.daemons()?;
    let failed: Vec<String> = if has_systemd(dir) {
        daemons.iter().filter_map(|daemon| start(dir, daemon).err()).map(|e| format!("{e:#}")).collect()
    } else {
        let stopped: Vec<&Daemon> = daemons.iter().filter(|daemon| process::pid(dir, daemon).is_none()).collect();
        launch::start_in_parallel(dir, &stopped)?.into_iter().map(|failed| format!("{:#}", failed.why)).collect()
    };
    for why in &failed {
        complain!("spirula: {why}");
    }
    let running = daemons.len() - failed.len();
    if !failed.is_empty() {
        bail!("{running} of {} daemons are running", daemons.len());
    }
    say!("{running} daemons are running");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_of_a_package_replace_those_from_before() {
        let root = std::env::temp_dir().join(format!("spirula-units-{}", std::process::id()));
        let (ours, packaged) = (root.join("etc/systemd/system"), root.join("usr/lib/systemd/system"));
        for folder in [&ours, &packaged] {
            std::fs::create_dir_all(folder).expect("a temporary folder");
        }
        let dir = ClusterDir::host(&root).expect("a path");
        let count = || std::fs::read_dir(&ours).map(Iterator::count).unwrap_or_default();
        install(&dir).expect("a temporary folder");
        let before = count();
        std::fs::write(packaged.join("spirula.target"), "").expect("a temporary folder");
        let installed = install(&dir);
        let after = count();
        let _ = std::fs::remove_dir_all(&root);
        installed.expect("a temporary folder");
        assert_eq!((before, after), (3, 0));
    }

    #[test]
    fn rotated_logs_disturb_no_other_process_with_the_number_of_a_daemon() {
        let folder = std::env::temp_dir().join(format!("spirula-logrotate-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a temporary folder");
        let script = LOGROTATE.split_once("postrotate").and_then(|(_, rest)| rest.split_once("endscript"));
        let script = script.expect("there is one").0.replace("kill -HUP", "echo");
        let script = script.replace("/run/ceph", &folder.display().to_string());
        // The first one is a daemon by its command line.
        let mut children = ["run-daemon", "other"].map(|name| {
            let mut command = Command::new("sh");
            command.args(["-c", "read x", name]).stdin(std::process::Stdio::piped()).spawn().expect("there is a shell")
        });
        for (osd, child) in children.iter().enumerate() {
            std::fs::write(folder.join(format!("ceph-osd.{osd}.pid")), format!("{}\n", child.id())).expect("a folder");
        }
        let done = Command::new("sh").args(["-ec", &script]).output().expect("there is a shell");
        let _ = (children.each_mut().map(std::process::Child::wait), std::fs::remove_dir_all(&folder));
        assert!(done.status.success());
        assert_eq!(String::from_utf8_lossy(&done.stdout), format!("{}\n", children[0].id()));
    }

    #[test]
    fn a_program_in_a_hidden_folder_is_refused() {
        let refused = |path: &str| check_place(Path::new(path)).map_err(|e| e.to_string()).err();
        for hidden in ["/root/spirula", "/home/me/target/release/spirula", "/tmp/spirula", "/var/tmp/spirula"] {
            let why = refused(hidden).unwrap_or_default();
            assert!(why.contains("move it to /usr/local/bin first"), "{hidden}: {why}");
        }
        for usable in ["/usr/local/bin/spirula", "/opt/root/spirula", "/homes/spirula"] {
            assert_eq!(refused(usable), None);
        }
    }
}
