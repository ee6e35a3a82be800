//! The end of temporary tables: ON COMMIT, DISCARD TEMP, the end of the session.

use catalog::{
    Address, Table,
    error::{SqlError, SqlResult},
    family::OnCommit,
    name::quoted,
    role::POSTGRES_OID,
};

use super::{Session, command::SchemaStatement};
use crate::{
    ddl::drop::Request,
    statement::{Command, parse_one},
};

impl Session {
    /// Empties and drops tables as their ON COMMIT says, in the transaction that is about to commit. No trigger fires.
    pub(super) async fn run_commit_actions(&mut self) -> SqlResult<()> {
        let (catalog, schema) = (self.snapshot(), self.temporary_schema());
        let tables = |action| {
            Vec::from_iter(catalog.tables().filter(|table| table.family.on_commit == action && table.schema == schema))
        };
        let (mut emptied, dropped) = (tables(OnCommit::DeleteRows), tables(OnCommit::Drop));
        emptied.retain(|table| table.family.partitioned_by.is_none());
        let open = self.open(false)?;
        let is_written = |table: &&Table| {
            open.txn.as_ref().is_some_and(|txn| txn.may_have_written(&table.rows()))
                || open.pending.as_ref().is_some_and(|pending| pending.unpublished.contains(&table.storage_id))
        };
        if !emptied.iter().any(is_written) {
            emptied.clear();
        }
        if !dropped.is_empty() {
            let (request, notices) = (cascading(dropped.iter().map(|table| table.address())), self.notices.len());
            self.change_schema(SchemaStatement::Drop(&request), false).await?;
            self.notices.truncate(notices);
        }
        let left = emptied.iter().filter(|table| self.snapshot().by_id(table.id).is_some());
        let names = Vec::from_iter(left.map(|table| format!("ONLY {}.{}", quoted(&schema), quoted(&table.name))));
        if names.is_empty() {
            return Ok(());
        }
        let Command::Sql(statement) = parse_one(&format!("TRUNCATE {}", names.join(", ")))? else {
            return Err(SqlError::internal("ON COMMIT was written out as another statement"));
        };
        // The tables may belong to any role that the session has acted as.
        let depth = self.enter_frame(&[], Some(POSTGRES_OID))?;
        let changed = self.change_schema(SchemaStatement::Sql(&statement), false).await;
        self.leave_frames(depth);
        changed.map(drop)
    }

    /// Drops all that is in the session's temporary schema.
    pub(super) async fn drop_temporary(&mut self) {
        if !std::mem::take(&mut self.has_temporary) {
            return;
        }
        let (schema, catalog) = (self.temporary_schema(), self.catalog.of(self.backend.database.id));
        let members = catalog.members_of(&schema).into_iter();
        let (request, notices) =
            (cascading(members.flat_map(|id| catalog.addresses(id).unwrap_or_default())), self.notices.len());
        if !request.named.is_empty()
            && let Err(error) = Box::pin(self.schema_change(SchemaStatement::Drop(&request), true)).await
        {
            tracing::warn!(schema, %error, "temporary objects could not be dropped");
        }
        self.notices.truncate(notices);
    }
}

fn cascading(named: impl Iterator<Item = Address>) -> Request {
    Request { named: named.collect(), cascade: true, ..Request::default() }
}
