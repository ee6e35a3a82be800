//! Cleans up temporary tables: for ON COMMIT and DISCARD TEMP, when their session ends, and when its node has died.

use std::sync::Arc;

use analyzer::ddl::{Ddl, TableTarget, Truncate};
use catalog::{
    Address, Table,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState},
    name::RelationName,
    oids,
    relationships::OnCommit,
    role::POSTGRES_OID,
};
use ddl::drop::Request;
use proto::wire::StoreState;

use super::command::SchemaStatement;
use crate::session::{Session, node::SqlNode};

impl Session {
    /// Empties and drops tables as their ON COMMIT says, in the transaction that is about to commit. No trigger fires.
    pub(crate) async fn run_on_commit_actions(&mut self) -> SqlResult<()> {
        let catalog = self.snapshot();
        let schema = self.view().temporary_schema();
        let tables = |action| {
            Vec::from_iter(catalog.tables().filter(|table| table.family.on_commit == action && table.schema == schema))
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
            let notice_count = self.outbox.notice_count();
            self.run_ddl_uncommitted(SchemaStatement::Drop(&request), false).await?;
            self.outbox.truncate_notices(notice_count);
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

        let tables = Vec::from_iter(
            remaining
                .iter()
                .map(|table| TableTarget { name: RelationName::qualified(&schema, &table.name), only: true }),
        );
        if tables.is_empty() {
            return Ok(());
        }

        let statement = Ddl::Truncate(Truncate { tables, restart_identity: false, cascade: false });
        // Truncate as the superuser, because the tables may belong to different roles that the session has acted as.
        let depth = self.settings_editor().enter_function_frame(&[], Some(POSTGRES_OID))?;
        let changed = self.run_ddl_uncommitted(SchemaStatement::Ddl(&statement, "ON COMMIT DELETE ROWS"), false).await;
        self.settings.leave_function_frames(depth);
        changed.map(drop)
    }

    /// Drops all objects in the session's temporary schema.
    pub(crate) async fn drop_temp_objects(&mut self) {
        if self.name_resolution.has_temporary {
            // In a transaction block `has_temporary` stays set, because a ROLLBACK would bring the tables back.
            self.name_resolution.has_temporary = self.transaction.in_block();
            self.drop_schema_contents(&self.view().temporary_schema()).await;
        }
    }

    /// Drops all objects in a temporary schema, with what depends on them. A failure is only logged.
    async fn drop_schema_contents(&mut self, schema: &str) {
        let catalog = self.snapshot();
        let single = !self.transaction.in_block();
        let members = catalog.members_of(schema).into_iter();
        let request = drop_cascade_request(members.flat_map(|id| catalog.addresses(id).unwrap_or_default()));
        if request.named.is_empty() {
            return;
        }

        // The cleanup also runs in a read-only transaction, and the client gets none of its notices.
        let notice_count = self.outbox.notice_count();
        let was_read_only = self.ensure_open_transaction().is_ok_and(|open| std::mem::take(&mut open.read_only));
        if let Err(error) = Box::pin(self.run_schema_change(SchemaStatement::Drop(&request), single)).await {
            tracing::warn!(schema, %error, "temporary objects could not be dropped");
        }
        if let Some(open) = self.transaction.as_open_mut() {
            open.read_only = was_read_only;
        }
        self.outbox.truncate_notices(notice_count);
    }
}

impl SqlNode {
    /// Drops the temporary objects left by sessions whose node has stopped or restarted. Does nothing unless all nodes
    /// answer, because the sessions of an unreachable node may still be running.
    pub(crate) async fn drop_orphaned_temp_objects(self: &Arc<Self>) -> SqlResult<()> {
        let all = self.gateway.known_catalog();
        let mut schemas = Vec::new();
        for database in all.databases() {
            let catalog = self.gateway.known_database(database.id);
            let others = oids::temporary_schemas(&catalog)
                .into_iter()
                .filter(|schema| temp_schema_gateway_id(schema) != Some(self.gateway.id()));
            schemas.extend(others.map(|schema| (database.name.clone(), schema.to_owned())));
        }
        if schemas.is_empty() {
            return Ok(());
        }

        // A schema's name has the id of its gateway (SQL node). It is orphaned if all nodes answer, and none has that
        // id.
        let stores = self.gateway.config().pd.stores().await?.into_iter().filter_map(|status| status.store);
        let answers = self.gateway.client().gateways().await?;
        let mut members = stores.filter(|store| store.state() != StoreState::Removed);
        if !members.all(|store| answers.iter().any(|(id, answer)| id.0 == store.id && answer.gateway_id != 0)) {
            return Ok(());
        }

        for (database, schema) in schemas {
            if temp_schema_gateway_id(&schema)
                .is_some_and(|id| answers.iter().all(|(_, answer)| answer.gateway_id != id))
            {
                let mut session = self.superuser_session(&database)?;
                gateway::thread::drive(async move { session.drop_schema_contents(&schema).await }).await;
            }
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
