//! In PostgreSQL, a function in FROM that returns a domain over a composite type has one column per field. The rupg
//! library gives it a single column.

use rupg_analyze::{ExprKind, Query, types};
use rupg_common::Result;

use crate::parse::parsed::not_yet;

/// Fails with 0A000 if the query outputs the result of a function in FROM that returns a domain over a composite type.
/// The rupg library would return it as one column instead of one per field.
pub(crate) fn check(query: &Query) -> Result<()> {
    for target in &query.targets {
        let type_oid = target.expr.ty;
        if let ExprKind::Var(var) = target.expr.kind
            && var.levels_up == 0
            && let Some(function) = query.relations.get(var.relation).and_then(|relation| relation.function.as_ref())
            && function.calls.iter().any(|(call, _)| call.ty == type_oid)
            && types::base(type_oid) != type_oid
            && types::is_complex(types::base(type_oid))
        {
            return Err(not_yet("a function in FROM that returns a domain over a composite type"));
        }
    }
    Ok(())
}
