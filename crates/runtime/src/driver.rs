//! The event loop that runs a node. See the crate's documentation for an overview.
//!
//! Invariants:
//! - Effects are performed in order, all of them before the next input (crate `shell`).
//! - Only [`Driver::wait`] waits, and the store for what was not prefetched. Objects are read only if that does not block.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use mio::net::TcpStream;
use msgr::LinkError;
use node::{Input, Node, Now};
use shell::{Dropped, Effect, LinkId, PrefetchId, Shell};
use store::{ReadRequest, Scattered};
use tokio::sync::mpsc;
use types::error_chain;

use crate::background::Background;
use crate::clock;
use crate::describe;
use crate::disk::{BulkRead, Completion, CompletionQueue, Disk};
use crate::files::FileWatch;
use crate::group_commit::GroupCommit;
use crate::listener::Listener;
use crate::load::{CpuWatch, IdleWatch, machine_load};
use crate::log::NodeLog;
use crate::memory_tuner::MemoryTuner;
use crate::net::Endpoints;
use crate::poller::{Inbox, Poller};
use crate::run::RuntimeConfig;
use crate::sockets::SocketSet;
use crate::workers::Workers;

mod control;
mod links;
mod prefetch;
mod reads;

use control::Control;
use links::make_addresses;

/// How often, and for how long, a node may continue by itself before sockets are served.
const CONTINUE_MAX: usize = 64;
const CONTINUE_TIME_MAX: Duration = Duration::from_millis(2);
/// How long a client is served before others, heartbeats and commits get their turn. A few KiB of requests can be seconds of work.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The same for a daemon, which may send hundreds of deletions at once. It is longer, so that usual batches share a commit.
const DAEMON_TIME_SLICE: Duration = Duration::from_millis(10);
/// How many turns may pass before their transactions and messages are sent.
const GATHER_MAX: usize = 4;
/// With this much data to store and to send on, nothing more is gathered: other OSDs and the disk can start on it.
const GATHER_BYTES_MAX: usize = 256 << 10;
/// How often the node is told the machine's load.
const LOAD_EVERY: Duration = Duration::from_secs(60);
/// How long a node that has ended may take for its last writes and messages.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Measures [`TIME_SLICE`] from its first use, since the time is only read when an input is handled.
#[derive(Default)]
pub(crate) struct TimeSlice {
    began: Option<Duration>,
}

impl TimeSlice {
    pub fn is_over(&mut self, now: Duration) -> bool {
        self.used(now) >= TIME_SLICE
    }

    pub fn has_begun(&self) -> bool {
        self.began.is_some()
    }

    fn used(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.began.get_or_insert(now))
    }
}

/// Events from the background.
enum Internal {
    Dialled { link: LinkId, stream: io::Result<TcpStream> },
    AcceptAgain { address: usize },
    ReadDone(Completion, Vec<Scattered>),
    Prefetched(PrefetchId),
}

pub(crate) struct Driver<N, D> {
    shell: Shell<N>,
    disk: D,
    bulk: Arc<dyn BulkRead>,
    /// Dropped before `background` closes the admin socket. Otherwise it could remove the file of a successor's socket.
    control: Control,
    background: Background,
    /// One for each address, if the node listens there.
    listeners: Vec<Option<Listener>>,
    sockets: SocketSet,
    workers: Workers,
    node_log: NodeLog,
    completions: Inbox<Completion>,
    /// The size of the data submitted since the last [`Self::flush`].
    gathered_bytes: usize,
    /// A time slice has run out since then.
    is_flush_due: bool,
    group_commit: GroupCommit,
    cpu: CpuWatch,
    idle: IdleWatch,
    internal_tx: mpsc::UnboundedSender<Internal>,
    internal: Inbox<Internal>,
    /// The store has failed: nothing will be committed any more.
    store_failed: bool,
    started: Instant,
    /// The time since then, as of the latest input or turn: reading the clock for every use costs as much as the use.
    mono: Duration,
    /// When to measure the machine's load again.
    load_at: Duration,
    memory: MemoryTuner,
    files: FileWatch,
    exit: Option<(i32, Duration)>,
    ids: Vec<u64>,
    links: Vec<LinkId>,
}

