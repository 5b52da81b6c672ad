//! `cargo xtask profile`: records what daemons do most, for which release builds are then optimised.
//!
//! `tools/rustc-wrapper` passes the result to the compiler. It only fits the version of Rust that was used here.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::needs::PYTHON;
use crate::run::{output, root, run, run_with, target};

/// The program, the client that `bench_threads.py` needs, and the store's benchmark.
const BUILD: [&str; 8] =
    ["build", "--release", "-pspirula", "-pcli", "-pstore", "--bins", "--example=read_load", "--example=store-bench"];
/// Enough for merges and for look-ups in many runs, which a cluster does not reach within seconds. Many more would outweigh
/// all the rest.
const STORE_OBJECTS: &str = "300000";
/// Clients' reads and writes, images, recovery and scrub. What is not recorded is optimised for size.
const LOADS: [&str; 8] = ["--only", "ours", "--rows", "load,images,recovery,scrub", "--seconds", "5", "--reps", "1"];

pub fn profile() -> Result<bool> {
    let sysroot = PathBuf::from(output("rustc", &["--print", "sysroot"])?.trim());
    let merge = llvm_profdata(&sysroot)?;
    // Named like the compiler's library, where `tools/rustc-wrapper` finds both versions.
    let Some(version) = entries(&sysroot.join("lib"))?.into_iter().find(|file| is_llvm(file)) else {
        bail!("only the Rust project's own builds of the compiler can be used");
    };
    let folder = target().join("profile");
    let counts = folder.join("counts");
    if counts.exists() {
        fs::remove_dir_all(&counts).with_context(|| format!("cannot remove {}", counts.display()))?;
    }
    let (place, into) = (folder.display().to_string(), counts.display().to_string());
    if !run_with("cargo", &BUILD, &[("CARGO_TARGET_DIR", &place), ("SPIRULA_RECORD", &into)])? {
        bail!("the build failed");
    }
    let program = folder.join("release/spirula").display().to_string();
    let bench = |script: &str, options: &[&str]| run(PYTHON, &[&[script, "--spirula", &program], options].concat());
    if !bench("tests/clients/bench_threads.py", &["--reps", "1", "--seconds", "1"])?
        || !bench("tests/clients/bench.py", &LOADS)?
        || !bench("tests/clients/bench_snapshots.py", &["--snapshots", "20", "--size-mib", "16", "--reps", "1"])?
        || !bench("tests/clients/bench_trim.py", &["--objects", "8"])?
    {
        bail!("the benchmark failed");
    }
    record_store(&folder)?;
    let tools = root().join("tools");
    for old in entries(&tools)?.iter().filter(|file| file.extension().is_some_and(|kind| kind == "profdata")) {
        fs::remove_file(old).with_context(|| format!("cannot remove {}", old.display()))?;
    }
    let result = tools.join(version.file_name().expect("a file in a folder")).with_extension("profdata");
    let done =
        run(&merge.display().to_string(), &["merge", "--sparse", "--output", &result.display().to_string(), &into])?;
    // Cargo does not know of the file, and would keep what it has built.
    Ok(done && run("cargo", &["clean", "--release"])?)
}

/// Rust's own, unless `LLVM_PROFDATA` names another build of the same version of LLVM.
fn llvm_profdata(sysroot: &Path) -> Result<PathBuf> {
    let of_rust = entries(&sysroot.join("lib/rustlib"))?.into_iter().map(|host| host.join("bin/llvm-profdata"));
    let named = std::env::var_os("LLVM_PROFDATA").map(PathBuf::from);
    named.into_iter().chain(of_rust).find(|program| program.exists()).context(
        "llvm-profdata is missing; install it with `rustup component add llvm-tools`, or set LLVM_PROFDATA to its path",
    )
}

fn record_store(folder: &Path) -> Result<()> {
    let (program, store) = (folder.join("release/examples/store-bench"), folder.join("store"));
    let has_passed = run(&program.display().to_string(), &[&store.display().to_string(), STORE_OBJECTS, "256"])?;
    fs::remove_dir_all(&store).with_context(|| format!("cannot remove {}", store.display()))?;
    ensure!(has_passed, "the store's benchmark failed");
    Ok(())
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let read = || fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<PathBuf>>>();
    read().with_context(|| format!("cannot read {}", folder.display()))
}

/// For example `libLLVM-23-rust-1.100.1-stable.so`.
fn is_llvm(file: &Path) -> bool {
    file.file_name().is_some_and(|name| {
        let name = name.to_string_lossy();
        name.starts_with("libLLVM-") && name.ends_with(".so")
    })
}
