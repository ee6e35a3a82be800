//! The typed rows of the catalog. Owners and privileges are not among their fields; see [`super::authority`].

mod data_type;
mod function;
mod operator;
mod other;
mod relation;

pub use self::{data_type::*, function::*, operator::*, other::*, relation::*};