impl<N: Node, D: Disk> Driver<N, D> {
    pub fn new(
        node: N,
        endpoints: Endpoints,
        disk: D,
        completions: CompletionQueue,
        mut config: RuntimeConfig,
    ) -> anyhow::Result<Self> {
        let background = Background::start(&config).context("cannot start the threads of the event loop")?;
        let mut poller = Poller::new().context("cannot make the event loop")?;
        poller.watch_reads(disk.reads_event());
        let (addresses, listeners) = make_addresses(endpoints, &config, poller.registry())?;
        let (internal_tx, internal) = mpsc::unbounded_channel();
        let (completions, internal) = (poller.inbox(completions.0), poller.inbox(internal));
        let control = Control::new(&mut config, &background.tasks, poller.watch())?;
        let bulk = disk.bulk_reader();
        let mut shell = Shell::new(node, addresses, config.identity, config.limits);
        let started = Instant::now();
        let workers = Workers::start((0..config.workers).map(|_| shell.hire()), &bulk, started, &mut poller)?;
        Ok(Self {
            shell,
            bulk,
            background,
            disk,
            listeners,
            sockets: SocketSet::new(poller),
            workers,
            node_log: NodeLog::default(),
            completions,
            gathered_bytes: 0,
            is_flush_due: false,
            group_commit: GroupCommit::new(),
            cpu: CpuWatch::new(),
            idle: IdleWatch::default(),
            internal_tx,
            internal,
            control,
            store_failed: false,
            started,
            mono: Duration::ZERO,
            load_at: Duration::ZERO,
            memory: MemoryTuner::default(),
            files: FileWatch::default(),
            exit: None,
            ids: Vec::new(),
            links: Vec::new(),
        })
    }

    pub fn run(mut self) -> anyhow::Result<i32> {
        let mut gathered = 0;
        loop {
            let more = self.turn();
            // Poll the sockets again, and handle what has arrived before committing and sending: each commit and each
            // write to a socket costs as much as processing an operation.
            // Not while the node has work of its own left, since answers would wait for more of that.
            let gathers = gathered < GATHER_MAX && !self.has_gathered_enough() && !self.shell.node().runnable();
            if self.exit.is_none() && gathers {
                gathered += 1;
                self.sockets.poll(Some(Duration::ZERO));
                if more || self.sockets.has_input() {
                    continue;
                }
            }
            gathered = 0;
            self.flush();
            if let Some(code) = self.exit_code() {
                if let Err(why) = self.disk.close() {
                    tracing::error!("the store did not close: {why}");
                }
                return Ok(code);
            }
            // Writing replies may have allowed a client to continue, and a failed write may have given the node work.
            let more = self.serve_waiting() || more || self.shell.node().runnable();
            self.wait(more || self.shell.paused_sessions() > 0);
        }
    }

    /// Whether storing and sending should begin now, because there is much data or it has waited long.
    fn has_gathered_enough(&self) -> bool {
        self.gathered_bytes >= GATHER_BYTES_MAX || self.is_flush_due
    }

    /// Commits the transactions of the last turns unless they wait for more, and writes all messages to the sockets.
    fn flush(&mut self) {
        let mut links = std::mem::take(&mut self.links);
        loop {
            (self.gathered_bytes, self.is_flush_due) = (0, false);
            if self.group_commit.take_due(self.mono) {
                self.disk.commit();
            }
            self.disk.flush_reads();
            self.shell.take_dirty(&mut links);
            let mut all_there = true;
            for link in links.drain(..) {
                all_there &= self.sockets.write(&mut self.shell, self.mono, link);
            }
            if all_there {
                break;
            }
            // A lost connection may lead to further messages.
            self.settle();
        }
        self.links = links;
        self.pass_orders();
    }

    fn pass_orders(&mut self) {
        for worker in 0..self.workers.len() {
            if let Some(orders) = self.shell.take_orders(worker) {
                self.workers.order(worker, orders);
            }
        }
    }

