//! Runs DDL for tables and indexes.

use std::sync::Arc;

use analyzer::ddl::{AlterAction, AlterTable, CreateTable, Ddl, DetachMode, DropOfNothing};
use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_error},
    name::RelationName,
};
use ddl::table::{alter_table, definition};
use futures::future::BoxFuture;

use super::command::SchemaStatement;
use crate::session::{Session, TransactionAccess, state::RunningStatement};

/// Runs DDL for tables and indexes.
pub(super) fn run<'a>(
    session: &'a mut Session,
    ddl: &'a Ddl,
    sql: &'a str,
    single: bool,
) -> BoxFuture<'a, SqlResult<RunningStatement>> {
    let change = SchemaStatement::Ddl(ddl, sql);
    match ddl {
        Ddl::CreateTable(create) if !create.likes.is_empty() => {
            Box::pin(session.create_table_like(create, sql, single))
        }
        Ddl::Truncate(truncate) => Box::pin(session.run_truncate(change, truncate, single)),
        Ddl::AlterTable(alter) if alter_table::is_of_view(&session.snapshot(), alter) => {
            Box::pin(session.run_schema_change(SchemaStatement::Define(sql, "ALTER TABLE"), single))
        }
        Ddl::AlterTable(alter)
            if matches!(alter.actions[..], [AlterAction::Detach { mode: DetachMode::Concurrently, .. }]) =>
        {
            Box::pin(session.detach_partition_concurrently(change, alter, sql, single))
        }
        Ddl::AlterTable(_) if single => Box::pin(session.alter_table_alone(ddl, sql)),
        _ => Box::pin(session.run_schema_change(change, single)),
    }
}

/// Runs DROP IF EXISTS for an object that cannot exist.
pub(super) fn drop_nothing(access: TransactionAccess<'_>, drop: &DropOfNothing) -> SqlResult<RunningStatement> {
    let notices = ddl::drop::of_nothing(&access.snapshot(), drop)?;
    access.outbox.notices.extend(notices);
    Ok(RunningStatement::new_completed(drop.tag))
}

impl Session {
    /// Runs DETACH PARTITION CONCURRENTLY in two transactions. In between, waits for the transactions that use the
    /// parent table. Fails with 25001 in a transaction block.
    async fn detach_partition_concurrently(
        &mut self,
        change: SchemaStatement<'_>,
        alter: &AlterTable,
        sql: &str,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        if !single {
            let message = "ALTER TABLE ... DETACH CONCURRENTLY cannot run inside a transaction block";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }

        // The first transaction only marks the partition as being detached. The second one, below, completes that.
        let statement = self.run_schema_change(change, true).await?;
        let before = self.snapshot();
        let (parent, partition) = match (before.relation(&alter.name), alter.actions[0].relative()) {
            (Ok(parent), Some(partition)) => (parent, before.relation(partition)?),
            (Err(error), _) if !alter.if_exists => return Err(error),
            _ => return Ok(statement),
        };

        let waiter = self.transaction().kv_txn_for_locks().await?;
        let gateway = Arc::clone(&self.gateway);
        let lock_request = self.state.settings.table_lock_request(sql);
        self.guard().run(gateway.users_ended(self.snapshot().relation_id(parent.id), &waiter, &lock_request)).await?;
        // That transaction served only to wait. Names may have changed meanwhile, so the tables are found by id.
        self.rollback();

        let catalog = self.snapshot();
        let present_name = |kind: &str, table: &catalog::Table| match catalog.by_id(table.id) {
            Some(current) => Ok(RelationName::qualified(&current.schema, &current.name)),
            None => {
                Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "{kind} \"{}\" was removed concurrently", table.name))
            }
        };
        let name = present_name("partitioned table", parent)?;
        let partition = present_name("partition", partition)?;

        let actions = vec![AlterAction::Detach { partition, mode: DetachMode::Finalize }];
        let finalize = Ddl::AlterTable(AlterTable { name, actions, ..*alter });
        self.run_schema_change(SchemaStatement::Ddl(&finalize, sql), true).await
    }

    /// Runs CREATE TABLE … LIKE: creates the table with the copied columns and constraints, then its indexes and
    /// comments.
    async fn create_table_like(
        &mut self,
        create: &CreateTable,
        sql: &str,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        self.ensure_open_transaction()?;
        self.transaction().lock_tables_until_stable(sql, |catalog| ddl::locks::of_likes(create, catalog)).await?;

        // Replace each LIKE clause by the columns and constraints that it copies, and collect what must follow the
        // table.
        let (name, exists) = self.view().resolve_new_relation_name(create)?;
        let mut expanded = CreateTable { likes: Vec::new(), ..create.clone() };
        let mut indexes = Vec::new();
        let mut comments = Vec::new();
        for like in create.likes.iter().filter(|_| !(exists && create.if_not_exists)) {
            let copy = definition::of_like(&self.snapshot(), like, &name)?;
            // The position of LIKE moves by the number of columns that earlier LIKE clauses have added.
            let at = like.position + expanded.columns.len() - create.columns.len();
            expanded.columns.splice(at..at, copy.columns);
            expanded.constraints.extend(copy.constraints);
            indexes.extend(copy.indexes.into_iter().map(Ddl::CreateIndex));
            comments.extend(copy.statistics.into_iter().chain(copy.comments));
        }

        for step in std::iter::once(Ddl::CreateTable(expanded)).chain(indexes) {
            self.run_schema_change(SchemaStatement::Ddl(&step, sql), false).await?;
        }

        for like in create.likes.iter().filter(|_| !exists) {
            comments.extend(definition::part_comments(&self.snapshot(), like, &name)?);
        }
        for text in comments {
            self.run_schema_change(SchemaStatement::Define(&text, "COMMENT"), false).await?;
        }

        self.complete_command("CREATE TABLE", single).await
    }
}
