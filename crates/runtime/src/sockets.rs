//! Sockets that report when they are ready.
//!
//! One task polls all sockets. Each has its own waker, which adds the socket to a list and wakes the task. So a turn of
//! the event loop only handles the sockets that are ready.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::BytesMut;
use foldhash::HashMap;
use msgr::{LinkError, TxQueue};
use shell::{LinkId, Sockets, Step};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// The numbers of ready sockets, and the task to wake.
#[derive(Debug, Default)]
pub(crate) struct Ready(Mutex<ReadyInner>);

#[derive(Debug, Default)]
struct ReadyInner {
    list: Vec<u64>,
    task: Option<Waker>,
}

impl Ready {
    fn push(&self, id: u64) {
        let mut inner = self.0.lock().expect("nobody panics with the list");
        inner.list.push(id);
        if let Some(task) = inner.task.take() {
            task.wake();
        }
    }

    /// Moves the list to `into`.
    pub fn take(&self, into: &mut Vec<u64>) {
        let mut inner = self.0.lock().expect("nobody panics with the list");
        into.append(&mut inner.list);
    }

    pub fn any(&self) -> bool {
        !self.0.lock().expect("nobody panics with the list").list.is_empty()
    }

    /// Ready if any socket is; otherwise the task is woken when one is.
    pub fn poll_any(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.0.lock().expect("nobody panics with the list");
        if !inner.list.is_empty() {
            return Poll::Ready(());
        }
        match &mut inner.task {
            Some(task) => task.clone_from(cx.waker()),
            None => inner.task = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

#[derive(Debug)]
struct SocketWaker {
    id: u64,
    queued: AtomicBool,
    ready: Arc<Ready>,
}

impl Wake for SocketWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.ready.push(self.id);
        }
    }
}

/// Adds a socket to the list of ready ones, at most once until it is rearmed.
#[derive(Debug)]
pub(crate) struct Notifier {
    shared: Arc<SocketWaker>,
    waker: Waker,
}

impl Notifier {
    /// Notifies at once, so that the socket is polled for the first time.
    pub fn new(id: u64, ready: &Arc<Ready>) -> Self {
        let shared = Arc::new(SocketWaker { id, queued: AtomicBool::new(false), ready: ready.clone() });
        let waker = Waker::from(shared.clone());
        waker.wake_by_ref();
        Self { shared, waker }
    }

    /// For polling something that should notify when it becomes ready.
    pub fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// The socket was taken from the list: the next event adds it again.
    pub fn rearm(&self) {
        self.shared.queued.store(false, Ordering::Release);
    }

    /// Adds the socket again, since there is more to do than one turn allows.
    pub fn notify(&self) {
        self.waker.wake_by_ref();
    }

    /// Adds the socket again after a delay.
    pub fn notify_after(&self, pause: Duration) {
        let waker = self.waker.clone();
        tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            waker.wake();
        });
    }
}

/// A connected socket.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    pub notifier: Notifier,
}

/// The maximum number of chunks in a vectored write.
const SLICES: usize = 64;

impl Socket {
    pub fn new(stream: TcpStream, notifier: Notifier) -> Self {
        Self { stream, notifier }
    }

    /// For another thread.
    pub fn into_std(self) -> io::Result<std::net::TcpStream> {
        self.stream.into_std()
    }

    /// Reads once. `Ok(None)`: there is no data, and the notifier reports when there is.
    pub fn read(&mut self, buf: &mut BytesMut) -> io::Result<Option<usize>> {
        let mut cx = self.notifier.context();
        let read = std::pin::pin!(self.stream.read_buf(buf));
        match read.poll(&mut cx) {
            Poll::Ready(n) => n.map(Some),
            Poll::Pending => Ok(None),
        }
    }

