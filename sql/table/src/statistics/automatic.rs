//! Finds the tables which this gateway's sessions have changed, and analyses them in the background.

use std::{sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot, LeasedCatalog, RelationId, Table,
    descriptor::annotation::{AnnotationKind, WHOLE},
    error::SqlResult,
    user_types,
};
use futures::FutureExt;
use kv::Job;

use super::{AnalyzeOptions, Statistics, URGENT_ROWS, analysis::AutomaticEvaluator};
use crate::counters::Counter;

/// The interval between checks for changed tables, like PostgreSQL's `autovacuum_naptime`.
const NAP: Duration = Duration::from_secs(60);

/// A table is analysed again after this many row changes plus a tenth of its rows, as in PostgreSQL's autovacuum.
const LEAST_CHANGES: u64 = 50;

/// A table whose statistics are outdated or missing.
pub struct StaleTable {
    /// The id of its database.
    pub database: u32,
    /// The table.
    pub table: Table,
    /// An analysis that has ended within this time is good enough.
    pub interval: Duration,
}

/// Returns false for a table with `autovacuum_enabled = off`.
pub fn is_analysed_automatically(table: &Table) -> bool {
    let mut parameters = table.annotations(AnnotationKind::Parameters, WHOLE);
    let value = parameters.find_map(|pair| pair.strip_prefix("autovacuum_enabled="));
    value.and_then(pg::parse::settings::parse_bool).unwrap_or(true)
}

impl Statistics {
    /// Waits for the next check, and returns the tables that are due for an analysis.
    pub async fn next_stale_tables(&self, catalog: &LeasedCatalog) -> Vec<StaleTable> {
        futures::future::select(self.clock.sleep(NAP), std::pin::pin!(self.analyze_requested.notified())).await;
        let missing = std::mem::take(&mut *self.tables_without_stats.lock());
        // A standby gets its statistics from its source.
        if catalog.is_standby() {
            return Vec::new();
        }

        let mut candidates = missing.clone();
        let uses = catalog.uses();
        for current in catalog.loaded_databases() {
            let database = current.database_id();
            let locked = uses.iter().map(|used| RelationId::from(used.table));
            let locked = locked.filter(|table| table.database == database).map(|table| table.oid).collect();
            let counters = self.counters.of(database);
            counters.prune(current, &locked);

            let changed = counters.oids_from(Counter::Unanalysed, LEAST_CHANGES);
            candidates.extend(changed.into_iter().map(|oid| RelationId { database, oid }));
        }

        let mut stale_tables = Vec::new();
        for table in candidates {
            let changes = self.counters.of(table.database).get(Counter::Unanalysed, table.oid);
            let changes = if missing.contains(&table) { changes.max(LEAST_CHANGES) } else { changes };
            match self.stale_table(table, changes, catalog).await {
                Ok(stale) => stale_tables.extend(stale),
                Err(error) => tracing::debug!(?table, %error, "the statistics of a table were not read"),
            }
        }
        stale_tables
    }

    async fn stale_table(
        &self,
        id: RelationId,
        changes: u64,
        catalog: &LeasedCatalog,
    ) -> SqlResult<Option<StaleTable>> {
        let Some(beyond) = changes.checked_sub(LEAST_CHANGES) else { return Ok(None) };
        let Some(table) = catalog.loaded(id.database).and_then(|home| home.by_id(id.oid).cloned()) else {
            return Ok(None);
        };
        if !is_analysed_automatically(&table) {
            return Ok(None);
        }
        let rows = self.of_table(id.database, &table).await?.map_or(0, |statistics| statistics.summary.rows);

        // After a bulk load, even a recent analysis by another node is outdated.
        let interval = if changes >= (rows / 2).max(URGENT_ROWS) { Duration::ZERO } else { NAP / 2 };
        Ok((beyond >= rows / 10).then_some(StaleTable { database: id.database, table, interval }))
    }

    /// Analyses a table of the database `home` at the pace of `job`.
    pub async fn analyze_automatically(
        self: &Arc<Self>,
        home: Arc<CatalogSnapshot>,
        table: Table,
        job: Arc<Job>,
    ) -> SqlResult<()> {
        let statistics = Arc::clone(self);
        let id = home.relation_id(table.id);
        let options = AnalyzeOptions::for_auto_analyze(home);
        let evaluator = AutomaticEvaluator::new(Arc::clone(&self.clock), options.format_as_owner(&table));
        let analysis = async move {
            statistics.analyze_in_job(&table, &options, Some(&evaluator), Some(&job)).await?;
            statistics.analyze_hierarchy(&table, &options).await?;
            crate::counters::clear_modified_rows(&statistics.client, id).await
        };
        let analysis = user_types::in_session(id.database, analysis);

        let Some(background) = &self.background_runtime else { return analysis.await };
        // Dropping the `result` handle cancels the analysis.
        let (analysis, result) = analysis.remote_handle();
        background.spawn(analysis);
        result.await
    }
}
