//! The metadata of stores of formats 2 and 3, in `redb`.
//!
//! redb verifies its pages when it repairs a database, not when it reads, but a store must never return damaged data.
//! So
//!
//! - each value carries the crc32c of its key and itself;
//! - all pages are verified when a store is opened ([`RedbBase::open_checked`]), since a damaged key or branch would
//!   hide rows;
//! - a page that is read again must match what was verified then, or written since ([`PageSums`]).

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use redb::{BackendError, Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError};

use crate::crc::crc32c_of;
use crate::device::{BlockDevice, read_repeatedly};
use crate::kv::{KvBase, KvError, Mark, Rows, Table, Wait};
use crate::overlay::Overlay;
use crate::page_sums::PageSums;
use crate::scratch;

const STATE: TableDefinition<'static, &'static str, u64> = TableDefinition::new("state");

fn definition(table: Table) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    TableDefinition::new(match table {
        Table::Coll => "coll",
        Table::Object => "object",
        Table::Chunk => "chunk",
        Table::Omap => "omap",
        Table::Shared => "shared",
        Table::ChunkOwners => "chunk_owners",
        Table::Attribute => "attribute",
    })
}

/// redb trusts some of what it reads, such as its lists of free pages, and panics if that is damaged. Its panics are
/// reported as a damaged disk, not as a bug.
pub(crate) fn without_panic<T>(uses_redb: impl FnOnce() -> T) -> Result<T, KvError> {
    catch_unwind(AssertUnwindSafe(uses_redb)).map_err(|_| KvError::Damaged(" beyond use".to_owned()))
}

fn db(e: impl Into<redb::Error>) -> KvError {
    match e.into() {
        redb::Error::Io(e) => KvError::io("`kv` cannot be read or written", &e),
        e => KvError::Db(e.to_string()),
    }
}

fn has_no_header(device: &dyn BlockDevice) -> bool {
    let mut start = [0; 4];
    !device.is_empty() && device.read_at(0, &mut start).is_ok() && start != *b"redb"
}

/// An older store lacks some tables until its next checkpoint. They are not made when it is opened: that would give the
/// page that lists the tables a valid checksum before it is verified.
fn if_exists<T>(table: Result<T, TableError>) -> Result<Option<T>, KvError> {
    match table {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => table.map(Some).map_err(db),
    }
}

type ReadTable = Option<redb::ReadOnlyTable<&'static [u8], &'static [u8]>>;

pub struct RedbBase {
    view: RwLock<Option<Arc<[ReadTable; Table::ALL.len()]>>>,
    db: Database,
}

impl fmt::Debug for RedbBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RedbBase")
    }
}

