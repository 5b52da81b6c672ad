//! Keeps an OSD that lacks thousands of maps from taking them faster than its disk stores them.
//!
//! A monitor sends them without waiting. Each small incremental becomes a full map, which stays in memory until it has committed.

use std::collections::VecDeque;

use messages::MOSDMap;
use node::Token;
use types::options::Config;

use crate::Osd;
use crate::context::Cx;

/// With so many bytes of maps uncommitted, further ones wait.
const UNCOMMITTED_MAX: usize = 16 << 20;
/// The same while the store waits for space.
const UNCOMMITTED_MAX_IF_FULL: usize = 256 << 20;

#[derive(Debug, Default)]
pub(crate) struct MapBacklog {
    /// Messages of the current session with a monitor.
    waiting: VecDeque<MOSDMap>,
    /// Transactions with maps, and their sizes.
    uncommitted: VecDeque<(Token, usize)>,
    uncommitted_bytes: usize,
    /// Two messages of the largest size, if that is less than [`UNCOMMITTED_MAX`].
    lower_max: Option<usize>,
    /// The store commits nothing until somebody frees space. Reads go on meanwhile, and need the maps.
    pub waits_for_space: bool,
}

impl MapBacklog {
    pub fn configure(&mut self, cfg: &Config) {
        let two_messages = (cfg.u64("osd_map_message_max_bytes") as usize).saturating_mul(2);
        self.lower_max = Some(two_messages).filter(|max| (1..UNCOMMITTED_MAX).contains(max));
    }

    pub fn submitted(&mut self, token: Token, bytes: usize) {
        self.uncommitted.push_back((token, bytes));
        self.uncommitted_bytes += bytes;
    }

    pub fn committed(&mut self, up_to: Token) {
        while let Some((_, bytes)) = self.uncommitted.pop_front_if(|(token, _)| *token <= up_to) {
            self.uncommitted_bytes -= bytes;
        }
    }

    /// The session has ended. The next one begins with the maps after ours.
    pub fn forget_waiting(&mut self) {
        self.waiting.clear();
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn is_runnable(&self) -> bool {
        let max =
            if self.waits_for_space { UNCOMMITTED_MAX_IF_FULL } else { self.lower_max.unwrap_or(UNCOMMITTED_MAX) };
        self.has_waiting() && self.uncommitted_bytes < max
    }
}

impl Osd {
    pub(crate) fn maps_from_monitor(&mut self, cx: &mut Cx, m: MOSDMap) {
        self.map_backlog.waiting.push_back(m);
        self.take_waiting_maps(cx);
    }

