//! Partitioning (manual, 5.11): keys and bounds, the routing of new rows to partitions, and partition pruning.
//!
//! ```text
//!   p  PARTITION BY RANGE (a)
//!   ├─ p1  FOR VALUES FROM (1) TO (10)
//!   └─ p2  DEFAULT
//! ```

mod bounds;

mod router;

pub use crate::catalog::partition::{KeyPart, PartitionBound, PartitionBounds, PartitionKey, RangeBoundValue};
pub use crate::functions::partition_hash as hash;
pub use bounds::{BoundConflict, KeyTest};
pub use router::PartitionRouter;
