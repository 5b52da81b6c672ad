//! Commands to this OSD: `ceph tell osd.N …`, `ceph pg ID …`, and the admin socket. They share a table.
//!
//! Where Ceph has the command too, the help text is Ceph's.

use bytes::Bytes;
use messages::{MCommand, MCommandReply, Message};
use node::{ConnId, Level, Output};
use pg::{Env, Lost, Pg, Refused};
use types::command::{Args, Command, FLAG_NOFORWARD};
use types::counters;
use types::dump::{Dump, Format};
use types::errno::{self, EACCES, EBUSY, EINVAL, ENOENT, EOPNOTSUPP};
use types::options::commands as option_commands;
use types::{HObject, PgId, SpgId};

use crate::bench::Bench;
use crate::compaction::Asker;
use crate::context::Cx;
use crate::shared_pgs::PgMut;
use crate::{Osd, State, inspect};

const fn read(sig: &'static str, help: &'static str) -> Command {
    Command { sig, help, module: "osd", perm: "r", flags: 0 }
}

const fn write(sig: &'static str, help: &'static str) -> Command {
    Command { sig, help, module: "osd", perm: "rw", flags: 0 }
}

const MARK_UNFOUND_LOST: &str = "mark all unfound objects in this pg as lost, either removing or reverting to a prior \
    version if one is available";
const SCRUB: &str = "pretend that the last scrub was that many seconds earlier, so that a scheduled one is due";
const DEEP_SCRUB: &str =
    "pretend that the last deep scrub was that many seconds earlier, so that a scheduled one is due";
const LIST_UNFOUND: &str = "list unfound objects on this pg, perhaps starting at an offset given in JSON";

