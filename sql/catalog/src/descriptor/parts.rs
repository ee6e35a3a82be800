//! The parts of a table that have a row in a system table but no descriptor of their own, and their oids. Pure logic,
//! without I/O.
//!
//! Which parts a table has follows from its columns and constraints. Their oids are stored, because nothing else
//! determines them. The [permanent](PERMANENT_PARTS) parts draw theirs with the table, so that stored definitions may
//! name them at once. The others have provisional oids until the statement that adds them ends (`ddl::part_oids`).

use std::collections::BTreeMap;

use super::{Deferral, TableDescriptor};

/// A part of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TablePart {
    /// The array type of the row type.
    RowTypeArray,
    /// The composite type of the table's rows.
    RowType,
    /// The TOAST table.
    Toast,
    /// The index of the TOAST table.
    ToastIndex,
    /// The index of the primary key by which the rows are stored.
    PrimaryIndex,
    /// The constraint of that primary key.
    PrimaryConstraint,
    /// The default or the generation expression of the column with this id.
    Default(u32),
    /// The NOT NULL constraint of the column with this id.
    NotNull(u32),
    /// The PRIMARY KEY, UNIQUE or exclusion constraint of the secondary index with this id.
    KeyConstraint(u32),
    /// An internal trigger of the foreign key, the partition constraint or the index with this id.
    InternalTrigger(u32, TriggerRole),
    /// A partition's copy of an ancestor's trigger with this id.
    TriggerCopy(u32),
    /// The constraint of that copy, if the trigger is a constraint trigger.
    TriggerCopyConstraint(u32),
}

/// What an internal trigger does for its constraint. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TriggerRole {
    /// Runs a foreign key's ON DELETE action.
    ActionOnDelete = 0,
    /// Runs a foreign key's ON UPDATE action.
    ActionOnUpdate = 1,
    /// Checks a foreign key for an inserted row.
    CheckOnInsert = 2,
    /// Checks a foreign key for an updated row.
    CheckOnUpdate = 3,
    /// Checks a deferrable unique or exclusion constraint.
    Recheck = 4,
}

/// The oids of a table's parts.
pub type PartOids = BTreeMap<TablePart, u32>;

/// The parts that have an oid throughout a table's life, even while it has no primary key or TOAST table.
const PERMANENT_PARTS: [TablePart; 6] = [
    TablePart::RowTypeArray,
    TablePart::RowType,
    TablePart::Toast,
    TablePart::ToastIndex,
    TablePart::PrimaryIndex,
    TablePart::PrimaryConstraint,
];

const ACTIONS: [TriggerRole; 2] = [TriggerRole::ActionOnDelete, TriggerRole::ActionOnUpdate];
const CHECKS: [TriggerRole; 2] = [TriggerRole::CheckOnInsert, TriggerRole::CheckOnUpdate];

/// Returns the parts of a table that is not stored, such as one that only serves to analyse an expression.
pub(super) fn of_unstored_table() -> PartOids {
    PERMANENT_PARTS.into_iter().zip(pg::oids::UNSTORED_TABLE_PARTS..).collect()
}

impl TablePart {
    /// Returns the key under which the part's oid is stored: its kind, and the id of what it belongs to.
    pub(super) fn encode(self) -> u64 {
        let (kind, id) = match self {
            TablePart::RowTypeArray => (0, 0),
            TablePart::RowType => (1, 0),
            TablePart::Toast => (2, 0),
            TablePart::ToastIndex => (3, 0),
            TablePart::PrimaryIndex => (4, 0),
            TablePart::PrimaryConstraint => (5, 0),
            TablePart::Default(column) => (6, column),
            TablePart::NotNull(column) => (7, column),
            TablePart::KeyConstraint(index) => (8, index),
            TablePart::TriggerCopy(trigger) => (9, trigger),
            TablePart::TriggerCopyConstraint(trigger) => (10, trigger),
            TablePart::InternalTrigger(id, role) => (16 + role as u64, id),
        };
        u64::from(id) << 8 | kind
    }

