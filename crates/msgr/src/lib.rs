//! Ceph's wire protocol msgr2, without I/O, and for old clients messenger v1.
//!
//! - [`Connection`]: one socket. Banner, hello, authentication, frames.
//! - [`Messenger`]: one of a daemon's addresses, with its sessions. Depending on their policy, these survive the loss
//!   of a socket: sequence numbers, resends, connection races, resets.
//! - [`Detached`]: a client's connection that another thread serves.
//! - [`v1`]: a socket that an old client has connected.
//! - [`FrameReader`], [`put_frame`]: single frames.
//!
//! Bytes, time and randomness come in as arguments; bytes and events go out. The driver owns the
//! sockets: see [`Messenger`] for the calls it makes.
//!
//! msgr does not decode messages: a [`MessageFrame`] is a header and three segments.

#![forbid(unsafe_code)]

mod connection;
mod control;
mod detached;
mod error;
mod frame;
mod login;
mod message;
mod messenger;
mod recv_buffer;
mod session;
mod tx;
pub mod v1;

pub use connection::{ConnEvent, Connection, Side};
pub use control::{
    AuthBadMethod, AuthDone, AuthRequest, ClientIdent, Control, FLAG_LOSSY, Hello, Reconnect, ServerIdent,
};
pub use detached::Detached;
pub use error::{LinkError, ProtocolError};
pub use frame::{Codec, Frame, FrameReader, Limits, Tag, put_frame};
pub use login::{AUTH_MODE_AUTHORIZER, AUTH_MODE_MON, Credentials, Login, NonePayload};
pub use message::{Received, open_message, put_message};
pub use messenger::{Action, AuthVerdict, Config, ConnKey, Event, LinkKey, Messenger, PeerInfo, Timing};
pub use session::{Policies, Policy};
pub use tx::TxQueue;
pub use types::MessageFrame;
