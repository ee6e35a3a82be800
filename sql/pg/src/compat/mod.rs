//! Workarounds for the differences between PostgreSQL 18 and rupg, the library that parses and analyses SQL for
//! FlareDB. Each file has one workaround.
//!
//! rupg parses views, rules and function bodies internally. So a workaround that must act before analysis edits the SQL
//! text, through [`source`]. The other workarounds change the analysed tree, or the values of a call.

pub(crate) mod any_array;
pub(crate) mod call_types;
pub(crate) mod collated_literals;
pub(crate) mod column_definitions;
pub(crate) mod function_alias;
pub(crate) mod group_keys;
pub(crate) mod kernels;
pub(crate) mod merged_columns;
pub(crate) mod nested_domains;
pub(crate) mod numeric;
pub(crate) mod operator_lists;
pub(crate) mod outer_references;
pub(crate) mod partition_keys;
pub(crate) mod recursive_writes;
pub(crate) mod renames;
pub(crate) mod rows;
pub(crate) mod rules;
pub(crate) mod set_values;
pub(crate) mod source;
pub(crate) mod standard_domains;
pub(crate) mod stored_locations;
pub(crate) mod temporary_routines;
#[cfg(test)]
mod tests;
pub(crate) mod text_casts;
pub(crate) mod text_search;
pub mod version;
pub(crate) mod views;
pub(crate) mod wait_policy;
pub(crate) mod xml_table;
