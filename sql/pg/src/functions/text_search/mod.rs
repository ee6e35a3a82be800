//! Text search (manual, chapter 12), with PostgreSQL's answers.
//!
//! ```text
//!   text ── parser ──► tokens ── configuration ──► lexemes ──┬── vector ──► tsvector ──┐
//!                         │                                  └── query ───► tsquery ───┼── matching, rank
//!                         └──────────────────── headline ◄─────────────────────────────┘
//! ```
//!
//! The types, the syntax of queries and the dictionaries are rupg's. The rest is ours, because its work is the product
//! of a document and a query, or worse: each loop here checks for interrupts and memory.
//!
//! A `tsquery` is a list of items in prefix order, with an operator's right operand before its left one. Whatever builds
//! one bounds its depth to 1,000 levels, so the passes here recurse on it freely.

pub(crate) mod configuration;
pub(crate) mod headline;
mod json;
pub(crate) mod matching;
pub(crate) mod parser;
pub(crate) mod query;
pub(crate) mod rank;
pub(crate) mod rewrite;
pub(crate) mod vector;

use rupg_common::{Error, Result};
use rupg_types::{Lexeme, QueryItem, Value};

use crate::interrupt;

fn unexpected_arguments() -> Error {
    Error::internal("a text search function has unexpected arguments")
}

fn text_at(arguments: &[Value], at: usize) -> Result<&str> {
    arguments.get(at).and_then(Value::as_str).ok_or_else(unexpected_arguments)
}

fn vector_at(arguments: &[Value], at: usize) -> Result<&[Lexeme]> {
    if let Some(Value::TsVector(lexemes)) = arguments.get(at) { Ok(lexemes) } else { Err(unexpected_arguments()) }
}

fn query_at(arguments: &[Value], at: usize) -> Result<&[QueryItem]> {
    if let Some(Value::TsQuery(items)) = arguments.get(at) { Ok(items) } else { Err(unexpected_arguments()) }
}

/// Appends an item, if the statement has room for the list to grow.
fn push<T>(list: &mut Vec<T>, item: T) -> Result<()> {
    if list.len() == list.capacity() {
        interrupt::allocate(2 * size_of_val(&list[..]))?;
    }
    list.push(item);
    interrupt::step(1)
}
