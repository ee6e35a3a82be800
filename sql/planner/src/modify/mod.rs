//! Plans writes and row locks. The joins below them are planned like those of any query.
//!
//! [`Write`] describes the rows that the query of a write yields.

mod clause;
mod relation;

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use pg::{
    WriteKind,
    tree::{Expr, MatchKind, MergeCommand, Query, WaitPolicy, Write},
};

use crate::{
    access::TableRelation,
    cost,
    expression::{conjunction, has_subplan, is_not_null, is_null},
    plan::{
        Access, Branch, ColumnId, LockReadAhead, LockRows, LockedTable, ModifyTable, Node, NodeKind, OldRow,
        RecheckStep, ResultRelation, RowIdentity, Scalar, ScanColumn, WriteAction, WriteCommand,
    },
    source::{QueryPlanner, RowMark, WriteSource},
    state::PlannerState,
};

/// The estimated cost of locking one row in a batched lock request, in microseconds.
const LOCK_COST: f64 = 3.0;
/// The estimated cost of writing one row into the transaction's buffer, in microseconds.
const WRITE_COST: f64 = 5.0;

/// The state for planning one write.
struct WritePlanner<'p, 'a> {
    planner: &'p mut dyn QueryPlanner<'a>,
    write: &'p Write,
    relation: Arc<ResultRelation>,
}

/// The input plan of a write, and the actions applied to its rows.
struct WriteInput {
    node: Node,
    old_row: OldRow,
    recheck: Vec<RecheckStep>,
    actions: Vec<WriteAction>,
    source_marker: Option<ColumnId>,
    /// The values that RETURNING reads from joined tables (UPDATE … FROM, DELETE … USING, MERGE), not from the target table.
    returning_values: Vec<Expr>,
}

/// Plans an INSERT, UPDATE, DELETE or MERGE. The result's columns are those of RETURNING.
pub(crate) fn plan(planner: &mut dyn QueryPlanner<'_>, query: &Query) -> SqlResult<Branch> {
    let write = query.write.as_ref().ok_or_else(|| SqlError::internal("a query was planned as a write"))?;
    let relation = Arc::new(relation::resolve_target(planner.state(), write)?);
    let effects = relation::effects(planner.state(), &relation)?;
    planner.state().request.runtime.activate();

    let mut planner = WritePlanner { planner, write, relation };
    let WriteInput { node: input, old_row, recheck, actions, source_marker, returning_values: carried } =
        match (write.kind, write.instead) {
            (WriteKind::Merge, true) => planner.plan_view_merge_input(query)?,
            (WriteKind::Insert, _) | (_, true) => planner.plan_computed_input(query)?,
            _ => planner.plan_table_input(query)?,
        };
    let returning = planner.plan_returning(carried)?;
    let columns = returning.iter().flat_map(|returning| &returning.columns).map(|(column, _)| *column).collect();

    let estimate =
        cost::per_row(input.estimate, WRITE_COST, if returning.is_some() { input.estimate.rows } else { 0.0 });
    let modify = ModifyTable {
        input,
        kind: write.kind,
        old_row,
        recheck,
        actions,
        source_marker,
        on_conflict: planner.plan_on_conflict()?,
        policies: planner.plan_policies()?,
        view_checks: planner.plan_view_checks()?,
        returning,
        effects,
        relation: planner.relation,
    };
    Ok(Branch { node: Node::new(NodeKind::ModifyTable(modify), estimate), columns })
}

impl WritePlanner<'_, '_> {
    /// Plans the input of an INSERT, or of a write to a view. Such writes never recompute a row after a lock wait, so
    /// the input plan can compute all new values itself.
    fn plan_computed_input(&mut self, query: &Query) -> SqlResult<WriteInput> {
        let Branch { node, mut columns } = self.planner.plan_rows(query)?;
        let kind = self.write.kind;
        let width = self.write.width;
        let state = self.planner.state();
        let old_row = match kind {
            WriteKind::Insert => OldRow::None,
            _ => OldRow::View { columns: columns.split_off(columns.len().saturating_sub(width)), marker: None },
        };

        let mut exprs = columns.into_iter().map(|column| state.column_expr(column));
        let values =
            Vec::from_iter(exprs.by_ref().take(if kind == WriteKind::Delete { 0 } else { width }).map(Scalar::new));
        let command = match kind {
            WriteKind::Insert => WriteCommand::Insert(values),
            WriteKind::Update => WriteCommand::Update(values.into_iter().enumerate().collect()),
            WriteKind::Delete | WriteKind::Merge => WriteCommand::Delete,
        };

        let actions = vec![WriteAction { is_matched: kind != WriteKind::Insert, condition: None, command }];
        let returning_values = exprs.collect();
        Ok(WriteInput { node, old_row, recheck: Vec::new(), actions, source_marker: None, returning_values })
    }