impl RedbBase {
    /// Opens a database after verifying all of it.
    ///
    /// # Errors
    /// [`KvError::Damaged`] if it is damaged; nothing is changed then.
    pub fn open_checked(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Self, KvError> {
        /// The kernel may read no more ahead at a time.
        const PART: usize = 128 << 10;
        let checked = || {
            // The check goes through the pages in the order of their keys, which would take hours on a hard disk.
            (0..device.len()).step_by(PART).for_each(|at| device.start_reading(at, PART));
            let pages = PageSums::over(device.clone());
            // On a copy, since redb's check repairs what it finds, which may revert to an earlier state.
            let copy = scratch::over_one(&pages);
            match without_panic(|| Self::open_on(copy, cache_bytes).map(|mut base| base.check()))?? {
                Ok(true) => Ok(pages),
                Ok(false) => Err(KvError::Damaged(String::new())),
                Err(e) => Err(KvError::Damaged(format!(" ({e})"))),
            }
        };
        Self::open_on(read_repeatedly(checked, || device.drop_cached(0, device.len()))?, cache_bytes)
    }

    pub fn open(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Self, KvError> {
        Self::open_on(PageSums::over(device), cache_bytes)
    }

    fn open_on(device: Arc<dyn BlockDevice>, cache_bytes: usize) -> Result<Self, KvError> {
        let backend = Backend(device.clone());
        let made = || Database::builder().set_cache_size(cache_bytes).create_with_backend(backend).map_err(db);
        let db = without_panic(made)?.map_err(|e| match has_no_header(&*device) {
            // It may as well have been a tree.
            true => KvError::Damaged(" (its header is destroyed)".to_owned()),
            false => e,
        })?;
        let base = Self { view: RwLock::new(None), db };
        base.refresh()?;
        Ok(base)
    }

    fn view(&self) -> Arc<[ReadTable; Table::ALL.len()]> {
        let view = self.view.read().unwrap_or_else(|p| p.into_inner());
        view.clone().expect("open and refresh set it")
    }
}

fn seal(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(value);
    out.extend_from_slice(&crc32c_of(&[key, value]).to_le_bytes());
}

fn unseal(table: Table, key: &[u8], sealed: &[u8]) -> Result<Bytes, KvError> {
    let (value, crc) = sealed.split_last_chunk::<4>().ok_or(KvError::BadCrc(table))?;
    if crc32c_of(&[key, value]) != u32::from_le_bytes(*crc) {
        return Err(KvError::BadCrc(table));
    }
    Ok(Bytes::copy_from_slice(value))
}

impl KvBase for RedbBase {
    fn get(&self, table: Table, key: &[u8], _: Wait) -> Result<Option<Bytes>, KvError> {
        let view = self.view();
        let Some(rows) = &view[table as usize] else { return Ok(None) };
        let found = rows.get(key).map_err(db)?;
        found.map(|guard| unseal(table, key, guard.value())).transpose()
    }

    fn range(&self, table: Table, from: &[u8], to: &[u8], _: Wait) -> Result<Rows<'_>, KvError> {
        let view = self.view();
        let Some(rows) = view[table as usize].as_ref().filter(|_| from < to) else {
            return Ok(Box::new(std::iter::empty()));
        };
        let rows = rows.range_owned(from..to).map_err(db)?;
        Ok(Box::new(rows.map(move |row| {
            let (key, value) = row.map_err(db)?;
            Ok((key.value().to_vec(), unseal(table, key.value(), value.value())?))
        })))
    }

    fn apply(&self, changes: &Overlay, mark: Mark) -> Result<(), KvError> {
        let mut txn = self.db.begin_write().map_err(db)?;
        // Otherwise opening the store after an unclean stop would walk the whole file.
        txn.set_quick_repair(true);
        {
            let mut sealed = Vec::new();
            for table in Table::ALL {
                let mut rows = txn.open_table(definition(table)).map_err(db)?;
                for id in changes.drops(table) {
                    let (from, to) = (id.to_be_bytes(), (id + 1).to_be_bytes());
                    rows.retain_in(&from[..]..&to[..], |_, _| false).map_err(db)?;
                }
                for (key, value) in changes.sorted_rows(table) {
                    match value {
                        Some(value) => {
                            seal(key, value, &mut sealed);
                            rows.insert(key, sealed.as_slice()).map_err(db)?;
                        }
                        None => {
                            rows.remove(key).map_err(db)?;
                        }
                    }
                }
            }
            let mut state = txn.open_table(STATE).map_err(db)?;
            let Mark { wal_pos, wal_txn, applied_txn, next_id } = mark;
            let fields = [("wal_pos", wal_pos), ("wal_txn", wal_txn), ("applied_txn", applied_txn)];
            for (name, value) in fields.into_iter().chain([("next_id", next_id)]) {
                state.insert(name, value).map_err(db)?;
            }
        }
        txn.commit().map_err(db)
    }

    fn refresh(&self) -> Result<(), KvError> {
        let txn = self.db.begin_read().map_err(db)?;
        let open = |table: Table| if_exists(txn.open_table(definition(table)));
        let [a, b, c, d, e, f, g] = Table::ALL;
        let tables = Arc::new([open(a)?, open(b)?, open(c)?, open(d)?, open(e)?, open(f)?, open(g)?]);
        *self.view.write().unwrap_or_else(|p| p.into_inner()) = Some(tables);
        Ok(())
    }

    fn mark(&self) -> Result<Mark, KvError> {
        let txn = self.db.begin_read().map_err(db)?;
        let state = if_exists(txn.open_table(STATE))?;
        let field = |name| match &state {
            Some(state) => Ok(state.get(name).map_err(db)?.map_or(0, |v| v.value())),
            None => Ok(0),
        };
        Ok(Mark {
            wal_pos: field("wal_pos")?,
            wal_txn: field("wal_txn")?.max(1),
            applied_txn: field("applied_txn")?,
            next_id: field("next_id")?.max(1),
        })
    }

    fn check(&mut self) -> Result<bool, KvError> {
        // The check needs exclusive access to the database.
        *self.view.get_mut().unwrap_or_else(|p| p.into_inner()) = None;
        let good = without_panic(|| self.db.check_integrity())?.map_err(db)?;
        self.refresh()?;
        Ok(good)
    }
}

/// Adapts our devices to redb.
#[derive(Debug)]
struct Backend(Arc<dyn BlockDevice>);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_at(offset, data)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{CrashLoss, SimDevice, SimDisk};

