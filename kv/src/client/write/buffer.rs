//! The write buffer: a transaction's uncommitted writes.
//!
//! Each write carries a *generation*, a counter like PostgreSQL's command id. It grows with each savepoint and each
//! statement that reads. The buffer is emptied at commit. If it grows too large before that, its writes are sent to the
//! stores early ([`crate::client::commit::spill`]).
//!
//! A statement sees the writes up to one generation. If such a write is overwritten, its value is retained for as long
//! as the statement runs.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    ops::Bound,
};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    keyspace::PREFIX_LEN,
    wire::{EarlierWrite, Mutation, MutationKind, RowEnd},
};

use super::{
    history::BufferedWriteHistory,
    undo_marks::{UndoMark, UndoMarks},
};
use crate::{Error, protocol::INDEX_CONFLICT_TS_PLACEHOLDER, storage::mvcc::history};

/// Maximum bytes of buffered keys and values. Large transactions send their writes to the stores long before this.
const MAX_BUFFER_BYTES: usize = 64 << 20;
/// Maximum bytes of one key with its value. Both must fit into one message and one proposal, with a margin.
const MAX_ROW_BYTES: usize = 8 << 20;
/// Maximum number of buffered writes. Large transactions send their writes to the stores long before this.
const MAX_BUFFERED_WRITES: usize = 1_000_000;

/// Approximate memory overhead of a write, in addition to its bytes.
const WRITE_OVERHEAD_BYTES: usize = 128;

/// The generation (write sequence number) to read at in order to see all of the transaction's writes.
pub(crate) const NEWEST_GENERATION: u64 = u64::MAX;

/// One key's pending change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    /// Sets the key to this value, whether or not it has one.
    Put(Bytes),
    /// A new value for a key that must not have one.
    Insert(Bytes),
    /// Deletes the key.
    Delete,
    /// The transaction has inserted the key and then deleted it. This changes nothing, but is still checked for
    /// conflicts.
    Undone,
    /// Changes nothing, but is checked for conflicts like a write.
    Lock,
}

/// The result of looking up a key in the transaction's write buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BufferLookup {
    /// The transaction has written this value.
    Value(Bytes),
    /// The transaction has deleted the key.
    Gone,
    /// The buffer has no value for the key: read it from the store.
    Unknown,
}

impl Write {
    /// Returns the value that the transaction itself reads after this write.
    pub(crate) fn value_after_write(&self) -> BufferLookup {
        match self {
            Write::Put(value) | Write::Insert(value) => BufferLookup::Value(value.clone()),
            Write::Delete | Write::Undone => BufferLookup::Gone,
            Write::Lock => BufferLookup::Unknown,
        }
    }

    /// Returns the mutation kind and value with which this write is spilled (sent to the stores before the commit). A
    /// key that was inserted and deleted again is spilled as a delete.
    fn to_spill_mutation(&self) -> (MutationKind, Bytes) {
        match self {
            Write::Put(value) => (MutationKind::Put, value.clone()),
            Write::Insert(value) => (MutationKind::Insert, value.clone()),
            Write::Delete | Write::Undone => (MutationKind::Delete, Bytes::new()),
            Write::Lock => (MutationKind::Lock, Bytes::new()),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Write::Put(value) | Write::Insert(value) => value.len(),
            Write::Delete | Write::Undone | Write::Lock => 0,
        }
    }
}

/// A savepoint in a transaction's writes.
#[derive(Clone, Debug)]
pub(crate) struct BufferSavepoint {
    /// The number of undo records before the savepoint, counted from the transaction's start.
    undo_log_position: usize,
    /// The savepoint's position in the transaction's sequence of writes. While the mark is held, the values that the
    /// keys had at that position are retained.
    pub(crate) mark: UndoMark,
}

/// A key's latest write in the buffer. `generation` is a sequence number that orders the write relative to the
/// transaction's savepoints and statements.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BufferedWrite {
    generation: u64,
    write: Write,
    /// The key's overwritten writes that running statements still read, with their generations, oldest first.
    older_versions: Vec<(u64, Write)>,
    move_history: Option<Box<RowMoveHistory>>,
    /// The generation in which the key last got a new row, by an insert or a move. Zero if the buffer has no such write.
    inserted_in: u64,
    /// Whether the key relies on another key's conflict check, as an index entry relies on its row's. See
    /// [`Buffer::write_without_conflict_check`]. A key that no other transaction can write counts as covered too.
    relies_on_row_conflict_check: bool,
}

