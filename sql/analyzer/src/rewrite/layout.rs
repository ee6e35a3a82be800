//! The last stage of the rewriter: turns a [`Modify`] into a [`Write`], whose query yields the rows to write and whose
//! clauses are queries over those rows.

use std::{collections::BTreeSet, sync::Arc};

use pg::{
    Result,
    catalog::{Relation as Table, RelationKind},
    tree::{
        self, Assignment, Column, ConflictClause, Expr, ExprKind, FromItem, Join, JoinKind, MERGE_ACTION_ATTNUM,
        MatchKind, MergeClause, MergeCommand, Modify, OnConflict, Query, Relation, RowCheck, Target, Var, Write,
        WriteCheck, WriteKind,
    },
};

use super::columns::{each_query_var, move_references};
use crate::{Analyzer, scope::table_relation, write::column_var};

/// Returns the positions of the relations whose rows a query reads.
pub(super) fn scanned_relations(query: &Query) -> Vec<usize> {
    let merged = query.modify.as_ref().filter(|modify| modify.kind == WriteKind::Merge).map(|_| 0);
    let mut scanned = Vec::with_capacity(query.relations.len());
    scanned.extend(merged);
    query.from.iter().for_each(|item| item.add_relations(&mut scanned));
    scanned.extend(query.set_op.iter().flat_map(|operation| operation.leaves()));
    scanned
}

/// Removes the relations that a query does not read. The operands of a set operation come first, and so stay in place.
fn remove_unread_relations(query: &mut Query) {
    let mut scanned = scanned_relations(query);
    scanned.sort_unstable();
    scanned.dedup();
    if scanned.len() == query.relations.len() {
        return;
    }

    let scanned = BTreeSet::from_iter(scanned);
    if scanned.last().is_some_and(|last| *last >= scanned.len()) {
        move_references(query, &|at| scanned.range(..at).count());
    }
    let relations = std::mem::take(&mut query.relations).into_iter().enumerate();
    query.relations = relations.filter(|(at, _)| scanned.contains(at)).map(|(_, relation)| relation).collect();
}

fn old_row(table: &Table) -> impl Iterator<Item = Expr> {
    (1..).zip(&table.columns).map(|(number, column)| column_var(0, number, column))
}

/// Joins a FROM item with one row of one value. Returns that value, which an outer join above makes NULL.
fn add_marker(query: &mut Query, item: FromItem) -> (FromItem, Expr) {
    let relation = query.relations.len();
    let value = Expr::boolean(true);
    let column = Column::of("marker", &value);
    let marker = column.reference(Var { relation, attnum: 1, levels_up: 0 });
    query.relations.push(Relation {
        name: "*VALUES*".into(),
        values: Some(vec![vec![value]]),
        ..tree::given(vec![column])
    });
    (FromItem::Join(Box::new(Join::new(JoinKind::Inner, item, FromItem::Relation(relation), None))), marker)
}

/// Joins the source and the target of a MERGE. Returns the markers of the source and, for a view, of the target.
fn join_merge(query: &mut Query, modify: &mut Modify, is_view: bool) -> (Expr, Option<Expr>) {
    let has = |kind| modify.actions.iter().any(|action| action.kind == kind);
    let keeps_source = has(MatchKind::NotMatchedByTarget);
    let keeps_target = has(MatchKind::NotMatchedBySource);
    let kind = match (keeps_source, keeps_target) {
        (true, true) => JoinKind::Full,
        (true, false) => JoinKind::Left,
        (false, true) => JoinKind::Right,
        (false, false) => JoinKind::Inner,
    };

    let mut source = query.from.remove(0);
    let mut source_marker = Expr::boolean(true);
    if keeps_target {
        (source, source_marker) = add_marker(query, source);
    }
    let mut target = FromItem::Relation(0);
    let mut target_marker = None;
    if is_view {
        let (marked, marker) = add_marker(query, target);
        target = marked;
        target_marker = Some(marker);
    }

    let join = Join::new(kind, source, target, modify.join_condition.take());
    query.from.push(FromItem::Join(Box::new(join)));
    (source_marker, target_marker)
}

/// Builds the queries of a write's clauses.
struct Clauses<'t> {
    table: &'t Arc<Table>,
    /// The names of the statement's relations.
    names: Vec<String>,
    /// The columns of other relations that the clauses read.
    carried: Vec<Expr>,
}

