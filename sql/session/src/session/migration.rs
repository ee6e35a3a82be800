//! Moves a session between transactions: what outlasts them becomes a [`MigratableSession`], which a new session of the
//! same login restores, on any node. CockroachDB has a value of the same name.
//!
//! The new session keeps what belongs to its node and its login: the process id, read-only settings such as `port`, and
//! the values of ALTER SYSTEM. Prepared statements are analysed again, as after DISCARD PLANS. A session never moves
//! with less than it had: what the value cannot hold is a [`MigrationObstacle`].
//!
//! Queued notifications are no part of the value. The old session gets them until it is closed, so the caller must send
//! them to the client after [`Session::restore`], and may then send some twice.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{ColumnType, PgType},
};
use gateway::{notification::Change, sequence::CurrentValues};
use prost::Message;

use super::{
    Session,
    protocol::request::ClientRequestInProgress,
    settings::migration::MigratableSettings,
    state::{CursorHoldState, PreparedStatement, SessionState, StatementOrCursorMetadata, TransactionState},
};
use crate::{
    field::Field,
    plan::{PlanKind, StatementPlan},
};

/// Why a session cannot move now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationObstacle {
    /// The client has not had all responses to its last message.
    RunningRequest,
    /// A transaction is open or has failed.
    OpenTransaction,
    /// A commit that has ended with 08007 goes on in the background.
    CommitInDoubt,
    /// The ids and the rows of temporary objects belong to the session's node.
    TemporaryObjects,
    /// The rows of a cursor WITH HOLD are stored on the session's node.
    HeldCursor,
    /// The session holds an advisory lock.
    AdvisoryLock,
    /// The session streams or applies changes, or has a replication origin or a temporary slot.
    Replication,
    /// After `setseed`, the state of `random` is in the session's thread.
    RandomSeed,
}

/// The state of a session that outlasts a transaction. [`Message`] measures, encodes and decodes it.
///
/// It says as whom the session acts, so it must come from a node and never from a client.
#[derive(Clone, PartialEq, Message)]
pub struct MigratableSession {
    #[prost(uint32, tag = "1")]
    login_role: u32,
    #[prost(uint32, tag = "2")]
    database: u32,
    #[prost(message, required, tag = "3")]
    settings: MigratableSettings,
    /// The ignored settings about which the client has had a notice.
    #[prost(string, repeated, tag = "4")]
    noted_settings: Vec<String>,
    #[prost(btree_map = "string, message", tag = "5")]
    statements: BTreeMap<String, MigratableStatement>,
    /// The channels of LISTEN.
    #[prost(string, repeated, tag = "6")]
    channels: Vec<String>,
    /// The `currval` of each sequence, by its id.
    #[prost(btree_map = "uint32, sint64", tag = "7")]
    sequence_values: BTreeMap<u32, i64>,
    /// The sequence of `lastval`.
    #[prost(uint32, optional, tag = "8")]
    last_sequence: Option<u32>,
    #[prost(uint64, tag = "9")]
    unnamed_cursors: u64,
}

/// A prepared statement, as its client knows it.
#[derive(Clone, PartialEq, Message)]
struct MigratableStatement {
    #[prost(string, tag = "1")]
    sql: String,
    #[prost(uint32, tag = "2")]
    sql_offset: u32,
    #[prost(uint32, repeated, tag = "3")]
    parameter_types: Vec<u32>,
    #[prost(bool, tag = "4")]
    returns_rows: bool,
    #[prost(message, repeated, tag = "5")]
    columns: Vec<MigratableColumn>,
    /// This and the next fields are those of `pg_prepared_statements`.
    #[prost(string, tag = "6")]
    shown_text: String,
    #[prost(uint64, tag = "7")]
    prepared_at_us: u64,
    #[prost(bool, tag = "8")]
    by_sql: bool,
    #[prost(int64, repeated, tag = "9")]
    plan_counts: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct MigratableColumn {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_mod: i32,
}

impl MigratableStatement {
    fn of(prepared: &PreparedStatement) -> Self {
        let column = |field: &Field| MigratableColumn {
            name: field.name.clone(),
            type_oid: field.column_type.pg_type.oid(),
            type_mod: field.column_type.type_mod,
        };
        let mut statement = MigratableStatement {
            sql: prepared.sql.clone(),
            sql_offset: prepared.sql_offset,
            parameter_types: prepared.declared.iter().map(|pg_type| pg_type.oid()).collect(),
            returns_rows: prepared.plan.fields.is_some(),
            columns: prepared.plan.fields.iter().flat_map(|fields| fields.iter()).map(column).collect(),
            ..MigratableStatement::default()
        };

        if let Some(named) = &prepared.named {
            statement.shown_text.clone_from(&named.statement);
            statement.prepared_at_us = named.at_us;
            statement.by_sql = named.by_sql;
            statement.plan_counts = named.plan_counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        }
        statement
    }

    /// Returns a plan that has only the parameters and the columns which the client expects.
    fn description(&self) -> StatementPlan {
        let type_of = |oid| PgType::from_oid(oid).unwrap_or(PgType::Unknown);
        let field = |column: &MigratableColumn| {
            Field::computed(&column.name, ColumnType { pg_type: type_of(column.type_oid), type_mod: column.type_mod })
        };
        StatementPlan {
            param_types: self.parameter_types.iter().copied().map(type_of).collect(),
            fields: self.returns_rows.then(|| self.columns.iter().map(field).collect()),
            ..StatementPlan::from_kind(PlanKind::Query(Arc::default()))
        }
    }

