//! The fallback for expressions that Arrow cannot compute with PostgreSQL's semantics. The expression becomes one
//! DataFusion function of the columns that it reads, which the interpreter `pg::eval` runs row by row.

use std::sync::Arc;

use analyzer::deparse::Deparser;
use arrow::array::ArrayRef;
use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType},
};
use pg::{
    Catalog, Runtime, SessionSnapshot, Value,
    eval::{self, ColumnId, RowEnvironment, Scalar},
    tree::{self, Expr, ExprKind, Volatility},
};
use table::read::arrow_values::{column_of, values_of};

use super::{
    Binder,
    encoding::{BoundExpr, column_type_of, is_enum, numeric_type},
    expr::jsonb_field,
    function::{self, Kernel},
    unsupported_error,
};
use crate::{kernel::memo::MemoKey, query_lease::QueryLease};

/// The maximum number of digits of an integer-valued field extracted from a date or timestamp.
const FIELD_DIGITS: u8 = 10;
/// The number of rows converted to `Value`s at a time, small enough to stay in the CPU cache.
const ROWS_AT_ONCE: usize = 2048;

/// An expression that is evaluated row by row inside a DataFusion function. It reads the function's arguments as its
/// input columns (registers).
#[derive(Debug)]
pub(super) struct Interpreter {
    pub scalar: Scalar,
    /// The expression's debug text, which serves as its identity: different expressions have different texts.
    pub text: String,
    pub memo: Option<MemoKey>,
    catalog: Arc<dyn Catalog>,
    pub session_snapshot: Arc<SessionSnapshot>,
}

impl Interpreter {
    pub fn new(
        tree: Expr,
        memo: Option<MemoKey>,
        catalog: Arc<dyn Catalog>,
        session_snapshot: Arc<SessionSnapshot>,
    ) -> Self {
        Interpreter { text: format!("{tree:?}"), scalar: Scalar::new(tree), memo, catalog, session_snapshot }
    }

    /// Writes the expression for EXPLAIN, with these texts for its arguments.
    pub fn explain(&self, arguments: &[String]) -> Option<String> {
        let deparser = Deparser::display(&self.catalog, &self.session_snapshot, false).on_one_line();
        let argument = |expr: &Expr| arguments.get(eval::as_column(expr)?.index()).cloned();
        deparser.plan_expression(&pg::written_form(self.scalar.expr()), &argument).ok()
    }

    /// Evaluates the expression for `rows` rows, and returns a column of type `result`.
    pub fn run(
        &self,
        arguments: &[ArrayRef],
        forms: &[ColumnType],
        rows: usize,
        result: ColumnType,
    ) -> SqlResult<ArrayRef> {
        let each_row = |arguments: &[ArrayRef], rows: usize| {
            let chunks = (0..rows).step_by(ROWS_AT_ONCE).map(|start| {
                let length = ROWS_AT_ONCE.min(rows - start);
                let columns =
                    arguments.iter().zip(forms).map(|(column, form)| values_of(&column.slice(start, length), *form));
                let columns = columns.collect::<SqlResult<_>>()?;
                // Without a lease this is the session's own thread, which folds a constant.
                Ok(match QueryLease::current() {
                    Some(lease) => memory::bounded(move || lease.has_ended(), || self.evaluate(columns, length))?,
                    None => self.evaluate(columns, length)?,
                })
            });
            column_of(chunks, result)
        };

        match (self.memo, arguments) {
            (Some(memo), [column]) => {
                memo.apply(column, &self.session_snapshot.zone, |few| each_row(std::slice::from_ref(&few), few.len()))
            }
            _ => each_row(arguments, rows),
        }
    }

