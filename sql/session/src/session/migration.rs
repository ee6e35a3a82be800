//! Moves a session between transactions: what outlasts them becomes a [`MigratableSession`], from which another node
//! makes a copy of the session. CockroachDB has a value of the same name.
//!
//! ```text
//!   old node   begin_migration ── MigratableSession ──┬─ finish_migration
//!                                        │            └─ cancel_migration: the session goes on here
//!   new node                     accept_migration ────┬─ confirm_migration: the session goes on here
//!                                                     └─ drop
//! ```
//!
//! Until one copy goes on, neither may run a statement or send a notification. [`gateway::migration`] says why either
//! node may die meanwhile.
//!
//! A move is no login. Login rules and the defaults of the role do not apply again, and nothing is logged. Connection
//! limits refuse only a move that could be left undone, such as one for balance. Privileges are checked at each
//! statement, as in any session. The new copy has the read-only settings of its node, such as `port`. Prepared
//! statements are analysed again, as after DISCARD PLANS. A session never moves with less than it had: what the value
//! cannot hold is a [`MigrationObstacle`].

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    types::{ColumnType, PgType},
};
use futures::future::BoxFuture;
use gateway::{migration::MigratableBackend, sequence::CurrentValues};
use prost::Message;
use table::counters::Counter;

use super::{
    Session, SqlNode,
    protocol::request::ClientRequestInProgress,
    settings::migration::MigratableSettings,
    state::{CursorHoldState, PreparedStatement, SessionState, StatementOrCursorMetadata, TransactionState},
};
use crate::{
    field::Field,
    plan::{PlanKind, StatementPlan},
};

/// The most bytes of an encoded [`MigratableSession`]. It is sent in one message, while its client waits.
pub const MAX_MIGRATION_BYTES: usize = 16 << 20;
/// A driver reads this setting once, at its login, and is not told if the new node runs another release.
const VERSION_SETTING: &str = "server_version";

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
    /// The session streams or applies changes, or has a replication origin or a temporary slot.
    Replication,
    /// After `setseed`, the state of `random` is in the session's thread.
    RandomSeed,
    /// The state has more than [`MAX_MIGRATION_BYTES`].
    TooLarge,
    /// Too many process ids of the session's node are in use on other nodes.
    ProcessIds,
}

impl MigrationObstacle {
    /// Returns a short name for metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::RunningRequest => "running_request",
            Self::OpenTransaction => "open_transaction",
            Self::CommitInDoubt => "commit_in_doubt",
            Self::TemporaryObjects => "temporary_objects",
            Self::HeldCursor => "held_cursor",
            Self::Replication => "replication",
            Self::RandomSeed => "random_seed",
            Self::TooLarge => "too_large",
            Self::ProcessIds => "process_ids",
        }
    }
}

/// A sentence for the detail of an error.
impl fmt::Display for MigrationObstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self {
            Self::RunningRequest => "it is running a statement",
            Self::OpenTransaction => "it is in a transaction",
            Self::CommitInDoubt => "the outcome of its last commit is not known yet",
            Self::TemporaryObjects => "it has temporary objects",
            Self::HeldCursor => "it has a cursor WITH HOLD",
            Self::Replication => "it takes part in replication",
            Self::RandomSeed => "it has called setseed",
            Self::TooLarge => "its prepared statements, settings and notifications are too large",
            Self::ProcessIds => "too many sessions have moved away from its node",
        };
        write!(formatter, "The session cannot move to another node, because {reason}.")
    }
}

/// The state of a session that outlasts a transaction. [`Message`] measures, encodes and decodes it.
///
/// It says as whom the session acts, and has its cancel key. So it must go from node to node, and never through a client.
#[derive(Clone, PartialEq, Message)]
pub struct MigratableSession {
    #[prost(message, required, tag = "1")]
    backend: MigratableBackend,
    /// The values that the client has had by ParameterStatus.
    #[prost(btree_map = "string, string", tag = "2")]
    reported_settings: BTreeMap<String, String>,
    #[prost(message, required, tag = "3")]
    settings: MigratableSettings,
    /// The ignored settings about which the client has had a notice.
    #[prost(string, repeated, tag = "4")]
    noted_settings: Vec<String>,
    #[prost(btree_map = "string, message", tag = "5")]
    statements: BTreeMap<String, MigratableStatement>,
    /// The `currval` of each sequence, by its id.
    #[prost(btree_map = "uint32, sint64", tag = "6")]
    sequence_values: BTreeMap<u32, i64>,
    /// The sequence of `lastval`.
    #[prost(uint32, optional, tag = "7")]
    last_sequence: Option<u32>,
    #[prost(uint64, tag = "8")]
    unnamed_cursors: u64,
}

impl MigratableSession {
    /// Returns today's name of the role with which the session has logged in. It is empty if that was dropped.
    pub fn role_name<'c>(&self, catalog: &'c CatalogSnapshot) -> &'c str {
        catalog.roles().by_oid(self.backend.role).map_or("", |role| &role.name)
    }

    /// Returns the oid of the session's database.
    pub fn database(&self) -> u32 {
        self.backend.database
    }

    /// Returns the session's process id.
    pub fn pid(&self) -> u32 {
        self.backend.session.pid
    }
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

