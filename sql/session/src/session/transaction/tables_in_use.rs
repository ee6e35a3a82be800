//! Refuses DDL on a table that the same transaction still uses in a cursor, a deferred check or a deferred trigger, or
//! that is a temporary relation of another session.

use analyzer::ddl::{AlterAction, ColumnAction, Constraint, Ddl, Deferral};
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlResult, sql_bail},
};
use ddl::PendingDdl;
use gateway::sequence::Sequences;
use table::{
    constraint::{exclusion::ExclusionSearch, unique::has_duplicate},
    write::Target,
};

use crate::session::{
    Session,
    host::evaluator::SessionEvaluator,
    state::{CursorHoldState, Portal, PortalState},
};

impl Session {
    /// Fails with 55006 if a statement drops, truncates, rewrites, alters or indexes a table that the transaction's own
    /// cursors or deferred checks still use.
    pub(crate) async fn check_tables_not_in_use(
        &mut self,
        statement: Option<&Ddl>,
        before: &CatalogSnapshot,
        after: &PendingDdl,
        tag: &str,
    ) -> SqlResult<()> {
        // A table is affected if the statement names it, or drops or rewrites it, which changes its storage id.
        let named_ids = statement.map_or_else(Vec::new, |statement| tables_that_must_be_unused(statement, before));
        let storage = |catalog: &CatalogSnapshot, id: u32| catalog.by_id(id).map(|table| table.storage_id);
        let is_changed = |id: u32| named_ids.contains(&id) || storage(before, id) != storage(&after.catalog, id);

        let (trigger_tables, mut check_tables, unique_values) = {
            let mut deferred = self.ensure_open_transaction()?.deferred.lock();
            (deferred.firing_tables(), deferred.foreign_key_tables(), deferred.unique_values(is_changed)?)
        };

        // Count a deferred uniqueness check as pending only if its value currently has a duplicate. PostgreSQL queues
        // such a check only in that case.
        for ((table, index), values) in unique_values {
            let Some(table) = before.by_id(table) else { continue };
            let Some(index) = table.indexes.iter().find(|descriptor| descriptor.id == index) else { continue };
            let reader = self.transaction().reader().await?.at_fresh_snapshot();
            if self.guard().run(has_duplicate(reader.txn(table.storage_id), table, index, values)).await? {
                check_tables.insert(table.id);
            }
        }

        // Likewise, a deferred exclusion check is pending only if two rows conflict now.
        let exclusion_tables = self.ensure_open_transaction()?.deferred.lock().exclusion_tables();
        for id in exclusion_tables {
            if let Some(table) = before.by_id(id).filter(|_| is_changed(id))
                && Box::pin(self.violates_deferrable_exclusion_constraint(table)).await?
            {
                check_tables.insert(id);
            }
        }

        let is_open = |name: &str, portal: &Portal| match portal.cursor {
            Some(_) => portal.hold != CursorHoldState::Held,
            // A protocol-level portal uses its tables only if it is named, running and read-only. PostgreSQL would by
            // now have closed the unnamed portal, and run a writing portal to completion.
            None => {
                !name.is_empty() && matches!(portal.progress, PortalState::Running(_)) && !portal.plan.changes_rows()
            }
        };
        let cursors = self.state.portals.iter().filter_map(|(name, portal)| is_open(name, portal).then_some(portal));
        let active = self.statement.active_queries.iter().flat_map(|query| query.tables()).copied();
        let query_tables = Vec::from_iter(
            cursors.flat_map(|cursor| cursor.plan.tables_with_descendants()).chain(active).map(|(id, _)| id),
        );

        for table in query_tables.iter().chain(&trigger_tables).chain(&check_tables).filter_map(|id| before.by_id(*id))
        {
            // Refuse the statement if it drops or rewrites the table. With deferred triggers pending, also refuse a
            // change of columns, because the queued rows have the old ones. REFRESH CONCURRENTLY keeps the storage,
            // but begins by turning the materialized view into a table.
            let is_replaced = after.catalog.by_id(table.id).is_none_or(|new_table| {
                new_table.storage_id != table.storage_id
                    || table.family.materialized.is_some() && new_table.family.materialized.is_none()
                    || trigger_tables.contains(&table.id) && new_table.columns != table.columns
            });
            if is_replaced || named_ids.contains(&table.id) {
                let reason = if query_tables.contains(&table.id) {
                    "is being used by active queries in this session"
                } else {
                    "has pending trigger events"
                };
                let command = match tag {
                    "TRUNCATE TABLE" => "TRUNCATE",
                    "MATERIALIZED VIEW" => "REFRESH MATERIALIZED VIEW",
                    _ => tag,
                };
                sql_bail!(OBJECT_IN_USE, "cannot {command} \"{}\" because it {reason}", table.name);
            }
        }
        Ok(())
    }

