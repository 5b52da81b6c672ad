//! Crash reports: a daemon that panics or gets a fatal signal leaves one in the cluster's folder, and sends it to the
//! monitors when it starts again.
//!
//! A report is a JSON file, `crash/ID/meta`, and moves to `crash/posted/` when the monitors have it. Format and folders
//! are Ceph's (`handle_fatal_signal`, and the program `ceph-crash`, which posts reports).

use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use cli::dir::{ClusterDir, Daemon};
use serde_json::json;
use types::{UTime, Uuid};

use crate::{fatal_signal, machine};

/// Reports are limited in size, since the monitors store them.
const FRAMES_MAX: usize = 100;
const MESSAGE_MAX: usize = 4_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);

/// From now on, the first panic or fatal signal in any thread of this process leaves a report.
pub fn install_hook(dir: &ClusterDir, daemon: &Daemon) {
    let (folder, entity) = (dir.crash(), daemon.to_string());
    let previous = std::panic::take_hook();
    if let Err(e) = fatal_signal::install(&note(dir, daemon)) {
        tracing::warn!("crashes by signals will not be reported: {e}");
    }
    std::panic::set_hook(Box::new(move |info| {
        // The panic's message bypasses the log's queue, and the process may abort after it.
        runtime::flush_log();
        previous(info);
        if !fatal_signal::may_report() {
            return;
        }
        match write(&folder, &entity, SystemTime::now(), &Crash::of_panic(info)) {
            Ok(id) => tracing::error!("{entity} crashed; the report is {}", folder.join(id).display()),
            Err(e) => tracing::error!("{entity} crashed; cannot write a crash report: {e:#}"),
        }
        runtime::flush_log();
    }));
}

/// What a fatal signal leaves behind.
fn note(dir: &ClusterDir, daemon: &Daemon) -> PathBuf {
    dir.crash().join(format!("{daemon}.signal"))
}

/// What differs between crashes.
#[derive(Default)]
struct Crash {
    message: String,
    file: String,
    line: u32,
    thread: String,
    backtrace: Vec<String>,
}

impl Crash {
    fn of_panic(info: &PanicHookInfo) -> Self {
        let payload = info.payload();
        let message = payload.downcast_ref::<&str>().copied();
        let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("panic");
        Self {
            message: message.chars().take(MESSAGE_MAX).collect(),
            file: info.location().map_or("", |at| at.file()).to_owned(),
            line: info.location().map_or(0, |at| at.line()),
            thread: std::thread::current().name().unwrap_or_default().to_owned(),
            backtrace: frames(&Backtrace::force_capture().to_string()),
        }
    }

    fn of_signal(note: &[u8]) -> Self {
        let (signal, thread) = fatal_signal::read_note(note);
        Self { message: format!("ended by {signal}; the daemon's log may say why"), thread, ..Self::default() }
    }
}

/// Writes the report of an earlier process that a signal has ended.
fn report_signal(dir: &ClusterDir, daemon: &Daemon) -> Result<()> {
    let path = note(dir, daemon);
    let Ok(note) = std::fs::read(&path) else { return Ok(()) };
    let at = std::fs::metadata(&path)?.modified()?;
    write(&dir.crash(), &daemon.to_string(), at, &Crash::of_signal(&note))?;
    std::fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
}

fn write(folder: &Path, entity: &str, at: SystemTime, crash: &Crash) -> Result<String> {
    let now = UTime::from_duration(at.duration_since(SystemTime::UNIX_EPOCH)?);
    let random = runtime::entropy()?;
    let id = format!("{}_{}", now.zulu(), Uuid(*random.first_chunk().expect("of 32")));
    let kind = entity.split('.').next().unwrap_or_default();
    let metadata = machine::metadata();
    let machine = |key: &str| metadata.get(key).cloned().unwrap_or_default();
    let report = json!({
        "crash_id": id,
        "timestamp": now.zulu(),
        "process_name": format!("ceph-{kind}"),
        "entity_name": entity,
        "ceph_version": types::version::short(),
        "utsname_hostname": machine::hostname(),
        "utsname_sysname": "Linux",
        "utsname_release": machine("kernel_version"),
        "utsname_version": machine("kernel_description"),
        "utsname_machine": machine("arch"),
        "os_name": machine("distro_description"),
        "os_id": machine("distro"),
        "os_version_id": machine("distro_version"),
        "assert_msg": crash.message,
        "assert_file": crash.file,
        "assert_line": crash.line,
        "assert_thread_name": crash.thread,
        "backtrace": crash.backtrace,
    });
    let folder = folder.join(&id);
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    cli::dir::write_file(&folder.join("meta"), &format!("{report:#}\n"))?;
    Ok(id)
}

