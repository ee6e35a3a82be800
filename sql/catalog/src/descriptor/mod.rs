//! What the catalog knows about a table.

pub mod annotation;
pub mod callable;
pub mod family;
pub mod foreign_key;

use std::sync::Arc;

use bytes::Bytes;
use proto::KeyRange;

pub use crate::name::PUBLIC_SCHEMA;
use crate::{
    descriptor::{
        family::Family,
        foreign_key::{Deferral, ForeignKeyDescriptor},
    },
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    types::ColumnType,
};

/// Most columns of a table, as in PostgreSQL.
pub const MAX_COLUMNS: usize = 1600;
/// Most columns of a primary key, as in PostgreSQL.
pub const MAX_KEY_COLUMNS: usize = 32;
/// The storage parameter that gives an index hash shards.
pub const HASH_SHARDS: &str = "hash_shards";
/// Hash shards of an index at most. A scan of a range of its first column reads from each.
pub const MAX_HASH_SHARDS: u8 = 128;
/// The index that holds a table's rows.
pub const PRIMARY_INDEX: u32 = 0;
/// Name of the hidden row id of a table without a primary key.
pub const ROW_ID_COLUMN: &str = "flaredb_rowid";
/// How the schemas of temporary objects begin.
pub const TEMPORARY: &str = "pg_temp_";

/// A column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDescriptor {
    /// Never reused in its table; from 1, and 0 for the hidden row id. Rows name their values by it, and it is `attnum`.
    pub id: u32,
    /// Name.
    pub name: String,
    /// Type with modifier.
    pub column_type: ColumnType,
    /// NULL is allowed.
    pub nullable: bool,
    /// DEFAULT: an SQL expression, as text.
    pub default: Option<String>,
    /// Not part of `*` and of INSERT's column list: the row id.
    pub hidden: bool,
    /// The id of the sequence whose next value it is by default: serial, identity, or written so.
    pub sequence: Option<u32>,
    /// GENERATED … AS IDENTITY.
    pub identity: Option<Identity>,
    /// What rows have that were written before the column was there, as a row of this column alone; `None`: NULL.
    pub missing: Option<Bytes>,
    /// GENERATED ALWAYS AS (…) STORED: the expression.
    pub generated: Option<String>,
    /// It was made by an earlier build. Its keys hold opaque values without their sort keys, and `character` with its blanks.
    pub has_legacy_keys: bool,
}

/// Who says what is in an identity column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The sequence.
    Always,
    /// The sequence, unless a statement does.
    ByDefault,
}

impl ColumnDescriptor {
    /// A column that may be NULL, without a default.
    pub fn new(id: u32, name: impl Into<String>, column_type: ColumnType) -> Self {
        ColumnDescriptor {
            id,
            name: name.into(),
            column_type,
            nullable: true,
            default: None,
            hidden: false,
            sequence: None,
            identity: None,
            missing: None,
            generated: None,
            has_legacy_keys: false,
        }
    }
}

/// A table. Everyone holds it as `Arc`; it never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDescriptor {
    /// Its identity, and its oid in `pg_class`. Stays for the table's life.
    pub id: u32,
    /// The table id in its keys. TRUNCATE and ADD PRIMARY KEY give it a new one.
    pub storage_id: u32,
    /// Schema.
    pub schema: String,
    /// Name.
    pub name: String,
    /// Counts changes of this descriptor, from 1.
    pub version: u64,
    /// In the order of `*`.
    pub columns: Vec<ColumnDescriptor>,
    /// Positions in `columns` of the key's columns: the primary key's, or the hidden row id's.
    pub key: Vec<usize>,
    /// Name of the primary key constraint; `None` when the key is the row id, also beside one that may be deferred.
    pub primary_key: Option<String>,
    /// The number of hash shards of the primary key: 0, or 2 to [`MAX_HASH_SHARDS`]. Part of the keys' format.
    pub hash_shards: u8,
    /// Id of the next column.
    pub next_column_id: u32,
    /// Secondary indexes.
    pub indexes: Vec<IndexDescriptor>,
    /// Indexes over expressions, of some rows only, or of other kinds than btree.
    pub special_indexes: Vec<SpecialIndex>,
    /// CHECK constraints, by name.
    pub checks: Vec<CheckDescriptor>,
    /// FOREIGN KEY constraints of this table, in the order in which they came.
    pub foreign_keys: Vec<ForeignKeyDescriptor>,
    /// The tables that reference it; its partitions, or what it is a partition of; INHERITS.
    pub family: Family,
}

/// A CHECK constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckDescriptor {
    /// Its oid in `pg_constraint`.
    pub id: u32,
    /// Name.
    pub name: String,
    /// What must not be false: an SQL expression over the table's columns, as text.
    pub expr: String,
    /// NOT VALID: rows from before the constraint may break it.
    pub not_valid: bool,
    /// NO INHERIT: tables that inherit do not get it.
    pub no_inherit: bool,
}

