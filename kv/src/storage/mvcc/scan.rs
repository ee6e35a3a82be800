//! Scans a range at a timestamp, forwards or backwards, one page (a bounded batch of rows) at a time. It only reads an
//! engine snapshot.
//!
//! Two cursors run side by side, one over locks and one over versions. A step is cheaper than a seek, so the cursor
//! skips irrelevant versions with a few steps first, and seeks only if those were not enough:
//!
//! ```text
//!   a@9 a@7 a@5 a@3 a@1 b@8      read at 5: two steps reach a@5, three more reach b@8
//!   a@99 a@98 … a@6 a@5 b@8      read at 5: STEPS_BEFORE_SEEK steps, then a seek to a@5
//! ```
//!
//! Rows are read in small batches, and the lock cursor is limited to the key range of the current one. The
//! reason: a large committed transaction leaves its deleted locks as engine tombstones, and a cursor steps over these
//! until it finds a live lock. Without the limit, every page would step over the tombstones of all later pages.

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp, wire::LockRecord};
use raftstore::engine::{Cursor, Snapshot, run::lock_cursor};

use super::{
    BypassedLocks,
    error::MvccError,
    lock::{self, LockCfRecord, WriteKind},
    reader::LockCheck,
    spilled::OwnWrite,
    version::Version,
    version_cursor::STEPS_BEFORE_SEEK,
};
use crate::storage::codec;

/// Maximum number of rows that a scan reads before it checks their locks. Each such batch opens a new lock cursor,
/// which costs about as much as reading a few rows.
const MAX_BATCH_ROWS: u64 = if cfg!(test) { 2 } else { 512 };
/// Maximum bytes of rows that are read before their locks are checked, so that they stay in the CPU cache.
const MAX_BATCH_BYTES: u64 = 64 << 10;
/// Maximum number of records examined for one page of results. Bounds the response time of a scan over deleted rows.
pub(super) const MAX_VISITED_RECORDS: usize = if cfg!(test) { 2_000 } else { 200_000 };

/// The timestamp, limits and direction of a scan.
#[derive(Clone, Copy, Debug)]
pub struct ScanSpec {
    /// The timestamp to read at.
    pub read_ts: Timestamp,
    /// Maximum number of rows.
    pub limit: u64,
    /// The page of results ends once its keys and values reach this many bytes.
    pub max_bytes: u64,
    /// Whether to scan from the end to the start.
    pub reverse: bool,
    /// If set, the scan returns only keys that were written or deleted after this timestamp. A deleted key has an empty
    /// value. Only for forward scans.
    pub changed_after: Option<Timestamp>,
}

/// The reason why a page of scan results ended.
#[derive(Clone, Debug, PartialEq)]
pub enum PageEnd {
    /// The whole range was scanned.
    Done,
    /// A limit was reached. Resume at this key (inclusive forwards, exclusive backwards).
    More(Bytes),
    /// This lock blocks the scan at its first row. A scan that has already returned rows ends with `More` instead, and
    /// its next call reports the lock.
    Locked(LockRecord),
}