static COMMANDS: &[Command] = &[
    read("get_command_descriptions", "list available commands"),
    read("help", "list available commands"),
    read("pg name=pgid,type=CephPgid name=cmd,type=CephChoices,strings=query", "show details of a specific pg"),
    write(
        "pg name=pgid,type=CephPgid name=cmd,type=CephChoices,strings=mark_unfound_lost \
         name=mulcmd,type=CephChoices,strings=revert|delete",
        MARK_UNFOUND_LOST,
    ),
    read(
        "pg name=pgid,type=CephPgid name=cmd,type=CephChoices,strings=list_unfound \
         name=offset,type=CephString,req=false",
        LIST_UNFOUND,
    ),
    write("pg name=pgid,type=CephPgid name=cmd,type=CephChoices,strings=scrub name=time,type=CephInt,req=false", SCRUB),
    write(
        "pg name=pgid,type=CephPgid name=cmd,type=CephChoices,strings=deep_scrub name=time,type=CephInt,req=false",
        DEEP_SCRUB,
    ),
    write(
        "mark_unfound_lost name=pgid,type=CephPgid,req=false name=mulcmd,type=CephChoices,strings=revert|delete",
        MARK_UNFOUND_LOST,
    ),
    read("list_unfound name=pgid,type=CephPgid,req=false name=offset,type=CephString,req=false", LIST_UNFOUND),
    write(
        "keep_copy name=object,type=CephString name=osd,type=CephInt name=pgid,type=CephPgid,req=false",
        "for an object whose copies differ with no way to tell which is right, keep this OSD's copy and overwrite the \
         others",
    ),
    write(
        "salvage name=yes_i_really_mean_it,type=CephBool,req=false name=pgid,type=CephPgid,req=false",
        "rebuild objects without an intact copy from their readable blocks; if confirmed, with zeros for the others",
    ),
    write(
        "accept_copy name=osd,type=CephInt,req=false name=yes_i_really_mean_it,type=CephBool,req=false \
         name=pgid,type=CephPgid,req=false",
        "for a PG that is incomplete, list the copies that are left, or go on with that of an OSD",
    ),
    write("scrub name=pgid,type=CephPgid,req=false name=time,type=CephInt,req=false", SCRUB),
    write("deep_scrub name=pgid,type=CephPgid,req=false name=time,type=CephInt,req=false", DEEP_SCRUB),
    write(
        "rebuild_snapset name=object,type=CephString name=yes_i_really_mean_it,type=CephBool,req=false \
         name=pgid,type=CephPgid,req=false",
        "for an object whose snapset is wrong on all copies, rebuild it from the existing clones",
    ),
    read("dump_scrubs", "show the last and the next scrub of each PG that this OSD leads, and scrubs in progress"),
    read("query name=pgid,type=CephPgid,req=false", "show details of a specific pg"),
    read("version", "get ceph version"),
    read("status", "high-level status of OSD"),
    read(
        "perf dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "dump perfcounters value",
    ),
    write(
        "bench name=count,type=CephInt,req=false name=size,type=CephInt,req=false \
         name=object_size,type=CephInt,req=false name=object_num,type=CephInt,req=false",
        "OSD benchmark: write <count> bytes (default 1G) in blocks of <size> (default 4M) to the store",
    ),
    read("git_version", "get git sha1"),
    read("dump_watch_timeouts", "show how long each watch lasts unless its client is heard from"),
    read("dump_watchers", "show clients which have active watches, and on which objects"),
    read("dump_blocklist", "dump blocklisted clients and times"),
    read("dump_scrub_reservations", "show scrub reservations"),
    read("flush_pg_stats", "flush pg stats"),
    read("get_latest_osdmap", "force osd to update the latest map from the mon"),
    read("list_devices", "list OSD devices."),
    read("get_mapped_pools", "dump pools whose PG(s) are mapped to this OSD."),
    write(
        "injectfull name=type,type=CephString,req=false name=count,type=CephInt,req=false",
        "Inject a full disk (optional count times)",
    ),
    read("send_beacon", "send OSD beacon to mon immediately"),
    write(
        "cluster_log name=level,type=CephChoices,strings=error name=message,type=CephString,n=N",
        "log a message to the cluster log",
    ),
    read("perf schema", "dump perfcounters schema"),
    // Old names, which some monitoring programs still use.
    read("perfcounters_dump", ""),
    read("perfcounters_schema", ""),
    read(
        "counter dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "dump all labeled and non-labeled counters and their values",
    ),
    read("counter schema", "dump all labeled and non-labeled counters schemas"),
    read(
        "perf histogram dump name=logger,type=CephString,req=false name=counter,type=CephString,req=false",
        "dump perf histogram values",
    ),
    read("perf histogram schema", "dump perf histogram schema"),
    write("perf reset name=var,type=CephString", "perf reset <name>: perf reset all or one perfcounter name"),
    read("log dump", "dump recent log entries to log file"),
    read("log flush", "flush log entries to log file"),
    read("log reopen", "reopen log file"),
    read("dump_pg_recovery_stats", "dump pg recovery statistics"),
    write("reset_pg_recovery_stats", "reset pg recovery statistics"),
    read("dump_pgstate_history", "show recent state history"),
    read("dump_mempools", "get mempool stats"),
    read("dump_op_pq_state", "dump op priority queue state"),
    read("objecter_requests", "show in-progress osd requests"),
    read("cache status", "Get OSD caches statistics"),
    write("cache drop", "drop the OSD's caches (it has none of data: the operating system caches that)"),
    write("compact", "merge the store's metadata, which frees the space of removed objects and keys"),
    read("smart name=devid,type=CephString,req=false", "not supported: use smartctl"),
    read("dump_recovery_reservations", "show recovery reservations"),
    read("dump_osd_network name=value,type=CephInt,req=false", "Dump osd heartbeat network ping times"),
    read("dump_ops_in_flight name=filterstr,type=CephString,n=N,req=false", "show the ops currently in flight"),
    read("ops name=filterstr,type=CephString,n=N,req=false", "show the ops currently in flight"),
    read("dump_blocked_ops name=filterstr,type=CephString,n=N,req=false", "show the blocked ops currently in flight"),
    read("dump_historic_ops name=filterstr,type=CephString,n=N,req=false", "show recent ops"),
    read(
        "dump_historic_ops_by_duration name=filterstr,type=CephString,n=N,req=false",
        "show slowest recent ops, sorted by duration",
    ),
    read("dump_historic_slow_ops name=filterstr,type=CephString,n=N,req=false", "show slowest recent ops"),
    read("explain_slow_ops", "explain in one sentence per slow op where its time goes"),
    Command {
        sig: "heap name=heapcmd,type=CephChoices,strings=dump|start_profiler|stop_profiler|release|get_release_rate|set_release_rate|stats name=value,type=CephString,req=false",
        help: "show heap usage info (available only if compiled with tcmalloc)",
        module: "osd",
        perm: "rw",
        flags: FLAG_NOFORWARD,
    },
];

fn commands() -> impl Iterator<Item = &'static Command> + Clone {
    COMMANDS.iter().chain(option_commands::COMMANDS)
}

/// How many objects `list_unfound` shows at once (Ceph: the default of `osd_command_max_records`).
const LIST_MAX: usize = 256;

