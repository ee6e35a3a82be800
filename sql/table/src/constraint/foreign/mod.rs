//! FOREIGN KEY constraints. A new child (referencing) row needs a parent (referenced) row. Removing a referenced key
//! either fails, or updates or deletes its children.
//!
//! A transaction that removes a key locks the parent row FOR UPDATE. One that adds a child locks the same row FOR KEY
//! SHARE. Both hold the lock until commit, so one of them waits and then sees the other's write. Children are searched
//! at a snapshot taken under the lock, and parents are read at their latest version. An uncommitted parent counts as
//! absent and is not waited for.
//!
//! A row lock can be lost when the region's Raft leader changes, and a child could then be added unnoticed. So the
//! removal of a referenced key fails if its lock was lost.
//!
//! A partitioned parent is searched in all its partitions concurrently, and the row is locked where it is found.
//!
//! Children are found through an index or primary key that starts with the constraint's columns. Without one, the whole
//! table is read, as in PostgreSQL. The two sides may differ in their types, which only `comparison` deals with.

mod actions;
mod anti_join;
mod checks;
mod children;
mod comparison;
mod join;
mod order;
mod parents;
mod period;
mod prefetch;

pub use actions::Statement;
pub use anti_join::AntiJoin;
use bytes::{Bytes, BytesMut};
use catalog::{
    ForeignKeyDescriptor, Table,
    error::{SqlError, SqlResult},
    foreign_key::{Action, Deferral},
    types::Datum,
};
pub use checks::{orphan, referenced};
pub use comparison::are_comparable;
pub(super) use join::ParentJoin;
pub use parents::{ParentLookup, orphans};
pub use prefetch::prefetch_children;

use self::comparison::KeyComparison;
use super::{ConstraintEnforcer, Event, EventKind, RowChange};
use crate::codec::{index::is_identical, key};

impl ConstraintEnforcer<'_> {
    /// Looks up a table and one of its foreign keys by their ids. Returns `None` if either was dropped, or the
    /// foreign key is no longer enforced.
    pub(super) fn foreign_key(&self, child: u32, key: u32) -> Option<(&Table, &ForeignKeyDescriptor)> {
        let child = self.state.catalog.by_id(child)?;
        Some((child, child.foreign_keys.iter().find(|foreign_key| foreign_key.id == key && foreign_key.enforced)?))
    }

    fn parent(&self, key: &ForeignKeyDescriptor) -> SqlResult<&Table> {
        self.state.catalog.by_id(key.parent).ok_or_else(|| SqlError::internal("a foreign key without a parent"))
    }

    fn comparison(&self, child: &Table, key: &ForeignKeyDescriptor) -> SqlResult<KeyComparison> {
        KeyComparison::new(&self.state.catalog, child, key, &self.state.time_zone)
    }
}

/// Returns true if a written row needs a check of this foreign key. With a deferrable foreign key, every inserted row
/// gets a check, even if its key is NULL. The pending check is what blocks DDL on the table.
pub(super) fn needs_check(key: &ForeignKeyDescriptor, old: Option<&[Datum]>, new: &[Datum]) -> bool {
    match old {
        _ if !key.enforced => false,
        None if key.is_deferrable() => true,
        Some(old) if key.columns.iter().all(|at| old[*at] == new[*at]) => false,
        _ => needs_parent(key, key.columns.iter().map(|at| &new[*at])),
    }
}

/// Returns true if a row with these foreign key values must have a parent row. Normally a NULL in any column exempts
/// the row. Under MATCH FULL, all columns must be NULL for that.
fn needs_parent<'a>(key: &ForeignKeyDescriptor, values: impl IntoIterator<Item = &'a Datum>) -> bool {
    let nulls = values.into_iter().filter(|value| value.is_null()).count();
    nulls == 0 || (key.match_full && nulls < key.columns.len())
}

/// Returns a row's values in the foreign key's columns, or `None` if the row needs no parent.
pub fn child_values(key: &ForeignKeyDescriptor, row: &[Datum]) -> Option<Vec<Datum>> {
    Some(project_columns(row, &key.columns)).filter(|values| needs_parent(key, values))
}

/// If `change` deletes or updates a key of `table` that the foreign key `key` references, returns the event that checks
/// or changes the referencing rows in the table `child`.
pub(super) fn removal_event(
    table: &Table,
    child: u32,
    key: &ForeignKeyDescriptor,
    change: RowChange<'_>,
) -> Option<Event> {
    let (old, new) = match change {
        RowChange::Insert(_) => return None,
        RowChange::Delete(old) => (old, None),
        // If the foreign key references only this partition, a row that moves out of it counts as deleted.
        RowChange::Move(old, ..) if key.parent == table.id => (old, None),
        RowChange::Update(old, new) | RowChange::Move(old, new, _) => (old, Some(new)),
    };

    // For a foreign key to a partitioned table, a move between its partitions is an update of the statement's target.
    let table = match change {
        RowChange::Move(.., target) if new.is_some() => target,
        _ => table.id,
    };

    // A value that is equal but not identical counts as changed, such as citext in another letter case.
    let is_kept = new.is_some_and(|new| key.referenced.iter().all(|at| is_identical(&old[*at], &new[*at])));
    if is_kept || key.referenced.iter().any(|at| old[*at].is_null()) {
        return None;
    }

    let action = if new.is_some() { key.on_update } else { key.on_delete };
    let deferral = if action == Action::NoAction { key.deferral } else { Deferral::Never };
    let old = project_columns(old, &key.referenced);
    let new = new.map(|new| project_columns(new, &key.referenced)).unwrap_or_default();
    Some(Event { table, constraint: key.id, deferral, kind: EventKind::Removal { child, action, old, new } })
}

/// Returns the old and the new values of each deleted or updated parent key ([`EventKind::Removal`]) in `events`.
fn removed_keys(events: &[Event]) -> impl Iterator<Item = (&[Datum], &[Datum])> {
    events.iter().filter_map(|event| match &event.kind {
        EventKind::Removal { old, new, .. } => Some((&old[..], &new[..])),
        _ => None,
    })
}

pub(super) fn project_columns(row: &[Datum], positions: &[usize]) -> Vec<Datum> {
    positions.iter().map(|at| row[*at].clone()).collect()
}

/// Returns the encodings that [`encode_lookup_key`] uses for the columns at `positions`.
fn encodings_of(table: &Table, positions: &[usize]) -> Vec<key::KeyColumn> {
    let encoding = |at: &usize| {
        let key_type = table.columns[*at].column_type.pg_type;
        key::KeyColumn {
            nullable: true,
            collator: nondeterministic_collator(table, *at),
            ..key::KeyColumn::primary(key_type)
        }
    };
    positions.iter().map(encoding).collect()
}

/// Returns the collator of the column at position `at` if it is nondeterministic.
fn nondeterministic_collator(table: &Table, at: usize) -> Option<pg::collation::Collator> {
    table.columns[at].collator.filter(|collator| !collator.is_deterministic())
}

/// Encodes values of the columns of one table as a lookup key: equal values get equal bytes.
fn encode_lookup_key(values: &[Datum], encodings: &[key::KeyColumn]) -> Bytes {
    let mut name = BytesMut::new();
    for (value, encoding) in values.iter().zip(encodings) {
        key::encode(value, *encoding, &mut name);
    }
    name.freeze()
}
