//! What a store keeps in its engine, and the commands that change it. Pure logic, without I/O.
//!
//! ```text
//!   txn, gc    the commands of the commit protocol, and garbage collection: (snapshot, request) → (batch, response)
//!   mvcc       the records of versions and locks, and reads at a timestamp
//!   codec      the engine's keys
//! ```
//!
//! `packed` and `sorted_run` are the formats of rows in responses and bulk loads. `table_claims` tells whose past
//! garbage collection must keep.

pub mod codec;
pub mod gc;
pub mod mvcc;
pub(crate) mod packed;
pub(crate) mod sorted_run;
mod table_claims;
pub mod txn;

pub use packed::PackedRows;
pub use sorted_run::{SortedRun, SortedRunBuilder};
pub use table_claims::TableClaims;
pub use txn::sorted_writes::SortedWrite;