/// Scans one page of `range`, and calls `on_row` with each visible key and value. `bypass` names the locks that do not
/// block the scan, including the reading transaction's own. Returns why the scan stopped, and the number of rows.
pub fn scan_page(
    snapshot: &dyn Snapshot,
    range: &KeyRange,
    spec: ScanSpec,
    bypass: &BypassedLocks,
    mut on_row: impl FnMut(&[u8], &[u8]) -> Result<(), MvccError>,
) -> Result<(PageEnd, u64), MvccError> {
    let mut versions = VersionScanner::new(snapshot, range, spec)?;
    let mut batch = RowBatch::new(range);
    batch.read_next_batch(&mut versions, spec.limit, spec.max_bytes)?;
    let mut locks = LockScanner::new(snapshot, &batch.range, spec, bypass)?;

    let mut rows = 0u64;
    let mut bytes = 0u64;
    let mut last_key = Vec::new();
    loop {
        // While the batch has no lock left, most of its rows need no check.
        if !locks.is_valid && locks.visited_records < MAX_VISITED_RECORDS {
            batch.emit_rows(spec, &mut rows, &mut bytes, &mut on_row)?;
        }

        // Look at the locks up to the next row. An own write among them comes before that row, or replaces it.
        let row_key = batch.next_row_key();
        let own_write = match locks.next_blocking_or_own_lock(row_key)? {
            Some(EncounteredLock::Blocked(lock)) => {
                return Ok(match rows {
                    0 => (PageEnd::Locked(lock), 0),
                    _ if spec.reverse => (PageEnd::More(last_key.into()), rows),
                    _ => (PageEnd::More(lock.key), rows),
                });
            }
            Some(EncounteredLock::Bound(resume_key)) => return Ok((PageEnd::More(resume_key), rows)),
            Some(EncounteredLock::Own(own_write)) => Some(own_write),
            None => None,
        };

        // The limit on examined versions is only checked before the next batch of rows is read. The rows of the current
        // batch are already in memory, so returning them is cheap.
        let is_full = rows >= spec.limit || bytes >= spec.max_bytes || locks.visited_records >= MAX_VISITED_RECORDS;
        let own_key = own_write.as_ref().map(|(key, _)| key.as_ref());
        let Some(next_key) = own_key.or(row_key) else {
            // The batch is used up: end the page, or read the next batch.
            let Some(boundary) = batch.resume_key() else { return Ok((PageEnd::Done, rows)) };
            if is_full || versions.visited_records + locks.visited_records >= MAX_VISITED_RECORDS {
                return Ok((PageEnd::More(boundary), rows));
            }
            batch.read_next_batch(&mut versions, spec.limit - rows, spec.max_bytes - bytes)?;
            locks.seek_range(snapshot, &batch.range)?;
            continue;
        };

        // A page ends only after its first key, so that every call makes progress.
        if is_full && !last_key.is_empty() {
            let resume_key = if spec.reverse { last_key.into() } else { Bytes::copy_from_slice(next_key) };
            return Ok((PageEnd::More(resume_key), rows));
        }

        let value = match &own_write {
            Some((_, OwnWrite::Value(value))) => Some(value.as_ref()),
            Some(_) => None,
            None => batch.next_row_value(),
        };
        if let Some(value) = value {
            on_row(next_key, value)?;
            rows += 1;
            bytes += (next_key.len() + value.len()) as u64;
        }

        last_key.clear();
        last_key.extend_from_slice(next_key);
        // Move past the batch's next row if it has this key. The row was either returned, or overridden by the
        // transaction's own write.
        if row_key.is_some_and(|key| key == last_key) {
            batch.advance_to_next_row();
        }
    }
}

/// A batch of consecutive visible rows, read before their locks are checked. `range` is the key range that the batch
/// covers.
struct RowBatch {
    /// The keys and values of all rows, concatenated.
    key_value_buffer: Vec<u8>,
    /// For each row, the offsets in `key_value_buffer` at which its key and its value end.
    row_end_offsets: Vec<(usize, usize)>,
    next_row_index: usize,
    range: KeyRange,
    /// The key range that is left after this batch, and the boundary key between the two. `None` at the end of the
    /// scan.
    remaining_range: Option<(KeyRange, Bytes)>,
    /// In a reverse scan, the last key that was examined. It becomes the lower boundary of this batch's range.
    last_key: Vec<u8>,
}

impl RowBatch {
    /// Creates an empty batch for a scan of `range`. `read_next_batch` loads the first rows.
    fn new(range: &KeyRange) -> Self {
        RowBatch {
            key_value_buffer: Vec::new(),
            row_end_offsets: Vec::new(),
            next_row_index: 0,
            range: KeyRange::default(),
            remaining_range: Some((range.clone(), Bytes::new())),
            last_key: Vec::new(),
        }
    }

