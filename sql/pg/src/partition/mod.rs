//! Partitions and inheritance: members, routing and pruning.

pub mod hierarchy;
pub mod partition_bounds;
pub(crate) mod router;
