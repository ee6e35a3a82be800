//! The row counts of partitioned tables (`pg_class.reltuples`). As in PostgreSQL, only ANALYZE of the partitioned table
//! itself changes its count, whatever happens to its partitions.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot, RelationId,
    descriptor::record,
    error::SqlResult,
    store::{self, PARTITIONED_ROWS, statistics_key},
};
use kv::Client;
use prost::Message;

/// The stored row count of a partitioned table.
#[derive(Clone, PartialEq, Message)]
struct RowCountRecord {
    /// The sum of the row counts of all partitions, at any depth.
    #[prost(uint64, tag = "1")]
    rows: u64,
}

/// Stores the row counts of the partitioned tables with these ids. Their partitions must have been analysed.
pub async fn store_row_counts(client: &Client, catalog: &CatalogSnapshot, tables: &[u32]) -> SqlResult<()> {
    if tables.is_empty() {
        return Ok(());
    }

    let txn = client.begin().await?;
    for id in tables.iter().copied().filter(|id| catalog.by_id(*id).is_some()) {
        let members = Vec::from_iter(catalog.visible_descendants(id).into_iter().map(|member| member.storage_id));
        let rows: u64 = super::summaries(client, &members).await?.values().map(|summary| summary.rows).sum();
        txn.put(
            statistics_key(PARTITIONED_ROWS, catalog.relation_id(id).into()),
            record::versioned(&RowCountRecord { rows }),
        )?;
    }

    match store::commit(&txn).await {
        // A write conflict is harmless: another analysis has just stored its result, or the table was dropped.
        Err(error) if !error.is_retryable() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the row counts of those of a database's partitioned `tables` that were analysed, by oid.
pub async fn row_counts(client: &Client, database: u32, tables: &[u32]) -> SqlResult<BTreeMap<u32, u64>> {
    let key = |oid: &u32| statistics_key(PARTITIONED_ROWS, RelationId { database, oid: *oid }.into());
    let records = super::read_records::<RowCountRecord>(client, &Vec::from_iter(tables.iter().map(key))).await?;
    Ok(tables.iter().zip(records).filter_map(|(oid, record)| Some((*oid, record?.rows))).collect())
}
