//! The commands that the manager answers for the cluster.
//!
//! Each command is one [`Row`]: its signature, help, capability and handler. The rows are in the files of this folder,
//! by topic. The monitors serve their descriptions together with their own ([`commands`]).

mod absent;
mod daemons;
mod dashboard;
mod force;
mod osds;
mod pgs;
mod scrub;

use bytes::Bytes;
use messages::{MCommandReply, MMgrCommandReply, Message};
use node::{ConnId, Now, Output};
use osdmap::OsdMap;
use types::command::{Args, Command, FLAG_MGR};
use types::dump::{Dump, Format};
use types::errno::{EAGAIN, EINVAL};

pub use self::absent::not_enabled;
use crate::mgr::Mgr;
use crate::{balancer, images};

/// An errno, and what to tell the user.
pub(crate) type Fail = (i32, String);

/// A command and how it is answered.
pub(crate) struct Row {
    pub command: Command,
    pub run: Run,
}

pub(crate) enum Run {
    Answer(fn(&Mgr, &Request) -> Answer),
    Balancer(balancer::Handler),
    /// The thread that works on images answers it. `counts`: it needs to know how much clients read and write.
    Images {
        counts: bool,
    },
    /// The monitor answers it.
    Monitor,
}

impl Row {
    /// A command that changes nothing.
    pub const fn read(module: &'static str, sig: &'static str, help: &'static str, run: Run) -> Self {
        Self { command: Command { sig, help, module, perm: "r", flags: FLAG_MGR }, run }
    }

    pub const fn write(module: &'static str, sig: &'static str, help: &'static str, run: Run) -> Self {
        Self { command: Command { sig, help, module, perm: "rw", flags: FLAG_MGR }, run }
    }
}

const TABLES: [&[Row]; 7] =
    [daemons::ROWS, pgs::ROWS, osds::ROWS, balancer::ROWS, dashboard::ROWS, images::ROWS, absent::ROWS];

fn rows() -> impl Iterator<Item = &'static Row> + Clone {
    TABLES.into_iter().flatten()
}

/// The descriptions of all commands that the manager answers for the cluster.
pub fn commands() -> impl Iterator<Item = &'static Command> + Clone {
    rows().map(|row| &row.command)
}

pub(crate) fn command_of(prefix: &str) -> Option<&'static Command> {
    commands().find(|command| command.is_named(prefix))
}

/// A command that a client sent.
pub(crate) struct Request<'a> {
    pub now: Now,
    pub map: &'a OsdMap,
    pub args: &'a Args,
    /// The words of the command, such as `pg dump`.
    pub prefix: &'a str,
    /// `None` for plain text.
    pub format: Option<Format>,
}

impl Request<'_> {
    /// A tree in the format that was asked for, by default JSON. `root` is the outermost element in XML.
    pub fn render(&self, tree: &Dump, root: &str) -> String {
        tree.render(self.format.unwrap_or(Format::JsonPretty), root)
    }

    pub fn tree(&self, tree: &Dump, root: &str) -> Outcome {
        text(self.render(tree, root))
    }

    /// A tree whose last bracket is on a line of its own (Ceph: `process_pg_map_command`).
    pub fn pg_map_tree(&self, tree: &Dump) -> Outcome {
        let mut out = self.render(tree, "pg_info");
        let end = match self.format.unwrap_or(Format::JsonPretty) {
            Format::Json => out.rfind('}'),
            Format::JsonPretty => out.rfind("\n}"),
            Format::Xml | Format::XmlPretty => out.rfind("</"),
        };
        out.insert(end.unwrap_or(out.len()), '\n');
        text(out)
    }
}

/// The answer to a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// 0, or a negative errno.
    pub r: i32,
    /// A message for the terminal.
    pub rs: String,
    /// The output.
    pub data: Bytes,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Reply(Reply),
    /// The reply, after messages to OSDs.
    Send(Vec<Output>, Reply),
    /// The monitor must run this command, and append its output to `data`.
    Monitor {
        cmd: String,
        data: Bytes,
    },
    /// See [`Run::Images`].
    Images {
        counts: bool,
    },
}

pub(crate) type Answer = Result<Outcome, Fail>;

pub(crate) fn text(text: impl Into<Bytes>) -> Outcome {
    Outcome::Reply(Reply { data: text.into(), ..Reply::default() })
}

/// A tree as Ceph's Python modules print it, whatever the format asked for.
pub(crate) fn module_tree(tree: &Dump) -> Outcome {
    text(tree.render(Format::JsonPretty, ""))
}

/// A message for the terminal, without any output.
pub(crate) fn message(message: impl Into<String>) -> Outcome {
    Outcome::Reply(Reply { rs: message.into(), ..Reply::default() })
}

impl Outcome {
    pub fn with_message(self, message: impl Into<String>) -> Self {
        match self {
            Self::Reply(reply) => Self::Reply(Reply { rs: message.into(), ..reply }),
            other => other,
        }
    }

    fn failed((errno, why): Fail) -> Self {
        Self::Reply(Reply { r: -errno, rs: why, data: Bytes::new() })
    }
}

/// A client's command that the monitor must run: the manager has checked it, but cannot change maps itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToMonitor {
    pub client: Client,
    /// The command for the monitor, in JSON.
    pub cmd: String,
    /// The data that the client sent with its command.
    pub input: Bytes,
    /// The manager's part of the output.
    pub(crate) data: Bytes,
}

impl ToMonitor {
    /// The reply for the client, with the monitor's result.
    pub fn reply(&self, r: i32, rs: String, data: &[u8]) -> Message {
        self.client.reply(Reply { r, rs, data: [&self.data, data].concat().into() })
    }
}

