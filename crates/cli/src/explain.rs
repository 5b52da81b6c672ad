//! `spirula explain [PG|OSD|POOL|IMAGE|CODE]`: questions a Spirula or Ceph cluster with ordinary commands, and prints
//! what the answers mean. If no monitor answers, the processes of the cluster's folder still say something.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::explain::{Answers, Asker, Facts, Place, Question, Report, To, explain, explain_image, gather, scrub_list};
use ::rados::{CommandReply, ObjectOp, Reply, Request, TellTarget};
use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use types::{PgId, errno};

use crate::args::{ClusterArg, DirArg};
use crate::dir::{self, ClusterDir, Daemon};
use crate::tools::{Connect, Session, access_errno};
use crate::{asok, conf, process};

#[derive(Debug, Args)]
pub struct ExplainArgs {
    /// A PG (1.7f), OSD (osd.3), pool, image (pool/image) or health check (PG_DEGRADED) [default: the whole cluster]
    #[arg(num_args = 0..=2)]
    pub what: Vec<String>,
    #[command(flatten)]
    pub cluster: ClusterArg,
    /// Output format
    #[arg(short, long, value_parser = ["plain", "json", "json-pretty"], default_value = "plain")]
    pub format: String,
    /// Also save the cluster's answers to a file
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Explain answers saved with --save, without a cluster
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "conf", "save"])]
    pub from: Option<PathBuf>,
}

/// A daemon on this machine that takes longer to answer hangs, or its disk does.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Daemons that take longer hang; monitors that take longer may also have no quorum.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

impl ExplainArgs {
    /// What to explain, in one word: `osd.3` also if somebody writes `osd 3`, as to `ceph`.
    fn target(&self) -> Option<String> {
        match &self.what[..] {
            [] => None,
            [kind, name] if matches!(&kind[..], "pg" | "pool" | "image") => Some(name.clone()),
            words => Some(words.join(".")),
        }
    }
}

