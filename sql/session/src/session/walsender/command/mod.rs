//! Runs the commands of a replication connection (PostgreSQL manual, 55.4). Between them it takes ordinary SQL.

mod grammar;

use std::sync::Arc;

use catalog::{
    configuration::audit::AuditClass,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::{Datum, FormatSettings, PgType},
};
use futures::{FutureExt, future::BoxFuture};
use gateway::thread;
use replication::{Lsn, OutputOptions};
use table::write::Isolation;

use self::grammar::{CreateSlotArgs, ReplicationCommand, SnapshotAction};
use super::{
    control_data::{self, TIMELINE_ID},
    decoding::new_decoder,
    sender::WalSender,
    slots,
};
use crate::{
    field::Field,
    session::{
        RowBatch, RowShape, Session, SessionView, TransactionAccess,
        state::{FirstSnapshot, OpenTransaction},
        transaction::snapshots,
    },
};

/// The answer to a replication command.
pub struct CommandResponse {
    /// What precedes the command tag.
    pub output: CommandOutput,
    /// The tag of the last CommandComplete.
    pub tag: &'static str,
}

/// What a replication command sends before its command tag.
pub enum CommandOutput {
    /// The command has no result.
    Nothing,
    /// The columns of the result, and its only row.
    Row(Vec<Field>, RowBatch),
    /// A stream of changes, which begins with CopyBothResponse.
    Stream(Box<WalSender>),
}

impl Session {
    /// Handles a Query message of a replication connection. Returns `None` if `text` is SQL, which the caller then
    /// passes to [`Session::simple`]. Either way, a snapshot that the previous command has exported ends.
    pub fn replication_command<'a>(&'a mut self, text: &'a str) -> BoxFuture<'a, SqlResult<Option<CommandResponse>>> {
        Box::pin(async move {
            self.backend.set_exported_snapshot(None);
            let Some(command) = grammar::parse(text).transpose() else { return Ok(None) };

            self.begin_statement(text)?;
            // As in PostgreSQL, `statement_timeout` applies only to SQL.
            self.set_statement_deadline(None);
            self.state.transaction.message_us = None;
            self.log().log_replication_command(text);

            let command = command?;
            self.state.transaction.check_not_failed()?;
            if self.is_audited() {
                let (class, tag, slot) = audited_fields(&command);
                self.audit_replication_command(text, class, tag, slot)?;
            }
            run_replication_command(&mut self.transaction(), command).await.map(Some)
        })
    }
}

/// Returns a command's class in the audit log, its tag and its slot.
fn audited_fields(command: &ReplicationCommand) -> (AuditClass, &'static str, Option<&str>) {
    match command {
        ReplicationCommand::IdentifySystem => (AuditClass::Misc, "IDENTIFY_SYSTEM", None),
        ReplicationCommand::CreateSlot(slot) => (AuditClass::Ddl, "CREATE_REPLICATION_SLOT", Some(slot.name.as_str())),
        ReplicationCommand::DropSlot { slot, .. } => (AuditClass::Ddl, "DROP_REPLICATION_SLOT", Some(slot.as_str())),
        ReplicationCommand::Start { slot, .. } => (AuditClass::Read, "START_REPLICATION", Some(slot.as_str())),
    }
}

async fn run_replication_command(
    access: &mut TransactionAccess<'_>,
    command: ReplicationCommand,
) -> SqlResult<CommandResponse> {
    let guard = access.guard();
    let (tag, output) = match command {
        ReplicationCommand::IdentifySystem => {
            ("IDENTIFY_SYSTEM", guard.run(identify_system(&access.view()).boxed()).await?)
        }
        ReplicationCommand::CreateSlot(slot) => {
            ("CREATE_REPLICATION_SLOT", create_replication_slot(access, slot).boxed().await?)
        }
        ReplicationCommand::DropSlot { slot, wait } => {
            guard.run(access.slot_access().drop_slot(&slot, wait).boxed()).await?;
            ("DROP_REPLICATION_SLOT", CommandOutput::Nothing)
        }
        ReplicationCommand::Start { slot, start, options } => {
            ("START_REPLICATION", start_replication(access, &slot, start, &options).boxed().await?)
        }
    };
    Ok(CommandResponse { output, tag })
}

