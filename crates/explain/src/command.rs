//! The commands that `explain` advises: as a person types them, and as the simulator runs them.

use serde_json::{Value, json};
use types::{OsdId, PgId};

use crate::facts::Facts;
use crate::finding::Safety;
use crate::gather::To;
use crate::place::{REMARK, quoted};
use crate::safety;

#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// As a person types it.
    pub text: String,
    pub act: Act,
}

/// How a program runs a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Act {
    /// Sends a command in Ceph's JSON.
    Ask(To, Value),
    /// Starts a daemon's process.
    Start(String),
    /// Shuts a daemon down cleanly.
    Stop(String),
    Restart(String),
    AddOsd,
    /// Starts all daemons that are not running.
    StartAll,
    /// Only a person can do it: it needs a choice, several commands or hands.
    Manual,
}

/// A command for a daemon, with its host if that is another one.
fn typed_at(f: &Facts, daemon: &str, command: String) -> String {
    match f.elsewhere(daemon) {
        Some(host) => format!("{command}{REMARK}on {host})"),
        None => command,
    }
}

/// Says whether the cluster can do without an OSD.
pub(crate) type Verdict = fn(&Facts, OsdId) -> Safety;

impl Command {
    /// The OSD that the cluster cannot use after this command, and what says whether that is safe.
    pub(crate) fn takes_away(&self) -> Option<(OsdId, Verdict)> {
        match &self.act {
            Act::Stop(daemon) => Some((daemon.strip_prefix("osd.")?.parse().ok()?, safety::stop)),
            Act::Ask(To::Mon, json) if json["prefix"] == "osd out" => {
                Some((json["ids"][0].as_str()?.parse().ok()?, safety::out))
            }
            _ => None,
        }
    }

    fn mon(text: String, json: Value) -> Self {
        Self { text, act: Act::Ask(To::Mon, json) }
    }

    fn mgr(text: String, json: Value) -> Self {
        Self { text, act: Act::Ask(To::Mgr, json) }
    }

    pub(crate) fn manual(text: impl Into<String>) -> Self {
        Self { text: text.into(), act: Act::Manual }
    }

    pub(crate) fn start_osd(f: &Facts, osd: OsdId) -> Self {
        let name = format!("osd.{osd}");
        let text = match f.spirula {
            true => typed_at(f, &name, format!("spirula start {name}")),
            false => format!("systemctl start ceph-osd@{osd}{REMARK}on {})", f.host_of(osd)),
        };
        Self { text, act: Act::Start(name) }
    }

    pub(crate) fn restart_osd(f: &Facts, osd: OsdId) -> Self {
        match f.spirula {
            true => Self::restart(&format!("osd.{osd}")),
            false => {
                let text = format!("systemctl restart ceph-osd@{osd}{REMARK}on {})", f.host_of(osd));
                Self { text, act: Act::Restart(format!("osd.{osd}")) }
            }
        }
    }

    /// Restarts a daemon whose process is on this machine, which only Spirula's have.
    pub(crate) fn restart(daemon: &str) -> Self {
        let text = format!("spirula stop {daemon} && spirula start {daemon}");
        Self { text, act: Act::Restart(daemon.to_owned()) }
    }

    /// Starts the daemons on this machine that are not running.
    pub(crate) fn start_all(f: &Facts) -> Self {
        let text = if f.place.is_host { "spirula host start" } else { "spirula up" };
        Self { text: text.to_owned(), act: Act::StartAll }
    }

    pub(crate) fn stop_osd(f: &Facts, osd: OsdId) -> Self {
        let name = format!("osd.{osd}");
        let text = match f.spirula {
            true => typed_at(f, &name, format!("spirula stop {name}")),
            false => format!("systemctl stop ceph-osd@{osd}{REMARK}on {})", f.host_of(osd)),
        };
        Self { text, act: Act::Stop(name) }
    }

    pub(crate) fn start_mon(f: &Facts, name: &str) -> Self {
        let daemon = format!("mon.{name}");
        let text = match f.spirula {
            true => typed_at(f, &daemon, format!("spirula start {daemon}")),
            false => format!("systemctl start ceph-mon@{name}"),
        };
        Self { text, act: Act::Start(daemon) }
    }

    pub(crate) fn add_osd(f: &Facts) -> Self {
        let text = match f.spirula {
            true if f.is_spread() => "spirula disk add DEVICE   (`spirula disk ls` shows the free disks of a host)",
            true => "spirula add-osd",
            false => "add an OSD (`ceph orch daemon add osd HOST:DEVICE`)",
        };
        Self { text: text.to_owned(), act: Act::AddOsd }
    }

    pub(crate) fn lost(osd: OsdId) -> Self {
        Self::mon(
            format!("ceph osd lost {osd} --yes-i-really-mean-it"),
            json!({"prefix": "osd lost", "id": osd, "yes_i_really_mean_it": true}),
        )
    }

    pub(crate) fn force_create(pg: PgId) -> Self {
        Self::mon(
            format!("ceph osd force-create-pg {pg} --yes-i-really-mean-it"),
            json!({"prefix": "osd force-create-pg", "pgid": pg.to_string(), "yes_i_really_mean_it": true}),
        )
    }

    pub fn out(osd: OsdId) -> Self {
        Self::mon(format!("ceph osd out {osd}"), json!({"prefix": "osd out", "ids": [osd.to_string()]}))
    }