/// Converts the standard library's backtrace (a line with a number and a name, then perhaps one with a location) to
/// frames in Ceph's form, `(function) [file:line]`.
fn frames(text: &str) -> Vec<String> {
    let mut frames: Vec<String> = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some(place) = line.strip_prefix("at ") {
            if let Some(last) = frames.last_mut().filter(|f| !f.ends_with(']')) {
                last.push_str(&format!(" [{place}]"));
            }
        } else if let Some((_, name)) = line.split_once(": ") {
            frames.push(format!("({name})"));
        }
    }
    // Skips the frames of the panic machinery, which are always the same.
    let begin = frames.iter().position(|f| f.contains("rust_begin_unwind") || f.contains("begin_panic_handler"));
    frames.drain(..begin.map_or(0, |at| at + 1));
    frames.truncate(FRAMES_MAX);
    // Programs that read this take everything before the last space as the function.
    frames.iter_mut().filter(|f| !f.ends_with(']')).for_each(|f| f.push_str(" [?]"));
    frames
}

/// Sends this daemon's new crash reports to the monitors, in the background. Retries until it succeeds, because the
/// monitors may still be starting.
pub fn post(dir: &ClusterDir, daemon: &Daemon) {
    if let Err(e) = report_signal(dir, daemon) {
        tracing::warn!("cannot write a crash report: {e:#}");
    }
    let (dir, daemon) = (dir.clone(), daemon.clone());
    if unposted(&dir, &daemon).is_empty() {
        return;
    }
    let work = move || {
        for report in unposted(&dir, &daemon) {
            while let Err(e) = post_one(&dir, &report) {
                tracing::warn!("cannot send the crash report {} yet: {e:#}", report.display());
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    };
    if let Err(e) = std::thread::Builder::new().name("crash-report".to_owned()).spawn(work) {
        tracing::warn!("cannot start a thread to send crash reports: {e}");
    }
}

fn unposted(dir: &ClusterDir, daemon: &Daemon) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir.crash()).into_iter().flatten().flatten();
    let name = daemon.to_string();
    let is_ours = |path: &PathBuf| {
        let meta = std::fs::read_to_string(path.join("meta")).unwrap_or_default();
        let meta: serde_json::Value = serde_json::from_str(&meta).unwrap_or_default();
        meta["entity_name"] == name.as_str()
    };
    let mut found: Vec<PathBuf> = entries.map(|e| e.path()).filter(is_ours).collect();
    found.sort();
    found
}

fn post_one(dir: &ClusterDir, report: &Path) -> Result<()> {
    let json = std::fs::read(report.join("meta")).with_context(|| format!("cannot read {}", report.display()))?;
    let (r, why) = cli::tools::ask_mgr(&dir.conf_file(), &json!({"prefix": "crash post"}), json, TIMEOUT)?;
    if r != 0 {
        bail!("`crash post` failed: {r} {why}");
    }
    let posted = dir.crash().join("posted");
    std::fs::create_dir_all(&posted).with_context(|| format!("cannot create {}", posted.display()))?;
    let name = report.file_name().context("a report has a name")?;
    std::fs::rename(report, posted.join(name)).with_context(|| format!("cannot move {}", report.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_start_with_the_function_that_panicked() {
        let text = "   0: std::backtrace::Backtrace::force_capture\n   1: __rustc::rust_begin_unwind\n             at /x/p.rs:1:2\n   \
                    2: pg::log::check\n             at ./crates/pg/src/log.rs:7:9\n   3: osd::run\n";
        assert_eq!(frames(text), ["(pg::log::check) [./crates/pg/src/log.rs:7:9]", "(osd::run) [?]"]);
    }
}
