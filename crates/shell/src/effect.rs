//! What the driver has to do for the shell.

use std::net::SocketAddr;
use std::sync::Weak;

use messages::{Message, MessageFrame};
use msgr::{LinkError, TxQueue};
use node::{Endpoint, Level, MemoryLimits, Token};
use os::{Access, Coll, Payload, PoolCompression, Transaction};
use types::GHObject;

use crate::{Lent, LinkId, PrefetchId};

/// Something for the driver to do.
#[derive(Debug)]
pub enum Effect {
    /// See [`node::Output::Submit`]. Report the commit with [`Shell::committed`](crate::Shell::committed).
    Submit {
        token: Token,
        txn: Transaction,
        /// Of the message that has caused it, so that the store need not sum its data again.
        known: types::KnownCrcs,
    },
    /// See [`node::Output::Compress`].
    Compress(PoolCompression),
    /// See [`node::Output::Memory`].
    Memory(MemoryLimits),
    /// See [`node::Output::Compact`].
    Compact,
    /// See [`node::Output::Read`]. Answer with [`node::Input::ReadDone`].
    Read {
        token: Token,
        coll: Coll,
        oid: GHObject,
        off: u64,
        len: u64,
    },
    /// See [`node::Output::ScrubRead`]. Answer with [`node::Input::ReadDone`].
    ScrubRead {
        token: Token,
        read: os::ScrubRead,
    },
    /// Read what the store needs for these accesses, on another thread. Answer with
    /// [`Shell::prefetched`](crate::Shell::prefetched).
    Prefetch {
        id: PrefetchId,
        accesses: Vec<Access>,
    },
    /// Let the store compress this data on another thread, unless it is gone by then. Answer in the same way.
    Precompress {
        id: PrefetchId,
        payloads: Weak<[Payload]>,
    },
    AdminReply {
        id: u64,
        body: String,
    },
    Log {
        level: Level,
        text: String,
    },
    Exit {
        code: i32,
    },
    /// Connect a socket. Answer with [`Shell::link_up`](crate::Shell::link_up) or
    /// [`Shell::link_lost`](crate::Shell::link_lost).
    Dial {
        link: LinkId,
        addr: SocketAddr,
    },
    /// Write as much of `unsent` as the socket accepts, and close it.
    Hangup {
        link: LinkId,
        unsent: TxQueue,
    },
    /// A worker serves this socket from now on: call [`Worker::serve`](crate::Worker::serve). Only after
    /// [`Shell::hire`](crate::Shell::hire).
    Lend {
        link: LinkId,
        /// Its number, from 0.
        worker: usize,
        lent: Box<Lent>,
    },
    /// A connection was closed because of an error.
    Dropped {
        via: Endpoint,
        peer: Option<SocketAddr>,
        why: Dropped,
    },
    /// A message was passed to its session. Only after [`Shell::watch_sends`](crate::Shell::watch_sends).
    Sent {
        via: Endpoint,
        peer: Option<SocketAddr>,
        /// Boxed, because all effects would otherwise be twice as large.
        msg: Box<Message>,
        frame: Box<MessageFrame>,
    },
}

/// Why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub enum Dropped {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("cannot decode a message of type {kind}")]
    Message {
        kind: u16,
        #[source]
        source: messages::DecodeError,
    },
}

/// How to continue with a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A frame was handled. There may be an input, and further frames.
    Progress,
    /// More bytes are needed. Read some into [`Sockets::recv_buf`](crate::Sockets::recv_buf).
    Read,
    /// The client has to wait. [`Shell::resume`](crate::Shell::resume) returns the socket when it may continue.
    Wait,
    /// The link no longer exists.
    Gone,
}