/// Prints the explanation. The exit code is 0, or 2 if there is nothing of that name.
///
/// # Errors
/// If there is no cluster.
pub fn run(args: &ExplainArgs) -> Result<i32> {
    let what = args.target();
    let what = what.as_deref();
    if let (Some(image), None, None) = (what.filter(|w| w.contains('/')), &args.from, &args.save)
        && let Some(code) = explain_one_image(args, image)?
    {
        return Ok(code);
    }
    let answers = match &args.from {
        Some(file) => {
            let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
            Answers::parse(&text)
                .map_err(|e| anyhow!("{} was not saved by `spirula explain --save`: {e}", file.display()))?
        }
        None => gather(&mut connect(&args.cluster)?, what),
    };
    if let Some(file) = &args.save {
        std::fs::write(file, answers.to_text()).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let report = match explain(&Facts::decode(&answers), what) {
        Ok(report) => report,
        Err(unknown) => {
            crate::complain!("spirula: {unknown}");
            return Ok(errno::ENOENT);
        }
    };
    print(args, &report)?;
    Ok(0)
}

fn print(args: &ExplainArgs, report: &Report) -> Result<()> {
    let text = match args.format.as_str() {
        "json" => report.to_json().to_string() + "\n",
        "json-pretty" => serde_json::to_string_pretty(&report.to_json())? + "\n",
        _ => report.to_text(),
    };
    crate::tools::print_bytes(text.as_bytes())
}

/// Returns the exit code, or `None` if this is the name of a pool, which may contain a slash.
fn explain_one_image(args: &ExplainArgs, image: &str) -> Result<Option<i32>> {
    let target = connect(&args.cluster)?;
    let place = Place::decode(&target.place());
    let mut session = target.session.map_err(|error| anyhow!("{error}: `spirula explain` says why"))?;
    if ::rbd::Pool::open(Arc::new(session.handle()), image, "").is_ok() {
        return Ok(None);
    }
    match crate::tools::rbd::explained::facts(&mut session, image) {
        Ok(facts) => print(args, &explain_image(&facts).located(&place)).map(|()| Some(0)),
        Err((why, errno)) => {
            crate::complain!("spirula: {why}");
            Ok(Some(errno))
        }
    }
}

/// A cluster that may or may not be running.
pub(crate) struct Target {
    session: std::result::Result<Session, String>,
    /// Its configuration.
    conf: PathBuf,
    /// Its folder, if it is on this machine.
    dir: Option<ClusterDir>,
    /// Those that did not answer once are not asked again, because each question would wait for the timeout.
    unresponsive: Vec<To>,
    timeout: Duration,
}

fn connect(cluster: &ClusterArg) -> Result<Target> {
    Target::open(Connect { conf: Some(cluster.conf()?), ..Connect::from_env()? }, ANSWER_TIMEOUT)
}

/// An answer about this machine for a program that serves the cluster in a folder: its commands are for people in any
/// shell, so that they name the cluster.
pub fn local_answer(dir: &ClusterDir, question: &To) -> Value {
    match question {
        To::LocalProcesses => processes(dir),
        To::Place => {
            let options = options(&dir.conf_file());
            let mut place = json!({"logs": dir.logs(), "host": dir.is_host(), "options": options});
            // On a host, commands find its cluster by themselves.
            if !dir.is_host() || dir.root() != Path::new("/") {
                (place["dir"], place["conf"]) = (json!(dir.root()), json!(dir.conf_file()));
            }
            place["last_errors"] = last_errors(dir);
            place
        }
        _ => Value::Null,
    }
}

/// The monitors' options in `ceph.conf` that `explain` needs: the monitors only tell what is set in their database.
fn options(file: &Path) -> Value {
    let conf = conf::read(file).unwrap_or_default();
    let of = |key: &str| Some((key.to_owned(), json!(conf.get("mon", key)?)));
    Value::Object(["mon_osd_down_out_interval", "mon_osd_min_in_ratio"].into_iter().filter_map(of).collect())
}

impl Target {
    /// Each daemon may take as long as `timeout`.
    ///
    /// # Errors
    /// If the cluster refuses this user, or nothing can be found out without a monitor.
    pub(crate) fn open(connect: Connect, timeout: Duration) -> Result<Self> {
        let conf = connect.conf_file();
        let dir = dir::of_conf(&conf);
        let session = match (Connect { timeout: Some(timeout), ..connect }).open() {
            Ok(session) => Ok(session),
            // Without the cluster's folder, nothing else can be found out.
            Err(e) if dir.is_none() || access_errno(&e).is_some() => return Err(e),
            Err(_) => Err("no monitor answers".to_owned()),
        };
        Ok(Self { session, conf, dir, unresponsive: Vec::new(), timeout })
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.session.is_ok()
    }

    /// Explains the whole cluster; this can be repeated.
    pub(crate) fn explain(&mut self) -> (Report, Facts) {
        self.unresponsive.clear();
        let facts = Facts::decode(&gather(self, None));
        (explain(&facts, None).expect("only a part can be unknown"), facts)
    }

    /// What commands need to find this cluster, unless they would find it anyway.
    fn place(&self) -> Value {
        let mut place = serde_json::Map::new();
        let usual = std::env::var_os("CEPH_CONF").filter(|v| !v.is_empty()).map(PathBuf::from);
        let usual = usual.unwrap_or_else(|| PathBuf::from("/etc/ceph/ceph.conf"));
        if !dir::is_same(&usual, &self.conf) {
            let conf = std::path::absolute(&self.conf).unwrap_or_else(|_| self.conf.clone());
            place.insert("conf".to_owned(), json!(conf));
        }
        if let Some(dir) = &self.dir {
            if !dir::is_same(&DirArg::usual(), dir.root()) {
                place.insert("dir".to_owned(), json!(dir.root()));
            }
            place.insert("logs".to_owned(), json!(dir.logs()));
            place.insert("last_errors".to_owned(), last_errors(dir));
            if dir.is_host() {
                place.insert("host".to_owned(), json!(true));
            }
        }
        place.insert("options".to_owned(), options(&self.conf));
        Value::Object(place)
    }
}

impl Asker for Target {
    fn ask(&mut self, q: &Question) -> std::result::Result<Value, String> {
        if q.to == To::LocalProcesses {
            return Ok(self.dir.as_ref().map_or(json!({}), processes));
        }
        if q.to == To::Place {
            return Ok(self.place());
        }
        if self.unresponsive.contains(&q.to) {
            return Err("no answer".to_owned());
        }
        let session = self.session.as_mut().map_err(|e| e.clone())?;
        let cmd = q.json.to_string();
        let data = Bytes::new();
        let request = match &q.to {
            To::Mon => Request::MonCommand { cmd, data },
            To::Mgr => Request::MgrCommand { cmd, data },
            To::Osd(osd) => Request::Tell { target: TellTarget::Osd(*osd), cmd, data },
            To::Pg(pg) => Request::Tell { target: TellTarget::Osd(primary(session, *pg)?), cmd, data },
            To::Scrub(pg) => scrub_request(*pg, false),
            To::ScrubSnaps(pg) => scrub_request(*pg, true),
            To::LocalProcesses | To::Place => unreachable!("answered above"),
        };
        match session.call_within(request, self.timeout) {
            Some(Reply::Command(reply)) => command_answer(&reply),
            Some(Reply::Op(reply)) if reply.result >= 0 => {
                scrub_list::answer(reply.data(0), matches!(q.to, To::ScrubSnaps(_)))
            }
            Some(Reply::Op(reply)) => Err(errno::message(reply.result)),
            Some(Reply::Failed(e)) => Err(errno::message(e)),
            Some(_) => Err("unexpected answer".to_owned()),
            None => {
                self.unresponsive.push(q.to.clone());
                Err(format!("no answer within {} s", self.timeout.as_secs()))
            }
        }
    }
}

/// Asks for the errors that the last scrub of a PG found.
fn scrub_request(pg: PgId, snapsets: bool) -> Request {
    let ask = scrub_list::question(snapsets);
    Request::Op(Box::new(ObjectOp::on_pg(pg.pool, Vec::new(), pg.seed).push(ask)))
}

fn primary(session: &mut Session, pg: PgId) -> std::result::Result<types::OsdId, String> {
    let map = session.latest_map().map_err(|e| e.to_string())?;
    Some(map.pg_primary(pg)).filter(|osd| *osd >= 0).ok_or_else(|| "the PG has no primary".to_owned())
}

/// The answer as JSON, or as a JSON string if it is plain text.
fn command_answer(reply: &CommandReply) -> std::result::Result<Value, String> {
    if reply.r < 0 {
        let why = if reply.rs.is_empty() { errno::message(reply.r) } else { reply.rs.clone() };
        return Err(why);
    }
    let text = || Value::String(String::from_utf8_lossy(&reply.data).trim().to_owned());
    Ok(serde_json::from_slice(&reply.data).unwrap_or_else(|_| text()))
}

/// Which daemons of a folder are running, and whether they react. All are asked at once.
fn processes(dir: &ClusterDir) -> Value {
    let all: Vec<Daemon> = dir.daemons().unwrap_or_default();
    let states = std::thread::scope(|scope| {
        let asked: Vec<_> = all.iter().map(|d| (d.to_string(), scope.spawn(|| process_state(dir, d)))).collect();
        asked.into_iter().map(|(name, state)| (name, state.join().unwrap_or(Value::Null))).collect()
    });
    Value::Object(states)
}

/// The errors with which the logs of a folder's daemons end. One that cannot start has no other way to tell.
fn last_errors(dir: &ClusterDir) -> Value {
    let all: Vec<Daemon> = dir.daemons().unwrap_or_default();
    all.iter().filter_map(|daemon| Some((daemon.to_string(), process::last_error(dir, daemon)?))).collect()
}

/// See [`To::LocalProcesses`].
fn process_state(dir: &ClusterDir, daemon: &Daemon) -> Value {
    let Some(pid) = process::pid(dir, daemon) else { return json!(false) };
    if process::is_suspended(pid) {
        return json!(format!("suspended {pid}"));
    }
    let socket = dir.socket(daemon);
    match asok::ask(&socket, &json!({"prefix": "version"}), PING_TIMEOUT) {
        // A daemon that is starting or stopping has no socket.
        Err(_) if socket.exists() && process::pid(dir, daemon) == Some(pid) => json!("silent"),
        _ => json!(true),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ExplainArgs,
    }

    #[test]
    fn two_words_name_what_one_does() {
        let target = |line: &str| Line::parse_from(line.split(' ')).args.target();
        assert_eq!(target("explain"), None);
        for (words, one) in [("osd 3", "osd.3"), ("osd.3", "osd.3"), ("pg 1.7f", "1.7f"), ("pool data", "data")] {
            assert_eq!(target(&format!("explain {words}")).as_deref(), Some(one));
        }
    }
}
