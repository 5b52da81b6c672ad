//! Damage to what a disk holds, which nobody is told of.

use bytes::Bytes;
use os::{ApplyError, Coll, MemStore, ObjectRead, Transaction, TxOp};
use sorted::SortedMap;
use types::{GHObject, HObject, OsdId, features};

use super::Cluster;

impl Cluster {
    /// Removes an object from a store.
    pub fn vanish(&mut self, osd: OsdId, name: &str, clone: Option<types::SnapId>) {
        let host = self.hosts.get_mut(&osd).expect("a host");
        for store in [&mut host.live, &mut host.durable] {
            let (all, _) = store.list(Coll::Pg(self.pgid), &GHObject::min(), usize::MAX).expect("memory can be read");
            let mut txn = Transaction::new();
            for oid in all.into_iter().filter(|o| o.hobj.oid == name && clone.is_none_or(|c| o.hobj.snap == c)) {
                txn.push(os::TxOp::Remove { coll: Coll::Pg(self.pgid), oid });
            }
            store.apply(&txn).expect("it is there");
        }
    }

    /// Saves an object; [`Self::restore`] restores it, as if the disk had lost all later writes.
    pub fn stash(&mut self, osd: OsdId, name: &str) {
        let (store, coll) = (&self.hosts[&osd].live, Coll::Pg(self.pgid));
        let mut txn = Transaction::new();
        for oid in self.named(osd, name) {
            let data = store.read(coll, &oid, 0, u64::MAX).expect("it can be read").unwrap_or_default();
            let attrs = store.attrs(coll, &oid).expect("it can be read").unwrap_or_default();
            let keys = store.whole_omap(coll, &oid).expect("it can be read");
            txn.push(TxOp::Remove { coll, oid: oid.clone() });
            txn.push(TxOp::Write { coll, oid: oid.clone(), off: 0, data, fadvise: 0 });
            txn.push(TxOp::SetAttrs { coll, oid: oid.clone(), attrs });
            txn.push(TxOp::OmapSet { coll, oid, keys: keys.into_iter().collect() });
        }
        self.stashed.insert((osd, name.to_owned()), txn);
    }

    pub fn restore(&mut self, osd: OsdId, name: &str) {
        let txn = self.stashed.get(&(osd, name.to_owned())).expect("it was stashed");
        let host = self.hosts.get_mut(&osd).expect("a host");
        host.live.apply(txn).expect("it can be written");
        host.durable.apply(txn).expect("it can be written");
    }

    /// Changes the size of a clone in the snapset on a disk.
    pub fn corrupt_clone_size(&mut self, osd: OsdId, name: &str, clone: types::SnapId) {
        let coll = Coll::Pg(self.pgid);
        let oid = self.named(osd, name).into_iter().find(|oid| oid.hobj.is_head()).expect("a head");
        let raw = self.hosts[&osd].live.attr(coll, &oid, b"snapset").expect("it can be read").expect("a head has one");
        let mut ss: types::SnapSet = denc::from_bytes(raw).expect("it decodes");
        ss.clone_size.insert(clone, 77);
        let attrs: SortedMap<denc::ByteStr, Bytes> = [("snapset".into(), denc::to_bytes(&ss, features::ALL))].into();
        let txn = Transaction { ops: vec![TxOp::SetAttrs { coll, oid, attrs }] };
        let host = self.hosts.get_mut(&osd).expect("a host");
        host.live.apply(&txn).expect("it is there");
        host.durable.apply(&txn).expect("it is there");
    }

    /// The head and clones with this name on a disk.
    fn named(&self, osd: OsdId, name: &str) -> Vec<GHObject> {
        let store = &self.hosts[&osd].live;
        let (all, _) = store.list(Coll::Pg(self.pgid), &GHObject::min(), usize::MAX).expect("memory can be read");
        all.into_iter().filter(|o| o.hobj.oid == name).collect()
    }

    /// Makes the data of an object unreadable on a disk.
    pub fn make_unreadable(&mut self, osd: OsdId, name: &str) {
        self.make_unreadable_if(osd, name, |_| true);
    }

    /// The same for some members of its family.
    pub fn make_unreadable_if(&mut self, osd: OsdId, name: &str, is_chosen: fn(&HObject) -> bool) {
        self.damage(osd, name, is_chosen, |store, coll, oid| match store.stat(coll, oid) {
            Ok(Some(stat)) if stat.size == 0 => Ok(()),
            _ => store.make_data_unreadable(coll, oid),
        });
    }

    /// The same for its attributes, while its OSD is stopped.
    pub fn make_attrs_unreadable_if(&mut self, osd: OsdId, name: &str, is_chosen: fn(&HObject) -> bool) {
        self.damage(osd, name, is_chosen, MemStore::make_attrs_unreadable);
    }

    /// The same for its omap.
    pub fn make_omap_unreadable_if(&mut self, osd: OsdId, name: &str, is_chosen: fn(&HObject) -> bool) {
        self.damage(osd, name, is_chosen, MemStore::make_omap_unreadable);
    }

    /// The same for one block.
    pub fn damage_block(&mut self, osd: OsdId, name: &str, off: u64) {
        self.damage(osd, name, |_| true, |store, coll, oid| store.make_block_unreadable(coll, oid, off));
    }

    fn damage(
        &mut self,
        osd: OsdId,
        name: &str,
        is_chosen: fn(&HObject) -> bool,
        damage: impl Fn(&mut MemStore, Coll, &GHObject) -> Result<(), ApplyError>,
    ) {
        for oid in self.named(osd, name).into_iter().filter(|oid| is_chosen(&oid.hobj)) {
            self.trace(|| format!("osd.{osd} damages {}", oid.hobj));
            let host = self.hosts.get_mut(&osd).expect("a host");
            damage(&mut host.live, Coll::Pg(self.pgid), &oid).expect("it is there");
            // A new object may not be durable yet.
            let _ = damage(&mut host.durable, Coll::Pg(self.pgid), &oid);
        }
    }

    /// Changes an object on a disk.
    pub fn tamper(&mut self, osd: OsdId, name: &str, change: impl Fn(Coll, GHObject) -> TxOp) {
        for oid in self.named(osd, name) {
            let txn = Transaction { ops: vec![change(Coll::Pg(self.pgid), oid)] };
            let host = self.hosts.get_mut(&osd).expect("a host");
            host.live.apply(&txn).expect("it is there");
            host.durable.apply(&txn).expect("it is there");
        }
    }
}
