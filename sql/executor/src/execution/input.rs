//! The protocol between an operator and its inputs.
//!
//! After `next` has returned `true`, the registers of [`Node::output`] hold the row. An input may rely on its registers between two
//! calls: a join assigns its outer row only once. So whoever overwrites the registers of an input that has not ended puts the
//! last row back before it asks for the next.

use std::ops::Deref;

use catalog::error::SqlResult;
use planner::plan::Node;

use super::Execution;

/// How many rows the reader of a node will ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Demand {
    /// Probably all.
    #[default]
    All,
    /// Probably so many, perhaps more.
    About(u64),
    /// Never more than so many.
    AtMost(u64),
}

impl Demand {
    /// The expected number of rows; `None` for all.
    pub fn rows(self) -> Option<u64> {
        match self {
            Demand::All => None,
            Demand::About(rows) | Demand::AtMost(rows) => Some(rows),
        }
    }

    /// The demand on an input of which rows may be dropped.
    pub fn loose(self) -> Self {
        self.rows().map_or(Demand::All, Demand::About)
    }
}

/// A node together with the fields of its kind.
pub(crate) struct NodeRef<'a, T> {
    pub header: &'a Node,
    pub fields: &'a T,
}

impl<T> Clone for NodeRef<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for NodeRef<'_, T> {}

impl<T> Deref for NodeRef<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.fields
    }
}

/// The state of one node in one execution.
pub(crate) trait Operator: Default + Send + 'static {
    type Node;

    /// Starts a run, right before its first `next`. An earlier run may have been left unfinished.
    fn rescan(&mut self, node: NodeRef<Self::Node>, execution: &mut Execution, demand: Demand) -> SqlResult<()>;

    /// Assigns the next row. Not called again after `false`.
    fn next(&mut self, node: NodeRef<Self::Node>, execution: &mut Execution) -> SqlResult<bool>;

    /// Announces a run with the outer registers as they are now, so that one request can read for many runs. The runs follow in
    /// the order of their announcements, but any may be left out. No error and no side effect may come of an announcement.
    fn prefetch(&mut self, _node: NodeRef<Self::Node>, _execution: &mut Execution, _demand: Demand) {}
}

/// An [`Operator`] for any kind of node.
pub(crate) trait AnyOperator: Send {
    fn rescan_node(&mut self, node: &Node, execution: &mut Execution, demand: Demand) -> SqlResult<()>;
    fn next_of_node(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool>;
    fn prefetch_node(&mut self, node: &Node, execution: &mut Execution, demand: Demand);
}

#[derive(Clone, Copy, Default)]
enum Phase {
    #[default]
    End,
    Start(Demand),
    Rows,
}

/// An input of an operator. Its own operator is made at its first use, and starts when the first row is asked for.
#[derive(Default)]
pub(crate) struct Input {
    operator: Option<Box<dyn AnyOperator>>,
    phase: Phase,
}

impl Input {
    /// The next call of [`Input::next`] starts a new run.
    pub fn rescan(&mut self, demand: Demand) {
        self.phase = Phase::Start(demand);
    }

    /// See [`Operator::next`]. Keeps returning `false` after the end.
    #[inline]
    pub fn next(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        execution.tick()?;
        match execution.state.instrumentation.is_empty() {
            true => self.advance(node, execution),
            false => self.advance_measured(node, execution),
        }
    }

    /// See [`Operator::prefetch`].
    pub fn prefetch(&mut self, node: &Node, execution: &mut Execution, demand: Demand) {
        self.operator.get_or_insert_with(|| (execution.state.create)(node)).prefetch_node(node, execution, demand);
    }

    #[inline]
    fn advance(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        let operator = self.operator.get_or_insert_with(|| (execution.state.create)(node));
        match self.phase {
            Phase::End => return Ok(false),
            Phase::Start(demand) => operator.rescan_node(node, execution, demand)?,
            Phase::Rows => {}
        }
        let has_row = operator.next_of_node(node, execution)?;
        self.phase = if has_row { Phase::Rows } else { Phase::End };
        Ok(has_row)
    }

    #[cold]
    fn advance_measured(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        let (starts, before) = (matches!(self.phase, Phase::Start(_)), execution.backend.elapsed());
        let has_row = self.advance(node, execution)?;
        let time = execution.backend.elapsed().saturating_sub(before);
        execution.record(node, |measured| {
            measured.rows += u64::from(has_row);
            measured.total += time;
            if starts {
                measured.loops += 1;
                measured.startup += time;
            }
        });
        Ok(has_row)
    }
}
