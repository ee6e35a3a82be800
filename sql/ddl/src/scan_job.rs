//! Shows a schema change that reads a large table in `flaredb.jobs`. Unlike background jobs, it is not paced.

use catalog::{Table, error::SqlResult};
use gateway::{Gateway, thread::yield_now};
use kv::{Job, JobKind};

/// The number of rows from which a scan is shown. Smaller ones would only crowd the history of jobs.
const LEAST_ROWS: u64 = 4096;

/// The progress of one scan. It counts as failed if it is dropped before [`ScanJob::succeed`].
pub(crate) struct ScanJob<'a> {
    gateway: &'a Gateway,
    table: &'a Table,
    kind: JobKind,
    unreported_rows: u64,
    job: Option<Job>,
}

impl<'a> ScanJob<'a> {
    pub(crate) fn new(gateway: &'a Gateway, table: &'a Table, kind: JobKind) -> Self {
        ScanJob { gateway, table, kind, unreported_rows: 0, job: None }
    }

    /// Counts a batch of rows. It also yields, or a scan that never has to wait would not notice a cancel.
    pub(crate) async fn advance(&mut self, rows: usize) -> SqlResult<()> {
        let client = self.gateway.client();
        self.unreported_rows += rows as u64;
        if self.job.is_none() && self.unreported_rows >= LEAST_ROWS {
            let total = table::statistics::read(client, self.table.storage_id)
                .await?
                .map_or(0, |statistics| statistics.summary.rows);
            self.job = Some(client.jobs().start(self.kind, self.table.rows().start, total));
        }

        if let Some(job) = &self.job {
            job.count_unpaced_batch(std::mem::take(&mut self.unreported_rows));
        }
        yield_now().await;
        Ok(())
    }

    pub(crate) fn succeed(self) {
        self.job.into_iter().for_each(Job::succeed);
    }
}
