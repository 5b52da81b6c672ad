//! `rbd serve`: serves an image over NBD, on a Unix socket or a local port.
//!
//! Each connection has one thread that reads requests and several that execute them, so that a slow request does not
//! delay the others. Every request that was read is executed, even if its connection is lost; the server stops only
//! when all are done. A client that connects again waits for them: they would overwrite its newer writes.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

use ::rbd::nbd::{self, Command, Export, Negotiated, Reply, Request};
use ::rbd::{Errno, Image, Writer};
use bytes::Bytes;
use types::errno::{EBLOCKLISTED, EINVAL};

use super::options::invalid;
use super::spec::{Snap, Which};
use super::{Ctx, Failure, Result, failed};
use crate::{interrupt, socket};

/// The maximum number of concurrent requests of a connection.
const CONCURRENT_MAX: usize = 16;
/// The size of writes of zeros.
const ZEROS: usize = 1 << 20;
/// How often the listener checks whether it should stop.
const POLL: Duration = Duration::from_millis(100);
/// How long a server that stops waits for clients to read their replies.
const GRACE: Duration = Duration::from_secs(5);

/// Why nothing succeeds any more. To be said once.
const TAKEN_OVER: &str = "the cluster no longer serves this client, because it was cut off and another one may have taken over \
                          the image: stop it, and start it again";
static BLOCKLISTED: Once = Once::new();

/// A connection of either kind.
trait Connection: Read + Write + Send + AsFd {
    fn try_clone(&self) -> std::io::Result<Box<dyn Connection>>;
    fn shutdown(&self, how: Shutdown);
}

impl Connection for UnixStream {
    fn try_clone(&self) -> std::io::Result<Box<dyn Connection>> {
        Ok(Box::new(UnixStream::try_clone(self)?))
    }

    fn shutdown(&self, how: Shutdown) {
        let _ = UnixStream::shutdown(self, how);
    }
}

impl Connection for TcpStream {
    fn try_clone(&self) -> std::io::Result<Box<dyn Connection>> {
        Ok(Box::new(TcpStream::try_clone(self)?))
    }

    fn shutdown(&self, how: Shutdown) {
        let _ = TcpStream::shutdown(self, how);
    }
}

/// Whether this is the socket of a server that was killed. Files of other kinds refuse connections, too.
fn is_abandoned(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
        && UnixStream::connect(path).is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused)
}

enum Listener {
    Unix(UnixListener, PathBuf),
    Tcp(TcpListener),
}

impl Listener {
    fn unix(path: &Path) -> std::io::Result<Self> {
        let listener = match UnixListener::bind(path) {
            Err(e) if e.kind() == ErrorKind::AddrInUse && is_abandoned(path) => {
                std::fs::remove_file(path)?;
                UnixListener::bind(path)?
            }
            bound => bound?,
        };
        // Any user who can connect can write the image.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        Ok(Self::Unix(listener, path.to_owned()))
    }

