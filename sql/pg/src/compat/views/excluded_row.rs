//! Corrects a reference to the whole row `excluded` in ON CONFLICT of a view. The rupg library would give it the
//! columns of the view's base table.

use rupg_analyze::Env;
use rupg_sql::nodes::{InsertStmt, List, Node};

use crate::{
    compat::source::scope::{is_star, strings},
    parse::{
        parsed::qualified_name,
        tokens::{Edits, Tokens},
        walk::each_node,
    },
};

/// Returns the location of each `excluded` or `excluded.*` in DO UPDATE that stands for one value, with whether it has
/// the star.
pub(crate) fn whole_row_references(insert: &mut InsertStmt) -> Vec<(i32, bool)> {
    let (mut found, mut expanded) = (Vec::new(), Vec::new());
    let Some(conflict) = insert.onConflictClause.as_deref_mut() else { return found };
    let stars = |list: &List| {
        Vec::from_iter(list.iter().flatten().filter_map(|item| {
            let value = if let Node::ResTarget(target) = item { target.val.as_ref()? } else { item };
            if let Node::ColumnRef(name) = value { is_star(value).then_some(name.location) } else { None }
        }))
    };
    for clause in conflict.targetList.iter_mut().flatten().chain(&mut conflict.whereClause) {
        each_node(clause, &mut |node| match &*node {
            Node::RowExpr(row) => expanded.extend(stars(&row.args)),
            Node::SelectStmt(select) => expanded.extend(stars(&select.targetList)),
            Node::List(row) => expanded.extend(stars(row)),
            Node::ColumnRef(name) if strings(&name.fields).eq(["excluded"]) && !expanded.contains(&name.location) => {
                found.push((name.location, name.fields.len() > 1));
            }
            _ => {}
        });
    }
    found
}

/// Rewrites these references to `CAST(ROW(excluded.*) AS view)`, if the statement's target is a view.
pub(crate) fn rewrite_excluded_refs(
    insert: &mut InsertStmt,
    env: &dyn Env,
    tokens: &Tokens<'_>,
    edits: &mut Edits,
) -> Option<()> {
    let found = Some(whole_row_references(insert)).filter(|found| !found.is_empty())?;
    let (name, catalog) = (insert.relation.as_deref()?, env.catalog()?);
    let parts = Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()));
    let view = catalog
        .relation(rupg_analyze::relation_by_names(env, &parts).ok()??)
        .filter(|relation| relation.view.is_some())?;
    let schema = catalog.schema(view.namespace).map_or("public", |schema| schema.name.as_str());
    let is_column = view.columns.iter().any(|column| column.name == "excluded");
    for (location, has_star) in found.into_iter().filter(|(_, has_star)| *has_star || !is_column) {
        let at = tokens.token_index(location)?;
        let row = format!(" CAST(ROW(excluded.*) AS {}) ", qualified_name(schema, &view.name));
        edits.replace(tokens.span(at..at + if has_star { 3 } else { 1 }), row);
    }
    Some(())
}
