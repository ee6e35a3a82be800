//! The locking clauses of SELECT: FOR UPDATE and its weaker forms. A lock on a subquery covers all tables within it.

use pg::{
    Result, SqlState,
    ast::{List, LockClauseStrength, LockWaitPolicy, LockingClause, Node, RangeVar},
    pg_error,
    tree::{ExprKind, LockStrength, Query, Relation, RowMark, WaitPolicy},
};

use crate::{
    Analyzer,
    syntax::{error_at, nodes, position},
};

fn clauses(list: &List) -> impl Iterator<Item = &LockingClause> {
    nodes(list).filter_map(|node| if let Node::LockingClause(clause) = node { Some(&**clause) } else { None })
}

fn strength_of(clause: &LockingClause) -> LockStrength {
    match clause.strength {
        LockClauseStrength::LCS_FORKEYSHARE => LockStrength::KeyShare,
        LockClauseStrength::LCS_FORSHARE => LockStrength::Share,
        LockClauseStrength::LCS_FORNOKEYUPDATE => LockStrength::NoKeyUpdate,
        _ => LockStrength::Update,
    }
}

/// Returns the strength of the first locking clause, if there is one.
pub(super) fn first_strength(list: &List) -> Option<LockStrength> {
    clauses(list).next().map(strength_of)
}

/// Fails with 0A000 unless each row of the query's result comes from one row of each table.
fn check_lockable(query: &Query, strength: LockStrength) -> Result<()> {
    let obstacles = [
        (query.set_op.is_some(), "UNION/INTERSECT/EXCEPT"),
        (!query.distinct_clause.keys.is_empty(), "DISTINCT clause"),
        (!query.grouping.keys.is_empty() || !query.grouping.sets.is_empty(), "GROUP BY clause"),
        (query.grouping.having.is_some(), "HAVING clause"),
        (query.grouping.is_grouped, "aggregate functions"),
        (query.targets.iter().any(|target| target.expr.first_window().is_some()), "window functions"),
        (query.has_target_srfs(), "set-returning functions in the target list"),
    ];
    let Some((_, obstacle)) = obstacles.iter().find(|(is_present, _)| *is_present) else { return Ok(()) };
    Err(pg_error!(FEATURE_NOT_SUPPORTED, "{} is not allowed with {obstacle}", strength.name()))
}

/// If a relation has no rows that can be locked, returns what it is.
fn unlockable_kind(relation: &Relation) -> Option<&'static str> {
    if let Some(function) = &relation.function {
        let is_table = |kind: &ExprKind| matches!(kind, ExprKind::JsonTable(_) | ExprKind::XmlTable(_));
        let has_table = function.calls.iter().any(|(call, _)| is_table(&call.kind));
        return Some(if has_table { "a table function" } else { "a function" });
    }

    let with_query =
        relation.cte.as_ref().map(|cte| if cte.transition { "a named tuplestore" } else { "a WITH query" });
    with_query.or(relation.values.as_ref().map(|_| "VALUES"))
}

/// Locks all tables and subqueries of a query as `mark` says.
fn lock_all(query: &mut Query, mark: RowMark) -> Result<()> {
    for relation in 0..query.relations.len() {
        if unlockable_kind(&query.relations[relation]).is_none() {
            lock(query, RowMark { relation, ..mark })?;
        }
    }
    Ok(())
}

/// Like [`lock_all`], for the query of a view. A set operation in it is no error, and its rows are not locked.
fn lock_view(query: &mut Query, mark: RowMark) -> Result<()> {
    if query.set_op.is_some() {
        return Ok(());
    }

    check_lockable(query, mark.strength)?;
    for relation in 0..query.relations.len() {
        if unlockable_kind(&query.relations[relation]).is_none() {
            add_mark(query, RowMark { relation, ..mark });
            query.relations[relation].subquery.iter_mut().try_for_each(|inner| lock_view(inner, mark))?;
        }
    }
    Ok(())
}

fn add_mark(query: &mut Query, mark: RowMark) {
    match query.row_marks.iter_mut().find(|earlier| earlier.relation == mark.relation) {
        Some(earlier) => {
            earlier.strength = earlier.strength.max(mark.strength);
            earlier.wait = earlier.wait.max(mark.wait);
            earlier.is_inherited &= mark.is_inherited;
        }
        None => query.row_marks.push(mark),
    }
}

fn lock(query: &mut Query, mark: RowMark) -> Result<()> {
    add_mark(query, mark);
    let Some(inner) = &mut query.relations[mark.relation].subquery else { return Ok(()) };
    check_lockable(inner, mark.strength)?;
    lock_all(inner, RowMark { is_inherited: true, ..mark })
}

impl Analyzer<'_> {
    /// Applies the locking clauses to the current query, whose other clauses are complete.
    pub(super) fn locking_clauses(&mut self, list: &List) -> Result<()> {
        for clause in clauses(list) {
            let wait = match clause.waitPolicy {
                LockWaitPolicy::LockWaitSkip => WaitPolicy::Skip,
                LockWaitPolicy::LockWaitError => WaitPolicy::Error,
                _ => WaitPolicy::Block,
            };
            let mark = RowMark { relation: 0, strength: strength_of(clause), wait, is_inherited: false };
            check_lockable(&self.level().query, mark.strength)?;

            if clause.lockedRels.is_empty() {
                lock_all(&mut self.level_mut().query, mark)?;
            }
            for node in nodes(&clause.lockedRels) {
                let Node::RangeVar(name) = node else { continue };
                let relation = self.locked_relation(name, mark.strength.name())?;
                lock(&mut self.level_mut().query, RowMark { relation, ..mark })?;
            }
        }
        Ok(())
    }

    /// Returns the position of the relation that follows OF in a locking `clause`.
    fn locked_relation(&self, table: &RangeVar, clause: &str) -> Result<usize> {
        let name = table.relname.as_deref().unwrap_or_default();
        let at = position(table.location);
        if table.schemaname.is_some() {
            return Err(error_at(
                SqlState::SYNTAX_ERROR,
                format!("{clause} must specify unqualified relation names"),
                at,
            ));
        }

        let level = self.level();
        let is_named =
            |relation: &Relation| relation.name == name && (relation.alias.is_some() || relation.subquery.is_none());
        let is_using_alias = level.names.iter().any(|item| item.is_using_alias && item.name == name);
        let kind = match level.query.relations.iter().position(is_named) {
            Some(index) => match unlockable_kind(&level.query.relations[index]) {
                Some(kind) => kind,
                None => return Ok(index),
            },
            None if is_using_alias || level.join_aliases.iter().any(|alias| alias == name) => "a join",
            None => {
                let message = format!("relation \"{name}\" in {clause} clause not found in FROM clause");
                return Err(error_at(SqlState::UNDEFINED_TABLE, message, at));
            }
        };
        Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, format!("{clause} cannot be applied to {kind}"), at))
    }

    /// Locks all tables of a view's query, because a locking clause covers the view.
    pub(crate) fn lock_query(&self, query: &mut Query, strength: LockStrength, wait: WaitPolicy) -> Result<()> {
        lock_view(query, RowMark { relation: 0, strength, wait, is_inherited: true })
    }
}
