//! Rewrites an operation for the collation that it runs under.
//!
//! ```text
//!   a < b          key(a) < key(b)                             a = b too, if the collation is nondeterministic
//!   max(a)         without_sort_key(max(with_sort_key(a)))
//!   lower(a)       lower(a, collation)                         if the collation has its own cases of letters
//!   a LIKE b       like(a, b, collation)                       if the collation is nondeterministic
//!   a ~ b          refusal(a) ~ b                              if the collation is nondeterministic
//! ```

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{
    ExprCollation, builtin_name, class_use, collation_to_type, error_expr, nondeterministic_collator, replace, runtime,
    written_arguments,
};
use crate::{
    catalog::{self, Catalog, FunctionKind},
    collation::{C, Collation, Collator, DEFAULT, PREFIX_FUNCTION},
    extensions::{self, base_type},
    functions::{
        collations::values::{is_row, key_type},
        native::patterns,
        operators::{Operator, Strategy},
        overrides,
    },
    node::{Aggref, Expr, ExprKind, Func, FuncForm},
    oids::{OWN_FUNCTIONS, PLPGSQL, SQL, is_user_defined},
    parse::parsed::not_yet,
};

/// `pg_proc.oid` of `byteacmp`.
const BYTEA_COMPARE: u32 = 1954;
/// The functions that test array elements for equality, without returning any of them.
const SEARCHES: [&str; 5] = ["arraycontains", "arraycontained", "arrayoverlap", "array_position", "array_positions"];
/// The functions that compare two values and return a number.
const COMPARISONS: [&str; 7] =
    ["bttextcmp", "bpcharcmp", "btnamecmp", "btnametextcmp", "bttextnamecmp", "btarraycmp", "btrecordcmp"];
/// The functions that return the lesser or the greater of two values, without the endings `_smaller` and `_larger`.
const EXTREMES: [&str; 5] = ["text", "bpchar", "array", "record", "citext"];
/// The functions that look for one text within another.
const SUBSTRING_SEARCHES: [&str; 7] =
    ["strpos", "position", "replace", "split_part", "string_to_array", "string_to_table", "starts_with"];

/// Returns the number of parameters of a user-defined function whose body is a string. Returns `None` for other
/// functions: a parsed body had its collations fixed at creation.
pub(super) fn string_body_arity(function: u32, catalog: &dyn Catalog) -> Option<usize> {
    let definition = Some(function).filter(|oid| is_user_defined(*oid)).and_then(|oid| catalog.function(oid))?;
    let is_string = matches!(definition.language, SQL | PLPGSQL) && definition.sql_body.is_none();
    (is_string && definition.kind == FunctionKind::Function).then_some(definition.input_types.len())
}

/// Returns true for a function that returns the least or the greatest of its arguments.
fn is_greatest_or_least(function: u32) -> bool {
    let name = extensions::symbol(function).unwrap_or_else(|| builtin_name(function));
    let prefix = name.strip_suffix("_smaller").or_else(|| name.strip_suffix("_larger"));
    base_type::is_greatest_or_least(function) || prefix.is_some_and(|prefix| EXTREMES.contains(&prefix))
}

/// Returns true for `min`, `max` and the aggregates that are defined like them.
fn is_min_max_aggregate(aggregate: u32) -> bool {
    catalog::aggregate(overrides::original_oid(aggregate)).is_some_and(|row| {
        is_greatest_or_least(row.plain.function) && row.plain.final_function == 0 && row.plain.initial.is_none()
    })
}

/// Builds the extra argument by which a user-defined function learns the collation of its call.
fn collation_argument(collation: Collation) -> Expr {
    Expr::new(ExprKind::Const(Value::Oid(collation.oid)), collation_to_type(collation.oid))
}

/// The rewriting of one operation, whose inputs have the common collation `inputs`.
pub(super) struct CollatedOperation<'a> {
    pub catalog: &'a dyn Catalog,
    pub inputs: ExprCollation,
}