    /// Replaces the batch by the next visible rows. The scan may still return `rows_left` rows and `bytes_left` bytes.
    fn read_next_batch(
        &mut self,
        versions: &mut VersionScanner<'_>,
        rows_left: u64,
        bytes_left: u64,
    ) -> Result<(), MvccError> {
        let Some((rest, _)) = self.remaining_range.take() else { return Ok(()) };
        self.key_value_buffer.clear();
        self.row_end_offsets.clear();
        self.next_row_index = 0;

        let max_rows = rows_left.min(MAX_BATCH_ROWS);
        let max_bytes = bytes_left.min(MAX_BATCH_BYTES);
        while versions.has_current_key {
            if let Some(value) = versions.value() {
                self.key_value_buffer.extend_from_slice(&versions.key);
                let key_end = self.key_value_buffer.len();
                self.key_value_buffer.extend_from_slice(value);
                self.row_end_offsets.push((key_end, self.key_value_buffer.len()));
            }
            if versions.spec.reverse {
                self.last_key.clone_from(&versions.key);
            }

            versions.advance()?;
            if self.row_end_offsets.len() as u64 >= max_rows
                || self.key_value_buffer.len() as u64 >= max_bytes
                || versions.visited_records >= MAX_VISITED_RECORDS
            {
                break;
            }
        }

        if !versions.has_current_key {
            self.range = rest;
            return Ok(());
        }

        // Split the range between this batch and the next.
        let boundary = Bytes::copy_from_slice(if versions.spec.reverse { &self.last_key } else { &versions.key });
        let lower = KeyRange::new(rest.start, boundary.clone());
        let upper = KeyRange::new(boundary.clone(), rest.end);
        let (range, rest) = if versions.spec.reverse { (upper, lower) } else { (lower, upper) };
        self.range = range;
        self.remaining_range = Some((rest, boundary));
        Ok(())
    }

    /// Returns the key at which to resume if the scan stops after this batch of rows, or `None` at the end of the
    /// range.
    fn resume_key(&self) -> Option<Bytes> {
        self.remaining_range.as_ref().map(|(_, boundary)| boundary.clone())
    }

    fn key_offset(&self) -> usize {
        self.next_row_index.checked_sub(1).map_or(0, |previous| self.row_end_offsets[previous].1)
    }

    /// Returns the key of the next row.
    fn next_row_key(&self) -> Option<&[u8]> {
        self.row_end_offsets
            .get(self.next_row_index)
            .map(|(key_end, _)| &self.key_value_buffer[self.key_offset()..*key_end])
    }

    fn next_row_value(&self) -> Option<&[u8]> {
        self.row_end_offsets.get(self.next_row_index).map(|(key_end, end)| &self.key_value_buffer[*key_end..*end])
    }

    /// The fast path for a batch without locks: passes its rows to `on_row`, and adds them to the counts `rows` and
    /// `key_value_buffer`. Stops before the batch's last row and before any limit of `spec`. The caller handles those
    /// cases, which need a resume key.
    fn emit_rows(
        &mut self,
        spec: ScanSpec,
        rows: &mut u64,
        bytes: &mut u64,
        mut on_row: impl FnMut(&[u8], &[u8]) -> Result<(), MvccError>,
    ) -> Result<(), MvccError> {
        while self.next_row_index + 1 < self.row_end_offsets.len() && *rows + 1 < spec.limit {
            let start = self.key_offset();
            let (key_end, end) = self.row_end_offsets[self.next_row_index];
            let total = *bytes + (end - start) as u64;
            if total >= spec.max_bytes {
                break;
            }

            on_row(&self.key_value_buffer[start..key_end], &self.key_value_buffer[key_end..end])?;
            *rows += 1;
            *bytes = total;
            self.advance_to_next_row();
        }
        Ok(())
    }

    fn advance_to_next_row(&mut self) {
        self.next_row_index += 1;
    }
}

/// Iterates over the user keys of a range, and finds the visible version of each.
struct VersionScanner<'a> {
    cursor: Box<dyn Cursor + 'a>,
    spec: ScanSpec,
    /// Whether the cursor is on a record.
    is_valid: bool,
    /// The user key that the scanner is on; empty before the first one.
    key: Vec<u8>,
    /// Whether `key` is valid. False once the scanner has passed the last key of the range.
    has_current_key: bool,
    has_visible_value: bool,
    /// The offset of the value within the version record that was decoded last.
    value_start: usize,
    /// In a reverse scan, a copy of the visible value. The cursor moves from old to new versions, so it has already
    /// passed the visible version when it finds the first one that is too new.
    value_copy: Vec<u8>,
    seek_key_buffer: Vec<u8>,
    visited_records: usize,
}

