//! Annotations: table properties that do not affect the stored rows. The system tables show them, for dumps and
//! migration tools. Pure logic, without I/O.

use crate::{ColumnDescriptor, TableDescriptor, descriptor::relationships::TableRelationships};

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
    /// The `attstattarget` of each column of an index, comma-separated. The annotation's `part` is the index's oid.
    IndexStatistics = 57,
    /// The version of the table in which ALTER COLUMN TYPE last named a column. That voids the column's statistics.
    TypeChange = 58,
    /// A column's `attstorage`.
    Storage = 5,
    /// A column's `attcollation`, if it is not that of its built-in type.
    Collation = 6,
    /// Marks an inherited column that the table also defines itself, so that it outlives the parent's column. The
    /// annotation has no value.
    LocalColumn = 7,
    /// Marks an inherited CHECK constraint that the table also defines itself. The annotation has no value.
    LocalCheck = 8,
    /// Marks an UNLOGGED table, whose rows are still replicated and durable. The annotation has no value.
    Unlogged = 9,
    /// The table's original storage id; see [`TableDescriptor::origin`].
    Origin = 10,
    /// Records the last table rewrite that gave a column new values, which an older snapshot cannot be shown. The value
    /// is the storage id (key prefix) that this rewrite gave the table.
    Conversion = 11,
    /// The storage id that the last TRUNCATE or REFRESH gave the table; see [`TableDescriptor::contents_id`].
    Truncation = 110,
    /// Marks a table that has lost a partition or a child. Its `relhassubclass` stays true until ANALYZE removes the
    /// annotation, which has no value.
    FormerChild = 111,
    /// Marks an index of a partitioned table that has lost the index of a partition. Its `relhassubclass` stays true.
    /// The annotation has no value.
    FormerIndexChild = 112,
    /// Marks the id of a type, function, relation or other object that the table's expressions or indexes name. The
    /// annotation's `part` is that id, and it has no value.
    Reference = 160,
    /// The version of the collator that computed the sort keys in an index.
    CollatorVersion = 40,
    /// A replica placement parameter of the table. The annotation's `part` is the parameter's position in
    /// [`crate::configuration::placement::PARAMETERS`].
    Placement = 12,
    /// A column's `attcompression`.
    Compression = 20,
    /// A column's `attoptions`, as comma-separated `name=value` pairs.
    ColumnParameters = 21,
    /// The storage parameters of the primary key's index, as comma-separated `name=value` pairs.
    KeyParameters = 22,
    /// The ids of the columns after the primary key's INCLUDE, comma-separated.
    KeyIncluded = 23,
    /// The oid of the composite type of a typed table (`reloftype`).
    OfType = 30,
    /// The indexes of a partition that are attached to indexes of its parent; see
    /// [`TableDescriptor::stored_index_links`].
    IndexLinks = 70,
    /// Marks an index of a partitioned table as invalid, because some partition has no valid index attached to it. The
    /// annotation has no value.
    IncompleteIndex = 71,
    /// Marks a partition's index that was created as a copy of its parent's. The annotation has no value.
    InheritedIndex = 72,
    /// A rule's `ev_enabled`, unless it is `O`. The annotation's `part` is the rule's object id.
    RuleState = 73,
    /// The id and the name, comma-separated, of the constraint that a foreign key to an ancestor has for this
    /// partition. The annotation's `part` is the id of the foreign key.
    PartitionConstraint = 80,
    /// The table's storage parameters with the prefix `toast.`, as comma-separated `name=value` pairs without it.
    ToastParameters = 81,
    /// The table's next column id when PostgreSQL would last have rewritten it, which ends `atthasmissing` of the
    /// columns before that id.
    LastRewrite = 82,
    /// The names that the columns of an index had at its creation, separated by [`NAME_SEPARATOR`]. It is set when one
    /// of them is renamed, because an index keeps the old names. The primary key's `part` is [`WHOLE`].
    IndexColumnNames = 83,
    /// The bound expression for the time at which a row expires; see [`crate::descriptor::ttl`].
    TtlExpression = 120,
    /// The name of a column's NOT NULL constraint; see [`crate::descriptor::not_null`].
    NotNullName = 140,
    /// Marks a nullable column that has a NOT NULL constraint which is NOT VALID. The annotation has no value.
    NotNullNotValid = 141,
    /// Marks a column whose NOT NULL constraint is NO INHERIT. The annotation has no value.
    NotNullNoInherit = 142,
    /// Marks a column whose inherited NOT NULL constraint the table also defines itself. The annotation has no value.
    LocalNotNull = 143,
}

/// The `part` value for an annotation on the table as a whole. Any other `part` is the id of a column, an index or a
/// CHECK constraint. These ids are never reused.
pub const WHOLE: u32 = 0;

/// The separator in a list of names, which no name can contain.
pub const NAME_SEPARATOR: &str = "\0";

pub(crate) fn key(topic: AnnotationKind, part: u32) -> u64 {
    (topic as u64) << 32 | u64::from(part)
}

impl TableRelationships {
    /// Returns the oid of the composite type that a typed table is made of.
    pub fn of_type(&self) -> Option<u32> {
        self.annotations.get(&key(AnnotationKind::OfType, WHOLE))?.parse().ok()
    }

    /// Returns true if some part of the table has an annotation of this kind.
    pub fn has_annotation(&self, topic: AnnotationKind) -> bool {
        self.annotations.range(key(topic, 0)..=key(topic, u32::MAX)).next().is_some()
    }

