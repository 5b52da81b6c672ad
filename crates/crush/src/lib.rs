//! CRUSH: computes which devices store a placement group from a small map, without any look-up table.
//!
//! Start at [`CrushMap`]: buckets (host, rack, root, …) over devices, rules that select from them, names, tunables, and
//! device classes. [`CrushMap::do_rule`] maps a number to devices exactly as Ceph does. `codec` reads and writes Ceph's
//! binary format, `edit`, `class` and `rules` change a map, and [`CrushMap::compile`] and [`CrushMap::decompile`]
//! convert it from and to text.
//!
//! Invariants:
//! - A mapping depends only on the map, the input number and the given weights.
//! - Invalid maps (with cycles, dangling items, or extreme tunables) never cause a panic or an endless loop, neither
//!   when decoding them nor when mapping. [`CrushMap::validate`] checks whether a map is fit for use.
//! - Shadow buckets (`NAME~CLASS`) mirror the others; only `class` creates and removes them.

#![forbid(unsafe_code)]

mod build;
mod class;
mod codec;
mod draw;
mod edit;
mod error;
pub mod hash;
mod ln;
mod map;
mod mapper;
mod rules;
mod tester;
mod text;
mod tree;
mod tunables;
mod validate;
mod weigh;
mod weight_set;

pub use edit::{Location, is_valid_name, location_of_osd};
pub use error::CrushError;
pub use map::{Bucket, BucketAlg, ChooseArg, ChooseArgs, CrushMap, Rule, RuleKind, Step, StepOp, Weights};
pub use mapper::Workspace;
pub use rules::Mode;
pub use tester::Trial;
pub use text::CompileError;
pub use tree::{TreeItem, TreeWalk};
pub use tunables::{Profile, Tunables};
pub use validate::Invalid;
pub use weigh::weight_from_float;

/// No device could be found for this position (Ceph: `CRUSH_ITEM_NONE`).
pub const ITEM_NONE: i32 = 0x7fff_ffff;

/// The choose_args for pools without their own (Ceph: `DEFAULT_CHOOSE_ARGS`).
pub const DEFAULT_CHOOSE_ARGS: i64 = -1;

/// One, as a 16.16 fixed-point weight.
pub const WEIGHT_ONE: u32 = 0x1_0000;