    /// The inverse of [`Self::encode`]. Returns `None` for an unknown key.
    pub(super) fn decode(key: u64) -> Option<Self> {
        let id = u32::try_from(key >> 8).ok()?;
        let roles = ACTIONS.into_iter().chain(CHECKS).chain([TriggerRole::Recheck]);
        (PERMANENT_PARTS.into_iter())
            .chain([TablePart::Default(id), TablePart::NotNull(id), TablePart::KeyConstraint(id)])
            .chain([TablePart::TriggerCopy(id), TablePart::TriggerCopyConstraint(id)])
            .chain(roles.map(|role| TablePart::InternalTrigger(id, role)))
            .find(|part| part.encode() == key)
    }
}

impl TableDescriptor {
    /// The id of a table that only serves to analyse an expression, or that has not drawn its oids yet.
    pub const UNSTORED_ID: u32 = pg::oids::UNSTORED_TABLE_PARTS - 1;
    /// The number of oids that a new table needs for itself and its permanent parts.
    pub const OWN_OIDS: u32 = 1 + PERMANENT_PARTS.len() as u32;

    /// Gives a new table and its permanent parts the [`Self::OWN_OIDS`] oids from `first` on.
    pub fn set_own_oids(&mut self, first: u32) {
        self.id = first;
        self.family.parts = PERMANENT_PARTS.into_iter().zip(first + 1..).collect();
    }

    /// Returns the parts that the table's columns and constraints call for.
    pub fn required_parts(&self) -> Vec<TablePart> {
        let mut parts = Vec::from(PERMANENT_PARTS);
        for (_, column) in self.visible() {
            if column.default.is_some() || column.generated.is_some() || column.sequence.is_some() {
                parts.push(TablePart::Default(column.id));
            }
            if self.rejects_null(column) {
                parts.push(TablePart::NotNull(column.id));
            }
        }

        let keys = self.indexes.iter().filter(|index| index.constraint).map(|index| (index.id, index.deferral));
        let exclusions = self.exclusions().map(|(index, exclusion)| (index.id, exclusion.deferral));
        for (index, deferral) in keys.chain(exclusions) {
            parts.push(TablePart::KeyConstraint(index));
            if deferral != Deferral::Never {
                parts.push(TablePart::InternalTrigger(index, TriggerRole::Recheck));
            }
        }

        for key in &self.foreign_keys {
            parts.extend(ACTIONS.into_iter().chain(CHECKS).map(|role| TablePart::InternalTrigger(key.id, role)));
        }
        for (_, id, _) in self.partition_constraints() {
            parts.extend(ACTIONS.map(|role| TablePart::InternalTrigger(id, role)));
        }
        parts
    }

    /// Returns the oid of a part, or 0 (`InvalidOid`) if the table has no such part.
    pub fn part_oid(&self, part: TablePart) -> u32 {
        self.family.parts.get(&part).copied().unwrap_or(0)
    }

    /// Returns the part with this oid.
    pub fn part_with(&self, oid: u32) -> Option<TablePart> {
        self.family.parts.iter().find(|(_, candidate)| **candidate == oid).map(|(part, _)| *part)
    }

    /// Returns the oid of the row type (`pg_class.reltype`).
    pub fn row_type(&self) -> u32 {
        self.part_oid(TablePart::RowType)
    }

    /// Returns the oid of the array type of the row type.
    pub fn row_type_array(&self) -> u32 {
        self.part_oid(TablePart::RowTypeArray)
    }

    /// Returns true for the oid of the table's row type, or of its array type.
    pub fn has_row_type(&self, oid: u32) -> bool {
        oid == self.row_type() || oid == self.row_type_array()
    }

    /// Returns the oids of the table and of all its indexes, constraints and other parts.
    pub fn oids(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.id).chain(self.member_ids()).chain(self.family.parts.values().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_part_decodes_to_it() {
        let id = u32::MAX;
        let others = [TablePart::Default(1), TablePart::NotNull(1), TablePart::KeyConstraint(id)];
        let triggers = [TriggerRole::ActionOnDelete, TriggerRole::Recheck];
        let triggers = triggers.map(|role| TablePart::InternalTrigger(id, role));
        for part in PERMANENT_PARTS.into_iter().chain(others).chain(triggers) {
            assert_eq!(TablePart::decode(part.encode()), Some(part));
        }

        assert_eq!(TablePart::decode(0xff), None);
    }
}
