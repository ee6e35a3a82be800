//! Validation: checks that a serializable transaction's reads are unchanged up to its commit timestamp. Pure logic,
//! without I/O.
//!
//! ```text
//!   versions of other transactions in the ranges that were read:
//!     up to the snapshot         were seen by the reads
//!     after it, up to `at`       a conflict (`at` is the intended commit timestamp)
//!     after `at`                 irrelevant: that transaction comes later
//!   a lock that may commit at or below `at` has to be resolved first
//! ```
//!
//! A version that changes nothing (from a spilled row lock) is no conflict, and neither is the transaction's own.

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{KeyError, ReadConflict, ValidateRequest, ValidateResponse, key_error::Kind},
};

use super::outcome::key_error;
use crate::storage::mvcc::{MvccError, Reader, changes::Changes, reader::NewestWrite};

/// Maximum number of records that one request examines over all its spans. Bounds its response time.
pub const MAX_VISITED: usize = 200_000;

/// The result of validating reads.
#[derive(Clone, Debug, PartialEq)]
pub enum Validity {
    /// The reads are unchanged.
    Holds,
    /// The reads are unchanged below this key, at which validation has to resume.
    HoldsUpTo(Bytes),
    /// The validation has failed: a lock must be resolved first, or a key that was read has changed.
    Refused(KeyError),
}

/// Checks whether a serializable transaction's reads are unchanged, or with `find_first` finds their earliest change.
pub fn validate(reader: &Reader<'_>, request: &ValidateRequest) -> Result<ValidateResponse, MvccError> {
    let spans: Vec<KeyRange> = request.spans.iter().cloned().map(KeyRange::from).collect();
    if request.find_first {
        return earliest_change_in_spans(reader, spans, request);
    }

    let start_and_snapshot_ts = (Timestamp(request.start_ts), Timestamp(request.snapshot_ts));
    Ok(match reads_hold(reader, &spans, start_and_snapshot_ts, Timestamp(request.at_ts), &request.passed)? {
        Validity::Holds => ValidateResponse::default(),
        Validity::HoldsUpTo(resume_key) => ValidateResponse { resume_key, ..Default::default() },
        Validity::Refused(error) => ValidateResponse { error: Some(error), ..Default::default() },
    })
}

/// Finds the earliest change to `spans` since the snapshot. Once it has found a change, it only looks for older ones.
fn earliest_change_in_spans(
    reader: &Reader<'_>,
    spans: Vec<KeyRange>,
    request: &ValidateRequest,
) -> Result<ValidateResponse, MvccError> {
    let start_ts = Timestamp(request.start_ts);
    let since = Timestamp(request.snapshot_ts.max(request.start_ts));

    let mut until = Timestamp(request.at_ts);
    let mut visits_left = MAX_VISITED;
    let mut response = ValidateResponse::default();
    for mut span in spans {
        if let Some(lock) = reader.blocking_lock(&span, until, start_ts, &request.passed)? {
            return Ok(ValidateResponse { error: Some(key_error(Kind::Locked(lock))), ..response });
        }

        loop {
            match reader.changes(&span, start_ts, since, until, &mut visits_left)? {
                Changes::None => break,
                Changes::NoneUpTo(resume_key) => return Ok(ValidateResponse { resume_key, ..response }),
                Changes::One(key, newest) => {
                    // The same key may have an older change, so the search goes on at it.
                    span.start = key.clone();
                    until = newest.commit_ts.prev();
                    response.first_change = Some(new_read_conflict(key, start_ts, newest));
                }
            }
        }
    }
    Ok(response)
}

/// Checks whether the reads of `spans` (sorted, disjoint) by transaction `start_ts` are unchanged at `commit_ts`. They
/// were made at the later of `snapshot_ts` and `start_ts`. The locks of the transactions `passed` are ignored.
pub fn reads_hold(
    reader: &Reader<'_>,
    spans: &[KeyRange],
    (start_ts, snapshot_ts): (Timestamp, Timestamp),
    commit_ts: Timestamp,
    passed: &[u64],
) -> Result<Validity, MvccError> {
    let mut visits_left = MAX_VISITED;
    for span in spans {
        if let Some(lock) = reader.blocking_lock(span, commit_ts, start_ts, passed)? {
            return Ok(Validity::Refused(key_error(Kind::Locked(lock))));
        }

        match reader.changes(span, start_ts, snapshot_ts.max(start_ts), commit_ts, &mut visits_left)? {
            Changes::None => {}
            Changes::NoneUpTo(key) => return Ok(Validity::HoldsUpTo(key)),
            Changes::One(key, newest) => {
                return Ok(Validity::Refused(key_error(Kind::ReadConflict(new_read_conflict(key, start_ts, newest)))));
            }
        }
    }
    Ok(Validity::Holds)
}

fn new_read_conflict(key: Bytes, start_ts: Timestamp, newest: NewestWrite) -> ReadConflict {
    ReadConflict {
        key,
        start_ts: start_ts.0,
        conflict_start_ts: newest.start_ts.0,
        conflict_commit_ts: newest.commit_ts.0,
    }
}
