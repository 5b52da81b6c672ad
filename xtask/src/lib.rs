//! Development tasks. `cargo xtask` without arguments lists them.

#![allow(clippy::disallowed_methods, reason = "it measures how long the steps take")]

mod boundaries;
mod features;
mod manual;
mod needs;
mod package;
mod profile;
mod run;
mod steps;
mod test;

use std::process::ExitCode;

use anyhow::Result;

const USAGE: &str = "\
cargo xtask TASK

    test        run all tests: units, simulations, Debian's unmodified clients, crashes, power failures, fuzzing
    soak        run what `test` had no time for, open-ended tests for longer, and `check`
    check       check formatting, lints, boundaries between crates, and docs, without running anything
    verify      check, then test
    fix         apply formatting and simple lints
    install     install the Debian packages that the tests need
    package     build a Debian package and an archive, into target/package: --profile PROFILE
    profile     record what daemons do most, for which release builds are optimised
    bench       compare the performance of real Ceph and Spirula
    load        test many clients, paused replicas and slow disks, and compare with real Ceph: --only WORD, --seconds N
    sim         run simulated clusters: --seeds N [--from S], or one again: --seed S [--trace LINES]
    crash N     run N rounds of kill -9 during a workload (takes long)
    powercut N  run N rounds of power failures, which lose and tear unsynced writes (takes long; needs root)
    fuzz N      fuzz all decoders and daemons for N seconds: --seed N, --only WORD
";

pub fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let rounds = ["--rounds", args.get(1).copied().unwrap_or("20")];
    let result: Result<bool> = match args.first().copied() {
        Some("test") => test::test(),
        Some("soak") => test::soak(),
        Some("check") => steps::check(),
        Some("verify") => steps::check().and_then(|good| Ok(test::test()? && good)),
        Some("fix") => steps::fix(),
        Some("install") => needs::install(),
        Some("package") => package::package(&args[1..]),
        Some("profile") => profile::profile(),
        Some("bench") => steps::bench(&args[1..]),
        Some("load") => steps::load(&args[1..]),
        Some("sim") => test::sim(&args[1..]),
        Some("crash") => test::build().and_then(|built| Ok(built && test::crash(&rounds)?)),
        Some("powercut") => test::build().and_then(|built| Ok(built && test::power_cuts(&rounds)?)),
        Some("fuzz") if args.len() > 1 => test::fuzz(&args[1..]),
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("xtask: {e:#}");
            ExitCode::FAILURE
        }
    }
}
