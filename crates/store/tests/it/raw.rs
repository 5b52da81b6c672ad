//! Stores on raw devices. Files serve as devices; `tests/clients/t_devices.py` has real ones.

use std::assert_matches;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use os::{Coll, FasterDevices, MemStore, ObjectRead, Transaction, TxOp};
use sorted::SortedMap;
use store::sim::{CrashLoss, SimDevice, SimDisk};
use store::{Contents, DevicePaths, Geometry, OpenError, Options, Role, Store, fsck, identify};
use types::Uuid;

use crate::gen_txn::{Place, Rng, apply_both, contents, findings, first_txn, object, open, options, txn};

const MIB: u64 = 1 << 20;

/// A folder with some devices, which goes away with the test.
pub struct Lab(PathBuf);

impl Lab {
    pub fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("spirula-raw-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn device(&self, name: &str, size: u64) -> PathBuf {
        File::options().create(true).truncate(false).write(true).open(self.path(name)).unwrap().set_len(size).unwrap();
        self.path(name)
    }

    pub fn mkfs(&self, osd: &str, devices: &DevicePaths) -> Result<PathBuf, String> {
        let meta: SortedMap<_, _> = [("daemon".to_owned(), osd.to_owned()), ("fsid".to_owned(), "f".to_owned())].into();
        let uuid = Uuid::from_random([osd.len() as u8; 16]);
        let made = Store::mkfs_on(devices, &self.path(osd), uuid, meta, true);
        made.map(|()| self.path(osd)).map_err(|e| types::error_chain(&e))
    }

