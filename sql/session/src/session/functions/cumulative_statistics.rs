//! The functions behind the cumulative statistics views such as `pg_stat_user_tables`, and those that reset them
//! (PostgreSQL manual, 28.2).

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    CatalogSnapshot, LeasedCatalog,
    access::denied,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    name::PG_CATALOG,
    oids,
    types::Datum,
};
use gateway::Gateway;
use proto::wire::{CountersRequest, StatementsRequest, gateway_request::Body};
use table::{
    counters::{Counter, SHARED_SCOPE, Totals},
    statistics,
};

use crate::session::{
    TransactionAccess,
    settings::definitions::FETCH_CONSISTENCY_SETTING,
    state::{CumulativeStatistics, DatabaseStatistics, ObjectStatistics},
};

/// The maximum number of values that a transaction keeps under `stats_fetch_consistency = cache`.
const MAX_CACHED_STATISTICS_VALUES: usize = 100_000;

/// A statement fetches the statistics of single objects until it has done so once for each this many descriptors of its
/// database. By then, fetching all of them would have cost about as much.
const DESCRIPTORS_PER_FETCH: usize = 256;

/// Maps the name of each `pg_stat_get_<name>` function to the counter that it returns.
const COUNTERS_BY_FUNCTION_NAME: [(&str, Counter); 28] = [
    ("numscans", Counter::Scans),
    ("tuples_returned", Counter::ScannedRows),
    ("dead_tuples", Counter::DeadRows),
    ("vacuum_count", Counter::Vacuums),
    ("tuples_inserted", Counter::Inserted),
    ("tuples_updated", Counter::Updated),
    ("tuples_deleted", Counter::Deleted),
    ("mod_since_analyze", Counter::ModifiedRows),
    ("analyze_count", Counter::Analyses),
    ("autoanalyze_count", Counter::AutomaticAnalyses),
    ("function_calls", Counter::Calls),
    ("function_total_time", Counter::CallMicros),
    ("function_self_time", Counter::OwnCallMicros),
    ("db_xact_commit", Counter::Commits),
    ("db_xact_rollback", Counter::Rollbacks),
    ("db_sessions", Counter::Sessions),
    ("db_sessions_abandoned", Counter::AbandonedSessions),
    ("db_sessions_fatal", Counter::FatalSessions),
    ("db_sessions_killed", Counter::KilledSessions),
    ("db_session_time", Counter::SessionMicros),
    ("db_active_time", Counter::ActiveMicros),
    ("db_idle_in_transaction_time", Counter::IdleInTransactionMicros),
    ("db_deadlocks", Counter::Deadlocks),
    ("db_temp_files", Counter::TemporaryFiles),
    ("db_temp_bytes", Counter::TemporaryBytes),
    ("db_tuples_inserted", Counter::Inserted),
    ("db_tuples_updated", Counter::Updated),
    ("db_tuples_deleted", Counter::Deleted),
];

/// The kinds of statistics of which PostgreSQL has one entry for the whole server.
const SERVER_WIDE_STATS_KINDS: [&str; 6] = ["archiver", "bgwriter", "checkpointer", "io", "slru", "wal"];

fn counter_named(name: &str) -> Option<Counter> {
    COUNTERS_BY_FUNCTION_NAME.iter().find(|(counter_name, _)| *counter_name == name).map(|(_, counter)| *counter)
}

/// Returns the oid of the view that `pg_stat_reset_shared(target)` resets. Fails with 22023 for an unknown target.
fn shared_stats_view_oid(target: &str) -> SqlResult<u32> {
    let view = pg::relations::named(PG_CATALOG, &format!("pg_stat_{target}"));
    let view = view.filter(|_| {
        matches!(target, "archiver" | "bgwriter" | "checkpointer" | "io" | "recovery_prefetch" | "slru" | "wal")
    });
    view.map(|view| view.oid).ok_or_else(|| {
        sql_error!(INVALID_PARAMETER_VALUE, "unrecognized reset target: \"{target}\"")
            .with_hint("Target must be \"archiver\", \"bgwriter\", \"checkpointer\", \"io\", \"recovery_prefetch\", \"slru\", or \"wal\".")
    })
}

/// Returns a count as its function does. A missing count is 0, except that it is NULL for a function.
fn counter_datum(counter: Counter, count: Option<u64>) -> Datum {
    match (counter, count) {
        (Counter::Calls | Counter::CallMicros | Counter::OwnCallMicros, None) => Datum::Null,
        (Counter::CallMicros | Counter::OwnCallMicros, Some(micros)) => Datum::Float8(micros as f64 / 1000.0),
        (Counter::SessionMicros | Counter::ActiveMicros | Counter::IdleInTransactionMicros, micros) => {
            Datum::Float8(micros.unwrap_or(0) as f64 / 1000.0)
        }
        (_, count) => Datum::Int8(count.unwrap_or(0).cast_signed().max(0)),
    }
}

