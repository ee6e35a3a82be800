//! Deletes rows and index entries that nobody reads any more: dropped tables and indexes, what TRUNCATE left, what was filled
//! and not published.
//!
//! ```text
//!   the gateway that made the note    published everywhere ─► wait ─► keys deleted, note deleted; again until it succeeds
//!   any other, now and then           its gateway is gone ─► the catalog is published everywhere ─► wait ─► the same
//! ```
//!
//! The wait: nobody looks any more for the outcome of a commit among those keys. A gateway is gone when PD says so; what it
//! commits after that is refused, so the catalog that is loaded then has all that it has changed.
//!
//! A gateway deletes its garbage with one task, in batches: each batch is a background job, and scans the locks of the whole SQL keyspace.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use catalog::{
    error::SqlResult,
    garbage::{self, Garbage},
    store,
};
use futures::FutureExt;
use table::write::Isolation;

use crate::{backup_hold as hold, config::GatewayConfig, gateway::Gateway};

/// How old garbage is when it is deleted: [`kv::COMMIT_MEMORY`], and time for clocks that run at different speeds and for
/// requests on their way.
const AGE: Duration = kv::COMMIT_MEMORY.saturating_add(Duration::from_secs(3));
/// Between two looks for backups and snapshots that still need garbage.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Between two looks for garbage of others.
const SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// Key ranges that one scan of the locks serves.
const BATCH_MAX: usize = 256;
/// Garbage that comes within this time after the first of a batch joins that batch.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

/// The garbage that a gateway answers for. PURE.
#[derive(Default)]
pub(crate) struct GarbageQueue {
    /// Noted as possible garbage, and neither published nor given up.
    pub unpublished: BTreeSet<Garbage>,
    /// To be deleted, each with the time from which that is safe; oldest first. One entry for each durable note.
    waiting: VecDeque<(kv::Instant, Garbage)>,
    has_worker: bool,
}

impl GarbageQueue {
    /// Queues garbage that is deleted from `due` on. Returns whether the caller has to start the worker.
    fn push(&mut self, all: Vec<Garbage>, due: kv::Instant) -> bool {
        for garbage in all {
            self.unpublished.remove(&garbage);
            self.waiting.push_back((due, garbage));
        }
        !self.waiting.is_empty() && !std::mem::replace(&mut self.has_worker, true)
    }

    /// When the oldest garbage is due. `None` ends the worker.
    fn next_due(&mut self) -> Option<kv::Instant> {
        self.has_worker = !self.waiting.is_empty();
        self.waiting.front().map(|(due, _)| *due)
    }

    /// Takes the next batch of what is due at `now`.
    fn take(&mut self, now: kv::Instant) -> Vec<Garbage> {
        let count = self.waiting.iter().take(BATCH_MAX).take_while(|(due, _)| *due <= now).count();
        self.waiting.drain(..count).map(|(_, garbage)| garbage).collect()
    }
}

/// Waits until no backup may need garbage.
async fn wait_for_backups(client: &kv::Client, clock: &dyn kv::Clock) {
    while !matches!(hold::any(client).await, Ok(false)) {
        clock.sleep(RETRY_PAUSE).await;
    }
}

/// Whether a session of a node that answers keeps a snapshot from before `horizon`, which the first call sets to now.
async fn has_older_snapshot(client: &kv::Client, horizon: &mut Option<u64>) -> SqlResult<bool> {
    let horizon = *horizon.get_or_insert(client.timestamp().await?.0);
    let mut sessions = client.gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
    Ok(sessions.any(|session| {
        (1..horizon).contains(&session.transaction)
            && Isolation::named(&session.isolation).is_ok_and(Isolation::keeps_snapshot)
    }))
}

/// Deletes the garbage of a gateway's queue until the queue is empty or the gateway is gone.
async fn delete_queued(gateway: Weak<Gateway>, GatewayConfig { client, clock, .. }: GatewayConfig) {
    while let Some(due) = gateway.upgrade().and_then(|gateway| gateway.garbage().next_due()) {
        let until = (due + BATCH_WINDOW).max(clock.now());
        clock.sleep(until.since(clock.now())).await;
        let Some(batch) = gateway.upgrade().map(|gateway| gateway.garbage().take(until)) else { return };
        wait_for_backups(&client, &*clock).await;
        garbage::delete(&client, &batch).await;
    }
}

impl Gateway {
    /// Notes that something is about to be filled outside of a transaction. It is garbage unless a commit publishes it.
    pub(crate) async fn note_garbage(&self, filled: Garbage) -> SqlResult<()> {
        if !self.garbage().unpublished.contains(&filled) {
            garbage::note(self.client(), self.id(), filled).await?;
            self.garbage().unpublished.insert(filled);
        }
        Ok(())
    }

