//! Remembers which stores an upgrade converts to a new format, also for its next attempt. The old program cannot read them.

use std::path::PathBuf;

use anyhow::Result;

use super::plan::{check_store, will_be_converted};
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
    let is_converted = |daemon: &Daemon| !will_be_converted(dir, daemon) && check_store(dir, daemon).is_ok();
    names.lines().filter_map(|name| name.parse().ok()).filter(is_converted).collect()
}

/// The upgrade is complete.
pub(super) fn forget(dir: &ClusterDir) {
    let _ = std::fs::remove_file(file(dir));
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::osd_folder::store_of;

    #[test]
    fn only_a_store_that_was_old_and_is_readable_counts_as_converted() {
        let root = std::env::temp_dir().join(format!("spirula-conversions-{}", std::process::id()));
        let dir = ClusterDir::new(&root).unwrap();
        let osds = [0, 1, 2, 3].map(Daemon::Osd);
        let [_waiting, converted, dead, current] = osds.each_ref().map(|osd| {
            let store = store_of(&dir.make_data(osd).unwrap());
            fs::create_dir(&store).unwrap();
            fs::write(store.join("superblock"), "spirula store, format 2\n").unwrap();
            store
        });
        let (uuid, meta) = Default::default();
        let new = store::Superblock { uuid, size: 1 << 30, wal_ring: 1 << 20, log_tag: None, meta };
        new.write(&current).unwrap();
        osds.iter().for_each(|osd| expect(&dir, osd).unwrap());
        new.write(&converted).unwrap();
        fs::remove_dir_all(dead).unwrap();
        let found = done(&dir);
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(found, [Daemon::Osd(1)]);
    }
}
