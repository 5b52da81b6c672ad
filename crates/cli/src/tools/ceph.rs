//! `ceph`: sends commands to the cluster and its daemons, which also describe the commands that they offer.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use ::rados::{CommandReply, Event, Request, TellTarget};
use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use serde_json::{Value, json};
use types::{PgId, errno};

use super::signature::{Signature, parse, parse_descriptions};
use super::{Connect, Session, Words, access_errno, print_bytes, read_input, write_output};

const USAGE: &str =
    "usage: ceph [-h] [-c CONF | --dir DIR] [-i INPUT_FILE] [-o OUTPUT_FILE] [-n NAME | --id ID] [-k KEYRING] [-s] \
[-f {json,json-pretty,xml,xml-pretty,plain,yaml}] [--connect-timeout SECONDS] [command ...]
  ceph -s                         show the cluster's status
  ceph -w                         show the cluster's status, then follow its log
  ceph -h WORDS                   list the commands that start with these words
  ceph tell TYPE.ID COMMAND       send a command to one daemon
  ceph daemon SOCKET COMMAND      send a command over an admin socket
";

/// How secrets of the types aes and aes256k begin in Base64.
const SECRET_PREFIXES: [&str; 2] = ["AQ", "Ag"];

/// A daemon on this machine that takes longer hangs.
const ASOK_TIMEOUT: Duration = Duration::from_secs(30);
/// An OSD answers `compact` when it has rewritten all its metadata.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
struct Options {
    connect: Connect,
    input: Option<String>,
    output: Option<String>,
    format: Option<String>,
    help: bool,
    version: bool,
    /// `-w`: the lowest level of the cluster log to show.
    watch: Option<&'static str>,
    /// `*` for all channels.
    watch_channel: Option<String>,
    /// From `--admin-daemon` or `daemon`.
    socket: Option<String>,
    /// The interval of `iostat`.
    period: Option<Duration>,
    words: Vec<String>,
}

/// Seconds from `min` to a million.
fn seconds(option: &str, text: &str, min: f64) -> Result<Duration> {
    let number = text.parse::<f64>().ok().filter(|n| !n.is_nan());
    let number = number.with_context(|| format!("{option}: '{text}' is not a number"))?;
    Ok(Duration::from_secs_f64(number.clamp(min, 1e6)))
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut o = Self { connect: Connect::from_env()?, ..Self::default() };
        let mut words = Words::new(&o.connect.given.take_from(args)?);
        while let Some(word) = words.next() {
            if !o.words.is_empty()
                && let Some(v) = words.value(&word, &["--key"])?
            {
                // Commands such as `config-key get` have an argument of this name. A mistyped secret must not become
                // one, since errors print arguments.
                match SECRET_PREFIXES.iter().any(|prefix| v.starts_with(prefix)) {
                    true => o.connect.keys.key = Some(v.into()),
                    false => o.words.extend(["--key".to_owned(), v]),
                }
                continue;
            }
            if o.connect.option(&word, &mut words)? {
                continue;
            }
            if let Some(v) = words.value(&word, &["-i", "--in-file"])? {
                o.input = Some(v);
            } else if let Some(v) = words.value(&word, &["-o", "--out-file"])? {
                o.output = Some(v);
            } else if let Some(v) = words.value(&word, &["-f", "--format"])? {
                if !["json", "json-pretty", "xml", "xml-pretty", "plain", "yaml"].contains(&v.as_str()) {
                    bail!("--format: '{v}' is not one of json, json-pretty, xml, xml-pretty, plain, yaml");
                }
                o.format = Some(v);
            } else if let Some(v) = words.value(&word, &["--connect-timeout"])? {
                o.connect.timeout = Some(seconds("--connect-timeout", &v, 0.001)?);
            } else if let Some(v) = words.value(&word, &["--watch-channel", "-W"])? {
                o.watch_channel = Some(v);
                o.watch = o.watch.or(Some("log-info"));
            } else if let Some(v) = words.value(&word, &["--admin-daemon"])? {
                o.socket = Some(v);
            } else if let Some(v) = words.value(&word, &["--period", "-p"])? {
                o.period = Some(seconds("--period", &v, 0.0)?);
            } else {
                match word.as_str() {
                    "-s" | "--status" => o.words.push("status".to_owned()),
                    "-h" | "--help" => o.help = true,
                    "-v" | "--version" => o.version = true,
                    // `--` may be before the options for `injectargs`.
                    "--verbose" | "--concise" | "--block" | "--" => {}
                    "-w" | "--watch" | "--watch-info" => o.watch = Some("log-info"),
                    "--watch-debug" => o.watch = Some("log-debug"),
                    "--watch-sec" => o.watch = Some("log-sec"),
                    "--watch-warn" => o.watch = Some("log-warn"),
                    "--watch-error" => o.watch = Some("log-error"),
                    _ => o.words.push(word),
                }
            }
        }
        if o.words.first().is_some_and(|w| w == "daemon") {
            let name = o.words.get(1).cloned().context("usage: ceph daemon NAME COMMAND")?;
            o.words.drain(..2);
            o.socket = Some(name);
        }
        Ok(o)
    }
}

