//! The nodes of the typed tree, and their traversals. Other crates find them in [`crate::tree`].

mod expr;
mod from;
mod json;
mod query;
mod walk;
mod write;
mod xml;

pub use self::{expr::*, from::*, json::*, query::*, walk::*, write::*, xml::*};
