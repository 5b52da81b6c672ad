//! Runs random scenarios: `sweep [--seeds N] [--seconds N] [--from S] [--seed S] [--trace LINES] [--jobs N] [--mons 1]
//! [--wide 1] [--long 1] [--sick 1] [--full 1] [--salvage 1] [--explain 1] [--bug NAME]`.
//!
//! With `--seconds`, new scenarios start until that time is over or `--seeds` is reached; with `--mons 1` the scenarios
//! are those about monitors; with `--wide 1` clusters have many OSDs and PGs; with `--long 1` there are more faults, and maintenance;
//! `--sick 1` adds a disk that damages objects, `--full 1` disks that fill up; with `--salvage 1` all copies have bad
//! blocks; with `--explain 1` what `explain` calls safe is carried out.
//!
//! Without a first seed it is chosen by the clock: each sweep looks somewhere else, and says where. A seed
//! that breaks a rule is run again with its trace, of which the last lines are printed. With a bug that is
//! put back ([`pg::injected_bugs`], [`shell::injected_bugs`]) some seeds should fail.

#![allow(clippy::disallowed_methods, reason = "a program of its own")]

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sim::{Trace, bad_blocks, explain, mon_scenario, scenario};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Args {
    seeds: u64,
    /// No seed begins later.
    limit: Duration,
    from: Option<u64>,
    /// Lines of the trace of a seed that fails.
    trace: usize,
    jobs: usize,
    kind: Kind,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Usual,
    Mons,
    Wide,
    Long,
    Sick,
    Full,
    Salvage,
    /// What is called safe is carried out.
    Explain,
}

const KINDS: &[(&str, Kind)] = &[
    ("--mons", Kind::Mons),
    ("--wide", Kind::Wide),
    ("--long", Kind::Long),
    ("--sick", Kind::Sick),
    ("--full", Kind::Full),
    ("--salvage", Kind::Salvage),
    ("--explain", Kind::Explain),
];

impl Args {
    /// The command that runs a seed of this sweep again.
    fn again(&self, seed: u64) -> String {
        let flag = KINDS.iter().find(|(_, kind)| *kind == self.kind);
        let scenarios = flag.map_or(String::new(), |(flag, _)| format!(" {flag} 1"));
        format!("cargo xtask sim --seed {seed}{scenarios} [--trace LINES]")
    }
}

#[derive(Clone, Copy)]
enum Bug {
    OfPgs(pg::injected_bugs::Bug),
    OfShells(shell::injected_bugs::Bug),
}

impl Bug {
    fn named(name: &str) -> Option<Self> {
        let of_pgs = || pg::injected_bugs::Bug::ALL.iter().find(|(n, _)| *n == name).map(|(_, bug)| Self::OfPgs(*bug));
        let of_shells = shell::injected_bugs::Bug::ALL.iter().find(|(n, _)| *n == name);
        of_shells.map(|(_, bug)| Self::OfShells(*bug)).or_else(of_pgs)
    }

    /// All daemons of this thread have it from now on.
    fn inject(self) {
        match self {
            Self::OfPgs(bug) => pg::injected_bugs::inject(Some(bug)),
            Self::OfShells(bug) => shell::injected_bugs::inject(Some(bug)),
        }
    }
}

const USAGE: &str = "usage: sweep [--seeds N] [--seconds N] [--from S] [--seed S] [--trace LINES] [--jobs N] \
                     [--mons 1] [--wide 1] [--long 1] [--sick 1] [--full 1] [--salvage 1] [--explain 1] [--bug NAME]";

fn args(mut rest: impl Iterator<Item = String>) -> Option<Args> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let limit = Duration::MAX;
    let mut args = Args { seeds: 300, limit, from: None, trace: 40, jobs: cores, kind: Kind::Usual, bug: None };
    let mut seeds = None;
    while let Some(flag) = rest.next() {
        let value = rest.next()?;
        if flag == "--bug" {
            args.bug = Some(Bug::named(&value)?);
            continue;
        }
        let value: u64 = value.parse().ok()?;
        match flag.as_str() {
            "--seeds" => seeds = Some(value),
            "--seconds" => (args.seeds, args.limit) = (u64::MAX, Duration::from_secs(value)),
            "--from" => args.from = Some(value),
            "--seed" => (args.seeds, args.from) = (1, Some(value)),
            "--trace" => args.trace = value as usize,
            "--jobs" => args.jobs = (value as usize).max(1),
            _ => {
                let (_, kind) = KINDS.iter().find(|(name, _)| *name == flag)?;
                args.kind = if value > 0 { *kind } else { args.kind };
            }
        }
    }
    Some(Args { seeds: seeds.unwrap_or(args.seeds), ..args })
}

