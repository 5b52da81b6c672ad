//! Starts, finds, stops and kills daemons as processes. A process is identified by the PID in the daemon's PID file,
//! but only if its command line is that of the daemon, because the system may have reused the PID.

#![allow(unsafe_code, reason = "some system calls have no safe interface")]

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::dir::{self, ClusterDir, Daemon};
use crate::read_progress::ReadProgress;
use crate::{asok, conf, interrupt, osd_folder};

const POLL: Duration = Duration::from_millis(10);
/// After this time, a daemon that does not answer is looked at again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the progress of a slow start is shown.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);
/// How long a daemon may take to start after its last progress.
const AFTER_PROGRESS: Duration = Duration::from_secs(30);

/// The time by which a daemon must have started. It moves on while the daemon converts its store, or reads all of it.
struct StartDeadline {
    at: Instant,
    shown: Instant,
    reads: Option<ReadProgress>,
}

impl StartDeadline {
    fn after(timeout: Duration, pid: Option<u32>) -> Self {
        let reads = pid.map(|pid| ReadProgress::new(pid, 20 * POLL));
        Self { at: Instant::now() + timeout, shown: Instant::now(), reads }
    }

    fn has_passed(&mut self, dir: &ClusterDir, daemon: &Daemon) -> bool {
        let now = Instant::now();
        // Every start reads something, which is not worth a line.
        let reads = self.reads.as_mut().filter(|_| self.at < now + AFTER_PROGRESS * 2 / 3);
        if let Some(progress) = osd_folder::start_progress(dir, daemon, reads) {
            self.at = self.at.max(now + AFTER_PROGRESS);
            if now >= self.shown + PROGRESS_EVERY {
                self.shown = now;
                crate::say!("{progress}");
            }
        }
        now > self.at
    }
}

/// The PID of a running daemon. If its PID file does not have that, all processes are searched: its starter may have been
/// killed before writing it, and under systemd the daemon writes it only when its store is open.
pub fn pid(dir: &ClusterDir, daemon: &Daemon) -> Option<i32> {
    let written = std::fs::read_to_string(dir.pid_file(daemon)).ok().and_then(|text| text.trim().parse().ok());
    let is_it = |pid: &i32| is_daemon(*pid, dir, daemon);
    written.filter(is_it).or_else(|| all_processes().find(is_it))
}

fn all_processes() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Whether the process `pid` is this daemon of this folder, and is running.
fn is_daemon(pid: i32, dir: &ClusterDir, daemon: &Daemon) -> bool {
    daemon_of(pid).is_some_and(|(its, folder)| its == *daemon && is_in(pid, &folder, dir))
        && state(pid) == State::Running
}

/// The daemon and the folder on a process's command line.
fn daemon_of(pid: i32) -> Option<(Daemon, PathBuf)> {
    let cmdline = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let mut args: Vec<&[u8]> = cmdline.split(|b| *b == 0).skip_while(|arg| *arg != b"run-daemon").collect();
    let at = args.windows(2).position(|pair| pair[0] == b"--dir")?;
    let folder = std::ffi::OsStr::from_bytes(args.remove(at + 1)).into();
    Some((args.iter().find_map(|arg| str::from_utf8(arg).ok()?.parse().ok())?, folder))
}

/// Whether a daemon that was started in `folder` belongs to `dir`. If that was renamed since, its open log shows where it is.
fn is_in(pid: i32, folder: &Path, dir: &ClusterDir) -> bool {
    let log = || std::fs::read_link(format!("/proc/{pid}/fd/2")).unwrap_or_default();
    let has_moved = || !folder.exists() && log().ancestors().nth(2).is_some_and(|now| dir::is_same(now, dir.root()));
    dir::is_same(folder, dir.root()) || !dir.is_host() && has_moved()
}

