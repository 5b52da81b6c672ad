//! Ceph's tools `ceph`, `rados` and `rbd`, on Spirula's client library.

/// Like `print!`, but ends the program if nobody reads its output any more, as SIGPIPE does by default.
macro_rules! out {
    ($($arg:tt)*) => { $crate::tools::print_args(format_args!($($arg)*)) };
}
/// Like `println!`; see `out!`.
macro_rules! outln {
    () => { out!("\n") };
    ($($arg:tt)*) => { $crate::tools::print_args(format_args!("{}\n", format_args!($($arg)*))) };
}

pub mod ceph;
pub mod export_file;
mod given;
mod keys;
pub mod rados;
pub mod rbd;
mod session;
mod signature;

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use monclient::MonAddr;

use self::given::Given;
pub(crate) use self::keys::KeyOptions;
use self::keys::NoAccess;
use self::session::NotOpen;
use crate::conf;
use crate::dir::{self, ClusterDir};
use crate::process;
pub use session::Session;
#[cfg(test)]
pub(crate) use session::wait_for_clients;

/// How to connect: the configuration is that of the command line, `CEPH_CONF`, `SPIRULA_DIR` or the default folder.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connect {
    pub conf: Option<PathBuf>,
    /// `client.admin`.
    pub name: Option<String>,
    /// Monitors to use instead of those in the configuration.
    pub mon_host: Option<String>,
    /// The configuration, instead of a file.
    pub settings: Option<conf::Conf>,
    /// What the command line says about the configuration.
    pub given: Given,
    pub keys: KeyOptions,
    pub timeout: Option<Duration>,
}

/// An option that says how to connect: its names, and what its value does.
type ConnectOption = (&'static [&'static str], fn(&mut Connect, String));

/// All of Ceph's programs have these.
const CONNECT_OPTIONS: [ConnectOption; 9] = [
    (&["-c", "--conf"], |to, v| to.conf = Some(v.into())),
    (&["--dir"], |to, v| to.conf = Some(conf_in(v))),
    (&["-n", "--name"], |to, v| to.name = Some(v)),
    (&["--id", "--user"], |to, v| to.name = Some(format!("client.{v}"))),
    (&["-m", "--mon-host", "--mon_host"], |to, v| to.mon_host = Some(v)),
    (&["-k", "--keyring"], |to, v| to.keys.keyring = Some(v)),
    (&["-K", "--keyfile"], |to, v| to.keys.keyfile = Some(v)),
    (&["--key"], |to, v| to.keys.key = Some(v.into())),
    (&["--cluster"], |to, v| to.keys.cluster = Some(v)),
];

/// The configuration of the cluster in a folder (`--dir`).
pub(crate) fn conf_in(dir: impl Into<PathBuf>) -> PathBuf {
    let dir = dir.into();
    ClusterDir::new(&dir).map_or_else(|_| dir.join("ceph.conf"), |dir| dir.conf_file())
}

/// The configuration for `--cluster NAME`, from the places where Ceph looks.
fn conf_of_cluster(name: &str) -> PathBuf {
    let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
    let files = ["/etc/ceph".into(), home.join(".ceph"), ".".into()].map(|folder| folder.join(format!("{name}.conf")));
    files.iter().find(|file| file.exists()).unwrap_or(&files[0]).clone()
}

/// The configuration if nothing names one: that of the cluster in `./spirula-data`, or else of this host.
pub(crate) fn default_conf() -> PathBuf {
    let here = PathBuf::from("./spirula-data/ceph.conf");
    let of_host = PathBuf::from("/etc/ceph/ceph.conf");
    if !here.exists() && of_host.exists() { of_host } else { here }
}

/// What to do if no monitor can be reached, in a cluster on one machine and in others.
const LOCAL_HELP: &str = "is the cluster running? (`spirula up` starts it)";
const REMOTE_HELP: &str =
    "does a monitor run there (`spirula host start` starts it), and do all firewalls let this port through?";
