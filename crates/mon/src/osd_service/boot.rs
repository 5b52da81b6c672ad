//! Marks OSDs up (Ceph: `OSDMonitor::preprocess_boot`, `prepare_boot`).

use crush::CrushError;
use messages::{ClogLevel, MOSDBoot};
use node::{ConnId, Level};
use osdmap::{Incremental, OsdInfo, OsdMap, WEIGHT_IN, flag, state};
use sorted::SortedMap;
use types::{EntityAddrVec, OsdId, OsdSuperblock};

use super::location;
use crate::change::Space;
use crate::core::{Cx, Mon};
use crate::handlers::Handled;
use crate::state::meta;

/// The result of checking a boot message.
enum BootCheck {
    /// This instance is up already.
    IsUp,
    /// The message is older than the map that last marked the OSD up.
    IsLate,
    Refused(String),
    /// An earlier instance is up, and has to be marked down first.
    ReplacesOther,
    Accepted,
}

/// Whether the map can be extended to an OSD with this id.
fn fits(map: &OsdMap, osd: OsdId) -> bool {
    let mut inc = Incremental::after(map);
    inc.new_max_osd = Some(osd.saturating_add(1));
    map.clone().apply(&inc).is_ok()
}

/// Whether the process that boots has never been up.
fn is_new_process(map: &OsdMap, m: &MOSDBoot) -> bool {
    // OSDs of version d83a904 always name the epoch of their map here, which is later than when they were last up.
    m.boot_epoch == 0 || m.boot_epoch > map.up_from(m.sb.whoami)
}

/// Whether an OSD has been up without what its store has now: the store is empty, was replaced by another one in the meantime,
/// or is an older copy. An OSD requests `up_thru` only for maps that it has committed.
fn has_missed_its_past(store: &OsdSuperblock, info: &OsdInfo) -> bool {
    store.mounted <= info.lost_at || store.current_epoch < info.up_thru
}

impl Mon {
    /// Whether there may be an OSD with this id. Every map has an entry for each id up to the largest, so a typing error
    /// would make maps of gigabytes. (Ceph checks only `osd setmaxosd`.)
    pub(crate) fn is_valid_osd(&self, osd: OsdId) -> bool {
        let map = &self.state.osdmap;
        osd < map.max_osd() || i64::from(osd) < self.config.i64("mon_max_osd") && fits(map, osd)
    }

    pub(super) fn osd_boot(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: Box<MOSDBoot>) -> Handled {
        let Some(session) = self.sessions.get(conn) else { return Handled::Done };
        let (osd, addrs) = (m.sb.whoami, session.peer.addrs.clone());
        if !session.peer.name.is_osd() || i64::from(osd) != session.peer.name.num || osd < 0 {
            return Handled::Done;
        }
        if m.sb.cluster_fsid == self.setup.fsid && self.refuse_if_ahead(cx, conn, osd, m.sb.current_epoch) {
            return Handled::Done;
        }
        match self.check_boot(osd, &addrs, &m) {
            BootCheck::IsUp | BootCheck::IsLate => self.send_maps(cx, conn, m.sb.current_epoch.saturating_add(1)),
            BootCheck::Refused(why) => cx.log(Level::Info, format!("osd.{osd} may not boot: {why}")),
            BootCheck::ReplacesOther => {
                self.map().mark_down(cx.now.wall, osd);
                return Handled::Retry(messages::Message { tid, ..(*m).into() });
            }
            BootCheck::Accepted => self.mark_up(cx, osd, addrs, &m),
        }
        Handled::Done
    }

    fn check_boot(&mut self, osd: OsdId, addrs: &EntityAddrVec, m: &MOSDBoot) -> BootCheck {
        let map = self.state.osdmap.clone();
        if m.sb.cluster_fsid != self.setup.fsid {
            return BootCheck::Refused(format!("it belongs to cluster {}", m.sb.cluster_fsid));
        }
        if !self.is_valid_osd(osd) {
            return BootCheck::Refused("its id is above mon_max_osd".to_owned());
        }
        if map.is_blocklisted_any(addrs) {
            return BootCheck::Refused("its address is on the blocklist".to_owned());
        }
        let uuid = map.uuid(osd);
        if map.exists(osd) && !uuid.is_zero() && uuid != m.sb.osd_fsid {
            return BootCheck::Refused(format!("its uuid is {}, the map has {uuid}", m.sb.osd_fsid));
        }
        if map.is_destroyed(osd) {
            return BootCheck::Refused("it is marked destroyed".to_owned());
        }
        // An OSD boots only if it is in the map that it names.
        if !map.exists(osd) && m.paxos.version != 0 {
            return BootCheck::Refused("it was removed".to_owned());
        }
        if map.state(osd) & state::STOP != 0 && !is_new_process(&map, m) {
            return BootCheck::Refused("it was told to stop".to_owned());
        }
        if map.is_up(osd) && map.addrs(osd) == *addrs && map.cluster_addrs(osd) == m.cluster_addrs {
            return BootCheck::IsUp;
        }
        // An OSD has the newest map when it boots. So this message has led to that map already, or is from a process that ended
        // before: another monitor may have stood still with it, or sends it again. Unlike in Ceph, the address does not matter.
        if (1..u64::from(map.up_from(osd))).contains(&m.paxos.version) {
            return BootCheck::IsLate;
        }
        if map.is_forbidden(osd, flag::NOUP, state::NOUP) {
            return BootCheck::Refused("noup is set".to_owned());
        }
        if self.map().inc.new_up_client.contains_key(&osd) {
            return BootCheck::Refused("it is being marked up".to_owned());
        }
        if map.is_up(osd) { BootCheck::ReplacesOther } else { BootCheck::Accepted }
    }

