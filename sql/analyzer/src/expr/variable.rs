//! Parameters, and the names that are not columns: the variables of PL/pgSQL, the arguments of an SQL function, and the
//! VALUE of a domain.

use pg::{
    Result, SqlState,
    ast::{ColumnRef, Node, ParamRef},
    oid,
    tree::{Expr, ExprKind, JoinRow},
};

use crate::{
    analyzer::{Analyzer, Precedence},
    place::Place,
    syntax::{error_at, names, position},
};

/// The greatest number of a parameter.
const MAX_PARAMETER: usize = (1 << 28) - 1;
/// The most parameters whose types are inferred. The protocol describes and binds them with a 16-bit count.
const MAX_INFERRED_PARAMETERS: usize = u16::MAX as usize;

fn has_star(name: &ColumnRef) -> bool {
    matches!(name.fields.last(), Some(Some(Node::A_Star(_))))
}

impl Analyzer<'_> {
    pub(super) fn parameter(&mut self, node: &ParamRef) -> Result<Expr> {
        let number = usize::try_from(node.number).unwrap_or(0);
        let at = position(node.location);
        let missing = || error_at(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${}", node.number), at);
        if let Some(variables) = self.source.variables {
            return Ok(variables.numbered(number)?.ok_or_else(missing)?.at(at));
        }
        if !(1..=MAX_PARAMETER).contains(&number) {
            return Err(missing());
        }

        if self.parameters.is_open {
            if number > MAX_INFERRED_PARAMETERS {
                let message = format!("statements can have at most {MAX_INFERRED_PARAMETERS} parameters");
                return Err(error_at(SqlState::PROGRAM_LIMIT_EXCEEDED, message, at));
            }

            let is_call = self.level().place == Place::CallArgument;
            let types = &mut self.parameters.types;
            types.resize(types.len().max(number), 0);
            // JDBC declares the output arguments of a procedure as `void`.
            if matches!(types[number - 1], 0 | oid::UNKNOWN) || (is_call && types[number - 1] == oid::VOID) {
                types[number - 1] = oid::UNKNOWN;
                self.untyped_parameters.push((number, at));
            }
        }
        Ok(self.numbered_parameter(number).ok_or_else(missing)?.at(at))
    }

    fn numbered_parameter(&self, number: usize) -> Option<Expr> {
        let ty = *self.parameters.types.get(number - 1).filter(|ty| **ty != 0)?;
        let of_call = self.source.routine.as_ref().filter(|_| self.type_collation(ty) != 0);
        Some(Expr::new(ExprKind::Param(number), ty).with_collation(of_call.map_or(0, |(_, collation)| *collation)))
    }

    /// Returns what a name means before any column is considered.
    pub(crate) fn variable_before(&mut self, name: &ColumnRef) -> Result<Option<Expr>> {
        match (&self.source.domain_value, self.source.variables) {
            (Some(value), _) if name.fields.len() == 1 && names(&name.fields) == ["value"] => {
                Ok(Some(value.clone().at(position(name.location))))
            }
            (_, Some(variables)) if variables.precedence() == Precedence::Variable => self.variable(name, true),
            _ => Ok(None),
        }
    }

    /// Returns what a name means in place of the `column` of that name, if any. Fails with 42702 if it is ambiguous.
    pub(crate) fn variable_after(&mut self, name: &ColumnRef, column: Option<&Expr>) -> Result<Option<Expr>> {
        let Some(variables) = self.source.variables else {
            return if column.is_some() { Ok(None) } else { self.argument_named(name) };
        };
        match (variables.precedence(), column) {
            (Precedence::Variable, _) | (Precedence::Column, Some(_)) => Ok(None),
            (_, None) => self.variable(name, true),
            (Precedence::Neither, Some(_)) => {
                if self.variable(name, false)?.is_none() {
                    return Ok(None);
                }
                let written = names(&name.fields).join(".") + if has_star(name) { ".*" } else { "" };
                let message = format!("column reference \"{written}\" is ambiguous");
                Err(error_at(SqlState::AMBIGUOUS_COLUMN, message, position(name.location))
                    .with_detail("It could refer to either a PL/pgSQL variable or a table column."))
            }
        }
    }

    fn variable(&self, name: &ColumnRef, is_required: bool) -> Result<Option<Expr>> {
        let Some(variables) = self.source.variables else { return Ok(None) };
        let Some(variable) = variables.named(&names(&name.fields), has_star(name), is_required)? else {
            return Ok(None);
        };
        let variable = variable.at(position(name.location));
        if has_star(name) { self.with_fields(variable).map(Some) } else { Ok(Some(variable)) }
    }

    /// Replaces a variable of type `record` with a row of its fields, if they are known.
    fn with_fields(&self, row: Expr) -> Result<Expr> {
        let (ExprKind::Param(number), oid::RECORD, Some(variables)) = (&row.kind, row.ty, self.source.variables) else {
            return Ok(row);
        };
        let Some(fields) = variables.fields(*number)? else { return Ok(row) };
        let (names, fields) = fields.into_iter().map(|(name, field)| (name, field.at(row.location))).unzip();
        Ok(Expr::new(ExprKind::JoinRow(Box::new(JoinRow { alias: None, names, fields })), oid::RECORD).at(row.location))
    }

    /// Resolves `[function.]argument[.field]` in the body of an SQL function.
    fn argument_named(&mut self, name: &ColumnRef) -> Result<Option<Expr>> {
        let Some((function, _)) = &self.source.routine else { return Ok(None) };
        let argument =
            |name: &str| self.numbered_parameter(1 + function.inputs().position(|input| input.name == name)?);
        let reference = match names(&name.fields)[..] {
            [only] => argument(only).map(|value| (value, None)),
            [first, second] if first == function.name && argument(second).is_some() => {
                argument(second).map(|value| (value, None))
            }
            [first, field] => argument(first).map(|value| (value, Some(field))),
            [first, second, field] if first == function.name => argument(second).map(|value| (value, Some(field))),
            _ => None,
        };

        let at = position(name.location);
        match reference {
            Some((row, Some(field))) => self.field_or_call(row.at(at), field, at),
            other => Ok(other.map(|(value, _)| value.at(at))),
        }
    }
}
