//! Watches and notifies, which last longer than a single operation (Ceph: `Objecter::LingerOp`).
//!
//! A watch is registered at the primary of its object's PG, and kept alive by pings. It is registered again when the
//! members of the PG change, and when the connection is lost. It ends only if the OSD reports that it has removed the
//! watch. The reply to a notify is an ID, and `MWatchNotify` reports its end; if the connection is lost or the members of
//! the PG change before that, the notify is sent again: even the same primary has forgotten it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use denc::{Decoder, Encoder};
use messages::{MWatchNotify, watch_event};
use node::{ConnId, Now, Output};
use osdmap::OsdMap;
use sorted::SortedMap;
use types::errno;
use types::osd_op::{OpArgs, OsdOp, op, osd_flag, watch_op};

use crate::objecter::{Objecter, OpId};
use crate::op::{ObjectOp, OpReply};
use crate::request::{Event, Notified, Reply, RequestId};
use crate::target::{Change, Target};

/// Ceph: `objecter_tick_interval`.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a failed registration.
const RETRY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Register,
    Reconnect,
    Ping,
    Notify,
}

#[derive(Debug, Clone)]
enum Kind {
    /// `registered`: the OSD has accepted the watch, and the caller has the reply.
    Watch {
        timeout: Duration,
        registered: bool,
        generation: u32,
        ping_at: Option<Duration>,
    },
    Notify {
        timeout: Duration,
        payload: Bytes,
        notify_id: Option<u64>,
    },
}

#[derive(Debug, Clone)]
struct Linger {
    request: RequestId,
    /// The object, without ops.
    object: ObjectOp,
    kind: Kind,
    /// The connection to the primary from which the last reply came.
    conn: Option<ConnId>,
    /// The PG and its members at that time.
    target: Target,
    /// They have changed since.
    is_outdated: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Lingers {
    by_cookie: BTreeMap<u64, Linger>,
    ops: SortedMap<OpId, (u64, Step)>,
    last_cookie: u64,
    pub done: VecDeque<(RequestId, Reply)>,
    pub events: VecDeque<Event>,
}

impl Lingers {
    /// Starts a watch. The reply contains its cookie.
    pub fn watch(&mut self, now: Now, request: RequestId, object: ObjectOp, timeout: Duration, to: &mut Sender<'_>) {
        let kind = Kind::Watch { timeout, registered: false, generation: 0, ping_at: None };
        let cookie = self.add(request, object, kind);
        self.send(now, cookie, Step::Register, to);
    }

    pub fn notify(
        &mut self,
        now: Now,
        request: RequestId,
        object: ObjectOp,
        notify: (Bytes, Duration),
        to: &mut Sender<'_>,
    ) {
        let (payload, timeout) = notify;
        let cookie = self.add(request, object, Kind::Notify { timeout, payload, notify_id: None });
        self.send(now, cookie, Step::Notify, to);
    }

    fn add(&mut self, request: RequestId, object: ObjectOp, kind: Kind) -> u64 {
        self.last_cookie += 1;
        self.by_cookie.insert(
            self.last_cookie,
            Linger { request, object, kind, conn: None, target: Target::default(), is_outdated: false },
        );
        self.last_cookie
    }

    /// Ends a watch, and returns the operation for the OSD.
    pub fn unwatch(&mut self, cookie: u64) -> Option<ObjectOp> {
        let linger = self.by_cookie.remove(&cookie)?;
        self.ops.retain(|_, (c, _)| *c != cookie);
        Some(watch_message(&linger.object, cookie, watch_op::UNWATCH, 0, Duration::ZERO))
    }

    /// The reply of a watcher to a notify.
    pub fn ack(&self, cookie: u64, notify_id: u64, reply: &Bytes) -> Option<ObjectOp> {
        let mut e = Encoder::new(0);
        e.u64(notify_id);
        e.u64(cookie);
        e.blob(reply);
        let ack = OsdOp::new(op::NOTIFY_ACK, OpArgs::Notify { cookie }, e.finish());
        Some(self.by_cookie.get(&cookie)?.object.clone().push(ack))
    }

