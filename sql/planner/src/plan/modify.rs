//! The plan nodes that lock rows (`LockRows`) and write rows (`ModifyTable`).

mod result_relation;

use std::{collections::BTreeMap, sync::Arc};

use catalog::Table;
use kv::RowLockMode;
use pg::{
    RowCheck, WriteKind,
    eval::{ColumnId, Scalar},
    tree::{LockStrength, WaitPolicy},
};
pub use result_relation::*;

use super::{Node, RecheckStep, ScanColumn};

/// The registers (value slots) that identify one table's row within a joined row: its storage key and its table's OID.
#[derive(Clone, Debug)]
pub struct RowIdentity {
    /// The table as named in the statement, not the partition or child that stores the row. [`ScanColumn::Column`]
    /// positions refer to this table's columns.
    pub table: Table,
    /// The register (value slot) that holds the row's storage key. It is NULL if an outer join found no row of this
    /// table.
    pub key: ColumnId,
    /// The register (value slot) that holds the OID of the table, partition or inheritance child that stores the row.
    pub table_oid: ColumnId,
    /// All scanned columns of the table, each with its register (value slot). They are reloaded if locking finds a
    /// newer version of the row.
    pub columns: Vec<(ColumnId, ScanColumn)>,
}

/// The plan node for FOR UPDATE, FOR SHARE and their variants. It locks the table rows that each input row was built
/// from. If a table row was updated concurrently, the query's conditions are rechecked on its new version.
#[derive(Clone, Debug)]
pub struct LockRows {
    /// The plan that yields the rows to lock.
    pub input: Node,
    /// The tables to lock, in locking order.
    pub tables: Vec<LockedTable>,
    /// The steps that recheck a row after a concurrent change.
    pub recheck: Vec<RecheckStep>,
    /// Whether rows may be read ahead and locked in batches. False if the statement calls a volatile function, which
    /// could notice the early locks.
    pub is_batched: bool,
    /// When SKIP LOCKED may read rows beyond its LIMIT.
    pub read_ahead: LockReadAhead,
}

/// When SKIP LOCKED may read more rows than it needs, so that a remote leader can choose the free ones among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockReadAhead {
    /// Something could notice the further rows.
    Never,
    /// Once a row was skipped, because the search for further rows may be long.
    AfterSkip,
    /// From the first request on.
    Always,
}

/// A table whose rows a locking clause such as FOR UPDATE locks.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// The registers (value slots) that identify this table's row in each input row.
    pub row: RowIdentity,
    /// The tables that store this table's rows (itself, or its partitions or children), by OID.
    pub members: BTreeMap<u32, Table>,
    /// The row lock strength, from FOR KEY SHARE to FOR UPDATE.
    pub strength: LockStrength,
    /// Whether to wait for a locked row, fail (NOWAIT) or skip it (SKIP LOCKED).
    pub wait: WaitPolicy,
}

impl LockedTable {
    /// Returns the mode in which the rows are locked.
    pub fn lock_mode(&self) -> RowLockMode {
        match self.strength {
            LockStrength::KeyShare => RowLockMode::KeyShare,
            LockStrength::Share => RowLockMode::Share,
            LockStrength::NoKeyUpdate => RowLockMode::NoKeyUpdate,
            LockStrength::Update => RowLockMode::Update,
        }
    }
}

impl LockRows {
    /// Returns all expressions that this node evaluates.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.recheck.iter().map(RecheckStep::scalar).collect()
    }

    /// Returns the input columns that the node reads directly, not through an expression: each locked row's key and
    /// table OID.
    pub fn reads(&self) -> Vec<ColumnId> {
        self.tables.iter().flat_map(|table| [table.row.key, table.row.table_oid]).collect()
    }
}

