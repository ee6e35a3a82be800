//! Foreign key checks: a written child has a parent, and a removed key has no children.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    ForeignKeyDescriptor, Table, TableDescriptor,
    error::{Redaction, SqlError, SqlResult, SqlState},
    foreign_key::{Action, names},
    types::Datum,
};

use super::{
    comparison::{KeyComparison, Side},
    encode_lookup_key, encodings_of, needs_parent,
    parents::ParentKeys,
    project_columns, removed_keys,
};
use crate::{
    codec::TableCodec,
    constraint::{ConstraintEnforcer, Event, EventKind},
    read::long_values::decode_fetching,
    write::target::format_value,
};

impl ConstraintEnforcer<'_> {
    /// Checks that each written row in these [`EventKind::Reference`] events has a parent row, and locks the parent
    /// rows.
    pub(in crate::constraint) async fn check_references(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        events: &[Event],
    ) -> SqlResult<()> {
        let Some(parent) = self.state.catalog.by_id(key.parent) else { return Ok(()) };
        parent.check_collator_versions()?;

        let mut rows = Vec::with_capacity(events.len());
        for event in events {
            if let EventKind::Reference { row_key, values } = &event.kind
                && needs_parent(key, values)
            {
                rows.push((row_key, values));
            }
        }

        let children = rows.iter().map(|(_, values)| values.as_slice());
        let parent_keys = ParentKeys::new(&self.comparison(child, key)?, parent, key, children)?;
        let missing = self.find_missing_parents(key, &parent_keys.keys).await?;
        let failed = parent_keys.orphans(rows, &missing);
        if failed.is_empty() {
            return Ok(());
        }
        match Box::pin(self.find_remaining_violation(child, key, &failed)).await? {
            Some(values) => Err(orphan(child, parent, key, &values)),
            None => Ok(()),
        }
    }

    /// Given child rows whose parent is missing, returns the foreign key values of one that still violates the
    /// constraint. Rows that were deleted or given other values in the meantime are skipped; an update queues its own
    /// check.
    async fn find_remaining_violation(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        rows: &[(&Bytes, &Vec<Datum>)],
    ) -> SqlResult<Option<Vec<Datum>>> {
        let txn = self.reader.txn(child.storage_id);
        let codec = TableCodec::new(child);
        let encodings = encodings_of(child, &key.columns);

        let mut vanished = Vec::new();
        for &(row_key, values) in rows {
            let stored = if child.rows().contains(row_key) { txn.get(row_key).await? } else { None };
            let row = match &stored {
                Some(value) => Some(decode_fetching(txn, child, &codec, (&row_key[..], value), &key.columns).await?),
                None => None,
            };
            match row {
                Some(row)
                    if encode_lookup_key(&project_columns(&row, &key.columns), &encodings)
                        == encode_lookup_key(values, &encodings) =>
                {
                    return Ok(Some(values.clone()));
                }
                // The row under this key has other foreign key values now. The original row may have moved to another
                // key, so it is normally searched for below. It cannot have moved if the table has no primary key. With
                // a NOT VALID constraint, the search could find an older orphaned row instead.
                Some(_) if !key.validated || child.primary_key.is_none() => {}
                _ => vanished.push(values.as_slice()),
            }
        }

        // These rows are no longer under their old keys. An update may have changed their primary keys, so search for
        // them by their foreign key values.
        let mut children = self.scan_children(child, key, KeyComparison::within(child, &key.columns), &vanished)?;
        while let Some(batch) = children.next().await? {
            if let Some(first) = batch.first() {
                return Ok(Some(project_columns(&first.row, &key.columns)));
            }
        }
        Ok(None)
    }

    /// Checks that no child row references these deleted or updated keys of `parent` ([`EventKind::Removal`]). NO
    /// ACTION accepts a key that exists in the parent again; RESTRICT does not, and fails with 23001.
    pub(in crate::constraint) async fn check_removals(
        &self,
        parent: &Table,
        child: &Table,
        key: &ForeignKeyDescriptor,
        events: &[Event],
    ) -> SqlResult<()> {
        let catalog = &self.state.catalog;
        let old = Vec::from_iter(removed_keys(events).map(|(old, _)| old.to_vec()));
        if key.period {
            return Box::pin(self.check_gaps(parent, child, key, &old)).await;
        }

        let mut is_back = vec![false; old.len()];
        let restricts = matches!(
            events.first().map(|event| &event.kind),
            Some(EventKind::Removal { action: Action::Restrict, .. })
        );
        if !restricts {
            for holder in catalog.referenced_partitions(parent.id) {
                if holder.family.partitioned_by.is_none() {
                    let present = self.find_present_parents(holder, &catalog.key_within(key, holder)?, &old).await?;
                    for (is_back, is_present) in is_back.iter_mut().zip(present) {
                        *is_back |= is_present;
                    }
                }
            }
        }

        let removed =
            Vec::from_iter(old.iter().zip(is_back).filter(|(_, is_back)| !is_back).map(|(old, _)| old.as_slice()));
        let children = self.scan_children(child, key, self.comparison(child, key)?, &removed)?;
        let Some(row) = children.any(&self.state.locking).await? else { return Ok(()) };

        let values = referenced_key(&self.comparison(child, key)?, &row, key, &removed)?;
        let (child, key) = catalog.declared_key(child, key);
        let error = if restricts { restricted } else { referenced };
        Err(error(child, parent, &catalog.constraint_within(key, parent)?, values))
    }
}

