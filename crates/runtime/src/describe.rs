//! Short descriptions of inputs, outputs and messages for verbose logs.

use std::net::SocketAddr;

use messages::Message;
use node::{Endpoint, Input, Output};
use types::command::Args;

/// Whether a message is of a frequent kind, which is only logged at the highest level.
pub fn is_frequent(msg: &Message) -> bool {
    matches!(msg.body.name(), "MOSDPing" | "MOSDBeacon" | "MMonPeer" | "MMgrBeacon" | "MMgrReport" | "MPGStats")
}

/// A message that was received or sent.
pub fn message(via: Endpoint, arrow: &str, at: Option<SocketAddr>, msg: &Message) -> String {
    format!("{via:?} {arrow} {} {} tid {}", peer(at), msg.body.name(), msg.tid)
}

pub fn peer(at: Option<SocketAddr>) -> String {
    at.map_or_else(|| "a peer".to_owned(), |at| at.to_string())
}

pub fn input(input: &Input) -> String {
    match input {
        Input::Message { conn, via, msg } => format!("in: {} tid {} on {conn:?} {via:?}", msg.body.name(), msg.tid),
        // Without its arguments, which may contain secrets (`config-key set`).
        Input::Admin { command, .. } => {
            let args = Args::parse(std::slice::from_ref(command)).unwrap_or_default();
            format!("in: admin {}", args.prefix())
        }
        Input::Committed(token) => format!("in: committed {token:?}"),
        Input::ReadDone { token, .. } => format!("in: read {token:?}"),
        Input::Connected { peer, via, .. } => format!("in: connected {} {via:?}", peer.name),
        Input::Reset { conn } => format!("in: reset {conn:?}"),
        Input::Refused { name, addrs, .. } => format!("in: refused by {name} {addrs}"),
        Input::Wake => "in: timer".to_owned(),
        _ => "in: other".to_owned(),
    }
}

/// `None` for outputs that are log lines themselves.
pub fn output(output: &Output) -> Option<String> {
    Some(match output {
        Output::Send { to, msg, after } => {
            format!("out: {} tid {} to {to:?} after {after:?}", msg.body.name(), msg.tid)
        }
        Output::Submit { token, txn } => format!("out: submit {token:?}, {} steps", txn.ops.len()),
        Output::Read { token, oid, off, len, .. } => format!("out: read {token:?} {oid} {off}~{len}"),
        Output::ScrubRead { token, read } => format!("out: read {token:?} {} {:?} for a scrub", read.oid, read.ranges),
        Output::Prefetch { token, accesses } => format!("out: prefetch {token:?}, {} accesses", accesses.len()),
        Output::Close { conn } => format!("out: close {conn:?}"),
        Output::Exit { code } => format!("out: exit {code}"),
        _ => return None,
    })
}