    const ROWS: u32 = 3000;

    fn row(i: u32) -> (Vec<u8>, Bytes) {
        (format!("key of some length {:08x}", i.wrapping_mul(0x9e37_79b9)).into_bytes(), Bytes::from(vec![i as u8; 60]))
    }

    fn filled() -> SimDisk {
        let disk = SimDisk::new();
        let base = RedbBase::open(disk.kv.clone(), 1 << 20).unwrap();
        for part in 0..3 {
            let mut rows = Overlay::default();
            (part * ROWS / 3..(part + 1) * ROWS / 3).map(row).for_each(|(k, v)| rows.set(Table::Omap, &k, Some(&v)));
            base.apply(&rows, Mark::default()).unwrap();
        }
        disk
    }

    /// Copies of a disk, each with a bit of its metadata to flip.
    fn cases(disk: &SimDisk) -> impl Iterator<Item = (Arc<SimDevice>, u64, u8)> {
        let offs = (0..disk.kv.len()).step_by(9973);
        offs.map(|off| (disk.crash(CrashLoss::None, &mut |_| 0).kv.clone(), off, 1 << (off % 8)))
    }

    /// Whether all rows can be read. None may be wrong.
    fn finds_no_wrong_row(base: &RedbBase) -> bool {
        let get = |i| {
            let (key, value) = row(i);
            base.get(Table::Omap, &key, Wait::Yes)
                .inspect(|found| assert_eq!(found.as_ref(), Some(&value), "row {i}"))
                .is_ok()
        };
        (0..ROWS).filter(|i| !get(*i)).count() == 0
    }

    #[test]
    fn a_bit_that_flips_while_nobody_looks_is_found_when_the_store_opens() {
        let mut noticed = 0;
        for (hurt, off, mask) in cases(&filled()) {
            hurt.flip_bits(off, mask);
            match RedbBase::open_checked(hurt.clone(), 1 << 20) {
                Ok(base) => assert!(finds_no_wrong_row(&base)),
                Err(_) => noticed += 1,
            }
        }
        assert!(noticed > 10, "{noticed}");
    }

    #[test]
    fn a_bit_that_flips_while_it_is_open_makes_reads_fail_and_never_lie() {
        let mut noticed = 0;
        for (hurt, off, mask) in cases(&filled()) {
            // Almost no cache, so that rows are read from the device again.
            let base = RedbBase::open_checked(hurt.clone(), 0).unwrap();
            assert!(finds_no_wrong_row(&base));
            hurt.flip_bits(off, mask);
            noticed += u32::from(!finds_no_wrong_row(&base));
        }
        assert!(noticed > 10, "{noticed}");
    }

    /// The conversion replaces the only copy of the metadata by what this reads.
    #[test]
    fn a_page_that_changes_between_the_check_and_its_first_use_hides_no_rows() {
        let (disk, mut noticed) = (filled(), 0);
        for page in (1..disk.kv.len() / 4096).step_by(3) {
            let hurt = disk.crash(CrashLoss::None, &mut |_| 0).kv.clone();
            let base = RedbBase::open_checked(hurt.clone(), 0).unwrap();
            hurt.misdirect_write(page - 1, page);
            let rows = base.range(Table::Omap, b"a", b"z", Wait::Yes).and_then(Iterator::collect::<Result<Vec<_>, _>>);
            match rows {
                Ok(rows) => assert!(rows.len() == ROWS as usize && rows.is_sorted(), "page {page}"),
                Err(_) => noticed += 1,
            }
        }
        assert!(noticed > 10, "{noticed}");
    }

    #[test]
    fn pages_that_were_read_wrongly_once_are_read_again_for_the_check() {
        let disk = filled();
        disk.kv.misread_everything();
        assert!(finds_no_wrong_row(&RedbBase::open_checked(disk.kv.clone(), 1 << 20).unwrap()));
    }
}
