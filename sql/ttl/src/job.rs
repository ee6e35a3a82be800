//! One pass over a table. A batch that cannot be deleted is halved until the rows at fault are found. Those are left
//! for the next pass.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use async_trait::async_trait;
use bytes::Bytes;
use catalog::{
    error::SqlResult,
    types::{Datum, FormatSettings},
    user_types,
};
use futures::FutureExt;
use gateway::{
    Gateway,
    jobs::{BatchEnd, JobWork, RunningJob},
    thread,
};
use kv::{Job, ScanOptions};
use replication::subscription::state;
use session::SqlNode;
use table::{codec::TableCodec, expression::Expression, read::long_values::decode_fetching};

use crate::{
    deletion::{self, DeletionOutcome, RowKey},
    policy::TtlPolicy,
};

/// What has failed on one node since its start.
#[derive(Debug, Default)]
pub struct FailureCounts {
    /// The jobs that have ended with an error.
    pub jobs: AtomicU64,
    /// The rows that were left for the next job. Each job counts them again.
    pub rows: AtomicU64,
}

/// Deletes the expired rows of the table that is the job's subject, unless that has got other storage. A batch is one
/// page.
pub(crate) struct ExpiryJob {
    pub node: Arc<SqlNode>,
    pub failures: Arc<FailureCounts>,
}

#[async_trait]
impl JobWork for ExpiryJob {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        let catalog = gateway.database_catalog(job.database()).await?;
        let database = catalog.database_by_id(job.database()).filter(|database| !database.are_jobs_paused());
        let storage_id = proto::keyspace::user_table(&job.progress().status().key);
        let table = database.zip(storage_id.and_then(|storage_id| catalog.table_with_storage(storage_id)));
        let Some(policy) = table.and_then(|(database, table)| TtlPolicy::of(&catalog, database, table.id)) else {
            return Ok(BatchEnd::Obsolete("the table was dropped or rewritten, or its TTL was removed or paused"));
        };

        let page = process_page(&self.node, job.progress(), &policy, job.position(), &self.failures);
        let Some(next) = user_types::in_session(job.database(), page.boxed()).await? else { return Ok(BatchEnd::Done) };
        job.set_position(next);
        Ok(BatchEnd::More)
    }

    fn report_failure(&self) {
        self.failures.jobs.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns why no row of the table may be deleted, if there is a reason.
async fn refusal_reason(gateway: &Gateway, policy: &TtlPolicy) -> SqlResult<Option<&'static str>> {
    // Either owner could have triggers that would run with the rights of the other.
    if policy.owner != policy.expression_owner {
        return Ok(Some("the partition and the table with the expiration expression have different owners"));
    }
    if policy.owner != policy.code_owner {
        return Ok(Some("the partition's owner has more rights than the owner of its partitioned table"));
    }

    // A subscriber lags. It could delete a row whose life the publisher has extended, and would then skip that update.
    let catalog = gateway.database_catalog(policy.database.id).await?;
    let subscriptions = Vec::from_iter(catalog.subscriptions().map(|(object, _)| object.id));
    for id in subscriptions {
        let txn = gateway.client().begin().await?;
        let targets = state::tables(&txn, id).await?;
        if catalog.upwards(policy.table.id).any(|table| targets.iter().any(|target| target.table == table.id)) {
            return Ok(Some("the table belongs to a subscription"));
        }
    }
    Ok(None)
}

/// Deletes the expired rows of the page at the key `start`. Returns where to go on; `None` at the end of the table.
async fn process_page(
    node: &Arc<SqlNode>,
    job: &Job,
    policy: &Arc<TtlPolicy>,
    start: Bytes,
    failures: &FailureCounts,
) -> SqlResult<Option<Bytes>> {
    if let Some(reason) = refusal_reason(node.gateway(), policy).await? {
        job.skip_after(reason);
        return Ok(None);
    }

    let clock = &node.gateway().config().clock;
    let scan = scan_page(Arc::clone(node.gateway()), Arc::clone(policy), start.clone());
    let (keys, next) = job.batch(thread::drive(scan.boxed())).await?;

    let mut batches = Vec::from_iter(keys.chunks(policy.delete_batch_size as usize).rev());
    while let Some(batch) = batches.pop() {
        let began = clock.now();
        let deletion = deletion::run(Arc::clone(node), Arc::clone(policy), batch.to_vec());
        match job.batch(thread::drive(deletion.boxed())).await? {
            DeletionOutcome::Deleted(rows) => {
                job.advance(rows.into());
                if let Some(pause) = (policy.time_per_row * rows).checked_sub(clock.now().since(began)) {
                    clock.sleep(pause).await;
                }
            }
            DeletionOutcome::PolicyChanged => return Ok(Some(start)),
            DeletionOutcome::Failed(error) if batch.len() == 1 => {
                failures.rows.fetch_add(1, Ordering::Relaxed);
                job.skip_after(error);
            }
            DeletionOutcome::Failed(_) => batches.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
        }
    }
    Ok(next)
}

/// Reads the page at the key `start`. Returns the keys of its expired rows, and the start of the next page.
async fn scan_page(
    gateway: Arc<Gateway>,
    policy: Arc<TtlPolicy>,
    start: Bytes,
) -> SqlResult<(Vec<RowKey>, Option<Bytes>)> {
    gateway.charge_task_to(policy.owner, &policy.database);
    let table = &policy.table;
    let txn = gateway.client().begin().await?;
    let limit = policy.select_batch_size.into();
    let mut range = table.rows();
    range.start = start;
    let mut scan = txn.scan(ScanOptions { range, limit, on_demand: true, ..ScanOptions::default() });

    let rows = loop {
        match scan.next_page().await? {
            Some(page) if page.rows.is_empty() => {}
            Some(page) => break page.rows,
            None => return Ok((Vec::new(), None)),
        }
    };

    let now_us = deletion::expiry_time_us(&gateway).await?;

    // The expression may be deep or slow, so it needs a session's thread.
    thread::enter().await?;
    let catalog = gateway.database_catalog(policy.database.id).await?;
    let condition = Expression::check(&policy.condition, &catalog.saying(table, &policy.condition))?;
    let settings = FormatSettings { now_us, ..FormatSettings::default() };
    let codec = TableCodec::new(table);
    let tested_columns = Vec::from_iter(condition.columns());

    let mut keys = Vec::new();
    for (key, value) in &rows {
        let row = decode_fetching(&txn, table, &codec, (&key[..], value), &tested_columns).await?;
        // If the expression fails for a row, its DELETE fails too, and reports the error.
        if !matches!(condition.eval(&row, &settings), Ok(Datum::Bool(false))) {
            keys.push(deletion::row_key(table, &codec, (key, value), &row, &settings)?);
        }
    }
    Ok((keys, rows.last().map(|(key, _)| [&key[..], &[0]].concat().into())))
}
