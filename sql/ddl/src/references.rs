//! Records what a statement's definitions name, and which objects it changes under their dependents. The session locks
//! the relations among the former, and the commit compares all ([`catalog::dependency::references`]). Pure logic,
//! without I/O.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, ObjectDescriptor, Table, TableDescriptor, dependency::references::Signature, error::SqlResult,
    snapshot::schemas::INITIAL_SCHEMA_ID,
};
use pg::ObjectKind;

use crate::PendingDdl;

impl PendingDdl {
    /// Records that a new definition names the tables, sequences or objects with these ids. Those that the transaction
    /// has created or changed are left out, because the commit compares their versions anyway.
    pub(crate) fn require(&mut self, ids: impl IntoIterator<Item = u32>) {
        // A value or a constant of a type also has the fields and labels of the types that it is built from.
        let mut required_ids = BTreeSet::new();
        for id in ids {
            required_ids.insert(id);
            if self.catalog.object(id).is_some_and(|object| object.kind == ObjectKind::Type) {
                required_ids.extend(self.catalog.parts_of_type(id));
            }
        }

        for id in required_ids {
            let holder = self.catalog.table_with(id).map_or(id, |table| table.id);
            let is_own = self.changes.base.expected.contains_key(&holder)
                || self.has_created(holder)
                || self.has_created(id)
                || self.changes.put_sequences.iter().any(|sequence| sequence.id == id);
            if !is_own {
                self.changes.base.references.require(&self.catalog, id);
            }
        }
    }

    /// Records that something is created in, or moved to, the schema with this name.
    pub(crate) fn require_schema(&mut self, name: &str) {
        if self.catalog.initial_schema() == Some(name) {
            self.require([INITIAL_SCHEMA_ID]);
        }
        let schema = self.catalog.schema(name).map(|schema| schema.id);
        self.require(schema);
    }

    /// Records what an object names and its version in the catalog does not. Call it before the object is stored.
    pub(crate) fn require_new_references(&mut self, object: &ObjectDescriptor) {
        let old = self.catalog.object(object.id).cloned();
        if old.as_ref().is_none_or(|old| old.schema != object.schema) {
            self.require_schema(&object.schema);
        }

        let is_new = |id: &u32| old.as_ref().is_none_or(|old| old.referenced_ids().all(|old_id| old_id != *id));
        self.require(object.referenced_ids().filter(is_new));
    }

    /// Records that the schema with this name is renamed or dropped. Call it before that.
    pub(crate) fn vacate_schema(&mut self, name: &str) {
        self.require_schema(name);
        self.changes.base.references.vacate_schema(name);
    }
}

/// Ends a statement that began with the catalog `before`: stores what its tables name, and records which committed
/// objects it has changed. `committed` is the catalog on which the transaction's changes lie. `is_locked` tells whether
/// the transaction has held an ACCESS EXCLUSIVE lock on a relation throughout the statement.
pub fn record(
    committed: &CatalogSnapshot,
    before: &CatalogSnapshot,
    pending: &mut PendingDdl,
    is_locked: impl Fn(u32) -> bool,
) -> SqlResult<()> {
    for table in Vec::from_iter(pending.tables_since(before).cloned()) {
        record_table(pending, before.by_id(table.id), &table)?;
    }

    if before.initial_schema() != pending.catalog.initial_schema() {
        pending.changes.base.references.record_change(committed, INITIAL_SCHEMA_ID, false);
    }
    for id in changed_ids(before, pending) {
        let Some(old) = Signature::of(before, id) else { continue };
        if !old.holds_in(&pending.catalog, id) {
            let is_locked_extension = is_locked(id) && old.is_extended_in(&pending.catalog, id);
            pending.changes.base.references.record_change(committed, id, is_locked_extension);
        }
    }
    Ok(())
}

/// Stores and requires what a new or changed table names. `old` is its descriptor before the statement.
fn record_table(pending: &mut PendingDdl, old: Option<&Table>, table: &Table) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let old_ids = BTreeSet::from_iter(old.into_iter().flat_map(|old| old.referenced_ids(&catalog)));
    let has_same_texts = old.is_some_and(|old| {
        old.expressions().eq(table.expressions())
            && old.expression_indexes == table.expression_indexes
            && old.named_ids().eq(table.named_ids())
    });
    if has_same_texts {
        pending.require(table.referenced_ids(&catalog).filter(|id| !old_ids.contains(id)));
        return Ok(());
    }

    let named_ids = match old {
        Some(old) => pending.catalog.ids_named_since(old, table)?,
        None => pending.catalog.ids_named_by(table)?,
    };
    let mut recorded = TableDescriptor::clone(table);
    recorded.set_named_ids(&named_ids);
    pending.require(recorded.referenced_ids(&catalog).filter(|id| named_ids.contains(id) || !old_ids.contains(id)));

    if !table.named_ids().eq(named_ids) {
        pending.put(Arc::new(recorded));
    }
    Ok(())
}

/// Returns the id and the name of each index of a table, apart from that of its primary key.
fn secondary_indexes(table: &TableDescriptor) -> impl Iterator<Item = (u32, &String)> {
    let on_columns = table.indexes.iter().map(|index| (index.id, &index.name));
    on_columns.chain(table.expression_indexes.iter().map(|index| (index.id, &index.name)))
}

/// Returns the ids of the tables, their indexes, the sequences and the objects that have changed or gone since
/// `before`.
fn changed_ids(before: &CatalogSnapshot, pending: &PendingDdl) -> Vec<u32> {
    let changes = &pending.changes;
    let tables = pending.tables_since(before).chain(&changes.dropped);
    let mut ids = Vec::new();
    for old in tables.filter_map(|table| before.by_id(table.id)) {
        ids.push(old.id);

        // The signature of an index is its schema and its name.
        let new = pending.catalog.by_id(old.id).filter(|new| new.schema == old.schema);
        let kept_indexes = BTreeSet::from_iter(new.into_iter().flat_map(|new| secondary_indexes(new)));
        ids.extend(secondary_indexes(old).filter(|index| !kept_indexes.contains(index)).map(|(id, _)| id));
    }

    let sequences = changes.put_sequences.iter().filter(|new| before.sequence(new.id).is_some_and(|old| old != *new));
    ids.extend(sequences.map(|sequence| sequence.id));
    let objects = changes.put_objects.iter().filter(|new| before.object(new.id).is_some_and(|old| old != *new));
    ids.extend(objects.map(|object| object.id));
    ids.extend(changes.dropped_sequences.iter().chain(&changes.dropped_objects));
    ids
}
