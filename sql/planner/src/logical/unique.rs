//! Finds the unique keys of relations, as sets of registers (value slots). An empty key means that there is at most one
//! row.

use super::{DerivedTable, QueryBlock, SetOperator};
use crate::{
    access::TableRelation,
    expression::returns_set,
    join::JoinTree,
    plan::{ColumnId, ScanColumn, SortKey},
};

/// Converts a unique key from column positions to the planner's column ids. Returns `None` if the scan includes child
/// tables, across which the key need not be unique.
fn key_columns(relation: &TableRelation, positions: impl Iterator<Item = usize>) -> Option<Vec<ColumnId>> {
    // Inheritance children may repeat a key. So may partitions, if the parent's key was created with ONLY.
    if !relation.only && relation.table.family.has_others_rows() {
        return None;
    }
    let register = |at| relation.columns.iter().find(|(_, column)| *column == ScanColumn::Column(at));
    positions.map(|at| Some(register(at)?.0)).collect()
}

/// Returns the registers (value slots) of the table's primary key columns, which are never NULL.
pub(crate) fn primary_key(relation: &TableRelation) -> Option<Vec<ColumnId>> {
    key_columns(relation, relation.table.key.iter().copied())
}

/// Returns the unique keys of a join tree that consists of one relation; a real join gives none. As with a unique
/// index, keys that contain NULL may occur more than once.
pub(crate) fn tree_unique_keys(tree: &JoinTree) -> Vec<Vec<ColumnId>> {
    match tree {
        JoinTree::Table(relation) => {
            let indexes = relation.table.public_indexes().filter(|index| index.is_strict());
            let keys = indexes.filter_map(|index| key_columns(relation, index.columns.iter().map(|key| key.at)));
            keys.chain(primary_key(relation)).collect()
        }
        JoinTree::Derived(relation) => relation.unique_keys.clone(),
        JoinTree::Project { input, .. } => tree_unique_keys(input),
        JoinTree::Inner { items, .. } if items.is_empty() => vec![Vec::new()],
        JoinTree::Inner { items, .. } if items.len() == 1 => tree_unique_keys(&items[0]),
        _ => Vec::new(),
    }
}

fn registers(keys: &[SortKey]) -> Vec<ColumnId> {
    keys.iter().map(|key| key.column).collect()
}

fn block_unique_keys(block: &QueryBlock) -> Vec<Vec<ColumnId>> {
    if !block.limit.with_ties && block.limit.constant_count().is_some_and(|count| count <= 1) {
        return vec![Vec::new()];
    }
    if block.projection.iter().chain(&block.window_keys).any(|(_, expr)| returns_set(expr)) {
        return Vec::new();
    }
    let groups = block.grouping.iter().filter(|grouping| grouping.sets.is_none()).map(|grouping| &grouping.keys);
    groups.chain(Some(&block.distinct).filter(|keys| !keys.is_empty())).map(|keys| registers(keys)).collect()
}

/// Returns the unique keys of a subquery or set operation that consist only of its output columns.
pub(crate) fn derived_unique_keys(derived: &DerivedTable) -> Vec<Vec<ColumnId>> {
    let mut keys = match derived {
        DerivedTable::Block(block) => block_unique_keys(block),
        DerivedTable::Set(set) if !set.all && !matches!(set.kind, SetOperator::Recursive(_)) => {
            vec![registers(&set.keys)]
        }
        _ => Vec::new(),
    };
    keys.retain(|key| key.iter().all(|column| derived.columns().contains(column)));
    keys
}
