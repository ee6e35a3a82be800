//! Scans an engine snapshot for the rows that are committed at a timestamp. Locks do not stop the scan: their keys are
//! reported to the caller.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp};

use super::{
    Reader, Version, WriteKind, error::MvccError, scan::MAX_VISITED_RECORDS, version_cursor::STEPS_BEFORE_SEEK,
};
use crate::storage::codec;

/// The result of a scan of committed rows.
pub struct WalkSummary {
    /// The prefix of the requested range that was scanned.
    pub range: KeyRange,
    /// The highest commit timestamp among the versions that were read. The result is also valid for reads from then on.
    pub newest_ts: Timestamp,
    /// Keys with a lock or with a version above the timestamp, in key order.
    pub changed: Vec<Bytes>,
}

impl Reader<'_> {
    /// Passes the rows that are committed at `ts` to `on_row`, until that returns false. Returns `None` if more than
    /// `max_changed` keys have a lock or a newer version.
    pub fn committed(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        max_changed: usize,
        mut on_row: impl FnMut(&[u8], &[u8]) -> Result<bool, MvccError>,
    ) -> Result<Option<WalkSummary>, MvccError> {
        let mut cursor = self.snapshot.cursor(Cf::Data, &range.start, &range.end);
        let mut range = range.clone();
        let mut newest_ts = Timestamp::ZERO;
        let mut changed = BTreeSet::new();
        let mut wants_more = true;
        let mut visited_records = 0;

        // The current key, whether its visible version was found, and the steps within it.
        let mut key = Vec::new();
        let mut has_visible_version = false;
        let mut steps = 0;

        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            let Some((user_key, commit_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(MvccError::corrupt(cursor.key(), "too short for a versioned key"));
            };

            if user_key != key {
                // The scan stops only between two keys.
                if !wants_more || visited_records >= MAX_VISITED_RECORDS {
                    range.end = Bytes::copy_from_slice(user_key);
                    break;
                }
                key.clear();
                key.extend_from_slice(user_key);
                has_visible_version = false;
                steps = 0;

                // A key's first version is its newest.
                if commit_ts > ts {
                    changed.insert(Bytes::copy_from_slice(user_key));
                    if changed.len() > max_changed {
                        return Ok(None);
                    }
                }
            }

            if !has_visible_version && commit_ts <= ts {
                let version = Version::decode(user_key, cursor.value())?;
                has_visible_version = version.kind != WriteKind::Lock;
                newest_ts = newest_ts.max(commit_ts);
                if version.kind == WriteKind::Put {
                    wants_more = on_row(user_key, version.value)?;
                }
            }

            steps += 1;
            visited_records += 1;
            let should_seek = steps > STEPS_BEFORE_SEEK;
            is_valid = if should_seek && has_visible_version {
                cursor.seek(&codec::behind_versions(&key))?
            } else if should_seek && commit_ts > ts {
                cursor.seek(&codec::versioned(&key, ts))?
            } else {
                cursor.next()?
            };
        }

        // Bound the search for locks. Rollback records count towards the limit, because they are as costly to step
        // over.
        let (locks, resume_key) = self.locks_where(&range, 4 * max_changed, |_| true)?;
        changed.extend(locks.into_iter().map(|lock| lock.key));
        if resume_key.is_some() || changed.len() > max_changed {
            return Ok(None);
        }
        Ok(Some(WalkSummary { range, newest_ts, changed: Vec::from_iter(changed) }))
    }
}
