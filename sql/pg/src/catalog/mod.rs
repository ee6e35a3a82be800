//! The analyser's inputs: the session's settings, and the relations, types and functions that names can resolve to.

pub mod aliases;
pub mod authority;
pub mod datetime;
pub(crate) mod domain_checks;
pub mod facts;
pub mod languages;
pub mod names;
pub(crate) mod regression;
pub mod relations;
pub(crate) mod session_types;
pub(crate) mod thread_types;
pub mod types;
pub(crate) mod views;
