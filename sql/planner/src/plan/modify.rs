//! The nodes that lock and write rows.

mod result_relation;

use std::{collections::BTreeMap, sync::Arc};

use catalog::Table;
use pg::{
    RowCheck, WriteKind,
    eval::{ColumnId, Scalar},
    tree::{LockStrength, WaitPolicy},
};
pub use result_relation::*;

use super::{Node, RecheckStep, ScanColumn};

/// The registers that identify one table's row within a joined row.
#[derive(Clone, Debug)]
pub struct RowIdentity {
    /// The table that the statement names. [`ScanColumn::Column`] positions refer to its columns.
    pub table: Table,
    /// The row's key. NULL where an outer join has found no row.
    pub key: ColumnId,
    /// The oid of the partition or inheritance child that has the row.
    pub table_oid: ColumnId,
    /// All registers of the table. They are reloaded if locking finds a newer version of the row.
    pub columns: Vec<(ColumnId, ScanColumn)>,
}

/// FOR UPDATE, FOR SHARE and their variants. Locks the table rows of each input row, and rechecks the conditions if one
/// has changed.
#[derive(Clone, Debug)]
pub struct LockRows {
    /// The input plan.
    pub input: Node,
    /// The tables to lock, in locking order.
    pub tables: Vec<LockedTable>,
    /// The steps that recheck a row after a concurrent change.
    pub recheck: Vec<RecheckStep>,
    /// Whether rows may be read ahead and locked in batches. Not if the statement has a volatile function, which could
    /// observe that.
    pub is_batched: bool,
}

/// A table of a locking clause.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// The table's registers.
    pub row: RowIdentity,
    /// The tables that store this table's rows (itself, or its partitions or children), by OID.
    pub members: BTreeMap<u32, Table>,
    /// The lock's mode.
    pub strength: LockStrength,
    /// Whether to wait for a locked row, fail (NOWAIT) or skip it (SKIP LOCKED).
    pub wait: WaitPolicy,
}

impl LockRows {
    /// All expressions that an execution computes.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.recheck.iter().map(RecheckStep::scalar).collect()
    }

    /// The registers that the node reads outside of expressions.
    pub fn reads(&self) -> Vec<ColumnId> {
        self.tables.iter().flat_map(|table| [table.row.key, table.row.table_oid]).collect()
    }
}

/// INSERT, UPDATE, DELETE and MERGE. The node computes the new values itself, so that it can recompute them after a
/// lock wait.
#[derive(Clone, Debug)]
pub struct ModifyTable {
    /// The rows of INSERT, or the joined rows of the other statements.
    pub input: Node,
    /// The kind of statement.
    pub kind: WriteKind,
    /// The table or view that is written.
    pub relation: Arc<ResultRelation>,
    /// Where the existing row is found in an input row.
    pub old_row: OldRow,
    /// The steps that recheck a row that another transaction has changed.
    pub recheck: Vec<RecheckStep>,
    /// The possible actions; the first that applies to a row is taken. Only MERGE has several.
    pub actions: Vec<WriteAction>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// The row security checks. The name of each condition is its error message.
    pub policies: Vec<(RowCheck, RowConditions)>,
    /// WITH CHECK OPTION. The name of each condition is that of its view.
    pub view_checks: Option<RowConditions>,
    /// RETURNING. Without it the node yields no row.
    pub returning: Option<Returning>,
    /// What the statement's functions and triggers can do and observe.
    pub effects: Effects,
}

/// Where a write finds the existing row.
#[derive(Clone, Debug)]
pub enum OldRow {
    /// There is no existing row, as for INSERT.
    None,
    /// A row of a table.
    Stored {
        /// The row's registers.
        row: RowIdentity,
        /// The register of the row's stored (encoded) value.
        value: ColumnId,
        /// Whether a join may return the same row more than once.
        may_repeat: bool,
    },
    /// A row of a view, in these registers.
    View(Vec<ColumnId>),
}

/// What the functions and triggers of a writing statement can do, which limits how far its row writes can be batched.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// Whether the statement calls a volatile function.
    pub is_volatile: bool,
    /// Whether the statement calls a user-defined function.
    pub calls_users: bool,
    /// Whether a user-defined trigger may fire.
    pub has_triggers: bool,
    /// Whether a BEFORE trigger or a volatile user-defined function runs between rows, and can see the rows written so
    /// far.
    pub is_observed: bool,
    /// Whether an update or delete may queue constraint checks or foreign key actions for later.
    pub queues_events: bool,
}