/// Runs `ceph` with these arguments, and returns its exit code.
///
/// # Errors
/// If the command cannot be sent.
pub fn run(args: &[String]) -> Result<i32> {
    let o = Options::parse(args)?;
    if o.version {
        outln!("{}", types::version::full());
        return Ok(0);
    }
    if let Some(socket) = &o.socket {
        return daemon(&o, socket);
    }
    if let Some(level) = o.watch {
        return watch(&o, level);
    }
    if o.words.is_empty() && !o.help {
        out!("{USAGE}");
        return Ok(0);
    }
    let mut session = match o.connect.open() {
        Ok(session) => session,
        Err(e) if o.help => {
            out!("{USAGE}");
            return Err(e.context("cannot list the commands without a cluster"));
        }
        Err(e) if access_errno(&e) == Some(errno::EACCES) => {
            crate::complain!("spirula: {e:#}");
            return Ok(errno::EACCES);
        }
        Err(e) => return Err(e),
    };
    if o.help {
        return help(&mut session, &o.words);
    }
    let input = o.input.as_deref().map(read_input).transpose()?.unwrap_or_default();
    if o.words == ["iostat"] {
        return poll(&mut session, &o);
    }
    let (targets, words) = targets(&mut session, &o.words)?;
    let mut code = 0;
    for target in &targets {
        let prefix = if targets.len() > 1 { format!("{}: ", target.name()) } else { String::new() };
        let reply = run_command(&mut session, target, &words, &o, &input)?;
        code = show(&o, &reply, &prefix)?.max(code);
    }
    Ok(code)
}

/// `ceph iostat`: prints a line per second until Ctrl-C.
fn poll(session: &mut Session, o: &Options) -> Result<i32> {
    /// The header is repeated after so many lines.
    const ROWS: u32 = 20;
    let period = o.period.unwrap_or(Duration::from_secs(1));
    for n in 0_u32.. {
        let mut words = vec!["iostat".to_owned(), "80".to_owned()];
        if n.is_multiple_of(ROWS) {
            words.push("--print-header".to_owned());
        }
        let reply = run_command(session, &Target::Cluster, &words, o, &[])?;
        let code = show(o, &reply, "")?;
        if code != 0 || period.is_zero() {
            return Ok(code);
        }
        std::thread::sleep(period);
    }
    Ok(0)
}

/// `ceph -w`: shows the cluster's status, then follows its log until Ctrl-C.
fn watch(o: &Options, level: &str) -> Result<i32> {
    let mut session = o.connect.open()?;
    let words = ["status".to_owned()];
    let reply = run_command(&mut session, &Target::Cluster, &words, o, &[])?;
    let code = show(o, &reply, "")?;
    if code != 0 {
        return Ok(code);
    }
    outln!();
    session.submit(Request::WatchLog(level.to_owned()));
    let channel = o.watch_channel.as_deref().unwrap_or("cluster");
    loop {
        if let Some(Event::Log(e)) = session.next_event(Duration::from_secs(3600))
            && (channel == "*" || e.channel == channel)
        {
            let line = format!("{} {} {} {}\n", e.stamp, e.name, e.level.tag(), e.msg);
            print_bytes(line.as_bytes())?;
        }
    }
}

/// Who gets a command.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// The monitors, or the manager if it serves the command.
    Cluster,
    Daemon(TellTarget, String),
    /// The primary of a PG.
    Pg(PgId),
}

impl Target {
    fn name(&self) -> String {
        match self {
            Self::Cluster => "mon.".to_owned(),
            Self::Daemon(_, name) => name.clone(),
            Self::Pg(pg) => format!("pg.{pg}"),
        }
    }
}

