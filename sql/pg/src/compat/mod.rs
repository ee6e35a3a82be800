//! Corrections of the rupg library's kernels, where their results differ from those of PostgreSQL 18.

pub(crate) mod kernels;
pub(crate) mod numeric;
pub(crate) mod text_search;
pub mod version;
