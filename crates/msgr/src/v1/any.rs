//! A connection of either protocol, as the messenger has it.

use auth::Session;
use bytes::{Bytes, BytesMut};
use types::MessageFrame;

use crate::connection::{ConnEvent, Connection};
use crate::control::{AuthBadMethod, AuthDone, Control};
use crate::error::ProtocolError;
use crate::tx::TxQueue;

/// The methods are those of [`Connection`].
#[derive(Debug)]
pub(crate) enum AnyConnection {
    V1(Box<super::Connection>),
    V2(Box<Connection>),
}

/// Calls a method that both have.
macro_rules! both {
    ($self:expr, $c:ident => $call:expr) => {
        match $self {
            Self::V1($c) => $call,
            Self::V2($c) => $call,
        }
    };
}

impl AnyConnection {
    pub fn is_v1(&self) -> bool {
        matches!(self, Self::V1(_))
    }

    pub fn is_client(&self) -> bool {
        matches!(self, Self::V2(c) if c.is_client())
    }

    pub fn is_open(&self) -> bool {
        both!(self, c => c.is_open())
    }

    pub fn global_id(&self) -> u64 {
        both!(self, c => c.global_id())
    }

    pub fn handle_bytes(&mut self, bytes: &[u8]) {
        both!(self, c => c.handle_bytes(bytes));
    }

    pub fn recv_buf(&mut self) -> &mut BytesMut {
        both!(self, c => c.recv_buf())
    }

    pub fn partial_frame(&self) -> usize {
        both!(self, c => c.partial_frame())
    }

    pub fn transmit(&mut self) -> &mut TxQueue {
        both!(self, c => c.transmit())
    }

    pub fn unsent(&self) -> usize {
        both!(self, c => c.unsent())
    }

    pub fn open(&mut self, is_lossy: bool) {
        match self {
            Self::V1(c) => c.open(),
            Self::V2(c) => c.open(is_lossy),
        }
    }

    pub fn poll_event(&mut self) -> Result<Option<ConnEvent>, ProtocolError> {
        match self {
            Self::V1(c) => Ok(c.poll_event()?),
            Self::V2(c) => c.poll_event(),
        }
    }

    pub fn send_control(&mut self, control: &Control) {
        both!(self, c => c.send_control(control));
    }

    pub fn send_message(&mut self, message: &MessageFrame, seq: u64, ack_seq: u64) {
        match self {
            Self::V1(c) => c.send_message(message),
            Self::V2(c) => c.send_message(message, seq, ack_seq),
        }
    }

    pub fn auth_done(&mut self, done: AuthDone, session: Option<Session>) -> Result<(), ProtocolError> {
        match self {
            Self::V1(c) => {
                c.auth_done(done.global_id, &done.payload, session);
                Ok(())
            }
            Self::V2(c) => c.auth_done(done, session),
        }
    }

    pub fn auth_more(&mut self, global_id: u64, payload: Bytes) {
        match self {
            Self::V1(c) => c.auth_more(global_id, &payload),
            Self::V2(c) => c.auth_more(payload),
        }
    }

    pub fn auth_bad(&mut self, refusal: AuthBadMethod) {
        match self {
            Self::V1(c) => c.auth_bad(refusal.result),
            Self::V2(c) => c.auth_bad(refusal),
        }
    }

    pub fn take_client(&mut self) -> Option<Box<auth::Client>> {
        match self {
            Self::V1(_) => None,
            Self::V2(c) => c.take_client(),
        }
    }
}
