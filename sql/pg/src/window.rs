//! Window function calls and frame clauses (PostgreSQL manual, 4.2.8 and 9.22). Iterating over the rows is the
//! executor's job.

use std::sync::Arc;

use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

pub use crate::extensions::postgis::clusters::PartitionFunction;
use crate::{
    Runtime,
    aggregate::AggregateFunction,
    eval::{
        Environment, LazyCompiledExpr, Scalar, SortOrder,
        function::{self, Function},
    },
    extensions::postgis::clusters,
    parse::parsed::not_yet,
    tree::{self, Aggref, Expr, ExprKind, Frame, FrameBound, FrameMode, Volatility},
};

/// A window function call in a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowCall(LazyCompiledExpr<WindowFunction>);

/// A compiled window function call.
pub enum WindowFunction {
    /// A call of the window function `row_number()`.
    RowNumber,
    /// A call of the window function `rank()`.
    Rank,
    /// A call of the window function `dense_rank()`.
    DenseRank,
    /// A call of the window function `percent_rank()`.
    PercentRank,
    /// A call of the window function `cume_dist()`.
    CumeDist,
    /// A call of the window function `ntile(buckets)`.
    Ntile(Scalar),
    /// A call of the window function `lead` or `lag`.
    Shift {
        /// 1 for `lead`, −1 for `lag`.
        direction: i64,
        /// The expression to evaluate for the row at the offset.
        value: Scalar,
        /// The offset in rows; 1 if absent.
        offset: Option<Scalar>,
        /// The default result, used if the offset points outside the partition.
        default: Option<Scalar>,
    },
    /// `nth_value(value, n)`, or `first_value(value)` if the second field is `None`.
    NthValue(Scalar, Option<Scalar>),
    /// A call of the window function `last_value(value)`.
    LastValue(Scalar),
    /// A call of an extension's function that needs all rows of the partition at once, such as `ST_ClusterDBSCAN`.
    WholePartition {
        /// The function.
        body: PartitionFunction,
        /// The expressions to evaluate for each row.
        arguments: Vec<Scalar>,
    },
    /// A call of an aggregate function over the window frame, such as `sum(x) OVER (…)`.
    Aggregate {
        /// The aggregate function to compute over the rows of the window frame.
        function: Box<AggregateFunction>,
        /// Rows that leave the frame can be removed from the accumulator.
        is_moving: bool,
    },
}

impl WindowCall {
    /// Wraps a `Window` expression whose column references point to the executor's registers (current row values).
    pub fn new(expr: Expr) -> Self {
        WindowCall(LazyCompiledExpr::new(expr))
    }

    /// Returns the expression of the window function call.
    pub fn expr(&self) -> &Expr {
        self.0.expr()
    }

    /// Returns the compiled call. It is compiled once, so `frame` must be the same each time. Fails with 0A000 for an
    /// unimplemented function.
    #[inline]
    pub fn function(&self, frame: &WindowFrame, runtime: &Runtime<'_>) -> Result<&WindowFunction> {
        self.0.get(|expr| compile(expr, frame.frame(), runtime))
    }
}

fn compile(expr: &Expr, frame: &Frame, runtime: &Runtime<'_>) -> Result<WindowFunction> {
    let ExprKind::Window(call) = &expr.kind else { return Err(Error::internal("an expression has no OVER")) };
    if call.agg {
        let aggregate = Aggref {
            oid: call.oid,
            kind: b'n',
            args: call.args.clone(),
            nargs: call.args.len(),
            filter: call.filter.clone(),
            star: call.star,
            variadic: false,
            levels_up: 0,
            direct: Vec::new(),
            order: Vec::new(),
            distinct: Vec::new(),
        };

        // A moving aggregate removes the rows that leave the frame, and evaluates their arguments a second time to do
        // so. So it cannot be used with volatile arguments.
        let may_move = frame.start_bound != FrameBound::UnboundedPreceding
            && tree::behaviour(expr).0 != Volatility::Volatile
            && expr.find(0, &mut |part, _| matches!(part.kind, ExprKind::SubColumn(_)).then_some(())).is_none();
        let function = Box::new(AggregateFunction::new(&aggregate, expr.ty, may_move, runtime)?);
        return Ok(WindowFunction::Aggregate { is_moving: may_move && function.start().is_invertible(), function });
    }

    let row = function::catalog_row(call.oid, runtime)?;
    if let Some(body) = clusters::window_function(&row.source) {
        let arguments = call.args.iter().cloned().map(Scalar::new).collect();
        return Ok(WindowFunction::WholePartition { body, arguments });
    }

    let [first, second, third] = [0, 1, 2].map(|at| call.args.get(at).cloned().map(Scalar::new));
    let name = row.source.trim_end_matches("_and_default").trim_end_matches("_with_offset");
    Ok(match (name.strip_prefix("window_").unwrap_or_default(), first) {
        ("row_number", _) => WindowFunction::RowNumber,
        ("rank", _) => WindowFunction::Rank,
        ("dense_rank", _) => WindowFunction::DenseRank,
        ("percent_rank", _) => WindowFunction::PercentRank,
        ("cume_dist", _) => WindowFunction::CumeDist,
        ("ntile", Some(buckets)) => WindowFunction::Ntile(buckets),
        ("lead", Some(value)) => WindowFunction::Shift { direction: 1, value, offset: second, default: third },
        ("lag", Some(value)) => WindowFunction::Shift { direction: -1, value, offset: second, default: third },
        ("first_value" | "nth_value", Some(value)) => WindowFunction::NthValue(value, second),
        ("last_value", Some(value)) => WindowFunction::LastValue(value),
        _ => return Err(not_yet(&format!("window function {}", function::signature(&row)))),
    })
}

