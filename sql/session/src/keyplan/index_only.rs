//! Indexes with INCLUDE columns in key plans. A read answers from such an index alone, without the table's rows.

use catalog::error::{SqlError, SqlResult};
use kv::Txn;
use scalar::Env;
use table::{codec::IndexCodec, read::bounds::Spans, write::Target};

use super::{
    Access, ModifyPlan, ReadPlan, Selection, by_index,
    run::{Rows, passes_filter},
};

/// Returns the position of an index with INCLUDE columns that covers `needed_columns`, and that can stand in for the
/// index of `selection`. Unless the statement `needs_order`, it may have further key columns.
pub(super) fn find_covering_index(
    target: &Target,
    selection: &Selection,
    needed_columns: &[bool],
    needs_order: bool,
) -> Option<usize> {
    let chosen_index = &target.indexes[selection.index?].descriptor;
    let is_range = matches!(selection.access, Access::Range { .. });

    target.indexes.iter().position(|index| {
        let other = &index.descriptor;
        let has_same_keys = other.columns == chosen_index.columns && (is_range || other.is_strict());
        let has_more_keys = is_range && !needs_order && other.columns.starts_with(&chosen_index.columns);
        other.public
            && index.has_included_columns()
            && other.hash_shards == chosen_index.hash_shards
            && (has_same_keys || has_more_keys)
            && index.covers(&target.table, needed_columns)
    })
}

/// Returns whether an UPDATE assigns a column that a unique index includes. It then has to lock the row's entry there.
pub(super) fn overwrites_unique_entry(plan: &ModifyPlan) -> bool {
    let mut indexes =
        plan.target.indexes.iter().filter(|index| index.descriptor.unique && index.has_included_columns());
    indexes.any(|index| plan.assignments.iter().flatten().any(|(at, _)| index.includes(*at)))
}

/// Answers a point lookup from the entries of the unique `index`.
pub(super) async fn read_points(plan: &ReadPlan, index: &IndexCodec, txn: &Txn, env: &Env<'_>) -> SqlResult<Rows> {
    let mut rows = Rows::default();
    let Spans::Points(keys) = by_index::spans(&plan.selection.access, index.form(), env)? else {
        return Err(SqlError::internal("a range was read as a point lookup"));
    };

    // The read of a single entry is atomic, so it needs no snapshot.
    let values = match keys.as_slice() {
        [] => Vec::new(),
        [one] => vec![txn.get_alone(one).await?],
        many => txn.get_many(many).await?,
    };

    for (key, value) in keys.iter().zip(values) {
        let Some(value) = value else { continue };
        let mut row = index.decode_entry(&plan.target.codec, key, &value, &plan.needed_columns)?;
        if passes_filter(&plan.selection, &Env { row: &row, ..*env })? {
            plan.projection.consume(&mut row, env, &mut rows.datums)?;
            rows.count += 1;
        }
    }
    Ok(rows)
}
