//! Commands for a single monitor: `ceph tell mon.X …` and the admin socket.

use types::command::{Args, Command, FLAG_TELL};
use types::counters;
use types::dump::Dump;
use types::errno;
use types::options::commands as option_commands;

use super::{Cmd, CmdResult, End, Handler, Reply, Row, fail};
use types::version;

const fn own(sig: &'static str, help: &'static str, perm: &'static str, handler: Handler) -> Row {
    let command = Command { sig, help, module: "mon", perm, flags: 0 };
    Row { command, handler: None, tell: Some(handler), root: "", end: End::AsIs }
}

/// The description of a command that runs at the leader.
const fn of_leader(sig: &'static str, help: &'static str, perm: &'static str) -> Row {
    let command = Command { sig, help, module: "mon", perm, flags: 0 };
    Row { command, handler: None, tell: None, root: "", end: End::AsIs }
}

/// The commands that are not in the other tables.
#[rustfmt::skip]
pub const COMMANDS: &[Row] = &[
    own("perf dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show performance counters", "r", perf_dump).root("perfcounter_collection"),
    own("perf schema", "describe the performance counters", "r", perf_schema).root("perfcounter_collection"),
    // Old names, which some monitoring programs still use.
    own("perfcounters_dump", "", "r", perf_dump).root("perfcounter_collection"),
    own("perfcounters_schema", "", "r", perf_schema).root("perfcounter_collection"),
    own("counter dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show performance counters with their labels", "r", counter_dump).root("perfcounter_collection"),
    own("counter schema", "describe the performance counters with their labels", "r", counter_schema).root("perfcounter_collection"),
    own("perf histogram dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "show histograms (monitors have none)", "r", perf_histogram).root("perfcounter_collection"),
    own("perf histogram schema", "describe the histograms (monitors have none)", "r", perf_histogram).root("perfcounter_collection"),
    own("perf reset name=var,type=CephString", "reset performance counters", "rw", perf_reset).root("perf_reset"),
    own("log dump", "write the recent log lines that are kept in memory to the log", "r", log).root("log"),
    own("log flush", "wait until all log lines so far are written", "r", log).root("log"),
    own("log reopen", "reopen the log file after it was moved", "r", log).root("log"),
    own("quorum enter", "return to the quorum", "rw", quorum_enter),
    own("quorum exit", "leave the quorum until `quorum enter`", "rw", quorum_exit),
    own("sync_force name=yes_i_really_mean_it,type=CephBool,req=false name=i_know_what_i_am_doing,type=CephBool,req=false",
        "synchronize the whole state from another monitor (not supported)", "rw", sync_force),
    own("heap name=heapcmd,type=CephChoices,strings=dump|start_profiler|stop_profiler|release|stats \
         name=value,type=CephString,req=false",
        "show heap usage info (available only if compiled with tcmalloc)", "rw", heap),
    own("dump_mempools", "show the memory usage of the state", "r", mempools).root("mempools"),
    own("help", "list the commands of this daemon", "r", help).root("help"),
    own("get_command_descriptions", "describe the commands of this daemon in JSON", "r", descriptions).root("command_descriptions"),
    own("git_version", "show the commit that this daemon was built from", "r", git_version).root("version"),
    own("add_bootstrap_peer_hint name=addr,type=CephIPAddr", "add a possible address of another monitor", "rw", bootstrap_hint),
    own("add_bootstrap_peer_hintv name=addrv,type=CephString", "add a possible address of another monitor", "rw", bootstrap_hint),
    of_leader("quorum_status", "show the monitors in the quorum", "r"),
    own("mgr stop here", "stop the manager in this process", "rw", mgr_stop),
    own("mgr start here", "start the manager in this process", "rw", mgr_start),
];

/// A command for tests of crashes, which is not described to clients.
const ASSERT: Row = own("assert", "crash, if debug_asok_assert_abort is set", "rw", crash);

/// The handler and the XML root of a command for a single monitor.
pub fn row(prefix: &str) -> Option<(Handler, &'static str)> {
    let own = COMMANDS.iter().chain([&ASSERT]).chain(super::rows());
    let found = own.filter_map(|row| Some((row, row.tell?))).find(|(row, _)| row.command.is_named(prefix));
    let of_options = || option_commands::contains(prefix).then_some((options as Handler, ""));
    found.map(|(row, handler)| (handler, row.root)).or_else(of_options)
}

/// Whether this is a command for the configuration database, such as `config get WHO`. The commands of the same name with
/// `var` are for the options of a single daemon.
pub fn is_of_cluster(args: &Args) -> bool {
    match args.prefix() {
        "config get" | "config set" => !args.has("var"),
        "config help" => args.has("key"),
        _ => false,
    }
}

pub fn version_(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&version::dump()))
}