/// The last object of the previous page, as `list_unfound` showed it.
fn offset(json: &str) -> Result<HObject, (i32, String)> {
    let bad = || (EINVAL, format!("error parsing offset: {json}"));
    let o = Args::parse(&[json.to_owned()]).ok().filter(|o| o.get("oid").is_some()).ok_or_else(bad)?;
    let text = |name| o.str(name).unwrap_or_default().into();
    let number = |name| o.i64(name).ok_or_else(bad);
    Ok(HObject {
        oid: text("oid"),
        key: text("key"),
        nspace: text("namespace"),
        // Heads and directories have the highest numbers, which are shown as negative.
        snap: number("snapid")?.cast_unsigned(),
        hash: number("hash")? as u32,
        max: number("max")? != 0,
        pool: number("pool")?,
    })
}

fn parse(cmd: &[String]) -> Result<Args, (i32, String)> {
    Args::parse(cmd).map_err(|_| (EINVAL, "invalid json".to_owned()))
}

fn not_supported(why: &str) -> (i32, String) {
    (EOPNOTSUPP, why.to_owned())
}

/// What a command returns, or an errno and a message.
type Answer = Result<Reply, (i32, String)>;

enum Reply {
    Text(String),
    Tree(Dump),
    /// Only a status line.
    Status(String),
    /// The reply follows when the benchmark has finished.
    Bench(Box<Bench>),
    /// The reply follows when the store is compacted.
    Compaction,
}

/// A reply as the client gets it.
enum Rendered {
    Now { status: String, data: String },
    AfterBench(Box<Bench>),
    AfterCompaction(Format),
}

impl Osd {
    /// Whether a client may send this OSD any command.
    pub fn obeys(&self, conn: ConnId) -> bool {
        self.conns.get(&conn).is_some_and(|c| c.session.allows_all())
    }

    pub(crate) fn command(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: &MCommand) {
        let Some(c) = self.conns.get(&conn) else { return };
        // The manager asks over the connection that the OSD has made to it.
        if !c.session.allows_all() && !self.mgr.is_conn(conn) {
            if self.refusals.is_news(cx.now, c.peer(), Refused::Command) {
                let text = format!("needs 'allow *' for the command {}", m.cmd.join(" "));
                self.cluster_log.add(cx.now, Level::Warn, pg::refusal(c.peer(), &text));
            }
            return cx.send(conn, Message::new(MCommandReply { r: -EACCES, ..MCommandReply::default() }).with_tid(tid));
        }
        let args = parse(&m.cmd);
        if args.as_ref().is_ok_and(|args| self.is_for_another_primary(args)) {
            // The client may have an old map, and would keep asking us. Unlike Ceph, which refuses, we answer for our own copy.
            self.share_map(cx, conn, 0);
        }
        let reply = match args.and_then(|args| self.run_command(cx, &args)) {
            Ok(Rendered::Now { status, data }) => MCommandReply { r: 0, rs: status, data: Bytes::from(data) },
            Ok(Rendered::AfterBench(bench)) => return self.start_bench(cx, conn, tid, *bench),
            Ok(Rendered::AfterCompaction(format)) => {
                return self.start_compaction(cx, Asker::Client { conn, tid }, format);
            }
            Err((errno, why)) => MCommandReply { r: -errno, rs: why, data: Bytes::new() },
        };
        cx.send(conn, Message::new(reply).with_tid(tid));
    }

    fn is_for_another_primary(&self, args: &Args) -> bool {
        let pgid = args.str("pgid").and_then(|pgid| pgid.parse::<PgId>().ok());
        pgid.is_some_and(|pgid| !self.pgs.get(&SpgId::from(pgid)).is_some_and(|pg| pg.is_primary()))
    }

    /// The admin socket: the same commands, with errors as text.
    pub(crate) fn admin(&mut self, cx: &mut Cx, id: u64, command: &str) {
        let text = if command.trim_start().starts_with('{') {
            command.to_owned()
        } else {
            Dump::obj().with("prefix", command.trim()).to_json()
        };
        let body = match parse(&[text]).and_then(|args| self.run_command(cx, &args)) {
            Ok(Rendered::Now { data, .. }) => data,
            Ok(Rendered::AfterBench(_)) => errno::admin_answer(EINVAL, "a benchmark is started with `ceph tell`"),
            Ok(Rendered::AfterCompaction(format)) => return self.start_compaction(cx, Asker::AdminSocket(id), format),
            Err((errno, why)) => errno::admin_answer(errno, &why),
        };
        cx.out.push(Output::AdminReply { id, body });
    }

