//! The prefixes that make stored keys sort in SQL order. Indexes store them, so changing them changes the on-disk format.

use rupg_pgcatalog::builtin;
use rupg_types::{Range, Value, oid};

use crate::{
    Runtime, catalog,
    functions::value::{KeyEncoding, has_binary_order, stored_sort_key},
    interrupt,
    kernel::register_type,
    values::stored,
};

/// Returns the bytes that make a stored key sort in SQL order. The stored key is this prefix followed by `binary`, the
/// value's stored form.
///
/// The prefix is empty if the binary format already sorts correctly ([`has_binary_order`]). It is also empty if
/// `binary` is invalid, or if the value contains a type whose order may change, such as an enum.
pub fn key_prefix(type_oid: u32, binary: &[u8]) -> Vec<u8> {
    register_type(type_oid);
    if !KeyEncoding::of(type_oid).is_stable() || has_binary_order(type_oid) {
        return Vec::new();
    }

    // The bytes may be the bound of an index scan rather than a stored value, so they need not be valid for a domain or
    // for `cidr`. Decode them as the domain's base type or as `inet`, which accept more values.
    let base_oid = match crate::tree::base_type(type_oid) {
        oid::CIDR => oid::INET,
        base => base,
    };
    // An interrupt must not pass for invalid bytes: the value would get another key.
    let prefix = interrupt::shielded(|| {
        let value = stored::decode(base_oid, binary)?;
        if has_stable_fields(&value) { stored_sort_key(base_oid, &value) } else { Ok(Vec::new()) }
    });
    prefix.unwrap_or_default()
}

fn has_stable_fields(value: &Value) -> bool {
    let has_stable_bounds = |range: &Range| has_stable_fields(&range.lower) && has_stable_fields(&range.upper);
    match value {
        Value::Record(row) => {
            row.types.iter().all(|type_oid| KeyEncoding::of(*type_oid).is_stable())
                && row.values.iter().all(has_stable_fields)
        }
        Value::Array(array) => array.values.iter().flatten().all(has_stable_fields),
        Value::Range(range) => has_stable_bounds(range),
        Value::Multirange(ranges) => ranges.iter().all(has_stable_bounds),
        _ => true,
    }
}

/// Returns true if stored keys of this type, each a [`key_prefix`] followed by the binary format, always sort in SQL
/// order. This is false for `tsquery`, for example, because equal values may have different keys.
pub fn has_prefix_order(type_oid: u32, runtime: &Runtime<'_>) -> bool {
    runtime.activate();
    let base_oid = crate::tree::base_type(type_oid);
    let is_usable = KeyEncoding::of(type_oid).is_stable() && base_oid != oid::TSQUERY;
    let Some(row) = builtin::type_by_oid(base_oid).filter(|_| is_usable) else { return false };
    if row.kind == b'c' {
        let fields = catalog::fields(base_oid);
        return fields.is_some_and(|all| all.columns.iter().all(|field| has_prefix_order(field.ty, runtime)));
    }
    let inner = builtin::range_subtype(base_oid).or_else(|| builtin::multirange_range(base_oid)).unwrap_or(row.elem);
    inner == 0 || has_prefix_order(inner, runtime)
}

#[cfg(test)]
mod tests {
    use rupg_common::Error;

    use super::*;
    use crate::{SessionSnapshot, eval::has_stored_sort_key, values::io};

    #[test]
    fn stored_sort_keys_keep_their_bytes() {
        let examples = [
            (oid::NUMERIC, "1.50", "038000000213890000"),
            (oid::INTERVAL, "1 ms", "800000000000000000000000000003e8"),
            (oid::FLOAT8, "1", "bff0000000000000"),
            (oid::INT4, "-2", "07fe"),
            (oid::TEXT_ARRAY, "{a,NULL}", "01610000020000010a020a01"),
            (oid::INT4RANGE, "[1,2)", "01010a0100000a0200"),
            (oid::INET, "128.0.0.1/2", "2002010080000001"),
            (oid::JSONB, "{\"a\": true}", "050a01016100000301"),
            (oid::JSONB, "null", "040a010000"),
            (oid::JSONB, "1.50", "040a010002038000000213890000"),
            (oid::JSONB, "[]", "040901"),
            (oid::JSONB, "[0.0, -1e4, false, [{}]]", "040a0401020202017ffefffdffff0300040a0101050901"),
            (oid::JSONB, r#"{"b\n": "\u00e9\"", "a": null}"#, "050a020161000000620a000001c3a9220000"),
        ];

        for (type_oid, text, expected) in examples {
            let value = io::input(type_oid, -1, text, &SessionSnapshot::default()).unwrap();
            let key = stored_sort_key(type_oid, &value).unwrap();
            let binary = io::send(type_oid, &value).unwrap();

            assert!(has_stored_sort_key(type_oid));
            assert_eq!(key_prefix(type_oid, &binary), key, "{text}");
            assert_eq!(String::from_iter(key.iter().map(|byte| format!("{byte:02x}"))), expected, "{text}");
        }
    }

    #[test]
    fn an_interrupt_does_not_change_a_key() {
        let document = Value::Text(format!("[{}1]", "1, ".repeat(20_000)));
        let binary = io::send(oid::JSONB, &document).unwrap();

        let prefix =
            interrupt::checked(|_| Err(Error::internal("interrupted")), || Ok(key_prefix(oid::JSONB, &binary)));
        assert_eq!(prefix.unwrap(), stored_sort_key(oid::JSONB, &document).unwrap());
    }
}
