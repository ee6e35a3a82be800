//! The rows of a system table for a statement: from the catalog snapshot, from statistics, or from the cluster.

mod large_objects;
mod missing_values;
mod shared_dependencies;
mod statistics;
mod statistics_objects;

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    cluster::View,
    error::{SqlError, SqlResult},
    large_object::LargeObjects,
    name::PG_CATALOG,
    system_table::{FixedSource, ScanHost, SystemSource, SystemTable},
    types::PgType,
};
use gateway::sequence::Sequences;
use pg::Value;
use planner::plan::{SystemRelation, SystemScan};

pub use self::shared_dependencies::SharedDependencies;
use crate::{cluster, own_schema, scan::Selection};

/// PostgreSQL's page size, which is the unit of `pg_class.relpages`.
pub const PAGE_BYTES: u64 = 8192;

/// Runs a read of stored data to its end. Fails if the statement must stop.
fn wait_for<T>(host: &dyn ScanHost, read: impl Future<Output = SqlResult<T>>) -> SqlResult<T> {
    let mut result = None;
    let mut reading = Box::pin(async { result = Some(read.await) });
    host.block_on(reading.as_mut())?;
    drop(reading);
    result.unwrap_or_else(|| Err(SqlError::internal("a read for a system table has not ended")))
}

/// Returns true if `scan` reads statistics that are computed from the stored samples of tables.
pub fn reads_samples(scan: &SystemScan) -> bool {
    let SystemRelation::Table { name, .. } = &scan.relation else { return false };
    matches!(name.as_str(), "pg_stats" | "pg_statistic") || statistics_objects::NAMES.contains(&name.as_str())
}

/// What a scan reads of a system table besides the catalog.
pub(crate) struct StoredData {
    kind: StoredKind,
    client: kv::Client,
    session_snapshot: pg::SessionSnapshot,
}

#[derive(Clone, Copy)]
enum StoredKind {
    /// `pg_attribute.attmissingval`.
    MissingValues,
    /// `pg_class.reltuples` and `relpages`.
    Sizes,
    PgStatistic,
    PgStats,
}

impl StoredKind {
    fn of_scan(scan: &SystemScan, table: &str) -> Option<Self> {
        let reads = |name: &str| scan.columns.iter().any(|(_, column)| column == name);
        match table {
            "pg_attribute" if reads("attmissingval") => Some(StoredKind::MissingValues),
            "pg_class" if reads("reltuples") || reads("relpages") => Some(StoredKind::Sizes),
            "pg_statistic" => Some(StoredKind::PgStatistic),
            "pg_stats" => Some(StoredKind::PgStats),
            _ => None,
        }
    }
}

impl StoredData {
    /// Completes `rows`, which were built from `selection`.
    pub fn fill(&self, rows: &mut SystemTable, selection: Selection<'_>, host: &dyn ScanHost) -> SqlResult<()> {
        if selection.tables().next().is_none() {
            return Ok(());
        }

        let StoredData { kind, client, session_snapshot } = self;
        wait_for(host, async {
            match kind {
                StoredKind::MissingValues => missing_values::fill_missing_values(rows, selection, session_snapshot),
                StoredKind::Sizes => statistics::fill_sizes(rows, selection, client).await,
                StoredKind::PgStatistic => statistics::pg_statistic(rows, selection, session_snapshot, client).await,
                StoredKind::PgStats => statistics::pg_stats(rows, selection, session_snapshot, client).await,
            }
        })
    }
}

/// Returns the source of the system table, system view or sequence that `scan` reads. Fails with 0A000 for a system
/// table that FlareDB does not implement. `lists_own_schema` adds the rows about the schema `flaredb` and its members.
pub async fn of_scan(
    scan: &SystemScan,
    lists_own_schema: bool,
    snapshot: &Arc<CatalogSnapshot>,
    session_snapshot: &pg::SessionSnapshot,
    sequences: &Sequences,
    txn: &kv::Txn,
) -> SqlResult<Box<dyn SystemSource>> {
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
            return Ok(FixedSource::boxed(row));
        }
    };

    if let Some(view) = View::named(schema, name) {
        return Ok(FixedSource::boxed(cluster::fetch(view, txn.client(), snapshot).await?));
    }
    let unsupported = || SqlError::unsupported(format!("{schema}.{name}"));
    if schema != PG_CATALOG {
        return Err(unsupported());
    }

    let objects = || LargeObjects::new(txn.clone(), snapshot.large_object_storage());
    let Some(mut source) = crate::keyed_source(snapshot, name) else {
        let rows = match name {
            "pg_largeobject_metadata" => large_objects::metadata(&objects(), snapshot).await?,
            "pg_largeobject" => {
                let with_data = scan.columns.iter().any(|(_, column)| column == "data");
                large_objects::pages(&objects(), with_data).await?
            }
            _ if statistics_objects::NAMES.contains(&name) => {
                statistics_objects::rows(name, snapshot, session_snapshot, txn.client()).await?
            }
            _ => crate::small_table(snapshot, name)?.ok_or_else(unsupported)?,
        };
        return Ok(FixedSource::boxed(rows));
    };

    if let Some(rows) = own_schema::rows(name).filter(|_| lists_own_schema) {
        source.add_builtin_rows(rows);
    }
    if name == "pg_description" {
        source.add_fixed_rows(Arc::new(large_objects::comments(&objects()).await?));
    }
    if let Some(kind) = StoredKind::of_scan(scan, name) {
        let client = txn.client().clone();
        source.set_stored_data(StoredData { kind, client, session_snapshot: session_snapshot.clone() });
    }
    Ok(Box::new(source))
}
