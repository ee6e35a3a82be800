//! How tables stand to the rest of the catalog, in descriptors: foreign keys, partitions and INHERITS (PostgreSQL 5.10, 5.11), functions. PURE.
//!
//! ```text
//!   parent                                      child: a partition, or a table that inherits
//!     children: [ child id, … ] ◄── parent id ──  parents: [ … ]
//!     partitioned_by: RANGE (a)                   partition: FOR VALUES FROM (1) TO (10)
//! ```
//!
//! Both descriptors change when a child comes or goes, so that statements on either are planned anew.

use prost::Message;

use crate::{
    TableDescriptor,
    descriptor::{annotation::Annotations, callable::Callable},
    error::{SqlError, SqlResult, SqlState},
};

/// How a table stands to the rest of the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Family {
    /// Ids of the tables with a FOREIGN KEY that references it, or a partitioned table above it; itself if it does.
    pub referrers: Vec<u32>,
    /// Ids of the tables that it inherits from, in their order. A partition has one.
    pub parents: Vec<u32>,
    /// Ids of its partitions, or of the tables that inherit from it.
    pub children: Vec<u32>,
    /// The id of the child that DETACH PARTITION CONCURRENTLY has begun to detach. Statements on this table leave it out.
    pub detach_pending: Option<u32>,
    /// What stands behind PARTITION BY. Such a table has no rows of its own.
    pub partitioned_by: Option<String>,
    /// Which rows of its parent it has.
    pub partition: Option<Partition>,
    /// It is a materialized view: whether it has rows.
    pub materialized: Option<bool>,
    /// DISABLE TRIGGER ALL: changes of its rows neither check foreign keys nor run their actions.
    pub keys_disabled: bool,
    /// ENABLE ROW LEVEL SECURITY: its policies apply.
    pub row_security: bool,
    /// ON COMMIT of a temporary table.
    pub on_commit: OnCommit,
    /// What changes none of its rows.
    pub annotations: Annotations,
    /// What its expressions may call. The snapshot that has the table says it, the table's record does not.
    pub callable: Callable,
    /// An earlier build has stored its expressions, and they are not [bound](pg::binding) yet.
    pub is_unbound: bool,
}

/// What becomes of a temporary table when a transaction commits. Records have the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum OnCommit {
    /// Nothing.
    PreserveRows = 0,
    /// It is emptied.
    DeleteRows = 1,
    /// It is dropped.
    Drop = 2,
}

/// What makes a table a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// FOR VALUES …, or DEFAULT.
    pub bound: String,
    /// The condition that its rows meet, as SQL. That of a default partition changes with its siblings.
    pub constraint: String,
}

impl Family {
    /// The rows of the table are still its rows, and in the same tables, in the later version `other`.
    /// A new partition or inheritance child does not count.
    /// Nor does the end of a pending detach: it has waited for all users of that partition.
    pub fn has_same_rows(&self, other: &Family) -> bool {
        let stays = |child: &u32| Some(*child) == self.detach_pending || other.children.contains(child);
        (&self.parents, &self.partitioned_by, &self.partition)
            == (&other.parents, &other.partitioned_by, &other.partition)
            && (self.children == other.children || self.children.iter().all(stays))
    }

    /// Statements on the table reach the same partitions or heirs in both versions.
    pub fn has_same_children(&self, other: &Family) -> bool {
        self.children == other.children && self.detach_pending == other.detach_pending
    }

    /// Its rows are not only those that are kept under its own storage id.
    pub fn has_others_rows(&self) -> bool {
        self.partitioned_by.is_some() || !self.children.is_empty()
    }
}

impl TableDescriptor {
    /// 42809 for a materialized view.
    pub fn check_changeable(&self) -> SqlResult<()> {
        let message = || format!("cannot change materialized view \"{}\"", self.name);
        self.family.materialized.map_or(Ok(()), |_| Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message())))
    }

    /// 55000 for a materialized view without rows.
    pub fn check_populated(&self) -> SqlResult<()> {
        if self.family.materialized != Some(false) {
            return Ok(());
        }
        let message = format!("materialized view \"{}\" has not been populated", self.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Use the REFRESH MATERIALIZED VIEW command."))
    }
}

/// The bytes of a [`Family`], within those of its table.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FamilyRecord {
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
    #[prost(bool, tag = "10")]
    is_bound: bool,
    #[prost(bool, tag = "13")]
    row_security: bool,
}

#[derive(Clone, PartialEq, Message)]
struct PartitionRecord {
    #[prost(string, tag = "1")]
    bound: String,
    #[prost(string, tag = "2")]
    constraint: String,
}

impl From<&Family> for FamilyRecord {
    fn from(family: &Family) -> Self {
        let Family {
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
            callable: _,
            is_unbound,
        } = family.clone();
        let partition = partition.map(|Partition { bound, constraint }| PartitionRecord { bound, constraint });
        FamilyRecord {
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
            is_bound: !is_unbound,
            annotations,
        }
    }
}

impl From<FamilyRecord> for Family {
    fn from(record: FamilyRecord) -> Self {
        let on_commit = record.on_commit();
        let FamilyRecord {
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
            ..
        } = record;
        let partition = partition.map(|PartitionRecord { bound, constraint }| Partition { bound, constraint });
        let callable = Callable::default();
        Family {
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
            callable,
            is_unbound: !record.is_bound,
        }
    }
}
