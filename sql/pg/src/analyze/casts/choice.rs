//! Decides which user-defined casts PostgreSQL applies to the operands of a site, given their types (manual, 10.2 to
//! 10.5).

use std::collections::BTreeSet;

use rupg_analyze::{Context, Env, can_coerce, types};
use rupg_catalog::Cast;
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::oid::UNKNOWN;

use super::{
    context_of,
    sites::{CallName, CoercionRule},
};
use crate::{compat::version::pg19, oids::PG_CATALOG, parse::parsed::not_yet};

/// The use of a user-defined cast for one operand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct OperandCast<'a> {
    pub cast: &'a Cast,
    /// The operand is an array, and the cast converts its elements.
    pub is_array: bool,
}

impl OperandCast<'_> {
    /// Returns the type of the converted operand.
    pub(super) fn result_type(self) -> u32 {
        if self.is_array { types::array_of(self.cast.target) } else { self.cast.target }
    }
}

/// The conversion of each operand; `None` where no user-defined cast applies.
pub(super) type OperandCasts<'a> = Vec<Option<OperandCast<'a>>>;

/// The user-defined casts, with the environment in which functions and operators are looked up.
pub(super) struct CastResolver<'a> {
    pub casts: &'a [Cast],
    pub env: &'a dyn Env,
}

/// Returns the parameter types that the arguments of a call meet, or `None` if the function cannot take them.
fn parameter_types(function: &ProcRow, count: usize, names: &[String], is_variadic: bool) -> Option<Vec<u32>> {
    let declared = function.argtypes;
    if function.variadic != 0 && !is_variadic && names.is_empty() && count >= declared.len() {
        let fixed = declared.iter().copied().take(declared.len().saturating_sub(1));
        return Some(fixed.chain(std::iter::repeat(function.variadic)).take(count).collect());
    }
    let is_input = |at: &usize| function.argmodes.is_none_or(|modes| !matches!(modes.get(*at), Some(b'o' | b't')));
    let all_names = function.argnames.unwrap_or_default();
    let named_positions =
        names.iter().map(|name| (0..all_names.len()).filter(is_input).position(|at| all_names[at] == name));
    let places = (0..count.checked_sub(names.len())?).map(Some).chain(named_positions).collect::<Option<Vec<_>>>()?;
    let required = declared.len().saturating_sub(usize::from(function.nargdefaults.unsigned_abs()));
    (0..required).all(|at| places.contains(&at)).then_some(())?;
    places.iter().map(|at| declared.get(*at).copied()).collect()
}

/// Keeps the overloads with the most arguments for which `is_good(argument, parameter)` holds.
fn keep_best(overloads: &mut Vec<&[u32]>, arguments: &[u32], is_good: impl Fn(u32, u32) -> bool) {
    let score = |overload: &[u32]| {
        arguments
            .iter()
            .zip(overload)
            .filter(|(argument_type, to)| **argument_type != UNKNOWN && is_good(**argument_type, **to))
            .count()
    };
    let best = overloads.iter().map(|overload| score(overload)).max();
    overloads.retain(|overload| Some(score(overload)) == best);
}

/// Keeps the overloads that suit the untyped arguments: they take a string there if any overload does, and a preferred
/// type if any of that category does. Keeps all if the categories conflict, or if none would remain.
fn filter_by_unknown_arguments(overloads: &mut Vec<&[u32]>, arguments: &[u32]) {
    let mut kept_overloads = overloads.clone();
    for at in (0..arguments.len()).filter(|at| arguments[*at] == UNKNOWN) {
        let kinds = BTreeSet::from_iter(overloads.iter().map(|overload| types::category_preferred(overload[at])));
        let strings = kinds.iter().rfind(|(category, _)| *category == types::STRING);
        let only = kinds.last().filter(|(last, _)| kinds.iter().all(|(category, _)| category == last));
        let Some(category) = strings.or(only) else { return };
        kept_overloads.retain(|overload| types::category_preferred(overload[at]) == *category);
    }
    if !kept_overloads.is_empty() {
        *overloads = kept_overloads;
    }
}

