//! Commits the changes of a session's temporary objects ([`catalog::temporary`]), and cleans them up: for ON COMMIT and
//! DISCARD TEMP, when their session ends, and when its node has died.

use std::sync::Arc;

use analyzer::ddl::{Ddl, TableTarget, Truncate};
use catalog::{
    Address, Table,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState},
    name::RelationName,
    relationships::OnCommit,
    role::POSTGRES_OID,
    store,
    temporary::layer::LayerChanges,
    user_types,
};
use ddl::{PendingDdl, drop::Request};

use super::command::SchemaStatement;
use crate::session::{Session, node::SqlNode};

impl Session {
    /// Fails with a fatal 54000 if another object has got the oid of one that only this session knows.
    #[inline]
    pub(crate) fn check_temporary_oids(&self) -> SqlResult<()> {
        self.state.name_resolution.temporary_layer.check_oids(|| self.catalog.of(self.backend.database.id))
    }

    /// Takes out of a committing transaction's schema changes those that only this session needs to know.
    pub(crate) fn take_temporary_changes(&self, txn: &kv::Txn, pending: &mut PendingDdl) -> Option<Box<LayerChanges>> {
        if !self.state.name_resolution.has_temporary {
            return None;
        }

        // A partitioned table's row count is stored by its oid, so it does not go with its storage. If `txn` refuses
        // the write, its commit fails too.
        let layer = &self.state.name_resolution.temporary_layer;
        for table in pending.changes.dropped.iter().filter(|table| table.family.partitioned_by.is_some()) {
            if layer.has(table.id) {
                let relation = pending.catalog.relation_id(table.id);
                _ = txn.delete(store::statistics_key(store::PARTITIONED_ROWS, relation.into()));
            }
        }

        let schema = self.view().temporary_schema();
        Some(Box::new(layer.split(&mut pending.changes, &pending.catalog, &schema, self.backend.role)))
    }

    /// Applies the result of [`Self::take_temporary_changes`] after the commit.
    pub(crate) fn commit_temporary_changes(&mut self, changes: LayerChanges) {
        let is_used = |id: u64| changes.used_storage_ids.contains(&id);
        self.gateway.settle_temporary_storage(self.backend.pid, is_used, &changes.dropped_storage_ids);
        self.state.name_resolution.temporary_layer.commit(changes);

        let catalog = self.state.name_resolution.committed_catalog(self.catalog.of(self.backend.database.id));
        self.state.transaction.cumulative.counters.keep_temporary_objects(&catalog);
        if !catalog.is_layered() {
            user_types::learn_temporary(None);
        }
    }

    /// Empties and drops tables as their ON COMMIT says, in the transaction that is about to commit. No trigger fires.
    pub(crate) async fn run_on_commit_actions(&mut self) -> SqlResult<()> {
        // A commit must not take the changes of a new permanent object for those of a local one.
        self.check_temporary_oids()?;

        let catalog = self.snapshot();
        let schema = self.view().temporary_schema();
        let tables = |action| {
            Vec::from_iter(catalog.tables_with_on_commit(&schema).filter(|table| table.family.on_commit == action))
        };
        let mut emptied = tables(OnCommit::DeleteRows);
        let dropped = tables(OnCommit::Drop);
        emptied.retain(|table| table.family.partitioned_by.is_none());

        let open = self.ensure_open_transaction()?;
        // ON COMMIT actions must also run in a read-only transaction, which may write temporary tables. Clearing
        // `read_only` is safe, because no more statements follow.
        open.read_only = false;
        let is_written = |table: &&Table| {
            open.txn.as_ref().is_some_and(|txn| txn.may_have_written(&table.rows()))
                || open.pending.as_ref().is_some_and(|pending| pending.unpublished.contains(&table.storage_id))
        };
        // If the transaction has written none of these tables, there is nothing to delete.
        if !emptied.iter().any(is_written) {
            emptied.clear();
        }

        if !dropped.is_empty() {
            let request = drop_cascade_request(dropped.iter().map(|table| table.address()));
            let notice_count = self.outbox.notices.len();
            self.run_ddl_uncommitted(SchemaStatement::Drop(&request), false).await?;
            self.outbox.notices.truncate(notice_count);
        }

        let after_drop = self.snapshot();
        let remaining = Vec::from_iter(emptied.iter().filter_map(|table| after_drop.by_id(table.id)));
        // Emptying a table would break the foreign keys of any table that references it and keeps its rows.
        for table in &remaining {
            let mut children = table.family.referrers.iter().filter_map(|id| after_drop.by_id(*id));
            if let Some(child) = children.find(|child| child.family.on_commit != OnCommit::DeleteRows) {
                let child = &child.name;
                let parent = &table.name;
                let message = "unsupported ON COMMIT and foreign key combination";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(format!(
                    "Table \"{child}\" references \"{parent}\", but they do not have the same ON COMMIT setting."
                )));
            }
        }

        if self.discard_buffered_rows(&remaining)? {
            return Ok(());
        }