async fn identify_system(view: &SessionView<'_>) -> SqlResult<CommandOutput> {
    let position = Lsn::at(slots::closed_timestamp(view.gateway).await?);
    Ok(single_row_output(
        &view.settings.format,
        vec![
            ("systemid", PgType::Text, Datum::text(control_data::system_identifier(view.gateway).to_string())),
            ("timeline", PgType::Int4, Datum::Int4(TIMELINE_ID)),
            ("xlogpos", PgType::Text, Datum::text(position.to_string())),
            ("dbname", PgType::Text, Datum::text(view.backend.database.name.clone())),
        ],
    ))
}

async fn create_replication_slot(access: &mut TransactionAccess<'_>, slot: CreateSlotArgs) -> SqlResult<CommandOutput> {
    check_snapshot_action(slot.snapshot, access.transaction.as_open_mut())?;
    let (position, ts) = access.slot_access().create_slot(&slot.name, &slot.plugin, slot.is_temporary).await?;

    let snapshot_name = match slot.snapshot {
        SnapshotAction::Export => Datum::text(snapshots::export_past_snapshot(access.gateway, access.backend, ts)),
        SnapshotAction::Use => {
            let txn = access.gateway.client().begin_with_snapshot(ts).await?;
            access.attach_kv_txn(&txn)?.first_snapshot = FirstSnapshot::AtBegin;
            access.backend.set_slot_snapshot();
            Datum::Null
        }
        SnapshotAction::Nothing => Datum::Null,
    };

    Ok(single_row_output(
        &access.settings.format,
        vec![
            ("slot_name", PgType::Text, Datum::text(slot.name)),
            ("consistent_point", PgType::Text, Datum::text(position.to_string())),
            ("snapshot_name", PgType::Text, snapshot_name),
            ("output_plugin", PgType::Text, Datum::text(slot.plugin)),
        ],
    ))
}

async fn start_replication(
    access: &mut TransactionAccess<'_>,
    slot: &str,
    start: Lsn,
    options: &[(String, Option<String>)],
) -> SqlResult<CommandOutput> {
    if access.transaction.in_block() {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "START_REPLICATION cannot run inside a transaction block");
    }

    let slot = access.slot_access().acquire_slot(slot).await?;
    let options = OutputOptions::parse(options)?;
    let decoder = new_decoder(&access.view(), slot.begin_decoding_at(start, &options)?, options).await?;
    let current_lsn = Lsn::at(slots::closed_timestamp(access.gateway).await?);

    // On a thread of its own the connection would block while it reads from the client, and so stop sending.
    thread::leave().await;
    Ok(CommandOutput::Stream(Box::new(WalSender::new(&access.view(), slot, decoder, current_lsn))))
}

/// Fails with 25001 or 25P01 unless the state of the transaction allows `action`.
fn check_snapshot_action(action: SnapshotAction, open: Option<&mut OpenTransaction>) -> SqlResult<()> {
    let active = SqlState::ACTIVE_SQL_TRANSACTION;
    let (state, rule) = match (action, open) {
        (SnapshotAction::Export, Some(_)) => (active, "'export') must not be called inside a transaction"),
        (SnapshotAction::Use, None) => {
            (SqlState::NO_ACTIVE_SQL_TRANSACTION, "'use') must be called inside a transaction")
        }
        (SnapshotAction::Use, Some(open)) if open.isolation != Isolation::RepeatableRead => {
            (active, "'use') must be called in REPEATABLE READ isolation mode transaction")
        }
        (SnapshotAction::Use, Some(open)) if !open.savepoints.is_empty() => {
            (active, "'use') must not be called in a subtransaction")
        }
        (SnapshotAction::Use, Some(open)) if open.txn.is_some() || open.pending.is_some() => {
            (active, "'use') must be called before any query")
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(state, format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT {rule}")))
}

/// Builds a result of one row from the name, type and value of each column.
fn single_row_output(format: &FormatSettings, columns: Vec<(&str, PgType, Datum)>) -> CommandOutput {
    let fields = Vec::from_iter(columns.iter().map(|(name, pg_type, _)| Field::computed(*name, pg_type.plain())));
    let types = fields.iter().map(|field| field.column_type).collect();
    let shape = Arc::new(RowShape { types, settings: format.clone() });
    let values = columns.into_iter().map(|(.., value)| value).collect();
    CommandOutput::Row(fields, RowBatch::from_datums(shape, 1, values))
}
