//! Sends keep-alives for the row locks of this client's open transactions. One background task serves all of them.
//!
//! A transaction's first keep-alive goes to the stores that it has asked for locks. All later ones go to every store,
//! because its locks may have moved with their leaders, and the old store may be gone. That is one message for each
//! store and interval, and none while all transactions are short.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use futures::future::{join, join_all};
use proto::{
    StoreId, Timestamp,
    wire::{RowLocksAction, RowLocksRequest},
};

use super::holders::LockHolder;
use crate::{Client, Supervise, Txn};

/// Maximum number of transactions in one keep-alive message.
const MAX_TXNS_PER_HEARTBEAT: usize = 10_000;
/// How long keep-alives use one list of the stores. It is short, because a store can lead soon after it has joined.
const STORE_LIST_MAX_AGE: Duration = Duration::from_millis(500);

/// The keep-alive of one transaction.
#[derive(Clone)]
struct Heartbeat {
    start_ts: Timestamp,
    ttl_ms: u64,
    stores: BTreeSet<StoreId>,
    is_for_all_stores: bool,
}

impl Client {
    /// Starts to send keep-alives for a transaction's row locks.
    pub(crate) fn start_lock_heartbeat(&self, start_ts: Timestamp, txn: Weak<dyn LockHolder>) {
        let lock_heartbeat = &self.inner.lock_heartbeat;
        lock_heartbeat.txns_by_start_ts.lock().insert(start_ts, txn);
        if lock_heartbeat.is_task_running.swap(true, Ordering::SeqCst) {
            return;
        }

        // One task serves all transactions. Its weak reference lets it end when the client is dropped.
        let inner = std::sync::Arc::downgrade(&self.inner);
        let clock = self.inner.clock.clone();
        let pause = self.inner.config.lock_ttl / 3;
        self.inner.spawner.spawn_restartable("row lock heartbeats", move || {
            let inner = inner.clone();
            let clock = clock.clone();
            async move {
                let mut known_txns = BTreeSet::new();
                loop {
                    clock.sleep(pause).await;
                    let Some(inner) = inner.upgrade() else { return };
                    let client = Client { inner, round_trips: None };
                    if !client.send_lock_heartbeats(&mut known_txns) {
                        return;
                    }
                }
            }
        });
    }

    /// Stops the keep-alives for a transaction that no longer has row locks.
    pub(crate) fn stop_lock_heartbeat(&self, start_ts: Timestamp) {
        self.inner.lock_heartbeat.txns_by_start_ts.lock().remove(&start_ts);
    }

    /// Sends this client's keep-alives. `known_txns` has the transactions of the last call, and gets those
    /// of this one. Returns `false` if no transaction is left.
    fn send_lock_heartbeats(&self, known_txns: &mut BTreeSet<Timestamp>) -> bool {
        let mut heartbeats = Vec::new();
        {
            let mut owners = self.inner.lock_heartbeat.txns_by_start_ts.lock();
            owners.retain(|start_ts, txn| {
                let Some(txn) = txn.upgrade() else { return false };
                heartbeats.push(Heartbeat {
                    start_ts: *start_ts,
                    ttl_ms: txn.lock_ttl().as_millis() as u64,
                    stores: txn.stores_with_row_locks(),
                    is_for_all_stores: known_txns.contains(start_ts),
                });
                true
            });

            // The flag is cleared under the lock, so a transaction that registers later starts a new task.
            if owners.is_empty() {
                self.inner.lock_heartbeat.is_task_running.store(false, Ordering::SeqCst);
                return false;
            }
        }

        *known_txns = heartbeats.iter().map(|heartbeat| heartbeat.start_ts).collect();
        let client = self.clone();
        self.inner.spawner.spawn(Box::pin(async move { client.deliver_heartbeats(heartbeats).await }));
        true
    }

    async fn deliver_heartbeats(&self, mut heartbeats: Vec<Heartbeat>) {
        heartbeats.retain(|heartbeat| !heartbeat.stores.is_empty());
        let listed_stores = self.inner.stores.ids.lock().clone().map(|(stores, _)| stores).unwrap_or_default();
        for heartbeat in heartbeats.iter_mut().filter(|heartbeat| heartbeat.is_for_all_stores) {
            heartbeat.stores.extend(&listed_stores);
        }
        let mut long_txns = Vec::from_iter(heartbeats.iter().filter(|heartbeat| heartbeat.is_for_all_stores).cloned());

        // The stores that are known do not wait for PD, which may be down.
        let to_new_stores = async {
            if long_txns.is_empty() {
                return;
            }
            let stores = BTreeSet::from_iter(self.cached_store_ids(STORE_LIST_MAX_AGE).await.unwrap_or_default());
            for heartbeat in &mut long_txns {
                heartbeat.stores = &stores - &heartbeat.stores;
            }
            self.send_to_their_stores(&long_txns).await;
        };
        join(self.send_to_their_stores(&heartbeats), to_new_stores).await;
    }

    async fn send_to_their_stores(&self, heartbeats: &[Heartbeat]) {
        let mut owners_by_store_and_ttl: BTreeMap<(StoreId, u64), Vec<u64>> = BTreeMap::new();
        for heartbeat in heartbeats {
            for store in &heartbeat.stores {
                owners_by_store_and_ttl.entry((*store, heartbeat.ttl_ms)).or_default().push(heartbeat.start_ts.0);
            }
        }

        let mut requests = Vec::new();
        for ((store, ttl_ms), owners) in owners_by_store_and_ttl {
            for owners in owners.chunks(MAX_TXNS_PER_HEARTBEAT) {
                let action = RowLocksAction::Keep as i32;
                let request = RowLocksRequest { action, ttl_ms, transactions: owners.to_vec(), ..Default::default() };
                requests.push(self.send_row_locks_request(store, request));
            }
        }
        join_all(requests).await;
    }
}

impl Txn {
    /// Registers the transaction for row lock keep-alives, before its first lock.
    pub(crate) fn start_lock_heartbeat(&self) {
        if self.inner.state.lock().locks.is_empty() {
            self.inner.client.start_lock_heartbeat(self.inner.start_ts, Arc::downgrade(&self.inner) as _);
        }
    }
}