    /// Marks OSDs down at whose ports this one listens: their processes must have ended. Nobody else can find out, because
    /// whoever connects to them reaches this one, which does not refuse connections. This happens when a host boots and one
    /// of its disks is broken.
    fn mark_predecessors_down(&mut self, cx: &mut Cx, osd: OsdId, addrs: &EntityAddrVec, m: &MOSDBoot) {
        let socks = |addrs: &EntityAddrVec| addrs.0.iter().filter_map(|addr| addr.sock).collect::<Vec<_>>();
        let ours = [addrs, &m.cluster_addrs, &m.hb_back_addrs, &m.hb_front_addrs].map(socks).concat();
        let map = self.state.osdmap.clone();
        let listened_there = |other: &OsdId| {
            let theirs = map.osd(*other).map(|other| &other.addrs).into_iter();
            let mut theirs = theirs.flat_map(|a| [&a.client, &a.cluster, &a.hb_back, &a.hb_front]).flat_map(socks);
            theirs.any(|sock| !sock.ip().is_unspecified() && ours.contains(&sock))
        };
        // A message can be late: then an OSD that has come up since may be the successor.
        let was_up =
            |other: &OsdId| map.is_up(*other) && !(1..u64::from(map.up_from(*other))).contains(&m.paxos.version);
        for other in map.osds().filter(|other| *other != osd).filter(was_up).filter(listened_there) {
            if self.can_mark_down(other) {
                let place = location(&map, other);
                self.pending.clog(ClogLevel::Info, format!("osd.{other} failed ({place}) (osd.{osd} has its port)"));
                let next = self.map();
                next.mark_down(cx.now.wall, other);
                // As for one that refuses connections, PGs do not have to wait for its leases.
                next.inc.xinfo_mut(&map, other).dead_epoch = map.epoch + 1;
            }
        }
    }

    fn mark_up(&mut self, cx: &mut Cx, osd: OsdId, addrs: EntityAddrVec, m: &MOSDBoot) {
        self.mark_predecessors_down(cx, osd, &addrs, m);
        let base = self.state.osdmap.clone();
        let weight = self.config.f64("mon_osd_laggy_weight") as f32;
        let process_is_new = is_new_process(&base, m);
        let max_interval = self.config.u64("mon_osd_laggy_max_interval") as u32;
        let mark_in = self.marks_in(osd);
        let info = base.info(osd);
        let has_lost_writes = has_missed_its_past(&m.sb, &info) && base.exists(osd) && info.up_from > info.lost_at;
        if has_lost_writes && m.sb.mounted != 0 {
            let text = format!(
                "osd.{osd} has started with an older store than it last had; PGs wait for other copies where it lacks writes"
            );
            self.pending.clog(ClogLevel::Warn, text);
        }
        let map = self.map();
        if osd >= map.max_osd() {
            map.inc.new_max_osd = Some(osd + 1);
        }
        map.inc.new_up_client.insert(osd, addrs.clone());
        map.inc.new_up_cluster.insert(osd, m.cluster_addrs.clone());
        map.inc.new_hb_back_up.insert(osd, m.hb_back_addrs.clone());
        map.inc.new_hb_front_up.insert(osd, m.hb_front_addrs.clone());
        if base.uuid(osd) != m.sb.osd_fsid {
            map.inc.new_uuid.insert(osd, m.sb.osd_fsid);
        }
        if has_lost_writes {
            map.inc.new_lost.insert(osd, base.epoch);
        }
        if (m.sb.mounted, m.sb.clean_thru) > (info.last_clean_begin, info.last_clean_end) {
            map.inc.new_last_clean_interval.insert(osd, (m.sb.mounted, m.sb.clean_thru));
        }
        let xinfo = map.inc.xinfo_mut(&base, osd);
        if process_is_new {
            xinfo.laggy_probability *= 1.0 - weight;
            xinfo.laggy_interval = (xinfo.laggy_interval as f32 * (1.0 - weight)) as u32;
        } else {
            // It was wrongly marked down: remember for how long this may last.
            if !xinfo.down_stamp.is_zero() {
                let mut interval = cx.now.wall.since(xinfo.down_stamp).as_secs() as u32;
                if max_interval > 0 {
                    interval = interval.min(max_interval);
                }
                xinfo.laggy_interval = (interval as f32 * weight + xinfo.laggy_interval as f32 * (1.0 - weight)) as u32;
            }
            xinfo.laggy_probability = weight + xinfo.laggy_probability * (1.0 - weight);
        }
        xinfo.features = m.osd_features;
        if mark_in {
            let old = std::mem::take(&mut xinfo.old_weight);
            map.inc.new_weight.insert(osd, if old > 0 { old } else { WEIGHT_IN });
        }
        // One that was marked down by mistake must not undo what an operator has removed from the CRUSH map.
        if process_is_new {
            self.add_to_crush(osd, &m.metadata);
        }
        self.pending.put_value(Space::OsdMetadata, osd.to_string(), &m.metadata);
        self.pending.clog(ClogLevel::Info, format!("osd.{osd} {addrs} boot"));
    }

