//! Applies collations to an analysed statement, so that the layers below need only compare bytes.
//!
//! ```text
//!   pass      walks a statement, and finds the order of rows and other containers, which have no collation
//!   lower     rewrites the operations that depend on a collation
//!   runtime   the functions that the rewritten operations call; `substrings` has those that search in a text
//! ```

mod lower;
mod pass;
pub(crate) mod runtime;
mod substrings;
pub(crate) mod values;

use regexp::ClassUse;
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    catalog::Catalog,
    collation::{C, Collator, KEY_FUNCTION, PREFIX_FUNCTION},
    functions::{native::patterns, overrides},
    node::{Expr, ExprKind, Func, Query},
    oids::{self, OWN_FUNCTIONS, is_user_defined},
};

use pass::CollationPass;

pub use pass::ExprCollation;

/// `pg_proc.oid` of `pg_collation_for`, which implements COLLATION FOR.
const COLLATION_FOR: u32 = 3162;

/// An SQL function is analysed and cached for the types of its arguments. So a call passes its collation as an extra
/// argument with a made-up type. That of a user-defined collation is its own oid, which no type has.
fn collation_to_type(collation: u32) -> u32 {
    if is_user_defined(collation) { collation } else { oids::COLLATION_TYPES.start + collation }
}

fn type_to_collation(type_oid: u32) -> Option<u32> {
    if oids::COLLATION_TYPES.contains(&type_oid) {
        return Some(type_oid - oids::COLLATION_TYPES.start);
    }
    let may_be_collation = is_user_defined(type_oid) && crate::catalog::type_of(type_oid).is_none();
    may_be_collation.then(|| crate::catalog::collation(type_oid)).flatten().map(|_| type_oid)
}

/// For a call of a user-defined function, returns the argument types without the one that [`apply_to_query`] added, and the oid
/// of the collation that it stands for.
pub fn split_routine_collation(declared: usize, types: &[u32]) -> (&[u32], Option<u32>) {
    match types.get(declared).copied().and_then(type_to_collation) {
        Some(collation) => (&types[..declared], Some(collation)),
        None => (types, None),
    }
}

/// Returns true if values of this type are the extra argument by which a user-defined function learns its collation.
pub(crate) fn is_collation_type(type_oid: u32) -> bool {
    type_to_collation(type_oid).is_some()
}

/// The rules for the cases and classes of letters under which a built-in function runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CharacterRules {
    /// Those of the locale `C.UTF-8`, and of most other locales of the C library.
    Unicode,
    /// Only ASCII letters have a case and a class, as under "C".
    Ascii,
    /// Those of a collator that [has its own](Collator::has_special_casing).
    Of(Collator),
}

impl CharacterRules {
    /// Returns the rules that the last argument of a built-in function names, if [`apply_to_query`] has added it.
    fn from_argument(function: u32, last: Option<&Value>) -> Self {
        match last {
            Some(last @ (Value::Oid(_) | Value::Int8(_))) if overrides::uses_collation(function) => {
                Self::named_by(last)
            }
            _ => CharacterRules::Unicode,
        }
    }

    fn named_by(argument: &Value) -> Self {
        match argument {
            Value::Oid(C) => CharacterRules::Ascii,
            Value::Int8(_) => Collator::from_argument(argument).map_or(CharacterRules::Unicode, CharacterRules::Of),
            _ => CharacterRules::Unicode,
        }
    }

    /// Like [`split_character_rules`], for a function that is known to use the collation.
    pub(crate) fn split_off(arguments: &[Value]) -> (&[Value], Self) {
        let rules = arguments.last().map_or(CharacterRules::Unicode, Self::named_by);
        (&arguments[..arguments.len() - usize::from(rules != CharacterRules::Unicode)], rules)
    }
}

/// Splits the arguments of a built-in function into those that the user wrote, and the rules for letters.
pub(crate) fn split_character_rules(function: u32, arguments: &[Value]) -> (&[Value], CharacterRules) {
    let cases = CharacterRules::from_argument(function, arguments.last());
    (&arguments[..arguments.len() - usize::from(cases != CharacterRules::Unicode)], cases)
}

