//! Runs a cursor's plan in both directions, and calls its volatile functions each time that it passes a row, as
//! PostgreSQL does.
//!
//! ```text
//!   Limit, Project, Filter, Append, Values    run again for each step, forward or backward
//!   any node below the volatile calls         runs forward once, and its rows are stored
//! ```

use std::{cmp::Ordering, mem};

use catalog::error::{SqlError, SqlResult, sql_error};
use pg::tree::{Expr, ExprKind, is_volatile};
use planner::plan::{Append, ColumnId, Limit, Node, NodeKind, Scalar, Values};
use table::spill::{RecordStore, SpillSpace};

use super::{append, limit};
use crate::execution::{Demand, Execution, OperatorInput};

/// The direction in which a cursor moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Towards the last row.
    Forward,
    /// Towards the first row.
    Backward,
}

/// Returns error 55000 for a backward move that a cursor cannot make.
pub fn forward_only() -> SqlError {
    sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .with_hint("Declare it with SCROLL option to enable backward scan.")
}

/// A plan node with the state that it needs to run in both directions.
pub(crate) enum ReversibleNode {
    Stored(Box<MaterializedNode>),
    /// `position` is the number of the current row, from 1.
    Values {
        values: Values,
        position: usize,
    },
    Filter {
        input: Box<ReversibleNode>,
        conditions: Vec<Scalar>,
    },
    OneTimeFilter {
        input: Box<ReversibleNode>,
        conditions: Vec<Scalar>,
        passes: Option<bool>,
    },
    Project {
        input: Box<ReversibleNode>,
        columns: Vec<(ColumnId, Scalar)>,
    },
    Limit(Box<ReversibleLimit>),
    Append(Box<ReversibleAppend>),
}

impl ReversibleNode {
    /// Creates the state of `node`, whose functions must be registered on this thread. With `kept_bytes`, only the most
    /// recent rows stay stored: between one and two times that many bytes.
    pub fn new(node: &Node, kept_bytes: Option<usize>, space: &SpillSpace) -> Self {
        let reversible = |input: &Node| Self::new(input, kept_bytes, space);
        let stored = |node: Node| Self::Stored(Box::new(MaterializedNode::new(node, kept_bytes, space)));
        match &*node.kind {
            // Without volatile calls a node always gives the same rows, so they are computed once and stored.
            _ if !node.repeats_volatile_calls() => stored(node.clone()),
            NodeKind::Scan(_) | NodeKind::SystemScan(_) => {
                // Store the scan's rows, and test only its volatile conditions again at each step.
                let (scan, conditions) = split_volatile_filter(node.clone());
                Self::Filter { input: Box::new(stored(scan)), conditions }
            }
            NodeKind::Columnar(scan) => reversible(&scan.row_plan),
            NodeKind::Values(values) => Self::Values { values: values.clone(), position: 0 },
            NodeKind::Filter(filter) => {
                let input = Box::new(reversible(&filter.input));
                let conditions = filter.conditions.clone();
                if filter.is_one_time {
                    Self::OneTimeFilter { input, conditions, passes: None }
                } else {
                    Self::Filter { input, conditions }
                }
            }
            NodeKind::Project(project) => {
                Self::Project { input: Box::new(reversible(&project.input)), columns: project.columns.clone() }
            }
            NodeKind::Limit(limit) => Self::Limit(Box::new(ReversibleLimit::new(limit, reversible(&limit.input)))),
            NodeKind::Append(append) if append.merge_keys.is_empty() => Self::Append(Box::new(ReversibleAppend {
                inputs: append.branches.iter().map(|branch| reversible(&branch.node)).collect(),
                plan_node: append.clone(),
                unpruned_branches: None,
                current_branch: 0,
            })),
            _ => stored(node.clone()),
        }
    }