    /// Handles the next message, if the disk has kept up.
    pub(crate) fn take_waiting_maps(&mut self, cx: &mut Cx) {
        if self.map_backlog.is_runnable()
            && let Some(m) = self.map_backlog.waiting.pop_front()
        {
            self.new_maps(cx, &m, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use messages::MOSDPGRemove;
    use node::{ConnId, Input, Node, Output};
    use os::{Coll, MemStore, ObjectRead};
    use osdmap::Incremental;
    use pg::EarlyHistory;
    use types::{EntityName, PgId, SpgId, UTime, Uuid, features};

    use super::*;
    use crate::testing::{at, led_by, osd, peer, with_pool};

    /// An OSD that was sent large maps up to epoch 60, none of which has committed.
    fn behind() -> (Osd, MemStore, Vec<Output>) {
        let ((mut osd, store), mut out) = (osd(), Vec::new());
        osd.plan_tick(at(1));
        for epoch in 2..=60 {
            let mut inc = Incremental::new(Uuid::default(), epoch);
            inc.new_max_osd = Some(4000);
            let incremental_maps = [(epoch, denc::to_bytes(&inc, features::ALL))].into();
            let m = MOSDMap { incremental_maps, newest_map: 60, ..MOSDMap::default() };
            osd.maps_from_monitor(&mut Cx { now: at(1), store: &store, out: &mut out }, m);
        }
        (osd, store, out)
    }

    #[test]
    fn maps_that_wait_are_not_requested_again() {
        let (mut osd, store, _) = behind();
        let cx = &mut Cx { now: at(1), store: &store, out: &mut Vec::new() };
        osd.mon.set_mons(vec![monclient::MonAddr { rank: 0, addrs: Default::default() }]);
        osd.mon.start(cx.now, cx.out);
        assert!(osd.mon.connected(ConnId(1), &peer(EntityName::mon(0), ""), cx.out));
        cx.out.clear();
        osd.request_epoch(cx, 61);
        assert!(cx.out.is_empty(), "{:?}", cx.out);
    }

    #[test]
    fn maps_do_not_wait_for_a_store_that_waits_for_space() {
        let (mut osd, store, mut out) = behind();
        osd.map_backlog.waits_for_space = true;
        while osd.runnable() {
            osd.handle(at(1), &store, Input::Continue, &mut out);
        }
        assert_eq!(osd.epoch(), 60);
        osd.map_backlog.submitted(Token(u64::MAX), UNCOMMITTED_MAX_IF_FULL);
        osd.map_backlog.waiting.push_back(MOSDMap::default());
        assert!(!osd.runnable(), "but memory is limited, too");
    }

    /// Makes a call, and applies its transactions afterwards, as a driver does.
    fn step(osd: &mut Osd, store: &mut MemStore, secs: u64, call: impl FnOnce(&mut Osd, &mut Cx)) {
        let mut out = Vec::new();
        call(osd, &mut Cx { now: at(secs), store, out: &mut out });
        for output in out {
            if let Output::Submit { txn, .. } = output {
                store.apply(&txn).unwrap();
            }
        }
    }

    #[test]
    fn a_pg_that_splits_while_it_is_being_deleted_leaves_no_collection_behind() {
        let ((mut osd, mut store), [id, child]) = (osd(), [0, 1].map(|seed| SpgId::from(PgId::new(1, seed))));
        let message = |inc: Incremental| MOSDMap {
            incremental_maps: [(inc.epoch, denc::to_bytes(&inc, features::ALL))].into(),
            newest_map: inc.epoch,
            ..MOSDMap::default()
        };
        let input = |input: Input| move |osd: &mut Osd, cx: &mut Cx| osd.handle(cx.now, cx.store, input, cx.out);
        step(&mut osd, &mut store, 1, |osd, cx| osd.new_maps(cx, &message(with_pool()), true));
        step(&mut osd, &mut store, 1, |osd, cx| osd.new_maps(cx, &message(led_by(3, 0)), true));
        step(&mut osd, &mut store, 1, |osd, cx| osd.create_pg(cx, id, EarlyHistory::new(id, 3, UTime::default())));
        step(&mut osd, &mut store, 1, |osd, cx| osd.new_maps(cx, &message(led_by(4, 1)), true));
        osd.plan_tick(at(1000));
        osd.pg_cfg.delete_sleep = std::time::Duration::from_secs(30);
        let remove = MOSDPGRemove { epoch: 4, pg_list: vec![id] };
        step(&mut osd, &mut store, 1, |osd, cx| osd.with_pg(cx, id, |pg, env| pg.peer_message(env, 1, remove.into())));
        // The parent pauses after its first batch, so the child is next.
        step(&mut osd, &mut store, 1, input(Input::Continue));
        assert!(store.collection_exists(Coll::Pg(id)) && !store.collection_exists(Coll::Temp(id)));

        let mut split = Incremental::new(Uuid::default(), 5);
        split.new_pools = with_pool().new_pools;
        split.new_pools.values_mut().for_each(|pool| (pool.pg_num, pool.pgp_num) = (2, 2));
        osd.map_backlog.waiting.push_back(message(split));
        for secs in (1..600).step_by(30) {
            step(&mut osd, &mut store, secs, input(Input::Continue));
            for id in [id, child] {
                step(&mut osd, &mut store, secs, |osd, cx| osd.with_pg(cx, id, |pg, env| pg.wake(env)));
            }
        }
        let colls = [id, child].into_iter().flat_map(|id| [Coll::Pg(id), Coll::Temp(id)]);
        assert_eq!(colls.filter(|coll| store.collection_exists(*coll)).collect::<Vec<_>>(), []);
        assert_eq!(osd.epoch(), 5);
    }

    #[test]
    fn maps_are_taken_no_faster_than_they_commit() {
        let (mut osd, store, mut out) = behind();
        while osd.epoch() < 60 {
            let submitted = out.drain(..).filter_map(|o| match o {
                Output::Submit { token, txn } => Some((token, txn.data_len())),
                _ => None,
            });
            let (tokens, sizes): (Vec<_>, Vec<_>) = submitted.unzip();
            assert!((UNCOMMITTED_MAX..UNCOMMITTED_MAX + (1 << 20)).contains(&sizes.iter().sum()), "{sizes:?}");
            assert!(!osd.runnable());
            osd.handle(at(1), &store, Input::Committed(*tokens.last().unwrap()), &mut out);
            while osd.runnable() {
                osd.handle(at(1), &store, Input::Continue, &mut out);
            }
        }
    }
}
