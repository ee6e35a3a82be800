//! Analysed statements as data.

pub(crate) mod instance;
pub mod statement;
pub mod system;
