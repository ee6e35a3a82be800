//! Simple expressions that run without a plan: those of key plans, column defaults and split points. Pure logic,
//! without I/O.
//!
//! ```text
//!   sqlparser's Expr ──compile: columns, literals, parameters──▶ Scalar ──eval──▶ Datum
//!                          └── function: `pg` chooses and computes each operator and cast
//! ```
//!
//! The compiler supports literals, parameters, columns, arithmetic, comparisons, AND, OR, NOT, IS NULL, CASE WHEN,
//! casts and CURRENT_TIMESTAMP. A statement with any other expression runs in the executor.

mod compile;
pub mod default;
mod function;
mod stored;
pub mod type_names;

pub use self::compile::{CompileError, Compiler, StatementInputs, TypedScalar, assignment};
pub use self::function::Function;

use std::sync::{Arc, LazyLock};

use catalog::{
    error::{SqlError, SqlResult},
    types::{ColumnType, Datum, FormatSettings, PgType, Text, text},
};
use table::expression::Expression;

/// A compiled expression. Every operand has been cast to what its operator takes.
#[derive(Clone, Debug)]
pub enum Scalar {
    /// A constant.
    Literal(Datum),
    /// A string literal that is converted to its type at run time, because the value may depend on session settings.
    Input(Text, PgType),
    /// A parameter, counted from 0.
    Param(usize),
    /// A column of the row, by position.
    Column(usize),
    /// The transaction's start time, as timestamptz.
    Now,
    /// An operator or a cast, and its arguments.
    Call(Box<Function>, Vec<Scalar>),
    /// Applies a column's type modifier to a value. Fails with 22001 or 22003 if the value does not fit.
    Fit(Box<Scalar>, ColumnType),
    /// The logical AND of two conditions.
    And(Box<Scalar>, Box<Scalar>),
    /// The logical OR of two conditions.
    Or(Box<Scalar>, Box<Scalar>),
    /// The logical NOT of a condition.
    Not(Box<Scalar>),
    /// The test `operand IS NULL`.
    IsNull(Box<Scalar>),
    /// CASE WHEN: a condition, the value where it is true, and the value elsewhere.
    Case(Box<[Scalar; 3]>),
    /// An expression that has no variant of its own, evaluated by the general expression evaluator (crate `pg`).
    General(Arc<Expression>),
}

/// The inputs of an expression's evaluation.
#[derive(Clone, Copy)]
pub struct Env<'a> {
    /// The row that column references read; empty if the expression has no input row.
    pub row: &'a [Datum],
    /// The parameter values, already converted to their types.
    pub params: &'a [Datum],
    /// When the transaction began, in microseconds since 1970 UTC.
    pub now_us: i64,
    /// The session's format settings.
    pub settings: &'a FormatSettings,
}

impl<'a> Env<'a> {
    /// Returns an environment with only a row, for an expression that does not depend on a session.
    pub fn of_row(row: &'a [Datum]) -> Self {
        static SETTINGS: LazyLock<FormatSettings> = LazyLock::new(FormatSettings::default);
        Env { row, params: &[], now_us: 0, settings: &SETTINGS }
    }
}

impl Scalar {
    /// Evaluates the expression. Fails with 22003, 22012 or the error of a cast.
    pub fn eval(&self, env: &Env<'_>) -> SqlResult<Datum> {
        Ok(match self {
            Scalar::Literal(datum) => datum.clone(),
            Scalar::Input(text, pg_type) => text::parse_plain(text, *pg_type, env.settings)?,
            Scalar::Param(at) => env
                .params
                .get(*at)
                .cloned()
                .ok_or_else(|| SqlError::internal(format!("parameter ${} has no value", at + 1)))?,
            Scalar::Column(at) => env.row[*at].clone(),
            Scalar::Now => Datum::TimestampTz(env.now_us),
            Scalar::Call(function, arguments) => match &arguments[..] {
                [left, right] => function.call(&[left.eval(env)?, right.eval(env)?], env)?,
                one => function.call(&[one[0].eval(env)?], env)?,
            },
            Scalar::Fit(input, to) => to.fit(input.eval(env)?)?,
            Scalar::And(left, right) => eval_and_or(left, right, false, env)?,
            Scalar::Or(left, right) => eval_and_or(left, right, true, env)?,
            Scalar::Not(input) => input.truth(env)?.map_or(Datum::Null, |truth| Datum::Bool(!truth)),
            Scalar::IsNull(input) => Datum::Bool(input.eval(env)?.is_null()),
            Scalar::Case(parts) => parts[if parts[0].truth(env)? == Some(true) { 1 } else { 2 }].eval(env)?,
            Scalar::General(expression) if env.settings.now_us == env.now_us => {
                expression.eval(env.row, env.settings)?
            }
            Scalar::General(expression) => {
                expression.eval(env.row, &FormatSettings { now_us: env.now_us, ..env.settings.clone() })?
            }
        })
    }
    /// Evaluates a condition in SQL's three-valued logic; `None` is NULL.
    pub fn truth(&self, env: &Env<'_>) -> SqlResult<Option<bool>> {
        match self.eval(env)? {
            Datum::Bool(truth) => Ok(Some(truth)),
            Datum::Null => Ok(None),
            other => Err(SqlError::internal(format!("a condition gave a {}", other.pg_type().sql_name()))),
        }
    }
    /// Returns whether `test` holds for the expression or any subexpression. Stops at the first match.
    pub fn any(&self, test: &mut impl FnMut(&Scalar) -> bool) -> bool {
        test(self)
            || match self {
                Scalar::Call(_, arguments) => arguments.iter().any(|argument| argument.any(test)),
                Scalar::Case(parts) => parts.iter().any(|part| part.any(test)),
                Scalar::Fit(input, _) | Scalar::Not(input) | Scalar::IsNull(input) => input.any(test),
                Scalar::And(left, right) | Scalar::Or(left, right) => left.any(test) || right.any(test),
                Scalar::Literal(_)
                | Scalar::Input(..)
                | Scalar::Param(_)
                | Scalar::Column(_)
                | Scalar::Now
                | Scalar::General(_) => false,
            }
    }
    /// Returns whether the expression calls a volatile function.
    pub fn is_volatile(&self) -> bool {
        self.any(&mut |part| matches!(part, Scalar::General(expression) if expression.is_volatile()))
    }
    /// Returns whether the expression has no column reference, so that it does not depend on the row.
    pub fn is_constant(&self) -> bool {
        !self.any(&mut |part| match part {
            Scalar::General(expression) => expression.columns().next().is_some(),
            other => matches!(other, Scalar::Column(_)),
        })
    }
}

/// Evaluates AND (`decisive` is false) or OR (`decisive` is true), with short-circuiting.
fn eval_and_or(left: &Scalar, right: &Scalar, decisive: bool, env: &Env<'_>) -> SqlResult<Datum> {
    let left = left.truth(env)?;
    if left == Some(decisive) {
        return Ok(Datum::Bool(decisive));
    }
    Ok(match right.truth(env)? {
        Some(right) if right == decisive || left.is_some() => Datum::Bool(right),
        _ => Datum::Null,
    })
}
