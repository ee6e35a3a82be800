//! The objects that belong to the source's extensions. The target's own extensions create them, so only the rows that
//! pg_dump would write are moved: those of the relations in `pg_extension.extconfig`.

use super::servers::{ClusterConnection, SourceDatabase, TargetDatabase, query_texts};

/// Selects the relations all of whose rows are the user's. `c` is the row of `pg_class`.
pub(super) const HAS_USER_ROWS: &str = "
    (NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
     OR EXISTS (SELECT FROM pg_extension, unnest(extconfig, extcondition) AS config (relid, condition)
                WHERE relid = c.oid AND condition = ''))";

/// Selects the tables that an extension fills and a user may add to, each with the WHERE clause for the user's rows.
const SHARED_TABLES: &str = "
    SELECT relid::regclass::text, condition
    FROM pg_extension, unnest(extconfig, extcondition) AS config (relid, condition)
    WHERE condition <> '' AND relid IN (SELECT oid FROM pg_class WHERE relkind = 'r') ORDER BY 1";

/// Selects a row if the current database has `pg_cron`.
const CRON: &str = "SELECT '' FROM pg_extension WHERE extname = 'pg_cron'";

/// Describes the rows that users have added to tables which an extension fills, such as `spatial_ref_sys`. A migration
/// does not move them.
pub(super) async fn added_rows(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    let mut descriptions = Vec::new();
    for row in source.client.query(SHARED_TABLES, &[]).await? {
        let table: &str = row.try_get(0)?;
        let condition: &str = row.try_get(1)?;
        let query = format!("SELECT count(*) FROM {table} {condition}");
        let count: i64 = source.client.query_one(&query, &[]).await?.try_get(0)?;
        if count > 0 {
            descriptions.push(format!("rows ({count}) that were added to {table}, a table of an extension"));
        }
    }
    Ok(descriptions)
}

/// Returns what the user must do about the jobs of `pg_cron`. With `has_settings`, its settings are moved too.
pub(super) async fn cron_remarks(
    source: &SourceDatabase,
    cluster: &ClusterConnection,
    has_settings: bool,
) -> anyhow::Result<Vec<String>> {
    if query_texts(&source.client, CRON).await?.is_empty() {
        return Ok(Vec::new());
    }

    let mut remarks =
        vec!["The jobs of pg_cron run in the cluster from the cut-over on. Stop the source's jobs then.".to_owned()];
    let database = &cluster.database;
    let home = query_texts(&cluster.client, "SELECT current_setting('cron.database_name')").await?.concat();
    if !has_settings && home != *database {
        remarks
            .push(format!("No job runs until ALTER SYSTEM sets the cluster's cron.database_name to \"{database}\"."));
    }
    if source.database != *database {
        let former = &source.database;
        remarks.push(format!("Jobs still name the database \"{former}\". Change cron.job after the cut-over."));
    }
    Ok(remarks)
}

/// Deactivates the copied jobs of `pg_cron`, which would run beside the source's once the subscription is gone.
pub(super) async fn deactivate_cron_jobs(target: &TargetDatabase) -> anyhow::Result<()> {
    if !query_texts(&target.client, CRON).await?.is_empty() {
        target.client.batch_execute("UPDATE cron.job SET active = false WHERE active").await?;
    }
    Ok(())
}
