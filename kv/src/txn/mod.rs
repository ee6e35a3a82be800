//! The commands of the commit protocol, one per file. It does no I/O: `(snapshot, request) -> (batch, response)`.
//!
//! The caller holds the latches of all keys of the request from before the snapshot until the batch is applied, so
//! what a command reads stays true until what it writes is visible.
//!
//! ```text
//!   prewrite ──► lock on every key, with the value ── commit ──► version, lock gone
//!      │               │   ▲ heartbeat prolongs            (a long value is moved, not written again)
//!      │ 1PC           │
//!      └──► version    └── rollback, or check_txn after the TTL ──► lock gone, at the primary a rollback record
//! ```
//!
//! The primary key decides a transaction's outcome for good: a version there means committed, a rollback record means
//! rolled back. Every command is idempotent: a repeated one finds its own earlier writes.
//!
//! **Async commit** saves the client the second round trip. The transaction is committed as soon as all its keys are
//! locked, at the highest `min_commit_ts` of the locks. Each leader chooses its `min_commit_ts` above all reads it has
//! served (as in 1PC), and never changes it. The primary lock lists the other keys, so after the TTL any client can
//! determine the outcome. If all locks exist, it commits the primary at that timestamp. If one is missing, it writes a
//! rollback record there and rolls back the primary. Either outcome is recorded at the primary first, and is final.
//!
//! **A serializable transaction** commits at a timestamp at which its reads are unchanged (`validate.rs`). If the reads
//! are validated first, 1PC and async commit must use exactly that timestamp. A leader that has served a later read
//! cannot, and writes plain locks instead. The transaction then continues with two-phase commit, and its reads are
//! validated again at the primary's commit timestamp.

pub(crate) mod check_secondaries;
pub(crate) mod check_txn;
pub(crate) mod commit;
pub(crate) mod disk_reserve;
pub(crate) mod heartbeat;
pub mod load;
pub(crate) mod prewrite;
pub(crate) mod resolve;
pub(crate) mod rollback;
pub(crate) mod runs;
pub(crate) mod sorted_writes;
pub(crate) mod spill;
pub(crate) mod validate;

pub use check_secondaries::check_secondaries;
pub use check_txn::check_txn;
pub use commit::commit;
pub use heartbeat::heartbeat;
pub use prewrite::{PrewriteMode, RowBlocker, prewrite, prewrite_failed, prewrite_too_old};
pub use resolve::resolve;
pub use rollback::rollback;
pub use runs::dissolve_runs;
pub use sorted_writes::write_sorted;
pub use spill::{drop_generations, spill};
pub use validate::{Validity, reads_hold, validate};

use bytes::Bytes;
use proto::{Batch, Cf, Timestamp, wire};
use wire::key_error::Kind;

use crate::{
    codec,
    mvcc::{Lock, WriteKind, lock::rollback_record, version},
};

fn key_error(kind: Kind) -> wire::KeyError {
    wire::KeyError { kind: Some(kind) }
}

/// A commit of at least this many keys puts its short values into the Raft entry. Otherwise each replica copies
/// them from the locks. Each such lookup runs in the store's Raft loop, and costs more than the bytes that it saves.
const MIN_KEYS_TO_INLINE_VALUES: usize = 4;
/// The longest value, in bytes, that a commit of several keys puts directly into its Raft entry. Each replica copies
/// longer values from their locks.
const SHORT_VALUE_BYTES: usize = 512;

/// Adds the operations that turn a lock into a version. `key_count` is the number of keys in the batch.
fn commit_lock(batch: &mut Batch, key: &Bytes, lock: &Lock, commit_ts: Timestamp, key_count: usize) {
    // A durable row lock stands for no write, so it leaves no version.
    if lock.row_lock_mode().is_some() {
        batch.delete(Cf::Lock, key.clone());
        return;
    }

    let version_key = codec::versioned(key, commit_ts);
    let is_long = lock.history.len() + lock.value.len() > SHORT_VALUE_BYTES;
    let is_small_commit = key_count < MIN_KEYS_TO_INLINE_VALUES;
    // An entry of a run has no record of its own that a replica could copy the value from.
    let copies_from_lock = !lock.is_run_entry && (is_long || (lock.kind == WriteKind::Put && is_small_commit));
    if copies_from_lock {
        let header = version::header_of(lock);
        batch.move_value((Cf::Lock, key.clone()), lock.payload_offset(), (Cf::Data, version_key), header);
    } else {
        let record =
            version::full_record(lock.kind, lock.start_ts, lock.row_end.as_deref(), &lock.history, &lock.value);
        batch.put(Cf::Data, version_key, record);
        batch.delete(Cf::Lock, key.clone());
    }
}

/// Removes a lock. At the primary, also writes a rollback record, which rejects late prewrites.
fn roll_back_lock(batch: &mut Batch, key: &Bytes, lock: &Lock) {
    batch.delete(Cf::Lock, key.clone());
    if lock.primary == key {
        put_rollback_record(batch, key, lock.start_ts);
    }
}

/// Adds a rollback record of transaction `start_ts` for `key`, so that a late prewrite of that key fails. Two-phase
/// commit checks these records only on the primary key; async commit checks them on all keys.
fn put_rollback_record(batch: &mut Batch, key: &[u8], start_ts: Timestamp) {
    batch.put(Cf::Lock, codec::versioned(key, start_ts), rollback_record());
}
