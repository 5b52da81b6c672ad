//! Commands about monitors and managers.

use denc::to_bytes;
use sorted::SortedMap;
use types::dump::{Dump, Format};
use types::{MgrMap, errno, features};

use super::{Cmd, CmdResult, Reply, cluster, fail, osd};
use crate::change::Space;
use crate::core::Mon;

pub fn nothing(_: &mut Cmd) -> CmdResult {
    Ok(Reply::default())
}

/// Checks `epoch`: only the current map is kept.
fn epoch_is_known(c: &Cmd) -> Result<(), super::Fail> {
    let epoch = c.mon.monmap().epoch;
    match c.args.i64("epoch").filter(|e| *e > 0 && *e != i64::from(epoch)) {
        Some(other) => fail(errno::ENOENT, format!("there is no map for epoch {other}")),
        None => Ok(()),
    }
}

pub fn mon_dump(c: &mut Cmd) -> CmdResult {
    epoch_is_known(c)?;
    let map = c.mon.monmap();
    let ranks = c.mon.quorum_ranks();
    let tree = || map.dump().with("quorum", Dump::arr("mon", ranks));
    let reply = c.dump_or(tree, || map.text());
    Ok(reply.with_message(format!("dumped monmap epoch {}", map.epoch)))
}

pub fn mon_stat(c: &mut Cmd) -> CmdResult {
    let (map, quorum, ranks) = (c.mon.monmap(), c.mon.quorum(), c.mon.quorum_ranks());
    let tree = || {
        let of = |(rank, name): (&u32, &String)| Dump::obj().with("rank", *rank).with("name", name);
        Dump::obj()
            .with("epoch", map.epoch)
            .with("min_mon_release_name", "pacific")
            .with("num_mons", map.ranks.len())
            .with("leader", &quorum.leader)
            .with("quorum", Dump::arr("mon", ranks.iter().zip(&quorum.names).map(of)))
    };
    let mons: Vec<_> = map.by_rank().map(|(_, m)| format!("{}={}", m.name, m.public_addrs)).collect();
    let text = || {
        format!(
            "e{}: {} mons at {{{}}} removed_ranks: {{}}, election epoch {}, leader {} {}, quorum {} {}",
            map.epoch,
            map.ranks.len(),
            mons.join(","),
            quorum.epoch,
            map.rank_of(&quorum.leader).unwrap_or(0),
            quorum.leader,
            ranks.iter().map(u32::to_string).collect::<Vec<_>>().join(","),
            quorum.names.join(","),
        )
    };
    Ok(c.dump_or(tree, text))
}

pub fn mon_getmap(c: &mut Cmd) -> CmdResult {
    epoch_is_known(c)?;
    let map = c.mon.monmap();
    Ok(Reply::data(to_bytes(&map, features::ALL)).with_message(format!("got monmap epoch {}", map.epoch)))
}

/// The metadata of one daemon, or of all.
fn metadata(c: &Cmd, space: Space, arg: &str) -> CmdResult {
    let one = c
        .args
        .text(arg)
        .filter(|name| !name.is_empty())
        .map(|n| n.split_once('.').map_or(n.clone(), |(_, id)| id.to_owned()));
    let dump = |name: &str| {
        let fields = c.mon.state.value::<SortedMap<String, String>>(space, name)?;
        // As in Ceph, the name is omitted if a single daemon was requested.
        let mut d = if one.is_some() { Dump::obj() } else { Dump::obj().with("name", name) };
        fields.into_iter().for_each(|(k, v)| d.put(k, v));
        Some(d)
    };
    match &one {
        Some(name) => match dump(name) {
            Some(d) => Ok(c.dump(&d)),
            None if space == Space::MonMetadata => fail(errno::ENOENT, "requested mon not found"),
            None => fail(errno::ENOENT, format!("mgr.{name} does not exist")),
        },
        None => {
            let all = c.mon.state.space(space).filter_map(|(name, _)| dump(name));
            Ok(c.dump(&Dump::arr("metadata", all)))
        }
    }
}

fn count_metadata(c: &Cmd, space: Space) -> CmdResult {
    let field = c.arg("property")?;
    let values = c.mon.state.space(space).map(|(name, _)| {
        let fields = c.mon.state.value::<SortedMap<String, String>>(space, name).unwrap_or_default();
        fields.get(&field).cloned().unwrap_or_else(|| "unknown".to_owned())
    });
    Ok(c.dump_as(&field, &osd::count(values)))
}

pub fn mon_metadata(c: &mut Cmd) -> CmdResult {
    metadata(c, Space::MonMetadata, "id")
}

pub fn mon_count_metadata(c: &mut Cmd) -> CmdResult {
    count_metadata(c, Space::MonMetadata)
}

pub fn mon_versions(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&osd::count(cluster::mon_versions(c.mon).into_iter())))
}

pub fn mon_features(c: &mut Cmd) -> CmdResult {
    let map = c.mon.monmap();
    let all = types::MonFeatures::PACIFIC;
    let list = |f: types::MonFeatures| Dump::arr("bit_flag", f.names());
    let with_value = c.args.has("with_value");
    let shown = |(bit, name): (u64, &str)| if with_value { format!("{name}({bit})") } else { name.to_owned() };
    let text_of = |f: types::MonFeatures| format!("[{}]", f.bits().map(shown).collect::<Vec<_>>().join(","));
    let tree = || {
        Dump::obj().with("all", Dump::obj().with("supported", list(all)).with("persistent", list(all))).with(
            "monmap",
            Dump::obj()
                .with("persistent", list(map.persistent_features))
                .with("optional", list(map.optional_features))
                .with("required", list(map.persistent_features)),
        )
    };
    let text = || {
        format!(
            "all features\n\tsupported: {}\n\tpersistent: {}\non current monmap (epoch {})\n\tpersistent: {}\n\trequired: {}\n",
            text_of(all),
            text_of(all),
            map.epoch,
            text_of(map.persistent_features),
            text_of(map.persistent_features)
        )
    };
    Ok(c.dump_or(tree, text))
}

