//! What an upgrade restarts, in which order, and on which hosts it continues.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use store::Superblock;

use super::disks::FailedDisks;
use super::program;
use super::state::ask_json;
use crate::dir::{ClusterDir, Daemon};
use crate::osd_folder::{store_of, why_not_open};
use crate::{process, tools};

pub(super) struct Plan {
    /// The daemons to restart, in this order.
    pub restart: Vec<Daemon>,
    /// Daemons that do not run. They have the new program when they are started.
    stopped: Vec<Daemon>,
    /// This host's daemons that wait for those of other hosts.
    later: Vec<Daemon>,
    /// The hosts on which to continue, in this order.
    next: Vec<String>,
}

/// Which daemons come first: an OSD may need what only new monitors know. So monitors are upgraded before all OSDs, and go
/// back to an older version after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Back,
}

impl Direction {
    fn comes_second(self, daemon: &Daemon) -> bool {
        matches!(daemon, Daemon::Osd(_)) == (self == Self::Forward)
    }
}

/// A daemon anywhere in the cluster that works at the moment, as the monitors know it.
#[derive(Debug, Clone)]
struct Known {
    daemon: Daemon,
    host: String,
    version: String,
}

impl Plan {
    /// An OSD that runs, but could not start again, because its disk has failed, is not restarted.
    pub fn make(dir: &ClusterDir, disks: &mut FailedDisks) -> Result<Self> {
        let quorum = ask_json(dir, json!({"prefix": "quorum_status"}))?;
        let leader = Daemon::Mon(quorum["quorum_leader_name"].as_str().unwrap_or_default().to_owned());
        let (mut restart, mut stopped) = (Vec::new(), Vec::new());
        for daemon in dir.daemons()? {
            if process::pid(dir, &daemon).is_none() {
                stopped.push(daemon);
            } else if !program::is_current(dir, &daemon)? {
                match check_store(dir, &daemon) {
                    Ok(()) => restart.push(daemon),
                    Err(why) => disks.leave_out(&daemon, why).context("nothing was changed")?,
                }
            }
        }
        let known = known(dir, &quorum)?;
        let ours = types::version::full();
        let direction = direction(&known, &ours);
        // The leader last, so that there is one election only.
        restart.sort_by_key(|daemon| (direction.comes_second(daemon), *daemon == leader, daemon.clone()));
        let mut plan = Self { restart, stopped, later: Vec::new(), next: Vec::new() };
        if dir.is_host() {
            let other: Vec<Known> = known.into_iter().filter(|known| known.version != ours).collect();
            plan.consider_other_hosts(&other, direction, &leader, &tools::hostname());
        }
        Ok(plan)
    }

    /// `old` are all daemons that have another version. Those that come second wait for the first of all hosts.
    fn consider_other_hosts(&mut self, old: &[Known], direction: Direction, leader: &Daemon, own: &str) {
        let on_others = |second: bool| {
            let wanted = move |k: &&Known| k.host != own && direction.comes_second(&k.daemon) == second;
            old.iter().filter(wanted).collect::<Vec<_>>()
        };
        let mut first = on_others(false);
        first.sort_by_key(|known| (known.daemon == *leader, &known.host));
        self.next = first.iter().map(|known| known.host.clone()).collect();
        self.next.dedup();
        // The last of them continues with its other daemons.
        let last = self.next.last().cloned();
        let mut second: Vec<&str> = on_others(true).iter().map(|known| &*known.host).collect();
        if last.is_some() {
            let is_now = |daemon: &Daemon| !direction.comes_second(daemon);
            (self.restart, self.later) = std::mem::take(&mut self.restart).into_iter().partition(is_now);
            second.extend((!self.later.is_empty()).then_some(own));
        }
        second.sort_unstable();
        second.dedup();
        self.next.extend(second.into_iter().filter(|host| last.as_deref() != Some(*host)).map(str::to_owned));
    }

    /// Whether no daemon of this host has to wait for another `upgrade`.
    pub fn is_last_pass(&self) -> bool {
        self.later.is_empty()
    }

    pub fn print(&self, dir: &ClusterDir) {
        if self.restart.is_empty() {
            say!("all running daemons in {dir} have {} already", types::version::program());
            return;
        }
        say!("upgrading to {}: {}", types::version::program(), names(&self.restart));
        let converted: Vec<Daemon> = self.restart.iter().filter(|d| will_be_converted(dir, d)).cloned().collect();
        if !converted.is_empty() {
            say!("their stores get a new format, which the old program cannot read: {}", names(&converted));
        }
    }

    /// What this command leaves to others.
    pub fn print_rest(&self) {
        if !self.stopped.is_empty() {
            say!("not running, so that they get the new program when they are started: {}", names(&self.stopped));
        }
        if !self.later.is_empty() {
            say!("waiting for daemons of other hosts: {}", names(&self.later));
        }
        if let Some((first, others)) = self.next.split_first() {
            let others = if others.is_empty() { String::new() } else { format!(", then on {}", others.join(", ")) };
            say!("next, install the same version and run `spirula upgrade` on {first}{others}");
        }
    }
}

