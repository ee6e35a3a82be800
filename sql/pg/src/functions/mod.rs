//! The built-in functions that FlareDB implements itself, and the interface from functions to the session.

pub mod call_scope;
mod catalog_keys;
pub mod check_table;
pub(crate) mod collations;
pub(crate) mod column_size;
pub(crate) mod conversion;
pub(crate) mod current_of;
pub(crate) mod float_moments;
pub mod host;
pub(crate) mod information_schema;
pub mod interrupt;
pub(crate) mod json_rows;
pub mod operators;
pub mod overrides;
pub(crate) mod partition_classes;
pub mod partition_tree;
pub(crate) mod record_functions;
pub(crate) mod record_image;
pub(crate) mod sizes;
pub mod statistics;
pub(crate) mod text_search;
pub(crate) mod trigger_functions;
pub(crate) mod xpath;
