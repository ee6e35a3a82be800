//! An analysed statement: what it reads, writes and returns.

use std::{collections::BTreeSet, sync::Arc};

use rupg_analyze::{Expr, Query};
use rupg_common::{Error, Result};
use rupg_types::Value;

use crate::{
    AnalyzerCatalog, extensions,
    oids::object_of,
    parse::{
        parsed::WriteKind,
        walk::{row_checks, visit},
    },
};

/// A list of rows, each holding one value per column.
pub type Rows = Vec<Vec<Value>>;

/// An analysed statement: every name resolved, every type decided.
#[derive(Clone, Debug)]
pub struct Statement {
    pub(crate) query: Query,
    pub(crate) names: Arc<AnalyzerCatalog>,
    /// The error for a privilege that the user lacks. As in PostgreSQL, it is raised on execution, not on preparation.
    pub(crate) privilege_error: Option<Error>,
    /// For each target, its collation and whether it has conflicting ones. Empty if all follow their types.
    pub(crate) collations: Vec<(Option<crate::collation::Collation>, bool)>,
    /// The index condition of ON CONFLICT, if its parameters choose among partial indexes.
    pub(crate) arbiter_condition: Option<Arc<Expr>>,
}

/// A kind of row security check, named after the rows that are tested against the table's policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCheck {
    /// The rows that an INSERT adds, which must satisfy the table's row security policies.
    Inserted,
    /// The new rows of an update.
    Updated,
    /// The old rows that MERGE or ON CONFLICT is about to update.
    BeforeUpdate,
    /// The rows that MERGE is about to delete.
    BeforeDelete,
}

impl RowCheck {
    /// Returns the query that performs this kind of row security check for the data-modifying statement `write`, or
    /// `None` if the statement needs no such check.
    ///
    /// The query reads the row to check as its first relation, and has one output column per policy condition. A
    /// column's name is the error message (42501) to raise if its condition fails.
    pub fn of(self, write: &Query) -> Option<&Query> {
        row_checks(write).find(|(name, _)| *name == self.name())?.1.write.as_ref()?.returning.as_deref()
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            RowCheck::Inserted => "\0inserted",
            RowCheck::Updated => "\0updated",
            RowCheck::BeforeUpdate => "\0before update",
            RowCheck::BeforeDelete => "\0before delete",
        }
    }
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The name that the client sees.
    pub name: String,
    /// The column's type, as a `pg_type.oid`.
    pub oid: u32,
    /// The column's type modifier (`atttypmod`), or −1 if there is none.
    pub type_mod: i32,
    /// For a plain table column: the table's oid in [`AnalyzerCatalog`], and the column's position from 0.
    pub origin: Option<(u32, usize)>,
}

impl Statement {
    /// Returns the collation of the result column at position `at`. `None` if it has none, or just that of its type in
    /// a database without a locale.
    pub fn collation(&self, at: usize) -> Option<crate::collation::Collation> {
        self.collations.get(at)?.0
    }

    /// Returns true if the result column at position `at` combines different collations, so that it has none.
    pub fn has_collation_conflict(&self, at: usize) -> bool {
        self.collations.get(at).is_some_and(|(_, is_conflict)| *is_conflict)
    }

    /// Fails with 42501 if the user for whom the statement was analysed lacks a privilege to run it.
    pub fn check_privileges(&self) -> Result<()> {
        self.privilege_error.clone().map_or(Ok(()), Err)
    }

    /// Returns the statement's analysed query tree.
    pub fn query(&self) -> &Query {
        &self.query
    }

    /// Returns the type oids of the statement's parameters.
    pub fn parameters(&self) -> &[u32] {
        &self.query.params
    }

    /// The result's columns: those of the query, or of RETURNING.
    pub fn columns(&self) -> Vec<Column> {
        let targets = match &self.query.write {
            None => &self.query.targets,
            Some(write) => match &write.returning {
                Some(returning) => &returning.targets,
                None => return Vec::new(),
            },
        };
        let column = |target: &rupg_analyze::Target| Column {
            name: target.name.clone(),
            oid: target.expr.ty,
            type_mod: target.expr.typmod,
            origin: target.origin.and_then(|(table, at)| Some((table, usize::try_from(at - 1).ok()?))),
        };
        targets.iter().filter(|target| !target.junk).map(column).collect()
    }

    /// Returns the type oids of the statement's result columns.
    pub fn types(&self) -> impl Iterator<Item = u32> {
        self.columns().into_iter().map(|column| column.oid)
    }

