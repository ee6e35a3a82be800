//! A table's relationships to other catalog objects: foreign keys, partitioning, INHERITS (PostgreSQL manual, 5.10 and
//! 5.11) and functions. Pure logic, without I/O.
//!
//! ```text
//!   parent                                      child: a partition, or a table that inherits
//!     children: [ child id, … ] ◄── parent id ──  parents: [ … ]
//!     partitioned_by: RANGE (a)                   partition: FOR VALUES FROM (1) TO (10)
//! ```
//!
//! Adding or removing a child changes both descriptors, so that statements on either table are replanned.

use std::collections::BTreeMap;

use prost::Message;

use crate::{
    TableDescriptor,
    descriptor::{
        callable::ReferencedRoutines,
        parts::{PartOids, TablePart},
    },
    envelope::corruption_error,
    error::{SqlError, SqlResult, SqlState, sql_error},
};

/// A table's annotations, keyed by their kind and the part of the table (column, index, check) that they apply to.
pub type Annotations = BTreeMap<u64, String>;

/// A table's relationships to other catalog objects, and its table-level options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableRelationships {
    /// The ids of the tables whose foreign keys reference this table or one of its partitioned ancestors. A
    /// self-referencing table lists its own id.
    pub referrers: Vec<u32>,
    /// The ids of the tables that this table inherits from, in inheritance order. A partition has exactly one.
    pub parents: Vec<u32>,
    /// The ids of this table's partitions or inheritance children.
    pub children: Vec<u32>,
    /// The id of the partition that DETACH PARTITION CONCURRENTLY has begun to detach. Statements on this table skip
    /// that partition.
    pub detach_pending: Option<u32>,
    /// The text after PARTITION BY. A partitioned table stores no rows itself.
    pub partitioned_by: Option<String>,
    /// The partition bound and constraint, if the table is a partition.
    pub partition: Option<Partition>,
    /// `Some` for a materialized view; the value tells whether it is populated.
    pub materialized: Option<bool>,
    /// Set by DISABLE TRIGGER ALL. Changes to the table's rows then neither check foreign keys nor run their actions.
    pub keys_disabled: bool,
    /// Whether the table's row security policies apply (ENABLE ROW LEVEL SECURITY).
    pub row_security: bool,
    /// The ON COMMIT action, if the table is temporary.
    pub on_commit: OnCommit,
    /// Table properties that do not affect the stored rows, such as the replica identity or a column's statistics
    /// target.
    pub annotations: Annotations,
    /// The oids of the table's parts.
    pub parts: PartOids,
    /// The functions and operators that the table's expressions may call. The list is not stored, but computed when the
    /// table is added to a catalog snapshot.
    pub callable: ReferencedRoutines,
}

/// The ON COMMIT action of a temporary table. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum OnCommit {
    /// ON COMMIT PRESERVE ROWS: the rows are kept at commit.
    PreserveRows = 0,
    /// ON COMMIT DELETE ROWS: the table is emptied at each commit.
    DeleteRows = 1,
    /// ON COMMIT DROP: the table is dropped at commit.
    Drop = 2,
}

/// The bound and the constraint of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The partition bound as SQL text: `FOR VALUES …` or `DEFAULT`.
    pub bound: String,
    /// The partition constraint, as SQL. For a default partition it changes with the sibling partitions.
    pub constraint: String,
}

impl TableRelationships {
    /// Returns true if the table's existing rows are still in the same partitions and child tables in `other`, a later
    /// version of these relationships.
    ///
    /// New partitions and children are ignored. So is a partition that DETACH PARTITION CONCURRENTLY has removed,
    /// because that statement has waited for all of the partition's users.
    pub fn has_same_rows(&self, other: &TableRelationships) -> bool {
        let stays = |child: &u32| Some(*child) == self.detach_pending || other.children.contains(child);
        (&self.parents, &self.partitioned_by, &self.partition)
            == (&other.parents, &other.partitioned_by, &other.partition)
            && (self.children == other.children || self.children.iter().all(stays))
    }

    /// Returns true if statements on the table reach the same partitions or inheritance children in both versions.
    pub fn has_same_children(&self, other: &TableRelationships) -> bool {
        self.children == other.children && self.detach_pending == other.detach_pending
    }

