//! Drives the shells: inputs, effects, timers, disks. Sockets are in [`crate::sockets`].

use std::cell::RefCell;
use std::time::Duration;

use msgr::{LinkError, ProtocolError, TxQueue};
use node::{Input, Level, Token};
use os::{ColdStore, Coll, ObjectRead, ScrubRead, Transaction};
use shell::{Dropped, Effect, LinkId, PrefetchId, Step};
use store::Scattered;
use types::{GHObject, KnownCrcs};

use super::faults::Loss;
use super::{Event, HostId, World};
use crate::host::{Helper, Host};
use crate::invariants::Sent;
use crate::rng::Rng;

/// A node that continues this often without other input is in an endless loop.
const CONTINUE_MAX: usize = 100_000;

#[derive(Debug)]
pub(crate) struct DiskRead {
    token: Token,
    what: ReadKind,
    /// The data at the time of the request, if the read returns that.
    early: Option<(Input, Vec<Scattered>)>,
}

#[derive(Debug)]
enum ReadKind {
    Range { coll: Coll, oid: GHObject, off: u64, len: u64 },
    Scrub(ScrubRead),
}

/// Decides by chance which accesses a store would wait for, whatever it has in memory.
pub(super) struct Misses {
    rng: RefCell<Rng>,
    percent: u64,
}

impl Misses {
    pub(super) fn with_store<R>(&self, store: &dyn ObjectRead, f: impl FnOnce(&dyn ObjectRead) -> R) -> R {
        match self.percent {
            0 => f(store),
            _ => f(&ColdStore { store, would_wait: &|_| self.rng.borrow_mut().percent(self.percent) }),
        }
    }
}

impl World {
    pub(super) fn misses(&mut self) -> Misses {
        let rng = if self.cold_percent > 0 { self.rng.fork() } else { Rng::new(0) };
        Misses { rng: rng.into(), percent: self.cold_percent }
    }

    pub(crate) fn is_running(&self, host: HostId, incarnation: u32) -> bool {
        self.hosts[host].incarnation == incarnation && self.hosts[host].shell.is_some()
    }

    pub(super) fn step(&mut self, host: HostId, incarnation: u32, input: Input) {
        if self.is_running(host, incarnation)
            && let Some(shell) = &mut self.hosts[host].shell
        {
            shell.push(input);
            self.settle(host);
        }
    }

    pub(super) fn wake(&mut self, host: HostId, incarnation: u32) {
        if !self.is_running(host, incarnation) || self.hosts[host].wake_at.is_none_or(|at| at > self.now) {
            return;
        }
        let h = &mut self.hosts[host];
        h.wake_at = None;
        let now = h.now(self.now).mono;
        if let Some(shell) = &mut h.shell {
            shell.wake(now);
        }
        h.workers.iter_mut().for_each(|w| w.worker.wake(now));
        self.settle(host);
    }

    /// Handles all pending inputs of a host, and writes what it has to send.
    pub(crate) fn settle(&mut self, host: HostId) {
        let mut continued = 0;
        loop {
            self.perform_all(host);
            let now = self.hosts[host].now(self.now).mono;
            let misses = self.misses();
            let Host { shell: Some(shell), disk, workers, to_read, label, .. } = &mut self.hosts[host] else { return };
            if let Some(input) = misses.with_store(disk.reader(), |store| shell.next_input(now, store)) {
                self.handle(host, input);
            } else if let Some(effect) = shell.poll_effect() {
                self.perform(host, effect);
            } else if let Some(link) = to_read.front().copied() {
                match self.hosts[host].server(link).map_or(Step::Gone, |server| server.advance(now, link)) {
                    Step::Progress => {}
                    Step::Read if self.read_some(host, link) => {}
                    Step::Read | Step::Wait | Step::Gone => drop(self.hosts[host].to_read.pop_front()),
                }
            } else if let Some(link) =
                shell.resume(now).or_else(|| workers.iter_mut().find_map(|w| w.worker.resume(now)))
            {
                to_read.push_back(link);
            } else if shell.node().runnable() {
                continued += 1;
                assert!(continued < CONTINUE_MAX, "{label} is in an endless loop");
                self.handle(host, Input::Continue);
            } else if !self.flush(host) {
                // Otherwise the replies that were written may let a client continue.
                break;
            }
        }
        self.hand_over(host);
        self.plan_wake(host);
    }