    /// A store on one device.
    fn store(&self, osd: &str) -> PathBuf {
        self.mkfs(osd, &on(self.device(&format!("{osd}.disk"), 100 * MIB))).unwrap()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn on(block: PathBuf) -> DevicePaths {
    DevicePaths { block, ..DevicePaths::default() }
}

fn error(opened: Result<Store, OpenError>) -> String {
    types::error_chain(&opened.expect_err("it should not open"))
}

fn overwrite(device: &PathBuf, at: u64, bytes: &[u8]) {
    File::options().write(true).open(device).unwrap().write_all_at(bytes, at).unwrap();
}

/// Otherwise an outdated copy of a device would pass for the right one later.
#[test]
fn a_store_does_not_open_if_it_cannot_count_its_start() {
    let disk = Place::Separate.disk();
    open(&disk).unwrap().close().unwrap();
    let copy = || disk.crash(CrashLoss::None, &mut |_| 0);
    let intact = copy();
    let _store = open(&intact).unwrap();
    let failing = copy();
    failing.fail_after(Some(intact.ops() - 1));
    assert!(open(&failing).is_err());
}

#[test]
fn a_store_on_three_devices_keeps_its_data_and_each_device_says_whose_it_is() {
    let lab = Lab::new("three");
    let wal = Some(lab.device("wal", 64 * MIB));
    let db = Some(lab.device("db", 64 * MIB));
    let devices = DevicePaths { block: lab.device("block", 200 * MIB), wal, db };
    let dir = lab.mkfs("osd.3", &devices).unwrap();
    let mut model = MemStore::new();
    let (mut rng, mut token) = (Rng(1), 0);
    for _ in 0..3 {
        let store = Store::open(&dir, options(), |_| {}).unwrap();
        if token == 0 {
            apply_both(&store, &mut model, 0, &first_txn());
        }
        for _ in 0..200 {
            token += 1;
            apply_both(&store, &mut model, token, &txn(&mut rng));
        }
        assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
        // Data and metadata, but not the log.
        assert_eq!((store.statfs().total, store.meta()["daemon"].as_str()), (264 * MIB, "osd.3"));
        let FasterDevices { db, wal, spilled } = store.faster_devices();
        assert_eq!(([db, wal].map(|device| device.unwrap().size), spilled), ([64 * MIB; 2], 0));
        drop(store);
        assert_eq!(fsck(&dir), []);
    }
    for (path, role) in
        [(devices.block, Role::Block), (devices.wal.unwrap(), Role::Wal), (devices.db.unwrap(), Role::Db)]
    {
        let identity = identify(&path).unwrap();
        assert_eq!((identity.role, identity.meta["daemon"].as_str()), (role, "osd.3"));
    }
}

#[test]
fn mkfs_refuses_what_holds_anything_and_changes_nothing() {
    let lab = Lab::new("occupied");
    let cases: [(u64, &[u8], &str); 10] = [
        (2 * MIB, b"SKUL\xba\xbe", "remains of an encrypted volume (LUKS)"),
        (999, b"x", "unknown data"),
        (64 * MIB - 1, b"x", "unknown data"),
        (64 * MIB - 512, b"EFI PART", "remains of a partition table (GPT)"),
        (512, b"EFI PART", "a partition table (GPT)"),
        (1080, b"\x53\xef", "an ext2, ext3 or ext4 file system"),
        (0, b"XFSB", "an XFS file system"),
        (512, b"LABELONE", "an LVM physical volume"),
        (0, b"bluestore block device", "an OSD of Ceph (BlueStore)"),
        (510, b"\x55\xaa", "a partition table (MBR) or a FAT file system"),
    ];
    for (i, (at, bytes, what)) in cases.into_iter().enumerate() {
        let device = lab.device(&format!("{i}"), 64 * MIB);
        overwrite(&device, at, bytes);
        let before = fs::read(&device).unwrap();
        let refused = lab.mkfs("osd.1", &on(device.clone())).unwrap_err();
        assert!(refused.contains(what) && refused.contains("nothing was changed"), "{refused}");
        assert!(fs::read(&device).unwrap() == before);
        store::wipe(&device).unwrap();
        assert_eq!(store::contents(&device).unwrap(), Contents::Nothing);
    }
    let uneven = lab.device("uneven", 64 * MIB + 512);
    overwrite(&uneven, 64 * MIB, b"EFI PART");
    store::wipe(&uneven).unwrap();
    assert_eq!(store::contents(&uneven).unwrap(), Contents::Nothing);
    let refused = |devices| lab.mkfs("osd.1", &devices).unwrap_err();
    lab.store("osd.2");
    assert!(refused(on(lab.path("osd.2.disk"))).contains("the store of osd.2 of cluster f"));
    assert!(refused(on(lab.device("small", 10 * MIB))).contains("needs at least"));
    assert!(refused(on(lab.path("none"))).contains("the disk may be missing"));
    let twice = lab.device("twice", 64 * MIB);
    assert!(refused(DevicePaths { db: Some(twice.clone()), ..on(twice) }).contains("is named twice"));
    assert!(refused(on(lab.0.clone())).contains("neither a block device nor a file"));
    assert!(lab.mkfs("osd.2", &on(lab.device("new", 64 * MIB))).unwrap_err().contains("already a store"));
    let folder = Store::mkfs(&lab.path("osd.2"), &Geometry::new(Uuid::default(), 64 * MIB), SortedMap::new());
    assert_matches!(folder, Err(OpenError::Exists));
}

#[test]
fn a_store_is_told_from_bluestore_although_it_has_its_signature() {
    let lab = Lab::new("signature");
    let (dir, device) = (lab.store("osd.1"), lab.path("osd.1.disk"));
    let holds = || store::contents(&device).unwrap().to_string();
    let head = fs::read(&device).unwrap()[..4096].to_vec();
    assert!(head.starts_with(b"bluestore block device\n") && holds().starts_with("the store of osd.1"));
    assert!(!store::Superblock::will_be_converted(&dir));
    // Damage to either of the first lines, and what `wipefs` does.
    for (at, bytes) in [(22, &b"X"[..]), (30, b"X"), (0, &[0; 22])] {
        overwrite(&device, 0, &head);
        overwrite(&device, at, bytes);
        assert!(holds().contains("the beginning was overwritten"), "{at}: {}", holds());
    }
    overwrite(&device, 0, format!("bluestore block device\n{}\n", Uuid::from_random([1; 16])).as_bytes());
    assert_eq!(holds(), "an OSD of Ceph (BlueStore)");
}

#[test]
fn no_data_is_put_where_other_programs_look_for_signatures() {
    let lab = Lab::new("probed");
    let store = Store::open_unthreaded(&lab.store("osd.1"), Options::default()).unwrap();
    let data = Bytes::from(vec![7; 8 * MIB as usize]);
    let write = TxOp::Write { coll: Coll::Meta, oid: object(0), off: 0, data, fadvise: 0 };
    [first_txn(), Transaction { ops: vec![write] }].iter().for_each(|txn| store.submit(0, txn).unwrap());
    store.close().unwrap();
    let disk = fs::read(lab.path("osd.1.disk")).unwrap();
    assert_eq!([1, 2, 3, 4].map(|mib| disk[mib << 20]), [0, 0, 7, 0]);
    assert_eq!(fsck(&lab.path("osd.1")), []);
}

#[test]
fn a_store_that_was_started_again_elsewhere_makes_no_checkpoint() {
    let lab = Lab::new("twice");
    let first = Store::open_unthreaded(&lab.store("osd.1"), Options::default()).unwrap();
    // The lock keeps a second start from this file, so it is that of a copy.
    let (device, copy, other) = (lab.path("osd.1.disk"), lab.path("copy"), lab.path("other"));
    fs::copy(&device, &copy).unwrap();
    fs::create_dir(&other).unwrap();
    std::os::unix::fs::symlink(&copy, other.join("block")).unwrap();
    Store::open_unthreaded(&other, Options::default()).unwrap().close().unwrap();
    overwrite(&device, 0, &fs::read(&copy).unwrap()[..4096]);
    first.submit(0, &first_txn()).unwrap();
    let refused = types::error_chain(&first.close().unwrap_err());
    assert!(refused.contains("another process uses its disk"), "{refused}");
}

/// An idle store with space to discard, whose disk another process has used since.
fn taken_over() -> (SimDisk, Store) {
    let disk = SimDisk::raw(128 * MIB, 8 * MIB, &[]);
    let start = || {
        let (devices, superblock) = disk.raw_devices().unwrap();
        Store::open_devices(devices, Options { discard: true, ..options() }, "sim", &superblock).unwrap()
    };
    let write = TxOp::Write { coll: Coll::Meta, oid: object(0), off: 0, data: vec![7; 16 << 20].into(), fadvise: 0 };
    let remove = TxOp::Remove { coll: Coll::Meta, oid: object(0) };
    let first = start();
    first.submit(0, &first_txn()).unwrap();
    [write, remove].into_iter().for_each(|op| first.submit(0, &Transaction { ops: vec![op] }).unwrap());
    first.commit_step().unwrap();
    // For the checkpoint that frees the blocks.
    first.compact();
    first.commit_step().unwrap();
    start().close().unwrap();
    (disk, first)
}

#[test]
fn a_store_that_was_started_again_elsewhere_discards_nothing() {
    let (disk, store) = taken_over();
    let before = disk.discarded();
    _ = store.close();
    assert_eq!(disk.discarded(), before);
}

#[test]
fn a_store_that_was_started_again_elsewhere_is_not_compacted() {
    let (disk, store) = taken_over();
    let before = disk.ops();
    store.compact();
    assert!(store.commit_step().is_err_and(|e| e.to_string().contains("another process uses its disk")));
    assert_eq!(disk.ops(), before);
}

#[test]
fn a_device_that_is_used_gone_shrunk_or_not_the_right_one_is_named_in_one_line() {
    let lab = Lab::new("wrong");
    let dir = lab.store("osd.1");
    let device = lab.path("osd.1.disk");
    let open = || Store::open_unthreaded(&dir, Options::default());
    let store = open().unwrap();
    let other = lab.path("other");
    fs::create_dir_all(&other).unwrap();
    std::os::unix::fs::symlink(&device, other.join("block")).unwrap();
    let refused = error(Store::open_unthreaded(&other, Options::default()));
    assert!(refused.contains("osd.1.disk is in use"), "{refused}");
    assert!(store::check_not_in_use(&device).is_err());
    drop(store);
    store::check_not_in_use(&device).unwrap();

    let whole = fs::read(&device).unwrap();
    File::options().write(true).open(&device).unwrap().set_len(90 * MIB).unwrap();
    let refused = error(open());
    assert!(refused.contains("has shrunk from 104857600 to 94371840 bytes"), "{refused}");
    fs::write(&device, whole).unwrap();
    open().unwrap().close().unwrap();

    fs::rename(&device, lab.path("away")).unwrap();
    assert!(error(open()).contains("osd.1.disk does not exist, so the disk may be missing"));
    fs::rename(lab.path("away"), &device).unwrap();

    let db = Some(lab.device("db", 64 * MIB));
    let two = lab.mkfs("osd.10", &DevicePaths { db, ..on(lab.device("block", 64 * MIB)) }).unwrap();
    fs::remove_file(two.join("block.db")).unwrap();
    let refused = error(Store::open_unthreaded(&two, Options::default()));
    assert!(refused.contains("a device `block.db`, but its folder has no link"), "{refused}");
    std::os::unix::fs::symlink(&device, two.join("block.db")).unwrap();
    let refused = error(Store::open_unthreaded(&two, Options::default()));
    assert!(
        refused.contains("osd.1.disk holds the store of osd.1 of cluster f (`block`), not this store's `block.db`"),
        "{refused}"
    );
}

#[test]
fn a_superblock_that_was_read_wrongly_once_keeps_no_store_closed() {
    let disk = Place::Separate.disk();
    [&disk.block, &disk.wal, &disk.kv].iter().for_each(|device| device.misread_everything());
    disk.raw_devices().unwrap();
}

#[test]
fn a_device_whose_superblocks_are_damaged_or_unreadable_is_named() {
    let damages: [fn(&SimDevice, u64); 2] =
        [|device, at| device.flip_bits(at + 60, 1), |device, at| device.make_page_unreadable(at / 4096)];
    for damage in damages {
        let disk = Place::Separate.disk();
        [0, 8 * MIB].into_iter().for_each(|at| damage(&disk.kv, at));
        let refused = types::error_chain(&disk.raw_devices().map(drop).unwrap_err());
        assert!(refused.starts_with("block.db "), "{refused}");
    }
}

/// Otherwise its OSD would begin an empty store in files.
#[test]
fn a_saved_superblock_in_its_folder_does_not_hide_a_raw_device() {
    let lab = Lab::new("saved");
    let dir = lab.store("osd.1");
    fs::write(dir.join("superblock"), "").unwrap();
    assert!(store::is_linked(&dir));
}

/// Opening one would wait for a writer.
#[test]
fn a_pipe_is_no_device() {
    let lab = Lab::new("pipe");
    assert!(std::process::Command::new("mkfifo").arg(lab.path("pipe")).status().unwrap().success());
    assert_matches!(store::contents(&lab.path("pipe")), Err(store::DeviceError::NoDevice(_)));
    assert_matches!(store::check_not_in_use(&lab.path("pipe")), Err(store::DeviceError::NoDevice(_)));
}

#[test]
fn fsck_does_not_take_swapped_links_for_damage() {
    let lab = Lab::new("swapped");
    let devices = DevicePaths { db: Some(lab.device("db", 64 * MIB)), ..on(lab.device("block", 64 * MIB)) };
    let dir = lab.mkfs("osd.1", &devices).unwrap();
    for (from, to) in [("block", "old"), ("block.db", "block"), ("old", "block.db")] {
        fs::rename(dir.join(from), dir.join(to)).unwrap();
    }
    assert_matches!(fsck(&dir)[..], [store::Finding(_, store::Remedy::CorrectDevices)], "{:?}", fsck(&dir));
}

#[test]
fn a_repair_does_not_give_up_a_store_whose_faster_device_is_shrunk_replaced_or_not_linked() {
    let lab = Lab::new("intact");
    let with_db = |n| DevicePaths {
        db: Some(lab.device(&format!("db{n}"), 80 * MIB)),
        ..on(lab.device(&format!("b{n}"), 64 * MIB))
    };
    let [dir, earlier] = [1, 2].map(|n| lab.mkfs(&format!("osd.{n}"), &with_db(n)).unwrap());
    let refused = |why: &str| {
        let error = types::error_chain(&store::repair(&dir, store::Depth::All, false).unwrap_err());
        assert!(error.contains(why), "{error}");
    };
    lab.device("db1", 70 * MIB);
    refused("give it its size back");
    lab.device("db1", 0);
    refused("holds nothing");
    fs::rename(earlier.join("block.db"), dir.join("block.db")).unwrap();
    refused("another store that this OSD has had");
    fs::remove_file(dir.join("block.db")).unwrap();
    refused("`ln -s`");
}

#[test]
fn a_store_ends_when_a_device_shrinks_under_it() {
    let lab = Lab::new("shrinks");
    let (report, events) = std::sync::mpsc::channel();
    let _store = Store::open(&lab.store("osd.1"), options(), move |event| drop(report.send(event))).unwrap();
    lab.device("osd.1.disk", 90 * MIB);
    let event = format!("{:?}", events.recv_timeout(std::time::Duration::from_secs(20)));
    assert!(event.contains("osd.1.disk has shrunk from 104857600 to 94371840 bytes"), "{event}");
}

#[test]
fn an_outdated_copy_of_any_device_is_refused_and_the_current_one_still_works() {
    let lab = Lab::new("outdated");
    let [block, db, wal] = ["block", "block.db", "block.wal"].map(|name| lab.device(name, 64 * MIB));
    let dir = lab.mkfs("osd.1", &DevicePaths { block, db: Some(db), wal: Some(wal) }).unwrap();
    let open = || Store::open_unthreaded(&dir, Options::default());
    let link = |name: &str, to: &str| {
        fs::remove_file(dir.join(name)).unwrap();
        std::os::unix::fs::symlink(lab.path(to), dir.join(name)).unwrap();
    };
    open().unwrap();
    for name in ["block", "block.db", "block.wal"] {
        fs::copy(lab.path(name), lab.path("copy")).unwrap();
        open().unwrap();
        link(name, "copy");
        let refused = error(open());
        assert!(refused.contains(&format!("copy is an outdated copy of this store's `{name}`")), "{refused}");
        link(name, name);
    }
    assert_eq!(fsck(&dir), []);
}

#[test]
fn a_device_that_was_reused_without_touching_its_first_bytes_stays_as_it_is() {
    let lab = Lab::new("reused");
    let (dir, device) = (lab.store("osd.1"), lab.path("osd.1.disk"));
    overwrite(&device, 4096, b"\xfc\x4e\x2b\xa9");
    let refused = error(Store::open_unthreaded(&dir, Options::default()));
    assert!(refused.contains("holds a member of a RAID, written over the store of osd.1"), "{refused}");
    assert_eq!(identify(&device), None);
}

#[test]
fn a_repair_restores_no_superblock_of_another_store() {
    let lab = Lab::new("foreign");
    let [dir, _] = ["osd.1", "osd.10"].map(|osd| {
        let db = Some(lab.device(&format!("{osd}.db"), 64 * MIB));
        lab.mkfs(osd, &DevicePaths { db, ..on(lab.device(&format!("{osd}.disk"), 64 * MIB)) }).unwrap()
    });
    fs::rename(lab.path("osd.10.db"), lab.path("osd.1.db")).unwrap();
    overwrite(&lab.path("osd.1.db"), 0, b"somebody's data");
    let refused = types::error_chain(&store::repair(&dir, store::Depth::All, false).unwrap_err());
    assert!(refused.contains("osd.1.db holds remains of another store"), "{refused}");
    assert!(fs::read(lab.path("osd.1.db")).unwrap().starts_with(b"somebody's data"));
    // With a single device, only the folder can tell.
    let single = lab.store("osd.100");
    fs::write(single.join("uuid"), Uuid::from_random([77; 16]).to_string()).unwrap();
    overwrite(&lab.path("osd.100.disk"), 0, b"somebody's data");
    assert!(store::repair(&single, store::Depth::All, false).is_err());
}

#[test]
fn mkfs_takes_data_at_the_end_only_of_the_device_that_it_had_begun_with() {
    let lab = Lab::new("begun");
    lab.store("osd.1");
    let (old, other) = (lab.path("osd.1.disk"), lab.device("other", 100 * MIB));
    store::wipe(&old).unwrap();
    [&old, &other].iter().for_each(|device| overwrite(device, 100 * MIB - 1, b"x"));
    assert!(lab.mkfs("osd.1", &on(other)).unwrap_err().contains("unknown data"));
    lab.mkfs("osd.1", &on(old)).unwrap();
}

#[test]
fn an_interrupted_mkfs_is_no_reason_to_overwrite_the_metadata_of_an_earlier_store() {
    let lab = Lab::new("earlier");
    let [old, db, new] = ["old", "db", "new"].map(|name| lab.device(name, 64 * MIB));
    let dir = lab.mkfs("osd.1", &DevicePaths { db: Some(db.clone()), ..on(old) }).unwrap();
    ["block", "block.db"].iter().for_each(|link| fs::remove_file(dir.join(link)).unwrap());
    std::os::unix::fs::symlink(&new, dir.join("block")).unwrap();
    let refused = lab.mkfs("osd.1", &DevicePaths { db: Some(db), ..on(new) }).unwrap_err();
    assert!(refused.contains("of osd.1"), "{refused}");
}

#[test]
fn a_store_uses_all_of_a_device_that_became_larger() {
    let lab = Lab::new("grow");
    let dir = lab.store("osd.1");
    lab.device("osd.1.disk", 300 * MIB);
    assert_eq!(Store::grow(&dir, 0).unwrap(), 300 * MIB);
    let store = Store::open_unthreaded(&dir, options()).unwrap();
    let space = store.statfs();
    assert!(space.total == 300 * MIB && space.available > 240 * MIB, "{space:?}");
    store.submit(0, &first_txn()).unwrap();
    let data = Bytes::from(vec![7; MIB as usize]);
    for n in 0..200 {
        let ops = vec![TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data: data.clone(), fadvise: 0 }];
        store.submit(n, &Transaction { ops }).unwrap();
        store.commit_step().unwrap();
    }
    store.close().unwrap();
    assert_eq!(fsck(&dir), []);
}

#[test]
fn faster_devices_can_get_their_old_size_back_until_the_store_uses_more() {
    let lab = Lab::new("grow-faster");
    let resize = |size| ["db", "wal"].map(|name| Some(lab.device(name, size)));
    let [db, wal] = resize(64 * MIB);
    let dir = lab.mkfs("osd.1", &DevicePaths { db, wal, block: lab.device("block", 100 * MIB) }).unwrap();
    resize(128 * MIB);
    // As a tool does, without growing it.
    let store = Store::open_unthreaded(&dir, options()).unwrap();
    let mut rng = Rng(1);
    let keys = [("key".into(), rng.noise(MIB).into())].into();
    let set = Transaction { ops: vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(0), keys }] };
    [first_txn(), set].iter().for_each(|txn| store.submit(0, txn).unwrap());
    store.close().unwrap();
    resize(64 * MIB);
    assert_eq!(fsck(&dir), []);

    resize(128 * MIB);
    Store::grow(&dir, 0).unwrap();
    lab.device("wal", 64 * MIB);
    assert_eq!(fsck(&dir), []);
    resize(64 * MIB);
    assert!(error(Store::open_unthreaded(&dir, options())).contains("db has shrunk"));
}