fn git_version(c: &mut Cmd) -> CmdResult {
    let full = version::full();
    let commit = full.split(['(', ')']).nth(1).unwrap_or_default();
    Ok(c.dump(&Dump::obj().with("git_version", commit)))
}

/// The commands that are described to clients of `ceph tell mon.X`.
fn described() -> impl Iterator<Item = &'static Command> {
    let of_cluster = super::rows().map(|row| &row.command).filter(|c| c.flags & FLAG_TELL == FLAG_TELL);
    COMMANDS.iter().map(|row| &row.command).chain(option_commands::COMMANDS).chain(of_cluster)
}

fn descriptions(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&types::command::own_descriptions(described())))
}

fn help(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&types::command::help(described())))
}

fn crash(c: &mut Cmd) -> CmdResult {
    assert!(!c.mon.config.bool("debug_asok_assert_abort"), "a command at the admin socket asked for it");
    fail(errno::EPERM, "debug_asok_assert_abort is not set")
}

fn bootstrap_hint(c: &mut Cmd) -> CmdResult {
    match c.mon.in_quorum() {
        true => Ok(Reply::data("mon already active; ignoring bootstrap hint")),
        false => fail(errno::EOPNOTSUPP, "a monitor of this cluster finds the others by its store and by mon_host"),
    }
}

/// Simulates the death of a manager: it loses its state and its connections.
fn mgr_stop(c: &mut Cmd) -> CmdResult {
    c.mon.mgr.stop(c.cx.out);
    c.mon.mgr_stopped.get_or_insert(c.cx.now.mono);
    c.mon.say_hello(c.cx);
    Ok(Reply::default())
}

fn mgr_start(c: &mut Cmd) -> CmdResult {
    if c.mon.mgr_stopped.take().is_some() {
        if c.mon.log.is_leading() {
            c.mon.mgr.start();
            c.mon.mgr_new_map(c.cx);
            c.mon.announce_mgr(c.cx);
        }
        c.mon.say_hello(c.cx);
    }
    Ok(Reply::default())
}

pub fn mon_status(c: &mut Cmd) -> CmdResult {
    let d = c.mon.mon_status(c.cx.now);
    Ok(c.dump(&d))
}

/// Deletes applied log entries. The store itself needs no compaction.
pub fn compact(c: &mut Cmd) -> CmdResult {
    let dropped = c.mon.compact_log();
    Ok(Reply::data(format!("deleted {dropped} log entries")))
}

fn log(c: &mut Cmd) -> CmdResult {
    c.mon.logging = c.mon.logging.asked(c.args.prefix());
    Ok(c.dump(&Dump::obj()))
}

fn quorum_exit(c: &mut Cmd) -> CmdResult {
    c.mon.left_quorum = true;
    Ok(Reply::data("this monitor has left the quorum; `quorum enter` lets it return"))
}

fn quorum_enter(c: &mut Cmd) -> CmdResult {
    c.mon.left_quorum = false;
    Ok(Reply::data("this monitor returns to the quorum"))
}

/// Unlike in Ceph, monitors always synchronize automatically.
fn sync_force(_: &mut Cmd) -> CmdResult {
    let text = "a monitor fetches what it lacks from the leader by itself; to copy everything again, stop it, remove its \
                folder, and start it";
    fail(errno::EOPNOTSUPP, text)
}

