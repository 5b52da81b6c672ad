//! Stores of formats 2 to 6, as the programs that wrote them left them, with transactions in their logs.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use os::{Coll, ObjectRead, Transaction, TxOp};
use store::{Store, fsck};

use crate::gen_txn::{object, options, recorded_contents};

fn packed(old: &str, name: &str) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/format-{old}")).join(name);
    fs::read(path).unwrap()
}

fn unpacked(old: &str, name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    flate2::read::GzDecoder::new(&packed(old, &format!("{name}.gz"))[..]).read_to_end(&mut out).unwrap();
    out
}

/// A folder that goes away with the test.
struct Dir(PathBuf);

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn an_older_store_opens_whole_and_has_format_6_from_then_on() {
    // The first program that wrote format 4 encoded metadata differently.
    ["2", "3", "4-first", "4", "5", "6"].into_iter().for_each(|old| opens_whole(old, "block"));
}

#[test]
fn a_block_file_that_was_moved_and_linked_is_no_raw_device() {
    opens_whole("2", "elsewhere");
}

fn opens_whole(old: &str, block: &str) {
    let dir = Dir(std::env::temp_dir().join(format!("spirula-format-{old}-{block}-{}", std::process::id())));
    fs::create_dir_all(&dir.0).unwrap();
    if block != "block" {
        std::os::unix::fs::symlink(block, dir.0.join("block")).unwrap();
    }
    ["block", "kv", "wal"].iter().for_each(|name| fs::write(dir.0.join(name), unpacked(old, name)).unwrap());
    fs::write(dir.0.join("superblock"), packed(old, "superblock")).unwrap();
    let format = || fs::read_to_string(dir.0.join("superblock")).unwrap().lines().next().unwrap().to_owned();
    let expected = String::from_utf8(unpacked(old, "contents")).unwrap();

    assert_eq!(fsck(&dir.0), []);
    let store = Store::open_read_only(&dir.0, options()).unwrap();
    assert_eq!(recorded_contents(&store).unwrap().join("\n"), expected);
    drop(store);
    assert_eq!(format(), format!("spirula store, format {}", &old[..1]), "looking at it changes nothing");

    let store = Store::open_unthreaded(&dir.0, options()).unwrap();
    assert_eq!(format(), "spirula store, format 6");
    assert_eq!(store.meta()["whoami"], "3");
    assert_eq!(recorded_contents(&store).unwrap().join("\n"), expected);
    let coll = Coll::Meta;
    let (objects, _) = store.list(coll, &types::GHObject::min(), usize::MAX).unwrap();
    let (oid, dest) = (objects[0].clone(), object(99));
    let data = store.read(coll, &oid, 0, u64::MAX).unwrap();
    store.submit(0, &Transaction { ops: vec![TxOp::Clone { coll, oid, dest: dest.clone() }] }).unwrap();
    store.close().unwrap();
    let store = Store::open_unthreaded(&dir.0, options()).unwrap();
    assert_eq!(store.read(coll, &dest, 0, u64::MAX).unwrap(), data);
    drop(store);
    assert_eq!(fsck(&dir.0), []);
}
