//! Compiles an analysed expression to a [`CompiledExpr`], and arranges caching for subexpressions that are the same for all
//! rows.

use rupg_common::Result;
use rupg_func::Session;
use rupg_pgcatalog::builtin;
use rupg_types::{USECS_PER_DAY, Value, oid};

use super::{
    coercion::relabel,
    environment::{MemoKey, SubplanId},
    function,
    function::Function,
    node::{CompiledExpr, eval_all, malformed_expr_error, with_evaluated_pair},
};
use crate::{
    Runtime,
    collation::Collator,
    functions::overrides,
    oids::FIRST_USER,
    tree::{Expr, ExprKind, Func, FuncForm, SqlValue, Volatility},
};

/// Compiles expressions into trees of closures.
#[derive(Clone, Copy)]
pub(super) struct Compiler<'a> {
    pub runtime: &'a Runtime<'a>,
    /// Whether to cache the results of subexpressions that are the same for all rows. False inside an expression that
    /// is already cached as a whole.
    memoizes: bool,
}

impl<'a> Compiler<'a> {
    pub fn root(expr: &Expr, runtime: &'a Runtime<'a>) -> Result<CompiledExpr> {
        runtime.activate();
        let memoizes = volatility(expr, 0) == Volatility::Volatile;
        Compiler { runtime, memoizes }.compile_by_kind(expr)
    }

    pub fn compile(self, expr: &Expr) -> Result<CompiledExpr> {
        Ok(match self.compile_with_key(expr)? {
            (CompiledExpr::Computation(compute), Some(key)) if !is_cheap(expr) => {
                CompiledExpr::computation(move |scope| scope.memoize_value(key, |scope| compute(scope)))
            }
            (node, _) => node,
        })
    }

    /// Compiles an expression. If its value is the same for all rows, also returns a key under which it can be cached.
    pub fn compile_with_key(self, expr: &Expr) -> Result<(CompiledExpr, Option<MemoKey>)> {
        match self.memoizes.then(|| volatility(expr, 0)) {
            None | Some(Volatility::Volatile) => Ok((self.compile_by_kind(expr)?, None)),
            Some(level) => {
                let key = MemoKey::new(level == Volatility::Stable);
                Ok((Compiler { memoizes: false, ..self }.compile_by_kind(expr)?, Some(key)))
            }
        }
    }

