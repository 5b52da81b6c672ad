//! The shell's side of its workers: which of them serves a session, and what is exchanged with them.

use std::collections::VecDeque;

use foldhash::HashMap;
use messages::Message;
use node::ConnId;

use crate::LinkId;
use crate::worker::{Order, Orders, Report, Reports, Room, data_len};

/// What the shell knows of one worker.
#[derive(Debug, Default)]
struct Hired {
    orders: Vec<Order>,
    /// The number of sessions that it serves.
    sessions: usize,
    is_waiting: bool,
    /// What it was told last.
    told: Room,
    taken: u64,
}

/// A session that a worker serves.
#[derive(Debug)]
struct Session {
    worker: usize,
    link: LinkId,
    /// The data of the replies that its worker has not [reported](Reports::caught_up) yet.
    unread: u64,
}

/// See the file's documentation. Without workers it is empty.
#[derive(Debug, Default)]
pub(crate) struct Lending {
    workers: Vec<Hired>,
    conns: HashMap<ConnId, Session>,
    links: HashMap<LinkId, ConnId>,
    /// The reports of each session that were not handled yet. No queue is empty.
    reports: HashMap<ConnId, VecDeque<Queued>>,
    /// These sessions take turns, one report at a time.
    turns: VecDeque<ConnId>,
    /// How many reports need no room: commands, and the ends of sessions.
    urgent: usize,
    is_paused: bool,
}

#[derive(Debug)]
struct Queued {
    report: Report,
    worker: usize,
}

impl Lending {
    pub fn hire(&mut self) {
        self.workers.push(Hired::default());
    }

    pub fn has_workers(&self) -> bool {
        !self.workers.is_empty()
    }

    /// Gives a session to the worker with the fewest, and returns which that is.
    pub fn lend(&mut self, conn: ConnId, link: LinkId) -> usize {
        let (index, worker) =
            self.workers.iter_mut().enumerate().min_by_key(|(_, w)| w.sessions).expect("only called with workers");
        worker.sessions += 1;
        self.conns.insert(conn, Session { worker: index, link, unread: 0 });
        self.links.insert(link, conn);
        index
    }

    /// The session has ended; `false` if no worker served it.
    pub fn forget(&mut self, conn: ConnId) -> bool {
        let Some(Session { worker, link, .. }) = self.conns.remove(&conn) else { return false };
        self.workers[worker].sessions -= 1;
        self.links.remove(&link);
        true
    }

    /// Closes a connection after what was sent before; `false` if no worker serves it.
    pub fn hang_up(&mut self, link: LinkId) -> bool {
        let Some(conn) = self.links.get(&link).copied() else { return false };
        if let Some(session) = self.conns.get(&conn) {
            self.workers[session.worker].orders.push(Order::Hangup { link });
        }
        self.forget(conn)
    }

    pub fn serves(&self, conn: ConnId) -> bool {
        self.conns.contains_key(&conn)
    }

    pub fn send(&mut self, conn: ConnId, msg: Message) {
        if let Some(session) = self.conns.get_mut(&conn) {
            session.unread += data_len(&msg);
            self.workers[session.worker].orders.push(Order::Send { link: session.link, msg });
        }
    }

    /// About how much of its replies a client has not read, if a worker serves it.
    pub fn unread(&self, conn: ConnId) -> Option<u64> {
        Some(self.conns.get(&conn)?.unread)
    }

    /// See [`Flow::set_reading`](crate::flow::Flow::set_reading).
    pub fn set_reading(&mut self, conn: ConnId, is_read: bool) {
        if let Some(session) = self.conns.get(&conn) {
            self.workers[session.worker].orders.push(Order::SetReading { link: session.link, is_read });
        }
    }

    pub fn receive(&mut self, worker: usize, reports: Reports) {
        self.workers[worker].is_waiting = reports.is_waiting;
        let Reports { reports, caught_up, .. } = reports;
        for (conn, bytes) in caught_up {
            self.conns.entry(conn).and_modify(|session| session.unread -= bytes);
        }
        for report in reports {
            self.urgent += usize::from(!report.needs_room());
            let (Report::Message { conn, .. } | Report::Lost { conn, .. } | Report::Undecodable { conn, .. }) = report;
            let queue = self.reports.entry(conn).or_default();
            if queue.is_empty() {
                self.turns.push_back(conn);
            }
            queue.push_back(Queued { report, worker });
        }
    }

