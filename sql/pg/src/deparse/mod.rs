//! Analysed objects and expressions as text: definitions for dumps, and expressions for EXPLAIN.

pub mod definitions;
pub(crate) mod display;
pub mod domains;
pub(crate) mod only;
pub mod plan_text;
pub(crate) mod restate;
mod rule;
