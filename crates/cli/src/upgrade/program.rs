//! The program that a daemon runs, which may have been replaced on the disk, and how to go back to it.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::dir::{ClusterDir, Daemon, is_same};
use crate::host::service;
use crate::process;

/// The file that a process runs, even if it has been deleted.
fn of_process(pid: i32) -> PathBuf {
    format!("/proc/{pid}/exe").into()
}

/// Whether a daemon runs this program, or an identical copy. Its version does not tell: that of a program with uncommitted
/// changes is the same.
pub(super) fn is_current(dir: &ClusterDir, daemon: &Daemon) -> Result<bool> {
    let Some(pid) = process::pid(dir, daemon) else { return Ok(false) };
    let own = Path::new("/proc/self/exe");
    let is_equal = is_same(&of_process(pid), own) || has_same_bytes(&of_process(pid), own)?;
    Ok(is_equal)
}

fn has_same_bytes(a: &Path, b: &Path) -> Result<bool> {
    let open = |path: &Path| File::open(path).with_context(|| format!("cannot read {}", path.display()));
    let (mut a, mut b) = (open(a)?, open(b)?);
    if a.metadata()?.size() != b.metadata()?.size() {
        return Ok(false);
    }
    let (mut ours, mut theirs) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    loop {
        let read = a.read(&mut ours)?;
        if read == 0 {
            return Ok(true);
        }
        b.read_exact(&mut theirs[..read])?;
        if ours[..read] != theirs[..read] {
            return Ok(false);
        }
    }
}

/// Makes `previous` a link to the program, or a copy of what still runs of it. A part of a copy would only fill the disk.
fn keep(running: &Path, program: Option<&Path>, previous: &Path) -> io::Result<()> {
    let temporary = previous.with_extension("new");
    let _ = std::fs::remove_file(&temporary);
    let written = match program {
        Some(program) => symlink(program, &temporary),
        None => std::fs::copy(running, &temporary)
            .and_then(|_| std::fs::set_permissions(&temporary, PermissionsExt::from_mode(0o755)))
            .and_then(|()| File::open(&temporary)?.sync_all()),
    };
    written.and_then(|()| store::durable::rename(&temporary, previous)).inspect_err(|_| {
        let _ = std::fs::remove_file(&temporary);
    })
}

/// The program that daemons run before an upgrade.
pub(super) struct OldProgram(Option<PathBuf>);

impl OldProgram {
    /// Finds it by the first daemon that runs another program than this one. `spirula.previous`, in the cluster's folder or
    /// in `/var/lib/ceph`, leads to it from then on. If it has been replaced on the disk, that is a copy.
    pub fn find(dir: &ClusterDir, daemons: &[Daemon]) -> Result<Self> {
        let previous = dir.state_file("previous");
        let mut old = daemons.iter().filter(|daemon| !is_current(dir, daemon).unwrap_or(true));
        let Some(pid) = old.find_map(|daemon| process::pid(dir, daemon)) else {
            return Ok(Self(previous.exists().then_some(previous)));
        };
        let running = of_process(pid);
        let path = std::fs::read_link(&running).with_context(|| format!("cannot read {}", running.display()))?;
        if is_same(&previous, &running) {
            return Ok(Self(Some(path)));
        }
        let is_there = is_same(&path, &running);
        keep(&running, is_there.then_some(&*path), &previous)
            .with_context(|| format!("cannot keep the old program as {}; nothing was changed", previous.display()))?;
        Ok(Self(Some(if is_there { path } else { previous })))
    }

    /// How to go back after `daemon` did not come up, or the cluster did not recover. The old program cannot
    /// read the stores of the `converted` daemons.
    pub fn way_back(&self, dir: &ClusterDir, daemon: &Daemon, converted: &[Daemon]) -> String {
        let go_on = format!("to go on, run `spirula upgrade --dir {dir}` again");
        let Some(old) = &self.0 else { return go_on };
        let old = old.display();
        if converted.contains(daemon) {
            return format!("{go_on}; {daemon} cannot go back, because its store has a new format");
        }
        // All units have the same program.
        if let Some(other) = converted.first().filter(|_| service::has_systemd(dir)) {
            return format!("{go_on}; this host cannot go back, because the store of {other} has a new format");
        }
        if service::has_systemd(dir) {
            let path = service::program_of_units(dir).unwrap_or_default();
            let then = if self.knows_upgrade() {
                "spirula upgrade".to_owned()
            } else {
                format!("systemctl restart {}", service::unit(daemon))
            };
            // `cp` cannot write to a program that runs.
            return format!("{go_on}; to go back, `install -m 755 {old} {}`, then `{then}`", path.display());
        }
        if process::pid(dir, daemon).is_none() {
            return format!("{go_on}; to go back, `{old} start {daemon} --dir {dir}`");
        }
        match converted.is_empty() && self.knows_upgrade() {
            true => format!("{go_on}; to go back, `{old} upgrade --dir {dir}`"),
            false => format!("{go_on}; to go back, `{old} stop {daemon} --dir {dir}`, then `start`"),
        }
    }

    fn knows_upgrade(&self) -> bool {
        let Some(old) = &self.0 else { return false };
        let mut help = Command::new(old);
        help.args(["upgrade", "--help"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        help.status().is_ok_and(|status| status.success())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_cannot_be_kept_leaves_no_copy() {
        let folder = std::env::temp_dir().join(format!("spirula-keep-{}", std::process::id()));
        let (program, previous) = (folder.join("program"), folder.join("spirula.previous"));
        std::fs::create_dir_all(previous.join("in the way")).expect("a temporary folder");
        std::fs::write(&program, "program").expect("a temporary folder");
        let kept = [None, Some(&*program)].map(|path| keep(&program, path, &previous).is_ok());
        let left = std::fs::read_dir(&folder).map(Iterator::count).ok();
        let again = std::fs::remove_dir_all(&previous).and_then(|()| keep(&program, None, &previous));
        let found = std::fs::read_to_string(&previous).ok();
        let _ = std::fs::remove_dir_all(&folder);
        assert_eq!((kept, left), ([false, false], Some(2)));
        assert_eq!((again.is_ok(), found.as_deref()), (true, Some("program")));
    }

    #[test]
    fn a_copy_is_the_same_program_and_a_changed_one_is_not() {
        let folder = std::env::temp_dir().join(format!("spirula-program-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a temporary folder");
        let write = |name: &str, bytes: &[u8]| {
            std::fs::write(folder.join(name), bytes).expect("a temporary folder");
            folder.join(name)
        };
        let mut bytes = vec![7; 3 << 20];
        let (program, copy) = (write("a", &bytes), write("b", &bytes));
        bytes[2 << 20] = 8;
        let (changed, longer) = (write("c", &bytes), write("d", &[&bytes[..], &[1]].concat()));
        let found = [copy, changed, longer].map(|other| has_same_bytes(&program, &other).expect("both can be read"));
        let _ = std::fs::remove_dir_all(&folder);
        assert_eq!(found, [true, false, false]);
    }
}
