//! Finds the row of a command and runs it: at this monitor, at the leader, or by the manager.

use bytes::Bytes;
use messages::{ClogEntry, ClogLevel, MCommandReply, MMonCommandAck, Message};
use node::ConnId;
use osdmap::ApplyError;
use types::command::Args;
use types::dump::{Dump, Format};
use types::errno;

use super::{Cmd, CmdResult, Fail, Handler, Reply, Row, fail, rows, table_mgr, tell};
use crate::core::{Cx, Mon};
use crate::handlers::Handled;
use crate::osd_service::PendingMap;

/// A command whose JSON was parsed.
#[derive(Debug, Clone)]
pub struct ParsedCommand {
    /// The original text, for the reply and the audit log.
    text: Vec<String>,
    /// Or why it is invalid.
    args: Result<Args, String>,
    /// What the client sent along (`-i FILE`).
    data: Bytes,
    writes: bool,
}

impl ParsedCommand {
    pub fn new(text: Vec<String>, data: Bytes) -> Self {
        let mut args = Args::parse(&text);
        let mut writes = false;
        if let Ok(args) = &mut args {
            for command in rows().map(|row| &row.command).chain(mgr::commands()) {
                if command.is_named(args.prefix()) {
                    command.drop_empty(args);
                    writes |= command.writes();
                }
            }
        }
        Self { text, args, data, writes }
    }

    /// A command from the admin socket: JSON, or just the name of a command.
    pub fn admin(command: &str) -> Self {
        let command = command.trim();
        let is_json = command.starts_with('{');
        let text = if is_json { command.to_owned() } else { Dump::obj().with("prefix", command).to_json() };
        Self::new(vec![text], Bytes::new())
    }

    /// Whether it may change the replicated state.
    pub fn writes(&self) -> bool {
        self.writes
    }

    /// Whether it must be the only request in its OSD map; see `jobs.rs`. Blocklistings come in bursts, and share a map.
    pub fn needs_own_map(&self) -> bool {
        let prefix = self.args.as_ref().map_or("", Args::prefix);
        self.writes && prefix.starts_with("osd ") && !matches!(prefix, "osd blocklist" | "osd blacklist")
    }

    /// Whether it needs what OSDs report to the manager.
    pub fn reads_statistics(&self) -> bool {
        self.args.as_ref().is_ok_and(|args| matches!(args.prefix(), "df" | "status" | "health"))
    }

    /// Whether a command from `ceph tell` or the admin socket is for this monitor, not for the cluster.
    pub fn is_local(&self) -> bool {
        let Ok(args) = &self.args else { return true };
        let of_cluster = args.prefix().starts_with("config ") && args.text("who").is_some();
        tell::row(args.prefix()).is_some() && !of_cluster
    }
}

/// The text of a command for logs. The values of config-keys are left out, since programs keep passwords there.
pub fn loggable(cmd: &[String]) -> String {
    let text = cmd.concat();
    let Ok(mut args) = Args::parse(cmd) else { return text };
    if args.prefix().starts_with("config-key ") && args.has("val") {
        args.set("val", "(hidden)");
        return args.to_json();
    }
    text
}

impl Mon {
    /// Runs `ceph …` at the leader.
    pub(crate) fn mon_command(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, command: &ParsedCommand) -> Handled {
        let (r, reply) = self.run_command(cx, Some(conn), command);
        if r >= 0 {
            self.audit(conn, command);
        }
        let ack = MMonCommandAck { paxos: 0.into(), r, rs: reply.rs, cmd: command.text.clone(), data: reply.data };
        if r >= 0 {
            return Handled::Reply(Message::new(ack).with_tid(tid));
        }
        self.reply_message(cx, false, conn, tid, ack);
        Handled::Done
    }

    /// Adds a command to the audit log if it changes anything.
    fn audit(&mut self, conn: ConnId, command: &ParsedCommand) {
        let Some(session) = self.sessions.get(conn).filter(|_| command.writes && !self.pending.is_empty()) else {
            return;
        };
        let (name, at) = (session.peer.name, session.peer.addrs.legacy_or_first().legacy_str());
        let (entity, cmd) = (&session.peer.entity, loggable(&command.text));
        self.pending.log.push(ClogEntry {
            level: ClogLevel::Info,
            msg: format!("from='{name} {at}' entity='{entity}' cmd='[{cmd}]': finished"),
            channel: "audit".to_owned(),
            ..ClogEntry::default()
        });
    }

    /// Runs `ceph tell mon.X …`.
    pub(crate) fn tell_command(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, command: &ParsedCommand) {
        let (r, mut reply) = match &command.args {
            Ok(args) if !self.may_tell(cx, conn, args) => finish(fail(errno::EACCES, "insufficient caps")),
            _ => self.run_tell(cx, Some(conn), command),
        };
        if let Ok(args) = &command.args
            && reply.rs == NOT_KNOWN
        {
            reply.rs = format!("unknown command prefix {}", args.prefix());
        }
        self.reply_message(cx, r == 0, conn, tid, MCommandReply { r, rs: reply.rs, data: reply.data });
    }

    /// Runs a command from the admin socket, and returns its output.
    pub(crate) fn admin_command(&mut self, cx: &mut Cx, command: &ParsedCommand) -> String {
        let (r, reply) = self.run_tell(cx, None, command);
        match r {
            0 if reply.data.is_empty() => reply.rs,
            0 => String::from_utf8_lossy(&reply.data).into_owned(),
            r => errno::admin_answer(r, &reply.rs),
        }
    }

