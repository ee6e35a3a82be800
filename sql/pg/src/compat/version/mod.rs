//! The differences between releases of PostgreSQL. The rupg library follows 19, FlareDB follows 18, and a cluster whose
//! upgrade is not finalized follows 15.

pub(crate) mod differences;
pub(crate) mod pg15;
pub mod pg19;
