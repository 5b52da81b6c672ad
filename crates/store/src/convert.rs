//! Moves the metadata of a store of format 2 or 3 from `redb` to a tree.
//!
//! The tree is written beside `kv`, as `kv.new`, and replaces it when it is complete and durable. A crash before leaves
//! the old file, and the next start continues the copy. Only its name says that a tree is complete, so `kv.new` is never
//! renamed unless this process has finished it. Without enough space, the store keeps what it has, which works as well.
//! If `kv` is a link, as to a faster disk, the file that it leads to is replaced.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use crate::device::{BlockDevice, Devices, FileDevice};
use crate::overlay::Layers;
use crate::recover::{Claimed, claim_blocks, recover};
use crate::state::Options;
use crate::store::OpenError;
use crate::superblock::Superblock;
use crate::tree::TreeBase;
use crate::{durable, kv, volume};

const NEW: &str = "kv.new";

/// The space that a conversion leaves for the log.
const SPARE_BYTES: u64 = 64 << 20;

/// A conversion that has not touched its file for this long hangs, or was interrupted.
const STALLED: Duration = Duration::from_secs(10 * 60);

const TOUCH_INTERVAL: Duration = Duration::from_secs(1);

/// The file that has the metadata, and the one that is to replace it.
fn files(dir: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let kv = dir.join("kv");
    if !kv.is_symlink() || !kv.is_file() {
        return Ok((kv, dir.join(NEW)));
    }
    // Several stores may have their files in that folder.
    let target = fs::canonicalize(kv)?;
    Ok((target.clone(), target.with_added_extension(NEW)))
}

/// Makes a conversion durable, even one by a process that was killed.
pub fn sync_conversion(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()?;
    if dir.join("kv").is_symlink() { durable::sync_parent(&files(dir)?.0) } else { Ok(()) }
}

/// How many bytes have been written so far, if the store in `dir` is being converted.
pub fn converted_bytes(dir: &Path) -> Option<u64> {
    let file = fs::metadata(files(dir).ok()?.1).ok()?;
    (file.modified().ok()?.elapsed().unwrap_or_default() < STALLED).then_some(file.len())
}

/// Converts the store in `dir`, which is locked.
///
/// The caller must call [`sync_conversion`] before it writes to the store.
///
/// # Errors
/// If the store is damaged, or a file cannot be written. Whatever happens, the store is whole.
pub fn convert(dir: &Path, devices: &Devices, superblock: &Superblock) -> Result<(), OpenError> {
    let (kv, new) = files(dir)?;
    if !kv::has_redb(&*devices.kv)? {
        return Ok(remove(&new)?);
    }
    // Writing through a link would destroy another file.
    if fs::symlink_metadata(&new).is_ok_and(|found| !found.is_file() || found.nlink() > 1) {
        remove(&new)?;
    }
    let open = || FileDevice::open(&new, true);
    let device: Arc<dyn BlockDevice> = Arc::new(open().or_else(|_| remove(&new).and_then(|()| open()))?);
    let file = fs::File::open(&new)?;
    durable::inherit_access(&file, &kv);
    let name = dir.display();
    let size = devices.kv.allocated();
    let free = match file.metadata()?.dev() == fs::metadata(dir)?.dev() {
        true => devices.volume.space(&*devices.block, &*devices.wal, &*devices.kv).map(|space| space.free),
        false => volume::space(&file).ok().map(|(free, _)| free),
    };
    // A tree is smaller. What an earlier start has written either becomes part of it, or is freed first.
    if free.is_some_and(|free| free + device.allocated() < size + SPARE_BYTES) {
        let mib = (size + SPARE_BYTES).div_ceil(1 << 20);
        tracing::warn!("{name}: its metadata stays in the old format, because converting it takes {mib} MiB");
        return Ok(remove(&new)?);
    }
    tracing::info!("{name}: converting its metadata ({} KiB)", size >> 10);
    let old = Arc::new(Watched { below: devices.kv.clone(), touches: new.clone(), touched_at: Mutex::default() });
    let progress = |rows: u64| tracing::info!("{name}: {} million rows are converted", rows / 1_000_000);
    let copied = copy(&Devices { kv: old, ..devices.clone() }, superblock, device, &progress);
    if let Ok(kept @ 1..) = copied {
        tracing::info!("{name}: {kept} rows were kept from an earlier start");
    }
    // The superblock first, so that older programs never find a file that they do not understand.
    if let Err(e) = copied.and_then(|_| Ok(superblock.upgrade(dir)?)) {
        tracing::warn!("{name}: its metadata stays in the old format: {e}");
        // Other stores may need the space.
        return Ok(remove(&new)?);
    }
    fs::rename(&new, kv)?;
    tracing::info!("{name}: its metadata is converted");
    Ok(())
}

