//! Built-in operators and casts that can be called without an analysed statement. Each is resolved once for its operand
//! types, then called for each row.
//!
//! The fast path for simple lookups by key uses them, so that its operators behave exactly like those of the general
//! executor (PostgreSQL manual, 10.2 and 10.4).

use std::sync::LazyLock;

use rupg_common::Result;
use rupg_func::{Call, Kernel};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Value, oid};

use crate::{
    SessionSnapshot,
    catalog::CastMethod,
    functions::overrides,
    runtime::Runtime,
    tree::{self, Expr, ExprKind},
};

pub use crate::catalog::CoercionContext as CastContext;

/// The types whose text form depends on a setting (`extra_float_digits` or `bytea_output`), although `pg_proc` declares
/// their output functions immutable.
const SHOWN_BY_SETTINGS: [u32; 3] = [oid::FLOAT4, oid::FLOAT8, oid::BYTEA];

/// The `pg_proc.oid` of `setseed`.
const SETSEED: u32 = 1599;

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
    /// Returns the operator `name` that an analysed expression applies, or `None` if it cannot be called in this way.
    pub fn of_operator(name: &'static str, expr: &Expr) -> Option<Builtin> {
        let ExprKind::Func(call) = &expr.kind else { return None };
        let takes = call.args.iter().map(|argument| argument.ty).collect();
        Some(Builtin::new(name, takes, expr.ty, vec![Step::function(call.oid, &[])?]))
    }

    /// Returns the cast between two built-in non-array types, or `None` if the context allows no cast. `type_mod` is −1
    /// if there is no modifier.
    pub fn cast(from: u32, (to, type_mod): (u32, i32), context: CastContext) -> Option<Builtin> {
        let modifier = |type_mod| [Value::Int4(type_mod), Value::Bool(context == CastContext::Explicit)];
        let mut steps = match tree::builtin_cast(from, to, context)? {
            CastMethod::Function(function) => vec![Step::function(function, &modifier(-1))?, Step::Relabel(to)],
            CastMethod::Binary => vec![Step::Relabel(to)],
            CastMethod::InOut => vec![Step::ViaText(from, to)],
        };
        if let Some(length) = builtin::cast(to, to).filter(|_| type_mod >= 0) {
            steps.push(Step::function(length.func, &modifier(type_mod))?);
        }
        Some(Builtin::new("", vec![from], to, steps))
    }

    /// Runs the kernel of `setseed`. Fails with 22023 unless `seed` is from -1 to 1.
    pub fn seed_random(seed: f64) -> Result<()> {
        let found = builtin::proc_by_oid(SETSEED).zip(crate::functions::compat::kernels::for_function(SETSEED));
        let (row, kernel) = found.ok_or_else(|| rupg_common::Error::internal("setseed has no kernel"))?;
        NO_SESSION
            .with(|runtime| Step::Function(row, kernel, Vec::new()).run(&[Value::Float8(seed)], runtime).map(drop))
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
        if self.is_immutable { NO_SESSION.with(run) } else { run(&Runtime::without_catalog(&session_snapshot())) }
    }
}

impl Step {
    /// Builds a `Step` that calls the built-in function `oid`. Its arguments after the first are taken from
    /// `constants`; surplus constants are ignored. Returns `None` if the function is not strict, or if FlareDB has its
    /// own version of it.
    fn function(oid: u32, constants: &[Value]) -> Option<Step> {
        let row = builtin::proc_by_oid(oid).filter(|row| row.strict && !overrides::is_replaced(oid))?;
        let constants = constants.iter().take(row.argtypes.len() - 1).cloned().collect();
        Some(Step::Function(row, crate::functions::compat::kernels::for_function(oid)?, constants))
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
                let run = |arguments: &[Value]| {
                    crate::functions::native::body(row.oid).cost.admit(&call, arguments)?;
                    kernel(&call, arguments)
                };
                if constants.is_empty() { run(arguments) } else { run(&[arguments, constants].concat()) }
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
