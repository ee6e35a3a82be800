//! Partitioning and inheritance: the table hierarchy, routing of new rows to partitions, and partition pruning.

pub mod hierarchy;
pub mod partition_bounds;
pub(crate) mod router;
