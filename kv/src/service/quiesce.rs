//! Quiescing the row locks of a region before a leadership transfer that can wait. Row locks end with their leader, and their owners may get 40001.
//!
//! ```text
//!   watch the present owners ── gone ──► gate: younger transactions ask again ── no owner left ──► transfer ──► the gate opens
//!        └─ a long transaction: refused, and nobody has waited      └─ too slow: refused
//! ```

use std::{sync::Arc, time::Duration};

use proto::{Region, RegionId};

use super::{Service, rows::Rows};

/// Between two looks at the owners, and two claims of a transaction at the gate.
pub(super) const POLL: Duration = Duration::from_millis(2);
/// The present owners get this long to end.
const WATCH: Duration = Duration::from_millis(500);
/// Transactions wait at the gate this long at most, before the transfer begins.
const GATE: Duration = Duration::from_millis(250);

/// A region without row locks. It gets none until this is dropped.
pub struct Quiesced {
    rows: Arc<Rows>,
    region: RegionId,
}

impl Drop for Quiesced {
    fn drop(&mut self) {
        self.rows.open_gate(self.region);
    }
}

impl Service {
    /// Waits until no row of `region` is locked. `None`: transactions hold rows for too long. One call at a time for each region.
    pub async fn quiesce_row_locks(&self, region: &Region) -> Option<Quiesced> {
        let rows = &self.inner.rows;
        let present = rows.owners_in(&region.range);
        self.poll(WATCH, || rows.owners_in(&region.range).is_disjoint(&present)).await?;
        let quiesced = Quiesced { rows: rows.clone(), region: region.id };
        self.poll(GATE, || rows.narrow_gate(region.id, &region.range)).await.map(|()| quiesced)
    }

    async fn poll(&self, limit: Duration, holds: impl Fn() -> bool) -> Option<()> {
        let (clock, mut pause) = (&self.inner.clock, POLL);
        let until = clock.now() + limit;
        while !holds() {
            if clock.now() >= until {
                return None;
            }
            clock.sleep(pause).await;
            // A look at many locks takes milliseconds.
            pause += POLL;
        }
        Some(())
    }
}
