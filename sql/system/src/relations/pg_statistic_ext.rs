//! `pg_statistic_ext`: the objects of CREATE STATISTICS.

use analyzer::{
    Place,
    deparse::{Deparser, Rows},
};
use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, oids::OWNER, system_table::SystemTable};
use pg::catalog::Statistics;

use crate::{
    objects::user_objects,
    row::{array, row, vector},
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut table = SystemTable::of(PG_CATALOG, "pg_statistic_ext");
    for own in user_objects::rows::<Statistics>(snapshot)? {
        let mut keys = user_objects::column_numbers(snapshot, own.relation, &own.columns);
        keys.sort_unstable();
        let expressions = (!own.expressions.is_empty()).then(|| crate::functions::expression_placeholder(own.oid));
        let kinds = array(own.kinds.iter().copied());
        table.extend(vec![row![
            own.oid,
            own.relation,
            &own.name,
            own.namespace,
            OWNER,
            vector(keys),
            own.target,
            kinds,
            expressions
        ]]);
    }
    Ok(table)
}

/// Returns the texts of a statistics object's expressions.
pub(crate) fn expressions(snapshot: &CatalogSnapshot, own: &Statistics) -> SqlResult<Vec<String>> {
    let catalog = snapshot.shared();
    let session = snapshot.display_settings();
    let deparser = Deparser::display(&catalog, &session, false);
    let shown =
        |sql| Ok(deparser.stored_expression(sql, Place::StatisticsExpression, Rows::Table(own.relation), None)?);
    own.expressions.iter().map(shown).collect()
}