impl<'a> VersionScanner<'a> {
    fn new(snapshot: &'a dyn Snapshot, range: &KeyRange, spec: ScanSpec) -> Result<Self, MvccError> {
        let mut cursor = snapshot.cursor(Cf::Data, &range.start, &range.end);
        let is_valid = if spec.reverse { cursor.seek_to_last()? } else { cursor.seek_to_first()? };
        let mut versions = VersionScanner {
            cursor,
            spec,
            is_valid,
            key: Vec::new(),
            has_current_key: false,
            has_visible_value: false,
            value_start: 0,
            value_copy: Vec::new(),
            seek_key_buffer: Vec::new(),
            visited_records: 0,
        };
        versions.advance()?;
        Ok(versions)
    }

    /// Returns the current key's value at the read timestamp, or `None` if it has none.
    fn value(&self) -> Option<&[u8]> {
        if !self.has_visible_value {
            return None;
        }
        if self.spec.reverse {
            return Some(&self.value_copy);
        }
        // `value_start` was set when the cursor reached this record, so it need not be decoded again.
        Some(&self.cursor.value()[self.value_start..])
    }

    /// Moves to the next user key in the scan's direction, if there is one.
    fn advance(&mut self) -> Result<(), MvccError> {
        // In a forward scan the cursor is still on the visible version.
        let was_visible = std::mem::take(&mut self.has_visible_value);
        if was_visible && !self.spec.reverse {
            self.next_record()?;
        }
        self.has_current_key = if self.spec.reverse { self.advance_backward()? } else { self.advance_forward()? };
        Ok(())
    }

    /// Moves a forward scan to its next key, and leaves the cursor on that key's visible version, if it has one.
    /// Returns `false` at the end of the range.
    fn advance_forward(&mut self) -> Result<bool, MvccError> {
        if !self.key.is_empty() {
            self.skip_older_versions()?;
        }
        if !self.set_key_from_cursor()? {
            return Ok(false);
        }

        // Versions come newest first. Pass those above the snapshot, and those that only record a lock.
        let mut steps = 0;
        loop {
            let commit_ts = self.version_commit_ts()?;
            if commit_ts > self.spec.read_ts {
                steps += 1;
                if steps > STEPS_BEFORE_SEEK { self.seek_visible_version()? } else { self.next_record()? }
            } else {
                match self.decode_write_kind()? {
                    WriteKind::Lock => self.next_record()?,
                    kind => {
                        self.has_visible_value = match self.spec.changed_after {
                            Some(changed_after) => commit_ts > changed_after,
                            None => kind == WriteKind::Put,
                        };
                        return Ok(true);
                    }
                }
            }
            if !self.is_on_key() {
                return Ok(true);
            }
        }
    }

    /// Skips the remaining versions of the current key.
    fn skip_older_versions(&mut self) -> Result<(), MvccError> {
        for _ in 0..STEPS_BEFORE_SEEK {
            if !self.is_on_key() {
                return Ok(());
            }
            self.next_record()?;
        }

        // The key has many versions, so seek past its oldest possible one, which has timestamp zero.
        if self.is_on_key() {
            codec::versioned_into(&mut self.seek_key_buffer, &self.key, Timestamp::ZERO);
            self.seek_key_buffer.push(0);
            self.visited_records += 1;
            self.is_valid = self.cursor.seek(&self.seek_key_buffer)?;
        }
        Ok(())
    }

    /// Moves a reverse scan to its next key, and finds that key's visible version. The cursor starts on the key's
    /// oldest version, and ends on the oldest version of the preceding key. Returns `false` at the end of the range.
    fn advance_backward(&mut self) -> Result<bool, MvccError> {
        if !self.set_key_from_cursor()? {
            return Ok(false);
        }

        // Versions come oldest first, so each one up to the snapshot replaces the one before.
        let mut steps = 0;
        while self.is_on_key() && self.version_commit_ts()? <= self.spec.read_ts {
            steps += 1;
            if steps > STEPS_BEFORE_SEEK {
                self.seek_visible_in_reverse()?;
                self.visited_records += 1;
                self.is_valid = self.cursor.seek_for_prev(&self.key)?;
                return Ok(true);
            }
            match self.decode_write_kind()? {
                WriteKind::Put => self.copy_current_value()?,
                WriteKind::Delete => self.has_visible_value = false,
                WriteKind::Lock => {}
            }
            self.move_cursor_to_previous_record()?;
        }

        // Skip the remaining versions, which are newer than the snapshot.
        while self.is_on_key() {
            steps += 1;
            if steps > STEPS_BEFORE_SEEK {
                self.visited_records += 1;
                self.is_valid = self.cursor.seek_for_prev(&self.key)?;
            } else {
                self.move_cursor_to_previous_record()?;
            }
        }
        Ok(true)
    }

