//! Watches and notifies.

use messages::{Body, MWatchNotify, watch_event};
use types::errno::{EFBIG, ENOENT, ENOTCONN, ETIMEDOUT};
use types::osd_op::watch_op;

use super::*;

fn watch(cookie: u64, what: u8) -> OsdOp {
    OsdOp::new(op::WATCH, OpArgs::Watch { cookie, ver: 0, op: what, generation: 0, timeout: 0 }, "")
}

fn notify(cookie: u64, timeout: u32, payload: &'static str) -> OsdOp {
    OsdOp::new(op::NOTIFY, OpArgs::Notify { cookie }, denc::to_bytes(&(1_u32, (timeout, Bytes::from(payload))), 0))
}

fn ack(id: u64, cookie: u64, reply: &'static str) -> OsdOp {
    OsdOp::new(op::NOTIFY_ACK, OpArgs::Notify { cookie }, denc::to_bytes(&(id, (cookie, Bytes::from(reply))), 0))
}

type Replies = (Vec<((u64, u64), Bytes)>, Vec<(u64, u64)>);

impl Rig {
    fn take_sent(&mut self) -> Vec<(u64, MWatchNotify)> {
        let taken = std::mem::take(&mut self.sent).into_iter();
        taken
            .map(|(conn, msg)| match msg.body {
                Body::MWatchNotify(m) => (conn.0, m),
                other => panic!("sent {other:?}"),
            })
            .collect()
    }

    fn as_client<T>(&mut self, client: i64, f: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.client, client);
        let out = f(self);
        self.client = before;
        out
    }

    fn send_notify(&mut self, cookie: u64) -> u64 {
        let (result, id) = self.one("o", notify(cookie, 5, "ping"));
        assert_eq!(result, 0);
        u64::from_le_bytes(id[..].try_into().expect("8 bytes"))
    }

    /// Lets time pass, recording in the objects' infos which watchers are silent.
    fn pass(&mut self, secs: u32) {
        for _ in 0..secs {
            self.now.mono += Duration::from_secs(1);
            self.now.wall.sec += 1;
            for update in self.watches.silence_updates(self.now, true) {
                let peer = self.peer();
                let set = crate::ops::record_silence(&mut self.env(&peer, &Prefetched::new()), &[update])
                    .expect("something new");
                self.submit(*set);
            }
        }
    }

    /// Starts a new interval and loads the object. If the primary changes, the new one has a different clock.
    fn new_interval(&mut self, stays_primary: bool) {
        if stays_primary {
            self.watches.end_interval(self.now, true);
        } else {
            self.watches = Watches::default();
            self.now.mono = Duration::from_secs(1);
        }
        self.watches.serve(self.now);
        self.forget();
        assert_eq!(self.size("o"), Ok(0));
    }

    /// The number of seconds until the watch expires, with a new interval every four.
    fn expires_after(&mut self, stays_primary: bool) -> u32 {
        for secs in 1..100 {
            self.pass(1);
            if !self.expired().is_empty() {
                return secs;
            }
            if secs % 4 == 0 {
                self.new_interval(stays_primary);
            }
        }
        panic!("it never expires");
    }
}

fn replies(m: &MWatchNotify) -> Replies {
    denc::from_bytes(m.replies.clone()).expect("replies")
}

#[test]
fn a_notify_reaches_all_watchers_and_returns_their_replies() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![watch(1, watch_op::WATCH)]), -ENOENT);
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    for client in [1, 2] {
        assert_eq!(r.as_client(client, |r| r.run("o", vec![watch(10, watch_op::WATCH)])), 0);
    }
    let id = r.send_notify(99);
    let sent = r.take_sent();
    assert_eq!(sent.iter().map(|(conn, m)| (*conn, m.opcode, m.cookie)).collect::<Vec<_>>(), [(1, 1, 10), (2, 1, 10)]);
    assert_eq!((sent[0].1.notify_id, &sent[0].1.payload[..], sent[0].1.notifier_gid), (id, &b"ping"[..], 4100));
    assert_eq!(r.as_client(1, |r| r.run("o", vec![ack(id, 10, "one")])), 0);
    assert!(r.take_sent().is_empty());
    assert_eq!(r.as_client(2, |r| r.run("o", vec![ack(id, 10, "two")])), 0);
    let done = r.take_sent();
    assert_eq!(
        (done.len(), done[0].0, done[0].1.opcode, done[0].1.cookie),
        (1, 4100, watch_event::NOTIFY_COMPLETE, 99)
    );
    assert_eq!(done[0].1.return_code, 0);
    assert_eq!(replies(&done[0].1), (vec![((1, 10), "one".into()), ((2, 10), "two".into())], vec![]));
}

