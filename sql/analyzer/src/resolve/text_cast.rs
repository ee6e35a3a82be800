//! The casts to `text` that `||`, `quote_literal` and `quote_nullable` apply to an operand of any type.
//!
//! In PostgreSQL these are SQL functions, which use the cast that exists when they are planned. A statement does so here
//! too. But a check, an index key and their kin are compiled without the catalog of casts, and what a table stores must
//! not change with it. So such a definition has a user's cast written out when it is made, and CREATE CAST refuses a
//! cast that an existing one would miss.

use pg::{
    Result,
    catalog::CastMethod,
    oid,
    oids::{C, FIRST_USER, is_user_defined},
    tree::{Expr, ExprKind, FuncForm},
};

use super::coerce::Coercion;
use crate::{analyzer::Analyzer, place::Place};

/// `text || text`: its function, and the form of its call.
const CONCATENATION: (u32, FuncForm) = (1258, FuncForm::Operator(654));

/// If `expr` is a call that casts an operand to `text`, returns the operand's position, and the counterpart of the
/// function for `text` with the form of its call.
fn text_counterpart(expr: &Expr) -> Option<(usize, (u32, FuncForm))> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    match call.oid {
        2003 => Some((1, CONCATENATION)),
        2004 => Some((0, CONCATENATION)),
        1285 => Some((0, (1283, FuncForm::Call))),
        1290 => Some((0, (1289, FuncForm::Call))),
        _ => None,
    }
}

/// If `expr` is a call that casts an operand to `text`, returns the type of that operand.
pub fn type_cast_to_text(expr: &Expr) -> Option<u32> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    Some(call.args.get(text_counterpart(expr)?.0)?.ty)
}

impl Place {
    /// Returns whether an expression in this place is compiled by itself, and not as a part of a statement.
    pub(crate) fn is_compiled_alone(self) -> bool {
        use Place::*;
        matches!(
            self,
            Check
                | DomainCheck
                | ColumnDefault
                | FunctionDefault
                | GeneratedColumn
                | IndexExpression
                | IndexPredicate
                | StatisticsExpression
                | ColumnTransform
                | TriggerWhen
                | PartitionBound
                | PartitionKey
                | ExecuteParameter
        )
    }
}

impl Analyzer<'_> {
    /// For a statement: if `expr` casts an operand to `text`, and a function does that cast, writes the cast out.
    pub(crate) fn apply_text_cast(&mut self, expr: &mut Expr) -> Result<()> {
        let Some(ty) = type_cast_to_text(expr) else { return Ok(()) };
        // `||` gets a built-in cast from constant folding, which the keys of indexes pass through too.
        let is_folded = ty < FIRST_USER && text_counterpart(expr).is_some_and(|(_, form)| form == CONCATENATION);
        if is_folded && !self.has_user_cast_to_text(ty) { Ok(()) } else { self.write_text_cast(expr) }
    }

    /// For an expression that is compiled alone: writes out each cast to `text` whose function a user has written.
    pub(crate) fn apply_user_text_casts(&mut self, expr: &mut Expr) -> Result<()> {
        self.nested(|this| {
            expr.children_mut().into_iter().try_for_each(|operand| this.apply_user_text_casts(operand))
        })?;
        if type_cast_to_text(expr).is_some_and(|ty| self.has_user_cast_to_text(ty)) {
            self.write_text_cast(expr)?;
        }
        Ok(())
    }

    fn has_user_cast_to_text(&self, ty: u32) -> bool {
        let Some(cast) = self.find_cast(self.base_type(ty), oid::TEXT) else { return false };
        let CastMethod::Function(function) = cast.method else { return false };
        let is_native =
            || is_user_defined(function) && self.catalog.function(function).is_some_and(|row| row.language == C);
        is_user_defined(cast.oid) && !is_native()
    }

    fn write_text_cast(&mut self, expr: &mut Expr) -> Result<()> {
        let Some((at, counterpart)) = text_counterpart(expr) else { return Ok(()) };
        let ExprKind::Func(call) = &mut expr.kind else { return Ok(()) };

        let operand = &mut call.args[at];
        let cast = self.coerce(operand.clone(), oid::TEXT, -1, Coercion::Explicit, None)?;
        if let Some(cast) = cast.filter(|cast| cast.ty != operand.ty && matches!(cast.kind, ExprKind::Func(_))) {
            *operand = cast.with_collation(expr.collation);
            (call.oid, call.form) = counterpart;
        }
        Ok(())
    }
}
