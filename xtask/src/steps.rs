//! Checks, fixes and benchmarks.

use anyhow::{Result, bail};

use crate::needs::{self, PYTHON};
use crate::run::{Tally, built, run};
use crate::test::PROFILE;
use crate::{boundaries, features, manual};

/// Runs all checks that neither change files nor run tests.
pub fn check() -> Result<bool> {
    let tally = Tally::default();
    check_into(&tally)?;
    Ok(tally.finish())
}

/// As [`check`], as a part of a longer series of steps.
pub fn check_into(tally: &Tally) -> Result<()> {
    tally.step("format", || run("cargo", &["fmt", "--all", "--check"]));
    tally.step("boundaries", boundaries::check);
    tally.step("features", features::check);
    tally.step("names in the manual", manual::check);
    match needs::ruff()? {
        Some(ruff) => tally.step("lints of Python", || run(&ruff, &["check", "--quiet", "."])),
        None => tally.skip("lints of Python", "ruff cannot be installed here"),
    };
    tally.step("lints", || {
        let what = ["clippy", "--profile", PROFILE, "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
        run("cargo", &what)
    });
    tally.step("docs", || run("cargo", &["doc", "--profile", PROFILE, "--workspace", "--no-deps", "--quiet"]));
    Ok(())
}

/// Applies formatting and lints that can be fixed automatically.
pub fn fix() -> Result<bool> {
    let what = ["clippy", "--profile", PROFILE, "--workspace", "--all-targets", "--fix", "--allow-dirty", "--quiet"];
    Ok(run("cargo", &what)?
        && run("cargo", &["fmt", "--all"])?
        && needs::ruff()?.map_or(Ok(true), |ruff| run(&ruff, &["check", "--quiet", "--fix", "."]))?)
}

/// Compares the performance of real Ceph and Spirula.
pub fn bench(args: &[&str]) -> Result<bool> {
    if !run("cargo", &["build", "--release"])? {
        bail!("the build failed");
    }
    let spirula = built("release", "spirula");
    let bench = ["tests/clients/bench.py", "--spirula", &spirula, "--write", "docs/PERFORMANCE.md"];
    run(PYTHON, &[&bench, args].concat())
}

/// Runs heavy workloads on Spirula and on real Ceph.
pub fn load(args: &[&str]) -> Result<bool> {
    if !run("cargo", &["build", "--release", "--bins", "--examples", "-p", "spirula", "-p", "tornfs"])? {
        bail!("the build failed");
    }
    let spirula = built("release", "spirula");
    run(PYTHON, &[&["tests/clients/load.py", "--spirula", &spirula, "--beside-ceph"], args].concat())
}
