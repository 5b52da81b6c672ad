//! Repairs what `fsck` finds where the store itself proves what is right. Nothing is guessed, and no referenced data is
//! dropped. What cannot be repaired is reported with advice.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use crate::alloc::Allocator;
use crate::chunk_map::{CountedOwners, owners_key};
use crate::device::{Access, Devices};
use crate::fsck::{Depth, Finding, Remedy, fsck_files, is_wrong_device};
use crate::kv::{self, KvBase, KvError, Table};
use crate::onode::{BLOCK, Chunk, Onode, chunk_key};
use crate::overlay::{Layers, Overlay};
use crate::owners::{Owners, group_key, parse_group_key, place};
use crate::raw;
use crate::read::decode_row;
use crate::recover::{Claimed, claim_blocks, open_existing, recover_for_repair};
use crate::state::Options;
use crate::store::OpenError;
use crate::superblock::{self, Superblock};

/// What was repaired, and what was not, with advice.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    pub repaired: Vec<String>,
    pub unrepaired: Vec<(String, String)>,
}

/// Repairs the store in `dir`, which must not be in use; with `dry_run` only reports what it would do.
///
/// # Errors
/// If there is no store, it is in use, or a device cannot be used. A store that is too damaged to open is not an error but a finding.
pub fn repair(dir: &Path, depth: Depth, dry_run: bool) -> Result<Repaired, OpenError> {
    let restored = if raw::is_linked(dir) { raw::restore_superblock(dir, dry_run)? } else { None };
    if dry_run && let Some(line) = restored {
        // Without it, nothing else can be checked.
        return Ok(Repaired { repaired: vec![line], unrepaired: Vec::new() });
    }
    let superblock = Superblock::read(dir)?;
    let _lock = superblock::lock(dir)?;
    let disk = dir.display().to_string();
    let mut done = match open_existing(dir, &superblock, Access::Write) {
        Ok(devices) => repair_files(&devices, &superblock, &disk, depth, dry_run)?,
        // The data may well be intact, and the error says what to do.
        Err(e) if is_wrong_device(&e) => return Err(e),
        Err(OpenError::Io(e)) if e.kind() != ErrorKind::NotFound => return Err(e.into()),
        Err(e) => Repaired {
            repaired: Vec::new(),
            unrepaired: vec![(e.to_string(), advice(Remedy::None, &superblock, &disk, raw::is_linked(dir)))],
        },
    };
    done.repaired.splice(0..0, restored);
    Ok(done)
}

fn repair_files(
    devices: &Devices,
    superblock: &Superblock,
    disk: &str,
    depth: Depth,
    dry_run: bool,
) -> Result<Repaired, OpenError> {
    let findings = fsck_files(devices, superblock, depth);
    let (can, cannot): (Vec<Finding>, Vec<Finding>) = findings.into_iter().partition(|f| {
        matches!(
            f.1,
            Remedy::RebuildTree
                | Remedy::DropStray(..)
                | Remedy::DropChunk(..)
                | Remedy::CountOwners
                | Remedy::ExtendBlock
        )
    });
    // A store that does not open stays as it is: nothing may overwrite what can perhaps still be read.
    let opens = !cannot.iter().any(|f| matches!(f.1, Remedy::None | Remedy::Enlarge | Remedy::RaiseSize));
    let mut done = Repaired::default();
    let is_raw = devices.layout.is_raw();
    done.unrepaired.extend(cannot.iter().map(|f| (f.to_string(), advice(f.1, superblock, disk, is_raw))));
    if !opens {
        let why = "not repaired, since the store does not open".to_owned();
        done.unrepaired.extend(can.into_iter().map(|f| (f.to_string(), why.clone())));
        return Ok(done);
    }
    if !can.is_empty() && !dry_run {
        apply(devices, superblock, &can)?;
    }
    done.repaired.extend(can.iter().map(Finding::to_string));
    Ok(done)
}

