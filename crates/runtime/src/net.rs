//! Listening sockets.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use node::{Endpoint, Listening};
use socket2::SockRef;
use types::{AddrType, EntityAddr, EntityAddrVec};

/// An address to listen at. Port 0 takes any free one. The nonce distinguishes this process from its successors; for
/// monitors it is 0, since clients know them by address only.
#[derive(Debug, Clone, Copy)]
pub struct Listen {
    pub endpoint: Endpoint,
    pub addr: SocketAddr,
    pub nonce: u32,
}

/// Why an address cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error(
        "cannot listen at {addr}: another program already does; choose another port, or stop it (ss -ltnp shows it)"
    )]
    InUse { addr: SocketAddr },
    #[error("cannot listen at {addr}: this machine has no such address")]
    NotOurs { addr: SocketAddr },
    #[error("cannot listen: fewer than {wanted} ports are free from {} to {}", ports.start(), ports.end())]
    NoneFree { wanted: usize, ports: RangeInclusive<u16> },
    #[error("cannot listen at {addr}")]
    Other {
        addr: SocketAddr,
        #[source]
        source: io::Error,
    },
}

impl BindError {
    fn new(addr: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse { addr },
            io::ErrorKind::AddrNotAvailable => Self::NotOurs { addr },
            _ => Self::Other { addr, source },
        }
    }
}

/// Listening sockets. They are created before the node, which needs to know its addresses.
#[derive(Debug, Default)]
pub struct Endpoints {
    pub(crate) bound: Vec<(Endpoint, EntityAddr, TcpListener)>,
    /// Those whose port serves messenger v1, too.
    shared: Vec<Endpoint>,
    /// The nonce in a client's own address.
    pub(crate) nonce: u32,
}

impl Endpoints {
    /// # Errors
    /// The first address that cannot be used.
    pub fn bind(wanted: &[Listen]) -> Result<Self, BindError> {
        let mut bound = Vec::new();
        for &Listen { endpoint, addr, nonce } in wanted {
            let listener = listen(addr).map_err(|source| BindError::new(addr, source))?;
            let actual = listener.local_addr().map_err(|source| BindError::new(addr, source))?;
            bound.push((endpoint, EntityAddr::msgr2(actual, nonce), listener));
        }
        Ok(Self { bound, ..Self::default() })
    }

    /// Listens at the first free ports of a range, at the address given for each endpoint.
    ///
    /// # Errors
    /// If there are too few free ports, or an address cannot be used at all.
    pub fn bind_within(
        wanted: &[(Endpoint, IpAddr)],
        ports: RangeInclusive<u16>,
        nonce: u32,
    ) -> Result<Self, BindError> {
        let mut free = ports.clone();
        let mut bound = Vec::new();
        for &(endpoint, ip) in wanted {
            let (addr, listener) = first_free(ip, &mut free)?
                .ok_or_else(|| BindError::NoneFree { wanted: wanted.len(), ports: ports.clone() })?;
            bound.push((endpoint, EntityAddr::msgr2(addr, nonce), listener));
        }
        Ok(Self { bound, ..Self::default() })
    }

    /// Adds the sockets of `other`.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.bound.extend(other.bound);
        self.shared.extend(other.shared);
        self
    }

    /// Serves clients of messenger v1 at the same ports, too.
    pub fn share_with_v1(&mut self, endpoints: &[Endpoint]) {
        self.shared.extend(endpoints);
    }

    /// Listens for clients of messenger v1 at a port of their own, and announces `addr` beside the address of this endpoint.
    ///
    /// # Errors
    /// If the address cannot be used.
    pub fn add_v1(&mut self, endpoint: Endpoint, addr: SocketAddr) -> Result<(), BindError> {
        let listener = listen(addr).map_err(|source| BindError::new(addr, source))?;
        let actual = listener.local_addr().map_err(|source| BindError::new(addr, source))?;
        let addr = EntityAddr { kind: AddrType::Legacy, nonce: self.addr(endpoint).nonce, sock: Some(actual) };
        self.bound.push((endpoint, addr, listener));
        Ok(())
    }

    /// A client does not listen. The nonce must be random.
    pub fn client(nonce: u32) -> Self {
        Self { nonce, ..Self::default() }
    }

    pub fn addr(&self, endpoint: Endpoint) -> EntityAddr {
        self.bound.iter().find(|(e, ..)| *e == endpoint).map(|(_, addr, _)| *addr).unwrap_or_default()
    }

    pub fn listening(&self) -> Listening {
        Listening {
            public: self.addr(Endpoint::Public),
            cluster: self.addr(Endpoint::Cluster),
            hb_back: self.addr(Endpoint::HbBack),
            hb_front: self.addr(Endpoint::HbFront),
            mgr: self.addr(Endpoint::Mgr),
            has_v1: false,
        }
    }

    /// The addresses that each messenger announces, in the order of `bound`: at an msgr2 address also that of messenger
    /// v1.
    pub(crate) fn announced(&self) -> Vec<EntityAddrVec> {
        let all = |(endpoint, addr, _): &(Endpoint, EntityAddr, TcpListener)| match addr.kind {
            AddrType::Legacy => (*addr).into(),
            _ if self.shared.contains(endpoint) => addr.with_legacy(),
            _ => EntityAddrVec(self.bound.iter().filter(|(e, ..)| e == endpoint).map(|(_, addr, _)| *addr).collect()),
        };
        self.bound.iter().map(all).collect()
    }
}