    fn run_tell(&mut self, cx: &mut Cx, conn: Option<ConnId>, command: &ParsedCommand) -> (i32, Reply) {
        match &command.args {
            Ok(args) if !tell::is_of_cluster(args) => match tell::row(args.prefix()) {
                Some((handler, root)) => finish(self.answer(cx, conn, command, args, (handler, root))),
                None => self.run_command(cx, conn, command),
            },
            _ => self.run_command(cx, conn, command),
        }
    }

    /// Runs a command that the manager passes on. Whether its client may run it is decided already.
    pub(crate) fn run_for_mgr(&mut self, cx: &mut Cx, command: &ParsedCommand) -> (i32, Reply) {
        if let Ok(args) = &command.args
            && let Some(handler) = table_mgr::handler(args.prefix())
        {
            return finish(self.answer(cx, None, command, args, (handler, "")));
        }
        self.run_command(cx, None, command)
    }

    fn run_command(&mut self, cx: &mut Cx, conn: Option<ConnId>, command: &ParsedCommand) -> (i32, Reply) {
        let args = match &command.args {
            Ok(args) => args,
            Err(why) => return finish(fail(errno::EINVAL, why)),
        };
        let prefix = args.prefix();
        if prefix.is_empty() {
            let given = args.get("prefix").is_some();
            let why = if given { "command prefix must not be empty" } else { "command prefix not found" };
            return finish(fail(errno::EINVAL, why));
        }
        if prefix == "get_command_descriptions" {
            let all = rows().map(|row| &row.command).chain(mgr::commands());
            return finish(Ok(Reply::data(types::command::descriptions(all).to_json())));
        }
        let own = rows().map(|row| &row.command).find(|c| c.is_named(prefix));
        let of_mgr = mgr::commands().find(|c| c.is_named(prefix)).filter(|_| own.is_none());
        if own.or(of_mgr).is_some_and(|c| !self.may_run(cx, conn, c, args)) {
            return finish(fail(errno::EACCES, "access denied"));
        }
        if own.is_some_and(types::command::Command::is_deprecated)
            && self.config.bool("mon_debug_deprecated_as_obsolete")
        {
            return finish(fail(errno::EOPNOTSUPP, "command is obsolete; please check usage and/or man page"));
        }
        if of_mgr.is_some() {
            return self.run_by_mgr(cx, command);
        }
        let mark = self.pending.mark();
        let result = choose(args).and_then(|(row, handler)| {
            let reply = self.answer(cx, conn, command, args, (handler, row.root))?;
            self.check_pending_map(command)?;
            Ok(reply.ended(row.end, Format::parse(args.format())))
        });
        if result.is_err() {
            // A command that fails must not change anything.
            self.pending.revert_to(mark);
        }
        finish(result)
    }

    /// Refuses a command whose changes cannot be applied, alone or with those of others in the same proposal. Otherwise every
    /// monitor that leads would fail on it.
    fn check_pending_map(&self, command: &ParsedCommand) -> Result<(), Fail> {
        let map = self.pending.map.as_ref().filter(|_| command.writes);
        map.map_or(Ok(()), PendingMap::check).map_err(|why| match why {
            ApplyError::NoSuchOsd(_) => Fail(errno::EBUSY, format!("{why}, which is being changed; try again")),
            _ => Fail(errno::ERANGE, why.to_string()),
        })
    }

    fn answer(
        &mut self,
        cx: &mut Cx,
        conn: Option<ConnId>,
        command: &ParsedCommand,
        args: &Args,
        (handler, root): (Handler, &'static str),
    ) -> CmdResult {
        handler(&mut Cmd { mon: self, cx, args, data: command.data.clone(), conn, root })
    }

    /// Passes a command on to the manager. Old and some other clients send these to the monitor (Ceph:
    /// `Monitor::handle_command`).
    fn run_by_mgr(&mut self, cx: &mut Cx, command: &ParsedCommand) -> (i32, Reply) {
        let map = self.state.osdmap.clone();
        let (mgr::Reply { r, rs, data }, own) = self.mgr.command_from_monitor(cx.now, &map, &command.text, cx.out);
        let Some(own) = own else { return (r, Reply::data(data).with_message(rs)) };
        let (r, reply) = self.run_for_mgr(cx, &ParsedCommand::new(vec![own], command.data.clone()));
        (r, Reply { data: [&data[..], &reply.data].concat().into(), ..reply })
    }
}

const NOT_KNOWN: &str = "command not known";

/// The row for these arguments. If several commands have the same name, it is the first one whose signature matches.
fn choose(args: &Args) -> Result<(&'static Row, Handler), Fail> {
    let mut refused = Fail(errno::EINVAL, NOT_KNOWN.to_owned());
    for (n, row) in rows().filter(|row| row.command.is_named(args.prefix())).enumerate() {
        match row.command.check(args) {
            Ok(()) => {
                let only_tell = || Fail(errno::EINVAL, "unrecognized command".to_owned());
                return Ok((row, row.handler.ok_or_else(only_tell)?));
            }
            Err(why) if n == 0 => refused = why.into(),
            Err(_) => {}
        }
    }
    Err(refused)
}

fn finish(result: CmdResult) -> (i32, Reply) {
    match result {
        Ok(reply) => (-reply.errno, reply),
        Err(Fail(errno, text)) => (-errno, Reply::message(text)),
    }
}
