//! The simulated world: hosts, network, disks and clocks, controlled by one seed.
//!
//! Each host runs a [`Node`](node::Node) in the same shell as in production (crate `shell`), and hosts exchange bytes.
//! The world drives the shells in an order that depends only on the seed. See also [`crate::sockets`], [`crate::net`]
//! and [`crate::disk`].
//!
//! [`Invariant`]s are checked all the time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::time::Duration;

use node::{Endpoint, Input};
use os::Coll;
use shell::Limits;
use types::EntityAddr;

use crate::corruption::{Allowed, Damage};
use crate::disk::SimStore;
use crate::host::{self, Host, Maker};
use crate::invariants::{self, Invariant};
use crate::meter::Meter;
use crate::net::{Net, PipeId};
use crate::rng::Rng;
use crate::trace::Trace;

mod driver;
mod faults;
mod workers;

use driver::DiskRead;

/// Identifies a host.
pub type HostId = usize;

/// Delays and fault rates of the network and the disks.
#[derive(Debug, Clone)]
pub struct FaultRates {
    pub delay_us: (u64, u64),
    pub disk_us: (u64, u64),
    /// Out of 1000 pieces, how many break their connection.
    pub breaks_permille: u64,
    /// Out of 1000 pieces, how many are retransmitted and arrive up to three seconds late.
    pub stalls_permille: u64,
    /// Out of 1000 reads from a socket, how many are delayed because the host is busy.
    pub busy_permille: u64,
}

impl Default for FaultRates {
    fn default() -> Self {
        Self { delay_us: (50, 400), disk_us: (100, 1_500), breaks_permille: 0, stalls_permille: 0, busy_permille: 0 }
    }
}

impl FaultRates {
    /// Long and variable delays, and connections that break.
    pub fn high() -> Self {
        Self {
            delay_us: (50, 20_000),
            disk_us: (100, 30_000),
            breaks_permille: 3,
            stalls_permille: 1,
            busy_permille: 30,
        }
    }
}

#[derive(Debug)]
pub(crate) enum Event {
    Start {
        host: HostId,
        incarnation: u32,
    },
    Wake {
        host: HostId,
        incarnation: u32,
    },
    Commit {
        host: HostId,
        incarnation: u32,
    },
    ReadDone {
        host: HostId,
        incarnation: u32,
        read: Box<DiskRead>,
    },
    Prefetched {
        host: HostId,
        incarnation: u32,
        id: shell::PrefetchId,
    },
    Feed {
        host: HostId,
        incarnation: u32,
        input: Box<Input>,
    },
    /// A batch arrives at a shell's worker, or from it.
    HandOver {
        host: HostId,
        incarnation: u32,
        worker: usize,
    },
    /// A worker handles the messages that it has read.
    WorkerRuns {
        host: HostId,
        incarnation: u32,
        worker: usize,
    },
    ShardReadDone {
        host: HostId,
        incarnation: u32,
        read: Box<workers::ShardRead>,
    },
    /// The SYN of a new connection arrives.
    Dial {
        pipe: PipeId,
        to: SocketAddr,
    },
    /// The reply to a SYN: whether somebody listens at the address.
    Dialled {
        pipe: PipeId,
        ok: bool,
    },
    /// The next piece in this direction arrives.
    Arrive {
        pipe: PipeId,
        from: usize,
    },
    /// This end reads a piece that has arrived.
    Read {
        pipe: PipeId,
        end: usize,
    },
    /// The other end has read data, so this end can write again.
    Writable {
        pipe: PipeId,
        end: usize,
    },
    /// This end notices that its connection is broken.
    Broken {
        pipe: PipeId,
        end: usize,
    },
    /// All invariants are checked.
    CheckInvariants,
}

