//! The workarounds for rupg that need a session; see [`crate::compat`].

pub(crate) mod column_privileges;
pub(crate) mod dynamic_prepared;
pub(crate) mod early_folding;
pub(crate) mod empty_loops;
pub(crate) mod explain_rows;
pub(crate) mod plpgsql;
pub(crate) mod plpgsql_query;
pub(crate) mod row_assignment;
pub(crate) mod utility_parameters;