    /// Returns the parts that have an annotation of this kind, ascending.
    pub fn annotated_parts(&self, topic: AnnotationKind) -> impl Iterator<Item = u32> {
        self.annotations.range(key(topic, 0)..=key(topic, u32::MAX)).map(|(stored_key, _)| *stored_key as u32)
    }

    /// Removes the annotations of this kind for which `is_removed` holds.
    pub fn remove_annotations(&mut self, topic: AnnotationKind, is_removed: impl Fn(&str) -> bool) {
        self.annotations.retain(|annotation, text| annotation >> 32 != topic as u64 || !is_removed(text));
    }
}

impl TableDescriptor {
    /// Returns the value of an annotation, a table property that does not affect the stored rows. `part` is the id of
    /// the annotated column, index or check, or `WHOLE` for the table itself.
    pub fn annotation(&self, topic: AnnotationKind, part: u32) -> Option<&str> {
        self.family.annotations.get(&key(topic, part)).map(String::as_str)
    }

    /// Like `annotation`, for a value that is a comma-separated list. Returns the list's items.
    pub fn annotations(&self, topic: AnnotationKind, part: u32) -> impl Iterator<Item = &str> {
        self.annotation(topic, part).into_iter().flat_map(|list| list.split(','))
    }

    /// Returns the id and the name of the constraint that the foreign key `key` has for this partition.
    pub fn partition_constraint(&self, key: u32) -> Option<(u32, &str)> {
        let (id, name) = self.annotation(AnnotationKind::PartitionConstraint, key)?.split_once(',')?;
        Some((id.parse().ok()?, name))
    }

    /// Returns the id of each foreign key that has a constraint for this partition, with the id and the name of that.
    pub fn partition_constraints(&self) -> impl Iterator<Item = (u32, u32, &str)> {
        let [first, last] = [0, u32::MAX].map(|part| key(AnnotationKind::PartitionConstraint, part));
        let keys = self.family.annotations.range(first..=last).map(|(stored_key, _)| *stored_key as u32);
        keys.filter_map(|key| self.partition_constraint(key).map(|(id, name)| (key, id, name)))
    }

    /// Returns the positions of the columns after the primary key's INCLUDE.
    pub fn key_included(&self) -> Vec<usize> {
        let position = |id: &str| self.columns.iter().position(|column| id.parse() == Ok(column.id));
        self.annotations(AnnotationKind::KeyIncluded, WHOLE).filter_map(position).collect()
    }

    /// Returns `pg_attribute.atthasmissing`: whether the column was added with a default since the last rewrite.
    pub fn shows_missing_value(&self, column: &ColumnDescriptor) -> bool {
        let first = || self.annotation(AnnotationKind::LastRewrite, WHOLE).and_then(|id| id.parse::<u32>().ok());
        column.missing.is_some() && self.family.partitioned_by.is_none() && column.id >= first().unwrap_or(0)
    }

    /// Returns whether [`Self::shows_missing_value`] holds for some column.
    pub fn shows_missing_values(&self) -> bool {
        self.columns.iter().any(|column| self.shows_missing_value(column))
    }

    /// Records a rewrite of the table in PostgreSQL's terms, after which no column has `atthasmissing`.
    pub fn hide_missing_values(&mut self) {
        self.annotate(AnnotationKind::LastRewrite, WHOLE, Some(self.next_column_id.to_string()));
    }

    /// Returns the statistics target of the column at position `at` of the index with this oid; -1 for the default.
    pub fn index_statistics_target(&self, index: u32, at: usize) -> i32 {
        let target = self.annotations(AnnotationKind::IndexStatistics, index).nth(at);
        target.and_then(|target| target.parse().ok()).unwrap_or(-1)
    }

    /// Sets an annotation to a comma-separated list, or removes it if there are no items.
    pub fn annotate_list(&mut self, topic: AnnotationKind, part: u32, items: &[String]) {
        self.annotate(topic, part, (!items.is_empty()).then(|| items.join(",")));
    }

    /// Returns the storage id (key prefix) under which the table's rows were first stored. A rewrite that only copies
    /// the rows, such as ADD PRIMARY KEY, leaves this id unchanged, so that older snapshots can still read the rows.
    pub fn origin(&self) -> u64 {
        self.annotation(AnnotationKind::Origin, WHOLE).and_then(|id| id.parse().ok()).unwrap_or(self.storage_id)
    }

    /// Gives the table a new storage id (key prefix), with no link to the previous one. Transactions with older
    /// snapshots then no longer see the table's old rows.
    pub fn reset_storage(&mut self, storage_id: u64) {
        self.storage_id = storage_id;
        self.annotate(AnnotationKind::Origin, WHOLE, None);
        self.family.remove_annotations(AnnotationKind::CollatorVersion, |_| true);
    }

    /// Empties the table by giving it a new, unused storage id.
    pub fn truncate(&mut self, storage_id: u64) {
        self.reset_storage(storage_id);
        self.annotate(AnnotationKind::Truncation, WHOLE, Some(storage_id.to_string()));
    }

    /// Returns an id that changes whenever the table is [truncated](Self::truncate), but not when its rows are moved.
    /// It is the table's oid at first, and above all oids afterwards.
    pub fn contents_id(&self) -> u64 {
        let storage_id = self.annotation(AnnotationKind::Truncation, WHOLE).and_then(|id| id.parse::<u64>().ok());
        storage_id.map_or(self.id.into(), |storage_id| storage_id + (1 << u32::BITS))
    }

    /// Sets or removes an annotation.
    pub fn annotate(&mut self, topic: AnnotationKind, part: u32, text: Option<String>) {
        match text {
            Some(text) => self.family.annotations.insert(key(topic, part), text),
            None => self.family.annotations.remove(&key(topic, part)),
        };
    }
}
