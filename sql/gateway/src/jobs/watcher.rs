//! The standing task that finds the jobs without a live owner, and forgets those that have ended long ago.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use catalog::{
    error::SqlResult,
    store::{self, jobs},
};
use futures::future::{Either, select};
use proto::wire::{JobKind, JobState};

use super::{records::Jobs, running::HOLD_TIME};
use crate::Gateway;

/// How often a gateway asks PD which gateways live.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The longest time between two readings of the open jobs.
const READING_INTERVAL: Duration = Duration::from_mins(1);
/// How often a gateway looks for old records.
const FORGETTING_INTERVAL: Duration = Duration::from_hours(1);
/// How long the record of an ended job stays.
const HISTORY: Duration = HOLD_TIME.saturating_mul(7);

/// Watches the cluster's jobs. Ends when the gateway is dropped.
pub(crate) async fn watch_forever(gateway: Weak<Gateway>, jobs: Arc<Jobs>) {
    let clock = &jobs.config.clock;
    let mut known_gateways = Vec::new();
    let mut read_at = clock.now();
    let mut forgotten_at = clock.now();
    let mut must_read = true;

    while gateway.strong_count() > 0 {
        if let Ok(live_gateways) = jobs.config.pd.live_gateways().await {
            must_read |= known_gateways.iter().any(|known| !live_gateways.contains(known));
            known_gateways = live_gateways;
        }

        if must_read || clock.now().since(read_at) >= READING_INTERVAL {
            read_at = clock.now();
            must_read = jobs.find_unowned().await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the open jobs were not read");
                true
            });
        }

        if clock.now().since(forgotten_at) >= FORGETTING_INTERVAL {
            forgotten_at = clock.now();
            if let Err(error) = jobs.forget_old().await {
                tracing::debug!(%error, "the records of old jobs were not deleted yet");
            }
        }

        let requested = pin!(jobs.reading_requested.notified());
        must_read |= matches!(select(requested, clock.sleep(POLL_INTERVAL)).await, Either::Left(_));
        must_read |= !jobs.open.borrow().unowned.is_empty();
    }
}

impl Jobs {
    /// Offers the jobs without an owner to the runners. A flashback ends with its session instead. Returns whether there
    /// were any.
    async fn find_unowned(self: &Arc<Self>) -> SqlResult<bool> {
        self.read_open_jobs().await?;
        let unowned = self.open.borrow().unowned.clone();

        for key in unowned.iter().filter(|key| key.kind == JobKind::Flashback) {
            if let Ok(job) = self.claim(*key, None).await? {
                let error = "the statement was interrupted before its commit, and has changed nothing";
                job.end(JobState::Failed, Some(error)).await?;
            }
        }
        Ok(!unowned.is_empty())
    }

    async fn forget_old(&self) -> SqlResult<()> {
        let txn = self.config.client.begin().await?;
        let kept_from_ms = txn.start_ts().physical_ms().saturating_sub(HISTORY.as_millis() as u64);

        let is_recent = |ended: &jobs::JobRecord| ended.ended_ms >= kept_from_ms;
        self.unstored.lock().retain(|_, slot| slot.open.is_some() || slot.ended.as_ref().is_some_and(is_recent));
        for record in jobs::ended_jobs(&txn).await?.iter().filter(|record| !is_recent(record)) {
            jobs::delete_ended(&txn, record.key())?;
        }
        for record in jobs::open_jobs(&txn).await? {
            if record.status.state() == JobState::Paused && self.is_subject_gone(&record).await? {
                jobs::forget_paused(&txn, record.key()).await?;
            }
        }
        Ok(store::commit(&txn).await.map(drop)?)
    }

    async fn is_subject_gone(&self, record: &jobs::JobRecord) -> SqlResult<bool> {
        let database = record.status.database_id;
        if database == 0 || self.catalog.current().database_by_id(database).is_none() {
            return Ok(database != 0);
        }
        Ok(match record.status.kind() {
            JobKind::ExpiredRows => !self.catalog.load(database).await?.has(record.subject as u32),
            JobKind::Statistics => self.catalog.load(database).await?.table_with_storage(record.subject).is_none(),
            _ => false,
        })
    }
}
