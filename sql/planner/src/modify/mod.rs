//! Plans writes and row locks. The joins below them are planned like those of any query.
//!
//! SQL analysis represents a write as a query whose target list has the layout below. Brackets mark optional parts.
//!
//! ```text
//!   INSERT   new row
//!   UPDATE   new row, what RETURNING reads of other relations, [tableoid], row id   (a view ends with its old row)
//!   DELETE   [old row, what RETURNING reads of other relations], [tableoid], row id
//!   MERGE    old row, [tableoid], row id, a marker, what the WHEN clauses read of the source
//! ```

mod clause;
mod relation;

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use pg::{
    WriteKind,
    tree::{Expr, MatchKind, MergeCommand, Query, WaitPolicy, WriteClause},
};

use crate::{
    access::TableRelation,
    cost,
    expression::has_subplan,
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
    write: &'p WriteClause,
    relation: Arc<ResultRelation>,
}

/// The input plan of a write, and the actions applied to its rows.
struct WriteInput {
    node: Node,
    old_row: OldRow,
    recheck: Vec<RecheckStep>,
    actions: Vec<WriteAction>,
    /// The values that RETURNING reads from joined tables (UPDATE … FROM, DELETE … USING), not from the target table.
    returning_values: Vec<Expr>,
}

/// Plans an INSERT, UPDATE, DELETE or MERGE. The result's columns are those of RETURNING.
pub(crate) fn plan(planner: &mut dyn QueryPlanner<'_>, query: &Query) -> SqlResult<Branch> {
    let write = query.write.as_ref().ok_or_else(|| SqlError::internal("a query was planned as a write"))?;
    let relation = Arc::new(relation::resolve_target(planner.state(), query, write)?);
    let effects = relation::effects(planner.state(), &relation)?;
    planner.state().request.runtime.activate();
    let mut planner = WritePlanner { planner, write, relation };
    let rows = planner.source_query(query);
    let WriteInput { node: input, old_row, recheck, actions, returning_values: carried } =
        match write.kind == WriteKind::Insert || write.instead {
            true => planner.plan_computed_input(rows)?,
            false => planner.plan_table_input(rows)?,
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
        on_conflict: planner.plan_on_conflict()?,
        policies: planner.plan_policies(query)?,
        view_checks: planner.plan_view_checks()?,
        returning,
        effects,
        relation: planner.relation,
    };
    Ok(Branch { node: Node::new(NodeKind::ModifyTable(modify), estimate), columns })
}

