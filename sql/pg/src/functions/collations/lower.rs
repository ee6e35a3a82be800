//! Rewrites an operation for the collation that it runs under.
//!
//! ```text
//!   a < b          key(a) < key(b)                             a = b too, if the collation is nondeterministic
//!   max(a)         without_sort_key(max(with_sort_key(a)))
//!   lower(a)       lower(a, "C")                               if only ASCII letters have a case
//!   a LIKE b       0A000                                       if the collation is nondeterministic
//! ```

use rupg_analyze::{Expr, ExprKind, Func, FuncForm};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{Derived, built_in, merging, replace, runtime, type_for};
use crate::{
    AnalyzerCatalog,
    collation::{C, Collator, DEFAULT, is_row},
    functions::{
        operators::{Operator, Strategy},
        overrides,
    },
    oids::{PLPGSQL, SQL, object_of},
    parse::{parsed::not_yet, regex_locale},
};

/// `pg_proc.oid` of `byteacmp`.
const BYTEA_COMPARE: u32 = 1954;
/// The functions that test array elements for equality, without returning any of them.
const SEARCHES: [&str; 5] = ["arraycontains", "arraycontained", "arrayoverlap", "array_position", "array_positions"];
/// The functions that compare two values and return a number.
const COMPARISONS: [&str; 7] =
    ["bttextcmp", "bpcharcmp", "btnamecmp", "btnametextcmp", "bttextnamecmp", "btarraycmp", "btrecordcmp"];
/// The functions and aggregates that return the least or the greatest of their inputs.
const EXTREMES: [&str; 8] =
    ["min", "max", "text_smaller", "text_larger", "bpchar_smaller", "bpchar_larger", "array_smaller", "array_larger"];
/// The functions that look for one text within another.
const SUBSTRING_SEARCHES: [&str; 7] =
    ["strpos", "position", "replace", "split_part", "string_to_array", "string_to_table", "starts_with"];

/// Returns the number of parameters of a user-defined function whose body is a string. Returns `None` for other
/// functions: a parsed body had its collations fixed at creation.
pub(super) fn string_body_parameters(function: u32, names: &AnalyzerCatalog) -> Option<usize> {
    let known = object_of(function).and_then(|_| names.catalog().function(function))?;
    (matches!(known.lang, SQL | PLPGSQL) && known.kind == b'f' && !known.src.is_empty()).then_some(known.argtypes.len())
}

/// The rewriting of one operation, whose inputs have the common collation `inputs`.
pub(super) struct Lowering<'a> {
    pub names: &'a AnalyzerCatalog,
    pub inputs: Derived,
}

