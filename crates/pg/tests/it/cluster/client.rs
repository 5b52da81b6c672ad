//! Clients: they send ops, take the replies, and make snapshots.

use std::sync::Arc;

use bytes::Bytes;
use messages::{BackoffOp, Body, MOSDBackoff, MOSDOp, Message};
use node::{ConnId, Peer};
use pg::Session;
use types::{
    AddrType, EntityAddr, EntityName, HObject, ObjectLocator, OpArgs, OsdId, OsdOp, SNAP_HEAD, UTime, features, op,
    osd_flag,
};

use super::{Cluster, POOL, addr, recoded};

/// Marks the requests of OSDs that copy an object.
pub(super) const COPY_TID: u64 = 1 << 40;

impl Cluster {
    /// Sends an op to an OSD and returns the tid.
    pub fn send_op(&mut self, to: OsdId, name: &str, ops: Vec<OsdOp>) -> u64 {
        self.last_tid += 1;
        let tid = self.last_tid;
        let write = ops.iter().any(|o| types::osd_op::is_write(o.op));
        let hobj = HObject {
            oid: name.into(),
            pool: POOL,
            snap: self.read_at,
            hash: hash(name),
            nspace: self.namespace.as_str().into(),
            key: self.locator.as_str().into(),
            ..HObject::default()
        };
        let op = MOSDOp {
            snap_seq: self.snaps.first().copied().unwrap_or(0),
            snaps: self.snaps.clone(),
            pgid: self.pgid,
            hobj,
            map_epoch: self.map().epoch,
            flags: self.op_flags
                | osd_flag::ONDISK
                | osd_flag::ACK
                | if write { osd_flag::WRITE } else { osd_flag::READ },
            ops,
            retry_attempt: 0,
            mtime: UTime { sec: 1_700_000_000, nsec: 0 },
            ..MOSDOp::default()
        };
        self.sent.insert(tid, op);
        self.resend(to, tid);
        tid
    }

    /// Sends a read that any member may serve, from a client that has the same map as the OSD.
    pub fn read_near(&mut self, osd: OsdId, name: &str) -> u64 {
        let (flags, known) = (self.op_flags, self.known_map);
        self.op_flags |= osd_flag::LOCALIZE_READS;
        self.known_map = known.or(self.pg(osd).map(|pg| pg.map().epoch));
        let tid = self.send_op(osd, name, get());
        (self.op_flags, self.known_map) = (flags, known);
        tid
    }

    /// The client closes its connections and makes new ones with these capabilities.
    pub fn connect_with(&mut self, caps: &str) {
        self.hang_up();
        self.client = Arc::new(session(caps));
    }

    /// From now on, ops come from a client with another address.
    pub fn change_client(&mut self) {
        self.hang_up();
        let peer = Peer { addrs: addr(101, 9), ..self.client.peer.clone() };
        self.client = Arc::new(Session::new(peer));
    }

    /// From now on, ops come from an OSD, as for a copy.
    pub fn connect_as_osd(&mut self) {
        self.client = Arc::new(Session::new(Peer { name: EntityName::osd(9), ..self.client.peer.clone() }));
    }

    pub fn blocklist_client(&mut self) {
        // With maps of the earliest releases, as here, entries are for the first protocol.
        let client = EntityAddr { kind: AddrType::Legacy, ..self.client.peer.addrs.0[0] };
        self.next_map(|inc, _| {
            inc.new_blocklist.insert(client, UTime { sec: u32::MAX, nsec: 0 });
        });
    }

    /// Closes the client's connections.
    pub fn hang_up(&mut self) {
        self.unconfirmed.clear();
        for osd in self.hosts.keys().copied().collect::<Vec<_>>() {
            if self.hosts[&osd].running {
                self.with_pg(osd, |pg, env| pg.conn_reset(env, ConnId(1)));
            }
        }
    }

    /// Confirms the backoffs that were received, as all clients do at once.
    pub fn confirm_backoffs(&mut self) {
        for (osd, m) in std::mem::take(&mut self.unconfirmed) {
            let (client, ack) = (self.client.clone(), MOSDBackoff { op: BackoffOp::AckBlock, ..m });
            if self.hosts[&osd].running {
                self.with_pg(osd, |pg, env| pg.client_message(env, ConnId(1), &client, ack.into()));
            }
        }
    }

