//! Copies the rows of another base to a tree, and continues a copy that was interrupted.
//!
//! What is already on the device is kept only if its rows are exactly the first rows of the source. They are compared one
//! by one, so it does not matter who wrote them, or what has happened to the source since. Nothing else is kept: the mark
//! and the blocks in use come with the last commit.

use std::sync::Arc;

use super::merge::Merge;
use super::run_builder::RunBuilder;
use super::segment::tree_key;
use super::version::{Run, Version};
use super::{TreeBase, unwritable};
use crate::bitmap::Bitmap;
use crate::device::BlockDevice;
use crate::kv::{KvBase, KvError, Mark, Rows, Table, Wait};
use crate::space::Space;

/// A crash loses no more rows than these.
const ROWS_PER_COMMIT: u64 = if cfg!(test) { 5 } else { 1_000_000 };

impl TreeBase {
    /// Makes `device` a tree with the rows of another base, and returns how many of them it had already. Calls `progress`
    /// with every million rows that were compared or written.
    ///
    /// Until this succeeds, the device may have a valid tree that lacks rows: it must not be used for anything else.
    ///
    /// # Errors
    /// If one cannot be read, or the other one written.
    pub fn copy(
        device: Arc<dyn BlockDevice>,
        from: &dyn KvBase,
        used: &Bitmap,
        space: &Space,
        progress: &dyn Fn(u64),
    ) -> Result<u64, KvError> {
        let mut rows = all_rows(from)?;
        let (base, run, kept) = match Self::open_partial(&device, &mut rows, progress) {
            Some(partial) => partial,
            None => {
                rows = all_rows(from)?;
                device.set_len(0).and_then(|()| device.sync()).map_err(unwritable)?;
                (Self::open(device, 0)?, Run::default(), 0)
            }
        };
        let mut writer = base.lock();
        let mut builder = RunBuilder::continuing(run);
        for (count, row) in (kept + 1..).zip(rows) {
            let (key, value) = row?;
            builder.push(&mut writer, &key, Some(&value))?;
            if count.is_multiple_of(ROWS_PER_COMMIT) {
                let runs = vec![builder.flush(&mut writer)?];
                writer.commit(Version { mark: Mark::first(), runs, ..Version::default() })?;
                writer.reclaim(&base.cache).map_err(unwritable)?;
                progress(count);
            }
        }
        let run = builder.finish(&mut writer)?;
        let version = Version { mark: from.mark()?, runs: vec![run], ..Version::default() };
        writer.commit_usage(version, used, space)?;
        Ok(kept)
    }

    /// The tree on the device, its only run and the number of its rows, if these are intact and the first ones of `rows`.
    /// Then `rows` continues behind them.
    fn open_partial(
        device: &Arc<dyn BlockDevice>,
        rows: &mut Rows<'_>,
        progress: &dyn Fn(u64),
    ) -> Option<(Self, Run, u64)> {
        if device.is_empty() {
            return None;
        }
        let base = Self::open(device.clone(), 0).ok()?;
        let version = base.visible().version.clone();
        let [run] = version.runs.as_slice() else { return None };
        let mut found = Merge::new(&base.storage, version.clone(), 0..1).ok()?;
        let mut count: u64 = 0;
        while found.next().ok()? {
            let (key, value) = rows.next()?.ok()?;
            if found.key() != key.as_slice() || found.value() != Some(&value[..]) {
                return None;
            }
            count += 1;
            if count.is_multiple_of(ROWS_PER_COMMIT) {
                progress(count);
            }
        }
        drop(found);
        Some((base, run.clone(), count))
    }
}

/// The rows of all tables, with the keys and in the order that they have in a tree.
fn all_rows(from: &dyn KvBase) -> Result<Rows<'_>, KvError> {
    let mut all: Rows<'_> = Box::new(std::iter::empty());
    for table in Table::ALL {
        // No key begins with 16 bytes of 0xff: the first ones hold a small number.
        let rows = from.range(table, &[], &[0xff; 16], Wait::Yes)?;
        all = Box::new(all.chain(rows.map(move |row| row.map(|(key, value)| (tree_key(table, &key), value)))));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Row;
    use crate::overlay::Overlay;
    use crate::sim::SimDisk;
    use crate::tree::cells::CELL;

    /// Copies a base with a row for each letter to `disk`, checks the result, and returns how many rows were kept.
    /// A letter's key is the same in both cases, but its value is not.
    fn copy(letters: &str, disk: &SimDisk) -> u64 {
        let from = TreeBase::open(SimDisk::new().kv, 0).unwrap();
        let mut changes = Overlay::default();
        for letter in letters.as_bytes().chunks(1) {
            changes.set(Table::Object, &letter.to_ascii_lowercase(), Some(letter));
        }
        let mark = Mark { applied_txn: letters.len() as u64, ..Mark::first() };
        from.apply(&changes, mark).unwrap();
        from.refresh().unwrap();
        let kept = TreeBase::copy(disk.kv.clone(), &from, &Bitmap::default(), &Space::default(), &|_| ()).unwrap();
        let to = TreeBase::open(disk.kv.clone(), 0).unwrap();
        assert_eq!((rows(&to), to.mark().unwrap()), (rows(&from), mark), "{letters}");
        kept
    }

    fn rows(base: &TreeBase) -> Vec<Row> {
        all_rows(base).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn rows_are_kept_only_if_the_source_still_begins_with_all_of_them() {
        let same = [("bcdefgi", 7), ("bcdefgijklm", 7)];
        let changed = [("bCdefgi", 0), ("abcdefgi", 0), ("bcdefghi", 0), ("bcefgi", 0), ("bcdefg", 0), ("", 0)];
        for (letters, kept) in same.into_iter().chain(changed) {
            let disk = SimDisk::new();
            assert_eq!(copy("bcdefgi", &disk), 0);
            assert_eq!(copy(letters, &disk), kept, "{letters}");
        }
    }

    #[test]
    fn a_damaged_copy_is_made_again() {
        let disk = SimDisk::new();
        copy("abcdefg", &disk);
        // The first segment follows the headers and the first manifest.
        disk.kv.flip_bits(2 * CELL, 1);
        assert_eq!(copy("abcdefg", &disk), 0);
    }
}