/// The history of a key whose row has changed its primary key, or was deleted and inserted again. A transaction that
/// waits for the row's lock uses it to find the row afterwards. Plain inserts, updates and deletes need no history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RowMoveHistory {
    /// How the transaction has removed the row that this key originally held, if it has: by a delete or by a primary
    /// key change. The number is the sequence number (generation) of that write.
    original_row_removal: Option<(RowRemoval, u64)>,
    /// If the transaction has moved a row to this key: the key that the row had before the transaction.
    original_key: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowRemoval {
    Deleted,
    /// The row's primary key was changed. To find the new key, look for the write whose `RowMoveHistory::original_key`
    /// is the old key. If there is none, the row was deleted after the change.
    Moved,
    /// The row's primary key was changed, but the new key is not recorded. Transactions that wait for the row cannot
    /// find it again.
    Untraceable,
}

impl BufferedWrite {
    /// Returns the write's `Mutation::seen_ts`: a placeholder for the timestamp of its conflict check, or zero for the
    /// transaction's default.
    fn conflict_check_ts(&self) -> u64 {
        if self.relies_on_row_conflict_check { INDEX_CONFLICT_TS_PLACEHOLDER } else { 0 }
    }

    fn removal_kind_and_generation(&self) -> Option<(RowRemoval, u64)> {
        self.move_history.as_ref()?.original_row_removal
    }

    fn original_row_key(&self) -> Option<&Bytes> {
        self.move_history.as_ref()?.original_key.as_ref()
    }

    /// Returns the key's history of row moves and deletes, as it will be once `write` has overwritten `self`.
    fn move_history_after_overwrite(&self, write: &Write) -> Option<Box<RowMoveHistory>> {
        let has_row = matches!(write, Write::Put(_) | Write::Insert(_));
        // A row that is written over a delete is a new row. Waiters must still learn that the old one was deleted.
        let replaced = (has_row && self.write == Write::Delete).then_some((RowRemoval::Deleted, self.generation));
        let move_history = RowMoveHistory {
            original_row_removal: self.removal_kind_and_generation().or(replaced),
            original_key: self.original_row_key().filter(|_| has_row).cloned(),
        };
        (move_history != RowMoveHistory::default()).then(|| Box::new(move_history))
    }

    /// Returns the key's newest write whose generation (sequence number) is at most `generation`, and that write's
    /// generation.
    fn write_as_of(&self, generation: u64) -> Option<(u64, &Write)> {
        let older_versions = self.older_versions.iter().map(|(written_in, write)| (*written_in, write));
        let versions = older_versions.chain([(self.generation, &self.write)]);
        versions.rev().find(|(written_in, _)| *written_in <= generation)
    }

    /// Returns the writes of this key that running statements can still see. A statement sees the newest write whose
    /// sequence number (generation) is at most its entry in the sorted list `views`.
    fn versions_visible_to_statements(&self, views: &[u64]) -> Vec<(u64, Write)> {
        let mut versions = Vec::from_iter(views.iter().filter_map(|view| self.write_as_of(*view)));
        versions.dedup_by_key(|(generation, _)| *generation);
        versions.into_iter().map(|(generation, write)| (generation, write.clone())).collect()
    }

    fn size_bytes(&self) -> usize {
        self.write.size_bytes() + self.older_versions.iter().map(|(_, write)| write.size_bytes()).sum::<usize>()
    }
}

/// A transaction's uncommitted writes, by key, with the undo log for its savepoints.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    writes: BTreeMap<Bytes, BufferedWrite>,
    bytes: usize,
    /// The undo log for savepoints, oldest first. For each write it has the key and the key's previous buffer entry.
    undo_log: VecDeque<(Bytes, Option<BufferedWrite>)>,
    /// The number of records that were removed from the front of `undo_log`: no savepoint needed them, or their writes
    /// were already sent to the stores.
    discarded_undo_record_count: usize,
    undo_bytes: usize,
    /// The bytes by which the buffer may exceed [`MAX_BUFFER_BYTES`] until it is emptied.
    exempt_bytes: usize,
    /// The points in the transaction's sequence of writes that savepoints or running reads still refer to.
    undo_marks: UndoMarks,
    savepoint_marks: UndoMarks,
    statement_marks: UndoMarks,
    /// The sequence number (generation) of the last write, and the statement that made that write, if any. The
    /// statement is given as the sequence number at which it began.
    last_writing_statement: (u64, Option<u64>),
    /// Rows whose key is being changed: they are deleted under the old key, but not yet written under the new one. Maps
    /// the new key to the row's original key and the generation (sequence number) of the delete.
    pending_row_moves: BTreeMap<Bytes, (Bytes, u64)>,
    write_history_log: BufferedWriteHistory,
    /// For each index, by its key prefix: the newest generation of an insert that has left the buffer or bypassed it.
    spilled_inserts: BTreeMap<[u8; PREFIX_LEN], u64>,
    /// Set during [`Buffer::with_txn_private_writes`].
    is_writing_txn_private_keys: bool,
}

