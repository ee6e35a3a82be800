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

use std::sync::{LazyLock, OnceLock};

use rupg_sql::nodes::Node;

use crate::{
    compat::standard_domains::DOMAINS,
    oids::INFORMATION_SCHEMA_NAME,
    parse::{parsed::parse, walk::each_node},
    relations::{self, SystemRelation},
};

/// The definition of a system view.
#[derive(Debug)]
pub(crate) struct SystemView {
    /// The CREATE VIEW statement.
    pub text: String,
    /// The system relations that the query references, as positions in `relations::all()`.
    pub names: Vec<usize>,
}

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

/// The view definitions, each built when a statement first references it.
static VIEWS: LazyLock<Vec<OnceLock<Option<SystemView>>>> =
    LazyLock::new(|| relations::all().iter().map(|_| OnceLock::new()).collect());

/// Returns the view at this position in `relations::all()`, or `None` if FlareDB treats that relation as a table.
pub(crate) fn view_at(place: usize) -> Option<&'static SystemView> {
    VIEWS.get(place)?.get_or_init(|| load_view(&relations::all()[place])).as_ref()
}

/// Returns the query of the CREATE VIEW for `name` in a script.
fn find_view_query(script: &'static str, name: &str) -> Option<&'static str> {
    let (_, rest) = script.split_once(&format!("\nCREATE VIEW {name} AS"))?;
    rest.split(";\n").next()
}

fn load_view(relation: &SystemRelation) -> Option<SystemView> {
    let is_standard = relation.schema == INFORMATION_SCHEMA_NAME;
    let script = if is_standard { rupg_pgcatalog::information_schema() } else { rupg_pgcatalog::system_views() };
    let own_query = find_view_query(include_str!("views.sql"), relation.name);
    let query = own_query.or_else(|| find_view_query(script, relation.name)).filter(|_| relation.is_view)?;
    let mut query = query.replace("::information_schema.", "::");
    for (original, meant) in DOMAINS.iter().chain(&CALLS).filter(|_| is_standard) {
        query = query.replace(original, meant);
    }
    let parsed = parse(&query).ok()?.into_iter().next()?;
    let query = parsed.text();
    let mut node = parsed.node.clone();
    let (mut names, mut is_apart) = (Vec::new(), false);
    each_node(&mut node, &mut |node| match node {
        Node::RangeVar(range) => {
            let position_in = |schema| relations::index_of(schema, range.relname.as_deref().unwrap_or_default());
            let library_query = position_in(INFORMATION_SCHEMA_NAME)
                .filter(|_| is_standard)
                .or_else(|| position_in(relations::PG_CATALOG));
            // The view's query is from a later PostgreSQL version. It cannot be used as is if it reads a relation that
            // version 18 lacks.
            is_apart |= library_query.is_none();
            names.extend(library_query);
        }
        Node::RangeFunction(_) => is_apart = true,
        _ => {}
    });
    if is_apart && !is_standard && own_query.is_none() {
        return None;
    }
    names.sort_unstable();
    names.dedup();
    let (name, output_columns) = (relation.name, output_column_names(&node));
    let column_names = relation.columns.iter().map(|(column, _)| *column);
    if output_columns
        .as_ref()
        .is_some_and(|output_columns| output_columns.iter().map(String::as_str).eq(column_names.clone()))
    {
        return Some(SystemView { text: format!("CREATE VIEW {name} AS {query}"), names });
    }
    // The view's query comes from a later PostgreSQL version, so wrap it in a SELECT of only the columns of version 18.
    let column = |column: &str| {
        let exists = output_columns.as_ref().is_none_or(|all| all.iter().any(|candidate| candidate == column));
        exists.then(|| format!("\"{column}\""))
    };
    let columns = column_names.map(column).collect::<Option<Vec<String>>>()?.join(", ");
    Some(SystemView { text: format!("CREATE VIEW {name} AS SELECT {columns} FROM ({query}) AS {name}"), names })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnalyzerCatalog, SessionSnapshot, Statement};

    /// The expected number of system views that FlareDB treats as tables, instead of running their queries.
    const APART: usize = 36;

    #[test]
    fn every_view_gives_its_columns() {
        let mut apart = Vec::new();
        for (place, relation) in relations::all().iter().enumerate().filter(|(_, relation)| relation.is_view) {
            if view_at(place).is_none() {
                apart.push(relation.name);
                continue;
            }
            let mut names = AnalyzerCatalog::new();
            names.add_relation(relation.schema, relation.name).unwrap();
            let text = format!("SELECT * FROM {}.{}", relation.schema, relation.name);
            let parsed = parse(&text).unwrap().remove(0);
            let statement = Statement::new(&parsed, names.into(), &[], false, &SessionSnapshot::default());
            let statement = statement.unwrap_or_else(|error| panic!("{}: {error:?}", relation.name));
            let columns = statement.columns();
            let columns: Vec<(&str, u32)> = columns.iter().map(|column| (column.name.as_str(), column.oid)).collect();
            assert_eq!(columns, relation.columns, "{}", relation.name);
        }
        assert_eq!(apart.len(), APART, "{apart:?}");
    }

    #[test]
    fn what_is_replaced_is_there() {
        let script = rupg_pgcatalog::information_schema();
        assert!(DOMAINS.iter().chain(&CALLS).all(|(original, _)| script.contains(original)));
    }
}
