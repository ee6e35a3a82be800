//! Workarounds for the differences between PostgreSQL 15 and rupg, the library that parses and analyses SQL for
//! FlareDB. Each file has one workaround.
//!
//! rupg parses views, rules and function bodies internally. So a workaround that must act before analysis edits the SQL
//! text, through [`source`]. The other workarounds change the analysed tree, or the values of a call.

pub(crate) mod anonymous_rows;
pub(crate) mod any_array;
pub(crate) mod call_types;
pub(crate) mod collated_literals;
pub(crate) mod column_definitions;
pub(crate) mod computed_fields;
pub(crate) mod conflict_defaults;
pub(crate) mod excluded_row;
pub(crate) mod function_alias;
pub(crate) mod group_keys;
pub(crate) mod kernels;
pub(crate) mod late_arbiters;
pub(crate) mod lenient_definitions;
pub(crate) mod lsn_output;
pub(crate) mod merge_target;
pub(crate) mod merged_columns;
pub(crate) mod nested_domains;
pub(crate) mod older_wording;
pub(crate) mod operator_lists;
pub(crate) mod outer_references;
pub(crate) mod partition_keys;
pub mod pg15;
pub(crate) mod recursive_writes;
pub(crate) mod renames;
pub(crate) mod row_domains;
pub(crate) mod row_expansion;
pub(crate) mod rule_notify;
pub(crate) mod rule_returning;
pub(crate) mod rule_rows;
pub(crate) mod set_values;
pub(crate) mod source;
pub(crate) mod standard_domains;
pub(crate) mod stored_in_lists;
pub(crate) mod stored_locations;
pub(crate) mod temporary_routines;
#[cfg(test)]
mod tests;
pub(crate) mod text_casts;
pub(crate) mod text_search;
pub(crate) mod view_columns;
pub(crate) mod view_defaults;
pub(crate) mod view_writes;
pub(crate) mod wait_policy;
pub(crate) mod xml_table;
