//! `spirula upgrade`: restarts daemons one at a time with the program that runs this command.
//!
//! ```text
//!   plan ──► wait ──► may it stop? ──► restart ──► wait ──► … next daemon
//! ```
//! It waits until all monitors are in the quorum, all OSDs are up, and all PGs are clean, or as many of each as before. A
//! file names the daemon that is being restarted, and what was so before. Thus a command that was interrupted, even by a
//! power failure, continues with the same daemon and the same conditions.
//!
//! If a disk fails meanwhile, it continues without that OSD (`disks.rs`).

mod conversions;
mod disks;
mod plan;
mod program;
pub(crate) mod state;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::{Value, json};

use self::disks::FailedDisks;
use self::plan::Plan;
use self::program::OldProgram;
use self::state::{State, ask, ask_json, settle};
use crate::args::DirArg;
use crate::dir::{ClusterDir, Daemon, write_file};
use crate::host::service;
use crate::host::turn::Turn;
use crate::{interrupt, lock, process};

/// A store with a new format is converted first.
const START_TIMEOUT: Duration = Duration::from_secs(600);
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    #[command(flatten)]
    dir: DirArg,
    /// Only show which daemons would be restarted, and in which order
    #[arg(long)]
    dry_run: bool,
    /// Restart daemons even if data is unavailable meanwhile, or less well than before the last attempt
    #[arg(long)]
    force: bool,
}

/// # Errors
/// One line: what failed, why, and how to go on or back. The cluster keeps working.
pub fn run(args: &UpgradeArgs) -> Result<i32> {
    let dir = ClusterDir::open(&args.dir.path())?;
    if dir.is_host() && !process::is_root() {
        bail!("only root can do this: use sudo");
    }
    interrupt::catch();
    let mut disks = FailedDisks::default();
    let result = lock::take(&dir, "upgrade").and_then(|_lock| upgrade(&dir, args, &mut disks));
    if interrupt::is_interrupted() {
        complain!("spirula: interrupted; the cluster keeps working, and the same command continues");
        return Ok(interrupt::EXIT_CODE);
    }
    disks.report(result).map(|()| 0)
}

fn upgrade(dir: &ClusterDir, args: &UpgradeArgs, disks: &mut FailedDisks) -> Result<()> {
    let resumed = match Begun::read(dir).filter(|_| !args.dry_run) {
        Some(begun) => Some(resume(dir, begun, args.force, disks)?),
        None => None,
    };
    let plan = Plan::make(dir, disks)?;
    plan.print(dir);
    if plan.restart.is_empty() && plan.is_last_pass() && !args.dry_run {
        conversions::forget(dir);
    }
    if args.dry_run || plan.restart.is_empty() {
        plan.print_rest();
        return Ok(());
    }
    use_this_program(dir)?;
    let old = OldProgram::find(dir, &plan.restart)?;
    let mut before = resumed.map_or_else(|| settle(dir, None), Ok)?;
    disks.ignore_former(dir);
    let (start, total) = (Instant::now(), plan.restart.len());
    for (done, daemon) in plan.restart.iter().enumerate() {
        interrupt::check()?;
        let turn = if args.force { Ok(None) } else { may_stop(dir, daemon, &mut before, disks) };
        let turn = turn.with_context(|| format!("stopped after {done} of {total} daemons"))?;
        say!("restarting {daemon} ({} of {total}{})", done + 1, time_left(start.elapsed(), done, total));
        restart(dir, daemon, &mut before, &old, disks).with_context(|| format!("{} of {total} daemons", done + 1))?;
        turn.into_iter().for_each(Turn::pass);
    }
    if plan.is_last_pass() {
        conversions::forget(dir);
    }
    let upgraded = plan.restart.iter().filter(|daemon| program::is_current(dir, daemon).unwrap_or(false)).count();
    say!("upgraded {upgraded} daemons to {} in {} s", types::version::program(), start.elapsed().as_secs());
    plan.print_rest();
    Ok(())
}

fn use_this_program(dir: &ClusterDir) -> Result<()> {
    if dir.is_host() { service::use_this_program(dir) } else { service::sync_program() }
}

