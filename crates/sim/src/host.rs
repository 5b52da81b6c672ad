//! A host: its node and shell, disk, sockets and clocks.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use auth::{CryptoKey, Entity, EntityType};
use node::{Endpoint, Listening, Node, Now};
use shell::{Address, Identity, Limits, LinkId, Orders, Reports, Shell, Sockets, Worker};
use sorted::SortedMap;
use types::{ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, ENTITY_TYPE_OSD, EntityAddr, EntityAddrVec, EntityName, UTime};

use crate::disk::SimStore;
use crate::net::PipeId;
use crate::rng::Rng;
use crate::world::HostId;

/// A node whose state the invariants can inspect.
pub trait Simulated: Node {
    fn as_osd(&self) -> Option<&osd::Osd> {
        None
    }

    fn as_mon(&self) -> Option<&mon::Mon> {
        None
    }

    /// What the node is waiting for, to report a run without progress.
    fn describe(&self) -> Vec<String> {
        Vec::new()
    }
}

impl Simulated for osd::Osd {
    fn as_osd(&self) -> Option<&osd::Osd> {
        Some(self)
    }
}

impl Simulated for mon::Mon {
    fn as_mon(&self) -> Option<&mon::Mon> {
        Some(self)
    }
}

/// Creates a host's node each time the host starts. Arguments: its addresses, and the number of starts.
pub type Maker = Box<dyn FnMut(&Listening, u32) -> Box<dyn Simulated>>;

/// The initial wall-clock time.
const EPOCH_SECS: u64 = 1_795_000_000;
const PORTS: [(Endpoint, u16); 5] = [
    (Endpoint::Public, 6800),
    (Endpoint::Cluster, 6801),
    (Endpoint::HbBack, 6802),
    (Endpoint::HbFront, 6803),
    (Endpoint::Mgr, 6804),
];

/// A worker of a shell, and what is on its way between the two.
#[derive(Debug)]
pub(crate) struct Helper {
    pub worker: Worker,
    /// An event will let it handle what has arrived.
    pub is_due: bool,
    pub orders: VecDeque<Orders>,
    pub reports: VecDeque<Reports>,
}

impl Helper {
    fn new(worker: Worker) -> Self {
        Self { worker, is_due: false, orders: VecDeque::new(), reports: VecDeque::new() }
    }
}

pub(crate) struct Host {
    pub label: String,
    /// Its entity name: type and id.
    pub entity: (u8, String),
    /// What it proves its identity with, in a cluster with keys.
    pub key: Option<CryptoKey>,
    pub maker: Maker,
    /// `None` while the host is down.
    pub shell: Option<Shell<Box<dyn Simulated>>>,
    pub incarnation: u32,
    /// Without power, it does not even refuse connections.
    pub powered_off: bool,
    pub disk: Box<dyn SimStore>,
    pub commit_due: bool,
    /// Its disk completes no commit before this time.
    pub disk_hangs_until: Duration,
    /// Its sockets: the connection, and which end this host has.
    pub links: SortedMap<LinkId, (PipeId, usize)>,
    /// The most bytes that have waited for one of them.
    pub longest_queue: usize,
    /// Sockets with data to read.
    pub to_read: VecDeque<LinkId>,
    /// They serve the sockets of an OSD's clients, each as if on a thread of its own.
    pub workers: Vec<Helper>,
    /// Which of them serves a socket.
    pub lent: SortedMap<LinkId, usize>,
    /// Its process is stopped until then.
    pub paused_until: Duration,
    /// In simulated time.
    pub wake_at: Option<Duration>,
    /// The offset of its monotonic clock from simulated time.
    mono_ahead: Duration,
    /// The error of its wall clock in nanoseconds.
    pub wall_off: i64,
}

impl Host {
    pub fn new(entity: (u8, &str), disk: Box<dyn SimStore>, maker: Maker) -> Self {
        let kind = EntityName { kind: entity.0, num: 0 };
        Self {
            label: format!("{}.{}", kind.kind_str(), entity.1),
            entity: (entity.0, entity.1.to_owned()),
            key: None,
            maker,
            shell: None,
            incarnation: 0,
            powered_off: false,
            disk,
            commit_due: false,
            disk_hangs_until: Duration::ZERO,
            links: SortedMap::new(),
            longest_queue: 0,
            to_read: VecDeque::new(),
            workers: Vec::new(),
            lent: SortedMap::new(),
            paused_until: Duration::ZERO,
            wake_at: None,
            mono_ahead: Duration::ZERO,
            wall_off: 0,
        }
    }

