//! The extra data of a *spilled* lock: one that a transaction too large for memory has written before COMMIT. Pure
//! logic, without I/O.
//!
//! Each write carries a *generation*, a counter that grows with each savepoint and statement. The lock holds the key's
//! newest write, and the earlier ones that a savepoint or a running statement still needs:
//!
//! ```text
//!   generation     1        2    savepoint (mark 2)    3        4    savepoint (mark 4)    5
//!   writes         a1       a2                         a3       a4                         a5
//!   the lock holds a5, and a2, a4 as earlier writes. ROLLBACK TO the first savepoint restores a2.
//! ```
//!
//! No lock is removed before the transaction ends. If a rollback to a savepoint undoes all writes of a key, the key
//! stays locked but unchanged. Each lock also records the number of the last request that changed it, so that a delayed
//! request cannot bring back an undone write.
//!
//! The lock takes the place of the row lock in memory, in one of two modes. While the transaction has only updated the
//! row without changing a key, or locked it in such a mode, it allows KEY SHARE. To delete the row or change a key, the
//! transaction must then lock the row in memory like any other, and its next write makes the stored lock exclusive. No
//! rollback to a savepoint weakens it again.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::wire::RowLockMode;

use super::{
    error::MvccError,
    history,
    lock::{Lock, WriteKind},
};

/// An earlier write of a key by the same transaction, which a savepoint or a running statement may still need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupersededWrite {
    /// The write's generation: a sequence number that orders it relative to the transaction's savepoints and
    /// statements.
    pub generation: u64,
    /// Whether the write is a put, a delete, or only a lock.
    pub kind: WriteKind,
    /// The value of a put.
    pub value: Bytes,
}

/// The extra fields of a spilled lock: one that a large transaction wrote before its commit, to free memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpillHistory {
    /// The sequence number of the last request that changed this lock. Delayed requests with a lower number are
    /// ignored.
    pub spill: u64,
    /// The generation of the current write, which orders it relative to the transaction's savepoints and statements.
    pub generation: u64,
    /// Whether other transactions may lock the row FOR KEY SHARE.
    pub allows_key_share: bool,
    /// The key's earlier writes, oldest first.
    pub earlier: Vec<SupersededWrite>,
}

/// The value that a transaction reads from one of its own locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnWrite {
    /// The transaction has written this value.
    Value(Bytes),
    /// The transaction has deleted the key.
    Gone,
    /// The transaction has only locked the key, so it reads the committed value.
    Unchanged,
}

impl SpillHistory {
    /// Returns the length of the output of [`SpillHistory::encode`].
    pub fn encoded_len(&self) -> usize {
        8 + 8 + 1 + 4 + self.earlier.iter().map(|earlier| 8 + 1 + 4 + earlier.value.len()).sum::<usize>()
    }

    /// Appends the stored form to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u64(self.spill);
        out.put_u64(self.generation);
        out.put_u8(self.allows_key_share.into());
        out.put_u32(self.earlier.len() as u32);
        for SupersededWrite { generation, kind, value } in &self.earlier {
            out.put_u64(*generation);
            out.put_u8(*kind as u8);
            out.put_u32(value.len() as u32);
            out.put_slice(value);
        }
    }

    /// Decodes the fields from the front of `record`, and advances past them.
    pub fn decode(record: &mut &[u8]) -> Option<Self> {
        let spill = record.try_get_u64().ok()?;
        let generation = record.try_get_u64().ok()?;
        let allows_key_share = record.try_get_u8().ok()? != 0;
        let count = record.try_get_u32().ok()?;

        let decode_earlier_write = |_| {
            let generation = record.try_get_u64().ok()?;
            let kind = WriteKind::from_byte(record.try_get_u8().ok()?)?;
            let len = record.try_get_u32().ok()? as usize;
            let (value, rest) = record.split_at_checked(len)?;
            *record = rest;
            Some(SupersededWrite { generation, kind, value: Bytes::copy_from_slice(value) })
        };
        let earlier = (0..count).map(decode_earlier_write).collect::<Option<Vec<SupersededWrite>>>()?;
        Some(SpillHistory { spill, generation, allows_key_share, earlier })
    }

    /// Drops the key's earlier writes that no savepoint or running statement can see. `marks` is sorted, and has the
    /// last write sequence number that each savepoint or statement sees.
    pub fn prune(&mut self, marks: &[u64]) {
        let mut next_generation = self.generation;
        let mut retained = Vec::with_capacity(self.earlier.len());

        // A write is needed if a mark lies between it and the next write that is kept.
        while let Some(earlier) = self.earlier.pop() {
            let first_mark = marks.partition_point(|mark| *mark < earlier.generation);
            if marks.get(first_mark).is_some_and(|mark| *mark < next_generation) {
                next_generation = earlier.generation;
                retained.push(earlier);
            }
        }

        retained.reverse();
        self.earlier = retained;
    }
}

impl Lock {
    /// Returns whether other transactions may lock the row FOR KEY SHARE beside this lock.
    pub(crate) fn allows_key_share(&self) -> bool {
        self.spilled.as_ref().is_some_and(|spilled| spilled.allows_key_share)
    }

