//! Faults of hosts and of the network: crashes, power failures, pauses, partitions, and clock jumps.

use std::time::Duration;

use node::{ConnId, Endpoint, Input};

use msgr::TxQueue;

use super::{Event, HostId, World};

/// What is lost when a session between OSDs ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Messages,
    /// So whatever is requested again is answered twice. Only one end is told, which does not suit full disks: that end
    /// drops the pushes that wait for space.
    Nothing,
}

impl World {
    /// Starts a host that is down.
    pub fn start(&mut self, host: HostId) {
        assert!(!self.is_up(host), "{} is already running", self.hosts[host].label);
        let mut rng = self.rng.fork();
        let is_checked = !self.invariants.is_empty();
        let lost_power = self.hosts[host].powered_off;
        self.hosts[host].start(host, self.limits, self.workers, is_checked, &mut rng);
        self.note_of(host, "starts");
        let incarnation = self.hosts[host].incarnation;
        // Peers that have not noticed the end of the previous process notice it now. But after a loss of power, only packets
        // that they send are answered.
        for (pipe, end) in self.net.of_host(host) {
            if !lost_power || !self.net.pipes[pipe].flight[1 - end].is_empty() {
                self.break_end(pipe, 1 - end);
            }
        }
        self.schedule(Duration::ZERO, Event::Start { host, incarnation });
    }

    pub fn start_if_down(&mut self, host: HostId) {
        if !self.is_up(host) {
            self.start(host);
        }
    }

    /// Kills the host's process: memory and writes that are not durable are lost, and its sockets are closed.
    pub fn crash(&mut self, host: HostId) {
        if !self.stop(host, "crashes") {
            return;
        }
        for (pipe, end) in self.net.of_host(host) {
            self.close_end(pipe, end, &mut TxQueue::default());
        }
    }

    /// Cuts the host's power: nobody is notified, and data that has not arrived is lost.
    pub fn power_loss(&mut self, host: HostId) {
        if !self.stop(host, "loses power") {
            return;
        }
        self.hosts[host].powered_off = true;
        for (pipe, end) in self.net.of_host(host) {
            let p = &mut self.net.pipes[pipe];
            p.ends[end].link = None;
            p.flight[end].clear();
        }
    }

    /// Stops the host's process for a while (as SIGSTOP or swapping does); its kernel keeps running.
    pub fn pause(&mut self, host: HostId, time: Duration) {
        if self.is_up(host) {
            self.note_of(host, &format!("pauses for {} ms", time.as_millis()));
            self.hosts[host].paused_until = self.now + time;
        }
    }

    /// The host's disk completes no commit for a while; its process keeps running.
    pub fn hang_disk(&mut self, host: HostId, time: Duration) {
        self.note_of(host, &format!("its disk hangs for {} ms", time.as_millis()));
        self.hosts[host].disk_hangs_until = self.now + time;
    }

    /// How long the host's process remains stopped.
    pub fn pause_left(&self, host: HostId) -> Duration {
        self.hosts[host].paused_until.saturating_sub(self.now)
    }

    fn stop(&mut self, host: HostId, how: &str) -> bool {
        if !self.is_up(host) {
            return false;
        }
        self.note_of(host, how);
        let mut rng = self.rng.fork();
        self.hosts[host].stop(&mut rng);
        true
    }

    /// Separates two groups of hosts until [`Self::heal`].
    pub fn cut(&mut self, one: &[HostId], other: &[HostId]) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Drops all traffic from `one` to `other` until [`Self::heal`].
    pub fn cut_one_way(&mut self, one: &[HostId], other: &[HostId]) {
        for a in one {
            for b in other {
                self.net.cut(*a, *b);
            }
        }
        self.trace.line(self.now, "net", &format!("nothing from {one:?} to {other:?}"));
    }

    /// Ends the connections between two hosts and refuses new ones until [`Self::heal`], as a firewall does.
    pub fn refuse(&mut self, one: HostId, other: HostId) {
        self.net.refuse(one, other);
        self.net.refuse(other, one);
        self.trace.line(self.now, "net", &format!("connections between {one} and {other} are refused"));
        for (pipe, end) in self.net.of_host(one) {
            if self.net.pipes[pipe].ends[1 - end].host == other {
                self.break_pipe(pipe);
            }
        }
    }

    /// Some of the next messages between OSDs are the last of their sessions, until so many sessions have ended.
    pub fn lose_sessions(&mut self, count: u64) {
        self.sessions_to_lose = count;
    }

    /// Whether a session ends after this input. Those of writes and leases are too frequent to be chosen as often.
    pub(super) fn session_to_lose(&mut self, input: &Input) -> Option<(ConnId, Loss)> {
        let Input::Message { conn, via: Endpoint::Cluster, msg } = input else { return None };
        let is_frequent = ["MOSDRepOp", "MOSDPGLease"].iter().any(|name| msg.body.name().starts_with(name));
        if self.sessions_to_lose == 0 || !self.rng.percent(if is_frequent { 1 } else { 10 }) {
            return None;
        }
        self.sessions_to_lose -= 1;
        let loss = if self.rng.percent(50) { Loss::Messages } else { Loss::Nothing };
        self.trace.line(self.now, "net", &format!("the session of that message ends; lost: {loss:?}"));
        Some((*conn, loss))
    }

    /// Whether any hosts are separated.
    pub fn has_cuts(&self) -> bool {
        self.net.has_cuts()
    }

    /// Ends all partitions. Delayed data is delivered, unless the connection has timed out.
    pub fn heal(&mut self) {
        self.net.heal();
        self.trace.line(self.now, "net", "heals");
        for pipe in 0..self.net.pipes.len() {
            let p = &self.net.pipes[pipe];
            let held = |from: usize| p.flight[from].len() > p.scheduled[from];
            if p.broken || !(held(0) || held(1)) {
                continue;
            }
            if self.rng.percent(30) {
                self.break_pipe(pipe);
                continue;
            }
            for from in 0..2 {
                let p = &self.net.pipes[pipe];
                for _ in p.scheduled[from]..p.flight[from].len() {
                    self.schedule_arrival(pipe, from);
                }
            }
        }
    }

    /// Moves a host's wall clock by this many nanoseconds.
    pub fn jump_clock(&mut self, host: HostId, by: i64) {
        self.note_of(host, &format!("clock jumps by {by} ns"));
        self.hosts[host].wall_off += by;
        self.clocks_jumped = true;
    }
}