#[test]
fn a_notify_that_waits_does_not_keep_the_buffers_in_which_it_and_its_replies_have_arrived() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    for client in [1, 2] {
        assert_eq!(r.as_client(client, |r| r.run("o", vec![watch(10, watch_op::WATCH)])), 0);
    }
    let request = notify(99, 5, "ping");
    let reply = ack(denc::from_bytes(r.one("o", request.clone()).1).unwrap(), 10, "one");
    assert_eq!(r.as_client(1, |r| r.run("o", vec![reply.clone()])), 0);
    assert_eq!(r.take_sent().len(), 2);
    assert_eq!([request, reply].map(|op| op.indata.is_unique()), [true; 2]);
}

#[test]
fn a_notify_without_watchers_completes_at_once() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    r.send_notify(7);
    let done = r.take_sent();
    assert_eq!((done.len(), done[0].1.opcode), (1, watch_event::NOTIFY_COMPLETE));
}

#[test]
fn a_silent_watcher_makes_the_notify_time_out() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.as_client(1, |r| r.run("o", vec![watch(10, watch_op::WATCH)])), 0);
    r.send_notify(7);
    r.take_sent();
    assert_eq!(r.watches.next_deadline(), Some(r.now.mono + Duration::from_secs(5)));
    r.now.mono += Duration::from_secs(5);
    assert_eq!(r.expired(), []);
    let done = r.take_sent();
    assert_eq!((done[0].1.return_code, replies(&done[0].1)), (-ETIMEDOUT, (vec![], vec![(1, 10)])));
}

#[test]
fn a_silent_watcher_gets_the_notify_if_it_is_back_before_its_watch_is_removed() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.as_client(1, |r| r.run("o", vec![watch(10, watch_op::WATCH)])), 0);
    r.now.mono += Duration::from_secs(31);
    let id = r.send_notify(7);
    assert!(r.take_sent().is_empty(), "the notify has not ended");
    assert_eq!(r.as_client(1, |r| r.run("o", vec![watch(10, watch_op::PING)])), -ETIMEDOUT);
    assert_eq!(r.as_client(1, |r| r.run("o", vec![watch(10, watch_op::RECONNECT)])), 0);
    assert_eq!(r.take_sent()[0].1.notify_id, id);
}

#[test]
fn a_watch_without_pings_expires() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
    r.now.mono += Duration::from_secs(20);
    assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), 0);
    r.now.mono += Duration::from_secs(20);
    assert_eq!(r.expired(), []);
    r.now.mono += Duration::from_secs(11);
    let expired = r.expired();
    assert_eq!(expired.len(), 1);
    let peer = r.peer();
    let set =
        crate::ops::remove_watches(&mut r.env(&peer, &Prefetched::new()), &expired).expect("there is such a watch");
    assert!(r.submit(*set).is_none());
    assert_eq!(r.take_sent()[0].1.opcode, watch_event::DISCONNECT);
    assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), -ENOTCONN);
    assert_eq!(r.run("o", vec![watch(10, watch_op::RECONNECT)]), -ENOTCONN);
    let peer = r.peer();
    assert!(crate::ops::remove_watches(&mut r.env(&peer, &Prefetched::new()), &expired).is_none());
}

#[test]
fn watches_that_expire_together_are_removed_by_one_write() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", (0..50).map(|cookie| watch(cookie, watch_op::WATCH)).collect()), 0);
    r.now.mono += Duration::from_secs(31);
    let (expired, peer) = (r.expired(), r.peer());
    let set =
        crate::ops::remove_watches(&mut r.env(&peer, &Prefetched::new()), &expired).expect("there are such watches");
    assert!(set.contexts[0].obs.oi.watchers.is_empty());
    assert!(r.submit(*set).is_none());
    assert_eq!(r.take_sent().len(), 50);
}

#[test]
fn thousands_of_expired_watches_are_retried_quickly() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    let watches = (0..20_000).map(|cookie| watch(cookie, watch_op::WATCH)).collect();
    let adding = time_of(|| assert_eq!(r.run("o", watches), 0));
    r.now.mono += Duration::from_secs(31);
    let expired = r.expired();
    let retrying = time_of(|| expired.iter().for_each(|watch| r.watches.retry_expiry(r.now, watch)));
    assert!(retrying < adding + Duration::from_secs(1), "{retrying:?} against {adding:?}");
    r.now.mono += Duration::from_secs(1);
    assert_eq!(r.expired().len(), 20_000);
}

