//! Converts between the addresses of objects and their names, for `pg_get_object_address`, `pg_identify_object` and
//! event triggers (PostgreSQL manual, 9.26).
//!
//! Both directions read the rows of the system tables, so they treat built-in and user-defined objects alike.

mod identity;
mod lookup;

use std::sync::Arc;

use analyzer::ddl::ObjectReference;
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    name::{PG_CATALOG, quoted},
    system_table::SystemTable,
};
use pg::{Address, Value};

use crate::access::{pg_default_acl::CLASS as PG_DEFAULT_ACL, privileges};

pub use self::identity::{ObjectIdentity, identify};
pub use self::lookup::resolve;

/// `pg_class.oid` of `pg_largeobject`. Large objects are not in the catalog, so the caller must check that one exists.
pub const PG_LARGEOBJECT: u32 = 2613;
pub(crate) const PG_AUTHID: u32 = 1260;
const PG_AUTH_MEMBERS: u32 = 1261;
pub(crate) const PG_DATABASE: u32 = 1262;
const PG_PARAMETER_ACL: u32 = 6243;
const PG_USER_MAPPING: u32 = 1418;
const PG_TRANSFORM: u32 = 3576;

/// A kind of object whose name, with its schema if it has one, is unique.
struct NamedObjectKind {
    noun: &'static str,
    table: &'static str,
    name_column: &'static str,
    /// Empty for a kind that is in no schema.
    schema_column: &'static str,
}

const fn new_object_kind(
    noun: &'static str,
    table: &'static str,
    name: &'static str,
    schema: &'static str,
) -> NamedObjectKind {
    NamedObjectKind { noun, table, name_column: name, schema_column: schema }
}

const NAMED_KINDS: &[NamedObjectKind] = &[
    new_object_kind("access method", "pg_am", "amname", ""),
    new_object_kind("collation", "pg_collation", "collname", "collnamespace"),
    new_object_kind("conversion", "pg_conversion", "conname", "connamespace"),
    new_object_kind("database", "pg_database", "datname", ""),
    new_object_kind("event trigger", "pg_event_trigger", "evtname", ""),
    new_object_kind("extension", "pg_extension", "extname", ""),
    new_object_kind("foreign-data wrapper", "pg_foreign_data_wrapper", "fdwname", ""),
    new_object_kind("language", "pg_language", "lanname", ""),
    new_object_kind("parameter ACL", "pg_parameter_acl", "parname", ""),
    new_object_kind("publication", "pg_publication", "pubname", ""),
    new_object_kind("role", "pg_authid", "rolname", ""),
    new_object_kind("schema", "pg_namespace", "nspname", ""),
    new_object_kind("server", "pg_foreign_server", "srvname", ""),
    new_object_kind("statistics object", "pg_statistic_ext", "stxname", "stxnamespace"),
    new_object_kind("subscription", "pg_subscription", "subname", ""),
    new_object_kind("tablespace", "pg_tablespace", "spcname", ""),
    new_object_kind("text search configuration", "pg_ts_config", "cfgname", "cfgnamespace"),
    new_object_kind("text search dictionary", "pg_ts_dict", "dictname", "dictnamespace"),
    new_object_kind("text search parser", "pg_ts_parser", "prsname", "prsnamespace"),
    new_object_kind("text search template", "pg_ts_template", "tmplname", "tmplnamespace"),
];

/// The letters of `pg_default_acl.defaclobjtype`, each with the objects that it stands for.
const DEFAULT_ACL_KINDS: [(u8, &str); 6] = [
    (b'r', "tables"),
    (b'S', "sequences"),
    (b'f', "functions"),
    (b'T', "types"),
    (b'n', "schemas"),
    (b'L', "large objects"),
];

/// Returns the `pg_class.oid` of a system table.
fn class_of(table: &str) -> u32 {
    pg::relations::named(PG_CATALOG, table).map_or(0, |relation| relation.oid)
}

/// One row of a system table.
struct Row {
    table: Arc<SystemTable>,
    index: usize,
}

impl Row {
    /// Returns the rows of the system table `name` in which `column` has this value.
    fn find_all(catalog: &Arc<CatalogSnapshot>, name: &str, column: &str, value: &Value) -> SqlResult<Vec<Row>> {
        let table = Arc::new(crate::find_rows(catalog, name, column, value)?);
        Ok((0..table.rows().len()).map(|index| Row { table: Arc::clone(&table), index }).collect())
    }

    fn by_oid(catalog: &Arc<CatalogSnapshot>, name: &str, oid: u32) -> SqlResult<Option<Row>> {
        Ok(Row::find_all(catalog, name, "oid", &Value::Oid(oid))?.pop())
    }

    fn value(&self, column: &str) -> Option<&Value> {
        self.table.rows()[self.index].get(self.table.place(column)?)
    }

