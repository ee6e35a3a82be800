//! Drains the row locks of a region before a leadership transfer that is not urgent. A transfer drops all row locks, so
//! their owners could fail with SQLSTATE 40001.
//!
//! ```text
//!   wait for the current owners ──► refuse younger transactions ── no owner left ──► transfer ──► accept locks again
//!     └─ too slow: no transfer        └─ too slow: no transfer
//! ```

use std::{sync::Arc, time::Duration};

use proto::{Region, RegionId};

use super::lock_table::RowLockTable;
use crate::Service;

/// The initial polling interval while a leader transfer waits for a region's row locks to be released. Lock requests
/// that are refused during this time also pause this long.
pub(super) const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a leader transfer waits for the region's current lock owners to finish, before it is given up.
const LOCK_HOLDERS_FINISH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a leader transfer may block new transactions from locking rows while it waits for the remaining locks.
const LOCK_DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// Keeps a region free of row locks during a leader transfer: all lock requests are refused until the guard is dropped.
pub struct QuiesceGuard {
    row_locks: Arc<RowLockTable>,
    region: RegionId,
}

impl Drop for QuiesceGuard {
    fn drop(&mut self) {
        self.row_locks.end_lock_drain(self.region);
    }
}

impl Service {
    /// Waits until no row of `region` is locked. Returns `None` if transactions hold rows for too long. Calls for one
    /// region must not overlap.
    pub async fn quiesce_row_locks(&self, region: &Region) -> Option<QuiesceGuard> {
        // Block nobody while the current owners finish: one of them may run for long.
        let row_locks = &self.inner.row_locks;
        let first_owners = row_locks.holders_and_waiters_in_range(&region.range);
        self.poll_until(LOCK_HOLDERS_FINISH_TIMEOUT, || {
            row_locks.holders_and_waiters_in_range(&region.range).is_disjoint(&first_owners)
        })
        .await?;

        // The guard exists before the drain begins, so that a timeout ends the drain too.
        let guard = QuiesceGuard { row_locks: row_locks.clone(), region: region.id };
        self.poll_until(LOCK_DRAIN_TIMEOUT, || row_locks.advance_lock_drain(region.id, &region.range)).await?;
        Some(guard)
    }

    /// Waits until `condition` holds. Returns `None` after `timeout`.
    async fn poll_until(&self, timeout: Duration, condition: impl Fn() -> bool) -> Option<()> {
        let clock = &self.inner.clock;
        let mut pause = INITIAL_POLL_INTERVAL;
        let until = clock.now() + timeout;
        while !condition() {
            if clock.now() >= until {
                return None;
            }
            clock.sleep(pause).await;
            // Lengthen the pause, because checking many locks takes milliseconds.
            pause += INITIAL_POLL_INTERVAL;
        }
        Some(())
    }
}
