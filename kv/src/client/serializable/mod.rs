//! SERIALIZABLE in the client: what a transaction has read, and the checks that those reads still hold at its commit.
//!
//! State: `tracked_reads`. Operations: `track` records reads, `validate` checks them, and `reorder` looks for an
//! earlier place in the serial order if they have changed.

mod reorder;
mod track;
pub(super) mod tracked_reads;
pub(super) mod validate;