/// Refuses a folder while a copy of it runs. The two have the same ports and keys, so its daemons would join the other
/// cluster, and its clients would change that.
pub(crate) fn refuse_running_copy(dir: &ClusterDir) -> Result<()> {
    let identity = |dir: &ClusterDir| {
        let conf = dir.conf().ok()?;
        Some((conf.get("global", "fsid")?.to_owned(), *conf::monitors(&conf, "client.admin").ok()?.first()?))
    };
    let Some(ours) = identity(dir).filter(|_| !dir.is_host()) else { return Ok(()) };
    for pid in all_processes() {
        if let Some((_, folder)) = daemon_of(pid)
            && !is_in(pid, &folder, dir)
            && dir::is_same(format!("/proc/{pid}/ns/net").as_ref(), "/proc/self/ns/net".as_ref())
            && identity(&ClusterDir::new(&folder)?).as_ref() == Some(&ours)
        {
            bail!(
                "the ports of {dir} are in use by a copy of this cluster: stop that first, with `spirula down --dir {}`",
                folder.display()
            );
        }
    }
    Ok(())
}

/// Whether a process was stopped by a signal, and waits for SIGCONT.
pub fn is_suspended(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().next());
    matches!(state, Some("T" | "t"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// Killed or exiting, but still in possession of its ports and its store. It may have no command line any more, and
    /// may still accept connections.
    Exiting,
    Gone,
}

/// Bits of the flags in `/proc/PID/stat`: an exiting process, and a kernel thread.
const PF_EXITING: u64 = 0x4;
const PF_KTHREAD: u64 = 0x20_0000;

fn state(pid: i32) -> State {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let stat = read("stat");
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let (Some(letter), Some(flags)) = (fields.first(), fields.get(6).and_then(|f| f.parse::<u64>().ok())) else {
        return State::Gone;
    };
    // The main thread may be a zombie while another thread still waits for the disk.
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    if *letter == "X" || flags & PF_KTHREAD != 0 || *letter == "Z" && threads() <= 1 {
        return State::Gone;
    }
    let status = read("status");
    let pending = status.lines().filter_map(|l| l.strip_prefix("SigPnd:").or_else(|| l.strip_prefix("ShdPnd:")));
    let killed = pending.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok()).any(|mask| mask & 1 << 8 != 0);
    if *letter == "Z" || flags & PF_EXITING != 0 || killed { State::Exiting } else { State::Running }
}

