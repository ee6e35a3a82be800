//! Records of the `lock` column family. Pure logic, without I/O.
//!
//! ```text
//! lock      01 ‖ kind u8 ‖ start_ts u64 ‖ ttl_ms u64 ‖ min_commit_ts u64 ‖ primary length u32 ‖ primary ‖ value
//!           kind 00 put, 01 delete, 02 no change (only the put has a value); integers are big-endian
//! async     the same with 80 added to the kind, and before the value: number of secondaries u32 ‖ (length u32 ‖ key) each
//! spilled   the same with 40 added, and before the value: spill u64 ‖ generation u64 ‖ mode u8 ‖
//!           number of earlier writes u32 ‖ (generation u64 ‖ kind u8 ‖ length u32 ‖ value) each, oldest first
//!           mode 00 excludes all row locks, 01 allows KEY SHARE
//! row end   the same with 20 added, and before the value a row end (see `row_end.rs`)
//! history   the same with 10 added, and right before the value a write history (see `history.rs`)
//! in a run  kind 08, or 48 if spilled, and after the primary: spill u64 ‖ generation u64 ‖ mode u8 ‖
//!           the future version record
//! rollback  01 ‖ 03
//! ```
//!
//! The history and the value come last, so that a commit can copy them from the lock to the version record, behind that
//! record's header.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::{
    Timestamp,
    wire::{LockRecord, MutationKind, PrewriteRequest, RowEnd},
};

use super::{Version, error::MvccError, history, row_end, spilled::SpillHistory};

/// The format's version, first byte of every record.
const FORMAT_VERSION: u8 = 1;
const KIND_ROLLBACK: u8 = 3;
/// The flag in the kind byte that marks an async commit's lock.
const ASYNC_COMMIT_FLAG: u8 = 0x80;
/// The flag in the kind byte that marks a spilled lock: one that a large transaction wrote before its commit.
const SPILLED_FLAG: u8 = 0x40;
/// The flag in the kind byte that marks an entry of a run. Its fields up to the generation are those of the whole run.
const RUN_ENTRY_FLAG: u8 = 0x08;
/// The TTL of a prepared transaction's primary lock, which never expires.
pub(crate) const PREPARED_TTL_MS: u64 = u64::MAX;
/// Length of the fixed fields before the primary key.
const HEADER_LEN: usize = 2 + 8 + 8 + 8 + 4;

/// The effect of a write on its key: a put, a delete, or no change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Sets the value.
    Put = 0,
    /// Deletes the key's value.
    Delete = 1,
    /// Leaves the key's value unchanged, but conflicts with other transactions like a write.
    Lock = 2,
}

impl From<MutationKind> for WriteKind {
    fn from(kind: MutationKind) -> Self {
        match kind {
            MutationKind::Put | MutationKind::Insert => WriteKind::Put,
            MutationKind::Delete => WriteKind::Delete,
            MutationKind::Lock => WriteKind::Lock,
        }
    }
}

impl WriteKind {
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(WriteKind::Put),
            1 => Some(WriteKind::Delete),
            2 => Some(WriteKind::Lock),
            _ => None,
        }
    }
}

/// A prewritten lock, as in Percolator: one key's uncommitted write, stored in the `lock` column family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// Whether the write is a put, a delete, or only a lock.
    pub kind: WriteKind,
    /// The start timestamp of the owning transaction.
    pub start_ts: Timestamp,
    /// The lock's time to live, in milliseconds from `start_ts` by PD's clock. After that, other transactions may roll
    /// its owner back.
    pub ttl_ms: u64,
    /// The lowest timestamp at which the lock's transaction may commit. Reads below it can ignore the lock.
    pub min_commit_ts: Timestamp,
    /// The key whose record decides the transaction's outcome.
    pub primary: Bytes,
    /// The new value of a put, or the mode of a durable row lock.
    pub value: Bytes,
    /// Set for an async commit. In the primary lock it lists the transaction's other keys; elsewhere it is empty.
    pub secondaries: Option<Vec<Bytes>>,
    /// Set if a large transaction wrote the lock before its commit, to free the gateway's memory (a spill).
    pub spilled: Option<SpillHistory>,
    /// Set if the write ends the row that was stored under this key, in a way that `kind` does not show: the row has
    /// moved to another key, or was deleted and replaced by a new row.
    pub row_end: Option<Box<RowEnd>>,
    /// The encoded write history; empty if there is none.
    pub history: Bytes,
    /// Whether the lock was stored in the form that runs have, to which [`Lock::payload_offset`] does not apply.
    pub is_run_entry: bool,
}