impl CheckDescriptor {
    /// A condition that is no constraint of the catalog.
    pub fn unnamed(expr: String) -> Self {
        CheckDescriptor { id: 0, name: String::new(), expr, not_valid: false, no_inherit: false }
    }
}

/// A secondary index. Its entries lie beside the table's rows, under the table's storage id and its own id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDescriptor {
    /// Its identity, its oid in `pg_class`, and the index id in its keys.
    pub id: u32,
    /// Name; of the constraint too, if it is one.
    pub name: String,
    /// What it is ordered by.
    pub columns: Vec<IndexColumn>,
    /// INCLUDE: positions of columns that it only names. Its entries do not have them.
    pub included: Vec<usize>,
    /// No two rows have the same values.
    pub unique: bool,
    /// Rows with a NULL are never the same.
    pub nulls_distinct: bool,
    /// Made by a UNIQUE constraint, or a PRIMARY KEY.
    pub constraint: bool,
    /// Made by a PRIMARY KEY that may be deferred. Its table is kept by the row id: two rows may have the key for a while.
    pub primary: bool,
    /// When its constraint is checked. If that may be put off its entries are as those of an index that is not unique.
    pub deferral: Deferral,
    /// Complete. Until then it is written, and nobody reads it.
    pub public: bool,
    /// Not even written in full: writers take entries away and add none, since some may not know of the index and leave theirs.
    pub only_pruned: bool,
    /// The number of its hash shards: 0, or 2 to [`MAX_HASH_SHARDS`]. Part of the keys' format.
    pub hash_shards: u8,
}

impl IndexDescriptor {
    /// Its keys are these columns, in any order.
    pub fn is_over(&self, columns: &[usize]) -> bool {
        self.columns.len() == columns.len() && columns.iter().all(|at| self.columns.iter().any(|own| own.at == *at))
    }

    /// The columns that it names: its keys, then those that it includes.
    pub fn positions(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().map(|column| column.at).chain(self.included.iter().copied())
    }
    /// Its constraint is checked when a statement or the transaction ends: until then rows may have the same values.
    pub fn is_deferrable(&self) -> bool {
        self.unique && self.deferral != Deferral::Never
    }
    /// It is what another one is in another table: over columns of the same names, in the same order.
    pub fn is_like(&self, (own, others): (&TableDescriptor, &TableDescriptor), other: &IndexDescriptor) -> bool {
        let columns = |table: &TableDescriptor, index: &IndexDescriptor| -> Vec<(String, bool, bool)> {
            let column =
                |column: &IndexColumn| (table.columns[column.at].name.clone(), column.descending, column.nulls_first);
            index.columns.iter().map(column).collect()
        };
        (self.unique, self.constraint) == (other.unique, other.constraint)
            && columns(own, self) == columns(others, other)
    }
    /// No two rows have the same values, at no moment.
    pub fn is_strict(&self) -> bool {
        self.unique && self.deferral == Deferral::Never
    }
}

/// What the entries of a special index hold. Records have the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Entries {
    /// The index stands in the catalog only.
    None = 0,
    /// One entry for each row, with the values of the keys.
    Values = 1,
    /// One entry for each term of each key ([`pg::terms`]).
    Terms = 2,
    /// The same, and one for each term of a point or a network address ([`pg::spatial_terms`]).
    SpatialTerms = 3,
}

/// An index over expressions, over some rows only, or of another method than btree. Only the executor reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecialIndex {
    /// Its identity, its oid in `pg_class`, and the index id in its keys.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// No two of its rows have the same values.
    pub unique: bool,
    /// Rows with a NULL are never the same.
    pub nulls_distinct: bool,
    /// What it is over.
    pub keys: Vec<SpecialKey>,
    /// Which rows it has: an SQL condition; `None`: all.
    pub predicate: Option<String>,
    /// As `pg_get_indexdef` shows it.
    pub definition: String,
    /// What its entries hold.
    pub entries: Entries,
    /// As [`IndexDescriptor::public`].
    pub public: bool,
    /// As [`IndexDescriptor::only_pruned`].
    pub only_pruned: bool,
}

impl SpecialIndex {
    /// The access method.
    pub fn method(&self) -> &str {
        self.definition.split_once(" USING ").and_then(|(_, rest)| rest.split(' ').next()).unwrap_or("btree")
    }

    /// The index is in its table what `other` is in another table.
    pub fn is_like(&self, other: &SpecialIndex) -> bool {
        let shape = |index: &SpecialIndex| (index.unique, index.entries, index.keys.len(), index.predicate.is_some());
        let same = pg::binding::same_expression;
        shape(self) == shape(other)
            && self.keys.iter().zip(&other.keys).all(|(a, b)| a.column_type == b.column_type && same(&a.expr, &b.expr))
            && self.predicate.iter().zip(&other.predicate).all(|(a, b)| same(a, b))
    }

