//! Semantic analysis of statements and object definitions: name and type resolution, privileges, row security and
//! constant folding.

pub(crate) mod analysis;
mod arbiter_condition;
mod arbiters;
pub mod binding;
pub(crate) mod casts;
mod collations;
pub(crate) mod compat;
mod copy_from;
mod ctid_scans;
pub mod current_of;
pub mod dependencies;
mod domain_constraints;
pub mod fold;
pub(crate) mod generated_definitions;
pub mod objects;
pub mod operator_classes;
mod partition_keys;
pub(crate) mod privileges;
pub mod qualifiers;
mod renamed_labels;
mod row_filter;
pub(crate) mod row_security;
mod row_types;
mod row_versions;
mod rule_statements;
pub mod securables;
pub(crate) mod sql_body;
pub(crate) mod sql_body_rules;
pub mod system_rows;
pub(crate) mod tables;
mod text_search;
mod trial;
mod xmin_flow;
