//! The referential actions CASCADE, SET NULL and SET DEFAULT, which delete or update the children of a removed key.
//!
//! If no trigger or function could observe the difference, the children of many keys are changed in one batch.
//! Otherwise one SQL statement runs for each key, as in PostgreSQL. Both ways find the children at a fresh snapshot, at
//! every isolation level, so neither can miss a child that another transaction has committed.

use std::{collections::BTreeMap, sync::Arc};

use analyzer::Coercion;
use bytes::Bytes;
use catalog::{
    ForeignKeyDescriptor, Table,
    access::Securable,
    error::{SqlError, SqlResult, sql_error},
    foreign_key::Action,
    name::quoted,
    types::{ColumnType, Datum, FormatSettings},
};
use kv::RowLockMode;
use pg::{Operation, catalog::Trigger};

use super::{
    children::{ChildScan, ROWS_AT_ONCE},
    comparison::{KeyComparison, Side, equality, no_operator_error},
    nondeterministic_collator, removed_keys,
};
use crate::{
    constraint::{ConstraintEnforcer, Event, EventKind, EventQueue, RowChange},
    counters::Counter,
    expression::Expression,
    write::{ConflictCheck, RowBatch, RunWriter, WriteOptions, target::Change},
};

/// The bytes of the decoded children that a large cascade deletes together.
const DELETE_BATCH_BYTES: usize = 8 << 20;

/// The SQL statement that applies a referential action to the children of one key. It bypasses privileges and row
/// security, and must run at a fresh snapshot.
#[derive(Clone, Debug)]
pub struct Statement {
    /// The SQL text of the referential action's statement.
    pub text: Arc<str>,
    /// The values and types of the statement's parameters.
    pub parameters: Vec<(Datum, ColumnType)>,
    /// The oid of the child table's owner. BEFORE triggers run as that role.
    pub owner: u32,
    /// The id of the child table.
    pub child: u32,
}

/// The ON DELETE or ON UPDATE action of one foreign key, with the referencing table that it changes.
#[derive(Clone, Copy)]
struct ReferentialAction<'a> {
    child: &'a Table,
    key: &'a ForeignKeyDescriptor,
    action: Action,
    /// True for ON DELETE, false for ON UPDATE.
    on_delete: bool,
}