    /// In a reverse scan, seeks directly to the current key's visible version. Used if the key has too many old
    /// versions to step over.
    fn seek_visible_in_reverse(&mut self) -> Result<(), MvccError> {
        self.has_visible_value = false;
        self.seek_visible_version()?;
        while self.is_on_key() {
            match self.decode_write_kind()? {
                WriteKind::Put => return self.copy_current_value(),
                WriteKind::Delete => return Ok(()),
                WriteKind::Lock => self.next_record()?,
            }
        }
        Ok(())
    }

    fn copy_current_value(&mut self) -> Result<(), MvccError> {
        self.has_visible_value = true;
        self.value_copy.clear();
        self.value_copy.extend_from_slice(&self.cursor.value()[self.value_start..]);
        Ok(())
    }

    /// Makes the user key under the cursor the current one.
    fn set_key_from_cursor(&mut self) -> Result<bool, MvccError> {
        if !self.is_valid {
            return Ok(false);
        }
        let Some((user_key, _)) = codec::split_versioned(self.cursor.key()) else {
            return Err(MvccError::corrupt(self.cursor.key(), "too short for a versioned key"));
        };
        self.key.clear();
        self.key.extend_from_slice(user_key);
        Ok(true)
    }

    fn is_on_key(&self) -> bool {
        self.is_valid && codec::split_versioned(self.cursor.key()).is_some_and(|(user_key, _)| user_key == self.key)
    }

    fn version_commit_ts(&self) -> Result<Timestamp, MvccError> {
        match codec::split_versioned(self.cursor.key()) {
            Some((_, ts)) => Ok(ts),
            None => Err(MvccError::corrupt(self.cursor.key(), "too short for a versioned key")),
        }
    }

    /// Decodes the version under the cursor, notes where its value starts, and returns its kind.
    fn decode_write_kind(&mut self) -> Result<WriteKind, MvccError> {
        let record = self.cursor.value();
        let version = Version::decode(&self.key, record)?;
        self.value_start = record.len() - version.value.len();
        Ok(version.kind)
    }

    fn seek_visible_version(&mut self) -> Result<(), MvccError> {
        codec::versioned_into(&mut self.seek_key_buffer, &self.key, self.spec.read_ts);
        self.visited_records += 1;
        self.is_valid = self.cursor.seek(&self.seek_key_buffer)?;
        Ok(())
    }

    fn next_record(&mut self) -> Result<(), MvccError> {
        self.visited_records += 1;
        self.is_valid = self.cursor.next()?;
        Ok(())
    }

    fn move_cursor_to_previous_record(&mut self) -> Result<(), MvccError> {
        self.visited_records += 1;
        self.is_valid = self.cursor.prev()?;
        Ok(())
    }
}

/// Iterates over the locks of a range, in step with the scan of its versions.
struct LockScanner<'a> {
    cursor: Box<dyn Cursor + 'a>,
    spec: ScanSpec,
    bypassed_locks: &'a BypassedLocks,
    is_valid: bool,
    visited_records: usize,
}

/// The next lock that affects a scan.
enum EncounteredLock {
    Blocked(LockRecord),
    /// Too many locks were visited. The scan stops, and its next call resumes at this key.
    Bound(Bytes),
    Own((Bytes, OwnWrite)),
}

impl<'a> LockScanner<'a> {
    fn new(
        snapshot: &'a dyn Snapshot,
        range: &KeyRange,
        spec: ScanSpec,
        bypassed_locks: &'a BypassedLocks,
    ) -> Result<Self, MvccError> {
        let cursor = lock_cursor(snapshot, &range.start, &range.end);
        let mut locks = LockScanner { cursor, spec, bypassed_locks, is_valid: false, visited_records: 0 };
        locks.seek_to_start()?;
        Ok(locks)
    }

