//! The two forms of an INSERT, UPDATE, DELETE or MERGE.
//!
//! [`Modify`] is the statement as it was written. Analysis makes it, and the deparser and the rewriter read it. Its
//! expressions belong to the level of its query, whose parts have these meanings:
//!
//! ```text
//!   relations[0]   the target. It is the first item of `from` in an UPDATE or DELETE, and else not in `from`
//!   from           INSERT: nothing for one row of VALUES, else relation 1, a subquery or a list of VALUES
//!                  UPDATE, DELETE: the target, then the items of FROM or USING
//!                  MERGE: the source
//!   targets        the list of RETURNING
//! ```
//!
//! [`Write`] is the form that the planner reads. Its query yields the rows to write:
//!
//! ```text
//!   INSERT   new row
//!   UPDATE   new row, carried values, [old row of a view]
//!   DELETE   carried values, [old row of a view]
//!   MERGE    old row, source marker, carried values, [target marker of a view]
//! ```
//!
//! A carried value is a column of another relation that RETURNING or a WHEN clause reads. A marker is NULL if that
//! side of the join has no row. Each clause is a query of its own, over rows that the executor supplies.

use super::{Expr, Query};

/// The attribute number of a value that is NULL if the old or the new row of RETURNING does not exist.
pub const PRESENCE_ATTNUM: i16 = -9;

/// The attribute number by which RETURNING reads `merge_action()` from relation 0.
pub const MERGE_ACTION_ATTNUM: i16 = -8;

/// The name of the only column of a SELECT that stands for the action NOTIFY of a rule.
pub const NOTIFY_COLUMN: &str = "*notify*";

/// The kind of a statement that changes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// MERGE.
    Merge,
}

impl WriteKind {
    /// Returns the statement's key word.
    pub fn name(self) -> &'static str {
        match self {
            WriteKind::Insert => "INSERT",
            WriteKind::Update => "UPDATE",
            WriteKind::Delete => "DELETE",
            WriteKind::Merge => "MERGE",
        }
    }
}

/// A write as it was written.
#[derive(Clone, Debug, PartialEq)]
pub struct Modify {
    /// The kind of statement.
    pub kind: WriteKind,
    /// The values of an INSERT or the SET list of an UPDATE, in the statement's order. Empty for DEFAULT VALUES.
    pub assignments: Vec<Assignment>,
    /// The OVERRIDING clause of an INSERT.
    pub overriding: Overriding,
    /// The ON CONFLICT clause of an INSERT.
    pub on_conflict: Option<ConflictClause>,
    /// The ON condition of a MERGE.
    pub join_condition: Option<Expr>,
    /// The WHEN clauses of a MERGE.
    pub actions: Vec<MergeAction>,
    /// The relation by which RETURNING reads the old row. It is a copy of the target, named `old` or as WITH says.
    pub old_row: Option<usize>,
    /// The relation by which RETURNING reads the new row.
    pub new_row: Option<usize>,
    /// The conditions that policies and views put on the rows. The rewriter adds them.
    pub checks: Vec<WriteCheck>,
}

/// A condition that the rows of a write must satisfy.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteCheck {
    /// The rows that a policy tests. `None` for a view WITH CHECK OPTION.
    pub rows: Option<RowCheck>,
    /// The message of a policy's error, or the name of the view.
    pub name: String,
    /// The condition, over the target.
    pub condition: Expr,
}

/// The new value of a column.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The column's number in the target, from 1.
    pub column: i16,
    /// The value, of the column's type. It may be `Default`, or a column of a subquery that gives several values.
    /// `a[1].f = v` is a `Subscript` or `FieldStore` around the column (NULL in an INSERT).
    pub value: Expr,
}

/// Whose value an INSERT stores in an identity column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overriding {
    /// There is no OVERRIDING clause.
    #[default]
    Nothing,
    /// OVERRIDING SYSTEM VALUE.
    SystemValue,
    /// OVERRIDING USER VALUE.
    UserValue,
}

/// ON CONFLICT as it was written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConflictClause {
    /// The keys from which the arbiter indexes are inferred.
    pub keys: Vec<ConflictKey>,
    /// The WHERE after the keys.
    pub predicate: Option<Expr>,
    /// The name after ON CONSTRAINT, and the oid of the relation that has the constraint.
    pub constraint: Option<(String, u32)>,
    /// The relation EXCLUDED, a copy of the target. `None` for DO NOTHING.
    pub excluded: Option<usize>,
    /// The SET list of DO UPDATE.
    pub assignments: Vec<Assignment>,
    /// The WHERE of DO UPDATE.
    pub filter: Option<Expr>,
}

/// A key of ON CONFLICT.
#[derive(Clone, Debug, PartialEq)]
pub struct ConflictKey {
    /// A column of the target, or an expression over it.
    pub expr: Expr,
    /// The oid of the collation after COLLATE, or 0.
    pub collation: u32,
    /// The oid of the operator class, or 0.
    pub class: u32,
}

/// The rows to which a WHEN clause applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchKind {
    /// A target row with a source row.
    Matched,
    /// A target row without a source row.
    NotMatchedBySource,
    /// A source row without a target row.
    NotMatchedByTarget,
}

/// What a WHEN clause does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeCommand {
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// DO NOTHING.
    Nothing,
}

/// A WHEN clause as it was written.
#[derive(Clone, Debug, PartialEq)]
pub struct MergeAction {
    /// The rows to which the clause applies.
    pub kind: MatchKind,
    /// The condition after AND.
    pub condition: Option<Expr>,
    /// What the clause does.
    pub command: MergeCommand,
    /// The values of INSERT, or the SET list of UPDATE.
    pub assignments: Vec<Assignment>,
    /// The OVERRIDING clause of INSERT.
    pub overriding: Overriding,
}

