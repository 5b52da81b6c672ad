//! [`SortedMap`] and [`SortedSet`]: a sorted vector with the interface and the order of `BTreeMap` and `BTreeSet`.
//!
//! Use them for what stays small: OSDs, pools, monitors, names, settings. The compiler makes a copy of a map's code for
//! each pair of types, and the workspace has some three hundred pairs: with a `BTreeMap` for each, they were a third of
//! all machine code and of the time to build it. A pair costs a tenth of that here.
//!
//! An insertion or removal moves all entries behind it, so objects, operations and placement groups belong into a
//! `BTreeMap`. Many entries at once (`collect`, `extend`, decoding) cost no more than a sort.

#![forbid(unsafe_code)]

mod map;
mod set;

use workspace_hack as _;

pub use map::{Entry, IntoIter, Iter, IterMut, Keys, OccupiedEntry, SortedMap, VacantEntry, Values};
pub use set::SortedSet;