impl WritePlanner<'_, '_> {
    /// Returns the query that produces the rows to write. The SQL analyser may wrap it in an outer query that computes
    /// generated columns and checks. That wrapper is removed, because the executor does this work after the BEFORE
    /// triggers.
    fn source_query<'q>(&self, query: &'q Query) -> &'q Query {
        let mut columns = self.relation.table.iter().flat_map(|table| &table.columns);
        let may_wrap = !self.write.checks.is_empty() || columns.any(|column| column.generated.is_some());
        match &query.relations[..] {
            [only] if may_wrap && only.oid == 0 && only.name == self.write.name && query.filter.is_none() => {
                only.subquery.as_deref().unwrap_or(query)
            }
            _ => query,
        }
    }

    /// Returns whether the SQL analyser added `tableoid` to the write's target list, as it does for partitioned tables
    /// and tables with inheritance children.
    fn has_table_oid(&self) -> bool {
        self.write.inherit || self.relation.table.as_ref().is_some_and(|table| table.family.partitioned_by.is_some())
    }

    /// Plans the input of an INSERT, or of a write to a view. Such writes never recompute a row after a lock wait, so
    /// the input plan can compute all new values itself.
    fn plan_computed_input(&mut self, query: &Query) -> SqlResult<WriteInput> {
        let Branch { node, mut columns } = self.planner.plan_rows(query)?;
        let (kind, state) = (self.write.kind, self.planner.state());
        let width = query
            .relations
            .first()
            .filter(|_| kind == WriteKind::Delete)
            .map_or(self.write.width, |view| view.columns.len());
        let old_row = match kind {
            WriteKind::Insert => OldRow::None,
            _ => OldRow::View(columns.split_off(columns.len().saturating_sub(width))),
        };
        let mut exprs = columns.into_iter().map(|column| state.column_expr(column));
        let values = Vec::from_iter(exprs.by_ref().take(width).map(Scalar::new));
        let command = match kind {
            WriteKind::Insert => WriteCommand::Insert(values),
            WriteKind::Update => WriteCommand::Update(values.into_iter().enumerate().collect()),
            WriteKind::Delete => WriteCommand::Delete,
            WriteKind::Merge => return Err(SqlError::unsupported("MERGE into a view")),
        };
        let actions = vec![WriteAction { is_matched: kind != WriteKind::Insert, condition: None, command }];
        Ok(WriteInput { node, old_row, recheck: Vec::new(), actions, returning_values: exprs.collect() })
    }

    fn plan_table_input(&mut self, query: &Query) -> SqlResult<WriteInput> {
        let WriteSource { node, mut targets, table, recheck } = self.planner.plan_source(query, 0)?;
        let (width, identity) = (table.table.visible().count(), 1 + usize::from(self.has_table_oid()));
        let mut carried = targets.split_off(width.min(targets.len()));
        let only = |command| vec![WriteAction { is_matched: true, condition: None, command }];
        let actions = match self.write.kind {
            WriteKind::Merge => self.merge_actions(&table, targets, carried.drain(..).skip(identity + 1).collect())?,
            WriteKind::Update => only(WriteCommand::Update(clause::assignments(query, targets, width))),
            _ => only(WriteCommand::Delete),
        };
        carried.truncate(carried.len().saturating_sub(identity));
        let (value, may_repeat) = (register(&table, ScanColumn::RowValue)?, query.relations.len() > 1);
        Ok(WriteInput {
            node,
            old_row: OldRow::Stored { row: row_identity(table)?, value, may_repeat },
            recheck,
            actions,
            returning_values: carried,
        })
    }

    fn merge_actions(
        &mut self,
        table: &TableRelation,
        old: Vec<Expr>,
        source: Vec<Expr>,
    ) -> SqlResult<Vec<WriteAction>> {
        let (write, mut actions) = (self.write, Vec::new());
        let mut rows = [old, source].map(|row| BTreeMap::from_iter((1..).zip(row)));
        for (attnum, column) in [
            (clause::TABLE_OID, ScanColumn::TableOid),
            (clause::CTID, ScanColumn::Ctid),
            (clause::XMIN, ScanColumn::Xmin),
        ] {
            rows[0].insert(attnum, self.planner.state().column_expr(register(table, column)?));
        }
        for when in write.merge.iter().flat_map(|merge| &merge.clauses) {
            if when.kind == MatchKind::NotMatchedBySource || write.returning.is_some() {
                return Err(SqlError::unsupported("MERGE with NOT MATCHED BY SOURCE or RETURNING"));
            }
            let query = self.source_query(&when.query);
            let clause = self.planner.plan_clause(query, rows.to_vec())?;
            let command = match when.command {
                MergeCommand::Insert => WriteCommand::Insert(clause.targets.into_iter().map(Scalar::new).collect()),
                MergeCommand::Update => WriteCommand::Update(clause::assignments(query, clause.targets, write.width)),
                MergeCommand::Delete => WriteCommand::Delete,
                MergeCommand::Nothing => WriteCommand::Nothing,
            };
            actions.push(WriteAction {
                is_matched: when.kind == MatchKind::Matched,
                condition: clause.filter.map(Scalar::new),
                command,
            });
        }
        Ok(actions)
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
        let members = relation::member_tables(state, &table.table, !table.only).collect();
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
    let (key, table_oid) = (register(&table, ScanColumn::RowKey)?, register(&table, ScanColumn::TableOid)?);
    Ok(RowIdentity { table: table.table, key, table_oid, columns: table.columns })
}

fn register(table: &TableRelation, wanted_column: ScanColumn) -> SqlResult<ColumnId> {
    let found = table.columns.iter().find(|(_, column)| *column == wanted_column);
    found
        .map(|(register, _)| *register)
        .ok_or_else(|| SqlError::internal(format!("a locked table has no {wanted_column:?}")))
}
