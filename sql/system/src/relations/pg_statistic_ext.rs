//! `pg_statistic_ext`: the objects of CREATE STATISTICS.

use analyzer::{
    Place,
    deparse::{Deparser, Rows},
};
use catalog::{CatalogSnapshot, error::SqlResult, oids::OWNER, system_table::SystemTable};
use pg::catalog::Statistics;

use crate::{
    objects::user_objects,
    row::{array, row, vector},
    scan::Selection,
};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for statistics in selection.rows::<Statistics>()? {
        let mut keys = user_objects::column_numbers(snapshot, statistics.relation, &statistics.columns);
        keys.sort_unstable();
        let expressions =
            (!statistics.expressions.is_empty()).then(|| crate::functions::expression_placeholder(statistics.oid));
        let kinds = array(statistics.kinds.iter().copied());
        rows.extend(vec![row![
            statistics.oid,
            statistics.relation,
            &statistics.name,
            statistics.namespace,
            OWNER,
            vector(keys),
            statistics.target,
            kinds,
            expressions
        ]]);
    }
    Ok(())
}

/// Returns the texts of a statistics object's expressions.
pub(crate) fn expressions(snapshot: &CatalogSnapshot, statistics: &Statistics) -> SqlResult<Vec<String>> {
    let catalog = snapshot.shared();
    let session = snapshot.display_settings();
    let deparser = Deparser::display(&catalog, &session, false);
    let shown = |sql| {
        Ok(deparser.stored_expression(sql, Place::StatisticsExpression, Rows::Table(statistics.relation), None)?)
    };
    statistics.expressions.iter().map(shown).collect()
}
