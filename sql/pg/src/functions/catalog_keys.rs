//! The function `pg_get_catalog_foreign_keys`: which columns of the system tables refer to which (manual, 9.26).

use rupg_types::{Array, Record, Value, oid};

/// The function's `pg_proc.oid`.
pub(crate) const OID: u32 = 6159;

/// Returns the function's records.
pub(crate) fn rows() -> Vec<Value> {
    include_str!("catalog_keys.txt").lines().filter(|line| !line.starts_with('#')).filter_map(parse_record).collect()
}

fn parse_record(line: &str) -> Option<Value> {
    let fields = Vec::from_iter(line.split(','));
    let [table, columns, referenced, keys, is_array, is_optional] = fields[..] else { return None };
    let names =
        |list: &str| Value::Array(Box::new(Array::one(list.split(' ').map(|name| Some(Value::text(name))).collect())));
    let table = Value::Oid(table.parse().ok()?);
    let referenced = Value::Oid(referenced.parse().ok()?);
    let flags = [is_array, is_optional].map(|flag| Value::Bool(flag == "t"));
    let values = [table, names(columns), referenced, names(keys)].into_iter().chain(flags).collect();
    let types = vec![oid::REGCLASS, oid::TEXT_ARRAY, oid::REGCLASS, oid::TEXT_ARRAY, oid::BOOL, oid::BOOL];
    Some(Value::Record(Box::new(Record::new(types, values))))
}
