//! Lists, removes and damages objects of a stopped OSD.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use cli::args::{Corrupt, StoreArg};
use os::{Coll, ObjectRead, ReadError, Transaction, TxOp};
use osd::offline::Offline;
use pg::export_import;
use store::Store;
use types::{GHObject, SpgId};

use super::{Mode, commit, how_to_check_copies, open, pg_in};

const CORRUPT_BYTES: usize = 4096;

/// Selects an object.
pub struct Which<'a> {
    pub name: &'a str,
    pub namespace: &'a str,
    pub clone: Option<u64>,
}

impl Which<'_> {
    fn matches(&self, oid: &GHObject) -> bool {
        let version = match self.clone {
            Some(snap) => oid.hobj.snap == snap,
            None => oid.hobj.is_head(),
        };
        version && oid.hobj.oid == *self.name && oid.hobj.nspace == *self.namespace
    }
}

pub fn list_pgs(store: &Store) -> Result<i32> {
    let pgs = store.collections().into_iter().filter_map(|c| if let Coll::Pg(id) = c { Some(id) } else { None });
    cli::say!("{:<10} {:>8} {:>14} {:>8} {:>8}  STATE", "PG", "OBJECTS", "LAST_UPDATE", "EPOCH", "MISSING");
    for id in pgs {
        let mut objects = 0_u64;
        let counted = export_import::for_each_object::<ReadError>(store, Coll::Pg(id), |_| {
            objects += 1;
            Ok(())
        });
        match (counted, export_import::summary(id, store)) {
            (Ok(()), Ok(s)) => {
                let update = s.info.last_update.to_string();
                // A copy that is being removed is incomplete, too.
                let state = match (s.deleting, s.info.is_incomplete()) {
                    (true, _) => "being removed",
                    (_, true) => "being backfilled",
                    _ => "",
                };
                cli::say!("{:<10} {objects:>8} {update:>14} {:>8} {:>8}  {state}", id.to_string(), s.epoch, s.missing);
            }
            (Err(e), _) => cli::say!("{:<10} cannot list its objects: {e}", id.to_string()),
            (_, Err(e)) => cli::say!("{:<10} {objects:>8}  cannot read its metadata: {e}", id.to_string()),
        }
    }
    Ok(0)
}

pub fn list(store: &Store, pgid: &str) -> Result<i32> {
    let coll = Coll::Pg(pg_in(store, pgid)?);
    export_import::for_each_object::<ReadError>(store, coll, |oid| {
        match store.stat(coll, &oid) {
            Ok(stat) => cli::say!("{oid} {}", stat.map_or(0, |s| s.size)),
            Err(e) => cli::say!("{oid} unreadable: {e}"),
        }
        Ok(())
    })?;
    Ok(0)
}

fn find(store: &Store, pgid: &str, which: &Which<'_>) -> Result<(SpgId, GHObject)> {
    let id = pg_in(store, pgid)?;
    let mut found = Vec::new();
    export_import::for_each_object::<ReadError>(store, Coll::Pg(id), |oid| {
        if which.matches(&oid) {
            found.push(oid);
        }
        Ok(())
    })?;
    match (found.pop(), found.is_empty()) {
        (Some(oid), true) => Ok((id, oid)),
        (None, _) => bail!("no object '{}' in PG {id}; `spirula store list` shows its objects", which.name),
        (Some(_), false) => bail!("PG {id} has several objects '{}', with different locator keys", which.name),
    }
}

