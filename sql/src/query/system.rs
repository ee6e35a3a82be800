//! The rows of a system table for a statement: from the catalog snapshot, from statistics, or from the cluster.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    system::{self, PG_CATALOG, cluster::View, table::SystemTable},
};
use pg::SystemColumns;

use super::{cluster, statistics};

/// A system table with all its rows. 0A000 for one that FlareDB does not fill yet.
pub async fn table(
    wanted: &SystemColumns,
    snapshot: &Arc<CatalogSnapshot>,
    client: &kv::Client,
) -> SqlResult<Arc<SystemTable>> {
    let (schema, name) = (wanted.schema.as_str(), wanted.name.as_str());
    if let Some(view) = View::named(schema, name) {
        return Ok(Arc::new(cluster::fetch(view, client, snapshot).await?));
    }
    if (schema, name) == (PG_CATALOG, "pg_stats") {
        return statistics::pg_stats(snapshot, client).await.map(Arc::new);
    }
    let table = system::table(snapshot, schema, name)?;
    let table = table.ok_or_else(|| SqlError::unsupported(format!("{schema}.{name}")))?;
    let reads_sizes =
        wanted.columns.iter().any(|(column, _, read)| *read && matches!(column.as_str(), "reltuples" | "relpages"));
    if name == "pg_class" && reads_sizes {
        statistics::with_sizes(&table, snapshot, client).await.map(Arc::new)
    } else {
        Ok(table)
    }
}