impl Mon {
    fn features_dump(&self) -> Dump {
        Dump::obj()
            .with("quorum_con", Dump::text(features::ALL))
            .with("quorum_mon", Dump::arr("feature", self.monmap().persistent_features.names()))
    }

    /// The output of `mon_status`, which is also part of the reply to a ping.
    pub(crate) fn mon_status(&self, now: node::Now) -> Dump {
        let map = self.monmap();
        let names = || Dump::arr("feature", map.persistent_features.names());
        let none = |item: &'static str| Dump::arr(item, Vec::<Dump>::new());
        let state = match (self.log.is_leading(), self.in_quorum()) {
            (true, _) => "leader",
            (_, true) => "peon",
            _ if self.is_synchronizing() || !self.log.members().contains(self.log.me()) => "synchronizing",
            _ => "electing",
        };
        // Outside of a quorum, this monitor does not know which monitors are in one.
        let is_in = self.in_quorum();
        let quorum = if is_in { self.quorum_ranks() } else { Vec::new() };
        let outside = if is_in { self.out_of_quorum() } else { Vec::new() };
        // Odd while there is no quorum.
        let epoch = if is_in { self.quorum().epoch } else { self.quorum().epoch | 1 };
        let features = Dump::obj()
            .with("required_con", Dump::text(REQUIRED_FEATURES))
            .with("required_mon", names())
            .with("quorum_con", Dump::text(features::ALL))
            .with("quorum_mon", names());
        Dump::obj()
            .with("name", self.setup.name.as_str())
            .with("rank", map.rank_of(&self.setup.name).map_or(-1, |rank| rank as i64))
            .with("state", state)
            .with("election_epoch", epoch)
            .with("quorum", Dump::arr("mon", quorum))
            .with("quorum_age", self.quorum_age(now).as_secs())
            .with("features", features)
            .with("outside_quorum", Dump::arr("mon", outside))
            .with("extra_probe_peers", none("peer"))
            .with("sync_provider", none("sync_provider"))
            .with("monmap", map.dump())
            .with("feature_map", self.own_features_dump())
            .with("stretch_mode", false)
    }
}

/// The features that Ceph 16 requires of monitors (recorded).
const REQUIRED_FEATURES: u64 = 2_449_958_747_317_026_820;

pub fn quorum_status(c: &mut Cmd) -> CmdResult {
    let mon: &Mon = c.mon;
    let quorum = mon.quorum();
    let d = Dump::obj()
        .with("election_epoch", quorum.epoch)
        .with("quorum", Dump::arr("mon", mon.quorum_ranks()))
        .with("quorum_names", Dump::arr("mon", &quorum.names))
        .with("quorum_leader_name", &quorum.leader)
        .with("quorum_age", mon.quorum_age(c.cx.now).as_secs())
        .with("features", mon.features_dump())
        .with("monmap", mon.monmap().dump());
    // As in Ceph, plain text is compact JSON.
    Ok(Reply::data(d.render(c.format().unwrap_or(Format::Json), c.root)))
}

pub fn mgr_dump(c: &mut Cmd) -> CmdResult {
    let map = c.mon.mgrmap();
    if let Some(other) = c.args.i64("epoch").filter(|e| *e > 0 && *e != i64::from(map.epoch)) {
        return fail(errno::ENOENT, format!("there is no map for epoch {other}"));
    }
    Ok(c.dump(&map.dump()))
}

pub fn mgr_stat(c: &mut Cmd) -> CmdResult {
    let map = c.mon.mgrmap();
    let d = Dump::obj()
        .with("epoch", map.epoch)
        .with("available", map.available)
        .with("active_name", &map.active_name)
        .with("num_standby", map.standbys.len());
    Ok(c.dump(&d))
}

/// The addresses at which the manager serves HTTP, by module.
pub fn services(map: &MgrMap) -> Dump {
    let mut d = Dump::obj();
    map.services.iter().for_each(|(name, uri)| d.put(name.clone(), uri));
    d
}

pub fn mgr_services(c: &mut Cmd) -> CmdResult {
    let d = services(&c.mon.mgrmap());
    Ok(c.dump(&d))
}

pub fn mgr_metadata(c: &mut Cmd) -> CmdResult {
    metadata(c, Space::MgrMetadata, "who")
}

pub fn mgr_count_metadata(c: &mut Cmd) -> CmdResult {
    count_metadata(c, Space::MgrMetadata)
}

pub fn mgr_versions(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&osd::count(cluster::mgr_versions(c.mon).into_iter())))
}

pub fn mgr_fail(c: &mut Cmd) -> CmdResult {
    let map = c.mon.mgrmap();
    match c.args.text("who") {
        Some(who) if who != map.active_name => Ok(Reply::message(format!("Daemon not found '{who}', already failed?"))),
        _ => {
            c.mon.announce_mgr(c.cx);
            Ok(Reply::default())
        }
    }
}
