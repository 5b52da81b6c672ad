//! Exports, imports and removes the PGs of a stopped OSD.

use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};
use cli::args::StoreArg;
use cli::tools::export_file::ExportFile;
use os::ObjectRead;
use osd::offline::Offline;
use pg::export_import;
use store::Store;
use types::SpgId;

use super::{Mode, commit, how_to_check_copies, open, pg_in};

pub fn export(store: &Store, lacks_writes: bool, pgid: &str, file: &Path, skip_unreadable: bool) -> Result<i32> {
    let id = pg_in(store, pgid)?;
    if file.exists() {
        bail!("{} already exists", file.display());
    }
    let origin = Offline::open_for_export(store, store.uuid())?.origin(id)?;
    let cannot_create = || format!("cannot create {}", file.display());
    let out = ExportFile::create_new(file).with_context(cannot_create)?;
    let totals = write(store, export_import::Head { lacks_writes, ..origin }, &out.file, skip_unreadable)?;
    out.finish().with_context(cannot_create)?;
    cli::say!("exported PG {pgid} to {}: {totals}", file.display());
    warn_if_partial(store, id);
    Ok(0)
}

/// Warns about a copy that was still being recovered, so that nobody discards the other copies because of it.
fn warn_if_partial(store: &Store, id: SpgId) {
    let why = match export_import::summary(id, store) {
        Ok(copy) if copy.info.is_incomplete() => "it was still being backfilled".to_owned(),
        Ok(copy) if copy.missing > 0 => format!("it lacks the newest version of {} objects", copy.missing),
        _ => return,
    };
    cli::complain!("this copy has only part of PG {id}: {why}; keep the other copies");
}

fn write(
    store: &Store,
    origin: export_import::Head,
    out: &File,
    skip_unreadable: bool,
) -> Result<export_import::Totals> {
    let mut out = BufWriter::with_capacity(1 << 20, out);
    let done = export_import::export(store, origin, &mut out)?;
    for (oid, why) in &done.unreadable {
        cli::complain!("unreadable: {oid}: {why}");
    }
    if !done.unreadable.is_empty() && !skip_unreadable {
        bail!(
            "{} of {} objects cannot be read; --skip-unreadable exports the others, and the imported copy records these as \
             missing (they are then unfound, unless another OSD has them)",
            done.unreadable.len(),
            done.totals.objects + done.totals.skipped
        );
    }
    out.flush()?;
    Ok(done.totals)
}

pub fn import(at: &StoreArg, file: &Path, dry_run: bool, force: bool) -> Result<i32> {
    let read = || File::open(file).map(|f| BufReader::with_capacity(1 << 20, f));
    let read = || read().with_context(|| format!("cannot read {}", file.display()));
    // Checks the whole file before anything is written.
    let (head, totals) = export_import::check(read()?).with_context(|| format!("cannot import {}", file.display()))?;
    let pgid = head.pgid.pgid;
    let admit = |store: &Store| {
        let admitted = Offline::open(store)?.admit(&head, force);
        admitted.with_context(|| format!("cannot import PG {pgid}"))
    };
    let (store, admitted) = open(at, if dry_run { Mode::Preview } else { Mode::Change }, admit)?;
    let offline = Offline::open(&store)?;
    let whoami = offline.superblock.whoami;
    if dry_run {
        cli::say!("PG {pgid} of osd.{} can be imported into osd.{whoami}: {totals}", head.whoami);
        let free = room(&store.statfs());
        if totals.bytes > free {
            cli::say!(
                "its store has only {} MiB for it, which is too little unless clones share much data",
                free >> 20
            );
        }
        return Ok(0);
    }
    store.set_compression(offline.compression());
    let submit = &mut |txn| commit(&store, &txn);
    if admitted.leftover {
        export_import::remove_pg(head.pgid, &store, submit)?;
    }
    let (mut is_full, mut has_compacted) = (false, false);
    let imported = export_import::import(read()?, &store, admitted.bits, admitted.extra, &mut |txn| {
        // Metadata is written twice: to the log, and at the checkpoint.
        let fits = || 2 * export_import::bytes_in(&txn) <= room(&store.statfs());
        if !fits() && !std::mem::replace(&mut has_compacted, true) {
            // Removed omaps, such as those of an import that did not fit, take space until then.
            store.compact();
            store.commit_step().map_err(|e| e.to_string())?;
        }
        is_full = !fits();
        if is_full { Err("it is full".to_owned()) } else { submit(txn) }
    });
    if is_full {
        if store.collection_exists(os::Coll::Pg(head.pgid)) {
            export_import::remove_pg(head.pgid, &store, submit)?;
        }
        store.close()?;
        bail!(
            "PG {pgid} does not fit on osd.{whoami}, and was removed again: import it into an OSD with more free space"
        );
    }
    imported?;
    warn_if_partial(&store, head.pgid);
    store.close()?;
    cli::say!("imported PG {pgid} of osd.{} into osd.{whoami}: {totals}", head.whoami);
    cli::say!(
        "start osd.{whoami} next; if the PG then still waits for OSDs that are gone for good (blocked_by in `ceph pg {pgid} \
         query`), give up on them with `ceph osd lost`"
    );
    Ok(0)
}

