//! The names and columns of the views about the cluster and its sessions. The crate `system` fetches their rows when a
//! statement runs.

use crate::types::PgType::{self, Bool, Float8, Int4, Int8, Text, TimestampTz};

/// A column's name and type.
pub type ColumnSpec = (&'static str, PgType);

/// The schema of FlareDB's own system views.
pub const FLAREDB: &str = "flaredb";

/// Returns whether `oid` is that of a view in the schema `flaredb`.
pub fn is_own_view(oid: u32) -> bool {
    (pg::oids::FLAREDB + 1..=pg::oids::FLAREDB + View::OWN.len() as u32).contains(&oid)
}

/// Returns whether a relation's schema and name are those of a view in the schema `flaredb`.
pub fn names_own_view((schema, name): &pg::TableName) -> bool {
    schema.as_deref() == Some(FLAREDB) && View::named(FLAREDB, name).is_some()
}

/// A system view about the cluster or its sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// `flaredb.regions`: one row per region.
    Regions,
    /// `flaredb.region_peers`: one row per replica of a region.
    RegionPeers,
    /// `flaredb.placement`: one row per replica placement policy in force.
    Placement,
    /// `flaredb.stores`: one row per storage node.
    Stores,
    /// One row per scheduling operation, such as a replica move, of the placement driver (PD).
    Operators,
    /// `flaredb.locks`: the row locks in the cluster.
    Locks,
    /// `flaredb.transactions`: the open transactions.
    Transactions,
    /// `flaredb.statements`: statistics about executed statements.
    Statements,
    /// `flaredb.statement_plans`: the recent plans of those statements, with their times.
    StatementPlans,
    /// `flaredb.stashed_advice`: the entries of the advice stashes.
    StashedAdvice,
    /// `flaredb.jobs`: the background jobs of all nodes.
    Jobs,
    /// `flaredb.dropped`: what was dropped, truncated or rewritten, and can still be read in the past.
    Dropped,
    /// `flaredb.namespace_grants`: the privileges on the namespaces of the public KV service.
    NamespaceGrants,
    /// `flaredb.subscriptions`: the progress and the errors of the database's subscriptions.
    Subscriptions,
    /// `flaredb.standby`: how far a standby has applied the change log of its source.
    Standby,
    /// `flaredb.usage`: what each resource group uses on each node.
    Usage,
    /// `flaredb.tasks`: the standing tasks of all nodes.
    Tasks,
    /// `flaredb.backups`: the times that the backup schedule can restore.
    Backups,
    /// `flaredb.paused_jobs`: the databases whose cron jobs and row-level TTL are paused.
    PausedJobs,
    /// `flaredb.shortcuts`: the switches and counters of each node's shortcuts.
    Shortcuts,
    /// `flaredb.sessions`: the node on which each session runs.
    Sessions,
    /// `flaredb.wait_history`: samples of what sessions have waited for.
    WaitHistory,
    /// `flaredb.findings`: the causes of slowness that the last minutes show.
    Findings,
    /// `pg_locks`: the locks that sessions hold or wait for.
    PgLocks,
    /// `pg_stat_activity`: the sessions of all nodes.
    PgStatActivity,
    /// `pg_prepared_xacts`: the prepared transactions of all databases.
    PreparedTransactions,
    /// `pg_replication_slots`: the replication slots of all databases.
    ReplicationSlots,
    /// `pg_stat_replication_slots`: how much was decoded from each slot.
    SlotStatistics,
    /// `pg_stat_replication`: the replication connections of all nodes.
    Senders,
    /// `pg_stat_progress_copy`: the progress of running COPY statements.
    CopyProgress,
    /// `pg_stat_progress_create_index`: the progress of running index builds.
    IndexProgress,
    /// `pg_stat_progress_cluster`: tables that are being rewritten.
    RewriteProgress,
}