    /// Moves the lock scanner to `range`, the key range of the scan's next batch of rows.
    fn seek_range(&mut self, snapshot: &'a dyn Snapshot, range: &KeyRange) -> Result<(), MvccError> {
        self.cursor = lock_cursor(snapshot, &range.start, &range.end);
        self.seek_to_start()
    }

    fn seek_to_start(&mut self) -> Result<(), MvccError> {
        self.is_valid = if self.spec.reverse { self.cursor.seek_to_last()? } else { self.cursor.seek_to_first()? };
        Ok(())
    }

    /// Advances over the locks up to `key`, or over all if it is `None`. Stops at the first lock that blocks the read,
    /// or that holds a write of the reading transaction itself, and returns it.
    fn next_blocking_or_own_lock(&mut self, key: Option<&[u8]>) -> Result<Option<EncounteredLock>, MvccError> {
        let mut rollbacks = 0;
        while self.is_valid {
            let record = self.cursor.value();
            if lock::is_rollback(record) {
                rollbacks += 1;
                self.skip_rollback(rollbacks)?;
                continue;
            }

            let lock_key = self.cursor.key();
            let is_beyond = |key: &[u8]| if self.spec.reverse { lock_key < key } else { lock_key > key };
            if key.is_some_and(is_beyond) {
                return Ok(None);
            }

            let own_lock = match lock::decode(lock_key, record)? {
                LockCfRecord::Lock(lock) => match self.bypassed_locks.check_lock(lock_key, &lock, self.spec.read_ts) {
                    LockCheck::Blocked(lock) => return Ok(Some(EncounteredLock::Blocked(lock))),
                    LockCheck::Own(OwnWrite::Unchanged) | LockCheck::Nothing => None,
                    LockCheck::Own(own_write) => {
                        Some(EncounteredLock::Own((Bytes::copy_from_slice(lock_key), own_write)))
                    }
                },
                LockCfRecord::Rollback => None,
            };

            rollbacks = 0;
            self.visited_records += 1;

            // If the scan stops here because it has examined too many locks, it must resume at this same key, whose row
            // has not been returned yet.
            let stop = if own_lock.is_some() || self.visited_records < MAX_VISITED_RECORDS {
                own_lock
            } else if self.spec.reverse {
                Some(EncounteredLock::Bound(codec::behind_versions(lock_key).into()))
            } else {
                Some(EncounteredLock::Bound(Bytes::copy_from_slice(lock_key)))
            };
            self.is_valid = if self.spec.reverse { self.cursor.prev()? } else { self.cursor.next()? };
            if stop.is_some() {
                return Ok(stop);
            }
        }
        Ok(None)
    }

    /// Skips a rollback record. A contended key collects many of them, so this seeks after a few steps.
    fn skip_rollback(&mut self, rollbacks_in_a_row: usize) -> Result<(), MvccError> {
        if rollbacks_in_a_row <= STEPS_BEFORE_SEEK {
            self.is_valid = if self.spec.reverse { self.cursor.prev()? } else { self.cursor.next()? };
            return Ok(());
        }

        let Some((user_key, _)) = codec::split_versioned(self.cursor.key()) else {
            return Err(MvccError::corrupt(self.cursor.key(), "too short for a rollback record"));
        };
        // A rollback record's key is the user key plus a timestamp. Seek past all of this key's rollback records.
        self.is_valid = if self.spec.reverse {
            let user_key = user_key.to_vec();
            self.cursor.seek_for_prev(&user_key)?
        } else {
            let mut seek_key_buffer = Vec::with_capacity(user_key.len() + codec::TS_LEN + 1);
            codec::versioned_into(&mut seek_key_buffer, user_key, Timestamp::ZERO);
            seek_key_buffer.push(0);
            self.cursor.seek(&seek_key_buffer)?
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use raftstore::engine::{Engine, EngineError, WriteBatch, WriteOp, memory::MemoryEngine};

    use super::*;
    use crate::storage::mvcc::version;

    /// A snapshot that records the ranges of the lock cursors opened on it.
    struct RecordingSnapshot {
        inner: Arc<dyn Snapshot>,
        locks: Mutex<Vec<KeyRange>>,
    }

    impl Snapshot for RecordingSnapshot {
        fn runs(&self) -> &raftstore::engine::run::RunIndex {
            self.inner.runs()
        }

        fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.inner.get(cf, key)
        }
        fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
            if cf == Cf::Lock {
                self.locks.lock().push(KeyRange::new(lower.to_vec(), upper.to_vec()));
            }
            self.inner.cursor(cf, lower, upper)
        }
    }