    /// Starts a new incarnation.
    pub fn start(&mut self, id: HostId, limits: Limits, workers: usize, watch_sends: bool, rng: &mut Rng) {
        self.incarnation += 1;
        self.powered_off = false;
        self.mono_ahead = Duration::from_millis(rng.between(1_000, 10_000_000));
        let incarnation = self.incarnation;
        let at = |via| address(id, self.nonce(), via);
        let listening = if self.is_client() {
            Listening::default()
        } else {
            Listening {
                public: at(Endpoint::Public),
                cluster: at(Endpoint::Cluster),
                hb_back: at(Endpoint::HbBack),
                hb_front: at(Endpoint::HbFront),
                mgr: at(Endpoint::Mgr),
                has_v1: true,
            }
        };
        let addresses = self.addresses(id, rng);
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&((id as u64) << 32 | u64::from(incarnation)).to_le_bytes());
        let entity = Entity::new(EntityType::of_peer(self.entity.0), self.entity.1.clone());
        let identity = Identity { key: self.key.clone().map(|key| (entity, key)), seed };
        let mut shell = Shell::new((self.maker)(&listening, incarnation), addresses, identity, limits);
        shell.watch_sends(watch_sends);
        if self.entity.0 == ENTITY_TYPE_OSD {
            self.workers = (0..workers).map(|_| Helper::new(shell.hire())).collect();
        }
        self.shell = Some(shell);
    }

    /// Stops the process: memory and writes that are not durable are lost.
    pub fn stop(&mut self, rng: &mut Rng) {
        self.shell = None;
        self.disk.crash(rng);
        self.links.clear();
        self.to_read.clear();
        self.workers.clear();
        self.lent.clear();
        self.paused_until = Duration::ZERO;
        self.commit_due = false;
        self.wake_at = None;
    }

    /// What serves a socket: the shell, or one of its workers. `None` while the host is down.
    pub fn server(&mut self, link: LinkId) -> Option<&mut dyn Sockets> {
        match self.lent.get(&link) {
            Some(&worker) => Some(&mut self.workers[worker].worker),
            None => self.shell.as_mut().map(|shell| shell as &mut dyn Sockets),
        }
    }

    pub fn is_client(&self) -> bool {
        self.entity.0 == ENTITY_TYPE_CLIENT
    }

    /// A monitor always has nonce 0, since its address is fixed.
    fn nonce(&self) -> u32 {
        if self.entity.0 == ENTITY_TYPE_MON { 0 } else { self.incarnation }
    }

    /// The node, if the host is up.
    pub fn node(&self) -> Option<&dyn Simulated> {
        self.shell.as_ref().map(|s| &**s.node())
    }

    /// The endpoints at which it listens, in the order of its addresses.
    pub fn endpoints(&self) -> &'static [Endpoint] {
        match self.entity.0 {
            ENTITY_TYPE_MON => &[Endpoint::Public, Endpoint::Mgr],
            ENTITY_TYPE_OSD => &[Endpoint::Public, Endpoint::Cluster, Endpoint::HbBack, Endpoint::HbFront],
            _ => &[Endpoint::Public],
        }
    }

    fn addresses(&self, id: HostId, rng: &mut Rng) -> Vec<Address> {
        // Monitors learn their rank from the map, and clients get their number from the monitors.
        let unnamed = if self.entity.0 == ENTITY_TYPE_MON { 0 } else { -1 };
        let num = self.entity.1.parse().unwrap_or(unnamed);
        let make = |&endpoint: &Endpoint| Address {
            endpoint,
            name: match endpoint {
                Endpoint::Mgr => EntityName::mgr(0),
                _ => EntityName { kind: self.entity.0, num },
            },
            entity_id: self.entity.1.clone(),
            addrs: match self.is_client() {
                true => EntityAddrVec::default(),
                false => address(id, self.nonce(), endpoint).with_legacy(),
            },
            nonce: self.is_client().then_some(((id as u32) << 16) + self.incarnation),
            seed: rng.next(),
        };
        self.endpoints().iter().map(make).collect()
    }

    /// The current time on its clocks.
    pub fn now(&self, world: Duration) -> Now {
        let wall = Duration::from_secs(EPOCH_SECS) + world;
        let off = Duration::from_nanos(self.wall_off.unsigned_abs());
        let wall = if self.wall_off < 0 { wall.saturating_sub(off) } else { wall + off };
        Now { mono: world + self.mono_ahead, wall: UTime::from_duration(wall) }
    }

    /// The next deadline of the shell and its workers, in simulated time.
    pub fn deadline(&self) -> Option<Duration> {
        let workers = self.workers.iter().filter_map(|w| w.worker.next_deadline());
        let next = workers.chain(self.shell.as_ref()?.next_deadline()).min();
        next.map(|at| at.saturating_sub(self.mono_ahead))
    }
}

/// The address of a host: `10.0.x.y`, with fixed ports.
pub(crate) fn address(host: HostId, nonce: u32, via: Endpoint) -> EntityAddr {
    let (_, port) = PORTS.iter().find(|(e, _)| *e == via).expect("every endpoint has a port");
    EntityAddr::msgr2(SocketAddr::new(ip(host), *port), nonce)
}

pub(crate) fn ip(host: HostId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, (host / 250) as u8, (host % 250 + 1) as u8))
}

/// The host and endpoint with this address.
pub(crate) fn listener(hosts: usize, sock: SocketAddr) -> Option<(HostId, Endpoint)> {
    let (via, _) = PORTS.iter().find(|(_, port)| *port == sock.port())?;
    Some(((0..hosts).find(|h| ip(*h) == sock.ip())?, *via))
}