impl Buffer {
    /// Creates a savepoint. While it is held, overwritten values stay in memory.
    pub(crate) fn savepoint(&mut self) -> BufferSavepoint {
        self.discard_undo_log_if_unused();
        BufferSavepoint {
            undo_log_position: self.discarded_undo_record_count + self.undo_log.len(),
            mark: self.savepoint_marks.create_mark_in_both_sets(&self.undo_marks),
        }
    }

    /// Marks the current point in the transaction's writes, so that a scan can tell the earlier writes from later ones.
    pub(crate) fn create_undo_mark(&self) -> UndoMark {
        self.undo_marks.create_mark()
    }

    /// Takes a snapshot of the transaction's own writes for a statement. Until the result is dropped, the current
    /// values stay readable even if they are overwritten.
    pub(crate) fn create_statement_mark(&self) -> UndoMark {
        self.statement_marks.create_mark_in_both_sets(&self.undo_marks)
    }

    /// Records that `statement` makes the next write. If another statement made the previous write, this increments the
    /// write counter (generation), so that two statements never share a generation.
    pub(crate) fn record_writing_statement(&mut self, statement: Option<&UndoMark>) {
        let generation = self.undo_marks.next_generation();
        let writer = statement.map(UndoMark::generation);
        if self.last_writing_statement == (generation, writer) {
            return;
        }

        if self.last_writing_statement.0 == generation {
            self.undo_marks.advance_generation();
        }
        self.last_writing_statement = (self.undo_marks.next_generation(), writer);
        if let Some(statement) = statement {
            statement.record_statement_write(self.last_writing_statement.0);
        }
    }

    /// Returns the write generations that savepoints or readers still refer to, sorted.
    pub(crate) fn referenced_write_generations(&self) -> Vec<u64> {
        self.undo_marks.live_mark_generations()
    }

    /// Returns the generation (sequence number) of the next write. It is above the generations of all existing
    /// savepoints.
    pub(crate) fn next_generation(&self) -> u64 {
        self.undo_marks.next_generation()
    }

    /// Undoes the writes since `savepoint`, which invalidates later savepoints. Writes that were spilled meanwhile are
    /// not undone here.
    pub(crate) fn roll_back_to(&mut self, savepoint: &BufferSavepoint) {
        while self.discarded_undo_record_count + self.undo_log.len() > savepoint.undo_log_position {
            let Some((key, old)) = self.undo_log.pop_back() else { break };
            self.undo_bytes -= undo_record_bytes(&key, old.as_ref());
            let key_bytes = key.len();
            let undone_write = match old {
                Some(old) => {
                    self.bytes += key_bytes + old.size_bytes();
                    self.writes.insert(key, old)
                }
                None => self.writes.remove(&key),
            };
            self.bytes -= undone_write.map_or(0, |undone_write| key_bytes + undone_write.size_bytes());
        }

        // Key changes and change feed entries from after the savepoint go too. Later writes get a new generation.
        self.pending_row_moves.retain(|_, (_, generation)| *generation <= savepoint.mark.generation());
        self.write_history_log.roll_back_to(savepoint.mark.generation());
        self.undo_marks.advance_generation();
    }

    /// Discards the undo log if no savepoint is held.
    fn discard_undo_log_if_unused(&mut self) {
        if !self.undo_log.is_empty() && self.savepoint_marks.is_empty() {
            self.discarded_undo_record_count += self.undo_log.len();
            self.undo_log.clear();
            self.undo_bytes = 0;
        }
    }

