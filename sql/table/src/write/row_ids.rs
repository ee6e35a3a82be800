//! The hidden keys of tables without a primary key.

use std::{ops::Range, sync::Arc};

use catalog::error::SqlResult;
use parking_lot::Mutex;

/// Number of row ids that a gateway takes from PD at a time. One call serves many rows, and few ids are lost when the
/// gateway stops.
const ROW_ID_BLOCK: u32 = 10_000;

/// Hands out hidden row ids, unique in the cluster.
pub struct RowIds {
    pd: Arc<dyn kv::Pd>,
    block: Mutex<Range<i64>>,
    refill: tokio::sync::Mutex<()>,
}

impl RowIds {
    /// Creates an allocator that takes its ids from PD.
    pub fn new(pd: Arc<dyn kv::Pd>) -> Self {
        RowIds { pd, block: Mutex::new(0..0), refill: tokio::sync::Mutex::new(()) }
    }
    /// Returns the next id of the cached block, or `None` if the block is used up.
    pub fn take(&self) -> Option<i64> {
        self.block.lock().next()
    }
    /// Returns the next id, and fetches a new block from PD if necessary.
    pub async fn next(&self) -> SqlResult<i64> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }
            let _refill = self.refill.lock().await;
            if let Some(id) = self.take() {
                return Ok(id);
            }
            let first = self.pd.alloc_ids(ROW_ID_BLOCK).await? as i64;
            *self.block.lock() = first..first + i64::from(ROW_ID_BLOCK);
        }
    }
}
