//! Turns the tree of a pattern into its NFA and its parts.

use super::{
    ContextBits, Machine, MachineId, NO_CHARACTER, Program, Starts, WholeMachines,
    nfa::{Graph, Label, NodeId, Section, Template},
    parts::{Link, Part, Piece, Shape, Traits},
};
use crate::{
    Invalid, Result,
    budget::Budget,
    char_set::CharSet,
    locale::Class,
    syntax::{Constraint, Node, Preference, Quantifier, SetId, Side, Tree},
};

/// The most parts in a row. Dividing a match among them may read it once for each. PostgreSQL's stack holds fewer.
const MAX_CHAIN: usize = 20_000;
/// The first context sets. The others are those of lookarounds.
const NEWLINE: ContextBits = 1 << 1;
const WORD: ContextBits = 1 << 2;

struct Compiler<'a> {
    graph: Graph<'a>,
    machines: Vec<Machine>,
    lookarounds: Vec<MachineId>,
    context_sets: Vec<SetId>,
    asked_context: [ContextBits; 2],
    /// The groups that have been built, by their numbers.
    group_templates: Vec<Option<Template>>,
}

pub(crate) fn compile(tree: Tree, budget: &mut Budget) -> Result<Program> {
    let Tree { root, mut sets, group_count, has_references, options } = tree;
    let context_sets = vec![sets.len() as SetId, sets.len() as SetId + 1];
    budget.reserve(&mut sets, 2)?;
    sets.extend([CharSet::of_codes(&['\n'.into()]), CharSet { classes: Class::Word.bit(), ..CharSet::default() }]);

    let mut compiler = Compiler {
        group_templates: budget.filled(None, group_count + 1)?,
        graph: Graph::new(budget),
        machines: Vec::new(),
        lookarounds: Vec::new(),
        context_sets,
        asked_context: [0; 2],
    };
    let entry = compiler.graph.node();
    let root_part = compiler.build(&root, entry)?;
    let whole = compiler.whole_machines(&root_part, is_anchored(&root))?;

    let Compiler { mut graph, machines, lookarounds, context_sets, asked_context, .. } = compiler;
    let forward_edges = graph.adjacency(Side::Ahead)?;
    let backward_edges = graph.adjacency(Side::Behind)?;
    let bytes = 2 * forward_edges.bytes()
        + sets.iter().map(CharSet::bytes).sum::<usize>()
        + (sets.capacity() - sets.len()) * size_of::<CharSet>()
        + machines.capacity() * size_of::<Machine>()
        + (machines.len() + group_count) * size_of::<Link>();
    Ok(Program {
        options,
        group_count,
        has_references,
        root: root_part,
        whole,
        lookarounds,
        machines,
        forward_edges,
        backward_edges,
        sets,
        context_sets,
        asked_context,
        bytes,
    })
}

/// Returns true if the node certainly matches only at the start of the text.
fn is_anchored(node: &Node) -> bool {
    match node {
        Node::Constraint(constraint) => *constraint == Constraint::TextEdge(Side::Behind),
        Node::Sequence(items) => items.first().is_some_and(is_anchored),
        Node::Alternatives(branches) => branches.iter().all(is_anchored),
        Node::Group { body, .. } => is_anchored(body),
        _ => false,
    }
}

