//! Analysed statements run over rows in memory.

use std::collections::BTreeSet;

use rupg_analyze::MatchKind;
use rupg_common::{Error, Result, SqlState};
use rupg_exec::Plan;
use rupg_types::Value;

use crate::{
    calls, fifteen, fold,
    here::Here,
    host::Run,
    lookups,
    parsed::WriteKind,
    scans::Source,
    statement::{Merged, RowCheck, Rows, Statement, Tables, Written, action},
    system,
    tree::{ExprKind, Gate, Query, XMAX, is_system_column, reads_system_column, target},
    walk::{clauses, row_checks},
};

/// The value of an expression that reads no row. `None` if it fails.
pub(crate) fn value_of(expr: &rupg_analyze::Expr, parameters: &[Value], here: &Here<'_>) -> Option<Value> {
    let plan = rupg_exec::prepare(Query { targets: vec![target(expr.clone())], ..Query::default() }, here).ok()?;
    plan.run_unchecked(parameters, here).ok()?.pop()?.pop()
}

impl Statement {
    /// The rows of a query.
    pub fn run(&self, run: &Run, tables: &Tables) -> Result<Rows> {
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        self.folded(run, &here)?
            .run_unchecked(&run.parameters, &here)
            .map_err(|error| fifteen::raised(error, &self.query.funcs))
    }

    /// The rows that a write makes. Constraints are not looked at.
    pub fn run_write(&self, run: &Run, tables: &Tables) -> Result<Vec<Written>> {
        Ok(self.written(self.run(run, tables)?))
    }

    /// The rows of a write to a view, each behind its old row.
    pub fn run_instead(&self, run: &Run, tables: &Tables) -> Result<Vec<(Option<Vec<Value>>, Written)>> {
        let write = self.query.write.as_ref().ok_or_else(|| Error::internal("a query was run as a write"))?;
        let columns = self.names.width(write.table);
        let split = |mut new: Vec<Value>| {
            let old = (write.kind != WriteKind::Insert).then(|| new.split_off(new.len().saturating_sub(columns)));
            let carried = new.split_off(write.width.min(new.len()));
            (old, Written { table: None, old: None, new, carried })
        };
        Ok(self.run(run, tables)?.into_iter().map(split).collect())
    }

    /// 23502 and 23514 for a parameter that its domain does not allow.
    pub fn check_parameters(&self, run: &Run) -> Result<()> {
        let tables = Tables::default();
        let here = calls::running(&run.facts, &self.names, &*run.host, &tables);
        let mut of_users =
            self.query.params.iter().zip(&run.parameters).filter(|(oid, _)| crate::oids::object_of(**oid).is_some());
        of_users.try_for_each(|(oid, value)| rupg_exec::check_input(*oid, value, &here))
    }