    /// Returns the mode in which this lock's transaction holds the row.
    pub(crate) fn mode(&self) -> RowLockMode {
        let write_mode = if self.allows_key_share() { RowLockMode::NoKeyWrite } else { RowLockMode::KeyWrite };
        self.row_lock_mode().unwrap_or(write_mode)
    }

    /// Returns the value that the lock's own transaction reads from it. Writes with a sequence number above
    /// `generation` are ignored.
    pub fn own(&self, generation: u64) -> OwnWrite {
        let Some(spilled) = &self.spilled else { return to_txn_own_write(self.kind, &self.value) };
        if spilled.generation <= generation {
            return to_txn_own_write(self.kind, &self.value);
        }

        let visible_write = spilled.earlier.iter().rev().find(|earlier| earlier.generation <= generation);
        visible_write.map_or(OwnWrite::Unchanged, |earlier| to_txn_own_write(earlier.kind, &earlier.value))
    }

    /// Returns this lock as it is after a rollback to a savepoint: without the writes whose sequence number is above
    /// `keep`. `spill` is the number of the rollback request. Returns `None` if there is nothing to undo, or if the
    /// lock has already seen this or a later request. The caller must set the write history of the result.
    pub fn back_to(&self, keep: u64, spill: u64) -> Option<Lock> {
        let spilled = self.spilled.as_ref().filter(|spilled| spilled.generation > keep && spilled.spill < spill)?;

        // The newest write that remains becomes the current one. If none remains, the key stays locked but unchanged.
        let mut earlier = spilled.earlier.clone();
        earlier.retain(|earlier| earlier.generation <= keep);
        let newest_write =
            earlier.pop().unwrap_or(SupersededWrite { generation: 0, kind: WriteKind::Lock, value: Bytes::new() });
        let spilled = SpillHistory {
            spill,
            generation: newest_write.generation,
            allows_key_share: spilled.allows_key_share,
            earlier,
        };
        let row_end = self.row_end.clone().filter(|end| end.generation <= keep);
        Some(Lock {
            row_end,
            kind: newest_write.kind,
            value: newest_write.value,
            spilled: Some(spilled),
            ..self.clone()
        })
    }

    /// Decodes the write history of this lock on `key`.
    pub fn history_entries(&self, key: &[u8]) -> Result<Vec<history::Entry>, MvccError> {
        history::decode(key, &self.history, self.put_value())
    }
}

fn to_txn_own_write(kind: WriteKind, value: &Bytes) -> OwnWrite {
    match kind {
        WriteKind::Put => OwnWrite::Value(value.clone()),
        WriteKind::Delete => OwnWrite::Gone,
        WriteKind::Lock => OwnWrite::Unchanged,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn earlier(generation: u64) -> SupersededWrite {
        SupersededWrite { generation, kind: WriteKind::Put, value: Bytes::from(generation.to_string()) }
    }

    fn generations(spilled: &SpillHistory) -> Vec<u64> {
        spilled.earlier.iter().map(|earlier| earlier.generation).collect()
    }

    #[test]
    fn of_what_lies_between_two_marks_the_newest_is_kept() {
        let all =
            SpillHistory { spill: 1, generation: 5, allows_key_share: false, earlier: (1..5).map(earlier).collect() };
        for (marks, retained) in [(&[][..], &[][..]), (&[2, 4], &[2, 4]), (&[0], &[]), (&[4], &[4]), (&[1, 5, 9], &[1])]
        {
            let mut spilled = all.clone();
            spilled.prune(marks);
            assert_eq!(generations(&spilled), retained, "{marks:?}");
        }
    }

    #[test]
    fn a_lock_goes_back_and_is_touched() {
        let spilled =
            SpillHistory { spill: 7, generation: 5, allows_key_share: false, earlier: vec![earlier(2), earlier(4)] };
        let lock = Lock {
            kind: WriteKind::Delete,
            start_ts: proto::Timestamp(9),
            ttl_ms: 1,
            min_commit_ts: proto::Timestamp(10),
            primary: Bytes::from_static(b"a"),
            value: Bytes::new(),
            secondaries: None,
            is_run_entry: false,
            row_end: None,
            history: Bytes::new(),
            spilled: Some(spilled),
        };

        let own_writes = [1, 2, 3, 4, 5].map(|generation| lock.own(generation));
        let value = |text: &'static str| OwnWrite::Value(Bytes::from_static(text.as_bytes()));
        assert_eq!(own_writes, [OwnWrite::Unchanged, value("2"), value("2"), value("4"), OwnWrite::Gone]);

        assert_eq!((lock.back_to(5, 8), lock.back_to(3, 7)), (None, None));
        let back = lock.back_to(3, 8).unwrap();
        assert_eq!((back.own(u64::MAX), back.spilled.as_ref().map(|s| s.spill)), (value("2"), Some(8)));
        let first = lock.back_to(0, 8).unwrap();
        assert_eq!((first.kind, first.spilled.as_ref().map(|s| s.generation)), (WriteKind::Lock, Some(0)));
        assert_eq!(first.back_to(0, 9), None);
    }
}