fn ambiguous_call_error(call: &CallName, arguments: &[u32], is_operator: bool) -> Error {
    let (name, names) =
        (call.name.join("."), Vec::from_iter(arguments.iter().map(|argument_type| types::name(*argument_type))));
    let (message, noun) = match &names[..] {
        [left, right] if is_operator => (format!("operator is not unique: {left} {name} {right}"), "operator"),
        [only] if is_operator => (format!("operator is not unique: {name} {only}"), "operator"),
        _ => (format!("function {name}({}) is not unique", names.join(", ")), "function"),
    };
    Error::new(SqlState::AMBIGUOUS_FUNCTION, message)
        .with_hint(format!("Could not choose a best candidate {noun}. You might need to add explicit type casts."))
        .with_position(usize::try_from(call.location).ok())
}

impl<'a> CastResolver<'a> {
    fn allowed_casts(&self, context: Context) -> impl Iterator<Item = &'a Cast> + use<'a> {
        self.casts.iter().filter(move |cast| context_of(cast) <= context)
    }

    fn conversion(&self, from: u32, to: u32, context: Context) -> Option<OperandCast<'a>> {
        let between = |from: u32, to: u32, is_array: bool| {
            let pair = (types::base(from), types::base(to));
            let cast = self.allowed_casts(context).find(|cast| (cast.source, cast.target) == pair)?;
            Some(OperandCast { cast, is_array })
        };
        let element = |array: u32| types::element(types::base(array));
        between(from, to, false).or_else(|| between(element(from), element(to), true))
    }

    fn is_target(&self, type_oid: u32, context: Context) -> bool {
        let base = types::base(type_oid);
        self.allowed_casts(context).any(|cast| [base, types::base(types::element(base))].contains(&cast.target))
    }

    /// Returns false if no cast can apply to a site with this many operands, whatever their types.
    pub(super) fn may_apply(&self, rule: &CoercionRule, count: usize) -> bool {
        let mut implicit = self.allowed_casts(Context::Implicit).peekable();
        match rule {
            CoercionRule::Target(to, context) => self.is_target(*to, *context),
            CoercionRule::CommonType => {
                count > 1 && implicit.any(|cast| types::category(cast.source) == types::category(cast.target))
            }
            _ => {
                implicit.peek().is_some()
                    && self.overloads(rule, count).iter().flatten().any(|to| self.is_target(*to, Context::Implicit))
            }
        }
    }

    /// Returns the conversions of a site's operands. Fails with 42725 if the casts make a call ambiguous.
    pub(super) fn conversions(&self, rule: &CoercionRule, operands: &[u32]) -> Result<OperandCasts<'a>> {
        let all_to = |to: u32, context| {
            operands.iter().map(|argument_type| self.conversion(*argument_type, to, context)).collect()
        };
        let overloads = self.overloads(rule, operands.len());
        match (rule, operands) {
            (CoercionRule::Target(to, context), _) => Ok(all_to(*to, *context)),
            (CoercionRule::CommonType, _) => Ok(all_to(self.common_type(operands), Context::Implicit)),
            (CoercionRule::ArrayOperator(call), [left, array]) => {
                let element = if *array == UNKNOWN { UNKNOWN } else { types::element(types::base(*array)) };
                let mut found = self.resolve(call, &[*left, element], &overloads, true)?;
                found.iter_mut().skip(1).flatten().for_each(|conversion| conversion.is_array = true);
                Ok(found)
            }
            (CoercionRule::Operator(call), [left, others @ ..]) if others.len() > 1 => {
                let pairs = others.iter().map(|right| self.resolve(call, &[*left, *right], &overloads, true));
                let pairs = pairs.collect::<Result<Vec<_>>>()?;
                match pairs.iter().all(|pair| pair[0] == pairs[0][0]) {
                    true => Ok(std::iter::once(pairs[0][0]).chain(pairs.iter().map(|pair| pair[1])).collect()),
                    false => Err(not_yet("a comparison with a list whose items need different user-defined casts")),
                }
            }
            (CoercionRule::Operator(call) | CoercionRule::ArrayOperator(call), _) => {
                self.resolve(call, operands, &overloads, true)
            }
            (CoercionRule::Function { call, .. }, _) => self.resolve(call, operands, &overloads, false),
        }
    }

    /// Returns whether the arguments can be converted implicitly, by built-in or user-defined casts.
    fn can_coerce_implicitly(&self, arguments: &[u32], parameters: &[u32]) -> bool {
        let converted = |(argument_type, to): (&u32, &u32)| {
            self.conversion(*argument_type, *to, Context::Implicit).map_or(*argument_type, |_| *to)
        };
        can_coerce(&Vec::from_iter(arguments.iter().zip(parameters).map(converted)), parameters, Context::Implicit)
    }

    /// Returns the type that CASE or UNION gives to values of these types; 0 if they are of different categories.
    fn common_type(&self, all: &[u32]) -> u32 {
        let known_types = Vec::from_iter(
            all.iter()
                .filter(|argument_type| **argument_type != UNKNOWN)
                .map(|argument_type| types::base(*argument_type)),
        );
        let wider = |best: u32, next: u32| {
            let is_wider =
                self.can_coerce_implicitly(&[best], &[next]) && !self.can_coerce_implicitly(&[next], &[best]);
            if is_wider && !types::category_preferred(best).1 { next } else { best }
        };
        let is_one_category = known_types.windows(2).all(|pair| types::category(pair[0]) == types::category(pair[1]));
        known_types.into_iter().reduce(wider).filter(|_| is_one_category).unwrap_or(0)
    }

    /// Returns the parameter types of the visible functions or operators that a site may call.
    fn overloads(&self, rule: &CoercionRule, count: usize) -> BTreeSet<Vec<u32>> {
        let (CoercionRule::Operator(call) | CoercionRule::ArrayOperator(call) | CoercionRule::Function { call, .. }) =
            rule
        else {
            return BTreeSet::new();
        };
        let (schemas, name) = match &call.name[..] {
            [.., schema, name] => (Vec::from_iter(self.env.namespace(schema)), name),
            [name] => ([self.env.search_path(), vec![PG_CATALOG]].concat(), name),
            [] => return BTreeSet::new(),
        };
        if let CoercionRule::Function { argument_names, is_variadic, .. } = rule {
            let is_visible = |row: &&ProcRow| schemas.contains(&row.namespace) && !pg19::later_function(row.oid);
            let visible = builtin::procs_named(name).filter(is_visible);
            return visible.filter_map(|row| parameter_types(row, count, argument_names, *is_variadic)).collect();
        }
        let visible = builtin::operators_named(name).filter(|row| schemas.contains(&row.namespace));
        let operands = visible
            .map(|row| Vec::from_iter([row.left, row.right].into_iter().filter(|operand_type| *operand_type != 0)));
        operands.filter(|operand| operand.len() == count.min(2)).collect()
    }

    /// Chooses among the overloads of a function or an operator, and returns the conversions that the chosen one needs.
    fn resolve(
        &self,
        call: &CallName,
        arguments: &[u32],
        overloads: &BTreeSet<Vec<u32>>,
        is_operator: bool,
    ) -> Result<OperandCasts<'a>> {
        let needed = |overload: &[u32]| -> OperandCasts<'a> {
            arguments
                .iter()
                .zip(overload)
                .map(|(argument_type, to)| self.conversion(*argument_type, *to, Context::Implicit))
                .collect()
        };
        let bases = Vec::from_iter(arguments.iter().map(|argument_type| types::base(*argument_type)));
        // If all typed arguments have one type, the untyped ones are tried as that type.
        let typed = BTreeSet::from_iter(bases.iter().copied().filter(|argument_type| *argument_type != UNKNOWN));
        let alike = typed
            .first()
            .filter(|_| typed.len() == 1 && bases.contains(&UNKNOWN))
            .map(|argument_type| vec![*argument_type; bases.len()]);
        let is_exact =
            overloads.contains(arguments) || alike.iter().any(|overload| is_operator && overloads.contains(overload));
        let mut best = Vec::from_iter(
            overloads.iter().map(Vec::as_slice).filter(|overload| self.can_coerce_implicitly(arguments, overload)),
        );
        if is_exact || best.iter().all(|overload| needed(overload).iter().all(Option::is_none)) {
            return Ok(vec![None; arguments.len()]);
        }
        keep_best(&mut best, &bases, |argument_type, to| argument_type == to);
        keep_best(&mut best, &bases, |argument_type, to| {
            argument_type == to || types::is_preferred(types::category(argument_type), to)
        });
        filter_by_unknown_arguments(&mut best, &bases);
        if let Some(alike) = alike.filter(|_| best.len() > 1) {
            best.retain(|overload| self.can_coerce_implicitly(&alike, overload));
        }
        match best[..] {
            [only] => Ok(needed(only)),
            _ => Err(ambiguous_call_error(call, arguments, is_operator)),
        }
    }
}
