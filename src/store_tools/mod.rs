//! `spirula store …`: checks, repairs and edits the store of a stopped OSD, like `ceph-objectstore-tool`. Commands that
//! delete data first say what would be lost.

mod devices;
mod objects;
mod pgs;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cli::args::{StoreArg, StoreCommand};
use cli::disk::TemporaryLinks;
use cli::read_progress::ReadProgress;
use os::{Coll, ObjectRead, Transaction};
use store::{Depth, DevicePaths, OpenError, Options, Store, Superblock, SuperblockError};
use types::{PgId, SpgId};

/// What a command does to a store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Preview,
    Change,
    /// Deletes data, even if the store is so full that its OSD does not start.
    MakeRoom,
}

/// Runs a command, and returns its exit code.
pub fn run(command: &StoreCommand) -> Result<i32> {
    show_progress(command);
    let depth = |metadata_only: &bool| if *metadata_only { Depth::Metadata } else { Depth::All };
    match command {
        StoreCommand::Fsck { store, metadata_only } => fsck(&store_of(store)?, depth(metadata_only)),
        StoreCommand::Repair { store, dry_run, metadata_only } => {
            repair(&store_of(store)?, depth(metadata_only), *dry_run)
        }
        StoreCommand::Mkfs { dir, block, wal, db } => {
            devices::mkfs(dir, &DevicePaths { block: block.clone(), wal: wal.clone(), db: db.clone() })
        }
        StoreCommand::Grow(store) => devices::grow(&store_of(store)?),
        StoreCommand::Trim(store) => devices::trim(store),
        StoreCommand::Wipe { device, yes } => devices::wipe(device, *yes),
        StoreCommand::List { store, pgid: None } => objects::list_pgs(&open_what_is_left(store, true)?.0),
        StoreCommand::List { store, pgid: Some(pgid) } => objects::list(&open_what_is_left(store, true)?.0, pgid),
        StoreCommand::Export { store, pgid, file, skip_unreadable } => {
            let (store, lacks_writes) = open_what_is_left(store, *skip_unreadable)?;
            pgs::export(&store, lacks_writes, pgid, file, *skip_unreadable)
        }
        StoreCommand::Import { store, file, dry_run, force } => pgs::import(store, file, *dry_run, *force),
        StoreCommand::RemoveObject { store, pgid, object, namespace, clone, yes } => {
            let which = objects::Which { name: object, namespace, clone: *clone };
            objects::remove(store, pgid, &which, *yes)
        }
        StoreCommand::RemovePg { store, pgid, yes } => pgs::remove_pg(store, pgid, *yes),
        StoreCommand::CorruptObject { store, pgid, object, clone, what, set_attr, rm_attr, truncate } => {
            let which = objects::Which { name: object, namespace: "", clone: *clone };
            let damage = match (set_attr.as_deref(), rm_attr, truncate) {
                (Some([name, hex]), ..) => objects::Damage::SetAttr(name, hex),
                (_, Some(name), _) => objects::Damage::RmAttr(name),
                (.., Some(size)) => objects::Damage::Truncate(*size),
                _ => objects::Damage::Random(*what),
            };
            objects::corrupt(store, pgid, &which, &damage)
        }
    }
}

/// Says now and then how much a long command has read, until the process ends.
fn show_progress(command: &StoreCommand) {
    const EVERY: Duration = Duration::from_secs(60);
    let hint = match command {
        StoreCommand::Fsck { metadata_only: false, .. } | StoreCommand::Repair { metadata_only: false, .. } => {
            "; with --metadata-only, it leaves out the objects' data"
        }
        _ => "",
    };
    let mut reads = ReadProgress::new(std::process::id(), Duration::ZERO);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(EVERY);
            if let Some(mib) = reads.advanced() {
                cli::complain!("{mib} MiB read so far{hint}");
            }
        }
    });
}

/// The store in an OSD's folder; the store's own folder is accepted, too.
pub fn store_dir(dir: &Path) -> Result<PathBuf> {
    if store::is_linked(dir) {
        return Ok(dir.to_owned());
    }
    for candidate in [dir.join("store"), dir.to_owned()] {
        if candidate.join("superblock").exists() {
            return Ok(candidate);
        }
    }
    if let Ok(device) = std::fs::read_link(dir.join(cli::disk::LAST_BLOCK)) {
        bail!(
            "{} has lost its link `block`, which led to {}: start the OSD, or restore it with `ln -s`",
            dir.display(),
            device.display()
        );
    }
    if !dir.is_dir() && store::identify(dir).is_some() {
        bail!("{} is a disk, which only `list` and `export` take: use its OSD's folder", dir.display());
    }
    bail!("no store in {}: use an OSD's folder, such as spirula-data/osd.0", dir.display())
}

/// The same for commands that do no harm to another OSD's store. They warn of it, since their result is about that one.
fn store_of(at: &StoreArg) -> Result<PathBuf> {
    let dir = store_dir(&at.dir)?;
    if let Some(why) = other_owner(&at.dir, &dir) {
        cli::complain!("{why}");
    }
    Ok(dir)
}

/// For "no problems found".
fn scope(depth: Depth) -> &'static str {
    if depth == Depth::All { "" } else { " in the metadata" }
}

fn fsck(dir: &Path, depth: Depth) -> Result<i32> {
    let findings = store::fsck_to(dir, depth);
    for finding in &findings {
        cli::say!("{finding}");
    }
    if findings.iter().any(|f| f.1 == store::Remedy::InUse) {
        cli::say!("stop the OSD first; to check one that is running, use `ceph pg deep-scrub PG`");
    } else if findings.iter().any(|f| f.1 == store::Remedy::CorrectDevices) {
        cli::say!(
            "nothing was checked, and the data may well be intact: correct this (see `ls -l {}`), and try again",
            dir.display()
        );
    } else if findings.is_empty() {
        cli::say!("{}: no problems found{}", dir.display(), scope(depth));
    } else {
        cli::say!("to see what can be repaired, run `spirula store repair --dry-run --dir {}`", dir.display());
    }
    Ok(i32::from(!findings.is_empty()))
}