    /// The statement that makes it on `table`, which may have had another name.
    pub fn statement(&self, table: &TableDescriptor) -> String {
        let what = self.definition.split_once(" USING ").map_or("btree ()", |(_, what)| what);
        let (schema, relation, name) = (quoted(&table.schema), quoted(&table.name), quoted(&self.name));
        let unique = if self.unique { "UNIQUE " } else { "" };
        format!("CREATE {unique}INDEX {name} ON {schema}.{relation} USING {what}")
    }
}

/// An expression of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecialKey {
    /// Over the table's columns, as text.
    pub expr: String,
    /// Of its values.
    pub column_type: ColumnType,
    /// How its entries are sorted.
    pub order: KeyOrder,
}

/// The order of a special index's entries by one key. Those of earlier builds have the default, whatever their definition says.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct KeyOrder {
    /// Greatest first.
    #[prost(bool, tag = "1")]
    pub descending: bool,
    /// NULLs before all values.
    #[prost(bool, tag = "2")]
    pub nulls_first: bool,
    /// An opaque value stands there as its [`pg::eval::stored_sort_key`], if its type has one.
    #[prost(bool, tag = "3")]
    pub by_sort_key: bool,
    /// Any other opaque value stands behind its [`pg::eval::key_prefix`]. The opposite of [`ColumnDescriptor::has_legacy_keys`].
    #[prost(bool, tag = "4")]
    pub has_key_prefix: bool,
}

/// A column of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexColumn {
    /// Position in the table's columns.
    pub at: usize,
    /// Greatest first.
    pub descending: bool,
    /// NULLs before all values.
    pub nulls_first: bool,
}

