//! Shows a schema change that reads a large table in `flaredb.jobs`. Unlike background jobs, it is not paced.

use catalog::{Table, error::SqlResult};
use gateway::{Gateway, backend::Backend, thread::yield_now};
use kv::{Job, JobKind};

/// The number of rows from which a scan is shown. Smaller ones would only crowd the history of jobs.
const LEAST_ROWS: u64 = 4096;

/// The progress of one scan. If it is dropped before [`ScanJob::succeed`], it ends with its statement's error.
pub(crate) struct ScanJob<'a> {
    gateway: &'a Gateway,
    backend: &'a Backend,
    table: &'a Table,
    kind: JobKind,
    index_name: String,
    unreported_rows: u64,
    job: Option<Job>,
}

impl Drop for ScanJob<'_> {
    fn drop(&mut self) {
        if let Some(job) = self.job.take() {
            self.backend.interrupt_job(job);
        }
    }
}

impl<'a> ScanJob<'a> {
    pub(crate) fn new(gateway: &'a Gateway, backend: &'a Backend, table: &'a Table, kind: JobKind) -> Self {
        ScanJob { gateway, backend, table, kind, index_name: String::new(), unreported_rows: 0, job: None }
    }

    /// Returns the job that builds the index `name`.
    pub(crate) fn of_index(gateway: &'a Gateway, backend: &'a Backend, table: &'a Table, name: &str) -> Self {
        let mut job = ScanJob::new(gateway, backend, table, JobKind::IndexBuild);
        name.clone_into(&mut job.index_name);
        job
    }

    /// Counts a batch of rows. It also yields, or a scan that never has to wait would not notice a cancel.
    pub(crate) async fn advance(&mut self, rows: usize) -> SqlResult<()> {
        let client = self.gateway.client();
        self.unreported_rows += rows as u64;
        if self.job.is_none() && self.unreported_rows >= LEAST_ROWS {
            let total = table::statistics::read(client, self.table.storage_id)
                .await?
                .map_or(0, |statistics| statistics.summary.rows);
            let job = client.jobs().start(self.kind, self.table.rows().start, total);
            job.update_status(|status| {
                status.index_name.clone_from(&self.index_name);
                status.database_id = self.backend.database.id;
            });
            self.job = Some(job);
        }

        if let Some(job) = &self.job {
            job.count_unpaced_batch(std::mem::take(&mut self.unreported_rows));
        }
        yield_now().await;
        Ok(())
    }

    pub(crate) fn succeed(mut self) {
        self.job.take().into_iter().for_each(Job::succeed);
    }
}
