//! The part of a node that answers clients on another thread.
//!
//! Rules for both drivers:
//! - A shard may be called at any time, also while its node handles an input or its outputs are performed.
//! - `now` is from the node's clock, and was read after the request had arrived.
//! - A request is not offered to a shard while an earlier one of its session for the same object may be on its way to the node.

use std::fmt::Debug;

use messages::Message;
use os::ObjectRead;

use crate::{ConnId, Now, Peer};

/// Answers the requests that change nothing and need not wait. Like a node, it performs no I/O.
pub trait Shard: Debug + Send {
    /// Requests of this session will be offered from now on.
    fn connected(&mut self, conn: ConnId, peer: Peer);

    /// The session has ended.
    fn reset(&mut self, conn: ConnId);

    fn serve(&mut self, now: Now, store: &dyn ObjectRead, conn: ConnId, request: Message) -> Served;
}

/// What has become of a request.
#[derive(Debug)]
pub enum Served {
    /// The reply. The node does not get the request.
    Reply(Message),
    /// The request itself, for the node.
    Declined(Message),
}