fn heap(_: &mut Cmd) -> CmdResult {
    fail(errno::EOPNOTSUPP, "could not issue heap profiler command -- not using tcmalloc!")
}

fn mempools(c: &mut Cmd) -> CmdResult {
    let pools = c.mon.state.memory();
    let one = |items: usize, bytes: usize| Dump::obj().with("items", items).with("bytes", bytes);
    let (mut by_pool, mut total) = (Dump::obj(), (0, 0));
    for (pool, (items, bytes)) in pools {
        by_pool.put(pool, one(items, bytes));
        total = (total.0 + items, total.1 + bytes);
    }
    let d = Dump::obj().with("by_pool", by_pool).with("total", one(total.0, total.1));
    Ok(c.dump(&Dump::obj().with("mempool", d)))
}

pub fn sessions(c: &mut Cmd) -> CmdResult {
    let all = c.mon.sessions.iter().map(|(conn, s)| {
        Dump::obj()
            .with("name", s.peer.name)
            .with("entity_name", &s.peer.entity)
            .with("addrs", s.peer.addrs.dump())
            .with("socket_addr", s.peer.addrs.legacy_or_first().dump())
            .with("con_type", s.peer.name.kind_str())
            .with("con_features", s.peer.features)
            .with("con_features_hex", format!("{:x}", s.peer.features))
            .with("con_features_release", osdmap::Release::of_client(s.peer.features).name())
            .with("open", true)
            .with("caps", Dump::obj().with("text", &s.peer.caps))
            .with("authenticated", true)
            .with("global_id", s.peer.global_id)
            .with("global_id_status", if c.mon.logins.has_session(conn) { "new_ok" } else { "none" })
            .with("osd_epoch", s.osd_epoch)
            .with("remote_host", &s.host)
    });
    let d = Dump::arr("session", all);
    Ok(c.dump(&d))
}

pub fn ops(c: &mut Cmd) -> CmdResult {
    let d = c.mon.forwards.dump(c.cx.now);
    Ok(c.dump(&d))
}

pub fn historic(c: &mut Cmd) -> CmdResult {
    let d = c.mon.forwards.dump_history(c.cx.now, &c.mon.config, false);
    Ok(c.dump(&d))
}

pub fn historic_slow(c: &mut Cmd) -> CmdResult {
    let d = c.mon.forwards.dump_history(c.cx.now, &c.mon.config, true);
    Ok(c.dump(&d))
}

/// The options of this monitor.
pub fn options(c: &mut Cmd) -> CmdResult {
    let prefix = c.args.prefix();
    let who = format!("mon.{}", c.mon.setup.name);
    let told = option_commands::answer(&mut c.mon.config, &who, prefix, c.args)?;
    if told.changed {
        c.mon.configured();
    }
    Ok(c.dump_as(&types::command::xml_root(prefix), &told.tree).with_message(told.rs))
}

/// All counters, or those of one logger, or a single one.
fn perf_dump(c: &mut Cmd) -> CmdResult {
    let all = perf(c);
    let d = all.picked(c.args.str("logger"), c.args.str("counter"));
    Ok(c.dump(&d))
}

/// Monitors have no histograms, so those of all loggers are empty.
fn perf_histogram(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&perf(c).loggers()))
}

/// Monitors always count from their start.
fn perf_reset(c: &mut Cmd) -> CmdResult {
    let which = c.arg("var")?;
    Ok(c.dump(&perf(c).perf_reset(&which)))
}

fn perf_schema(c: &mut Cmd) -> CmdResult {
    Ok(c.dump(&counters::schema(&perf(c))))
}

fn counter_dump(c: &mut Cmd) -> CmdResult {
    let d = perf(c).picked(c.args.str("logger"), c.args.str("counter"));
    Ok(c.dump(&counters::labeled(d)))
}

fn counter_schema(c: &mut Cmd) -> CmdResult {
    let d = counters::schema(&perf(c));
    Ok(c.dump(&counters::labeled(d)))
}

fn perf(c: &Cmd) -> Dump {
    c.mon.perf(c.cx.now)
}