impl TableDescriptor {
    /// The type names of the columns whose values are names of objects: `regclass` and its kin.
    pub fn named_types(&self) -> impl Iterator<Item = &str> {
        let types = self.columns.iter().map(|column| column.column_type.pg_type);
        types.filter(|pg_type| pg_type.is_named()).map(|pg_type| -> &str { pg_type.sql_name() })
    }
    /// Version 1 of a table in `public` that is stored under its id: these columns, of which those at the positions `key` are its
    /// key, without constraints and indexes.
    pub fn new(id: u32, name: impl Into<String>, columns: Vec<ColumnDescriptor>, key: Vec<usize>) -> TableDescriptor {
        TableDescriptor {
            id,
            storage_id: id,
            schema: PUBLIC_SCHEMA.into(),
            name: name.into(),
            version: 1,
            next_column_id: columns.iter().map(|column| column.id).max().unwrap_or(0).saturating_add(1),
            columns,
            key,
            primary_key: None,
            hash_shards: 0,
            indexes: Vec::new(),
            special_indexes: Vec::new(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            family: Family::default(),
        }
    }
    /// Its expressions: of columns, constraints, indexes and partitions.
    pub fn expressions(&self) -> impl Iterator<Item = &str> {
        let columns = self.columns.iter().flat_map(|column| column.default.iter().chain(&column.generated));
        let checks = self.checks.iter().map(|check| &check.expr);
        let keys = self
            .special_indexes
            .iter()
            .flat_map(|index| index.keys.iter().map(|key| &key.expr).chain(&index.predicate));
        let partitions =
            self.family.partitioned_by.iter().chain(self.family.partition.iter().map(|own| &own.constraint));
        columns.chain(checks).chain(keys).chain(partitions).map(String::as_str)
    }
    /// The table with only these columns, by their positions: what names the others is gone. The key has to be among them, or set anew.
    pub fn with_columns(mut self, kept: &[usize]) -> TableDescriptor {
        let place = |at: &usize| kept.iter().position(|known| known == at);
        let all = |columns: &[usize]| columns.iter().map(place).collect::<Option<Vec<usize>>>();
        self.columns = kept.iter().map(|at| self.columns[*at].clone()).collect();
        self.key = self.key.iter().filter_map(place).collect();
        let id = self.id;
        self.indexes.retain(|index| index.positions().all(|at| kept.contains(&at)));
        for column in self.indexes.iter_mut().flat_map(|index| &mut index.columns) {
            column.at = place(&column.at).unwrap_or_default();
        }
        for at in self.indexes.iter_mut().flat_map(|index| &mut index.included) {
            *at = place(at).unwrap_or_default();
        }
        self.foreign_keys.retain_mut(|key| {
            let Some(columns) = all(&key.columns) else { return false };
            key.columns = columns;
            match (key.parent == id).then(|| all(&key.referenced)) {
                None => true,
                Some(None) => false,
                Some(Some(referenced)) => {
                    key.referenced = referenced;
                    true
                }
            }
        });
        self
    }
    /// It ends with its session.
    pub fn is_temporary(&self) -> bool {
        self.schema.starts_with(TEMPORARY)
    }
    /// The keys of its rows.
    pub fn rows(&self) -> KeyRange {
        proto::keyspace::index_range(proto::keyspace::SQL_KEYSPACE, self.storage_id, PRIMARY_INDEX)
    }
    /// Position of a column by name.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }
    /// Position of a visible column that a statement names. 42703.
    pub fn place_of(&self, name: &str) -> SqlResult<usize> {
        self.position(name).filter(|at| !self.columns[*at].hidden).ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{}\" does not exist", self.name),
            )
        })
    }
    /// The columns `*` stands for, with their positions.
    pub fn visible(&self) -> impl Iterator<Item = (usize, &ColumnDescriptor)> {
        self.columns.iter().enumerate().filter(|(_, column)| !column.hidden)
    }
    /// The hidden row id's position, for a table without a primary key.
    pub fn row_id(&self) -> Option<usize> {
        self.columns.iter().position(|column| column.hidden)
    }
    /// It has a primary key, whatever its rows are kept by.
    pub fn has_primary_key(&self) -> bool {
        self.primary_key.is_some() || self.deferrable_key().is_some()
    }
    /// The primary key that may be deferred.
    pub fn deferrable_key(&self) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.primary)
    }
    /// Rows that come are looked at when a statement or the transaction ends.
    pub fn checks_new_rows(&self) -> bool {
        !self.foreign_keys.is_empty() || self.indexes.iter().any(IndexDescriptor::is_deferrable)
    }
    /// The id of the index that makes these columns unique at any moment.
    pub fn unique_index(&self, columns: &[usize]) -> Option<u32> {
        if self.primary_key.is_some()
            && self.key.len() == columns.len()
            && columns.iter().all(|at| self.key.contains(at))
        {
            return Some(PRIMARY_INDEX);
        }
        self.public_indexes().find(|index| index.is_strict() && index.is_over(columns)).map(|index| index.id)
    }

    /// The ids of its secondary indexes, checks and foreign keys.
    pub fn member_ids(&self) -> impl Iterator<Item = u32> {
        let indexes =
            self.indexes.iter().map(|index| index.id).chain(self.special_indexes.iter().map(|index| index.id));
        indexes.chain(self.checks.iter().map(|check| check.id)).chain(self.foreign_keys.iter().map(|key| key.id))
    }

    /// The names of the table and of its indexes.
    pub fn relation_names(&self) -> impl Iterator<Item = &String> {
        let indexes =
            self.indexes.iter().map(|index| &index.name).chain(self.special_indexes.iter().map(|index| &index.name));
        [&self.name].into_iter().chain(&self.primary_key).chain(indexes)
    }

    /// It has an index of that name; the primary key's counts.
    pub fn has_index(&self, name: &str) -> bool {
        self.primary_key.as_deref() == Some(name)
            || self.indexes.iter().any(|index| index.name == name)
            || self.special_indexes.iter().any(|index| index.name == name)
    }
    /// It has a foreign key, or another table has one that references it.
    pub fn is_linked(&self) -> bool {
        !self.foreign_keys.is_empty() || !self.family.referrers.is_empty()
    }
    /// It has a constraint of that name.
    pub fn has_constraint(&self, name: &str) -> bool {
        self.primary_key.as_deref() == Some(name)
            || self.indexes.iter().any(|index| index.constraint && index.name == name)
            || self.checks.iter().any(|check| check.name == name)
            || self.foreign_keys.iter().any(|key| key.name == name)
    }
    /// The secondary indexes of either kind that have entries: the id of each, and whether it is public.
    pub fn stored_indexes(&self) -> impl Iterator<Item = (u32, bool)> {
        let special = self.special_indexes.iter().filter(|index| index.entries != Entries::None);
        self.indexes.iter().map(|index| (index.id, index.public)).chain(special.map(|index| (index.id, index.public)))
    }
    /// The table has a public index that is none of `other`'s.
    pub fn has_index_beyond(&self, other: &TableDescriptor) -> bool {
        self.stored_indexes().any(|own @ (_, public)| public && !other.stored_indexes().any(|known| known == own))
    }
    /// The secondary indexes that may be read.
    pub fn public_indexes(&self) -> impl Iterator<Item = &IndexDescriptor> {
        self.indexes.iter().filter(|index| index.public)
    }
    /// `schema.name`, or the name alone in `public`.
    pub fn shown_name(&self) -> String {
        if self.schema == PUBLIC_SCHEMA { self.name.clone() } else { format!("{}.{}", self.schema, self.name) }
    }
}

/// A shared descriptor.
pub type Table = Arc<TableDescriptor>;
