//! Scans of system tables and sequences. The session generates the rows when the scan first starts, and rescans reuse
//! them.

use std::{ops::Range, sync::Arc};

use catalog::{error::SqlResult, oids, system_table::SystemTable};
use pg::Value;
use planner::plan::{SystemRelation, SystemScan};

use crate::execution::{Demand, Execution, Operator, TypedPlanNode};

#[derive(Default)]
pub(super) struct SystemScanState {
    table: Option<Arc<SystemTable>>,
    /// For each column that the node outputs, its position in the system table's rows.
    column_positions: Vec<Option<usize>>,
    /// The indexes of the rows that match the lookup key; `None` to scan all rows.
    matching_row_indexes: Option<Vec<usize>>,
    /// The indexes that remain to be scanned: into `matching_row_indexes` if that is set, else into the table's rows.
    remaining_row_indexes: Range<usize>,
}

impl Operator for SystemScanState {
    type Node = SystemScan;

    fn rescan(&mut self, node: TypedPlanNode<SystemScan>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        let table = match &mut self.table {
            Some(table) => table,
            empty_slot => {
                let table = execution.backend.system_table(&node, execution.state.reader.main())?;
                self.column_positions = node.columns.iter().map(|(_, name)| table.place(name)).collect();
                empty_slot.insert(table)
            }
        };

        self.matching_row_indexes = match node.key.as_ref().filter(|_| !table.rows().is_empty()) {
            Some(key) => table.find(&key.column, &execution.eval(&key.value)?),
            None => None,
        };
        self.remaining_row_indexes = 0..self.matching_row_indexes.as_ref().map_or(table.rows().len(), Vec::len);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<SystemScan>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(table) = &self.table else { return Ok(false) };
        for position in self.remaining_row_indexes.by_ref() {
            let row_index =
                self.matching_row_indexes.as_ref().map_or(position, |matching_rows| matching_rows[position]);
            let row = &table.rows()[row_index];
            for ((register, name), column_position) in node.columns.iter().zip(&self.column_positions) {
                let value = column_position.map(|position| &row[position]);
                match (value, &mut execution.state.registers[register.index()]) {
                    // The previous row's buffer is reused, which saves an allocation.
                    (Some(Value::Text(text)), Value::Text(old)) => old.clone_from(text),
                    (Some(value), out) => *out = value.clone(),
                    (None, out) if name == "tableoid" => *out = Value::Oid(system_relation_oid(&node.relation)),
                    (None, out) if name == "ctid" => *out = synthetic_ctid(row_index),
                    (None, out) => *out = Value::Null,
                }
            }

            if execution.passes(&node.filter)? {
                return Ok(true);
            }
            execution.record(node.header, |metrics| metrics.removed_rows += 1);
            execution.tick()?;
        }
        Ok(false)
    }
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
        SystemRelation::Sequence(sequence) => oids::of(sequence.id),
    }
}