/// Returns whether `oid` is that of a table or an index.
fn is_stored_relation(catalog: &CatalogSnapshot, oid: u32) -> bool {
    let table = catalog.owner_of(oid).and_then(|owner| catalog.by_id(owner));
    table.is_some_and(|table| table.id == oid || oids::indexes(table).any(|(index_oid, _)| index_oid == oid))
}

/// Returns whether `oid` is that of a table, an index or a function.
fn object_exists(catalog: &CatalogSnapshot, oid: u32) -> bool {
    is_stored_relation(catalog, oid) || catalog.object(oid).is_some()
}

/// Fetches the counters of the objects `object_ids` of a database, or all if that is empty, and the summaries of the
/// tables with `storage_ids`.
async fn fetch_object_statistics(
    client: &kv::Client,
    database: u32,
    object_ids: Vec<u64>,
    storage_ids: &[u64],
) -> SqlResult<Arc<ObjectStatistics>> {
    let analyze_summaries = statistics::summaries(client, storage_ids).await?;
    let counters = Totals::fetch(client, database, object_ids).await?;
    Ok(Arc::new(ObjectStatistics { counters, analyze_summaries }))
}

/// Returns a time in microseconds since 1970 as a timestamp, and `None` as NULL.
fn time_datum(micros: Option<u64>) -> Datum {
    micros.map_or(Datum::Null, |micros| Datum::TimestampTz(micros.cast_signed()))
}

/// Returns the value of `pg_stat_get_<statistic>(oid)` for a database; NULL for a statistic that is not tracked.
fn read_database_statistic(databases: &DatabaseStatistics, statistic: &str, oid: u32) -> Datum {
    if let Some(counter) = counter_named(statistic) {
        return counter_datum(counter, databases.counters.get(counter, oid));
    }

    match statistic {
        "db_stat_reset_time" => time_datum(databases.counters.get(Counter::ResetTime, oid)),
        // Conflicts with recovery occur only on a standby server.
        "db_conflict_all" => Datum::Int8(0),
        "db_numbackends" => Datum::Int4(databases.session_count_by_database.get(&oid).copied().unwrap_or(0)),
        _ => Datum::Null,
    }
}

/// The functions that read and reset the statistics, with the parts of the session that one call needs.
pub(super) struct StatisticsFunctions<'a> {
    session_statistics: &'a mut CumulativeStatistics,
    /// The current value of `stats_fetch_consistency`.
    fetch_consistency: &'a str,
    gateway: &'a Gateway,
    shared_catalog_cache: &'a LeasedCatalog,
    catalog: Arc<CatalogSnapshot>,
    database_oid: u32,
}

