//! The type that the branches of UNION, CASE and related constructs share (manual, 10.5).

use pg::{Result, SqlState, oid, tree::Expr};

use super::coerce::Coercion;
use crate::{analyzer::Analyzer, syntax::error_at};

/// Returns the modifier of values of the type `ty` if they all have the same one, and else −1.
pub(crate) fn common_typmod(exprs: &[&Expr], ty: u32) -> i32 {
    let first = exprs.first().map_or(-1, |expr| expr.typmod);
    if exprs.iter().all(|expr| (expr.ty, expr.typmod) == (ty, first)) { first } else { -1 }
}

impl Analyzer<'_> {
    /// Chooses the common type. If two are of different categories, returns the best type so far, the other one, and
    /// the latter's position.
    pub(super) fn choose_type(&self, types: &[u32]) -> Result<u32, (u32, u32, usize)> {
        if let [first, rest @ ..] = types
            && *first != oid::UNKNOWN
            && rest.iter().all(|ty| ty == first)
        {
            return Ok(*first);
        }

        let mut best = None;
        for (at, ty) in types.iter().enumerate().filter(|(_, ty)| **ty != oid::UNKNOWN) {
            let next = self.base_type(*ty);
            let current = *best.get_or_insert(next);
            if current == next {
                continue;
            }

            let (category, is_preferred) = self.type_category(current);
            if self.type_category(next).0 != category {
                return Err((current, next, at));
            }
            let converts = |from, to| self.can_coerce(from, to, Coercion::Implicit);
            if !is_preferred && converts(current, next) && !converts(next, current) {
                best = Some(next);
            }
        }
        Ok(best.unwrap_or(oid::TEXT))
    }

    /// Returns the common type of types that all convert to it implicitly.
    pub(crate) fn find_common_type(&self, types: &[u32]) -> Option<u32> {
        let common = self.choose_type(types).ok()?;
        types.iter().all(|ty| self.can_coerce(*ty, common, Coercion::Implicit)).then_some(common)
    }

    /// Returns the common type of the values of a construct. Fails with 42804 if they are of different categories.
    pub(crate) fn common_type(&self, exprs: &[&Expr], construct: &str) -> Result<u32> {
        self.choose_type(&Vec::from_iter(exprs.iter().map(|expr| expr.ty))).map_err(|(one, other, at)| {
            let one = self.type_text(one);
            let other = self.type_text(other);
            let message = format!("{construct} types {one} and {other} cannot be matched");
            error_at(SqlState::DATATYPE_MISMATCH, message, exprs[at].place())
        })
    }

    /// Casts a value of a construct to the common type. Fails with 42846 if there is no implicit cast.
    pub(crate) fn coerce_to_common_type(&mut self, expr: Expr, ty: u32, construct: &str) -> Result<Expr> {
        if expr.ty == ty || self.can_coerce(expr.ty, ty, Coercion::Implicit) {
            return self.convert_implicitly(expr, ty);
        }

        let from = self.type_text(expr.ty);
        let to = self.type_text(ty);
        Err(error_at(
            SqlState::CANNOT_COERCE,
            format!("{construct} could not convert type {from} to {to}"),
            expr.place(),
        ))
    }

    /// Casts the values of a construct to their common type. Returns them, the type, and its modifier.
    pub(crate) fn unify(&mut self, exprs: Vec<Expr>, construct: &str) -> Result<(Vec<Expr>, u32, i32)> {
        let ty = self.common_type(&Vec::from_iter(&exprs), construct)?;
        let exprs = exprs
            .into_iter()
            .map(|expr| self.coerce_to_common_type(expr, ty, construct))
            .collect::<Result<Vec<_>>>()?;
        let typmod = common_typmod(&Vec::from_iter(&exprs), ty);
        Ok((exprs, ty, typmod))
    }
}