    /// Plans the input of a MERGE whose actions go to the INSTEAD OF triggers of a view.
    fn plan_view_merge_input(&mut self, query: &Query) -> SqlResult<WriteInput> {
        let Branch { node, mut columns } = self.planner.plan_rows(query)?;
        let width = self.write.width;
        let target_marker = columns.pop();

        let state = self.planner.state();
        let mut old = Vec::from_iter(columns.iter().map(|column| state.column_expr(*column)));
        let source = old.split_off(width + 1);
        let marker = old.swap_remove(width);
        let actions = self.merge_actions((1..).zip(old).collect(), &source, &marker)?;

        columns.truncate(width);
        let old_row = OldRow::View { columns, marker: target_marker };
        Ok(WriteInput { node, old_row, recheck: Vec::new(), actions, source_marker: None, returning_values: source })
    }

    fn plan_table_input(&mut self, query: &Query) -> SqlResult<WriteInput> {
        let WriteSource { node, mut targets, table, mut recheck } = self.planner.plan_source(query, 0)?;
        let width = if self.write.kind == WriteKind::Delete { 0 } else { self.write.width };
        let mut carried = targets.split_off(width);

        let mut source_marker = None;
        let actions = if self.write.kind == WriteKind::Merge {
            let marker = carried.remove(0);
            source_marker = pg::eval::as_column(&marker);
            if let Some(marker) = source_marker {
                keep_source_row(&mut recheck, marker);
            }

            let mut old = BTreeMap::from_iter((1..).zip(targets));
            for (attnum, column) in [
                (clause::TABLE_OID, ScanColumn::TableOid),
                (clause::CTID, ScanColumn::Ctid),
                (clause::XMIN, ScanColumn::Xmin),
            ] {
                old.insert(attnum, self.planner.state().column_expr(register(&table, column)?));
            }
            self.merge_actions(old, &carried, &marker)?
        } else {
            let command = match self.write.kind {
                WriteKind::Update => WriteCommand::Update(clause::assignments(query, targets, width)),
                _ => WriteCommand::Delete,
            };
            vec![WriteAction { is_matched: true, condition: None, command }]
        };

        let value = register(&table, ScanColumn::RowValue)?;
        let may_repeat = query.relations.len() > 1;
        Ok(WriteInput {
            node,
            old_row: OldRow::Stored { row: row_identity(table)?, value, may_repeat },
            recheck,
            actions,
            source_marker,
            returning_values: carried,
        })
    }

    /// Plans the WHEN clauses of MERGE. `old` has the target row's values by attribute number, `source` has the values
    /// of the source row, and `marker` is NULL if there is no source row.
    fn merge_actions(
        &mut self,
        old: BTreeMap<i16, Expr>,
        source: &[Expr],
        marker: &Expr,
    ) -> SqlResult<Vec<WriteAction>> {
        let write = self.write;
        let mut actions = Vec::new();
        let rows = [old, (1..).zip(source.iter().cloned()).collect()];
        for when in &write.merge {
            let query = &*when.query;
            let clause = self.planner.plan_clause(query, rows.to_vec())?;
            let values = clause.targets;
            let command = match when.command {
                MergeCommand::Insert => WriteCommand::Insert(values.into_iter().map(Scalar::new).collect()),
                MergeCommand::Update if write.instead => {
                    WriteCommand::Update(values.into_iter().map(Scalar::new).enumerate().collect())
                }
                MergeCommand::Update => WriteCommand::Update(clause::assignments(query, values, write.width)),
                MergeCommand::Delete => WriteCommand::Delete,
                MergeCommand::Nothing => WriteCommand::Nothing,
            };

            let source_test = match when.kind {
                MatchKind::NotMatchedBySource => Some(is_null(marker.clone())),
                MatchKind::Matched if marker.as_const().is_none() => Some(is_not_null(marker.clone())),
                _ => None,
            };
            let conditions = Vec::from_iter(source_test.into_iter().chain(clause.filter));
            actions.push(WriteAction {
                is_matched: when.kind != MatchKind::NotMatchedByTarget,
                condition: (!conditions.is_empty()).then(|| Scalar::new(conjunction(conditions))),
                command,
            });
        }
        Ok(actions)
    }
}

