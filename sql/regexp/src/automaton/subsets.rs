//! The states of the DFA as sets of the NFA's nodes, and the step from one to the next.
//!
//! Whether an edge with a constraint can be passed depends on the next character. So a state holds the nodes just after
//! the last character, and follows the other edges only when it reads the next. It reports a match one step late.

use super::{
    Machine, MachineId, Program, Starts,
    alphabet::{Sample, Symbol},
    nfa::{Label, NodeId},
};
use crate::{
    Result,
    budget::Budget,
    syntax::{Preference, Side},
};

/// The positions in the words of a [`Subset`].
const MACHINE: usize = 0;
const FLAGS: usize = 1;
const CONTEXT: usize = 2;
const ANSWER_COUNT: usize = 3;
const HEADER_LEN: usize = 4;

/// The machine has yet to be shown the character before its first position.
const IS_UNSTARTED: u32 = 1;
/// The machine accepted just before the last symbol.
const HAS_ACCEPTED: u32 = 2;
/// A match may start after the next character.
const MAY_RESTART: u32 = 4;

/// Ends the nodes of the matches that started together, where their order matters.
const SEPARATOR: NodeId = NodeId::MAX;

/// The description of a state: a header, the answers that lookarounds have given at this position, and the nodes. An
/// answer is twice the index of its lookaround, plus 1 for yes.
#[derive(Clone, Copy)]
pub(super) struct Subset<'a>(pub &'a [u32]);

impl<'a> Subset<'a> {
    pub fn unstarted(machine: MachineId) -> [u32; HEADER_LEN] {
        [machine, IS_UNSTARTED, 0, 0]
    }

    pub fn has_accepted(self) -> bool {
        self.0[FLAGS] & HAS_ACCEPTED != 0
    }

    /// Returns true if the machine can never accept again.
    pub fn is_dead(self) -> bool {
        self.nodes().is_empty() && self.0[FLAGS] & IS_UNSTARTED == 0
    }

    fn machine(self, program: &Program) -> Machine {
        program.machines[self.0[MACHINE] as usize]
    }

    fn answers(self) -> &'a [u32] {
        &self.0[HEADER_LEN..][..self.0[ANSWER_COUNT] as usize]
    }

    fn answer(self, lookaround: u32) -> Option<bool> {
        let answers = self.answers();
        let answer = answers.get(answers.partition_point(|answer| answer / 2 < lookaround))?;
        (answer / 2 == lookaround).then_some(answer % 2 == 1)
    }

    fn nodes(self) -> &'a [NodeId] {
        &self.0[HEADER_LEN + self.answers().len()..]
    }

    /// Writes the state that also knows the answer of a lookaround.
    pub fn write_answered(self, lookaround: u32, is_yes: bool, words: &mut Vec<u32>) {
        words.extend_from_slice(self.0);
        words[FLAGS] &= !HAS_ACCEPTED;
        words[ANSWER_COUNT] += 1;
        let at = self.answers().partition_point(|answer| answer / 2 < lookaround);
        words.insert(HEADER_LEN + at, 2 * lookaround + u32::from(is_yes));
    }
}

/// The memory for walks along the edges that read nothing.
pub(super) struct Walker {
    /// For each node, the last walk that has visited it, and the last that has reached it by reading.
    stamps: Vec<[u64; 2]>,
    walk: u64,
    pending: Vec<NodeId>,
}

