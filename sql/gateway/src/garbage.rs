//! Deletes garbage: the rows and index entries of dropped tables and indexes, of truncated tables, and of bulk loads
//! whose DDL never committed. Each piece of garbage has a durable cleanup record, called a *note*.
//!
//! ```text
//!   normally              the schema change is published ─► wait ─► its gateway deletes the keys and the note
//!   if that gateway died  another one finds the note ─► publishes the catalog ─► waits ─► deletes keys and note
//! ```
//!
//! The wait is needed because a KV client may still read those keys to learn whether its commit succeeded. It lasts
//! longer while a backup runs, or while a service safe point, such as that of a replication slot, lies before the drop.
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

use catalog::{
    error::SqlResult,
    garbage::{self, Garbage, GarbageRecord},
    store,
};
use futures::FutureExt;
use proto::{Timestamp, wire::StoreState};
use table::write::Isolation;

use crate::{Gateway, backup_hold as hold, config::GatewayConfig, temporary::TemporaryStorage};

/// The delay before the keys of a dropped table or index are deleted. For up to [`kv::COMMIT_MEMORY`], a KV client may
/// still read them to find out whether its commit succeeded. Three seconds are added for clock drift and slow requests.
const AGE: Duration = kv::COMMIT_MEMORY.saturating_add(Duration::from_secs(3));
/// Pause between checks for backups and snapshots that still need the data of dropped tables.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// How often a gateway looks for dropped tables and indexes that a dead gateway did not get to delete.
pub const SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of key ranges deleted in one batch. They share one scan for leftover transaction locks.
const BATCH_MAX: usize = 256;
/// Deletions of dropped tables and indexes are batched together if they fall due within this time of the earliest.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

/// The queue of dropped or abandoned tables and indexes whose keys this gateway must delete.
#[derive(Default)]
pub struct GarbageQueue {
    /// The tables and indexes being bulk-loaded by DDL that has neither committed nor rolled back yet.
    pub unpublished: BTreeSet<Garbage>,
    /// The dropped tables and indexes, oldest first, each with the earliest time at which it may be deleted, and with a
    /// timestamp after its drop.
    entries: VecDeque<(kv::Instant, Timestamp, Garbage)>,
    has_worker: bool,
    pub(crate) temporary: TemporaryStorage,
}

impl GarbageQueue {
    /// Queues dropped tables and indexes for deletion at the time `due`. Returns `true` if the caller must start the
    /// background task that deletes them.
    fn push(&mut self, all: Vec<Garbage>, due: kv::Instant, dropped: Timestamp) -> bool {
        self.entries.extend(all.into_iter().map(|garbage| (due, dropped, garbage)));
        !self.entries.is_empty() && !std::mem::replace(&mut self.has_worker, true)
    }

    /// Returns when the next deletion is due. `None` means that the queue is empty and the background task must exit.
    fn next_due(&mut self) -> Option<kv::Instant> {
        self.has_worker = !self.entries.is_empty();
        self.entries.front().map(|(due, ..)| *due)
    }

    /// Removes and returns the next batch of dropped tables and indexes whose deletion is due at `now`, with a
    /// timestamp after their drops.
    fn take_due(&mut self, now: kv::Instant) -> (Vec<Garbage>, Timestamp) {
        let count = self.entries.iter().take(BATCH_MAX).take_while(|(due, ..)| *due <= now).count();
        let dropped = self.entries.iter().take(count).map(|(_, dropped, _)| *dropped).max();
        (self.entries.drain(..count).map(|(.., garbage)| garbage).collect(), dropped.unwrap_or(Timestamp::ZERO))
    }
}

/// The notes of dead gateways whose garbage awaits deletion, and a timestamp after all their drops.
type OrphanedGarbage = (BTreeSet<GarbageRecord>, Timestamp);

/// Returns whether no backup and no service safe point needs the data of tables that were dropped up to `dropped`.
async fn may_delete(client: &kv::Client, dropped: Timestamp) -> SqlResult<bool> {
    Ok(!hold::is_any_active(client).await? && client.may_delete_dropped(dropped).await?)
}

/// Queues dropped tables and indexes for deletion. Deletes all queued ones, unless another task already does.
async fn enqueue(gateway: Weak<Gateway>, config: GatewayConfig, all: Vec<Garbage>) {
    let dropped = loop {
        match config.client.timestamp().await {
            Ok(now) => break now,
            Err(_) => config.clock.sleep(RETRY_PAUSE).await,
        }
    };
    if gateway.upgrade().is_some_and(|gateway| gateway.garbage().push(all, config.clock.now() + AGE, dropped)) {
        delete_queued(gateway, config).await;
    }
}

