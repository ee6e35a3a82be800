//! Corrections of rupg where it differs from PostgreSQL 15, one file each.
//!
//! rupg parses views, rules and function bodies by itself. So a correction that must precede analysis edits the text, through
//! [`source`]. The other corrections change the analysed tree, or the values of a call.

pub(crate) mod c_collation;
pub(crate) mod call_types;
pub(crate) mod column_definitions;
pub(crate) mod column_privileges;
mod conflict_defaults;
pub(crate) mod domain_checks;
pub(crate) mod dynamic_prepared;
pub(crate) mod dynamic_script;
pub(crate) mod early_folding;
pub(crate) mod function_alias;
pub(crate) mod group_keys;
pub(crate) mod later_syntax;
pub(crate) mod merged_columns;
pub(crate) mod nested_domains;
pub(crate) mod number_syntax;
pub(crate) mod only;
pub(crate) mod regex_locale;
pub(crate) mod renames;
pub(crate) mod row_assignment;
pub(crate) mod row_domains;
mod row_expansion;
mod row_lists;
pub(crate) mod rule_rows;
pub(crate) mod source;
pub(crate) mod stored_locations;
#[cfg(test)]
mod tests;
mod text_casts;
pub(crate) mod text_search;
pub(crate) mod utility_parameters;
pub(crate) mod view_columns;
pub(crate) mod view_writes;
pub(crate) mod volatile_keys;
pub(crate) mod wait_policy;