impl View {
    /// The views of the schema `flaredb`, with their names.
    pub const OWN: [(&str, View); 23] = [
        ("regions", View::Regions),
        ("region_peers", View::RegionPeers),
        ("placement", View::Placement),
        ("stores", View::Stores),
        ("operators", View::Operators),
        ("locks", View::Locks),
        ("transactions", View::Transactions),
        ("statements", View::Statements),
        ("subscriptions", View::Subscriptions),
        ("jobs", View::Jobs),
        ("namespace_grants", View::NamespaceGrants),
        ("statement_plans", View::StatementPlans),
        ("stashed_advice", View::StashedAdvice),
        ("dropped", View::Dropped),
        ("standby", View::Standby),
        ("usage", View::Usage),
        ("tasks", View::Tasks),
        ("backups", View::Backups),
        ("paused_jobs", View::PausedJobs),
        ("shortcuts", View::Shortcuts),
        ("sessions", View::Sessions),
        ("wait_history", View::WaitHistory),
        ("findings", View::Findings),
    ];

    /// Looks up a view by name, among those of `flaredb` and the `pg_catalog` views that cover the sessions of all
    /// nodes.
    pub fn named(schema: &str, name: &str) -> Option<View> {
        Some(match (schema, name) {
            (FLAREDB, _) => View::OWN.iter().find(|(view_name, _)| *view_name == name)?.1,
            ("pg_catalog", "pg_stat_progress_cluster") => View::RewriteProgress,
            ("pg_catalog", "pg_locks") => View::PgLocks,
            ("pg_catalog", "pg_stat_activity") => View::PgStatActivity,
            ("pg_catalog", "pg_prepared_xacts") => View::PreparedTransactions,
            ("pg_catalog", "pg_replication_slots") => View::ReplicationSlots,
            ("pg_catalog", "pg_stat_replication_slots") => View::SlotStatistics,
            ("pg_catalog", "pg_stat_replication") => View::Senders,
            ("pg_catalog", "pg_stat_progress_copy") => View::CopyProgress,
            ("pg_catalog", "pg_stat_progress_create_index") => View::IndexProgress,
            _ => return None,
        })
    }

    /// Returns the columns of a view in the schema `flaredb`. Empty for a `pg_catalog` view.
    pub fn columns(self) -> &'static [ColumnSpec] {
        match self {
            View::Regions => REGIONS,
            View::Placement => PLACEMENT,
            View::RegionPeers => &[
                ("region_id", Int8),
                ("peer_id", Int8),
                ("store_id", Int8),
                ("role", Text),
                ("is_leader", Bool),
                ("is_active", Bool),
                ("entries_behind", Int8),
                ("needs_snapshot", Bool),
            ],
            View::Stores => &[
                ("store_id", Int8),
                ("address", Text),
                ("sql_address", Text),
                ("http_address", Text),
                ("state", Text),
                ("labels", Text),
                ("replicas", Int8),
                ("leaders", Int8),
                ("capacity_bytes", Int8),
                ("available_bytes", Int8),
                ("silent_ms", Int8),
                ("reads_per_s", Int8),
                ("writes_per_s", Int8),
            ],
            View::Operators => &[
                ("operator_id", Int8),
                ("region_id", Int8),
                ("rule", Text),
                ("state", Text),
                ("reason", Text),
                ("steps", Text),
                ("steps_done", Int8),
                ("outcome", Text),
                ("age_ms", Int8),
                ("ran_ms", Int8),
            ],
            View::Locks => LOCKS,
            View::Transactions => TRANSACTIONS,
            View::Statements => STATEMENTS,
            View::StatementPlans => STATEMENT_PLANS,
            View::StashedAdvice => &[("stash_name", Text), ("query_id", Int8), ("advice_string", Text)],
            View::Subscriptions => SUBSCRIPTIONS,
            View::Jobs => JOBS,
            View::Dropped => DROPPED,
            View::Standby => STANDBY,
            View::Usage => USAGE,
            View::Tasks => TASKS,
            View::Shortcuts => {
                &[("store_id", Int8), ("name", Text), ("is_enabled", Bool), ("tries", Int8), ("fallbacks", Int8)]
            }
            View::Sessions => &[("pid", Int4), ("store_id", Int8)],
            View::Backups => BACKUPS,
            View::WaitHistory => WAIT_HISTORY,
            View::Findings => FINDINGS,
            View::PausedJobs => &[("database", Text), ("cause", Text), ("resume_with", Text)],
            View::NamespaceGrants => {
                &[("namespace", Text), ("grantee", Text), ("may_select", Bool), ("may_update", Bool)]
            }
            _ => &[],
        }
    }
}

