//! The description of a table that a columnar scan sends to the stores.

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, TableDescriptor,
    types::{ColumnType, PgType},
};
use pg::collation::Collator;
use prost::Message;

use super::rows::RowShape;

/// The format version of [`ScanSpec`]. A store refuses any other version.
const SPEC_VERSION: u32 = 1;

/// The table metadata that a store needs to decode rows.
#[derive(Clone, PartialEq, Message)]
pub struct ScanSpec {
    /// The format version of this message.
    #[prost(uint32, tag = "1")]
    version: u32,
    /// The table's storage id, which is part of its key prefix.
    #[prost(uint64, tag = "2")]
    storage_id: u64,
    /// All columns of the table.
    #[prost(message, repeated, tag = "3")]
    columns: Vec<SpecColumn>,
    /// The positions in `columns` of the primary key's columns, or of the hidden row id.
    #[prost(uint32, repeated, tag = "4")]
    key: Vec<u32>,
    /// Positions of the wanted columns, in the order of the output.
    #[prost(uint32, repeated, tag = "5")]
    pub wanted: Vec<u32>,
    /// The number of hash shards of the primary key, or 0; see [`TableDescriptor::hash_shards`].
    #[prost(uint32, tag = "6")]
    hash_shards: u32,
}

/// A column of a [`ScanSpec`].
#[derive(Clone, PartialEq, Message)]
struct SpecColumn {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_mod: i32,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(bool, tag = "5")]
    nullable: bool,
    #[prost(bytes = "bytes", optional, tag = "6")]
    missing_value: Option<Bytes>,
    #[prost(string, optional, tag = "40")]
    collator: Option<String>,
}

impl ScanSpec {
    /// Whether this spec and `other` describe the same table: the same storage id, columns and key. They may request
    /// different columns.
    pub fn has_same_table(&self, other: &ScanSpec) -> bool {
        (self.storage_id, &self.columns, &self.key) == (other.storage_id, &other.columns, &other.key)
    }

    /// The ids of the wanted columns.
    pub fn wanted_ids(&self) -> impl Iterator<Item = u32> {
        self.wanted.iter().filter_map(|at| Some(self.columns.get(*at as usize)?.id))
    }

    /// Builds and serializes the `ScanSpec` for a scan of `table` that returns the columns at the positions `columns`.
    pub fn encode(table: &TableDescriptor, columns: &[usize]) -> Bytes {
        let column = |column: &ColumnDescriptor| SpecColumn {
            id: column.id,
            type_oid: column.column_type.pg_type.oid(),
            type_mod: column.column_type.type_mod,
            name: column.name.clone(),
            nullable: column.nullable,
            missing_value: column.missing.clone(),
            collator: column.collator.map(Collator::stored),
        };

        let spec = ScanSpec {
            version: SPEC_VERSION,
            storage_id: table.storage_id,
            columns: table.columns.iter().map(column).collect(),
            key: table.key.iter().map(|at| *at as u32).collect(),
            hash_shards: table.hash_shards.into(),
            wanted: columns.iter().map(|at| *at as u32).collect(),
        };
        spec.encode_to_vec().into()
    }

    /// Like [`ScanSpec::encode`], but describes only the table's key and `columns`.
    pub fn encode_narrow(table: &TableDescriptor, columns: impl Iterator<Item = usize>) -> Bytes {
        let mut positions = table.key.clone();
        let mut wanted = Vec::new();
        for column in columns {
            if !positions.contains(&column) {
                positions.push(column);
            }
            wanted.extend(positions.iter().position(|at| *at == column));
        }

        let columns = positions.iter().map(|at| table.columns[*at].clone()).collect();
        let key = (0..table.key.len()).collect();
        let narrow_table = TableDescriptor {
            storage_id: table.storage_id,
            hash_shards: table.hash_shards,
            ..TableDescriptor::new(TableDescriptor::UNSTORED_ID, "", columns, key)
        };
        ScanSpec::encode(&narrow_table, &wanted)
    }

    /// Builds the decoder layout and Arrow schema for the requested columns. Returns an error message if the spec is
    /// invalid.
    pub fn shape(self) -> Result<RowShape, String> {
        let (table, wanted_columns) = self.into_table()?;
        Ok(RowShape::new(&table, wanted_columns))
    }

    /// Returns the described table, and the positions of the requested columns. Fails like [`ScanSpec::shape`].
    pub fn into_table(self) -> Result<(TableDescriptor, Vec<usize>), String> {
        if self.version != SPEC_VERSION {
            return Err(format!("scan spec version {} is not known here", self.version));
        }

        let column = |column: SpecColumn| {
            let pg_type =
                PgType::from_oid(column.type_oid).ok_or(format!("type {} is not known here", column.type_oid))?;
            Ok(ColumnDescriptor {
                nullable: column.nullable,
                missing: column.missing_value,
                collator: column
                    .collator
                    .as_deref()
                    .map(Collator::of_stored)
                    .transpose()
                    .map_err(|error| error.message().to_owned())?,
                ..ColumnDescriptor::new(column.id, column.name, ColumnType { pg_type, type_mod: column.type_mod })
            })
        };
        let columns: Vec<ColumnDescriptor> = self.columns.into_iter().map(column).collect::<Result<_, String>>()?;

        let position = |at: u32| {
            let at = at as usize;
            if at < columns.len() { Ok(at) } else { Err(format!("a scan spec names column {at} of {}", columns.len())) }
        };
        let key = self.key.into_iter().map(position).collect::<Result<Vec<_>, _>>()?;
        let wanted_columns = self.wanted.into_iter().map(position).collect::<Result<Vec<_>, _>>()?;

        let hash_shards = u8::try_from(self.hash_shards).map_err(|_| "a scan spec has too many shards")?;
        let table = TableDescriptor::new(TableDescriptor::UNSTORED_ID, "", columns, key);
        let table = TableDescriptor { hash_shards, storage_id: self.storage_id, ..table };
        Ok((table, wanted_columns))
    }
}
