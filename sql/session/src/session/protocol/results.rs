//! Takes a started portal's rows from their source, in batches, and completes its statement.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;
use gateway::thread;

use super::step::{RowBatch, Step};
use crate::{
    keyplan::run::RangePage,
    session::{
        Session,
        state::{CommandTag, Portal, PortalState, RowSource, RunningStatement, TransactionState},
    },
};

/// The number of rows after which a simple range scan moves from the async task to the session's dedicated thread.
/// There, admission control limits its CPU use.
const LONG_SCAN_THRESHOLD_ROWS: u64 = 2048;

impl Session {
    /// Returns a portal's next protocol response; `None` if this Execute has no more. `left` is the remaining row
    /// limit.
    pub(crate) async fn advance_portal(
        &mut self,
        portal: &mut Portal,
        left: &mut Option<u64>,
    ) -> SqlResult<Option<Step>> {
        loop {
            let running = match &mut portal.progress {
                PortalState::Running(running) => running,
                PortalState::Done(tag) if tag.is_empty() => return Ok(Some(Step::Empty)),
                PortalState::Done(tag) => return Ok(Some(Step::Done(tag.clone()))),
                PortalState::New | PortalState::Failed => {
                    return Err(SqlError::internal("a portal was read that does not run"));
                }
            };

            // Send a batch that is ready. Rows beyond the limit stay queued for the next Execute.
            if let Some(mut batch) = running.ready_batches.pop_front() {
                if batch.is_empty() {
                    continue;
                }
                if *left == Some(0) {
                    running.ready_batches.push_front(batch);
                    return Ok(Some(Step::Suspended));
                }
                if let Some(left) = left {
                    let rest = batch.split_off(*left as usize);
                    *left -= batch.len() as u64;
                    if !rest.is_empty() {
                        running.ready_batches.push_front(rest);
                    }
                }
                running.sent_row_count += batch.len() as u64;
                return Ok(Some(Step::Rows(batch)));
            }

            if *left == Some(0) {
                return Ok(Some(Step::Suspended));
            }

            let single = running.is_autocommit;
            if running.is_drained || matches!(running.row_source, RowSource::Nothing) {
                return self.finish_portal(portal).await.map(Some);
            }
            match self.fetch_from_source(portal, *left).await {
                Ok(Some(step)) => return Ok(Some(step)),
                Ok(None) => {}
                Err(error) => {
                    let error = self.snapshot().redacted(error);
                    self.abort_after_error(single);
                    return Err(error);
                }
            }
        }
    }

    /// Queues the next batch of a key plan's scan for the client. Returns false if no such scan is running.
    pub(crate) async fn queue_next_scan_batch(&mut self, running: &mut RunningStatement) -> SqlResult<bool> {
        let page = match &mut running.row_source {
            RowSource::Range(range) => self.guard().run(range.next()).await?,
            RowSource::Index(index) => self.guard().run(index.next()).await?.map(RangePage::Computed),
            _ => return Ok(false),
        };

        // The rows may reach the client only if their table's definition was still current after the read.
        if self.state.transaction.check_schema_current(&self.catalog).is_err() {
            self.recheck_schema().await?;
        }
        let shape = Arc::clone(&running.row_shape);
        let batches = &mut running.ready_batches;
        match page {
            Some(RangePage::Stored(rows)) => batches.push_back(RowBatch::from_stored_rows(shape, rows)),
            Some(RangePage::Computed(rows)) => batches.push_back(RowBatch::from_datums(shape, rows.count, rows.datums)),
            None => running.row_source = RowSource::Nothing,
        }
        Ok(true)
    }

    /// Fetches more rows from a running portal's source into its ready batches. A query computes at most `max_rows`.
    fn fetch_from_source<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        max_rows: Option<u64>,
    ) -> BoxFuture<'a, SqlResult<Option<Step>>> {
        Box::pin(async move {
            let PortalState::Running(running) = &mut portal.progress else { return Ok(None) };
            // A long scan moves to the session's dedicated thread, where admission control limits its CPU use.
            if running.sent_row_count >= LONG_SCAN_THRESHOLD_ROWS
                && matches!(running.row_source, RowSource::Range(_) | RowSource::Index(_))
            {
                thread::enter().await?;
                self.guard().check(0)?;
            }

            match &mut running.row_source {
                RowSource::Nothing => {}
                RowSource::Query(_) | RowSource::Cursor { .. } => {
                    thread::enter().await?;
                    let fetch_outcome = self
                        .fetch_batch(running, max_rows, &portal.formats)
                        .and_then(|()| self.continue_fetch(running, &portal.formats));

                    // A statement that may not go on at once gives back its unused sequence values.
                    let pauses = fetch_outcome.is_err() || running.is_drained || max_rows.is_some();
                    let access = self.transaction();
                    let follow_up =
                        if pauses { access.return_unused_sequence_values() } else { access.guard().check(0) };
                    fetch_outcome?;
                    follow_up?;
                }
                RowSource::CopyIn => return Err(SqlError::internal("COPY's rows have not ended")),
                RowSource::Range(_) | RowSource::Index(_) => _ = self.queue_next_scan_batch(running).await?,
                RowSource::CopyOut(copy) => {
                    let step = copy.next_step(self).await?;
                    if step.is_none() {
                        running.tag = CommandTag::Fixed(format!("COPY {}", copy.row_count));
                        running.row_source = RowSource::Nothing;
                    }
                    return Ok(step);
                }
            }
            Ok(None)
        })
    }

    /// Completes a statement that has returned all its rows, and returns its final protocol response.
    async fn finish_portal(&mut self, portal: &mut Portal) -> SqlResult<Step> {
        let PortalState::Running(running) = &mut portal.progress else {
            return Err(SqlError::internal("a portal ended twice"));
        };
        let tag = running.command_tag_text();
        let single = running.is_autocommit;
        match portal.cursor {
            // A cursor stays open, because a later FETCH may move back.
            Some(_) => {
                running.is_drained = false;
                running.sent_row_count = 0;
            }
            None => portal.progress = PortalState::Done(tag.clone().unwrap_or_default()),
        }

        // An autocommit SELECT commits here, after its last row. A write has already committed before sending rows.
        // The statements after a query AS OF SYSTEM TIME get a new transaction.
        let is_last = single || portal.plan.is_query_as_of();
        if is_last && matches!(self.state.transaction.state, TransactionState::Open(_)) {
            self.commit().await?;
        }

        if let (Some(run), Some(tag)) = (portal.counted_run.take(), &tag) {
            run.record_statistics(self, tag);
        }
        Ok(tag.map_or(Step::Empty, Step::Done))
    }
}