impl Clauses<'_> {
    /// Builds a clause over rows of the table, which are the statement's relations at the positions `rows`. One further
    /// relation has the carried values.
    fn build(&mut self, rows: &[usize], targets: Vec<Target>, filter: Option<Expr>) -> Query {
        let mut clause = Query { targets, filter, ..Query::default() };
        each_query_var(&mut clause, 0, &mut |reference, var, levels_up| {
            let row = rows.iter().position(|row| *row == var.relation);
            let attnum = if row.is_some() { var.attnum } else { self.carry(reference, var) };
            reference.kind = ExprKind::Var(Var { relation: row.unwrap_or(rows.len()), attnum, levels_up });
        });

        let row = |at: &usize| Relation { name: self.names[*at].clone(), ..table_relation(self.table) };
        let carried = tree::given(self.carried.iter().map(|value| Column::of("", value)).collect());
        clause.relations = rows.iter().map(row).chain([carried]).collect();
        clause.from = (0..=rows.len()).map(FromItem::Relation).collect();
        clause
    }

    /// Returns the number of the carried value that a reference reads.
    fn carry(&mut self, reference: &Expr, var: Var) -> i16 {
        let value = Expr { kind: ExprKind::Var(Var { levels_up: 0, ..var }), ..reference.clone() };
        if !self.carried.contains(&value) {
            self.carried.push(value.clone());
        }
        (1..).zip(&self.carried).find(|(_, carried)| **carried == value).map_or(0, |(number, _)| number)
    }

    fn returning(&mut self, modify: &Modify, targets: Vec<Target>) -> Option<Box<Query>> {
        let rows = [0, modify.old_row?, modify.new_row?];
        if targets.is_empty() {
            return None;
        }

        let mut clause = self.build(&rows, targets, None);

        clause.each_expr_mut(0, &mut |expr, depth| {
            expr.each_mut(depth, &mut |part, levels_up| {
                if matches!(part.kind, ExprKind::MergeAction) {
                    part.kind = ExprKind::Var(Var { relation: 0, attnum: MERGE_ACTION_ATTNUM, levels_up });
                }
                false
            });
        });
        Some(Box::new(clause))
    }

    /// Takes the checks of one kind out of `checks`.
    fn conditions(&mut self, checks: &mut Vec<WriteCheck>, rows: Option<RowCheck>) -> Option<Query> {
        let target = |check: WriteCheck| Target { name: check.name, ..tree::target(check.condition) };
        let targets = Vec::from_iter(checks.extract_if(.., |check| check.rows == rows).map(target));
        if targets.is_empty() {
            return None;
        }
        Some(self.build(&[0], targets, None))
    }
}

/// Names the values of a row of the table, and appends further values.
fn row_targets(table: &Table, values: impl IntoIterator<Item = Expr>) -> Vec<Target> {
    let names = table.columns.iter().map(|column| column.name.clone()).chain(std::iter::repeat(String::new()));
    values.into_iter().zip(names).map(|(value, name)| Target { name, ..tree::target(value) }).collect()
}

fn updated_row(table: &Table, assignments: Vec<Assignment>) -> Vec<Expr> {
    let mut row = Vec::from_iter(old_row(table));
    assignments.into_iter().for_each(|item| row[usize::from(item.column.unsigned_abs()) - 1] = item.value);
    row
}