/// Lists the expressions of a [`Modify`], by shared or by mutable reference.
macro_rules! modify_exprs {
    ($modify:expr, $($mutable:tt)?) => {{
        let Modify { assignments, on_conflict, join_condition, actions, checks, .. } = $modify;
        let mut all = Vec::from_iter(assignments.into_iter().map(|item| &$($mutable)? item.value));
        if let Some(ConflictClause { keys, predicate, assignments, filter, .. }) = on_conflict {
            all.extend(keys.into_iter().map(|key| &$($mutable)? key.expr).chain(predicate));
            all.extend(assignments.into_iter().map(|item| &$($mutable)? item.value).chain(filter));
        }
        all.extend(join_condition);
        for MergeAction { condition, assignments, .. } in actions {
            all.extend(condition);
            all.extend(assignments.into_iter().map(|item| &$($mutable)? item.value));
        }
        all.extend(checks.into_iter().map(|check| &$($mutable)? check.condition));
        all
    }};
}

impl Modify {
    /// Returns a write of this kind without any clause.
    pub fn new(kind: WriteKind) -> Self {
        let (assignments, overriding, on_conflict, join_condition, actions, old_row, new_row, checks) =
            Default::default();
        Modify { kind, assignments, overriding, on_conflict, join_condition, actions, old_row, new_row, checks }
    }

    /// Returns the expressions of all clauses.
    pub fn exprs(&self) -> Vec<&Expr> {
        modify_exprs!(self,)
    }

    /// Like [`Modify::exprs`], for changing them.
    pub fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        modify_exprs!(self, mut)
    }
}

/// A write, ready for planning.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// The kind of statement.
    pub kind: WriteKind,
    /// The oid of the table, or of a view with INSTEAD OF triggers.
    pub table: u32,
    /// The name of the table.
    pub name: String,
    /// The name by which the statement refers to the table.
    pub alias: String,
    /// The number of the table's columns.
    pub width: usize,
    /// The numbers of the columns that SET assigns, and of the generated columns that depend on them.
    pub updated: Vec<i16>,
    /// True if the rows go to the INSTEAD OF triggers of a view.
    pub instead: bool,
    /// True if the write reaches inheritance children too.
    pub inherit: bool,
    /// RETURNING. Its relations are the written row, the old row, the new row and the carried values.
    pub returning: Option<Box<Query>>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// The WHEN clauses of MERGE.
    pub merge: Vec<MergeClause>,
    /// The checks of row security. Each query reads the row, and has one column for each condition. A column's name is
    /// the message of the error if its condition fails.
    pub policies: Vec<(RowCheck, Query)>,
    /// The conditions of views WITH CHECK OPTION, innermost first. The query reads the written row, and each column is
    /// named after its view.
    pub view_check: Option<Box<Query>>,
}

/// A kind of row security check, named after the rows that are tested against the table's policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCheck {
    /// The rows that an INSERT adds.
    Inserted,
    /// The new rows of an update.
    Updated,
    /// The old rows that MERGE or ON CONFLICT is about to update.
    BeforeUpdate,
    /// The rows that MERGE is about to delete.
    BeforeDelete,
}

/// ON CONFLICT, ready for planning.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The indexes whose keys fit the clause. `None` if it names neither keys nor a constraint.
    pub arbiters: Option<Vec<Arbiter>>,
    /// The WHERE after the keys, over relation 0. It is never executed, so walks over a query do not visit it.
    pub predicate: Option<Expr>,
    /// DO UPDATE. The query reads the existing row and EXCLUDED, and yields the new row.
    pub update: Option<Box<Query>>,
}

/// An index that ON CONFLICT may use to find conflicts.
#[derive(Clone, Debug, PartialEq)]
pub struct Arbiter {
    /// The name of the index.
    pub name: String,
    /// The predicate of a partial index, which [`OnConflict::predicate`] must imply.
    pub predicate: Option<Expr>,
}

/// A WHEN clause, ready for planning.
#[derive(Clone, Debug, PartialEq)]
pub struct MergeClause {
    /// The rows to which the clause applies.
    pub kind: MatchKind,
    /// What the clause does.
    pub command: MergeCommand,
    /// Reads the target row and the carried values. Its WHERE is the clause's condition, and it yields the new row of
    /// an INSERT or UPDATE.
    pub query: Box<Query>,
}

impl Write {
    /// Returns the queries of all clauses, RETURNING first.
    pub fn clauses(&self) -> impl Iterator<Item = &Query> {
        let update = self.on_conflict.iter().filter_map(|conflict| conflict.update.as_deref());
        let actions = self.merge.iter().map(|clause| &*clause.query);
        let checks = self.policies.iter().map(|(_, query)| query).chain(self.view_check.as_deref());
        self.returning.as_deref().into_iter().chain(update).chain(actions).chain(checks)
    }

    /// Like [`Write::clauses`], for changing them.
    pub fn clauses_mut(&mut self) -> impl Iterator<Item = &mut Query> {
        let update = self.on_conflict.iter_mut().filter_map(|conflict| conflict.update.as_deref_mut());
        let actions = self.merge.iter_mut().map(|clause| &mut *clause.query);
        let checks = self.policies.iter_mut().map(|(_, query)| query).chain(self.view_check.as_deref_mut());
        self.returning.as_deref_mut().into_iter().chain(update).chain(actions).chain(checks)
    }
}
