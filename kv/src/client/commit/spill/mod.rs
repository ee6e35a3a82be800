//! Spilling: a transaction too large for the client's memory writes parts of its buffer to the stores as locks, and
//! continues.
//!
//! ```text
//!   buffer ── make_room ──► leaving ── prewrites, numbered ──► locks, with values and generations
//!      ▲                       │  read here until all are written   │ read at the stores, by their owner alone
//!      └── writes continue     │                                    │ ROLLBACK TO: by range, back to a generation
//!                              ▼                                    ▼ COMMIT: the last part, then the primary decides;
//!                  in-memory row locks are released                   the rest by range, in the background
//! ```
//!
//! The first key of the first part is the primary. Its lock is written before any other, and is kept alive by
//! heartbeats. For the other keys, the client only remembers one range for each index that was written.
//!
//! A part with many keys is sent by a background task while the buffer fills again, as in TiDB's pipelined DML. The
//! transaction collects that task's result before it sends the next part, or when it ends. Until then, the part stays
//! readable in memory and its row locks stay held.
//!
//! Each write carries a *generation*, a counter like PostgreSQL's command id. A statement (`Txn::as_statement`) sees
//! only the generations from before its start, both in memory and in the stores.
//!
//! Readers do not wait for spilled locks: they push the transaction's commit timestamp above their snapshot
//! ([`crate::client::locks::resolver`]).
//!
//! However the transaction ends, its outcome is fixed at the primary before the other locks are resolved.
//!
//! State: `state`. Operations: `batches` for the transaction, and `requests` for the stores.

pub(crate) mod batches;
pub(crate) mod prepared;
mod requests;
mod sorted;
pub(crate) mod state;
