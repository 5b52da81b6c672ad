//! Commands about the manager itself, which `ceph tell mgr …` sends.
//!
//! As in Ceph they arrive as `MCommand`, and commands for the cluster as `MMgrCommand`. But older clients use
//! `MCommand` for both, so a command that is not in this table is one for the cluster (Ceph:
//! `DaemonServer::handle_command`).

use bytes::Bytes;
use node::ConnId;
use types::command::{Args, Command};
use types::counters;
use types::dump::{Dump, Format};
use types::options::commands as option_commands;
use types::version;

use crate::commands::{Fail, Reply};
use crate::mgr::Mgr;

struct Row {
    command: Command,
    answer: fn(&Mgr, &Args) -> Dump,
}

const fn row(sig: &'static str, help: &'static str, answer: fn(&Mgr, &Args) -> Dump) -> Row {
    Row { command: Command { sig, help, module: "mgr", perm: "r", flags: 0 }, answer }
}

static ROWS: &[Row] = &[
    row("get_command_descriptions", "list the commands that this daemon accepts, as JSON", |_, _| {
        types::command::own_descriptions(commands())
    }),
    row("git_version", "show the commit that this daemon was built from", |_, _| {
        Dump::obj().with("git_version", version::commit())
    }),
    row("help", "list the commands that this daemon accepts, with their help", |_, _| types::command::help(commands())),
    // The manager writes to the log of its monitor, which has these commands, too.
    row("log dump", "write recent log entries from memory to the log file", |_, _| Dump::obj()),
    row("log flush", "write buffered log entries (the monitor does this)", |_, _| Dump::obj()),
    row("log reopen", "reopen the log file (the monitor does this)", |_, _| Dump::obj()),
    row("mgr_status", "show the epoch of the MgrMap that this daemon uses", |mgr, _| {
        Dump::obj().with("mgrmap_epoch", mgr.mgrmap_epoch()).with("initialized", true)
    }),
    row(
        "perf dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show performance counters",
        |mgr, args| mgr.perf().picked(args.str("logger"), args.str("counter")),
    ),
    row(
        "perf histogram dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show performance histograms (there are none)",
        |mgr, _| mgr.perf().loggers(),
    ),
    row("perf histogram schema", "describe the performance histograms (there are none)", |mgr, _| mgr.perf().loggers()),
    // All counters are current numbers, which cannot be reset.
    row("perf reset name=var,type=CephString", "reset performance counters", |mgr, args| {
        mgr.perf().perf_reset(args.str("var").unwrap_or_default())
    }),
    row("perf schema", "describe the performance counters", |mgr, _| counters::schema(&mgr.perf())),
    row(
        "counter dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show performance counters with their labels",
        |mgr, args| counters::labeled(mgr.perf().picked(args.str("logger"), args.str("counter"))),
    ),
    row("counter schema", "describe the performance counters with their labels", |mgr, _| {
        counters::labeled(counters::schema(&mgr.perf()))
    }),
    row("version", "show the version of this daemon", |_, _| version::dump()),
];

fn commands() -> impl Iterator<Item = &'static Command> + Clone {
    ROWS.iter().map(|row| &row.command).chain(option_commands::COMMANDS)
}

impl Mgr {
    /// The reply; `None` if the command is one for the cluster.
    pub(crate) fn answer_tell(&mut self, conn: ConnId, cmd: &[String]) -> Option<Reply> {
        let args = Args::parse(cmd).ok()?;
        let prefix = args.prefix();
        // `config show WHO` is for the cluster, `config show` for this daemon.
        let command = commands().find(|c| c.is_named(prefix) && !args.has("who"))?;
        if let Some(refusal) = self.refusal(conn, cmd, true) {
            return Some(refusal);
        }
        Some(match command.check(&args).and_then(|()| self.try_tell(&args)) {
            Ok((tree, rs)) => {
                let format = Format::parse(args.format()).unwrap_or(Format::JsonPretty);
                Reply { r: 0, rs, data: tree.render(format, &types::command::xml_root(prefix)).into() }
            }
            Err((errno, rs)) => Reply { r: -errno, rs, data: Bytes::new() },
        })
    }

    /// The output, and a message for the terminal.
    fn try_tell(&mut self, args: &Args) -> Result<(Dump, String), Fail> {
        let prefix = args.prefix();
        if let Some(row) = ROWS.iter().find(|row| row.command.is_named(prefix)) {
            return Ok(((row.answer)(self, args), String::new()));
        }
        let mut config = self.config().clone();
        let result = option_commands::answer(&mut config, &format!("mgr.{}", self.name()), prefix, args)?;
        if result.changed {
            self.set_overrides(&config);
        }
        Ok((result.tree, result.rs))
    }
}
