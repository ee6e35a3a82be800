//! The analyser's inputs: the session's settings, and the relations, types and functions that names can resolve to.

pub mod aliases;
pub mod analyzer_catalog;
pub mod authority;
pub(crate) mod bivariate;
pub(crate) mod collations;
pub mod datetime;
pub(crate) mod domain_checks;
pub mod languages;
pub mod session_snapshot;
pub(crate) mod session_types;
pub(crate) mod thread_types;
pub mod types;
pub(crate) mod views;
