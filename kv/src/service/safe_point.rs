//! A store's view of the GC safe point, below which it refuses timestamps.
//!
//! PD grants the safe point with a lease. Until PD knows that a store refuses older timestamps, no version that the
//! store might serve is deleted. A store trusts the safe point for the length of the lease, and then asks again.
//!
//! ```text
//!   read   engine snapshot ─► is the lease valid, and the timestamp at or above the safe point? ─► answer
//!   write  registered ─► the same check ─► proposed ─► applied
//!          └──────── a search for locks below a safe point first waits for the writes registered below it
//! ```
//!
//! A read checks the safe point after taking its engine snapshot. A version that is still protected at the check cannot
//! have been deleted before the snapshot. The same goes for the [table claims](crate::TableClaims), which have no lease.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use proto::{Timestamp, wire};
use raftstore::Instant;
use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock};

use crate::{Clock, Pd, PdError, TableClaims};

/// The store treats its lease on the GC safe point as 5% shorter than PD has granted it, to allow for clock drift.
const LEASE_DRIFT_DIVISOR: u32 = 20;

/// A store's copy of the GC safe point, with the lease for which PD has granted it.
pub(super) struct SafePointLease {
    pd: Arc<dyn Pd>,
    clock: Arc<dyn Clock>,
    min_accepted_ts: AtomicU64,
    gc_safe_point: AtomicU64,
    /// When the lease on the safe point was requested, in nanoseconds of the monotonic clock.
    lease_start_nanos: AtomicU64,
    /// The end of the lease on the safe point, in nanoseconds of the monotonic clock. Until then, PD lets no version
    /// that is visible at `min_accepted_ts` be garbage-collected.
    lease_end_nanos: AtomicU64,
    /// Held while the lease's start and end are written.
    lease_update_mutex: Mutex<()>,
    /// Held while the lease is renewed at PD, so that concurrent callers share one request.
    renewal_mutex: tokio::sync::Mutex<()>,
    in_flight_prewrites: Arc<InFlightPrewrites>,
    /// Each load below the safe point shares this lock, from before it asks for its claim until it is applied.
    claimed_loads: Arc<RwLock<()>>,
}

/// The running prewrites, counted by their start_ts.
#[derive(Default)]
struct InFlightPrewrites {
    count_by_start_ts: Mutex<BTreeMap<Timestamp, usize>>,
    prewrite_ended: Notify,
}

impl SafePointLease {
    pub(super) fn new(pd: Arc<dyn Pd>, clock: Arc<dyn Clock>) -> Self {
        SafePointLease {
            pd,
            clock,
            min_accepted_ts: AtomicU64::default(),
            gc_safe_point: AtomicU64::default(),
            lease_start_nanos: AtomicU64::default(),
            lease_end_nanos: AtomicU64::default(),
            lease_update_mutex: Mutex::default(),
            renewal_mutex: tokio::sync::Mutex::default(),
            in_flight_prewrites: Arc::default(),
            claimed_loads: Arc::default(),
        }
    }

    /// Returns the oldest timestamp that the store accepts, as a read's snapshot or as a write's `start_ts`.
    pub(super) fn min_accepted_ts(&self) -> Timestamp {
        Timestamp(self.min_accepted_ts.load(Ordering::SeqCst))
    }

    /// Returns the GC safe point: versions that no snapshot at or above it sees may be deleted.
    pub(super) fn gc_safe_point(&self) -> Timestamp {
        Timestamp(self.gc_safe_point.load(Ordering::SeqCst))
    }

    /// Records the GC safe points and the lease that PD has granted. The lease is counted from `requested_at`, which
    /// must not be later than the time at which the request was sent.
    pub(super) fn record_grant(&self, requested_at: Instant, grant: &wire::SafePointGrant) {
        // Store the safe point before the lease, so that a thread that sees the lease also sees its safe point.
        self.min_accepted_ts.fetch_max(grant.refuse_below, Ordering::SeqCst);
        self.gc_safe_point.fetch_max(grant.collect_below, Ordering::SeqCst);

        // The newest request decides. The end is stored first, so that no start revives an end from before a pause.
        let length = Duration::from_millis(grant.lease_ms);
        let until = requested_at + (length - length / LEASE_DRIFT_DIVISOR);
        let start_nanos = requested_at.0.as_nanos() as u64;
        let _update_guard = self.lease_update_mutex.lock();
        if start_nanos >= self.lease_start_nanos.load(Ordering::SeqCst) {
            self.lease_end_nanos.store(until.0.as_nanos() as u64, Ordering::SeqCst);
            self.lease_start_nanos.store(start_nanos, Ordering::SeqCst);
        }
    }