/// The columns of `flaredb.subscriptions`.
const SUBSCRIPTIONS: &[ColumnSpec] = &[
    ("name", Text),
    ("state", Text),
    ("pid", Int4),
    ("tables", Int8),
    ("tables_copying", Int8),
    ("applied_lsn", Text),
    ("lag_ms", Int8),
    ("missing_rows", Int8),
    ("error_code", Text),
    ("error", Text),
    ("error_detail", Text),
    ("error_context", Text),
    ("error_lsn", Text),
    ("error_time", TimestampTz),
];

/// The columns of `flaredb.usage`.
const USAGE: &[ColumnSpec] = &[
    ("store_id", Int8),
    ("database_name", Text),
    ("role_name", Text),
    ("sessions", Int8),
    ("cpu_weight", Int8),
    ("cpu_ms", Float8),
    ("cpu_cores", Float8),
    ("cpu_limit_cores", Float8),
    ("cpu_wait_ms", Float8),
    ("delayed_transactions", Int8),
    ("memory_bytes", Int8),
    ("memory_limit", Int8),
    ("memory_refusals", Int8),
    ("temp_bytes", Int8),
    ("database_bytes", Int8),
    ("max_database_size", Int8),
];

/// The columns of `flaredb.tasks`.
const TASKS: &[ColumnSpec] = &[
    ("store_id", Int8),
    ("name", Text),
    ("kind", Text),
    ("state", Text),
    ("is_failing", Bool),
    ("failures", Int8),
    ("last_error", Text),
    ("last_failure", TimestampTz),
];

/// The columns of `flaredb.standby`.
const STANDBY: &[ColumnSpec] = &[
    ("source_cluster", Text),
    ("replayed_timestamp", Text),
    ("replayed_time", TimestampTz),
    ("lag_ms", Int8),
    ("error", Text),
];

/// The columns of `flaredb.backups`.
const BACKUPS: &[ColumnSpec] = &[
    ("place", Text),
    ("last_backup", TimestampTz),
    ("restorable_from", TimestampTz),
    ("restorable_to", TimestampTz),
    ("verified_at", TimestampTz),
    ("last_damage", Text),
    ("last_damage_at", TimestampTz),
    ("error", Text),
    ("warning", Text),
];

/// The columns of `flaredb.regions`.
const REGIONS: &[ColumnSpec] = &[
    ("region_id", Int8),
    ("start_key", Text),
    ("end_key", Text),
    ("table_schema", Text),
    ("table_name", Text),
    ("table_names", Text),
    ("index_name", Text),
    ("start_pretty", Text),
    ("end_pretty", Text),
    ("conf_version", Int8),
    ("version", Int8),
    ("leader_store", Int8),
    ("term", Int8),
    ("applied_index", Int8),
    ("committed_index", Int8),
    ("approximate_bytes", Int8),
    ("approximate_rows", Int8),
    ("reads_per_s", Int8),
    ("writes_per_s", Int8),
    ("operator_id", Int8),
    ("replicas", Int4),
    ("constraints", Text),
    ("leader_preference", Text),
    ("violations", Text),
];

/// The columns of `flaredb.placement`.
const PLACEMENT: &[ColumnSpec] = &[
    ("scope", Text),
    ("table_schema", Text),
    ("table_name", Text),
    ("replicas", Int4),
    ("constraints", Text),
    ("leader_preference", Text),
];