    fn metadata(&self) -> StatementOrCursorMetadata {
        let count = |at: usize| AtomicI64::new(self.plan_counts.get(at).copied().unwrap_or(0));
        StatementOrCursorMetadata {
            statement: self.shown_text.clone(),
            at_us: self.prepared_at_us,
            by_sql: self.by_sql,
            plan_counts: Arc::new([count(0), count(1)]),
        }
    }
}

impl Session {
    /// Returns the state that another session can take over. This session is unchanged, and may go on.
    pub fn migratable(&self) -> Result<MigratableSession, MigrationObstacle> {
        // The pattern names every field, so that a new one does not compile without a decision about its move.
        let SessionState {
            settings,
            name_resolution,
            prepared_statements,
            portals,
            transaction,
            replication,
            // The audit log numbers the statements of each process id anew.
            audit: _,
        } = &self.state;
        let backend = &self.backend;

        let replicates = replication.origin.is_some() || replication.apply_role.is_some() || backend.is_walsender();
        let obstacles = [
            (!matches!(self.request_in_progress, ClientRequestInProgress::Nothing), MigrationObstacle::RunningRequest),
            (!matches!(transaction.state, TransactionState::Idle), MigrationObstacle::OpenTransaction),
            (transaction.has_commit_in_doubt(), MigrationObstacle::CommitInDoubt),
            (name_resolution.has_temporary, MigrationObstacle::TemporaryObjects),
            (portals.iter().any(|(_, portal)| portal.hold != CursorHoldState::No), MigrationObstacle::HeldCursor),
            (backend.advisory.holds_any(), MigrationObstacle::AdvisoryLock),
            (replicates || backend.has_temporary_slots(), MigrationObstacle::Replication),
            (settings.is_seeded, MigrationObstacle::RandomSeed),
        ];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Err(obstacle);
        }

        let statements =
            prepared_statements.iter().map(|(name, prepared)| (name.clone(), MigratableStatement::of(prepared)));
        let sequences = backend.sequences.current_values();
        Ok(MigratableSession {
            login_role: backend.role,
            database: backend.database.id,
            settings: settings.migratable(),
            noted_settings: backend.noted_settings.lock().iter().cloned().collect(),
            statements: statements.collect(),
            channels: self.gateway.channels().of(backend),
            sequence_values: sequences.values.iter().map(|(id, value)| (*id, *value)).collect(),
            last_sequence: sequences.last_sequence_id,
            unnamed_cursors: portals.unnamed_cursors,
        })
    }

    /// Gives a new session the state of another one. All reported settings are then queued for the client, as after a
    /// login. After an error the session must be closed.
    ///
    /// Fails with 28000 for the state of another login role or database, with 42704 for a setting that this node lacks,
    /// and with 53200 if the state does not fit into the session's memory.
    pub async fn restore(&mut self, saved: &MigratableSession) -> SqlResult<()> {
        if saved.login_role != self.backend.role || saved.database != self.backend.database.id {
            let message = "the state of a session cannot move to another role or database";
            return Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message));
        }
        self.restart_interrupts();
        self.backend.resources.memory().enter();
        self.await_database().await?;

        // The statements are analysed with the session's role and search path, so the settings come first.
        self.state.settings.restore_migrated(&saved.settings)?;
        self.state.name_resolution.schema_changes += 1;
        self.backend.noted_settings.lock().extend(saved.noted_settings.iter().cloned());
        for (name, statement) in &saved.statements {
            let prepared = PreparedStatement { sql_offset: statement.sql_offset, ..self.prepare_migrated(statement)? };
            self.state.prepared_statements.add(name, prepared, || statement.metadata())?;
        }

        let mut sequences = CurrentValues { last_sequence_id: saved.last_sequence, ..CurrentValues::default() };
        for (id, value) in &saved.sequence_values {
            sequences.values.insert(*id, *value);
        }
        self.backend.sequences.restore(&sequences);
        self.state.portals.unnamed_cursors = saved.unnamed_cursors;

        let listens = saved.channels.iter().cloned().map(Change::Listen).collect();
        self.gateway.channels().apply(&self.backend, listens).await?;

        // The client has had the notices of its login and of each analysis.
        self.outbox = Default::default();
        self.outbox.parameter_changes.extend(self.state.settings.reported());
        Ok(())
    }

    /// Prepares a statement again. If a schema change has broken it or has changed its columns, it fails at its next
    /// use, as it would have in the old session.
    fn prepare_migrated(&mut self, statement: &MigratableStatement) -> SqlResult<PreparedStatement> {
        let described = statement.description();
        match self.preparer().prepare(&statement.sql, &statement.parameter_types) {
            Ok(prepared) if prepared.plan.same_result(&described) => Ok(prepared),
            // The columns of FETCH, of EXECUTE and of a query of the past do not come from the analysis.
            Ok(prepared)
                if prepared.plan.as_of.is_some()
                    || !matches!(prepared.plan.kind, PlanKind::Key(_) | PlanKind::Query(_)) =>
            {
                let plan = StatementPlan { fields: described.fields, ..StatementPlan::clone(&prepared.plan) };
                Ok(PreparedStatement { plan: Arc::new(plan), ..prepared })
            }
            // Without an analysis, it is planned again before each use until that succeeds.
            _ => Ok(PreparedStatement {
                command: syntax::parse_one(&statement.sql)?,
                declared: described.param_types.clone(),
                ..PreparedStatement::new(statement.sql.clone(), Arc::new(described))
            }),
        }
    }
}
