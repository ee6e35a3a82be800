//! Run locks: one record ([`raftstore::engine::run`]) locks many keys of one transaction. Pure logic, without I/O.
//!
//! ```text
//!   prewrite   new locks ──► put(run)                  the primary stays a single lock, and decides as always
//!   commit     all keys of a run ──► unpack(run)       each replica writes the versions; the values do not travel again
//!   otherwise  a key's lock changes ──► dissolve(run)  the run's other keys get single locks in the same batch
//! ```
//!
//! A key has at most one lock, single or in a run. Dissolving changes no lock's meaning, and is done at apply time. So
//! commands on different keys of one run need no common latch.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    Batch, Cf, KeyRange, Timestamp, keyspace,
    wire::{Mutation, PrewriteRequest, RowEnd, op::Kind},
};
use raftstore::engine::run::{self, Run};

use crate::storage::{
    codec,
    mvcc::{MvccError, Reader, WriteKind, lock, version},
};

/// Maximum number of runs that span one key. A look-up of the key reads them all.
const MAX_OVERLAPPING_RUN_LOCKS: usize = 16;
/// A lock with a longer value and history, in bytes, stays single. Its commit copies the value anyway.
pub(super) const MAX_PACKED_LOCK_VALUE_BYTES: usize = 2 << 10;
/// A spill ends its batch once it dissolves this many runs, each of which may become a thousand records.
pub(super) const MAX_RUN_LOCKS_UNPACKED: usize = MAX_OVERLAPPING_RUN_LOCKS;
/// Fewer locks than this make no run.
const MIN_LOCKS_PER_RUN_RECORD: usize = 2;

/// The fields of a key's first lock that differ from key to key.
pub(super) struct PerKeyLockFields<'a> {
    pub(super) kind: WriteKind,
    pub(super) generation: u64,
    pub(super) allows_key_share: bool,
    pub(super) row_end: Option<&'a RowEnd>,
    pub(super) encoded_write_history: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> From<&'a Mutation> for PerKeyLockFields<'a> {
    fn from(mutation: &'a Mutation) -> Self {
        let Mutation { generation, allows_key_share, row_end, history, value, .. } = mutation;
        PerKeyLockFields {
            kind: mutation.kind().into(),
            generation: *generation,
            allows_key_share: *allows_key_share,
            row_end: row_end.as_deref(),
            encoded_write_history: history,
            value,
        }
    }
}

/// Collects the locks that a two-phase prewrite puts on keys without a lock, and packs them into runs.
pub(super) struct RunLockBuilder<'a> {
    request: &'a PrewriteRequest,
    /// The part of each lock that follows [`crate::storage::mvcc::lock::run_header`], one after the other.
    encoded_per_key_fields: Vec<u8>,
    /// The ascending keys, each with its part of `encoded_per_key_fields`.
    keys_and_suffix_ranges: Vec<(&'a [u8], std::ops::Range<usize>)>,
}

impl<'a> RunLockBuilder<'a> {
    pub(super) fn new(request: &'a PrewriteRequest) -> Self {
        RunLockBuilder { request, encoded_per_key_fields: Vec::new(), keys_and_suffix_ranges: Vec::new() }
    }

    pub(super) fn push(&mut self, key: &'a [u8], lock: PerKeyLockFields<'_>) {
        let start = self.encoded_per_key_fields.len();
        let start_ts = Timestamp(self.request.start_ts);
        self.encoded_per_key_fields.extend_from_slice(&lock.generation.to_be_bytes());
        self.encoded_per_key_fields.push(lock.allows_key_share.into());
        let value = if lock.kind == WriteKind::Put { lock.value } else { &[] };
        version::put_record(
            lock.kind,
            start_ts,
            lock.row_end,
            lock.encoded_write_history,
            value,
            &mut self.encoded_per_key_fields,
        );
        self.keys_and_suffix_ranges.push((key, start..self.encoded_per_key_fields.len()));
    }

