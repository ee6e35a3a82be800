//! A segment: one key range of the row cache. It is loaded from an engine snapshot, and then updated with every write.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp};
use raftstore::engine::Snapshot;
use smallvec::SmallVec;

use super::{LARGEST_VALUE_BYTES, ScanStop};
use crate::storage::{
    codec,
    mvcc::{
        MvccError, Reader, Version, WriteKind,
        reader::{LatestState, NewestWrite},
        version_cursor::STEPS_BEFORE_SEEK,
    },
};

/// The size limit of a newly loaded segment (cached key range), in bytes of keys and values.
const MAX_SEGMENT_BYTES: usize = 32 << 10;
/// Maximum number of records of the lock column family that are examined when a segment is loaded.
const MAX_LOCKS_SCANNED_PER_LOAD: usize = 1024;
/// The number of keys prefetched together: about as many cache misses as a CPU core can have outstanding.
pub(super) const KEYS_PER_CPU_PREFETCH: usize = 16;
/// Memory overhead of a segment, in addition to its rows.
const SEGMENT_OVERHEAD_BYTES: usize = 2 * size_of::<Segment>() + 64;

/// The cached metadata of one key's newest version. Keep it small: it is already larger than a typical index entry.
#[derive(Clone, Copy, Default)]
struct Row {
    /// The commit timestamp of the newest version; zero if there is none.
    commit_ts: Timestamp,
    start_ts: Timestamp,
    /// The offset of the row's key in [`Segment::key_value_buffer`]. The value directly follows the key.
    offset: u32,
    key_len: u32,
    /// The length of the value, at most [`LARGEST_VALUE_BYTES`].
    value_len: u16,
    /// For how many milliseconds before `commit_ts` the row was only updated, not deleted or moved. Zero if unknown.
    update_only_period_ms: u16,
    /// Whether the newest version is a put, a delete, or no change. `None` if the key has no version, and is cached
    /// only because it was locked.
    newest_write_kind: Option<WriteKind>,
    has_value: bool,
    is_locked: bool,
}

const _: () = assert!(size_of::<Row>() == 32 && LARGEST_VALUE_BYTES <= u16::MAX as usize);

impl Row {
    fn key<'a>(&self, records: &'a [u8]) -> &'a [u8] {
        &records[self.offset as usize..][..self.key_len as usize]
    }

    fn value<'a>(&self, records: &'a [u8]) -> Option<&'a [u8]> {
        self.has_value.then(|| &records[self.value_offset()..][..self.value_len.into()])
    }

    fn value_offset(&self) -> usize {
        self.offset as usize + self.key_len as usize
    }

    fn key_and_value_len(&self) -> usize {
        self.key_len as usize + usize::from(self.value_len)
    }

    fn newest_write(&self) -> Option<NewestWrite> {
        self.newest_write_kind.map(|kind| NewestWrite { commit_ts: self.commit_ts, start_ts: self.start_ts, kind })
    }

    /// Returns a timestamp above which no version has deleted or moved the row, if one is known. See
    /// [`LatestState::same_row_since`].
    fn not_deleted_or_moved_since(&self) -> Option<Timestamp> {
        let since_ms = self.commit_ts.physical_ms() - u64::from(self.update_only_period_ms);
        (self.update_only_period_ms > 0).then(|| Timestamp::new(since_ms + 1, 0))
    }

    /// Returns whether the entry is a tombstone older than `ts`, so that no read from `ts` on finds a row or lock.
    fn is_tombstone_before(&self, ts: Timestamp) -> bool {
        !self.has_value && !self.is_locked && self.commit_ts < ts
    }

    /// Appends `key` and `value` to `records`, and returns this row's metadata pointing to them.
    fn append_key_and_value(self, records: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) -> Row {
        let offset = records.len() as u32;
        let has_value = value.is_some();
        let value = value.unwrap_or_default();
        records.extend_from_slice(key);
        records.extend_from_slice(value);
        Row { offset, key_len: key.len() as u32, value_len: value.len() as u16, has_value, ..self }
    }
}

/// Returns the four bytes of `key` at offset `from` as a number, padded with zeros. Among keys with the same first
/// `from` bytes, these numbers follow the key order.
fn abbreviated_key(key: &[u8], from: usize) -> u32 {
    (from..from + 4).fold(0, |head, offset| head << 8 | u32::from(key.get(offset).copied().unwrap_or(0)))
}