    /// Returns the buffer's approximate memory use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let overhead = WRITE_OVERHEAD_BYTES * (self.writes.len() + self.undo_log.len());
        let bytes = self.bytes + self.undo_bytes;
        bytes + overhead + self.write_history_log.memory_bytes(bytes)
    }

    /// Appends `entry` to the write history of `key`, in the current generation.
    pub(crate) fn append_write_history(&mut self, key: Bytes, entry: history::Entry) {
        self.write_history_log.push(key, history::Entry { generation: self.undo_marks.next_generation(), ..entry });
    }

    /// Returns whether the buffer has nothing to send to the stores.
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.write_history_log.is_empty()
    }

    /// Moves all writes into a new buffer and returns it, so that they can be spilled (sent to the stores before the
    /// commit). This buffer is left empty, and continues the numbering of its writes.
    pub(crate) fn take_for_spill(&mut self) -> Buffer {
        self.discard_undo_log_if_unused();
        let mut empty_buffer = Buffer {
            discarded_undo_record_count: self.discarded_undo_record_count + self.undo_log.len(),
            undo_marks: self.undo_marks.clone(),
            savepoint_marks: self.savepoint_marks.clone(),
            statement_marks: self.statement_marks.clone(),
            last_writing_statement: self.last_writing_statement,
            spilled_inserts: std::mem::take(&mut self.spilled_inserts),
            ..Buffer::default()
        };
        for (key, buffered) in self.writes.iter().filter(|(_, buffered)| buffered.inserted_in > 0) {
            empty_buffer.record_spilled_insert(key, buffered.inserted_in);
        }
        std::mem::replace(self, empty_buffer)
    }

    /// Records that an insert of `key` goes to the stores. Only the key's index is remembered.
    pub(crate) fn record_spilled_insert(&mut self, key: &[u8], generation: u64) {
        let newest = self.spilled_inserts.entry(key.first_chunk().copied().unwrap_or_default()).or_default();
        *newest = generation.max(*newest);
    }

    /// Returns the buffered writes as mutations to spill to the stores, in key order. Each includes the key's earlier
    /// writes that a savepoint or a running statement may still need.
    pub(crate) fn to_spill_mutations(&self) -> Vec<Mutation> {
        // Keep only a key's last write in each generation. No savepoint lies within a generation, so a rollback cannot
        // return to the earlier ones.
        let mut overwritten_writes: BTreeMap<&Bytes, BTreeMap<u64, &Write>> = BTreeMap::new();
        for (key, old) in self.undo_log.iter().filter_map(|(key, old)| Some((key, old.as_ref()?))) {
            overwritten_writes.entry(key).or_default().insert(old.generation, &old.write);
        }

        let earlier_write = |(generation, write): (&u64, &&Write)| {
            let (kind, value) = write.to_spill_mutation();
            EarlierWrite { generation: *generation, kind: kind as i32, value }
        };

        let mutation = |(key, buffered): (&Bytes, &BufferedWrite)| {
            let (kind, value) = buffered.write.to_spill_mutation();
            let mut earlier: BTreeMap<u64, &Write> = overwritten_writes.remove(key).unwrap_or_default();
            earlier.extend(buffered.older_versions.iter().map(|(generation, write)| (*generation, write)));
            let earlier = earlier.range(..buffered.generation).map(earlier_write).collect();
            // If the row's primary key was changed, do not send its new key to the store. The transaction may change
            // the key again later, and the stored one would then be wrong.
            let row_end = buffered.removal_kind_and_generation().map(|(removal, generation)| {
                Box::new(RowEnd { moved: removal != RowRemoval::Deleted, new_key: Bytes::new(), generation })
            });
            Mutation {
                kind: kind as i32,
                key: key.clone(),
                value,
                seen_ts: buffered.conflict_check_ts(),
                generation: buffered.generation,
                earlier,
                row_end,
                ..Mutation::default()
            }
        };

        let mut mutations = Vec::from_iter(self.writes.iter().map(mutation));
        self.write_history_log.attach_to_mutations(&mut mutations);
        mutations
    }

    /// Returns whether this transaction has inserted the key, which therefore had no value before.
    pub(crate) fn is_inserted(&self, key: &Bytes) -> bool {
        matches!(self.get_write(key), Some(Write::Insert(_) | Write::Undone))
    }

    /// Sets `key` to `value`. A key that this transaction has inserted stays an insert, so that the commit still checks
    /// it for a duplicate.
    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), Error> {
        let is_covered = false;
        self.record_write(key, is_covered, |old| match old {
            Some(Write::Insert(_) | Write::Undone) => Some(Write::Insert(value)),
            _ => Some(Write::Put(value)),
        })
    }

    /// Sets a key that must have no value. Fails with [`Error::AlreadyExists`] if the buffer has one.
    pub(crate) fn insert(&mut self, key: Bytes, value: Bytes) -> Result<(), Error> {
        let is_covered = false;
        self.record_write(key, is_covered, |old| match old {
            Some(Write::Put(_) | Write::Insert(_)) => None,
            Some(Write::Delete) => Some(Write::Put(value)),
            Some(Write::Undone | Write::Lock) | None => Some(Write::Insert(value)),
        })
    }

    /// Deletes `key`. If this transaction has inserted it, that only takes the insert back.
    pub(crate) fn delete(&mut self, key: Bytes) -> Result<(), Error> {
        let is_covered = false;
        self.record_write(key, is_covered, |old| match old {
            Some(Write::Insert(_) | Write::Undone) => Some(Write::Undone),
            _ => Some(Write::Delete),
        })
    }

    /// Sets or removes a key that relies on another key's conflict check, as an index entry relies on its row's. See
    /// `Txn::put_covered`.
    pub(crate) fn write_without_conflict_check(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Error> {
        let is_covered = true;
        self.record_write(key, is_covered, |_| Some(value.map_or(Write::Delete, Write::Put)))
    }

    /// Runs `change`, which writes only keys that no other transaction can write. As with covered keys, their earlier
    /// versions cause no conflict.
    pub(crate) fn with_txn_private_writes<T>(&mut self, change: impl FnOnce(&mut Buffer) -> T) -> T {
        self.is_writing_txn_private_keys = true;
        let result = change(self);
        self.is_writing_txn_private_keys = false;
        result
    }

    /// Removes the writes in `range`, without undo records.
    pub(crate) fn discard_range(&mut self, range: &KeyRange) {
        let keys = Vec::from_iter(self.range(range, NEWEST_GENERATION).map(|(key, _)| key));
        for key in keys {
            if let Some(buffered) = self.writes.remove(&key) {
                self.bytes -= key.len() + buffered.size_bytes();
            }
        }
    }

    pub(crate) fn has_row_checked_writes(&self) -> bool {
        self.writes.values().any(|buffered| buffered.relies_on_row_conflict_check)
    }

    /// Deletes `key` because its row's primary key is being changed. The caller then writes the row under `new_key`.
    pub(crate) fn delete_for_primary_key_change(&mut self, key: Bytes, new_key: Option<Bytes>) -> Result<(), Error> {
        // A committed row starts its moves at this key. A row that has moved here before keeps its first key as origin.
        let old = self.writes.get(&key);
        let is_stored_row =
            old.is_none_or(|old| old.move_history.is_none() && matches!(old.write, Write::Put(_) | Write::Lock));
        let origin =
            if is_stored_row { Some(key.clone()) } else { old.and_then(BufferedWrite::original_row_key).cloned() };

        self.delete(key.clone())?;
        if is_stored_row && let Some(buffered) = self.writes.get_mut(&key) {
            let removal = if new_key.is_some() { RowRemoval::Moved } else { RowRemoval::Untraceable };
            buffered.move_history.get_or_insert_default().original_row_removal = Some((removal, buffered.generation));
        }

        // The write under the new key takes the origin from there.
        if let (Some(new_key), Some(origin)) = (new_key, origin) {
            self.pending_row_moves.insert(new_key, (origin, self.undo_marks.next_generation()));
        }
        Ok(())
    }

    /// Returns the newest generation in which `key` may have got a new row, or zero. It is exact until writes are
    /// spilled; a spilled insert then counts for all keys of its index.
    pub(crate) fn newest_insert_generation(&self, key: &[u8]) -> u64 {
        let buffered = self.writes.get(key).map_or(0, |buffered| buffered.inserted_in);
        let spilled = self.spilled_inserts.get(&key.first_chunk::<PREFIX_LEN>().copied().unwrap_or_default());
        buffered.max(spilled.copied().unwrap_or(0))
    }

    pub(crate) fn lock(&mut self, key: Bytes) -> Result<(), Error> {
        if self.writes.contains_key(&key) {
            return Ok(());
        }
        let is_covered = false;
        self.record_write(key, is_covered, |_| Some(Write::Lock))
    }

    /// Lets the buffer hold `bytes` more until it is emptied.
    pub(crate) fn exempt_from_limit(&mut self, bytes: usize) {
        self.exempt_bytes += bytes;
    }

    fn get_write(&self, key: &[u8]) -> Option<&Write> {
        self.writes.get(key).map(|buffered| &buffered.write)
    }

    /// Records a write of `key`. `change` computes the new write from the key's buffered one. If it returns `None`, the
    /// call fails with [`Error::AlreadyExists`].
    fn record_write(
        &mut self,
        key: Bytes,
        is_covered: bool,
        change: impl FnOnce(Option<&Write>) -> Option<Write>,
    ) -> Result<(), Error> {
        let key_bytes = key.len();
        let write_count = self.writes.len();
        let entry = self.writes.entry(key);
        let old = if let Entry::Occupied(old) = &entry { Some(old.get()) } else { None };
        let write =
            change(old.map(|old| &old.write)).ok_or_else(|| Error::AlreadyExists { key: entry.key().clone() })?;

        // All checks come before the first change, so that a refused write leaves the buffer as it was.
        let added_bytes = key_bytes + write.size_bytes();
        if added_bytes > MAX_ROW_BYTES {
            return Err(Error::TooLarge(format!("a key with its value has at most {MAX_ROW_BYTES} bytes")));
        }
        if self.bytes + self.undo_bytes + added_bytes > MAX_BUFFER_BYTES + self.exempt_bytes {
            return Err(Error::TooLarge(format!("a transaction writes at most {MAX_BUFFER_BYTES} bytes")));
        }
        if (write_count >= MAX_BUFFERED_WRITES && old.is_none()) || self.undo_log.len() >= MAX_BUFFERED_WRITES {
            return Err(Error::TooLarge(format!("a transaction writes at most {MAX_BUFFERED_WRITES} keys")));
        }

        // A write that completes a move records which key its row has come from.
        let mut move_history = old.filter(|_| !is_covered).and_then(|old| old.move_history_after_overwrite(&write));
        if matches!(write, Write::Put(_) | Write::Insert(_))
            && let Some((origin, _)) = self.pending_row_moves.remove(entry.key())
        {
            move_history.get_or_insert_default().original_key = Some(origin);
        }

        // Running statements still read the overwritten values.
        let older_versions = match old {
            Some(old) => old.versions_visible_to_statements(&self.statement_marks.live_mark_generations()),
            None => Vec::new(),
        };
        let generation = self.undo_marks.next_generation();
        let inserted_in = match (&write, old) {
            (Write::Insert(_), Some(old)) if matches!(old.write, Write::Insert(_)) => old.inserted_in,
            (Write::Insert(_), _) => generation,
            (Write::Put(_), Some(old)) if old.write == Write::Delete => generation,
            (_, old) => old.map_or(0, |old| old.inserted_in),
        };
        let new = BufferedWrite {
            generation,
            write,
            older_versions,
            move_history,
            inserted_in,
            relies_on_row_conflict_check: is_covered || self.is_writing_txn_private_keys,
        };
        self.bytes += key_bytes + new.size_bytes();

        // The undo log is only kept while a savepoint is held.
        let undo_key = (!self.savepoint_marks.is_empty()).then(|| entry.key().clone());
        let old = match entry {
            Entry::Occupied(mut entry) => Some(entry.insert(new)),
            Entry::Vacant(entry) => {
                entry.insert(new);
                None
            }
        };

        self.bytes -= old.as_ref().map_or(0, |old| key_bytes + old.size_bytes());
        match undo_key {
            Some(key) => {
                self.undo_bytes += undo_record_bytes(&key, old.as_ref());
                self.undo_log.push_back((key, old));
            }
            None => self.discard_undo_log_if_unused(),
        }
        Ok(())
    }

    /// Returns the generation (sequence number) of the key's last buffered write, and the resulting value.
    pub(crate) fn newest_write(&self, key: &[u8]) -> Option<(u64, Option<Bytes>)> {
        let buffered = self.writes.get(key)?;
        match buffered.write.value_after_write() {
            BufferLookup::Value(value) => Some((buffered.generation, Some(value))),
            BufferLookup::Gone => Some((buffered.generation, None)),
            BufferLookup::Unknown => None,
        }
    }

    /// Returns the transaction's own value of `key`. Ignores writes with a sequence number above `generation`.
    pub(crate) fn lookup(&self, key: &[u8], generation: u64) -> BufferLookup {
        self.writes
            .get(key)
            .and_then(|buffered| buffered.write_as_of(generation))
            .map_or(BufferLookup::Unknown, |(_, write)| write.value_after_write())
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Returns the bytes of the keys that are set, with their newest values. Deletes and locks do not count.
    pub(crate) fn put_bytes(&self) -> usize {
        let puts =
            self.writes.iter().filter(|(_, buffered)| matches!(buffered.write, Write::Put(_) | Write::Insert(_)));
        puts.map(|(key, buffered)| key.len() + buffered.write.size_bytes()).sum()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the values that this transaction has written in `range`, in key order. Ignores writes with a sequence
    /// number above `generation`.
    pub(crate) fn range<'a>(
        &'a self,
        range: &'a KeyRange,
        generation: u64,
    ) -> impl DoubleEndedIterator<Item = (Bytes, BufferLookup)> {
        let upper = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.as_ref()) };
        let bounds = (Bound::Included(range.start.as_ref()), upper);
        let writes = (!range.is_empty()).then(|| self.writes.range::<[u8], _>(bounds)).into_iter().flatten();
        writes.filter_map(move |(key, buffered)| {
            buffered.write_as_of(generation).map(|(_, write)| (key.clone(), write.value_after_write()))
        })
    }

    /// Empties the buffer, and returns its writes as mutations for a prewrite, in key order.
    pub(crate) fn take_mutations(&mut self) -> Vec<Mutation> {
        let writes = std::mem::take(&mut self.writes);
        self.bytes = 0;
        self.exempt_bytes = 0;
        self.undo_log = VecDeque::new();
        self.discarded_undo_record_count = 0;
        self.undo_bytes = 0;
        self.pending_row_moves.clear();

        // The old key of a moved row names its new key, so that waiting transactions can follow the row.
        let moves =
            writes.iter().filter_map(|(key, buffered)| Some((buffered.original_row_key()?.clone(), key.clone())));
        let mut new_keys = BTreeMap::from_iter(moves);

        let mutation = |(key, buffered): (Bytes, BufferedWrite)| {
            let row_end = buffered.removal_kind_and_generation().map(|(removal, _)| {
                let new_key = new_keys.remove(&key);
                let moved = new_key.is_some() || removal == RowRemoval::Untraceable;
                Box::new(RowEnd { moved, new_key: new_key.unwrap_or_default(), generation: 0 })
            });
            let seen_ts = buffered.conflict_check_ts();
            let (kind, value) = match buffered.write {
                Write::Put(value) => (MutationKind::Put, value),
                Write::Insert(value) => (MutationKind::Insert, value),
                Write::Delete => (MutationKind::Delete, Bytes::new()),
                Write::Undone | Write::Lock => (MutationKind::Lock, Bytes::new()),
            };
            Mutation { kind: kind as i32, key, value, seen_ts, row_end, ..Mutation::default() }
        };

        let mut mutations = Vec::from_iter(writes.into_iter().map(mutation));
        if !self.write_history_log.is_empty() {
            std::mem::take(&mut self.write_history_log).attach_to_mutations(&mut mutations);
            // A change feed skips lock-only versions, so a key that was inserted and deleted again becomes a delete.
            for mutation in &mut mutations {
                if mutation.kind() == MutationKind::Lock && !mutation.history.is_empty() {
                    mutation.set_kind(MutationKind::Delete);
                }
            }
        }
        mutations
    }
}