/// Removes `tell NAME` from the command, and finds the target of `tell NAME …` and `pg N …`.
fn targets(session: &mut Session, words: &[String]) -> Result<(Vec<Target>, Vec<String>)> {
    let word = |n: usize| words.get(n).map(String::as_str).unwrap_or_default();
    if word(0) == "pg"
        && let Ok(pg) = word(1).parse()
    {
        return Ok((vec![Target::Pg(pg)], words.to_vec()));
    }
    if word(0) != "tell" {
        return Ok((vec![Target::Cluster], words.to_vec()));
    }
    let rest = words.get(2..).unwrap_or_default().to_vec();
    if rest.is_empty() {
        bail!("\"ceph tell\" requires additional arguments. Try \"ceph tell <name> <command> [options...]\" instead.");
    }
    let name = word(1);
    if let Ok(pg) = name.parse::<PgId>() {
        return Ok((vec![Target::Pg(pg)], rest));
    }
    let (kind, id) = name.split_once('.').unwrap_or((name, ""));
    let found = match (kind, id) {
        ("osd", "*") => {
            let map = session.latest_map()?;
            let up = map.osds().filter(|osd| map.is_up(*osd));
            up.map(|osd| Target::Daemon(TellTarget::Osd(osd), format!("osd.{osd}"))).collect()
        }
        ("osd", id) => {
            let osd = id.parse().map_err(|_| anyhow!("error handling command target: osd id {id} not integer"))?;
            vec![Target::Daemon(TellTarget::Osd(osd), name.to_owned())]
        }
        ("mon", "*") => mon_names(session)?
            .into_iter()
            .map(|mon| Target::Daemon(TellTarget::Mon(mon.clone()), format!("mon.{mon}")))
            .collect(),
        ("mon", id) => vec![Target::Daemon(TellTarget::Mon(id.to_owned()), name.to_owned())],
        ("mgr", _) => vec![Target::Daemon(TellTarget::Mgr, name.to_owned())],
        _ => {
            bail!(
                "error handling command target: unknown type {kind}; use a name like osd.1, mon.a or mgr, or a PG like 1.7f"
            )
        }
    };
    Ok((found, rest))
}

fn mon_names(session: &mut Session) -> Result<Vec<String>> {
    let cmd = json!({"prefix": "mon dump", "format": "json"}).to_string();
    let reply = session.command(Request::MonCommand { cmd, data: Bytes::new() })?;
    let dump: Value = serde_json::from_slice(&reply.data).context("invalid answer to `mon dump`")?;
    let mons = dump.get("mons").and_then(Value::as_array).cloned().unwrap_or_default();
    Ok(mons.iter().filter_map(|m| m.get("name")?.as_str().map(str::to_owned)).collect())
}

fn send(session: &mut Session, target: &Target, to_mgr: bool, json: &Value, data: Bytes) -> Result<CommandReply> {
    let cmd = json.to_string();
    let request = match target {
        Target::Cluster if to_mgr => Request::MgrCommand { cmd, data },
        Target::Cluster => Request::MonCommand { cmd, data },
        Target::Daemon(target, _) => Request::Tell { target: target.clone(), cmd, data },
        Target::Pg(pg) => {
            let osd = session.latest_map()?.pg_primary(*pg);
            if osd < 0 {
                let rs = format!("PG {pg} has no primary, or does not exist");
                return Ok(CommandReply { r: -errno::ENOENT, rs, data: Bytes::new() });
            }
            let mut json = json.clone();
            json["pgid"] = pg.to_string().into();
            Request::Tell { target: TellTarget::Osd(osd), cmd: json.to_string(), data }
        }
    };
    session.command(request)
}

fn descriptions(session: &mut Session, target: &Target) -> Result<std::result::Result<Vec<Signature>, i32>> {
    let json = json!({"prefix": "get_command_descriptions"});
    let reply = send(session, target, false, &json, Bytes::new())?;
    if reply.r != 0 {
        return Ok(Err(reply.r));
    }
    Ok(Ok(parse_descriptions(&reply.data).context("invalid list of commands from the daemon")?))
}

/// Runs a command on one target.
fn run_command(
    session: &mut Session,
    target: &Target,
    words: &[String],
    o: &Options,
    input: &[u8],
) -> Result<CommandReply> {
    let table = match descriptions(session, target)? {
        Ok(table) => table,
        Err(r) => {
            let rs = format!("problem getting command descriptions from {}", target.name());
            return Ok(CommandReply { r, rs, data: Bytes::new() });
        }
    };
    let mut parsed = match parse(&table, words) {
        Ok(parsed) => parsed,
        Err(advice) => {
            eprint!("{advice}");
            return Ok(CommandReply { r: -errno::EINVAL, rs: "invalid command".to_owned(), data: Bytes::new() });
        }
    };
    if let Some(format) = &o.format {
        parsed.json.insert("format".to_owned(), json!(format));
    }
    let json = Value::Object(parsed.json);
    let mut reply = send(session, target, parsed.to_mgr, &json, Bytes::copy_from_slice(input))?;
    if reply.r < 0 && reply.rs.is_empty() {
        reply.rs = types::errno::message(reply.r);
    }
    if reply.rs.is_empty() && o.format.is_none() && std::io::stderr().is_terminal() && is_unhealthy(words, &reply.data)
    {
        "run `spirula explain` for the causes, their effects and what helps".clone_into(&mut reply.rs);
    }
    Ok(reply)
}