    /// Sends an op again, with the newest map.
    pub fn resend(&mut self, to: OsdId, tid: u64) {
        if !self.client_is_late {
            self.confirm_backoffs();
        }
        self.trace(|| format!("client -> osd.{to} op {tid}"));
        let mut op = self.sent[&tid].clone();
        self.sent.get_mut(&tid).expect("it was sent").retry_attempt += 1;
        op.map_epoch = self.known_map.unwrap_or(self.map().epoch);
        let (client, msg) = (self.client.clone(), recoded(Message::new(op).with_tid(tid)));
        if self.hosts.get(&to).is_some_and(|h| h.running) {
            self.with_pg(to, |pg, env| pg.client_message(env, ConnId(1), &client, msg));
        }
    }

    /// Takes the reply to an op and summarises it: result, version and data.
    pub fn take_reply(&mut self, tid: u64) -> Option<String> {
        let at = self.replies.iter().position(|m| m.tid == tid && matches!(m.body, Body::MOSDOpReply(_)))?;
        let Body::MOSDOpReply(r) = self.replies.remove(at).body else { return None };
        let data: Vec<u8> = r.ops.iter().flat_map(|o| o.outdata.to_bytes()).collect();
        let text = String::from_utf8_lossy(&data).into_owned();
        Some(match (r.result, r.replay_version.is_zero()) {
            (0, true) => format!("\"{text}\""),
            (0, false) => format!("ok {}", r.replay_version),
            (e, _) => format!("error {e}"),
        })
    }

    /// The names in a listing of the PG, sorted.
    pub fn names(&mut self) -> String {
        let args = OpArgs::Pgls { count: 100, start_epoch: 0 };
        let tid = self.send_op(self.leader(), "", vec![OsdOp::new(op::PGLS, args, denc::to_bytes(&HObject::min(), 0))]);
        self.settle();
        let reply = self.replies.iter().rposition(|m| m.tid == tid).map(|at| self.replies.remove(at).body);
        let Some(Body::MOSDOpReply(r)) = reply else { return "no answer".into() };
        let (_, mut entries): ((u8, HObject), Vec<(String, String)>) =
            denc::from_bytes(r.ops[0].outdata.to_bytes()).expect("a page");
        entries.sort();
        entries.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ")
    }

    /// The ops whose last attempts were answered, in the order of the replies. Clients ignore those to earlier attempts.
    pub fn answered(&self) -> Vec<u64> {
        let counts = |m: &&Message| match &m.body {
            Body::MOSDOpReply(r) => r.retry_attempt + 1 == self.sent[&m.tid].retry_attempt,
            _ => false,
        };
        self.replies.iter().filter(counts).map(|m| m.tid).collect()
    }

    /// Takes the backoffs that clients received.
    pub fn take_backoffs(&mut self) -> String {
        let received = std::mem::take(&mut self.replies);
        let name = |m: &Message| match &m.body {
            Body::MOSDBackoff(b) => Some(format!("{:?} {}", b.op, b.begin.oid)),
            _ => None,
        };
        received.iter().filter_map(name).collect::<Vec<_>>().join(", ")
    }

    /// An OSD fetches what a `COPY_FROM` needs, which is in the same PG.
    pub(super) fn copy(&mut self) -> bool {
        if self.sources_are_down {
            return false;
        }
        let (new, answers) = (std::mem::take(&mut self.copies), std::mem::take(&mut self.copied));
        let any = !new.is_empty() || !answers.is_empty();
        for (osd, token, fetch) in new {
            self.last_tid += 1;
            let tid = self.last_tid | COPY_TID;
            let source = hash(&fetch.source().oid.to_string());
            let msg = Message::new(fetch.request(self.pgid, source, self.map().epoch)).with_tid(tid);
            self.asked.insert(tid, (osd, token, fetch));
            let peer = Peer { name: EntityName::osd(osd), ..self.client.peer.clone() };
            self.with_pg(osd, |pg, env| pg.client_message(env, ConnId(2), &Arc::new(Session::new(peer)), msg));
        }
        for answer in answers {
            let (Body::MOSDOpReply(reply), Some(copy)) = (answer.body, self.asked.remove(&answer.tid)) else {
                continue;
            };
            let (osd, token, mut fetch) = copy;
            match fetch.on_reply(&reply) {
                Some(copied) => self.with_pg(osd, |pg, env| pg.fetched(env, token, copied)),
                None => self.copies.push((osd, token, fetch)),
            }
        }
        any
    }

    // --- snapshots

    /// Creates a snapshot, which clients include in later writes.
    pub fn make_snap(&mut self) -> u64 {
        let mut snap = 0;
        self.next_map(|inc, map| snap = inc.pool_mut(map, POOL).expect("the pool").add_unmanaged_snap());
        self.snaps.insert(0, snap);
        snap
    }

    pub fn remove_snap(&mut self, snap: u64) {
        self.snaps.retain(|s| *s != snap);
        self.next_map(|inc, map| {
            inc.pool_mut(map, POOL).expect("the pool").remove_unmanaged_snap();
            inc.new_removed_snaps.entry(POOL).or_default().insert_one(snap);
        });
    }

