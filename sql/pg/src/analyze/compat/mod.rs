//! Workarounds for differences between the rupg library and PostgreSQL 15. Those in this module need a session; those
//! that do not are in [`crate::compat`].

pub(crate) mod column_privileges;
pub(crate) mod dynamic_prepared;
pub(crate) mod early_folding;
pub(crate) mod empty_loops;
pub(crate) mod explain_rows;
pub(crate) mod plpgsql;
pub(crate) mod plpgsql_query;
pub(crate) mod row_assignment;
pub(crate) mod utility_parameters;
