//! Partitions and inheritance: members, routing and pruning.

pub mod families;
pub mod partition_bounds;
