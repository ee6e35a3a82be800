//! Corrections of the rupg library's kernels, where their results differ from those of PostgreSQL 18.

pub(crate) mod kernels;
pub(crate) mod numeric;
pub mod pg19;
pub(crate) mod text_search;