/// The action for an input row: one WHEN clause of MERGE, or the only action of another statement.
#[derive(Clone, Debug)]
pub struct WriteAction {
    /// Whether the action applies to input rows that matched an existing row, or to those that did not.
    pub is_matched: bool,
    /// The extra condition of `WHEN … AND condition`.
    pub condition: Option<Scalar>,
    /// The write to perform.
    pub command: WriteCommand,
}

/// The kinds of write actions. Columns are counted from 0 among the visible columns of the statement's target relation.
#[derive(Clone, Debug)]
pub enum WriteCommand {
    /// INSERT, with a value for each column.
    Insert(Vec<Scalar>),
    /// UPDATE, with the assigned columns and their new values.
    Update(Vec<(usize, Scalar)>),
    /// DELETE.
    Delete,
    /// DO NOTHING.
    Nothing,
}

/// ON CONFLICT. The arbiters are in [`ResultRelation::arbiters`].
#[derive(Clone, Debug)]
pub enum OnConflict {
    /// DO NOTHING.
    Nothing,
    /// DO UPDATE.
    Update {
        /// The registers of the existing row.
        existing: RowRegisters,
        /// The registers of EXCLUDED.
        excluded: RowRegisters,
        /// WHERE.
        condition: Option<Scalar>,
        /// As in [`WriteCommand::Update`].
        assignments: Vec<(usize, Scalar)>,
    },
}

/// The registers that are loaded from a written row before a clause such as RETURNING is evaluated.
pub type RowRegisters = Vec<(ColumnId, RowColumn)>;

/// What a clause can read of a written row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowColumn {
    /// A visible column of the statement's target relation, counted from 0.
    Column(usize),
    /// `tableoid`.
    TableOid,
    /// `ctid`.
    Ctid,
    /// `xmax`: 1 for a row that was deleted or that ON CONFLICT has updated, otherwise 0.
    Xmax,
}

/// Conditions that a written row must meet.
#[derive(Clone, Debug)]
pub struct RowConditions {
    /// The registers of the written row that the conditions read.
    pub row: RowRegisters,
    /// The conditions, each with the name that its error reports.
    pub conditions: Vec<(String, Scalar)>,
}

/// RETURNING.
#[derive(Clone, Debug)]
pub struct Returning {
    /// The registers of the written row that RETURNING reads. It may also read the node's input.
    pub row: RowRegisters,
    /// The result's registers.
    pub columns: Vec<(ColumnId, Scalar)>,
}

impl ModifyTable {
    fn row_conditions(&self) -> impl Iterator<Item = &RowConditions> {
        self.policies.iter().map(|(_, check)| check).chain(&self.view_checks)
    }

    /// All expressions that an execution computes.
    pub fn scalars(&self) -> Vec<&Scalar> {
        let mut all = Vec::from_iter(self.recheck.iter().map(RecheckStep::scalar));
        for action in &self.actions {
            all.extend(&action.condition);
            match &action.command {
                WriteCommand::Insert(values) => all.extend(values),
                WriteCommand::Update(assignments) => all.extend(assignments.iter().map(|(_, value)| value)),
                WriteCommand::Delete | WriteCommand::Nothing => {}
            }
        }
        if let Some(OnConflict::Update { condition, assignments, .. }) = &self.on_conflict {
            all.extend(condition.iter().chain(assignments.iter().map(|(_, value)| value)));
        }
        all.extend(self.row_conditions().flat_map(|check| &check.conditions).map(|(_, condition)| condition));
        all.extend(self.returning.iter().flat_map(|returning| &returning.columns).map(|(_, value)| value));
        all
    }

    /// The registers that the node reads outside of expressions.
    pub fn reads(&self) -> Vec<ColumnId> {
        match &self.old_row {
            OldRow::None => Vec::new(),
            OldRow::Stored { row, value, .. } => vec![row.key, row.table_oid, *value],
            OldRow::View(columns) => columns.clone(),
        }
    }

    /// The registers that the node itself assigns.
    pub fn assigns(&self) -> Vec<ColumnId> {
        let mut rows = Vec::from_iter(self.row_conditions().map(|check| &check.row));
        rows.extend(self.returning.iter().map(|returning| &returning.row));
        if let Some(OnConflict::Update { existing, excluded, .. }) = &self.on_conflict {
            rows.extend([existing, excluded]);
        }
        let returned = self.returning.iter().flat_map(|returning| &returning.columns).map(|(column, _)| *column);
        rows.into_iter().flatten().map(|(column, _)| *column).chain(returned).collect()
    }
}