    fn run_command(&mut self, cx: &mut Cx, args: &Args) -> Result<Rendered, (i32, String)> {
        self.collect_from_shards(cx.now);
        let prefix = args.prefix();
        if prefix == "assert" {
            // To test crash handling (Ceph: `debug_asok_assert_abort`).
            assert!(!self.cfg.bool("debug_asok_assert_abort"), "a command at the admin socket asked for it");
        }
        // `pg ID` has several forms, and one of them must match.
        let mut forms = commands().filter(|c| c.is_named(prefix)).map(|c| c.check(args)).peekable();
        if forms.peek().is_none() {
            return Err((EINVAL, format!("unknown command prefix {prefix}")));
        }
        if !forms.clone().any(|form| form.is_ok()) {
            forms.collect::<Result<Vec<()>, _>>()?;
        }
        let format = Format::parse(args.format()).unwrap_or(Format::JsonPretty);
        let (status, tree) = if option_commands::contains(prefix) {
            self.option_command(cx, prefix, args)?
        } else {
            match self.answer(cx, prefix, args)? {
                Reply::Text(data) => return Ok(Rendered::Now { status: String::new(), data }),
                Reply::Status(status) => return Ok(Rendered::Now { status, data: String::new() }),
                Reply::Bench(bench) => return Ok(Rendered::AfterBench(bench)),
                Reply::Compaction => return Ok(Rendered::AfterCompaction(format)),
                Reply::Tree(tree) => (String::new(), tree),
            }
        };
        Ok(Rendered::Now { status, data: tree.render(format, &types::command::xml_root(prefix)) })
    }

    fn option_command(&mut self, cx: &mut Cx, prefix: &str, args: &Args) -> Result<(String, Dump), (i32, String)> {
        let who = format!("osd.{}", self.setup.whoami);
        let answer = option_commands::answer(&mut self.cfg, &who, prefix, args)?;
        if answer.changed {
            self.configure(cx.now);
            self.update_compression(cx);
            self.send_memory_limits(cx);
        }
        Ok((answer.rs, answer.tree))
    }