    pub fn cancel(&mut self, request: RequestId) {
        self.by_cookie.retain(|_, l| l.request != request);
        self.ops.retain(|_, (cookie, _)| self.by_cookie.contains_key(cookie));
    }

    fn send(&mut self, now: Now, cookie: u64, step: Step, to: &mut Sender<'_>) {
        let Some(linger) = self.by_cookie.get_mut(&cookie) else { return };
        // Earlier operations are obsolete.
        self.ops.retain(|op, (c, _)| {
            let is_obsolete = *c == cookie;
            if is_obsolete {
                to.objecter.cancel(*op);
            }
            !is_obsolete
        });
        let op = match (&mut linger.kind, step) {
            (Kind::Notify { timeout, payload, notify_id }, _) => {
                *notify_id = None;
                let mut e = Encoder::new(0);
                e.u32(1); // a version that is no longer used
                e.u32(timeout.as_secs().max(1) as u32);
                e.blob(payload);
                let op = OsdOp::new(op::NOTIFY, OpArgs::Notify { cookie }, e.finish());
                linger.object.clone().push(op)
            }
            (Kind::Watch { timeout, generation, ping_at, .. }, step) => {
                *ping_at = None;
                let what = match step {
                    Step::Ping => watch_op::PING,
                    Step::Reconnect => watch_op::RECONNECT,
                    _ => watch_op::WATCH,
                };
                if step == Step::Reconnect {
                    *generation += 1;
                }
                watch_message(&linger.object, cookie, what, *generation, *timeout)
            }
        };
        (linger.conn, linger.is_outdated) = (None, false);
        let id = to.objecter.submit(now, op, to.out);
        self.ops.insert(id, (cookie, step));
    }

    /// Returns whether the operation belongs to a watch or notify.
    pub fn op_done(&mut self, now: Now, id: OpId, reply: &OpReply, to: &mut Sender<'_>) -> bool {
        let Some((cookie, step)) = self.ops.remove(&id) else { return false };
        let Some(linger) = self.by_cookie.get_mut(&cookie) else { return true };
        linger.conn = to.objecter.conn_for(&linger.object);
        linger.target.update(&linger.object, to.objecter.map());
        let errno = (-reply.result).max(0);
        match (&mut linger.kind, step) {
            (Kind::Notify { notify_id, .. }, _) if errno == 0 => {
                *notify_id = Decoder::new(reply.data(0)).u64().ok();
            }
            (Kind::Notify { .. }, _) => self.end(cookie, Reply::Failed(errno)),
            (Kind::Watch { registered, ping_at, .. }, _) if errno == 0 => {
                *ping_at = Some(now.mono + PING_INTERVAL);
                if !std::mem::replace(registered, true) {
                    self.done.push_back((linger.request, Reply::Watching(cookie)));
                } else if step != Step::Ping {
                    self.events.push_back(Event::WatchResumed { cookie });
                }
            }
            (Kind::Watch { .. }, Step::Ping) => self.send(now, cookie, Step::Reconnect, to),
            (Kind::Watch { registered: true, .. }, _)
                if matches!(errno, errno::ENOTCONN | errno::ENOENT | errno::EBLOCKLISTED) =>
            {
                self.by_cookie.remove(&cookie);
                self.events.push_back(Event::WatchLost { cookie, errno });
            }
            (Kind::Watch { registered: true, ping_at, .. }, _) => *ping_at = Some(now.mono + RETRY),
            (Kind::Watch { .. }, _) => self.end(cookie, Reply::Failed(errno)),
        }
        true
    }

    fn end(&mut self, cookie: u64, reply: Reply) {
        if let Some(linger) = self.by_cookie.remove(&cookie) {
            self.done.push_back((linger.request, reply));
        }
    }

