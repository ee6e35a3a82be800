//! PostgreSQL's system views: queries over the system tables, analysed like user-defined views.
//!
//! ```text
//!   FROM pg_tables                       a view in pg_catalog
//!        └─ FROM pg_class c LEFT JOIN …  tables of version 18, as defined in `relations`
//! ```
//!
//! The queries come from the scripts in `rupg-pgcatalog`, which are those of PostgreSQL 19. Each view is cut down to
//! the columns of version 18, and `views.sql` overrides the views whose meaning differs. Views over server functions,
//! such as `pg_stat_slru`, are treated as tables whose rows the caller supplies.

use rupg_sql::nodes::Node;

use crate::{
    catalog::stored_sql::StoredSql,
    oids::INFORMATION_SCHEMA_NAME,
    parse::{parsed::parse, walk::each_node},
    relations::{self, SystemRelation},
};

/// The domains of `information_schema`, and the base types that its views have in their place.
const DOMAINS: [(&str, &str); 5] = [
    ("sql_identifier", "name"),
    ("character_data", "varchar"),
    ("cardinal_number", "int4"),
    ("yes_or_no", "varchar(3)"),
    ("time_stamp", "timestamptz(2)"),
];

/// Pairs of a helper function call in the `information_schema` views and the equivalent expression that replaces it.
/// These helpers are inlined because they read a table or take whole rows.
const CALLS: [(&str, &str); 3] = [
    ("_pg_truetypid(a, t)", "CASE WHEN t.typtype = 'd' THEN t.typbasetype ELSE a.atttypid END"),
    ("_pg_truetypmod(a, t)", "CASE WHEN t.typtype = 'd' THEN t.typtypmod ELSE a.atttypmod END"),
    (
        "_pg_index_position(ss.conindid, ss.confkey[(ss.x).n])",
        "(SELECT array_position(i.indkey::int2[], ss.confkey[(ss.x).n]) + 1 FROM pg_index i WHERE i.indexrelid = ss.conindid)",
    ),
];

/// Returns the query of the CREATE VIEW for `name` in a script.
fn find_view_query(script: &'static str, name: &str) -> Option<&'static str> {
    let (_, rest) = script.split_once(&format!("\nCREATE VIEW {name} AS"))?;
    rest.split(";\n").next()
}

/// Returns the query of a system view, or `None` if the executor supplies the relation's rows.
pub(super) fn query_of(relation: &SystemRelation) -> Option<StoredSql> {
    if !relation.is_view {
        return None;
    }

    let is_standard = relation.schema == INFORMATION_SCHEMA_NAME;
    let script = if is_standard { rupg_pgcatalog::information_schema() } else { rupg_pgcatalog::system_views() };
    let own_query = find_view_query(include_str!("views.sql"), relation.name);
    let query = own_query.or_else(|| find_view_query(script, relation.name))?;
    let mut query = query.replace("::information_schema.", "::");
    for (original, replacement) in DOMAINS.iter().chain(&CALLS).filter(|_| is_standard) {
        query = query.replace(original, replacement);
    }

    let parsed = parse(&query).ok()?.into_iter().next()?;
    let query = parsed.text();
    let mut node = parsed.node.clone();

    // A query of PostgreSQL 19 is of no use if it reads a server function, or a relation that version 18 lacks.
    let mut is_unusable = false;
    each_node(&mut node, &mut |node| match node {
        Node::RangeVar(range) => {
            is_unusable |=
                relations::named(relations::PG_CATALOG, range.relname.as_deref().unwrap_or_default()).is_none();
        }
        Node::RangeFunction(_) => is_unusable = true,
        _ => {}
    });
    if is_unusable && !is_standard && own_query.is_none() {
        return None;
    }

    let path = Vec::from_iter(is_standard.then(|| INFORMATION_SCHEMA_NAME.to_owned()));
    if let Node::SelectStmt(select) = &mut node
        && !is_standard
    {
        // A later column may call a function that version 18 lacks.
        let is_later = |name: &str| relation.columns.iter().all(|(column, _)| *column != name);
        select.targetList.retain(
            |target| !matches!(target, Some(Node::ResTarget(target)) if target.name.as_deref().is_some_and(is_later)),
        );
    }

    let output_columns = output_column_names(&node);
    let column_names = relation.columns.iter().map(|(column, _)| *column);
    let has_same_columns =
        output_columns.as_ref().is_some_and(|names| names.iter().map(String::as_str).eq(column_names.clone()));
    if has_same_columns {
        return Some(StoredSql::parsed(node, query, &path));
    }

    // The view's query comes from a later PostgreSQL version, so wrap it in a SELECT of only the columns of version 18.
    let column = |column: &str| {
        let exists = output_columns.as_ref().is_none_or(|all| all.iter().any(|candidate| candidate == column));
        exists.then(|| format!("\"{column}\""))
    };
    let columns = column_names.map(column).collect::<Option<Vec<String>>>()?.join(", ");
    let name = relation.name;
    Some(StoredSql::statement(&format!("SELECT {columns} FROM ({query}) AS {name}"), &path))
}

/// Returns the names of a query's output columns, or `None` if one has no explicit name, such as `*`.
fn output_column_names(query: &Node) -> Option<Vec<String>> {
    let Node::SelectStmt(select) = query else { return None };
    let mut first = &**select;
    while let Some(left) = &first.larg {
        first = left;
    }

    let name = |target: &Option<Node>| {
        let Some(Node::ResTarget(target)) = target else { return None };
        match (&target.name, &target.val) {
            (Some(name), _) => Some(name.to_string()),
            (None, Some(Node::ColumnRef(column))) => match column.fields.last() {
                Some(Some(Node::String(name))) => Some(name.to_string()),
                _ => None,
            },
            _ => None,
        }
    };
    first.targetList.iter().map(name).collect()
}
