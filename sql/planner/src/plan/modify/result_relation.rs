//! The relation that a statement writes, and the tables that store its rows (PostgreSQL's `ResultRelInfo`).

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use crate::triggers::{self, Event, Operation, Timing, Trigger};
use catalog::{
    Table,
    error::{SqlError, SqlResult},
};
use pg::Catalog;
use table::{
    expression::Expression,
    write::{Target, conflict::Arbiters, locking::unique_columns},
};

/// The table or view that a write statement names as its target.
#[derive(Debug)]
pub struct ResultRelation {
    /// The relation's OID.
    pub oid: u32,
    /// The name of the schema that contains the relation.
    pub schema: String,
    /// The relation's name.
    pub name: String,
    /// The relation's alias in the statement, or else its name.
    pub alias: String,
    /// The table's descriptor; `None` for a view, whose INSTEAD OF triggers receive the rows.
    pub table: Option<Table>,
    /// The operations (INSERT, UPDATE, DELETE) that the statement may perform, each with its triggers. BEFORE STATEMENT
    /// triggers fire in the order of this list.
    pub operations: Vec<StatementTriggers>,
    /// The names of the arbiter indexes of ON CONFLICT. `None`: all unique indexes.
    pub arbiters: Option<Vec<String>>,
    /// The columns that SET assigns, as zero-based positions among the visible columns.
    pub(crate) updated_columns: Vec<usize>,
    /// The catalog that the statement was analysed with.
    pub names: Arc<dyn Catalog>,
    /// The tables that store the rows, by OID. Each is prepared on first use, as most statements write few partitions.
    pub(crate) member_tables: BTreeMap<u32, (Table, OnceLock<Arc<ResultTable>>)>,
}

/// The triggers of the statement's target relation for one operation. Each list is sorted by trigger name.
#[derive(Debug)]
pub struct StatementTriggers {
    /// The operation that fires these triggers: INSERT, UPDATE or DELETE.
    pub operation: Operation,
    /// The BEFORE STATEMENT triggers.
    pub before: Vec<Trigger>,
    /// The AFTER STATEMENT triggers.
    pub after: Vec<Trigger>,
    /// The INSTEAD OF row triggers, if the relation is a view.
    pub instead: Vec<Trigger>,
    /// Whether any trigger references OLD TABLE (element 0) and NEW TABLE (element 1).
    pub transition_tables: [bool; 2],
}

/// The row triggers of one table for one operation, in the order of their names.
#[derive(Debug)]
pub struct RowTriggers {
    /// The BEFORE ROW triggers.
    pub before: Vec<Trigger>,
    /// The AFTER ROW triggers.
    pub after: Vec<Trigger>,
}

/// A table that stores rows of a [`ResultRelation`].
#[derive(Debug)]
pub struct ResultTable {
    /// The table's OID.
    pub oid: u32,
    /// The table's codecs and constraints.
    pub target: Arc<Target>,
    /// For each visible column of the statement's target table, its position in this table. A partition or child table
    /// may order its columns differently.
    pub positions: Vec<usize>,
    /// The stored and the virtual generated columns, with their positions.
    pub generated: Vec<(usize, Expression)>,
    /// The unique indexes that detect conflicts for ON CONFLICT.
    pub arbiters: Arbiters,
    /// Whether SET assigns a column that a foreign key could reference.
    pub assigns_key: bool,
    /// The row triggers for INSERT, UPDATE and DELETE, in this order.
    triggers: [RowTriggers; 3],
}

impl StatementTriggers {
    pub(crate) fn new(names: &Arc<dyn Catalog>, event: &Event) -> SqlResult<Self> {
        let after = triggers::triggers(names, event, Timing::AfterStatement)?;
        let of_rows = triggers::triggers(names, event, Timing::AfterRow)?;
        Ok(StatementTriggers {
            operation: event.operation,
            before: triggers::triggers(names, event, Timing::BeforeStatement)?,
            instead: triggers::triggers(names, event, Timing::InsteadOfRow)?,
            transition_tables: [0, 1]
                .map(|side: usize| after.iter().chain(&of_rows).any(|trigger| trigger.transition_tables()[side])),
            after,
        })
    }
}

impl ResultRelation {
    /// The tables that may store the relation's rows, by ascending OID.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.member_tables.values().map(|(table, _)| table)
    }

    /// The table with this oid, as it was when the statement was planned.
    pub fn member(&self, oid: u32) -> SqlResult<&Arc<ResultTable>> {
        let (table, prepared) = self
            .member_tables
            .get(&oid)
            .ok_or_else(|| SqlError::internal("a written row is in no table of its statement"))?;
        if let Some(prepared) = prepared.get() {
            return Ok(prepared);
        }
        let new = Arc::new(self.prepare(table, &self.names)?);
        Ok(prepared.get_or_init(|| new))
    }

    /// Prepares `table` for writing. It is the statement's target table, or one of its partitions or children. Its
    /// triggers are looked up in `names`, which must describe the same version of the table.
    pub fn prepare(&self, table: &Table, names: &Arc<dyn Catalog>) -> SqlResult<ResultTable> {
        let named_table = self.table.as_ref().unwrap_or(table);
        let oid = table.id;
        let positions =
            named_table.visible().map(|(_, column)| table.place_of(&column.name)).collect::<SqlResult<Vec<_>>>()?;

        let mut assigned = Vec::from_iter(self.updated_columns.iter().filter_map(|at| positions.get(*at).copied()));
        let mut generated = Vec::new();
        for (at, column) in table.visible() {
            let Some(text) = &column.generated else { continue };
            let expression = Expression::assigned(text, table, column)?;
            if expression.columns().any(|read| assigned.contains(&read)) {
                assigned.push(at);
            }
            generated.push((at, expression));
        }

        let updated = table.visible().enumerate().filter(|(_, (at, _))| assigned.contains(at));
        let updated = Vec::from_iter(updated.map(|(visible, _)| visible));
        let triggers = |operation| -> SqlResult<RowTriggers> {
            let event = Event { relation: oid, operation, updated: updated.clone() };
            Ok(RowTriggers {
                before: triggers::triggers(names, &event, Timing::BeforeRow)?,
                after: triggers::triggers(names, &event, Timing::AfterRow)?,
            })
        };

        Ok(ResultTable {
            oid,
            target: Target::of(table),
            positions,
            generated,
            arbiters: Arbiters::new(named_table, self.arbiters.as_deref(), table),
            assigns_key: table.key.iter().copied().chain(unique_columns(table)).any(|at| assigned.contains(&at)),
            triggers: [triggers(Operation::Insert)?, triggers(Operation::Update)?, triggers(Operation::Delete)?],
        })
    }
}

impl ResultTable {
    /// The table's descriptor.
    pub fn table(&self) -> &Table {
        &self.target.table
    }

    /// The table's row triggers for INSERT, UPDATE or DELETE.
    pub fn triggers(&self, operation: Operation) -> &RowTriggers {
        match operation {
            Operation::Insert => &self.triggers[0],
            Operation::Update => &self.triggers[1],
            Operation::Delete | Operation::Truncate => &self.triggers[2],
        }
    }
}