#[test]
fn a_superblock_that_was_wiped_is_restored_from_its_copy_unless_something_else_is_there() {
    let lab = Lab::new("wiped");
    let dir = lab.store("osd.1");
    let device = lab.path("osd.1.disk");
    // So that there is something in the log as well.
    let store = Store::open_unthreaded(&dir, Options::default()).unwrap();
    store.submit(0, &first_txn()).unwrap();
    store.close().unwrap();
    overwrite(&device, 0, &[0; 1 << 20]);
    let refused = error(Store::open_unthreaded(&dir, Options::default()));
    assert!(refused.contains("`spirula store repair` restores its superblock"), "{refused}");
    assert!(lab.mkfs("osd.2", &on(device.clone())).unwrap_err().contains("the store of osd.1"));
    for dry_run in [true, false] {
        assert_eq!(store::repair(&dir, store::Depth::All, dry_run).unwrap().repaired.len(), 1);
    }
    Store::open_unthreaded(&dir, Options::default()).unwrap().close().unwrap();
    overwrite(&device, 0, b"XFSB");
    assert!(error(Store::open_unthreaded(&dir, Options::default())).contains("an XFS file system"));
    let untouched = store::repair(&dir, store::Depth::All, false).map(drop).unwrap_err();
    assert!(types::error_chain(&untouched).contains("an XFS file system"));
}

