//! Sends keep-alives for the row locks of this client's open transactions. One background task serves all of them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak, atomic::Ordering},
};

use proto::{
    StoreId, Timestamp,
    wire::{RowLocksAction, RowLocksRequest},
};

use super::holders::LockHolder;
use crate::{Client, Supervise, Txn};

/// Maximum number of transactions in one keep-alive message.
const MAX_TXNS_PER_HEARTBEAT: usize = 10_000;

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
                loop {
                    clock.sleep(pause).await;
                    let Some(inner) = inner.upgrade() else { return };
                    let client = Client { inner, round_trips: None };
                    if !client.send_lock_heartbeats() {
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

    /// Sends keep-alives to all stores that hold row locks of this client. Returns `false` if no transaction is left.
    fn send_lock_heartbeats(&self) -> bool {
        let mut owners_by_store_and_ttl: BTreeMap<(StoreId, u64), Vec<u64>> = BTreeMap::new();
        {
            let mut owners = self.inner.lock_heartbeat.txns_by_start_ts.lock();
            owners.retain(|start_ts, txn| {
                let Some(txn) = txn.upgrade() else { return false };
                let ttl_ms = txn.lock_ttl().as_millis() as u64;
                for store in txn.stores_with_row_locks() {
                    owners_by_store_and_ttl.entry((store, ttl_ms)).or_default().push(start_ts.0);
                }
                true
            });

            // The flag is cleared under the lock, so a transaction that registers later starts a new task.
            if owners.is_empty() {
                self.inner.lock_heartbeat.is_task_running.store(false, Ordering::SeqCst);
                return false;
            }
        }

        for ((store, ttl_ms), owners) in owners_by_store_and_ttl {
            for owners in owners.chunks(MAX_TXNS_PER_HEARTBEAT) {
                let request = RowLocksRequest {
                    action: RowLocksAction::Keep as i32,
                    ttl_ms,
                    transactions: owners.to_vec(),
                    ..RowLocksRequest::default()
                };
                self.spawn_row_locks_request(store, request);
            }
        }
        true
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
