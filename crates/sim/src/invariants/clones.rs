//! An object and its clones are consistent: the head lists all clones with their sizes, every clone has a head that
//! lists it, and the snapshot index has exactly the snapshots that the head has for each clone.

use std::collections::BTreeMap;

use os::{Coll, ObjectRead};
use sorted::SortedSet;
use types::{GHObject, HObject, ObjectInfo, SnapId, SnapSet, SpgId};

use super::Invariant;
use crate::world::{HostId, World};

/// Checks each clean PG on its primary after each change.
#[derive(Debug, Default)]
pub(super) struct Clones {
    checked: BTreeMap<(HostId, SpgId), (types::Epoch, types::EVersion)>,
}

impl Invariant for Clones {
    fn check(&mut self, world: &World) {
        for (host, osd) in world.osds() {
            let mut index = None;
            for pg in osd.pgs().filter(|pg| pg.is_clean_and_idle()) {
                let key = (pg.same_interval_since(), pg.info().last_update);
                if self.checked.insert((host, pg.id()), key) == Some(key) {
                    continue;
                }
                let index = index.get_or_insert_with(|| index_of(world, host));
                check(world, host, pg.id(), index);
            }
        }
    }
}

/// Panics if the clones in a copy of a PG are inconsistent.
pub fn check_copy(world: &World, host: HostId, id: SpgId) {
    check(world, host, id, &index_of(world, host));
}

/// Panics if the statistics of a clean PG are wrong. After a split they are estimates until the next scrub; such PGs
/// are skipped.
pub fn compare_sums(world: &World) {
    for (host, osd) in world.osds() {
        let index = index_of(world, host);
        for pg in osd.pgs().filter(|pg| pg.is_clean_and_idle() && !pg.info().stats.stats_invalid) {
            let s = &pg.info().stats.stats.sum;
            let told = Sums {
                objects: s.num_objects,
                clones: s.num_object_clones,
                whiteouts: s.num_whiteouts,
                bytes: s.num_bytes,
            };
            let (id, at) = (pg.id(), world.label(host));
            assert_eq!(told, check(world, host, id, &index), "pg {id} on {at}: its statistics, and the actual numbers");
        }
    }
}

type Index = BTreeMap<HObject, SortedSet<SnapId>>;

const READS: &str = "a healthy simulated disk reads";

fn index_of(world: &World, host: HostId) -> Index {
    let (clones, by_snap) = pg::clone_index(world.disk(host).reader()).expect(READS);
    let named: usize = clones.values().map(SortedSet::len).sum();
    assert_eq!(by_snap, named, "{}: the snapshot index has entries without a clone", world.label(host));
    clones
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Sums {
    objects: i64,
    clones: i64,
    whiteouts: i64,
    bytes: i64,
}

/// Panics if the clones in one copy of a PG are inconsistent.
fn check(world: &World, host: HostId, id: SpgId, index: &Index) -> Sums {
    let at = world.label(host);
    let (store, coll): (&dyn ObjectRead, _) = (world.disk(host).reader(), Coll::Pg(id));
    let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).expect(READS);
    let mut sums = Sums::default();
    let (mut there, mut known) = (Index::new(), Index::new());
    for oid in all.iter().filter(|o| !o.is_pgmeta()) {
        let attr = |name: &[u8]| store.attr(coll, oid, name).expect(READS);
        if world.disk(host).is_corrupt(coll, oid) && crate::corruption::is_malformed(store, coll, oid) {
            continue;
        }
        let info = attr(b"_").and_then(|raw| denc::from_bytes::<ObjectInfo>(raw).ok());
        let info = info.unwrap_or_else(|| panic!("pg {id} on {at}: {oid} has no object info"));
        sums.objects += 1;
        sums.whiteouts += i64::from(info.is_whiteout());
        if oid.hobj.is_snap() {
            sums.clones += 1;
            there.insert(oid.hobj.clone(), index.get(&oid.hobj).cloned().unwrap_or_default());
            continue;
        }
        let set = attr(b"snapset").map(|raw| denc::from_bytes::<SnapSet>(raw).expect("a snapset")).unwrap_or_default();
        sums.bytes += info.size.cast_signed();
        for clone in &set.clones {
            let size = store.stat(coll, &oid.hobj.with_snap(*clone).into()).expect(READS).map(|s| s.size);
            assert_eq!(size, set.clone_size.get(clone).copied(), "pg {id} on {at}: {oid}, size of clone {clone}");
            sums.bytes += set.clone_bytes(*clone).unwrap_or_default().cast_signed();
            let snaps = set.clone_snaps.get(clone).into_iter().flatten().copied().collect();
            known.insert(oid.hobj.with_snap(*clone), snaps);
        }
    }
    assert_eq!(there, known, "pg {id} on {at}: clones in the index, and in their heads");
    sums
}
