//! Threads that serve the sockets of clients, each with a [`Worker`] of the shell.
//!
//! Invariants:
//! - What is passed to a worker arrives in order: a socket before the messages for it.
//! - If a worker panics, the daemon does, too.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use mio::net::TcpStream;
use node::Wanted;
use shell::{Lent, LinkId, Orders, Reports, Worker};
use store::{ReadRequest, RingReads};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::allocator;
use crate::clock;
use crate::disk::BulkRead;
use crate::driver::{SHUTDOWN_TIMEOUT, TimeSlice};
use crate::poller::{Inbox, Poller};
use crate::sockets::{READ_BUDGET, SocketSet};

/// For a worker.
enum ToWorker {
    Serve { link: LinkId, stream: io::Result<TcpStream>, lent: Box<Lent> },
    Orders(Orders),
}

/// From a worker. Without reports, it has ended.
struct FromWorker {
    worker: usize,
    reports: Option<Reports>,
}

/// All workers of a driver; usually there are none.
pub(crate) struct Workers {
    /// Closed when the workers have to end.
    orders: Vec<UnboundedSender<ToWorker>>,
    reports: Inbox<FromWorker>,
    running: usize,
}

impl Workers {
    /// Starts a thread for each worker. `started` is the beginning of the node's clock, and `poller` that of the driver.
    pub fn start(
        workers: impl Iterator<Item = Worker>,
        store: &Arc<dyn BulkRead>,
        started: Instant,
        poller: &mut Poller,
    ) -> anyhow::Result<Self> {
        let (report, reports) = unbounded_channel();
        let mut orders = Vec::new();
        for (index, worker) in workers.enumerate() {
            let (order, inbox) = unbounded_channel();
            orders.push(order);
            let driver = ToDriver { worker: index, report: report.clone() };
            let store = store.clone();
            let own_poller = Poller::new().context("cannot make an event loop for connections")?;
            let body = move || {
                allocator::cache_small_blocks();
                WorkerThread::new(worker, store, own_poller, inbox, driver, started).run();
            };
            let name = format!("msgr-worker-{index}");
            std::thread::Builder::new().name(name).spawn(body).context("cannot start a thread for connections")?;
        }
        Ok(Self { running: orders.len(), orders, reports: poller.inbox(reports) })
    }

    pub fn serve(&self, worker: usize, link: LinkId, stream: io::Result<TcpStream>, lent: Box<Lent>) {
        self.send(worker, ToWorker::Serve { link, stream, lent });
    }

    pub fn order(&self, worker: usize, orders: Orders) {
        self.send(worker, ToWorker::Orders(orders));
    }

    fn send(&self, worker: usize, item: ToWorker) {
        if let Some(orders) = self.orders.get(worker) {
            // Fails only after a panic, which the driver learns from `take_reports`.
            let _ = orders.send(item);
        }
    }

    pub fn len(&self) -> usize {
        self.orders.len()
    }

    /// What the workers have reported, each batch with the number of its worker.
    pub fn take_reports(&mut self) -> Vec<(usize, Reports)> {
        self.reports.take().into_iter().filter_map(|from| self.take(from)).collect()
    }

    fn take(&mut self, FromWorker { worker, reports }: FromWorker) -> Option<(usize, Reports)> {
        if reports.is_none() {
            self.running -= 1;
            assert!(self.orders.is_empty(), "a thread for connections has ended");
        }
        Some((worker, reports?))
    }

    /// Lets the workers write what they have, and end. Returns whether all have ended.
    pub fn finish(&mut self) -> bool {
        self.orders.clear();
        self.running == 0
    }
}

/// A worker's side of the queue to the driver. Tells the driver when the worker ends, in whatever way.
struct ToDriver {
    worker: usize,
    report: UnboundedSender<FromWorker>,
}

impl Drop for ToDriver {
    fn drop(&mut self) {
        let _ = self.report.send(FromWorker { worker: self.worker, reports: None });
    }
}

struct WorkerThread {
    worker: Worker,
    store: Arc<dyn BulkRead>,
    ring: Option<RingReads>,
    sockets: SocketSet,
    inbox: Inbox<ToWorker>,
    driver: ToDriver,
    /// When to end, after the driver has.
    end_at: Option<Duration>,
    started: Instant,
    ids: Vec<u64>,
    links: Vec<LinkId>,
}

impl WorkerThread {
    fn new(
        worker: Worker,
        store: Arc<dyn BulkRead>,
        mut poller: Poller,
        inbox: UnboundedReceiver<ToWorker>,
        driver: ToDriver,
        started: Instant,
    ) -> Self {
        let ring = store.new_ring();
        poller.watch_reads(ring.as_ref().and_then(|ring| ring.finished_event().ok()));
        Self {
            worker,
            store,
            ring: ring.filter(|_| poller.watches_reads()),
            inbox: poller.inbox(inbox),
            sockets: SocketSet::new(poller),
            driver,
            end_at: None,
            started,
            ids: Vec::new(),
            links: Vec::new(),
        }
    }

