//! Translates expressions for DataFusion. An expression runs on Arrow kernels if they give PostgreSQL's result. Any
//! other subtree becomes a single function, which FlareDB's expression interpreter evaluates row by row.

use arrow::datatypes::DataType;
use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::logical_expr::{Case, Expr as Df, Like, Operator, cast, expr::InList, is_null, lit, not, when};
use pg::{
    Value,
    tree::{
        BoolOp, BoolTest, Expr, ExprKind, Func, FuncForm, Var, {self},
    },
};

use super::{
    Binder, compare,
    encoding::{BoundExpr, column_type_of, data_type, numeric_type, unify_branches},
    from_datafusion,
    function::{
        Kernel, {self},
    },
    unsupported_error,
};
use crate::kernel::{arithmetic, jsonb};

/// The most digits that a numeric may have for Arrow's cast to double precision to round as PostgreSQL's does. A double
/// holds any 15-digit mantissa exactly.
const FLOAT_DIGITS: u8 = 15;

/// Returns the maximum number of decimal digits of an integer type.
fn integer_digits(pg_type: PgType) -> Option<u8> {
    Some(match pg_type {
        PgType::Int2 => 5,
        PgType::Int4 => 10,
        PgType::Int8 => 19,
        _ => return None,
    })
}

pub(super) fn boolean_expr(expr: Df) -> BoundExpr {
    BoundExpr { expr, form: PgType::Bool.plain() }
}

/// Returns `CASE WHEN condition THEN value ELSE otherwise END`.
pub(super) fn case_when(condition: Df, value: Df, otherwise: Df) -> Df {
    Df::Case(Case::new(None, vec![(Box::new(condition), Box::new(value))], Some(Box::new(otherwise))))
}

/// Returns COALESCE of `operands` as a CASE, which evaluates an operand only for the rows that need it.
fn coalesce(mut operands: Vec<BoundExpr>) -> Option<Df> {
    let last = operands.pop()?.expr;
    if operands.is_empty() {
        return Some(last);
    }
    let branch = |operand: BoundExpr| (Box::new(operand.expr.clone().is_not_null()), Box::new(operand.expr));
    Some(Df::Case(Case::new(None, operands.into_iter().map(branch).collect(), Some(Box::new(last)))))
}

