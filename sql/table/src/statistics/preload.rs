//! Makes the stores build the column blocks of a table that has just been analysed.

use catalog::{ColumnDescriptor, Table};
use kv::{Job, ScanOptions};

use super::{Statistics, Summary, collection::next_page};
use crate::read::scan_spec::ScanSpec;

/// The maximum average width of a narrow column, in bytes. After ANALYZE, the stores preload a table's narrow columns
/// into their columnar cache.
pub const NARROW_BYTES: u32 = 16;

/// The minimum number of rows of a table for which ANALYZE asks the stores to preload their columnar cache. Smaller
/// tables are scanned in milliseconds anyway.
pub const BLOCKS_FROM_ROWS: u64 = 50_000;

/// Returns the positions of the columns that ANALYZE asks the stores to preload into their columnar cache: those with
/// short values. Empty for a small table.
pub(super) fn narrow_columns(table: &Table, summary: &Summary) -> Vec<usize> {
    let is_narrow = |(_, column): &(usize, &ColumnDescriptor)| {
        summary.rows >= BLOCKS_FROM_ROWS
            && summary.columns.get(&column.id).is_some_and(|column_summary| column_summary.width <= NARROW_BYTES)
    };
    table.visible().filter(is_narrow).map(|(at, _)| at).collect()
}

impl Statistics {
    pub(super) async fn build_columnar_cache(
        &self,
        table: &Table,
        columns: &[usize],
        job: Option<&Job>,
    ) -> Result<(), kv::Error> {
        let reader = self.client.begin().await?;
        let pushdown = Some(ScanSpec::encode(table, columns));
        let options = ScanOptions { range: table.rows(), pushdown, keys_only: true, ..Default::default() };
        let mut scan = reader.scan(ScanOptions { on_demand: job.is_some(), ..options });
        while next_page(&mut scan, job, |_| 1).await?.is_some() {}
        Ok(())
    }
}