    /// Returns true if the table is partitioned or has children, so that a scan of it includes rows of other tables.
    pub fn has_others_rows(&self) -> bool {
        self.partitioned_by.is_some() || !self.children.is_empty()
    }
}

impl TableDescriptor {
    /// Fails with 42809 for a materialized view, whose rows cannot be modified.
    pub fn check_changeable(&self) -> SqlResult<()> {
        let message = || format!("cannot change materialized view \"{}\"", self.name);
        self.family.materialized.map_or(Ok(()), |_| Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message())))
    }

    /// Fails with 55000 for a materialized view that has not been populated.
    pub fn check_populated(&self) -> SqlResult<()> {
        if self.family.materialized != Some(false) {
            return Ok(());
        }
        Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "materialized view \"{}\" has not been populated", self.name)
            .with_hint("Use the REFRESH MATERIALIZED VIEW command."))
    }
}

/// The stored form of a [`TableRelationships`], embedded in its table's record.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RelationshipsRecord {
    #[prost(uint32, repeated, tag = "1")]
    parents: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    children: Vec<u32>,
    #[prost(uint32, optional, tag = "12")]
    detach_pending: Option<u32>,
    #[prost(string, optional, tag = "3")]
    partitioned_by: Option<String>,
    #[prost(message, optional, tag = "4")]
    partition: Option<PartitionRecord>,
    #[prost(uint32, repeated, tag = "5")]
    referrers: Vec<u32>,
    #[prost(bool, optional, tag = "6")]
    materialized: Option<bool>,
    #[prost(bool, tag = "7")]
    keys_disabled: bool,
    #[prost(enumeration = "OnCommit", tag = "8")]
    on_commit: i32,
    #[prost(btree_map = "uint64, string", tag = "9")]
    annotations: Annotations,
    #[prost(bool, tag = "13")]
    row_security: bool,
    #[prost(btree_map = "uint64, uint32", tag = "14")]
    parts: BTreeMap<u64, u32>,
}

#[derive(Clone, PartialEq, Message)]
struct PartitionRecord {
    #[prost(string, tag = "1")]
    bound: String,
    #[prost(string, tag = "2")]
    constraint: String,
}

impl From<&TableRelationships> for RelationshipsRecord {
    fn from(family: &TableRelationships) -> Self {
        let TableRelationships {
            referrers,
            parents,
            children,
            detach_pending,
            partitioned_by,
            partition,
            materialized,
            keys_disabled,
            row_security,
            on_commit,
            annotations,
            parts,
            callable: _,
        } = family.clone();
        let partition = partition.map(|Partition { bound, constraint }| PartitionRecord { bound, constraint });
        RelationshipsRecord {
            parents,
            children,
            detach_pending,
            partitioned_by,
            partition,
            referrers,
            materialized,
            keys_disabled,
            row_security,
            on_commit: on_commit.into(),
            parts: parts.into_iter().map(|(part, oid)| (part.encode(), oid)).collect(),
            annotations,
        }
    }
}

impl TryFrom<RelationshipsRecord> for TableRelationships {
    type Error = SqlError;
    fn try_from(record: RelationshipsRecord) -> SqlResult<Self> {
        let on_commit = record.on_commit();
        let RelationshipsRecord {
            parents,
            children,
            detach_pending,
            partitioned_by,
            partition,
            referrers,
            materialized,
            keys_disabled,
            row_security,
            annotations,
            parts,
            ..
        } = record;
        let partition = partition.map(|PartitionRecord { bound, constraint }| Partition { bound, constraint });
        let callable = ReferencedRoutines::default();
        let parts: Option<PartOids> =
            parts.into_iter().map(|(key, oid)| Some((TablePart::decode(key)?, oid))).collect();
        let parts = parts.ok_or_else(|| corruption_error("it has a part of no known kind"))?;

        Ok(TableRelationships {
            referrers,
            parents,
            children,
            detach_pending,
            partitioned_by,
            partition,
            materialized,
            keys_disabled,
            row_security,
            on_commit,
            annotations,
            parts,
            callable,
        })
    }
}