impl Binder<'_> {
    /// If a lower plan node has already computed `expr`, returns the column that holds the result.
    pub(super) fn computed_column(&self, expr: &Expr) -> Option<BoundExpr> {
        let level = self.levels.last()?;
        level
            .computed_exprs
            .iter()
            .find(|(computed, _)| computed.ty == expr.ty && computed.same(expr))
            .map(|(_, encoded)| encoded.clone())
    }

    fn bind_scalars(&mut self, exprs: &[Expr]) -> SqlResult<Vec<BoundExpr>> {
        exprs.iter().map(|expr| self.bind_scalar(expr)).collect()
    }

    /// Binds a scalar expression.
    pub(super) fn bind_scalar(&mut self, expr: &Expr) -> SqlResult<BoundExpr> {
        if let Some(encoded) = self.computed_column(expr) {
            return Ok(encoded);
        }

        let native = match &expr.kind {
            ExprKind::Const(value) => {
                self.constant_bytes += pg::eval::value_bytes(value);
                crate::repeat_check::check_repeats(self.constant_bytes)?;
                Some(BoundExpr::constant(value, expr.ty)?)
            }
            ExprKind::Var(var) => Some(self.bind_column(*var)?),
            ExprKind::SubColumn(at) => {
                Some(self.subquery_columns.get(*at).cloned().ok_or_else(|| unsupported_error("this column"))?)
            }
            ExprKind::CaseTest => {
                Some(self.case_operands.last().cloned().ok_or_else(|| unsupported_error("this value"))?)
            }
            // A binary-compatible cast needs no computation. The exception is a cast between `integer` and a type such
            // as `oid`, because their Arrow types differ.
            ExprKind::Relabel(inner, _)
                if (tree::base_type(inner.ty) == pg::oid::INT4) == (tree::base_type(expr.ty) == pg::oid::INT4) =>
            {
                let inner = self.bind_scalar(inner)?;
                Some(inner.in_form(relabelled_type(inner.form, column_type_of(expr.ty)?)))
            }
            ExprKind::Bool(op, parts) => Some(boolean_expr(self.bind_bool_op(*op, parts)?)),
            ExprKind::NullTest(inner, is) if !is_row_type(inner.ty) => {
                let inner = self.bind_scalar(inner)?.expr;
                Some(boolean_expr(if *is { is_null(inner) } else { inner.is_not_null() }))
            }
            ExprKind::BooleanTest(inner, test) => {
                let inner = Box::new(self.bind_scalar(inner)?.expr);
                Some(boolean_expr(match test {
                    BoolTest::IsTrue => Df::IsTrue(inner),
                    BoolTest::IsNotTrue => Df::IsNotTrue(inner),
                    BoolTest::IsFalse => Df::IsFalse(inner),
                    BoolTest::IsNotFalse => Df::IsNotFalse(inner),
                    BoolTest::IsUnknown => Df::IsUnknown(inner),
                    BoolTest::IsNotUnknown => Df::IsNotUnknown(inner),
                }))
            }
            ExprKind::SubLink(subquery) => Some(self.bind_sublink(subquery)?),
            ExprKind::Case(case) => Some(self.bind_case(case, expr.ty)?),
            // The CASE has each operand but the last twice, so nested calls would grow exponentially.
            ExprKind::Coalesce(parts) if !parts.iter().rev().skip(1).any(has_coalesce) => {
                let (parts, form) = unify_branches(self.bind_scalars(parts)?, expr.ty)?;
                coalesce(parts).map(|expr| BoundExpr { expr, form })
            }
            ExprKind::Distinct { not, args, equal, .. } if compare::arrow_operator(*equal).is_some() => match &args[..]
            {
                [a, b] => {
                    compare::bind_is_distinct(*not, &self.bind_scalar(a)?, &self.bind_scalar(b)?).map(boolean_expr)
                }
                _ => None,
            },
            ExprKind::ScalarArrayOp { func, any, args, .. } => {
                self.bind_array_comparison(*func, *any, args)?.map(boolean_expr)
            }
            ExprKind::Func(_) if let Some((name, document, key)) = jsonb_field(expr) => {
                let form = column_type_of(expr.ty)?;
                let arguments = vec![self.bind_scalar(document)?];
                Some(BoundExpr {
                    expr: function::call(name, Kernel::JsonbField(key.to_owned()), arguments, form),
                    form,
                })
            }
            ExprKind::Func(call) => self.bind_call(call, expr.ty)?,
            ExprKind::Agg(_) | ExprKind::Window(_) | ExprKind::Grouping(_) => {
                return Err(unsupported_error("this aggregate"));
            }
            _ => None,
        };

        match native {
            Some(encoded) => Ok(encoded),
            None => self.interpret(expr),
        }
    }

    fn bind_bool_op(&mut self, op: BoolOp, parts: &[Expr]) -> SqlResult<Df> {
        let mut parts = self.bind_scalars(parts)?.into_iter().map(|part| part.expr);
        let first = parts.next().unwrap_or_else(|| lit(true));
        Ok(match op {
            BoolOp::Not => not(first),
            BoolOp::And => parts.fold(first, Df::and),
            BoolOp::Or => parts.fold(first, Df::or),
        })
    }

    /// Binds a reference to a column of this query or of an enclosing one.
    fn bind_column(&self, var: Var) -> SqlResult<BoundExpr> {
        let at = self.levels.len().checked_sub(1 + var.levels_up).ok_or_else(|| unsupported_error("this column"))?;
        let level = &self.levels[at];
        let may_read_outer_row = self.levels.last().is_some_and(|innermost| innermost.may_read_outer_row);
        if var.levels_up > usize::from(may_read_outer_row) {
            return Err(unsupported_error("LATERAL, or a column of an outer query in this place,"));
        }

        let place = usize::try_from(var.attnum - 1).map_err(|_| unsupported_error("a whole row or a system column"))?;
        let encoded = if level.grouped {
            // After grouping, only the columns that the aggregation outputs can be read.
            let local_var = Var { levels_up: 0, ..var };
            let computed = level.computed_exprs.iter().find(|(computed, _)| computed.kind == ExprKind::Var(local_var));
            computed.map(|(_, encoded)| encoded.clone())
        } else {
            level.relations.get(var.relation).and_then(|columns| columns.get(place)).cloned()
        };
        encoded.ok_or_else(|| unsupported_error("this column"))
    }

    fn bind_case(&mut self, case: &tree::Case, oid: u32) -> SqlResult<BoundExpr> {
        let operand = case.arg.as_deref().map(|operand| self.bind_scalar(operand)).transpose()?;
        let has_operand = operand.is_some();
        self.case_operands.extend(operand);
        let conditions: SqlResult<Vec<BoundExpr>> = case.whens.iter().map(|(when, _)| self.bind_scalar(when)).collect();
        if has_operand {
            self.case_operands.pop();
        }

        let results = case.whens.iter().map(|(_, then)| then).chain([&*case.default]);
        let results = results.map(|result| self.bind_scalar(result)).collect::<SqlResult<Vec<_>>>()?;
        let (mut results, form) = unify_branches(results, oid)?;
        let default = results.pop().ok_or_else(|| unsupported_error("an empty CASE"))?;

        let mut branches = conditions?.into_iter().zip(results);
        let (first, then) = branches.next().ok_or_else(|| unsupported_error("an empty CASE"))?;
        let mut builder = when(first.expr, then.expr);
        for (condition, then) in branches {
            builder = builder.when(condition.expr, then.expr);
        }
        Ok(BoundExpr { expr: builder.otherwise(default.expr).map_err(from_datafusion)?, form })
    }

    /// Binds `x = ANY (list)` and `x <> ALL (list)`, where the list is an array constructor or a constant.
    fn bind_array_comparison(&mut self, function: u32, any: bool, args: &[Expr]) -> SqlResult<Option<Df>> {
        let negated = match (compare::arrow_operator(function), any) {
            (Some(Operator::Eq), true) => false,
            (Some(Operator::NotEq), false) => true,
            _ => return Ok(None),
        };

        let [value, list] = args else { return Ok(None) };
        let items: Vec<BoundExpr> = match &list.kind {
            ExprKind::Array { elements, multidims: false, .. } => self.bind_scalars(elements)?,
            ExprKind::Const(Value::Array(array)) => {
                let Some(element) = pg::catalog::type_of(list.ty).map(|row| row.element) else { return Ok(None) };
                let constant =
                    |item: &Option<Value>| BoundExpr::constant(item.as_ref().unwrap_or(&Value::Null), element);
                array.values.iter().map(constant).collect::<SqlResult<_>>()?
            }
            _ => return Ok(None),
        };

        let value = self.bind_scalar(value)?;
        let mut side = None;
        let mut list = Vec::with_capacity(items.len());
        for item in &items {
            let Some((left, right)) = compare::equality_operands(&value, item) else { return Ok(None) };
            // Each list item may need the tested value cast to a different type. DataFusion's IN list has only one
            // tested expression, so give up unless all items need the same cast.
            if side.get_or_insert_with(|| left.clone()) != &left {
                return Ok(None);
            }
            list.push(right);
        }

        let Some(side) = side else { return Ok(Some(lit(negated))) };
        Ok(Some(Df::InList(InList { expr: Box::new(side), list, negated })))
    }

    /// Binds a function call as a vectorised DataFusion expression; `None` if it must be evaluated row by row instead.
    fn bind_call(&mut self, call: &Func, oid: u32) -> SqlResult<Option<BoundExpr>> {
        if tree::function(call.oid).is_none() {
            self.install_catalog();
        }
        let Some(function) = tree::function(call.oid).filter(|function| !function.asks) else { return Ok(None) };

        if call.retset {
            return Err(unsupported_error("a set in an expression"));
        }
        if let (Some(distance), [a, b]) = (pg::extensions::distance(function.body), &call.args[..])
            && [a, b].iter().all(|operand| pg::types::is_of_extension(operand.ty))
        {
            let form = PgType::Float8.plain();
            let expr = function::call(function.body, Kernel::Distance(distance), self.bind_scalars(&call.args)?, form);
            return Ok(Some(BoundExpr { expr, form }));
        }

        // The interpreter compares collated texts without computing their keys.
        if pg::collation::Collator::of_comparison(call).is_some() {
            return Ok(None);
        }
        if let ([a, b], Some(operator)) = (&call.args[..], compare::arrow_operator(call.oid)) {
            let promoted = compare::promote_datetimes(a, b);
            let [a, b] = promoted.as_ref().map_or([a, b], <[Expr; 2]>::each_ref);
            return Ok(
                compare::bind_comparison(operator, &self.bind_scalar(a)?, &self.bind_scalar(b)?).map(boolean_expr)
            );
        }
        if let (
            "textlike" | "textnlike" | "bpcharlike" | "bpcharnlike" | "texticlike" | "texticnlike",
            [text, pattern],
        ) = (function.body, &call.args[..])
        {
            return self.bind_like(function.body, text, pattern);
        }

        let is_cast = matches!(call.form, FuncForm::ExplicitCast | FuncForm::ImplicitCast);
        if is_cast && let [inner] = &call.args[..] {
            let inner = self.bind_scalar(inner)?;
            return Ok(widening_cast(&inner, column_type_of(oid)?));
        }

        let FuncForm::Operator(_) = call.form else { return Ok(None) };
        let operator = match tree::operator(call.oid) {
            Some("+") => Operator::Plus,
            Some("-") => Operator::Minus,
            Some("*") => Operator::Multiply,
            Some("/") => Operator::Divide,
            Some("%") => Operator::Modulo,
            _ => return Ok(None),
        };

        let [a, b] = &call.args[..] else { return Ok(None) };
        let a = self.bind_scalar(a)?;
        let b = self.bind_scalar(b)?;
        bind_arithmetic(operator, &a, &b, column_type_of(oid)?)
    }

    /// Binds LIKE with a constant pattern as Arrow's LIKE; `None` if it must be evaluated row by row instead. A pattern
    /// that ends in the escape character also gives `None`, because Arrow would not raise PostgreSQL's error for it.
    fn bind_like(&mut self, body: &str, text: &Expr, pattern: &Expr) -> SqlResult<Option<BoundExpr>> {
        let Some(Value::Text(pattern_text)) = pattern.as_const() else { return Ok(None) };
        let ends_in_escape = pattern_text.chars().rev().take_while(|letter| *letter == '\\').count() % 2 == 1;
        // Arrow makes a regular expression of the pattern, and nothing can cancel its search. Each `_` may double the
        // states of that, which makes the search slow.
        let is_simple = pattern_text.len() <= 256 && pattern_text.matches('_').count() <= 8;
        if ends_in_escape || !is_simple {
            return Ok(None);
        }

        let text = self.bind_scalar(text)?;
        // Arrow's LIKE is not used for ILIKE or for char(n). The trailing blanks of char(n) matter to LIKE, but are not
        // stored.
        if text.form.pg_type == PgType::Bpchar || body.contains("ic") {
            return Ok(None);
        }

        let like = Like {
            negated: body.contains("nlike"),
            expr: Box::new(text.expr),
            pattern: Box::new(lit(pattern_text.clone())),
            escape_char: None,
            case_insensitive: false,
        };
        Ok(Some(boolean_expr(Df::Like(like))))
    }
}

