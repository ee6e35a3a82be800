//! The nodes that lock and write rows.

mod result_relation;

use std::{collections::BTreeMap, sync::Arc};

use catalog::Table;
use pg::{
    RowCheck, WriteKind,
    eval::{ColumnId, Scalar},
    tree::{Strength, WaitPolicy},
};
pub use result_relation::*;

use super::{Node, RecheckStep, ScanColumn};

/// The registers by which a joined row tells its part from one table.
#[derive(Clone, Debug)]
pub struct RowIdentity {
    /// The named table, whose columns [`ScanColumn::Column`] counts.
    pub table: Table,
    /// The row's key. NULL where an outer join has found no row.
    pub key: ColumnId,
    /// The oid of the partition or inheritance child that has the row.
    pub table_oid: ColumnId,
    /// All registers of the table. A newer version of the row replaces them.
    pub columns: Vec<(ColumnId, ScanColumn)>,
}

/// FOR UPDATE and its kin. A row passes when its parts are locked, and still meet the conditions if they have changed.
#[derive(Clone, Debug)]
pub struct LockRows {
    /// The rows.
    pub input: Node,
    /// Locked in this order.
    pub tables: Vec<LockedTable>,
    /// The test of a changed row.
    pub recheck: Vec<RecheckStep>,
    /// The statement has no volatile function, so nothing can tell if rows are read and locked ahead.
    pub is_batched: bool,
}

/// A table of a locking clause.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// Its registers.
    pub row: RowIdentity,
    /// The tables that store its rows, by oid.
    pub members: BTreeMap<u32, Table>,
    /// The lock's mode.
    pub strength: Strength,
    /// NOWAIT or SKIP LOCKED.
    pub wait: WaitPolicy,
}

impl LockRows {
    /// All expressions that an execution computes.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.recheck.iter().map(RecheckStep::scalar).collect()
    }

    /// The registers that it reads outside of expressions.
    pub fn reads(&self) -> Vec<ColumnId> {
        self.tables.iter().flat_map(|table| [table.row.key, table.row.table_oid]).collect()
    }
}

/// INSERT, UPDATE, DELETE and MERGE. It computes the new values itself, so that it can do so again after a wait.
#[derive(Clone, Debug)]
pub struct ModifyTable {
    /// The rows of INSERT, or the joined rows of the other statements.
    pub input: Node,
    /// The statement.
    pub kind: WriteKind,
    /// What it writes.
    pub relation: Arc<ResultRelation>,
    /// The existing row in a row of the input.
    pub old_row: OldRow,
    /// The test of a row that another transaction has changed.
    pub recheck: Vec<RecheckStep>,
    /// The first that applies to a row is taken. Only MERGE has several.
    pub actions: Vec<WriteAction>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// The checks of row security. The names of their conditions are the messages.
    pub policies: Vec<(RowCheck, RowConditions)>,
    /// WITH CHECK OPTION. The names of the conditions are those of the views.
    pub view_checks: Option<RowConditions>,
    /// RETURNING. Without it the node yields no row.
    pub returning: Option<Returning>,
    /// What functions can do and see.
    pub effects: Effects,
}

/// Where a write finds the existing row.
#[derive(Clone, Debug)]
pub enum OldRow {
    /// INSERT has none.
    None,
    /// A row of a table.
    Stored {
        /// Its registers.
        row: RowIdentity,
        /// The register of its stored value.
        value: ColumnId,
        /// A join may give it more than once.
        may_repeat: bool,
    },
    /// The columns of a view.
    View(Vec<ColumnId>),
}

/// What the functions and triggers of a writing statement can do. That limits how its rows are batched.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// The statement calls a volatile function.
    pub is_volatile: bool,
    /// It calls a function of a user.
    pub calls_users: bool,
    /// A trigger of a user may fire.
    pub has_triggers: bool,
    /// A BEFORE trigger or a volatile function of a user runs between two rows, and sees the earlier ones.
    pub is_observed: bool,
    /// An update or a delete may queue events for constraints.
    pub queues_events: bool,
}

/// What is done for a row of the input: a WHEN clause of MERGE, or the whole of another statement.
#[derive(Clone, Debug)]
pub struct WriteAction {
    /// It applies to rows with an existing row, not to those without one.
    pub is_matched: bool,
    /// AND of the clause.
    pub condition: Option<Scalar>,
    /// What it does.
    pub command: WriteCommand,
}

/// The kinds of actions. Columns are counted from 0 among the visible columns of the named relation.
#[derive(Clone, Debug)]
pub enum WriteCommand {
    /// A value for each column.
    Insert(Vec<Scalar>),
    /// The columns that get new values.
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

/// The registers that are assigned from a written row before a clause is computed.
pub type RowRegisters = Vec<(ColumnId, RowColumn)>;

/// What a clause can read of a written row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowColumn {
    /// A visible column of the named relation, from 0.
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
    /// What they read.
    pub row: RowRegisters,
    /// Each with its name.
    pub conditions: Vec<(String, Scalar)>,
}

/// RETURNING.
#[derive(Clone, Debug)]
pub struct Returning {
    /// What it reads of the written row. It may also read the input.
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

    /// The registers that it reads outside of expressions.
    pub fn reads(&self) -> Vec<ColumnId> {
        match &self.old_row {
            OldRow::None => Vec::new(),
            OldRow::Stored { row, value, .. } => vec![row.key, row.table_oid, *value],
            OldRow::View(columns) => columns.clone(),
        }
    }

    /// Its own registers.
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
