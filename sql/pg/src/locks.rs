//! FOR UPDATE and its kin: which rows a statement is to lock.
//!
//! The engine behind the door locks nothing. So each query with such a clause is run by itself first, and says which rows it picks: the caller
//! locks them, leaves out those that it may not have, and asks again until it has all.

use std::collections::BTreeMap;

use rupg_analyze::{Expr, ExprKind, Query, RowMark, Target, Var};
use rupg_common::{Error, Result};
use rupg_types::{Value, oid};

use crate::{
    calls,
    compat::wait_policy::{self, WaitPolicy},
    host::Run,
    parsed::not_yet,
    statement::{Statement, Tables},
    tree::{self, Strength, strength},
    walk::visit,
};

/// The number of the column that says which version of a row one is: here the row's place.
const PLACE: i16 = -1;
/// The number of the column that says which table a row is in.
const TABLE: i16 = -6;

/// Rows of a table that are to be locked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marked {
    /// The table's oid in [`crate::Names`].
    pub table: u32,
    /// How.
    pub strength: Strength,
    /// NOWAIT, SKIP LOCKED.
    pub wait: WaitPolicy,
    /// Their places among the rows of the table that the run was given.
    pub rows: Vec<usize>,
}

impl Statement {
    /// It has a locking clause somewhere.
    pub fn locks_rows(&self) -> bool {
        let mut locks = false;
        visit(&self.query, &mut |query| locks |= !query.row_marks.is_empty());
        locks
    }

    /// The oids of the tables that its locking clauses cover.
    pub fn locked_tables(&self) -> Vec<u32> {
        let mut tables = Vec::new();
        visit(&self.query, &mut |query| {
            tables.extend(query.row_marks.iter().map(|mark| query.relations[mark.relation].oid))
        });
        tables
    }

    /// The rows that its locking clauses pick among these. 0A000 for one in a query that cannot run by itself.
    pub fn marked(&self, run: &Run, tables: &Tables) -> Result<Vec<Marked>> {
        let (mut locking, mut waiting, mut below) = (Vec::new(), 0, Vec::new());
        visit(&self.query, &mut |query| {
            waiting += usize::from(!query.row_marks.is_empty());
            below.extend(tree::marked_subqueries(query).map(std::ptr::from_ref));
            let paths = paths(query);
            if !paths.is_empty() && !reads_around(query) && !below.contains(&std::ptr::from_ref(query)) {
                locking.extend(paths.into_iter().map(|path| (query.clone(), path)));
            }
        });
        if locking.len() < waiting {
            return Err(not_yet("a row lock in a subquery that reads what is around it"));
        }
        let mut all = Vec::new();
        for (query, path) in locking {
            self.picked(query, &path, (run, tables), &mut all)?;
        }
        Ok(all)
    }

    /// `path` leads through FROM to the subquery that locks rows. That subquery reads what stands around it, so all run together.
    fn picked(
        &self,
        mut query: Query,
        path: &[usize],
        (run, tables): (&Run, &Tables),
        all: &mut Vec<Marked>,
    ) -> Result<()> {
        if !path.is_empty() && merges_rows(&query) && query.set_op.is_none() {
            // Every row that goes into a group is locked.
            let Query { relations, from, filter, ctes, params, .. } = query;
            query = Query { relations, from, filter, ctes, params, ..Query::default() };
        }
        skip_select_list(&mut query);
        let marks = hand_up_places(&mut query, path)?;
        let here = calls::running(&run.facts, &self.names, &*run.host, tables);
        let plan = rupg_exec::prepare(query, &here)?.unchecked().with_written(run.written.clone());
        let rows = plan.run_unchecked(&run.parameters, &here)?;
        for (at, mark) in marks.iter().rev().enumerate() {
            let mut found: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
            for row in &rows {
                let Some([place, table]) = row.len().checked_sub(2 * at + 2).and_then(|at| row.get(at..at + 2)) else {
                    continue;
                };
                // NULL where an outer join has found no row.
                let place = place.as_i64().and_then(|place| usize::try_from(place).ok());
                if let (Some(place), Some(table)) = (place, table.as_oid()) {
                    found.entry(table).or_default().push(place);
                }
            }
            let (strength, wait) = (strength(mark.strength), wait_policy::split(mark.strength).1);
            all.extend(found.into_iter().map(|(table, rows)| Marked { table, strength, wait, rows }));
        }
        Ok(())
    }
}

