//! The rows of a system table for a statement: from the catalog snapshot, from statistics, or from the cluster.

mod large_objects;
mod missing_values;
mod statistics;
mod statistics_objects;

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    cluster::View,
    error::{SqlError, SqlResult},
    large_object::LargeObjects,
    name::PG_CATALOG,
    system_table::SystemTable,
    types::PgType,
};
use gateway::sequence::Sequences;
use pg::Value;
use planner::plan::{SystemRelation, SystemScan};

use crate::cluster;

/// PostgreSQL's page size, which is the unit of `pg_class.relpages`.
pub const PAGE_BYTES: u64 = 8192;

/// Returns `pg_shdepend`, given the catalog of each database.
pub async fn pg_shdepend(databases: &[Arc<CatalogSnapshot>], txn: &kv::Txn) -> SqlResult<Arc<SystemTable>> {
    let mut rows = crate::access::pg_shdepend::rows(databases)?;
    for snapshot in databases {
        let objects = LargeObjects::new(txn.clone(), snapshot.searched().database);
        if let Some(extended) = large_objects::with_roles(&rows, &objects, snapshot).await? {
            rows = extended;
        }
    }
    Ok(Arc::new(rows))
}

/// Returns true if `scan` reads statistics that are computed from the stored samples of tables.
pub fn reads_samples(scan: &SystemScan) -> bool {
    let SystemRelation::Table { name, .. } = &scan.relation else { return false };
    matches!(name.as_str(), "pg_stats" | "pg_statistic") || statistics_objects::NAMES.contains(&name.as_str())
}

/// Returns all rows of the system table, system view or sequence that `scan` reads. Fails with 0A000 for a system table
/// that FlareDB does not implement. `lists_own_schema` adds the rows about the schema `flaredb` and its members.
pub async fn of_scan(
    scan: &SystemScan,
    lists_own_schema: bool,
    snapshot: &Arc<CatalogSnapshot>,
    session_snapshot: &pg::SessionSnapshot,
    sequences: &Sequences,
    txn: &kv::Txn,
) -> SqlResult<Arc<SystemTable>> {
    let (schema, name) = match &scan.relation {
        SystemRelation::Table { schema, name, .. } => (schema.as_str(), name.as_str()),
        SystemRelation::Sequence(sequence) => {
            let value = sequences.value(txn, sequence).await?;
            let mut row = SystemTable::new(&[
                ("last_value", PgType::Int8),
                ("log_cnt", PgType::Int8),
                ("is_called", PgType::Bool),
            ]);
            row.extend(vec![vec![Value::Int8(value.last), Value::Int8(0), Value::Bool(value.called)]]);
            return Ok(Arc::new(row));
        }
    };

    if let Some(view) = View::named(schema, name) {
        return Ok(Arc::new(cluster::fetch(view, txn.client(), snapshot).await?));
    }
    if (schema, name) == (PG_CATALOG, "pg_stats") {
        return statistics::pg_stats(snapshot, session_snapshot, txn.client()).await.map(Arc::new);
    }
    if (schema, name) == (PG_CATALOG, "pg_statistic") {
        return statistics::pg_statistic(snapshot, session_snapshot, txn.client()).await.map(Arc::new);
    }
    if schema == PG_CATALOG && statistics_objects::NAMES.contains(&name) {
        return statistics_objects::rows(name, snapshot, session_snapshot, txn.client()).await.map(Arc::new);
    }

    let objects = || LargeObjects::new(txn.clone(), snapshot.searched().database);
    match (schema, name) {
        (PG_CATALOG, "pg_largeobject_metadata") => {
            return large_objects::metadata(&objects(), snapshot).await.map(Arc::new);
        }
        (PG_CATALOG, "pg_largeobject") => {
            let with_data = scan.columns.iter().any(|(_, column)| column == "data");
            return large_objects::pages(&objects(), with_data).await.map(Arc::new);
        }
        _ => {}
    }

    let table = if lists_own_schema {
        crate::own_schema::table(snapshot, schema, name)?
    } else {
        crate::table(snapshot, schema, name)?
    };
    let table = table.ok_or_else(|| SqlError::unsupported(format!("{schema}.{name}")))?;

    if name == "pg_attribute" && scan.columns.iter().any(|(_, column)| column == "attmissingval") {
        return missing_values::fill_missing_values(table, snapshot, session_snapshot);
    }
    if name == "pg_description" {
        return Ok(large_objects::with_comments(&table, &objects()).await?.map_or(table, Arc::new));
    }
    if name == "pg_class" && scan.columns.iter().any(|(_, column)| matches!(column.as_str(), "reltuples" | "relpages"))
    {
        return statistics::with_sizes(&table, snapshot, txn.client()).await.map(Arc::new);
    }
    Ok(table)
}