/// INSERT, UPDATE, DELETE and MERGE. The node computes the new values itself, so that it can recompute them after a
/// lock wait.
#[derive(Clone, Debug)]
pub struct ModifyTable {
    /// The plan that yields the rows to insert. For UPDATE, DELETE and MERGE it yields the target rows, joined with any
    /// other tables.
    pub input: Node,
    /// The kind of statement.
    pub kind: WriteKind,
    /// The table or view that is written.
    pub relation: Arc<ResultRelation>,
    /// The input columns that hold the existing row to update or delete.
    pub old_row: OldRow,
    /// The steps that recheck a row that another transaction has changed.
    pub recheck: Vec<RecheckStep>,
    /// The possible actions; the first that applies to a row is taken. Only MERGE has several.
    pub actions: Vec<WriteAction>,
    /// For a MERGE with WHEN NOT MATCHED BY SOURCE: the input column that is NULL in a row without a source row.
    pub source_marker: Option<ColumnId>,
    /// The ON CONFLICT clause of an INSERT, if any.
    pub on_conflict: Option<OnConflict>,
    /// The row-level security checks, grouped by the row that they test, such as the inserted or the updated one. Each
    /// condition is paired with its error message.
    pub policies: Vec<(RowCheck, RowConditions)>,
    /// The WITH CHECK OPTION conditions of a write through views. Each is paired with the name of its view.
    pub view_checks: Option<RowConditions>,
    /// The RETURNING clause. Without one, the node yields no rows.
    pub returning: Option<Returning>,
    /// The side effects that the statement's functions and triggers may have, and whether they can see its writes.
    pub effects: Effects,
}

/// Where a write finds the existing row.
#[derive(Clone, Debug)]
pub enum OldRow {
    /// There is no existing row, as for INSERT.
    None,
    /// The existing row is stored in a table.
    Stored {
        /// The registers (value slots) of the input row that identify the existing row: its storage key and its table's
        /// OID.
        row: RowIdentity,
        /// The register (value slot) that holds the existing row's encoded value, as it is stored.
        value: ColumnId,
        /// Whether the input is a join, and so may yield the same target row more than once.
        may_repeat: bool,
    },
    /// The existing row is a row of a view.
    View {
        /// The registers (value slots) that hold its columns.
        columns: Vec<ColumnId>,
        /// For MERGE, the register (value slot) that is NULL if the input row has no row of the view.
        marker: Option<ColumnId>,
    },
}

/// The side effects that a write statement's functions and triggers may have. They limit how far its row locks and
/// unique checks can be batched.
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
    /// True if the action applies to input rows that have an existing row (WHEN MATCHED, WHEN NOT MATCHED BY SOURCE,
    /// UPDATE, DELETE). False if it applies to the other rows (WHEN NOT MATCHED, INSERT).
    pub is_matched: bool,
    /// The extra condition of `WHEN … AND condition`. It also tells WHEN MATCHED from WHEN NOT MATCHED BY SOURCE.
    pub condition: Option<Scalar>,
    /// The write to perform.
    pub command: WriteCommand,
}

/// The kinds of write actions. Columns are counted from 0 among the visible columns of the statement's target relation.
#[derive(Clone, Debug)]
pub enum WriteCommand {
    /// INSERT, with a value for each column.
    Insert(Vec<Scalar>),
    /// UPDATE, with the position of each assigned column and the expression for its new value.
    Update(Vec<(usize, Scalar)>),
    /// Deletes the matched row.
    Delete,
    /// MERGE's DO NOTHING: skips the input row.
    Nothing,
}

/// The action of an ON CONFLICT clause. Its arbiter indexes are in [`ResultRelation::arbiters`].
#[derive(Clone, Debug)]
pub enum OnConflict {
    /// DO NOTHING: skips the proposed row.
    Nothing,
    /// DO UPDATE: updates the existing row that conflicts with the proposed one.
    Update {
        /// The registers (value slots) that hold the columns of the existing, conflicting row.
        existing: RowRegisters,
        /// The registers (value slots) that hold the columns of EXCLUDED, the row proposed for insertion.
        excluded: RowRegisters,
        /// The WHERE condition of DO UPDATE. The existing row is updated only if it holds.
        condition: Option<Scalar>,
        /// The SET list: the assigned columns and their new values, as in [`WriteCommand::Update`].
        assignments: Vec<(usize, Scalar)>,
    },
}

