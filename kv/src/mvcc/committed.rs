//! Scans an engine snapshot for the rows that are committed at a timestamp. Locks do not stop the scan: their keys are
//! reported to the caller.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp};

use super::{
    MvccError, Reader, Version, WriteKind,
    scan::{MAX_VISITED, STEPS_BEFORE_SEEK},
};
use crate::codec;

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
    /// Passes the rows that are committed at `ts` to `row`, until `row` returns false. Returns `None` if more than
    /// `most_changed` keys have a lock or a newer version.
    pub fn committed(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        most_changed: usize,
        mut row: impl FnMut(&[u8], &[u8]) -> Result<bool, MvccError>,
    ) -> Result<Option<WalkSummary>, MvccError> {
        let mut cursor = self.snapshot.cursor(Cf::Data, &range.start, &range.end);
        let mut range = range.clone();
        let mut newest_ts = Timestamp::ZERO;
        let mut changed = BTreeSet::new();
        let mut key = Vec::new();
        let mut decided = false;
        let mut steps = 0;
        let mut is_valid = cursor.seek_to_first()?;
        let mut wants_more = true;
        let mut visited = 0;
        while is_valid {
            let Some((user, commit_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(MvccError::corrupt(cursor.key(), "too short for a versioned key"));
            };
            if user != key {
                if !wants_more || visited >= MAX_VISITED {
                    range.end = Bytes::copy_from_slice(user);
                    break;
                }
                key.clear();
                key.extend_from_slice(user);
                decided = false;
                steps = 0;
                if commit_ts > ts && changed.insert(Bytes::copy_from_slice(user)) && changed.len() > most_changed {
                    return Ok(None);
                }
            }
            if !decided && commit_ts <= ts {
                let version = Version::decode(user, cursor.value())?;
                decided = version.kind != WriteKind::Lock;
                newest_ts = newest_ts.max(commit_ts);
                if version.kind == WriteKind::Put {
                    wants_more = row(user, version.value)?;
                }
            }
            steps = steps + 1;
            visited = visited + 1;
            is_valid = match steps > STEPS_BEFORE_SEEK {
                true if decided => cursor.seek(&codec::behind_versions(&key))?,
                true if commit_ts > ts => cursor.seek(&codec::versioned(&key, ts))?,
                _ => cursor.next()?,
            };
        }
        // Bound the search for locks. Rollback records count towards the limit, because they are as costly to step
        // over.
        let (locks, rest) = self.locks_where(&range, 4 * most_changed, |_| true)?;
        changed.extend(locks.into_iter().map(|lock| lock.key));
        Ok((rest.is_none() && changed.len() <= most_changed).then(|| WalkSummary {
            range,
            newest_ts,
            changed: Vec::from_iter(changed),
        }))
    }
}
