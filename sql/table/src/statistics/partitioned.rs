//! The row counts of partitioned tables (`pg_class.reltuples`). As in PostgreSQL, only ANALYZE of the partitioned table
//! itself changes its count, whatever happens to its partitions.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot,
    descriptor::record,
    error::SqlResult,
    store::{self, PARTITIONED_ROWS, statistics_key},
};
use kv::{Client, ScanOptions};
use prost::Message;
use proto::keyspace::{SQL_KEYSPACE, index_range};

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

    let summaries = super::summaries(client).await?;
    let txn = client.begin().await?;
    for id in tables.iter().copied().filter(|id| catalog.by_id(*id).is_some()) {
        let members = catalog.visible_descendants(id).into_iter();
        let rows: u64 = members.filter_map(|member| Some(summaries.get(&member.storage_id)?.rows)).sum();
        txn.put(statistics_key(PARTITIONED_ROWS, id), record::versioned(&RowCountRecord { rows }))?;
    }

    match store::commit(&txn).await {
        // A write conflict is harmless: another analysis has just stored its result, or the table was dropped.
        Err(error) if !error.is_retryable() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns the row counts of all analysed partitioned tables, by table id.
pub async fn row_counts(client: &Client) -> SqlResult<BTreeMap<u32, u64>> {
    let txn = client.begin().await?;
    let mut counts = BTreeMap::new();
    let range = index_range(SQL_KEYSPACE, store::STATISTICS, PARTITIONED_ROWS);
    let mut scan = txn.scan(ScanOptions { range, ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let id = key.last_chunk().ok_or_else(|| store::corrupt("the key of a partitioned table's row count"))?;
            let count: RowCountRecord = record::record_of(&value)?;
            counts.insert(u32::from_be_bytes(*id), count.rows);
        }
    }
    Ok(counts)
}
