//! `pg_publication`, the tables of its members, and the view `pg_publication_tables`.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, TableDescriptor,
    access::Class,
    error::SqlResult,
    object::properties::PublishedTable,
    oids,
    system_table::{SystemTable, oid, text, truth},
};
use pg::{ObjectKind, Value};

use crate::{
    functions::definitions::{expand, filter_placeholder},
    row::{array, row, vector},
    scan::Selection,
};

/// The rows of `pg_publication`.
pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for (object, publication) in snapshot.publications() {
        rows.push(&[
            ("oid", oid(object.id)),
            ("pubname", text(&object.name)),
            ("puballtables", truth(publication.all_tables)),
            ("pubinsert", truth(publication.insert)),
            ("pubupdate", truth(publication.update)),
            ("pubdelete", truth(publication.delete)),
            ("pubtruncate", truth(publication.truncate)),
            ("pubviaroot", truth(publication.via_root)),
            ("pubgencols", text(if publication.generated_columns { "s" } else { "n" })),
        ]);
    }
    Ok(())
}

/// The rows of `pg_publication_namespace`.
pub(crate) fn schemas(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for member in selection.of_kind(ObjectKind::PublishedSchema) {
        let Some(&publication) = member.objects.first() else { continue };
        rows.extend(vec![row![member.id, publication, oids::schema_of(selection.snapshot, &member.schema)]]);
    }
    Ok(())
}

/// The rows of `pg_publication_rel`.
pub(crate) fn relations(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for member in selection.of_kind(ObjectKind::PublishedTable) {
        let Some(&publication) = member.objects.first() else { continue };
        let Some(table) = member.tables.first().and_then(|id| selection.snapshot.by_id(*id)) else { continue };
        let Some(listed) = member.published_table() else { continue };

        let filter = filter_tree(table, Some(listed));
        rows.extend(vec![row![member.id, publication, table.id, filter, column_numbers(&listed.columns)]]);
    }
    Ok(())
}

/// The rows of `pg_publication_tables`.
pub fn tables(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for (publication, parameters) in snapshot.publications() {
        for (table, listed) in snapshot.published_tables(publication) {
            let columns = table.visible().filter(|(_, column)| parameters.sends(column, listed));
            let columns = array(columns.map(|(_, column)| &column.name));
            let filter = filter_tree(table, listed).map_or(Ok(None), |tree| expand(snapshot, &tree))?;
            rows.extend(vec![row![&publication.name, &table.schema, &table.name, columns, filter]]);
        }
    }
    Ok(())
}

/// Returns the rows of `pg_get_publication_tables` for the publications with these names. A partition is left out if
/// one of them publishes it as an ancestor. Fails with 42704 for an unknown publication.
pub fn tables_of(snapshot: &CatalogSnapshot, names: &[&str]) -> SqlResult<pg::Rows> {
    let mut rows = Vec::new();
    let mut published = BTreeSet::new();
    for name in names {
        let object = snapshot.unqualified(Class::Publication, name)?;
        let Some(publication) = object.publication() else { continue };
        for (table, listed) in snapshot.published_tables(object) {
            let columns = table.visible().filter(|(_, column)| publication.sends(column, listed));
            let columns = column_numbers(&Vec::from_iter(columns.map(|(_, column)| column.id)));
            rows.push((table.id, row![object.id, table.id, columns, filter_tree(table, listed)]));
            published.insert(table.id);
        }
    }

    let parent = |id: &u32| snapshot.partitioned(*id).map(|table| table.id);
    rows.retain(|(id, _)| !std::iter::successors(parent(id), parent).any(|above| published.contains(&above)));
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Returns the ids of columns as an `int2vector`, or NULL if there are none.
fn column_numbers(ids: &[u32]) -> Value {
    if ids.is_empty() { Value::Null } else { vector(ids.iter().map(|id| *id as i16)) }
}

/// Returns the row filter in the form that `pg_get_expr` takes.
fn filter_tree(table: &TableDescriptor, listed: Option<&PublishedTable>) -> Option<String> {
    Some(filter_placeholder(table, listed?.filter.as_ref()?))
}