/// How long to try to reach a monitor.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Connect {
    /// What `CEPH_KEYRING` and `CEPH_ARGS` say, for programs that a person runs. Unknown options in `CEPH_ARGS`
    /// have no effect.
    ///
    /// # Errors
    /// If an option in `CEPH_ARGS` has no value.
    pub fn from_env() -> Result<Self> {
        let mut connect = Self::default();
        connect.keys.keyring = std::env::var("CEPH_KEYRING").ok().filter(|v| !v.is_empty());
        let args = std::env::var("CEPH_ARGS").unwrap_or_default();
        let args: Vec<_> = args.split_whitespace().map(str::to_owned).collect();
        let mut words = Words::new(&connect.given.take_from(&args).context("CEPH_ARGS")?);
        while let Some(word) = words.next() {
            connect.option(&word, &mut words).context("CEPH_ARGS")?;
        }
        Ok(connect)
    }

    /// Reads an option with its value; returns whether `word` is one that says how to connect.
    pub fn option(&mut self, word: &str, words: &mut Words) -> Result<bool> {
        for (names, apply) in CONNECT_OPTIONS {
            if let Some(value) = words.value(word, names)? {
                apply(self, value);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// What the value of an option with this name does.
    pub fn setter(name: &str) -> Option<fn(&mut Self, String)> {
        CONNECT_OPTIONS.iter().find(|(names, _)| names.contains(&name)).map(|(_, apply)| *apply)
    }

    pub fn conf_file(&self) -> PathBuf {
        self.conf
            .clone()
            .or_else(|| std::env::var_os("CEPH_CONF").map(PathBuf::from))
            .or_else(|| self.keys.cluster.as_deref().filter(|name| *name != "ceph").map(conf_of_cluster))
            .or_else(|| std::env::var_os("SPIRULA_DIR").map(|dir| conf_in(PathBuf::from(dir))))
            .unwrap_or_else(default_conf)
    }

    pub fn entity(&self) -> String {
        self.name.clone().unwrap_or_else(|| "client.admin".to_owned())
    }

    /// # Errors
    /// If there is no configuration, or it cannot be read.
    pub fn read_conf(&self) -> Result<conf::Conf> {
        Ok(self.given.over(conf::read(&self.conf_file())?, &self.entity()))
    }

    /// The configuration, and the monitors' addresses.
    ///
    /// # Errors
    /// If there is no configuration, or it names no monitors.
    pub fn monitors(&self) -> Result<(conf::Conf, Vec<types::EntityAddr>)> {
        let file = self.conf_file();
        if !file.exists() && self.mon_host.is_none() && self.settings.is_none() {
            bail!(
                "no cluster configured: {} does not exist; set CEPH_CONF, or use --dir DIR or --conf FILE",
                file.display()
            );
        }
        let conf = match &self.settings {
            Some(settings) => settings.clone(),
            None if file.exists() => conf::read(&file)?,
            None => conf::Conf::default(),
        };
        let conf = self.given.over(conf, &self.entity());
        let addrs = match (conf.get(&self.entity(), "mon_host_override"), &self.mon_host) {
            (Some(text), _) if !text.is_empty() => conf::addresses(text).context("mon_host_override")?,
            (_, Some(text)) => conf::addresses(text).context("--mon-host")?,
            (_, None) => conf::monitors(&conf, &self.entity()).with_context(|| file.display().to_string())?,
        };
        Ok((conf, addrs))
    }

    /// Refuses the configuration of a stopped cluster, if a copy of that would answer.
    fn refuse_stopped_copy(&self) -> Result<()> {
        let dir = dir::of_conf(&self.conf_file()).filter(|_| self.mon_host.is_none() && self.settings.is_none());
        let is_stopped =
            |dir: &ClusterDir| dir.daemons().is_ok_and(|all| all.iter().all(|d| process::pid(dir, d).is_none()));
        dir.filter(|dir| !dir.is_host() && is_stopped(dir)).map_or(Ok(()), |dir| process::refuse_running_copy(&dir))
    }

    /// Opens a session, and waits until a monitor has answered.
    ///
    /// # Errors
    /// One line: what could not be reached, why, and what to do. [`NoAccess`] if it is about a key.
    pub fn open(&self) -> Result<Session> {
        let (conf, addrs) = self.monitors()?;
        self.refuse_stopped_copy()?;
        let who = self.entity();
        let mon_host: Vec<String> = addrs.iter().map(ToString::to_string).collect();
        let is_local = addrs.iter().all(|addr| addr.sock.is_some_and(|sock| sock.ip().is_loopback()));
        let mons = (0..).zip(addrs).map(|(rank, addr)| MonAddr { rank, addrs: addr.into() }).collect();
        let seconds = |name: &str| conf.get(&who, name).and_then(|v| v.parse::<f64>().ok()).filter(|s| *s > 0.0);
        let seconds_option = |name: &str| Duration::try_from_secs_f64(seconds(name)?).ok();
        let mut found = keys::find(&self.key_options(), &conf, &who, &hostname())?;
        let seed = RandomState::new().hash_one(std::process::id());
        let setup = ::rados::Setup {
            mons,
            hostname: hostname(),
            seed,
            // The client's address (with its nonce) must be unique: if this client is blocklisted, a later one with the
            // same process ID must not be.
            nonce: seed as u32,
            op_timeout: seconds_option("rados_osd_op_timeout"),
            mon_timeout: seconds_option("rados_mon_op_timeout"),
            protection: found.protection,
        };
        let id = who.split_once('.').map_or(who.as_str(), |(_, id)| id).to_owned();
        let timeout = self.timeout.or_else(|| seconds_option("client_mount_timeout")).unwrap_or(TIMEOUT);
        let has_key = found.key.is_some();
        Session::open(setup, &id, found.key.take(), timeout).map_err(|why| {
            let unreachable = |what: &str| {
                anyhow!(
                    "cannot reach a monitor at {}: {what} within {} s; {}",
                    mon_host.join(", "),
                    timeout.as_secs_f64(),
                    if is_local { LOCAL_HELP } else { REMOTE_HELP }
                )
            };
            match why {
                NotOpen::Denied(errno) => found.denied(&who, has_key, errno).into(),
                NotOpen::Refused => unreachable("connection refused"),
                NotOpen::NoAnswer => unreachable("no answer"),
                NotOpen::Failed(e) => e,
            }
        })
    }

    /// The cluster is named after a configuration file that was given (Ceph: `md_config_t::get_cluster_name`).
    fn key_options(&self) -> KeyOptions {
        let stem =
            || self.conf.as_deref().filter(|f| f.extension().is_some_and(|e| e == "conf"))?.file_stem()?.to_str();
        let cluster = self.keys.cluster.clone().or_else(|| stem().map(str::to_owned));
        KeyOptions { cluster, ..self.keys.clone() }
    }
}

/// The errno of an error that is about a key; the exit code of `ceph` and `rbd`.
pub(crate) fn access_errno(error: &anyhow::Error) -> Option<i32> {
    error.downcast_ref::<NoAccess>().map(|e| e.errno)
}

/// Sends a command to the manager; returns its result (a negative errno, or 0) and message.
///
/// # Errors
/// If the cluster cannot be reached within `timeout`.
pub fn ask_mgr(
    conf: &std::path::Path,
    command: &serde_json::Value,
    data: Vec<u8>,
    timeout: Duration,
) -> Result<(i32, String)> {
    let connect = Connect { conf: Some(conf.to_owned()), timeout: Some(timeout), ..Connect::default() };
    let request = ::rados::Request::MgrCommand { cmd: command.to_string(), data: data.into() };
    let reply = connect.open()?.command(request)?;
    Ok((reply.r, reply.rs))
}

/// Connects a client that works on images from many threads. It is `client.admin`; without a `key`, it takes that of the
/// configuration.
///
/// # Errors
/// If the cluster cannot be reached within `timeout`.
pub fn client(
    conf: &std::path::Path,
    key: Option<&auth::CryptoKey>,
    timeout: Duration,
) -> Result<std::sync::Arc<dyn ::rbd::Cluster>> {
    client_as(conf, "client.admin", key.map(|key| key.to_base64().to_string()).as_deref(), timeout)
}

/// The same for another entity, with its key in base64.
///
/// # Errors
/// If the cluster cannot be reached within `timeout`, or does not accept the key.
pub fn client_as(
    conf: &std::path::Path,
    entity: &str,
    key: Option<&str>,
    timeout: Duration,
) -> Result<std::sync::Arc<dyn ::rbd::Cluster>> {
    let keys = KeyOptions { key: key.map(|key| key.to_owned().into()), ..KeyOptions::default() };
    let (conf, name) = (Some(conf.to_owned()), Some(entity.to_owned()));
    let connect = Connect { conf, name, keys, timeout: Some(timeout), ..Connect::default() };
    Ok(std::sync::Arc::new(connect.open()?.handle()))
}

pub(crate) fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let short = name.trim().split('.').next().unwrap_or_default();
    if short.is_empty() { "localhost".to_owned() } else { short.to_owned() }
}

/// Reads a file, or standard input for `-`.
pub(crate) fn read_input(path: &str) -> Result<Vec<u8>> {
    if path == "-" {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
        return Ok(bytes);
    }
    std::fs::read(path).with_context(|| format!("cannot read {path}"))
}

/// Writes to a file, or to standard output for `-`.
pub(crate) fn write_output(path: &str, bytes: &[u8]) -> Result<()> {
    if path == "-" {
        return print_bytes(bytes);
    }
    std::fs::write(path, bytes).with_context(|| format!("cannot write {path}"))
}

/// Writes to standard output. It is no error if nobody reads it any more.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(e) if e.kind() != std::io::ErrorKind::BrokenPipe => Err(e).context("cannot write to standard output"),
        _ => Ok(()),
    }
}