    fn run(mut self) {
        loop {
            let more = self.turn();
            if self.end_at.is_some_and(|at| !self.worker.has_unsent() || at <= self.started.elapsed()) {
                return;
            }
            self.wait(more);
        }
    }

    /// Writes what the shell has sent, and handles everything that has arrived. Returns whether there is more to do at once.
    fn turn(&mut self) -> bool {
        let now = self.started.elapsed();
        self.take_reads();
        self.write_all(now);
        let mut ids = std::mem::take(&mut self.ids);
        self.sockets.take_ready(&mut ids);
        for link in ids.drain(..).map(LinkId) {
            if self.sockets.woke(&mut self.worker, now, link) {
                self.serve_socket(link);
                self.report();
                self.write_all(now);
            }
        }
        self.ids = ids;
        self.worker.wake(now);
        // Writing replies may allow a client to continue, and reading may need a reply.
        self.write_all(now);
        let more = self.serve_waiting(now);
        self.write_all(now);
        while let Some((link, unsent)) = self.worker.poll_hangup() {
            self.sockets.hang_up(link, unsent);
        }
        self.report();
        more
    }

    /// Reads requests of clients that were throttled and may continue, for one time slice; returns whether there were any.
    fn serve_waiting(&mut self, now: Duration) -> bool {
        let mut slice = TimeSlice::default();
        while let Some(link) = self.worker.resume(now) {
            self.serve_socket(link);
            if slice.is_over(self.started.elapsed()) {
                break;
            }
        }
        slice.has_begun()
    }

    fn start_reads(&mut self) {
        while let Some((token, &Wanted { coll, ref oid, off, len, .. })) = self.worker.next_read() {
            let request = ReadRequest { token, coll, oid: oid.clone(), off, len };
            if !self.ring.as_mut().is_some_and(|ring| ring.start(&request)) {
                self.worker.read_done(clock::now(self.started), self.store.reader(), token, None);
            }
        }
        self.ring.iter_mut().for_each(RingReads::submit);
    }

    fn take_reads(&mut self) {
        self.sockets.poller.rearm_reads();
        while let Some((request, data)) = self.ring.as_mut().and_then(RingReads::next_finished) {
            self.worker.read_done(clock::now(self.started), self.store.reader(), request.token, data);
        }
    }

    /// Passes on what has arrived, so that the disk and the node can begin with it.
    fn report(&mut self) {
        self.handle_arrived();
        self.start_reads();
        if let Some(reports) = self.worker.take_reports() {
            // Fails if the driver has ended.
            let _ = self.driver.report.send(FromWorker { worker: self.driver.worker, reports: Some(reports) });
        }
    }

    /// Reads and handles messages from a socket, as far as flow control, its budget and its time slice allow.
    fn serve_socket(&mut self, link: LinkId) {
        let (mut budget, mut slice, mut now) = (READ_BUDGET, TimeSlice::default(), self.started.elapsed());
        while self.sockets.advance(&mut self.worker, now, link, &mut budget) {
            now = self.handle_arrived().unwrap_or(now);
            if slice.is_over(now) {
                return self.sockets.serve_again(link);
            }
        }
    }

    /// Returns the time of the last message, if there was any.
    fn handle_arrived(&mut self) -> Option<Duration> {
        let mut last = None;
        while self.worker.has_arrived() {
            let now = clock::now(self.started);
            self.worker.handle_next(now, self.store.reader());
            last = Some(now.mono);
        }
        last
    }

    fn write_all(&mut self, now: Duration) {
        let mut links = std::mem::take(&mut self.links);
        self.worker.take_dirty(&mut links);
        for link in links.drain(..) {
            self.sockets.write(&mut self.worker, now, link);
        }
        self.links = links;
    }

    fn take(&mut self, item: ToWorker) {
        match item {
            ToWorker::Orders(orders) => self.worker.obey(orders),
            ToWorker::Serve { link, stream, lent } => {
                let now = self.started.elapsed();
                self.worker.serve(now, link, *lent);
                self.sockets.add(&mut self.worker, now, link, stream);
            }
        }
    }

    /// Takes what the driver has sent; waits if there is nothing to do, and no `more` is left.
    fn wait(&mut self, more: bool) {
        let deadline = [self.worker.next_deadline(), self.end_at].into_iter().flatten().min();
        let deadline = if more { Some(Duration::ZERO) } else { deadline };
        self.sockets.poll(deadline.map(|at| at.saturating_sub(self.started.elapsed())));
        self.inbox.take().into_iter().for_each(|item| self.take(item));
        if self.inbox.is_closed() {
            self.end_at.get_or_insert_with(|| self.started.elapsed() + SHUTDOWN_TIMEOUT);
        }
    }
}
