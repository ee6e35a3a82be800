//! Reads a pattern of any flavor into a tree (manual, 9.7.3.1 to 9.7.3.4 and 9.7.3.7).
//!
//! The parser looks one token ahead. That decides which of two errors in a pattern is reported, so it is a part of
//! giving PostgreSQL's answers.

mod bracket;
mod escape;
mod lexer;
mod names;
mod parser;
pub(crate) mod questions;

pub(crate) use parser::parse;

use crate::{Options, char_set::CharSet};

/// A parsed pattern.
pub(crate) struct Tree {
    pub root: Node,
    pub sets: Vec<CharSet>,
    pub group_count: usize,
    /// True also for a reference that is repeated zero times.
    pub has_references: bool,
    /// With the pattern's own options applied.
    pub options: Options,
}

/// An index into [`Tree::sets`].
pub(crate) type SetId = u32;

pub(crate) enum Node {
    Set(SetId),
    Constraint(Constraint),
    Lookaround {
        side: Side,
        is_positive: bool,
        body: Box<Node>,
    },
    Sequence(Vec<Node>),
    Alternatives(Vec<Node>),
    /// A capturing group. The first has the number 1.
    Group {
        number: usize,
        body: Box<Node>,
    },
    Reference(usize),
    Repetition(Box<Node>, Quantifier),
}

/// A side of a position in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Behind,
    Ahead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Constraint {
    /// There is no character on that side.
    TextEdge(Side),
    /// There is a newline or no character on that side.
    LineEdge(Side),
    WordStart,
    WordEnd,
    WordBoundary,
    NoWordBoundary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quantifier {
    pub min: u8,
    pub max: Option<u8>,
    /// `None` for `{m}`, which leaves the preference to its operand.
    pub preference: Option<Preference>,
}

/// Which of several possible matches is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preference {
    Longest,
    Shortest,
}

impl Quantifier {
    pub const ONCE: Quantifier = Quantifier { min: 1, max: Some(1), preference: None };

    pub fn allows(self, count: usize) -> bool {
        count >= self.min.into() && self.max.is_none_or(|max| count <= max.into())
    }
}