impl CollatedOperation<'_> {
    /// Rewrites `expr`. As in PostgreSQL, an operation that the collation does not allow fails only when it runs.
    pub(super) fn apply(&self, expr: &mut Expr) {
        let Err(error) = self.rewrite(expr) else { return };
        let has_variable = expr.children().into_iter().any(|operand| operand.as_const().is_none());
        let mut operands = expr.children_mut().into_iter();
        if let Some(operand) = operands.find(|operand| operand.as_const().is_none() || !has_variable) {
            replace(operand, |inner| error_expr(inner, &error));
        }
    }

    fn rewrite(&self, expr: &mut Expr) -> Result<()> {
        let type_oid = expr.ty;
        let compared = match &mut expr.kind {
            // The comparisons of the fields are lowered already.
            ExprKind::RowCompare(rows) => {
                let is_keyed =
                    |field: &Expr| field.children().into_iter().next().is_some_and(|left| left.ty == oid::BYTEA);
                let keyed = rows.ops.iter().zip(&mut rows.compares).filter(|(field, _)| is_keyed(field));
                for (_, compare) in keyed {
                    *compare = BYTEA_COMPARE;
                }
                return Ok(());
            }
            _ if self.inputs.is_irrelevant() => return Ok(()),
            // Of equal values, GREATEST and LEAST return the first.
            ExprKind::MinMax { greatest, args, .. }
                if key_type(type_oid) == oid::BYTEA && nondeterministic_collator(self.inputs.collator()).is_some() =>
            {
                let function = if *greatest { runtime::GREATEST } else { runtime::LEAST };
                if let Some(collator) = self.inputs.collator() {
                    expr.kind = collator.make_call(function, std::mem::take(args), type_oid).kind;
                }
                return Ok(());
            }
            ExprKind::MinMax { args, .. } => &mut args[..],
            ExprKind::Agg(call) if is_min_max_aggregate(call.oid) => {
                let count = call.nargs;
                &mut call.args[..count]
            }
            ExprKind::Window(call) if is_min_max_aggregate(call.oid) => &mut call.args[..],
            ExprKind::Func(call) if is_greatest_or_least(call.oid) => &mut call.args[..],
            ExprKind::Func(call) if builtin_name(call.oid) == "array_sort" => &mut call.args[..1],
            ExprKind::Agg(call) => return self.rewrite_aggregate(call),
            ExprKind::Window(call) => {
                call.args.extend(self.aggregate_collation(call.oid).map(collation_argument));
                return Ok(());
            }
            ExprKind::Func(call) => return self.rewrite_call(call),
            ExprKind::Distinct { equal: function, operator, args, .. }
            | ExprKind::ScalarArrayOp { func: function, operator, args, .. } => {
                if is_user_defined(*function) && !extensions::is_native(*function) && self.has_non_default_order() {
                    return Err(not_yet("a user-defined operator in this place under another collation"));
                }
                self.check_pattern(*function)?;
                *operator = self.rewrite_comparison(function, args)?.unwrap_or(*operator);
                return Ok(());
            }
            ExprKind::NullIf { args, .. } => {
                match nondeterministic_collator(self.collator("string comparison")?) {
                    Some(_) if is_row(type_oid) => {
                        return Err(not_yet("NULLIF of rows with a nondeterministic collation"));
                    }
                    Some(collator) => {
                        expr.kind = collator.make_call(runtime::NULL_IF, std::mem::take(args), type_oid).kind
                    }
                    None => {}
                }
                return Ok(());
            }
            _ => return Ok(()),
        };

        let Some(collator) = self.collator("string comparison")? else { return Ok(()) };
        if !collator.is_deterministic() && key_type(type_oid) != oid::BYTEA {
            return Err(not_yet("this order of arrays or rows under a nondeterministic collation"));
        }

        let wrap = |function: u32, inner: Expr| {
            let result_type = inner.ty;
            collator.make_call(function, vec![inner], result_type)
        };
        for input in compared {
            replace(input, |inner| wrap(PREFIX_FUNCTION, inner));
        }
        replace(expr, |inner| wrap(runtime::UNPREFIXED, Expr { typmod: -1, ..inner }));
        Ok(())
    }

    /// Returns true if the inputs have a collation that orders texts otherwise than the database's.
    fn has_non_default_order(&self) -> bool {
        self.inputs
            .collation()
            .is_some_and(|collation| collation.collator != self.catalog.default_collation().rules.collator)
    }

    /// Returns the collation to pass to the functions of an aggregate, if it is user-defined and needs one.
    fn aggregate_collation(&self, function: u32) -> Option<Collation> {
        let row = Some(function).filter(|oid| is_user_defined(*oid)).and_then(|oid| self.catalog.aggregate(oid))?;
        let is_routine = |function_oid: u32| string_body_arity(function_oid, self.catalog).is_some();
        self.inputs.collation().filter(|_| {
            self.has_non_default_order() && (is_routine(row.plain.function) || is_routine(row.plain.final_function))
        })
    }

    /// Passes the collation on to a user-defined aggregate, as an extra argument after the declared ones.
    fn rewrite_aggregate(&self, call: &mut Aggref) -> Result<()> {
        let Some(collation) = self.aggregate_collation(call.oid) else { return Ok(()) };
        if call.kind != b'n' {
            return Err(not_yet("a user-defined ordered-set aggregate under another collation"));
        }
        let at = call.nargs;
        call.order.iter_mut().chain(&mut call.distinct).for_each(|item| item.target += usize::from(item.target >= at));
        call.args.insert(at, collation_argument(collation));
        call.nargs += 1;
        Ok(())
    }

    /// Returns the collator of the inputs. Fails with 42P22 if their collations conflict.
    fn collator(&self, purpose: &str) -> Result<Option<Collator>> {
        if self.inputs.is_conflict() {
            Err(runtime::indeterminate_error(format!("could not determine which collation to use for {purpose}")))
        } else {
            Ok(self.inputs.collator())
        }
    }

    /// Makes a comparison operator compare the keys of its operands, if it needs them. Returns the oid of the new
    /// operator if `function` has changed.
    fn rewrite_comparison(&self, function: &mut u32, operands: &mut [Expr]) -> Result<Option<u32>> {
        let Some(operator) = Operator::of_function(*function) else { return Ok(None) };
        let collator = match operator.strategy {
            None => None,
            Some(Strategy::Equal | Strategy::NotEqual) => {
                nondeterministic_collator(self.collator("string comparison")?)
            }
            Some(_) => self.collator("string comparison")?,
        };
        if !collator.is_some_and(|collator| self.replace_with_keys(collator, operands)) {
            return Ok(None);
        }

        let of_bytes = builtin::operators_named(operator.name()).find(|row| [row.left, row.right] == [oid::BYTEA; 2]);
        let of_bytes = of_bytes.ok_or_else(|| Error::internal("a comparison without its form for bytea"))?;
        *function = of_bytes.code;
        Ok(Some(of_bytes.oid))
    }

    /// Replaces the operands that contain texts with their keys. Returns true if the first one is a `bytea` then,
    /// rather than an array or a row.
    fn replace_with_keys(&self, collator: Collator, operands: &mut [Expr]) -> bool {
        let has_texts = |type_oid: u32| {
            self.catalog.type_of(type_oid).is_some_and(|row| row.collation != 0) || key_type(type_oid) != oid::BYTEA
        };
        for operand in operands.iter_mut().filter(|operand| has_texts(operand.ty)) {
            replace(operand, |inner| collator.key_of(inner));
        }
        operands.first().is_some_and(|first| first.ty == oid::BYTEA)
    }

    /// Fails with 0A000 if the function matches a pattern or a substring under a nondeterministic collation.
    fn check_pattern(&self, function: u32) -> Result<()> {
        let operator = Operator::of_function(function).map_or("", Operator::name);
        let (purpose, kind) = match (operator, builtin_name(function)) {
            ("~~" | "!~~", _) | (_, "like" | "notlike") => ("LIKE", "LIKE"),
            ("~~*" | "!~~*", _) => ("ILIKE", "ILIKE"),
            _ if patterns::takes_regex(overrides::original_oid(function))
                || matches!(operator, "~" | "!~" | "~*" | "!~*") =>
            {
                ("regular expression", "regular expressions")
            }
            (_, name) if SUBSTRING_SEARCHES.contains(&name) => ("string comparison", "substring searches"),
            _ => return Ok(()),
        };

        if self.inputs.is_conflict() && kind == "LIKE" || nondeterministic_collator(self.collator(purpose)?).is_none() {
            return Ok(());
        }
        Err(pg_error!(FEATURE_NOT_SUPPORTED, "nondeterministic collations are not supported for {kind}"))
    }

    fn rewrite_call(&self, call: &mut Func) -> Result<()> {
        if let Some(count) = string_body_arity(call.oid, self.catalog) {
            self.add_collation_argument(call, count);
            return Ok(());
        }

        if let Some(collator) = nondeterministic_collator(self.inputs.collator())
            && let Some(function) = runtime::nondeterministic_search(builtin_name(call.oid))
        {
            call.oid = OWN_FUNCTIONS + function;
            call.form = FuncForm::Call;
            call.args.push(collator.to_argument());
            return Ok(());
        }

        self.check_pattern(overrides::array_match_function(call).unwrap_or(call.oid))?;
        if let Some(operator) = self.rewrite_comparison(&mut call.oid, &mut call.args)? {
            call.form = FuncForm::Operator(operator);
        }

        match builtin_name(call.oid) {
            name if COMPARISONS.contains(&name) || SEARCHES.contains(&name) || name == "width_bucket" => {
                let collator = self.collator("string comparison")?;
                let collator = if SEARCHES.contains(&name) { nondeterministic_collator(collator) } else { collator };
                if collator.is_some_and(|collator| self.replace_with_keys(collator, &mut call.args))
                    && COMPARISONS.contains(&name)
                {
                    call.oid = BYTEA_COMPARE;
                }
            }
            name @ ("array_remove" | "array_replace")
                if nondeterministic_collator(self.collator("string comparison")?).is_some() =>
            {
                return Err(not_yet(&format!("{name} under a nondeterministic collation")));
            }
            name if name.starts_with("hash") && nondeterministic_collator(self.inputs.collator()).is_some() => {
                return Err(not_yet(&format!("{name} under a nondeterministic collation")));
            }
            name @ ("lower" | "upper" | "initcap" | "casefold") => _ = self.collator(&format!("{name}() function"))?,
            _ => {}
        }

        let Some(mut collation) = self.inputs.collation().filter(|_| overrides::uses_collation(call.oid)) else {
            return Ok(());
        };
        // In PostgreSQL that function has a parsed body, in which the database's collation is fixed.
        if overrides::is_substring_similar(call) {
            collation = self.catalog.default_collation().rules;
        }

        let case_collator = if overrides::changes_case(call) {
            let special = collation.collator.filter(|candidate| candidate.has_special_casing());
            let is_by_provider = matches!(builtin_name(call.oid), "initcap" | "casefold");
            if is_by_provider { special.or(collation.simple_cases()?) } else { special }
        } else if class_use(call) == regexp::ClassUse::None {
            None
        } else {
            collation.collator.filter(|candidate| candidate.follows_unicode()).or(collation.simple_cases()?)
        };

        let ascii = collation.is_ascii.then(|| Expr::new(ExprKind::Const(Value::Oid(C)), oid::OID));
        if let Some(argument) = ascii.or(case_collator.map(Collator::to_argument))
            && written_arguments(call).len() == call.args.len()
        {
            // As an operator, the call could be replaced with that of its negator, which would ignore the argument.
            call.form = FuncForm::Call;
            call.args.push(argument);
        }
        Ok(())
    }

    /// Passes the collation on to a function with `count` parameters. The extra argument follows the declared
    /// ones, so that a column definition list stays last.
    fn add_collation_argument(&self, call: &mut Func, count: usize) {
        if let Some(collation) = self.inputs.collation().filter(|candidate| candidate.oid != DEFAULT) {
            call.form = FuncForm::Call;
            call.args.insert(count.min(call.args.len()), collation_argument(collation));
        }
    }
}
