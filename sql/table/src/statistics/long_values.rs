//! Fetches the long values of a sample that the expressions of indexes and statistics objects read.

use catalog::{Table, error::SqlResult};
use kv::Txn;

use super::{
    analysis::AnalyzeOptions,
    column::IndexAnalysis,
    object::{Definition, objects_of},
    sample::{DRAWN_BYTES, Sampler},
};
use crate::{
    expression::Expression,
    read::long_values::{BATCH_BYTES, Detoaster, column_flags},
    toast::detoasted_len,
};

/// Returns the names of the columns that the expressions of a table's indexes and statistics objects read.
fn expression_inputs(table: &Table, options: &AnalyzeOptions) -> Vec<String> {
    let mut positions = Vec::new();
    for index in IndexAnalysis::of_table(table, Some(options.target)) {
        positions.extend(index.expressions().flat_map(Expression::columns));
    }
    // An object that does not compile is reported when it is analysed.
    for object in objects_of(&options.catalog, table.id) {
        if let Ok(definition) = Definition::compile(object, table, &options.catalog) {
            positions.extend(definition.keys.iter().flat_map(Expression::columns));
        }
    }
    positions.into_iter().map(|at| table.columns[at].name.clone()).collect()
}

/// Prepares `sampler` for the expressions of `table`. It has drawn from `members` through `txn`. The expressions see as
/// many rows as fit into the sample's size with their long values, except for rows above [`BATCH_BYTES`].
pub(super) async fn fetch_expression_inputs(
    sampler: &mut Sampler,
    txn: &Txn,
    table: &Table,
    members: &[Table],
    options: &AnalyzeOptions,
) -> SqlResult<()> {
    if !sampler.has_long_values() {
        return Ok(());
    }
    let names = expression_inputs(table, options);
    if names.is_empty() {
        return Ok(());
    }

    let ranges = Vec::from_iter(members.iter().map(|member| member.rows()));
    let mut rows = Vec::new();
    let mut bytes = 0;
    for (key, value) in sampler.rows_by_hash() {
        let Some(place) = ranges.iter().position(|range| range.contains(key)) else { continue };
        let member = &members[place];
        let flags = column_flags(member, names.iter().filter_map(|name| member.position(name)));
        let row_bytes = detoasted_len(member, value, Some(&flags))?;
        if row_bytes > BATCH_BYTES {
            continue;
        }

        bytes += row_bytes;
        if bytes > DRAWN_BYTES {
            break;
        }
        let detoaster = Detoaster { txn, table: member, wanted_columns: Some(&flags) };
        rows.push((key.to_vec(), detoaster.row(value.clone()).await?));
    }

    sampler.detoasted_rows = Some(rows);
    Ok(())
}
