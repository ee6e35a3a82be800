//! Describes how a statement changes unique indexes, so that a store can derive the keys of a row's entries, and lock
//! them with the row ([`EntryLocks`]). Pure logic, without I/O.
//!
//! ```text
//!   gateway   SET email = 'b' ──► the index's columns, and the new value as a part of a key
//!   store     row ──► the old key ──► with the new parts: the new key ──► both, if they differ
//! ```
//!
//! An entry with a NULL is left out, because rows usually do not compete for it. So a DELETE counts as setting all
//! columns to NULL. The statement still locks what it needs, so a key may be left out in doubt.

use bytes::Bytes;
use catalog::{TableDescriptor, descriptor::IndexDescriptor, types::Datum};
use kv::{EntryKeys, EntryLocks, RowLockMode};
use prost::Message;
use proto::wire::KeyValue;

use super::locking::unique_columns;
use crate::{
    codec::{
        KeyForm, TableCodec,
        key::{self, KeyColumn, MAX_KEY_BYTES},
        row::StoredValue,
    },
    read::scan_spec::ScanSpec,
};

/// Maximum bytes of an encoded change of one index, which travels with each read of its statement.
const MAX_CHANGE_BYTES: usize = 4 << 10;

/// A column's position in its table, and its new value if that is known before the row is read.
pub type Assignment = (usize, Option<Datum>);

#[derive(Clone, PartialEq, Message)]
struct IndexChange {
    /// The prefix of the index's keys.
    #[prost(bytes = "bytes", tag = "1")]
    prefix: Bytes,
    /// A [`ScanSpec`] that wants one column for each of `columns`.
    #[prost(bytes = "bytes", tag = "2")]
    spec: Bytes,
    #[prost(message, repeated, tag = "3")]
    columns: Vec<ColumnChange>,
}

#[derive(Clone, PartialEq, Message)]
struct ColumnChange {
    #[prost(bool, tag = "1")]
    descending: bool,
    /// The [`key_part`] of the new value, if the column is assigned.
    #[prost(bytes = "bytes", optional, tag = "2")]
    new_part: Option<Bytes>,
}

/// Returns the entry locks of a DELETE from `table`, or `None` if a store can derive none.
pub fn delete_entry_locks(table: &TableDescriptor) -> Option<EntryLocks> {
    let assignments = Vec::from_iter(unique_columns(table).map(|at| (at, Some(Datum::Null))));
    entry_locks(table, RowLockMode::KeyWrite, &assignments)
}

/// Returns the entry locks of an UPDATE whose rows are locked early as if it changed no key, or `None` if a store can
/// derive none. `assignments` must have all assigned columns of unique indexes.
pub fn update_entry_locks(table: &TableDescriptor, assignments: &[Assignment]) -> Option<EntryLocks> {
    entry_locks(table, RowLockMode::NoKeyWrite, assignments)
}

fn entry_locks(table: &TableDescriptor, row_mode: RowLockMode, assignments: &[Assignment]) -> Option<EntryLocks> {
    let indexes = table.indexes.iter().filter(|index| index.is_strict() && index.public && index.hash_shards == 0);
    let index_changes = Vec::from_iter(indexes.filter_map(|index| encode_index_change(table, index, assignments)));
    (!index_changes.is_empty()).then(|| EntryLocks { row_prefix: table.rows().start, row_mode, index_changes })
}

/// Returns the prefix of `index` and its change. Returns `None` if it has none, or if a store cannot derive its keys.
fn encode_index_change(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    assignments: &[Assignment],
) -> Option<(Bytes, Bytes)> {
    let form = KeyForm::secondary(table, index);
    let mut columns = Vec::new();
    for (at, column) in form.columns() {
        if !column.pg_type.is_known() || table.columns[*at].generated.is_some() {
            return None;
        }
        let new_part = match assignments.iter().find(|(assigned, _)| assigned == at) {
            Some((_, value)) => Some(key_part(value.as_ref()?, *column)?),
            None => None,
        };
        columns.push(ColumnChange { descending: column.descending, new_part });
    }
    if columns.iter().all(|column| column.new_part.is_none()) {
        return None;
    }

    let prefix = form.range().start;
    let spec = ScanSpec::encode_narrow(table, index.columns.iter().map(|column| column.at));
    let change = IndexChange { prefix: prefix.clone(), spec, columns }.encode_to_vec();
    (change.len() <= MAX_CHANGE_BYTES).then(|| (prefix, change.into()))
}

/// Returns the function that one of [`EntryLocks::index_changes`] describes, or `None` if it is invalid.
pub fn decode_index_change(encoded: &Bytes) -> Option<EntryKeys> {
    let change = IndexChange::decode(encoded.clone()).ok().filter(|_| encoded.len() <= MAX_CHANGE_BYTES)?;
    let (table, wanted) = ScanSpec::decode(change.spec.clone()).ok()?.into_table().ok()?;
    let is_known = |at: &usize| table.columns[*at].column_type.pg_type.is_known();
    if wanted.len() != change.columns.len() || !wanted.iter().all(is_known) {
        return None;
    }

    let codec = TableCodec::new(&table);
    let is_wanted = Vec::from_iter((0..table.columns.len()).map(|at| wanted.contains(&at)));
    let old_parts = move |stored: &KeyValue, columns: &[ColumnChange]| -> Option<Vec<Bytes>> {
        let mut row = vec![Datum::Null; is_wanted.len()];
        codec.decode_into(&stored.key, StoredValue::Shared(&stored.value), Some(&is_wanted), &mut row).ok()?;
        let part = |(at, column): (&usize, &ColumnChange)| {
            let descending = column.descending;
            key_part(&row[*at], KeyColumn { nullable: true, descending, ..KeyColumn::of(&table.columns[*at]) })
        };
        wanted.iter().zip(columns).map(part).collect()
    };
    Some(Box::new(move |stored: &KeyValue| {
        old_parts(stored, &change.columns).map(|parts| change.changed_keys(&parts)).unwrap_or_default()
    }))
}