/// The old metadata, whose reads show [`converted_bytes`] that the conversion is alive. Nothing is written while it is
/// checked and counted, or compared with an earlier copy, and on a hard disk that can take longer than [`STALLED`].
#[derive(Debug)]
struct Watched {
    below: Arc<dyn BlockDevice>,
    touches: PathBuf,
    touched_at: Mutex<Option<Instant>>,
}

impl Watched {
    fn touch(&self) {
        let mut touched_at = self.touched_at.lock().unwrap_or_else(PoisonError::into_inner);
        if touched_at.is_none_or(|at| at.elapsed() >= TOUCH_INTERVAL) {
            *touched_at = Some(Instant::now());
            // Only the report of progress depends on it.
            let _ = fs::File::open(&self.touches).and_then(|file| file.set_modified(SystemTime::now()));
        }
    }
}

impl BlockDevice for Watched {
    fn read_at(&self, off: u64, buf: &mut [u8]) -> io::Result<()> {
        self.touch();
        self.below.read_at(off, buf)
    }

    fn start_reading(&self, off: u64, n: usize) {
        self.touch();
        self.below.start_reading(off, n);
    }

    fn write_at(&self, off: u64, data: &[u8]) -> io::Result<()> {
        self.below.write_at(off, data)
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn len(&self) -> u64 {
        self.below.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.below.set_len(len)
    }

    fn drop_cached(&self, off: u64, len: u64) {
        self.below.drop_cached(off, len);
    }
}

/// Removes a file, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Replays the log, and writes all rows to a tree on `to`, durably. Returns how many of them it had already.
fn copy(
    devices: &Devices,
    superblock: &Superblock,
    to: Arc<dyn BlockDevice>,
    progress: &dyn Fn(u64),
) -> Result<u64, OpenError> {
    let base = kv::open_verified(devices.kv.clone(), Options::default().kv_cache_bytes)?;
    recover(devices, &*base, superblock)?;
    let Claimed { alloc, space, .. } = claim_blocks(&Layers::over(base.clone()), superblock.size)?;
    Ok(TreeBase::copy(to, &*base, alloc.bitmap(), &space, progress)?)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use os::{Coll, ObjectRead};
    use types::GHObject;

    use super::*;
    use crate::device::{Access, others};
    use crate::kv::KvError;
    use crate::sim::{CrashLoss, SimDisk};
    use crate::{Store, fsck};

    /// A store of format 2 in a folder that goes away with the test. Its log has transactions that no checkpoint has.
    struct Old(PathBuf);

    impl Old {
        fn new(test: &str) -> Self {
            let dir = std::env::temp_dir().join(format!("spirula-convert-{}-{test}", std::process::id()));
            fs::create_dir_all(&dir).unwrap();
            let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-2");
            for name in ["block", "kv", "wal"] {
                let (packed, mut data) = (fs::read(testdata.join(format!("{name}.gz"))).unwrap(), Vec::new());
                flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut data).unwrap();
                fs::write(dir.join(name), data).unwrap();
            }
            fs::copy(testdata.join("superblock"), dir.join("superblock")).unwrap();
            Self(dir)
        }

        fn open(&self) -> Result<Store, OpenError> {
            Store::open_unthreaded(&self.0, Options::default())
        }

        fn has_tree(&self) -> bool {
            !kv::has_redb(&FileDevice::open(&self.0.join("kv"), false).unwrap()).unwrap()
        }
    }

    impl Drop for Old {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    /// All data and metadata of all objects.
    fn contents(store: &Store) -> Vec<String> {
        let objects = |coll: Coll| store.list(coll, &GHObject::min(), usize::MAX).unwrap().0.into_iter();
        let object = |coll: Coll, oid: &GHObject| {
            let (data, attrs) = (store.read(coll, oid, 0, u64::MAX).unwrap(), store.attrs(coll, oid).unwrap());
            format!("{coll} {oid} {data:?} {attrs:?} {:?}", store.whole_omap(coll, oid).unwrap())
        };
        let all = store.collections().into_iter().flat_map(|coll| objects(coll).map(move |oid| (coll, oid)));
        all.map(|(coll, oid)| object(coll, &oid)).collect()
    }