/// How much an import may add. The store itself would accept more than lets its OSD work.
fn room(space: &os::Statfs) -> u64 {
    /// Like the default of `osd_failsafe_full_ratio`.
    const KEPT_PERCENT: u64 = 3;
    // As for the OSD, what other files take on a shared file system does not count.
    let total = space.total.min(space.allocated + space.internal_metadata + space.omap_allocated + space.available);
    space.available.saturating_sub((total / 100 * KEPT_PERCENT).max(types::osd_stat::failsafe_bytes(total)))
}

pub fn remove_pg(at: &StoreArg, pgid: &str, yes: bool) -> Result<i32> {
    let (store, id) = open(at, if yes { Mode::MakeRoom } else { Mode::Preview }, |store| pg_in(store, pgid))?;
    let offline = Offline::open(&store)?;
    let mut objects = 0_u64;
    export_import::for_each_object::<os::ReadError>(&store, os::Coll::Pg(id), |_| {
        objects += 1;
        Ok(())
    })?;
    let whoami = offline.superblock.whoami;
    let version = match export_import::summary(id, &store) {
        Ok(s) => format!("version {}, epoch {}", s.info.last_update, s.epoch),
        Err(e) => format!("version unknown ({e})"),
    };
    let others: Vec<_> = offline.acting(id.pgid).into_iter().filter(|o| *o != whoami).map(|o| o.to_string()).collect();
    let others = match others.is_empty() {
        true => "no other OSD: this may be the last copy, so export it first".to_owned(),
        false => format!("osd.{}\n{}", others.join(", osd."), how_to_check_copies(whoami, pgid)),
    };
    cli::say!("osd.{whoami} has {objects} objects of PG {pgid} ({version})");
    cli::say!("other OSDs of the PG at epoch {}: {others}", offline.map.epoch);
    cli::say!("after a removal, the other PGs of osd.{whoami} can also stay down until OSDs that are down return");
    if !yes {
        cli::say!("nothing was removed; use --yes to remove this copy");
        return Ok(0);
    }
    commit(&store, &offline.record_loss()).map_err(anyhow::Error::msg)?;
    let removed = export_import::remove_pg(id, &store, &mut |txn| commit(&store, &txn))?;
    store.close()?;
    cli::say!("removed PG {pgid} with {removed} objects from osd.{whoami}");
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_leaves_the_room_that_the_osd_needs_and_no_more() {
        let mib = |total: u64, allocated: u64, available: u64| {
            let (total, allocated, available) = (total << 20, allocated << 20, available << 20);
            room(&os::Statfs { total, allocated, available, ..os::Statfs::default() }) >> 20
        };
        assert_eq!(mib(300_000, 2_000, 8_000), 7_700);
        assert_eq!(mib(1_000, 910, 90), 0);
        let omaps = os::Statfs { total: 100 << 30, omap_allocated: 90 << 30, available: 10 << 30, ..<_>::default() };
        assert_eq!(room(&omaps) >> 20, 7 << 10);
    }
}