pub fn remove(at: &StoreArg, pgid: &str, which: &Which<'_>, yes: bool) -> Result<i32> {
    let mode = if yes { Mode::Change } else { Mode::Preview };
    let (store, (id, oid)) = open(at, mode, |store| find(store, pgid, which))?;
    let coll = Coll::Pg(id);
    let offline = Offline::open(&store)?;
    let whoami = offline.superblock.whoami;
    let keys = store.whole_omap(coll, &oid).map_or(0, |keys| keys.len());
    let bytes = store.stat(coll, &oid)?.map_or(0, |s| s.size);
    cli::say!("osd.{whoami} has {oid}: {bytes} bytes, {keys} omap keys");
    if let Some(snap @ 10..) = which.clone {
        cli::say!("`spirula store list` shows clone {snap} as {snap:x}; write 0x before an ID from that list");
    }
    if oid.hobj.is_head() {
        let clones = export_import::clone_count(&store, coll, &oid.hobj);
        if clones > 0 {
            cli::say!("its {clones} clones would remain, without the head that describes them");
        }
    }
    let others: Vec<_> = offline.acting(id.pgid).into_iter().filter(|o| *o != whoami).map(|o| o.to_string()).collect();
    match others.is_empty() {
        true => cli::say!("no other OSD has PG {pgid} at epoch {}: the object would be LOST", offline.map.epoch),
        false => cli::say!(
            "osd.{} should have copies: after the removal, run `ceph pg deep-scrub {pgid}` and `ceph pg repair {pgid}` to \
             restore this one",
            others.join(", osd.")
        ),
    }
    if !others.is_empty() {
        cli::say!("{}", how_to_check_copies(whoami, pgid));
    }
    if !yes {
        cli::say!("nothing was removed; use --yes to remove it");
        return Ok(0);
    }
    let mut txn = Transaction::new();
    txn.push(TxOp::Remove { coll, oid });
    export_import::update_snap_index(&store, coll, &mut txn)?;
    commit(&store, &txn).map_err(anyhow::Error::msg)?;
    store.close()?;
    cli::say!("removed {} from {coll}", which.name);
    Ok(0)
}

/// How `corrupt-object` damages an object.
#[derive(Debug)]
pub enum Damage<'a> {
    /// Overwrites this part with random bytes.
    Random(Corrupt),
    SetAttr(&'a str, &'a str),
    RmAttr(&'a str),
    Truncate(u64),
}

pub fn corrupt(at: &StoreArg, pgid: &str, which: &Which<'_>, damage: &Damage<'_>) -> Result<i32> {
    let (store, (id, oid)) = open(at, Mode::Change, |store| find(store, pgid, which))?;
    let (coll, object) = (Coll::Pg(id), which.name);
    let set =
        |name: &str, value: Bytes| TxOp::SetAttrs { coll, oid: oid.clone(), attrs: [(name.into(), value)].into() };
    let op = match damage {
        Damage::Random(Corrupt::Data) => {
            TxOp::Write { coll, oid: oid.clone(), off: 0, data: random(CORRUPT_BYTES)?, fadvise: 0 }
        }
        Damage::Random(Corrupt::Attr) => set("_corrupt", random(64)?),
        Damage::Random(Corrupt::Snapset) => set("snapset", random(64)?),
        Damage::Random(Corrupt::Omap) => {
            let (pairs, _) = store.omap_range(coll, &oid, None, 1)?;
            let Some((key, _)) = pairs.into_iter().next() else { bail!("{object} has no omap") };
            TxOp::OmapSet { coll, oid: oid.clone(), keys: [(key, random(64)?)].into() }
        }
        Damage::SetAttr(name, hex) => set(name, from_hex(hex)?),
        Damage::RmAttr(name) => TxOp::RmAttr { coll, oid: oid.clone(), name: (*name).into() },
        Damage::Truncate(size) => TxOp::Truncate { coll, oid: oid.clone(), size: *size },
    };
    let mut txn = Transaction::new();
    txn.push(op);
    commit(&store, &txn).map_err(anyhow::Error::msg)?;
    store.close()?;
    match damage {
        Damage::Random(Corrupt::Data) => cli::say!("overwrote the first {CORRUPT_BYTES} bytes of {object} in {coll}"),
        Damage::Random(part) => cli::say!("overwrote {part:?} of {object} in {coll}"),
        other => cli::say!("changed {object} in {coll}: {other:?}"),
    }
    Ok(0)
}

fn random(bytes: usize) -> Result<Bytes> {
    let mut data = vec![0; bytes];
    std::io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut data)?;
    Ok(data.into())
}

fn from_hex(text: &str) -> Result<Bytes> {
    let byte = |i: usize| text.get(i..i + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
    let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
    bytes.map(Bytes::from).with_context(|| format!("{text} is not hexadecimal"))
}
