//! Deparsing: turns analysed objects and expressions back into SQL text, for dumps and for EXPLAIN.

mod constants;
pub mod definitions;
pub(crate) mod display;
pub mod domains;
mod function;
mod markers;
pub(crate) mod object;
pub(crate) mod only;
pub mod plan_text;
mod pretty;
mod query;
mod rule;
mod statement;
mod write;
