//! `pg_publication`, the tables of its members, and the view `pg_publication_tables`.

use catalog::{
    CatalogSnapshot, TableDescriptor,
    access::Class,
    analyzer_catalog,
    error::SqlResult,
    name::PG_CATALOG,
    object::properties::PublishedTable,
    oids,
    system_table::{SystemTable, oid, text, truth},
};
use pg::{ObjectKind, ShownExpression, Value};

use crate::{access::privileges, functions::FORMS};

/// The rows of `pg_publication`.
pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_publication");
    for (object, publication) in snapshot.publications() {
        rows.push(&[
            ("oid", oid(oids::view(object.id))),
            ("pubname", text(&object.name)),
            ("puballtables", truth(publication.all_tables)),
            ("pubinsert", truth(publication.insert)),
            ("pubupdate", truth(publication.update)),
            ("pubdelete", truth(publication.delete)),
            ("pubtruncate", truth(publication.truncate)),
            ("pubviaroot", truth(publication.via_root)),
        ]);
    }
    Ok(rows)
}

/// The rows of `pg_publication_namespace`.
pub fn schemas(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_publication_namespace");
    for publication in snapshot.of_kind(ObjectKind::Publication) {
        for member in snapshot.listed_schemas(publication.id) {
            let row = [oids::view(member.id), oids::view(publication.id), oids::schema_of(snapshot, &member.schema)];
            rows.extend(vec![row.map(Value::Oid).to_vec()]);
        }
    }
    Ok(rows)
}

/// The rows of `pg_publication_rel`.
pub fn relations(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_publication_rel");
    for publication in snapshot.of_kind(ObjectKind::Publication) {
        for (member, table, listed) in snapshot.listed_tables(publication.id) {
            let ids = [oids::view(member.id), oids::view(publication.id), oids::of(table.id)].map(Value::Oid);
            let clauses = [filter_value(snapshot, table, Some(listed))?, column_numbers(Some(listed))];
            rows.extend(vec![ids.into_iter().chain(clauses).collect()]);
        }
    }
    Ok(rows)
}

/// The rows of `pg_publication_tables`.
pub fn tables(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_publication_tables");
    for publication in snapshot.of_kind(ObjectKind::Publication) {
        for (table, listed) in snapshot.published_tables(publication) {
            let is_listed =
                |id: u32| listed.is_none_or(|listed| listed.columns.is_empty() || listed.columns.contains(&id));
            let names = Vec::from_iter(
                table.visible().filter(|(_, column)| is_listed(column.id)).map(|(_, column)| column.name.clone()),
            );
            let columns = if names.is_empty() { Value::Null } else { privileges::array(names.into_iter()) };
            let filter =
                deparse_row_filter(snapshot, table, listed)?.map_or(Value::Null, |filter| Value::Text(filter.plain));
            let names = [&publication.name, &table.schema, &table.name].map(|name| Value::Text(name.clone()));
            rows.extend(vec![names.into_iter().chain([columns, filter]).collect()]);
        }
    }
    Ok(rows)
}

/// Returns the rows of `pg_get_publication_tables`. Fails with 42704 for an unknown publication.
pub fn tables_of(snapshot: &CatalogSnapshot, name: &str) -> SqlResult<pg::Rows> {
    let mut rows = Vec::new();
    for (table, listed) in snapshot.published_tables(snapshot.unqualified(Class::Publication, name)?) {
        rows.push(vec![Value::Oid(oids::of(table.id)), column_numbers(listed), filter_value(snapshot, table, listed)?]);
    }
    Ok(rows)
}

/// Returns the column list as an `int2vector`, or NULL.
fn column_numbers(listed: Option<&PublishedTable>) -> Value {
    let Some(listed) = listed.filter(|listed| !listed.columns.is_empty()) else { return Value::Null };
    let numbers = listed.columns.iter().map(|id| Some(Value::Int2(*id as i16))).collect();
    Value::Array(Box::new(pg::Array::vector(numbers)))
}

fn deparse_row_filter(
    snapshot: &CatalogSnapshot,
    table: &TableDescriptor,
    listed: Option<&PublishedTable>,
) -> SqlResult<Option<ShownExpression>> {
    let Some(filter) = listed.and_then(|listed| listed.filter.as_ref()) else { return Ok(None) };
    Ok(Some(analyzer_catalog::of_table(table, snapshot)?.shown_check(table.id, filter, &[])?))
}

/// Returns the row filter in the form that `pg_get_expr` takes, or NULL.
fn filter_value(
    snapshot: &CatalogSnapshot,
    table: &TableDescriptor,
    listed: Option<&PublishedTable>,
) -> SqlResult<Value> {
    let filter = deparse_row_filter(snapshot, table, listed)?;
    Ok(filter.map_or(Value::Null, |deparsed| Value::Text(format!("{}{FORMS}{}", deparsed.plain, deparsed.pretty))))
}
