//! What was said of a table and changes none of its rows. The system tables show it, so dumps and migration tools find it again. PURE.

use std::collections::BTreeMap;

use crate::TableDescriptor;

/// What an annotation says, and of which part of a table. Records have the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Of the table or of an index: the storage parameters, as `name=value` with commas between.
    Parameters = 0,
    /// Of an index: the operator class of each key, with commas between. The default class is empty.
    OperatorClasses = 1,
    /// Of the table: `relreplident`, or the oid of the index of REPLICA IDENTITY USING INDEX.
    ReplicaIdentity = 2,
    /// Of the table: the oid of the index of CLUSTER ON.
    Cluster = 3,
    /// Of a column: `attstattarget`.
    Statistics = 4,
    /// Of a column: `attstorage`.
    Storage = 5,
    /// Of a column: `attcollation`. All collations order texts by their bytes.
    Collation = 6,
    /// Of an inherited column: the table also defines it, so it outlives the parent's column. The text is empty.
    LocalColumn = 7,
    /// The same of an inherited check.
    LocalCheck = 8,
    /// Of the table: UNLOGGED. Its rows are replicated and durable all the same. The text is empty.
    Unlogged = 9,
    /// Of the table: see [`TableDescriptor::origin`].
    Origin = 10,
    /// Of a column: the storage id of the last copy that converted its values. Rows from before that copy do not fit the column.
    Conversion = 11,
    /// Of the table: a placement parameter. The part is its position in [`crate::placement::PARAMETERS`].
    Placement = 12,
}

/// The part that means the table itself. Any other part is the id of a column, an index or a check. Ids are never used again.
pub const WHOLE: u32 = 0;

/// A table's annotations, by topic and part.
pub type Annotations = BTreeMap<u64, String>;

fn key(topic: Topic, part: u32) -> u64 {
    (topic as u64) << 32 | u64::from(part)
}

impl TableDescriptor {
    /// The text of an annotation.
    pub fn annotation(&self, topic: Topic, part: u32) -> Option<&str> {
        self.family.annotations.get(&key(topic, part)).map(String::as_str)
    }

    /// The items of an annotation that is a list.
    pub fn annotations(&self, topic: Topic, part: u32) -> impl Iterator<Item = &str> {
        self.annotation(topic, part).into_iter().flat_map(|list| list.split(','))
    }

    /// Equal for two descriptors of one table if only copies lie between them that keep the rows visible to older snapshots.
    /// It is the storage id before the first of these copies.
    pub fn origin(&self) -> u32 {
        self.annotation(Topic::Origin, WHOLE).and_then(|id| id.parse().ok()).unwrap_or(self.storage_id)
    }

    /// Moves the table to a storage in which older snapshots do not find their rows.
    pub fn reset_storage(&mut self, storage_id: u32) {
        self.storage_id = storage_id;
        self.annotate(Topic::Origin, WHOLE, None);
    }

    /// Sets or removes an annotation.
    pub fn annotate(&mut self, topic: Topic, part: u32, text: Option<String>) {
        match text {
            Some(text) => self.family.annotations.insert(key(topic, part), text),
            None => self.family.annotations.remove(&key(topic, part)),
        };
    }
}
