//! The connected sockets of an event loop, and which of them are ready.
//!
//! The kernel reports a socket only when it becomes ready. So each counts as ready until a call has shown that it is not, and a
//! turn of the loop only handles those that are.

#![allow(unsafe_code, reason = "reading into memory that is not initialised has no safe interface")]

use std::io::{self, IoSlice, Write as _};
use std::time::Duration;

use bytes::BytesMut;
use foldhash::HashMap;
use mio::net::TcpStream;
use mio::{Interest, Token};
use msgr::{LinkError, TxQueue};
use shell::{LinkId, Sockets, Step};
use socket2::SockRef;

use crate::poller::Poller;

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    is_readable: bool,
    is_writable: bool,
    /// The peer has closed it, or it has failed. That is reported only once, perhaps while there is still data to read.
    has_ended: bool,
    /// It is in [`SocketSet::ready`].
    is_listed: bool,
}

/// The maximum number of chunks in a vectored write.
const SLICES: usize = 64;
/// The most that is read at once, so that it is still in the processor's cache when it is summed.
const READ_MAX: usize = 256 << 10;

impl Socket {
    /// Reads once. `Ok(None)`: there is no data, and the socket becomes ready when there is.
    fn read(&mut self, buf: &mut BytesMut) -> io::Result<Option<usize>> {
        if !self.is_readable {
            return Ok(None);
        }
        buf.reserve(1);
        let room = (buf.capacity() - buf.len()).min(READ_MAX);
        match SockRef::from(&self.stream).recv(&mut buf.spare_capacity_mut()[..room]) {
            Ok(n) => {
                // SAFETY: the kernel has initialised so many bytes of the spare capacity.
                unsafe { buf.set_len(buf.len() + n) };
                // A short read has taken all data, which saves a call that would find none.
                self.is_readable = n == room || self.has_ended;
                Ok(Some(n))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.is_readable = false;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes as much as the socket accepts. If something is left, the socket becomes ready when it accepts more.
    fn write(&mut self, tx: &mut TxQueue) -> io::Result<()> {
        while self.is_writable && !tx.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let n = tx.slices(&mut slices);
            match self.stream.write_vectored(&slices[..n]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => tx.advance(n),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// How much a socket may read per turn.
pub(crate) const READ_BUDGET: usize = 1 << 20;

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct SocketSet {
    pub poller: Poller,
    sockets: HashMap<LinkId, Socket>,
    /// The tokens of ready sockets, and of other descriptors that were registered with the poller.
    ready: Vec<u64>,
}

impl SocketSet {
    pub fn new(poller: Poller) -> Self {
        Self { poller, sockets: HashMap::default(), ready: Vec::new() }
    }

    pub fn links(&self) -> impl Iterator<Item = LinkId> {
        self.sockets.keys().copied()
    }

    /// Serves a socket, which must be in non-blocking mode. If `stream` is an error, the link is lost.
    pub fn add(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId, stream: io::Result<TcpStream>) {
        let register = |mut stream: TcpStream| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            self.poller.registry().register(&mut stream, Token(link.0 as usize), interest).map(|()| stream)
        };
        match stream.and_then(register) {
            Ok(stream) => {
                let socket =
                    Socket { stream, is_readable: false, is_writable: true, has_ended: false, is_listed: false };
                self.sockets.insert(link, socket);
                self.serve_again(link);
            }
            Err(error) => served.link_lost(now, link, link_error(&error)),
        }
    }

    /// Gives up a socket, so that another thread can serve it.
    pub fn remove(&mut self, link: LinkId) -> Option<io::Result<TcpStream>> {
        let Socket { mut stream, .. } = self.sockets.remove(&link)?;
        Some(self.poller.registry().deregister(&mut stream).map(|()| stream))
    }

    /// Writes as much of `unsent` as the socket accepts, and closes it.
    pub fn hang_up(&mut self, link: LinkId, mut unsent: TxQueue) {
        if let Some(socket) = self.sockets.get_mut(&link) {
            // Fails if the peer has disconnected, which may be why the connection is closed.
            let _ = socket.write(&mut unsent);
            self.remove(link);
        }
    }

    /// Finds out which sockets are ready. If there is no input, it waits for some, at most for `timeout`.
    pub fn poll(&mut self, timeout: Option<Duration>) {
        let timeout = if self.ready.is_empty() { timeout } else { Some(Duration::ZERO) };
        self.poller.poll(timeout, |event| {
            let id = event.token().0 as u64;
            let is_listed = self.sockets.get_mut(&LinkId(id)).is_some_and(|socket| {
                socket.has_ended |= event.is_read_closed() || event.is_error();
                socket.is_readable |= event.is_readable() || socket.has_ended;
                socket.is_writable |= event.is_writable() || event.is_write_closed() || event.is_error();
                std::mem::replace(&mut socket.is_listed, true)
            });
            if !is_listed {
                self.ready.push(id);
            }
        });
    }

    /// Whether a socket is ready, or the poller [is woken](Poller::is_woken).
    pub fn has_input(&self) -> bool {
        !self.ready.is_empty() || self.poller.is_woken()
    }

    /// Moves the tokens of what is ready to `into`.
    pub fn take_ready(&mut self, into: &mut Vec<u64>) {
        into.append(&mut self.ready);
    }

    /// A socket was [taken](Self::take_ready); `false` if it does not exist any more. Writes what was left, since the
    /// socket may have become writable.
    pub fn woke(&mut self, served: &mut impl Sockets, now: Duration, link: LinkId) -> bool {
        let Some(socket) = self.sockets.get_mut(&link) else { return false };
        socket.is_listed = false;
        self.write(served, now, link);
        true
    }

    /// Counts a socket as ready, since it was not read to the end.
    pub fn serve_again(&mut self, link: LinkId) {
        if self.sockets.get_mut(&link).is_some_and(|socket| !std::mem::replace(&mut socket.is_listed, true)) {
            self.ready.push(link.0);
        }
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
                self.serve_again(link);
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
            Ok(()) => {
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
        self.remove(link);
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net;

    use super::*;

    const LINK: LinkId = LinkId(7);
    const NOW: Duration = Duration::ZERO;

    /// Keeps all that arrives, and offers little space for each read.
    #[derive(Default)]
    struct Served {
        buf: BytesMut,
        received: Vec<u8>,
        tx: TxQueue,
        is_lost: bool,
    }

    impl Sockets for Served {
        fn advance(&mut self, _: Duration, _: LinkId) -> Step {
            self.received.extend(std::mem::replace(&mut self.buf, BytesMut::with_capacity(100)));
            Step::Read
        }
        fn recv_buf(&mut self, _: LinkId) -> Option<&mut BytesMut> {
            Some(&mut self.buf)
        }
        fn transmit(&mut self, _: LinkId) -> Option<&mut TxQueue> {
            Some(&mut self.tx)
        }
        fn wrote(&mut self, _: Duration, _: LinkId) {}
        fn link_lost(&mut self, _: Duration, _: LinkId, _: LinkError) {
            self.is_lost = true;
        }
    }

    /// Both ends of a connection.
    fn connect() -> (io::Result<TcpStream>, net::TcpStream) {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        (TcpStream::connect(listener.local_addr().unwrap()), listener.accept().unwrap().0)
    }

    fn serve(served: &mut Served, stream: io::Result<TcpStream>) -> SocketSet {
        let mut sockets = SocketSet::new(Poller::new().unwrap());
        sockets.add(served, NOW, LINK, stream);
        sockets
    }

    /// Serves the socket until `is_done`. Fails if it is not ready although something is left to do.
    fn run(sockets: &mut SocketSet, served: &mut Served, is_done: impl Fn(&Served) -> bool) {
        while !is_done(served) {
            let mut ready = Vec::new();
            sockets.poll(Some(Duration::from_secs(20)));
            sockets.take_ready(&mut ready);
            assert_eq!(ready, [LINK.0]);
            sockets.woke(served, NOW, LINK);
            sockets.advance(served, NOW, LINK, &mut 200);
        }
    }

    #[test]
    fn the_end_is_noticed_if_it_arrives_with_the_last_data() {
        for len in [0, 1, 100, 200, 1050] {
            let ((stream, mut peer), mut served) = (connect(), Served::default());
            peer.write_all(&vec![1; len]).unwrap();
            drop(peer);
            run(&mut serve(&mut served, stream), &mut served, |served| served.is_lost);
            assert_eq!(served.received.len(), len);
        }
    }

    #[test]
    fn what_a_full_socket_has_refused_is_written_when_the_peer_reads() {
        let ((stream, mut peer), mut served) = (connect(), Served::default());
        let (mut sockets, data) = (serve(&mut served, stream), vec![1; 32 << 20]);
        served.tx.put(&data);
        assert!(sockets.write(&mut served, NOW, LINK) && !served.tx.is_empty());
        let reader = std::thread::spawn(move || {
            let mut all = Vec::new();
            peer.read_to_end(&mut all).map(|_| all)
        });
        run(&mut sockets, &mut served, |served| served.tx.is_empty());
        sockets.hang_up(LINK, TxQueue::default());
        assert!(reader.join().unwrap().unwrap() == data);
    }

    #[test]
    fn another_thread_gets_the_data_that_was_reported_but_not_read() {
        let ((stream, mut peer), mut served) = (connect(), Served::default());
        peer.write_all(b"hello").unwrap();
        let mut first = serve(&mut served, stream);
        first.poll(None);
        let mut second = serve(&mut served, first.remove(LINK).unwrap());
        run(&mut second, &mut served, |served| served.received == b"hello");
    }
}
