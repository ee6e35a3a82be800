//! The system tables about tables, indexes, views and sequences, and their parts.

pub(crate) mod internal_objects;
pub mod internal_triggers;
mod opclasses;
pub(crate) mod pg_attrdef;
pub(crate) mod pg_attribute;
pub(crate) mod pg_class;
pub(crate) mod pg_constraint;
pub(crate) mod pg_index;
pub(crate) mod pg_inherits;
pub(crate) mod pg_partitioned_table;
pub(crate) mod pg_rewrite;
pub(crate) mod pg_sequence;
pub(crate) mod pg_statistic_ext;
pub(crate) mod pg_trigger;
pub mod system_indexes;
