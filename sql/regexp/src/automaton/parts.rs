//! The parts among which a match is divided, and what each of them prefers (manual, 9.7.3.5).

use std::ops::Range;

use super::{MachineId, nfa::Section};
use crate::syntax::{Preference, Quantifier};

/// A piece of the pattern that takes one stretch of the match.
pub(crate) struct Part {
    pub traits: Traits,
    pub shape: Shape,
    pub(super) section: Section,
}

/// How a part divides its stretch.
pub(crate) enum Shape {
    /// It need not: it has no group and no back reference.
    Opaque,
    Group {
        number: usize,
        body: Box<Part>,
    },
    Reference {
        number: usize,
        quantifier: Quantifier,
    },
    /// Each piece in turn takes the stretch that it prefers, of those that leave a match for the rest.
    Chain(Vec<Link>),
    /// The first piece that matches takes all.
    Choice(Vec<Piece>),
    /// Each repetition takes the stretch that `body` prefers, and the last one sets the groups.
    Loop {
        body: Box<Piece>,
        quantifier: Quantifier,
    },
}

/// A part inside of another.
pub(crate) struct Piece {
    pub part: Part,
    /// Accepts at the ends of the part's matches.
    pub ends: MachineId,
}

/// A piece of a chain.
pub(crate) struct Link {
    pub piece: Piece,
    /// Runs backwards from the end of the chain, and accepts where the pieces after this one can start.
    pub rest_starts: MachineId,
}

/// What a part tells the parts around it.
#[derive(Clone, Default)]
pub(crate) struct Traits {
    /// That of its first quantifier or alternation that has one.
    pub(super) preference: Option<Preference>,
    /// Both preferences occur in it.
    pub(super) is_mixed: bool,
    /// The numbers of its groups.
    pub groups: Range<usize>,
    pub has_references: bool,
}

impl Traits {
    pub(super) fn preferring(preference: Option<Preference>) -> Self {
        Traits { preference, ..Traits::default() }
    }

    /// Returns the traits of this part followed by another.
    pub(super) fn then(&self, next: &Traits) -> Traits {
        let disagree = self.preference.zip(next.preference).is_some_and(|(first, second)| first != second);
        let first_group = if self.groups.is_empty() { next.groups.start } else { self.groups.start };
        Traits {
            preference: self.preference.or(next.preference),
            is_mixed: self.is_mixed || next.is_mixed || disagree,
            groups: first_group..self.groups.end.max(next.groups.end),
            has_references: self.has_references || next.has_references,
        }
    }

    pub fn preference(&self) -> Preference {
        self.preference.unwrap_or(Preference::Longest)
    }

    pub fn is_opaque(&self) -> bool {
        self.groups.is_empty() && !self.has_references
    }

    /// Returns true if neighbouring atoms with these traits form one part, which takes its stretch as a whole.
    pub(super) fn is_uniform(&self) -> bool {
        self.is_opaque() && !self.is_mixed
    }
}

impl Part {
    pub(super) fn opaque(section: Section, traits: Traits) -> Self {
        Part { traits, shape: Shape::Opaque, section }
    }
}