#[test]
fn a_replay_finds_space_for_metadata_that_has_none_left() {
    let disk = SimDisk::raw(100 * MIB, 8 * MIB, &[]);
    let open = || {
        let (devices, superblock) = disk.raw_devices().unwrap();
        Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap()
    };
    let (store, mut model) = (open(), MemStore::new());
    apply_both(&store, &mut model, 0, &first_txn());
    for n in 1..12 {
        let keys = (0..100).map(|k| (format!("{k}").into(), Bytes::from(vec![n as u8; 400]))).collect();
        let ops = vec![TxOp::OmapSet { coll: Coll::Meta, oid: object(n), keys }];
        apply_both(&store, &mut model, n, &Transaction { ops });
    }
    store.commit_step().unwrap();
    let before = store.statfs().internal_metadata;
    drop(store);
    let store = open();
    assert!(store.statfs().internal_metadata > before);
    assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
    drop(store);
    assert_eq!(findings(&disk), []);
}

#[test]
fn discarded_space_is_never_needed_again() {
    for place in Place::RAW {
        let (disk, mut rng, mut model) = (place.disk(), Rng(5), MemStore::new());
        let open_discarding = || {
            let (devices, superblock) = disk.raw_devices().unwrap();
            let options = Options { discard: true, ..options() };
            Store::open_devices(devices, options, "sim", &superblock).unwrap()
        };
        let mut store = open_discarding();
        apply_both(&store, &mut model, 0, &first_txn());
        for i in 1..1000 {
            apply_both(&store, &mut model, i, &txn(&mut rng));
            if i % 5 == 0 {
                store.commit_step().unwrap();
            }
            if i % 100 == 0 {
                assert_eq!(contents(&store).unwrap(), contents(&model).unwrap());
                drop(store);
                store = open_discarding();
            }
        }
        store.close().unwrap();
        assert!(disk.discarded() > 100 * 4096, "{place:?}: {}", disk.discarded());
        assert_eq!(contents(&open(&disk).unwrap()).unwrap(), contents(&model).unwrap());
        assert_eq!(findings(&disk), []);
    }
}

