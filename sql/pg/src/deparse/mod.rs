//! Deparsing: turns analysed objects and expressions back into SQL text, for dumps and for EXPLAIN.

pub mod definitions;
pub(crate) mod display;
pub mod domains;
pub(crate) mod object;
pub(crate) mod only;
pub mod plan_text;
mod rule;