    /// Handles all available input; returns whether there is more to do at once.
    fn turn(&mut self) -> bool {
        self.mono = self.started.elapsed();
        self.settle();
        self.serve_workers();
        self.serve_sockets();
        if self.control.take_inputs(|input| self.shell.push(input)) {
            self.settle();
        }
        let mut has_prefetched = false;
        for internal in self.internal.take() {
            has_prefetched |= matches!(internal, Internal::Prefetched(_));
            self.take_internal(internal);
        }
        // Not after each, so that they share a time slice.
        if has_prefetched {
            self.settle();
        }
        for done in self.completions.take() {
            self.complete(done);
        }
        self.take_reads();
        self.serve_timers();
        let (mut rounds, until) = (0, self.mono + CONTINUE_TIME_MAX);
        while rounds < CONTINUE_MAX && self.shell.node().runnable() && (rounds == 0 || self.started.elapsed() < until) {
            self.handle(Input::Continue);
            self.settle();
            rounds += 1;
        }
        self.serve_waiting() || self.shell.node().runnable()
    }

    /// Handles what workers have reported. They get the answers to each batch at once, and send them during the next one.
    fn serve_workers(&mut self) {
        for (worker, reports) in self.workers.take_reports() {
            self.shell.receive(worker, reports);
            self.settle();
            self.pass_orders();
        }
        // One time slice for each client, as without workers.
        for _ in 0..self.shell.paused_sessions() {
            self.shell.pause_reports(false);
            self.settle();
            self.flush();
            if self.shell.paused_sessions() == 0 {
                break;
            }
        }
    }

    /// Reads requests of clients that were throttled and may continue, for one time slice; returns whether there were any.
    fn serve_waiting(&mut self) -> bool {
        let mut slice = TimeSlice::default();
        while let Some(link) = self.shell.resume(self.mono) {
            self.serve_socket(link);
            if slice.is_over(self.mono) {
                self.is_flush_due = true;
                break;
            }
        }
        slice.has_begun()
    }

    /// The exit code, once all promised writes, messages and logins are done or have timed out.
    fn exit_code(&mut self) -> Option<i32> {
        let (code, until) = self.exit?;
        let unsent = self.shell.has_unsent(self.sockets.links()) || self.shell.has_unfinished_logins();
        let kept = self.shell.all_committed() || self.store_failed;
        (self.started.elapsed() >= until || (kept && self.workers.finish() && !unsent)).then_some(code)
    }

    fn now(&mut self) -> Now {
        let now = clock::now(self.started);
        self.mono = now.mono;
        now
    }

    /// Polls the sockets. Unless there is `more` to do, it waits for an event or a deadline.
    fn wait(&mut self, more: bool) {
        if more {
            return self.sockets.poll(Some(Duration::ZERO));
        }
        let deadline = match self.exit {
            Some((_, until)) => Some(until),
            None => self.shell.next_deadline(),
        };
        let deadline = deadline.into_iter().chain(self.group_commit.deadline()).min();
        self.sockets.poll(deadline.map(|at| at.saturating_sub(self.started.elapsed())));
    }

    // ---- Inputs and effects --------------------------------------------------------------------

    /// Handles all pending inputs, but those from workers and those that had to wait only for one time slice.
    fn settle(&mut self) {
        let mut slice = TimeSlice::default();
        while let Some(input) = self.shell.next_input(self.mono, self.disk.reader()) {
            self.handle(input);
            if slice.is_over(self.mono) {
                self.shell.pause_reports(true);
                if slice.used(self.mono) >= DAEMON_TIME_SLICE {
                    self.shell.pause_daemons();
                }
            }
        }
        self.perform_all();
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        let Self { shell, disk, node_log, .. } = self;
        if node_log.logs_steps() {
            node_log.step(&describe::input(&input));
        }
        if let Input::Message { conn, via, msg } = &input
            && node_log.logs_message(|| describe::is_frequent(msg))
        {
            node_log.message(&describe::message(*via, "<==", shell.peer_of(*conn), msg));
        }
        shell.handle(now, disk.reader(), input, |outputs| {
            if node_log.logs_steps() {
                outputs.iter().filter_map(describe::output).for_each(|text| node_log.step(&text));
            }
        });
        let logging = shell.node().logging();
        node_log.follow(logging);
        shell.watch_sends(logging.ms > 0);
        self.perform_all();
    }