impl Walker {
    pub fn new(program: &Program, budget: &mut Budget) -> Result<Self> {
        Ok(Walker { stamps: budget.filled([0; 2], program.forward_edges.node_count())?, walk: 0, pending: Vec::new() })
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&self.stamps[..]) + self.pending.capacity() * size_of::<NodeId>()
    }

    /// Writes the state after a character or the edge of the text. Returns the number of edges that it has looked at.
    pub fn write_successor(
        &mut self,
        program: &Program,
        subset: Subset<'_>,
        (symbol, sample): (Symbol, Sample),
        words: &mut Vec<u32>,
    ) -> usize {
        let machine = subset.machine(program);
        let other_side = 1 - machine.direction as usize;
        let flags = subset.0[FLAGS];
        words.extend([subset.0[MACHINE], flags & MAY_RESTART, sample.context & program.asked_context[other_side], 0]);
        if flags & IS_UNSTARTED != 0 {
            words[FLAGS] = if machine.starts == Starts::Anchored { 0 } else { MAY_RESTART };
            words.push(machine.from);
            return 1;
        }

        self.walk += 1;
        let mut work = 0;
        for nodes in subset.nodes().split(|node| *node == SEPARATOR) {
            let start = words.len();
            let accepts = self.read(program, subset, nodes, sample, words, &mut work);
            if symbol == Symbol::EDGE || (accepts && machine.starts == Starts::Leftmost(Preference::Shortest)) {
                words.truncate(start);
            }
            words[start..].sort_unstable();

            let is_ordered = matches!(machine.starts, Starts::Leftmost(_));
            if is_ordered && words.len() > start {
                words.push(SEPARATOR);
            }
            if accepts {
                words[FLAGS] |= HAS_ACCEPTED;
            }
            if accepts && is_ordered {
                words[FLAGS] &= !MAY_RESTART;
                break;
            }
        }

        if words[FLAGS] & MAY_RESTART != 0 && symbol != Symbol::EDGE {
            words.push(machine.from);
        }
        work
    }

    /// Appends the nodes that `nodes` reach by reading `sample`, unless this walk has reached them already. Returns
    /// true if they reach the goal before they read.
    fn read(
        &mut self,
        program: &Program,
        subset: Subset<'_>,
        nodes: &[NodeId],
        sample: Sample,
        reached: &mut Vec<NodeId>,
        work: &mut usize,
    ) -> bool {
        let machine = subset.machine(program);
        let mut accepts = false;
        self.pending.extend_from_slice(nodes);
        while let Some(node) = self.next_unvisited() {
            accepts |= node == machine.goal;
            let edges = edges_of(program, machine, node);
            *work += 1 + edges.len();

            for (label, to) in edges {
                let passes = match *label {
                    Label::Free => true,
                    Label::Lookaround { index, is_positive } => subset.answer(index) == Some(is_positive),
                    Label::Neighbour { side, bits, is_positive } => {
                        let context = if side == machine.direction { sample.context } else { subset.0[CONTEXT] };
                        (context & bits != 0) == is_positive
                    }
                    Label::Set(set) => {
                        if program.sets[set as usize].contains(sample.code, sample.classes)
                            && std::mem::replace(&mut self.stamps[*to as usize][1], self.walk) != self.walk
                        {
                            reached.push(*to);
                        }
                        false
                    }
                };
                if passes {
                    self.pending.push(*to);
                }
            }
        }
        accepts
    }

    /// Returns a lookaround whose answer the state may need before it reads. Adds the edges that it looks at to `work`.
    pub fn open_question(&mut self, program: &Program, subset: Subset<'_>, work: &mut usize) -> Option<u32> {
        if program.lookarounds.is_empty() {
            return None;
        }

        self.walk += 1;
        self.pending.extend(subset.nodes().iter().filter(|node| **node != SEPARATOR));
        while let Some(node) = self.next_unvisited() {
            for (label, to) in edges_of(program, subset.machine(program), node) {
                *work += 1;
                match *label {
                    Label::Set(_) => {}
                    Label::Lookaround { index, .. } if subset.answer(index).is_none() => {
                        self.pending.clear();
                        return Some(index);
                    }
                    Label::Lookaround { index, is_positive } if subset.answer(index) != Some(is_positive) => {}
                    _ => self.pending.push(*to),
                }
            }
        }
        None
    }

    #[inline]
    fn next_unvisited(&mut self) -> Option<NodeId> {
        loop {
            let node = self.pending.pop()?;
            if std::mem::replace(&mut self.stamps[node as usize][0], self.walk) != self.walk {
                return Some(node);
            }
        }
    }
}

/// Returns the edges that a machine can take from a node. Those of its goal belong to other sections.
#[inline]
fn edges_of(program: &Program, machine: Machine, node: NodeId) -> &[(Label, NodeId)] {
    match machine.direction {
        _ if node == machine.goal => &[],
        Side::Ahead => program.forward_edges.edges_of(node),
        Side::Behind => program.backward_edges.edges_of(node),
    }
}
