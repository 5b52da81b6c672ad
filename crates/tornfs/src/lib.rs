//! `spirula-tornfs BACKING MOUNTPOINT [--seed N] [--lie] [--no-direct]`: a file system that loses unsynced writes.
//!
//! Tests with `kill -9` prove nothing about syncs, because the page cache survives. On this file system, unsynced
//! writes exist only in the memory of this process.
//!
//! It prints `mounted` and reads commands from standard input:
//! - `cut` simulates a power failure: each unsynced write is kept, dropped or torn, depending on the seed. It prints
//!   how many, and exits.
//! - `fail read|write|sync FILE [TIMES]` returns EIO for files whose path ends in FILE.
//! - `slow read|write|sync FILE MS` delays requests for such files, and all others, since requests are handled one by
//!   one.
//! - `heal` ends both.
//! - `off N` lets N more syncs, renames and removals succeed. Then all requests fail, so that a later `cut` shows
//!   a power failure at exactly that step.
//!
//! At the end of the input it syncs everything and unmounts. With `--lie`, syncs succeed without effect; a test that
//! passes with it proves nothing. With `--no-direct` it refuses `O_DIRECT`, as tmpfs used to.
//!
//! Changes to folders are durable at once, as on a disk mounted with `dirsync`; only contents and sizes of files can be
//! lost.

#![allow(clippy::disallowed_methods, reason = "a file system has threads")]

mod file;
mod fs;

use std::io::BufRead;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

use file::Fate;
use fs::{State, TornFs};

struct Args {
    backing: PathBuf,
    mountpoint: PathBuf,
    seed: u64,
    lie: bool,
    no_direct: bool,
}

fn parse() -> Option<Args> {
    let (mut paths, mut seed, mut lie, mut no_direct) = (Vec::new(), 1, false, false);
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--lie" => lie = true,
            "--no-direct" => no_direct = true,
            "--seed" => seed = args.next()?.parse().ok()?,
            _ => paths.push(PathBuf::from(arg)),
        }
    }
    let [backing, mountpoint]: [PathBuf; 2] = paths.try_into().ok()?;
    Some(Args { backing, mountpoint, seed, lie, no_direct })
}

pub fn main() -> ExitCode {
    let Some(args) = parse() else {
        eprintln!("usage: spirula-tornfs BACKING MOUNTPOINT [--seed N] [--lie] [--no-direct]");
        return ExitCode::from(2);
    };
    match serve(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("spirula-tornfs: {}: {e}", args.mountpoint.display());
            ExitCode::FAILURE
        }
    }
}

fn serve(args: &Args) -> std::io::Result<()> {
    let state = Arc::new(Mutex::new(State::new(&args.backing, args.lie, args.no_direct)));
    let mut config = fuser::Config::default();
    config.mount_options = vec![fuser::MountOption::FSName("spirula-tornfs".to_owned())];
    let session = fuser::spawn_mount(TornFs(Arc::clone(&state)), &args.mountpoint, &config)?;
    println!("mounted");
    let mut torn = false;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        if line.trim() != "cut" {
            println!("{}", if fs::lock(&state).command(&line) { "done" } else { "what?" });
            continue;
        }
        {
            let Fate { kept, torn: t, dropped } = fs::lock(&state).cut(args.seed)?;
            println!("of {} unsynced writes {kept} were kept, {t} torn, {dropped} dropped", kept + t + dropped);
            torn = true;
            break;
        }
    }
    if !torn {
        fs::lock(&state).sync_all()?;
    }
    // A lazy unmount, since threads of a killed daemon may still have files open for a moment.
    let detached = std::process::Command::new("umount").arg("--lazy").arg(&args.mountpoint).status()?;
    // The kernel ends the session when this process exits. A second unmount could affect another mount at the same
    // path.
    std::mem::forget(session);
    if detached.success() { Ok(()) } else { Err(std::io::Error::other("umount --lazy failed")) }
}
