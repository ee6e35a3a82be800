//! The entries of vector indexes. Pure logic, without I/O.
//!
//! ```text
//!   key    keyspace ‖ storage id ‖ index id ‖ the row key's columns
//!   value  version u8 ‖ the vector in its binary format, or nothing for NULL
//! ```
//!
//! The entries have no useful order. They are what the stores build their graphs from (`kv::caches::graphs`), and what
//! an exact search reads.

use analyzer::ddl::CreateIndex;
use bytes::Bytes;
use catalog::{
    descriptor::ExpressionIndex,
    error::{SqlError, SqlResult, sql_bail},
    types::{ColumnType, Datum},
};
use pg::extensions::vector_index::{VectorIndex, VectorIndexClauses};

/// The format version of an entry's value. It differs from that of other indexes, whose values may hold a row key.
const VERSION: u8 = 50;

/// Validates the definition of a vector index whose key has the type `key`. Fails with 0A000 for a clause that the
/// access method does not have, and otherwise as [`VectorIndex::new`] does.
pub fn definition(index: &ExpressionIndex, key: ColumnType) -> SqlResult<VectorIndex> {
    let create = CreateIndex::parse(&index.definition)?;
    let first = create.keys.first().ok_or_else(|| SqlError::internal("an index has no key"))?;

    let refused = [
        (!create.included.is_empty(), "included columns"),
        (create.keys.len() > 1, "multicolumn indexes"),
        (first.descending, "ASC/DESC options"),
        (first.nulls_first, "NULLS FIRST/LAST options"),
    ];
    if let Some((_, feature)) = refused.into_iter().find(|(is_used, _)| *is_used) {
        sql_bail!(FEATURE_NOT_SUPPORTED, "access method \"{}\" does not support {feature}", create.method);
    }

    let class = first.class.as_ref().map(|class| class.name.as_str());
    if let Some(class) = class.filter(|_| !first.class_parameters.is_empty()) {
        sql_bail!(INVALID_PARAMETER_VALUE, "operator class {class} has no options");
    }

    let clauses = VectorIndexClauses { method: &create.method, class, options: &create.parameters };
    Ok(VectorIndex::new(clauses, key.pg_type.oid(), key.type_mod, key.pg_type.sql_name())?)
}

/// Returns the value of the entry for a row whose index key is `vector`.
pub(super) fn entry_value(vector: &Datum) -> SqlResult<Bytes> {
    match vector {
        Datum::Null => Ok(Bytes::from_static(&[VERSION])),
        Datum::Other(bytes) => Ok(value_with(bytes).into()),
        _ => Err(SqlError::internal("the key of a vector index is not in its binary format")),
    }
}

/// Returns the value of an entry with this vector, which is in its binary format.
pub fn value_with(vector: &[u8]) -> Vec<u8> {
    [&[VERSION][..], vector].concat()
}

/// Returns whether an index entry's value has the format of a vector index.
pub(super) fn is_vector_entry(value: &[u8]) -> bool {
    value.first() == Some(&VERSION)
}

/// Returns the vector in an entry's value, in its binary format. `None` for NULL, and for a value of another format.
pub fn vector_in(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(&[VERSION]).filter(|vector| !vector.is_empty())
}