#[test]
fn after_a_new_interval_watchers_have_to_reconnect() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
    r.new_interval(false);
    assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), -ETIMEDOUT);
    let id = r.as_client(1, |r| r.send_notify(7));
    assert!(r.take_sent().is_empty(), "it waits for the watcher to come back");
    assert_eq!(r.run("o", vec![watch(10, watch_op::RECONNECT)]), 0);
    assert_eq!(r.take_sent()[0].1.notify_id, id);
    assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), 0);
}

#[test]
fn a_dead_clients_watch_expires_across_intervals_and_primaries() {
    for (stays_primary, closed, expected) in
        [(true, true, 30), (false, true, 30), (true, false, 30), (false, false, 34)]
    {
        let mut r = Rig::new();
        assert_eq!(r.run("o", vec![write_full("")]), 0);
        assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
        if closed {
            r.watches.conn_reset(r.now, ConnId(r.client as u64));
        }
        // If the connection stays open, the first primary has no time to notice that the client is silent.
        assert_eq!(r.expires_after(stays_primary), expected, "stays primary: {stays_primary}, closed: {closed}");
    }
}

#[test]
fn a_live_client_has_time_to_reconnect_and_then_a_full_timeout() {
    for stays_primary in [true, false] {
        let mut r = Rig::new();
        assert_eq!(r.run("o", vec![write_full("")]), 0);
        assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
        r.pass(29);
        r.new_interval(stays_primary);
        r.pass(7);
        assert_eq!(r.expired(), []);
        assert_eq!(r.run("o", vec![watch(10, watch_op::RECONNECT)]), 0);
        r.pass(9);
        assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), 0);
        r.pass(1);
        r.new_interval(stays_primary);
        r.pass(28);
        assert_eq!(r.expired(), []);
        r.pass(2);
        assert_eq!(r.expired().len(), 1);
    }
}

#[test]
fn silence_does_not_shorten_the_time_to_reconnect_while_pings_are_kept_waiting() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
    r.now.mono += Duration::from_secs(29);
    assert_eq!(r.watches.silence_updates(r.now, false), []);
    r.new_interval(true);
    r.pass(14);
    assert_eq!(r.expired(), []);
    r.pass(1);
    assert_eq!(r.expired().len(), 1);
}

#[test]
fn the_time_between_a_split_and_a_merge_is_no_silence() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
    r.watches.end_interval(r.now, true);
    r.watches.split_off(|_| true);
    r.now.mono += Duration::from_secs(3600);
    r.new_interval(true);
    r.pass(29);
    assert_eq!(r.expired(), []);
}

#[test]
fn unwatching_and_deleting_end_watches() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    for cookie in [1, 2] {
        assert_eq!(r.run("o", vec![watch(cookie, watch_op::WATCH)]), 0);
    }
    let watchers = |r: &mut Rig| {
        let (_, out) = r.one("o", plain(op::LIST_WATCHERS));
        u32::from_le_bytes(out[6..10].try_into().expect("4 bytes"))
    };
    assert_eq!(watchers(&mut r), 2);
    let version = r.reply("o", vec![watch(1, watch_op::UNWATCH)]).expect("a reply").user_version;
    assert_eq!((watchers(&mut r), version), (1, 1));
    assert!(r.take_sent().is_empty());
    assert_eq!(r.run("o", vec![plain(op::DELETE)]), 0);
    let sent = r.take_sent();
    assert_eq!((sent.len(), sent[0].1.opcode, sent[0].1.cookie), (1, watch_event::DISCONNECT, 2));
    assert_eq!(r.watches.next_deadline(), None);
}

#[test]
fn an_object_has_no_more_watchers_than_recovery_can_send() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("x")]), 0);
    let watches = |count: usize| (0..count as u64).map(|cookie| watch(cookie, watch_op::WATCH)).collect();
    assert_eq!(r.run("o", watches(crate::ops::limits::WATCHERS_MAX + 1)), -EFBIG);
    assert_eq!(r.run("o", watches(100)), 0);
}

#[test]
fn a_ping_postpones_the_next_deadline_only_when_the_old_one_has_come() {
    let mut r = Rig::new();
    assert_eq!(r.run("o", vec![write_full("")]), 0);
    assert_eq!(r.run("o", vec![watch(10, watch_op::WATCH)]), 0);
    let (old, later) = (r.watches.next_deadline().expect("it can expire"), Duration::from_secs(1));
    r.now.mono += later;
    assert_eq!(r.run("o", vec![watch(10, watch_op::PING)]), 0);
    assert_eq!(r.watches.next_deadline(), Some(old), "finding the new one would take a scan of all watches");
    r.now.mono = old;
    assert_eq!((r.expired(), r.watches.next_deadline()), (vec![], Some(old + later)));
}
