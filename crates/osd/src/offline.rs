//! Reading a stopped OSD's store, and checking whether an exported PG can be imported into it.
//!
//! An imported PG starts at the epoch at which it was exported. When the OSD starts, it advances the PG to the newest
//! map like any other, so the maps in between must be stored here, and none of them may merge the PG.
//! They may split it, as long as no other PG here has a part of its hashes.

use bytes::Bytes;
use messages::OsdSuperblock;
use os::{Coll, ObjectRead, Transaction};
use osdmap::OsdMap;
use pg::Pg;
use pg::export_import::{self, Head};
use types::{Epoch, PgId, SpgId};

use crate::maps::{MapError, Maps, decode_map, full_object, read_full, write_superblock, write_whole};

/// A stopped OSD.
pub struct Offline<'a> {
    store: &'a dyn ObjectRead,
    pub superblock: OsdSuperblock,
    /// The newest map in the store.
    pub map: std::sync::Arc<OsdMap>,
}

/// Why a PG cannot be imported, and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("the PG is from another cluster (fsid {theirs}, while this OSD's is {ours})")]
    OtherCluster { theirs: types::Uuid, ours: types::Uuid },
    #[error(
        "osd.{whoami} already has a copy of the PG: import into an OSD that has none, or, if that copy is useless, remove it first with `spirula store remove-pg`"
    )]
    Present { whoami: i32 },
    #[error("pool {0} no longer exists at epoch {1}")]
    NoPool(i64, Epoch),
    #[error(
        "the PG was exported at epoch {theirs}, but osd.{whoami} has only maps up to {ours}: start it so that it gets newer maps, stop it and import again"
    )]
    TooNew { theirs: Epoch, ours: Epoch, whoami: i32 },
    #[error(
        "the PG was exported at epoch {theirs}, but osd.{whoami} no longer has maps before {oldest}, so it cannot know which OSDs served the PG in between: import into an OSD that was up at {theirs}, or repeat with --force if no newer copy of the PG can exist"
    )]
    TooOld { theirs: Epoch, oldest: Epoch, whoami: i32 },
    #[error(
        "the PG was merged with another at epoch {0}, after its export, and an imported copy cannot be merged: start the OSD that it came from instead, or import it into one that was stopped before that epoch"
    )]
    Merged(Epoch),
    #[error(
        "osd.{whoami} has PG {other}, which overlaps the exported PG because of a split or a merge: import into another OSD, or, if that copy is useless, remove it first with `spirula store remove-pg`"
    )]
    Overlaps { whoami: i32, other: PgId },
    #[error(
        "the file lacks the newest writes, and osd.{whoami} was a member of the PG, so the PG would go on without osd.{other} and discard the writes there too: import into another OSD, or repeat with --force if no intact copy can return"
    )]
    LacksWrites { whoami: i32, other: i32 },
    #[error("the map in the file does not decode: {0}")]
    BadMap(denc::DecodeError),
    #[error("the map in the file is of epoch {0}, but the PG was exported at {1}")]
    OtherMap(Epoch, Epoch),
    #[error(transparent)]
    Maps(#[from] MapError),
    #[error("{0}")]
    Store(String),
}

/// How to import a PG.
#[derive(Debug)]
pub struct Admitted {
    /// How many bits of the hash all of its objects share.
    pub bits: u32,
    /// Belongs to the first transaction: stores the map of the PG's epoch if it is missing.
    pub extra: Transaction,
    /// An interrupted import or removal has left a partial copy, which has to be removed first.
    pub leftover: bool,
}

impl<'a> Offline<'a> {
    /// # Errors
    /// If the store does not belong to an OSD, or is damaged.
    pub fn open(store: &'a dyn ObjectRead) -> Result<Self, MapError> {
        Self::with_maps(store, Maps::load(store)?)
    }