/// A record of the `lock` column family.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "nearly all records are locks, and a box would cost each an allocation")]
pub enum LockCfRecord {
    /// The lock of a transaction that has prewritten the key.
    Lock(Lock),
    /// A rollback record, which rejects late prewrites of a transaction that was rolled back.
    Rollback,
}

impl Lock {
    /// Encodes the lock for storage.
    pub fn encode(&self) -> Bytes {
        let async_flag = if self.secondaries.is_some() { ASYNC_COMMIT_FLAG } else { 0 };
        let spilled_flag = if self.spilled.is_some() { SPILLED_FLAG } else { 0 };
        let row_end_flag = if self.row_end.is_some() { row_end::HAS_ROW_END_FLAG } else { 0 };
        let flags = async_flag | spilled_flag | row_end_flag | history::history_presence_flag(&self.history);

        let mut out = BytesMut::with_capacity(self.encoded_len());
        out.put_slice(&[FORMAT_VERSION, self.kind as u8 | flags]);
        out.put_u64(self.start_ts.0);
        out.put_u64(self.ttl_ms);
        out.put_u64(self.min_commit_ts.0);
        out.put_u32(self.primary.len() as u32);
        out.put_slice(&self.primary);

        if let Some(secondaries) = &self.secondaries {
            out.put_u32(secondaries.len() as u32);
            for key in secondaries {
                out.put_u32(key.len() as u32);
                out.put_slice(key);
            }
        }
        if let Some(spilled) = &self.spilled {
            spilled.encode(&mut out);
        }

        // The commit copies these two into the version: where the key's previous row went, for writers that wait for
        // it, and the transaction's single writes of the key, for logical replication.
        if let Some(end) = &self.row_end {
            row_end::encode_row_end(end, &mut out);
        }
        history::append_history(&self.history, &mut out);

        out.put_slice(&self.value);
        out.freeze()
    }

    /// Returns the length of the encoded lock, in bytes.
    pub fn encoded_len(&self) -> usize {
        self.payload_offset() as usize + history::encoded_history_len(&self.history) + self.value.len()
    }

    /// Returns the value if the write is a put.
    pub fn put_value(&self) -> Option<&Bytes> {
        (self.kind == WriteKind::Put).then_some(&self.value)
    }

    /// Returns the byte offset within the encoded lock of what a commit copies: the history, and then the value.
    pub fn payload_offset(&self) -> u64 {
        let key_list_len = |keys: &Vec<Bytes>| 4 + keys.iter().map(|key| 4 + key.len()).sum::<usize>();
        let secondaries_len = self.secondaries.as_ref().map_or(0, key_list_len);
        let spilled_len = self.spilled.as_ref().map_or(0, SpillHistory::encoded_len);
        let row_end_len = self.row_end.as_deref().map_or(0, row_end::encoded_row_end_len);
        (HEADER_LEN + self.primary.len() + secondaries_len + spilled_len + row_end_len) as u64
    }

    /// Returns the byte offset of the version record, if the lock is encoded as an entry of a run.
    pub fn version_offset_in_run(&self) -> u32 {
        embedded_version_offset(self.primary.len()) as u32
    }

    /// Converts the lock on `key` to the form that clients receive.
    pub fn to_wire(&self, key: &[u8]) -> LockRecord {
        LockRecord {
            key: Bytes::copy_from_slice(key),
            primary: self.primary.clone(),
            start_ts: self.start_ts.0,
            ttl_ms: self.ttl_ms,
            min_commit_ts: self.min_commit_ts.0,
            spilled: self.spilled.is_some(),
        }
    }

    /// Returns whether the lock blocks a read at `ts`: the write changes the key, and may commit at or below `ts`.
    pub fn blocks_read_at(&self, ts: Timestamp) -> bool {
        self.kind != WriteKind::Lock && self.start_ts <= ts && self.min_commit_ts <= ts
    }

    /// Returns whether the lock's TTL has expired at PD's time `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now.physical_ms() >= self.start_ts.physical_ms().saturating_add(self.ttl_ms)
    }
}

fn embedded_version_offset(primary_len: usize) -> usize {
    HEADER_LEN + primary_len + 8 + 8 + 1
}