/// Returns the first of the `parent_keys` that a child's row references.
fn referenced_key<'k>(
    comparison: &KeyComparison,
    row: &[Datum],
    key: &ForeignKeyDescriptor,
    parent_keys: &[&'k [Datum]],
) -> SqlResult<&'k [Datum]> {
    let lookup_key = comparison.row_lookup_key(row, &key.columns)?;
    for values in parent_keys {
        if comparison.lookup_key(Side::Parent, *values)? == lookup_key {
            return Ok(*values);
        }
    }
    Err(SqlError::internal("a child of no key was found"))
}

fn violation(sqlstate: SqlState, message: String, child: &TableDescriptor, key: &ForeignKeyDescriptor) -> SqlError {
    SqlError::new(sqlstate, message).with_table(&child.schema, &child.name).with_constraint(&key.name)
}

/// Adds the DETAIL "`shown_key` `problem`" to `error`. The key's values come from the table with the id `source`.
fn with_key_detail(error: SqlError, source: u32, shown_key: &str, problem: &str) -> SqlError {
    let redaction = Redaction::for_table(source).with_redacted_detail(format!("Key {problem}"));
    error.with_row_detail(format!("{shown_key} {problem}"), redaction)
}

fn format_key(table: &TableDescriptor, columns: &[usize], values: &[Datum]) -> String {
    let values: Vec<String> = columns.iter().zip(values).map(|(at, v)| format_value(v, &table.columns[*at])).collect();
    format!("Key ({})=({})", names(table, columns), values.join(", "))
}

/// Returns the foreign key violation (23503) for a row whose referenced row does not exist.
pub fn orphan(
    child: &Arc<TableDescriptor>,
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    values: &[Datum],
) -> SqlError {
    let message =
        format!("insert or update on table \"{}\" violates foreign key constraint \"{}\"", child.name, key.name);
    let error = violation(SqlState::FOREIGN_KEY_VIOLATION, message, child, key);
    if values.iter().any(Datum::is_null) {
        return error.with_detail("MATCH FULL does not allow mixing of null and nonnull key values.");
    }

    let problem = format!("is not present in table \"{}\".", parent.name);
    with_key_detail(error, child.id, &format_key(child, &key.columns, values), &problem)
}

/// Returns error 23001 for a removed key that a foreign key with RESTRICT references.
fn restricted(
    child: &TableDescriptor,
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    values: &[Datum],
) -> SqlError {
    let message = format!(
        "update or delete on table \"{}\" violates RESTRICT setting of foreign key constraint \"{}\" on table \"{}\"",
        parent.name, key.name, child.name
    );
    let error = violation(SqlState::RESTRICT_VIOLATION, message, child, key);

    let problem = format!("is referenced from table \"{}\".", child.name);
    with_key_detail(error, key.parent, &format_key(parent, &key.referenced, values), &problem)
}

/// Returns error 23503 for a removed key that is still referenced.
pub fn referenced(
    child: &TableDescriptor,
    parent: &TableDescriptor,
    key: &ForeignKeyDescriptor,
    values: &[Datum],
) -> SqlError {
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
        parent.name, key.name, child.name
    );
    let error = violation(SqlState::FOREIGN_KEY_VIOLATION, message, child, key);

    let problem = format!("is still referenced from table \"{}\".", child.name);
    with_key_detail(error, key.parent, &format_key(parent, &key.referenced, values), &problem)
}
