//! The jobs of the automatic ANALYZE. The subject of one is its table's storage id.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use catalog::{LeasedCatalog, error::SqlResult};
use futures::{StreamExt, stream};
use kv::JobKind;
use table::statistics::{StaleTable, Statistics};

use crate::{
    Gateway,
    jobs::{BatchEnd, JobService, JobSpec, JobWork, RunningJob},
};

/// The name of the standing task.
pub(crate) const TASK_NAME: &str = "statistics";

/// Returns the service that analyses the tables which this gateway's sessions have changed, one at a time.
pub(crate) fn service(gateway: Weak<Gateway>, statistics: Arc<Statistics>, catalog: Arc<LeasedCatalog>) -> JobService {
    let spec = |stale: StaleTable| JobSpec {
        subject: stale.table.storage_id,
        key: stale.table.rows().start,
        database: stale.database,
        interval: stale.interval,
        ..JobSpec::default()
    };
    let due = stream::unfold((gateway, statistics, catalog), move |(gateway, statistics, catalog)| async move {
        let due = Vec::from_iter(statistics.next_stale_tables(&catalog).await.into_iter().map(spec));
        (gateway.strong_count() > 0).then_some((due, (gateway, statistics, catalog)))
    });

    JobService {
        kind: JobKind::Statistics,
        task_name: TASK_NAME,
        max_running: 1,
        max_retries: Some(0),
        due: due.boxed(),
        new_work: Box::new(|| Box::new(Analysis)),
    }
}

/// An analysis has one batch, because its sample is in memory.
struct Analysis;

#[async_trait]
impl JobWork for Analysis {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        let catalog = gateway.database_catalog(job.database()).await?;
        let Some(table) = catalog.table_with_storage(job.subject()).cloned() else {
            return Ok(BatchEnd::Obsolete("the table was dropped, truncated or rewritten"));
        };

        job.progress().update_status(|status| status.done = 0);
        gateway.statistics().analyze_automatically(catalog, table, Arc::clone(job.progress())).await?;
        Ok(BatchEnd::Done)
    }
}