fn apply(devices: &Devices, superblock: &Superblock, findings: &[Finding]) -> Result<(), OpenError> {
    if findings.iter().any(|f| f.1 == Remedy::ExtendBlock) {
        devices.block.set_len(superblock.size)?;
        devices.block.sync()?;
    }
    let (device, cache_bytes) = (devices.kv.clone(), Options::default().kv_cache_bytes);
    let base: Arc<dyn KvBase> = if findings.iter().any(|f| f.1 == Remedy::RebuildTree) {
        let mut base = kv::open(device, cache_bytes)?;
        // Rebuilds what it finds damaged.
        base.check()?;
        base.into()
    } else {
        kv::open_verified(device, cache_bytes)?
    };
    recover_for_repair(devices, &base, superblock)?;
    raw::share_during_repair(devices, &base, superblock.size, &[])?;
    let mut changes = Overlay::default();
    for finding in findings {
        match finding.1 {
            Remedy::DropStray(table, id) => changes.drop_numbered(table, id),
            Remedy::DropChunk(id, number) => changes.set(Table::Chunk, &chunk_key(id, number.into()), None),
            _ => {}
        }
    }
    if !changes.is_empty() {
        base.apply(&changes, base.mark()?)?;
        base.refresh()?;
    }
    // What was just removed may have had shared blocks as well.
    record_owners(base.clone(), superblock.size)?;
    let Claimed { alloc, space, .. } = claim_blocks(&Layers::over(base.clone()), superblock.size)?;
    Ok(base.set_usage(alloc.bitmap(), &space)?)
}

/// Corrects the recorded owners of shared blocks and chunks.
fn record_owners(base: Arc<dyn KvBase>, size: u64) -> Result<(), OpenError> {
    let layers = Layers::over(base.clone());
    let mut counted = count_owners(&layers, size)?;
    let mut changes = Overlay::default();
    layers.scan_all::<KvError>(Table::Shared, &mut |key, row| {
        let found =
            parse_group_key(key).and_then(|group| counted.remove(&group)).map(|owners| denc::to_bytes(&owners, 0));
        if found.as_ref() != Some(row) {
            changes.set(Table::Shared, key, found.as_deref());
        }
        Ok(())
    })?;
    for (group, owners) in counted {
        changes.set(Table::Shared, &group_key(group), Some(&denc::to_bytes(&owners, 0)));
    }
    let mut chunk_owners = CountedOwners::default();
    layers.scan_all::<KvError>(Table::Object, &mut |_, row| {
        chunk_owners.add(&decode_row(Table::Object, row.clone())?);
        Ok(())
    })?;
    chunk_owners.compare(&layers, &mut |id, owners| {
        changes.set(Table::ChunkOwners, &owners_key(id), owners.map(|owners| denc::to_bytes(&owners, 0)).as_deref());
    })?;
    if !changes.is_empty() {
        base.apply(&changes, base.mark()?)?;
        base.refresh()?;
    }
    Ok(())
}

/// Finds out from the objects which blocks have several owners.
fn count_owners(layers: &Layers, size: u64) -> Result<BTreeMap<u32, Owners>, KvError> {
    let mut alloc = Allocator::new(size / BLOCK);
    let mut counted: BTreeMap<u32, Owners> = BTreeMap::new();
    let mut count = |chunk: &Chunk| {
        for (group, bit) in chunk.places().filter(|phys| !alloc.claim(*phys)).map(place) {
            counted.entry(group).or_default().add(bit);
        }
    };
    layers.scan_all::<KvError>(Table::Object, &mut |_, row| {
        count(&decode_row::<Onode>(Table::Object, row.clone())?.inline);
        Ok(())
    })?;
    layers.scan_all::<KvError>(Table::Chunk, &mut |_, row| {
        count(&decode_row(Table::Chunk, row.clone())?);
        Ok(())
    })?;
    Ok(counted)
}

