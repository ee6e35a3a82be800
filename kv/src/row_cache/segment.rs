//! One segment of the row cache: read from a snapshot, then kept current write by write.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp};
use raftstore::engine::Snapshot;

use super::{LARGEST_VALUE_BYTES, Visible};
use crate::{
    codec,
    mvcc::{
        Fault, Reader, Version, WriteKind,
        reader::{Latest, Newest},
        scan::STEPS_BEFORE_SEEK,
    },
};

/// Bytes of keys and values after which a new segment ends.
const SEGMENT_BYTES: usize = 32 << 10;
/// Records of the lock family that a fill looks at.
const LOCKS_VISITED: usize = 1024;
/// Memory of a segment beside its rows.
const OVERHEAD_BYTES: usize = 2 * size_of::<Segment>() + 64;

/// The newest state of one key.
pub(super) struct Row {
    /// The key, then the value.
    record: Bytes,
    key_len: u32,
    /// `None` for a key that only has a lock, or had one.
    newest: Option<Newest>,
    has_value: bool,
    is_locked: bool,
    /// The record has an allocation of its own. The other records share the fill's allocation.
    is_apart: bool,
}

impl Row {
    pub(super) fn key(&self) -> &[u8] {
        &self.record[..self.key_len as usize]
    }
    pub(super) fn shared_key(&self) -> Bytes {
        self.record.slice(..self.key_len as usize)
    }
    pub(super) fn bytes(&self) -> usize {
        self.record.len()
    }
    fn value(&self) -> Option<Bytes> {
        self.has_value.then(|| self.record.slice(self.key_len as usize..))
    }
    /// `None`: a read at `ts` finds no row.
    pub(super) fn visible(&self, ts: Timestamp) -> Option<Visible> {
        let is_unknown = self.is_locked || self.newest.is_some_and(|newest| newest.commit_ts > ts);
        if is_unknown { Some(Visible::Unknown) } else { self.value().map(Visible::Value) }
    }
}

/// Four bytes of a key from `from` on, padded with zeros. Heads have the order of keys that share the bytes before.
fn head(key: &[u8], from: usize) -> u32 {
    (from..from + 4).fold(0, |head, at| head << 8 | u32::from(key.get(at).copied().unwrap_or(0)))
}

/// All keys of a range.
pub struct Segment {
    pub(super) range: KeyRange,
    rows: Vec<Row>,
    /// The abbreviated key of each row: its four bytes after `shared`. A search reads these few cache lines, not the records.
    heads: Vec<u32>,
    /// Length of the prefix that all keys of the range share.
    shared: usize,
    record_bytes: usize,
    was_used: AtomicBool,
}

impl Segment {
    /// Reads up to `most_rows` keys at the start of `range`. `None` when the first value is too large.
    pub fn read(snapshot: &dyn Snapshot, range: &KeyRange, most_rows: usize) -> Result<Option<Segment>, Fault> {
        // The end may lie between a key and its versions, where a scan has begun the next segment.
        let upper = if range.end.is_empty() { Vec::new() } else { codec::behind_versions(&range.end) };
        let mut cursor = snapshot.cursor(Cf::Data, &range.start, &upper);
        let mut range = KeyRange::new(range.start.to_vec(), range.end.to_vec());
        let (mut records, mut found, mut stands) = (Vec::new(), Vec::new(), cursor.seek_to_first()?);
        while stands {
            let Some((key, commit_ts)) = codec::split_versioned(cursor.key()) else {
                return Err(Fault::corrupt(cursor.key(), "too short for a versioned key"));
            };
            if !range.end.is_empty() && *key >= *range.end {
                break;
            }
            let Version { kind, start_ts, value } = Version::decode(key, cursor.value())?;
            let older = if kind == WriteKind::Lock { Reader::new(snapshot).get(key, commit_ts)? } else { None };
            let value = if kind == WriteKind::Put { Some(value) } else { older.as_deref() };
            let is_large = value.is_some_and(|value| value.len() > LARGEST_VALUE_BYTES);
            if is_large || found.len() == most_rows || records.len() >= SEGMENT_BYTES {
                range.end = Bytes::copy_from_slice(key);
                break;
            }
            let key_at = records.len()..records.len() + key.len();
            records.extend_from_slice(key);
            records.extend_from_slice(value.unwrap_or_default());
            found.push((key_at.start..records.len(), key.len(), Newest { commit_ts, start_ts, kind }, value.is_some()));
            let (key, mut steps) = (&records[key_at], 0);
            while stands && codec::split_versioned(cursor.key()).is_some_and(|(user, _)| user == key) {
                steps += 1;
                stands = if steps > STEPS_BEFORE_SEEK {
                    cursor.seek(&codec::behind_versions(key))?
                } else {
                    cursor.next()?
                };
            }
        }
        if range.is_empty() {
            return Ok(None);
        }
        let (locks, rest) = Reader::new(snapshot).locks_where(&range, LOCKS_VISITED, |_| true)?;
        range.end = rest.unwrap_or(range.end);
        let records = Bytes::from(records.into_boxed_slice());
        let rows = found.into_iter().map(|(at, key_len, newest, has_value)| {
            let (record, key_len, newest) = (records.slice(at), key_len as u32, Some(newest));
            Row { record, key_len, newest, has_value, is_locked: false, is_apart: false }
        });
        let mut rows = Vec::from_iter(rows);
        rows.retain(|row| range.contains(row.key()));
        let shared = range.start.iter().zip(&range.end).take_while(|(a, b)| a == b).count();
        let heads = rows.iter().map(|row| head(row.key(), shared)).collect();
        let mut segment = Segment { range, rows, heads, shared, record_bytes: records.len(), was_used: true.into() };
        locks.iter().for_each(|lock| segment.row(&lock.key).is_locked = true);
        Ok(Some(segment))
    }

