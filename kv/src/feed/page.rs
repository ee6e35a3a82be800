//! Reads one response of the change feed. It only reads an engine snapshot.

use bytes::{Bytes, BytesMut};
use proto::{
    Cf, KeyRange, Timestamp,
    wire::{FeedChange, RegionFeedPage},
};
use raftstore::engine::{Cursor, Snapshot};

use super::{
    lock_index::{BlockingLockSearch, PageEnd, PossibleLockLocations, ScannedLockRange},
    query::{FeedLimits, FeedQuery},
    range_set::RangeSet,
    version_log::{ChunkMergeCursor, IntervalVersionLocations},
};
use crate::storage::{
    codec,
    mvcc::{MvccError, Version, WriteKind, version_cursor::STEPS_BEFORE_SEEK},
};

/// The number of records that the cursor steps over on its way to a listed version, before it seeks. Listed versions
/// are mostly either adjacent or far apart.
const STEPS_BEFORE_VERSION_SEEK: usize = 2;
/// The size of the buffers that keys and values are sliced from, so that many changes share one allocation.
const ARENA_BYTES: usize = 16 << 10;

/// Reads the changes of one request, region by region in key order, until the response is full.
pub(crate) struct PageReader<'a> {
    snapshot: &'a dyn Snapshot,
    query: &'a FeedQuery,
    limits: FeedLimits,
    lock_search: BlockingLockSearch<'a>,
    logged_versions: ChunkMergeCursor<'a>,
    ranges_to_scan: &'a RangeSet,
    /// The number of versions examined so far.
    visited_versions: usize,
    /// The size of the changes read so far, in bytes.
    bytes_read: usize,
    arena: BytesMut,
}

impl<'a> PageReader<'a> {
    /// Creates a reader. `locks` must have been taken before `snapshot`, and `versions` after it.
    pub(crate) fn new(
        locks: &'a PossibleLockLocations,
        snapshot: &'a dyn Snapshot,
        versions: &'a IntervalVersionLocations,
        query: &'a FeedQuery,
        limits: FeedLimits,
    ) -> Self {
        let max_records = limits.page_records;
        PageReader {
            snapshot,
            query,
            limits,
            lock_search: BlockingLockSearch {
                snapshot,
                query,
                possible_lock_locations: locks,
                max_records,
                visited_records: 0,
                scanned_ranges: Vec::new(),
            },
            logged_versions: versions.versions_in_interval(query),
            ranges_to_scan: &versions.ranges_to_scan,
            visited_versions: 0,
            bytes_read: 0,
            arena: BytesMut::new(),
        }
    }

    /// Returns the changes of the region with the key range `range`, up to the first blocking lock or the limits. The
    /// range must lie above those of earlier calls.
    pub(crate) fn read_region(&mut self, range: &KeyRange) -> Result<RegionFeedPage, MvccError> {
        let query = self.query;
        let mut page = RegionFeedPage { range: Some(range.into()), ..Default::default() };
        for part in query.ranges.intersection_with(range) {
            if let Some(PageEnd { key, blocking_lock: lock }) = self.read_range_changes(part, &mut page.changes)? {
                page.more = true;
                page.resume_key = key;
                page.lock = lock;
                break;
            }
        }
        Ok(page)
    }

    /// Returns what the searches for locks have found out.
    pub(crate) fn into_scanned_lock_ranges(self) -> Vec<ScannedLockRange> {
        self.lock_search.scanned_ranges
    }

    fn is_full(&self) -> bool {
        self.bytes_read >= self.limits.page_bytes || self.visited_versions >= self.limits.page_records
    }

    /// Reads the changes in one of the query's ranges. Returns where the page ends, if that is before the end of
    /// `part`.
    fn read_range_changes(
        &mut self,
        mut part: KeyRange,
        changes: &mut Vec<FeedChange>,
    ) -> Result<Option<PageEnd>, MvccError> {
        if self.is_full() || self.lock_search.visited_records >= self.limits.page_records {
            return Ok(Some(PageEnd { key: part.start, blocking_lock: None }));
        }

        // Versions are read only up to the first blocking lock, which may still become a change.
        let page_end = self.lock_search.first_possibly_blocked_key(&part)?;
        match &page_end {
            Some(end) if end.key <= part.start => return Ok(page_end),
            Some(end) => part.end = end.key.clone(),
            None => {}
        }

        let resume_key = self.read_versions(&part, changes)?;
        Ok(resume_key.map(|key| PageEnd { key, blocking_lock: None }).or(page_end))
    }