    fn evaluate(&self, mut columns: Vec<Vec<Value>>, rows: usize) -> pg::Result<Vec<Value>> {
        let mut registers = vec![Value::Null; columns.len()];
        let runtime = Runtime::new(&self.session_snapshot, &self.catalog, &pg::NoHost);
        let mut bytes = 0;
        let values = (0..rows).map(|at| {
            for (register, column) in registers.iter_mut().zip(&mut columns) {
                std::mem::swap(register, &mut column[at]);
            }
            pg::interrupt::step(1)?;
            let value = self.scalar.eval(&mut RowEnvironment::new(&registers, &[], &runtime))?;

            // The values are copied into a column that grows, so fail before they alone have filled the memory.
            let before = bytes;
            bytes += eval::value_bytes(&value);
            if eval::is_reservation_due(before, bytes) {
                pg::interrupt::allocate(2 * bytes)?;
            }
            Ok(value)
        });
        values.collect()
    }
}

impl Binder<'_> {
    /// Binds `expr` as one function that the interpreter evaluates row by row. Fails with 0A000 if `expr` needs access
    /// to the session, as user-defined functions do.
    pub(super) fn interpret(&mut self, expr: &Expr) -> SqlResult<BoundExpr> {
        let mut tree = expr.clone();
        let arguments = self.take_leaves(&mut tree)?;
        self.interpret_over(tree, arguments)
    }

    /// Wraps the expression `tree` in a DataFusion function that evaluates it row by row. Column `n` in `tree` stands
    /// for `arguments[n]`.
    pub(super) fn interpret_over(&mut self, tree: Expr, arguments: Vec<BoundExpr>) -> SqlResult<BoundExpr> {
        self.install_catalog();
        let (volatility, asks) = tree::behaviour(&tree);
        if asks || may_call_user_function(&tree) {
            return Err(unsupported_error("a function that asks the session"));
        }
        self.reads_settings |= volatility != Volatility::Immutable || has_hidden_call(&tree);

        let name = explain_name(&tree);
        let memo = if let [only] = &arguments[..] { memo_key(&tree, only.form) } else { None };
        let is_whole_field = tree.ty == pg::oid::NUMERIC && period_of(&tree).is_some();
        let form = if is_whole_field { numeric_type(FIELD_DIGITS, 0) } else { column_type_of(tree.ty)? };

        let names = Arc::clone(&self.block.names);
        let session_snapshot = Arc::clone(self.session_snapshot);
        let interpreter = Interpreter::new(tree, memo, names, session_snapshot);
        Ok(BoundExpr { expr: function::call(name, Kernel::Interpret(Arc::new(interpreter)), arguments, form), form })
    }

    /// Replaces the inputs of `expr` (columns, subqueries, aggregates) with numbered placeholders. Returns those inputs
    /// as DataFusion expressions in the same order; they become the arguments of the function that interprets `expr`.
    fn take_leaves(&mut self, expr: &mut Expr) -> SqlResult<Vec<BoundExpr>> {
        // A `CaseTest` node is a placeholder for the operand of an enclosing `CASE x`, array cast or field assignment.
        // If that construct is inside `expr`, the interpreter fills the placeholder, so it is not an input.
        let fills_placeholder = |kind: &ExprKind| match kind {
            ExprKind::Case(case) => case.arg.is_some(),
            kind => matches!(kind, ExprKind::ArrayCoerce { .. } | ExprKind::FieldStore(_) | ExprKind::JsonCtor(_)),
        };
        let has_own = expr.find(0, &mut |expr, _| fills_placeholder(&expr.kind).then_some(())).is_some();
        if has_own && !self.case_operands.is_empty() {
            return Err(unsupported_error("such an expression in a CASE"));
        }

        let mut leaves: Vec<Expr> = Vec::new();
        expr.each_mut(0, &mut |expr, _| {
            expr.location = None;
            let is_leaf = (matches!(expr.kind, ExprKind::CaseTest) && !has_own)
                || matches!(
                    expr.kind,
                    ExprKind::SubLink(_)
                        | ExprKind::SubColumn(_)
                        | ExprKind::Agg(_)
                        | ExprKind::Window(_)
                        | ExprKind::Grouping(_)
                )
                || is_column_or_its_field(expr)
                || self.computed_column(expr).is_some();
            if is_leaf {
                let position = leaves.iter().position(|leaf| leaf.ty == expr.ty && leaf.same(expr));
                let at = position.unwrap_or(leaves.len());
                if position.is_none() {
                    leaves.push(expr.clone());
                }
                *expr = eval::column(ColumnId(at as u32), expr.ty, expr.typmod);
            }
            is_leaf
        });

        leaves.iter().map(|leaf| self.bind_scalar(leaf)).collect()
    }
}

