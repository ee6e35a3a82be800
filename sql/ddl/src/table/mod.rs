//! CREATE TABLE, ALTER TABLE and TRUNCATE: a table's columns, options and storage.

mod action;
pub(crate) mod alter;
pub mod alter_table;
pub mod collation;
pub(crate) mod column;
mod conversion;
pub mod create_table;
mod default;
pub mod definition;
pub mod hint;
pub mod materialized;
pub mod placement;
pub mod rewrite;
pub mod rewrite_reason;
pub mod row_type;
pub mod split_keys;
pub mod statistics;
mod storage_parameters;
pub mod truncate;
pub(crate) mod ttl;
mod type_change;
pub mod typed_table;