/// Prefetches the cached rows of a group of keys into the CPU cache, if they lie in different segments.
///
/// A lookup has three dependent CPU cache misses: in `abbreviated_keys`, in `rows` and in `key_value_buffer`. Doing
/// each step for all keys before the next step lets the misses overlap (group prefetching; Chen, Ailamaki, Gibbons and
/// Mowry, ICDE 2004).
pub(super) fn prefetch_into_cpu_cache(group: &[(&Bytes, Option<&Segment>)]) {
    let [(_, Some(first)), _, .., (_, Some(last))] = group else { return };
    if std::ptr::eq(*first, *last) {
        return;
    }

    let mut positions = SmallVec::<(&Segment, usize), KEYS_PER_CPU_PREFETCH>::new();
    for (key, segment) in group.iter().filter_map(|(key, segment)| Some((key, (*segment)?))) {
        let head = abbreviated_key(key, segment.prefix_len);
        positions.push((segment, segment.abbreviated_keys.partition_point(|stored_head| *stored_head < head)));
    }

    // Each position in `rows` becomes an offset in `key_value_buffer`.
    for (segment, position) in &mut positions {
        *position = segment.rows.get(*position).map_or(0, |row| row.offset as usize);
    }

    // Touch the first three CPU cache lines of each record, so that they are loaded.
    for (segment, offset) in positions {
        std::hint::black_box([0, 64, 128].map(|ahead| segment.key_value_buffer.get(offset + ahead).copied()));
    }
}

/// The thresholds for pruning a segment's tombstones, the entries of deleted keys.
#[derive(Clone, Copy)]
pub(super) struct PruneThresholds {
    /// The cutoff timestamp: only tombstones of earlier deletes are removed.
    pub before: Timestamp,
    /// The minimum number of old tombstones that a segment must have before they are removed.
    pub min_rows: usize,
}

/// One key range of the row cache, with the newest version of each key. Keys deleted long ago may be left out.
pub struct Segment {
    pub(super) range: KeyRange,
    rows: Vec<Row>,
    /// For each row, the four key bytes that follow the common prefix. A binary search reads this compact array first,
    /// to avoid CPU cache misses on the full keys.
    abbreviated_keys: Vec<u32>,
    /// Length of the prefix that all keys of the range share.
    prefix_len: usize,
    /// The keys and values of all rows. Overwritten ones stay as garbage until the buffer is full and gets compacted.
    key_value_buffer: Vec<u8>,
    /// The commit timestamp of the newest tombstone that was pruned from this segment, or zero. Reads at older
    /// timestamps cannot rely on the segment.
    max_pruned_ts: Timestamp,
    /// The lowest and the highest of the deleted keys that were removed (pruned) from this segment.
    pruned_tombstone_bounds: Option<Box<(Bytes, Bytes)>>,
    was_recently_used: AtomicBool,
}

impl Segment {
    /// Returns the key in the uncached range `gap` at which to start a new segment. `gap` ends at the key that a read
    /// has missed. The result is about half a segment before that key, so that its neighbours on both sides get cached.
    pub fn start_in(snapshot: &dyn Snapshot, gap: &KeyRange, max_rows: usize) -> Result<Bytes, MvccError> {
        let mut cursor = snapshot.cursor(Cf::Data, &gap.start, &gap.end);
        let mut start = gap.end.to_vec();
        let mut records = 0;
        let mut bytes = 0;

        // Walk backwards from the missed key, until half a segment is full or a value is too large to cache.
        let mut is_valid = cursor.seek_to_last()?;
        while is_valid {
            records += 1;
            bytes += cursor.key().len() + cursor.value().len();
            let fits = records <= max_rows / 2
                && bytes <= MAX_SEGMENT_BYTES / 2
                && cursor.value().len() <= LARGEST_VALUE_BYTES;
            match codec::split_versioned(cursor.key()) {
                Some((key, _)) if fits && gap.contains(key) => key.clone_into(&mut start),
                _ => return Ok(start.into()),
            }
            is_valid = cursor.prev()?;
        }
        Ok(gap.start.clone())
    }