impl StatisticsFunctions<'_> {
    /// Returns the transaction's statistics, having discarded what was read under another `stats_fetch_consistency`.
    fn discard_stats_if_consistency_changed(&mut self) -> &mut CumulativeStatistics {
        let statistics = &mut *self.session_statistics;
        let consistency = self.fetch_consistency;
        if statistics.fetch_consistency != consistency {
            consistency.clone_into(&mut statistics.fetch_consistency);
            statistics.clear_snapshot();
        }
        statistics
    }

    /// Under `stats_fetch_consistency = snapshot`, fetches all statistics unless the transaction has them.
    async fn take_whole_snapshot(&mut self) -> SqlResult<()> {
        if self.fetch_consistency != "snapshot" || self.session_statistics.snapshot.taken_at_us.is_some() {
            return Ok(());
        }

        self.database_statistics().await?;
        self.all_object_statistics().await?;
        self.session_statistics.snapshot.taken_at_us = Some(self.gateway.now_us());
        Ok(())
    }

    /// Returns the statistics of the databases, from the snapshot or else from all nodes.
    async fn database_statistics(&mut self) -> SqlResult<Arc<DatabaseStatistics>> {
        if let Some(databases) = &self.session_statistics.snapshot.databases {
            return Ok(Arc::clone(databases));
        }

        let client = self.gateway.client().clone();
        let mut sessions = BTreeMap::new();
        // A session that moves is listed by two nodes for a moment.
        let listed = client.gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
        for database in BTreeMap::from_iter(listed.map(|session| (session.pid, session.database_id))).into_values() {
            *sessions.entry(database).or_default() += 1;
        }

        let counters = Totals::fetch(&client, SHARED_SCOPE, Vec::new()).await?;
        let databases = Arc::new(DatabaseStatistics { counters, session_count_by_database: sessions });
        Ok(Arc::clone(self.session_statistics.snapshot.databases.insert(databases)))
    }

    /// Returns the statistics of all objects, from the snapshot or else from all nodes.
    async fn all_object_statistics(&mut self) -> SqlResult<Arc<ObjectStatistics>> {
        if let Some(objects) = &self.session_statistics.snapshot.all_objects {
            return Ok(Arc::clone(objects));
        }

        let storage_ids = Vec::from_iter(self.catalog.tables().map(|table| table.storage_id));
        let objects =
            fetch_object_statistics(self.gateway.client(), self.database_oid, Vec::new(), &storage_ids).await?;
        Ok(Arc::clone(self.session_statistics.snapshot.all_objects.insert(objects)))
    }

    /// Returns statistics that include those of the object `oid`, from the snapshot or else from all nodes.
    async fn object_statistics(&mut self, oid: u32) -> SqlResult<Arc<ObjectStatistics>> {
        let table = self.catalog.table_with(oid).filter(|_| is_stored_relation(&self.catalog, oid)).cloned();
        let key = table.as_ref().map_or(oid, |table| table.id);
        let snapshot = &self.session_statistics.snapshot;
        if let Some(objects) = snapshot.single_objects.get(&key) {
            return Ok(Arc::clone(objects));
        }
        if snapshot.all_objects.is_some()
            || snapshot.single_objects.len() * DESCRIPTORS_PER_FETCH > self.catalog.descriptor_count()
        {
            return self.all_object_statistics().await;
        }

        let mut object_ids = vec![u64::from(key)];
        let mut storage_ids = Vec::new();
        if let Some(table) = &table {
            object_ids.push(table.contents_id());
            object_ids.extend(oids::indexes(table).map(|(index_oid, _)| u64::from(index_oid)));
            storage_ids.push(table.storage_id);
        }

        let objects =
            fetch_object_statistics(self.gateway.client(), self.database_oid, object_ids, &storage_ids).await?;
        self.session_statistics.snapshot.single_objects.insert(key, Arc::clone(&objects));
        Ok(objects)
    }

    /// Returns whether the object `oid` has statistics. One that the open transaction has dropped still has them.
    fn has_statistics(&self, oid: u32) -> bool {
        object_exists(&self.catalog, oid) || object_exists(&self.shared_catalog_cache.of(self.database_oid), oid)
    }

    /// Evaluates the function `pg_stat_get_<statistic>`. Returns NULL for a statistic that is not tracked.
    pub(crate) async fn eval_stat_get(&mut self, statistic: &str, arguments: &[Datum]) -> SqlResult<Datum> {
        let oid = match arguments {
            _ if statistic == "subscription_stats" => {
                let error = SqlError::unsupported("the function pg_stat_get_subscription_stats");
                return Err(error.with_hint("Read the view pg_stat_subscription_stats."));
            }
            _ if statistic.starts_with("backend_") => {
                let error = SqlError::unsupported(format!("the function pg_stat_get_{statistic}"));
                return Err(error.with_hint("Read the view pg_stat_activity."));
            }
            [Datum::Oid(oid)] => *oid,
            [] if statistic == "snapshot_timestamp" => {
                return Ok(time_datum(self.discard_stats_if_consistency_changed().snapshot.taken_at_us));
            }
            _ => return Ok(Datum::Null),
        };

        // The entries that index scans read are not counted.
        if statistic.ends_with("tuples_returned")
            && !statistic.starts_with("db_")
            && self.catalog.by_id(oid).is_none()
            && self.has_statistics(oid)
        {
            return Ok(Datum::Null);
        }

        // The `xact_` functions show this session's own counts, and need no snapshot.
        if let Some(counter) = statistic.strip_prefix("xact_").and_then(counter_named) {
            let count = self.session_statistics.counters.get(counter, oid);
            return Ok(counter_datum(counter, count.filter(|_| object_exists(&self.catalog, oid))));
        }

        // With `stats_fetch_consistency = cache`, a value stays the same once the transaction has read it.
        let key = (oid, statistic.to_owned());
        if let Some(cached) = self.discard_stats_if_consistency_changed().cached_values.get(&key) {
            return Ok(cached.clone());
        }

        self.take_whole_snapshot().await?;
        let value = if statistic.starts_with("db_") {
            let databases = self.database_statistics().await?;
            read_database_statistic(&databases, statistic, oid)
        } else {
            let objects = self.object_statistics(oid).await?;
            self.read_object_statistic(&objects, statistic, oid)
        };

        let statistics = self.discard_stats_if_consistency_changed();
        if statistics.fetch_consistency == "cache" && statistics.cached_values.len() < MAX_CACHED_STATISTICS_VALUES {
            statistics.cached_values.insert(key, value.clone());
        }
        Ok(value)
    }

    /// Like [`read_database_statistic`], for a table, an index or a function.
    fn read_object_statistic(&self, objects: &ObjectStatistics, statistic: &str, oid: u32) -> Datum {
        if let Some(counter) = counter_named(statistic) {
            // A counter that only this session has begun to count is 0 rather than missing.
            let is_counting = || self.session_statistics.counters.get(counter, oid).map(|_| 0);
            let count = objects.counters.get(counter, oid).or_else(is_counting);
            return counter_datum(counter, count.filter(|_| self.has_statistics(oid)));
        }

        let catalog = &self.catalog;
        let table = catalog.by_id(oid);
        let summary = table.and_then(|table| objects.analyze_summaries.get(&table.storage_id));
        let analysed = |automatic: bool| {
            let summary = summary.filter(|summary| summary.automatic == automatic && summary.analysed_us > 0);
            time_datum(summary.map(|summary| summary.analysed_us))
        };

        match statistic {
            "live_tuples" => {
                let counted = table.and_then(|table| objects.counters.get(Counter::LiveRows, table.contents_id()));
                counter_datum(Counter::LiveRows, summary.map(|summary| summary.latest_size().0).or(counted))
            }
            "last_analyze_time" => analysed(false),
            "last_autoanalyze_time" => analysed(true),
            _ => Datum::Null,
        }
    }

    /// Implements `pg_stat_have_stats(kind, database, object)`. Fails with 22023 for an unknown kind.
    pub(crate) async fn pg_stat_have_stats(&mut self, arguments: &[Datum]) -> SqlResult<Datum> {
        if !self.catalog.is_superuser() {
            return Err(denied("permission denied for function pg_stat_have_stats"));
        }

        let [database, object] = [1, 2].map(|at: usize| arguments.get(at).and_then(Datum::as_i64).unwrap_or(0) as u32);
        let Some(Datum::Text(kind)) = arguments.first() else { return Ok(Datum::Null) };
        let is_this_database = database == self.database_oid;
        Ok(Datum::Bool(match kind.as_str().to_lowercase().as_str() {
            "database" => object == 0 && self.catalog.database_by_id(database).is_some(),
            "relation" => is_this_database && self.catalog.object(object).is_none() && self.has_statistics(object),
            "function" => {
                is_this_database && !self.eval_stat_get("function_calls", &[Datum::Oid(object)]).await?.is_null()
            }
            "replslot" => false,
            "subscription" => self.catalog.subscriptions().any(|(subscription, _)| subscription.id == object),
            server_kind if SERVER_WIDE_STATS_KINDS.contains(&server_kind) => true,
            _ => sql_bail!(INVALID_PARAMETER_VALUE, "invalid statistics kind: \"{}\"", kind.as_str()),
        }))
    }

    /// Runs `pg_stat_reset()`, `pg_stat_reset_single_…(oid)`, `pg_stat_reset_shared(target)` or
    /// `pg_stat_statements_reset(role, database, query id)` on all nodes.
    /// Fails with 42501 unless the user is a superuser.
    pub(crate) async fn reset_statistics(&self, name: &str, arguments: &[Datum]) -> SqlResult<()> {
        if !self.catalog.is_superuser() {
            return Err(denied(format!("permission denied for function {name}")));
        }

        let of_database = CountersRequest { database_id: self.database_oid, ..CountersRequest::default() };
        let request = match Vec::from_iter(arguments.iter().filter_map(Datum::as_i64))[..] {
            [role, database, query_id] => {
                let role_oid = role as u32;
                let database_oid = database as u32;
                Body::Statements(StatementsRequest { role_oid, database_oid, query_id, reset: true, by_plan: false })
            }
            [oid] => Body::Counters(CountersRequest { reset_oid: oid as u32, ..of_database }),
            _ if let [Datum::Text(target)] = arguments => {
                Body::Counters(CountersRequest { reset_oid: shared_stats_view_oid(target.as_str())?, ..of_database })
            }
            _ => Body::Counters(CountersRequest { reset: true, ..of_database }),
        };

        let client = self.gateway.client().clone();
        client.ask_gateways(request).await?;
        Ok(())
    }
}

impl TransactionAccess<'_> {
    pub(super) fn statistics_functions(&mut self) -> StatisticsFunctions<'_> {
        StatisticsFunctions {
            catalog: self.snapshot(),
            session_statistics: &mut self.transaction.cumulative,
            fetch_consistency: self.settings.show(FETCH_CONSISTENCY_SETTING).unwrap_or_default(),
            gateway: self.gateway,
            shared_catalog_cache: self.catalog,
            database_oid: self.backend.database.id,
        }
    }
}