/// Finishes the restart at which the last upgrade stopped, and returns what the cluster was like before it. This comes before
/// all questions to the cluster: without the daemon, there may be no quorum.
fn resume(dir: &ClusterDir, begun: Begun, force: bool, disks: &mut FailedDisks) -> Result<State> {
    let Begun { daemon, mut before } = begun;
    // It may still be converting its store. No other daemon may stop meanwhile, not even with `--force`.
    process::wait_answering(dir, &daemon, START_TIMEOUT)?;
    process::wait_loaded(dir, &daemon, START_TIMEOUT)?;
    if process::pid(dir, &daemon).is_none() {
        // Its disk may have failed during the upgrade, and there may be no other one yet.
        if let Daemon::Osd(id) = daemon
            && ask_json(dir, json!({"prefix": "osd dump"})).is_ok_and(|dump| is_given_up(&dump, id))
        {
            say!("{daemon}, at which the last upgrade stopped, was destroyed since: continuing without it");
            Begun::remove(dir);
            return settle(dir, None);
        }
        say!("starting {daemon}, at which the last upgrade stopped");
        if let Err(why) = plan::check_store(dir, &daemon) {
            disks.leave_out(&daemon, why)?;
            Begun::remove(dir);
            return state::settle_without_disk(dir);
        }
        use_this_program(dir)?;
        let old = OldProgram::find(dir, &dir.daemons()?)?;
        if !force {
            restart(dir, &daemon, &mut before, &old, disks)?;
            return Ok(before);
        }
        service::restart(dir, &daemon, START_TIMEOUT).or_else(|why| disks.leave_out(&daemon, why))?;
    } else if !force && should_go_back(dir, &daemon, &before)? {
        let _turn = dir.is_host().then(|| Turn::take(dir)).transpose()?;
        // Another host may have stopped daemons meanwhile.
        check_unneeded(dir, &daemon)?;
        say!("restarting {daemon}, at which the last upgrade stopped");
        use_this_program(dir)?;
        restart(dir, &daemon, &mut before, &OldProgram::find(dir, &dir.daemons()?)?, disks)?;
        return Ok(before);
    }
    let settled = if force {
        settle(dir, None)?
    } else {
        if let Err(why) = settle(dir, Some(&before))
            && !disks.explain(dir, Some(&daemon), &why, &mut before)?
        {
            return Err(why.context("worse than before the last upgrade (--force accepts that)"));
        }
        before
    };
    Begun::remove(dir);
    Ok(settled)
}

/// Whether a daemon runs another program than this one, and the cluster does not recover with it, but can do without it. That is
/// so on the way back from a program that does not work.
fn should_go_back(dir: &ClusterDir, daemon: &Daemon, before: &State) -> Result<bool> {
    let is_stuck = !program::is_current(dir, daemon)? && !state::recovers(dir, before);
    interrupt::check()?;
    Ok(is_stuck && plan::check_store(dir, daemon).and_then(|()| check_unneeded(dir, daemon)).is_ok())
}

/// Whether somebody has destroyed or removed an OSD, so that it cannot start.
fn is_given_up(dump: &Value, id: i32) -> bool {
    let osd = dump["osds"].as_array().and_then(|osds| osds.iter().find(|osd| osd["osd"] == id));
    let is_destroyed = |osd: &Value| osd["state"].as_array().is_some_and(|all| all.iter().any(|s| s == "destroyed"));
    dump["osds"].is_array() && osd.is_none_or(is_destroyed)
}

/// Waits until no other host stops or restarts daemons, all is as well as `before`, and the cluster can do without a daemon. Only
/// on a host, others may do so.
///
/// # Errors
/// If the cluster needs the daemon, or does not recover.
fn may_stop<'a>(
    dir: &'a ClusterDir,
    daemon: &Daemon,
    before: &mut State,
    disks: &mut FailedDisks,
) -> Result<Option<Turn<'a>>> {
    if !dir.is_host() {
        return check_unneeded(dir, daemon).map(|()| None);
    }
    loop {
        let turn = Turn::take(dir)?;
        if state::objection(&state::read(dir)?, before).is_none() {
            return check_unneeded(dir, daemon).map(|()| Some(turn));
        }
        // Somebody has replaced a disk or stopped a host since, or a disk has failed.
        drop(turn);
        if let Err(why) = settle(dir, Some(&*before))
            && !disks.explain(dir, None, &why, before)?
        {
            return Err(why);
        }
    }
}

