//! Concurrency control in a node's memory: who waits for whom, and in which order reads and commits take effect.
//!
//! - [`latch`]: the commands that write a key take turns.
//! - [`row_locks`]: transactions queue for rows, and [`deadlock`] finds the cycles among their waits.
//! - `memory_locks`: a commit of one round gets a timestamp above all reads, and later reads wait for it. `newest` does
//!   the same for reads without a timestamp.
//! - `conflicts` remembers what the node's serializable transactions have read, each in a `read_set`.
//!
//! Nothing here is stored or sends a request.

pub(crate) mod conflicts;
pub mod deadlock;
pub mod latch;
pub(crate) mod memory_locks;
mod newest;
pub(crate) mod read_set;
pub mod row_locks;
