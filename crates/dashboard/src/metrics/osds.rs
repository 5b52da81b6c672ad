//! Metrics of OSDs and their disks.

use mgr::Snapshot;
use sorted::SortedMap;
use types::flags::{osdmap_flag, pg_state};
use types::{EntityAddrVec, OsdId};

use super::text::{GAUGE, Text, UNTYPED};

const FLAGS: [(&str, u32); 9] = [
    ("noup", osdmap_flag::NOUP),
    ("nodown", osdmap_flag::NODOWN),
    ("noout", osdmap_flag::NOOUT),
    ("noin", osdmap_flag::NOIN),
    ("nobackfill", osdmap_flag::NOBACKFILL),
    ("norebalance", osdmap_flag::NOREBALANCE),
    ("norecover", osdmap_flag::NORECOVER),
    ("noscrub", osdmap_flag::NOSCRUB),
    ("nodeep-scrub", osdmap_flag::NODEEP_SCRUB),
];

/// Name, type, help text and value.
type Metric<'a> = (&'a str, &'a str, &'a str, &'a dyn Fn(OsdId) -> f64);

pub fn osds(text: &mut Text, s: &Snapshot) {
    for (flag, bit) in FLAGS {
        let name = format!("ceph_osd_flag_{}", flag.replace('-', "_"));
        text.single(&name, UNTYPED, &format!("OSD Flag {flag}"), f64::from(s.osdmap.test_flag(bit)));
    }
    // As in Ceph, an OSD has metrics from its first start on. Alerts would otherwise take a prepared disk for a failed OSD.
    let has_started = |osd: &OsdId| s.osd_metadata.contains_key(osd);
    let daemons: Vec<(OsdId, String)> =
        s.osdmap.osds().filter(has_started).map(|osd| (osd, format!("osd.{osd}"))).collect();
    let weight = |osd| f64::from(s.osdmap.weight(osd)) / 65536.0;
    let latency = |osd, of: fn(&types::ObjectStorePerfStat) -> u64| {
        let stat = s.stats.osds.get(&osd);
        // Ceph counts whole milliseconds.
        stat.map_or(0.0, |stat| (of(&stat.os_perf_stat) / 1_000_000) as f64)
    };
    let metrics: [Metric; 5] = [
        ("ceph_osd_weight", UNTYPED, "OSD status weight", &weight),
        ("ceph_osd_up", UNTYPED, "OSD status up", &|osd| f64::from(s.osdmap.is_up(osd))),
        ("ceph_osd_in", UNTYPED, "OSD status in", &|osd| f64::from(s.osdmap.is_in(osd))),
        ("ceph_osd_apply_latency_ms", GAUGE, "OSD stat apply_latency_ms", &|osd| {
            latency(osd, |stat| stat.os_apply_latency_ns)
        }),
        ("ceph_osd_commit_latency_ms", GAUGE, "OSD stat commit_latency_ms", &|osd| {
            latency(osd, |stat| stat.os_commit_latency_ns)
        }),
    ];
    for (name, kind, help, value) in metrics {
        text.family(name, kind, help);
        for (osd, daemon) in &daemons {
            text.sample(name, &[("ceph_daemon", daemon)], value(*osd));
        }
    }
    metadata(text, s, &daemons);
    disks(text, s, &daemons);
    health(text, s, &daemons);
}

fn ip(addrs: &EntityAddrVec) -> String {
    addrs.legacy_or_first().sock.map(|sock| sock.ip().to_string()).unwrap_or_default()
}

fn metadata(text: &mut Text, s: &Snapshot, daemons: &[(OsdId, String)]) {
    let name = "ceph_osd_metadata";
    text.family(name, UNTYPED, "OSD Metadata");
    for (osd, daemon) in daemons {
        let Some(metadata) = s.osd_metadata.get(osd) else { continue };
        let of = |name: &str| metadata.get(name).map_or("", String::as_str);
        let labels = [
            ("back_iface", of("back_iface")),
            ("ceph_daemon", daemon),
            ("cluster_addr", &ip(&s.osdmap.cluster_addrs(*osd))),
            ("device_class", s.osdmap.crush.item_class(*osd).unwrap_or_default()),
            ("front_iface", of("front_iface")),
            ("hostname", of("hostname")),
            ("objectstore", of("osd_objectstore")),
            ("public_addr", &ip(&s.osdmap.addrs(*osd))),
            ("ceph_version", of("ceph_version")),
        ];
        text.sample(name, &labels, 1.0);
    }
}

