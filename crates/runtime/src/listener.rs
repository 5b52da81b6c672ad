//! A listening socket that pauses when it fails, as it does if the process is out of file descriptors.

use std::io;
use std::net::SocketAddr;

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};

#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    is_paused: bool,
}

impl Listener {
    /// The socket must be in non-blocking mode.
    pub fn new(socket: std::net::TcpListener, registry: &Registry, token: Token) -> io::Result<Self> {
        let mut socket = TcpListener::from_std(socket);
        registry.register(&mut socket, token, Interest::READABLE)?;
        Ok(Self { socket, is_paused: false })
    }

    /// The next connection. After an error there is none until [`Self::resume`], however many peers connect.
    pub fn accept(&mut self) -> Option<io::Result<(TcpStream, SocketAddr)>> {
        if self.is_paused {
            return None;
        }
        match self.socket.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            accepted => {
                self.is_paused = accepted.is_err();
                Some(accepted)
            }
        }
    }

    /// Connections that are waiting are not reported again, so [`Self::accept`] must follow.
    pub fn resume(&mut self) {
        self.is_paused = false;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_failure_is_reported_once_for_each_pause() {
        let (poll, socket) = (mio::Poll::new().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        socket.set_nonblocking(true).unwrap();
        let mut listener = Listener::new(socket, poll.registry(), Token(0)).unwrap();
        assert_matches!(listener.accept(), None);
        // Makes each further attempt fail.
        socket2::SockRef::from(&listener.socket).shutdown(std::net::Shutdown::Both).unwrap();
        for _ in 0..2 {
            assert_matches!([(); 3].map(|()| listener.accept()), [Some(Err(_)), None, None]);
            listener.resume();
        }
    }
}