    /// `MWatchNotify`.
    pub fn message(&mut self, now: Now, m: MWatchNotify, to: &mut Sender<'_>) {
        let Some(linger) = self.by_cookie.get(&m.cookie) else { return };
        match (m.opcode, &linger.kind) {
            (watch_event::NOTIFY, Kind::Watch { .. }) => self.events.push_back(Event::Notify {
                cookie: m.cookie,
                notify_id: m.notify_id,
                notifier: m.notifier_gid,
                payload: m.payload,
            }),
            // Registering again shows whether the watch was removed for good.
            (watch_event::DISCONNECT, Kind::Watch { .. }) => self.send(now, m.cookie, Step::Reconnect, to),
            (watch_event::NOTIFY_COMPLETE, Kind::Notify { notify_id, .. })
                if notify_id.is_none_or(|id| id == m.notify_id) =>
            {
                let result = notify_result(&m);
                self.end(m.cookie, Reply::Notified(result));
            }
            _ => {}
        }
    }

    /// A connection was lost.
    pub fn reset(&mut self, now: Now, conn: ConnId, to: &mut Sender<'_>) {
        self.send_again(now, to, |l, _| l.conn == Some(conn));
    }

    /// Applies the next map. `skipped` as in [`Objecter::advance`].
    pub fn advance(&mut self, map: &OsdMap, skipped: bool) {
        for linger in self.by_cookie.values_mut().filter(|l| l.conn.is_some()) {
            linger.is_outdated |= linger.target.update(&linger.object, map) != Change::None || skipped;
        }
    }

    /// Registers watches again whose PG has other members in the new maps.
    pub fn maps_changed(&mut self, now: Now, to: &mut Sender<'_>) {
        self.send_again(now, to, |l, objecter| {
            l.conn.is_some() && (l.is_outdated || objecter.conn_for(&l.object) != l.conn)
        });
    }

    fn send_again(&mut self, now: Now, to: &mut Sender<'_>, lost: impl Fn(&Linger, &Objecter) -> bool) {
        let lost: Vec<(u64, Step)> = self
            .by_cookie
            .iter()
            .filter(|(_, l)| lost(l, to.objecter))
            .map(|(cookie, l)| match l.kind {
                Kind::Watch { registered: true, .. } => (*cookie, Step::Reconnect),
                Kind::Watch { .. } => (*cookie, Step::Register),
                Kind::Notify { .. } => (*cookie, Step::Notify),
            })
            .collect();
        for (cookie, step) in lost {
            self.send(now, cookie, step, to);
        }
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.by_cookie.values().filter_map(Linger::ping_at).min()
    }

    pub fn wake(&mut self, now: Now, to: &mut Sender<'_>) {
        let due = |l: &Linger| l.ping_at().is_some_and(|at| at <= now.mono);
        let due: Vec<u64> = self.by_cookie.iter().filter(|(_, l)| due(l)).map(|(cookie, _)| *cookie).collect();
        for cookie in due {
            self.send(now, cookie, Step::Ping, to);
        }
    }
}

impl Linger {
    fn ping_at(&self) -> Option<Duration> {
        match self.kind {
            Kind::Watch { ping_at, .. } => ping_at,
            Kind::Notify { .. } => None,
        }
    }
}

/// Sends operations.
pub(crate) struct Sender<'a> {
    pub objecter: &'a mut Objecter,
    pub out: &'a mut Vec<Output>,
}

fn watch_message(object: &ObjectOp, cookie: u64, what: u8, generation: u32, timeout: Duration) -> ObjectOp {
    let args = OpArgs::Watch { cookie, ver: 0, op: what, generation, timeout: timeout.as_secs() as u32 };
    // A ping changes nothing, but must keep its order with writes. It cannot wait for space: we would look dead.
    object.clone().push(OsdOp::new(op::WATCH, args, Bytes::new())).with_flags(osd_flag::WRITE | osd_flag::FULL_TRY)
}

