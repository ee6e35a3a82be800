//! FOREIGN KEY constraints in descriptors. Pure logic, without I/O.
//!
//! ```text
//!   child (table with the constraint)        parent (table it references)
//!     foreign_keys: [ … ] ───── parent id ─►   referrers: [ child id, … ]
//! ```
//!
//! Adding or dropping a constraint changes both descriptors, so that statements on either table are replanned.

pub use analyzer::ddl::{Deferral, ReferentialAction as Action};
use prost::Message;

use crate::{
    descriptor::TableDescriptor,
    error::{SqlResult, sql_error},
    name::quoted,
};

/// A FOREIGN KEY constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKeyDescriptor {
    /// The constraint's oid in `pg_constraint`.
    pub id: u32,
    /// The constraint's name.
    pub name: String,
    /// The positions of the referencing columns in the table that has the constraint.
    pub columns: Vec<usize>,
    /// The id of the referenced table, which may be the constraint's own table.
    pub parent: u32,
    /// The positions of the referenced columns in the parent, in the order of `columns`.
    pub referenced: Vec<usize>,
    /// The id of the parent's unique index on the referenced columns; may be [`crate::descriptor::PRIMARY_INDEX`].
    pub index: u32,
    /// MATCH FULL: either all columns are NULL or none is.
    pub match_full: bool,
    /// The ON UPDATE action.
    pub on_update: Action,
    /// The ON DELETE action.
    pub on_delete: Action,
    /// The column list of ON DELETE SET NULL or SET DEFAULT, as indexes into `columns`. Empty means all columns.
    pub set_on_delete: Vec<usize>,
    /// Whether the constraint is deferrable and initially deferred.
    pub deferral: Deferral,
    /// The rows that existed when the constraint was added have been checked too (false for NOT VALID).
    pub validated: bool,
    /// False for NOT ENFORCED: no write is checked or causes an action. The constraint is then not `validated`.
    pub enforced: bool,
    /// PERIOD: the last column is a range that the matching parent rows must cover together. `index` is then that of a
    /// key WITHOUT OVERLAPS.
    pub period: bool,
}

impl ForeignKeyDescriptor {
    /// Returns the positions of the columns that a SET NULL or SET DEFAULT action assigns. `deleted` is true for ON
    /// DELETE, and false for ON UPDATE.
    pub fn set_by(&self, deleted: bool) -> Vec<usize> {
        if deleted && !self.set_on_delete.is_empty() {
            self.set_on_delete.iter().filter_map(|place| self.columns.get(*place)).copied().collect()
        } else {
            self.columns.clone()
        }
    }

    /// Returns true if SET CONSTRAINTS can defer the constraint.
    pub fn is_deferrable(&self) -> bool {
        self.deferral != Deferral::Never
    }

    /// Returns true if this constraint on the table `table` is equivalent to `other` on the table `others`.
    pub fn is_like(&self, table: &TableDescriptor, others: &TableDescriptor, other: &Self) -> bool {
        let rules = |key: &Self| {
            (
                key.parent,
                key.referenced.clone(),
                key.match_full,
                key.on_update,
                key.on_delete,
                key.set_on_delete.clone(),
                key.deferral,
                key.enforced,
                key.period,
            )
        };
        rules(self) == rules(other) && names(table, &self.columns) == names(others, &other.columns)
    }

    /// Returns the text of `pg_get_constraintdef`. With `qualified`, the parent's name includes its schema.
    pub fn definition(&self, child: &TableDescriptor, parent: &TableDescriptor, qualified: bool) -> String {
        let schema = if qualified { format!("{}.", quoted(&parent.schema)) } else { String::new() };
        let list = |table: &TableDescriptor, columns: &[usize]| match columns.split_last().filter(|_| self.period) {
            Some((last, others)) => format!("{}, PERIOD {}", names(table, others), names(table, &[*last])),
            None => names(table, columns),
        };
        let mut text = format!(
            "FOREIGN KEY ({}) REFERENCES {schema}{}({})",
            list(child, &self.columns),
            quoted(&parent.name),
            list(parent, &self.referenced)
        );

        if self.match_full {
            text.push_str(" MATCH FULL");
        }
        for (event, action) in [("UPDATE", self.on_update), ("DELETE", self.on_delete)] {
            if action != Action::NoAction {
                text.push_str(&format!(" ON {event} {}", action.words()));
            }
        }
        if !self.set_on_delete.is_empty() {
            text.push_str(&format!(" ({})", names(child, &self.set_by(true))));
        }
        text.push_str(self.deferral.words());
        text + validity_words(self.enforced, self.validated)
    }
}