/// Returns true if the last argument of a call names rules for letters that make no difference for ASCII texts.
pub(crate) fn is_ascii_neutral(call: &Func) -> bool {
    match CharacterRules::from_argument(call.oid, call.args.last().and_then(Expr::as_const)) {
        CharacterRules::Unicode => false,
        CharacterRules::Ascii => true,
        CharacterRules::Of(_) if class_use(call) == ClassUse::Everywhere => false,
        CharacterRules::Of(collator) => !collator.is_turkic(),
    }
}

/// Returns for which texts the result of a call may depend on the character classes of a regular expression.
fn class_use(call: &Func) -> ClassUse {
    let function = overrides::array_match_function(call).unwrap_or(overrides::original_oid(call.oid));
    match written_arguments(call) {
        _ if !patterns::takes_regex(function) => ClassUse::None,
        // Only a constant without flags can be read here.
        [_, pattern] => pattern.as_const().and_then(Value::as_str).map_or(ClassUse::Everywhere, regexp::class_use),
        _ => ClassUse::Everywhere,
    }
}

/// Returns the arguments of a call without the one that names a collation.
pub fn written_arguments(call: &Func) -> &[Expr] {
    let Some((last, rest)) = call.args.split_last() else { return &[] };
    let is_added = type_to_collation(last.ty).is_some()
        || (overrides::is_override(call.oid) && runtime::implementation(overrides::original_oid(call.oid)).is_some())
        || CharacterRules::from_argument(call.oid, last.as_const()) != CharacterRules::Unicode;
    if is_added { rest } else { &call.args }
}

/// If `expr` only converts a value to or from the form in which its collation compares it, returns that value.
pub fn uncollated_operand(expr: &Expr) -> Option<&Expr> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let conversions = [KEY_FUNCTION, PREFIX_FUNCTION, runtime::UNPREFIXED].map(|offset| OWN_FUNCTIONS + offset);
    call.args.first().filter(|_| conversions.contains(&call.oid))
}

/// Applies the collations of a statement. Must run after FlareDB's replacement functions have been substituted. Returns
/// the collations of its result columns. Fails with 42P22 for a sort key with conflicting ones.
pub(crate) fn apply_to_query(query: &mut Query, catalog: &dyn Catalog) -> Result<Vec<ExprCollation>> {
    CollationPass::new(catalog).visit_query(query)
}

/// Like [`apply_to_query`], for an expression that stands alone.
pub(crate) fn apply_to_expression(expr: &mut Expr, catalog: &dyn Catalog) -> Result<ExprCollation> {
    CollationPass::new(catalog).visit_expr(expr)
}

/// Returns the collator of the values of a type, unless something else gives them a collation.
pub fn collator_of_type(type_oid: u32, catalog: &dyn Catalog) -> Option<Collator> {
    CollationPass::new(catalog).type_collation(type_oid).collator()
}

/// Builds an expression of the operand's type that fails with the message of `error` unless the operand is NULL.
fn error_expr(operand: Expr, error: &Error) -> Expr {
    let is_conflict = error.state() == SqlState::INDETERMINATE_COLLATION;
    let function = if is_conflict { runtime::CONFLICT } else { runtime::REFUSAL };
    let type_oid = operand.ty;
    let args = vec![operand, Expr::new(ExprKind::Const(Value::text(error.message())), oid::TEXT)];
    Expr::new(ExprKind::Func(overrides::plain_call(OWN_FUNCTIONS + function, args)), type_oid)
}

/// Returns the name of a built-in function, or of the one that FlareDB's function replaces. Empty for any other.
fn builtin_name(function: u32) -> &'static str {
    let function = Some(overrides::original_oid(function)).filter(|original| *original < crate::oids::FIRST_USER);
    function.and_then(builtin::proc_by_oid).map_or("", |row| row.name)
}

/// Replaces `expr` with `make(expr)`.
fn replace(expr: &mut Expr, make: impl FnOnce(Expr) -> Expr) {
    *expr = make(std::mem::replace(expr, Expr::constant(Value::Null, 0, -1, None)));
}

/// Returns the collator if different texts can be equal under it.
fn nondeterministic_collator(collator: Option<Collator>) -> Option<Collator> {
    collator.filter(|candidate| !candidate.is_deterministic())
}