fn notify_result(m: &MWatchNotify) -> Notified {
    Notified { errno: -m.return_code, replies: denc::from_bytes(m.replies.clone()).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use messages::{Body, MOSDOpReply};
    use node::Endpoint;
    use osdmap::Incremental;
    use types::{EntityName, UTime};

    use super::*;
    use crate::testing::{first_map, peer, pool};

    const NOW: Now = Now { mono: Duration::from_secs(1), wall: UTime { sec: 1_795_000_000, nsec: 0 } };

    /// The pool gets this size.
    fn next_map(map: &OsdMap, size: u8) -> Arc<OsdMap> {
        let (mut map, mut inc) = (map.clone(), Incremental::after(map));
        inc.new_pools.insert(1, pool(size));
        map.apply(&inc).expect("it follows");
        Arc::new(map)
    }

    /// An objecter with a connection to the only OSD.
    fn connected() -> Objecter {
        let mut objecter = Objecter::new(Endpoint::Public, 7, None);
        objecter.set_ready(&mut Vec::new());
        objecter.advance(Arc::new(first_map(|_| ())), false, &mut Vec::new());
        objecter.connected(ConnId(1), &peer(EntityName::osd(0)));
        objecter
    }

    /// The operations that are sent, with their tids.
    fn sent(out: &mut Vec<Output>) -> Vec<(u64, u16)> {
        let op = |o: Output| match o {
            Output::Send { msg, .. } => match msg.body {
                Body::MOSDOp(m) => Some((msg.tid, m.ops[0].op)),
                _ => None,
            },
            _ => None,
        };
        std::mem::take(out).into_iter().filter_map(op).collect()
    }

    #[test]
    fn a_notify_is_sent_again_if_other_members_serve_the_pg_with_the_same_primary() {
        let (mut objecter, mut lingers, mut out) = (connected(), Lingers::default(), vec![]);
        let mut to = Sender { objecter: &mut objecter, out: &mut out };
        lingers.notify(NOW, 5, ObjectOp::new(1, "o"), (Bytes::new(), Duration::from_secs(10)), &mut to);
        let first = sent(to.out);
        assert_eq!(first.len(), 1);
        to.objecter.reply(ConnId(1), first[0].0, MOSDOpReply { retry_attempt: -1, ..MOSDOpReply::default() }, to.out);
        let (id, reply) = to.objecter.take_done().expect("it is answered");
        assert!(lingers.op_done(NOW, id, &reply, &mut to));
        for (size, again) in [(1, 0), (2, 1)] {
            let map = next_map(to.objecter.map(), size);
            lingers.advance(&map, false);
            to.objecter.advance(map, false, to.out);
            lingers.maps_changed(NOW, &mut to);
            assert_eq!(sent(to.out).iter().filter(|(_, code)| *code == op::NOTIFY).count(), again);
        }
    }

    #[test]
    fn the_owner_of_a_watch_is_told_that_it_was_interrupted() {
        let (mut objecter, mut lingers, mut out) = (connected(), Lingers::default(), vec![]);
        let mut to = Sender { objecter: &mut objecter, out: &mut out };
        lingers.watch(NOW, 5, ObjectOp::new(1, "o"), Duration::from_secs(30), &mut to);
        // The registration, two pings, and the reconnect.
        for (result, events) in [(0, 0), (0, 0), (-errno::ETIMEDOUT, 0), (0, 1)] {
            let (tid, reply) = (sent(to.out)[0].0, MOSDOpReply { result, retry_attempt: -1, ..Default::default() });
            to.objecter.reply(ConnId(1), tid, reply, to.out);
            let (id, reply) = to.objecter.take_done().expect("it is answered");
            lingers.op_done(NOW, id, &reply, &mut to);
            assert_eq!(lingers.events.len(), events);
            lingers.wake(Now { mono: NOW.mono + PING_INTERVAL, ..NOW }, &mut to);
        }
        assert_eq!(lingers.events, [Event::WatchResumed { cookie: 1 }]);
    }

    #[test]
    fn a_full_pool_can_be_watched() {
        let (mut objecter, mut out) = (Objecter::new(Endpoint::Public, 7, None), vec![]);
        let full = types::PgPool { flags: types::pool::flag::FULL, ..pool(1) };
        objecter.set_ready(&mut out);
        objecter.advance(Arc::new(first_map(|inc| _ = inc.new_pools.insert(1, full))), false, &mut out);
        let mut to = Sender { objecter: &mut objecter, out: &mut out };
        Lingers::default().watch(NOW, 5, ObjectOp::new(1, "o"), Duration::from_secs(30), &mut to);
        assert_eq!(sent(to.out).len(), 1);
    }
}
