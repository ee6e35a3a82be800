//! Releases and weakens the row locks of a transaction.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, channel::oneshot, future::join_all};
use proto::{
    StoreId, Timestamp,
    wire::{RowLockMode, RowLocksAction, RowLocksRequest, kv_request::Body},
};

use super::{
    held_locks::{DowngradeRequest, EVERY_STORE},
    row_locks::MAX_KEYS_PER_REQUEST,
};
use crate::{
    Client, Error, LockPlace, LockRelease, Txn,
    client::{
        routing::{Backoff, Deadline},
        write::buffer::{BufferLookup, NEWEST_GENERATION},
    },
    runtime::critical_path::PathMark,
    waits::{self, WaitEvent},
};

/// How long a release follows locks that may have moved. A planned move takes far less, and a statement may be waiting.
const MOVED_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl Txn {
    /// Releases the locks on `keys`, for rows that turned out not to be needed. Locks taken before `place` stay held.
    pub async fn unlock_rows(&self, keys: &[Bytes], place: LockPlace) {
        self.record_read_under_locks();
        let released = {
            let mut state = self.inner.state.lock();
            // A speculative statement cannot give up single locks, so it is marked as failed, and will run again.
            _ = state.forbid_speculation();
            let released = state.locks.take_keys_requested_since(keys, place.0);
            state.track_unlocked_rows_as_reads(released.values().flatten());
            released
        };
        // A release in the background could end a later lock of the same row.
        self.client().release_row_locks_and_wait(self.start_ts(), released).await;
    }

    /// Takes the row locks on `keys` out of the transaction, so that they can outlive it. They are held until the
    /// result is dropped or their TTL expires. The commit does not verify them, so no write may rely on them.
    pub fn detach_rows(&self, keys: &[Bytes]) -> DetachedRows {
        let rows = self.inner.state.lock().locks.take_keys_requested_since(keys, 0);
        DetachedRows {
            lock_release_client: self.inner.client.clone(),
            start_ts: self.inner.start_ts,
            locked_keys_by_store: rows,
        }
    }

    /// Releases the locks of `keys`, and waits until the stores have done so or failed to answer.
    pub async fn give_up_rows(&self, keys: &[Bytes]) {
        self.record_read_under_locks();
        let Ok(released) = self.state().map(|mut state| state.locks.take_keys_requested_since(keys, 0)) else { return };
        self.client().release_row_locks_and_wait(self.start_ts(), released).await;
    }

    /// Weakens the locks of `keys` to `mode`, and waits until the stores have done so or failed to answer.
    pub async fn downgrade_rows(&self, keys: &[Bytes], mode: RowLockMode) {
        let rows = keys.iter().map(|key| (key.clone(), mode));
        let Ok(downgrade) = self.state().map(|mut state| state.locks.downgrade(rows)) else { return };
        self.client().release_and_downgrade_locks(self.start_ts(), BTreeMap::new(), downgrade).await;
    }

    /// Weakens the write locks on those of `keys` that the transaction has not written after all. The rows stay locked,
    /// but no longer block other transactions' uniqueness checks, which wait only for writers.
    pub async fn downgrade_unwritten(&self, keys: &[Bytes]) {
        let downgrade = {
            let Ok(mut state) = self.state() else { return };
            let keys = std::collections::BTreeSet::from_iter(
                keys.iter().filter(|key| state.lookup_own_write(key, NEWEST_GENERATION) == BufferLookup::Unknown),
            );
            let weaker = |mode| match mode {
                RowLockMode::NoKeyWrite => Some(RowLockMode::NoKeyUpdate),
                RowLockMode::KeyWrite => Some(RowLockMode::Update),
                _ => None,
            };

            // A speculative statement has only noted its locks so far, so no store has to be told.
            if let Some(log) = &mut state.speculative_statement_log {
                for lock in log.deferred_locks.iter_mut().filter(|lock| keys.contains(&lock.key)) {
                    lock.mode = weaker(lock.mode).unwrap_or(lock.mode);
                }
                return;
            }

            let rows =
                Vec::from_iter(keys.into_iter().filter_map(|key| Some((key.clone(), weaker(state.locks.mode(key)?)?))));
            state.locks.downgrade(rows)
        };
        self.client().release_and_downgrade_locks(self.start_ts(), BTreeMap::new(), downgrade).await;
    }
}

/// Row locks that were taken out of their transaction, and may outlive it. Dropping this value releases them.
pub struct DetachedRows {
    lock_release_client: Client,
    start_ts: Timestamp,
    locked_keys_by_store: BTreeMap<StoreId, Vec<Bytes>>,
}

impl Drop for DetachedRows {
    fn drop(&mut self) {
        self.lock_release_client
            .release_rows_in_background(self.start_ts, std::mem::take(&mut self.locked_keys_by_store));
    }
}

impl Client {
    /// Releases row locks in the background.
    pub(crate) fn release_rows_in_background(
        &self,
        start_ts: Timestamp,
        rows: impl IntoIterator<Item = (StoreId, Vec<Bytes>)>,
    ) {
        drop(self.start_lock_release(start_ts, BTreeMap::from_iter(rows), DowngradeRequest::default()));
    }

