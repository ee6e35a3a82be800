//! Privileges (manual, 5.8 and 39.5).
//!
//! What a relation is used for follows from a tree as it was analysed, so each statement, view, rule and policy is
//! examined before it is combined with others. The check comes last, when all relations are in one tree.

use std::collections::BTreeSet;

use pg::{
    Result,
    authority::{Authority, RelationUse},
    oids::is_system,
    tree::{self, Assignment, Expr, ExprKind, MergeCommand, Modify, Permissions, Query, Relation, Var, WriteKind},
};

use super::{columns::each_query_var, defaults::former_value, layout::scanned_relations};
use crate::{Analyzer, ExpressionScope, Place};

/// Notes in each relation of a query the privileges that it needs. They are those of the owner of the relation
/// `check_as`, or else of the current user.
pub(crate) fn note_privileges(query: &mut Query, check_as: Option<u32>) {
    tree::visit_queries_mut(query, &mut |query| note_level(query, check_as));
}

/// Like [`note_privileges`], for the subqueries of an expression.
pub(super) fn note_subqueries(expr: &mut Expr, check_as: Option<u32>) {
    expr.subqueries_mut().into_iter().for_each(|query| note_privileges(query, check_as));
}

fn assignments_mut(modify: &mut Modify) -> impl Iterator<Item = &mut Assignment> {
    let of_conflict = modify.on_conflict.iter_mut().flat_map(|conflict| &mut conflict.assignments);
    let of_actions = modify.actions.iter_mut().flat_map(|action| &mut action.assignments);
    modify.assignments.iter_mut().chain(of_conflict).chain(of_actions)
}

/// Returns the column that `SET a[1] = …` starts from. The statement does not count as reading it.
fn assigned_containers(query: &mut Query) -> impl Iterator<Item = &mut Expr> {
    query.modify.iter_mut().flat_map(|modify| assignments_mut(modify)).filter_map(|item| former_value(&mut item.value))
}

fn note_level(query: &mut Query, check_as: Option<u32>) {
    let is_protected = |relation: &Relation| relation.oid != 0 || relation.past().is_some();
    if !query.relations.iter().any(is_protected) {
        return;
    }

    let mut needed = vec![Permissions { check_as, ..Permissions::default() }; query.relations.len()];
    let mut scanned = Vec::with_capacity(query.relations.len());
    for item in &query.from {
        item.add_relations(&mut scanned);
    }
    for at in scanned {
        needed[at].required = Permissions::SELECT;
    }

    let mut rows = [None; 2];
    if let Some(modify) = &query.modify {
        needed[0] = Permissions { check_as, ..target_privileges(modify) };
        rows = [modify.old_row, modify.new_row];
    }

    let containers = Vec::from_iter(assigned_containers(query).map(Expr::take));
    let source = |at: usize| if rows.contains(&Some(at)) { 0 } else { at };
    for (at, relation) in query.relations.iter().enumerate() {
        needed[source(at)].selected.extend(&relation.permissions.selected);
    }
    each_query_var(query, 0, &mut |_, var, _| {
        let needed = &mut needed[source(var.relation)];
        needed.required |= Permissions::SELECT;
        needed.selected.insert(var.attnum);
    });
    for (place, container) in assigned_containers(query).zip(containers) {
        *place = container;
    }

    for (relation, needed) in query.relations.iter_mut().zip(needed).filter(|(relation, _)| is_protected(relation)) {
        relation.permissions = needed;
    }
}

