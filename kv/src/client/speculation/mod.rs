//! Speculative execution: a short statement costs one round trip, whatever it reads and locks.
//!
//! ```text
//!   run        reads: the newest rows of this node's replicas     locks: only noted     writes: buffered, as always
//!   validate   one request to each leader: take these locks without waiting; were these spans written since?
//!   invalid?   undo the writes, release the locks, and run the statement in the ordinary way
//! ```
//!
//! This is optimistic concurrency control for a single statement, with the read validation of Silo (Tu et al., 2013,
//! section 4.4). Each value was committed before it was read, and is still the newest when its leader answers. So all
//! were current at the instant between the run and the validation, and that instant is the statement's snapshot. It
//! needs no timestamp. Afterwards the transaction holds the same locks as after an ordinary run.
//!
//! A constraint check reads at a fresh snapshot *after* it has locked, so its reads must be validated after those locks
//! are granted. One store does both in one request. Several stores take a second round.
//!
//! A speculating handle reads the newest rows at `NEWEST_TS`, which no leader accepts. So a kind of read that is not
//! recorded here fails, and ends the speculation. `service/speculation` has the leader's half.
//!
//! That is READ COMMITTED. `fixed_snapshot.rs` has what REPEATABLE READ and SERIALIZABLE add.
//!
//! A region without a replica on this node is read at its leader, which costs a round trip (`leader_read.rs`). The
//! same request may read and lock what the statement needs next (`prefetch.rs`).
//!
//! A transaction that changes one row by its key needs no validation of its own; its commit does that (`single_row.rs`).
//!
//! State: `log` and `plan` for one statement, and `history` for the client. `run` and `validate` are the two steps.

mod fixed_snapshot;
pub(super) mod history;
mod leader_read;
pub(super) mod log;
pub(super) mod plan;
mod prefetch;
pub(super) mod run;
mod single_row;
mod validate;