    /// Publishes the snapshots that the primary has trimmed in a map.
    pub fn prune_snaps(&mut self) {
        let primary = self.primary();
        let purged = self.hosts[&primary].pg.as_ref().expect("a PG").info().purged_snaps.clone();
        self.next_map(|inc, _| {
            inc.new_purged_snaps.insert(POOL, purged);
        });
    }
}

pub fn session(caps: &str) -> Session {
    Session::new(Peer {
        name: EntityName::client(4100),
        addrs: addr(100, 9),
        features: features::ALL,
        global_id: 4100,
        entity: "client.admin".into(),
        caps: caps.to_owned(),
    })
}

/// Any hash will do, because there is only one PG.
fn hash(name: &str) -> u32 {
    name.bytes().fold(17, |h, b| h.wrapping_mul(31).wrapping_add(b.into()))
}

pub fn put(text: &str) -> Vec<OsdOp> {
    let data = Bytes::from(text.to_owned());
    vec![OsdOp::extent(op::WRITEFULL, 0, data.len() as u64, data)]
}

/// Reads the object and removes it.
pub fn take() -> Vec<OsdOp> {
    [get(), remove()].concat()
}

/// Replaces the object's data if it begins with `old`.
pub fn swap(old: &str, new: &str) -> Vec<OsdOp> {
    let compare = OsdOp::extent(op::CMPEXT, 0, old.len() as u64, Bytes::from(old.to_owned()));
    [vec![compare], put(new)].concat()
}

pub fn append(text: &str) -> Vec<OsdOp> {
    let data = Bytes::from(text.to_owned());
    vec![OsdOp::extent(op::APPEND, 0, data.len() as u64, data)]
}

pub fn set_xattr(value: &str) -> Vec<OsdOp> {
    let args = OpArgs::Xattr { name_len: 1, value_len: value.len() as u32, cmp_op: 0, cmp_mode: 0 };
    vec![OsdOp::new(op::SETXATTR, args, Bytes::from(format!("x{value}")))]
}

pub fn set_keys(count: usize) -> Vec<OsdOp> {
    let pairs: Vec<(String, String)> = (0..count).map(|n| (format!("{n:08}"), n.to_string())).collect();
    vec![OsdOp { op: op::OMAPSETVALS, indata: denc::to_bytes(&pairs, 0), ..OsdOp::default() }]
}

pub fn get() -> Vec<OsdOp> {
    vec![OsdOp::extent(op::READ, 0, 0, Bytes::new())]
}

/// Replaces the object by another one.
pub fn copy_from(source: &str) -> Vec<OsdOp> {
    let args = OpArgs::CopyFrom { snapid: SNAP_HEAD, src_version: 0, flags: 0, src_fadvise_flags: 0 };
    let source = denc::to_bytes(&(denc::ByteStr::from(source), ObjectLocator::pool(POOL)), 0);
    vec![OsdOp::new(op::COPY_FROM, args, source)]
}

pub fn roll_back(snapid: u64) -> Vec<OsdOp> {
    vec![OsdOp::new(op::ROLLBACK, types::OpArgs::Snap { snapid }, Bytes::new())]
}

pub fn write_at(off: u64, text: &str) -> Vec<OsdOp> {
    let data = Bytes::from(text.to_owned());
    vec![OsdOp::extent(op::WRITE, off, data.len() as u64, data)]
}

/// `what` of `watch_op`.
pub fn watch(what: u8) -> Vec<OsdOp> {
    let args = types::OpArgs::Watch { cookie: 1, ver: 0, op: what, generation: 0, timeout: 0 };
    vec![OsdOp::new(op::WATCH, args, Bytes::new())]
}

/// The first object of the PG.
pub fn list() -> Vec<OsdOp> {
    let start = denc::to_bytes(&HObject::min(), 0);
    vec![OsdOp::new(op::PGNLS, OpArgs::Pgls { count: 1, start_epoch: 0 }, start)]
}

/// Lists the objects whose attribute `k` is `v`.
pub fn filtered_list() -> Vec<OsdOp> {
    let mut e = denc::Encoder::new(0);
    ["pg", "filter", "plain", "_k", "v"].into_iter().for_each(|part| e.put(&part.to_owned()));
    e.put(&HObject::min());
    vec![OsdOp::new(op::PGNLS_FILTER, OpArgs::Pgls { count: 10, start_epoch: 0 }, e.finish())]
}

pub fn remove() -> Vec<OsdOp> {
    vec![OsdOp { op: op::DELETE, ..OsdOp::default() }]
}
