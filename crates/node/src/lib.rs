//! The contract between a daemon's core and the driver that runs it.
//!
//! A daemon is a [`Node`]: a value that handles one [`Input`] at a time and appends [`Output`]s.
//! Two drivers run nodes: `runtime` (sockets, disks, real time) and `sim` (one thread, virtual time, seeded faults). A
//! node cannot distinguish them.
//!
//! Rules for both drivers:
//! - Outputs are performed in order, and all of them before the next input is handled. So reads see an
//!   [`Output::Submit`] from the next `handle` on. It is durable when [`Input::Committed`] says so. Commits are
//!   reported in the order of submission.
//! - A message with `after` is sent as soon as that token has committed, and before [`Input::Committed`] says so.
//!   Messages to one destination are sent in order, except that none waits for another one's token.
//! - If [`Node::runnable`] returns `true`, the node gets [`Input::Continue`].
//! - [`Input::Wake`] arrives at [`Node::next_wakeup`] or soon after.
//! - Messages from daemons are always delivered. Clients' operations, and what follows them, wait while
//!   [`Node::client_room`] is 0.
//! - A thread that serves clients' connections may offer their requests to a [`Shard`] first.

#![forbid(unsafe_code)]

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use auth::{CryptoKey, Protection};
use bytes::Bytes;
use messages::Message;
use os::{Access, Coll, ObjectRead, Payload, PoolCompression, ReadError, ScrubRead, Transaction};
use types::options::Config;
use types::{DataSegment, EntityAddr, EntityAddrVec, EntityName, GHObject, UTime};

mod shard;
mod timers;
pub use shard::{ReadMark, Served, Shard, Wanted};
pub use timers::Timers;

/// The time of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic, since some time before the node started. All deadlines use it.
    pub mono: Duration,
    /// The wall clock, which may jump. Only for timestamps that people or peers read.
    pub wall: UTime,
}

/// A connection. Numbers are not reused while the node runs. A lossless session between daemons keeps its number when
/// it gets a new socket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

impl fmt::Debug for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "conn#{}", self.0)
    }
}

/// Identifies a submitted transaction or a read. The node chooses it, and it is unique while the node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The addresses of a daemon. An OSD has four, a monitor one, and its manager one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    /// Clients, monitors, managers.
    Public,
    /// OSD to OSD.
    Cluster,
    /// Heartbeats on the cluster network.
    HbBack,
    /// Heartbeats on the public network.
    HbFront,
    /// The manager in a monitor's process.
    Mgr,
}

/// The authenticated peer of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub name: EntityName,
    /// The addresses that the peer gave. For clients, the address of the socket with their nonce.
    pub addrs: EntityAddrVec,
    pub features: u64,
    /// On an incoming connection the peer's. On an outgoing one ours, which a client learns from a monitor.
    pub global_id: u64,
    /// The name in a keyring, such as `client.admin`. With keys, the peer has proved that it is its own.
    pub entity: String,
    /// On an incoming connection, what the peer may do with this daemon, as Ceph's capabilities (`auth::caps`). Without
    /// keys that is `allow *`.
    pub caps: String,
}

impl Peer {
    /// Where it connects from; unspecified if that is unknown.
    pub fn ip(&self) -> IpAddr {
        self.addrs.legacy_or_first().sock.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |sock| sock.ip())
    }
}

/// The destination of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dest {
    /// An existing connection. If it has ended, the message is dropped.
    Conn(ConnId),
    /// Exactly this instance of a daemon, to which a connection is made if there is none. Between OSDs on `Cluster` the
    /// session is lossless: messages are resent over a new socket until they are acknowledged.
    Peer { via: Endpoint, name: EntityName, addrs: EntityAddrVec },
}

/// What a node has to handle.
#[derive(Debug)]
pub enum Input {
    /// The first input. The store is open.
    Start,
    /// Messages arrive in the order in which the peer sent them.
    Message {
        conn: ConnId,
        via: Endpoint,
        msg: Message,
    },
    /// A connection is authenticated: an incoming one, or one that was made for `Dest::Peer`.
    Connected {
        conn: ConnId,
        via: Endpoint,
        peer: Peer,
        incoming: bool,
    },
    /// A connection and its session have ended. No more messages arrive from it.
    Reset {
        conn: ConnId,
    },
    /// The peer of a lossless session has lost its state of the session. Messages in transit are lost. The connection
    /// continues under the same number.
    RemoteReset {
        conn: ConnId,
    },
    /// Nobody listens at the address (`ECONNREFUSED`).
    Refused {
        via: Endpoint,
        name: EntityName,
        addrs: EntityAddrVec,
    },
    /// The peer does not accept our key. `errno` is 0 if it only names the methods that it allows.
    Denied {
        via: Endpoint,
        name: EntityName,
        addrs: EntityAddrVec,
        errno: i32,
    },
    /// On a monitor: an authentication request on an incoming connection. Answer with [`Output::AuthReply`]. For other
    /// daemons the driver verifies the tickets that monitors have issued.
    Auth {
        conn: ConnId,
        via: Endpoint,
        /// What the peer says that it is (`ENTITY_TYPE_*`).
        peer_type: u8,
        /// One that [`Node::protection`] allows.
        method: u32,
        payload: Bytes,
        /// This is a further round of the same method, after [`AuthReply::More`].
        more: bool,
        /// The connection will be encrypted, for which the reply has to contain a secret.
        secure: bool,
        /// Where the peer connects from.
        from: IpAddr,
    },
    /// This transaction and all submitted before it are on stable storage.
    Committed(Token),
    ReadDone {
        token: Token,
        result: Result<Option<DataSegment>, ReadError>,
    },
    /// A command from the admin socket. Answer with [`Output::AdminReply`].
    Admin {
        id: u64,
        command: String,
    },
    /// The time of [`Node::next_wakeup`] has come.
    Wake,
    /// The load of the host, about once a minute. Not all drivers send this.
    Load(Load),
    /// Sent when the number of open files has changed noticeably. Not all drivers send this.
    OpenFiles(OpenFiles),
    /// See [`Node::runnable`].
    Continue,
    /// A request to shut down cleanly (SIGTERM). Ends with [`Output::Exit`].
    Shutdown,
    /// A write or a sync failed. Transactions after the last `Committed` may be lost, and no more will commit.
    StoreFailed {
        why: String,
    },
}