        let target = |table: &&Table| TableTarget { name: RelationName::qualified(&schema, &table.name), only: true };
        let tables = Vec::from_iter(remaining.iter().map(target));
        let statement = Ddl::Truncate(Truncate { tables, restart_identity: false, cascade: false });
        // Truncate as the superuser, because the tables may belong to different roles that the session has acted as.
        let depth = self.settings_editor().enter_function_frame(&[], Some(POSTGRES_OID))?;
        let changed = self.run_ddl_uncommitted(SchemaStatement::Ddl(&statement, "ON COMMIT DELETE ROWS"), false).await;
        self.state.settings.leave_function_frames(depth);
        changed.map(drop)
    }

    /// Empties tables that were empty when the transaction began, by leaving their rows out of its commit. Returns
    /// `false` if rows or index entries have reached the stores, so that the tables need new storage.
    fn discard_buffered_rows(&mut self, tables: &[&Table]) -> SqlResult<bool> {
        let open = self.ensure_open_transaction()?;
        let may_be_loaded = |table: &&Table| {
            open.pending.as_ref().is_some_and(|pending| {
                pending.unpublished.contains(&table.storage_id)
                    || pending.unpublished_indexes.iter().any(|(storage_id, _)| *storage_id == table.storage_id)
            })
        };
        if tables.iter().any(may_be_loaded) {
            return Ok(false);
        }

        let Some(txn) = open.txn.clone() else { return Ok(true) };
        for table in tables {
            let keys = store::rows_of(table.storage_id);
            txn.discard_private_writes(&keys);
            if txn.may_have_written(&keys) {
                return Ok(false);
            }
            self.state.transaction.cumulative.counters.discarded_rows(table);
        }
        Ok(true)
    }

    /// Drops all objects in the session's temporary schema. `single` means that this is its own transaction.
    pub(crate) async fn drop_temp_objects(&mut self, single: bool) -> SqlResult<()> {
        if !self.state.name_resolution.has_temporary {
            return Ok(());
        }

        let schema = self.view().temporary_schema();
        self.drop_temporary_schema(&schema, single).await?;
        // In a longer transaction `has_temporary` stays set, because a rollback would bring the objects back.
        self.state.name_resolution.has_temporary = !single;
        Ok(())
    }

    /// Drops a temporary schema and its objects, with what depends on them.
    async fn drop_temporary_schema(&mut self, schema: &str, single: bool) -> SqlResult<()> {
        let catalog = self.snapshot();
        if catalog.temporary_schema_records(schema).next().is_none() {
            return Ok(());
        }

        let members = catalog.members_of(schema).into_iter();
        let mut request = drop_cascade_request(members.flat_map(|id| catalog.addresses(id).unwrap_or_default()));
        request.temporary_schema = Some(schema.to_owned());

        // The cleanup also runs in a read-only transaction, and the client gets none of its notices.
        let notice_count = self.outbox.notices.len();
        let was_read_only = std::mem::take(&mut self.ensure_open_transaction()?.read_only);
        let outcome = Box::pin(self.run_schema_change(SchemaStatement::Drop(&request), single)).await;
        if let Some(open) = self.state.transaction.as_open_mut() {
            open.read_only = was_read_only;
        }
        self.outbox.notices.truncate(notice_count);
        outcome.map(drop)
    }
}

impl SqlNode {
    /// Drops the published temporary objects left by sessions whose node has stopped or restarted. Does nothing
    /// unless all nodes answer, because the sessions of an unreachable node may still be running.
    pub(crate) async fn drop_orphaned_temp_objects(self: &Arc<Self>) -> SqlResult<()> {
        let mut schemas = Vec::new();
        // Leftovers in a database that nobody uses are in nobody's way, and their rows go with their blocks.
        for catalog in self.gateway.leased_catalog()?.loaded_databases() {
            let Some(database) = catalog.database_by_id(catalog.database_id()) else { continue };
            let others =
                catalog.temporary_schemas().filter(|schema| temp_schema_gateway_id(schema) != Some(self.gateway.id()));
            schemas.extend(others.map(|schema| (database.name.clone(), schema.to_owned())));
        }
        if schemas.is_empty() {
            return Ok(());
        }

        let Some(running) = self.gateway.running_gateways().await? else { return Ok(()) };
        schemas.retain(|(_, schema)| temp_schema_gateway_id(schema).is_some_and(|id| !running.contains(&id)));

        for (database, schema) in schemas {
            self.open_database(&database).await?;
            let mut session = self.superuser_session(&database)?;
            let types = user_types::TypeScope::new(session.backend().database.id);
            let cleanup = async move {
                let single = true;
                if let Err(error) = session.drop_temporary_schema(&schema, single).await {
                    tracing::warn!(schema, %error, "temporary objects could not be dropped");
                }
            };
            gateway::thread::drive(types.run(cleanup)).await;
        }
        Ok(())
    }
}

/// Returns the id of the gateway whose session owns a temporary schema.
fn temp_schema_gateway_id(schema: &str) -> Option<u64> {
    schema.strip_prefix(TEMPORARY)?.split('_').next()?.parse().ok()
}

fn drop_cascade_request(named: impl Iterator<Item = Address>) -> Request {
    Request { named: named.collect(), cascade: true, ..Request::default() }
}
