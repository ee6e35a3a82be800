//! Simplifies FROM and WHERE. FROM items are visited from right to left, so that the columns that a LATERAL item reads
//! are known before the items to its left drop unused ones.

use std::{mem, rc::Rc};

use catalog::error::SqlResult;

use super::{add_reads, fold, fold_conditions, join_removal::is_removable, simplify_assignments, simplify_block};
use crate::{
    access::TableRelation,
    expression::{Columns, conjunction, take},
    join::{DerivedRelation, DerivedSource, JoinTree},
    logical::{
        ColumnUsage, DerivedTable, SetOperation, SetOperator, derived_unique_keys, inner_join, no_rows, outer_join,
        planned_relation, with_placeholders,
    },
    plan::{ColumnId, JoinType, Scalar},
    state::PlannerState,
    upper,
};

/// Simplifies a join tree. `read` has the columns that are used above the tree; those that the tree itself reads are
/// added to it.
pub(crate) fn simplify_tree(state: &mut PlannerState, tree: JoinTree, read: &mut Columns) -> SqlResult<JoinTree> {
    Ok(match tree {
        JoinTree::Table(table) => JoinTree::Table(simplify_table(state, table, read)?),
        JoinTree::System(_) => tree,
        JoinTree::Derived(mut relation) => {
            if let DerivedSource::Subquery { id, .. } = relation.source {
                simplify_derived(state, id, &mut relation, read)?;
            }
            read.extend(&relation.outer_columns);
            JoinTree::Derived(relation)
        }
        JoinTree::Inner { items, conditions } => {
            let conditions = fold_conditions(state, conditions)?;
            // Drop a subquery under WHERE false without folding it. PostgreSQL does not plan it either, so a constant
            // such as `1 / 0` in it must not fail.
            if let ([JoinTree::Derived(relation)], [condition]) = (&items[..], &conditions[..])
                && condition.as_const().is_some()
                && let DerivedSource::Subquery { id, .. } = relation.source
                && matches!(*state.derived[id], DerivedTable::Block(_) | DerivedTable::Set(_))
            {
                return Ok(planned_relation(no_rows(relation.columns.clone()), relation.columns.clone(), Vec::new()));
            }

            add_reads(state, read, &conditions);
            let items: SqlResult<Vec<_>> =
                items.into_iter().rev().map(|item| simplify_tree(state, item, read)).collect();
            inner_join(items?.into_iter().rev(), conditions)
        }
        JoinTree::Outer { join_type, left, right, conditions } => {
            let conditions = fold_conditions(state, conditions)?;
            if join_type == JoinType::Left && is_removable(state, &right, &conditions, read) {
                return simplify_tree(state, *left, read);
            }

            add_reads(state, read, &conditions);
            let right = simplify_tree(state, *right, read)?;
            outer_join(join_type, simplify_tree(state, *left, read)?, right, conditions)
        }
        JoinTree::Project { input, mut columns } => {
            simplify_assignments(state, &mut columns, read)?;
            with_placeholders(simplify_tree(state, *input, read)?, columns)
        }
    })
}

fn simplify_table(state: &mut PlannerState, mut table: TableRelation, read: &mut Columns) -> SqlResult<TableRelation> {
    for level in &mut table.security {
        *level = conjunction(fold_conditions(state, vec![take(level)])?);
    }

    for argument in table.sample.iter_mut().flat_map(|sample| sample.seed.iter_mut().chain([&mut sample.percentage])) {
        let mut expr = argument.expr().clone();
        fold(state, &mut expr)?;
        add_reads(state, read, [&expr]);
        *argument = Scalar::new(expr);
    }
    Ok(table)
}

fn simplify_derived(
    state: &mut PlannerState,
    id: usize,
    relation: &mut DerivedRelation,
    read: &Columns,
) -> SqlResult<()> {
    let mut derived = Rc::unwrap_or_clone(mem::take(&mut state.derived[id]));
    match &mut derived {
        DerivedTable::Block(block) => {
            block.output.retain(|column| read.contains(column));
            simplify_block(state, block)?;
        }
        DerivedTable::Set(set) => simplify_set(state, set, read)?,
        DerivedTable::Values(_, rows) => {
            for value in rows.iter_mut().flatten() {
                fold(state, value)?;
            }
        }
        DerivedTable::Functions(functions) => {
            for (call, _) in &mut functions.calls {
                fold(state, call)?;
            }
        }
    }

    let mut usage = ColumnUsage::new(&state.estimator);
    relation.is_volatile = usage.derived(&derived).is_volatile;
    // Dropping unused columns may have removed outer references. A volatile LATERAL subquery keeps its original list of
    // them, so that it still runs once per outer row.
    if !relation.is_volatile {
        relation.outer_columns = usage.outer_columns();
    }

    relation.columns = derived.columns().to_vec();
    relation.unique_keys = derived_unique_keys(&derived);
    relation.source = match derived {
        DerivedTable::Values(columns, rows) => DerivedSource::Node(upper::plan_values(state, columns, rows)),
        DerivedTable::Functions(functions) => DerivedSource::Node(upper::plan_functions(state, functions)),
        DerivedTable::Block(_) | DerivedTable::Set(_) => {
            let pushable = upper::pushable_columns(state, &derived);
            state.derived[id] = Rc::new(derived);
            DerivedSource::Subquery { id, pushable }
        }
    };
    Ok(())
}

fn simplify_set(state: &mut PlannerState, set: &mut SetOperation, read: &Columns) -> SqlResult<()> {
    if set.kind == SetOperator::Union && set.all {
        let kept_positions: Vec<usize> = (0..set.columns.len()).filter(|at| read.contains(&set.columns[*at])).collect();
        let narrow = |columns: &mut Vec<ColumnId>| *columns = kept_positions.iter().map(|at| columns[*at]).collect();
        set.inputs.iter_mut().map(|input| &mut input.output).chain([&mut set.columns]).for_each(narrow);
    }
    set.inputs.iter_mut().try_for_each(|input| simplify_block(state, input))
}