    fn oid(&self, column: &str) -> u32 {
        self.value(column).and_then(Value::as_oid).unwrap_or(0)
    }

    fn oids(&self, column: &str) -> Vec<u32> {
        let Some(Value::Array(array)) = self.value(column) else { return Vec::new() };
        array.values.iter().flatten().filter_map(Value::as_oid).collect()
    }

    fn number(&self, column: &str) -> i64 {
        self.value(column).and_then(Value::as_i64).unwrap_or(0)
    }

    fn text(&self, column: &str) -> &str {
        self.value(column).and_then(Value::as_str).unwrap_or_default()
    }

    fn letter(&self, column: &str) -> u8 {
        if let Some(Value::Char(letter)) = self.value(column) { *letter } else { 0 }
    }
}

fn invalid_parameter_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Returns the address in the first three arguments of a function.
pub fn address_in(arguments: &[Value]) -> Address {
    let oid = |at: usize| arguments.get(at).and_then(Value::as_oid).unwrap_or(0);
    Address { class: oid(0), oid: oid(1), column: arguments.get(2).and_then(Value::as_i64).unwrap_or(0) as u32 }
}

/// Returns an address as the values `classid`, `objid` and `objsubid`.
pub fn address_values(address: Address) -> [Value; 3] {
    [Value::Oid(address.class), Value::Oid(address.oid), Value::Int4(address.column as i32)]
}

/// Converts the arguments of `pg_get_object_address`. Fails with 22023 if they do not fit the kind of object.
pub fn reference_in(arguments: &[Value]) -> SqlResult<ObjectReference> {
    let list = |at: usize| -> SqlResult<Vec<String>> {
        let Some(Value::Array(array)) = arguments.get(at) else { return Ok(Vec::new()) };
        let item = |item: &Option<Value>| item.as_ref().and_then(Value::as_str).map(str::to_owned);
        let items: Option<Vec<String>> = array.values.iter().map(item).collect();
        items.ok_or_else(|| invalid_parameter_error("name or argument lists may not contain nulls"))
    };

    let kind = arguments.first().and_then(Value::as_str).unwrap_or_default().to_owned();
    lookup::check_kind(&kind)?;
    let reference = ObjectReference { kind, names: list(1)?, arguments: Some(list(2)?) };
    lookup::check_lengths(&reference)?;
    Ok(reference)
}

/// Returns the fields of `pg_identify_object`, given the result of [`identify`].
pub fn identity_values((kind, identity): (String, Option<ObjectIdentity>)) -> Vec<Value> {
    let Some(identity) = identity else { return vec![Value::Text(kind), Value::Null, Value::Null, Value::Null] };
    let [schema, name] =
        [identity.schema, identity.name].map(|name| name.map_or(Value::Null, |name| Value::Text(quoted(&name))));
    vec![Value::Text(kind), schema, name, Value::Text(identity.text)]
}

/// Returns the fields of `pg_identify_object_as_address`, given the result of [`identify`].
pub fn name_values((kind, identity): (String, Option<ObjectIdentity>)) -> Vec<Value> {
    let Some(identity) = identity else { return vec![Value::Text(kind), Value::Null, Value::Null] };
    vec![
        Value::Text(kind),
        privileges::array(identity.names.into_iter()),
        privileges::array(identity.arguments.into_iter()),
    ]
}

/// Describes an object that is in no schema, such as `role alice`, or a row of `pg_default_acl`. Returns `None` for
/// other classes, and `Some(None)` if there is no such object.
pub(crate) fn describe_global_object(
    catalog: &Arc<CatalogSnapshot>,
    address: Address,
) -> SqlResult<Option<Option<String>>> {
    if address.class == PG_DEFAULT_ACL {
        let mut defaults = crate::access::pg_default_acl::entries(catalog).into_iter();
        let entry = defaults.find(|(oid, ..)| *oid == address.oid);
        return Ok(Some(entry.map(|(_, schema, default)| default.described(catalog.roles(), schema.as_deref()))));
    }

    // All conversions and parsers are in `pg_catalog`, so their names need no schema.
    let is_built_in = |kind: &NamedObjectKind| matches!(kind.table, "pg_conversion" | "pg_ts_parser");
    let is_its_kind = |kind: &&NamedObjectKind| {
        (kind.schema_column.is_empty() || is_built_in(kind)) && class_of(kind.table) == address.class
    };
    let Some(kind) = NAMED_KINDS.iter().find(is_its_kind) else { return Ok(None) };

    let row = Row::by_oid(catalog, kind.table, address.oid)?;
    let name = |row: &Row| {
        if is_built_in(kind) { quoted(row.text(kind.name_column)) } else { row.text(kind.name_column).to_owned() }
    };
    Ok(Some(row.map(|row| format!("{} {}", kind.noun, name(&row)))))
}
