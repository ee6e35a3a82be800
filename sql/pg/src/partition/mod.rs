//! Partitions and inheritance: members, routing and pruning.

pub mod families;
pub mod partition_bounds;
pub(crate) mod router;