/// If a daemon is exiting, waits until its process is gone.
///
/// # Errors
/// If that takes longer than `timeout`.
pub fn wait_dead(dir: &ClusterDir, daemon: &Daemon, timeout: Duration) -> Result<()> {
    let written = std::fs::read_to_string(dir.pid_file(daemon)).ok().and_then(|text| text.trim().parse().ok());
    let Some(pid) = written else { return Ok(()) };
    let deadline = Instant::now() + timeout;
    while state(pid) == State::Exiting {
        interrupt::check()?;
        if Instant::now() > deadline {
            bail!(survived(daemon, pid, timeout));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

fn survived(daemon: &Daemon, pid: i32, timeout: Duration) -> String {
    let secs = timeout.as_secs();
    format!("{daemon} (process {pid}) was killed, but has not exited after {secs} s; its disk may be hanging")
}

/// Starts a daemon in the background, with its output in its log file.
///
/// # Errors
/// If the process cannot be created. [`wait_ready`] reports later errors.
pub fn spawn(dir: &ClusterDir, daemon: &Daemon) -> Result<Child> {
    refuse_running_copy(dir)?;
    // A socket left by a killed process would look like a daemon that answers.
    let _ = std::fs::remove_file(dir.socket(daemon));
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let mut command = Command::new(program);
    command.arg("run-daemon").arg(daemon.to_string()).arg("--dir").arg(dir.root());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(open_log(dir, daemon)?).current_dir("/");
    // SAFETY: setsid and signal are async-signal-safe and touch no memory of ours.
    unsafe {
        command.pre_exec(|| {
            // A separate session, so that neither Ctrl-C nor closing the terminal reaches the daemon.
            libc::setsid();
            // Ignored until the daemon runs and reopens its log on this signal.
            libc::signal(libc::SIGHUP, libc::SIG_IGN);
            Ok(())
        });
    }
    let child = command.spawn().with_context(|| format!("cannot start {daemon}"))?;
    // The daemon writes the same file when it has opened its store, but must be found before that, too. The file is
    // written in place, because a temporary one would collide with the daemon's.
    write_pid(dir, daemon, child.id())?;
    Ok(child)
}

fn open_log(dir: &ClusterDir, daemon: &Daemon) -> Result<File> {
    for folder in [dir.run(), dir.logs()] {
        std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let path = dir.log_file(daemon);
    let file = OpenOptions::new().create(true).append(true).open(&path);
    file.with_context(|| format!("cannot open {}", path.display()))
}

/// Writes a daemon's PID file. On a full disk it does without: see [`pid`].
///
/// # Errors
/// If it cannot be written for any other reason.
pub fn write_pid(dir: &ClusterDir, daemon: &Daemon, pid: u32) -> Result<()> {
    let path = dir.pid_file(daemon);
    match std::fs::write(&path, format!("{pid}\n")) {
        Err(e) if e.kind() == ErrorKind::StorageFull => {
            let _ = std::fs::remove_file(&path);
            Ok(())
        }
        written => written.with_context(|| format!("cannot write {}", path.display())),
    }
}

/// Tells the parent process why a daemon does not start. The log is no substitute: it may be unreadable, or on a full
/// disk.
#[derive(Debug)]
pub struct StartReport(Option<File>);

impl StartReport {
    /// Must be called before stdout is redirected.
    pub fn new() -> Self {
        Self(std::io::stdout().as_fd().try_clone_to_owned().ok().map(File::from))
    }

    pub fn send(mut self, error: &anyhow::Error) {
        if let Some(parent) = &mut self.0 {
            // The parent may have exited.
            let _ = writeln!(parent, "{error:#}");
        }
    }
}

impl Default for StartReport {
    fn default() -> Self {
        Self::new()
    }
}

/// Waits until a daemon that another command started answers, or has exited.
///
/// # Errors
/// If it does neither in time.
pub fn wait_answering(dir: &ClusterDir, daemon: &Daemon, timeout: Duration) -> Result<()> {
    // That it reads proves nothing here: it may be serving clients, and have lost its socket.
    let mut deadline = StartDeadline::after(timeout, None);
    while pid(dir, daemon).is_some() && std::os::unix::net::UnixStream::connect(dir.socket(daemon)).is_err() {
        interrupt::check()?;
        if deadline.has_passed(dir, daemon) {
            bail!(
                "{daemon} is running but has not answered for {} s: end it with `spirula kill {daemon}`, unless its log \
                 says that it is checking all metadata",
                timeout.as_secs()
            );
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Whether a daemon answers a command. It accepts connections before it has read its store.
fn answers(socket: &Path) -> bool {
    asok::ask(socket, &json!({"prefix": "version"}), ANSWER_TIMEOUT).is_ok()
}

/// Waits until a daemon that accepts connections has read its store, or has exited, for at most `timeout`.
///
/// # Errors
/// If the user interrupts.
pub fn wait_loaded(dir: &ClusterDir, daemon: &Daemon, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    while pid(dir, daemon).is_some() && !answers(&dir.socket(daemon)) && Instant::now() < deadline {
        interrupt::check()?;
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Waits until a started daemon answers on its admin socket. One that accepts connections at the deadline counts as
/// started.
///
/// # Errors
/// If the daemon exited (with the reason that it reported), or does not answer in time.
pub fn wait_ready(dir: &ClusterDir, daemon: &Daemon, child: &mut Child, timeout: Duration) -> Result<()> {
    let mut deadline = StartDeadline::after(timeout, Some(child.id()));
    loop {
        if let Some(status) = child.try_wait().with_context(|| format!("cannot watch {daemon}"))? {
            let _ = std::fs::remove_file(dir.pid_file(daemon));
            bail!("{}", why_exited(dir, daemon, child, status));
        }
        let socket = dir.socket(daemon);
        if answers(&socket) {
            return Ok(());
        }
        interrupt::check()?;
        if deadline.has_passed(dir, daemon) {
            if std::os::unix::net::UnixStream::connect(&socket).is_ok() {
                return Ok(());
            }
            bail!("{daemon} has not answered for {} s: see {}", timeout.as_secs(), dir.log_file(daemon).display());
        }
        std::thread::sleep(POLL);
    }
}

/// What the daemon reported, or else the last line of its log.
fn why_exited(dir: &ClusterDir, daemon: &Daemon, child: &mut Child, status: ExitStatus) -> String {
    let mut reason = String::new();
    if let Some(mut report) = child.stdout.take() {
        let _ = report.read_to_string(&mut reason);
    }
    if !reason.trim().is_empty() {
        return format!("{daemon} does not start: {}", reason.trim());
    }
    format!("{daemon} exited on startup ({status}){}", last_log_line(dir, daemon))
}

/// The end of a sentence which says that a daemon has exited.
pub(crate) fn last_log_line(dir: &ClusterDir, daemon: &Daemon) -> String {
    let path = dir.log_file(daemon);
    match last_line(&path) {
        Some(last) => format!("; the last line of {}: {last}", path.display()),
        None => " without a message".to_owned(),
    }
}

/// The error with which the log of a daemon ends, if it does: its time, a space, and the text without the name.
pub(crate) fn last_error(dir: &ClusterDir, daemon: &Daemon) -> Option<String> {
    let line = last_line(&dir.log_file(daemon))?;
    let (time, rest) = line.split_once(' ')?;
    let error = rest.strip_prefix("ERROR ")?;
    let without_name = [": ", " exits: "].iter().find_map(|end| error.strip_prefix(&format!("{daemon}{end}")));
    Some(format!("{time} {}", without_name.unwrap_or(error)))
}

fn last_line(log: &Path) -> Option<String> {
    const READ_MAX: u64 = 64 << 10;
    let (mut file, mut end) = (File::open(log).ok()?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(READ_MAX))).ok()?;
    file.take(READ_MAX).read_to_end(&mut end).ok()?;
    String::from_utf8_lossy(&end).lines().map(str::trim).rfind(|line| !line.is_empty()).map(str::to_owned)
}

/// Ends a daemon with a signal, and waits until its process is gone. Returns whether it was running.
///
/// # Errors
/// If the process still exists after `timeout`.
pub fn end(dir: &ClusterDir, daemon: &Daemon, signal: i32, timeout: Duration) -> Result<bool> {
    let Some(pid) = pid(dir, daemon) else { return Ok(false) };
    send(pid, signal)?;
    if signal != libc::SIGKILL {
        // A stopped process (SIGSTOP) handles no other signal.
        send(pid, libc::SIGCONT)?;
    }
    let deadline = Instant::now() + timeout;
    while is_daemon(pid, dir, daemon) || state(pid) == State::Exiting {
        if Instant::now() > deadline && signal == libc::SIGKILL {
            bail!(survived(daemon, pid, timeout));
        }
        if Instant::now() > deadline {
            bail!(
                "{daemon} (process {pid}) has not exited after {} s: end it with `spirula kill {daemon}`",
                timeout.as_secs()
            );
        }
        std::thread::sleep(POLL);
    }
    Ok(true)
}

/// Sends a signal to a process. It is no error if the process has exited.
///
/// # Errors
/// If the system does not allow it.
fn send(pid: i32, signal: i32) -> Result<()> {
    // SAFETY: kill takes two numbers and touches no memory.
    let result = unsafe { libc::kill(pid, signal) };
    let error = std::io::Error::last_os_error();
    if result != 0 && error.raw_os_error() != Some(libc::ESRCH) {
        return Err(error).with_context(|| format!("cannot send a signal to process {pid}"));
    }
    Ok(())
}

/// Whether this process may do everything.
pub(crate) fn is_root() -> bool {
    // SAFETY: geteuid cannot fail and touches no memory.
    unsafe { libc::geteuid() == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_found_although_its_pid_file_is_that_of_an_earlier_process() {
        let root = std::env::temp_dir().join(format!("spirula-stale-pid-{}", std::process::id()));
        let (dir, daemon) = (ClusterDir::new(&root).unwrap(), Daemon::Osd(1));
        std::fs::create_dir_all(dir.run()).unwrap();
        write_pid(&dir, &daemon, std::process::id()).unwrap();
        let before = pid(&dir, &daemon);
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; read line", "run-daemon", "osd.1", "--dir"]).arg(&root);
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let found = pid(&dir, &daemon);
        child.wait().unwrap();
        std::fs::remove_dir_all(&root).unwrap();
        assert_eq!((before, found), (None, Some(child.id() as i32)));
    }

    #[test]
    fn a_killed_process_is_not_running_and_gone_once_its_parent_has_waited() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("there is a sleep");
        let pid = child.id() as i32;
        assert_eq!(state(pid), State::Running);
        send(pid, libc::SIGKILL).expect("it is our child");
        assert_ne!(state(pid), State::Running, "even before it has exited");
        child.wait().expect("it exits");
        assert_eq!(state(pid), State::Gone);
    }
}