impl Lowering<'_> {
    pub(super) fn apply(&self, expr: &mut Expr) -> Result<()> {
        let (of, is_extreme) = (expr.ty, |function: u32| EXTREMES.contains(&built_in(function)));
        let compared = match &mut expr.kind {
            // The comparisons of the fields are lowered already.
            ExprKind::RowCompare(rows) => {
                let is_keyed = |field: &Expr| field.children().first().is_some_and(|left| left.ty == oid::BYTEA);
                let keyed = rows.ops.iter().zip(&mut rows.compares).filter(|(field, _)| is_keyed(field));
                keyed.for_each(|(_, compare)| *compare = BYTEA_COMPARE);
                return Ok(());
            }
            _ if self.inputs.collation().is_none()
                && self.inputs.collator().is_none()
                && !self.inputs.is_conflict() =>
            {
                return Ok(());
            }
            ExprKind::MinMax { args, .. } => args,
            ExprKind::Agg(call) if is_extreme(call.oid) => &mut call.args,
            ExprKind::Window(call) if is_extreme(call.oid) => &mut call.args,
            ExprKind::Func(call) if is_extreme(call.oid) => &mut call.args,
            ExprKind::Func(call) => return self.call(call),
            ExprKind::Distinct { equal: function, args, .. } | ExprKind::ScalarArrayOp { func: function, args, .. } => {
                self.check_pattern(*function)?;
                return self.comparison(function, args).map(drop);
            }
            ExprKind::NullIf { args, .. } => {
                match merging(self.collator("string comparison")?) {
                    Some(_) if is_row(of) => return Err(not_yet("NULLIF of rows with a nondeterministic collation")),
                    Some(collator) => expr.kind = collator.call(runtime::NULL_IF, std::mem::take(args), of).kind,
                    None => {}
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        if let Some(collator) = self.collator("string comparison")? {
            let wrap = |function: u32, own: Expr| {
                let gives = own.ty;
                collator.call(function, vec![own], gives)
            };
            compared.iter_mut().for_each(|input| replace(input, |own| wrap(runtime::PREFIXED, own)));
            replace(expr, |own| wrap(runtime::UNPREFIXED, Expr { typmod: -1, ..own }));
        }
        Ok(())
    }

    /// Returns the collator of the inputs. Fails with 42P22 if their collations conflict.
    fn collator(&self, purpose: &str) -> Result<Option<Collator>> {
        if self.inputs.is_conflict() {
            let message = format!("could not determine which collation to use for {purpose}");
            return Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."));
        }
        Ok(self.inputs.collator())
    }

    /// Makes a comparison operator compare the keys of its operands, if it needs them. Returns the oid of the new
    /// operator if `function` has changed.
    fn comparison(&self, function: &mut u32, operands: &mut [Expr]) -> Result<Option<u32>> {
        let Some(operator) = Operator::of_function(*function) else { return Ok(None) };
        let collator = match operator.strategy {
            None => None,
            Some(Strategy::Equal | Strategy::NotEqual) => merging(self.collator("string comparison")?),
            Some(_) => self.collator("string comparison")?,
        };
        if !collator.is_some_and(|collator| self.compare_keys(collator, operands)) {
            return Ok(None);
        }
        let of_bytes = builtin::operators_named(operator.name()).find(|row| [row.left, row.right] == [oid::BYTEA; 2]);
        let of_bytes = of_bytes.ok_or_else(|| Error::internal("a comparison without its form for bytea"))?;
        *function = of_bytes.code;
        Ok(Some(of_bytes.oid))
    }

    /// Replaces the operands that contain texts with their keys. Returns true if the first one is a `bytea` then,
    /// rather than an array or a row.
    fn compare_keys(&self, collator: Collator, operands: &mut [Expr]) -> bool {
        let has_texts =
            |of: u32| self.names.type_collation(of).is_some() || crate::collation::key_type(of) != oid::BYTEA;
        for operand in operands.iter_mut().filter(|operand| has_texts(operand.ty)) {
            replace(operand, |own| collator.key_of(own));
        }
        operands.first().is_some_and(|first| first.ty == oid::BYTEA)
    }

    /// Fails with 0A000 if the function matches a pattern or a substring under a nondeterministic collation, as in
    /// PostgreSQL 15.
    fn check_pattern(&self, function: u32) -> Result<()> {
        let operator = Operator::of_function(function).map_or("", Operator::name);
        let (purpose, kind) = match (operator, built_in(function)) {
            ("~~" | "!~~", _) | (_, "like" | "notlike") => ("LIKE", "LIKE"),
            ("~~*" | "!~~*", _) => ("ILIKE", "ILIKE"),
            _ if regex_locale::takes_pattern(overrides::original(function))
                || matches!(operator, "~" | "!~" | "~*" | "!~*") =>
            {
                ("regular expression", "regular expressions")
            }
            (_, name) if SUBSTRING_SEARCHES.contains(&name) => ("string comparison", "substring searches"),
            _ => return Ok(()),
        };
        if self.inputs.is_conflict() && kind == "LIKE" || merging(self.collator(purpose)?).is_none() {
            return Ok(());
        }
        let message = format!("nondeterministic collations are not supported for {kind}");
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    fn call(&self, call: &mut Func) -> Result<()> {
        if let Some(count) = string_body_parameters(call.oid, self.names) {
            return self.pass_on(call, count);
        }
        self.check_pattern(overrides::matching_operator(call).unwrap_or(call.oid))?;
        if let Some(operator) = self.comparison(&mut call.oid, &mut call.args)? {
            call.form = FuncForm::Operator(operator);
        }
        match built_in(call.oid) {
            name if COMPARISONS.contains(&name) || SEARCHES.contains(&name) || name == "width_bucket" => {
                let collator = self.collator("string comparison")?;
                let collator = if SEARCHES.contains(&name) { merging(collator) } else { collator };
                if collator.is_some_and(|own| self.compare_keys(own, &mut call.args)) && COMPARISONS.contains(&name) {
                    call.oid = BYTEA_COMPARE;
                }
            }
            name @ ("array_remove" | "array_replace") if merging(self.collator("string comparison")?).is_some() => {
                return Err(not_yet(&format!("{name} under a nondeterministic collation")));
            }
            name @ ("lower" | "upper") if overrides::uses_collation(call.oid) => {
                let collator = self.collator(&format!("{name}() function"))?.filter(|own| runtime::has_own_cases(*own));
                let function = if name == "lower" { runtime::LOWER } else { runtime::UPPER };
                let new = collator.map(|own| own.call(function, std::mem::take(&mut call.args), oid::TEXT).kind);
                if let Some(ExprKind::Func(new)) = new {
                    *call = new;
                }
            }
            _ => {}
        }
        let has_argument = call.args.last().is_some_and(|last| last.ty == oid::OID);
        if self.inputs.collation().is_some_and(|own| own.is_ascii)
            && overrides::uses_collation(call.oid)
            && !has_argument
        {
            call.form = FuncForm::Call;
            call.args.push(Expr::new(ExprKind::Const(Value::Oid(C)), oid::OID));
        }
        Ok(())
    }

    /// Passes the collation on to a function with `count` parameters. The extra argument follows the declared
    /// ones, so that a column definition list stays last.
    fn pass_on(&self, call: &mut Func, count: usize) -> Result<()> {
        let Some(collation) = self.inputs.collation().filter(|own| own.oid != DEFAULT) else { return Ok(()) };
        call.args = rupg_analyze::expand_arguments(call)?.into_owned();
        call.form = FuncForm::Call;
        let argument = Expr::new(ExprKind::Const(Value::Oid(collation.oid)), type_for(collation.oid));
        call.args.insert(count.min(call.args.len()), argument);
        Ok(())
    }
}