impl Input {
    /// [`Self::ReadDone`] with data whose checksum is not known.
    pub fn read_done(token: Token, result: Result<Option<Bytes>, ReadError>) -> Self {
        Self::ReadDone { token, result: result.map(|data| data.map(DataSegment::from)) }
    }
}

/// The files and sockets that a process has open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenFiles {
    pub open: u32,
    /// With this many, no more clients are accepted. 0 if the limit is unknown.
    pub max: u32,
}

impl OpenFiles {
    /// Whether the remaining files are reserved for daemons.
    pub fn is_at_limit(self) -> bool {
        self.max > 0 && self.open >= self.max
    }
}

/// The load averages of the last minute and the last 15 minutes, and the host's time zone.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Load {
    pub minute: f64,
    pub quarter: f64,
    pub cpus: u32,
    /// Seconds by which local time is ahead of UTC.
    pub utc_offset: i32,
}

/// In bytes. The store's caches shrink from their maximum towards their minimum while the process has more than `resident`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    pub resident: usize,
    pub cache_min: usize,
    pub cache_max: usize,
}

/// What the driver has to do.
#[derive(Debug)]
pub enum Output {
    Send {
        to: Dest,
        msg: Message,
        after: Option<Token>,
    },
    /// Closes a connection (Ceph: `mark_down`). No `Reset` follows.
    Close {
        conn: ConnId,
    },
    /// Closes the session with an instance of a peer, if there is one.
    ClosePeer {
        via: Endpoint,
        addrs: EntityAddrVec,
    },
    /// The name and global id to use from now on, which a client learns from a monitor.
    Identity {
        name: EntityName,
        global_id: u64,
    },
    AuthReply {
        conn: ConnId,
        reply: AuthReply,
    },
    /// On a monitor: the key that the monitors share, which connections to other monitors use from now on.
    MonitorKey(CryptoKey),
    Submit {
        token: Token,
        txn: Transaction,
    },
    /// How the store compresses the data of later transactions.
    Compress(PoolCompression),
    /// How much memory the process and the store's caches may take.
    Memory(MemoryLimits),
    /// Lets the store compact its metadata. [`ObjectRead::is_compacting`] tells when that is over.
    Compact,
    /// Reads data; `ReadDone` follows. The result includes all transactions that were submitted before, and possibly
    /// later ones.
    Read {
        token: Token,
        coll: Coll,
        oid: GHObject,
        off: u64,
        len: u64,
    },
    /// The same for a deep scrub.
    ScrubRead {
        token: Token,
        read: ScrubRead,
    },
    /// Gets into memory what the store needs for these accesses; `ReadDone` follows, without data or an error.
    Prefetch {
        token: Token,
        accesses: Vec<Access>,
    },
    AdminReply {
        id: u64,
        body: String,
    },
    Log {
        level: Level,
        text: String,
    },
    /// Ends the process, after all previous outputs were performed.
    Exit {
        code: i32,
    },
}

/// The answer to an authentication request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthReply {
    /// Accepted. [`Input::Connected`] follows, with what is said here of the peer.
    Done {
        name: EntityName,
        entity: String,
        caps: String,
        global_id: u64,
        payload: Bytes,
        /// What both sides share from now on; `None` without keys.
        session: Option<auth::Session>,
    },
    /// The peer has to answer this first. `global_id` is the client's, which old clients need with the challenge; 0 for a
    /// peer that has it from elsewhere.
    More { global_id: u64, payload: Bytes },
    /// Refused. The peer learns which methods are allowed.
    Bad { errno: i32 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

/// How much a daemon logs, and requests that concern its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Logging {
    /// The daemon's debug level, as in Ceph (`debug_osd`): from 1 on it logs changes of state, from 10 on
    /// [`Level::Debug`], from 20 on every input and output.
    pub own: u8,
    /// The debug level for messages (`debug_ms`): from 1 on it logs each message, from 5 on pings, too.
    pub ms: u8,
    /// The debug level for lines that are only kept in memory.
    pub keep: u8,
    /// How many lines are kept in memory (`log_max_recent`).
    pub recent: u32,
    /// Whether lines are written at all. Errors always are.
    pub written: bool,
    /// How often `log dump` was requested.
    pub dumps: u32,
    /// How often `log reopen` was requested.
    pub reopens: u32,
    /// How often one of these or `log flush` was: their answers wait until the log is written.
    pub flushes: u32,
}