#[test]
fn a_trim_after_a_crash_discards_all_free_space_and_nothing_else() {
    for place in Place::RAW {
        let (disk, mut rng, mut model) = (place.disk(), Rng(6), MemStore::new());
        let store = open(&disk).unwrap();
        apply_both(&store, &mut model, 0, &first_txn());
        for i in 1..300 {
            apply_both(&store, &mut model, i, &txn(&mut rng));
            store.commit_step().unwrap();
        }
        let disk = disk.crash(CrashLoss::All, &mut |_| 0);
        let store = open(&disk).unwrap();
        let (available, before) = (store.statfs().available, disk.discarded());
        let trimmed = store.trim().unwrap().unwrap();
        assert!(trimmed > available / 2 && disk.discarded() - before == trimmed, "{place:?}: {trimmed} of {available}");
        assert_eq!(contents(&open(&disk).unwrap()).unwrap(), contents(&model).unwrap());
        assert_eq!(findings(&disk), []);
    }
}

#[test]
fn a_flipped_bit_anywhere_on_a_raw_device_never_changes_what_is_read() {
    let (disk, mut rng, mut model) = (Place::Raw.disk(), Rng(7), MemStore::new());
    let store = open(&disk).unwrap();
    apply_both(&store, &mut model, 0, &first_txn());
    for i in 0..60 {
        apply_both(&store, &mut model, i, &txn(&mut rng));
    }
    store.close().unwrap();
    let truth = contents(&model).unwrap();
    let pages = disk.block.used_pages();
    let mut noticed = 0;
    for _ in 0..200 {
        let hurt = disk.crash(CrashLoss::None, &mut |_| 0);
        let page = pages[rng.below(pages.len() as u64) as usize];
        hurt.block.flip_bits(page * 4096 + rng.below(4096), 1 << rng.below(8));
        match std::panic::catch_unwind(|| open(&hurt).ok().and_then(|store| contents(&store).ok())) {
            Ok(Some(found)) => assert_eq!(found, truth),
            _ => noticed += 1,
        }
    }
    assert!(noticed > 0);
}

