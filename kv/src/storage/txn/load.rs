//! Load: the rows of a sorted run become versions, all at one timestamp. Pure logic, without I/O.
//!
//! No other client writes in the run's range, so there is no write conflict. A repeated load writes the same versions
//! again.

use bytes::Bytes;
use proto::{
    Batch, Cf, KeyRange, Timestamp,
    wire::{AlreadyExists, KeyError, key_error::Kind},
};

use super::outcome::key_error;
use crate::{
    SortedRun,
    storage::{
        codec,
        mvcc::{MvccError, Reader, WriteKind, version},
    },
};

/// Checks a load whose keys must be new. Returns an error if a key has a value, or a lock that may become one.
pub fn check_distinct(reader: &Reader<'_>, run: &SortedRun, ts: Timestamp) -> Result<Option<KeyError>, MvccError> {
    let (Some(first), Some(last)) = (run.first_key(), run.last_key()) else { return Ok(None) };
    let range = KeyRange::new(first.to_vec(), codec::behind_versions(last));
    if let Some(lock) = reader.blocking_lock(&range, ts, ts, &[])? {
        return Ok(Some(key_error(Kind::Locked(lock))));
    }

    let taken_key = reader.first_taken(&range, run.rows().map(|(key, _)| key), ts)?;
    Ok(taken_key.map(|key| key_error(Kind::AlreadyExists(AlreadyExists { key }))))
}

/// Passes each row of `run` to `put` as an engine key and a version record at `ts`, in key order.
pub fn records<E>(run: &SortedRun, ts: Timestamp, mut put: impl FnMut(&[u8], &[u8]) -> Result<(), E>) -> Result<(), E> {
    let mut versioned = Vec::new();
    let mut record = version::record(WriteKind::Put, ts, &[]).to_vec();
    run.rows().try_for_each(|(key, value)| {
        codec::versioned_into(&mut versioned, key, ts);
        record.truncate(version::HEADER_LEN);
        record.extend_from_slice(value);
        put(&versioned, &record)
    })
}

/// Returns the rows of `run` as a batch of puts, for a bulk load that is too small to be ingested as an SST file.
pub fn puts(run: &SortedRun, ts: Timestamp) -> Batch {
    let mut batch = Batch::default();
    let Ok(()) = records::<std::convert::Infallible>(run, ts, |key, record| {
        batch.put(Cf::Data, Bytes::copy_from_slice(key), Bytes::copy_from_slice(record));
        Ok(())
    });
    batch
}
