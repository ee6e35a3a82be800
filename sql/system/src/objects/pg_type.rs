//! `pg_type` and `pg_range`: PostgreSQL's types, users' types, and the row type of each relation.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, oids::OWNER, system_table::SystemTable};
use pg::{
    ObjectKind, Value,
    catalog::{Catalog, Part, Type, TypeFunctions, extension_types},
};

use crate::{
    functions::definitions::{expand, expression_placeholder},
    row::row,
    scan::{Selection, sort_by_age},
};

/// The length in bytes from which the name of a type's array may be cut or numbered.
const LONG_NAME_BYTES: usize = 58;

/// PostgreSQL's types.
pub fn builtin_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_type");
    rows.extend(pg::catalog::builtin::types().map(|row| type_row(&row, row.functions, None)).collect());
    rows
}

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let mut user_types = types_of(selection)?;
    rename_contested_arrays(snapshot, &mut user_types)?;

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
    Ok(())
}

/// Returns the types of the selected descriptors, the oldest first.
fn types_of(selection: Selection<'_>) -> SqlResult<Vec<Arc<Type>>> {
    let of_tables = selection.tables().flat_map(|table| [table.row_type_array(), table.row_type()]);
    let views = selection.of_kind(ObjectKind::View);
    let of_views = views.flat_map(|view| [Part::Array, Part::RowType].map(|part| view.part_oid(&part)));

    let mut types = selection.types()?;
    types.extend(of_tables.chain(of_views).filter_map(|oid| selection.snapshot.type_of(oid)));
    sort_by_age(&mut types, |row| row.oid);
    Ok(types)
}

/// Returns true if only the array of the type `element` can be an array with the name `_element`.
pub(crate) fn has_plain_array_name(element: &str) -> bool {
    !element.starts_with('_') && element.len() < LONG_NAME_BYTES
}

/// Gives each array whose name another type may want the name that it has among all types of its schema.
fn rename_contested_arrays(snapshot: &CatalogSnapshot, types: &mut [Arc<Type>]) -> SqlResult<()> {
    let mut types_by_schema = BTreeMap::new();
    for array in types.iter_mut().filter(|row| row.is_array()) {
        let Some(schema) = Catalog::schema(snapshot, array.namespace) else { continue };
        let is_plain = array.name.strip_prefix('_').is_some_and(has_plain_array_name);
        let owner = snapshot.owner_of(array.oid);
        if is_plain && snapshot.ids_named(&schema.name, &array.name).all(|id| Some(id) == owner) {
            continue;
        }

        let neighbours = match types_by_schema.entry(array.namespace) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(contested_types(snapshot, &schema.name)?),
        };
        if let Some(renamed) = neighbours.iter().find(|row| row.oid == array.oid) {
            *array = Arc::clone(renamed);
        }
    }
    Ok(())
}

/// Returns the types of a schema that may compete for a name, with their final names.
fn contested_types(snapshot: &CatalogSnapshot, schema: &str) -> SqlResult<Vec<Arc<Type>>> {
    let is_contested =
        |name: &str| !has_plain_array_name(name) || snapshot.ids_named(schema, &format!("_{name}")).next().is_some();
    let ids = snapshot.ids_in_schema(schema).filter(|id| snapshot.by_id(*id).is_none_or(|it| is_contested(&it.name)));

    let mut types = types_of(Selection { snapshot, ids: &Vec::from_iter(BTreeSet::from_iter(ids)) })?;
    name_arrays(&mut types);
    Ok(types)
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
        true,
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

pub fn ranges(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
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
    rows.extend(selection.types()?.iter().filter_map(convert).collect());
    Ok(())
}
