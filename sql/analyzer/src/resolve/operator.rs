//! The resolution of operators (manual, 10.2).

use std::sync::Arc;

use pg::{
    Error, Result, SqlState,
    catalog::{Operator, builtin},
    oid::{self, UNKNOWN},
    oids::PG_CATALOG,
    tree::{Expr, ExprKind, Func, FuncForm},
};

use super::{overload::Choice, polymorphism::is_polymorphic};
use crate::{
    analyzer::Analyzer,
    lookups::Lookup,
    syntax::{error_at, or_at},
};

impl Analyzer<'_> {
    fn operators_in(&self, schema: u32, name: &str) -> Vec<Arc<Operator>> {
        let operators = self.catalog.operators_named(schema, name);
        self.lookups.borrow_mut().record(Lookup::Operators(schema, name.to_owned()), &operators);
        operators
    }

    /// Looks up the operator for exactly these types. `left` is 0 for a prefix operator.
    pub fn exact_operator(&self, names: &[&str], left: u32, right: u32) -> Result<Option<Arc<Operator>>> {
        if let ([name], Some(&PG_CATALOG)) = (names, self.source.path.first())
            && let Some(operator) = builtin::operator_for(PG_CATALOG, name, left, right)
        {
            return Ok(Some(operator));
        }

        let (schemas, name) = self.routine_schemas(names)?;
        let mut all = schemas.into_iter().flat_map(|schema| self.operators_in(schema, name));
        Ok(all.find(|operator| (operator.left, operator.right) == (left, right)))
    }

    fn choose_operator(&self, names: &[&str], left: u32, right: u32) -> Result<Choice<Arc<Operator>>> {
        if let Some(id) = self.stored_string_type(names, &[left, right]).and_then(|row| self.catalog.owner_of(row.oid))
            && let choice @ Choice::One(_) =
                self.choose_operator(&[&pg::aliases::schema_name(id), names[0]], left, right)?
        {
            return Ok(choice);
        }

        // A literal is first tried as the type of the other operand, and then as its base type.
        let other = match (left, right) {
            (0, _) | (UNKNOWN, UNKNOWN) => None,
            (UNKNOWN, other) | (other, UNKNOWN) => Some(other),
            _ => None,
        };
        let mut exact = self.exact_operator(names, other.unwrap_or(left), other.unwrap_or(right))?;
        if exact.is_none()
            && let Some(base) = other.map(|other| self.base_type(other)).filter(|base| Some(*base) != other)
        {
            exact = self.exact_operator(names, base, base)?;
        }
        if let Some(exact) = exact {
            return Ok(Choice::One(exact));
        }

        let (schemas, name) = self.routine_schemas(names)?;
        let mut candidates: Vec<([u32; 2], Arc<Operator>)> = Vec::new();
        for schema in schemas {
            let earlier = candidates.len();
            for operator in self.operators_in(schema, name) {
                let types = [operator.left, operator.right];
                if (operator.left == 0) == (left == 0)
                    && !candidates[..earlier].iter().any(|(other, _)| *other == types)
                {
                    candidates.push((types, operator));
                }
            }
        }

        let first = usize::from(left == 0);
        Ok(match self.choose_overload(&[left, right][first..], candidates, |(types, _)| &types[first..]) {
            Choice::One((_, operator)) => Choice::One(operator),
            Choice::Missing => Choice::Missing,
            Choice::Ambiguous => Choice::Ambiguous,
        })
    }

    fn operator_signature(&self, names: &[&str], left: u32, right: u32) -> String {
        let left = if left == 0 { String::new() } else { self.type_text(left) + " " };
        format!("{left}{} {}", names.join("."), self.type_text(right))
    }

    /// Chooses the operator for operands of these types. `left` is 0 for a prefix operator. Fails with 42883 if none
    /// fits, and with 42725 if several do.
    pub fn resolve_operator(&self, names: &[&str], left: u32, right: u32, at: Option<usize>) -> Result<Arc<Operator>> {
        let error = |state, fault: &str, (left, right)| {
            error_at(state, format!("operator {fault}: {}", self.operator_signature(names, left, right)), at)
        };
        match self.choose_operator(names, left, right).map_err(or_at(at))? {
            Choice::One(shell) if shell.function == 0 => {
                Err(error(SqlState::UNDEFINED_FUNCTION, "is only a shell", (shell.left, shell.right)))
            }
            Choice::One(operator) => {
                self.check_usage(names.len() > 1 && operator.namespace != PG_CATALOG, operator.oid)
                    .map_err(or_at(at))?;
                Ok(operator)
            }
            Choice::Ambiguous => Err(error(SqlState::AMBIGUOUS_FUNCTION, "is not unique", (left, right))
                .with_hint("Could not choose a best candidate operator. You might need to add explicit type casts.")),
            Choice::Missing => {
                let (types, casts) =
                    if left == 0 { ("type", "an explicit type cast") } else { ("types", "explicit type casts") };
                let hint =
                    format!("No operator matches the given name and argument {types}. You might need to add {casts}.");
                Err(error(SqlState::UNDEFINED_FUNCTION, "does not exist", (left, right)).with_hint(hint))
            }
        }
    }

    /// Builds the call of an operator, with its operands cast to the declared types.
    pub(crate) fn operator(
        &mut self,
        names: &[&str],
        left: Option<Expr>,
        right: Expr,
        at: Option<usize>,
    ) -> Result<Expr> {
        let resolve = |analyzer: &mut Self| {
            analyzer.resolve_operator(names, left.as_ref().map_or(0, |left| left.ty), right.ty, at)
        };
        // A younger cast must not change the operator, so the user's casts count only if none fits without them.
        let operator = match resolve(self) {
            Err(_) if self.source.is_bound => self.with_present_casts(resolve)?,
            operator => operator?,
        };

        let operands = Vec::from_iter(left.into_iter().chain([right]));
        let actual = Vec::from_iter(operands.iter().map(|operand| operand.ty));
        let declared = &mut [operator.left, operator.right][2 - operands.len()..];
        let result = self.resolve_polymorphic(&actual, declared, operator.result)?;
        let args = self.convert_arguments(operands, declared)?;

        let retset = self.function_by_oid(operator.function)?.returns_set;
        if retset {
            self.place_set_call(&args, at)?;
        }
        let call =
            Func { oid: operator.function, args, form: FuncForm::Operator(operator.oid), variadic: false, retset };
        Ok(Expr::new(ExprKind::Func(call), result).at(at))
    }

    /// Checks that the current place allows a set-returning call with these arguments, and counts the call.
    pub(crate) fn place_set_call(&mut self, args: &[Expr], at: Option<usize>) -> Result<()> {
        let is_nested = args.iter().any(|argument| argument.first_set_call().is_some());
        self.check_set_call(self.level().set_calls.saturating_sub(usize::from(is_nested)), at)
    }

    /// Builds `value operator ANY (array)`, or ALL.
    pub(crate) fn array_operator(
        &mut self,
        names: &[&str],
        any: bool,
        value: Expr,
        array: Expr,
        at: Option<usize>,
    ) -> Result<Expr> {
        let refuse = |requirement: &str| -> Error {
            error_at(SqlState::WRONG_OBJECT_TYPE, format!("op ANY/ALL (array) requires {requirement}"), at)
        };
        let element = match array.ty {
            UNKNOWN => UNKNOWN,
            ty => self.element_type(self.base_type(ty)).ok_or_else(|| refuse("array on right side"))?,
        };

        let operator = self.resolve_operator(names, value.ty, element, at)?;
        let mut declared = [operator.left, operator.right];
        if self.resolve_polymorphic(&[value.ty, element], &mut declared, operator.result)? != oid::BOOL {
            return Err(refuse("operator to yield boolean"));
        }
        if self.function_by_oid(operator.function)?.returns_set {
            return Err(refuse("operator not to return a set"));
        }

        let is_kept = element != UNKNOWN && is_polymorphic(operator.right) && declared[1] == element;
        declared[1] = if is_kept { array.ty } else { self.require_array_type(declared[1], at)? };
        let args = self.convert_arguments(vec![value, array], &declared)?;
        Ok(Expr::new(ExprKind::ScalarArrayOp { operator: operator.oid, func: operator.function, any, args }, oid::BOOL)
            .at(at))
    }
}