fn names(daemons: &[Daemon]) -> String {
    daemons.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

pub(super) fn will_be_converted(dir: &ClusterDir, daemon: &Daemon) -> bool {
    Superblock::will_be_converted(&store_of(&dir.data(daemon)))
}

/// Checks that a daemon can start again: this program may be older than its store, and a running daemon does not notice if
/// its superblock is damaged.
pub(super) fn check_store(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    match Superblock::read(&store_of(&dir.data(daemon))) {
        Ok(_) => Ok(()),
        Err(e) => bail!("{daemon} would not start with this program: {}", why_not_open(&e.into(), dir, daemon)),
    }
}

/// The date in `ceph version 16.2.15-DATE-spirula (…)`; 0 in versions that have none.
fn date(version: &str) -> u32 {
    version.split('-').nth(1).and_then(|date| date.parse().ok()).unwrap_or(0)
}

fn direction(known: &[Known], ours: &str) -> Direction {
    match known.iter().any(|known| date(&known.version) > date(ours)) {
        true => Direction::Back,
        false => Direction::Forward,
    }
}

/// The monitors in the quorum, and the OSDs that are up. Others cannot be upgraded, so nobody waits for them.
fn known(dir: &ClusterDir, quorum: &Value) -> Result<Vec<Known>> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mons = list(&quorum["quorum_names"]);
    let osds = list(&ask_json(dir, json!({"prefix": "osd dump"}))?["osds"]);
    let up: Vec<Value> = osds.iter().filter(|osd| osd["up"] == 1).map(|osd| osd["osd"].clone()).collect();
    let mut all = Vec::new();
    let mon_names: Vec<String> = mons.iter().filter_map(|name| name.as_str().map(str::to_owned)).collect();
    for (command, id, working) in [("mon metadata", "name", mons), ("osd metadata", "id", up)] {
        let answer = ask_json(dir, json!({"prefix": command}))?;
        for found in answer.as_array().with_context(|| format!("unexpected answer to '{command}'"))? {
            let daemon = match &found[id] {
                id if !working.contains(id) => continue,
                Value::String(name) => Daemon::Mon(name.clone()),
                number => Daemon::Osd(number.as_i64().and_then(|id| i32::try_from(id).ok()).unwrap_or(-1)),
            };
            let text = |key: &str| found[key].as_str().unwrap_or_default().to_owned();
            all.push(Known { daemon, host: text("hostname"), version: text("ceph_version") });
        }
    }
    add_unannounced(&mut all, mon_names);
    Ok(all)
}

/// A monitor that has only just joined may not have announced its version yet. It has the name of its host.
fn add_unannounced(known: &mut Vec<Known>, mons: Vec<String>) {
    for name in mons {
        let daemon = Daemon::Mon(name.clone());
        if !known.iter().any(|known| known.daemon == daemon) {
            known.push(Known { daemon, host: name, version: String::new() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_without_a_version_counts_as_one_to_upgrade() {
        let mut known = Vec::new();
        add_unannounced(&mut known, vec!["a".to_owned()]);
        add_unannounced(&mut known, vec!["a".to_owned(), "b".to_owned()]);
        let found: Vec<_> = known.iter().map(|known| (known.host.as_str(), known.version.as_str())).collect();
        assert_eq!(found, [("a", ""), ("b", "")]);
    }

    /// What is restarted on `host`, and where to go on. Of each host a, b, c, it says whether the monitor and the OSD have
    /// another version.
    fn on(host: &str, direction: Direction, mons: [bool; 3], osds: [bool; 3]) -> (String, String) {
        let mut old = Vec::new();
        for (n, name) in (0..).zip(["a", "b", "c"]) {
            let known = |daemon| Known { daemon, host: name.to_owned(), version: String::new() };
            old.extend(mons[n as usize].then(|| known(Daemon::Mon(name.to_owned()))));
            old.extend(osds[n as usize].then(|| known(Daemon::Osd(n))));
        }
        let restart = old.iter().filter(|known| known.host == host).map(|known| known.daemon.clone()).collect();
        let mut plan = Plan { restart, stopped: Vec::new(), later: Vec::new(), next: Vec::new() };
        plan.consider_other_hosts(&old, direction, &Daemon::Mon("b".to_owned()), host);
        (names(&plan.restart), plan.next.join(" "))
    }

    #[test]
    fn the_monitors_of_all_hosts_come_before_any_osd_and_go_back_after_them() {
        let expected = |restart: &str, next: &str| (restart.to_owned(), next.to_owned());
        let (all, none) = ([true; 3], [false; 3]);
        // b leads, so it is the last monitor.
        let forward = |host: &str, mons, osds| on(host, Direction::Forward, mons, osds);
        assert_eq!(forward("a", all, all), expected("mon.a", "c b a c"));
        assert_eq!(forward("c", [false, true, true], all), expected("mon.c", "b a c"));
        assert_eq!(forward("b", [false, true, false], all), expected("mon.b, osd.1", "a c"));
        assert_eq!(forward("a", none, [true, false, true]), expected("osd.0", "c"));
        assert_eq!(forward("c", none, [false, false, true]), expected("osd.2", ""));
        let back = |host: &str, mons, osds| on(host, Direction::Back, mons, osds);
        assert_eq!(back("a", all, all), expected("osd.0", "b c a b"));
        assert_eq!(back("c", all, [false, false, true]), expected("mon.c, osd.2", "a b"));
    }

    #[test]
    fn a_later_date_in_a_version_means_to_go_back() {
        let known = |version: &str| Known { daemon: Daemon::Osd(0), host: String::new(), version: version.to_owned() };
        let [first, older, newer] = ["spirula-0.1.0", "20261122-spirula", "20261222-spirula"]
            .map(|build| format!("ceph version 16.2.15-{build} (0) pacific (stable)"));
        assert_eq!(direction(&[known(&first), known(&older)], &newer), Direction::Forward);
        assert_eq!(direction(&[known(&first), known(&newer)], &older), Direction::Back);
    }
}
