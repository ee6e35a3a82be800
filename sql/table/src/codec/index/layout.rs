//! Describes an index's entries to the stores, which then return each entry with its row. Pure logic, without I/O.

use bytes::Bytes;
use catalog::descriptor::PRIMARY_INDEX;
use kv::IndexLayout;
use proto::{
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_range},
    wire::RowKeyRule,
};

use super::{IndexCodec, VERSION, included};

impl IndexCodec {
    /// Returns the layout for [`kv::Txn::with_index_lookup`], whose rule gives the keys of [`IndexCodec::row_key`].
    ///
    /// Returns `None` for a table whose row keys have a hash, and for a vector index. If a column is a `numeric`, the
    /// rule covers only entries in the unique form.
    pub fn layout(&self) -> Option<IndexLayout> {
        if self.row_shards.is_some() || self.vector.is_some() {
            return None;
        }

        let rows = index_range(SQL_KEYSPACE, self.form.storage_id, PRIMARY_INDEX);
        let key_fields: Option<Vec<_>> = self.form.columns.iter().map(|(_, column)| column.key_field()).collect();
        let value_header: &[u8] = if self.has_included_columns() { &[included::VERSION] } else { &[VERSION] };
        let rule = RowKeyRule {
            row_prefix: rows.start.clone(),
            value_header: Bytes::from_static(value_header),
            key_header_len: PREFIX_LEN as u32 + u32::from(self.form.shards.is_sharded()),
            key_fields: key_fields.unwrap_or_default(),
            has_suffix_length: self.has_included_columns(),
        };
        Some(IndexLayout { entries: self.form.range(), rows, rule })
    }
}

#[cfg(test)]
mod tests {
    use catalog::{
        ColumnDescriptor, TableDescriptor,
        descriptor::{IndexColumn, IndexDescriptor},
        foreign_key::Deferral,
        types::{Datum, PgType},
    };

    use super::*;
    use crate::{codec::TableCodec, expression::DEFAULT_SETTINGS};

    /// Returns a table with a text key, and an index that has a column of `pg_type` twice, once in each order. With
    /// `stores_included`, its entries also hold the table's key as an included column.
    fn table(pg_type: PgType, unique: bool, hash_shards: u8, stores_included: bool) -> TableDescriptor {
        let index = IndexDescriptor {
            id: 7,
            name: "i".into(),
            columns: [false, true].map(|descending| IndexColumn { at: 1, descending, nulls_first: descending }).into(),
            included: vec![0],
            stores_included,
            unique,
            nulls_distinct: true,
            constraint: false,
            primary: false,
            deferral: Deferral::Never,
            public: true,
            only_pruned: false,
            hash_shards,
        };

        let columns =
            vec![ColumnDescriptor::new(1, "k", PgType::Text.plain()), ColumnDescriptor::new(2, "v", pg_type.plain())];
        let table = TableDescriptor::new(TableDescriptor::UNSTORED_ID, "t", columns, vec![0]);
        TableDescriptor { storage_id: 101, indexes: vec![index], ..table }
    }

    #[test]
    fn the_rule_gives_the_row_key_of_each_entry() {
        let values = [
            (PgType::Bool, Datum::Bool(true)),
            (PgType::Int2, Datum::Int2(1)),
            (PgType::Int4, Datum::Int4(1)),
            (PgType::Date, Datum::Date(1)),
            (PgType::Int8, Datum::Int8(1)),
            (PgType::TimestampTz, Datum::TimestampTz(1)),
            (PgType::Float4, Datum::Float4(1.5)),
            (PgType::Float8, Datum::Float8(1.5)),
            (PgType::Uuid, Datum::Uuid([1; 16])),
            (PgType::Text, Datum::text("")),
            (PgType::Text, Datum::Null),
            (PgType::Bytea, Datum::Bytea(Bytes::from_static(&[0, 1, 0xff, 0xfe, 0]))),
            (PgType::Char, Datum::Other(Bytes::from_static(b"x"))),
        ];
        for (pg_type, value) in values {
            for (unique, hash_shards, stores_included) in
                [(false, 0, false), (true, 0, false), (false, 4, false), (false, 0, true), (true, 0, true)]
            {
                let table = table(pg_type, unique, hash_shards, stores_included);
                let index = IndexCodec::new(&table, &table.indexes[0]);
                let row = [Datum::text("key"), value.clone()];
                let key = TableCodec::new(&table).key(&row).unwrap();
                let entry = index.entry(&row, &key, &*DEFAULT_SETTINGS).unwrap().unwrap();

                let rule = index.layout().unwrap().rule;
                assert_eq!(kv::service::row_key(&rule, (&entry.key, &entry.value)), Some(key), "{value:?}");
            }
        }
    }
}
