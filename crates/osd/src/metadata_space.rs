//! What an OSD reports about the devices that have its metadata and its log, in the terms of Ceph's BlueFS.

use os::{DeviceSpace, FasterDevices, Statfs};
use sorted::SortedMap;
use types::OsdStat;
use types::dump::Dump;
use types::units::bytes;

/// The section `bluefs` of `perf dump`. As in Ceph, the device for data is `slow` if there is a `block.db`, and otherwise `db`.
pub(crate) fn counters(store: &Statfs, faster: &FasterDevices) -> Dump {
    let (db, slow) = match faster.db {
        Some(db) => (db, DeviceSpace { size: store.total.saturating_sub(db.size), used: faster.spilled }),
        None => {
            let used = store.internal_metadata + store.omap_allocated;
            (DeviceSpace { size: store.total, used }, DeviceSpace::default())
        }
    };
    let wal = faster.wal.unwrap_or_default();
    Dump::obj()
        .with("db_total_bytes", db.size)
        .with("db_used_bytes", db.used)
        .with("wal_total_bytes", wal.size)
        .with("wal_used_bytes", wal.used)
        .with("slow_total_bytes", slow.size)
        .with("slow_used_bytes", slow.used)
}

/// The alert for the manager, if `block.db` has overflowed (Ceph: `BlueStore::_log_alerts`).
pub(crate) fn spillover(faster: &FasterDevices) -> Option<SortedMap<String, String>> {
    let db = faster.db.filter(|_| faster.spilled > 0)?;
    let [spilled, used, size] = [faster.spilled, db.used, db.size].map(bytes);
    let text = format!("spilled over {spilled} metadata from 'db' device ({used} used of {size}) to slow device");
    Some([(OsdStat::SPILLOVER.to_owned(), text)].into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const DB: Option<DeviceSpace> = Some(DeviceSpace { size: 64 * MIB, used: 60 * MIB });

    #[test]
    fn each_device_has_counters_of_its_own() {
        let store = Statfs { total: 1000 * MIB, internal_metadata: 70 * MIB, ..Statfs::default() };
        let values =
            |faster| counters(&store, &faster).fields().iter().map(|field| field.1.clone()).collect::<Vec<_>>();
        let mib = |all: [u64; 6]| all.map(|n| Dump::from(n * MIB));
        assert_eq!(values(FasterDevices::default()), mib([1000, 70, 0, 0, 0, 0]));
        let wal = Some(DeviceSpace { size: 100 * MIB, used: 40 * MIB });
        assert_eq!(values(FasterDevices { db: DB, wal, spilled: 8 * MIB }), mib([64, 60, 100, 40, 936, 8]));
    }

    #[test]
    fn only_metadata_that_has_left_its_device_raises_the_alert() {
        let alert = |spilled| spillover(&FasterDevices { db: DB, wal: None, spilled });
        assert_eq!(alert(0), None);
        assert_eq!(
            alert(8 * MIB).unwrap()["BLUEFS_SPILLOVER"],
            "spilled over 8 MiB metadata from 'db' device (60 MiB used of 64 MiB) to slow device"
        );
    }
}
