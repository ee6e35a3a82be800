//! The operator classes of indexes, by their oids in `pg_opclass`.

use std::sync::LazyLock;

use pg::{Value, dependencies::PG_OPCLASS};

use super::{builtin, indexes::Index, table::SystemTable};
use crate::{CatalogSnapshot, expression::KeyClauses, name::PG_CATALOG, oids, types::PgType};

struct BuiltinOpclass {
    oid: u32,
    method: u32,
    name: String,
    /// The oid of the type for which this is the default class.
    default_of: Option<u32>,
}

static BUILTIN: LazyLock<Vec<BuiltinOpclass>> = LazyLock::new(|| {
    let table = SystemTable::of(PG_CATALOG, "pg_opclass");
    let of = |row: &[Value], column: &str| table.place(column).map_or(Value::Null, |at| row[at].clone());
    let class = |row: &Vec<Value>| {
        let Value::Text(name) = of(row, "opcname") else { return None };
        let default_of = of(row, "opcintype").as_oid().filter(|_| of(row, "opcdefault") == Value::Bool(true));
        Some(BuiltinOpclass { oid: of(row, "oid").as_oid()?, method: of(row, "opcmethod").as_oid()?, name, default_of })
    };
    builtin::own_rows(&table, "pg_opclass").unwrap_or_default().iter().filter_map(class).collect()
});

/// Returns the oid of a type's default operator class for an index method. If the type has none, falls back to the
/// class of a general type of the same category, such as `anyarray`.
fn default(method: u32, pg_type: PgType) -> Option<u32> {
    // The fallback type of each category: anyarray, record, anyenum, inet, anyrange, text.
    let shared = [('A', 2277), ('C', 2249), ('E', 3500), ('I', 869), ('R', 3831), ('S', 25)];
    let shared = shared.into_iter().filter(|(category, _)| *category == pg_type.row().category).map(|(_, oid)| oid);
    let mut types = std::iter::once(pg::types::below_domains(pg_type.oid(), -1).0).chain(shared);
    types
        .find_map(|of| BUILTIN.iter().find(|own| (own.method, own.default_of) == (method, Some(of))))
        .map(|own| own.oid)
}

/// Returns true for a built-in btree operator class `*_pattern_ops`. Such a class has no effect, because FlareDB always
/// sorts text bytewise.
pub fn is_optional(name: &str) -> bool {
    name.ends_with("_pattern_ops") && BUILTIN.iter().any(|own| own.method == oids::BTREE && own.name == name)
}

/// Returns the oid of an index key's operator class. Tries in order: the class that the key names, the type's default
/// class for the index method, and its default btree class. Returns 0 if there is none.
pub(super) fn of_key(snapshot: &CatalogSnapshot, index: &Index<'_>, pg_type: PgType, key: &KeyClauses) -> u32 {
    let named = key.class.as_ref().and_then(|name| {
        let made =
            index.on_expressions.and_then(|on_expressions| snapshot.operator_class(on_expressions.method(), name));
        let made = made.into_iter().flat_map(|class| snapshot.addresses(class.id).unwrap_or_default());
        let builtin = BUILTIN.iter().filter(|own| own.method == index.method && own.name == name.name);
        made.filter(|address| address.class == PG_OPCLASS)
            .map(|address| address.oid)
            .chain(builtin.map(|own| own.oid))
            .next()
    });
    let created = || {
        let class = snapshot.class_of_key(index.on_expressions?.method(), pg_type.oid(), None)?;
        snapshot.addresses(class.id).ok()?.into_iter().find(|own| own.class == PG_OPCLASS).map(|own| own.oid)
    };
    named
        .or_else(|| default(index.method, pg_type))
        .or_else(created)
        .or_else(|| default(oids::BTREE, pg_type))
        .unwrap_or(0)
}
