//! The driver's sockets: listening, accepting, connecting, reading and writing.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use mio::net::TcpStream;
use mio::{Registry, Token};
use node::{Endpoint, Input, Node};
use shell::{Address, LinkId, Sockets as _};
use types::EntityAddrVec;

use super::{DAEMON_TIME_SLICE, Driver, Internal, TimeSlice};
use crate::disk::Disk;
use crate::listener::Listener;
use crate::net::Endpoints;
use crate::run::RuntimeConfig;
use crate::sockets::{READ_BUDGET, link_error};

/// A host that is gone does not answer at all. When it returns, it is found by the next attempt, and the kernel's are minutes
/// apart by then.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before accepting again when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Marks the numbers of listening sockets.
const LISTENERS: u64 = 1 << 63;

impl<N: Node, D: Disk> Driver<N, D> {
    pub(super) fn serve_sockets(&mut self) {
        let mut ids = std::mem::take(&mut self.ids);
        self.sockets.take_ready(&mut ids);
        for id in ids.drain(..) {
            if id & LISTENERS != 0 {
                self.accept((id & !LISTENERS) as usize);
                continue;
            }
            let link = LinkId(id);
            if self.sockets.woke(&mut self.shell, self.mono, link) {
                self.serve_socket(link);
                if self.has_gathered_enough() {
                    self.flush();
                }
            }
        }
        self.ids = ids;
    }

    pub(super) fn accept_again(&mut self, address: usize) {
        self.listeners[address].iter_mut().for_each(Listener::resume);
        self.accept(address);
    }

    fn accept(&mut self, address: usize) {
        let mut accepted = Vec::new();
        while let Some(result) = self.listeners[address].as_mut().and_then(Listener::accept) {
            match result {
                Ok(socket) => accepted.push(socket),
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    self.spawn_task(async move {
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                        Internal::AcceptAgain { address }
                    });
                }
            }
        }
        self.files.opened(accepted.len());
        self.watch_files();
        for (stream, peer) in accepted {
            let link = self.shell.accept(self.mono, address, peer);
            self.add_socket(link, stream);
        }
        self.settle();
    }

    pub(super) fn watch_files(&mut self) {
        if let Some(files) = self.files.look(self.mono) {
            self.shell.push(Input::OpenFiles(files));
        }
    }

    fn add_socket(&mut self, link: LinkId, stream: TcpStream) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!("TCP_NODELAY: {error}");
        }
        self.sockets.add(&mut self.shell, self.mono, link, Ok(stream));
    }

    /// Reads and handles messages from a socket, as far as flow control, its budget and its time slice allow.
    pub(super) fn serve_socket(&mut self, link: LinkId) {
        let (mut budget, mut slice) = (READ_BUDGET, TimeSlice::default());
        while self.sockets.advance(&mut self.shell, self.mono, link, &mut budget) {
            self.settle();
            if slice.is_over(self.mono)
                && (self.shell.serves_client(link) || slice.used(self.mono) >= DAEMON_TIME_SLICE)
            {
                self.sockets.serve_again(link);
                self.is_flush_due = true;
                return;
            }
        }
        self.settle();
    }

    pub(super) fn dial(&self, link: LinkId, addr: SocketAddr) {
        self.spawn_task(async move {
            let attempt = tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(addr)).await;
            let stream = attempt.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            Internal::Dialled { link, stream: stream.and_then(|stream| stream.into_std()).map(TcpStream::from_std) }
        });
    }

    fn spawn_task(&self, task: impl Future<Output = Internal> + Send + 'static) {
        let events = self.internal_tx.clone();
        self.background.tasks.spawn(async move {
            // Fails if the driver has ended.
            let _ = events.send(task.await);
        });
    }

    pub(super) fn dialled(&mut self, link: LinkId, stream: io::Result<TcpStream>) {
        let now = self.mono;
        match stream {
            Ok(stream) => {
                if self.shell.link_up(now, link) {
                    self.add_socket(link, stream);
                }
            }
            Err(error) => self.shell.link_lost(now, link, link_error(&error)),
        }
        self.settle();
    }
}

/// The node's addresses, with the listening socket of each.
pub(super) fn make_addresses(
    endpoints: Endpoints,
    config: &RuntimeConfig,
    registry: &Registry,
) -> anyhow::Result<(Vec<Address>, Vec<Option<Listener>>)> {
    let (nonce, announced) = (endpoints.nonce, endpoints.announced());
    let mut bound: Vec<_> = endpoints.bound.into_iter().zip(announced).map(|((e, _, l), a)| (e, a, Some(l))).collect();
    if bound.is_empty() {
        bound.push((Endpoint::Public, EntityAddrVec::default(), None));
    }
    let (mut addresses, mut listeners) = (Vec::new(), Vec::new());
    for (index, (endpoint, addrs, listener)) in bound.into_iter().enumerate() {
        let (name, id) = match (&config.mgr, endpoint) {
            (Some((name, id)), Endpoint::Mgr) => (*name, id.as_str()),
            _ => (config.name, config.entity_id.as_str()),
        };
        let watch = |socket| Listener::new(socket, registry, Token(LISTENERS as usize | index));
        listeners.push(listener.map(watch).transpose().context("cannot watch a listening socket")?);
        addresses.push(Address {
            endpoint,
            name,
            entity_id: id.to_owned(),
            nonce: addrs.is_empty().then_some(nonce),
            addrs,
            // Cookies need not be secret, but must differ from those of previous processes.
            seed: RandomState::new().hash_one((std::process::id(), index)),
        });
    }
    Ok((addresses, listeners))
}
