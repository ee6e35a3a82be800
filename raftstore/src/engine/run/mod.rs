//! Runs: records of the `lock` column family that each stand for many sorted records. Pure logic, without I/O.
//!
//! ```text
//!   key      last key ‖ id (16 bytes)
//!   record   F2 ‖ key prefix length ‖ value prefix length ‖ count ‖ key prefix ‖ value prefix ‖
//!            (end of key suffix ‖ end of value suffix) each ‖ (key suffix ‖ value suffix) each      numbers are u16 LE
//! ```
//!
//! A run lies among the keys that it holds, so Raft snapshots, checksums and sizes cover it like any other record. It
//! never crosses a region boundary: a split cuts it.  To change one entry, the run is dissolved into single records.
//!
//! A seek cannot find the runs that begin below a key, so each engine keeps their bounds in memory ([`RunIndex`]).
//! Readers of the family use [`RunLookup`] and [`lock_cursor`], which show a run's entries as single records.

mod cursor;
mod index;
#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes};
use proto::{Cf, wire};

use super::{EngineError, Snapshot, WriteOp};

pub use cursor::{RunLookup, lock_cursor};
pub use index::{RunBounds, RunIndex, RunTracker};

/// The length of the id at the end of a run's key, in bytes.
pub const ID_LEN: usize = 16;
/// The first byte of a run. No other record of the family may begin with it.
const LOCK_RUN_TAG_BYTE: u8 = 0xF2;
const LOCK_RUN_HEADER_BYTES: usize = 1 + 3 * 2;
/// The bytes of an entry's two offsets.
const OFFSET_BYTES_PER_ENTRY: usize = 4;
/// Maximum bytes of a run's record.
const MAX_LOCK_RUN_BYTES: usize = u16::MAX as usize;
/// Maximum number of entries, which bounds the engine batch that unpacks a run.
const MAX_LOCK_RUN_ENTRIES: usize = 1024;

/// Returns the key under which a record of the `lock` family is sorted, if the record is a run. No entry lies above it.
pub fn user_key<'k>(key: &'k [u8], record: &[u8]) -> Option<&'k [u8]> {
    if record.first() != Some(&LOCK_RUN_TAG_BYTE) {
        return None;
    }
    key.split_last_chunk::<ID_LEN>().map(|(user_key, _)| user_key)
}

/// A run with at least one entry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Run {
    /// The run's key in the engine.
    pub key: Bytes,
    /// The run as stored.
    pub record: Bytes,
    /// Where the value prefix, the offsets and the suffixes begin in `record`.
    record_section_offsets: [usize; 3],
}

impl Run {
    /// Returns `None` if the record is no run, or is malformed.
    pub fn parse(key: &Bytes, record: &Bytes) -> Option<Run> {
        user_key(key, record)?;

        // The header has the lengths of the two prefixes and the number of entries.
        let value_prefix = LOCK_RUN_HEADER_BYTES + read_u16_at(record, 1);
        let offsets = value_prefix + read_u16_at(record, 3);
        let suffixes = offsets + OFFSET_BYTES_PER_ENTRY * read_u16_at(record, 5);

        // The last offset is the end of the last suffix, and so must be the record's end.
        let is_whole = suffixes > offsets && suffixes + read_u16_at(record, suffixes - 2) == record.len();
        is_whole.then(|| Run {
            key: key.clone(),
            record: record.clone(),
            record_section_offsets: [value_prefix, offsets, suffixes],
        })
    }

    /// Returns the run that `op` writes, if any.
    pub fn written_by(op: &WriteOp) -> Option<Run> {
        if let WriteOp::Put(Cf::Lock, key, record) = op { Run::parse(key, record) } else { None }
    }

    /// Reads the run under `key`. Fails with `Corrupt` if another kind of record is there.
    pub fn read(snapshot: &dyn Snapshot, key: &Bytes) -> Result<Option<Run>, EngineError> {
        snapshot
            .get(Cf::Lock, key)?
            .map(|record| Run::parse(key, &record).ok_or_else(malformed_lock_run_error))
            .transpose()
    }

    /// The number of entries.
    pub fn entry_count(&self) -> usize {
        (self.record_section_offsets[2] - self.record_section_offsets[1]) / OFFSET_BYTES_PER_ENTRY
    }

    fn key_prefix(&self) -> &[u8] {
        &self.record[LOCK_RUN_HEADER_BYTES..self.record_section_offsets[0]]
    }

    fn common_value_prefix(&self) -> &[u8] {
        &self.record[self.record_section_offsets[0]..self.record_section_offsets[1]]
    }