fn repair(dir: &Path, depth: Depth, dry_run: bool) -> Result<i32> {
    let done =
        store::repair(dir, depth, dry_run).with_context(|| format!("cannot repair the store in {}", dir.display()))?;
    let verb = if dry_run { "would repair" } else { "repaired" };
    done.repaired.iter().for_each(|line| cli::say!("{verb}: {line}"));
    // A failing disk has many problems with the same remedy.
    for same in done.unrepaired.chunk_by(|a, b| a.1 == b.1) {
        same.iter().for_each(|(line, _)| cli::say!("not repaired: {line}"));
        cli::say!("      {}", same[0].1);
    }
    if done.repaired.is_empty() && done.unrepaired.is_empty() {
        cli::say!("{}: no problems found{}, nothing to do", dir.display(), scope(depth));
    }
    if depth == Depth::Metadata && !done.repaired.is_empty() {
        cli::say!("the objects' data was not checked: once the OSD runs, use `ceph osd deep-scrub` for it");
    }
    Ok(i32::from(!done.unrepaired.is_empty()))
}

/// Opens a store without changing it: its log is replayed in memory only.
fn open_read_only(at: &StoreArg) -> Result<Store> {
    let dir = store_dir(&at.dir)?;
    Store::open_read_only(&dir, Options::default()).map_err(|e| cannot_open(&dir, e))
}

/// The same; if the log is damaged and `may_lose_writes`, in the state before the damage. Says whether that is the case.
/// It also opens a disk whose OSD is gone.
fn open_what_is_left(at: &StoreArg, may_lose_writes: bool) -> Result<(Store, bool)> {
    let links = TemporaryLinks::to(&at.dir)?;
    let dir = links.as_ref().map_or_else(|| store_of(at), |links| Ok(links.folder().to_owned()))?;
    match Store::open_read_only(&dir, Options::default()) {
        Err(OpenError::Wal(e)) if e.spares_earlier_transactions() => {
            let why = types::error_chain(&e);
            if !may_lose_writes {
                bail!("{why}; --skip-unreadable exports the PG as it was before that");
            }
            cli::complain!("{why}; using the state before that, which lacks the newest writes");
            Store::open_before_damage(&dir, Options::default()).map(|store| (store, true))
        }
        opened => opened.map(|store| (store, false)),
    }
    .map_err(|e| cannot_open(if links.is_some() { &at.dir } else { &dir }, e))
}

/// Opens a store to change it, and returns it with the result of `check`. Neither a preview nor a command that `check` refuses
/// may convert the store to a format that its OSD may not know yet.
fn open<T>(at: &StoreArg, mode: Mode, check: impl Fn(&Store) -> Result<T>) -> Result<(Store, T)> {
    let dir = store_dir(&at.dir)?;
    if let Some(why) = other_owner(&at.dir, &dir) {
        bail!("{why}; nothing was changed");
    }
    if mode != Mode::Preview && Superblock::will_be_converted(&dir) {
        check(&open_read_only(at)?)?;
    }
    let options = Options { uses_last_blocks: mode == Mode::MakeRoom, ..Options::default() };
    let store = match mode {
        Mode::Preview => open_read_only(at)?,
        Mode::Change | Mode::MakeRoom => Store::open_unthreaded(&dir, options).map_err(|e| cannot_open(&dir, e))?,
    };
    let checked = check(&store)?;
    Ok((store, checked))
}

/// Says so if the store is that of another OSD than its folder is named after: disks and mounts can change places.
fn other_owner(folder: &Path, store: &Path) -> Option<String> {
    let path = std::path::absolute(folder).ok()?;
    let name = path.iter().rfind(|name| *name != "store")?.to_string_lossy();
    let meant = ["osd.", "ceph-"].iter().find_map(|prefix| name.strip_prefix(prefix)?.parse::<u16>().ok())?;
    let owner =
        Superblock::read(store).ok()?.meta.get("daemon").filter(|owner| **owner != format!("osd.{meant}"))?.clone();
    Some(format!("{} leads to the store of {owner}: check its links and mounts", folder.display()))
}

pub fn cannot_open(dir: &Path, why: OpenError) -> anyhow::Error {
    let is_in_use = matches!(why, OpenError::Superblock(SuperblockError::InUse));
    let hint = if is_in_use { " (its OSD must be stopped)" } else { "" };
    anyhow::Error::new(why).context(format!("cannot open the store in {}{hint}", dir.display()))
}

/// The ID of a PG in the store.
fn pg_in(store: &dyn ObjectRead, pgid: &str) -> Result<SpgId> {
    let id = SpgId::from(pgid.parse::<PgId>()?);
    if !store.collection_exists(Coll::Pg(id)) {
        bail!("no PG {id} in this store; `spirula store list` shows its PGs");
    }
    Ok(id)
}

/// A map says where a PG belongs, but not whether its data has arrived there.
fn how_to_check_copies(whoami: i32, pgid: &str) -> String {
    format!(
        "they may not have all of its data yet: unless `ceph pg {pgid} query` shows the PG active and without unfound objects \
         while osd.{whoami} is stopped, this may be the last copy, so export it first"
    )
}

/// Submits and commits one transaction.
fn commit(store: &Store, txn: &Transaction) -> Result<(), String> {
    store.submit(1, txn).map_err(|e| e.to_string())?;
    store.commit_step().map(drop).map_err(|e| e.to_string())
}