/// Returns the end of a constraint's definition: NOT ENFORCED or NOT VALID with a leading space, or nothing.
pub fn validity_words(enforced: bool, validated: bool) -> &'static str {
    match (enforced, validated) {
        (false, _) => " NOT ENFORCED",
        (true, false) => " NOT VALID",
        (true, true) => "",
    }
}

/// Returns the names of the columns at these positions, quoted where necessary and separated by commas.
pub fn names(table: &TableDescriptor, columns: &[usize]) -> String {
    columns.iter().map(|at| quoted(&table.columns[*at].name)).collect::<Vec<_>>().join(", ")
}

/// The stored form of a [`ForeignKeyDescriptor`], embedded in its table's record.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ForeignKeyRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(uint32, tag = "4")]
    parent: u32,
    #[prost(uint32, repeated, tag = "5")]
    referenced: Vec<u32>,
    #[prost(uint32, tag = "6")]
    index: u32,
    #[prost(bool, tag = "7")]
    match_full: bool,
    #[prost(uint32, tag = "8")]
    on_update: u32,
    #[prost(uint32, tag = "9")]
    on_delete: u32,
    #[prost(uint32, tag = "10")]
    deferral: u32,
    #[prost(bool, tag = "11")]
    validated: bool,
    #[prost(uint32, repeated, tag = "12")]
    set_on_delete: Vec<u32>,
    #[prost(bool, tag = "13")]
    not_enforced: bool,
    #[prost(bool, tag = "14")]
    period: bool,
}

impl From<&ForeignKeyDescriptor> for ForeignKeyRecord {
    fn from(key: &ForeignKeyDescriptor) -> Self {
        let numbers = |positions: &[usize]| positions.iter().map(|at| *at as u32).collect();
        ForeignKeyRecord {
            id: key.id,
            name: key.name.clone(),
            columns: numbers(&key.columns),
            parent: key.parent,
            referenced: numbers(&key.referenced),
            index: key.index,
            match_full: key.match_full,
            on_update: key.on_update as u32,
            on_delete: key.on_delete as u32,
            deferral: key.deferral.number(),
            validated: key.validated,
            not_enforced: !key.enforced,
            period: key.period,
            set_on_delete: numbers(&key.set_on_delete),
        }
    }
}

impl ForeignKeyRecord {
    /// Decodes the record for a table with `columns` columns. Fails with XX001 if the record is corrupt.
    pub(crate) fn into_descriptor(self, columns: usize) -> SqlResult<ForeignKeyDescriptor> {
        let corrupt = || sql_error!(DATA_CORRUPTED, "a foreign key's descriptor does not decode");
        let unknown = self.columns.iter().any(|at| *at as usize >= columns);
        if self.columns.is_empty() || self.columns.len() != self.referenced.len() || unknown {
            return Err(corrupt());
        }

        let action = |number: u32| Action::ALL.get(number as usize).copied().ok_or_else(corrupt);
        Ok(ForeignKeyDescriptor {
            id: self.id,
            name: self.name,
            columns: self.columns.into_iter().map(|at| at as usize).collect(),
            parent: self.parent,
            referenced: self.referenced.into_iter().map(|at| at as usize).collect(),
            index: self.index,
            match_full: self.match_full,
            on_update: action(self.on_update)?,
            on_delete: action(self.on_delete)?,
            deferral: Deferral::numbered(self.deferral).ok_or_else(corrupt)?,
            validated: self.validated,
            enforced: !self.not_enforced,
            period: self.period,
            set_on_delete: self.set_on_delete.into_iter().map(|place| place as usize).collect(),
        })
    }
}