/// Restarts a daemon, and waits until the cluster is as well as before. Without OSDs whose disks fail meanwhile, that is less.
///
/// # Errors
/// One line: why it is not, how to go on, and how to go back.
fn restart(
    dir: &ClusterDir,
    daemon: &Daemon,
    before: &mut State,
    old: &OldProgram,
    disks: &mut FailedDisks,
) -> Result<()> {
    conversions::expect(dir, daemon)?;
    Begun::write(dir, daemon, before)?;
    let restarted = service::restart(dir, daemon, START_TIMEOUT).and_then(|()| {
        if !program::is_current(dir, daemon)? {
            bail!("{daemon} still has another program, or has exited");
        }
        settle(dir, Some(&*before)).map(drop)
    });
    if let Err(why) = restarted
        && !disks.explain(dir, Some(daemon), &why, before)?
    {
        bail!("the upgrade stopped at {daemon}: {why:#}; {}", old.way_back(dir, daemon, &conversions::done(dir)));
    }
    Begun::remove(dir);
    Ok(())
}

/// `, about 40 s left`, as soon as something is known.
fn time_left(elapsed: Duration, done: usize, total: usize) -> String {
    let Ok(each) = u32::try_from(done).map(|done| elapsed.checked_div(done)) else { return String::new() };
    let left = |each: Duration| each.as_secs_f64() * (total - done) as f64;
    match each.map(left) {
        None => String::new(),
        Some(left) if left < 90.0 => format!(", about {left:.0} s left"),
        Some(left) => format!(", about {:.0} min left", left / 60.0),
    }
}

/// The restart that has begun, and the state of the cluster before it.
struct Begun {
    daemon: Daemon,
    before: State,
}

impl Begun {
    fn read(dir: &ClusterDir) -> Option<Self> {
        let text = std::fs::read_to_string(dir.state_file("upgrading")).ok()?;
        let (daemon, before) = text.trim().split_once(' ')?;
        let daemon: Daemon = daemon.parse().ok()?;
        // It may have been removed since.
        dir.find(&daemon).ok()?;
        Some(Self { daemon, before: before.parse().ok()? })
    }

    fn write(dir: &ClusterDir, daemon: &Daemon, before: &State) -> Result<()> {
        write_file(&dir.state_file("upgrading"), &format!("{daemon} {before}\n"))
    }

    fn remove(dir: &ClusterDir) {
        let file = dir.state_file("upgrading");
        let _ = std::fs::remove_file(&file).and_then(|()| store::durable::sync_parent(&file));
    }
}

/// Refuses to stop a daemon that the cluster needs.
fn check_unneeded(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let command = match daemon {
        Daemon::Osd(id) => json!({"prefix": "osd ok-to-stop", "ids": [id.to_string()]}),
        // One or two monitors are no quorum without this one. Clients continue while it restarts.
        Daemon::Mon(_) if state::read(dir)?.mons < 3 => return Ok(()),
        Daemon::Mon(id) => json!({"prefix": "mon ok-to-stop", "ids": [id]}),
    };
    match ask(dir, &command) {
        Err(why) => bail!("{daemon} cannot be stopped: {why:#}; --force restarts it nevertheless"),
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_that_of_the_remaining_daemons() {
        assert_eq!(time_left(Duration::from_secs(3), 0, 4), "");
        assert_eq!(time_left(Duration::from_secs(10), 2, 4), ", about 10 s left");
        assert_eq!(time_left(Duration::from_secs(100), 1, 4), ", about 5 min left");
    }

    #[test]
    fn an_upgrade_does_not_wait_for_an_osd_that_was_destroyed_or_removed() {
        let osd = |id: i32, state: &[&str]| json!({"osd": id, "state": state});
        let dump = json!({"osds": [osd(0, &["exists", "up"]), osd(1, &["exists"]), osd(2, &["destroyed", "exists"])]});
        assert_eq!([0, 1, 2, 3].map(|id| is_given_up(&dump, id)), [false, false, true, true]);
        assert!(!is_given_up(&json!(null), 0), "nothing is known");
    }

    #[test]
    fn an_interrupted_upgrade_continues_with_the_same_daemon_and_conditions() {
        let root = std::env::temp_dir().join(format!("spirula-upgrade-{}", std::process::id()));
        let dir = ClusterDir::new(&root).expect("a path");
        dir.make_data(&Daemon::Osd(1)).expect("a temporary folder");
        let before = State { mons: 3, quorum: 3, up: 2, unclean: 7, to_recover: 9 };
        Begun::write(&dir, &Daemon::Osd(1), &before).expect("a temporary folder");
        let begun = Begun::read(&dir).map(|begun| (begun.daemon, begun.before));
        let _ = std::fs::remove_dir_all(&root);
        assert_eq!(begun, Some((Daemon::Osd(1), before)));
    }
}