    /// Closes a socket after writing as much of `unsent` as it takes.
    pub(super) fn hang_up(&mut self, host: HostId, link: LinkId, unsent: &mut TxQueue) {
        self.hosts[host].lent.remove(&link);
        if let Some((pipe, end)) = self.hosts[host].links.remove(&link) {
            self.close_end(pipe, end, unsent);
        }
    }

    /// Passes one input to a node.
    fn handle(&mut self, host: HostId, input: Input) {
        self.trace.input(self.now, &self.hosts[host].label, &input);
        let begun = self.meter.as_ref().map(|meter| meter.begin(&input));
        let (lost, misses) = (self.session_to_lose(&input), self.misses());
        let h = &mut self.hosts[host];
        let now = h.now(self.now);
        if let Some(shell) = &mut h.shell {
            misses.with_store(h.disk.reader(), |store| shell.handle(now, store, input, |_| {}));
            match lost {
                Some((conn, Loss::Messages)) => shell.lose_session(conn),
                Some((conn, Loss::Nothing)) => shell.push(Input::RemoteReset { conn }),
                None => {}
            }
        }
        if let (Some(meter), Some(begun)) = (&mut self.meter, begun) {
            meter.end(host, begun);
        }
        // The most dangerous moment for a shard: the PGs are ahead of the store.
        for index in 0..self.hosts[host].workers.len() {
            self.handle_arrived(host, index);
        }
    }

    fn plan_wake(&mut self, host: HostId) {
        let h = &mut self.hosts[host];
        let Some(at) = h.deadline() else { return };
        if h.wake_at.is_some_and(|planned| planned <= at && planned > self.now) {
            return;
        }
        // A deadline in the past is met a microsecond later, since time must advance.
        let at = at.max(self.now + Duration::from_micros(1));
        h.wake_at = Some(at);
        let incarnation = h.incarnation;
        self.schedule(at - self.now, Event::Wake { host, incarnation });
    }

    /// Performs all pending effects of a host.
    pub(crate) fn perform_all(&mut self, host: HostId) {
        while let Some(effect) = self.hosts[host].shell.as_mut().and_then(|s| s.poll_effect()) {
            self.perform(host, effect);
        }
    }

    fn perform(&mut self, host: HostId, effect: Effect) {
        match effect {
            Effect::Submit { token, txn, known } => self.submit(host, token, txn, &known),
            Effect::Compress(pools) => self.hosts[host].disk.set_compression(pools),
            // Simulated stores keep their tiny caches, so that rows are read again.
            Effect::Memory(_) => {}
            Effect::Compact => {
                self.hosts[host].disk.compact();
                self.plan_commit(host);
            }
            Effect::Read { token, coll, oid, off, len } => {
                self.read(host, token, ReadKind::Range { coll, oid, off, len })
            }
            Effect::ScrubRead { token, read } => self.read(host, token, ReadKind::Scrub(read)),
            Effect::Prefetch { id, accesses } => {
                self.hosts[host].disk.prefetch(&accesses);
                self.schedule_prefetched(host, id);
            }
            Effect::Precompress { id, payloads } => {
                if let Some(payloads) = payloads.upgrade() {
                    self.hosts[host].disk.precompress(&payloads);
                }
                self.schedule_prefetched(host, id);
            }
            Effect::Dial { link, addr } => self.dial(host, link, addr),
            Effect::Hangup { link, mut unsent } => self.hang_up(host, link, &mut unsent),
            Effect::Lend { link, worker, lent } => {
                let h = &mut self.hosts[host];
                let now = h.now(self.now).mono;
                h.workers[worker].worker.serve(now, link, *lent);
                h.lent.insert(link, worker);
                h.to_read.push_back(link);
            }
            Effect::AdminReply { body, .. } => self.trace.admin(&body),
            Effect::Log { level, text } => {
                self.trace.line(self.now, &self.hosts[host].label, &format!("{level:?}: {text}"));
                let is_allowed = self.trace.allowed_error.is_some_and(|allowed| text.contains(allowed));
                assert!(level < Level::Error || is_allowed, "{}: {text}", self.hosts[host].label);
            }
            Effect::Sent { via, msg, frame, .. } => {
                let sent = Sent { host, via, msg: &msg, frame: &frame };
                self.each_invariant(|i, world| i.sent(world, &sent));
            }
            Effect::Dropped { why, .. } => self.dropped(host, &why),
            Effect::Exit { .. } => {
                let Host { shell, workers, .. } = &mut self.hosts[host];
                for (index, Helper { worker, orders, .. }) in workers.iter_mut().enumerate() {
                    orders.extend(shell.as_mut().and_then(|shell| shell.take_orders(index)));
                    orders.drain(..).for_each(|orders| worker.obey(orders));
                }
                self.flush(host);
                self.crash(host);
            }
        }
    }

