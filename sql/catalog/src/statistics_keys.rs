//! The keys of the planner's statistics. Those with values of a table's rows follow its placement.

use bytes::Bytes;

/// The id of the internal table that stores the planner statistics of user tables.
pub const STATISTICS: u64 = 15;
/// The index id, within the table [`STATISTICS`], under which tables' summary statistics are stored.
pub const SUMMARIES: u32 = 0;
/// The index id under which the row counts of partitioned tables are stored in [`STATISTICS`], by the tables' ids.
pub const PARTITIONED_ROWS: u32 = 8;
/// The index id under which the sampled rows of user tables are stored in the internal table [`STATISTICS`].
pub const SAMPLES: u32 = 1;
/// The index id under which the data of statistics objects is stored in [`STATISTICS`], by the objects' ids.
pub const OBJECT_STATISTICS: u32 = 2;
/// The index id under which the distributions of tables' columns are stored in [`STATISTICS`], by storage id.
pub const COLUMN_STATISTICS: u32 = 3;

/// Returns the key of a table's stored statistics. `index` is `SUMMARIES`, `SAMPLES` or `COLUMN_STATISTICS`,
/// and `id` is the table's storage id. With `OBJECT_STATISTICS`, it is the id of a statistics object.
pub fn statistics_key(index: u32, id: u64) -> Bytes {
    [&proto::keyspace::index_prefix(proto::keyspace::SQL_KEYSPACE, STATISTICS, index)[..], &id.to_be_bytes()]
        .concat()
        .into()
}
