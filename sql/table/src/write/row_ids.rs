//! The hidden keys of tables without a primary key.

use std::{ops::Range, sync::Arc};

use catalog::error::SqlResult;
use parking_lot::Mutex;

/// The least and the greatest number of hidden row ids that a SQL node reserves from PD at a time. Each reservation
/// waits for a Raft write, so it is four times as large as the one before.
const ROW_ID_BLOCK: (u32, u32) = (10_000, 1_000_000);

/// Hands out hidden row ids, unique in the cluster.
pub struct RowIds {
    pd: Arc<dyn kv::Pd>,
    reserved_ids: Mutex<Range<i64>>,
    /// Held during a reservation. It contains the size of the next one.
    refill: tokio::sync::Mutex<u32>,
}

impl RowIds {
    /// Creates an allocator that takes its ids from PD.
    pub fn new(pd: Arc<dyn kv::Pd>) -> Self {
        RowIds { pd, reserved_ids: Mutex::new(0..0), refill: tokio::sync::Mutex::new(ROW_ID_BLOCK.0) }
    }
    /// Returns the next row id from the range that this node has reserved, or `None` if the range is used up.
    pub fn take(&self) -> Option<i64> {
        self.reserved_ids.lock().next()
    }
    /// Returns the next hidden row id. Reserves a new range of ids from PD if the current one is used up.
    pub async fn next(&self) -> SqlResult<i64> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }

            let mut count = self.refill.lock().await;
            // Another task may have refilled the range during the wait for the lock.
            if let Some(id) = self.take() {
                return Ok(id);
            }

            let first = self.pd.alloc_ids(*count).await? as i64;
            *self.reserved_ids.lock() = first..first + i64::from(*count);
            *count = ROW_ID_BLOCK.1.min(*count * 4);
        }
    }
}
