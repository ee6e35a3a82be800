//! Workarounds for differences between the rupg library and PostgreSQL 18. Those in this module need a session; those
//! that do not are in [`crate::compat`].

pub(crate) mod column_privileges;
pub(crate) mod merge_barrier;
pub(crate) mod utility_parameters;
