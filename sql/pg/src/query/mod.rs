//! The representation of analysed statements, in which all names and types are resolved.

pub(crate) mod instance;
pub(crate) mod json_mutability;
pub mod statement;
pub mod system;
