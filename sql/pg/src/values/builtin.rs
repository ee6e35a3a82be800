//! Built-in operators and casts that can be called without an analysed statement. Each is resolved once for its operand
//! types, then called for each row.
//!
//! The fast path for simple lookups by key uses them, so that its operators behave exactly like those of the general
//! executor (PostgreSQL manual, 10.2 and 10.4).

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock, PoisonError, RwLock},
};

use rupg_analyze::{Env, ExprKind, Params, Path};
use rupg_common::Result;
use rupg_func::{Call, Kernel};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog, SessionSnapshot, compat::version::errors, functions::overrides, parse::parsed::parse,
    runtime::Runtime,
};

pub use rupg_analyze::Context as CastContext;

/// The types whose text form depends on a setting (`extra_float_digits` or `bytea_output`), although `pg_proc` declares
/// their output functions immutable.
const SHOWN_BY_SETTINGS: [u32; 3] = [oid::FLOAT4, oid::FLOAT8, oid::BYTEA];

/// A cache of resolved operators, by name and operand types. It stays small, because callers use few operators and only
/// built-in types.
type OperatorCache = BTreeMap<(&'static str, Vec<u32>), Option<Arc<Builtin>>>;
static OPERATORS: RwLock<OperatorCache> = RwLock::new(BTreeMap::new());

static NO_FACTS: LazyLock<SessionSnapshot> = LazyLock::new(SessionSnapshot::default);

thread_local! {
    /// The runtime for immutable functions, which need no session.
    static NO_SESSION: Runtime<'static> = Runtime::without_catalog(&NO_FACTS);
}

/// An operator or a cast, resolved for given types. It is strict: the caller must return NULL itself if an argument is
/// NULL.
#[derive(Debug)]
pub struct Builtin {
    /// The operator's name; empty for a cast.
    pub name: &'static str,
    /// `pg_type.oid` of each argument.
    pub takes: Vec<u32>,
    /// `pg_type.oid` of the result.
    pub gives: u32,
    /// True if the result depends only on the arguments, not on session settings or the current time.
    pub is_immutable: bool,
    /// The chain of calls and casts. The first step takes the arguments, and each later step the previous result.
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    /// A call of a built-in function. Holds its `pg_proc` row, its implementation, and any constant arguments that
    /// follow the first argument.
    Function(&'static ProcRow, Kernel, Vec<Value>),
    /// A binary-compatible cast to this type.
    Relabel(u32),
    /// A cast through text: calls the first type's output function, then the second type's input function.
    ViaText(u32, u32),
}

impl Builtin {
    /// Returns the operator that PostgreSQL chooses for one or two operands of built-in types, or `None` if there is
    /// none or the choice is ambiguous. `oid::UNKNOWN` represents an untyped literal.
    pub fn operator(name: &'static str, operands: &[u32]) -> Option<Arc<Builtin>> {
        let key = (name, operands.to_vec());
        if let Some(cached) = OPERATORS.read().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return cached.clone();
        }
        let resolved = Builtin::resolve_uncached(name, operands).map(Arc::new);
        OPERATORS.write().unwrap_or_else(PoisonError::into_inner).insert(key, resolved.clone());
        resolved
    }

    fn resolve_uncached(name: &'static str, operands: &[u32]) -> Option<Builtin> {
        let text = if operands.len() == 1 { format!("SELECT {name} $1") } else { format!("SELECT $1 {name} $2") };
        let types = operands.iter().map(|oid| if *oid == oid::UNKNOWN { 0 } else { *oid }).collect();
        let (statement, names) = (parse(&text).ok()?.pop()?, AnalyzerCatalog::new());
        let parameters = Params { types, variable: true };
        let query =
            rupg_analyze::analyze(&statement.node, &Runtime::for_analysis(&NO_FACTS, &names), &parameters).ok()?;
        let expr = &query.targets.first()?.expr;
        let ExprKind::Func(call) = &expr.kind else { return None };
        let takes = call.args.iter().map(|argument| argument.ty).collect();
        Some(Builtin::new(name, takes, expr.ty, vec![Step::function(call.oid, &[])?]))
    }

    /// Returns the cast between two built-in non-array types, or `None` if the context allows no cast. `type_mod` is −1
    /// if there is no modifier.
    pub fn cast(from: u32, (to, type_mod): (u32, i32), context: CastContext) -> Option<Builtin> {
        let modifier = |type_mod| [Value::Int4(type_mod), Value::Bool(context == CastContext::Explicit)];
        let mut steps = match rupg_analyze::find_path(to, from, context) {
            Path::Func(function) => vec![Step::function(function, &modifier(-1))?, Step::Relabel(to)],
            Path::Relabel => vec![Step::Relabel(to)],
            Path::ViaIo => vec![Step::ViaText(from, to)],
            Path::None | Path::ArrayCoerce => return None,
        };
        if let Some(length) = builtin::cast(to, to).filter(|_| type_mod >= 0) {
            steps.push(Step::function(length.func, &modifier(type_mod))?);
        }
        Some(Builtin::new("", vec![from], to, steps))
    }

    fn new(name: &'static str, takes: Vec<u32>, result_type: u32, steps: Vec<Step>) -> Self {
        Builtin { name, takes, gives: result_type, is_immutable: steps.iter().all(Step::is_immutable), steps }
    }

    /// Computes the result for non-NULL arguments. `session_snapshot` supplies the session's settings, and is called
    /// only if the result depends on them.
    pub fn call(&self, arguments: &[Value], session_snapshot: impl FnOnce() -> SessionSnapshot) -> Result<Value> {
        let run = |runtime: &Runtime<'_>| {
            let first = self.steps[0].run(arguments, runtime)?;
            self.steps[1..].iter().try_fold(first, |value, step| step.run(&[value], runtime))
        };
        match self.is_immutable {
            true => NO_SESSION.with(run),
            false => run(&Runtime::without_catalog(&session_snapshot())),
        }
        .map_err(errors::reword)
    }
}