impl ReferentialAction<'_> {
    fn deletes(self) -> bool {
        self.on_delete && self.action == Action::Cascade
    }

    fn lock_mode(self) -> RowLockMode {
        if self.deletes() { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite }
    }

    /// Returns whether a row may still reference the removed key after the action: its default may be that key, or the
    /// cast to its column's type may round the new key to the old one.
    fn may_keep_old_key(self, parent: &Table) -> bool {
        let is_cast = |(at, referenced): (&usize, &usize)| {
            let to = self.child.columns[*at].column_type;
            let from = parent.columns[*referenced].column_type;
            from != to && !(from.pg_type.is_integer() && to.pg_type.is_integer())
        };
        match self.action {
            Action::SetDefault => true,
            Action::Cascade => !self.on_delete && self.key.columns.iter().zip(&self.key.referenced).any(is_cast),
            _ => false,
        }
    }

    /// Returns the test that the key's column at `position` equals its parameter. Both are cast to the types that the
    /// foreign key's operator takes, so no operator of a user can be a better match.
    fn equality_test(self, catalog: &catalog::CatalogSnapshot, parent: &Table, position: usize) -> SqlResult<String> {
        let column = &self.child.columns[self.key.columns[position]];
        let parent_type = parent.columns[self.key.referenced[position]].column_type;
        let types = equality(catalog, column.column_type.pg_type, parent_type.pg_type)
            .ok_or_else(|| no_operator_error(column.column_type, parent_type))?;

        let left = cast_text(catalog, quoted(&column.name), column.column_type, types.referencing)?;
        let right = cast_text(catalog, format!("${}", position + 1), parent_type, types.referenced)?;

        let is_array = catalog.shared().type_of(types.common).is_some_and(|row| row.category == b'A');
        let definition = catalog.object_with(types.common);
        let extension_type = definition.filter(|definition| definition.extension.is_some() && !is_array);
        let schema = quoted(extension_type.map_or("pg_catalog", |definition| definition.schema.as_str()));
        Ok(format!("{left} OPERATOR({schema}.=) {right}"))
    }

    /// Returns the SQL statement that performs the referential action. Its parameters are the old parent key, followed
    /// by the new key for ON UPDATE CASCADE.
    fn to_sql(self, catalog: &catalog::CatalogSnapshot, parent: &Table) -> SqlResult<String> {
        let ReferentialAction { child, key, action, on_delete } = self;
        let name = |at: &usize| quoted(&child.columns[*at].name);

        let all =
            |value: &str| Vec::from_iter(key.set_by(on_delete).iter().map(|at| format!("{} = {value}", name(at))));
        let only = if child.family.partitioned_by.is_some() { "" } else { "ONLY " };
        let table = format!("{only}{}.{}", quoted(&child.schema), quoted(&child.name));

        let collated = |(test, at): (String, &usize)| {
            let parent = Some(parent).filter(|parent| nondeterministic_collator(parent, *at).is_some());
            let id = parent.and_then(|parent| parent.declared_collation(&parent.columns[*at]));
            match id.and_then(|id| catalog.object(id)) {
                Some(collation) => format!("{test} COLLATE {}.{}", quoted(&collation.schema), quoted(&collation.name)),
                None => test,
            }
        };
        let tests = (0..key.columns.len()).map(|position| self.equality_test(catalog, parent, position));
        let tests = tests.collect::<SqlResult<Vec<_>>>()?;
        let children = Vec::from_iter(tests.into_iter().zip(&key.referenced).map(collated)).join(" AND ");

        let assignments = match action {
            _ if self.deletes() => return Ok(format!("DELETE FROM {table} WHERE {children}")),
            Action::Cascade => Vec::from_iter(
                key.columns.iter().zip(1 + key.columns.len()..).map(|(at, number)| format!("{} = ${number}", name(at))),
            ),
            Action::SetDefault => all("DEFAULT"),
            _ => all("NULL"),
        };
        Ok(format!("UPDATE {table} SET {} WHERE {children}", assignments.join(", ")))
    }
}

/// Returns the SQL that casts `operand` of the type `from` to the type with the oid `to`.
fn cast_text(catalog: &catalog::CatalogSnapshot, operand: String, from: ColumnType, to: u32) -> SqlResult<String> {
    if from.pg_type.oid() == to {
        return Ok(operand);
    }

    let shared = catalog.shared();
    let row = shared.type_of(to).ok_or_else(|| SqlError::internal(format!("type {to} does not exist")))?;
    let schema = shared.schema(row.namespace).ok_or_else(|| SqlError::internal(format!("type {to} has no schema")))?;
    Ok(format!("{operand}::{}.{}", quoted(&schema.name), quoted(&row.name)))
}

/// The values that ON UPDATE CASCADE gives the children of updated keys.
struct NewKeys<'e> {
    comparison: KeyComparison,
    /// The new values of the referenced columns, by the lookup key of the old ones.
    by_old_key: BTreeMap<Bytes, &'e [Datum]>,
    /// For each column of the foreign key, the assignment cast from the referenced column if their types differ.
    casts: Vec<Option<Expression>>,
}

impl NewKeys<'_> {
    /// Sets the columns of `key` in a child's row to the new values of its parent.
    fn assign(&self, key: &ForeignKeyDescriptor, row: &mut [Datum], settings: &FormatSettings) -> SqlResult<()> {
        let old_key = self.comparison.row_lookup_key(row, &key.columns)?;
        let new = old_key.and_then(|old_key| self.by_old_key.get(&old_key));
        let new = new.ok_or_else(|| SqlError::internal("a child of no key was found"))?;

        for ((at, value), cast) in key.columns.iter().zip(*new).zip(&self.casts) {
            row[*at] = match cast {
                Some(cast) => cast.eval(std::slice::from_ref(value), settings)?,
                None => value.clone(),
            };
        }
        Ok(())
    }
}

