//! Deletes garbage: the rows and index entries that no commit has made visible, such as those of a bulk load whose DDL
//! has failed, and those of temporary tables. Each piece of garbage has a durable cleanup record, called a *note*. What
//! was dropped after a commit belongs to the [past](crate::past) instead.
//!
//! ```text
//!   normally              the transaction ends ─► wait ─► its gateway deletes the keys and the note
//!   if that gateway died  a durable job finds the note ─► publishes the catalog ─► waits ─► deletes keys and note
//! ```
//!
//! The wait is needed because a KV client may still read those keys to learn whether its commit succeeded.
//!
//! PD decides when a gateway is dead, and that gateway's commits are refused from then on. So a catalog that is loaded
//! afterwards contains all schema changes of the dead gateway. Such a gateway may only be paused or cut off, and its
//! sessions may go on. So the rows of its temporary tables stay until its process is known to have ended.
//!
//! A gateway deletes its garbage with one task, in batches. Each batch is a background job, and scans the locks of the
//! whole SQL keyspace once.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use catalog::{
    error::SqlResult,
    garbage::{self, Garbage, GarbageRecord},
    store,
};
use futures::{FutureExt, StreamExt, stream};
use kv::{JobKind, Supervise};
use proto::wire::StoreState;

use crate::{
    Gateway,
    config::GatewayConfig,
    jobs::{BatchEnd, JobService, JobSpec, JobWork, RunningJob},
    temporary::TemporaryStorage,
};

/// The name of the standing task that deletes the garbage of dead gateways.
pub(crate) const TASK_NAME: &str = "abandoned data";
/// The delay before the keys of an abandoned table or index are deleted. For up to [`kv::COMMIT_MEMORY`], a KV client may
/// still read them to find out whether its commit succeeded. Three seconds are added for clock drift and slow requests.
const AGE: Duration = kv::COMMIT_MEMORY.saturating_add(Duration::from_secs(3));
/// The pause before a deletion that could not begin is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// How often a gateway looks for abandoned tables and indexes that a dead gateway did not get to delete.
pub const SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of key ranges deleted in one batch. They share one scan for leftover transaction locks.
pub(crate) const BATCH_MAX: usize = 256;
/// Deletions are batched together if they fall due within this time of the earliest.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

/// The queue of temporary or abandoned tables and indexes whose keys this gateway must delete.
#[derive(Default)]
pub struct GarbageQueue {
    /// The tables and indexes being bulk-loaded by DDL that has neither committed nor rolled back yet.
    pub unpublished: BTreeSet<Garbage>,
    /// The tables and indexes, oldest first, each with the earliest time at which it may be deleted.
    entries: VecDeque<(kv::Instant, Garbage)>,
    has_worker: bool,
    pub(crate) temporary: TemporaryStorage,
}

impl GarbageQueue {
    /// Queues tables and indexes for deletion at the time `due`. Returns `true` if the caller must start the
    /// background task that deletes them.
    fn push(&mut self, all: Vec<Garbage>, due: kv::Instant) -> bool {
        self.entries.extend(all.into_iter().map(|garbage| (due, garbage)));
        !self.entries.is_empty() && !std::mem::replace(&mut self.has_worker, true)
    }

    /// Returns when the next deletion is due. `None` means that the queue is empty and the background task must exit.
    fn next_due(&mut self) -> Option<kv::Instant> {
        self.has_worker = !self.entries.is_empty();
        self.entries.front().map(|(due, ..)| *due)
    }

    /// Removes and returns the next batch of tables and indexes whose deletion is due at `now`.
    fn take_due(&mut self, now: kv::Instant) -> Vec<Garbage> {
        let count = self.entries.iter().take(BATCH_MAX).take_while(|(due, _)| *due <= now).count();
        self.entries.drain(..count).map(|(_, garbage)| garbage).collect()
    }
}

/// Deletes the keys of the queued tables and indexes, until the queue is empty or the gateway is dropped.
async fn delete_queued(gateway: Weak<Gateway>, GatewayConfig { client, clock, .. }: GatewayConfig) {
    while let Some(due) = gateway.upgrade().and_then(|gateway| gateway.garbage().next_due()) {
        let until = (due + BATCH_WINDOW).max(clock.now());
        clock.sleep(until.since(clock.now())).await;
        let Some(batch) = gateway.upgrade().map(|gateway| gateway.garbage().take_due(until)) else { return };
        while garbage::delete(&client, &batch).await.is_err() {
            clock.sleep(RETRY_PAUSE).await;
        }
    }
}

/// Returns the service that deletes the garbage which dead gateways have left.
pub(crate) fn service(gateway: Weak<Gateway>, config: GatewayConfig) -> JobService {
    let due = stream::unfold((gateway, config), |(gateway, config)| async move {
        config.clock.sleep(SWEEP_PAUSE).await;
        let notes = gateway.upgrade()?.find_orphaned_garbage().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "garbage of gateways that are gone was not looked for");
            BTreeSet::new()
        });
        Some((Vec::from_iter((!notes.is_empty()).then(JobSpec::default)), (gateway, config)))
    });

    JobService {
        kind: JobKind::AbandonedData,
        task_name: TASK_NAME,
        max_running: 1,
        max_retries: None,
        due: due.boxed(),
        new_work: Box::new(|| Box::new(AbandonedData)),
    }
}

/// The job needs no position, because each note goes with its keys.
struct AbandonedData;

#[async_trait]
impl JobWork for AbandonedData {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        let notes = gateway.find_orphaned_garbage().await?;
        // A dead node may have committed a schema change without publishing it.
        gateway.publish(store::version(&gateway.client().begin().await?).await?.into()).await?;
        gateway.config().clock.sleep(AGE).await;

