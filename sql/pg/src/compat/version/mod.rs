//! The differences between releases of PostgreSQL. The rupg library follows 19, FlareDB follows 18, and a cluster whose
//! upgrade is not finalized follows 15.

pub mod errors;
pub(crate) mod lenient_definitions;
pub(crate) mod lsn_output;
pub(crate) mod pg15;
pub mod pg19;
