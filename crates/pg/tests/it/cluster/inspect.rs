//! One-line summaries of the PG and its copies, for the expected output of the cases.

use std::collections::BTreeMap;

use bytes::Bytes;
use os::{Coll, MemStore, ObjectRead};
use pg::Pg;
use types::{GHObject, HObject, OsdId, SpgId, pg_state};

use super::{Cluster, POOL};

impl Cluster {
    /// A summary of `rados list-inconsistent-obj` and `list-inconsistent-snapset`.
    pub fn inconsistent(&self) -> String {
        use types::{object_error as oe, shard_error as se, snapset_error as ss};
        let Some(results) = self.pg(self.leader()).and_then(Pg::scrub_results) else { return "not scrubbed".into() };
        let of = |bits: u64, names: &[(u64, &str)]| {
            names.iter().filter(|(b, _)| bits & b != 0).map(|(_, n)| *n).collect::<Vec<_>>().join("+")
        };
        let shard_names = [
            (se::MISSING, "missing"),
            (se::STAT_ERROR, "stat_error"),
            (se::READ_ERROR, "read_error"),
            (se::DATA_DIGEST_MISMATCH_INFO, "data_digest_mismatch_info"),
            (se::OMAP_DIGEST_MISMATCH_INFO, "omap_digest_mismatch_info"),
            (se::SIZE_MISMATCH_INFO, "size_mismatch_info"),
            (se::INFO_MISSING, "info_missing"),
            (se::INFO_CORRUPTED, "info_corrupted"),
            (se::SNAPSET_MISSING, "snapset_missing"),
            (se::SNAPSET_CORRUPTED, "snapset_corrupted"),
            (se::OBJ_SIZE_INFO_MISMATCH, "obj_size_info_mismatch"),
        ];
        let names = [
            (oe::OBJECT_INFO_INCONSISTENCY, "object_info_inconsistency"),
            (oe::DATA_DIGEST_MISMATCH, "data_digest_mismatch"),
            (oe::OMAP_DIGEST_MISMATCH, "omap_digest_mismatch"),
            (oe::SIZE_MISMATCH, "size_mismatch"),
            (oe::ATTR_VALUE_MISMATCH, "attr_value_mismatch"),
            (oe::ATTR_NAME_MISMATCH, "attr_name_mismatch"),
            (oe::SNAPSET_INCONSISTENCY, "snapset_inconsistency"),
        ];
        let snap_names = [
            (ss::SNAPSET_MISSING, "snapset_missing"),
            (ss::SNAPSET_CORRUPTED, "snapset_corrupted"),
            (ss::CLONE_MISSING, "clone_missing"),
            (ss::HEADLESS_CLONE, "headless"),
            (ss::SIZE_MISMATCH, "size_mismatch"),
            (ss::EXTRA_CLONES, "extra_clones"),
        ];
        let object = |o: types::InconsistentObject| {
            let bad = o.shards.iter().filter(|(_, s)| s.errors != 0);
            let bad: Vec<String> =
                bad.map(|(at, s)| format!("osd.{} {}", at.osd, of(s.errors, &shard_names))).collect();
            format!("{} [{}] {}", o.object.name, of(o.errors, &names), bad.join(" "))
        };
        let family = |s: types::InconsistentSnapset| {
            format!("{}:{:x} [{}]", s.object.name, s.object.snap, of(s.errors, &snap_names))
        };
        let all: Vec<String> = results.objects().map(object).chain(results.snapsets().map(family)).collect();
        all.join("; ")
    }

    /// The removed snapshots in the map's queue, and those that each member has trimmed.
    pub fn snap_queue(&self) -> String {
        let queue = self.map().removed_snaps_queue.get(&POOL).cloned().unwrap_or_default();
        let purged = |o: &OsdId| self.hosts[o].pg.as_ref().map_or("-".into(), |pg| pg.info().purged_snaps.to_string());
        let known: Vec<String> = self.map().pg_to_up_acting(self.pgid.pgid).acting.iter().map(purged).collect();
        format!("{queue}, purged {}", known.join(" "))
    }

    /// The head and clones of an object on an OSD, and the number of keys in its index of clones.
    pub fn family(&self, osd: OsdId, name: &str) -> String {
        let all = objects(&self.hosts[&osd].live, self.pgid);
        let ours = all.keys().filter(|o| o.hobj.oid.as_bytes() == name.as_bytes());
        let members = ours.map(|o| if o.hobj.is_head() { "head".to_owned() } else { o.hobj.snap.to_string() });
        let members = members.collect::<Vec<_>>().join(" ");
        format!("{members}, {} keys", index(&self.hosts[&osd].live).len())
    }

