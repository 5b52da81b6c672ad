//! A replica's part of a scrub: it gives the primary a slot if one is free, and scans ranges of objects.

use std::cmp::Ordering;

use messages::{MOSDRepScrub, MOSDRepScrubMap, MOSDScrubReserve, Message};
use node::Token;
use types::{Epoch, OsdId, PgShard, features};

use super::scan::{ReadResult, Scan};
use crate::copy::PgCopy;
use crate::env::Env;
use crate::replica::Replica;

#[derive(Debug, Default)]
pub(crate) struct ReplicaScrub {
    /// Whether a slot of this OSD is reserved for the primary's scrub.
    has_slot: bool,
    request: Option<Box<ScanRequest>>,
}

/// A scan that the primary requested.
#[derive(Debug)]
struct ScanRequest {
    scan: Scan,
    tid: u64,
    map_epoch: Epoch,
}

impl ReplicaScrub {
    pub fn is_runnable(&self) -> bool {
        self.request.as_ref().is_some_and(|r| r.scan.is_runnable() || r.scan.is_done())
    }

    /// Handles a completed read. False if it was not one of a scan.
    pub fn read_done(&mut self, env: &mut Env, token: Token, result: &ReadResult) -> bool {
        self.request.as_mut().is_some_and(|r| r.scan.read_done(env, token, result))
    }

    /// Continues the scan, and sends the result when it is finished. Returns whether there is more to do now.
    pub fn step(&mut self, pg: &PgCopy, env: &mut Env) -> bool {
        if let Some(r) = &mut self.request {
            r.scan.step(env);
        }
        if let Some(request) = self.request.take_if(|r| r.scan.is_done()) {
            let ScanRequest { scan, tid, map_epoch } = *request;
            let reply = MOSDRepScrubMap {
                pgid: pg.id,
                map_epoch,
                from: PgShard::from(pg.whoami),
                preempted: false,
                // If the scan failed, an empty map, which does not decode, ends the scrub.
                scrub_map: scan.into_map().map(|map| denc::to_bytes(&map, features::ALL)).unwrap_or_default(),
            };
            env.send_osd(pg.ua.acting_primary, Message::new(reply).with_tid(tid));
        }
        self.is_runnable()
    }
}

impl Replica {
    pub(crate) fn on_scrub_reserve(&mut self, pg: &PgCopy, env: &mut Env, from: OsdId, m: &MOSDScrubReserve) {
        if pg.is_stale(from, m.map_epoch) || from != pg.ua.acting_primary || !self.is_active() {
            return;
        }
        match m.kind {
            MOSDScrubReserve::REQUEST => {
                self.scrub.has_slot = env.scrubs.take_remote(pg.id);
                let kind = match self.scrub.has_slot {
                    true => MOSDScrubReserve::GRANT,
                    false => MOSDScrubReserve::REJECT,
                };
                send_reserve(pg, env, from, kind);
            }
            MOSDScrubReserve::RELEASE if std::mem::take(&mut self.scrub.has_slot) => env.scrubs.release_remote(pg.id),
            _ => (),
        }
    }

    /// The primary requests the scrub map of a range. Messages arrive in order, so we have all its earlier writes.
    pub(crate) fn on_rep_scrub(&mut self, pg: &PgCopy, from: OsdId, tid: u64, m: &MOSDRepScrub) {
        if pg.is_stale(from, m.map_epoch) || !self.is_active() || from != pg.ua.acting_primary {
            return;
        }
        let is_valid = m.start.cmp(&m.end) == Ordering::Less;
        if !is_valid || m.scrub_to > pg.info.last_update {
            return;
        }
        let scan = Scan::new(pg, &m.start, &m.end, m.deep);
        self.scrub.request = Some(Box::new(ScanRequest { scan, tid, map_epoch: m.map_epoch }));
    }
}

pub(super) fn send_reserve(pg: &PgCopy, env: &mut Env, to: OsdId, kind: i32) {
    let from = PgShard::from(pg.whoami);
    env.send_osd(to, MOSDScrubReserve { pgid: pg.id, map_epoch: pg.map.epoch, kind, from });
}
