//! REINDEX (PostgreSQL manual, REINDEX): selects the indexes, and handles locks and transactions.
//! [`ddl::index::reindex`] rebuilds them.
//!
//! A primary key has nothing to rebuild, because the rows are stored under it. The exception is a table whose keys were
//! computed by another version of the collator: it is rewritten as a whole.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::{Class, Securable},
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    table_locks::Mode,
};
use ddl::{
    PendingDdl,
    constraint::foreign_key,
    final_commit::FinalCommit,
    index::{abandon_build, not_created, reindex::Rebuild, set_state},
};
use pg::maintenance::{Reindex, ReindexScope};
use table::{codec::IndexCodec, constraint::unique::all_distinct, write::Target};

use crate::session::{Session, TransactionAccess, host::evaluator::SessionEvaluator, state::RunningStatement};

const COMMAND_TAG: &str = "REINDEX";

/// A table's id, and the ids of the indexes to rebuild. `None` means all indexes.
type ReindexTarget = (u32, Option<Vec<u32>>);

/// Runs REINDEX.
pub(super) async fn run(session: &mut Session, reindex: &Reindex, single: bool) -> SqlResult<RunningStatement> {
    check_not_in_block(single || !reindex.concurrently, "CONCURRENTLY")?;
    session.transaction().check_not_past_or_standby(COMMAND_TAG)?;
    // Wait for a valid catalog lease, without which this node's catalog may be stale.
    session.catalog.held().await?;

    for (table, indexes) in indexes_to_rebuild(&mut session.transaction(), reindex, single)? {
        session.reindex_table(table, indexes.as_deref(), reindex.concurrently).await?;
        if single {
            session.commit().await?;
        }
        if reindex.concurrently {
            session.wait_for_index_users(table).await?;
        }
    }

    session.complete_command(COMMAND_TAG, single).await
}

/// Fails with 25001 if a form of REINDEX that commits internally is used inside a transaction block.
fn check_not_in_block(single: bool, form: &str) -> SqlResult<()> {
    if single {
        return Ok(());
    }
    Err(sql_error!(ACTIVE_SQL_TRANSACTION, "REINDEX {form} cannot run inside a transaction block"))
}

/// Returns the table that REINDEX names, or the table of the named index; `None` for a system table. Fails with 42P01
/// for an unknown name, 42809 for another kind of relation, 42501 without MAINTAIN, and 0A000 for a temporary table of
/// another session.
fn resolve_reindex_table<'a>(
    catalog: &'a CatalogSnapshot,
    name: &pg::TableName,
    is_index: bool,
) -> SqlResult<Option<&'a Table>> {
    let relation = catalog.securable_relation(name)?;
    let schema = name.0.as_deref();
    let table = match (relation.class, is_index) {
        (Class::Index, true) => catalog.table_of_index(schema, &name.1),
        (Class::Table | Class::MaterializedView, false) => catalog.resolve(schema, &name.1).ok(),
        _ => {
            let expected = if is_index { "an index" } else { "a table or materialized view" };
            sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not {expected}", name.1);
        }
    };
    catalog.check_maintain(&relation)?;
    if let Some(table) = table {
        catalog.check_not_other_temporary(table, "reindex")?;
    }
    Ok(table)
}

/// Returns the error of REINDEX CONCURRENTLY for a system table.
fn system_reindex_error() -> SqlError {
    sql_error!(FEATURE_NOT_SUPPORTED, "cannot reindex system catalogs concurrently")
}

/// Checks REINDEX CONCURRENTLY of an index, which the statement names itself if `is_named`. Returns the warning with
/// which the index is skipped, or fails with 0A000 for a named index of an exclusion constraint.
fn concurrent_reindex_skip_warning(
    table: &TableDescriptor,
    codec: &IndexCodec,
    is_named: bool,
) -> SqlResult<Option<SqlError>> {
    let index = &codec.descriptor;
    let is_exclusion = table.exclusions().any(|(excluding, _)| excluding.id == index.id);
    if is_exclusion && is_named {
        sql_bail!(FEATURE_NOT_SUPPORTED, "concurrent index creation for exclusion constraints is not supported");
    }

    let kind = if is_exclusion {
        "exclusion constraint"
    } else if !is_named && !index.public {
        "invalid"
    } else {
        return Ok(None);
    };
    let message = format!("cannot reindex {kind} index \"{}.{}\" concurrently, skipping", table.schema, index.name);
    Ok(Some(SqlError::notice(Severity::Warning, SqlState::FEATURE_NOT_SUPPORTED, message)))
}