        for note in notes {
            garbage::delete_abandoned(gateway.client(), note, job.progress()).await?;
        }
        Ok(BatchEnd::Done)
    }
}

impl Gateway {
    /// Writes a cleanup record for a table or index that is about to be bulk-loaded. If the DDL never commits, the
    /// record makes sure that the loaded keys are deleted.
    pub async fn note_garbage(&self, filled: Garbage) -> SqlResult<()> {
        if !filled.is_temporary() && !self.garbage().unpublished.contains(&filled) {
            garbage::note(self.client(), self.id(), filled).await?;
        }
        self.garbage().unpublished.insert(filled);
        Ok(())
    }

    /// Cancels the cleanup of bulk-loaded tables and indexes, because their DDL has committed and their data must be
    /// kept. The stored cleanup records are removed in the background.
    pub fn forget_garbage(self: &Arc<Self>, storage_ids: Vec<u64>, indexes: Vec<(u64, u32)>) {
        let storage = storage_ids.into_iter().map(Garbage::Storage);
        let indexes = indexes.into_iter().map(|(storage_id, index)| Garbage::Index(storage_id, index));
        let mut published = Vec::new();
        for id in storage.chain(indexes) {
            if self.garbage().unpublished.remove(&id) && !id.is_temporary() {
                published.push(id);
            }
        }
        if published.is_empty() {
            return;
        }

        let client = self.client().clone();
        let forget = async move {
            if let Err(error) = garbage::forget(&client, &published).await {
                // Only log the failure. A leftover cleanup record is harmless: the cleanup never deletes a table or
                // index that is in the catalog.
                tracing::warn!(?published, %error, "a note about published rows was not taken back");
            }
        };
        self.config().spawn.spawn(forget.boxed());
    }

    /// Deletes, in the background, all keys under these storage ids (key prefixes), which no committed table has used.
    pub fn collect(self: &Arc<Self>, storage_ids: Vec<u64>) {
        self.schedule_deletion(storage_ids.into_iter().map(Garbage::Storage).collect());
    }

    /// Deletes the entries of indexes that no commit has made visible, in the background. Each index is given as (table's
    /// storage id, index id).
    pub fn collect_indexes(self: &Arc<Self>, indexes: Vec<(u64, u32)>) {
        self.schedule_deletion(
            indexes.into_iter().map(|(storage_id, index)| Garbage::Index(storage_id, index)).collect(),
        );
    }

    pub(crate) fn schedule_deletion(self: &Arc<Self>, mut all: Vec<Garbage>) {
        for garbage in &all {
            self.garbage().unpublished.remove(garbage);
        }

        // Temporary tables are deleted many at a time, once their sessions have released them.
        all.retain(|garbage| !(matches!(garbage, Garbage::Storage(_)) && garbage.is_temporary()));
        let must_start_worker = self.garbage().push(all, self.config().clock.now() + AGE);
        if must_start_worker {
            let gateway = Arc::downgrade(self);
            let config = self.config().clone();
            let delete = move || delete_queued(gateway.clone(), config.clone());
            self.config().spawn.spawn_restartable_bulk("garbage", delete);
        }
    }

    /// Returns the ids of the gateways whose processes are running. `None` unless all nodes answer, because the
    /// sessions of a silent node may still be running.
    pub async fn running_gateways(&self) -> SqlResult<Option<BTreeSet<u64>>> {
        let stores = self.config().pd.stores().await?.into_iter().filter_map(|status| status.store);
        let answers = self.client().gateways().await?;

        let has_answered = |store: u64| answers.iter().any(|(id, answer)| id.0 == store && answer.gateway_id != 0);
        let is_complete =
            stores.filter(|store| store.state() != StoreState::Removed).all(|store| has_answered(store.id));
        Ok(is_complete.then(|| answers.iter().map(|(_, answer)| answer.gateway_id).collect()))
    }

    /// Finds the garbage that dead gateways have left.
    async fn find_orphaned_garbage(&self) -> SqlResult<BTreeSet<GarbageRecord>> {
        let GatewayConfig { client, pd, .. } = self.config();
        let mut notes = BTreeSet::from_iter(garbage::notes(&client.begin().await?).await?);

        let mut dead_owners = BTreeSet::new();
        for owner in BTreeSet::from_iter(notes.iter().map(|note| note.owner)) {
            if owner != self.id() && !pd.gateway_alive(owner).await? {
                dead_owners.insert(owner);
            }
        }
        notes.retain(|note| dead_owners.contains(&note.owner));

        if notes.iter().any(|note| note.garbage.is_temporary()) {
            let running = self.running_gateways().await?;
            let has_ended = |owner: u64| running.as_ref().is_some_and(|running| !running.contains(&owner));
            notes.retain(|note| !note.garbage.is_temporary() || has_ended(note.owner));
        }
        Ok(notes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_worker_takes_bounded_batches_of_what_is_due() {
        let at = |seconds| kv::Instant::default() + Duration::from_secs(seconds);
        let mut queue = GarbageQueue::default();
        assert!(!queue.push(Vec::new(), at(1)));
        assert_eq!((0..400).filter(|id| queue.push(vec![Garbage::Storage(*id)], at(1))).count(), 1);

        assert!(!queue.push(vec![Garbage::Index(1, 2)], at(5)));
        assert_eq!([0, 1, 1, 1].map(|now| queue.take_due(at(now)).len()), [0, BATCH_MAX, 400 - BATCH_MAX, 0]);
        assert_eq!(queue.next_due(), Some(at(5)));
        assert_eq!(queue.take_due(at(5)), [Garbage::Index(1, 2)]);
        assert_eq!(queue.next_due(), None);

        assert!(queue.push(vec![Garbage::Storage(7)], at(9)), "the worker has ended");
    }
}
