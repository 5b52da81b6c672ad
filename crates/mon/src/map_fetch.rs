//! The OSD maps for a snapshot: a monitor that was down for long gets the state without them, and fetches those that it
//! lacks, some at a time.
//!
//! ```text
//! leader ─Snapshot─► is kept until its maps are there
//!        ◄─MapsWanted: after 812─
//!        ─Maps: 813 to 876─► are stored; the next ones are requested when they are durable
//! ```
//!
//! There may be tens of thousands of maps. In the snapshot itself, they would make a message that the receiver refuses, and
//! a transaction that does not fit in its memory.
//!
//! The log sees a snapshot that arrives late. Any message may be lost; then the monitor asks again.

use std::time::Duration;

use node::Token;
use quorum::{Body, MemberId, Message};
use types::{Epoch, error_chain};

use crate::core::{Cx, Mon};
use crate::peers::PeerMsg;
use crate::state::{Maps, MapsWanted, State};

/// Maps that have not come after this time are requested again.
const TIMEOUT: Duration = Duration::from_secs(4);

/// A snapshot that waits for its maps.
#[derive(Debug)]
pub struct MapFetch {
    snapshot: Message,
    /// The first and the last map that it needs.
    needed: (Epoch, Epoch),
    asked: Duration,
}

impl Mon {
    /// Passes a message to the log. A snapshot whose maps are not all there has to wait for them.
    pub(crate) fn step_log(&mut self, cx: &mut Cx, message: Message) {
        if let Body::Snapshot { data, .. } = &message.body {
            let is_useful = self.is_useful_snapshot(&message);
            let lacking = State::maps_needed(data).filter(|needed| is_useful && !self.state.has_maps(*needed));
            if let Some(needed) = lacking {
                let from = message.from;
                let before = self.map_fetch.replace(MapFetch { snapshot: message, needed, asked: cx.now.mono });
                if before.is_none_or(|fetch| fetch.snapshot.from != from) {
                    self.request_maps(cx, None);
                }
                return;
            }
            self.map_fetch = None;
        }
        self.log.step(message);
        self.drive(cx);
    }

    fn is_useful_snapshot(&self, message: &Message) -> bool {
        let is_newer = matches!(&message.body, Body::Snapshot { meta, .. } if meta.index > self.log.committed_index());
        is_newer && message.term >= self.log.term()
    }

    /// Whether this monitor's state is too old to follow the leader, and it fetches a newer one.
    pub(crate) fn is_synchronizing(&self) -> bool {
        self.map_fetch.as_ref().is_some_and(|fetch| self.is_useful_snapshot(&fetch.snapshot))
    }

    /// Asks the leader for the next maps, once `after` is durable.
    fn request_maps(&mut self, cx: &mut Cx, after: Option<Token>) {
        let Some(fetch) = &mut self.map_fetch else { return };
        fetch.asked = cx.now.mono;
        let leader = fetch.snapshot.from;
        match self.state.maps_wanted(cx.store, fetch.needed.1) {
            Ok(wanted) => self.send_peer(cx, leader, PeerMsg::MapsWanted(wanted), after),
            Err(e) => self.die(cx, &format!("cannot continue after the last OSD map: {}", error_chain(&e))),
        }
    }

    pub(crate) fn fetch_maps_again(&mut self, cx: &mut Cx) {
        if !self.is_synchronizing() {
            self.map_fetch = None;
        }
        if self.map_fetch.as_ref().is_some_and(|fetch| cx.now.mono.saturating_sub(fetch.asked) >= TIMEOUT) {
            self.request_maps(cx, None);
        }
    }

    /// Sends maps to the monitor that got a snapshot from here. A new leader may not be able to commit anything before that
    /// monitor has them.
    pub(crate) fn on_maps_wanted(&mut self, cx: &mut Cx, from: MemberId, wanted: MapsWanted) {
        if wanted.after >= wanted.until || wanted.until > self.state.osdmap.epoch {
            return;
        }
        match self.state.maps_for(cx.store, wanted) {
            Ok(Some(maps)) => self.send_peer(cx, from, PeerMsg::Maps(maps), None),
            // Its store is from before the monitors were rebuilt.
            Ok(None) => {
                self.send_snapshot(cx, from, true);
                self.drive(cx);
            }
            Err(e) => {
                let why = format!("cannot send OSD maps to another monitor: {}", error_chain(&e));
                cx.log(node::Level::Error, why);
            }
        }
    }

    pub(crate) fn on_maps(&mut self, cx: &mut Cx, maps: Maps) {
        let Some(fetch) = self.map_fetch.take() else { return };
        let mut txn = os::Transaction::new();
        let added = match self.state.add_fetched(maps, &mut txn) {
            Ok(added) => added,
            Err(e) => return self.die(cx, &format!("cannot read the OSD maps from the leader: {}", error_chain(&e))),
        };
        let token = added.then(|| self.submit(cx, txn));
        if self.state.has_maps(fetch.needed) {
            return self.step_log(cx, fetch.snapshot);
        }
        self.map_fetch = Some(fetch);
        // Maps that have come twice must not be answered by two requests.
        if token.is_some() {
            self.request_maps(cx, token);
        }
    }
}