/// Makes the recheck of MERGE's join clear only the `marker` of a source row that no longer matches. The row's values
/// stay for RETURNING, and for the INSERT that is then due.
fn keep_source_row(recheck: &mut [RecheckStep], marker: ColumnId) {
    for step in recheck {
        if let RecheckStep::OuterJoin(_, columns) = step
            && columns.contains(&marker)
        {
            *columns = vec![marker];
        }
    }
}

/// Adds the LockRows node of a locking clause (FOR UPDATE etc.) above the block's sorted rows.
pub(crate) fn lock_rows(
    state: &mut PlannerState<'_>,
    input: Node,
    marks: Vec<RowMark>,
    recheck: Vec<RecheckStep>,
) -> SqlResult<Node> {
    let locked = |RowMark { table, strength, wait }| {
        if table.table.family.materialized.is_some() {
            let message = format!("cannot lock rows in materialized view \"{}\"", table.table.name);
            return Err(SqlError::new(catalog::error::SqlState::WRONG_OBJECT_TYPE, message));
        }
        let members = relation::member_tables(state, &table.table, !table.only).into_iter().collect();
        Ok(LockedTable { row: row_identity(table)?, members, strength, wait })
    };
    let tables = marks.into_iter().map(locked).collect::<SqlResult<Vec<_>>>()?;

    let estimate = cost::per_row(input.estimate, LOCK_COST * tables.len() as f64, input.estimate.rows);
    let effects = relation::function_effects(state);
    let is_batched = !effects.is_volatile;
    let read_ahead = match &tables[..] {
        [only] if only.wait == WaitPolicy::Skip && is_batched && !effects.calls_users => read_ahead_of(state, &input),
        _ => LockReadAhead::Never,
    };
    Ok(Node::new(NodeKind::LockRows(LockRows { input, tables, recheck, is_batched, read_ahead }), estimate))
}

/// Returns when rows of `node` may be read that nobody needs. It must lock nothing, and keep nothing that the ignored
/// error of such a row could leave incomplete.
fn read_ahead_of(state: &PlannerState<'_>, node: &Node) -> LockReadAhead {
    let of_node = match &*node.kind {
        // Such a sort reads its whole input in any case.
        NodeKind::Sort(sort) if sort.presorted == 0 => return LockReadAhead::Always,
        _ if node.exprs().into_iter().any(|expr| has_subplan(expr) || state.estimator.is_volatile(expr)) => {
            LockReadAhead::Never
        }
        NodeKind::Scan(scan) if matches!(scan.access, Access::Nearest(_)) => LockReadAhead::Never,
        NodeKind::Scan(scan) if scan.filter.is_empty() => LockReadAhead::Always,
        NodeKind::Project(_) => LockReadAhead::Always,
        NodeKind::Scan(_) | NodeKind::Filter(_) | NodeKind::Sort(_) | NodeKind::Append(_) | NodeKind::NestedLoop(_) => {
            LockReadAhead::AfterSkip
        }
        _ => LockReadAhead::Never,
    };
    node.inputs().into_iter().map(|input| read_ahead_of(state, input)).fold(of_node, Ord::min)
}

fn row_identity(table: TableRelation) -> SqlResult<RowIdentity> {
    let key = register(&table, ScanColumn::RowKey)?;
    let table_oid = register(&table, ScanColumn::TableOid)?;
    Ok(RowIdentity { table: table.table, key, table_oid, columns: table.columns })
}

fn register(table: &TableRelation, wanted_column: ScanColumn) -> SqlResult<ColumnId> {
    let found = table.columns.iter().find(|(_, column)| *column == wanted_column);
    found
        .map(|(register, _)| *register)
        .ok_or_else(|| SqlError::internal(format!("a locked table has no {wanted_column:?}")))
}
