//! Makes the alias of a scalar function in FROM refer to the function's value (manual, 7.2.1.4). The rupg library
//! instead yields a one-field row if the column's name differs from the alias.
//!
//! ```text
//!   SELECT e FROM jsonb_array_elements(j) e      →      SELECT e.value AS e FROM jsonb_array_elements(j) e
//! ```

use rupg_analyze::{Expr, ExprKind, Query, Relation, Var, types};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{ColumnRef, Node};
use rupg_types::oid;

use super::source::scope::NameScope;
use crate::parse::tokens::{Edits, Tokens};

/// Rewrites `alias` or `alias.*` to `alias.column` where it refers to a scalar function's value.
pub(crate) fn rewrite_alias_reference(
    reference: &mut ColumnRef,
    scope: &NameScope<'_>,
    tokens: &Tokens<'_>,
    edits: &mut Edits,
) {
    let (name, length) = match &reference.fields[..] {
        [Some(Node::String(name))] => (name, 1),
        [Some(Node::String(name)), Some(Node::A_Star(_))] => (name, 3),
        _ => return,
    };
    // If the bare name is also a column of this or an enclosing query, it means that column, so leave it alone.
    if let Some(column) = scope.relation(name).and_then(|item| scope.scalar_column(item))
        && (length > 1 || (column != **name && !scope.has_column(name)))
        && let Some(at) = tokens.token_index(reference.location)
    {
        let qualified = format!("{}.{} ", tokens.word(at), rupg_func::quote_identifier(&column));
        edits.replace(tokens.span(at..at + length), qualified);
        reference.fields.splice(1.., [Some(Node::String(column.into()))]);
    }
}

/// Fails with 0A000 if an analysed query uses a scalar function's alias as a value, as in `SELECT x FROM f() x`. The
/// function `rewrite_alias_reference` rewrites such uses before analysis, but misses those where it cannot tell the
/// result type.
pub(crate) fn check(query: &Query) -> Result<()> {
    for (at, relation) in query.relations.iter().enumerate().filter(|(_, relation)| is_scalar(relation)) {
        let mut whole_row = |expr: &Expr, levels_up| {
            (expr.kind == ExprKind::Var(Var { relation: at, attnum: 0, levels_up })).then_some(())
        };
        if query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut whole_row).is_some()) {
            let message = format!("the alias \"{}\" as the value of this function is not supported yet", relation.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Name the function's column."));
        }
    }
    Ok(())
}

fn is_scalar(relation: &Relation) -> bool {
    let Some([(call, _)]) = relation.function.as_ref().map(|function| &function.calls[..]) else { return false };
    relation.columns.len() == 1 && call.ty != oid::RECORD && !types::is_complex(call.ty)
}