    /// Loads a segment of up to `max_rows` keys from the start of `range`. Returns `None` if the first value is too
    /// large to cache.
    pub fn read(snapshot: &dyn Snapshot, range: &KeyRange, max_rows: usize) -> Result<Option<Segment>, MvccError> {
        // Let the cursor run past `range.end`. That boundary may lie between a user key and its versions, which would
        // otherwise be missed.
        let upper = if range.end.is_empty() { Vec::new() } else { codec::behind_versions(&range.end) };
        let mut cursor = snapshot.cursor(Cf::Data, &range.start, &upper);
        let mut range = KeyRange::new(range.start.to_vec(), range.end.to_vec());

        // A buffer that grows is copied at each doubling. This one is allocated once, and shrunk when it is complete.
        let mut records = Vec::with_capacity(MAX_SEGMENT_BYTES + LARGEST_VALUE_BYTES);
        let mut rows = Vec::with_capacity(max_rows);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            let Some((key, commit_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(MvccError::corrupt(cursor.key(), "too short for a versioned key"));
            };
            if !range.end.is_empty() && *key >= *range.end {
                break;
            }

            // A version that only records a lock leaves the key the value of an older one.
            let Version { kind, start_ts, value, .. } = Version::decode(key, cursor.value())?;
            let older_value = if kind == WriteKind::Lock { Reader::new(snapshot).get(key, commit_ts)? } else { None };
            let value = if kind == WriteKind::Put { Some(value) } else { older_value.as_deref() };

            let is_large = value.is_some_and(|value| value.len() > LARGEST_VALUE_BYTES);
            if is_large || rows.len() == max_rows || records.len() >= MAX_SEGMENT_BYTES {
                range.end = Bytes::copy_from_slice(key);
                break;
            }

            let row = Row { commit_ts, start_ts, newest_write_kind: Some(kind), ..Row::default() }
                .append_key_and_value(&mut records, key, value);
            rows.push(row);

            // Skip the key's older versions.
            let key = row.key(&records);
            let mut steps = 0;
            while is_valid && codec::split_versioned(cursor.key()).is_some_and(|(user_key, _)| user_key == key) {
                steps += 1;
                is_valid = if steps > STEPS_BEFORE_SEEK {
                    cursor.seek(&codec::behind_versions(key))?
                } else {
                    cursor.next()?
                };
            }
        }

        // The end of a run does not name its keys, so a mark of theirs would stay for good.
        if range.is_empty() || snapshot.runs().depth(&range.start, &range.end) > 0 {
            return Ok(None);
        }

        // The segment must know every lock of its range, so it ends where the search for them has stopped.
        let (locks, resume_key) = Reader::new(snapshot).locks_where(&range, MAX_LOCKS_SCANNED_PER_LOAD, |_| true)?;
        range.end = resume_key.unwrap_or(range.end);
        rows.retain(|row| range.contains(row.key(&records)));

        let mut segment = Segment {
            range,
            rows,
            abbreviated_keys: Vec::new(),
            prefix_len: 0,
            key_value_buffer: records,
            max_pruned_ts: Timestamp::ZERO,
            pruned_tombstone_bounds: None,
            was_recently_used: true.into(),
        };
        segment.key_value_buffer.shrink_to_fit();
        segment.rebuild_abbreviated_keys();
        for lock in &locks {
            segment.mark_locked(&lock.key);
        }
        Ok(Some(segment))
    }

    /// Recomputes `abbreviated_keys`, the four bytes of each key that a search compares first. Call it after the
    /// segment's range has changed or rows were removed.
    fn rebuild_abbreviated_keys(&mut self) {
        self.rows.shrink_to_fit();
        self.prefix_len = self.range.start.iter().zip(&self.range.end).take_while(|(a, b)| a == b).count();
        self.abbreviated_keys =
            self.rows.iter().map(|row| abbreviated_key(row.key(&self.key_value_buffer), self.prefix_len)).collect();
    }

    /// Compacts the buffer of keys and values, dropping overwritten ones. `spare` computes the extra capacity from the
    /// bytes in use.
    fn compact_buffer(&mut self, spare: impl FnOnce(usize) -> usize) {
        let used_bytes = self.rows.iter().map(Row::key_and_value_len).sum::<usize>();
        let old_records =
            std::mem::replace(&mut self.key_value_buffer, Vec::with_capacity(used_bytes + spare(used_bytes)));
        for row in &mut self.rows {
            *row = row.append_key_and_value(&mut self.key_value_buffer, row.key(&old_records), row.value(&old_records));
        }
    }