/// Who sent a command, and how to reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Client {
    pub conn: ConnId,
    pub tid: u64,
    /// The command was an `MMgrCommand`, and not an `MCommand` as from older clients.
    pub uses_mgr_command: bool,
    /// See [`without_empty_lines`].
    is_of_module: bool,
}

/// The output of Ceph's Python modules as clients get it: each line ends with a newline, and empty ones are dropped (Ceph:
/// `bufferlist::append(std::istream&)`).
fn without_empty_lines(text: &Bytes) -> Bytes {
    let lines = text.split(|b| *b == b'\n').filter(|line| !line.is_empty());
    lines.flat_map(|line| line.iter().copied().chain(*b"\n")).collect()
}

/// Whether the command is one of Ceph's Python modules.
fn is_of_module(cmd: &[String]) -> bool {
    let native = [
        "config show",
        "config show-with-defaults",
        "device info",
        "device ls",
        "device ls-by-daemon",
        "device ls-by-host",
    ];
    let args = Args::parse(cmd).unwrap_or_default();
    command_of(args.prefix()).is_some_and(|c| c.module == "mgr" && !native.iter().any(|name| c.is_named(name)))
}

impl Client {
    pub(crate) fn new(conn: ConnId, tid: u64, uses_mgr_command: bool, cmd: &[String]) -> Self {
        Self { conn, tid, uses_mgr_command, is_of_module: is_of_module(cmd) }
    }

    pub fn reply(&self, Reply { r, rs, mut data }: Reply) -> Message {
        if self.is_of_module {
            data = without_empty_lines(&data);
        }
        let msg = match self.uses_mgr_command {
            true => Message::from(MMgrCommandReply { r, rs, data }),
            false => Message::from(MCommandReply { r, rs, data }),
        };
        msg.with_tid(self.tid)
    }
}

impl Mgr {
    pub(crate) fn run_command(&mut self, now: Now, map: &OsdMap, cmd: &[String]) -> Outcome {
        if self.is_stopped() {
            return Outcome::failed((EAGAIN, "the manager is stopped".to_owned()));
        }
        self.try_command(now, map, cmd).unwrap_or_else(Outcome::failed)
    }

    fn try_command(&mut self, now: Now, map: &OsdMap, cmd: &[String]) -> Answer {
        let mut args = Args::parse(cmd).map_err(|why| (EINVAL, why))?;
        if args.prefix() == "get_command_descriptions" {
            return Ok(text(types::command::descriptions(commands()).to_json()));
        }
        let row = rows().find(|row| row.command.is_named(args.prefix())).ok_or_else(|| absent::unknown(&args))?;
        row.command.drop_empty(&mut args);
        row.command.check(&args)?;
        let prefix = args.prefix();
        self.follow(now, map);
        if prefix == "progress clear" {
            self.forget_recoveries();
        }
        let request = Request { now, map, args: &args, prefix, format: Format::parse(args.format()) };
        match row.run {
            Run::Answer(answer) => answer(self, &request),
            Run::Balancer(run) => self.balancer_command(&request, run),
            Run::Images { counts } if self.serves_images() => Ok(Outcome::Images { counts }),
            Run::Images { .. } => Err(absent::not_enabled("rbd_support", prefix)),
            Run::Monitor => Ok(Outcome::Monitor { cmd: cmd.concat(), data: Bytes::new() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::UTime;
    use types::errno::{EDOM, ENOENT, EOPNOTSUPP};
    use types::options::{Config, Source};

    use super::*;

    fn run(cmd: &str) -> Reply {
        run_with(&Config::daemon(), cmd)
    }

    fn run_with(config: &Config, cmd: &str) -> Reply {
        let now = Now { mono: Duration::from_secs(1), wall: UTime::ZERO };
        match Mgr::new("a", config).run_command(now, &OsdMap::default(), &[cmd.to_owned()]) {
            Outcome::Reply(reply) => reply,
            other => panic!("{cmd} has no reply: {other:?}"),
        }
    }

    #[test]
    fn commands_of_absent_modules_exist() {
        for row in absent::ROWS {
            let prefix = row.command.prefix();
            let args = row.command.args().filter(|arg| arg.is_required());
            let mut cmd = Dump::obj().with("prefix", &prefix);
            args.for_each(|arg| cmd.put(arg.name(), "x"));
            let reply = run(&cmd.to_json());
            assert!([0, -ENOENT, -EOPNOTSUPP].contains(&reply.r), "{prefix}: {reply:?}");
        }
        assert_eq!(run(r#"{"prefix":"nonsense"}"#).r, -EINVAL);
        assert_eq!(run(r#"{"prefix":"orch host add","hostname":"a"}"#).r, -ENOENT);
        let volume = run(r#"{"prefix":"fs subvolume snapshot ls","vol_name":"v","sub_name":"s"}"#);
        assert_eq!((volume.r, volume.rs.as_str()), (-ENOENT, "FS 'v' not found"));
    }

    #[test]
    fn the_limits_for_reweighting_are_options() {
        let mut config = Config::daemon();
        let cmd = r#"{"prefix":"osd test-reweight-by-utilization","format":"json"}"#;
        assert_eq!(run_with(&config, cmd).r, -EDOM);
        for (name, value) in [
            ("mon_reweight_min_bytes_per_osd", "0"),
            ("mon_reweight_max_osds", "7"),
            ("mon_reweight_max_change", "0.5"),
        ] {
            config.set(name, value, Source::Mon).unwrap();
        }
        let reply = run_with(&config, cmd);
        let out = String::from_utf8_lossy(&reply.data).into_owned();
        assert!(out.contains(r#""max_change":0.5,"max_change_osds":7"#), "{reply:?}");
    }
}