    /// Returns whether two rows of a table violate one of its deferrable exclusion constraints.
    async fn violates_deferrable_exclusion_constraint(&mut self, table: &Table) -> SqlResult<bool> {
        // The constraints' expressions may call users' functions, which run only on the session's dedicated thread.
        gateway::thread::enter().await?;
        let target = &Target::of(table);
        let reader = self.transaction().reader().await?.at_fresh_snapshot();
        let guard = self.guard();
        let evaluator = &SessionEvaluator::for_table_change(self);

        for index in &target.indexes {
            let search = ExclusionSearch { target, index, evaluator };
            if index.exclusion().is_some_and(|deferral| deferral != Deferral::Never)
                && guard.run(search.any_conflict(reader.txn(table.storage_id))).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Fails with 0A000 if this CREATE INDEX, ALTER TABLE or ALTER SEQUENCE reaches a temporary table or sequence of
/// another session. As in PostgreSQL, a rename may.
pub(crate) fn check_no_other_temporary_relations(
    statement: &Ddl,
    catalog: &CatalogSnapshot,
    sequences: &Sequences,
) -> SqlResult<()> {
    let altered = match statement {
        Ddl::AlterSequence(alter) => Some((&alter.name, "access")),
        Ddl::AlterTable(alter) if !is_rename(&alter.actions) => Some((&alter.name, "alter")),
        _ => None,
    };
    if let Some((name, action)) = altered
        && let Ok(sequence) = catalog.resolve_sequence(name.schema.as_deref(), &name.name)
    {
        sequences.check_not_other_temporary(sequence, action)?;
    }

    let action = if matches!(statement, Ddl::CreateIndex(_)) { "create indexes on" } else { "alter" };
    let mut tables = tables_that_must_be_unused(statement, catalog).into_iter().filter_map(|id| catalog.by_id(id));
    tables.try_for_each(|table| catalog.check_not_other_temporary(table, action))
}

/// Returns the ids of the tables that must not be in use (by a cursor or a deferred check) for this CREATE INDEX or
/// ALTER TABLE. The list is empty for a rename. Dropping a foreign key adds the referenced table.
fn tables_that_must_be_unused(statement: &Ddl, catalog: &CatalogSnapshot) -> Vec<u32> {
    use analyzer::ddl::AlterAction::DropConstraint;
    let tables = match statement {
        Ddl::CreateIndex(create) => catalog.relation(&create.table).map(|table| catalog.with_partitions(table.id)),
        Ddl::AlterTable(alter) if !is_rename(&alter.actions) => catalog.relation(&alter.name).map(|table| {
            let recurses = !alter.only && alter.actions.iter().any(|action| reaches_descendants(action, table));
            if recurses { catalog.descendants(table.id) } else { vec![table] }
        }),
        _ => return Vec::new(),
    };

    let tables = tables.unwrap_or_default();
    let actions = if let Ddl::AlterTable(alter) = statement { &alter.actions[..] } else { &[] };
    let is_dropped =
        |key: &str| actions.iter().any(|action| matches!(action, DropConstraint { name, .. } if name == key));
    let dropped = tables.iter().flat_map(|table| &table.foreign_keys).filter(|key| is_dropped(&key.name));
    tables.iter().map(|table| table.id).chain(dropped.map(|key| key.parent)).collect()
}

/// Returns whether these subcommands only change a name or the schema.
fn is_rename(actions: &[AlterAction]) -> bool {
    use analyzer::ddl::AlterAction::{Rename, RenameColumn, RenameConstraint, SetSchema};
    matches!(actions, [Rename(_) | RenameColumn { .. } | RenameConstraint { .. } | SetSchema(_)])
}

/// Returns whether this subcommand of ALTER TABLE, without ONLY, may change the descendants of `table`. Unlike
/// partitions, inheritance children share no keys, foreign keys, triggers or identity columns with their parent.
fn reaches_descendants(action: &AlterAction, table: &Table) -> bool {
    if table.family.partitioned_by.is_some() {
        return action.recurses();
    }

    let may_be_null = |name: &str| table.position(name).is_none_or(|at| table.columns[at].nullable);
    let check_named = |name: &str| table.checks.iter().find(|check| check.name == name && !check.no_inherit);
    let not_null_named = |name: &str| table.not_nulls().find(|not_null| not_null.name == name);
    match action {
        AlterAction::AddConstraint { constraint, .. } => match constraint {
            Constraint::Check(check) => !check.no_inherit,
            Constraint::NotNull(_, not_null) => !not_null.no_inherit,
            Constraint::ForeignKey(_) => false,
            // A primary key makes its columns NOT NULL, which the children inherit.
            Constraint::Key(key) if key.using_index.is_some() => key.primary,
            Constraint::Key(_) | Constraint::Exclusion(_) => {
                constraint.primary_key_columns().into_iter().any(may_be_null)
            }
        },
        AlterAction::DropConstraint { name, .. } => {
            check_named(name).is_some() || not_null_named(name).is_some_and(|not_null| !not_null.no_inherit)
        }
        AlterAction::ValidateConstraint(name) => {
            check_named(name).is_some_and(|check| check.not_valid)
                || not_null_named(name).is_some_and(|not_null| not_null.not_valid && !not_null.no_inherit)
        }
        AlterAction::AlterConstraint(name, _) => not_null_named(name).is_some(),
        AlterAction::AlterColumn(
            _,
            ColumnAction::AddIdentity(_) | ColumnAction::SetIdentity(_) | ColumnAction::DropIdentity { .. },
        )
        | AlterAction::SwitchTriggers(..) => false,
        _ => action.recurses(),
    }
}
