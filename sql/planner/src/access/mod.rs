//! The choice of an access path for one relation: which index, which spans, which partitions.
//!
//! ```text
//!   conditions ─► hierarchy ─► scan ─┬─► bounds     spans and order of each index
//!   goal          partitions         ├─► key_set    AND and OR of indexes, inverted indexes, ctid
//!                                    ├─► skip       conditions on later index columns
//!                                    └─► nearest    vector indexes
//! ```
//!
//! Columns of other relations count as constants in a condition. So the inner side of a lookup join is planned like any
//! other scan.

mod alternatives;
mod bounds;
mod condition;
mod ctid_bounds;
mod hierarchy;
mod index;
mod key_set;
mod nearest;
pub(crate) mod past;
mod relation;
mod scan;
mod skip;
pub(crate) mod system;

pub(crate) use condition::{Condition, PathRequest, add_filter, empty_path, sort_by_cost};
pub(crate) use hierarchy::TablePlanner;
pub use relation::{AccessCatalog, Path, PathGoal, TableRelation};
