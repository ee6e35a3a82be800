//! Annotations: table properties that do not affect the stored rows. The system tables show them, for dumps and
//! migration tools. PURE.

use std::collections::BTreeMap;

use crate::TableDescriptor;

/// The kind of an annotation. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnotationKind {
    /// The storage parameters of the table or an index, as comma-separated `name=value` pairs.
    Parameters = 0,
    /// The operator class of each key of an index, comma-separated. An empty item means the default class.
    OperatorClasses = 1,
    /// The table's `relreplident`, or the index oid of REPLICA IDENTITY USING INDEX.
    ReplicaIdentity = 2,
    /// The oid of the table's CLUSTER ON index.
    Cluster = 3,
    /// A column's `attstattarget`.
    Statistics = 4,
    /// A column's `attstorage`.
    Storage = 5,
    /// A column's `attcollation`. All collations sort text bytewise.
    Collation = 6,
    /// Marks an inherited column that the table also defines itself, so it outlives the parent's column. No value.
    LocalColumn = 7,
    /// Marks an inherited check that the table also defines itself. No value.
    LocalCheck = 8,
    /// Marks an UNLOGGED table. Its rows are still replicated and durable. No value.
    Unlogged = 9,
    /// The table's original storage id; see [`TableDescriptor::origin`].
    Origin = 10,
    /// The storage id of the last table rewrite that converted a column's values. Older rows do not match the column's
    /// type.
    Conversion = 11,
    /// A placement parameter of the table. `part` is its position in [`crate::placement::PARAMETERS`].
    Placement = 12,
}

/// The `part` of an annotation on the table itself. Other parts are column, index or check ids, which are never reused.
pub const WHOLE: u32 = 0;

/// A table's annotations, keyed by their kind and the part of the table (column, index, check) that they apply to.
pub type Annotations = BTreeMap<u64, String>;

fn key(topic: AnnotationKind, part: u32) -> u64 {
    (topic as u64) << 32 | u64::from(part)
}

impl TableDescriptor {
    /// The text of an annotation.
    pub fn annotation(&self, topic: AnnotationKind, part: u32) -> Option<&str> {
        self.family.annotations.get(&key(topic, part)).map(String::as_str)
    }

    /// The items of an annotation that is a list.
    pub fn annotations(&self, topic: AnnotationKind, part: u32) -> impl Iterator<Item = &str> {
        self.annotation(topic, part).into_iter().flat_map(|list| list.split(','))
    }

    /// Returns the storage id that the table had before its latest series of snapshot-preserving rewrites, which keep
    /// the rows visible to older snapshots. Two versions of a table have the same origin if only such rewrites lie
    /// between them.
    pub fn origin(&self) -> u32 {
        self.annotation(AnnotationKind::Origin, WHOLE).and_then(|id| id.parse().ok()).unwrap_or(self.storage_id)
    }

    /// Gives the table a new storage id and resets its origin: older snapshots do not find their rows in the new
    /// storage.
    pub fn reset_storage(&mut self, storage_id: u32) {
        self.storage_id = storage_id;
        self.annotate(AnnotationKind::Origin, WHOLE, None);
    }

    /// Sets or removes an annotation.
    pub fn annotate(&mut self, topic: AnnotationKind, part: u32, text: Option<String>) {
        match text {
            Some(text) => self.family.annotations.insert(key(topic, part), text),
            None => self.family.annotations.remove(&key(topic, part)),
        };
    }
}