impl Analyzer<'_> {
    /// Gives every write of a statement its executable form, and drops the relations that only carried privileges.
    pub(crate) fn lay_out(&mut self, statement: &mut Query) -> Result<()> {
        tree::try_visit_queries_mut(statement, &mut |query| {
            if let Some(modify) = query.modify.take() {
                query.write = Some(Box::new(self.lay_out_write(query, *modify)?));
            }
            remove_unread_relations(query);
            Ok(())
        })
    }

    /// Returns the row that an INSERT with completed assignments stores.
    pub(crate) fn inserted_row(&mut self, table: &Table, assignments: Vec<Assignment>) -> Result<Vec<Expr>> {
        let mut assignments = assignments.into_iter().peekable();
        let value = |(number, column)| match assignments.next_if(|item| item.column == number) {
            Some(item) => Ok(item.value),
            None => self.column_null(column),
        };
        (1..).zip(&table.columns).map(value).collect()
    }

    fn lay_out_write(&mut self, query: &mut Query, mut modify: Modify) -> Result<Write> {
        let table = self.relation_by_oid(query.relations[0].oid)?;
        let kind = modify.kind;
        let instead = table.view.is_some();
        let names = query.relations.iter().map(|relation| relation.name.clone()).collect();
        let mut clauses = Clauses { table: &table, names, carried: Vec::new() };

        let updated = self.updated_columns(&modify, &table)?;
        let returning = clauses.returning(&modify, std::mem::take(&mut query.targets));
        let markers = if kind == WriteKind::Merge { Some(join_merge(query, &mut modify, instead)) } else { None };

        let mut merge = Vec::new();
        for action in modify.actions {
            let row = match action.command {
                MergeCommand::Insert => self.inserted_row(&table, action.assignments)?,
                MergeCommand::Update => updated_row(&table, action.assignments),
                MergeCommand::Delete | MergeCommand::Nothing => Vec::new(),
            };
            let query = Box::new(clauses.build(&[0], row_targets(&table, row), action.condition));
            merge.push(MergeClause { kind: action.kind, command: action.command, query });
        }

        let on_conflict =
            modify.on_conflict.map(|conflict| self.lay_out_conflict(conflict, &mut clauses)).transpose()?;
        let kinds = [RowCheck::Inserted, RowCheck::Updated, RowCheck::BeforeUpdate, RowCheck::BeforeDelete];
        let policy = |rows| Some((rows, clauses.conditions(&mut modify.checks, Some(rows))?));
        let policies = kinds.into_iter().filter_map(policy).collect();
        let view_check = clauses.conditions(&mut modify.checks, None).map(Box::new);

        let (source_marker, target_marker) = markers.unzip();
        let mut values = match kind {
            WriteKind::Insert => self.inserted_row(&table, modify.assignments)?,
            WriteKind::Update => updated_row(&table, modify.assignments),
            WriteKind::Delete => Vec::new(),
            WriteKind::Merge => old_row(&table).chain(source_marker).collect(),
        };
        values.extend(clauses.carried.into_iter().chain(target_marker.flatten()));
        values.extend(old_row(&table).filter(|_| instead && matches!(kind, WriteKind::Update | WriteKind::Delete)));
        query.targets = row_targets(&table, values);

        let target = &query.relations[0];
        let inherit =
            kind != WriteKind::Insert && !target.only && table.kind == RelationKind::Table && table.has_children;
        Ok(Write {
            kind,
            table: table.oid,
            name: table.name.clone(),
            alias: target.name.clone(),
            width: table.columns.len(),
            updated,
            instead,
            inherit,
            returning,
            on_conflict,
            merge,
            policies,
            view_check,
        })
    }

    fn lay_out_conflict(&mut self, mut conflict: ConflictClause, clauses: &mut Clauses<'_>) -> Result<OnConflict> {
        let mut arbiters = self.arbiters(&conflict, clauses.table)?;
        let predicates = arbiters.iter_mut().flatten().filter_map(|arbiter| arbiter.predicate.as_mut());
        for predicate in predicates.chain(&mut conflict.predicate) {
            *predicate = self.finish_expression(predicate.take())?;
        }

        let update = conflict.excluded.map(|excluded| {
            let row = row_targets(clauses.table, updated_row(clauses.table, conflict.assignments));
            Box::new(clauses.build(&[0, excluded], row, conflict.filter))
        });
        Ok(OnConflict { arbiters, predicate: conflict.predicate, update })
    }

    /// Returns the columns that SET assigns, followed by the generated columns that read one of them.
    fn updated_columns(&mut self, modify: &Modify, table: &Arc<Table>) -> Result<Vec<i16>> {
        let of_update = modify.assignments.iter().filter(|_| modify.kind == WriteKind::Update);
        let of_conflict = modify.on_conflict.iter().flat_map(|conflict| &conflict.assignments);
        let updates = modify.actions.iter().filter(|action| action.command == MergeCommand::Update);
        let all = of_update.chain(of_conflict).chain(updates.flat_map(|action| &action.assignments));
        let assigned = BTreeSet::from_iter(all.map(|item| item.column));

        let mut updated = Vec::from_iter(assigned.iter().copied());
        for (number, column) in
            (1..).zip(&table.columns).filter(|(at, _)| !assigned.is_empty() && !assigned.contains(at))
        {
            let is_assigned = |part: &Expr| part.as_var().is_some_and(|var| assigned.contains(&var.attnum));
            if self.generation(table, column)?.is_some_and(|value| value.find_local(&is_assigned).is_some()) {
                updated.push(number);
            }
        }
        Ok(updated)
    }
}