    /// Makes the store refuse timestamps below `to`, a GC safe point that PD has stored durably.
    pub(super) fn raise_min_accepted_ts(&self, to: Timestamp) {
        self.min_accepted_ts.fetch_max(to.0, Ordering::SeqCst);
    }

    /// Checks that an engine snapshot taken before this call still has all versions visible at `ts`.
    pub(super) async fn check_ts_readable(&self, ts: Timestamp) -> Result<Result<(), wire::SnapshotTooOld>, PdError> {
        if !self.is_valid() {
            self.renew().await?;
        }
        let safe_point = self.min_accepted_ts();
        if ts < safe_point {
            return Ok(Err(wire::SnapshotTooOld { ts: ts.0, safe_point: safe_point.0 }));
        }
        Ok(Ok(()))
    }

    /// Returns whether [`SafePointLease::check_ts_readable`] would accept `ts` without asking PD.
    pub(super) fn accepts_ts(&self, ts: Timestamp) -> bool {
        self.is_valid() && ts >= self.min_accepted_ts()
    }

    /// Asks PD whether table claims keep the snapshot `ts` of all these tables.
    pub(super) async fn are_claimed(&self, tables: &[u64], ts: Timestamp) -> Result<bool, PdError> {
        let answer = self.pd.service_safe_points(wire::ServiceSafePointsRequest { change: None }).await?;
        let claims = TableClaims::new(&answer.points);
        Ok(tables.iter().all(|table| claims.keeps(*table, ts)))
    }

    /// Registers a load below the safe point, until the result is dropped. Call it before asking for its claim.
    pub(super) async fn register_claimed_load(&self) -> OwnedRwLockReadGuard<()> {
        Arc::clone(&self.claimed_loads).read_owned().await
    }

    /// Completes when the loads below the safe point that are running now have ended.
    pub(super) async fn wait_for_claimed_loads(&self) {
        drop(self.claimed_loads.write().await);
    }

    fn is_valid(&self) -> bool {
        let load = |nanos: &AtomicU64| Instant(Duration::from_nanos(nanos.load(Ordering::SeqCst)));
        self.clock.lease_time().is_within(load(&self.lease_start_nanos), load(&self.lease_end_nanos))
    }

    /// Fetches the GC safe point and a new lease on it from PD. Fails if the lease has expired by the time it arrives.
    async fn renew(&self) -> Result<(), PdError> {
        let _renewal_guard = self.renewal_mutex.lock().await;
        // Another caller may have renewed the lease while this one waited.
        while !self.is_valid() {
            let requested_at = self.clock.now();
            let grant = self.pd.safe_point().await?;
            self.record_grant(requested_at, &grant);

            // A step of the wall clock during the request is no failure of PD, which is asked again.
            if self.is_valid() {
                break;
            }
            if self.clock.lease_time().is_unpaused_since(requested_at) {
                return Err(PdError::Unavailable("its answer about the safe point came too late".into()));
            }
        }
        Ok(())
    }

    /// Registers a running prewrite, so that a search for old locks waits for it. Call it before checking its timestamp
    /// against the safe point.
    pub(super) fn register_prewrite(&self, start_ts: Timestamp) -> PrewriteGuard {
        *self.in_flight_prewrites.count_by_start_ts.lock().entry(start_ts).or_default() += 1;
        PrewriteGuard { prewrites: self.in_flight_prewrites.clone(), start_ts }
    }

    /// Completes when no prewrite with a `start_ts` below `safe_point` is running. Call `raise_min_accepted_ts` first,
    /// so that no new one can start.
    pub(super) async fn wait_for_prewrites(&self, safe_point: Timestamp) {
        assert!(self.min_accepted_ts() >= safe_point, "new prewrites below the safe point are refused already");
        loop {
            let mut prewrite_ended = std::pin::pin!(self.in_flight_prewrites.prewrite_ended.notified());
            // Register for the notification before the check, so that a write that ends in between is not missed.
            prewrite_ended.as_mut().enable();

            let oldest_start_ts = self.in_flight_prewrites.count_by_start_ts.lock().keys().next().copied();
            if oldest_start_ts.is_none_or(|start_ts| start_ts >= safe_point) {
                return;
            }
            prewrite_ended.await;
        }
    }
}

/// Registers a running prewrite until it is dropped.
pub(super) struct PrewriteGuard {
    prewrites: Arc<InFlightPrewrites>,
    start_ts: Timestamp,
}

impl Drop for PrewriteGuard {
    fn drop(&mut self) {
        {
            let mut counts = self.prewrites.count_by_start_ts.lock();
            if let Some(count) = counts.get_mut(&self.start_ts) {
                *count -= 1;
                if *count == 0 {
                    counts.remove(&self.start_ts);
                }
            }
        }
        self.prewrites.prewrite_ended.notify_waiters();
    }
}