    #[test]
    fn a_disk_that_others_fill_at_any_step_loses_nothing_and_the_next_start_with_space_goes_on() {
        let expected = contents(&Old::new("full").open().unwrap());
        assert!(expected.len() > 4);
        let (mut refused, mut unconverted) = (0, 0);
        for writes in 0.. {
            let old = Old::new("full");
            others::fill_after(writes);
            let first = old.open();
            let was_full = others::write().is_err();
            match &first {
                Ok(store) => assert!(contents(store) == expected, "full after {writes} writes"),
                Err(e) => {
                    let line = types::error_chain(e);
                    assert!(matches!(e, OpenError::Kv(KvError::Full(_))) && !line.contains('\n'), "{line}");
                    refused += 1;
                }
            }
            drop(first);
            others::fill_after(u64::MAX);
            unconverted += u32::from(!old.has_tree());
            let store = old.open().unwrap();
            assert!(contents(&store) == expected && old.has_tree(), "full after {writes} writes");
            store.close().unwrap();
            assert!(writes % 8 > 0 || fsck(&old.0).is_empty(), "full after {writes} writes");
            if !was_full {
                break;
            }
        }
        assert!(refused > 10 && unconverted > 10, "{refused} starts were refused, {unconverted} converted nothing");
    }

    #[test]
    fn a_power_failure_at_any_step_leaves_the_old_metadata_and_the_next_start_continues_the_copy() {
        let old = Old::new("power");
        let (superblock, start) = (Superblock::read(&old.0).unwrap(), SimDisk::new());
        for (name, device) in [("block", &start.block), ("wal", &start.wal), ("kv", &start.kv)] {
            let data = fs::read(old.0.join(name)).unwrap();
            device.set_len(data.len() as u64).unwrap();
            let pages = (0..).step_by(4096).zip(data.chunks(4096)).filter(|(_, page)| *page != [0; 4096]);
            pages.for_each(|(at, page)| device.write_at(at, page).unwrap());
            device.sync().unwrap();
        }
        let expected = contents(&old.open().unwrap());
        let found = |devices| contents(&Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap());
        let mut random = 1_u64;
        let mut crash = |disk: &SimDisk, lost| {
            disk.crash(lost, &mut |n| {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (random >> 33) % n
            })
        };
        let failures = (0..).take_while(|ops| {
            let (disk, new) = (crash(&start, CrashLoss::All), SimDisk::new());
            disk.fail_after(Some(*ops));
            let is_copied = copy(&disk.devices(), &superblock, new.kv.clone(), &|_| ()).is_ok();
            assert!(found(crash(&disk, CrashLoss::Random).devices()) == expected, "after {ops} writes");
            if is_copied {
                let kv = crash(&new, CrashLoss::All).kv;
                assert!(found(Devices { kv, ..crash(&disk, CrashLoss::All).devices() }) == expected);
            }
            !is_copied
        });
        assert!(failures.count() > 10);

        // The same for each step of writing the tree.
        let whole = SimDisk::new();
        copy(&crash(&start, CrashLoss::All).devices(), &superblock, whole.kv.clone(), &|_| ()).unwrap();
        let mut durable_rows = Vec::new();
        for ops in 0..=whole.ops() {
            let (disk, new) = (crash(&start, CrashLoss::All), SimDisk::new());
            new.fail_after(Some(ops));
            assert_eq!(copy(&disk.devices(), &superblock, new.kv.clone(), &|_| ()).is_ok(), ops == whole.ops());
            let [least, more @ ..] = [CrashLoss::All, CrashLoss::Random, CrashLoss::None].map(|lost| {
                let (disk, new) = (crash(&disk, lost), crash(&new, lost));
                let kept = copy(&disk.devices(), &superblock, new.kv.clone(), &|_| ()).unwrap();
                assert!(kept == 0 || new.kv.bytes_written() < whole.kv.bytes_written(), "after {ops} writes");
                let kv = crash(&new, CrashLoss::All).kv;
                let converted = Devices { kv, ..crash(&disk, CrashLoss::All).devices() };
                assert!(found(converted) == expected, "after {ops} writes, {lost:?} lost");
                kept
            });
            assert!(more.iter().all(|kept| *kept >= least), "after {ops} writes");
            durable_rows.push(least);
        }
        durable_rows.dedup();
        assert!(durable_rows.is_sorted() && durable_rows.len() > 3, "each commit saves more: {durable_rows:?}");
    }

    /// Such a store lacks the tables of later formats anyway.
    #[test]
    fn a_table_whose_name_is_damaged_does_not_pass_for_an_empty_one() {
        let old = Old::new("name");
        let mut kv = fs::read(old.0.join("kv")).unwrap();
        let names = b"objectomap";
        for at in 0..kv.len() {
            if kv[at..].starts_with(names) {
                kv[at + names.len() - 1] ^= 1;
            }
        }
        fs::write(old.0.join("kv"), &kv).unwrap();
        assert!(old.open().is_err());
        assert!(!fsck(&old.0).is_empty());
        assert!(fs::read(old.0.join("kv")).unwrap() == kv);
    }