/// Encodes what the locks of a two-phase prewrite have in common as entries of a run: all fields before the generation.
pub fn run_header(request: &PrewriteRequest) -> Vec<u8> {
    // A nonzero `spill` numbers a batch that a large transaction writes before its COMMIT.
    let mut out = vec![FORMAT_VERSION, if request.spill > 0 { RUN_ENTRY_FLAG | SPILLED_FLAG } else { RUN_ENTRY_FLAG }];
    out.put_u64(request.start_ts);
    out.put_u64(request.ttl_ms);
    out.put_u64(request.min_commit_ts.max(Timestamp(request.start_ts).next().0));
    out.put_u32(request.primary.len() as u32);
    out.put_slice(&request.primary);
    out.put_u64(request.spill);
    out
}

/// A rollback record, as stored.
pub fn rollback_record() -> Bytes {
    Bytes::from_static(&[FORMAT_VERSION, KIND_ROLLBACK])
}

/// Whether a stored record is a rollback: cheaper than decoding it.
pub fn is_rollback(record: &[u8]) -> bool {
    record == [FORMAT_VERSION, KIND_ROLLBACK]
}

/// The fixed fields of a lock that becomes a put or a delete if its transaction commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingChange {
    /// The start timestamp of the owning transaction.
    pub start_ts: Timestamp,
    /// The lock blocks reads from this timestamp on; see [`Lock::blocks_read_at`].
    pub earliest_commit_ts: Timestamp,
    /// Whether a large transaction has written the lock before its commit.
    pub is_spilled: bool,
}

/// Reads the fixed fields of an encoded lock without decoding the rest. Returns `None` for a rollback record, and for a
/// lock that changes nothing.
pub fn pending_change(record: &[u8]) -> Option<PendingChange> {
    /// The bits of the kind byte that are not flags.
    const KIND_BITS: u8 = 0x03;

    let mut header = record.get(1..HEADER_LEN)?;
    let kind = header.get_u8();
    let start_ts = Timestamp(header.get_u64());
    let _ttl_ms = header.get_u64();
    let min_commit_ts = Timestamp(header.get_u64());
    let change = PendingChange {
        start_ts,
        earliest_commit_ts: start_ts.max(min_commit_ts),
        is_spilled: kind & SPILLED_FLAG != 0,
    };

    // An entry of a run has its kind in its version record, after the format byte.
    let primary_len = header.get_u32() as usize;
    let kind = if kind & RUN_ENTRY_FLAG == 0 { kind } else { *record.get(embedded_version_offset(primary_len) + 1)? };
    (kind & KIND_BITS != WriteKind::Lock as u8).then_some(change)
}

/// Returns the start timestamp of an encoded lock without decoding the rest, or `None` for a rollback record.
pub fn start_ts_of(record: &[u8]) -> Option<Timestamp> {
    let start_ts = record.get(2..10).filter(|_| record[0] == FORMAT_VERSION)?;
    Some(Timestamp(u64::from_be_bytes(start_ts.try_into().ok()?)))
}

/// Decodes the record stored under `key` in the `lock` column family.
pub fn decode(key: &[u8], record: &[u8]) -> Result<LockCfRecord, MvccError> {
    if is_rollback(record) {
        return Ok(LockCfRecord::Rollback);
    }
    expect_lock(key, record).map(LockCfRecord::Lock)
}

/// Like [`decode`], but fails for a rollback record.
pub fn expect_lock(key: &[u8], record: &[u8]) -> Result<Lock, MvccError> {
    decode_lock(record).ok_or_else(|| MvccError::corrupt(key, "lock record does not decode"))
}