    /// What MERGE does to rows. Constraints are not looked at. 21000 for a row that is to be changed twice.
    pub fn run_merge(&self, run: &Run, tables: &Tables) -> Result<Vec<Merged>> {
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        let write = self.query.write.as_ref().ok_or_else(|| Error::internal("a query was run as a write"))?;
        let merge = write.merge.as_ref().ok_or_else(|| Error::internal("a write was run as MERGE"))?;
        let plan = self.folded(run, &here)?;
        let (mut merged, mut changed) = (Vec::new(), BTreeSet::new());
        for mut target in
            plan.run_unchecked(&run.parameters, &here).map_err(|error| fifteen::raised(error, &self.query.funcs))?
        {
            let carried = target.split_off(target.len().saturating_sub(merge.carried));
            // Says whether there is a row of the source; those without one are no matter of PostgreSQL 15.
            target.pop();
            let old = target.last().and_then(Value::as_i64).and_then(|old| usize::try_from(old).ok());
            let matched = if old.is_some() { MatchKind::Matched } else { MatchKind::NotMatchedByTarget };
            for clause in merge.clauses.iter().filter(|clause| clause.kind == matched) {
                let new = plan.merge_clause(clause, target.clone(), carried.clone(), &run.parameters, &here);
                let Some(mut new) = new.map_err(|error| fifteen::raised(error, &self.query.funcs))? else { continue };
                let Some(kind) = action(clause) else { break };
                if old.is_some_and(|old| !changed.insert(old)) {
                    let message = "MERGE command cannot affect row a second time";
                    return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message)
                        .with_hint("Ensure that not more than one source row matches any one target row."));
                }
                new.truncate(if kind == WriteKind::Delete { 0 } else { write.width });
                merged.push(Merged { kind, row: Written { table: None, old, new, carried: Vec::new() } });
                break;
            }
        }
        Ok(merged)
    }

    /// What ON CONFLICT DO UPDATE makes of rows that are there and those that were to be inserted; `None` for one that its WHERE lets alone.
    pub fn run_conflicts(
        &self,
        run: &Run,
        tables: &Tables,
        pairs: Vec<(Vec<Value>, Vec<Value>)>,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        let plan = self.plan(run, &here)?;
        let width = self.query.write.as_ref().map_or(0, |write| write.width);
        let update = |(mut old, excluded): (Vec<Value>, Vec<Value>)| {
            // Where PostgreSQL has the id of the row's version.
            old.push(Value::Int8(0));
            let new = plan.conflict_update(old, excluded, &run.parameters, &here)?;
            Ok(new.map(|mut row| {
                row.truncate(width);
                row
            }))
        };
        pairs.into_iter().map(update).collect()
    }

    /// RETURNING's rows. `rows` are the written rows as they are now, or as they were for DELETE, each with what [`Statement::run_write`] gave
    /// for it.
    pub fn returning(
        &self,
        run: &Run,
        tables: &Tables,
        rows: impl IntoIterator<Item = (Vec<Value>, Written)>,
    ) -> Result<Rows> {
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        let deletes = self.query.write.as_ref().is_some_and(|write| write.kind == WriteKind::Delete);
        let table = self.query.write.as_ref().map_or(0, |write| write.table);
        // Behind the columns of such a table stands the one that the row is in.
        let width = (self.writes_family() || self.routes()).then(|| self.names.width(table));
        let whole = |(row, written): (Vec<Value>, Written)| {
            // A row that goes is carried itself.
            let mut row = if deletes { Vec::new() } else { row };
            row.extend(written.carried);
            if let Some(width) = width {
                row.insert(width.min(row.len()), Value::Oid(written.table.unwrap_or(table)));
            }
            row
        };
        let plan = self.plan(run, &here)?;
        let Some(of_old) = self.with_xmax() else {
            return plan.returning(rows.into_iter().map(whole).collect(), &run.parameters, &here);
        };
        let of_old = rupg_exec::prepare(of_old, &here)?.unchecked().with_written(run.written.clone());
        let mut returned = Vec::new();
        for (row, written) in rows {
            let plan = if written.old.is_some() { &of_old } else { &plan };
            returned.extend(plan.returning(vec![whole((row, written))], &run.parameters, &here)?);
        }
        Ok(returned)
    }

    /// The statement for a row that was deleted, or updated after a conflict. `RETURNING xmax = 0` tells such a row from a new one.
    /// `None` when RETURNING does not ask.
    fn with_xmax(&self) -> Option<Query> {
        let write = self.query.write.as_ref().filter(|write| write.kind != WriteKind::Update)?;
        let mut query = reads_system_column(write.returning.as_deref()?, XMAX).then(|| self.query.clone())?;
        query.write.as_mut()?.returning.as_mut()?.each_expr_mut(0, &mut |expr, depth| {
            expr.each_mut(depth, &mut |expr, depth| {
                if is_system_column(expr, depth, XMAX) {
                    expr.kind = ExprKind::Const(Value::Oid(1));
                }
                false
            });
        });
        Some(query)
    }

    /// 44000 for a new row that the view would not show.
    pub fn check_views(&self, run: &Run, tables: &Tables, rows: &[Vec<Value>]) -> Result<()> {
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        self.plan(run, &here)?.view_check(rows, &run.parameters, &here)
    }

    /// 42501 for a row that the policies forbid. The rows have the columns of the statement's table, and belong to the table `member`.
    pub fn check_rows(
        &self,
        run: &Run,
        tables: &Tables,
        check: RowCheck,
        (member, mut rows): (u32, Rows),
    ) -> Result<()> {
        let Some((_, query)) = row_checks(&self.query).find(|(name, _)| *name == check.name()) else { return Ok(()) };
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        rows.iter_mut().for_each(|row| row.push(Value::Oid(member)));
        for results in rupg_exec::prepare(query.clone(), &here)?.returning(rows, &[], &here)? {
            let mut conditions = clauses(query).flat_map(|clause| &clause.targets).zip(results);
            if let Some((failed, _)) = conditions.find(|(_, result)| *result != Value::Bool(true)) {
                return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, failed.name.clone()));
            }
        }
        Ok(())
    }

    /// A source with values in the place of [`Source::Computed`]. A source that fails stays: the statement reports the error if a row needs the value.
    pub fn computed(&self, run: &Run, source: &Source) -> Source {
        let values = |query: &Query| {
            let tables = Tables::default();
            let here = calls::running(&run.facts, &self.names, &*run.host, &tables);
            let rows = rupg_exec::prepare(query.clone(), &here).ok()?.run_unchecked(&run.parameters, &here).ok()?;
            Some(Source::Values(query.targets.first()?.expr.ty, rows.into_iter().flatten().collect()))
        };
        match source {
            Source::Computed(query) => values(query).unwrap_or_else(|| source.clone()),
            Source::Recursion { seed, step } => {
                Source::Recursion { seed: Box::new(self.computed(run, seed)), step: *step }
            }
            _ => source.clone(),
        }
    }

    /// For the clauses of a write, which run over given rows.
    fn plan(&self, run: &Run, here: &Here<'_>) -> Result<Plan> {
        Ok(rupg_exec::prepare(self.query.clone(), here)?.unchecked().with_written(run.written.clone()))
    }

    fn folded(&self, run: &Run, here: &Here<'_>) -> Result<Plan> {
        let mut query = self.query.clone();
        lookups::put_in(&mut query);
        let folded = fold::folded(query, &run.parameters, here)?;
        for clause in clauses(&self.query) {
            fold::folded(clause.clone(), &run.parameters, here)?;
        }
        // A folded plan also merges subqueries into their query, so that joins in system views begin with the statement's conditions.
        // Merging would carry conditions past a barrier.
        let may_merge = self.query.relations.iter().all(|relation| relation.subquery.is_none())
            || (system::has_view(&self.query) && !Gate::has_barrier(&self.query));
        let plan = if may_merge { folded } else { rupg_exec::prepare(folded.query().clone(), here)? };
        Ok(plan.unchecked().with_written(run.written.clone()))
    }
}