    /// Removes the keys from `end` on. `end` must lie in the segment's range.
    pub(super) fn truncate(&mut self, end: &[u8]) {
        self.rows.truncate(self.find(end).unwrap_or_else(|position| position));
        self.range.end = Bytes::copy_from_slice(end);
        self.pruned_tombstone_bounds.take_if(|bounds| *bounds.1 >= *end);
        self.compact_buffer(|_| 0);
        self.rebuild_abbreviated_keys();
    }

    /// Truncates the segment to its first `max_rows` rows, if it has more than twice that many.
    pub(super) fn truncate_if_too_many_rows(&mut self, max_rows: usize) {
        if self.rows.len() > 2 * max_rows {
            let end = self.rows[max_rows].key(&self.key_value_buffer).to_vec();
            self.truncate(&end);
        }
    }

    /// Removes the entries of keys that were deleted before `before`, if there are at least `min_rows` of them.
    /// Afterwards, reads with snapshots from before those deletes cannot use the segment.
    pub(super) fn prune_tombstones(&mut self, PruneThresholds { before, min_rows }: PruneThresholds) {
        let tombstones = || self.rows.iter().filter(|row| row.is_tombstone_before(before));
        if tombstones().count() < min_rows {
            return;
        }

        // Remember the newest removed delete, and the bounds of the removed keys. Older snapshots may still see those
        // rows.
        let key_of = |row: &Row| Bytes::copy_from_slice(row.key(&self.key_value_buffer));
        let keys = tombstones().next().map(key_of).zip(tombstones().next_back().map(key_of));
        self.max_pruned_ts = tombstones().map(|row| row.commit_ts).fold(self.max_pruned_ts, Timestamp::max);
        self.extend_pruned_delete_range(keys);

        self.rows.retain(|row| !row.is_tombstone_before(before));
        self.compact_buffer(|_| 0);
        self.rebuild_abbreviated_keys();
    }

    fn extend_pruned_delete_range(&mut self, keys: Option<(Bytes, Bytes)>) {
        let all_bounds = self.pruned_tombstone_bounds.take().map(|bounds| *bounds).into_iter().chain(keys);
        let hull = all_bounds.reduce(|(low, high), (other_low, other_high)| (low.min(other_low), high.max(other_high)));
        self.pruned_tombstone_bounds = hull.map(Box::new);
    }

    /// Returns the first key, in scan order, of the deleted keys that were dropped from this segment. Returns `None` if
    /// there is none, or if `ts` is too old for the segment to serve.
    pub(super) fn first_pruned_deleted_key(&self, ts: Timestamp, reverse: bool) -> Option<&Bytes> {
        let (lowest, highest) = self.pruned_tombstone_bounds.as_deref().filter(|_| ts >= self.max_pruned_ts)?;
        Some(if reverse { highest } else { lowest })
    }

    /// Returns whether the segment has no rows and ends where `next` begins.
    pub(super) fn is_empty_predecessor_of(&self, next: &Segment) -> bool {
        self.rows.is_empty() && !self.range.end.is_empty() && self.range.end == next.range.start
    }

    /// Extends this segment's range over `empty`, a segment without rows that directly precedes it
    /// ([`Segment::is_empty_predecessor_of`]).
    pub(super) fn merge_empty_predecessor(&mut self, empty: Segment) {
        self.range.start = empty.range.start;
        self.max_pruned_ts = self.max_pruned_ts.max(empty.max_pruned_ts);
        self.extend_pruned_delete_range(empty.pruned_tombstone_bounds.map(|keys| *keys));
        self.rebuild_abbreviated_keys();
    }