impl Default for Logging {
    fn default() -> Self {
        Self { own: 1, ms: 0, keep: 5, recent: 500, written: true, dumps: 0, reopens: 0, flushes: 0 }
    }
}

impl Logging {
    /// After `log dump`, `log flush` or `log reopen`.
    #[must_use]
    pub fn asked(self, command: &str) -> Self {
        let flushed = Self { flushes: self.flushes.wrapping_add(1), ..self };
        match command {
            "log dump" => Self { dumps: self.dumps.wrapping_add(1), ..flushed },
            "log reopen" => Self { reopens: self.reopens.wrapping_add(1), ..flushed },
            _ => flushed,
        }
    }

    /// Applies the options. `own` are the debug options for this kind of daemon, of which the highest value counts.
    #[must_use]
    pub fn configured(self, cfg: &Config, own: &[&str]) -> Self {
        let highest = |levels: &mut dyn Iterator<Item = (u8, u8)>| {
            levels.fold((0, 0), |(log, keep), level| (log.max(level.0), keep.max(level.1)))
        };
        let (own, keep) = highest(&mut own.iter().map(|name| cfg.debug_level(name)));
        let (ms, _) = cfg.debug_level("debug_ms");
        let recent = u32::try_from(cfg.u64("log_max_recent")).unwrap_or(u32::MAX);
        Self { own, ms, keep, recent, written: cfg.bool("log_to_file") || cfg.bool("log_to_stderr"), ..self }
    }
}

/// A daemon or a client, without I/O.
pub trait Node {
    /// Handles one input. `store` includes all transactions that were submitted during earlier inputs.
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>);

    /// When [`Input::Wake`] is due, by [`Now::mono`].
    fn next_wakeup(&self) -> Option<Duration>;

    /// Whether there is work to do without an input.
    fn runnable(&self) -> bool {
        false
    }

    /// How many more bytes of clients' requests the node accepts. At 0, no more are read until some are answered.
    fn client_room(&self) -> u64 {
        u64::MAX
    }

    /// What the store will be needed for when the node handles this message, so that it can be prefetched. `store` must not
    /// be waited for; if the answer depends on something that is prefetched first, it is asked for again afterwards.
    fn accesses(&self, _store: &dyn ObjectRead, _msg: &Message) -> Vec<Access> {
        Vec::new()
    }

    /// The data in this message that is worth compressing on another thread before the node handles it.
    fn payloads(&self, _msg: &Message) -> Vec<Payload> {
        Vec::new()
    }

    /// How much is to be logged from now on.
    fn logging(&self) -> Logging {
        Logging::default()
    }

    /// Which methods and modes connections may use from now on.
    fn protection(&self) -> Protection {
        Protection::default()
    }

    /// A shard for one more thread, if this node has any. To be called before [`Input::Start`].
    fn new_shard(&mut self) -> Option<Box<dyn Shard>> {
        None
    }
}

impl<N: Node + ?Sized> Node for Box<N> {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        (**self).handle(now, store, input, out);
    }

    fn next_wakeup(&self) -> Option<Duration> {
        (**self).next_wakeup()
    }

    fn runnable(&self) -> bool {
        (**self).runnable()
    }

    fn client_room(&self) -> u64 {
        (**self).client_room()
    }

    fn accesses(&self, store: &dyn ObjectRead, msg: &Message) -> Vec<Access> {
        (**self).accesses(store, msg)
    }

    fn payloads(&self, msg: &Message) -> Vec<Payload> {
        (**self).payloads(msg)
    }

    fn logging(&self) -> Logging {
        (**self).logging()
    }

    fn protection(&self) -> Protection {
        (**self).protection()
    }

    fn new_shard(&mut self) -> Option<Box<dyn Shard>> {
        (**self).new_shard()
    }
}

/// The addresses at which a node listens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listening {
    pub public: EntityAddr,
    pub cluster: EntityAddr,
    pub hb_back: EntityAddr,
    pub hb_front: EntityAddr,
    pub mgr: EntityAddr,
    /// Whether the cluster's maps have an address of messenger v1 beside each of these, at the same port.
    pub has_v1: bool,
}

impl Listening {
    /// One of the addresses as the cluster's maps have it.
    pub fn published(&self, addr: EntityAddr) -> EntityAddrVec {
        if self.has_v1 { addr.with_legacy() } else { addr.into() }
    }
}