/// The ways to the locking clauses that run with a query: its own, and those of subqueries in FROM that cannot run alone.
/// A view below a locking clause is such a subquery, because the query's WHERE and LIMIT say which rows of the view are locked.
///
/// A way lists the place of a relation for each level.
fn paths(query: &Query) -> Vec<Vec<usize>> {
    let mut all = Vec::from_iter((!query.row_marks.is_empty()).then(Vec::new));
    for (at, relation) in query.relations.iter().enumerate() {
        let is_marked = query.row_marks.iter().any(|mark| mark.relation == at);
        let inner =
            relation.subquery.iter().filter(|inner| is_marked || reads_around(inner)).flat_map(|inner| paths(inner));
        all.extend(inner.map(|rest| [vec![at], rest].concat()));
    }
    all
}

/// True when a row of the result may stand for several rows of FROM.
fn merges_rows(query: &Query) -> bool {
    query.grouped || !query.distinct.is_empty() || query.set_op.is_some()
}

/// Replaces by NULL the columns that have no say in which rows a query picks, so that their functions run only in the statement itself.
fn skip_select_list(query: &mut Query) {
    if merges_rows(query) || query.write.is_some() || !query.windows.is_empty() {
        return;
    }
    for (at, target) in query.targets.iter_mut().enumerate() {
        if target.expr.first_set_call().is_none() && query.sort.iter().all(|item| item.target != at) {
            target.expr.kind = ExprKind::Const(Value::Null);
        }
    }
}

/// The same as [`add_places`] for the subquery at the end of a way. Each query on the way hands the new columns up.
fn hand_up_places(query: &mut Query, path: &[usize]) -> Result<Vec<RowMark>> {
    let Some((&at, rest)) = path.split_first() else { return Ok(add_places(query)) };
    if merges_rows(query) {
        return Err(not_yet("a row lock below groups in a subquery that reads what is around it"));
    }
    let relation = &mut query.relations[at];
    let inner = relation.subquery.as_mut().ok_or_else(|| Error::internal("no subquery"))?;
    let marks = hand_up_places(inner, rest)?;
    let added = inner.targets.iter().skip(relation.columns.len());
    relation.columns.extend(added.map(|target| tree::column(&target.name, target.expr.ty, target.expr.typmod)));
    let width = relation.columns.len();
    query.row_marks.clear();
    query.targets.iter_mut().for_each(|target| target.junk = false);
    let places = (width - 2 * marks.len() + 1..=width).zip([oid::INT8, oid::OID].into_iter().cycle());
    query.targets.extend(places.map(|(place, oid)| column((at, place as i16), oid)));
    Ok(marks)
}

/// It reads columns of the queries around it, or rows that their WITH keeps. Any other query of WITH is copied to its readers.
fn reads_around(query: &Query) -> bool {
    let mut reads_kept =
        query.relations.iter().any(|relation| relation.cte.as_ref().is_some_and(|cte| cte.work.is_some()));
    visit(query, &mut |query| {
        reads_kept |=
            query.relations.iter().any(|relation| relation.cte.as_ref().is_some_and(|cte| cte.write.is_some()));
    });
    tree::reads_outer(query) || (query.ctes.is_empty() && reads_kept)
}

fn column((relation, attnum): (usize, i16), oid: u32) -> Target {
    tree::target(Expr::new(ExprKind::Var(Var { relation, attnum, levels_up: 0 }), oid))
}

/// Has a query say, behind its columns, which rows it would lock: two columns for each of the clauses that it gives.
fn add_places(query: &mut Query) -> Vec<RowMark> {
    // A mark of a subquery is one of the tables inside.
    let marks = std::mem::take(&mut query.row_marks).into_iter();
    let marks: Vec<_> = marks.filter(|mark| query.relations[mark.relation].subquery.is_none()).collect();
    // What only the order needs is cut off behind the others: the places are to stay.
    query.targets.iter_mut().for_each(|target| target.junk = false);
    let places = |mark: &RowMark| {
        [(PLACE, oid::INT8), (TABLE, oid::OID)].map(|(attnum, oid)| column((mark.relation, attnum), oid))
    };
    query.targets.extend(marks.iter().flat_map(places));
    marks
}