    /// Loads the next row in `direction` into the registers (value slots). Returns `false` beyond the last or the first
    /// row. Fails with 55000 for a row that is no longer stored.
    pub fn step(&mut self, direction: Direction, demand: Demand, execution: &mut Execution) -> SqlResult<bool> {
        execution.tick()?;
        match self {
            Self::Stored(rows) => rows.step(direction, demand, execution),
            Self::Values { values, position } => {
                *position = position_after_step(*position, direction, values.rows.len());
                let Some(row) = position.checked_sub(1).and_then(|index| values.rows.get(index)) else {
                    return Ok(false);
                };
                for (column, scalar) in values.columns.iter().zip(row) {
                    let value = execution.eval(scalar)?;
                    execution.set(*column, value);
                }
                Ok(true)
            }
            Self::Filter { input, conditions } => {
                while input.step(direction, demand.loose(), execution)? {
                    if execution.passes(conditions)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::OneTimeFilter { input, conditions, passes } => {
                if passes.is_none() {
                    *passes = Some(execution.passes(conditions)?);
                }
                Ok(*passes == Some(true) && input.step(direction, demand, execution)?)
            }
            Self::Project { input, columns } => {
                if !input.step(direction, demand, execution)? {
                    return Ok(false);
                }
                for (column, scalar) in columns.iter() {
                    let value = execution.eval(scalar)?;
                    execution.set(*column, value);
                }
                Ok(true)
            }
            Self::Limit(limit) => limit.step(direction, demand, execution),
            Self::Append(append) => append.step(direction, demand, execution),
        }
    }

    /// Returns whether the first rows are still stored.
    pub fn can_rewind(&self) -> bool {
        match self {
            Self::Stored(rows) => rows.discarded_row_count == 0,
            Self::Values { .. } => true,
            Self::Filter { input, .. } | Self::OneTimeFilter { input, .. } | Self::Project { input, .. } => {
                input.can_rewind()
            }
            Self::Limit(limit) => limit.input.can_rewind(),
            Self::Append(append) => append.inputs.iter().all(Self::can_rewind),
        }
    }

    /// Moves before the first row without computing anything.
    pub fn rewind(&mut self) {
        match self {
            Self::Stored(rows) => rows.current_row_number = 0,
            Self::Values { position, .. } => *position = 0,
            Self::Filter { input, .. } | Self::Project { input, .. } => input.rewind(),
            Self::OneTimeFilter { input, passes, .. } => {
                *passes = None;
                input.rewind();
            }
            Self::Limit(limit) => {
                limit.offset_and_count = None;
                limit.current_row_number = 0;
                limit.stop_position = None;
                limit.input.rewind();
            }
            Self::Append(append) => {
                append.current_branch = 0;
                for input in &mut append.inputs {
                    input.rewind();
                }
            }
        }
    }
}

/// Returns the position after a step among `count` rows. It is 0 before the first, and `count + 1` after the last.
fn position_after_step(position: usize, direction: Direction, count: usize) -> usize {
    match direction {
        Direction::Forward => (position + 1).min(count + 1),
        Direction::Backward => position.saturating_sub(1),
    }
}

/// Takes the conditions out of a scan from the first one that may be volatile. The scan then outputs all its columns.
fn split_volatile_filter(mut node: Node) -> (Node, Vec<Scalar>) {
    let is_subquery = |part: &Expr| matches!(part.kind, ExprKind::SubColumn(_));
    let may_be_volatile = |condition: &Scalar| {
        let expr = condition.expr();
        is_volatile(expr) || expr.find(0, &mut |part, _| is_subquery(part).then_some(())).is_some()
    };
    let (filter, columns) = match &mut *node.kind {
        NodeKind::Scan(scan) => (&mut scan.filter, Vec::from_iter(scan.columns.iter().map(|column| column.0))),
        NodeKind::SystemScan(scan) => (&mut scan.filter, Vec::from_iter(scan.columns.iter().map(|column| column.0))),
        _ => return (node, Vec::new()),
    };

    let first_volatile = filter.iter().position(may_be_volatile).unwrap_or(filter.len());
    let conditions = filter.split_off(first_volatile);

    // The conditions now run above the scan, and may read any of its columns.
    node.output.retain(|column| !columns.contains(column));
    node.output.extend(columns);
    (node, conditions)
}

/// A node that runs forward only, and the rows that it has returned: first those discarded, then `older_retained_rows`
/// and `newer_retained_rows`.
pub(crate) struct MaterializedNode {
    plan_node: Node,
    /// The node's operator; `None` until it starts.
    input: Option<OperatorInput>,
    discarded_row_count: usize,
    older_retained_rows: RecordStore,
    newer_retained_rows: RecordStore,
    newer_retained_bytes: usize,
    min_retained_bytes: Option<usize>,
    /// The number of the current row, from 1.
    current_row_number: usize,
    row_buffer: Vec<u8>,
}

impl MaterializedNode {
    fn new(node: Node, kept_bytes: Option<usize>, space: &SpillSpace) -> Self {
        MaterializedNode {
            plan_node: node,
            input: None,
            discarded_row_count: 0,
            older_retained_rows: RecordStore::new(space),
            newer_retained_rows: RecordStore::new(space),
            newer_retained_bytes: 0,
            min_retained_bytes: kept_bytes,
            current_row_number: 0,
            row_buffer: Vec::new(),
        }
    }

    /// Moves one row in `direction` and loads it, from the stored rows or else the node. `false` beyond either end.
    fn step(&mut self, direction: Direction, demand: Demand, execution: &mut Execution) -> SqlResult<bool> {
        let count = self.discarded_row_count + self.older_retained_rows.len() + self.newer_retained_rows.len();
        self.current_row_number = position_after_step(self.current_row_number, direction, count);
        if self.current_row_number > count {
            return self.read_new_row(demand, execution);
        }

        let Some(index) = self.current_row_number.checked_sub(self.discarded_row_count + 1) else {
            // The position is before the stored rows: before the first row of all, or on a discarded one.
            return if self.discarded_row_count == 0 { Ok(false) } else { Err(forward_only()) };
        };

        let record = match index.checked_sub(self.older_retained_rows.len()) {
            Some(index) => self.newer_retained_rows.get(index)?,
            None => self.older_retained_rows.get(index)?,
        };
        let record = record.ok_or_else(|| SqlError::internal("a cursor has lost a row"))?;
        execution.deserialize(&self.plan_node.output, record).map(|()| true)
    }

    /// Reads one more row from the node, and stores it.
    fn read_new_row(&mut self, demand: Demand, execution: &mut Execution) -> SqlResult<bool> {
        let input = self.input.get_or_insert_with(|| {
            let mut input = OperatorInput::default();
            input.rescan(demand);
            input
        });
        if !input.next(&self.plan_node, execution)? {
            return Ok(false);
        }

        // Rows are discarded a whole store at a time, so at least `min_retained_bytes` of them always remain.
        if self.min_retained_bytes.is_some_and(|kept_bytes| self.newer_retained_bytes > kept_bytes) {
            self.discarded_row_count += self.older_retained_rows.len();
            self.newer_retained_bytes = 0;
            self.older_retained_rows.clear();
            mem::swap(&mut self.older_retained_rows, &mut self.newer_retained_rows);
        }

        self.row_buffer.clear();
        execution.write_row(&self.plan_node.output, &mut self.row_buffer)?;
        self.newer_retained_bytes += size_of::<usize>() + self.row_buffer.len();
        self.newer_retained_rows.push(&self.row_buffer).map(|()| true)
    }
}

/// Where a LIMIT has stopped, beyond the last or the first of its rows.
struct LimitStopPosition {
    /// The direction of the step that found no row.
    direction: Direction,
    /// The row that the input is still on, which a step back returns without computing it again. `None` if the input
    /// has left that row.
    serialized_input_row: Option<Vec<u8>>,
}

/// The state of OFFSET and LIMIT.
pub(crate) struct ReversibleLimit {
    node: Limit,
    input: ReversibleNode,
    has_volatile_bounds: bool,
    /// The values of OFFSET and LIMIT; `None` until the node starts.
    offset_and_count: Option<(u64, Option<u64>)>,
    /// The number of the row that was returned last, from 1.
    current_row_number: u64,
    stop_position: Option<LimitStopPosition>,
    /// WITH TIES: the key of the last row within the limit.
    with_ties_key: Vec<u8>,
}

impl ReversibleLimit {
    fn new(node: &Limit, input: ReversibleNode) -> Self {
        let has_volatile_bounds = node.offset.iter().chain(&node.count).any(|bound| is_volatile(bound.expr()));
        ReversibleLimit {
            node: node.clone(),
            input,
            has_volatile_bounds,
            offset_and_count: None,
            current_row_number: 0,
            stop_position: None,
            with_ties_key: Vec::new(),
        }
    }

    /// Moves one row in `direction` within OFFSET and LIMIT. Returns `false` beyond either end.
    fn step(&mut self, direction: Direction, demand: Demand, execution: &mut Execution) -> SqlResult<bool> {
        let bounds = match self.offset_and_count {
            Some(bounds) => bounds,
            None => *self.offset_and_count.insert(limit::evaluate_offset_limit(&self.node, execution)?),
        };
        let demand = limit::input_rows_needed(&self.node, bounds, demand);
        // A volatile limit may be higher after a rewind, so the input must not treat it as a hard limit.
        let demand = if self.has_volatile_bounds { demand.loose() } else { demand };

        // There is no row before the first, under LIMIT 0, or beyond the stop position.
        let (_, count) = bounds;
        if self.current_row_number == 0 && (direction == Direction::Backward || count == Some(0)) {
            return Ok(false);
        }
        if self.stop_position.as_ref().is_some_and(|edge| edge.direction == direction) {
            return Ok(false);
        }

        match (self.stop_position.take(), direction) {
            // A step back from the stop position returns the row that was returned last.
            (Some(LimitStopPosition { serialized_input_row: Some(row), .. }), _) => {
                execution.deserialize(&self.node.input.output, &row).map(|()| true)
            }
            (Some(_), _) => self.input.step(direction, demand, execution),
            (None, Direction::Forward) => self.step_forward(bounds, demand, execution),
            (None, Direction::Backward) if self.current_row_number == 1 => {
                Ok(self.step_off_limit_edge(direction, execution))
            }
            (None, Direction::Backward) => {
                self.current_row_number -= 1;
                self.input.step(direction, demand, execution)
            }
        }
    }

    /// Moves to the next row within the limit. The first step also skips the OFFSET.
    fn step_forward(
        &mut self,
        (offset, count): (u64, Option<u64>),
        demand: Demand,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        let has_ties = !self.node.ties.is_empty();
        if !has_ties && count == Some(self.current_row_number) {
            return Ok(self.step_off_limit_edge(Direction::Forward, execution));
        }

        let rows_to_skip = if self.current_row_number == 0 { offset } else { 0 };
        let mut has_row = true;
        for _ in 0..=rows_to_skip {
            has_row = self.input.step(Direction::Forward, demand, execution)?;
            if !has_row {
                break;
            }
        }

        // WITH TIES: the last row within the limit sets the key, and later rows must have the same.
        if has_row
            && has_ties
            && let Some(count) = count
        {
            match (self.current_row_number + 1).cmp(&count) {
                Ordering::Less => {}
                Ordering::Equal => execution.encode_group(&self.node.ties, &mut self.with_ties_key)?,
                Ordering::Greater => {
                    let mut key = Vec::new();
                    execution.encode_group(&self.node.ties, &mut key)?;
                    has_row = key == self.with_ties_key;
                }
            }
        }

        if has_row {
            self.current_row_number += 1
        } else {
            self.stop_position = Some(LimitStopPosition { direction: Direction::Forward, serialized_input_row: None })
        }
        Ok(has_row)
    }

    /// Moves beyond the current row in `direction`, while the input stays on it. Returns `false`.
    fn step_off_limit_edge(&mut self, direction: Direction, execution: &Execution) -> bool {
        let mut row = Vec::new();
        execution.serialize(&self.node.input.output, &mut row);
        self.stop_position = Some(LimitStopPosition { direction, serialized_input_row: Some(row) });
        false
    }
}

/// The state of an Append that reads its inputs (branches) one after another.
pub(crate) struct ReversibleAppend {
    plan_node: Append,
    inputs: Vec<ReversibleNode>,
    /// The indexes of the inputs that partition pruning has left; `None` until the node starts.
    unpruned_branches: Option<Vec<usize>>,
    /// The index into `unpruned_branches` of the input that is being read.
    current_branch: usize,
}

impl ReversibleAppend {
    /// Moves one row in `direction`, on to the adjacent branch when one ends. Returns `false` beyond either end.
    fn step(&mut self, direction: Direction, demand: Demand, execution: &mut Execution) -> SqlResult<bool> {
        if self.unpruned_branches.is_none() {
            self.unpruned_branches = Some(append::prune_branches(&self.plan_node, execution)?);
        }

        let branches = self.unpruned_branches.as_deref().unwrap_or_default();
        while let Some(&index) = branches.get(self.current_branch) {
            if self.inputs[index].step(direction, demand, execution)? {
                execution.copy_from(&self.plan_node.branches[index], self.plan_node.columns.iter().copied())?;
                return Ok(true);
            }
            match direction {
                Direction::Forward if self.current_branch + 1 < branches.len() => self.current_branch += 1,
                Direction::Backward if self.current_branch > 0 => self.current_branch -= 1,
                _ => break,
            }
        }
        Ok(false)
    }
}