/// Sets the timestamp of the write conflict check to `ts` for the mutations that would use the start timestamp.
pub(crate) fn set_default_conflict_check_ts(mutations: &mut [Mutation], ts: Timestamp) {
    for mutation in mutations.iter_mut().filter(|mutation| mutation.seen_ts == 0) {
        mutation.seen_ts = ts.0;
    }
}

fn undo_record_bytes(key: &Bytes, old: Option<&BufferedWrite>) -> usize {
    key.len() + old.map_or(0, BufferedWrite::size_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(s: &'static str) -> Bytes {
        Bytes::from_static(s.as_bytes())
    }

    #[test]
    fn an_insert_stays_an_insert_and_one_undone_changes_nothing() {
        let mut buffer = Buffer::default();
        buffer.insert(b("a"), b("1")).unwrap();
        assert_eq!(buffer.insert(b("a"), b("2")), Err(Error::AlreadyExists { key: b("a") }));
        buffer.put(b("a"), b("22")).unwrap();
        assert_eq!((buffer.lookup(b"a", NEWEST_GENERATION), buffer.size_bytes()), (BufferLookup::Value(b("22")), 3));

        buffer.insert(b("b"), b("1")).unwrap();
        buffer.delete(b("b")).unwrap();
        assert_eq!(
            (buffer.lookup(b"b", NEWEST_GENERATION), buffer.lookup(b"c", NEWEST_GENERATION)),
            (BufferLookup::Gone, BufferLookup::Unknown)
        );

        let kinds: Vec<_> = buffer.take_mutations().iter().map(|m| m.kind()).collect();
        assert_eq!(kinds, [MutationKind::Insert, MutationKind::Lock]);
        assert_eq!((buffer.len(), buffer.size_bytes()), (0, 0));
    }

    #[test]
    fn going_back_to_a_savepoint_leaves_the_buffer_as_it_was() {
        let mut buffer = Buffer::default();
        buffer.put(b("a"), b("1")).unwrap();
        let before = (buffer.writes.clone(), buffer.size_bytes());

        let first = buffer.savepoint();
        buffer.put(b("a"), b("22")).unwrap();
        buffer.insert(b("b"), b("1")).unwrap();
        let middle = (buffer.writes.clone(), buffer.size_bytes());
        let second = buffer.savepoint();
        buffer.delete(b("b")).unwrap();
        buffer.delete(b("a")).unwrap();
        buffer.lock(b("c")).unwrap();
        buffer.put(b("a"), b("333")).unwrap();

        buffer.roll_back_to(&second);
        assert_eq!((buffer.writes.clone(), buffer.size_bytes()), middle);

        // A savepoint stays valid after a rollback to it.
        buffer.put(b("d"), b("4")).unwrap();
        buffer.roll_back_to(&second);
        assert_eq!((buffer.writes.clone(), buffer.size_bytes()), middle);

        buffer.roll_back_to(&first);
        assert_eq!((buffer.writes.clone(), buffer.size_bytes()), before);
        assert_eq!((buffer.undo_log.len(), buffer.undo_bytes), (0, 0));
    }

    #[test]
    fn what_is_spilled_brings_what_it_may_go_back_to() {
        let mut buffer = Buffer::default();
        buffer.insert(b("a"), b("1")).unwrap();
        let place = buffer.savepoint();
        buffer.put(b("a"), b("2")).unwrap();
        buffer.put(b("a"), b("3")).unwrap();
        buffer.delete(b("b")).unwrap();

        let mut spilled = buffer.take_for_spill();
        assert_eq!((buffer.len(), spilled.referenced_write_generations()), (0, vec![place.mark.generation()]));
        let mutations = spilled.to_spill_mutations();
        let [a, _] = &mutations[..] else { panic!("{mutations:?}") };
        let earlier: Vec<_> = a.earlier.iter().map(|earlier| (earlier.generation, earlier.kind())).collect();
        assert_eq!((a.kind(), a.value.clone()), (MutationKind::Insert, b("3")));
        assert_eq!(earlier, [(place.mark.generation(), MutationKind::Insert)]);
        assert!(a.generation > place.mark.generation());

        // The rollback undoes only the write of "c". The earlier writes have left the buffer with `take_for_spill`.
        buffer.put(b("c"), b("1")).unwrap();
        buffer.roll_back_to(&place);
        assert_eq!(buffer.len(), 0);
        assert!(buffer.next_generation() > a.generation);

        drop((place, spilled.take_mutations()));
        buffer.put(b("c"), b("1")).unwrap();
        assert!(buffer.undo_log.is_empty() && buffer.referenced_write_generations().is_empty());
    }

    #[test]
    fn a_replaced_write_is_kept_while_a_view_reads_it() {
        let mut buffer = Buffer::default();
        buffer.put(b("a"), b("1")).unwrap();
        let view = buffer.create_statement_mark();
        buffer.put(b("a"), b("22")).unwrap();
        buffer.delete(b("a")).unwrap();
        buffer.put(b("b"), b("1")).unwrap();

        let lookups = [b"a", b"b"].map(|key| buffer.lookup(key, view.generation()));
        assert_eq!((lookups, buffer.size_bytes()), ([BufferLookup::Value(b("1")), BufferLookup::Unknown], 4));
        assert_eq!(buffer.to_spill_mutations()[0].earlier[0].value, b("1"));

        drop(view);
        buffer.delete(b("a")).unwrap();
        assert_eq!(buffer.size_bytes(), 3);
    }

    #[test]
    fn a_row_deleted_here_may_be_inserted_again() {
        let mut buffer = Buffer::default();
        buffer.delete(b("a")).unwrap();
        buffer.insert(b("a"), b("1")).unwrap();
        assert_eq!(buffer.take_mutations()[0].kind(), MutationKind::Put);
    }
}