    /// A scan over mostly deleted rows must not need many pages. Each page should examine a full `MAX_VISITED_RECORDS`
    /// records.
    #[test]
    fn few_rows_among_many_deleted_ones_take_few_pages() {
        const KEYS: u32 = 10_000;
        let engine = MemoryEngine::new();
        let put = |n: u32| {
            let kind = if n.is_multiple_of(500) { WriteKind::Put } else { WriteKind::Delete };
            let key = codec::versioned(&[b"k", &n.to_be_bytes()[..]].concat(), Timestamp(5));
            WriteOp::Put(Cf::Data, key, version::record(kind, Timestamp(4), b"v"))
        };
        engine.write(WriteBatch { ops: (0..KEYS).map(put).collect() }).unwrap();

        for reverse in [false, true] {
            let mut range = KeyRange::new("k", "l");
            let mut rows = 0;
            let mut pages = 0;
            loop {
                let spec =
                    ScanSpec { read_ts: Timestamp(9), limit: 1000, max_bytes: u64::MAX, reverse, changed_after: None };
                let page =
                    scan_page(&*engine.snapshot(), &range, spec, &BypassedLocks::default(), |_, _| Ok(())).unwrap();
                rows += page.1;
                pages += 1;
                match page.0 {
                    PageEnd::More(boundary) if reverse => range.end = boundary,
                    PageEnd::More(boundary) => range.start = boundary,
                    end => break assert_eq!(end, PageEnd::Done),
                }
            }
            assert_eq!(rows, u64::from(KEYS / 500));
            assert!(pages <= KEYS as usize / MAX_VISITED_RECORDS + 1, "{pages} pages");
        }
    }

    /// Each page of a scan must search for locks only in its own key range, because tombstones make that search slow.
    #[test]
    fn locks_are_looked_for_among_the_rows_of_the_page_alone() {
        let engine = MemoryEngine::new();
        let key = |n: u8| Bytes::from(vec![b'k', n]);
        let put = |n| {
            WriteOp::Put(
                Cf::Data,
                codec::versioned(&key(n), Timestamp(5)),
                version::record(WriteKind::Put, Timestamp(4), b"v"),
            )
        };
        engine.write(WriteBatch { ops: (0..100).map(put).collect() }).unwrap();

        for reverse in [false, true] {
            let mut range = KeyRange::new("k", "l");
            for page in 0..10 {
                let snapshot = RecordingSnapshot { inner: engine.snapshot(), locks: Mutex::default() };
                let spec =
                    ScanSpec { read_ts: Timestamp(9), limit: 10, max_bytes: u64::MAX, reverse, changed_after: None };
                let (end, rows) = scan_page(&snapshot, &range, spec, &BypassedLocks::default(), |_, _| Ok(())).unwrap();
                assert_eq!(rows, 10);
                let PageEnd::More(boundary) = end else {
                    assert_eq!((end, page), (PageEnd::Done, 9));
                    continue;
                };

                let KeyRange { start, end } = range;
                let before = KeyRange::new(start, boundary.clone());
                let behind = KeyRange::new(boundary, end);
                let (page_range, rest) = if reverse { (behind, before) } else { (before, behind) };

                // Together, the lock cursors that were opened must cover exactly the key range of this page of results.
                let mut lock_ranges = std::mem::take(&mut *snapshot.locks.lock());
                lock_ranges.sort_by(|a, b| a.start.cmp(&b.start));
                assert!(lock_ranges.windows(2).all(|two| two[0].end == two[1].start), "{lock_ranges:?}");
                let [first, last] = [&lock_ranges[0], &lock_ranges[lock_ranges.len() - 1]];
                assert_eq!(KeyRange::new(first.start.clone(), last.end.clone()), page_range);
                range = rest;
            }
        }
    }
}