    fn answer(&mut self, cx: &mut Cx, prefix: &str, args: &Args) -> Answer {
        // `pg ID CMD` is another form of `CMD ID`.
        let prefix = if prefix == "pg" { args.str("cmd").unwrap_or_default() } else { prefix };
        Ok(match prefix {
            "get_command_descriptions" => Reply::Tree(types::command::own_descriptions(commands())),
            "help" => Reply::Tree(types::command::help(commands())),
            "version" => Reply::Tree(types::version::dump()),
            "status" => Reply::Tree(self.status()),
            "mark_unfound_lost" => Reply::Status(self.mark_unfound_lost(cx, args)?),
            "list_unfound" => {
                let after = args.str("offset").map(offset).transpose()?;
                Reply::Tree(self.named_pg(args)?.list_unfound(after.as_ref(), LIST_MAX))
            }
            "query" => Reply::Tree(self.named_pg(args)?.query(cx.now)),
            "keep_copy" => {
                let object = args.str("object").unwrap_or_default().to_owned();
                let osd = args.i64("osd").and_then(|o| i32::try_from(o).ok()).unwrap_or(-1);
                Reply::Status(self.ask_named_pg(cx, args, |pg, env| pg.keep_copy(env, &object, osd))?)
            }
            "salvage" => {
                let sure = args.flag("yes_i_really_mean_it");
                Reply::Status(self.ask_named_pg(cx, args, |pg, env| pg.salvage(env, sure))?)
            }
            "accept_copy" => match args.i64("osd").map(|o| i32::try_from(o).unwrap_or(-1)) {
                None => Reply::Text(self.ask_named_pg(cx, args, |pg, env| pg.list_copies(env))?),
                Some(osd) => {
                    let sure = args.flag("yes_i_really_mean_it");
                    Reply::Status(self.ask_named_pg(cx, args, |pg, env| pg.accept_copy(env, osd, sure))?)
                }
            },
            "scrub" | "deep_scrub" => {
                let ago = args.i64("time").unwrap_or(0).clamp(0, u32::MAX.into()) as u32;
                let deep = prefix == "deep_scrub";
                Reply::Tree(self.ask_named_pg(cx, args, |pg, env| pg.age_scrub(env, deep, ago))?)
            }
            "rebuild_snapset" => {
                let object = args.str("object").unwrap_or_default().to_owned();
                let sure = args.flag("yes_i_really_mean_it");
                Reply::Status(self.ask_named_pg(cx, args, |pg, env| pg.rebuild_snapset(env, &object, sure))?)
            }
            "dump_scrubs" => {
                let led = self.pgs.values().filter(|pg| pg.is_primary());
                Reply::Tree(Dump::arr("scrub", led.map(|pg| pg.scrub_schedule(&self.pg_cfg.scrub)).collect::<Vec<_>>()))
            }
            "perf dump" | "perfcounters_dump" => {
                Reply::Tree(self.perf(cx.store).picked(args.str("logger"), args.str("counter")))
            }
            "log dump" | "log flush" | "log reopen" => {
                self.logging = self.logging.asked(prefix);
                Reply::Tree(Dump::obj())
            }
            "dump_recovery_reservations" => Reply::Tree(
                Dump::obj()
                    .with("local_reservations", self.slots.local.dump())
                    .with("remote_reservations", self.slots.remote.dump()),
            ),
            "dump_osd_network" => {
                let times = self.heartbeats.ping_times();
                let entries = types::network::entries([(self.setup.whoami, &times)].into_iter());
                Reply::Tree(types::network::dump(entries, &self.cfg, args.i64("value"), cx.now.wall.sec))
            }
            "explain_slow_ops" => Reply::Text(self.explain_slow_ops(cx.now)),
            "bench" => {
                if self.bench.is_some() {
                    return Err((EBUSY, "a benchmark is already running".into()));
                }
                Reply::Bench(Bench::new(args, &self.cfg, cx.store.statfs().available)?.into())
            }
            "git_version" => Reply::Tree(Dump::obj().with("git_version", types::version::commit())),
            "dump_watch_timeouts" => Reply::Tree(self.dump_watch_timeouts(cx)),
            "dump_watchers" => Reply::Tree(self.dump_watchers()),
            "dump_blocklist" => Reply::Tree(self.dump_blocklist()),
            "dump_scrub_reservations" => Reply::Tree(self.dump_scrub_reservations()),
            "flush_pg_stats" => Reply::Text(self.flush_pg_stats(cx)),
            "get_latest_osdmap" => {
                self.request_next_maps(cx);
                Reply::Text(String::new())
            }
            "get_mapped_pools" => {
                let pools: sorted::SortedSet<i64> = self.pgs.keys().map(|id| id.pgid.pool).collect();
                Reply::Tree(Dump::arr("pool", pools))
            }
            "send_beacon" => {
                self.send_beacon(cx);
                Reply::Text(String::new())
            }
            "injectfull" => {
                let (kind, count) = (args.str("type").unwrap_or("full"), args.i64("count").unwrap_or(-1));
                self.fullness.inject(kind, count).map_err(|why| (EINVAL, why))?;
                self.note_fullness(cx);
                Reply::Text(String::new())
            }
            "list_devices" => Reply::Tree(inspect::devices(&self.setup.metadata)),
            "cluster_log" => {
                self.log_by_command(cx, args);
                Reply::Text(String::new())
            }
            "perf schema" | "perfcounters_schema" => Reply::Tree(counters::schema(&self.perf(cx.store))),
            "counter dump" => {
                let tree = self.perf(cx.store).picked(args.str("logger"), args.str("counter"));
                Reply::Tree(counters::labeled(tree))
            }
            "counter schema" => Reply::Tree(counters::labeled(counters::schema(&self.perf(cx.store)))),
            "perf histogram dump" => {
                Reply::Tree(self.histograms(cx.store).picked(args.str("logger"), args.str("counter")))
            }
            "perf histogram schema" => Reply::Tree(self.histogram_schema(cx.store)),
            "perf reset" => Reply::Tree(self.reset_counters(args.str("var").unwrap_or_default())),
            "dump_pg_recovery_stats" => Reply::Tree(self.state_times()),
            "reset_pg_recovery_stats" => {
                self.pgs.values_mut().for_each(|mut pg| pg.forget_state_times());
                Reply::Text(String::new())
            }
            "dump_pgstate_history" => {
                let pgs = self.pgs.values().map(|pg| pg.state_history());
                Reply::Tree(Dump::obj().with("pgs", Dump::arr("pg", pgs)))
            }
            "dump_mempools" => Reply::Tree(self.mempools()),
            "dump_op_pq_state" => Reply::Tree(self.queue()),
            "objecter_requests" => Reply::Tree(self.copies.dump(cx.now)),
            "cache status" => Reply::Tree(self.cache_status()),
            "cache drop" => Reply::Status(
                "the operating system caches data, not the OSD; `echo 3 > /proc/sys/vm/drop_caches` empties it"
                    .to_owned(),
            ),
            "compact" => Reply::Compaction,
            "smart" => return Err(not_supported("an OSD does not read SMART data; use `smartctl -a`")),
            "dump_ops_in_flight"
            | "ops"
            | "dump_blocked_ops"
            | "dump_historic_ops"
            | "dump_historic_ops_by_duration"
            | "dump_historic_slow_ops" => Reply::Tree(self.dump_ops(cx.now, prefix, &args.list("filterstr"))?),
            "heap" => {
                return Err(not_supported("could not issue heap profiler command -- not using tcmalloc!"));
            }
            _ => return Err((EINVAL, format!("'{prefix}' is listed but not implemented"))),
        })
    }

