//! Hides the behaviour that the rupg library takes from versions after PostgreSQL 15.

pub(crate) mod lenient_definitions;
pub(crate) mod lsn_output;
pub(crate) mod merge_target;
mod older_wording;
pub mod pg15;
