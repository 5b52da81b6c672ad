//! Invariants of a cluster, one per file. Each sees every message that is sent, and inspects the whole world twice a
//! second. It panics with a description when violated.
//!
//! What clients see is checked by [`crate::history`] at the end of a run.

use messages::{Message, MessageFrame};
use node::Endpoint;

use crate::world::{HostId, World};

pub mod clones;
mod durable_acks;
mod epochs;
mod logs;
pub mod lost_writes;
mod monitors;
mod one_primary;
pub mod replicas;
pub mod scrubs;
mod up_thru;
mod wire;

/// A message that a host sends.
pub struct Sent<'a> {
    pub host: HostId,
    pub via: Endpoint,
    pub msg: &'a Message,
    pub frame: &'a MessageFrame,
}

/// See the module documentation.
pub trait Invariant {
    fn sent(&mut self, _world: &World, _sent: &Sent) {}

    fn check(&mut self, _world: &World) {}

    /// A host's disk was replaced, so its knowledge is lost.
    fn wiped(&mut self, _host: HostId) {}
}

/// All invariants.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<wire::Wire>::default(),
        Box::new(durable_acks::DurableAcks::default()),
        Box::<epochs::Epochs>::default(),
        Box::<monitors::Monitors>::default(),
        Box::new(logs::Logs),
        Box::new(one_primary::OnePrimary),
        Box::new(up_thru::UpThru),
        Box::<replicas::Replicas>::default(),
        Box::<clones::Clones>::default(),
    ]
}
