//! The protocol between an operator and its inputs.
//!
//! After `next` has returned `true`, the registers of [`Node::output`] hold the row. An input may assume that its
//! registers are unchanged between calls: a join, for example, assigns its outer row only once. So an operator that
//! overwrites the registers of an unfinished input must restore the last row before it requests the next.

use std::ops::Deref;

use catalog::error::SqlResult;
use planner::plan::Node;

use super::Execution;

/// How many rows an operator's consumer will request. Operators use it to size their reads and sorts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Demand {
    /// The consumer will probably read all rows.
    #[default]
    All,
    /// The consumer will probably read this many rows, but may read more.
    About(u64),
    /// The consumer never reads more than this many rows, as under a LIMIT.
    AtMost(u64),
}

impl Demand {
    /// Returns the number of rows that the consumer is expected to read; `None` if it reads all.
    pub fn rows(self) -> Option<u64> {
        match self {
            Demand::All => None,
            Demand::About(rows) | Demand::AtMost(rows) => Some(rows),
        }
    }

    /// Returns the demand to pass to an input whose rows may be filtered out: a hard limit becomes an estimate.
    pub fn loose(self) -> Self {
        self.rows().map_or(Demand::All, Demand::About)
    }
}

/// A plan node together with the fields of its specific kind.
pub(crate) struct TypedPlanNode<'a, T> {
    pub header: &'a Node,
    pub fields: &'a T,
}

impl<T> Clone for TypedPlanNode<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for TypedPlanNode<'_, T> {}

impl<T> Deref for TypedPlanNode<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.fields
    }
}

/// The executor's implementation of one kind of plan node. A value holds the state of one node in one execution.
pub(crate) trait Operator: Default + Send + 'static {
    type Node;

    /// Starts or restarts the operator from its first row. Called before the first `next`, and possibly again before
    /// all rows have been read.
    fn rescan(&mut self, node: TypedPlanNode<Self::Node>, execution: &mut Execution, demand: Demand) -> SqlResult<()>;

    /// Writes the next row into the output registers (value slots). Returns `false` at the end, and is not called again
    /// after that.
    fn next(&mut self, node: TypedPlanNode<Self::Node>, execution: &mut Execution) -> SqlResult<bool>;

    /// Announces that this operator will be rescanned with the current values of the outer columns. It can then read
    /// the data for many rescans in one storage request. The rescans come in the order announced, but any may be
    /// skipped. This call must have no side effects and raise no error.
    fn prefetch(&mut self, _node: TypedPlanNode<Self::Node>, _execution: &mut Execution, _demand: Demand) {}
}

/// A type-erased [`Operator`], for any kind of node.
pub(crate) trait AnyOperator: Send {
    fn rescan_node(&mut self, node: &Node, execution: &mut Execution, demand: Demand) -> SqlResult<()>;
    fn next_of_node(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool>;
    fn prefetch_node(&mut self, node: &Node, execution: &mut Execution, demand: Demand);
}

/// How far an [`OperatorInput`] has been read.
#[derive(Clone, Copy, Default)]
enum InputReadProgress {
    #[default]
    End,
    /// A rescan was requested, and the operator has not been told yet.
    Start(Demand),
    Rows,
}

/// An input of an operator. The input's operator is created on first use, and starts when its first row is requested.
#[derive(Default)]
pub(crate) struct OperatorInput {
    operator: Option<Box<dyn AnyOperator>>,
    read_phase: InputReadProgress,
}

impl OperatorInput {
    /// Restarts the input. The restart is lazy: it takes effect at the next call of [`Input::next`].
    pub fn rescan(&mut self, demand: Demand) {
        self.read_phase = InputReadProgress::Start(demand);
    }

    /// Loads the input's next row into the registers (value slots), like [`Operator::next`]. Keeps returning `false`
    /// after the end.
    #[inline]
    pub fn next(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        execution.tick()?;
        if execution.state.instrumentation.is_empty() {
            self.fetch_row(node, execution)
        } else {
            self.fetch_row_instrumented(node, execution)
        }
    }

    /// Announces a future rescan of the input, so that its reads can be batched; see [`Operator::prefetch`].
    pub fn prefetch(&mut self, node: &Node, execution: &mut Execution, demand: Demand) {
        self.operator
            .get_or_insert_with(|| (execution.state.create_operator)(node))
            .prefetch_node(node, execution, demand);
    }

    /// Fetches the next row from the input's operator. First creates or restarts the operator if that is pending.
    #[inline]
    fn fetch_row(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        let operator = self.operator.get_or_insert_with(|| (execution.state.create_operator)(node));
        match self.read_phase {
            InputReadProgress::End => return Ok(false),
            InputReadProgress::Start(demand) => operator.rescan_node(node, execution, demand)?,
            InputReadProgress::Rows => {}
        }

        let has_row = operator.next_of_node(node, execution)?;
        self.read_phase = if has_row { InputReadProgress::Rows } else { InputReadProgress::End };
        Ok(has_row)
    }

    /// Like [`Input::fetch_row`], and also records the node's rows and time for EXPLAIN ANALYZE.
    #[cold]
    fn fetch_row_instrumented(&mut self, node: &Node, execution: &mut Execution) -> SqlResult<bool> {
        let is_first_row = matches!(self.read_phase, InputReadProgress::Start(_));
        let start_time = execution.backend.elapsed();
        let has_row = self.fetch_row(node, execution)?;
        let time = execution.backend.elapsed().saturating_sub(start_time);

        execution.record(node, |metrics| {
            metrics.rows += u64::from(has_row);
            metrics.total += time;
            if is_first_row {
                metrics.loops += 1;
                metrics.startup += time;
            }
        });
        Ok(has_row)
    }
}