    /// The same, even if the OSD's superblock is unreadable. `uuid` is that of the store.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_for_export(store: &'a dyn ObjectRead, uuid: types::Uuid) -> Result<Self, MapError> {
        Self::with_maps(store, Maps::load_for_export(store, uuid)?)
    }

    fn with_maps(store: &'a dyn ObjectRead, maps: Option<Maps>) -> Result<Self, MapError> {
        let maps = maps.ok_or_else(|| match store.collection_exists(Coll::Meta) {
            true => MapError::Missing("the OSD's superblock".to_owned()),
            false => MapError::Unused,
        })?;
        Ok(Self { store, map: maps.current().clone(), superblock: maps.superblock })
    }

    /// To be committed before a copy of a PG is removed. The OSD then tells the monitors that it has lost data, so that PGs
    /// do not take it for a survivor of the time in which it had that copy ([`crate::outdated_store`]).
    pub fn record_loss(&self) -> Transaction {
        let mut txn = Transaction::new();
        write_superblock(&OsdSuperblock { mounted: 0, ..self.superblock.clone() }, &mut txn);
        txn
    }

    /// The head of the export of a PG ([`export_import::export`]).
    ///
    /// # Errors
    /// If the map of its epoch is missing.
    pub fn origin(&self, id: SpgId) -> Result<Head, Refusal> {
        let epoch = export_import::summary(id, self.store).map_err(|e| Refusal::Store(types::error_chain(&e)))?.epoch;
        let map = self.raw_map(epoch)?.ok_or_else(|| MapError::Missing(format!("osdmap.{epoch}")))?;
        let sb = &self.superblock;
        let (fsid, osd_fsid, whoami) = (sb.cluster_fsid, sb.osd_fsid, sb.whoami);
        Ok(Head {
            pgid: id,
            fsid,
            whoami,
            osd_fsid,
            epoch,
            map,
            last_update: types::EVersion::ZERO,
            lacks_writes: false,
        })
    }

    /// How the pools' own options say that their data is compressed.
    pub fn compression(&self) -> os::PoolCompression {
        crate::compression::of_pools(&self.map, &types::options::Config::daemon(), false)
    }

    /// The acting set of the PG in the newest map of this store.
    pub fn acting(&self, id: PgId) -> Vec<types::OsdId> {
        match self.map.pg_exists(id) {
            true => self.map.pg_to_up_acting(id).acting,
            false => Vec::new(),
        }
    }

    fn raw_map(&self, epoch: Epoch) -> Result<Option<Bytes>, MapError> {
        read_full(self.store, epoch)
    }

    /// Checks whether an exported PG can be imported. `force` says that no newer copy of it can exist.
    ///
    /// # Errors
    /// The reason why not.
    pub fn admit(&self, head: &Head, force: bool) -> Result<Admitted, Refusal> {
        let (sb, id) = (&self.superblock, head.pgid);
        if head.fsid != sb.cluster_fsid {
            return Err(Refusal::OtherCluster { theirs: head.fsid, ours: sb.cluster_fsid });
        }
        let leftover = self.is_leftover(id);
        if self.store.collection_exists(Coll::Pg(id)) && !leftover {
            return Err(Refusal::Present { whoami: sb.whoami });
        }
        if head.epoch > self.map.epoch {
            return Err(Refusal::TooNew { theirs: head.epoch, ours: self.map.epoch, whoami: sb.whoami });
        }
        if head.epoch < sb.oldest_map && !force {
            return Err(Refusal::TooOld { theirs: head.epoch, oldest: sb.oldest_map, whoami: sb.whoami });
        }
        let then = decode_map(head.map.clone()).map_err(Refusal::BadMap)?;
        if then.epoch != head.epoch {
            return Err(Refusal::OtherMap(then.epoch, head.epoch));
        }
        let pg_num = pg_num(&self.map, id).and(pg_num(&then, id))?;
        // Peering trusts a member's copy to have all writes of the interval, and waits for no other member.
        let members = if head.lacks_writes && !force { then.pg_to_up_acting(id.pgid).acting } else { Vec::new() };
        if members.contains(&sb.whoami)
            && let Some(&other) = members.iter().find(|osd| ![sb.whoami, head.whoami].contains(osd))
        {
            return Err(Refusal::LacksWrites { whoami: sb.whoami, other });
        }
        let bits = id.pgid.split_bits(pg_num);
        self.check_not_merged(head, pg_num)?;
        self.check_no_overlap(id, bits)?;
        let mut extra = Transaction::new();
        if self.raw_map(head.epoch)?.is_none() {
            write_whole(&mut extra, full_object(head.epoch), head.map.clone());
        }
        Ok(Admitted { bits, extra, leftover })
    }

    /// Checks that no map since the export merges the PG, or one that has split off from it.
    fn check_not_merged(&self, head: &Head, mut before: u32) -> Result<(), Refusal> {
        let mut parts = vec![head.pgid.pgid];
        for epoch in self.superblock.oldest_map.max(head.epoch + 1)..=self.map.epoch {
            let now = pg_num(&Maps::read(self.store, epoch)?, head.pgid)?;
            if parts.iter().any(|pg| pg.is_merge_source(before, now) || pg.is_merge_target(before, now)) {
                return Err(Refusal::Merged(epoch));
            }
            let children: Vec<PgId> = parts.iter().flat_map(|pg| pg.split_children(before, now)).collect();
            parts.extend(children);
            before = now;
        }
        Ok(())
    }

    /// Checks that no other PG here covers the same hashes: both would have the same objects in the store. Each counts as of
    /// its own epoch, since it may not have been split yet either.
    fn check_no_overlap(&self, id: SpgId, bits: u32) -> Result<(), Refusal> {
        for coll in self.store.collections() {
            let Coll::Pg(other) = coll else { continue };
            if other == id || other.pgid.pool != id.pgid.pool {
                continue;
            }
            let epoch = Pg::stored_epoch(other, self.store).map_err(|e| Refusal::Store(types::error_chain(&e)))?;
            let other_bits = other.pgid.split_bits(pg_num(&Maps::read(self.store, epoch)?, other)?);
            if other.pgid.hobj_start().in_pg(id.pgid, bits) || id.pgid.hobj_start().in_pg(other.pgid, other_bits) {
                return Err(Refusal::Overlaps { whoami: self.superblock.whoami, other: other.pgid });
            }
        }
        Ok(())
    }

    /// Whether the copy of the PG that is here is being deleted.
    fn is_leftover(&self, id: SpgId) -> bool {
        export_import::summary(id, self.store).is_ok_and(|summary| summary.deleting)
    }
}

fn pg_num(map: &OsdMap, id: SpgId) -> Result<u32, Refusal> {
    map.pool(id.pgid.pool).map(|pool| pool.pg_num).ok_or(Refusal::NoPool(id.pgid.pool, map.epoch))
}
