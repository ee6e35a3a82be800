//! The end of temporary tables: ON COMMIT, DISCARD TEMP, the end of the session.

use catalog::{
    Table,
    error::{Severity, SqlError, SqlResult},
    family::OnCommit,
    name::quoted,
    role::POSTGRES_OID,
};
use pg::ObjectKind;

use super::{Session, command::SchemaStatement};
use crate::statement::{Command, parse_one};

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
        for (verb, only, tables, behavior) in
            [("DROP TABLE", "", dropped, "CASCADE"), ("TRUNCATE", "ONLY ", emptied, "")]
        {
            let left = tables.iter().filter(|table| self.snapshot().by_id(table.id).is_some());
            let names = Vec::from_iter(left.map(|table| format!("{only}{}.{}", quoted(&schema), quoted(&table.name))));
            if names.is_empty() {
                continue;
            }
            let Command::Sql(statement) = parse_one(&format!("{verb} {} {behavior}", names.join(", ")))? else {
                return Err(SqlError::internal("ON COMMIT was written out as another statement"));
            };
            // The tables may belong to any role that the session has acted as.
            let (depth, notices) = (self.enter_frame(&[], Some(POSTGRES_OID))?, self.notices.len());
            let changed = self.change_schema(SchemaStatement::Sql(&statement), false).await;
            self.leave_frames(depth);
            self.notices.truncate(notices);
            changed?;
        }
        Ok(())
    }

    /// Drops the session's temporary tables.
    pub(super) async fn drop_temporary(&mut self) {
        if !std::mem::take(&mut self.has_temporary) {
            return;
        }
        let schema = self.temporary_schema();
        let snapshot = self.catalog.of(self.backend.database.id);
        let tables = snapshot.tables().filter(|table| table.schema == schema);
        let name = |name: &str| format!("{}.{}", quoted(&schema), quoted(name));
        let names: Vec<String> = tables.map(|table| name(&table.name)).collect();
        let sequences = snapshot.sequences().filter(|sequence| sequence.schema == schema && sequence.owner.is_none());
        let sequences: Vec<String> = sequences.map(|sequence| name(&sequence.name)).collect();
        let views = snapshot.objects().filter(|view| view.kind == ObjectKind::View && view.schema == schema);
        let views: Vec<String> = views.map(|view| name(&view.name)).collect();
        // They may belong to any role that the session has acted as.
        let Ok(depth) = self.enter_frame(&[], Some(POSTGRES_OID)) else { return };
        if !views.is_empty() {
            let drop = format!("DROP VIEW {} CASCADE", views.join(", "));
            let dropped = Box::pin(self.schema_change(SchemaStatement::Define(&drop, "DROP VIEW"), true)).await;
            if let Err(error) = dropped {
                tracing::warn!(schema, %error, "temporary views stay until their gateway is looked after");
            }
        }
        for (kind, names) in [("TABLE", names), ("SEQUENCE", sequences)] {
            let drop = format!("DROP {kind} {} CASCADE", names.join(", "));
            let Some(Ok(Command::Sql(statement))) = (!names.is_empty()).then(|| parse_one(&drop)) else { continue };
            if let Err(error) = Box::pin(self.schema_change(SchemaStatement::Sql(&statement), true)).await {
                tracing::warn!(schema, %error, "temporary relations stay until their gateway is looked after");
            }
        }
        self.leave_frames(depth);
        self.notices.retain(|notice| notice.severity == Severity::Error);
    }
}
