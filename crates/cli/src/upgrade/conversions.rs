//! Remembers which stores an upgrade converts to a new format, also for its next attempt. The old program cannot read them.

use std::path::PathBuf;

use anyhow::Result;

use super::plan::will_be_converted;
use crate::dir::{ClusterDir, Daemon, write_file};

fn file(dir: &ClusterDir) -> PathBuf {
    dir.state_file("converting")
}

/// To be called before a daemon is restarted.
pub(super) fn expect(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    if !will_be_converted(dir, daemon) {
        return Ok(());
    }
    let earlier = std::fs::read_to_string(file(dir)).unwrap_or_default();
    write_file(&file(dir), &format!("{earlier}{daemon}\n"))
}

/// The daemons whose stores have been converted.
pub(super) fn done(dir: &ClusterDir) -> Vec<Daemon> {
    let names = std::fs::read_to_string(file(dir)).unwrap_or_default();
    names.lines().filter_map(|name| name.parse().ok()).filter(|daemon| !will_be_converted(dir, daemon)).collect()
}

/// The upgrade is complete.
pub(super) fn forget(dir: &ClusterDir) {
    let _ = std::fs::remove_file(file(dir));
}