/// The columns of `flaredb.locks`.
const LOCKS: &[ColumnSpec] = &[
    ("transaction", Text),
    ("pid", Int4),
    ("store_id", Int8),
    ("table_schema", Text),
    ("table_name", Text),
    ("row", Text),
    ("mode", Text),
    ("granted", Bool),
    ("waits_for", Text),
    ("statement", Text),
];

/// The columns of `flaredb.transactions`.
const TRANSACTIONS: &[ColumnSpec] = &[
    ("transaction", Text),
    ("store_id", Int8),
    ("pid", Int4),
    ("user_name", Text),
    ("application_name", Text),
    ("isolation", Text),
    ("state", Text),
    ("started", TimestampTz),
    ("locks_held", Int8),
    ("locks_wanted", Int8),
    ("statement", Text),
];

const JOBS: &[ColumnSpec] = &[
    ("store_id", Int8),
    ("job_id", Int8),
    ("kind", Text),
    ("table_schema", Text),
    ("table_name", Text),
    ("state", Text),
    ("done", Int8),
    ("total", Int8),
    ("unit", Text),
    ("batches", Int8),
    ("failures", Int8),
    ("last_error", Text),
    ("started", TimestampTz),
    ("finished", TimestampTz),
    ("branch", Text),
    ("index_name", Text),
    ("database", Text),
    ("is_durable", Bool),
    ("undo_as_of", Text),
];

/// The columns of `flaredb.dropped`.
const DROPPED: &[ColumnSpec] = &[
    ("kind", Text),
    ("schema", Text),
    ("name", Text),
    ("owner", Text),
    ("operation", Text),
    ("dropped_by", Text),
    ("dropped_at", TimestampTz),
    ("recoverable_until", TimestampTz),
    ("as_of", Text),
];

const STATEMENT_PLANS: &[ColumnSpec] = &[
    ("role_oid", PgType::Oid),
    ("database_oid", PgType::Oid),
    ("query_id", Int8),
    ("plan", Text),
    ("advice", Text),
    ("calls", Int8),
    ("rows", Int8),
    ("total_ms", Float8),
    ("min_ms", Float8),
    ("max_ms", Float8),
    ("mean_ms", Float8),
    ("last_call", TimestampTz),
];

const STATEMENTS: &[ColumnSpec] = &[
    ("role_oid", PgType::Oid),
    ("database_oid", PgType::Oid),
    ("query_id", Int8),
    ("query", Text),
    ("calls", Int8),
    ("rows", Int8),
    ("total_ms", Float8),
    ("min_ms", Float8),
    ("max_ms", Float8),
    ("mean_ms", Float8),
    ("stddev_ms", Float8),
    ("search_path", Text),
    ("sequential_round_trips", Int8),
    ("rows_read", Int8),
    ("cpu_ms", Float8),
    ("cpu_wait_ms", Float8),
    ("lock_ms", Float8),
    ("other_nodes_ms", Float8),
    ("raft_and_disk_ms", Float8),
    ("admission_ms", Float8),
    ("other_ms", Float8),
];

const WAIT_HISTORY: &[ColumnSpec] = &[
    ("sample_time", TimestampTz),
    ("seconds", Float8),
    ("store_id", Int8),
    ("pid", Int4),
    ("usename", Text),
    ("datname", Text),
    ("query_id", Int8),
    ("query", Text),
    ("cause", Text),
    ("wait_event_type", Text),
    ("wait_event", Text),
    ("table_schema", Text),
    ("table_name", Text),
    ("row", Text),
    ("blocking_transaction", Text),
    ("blocking_pid", Int4),
    ("blocking_query", Text),
];

const FINDINGS: &[ColumnSpec] = &[
    ("kind", Text),
    ("summary", Text),
    ("evidence", Text),
    ("advice", Text),
    ("remedy", Text),
    ("store_id", Int8),
    ("table_schema", Text),
    ("table_name", Text),
    ("query_id", Int8),
    ("query", Text),
    ("last_seen", TimestampTz),
];
