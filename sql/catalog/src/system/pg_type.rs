//! `pg_type`: PostgreSQL's types, users' types, and the row type of each relation.

use std::collections::BTreeSet;

use pg::{ObjectKind, Value, relations::SystemRelation};

use super::{builtin, table::SystemTable};
use crate::{CatalogSnapshot, analyzer_catalog, error::SqlResult, name::PG_CATALOG, oids};

/// The base of the oids that FlareDB assigns to row types of system relations which the crate `pg` does not define.
/// Such a row type's oid is this number plus the relation's oid.
const FIRST_ROW_TYPE: u32 = 900_000;
/// The oid of the row type `pg_class`.
const CLASS_ROW: u32 = 83;
/// The oid of the array type `pg_class[]`.
const CLASS_ROWS: u32 = 273;
/// `pg_type.oid` of `pg_statistic[]`, the type of `pg_statistic_ext_data.stxdexpr`.
const STATISTIC_ROWS: u32 = 10_028;

/// Returns `pg_class.reltype`, the oid of the row type, for one of PostgreSQL's system relations.
pub fn row_type(relation: &SystemRelation) -> u32 {
    pg::types::row_type_of(relation.oid, relation.name).unwrap_or(FIRST_ROW_TYPE + relation.oid)
}

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_type");
    rows.extend(own_rows(&rows)?);
    let tables = BTreeSet::from_iter(snapshot.tables().map(|table| table.id));
    let mut groups = analyzer_catalog::groups(tables.into_iter(), snapshot)?;
    for kind in [ObjectKind::Type, ObjectKind::View] {
        groups.extend(analyzer_catalog::groups(snapshot.of_kind(kind).map(|object| object.id), snapshot)?);
    }
    rows.extend(builtin::rows_of(&groups, &rows, "pg_type")?);
    Ok(rows)
}

/// Returns the `pg_type` rows of the built-in types. The SQL analyser library supplies them for a newer PostgreSQL
/// version, so this function adds and removes row types to match the system relations of PostgreSQL 15.
fn own_rows(table: &SystemTable) -> SqlResult<pg::Rows> {
    let [name, namespace, relation, element, array] =
        ["typname", "typnamespace", "typrelid", "typelem", "typarray"].map(|column| table.place(column).unwrap_or(0));
    let (mut rows, number) = (builtin::own_rows(table, "pg_type")?, |value: &Value| value.as_oid().unwrap_or(0));
    let kept = BTreeSet::from_iter(pg::relations::all().iter().map(row_type));
    let later = rows.iter().filter(|row| number(&row[relation]) != 0).map(|row| number(&row[0]));
    let later = BTreeSet::from_iter(later.filter(|oid| !kept.contains(oid)));
    rows.retain(|row| !later.contains(&number(&row[0])) && !later.contains(&number(&row[element])));
    let [Some(model), Some(mut of_rows)] =
        [CLASS_ROW, CLASS_ROWS].map(|oid| rows.iter().find(|row| number(&row[0]) == oid).cloned())
    else {
        return Ok(rows);
    };
    for own in pg::relations::all().iter().filter(|own| row_type(own) >= FIRST_ROW_TYPE) {
        let mut row = model.clone();
        row[name] = Value::text(own.name);
        let schema = oids::namespace(own.schema).unwrap_or(0);
        for (at, oid) in [(0, row_type(own)), (namespace, schema), (relation, own.oid), (array, 0)] {
            row[at] = Value::Oid(oid);
        }
        if own.name == "pg_statistic" {
            (of_rows[0], of_rows[name], of_rows[element]) =
                (Value::Oid(STATISTIC_ROWS), Value::text("_pg_statistic"), row[0].clone());
            row[array] = of_rows[0].clone();
        }
        rows.push(row);
    }
    rows.push(of_rows);
    Ok(rows)
}