fn target_privileges(modify: &Modify) -> Permissions {
    let mut needed = Permissions::default();
    let mut require = |command: MergeCommand, assignments: &[Assignment]| {
        let columns = assignments.iter().map(|item| item.column);
        needed.required |= match command {
            MergeCommand::Insert => Permissions::INSERT,
            MergeCommand::Update => Permissions::UPDATE,
            MergeCommand::Delete => Permissions::DELETE,
            MergeCommand::Nothing => Permissions::SELECT,
        };
        let assigned = if command == MergeCommand::Insert { &mut needed.inserted } else { &mut needed.updated };
        assigned.extend(columns);
    };

    match modify.kind {
        WriteKind::Insert => require(MergeCommand::Insert, &modify.assignments),
        WriteKind::Update => require(MergeCommand::Update, &modify.assignments),
        WriteKind::Delete => require(MergeCommand::Delete, &[]),
        WriteKind::Merge => modify.actions.iter().for_each(|action| require(action.command, &action.assignments)),
    }
    if let Some(conflict) = modify.on_conflict.as_ref().filter(|conflict| conflict.excluded.is_some()) {
        require(MergeCommand::Update, &conflict.assignments);
    }
    needed
}

impl Analyzer<'_> {
    /// Notes that `(row).field` reads all columns if `row` is the whole row of a relation or a join. The tree keeps
    /// only the one column.
    pub(crate) fn note_whole_row(&mut self, row: &Expr) {
        if !matches!(row.kind, ExprKind::JoinRow(_) | ExprKind::Var(Var { attnum: 0, .. })) {
            return;
        }
        row.each(0, &mut |part, _| {
            if let Some(var) = part.as_var()
                && let Some(relation) = self.outer_level_mut(var.levels_up).query.relations.get_mut(var.relation)
            {
                relation.permissions.selected.insert(var.attnum);
            }
        });
    }

    /// Fails with 42501 if a privilege on one of the statement's relations is lacking. Views are checked before
    /// tables, and outer views before inner ones.
    pub(crate) fn check_relations(&self, statement: &Query, authority: &dyn Authority) -> Result<()> {
        let mut relations = Vec::new();
        tree::visit_queries(statement, &mut |query| {
            // The views that a write has passed through come first, and the relations that a rule has added last.
            let scanned = scanned_relations(query);
            let is_passed = |at: &usize| *at != 0 && !scanned.contains(at);
            let (first, mut rest): (Vec<_>, Vec<_>) = (0..query.relations.len()).partition(is_passed);
            rest.sort_by_key(|at| query.relations[*at].permissions.check_as.is_some());
            relations.extend(first.into_iter().chain(rest).map(|at| &query.relations[at]));
        });

        let mut checks = Vec::with_capacity(relations.len());
        for relation in relations {
            let needed = &relation.permissions;
            // The system views belong to the bootstrap superuser.
            if relation.oid != 0 && needed.required != 0 && !needed.check_as.is_some_and(is_system) {
                checks.push((self.relation_by_oid(relation.oid)?, needed));
            }
        }

        checks.sort_by_key(|(table, needed)| table.view.is_none().then_some(needed.check_as.is_some()));
        for (table, Permissions { check_as, required, selected, inserted, updated }) in checks {
            let name = &table.name;
            let through = *check_as;
            let required = *required;
            let used = RelationUse { relation: table.oid, name, through, required, selected, inserted, updated };
            authority.check_relation(&used)?;
        }
        Ok(())
    }

    /// Returns the users' functions that the checks and generated columns of the tables call when a statement writes
    /// their rows.
    pub(crate) fn table_functions(&mut self, statement: &Query) -> Result<BTreeSet<u32>> {
        let mut called = BTreeSet::new();
        let parts = statement.ctes.iter().map(|cte| &*cte.query).chain([statement]);
        for write in parts.filter_map(|part| part.write.as_ref()).filter(|write| write.kind != WriteKind::Delete) {
            let table = self.relation_by_oid(write.table)?;
            let generated = table.columns.iter().filter_map(|column| column.generated.as_ref());
            for sql in table.checks.iter().map(|(_, check)| check).chain(generated) {
                let scope = ExpressionScope::Table(&table);
                let expr =
                    self.apart(sql, |analyzer, node| analyzer.standalone(node, Place::GeneratedColumn, scope, None))?;
                called.extend(tree::called_functions(&Query { filter: Some(expr), ..Query::default() }));
            }
        }
        Ok(called)
    }
}