/// The functions for the kinds of nodes are not inlined, to keep the frames of the recursion small.
impl Compiler<'_> {
    /// Adds the section of a node behind `entry`.
    fn build(&mut self, node: &Node, entry: NodeId) -> Result<Part> {
        let exit = match node {
            Node::Sequence(items) => return self.sequence(items, entry),
            Node::Alternatives(branches) => return self.alternatives(branches, entry),
            Node::Group { number, body } => return self.group(*number, body, entry),
            Node::Reference(number) => return self.reference(*number, Quantifier::ONCE, entry),
            Node::Repetition(body, quantifier) => return self.repetition(body, *quantifier, entry),
            Node::Set(set) => self.graph.extend(entry, Label::Set(*set)),
            Node::Constraint(constraint) => self.constraint(*constraint, entry),
            Node::Lookaround { side, is_positive, body } => self.lookaround(*side, *is_positive, body, entry),
        };
        Ok(Part::opaque(Section { entry, exit: exit? }, Traits::default()))
    }

    /// Adds the section of a node, without any edge to or from it.
    fn build_detached(&mut self, node: &Node) -> Result<(Part, Template)> {
        let mark = self.graph.mark();
        let part = self.build(node, mark.entry)?;
        let template = self.graph.template(mark, part.section.exit);
        Ok((part, template))
    }

    #[inline(never)]
    fn sequence(&mut self, items: &[Node], entry: NodeId) -> Result<Part> {
        let mut parts = Vec::<Part>::new();
        let mut traits = Traits::default();
        let mut exit = entry;
        let mut can_extend_last = false;
        for (at, item) in items.iter().enumerate() {
            let part = self.build(item, exit)?;
            exit = part.section.exit;

            // The preference of `{1,1}` counts for the sequence, also where its operand has none. PostgreSQL forgets it
            // at the end of a sequence.
            let mut outward = part.traits.clone();
            if let Node::Repetition(_, Quantifier { max: Some(1..), preference, .. }) = item
                && (at + 1 < items.len() || part.traits.is_uniform())
            {
                outward = Traits::preferring(*preference).then(&outward);
            }
            traits = traits.then(&outward);

            let last = parts.last_mut().filter(|last| can_extend_last && last.traits.then(&outward).is_uniform());
            if let Some(last) = last {
                last.traits = last.traits.then(&outward);
                last.section.exit = exit;
            } else {
                // An atom that disagrees with those before it stays alone.
                can_extend_last = outward.is_uniform() && !can_extend_last;
                let traits = if can_extend_last { outward } else { part.traits };
                self.graph.budget.push(&mut parts, Part { traits, ..part })?;
            }
        }
        self.chain(parts, Section { entry, exit }, traits)
    }

    #[inline(never)]
    fn chain(&mut self, mut parts: Vec<Part>, section: Section, traits: Traits) -> Result<Part> {
        if parts.len() > MAX_CHAIN {
            return Err(Invalid::TooComplex.into());
        }
        if traits.is_opaque() {
            return Ok(Part::opaque(section, traits));
        }
        if parts.len() == 1 {
            return Ok(Part { traits, ..parts.swap_remove(0) });
        }

        let mut links = Vec::new();
        self.graph.budget.reserve(&mut links, parts.len())?;
        for part in parts {
            let rest = Section { entry: part.section.exit, ..section };
            let rest_starts = self.machine(rest, Side::Behind, Starts::Anchored)?;
            links.push(Link { piece: self.piece(part)?, rest_starts });
        }
        Ok(Part { traits, shape: Shape::Chain(links), section })
    }

    #[inline(never)]
    fn alternatives(&mut self, branches: &[Node], entry: NodeId) -> Result<Part> {
        let section = Section { entry, exit: self.graph.node() };
        let mut traits = Traits::preferring(Some(Preference::Longest));
        let mut parts = Vec::new();
        for branch in branches {
            let branch_entry = self.graph.extend(entry, Label::Free)?;
            let part = self.build(branch, branch_entry)?;
            self.graph.connect(part.section.exit, Label::Free, section.exit)?;
            traits = traits.then(&part.traits);
            self.graph.budget.push(&mut parts, part)?;
        }
        if traits.is_opaque() {
            return Ok(Part::opaque(section, traits));
        }

        self.graph.budget.allocate(parts.len() * size_of::<Piece>())?;
        let pieces = parts.into_iter().map(|part| self.piece(part)).collect::<Result<_>>()?;
        Ok(Part { traits, shape: Shape::Choice(pieces), section })
    }

    #[inline(never)]
    fn group(&mut self, number: usize, body: &Node, entry: NodeId) -> Result<Part> {
        let (body, template) = self.build_detached(body)?;
        self.graph.connect(entry, Label::Free, body.section.entry)?;
        self.group_templates[number] = Some(template);

        let traits = Traits { groups: number..number + 1, ..Traits::default() }.then(&body.traits);
        let section = Section { entry, ..body.section };
        Ok(Part { traits, shape: Shape::Group { number, body: Box::new(body) }, section })
    }

    /// For the automata, a reference is a copy of its group without the constraints. That matches more, never less.
    #[inline(never)]
    fn reference(&mut self, number: usize, quantifier: Quantifier, entry: NodeId) -> Result<Part> {
        let group = self.group_templates[number].as_ref().ok_or(Invalid::BackReference)?;
        let copy = self.graph.copy(group, |label| if matches!(label, Label::Set(_)) { label } else { Label::Free })?;
        let exit = self.graph.repeat(entry, &copy, quantifier)?;

        let traits = Traits { has_references: true, ..Traits::preferring(quantifier.preference) };
        Ok(Part { traits, shape: Shape::Reference { number, quantifier }, section: Section { entry, exit } })
    }

    #[inline(never)]
    fn repetition(&mut self, body: &Node, quantifier: Quantifier, entry: NodeId) -> Result<Part> {
        let is_absent = quantifier.max == Some(0);
        if !is_absent && let Node::Reference(number) = body {
            return self.reference(*number, quantifier, entry);
        }

        // Even an absent body is built, since a reference may need a copy of a group in it.
        let (body, template) = self.build_detached(body)?;
        if is_absent {
            return Ok(Part::opaque(Section { entry, exit: entry }, Traits::default()));
        }
        self.repeat_part(body, &template, quantifier, entry)
    }

    #[inline(never)]
    fn repeat_part(&mut self, body: Part, template: &Template, quantifier: Quantifier, entry: NodeId) -> Result<Part> {
        let traits = Traits::preferring(quantifier.preference).then(&body.traits);
        let changes_nothing = quantifier.preference.is_none() || body.traits.preference.is_none() || !traits.is_mixed;
        if quantifier.min == 1 && quantifier.max == Some(1) && changes_nothing {
            self.graph.connect(entry, Label::Free, body.section.entry)?;
            return Ok(Part { section: Section { entry, ..body.section }, ..body });
        }

        if quantifier.min > 0 && !traits.is_opaque() && !traits.has_references {
            // Only the last repetition captures. Those before it are one part, with the preference of the quantifier.
            let fewer = Quantifier { min: quantifier.min - 1, max: quantifier.max.map(|max| max - 1), ..quantifier };
            let copy = self.graph.copy(template, |label| label)?;
            let earlier = Section { entry, exit: self.graph.repeat(entry, &copy, fewer)? };
            self.graph.connect(earlier.exit, Label::Free, body.section.entry)?;

            let section = Section { entry, ..body.section };
            return self.chain(
                vec![Part::opaque(earlier, Traits::preferring(traits.preference)), body],
                section,
                traits,
            );
        }

        let section = Section { entry, exit: self.graph.repeat(entry, template, quantifier)? };
        if traits.is_opaque() {
            return Ok(Part::opaque(section, traits));
        }
        Ok(Part { traits, shape: Shape::Loop { body: Box::new(self.piece(body)?), quantifier }, section })
    }

    #[inline(never)]
    fn constraint(&mut self, constraint: Constraint, entry: NodeId) -> Result<NodeId> {
        // Each pair says whether a word character is behind the position, and whether one is ahead.
        let allowed_pairs: &[(bool, bool)] = match constraint {
            Constraint::TextEdge(side) => return self.neighbour(side, NO_CHARACTER, true, entry),
            Constraint::LineEdge(side) => return self.neighbour(side, NO_CHARACTER | NEWLINE, true, entry),
            Constraint::WordStart => &[(false, true)],
            Constraint::WordEnd => &[(true, false)],
            Constraint::WordBoundary => &[(false, true), (true, false)],
            Constraint::NoWordBoundary => &[(false, false), (true, true)],
        };

        let exit = self.graph.node();
        for (is_word_behind, is_word_ahead) in allowed_pairs {
            let between = self.neighbour(Side::Behind, WORD, *is_word_behind, entry)?;
            let after = self.neighbour(Side::Ahead, WORD, *is_word_ahead, between)?;
            self.graph.connect(after, Label::Free, exit)?;
        }
        Ok(exit)
    }

    fn neighbour(&mut self, side: Side, bits: ContextBits, is_positive: bool, entry: NodeId) -> Result<NodeId> {
        self.asked_context[side as usize] |= bits;
        self.graph.extend(entry, Label::Neighbour { side, bits, is_positive })
    }

    #[inline(never)]
    fn lookaround(&mut self, side: Side, is_positive: bool, body: &Node, entry: NodeId) -> Result<NodeId> {
        if let Node::Sequence(items) = body
            && let [Node::Set(set)] = items[..]
            && self.context_sets.len() + 1 < ContextBits::BITS as usize
        {
            self.context_sets.push(set);
            return self.neighbour(side, 1 << self.context_sets.len(), is_positive, entry);
        }

        // A walk towards the position, from anywhere on that side, accepts wherever the body matches.
        let section = self.build_detached(body)?.0.section;
        let direction = if side == Side::Ahead { Side::Behind } else { Side::Ahead };
        let machine = self.machine(section, direction, Starts::Anywhere)?;
        let index = self.lookarounds.len() as u32;
        self.graph.budget.push(&mut self.lookarounds, machine)?;
        self.graph.extend(entry, Label::Lookaround { index, is_positive })
    }

    fn piece(&mut self, part: Part) -> Result<Piece> {
        Ok(Piece { ends: self.machine(part.section, Side::Ahead, Starts::Anchored)?, part })
    }

    fn whole_machines(&mut self, root: &Part, is_anchored: bool) -> Result<WholeMachines> {
        let ends = self.machine(root.section, Side::Ahead, Starts::Anchored)?;
        let any_end = if is_anchored { ends } else { self.machine(root.section, Side::Ahead, Starts::Anywhere)? };
        let preferred_end = match root.traits.preference() {
            Preference::Longest if is_anchored => ends,
            preference => self.machine(root.section, Side::Ahead, Starts::Leftmost(preference))?,
        };
        let any_start = self.machine(root.section, Side::Behind, Starts::Anywhere)?;
        let starts = self.machine(root.section, Side::Behind, Starts::Anchored)?;
        Ok(WholeMachines { any_end, any_start, preferred_end, ends, starts })
    }

    fn machine(&mut self, section: Section, direction: Side, starts: Starts) -> Result<MachineId> {
        let Section { entry, exit } = section;
        let (from, goal) = if direction == Side::Ahead { (entry, exit) } else { (exit, entry) };
        self.graph.budget.push(&mut self.machines, Machine { from, goal, direction, starts })?;
        Ok(self.machines.len() as MachineId - 1)
    }
}
