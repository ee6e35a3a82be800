//! Checks that a request's timestamp can have been issued by PD.
//!
//! A read at a timestamp from the future would force later commits into the future too, where new snapshots do not see
//! them. So a store estimates PD's time from the last timestamp that it fetched. It asks PD again before it accepts a
//! timestamp above that estimate.

use std::{sync::Arc, time::Duration};

use parking_lot::RwLock;
use proto::{Timestamp, wire};
use raftstore::Instant;

use crate::{Clock, Pd, PdError};

/// How far a timestamp may exceed the extrapolated PD time before PD is asked again. Bounds how far a forged timestamp
/// can push a commit into the future.
const MAX_TS_AHEAD_OF_ESTIMATE: Duration = Duration::from_millis(20);

/// A store's estimate of PD's current timestamp: the last one received, plus the time elapsed since.
pub(super) struct PdTimeEstimator {
    pd: Arc<dyn Pd>,
    clock: Arc<dyn Clock>,
    /// The newest timestamp fetched from PD, and the local time at which it was requested.
    last_fetched_ts: RwLock<(Timestamp, Instant)>,
}

impl PdTimeEstimator {
    pub(super) fn new(pd: Arc<dyn Pd>, clock: Arc<dyn Clock>) -> Self {
        PdTimeEstimator { pd, clock, last_fetched_ts: RwLock::default() }
    }

    /// Returns a timestamp above every one that PD has issued before.
    pub(super) async fn fresh_ts(&self) -> Result<Timestamp, PdError> {
        let requested_at = self.clock.now();
        let ts = self.pd.timestamp().await?;
        let mut newest_fetched = self.last_fetched_ts.write();
        if ts > newest_fetched.0 {
            *newest_fetched = (ts, requested_at);
        }
        Ok(ts)
    }

    /// Refuses a timestamp that PD cannot have issued.
    pub(super) async fn reject_future_ts(&self, ts: Timestamp) -> Result<Result<(), wire::BadTimestamp>, PdError> {
        if self.is_plausible(ts) {
            return Ok(Ok(()));
        }

        let fresh = self.fresh_ts().await?;
        if ts > fresh {
            let reason = format!("{ts} is in the future: PD is at {fresh}");
            return Ok(Err(wire::BadTimestamp { ts: ts.0, reason }));
        }
        Ok(Ok(()))
    }

    /// Returns whether `ts` is at or below the estimate of PD's time.
    pub(super) fn is_plausible(&self, ts: Timestamp) -> bool {
        let (newest_ts, requested_at) = *self.last_fetched_ts.read();
        if ts <= newest_ts {
            return true;
        }
        let elapsed = self.clock.now().since(requested_at) + MAX_TS_AHEAD_OF_ESTIMATE;
        newest_ts != Timestamp::ZERO && ts.physical_ms() <= newest_ts.physical_ms() + elapsed.as_millis() as u64
    }
}
