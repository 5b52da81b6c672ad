//! Simulated sockets.
//!
//! Each direction of a connection has a buffer of limited size for unread data. While it is full, the sender must wait.

use std::net::SocketAddr;
use std::time::Duration;

use msgr::{LinkError, TxQueue};
use shell::{LinkId, Sockets as _};

use crate::host;
use crate::net::{End, Piece, PipeId};
use crate::world::{Event, HostId, World};

/// When a lost SYN is sent again.
const SYN_AGAIN: Duration = Duration::from_secs(1);

impl World {
    /// Writes what a host has to send, as far as the buffers allow. Returns whether there was anything.
    pub(crate) fn flush(&mut self, host: HostId) -> bool {
        let mut dirty = Vec::new();
        let h = &mut self.hosts[host];
        if let Some(shell) = &mut h.shell {
            shell.take_dirty(&mut dirty);
        }
        h.workers.iter_mut().for_each(|w| w.worker.take_dirty(&mut dirty));
        for &link in &dirty {
            if let Some(&(pipe, end)) = self.hosts[host].links.get(&link) {
                self.write_link(host, link, pipe, end);
            }
        }
        self.perform_all(host);
        !dirty.is_empty()
    }

    fn write_link(&mut self, host: HostId, link: LinkId, pipe: PipeId, end: usize) {
        let now = self.hosts[host].now(self.now).mono;
        let Some(server) = self.hosts[host].server(link) else { return };
        let Some(tx) = server.transmit(link).filter(|tx| !tx.is_empty()) else { return };
        let queued = tx.len();
        let bytes = tx.take_some(self.net.pipes[pipe].takes(end));
        let left = !tx.is_empty();
        server.wrote(now, link);
        self.hosts[host].longest_queue = self.hosts[host].longest_queue.max(queued);
        self.net.pipes[pipe].blocked[end] = left;
        self.push_piece(pipe, end, Piece::Bytes(bytes));
    }

    /// An end whose buffer was full can write again.
    pub(crate) fn write_socket(&mut self, pipe: PipeId, end: usize) {
        let e = self.net.pipes[pipe].ends[end].clone();
        if let Some(link) = e.link.filter(|_| self.is_running(e.host, e.incarnation)) {
            self.write_link(e.host, link, pipe, end);
            self.settle(e.host);
        }
    }

    /// Closes one end after writing as much of `unsent` as the buffer takes.
    pub(crate) fn close_end(&mut self, pipe: PipeId, end: usize, unsent: &mut TxQueue) {
        let p = &mut self.net.pipes[pipe];
        p.ends[end].link = None;
        let last = unsent.take_some(p.takes(end));
        self.push_piece(pipe, end, Piece::Bytes(last));
        self.push_piece(pipe, end, Piece::End);
    }

    pub(crate) fn dial(&mut self, host: HostId, link: LinkId, to: SocketAddr) {
        let us = End { host, incarnation: self.hosts[host].incarnation, link: Some(link) };
        let server = host::listener(self.hosts.len(), to).map_or(usize::MAX, |(host, _)| host);
        let them = End { host: server, incarnation: 0, link: None };
        let pipe = self.net.open([us, them]);
        self.hosts[host].links.insert(link, (pipe, 0));
        let delay = self.delay();
        self.schedule(delay, Event::Dial { pipe, to });
    }

    pub(crate) fn dial_arrives(&mut self, pipe: PipeId, to: SocketAddr) {
        let p = &self.net.pipes[pipe];
        let client = p.ends[0].clone();
        if p.broken || client.link.is_none() {
            return;
        }
        let Some((server, via)) = host::listener(self.hosts.len(), to) else {
            let delay = self.delay();
            return self.schedule(delay, Event::Dialled { pipe, ok: false });
        };
        if self.hosts[server].powered_off || self.net.is_apart(client.host, server) {
            return self.schedule(SYN_AGAIN, Event::Dial { pipe, to });
        }
        let delay = self.delay();
        if self.net.is_refused(client.host, server) {
            return self.schedule(delay, Event::Dialled { pipe, ok: false });
        }
        let h = &mut self.hosts[server];
        let (now, incarnation) = (h.now(self.now).mono, h.incarnation);
        let address = h.endpoints().iter().position(|e| *e == via);
        let (Some(address), Some(shell)) = (address, &mut h.shell) else {
            return self.schedule(delay, Event::Dialled { pipe, ok: false });
        };
        let seen_as = SocketAddr::new(host::ip(client.host), 40_000 + (pipe % 20_000) as u16);
        let link = shell.accept(now, address, seen_as);
        h.links.insert(link, (pipe, 1));
        let p = &mut self.net.pipes[pipe];
        p.ends[1] = End { host: server, incarnation, link: Some(link) };
        p.last_arrival[1] = self.now + delay;
        self.schedule(delay, Event::Dialled { pipe, ok: true });
        self.settle(server);
    }

