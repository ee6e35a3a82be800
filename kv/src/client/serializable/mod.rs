//! SERIALIZABLE in the client: what a transaction has read, and the checks that those reads still hold at its commit.

pub(crate) mod conflicts;
pub(super) mod read_set;
mod reorder;
pub(super) mod tracked_reads;
pub(super) mod validate;
