//! Logging: destination and levels.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use node::{Level, Logging};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::log_queue::{Batch, LogQueue};
use crate::stdio;

/// The lines of this process, if it is a daemon.
static QUEUE: LazyLock<LogQueue> = LazyLock::new(LogQueue::default);
/// Whether a thread writes them.
static HAS_WRITER: AtomicBool = AtomicBool::new(false);

/// How long a daemon waits for a log that takes no lines, when it ends or is asked to flush it.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);

/// `RUST_LOG` filters lines that are not from the daemon itself; by default those from level INFO on are written.
fn filter() -> EnvFilter {
    EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,spirula=trace"))
}

/// Writes the log of a command line tool to stderr, in order with its other output.
pub fn init_tool_log() {
    // Fails if the process has a log already, which then stays as it is.
    let _ = tracing_subscriber::fmt().with_env_filter(filter()).with_target(false).with_writer(io::stderr).try_init();
}

/// Starts the thread that writes a daemon's log to a file, or to stderr if `None`. To be called once.
///
/// # Errors
/// If the file cannot be opened, or the thread cannot be started.
pub fn init_daemon_log(path: Option<&Path>) -> anyhow::Result<FlushLogOnDrop> {
    let mut file = path.map(LogFile::open).transpose()?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter()).with_target(false).log_internal_errors(false);
    let builder = if file.is_some() { builder.with_ansi(false) } else { builder };
    let _ = builder.with_writer(|| ToQueue).try_init();
    let work = move || {
        loop {
            QUEUE.write_next(|batch| write_batch(&batch, file.as_mut()));
        }
    };
    std::thread::Builder::new().name("log".to_owned()).spawn(work).context("cannot start the thread for the log")?;
    HAS_WRITER.store(true, Ordering::Relaxed);
    Ok(FlushLogOnDrop(()))
}

/// Waits, for a limited time, until all lines so far are written.
pub fn flush_log() {
    if HAS_WRITER.load(Ordering::Relaxed) {
        QUEUE.flush(FLUSH_WAIT_MAX);
    }
}

/// To be kept until the daemon ends, so that its last lines are written.
#[derive(Debug)]
#[must_use]
pub struct FlushLogOnDrop(());

impl Drop for FlushLogOnDrop {
    fn drop(&mut self) {
        flush_log();
    }
}

fn write_batch(batch: &Batch, mut file: Option<&mut LogFile>) {
    if batch.dropped > 0 {
        tracing::warn!("{} log lines were dropped, because the log could not be written fast enough", batch.dropped);
    }
    if let Some(file) = file.as_mut().filter(|_| batch.reopens) {
        match LogFile::open(&file.path) {
            Ok(new) => **file = new,
            Err(error) => tracing::error!("cannot reopen the log file, still writing to the old one: {error:#}"),
        }
    }
    // Lines that cannot be written are lost: a full disk must not stop the daemon.
    let _ = match file {
        Some(log) => log.file.write_all(&batch.text),
        None => io::stderr().write_all(&batch.text),
    };
}

struct LogFile {
    /// For opening it again after it was moved, for example by `logrotate`.
    path: PathBuf,
    file: File,
}

impl LogFile {
    /// Also redirects stderr, to which panics are written.
    fn open(path: &Path) -> anyhow::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let file = file.with_context(|| format!("cannot open the log file {}", path.display()))?;
        stdio::redirect(&file).context("cannot redirect stderr to the log file")?;
        Ok(Self { path: path.to_owned(), file })
    }
}

/// Makes SIGHUP reopen the log file from now on. Needs a running event loop.
///
/// # Errors
/// If signals cannot be received.
pub(crate) fn reopen_on_hangup() -> anyhow::Result<()> {
    let mut hangups = signal(SignalKind::hangup()).context("cannot watch for SIGHUP")?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            QUEUE.request_reopen();
            tracing::info!("SIGHUP: reopened the log");
        }
    });
    // A signal during startup was ignored, so reopen once now.
    QUEUE.request_reopen();
    Ok(())
}

/// Gets one whole line in each call.
struct ToQueue;

impl Write for ToQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log of a node: writes lines, and keeps recent ones in memory, as the node's options say.
#[derive(Debug, Default)]
pub(crate) struct NodeLog {
    logging: Logging,
    kept: VecDeque<String>,
}

impl NodeLog {
    /// Applies the node's current log settings.
    pub fn follow(&mut self, now: Logging) {
        if now == self.logging {
            return;
        }
        let before = std::mem::replace(&mut self.logging, now);
        if before.reopens != now.reopens {
            QUEUE.request_reopen();
        }
        if before.dumps != now.dumps {
            tracing::info!("--- {} lines that were kept in memory:", self.kept.len());
            self.kept.drain(..).for_each(|line| tracing::info!("kept: {line}"));
            tracing::info!("--- end of what was kept");
        }
        if before.flushes != now.flushes {
            flush_log();
        }
        self.keep_at_most(now.recent);
    }

    /// Whether inputs and outputs are logged.
    pub fn logs_steps(&self) -> bool {
        self.logging.own.max(self.logging.keep) >= 20
    }

    /// Whether a message is logged. `is_frequent` says whether it is of a kind that is sent every few seconds.
    pub fn logs_message(&self, is_frequent: impl FnOnce() -> bool) -> bool {
        self.logging.ms >= 5 || self.logging.ms >= 1 && !is_frequent()
    }

    pub fn line(&mut self, level: Level, text: &str) {
        let number = match level {
            Level::Error | Level::Warn => 0,
            Level::Info => 1,
            Level::Debug => 10,
        };
        self.put(level, number, text);
    }

    /// Logs a short description of an input or output.
    pub fn step(&mut self, text: &str) {
        self.put(Level::Debug, 20, text);
    }

    /// Logs a message that was received or sent.
    pub fn message(&mut self, text: &str) {
        if self.logging.written {
            tracing::debug!(target: "spirula", "{text}");
        }
    }

    fn keep_at_most(&mut self, lines: u32) {
        let too_many = self.kept.len().saturating_sub(lines as usize);
        self.kept.drain(..too_many);
    }

    fn put(&mut self, level: Level, number: u8, text: &str) {
        let Logging { own, keep, recent, written, .. } = self.logging;
        if number <= keep {
            self.kept.push_back(text.to_owned());
            self.keep_at_most(recent);
        }
        if number > own || (!written && level != Level::Error) {
            return;
        }
        match level {
            Level::Debug => tracing::debug!(target: "spirula", "{text}"),
            Level::Info => tracing::info!(target: "spirula", "{text}"),
            Level::Warn => tracing::warn!(target: "spirula", "{text}"),
            Level::Error => tracing::error!(target: "spirula", "{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_what_the_second_number_says() {
        let mut node_log = NodeLog::default();
        node_log.line(Level::Info, "one");
        node_log.line(Level::Debug, "two");
        node_log.follow(Logging { keep: 20, own: 0, ..Logging::default() });
        assert!(node_log.logs_steps() && !node_log.logs_message(|| false));
        node_log.line(Level::Debug, "three");
        node_log.step("four");
        assert_eq!(node_log.kept, ["one", "three", "four"]);
        node_log.follow(Logging { keep: 20, own: 0, recent: 2, ..Logging::default() });
        assert_eq!(node_log.kept, ["three", "four"]);
        node_log.step("five");
        assert_eq!(node_log.kept, ["four", "five"]);
        node_log.follow(Logging { keep: 20, own: 0, dumps: 1, ..Logging::default() });
        assert!(node_log.kept.is_empty());
    }
}