    /// Returns the oids of the relations that the statement reads or writes.
    pub fn relations(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit(&self.query, &mut |query| {
            let tables = query.relations.iter().filter(|relation| relation.subquery.is_none() && relation.oid != 0);
            found.extend(tables.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Returns the oids of the tables, views, sequences and functions that the statement refers to, directly or through
    /// views.
    pub fn named_objects(&self) -> BTreeSet<u32> {
        let mut found = self.relations();
        visit(&self.query, &mut |query| found.extend(query.relations.iter().map(|relation| relation.oid)));
        found.extend(&self.query.funcs);
        found.remove(&0);
        found
    }

    /// Returns whether the statement has a locking clause at any level.
    pub fn locks_rows(&self) -> bool {
        !self.locked_tables().is_empty()
    }

    /// Returns the oids of the relations that the statement locks with FOR UPDATE, FOR SHARE and the like. A locked
    /// subquery appears as 0.
    pub fn locked_tables(&self) -> Vec<u32> {
        let mut tables = Vec::new();
        visit(&self.query, &mut |query| {
            tables.extend(query.row_marks.iter().map(|mark| query.relations[mark.relation].oid))
        });
        tables
    }

    /// Returns the oids of the relations whose rows the statement writes or locks.
    pub fn written_or_locked(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit(&self.query, &mut |query| {
            let marked = query.row_marks.iter().filter_map(|mark| query.relations.get(mark.relation));
            found.extend(marked.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Returns the names of the functions that the statement calls.
    pub fn functions(&self) -> impl Iterator<Item = &'static str> {
        let name = |oid: &u32| rupg_pgcatalog::builtin::proc_by_oid(*oid).map(|row| row.name);
        self.query.funcs.iter().filter_map(name)
    }

    /// Returns whether the statement calls a VOLATILE function.
    pub fn is_volatile(&self) -> bool {
        let volatile = |oid: &u32| rupg_pgcatalog::builtin::proc_by_oid(*oid).is_some_and(|row| row.volatile == b'v');
        self.query.funcs.iter().any(volatile)
    }

    /// Returns whether the statement calls user-defined functions other than the C functions of extensions.
    pub fn calls_users(&self) -> bool {
        self.query.funcs.iter().any(|oid| object_of(*oid).is_some() && !extensions::is_native(*oid))
    }

    /// Returns whether the statement has a built-in function or SQL/JSON that is not IMMUTABLE. The operator `text ||
    /// anynonarray` is ignored, because PostgreSQL replaces it with a cast and `text || text` before it checks
    /// volatility.
    pub fn is_mutable(&self) -> bool {
        let mut is_json = |part: &rupg_analyze::Expr, _| super::json_mutability::is_mutable_json(part).then_some(());
        let mut called = self.query.funcs.iter().filter_map(|oid| rupg_pgcatalog::builtin::proc_by_oid(*oid));
        called.any(|row| row.volatile != b'i' && !matches!(row.name, "textanycat" | "anytextcat"))
            || self.query.targets.iter().any(|target| target.expr.find(0, &mut is_json).is_some())
    }

    /// Returns PostgreSQL's command name if the statement writes or locks rows.
    pub fn writing_command(&self) -> Option<&'static str> {
        use rupg_sql::nodes::LockClauseStrength as Lock;
        let lock =
            self.query.row_marks.first().map(|mark| crate::compat::wait_policy::unpack_row_mark(mark.strength).0);
        Some(match (self.query.write.as_ref().map(|write| write.kind), lock) {
            (Some(WriteKind::Insert), _) => "INSERT",
            (Some(WriteKind::Update), _) => "UPDATE",
            (Some(WriteKind::Delete), _) => "DELETE",
            (Some(WriteKind::Merge), _) => "MERGE",
            (None, Some(Lock::LCS_FORKEYSHARE)) => "SELECT FOR KEY SHARE",
            (None, Some(Lock::LCS_FORSHARE)) => "SELECT FOR SHARE",
            (None, Some(Lock::LCS_FORNOKEYUPDATE)) => "SELECT FOR NO KEY UPDATE",
            (None, Some(_)) => "SELECT FOR UPDATE",
            (None, None) if self.query.ctes.iter().any(|cte| cte.write.is_some()) => "SELECT",
            (None, None) => return None,
        })
    }

    /// The analyser catalog that the statement was analysed with.
    pub fn names(&self) -> &Arc<AnalyzerCatalog> {
        &self.names
    }
}
