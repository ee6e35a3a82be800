//! An analysed statement: what it reads, writes and gives.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use rupg_analyze::{Expr, ExprKind, MergeClause, MergeCommand, Query};
use rupg_common::{Error, Result};
use rupg_types::Value;

use crate::{
    Names, extensions,
    oids::object_of,
    parsed::WriteKind,
    walk::{row_checks, visit},
};

/// Rows of values.
pub type Rows = Vec<Vec<Value>>;
/// The rows of tables, by their oids in [`Names`].
pub type Tables = Arc<HashMap<u32, Rows>>;

/// An analysed statement: every name resolved, every type decided.
#[derive(Clone, Debug)]
pub struct Statement {
    pub(crate) query: Query,
    pub(crate) names: Arc<Names>,
    /// A privilege that the user lacks. PostgreSQL prepares such a statement and refuses to run it.
    pub(crate) refusal: Option<Error>,
}

/// A check of rows against the policies of their table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowCheck {
    /// The new rows of an insert.
    Inserted,
    /// The new rows of an update.
    Updated,
    /// The old rows that MERGE or ON CONFLICT is about to update.
    BeforeUpdate,
    /// The rows that MERGE is about to delete.
    BeforeDelete,
}

impl RowCheck {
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
    /// As the client sees it.
    pub name: String,
    /// `pg_type.oid`.
    pub oid: u32,
    /// `atttypmod`, −1 without.
    pub type_mod: i32,
    /// Of a plain column of a table: the table's oid in [`Names`], and the column's position from 0.
    pub origin: Option<(u32, usize)>,
}

/// A row that is written.
#[derive(Clone, Debug)]
pub struct Written {
    /// The oid of the table that it is in, where that is another one than the statement names: a partition, or one that inherits from it.
    pub table: Option<u32>,
    /// Its place among the rows of its table that the run was given; `None` for a new one.
    pub old: Option<usize>,
    /// Its columns; none for a row that is deleted.
    pub new: Vec<Value>,
    /// What RETURNING reads besides.
    pub(crate) carried: Vec<Value>,
}

impl Written {
    /// The same for a row of INSERT … ON CONFLICT. An updated row has no place among the given rows, so 0 stands for it.
    pub fn after_conflict(self, is_new: bool) -> Self {
        Written { old: (!is_new).then_some(0), ..self }
    }
    /// The same with another new row.
    pub fn with(self, new: Vec<Value>) -> Self {
        Written { new, ..self }
    }
    /// The same in the table with this oid.
    pub fn within(self, table: u32) -> Self {
        Written { table: Some(table), ..self }
    }
}

/// What a statement writes.
#[derive(Clone, Debug)]
pub struct Write {
    /// INSERT, UPDATE, DELETE.
    pub kind: WriteKind,
    /// The table's oid in [`Names`].
    pub table: u32,
    /// Positions of the columns that SET names, from 0.
    pub updated: Vec<usize>,
    /// It has RETURNING.
    pub returns: bool,
    /// ON CONFLICT.
    pub conflict: Option<Conflict>,
    /// The table is a view, whose INSTEAD OF trigger takes the rows.
    pub instead: bool,
    /// It may write rows of the table's partitions or inheritance children.
    pub descends: bool,
    /// What it may do to rows: the actions of MERGE, the update of ON CONFLICT, otherwise `kind` alone.
    pub events: Vec<WriteKind>,
}

/// What MERGE does to a row.
#[derive(Clone, Debug)]
pub struct Merged {
    /// INSERT, UPDATE or DELETE.
    pub kind: WriteKind,
    /// The row.
    pub row: Written,
}

/// ON CONFLICT.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// Names of the unique constraints and indexes by which rows meet.
    pub arbiters: Vec<String>,
    /// DO UPDATE.
    pub updates: bool,
}

impl Statement {
    /// 42501 when the user that the statement was analysed for may not run it.
    pub fn check_privileges(&self) -> Result<()> {
        self.refusal.clone().map_or(Ok(()), Err)
    }

    /// Policies demand this check of the written rows.
    pub fn has_check(&self, check: RowCheck) -> bool {
        row_checks(&self.query).any(|(name, _)| name == check.name())
    }