impl IndexChange {
    /// Returns the old and the new key of a row whose columns have `old_parts`, unless they are the same.
    fn changed_keys(&self, old_parts: &[Bytes]) -> Vec<Bytes> {
        let columns = self.columns.iter().zip(old_parts);
        let new_parts = Vec::from_iter(columns.map(|(column, old)| column.new_part.as_ref().unwrap_or(old).clone()));
        if new_parts == old_parts {
            return Vec::new();
        }
        self.unique_key(old_parts).into_iter().chain(self.unique_key(&new_parts)).collect()
    }

    /// Returns `None` if a column is NULL, or if the key is too long.
    fn unique_key(&self, parts: &[Bytes]) -> Option<Bytes> {
        let mut key = self.prefix.to_vec();
        for part in parts {
            if part.is_empty() || key.len() + part.len() > MAX_KEY_BYTES {
                return None;
            }
            key.extend_from_slice(part);
        }
        Some(key.into())
    }
}

/// Returns the bytes of `value` in an index key, which are empty for NULL. Returns `None` for a long value's pointer.
fn key_part(value: &Datum, column: KeyColumn) -> Option<Bytes> {
    let mut part: Vec<u8> = Vec::new();
    match value {
        Datum::Toasted(_) => return None,
        Datum::Null => {}
        _ => key::encode(value, column, &mut part),
    }
    Some(part.into())
}

#[cfg(test)]
mod tests {
    use catalog::{ColumnDescriptor, descriptor::IndexColumn, foreign_key::Deferral, types::PgType};
    use proptest::proptest;

    use super::*;
    use crate::{codec::IndexCodec, expression::DEFAULT_SETTINGS};

    /// Returns a table whose key is its second column, with a unique index on `(c3 DESC, c1)`.
    fn table() -> TableDescriptor {
        let index = IndexDescriptor {
            id: 7,
            name: "i".into(),
            columns: [2, 0].map(|at| IndexColumn { at, descending: at == 2, nulls_first: at == 2 }).into(),
            included: Vec::new(),
            stores_included: false,
            unique: true,
            nulls_distinct: true,
            constraint: false,
            primary: false,
            deferral: Deferral::Never,
            public: true,
            only_pruned: false,
            hash_shards: 0,
        };

        let types = [(1, PgType::Text), (2, PgType::Int4), (3, PgType::Int8)];
        let columns = types.map(|(id, pg_type)| ColumnDescriptor::new(id, format!("c{id}"), pg_type.plain()));
        TableDescriptor { indexes: vec![index], ..TableDescriptor::new(100, "t", columns.into(), vec![1]) }
    }

    fn row(text: Option<&str>) -> [Datum; 3] {
        [text.map_or(Datum::Null, Datum::text), Datum::Int4(1), Datum::Int8(5)]
    }

    /// Returns the key that a writer gives the entry of a row.
    fn entry_key(text: &str) -> Bytes {
        let table = table();
        let index = IndexCodec::new(&table, &table.indexes[0]);
        index.unique_key(&row(Some(text)), &*DEFAULT_SETTINGS).unwrap().unwrap()
    }

    fn derived_keys(locks: Option<EntryLocks>, text: Option<&str>) -> Vec<Bytes> {
        let codec = TableCodec::new(&table());
        let stored = KeyValue { key: codec.key(&row(text)).unwrap(), value: codec.value(&row(text)).unwrap() };
        let (_, change) = locks.unwrap().index_changes.remove(0);
        decode_index_change(&change).unwrap()(&stored)
    }

    #[test]
    fn a_delete_frees_the_key_of_a_row_without_nulls() {
        assert_eq!(derived_keys(delete_entry_locks(&table()), Some("a")), [entry_key("a")]);
        assert!(derived_keys(delete_entry_locks(&table()), None).is_empty());
    }

    #[test]
    fn an_update_has_keys_only_if_a_value_changes() {
        let set_text = |value: Datum| update_entry_locks(&table(), &[(0, Some(value))]);
        assert_eq!(derived_keys(set_text(Datum::text("b")), Some("a")), [entry_key("a"), entry_key("b")]);
        assert_eq!(derived_keys(set_text(Datum::text("")), None), [entry_key("")]);
        assert_eq!(derived_keys(set_text(Datum::Null), Some("a")), [entry_key("a")]);
        assert!(derived_keys(set_text(Datum::text("a")), Some("a")).is_empty());
    }

    #[test]
    fn an_index_that_is_unchanged_or_gets_an_unknown_value_has_no_locks() {
        assert_eq!(update_entry_locks(&table(), &[]), None);
        assert_eq!(update_entry_locks(&table(), &[(0, Some(Datum::text("b"))), (2, None)]), None);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            drop(decode_index_change(&bytes));

            let (_, change) = delete_entry_locks(&table()).unwrap().index_changes.remove(0);
            let stored = KeyValue { key: [&table().rows().start[..], &bytes[..]].concat().into(), value: bytes };
            decode_index_change(&change).unwrap()(&stored);
        }
    }
}