    /// Reads the changes in `part`, which has no blocking lock. Returns the engine key to resume at, if the response
    /// has become full.
    fn read_versions(&mut self, part: &KeyRange, changes: &mut Vec<FeedChange>) -> Result<Option<Bytes>, MvccError> {
        let mut ranges_to_scan = self.ranges_to_scan.intersection_with(part).peekable();
        let mut versions = None;
        let mut from = part.start.clone();
        loop {
            // The next stretch of engine keys to read is a range of the catch-up scan, or the rest of a listed key.
            let listed_key = self.logged_versions.first_key_from(&from).filter(|key| part.contains(key));
            let unlisted_range = ranges_to_scan.next_if(|range| listed_key.is_none_or(|key| range.start <= *key));
            let (start, end) = match (unlisted_range, listed_key) {
                (Some(range), _) => (range.start.max(from), range.end),
                (None, Some(key)) => {
                    let user_key = &key[..key.len().saturating_sub(codec::TS_LEN)];
                    (Bytes::copy_from_slice(key), codec::behind_versions(user_key).into())
                }
                (None, None) => return Ok(None),
            };

            // The cursor is opened only once there is something to read.
            let versions = match &mut versions {
                Some(versions) => versions,
                none => none.insert(ForwardVersionCursor::open(self.snapshot, part, &start)?),
            };
            versions.advance_to(&start, STEPS_BEFORE_VERSION_SEEK)?;
            while let Some(engine_key) = versions.key().filter(|key| end.is_empty() || *key < &end[..]) {
                if self.is_full() {
                    return Ok(Some(Bytes::copy_from_slice(engine_key)));
                }
                changes.extend(self.read_version(versions)?);
            }

            // Continue at the cursor: the snapshot has no version between the end of this stretch and there.
            from = match versions.key() {
                Some(key) => Bytes::copy_from_slice(key),
                None => return Ok(None),
            };
        }
    }

    /// Returns the change that the version under the cursor makes, if any, and moves past that version.
    fn read_version(&mut self, versions: &mut ForwardVersionCursor<'_>) -> Result<Option<FeedChange>, MvccError> {
        self.visited_versions += 1;
        let engine_key = versions.cursor.key();
        let query = self.query;
        let Some((key, commit_ts)) = codec::split_versioned(engine_key) else {
            return Err(MvccError::corrupt(engine_key, "too short for a versioned key"));
        };

        if !query.includes_commit_ts(commit_ts) {
            // Skip to the key's first version in the interval, or past its older ones.
            let mut target = std::mem::take(&mut versions.seek_key_buffer);
            if commit_ts > query.until_commit_ts {
                codec::versioned_into(&mut target, key, query.until_commit_ts);
            } else {
                codec::versioned_into(&mut target, key, Timestamp::ZERO);
                target.push(0);
            }
            versions.advance_to(&target, STEPS_BEFORE_SEEK)?;
            versions.seek_key_buffer = target;
            return Ok(None);
        }

        let version = Version::decode(key, versions.cursor.value())?;
        // Only a bulk load commits at its start timestamp.
        if version.kind == WriteKind::Lock || version.start_ts == commit_ts {
            versions.step()?;
            return Ok(None);
        }

        self.bytes_read += size_of::<FeedChange>();
        let mut change = FeedChange {
            key: self.copy_to_arena(key),
            commit_ts: commit_ts.0,
            start_ts: version.start_ts.0,
            value: (version.kind == WriteKind::Put).then(|| self.copy_to_arena(version.value)),
            old_value: None,
            row_end: version.row_end().map(|end| *end),
            history: self.copy_to_arena(version.history),
        };
        self.bytes_read += change.row_end.as_ref().map_or(0, |end| end.new_key.len());

        // The old value is that of the next older version that is a put or a delete.
        versions.step()?;
        while query.wants_old_values && versions.is_on_key(&change.key) {
            let older = Version::decode(&change.key, versions.cursor.value())?;
            if older.kind != WriteKind::Lock {
                change.old_value = (older.kind == WriteKind::Put).then(|| self.copy_to_arena(older.value));
                break;
            }
            versions.step()?;
        }
        Ok(Some(change))
    }

    /// Copies `bytes` into a buffer that many changes share, and counts them towards the response's size.
    fn copy_to_arena(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.is_empty() {
            return Bytes::new();
        }
        if self.arena.capacity() < bytes.len() {
            self.arena = BytesMut::with_capacity(ARENA_BYTES.max(bytes.len()));
        }
        self.bytes_read += bytes.len();
        self.arena.extend_from_slice(bytes);
        self.arena.split().freeze()
    }
}

/// A cursor over the versions of one range, which only moves forwards.
struct ForwardVersionCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    /// Whether the cursor is on a record.
    is_valid: bool,
    /// A buffer for the targets of seeks.
    seek_key_buffer: Vec<u8>,
}

impl<'a> ForwardVersionCursor<'a> {
    fn open(snapshot: &'a dyn Snapshot, range: &KeyRange, start: &[u8]) -> Result<Self, MvccError> {
        let mut cursor = snapshot.cursor(Cf::Data, &range.start, &range.end);
        let is_valid = cursor.seek(start)?;
        Ok(ForwardVersionCursor { cursor, is_valid, seek_key_buffer: Vec::new() })
    }

    /// Returns the engine key under the cursor; `None` at the end of the range.
    fn key(&self) -> Option<&[u8]> {
        self.is_valid.then(|| self.cursor.key())
    }

    /// Returns whether the cursor is on a version of the user key `key`.
    fn is_on_key(&self, key: &[u8]) -> bool {
        self.key().and_then(codec::split_versioned).is_some_and(|(user_key, _)| user_key == key)
    }

    fn step(&mut self) -> Result<(), MvccError> {
        self.is_valid = self.cursor.next()?;
        Ok(())
    }

    /// Moves to the first record from `target` on, unless the cursor is already past it. Tries `max_steps` steps before
    /// a seek.
    fn advance_to(&mut self, target: &[u8], max_steps: usize) -> Result<(), MvccError> {
        let mut steps = 0;
        while self.key().is_some_and(|key| key < target) {
            self.is_valid = if steps < max_steps { self.cursor.next()? } else { self.cursor.seek(target)? };
            steps += 1;
        }
        Ok(())
    }
}
