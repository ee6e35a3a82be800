//! Reading tables: ranges of keys, cursors for the executor, and Arrow batches for scans that the stores run.

pub mod arrow_values;
pub mod bounds;
pub mod cursor;
pub mod full_scan;
pub mod key_filter;
pub mod long_values;
pub mod row_filter;
pub mod rows;
pub mod scan_spec;
mod shard_merge;