    /// Writes as much as the socket accepts. `Ok(false)`: there is more to write, and the notifier reports when that is
    /// possible.
    pub fn write(&mut self, tx: &mut TxQueue) -> io::Result<bool> {
        let mut cx = self.notifier.context();
        while !tx.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let n = tx.slices(&mut slices);
            match Pin::new(&mut self.stream).poll_write_vectored(&mut cx, &slices[..n]) {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(n)) => tx.advance(n),
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// How much a socket may read per turn.
pub(crate) const READ_BUDGET: usize = 1 << 20;

/// The connected sockets of one thread.
#[derive(Debug)]
pub(crate) struct SocketSet {
    sockets: HashMap<LinkId, Socket>,
    pub ready: Arc<Ready>,
}

impl SocketSet {
    pub fn new(ready: Arc<Ready>) -> Self {
        Self { sockets: HashMap::default(), ready }
    }

    pub fn links(&self) -> impl Iterator<Item = LinkId> {
        self.sockets.keys().copied()
    }

    pub fn add(&mut self, link: LinkId, stream: TcpStream) {
        self.sockets.insert(link, Socket::new(stream, Notifier::new(link.0, &self.ready)));
    }

    pub fn remove(&mut self, link: LinkId) -> Option<Socket> {
        self.sockets.remove(&link)
    }

    /// Writes as much of `unsent` as the socket accepts, and closes it.
    pub fn hang_up(&mut self, link: LinkId, mut unsent: TxQueue) {
        if let Some(mut socket) = self.sockets.remove(&link) {
            // Fails if the peer has disconnected, which may be why the connection is closed.
            let _ = socket.write(&mut unsent);
        }
    }

    /// A socket was taken from [`Self::ready`]; `false` if it does not exist any more. Writes what was left, since the
    /// socket may have become writable.
    pub fn woke(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId) -> bool {
        let Some(socket) = self.sockets.get(&link) else { return false };
        socket.notifier.rearm();
        self.write(served, now, link);
        true
    }

    /// Adds a socket to [`Self::ready`], since it was not read to the end.
    pub fn serve_again(&self, link: LinkId) {
        self.sockets.get(&link).inspect(|socket| socket.notifier.notify());
    }

    /// Reads from a socket until a frame was handled. `false` if there is nothing more to do for now, as far as flow
    /// control and `budget` allow.
    pub fn advance(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId, budget: &mut usize) -> bool {
        loop {
            match served.advance(now, link) {
                Step::Progress => return true,
                Step::Read => {}
                Step::Wait | Step::Gone => return false,
            }
            let Some(socket) = self.sockets.get_mut(&link) else { return false };
            if *budget == 0 {
                socket.notifier.notify();
                return false;
            }
            let Some(buf) = served.recv_buf(link) else { return false };
            let error = match socket.read(buf) {
                Ok(None) => return false,
                Ok(Some(0)) => LinkError::Closed,
                Ok(Some(n)) => {
                    *budget = budget.saturating_sub(n);
                    continue;
                }
                Err(error) => link_error(&error),
            };
            self.lost(served, now, link, error);
            return false;
        }
    }

    /// Writes pending data, as much as the socket accepts; `false` if the socket is lost.
    pub fn write(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId) -> bool {
        let Some(socket) = self.sockets.get_mut(&link) else { return true };
        let Some(tx) = served.transmit(link) else { return true };
        match socket.write(tx) {
            Ok(_) => {
                served.wrote(now, link);
                true
            }
            Err(error) => {
                self.lost(served, now, link, link_error(&error));
                false
            }
        }
    }

    fn lost(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId, error: LinkError) {
        self.sockets.remove(&link);
        served.link_lost(now, link, error);
    }
}

pub(crate) fn link_error(error: &io::Error) -> LinkError {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => LinkError::Refused,
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => LinkError::Closed,
        _ => LinkError::Io(error.to_string()),
    }
}

/// A listening socket.
#[derive(Debug)]
pub(crate) struct Acceptor {
    listener: TcpListener,
    pub notifier: Notifier,
}

impl Acceptor {
    pub fn new(listener: TcpListener, notifier: Notifier) -> Self {
        Self { listener, notifier }
    }

    /// Accepts a connection. `None`: there is none, and the notifier reports when there is.
    pub fn accept(&mut self) -> Option<io::Result<(TcpStream, std::net::SocketAddr)>> {
        let mut cx = self.notifier.context();
        match self.listener.poll_accept(&mut cx) {
            Poll::Ready(accepted) => Some(accepted),
            Poll::Pending => None,
        }
    }
}