    pub(crate) fn dialled(&mut self, pipe: PipeId, ok: bool) {
        let end = self.net.pipes[pipe].ends[0].clone();
        let Some(link) = end.link.filter(|_| self.is_running(end.host, end.incarnation)) else { return };
        let h = &mut self.hosts[end.host];
        let now = h.now(self.now).mono;
        let Some(shell) = &mut h.shell else { return };
        if ok {
            shell.link_up(now, link);
        } else {
            shell.link_lost(now, link, LinkError::Refused);
            h.links.remove(&link);
            self.net.pipes[pipe].broken = true;
        }
        self.settle(end.host);
    }

    fn push_piece(&mut self, pipe: PipeId, from: usize, piece: Piece) {
        if !self.net.pipes[pipe].broken && piece.len() != Some(0) {
            self.net.pipes[pipe].send(from, piece);
            self.schedule_arrival(pipe, from);
        }
    }

    pub(crate) fn schedule_arrival(&mut self, pipe: PipeId, from: usize) {
        let arrival = self.now + self.delay();
        let p = &mut self.net.pipes[pipe];
        p.scheduled[from] += 1;
        let at = arrival.max(p.last_arrival[from]);
        p.last_arrival[from] = at;
        self.schedule(at - self.now, Event::Arrive { pipe, from });
    }

    pub(crate) fn arrive(&mut self, pipe: PipeId, from: usize) {
        let p = &mut self.net.pipes[pipe];
        p.scheduled[from] -= 1;
        let (sender, receiver) = (p.ends[from].host, p.ends[1 - from].clone());
        if p.broken || p.flight[from].is_empty() || receiver.host == usize::MAX || self.hosts[receiver.host].powered_off
        {
            return;
        }
        if self.net.is_cut(sender, receiver.host) {
            return; // `heal` schedules it again
        }
        if self.fault_rates.breaks_permille > 0 && self.rng.below(1_000) < self.fault_rates.breaks_permille {
            return self.break_pipe(pipe);
        }
        let Some(piece) = self.net.pipes[pipe].flight[from].pop_front() else { return };
        if receiver.link.is_some() && self.is_running(receiver.host, receiver.incarnation) {
            self.net.pipes[pipe].arrived[1 - from].push_back(piece);
            self.schedule(Duration::ZERO, Event::Read { pipe, end: 1 - from });
        } else if matches!(piece, Piece::Bytes(_)) && receiver.incarnation > 0 {
            self.break_end(pipe, from);
        }
    }

    /// An end has data to read.
    pub(crate) fn read_socket(&mut self, pipe: PipeId, end: usize) {
        let e = self.net.pipes[pipe].ends[end].clone();
        let Some(link) = e.link.filter(|_| self.is_running(e.host, e.incarnation)) else { return };
        if self.fault_rates.busy_permille > 0 && self.rng.below(1_000) < self.fault_rates.busy_permille {
            let later = Duration::from_millis(self.rng.between(1, 500));
            return self.schedule(later, Event::Read { pipe, end });
        }
        self.hosts[e.host].to_read.push_back(link);
        self.settle(e.host);
    }

    /// Reads the next piece that has arrived; `false` if there is none.
    pub(crate) fn read_some(&mut self, host: HostId, link: LinkId) -> bool {
        let Some(&(pipe, end)) = self.hosts[host].links.get(&link) else { return false };
        let p = &mut self.net.pipes[pipe];
        match p.arrived[end].pop_front() {
            Some(Piece::Bytes(bytes)) => {
                if p.was_read(1 - end, bytes.len()) {
                    let delay = self.delay();
                    self.schedule(delay, Event::Writable { pipe, end: 1 - end });
                }
                self.trace.bytes(self.now, pipe, &bytes);
                if let Some(buf) = self.hosts[host].server(link).and_then(|s| s.recv_buf(link)) {
                    buf.extend_from_slice(&bytes);
                }
                true
            }
            Some(Piece::End) => {
                p.broken = true;
                self.lose(pipe, end);
                true
            }
            None => false,
        }
    }

    /// Breaks a connection; both ends notice it later.
    pub(crate) fn break_pipe(&mut self, pipe: PipeId) {
        for end in 0..2 {
            self.break_end(pipe, end);
        }
    }

    pub(crate) fn break_end(&mut self, pipe: PipeId, end: usize) {
        let p = &mut self.net.pipes[pipe];
        p.broken = true;
        p.flight = Default::default();
        let delay = self.delay();
        self.schedule(delay, Event::Broken { pipe, end });
    }

    pub(crate) fn broken(&mut self, pipe: PipeId, end: usize) {
        let host = self.net.pipes[pipe].ends[end].host;
        if self.lose(pipe, end) {
            self.settle(host);
        }
    }

    /// Reports a lost connection to its host; `false` if that is not running.
    fn lose(&mut self, pipe: PipeId, end: usize) -> bool {
        let e = &mut self.net.pipes[pipe].ends[end];
        let (host, incarnation) = (e.host, e.incarnation);
        let Some(link) = e.link.take().filter(|_| host != usize::MAX && self.is_running(host, incarnation)) else {
            return false;
        };
        let h = &mut self.hosts[host];
        let now = h.now(self.now).mono;
        h.links.remove(&link);
        if let Some(server) = h.server(link) {
            server.link_lost(now, link, LinkError::Closed);
        }
        h.lent.remove(&link);
        true
    }
}