/// See `out!`.
pub(crate) fn print_args(text: std::fmt::Arguments<'_>) {
    let mut out = std::io::stdout().lock();
    if out.write_fmt(text).is_err() {
        // Like SIGPIPE, which the runtime disables for the sake of its sockets.
        std::process::exit(128 + libc::SIGPIPE);
    }
}

/// `(2) No such file or directory` (Ceph: `cpp_strerror`).
pub(crate) fn strerror(errno: i32) -> String {
    format!("({}) {}", errno.abs(), types::errno::message(errno))
}

/// The words of a command line, with options such as `--name VALUE`, `--name=VALUE`, `-n VALUE` and `-nVALUE`.
pub(crate) struct Words {
    words: std::collections::VecDeque<String>,
}

impl Words {
    pub fn new(args: &[String]) -> Self {
        Self { words: args.iter().cloned().collect() }
    }

    pub fn next(&mut self) -> Option<String> {
        self.words.pop_front()
    }

    /// The option's value, if `word` is one of its names.
    pub fn value(&mut self, word: &str, names: &[&str]) -> Result<Option<String>> {
        for name in names {
            if word == *name {
                let value = self.next().with_context(|| format!("{name} needs a value"))?;
                return Ok(Some(value));
            }
            let joined = match name.strip_prefix("--") {
                Some(_) => word.strip_prefix(name).and_then(|rest| rest.strip_prefix('=')),
                None => word.strip_prefix(name).filter(|_| !word.starts_with("--")),
            };
            if let Some(value) = joined {
                return Ok(Some(value.to_owned()));
            }
        }
        Ok(None)
    }
}
