//! The graph of a nondeterministic automaton.

use std::ops::Range;

use super::ContextBits;
use crate::{
    Invalid, Result,
    budget::Budget,
    syntax::{Quantifier, SetId, Side},
};

/// The most edges of a graph, and the most nodes. Bounds multiply the size of their operand.
const MAX_SIZE: usize = 1 << 20;

pub(super) type NodeId = u32;

/// The condition for passing an edge.
#[derive(Clone, Copy)]
pub(super) enum Label {
    Free,
    /// Reads a character of the set. No other edge reads.
    Set(SetId),
    /// The context on that side has one of the bits, or for `is_positive == false` none.
    Neighbour {
        side: Side,
        bits: ContextBits,
        is_positive: bool,
    },
    Lookaround {
        index: u32,
        is_positive: bool,
    },
}

/// The part of the graph that matches a piece of the pattern. None of its own edges leads to `entry` or from `exit`, so
/// a walk from one of them that stops at the other stays inside.
#[derive(Clone, Copy)]
pub(super) struct Section {
    pub entry: NodeId,
    pub exit: NodeId,
}

/// A section that can be copied, because its nodes and its edges are consecutive. `section.entry` is its first node.
#[derive(Clone)]
pub(super) struct Template {
    pub section: Section,
    node_count: u32,
    edges: Range<usize>,
}

/// The start of a [`Template`] that is being built.
pub(super) struct Mark {
    pub entry: NodeId,
    first_edge: usize,
}

#[derive(Clone, Copy)]
struct Edge {
    from: NodeId,
    to: NodeId,
    label: Label,
}

/// A graph that is being built.
pub(super) struct Graph<'a> {
    edges: Vec<Edge>,
    node_count: u32,
    pub budget: &'a mut Budget,
}

impl<'a> Graph<'a> {
    pub fn new(budget: &'a mut Budget) -> Self {
        Graph { edges: Vec::new(), node_count: 0, budget }
    }

    pub fn node(&mut self) -> NodeId {
        self.node_count += 1;
        self.node_count - 1
    }

    pub fn connect(&mut self, from: NodeId, label: Label, to: NodeId) -> Result<()> {
        if self.edges.len() >= MAX_SIZE || self.node_count as usize >= MAX_SIZE {
            return Err(Invalid::TooComplex.into());
        }
        self.budget.push(&mut self.edges, Edge { from, to, label })
    }

    /// Adds an edge to a new node, and returns that.
    pub fn extend(&mut self, from: NodeId, label: Label) -> Result<NodeId> {
        let to = self.node();
        self.connect(from, label, to)?;
        Ok(to)
    }

    pub fn mark(&mut self) -> Mark {
        Mark { entry: self.node(), first_edge: self.edges.len() }
    }

    /// Returns what has been built since `mark`.
    pub fn template(&self, mark: Mark, exit: NodeId) -> Template {
        Template {
            section: Section { entry: mark.entry, exit },
            node_count: self.node_count - mark.entry,
            edges: mark.first_edge..self.edges.len(),
        }
    }

    /// Adds a copy of a template, with each label mapped by `relabel`.
    pub fn copy(&mut self, template: &Template, relabel: fn(Label) -> Label) -> Result<Template> {
        let mark = self.mark();
        let shift = mark.entry - template.section.entry;
        self.node_count += template.node_count - 1;
        for at in template.edges.clone() {
            let edge = self.edges[at];
            self.connect(edge.from + shift, relabel(edge.label), edge.to + shift)?;
        }
        Ok(self.template(mark, template.section.exit + shift))
    }

    /// Adds the repetitions of `body` behind `entry`, and returns their exit. The first repetition is `body` itself.
    pub fn repeat(&mut self, entry: NodeId, body: &Template, quantifier: Quantifier) -> Result<NodeId> {
        let exit = self.node();
        let mut last = Section { entry, exit: entry };
        for done in 0..quantifier.max.unwrap_or(quantifier.min.max(1)) {
            if done >= quantifier.min {
                self.connect(last.exit, Label::Free, exit)?;
            }
            let next = if done == 0 { body.section } else { self.copy(body, |label| label)?.section };
            self.connect(last.exit, Label::Free, next.entry)?;
            last = next;
        }

        if quantifier.max.is_none() {
            self.connect(last.exit, Label::Free, last.entry)?;
        }
        self.connect(last.exit, Label::Free, exit)?;
        Ok(exit)
    }

    /// Returns the edges by the node from which a walk in `direction` takes them.
    pub fn adjacency(&mut self, direction: Side) -> Result<Adjacency> {
        let ends = |edge: &Edge| if direction == Side::Ahead { (edge.from, edge.to) } else { (edge.to, edge.from) };

        // Each offset starts at the end of its node's edges, and moves to their start as they are placed.
        let mut offsets = self.budget.filled(0_u32, self.node_count as usize + 1)?;
        for edge in &self.edges {
            offsets[ends(edge).0 as usize] += 1;
        }
        for node in 1..offsets.len() {
            offsets[node] += offsets[node - 1];
        }

        let mut edges = self.budget.filled((Label::Free, 0), self.edges.len())?;
        for edge in &self.edges {
            let (from, to) = ends(edge);
            offsets[from as usize] -= 1;
            edges[offsets[from as usize] as usize] = (edge.label, to);
        }
        Ok(Adjacency { offsets, edges })
    }
}

/// The edges of a finished graph, for walks in one direction.
pub(super) struct Adjacency {
    offsets: Vec<u32>,
    edges: Vec<(Label, NodeId)>,
}

impl Adjacency {
    pub fn edges_of(&self, node: NodeId) -> &[(Label, NodeId)] {
        &self.edges[self.offsets[node as usize] as usize..self.offsets[node as usize + 1] as usize]
    }

    pub fn node_count(&self) -> usize {
        self.offsets.len() - 1
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&self.offsets[..]) + size_of_val(&self.edges[..])
    }
}
