//! Commands for daemons. If a connection fails, they are sent again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use messages::{MCommand, MMgrCommand, Message};
use node::{ConnId, Dest, Endpoint, Now, Output, Peer};
use osdmap::OsdMap;
use types::{EntityAddrVec, EntityName, MgrMap, MonMap, Uuid, errno};

use crate::request::{CommandReply, RequestId, TellTarget};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Daemon(TellTarget),
    /// A command for the cluster, which the active manager answers.
    Cluster,
}

#[derive(Debug, Clone)]
struct Tell {
    request: RequestId,
    kind: Kind,
    cmd: String,
    data: Bytes,
    /// The daemon's addresses, once the command is sent.
    sent: Option<EntityAddrVec>,
    /// Waits for `retry_at`, because the connection failed.
    is_delayed: bool,
}

const RETRY: Duration = Duration::from_millis(250);

/// The maps with the addresses of all daemons.
pub(crate) struct Maps<'a> {
    pub osd: &'a OsdMap,
    pub mgr: Option<&'a MgrMap>,
    pub mon: Option<&'a MonMap>,
}

#[derive(Debug, Default)]
pub(crate) struct Tells {
    waiting: BTreeMap<u64, Tell>,
    conns: BTreeMap<ConnId, EntityAddrVec>,
    retry_at: Option<Duration>,
}

impl Tells {
    pub fn add(&mut self, tid: u64, request: RequestId, kind: Kind, cmd: String, data: Bytes) {
        self.waiting.insert(tid, Tell { request, kind, cmd, data, sent: None, is_delayed: false });
    }

    pub fn cancel(&mut self, request: RequestId) {
        self.waiting.retain(|_, t| t.request != request);
    }

    /// Sends commands whose daemon has an address, and returns those that fail because there is no such daemon.
    #[must_use]
    pub fn send(&mut self, maps: &Maps<'_>, fsid: Uuid, out: &mut Vec<Output>) -> Vec<(RequestId, i32)> {
        let mut failed = Vec::new();
        self.waiting.retain(|tid, tell| {
            if tell.sent.is_some() || tell.is_delayed {
                return true;
            }
            match find_daemon(&tell.kind, maps) {
                Ok(Some((name, addrs))) => {
                    let to = Dest::Peer { via: Endpoint::Public, name, addrs: addrs.clone() };
                    tell.sent = Some(addrs);
                    out.push(Output::Send { to, msg: tell.message(fsid).with_tid(*tid), after: None });
                    true
                }
                Ok(None) => true,
                Err(errno) => {
                    failed.push((tell.request, errno));
                    false
                }
            }
        });
        failed
    }

    /// Sends commands again whose daemon has other addresses in a new map.
    pub fn maps_changed(&mut self, maps: &Maps<'_>) {
        for tell in self.waiting.values_mut().filter(|t| t.sent.is_some()) {
            let now = find_daemon(&tell.kind, maps).ok().flatten().map(|(_, addrs)| addrs);
            if now != tell.sent {
                tell.sent = None;
            }
        }
    }

    pub fn connected(&mut self, conn: ConnId, peer: &Peer) {
        self.conns.insert(conn, peer.addrs.clone());
    }

    pub fn reset(&mut self, now: Now, conn: ConnId) {
        if let Some(addrs) = self.conns.remove(&conn) {
            self.failed(now, &addrs);
        }
    }

    /// Sends commands again whose connection is closed by one of `outputs`. Operations and the session with the monitors
    /// use the same connections, and no reset follows when they close one.
    pub fn closed(&mut self, now: Now, outputs: &[Output]) {
        for output in outputs {
            match output {
                Output::Close { conn } => self.reset(now, *conn),
                Output::ClosePeer { addrs, .. } => {
                    self.conns.retain(|_, peer| *peer != *addrs);
                    self.failed(now, addrs);
                }
                _ => {}
            }
        }
    }

    /// A connection failed.
    pub fn failed(&mut self, now: Now, addrs: &EntityAddrVec) {
        for tell in self.waiting.values_mut().filter(|t| t.sent.as_ref() == Some(addrs)) {
            tell.sent = None;
            tell.is_delayed = true;
            self.retry_at = Some(now.mono + RETRY);
        }
    }

    pub fn done(&mut self, tid: u64, r: i32, rs: String, data: Bytes) -> Option<(RequestId, CommandReply)> {
        let tell = self.waiting.remove(&tid)?;
        Some((tell.request, CommandReply { r, rs, data }))
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.retry_at
    }

    /// Call [`Self::send`] afterwards.
    pub fn wake(&mut self, now: Now) {
        if self.retry_at.is_some_and(|at| at <= now.mono) {
            self.retry_at = None;
            self.waiting.values_mut().for_each(|tell| tell.is_delayed = false);
        }
    }
}

impl Tell {
    fn message(&self, fsid: Uuid) -> Message {
        let (cmd, data) = (vec![self.cmd.clone()], self.data.clone());
        match self.kind {
            Kind::Daemon(_) => MCommand { fsid, cmd, data }.into(),
            Kind::Cluster => MMgrCommand { fsid, cmd, data }.into(),
        }
    }
}

/// The daemon for a command; `None` if the maps do not show it yet.
fn find_daemon(kind: &Kind, maps: &Maps<'_>) -> Result<Option<(EntityName, EntityAddrVec)>, i32> {
    match kind {
        Kind::Daemon(TellTarget::Osd(_)) if maps.osd.epoch == 0 => Ok(None),
        Kind::Daemon(TellTarget::Osd(id)) if !maps.osd.exists(*id) => Err(errno::ENOENT),
        Kind::Daemon(TellTarget::Osd(id)) if !maps.osd.is_up(*id) => Err(errno::ENXIO),
        Kind::Daemon(TellTarget::Osd(id)) => Ok(Some((EntityName::osd(*id), maps.osd.addrs(*id)))),
        Kind::Daemon(TellTarget::Mgr) | Kind::Cluster => Ok(maps
            .mgr
            .filter(|m| m.available && !m.active_addrs.is_empty())
            .map(|m| (EntityName::mgr(m.active_gid as i64), m.active_addrs.clone()))),
        Kind::Daemon(TellTarget::Mon(who)) => {
            let Some(map) = maps.mon else { return Ok(None) };
            let found = map.by_rank().find(|(rank, m)| m.name == *who || rank.to_string() == *who);
            let (rank, mon) = found.ok_or(errno::ENOENT)?;
            Ok(Some((EntityName::mon(rank as i64), mon.public_addrs.clone())))
        }
    }
}
