//! Reads the versions or locks of many keys through one engine cursor. It only reads an engine snapshot.
//!
//! Opening a cursor costs as much as a seek, and a seek as much as several `next` calls. If the keys are requested in
//! order and lie close together, a few `next` calls reach each of them.

use proto::{Cf, KeyRange};
use raftstore::engine::{Cursor, EngineError, Snapshot};

use crate::storage::codec;

/// How many `next` calls the cursor tries before a seek, once the requested keys have turned out to be far apart.
const STEPS_BEFORE_SEEK_WHEN_SPARSE: usize = 1;
/// While the requested keys are far apart, the cursor hardly tries `next` before it seeks. Once every this many seeks
/// it tries harder again (`STEPS_BEFORE_SEEK` calls, for three keys), to notice when the keys get closer.
const SEEKS_BEFORE_RETRYING_NEXT: usize = 16;

/// The number of a key's versions that the cursor steps over before it seeks. A seek costs about as much.
pub(crate) const STEPS_BEFORE_SEEK: usize = 8;

/// An engine key and its value.
type EngineKeyValue<'a> = (&'a [u8], &'a [u8]);

/// A cursor over the versions of the keys of one range, which remembers where it is.
pub(super) struct VersionCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    range: KeyRange,
    is_valid: bool,
    /// The target of the last `seek`, if any. A later target at or above it can be reached by stepping forward.
    last_seek_key: Option<Vec<u8>>,
    /// The number of engine seeks since stepping with `next` last paid off. A high count means that the requested keys
    /// are far apart.
    consecutive_seeks: usize,
}

impl<'a> VersionCursor<'a> {
    /// Opens a cursor for the user keys from `first` to `last`.
    pub(super) fn new(snapshot: &'a dyn Snapshot, cf: Cf, first: &[u8], last: &[u8]) -> Self {
        debug_assert!(first <= last, "the cursor's range is not empty");
        let range = KeyRange::new(first.to_vec(), codec::behind_versions(last));
        VersionCursor {
            cursor: snapshot.cursor(cf, &range.start, &range.end),
            range,
            is_valid: false,
            last_seek_key: None,
            consecutive_seeks: 0,
        }
    }

    pub(super) fn range_contains(&self, key: &[u8]) -> bool {
        self.range.contains(key)
    }

    /// Moves to the first record at or after `target`, and returns it.
    pub(super) fn seek(&mut self, target: &[u8]) -> Result<Option<EngineKeyValue<'_>>, EngineError> {
        // Try cheap steps before a seek. Once seeks have become the rule, most calls try only one step.
        let is_ahead = self.last_seek_key.as_deref().is_some_and(|last_seek_key| last_seek_key <= target);
        let max_steps = if self.consecutive_seeks % SEEKS_BEFORE_RETRYING_NEXT < 3 {
            STEPS_BEFORE_SEEK
        } else {
            STEPS_BEFORE_SEEK_WHEN_SPARSE
        };
        let mut steps = 0;
        while is_ahead && self.is_valid && self.cursor.key() < target && steps < max_steps {
            self.is_valid = self.cursor.next()?;
            steps += 1;
        }

        if !is_ahead || (self.is_valid && self.cursor.key() < target) {
            self.is_valid = self.cursor.seek(target)?;
            self.consecutive_seeks += 1;
        } else if steps > STEPS_BEFORE_SEEK_WHEN_SPARSE {
            // Stepping has paid off, so the keys are close together.
            self.consecutive_seeks = 0;
        }

        target.clone_into(self.last_seek_key.get_or_insert_default());
        Ok(self.is_valid.then(|| (self.cursor.key(), self.cursor.value())))
    }
}
