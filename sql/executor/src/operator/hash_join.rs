//! Hash joins of all types.
//!
//! If the inner side outgrows its memory, both sides are partitioned to disk by their keys (the Grace hash join: Kitsuregawa, Tanaka
//! and Moto-oka, 1983). A partition that is still too large is loaded in chunks, and its outer rows are read once for each chunk.
//! So any number of equal keys fits.
//!
//! A semi or anti join must not test all rows of a frequent key for each outer row. Where a few rows can stand for all,
//! the table holds only those ([`MatchCandidates`]). Otherwise it tests them in a scattered order, so that a match comes
//! early even if the rows are stored in the order of the compared column.

use std::{
    cmp::Ordering,
    hash::{DefaultHasher, Hasher},
};

use catalog::error::{SqlError, SqlResult};
use pg::{Value, eval};
use planner::plan::{ColumnId, HashJoin, HashTableSize, JoinKey, JoinType, MatchCandidates, Scalar, SortKey};
use table::spill::{RecordCursor, RecordStore, Reservation, pack, unpack};

use crate::{
    execution::{CorrelatedValueChangeDetector, Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    hash_table::KeyTable,
};

/// The number of partitions of a spilled join. Each costs two files with their buffers.
const SPILL_PARTITION_COUNT: u64 = 32;

#[derive(Clone, Copy, Default)]
enum HashJoinPhase {
    /// The next step is to fetch an outer row.
    #[default]
    Outer,
    /// The next step is to test the current outer row against the inner row with this index, which has the same key.
    /// `None` if no such inner row is left.
    Probe(Option<usize>),
    /// The next step is to emit the unmatched inner rows, starting at this index.
    UnmatchedInner(usize),
}

#[derive(Default)]
pub(super) struct HashJoinState {
    outer: OperatorInput,
    inner: OperatorInput,
    hash_table: JoinHashTable,
    /// The values of the outer query's columns for which the hash table was built. A rescan with the same values can
    /// reuse the table, if it holds the whole inner side.
    outer_value_tracker: CorrelatedValueChangeDetector,
    /// The partitions on disk that are still to be joined, with the current one last. `None` if the join fits in
    /// memory.
    spilled_partitions: Option<Vec<SpilledPartition>>,
    phase: HashJoinPhase,
    /// Whether the outer registers (value slots) hold a row that was fetched before the build and has not probed the
    /// table yet.
    has_prefetched_outer_row: bool,
    outer_row_has_match: bool,
    join_key_buffer: Vec<u8>,
}

impl Operator for HashJoinState {
    type Node = HashJoin;

    fn rescan(&mut self, node: TypedPlanNode<HashJoin>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.phase = HashJoinPhase::Outer;
        self.outer.rescan(demand.loose());
        // After a spill the table holds only the last chunk, so it cannot be reused.
        if self.spilled_partitions.take().is_some() {
            self.hash_table = JoinHashTable::default();
            self.outer_value_tracker = CorrelatedValueChangeDetector::default();
        }

        // As in PostgreSQL, fetch one outer row first if that is cheap: an empty outer side makes the build
        // unnecessary.
        let fetches_outer_first = !emits_unmatched_inner(&node)
            && (emits_unmatched_outer(&node) || node.outer.estimate.startup < node.inner.estimate.total);
        self.has_prefetched_outer_row = fetches_outer_first && self.outer.next(&node.outer, execution)?;
        if fetches_outer_first && !self.has_prefetched_outer_row {
            return Ok(());
        }

        // If the keys are plain inner columns, only the inner side determines the table. A key expression may read
        // other outer columns, or be volatile.
        let is_plain =
            |key: &JoinKey| eval::as_column(key.inner.expr()).is_some_and(|column| node.inner.output.contains(&column));
        let source = if node.keys.iter().all(is_plain) { &node.inner } else { node.header };
        // Rebuild the table only if the outer columns that it depends on have changed. A reused table must forget the
        // last run's matches.
        if self.outer_value_tracker.update(source, &source.outer_columns, execution) {
            let size = self.build_hash_table(&node, execution)?;
            execution.record(node.header, |metrics| {
                metrics.has_spilled |= self.spilled_partitions.is_some();
                metrics.hash_table = Some(size);
            });
        } else if emits_unmatched_inner(&node) {
            for row in &mut self.hash_table.rows {
                row.has_match = false;
            }
        }
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<HashJoin>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            execution.tick()?;
            match self.phase {
                HashJoinPhase::Outer => self.phase = self.next_outer_row(&node, execution)?,
                HashJoinPhase::Probe(Some(row)) => {
                    self.phase = HashJoinPhase::Probe(self.hash_table.rows[row].next_with_same_key);
                    self.hash_table.copy_row_to_registers(row, &node.inner.output, execution);
                    if !execution.passes(&node.conditions)? {
                        execution.record(node.header, |metrics| metrics.removed_rows += 1);
                        continue;
                    }

                    self.outer_row_has_match = true;
                    self.hash_table.rows[row].has_match = true;
                    if stops_at_first_match(&node) {
                        self.phase = HashJoinPhase::Probe(None);
                    }
                    if node.join_type != JoinType::Anti {
                        return Ok(true);
                    }
                }
                HashJoinPhase::Probe(None) => {
                    self.phase = HashJoinPhase::Outer;

                    // An outer row counts as unmatched only once it has probed every chunk of its partition.
                    let partition = self.spilled_partitions.as_mut().and_then(|partitions| partitions.last_mut());
                    let is_final =
                        partition.is_none_or(|partition| partition.advance_outer_row(self.outer_row_has_match));
                    if is_final && !self.outer_row_has_match && emits_unmatched_outer(&node) {
                        execution.set_null(&node.inner.output);
                        return Ok(true);
                    }
                }
                HashJoinPhase::UnmatchedInner(row)
                    if emits_unmatched_inner(&node) && row < self.hash_table.rows.len() =>
                {
                    self.phase = HashJoinPhase::UnmatchedInner(row + 1);
                    if !self.hash_table.rows[row].has_match {
                        execution.set_null(&node.outer.output);
                        self.hash_table.copy_row_to_registers(row, &node.inner.output, execution);
                        return Ok(true);
                    }
                }
                HashJoinPhase::UnmatchedInner(_) => {
                    if !self.load_next_inner_chunk(&node, execution)? {
                        return Ok(false);
                    }
                    self.phase = HashJoinPhase::Outer;
                }
            }
        }
    }

    fn prefetch(&mut self, node: TypedPlanNode<HashJoin>, execution: &mut Execution, demand: Demand) {
        self.outer.prefetch(&node.outer, execution, demand.loose());
    }
}

