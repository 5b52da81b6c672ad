//! Installs what the tests need besides a Rust toolchain.

use std::process::Command;

use anyhow::Result;

use crate::run::{quiet, run, run_with, target};

/// Debian's Python. Another one on PATH may not find the modules of Debian's packages.
pub const PYTHON: &str = "/usr/bin/python3";

/// Debian packages, each with a shell command that succeeds if it is installed.
const PACKAGES: &[(&str, &str)] = &[
    ("ceph-common", "command -v ceph && command -v rados"),
    ("python3-rados", "/usr/bin/python3 -c 'import rados'"),
    // For `crushtool`, with which our CRUSH maps are compared.
    ("ceph-base", "command -v crushtool"),
];

/// For the dashboard's test in a browser, which is skipped without them.
const BROWSER: &[(&str, &str)] = &[("chromium", "command -v chromium")];

/// For the power failures on real file systems, which are skipped without them.
const FILE_SYSTEMS: &[(&str, &str)] =
    &[("e2fsprogs", "command -v mkfs.ext4"), ("xfsprogs", "command -v mkfs.xfs"), ("btrfs-progs", "command -v btrfs")];

/// The versions are fixed, so that a new one does not fail unrelated changes.
const RUFF: &str = "ruff==0.17.9";
/// Drives the browser, and brings its own Node.
const PLAYWRIGHT: &str = "playwright==1.66.1";

fn missing(packages: &[(&'static str, &str)]) -> Vec<&'static str> {
    packages.iter().filter(|(_, probe)| !quiet("sh", &["-c", probe])).map(|(name, _)| *name).collect()
}

/// Installs what is missing, if permitted; returns whether everything that most tests need is there.
pub fn install() -> Result<bool> {
    let wanted = [missing(PACKAGES), missing(BROWSER), missing(FILE_SYSTEMS)];
    if wanted.iter().any(|packages| !packages.is_empty()) {
        // Without root, this and the rest fail at once.
        run("apt-get", &["update", "-q"])?;
    }
    // One after the other: if a package does not exist, none of the same call is installed.
    for packages in wanted.iter().filter(|packages| !packages.is_empty()) {
        let install = [&["install", "-y", "-q", "--no-install-recommends"], &packages[..]].concat();
        run_with("apt-get", &install, &[("DEBIAN_FRONTEND", "noninteractive")])?;
    }
    let playwright = folder("playwright");
    if !quiet("test", &["-e", &format!("{playwright}/playwright/driver/node")]) {
        pip(&playwright, PLAYWRIGHT)?;
    }
    let missing = missing(PACKAGES);
    if !missing.is_empty() {
        println!("cannot be installed here: {}", missing.join(", "));
    }
    Ok(missing.is_empty())
}

/// Where a package from PyPI is installed.
fn folder(name: &str) -> String {
    target().join("xtask").join(name).display().to_string()
}

fn pip(folder: &str, package: &str) -> Result<bool> {
    run("python3", &["-m", "pip", "install", "--quiet", "--no-deps", "--target", folder, package])
}

/// `ruff`, from PATH, or installed from PyPI into the target folder if possible.
pub fn ruff() -> Result<Option<String>> {
    if quiet("ruff", &["--version"]) {
        return Ok(Some("ruff".to_owned()));
    }
    let folder = folder("ruff");
    let program = format!("{folder}/bin/ruff");
    let works = || Command::new(&program).arg("--version").output().is_ok_and(|out| out.status.success());
    if !works() {
        pip(&folder, RUFF)?;
    }
    Ok(works().then_some(program))
}