    fn perform_all(&mut self) {
        while let Some(effect) = self.shell.poll_effect() {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Submit { token, txn, known } => {
                let bytes = txn.data_len();
                self.gathered_bytes += bytes;
                self.group_commit.submitted(self.mono, bytes, self.shell.uncommitted(), || self.cpu.is_busy());
                if bytes >= store::DIRECT_IO_MIN {
                    self.disk.set_short_of_cpu(self.idle.is_short_of_cpu(self.mono));
                }
                self.disk.submit(token, txn, &known);
            }
            Effect::Compress(pools) => self.disk.set_compression(pools),
            Effect::Memory(limits) => self.disk.set_cache_bytes(self.memory.set_limits(limits)),
            Effect::Compact => self.disk.compact(),
            Effect::Read { token, coll, oid, off, len } => {
                self.read(ReadRequest { token: token.0, coll, oid, off, len });
            }
            Effect::ScrubRead { token, read } => self.scrub_read(token, read),
            Effect::Prefetch { id, accesses } => self.prefetch(id, accesses),
            Effect::Precompress { id, payloads } => self.precompress(id, payloads),
            Effect::Dial { link, addr } => self.dial(link, addr),
            Effect::Hangup { link, unsent } => self.sockets.hang_up(link, unsent),
            Effect::Lend { link, worker, lent } => {
                if let Some(stream) = self.sockets.remove(link) {
                    self.workers.serve(worker, link, stream, lent);
                }
            }
            Effect::AdminReply { id, body } => self.control.reply(id, body),
            Effect::Log { level, text } => self.node_log.line(level, &text),
            Effect::Sent { via, peer, msg, .. } => {
                if self.node_log.logs_message(|| describe::is_frequent(&msg)) {
                    self.node_log.message(&describe::message(via, "-->", peer, &msg));
                }
            }
            Effect::Dropped { via, peer, why } => {
                let peer = describe::peer(peer);
                match why {
                    Dropped::Link(why @ LinkError::Protocol(_)) => {
                        tracing::warn!("{via:?}: dropped {peer}: {}", error_chain(&why));
                    }
                    Dropped::Link(why) => tracing::debug!("{via:?}: {peer}: {why}"),
                    why @ Dropped::Message { .. } => {
                        tracing::warn!("{via:?}: dropped {peer}: {}", error_chain(&why));
                    }
                }
            }
            Effect::Exit { code } => {
                let until = self.started.elapsed() + SHUTDOWN_TIMEOUT;
                self.exit.get_or_insert((code, until));
                self.control.has_ended = true;
            }
        }
    }

    fn take_internal(&mut self, internal: Internal) {
        match internal {
            Internal::Dialled { link, stream } => self.dialled(link, stream),
            Internal::AcceptAgain { address } => self.accept_again(address),
            Internal::ReadDone(done, scattered) => {
                scattered.iter().for_each(|blocks| self.disk.defragment(blocks));
                self.complete(done);
            }
            Internal::Prefetched(id) => self.shell.prefetched(id),
        }
    }

    fn complete(&mut self, done: Completion) {
        match done {
            Completion::Committed(_) | Completion::Failed { .. } if self.store_failed => {}
            Completion::Committed(upto) => self.shell.committed(self.mono, upto),
            Completion::Failed { why } => {
                self.store_failed = true;
                self.shell.push(Input::StoreFailed { why });
            }
            Completion::ReadDone { token, result } => self.shell.push(Input::ReadDone { token, result }),
        }
        self.settle();
    }

    fn serve_timers(&mut self) {
        let now = self.now();
        if self.shell.next_deadline().is_none_or(|at| at > now.mono) {
            return;
        }
        self.watch_files();
        if let Some(bytes) = self.memory.tune(now.mono) {
            self.disk.set_cache_bytes(bytes);
        }
        if self.load_at <= now.mono {
            self.load_at = now.mono + LOAD_EVERY;
            if let Some(load) = machine_load(i64::from(now.wall.sec)) {
                self.shell.push(Input::Load(load));
            }
        }
        self.shell.wake(now.mono);
        self.settle();
    }
}