impl Session {
    /// Rebuilds these indexes of the table `id`, or all for `None`. A table that was dropped meanwhile is skipped.
    async fn reindex_table(&mut self, id: u32, indexes: Option<&[u32]>, concurrently: bool) -> SqlResult<()> {
        self.ensure_open_transaction()?;
        // If another version of the collator computed the table's keys, the whole table is rewritten.
        if let Some(table) = self.snapshot().by_id(id).filter(|table| table.check_collator_versions().is_err()).cloned()
        {
            let rebuild =
                analyzer::ddl::Ddl::RebuildKeys(analyzer::ddl::RelationName::qualified(&table.schema, &table.name));
            return self
                .run_schema_change(super::command::SchemaStatement::Ddl(&rebuild, COMMAND_TAG), false)
                .await
                .map(drop);
        }

        // No other session writes to a temporary table.
        let concurrently = concurrently && self.snapshot().by_id(id).is_none_or(|table| !table.is_temporary());
        let mode = if concurrently { Mode::ShareUpdateExclusive } else { Mode::Share };
        self.transaction().lock_tables_until_stable(COMMAND_TAG, |_| vec![(id, mode)]).await?;
        let Some(table) = self.snapshot().by_id(id).cloned() else { return Ok(()) };

        let gateway = Arc::clone(&self.gateway);
        let target = &Target::new(table);
        for index in &target.indexes {
            match indexes {
                Some(ids) if !ids.contains(&index.descriptor.id) => {}
                _ if !concurrently => self.rebuild_in_transaction(target, index).await?,
                _ if let Some(warning) = concurrent_reindex_skip_warning(&target.table, index, indexes.is_some())? => {
                    self.outbox.notices.push(warning)
                }
                _ => {
                    self.backend.begins_progress("REINDEX CONCURRENTLY", id, index.descriptor.id);
                    let holder = self.transaction().kv_txn_for_locks().await?;
                    let lock_request = self.state.settings.table_lock_request(COMMAND_TAG);
                    let database = self.backend.database.id;
                    let guard = self.guard();
                    let evaluator = &SessionEvaluator::for_maintenance(self, &target.table);
                    let final_commit = FinalCommit::default();
                    let rebuild = Rebuild { target, index, evaluator };
                    let built = guard
                        .run(rebuild.concurrently(&gateway, database, &holder, &lock_request, &final_commit))
                        .await
                        .map_err(|cause| final_commit.error_for(&gateway, cause));
                    // After a failure, an invalid index returns to the state in which it constrains no write.
                    if built.is_err() && !index.descriptor.public {
                        abandon_build(&gateway, catalog::RelationId { database, oid: id }, index.descriptor.id).await;
                    }
                    built?;
                }
            }
        }
        Ok(())
    }

    /// Ends REINDEX CONCURRENTLY of the table `id`: waits for the transactions that use the table, because their
    /// snapshots may show its indexes before the repair. The session must hold no lock on it.
    async fn wait_for_index_users(&mut self, id: u32) -> SqlResult<()> {
        // A table whose only relation name is its own has no indexes.
        if self.snapshot().by_id(id).is_none_or(|table| table.relation_names().count() == 1) {
            return Ok(());
        }

        let waiter = self.transaction().kv_txn_for_locks().await?;
        let gateway = Arc::clone(&self.gateway);
        let lock_request = self.state.settings.table_lock_request(COMMAND_TAG);
        self.guard().run(gateway.users_ended(self.snapshot().relation_id(id), &waiter, &lock_request)).await?;
        // That transaction served only to wait.
        self.rollback();
        Ok(())
    }

    /// Rebuilds those valid indexes of a locked table that call a user's function. No other index can have changed.
    pub(super) async fn rebuild_user_function_indexes(&mut self, id: u32) -> SqlResult<()> {
        let has_expressions = |table: &Table| {
            !table.expression_indexes.is_empty()
                && table.family.partitioned_by.is_none()
                && table.check_collator_versions().is_ok()
        };
        let Some(table) = self.snapshot().by_id(id).cloned().filter(has_expressions) else { return Ok(()) };

        self.ensure_open_transaction()?;
        let target = &Target::new(table);
        for index in &target.indexes {
            if index.descriptor.public && index.calls_users() {
                self.rebuild_in_transaction(target, index).await?;
            }
        }
        Ok(())
    }

