//! `COPY_FROM`: copying an object from another one, whose PG may be led by another OSD or by this one.
//!
//! The OSD that leads the destination's PG reads the source piece by piece from its primary, as a client would;
//! [`pg::ops::Fetch`] decides what to request. Requests to other OSDs use the cluster network; those to PGs that this
//! OSD leads are passed on directly. Unlike Ceph, the OSD contains no general client, as nothing else needs one.
//!
//! Invariants:
//! - Each piece is requested with a number of its own, and the first reply with that number counts.
//! - Requests only read, so they can be repeated. That is done if a reply takes long, whatever the reason (a lost
//!   message, a new primary, a PG that is peering).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use messages::{Body, MOSDOpReply, Message};
use node::{ConnId, Now, Peer, Token};
use osdmap::OsdMap;
use pg::Session;
use pg::ops::{Copied, Fetch, RemoteCopy};
use types::dump::Dump;
use types::errno::ENOENT;
use types::{EntityName, OsdId, PgId, SpgId};

use crate::Osd;
use crate::context::Cx;

/// Stands for the connection in requests that this OSD sends to itself. The driver never uses this number.
pub const OWN_CONN: ConnId = ConnId(u64::MAX - 1);

/// How long to wait for a reply before the request is repeated.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if the OSD cannot be reached. Its session keeps every request.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct Copy {
    /// The PG that the copy is for.
    pg: SpgId,
    token: Token,
    fetch: Fetch,
    requested_at: Duration,
}

/// Copies in progress.
#[derive(Debug, Default)]
pub struct Copies {
    /// By the number of the request for the next piece.
    waiting: BTreeMap<u64, Copy>,
    last_tid: u64,
    /// Nothing has been requested for these yet.
    new: VecDeque<(SpgId, Token, Fetch)>,
    /// Not processed yet.
    replies: VecDeque<(u64, Box<MOSDOpReply>)>,
}

impl Copies {
    /// `objecter_requests`: the requests in progress, and their age in seconds.
    pub fn dump(&self, now: Now) -> Dump {
        let ops = self.waiting.iter().map(|(tid, copy)| {
            Dump::obj()
                .with("tid", *tid)
                .with("pg", copy.pg.pgid.to_string())
                .with("age", now.mono.saturating_sub(copy.requested_at).as_secs_f64())
        });
        let none = |item| Dump::arr(item, Vec::<Dump>::new());
        Dump::obj()
            .with("ops", Dump::arr("op", ops))
            .with("linger_ops", none("linger_op"))
            .with("pool_ops", none("pool_op"))
            .with("pool_stat_ops", none("pool_stat_op"))
            .with("statfs_ops", none("statfs_op"))
            .with("command_ops", none("command_op"))
    }

    /// `chunk`: the size of the pieces in bytes.
    pub fn start(&mut self, pg: SpgId, token: Token, source: RemoteCopy, chunk: u64) {
        self.new.push_back((pg, token, Fetch::new(source, chunk)));
    }

    /// Takes a reply from a primary. Anything else, such as a backoff, is ignored.
    pub fn replied(&mut self, msg: Message) {
        if let Body::MOSDOpReply(reply) = msg.body {
            self.replies.push_back((msg.tid, reply));
        }
    }
}

impl Osd {
    /// Continues all copies until each of them waits for a reply.
    pub(crate) fn continue_copies(&mut self, cx: &mut Cx) {
        loop {
            if let Some((pg, token, fetch)) = self.copies.new.pop_front() {
                self.request_piece(cx, Copy { pg, token, fetch, requested_at: cx.now.mono });
            } else if let Some((tid, reply)) = self.copies.replies.pop_front() {
                let Some(mut copy) = self.copies.waiting.remove(&tid) else { continue };
                match copy.fetch.on_reply(&reply) {
                    Some(copied) => self.copy_done(cx, copy, copied),
                    None => self.request_piece(cx, copy),
                }
            } else {
                return;
            }
        }
    }

    pub(crate) fn repeat_late_requests(&mut self, cx: &mut Cx) {
        let primary = |c: &Copy| Some(locate(self.maps.as_ref()?.current(), c.fetch.source())?.2);
        let is_unreachable = |c: &Copy| primary(c).is_some_and(|osd| self.heartbeats.unreachable().contains(&osd));
        let timeout = |c: &Copy| if is_unreachable(c) { UNREACHABLE_TIMEOUT } else { REPLY_TIMEOUT };
        let late = self.copies.waiting.iter().filter(|(_, c)| c.requested_at + timeout(c) <= cx.now.mono);
        for tid in late.map(|(tid, _)| *tid).collect::<Vec<_>>() {
            if let Some(copy) = self.copies.waiting.remove(&tid) {
                // With the same number: the first reply may only be slow, and then so is every other one.
                self.send_request(cx, tid, copy);
            }
        }
    }

    fn copy_done(&mut self, cx: &mut Cx, copy: Copy, copied: Copied) {
        let Copy { pg, token, .. } = copy;
        self.with_pg(cx, pg, |pg, env| pg.fetched(env, token, copied));
    }

    fn request_piece(&mut self, cx: &mut Cx, copy: Copy) {
        self.copies.last_tid += 1;
        self.send_request(cx, self.copies.last_tid, copy);
    }

    fn send_request(&mut self, cx: &mut Cx, tid: u64, mut copy: Copy) {
        if !self.pgs.get(&copy.pg).is_some_and(|pg| pg.awaits_fetch(copy.token)) {
            return;
        }
        let Some(map) = self.maps.as_ref().map(|m| m.current().clone()) else { return };
        let Some((pgid, hash, primary)) = locate(&map, copy.fetch.source()) else {
            let copied = Copied { source: copy.fetch.source().clone(), outcome: Err(ENOENT) };
            return self.copy_done(cx, copy, copied);
        };
        let msg = Message::new(copy.fetch.request(pgid, hash, map.epoch)).with_tid(tid);
        copy.requested_at = cx.now.mono;
        self.copies.waiting.insert(tid, copy);
        if primary == self.setup.whoami {
            let session = self.own_session(&map);
            self.with_pg(cx, pgid, |pg, env| pg.client_message(env, OWN_CONN, &session, msg));
        } else {
            // Sent nowhere if the PG has no primary at the moment; the timeout repeats it.
            self.send_osd(cx, primary, msg, None);
        }
    }

    /// This OSD as the client of its own requests.
    fn own_session(&self, map: &OsdMap) -> Arc<Session> {
        let whoami = self.setup.whoami;
        Arc::new(Session::new(Peer {
            name: EntityName::osd(whoami),
            addrs: map.cluster_addrs(whoami),
            features: types::features::ALL,
            global_id: 0,
            entity: format!("osd.{whoami}"),
            caps: "allow *".to_owned(),
        }))
    }
}

/// The PG of an object, the object's hash, and the PG's primary. `None` if the pool does not exist.
fn locate(map: &OsdMap, source: &RemoteCopy) -> Option<(SpgId, u32, OsdId)> {
    let locator = &source.locator;
    let pool = map.pool(locator.pool)?;
    let hash = match u32::try_from(locator.hash) {
        Ok(hash) => hash,
        Err(_) => pool.hash_object(&source.oid, &locator.key, &locator.nspace),
    };
    let pgid = pool.raw_pg_to_pg(PgId::new(locator.pool, hash));
    Some((pgid.into(), hash, map.pg_to_up_acting(pgid).acting_primary))
}