    fn named_pg(&mut self, args: &Args) -> Result<PgMut<'_>, (i32, String)> {
        let text = args.str("pgid").unwrap_or_default();
        let pgid: PgId = text.parse().map_err(|e| (EINVAL, format!("'{text}': {e}")))?;
        self.pgs.get_mut(&SpgId::from(pgid)).ok_or_else(|| (ENOENT, format!("i don't have pgid {pgid}")))
    }

    /// Calls the PG that a command names.
    fn ask_named_pg<R>(
        &mut self,
        cx: &mut Cx,
        args: &Args,
        call: impl FnOnce(&mut Pg, &mut Env) -> Result<R, (i32, String)>,
    ) -> Result<R, (i32, String)> {
        let id = self.named_pg(args)?.id();
        self.ask_pg(cx, id, call).expect("the PG was just looked up")
    }

    fn mark_unfound_lost(&mut self, cx: &mut Cx, args: &Args) -> Result<String, (i32, String)> {
        let how = if args.str("mulcmd") == Some("revert") { Lost::Revert } else { Lost::Delete };
        self.ask_named_pg(cx, args, |pg, env| pg.mark_unfound_lost(env, how))
    }

    fn status(&self) -> Dump {
        let (oldest, newest) =
            self.maps.as_ref().map_or((0, 0), |m| (m.superblock.oldest_map, m.superblock.newest_map));
        let state = match self.state {
            State::PreBoot => "preboot",
            State::WaitingForHealthy => "waiting_for_healthy",
            State::Booting { .. } => "booting",
            State::Active => "active",
            State::Stopping { .. } => "stopping",
        };
        Dump::obj()
            .with("cluster_fsid", self.setup.fsid)
            .with("osd_fsid", self.setup.osd_fsid)
            .with("whoami", self.setup.whoami)
            .with("state", state)
            .with("oldest_map", oldest)
            .with("cluster_osdmap_trim_lower_bound", self.cluster_maps.oldest)
            .with("newest_map", newest)
            .with("num_pgs", self.pgs.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at, client, osd};

    #[test]
    fn a_client_that_asks_about_the_pg_of_another_primary_gets_our_map() {
        let (mut osd, store) = osd();
        client(&mut osd, 1, None);
        let maps_sent = [r#"{"prefix":"version"}"#, r#"{"prefix":"query","pgid":"1.0"}"#].map(|text| {
            let (mut out, m) = (Vec::new(), MCommand { cmd: vec![text.to_owned()], ..MCommand::default() });
            osd.command(&mut Cx { now: at(1), store: &store, out: &mut out }, ConnId(1), 1, &m);
            out.iter()
                .filter(|o| matches!(o, Output::Send { msg, .. } if matches!(msg.body, messages::Body::MOSDMap(_))))
                .count()
        });
        assert_eq!(maps_sent, [0, 1]);
    }

    #[test]
    fn the_admin_socket_answers_in_cephs_words() {
        let (mut osd, store) = osd();
        let mut ask = |command: &str| {
            let mut out = Vec::new();
            osd.admin(&mut Cx { now: at(1), store: &store, out: &mut out }, 1, command);
            let Some(Output::AdminReply { body, .. }) = out.pop() else { panic!("no reply to {command}") };
            body
        };
        // Scripts let each OSD drop its caches, and must not fail here.
        assert_eq!(ask("cache drop"), "");
        assert_eq!(ask("perfcounters_dump"), ask("perf dump"));
        let refused = "ERROR: (2) No such file or directory\nerror getting 'x': (2) No such file or directory\n";
        assert_eq!(ask(r#"{"prefix":"config get","var":"x"}"#), refused);
    }
}