/// The frame clause of a window in a plan.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowFrame {
    frame: Arc<Frame>,
    offsets: [Option<Scalar>; 2],
    /// Whether the first sort key is ascending, and whether its NULLs come first.
    direction: (bool, bool),
}

/// The start or the end of a window frame, relative to the current row.
#[derive(Default)]
pub enum FrameEdge {
    /// The first or the last row of the partition.
    #[default]
    Unbounded,
    /// An offset in rows; negative for preceding rows.
    Rows(i64),
    /// An offset in peer groups; negative for preceding groups.
    Groups(i64),
    /// A RANGE offset: a distance from the current row's value of the sort key.
    Range(Box<RangeEdge>),
}

/// A window frame bound of the form `RANGE offset PRECEDING` or `FOLLOWING`. It is tested with the sort key's
/// `in_range` support function (PostgreSQL manual, 67.3).
pub struct RangeEdge {
    in_range: Function,
    offset: Value,
    is_end: bool,
    is_preceding: bool,
    is_ascending: bool,
    nulls_first: bool,
}

impl RangeEdge {
    /// Returns whether a row with the sort key `key` lies before this edge of the window frame. The start edge is just
    /// before the frame's first row, and the end edge just after its last row.
    ///
    /// `current` is the current row's sort key. Fails with 22013 for a negative offset.
    pub fn follows(&self, key: &Value, current: &Value, runtime: &Runtime<'_>) -> Result<bool> {
        match (key.is_null(), current.is_null()) {
            (true, true) => Ok(self.is_end),
            (false, false) => {
                let [subtracts, less] =
                    [self.is_preceding, self.is_end].map(|flag| Value::Bool(flag == self.is_ascending));
                let is_inside = self
                    .in_range
                    .call(&[key.clone(), current.clone(), self.offset.clone(), subtracts, less], runtime)?;
                Ok(is_inside == Value::Bool(self.is_end))
            }
            (key_is_null, _) => Ok(key_is_null == self.nulls_first),
        }
    }
}

impl WindowFrame {
    /// Wraps a window frame clause. Its offsets may read only parameters, subqueries and columns of outer queries.
    /// `order` is that of the first key of the window's ORDER BY.
    pub fn new(frame: Frame, order: Option<&SortOrder>) -> Self {
        WindowFrame {
            direction: order.map_or((true, false), |order| (!order.descending, order.nulls_first)),
            offsets: [&frame.start, &frame.end].map(|offset| offset.clone().map(Scalar::new)),
            frame: Arc::new(frame),
        }
    }

    /// Returns the analysed frame clause (`ROWS`, `RANGE` or `GROUPS` with its bounds).
    pub fn frame(&self) -> &Frame {
        &self.frame
    }

    /// The offset expressions of the frame.
    pub fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.offsets.iter().flatten().map(Scalar::expr)
    }

    /// Evaluates the offsets of the window frame, and returns its start and its end. Fails with 22004 for a NULL
    /// offset, and with 22013 for a negative ROWS or GROUPS offset.
    pub fn edges(&self, environment: &mut dyn Environment) -> Result<[FrameEdge; 2]> {
        Ok([self.eval_edge(false, environment)?, self.eval_edge(true, environment)?])
    }

    fn eval_edge(&self, is_end: bool, environment: &mut dyn Environment) -> Result<FrameEdge> {
        let frame = self.frame();
        let (bound, in_range, name) = if is_end {
            (frame.end_bound, frame.end_in_range, "ending")
        } else {
            (frame.start_bound, frame.start_in_range, "starting")
        };

        let count = if frame.mode == FrameMode::Rows { FrameEdge::Rows } else { FrameEdge::Groups };
        let Some(offset) = &self.offsets[usize::from(is_end)] else {
            return Ok(if bound == FrameBound::CurrentRow { count(0) } else { FrameEdge::Unbounded });
        };

        let refuse = |state, problem| Err(Error::new(state, format!("frame {name} offset must not be {problem}")));
        let is_preceding = bound == FrameBound::Preceding;
        match offset.eval(environment)? {
            Value::Null => refuse(SqlState::NULL_VALUE_NOT_ALLOWED, "null"),
            offset if frame.mode == FrameMode::Range => {
                let row = function::catalog_row(in_range, environment.runtime())?;
                let in_range = Function::new(in_range, row.input_types.clone(), row.result, environment.runtime())?;
                let (is_ascending, nulls_first) = self.direction;
                Ok(FrameEdge::Range(Box::new(RangeEdge {
                    in_range,
                    offset,
                    is_end,
                    is_preceding,
                    is_ascending,
                    nulls_first,
                })))
            }
            Value::Int8(offset @ 0..) => Ok(count(if is_preceding { -offset } else { offset })),
            _ => refuse(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, "negative"),
        }
    }
}