    /// Releases row locks, and waits for the stores.
    pub(crate) async fn release_row_locks_and_wait(&self, start_ts: Timestamp, rows: BTreeMap<StoreId, Vec<Bytes>>) {
        let requests: Vec<_> = build_release_requests(start_ts, rows).collect();
        join_all(requests.into_iter().map(|(store, request)| self.send_release(store, request))).await;
    }

    /// Sends a release or a downgrade to `store`, which was asked for the locks, or to wherever they have moved.
    async fn send_release(&self, store: StoreId, request: RowLocksRequest) {
        // A store that has stopped may not even refuse the connection, so it is not asked once another leads.
        let route = request.keys.first().and_then(|key| self.inner.region_map.read().locate(key));
        if store == EVERY_STORE {
            _ = Box::pin(self.broadcast_to_stores(Body::RowLocks(request.clone()))).await;
        } else if route.is_none_or(|route| route.store == store) {
            let answer = self.send_row_locks_request(store, request.clone()).await;
            if answer.is_some_and(|answer| !answer.may_have_moved) {
                return;
            }
        }

        if let Err(error) = Box::pin(self.send_release_to_leaders(request)).await {
            tracing::debug!(%error, "row locks are left to expire");
        }
    }

    /// Sends a release or a downgrade to the current leaders of its keys.
    async fn send_release_to_leaders(&self, mut request: RowLocksRequest) -> Result<(), Error> {
        let deadline = Deadline(self.inner.clock.now() + MOVED_RELEASE_TIMEOUT);
        let mut backoff = Backoff::ROUTING;
        let mut keys = std::mem::take(&mut request.keys);
        keys.sort_unstable();

        while !keys.is_empty() {
            let route = self.locate(&keys[0], deadline).await?;
            let keys_in_region = keys.partition_point(|key| route.region.range.contains(key)).max(1);
            let body = Body::RowLocks(RowLocksRequest { keys: keys[..keys_in_region].to_vec(), ..request.clone() });
            let attempt = self.send_once(&route, body, backoff.attempt_timeout(), deadline).await;
            if self.reply_or_back_off(attempt, &mut backoff, deadline).await?.is_some() {
                keys.drain(..keys_in_region);
            }
        }
        Ok(())
    }

    /// Releases some row locks and downgrades others, and waits for the stores. The requests are sent even if the
    /// future is dropped.
    pub(crate) async fn release_and_downgrade_locks(
        &self,
        start_ts: Timestamp,
        released: BTreeMap<StoreId, Vec<Bytes>>,
        downgrade: DowngradeRequest,
    ) {
        let is_remote = released.keys().any(|store| Some(*store) != self.inner.rpc.local_store());
        if let Some(release) = self.start_lock_release(start_ts, released, downgrade) {
            // The wait counts as a round trip on the statement's critical path, unless only this node's store is asked.
            let mark = PathMark::now();
            let _wait = waits::begin(WaitEvent::Store);
            release.await;
            mark.record(u64::from(is_remote));
        }
    }

    /// Starts to release some row locks and downgrade others. Returns `None` if there is nothing to do.
    pub(crate) fn start_lock_release(
        &self,
        start_ts: Timestamp,
        released: BTreeMap<StoreId, Vec<Bytes>>,
        downgrade: DowngradeRequest,
    ) -> Option<LockRelease> {
        let mut requests: Vec<_> = build_release_requests(start_ts, released).collect();
        // A downgrade request is a release request with another action and the new mode.
        for ((store, mode), keys) in downgrade.keys_by_store_and_mode {
            for (store, request) in build_release_requests(start_ts, [(store, keys)]) {
                let action = RowLocksAction::Downgrade as i32;
                let mode = mode as i32;
                requests
                    .push((store, RowLocksRequest { action, mode, downgrades: downgrade.sequence_number, ..request }));
            }
        }
        if requests.is_empty() {
            return None;
        }

        let client = self.clone();
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            join_all(requests.into_iter().map(|(store, request)| client.send_release(store, request))).await;
            let _ = sender.send(());
        };
        self.inner.spawner.spawn(task.boxed());
        Some(receiver.map(drop).boxed().shared())
    }
}

/// Builds the requests that release row locks at their stores.
fn build_release_requests(
    start_ts: Timestamp,
    rows: impl IntoIterator<Item = (StoreId, Vec<Bytes>)>,
) -> impl Iterator<Item = (StoreId, RowLocksRequest)> {
    let request = move |keys: &[Bytes]| RowLocksRequest {
        start_ts: start_ts.0,
        action: RowLocksAction::Release as i32,
        keys: keys.to_vec(),
        ..RowLocksRequest::default()
    };
    let of_store = move |(store, keys): (StoreId, Vec<Bytes>)| {
        keys.chunks(MAX_KEYS_PER_REQUEST).map(|keys| (store, request(keys))).collect::<Vec<_>>()
    };
    rows.into_iter().flat_map(of_store)
}