    /// Returns a suffix by its number. Those of keys have even numbers, and those of values odd ones.
    #[inline]
    fn nth_key_or_value_suffix(&self, number: usize) -> &[u8] {
        let [_, offsets, suffixes] = self.record_section_offsets;
        let end = |number: usize| read_u16_at(&self.record, offsets + 2 * number);
        let start = if number == 0 { 0 } else { end(number - 1) };
        self.record[suffixes..].get(start..end(number)).unwrap_or_default()
    }

    /// Overwrites `out` with the key of the entry at `position`.
    pub fn key_into(&self, position: usize, out: &mut Vec<u8>) {
        self.key_prefix().clone_into(out);
        out.extend_from_slice(self.nth_key_or_value_suffix(2 * position));
    }

    /// Overwrites `out` with the value of the entry at `position`.
    pub fn value_into(&self, position: usize, out: &mut Vec<u8>) {
        self.common_value_prefix().clone_into(out);
        out.extend_from_slice(self.nth_key_or_value_suffix(2 * position + 1));
    }

    /// The lowest key of the entries.
    pub fn first_key(&self) -> Bytes {
        [self.key_prefix(), self.nth_key_or_value_suffix(0)].concat().into()
    }

    /// The highest key of the entries.
    pub fn last_key(&self) -> Bytes {
        [self.key_prefix(), self.nth_key_or_value_suffix(2 * (self.entry_count() - 1))].concat().into()
    }

    /// The keys of the entries in ascending order, as slices of one buffer.
    pub fn keys(&self) -> impl Iterator<Item = Bytes> {
        concatenate_into_shared_buffer(
            (0..self.entry_count()).map(|position| [self.key_prefix(), self.nth_key_or_value_suffix(2 * position)]),
        )
    }

    /// Finds an entry, with the result of [`slice::binary_search`].
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.entry_count();
        let Some(suffix) = key.strip_prefix(self.key_prefix()) else {
            return Err(if key < self.key_prefix() { low } else { high });
        };

        while low < high {
            let middle = low.midpoint(high);
            match self.nth_key_or_value_suffix(2 * middle).cmp(suffix) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Returns the run of the entries at the ascending `positions`, under its own last key. `None` if there are none.
    fn copy_with_entries_at(&self, positions: impl Iterator<Item = usize>) -> Option<Run> {
        let entries = Vec::from_iter(positions.map(|position| {
            [self.nth_key_or_value_suffix(2 * position), self.nth_key_or_value_suffix(2 * position + 1)]
        }));
        encode_lock_run(&self.key[self.key.len() - ID_LEN..], self.key_prefix(), self.common_value_prefix(), &entries)
    }

    /// Returns the pieces of the run between the sorted keys `split_keys`, each under its own last key.
    pub fn cut(&self, split_keys: &[Bytes]) -> Vec<Run> {
        let ends = split_keys.iter().map(|split_key| self.search(split_key).unwrap_or_else(|position| position));
        let mut pieces = Vec::new();
        let mut start = 0;
        for end in ends.chain([self.entry_count()]) {
            pieces.extend(self.copy_with_entries_at(start..end));
            start = end;
        }
        pieces
    }

    /// Returns the writes that delete the run, and store its entries singly, except those of the sorted `omitted_keys`.
    pub fn dissolve(&self, omitted_keys: &[Bytes]) -> impl Iterator<Item = WriteOp> {
        let values = concatenate_into_shared_buffer(
            (0..self.entry_count())
                .map(|position| [self.common_value_prefix(), self.nth_key_or_value_suffix(2 * position + 1)]),
        );
        let entries = self.keys().zip(values).filter(|(key, _)| omitted_keys.binary_search(key).is_err());
        entries
            .map(|(key, value)| WriteOp::Put(Cf::Lock, key, value))
            .chain([WriteOp::Delete(Cf::Lock, self.key.clone())])
    }

    /// Returns the writes that move all entries to the `data` column family, and delete the run.
    pub fn unpack<'a>(&'a self, unpack: &'a wire::Unpack) -> impl Iterator<Item = WriteOp> {
        let positions = 0..self.entry_count();
        // Each value loses its first `offset` bytes: those of the shared prefix first, and then those of its suffix.
        let offset = unpack.offset as usize;
        let prefix = self.common_value_prefix().get(offset..).unwrap_or_default();
        let suffix_offset = offset.saturating_sub(self.common_value_prefix().len());

        let keys = positions
            .clone()
            .map(|position| [self.key_prefix(), self.nth_key_or_value_suffix(2 * position), &unpack.key_suffix[..]]);
        let values = positions.map(move |position| {
            [prefix, self.nth_key_or_value_suffix(2 * position + 1).get(suffix_offset..).unwrap_or_default()]
        });
        let puts = concatenate_into_shared_buffer(keys)
            .zip(concatenate_into_shared_buffer(values))
            .map(|(key, value)| WriteOp::Put(Cf::Data, key, value));
        puts.chain([WriteOp::Delete(Cf::Lock, self.key.clone())])
    }
}