/// Advice on what the store cannot repair.
fn advice(remedy: Remedy, superblock: &Superblock, disk: &str, is_raw: bool) -> String {
    if let Some(mon) = superblock.meta.get("daemon").filter(|daemon| daemon.starts_with("mon.")) {
        return format!(
            "start {mon}, which may not need this; if it does, replace it: `spirula rm-mon {mon}`, then `spirula add-mon`; \
             if there is no other monitor, see `spirula mon rebuild --help`"
        );
    }
    match remedy {
        Remedy::OtherCopy => {
            "start the OSD: `ceph pg deep-scrub PG` finds the damage, and `ceph pg repair PG` (or a client's \
                            read) repairs it from another copy"
                .to_owned()
        }
        Remedy::OwnObject => {
            format!(
                "start the OSD, which may not need this any more; if it does, {}",
                advice(Remedy::None, superblock, disk, is_raw)
            )
        }
        Remedy::RaiseSize => {
            "no data is lost: set `bluestore_block_size` in `ceph.conf` to the larger size, and start the OSD"
                .to_owned()
        }
        Remedy::Enlarge => format!(
            "no data is lost: enlarge the device and run `spirula store grow --dir {disk}`; if that is impossible, `spirula \
             store export` can still read its PGs"
        ),
        _ if is_raw => format!(
            "only other OSDs have this data: first try `spirula store export` for PGs that no other OSD has; then `spirula \
             disk replace OSD DEVICE`, or `spirula store wipe DEVICE --yes` and `spirula store mkfs --dir {disk} --block \
             DEVICE` (with `--db` and `--wal` for faster devices), makes an empty store, which the OSD fills from them"
        ),
        _ => format!(
            "only other OSDs have this data: move {disk} away and start the OSD, which creates an empty store and \
             fills it from them; but first try `spirula store export` for PGs that no other OSD has"
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;
    use os::{Coll, ObjectRead, Transaction, TxOp};
    use types::{GHObject, HObject, Uuid};

    use super::*;
    use crate::bitmap::Bitmap;
    use crate::device::BlockDevice;
    use crate::key;
    use crate::kv::Wait;
    use crate::onode::{Block, INLINE_SIZE, Onode, parse_chunk_key};
    use crate::patch::{LARGE_ATTRIBUTE, base_key};
    use crate::redb_base::RedbBase;
    use crate::sim::{CrashLoss, SimDisk};
    use crate::space::Counts;
    use crate::store::Store;

    fn superblock() -> Superblock {
        let uuid = Uuid::from_random([9; 16]);
        Superblock { uuid, size: 16 << 20, wal_ring: 1 << 20, log_tag: None, meta: [].into() }
    }

    #[test]
    fn a_page_of_an_older_store_that_changes_after_fsck_gets_no_valid_checksum_from_the_repair() {
        let (disk, superblock) = (SimDisk::new(), superblock());
        Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap().close().unwrap();
        let mark = kv::open(disk.devices().kv, 0).unwrap().mark().unwrap();
        let mut rows = Overlay::default();
        (0..200).for_each(|id| rows.set(Table::Omap, &key::numbered(id, b"key"), Some(&[7; 100])));
        disk.kv.set_len(0).unwrap();
        RedbBase::open(disk.kv.clone(), 0).unwrap().apply(&rows, mark).unwrap();
        let stray: Vec<Finding> =
            (0..200).step_by(10).map(|id| Finding(String::new(), Remedy::DropStray(Table::Omap, id))).collect();
        let mut refused = 0;
        for page in 2..40 {
            let hurt = disk.crash(CrashLoss::None, &mut |_| 0);
            hurt.kv.misdirect_write(page - 1, page);
            let Ok(()) = apply(&hurt.devices(), &superblock, &stray) else {
                refused += 1;
                continue;
            };
            let base = kv::open_verified(hurt.kv.clone(), 0).unwrap();
            let has = |id: &u64| base.get(Table::Omap, &key::numbered(*id, b"key"), Wait::Yes).unwrap().is_some();
            assert_eq!((0..200).filter(has).count(), 180, "page {page}");
        }
        assert!(refused > 5, "{refused}");
    }

    #[test]
    fn rows_that_belong_to_nothing_are_removed_and_a_short_file_grows_again() {
        let (disk, superblock) = (SimDisk::new(), superblock());
        Store::open_devices(disk.devices(), Options::default(), "sim", &superblock).unwrap().close().unwrap();
        let base = kv::open(disk.devices().kv, 1 << 20).unwrap();
        let mut stray = Overlay::default();
        stray.set(Table::Omap, &key::numbered(77, b"key"), Some(b"value"));
        base.apply(&stray, base.mark().unwrap()).unwrap();
        drop(base);
        let run = |dry_run| repair_files(&disk.devices(), &superblock, "sim", Depth::All, dry_run).unwrap();
        for dry_run in [true, false] {
            let done = run(dry_run);
            assert!(done.repaired.len() == 2 && done.unrepaired.is_empty(), "{done:?}");
            assert!(
                done.repaired[0].contains("omap number 77") && done.repaired[1].contains("its end is lost"),
                "{done:?}"
            );
        }
        assert_eq!(run(false), Repaired::default());
    }

    fn object(name: &str) -> GHObject {
        HObject { oid: name.into(), ..HObject::default() }.into()
    }

    fn open(disk: &SimDisk) -> Result<Store, OpenError> {
        Store::open_devices(disk.devices(), Options::default(), "sim", &superblock())
    }

    /// A disk where `b` is a clone of `a`, and whose only row of shared blocks is changed.
    fn disk_with_owners(change: impl FnOnce(Owners) -> Option<Owners>) -> SimDisk {
        let (disk, coll) = (SimDisk::new(), Coll::Meta);
        let data = Bytes::from(vec![7; 5 * BLOCK as usize]);
        let ops = vec![
            TxOp::MkColl { coll, bits: 0 },
            TxOp::Write { coll, oid: object("a"), off: 0, data, fadvise: 0 },
            TxOp::Clone { coll, oid: object("a"), dest: object("b") },
        ];
        let store = open(&disk).unwrap();
        store.submit(0, &Transaction { ops }).unwrap();
        store.close().unwrap();
        BlockDevice::set_len(&*disk.block, superblock().size).unwrap();

        let base = kv::open(disk.devices().kv, 1 << 20).unwrap();
        let rows: Vec<_> =
            base.range(Table::Shared, &[], &[0xff; 16], Wait::Yes).unwrap().map(Result::unwrap).collect();
        let [(key, row)] = &rows[..] else { panic!("{rows:?}") };
        let owners = change(denc::from_bytes(row.clone()).unwrap());
        let mut wrong = Overlay::default();
        wrong.set(Table::Shared, key, owners.map(|owners| denc::to_bytes(&owners, 0)).as_deref());
        base.apply(&wrong, base.mark().unwrap()).unwrap();
        disk
    }

    fn one_more(mut owners: Owners) -> Option<Owners> {
        owners.add(1 << 3);
        Some(owners)
    }

    /// How many findings are repaired, and how many are not.
    fn repair_disk(disk: &SimDisk) -> (usize, usize) {
        let done = repair_files(&disk.devices(), &superblock(), "sim", Depth::All, false).unwrap();
        (done.repaired.len(), done.unrepaired.len())
    }

    #[test]
    fn a_repair_of_the_metadata_alone_corrects_as_much_and_reads_no_data() {
        let disk = disk_with_owners(one_more);
        disk.block.write_at(BLOCK, &[0; 5 * BLOCK as usize]).unwrap();
        let done = repair_files(&disk.devices(), &superblock(), "sim", Depth::Metadata, false).unwrap();
        assert_eq!((done.repaired.len(), done.unrepaired.len()), (1, 0));
        assert_eq!(repair_disk(&disk), (0, 2));
    }

    #[test]
    fn wrong_numbers_of_owners_keep_a_store_closed_until_they_are_counted_again() {
        let disk = disk_with_owners(one_more);
        assert_matches!(open(&disk), Err(OpenError::Miscounted { first: 0, last: 127 }));
        assert_eq!(repair_disk(&disk), (1, 0));
        assert_eq!(open(&disk).unwrap().read(Coll::Meta, &object("b"), 0, 1).unwrap().unwrap(), &[7][..]);
    }

    #[test]
    fn blocks_that_are_not_recorded_as_shared_are_counted_again() {
        let disk = disk_with_owners(|_| None);
        assert_eq!([repair_disk(&disk), repair_disk(&disk)], [(1, 0), (0, 0)]);
    }

    #[test]
    fn damaged_objects_of_the_osd_are_named_once_each_and_prevent_no_repair() {
        let disk = disk_with_owners(one_more);
        disk.block.write_at(BLOCK, &[0; 5 * BLOCK as usize]).unwrap();
        assert_eq!([repair_disk(&disk), repair_disk(&disk)], [(1, 2), (0, 2)]);
    }

    #[test]
    fn of_the_owners_of_a_block_fsck_names_just_the_one_that_expects_other_data() {
        let mut named = Vec::new();
        for owner in 0..2 {
            let disk = disk_with_owners(Some);
            let (key, row) = rows(&disk, Table::Object).swap_remove(owner);
            let mut onode: Onode = denc::from_bytes(row).unwrap();
            let Block::Plain { crc, .. } = &mut onode.inline.0[2] else { panic!("{onode:?}") };
            *crc ^= 1;
            let (base, mut wrong) = (kv::open(disk.devices().kv, 1 << 20).unwrap(), Overlay::default());
            wrong.set(Table::Object, &key, Some(&denc::to_bytes(&onode, 0)));
            base.apply(&wrong, base.mark().unwrap()).unwrap();
            let found = crate::fsck_devices(&disk.devices(), &superblock());
            let [Finding(line, Remedy::OwnObject)] = &found[..] else { panic!("{found:?}") };
            named.push(line.split_once(" at 8192: ").unwrap().0.to_owned());
        }
        assert_eq!(named, ["a", "b"].map(|name| format!("meta {}", object(name))));
    }

    fn rows(disk: &SimDisk, table: Table) -> Vec<kv::Row> {
        let base = kv::open(disk.devices().kv, 1 << 20).unwrap();
        let rows = base.range(table, &[], &[0xff; 16], Wait::Yes).unwrap();
        rows.map(Result::unwrap).collect()
    }

    #[test]
    fn a_stray_chunk_under_a_shared_number_is_removed_and_the_others_stay() {
        let (disk, coll) = (SimDisk::new(), Coll::Meta);
        let data = Bytes::from(vec![7; 2 * INLINE_SIZE as usize]);
        let ops = vec![
            TxOp::MkColl { coll, bits: 0 },
            TxOp::Write { coll, oid: object("a"), off: 0, data: data.clone(), fadvise: 0 },
            TxOp::Clone { coll, oid: object("a"), dest: object("b") },
        ];
        let store = open(&disk).unwrap();
        store.submit(0, &Transaction { ops }).unwrap();
        store.close().unwrap();
        BlockDevice::set_len(&*disk.block, superblock().size).unwrap();
        let rows = rows(&disk, Table::Chunk);
        assert_eq!(rows.len(), 2, "both objects have the same rows");

        let (id, _) = parse_chunk_key(&rows[0].0).unwrap();
        let mut stray = Overlay::default();
        stray.set(Table::Chunk, &chunk_key(id, 5), Some(&rows[0].1[..]));
        let base = kv::open(disk.devices().kv, 1 << 20).unwrap();
        base.apply(&stray, base.mark().unwrap()).unwrap();
        drop(base);

        let found = fsck_files(&disk.devices(), &superblock(), Depth::All);
        assert!(found.iter().any(|f| f.1 == Remedy::DropChunk(id, 5)), "{found:?}");
        assert_eq!([repair_disk(&disk), repair_disk(&disk)], [(found.len(), 0), (0, 0)]);
        assert_eq!(self::rows(&disk, Table::Chunk), rows);
        assert!(open(&disk).unwrap().read(coll, &object("b"), 0, 2 * INLINE_SIZE).unwrap().unwrap() == data);
    }

    /// It would read as zeros.
    #[test]
    fn an_object_that_has_lost_a_chunk_is_named() {
        let (disk, coll) = (disk_with_owners(Some), Coll::Meta);
        let data = Bytes::from(vec![7; 2 * INLINE_SIZE as usize]);
        let store = open(&disk).unwrap();
        store
            .submit(0, &Transaction { ops: vec![TxOp::Write { coll, oid: object("large"), off: 0, data, fadvise: 0 }] })
            .unwrap();
        store.close().unwrap();
        let (base, mut wrong) = (kv::open(disk.devices().kv, 1 << 20).unwrap(), Overlay::default());
        wrong.set(Table::Chunk, &rows(&disk, Table::Chunk)[1].0, None);
        base.apply(&wrong, base.mark().unwrap()).unwrap();
        drop(base);
        let done = repair_files(&disk.devices(), &superblock(), "sim", Depth::All, false).unwrap();
        assert!(done.unrepaired.len() == 1 && done.unrepaired[0].0.contains("large"), "{done:?}");
    }

    /// Stores a map in which the objects' blocks are free, and next in line for metadata.
    fn store_wrong_map(disk: &SimDisk) {
        let (devices, superblock) = disk.raw_devices().unwrap();
        let base = kv::open(devices.kv.clone(), 1 << 20).unwrap();
        raw::share_during_replay(&devices, &*base, superblock.size, []).unwrap();
        let (used, space) = base.usage().unwrap().unwrap();
        // Metadata grows from the end of the device, and needs a little space for this map.
        let end = (superblock.size - devices.kv.allocated()) / BLOCK - 64;
        let mut wrong = Bitmap::default();
        wrong.change(used.last().unwrap() + 1..end, true);
        for blocks in devices.layout.reserved() {
            wrong.change(blocks, false);
        }
        base.set_usage(&wrong, &space).unwrap();
    }

    #[test]
    fn a_block_of_the_metadata_in_the_map_of_used_blocks_is_found_and_repaired() {
        let disk = SimDisk::raw(100 << 20, 8 << 20, &[]);
        let open = || {
            let (devices, superblock) = disk.raw_devices().unwrap();
            Store::open_devices(devices, Options::default(), "sim", &superblock)
        };
        open().unwrap().close().unwrap();
        let (devices, superblock) = disk.raw_devices().unwrap();
        let base = kv::open(devices.kv.clone(), 1 << 20).unwrap();
        raw::share_during_replay(&devices, &*base, superblock.size, []).unwrap();
        let (mut used, space) = base.usage().unwrap().unwrap();
        used.insert(devices.layout.reserved().last().unwrap().end - 1);
        base.set_usage(&used, &space).unwrap();

        let (devices, superblock) = disk.raw_devices().unwrap();
        assert_eq!(repair_files(&devices, &superblock, "sim", Depth::All, false).unwrap().repaired.len(), 1);
        open().unwrap();
    }

    #[test]
    fn a_wrong_map_of_used_blocks_does_not_let_the_replay_overwrite_objects() {
        let (disk, coll) = (SimDisk::raw(100 << 20, 8 << 20, &[]), Coll::Meta);
        let open = || {
            let (devices, superblock) = disk.raw_devices().unwrap();
            Store::open_devices(devices, Options::default(), "sim", &superblock).unwrap()
        };
        let data = Bytes::from(vec![7; 2 << 20]);
        let write = TxOp::Write { coll, oid: object("a"), off: 0, data: data.clone(), fadvise: 0 };
        let store = open();
        store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }, write] }).unwrap();
        store.close().unwrap();
        // Too few for a checkpoint, so they stay in the log.
        let store = open();
        for n in 1..10 {
            let keys = (0..100).map(|k| (format!("{n}.{k}").into(), Bytes::from(vec![1; 400]))).collect();
            store.submit(n, &Transaction { ops: vec![TxOp::OmapSet { coll, oid: object("a"), keys }] }).unwrap();
        }
        store.commit_step().unwrap();
        drop(store);
        store_wrong_map(&disk);

        for findings in [1, 0] {
            let (devices, superblock) = disk.raw_devices().unwrap();
            let done = repair_files(&devices, &superblock, "sim", Depth::All, false).unwrap();
            assert!(done.repaired.len() == findings && done.unrepaired.is_empty(), "{done:?}");
        }
        assert!(open().read(coll, &object("a"), 0, 2 << 20).unwrap().unwrap() == data);
    }

    #[test]
    fn a_stray_base_of_an_attribute_is_removed_and_a_missing_one_is_reported() {
        let (disk, coll) = (disk_with_owners(Some), Coll::Meta);
        let store = open(&disk).unwrap();
        let attrs = (0..9).map(|n| (n.to_string().into(), vec![n; LARGE_ATTRIBUTE].into())).collect();
        store.submit(0, &Transaction { ops: vec![TxOp::SetAttrs { coll, oid: object("a"), attrs }] }).unwrap();
        store.close().unwrap();
        let change = |key: &[u8], value: Option<&[u8]>| {
            let (base, mut wrong) = (kv::open(disk.devices().kv, 1 << 20).unwrap(), Overlay::default());
            wrong.set(Table::Attribute, key, value);
            base.apply(&wrong, base.mark().unwrap()).unwrap();
        };
        let [(key, _), _, _, _] = &rows(&disk, Table::Attribute)[..] else {
            panic!("an object has four bases at most")
        };
        change(&base_key(77), Some(b"value"));
        assert_eq!([repair_disk(&disk), repair_disk(&disk)], [(1, 0), (0, 0)]);
        change(key, None);
        assert_eq!(repair_disk(&disk), (0, 1));
        assert!(open(&disk).unwrap().attr(coll, &object("a"), b"0").is_err());
    }

    #[test]
    fn wrong_space_of_the_pools_is_found_and_counted_again() {
        let disk = disk_with_owners(Some);
        let base = kv::open(disk.devices().kv, 1 << 20).unwrap();
        let (used, mut space) = base.usage().unwrap().unwrap();
        space.add(Some(1), Counts { data: 3, ..Counts::default() });
        base.set_usage(&used, &space).unwrap();
        drop(base);
        assert_eq!([repair_disk(&disk), repair_disk(&disk)], [(1, 0), (0, 0)]);
    }

    #[test]
    fn objects_without_a_collection_are_reported_once_each() {
        let disk = disk_with_owners(Some);
        let [(coll, _)] = &rows(&disk, Table::Coll)[..] else { panic!("there is one collection") };
        let (base, mut wrong) = (kv::open(disk.devices().kv, 1 << 20).unwrap(), Overlay::default());
        wrong.set(Table::Coll, coll, None);
        base.apply(&wrong, base.mark().unwrap()).unwrap();
        drop(base);
        let found = fsck_files(&disk.devices(), &superblock(), Depth::All);
        assert!(found.len() == 2 && found.iter().all(|f| f.0.ends_with("belongs to no collection")), "{found:?}");
    }

    #[test]
    fn the_advice_for_a_monitor_does_not_speak_of_osds() {
        let superblock = Superblock { meta: [("daemon".to_owned(), "mon.b".to_owned())].into(), ..superblock() };
        let text = advice(Remedy::OwnObject, &superblock, "sim", false);
        assert!(text.contains("spirula rm-mon mon.b") && !text.contains("OSD"), "{text}");
    }
}
