//! The replicas of a clean PG are identical: objects, data, attributes (including the object's info) and omap.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use denc::ByteStr;
use os::{Coll, ObjectRead};
use sorted::SortedMap;
use types::{GHObject, SpgId};

use super::Invariant;
use crate::world::{HostId, World};

/// Compares the replicas of clean PGs when all are at the same version.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    /// The interval and version of the last comparison, by PG.
    compared: BTreeMap<SpgId, (types::Epoch, types::EVersion)>,
}

impl Invariant for Replicas {
    fn check(&mut self, world: &World) {
        for (host, osd) in world.osds() {
            for pg in osd.pgs().filter(|pg| pg.is_clean_and_idle()) {
                let id = pg.id();
                let key = (pg.same_interval_since(), pg.info().last_update);
                if self.compared.get(&id) == Some(&key) {
                    continue;
                }
                let members = world.osds().filter(|(h, o)| *h != host && pg.acting().contains(&o.whoami()));
                let copies: Vec<(HostId, osd::PgRef)> =
                    members.filter_map(|(h, o)| Some((h, o.pgs().find(|copy| copy.id() == id)?))).collect();
                let same = copies.iter().all(|(_, copy)| {
                    copy.info().last_update == key.1 && copy.same_interval_since() == key.0 && copy.num_missing() == 0
                });
                if !same || copies.len() + 1 != pg.acting().len() {
                    continue;
                }
                self.compared.insert(id, key);
                for (other, _) in copies {
                    // Disks may have been corrupted; scenarios check how that is handled.
                    let corrupt = |host: HostId, o: &GHObject| world.disk(host).is_corrupt(Coll::Pg(id), o);
                    compare_readable(world, id, host, other, &corrupt);
                }
            }
        }
    }
}

/// Whether the copies of a PG on these hosts have applied the same writes.
pub fn are_level(world: &World, id: SpgId, hosts: &[HostId]) -> bool {
    let last = |host: &HostId| {
        let pg = world.osd(*host)?.pgs().find(|pg| pg.id() == id)?;
        pg.missing_objects().next().is_none().then_some(pg.info().last_update)
    };
    hosts.iter().all(|host| last(host).is_some() && last(host) == last(&hosts[0]))
}

/// Panics if two copies of a PG differ, or one cannot be read.
pub fn compare(world: &World, id: SpgId, one: HostId, other: HostId) {
    if let Some((host, name)) = compare_readable(world, id, one, other, &|_, _| false).first() {
        panic!("pg {id}: {name} cannot be read on {}", world.label(*host));
    }
}

/// Panics if the readable parts of two copies of a PG differ, except for `corrupt` objects. Returns what cannot be
/// read.
fn compare_readable(
    world: &World,
    id: SpgId,
    one: HostId,
    other: HostId,
    corrupt: &dyn Fn(HostId, &GHObject) -> bool,
) -> Vec<(HostId, GHObject)> {
    let (a, b) = (objects(world, one, id), objects(world, other, id));
    let names: BTreeSet<&GHObject> = a.keys().chain(b.keys()).collect();
    let mut unreadable = Vec::new();
    for name in names.into_iter().filter(|name| !corrupt(one, name) && !corrupt(other, name)) {
        let (here, there) = (world.label(one), world.label(other));
        let bad = [(one, a.get(name)), (other, b.get(name))].into_iter().filter(|(_, c)| *c == Some(&None));
        let before = unreadable.len();
        unreadable.extend(bad.map(|(host, _)| (host, name.clone())));
        if unreadable.len() > before {
            continue;
        }
        let (a, b) = (a.get(name).and_then(Option::as_ref), b.get(name).and_then(Option::as_ref));
        assert!(a == b, "pg {id}: {name} differs: on {here} {}; on {there} {}", describe(a), describe(b));
    }
    unreadable
}

/// Data, attributes, omap header and omap of an object.
type Content = (Bytes, SortedMap<ByteStr, Bytes>, Bytes, Vec<(ByteStr, Bytes)>);

/// `None`: the data or omap cannot be read.
fn objects(world: &World, host: HostId, id: SpgId) -> BTreeMap<GHObject, Option<Content>> {
    let (store, coll): (&dyn ObjectRead, _) = (world.disk(host).reader(), Coll::Pg(id));
    const READS: &str = "a healthy simulated disk reads";
    let (all, _) = store.list(coll, &GHObject::min(), usize::MAX).expect(READS);
    all.into_iter()
        .filter(|o| !o.is_pgmeta())
        .map(|o| {
            let Ok(data) = store.read(coll, &o, 0, u64::MAX) else { return (o, None) };
            let data = data.unwrap_or_default();
            let attrs = store.attrs(coll, &o).expect(READS).unwrap_or_default();
            let omap = store.omap_header(coll, &o).and_then(|h| Ok((h, store.whole_omap(coll, &o)?)));
            let Ok((header, omap)) = omap else { return (o, None) };
            (o, Some((data, attrs, header, omap)))
        })
        .collect()
}

fn describe(content: Option<&Content>) -> String {
    let Some((data, attrs, header, omap)) = content else { return "it does not exist".to_owned() };
    let info = attrs.get(b"_".as_slice()).and_then(|raw| denc::from_bytes::<types::ObjectInfo>(raw.clone()).ok());
    let names: Vec<String> = attrs.iter().map(|(k, v)| format!("{k}:{}", v.len())).collect();
    let keys: Vec<String> = omap.iter().map(|(k, v)| format!("{k}:{}", v.len())).collect();
    format!(
        "{} bytes (crc {:#x}), attrs {names:?}, header of {}, omap {keys:?}, {info:?}",
        data.len(),
        types::crc32c(0, data),
        header.len()
    )
}
