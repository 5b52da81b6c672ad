//! The lock of a cluster's folder: a command that starts daemons holds it, so that no two start the same one.
//!
//! It is a kernel lock on a file in the folder, and is released when the process ends for whatever reason.

#![allow(unsafe_code, reason = "flock has no safe interface")]

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::dir::ClusterDir;
use crate::interrupt;

const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Released when it is dropped.
#[derive(Debug)]
pub struct Lock(#[expect(dead_code, reason = "the lock lives as long as the open file")] File);

/// Takes the lock for a command such as `up` or `start`. It waits for other commands, but not for an `up`.
///
/// # Errors
/// If an `up` holds the lock, or another command holds it for too long.
pub fn take(dir: &ClusterDir, command: &str) -> Result<Lock> {
    let path = dir.lock_file();
    let folder = path.parent().context("a file has a folder")?;
    store::durable::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let open = || OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut file = open().with_context(|| format!("cannot open {}", path.display()))?;
        // SAFETY: flock takes two numbers and touches no memory; the file is open.
        let is_free = unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } == 0;
        if is_free {
            // Only others read this. On a full disk, it cannot be written, and daemons must start nevertheless.
            let _ = file.set_len(0).and_then(|()| writeln!(file, "{command} {}", std::process::id()));
            return Ok(Lock(file));
        }
        let mut holder = String::new();
        file.rewind()?;
        file.read_to_string(&mut holder)?;
        // The file is empty if the holder has only just taken the lock.
        let (other, pid) = holder.trim().split_once(' ').unwrap_or(("command", "?"));
        if other == "up" || Instant::now() > deadline {
            bail!(
                "nothing was changed: another `spirula {other}` (process {pid}) is working on {dir}; wait for it to end"
            );
        }
        interrupt::check()?;
        std::thread::sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_any_of_our_folders_can_be_locked() {
        let root = std::env::temp_dir().join(format!("spirula-lock-{}", std::process::id()));
        let taken = ClusterDir::host(&root).and_then(|dir| take(&dir, "test"));
        let _ = std::fs::remove_dir_all(&root);
        taken.expect("it creates the folder of the lock");
    }

    #[test]
    fn a_full_disk_keeps_no_command_from_working() {
        let root = std::env::temp_dir().join(format!("spirula-lock-full-{}", std::process::id()));
        std::fs::create_dir_all(&root).expect("a temporary folder");
        let dir = ClusterDir::new(&root).expect("a path");
        std::os::unix::fs::symlink("/dev/full", dir.lock_file()).expect("a temporary folder");
        let taken = take(&dir, "test");
        let _ = std::fs::remove_dir_all(&root);
        taken.expect("the lock does not need its text");
    }
}