impl Step {
    /// Builds a `Step` that calls the built-in function `oid`. Its arguments after the first are taken from
    /// `constants`; surplus constants are ignored. Returns `None` if the function is not strict, or if FlareDB has its
    /// own version of it.
    fn function(oid: u32, constants: &[Value]) -> Option<Step> {
        let row = builtin::proc_by_oid(oid).filter(|row| row.strict && !overrides::is_replaced(oid))?;
        let constants = constants.iter().take(row.argtypes.len() - 1).cloned().collect();
        Some(Step::Function(row, crate::compat::kernels::for_function(oid)?, constants))
    }

    fn is_immutable(&self) -> bool {
        let is =
            |function: Option<u32>| function.and_then(builtin::proc_by_oid).is_some_and(|row| row.volatile == b'i');
        match self {
            Step::Function(row, ..) => is(Some(row.oid)),
            Step::Relabel(_) => true,
            Step::ViaText(from, to) => {
                !SHOWN_BY_SETTINGS.contains(from)
                    && is(builtin::type_by_oid(*from).map(|row| row.output))
                    && is(builtin::type_by_oid(*to).map(|row| row.input))
            }
        }
    }

    fn run(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
        match self {
            Step::Function(row, kernel, constants) => {
                let call = Call { session: runtime, args: row.argtypes, ret: row.rettype, variadic: false, want: None };
                match constants.is_empty() {
                    true => kernel(&call, arguments),
                    false => kernel(&call, &[arguments, constants].concat()),
                }
            }
            Step::Relabel(to) => Ok(match (&arguments[0], *to == oid::INT4) {
                (Value::Int4(number), false) => Value::Oid(number.cast_unsigned()),
                (Value::Oid(number), true) => Value::Int4(number.cast_signed()),
                (same, _) => same.clone(),
            }),
            Step::ViaText(from, to) => runtime.input(*to, &runtime.output(*from, &arguments[0])?, -1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_are_chosen_as_postgresql_chooses_them() {
        let chosen = |name, operands: &[u32]| {
            Builtin::operator(name, operands).map(|operator| (operator.takes.clone(), operator.gives))
        };
        assert_eq!(chosen("+", &[oid::INT2, oid::INT8]), Some((vec![oid::INT2, oid::INT8], oid::INT8)));
        assert_eq!(chosen("*", &[oid::FLOAT4, oid::NUMERIC]), Some((vec![oid::FLOAT4, oid::FLOAT8], oid::FLOAT8)));
        assert_eq!(chosen("=", &[oid::VARCHAR, oid::UNKNOWN]), Some((vec![oid::TEXT, oid::TEXT], oid::BOOL)));
        assert_eq!(chosen("-", &[oid::INT2]), Some((vec![oid::INT2], oid::INT2)));
        assert_eq!(chosen("%", &[oid::FLOAT8, oid::FLOAT8]), None);
        assert_eq!(chosen("+", &[oid::UNKNOWN, oid::UNKNOWN]), None);
    }

    #[test]
    fn the_context_decides_what_a_cast_may_do() {
        let cast =
            |value, from, to, context| Some(Builtin::cast(from, to, context)?.call(&[value], SessionSnapshot::default));
        let (varchar_2, text) = ((oid::VARCHAR, 6), || Value::text("abc"));
        assert_eq!(cast(text(), oid::TEXT, varchar_2, CastContext::Explicit).unwrap().unwrap(), Value::text("ab"));
        let refused = cast(text(), oid::TEXT, varchar_2, CastContext::Assignment).unwrap().unwrap_err();
        assert_eq!(refused.state().as_str(), "22001");
        assert!(cast(text(), oid::TEXT, (oid::INT4, -1), CastContext::Assignment).is_none());
        let as_oid = cast(Value::Int2(-1), oid::INT2, (oid::OID, -1), CastContext::Implicit);
        assert_eq!(as_oid.unwrap().unwrap(), Value::Oid(u32::MAX));
    }

    #[test]
    fn a_cast_that_reads_settings_is_not_immutable() {
        let is_immutable = |from, to| Builtin::cast(from, (to, -1), CastContext::Explicit).unwrap().is_immutable;
        assert!(is_immutable(oid::INT4, oid::TEXT) && is_immutable(oid::DATE, oid::TIMESTAMP));
        assert!(!is_immutable(oid::FLOAT8, oid::TEXT) && !is_immutable(oid::DATE, oid::TIMESTAMPTZ));
    }
}
