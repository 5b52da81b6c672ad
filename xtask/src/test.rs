//! `cargo xtask test` runs every kind of test within a fixed time, `cargo xtask soak` the same for longer.
//!
//! Open-ended tests get a share of the time instead of a number of runs, so that the total does not grow with the
//! number of tests. Tests that only compute run at low priority beside those that wait for answers.

use std::path::PathBuf;

use anyhow::Result;

use crate::needs::{self, PYTHON};
use crate::package::build_static;
use crate::run::{Tally, built, in_background, output, quiet, root, run, run_with, target};
use crate::steps::check_into;

/// The profile for daily work and for all tests.
pub const PROFILE: &str = "sweep";

/// Seconds for each kind of open-ended test.
#[derive(Clone, Copy)]
struct Shares {
    crashes: u32,
    /// For each of these kinds of disk.
    power_cuts: u32,
    disks: &'static [&'static [&'static str]],
    /// For each kind of scenario, and the first seed.
    seeds: u32,
    from: u32,
    long_scenarios: &'static [Scenario],
    fuzz: u32,
}

/// For how long `test` starts client tests, beside the unit tests. `soak` runs all the others.
const CLIENT_SECONDS: &str = "300";

/// Stores bypass the page cache.
const DIRECT: &[&str] = &[];
/// With direct I/O, without it, on raw devices, and with syncs that do nothing, where the test must notice the losses.
const DISKS: &[&[&str]] = &[DIRECT, &["--no-direct"], &["--disks"], &["--lie"]];

/// A name, the simulator's flag, and the most seeds to run. Without that limit, a faster machine would reach seeds that the
/// author of a change has never run.
type Scenario = (&'static str, &'static str, u32);

const SCENARIOS: &[Scenario] = &[("seeds", "", 100), ("seeds: monitors", "--mons", 100), ("seeds: wide", "--wide", 12)];
/// A seed takes up to a minute. The unit tests have a few.
const LONG_SCENARIOS: &[Scenario] = &[
    ("seeds: long", "--long", 12),
    ("seeds: sick disk", "--sick", 12),
    ("seeds: full disks", "--full", 12),
    ("seeds: salvage", "--salvage", 100),
    ("seeds: explain", "--explain", 6),
];

const TEST: Shares =
    Shares { crashes: 15, power_cuts: 8, disks: &[DIRECT], seeds: 5, from: 1, long_scenarios: &[], fuzz: 8 };
const SOAK: Shares = Shares {
    crashes: 60,
    power_cuts: 15,
    disks: DISKS,
    seeds: 57,
    from: 1000,
    long_scenarios: LONG_SCENARIOS,
    fuzz: 100,
};

const NOT_INSTALLED: &str = "ceph-common, ceph-base and python3-rados cannot be installed here";

/// Runs every kind of test.
pub fn test() -> Result<bool> {
    let tally = Tally::default();
    std::thread::scope(|scope| {
        let tally = &tally;
        let installing = scope.spawn(|| installed(tally));
        let built = tally.step("build", build);
        let installed = installing.join().unwrap_or(false);
        if !built {
            return;
        }
        scope.spawn(move || {
            if !installed {
                tally.skip("clients, crashes, power cuts", NOT_INSTALLED);
                return;
            }
            tally.step("clients", || clients(&["--seconds", CLIENT_SECONDS, "--left", &left()]));
            crashes(tally, TEST);
        });
        in_background();
        if tally.step("build of the units", || units(&["--no-run"])) {
            tally.step("units and simulations", || units(&["--no-fail-fast"]));
        }
        computes(tally, TEST);
    });
    Ok(tally.finish())
}

/// Runs what `test` had no time for, more of the open-ended tests, and the checks.
pub fn soak() -> Result<bool> {
    let tally = Tally::default();
    let installed = installed(&tally);
    if !tally.step("build", build) {
        return Ok(tally.finish());
    }
    std::thread::scope(|scope| {
        scope.spawn(|| match installed {
            true => soak_with_clients(&tally),
            false => _ = tally.skip("clients, crashes, power cuts, conformance", NOT_INSTALLED),
        });
        in_background();
        computes(&tally, SOAK);
        // The last tests with clients mostly wait, which leaves the cores to the compiler.
        check_into(&tally)
    })?;
    Ok(tally.finish())
}

fn soak_with_clients(tally: &Tally) {
    // Both replace the program in cargo's folder.
    installable(tally);
    tally.step("static program", static_program);
    if !tally.step("build again", build) {
        return;
    }
    let rest = std::fs::read_to_string(left()).unwrap_or_default();
    if !rest.is_empty() {
        tally.step("clients", || clients(&["--only", &rest]));
    }
    std::thread::scope(|scope| {
        scope.spawn(|| {
            conforms(tally, "drills", &["--suites", ""]);
            opens_released(tally);
        });
        crashes(tally, SOAK);
        file_systems(tally);
        conforms(tally, "conformance", &["--drills", ""]);
    });
}

/// Installs the program with cargo from a URL, and does with it what the README says.
fn installable(tally: &Tally) {
    if output("git", &["rev-parse", "--is-shallow-repository"]).is_ok_and(|answer| answer.trim() == "true") {
        tally.skip("cargo install", "cargo cannot clone a shallow clone");
        return;
    }
    tally.step("cargo install", || {
        let (url, folder) = (format!("file://{}", root().display()), target().join("xtask").join("installed"));
        let (into, cache) = (folder.display().to_string(), target().display().to_string());
        let install =
            ["install", "--locked", "--force", "--profile", PROFILE, "--root", &into, "--git", &url, "spirula"];
        // Cargo ignores `.cargo/config.toml` here. With the same settings, it finds what is compiled already.
        let wrapper = root().join("tools/rustc-wrapper").display().to_string();
        let flags = "-Cllvm-args=-import-instr-limit=10";
        let same = [("CARGO_TARGET_DIR", &*cache), ("RUSTC_WRAPPER", &wrapper), ("CARGO_BUILD_RUSTFLAGS", flags)];
        Ok(run_with("cargo", &install, &same)? && clients_of(&format!("{into}/bin/spirula"), &["--only", "first_use"])?)
    });
}

/// Tests the packages with the program that users get, which is static.
fn static_program() -> Result<bool> {
    Ok(build_static(PROFILE)? && clients_of(&built(PROFILE, "spirula"), &["--only", "package."])?)
}

/// Installs what is missing, if permitted; returns whether everything is there.
fn installed(tally: &Tally) -> bool {
    let mut there = false;
    tally.step("install", || {
        there = needs::install()?;
        Ok(true)
    });
    there
}

/// The file with the names of client tests that `test` had no time for.
fn left() -> String {
    target().join("xtask").join("clients.left").display().to_string()
}

/// Runs tests that kill daemons, or simulate power failures of their disks.
fn crashes(tally: &Tally, shares: Shares) {
    tally.step("crashes", || crash(&["--time", &shares.crashes.to_string()]));
    match fuse() {
        true => tally.step("power cuts", || power_cuts_of(shares.disks, &["--time", &shares.power_cuts.to_string()])),
        false => tally.skip("power cuts", "they need /dev/fuse and root"),
    };
}

/// Cuts the power below ext4, XFS and Btrfs. The script's other scenarios take minutes.
fn file_systems(tally: &Tally) {
    let (spirula, only) = (built(PROFILE, "spirula"), ["--only", "new_cluster", "moved_cluster", "exports"]);
    let args = [&["tests/clients/file_systems.py", "--spirula", &spirula][..], &only].concat();
    match fuse() && quiet("sh", &["-c", "test -w \"$(losetup --find)\""]) {
        true => tally.step("file systems", || run(PYTHON, &args)),
        false => tally.skip("file systems", "they need /dev/fuse, loop devices and root"),
    };
}

/// Compares the output of commands with recordings from real Ceph.
fn conforms(tally: &Tally, step: &str, args: &[&str]) {
    match lab() {
        Some(lab) => tally.step(step, || conformance(&lab, args)),
        None => tally.skip(step, "the lab is not beside this checkout"),
    };
}

/// Starts the clusters that earlier releases have left, also with power failures while their stores are converted.
fn opens_released(tally: &Tally) {
    match lab().map(|lab| lab.join("../released")).filter(|folder| folder.exists()) {
        Some(folder) => tally.step("released clusters", || {
            let (folder, spirula) = (folder.display().to_string(), built(PROFILE, "spirula"));
            let cuts: &[&str] = if fuse() { &["--power-cuts", "30"] } else { &[] };
            run(PYTHON, &[&["tests/clients/released.py", &folder, "--spirula", &spirula], cuts].concat())
        }),
        None => tally.skip("released clusters", "they are not beside this checkout"),
    };
}

/// Runs simulations and fuzzing, without cargo, which would wait for other builds.
fn computes(tally: &Tally, shares: Shares) {
    let [sweep, fuzz] = ["examples/sweep", "examples/spirula-fuzz"].map(|program| built(PROFILE, program));
    let (seconds, from) = (shares.seeds.to_string(), shares.from.to_string());
    for (name, kind, seeds) in SCENARIOS.iter().chain(shares.long_scenarios) {
        let kind: &[&str] = if kind.is_empty() { &[] } else { &[*kind, "1"] };
        let limits = ["--seconds", &seconds, "--seeds", &seeds.to_string(), "--from", &from];
        tally.step(name, || run(&sweep, &[&limits, kind].concat()));
    }
    tally.step("fuzzing", || run(&fuzz, &[&shares.fuzz.to_string()]));
}

/// Builds the product and the test programs.
pub fn build() -> Result<bool> {
    let packages = ["-p", "spirula", "-p", "tornfs", "-p", "sim", "-p", "fuzz"];
    run("cargo", &[&["build", "--profile", PROFILE, "--bins", "--examples"], &packages[..]].concat())
}

fn units(more: &[&str]) -> Result<bool> {
    let args: &[&str] = match quiet("cargo", &["nextest", "--version"]) {
        true => &["nextest", "run", "--cargo-profile", PROFILE],
        false => &["test", "--profile", PROFILE],
    };
    // Without the examples, which have no tests.
    run("cargo", &[args, &["--workspace", "--lib", "--bins", "--tests"], more].concat())
}

/// Runs the tests with unmodified Ceph clients.
fn clients(args: &[&str]) -> Result<bool> {
    clients_of(&built(PROFILE, "spirula"), args)
}

fn clients_of(program: &str, args: &[&str]) -> Result<bool> {
    run(PYTHON, &[&["tests/clients/run.py", "--spirula", program], args].concat())
}

/// The folder with conformance tests, if there is one next to this checkout.
fn lab() -> Option<PathBuf> {
    let lab = std::env::var_os("SPIRULA_LAB").map_or_else(|| root().join("../shared/lab"), PathBuf::from);
    lab.join("conformance").exists().then_some(lab)
}

fn conformance(lab: &std::path::Path, args: &[&str]) -> Result<bool> {
    let (lab, spirula) = (lab.display().to_string(), built(PROFILE, "spirula"));
    run(PYTHON, &[&["tests/clients/conformance.py", "--lab", &lab, "--spirula", &spirula], args].concat())
}

/// Runs random scenarios in the simulator.
pub fn sim(args: &[&str]) -> Result<bool> {
    let run_it = ["run", "--profile", PROFILE, "--quiet", "--package", "sim", "--example", "sweep", "--"];
    run("cargo", &[&run_it, args].concat())
}

/// Fuzzes every decoder and every daemon.
pub fn fuzz(args: &[&str]) -> Result<bool> {
    run(
        "cargo",
        &[&["run", "--profile", PROFILE, "--quiet", "--package", "fuzz", "--example", "spirula-fuzz", "--"], args]
            .concat(),
    )
}

/// Kills daemons during a workload.
pub fn crash(args: &[&str]) -> Result<bool> {
    run(PYTHON, &[&["tests/clients/crash.py", "--spirula", &built(PROFILE, "spirula")], args].concat())
}

/// As [`crash`], with stores on a file system that loses unsynced writes, for each kind of disk.
pub fn power_cuts(args: &[&str]) -> Result<bool> {
    power_cuts_of(DISKS, args)
}

fn power_cuts_of(disks: &[&[&str]], args: &[&str]) -> Result<bool> {
    for disk in disks {
        if !crash(&[&["--tornfs"], *disk, args].concat())? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether FUSE file systems can be mounted here.
fn fuse() -> bool {
    std::fs::File::options().read(true).write(true).open("/dev/fuse").is_ok()
        && quiet("sh", &["-c", "test $(id -u) = 0"])
}
