//! Loads stored keys and values under new storage ids. Several loads run at once, and one load may fill many tables.

use std::collections::VecDeque;

use catalog::{error::SqlResult, garbage::Garbage};
use futures::future::{BoxFuture, try_join_all};
use gateway::Gateway;
use kv::{SortedRunBuilder, Txn};

use super::moved_key;

/// The size of one load, in bytes.
const LOAD_BYTES: usize = 4 << 20;
/// The maximum number of running loads.
const LOADS_IN_FLIGHT: usize = 4;
/// Up to this many bytes are cheaper to write in a transaction than to ingest as a file.
const TRANSACTION_BYTES: usize = 256 << 10;

/// Loads keys into storage ids that no other transaction reads yet. After a failure the loaded keys remain.
pub(super) struct RawLoader<'a> {
    gateway: &'a Gateway,
    batch: SortedRunBuilder,
    /// The storage ids of the keys in `batch`.
    storage_ids: Vec<u64>,
    /// The running loads, oldest first.
    loads: VecDeque<BoxFuture<'static, Result<(), kv::Error>>>,
}

impl<'a> RawLoader<'a> {
    pub fn new(gateway: &'a Gateway) -> Self {
        RawLoader { gateway, batch: SortedRunBuilder::default(), storage_ids: Vec::new(), loads: VecDeque::new() }
    }

    /// Adds a table's `key` under another storage id.
    pub async fn push(&mut self, storage_id: u64, key: &[u8], value: &[u8]) -> SqlResult<()> {
        if self.storage_ids.last() != Some(&storage_id) {
            self.storage_ids.push(storage_id);
        }
        self.batch.push(&moved_key(key, storage_id), value);
        if self.batch.bytes() < LOAD_BYTES {
            return Ok(());
        }
        self.start_load().await
    }

    async fn start_load(&mut self) -> SqlResult<()> {
        // The cleanup records precede the keys, so that a crash cannot leak them.
        let storage_ids = std::mem::take(&mut self.storage_ids);
        try_join_all(storage_ids.into_iter().map(|id| self.gateway.note_garbage(Garbage::Storage(id)))).await?;

        self.wait_for_loads(LOADS_IN_FLIGHT - 1).await?;
        self.loads.push_back(self.gateway.client().load_in_background(std::mem::take(&mut self.batch), false));
        Ok(())
    }

    async fn wait_for_loads(&mut self, remaining: usize) -> SqlResult<()> {
        while self.loads.len() > remaining
            && let Some(load) = self.loads.pop_front()
        {
            load.await?;
        }
        Ok(())
    }

    /// Loads the remaining keys, and waits for all loads. If there are few, they are written in `txn` instead.
    pub async fn finish(mut self, txn: Option<&Txn>) -> SqlResult<()> {
        let outcome = self.flush(txn).await;
        self.abandon().await;
        outcome
    }

    async fn flush(&mut self, txn: Option<&Txn>) -> SqlResult<()> {
        match txn {
            _ if self.batch.is_empty() => {}
            Some(txn) if self.batch.bytes() <= TRANSACTION_BYTES => {
                for (key, value) in std::mem::take(&mut self.batch).sort()?.rows() {
                    txn.put(key.to_vec(), value.to_vec())?;
                }
            }
            _ => self.start_load().await?,
        }
        self.wait_for_loads(0).await
    }

    /// Waits for the running loads, so that none of them writes after the caller has deleted its keys.
    pub async fn abandon(self) {
        for load in self.loads {
            _ = load.await;
        }
    }
}