    fn tcp(port: u16) -> std::io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        listener.set_nonblocking(true)?;
        Ok(Self::Tcp(listener))
    }

    /// `None` if no connection is waiting.
    fn accept(&self) -> std::io::Result<Option<Box<dyn Connection>>> {
        let accepted: std::io::Result<Box<dyn Connection>> = match self {
            Self::Unix(listener, _) => listener.accept().and_then(|(stream, _)| {
                stream.set_nonblocking(false)?;
                Ok(Box::new(stream) as _)
            }),
            Self::Tcp(listener) => listener.accept().and_then(|(stream, _)| {
                stream.set_nonblocking(false)?;
                stream.set_nodelay(true)?;
                Ok(Box::new(stream) as _)
            }),
        };
        match accepted {
            Ok(stream) => Ok(Some(stream)),
            Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// The URI for NBD clients.
    fn uri(&self) -> String {
        match self {
            Self::Unix(_, path) => {
                let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
                format!("nbd+unix:///?socket={}", path.display())
            }
            Self::Tcp(listener) => {
                format!("nbd://127.0.0.1:{}", listener.local_addr().map_or(0, |addr| addr.port()))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn listen(ctx: &Ctx, name: &str) -> Result<Listener> {
    let port = ctx.o.number("port")?;
    let (place, listener) = match (ctx.o.value("socket"), port) {
        (Some(_), Some(_)) => return Err(invalid("rbd: use either --socket or --port, not both")),
        (_, Some(port)) => {
            let port = u16::try_from(port).map_err(|_| invalid(format!("rbd: invalid port {port}")))?;
            (format!("port {port}"), Listener::tcp(port))
        }
        (path, None) => {
            let path = path.map_or_else(|| format!("{}.nbd", name.replace('/', "_")), str::to_owned);
            (path.clone(), Listener::unix(Path::new(&path)))
        }
    };
    listener.map_err(|e| Failure(format!("rbd: cannot listen at {place}: {e}"), e.raw_os_error().unwrap_or(1)))
}

pub(super) fn run(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Maybe, false)?;
    let listener = listen(ctx, &spec.image)?;
    let is_read_only = spec.snap.is_some() || ctx.o.is_set("read-only");
    // Keeps the exclusive lock until the end. For a read-only export it takes no lock, but still learns of changes.
    let opened = match &spec.snap {
        None => ctx.writer(&spec)?,
        Some(snap) => Writer::open_snap(&ctx.pool_of(&spec)?, &spec.image, snap)
            .map_err(|errno| failed(format!("error opening image {}@{snap}", spec.image), errno))?,
    };
    let image = opened.image();
    let size = image.size().map_err(|errno| failed("error opening image", errno))?;
    let export = Export { name: spec.image.clone(), size, is_read_only };
    interrupt::catch();
    outln!("serving {} at {}", spec.snap.map_or(spec.image.clone(), |s| format!("{}@{s}", spec.image)), listener.uri());
    serve(&listener, &image, &export).map_err(|e| Failure(format!("rbd: cannot accept a connection: {e}"), 1))?;
    // The process ends at once if nobody reads its output any more.
    drop((image, opened, listener));
    outln!("stopped; all requests are complete");
    Ok(())
}

/// How many requests of a connection have been read, and how many replies are ready.
#[derive(Default)]
struct Counts {
    requests: AtomicU64,
    replies: AtomicU64,
}

/// A connection that is being served.
struct Open {
    stream: Box<dyn Connection>,
    counts: Arc<Counts>,
}

impl Open {
    /// Returns a test for whether the client may have been gone by now.
    fn watch(&self, is_tcp: bool) -> impl Fn(&Self) -> bool + use<> {
        let replies = self.counts.replies.load(Ordering::SeqCst);
        let unanswered = self.counts.requests.load(Ordering::SeqCst) - replies;
        // While nothing is read, the end of a TCP connection waits behind its data. The next reply reveals it.
        let is_unknown = is_tcp && unanswered > 2 * CONCURRENT_MAX as u64;
        move |open| {
            is_unknown && open.counts.replies.load(Ordering::SeqCst) == replies
                || socket::has_hung_up(open.stream.as_fd())
        }
    }
}

fn serve(listener: &Listener, image: &Arc<Image>, export: &Export) -> std::io::Result<()> {
    // To be closed with the server.
    let open: Mutex<BTreeMap<u64, Open>> = Mutex::new(BTreeMap::new());
    let connections = || open.lock().unwrap_or_else(PoisonError::into_inner);
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let ended = loop {
            if interrupt::is_interrupted() {
                break Ok(());
            }
            match listener.accept() {
                Ok(Some(stream)) => {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    let Ok(copy) = stream.try_clone() else { continue };
                    let is_tcp = matches!(listener, Listener::Tcp(_));
                    let others: Vec<_> = connections().iter().map(|(n, open)| (*n, open.watch(is_tcp))).collect();
                    let counts = Arc::new(Counts::default());
                    connections().insert(n, Open { stream: copy, counts: counts.clone() });
                    let is_any_lost = move || {
                        let check = || others.iter().any(|(n, is_lost)| connections().get(n).is_some_and(is_lost));
                        // A reply that was ready just now needs a moment to reveal it.
                        !export.is_read_only && !others.is_empty() && (check() | after_a_moment(check))
                    };
                    let wait_for_lost = move || while is_any_lost() {};
                    scope.spawn(move || {
                        // An error of one connection does not stop the server.
                        if let Err(e) = serve_connection(stream, image, export, &counts, wait_for_lost) {
                            crate::complain!("connection closed: {e}");
                        }
                        connections().remove(&n);
                    });
                }
                Ok(None) => std::thread::sleep(POLL),
                Err(e) if matches!(e.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(e) => break Err(e),
            }
        };
        // No further requests are read; those already read are answered.
        connections().values().for_each(|open| open.stream.shutdown(Shutdown::Read));
        let deadline = Instant::now() + GRACE;
        while !connections().is_empty() && Instant::now() < deadline {
            std::thread::sleep(POLL / 10);
        }
        connections().values().for_each(|open| open.stream.shutdown(Shutdown::Both));
        ended
    })
}

fn after_a_moment(check: impl Fn() -> bool) -> bool {
    std::thread::sleep(POLL / 10);
    check()
}

fn serve_connection(
    mut stream: Box<dyn Connection>,
    image: &Image,
    export: &Export,
    counts: &Counts,
    before_requests: impl FnOnce(),
) -> std::io::Result<()> {
    let Some(agreed) = nbd::negotiate(&mut stream, export)? else { return Ok(()) };
    before_requests();
    let answers = Mutex::new(stream.try_clone()?);
    let (requests, queue) = sync_channel::<Request>(CONCURRENT_MAX);
    let queue = Mutex::new(queue);
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_MAX {
            scope.spawn(|| work(&queue, &answers, counts, image, agreed));
        }
        // Ends the workers when it is dropped, once they have emptied the queue.
        let requests = requests;
        let mut stream = std::io::BufReader::with_capacity(64 << 10, stream);
        // A TCP socket delivers data even after it has been shut down.
        while !interrupt::is_interrupted() {
            match nbd::read_request(&mut stream, export)? {
                None | Some(Request { command: Command::Disconnect, .. }) => return Ok(()),
                Some(request) => {
                    counts.requests.fetch_add(1, Ordering::SeqCst);
                    if requests.send(request).is_err() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    })
}

fn work(
    queue: &Mutex<Receiver<Request>>,
    answers: &Mutex<Box<dyn Connection>>,
    counts: &Counts,
    image: &Image,
    agreed: Negotiated,
) {
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(request) = next else { return };
        let reply = Reply::to(&request, agreed);
        let result = if agreed.allows(&request.command) { execute(image, request.command) } else { Err(EINVAL) };
        let (head, data) = match result {
            Ok(Done::Data(data)) => (reply.done(data.len()), data),
            Ok(Done::Extents(extents)) => (reply.extents(&extents), Vec::new()),
            Err(errno) => {
                if errno == EBLOCKLISTED {
                    BLOCKLISTED.call_once(|| crate::complain!("{TAKEN_OVER}"));
                }
                (reply.failed(errno), Vec::new())
            }
        };
        counts.replies.fetch_add(1, Ordering::SeqCst);
        let mut answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
        // The reading thread notices a closed connection.
        let _ = answers.write_all(&head).and_then(|()| answers.write_all(&data));
    }
}

/// The result of a request.
enum Done {
    /// Empty unless the request was a read.
    Data(Vec<u8>),
    Extents(Vec<(u32, bool)>),
}

fn execute(image: &Image, command: Command) -> std::result::Result<Done, Errno> {
    match command {
        Command::Read { offset, len } => {
            let mut data = vec![0; len as usize];
            image.read_into_zeros(offset, &mut data)?;
            return Ok(Done::Data(data));
        }
        Command::Extents { offset, len, one } => {
            let mut extents = image.extents(offset, len.into())?;
            extents.truncate(if one { 1 } else { extents.len() });
            // No extent is longer than the request, so its length fits.
            return Ok(Done::Extents(extents.into_iter().map(|(len, has_data)| (len as u32, has_data)).collect()));
        }
        Command::Write { offset, data } => image.write(offset, &data)?,
        Command::Zero { offset, len, keeps_space: true } => {
            let (zeros, end) = (Bytes::from_static(&[0; ZEROS]), offset + u64::from(len));
            (offset..end)
                .step_by(ZEROS)
                .try_for_each(|at| image.write(at, &zeros.slice(..zeros.len().min((end - at) as usize))))?;
        }
        Command::Zero { offset, len, .. } => image.zero(offset, len.into())?,
        // Each write is on disk before it is answered.
        Command::Flush => {}
        Command::Disconnect => return Err(EINVAL),
        Command::Refused(errno) => return Err(errno),
    }
    Ok(Done::Data(Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_replaces_only_an_abandoned_one() {
        let folder = std::env::temp_dir().join(format!("spirula-serve-{}", std::process::id()));
        std::fs::create_dir(&folder).expect("the folder is new");
        let (file, socket) = (folder.join("disk.raw"), folder.join("disk.nbd"));
        std::fs::write(&file, "data").expect("the folder can be written");
        assert!(Listener::unix(&file).is_err());
        assert_eq!(std::fs::read(&file).ok().as_deref(), Some(&b"data"[..]));

        drop(UnixListener::bind(&socket).expect("the path is free"));
        let listener = Listener::unix(&socket).expect("its server is gone");
        assert!(Listener::unix(&socket).is_err(), "it is in use");
        drop(listener);
        assert!(!socket.exists());
        let _ = std::fs::remove_dir_all(&folder);
    }

    #[test]
    fn a_tcp_connection_that_is_not_read_counts_as_lost_until_its_next_reply() {
        let (ours, _theirs) = UnixStream::pair().expect("sockets");
        let open = Open { stream: Box::new(ours), counts: Arc::default() };
        assert!(!open.watch(true)(&open));
        open.counts.requests.store(33, Ordering::SeqCst);
        let may_be_lost = open.watch(true);
        assert!(may_be_lost(&open) && !open.watch(false)(&open));
        open.counts.replies.store(1, Ordering::SeqCst);
        assert!(!may_be_lost(&open));
    }
}