    /// A pause begins only if reports wait.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused && !self.turns.is_empty();
    }

    pub fn paused_sessions(&self) -> usize {
        if self.is_paused { self.turns.len() } else { 0 }
    }

    /// The next report from a session that still exists. Operations wait while the node has no room for them. Commands and
    /// the end of a session do not, since they may be what makes room; an ended session's operations are dropped then.
    pub fn next_report(&mut self, has_room: impl Fn() -> bool) -> Option<Report> {
        while let Some(conn) = self.turns.front().filter(|_| !self.is_paused) {
            let must_wait = self.conns.contains_key(conn) && !has_room();
            let conn = if must_wait { self.turns.remove(self.first_urgent()?) } else { self.turns.pop_front() }?;
            let queue = self.reports.get_mut(&conn)?;
            let skips_to_end = must_wait && queue.front()?.report.needs_room();
            let Queued { report, worker } = if skips_to_end { queue.pop_back() } else { queue.pop_front() }?;
            match queue.is_empty() {
                true => _ = self.reports.remove(&conn),
                false => self.turns.push_back(conn),
            }
            if let Report::Message { cost, .. } = report {
                self.workers[worker].taken += cost;
            }
            self.urgent -= usize::from(!report.needs_room());
            if self.conns.contains_key(&conn) {
                return Some(report);
            }
        }
        None
    }

    /// The place in `turns` of the first session whose next report needs no room, or whose end was reported. That is always
    /// its last report.
    fn first_urgent(&self) -> Option<usize> {
        if self.urgent == 0 {
            return None;
        }
        self.turns.iter().map(|conn| &self.reports[conn]).position(|queue| {
            queue.front().is_some_and(|next| !next.report.needs_room())
                || queue.back().is_some_and(|last| last.report.ends_session())
        })
    }

    /// What a worker has to know since the last call, if there is anything. `room` is what the node accepts from all
    /// clients.
    pub fn take_orders(&mut self, worker: usize, room: u64) -> Option<Orders> {
        let share = room.div_ceil(self.workers.len() as u64);
        let worker = self.workers.get_mut(worker)?;
        let room = Room { bytes: share, taken: worker.taken };
        if worker.orders.is_empty() && !(worker.is_waiting && share > 0 && room != worker.told) {
            return None;
        }
        worker.told = room;
        Some(Orders { orders: std::mem::take(&mut worker.orders), room })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use msgr::LinkError;

    use super::*;

    #[test]
    fn sessions_take_turns_and_each_stays_in_order() {
        let mut lending = Lending::default();
        lending.hire();
        for (conn, tids) in [(ConnId(1), 10..14), (ConnId(2), 20..22)] {
            let msg = |tid| Message::new(messages::MOSDOp::default()).with_tid(tid);
            let reports = tids.map(|tid| Report::Message { conn, msg: msg(tid), cost: 1 }).collect();
            let worker = lending.lend(conn, LinkId(conn.0));
            lending.receive(worker, Reports { reports, ..Reports::default() });
        }
        lending.set_paused(true);
        assert!(lending.next_report(|| true).is_none() && lending.paused_sessions() == 2);
        lending.set_paused(false);
        for tid in [10, 20, 11, 21, 12, 13] {
            assert_matches!(lending.next_report(|| true), Some(Report::Message { msg, .. }) if msg.tid == tid);
        }
        assert!(lending.reports.is_empty() && lending.turns.is_empty());
    }

    #[test]
    fn the_end_of_a_session_does_not_wait_behind_a_message_without_room() {
        let mut lending = Lending::default();
        (0..2).for_each(|_| lending.hire());
        let [a, b] = [1, 2].map(ConnId);
        let message = |conn| Report::Message { conn, msg: Message::new(messages::MOSDOp::default()), cost: 9 };
        let lost = Report::Lost { conn: a, error: LinkError::Idle(900) };
        for (conn, reports) in [(b, vec![message(b)]), (a, vec![message(a), lost])] {
            let worker = lending.lend(conn, LinkId(conn.0));
            lending.receive(worker, Reports { reports, ..Reports::default() });
        }
        assert_matches!(lending.next_report(|| false), Some(Report::Lost { conn, .. }) if conn == a);
        lending.forget(a);
        assert!(lending.next_report(|| false).is_none());
        assert_matches!(lending.next_report(|| true), Some(Report::Message { conn, .. }) if conn == b);
        assert!(lending.next_report(|| false).is_none());
        assert_eq!([lending.workers[0].taken, lending.workers[1].taken], [9, 9]);
    }
}
