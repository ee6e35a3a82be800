//! The workarounds for differences between the rupg library and PostgreSQL 15 that need a session. The others are in
//! [`crate::compat`].

pub(crate) mod column_privileges;
pub(crate) mod dynamic_prepared;
pub(crate) mod early_folding;
pub(crate) mod empty_loops;
pub(crate) mod explain_rows;
pub(crate) mod plpgsql;
pub(crate) mod plpgsql_query;
pub(crate) mod row_assignment;
pub(crate) mod utility_parameters;