impl ConstraintEnforcer<'_> {
    /// Runs a foreign key's action, such as CASCADE, for a group of deleted or updated parent keys
    /// ([`EventKind::Removal`]). Changes the referencing rows directly if possible. Otherwise, for example if triggers
    /// must fire, queues SQL statements that do it.
    pub(in crate::constraint) async fn run_action(
        &self,
        queue: &mut EventQueue,
        child: &Table,
        key: &ForeignKeyDescriptor,
        mut events: Vec<Event>,
        settings: &FormatSettings,
    ) -> SqlResult<()> {
        let Some(EventKind::Removal { action, new, .. }) = events.first().map(|event| &event.kind) else {
            return Ok(());
        };
        let key_action = ReferentialAction { child, key, action: *action, on_delete: new.is_empty() };
        let catalog = &self.state.catalog;
        let (root, declared) = catalog.declared_key(child, key);
        let operation = if key_action.deletes() { Operation::Delete } else { Operation::Update };
        catalog.check_replica_identity(child, operation)?;

        // If `child` is a partition, the action may have to run on its partitioned table instead. That is so for an
        // update, which may move rows between partitions, and if that table's rules or statement triggers must fire.
        let is_on_root =
            root.id != child.id && (!key_action.deletes() || catalog.has_rules(root.id) || self.fires_on_delete(root));
        if !is_on_root && !self.needs_statement(key_action)? {
            self.change_children(queue, key_action, &events, settings).await?;
        } else if !is_on_root {
            self.queue_statements(queue, key_action, &[(child, key)], &events).await?;
        } else {
            // Each partition has a copy of the foreign key, and each copy queues an event. The action covers the whole
            // table, so run it only for the oldest copy.
            let leaves = catalog.descendants(root.id).into_iter().filter(|table| table.family.partitioned_by.is_none());
            let mut copies =
                Vec::from_iter(leaves.flat_map(|table| table.foreign_keys.iter().map(move |key| (table, key))));
            copies.retain(|(table, key)| catalog.declared_key(table, key).1.id == declared.id);
            let age_order = |id: u32| pg::oids::drawn_after(declared.id, id);
            if copies.iter().all(|(_, copy)| age_order(copy.id) >= age_order(key.id)) {
                let root_action = ReferentialAction { child: root, key: declared, ..key_action };
                self.queue_statements(queue, root_action, &copies, &events).await?;
            }
        }

        if key_action.may_keep_old_key(self.parent(key)?) {
            // A row whose values stay gets no check of its own. This check is part of the action and is never deferred.
            for event in &mut events {
                if let EventKind::Removal { action, .. } = &mut event.kind {
                    *action = Action::NoAction;
                }
            }
            queue.groups.push_front(events);
        }
        Ok(())
    }

    fn fires_on_delete(&self, table: &Table) -> bool {
        let catalog = &self.state.catalog;
        let shared = catalog.shared();
        let partitioned = catalog.upwards(table.id).skip(1);
        let fires = |trigger: &Arc<Trigger>, state: u8| trigger.has(Trigger::DELETE) && state != b'D';
        let own_triggers = shared.triggers(table.id);
        let mut inherited = partitioned.flat_map(|above| shared.triggers(above.id));

        // A trigger that cannot be read makes the action's statement fail.
        let key = |table: &Table| pg::catalog::Key::Relation(pg::catalog::PG_TRIGGER, table.id);
        catalog.upwards(table.id).any(|holder| shared.check_definitions(key(holder)).is_err())
            || own_triggers.iter().any(|trigger| fires(trigger, trigger.enabled))
            || inherited.any(|trigger| trigger.has(Trigger::ROW) && fires(&trigger, trigger.enabled_in_partitions))
    }

    /// Whether the action must run as SQL, because triggers, rules, defaults, domains, generated columns or
    /// user-defined functions are involved.
    fn needs_statement(&self, action: ReferentialAction<'_>) -> SqlResult<bool> {
        let child = action.child;
        if self.state.catalog.has_rules(child.id) {
            return Ok(true);
        }

        if action.deletes() {
            let has_session_expression =
                !child.expression_indexes.is_empty() && child.family.callable.has_session_expression();
            return Ok(has_session_expression || self.fires_on_delete(child));
        }
        Ok(action.action == Action::SetDefault || self.state.catalog.computes_rows(child.id))
    }

    /// Queues the action's SQL statement for each removed key. `holders` are the tables that store its rows, each with
    /// its copy of the foreign key. Fails with 40001 for a child that is newer than the transaction's snapshot.
    async fn queue_statements(
        &self,
        queue: &mut EventQueue,
        action: ReferentialAction<'_>,
        holders: &[(&Table, &ForeignKeyDescriptor)],
        events: &[Event],
    ) -> SqlResult<()> {
        if self.state.locking.isolation.keeps_snapshot() {
            // The statements read the latest rows, but must not change one that the transaction's snapshot lacks. This
            // is PostgreSQL's crosscheck.
            for (table, key) in holders {
                let mut children = self.scan_children_of_removed(table, key, events)?;
                while children.next_locked(&self.state.locking, action.lock_mode()).await?.is_some() {}
            }
        }

        self.state.catalog.check_guarded_action(action.child)?;
        let parent = self.parent(action.key)?;
        let text = Arc::<str>::from(action.to_sql(&self.state.catalog, parent)?);
        let types = action.key.referenced.iter().map(|at| parent.columns[*at].column_type);
        let owner = self.state.catalog.protection(&Securable::table(action.child)).owner;
        for (old, new) in removed_keys(events) {
            let values = old.iter().chain(new.iter().filter(|_| action.action == Action::Cascade)).cloned();
            queue.actions.push_back(Statement {
                text: Arc::clone(&text),
                owner,
                child: action.child.id,
                parameters: values.zip(types.clone().cycle()).collect(),
            });
        }
        Ok(())
    }

    /// Deletes or updates the referencing rows in batches, and queues the checks and actions that this causes.
    async fn change_children(
        &self,
        queue: &mut EventQueue,
        action: ReferentialAction<'_>,
        events: &[Event],
        settings: &FormatSettings,
    ) -> SqlResult<()> {
        let ReferentialAction { child, key, .. } = action;
        let mut children = self.scan_children_of_removed(child, key, events)?;
        let target = Arc::clone(&children.target);
        let txn = children.view.reading_newest();

        let conflict_check = if self.reader.is_unpublished(child.storage_id) {
            ConflictCheck::Read
        } else {
            ConflictCheck::Locked(&self.state.locking)
        };

        if !child.family.referrers.is_empty() {
            txn.guard_spills();
        }
        let options = WriteOptions { conflict_check, settings, plant: self.state.plant };

        let cascades_update = action.action == Action::Cascade && !action.on_delete;
        let new_keys = if cascades_update { Some(self.new_keys(action, events)?) } else { None };
        let mut row_count = if txn.has_spilled() { events.len() } else { 0 };
        loop {
            let is_large = txn.has_spilled() && row_count >= txn.client().min_run_keys();
            if is_large
                && action.deletes()
                && std::ptr::eq(self.reader.main(), self.reader.txn(child.storage_id))
                && let Some(writer) = RunWriter::new(&txn, Arc::clone(&target), &self.state.locking, &self.state.spill)
            {
                return Box::pin(self.delete_with_runs(queue, children, writer, options)).await;
            }

            let Some(mut changes) = children.next_locked(&self.state.locking, action.lock_mode()).await? else {
                return Ok(());
            };
            row_count += changes.len();

            if action.deletes() {
                target.delete(&txn, &changes, options).await?;
                self.queue_deletes(queue, child, &changes)?;
                continue;
            }

            for change in &mut changes {
                change.old.clone_from(&change.row);
                match &new_keys {
                    Some(new_keys) => new_keys.assign(key, &mut change.row, settings)?,
                    None => key.set_by(action.on_delete).into_iter().for_each(|at| change.row[at] = Datum::Null),
                }
            }
            for at in target.update(&txn, &changes, options).await? {
                self.queue_row(queue, child, RowChange::Update(&changes[at].old, &changes[at].row))?;
            }
            self.reader.wrote(Counter::Updated, child, changes.len());
        }
    }

    fn queue_deletes(&self, queue: &mut EventQueue, child: &Table, changes: &[Change]) -> SqlResult<()> {
        self.reader.wrote(Counter::Deleted, child, changes.len());
        changes.iter().try_for_each(|change| self.queue_row(queue, child, RowChange::Delete(&change.row)))
    }

    /// Deletes the remaining `children` in large batches, whose run locks serve as their row locks.
    async fn delete_with_runs(
        &self,
        queue: &mut EventQueue,
        mut children: ChildScan<'_>,
        mut writer: RunWriter,
        options: WriteOptions<'_>,
    ) -> SqlResult<()> {
        let target = Arc::clone(&children.target);
        let txn = children.view.reading_newest();
        let locking = &self.state.locking;
        loop {
            let mut changes = Vec::new();
            let mut bytes = 0;
            while bytes < DELETE_BATCH_BYTES
                && let Some(more) = children.next().await?
            {
                bytes += more
                    .iter()
                    .flat_map(|change| &change.row)
                    .map(|datum| size_of::<Datum>() + datum.heap_bytes())
                    .sum::<usize>();
                changes.extend(more);
            }
            if changes.is_empty() {
                return writer.finish().await;
            }

            let mut batch = RowBatch::default();
            for (at, change) in changes.iter().enumerate() {
                batch.push(at, &change.old_key, None);
            }

            let seen_ts = if locking.isolation.keeps_snapshot() { txn.first_snapshot() } else { txn.read_ts().await? };
            let skipped_positions = batch.send(&txn, seen_ts).await?.skipped_positions(&txn).await?;
            let skipped_keys =
                Vec::from_iter(skipped_positions.into_iter().map(|at| std::mem::take(&mut changes[at].old_key)));
            changes.retain(|change| !change.old_key.is_empty());

            for change in &changes {
                writer.delete_entries(&change.old_key, &change.row, options.settings)?;
                writer.delete_long_values(&change.old_pointers);
                if writer.is_full() {
                    writer.make_room().await?;
                }
            }
            self.queue_deletes(queue, &target.table, &changes)?;

            for keys in skipped_keys.chunks(ROWS_AT_ONCE) {
                let changes = children.lock(keys.to_vec(), locking, RowLockMode::KeyWrite).await?;
                target.delete(&txn, &changes, options).await?;
                self.queue_deletes(queue, &target.table, &changes)?;
            }
        }
    }

    /// Prepares ON UPDATE CASCADE. Fails with 42804 if a referenced column cannot be assigned to its referencing one.
    fn new_keys<'e>(&self, action: ReferentialAction<'_>, events: &'e [Event]) -> SqlResult<NewKeys<'e>> {
        let ReferentialAction { child, key, .. } = action;
        let comparison = self.comparison(child, key)?;
        let mut by_old_key = BTreeMap::new();
        for (old, new) in removed_keys(events) {
            if let Some(old_key) = comparison.lookup_key(Side::Parent, old)? {
                by_old_key.entry(old_key).or_insert(new);
            }
        }

        let parent = self.parent(key)?;
        let columns = key.columns.iter().zip(&key.referenced);
        let casts = columns.map(|(at, referenced)| {
            assignment_cast(&self.state.catalog, parent.columns[*referenced].column_type, &child.columns[*at])
        });
        Ok(NewKeys { comparison, by_old_key, casts: casts.collect::<SqlResult<_>>()? })
    }
}

/// Compiles the assignment of a value of the type `from` to `column`. Returns `None` if that is the column's type.
fn assignment_cast(
    catalog: &catalog::CatalogSnapshot,
    from: ColumnType,
    column: &catalog::ColumnDescriptor,
) -> SqlResult<Option<Expression>> {
    if from == column.column_type {
        return Ok(None);
    }
    if let Some(cast) = Expression::cast(catalog, from, column.column_type, Coercion::Assignment)? {
        return Ok(Some(cast));
    }

    let to = column.column_type.pg_type.sql_name();
    let from = from.pg_type.sql_name();
    Err(sql_error!(DATATYPE_MISMATCH, "column \"{}\" is of type {to} but expression is of type {from}", column.name)
        .with_hint("You will need to rewrite or cast the expression."))
}