    /// Memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.record_bytes + self.rows.capacity() * (size_of::<Row>() + size_of::<u32>())
    }

    pub(super) fn is_before_end(&self, key: &[u8]) -> bool {
        self.range.end.is_empty() || *key < *self.range.end
    }

    /// Whether the segment was read since the last call.
    pub(super) fn take_use(&mut self) -> bool {
        std::mem::take(self.was_used.get_mut())
    }

    /// `key` lies in the range.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let head = head(key, self.shared);
        let (first, end) =
            (self.heads.partition_point(|own| *own < head), self.heads.partition_point(|own| *own <= head));
        self.rows[first..end].binary_search_by(|row| row.key().cmp(key)).map(|at| first + at).map_err(|at| first + at)
    }

    /// The rows from `key` on. Counts as a use.
    pub(super) fn rows_from(&self, key: &[u8]) -> &[Row] {
        // The load spares the cores a write to a shared cache line.
        if !self.was_used.load(Ordering::Relaxed) {
            self.was_used.store(true, Ordering::Relaxed);
        }
        &self.rows[self.find(key).unwrap_or_else(|at| at)..]
    }

    pub(super) fn latest(&self, key: &[u8]) -> Option<Latest> {
        match self.rows_from(key).first().filter(|row| row.key() == key) {
            Some(row) => (!row.is_locked).then(|| Latest { newest: row.newest, value: row.value() }),
            None => Some(Latest::default()),
        }
    }

    /// The row of a key; a new one without a version where there is none.
    fn row(&mut self, key: &[u8]) -> &mut Row {
        let at = self.find(key).unwrap_or_else(|at| {
            let (record, key_len) = (Bytes::copy_from_slice(key), key.len() as u32);
            self.record_bytes += record.len();
            self.heads.insert(at, head(key, self.shared));
            self.rows
                .insert(at, Row { record, key_len, newest: None, has_value: false, is_locked: false, is_apart: true });
            at
        });
        &mut self.rows[at]
    }

    /// Follows a new version. Like the next three, returns false when the segment must be dropped.
    pub(super) fn put_version(&mut self, key: &[u8], commit_ts: Timestamp, record: &[u8], most_rows: usize) -> bool {
        let Ok(Version { kind, start_ts, value }) = Version::decode(key, record) else { return false };
        let row = self.row(key);
        if value.len() > LARGEST_VALUE_BYTES || row.newest.is_some_and(|newest| newest.commit_ts > commit_ts) {
            return false;
        }
        row.newest = Some(Newest { commit_ts, start_ts, kind });
        if kind != WriteKind::Lock {
            let freed = if row.is_apart { row.record.len() } else { 0 };
            (row.record, row.has_value, row.is_apart) = ([key, value].concat().into(), kind == WriteKind::Put, true);
            self.record_bytes = self.record_bytes + key.len() + value.len() - freed;
        }
        self.rows.len() <= 2 * most_rows
    }

    /// Whether the segment stays true without a version. Garbage collection keeps the version that gives a row its value.
    pub(super) fn outlives(&self, key: &[u8], commit_ts: Timestamp) -> bool {
        let newest = self.find(key).ok().and_then(|at| self.rows[at].newest);
        newest.is_none_or(|newest| newest.commit_ts != commit_ts)
    }

    pub(super) fn lock(&mut self, key: &[u8], most_rows: usize) -> bool {
        self.row(key).is_locked = true;
        self.rows.len() <= 2 * most_rows
    }

    pub(super) fn unlock(&mut self, key: &[u8]) -> bool {
        if let Ok(at) = self.find(key) {
            self.rows[at].is_locked = false;
        }
        true
    }
}
