//! `pg_partition_tree`, `pg_partition_ancestors` and `pg_partition_root` (PostgreSQL manual, table 9.97).
//!
//! The partition hierarchy is read through the session.

use rupg_common::Result;
use rupg_types::{Record, Value, oid};

use crate::Host;

/// The name of an internal function, implemented by the session, that returns a table's parent: 0 for the root, NULL if
/// the table is not in a partition tree.
pub const PARENT: &str = "partition_parent";
/// The name of an internal function, implemented by the session, that takes a table and a 0-based index and returns the
/// oid of that partition. It returns 0 if the index is past the last partition, and NULL if the table is not
/// partitioned.
pub const CHILD: &str = "partition_child";

fn call_host(host: &dyn Host, name: &str, arguments: &[u32]) -> Result<Option<u32>> {
    let values = Vec::from_iter(arguments.iter().copied().map(Value::Oid));
    match host.call(name, &vec![oid::OID; values.len()], &values, oid::OID)? {
        Value::Oid(found) => Ok(Some(found)),
        _ => Ok(None),
    }
}

/// Returns the table, followed by its ancestors up to the root.
pub(crate) fn ancestors(arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    let [Value::Oid(first)] = arguments else { return Ok(Vec::new()) };
    let mut table = *first;
    let mut found = Vec::new();
    while let Some(parent) = call_host(host, PARENT, &[table])? {
        found.push(Value::Oid(table));
        table = parent;
    }
    Ok(found)
}

/// Returns the root of the table's partition tree, or NULL.
pub(crate) fn root(arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    Ok(vec![ancestors(arguments, host)?.pop().unwrap_or(Value::Null)])
}

/// Returns the table and its descendants, level by level: `relid`, `parentrelid`, `isleaf`, `level`.
pub(crate) fn tree(arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    let [Value::Oid(first)] = arguments else { return Ok(Vec::new()) };

    let mut members = Vec::from_iter(call_host(host, PARENT, &[*first])?.map(|parent| (*first, parent, 0)));
    let mut rows = Vec::new();
    while let Some((table, parent, level)) = members.get(rows.len()).copied() {
        let mut number = 0;
        let is_leaf = loop {
            match call_host(host, CHILD, &[table, number])? {
                None => break true,
                Some(0) => break false,
                Some(child) => members.push((child, table, level + 1)),
            }
            number += 1;
        };

        let parent = if parent == 0 { Value::Null } else { Value::Oid(parent) };
        let values = vec![Value::Oid(table), parent, Value::Bool(is_leaf), Value::Int4(level)];
        let types = vec![oid::REGCLASS, oid::REGCLASS, oid::BOOL, oid::INT4];
        rows.push(Value::Record(Box::new(Record::new(types, values))));
    }
    Ok(rows)
}