/// Decodes a lock in one of the formats at the top of this file. Returns `None` if the record is malformed.
fn decode_lock(mut record: &[u8]) -> Option<Lock> {
    if record.len() < HEADER_LEN || record.get_u8() != FORMAT_VERSION {
        return None;
    }

    let kind = record.get_u8();
    let is_async = kind & ASYNC_COMMIT_FLAG != 0;
    let is_spilled = kind & SPILLED_FLAG != 0;
    let has_row_end = kind & row_end::HAS_ROW_END_FLAG != 0;
    let has_history = kind & history::HAS_HISTORY_FLAG != 0;
    let is_run_entry = kind & RUN_ENTRY_FLAG != 0;
    let kind = WriteKind::from_byte(
        kind & !(ASYNC_COMMIT_FLAG
            | SPILLED_FLAG
            | RUN_ENTRY_FLAG
            | row_end::HAS_ROW_END_FLAG
            | history::HAS_HISTORY_FLAG),
    )?;

    let start_ts = Timestamp(record.get_u64());
    let ttl_ms = record.get_u64();
    let min_commit_ts = Timestamp(record.get_u64());
    let primary = decode_key_field(&mut record)?;

    // An entry of a run (one record that locks many keys) has its write in the form of the future version record.
    if is_run_entry {
        let spill = record.try_get_u64().ok()?;
        let generation = record.try_get_u64().ok()?;
        let allows_key_share = record.try_get_u8().ok()? != 0;
        let spilled = is_spilled.then_some(SpillHistory { spill, generation, allows_key_share, earlier: Vec::new() });
        let Version { kind, value, history, row_end, .. } = Version::decode(&[], record).ok()?;
        let [value, history] = [value, history].map(Bytes::copy_from_slice);
        let row_end = row_end::decode_row_end(row_end);
        return Some(Lock {
            kind,
            start_ts,
            ttl_ms,
            min_commit_ts,
            primary,
            value,
            secondaries: None,
            spilled,
            row_end,
            history,
            is_run_entry,
        });
    }

    // The optional parts follow in a fixed order, each only if its flag is set. The rest is the value.
    let secondaries = if is_async {
        let count = record.try_get_u32().ok()?;
        Some((0..count).map(|_| decode_key_field(&mut record)).collect::<Option<Vec<Bytes>>>()?)
    } else {
        None
    };
    let spilled = if is_spilled { Some(SpillHistory::decode(&mut record)?) } else { None };
    let row_end = if has_row_end { row_end::decode_row_end(row_end::split_off_row_end(&mut record)?) } else { None };
    let history =
        if has_history { Bytes::copy_from_slice(history::split_off_history(&mut record)?) } else { Bytes::new() };
    let value = Bytes::copy_from_slice(record);
    Some(Lock {
        kind,
        start_ts,
        ttl_ms,
        min_commit_ts,
        primary,
        value,
        secondaries,
        spilled,
        row_end,
        history,
        is_run_entry,
    })
}

fn decode_key_field(record: &mut &[u8]) -> Option<Bytes> {
    let len = record.try_get_u32().ok()? as usize;
    let (key, rest) = record.split_at_checked(len)?;
    *record = rest;
    Some(Bytes::copy_from_slice(key))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::storage::mvcc::{Version, spilled::SupersededWrite, version};

    proptest! {
        #[test]
        fn a_lock_survives_storage_and_ends_like_its_version(
            history in proptest::collection::vec(any::<u8>(), 0..3),
            kind in 0u8..3,
            end in any::<Option<(bool, Vec<u8>, u64)>>(),
            numbers in any::<[u64; 3]>(),
            primary in proptest::collection::vec(any::<u8>(), 0..20),
            value in proptest::collection::vec(any::<u8>(), 0..20),
            secondaries in proptest::option::of(
                proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..5).prop_map(Bytes::from), 0..3)
            ),
            spilled in proptest::option::of((any::<u64>(), any::<u64>(), proptest::collection::vec(any::<u64>(), 0..3))),
        ) {
            let earlier = |generation| SupersededWrite { generation, kind: WriteKind::Put, value: Bytes::from_static(b"old") };
            let spilled = spilled.map(|(spill, generation, earlier_ones): (u64, u64, Vec<u64>)| SpillHistory {
                spill,
                generation,
                allows_key_share: spill.is_multiple_of(2),
                earlier: earlier_ones.into_iter().map(earlier).collect(),
            });
            let [start_ts, ttl_ms, min_commit_ts] = numbers;
            let lock = Lock {
                kind: WriteKind::from_byte(kind).unwrap(),
                start_ts: Timestamp(start_ts),
                ttl_ms,
                min_commit_ts: Timestamp(min_commit_ts),
                primary: primary.into(),
                value: value.into(),
                secondaries,
                spilled,
                row_end: end.map(|(moved, key, generation)| Box::new(RowEnd { moved, new_key: key.into(), generation })),
                history: history.into(),
                is_run_entry: false,
            };
            let record = lock.encode();
            let moved = [&version::header_of(&lock)[..], &record[lock.payload_offset() as usize..]].concat();
            let version = Version::decode(b"k", &moved).unwrap();
            prop_assert_eq!((version.history, version.value), (&lock.history[..], &lock.value[..]));
            prop_assert_eq!(record.len(), lock.encoded_len());
            prop_assert_eq!(decode(b"k", &record), Ok(LockCfRecord::Lock(lock)));
        }

        #[test]
        fn garbage_does_not_panic(record in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode(b"k", &record);
        }
    }
}