impl SqlNode {
    /// Creates the new copy of a session that moves here. It must be confirmed before it runs anything, or be dropped.
    ///
    /// Fails with 3D000 if its database is gone, 42704 for a setting that this node lacks, 53200 if the state does not fit
    /// into memory, 55006 if the session has a copy here, and 57P01 if it has lost an advisory lock.
    pub fn accept_migration<'a>(
        self: &'a Arc<Self>,
        saved: &'a MigratableSession,
    ) -> BoxFuture<'a, SqlResult<Session>> {
        Box::pin(async move {
            let catalog = Arc::clone(self.gateway.leased_catalog()?);
            let backend = self.gateway.enter_migrated(&saved.backend)?;
            let mut session = Session::of_backend(Arc::clone(self), catalog, backend);
            // The node of its login has counted the session.
            self.gateway.counters().decrement(Counter::Sessions, saved.database());

            session.restore(saved).await?;
            self.gateway.accept_migration(&session.backend, &saved.backend).await?;
            Ok(session)
        })
    }
}

impl Session {
    /// Returns what keeps the session from moving now, as far as that is cheap to tell.
    pub fn migration_obstacle(&self) -> Option<MigrationObstacle> {
        let SessionState { settings, name_resolution, portals, transaction, replication, .. } = &self.state;
        let backend = &self.backend;

        // The temporary schema outlasts its objects, and an empty one need not move.
        let has_temporary_objects =
            name_resolution.has_temporary && !self.snapshot().members_of(&self.view().temporary_schema()).is_empty();
        let replicates = replication.origin.is_some() || replication.apply_role.is_some() || backend.is_walsender();
        let obstacles = [
            (!matches!(self.request_in_progress, ClientRequestInProgress::Nothing), MigrationObstacle::RunningRequest),
            (!matches!(transaction.state, TransactionState::Idle), MigrationObstacle::OpenTransaction),
            (transaction.has_commit_in_doubt(), MigrationObstacle::CommitInDoubt),
            (has_temporary_objects, MigrationObstacle::TemporaryObjects),
            (portals.iter().any(|(_, portal)| portal.hold != CursorHoldState::No), MigrationObstacle::HeldCursor),
            (replicates || backend.has_temporary_slots(), MigrationObstacle::Replication),
            (settings.is_seeded, MigrationObstacle::RandomSeed),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, obstacle)| obstacle)
    }

    /// Begins a move, and returns the state for [`SqlNode::accept_migration`]. Until the move is finished or cancelled,
    /// the session must run nothing, and its notifications must stay queued.
    pub fn begin_migration(&mut self) -> BoxFuture<'_, Result<MigratableSession, MigrationObstacle>> {
        Box::pin(async move {
            if let Some(obstacle) = self.migration_obstacle() {
                return Err(obstacle);
            }

            let state = self.migratable();
            if state.encoded_len() > MAX_MIGRATION_BYTES {
                return Err(MigrationObstacle::TooLarge);
            }
            if !self.gateway.begin_migration(&self.backend).await {
                return Err(MigrationObstacle::ProcessIds);
            }
            Ok(state)
        })
    }

    /// Lets the old copy of a session go on, because its move has failed. A session with advisory locks fails with a
    /// fatal error if the new copy was confirmed, or if that cannot be ruled out.
    pub fn cancel_migration(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        self.gateway.resume_after_migration(&self.backend)
    }

    /// Lets the new copy of a session go on, because its client is here now. A session with advisory locks fails with a
    /// fatal error if the move was cancelled, or if that cannot be ruled out.
    pub fn confirm_migration(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        self.gateway.resume_after_migration(&self.backend)
    }

    /// Ends the old copy of a session that has moved. Unlike [`Session::close`], it logs no disconnection.
    pub fn finish_migration(self) -> BoxFuture<'static, ()> {
        let gateway = Arc::clone(&self.gateway);
        let backend = Arc::clone(&self.backend);
        drop(self);
        Box::pin(async move { gateway.finish_migration(&backend).await })
    }

    fn migratable(&self) -> MigratableSession {
        // The pattern names every field, so that a new one does not compile without a decision about its move.
        let SessionState {
            settings,
            prepared_statements,
            portals,
            // What these hold between transactions is a cache or an obstacle.
            name_resolution: _,
            transaction: _,
            replication: _,
            // The audit log of each node numbers the statements of a process id anew.
            audit: _,
        } = &self.state;

        let mut reported_settings = BTreeMap::from_iter(settings.reported());
        for (unsent_name, _) in &self.outbox.parameter_changes {
            reported_settings.remove(unsent_name);
        }

        let statements =
            prepared_statements.iter().map(|(name, prepared)| (name.clone(), MigratableStatement::of(prepared)));
        let sequences = self.backend.sequences.current_values();
        MigratableSession {
            backend: self.gateway.migratable(&self.backend),
            reported_settings,
            settings: settings.migratable(),
            noted_settings: self.backend.noted_settings.lock().iter().cloned().collect(),
            statements: statements.collect(),
            sequence_values: sequences.values.iter().map(|(id, value)| (*id, *value)).collect(),
            last_sequence: sequences.last_sequence_id,
            unnamed_cursors: portals.unnamed_cursors,
        }
    }

    /// Gives a session that has no settings yet the state of its old copy.
    async fn restore(&mut self, saved: &MigratableSession) -> SqlResult<()> {
        self.restart_interrupts();
        self.backend.resources.memory().enter();
        self.await_database().await?;
        self.settings_editor().init_node_settings();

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

        // The client has had the notices of each analysis. A reported setting differs only after ALTER SYSTEM.
        self.outbox = Default::default();
        let is_news = |(name, value): &(String, String)| {
            saved.reported_settings.get(name).is_none_or(|known| known != value && name != VERSION_SETTING)
        };
        self.outbox.parameter_changes.extend(self.state.settings.reported().into_iter().filter(is_news));

        gateway::running::end();
        self.settle_memory();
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
