//! Drives the workers of OSDs, as if each had a thread of its own.

use bytes::Bytes;
use node::Wanted;
use os::{ObjectRead, ReadThrough};

use super::{Event, HostId, World};
use crate::host::{Helper, Host};

/// Out of 100 reads of a shard from the disk, how many the driver cannot do.
const FAILED_READS_PERCENT: u64 = 10;

/// A read for a shard.
#[derive(Debug)]
pub(crate) struct ShardRead {
    worker: usize,
    number: u64,
    wanted: Wanted,
    /// The data at the time of the request, if the read returns that.
    early: Option<Bytes>,
}

/// A store that has to read all data from its disk.
struct Uncached<'a>(&'a dyn ObjectRead);

impl ReadThrough for Uncached<'_> {
    fn below(&self) -> &dyn ObjectRead {
        self.0
    }

    fn has_data_in_memory(&self) -> bool {
        false
    }
}

impl World {
    /// Passes on what the host's shell and its workers have for each other. It arrives in order, and later.
    pub(super) fn hand_over(&mut self, host: HostId) {
        for index in 0..self.hosts[host].workers.len() {
            self.start_shard_reads(host, index);
            while let Some((link, mut unsent)) = self.hosts[host].workers[index].worker.poll_hangup() {
                self.hang_up(host, link, &mut unsent);
            }
            let h = &mut self.hosts[host];
            let incarnation = h.incarnation;
            let Helper { worker, is_due, orders, reports } = &mut h.workers[index];
            let before = orders.len() + reports.len();
            orders.extend(h.shell.as_mut().and_then(|shell| shell.take_orders(index)));
            reports.extend(worker.take_reports());
            let new = orders.len() + reports.len() - before;
            if worker.has_arrived() && !std::mem::replace(is_due, true) {
                let delay = self.between_us(self.fault_rates.delay_us);
                self.schedule(delay, Event::WorkerRuns { host, incarnation, worker: index });
            }
            for _ in 0..new {
                let delay = self.between_us(self.fault_rates.delay_us);
                self.schedule(delay, Event::HandOver { host, incarnation, worker: index });
            }
        }
    }

    /// Something arrives at a worker or from one.
    pub(super) fn handed_over(&mut self, host: HostId, incarnation: u32, index: usize) {
        if !self.is_running(host, incarnation) {
            return;
        }
        let Host { shell, workers, .. } = &mut self.hosts[host];
        let Helper { worker, orders, reports, .. } = &mut workers[index];
        if reports.is_empty() || !orders.is_empty() && self.rng.percent(50) {
            orders.pop_front().into_iter().for_each(|orders| worker.obey(orders));
        } else if let (Some(reports), Some(shell)) = (reports.pop_front(), shell) {
            shell.receive(index, reports);
        }
        self.settle(host);
    }

    pub(super) fn worker_runs(&mut self, host: HostId, incarnation: u32, index: usize) {
        if self.is_running(host, incarnation) {
            self.hosts[host].workers[index].is_due = false;
            self.handle_arrived(host, index);
            self.settle(host);
        }
    }

    /// A worker handles what its clients have sent.
    pub(super) fn handle_arrived(&mut self, host: HostId, index: usize) {
        while self.hosts[host].workers[index].worker.has_arrived() {
            let (misses, is_uncached) = (self.misses(), self.rng.percent(self.uncached_percent));
            let h = &mut self.hosts[host];
            let (now, worker) = (h.now(self.now), &mut h.workers[index].worker);
            misses.with_store(h.disk.reader(), |store| match is_uncached {
                true => worker.handle_next(now, &Uncached(store)),
                false => worker.handle_next(now, store),
            });
        }
    }

    fn start_shard_reads(&mut self, host: HostId, worker: usize) {
        while let Some((number, wanted)) = self.hosts[host].workers[worker].worker.next_read() {
            let wanted = wanted.clone();
            let early = self.rng.percent(50).then(|| self.read_wanted(host, &wanted)).flatten();
            let (read, incarnation) =
                (Box::new(ShardRead { worker, number, wanted, early }), self.hosts[host].incarnation);
            let delay = self.between_us(self.fault_rates.disk_us).max(self.shard_read_time);
            self.schedule(delay, Event::ShardReadDone { host, incarnation, read });
        }
    }

    fn read_wanted(&self, host: HostId, wanted: &Wanted) -> Option<Bytes> {
        self.hosts[host].disk.reader().read(wanted.coll, &wanted.oid, wanted.off, wanted.len).ok()?
    }

    pub(super) fn shard_read_done(&mut self, host: HostId, incarnation: u32, read: ShardRead) {
        if !self.is_running(host, incarnation) {
            return;
        }
        let data = read.early.or_else(|| self.read_wanted(host, &read.wanted));
        let data = data.filter(|_| !self.rng.percent(FAILED_READS_PERCENT));
        let h = &mut self.hosts[host];
        let now = h.now(self.now);
        h.workers[read.worker].worker.read_done(now, h.disk.reader(), read.number, data);
        self.settle(host);
    }

    /// How many requests the shards of the running OSDs have answered.
    pub fn answered_by_shards(&self) -> u64 {
        self.hosts.iter().flat_map(|h| &h.workers).map(|w| w.worker.answered()).sum()
    }
}
