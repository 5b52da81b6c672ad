//! Nodes on real sockets. Each runs on a thread of its own and reports events over a channel; tests wait for these
//! events, not for a time.

#![allow(clippy::disallowed_methods, reason = "these tests use real sockets")]
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod ceph;
mod checksums;
mod durable;
mod logins;
mod prefetch;
mod scripted;
mod sockets;
mod workers;