/// See the module documentation.
pub struct World {
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    pub fault_rates: FaultRates,
    pub(crate) hosts: Vec<Host>,
    pub(crate) net: Net,
    limits: Limits,
    /// The number of workers that serve the clients of each OSD.
    pub workers: usize,
    /// Out of 100 requests to their shards, how many find no data in memory.
    pub uncached_percent: u64,
    /// How long a shard's reads from the disk take at least.
    pub shard_read_time: Duration,
    /// Out of 100 accesses of an OSD to its store, how many wait for a prefetch.
    pub cold_percent: u64,
    queue: BinaryHeap<Reverse<(Duration, u64)>>,
    events: BTreeMap<u64, Event>,
    next_event: u64,
    invariants: Vec<Box<dyn Invariant>>,
    /// A clock has jumped, so tickets may be refused that are valid by another one.
    pub(crate) clocks_jumped: bool,
    /// See [`Self::lose_sessions`].
    sessions_to_lose: u64,
    pub trace: Trace,
    /// Measures what the nodes' work costs, if set.
    pub meter: Option<Meter>,
}

/// How often all invariants are checked.
const CHECK_EVERY: Duration = Duration::from_millis(500);

impl World {
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        // Small buffers fill up quickly.
        let buffer = *rng.pick(&[2 << 10, 16 << 10, 256 << 10, 4 << 20]);
        let limits = Limits { unsent: *rng.pick(&[8 << 10, 64 << 10, 8 << 20]), ..Limits::default() };
        let mut world = Self {
            now: Duration::from_secs(1),
            rng,
            fault_rates: FaultRates::default(),
            hosts: Vec::new(),
            net: Net::new(buffer),
            limits,
            workers: [0, 1, 0, 2][(seed % 4) as usize],
            uncached_percent: [0, 30, 100][(seed / 4 % 3) as usize],
            shard_read_time: Duration::ZERO,
            cold_percent: [0, 0, 0, 5, 50][(seed % 5) as usize],
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            clocks_jumped: false,
            sessions_to_lose: 0,
            next_event: 0,
            invariants: invariants::all(),
            trace: Trace::default(),
            meter: None,
        };
        world.schedule(CHECK_EVERY, Event::CheckInvariants);
        world
    }

    pub fn now(&self) -> Duration {
        self.now
    }

    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Adds a host that is not running yet.
    pub fn add_host(&mut self, entity: (u8, &str), disk: Box<dyn SimStore>, maker: Maker) -> HostId {
        self.hosts.push(Host::new(entity, disk, maker));
        self.hosts.len() - 1
    }

    /// The key that a host uses from its next start on.
    pub fn set_key(&mut self, host: HostId, key: Option<auth::CryptoKey>) {
        self.hosts[host].key = key;
    }

    /// The address of a host in one of its incarnations; monitors always have 0.
    pub fn addr(host: HostId, via: Endpoint, incarnation: u32) -> EntityAddr {
        host::address(host, incarnation, via)
    }

    pub fn is_up(&self, host: HostId) -> bool {
        self.hosts[host].shell.is_some()
    }

    pub fn disk(&self, host: HostId) -> &dyn SimStore {
        &*self.hosts[host].disk
    }

    /// Corrupts a random part of a host's disk.
    pub fn corrupt(&mut self, host: HostId) {
        self.corrupt_in(host, &|_, _| Damage::Unreadable);
    }

    /// As [`Self::corrupt`], but in PGs that the OSD does not lead, the corruption may also be of a kind that no read
    /// detects.
    pub fn corrupt_silently(&mut self, host: HostId) {
        let followed = |osd: &osd::Osd| osd.pgs().filter(|pg| !pg.is_primary()).map(|pg| Coll::Pg(pg.id())).collect();
        let followed: BTreeSet<Coll> = self.osd(host).map(followed).unwrap_or_default();
        self.corrupt_in(host, &|coll, _| if followed.contains(&coll) { Damage::Any } else { Damage::Unreadable });
    }

    /// Shortens a random object on a host's model store or breaks its snapset, also in PGs that it leads.
    pub fn damage_size_or_snapset(&mut self, host: HostId) {
        self.corrupt_in(host, &|_, _| Damage::Flawed);
    }

    /// Changes the data or omap of a random object on a host's model store, if a digest in its info shows that.
    pub fn damage_contents(&mut self, host: HostId) {
        self.corrupt_in(host, &|_, _| Damage::WrongDigest);
    }

    /// Other programs take or free space on a host's disk.
    pub fn set_free_space(&mut self, host: HostId, bytes: u64) {
        self.note_of(host, &format!("has {bytes} bytes free"));
        self.hosts[host].disk.set_free_space(bytes);
    }

    pub(crate) fn damage_block(&mut self, host: HostId, coll: Coll, oid: &types::GHObject, off: u64) {
        self.note_of(host, &format!("{oid} has a bad block at {off}"));
        self.hosts[host].disk.damage_block(coll, oid, off);
    }

    pub(crate) fn corrupt_in(&mut self, host: HostId, allowed: Allowed) {
        if let Some(what) = self.hosts[host].disk.corrupt(&mut self.rng, allowed) {
            self.note_of(host, &what);
        }
    }

    /// Replaces the disk of a stopped host, and returns the one that it had.
    pub fn replace_disk(&mut self, host: HostId, disk: Box<dyn SimStore>) -> Box<dyn SimStore> {
        assert!(!self.is_up(host), "{} runs", self.hosts[host].label);
        self.note_of(host, "has a new disk");
        let old = std::mem::replace(&mut self.hosts[host].disk, disk);
        self.each_invariant(|i, _| i.wiped(host));
        old
    }

    /// A copy of what is durable on the disk of a host.
    pub fn snapshot_disk(&self, host: HostId) -> Box<dyn SimStore> {
        self.hosts[host].disk.snapshot()
    }

    /// The OSD that is running on a host.
    pub fn osd(&self, host: HostId) -> Option<&osd::Osd> {
        self.hosts[host].node()?.as_osd()
    }

    /// The monitor that is running on a host.
    pub fn mon(&self, host: HostId) -> Option<&mon::Mon> {
        self.hosts[host].node()?.as_mon()
    }

    /// All running monitors.
    pub fn mons(&self) -> impl Iterator<Item = (HostId, &mon::Mon)> {
        (0..self.hosts.len()).filter_map(|h| Some((h, self.mon(h)?)))
    }

    /// What a host's node is waiting for.
    pub fn describe(&self, host: HostId) -> Vec<String> {
        self.hosts[host].node().map(|n| n.describe()).unwrap_or_default()
    }

    /// All running OSDs.
    pub fn osds(&self) -> impl Iterator<Item = (HostId, &osd::Osd)> {
        (0..self.hosts.len()).filter_map(|h| Some((h, self.osd(h)?)))
    }

    /// How often a host has been started.
    pub fn incarnation(&self, host: HostId) -> u32 {
        self.hosts[host].incarnation
    }

    /// The most bytes that have waited for one of a host's sockets.
    pub fn longest_queue(&self, host: HostId) -> usize {
        self.hosts[host].longest_queue
    }

    pub fn label(&self, host: HostId) -> &str {
        &self.hosts[host].label
    }

    /// The time on a host's clocks.
    pub fn clock(&self, host: HostId) -> node::Now {
        self.hosts[host].now(self.now)
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, who: &str, what: &str) {
        self.trace.line(self.now, who, what);
    }

    pub(crate) fn note_of(&mut self, host: HostId, what: &str) {
        self.trace.line(self.now, &self.hosts[host].label, what);
    }

    // --- time

    /// Runs until `until`, or until no event is left.
    pub fn run_until(&mut self, until: Duration) {
        while let Some(Reverse((at, id))) = self.queue.peek().copied() {
            if at > until {
                break;
            }
            self.queue.pop();
            self.now = at;
            if let Some(event) = self.events.remove(&id) {
                self.handle_event(event);
            }
        }
        self.now = self.now.max(until);
    }

    pub fn run_for(&mut self, time: Duration) {
        self.run_until(self.now + time);
    }

    /// Runs until `done` returns true, checking every ten milliseconds, for at most `limit`. Returns the last result.
    pub fn run_while(&mut self, limit: Duration, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now + limit;
        while self.now < end {
            if done(self) {
                return true;
            }
            self.run_for(Duration::from_millis(10));
        }
        done(self)
    }

    /// Passes an input to a host from outside, such as an admin command or a shutdown request.
    pub fn feed(&mut self, host: HostId, input: Input) {
        let incarnation = self.hosts[host].incarnation;
        self.schedule(Duration::ZERO, Event::Feed { host, incarnation, input: Box::new(input) });
    }

    pub(crate) fn schedule(&mut self, delay: Duration, event: Event) {
        self.next_event += 1;
        self.events.insert(self.next_event, event);
        self.queue.push(Reverse((self.now + delay, self.next_event)));
    }

    fn between_us(&mut self, (low, high): (u64, u64)) -> Duration {
        Duration::from_micros(self.rng.between(low, high))
    }

    pub(crate) fn delay(&mut self) -> Duration {
        let mut delay = self.between_us(self.fault_rates.delay_us);
        if self.fault_rates.stalls_permille > 0 && self.rng.below(1_000) < self.fault_rates.stalls_permille {
            delay += Duration::from_millis(self.rng.between(200, 3_000));
        }
        delay
    }

    /// The host whose process must be running to handle the event.
    fn host_of(&self, event: &Event) -> Option<HostId> {
        match event {
            Event::Start { host, .. }
            | Event::Wake { host, .. }
            | Event::Commit { host, .. }
            | Event::ReadDone { host, .. }
            | Event::Prefetched { host, .. }
            | Event::HandOver { host, .. }
            | Event::WorkerRuns { host, .. }
            | Event::ShardReadDone { host, .. }
            | Event::Feed { host, .. } => Some(*host),
            Event::Dial { to, .. } => host::listener(self.hosts.len(), *to).map(|(host, _)| host),
            Event::Dialled { pipe, .. } => Some(self.net.pipes[*pipe].ends[0].host),
            Event::Read { pipe, end } | Event::Writable { pipe, end } | Event::Broken { pipe, end } => {
                Some(self.net.pipes[*pipe].ends[*end].host)
            }
            Event::Arrive { .. } | Event::CheckInvariants => None,
        }
    }

    fn handle_event(&mut self, event: Event) {
        let paused_until = self.host_of(&event).and_then(|h| self.hosts.get(h)).map(|h| h.paused_until);
        if let Some(until) = paused_until.filter(|until| *until > self.now) {
            return self.schedule(until - self.now, event);
        }
        match event {
            Event::Start { host, incarnation } => {
                if self.is_running(host, incarnation) {
                    self.settle(host);
                }
            }
            Event::Wake { host, incarnation } => self.wake(host, incarnation),
            Event::Commit { host, incarnation } => self.commit(host, incarnation),
            Event::ReadDone { host, incarnation, read } => self.read_done(host, incarnation, *read),
            Event::Prefetched { host, incarnation, id } => self.prefetched(host, incarnation, id),
            Event::HandOver { host, incarnation, worker } => self.handed_over(host, incarnation, worker),
            Event::WorkerRuns { host, incarnation, worker } => self.worker_runs(host, incarnation, worker),
            Event::ShardReadDone { host, incarnation, read } => self.shard_read_done(host, incarnation, *read),
            Event::Feed { host, incarnation, input } => self.step(host, incarnation, *input),
            Event::Dial { pipe, to } => self.dial_arrives(pipe, to),
            Event::Dialled { pipe, ok } => self.dialled(pipe, ok),
            Event::Arrive { pipe, from } => self.arrive(pipe, from),
            Event::Read { pipe, end } => self.read_socket(pipe, end),
            Event::Writable { pipe, end } => self.write_socket(pipe, end),
            Event::Broken { pipe, end } => self.broken(pipe, end),
            Event::CheckInvariants => {
                self.schedule(CHECK_EVERY, Event::CheckInvariants);
                self.each_invariant(|i, world| i.check(world));
            }
        }
    }

    /// Checks no invariants from now on, which in a large cluster takes longer than everything else.
    pub fn check_nothing(&mut self) {
        self.invariants.clear();
    }

    /// Checks all invariants now.
    pub fn check_invariants(&mut self) {
        self.each_invariant(|i, world| i.check(world));
    }

    fn each_invariant(&mut self, mut f: impl FnMut(&mut dyn Invariant, &Self)) {
        let mut all = std::mem::take(&mut self.invariants);
        all.iter_mut().for_each(|i| f(&mut **i, self));
        self.invariants = all;
    }
}
