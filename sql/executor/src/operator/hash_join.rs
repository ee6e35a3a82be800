//! Hash joins of all types.
//!
//! If the inner side outgrows its memory, both sides are partitioned to disk by their keys (the Grace hash join: Kitsuregawa, Tanaka
//! and Moto-oka, 1983). A partition that is still too large is loaded in chunks, and its outer rows are read once for each chunk.
//! So any number of equal keys fits.

use std::hash::{DefaultHasher, Hasher};

use catalog::error::SqlResult;
use pg::{Value, eval};
use planner::plan::{ColumnId, HashJoin, JoinKey, JoinType, Scalar};
use table::spill::{RecordCursor, RecordStore, Reservation, pack, unpack};

use crate::{
    execution::{Demand, Execution, Input, NodeRef, Operator, OuterValueTracker},
    hash_table::KeyTable,
};

/// The number of partitions of a spilled join. Each costs two files with their buffers.
const SPILL_PARTITION_COUNT: u64 = 32;

#[derive(Clone, Copy, Default)]
enum Phase {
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
    outer: Input,
    inner: Input,
    table: JoinTable,
    /// The values of the outer query's columns for which the hash table was built. A rescan with the same values can
    /// reuse the table, if it holds the whole inner side.
    outer_value_tracker: OuterValueTracker,
    /// The partitions on disk that are still to be joined, with the current one last. `None` if the join fits in
    /// memory.
    partitions: Option<Vec<Partition>>,
    phase: Phase,
    /// Whether the outer registers (value slots) hold a row that was fetched before the build and has not probed the
    /// table yet.
    has_prefetched_outer_row: bool,
    has_match: bool,
    key: Vec<u8>,
}

impl Operator for HashJoinState {
    type Node = HashJoin;

    fn rescan(&mut self, node: NodeRef<HashJoin>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.phase = Phase::Outer;
        self.outer.rescan(demand.loose());
        // After a spill the table holds only the last chunk, so it cannot be reused.
        if self.partitions.take().is_some() {
            self.table = JoinTable::default();
            self.outer_value_tracker = OuterValueTracker::default();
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
            self.build(&node, execution)?;
            execution.record(node.header, |metrics| metrics.has_spilled |= self.partitions.is_some());
        } else if emits_unmatched_inner(&node) {
            for row in &mut self.table.rows {
                row.has_match = false;
            }
        }
        Ok(())
    }

    fn next(&mut self, node: NodeRef<HashJoin>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            execution.tick()?;
            match self.phase {
                Phase::Outer => self.phase = self.next_outer(&node, execution)?,
                Phase::Probe(Some(row)) => {
                    self.phase = Phase::Probe(self.table.rows[row].next);
                    self.table.load_row(row, &node.inner.output, execution);
                    if !execution.passes(&node.conditions)? {
                        execution.record(node.header, |metrics| metrics.removed_rows += 1);
                        continue;
                    }

                    self.has_match = true;
                    self.table.rows[row].has_match = true;
                    if stops_at_match(&node) {
                        self.phase = Phase::Probe(None);
                    }
                    if node.join_type != JoinType::Anti {
                        return Ok(true);
                    }
                }
                Phase::Probe(None) => {
                    self.phase = Phase::Outer;

                    // An outer row counts as unmatched only once it has probed every chunk of its partition.
                    let partition = self.partitions.as_mut().and_then(|partitions| partitions.last_mut());
                    let is_final = partition.is_none_or(|partition| partition.end_outer_row(self.has_match));
                    if is_final && !self.has_match && emits_unmatched_outer(&node) {
                        execution.set_null(&node.inner.output);
                        return Ok(true);
                    }
                }
                Phase::UnmatchedInner(row) if emits_unmatched_inner(&node) && row < self.table.rows.len() => {
                    self.phase = Phase::UnmatchedInner(row + 1);
                    if !self.table.rows[row].has_match {
                        execution.set_null(&node.outer.output);
                        self.table.load_row(row, &node.inner.output, execution);
                        return Ok(true);
                    }
                }
                Phase::UnmatchedInner(_) => {
                    if !self.load_next_inner_chunk(&node, execution)? {
                        return Ok(false);
                    }
                    self.phase = Phase::Outer;
                }
            }
        }
    }

    fn prefetch(&mut self, node: NodeRef<HashJoin>, execution: &mut Execution, demand: Demand) {
        self.outer.prefetch(&node.outer, execution, demand.loose());
    }
}

