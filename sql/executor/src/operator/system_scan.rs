//! Scans of system tables and sequences. The session supplies a source when the scan first starts. Each start looks its
//! keys up there, and the rows arrive in batches.

use std::pin::Pin;

use catalog::{
    error::SqlResult,
    system_table::{Lookup, RowBatch, ScanHost, SystemSource},
};
use pg::Value;
use planner::plan::{SystemKey, SystemRelation, SystemScan};
use table::spill::Reservation;

use crate::execution::{Demand, Execution, Operator, TypedPlanNode};

#[derive(Default)]
pub(super) struct SystemScanState {
    source: Option<Box<dyn SystemSource>>,
    /// The memory of the rows that the source keeps between lookups.
    memory_reservation: Option<Reservation>,
    /// For each column that the node outputs, its position in the system table's rows. Empty before the first batch.
    column_positions: Vec<Option<usize>>,
    batch: Option<RowBatch>,
    /// The index in `batch` of the next row.
    next_index: usize,
    /// The number of rows read since the last start.
    rows_read: usize,
}

/// Runs a future to its end on the statement's thread. Fails if the statement is cancelled.
type BlockOn<'a> = &'a dyn Fn(Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()>;

struct SourceHost<'a> {
    block_on: BlockOn<'a>,
    memory_reservation: &'a mut Reservation,
}

impl ScanHost for SourceHost<'_> {
    fn block_on(&self, future: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()> {
        (self.block_on)(future)
    }

    fn try_reserve(&mut self, bytes: usize) -> bool {
        self.memory_reservation.try_resize(bytes)
    }
}

impl Operator for SystemScanState {
    type Node = SystemScan;

    fn rescan(&mut self, node: TypedPlanNode<SystemScan>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        let source = match &mut self.source {
            Some(source) => source,
            empty_slot => empty_slot.insert(execution.backend.system_table(&node, execution.state.reader.main())?),
        };

        let mut lookup = Lookup { keys: Vec::new(), is_visible_only: node.is_visible_only };
        if !source.is_empty() {
            for key in &node.keys {
                lookup.keys.push((&key.column, key_values(key, execution)?));
            }
        }
        source.start(lookup);

        self.batch = None;
        self.rows_read = 0;
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<SystemScan>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            let Some(row) = self.batch.as_ref().and_then(|batch| batch.row(self.next_index)) else {
                if !self.fetch_batch(node, execution)? {
                    return Ok(false);
                }
                continue;
            };

            for ((register, name), column_position) in node.columns.iter().zip(&self.column_positions) {
                let value = column_position.map(|position| &row[position]);
                match (value, &mut execution.state.registers[register.index()]) {
                    // The previous row's buffer is reused, which saves an allocation.
                    (Some(Value::Text(text)), Value::Text(old)) => old.clone_from(text),
                    (Some(value), out) => *out = value.clone(),
                    (None, out) if name == "tableoid" => *out = Value::Oid(system_relation_oid(&node.relation)),
                    (None, out) if name == "ctid" => *out = synthetic_ctid(self.rows_read),
                    (None, out) => *out = Value::Null,
                }
            }
            self.next_index += 1;
            self.rows_read += 1;

            if execution.passes(&node.filter)? {
                return Ok(true);
            }
            execution.record(node.header, |metrics| metrics.removed_rows += 1);
            execution.tick()?;
        }
    }
}

impl SystemScanState {
    /// Moves to the next batch. Returns false at the end of the lookup.
    fn fetch_batch(&mut self, node: TypedPlanNode<SystemScan>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(source) = &mut self.source else { return Ok(false) };
        execution.tick()?;

        let memory_reservation = self.memory_reservation.get_or_insert_with(|| execution.state.spill.reservation());
        let mut host = SourceHost { block_on: &|future| execution.backend.block_on(future), memory_reservation };
        self.batch = source.next_batch(&mut host)?;
        self.next_index = 0;

        let Some(batch) = &self.batch else { return Ok(false) };
        execution.record(node.header, |metrics| metrics.removed_rows += batch.discarded_rows as u64);
        if self.column_positions.is_empty() {
            self.column_positions = node.columns.iter().map(|(_, name)| batch.table.place(name)).collect();
        }
        Ok(true)
    }
}

/// Returns the values that a key looks up, without NULLs.
fn key_values(key: &SystemKey, execution: &mut Execution) -> SqlResult<Vec<Value>> {
    let mut values = Vec::new();
    for scalar in &key.values {
        match execution.eval(scalar)? {
            Value::Null => {}
            Value::Array(array) => values.extend(array.values.into_iter().flatten()),
            value => values.push(value),
        }
    }
    Ok(values)
}

/// Returns the `ctid` of the row at position `row_index`, as if each block had 256 rows.
fn synthetic_ctid(row_index: usize) -> Value {
    Value::Int8((((row_index / 256) << 16) | (row_index % 256 + 1)) as i64)
}

fn system_relation_oid(relation: &SystemRelation) -> u32 {
    match relation {
        SystemRelation::Table { oid, schema, name } => {
            pg::relations::named(schema, name).map_or(*oid, |relation| relation.oid)
        }
        SystemRelation::Sequence(sequence) => sequence.id,
    }
}