/// Which OSD uses which disk: dashboards join this with the metrics of `node_exporter`.
fn disks(text: &mut Text, s: &Snapshot, daemons: &[(OsdId, String)]) {
    let name = "ceph_disk_occupation";
    text.family(name, UNTYPED, "Associate Ceph daemon with disk used");
    let mut by_disk: SortedMap<(String, String), Vec<&str>> = SortedMap::new();
    for (osd, daemon) in daemons {
        let Some(metadata) = s.osd_metadata.get(osd) else { continue };
        let of = |name: &str| metadata.get(name).map_or("", String::as_str);
        if of("bluestore_bdev_devices").is_empty() {
            continue;
        }
        let device = format!("/dev/{}", of("bluestore_bdev_devices"));
        let labels = [
            ("ceph_daemon", &**daemon),
            ("device", &device),
            ("db_device", of("bluefs_db_dev_node")),
            ("wal_device", of("bluefs_wal_dev_node")),
            ("instance", of("hostname")),
            ("devices", of("devices")),
            ("device_ids", of("device_ids")),
        ];
        text.sample(name, &labels, 1.0);
        by_disk.entry((device, of("hostname").to_owned())).or_default().push(daemon);
    }
    let name = "ceph_disk_occupation_human";
    text.family(name, UNTYPED, "Associate Ceph daemon with disk used");
    for ((device, host), daemons) in &by_disk {
        let daemons = daemons.join(", ");
        text.sample(name, &[("device", device), ("instance", host), ("ceph_daemon", &daemons)], 1.0);
    }
}

fn health(text: &mut Text, s: &Snapshot, daemons: &[(OsdId, String)]) {
    let name = "ceph_daemon_health_metrics";
    text.family(name, GAUGE, "Health metrics for Ceph daemons");
    let slow = |daemon: &String| f64::from(s.slow_ops.get(daemon).copied().unwrap_or(0));
    for mon in &s.mons {
        let daemon = format!("mon.{}", mon.name);
        text.sample(name, &[("type", "SLOW_OPS"), ("ceph_daemon", &daemon)], slow(&daemon));
    }
    let mut creating: SortedMap<OsdId, u32> = SortedMap::new();
    for pg in s.stats.pgs.values().filter(|pg| pg.state & pg_state::CREATING != 0) {
        *creating.entry(pg.acting_primary).or_default() += 1;
    }
    for (osd, daemon) in daemons {
        text.sample(name, &[("type", "SLOW_OPS"), ("ceph_daemon", daemon)], slow(daemon));
        let creating = creating.get(osd).copied().unwrap_or(0);
        text.sample(name, &[("type", "PENDING_CREATING_PGS"), ("ceph_daemon", daemon)], f64::from(creating));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing;

    #[test]
    fn an_osd_that_has_never_started_is_not_reported_as_down() {
        let mut snapshot = testing::snapshot(3, 1);
        snapshot.osd_metadata = (0..2).map(|osd| (osd, Arc::default())).collect();
        let mut text = Text::default();
        osds(&mut text, &snapshot);
        let text = text.finish();
        assert!(text.contains("ceph_osd_up{ceph_daemon=\"osd.1\"}"), "{text}");
        assert!(!text.contains("osd.2"), "{text}");
    }

    #[test]
    fn the_disk_of_an_osd_is_the_one_with_its_data() {
        let mut snapshot = testing::snapshot(1, 1);
        let fields = [("devices", "sda,sdb"), ("bluestore_bdev_devices", "sdb"), ("bluefs_db_dev_node", "/dev/sda1")];
        let metadata = fields.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        snapshot.osd_metadata = [(0, Arc::new(metadata))].into();
        let mut text = Text::default();
        disks(&mut text, &snapshot, &[(0, "osd.0".to_owned())]);
        let text = text.finish();
        assert!(text.contains(r#"device="/dev/sdb",db_device="/dev/sda1",wal_device="""#), "{text}");
    }
}