#[test]
fn a_full_device_still_takes_deletions_and_checkpoints() {
    for place in Place::RAW {
        let disk = place.disk();
        let store = open(&disk).unwrap();
        store.submit(0, &first_txn()).unwrap();
        let data = Bytes::from(vec![7; MIB as usize]);
        let write = |n| TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data: data.clone(), fadvise: 0 };
        let change = |op| store.submit(1, &Transaction { ops: vec![op] }).map(|()| drop(store.commit_step().unwrap()));
        let written = (0..).take_while(|n| change(write(*n)).is_ok()).count() as u64;
        assert!((68..76).contains(&written) && store.statfs().available < MIB, "{place:?}: {written}");
        (0..written).for_each(|n| change(TxOp::Remove { coll: Coll::Meta, oid: object(n) }).unwrap());
        (0..written - 1).for_each(|n| change(write(n)).unwrap());
        store.close().unwrap();
        assert_eq!(findings(&disk), []);
    }
}

#[test]
fn a_device_full_of_metadata_can_be_emptied_again() {
    for place in [Place::Raw, Place::SmallDb] {
        let (disk, mut rng) = (place.disk(), Rng(3));
        let store = open(&disk).unwrap();
        store.submit(0, &first_txn()).unwrap();
        let mut change = |op| {
            // As an OSD does, which logs each operation.
            let entry = TxOp::OmapSet {
                coll: Coll::Meta,
                oid: object(0),
                keys: [(format!("{:08x}", rng.next() as u32).into(), Bytes::from(vec![1; 150]))].into(),
            };
            store.submit(1, &Transaction { ops: vec![op, entry] }).unwrap();
            store.commit_step().unwrap_or_else(|e| panic!("{place:?}: {e}"));
        };
        let mut values = Rng(4);
        let mut fill = |n| {
            let mut value = || Bytes::from(values.noise(100));
            let keys = (0..200).map(|k| (format!("a name of usual length {k}").into(), value())).collect();
            TxOp::OmapSet { coll: Coll::Meta, oid: object(n), keys }
        };
        let is_full = || store.statfs().available < store.statfs().total / 20;
        let mut filled = 1;
        while !is_full() {
            change(fill(filled));
            filled += 1;
        }
        assert_eq!(store.faster_devices().spilled > 0, matches!(place, Place::SmallDb), "{place:?}");
        (1..filled).for_each(|n| change(TxOp::Remove { coll: Coll::Meta, oid: object(n) }));
        // The metadata may keep its gaps until data needs them, and gives them back when the store is idle.
        let data = Bytes::from(vec![7; 1 << 20]);
        for n in (1..).take_while(|_| store.commit_step().is_ok() && !is_full()) {
            change(TxOp::Write { coll: Coll::Meta, oid: object(n), off: 0, data: data.clone(), fadvise: 0 });
        }
        let space = store.statfs();
        assert!(space.stored > space.total * 2 / 3, "{place:?}: {space:?}");
        store.close().unwrap();
        assert_eq!(findings(&disk), []);
    }
}

#[test]
fn a_link_to_a_device_may_be_relative_and_is_never_replaced_by_one_to_itself() {
    let lab = Lab::new("links");
    let link = lab.store("osd.1").join("block");
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink("../osd.1.disk", &link).unwrap();
    Store::open(&lab.path("osd.1"), options(), |_| {}).unwrap().close().unwrap();
    store::wipe(&lab.path("osd.1.disk")).unwrap();
    assert!(lab.mkfs("osd.1", &on(link.clone())).unwrap_err().contains("name the device itself"));
    assert!(link.exists());
}
