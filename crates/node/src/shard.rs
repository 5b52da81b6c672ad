//! The part of a node that answers clients on another thread.
//!
//! Rules for both drivers:
//! - A shard may be called at any time, also while its node handles an input or its outputs are performed.
//! - `now` is from the node's clock, and was read after the request had arrived.
//! - A request is not offered to a shard while an earlier one of its session for the same object may be on its way to the node.
//! - One that waits for data goes to the node before any later write to that object does.

use std::fmt::Debug;

use bytes::Bytes;
use messages::Message;
use os::{Coll, ObjectRead};
use types::{EVersion, GHObject};

use crate::{ConnId, Now, Peer};

/// Answers the requests that change nothing, and wait for nothing but their data. Like a node, it performs no I/O.
pub trait Shard: Debug + Send {
    /// Requests of this session will be offered from now on.
    fn connected(&mut self, conn: ConnId, peer: Peer);

    /// The session has ended.
    fn reset(&mut self, conn: ConnId);

    /// `data`: what an earlier call for this request has asked for. The result is not [`Served::NeedsData`] again then.
    fn serve(
        &mut self,
        now: Now,
        store: &dyn ObjectRead,
        conn: ConnId,
        request: Message,
        data: Option<(Box<Wanted>, Bytes)>,
    ) -> Served;
}

/// What has become of a request.
#[derive(Debug)]
pub enum Served {
    /// The reply. The node does not get the request.
    Reply(Message),
    /// The request itself, for the node.
    Declined(Message),
    /// The request itself: to be offered again with this data, or else to be given to the node.
    NeedsData(Message, Box<Wanted>),
}

/// Data that is not in memory. It is read as for [`Output::Read`](crate::Output::Read).
#[derive(Debug, Clone)]
pub struct Wanted {
    pub coll: Coll,
    pub oid: GHObject,
    pub off: u64,
    pub len: u64,
    /// When the shard has asked for it, and what its PG had done by then.
    pub since: Now,
    pub mark: ReadMark,
}

/// Lets a PG tell later whether an object has changed during a read.
#[derive(Debug, Clone, Copy)]
pub struct ReadMark {
    /// The last write to the PG.
    pub version: EVersion,
    /// Changes whenever recovery or a repair replaces the object, which the log does not show.
    pub replacements: u32,
}
