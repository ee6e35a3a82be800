//! Fixes writes through a view whose columns are named differently from its query's output columns. That happens after
//! `CREATE VIEW v (a)` or RENAME COLUMN. The rupg library would wrongly use the query's names.

use rupg_analyze::{Env, Query};
use rupg_catalog::{Relation, ViewInfo};
use rupg_sql::nodes::{Node, ObjectType, SelectStmt};

use crate::{
    compat::source::scope::is_star,
    parse::{
        parsed::{parse, qualified_name, quoted},
        tokens::{Edits, Tokens},
    },
};

/// If `statement` has just given a view new column names, by `CREATE VIEW v (a, …)` or RENAME COLUMN, returns the
/// view's oid and a new definition whose query uses those names as its output aliases.
///
/// Returns `None` for any other statement, and for a view that is not automatically updatable.
pub(crate) fn renamed_view_definition<E: Env>(statement: &Node, env: impl FnOnce() -> E) -> Option<(u32, ViewInfo)> {
    let name = match statement {
        Node::ViewStmt(view) if !view.aliases.is_empty() => view.view.as_deref()?,
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_COLUMN => rename.relation.as_deref()?,
        _ => return None,
    };
    let (env, parts) = (env(), Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref())));
    let view = env.catalog()?.relation(rupg_analyze::relation_by_names(&env, &parts).ok()??)?;
    let (stored, query) = (view.view.as_ref()?, rupg_analyze::view_query(&env, view.oid).ok()??);
    let Node::ViewStmt(create) = parse(&stored.text).ok()?.pop()?.node else { return None };
    let Some(Node::SelectStmt(select)) = &create.query else { return None };
    if !matches!(select.fromClause[..], [Some(Node::RangeVar(_))]) || query.grouped || !query.distinct.is_empty() {
        return None;
    }
    let text = column_alias_edits(&Tokens::new(&stored.text), select, &query, view)?.apply(&stored.text)?;
    Some((view.oid, ViewInfo { text, ..stored.clone() }))
}

fn column_alias_edits(tokens: &Tokens<'_>, select: &SelectStmt, query: &Query, view: &Relation) -> Option<Edits> {
    let (table, mut edits) = (query.relations.first()?, Edits::default());
    let listed = table.alias.clone().unwrap_or_default();
    let columns = listed.iter().chain(table.columns.iter().skip(listed.len()).map(|column| &column.name));
    let columns = Vec::from_iter(columns.map(|name| qualified_name(&table.name, name)));
    let mut names = view.columns.iter().map(|column| quoted(&column.name));
    for target in select.targetList.iter().flatten() {
        let Node::ResTarget(target) = target else { return None };
        let start = tokens.token_index(target.location)?;
        let end = tokens.target_end(start);
        match target.val.as_ref()? {
            value @ Node::ColumnRef(_) if is_star(value) => {
                let list = columns.iter().zip(names.by_ref()).map(|(column, name)| format!(" {column} AS {name} "));
                edits.replace(tokens.span(start..end), Vec::from_iter(list).join(","));
            }
            value if is_star(value) => return None,
            _ if target.name.is_none() => edits.insert_after(tokens, end - 1, format!(" AS {} ", names.next()?)),
            _ => {
                let alias = if tokens.is_any_of(end - 2, &["as"]) { end - 2 } else { end - 1 };
                edits.replace(tokens.span(alias..end), format!(" AS {} ", names.next()?));
            }
        }
    }
    // The output columns have just been given new aliases, which could change what a bare name in ORDER BY refers to.
    // So replace each such name with a column position or a qualified name.
    for key in select.sortClause.iter().flatten() {
        if let Node::SortBy(key) = key
            && let Some(Node::ColumnRef(column)) = &key.node
            && let [Some(Node::String(name))] = &column.fields[..]
        {
            let (at, name) = (tokens.token_index(column.location)?, name.to_string());
            let output = query.targets.iter().position(|target| !target.junk && target.name == name);
            let input = || Some(qualified_name(&table.name, &name)).filter(|column_name| columns.contains(column_name));
            if let Some(key) = output.map(|index| (index + 1).to_string()).or_else(input) {
                edits.replace(tokens.span(at..at + 1), format!(" {key} "));
            }
        }
    }
    Some(edits)
}
