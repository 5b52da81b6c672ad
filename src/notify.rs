//! Tells systemd when a daemon is ready (`Type=notify`), and why it does not start.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::time::Duration;

use cli::dir::{ClusterDir, Daemon};
use cli::osd_folder;
use cli::read_progress::ReadProgress;

const POLL: Duration = Duration::from_millis(20);
/// How long a start may take after the last progress.
const MORE_TIME: Duration = Duration::from_secs(120);
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Sends a state to systemd, if that started this process.
fn send(state: &str) -> io::Result<()> {
    let Some(to) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let to = to.to_string_lossy().into_owned();
    let addr = match to.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&to)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &addr).map(drop)
}

/// Reports that the daemon is ready as soon as it answers at its admin socket, as `spirula start` does. While it converts
/// or reads its store, systemd is asked for more time.
pub fn when_ready(dir: &ClusterDir, daemon: &Daemon) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let (dir, daemon) = (dir.clone(), daemon.clone());
    let work = move || {
        let mut reads = ReadProgress::new(std::process::id(), PROGRESS_EVERY);
        while UnixStream::connect(dir.socket(&daemon)).is_err() {
            std::thread::sleep(POLL);
            if let Some(progress) = osd_folder::start_progress(&dir, &daemon, Some(&mut reads)) {
                let _ = send(&format!("EXTEND_TIMEOUT_USEC={}\nSTATUS={progress}", MORE_TIME.as_micros()));
                std::thread::sleep(PROGRESS_EVERY);
            }
        }
        if let Err(e) = send("READY=1\nSTATUS=Running") {
            tracing::warn!("cannot notify systemd: {e}");
        }
    };
    if let Err(e) = std::thread::Builder::new().name("notify".to_owned()).spawn(work) {
        tracing::warn!("cannot notify systemd: {e}");
    }
}

/// Shows a text in `systemctl status`. Returns whether systemd started this process.
pub fn status(text: &str) -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() && send(&format!("STATUS={text}")).is_ok()
}

/// Shows the reason in `systemctl status`. One that cannot be sent is in the log nevertheless.
pub fn failed(error: &anyhow::Error) {
    let _ = send(&format!("STATUS={error:#}"));
}
