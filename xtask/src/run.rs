//! Runs programs, and reports the results of a series of steps.
//!
//! Steps may run in parallel, each in its own thread. The output of their programs is written to a file, and shown only
//! if the step fails.

use std::cell::RefCell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};

/// How many lines of a failed step's output are shown.
const LINES_SHOWN: usize = 400;
/// How many of the slowest steps and tests are listed.
const SLOWEST: usize = 8;

thread_local! {
    /// The file for the output of this thread's programs while it runs a step.
    static LOG: RefCell<Option<File>> = const { RefCell::new(None) };
    /// Whether this thread's programs run at low priority.
    static IN_BACKGROUND: RefCell<bool> = const { RefCell::new(false) };
}

/// The workspace's root.
pub fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("xtask lies in the workspace").to_owned()
}

/// Cargo's target folder.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// The path of a program built with this profile.
pub fn built(profile: &str, program: &str) -> String {
    target().join(profile).join(program).display().to_string()
}

/// Runs this thread's programs at low priority from now on, so that they do not disturb time-sensitive tests.
pub fn in_background() {
    IN_BACKGROUND.set(true);
}

/// Runs a program in the workspace's root; returns whether it succeeded.
pub fn run(program: &str, args: &[&str]) -> Result<bool> {
    run_with(program, args, &[])
}

/// As [`run`], with additional environment variables.
pub fn run_with(program: &str, args: &[&str], vars: &[(&str, &str)]) -> Result<bool> {
    let mut command = match IN_BACKGROUND.with_borrow(|yes| *yes) {
        true => {
            let mut nice = Command::new("nice");
            nice.args(["-n", "15", program]);
            nice
        }
        false => Command::new(program),
    };
    command.args(args).envs(vars.iter().copied()).current_dir(root());
    // Cargo sets these for this program. Dependencies whose build scripts watch them would be compiled again each time that
    // somebody changes between `cargo xtask` and `cargo build`.
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_set_by_cargo(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    LOG.with_borrow(|log| -> Result<()> {
        match log {
            Some(log) => {
                use std::io::Write;
                writeln!(&*log, "+ {program} {}", args.join(" "))?;
                command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
            }
            None => println!("+ {program} {}", args.join(" ")),
        }
        Ok(())
    })?;
    Ok(command.status().with_context(|| format!("cannot run {program}"))?.success())
}

fn is_set_by_cargo(name: &str) -> bool {
    name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
}

/// Runs a program without output; returns whether it succeeded.
pub fn quiet(program: &str, args: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(args).current_dir(root()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|s| s.success())
}

/// Runs a program and returns its output.
pub fn output(program: &str, args: &[&str]) -> Result<String> {
    let out = Command::new(program)
        .args(args)
        .current_dir(root())
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// The results of a series of steps.
#[derive(Debug, Default)]
pub struct Tally(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    passed: u32,
    failed: Vec<String>,
    skipped: u32,
    /// Duration in seconds, and name.
    steps: Vec<(f64, String)>,
    tests: Vec<(f64, String)>,
}

impl Tally {
    fn counts(&self) -> std::sync::MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs one step and records its result; returns whether it succeeded.
    pub fn step(&self, name: &str, work: impl FnOnce() -> Result<bool>) -> bool {
        let path = target().join("xtask").join(format!("{}.log", name.replace([' ', ','], "-")));
        println!("== {name}");
        let started = Instant::now();
        let result = open_log(&path).and_then(|log| {
            LOG.set(Some(log));
            let result = work();
            LOG.set(None);
            result
        });
        let took = started.elapsed().as_secs_f64();
        let said = std::fs::read_to_string(&path).unwrap_or_default();
        let good = matches!(result, Ok(true));
        let mut counts = self.counts();
        if good {
            counts.passed += 1;
            println!("== {name}: ok, {took:.1} s");
            for (test, why) in repeated_tests(&said) {
                println!("   only at the second attempt: {test}: {why:.300}");
            }
        } else {
            counts.failed.push(name.to_owned());
            let lines: Vec<&str> = said.lines().collect();
            println!("{}", lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"));
            let why = result.err().map_or(String::new(), |e| format!(": {e:#}"));
            println!("== {name}: FAILED, {took:.1} s{why}; complete output: {}", path.display());
        }
        counts.steps.push((took, name.to_owned()));
        counts.tests.extend(said.lines().filter_map(test_time));
        good
    }

    /// Reports why a step is skipped; returns true, since nothing failed.
    pub fn skip(&self, name: &str, why: &str) -> bool {
        println!("== {name}: skipped: {why}");
        self.counts().skipped += 1;
        true
    }

    /// Prints the slowest steps and the totals; returns whether nothing failed.
    pub fn finish(self) -> bool {
        let counts = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        for (what, mut times) in [("steps", counts.steps), ("tests", counts.tests)] {
            times.sort_by(|a, b| b.0.total_cmp(&a.0));
            let shown: Vec<String> =
                times.iter().take(SLOWEST).map(|(secs, name)| format!("  {secs:>6.1} s  {name}")).collect();
            if !shown.is_empty() {
                println!("slowest {what}:\n{}", shown.join("\n"));
            }
        }
        for name in &counts.failed {
            println!("failed: {name}");
        }
        println!("{} passed, {} failed, {} skipped", counts.passed, counts.failed.len(), counts.skipped);
        counts.failed.is_empty()
    }
}

fn open_log(path: &Path) -> Result<File> {
    std::fs::create_dir_all(path.parent().expect("a folder below the target folder"))?;
    File::create(path).with_context(|| format!("cannot write {}", path.display()))
}

/// The time and the name of a test, from a line of nextest's (`PASS [   0.012s] crate test`) or of `tests/clients/run.py`
/// (`passed    1.2 s  module.test`).
fn test_time(line: &str) -> Option<(f64, String)> {
    let line = line.trim_start();
    let (secs, name) = match line.strip_prefix("passed ") {
        Some(rest) => rest.split_once(" s  ")?,
        None => line.strip_prefix("PASS [")?.split_once("s]")?,
    };
    Some((secs.trim().parse().ok()?, name.trim().to_owned()))
}

/// The tests that `tests/clients/run.py` reports as failed (`failed    1.2 s  module.test`), and then runs again: each name,
/// and the last of the indented lines that say why.
fn repeated_tests(said: &str) -> impl Iterator<Item = (&str, &str)> {
    said.split("\nfailed ").skip(1).filter_map(|report| {
        let mut lines = report.lines();
        let name = lines.next()?.split_once(" s  ")?.1;
        Some((name, lines.map_while(|line| line.strip_prefix("    ")).last().unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_repeated_test_is_named_with_its_first_error() {
        let said = "+ run.py\nfailed   1.2 s  a.b\n    Traceback\n    \n    AssertionError: x\npassed   1.0 s  a.b\n";
        assert_eq!(super::repeated_tests(said).collect::<Vec<_>>(), [("a.b", "AssertionError: x")]);
    }
}
