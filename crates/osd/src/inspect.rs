//! Commands that only show something: watchers, blocklist, reservations, devices. Their output has Ceph's format.

use std::time::Duration;

use pg::watch::WatchKey;
use types::command::Args;
use types::dump::Dump;
use types::{EntityAddr, HObject, UTime};

use crate::Osd;
use crate::context::Cx;

impl Osd {
    /// The watchers of objects in PGs that this OSD leads.
    pub(crate) fn dump_watchers(&self) -> Dump {
        let led: Vec<_> = self.pgs.values().filter(|pg| pg.is_primary()).collect();
        let watch = |(soid, (cookie, name), timeout, addr): (&HObject, &WatchKey, Duration, &EntityAddr)| {
            Dump::obj()
                .with("namespace", String::from_utf8_lossy(soid.nspace.as_bytes()).into_owned())
                .with("object", String::from_utf8_lossy(soid.oid.as_bytes()).into_owned())
                .with("entity_name", Dump::obj().with("type", name.kind_str()).with("num", name.num))
                .with("cookie", *cookie)
                .with("timeout", timeout.as_secs())
                .with("entity_addr_t", addr.dump())
        };
        Dump::arr("watch", led.iter().flat_map(|pg| pg.watchers()).map(watch).collect::<Vec<_>>())
    }

    /// How long the same watches last without another ping. (Not in Ceph.)
    pub(crate) fn dump_watch_timeouts(&self, cx: &Cx) -> Dump {
        let led: Vec<_> = self.pgs.values().filter(|pg| pg.is_primary()).collect();
        let watch = |((cookie, name), deadline): (&WatchKey, Duration)| {
            let left = deadline.saturating_sub(cx.now.mono).as_secs_f64().ceil() as u64;
            Dump::obj().with("client", name.to_string()).with("cookie", *cookie).with("seconds_left", left)
        };
        Dump::arr("watch", led.iter().flat_map(|pg| pg.watch_deadlines()).map(watch).collect::<Vec<_>>())
    }

    pub(crate) fn dump_blocklist(&self) -> Dump {
        let entries = self.maps.as_ref().map(|m| m.current().blocklist.entries.clone()).unwrap_or_default();
        let entry = |(addr, until): (EntityAddr, UTime)| {
            Dump::obj().with("entity_addr_t", addr.dump()).with("expire_time", until)
        };
        Dump::arr("entry", entries.into_iter().map(entry))
    }

    pub(crate) fn dump_scrub_reservations(&self) -> Dump {
        let (local, remote) = self.scrubs.taken();
        Dump::obj()
            .with("scrubs_local", local)
            .with("scrubs_remote", remote)
            .with("osd_max_scrubs", self.cfg.u64("osd_max_scrubs"))
    }

    /// Reports to the manager now. `osd last-stat-seq` shows the returned number once the report has arrived.
    pub(crate) fn flush_pg_stats(&mut self, cx: &mut Cx) -> String {
        self.send_report(cx);
        format!("{}\n", self.stat_seq())
    }

    pub(crate) fn log_by_command(&mut self, cx: &mut Cx, args: &Args) {
        let text = args.list("message").join(" ");
        self.report_error(cx, text);
    }
}

/// `list_devices`: the disks below the store.
pub(crate) fn devices(metadata: &sorted::SortedMap<String, String>) -> Dump {
    let named = metadata.get("devices").map(String::as_str).unwrap_or_default();
    let ids = metadata.get("device_ids").map(String::as_str).unwrap_or_default();
    let id =
        |name: &str| ids.split(',').filter_map(|id| id.split_once('=')).find(|(of, _)| *of == name).map(|(_, id)| id);
    let one = |name: &str| {
        Dump::obj().with("device", format!("/dev/{name}")).with("device_id", id(name).unwrap_or_default().to_owned())
    };
    Dump::arr("device", named.split(',').filter(|n| !n.is_empty()).map(one))
}