    /// Rebuilds one index in the open transaction, from the newest rows of its table, which the caller has locked.
    async fn rebuild_in_transaction(&mut self, target: &Target, codec: &IndexCodec) -> SqlResult<()> {
        let table = &target.table;
        let index = &codec.descriptor;
        self.backend.begins_progress(COMMAND_TAG, table.id, index.id);

        // A table that this transaction has created is "unpublished": no one else sees it, so its rows need no locks.
        let reader = self.transaction().reader_at_new_snapshot(&[table.id]).await?;
        let locking =
            (!reader.is_unpublished(table.storage_id)).then_some(self.transaction().row_lock_options(COMMAND_TAG)?);
        let txn = reader.txn(table.storage_id);
        let guard = self.guard();
        let evaluator = &SessionEvaluator::for_maintenance(self, &target.table);
        guard.run(Rebuild { target, index: codec, evaluator }.within(txn, locking.as_ref())).await?;
        // A deferrable unique index can store duplicates, so uniqueness needs a check of its own.
        if index.is_deferrable() {
            self.guard().run(all_distinct(txn, table, index)).await.map_err(not_created)?;
        }

        // An invalid index is complete now, so it becomes valid when the transaction commits.
        if !index.public {
            let base = self.state.name_resolution.committed_catalog(self.catalog.of(self.backend.database.id));
            let complete_at = reader.main().read_ts().await?;
            let pending =
                self.ensure_open_transaction()?.pending.get_or_insert_with(|| Arc::new(PendingDdl::new(&base)));
            // Store a new version of the descriptor. Only snapshots from `complete_at` on may use the index.
            let mut valid = foreign_key::next(pending.catalog.by_id(table.id).unwrap_or(table));
            let is_public = true;
            let is_delete_only = false;
            set_state(&mut valid, index.id, is_public, is_delete_only);
            Arc::make_mut(pending).put_indexed(Arc::new(valid), index.id, complete_at);
            self.state.name_resolution.schema_changes += 1;
        }
        Ok(())
    }
}

/// Returns the indexes that a statement rebuilds, by table.
fn indexes_to_rebuild(
    access: &mut TransactionAccess<'_>,
    statement: &Reindex,
    single: bool,
) -> SqlResult<Vec<ReindexTarget>> {
    let catalog = access.snapshot();
    let is_visible = |table: &&Table| !catalog.is_other_temporary(table);
    let tables = catalog.tables().filter(is_visible);
    let with_all_indexes = |table: &Table| (table.id, None);
    let maintains_all = catalog.acts_as(catalog.user(), catalog::role::MAINTAIN_ALL);
    let check_container = |container: &Securable| if maintains_all { Ok(()) } else { catalog.check_owner(container) };

    match &statement.scope {
        scope @ (ReindexScope::Index(name) | ReindexScope::Table(name)) => {
            let is_index = matches!(scope, ReindexScope::Index(_));
            let Some(table) = resolve_reindex_table(&catalog, name, is_index)? else {
                if statement.concurrently {
                    return Err(system_reindex_error());
                }
                return Ok(Vec::new());
            };
            if table.family.partitioned_by.is_some() {
                check_not_in_block(single, if is_index { "INDEX" } else { "TABLE" })?;
            } else if table.relation_names().count() == 1 {
                let what = if statement.concurrently { "that can be reindexed concurrently" } else { "to reindex" };
                access.outbox.inform(format!("table \"{}\" has no indexes {what}", table.name));
            }

            // A partitioned index or table stands for those of all its partitions.
            Ok(match table.index_id(&name.1).filter(|_| is_index) {
                Some(index) => {
                    let tree = catalog::dependency::index_tree(&catalog, table, index);
                    tree.into_iter().map(|(member, member_index)| (member, Some(vec![member_index]))).collect()
                }
                None => catalog.with_partitions(table.id).into_iter().map(with_all_indexes).collect(),
            })
        }
        ReindexScope::Schema(name) => {
            check_not_in_block(single, "SCHEMA")?;
            check_container(&catalog.securable_schema(name)?)?;
            if statement.concurrently && name == "pg_catalog" {
                let message = "cannot reindex system catalogs concurrently, skipping all";
                access.outbox.warn(SqlState::FEATURE_NOT_SUPPORTED, message);
            }
            Ok(catalog.tables_in_schema(name).into_iter().filter(is_visible).map(with_all_indexes).collect())
        }
        scope @ (ReindexScope::Database(name) | ReindexScope::System(name)) => {
            let is_system = matches!(scope, ReindexScope::System(_));
            check_not_in_block(single, if is_system { "SYSTEM" } else { "DATABASE" })?;
            if is_system && statement.concurrently {
                return Err(system_reindex_error());
            }
            if name.as_ref().is_some_and(|name| *name != access.backend.database.name) {
                sql_bail!(FEATURE_NOT_SUPPORTED, "can only reindex the currently open database");
            }

            check_container(&Securable::database(&access.backend.database))?;
            Ok(tables.filter(|_| !is_system).map(with_all_indexes).collect())
        }
    }
}