    /// Returns the segment's memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        SEGMENT_OVERHEAD_BYTES
            + self.key_value_buffer.capacity()
            + self.rows.capacity() * (size_of::<Row>() + size_of::<u32>())
    }

    pub(super) fn ends_after_key(&self, key: &[u8]) -> bool {
        self.range.end.is_empty() || *key < *self.range.end
    }

    /// Whether the segment was read since the last call.
    pub(super) fn take_used_flag(&mut self) -> bool {
        std::mem::take(self.was_recently_used.get_mut())
    }

    /// Binary-searches the rows for `key`, which must lie in the segment's range.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let head = abbreviated_key(key, self.prefix_len);
        let first = self.abbreviated_keys.partition_point(|stored_head| *stored_head < head);
        let end = self.abbreviated_keys.partition_point(|stored_head| *stored_head <= head);
        self.rows[first..end]
            .binary_search_by(|row| row.key(&self.key_value_buffer).cmp(key))
            .map(|position| first + position)
            .map_err(|position| first + position)
    }

    fn mark_recently_used(&self) {
        // Load before storing, to avoid writing to a cache line that other CPU cores share.
        if !self.was_recently_used.load(Ordering::Relaxed) {
            self.was_recently_used.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the segment's range extends at least to `end`. An empty `end` means the end of the key space.
    pub(super) fn extends_to(&self, end: &[u8]) -> bool {
        self.range.end.is_empty() || (!end.is_empty() && *end <= *self.range.end)
    }

    /// Scans the rows of `rest` that lie in this segment, where the scan must begin. See [`super::RowCache::scan`].
    pub(super) fn scan(
        &self,
        rest: &mut KeyRange,
        (ts, pruning): (Timestamp, PruneThresholds),
        reverse: bool,
        mut accept: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> ScanStop {
        // A snapshot from before a removed tombstone may see a row that the segment no longer has.
        if ts < self.max_pruned_ts {
            return ScanStop::Gap;
        }
        self.mark_recently_used();

        // The positions of the rows that lie in `rest`.
        let position_of = |key: &[u8]| self.find(key).unwrap_or_else(|position| position);
        let has_start = !reverse || rest.start >= self.range.start;
        let has_end = !rest.end.is_empty() && self.ends_after_key(&rest.end);
        let first = if has_start { position_of(&rest.start) } else { 0 };
        let end = if has_end { position_of(&rest.end) } else { self.rows.len() };

        let key_of = |row: &Row| Bytes::copy_from_slice(row.key(&self.key_value_buffer));
        let mut tombstones = 0;
        for step in first..end {
            let position = if reverse { end - 1 - (step - first) } else { step };
            let row = &self.rows[position];
            // Stop at a row that only the engine can answer for, when the caller has enough, or after many old
            // tombstones.
            let stop = if row.is_locked || row.commit_ts > ts {
                ScanStop::Unknown(key_of(row))
            } else if let Some(value) = row.value(&self.key_value_buffer) {
                if accept(row.key(&self.key_value_buffer), value) {
                    continue;
                }
                ScanStop::Border
            } else {
                tombstones += usize::from(row.is_tombstone_before(pruning.before));
                if tombstones < pruning.min_rows {
                    continue;
                }
                ScanStop::Tombstones(key_of(row))
            };

            // The row was not returned, so it stays in `rest`.
            if !reverse {
                rest.start = key_of(row);
            } else if step > first {
                rest.end = key_of(&self.rows[position + 1]);
            }
            return stop;
        }

        // The segment is used up. The scan goes on if `rest` reaches beyond it.
        if reverse && !has_start {
            rest.end = self.range.start.clone();
        } else if !reverse && !self.extends_to(&rest.end) {
            rest.start = self.range.end.clone();
        } else {
            return ScanStop::End;
        }
        ScanStop::Border
    }

    /// Returns the cached entry of `key`, or an empty entry if the segment has none.
    fn row_or_placeholder(&self, key: &[u8]) -> Row {
        self.mark_recently_used();
        self.find(key).map_or_else(|_| Row::default(), |position| self.rows[position])
    }

    /// Returns the newest state of `key`, or `None` if it is locked or unknown. See [`super::RowCache::latest`].
    pub(super) fn newest_state_of_key(&self, key: &[u8]) -> Option<LatestState> {
        let row = self.row_or_placeholder(key);
        let may_be_pruned = row.newest_write_kind.is_none() && self.max_pruned_ts != Timestamp::ZERO;
        if row.is_locked || may_be_pruned {
            return None;
        }

        let value = row.value(&self.key_value_buffer).map(Bytes::copy_from_slice);
        Some(LatestState { newest: row.newest_write(), value, same_row_since: row.not_deleted_or_moved_since() })
    }

    /// Returns the value of `key` at `ts`: `Some(None)` if it has no row, `None` if the segment cannot tell. See
    /// [`super::RowCache::values_at`].
    pub(super) fn value_at_ts(&self, key: &[u8], ts: Timestamp) -> Option<Option<Bytes>> {
        let row = self.row_or_placeholder(key);
        let is_known = !row.is_locked && self.last_change_ts_bound(&row) <= ts;
        is_known.then(|| row.value(&self.key_value_buffer).map(Bytes::copy_from_slice))
    }

    /// Returns a timestamp after which the key of `row` has not changed. A key without a cached version may be a
    /// deleted key whose entry was dropped. For such a key, this returns the time of the newest dropped delete.
    fn last_change_ts_bound(&self, row: &Row) -> Timestamp {
        if row.newest_write_kind.is_some() { row.commit_ts } else { self.max_pruned_ts }
    }

    /// Returns the position of a key's row. Inserts a row without a version if there is none.
    fn find_or_insert_row(&mut self, key: &[u8]) -> usize {
        let position = match self.find(key) {
            Ok(position) => return position,
            Err(position) => position,
        };

        self.reserve(key.len());
        self.abbreviated_keys.insert(position, abbreviated_key(key, self.prefix_len));
        self.rows.insert(position, Row::default().append_key_and_value(&mut self.key_value_buffer, key, None));
        position
    }

    /// Makes sure that `bytes` more fit into the buffer of keys and values. A full buffer is compacted, and gets 25%
    /// spare capacity.
    fn reserve(&mut self, bytes: usize) {
        if self.key_value_buffer.len() + bytes > self.key_value_buffer.capacity() {
            self.compact_buffer(|used| bytes + (used + bytes) / 4);
        }
    }

    /// Applies a new version. Returns false if the segment must be dropped.
    pub(super) fn put_version(&mut self, key: &[u8], commit_ts: Timestamp, record: &[u8]) -> bool {
        let Ok(version @ Version { kind, start_ts, value, .. }) = Version::decode(key, record) else { return false };
        let position = self.find_or_insert_row(key);
        let mut row = self.rows[position];
        // The segment holds neither a large value nor a version below the key's newest.
        if value.len() > LARGEST_VALUE_BYTES || self.last_change_ts_bound(&row) > commit_ts {
            return false;
        }

        // Track for how long the key has held the same row. A delete or a move of the row restarts the count.
        let same_row_for_ms =
            u64::from(row.update_only_period_ms) + commit_ts.physical_ms() - row.commit_ts.physical_ms();
        let is_same_row = row.has_value && version.row_end().is_none();
        row.update_only_period_ms = if is_same_row { u16::try_from(same_row_for_ms).unwrap_or(u16::MAX) } else { 0 };

        match kind {
            WriteKind::Lock => {}
            WriteKind::Delete => row.has_value = false,
            // A value that fits overwrites the old one in place.
            WriteKind::Put if value.len() <= row.value_len.into() => {
                self.key_value_buffer[row.value_offset()..][..value.len()].copy_from_slice(value);
                row.value_len = value.len() as u16;
                row.has_value = true;
            }
            WriteKind::Put => {
                self.reserve(key.len() + value.len());
                row = row.append_key_and_value(&mut self.key_value_buffer, key, Some(value));
            }
        }
        self.rows[position] = Row { commit_ts, start_ts, newest_write_kind: Some(kind), ..row };
        true
    }

    /// Returns whether the segment stays valid when garbage collection deletes the version of `key` at `commit_ts`. It
    /// does, unless that is the cached version.
    pub(super) fn stays_valid_after_gc(&self, key: &[u8], commit_ts: Timestamp) -> bool {
        let newest = self.find(key).ok().and_then(|position| self.rows[position].newest_write());
        newest.is_none_or(|newest| newest.commit_ts != commit_ts)
    }

    pub(super) fn mark_locked(&mut self, key: &[u8]) {
        let position = self.find_or_insert_row(key);
        self.rows[position].is_locked = true;
    }

    pub(super) fn mark_key_unlocked(&mut self, key: &[u8]) {
        if let Ok(position) = self.find(key) {
            self.rows[position].is_locked = false;
        }
    }
}
