//! The standing task that analyses the tables which this gateway's sessions have changed.

use std::{sync::Arc, time::Duration};

use catalog::{LeasedCatalog, RelationId, error::SqlResult, user_types};
use futures::FutureExt;
use kv::JobKind;

use super::{AnalyzeOptions, Statistics, URGENT_ROWS, analysis::AutomaticEvaluator};
use crate::counters::Counter;

/// The interval between checks for changed tables, like PostgreSQL's `autovacuum_naptime`.
const NAP: Duration = Duration::from_secs(60);

/// A table is analysed again after this many row changes plus a tenth of its rows, as in PostgreSQL's autovacuum.
const LEAST_CHANGES: u64 = 50;

impl Statistics {
    /// Analyses changed tables, one at a time, in an endless loop.
    pub async fn keep_fresh(self: Arc<Self>, catalog: Arc<LeasedCatalog>) {
        loop {
            futures::future::select(self.clock.sleep(NAP), std::pin::pin!(self.analyze_requested.notified())).await;
            let missing = std::mem::take(&mut *self.tables_without_stats.lock());
            // A standby gets its statistics from its source.
            if catalog.is_standby() {
                continue;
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

            for table in candidates {
                let changes = self.counters.of(table.database).get(Counter::Unanalysed, table.oid);
                let changes = if missing.contains(&table) { changes.max(LEAST_CHANGES) } else { changes };
                if let Err(error) = self.analyze_if_stale(table, changes, &catalog).await {
                    tracing::debug!(?table, %error, "a table was not analysed");
                }
            }
        }
    }

    async fn analyze_if_stale(
        self: &Arc<Self>,
        id: RelationId,
        changes: u64,
        catalog: &LeasedCatalog,
    ) -> SqlResult<()> {
        let Some(beyond) = changes.checked_sub(LEAST_CHANGES) else { return Ok(()) };
        let Some(home) = catalog.loaded(id.database) else { return Ok(()) };
        let Some(table) = home.by_id(id.oid).cloned() else { return Ok(()) };
        let rows = self.of_table(id.database, &table).await?.map_or(0, |statistics| statistics.summary.rows);
        if beyond < rows / 10 {
            return Ok(());
        }

        // After a bulk load, even a recent analysis by another node is outdated.
        let interval = if changes >= (rows / 2).max(URGENT_ROWS) { Duration::ZERO } else { NAP };
        let job = self.client.start_exclusive_job(JobKind::Statistics, table.rows().start, interval).await;
        let Some(job) = job else { return Ok(()) };

        let statistics = Arc::clone(self);
        let database = id.database;
        let options = AnalyzeOptions::for_auto_analyze(home);
        let evaluator = AutomaticEvaluator::new(Arc::clone(&self.clock), options.format_as_owner(&table));
        let analysis = async move {
            statistics.analyze_in_job(&table, &options, Some(&evaluator), Some(job)).await?;
            statistics.analyze_hierarchy(&table, &options).await?;
            crate::counters::clear_modified_rows(&statistics.client, id).await
        };
        let analysis = user_types::in_session(database, analysis);

        let Some(background) = &self.background_runtime else { return analysis.await };
        // Dropping the `result` handle cancels the analysis.
        let (analysis, result) = analysis.remote_handle();
        background.spawn(analysis);
        result.await
    }
}