/// Returns the function name, the document and the key of `document -> 'key'` or `document ->> 'key'`.
pub(super) fn jsonb_field(expr: &Expr) -> Option<(&'static str, &Expr, &str)> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let [document, Expr { kind: ExprKind::Const(Value::Text(key)), .. }] = &call.args[..] else { return None };
    let body = tree::function(call.oid).filter(|function| !function.asks)?.body;
    let is_field = matches!(body, "jsonb_object_field" | "jsonb_object_field_text") && jsonb::is_plain_key(key);
    is_field.then_some((body, document, key.as_str()))
}

fn has_coalesce(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, depth| (depth == 0 && matches!(expr.kind, ExprKind::Coalesce(_))).then_some(())).is_some()
}

fn is_row_type(oid: u32) -> bool {
    tree::is_row_type(oid)
}

/// Returns the column type of a value after a binary-compatible cast. A numeric keeps its fixed scale.
fn relabelled_type(from: ColumnType, to: ColumnType) -> ColumnType {
    let same = from.pg_type == to.pg_type && from.pg_type == PgType::Numeric;
    if same { from } else { to }
}

/// Returns an Arrow cast to `to` if it is a widening cast that cannot fail.
fn widening_cast(inner: &BoundExpr, to: ColumnType) -> Option<BoundExpr> {
    let from = inner.form.pg_type;
    let cast_to = |form: ColumnType| BoundExpr { expr: cast(inner.expr.clone(), data_type(form)), form };
    match (from, to.pg_type) {
        (PgType::Int2, PgType::Int4 | PgType::Int8)
        | (PgType::Int4, PgType::Int8)
        | (PgType::Int2 | PgType::Int4 | PgType::Int8, PgType::Float8)
        | (PgType::Float4, PgType::Float8) => Some(cast_to(to)),
        (PgType::Numeric, PgType::Float8) if inner.form.precision_scale()?.0 <= FLOAT_DIGITS => Some(cast_to(to)),
        (integer, PgType::Numeric) => integer_digits(integer).map(|digits| cast_to(numeric_type(digits, 0))),
        // char(n) is stored without its trailing blanks, which is exactly what the cast removes.
        (PgType::Bpchar, PgType::Text | PgType::Varchar) if inner.form.max_characters().is_some() => {
            Some(BoundExpr { expr: inner.expr.clone(), form: to })
        }
        _ => None,
    }
}