    pub fn compile_all<'b>(self, exprs: impl IntoIterator<Item = &'b Expr>) -> Result<Vec<CompiledExpr>> {
        exprs.into_iter().map(|expr| self.compile(expr)).collect()
    }

    /// Looks up a binary function and compiles its two operands.
    pub fn operator(self, function: u32, operands: &[Expr], result: u32) -> Result<(Function, [CompiledExpr; 2])> {
        let [left, right] = operands else { return Err(malformed_expr_error("an operator without two operands")) };
        let function = Function::new(function, vec![left.ty, right.ty], result, self.runtime)?;
        Ok((function, [self.compile(left)?, self.compile(right)?]))
    }

    fn compile_by_kind(self, expr: &Expr) -> Result<CompiledExpr> {
        match &expr.kind {
            ExprKind::Const(value) => super::copy_of(value).map(CompiledExpr::Constant),
            ExprKind::Param(number) => Ok(CompiledExpr::Parameter(number.wrapping_sub(1))),
            ExprKind::Var(var) => Ok(CompiledExpr::Register(var.relation)),
            &ExprKind::SubColumn(id) => Ok(CompiledExpr::Subplan(SubplanId(id as u32))),
            ExprKind::CaseTest => Ok(CompiledExpr::Placeholder),
            // A domain check is evaluated over a row whose only column is the value.
            ExprKind::DomainValue => Ok(CompiledExpr::Register(0)),
            ExprKind::Func(call) => self.compile_call(call, expr.ty),
            ExprKind::Collate(operand, _) => self.compile(operand),
            ExprKind::ConvertRow(row, _) => self.convert_row(row, expr.ty),
            &ExprKind::SqlValue(which) => {
                Ok(CompiledExpr::computation(move |scope| eval_sql_value_function(which, scope.runtime())))
            }
            ExprKind::Relabel(operand, _) => self.compile(operand).map(|node| relabel(node, operand.ty, expr.ty)),
            ExprKind::CoerceViaIo(operand, _) => self.cast_via_text(operand, expr.ty),
            ExprKind::ArrayCoerce { arg, element, .. } => self.cast_elements(arg, element),
            ExprKind::CoerceToDomain(operand, _) => self.cast_to_domain(operand, expr.ty),
            ExprKind::Subscript(subscript) if subscript.container.ty == oid::JSONB => match &subscript.assign {
                Some(source) => self.jsonb_assignment(subscript, source),
                None => self.jsonb_read_subscript(expr),
            },
            ExprKind::Subscript(subscript) => self.subscript(subscript),
            ExprKind::Bool(operator, operands) => self.logical(*operator, operands),
            ExprKind::NullTest(operand, is_null) => self.null_test(operand, *is_null),
            ExprKind::BooleanTest(operand, test) => self.boolean_test(operand, *test),
            ExprKind::Case(case) => self.case(case),
            ExprKind::Coalesce(operands) => self.coalesce(operands),
            ExprKind::MinMax { greatest, less, args } => self.extreme(*greatest, *less, args, expr.ty),
            ExprKind::NullIf { equal, args, .. } => self.null_if(*equal, args),
            ExprKind::Distinct { equal, not, args, .. } => self.distinct(*equal, *not, args),
            ExprKind::RowCompare(comparison) => self.row_comparison(comparison),
            ExprKind::ScalarArrayOp { func, any, args, .. } => self.array_test(*func, *any, args),
            ExprKind::Row(fields, _) => self.row(fields, None),
            ExprKind::JoinRow(row) => self.row(&row.fields, Some(row.names.as_slice().into())),
            ExprKind::Array { multidims, elements, .. } => self.array(elements, *multidims),
            ExprKind::FieldSelect(row, field) => self.field(row, *field),
            ExprKind::FieldStore(store) => self.field_store(store),
            ExprKind::Xml(xml) => self.xml(xml),
            ExprKind::JsonValue(value) => self.compile(&value.formatted),
            ExprKind::JsonCtor(constructor) => self.json_constructor(constructor),
            ExprKind::IsJson(test) => self.is_json(test),
            ExprKind::JsonExpr(call) => self.json_query(call),
            ExprKind::JsonTable(table) => self.json_table(table),
            ExprKind::XmlTable(table) => self.xml_table(table),
            ExprKind::CurrentOf(_) | ExprKind::Default | ExprKind::MergeAction | ExprKind::NamedArg(_) => {
                Err(malformed_expr_error("a part that was not rewritten"))
            }
            ExprKind::SubLink(_) => Err(malformed_expr_error("a subquery that was not planned")),
            ExprKind::Agg(_) | ExprKind::Window(_) | ExprKind::Grouping(_) => {
                Err(malformed_expr_error("a misplaced aggregate"))
            }
        }
    }

    fn compile_call(self, call: &Func, result: u32) -> Result<CompiledExpr> {
        if call.retset {
            pg_bail!(FEATURE_NOT_SUPPORTED, "set-valued function called in context that cannot accept a set");
        }

        if let Some(([left, right], collator, test)) = Collator::of_comparison(call) {
            let texts = [self.compile(&left)?, self.compile(&right)?];
            return Ok(CompiledExpr::predicate(move |scope| {
                with_evaluated_pair(&texts, scope, |left, right, _| {
                    Ok(left.as_str().zip(right.as_str()).map(|(left, right)| test(collator.compare(left, right))))
                })
            }));
        }

        if let Some(read) = self.jsonb_read_call(call)? {
            return Ok(read);
        }

        // A cast function may return a type that is only binary-compatible with the cast's target. For example, the
        // cast from `int2` to `oid` calls `int4(int2)`.
        let declared = function::catalog_row(call.oid, self.runtime)?.result;
        let is_cast = matches!(call.form, FuncForm::ExplicitCast | FuncForm::ImplicitCast);
        let returned = if is_cast && declared == oid::INT4 { declared } else { result };
        let function = Function::of_call(call, returned, self.runtime)?;
        if function.borrows_arguments() {
            return self.call_with_borrowed_arguments(function, &call.args);
        }
        Ok(relabel(call_node(function, self.compile_all(&call.args)?), returned, result))
    }

    fn call_with_borrowed_arguments(self, function: Function, arguments: &[Expr]) -> Result<CompiledExpr> {
        let arguments = arguments.iter().map(|argument| self.place(argument)).collect::<Result<Vec<_>>>()?;
        Ok(CompiledExpr::computation(move |scope| {
            let places = arguments.iter().map(|argument| argument.evaluate(scope)).collect::<Result<Vec<_>>>()?;
            let operands = places.iter().map(|place| place.read(scope)).collect::<Result<Vec<_>>>()?;
            let result = function.call_with_operands(&operands, scope.runtime());

            if function.may_change_settings()
                && let Some(memo) = scope.environment.memo()
            {
                memo.forget_settings();
            }
            result
        }))
    }
}

