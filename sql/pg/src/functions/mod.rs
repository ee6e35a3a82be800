//! The built-in functions that FlareDB implements itself, and the interface from functions to the session.

pub(crate) mod bivariate;
pub mod call_scope;
pub mod call_stack;
mod catalog_keys;
pub mod check_table;
pub(crate) mod collations;
pub mod column_definitions;
pub(crate) mod column_size;
pub(crate) mod conversion;
pub(crate) mod current_of;
pub mod domains;
pub(crate) mod float_moments;
pub mod host;
pub(crate) mod information_schema;
pub mod interrupt;
pub(crate) mod json_rows;
pub mod operators;
pub mod overrides;
pub mod partition_hash;
pub mod partition_tree;
pub(crate) mod record_functions;
pub(crate) mod record_image;
pub mod row_locator;
pub mod statistics;
pub(crate) mod text_search;
pub(crate) mod trigger_call;
pub(crate) mod xpath;
