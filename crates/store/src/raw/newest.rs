//! Which of several stores with the same UUID is the one of a folder.
//!
//! An OSD keeps its UUID when it gets an empty store, and the disk that it had before may still be attached. So the folder
//! has a file with the UUID and the time of creation of the store that was made for it last.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use types::Uuid;

use super::Identity;
use crate::durable;

/// The name of that file.
pub const CREATED_FILE: &str = "block.created";

/// `created`: as in the superblock.
pub(super) fn record(dir: &Path, uuid: Uuid, created: u64) -> io::Result<()> {
    let temporary = dir.join(format!("{CREATED_FILE}.new"));
    let mut file = File::create(&temporary)?;
    writeln!(file, "{uuid} {created}")?;
    file.sync_all()?;
    durable::rename(&temporary, &dir.join(CREATED_FILE))
}

impl Identity {
    /// Whether the folder has got another store with the same UUID in place of this one. A store that is newer than the file was
    /// made by a version that does not write it.
    pub fn is_replaced_in(&self, dir: &Path) -> bool {
        let text = fs::read_to_string(dir.join(CREATED_FILE)).unwrap_or_default();
        let recorded = text.trim().split_once(' ').filter(|(uuid, _)| *uuid == self.uuid.to_string());
        recorded.and_then(|(_, created)| created.parse().ok()).is_some_and(|created: u64| created > self.created_ns)
    }
}