    fn marks_in(&mut self, osd: OsdId) -> bool {
        let map = &self.state.osdmap;
        let old = if map.exists(osd) { map.state(osd) } else { state::NEW };
        let wanted = self.config.bool("mon_osd_auto_mark_auto_out_in") && old & state::AUTOOUT != 0
            || self.config.bool("mon_osd_auto_mark_new_in") && old & state::NEW != 0
            || self.config.bool("mon_osd_auto_mark_in");
        wanted && !map.is_forbidden(osd, flag::NOIN, state::NOIN) && (map.weight(osd) == 0 || old & state::NEW != 0)
    }

    /// Adds an OSD to the CRUSH map under its host, with its size in TiB as the weight, and sets the device class of its
    /// disk, unless it has a location or a class already. Ceph's OSDs request this with commands before they boot. Unlike in
    /// Ceph, an OSD that was moved by an operator stays where it is.
    fn add_to_crush(&mut self, osd: OsdId, metadata: &SortedMap<String, String>) {
        let mut crush = self.map().crush();
        let before = crush.clone();
        if self.osd_option(osd, "osd_crush_update_on_start") != "false" && !crush.is_held(osd) {
            let place = self.crush_location(metadata);
            let weight = self.initial_weight(osd, metadata);
            let name = format!("osd.{osd}");
            let placed = crush.create_or_move_item(osd, (weight * 65536.0) as u32, &name, &place);
            if let Err(why) = placed.and_then(|_| crush.check_weights(&before)) {
                let advice = match why {
                    CrushError::TooHeavy => "",
                    CrushError::Weight => "; check osd_crush_initial_weight",
                    _ => "; check its crush_location",
                };
                let text = format!("{name} is in no place of the CRUSH map and gets no data: {why}{advice}");
                return self.pending.clog(ClogLevel::Warn, text);
            }
        }
        // Only a new OSD gets a class that is assumed: for others, it could move data.
        let is_assumed = !metadata.contains_key("rotational");
        let is_new = self.state.osdmap.up_from(osd) == 0;
        let class = metadata.get("default_device_class").filter(|c| !c.is_empty() && (is_new || !is_assumed));
        if self.osd_option(osd, "osd_class_update_on_start") != "false"
            && crush.item_class(osd).is_none()
            && let Some(class) = class
        {
            if crush.set_device_class(osd, class).is_err() {
                return;
            }
            match is_assumed {
                true => self.pending.put(Space::Meta, meta::assumed_class(osd), ""),
                false => self.pending.rm(Space::Meta, meta::assumed_class(osd)),
            }
        }
        if crush != before {
            self.map().set_crush(&crush);
        }
    }

    /// Where an OSD says that it is (`crush_location`, as in `rack=r1 host=vm1`); its host and the root `default` unless it says
    /// otherwise.
    fn crush_location(&self, metadata: &SortedMap<String, String>) -> SortedMap<String, String> {
        let host = metadata.get("hostname").cloned().unwrap_or_else(|| self.setup.hostname.clone());
        let words = metadata.get("crush_location").map(String::as_str).unwrap_or_default();
        crush::location_of_osd(words, if host.is_empty() { "localhost" } else { &host })
    }

    fn initial_weight(&self, osd: OsdId, metadata: &SortedMap<String, String>) -> f64 {
        let wanted = self.osd_option(osd, "osd_crush_initial_weight").parse().ok().filter(|w| *w >= 0.0);
        let number = |name: &str| metadata.get(name)?.parse::<f64>().ok();
        let size = number("bluestore_bdev_size").or_else(|| number("osd_size"));
        let size = size.map(|size| size + number("bluefs_db_size").unwrap_or(0.0));
        let by_size = || size.map_or(1.0, |bytes| (bytes / (1u64 << 40) as f64).max(0.000_01));
        wanted.unwrap_or_else(by_size)
    }

    /// The value of an option for an OSD: from the configuration database, or else as this monitor has it.
    fn osd_option(&self, osd: OsdId, name: &str) -> String {
        let who = self.recipient(&format!("osd.{osd}"), "");
        self.config_for(&who).remove(name).unwrap_or_else(|| self.config.str(name).to_owned())
    }
}
