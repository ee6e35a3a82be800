//! The stored encoding of table and sequence descriptors. Pure logic, without I/O.
//!
//! Each is a Protobuf message prefixed with a version byte, so that fields can be added.

use std::sync::Arc;

use bytes::Bytes;
use pg::collation::{Collator, KEY_VERSION};
use prost::Message;

pub use crate::envelope::{record_of, versioned};
use crate::{
    descriptor::{
        CheckDescriptor, ColumnDescriptor, ExpressionIndex, Identity, IndexColumn, IndexDescriptor, IndexEntryKind,
        IndexExpression, KeyOrder, Table, TableDescriptor, TemporalKey,
        annotation::AnnotationKind,
        foreign_key::{Deferral, ForeignKeyRecord},
        relationships::{RelationshipsRecord, TableRelationships},
    },
    envelope::corruption_error,
    error::{SqlError, SqlResult},
    sequence::{Options, Owner, Sequence, SequenceDescriptor},
    types::{ColumnType, PgType},
};

#[derive(Clone, PartialEq, Message)]
struct ColumnRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, tag = "3")]
    type_oid: u32,
    #[prost(sint32, tag = "4")]
    type_mod: i32,
    #[prost(bool, tag = "5")]
    nullable: bool,
    #[prost(string, optional, tag = "6")]
    default: Option<String>,
    #[prost(bool, tag = "7")]
    hidden: bool,
    #[prost(uint32, tag = "8")]
    sequence: u32,
    #[prost(uint32, tag = "9")]
    identity: u32,
    #[prost(bytes = "bytes", optional, tag = "10")]
    missing: Option<Bytes>,
    #[prost(string, optional, tag = "11")]
    generated: Option<String>,
    #[prost(string, optional, tag = "40")]
    collator: Option<String>,
    #[prost(bool, tag = "130")]
    is_virtual: bool,
}

/// The values of [`ColumnRecord::identity`]. 0 means that the column is not an identity column.
const ALWAYS: u32 = 1;
const BY_DEFAULT: u32 = 2;

#[derive(Clone, PartialEq, Message)]
struct SequenceRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint64, tag = "2")]
    value_id: u64,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(uint32, tag = "6")]
    type_oid: u32,
    #[prost(sint64, tag = "7")]
    start: i64,
    #[prost(sint64, tag = "8")]
    increment: i64,
    #[prost(sint64, tag = "9")]
    min: i64,
    #[prost(sint64, tag = "10")]
    max: i64,
    #[prost(sint64, tag = "11")]
    cache: i64,
    #[prost(bool, tag = "12")]
    cycle: bool,
    #[prost(sint64, tag = "13")]
    first: i64,
    #[prost(uint32, tag = "14")]
    owner_table: u32,
    #[prost(uint32, tag = "15")]
    owner_column: u32,
}

/// The fields of a sequence's record that only the system tables show. They follow those of [`SequenceRecord`] in the
/// same Protobuf message.
#[derive(Clone, PartialEq, Message)]
struct SequenceAnnotationsRecord {
    #[prost(bool, optional, tag = "16")]
    unlogged: Option<bool>,
}

/// The stored form of a table descriptor.
#[derive(Clone, PartialEq, Message)]
struct TableRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint64, tag = "2")]
    storage_id: u64,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(message, repeated, tag = "6")]
    columns: Vec<ColumnRecord>,
    #[prost(uint32, repeated, tag = "7")]
    key: Vec<u32>,
    #[prost(string, optional, tag = "8")]
    primary_key: Option<String>,
    #[prost(uint32, tag = "9")]
    next_column_id: u32,
    #[prost(message, repeated, tag = "11")]
    indexes: Vec<IndexRecord>,
    #[prost(message, repeated, tag = "12")]
    checks: Vec<CheckRecord>,
    #[prost(message, repeated, tag = "13")]
    foreign_keys: Vec<ForeignKeyRecord>,
    #[prost(message, repeated, tag = "15")]
    expression_indexes: Vec<ExpressionIndexRecord>,
    #[prost(message, optional, tag = "17")]
    family: Option<RelationshipsRecord>,
    #[prost(uint32, tag = "18")]
    hash_shards: u32,
}