impl HashJoinState {
    /// Reads the inner side into the hash table, and spills the join if that does not fit.
    fn build(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<()> {
        self.table = JoinTable::default();
        self.inner.rescan(Demand::All);
        while self.next_inner(node, execution)? {
            if !self.table.insert(&self.key, &node.inner.output, execution) {
                return self.spill(node, execution);
            }
        }
        Ok(())
    }

    /// Reads the next inner row and encodes its key. Skips rows with a NULL key, unless unmatched inner rows are
    /// output.
    fn next_inner(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<bool> {
        while self.inner.next(&node.inner, execution)? {
            encode_key(node, |key| &key.inner, &mut self.key, execution)?;
            if !self.key.is_empty() || emits_unmatched_inner(node) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Spills the hash table and the rest of both inputs to partition files on disk.
    fn spill(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<()> {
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
            execution.serialize(side, &mut record);
            files[(hasher.finish() % SPILL_PARTITION_COUNT) as usize].push(&record)
        };

        // The inner side: first the rows that are in the table, then those not read yet.
        for (index, row) in self.table.rows.iter().enumerate() {
            self.table.load_row(index, &node.inner.output, execution);
            write(&mut inner, self.table.keys.key(row.key), &node.inner.output, execution)?;
        }

        self.table = JoinTable::default();
        while self.next_inner(node, execution)? {
            write(&mut inner, &self.key, &node.inner.output, execution)?;
        }

        // Then the outer side, starting with the row that was fetched before the build, if any.
        while std::mem::take(&mut self.has_prefetched_outer_row) || self.outer.next(&node.outer, execution)? {
            encode_key(node, |key| &key.outer, &mut self.key, execution)?;
            write(&mut outer, &self.key, &node.outer.output, execution)?;
        }

        self.partitions = Some(inner.into_iter().zip(outer).map(Partition::new).collect());
        self.load_next_inner_chunk(node, execution).map(drop)
    }

    /// Refills the hash table with the next chunk of the inner rows that were spilled to disk. Returns `false` if none
    /// is left.
    fn load_next_inner_chunk(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<bool> {
        let Some(partitions) = &mut self.partitions else { return Ok(false) };
        self.table = JoinTable::default();
        // The current partition is done once its last chunk has been joined.
        partitions.pop_if(|partition| partition.is_last_chunk);
        let Some(partition) = partitions.last_mut() else { return Ok(false) };

        // Each chunk is probed by all outer rows of the partition.
        partition.outer_position = RecordCursor::default();
        partition.outer_row = 0;

        while let Some(record) = partition.inner.read(&mut partition.inner_position)? {
            let (key, row) = unpack(record)?;
            execution.tick()?;
            execution.deserialize(&node.inner.output, row)?;
            // A full table ends this chunk. The partition's remaining rows form the next one.
            if !self.table.insert(key, &node.inner.output, execution) {
                return Ok(true);
            }
        }
        partition.is_last_chunk = true;
        Ok(true)
    }

    /// Loads the next outer row, from the current partition if the join has spilled. Returns the phase that follows.
    fn next_outer(&mut self, node: &HashJoin, execution: &mut Execution) -> SqlResult<Phase> {
        let end = Ok(Phase::UnmatchedInner(0));
        // Nothing can match an empty table, so the outer rows need not be read.
        if self.table.rows.is_empty() && !emits_unmatched_outer(node) {
            return end;
        }

        if let Some(partition) = self.partitions.as_mut().and_then(|partitions| partitions.last_mut()) {
            let Some(record) = partition.outer.read(&mut partition.outer_position)? else { return end };
            let (key, row) = unpack(record)?;
            execution.deserialize(&node.outer.output, row)?;

            self.has_match = partition.outer_matches.get(partition.outer_row) == Some(&true);
            // A semi or anti join is done with a row that has matched in an earlier chunk.
            let is_done = self.has_match && stops_at_match(node);
            return Ok(Phase::Probe(if is_done { None } else { self.table.first_row(key) }));
        }

        if !std::mem::take(&mut self.has_prefetched_outer_row) && !self.outer.next(&node.outer, execution)? {
            return end;
        }

        self.has_match = false;
        encode_key(node, |key| &key.outer, &mut self.key, execution)?;
        Ok(Phase::Probe(self.table.first_row(&self.key)))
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
fn stops_at_match(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Semi | JoinType::Anti)
}

/// Encodes one side's join key into `bytes`. If any key column is NULL, leaves `bytes` empty, which means "no match".
fn encode_key(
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
    /// The index of the row's key in `JoinTable::keys`.
    key: usize,
    /// The next row with the same key.
    next: Option<usize>,
    has_match: bool,
}

/// The inner rows that are in memory.
#[derive(Default)]
struct JoinTable {
    keys: KeyTable,
    /// For each distinct key, the indexes in `rows` of its first and last row. `InnerRow::next` links the rest.
    chains: Vec<(usize, usize)>,
    rows: Vec<InnerRow>,
    /// The column values of all inner rows in the table, flattened into one vector.
    values: Vec<Value>,
    row_bytes: usize,
    reservation: Option<Reservation>,
}

impl JoinTable {
    /// Adds the current row. Returns `false` if the table has thereby exceeded its memory.
    fn insert(&mut self, key: &[u8], columns: &[ColumnId], execution: &Execution) -> bool {
        // Rows with equal keys form a linked list in insertion order. Append the row to its key's list.
        let row = self.rows.len();
        let (key, is_new) = self.keys.insert(key);
        if is_new {
            self.chains.push((row, row));
        } else {
            let (_, last_row) = &mut self.chains[key];
            self.rows[*last_row].next = Some(row);
            *last_row = row;
        }

        self.rows.push(InnerRow { key, next: None, has_match: false });
        self.values.extend(execution.values(columns).cloned());
        self.row_bytes += execution.values(columns).map(eval::value_bytes).sum::<usize>();

        let bytes = self.keys.bytes()
            + self.row_bytes
            + self.rows.capacity() * size_of::<InnerRow>()
            + self.chains.capacity() * size_of::<(usize, usize)>()
            + self.values.capacity() * size_of::<Value>();
        self.reservation.get_or_insert_with(|| execution.state.spill.reservation()).try_resize(bytes)
    }

    /// Returns the index of the first row with `key`. An empty key stands for NULL, and matches nothing.
    fn first_row(&self, key: &[u8]) -> Option<usize> {
        if key.is_empty() {
            return None;
        }
        self.keys.find(key).map(|key| self.chains[key].0)
    }

    fn load_row(&self, row: usize, columns: &[ColumnId], execution: &mut Execution) {
        execution.assign(columns, self.values[row * columns.len()..].iter().cloned());
    }
}

/// One partition of a spilled join: the rows of both sides whose keys hash to it.
struct Partition {
    inner: RecordStore,
    inner_position: RecordCursor,
    is_last_chunk: bool,
    outer: RecordStore,
    outer_position: RecordCursor,
    /// The index of the current outer row in `outer`.
    outer_row: usize,
    /// For each outer row of the partition, whether it has matched in an earlier chunk of the inner rows.
    outer_matches: Vec<bool>,
}

impl Partition {
    fn new((inner, outer): (RecordStore, RecordStore)) -> Self {
        Partition {
            inner,
            inner_position: RecordCursor::default(),
            is_last_chunk: false,
            outer,
            outer_position: RecordCursor::default(),
            outer_row: 0,
            outer_matches: Vec::new(),
        }
    }

    /// Records whether the current outer row has matched, and advances to the next. Returns `true` if the hash table
    /// holds the last chunk of the inner rows, so that no later chunk can still match the row.
    fn end_outer_row(&mut self, has_match: bool) -> bool {
        self.outer_row += 1;
        if has_match && !self.is_last_chunk {
            self.outer_matches.resize(self.outer_matches.len().max(self.outer_row), false);
            self.outer_matches[self.outer_row - 1] = true;
        }
        self.is_last_chunk
    }
}
