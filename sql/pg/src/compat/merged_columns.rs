//! Works around a bug in the rupg library's deparser. If two full joins have USING columns of the same name, it adds a
//! numeric suffix to one column, but not to the references to that column.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::{Expr, ExprKind, FromItem, Query};

use crate::parse::walk::visit_mut;

/// Adds numeric suffixes to same-named USING columns of full joins, so that the query deparses correctly.
pub(crate) fn make_unique(query: &mut Query) {
    visit_mut(query, &mut |query| {
        if query.from.iter().any(has_computed_column) {
            let mut taken = BTreeSet::new();
            query.from.iter_mut().for_each(|item| add_numeric_suffixes(item, BTreeMap::new(), &mut taken));
        }
    });
}

/// Keeps a USING column with an implicit cast recognisable in the select list of a set operation's branch. The deparser
/// strips that cast, and would then show the column of one side.
pub(crate) fn keep_in_set_operations(query: &mut Query) {
    visit_mut(query, &mut |query| {
        if query.set_op.is_none() {
            return;
        }
        for branch in query.relations.iter_mut().filter_map(|relation| relation.subquery.as_deref_mut()) {
            let Query { from, targets, .. } = branch;
            for item in from {
                let FromItem::Join(join) = item else { continue };
                let is_plain = join.alias.is_none();
                for merged in join.merged.iter_mut().filter(|merged| is_plain && !merged.strip_implicit().same(merged))
                {
                    let coalesce = Expr::new(ExprKind::Coalesce(vec![merged.clone()]), merged.ty);
                    let mut is_shown = false;
                    for target in targets.iter_mut().filter(|target| target.expr.same(merged)) {
                        (target.expr, is_shown) = (coalesce.clone(), true);
                    }
                    if is_shown {
                        *merged = coalesce;
                    }
                }
            }
        }
    });
}

fn has_computed_column(item: &FromItem) -> bool {
    let FromItem::Join(join) = item else { return false };
    (join.alias.is_none() && !join.plain_using) || has_computed_column(&join.left) || has_computed_column(&join.right)
}

/// Makes the names of the USING columns in the join `item` unique, by adding a numeric suffix to each name that is
/// already in `taken_names`. `outer` maps old to new names for the enclosing joins.
fn add_numeric_suffixes(item: &mut FromItem, mut outer: BTreeMap<String, String>, taken_names: &mut BTreeSet<String>) {
    let FromItem::Join(join) = item else { return };
    if join.alias.is_some() {
        return;
    }
    for name in &mut join.using {
        let old = name.clone();
        let mut names = std::iter::once(old.clone()).chain((1..usize::MAX).map(|number| format!("{old}_{number}")));
        let free = || names.find(|new| taken_names.insert(new.clone())).unwrap_or_default();
        name.clone_from(outer.entry(old.clone()).or_insert_with(free));
    }
    add_numeric_suffixes(&mut join.left, outer.clone(), taken_names);
    add_numeric_suffixes(&mut join.right, outer, taken_names);
}
