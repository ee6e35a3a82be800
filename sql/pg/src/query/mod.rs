//! The representation of analysed statements, in which all names and types are resolved.

pub(crate) mod instance;
pub mod statement;
pub mod system;
