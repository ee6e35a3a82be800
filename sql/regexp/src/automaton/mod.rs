//! A compiled pattern, and the automata that run it.
//!
//! The NFA is one graph. Each piece of the pattern is a [`Section`](nfa::Section) of it, which can be walked alone and
//! in either direction. A [`Machine`] names such a walk, and the [`Dfa`] builds the states of all machines as a text
//! needs them.

mod alphabet;
mod compile;
mod dfa;
mod nfa;
mod parts;
mod subsets;

pub(crate) use alphabet::Symbol;
pub(crate) use compile::compile;
pub(crate) use dfa::Dfa;
pub(crate) use parts::{Link, Part, Piece, Shape};

use self::nfa::{Adjacency, NodeId};
use crate::{
    Options,
    char_set::CharSet,
    syntax::{Preference, SetId, Side},
};

/// A compiled pattern.
pub(crate) struct Program {
    pub options: Options,
    pub group_count: usize,
    pub has_references: bool,
    pub root: Part,
    pub whole: WholeMachines,
    /// For each lookahead or lookbehind, the machine that accepts at the positions where its body matches. Each needs
    /// only those before it.
    pub lookarounds: Vec<MachineId>,
    machines: Vec<Machine>,
    forward_edges: Adjacency,
    backward_edges: Adjacency,
    sets: Vec<CharSet>,
    /// The sets that constraints ask the neighbours of a position about. See [`ContextBits`].
    context_sets: Vec<SetId>,
    /// The bits of [`ContextBits`] that some constraint asks about, for each [`Side`].
    asked_context: [ContextBits; 2],
    /// The memory that the program takes.
    pub bytes: usize,
}

/// The machines of the whole pattern. They take a back reference for a copy of its group.
pub(crate) struct WholeMachines {
    /// Accepts at the end of every match.
    pub any_end: MachineId,
    /// Runs backwards, and accepts at the start of every match.
    pub any_start: MachineId,
    /// Accepts for the last time at the end of the match that PostgreSQL takes.
    pub preferred_end: MachineId,
    /// Accepts at the ends of the matches that start where it does.
    pub ends: MachineId,
    /// Runs backwards, and accepts at the starts of the matches that end where it starts.
    pub starts: MachineId,
}

pub(crate) type MachineId = u32;

/// What constraints know of a neighbouring character. Bit `n + 1` says that it is in the `n`th context set.
type ContextBits = u32;
/// The bit of [`ContextBits`] that says that there is no character.
const NO_CHARACTER: ContextBits = 1;

/// A walk through a section of the NFA.
#[derive(Clone, Copy)]
struct Machine {
    from: NodeId,
    goal: NodeId,
    /// The side on which it reads the next character.
    direction: Side,
    starts: Starts,
}

/// Where a machine lets a match start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Starts {
    /// Only at its first position.
    Anchored,
    /// At every position.
    Anywhere,
    /// At every position, but a match ends all that started later. With `Shortest`, it also ends its own continuations.
    Leftmost(Preference),
}

impl Program {
    pub fn direction(&self, machine: MachineId) -> Side {
        self.machines[machine as usize].direction
    }
}
