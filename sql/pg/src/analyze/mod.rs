//! Semantic analysis of statements and object definitions: name and type resolution, privileges, row security and
//! constant folding.

pub(crate) mod analysis;
mod arbiter_condition;
mod arbiters;
pub mod binding;
pub(crate) mod casts;
pub(crate) mod compat;
mod copy_from;
mod ctid_scans;
pub mod current_of;
pub mod fold;
pub mod objects;
pub(crate) mod privileges;
mod renamed_labels;
pub(crate) mod returning;
mod row_filter;
pub(crate) mod row_security;
mod row_types;
mod row_versions;
pub(crate) mod sql_body;
pub(crate) mod sql_body_rules;
pub mod system_rows;
pub(crate) mod tables;
mod xmin_flow;