/// Whether this is the status of an unhealthy cluster.
fn is_unhealthy(words: &[String], answer: &[u8]) -> bool {
    let asked = words.first().is_some_and(|w| w == "health" || w == "status");
    asked && ["HEALTH_WARN", "HEALTH_ERR"].iter().any(|s| answer.windows(s.len()).any(|w| w == s.as_bytes()))
}

/// Prints an answer like Ceph's `ceph`, and returns the exit code.
fn show(o: &Options, reply: &CommandReply, prefix: &str) -> Result<i32> {
    match &o.output {
        Some(file) => write_output(file, &reply.data)?,
        None => {
            let mut text = Vec::new();
            // Ceph's `ceph` prints an empty line before JSON, and scripts may skip it.
            if o.format.as_ref().is_some_and(|f| f.starts_with("json")) {
                text.push(b'\n');
            }
            if !reply.data.is_empty() {
                text.extend_from_slice(prefix.as_bytes());
                match prefix {
                    "" => text.extend_from_slice(&reply.data),
                    _ => {
                        text.extend_from_slice(reply.data.trim_ascii_end());
                        text.push(b'\n');
                    }
                }
            }
            print_bytes(&text)?;
        }
    }
    std::io::stdout().flush().ok();
    if reply.r < 0 {
        crate::complain!("Error {}: {}", errno::name(reply.r).unwrap_or("Unknown"), reply.rs);
        return Ok(-reply.r);
    }
    if !reply.rs.is_empty() {
        crate::complain!("{prefix}{}", reply.rs);
    }
    Ok(0)
}

fn help(session: &mut Session, words: &[String]) -> Result<i32> {
    out!("{USAGE}");
    match descriptions(session, &Target::Cluster)? {
        Err(r) => bail!("cannot get the list of commands: {}", types::errno::message(r)),
        Ok(table) => {
            outln!("\n Monitor commands: \n =================");
            for s in table.iter().filter(|s| !s.is_hidden() && s.starts_with(words)) {
                outln!("{:<40} {}", s.usage(), s.help());
            }
        }
    }
    Ok(0)
}

/// `ceph daemon NAME …`: uses an admin socket, given as a path or as the name of a daemon of the configured cluster.
fn daemon(o: &Options, name: &str) -> Result<i32> {
    let path = if name.contains('/') {
        name.into()
    } else {
        let conf = o.connect.conf_file();
        let dir = conf.parent().unwrap_or(std::path::Path::new("."));
        dir.join("run").join(format!("{name}.asok"))
    };
    let words = o.words.join(" ");
    let command = match serde_json::from_str::<Value>(&words) {
        Ok(json @ Value::Object(_)) => json,
        _ => {
            let table = crate::asok::ask(&path, &json!({"prefix": "get_command_descriptions"}), ASOK_TIMEOUT)?;
            match parse_descriptions(table.as_bytes()).ok().map(|t| parse(&t, &o.words)) {
                Some(Ok(parsed)) => Value::Object(parsed.json),
                // The daemon may know commands that it does not describe.
                _ => json!({"prefix": words}),
            }
        }
    };
    let timeout = if command["prefix"] == "compact" { COMPACT_TIMEOUT } else { ASOK_TIMEOUT };
    let answer = crate::asok::ask(&path, &command, timeout)?;
    print_bytes(answer.as_bytes())?;
    if !answer.ends_with('\n') {
        outln!();
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Options {
        Options::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).expect("it is complete")
    }

    #[test]
    fn named_arguments_of_commands_are_not_taken_for_options() {
        for line in ["config-key get --key k", "device ls-by-host --host vm1"] {
            assert_eq!(parsed(line).words.join(" "), line);
        }
        for line in
            ["status --key AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA==", "status --key AgAAAA", "--key mistyped status"]
        {
            let o = parsed(line);
            assert!(o.words == ["status"] && o.connect.keys.key.is_some(), "{line}");
        }
    }
}