fn malformed_lock_run_error() -> EngineError {
    EngineError::Corrupt("a run does not decode".into())
}

/// Reads a u16, or 0 beyond the record's end.
#[inline]
fn read_u16_at(record: &[u8], offset: usize) -> usize {
    record.get(offset..offset + 2).map_or(0, |bytes| u16::from_le_bytes([bytes[0], bytes[1]]).into())
}

/// Joins the parts of each item. The results share one buffer.
fn concatenate_into_shared_buffer<'a, const N: usize>(
    items: impl Iterator<Item = [&'a [u8]; N]> + Clone,
) -> impl Iterator<Item = Bytes> {
    let lengths = Vec::from_iter(items.clone().map(|parts| parts.iter().map(|part| part.len()).sum::<usize>()));
    let mut buffer = Vec::with_capacity(lengths.iter().sum());
    for part in items.flatten() {
        buffer.extend_from_slice(part);
    }

    let mut buffer = Bytes::from(buffer);
    lengths.into_iter().map(move |length| buffer.split_to(length))
}

/// Encodes a run from the key suffix and the value suffix of each entry. Returns `None` without entries.
fn encode_lock_run(id: &[u8], key_prefix: &[u8], value_prefix: &[u8], entries: &[[&[u8]; 2]]) -> Option<Run> {
    let key = [key_prefix, entries.last()?[0], id].concat();
    let suffixes = entries.as_flattened();
    let bytes: usize = suffixes.iter().map(|suffix| 2 + suffix.len()).sum();
    let mut record = Vec::with_capacity(LOCK_RUN_HEADER_BYTES + key_prefix.len() + value_prefix.len() + bytes);

    record.push(LOCK_RUN_TAG_BYTE);
    for number in [key_prefix.len(), value_prefix.len(), entries.len()] {
        record.put_u16_le(number as u16);
    }
    record.extend_from_slice(key_prefix);
    record.extend_from_slice(value_prefix);

    // A table of end offsets precedes the suffixes, so that a binary search can reach any entry.
    let mut end = 0;
    for suffix in suffixes {
        end += suffix.len();
        record.extend_from_slice(&(end as u16).to_le_bytes());
    }
    for suffix in suffixes {
        record.extend_from_slice(suffix);
    }
    Run::parse(&key.into(), &record.into())
}

/// Packs as many of the first `entries` as fit into one run. Each is a key and the part of its value that follows
/// `header`; the keys ascend strictly. Returns `None` if not even the first fits.
pub fn pack(id: [u8; ID_LEN], header: &[u8], entries: &[[&[u8]; 2]]) -> Option<Run> {
    let [mut key_prefix, mut value_prefix] = *entries.first()?;
    // Take entries while they fit. Each may shorten the prefixes that all keys and all values share.
    let mut unshared_bytes = LOCK_RUN_HEADER_BYTES + header.len();
    let mut count = 0;
    for [key, value] in entries.iter().take(MAX_LOCK_RUN_ENTRIES) {
        let next_key_prefix = common_prefix(key_prefix, key);
        let next_value_prefix = common_prefix(value_prefix, value);
        unshared_bytes += OFFSET_BYTES_PER_ENTRY + key.len() + value.len();

        // The prefixes are stored once, so every entry but one saves them.
        let saved_bytes = count * (next_key_prefix.len() + next_value_prefix.len());
        if unshared_bytes - saved_bytes > MAX_LOCK_RUN_BYTES {
            break;
        }
        key_prefix = next_key_prefix;
        value_prefix = next_value_prefix;
        count += 1;
    }

    let suffixes = entries[..count].iter().map(|[key, value]| [&key[key_prefix.len()..], &value[value_prefix.len()..]]);
    encode_lock_run(&id, key_prefix, &[header, value_prefix].concat(), &Vec::from_iter(suffixes))
}

#[inline]
fn common_prefix<'a>(prefix: &'a [u8], other: &[u8]) -> &'a [u8] {
    if other.starts_with(prefix) {
        prefix
    } else {
        &prefix[..prefix.iter().zip(other).take_while(|(a, b)| a == b).count()]
    }
}
