//! Computed fields: `row.function` for a call of a function that takes the row (manual, 8.16.5). The rupg library knows
//! only columns there.
//!
//! ```text
//!   SELECT p.full_name FROM person p      →      SELECT full_name(p.*) FROM person p
//! ```

use rupg_analyze::{Env, types};
use rupg_catalog::Function;
use rupg_sql::nodes::{ColumnRef, Node};
use rupg_types::oid;

use crate::{
    compat::source::scope::NameScope,
    parse::tokens::{Edits, Tokens},
};

/// Returns the user-defined functions that a statement may name, and whose first argument may be a row.
pub(crate) fn row_functions(env: &dyn Env) -> impl Iterator<Item = &Function> {
    let is_row = |type_oid: &u32| *type_oid == oid::RECORD || types::is_complex(*type_oid);
    let all = env.catalog().into_iter().flat_map(|catalog| catalog.functions());
    all.filter(move |function| function.argtypes.first().is_some_and(is_row))
}

/// Rewrites `row.name` to `name(row.*)` if the row has no such column and such a function exists. Returns whether it did.
pub(crate) fn rewrite_field_as_call(
    reference: &ColumnRef,
    scope: &NameScope<'_>,
    tokens: &Tokens<'_>,
    edits: &mut Edits,
) -> bool {
    let [.., Some(Node::String(row)), Some(Node::String(name))] = &reference.fields[..] else { return false };
    if !row_functions(scope.env).any(|function| function.name == **name) {
        return false;
    }
    let columns = scope.relation(row).map(|item| scope.columns(item));
    let lacks_column = columns.is_some_and(|all| {
        all.iter().all(|field_name| field_name.as_ref().is_some_and(|field_name| *field_name != **name))
    });
    let Some(first) = tokens.token_index(reference.location).filter(|_| lacks_column) else { return false };
    let last = first + 2 * (reference.fields.len() - 1);
    let call = format!("{}({}.*)", rupg_func::quote_identifier(name), tokens.word(last - 2));
    edits.replace(tokens.span(first..last + 1), call);
    true
}