    pub(crate) fn osd_in(osd: OsdId) -> Self {
        Self::mon(format!("ceph osd in {osd}"), json!({"prefix": "osd in", "ids": [osd.to_string()]}))
    }

    /// Clears the flag `noup` of a single OSD.
    pub(crate) fn allow_up(osd: OsdId) -> Self {
        let json = json!({"prefix": "osd rm-noup", "ids": [osd.to_string()]});
        Self::mon(format!("ceph osd rm-noup {osd}"), json)
    }

    pub fn purge(osd: OsdId) -> Self {
        Self::mgr(
            format!("ceph osd purge {osd} --yes-i-really-mean-it"),
            json!({"prefix": "osd purge", "id": osd, "yes_i_really_mean_it": true}),
        )
    }

    pub(crate) fn never_primary(osd: OsdId) -> Self {
        let json = json!({"prefix": "osd primary-affinity", "id": osd, "weight": 0.0});
        Self::mon(format!("ceph osd primary-affinity {osd} 0"), json)
    }

    pub(crate) fn unset(flag: &str) -> Self {
        Self::mon(format!("ceph osd unset {flag}"), json!({"prefix": "osd unset", "key": flag}))
    }

    /// Sets an option of all OSDs.
    pub(crate) fn config_osds(name: &str, value: &str) -> Self {
        let json = json!({"prefix": "config set", "who": "osd", "name": name, "value": value});
        Self::mon(format!("ceph config set osd {name} {value}"), json)
    }

    pub fn pool_set(pool: &str, var: &str, val: &str) -> Self {
        let json = json!({"prefix": "osd pool set", "pool": pool, "var": var, "val": val});
        Self::mon(format!("ceph osd pool set {} {var} {val}", quoted(pool)), json)
    }

    pub(crate) fn rm_upmap(pg: PgId) -> Self {
        let json = json!({"prefix": "osd rm-pg-upmap", "pgid": pg.to_string()});
        Self::mon(format!("ceph osd rm-pg-upmap {pg}"), json)
    }

    pub(crate) fn quota(pool: &str, field: &str) -> Self {
        let json = json!({"prefix": "osd pool set-quota", "pool": pool, "field": field, "val": "0"});
        Self::mon(format!("ceph osd pool set-quota {} {field} 0", quoted(pool)), json)
    }

    /// `level`: `full`, `backfillfull` or `nearfull`.
    pub(crate) fn set_ratio(level: &str, ratio: f64) -> Self {
        let json = json!({"prefix": format!("osd set-{level}-ratio"), "ratio": ratio});
        Self::mon(format!("ceph osd set-{level}-ratio {ratio:.2}"), json)
    }

    pub(crate) fn reweight_by_utilization() -> Self {
        Self::mgr("ceph osd reweight-by-utilization".to_owned(), json!({"prefix": "osd reweight-by-utilization"}))
    }

    pub(crate) fn scrub(what: &str, pg: PgId) -> Self {
        Self::mgr(format!("ceph pg {what} {pg}"), json!({"prefix": format!("pg {what}"), "pgid": pg.to_string()}))
    }

    pub(crate) fn salvage(pg: PgId) -> Self {
        let json = json!({"prefix": "salvage", "pgid": pg.to_string()});
        Self { text: format!("ceph tell {pg} salvage"), act: Act::Ask(To::Pg(pg), json) }
    }

    pub(crate) fn mark_unfound_lost(pg: PgId, how: &str) -> Self {
        let json = json!({"prefix": "pg", "pgid": pg.to_string(), "cmd": "mark_unfound_lost", "mulcmd": how});
        Self { text: format!("ceph pg {pg} mark_unfound_lost {how}"), act: Act::Ask(To::Pg(pg), json) }
    }

    /// Shows the copies of an incomplete PG.
    pub(crate) fn list_copies(pg: PgId) -> Self {
        let json = json!({"prefix": "accept_copy", "pgid": pg.to_string()});
        Self { text: format!("ceph tell {pg} accept_copy"), act: Act::Ask(To::Pg(pg), json) }
    }

    /// `ceph tell osd.N COMMAND`, for a command that changes nothing.
    pub(crate) fn ask_osd(osd: OsdId, command: &str) -> Self {
        let json = json!({"prefix": command, "format": "json"});
        Self { text: format!("ceph tell osd.{osd} {command}"), act: Act::Ask(To::Osd(osd), json) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn on_hosts_a_command_says_where_to_type_it() {
        let mut f = Lab { hosts: 3, osds_per_host: 2, ..Lab::default() }.facts();
        let texts = |f: &Facts| {
            let commands =
                [Command::start_osd(f, 0), Command::start_osd(f, 5), Command::add_osd(f), Command::start_all(f)];
            commands.map(|command| command.text.split("   (`").next().unwrap_or_default().to_owned())
        };
        assert_eq!(texts(&f), ["spirula start osd.0", "spirula start osd.5", "spirula add-osd", "spirula up"]);
        f.place.is_host = true;
        f.processes = [("osd.0".to_owned(), false), ("osd.1".to_owned(), true)].into();
        assert_eq!(
            texts(&f),
            [
                "spirula start osd.0",
                "spirula start osd.5   (on host2)",
                "spirula disk add DEVICE",
                "spirula host start"
            ]
        );
        assert_eq!(f.log_of("osd.5"), "the log of osd.5 on host2");
    }
}