    /// Takes back, in the background, the notes that published storage ids, and indexes of storage ids, might be garbage.
    pub(crate) fn forget_garbage(self: &Arc<Self>, storage_ids: Vec<u32>, indexes: Vec<(u32, u32)>) {
        let storage = storage_ids.into_iter().map(Garbage::Storage);
        let indexes = indexes.into_iter().map(|(storage_id, index)| Garbage::Index(storage_id, index));
        let published: Vec<Garbage> =
            storage.chain(indexes).filter(|own| self.garbage().unpublished.remove(own)).collect();
        if published.is_empty() {
            return;
        }
        let client = self.client().clone();
        let forget = async move {
            if let Err(error) = garbage::forget(&client, &published).await {
                // The note stays; it is checked against the catalog before anything is deleted.
                tracing::warn!(?published, %error, "a note about published rows was not taken back");
            }
        };
        self.config().spawn.spawn(forget.boxed());
    }

    /// Deletes, in the background, all under storage ids that nobody reads or writes any more.
    pub(crate) fn collect(self: &Arc<Self>, storage_ids: Vec<u32>) {
        self.collect_all(storage_ids.into_iter().map(Garbage::Storage).collect());
    }

    /// The same, once the snapshots have ended that may still read them.
    pub(crate) fn collect_after_snapshots(self: &Arc<Self>, storage_ids: Vec<u32>) {
        if storage_ids.is_empty() {
            return;
        }
        let (gateway, GatewayConfig { client, clock, .. }) = (Arc::downgrade(self), self.config().clone());
        let collect = async move {
            let mut horizon = None;
            while gateway.strong_count() > 0 && has_older_snapshot(&client, &mut horizon).await.unwrap_or(true) {
                clock.sleep(RETRY_PAUSE).await;
            }
            if let Some(gateway) = gateway.upgrade() {
                gateway.collect(storage_ids);
            }
        };
        self.config().spawn.spawn(collect.boxed());
    }

    /// The same for entries of dropped indexes, by storage and index id.
    pub(crate) fn collect_indexes(self: &Arc<Self>, indexes: Vec<(u32, u32)>) {
        self.collect_all(indexes.into_iter().map(|(storage_id, index)| Garbage::Index(storage_id, index)).collect());
    }

    fn collect_all(self: &Arc<Self>, all: Vec<Garbage>) {
        let config = self.config();
        let needs_worker = self.garbage().push(all, config.clock.now() + AGE);
        if needs_worker {
            config.spawn.spawn_bulk(delete_queued(Arc::downgrade(self), config.clone()).boxed());
        }
    }

    /// Deletes what gateways that are gone have left.
    async fn sweep_garbage(&self) -> SqlResult<()> {
        let GatewayConfig { client, pd, clock, .. } = self.config();
        let owners: BTreeSet<u64> =
            garbage::notes(&client.begin().await?).await?.iter().map(|note| note.owner).collect();
        let mut gone = BTreeSet::new();
        for owner in owners {
            if owner != self.id() && !pd.gateway_alive(owner).await? {
                gone.insert(owner);
            }
        }
        if gone.is_empty() {
            return Ok(());
        }
        // What one of them has changed last it may not have published.
        self.publish(store::version(&client.begin().await?).await?.into()).await?;
        clock.sleep(AGE).await;
        wait_for_backups(client, &**clock).await;
        garbage::take_over(client, &gone).await
    }
}

/// Looks for garbage of gateways that are gone, as long as this one is there.
pub(crate) async fn sweep(gateway: Weak<Gateway>) {
    while let Some(this) = gateway.upgrade() {
        if let Err(error) = this.drop_orphans().await {
            tracing::warn!(%error, "temporary objects of gateways that are gone were not dropped yet");
        }
        let clock = Arc::clone(&this.config().clock);
        drop(this);
        clock.sleep(SWEEP_PAUSE).await;
        let Some(this) = gateway.upgrade() else { return };
        if let Err(error) = this.reconcile_placement().await {
            tracing::warn!(%error, "PD may lack the newest placement rules");
        }
        if let Err(error) = this.sweep_garbage().await {
            tracing::warn!(%error, "garbage of gateways that are gone was not deleted yet");
        }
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
        assert_eq!([0, 1, 1, 1].map(|now| queue.take(at(now)).len()), [0, BATCH_MAX, 400 - BATCH_MAX, 0]);
        assert_eq!(queue.next_due(), Some(at(5)));
        assert_eq!(queue.take(at(5)), [Garbage::Index(1, 2)]);
        assert_eq!(queue.next_due(), None);
        assert!(queue.push(vec![Garbage::Storage(7)], at(9)), "the worker has ended");
    }
}