    /// A node dropped a connection. That is a bug unless the peer was restarted or disconnected.
    fn dropped(&mut self, host: HostId, why: &Dropped) {
        use ProtocolError::{AuthRefused, NoAddress, NotThem, NotUs};
        let stale = match why {
            Dropped::Link(LinkError::Protocol(AuthRefused { .. })) => self.clocks_jumped,
            Dropped::Link(LinkError::Protocol(e)) => matches!(e, NotUs { .. } | NotThem { .. } | NoAddress),
            Dropped::Link(_) => true,
            Dropped::Message { .. } => false,
        };
        assert!(stale, "{} dropped a connection: {why:?}", self.hosts[host].label);
        if self.trace.keep_text {
            self.note_of(host, &format!("dropped a connection: {why}"));
        }
    }

    // --- disks

    fn submit(&mut self, host: HostId, token: Token, txn: Transaction, known: &KnownCrcs) {
        self.hosts[host].disk.submit(token, txn, known);
        self.plan_commit(host);
    }

    fn plan_commit(&mut self, host: HostId) {
        let h = &mut self.hosts[host];
        if !std::mem::replace(&mut h.commit_due, true) {
            let incarnation = h.incarnation;
            let delay = self.between_us(self.fault_rates.disk_us);
            self.schedule(delay, Event::Commit { host, incarnation });
        }
    }

    pub(super) fn commit(&mut self, host: HostId, incarnation: u32) {
        if !self.is_running(host, incarnation) {
            return;
        }
        if self.hosts[host].disk_hangs_until > self.now {
            return self.schedule(
                self.hosts[host].disk_hangs_until.saturating_sub(self.now),
                Event::Commit { host, incarnation },
            );
        }
        self.hosts[host].commit_due = false;
        for token in self.hosts[host].disk.commit() {
            let now = self.hosts[host].now(self.now).mono;
            if let Some(shell) = &mut self.hosts[host].shell {
                shell.committed(now, token);
            }
        }
        self.settle(host);
        if self.is_up(host) && self.hosts[host].disk.has_pending() {
            self.plan_commit(host);
        }
    }

    fn read(&mut self, host: HostId, token: Token, what: ReadKind) {
        let delay = self.between_us(self.fault_rates.disk_us);
        let mut read = Box::new(DiskRead { token, what, early: None });
        // A read returns at least what was submitted before it, and possibly newer data.
        if self.rng.percent(50) {
            read.early = Some(self.read_now(host, &read));
        }
        let incarnation = self.hosts[host].incarnation;
        self.schedule(delay, Event::ReadDone { host, incarnation, read });
    }

    fn read_now(&self, host: HostId, read: &DiskRead) -> (Input, Vec<Scattered>) {
        let (disk, mut scattered) = (&self.hosts[host].disk, Vec::new());
        let result = match &read.what {
            ReadKind::Range { coll, oid, off, len } => disk.reader().read(*coll, oid, *off, *len),
            ReadKind::Scrub(read) => disk.scrub(read).map(|found| {
                let found = found?;
                scattered = found.scattered;
                Some(found.data)
            }),
        };
        (Input::read_done(read.token, result), scattered)
    }

    fn schedule_prefetched(&mut self, host: HostId, id: PrefetchId) {
        let (delay, incarnation) = (self.between_us(self.fault_rates.disk_us), self.hosts[host].incarnation);
        self.schedule(delay, Event::Prefetched { host, incarnation, id });
    }

    pub(super) fn prefetched(&mut self, host: HostId, incarnation: u32, id: PrefetchId) {
        if self.is_running(host, incarnation)
            && let Some(shell) = &mut self.hosts[host].shell
        {
            shell.prefetched(id);
            self.settle(host);
        }
    }

    pub(super) fn read_done(&mut self, host: HostId, incarnation: u32, mut read: DiskRead) {
        if self.is_running(host, incarnation) {
            let (input, scattered) = read.early.take().unwrap_or_else(|| self.read_now(host, &read));
            for blocks in &scattered {
                if self.hosts[host].disk.defragment(blocks) {
                    self.plan_commit(host);
                }
            }
            self.step(host, incarnation, input);
        }
    }
}
