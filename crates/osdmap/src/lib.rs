//! The OSD map: the state of the cluster on which all daemons and clients agree, epoch by epoch.
//!
//! Start at [`OsdMap`]. [`OsdMap::pg_to_up_acting`] maps a PG to its OSDs. An [`Incremental`] contains the changes of
//! one epoch, and [`OsdMap::apply`] computes the next map, which is identical to Ceph's byte for byte.
//!
//! Invariants:
//! - All per-OSD tables have `max_osd` entries.
//! - The canonical encoding depends only on the map's contents, so daemons can compare checksums to see whether they
//!   agree.
//! - Invalid maps and incrementals never cause a panic, neither when decoding or applying them nor when mapping PGs.

#![forbid(unsafe_code)]

mod apply;
mod balance;
mod blocklist;
mod build;
mod codec;
mod crc;
mod crush_dump;
mod crush_results;
mod dump;
mod encoded_addrs;
mod features;
mod flags;
mod incremental;
mod map;
mod mapping;
mod osd;
mod pool_rule;
mod print;
mod release;
mod rule_shape;
mod stored;
mod tree;
mod upmap;
mod whole;

pub use apply::ApplyError;
pub use balance::Balance;
pub use blocklist::Blocklist;
pub use build::NewCluster;
pub use crush_dump::{dump_crush, dump_rule, dump_rules, dump_tunables};
pub use dump::{dump_pg_pool, dump_pool_opts};
pub use flags::{DEFAULT_PRIMARY_AFFINITY, WEIGHT_IN, flag, state};
pub use incremental::Incremental;
pub use map::{ErasureCodeProfiles, OsdMap, StretchMode};
pub use mapping::PgMapping;
pub use osd::{Osd, OsdAddrs, OsdInfo, OsdXInfo};
pub use pool_rule::{PoolRuleError, check_pool_rule};
pub use print::print_pg_pool;
pub use release::Release;
pub use stored::{incremental_with, rebuild_full};
pub use tree::{TreeFilter, tree_cells, tree_name, weight_cell};
pub use whole::OsdMapMapping;