#[derive(Clone, PartialEq, Message)]
struct ExpressionIndexRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    unique: bool,
    #[prost(bool, tag = "4")]
    nulls_distinct: bool,
    #[prost(message, repeated, tag = "5")]
    keys: Vec<IndexExpressionRecord>,
    #[prost(string, optional, tag = "6")]
    predicate: Option<String>,
    #[prost(string, tag = "7")]
    definition: String,
    #[prost(enumeration = "IndexEntryKind", tag = "8")]
    entry_kind: i32,
    #[prost(bool, tag = "9")]
    building: bool,
    #[prost(bool, tag = "10")]
    only_pruned: bool,
    #[prost(message, optional, tag = "11")]
    exclusion: Option<ExclusionRecord>,
    #[prost(uint32, repeated, tag = "12")]
    stored_column_ids: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct ExclusionRecord {
    #[prost(string, repeated, tag = "1")]
    operators: Vec<String>,
    #[prost(uint32, tag = "2")]
    deferral: u32,
    /// The discriminant of a [`TemporalKey`], or 0.
    #[prost(uint32, tag = "3")]
    key: u32,
}

#[derive(Clone, PartialEq, Message)]
struct IndexExpressionRecord {
    #[prost(string, tag = "1")]
    expr: String,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_mod: i32,
    #[prost(message, required, tag = "4")]
    order: KeyOrder,
}

impl From<&ExpressionIndex> for ExpressionIndexRecord {
    fn from(index: &ExpressionIndex) -> Self {
        let key = |key: &IndexExpression| IndexExpressionRecord {
            expr: key.expr.clone(),
            type_oid: key.column_type.pg_type.oid(),
            type_mod: key.column_type.type_mod,
            order: key.order,
        };
        let ExpressionIndex {
            id,
            name,
            unique,
            nulls_distinct,
            keys,
            predicate,
            definition,
            entries,
            public,
            only_pruned,
            exclusion,
            stored_column_ids,
        } = index.clone();
        ExpressionIndexRecord {
            id,
            name,
            unique,
            nulls_distinct,
            keys: keys.iter().map(key).collect(),
            stored_column_ids,
            predicate,
            definition,
            entry_kind: entries.into(),
            building: !public,
            only_pruned,
            exclusion: exclusion.map(|exclusion| ExclusionRecord {
                operators: exclusion.operators,
                deferral: exclusion.deferral.number(),
                key: exclusion.key.map_or(0, |key| key as u32),
            }),
        }
    }
}