/// Returns whether an operator or a domain constraint in `expr` may call a user-defined function.
fn may_call_user_function(expr: &Expr) -> bool {
    let itself = match expr.kind {
        ExprKind::ScalarArrayOp { func: oid, .. }
        | ExprKind::NullIf { equal: oid, .. }
        | ExprKind::Distinct { equal: oid, .. } => tree::function(oid).is_none_or(|function| function.asks),
        ExprKind::CoerceToDomain(..) => pg::types::is_domain(expr.ty),
        ExprKind::JsonExpr(_) => pg::oids::is_user_defined(expr.ty),
        _ => false,
    };
    itself || expr.children().into_iter().any(may_call_user_function)
}

/// Returns whether `expr` may call a function that has no `Func` node, such as the operator in `x = ANY (…)`. The
/// volatility of such a function is not checked, so assume that it depends on session settings.
fn has_hidden_call(expr: &Expr) -> bool {
    use pg::tree::ExprKind::{Bool, Case, CaseTest, Coalesce, Const, Func, NullTest, Relabel, Var};
    !matches!(
        expr.kind,
        Const(_) | Var(_) | Func(_) | Relabel(..) | Bool(..) | NullTest(..) | Case(_) | CaseTest | Coalesce(_)
    ) || expr.children().into_iter().any(has_hidden_call)
}

fn is_column_or_its_field(expr: &Expr) -> bool {
    matches!(expr.kind, ExprKind::Var(_))
        || jsonb_field(expr).is_some_and(|(_, document, _)| is_column_or_its_field(document))
}

/// Returns the key by which the results of `expr` can be cached across rows, if any. `expr` has one input column, of
/// type `form`.
fn memo_key(expr: &Expr, form: ColumnType) -> Option<MemoKey> {
    if is_enum(form) {
        return Some(MemoKey::Bytes);
    }

    let of_operands = || {
        let mut keys = expr
            .children()
            .into_iter()
            .filter(|operand| operand.first_var().is_some())
            .map(|operand| memo_key(operand, form));
        keys.next()?.filter(|first| keys.all(|other| other == Some(*first)))
    };
    period_of(expr).or_else(of_operands).or((form.pg_type == PgType::Date).then_some(MemoKey::DAY))
}

/// If `expr` is `date`, `date_trunc` or `extract` of an input column, returns the period (such as a day or a month)
/// within which its result stays the same.
fn period_of(expr: &Expr) -> Option<MemoKey> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let (time, others) = call.args.split_last()?;
    eval::as_column(time)?;
    if ![pg::oid::DATE, pg::oid::TIMESTAMP, pg::oid::TIMESTAMPTZ].contains(&time.ty) {
        return None;
    }

    match (tree::function(call.oid)?.name, others) {
        ("date", []) => Some(MemoKey::DAY),
        ("date_trunc" | "date_part" | "extract", [Expr { kind: ExprKind::Const(Value::Text(unit)), .. }]) => {
            MemoKey::of_unit(&unit.to_ascii_lowercase())
        }
        _ => None,
    }
}

/// Returns the name that EXPLAIN shows for an interpreted expression.
fn explain_name(expr: &Expr) -> &'static str {
    match &expr.kind {
        ExprKind::Func(call) => tree::function(call.oid).map_or("function", |function| function.name),
        ExprKind::CoerceViaIo(..) => "cast",
        _ => "expression",
    }
}
