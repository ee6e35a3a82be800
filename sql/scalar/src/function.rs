//! Operators and casts on `Datum` values. They are resolved and evaluated by the crate `pg`, which implements
//! PostgreSQL's types and functions. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, PgType, values},
};
use pg::{Builtin, CastContext};

use super::Env;

/// An operator or a cast, with the types of its arguments.
#[derive(Clone, Debug)]
pub struct Function {
    builtin: Arc<Builtin>,
    /// The argument types; there are one or two.
    pub takes: Vec<ColumnType>,
    /// The result type.
    pub gives: ColumnType,
}

impl Function {
    /// Returns whether this is an operator `=`.
    pub fn is_equality(&self) -> bool {
        self.builtin.name == "="
    }

    /// The operator that PostgreSQL chooses for these operands. `None` when there is no such operator, or several.
    pub fn operator(name: &'static str, operands: &[PgType]) -> Option<Function> {
        let builtin = analyzer::builtin_operator(name, &Vec::from_iter(operands.iter().map(|operand| operand.oid())))?;
        let type_of = |oid: &u32| Some(PgType::from_oid(*oid).filter(|pg_type| pg_type.is_known())?.plain());
        let takes = builtin.takes.iter().map(type_of).collect::<Option<_>>()?;
        Some(Function { takes, gives: type_of(&builtin.gives)?, builtin })
    }

    /// Returns the cast between two types. Returns `None` if `context` allows no such cast, or if `Datum` holds one of
    /// the types only as opaque bytes ([`PgType::is_known`]).
    pub fn cast(from: ColumnType, to: ColumnType, context: CastContext) -> Option<Function> {
        let are_known = from.pg_type.is_known() && to.pg_type.is_known();
        let builtin = are_known.then(|| Builtin::cast(from.pg_type.oid(), (to.pg_type.oid(), to.type_mod), context))?;
        Some(Function { builtin: Arc::new(builtin?), takes: vec![from], gives: to })
    }

    /// Returns the operator's symbol, such as `+`; empty for a cast.
    pub fn name(&self) -> &'static str {
        self.builtin.name
    }

    /// Returns whether the result is independent of settings and time.
    pub fn is_immutable(&self) -> bool {
        self.builtin.is_immutable
    }

    /// Calls the function; the result is NULL if an argument is. Errors match PostgreSQL's: 22003, 22012, 22P02 and the
    /// like.
    pub fn call(&self, arguments: &[Datum], env: &Env<'_>) -> SqlResult<Datum> {
        if arguments.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        let value = |at: usize| values::value(&arguments[at], self.takes[at]);
        let session_snapshot = || values::session_snapshot(env.settings, env.now_us);
        let result = match arguments.len() {
            1 => self.builtin.call(&[value(0)?], session_snapshot),
            _ => self.builtin.call(&[value(0)?, value(1)?], session_snapshot),
        };
        values::narrow_datum(result?, self.gives)
    }
}