/// Returns whether a session on any reachable node has a snapshot older than the timestamp `horizon`. The first call
/// sets `horizon` to the current timestamp.
async fn has_older_snapshot(client: &kv::Client, horizon: &mut Option<u64>) -> SqlResult<bool> {
    let horizon = *horizon.get_or_insert(client.timestamp().await?.0);
    let mut sessions = client.gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
    Ok(sessions.any(|session| {
        (1..horizon).contains(&session.transaction)
            && Isolation::named(&session.isolation).is_ok_and(Isolation::keeps_snapshot)
    }))
}

/// Deletes the keys of the queued dropped tables and indexes, until the queue is empty or the gateway is dropped.
async fn delete_queued(gateway: Weak<Gateway>, GatewayConfig { client, clock, .. }: GatewayConfig) {
    while let Some(due) = gateway.upgrade().and_then(|gateway| gateway.garbage().next_due()) {
        let until = (due + BATCH_WINDOW).max(clock.now());
        clock.sleep(until.since(clock.now())).await;
        let Some((batch, dropped)) = gateway.upgrade().map(|gateway| gateway.garbage().take_due(until)) else { return };
        while !may_delete(&client, dropped).await.unwrap_or(false) {
            clock.sleep(RETRY_PAUSE).await;
        }
        garbage::delete(&client, &batch).await;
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

    /// Deletes, in the background, all keys under these storage ids (key prefixes), which no table uses any more.
    pub fn collect(self: &Arc<Self>, storage_ids: Vec<u64>) {
        self.schedule_deletion(storage_ids.into_iter().map(Garbage::Storage).collect());
    }

    /// Deletes all keys under these storage ids (key prefixes of tables) in the background, once no older snapshot that
    /// could read them is open.
    pub fn collect_after_snapshots(self: &Arc<Self>, storage_ids: Vec<u64>) {
        if storage_ids.is_empty() {
            return;
        }

        let gateway = Arc::downgrade(self);
        let GatewayConfig { client, clock, .. } = self.config().clone();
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

    /// Deletes the entries of dropped indexes in the background. Each index is given as (table's storage id, index id).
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
        if all.is_empty() {
            return;
        }
        self.config().spawn.spawn_bulk(enqueue(Arc::downgrade(self), self.config().clone(), all).boxed());
    }

    /// Deletes the dropped tables and indexes that dead gateways have left undeleted. If their data is still needed,
    /// leaves their notes in `postponed` for the next call.
    pub async fn sweep_garbage(&self, postponed: &mut Option<OrphanedGarbage>) -> SqlResult<()> {
        if postponed.is_none() {
            *postponed = self.find_orphaned_garbage().await?;
        }
        let Some((notes, dropped)) = postponed.clone() else { return Ok(()) };
        if may_delete(self.client(), dropped).await? {
            *postponed = None;
            garbage::take_over(self.client(), &notes).await?;
        }
        Ok(())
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

    /// Finds the garbage that dead gateways have left, and waits until no transaction can use it.
    async fn find_orphaned_garbage(&self) -> SqlResult<Option<OrphanedGarbage>> {
        let GatewayConfig { client, pd, clock, .. } = self.config();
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
        if notes.is_empty() {
            return Ok(None);
        }

        // A dead node may have committed a DROP without publishing it. Publish the newest catalog version first, so
        // that no node still uses the data.
        self.publish(store::version(&client.begin().await?).await?.into()).await?;

        let dropped = client.timestamp().await?;
        clock.sleep(AGE).await;
        Ok(Some((notes, dropped)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_worker_takes_bounded_batches_of_what_is_due() {
        let at = |seconds| kv::Instant::default() + Duration::from_secs(seconds);
        let mut queue = GarbageQueue::default();
        assert!(!queue.push(Vec::new(), at(1), Timestamp(1)));
        assert_eq!((0..400).filter(|id| queue.push(vec![Garbage::Storage(*id)], at(1), Timestamp(1))).count(), 1);

        assert!(!queue.push(vec![Garbage::Index(1, 2)], at(5), Timestamp(5)));
        assert_eq!([0, 1, 1, 1].map(|now| queue.take_due(at(now)).0.len()), [0, BATCH_MAX, 400 - BATCH_MAX, 0]);
        assert_eq!(queue.next_due(), Some(at(5)));
        assert_eq!(queue.take_due(at(5)), (vec![Garbage::Index(1, 2)], Timestamp(5)));
        assert_eq!(queue.next_due(), None);

        assert!(queue.push(vec![Garbage::Storage(7)], at(9), Timestamp(9)), "the worker has ended");
    }
}