thread_local! {
    /// What the last panic of this thread said, and where.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

fn main() -> ExitCode {
    let Some(args) = args(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let by_clock = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |t| t.as_nanos() as u64 >> 10);
    let first = args.from.unwrap_or_else(by_clock);
    match args.seeds {
        u64::MAX => println!("seeds from {first} on, for {} s", args.limit.as_secs()),
        n => println!("seeds {first} to {}", first.saturating_add(n).saturating_sub(1)),
    }
    // The message is printed with the seed.
    std::panic::set_hook(Box::new(|info| PANIC.with_borrow_mut(|text| *text = info.to_string())));
    let (next, done) = (AtomicU64::new(0), AtomicU64::new(0));
    let failed = Mutex::new(Vec::new());
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..args.jobs {
            scope.spawn(|| {
                args.bug.into_iter().for_each(Bug::inject);
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= args.seeds || began.elapsed() > args.limit {
                        return;
                    }
                    if !one(first.wrapping_add(n), &args) {
                        failed.lock().unwrap_or_else(|e| e.into_inner()).push(first.wrapping_add(n));
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap_or_else(|e| e.into_inner());
    let took = began.elapsed().as_secs_f64();
    println!("{} of {} seeds failed in {took:.0} s: {failed:?}", failed.len(), done.into_inner());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Carries out what is called safe in a seed; gives whether nothing was lost by it.
fn explained(seed: u64) -> bool {
    match catch_unwind(|| explain::run(seed, 4, 4)) {
        Ok(s) => println!(
            "seed {seed}: {} safe commands carried out, {} not called safe; {:?}",
            s.tried.len(),
            s.refused,
            s.causes
        ),
        Err(_) => println!("seed {seed}: FAILED: {}", PANIC.with_borrow(String::clone)),
    }
    PANIC.with_borrow_mut(|text| std::mem::take(text).is_empty())
}

/// Runs a seed; gives whether it broke no rule.
fn one(seed: u64, args: &Args) -> bool {
    let start = Instant::now();
    let run = match args.kind {
        Kind::Usual => scenario::run_traced,
        Kind::Mons => mon_scenario::run,
        Kind::Wide => scenario::run_wide,
        Kind::Long => scenario::run_long,
        Kind::Sick => scenario::run_sick,
        Kind::Full => scenario::run_full,
        Kind::Salvage => bad_blocks::run,
        Kind::Explain => return explained(seed),
    };
    let lines = args.trace;
    let play = |trace: Trace, show: &mut dyn FnMut(&Trace)| run(seed, trace, show);
    match catch_unwind(AssertUnwindSafe(|| play(Trace::default(), &mut |_| {}))) {
        Ok(s) => {
            println!(
                "seed {seed}: {} acked, {} failed, {} unknown, {} reads in {:.0} s of theirs, {:.2} s of ours",
                s.counts.acked,
                s.counts.failed,
                s.counts.unknown,
                s.counts.reads,
                s.took.as_secs_f64(),
                start.elapsed().as_secs_f64()
            );
            true
        }
        Err(_) => {
            let mut text = format!("seed {seed}: FAILED: {}\n", PANIC.with_borrow(String::clone));
            if lines > 0 {
                let mut show = |trace: &Trace| trace.lines().for_each(|line| text += &format!("  {line}\n"));
                let again = AssertUnwindSafe(|| play(Trace::keeping(lines), &mut show));
                let _ = catch_unwind(again);
            }
            println!("{text}again: {}", args.again(seed));
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_can_be_limited_by_both_time_and_seeds() {
        let args = args("--seeds 7 --seconds 3".split_whitespace().map(str::to_owned)).expect("valid options");
        assert_eq!((args.seeds, args.limit), (7, Duration::from_secs(3)));
    }

    #[test]
    fn a_seed_is_run_again_with_the_same_scenarios() {
        for kind in ["", " --mons 1", " --wide 1", " --long 1", " --sick 1", " --full 1"] {
            let args = args(kind.split_whitespace().map(str::to_owned)).expect("valid options");
            assert_eq!(args.again(7), format!("cargo xtask sim --seed 7{kind} [--trace LINES]"));
        }
    }
}