    /// Adds the locks to `batch`: in runs where that is allowed and pays, and otherwise singly.
    pub(super) fn add_locks_to_batch(self, reader: &Reader<'_>, batch: &mut Batch) -> Result<(), MvccError> {
        if self.keys_and_suffix_ranges.is_empty() {
            return Ok(());
        }

        let request = self.request;
        let header = lock::run_header(self.request);
        // A run's id names its transaction and the request that wrote it.
        let id = (u128::from(request.start_ts) << 64 | u128::from(request.spill)).to_be_bytes();

        // The primary lock is always single, and so is a long one.
        let locks =
            self.keys_and_suffix_ranges.into_iter().map(|(key, tail)| [key, &self.encoded_per_key_fields[tail]]);
        let (entries, mut singles): (Vec<_>, Vec<_>) =
            locks.partition(|[key, tail]| tail.len() <= MAX_PACKED_LOCK_VALUE_BYTES && *key != request.primary);

        // A run stays within one index, so that it does not span the keys of others.
        for mut rest in entries.chunk_by(|a, b| a[0].get(..keyspace::PREFIX_LEN) == b[0].get(..keyspace::PREFIX_LEN)) {
            while let Some(run) = run::pack(id, &header, rest) {
                let members = rest.split_off(..run.entry_count()).unwrap_or_default();
                let [first_key, _] = members[0];
                // A run does not pay for too few keys, nor where so many runs overlap that look-ups would get slow.
                if members.len() >= MIN_LOCKS_PER_RUN_RECORD
                    && reader.runs().depth(first_key, &run.key) < MAX_OVERLAPPING_RUN_LOCKS
                {
                    batch.put(Cf::Lock, run.key, run.record);
                } else {
                    singles.extend(members);
                }
            }
            singles.extend(rest);
        }

        for [key, tail] in singles {
            let lock = lock::expect_lock(key, &[&header, tail].concat())?;
            batch.put(Cf::Lock, Bytes::copy_from_slice(key), lock.encode());
        }
        Ok(())
    }
}

/// Returns the start timestamp of the transaction that owns the run under `run_key`.
pub(crate) fn run_owner_start_ts(run_key: &[u8]) -> Timestamp {
    Timestamp(run_key.last_chunk().map_or(0, |id| (u128::from_be_bytes(*id) >> 64) as u64))
}

/// Returns a transaction's runs that overlap `range`. Each is read when the iterator reaches it.
pub(crate) fn txn_run_locks_in_range(
    reader: &Reader<'_>,
    start_ts: Timestamp,
    range: &KeyRange,
) -> impl Iterator<Item = Result<Run, MvccError>> {
    let own_runs =
        reader.runs().overlapping(&range.start, &range.end).filter(move |run| run_owner_start_ts(run.key) == start_ts);
    own_runs.filter_map(|run| reader.run(run.key).transpose())
}

/// Ends those runs of a transaction whose keys are all among the sorted `keys`: commits them at `commit_ts`, or rolls
/// them back if that is zero. Returns the other keys.
pub(super) fn resolve_whole_run_locks<'k>(
    reader: &Reader<'_>,
    batch: &mut Batch,
    keys: &'k [Bytes],
    (start_ts, commit_ts): (Timestamp, Timestamp),
) -> Result<impl Iterator<Item = &'k Bytes> + use<'k>, MvccError> {
    let mut is_ended = Vec::new();
    if !reader.runs().is_empty()
        && let (Some(first), Some(last)) = (keys.first(), keys.last())
    {
        is_ended.resize(keys.len(), false);
        let mut scratch = Vec::new();
        for run in txn_run_locks_in_range(reader, start_ts, &KeyRange::new(first.clone(), codec::behind_versions(last)))
        {
            let run = run?;
            let Some(positions) = run_lock_key_positions(&run, keys, &mut scratch) else { continue };

            // The locks of a run share their header, so the first stands for all.
            run.value_into(0, &mut scratch);
            let lock = lock::expect_lock(&run.key, &scratch)?;
            if commit_ts == Timestamp::ZERO {
                batch.delete(Cf::Lock, run.key);
            } else if commit_ts >= lock.min_commit_ts {
                batch.unpack(run.key, lock.version_offset_in_run(), codec::versioned(&[], commit_ts));
            } else {
                // The caller decides key by key what a commit timestamp that is too low means.
                continue;
            }

            for position in positions {
                is_ended[position] = true;
            }
        }
    }

    Ok(keys.iter().enumerate().filter(move |(position, _)| is_ended.get(*position) != Some(&true)).map(|(_, key)| key))
}