/// Binds `+ - * / %` on numbers as a vectorised operation with PostgreSQL's errors; `None` if the interpreter must
/// evaluate it.
fn bind_arithmetic(
    operator: Operator,
    a: &BoundExpr,
    b: &BoundExpr,
    result_type: ColumnType,
) -> SqlResult<Option<BoundExpr>> {
    let all_are = |test: fn(PgType) -> bool| test(a.form.pg_type) && test(b.form.pg_type) && test(result_type.pg_type);
    let is_float = |pg_type| matches!(pg_type, PgType::Float4 | PgType::Float8);
    let form = if all_are(PgType::is_integer) || all_are(is_float) {
        result_type
    } else {
        let (Some((p, s)), Some((q, t))) = (a.form.precision_scale(), b.form.precision_scale()) else {
            return Ok(None);
        };
        match operator {
            Operator::Plus | Operator::Minus if (p - s).max(q - t) + s.max(t) < MAX_PRECISION => {
                numeric_type((p - s).max(q - t) + s.max(t) + 1, s.max(t))
            }
            Operator::Multiply if s + t <= MAX_PRECISION => numeric_type(p.saturating_add(q).min(MAX_PRECISION), s + t),
            // Leave numeric division to the interpreter. PostgreSQL chooses each quotient's scale separately, so no
            // fixed scale fits.
            _ => return Ok(None),
        }
    };

    let left = data_type(a.form);
    let right = data_type(b.form);
    let computed =
        arithmetic::call(operator, a.expr.clone(), b.expr.clone(), &left, &right).map_err(from_datafusion)?;
    let expr = if form.pg_type == PgType::Numeric || form.pg_type.is_integer() {
        cast(computed, data_type(form))
    } else {
        computed
    };
    Ok(Some(BoundExpr { expr, form }))
}

/// The Arrow type of a row count.
pub(super) const COUNT: DataType = DataType::Int64;
