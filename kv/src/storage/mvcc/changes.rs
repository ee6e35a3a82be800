//! Finds changes to a range between two timestamps. It only reads an engine snapshot.

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp, wire::LockRecord};
use raftstore::engine::run::lock_cursor;

use super::{
    Reader,
    error::MvccError,
    lock::{self, LockCfRecord, WriteKind},
    reader::NewestWrite,
    version::Version,
};
use crate::storage::codec;

/// The number of a key's versions that the cursor steps over before it seeks. A seek costs about as much.
const STEPS_BEFORE_SEEK: usize = 8;

/// The result of a search for changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changes {
    /// Nothing has changed.
    None,
    /// Nothing has changed below this key, at which the search reached its limit.
    NoneUpTo(Bytes),
    /// A changed key, with its newest change in the interval.
    One(Bytes, NewestWrite),
}

impl Reader<'_> {
    /// Returns the first lock in `range` that blocks a read at `ts`, ignoring those of transaction `own_start_ts` and
    /// of the transactions `passed`. A spilled write counts even if a reader has pushed it above `ts`.
    pub fn blocking_lock(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        own_start_ts: Timestamp,
        passed: &[u64],
    ) -> Result<Option<LockRecord>, MvccError> {
        let mut cursor = lock_cursor(self.snapshot, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            // A spilled lock, which a large transaction wrote before COMMIT, is tested at the highest timestamp, so
            // that it counts however far its commit was pushed.
            if !lock::is_rollback(cursor.value())
                && let LockCfRecord::Lock(lock) = lock::decode(cursor.key(), cursor.value())?
                && lock.start_ts != own_start_ts
                && !passed.contains(&lock.start_ts.0)
                && lock.start_ts <= ts
                && lock.blocks_read_at(if lock.spilled.is_some() { Timestamp::MAX } else { ts })
            {
                return Ok(Some(lock.to_wire(cursor.key())));
            }
            is_valid = cursor.next()?;
        }
        Ok(None)
    }

    /// Searches `range` for a key that a transaction other than `own_start_ts` has changed after `since`, up to
    /// `until`. `visits_left` is the budget of records to examine, and is decremented.
    pub fn changes(
        &self,
        range: &KeyRange,
        own_start_ts: Timestamp,
        since: Timestamp,
        until: Timestamp,
        visits_left: &mut usize,
    ) -> Result<Changes, MvccError> {
        let mut cursor = self.snapshot.cursor(Cf::Data, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        let mut key = Vec::new();
        let mut seek_key_buffer = Vec::new();
        let mut steps = 0;
        while is_valid {
            let Some((user_key, commit_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(MvccError::corrupt(cursor.key(), "too short for a versioned key"));
            };

            if user_key != key {
                // The search stops only between two keys, so that it can resume at a user key.
                if *visits_left == 0 {
                    return Ok(Changes::NoneUpTo(Bytes::copy_from_slice(user_key)));
                }
                key.clear();
                key.extend_from_slice(user_key);
                steps = 0;
            }
            *visits_left = visits_left.saturating_sub(1);

            if commit_ts > since && commit_ts <= until {
                let Version { kind, start_ts, history, .. } = Version::decode(user_key, cursor.value())?;
                // A key that one transaction has inserted and deleted gets a delete only to carry its history.
                let is_void =
                    kind == WriteKind::Delete && !history.is_empty() && self.get(user_key, commit_ts.prev())?.is_none();
                if kind != WriteKind::Lock && start_ts != own_start_ts && !is_void {
                    let newest = NewestWrite { commit_ts, start_ts, kind };
                    return Ok(Changes::One(Bytes::copy_from_slice(user_key), newest));
                }
            }

            // After a few steps within one key, seek over the versions outside the interval.
            steps += 1;
            is_valid = if steps < STEPS_BEFORE_SEEK {
                cursor.next()?
            } else if commit_ts > until {
                steps = 0;
                codec::versioned_into(&mut seek_key_buffer, &key, until);
                cursor.seek(&seek_key_buffer)?
            } else if commit_ts <= since {
                // Seek past the key's oldest possible version.
                codec::versioned_into(&mut seek_key_buffer, &key, Timestamp::ZERO);
                seek_key_buffer.push(0);
                cursor.seek(&seek_key_buffer)?
            } else {
                cursor.next()?
            };
        }
        Ok(Changes::None)
    }
}
