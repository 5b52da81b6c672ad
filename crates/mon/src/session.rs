//! Sessions of clients and daemons, with their subscriptions.

use std::collections::BTreeMap;
use std::time::Duration;

use auth::caps::MonCaps;
use auth::{Entity, EntityType};
use messages::{MMonSubscribe, SubscribeItem};
use node::{ConnId, Peer};
use sorted::SortedMap;
use types::Epoch;

#[derive(Debug, Clone)]
pub struct Session {
    pub peer: Peer,
    /// Whose key it is.
    pub entity: Entity,
    pub caps: MonCaps,
    /// The key was deleted, or has other capabilities now: the session is closed as soon as its last answers are out.
    pub is_revoked: bool,
    pub host: String,
    pub subs: SortedMap<String, SubscribeItem>,
    /// The newest OSD map that was sent.
    pub osd_epoch: Epoch,
    /// When it last got an OSD map that it had subscribed to.
    pub osd_map_fetched_at: Option<Duration>,
    /// The settings that were sent last.
    pub config: Option<SortedMap<String, String>>,
}

#[derive(Debug, Default)]
pub struct Sessions {
    open: BTreeMap<ConnId, Session>,
    /// How many were opened, and how many closed, since the start.
    counts: (u64, u64),
}

impl Sessions {
    pub fn open(&mut self, conn: ConnId, peer: Peer) {
        let entity = peer.entity.parse().unwrap_or_else(|_| Entity::new(EntityType::Client, peer.entity.clone()));
        let session = Session {
            entity,
            caps: MonCaps::parse(&peer.caps).unwrap_or_default(),
            peer,
            is_revoked: false,
            host: String::new(),
            subs: SortedMap::new(),
            osd_epoch: 0,
            osd_map_fetched_at: None,
            config: None,
        };
        self.open.insert(conn, session);
        self.counts.0 += 1;
    }

    pub fn close(&mut self, conn: ConnId) {
        self.counts.1 += u64::from(self.open.remove(&conn).is_some());
    }

    /// How many sessions were opened, and how many closed.
    pub fn counts(&self) -> (u64, u64) {
        self.counts
    }

    pub fn get(&self, conn: ConnId) -> Option<&Session> {
        self.open.get(&conn)
    }

    pub fn get_mut(&mut self, conn: ConnId) -> Option<&mut Session> {
        self.open.get_mut(&conn)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ConnId, &Session)> {
        self.open.iter().map(|(conn, s)| (*conn, s))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut Session)> {
        self.open.iter_mut().map(|(conn, s)| (*conn, s))
    }

    pub fn conns(&self) -> Vec<ConnId> {
        self.open.keys().copied().collect()
    }

    /// The sessions that have subscribed to `what`.
    pub fn subscribed(&self, what: &str) -> Vec<ConnId> {
        self.open.iter().filter(|(_, s)| s.subs.contains_key(what)).map(|(c, _)| *c).collect()
    }
}

impl Session {
    /// Adds subscriptions. Returns their names: each is answered at once. Those that its key does not allow are ignored.
    pub fn subscribe(&mut self, mut m: MMonSubscribe) -> Vec<String> {
        m.what.retain(|what, _| self.may_subscribe(what));
        if !m.hostname.is_empty() {
            self.host = m.hostname;
        }
        // Clients that want another level of the log do not end the subscription to the previous one.
        if m.what.keys().any(|what| what.starts_with("log-")) {
            self.subs.retain(|what, _| !what.starts_with("log-") || m.what.contains_key(what));
        }
        let names = m.what.keys().cloned().collect();
        self.subs.extend(m.what);
        names
    }

    /// The subscription to `what`, if it includes version `newest`.
    pub fn wants(&self, what: &str, newest: u64) -> Option<SubscribeItem> {
        self.subs.get(what).copied().filter(|item| item.start <= newest)
    }

    /// Notes that `what` was sent up to `newest`.
    pub fn sent(&mut self, what: &str, newest: u64) {
        let Some(item) = self.subs.get_mut(what) else { return };
        if item.is_onetime() {
            self.subs.remove(what);
        } else {
            item.start = newest + 1;
        }
    }
}
