//! The only binary: `spirula` manages clusters and runs their daemons. Called as `ceph`, `rados` or `rbd`, it behaves
//! like those.

#![allow(clippy::disallowed_methods, reason = "the program has clocks and threads")]

#[macro_use]
mod wrapper;

mod crash;
mod daemon;
mod dashboard;
mod fatal_signal;
mod host_names;
mod images;
mod machine;
mod mon_tools;
mod mounts;
mod net_test;
mod notify;
mod store_tools;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use cli::Programs;
use cli::args::{Cli, Command, MonCommand, StoreCommand};
use cli::dir::{ClusterDir, Daemon};

#[global_allocator]
static ALLOCATOR: runtime::Allocator = runtime::Allocator;

struct Binary;

impl Programs for Binary {
    fn run_daemon(&self, dir: &ClusterDir, daemon: &Daemon) -> anyhow::Result<i32> {
        daemon::run(dir, daemon)
    }

    fn mon(&self, command: &MonCommand) -> anyhow::Result<i32> {
        mon_tools::run(command)
    }

    fn store(&self, command: &StoreCommand) -> anyhow::Result<i32> {
        store_tools::run(command)
    }

    fn ceph(&self, args: &[String]) -> anyhow::Result<i32> {
        cli::tools::ceph::run(args)
    }

    fn rados(&self, args: &[String]) -> anyhow::Result<i32> {
        cli::tools::rados::run(args)
    }

    fn rbd(&self, args: &[String]) -> anyhow::Result<i32> {
        Ok(cli::tools::rbd::run(args))
    }
}

fn main() -> ExitCode {
    host_names::use_own_modules();
    types::version::set_build(env!("CARGO_PKG_VERSION"), env!("SPIRULA_COMMIT"), env!("SPIRULA_DATE"));
    let args: Vec<String> = std::env::args().collect();
    let program = args.first().and_then(|a| Path::new(a).file_name()).and_then(|n| n.to_str()).unwrap_or_default();
    let rest = args.get(1..).unwrap_or_default().to_vec();
    let command = match program {
        "ceph" => Command::Ceph { args: rest },
        "rados" => Command::Rados { args: rest },
        "rbd" => Command::Rbd { args: rest },
        _ => Cli::parse().command,
    };
    match cli::run(&command, &Binary) {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(1)),
        Err(e) => {
            cli::complain!("spirula: {e:#}");
            ExitCode::FAILURE
        }
    }
}