impl HashJoinState {
    /// Reads the inner side into the hash table, and spills the join if that does not fit. Returns the size that the
    /// table has reached.
    fn build_hash_table(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<HashTableSize> {
        self.hash_table = JoinHashTable::default();
        self.inner.rescan(Demand::All);
        while self.next_inner_row(node, execution)? {
            if !self.hash_table.insert(&self.join_key_buffer, node, execution)? {
                let size = self.hash_table.size(SPILL_PARTITION_COUNT);
                self.spill_to_partitions(node, execution)?;
                return Ok(size);
            }
        }
        self.hash_table.shuffle_row_chains(node);
        Ok(self.hash_table.size(1))
    }

    /// Reads the next inner row and encodes its key. Skips rows with a NULL key, unless unmatched inner rows are
    /// output.
    fn next_inner_row(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<bool> {
        while self.inner.next(&node.inner, execution)? {
            encode_join_key(node, |key| &key.inner, &mut self.join_key_buffer, execution)?;
            if !self.join_key_buffer.is_empty() || emits_unmatched_inner(node) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Spills the hash table and the rest of both inputs to partition files on disk.
    fn spill_to_partitions(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<()> {
        let new_files =
            || (0..SPILL_PARTITION_COUNT).map(|_| RecordStore::on_disk(&execution.state.spill)).collect::<Vec<_>>();
        let mut inner = new_files();
        let mut outer = new_files();
        let mut record = Vec::new();

        // Equal keys hash to the same partition on both sides, so each pair of files can be joined on its own.
        let mut write = |files: &mut [RecordStore], key: &[u8], side: &[ColumnId], execution: &Execution| {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            record.clear();
            pack(key, &mut record);
            execution.write_row(side, &mut record)?;
            files[(hasher.finish() % SPILL_PARTITION_COUNT) as usize].push(&record)
        };

        // The inner side: first the rows that are in the table, then those not read yet.
        for (index, row) in self.hash_table.rows.iter().enumerate() {
            self.hash_table.copy_row_to_registers(index, &node.inner.output, execution);
            let key = self.hash_table.distinct_keys.key(row.distinct_key_index);
            write(&mut inner, key, &node.inner.output, execution)?;
        }

        self.hash_table = JoinHashTable::default();
        while self.next_inner_row(node, execution)? {
            write(&mut inner, &self.join_key_buffer, &node.inner.output, execution)?;
        }

        // Then the outer side, starting with the row that was fetched before the build, if any.
        while std::mem::take(&mut self.has_prefetched_outer_row) || self.outer.next(&node.outer, execution)? {
            encode_join_key(node, |key| &key.outer, &mut self.join_key_buffer, execution)?;
            write(&mut outer, &self.join_key_buffer, &node.outer.output, execution)?;
        }

        self.spilled_partitions = Some(inner.into_iter().zip(outer).map(SpilledPartition::new).collect());
        self.load_next_inner_chunk(node, execution).map(drop)
    }

    /// Refills the hash table with the next chunk of the inner rows that were spilled to disk. Returns `false` if none
    /// is left.
    fn load_next_inner_chunk(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<bool> {
        let Some(partitions) = &mut self.spilled_partitions else { return Ok(false) };
        self.hash_table = JoinHashTable::default();
        // The current partition is done once its last chunk has been joined.
        partitions.pop_if(|partition| partition.is_last_chunk);
        let Some(partition) = partitions.last_mut() else { return Ok(false) };

        // Each chunk is probed by all outer rows of the partition.
        partition.outer_read_position = RecordCursor::default();
        partition.outer_row_index = 0;

        let mut has_room = true;
        while has_room && let Some(record) = partition.inner_rows.read(&mut partition.inner_read_position)? {
            let (key, row) = unpack(record)?;
            execution.tick()?;
            execution.deserialize(&node.inner.output, row)?;
            // A full table ends this chunk. The partition's remaining rows form the next one.
            has_room = self.hash_table.insert(key, node, execution)?;
        }
        partition.is_last_chunk = has_room;
        self.hash_table.shuffle_row_chains(node);
        Ok(true)
    }

    /// Loads the next outer row, from the current partition if the join has spilled. Returns the phase that follows.
    fn next_outer_row(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<HashJoinPhase> {
        let end = Ok(HashJoinPhase::UnmatchedInner(0));
        // Nothing can match an empty table, so the outer rows need not be read.
        if self.hash_table.rows.is_empty() && !emits_unmatched_outer(node) {
            return end;
        }

        if let Some(partition) = self.spilled_partitions.as_mut().and_then(|partitions| partitions.last_mut()) {
            let Some(record) = partition.outer_rows.read(&mut partition.outer_read_position)? else { return end };
            let (key, row) = unpack(record)?;
            execution.deserialize(&node.outer.output, row)?;

            self.outer_row_has_match = partition.outer_match_flags.get(partition.outer_row_index) == Some(&true);
            // A semi or anti join is done with a row that has matched in an earlier chunk.
            let is_done = self.outer_row_has_match && stops_at_first_match(node);
            return Ok(HashJoinPhase::Probe(if is_done { None } else { self.hash_table.first_row_with_key(key) }));
        }

        if !std::mem::take(&mut self.has_prefetched_outer_row) && !self.outer.next(&node.outer, execution)? {
            return end;
        }

        self.outer_row_has_match = false;
        encode_join_key(node, |key| &key.outer, &mut self.join_key_buffer, execution)?;
        Ok(HashJoinPhase::Probe(self.hash_table.first_row_with_key(&self.join_key_buffer)))
    }
}

/// Returns whether the join outputs the outer rows that have no match.
fn emits_unmatched_outer(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Left | JoinType::Full | JoinType::Anti)
}

/// Returns whether the join outputs the inner rows that have no match.
fn emits_unmatched_inner(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Right | JoinType::Full)
}

/// Returns whether an outer row's first match decides its result.
fn stops_at_first_match(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Semi | JoinType::Anti)
}

/// Encodes one side's join key into `bytes`. If any key column is NULL, leaves `bytes` empty, which means "no match".
fn encode_join_key(
    node: &HashJoin,
    side: fn(&JoinKey) -> &Scalar,
    bytes: &mut Vec<u8>,
    execution: &mut Execution,
) -> SqlResult<()> {
    bytes.clear();
    // This byte keeps a valid key from being empty.
    bytes.push(1);
    for key in &node.keys {
        if !execution.encode_part(side(key), &key.order, bytes)? {
            bytes.clear();
            break;
        }
    }
    Ok(())
}

struct InnerRow {
    /// The index of the row's key in `JoinHashTable::distinct_keys`.
    distinct_key_index: usize,
    /// The next row with the same key.
    next_with_same_key: Option<usize>,
    has_match: bool,
}

/// The inner rows that are in memory.
#[derive(Default)]
struct JoinHashTable {
    distinct_keys: KeyTable,
    /// For each distinct key, the indexes in `rows` of its first and last row. `InnerRow::next_with_same_key` links the
    /// rest.
    row_chains_by_key: Vec<(usize, usize)>,
    rows: Vec<InnerRow>,
    /// The column values of all inner rows in the table, flattened into one vector.
    flat_row_values: Vec<Value>,
    row_bytes: usize,
    memory_reservation: Option<Reservation>,
}

impl JoinHashTable {
    /// Adds the current inner row, if the join needs it. Returns `false` if the table has thereby exceeded its memory.
    fn insert(&mut self, key: &[u8], node: &HashJoin, execution: &Execution) -> SqlResult<bool> {
        if let MatchCandidates::Extremes(sort_key) = &node.candidates
            && execution.get(sort_key.column).is_null()
        {
            return Ok(true);
        }

        let columns = &node.inner.output;
        let (key, is_new) = self.distinct_keys.insert(key);
        match &node.candidates {
            _ if is_new => {
                let row = self.push_row(key, columns, execution)?;
                self.row_chains_by_key.push((row, row));
            }
            MatchCandidates::All => {
                let row = self.push_row(key, columns, execution)?;
                self.append_to_key_chain(key, row);
            }
            MatchCandidates::First => return Ok(true),
            MatchCandidates::Extremes(sort_key) => self.keep_row_if_min_or_max(key, sort_key, columns, execution)?,
        }

        let bytes = self.bytes();
        let reservation = self.memory_reservation.get_or_insert_with(|| execution.state.spill.reservation());
        Ok(reservation.try_resize(bytes))
    }

    fn bytes(&self) -> usize {
        self.distinct_keys.bytes()
            + self.row_bytes
            + self.rows.capacity() * size_of::<InnerRow>()
            + self.row_chains_by_key.capacity() * size_of::<(usize, usize)>()
            + self.flat_row_values.capacity() * size_of::<Value>()
    }

    fn size(&self, batches: u64) -> HashTableSize {
        HashTableSize { buckets: self.distinct_keys.buckets() as u64, batches, bytes: self.bytes() as u64 }
    }

    /// Stores the current row, which is in no chain yet, and returns its index.
    fn push_row(&mut self, key: usize, columns: &[ColumnId], execution: &Execution) -> SqlResult<usize> {
        self.row_bytes += execution.reserve_copy(columns)?;
        self.rows.push(InnerRow { distinct_key_index: key, next_with_same_key: None, has_match: false });
        self.flat_row_values.extend(execution.values(columns).cloned());
        Ok(self.rows.len() - 1)
    }

    fn prepend_to_key_chain(&mut self, key: usize, row: usize) {
        let (first_row, _) = &mut self.row_chains_by_key[key];
        self.rows[row].next_with_same_key = Some(*first_row);
        *first_row = row;
    }

    fn append_to_key_chain(&mut self, key: usize, row: usize) {
        let (_, last_row) = &mut self.row_chains_by_key[key];
        self.rows[*last_row].next_with_same_key = Some(row);
        *last_row = row;
    }

    /// Keeps the current row if its value of `sort_key` is a new extreme of `key`. The key's chain has the row with the
    /// least value, and then the one with the greatest if that differs.
    fn keep_row_if_min_or_max(
        &mut self,
        key: usize,
        sort_key: &SortKey,
        columns: &[ColumnId],
        execution: &Execution,
    ) -> SqlResult<()> {
        let position = columns.iter().position(|column| *column == sort_key.column);
        let position = position.ok_or_else(|| SqlError::internal("a join compares a column that it does not store"))?;
        let compare_with = |row: usize| {
            let stored_value = &self.flat_row_values[row * columns.len() + position];
            sort_key.order.compare(execution.get(sort_key.column), stored_value, execution.runtime)
        };

        let (least, greatest) = self.row_chains_by_key[key];
        let is_greatest = compare_with(greatest)? == Ordering::Greater;
        if !is_greatest && compare_with(least)? != Ordering::Less {
            return Ok(());
        }

        if least != greatest {
            self.overwrite_row(if is_greatest { greatest } else { least }, columns, execution);
            return Ok(());
        }

        let row = self.push_row(key, columns, execution)?;
        if is_greatest {
            self.append_to_key_chain(key, row);
        } else {
            self.prepend_to_key_chain(key, row);
        }
        Ok(())
    }

    fn overwrite_row(&mut self, row: usize, columns: &[ColumnId], execution: &Execution) {
        let stored_values = &mut self.flat_row_values[row * columns.len()..];
        for (stored_value, value) in stored_values.iter_mut().zip(execution.values(columns)) {
            self.row_bytes += eval::value_bytes(value);
            self.row_bytes = self.row_bytes.saturating_sub(eval::value_bytes(stored_value));
            stored_value.clone_from(value);
        }
    }

    /// For a semi or anti join that holds all rows: links each key's rows anew, in the order of their bit-reversed
    /// indexes. Any range with a share `s` of a key's rows is then reached after about `1 / s` tests.
    fn shuffle_row_chains(&mut self, node: &HashJoin) {
        let has_repeated_keys = self.rows.len() > self.row_chains_by_key.len();
        if !stops_at_first_match(node) || node.candidates != MatchCandidates::All || !has_repeated_keys {
            return;
        }

        for (first_row, last_row) in &mut self.row_chains_by_key {
            *last_row = *first_row;
        }

        let slots = self.rows.len().next_power_of_two();
        for slot in 0..slots {
            let row = slot.reverse_bits() >> (usize::BITS - slots.ilog2());
            let Some(&InnerRow { distinct_key_index: key_index, .. }) = self.rows.get(row) else { continue };
            if row != self.row_chains_by_key[key_index].0 {
                self.append_to_key_chain(key_index, row);
            }
        }

        for (_, last_row) in &self.row_chains_by_key {
            self.rows[*last_row].next_with_same_key = None;
        }
    }

    /// Returns the index of the first row with `key`. An empty key stands for NULL, and matches nothing.
    fn first_row_with_key(&self, key: &[u8]) -> Option<usize> {
        if key.is_empty() {
            return None;
        }
        self.distinct_keys.find(key).map(|key| self.row_chains_by_key[key].0)
    }

    fn copy_row_to_registers(&self, row: usize, columns: &[ColumnId], execution: &mut Execution) {
        execution.assign(columns, self.flat_row_values[row * columns.len()..].iter().cloned());
    }
}

/// One partition of a spilled join: the rows of both sides whose keys hash to it.
struct SpilledPartition {
    inner_rows: RecordStore,
    inner_read_position: RecordCursor,
    is_last_chunk: bool,
    outer_rows: RecordStore,
    outer_read_position: RecordCursor,
    /// The index of the current outer row in `outer_rows`.
    outer_row_index: usize,
    /// For each outer row of the partition, whether it has matched in an earlier chunk of the inner rows.
    outer_match_flags: Vec<bool>,
}

impl SpilledPartition {
    fn new((inner, outer): (RecordStore, RecordStore)) -> Self {
        SpilledPartition {
            inner_rows: inner,
            inner_read_position: RecordCursor::default(),
            is_last_chunk: false,
            outer_rows: outer,
            outer_read_position: RecordCursor::default(),
            outer_row_index: 0,
            outer_match_flags: Vec::new(),
        }
    }

    /// Records whether the current outer row has matched, and advances to the next. Returns `true` if the hash table
    /// holds the last chunk of the inner rows, so that no later chunk can still match the row.
    fn advance_outer_row(&mut self, has_match: bool) -> bool {
        self.outer_row_index += 1;
        if has_match && !self.is_last_chunk {
            self.outer_match_flags.resize(self.outer_match_flags.len().max(self.outer_row_index), false);
            self.outer_match_flags[self.outer_row_index - 1] = true;
        }
        self.is_last_chunk
    }
}