/// After a restart, all clients connect at once. Those that do not fit into the backlog try again a second or more later.
const BACKLOG: i32 = 4096;
/// How long a killed daemon may keep its ports: one of its threads may still be waiting for the disk.
const DYING: Duration = Duration::from_secs(2);
const DYING_POLL: Duration = Duration::from_millis(20);

/// Listens at the next port that is free. A port that somebody uses is skipped at once.
fn first_free(ip: IpAddr, ports: &mut RangeInclusive<u16>) -> Result<Option<(SocketAddr, TcpListener)>, BindError> {
    for port in ports {
        let addr = SocketAddr::new(ip, port);
        match try_listen(addr) {
            Ok(listener) => return Ok(Some((addr, listener))),
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => {}
            Err(source) => return Err(BindError::new(addr, source)),
        }
    }
    Ok(None)
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let give_up = Instant::now() + DYING;
    loop {
        match try_listen(addr) {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse && Instant::now() < give_up => {
                std::thread::sleep(DYING_POLL);
            }
            other => return other,
        }
    }
}

fn try_listen(addr: SocketAddr) -> io::Result<TcpListener> {
    // std sets SO_REUSEADDR, and a backlog of 128.
    let listener = TcpListener::bind(addr)?;
    SockRef::from(&listener).listen(BACKLOG)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundreds_of_clients_can_connect_before_the_first_is_accepted() {
        let allowed: usize = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap().trim().parse().unwrap();
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let connect = |_| std::net::TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_secs(5));
        (0..allowed.min(400)).map(connect).collect::<io::Result<Vec<_>>>().expect("all fit into the backlog");
    }

    #[test]
    fn a_port_in_use_is_one_line_that_says_what_to_do() {
        let first =
            Endpoints::bind(&[Listen { endpoint: Endpoint::Public, addr: "127.0.0.1:0".parse().unwrap(), nonce: 0 }])
                .unwrap();
        let addr = first.listening().public.sock.unwrap();
        let error = Endpoints::bind(&[Listen { endpoint: Endpoint::Public, addr, nonce: 0 }]).unwrap_err();
        assert!(error.to_string().starts_with(&format!("cannot listen at {addr}: another program already does")));
        let port = addr.port();
        let error = Endpoints::bind_within(&[(Endpoint::Public, addr.ip())], port..=port, 0).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot listen: fewer than 1 ports are free from {port} to {port}"));
        let nowhere = "192.0.2.7:1".parse().unwrap();
        let error = Endpoints::bind(&[Listen { endpoint: Endpoint::Public, addr: nowhere, nonce: 0 }]).unwrap_err();
        assert_eq!(error.to_string(), "cannot listen at 192.0.2.7:1: this machine has no such address");
        let error = Endpoints::bind_within(&[(Endpoint::Public, nowhere.ip())], 1..=9, 0).unwrap_err();
        assert_eq!(error.to_string(), "cannot listen at 192.0.2.7:1: this machine has no such address");
    }
    #[test]
    fn an_address_of_messenger_v1_is_announced_beside_that_of_msgr2() {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let listen = |endpoint| Listen { endpoint, addr: any, nonce: 7 };
        let mut endpoints = Endpoints::bind(&[listen(Endpoint::Public), listen(Endpoint::Cluster)]).unwrap();
        endpoints.add_v1(Endpoint::Public, any).unwrap();
        endpoints.share_with_v1(&[Endpoint::Cluster]);
        let announced = endpoints.announced();
        let kinds: Vec<Vec<AddrType>> = announced.iter().map(|a| a.0.iter().map(|a| a.kind).collect()).collect();
        let (v2, v1) = (AddrType::Msgr2, AddrType::Legacy);
        assert_eq!(kinds, [vec![v2, v1], vec![v2, v1], vec![v1]]);
        assert_eq!(announced[1].0[0].port(), announced[1].0[1].port());
        assert!(announced.iter().flat_map(|a| &a.0).all(|a| a.nonce == 7 && a.port() != 0));
        assert_eq!(endpoints.listening().public.kind, v2);
    }
}