    #[test]
    fn the_new_files_get_the_owner_and_mode_of_the_old_ones() {
        let old = Old::new("owner");
        let files = ["kv", "superblock"].map(|name| old.0.join(name));
        for file in &files {
            fs::set_permissions(file, std::os::unix::fs::PermissionsExt::from_mode(0o660)).unwrap();
            // Only root may.
            let _ = std::os::unix::fs::chown(file, Some(1234), Some(5678));
        }
        let access = || files.each_ref().map(|file| fs::metadata(file).map(|m| (m.uid(), m.gid(), m.mode())).unwrap());
        let before = access();
        drop(old.open().unwrap());
        assert!(old.has_tree());
        assert_eq!(access(), before);
    }

    #[test]
    fn a_link_in_place_of_the_new_file_is_not_followed() {
        for is_hard in [false, true] {
            let old = Old::new("link");
            let (other, new) = (old.0.join("other"), old.0.join(NEW));
            fs::write(&other, "stays").unwrap();
            if is_hard { fs::hard_link(&other, &new) } else { std::os::unix::fs::symlink(&other, &new) }.unwrap();
            drop(old.open().unwrap());
            assert!(old.has_tree() && fs::read(&other).unwrap() == b"stays");
        }
    }

    #[test]
    fn metadata_that_a_link_leads_to_stays_where_it_is() {
        let expected = contents(&Old::new("linked").open().unwrap());
        let old = Old::new("linked");
        let (link, fast) = (old.0.join("kv"), old.0.join("fast"));
        fs::create_dir(&fast).unwrap();
        fs::rename(&link, fast.join("osd.1")).unwrap();
        std::os::unix::fs::symlink("fast/osd.1", &link).unwrap();
        assert!(contents(&old.open().unwrap()) == expected && old.has_tree());
        assert!(link.is_symlink());
        assert_eq!(fs::read_dir(&fast).unwrap().count(), 1);
    }

    #[test]
    fn a_store_is_converted_only_if_there_is_space_and_what_was_written_before_counts() {
        let expected = contents(&Old::new("space").open().unwrap());
        for has_space in [false, true] {
            let old = Old::new("space");
            fs::write(old.0.join(NEW), vec![1_u8; 1 << 20]).unwrap();
            let written = FileDevice::open(&old.0.join(NEW), false).unwrap().allocated();
            let files = Devices::open_files(&old.0, Access::Write).unwrap();
            let missing = if has_space { written / 2 } else { written * 2 };
            let (disk, _) = SimDisk::within(files.kv.allocated() + SPARE_BYTES - missing);
            let devices = Devices { volume: disk.devices().volume, ..files };
            convert(&old.0, &devices, &Superblock::read(&old.0).unwrap()).unwrap();
            assert_eq!((old.has_tree(), old.0.join(NEW).exists()), (has_space, false));
            assert!(contents(&Store::open_read_only(&old.0, Options::default()).unwrap()) == expected);
        }
    }

    #[test]
    fn a_start_goes_on_from_whatever_a_crash_has_left_in_the_folder() {
        let done = Old::new("done");
        let expected = contents(&done.open().unwrap());
        let tree = fs::read(done.0.join("kv")).unwrap();
        for (len, is_raised) in [(0, false), (tree.len() / 2, false), (tree.len(), false), (tree.len(), true)] {
            let old = Old::new("left");
            fs::write(old.0.join(NEW), &tree[..len]).unwrap();
            if is_raised {
                fs::copy(done.0.join("superblock"), old.0.join("superblock")).unwrap();
            }
            assert_eq!(converted_bytes(&old.0), Some(len as u64));
            fs::File::open(old.0.join(NEW)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
            assert_eq!(converted_bytes(&old.0), None, "nobody waits for it any more");
            assert!(contents(&old.open().unwrap()) == expected && old.has_tree());
            assert!(!old.0.join(NEW).exists());
        }
    }

    #[test]
    fn a_conversion_that_only_reads_does_not_count_as_stalled() {
        let old = Old::new("reading");
        let new = old.0.join(NEW);
        fs::File::create(&new).unwrap().set_modified(SystemTime::now() - STALLED).unwrap();
        assert_eq!(converted_bytes(&old.0), None);
        let below = Arc::new(FileDevice::open(&old.0.join("kv"), false).unwrap());
        kv::open_verified(Arc::new(Watched { below, touches: new, touched_at: Mutex::default() }), 1 << 20).unwrap();
        assert_eq!(converted_bytes(&old.0), Some(0));
    }
}