/// Returns the position in the sorted `keys` of each key of `run`, or `None` if one is missing.
fn run_lock_key_positions(run: &Run, keys: &[Bytes], scratch: &mut Vec<u8>) -> Option<Vec<usize>> {
    let mut positions = Vec::new();
    let mut next = 0;
    for entry in 0..run.entry_count() {
        run.key_into(entry, scratch);
        // A run's keys mostly follow each other in `keys`, which saves the search.
        if keys.get(next)?[..] != scratch[..] {
            next += keys[next..].binary_search_by(|key| key[..].cmp(&scratch[..])).ok()?;
        }
        positions.push(next);
        next += 1;
    }
    Some(positions)
}

/// Completes a command's batch: dissolves the run of each lock that it replaces or deletes. The keys of those locks
/// must ascend.
pub fn dissolve_runs(reader: &Reader<'_>, batch: &mut Batch) -> Result<(), MvccError> {
    if reader.runs().is_empty() {
        return Ok(());
    }

    let mut keys_by_run = BTreeMap::<Bytes, Vec<Bytes>>::new();
    // Group the keys whose single locks the batch writes or deletes by the run that holds them now.
    for op in &batch.ops {
        let key = match &op.kind {
            Some(Kind::Put(put)) if put.cf() == Cf::Lock && run::user_key(&put.key, &put.value).is_none() => &put.key,
            Some(Kind::Delete(delete)) if delete.cf() == Cf::Lock => &delete.key,
            _ => continue,
        };
        if let Some(run_key) = reader.run_key_of(key)? {
            keys_by_run.entry(run_key).or_default().push(key.clone());
        }
    }

    for (run_key, keys) in keys_by_run {
        batch.dissolve_run(run_key, keys);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftstore::engine::{Engine, memory::MemoryEngine};

    use super::*;

    /// Data directories and Raft logs hold these bytes, so they must not change.
    #[test]
    fn the_format_of_a_run_is_fixed() {
        let request = PrewriteRequest { start_ts: 10, ttl_ms: 50, spill: 2, primary: "p".into(), ..Default::default() };
        let mut packer = RunLockBuilder::new(&request);
        for (key, value) in [(b"ka", b"v1"), (b"kb", b"v2")] {
            let kind = WriteKind::Put;
            packer.push(
                key,
                PerKeyLockFields {
                    kind,
                    generation: 3,
                    allows_key_share: true,
                    row_end: None,
                    encoded_write_history: &[],
                    value,
                },
            );
        }
        let mut actual = Batch::default();
        packer.add_locks_to_batch(&Reader::new(&*MemoryEngine::new().snapshot()), &mut actual).unwrap();

        let [start_ts, ttl_ms, min_commit_ts, spill, generation] = [10, 50, 11, 2, 3].map(u64::to_be_bytes);
        let lock = [&b"\x01\x48"[..], &start_ts, &ttl_ms, &min_commit_ts, b"\0\0\0\x01p", &spill, &generation, b"\x01"]
            .concat();
        let version = [&b"\x01\x00"[..], &start_ts, b"v"].concat();
        let record =
            [&[0xF2, 1, 0, 59, 0, 2, 0][..], b"k", &lock, &version, &[1, 0, 2, 0, 3, 0, 4, 0], b"a1b2"].concat();
        let mut expected = Batch::default();
        expected.put(Cf::Lock, Bytes::from([&b"kb"[..], &start_ts, &spill].concat()), Bytes::from(record));
        assert_eq!(actual.ops, expected.ops);
    }
}