    /// Policies or WITH CHECK OPTION demand some check of the written rows.
    pub fn checks_rows(&self) -> bool {
        self.checks_views() || row_checks(&self.query).next().is_some()
    }

    /// Types of the parameters.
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

    /// Types of the columns of its result.
    pub fn types(&self) -> impl Iterator<Item = u32> {
        self.columns().into_iter().map(|column| column.oid)
    }

    /// Oids of the relations it names, the one it writes included.
    pub fn relations(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit(&self.query, &mut |query| {
            let tables = query.relations.iter().filter(|relation| relation.subquery.is_none() && relation.oid != 0);
            found.extend(tables.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Oids of the tables, views, sequences and functions that it names, itself or through views.
    pub fn named_objects(&self) -> BTreeSet<u32> {
        let mut found = self.relations();
        visit(&self.query, &mut |query| found.extend(query.relations.iter().map(|relation| relation.oid)));
        found.extend(&self.query.funcs);
        found.remove(&0);
        found
    }

    /// Whether some expression reads one of these columns of the table with this oid, or its whole row.
    pub fn reads_columns(&self, table: u32, columns: &[String]) -> bool {
        let mut reads = false;
        visit(&self.query, &mut |query| {
            let mut is_one = |expr: &Expr, depth| {
                let ExprKind::Var(var) = &expr.kind else { return None };
                let relation =
                    query.relations.get(var.relation).filter(|of| var.levels_up == depth && of.oid == table)?;
                let column = usize::try_from(var.attnum - 1).ok().and_then(|at| relation.columns.get(at));
                (var.attnum == 0 || columns.contains(&column?.name)).then_some(())
            };
            reads |= query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut is_one).is_some());
        });
        reads
    }

    /// Some query of it has an aggregate, GROUP BY or ORDER BY.
    pub fn aggregates_or_sorts(&self) -> bool {
        let mut found = false;
        visit(&self.query, &mut |query| found |= query.grouped || !query.sort.is_empty());
        found
    }

    /// It may call a function of a user once for each row. A set-returning call without a column among its arguments is made once.
    pub fn calls_users_per_row(&self) -> bool {
        let mut is_one = |expr: &Expr, _| match &expr.kind {
            ExprKind::Func(call) if !call.retset || expr.first_var().is_some() => object_of(call.oid),
            _ => None,
        };
        let mut calls = false;
        visit(&self.query, &mut |query| {
            calls |= query.exprs().into_iter().any(|expr| expr.find(0, &mut is_one).is_some())
        });
        calls
    }

    /// Oids of the relations whose rows it writes or locks.
    pub fn written_or_locked(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit(&self.query, &mut |query| {
            let marked = query.row_marks.iter().filter_map(|mark| query.relations.get(mark.relation));
            found.extend(marked.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Names of the functions that it calls.
    pub fn functions(&self) -> impl Iterator<Item = &'static str> {
        let name = |oid: &u32| rupg_pgcatalog::builtin::proc_by_oid(*oid).map(|row| row.name);
        self.query.funcs.iter().filter_map(name)
    }

    /// Some function that it calls gives another value each time, or does more than compute.
    pub fn is_volatile(&self) -> bool {
        let volatile = |oid: &u32| rupg_pgcatalog::builtin::proc_by_oid(*oid).is_some_and(|row| row.volatile == b'v');
        self.query.funcs.iter().any(volatile)
    }

    /// It calls functions that users have made, those of extensions aside.
    pub fn calls_users(&self) -> bool {
        self.query.funcs.iter().any(|oid| object_of(*oid).is_some() && !extensions::is_native(*oid))
    }

    /// It calls a built-in function that is not IMMUTABLE. PostgreSQL inlines `text || anynonarray` before it decides.
    pub fn is_mutable(&self) -> bool {
        let mut called = self.query.funcs.iter().filter_map(|oid| rupg_pgcatalog::builtin::proc_by_oid(*oid));
        called.any(|row| row.volatile != b'i' && !matches!(row.name, "textanycat" | "anytextcat"))
    }

    /// PostgreSQL's name of a statement that writes or locks rows.
    pub fn writing_command(&self) -> Option<&'static str> {
        use rupg_sql::nodes::LockClauseStrength as Lock;
        let lock = self.query.row_marks.first().map(|mark| crate::compat::wait_policy::split(mark.strength).0);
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

    /// What its names mean.
    pub fn names(&self) -> &Arc<Names> {
        &self.names
    }

    /// What it writes.
    pub fn write(&self) -> Option<Write> {
        let write = self.query.write.as_ref()?;
        let conflict = write.on_conflict.as_ref().map(|conflict| {
            let name = |(at, unique): (usize, &rupg_analyze::Unique)| {
                (conflict.all || conflict.arbiters.contains(&at)).then(|| unique.name.clone())
            };
            let arbiters = write.unique.iter().enumerate().filter_map(name).collect();
            Conflict { arbiters, updates: conflict.update.is_some() }
        });
        let updates = conflict.as_ref().is_some_and(|conflict| conflict.updates);
        Some(Write {
            conflict,
            instead: write.instead,
            descends: self.writes_family() || self.routes(),
            kind: write.kind,
            table: write.table,
            updated: write.updated.iter().filter_map(|at| usize::try_from(at - 1).ok()).collect(),
            returns: write.returning.is_some(),
            events: match &write.merge {
                None if updates => vec![WriteKind::Insert, WriteKind::Update],
                None => vec![write.kind],
                Some(merge) => {
                    let is_there = |kind: &WriteKind| merge.clauses.iter().any(|clause| action(clause) == Some(*kind));
                    [WriteKind::Insert, WriteKind::Update, WriteKind::Delete].into_iter().filter(is_there).collect()
                }
            },
        })
    }

    /// The statements in WITH that change rows, in the order in which they are run before this one.
    pub fn before(&self) -> Vec<Statement> {
        let mut writes: Vec<(usize, &Query)> =
            self.query.ctes.iter().filter_map(|cte| Some((cte.write?, &*cte.query))).collect();
        writes.sort_by_key(|(number, _)| *number);
        let statement = |(_, query): (usize, &Query)| Statement {
            query: query.clone(),
            names: Arc::clone(&self.names),
            refusal: None,
        };
        writes.into_iter().map(statement).collect()
    }

    /// The rows that a write makes, by those of its query: the new row, what RETURNING reads besides, and the number of the old row.
    pub fn written(&self, rows: Rows) -> Vec<Written> {
        let Some(write) = &self.query.write else { return Vec::new() };
        let (inserts, of_family) = (write.kind == WriteKind::Insert, self.writes_family());
        let row = |mut row: Vec<Value>| {
            let old = if inserts { None } else { row.pop().and_then(|number| usize::try_from(number.as_i64()?).ok()) };
            let table = if of_family { row.pop().and_then(|oid| oid.as_oid()) } else { None };
            let checked = write.width + write.checks.len();
            let carried = row.split_off(checked.min(row.len()));
            row.truncate(write.width);
            Written { table, old, new: row, carried }
        };
        rows.into_iter().map(row).collect()
    }

    /// The table that it writes stands for others, too: written rows say which of them they are in.
    pub(crate) fn writes_family(&self) -> bool {
        let Some(write) = &self.query.write else { return false };
        write.kind != WriteKind::Insert && (write.inherit || self.names.is_partitioned(write.table))
    }

    /// New rows of the table that it writes belong to partitions.
    pub fn routes(&self) -> bool {
        self.query.write.as_ref().is_some_and(|write| self.names.is_partitioned(write.table))
    }

    /// It writes through a view that has WITH CHECK OPTION.
    pub fn checks_views(&self) -> bool {
        self.query.write.as_ref().is_some_and(|write| write.view_check.is_some())
    }
}

/// `None`: DO NOTHING.
pub(crate) fn action(clause: &MergeClause) -> Option<WriteKind> {
    match clause.command {
        MergeCommand::Insert => Some(WriteKind::Insert),
        MergeCommand::Update => Some(WriteKind::Update),
        MergeCommand::Delete => Some(WriteKind::Delete),
        MergeCommand::Nothing => None,
    }
}