fn call_node(function: Function, arguments: Vec<CompiledExpr>) -> CompiledExpr {
    if function.may_change_settings() {
        return CompiledExpr::computation(move |scope| {
            let result = function.call(&eval_all(&arguments, scope)?, scope.runtime());
            if let Some(memo) = scope.environment.memo() {
                memo.forget_settings();
            }
            result
        });
    }

    match <[CompiledExpr; 2]>::try_from(arguments).map_err(<[CompiledExpr; 1]>::try_from) {
        Ok(pair) if function.result == oid::BOOL => CompiledExpr::predicate(move |scope| {
            with_evaluated_pair(&pair, scope, |left, right, scope| function.test(left, right, scope.runtime()))
        }),
        Ok(pair) => CompiledExpr::computation(move |scope| {
            with_evaluated_pair(&pair, scope, |left, right, scope| function.call_binary(left, right, scope.runtime()))
        }),
        Err(Ok([argument])) => CompiledExpr::computation(move |scope| {
            argument.inspect(scope, |value, scope| function.call_unary(value, scope.runtime()))
        }),
        Err(Err(all)) => {
            CompiledExpr::computation(move |scope| function.call(&eval_all(&all, scope)?, scope.runtime()))
        }
    }
}

/// Returns true for pure integer arithmetic, which is cheaper to recompute than to look up in the cache.
pub(super) fn is_cheap(expr: &Expr) -> bool {
    matches!(expr.ty, oid::INT2 | oid::INT4 | oid::INT8) && expr.children().into_iter().all(is_cheap)
}

/// Returns how an expression's value can change while one statement runs: not at all (`Immutable`), only if a setting
/// changes (`Stable`), or from row to row (`Volatile`).
///
/// User-defined functions count as `Volatile`, so that a cached result never replaces a call to one.
fn volatility(expr: &Expr, depth: usize) -> Volatility {
    /// The maximum depth to examine. The compiler calls `volatility` at each level of an expression, so without a
    /// limit the total cost would be quadratic.
    const MAX_DEPTH: usize = 8;

    let own_level = match &expr.kind {
        ExprKind::Const(_) | ExprKind::Param(_) => return Volatility::Immutable,
        _ if depth == MAX_DEPTH => return Volatility::Volatile,
        ExprKind::ArrayCoerce { arg, element, .. } if is_cheap(element) || element.ty == oid::TEXT => {
            return Volatility::Stable.max(volatility(arg, depth + 1));
        }
        ExprKind::Relabel(..) | ExprKind::Array { .. } | ExprKind::Coalesce(_) => Volatility::Immutable,
        ExprKind::SqlValue(SqlValue::CurrentDate) => Volatility::Stable,
        ExprKind::SqlValue(SqlValue::CurrentTimestamp(_) | SqlValue::LocalTimestamp(_)) => Volatility::Stable,
        ExprKind::Func(call) if overrides::original_oid(call.oid) < FIRST_USER => {
            match (builtin::proc_by_oid(overrides::original_oid(call.oid)).map(|row| row.volatile), expr.ty) {
                (Some(b'i'), ..FIRST_USER) => Volatility::Immutable,
                (Some(b's'), oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ | oid::TSQUERY) => Volatility::Stable,
                _ => return Volatility::Volatile,
            }
        }
        // A cast to an extension's type counts as immutable, but may read its text by the session's settings.
        ExprKind::Func(call) if crate::extensions::immutable_kernel(call.oid).is_some() => Volatility::Stable,
        ExprKind::Func(call) if crate::extensions::postgis::describes_column(call.oid) => Volatility::Stable,
        _ => return Volatility::Volatile,
    };

    expr.children().into_iter().map(|child| volatility(child, depth + 1)).fold(own_level, Volatility::max)
}

/// Evaluates an SQL value function, such as CURRENT_DATE or CURRENT_USER (manual, 9.9.5 and 9.26).
fn eval_sql_value_function(which: SqlValue, session: &Runtime<'_>) -> Result<Value> {
    let local = || rupg_func::local_time(session, session.transaction_start());
    let timestamp = |micros, digits: Option<i32>| rupg_types::adjust_timestamp(micros, digits.unwrap_or(6));
    let time = |micros: i64, digits: Option<i32>| {
        rupg_types::adjust_time(micros.rem_euclid(USECS_PER_DAY), digits.unwrap_or(6))
    };

    Ok(match which {
        SqlValue::CurrentTimestamp(digits) => Value::TimestampTz(timestamp(session.transaction_start(), digits)?),
        SqlValue::LocalTimestamp(digits) => Value::Timestamp(timestamp(local()?.0, digits)?),
        SqlValue::CurrentDate => Value::Date(local()?.0.div_euclid(USECS_PER_DAY) as i32),
        SqlValue::LocalTime(digits) => Value::Time(time(local()?.0, digits)),
        SqlValue::CurrentTime(digits) => local().map(|(micros, east)| Value::TimeTz(time(micros, digits), -east))?,
        SqlValue::User | SqlValue::CurrentUser | SqlValue::CurrentRole => {
            session.authority().map_or(Ok(()), |authority| authority.check_user_exists())?;
            Value::text(session.user())
        }
        SqlValue::SessionUser => {
            session.authority().map_or(Ok(()), |authority| authority.check_session_user_exists())?;
            Value::text(session.session_user())
        }
        SqlValue::CurrentCatalog => Value::text(session.database()),
        SqlValue::CurrentSchema => overrides::current_schema(session),
    })
}
