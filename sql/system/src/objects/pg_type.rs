//! `pg_type` and `pg_range`: PostgreSQL's types, users' types, and the row type of each relation.

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, oids::OWNER, system_table::SystemTable};
use pg::{
    ObjectKind, Value,
    catalog::{Catalog, Type, TypeFunctions, TypeKind, extension_types},
};

use super::user_objects;
use crate::{
    builtin,
    functions::definitions::{expand, expression_placeholder},
    row::row,
};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    static BUILTIN: LazyLock<pg::Rows> = LazyLock::new(|| {
        pg::catalog::builtin::types().map(|data_type| type_row(&data_type, data_type.functions, None)).collect()
    });
    let mut rows = SystemTable::of(PG_CATALOG, "pg_type");
    rows.extend(BUILTIN.clone());

    let mut tables = Vec::from_iter(snapshot.tables().map(|table| pg::oids::oid_of(table.id)));
    tables.sort_unstable();
    let views = snapshot.of_kind(ObjectKind::View).map(|view| pg::oids::oid_of_relation(view.id));
    let row_types =
        tables.into_iter().chain(views).flat_map(|oid| [pg::oids::row_type_array(oid), pg::oids::row_type(oid)]);
    let mut user_types: Vec<Arc<Type>> =
        row_types.filter_map(|oid| snapshot.type_of(oid)).chain(user_objects::types(snapshot)?).collect();
    user_types.sort_by_key(|row| row.oid);
    name_arrays(&mut user_types);

    for data_type in user_types {
        let is_extension = extension_types::is_base_type(&data_type);
        let functions = if is_extension {
            extension_types::listed_type_functions(snapshot, &data_type)
        } else {
            data_type.functions
        };
        let has_default = data_type.domain().is_some_and(|domain| domain.default.is_some());
        // An unreadable default must not fail the whole table. `pg_get_expr` raises its error.
        let default = if has_default { expand(snapshot, &expression_placeholder(data_type.oid)) } else { Ok(None) };
        let default = default.unwrap_or_default();
        rows.extend(vec![type_row(&data_type, functions, default)]);
    }
    Ok(rows)
}

/// Makes the names of array types unique in their schemas. An array gives way to another type by a further underscore,
/// and to another array by a number.
fn name_arrays(types: &mut [Arc<Type>]) {
    let (mut arrays, others): (Vec<_>, Vec<_>) = types.iter_mut().partition(|row| row.is_array());
    let others = BTreeSet::from_iter(others.iter().map(|row| (row.namespace, row.name.clone())));
    let is_displaced = |row: &Type| others.contains(&(row.namespace, row.name.clone()));
    arrays.sort_by_cached_key(|row| !is_displaced(row));

    let mut used_names = others.clone();
    for row in arrays {
        let mut stem = if is_displaced(row) { format!("_{}", row.name) } else { row.name.clone() };
        stem.truncate(stem.floor_char_boundary(63));
        let numbered = (1..u32::MAX).map(|number| analyzer::ddl::make_object_name([&stem, ""], &number.to_string()));
        let name =
            [stem.clone()].into_iter().chain(numbered).find(|name| used_names.insert((row.namespace, name.clone())));
        if let Some(name) = name.filter(|name| *name != row.name) {
            Arc::make_mut(row).name = name;
        }
    }
}

/// Builds a row of `pg_type`. `default` is the text of a domain's default.
pub(crate) fn type_row(data_type: &Type, functions: TypeFunctions, default: Option<String>) -> Vec<Value> {
    let layout = data_type.layout;
    let domain = data_type.domain();
    row![
        data_type.oid,
        &data_type.name,
        data_type.namespace,
        OWNER,
        layout.length,
        layout.by_value,
        data_type.kind_code(),
        data_type.category,
        data_type.is_preferred,
        !matches!(data_type.kind, TypeKind::Shell),
        layout.delimiter,
        data_type.relation().unwrap_or(0),
        functions.subscript,
        data_type.element,
        data_type.array,
        functions.input,
        functions.output,
        functions.receive,
        functions.send,
        functions.modifier_input,
        functions.modifier_output,
        functions.analyze,
        layout.align,
        layout.storage,
        domain.is_some_and(|domain| domain.is_not_null()),
        domain.map_or(0, |domain| domain.base),
        domain.map_or(-1, |domain| domain.typmod),
        domain.map_or(0, |domain| domain.dimensions),
        data_type.collation,
        domain.and_then(|domain| domain.default.as_ref()).map(|_| expression_placeholder(data_type.oid)),
        default,
        Value::Null,
    ]
}

pub fn ranges(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let convert = |data_type: &Arc<Type>| {
        let range = data_type.range()?;
        Some(row![
            data_type.oid,
            range.subtype,
            range.multirange,
            range.collation,
            range.class,
            range.canonical,
            range.difference
        ])
    };
    let mut table = builtin::table("pg_range");
    table.extend(user_objects::types(snapshot)?.iter().filter_map(convert).collect());
    Ok(table)
}
