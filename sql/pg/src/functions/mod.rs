//! The bodies of all functions and types, and the interface from functions to the session.
//!
//! These parts are one layer and call each other, because a value of one type may contain values of any other:
//!
//! ```text
//!   native       the native body of each function, and what a call may cost
//!   kernel       what the kernels need to know about users' objects
//!   compat       workarounds for rupg
//!   extensions   CREATE EXTENSION
//!   value        sizes, copies, comparisons and sort keys of values
//!   jsonb_index  the positions of the members in a jsonb text
//! ```
//!
//! Most other modules here are built-in functions that FlareDB implements itself.

pub(crate) mod bivariate;
pub mod call_scope;
pub mod call_stack;
mod catalog_keys;
pub mod check_table;
pub(crate) mod collations;
pub mod column_definitions;
pub(crate) mod column_size;
pub(crate) mod compat;
pub(crate) mod conversion;
pub(crate) mod current_of;
pub mod domains;
pub mod extensions;
pub(crate) mod float_moments;
pub mod host;
pub(crate) mod information_schema;
pub(crate) mod json_rows;
pub(crate) mod jsonb_index;
pub mod kernel;
mod letter_case;
pub mod may_stop;
pub(crate) mod native;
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
pub(crate) mod value;
pub(crate) mod xpath;
