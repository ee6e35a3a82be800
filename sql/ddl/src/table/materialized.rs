//! Materialized views (PostgreSQL manual, 41.3), stored as a table and a hidden view.
//!
//! ```text
//!   the table         holds the rows and indexes, and is locked like any other table
//!   the hidden view   holds the query, tracks its dependencies and follows renames
//! ```
//!
//! During CREATE or REFRESH, the transaction treats the table as an ordinary one and fills it by INSERT. Afterwards the
//! table is marked as a materialized view.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ObjectDescriptor, Table,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    name::{INFORMATION_SCHEMA, RelationName, quoted},
    table_locks::Mode,
};
use gateway::Gateway;
use pg::ObjectKind;

use crate::{PendingDdl, constraint::foreign_key, object};

/// Name prefix of the hidden views that store the queries of materialized views. The hidden views are created in
/// `information_schema`, because that schema is never dropped.
const QUERY: &str = "flaredb_query_";

/// A catalog step of creating or refreshing a materialized view.
pub enum Change<'a> {
    /// Temporarily turns the materialized view into an ordinary table, so that an INSERT can fill it.
    Open {
        /// The materialized view's name.
        name: &'a RelationName,
        /// Whether to discard the existing rows.
        anew: bool,
    },
    /// Turns the filled table into a materialized view. This is the last step of CREATE or REFRESH.
    Close {
        /// The name of the materialized view.
        name: &'a RelationName,
        /// For a new materialized view: its query and its explicit column names.
        query: Option<(&'a str, &'a [String])>,
        /// Whether the view is populated; false for WITH NO DATA.
        populated: bool,
    },
    /// Ends REFRESH CONCURRENTLY, which has changed only rows. The table is the view before it was opened.
    Restore(&'a Table),
}

/// Returns the table locks needed for a step of CREATE or REFRESH MATERIALIZED VIEW.
pub fn locks(change: &Change<'_>, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let Change::Open { name, anew } = change else { return Vec::new() };
    let mode = if *anew { Mode::AccessExclusive } else { Mode::Exclusive };
    Vec::from_iter(resolve(catalog, name).map(|table| (table.id, mode)))
}

/// Applies a step of CREATE or REFRESH MATERIALIZED VIEW to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    change: &Change<'_>,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    match change {
        Change::Open { name, anew } => {
            let table = resolve(&pending.catalog, name)?;
            let mut new = foreign_key::next(&table);
            new.family.materialized = None;
            if *anew {
                new.truncate(gateway.new_storage_ids(1).await?);
                pending.replace_storage(table.storage_id, Arc::new(new));
            } else {
                pending.put(Arc::new(new));
            }
            Ok(Vec::new())
        }
        Change::Restore(view) => restore(pending, view).map(|()| Vec::new()),
        Change::Close { name, query, populated } => {
            let table = Arc::clone(pending.catalog.relation(name)?);
            pending.update(&table, |new| new.family.materialized = Some(*populated));

            match query {
                Some((query, columns)) => {
                    let columns = Vec::from_iter(columns.iter().map(|name| quoted(name)));
                    let columns = if columns.is_empty() { String::new() } else { format!("({})", columns.join(", ")) };
                    store_query(gateway, pending, &table, &format!("{columns} AS {query}"), session_snapshot).await
                }
                None => Ok(Vec::new()),
            }
        }
    }
}

/// Makes an opened table the materialized view `view` again. The catalog stays as it was, unless the transaction has
/// changed the view in another way too.
fn restore(pending: &mut PendingDdl, view: &Table) -> SqlResult<()> {
    let opened = pending.catalog.by_id(view.id).cloned().ok_or_else(|| SqlError::undefined_table(&view.name))?;
    let is_committed = pending.changes.base.expected.get(&view.id) == Some(&view.version);
    if is_committed && opened.version == view.version + 1 {
        pending.revert(view);
        return Ok(());
    }

    pending.update(&opened, |new| new.family.materialized = view.family.materialized);
    Ok(())
}

/// Stores a materialized view's query as a hidden view. `query` is the rest of the statement after the view's name, in
/// the form `(columns) AS …`.
async fn store_query(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    query: &str,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let schema = INFORMATION_SCHEMA;
    let name = format!("{QUERY}{}", table.id);
    let text = format!("CREATE VIEW {}.{name} {query}", quoted(schema));
    let notices =
        object::define(gateway, pending, &text, session_snapshot).await.map_err(SqlError::without_position)?;

    let view = pending.catalog.named(ObjectKind::View, schema, &name).cloned();
    let view = view.ok_or_else(|| SqlError::internal("the query of a materialized view was not kept"))?;
    if view.tables.iter().filter_map(|id| pending.catalog.by_id(*id)).any(|source| source.is_temporary()) {
        sql_bail!(FEATURE_NOT_SUPPORTED, "materialized views must not use temporary tables or views");
    }

    let query_object = ObjectDescriptor { kind: ObjectKind::Query, rule_of: Some(table.id), ..(*view).clone() };
    pending.put_object(Arc::new(query_object));
    Ok(notices)
}

/// Renames a column in the stored query of a materialized view. Does nothing for other tables.
pub fn rename_column(pending: &mut PendingDdl, table: &Table, at: usize, name: &str) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let Some(query) = before.query_of(table.id) else { return Ok(()) };
    let mut definition = Arc::unwrap_or_clone(before.definition_of(query.id)?);
    let columns = definition.all_mut::<pg::catalog::Relation>().flat_map(|view| &mut view.columns);
    columns.filter(|column| column.name == table.columns[at].name).for_each(|column| name.clone_into(&mut column.name));
    object::store(pending, &definition)
}

/// Returns the named materialized view. Fails with 42P01 if it is unknown, and 42809 for an ordinary table.
pub fn resolve(catalog: &CatalogSnapshot, name: &RelationName) -> SqlResult<Table> {
    let table = catalog.relation(name)?;
    match table.family.materialized {
        Some(_) => Ok(Arc::clone(table)),
        None => Err(sql_error!(WRONG_OBJECT_TYPE, "\"{}\" is not a materialized view", table.name)),
    }
}
