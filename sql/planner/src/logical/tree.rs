//! Building and searching join trees.

use pg::tree::Expr;

use crate::{
    access::TableRelation,
    expression::{Assignments, Columns},
    join::{DerivedRelation, DerivedSource, JoinTree},
    plan::{ColumnId, JoinType, Node},
};

/// Builds an inner join of `parts`, flattening nested inner joins. Their conditions come before `exprs`.
pub(crate) fn inner_join(parts: impl IntoIterator<Item = JoinTree>, exprs: Vec<Expr>) -> JoinTree {
    let mut items = Vec::<JoinTree>::new();
    let mut conditions = Vec::<Expr>::new();
    for part in parts {
        match part {
            JoinTree::Inner { items: first_items, conditions: first } if items.is_empty() && conditions.is_empty() => {
                items = first_items;
                conditions = first;
            }
            JoinTree::Inner { items: more_items, conditions: more } => {
                items.extend(more_items);
                conditions.extend(more);
            }
            other => items.push(other),
        }
    }

    conditions.extend(exprs);
    if items.len() == 1 && conditions.is_empty() { items.remove(0) } else { JoinTree::Inner { items, conditions } }
}

/// Splits an inner join into its items and conditions. Any other tree is a single item without conditions.
pub(crate) fn into_items(tree: JoinTree) -> (Vec<JoinTree>, Vec<Expr>) {
    match tree {
        JoinTree::Inner { items, conditions } => (items, conditions),
        other => (vec![other], Vec::new()),
    }
}

/// Returns the items and conditions of an inner join, like [`into_items`] but without consuming the tree.
pub(crate) fn items_of(tree: &JoinTree) -> (&[JoinTree], &[Expr]) {
    match tree {
        JoinTree::Inner { items, conditions } => (items, conditions),
        other => (std::slice::from_ref(other), &[]),
    }
}

/// Returns the tree of one row without columns, as for a query without FROM.
pub(crate) fn one_row() -> JoinTree {
    JoinTree::Inner { items: Vec::new(), conditions: Vec::new() }
}

pub(crate) fn take_tree(tree: &mut JoinTree) -> JoinTree {
    std::mem::replace(tree, one_row())
}

pub(crate) fn outer_join(join_type: JoinType, left: JoinTree, right: JoinTree, conditions: Vec<Expr>) -> JoinTree {
    JoinTree::Outer { join_type, left: Box::new(left), right: Box::new(right), conditions }
}

/// Wraps `input` in a node that computes `columns`. Computed below an outer join, they become NULL in its unmatched
/// rows, like PostgreSQL's PlaceHolderVars.
pub(crate) fn with_placeholders(input: JoinTree, columns: Assignments) -> JoinTree {
    if columns.is_empty() { input } else { JoinTree::Project { input: Box::new(input), columns } }
}

/// Wraps a finished plan as a leaf of a join tree.
pub(crate) fn planned_relation(node: Node, columns: Vec<ColumnId>, outer_columns: Vec<ColumnId>) -> JoinTree {
    let source = DerivedSource::Node(node);
    JoinTree::Derived(DerivedRelation {
        source,
        target: None,
        columns,
        outer_columns,
        is_volatile: false,
        unique_keys: Vec::new(),
    })
}

pub(crate) fn for_each_subtree<'t>(tree: &'t JoinTree, visit: &mut impl FnMut(&'t JoinTree)) {
    visit(tree);
    match tree {
        JoinTree::Inner { items, .. } => items.iter().for_each(|item| for_each_subtree(item, visit)),
        JoinTree::Outer { left, right, .. } => [left, right].into_iter().for_each(|side| for_each_subtree(side, visit)),
        JoinTree::Project { input, .. } => for_each_subtree(input, visit),
        JoinTree::Table(_) | JoinTree::System(_) | JoinTree::Derived(_) => {}
    }
}

/// Returns the columns that the relations of a join tree produce.
pub(crate) fn tree_columns(tree: &JoinTree) -> Columns {
    let mut all = Vec::new();
    for_each_subtree(tree, &mut |part| match part {
        JoinTree::Table(table) => all.extend(table_columns(table)),
        JoinTree::System(scan) => all.extend(scan.columns.iter().map(|(column, _)| *column)),
        JoinTree::Derived(relation) => all.extend(&relation.columns),
        JoinTree::Project { columns, .. } => all.extend(columns.iter().map(|(column, _)| *column)),
        JoinTree::Inner { .. } | JoinTree::Outer { .. } => {}
    });
    all.into_iter().collect()
}

pub(crate) fn table_columns(table: &TableRelation) -> impl Iterator<Item = ColumnId> {
    table.columns.iter().map(|(column, _)| *column)
}