impl TryFrom<ExpressionIndexRecord> for ExpressionIndex {
    type Error = SqlError;
    fn try_from(record: ExpressionIndexRecord) -> SqlResult<Self> {
        let ExpressionIndexRecord {
            id,
            name,
            unique,
            nulls_distinct,
            keys,
            predicate,
            definition,
            entry_kind: entries,
            building,
            only_pruned,
            exclusion,
            stored_column_ids,
        } = record;

        let exclusion = exclusion.map(|ExclusionRecord { operators, deferral, key }| {
            let key = [TemporalKey::Unique, TemporalKey::Primary].into_iter().find(|kind| *kind as u32 == key);
            let deferral = Deferral::numbered(deferral).filter(|_| operators.len() == keys.len());
            let deferral = deferral
                .ok_or_else(|| corruption_error(format!("index {name} has an invalid exclusion constraint")))?;
            SqlResult::Ok(crate::descriptor::Exclusion { operators, deferral, key })
        });
        let exclusion = exclusion.transpose()?;

        let key = |IndexExpressionRecord { expr, type_oid, type_mod, order }: IndexExpressionRecord| {
            let pg_type = PgType::from_oid(type_oid);
            let pg_type = pg_type.ok_or_else(|| corruption_error(format!("index {name} has type oid {type_oid}")))?;
            Ok(IndexExpression { expr, column_type: ColumnType { pg_type, type_mod }, order })
        };
        let keys = keys.into_iter().map(key).collect::<SqlResult<_>>()?;
        let entries = IndexEntryKind::try_from(entries);
        let entries = entries.map_err(|_| corruption_error(format!("index {name} has entries of no known kind")))?;

        Ok(ExpressionIndex {
            id,
            name,
            unique,
            nulls_distinct,
            keys,
            predicate,
            definition,
            entries,
            public: !building,
            only_pruned,
            exclusion,
            stored_column_ids,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct CheckRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    expr: String,
    #[prost(bool, tag = "4")]
    not_valid: bool,
    #[prost(bool, tag = "5")]
    no_inherit: bool,
    #[prost(bool, tag = "6")]
    not_enforced: bool,
}

impl From<CheckRecord> for CheckDescriptor {
    fn from(CheckRecord { id, name, expr, not_valid, no_inherit, not_enforced }: CheckRecord) -> Self {
        CheckDescriptor { id, name, expr, not_valid, no_inherit, enforced: !not_enforced }
    }
}

#[derive(Clone, PartialEq, Message)]
struct IndexRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(message, repeated, tag = "3")]
    columns: Vec<IndexColumnRecord>,
    #[prost(bool, tag = "4")]
    unique: bool,
    #[prost(bool, tag = "5")]
    nulls_distinct: bool,
    #[prost(bool, tag = "6")]
    constraint: bool,
    #[prost(bool, tag = "7")]
    public: bool,
    #[prost(bool, tag = "8")]
    primary: bool,
    #[prost(uint32, tag = "9")]
    deferral: u32,
    #[prost(bool, tag = "10")]
    only_pruned: bool,
    #[prost(uint32, repeated, tag = "11")]
    included: Vec<u32>,
    #[prost(uint32, tag = "12")]
    hash_shards: u32,
    #[prost(bool, tag = "13")]
    stores_included: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct IndexColumnRecord {
    #[prost(uint32, tag = "1")]
    position: u32,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    nulls_first: bool,
}

impl From<&IndexDescriptor> for IndexRecord {
    fn from(index: &IndexDescriptor) -> Self {
        let column = |column: &IndexColumn| IndexColumnRecord {
            position: column.at as u32,
            descending: column.descending,
            nulls_first: column.nulls_first,
        };
        IndexRecord {
            id: index.id,
            name: index.name.clone(),
            columns: index.columns.iter().map(column).collect(),
            included: index.included.iter().map(|at| *at as u32).collect(),
            stores_included: index.stores_included,
            unique: index.unique,
            nulls_distinct: index.nulls_distinct,
            constraint: index.constraint,
            public: index.public,
            only_pruned: index.only_pruned,
            primary: index.primary,
            deferral: index.deferral.number(),
            hash_shards: index.hash_shards.into(),
        }
    }
}

fn hash_shards(stored: u32) -> SqlResult<u8> {
    let count = u8::try_from(stored).ok().filter(|count| *count <= crate::descriptor::MAX_HASH_SHARDS);
    count.ok_or_else(|| corruption_error(format!("an index has {stored} hash shards")))
}

impl TryFrom<IndexRecord> for IndexDescriptor {
    type Error = SqlError;
    fn try_from(index: IndexRecord) -> SqlResult<Self> {
        let column = |column: IndexColumnRecord| IndexColumn {
            at: column.position as usize,
            descending: column.descending,
            nulls_first: column.nulls_first,
        };
        let deferral = Deferral::numbered(index.deferral);
        Ok(IndexDescriptor {
            deferral: deferral
                .ok_or_else(|| corruption_error(format!("index {} is checked at an unknown time", index.name)))?,
            id: index.id,
            name: index.name,
            columns: index.columns.into_iter().map(column).collect(),
            included: index.included.into_iter().map(|at| at as usize).collect(),
            stores_included: index.stores_included,
            unique: index.unique,
            nulls_distinct: index.nulls_distinct,
            constraint: index.constraint,
            primary: index.primary,
            public: index.public,
            only_pruned: index.only_pruned,
            hash_shards: hash_shards(index.hash_shards)?,
        })
    }
}

/// Encodes a table descriptor for storage.
pub fn encode(table: &TableDescriptor) -> Bytes {
    let versioned_table = table.with_collator_versions();
    let table = versioned_table.as_ref().unwrap_or(table);
    let column = |column: &ColumnDescriptor| ColumnRecord {
        id: column.id,
        name: column.name.clone(),
        type_oid: column.column_type.pg_type.oid(),
        type_mod: column.column_type.type_mod,
        nullable: column.nullable,
        default: column.default.clone(),
        hidden: column.hidden,
        sequence: column.sequence.unwrap_or(0),
        identity: match column.identity {
            None => 0,
            Some(Identity::Always) => ALWAYS,
            Some(Identity::ByDefault) => BY_DEFAULT,
        },
        missing: column.missing.clone(),
        generated: column.generated.clone(),
        is_virtual: column.is_virtual,
        collator: column.collator.map(Collator::stored),
    };

    let record = TableRecord {
        id: table.id,
        storage_id: table.storage_id,
        schema: table.schema.clone(),
        name: table.name.clone(),
        version: table.version,
        columns: table.columns.iter().map(column).collect(),
        key: table.key.iter().map(|at| *at as u32).collect(),
        primary_key: table.primary_key.clone(),
        hash_shards: table.hash_shards.into(),
        next_column_id: table.next_column_id,
        indexes: table.indexes.iter().map(IndexRecord::from).collect(),
        checks: table
            .checks
            .iter()
            .cloned()
            .map(|CheckDescriptor { id, name, expr, not_valid, no_inherit, enforced }| CheckRecord {
                not_enforced: !enforced,
                id,
                name,
                expr,
                not_valid,
                no_inherit,
            })
            .collect(),
        foreign_keys: table.foreign_keys.iter().map(ForeignKeyRecord::from).collect(),
        family: Some((&table.family).into()),
        expression_indexes: table.expression_indexes.iter().map(ExpressionIndexRecord::from).collect(),
    };
    versioned(&record)
}

/// Encodes a sequence descriptor for storage.
pub fn encode_sequence(sequence: &SequenceDescriptor) -> Bytes {
    let options = sequence.options;
    let record = versioned(&SequenceRecord {
        id: sequence.id,
        value_id: sequence.value_id,
        schema: sequence.schema.clone(),
        name: sequence.name.clone(),
        version: sequence.version,
        type_oid: sequence.pg_type.oid(),
        start: options.start,
        increment: options.increment,
        min: options.min,
        max: options.max,
        cache: options.cache,
        cycle: options.cycle,
        first: sequence.first,
        owner_table: sequence.owner.map_or(0, |owner| owner.table),
        owner_column: sequence.owner.map_or(0, |owner| owner.column),
    });
    let annotations = SequenceAnnotationsRecord { unlogged: sequence.unlogged }.encode_to_vec();
    [&record[..], &annotations[..]].concat().into()
}

/// Decodes a stored sequence descriptor. Fails with XX001 if the bytes are corrupt or have another format version.
pub fn decode_sequence(bytes: &[u8]) -> SqlResult<Sequence> {
    let record: SequenceRecord = record_of(bytes)?;
    let pg_type = PgType::from_oid(record.type_oid).filter(|pg_type| pg_type.is_integer());
    if record.increment == 0 || record.cache < 1 || record.min > record.max {
        return Err(corruption_error(format!("sequence {} can have no values", record.name)));
    }

    Ok(Arc::new(SequenceDescriptor {
        id: record.id,
        value_id: record.value_id,
        unlogged: record_of::<SequenceAnnotationsRecord>(bytes)?.unlogged,
        schema: record.schema,
        name: record.name,
        version: record.version,
        pg_type: pg_type.ok_or_else(|| corruption_error(format!("a sequence has type oid {}", record.type_oid)))?,
        options: Options {
            start: record.start,
            increment: record.increment,
            min: record.min,
            max: record.max,
            cache: record.cache,
            cycle: record.cycle,
        },
        first: record.first,
        owner: (record.owner_table != 0).then_some(Owner { table: record.owner_table, column: record.owner_column }),
        published: true,
    }))
}

/// Decodes a table descriptor written by [`encode`]. Fails with XX001 if the bytes are corrupt or have another format
/// version.
pub fn decode(bytes: &[u8]) -> SqlResult<Table> {
    let record: TableRecord = record_of(bytes)?;
    let mut family = TableRelationships::try_from(record.family.unwrap_or_default())?;
    family.remove_annotations(AnnotationKind::CollatorVersion, |version| version == KEY_VERSION);

    let column = |column: ColumnRecord| {
        let pg_type = PgType::from_oid(column.type_oid)
            .ok_or_else(|| corruption_error(format!("column {} has type oid {}", column.name, column.type_oid)))?;
        Ok(ColumnDescriptor {
            id: column.id,
            name: column.name,
            column_type: ColumnType { pg_type, type_mod: column.type_mod },
            nullable: column.nullable,
            default: column.default,
            hidden: column.hidden,
            sequence: (column.sequence != 0).then_some(column.sequence),
            identity: match column.identity {
                ALWAYS => Some(Identity::Always),
                BY_DEFAULT => Some(Identity::ByDefault),
                _ => None,
            },
            missing: column.missing,
            generated: column.generated,
            is_virtual: column.is_virtual,
            collator: column.collator.as_deref().map(Collator::of_stored).transpose()?,
        })
    };
    let columns: Vec<ColumnDescriptor> = record.columns.into_iter().map(column).collect::<SqlResult<_>>()?;

    let key: Vec<usize> = record.key.into_iter().map(|at| at as usize).collect();
    if key.is_empty() || key.iter().any(|at| *at >= columns.len()) {
        return Err(corruption_error("its key names no column"));
    }

    let indexes = record.indexes.into_iter().map(IndexDescriptor::try_from).collect::<SqlResult<Vec<_>>>()?;
    let unknown = |index: &IndexDescriptor| index.positions().any(|at| at >= columns.len());
    if indexes.iter().any(|index| index.columns.is_empty() || unknown(index)) {
        return Err(corruption_error("an index names no column"));
    }

    let foreign_keys =
        record.foreign_keys.into_iter().map(|key| key.into_descriptor(columns.len())).collect::<SqlResult<_>>()?;
    let expression_indexes = record.expression_indexes.into_iter().map(ExpressionIndex::try_from);
    let mut table = TableDescriptor {
        id: record.id,
        storage_id: record.storage_id,
        schema: record.schema,
        name: record.name,
        version: record.version,
        columns,
        key,
        primary_key: record.primary_key,
        hash_shards: hash_shards(record.hash_shards)?,
        next_column_id: record.next_column_id,
        indexes,
        checks: record.checks.into_iter().map(CheckDescriptor::from).collect(),
        foreign_keys,
        family,
        expression_indexes: expression_indexes.collect::<SqlResult<_>>()?,
    };

    // Decoding leaves spare capacity, which would be a fifth of a database's memory.
    table.columns.shrink_to_fit();
    table.indexes.shrink_to_fit();
    table.expression_indexes.shrink_to_fit();
    table.checks.shrink_to_fit();
    table.foreign_keys.shrink_to_fit();
    Ok(Arc::new(table))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::{
        foreign_key::{Action, ForeignKeyDescriptor},
        relationships::Partition,
    };
    use crate::envelope::VERSION;

    fn expression_index() -> ExpressionIndex {
        ExpressionIndex {
            id: 106,
            name: "t_lower_idx".into(),
            unique: true,
            nulls_distinct: true,
            keys: vec![IndexExpression {
                expr: "lower(k)".into(),
                column_type: PgType::Text.plain(),
                order: KeyOrder { descending: true, nulls_first: false, by_sort_key: true },
            }],
            stored_column_ids: vec![1],
            predicate: Some("k > 0".into()),
            definition: "CREATE UNIQUE INDEX …".into(),
            entries: IndexEntryKind::Values,
            public: false,
            only_pruned: true,
            exclusion: Some(crate::descriptor::Exclusion {
                operators: vec!["=".into()],
                deferral: Deferral::Deferred,
                key: Some(TemporalKey::Primary),
            }),
        }
    }

    fn foreign_key() -> ForeignKeyDescriptor {
        ForeignKeyDescriptor {
            set_on_delete: vec![0],
            id: 105,
            name: "t_k_fkey".into(),
            columns: vec![0],
            parent: 90,
            referenced: vec![1],
            index: 91,
            match_full: true,
            on_update: Action::SetDefault,
            on_delete: Action::Cascade,
            deferral: Deferral::Deferred,
            validated: false,
            enforced: false,
            period: true,
        }
    }

    fn check() -> CheckDescriptor {
        CheckDescriptor {
            id: 104,
            name: "t_k_check".into(),
            expr: "k > 0".into(),
            not_valid: true,
            no_inherit: true,
            enforced: false,
        }
    }

    #[test]
    fn descriptors_come_back() {
        let mut table = TableDescriptor {
            id: 100,
            storage_id: 105,
            schema: "public".into(),
            name: "t".into(),
            version: 3,
            columns: vec![ColumnDescriptor {
                id: 1,
                name: "k".into(),
                column_type: ColumnType::numeric(8, 2).unwrap(),
                nullable: false,
                default: Some("1 + 1".into()),
                hidden: false,
                sequence: Some(101),
                identity: Some(Identity::ByDefault),
                missing: Some(Bytes::from_static(b"\x01")),
                generated: Some("a + 1".into()),
                is_virtual: true,
                collator: None,
            }],
            key: vec![0],
            primary_key: Some("t_pkey".into()),
            hash_shards: 8,
            next_column_id: 2,
            indexes: vec![IndexDescriptor {
                id: 103,
                name: "t_k_idx".into(),
                columns: vec![IndexColumn { at: 0, descending: true, nulls_first: true }],
                included: vec![0],
                stores_included: true,
                unique: true,
                nulls_distinct: true,
                constraint: true,
                primary: true,
                deferral: Deferral::Immediate,
                public: true,
                only_pruned: false,
                hash_shards: 4,
            }],
            checks: vec![check()],
            foreign_keys: vec![foreign_key()],
            family: TableRelationships {
                row_security: true,
                referrers: vec![100, 107],
                parents: vec![90],
                children: vec![108],
                detach_pending: Some(108),
                partitioned_by: Some("LIST (k)".into()),
                partition: Some(Partition { bound: "DEFAULT".into(), constraint: "true".into() }),
                materialized: Some(false),
                ..TableRelationships::default()
            },
            expression_indexes: vec![expression_index()],
        };
        table.name_not_nulls(|_| false);

        let bytes = encode(&table);
        assert_eq!(*decode(&bytes).unwrap(), table);
        assert!(decode(&bytes[..bytes.len() - 1]).is_err());
        assert!(decode(b"").is_err() && decode(&[9]).is_err());
    }

    #[test]
    fn sequences_come_back() {
        let sequence = SequenceDescriptor {
            id: 101,
            value_id: 102,
            schema: "public".into(),
            name: "s".into(),
            version: 2,
            pg_type: PgType::Int2,
            options: Options { start: -3, increment: -2, min: i64::MIN, max: -1, cache: 7, cycle: true },
            first: -5,
            owner: Some(Owner { table: 100, column: 1 }),
            unlogged: Some(true),
            published: true,
        };
        assert_eq!(*decode_sequence(&encode_sequence(&sequence)).unwrap(), sequence);
        assert!(decode_sequence(b"").is_err() && decode_sequence(&[VERSION]).is_err());
    }
}