/// The registers (value slots) that are loaded from a written row before a clause such as RETURNING is evaluated.
pub type RowRegisters = Vec<(ColumnId, RowColumn)>;

/// A value of a written row that a clause such as RETURNING can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowColumn {
    /// A column of the statement's target relation, by its position from 0. Hidden columns are not counted.
    Column(usize),
    /// The system column `tableoid`.
    TableOid,
    /// The system column `ctid`.
    Ctid,
    /// The system column `xmin`.
    Xmin,
    /// `xmax`: the writer's `xmin` for a row that was deleted or that ON CONFLICT has updated, otherwise 0.
    Xmax,
    /// True, or NULL like all other values if the row is missing, as OLD of an INSERT is.
    Presence,
}

/// Conditions that a written row must meet.
#[derive(Clone, Debug)]
pub struct RowConditions {
    /// The registers (value slots) that must be loaded from the written row before the conditions are evaluated.
    pub row: RowRegisters,
    /// The conditions, each with the text that identifies it in the error if it fails, such as a view's name.
    pub conditions: Vec<(String, Scalar)>,
}

/// The RETURNING clause of a write statement.
#[derive(Clone, Debug)]
pub struct Returning {
    /// The columns of the written row that RETURNING reads, with their registers (value slots). RETURNING may also read
    /// columns of the node's input.
    pub row: RowRegisters,
    /// Like `row`, for OLD.
    pub old: RowRegisters,
    /// Like `row`, for NEW.
    pub new: RowRegisters,
    /// The register (value slot) for the result of `merge_action()`, if RETURNING calls it.
    pub action: Option<ColumnId>,
    /// The returned columns: each one's output register (value slot) and expression.
    pub columns: Vec<(ColumnId, Scalar)>,
}

impl ModifyTable {
    fn row_conditions(&self) -> impl Iterator<Item = &RowConditions> {
        self.policies.iter().map(|(_, check)| check).chain(&self.view_checks)
    }

    /// Returns all expressions that this node evaluates.
    pub fn scalars(&self) -> Vec<&Scalar> {
        let mut scalars = Vec::from_iter(self.recheck.iter().map(RecheckStep::scalar));
        for action in &self.actions {
            scalars.extend(&action.condition);
            match &action.command {
                WriteCommand::Insert(values) => scalars.extend(values),
                WriteCommand::Update(assignments) => scalars.extend(assignments.iter().map(|(_, value)| value)),
                WriteCommand::Delete | WriteCommand::Nothing => {}
            }
        }

        if let Some(OnConflict::Update { condition, assignments, .. }) = &self.on_conflict {
            scalars.extend(condition.iter().chain(assignments.iter().map(|(_, value)| value)));
        }
        scalars.extend(self.row_conditions().flat_map(|check| &check.conditions).map(|(_, condition)| condition));
        scalars.extend(self.returning.iter().flat_map(|returning| &returning.columns).map(|(_, value)| value));
        scalars
    }

    /// Returns the input columns that the node reads directly, not through an expression: those that hold the old row.
    pub fn reads(&self) -> Vec<ColumnId> {
        match &self.old_row {
            OldRow::None => Vec::new(),
            OldRow::Stored { row, value, .. } => {
                [row.key, row.table_oid, *value].into_iter().chain(self.source_marker).collect()
            }
            OldRow::View { columns, marker } => columns.iter().chain(marker).copied().collect(),
        }
    }

    /// Returns the columns that this node itself produces, excluding those of its input.
    pub fn assigns(&self) -> Vec<ColumnId> {
        let mut rows = Vec::from_iter(self.row_conditions().map(|check| &check.row));
        rows.extend(self.returning.iter().flat_map(|returning| [&returning.row, &returning.old, &returning.new]));
        if let Some(OnConflict::Update { existing, excluded, .. }) = &self.on_conflict {
            rows.extend([existing, excluded]);
        }
        let returned = self.returning.iter().flat_map(|returning| &returning.columns).map(|(column, _)| *column);
        let action = self.returning.as_ref().and_then(|returning| returning.action);
        rows.into_iter().flatten().map(|(column, _)| *column).chain(action).chain(returned).collect()
    }
}