    /// The PG's state and members, as `ceph pg dump` shows them.
    pub fn state(&mut self) -> String {
        let primary = self.primary();
        let map = self.map();
        let m = map.pg_to_up_acting(self.pgid.pgid);
        let acting = if m.up == m.acting { String::new() } else { format!(" acting {:?}", m.acting) };
        let state = match self.hosts.get(&primary).and_then(|h| h.pg.as_ref()) {
            Some(pg) if self.hosts[&primary].running => pg_state::to_string(pg.state()),
            _ => "unserved".to_owned(),
        };
        format!("{state} up {:?}{acting}", m.up)
    }

    /// How many bad copies each OSD had, if any.
    pub fn repaired(&self) -> String {
        let counts = self.hosts.iter().map(|(osd, host)| (osd, host.scrubs.repaired())).filter(|(_, n)| *n > 0);
        counts.map(|(osd, n)| format!("{n} on osd.{osd}")).collect::<Vec<_>>().join(", ")
    }

    /// How many objects are partly recovered on an OSD.
    pub fn partial(&self, osd: OsdId) -> usize {
        self.hosts[&osd].live.list(Coll::Temp(self.pgid), &GHObject::min(), usize::MAX).unwrap().0.len()
    }

    /// Which parts of an object have data, as offset and length; the others are holes.
    pub fn extents(&self, osd: OsdId, name: &str) -> String {
        let (store, coll) = (&self.hosts[&osd].live, Coll::Pg(self.pgid));
        let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).expect("memory can be read");
        let oid = all.into_iter().find(|o| o.hobj.oid.as_bytes() == name.as_bytes());
        let extents = oid.map(|oid| store.extents(coll, &oid, 0, u64::MAX).expect("memory can be read"));
        extents.unwrap_or_default().iter().map(|(off, len)| format!("{off}+{len}")).collect::<Vec<_>>().join(" ")
    }

    /// Whether all members have the same objects, or the first difference.
    pub fn compare(&self) -> String {
        let m = self.map().pg_to_up_acting(self.pgid.pgid);
        let copies: Vec<(OsdId, BTreeMap<GHObject, Bytes>)> =
            m.acting.iter().map(|o| (*o, objects(&self.hosts[o].live, self.pgid))).collect();
        let Some((first, rest)) = copies.split_first() else { return "no acting set".into() };
        for (osd, copy) in rest {
            if *copy != first.1 {
                let names =
                    |c: &BTreeMap<GHObject, Bytes>| c.keys().map(|o| o.hobj.oid.to_string()).collect::<Vec<_>>();
                return format!("osd.{} has {:?}, osd.{osd} has {:?}", first.0, names(&first.1), names(copy));
            }
            if index(&self.hosts[osd].live) != index(&self.hosts[&first.0].live) {
                return format!("osd.{} and osd.{osd} differ in their index of clones", first.0);
            }
        }
        format!("{} objects, identical on {:?}", first.1.len(), m.acting)
    }
}

/// The objects of the PG with their contents as text.
fn objects(store: &MemStore, pgid: SpgId) -> BTreeMap<GHObject, Bytes> {
    let coll = Coll::Pg(pgid);
    if !store.collection_exists(coll) {
        return BTreeMap::new();
    }
    let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).expect("memory can be read");
    let all = all.into_iter().filter(|o| !o.is_pgmeta());
    all.map(|oid| {
        let data = store.read(coll, &oid, 0, u64::MAX).expect("memory").unwrap_or_default();
        let attrs = store.attrs(coll, &oid).expect("memory");
        let omap = store.whole_omap(coll, &oid).expect("memory");
        let header = store.omap_header(coll, &oid).expect("memory");
        (oid, format!("{data:?} {attrs:?} {omap:?} {header:?}").into())
    })
    .collect()
}

/// The index of clones.
fn index(store: &MemStore) -> Vec<(denc::ByteStr, Bytes)> {
    let oid = GHObject::from(HObject { oid: "snapmapper".into(), pool: -1, ..HObject::default() });
    store.whole_omap(Coll::Meta, &oid).expect("memory can be read")
}
