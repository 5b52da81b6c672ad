//! The simulator: runs whole clusters on one thread.
//!
//! [`World`] drives any number of nodes with a virtual clock and a simulated network, and with disks that fail as the
//! seed determines. The same seed gives exactly the same run ([`Trace::hash`]).
//!
//! [`Cluster`] contains real monitors, OSDs and stores, and clients whose operations are recorded and checked by
//! [`History`]. [`scenario::run`] runs a random scenario, [`mon_scenario`] one with faults of monitors. Tests of single
//! scenarios are in `tests/it`.

#![forbid(unsafe_code)]

pub mod bad_blocks;
pub mod client;
pub mod cluster;
pub mod copy_client;
pub mod corruption;
pub mod disk;
pub mod explain;
pub mod faults;
pub mod force_state;
pub mod history;
pub mod host;
pub mod invariants;
pub mod maintenance;
pub mod meter;
pub mod model;
pub mod mon_scenario;
mod net;
pub mod rng;
pub mod scale;
pub mod scenario;
pub mod sick_disk;
pub mod snap_client;
mod sockets;
pub mod takeover;
pub mod trace;
pub mod watch_client;
pub mod world;

pub use cluster::{Cluster, Plan, PoolPlan};
pub use disk::{ModelDisk, SimStore, StoreDisk};
pub use history::History;
pub use host::{Maker, Simulated};
pub use meter::Meter;
pub use rng::Rng;
pub use trace::Trace;
pub use world::{FaultRates, HostId, World};
