//! The PD service's part of garbage collection: receives the nodes' GC reports, sends them the safe point, and advances
//! it. Also persists the service safe points.

use proto::{StoreId, wire};

use super::{Answer, RequestError, Service};
use crate::{
    ClockReading, GcRules, MetaError, Records, SafePoint, keys, meta,
    safe_point::{Report, SafePointGrant},
    service_safe_points::{self, Refusal},
};

/// Reads the GC safe point and the service safe points from PD's durable records.
pub(super) fn load(durable: &Records, rules: GcRules, now: ClockReading) -> Result<SafePoint, MetaError> {
    let chosen = proto::Timestamp(meta::load_u64(durable, &keys::safe_point())?.unwrap_or(0));
    let mut state = SafePoint::restore(rules, chosen, now.monotonic_ms);

    state.services = meta::load(durable, &keys::service_safe_points())?.unwrap_or_default();
    Ok(state)
}

impl Service {
    /// Durably begins a new timeline, unless PD knows all of these plans of unsafe recoveries already.
    pub async fn note_recoveries(&self, plans: &[u64]) -> Result<(), MetaError> {
        if plans.is_empty() {
            return Ok(());
        }

        let _writer = self.write_lock.lock().await;
        let before = self.state.lock().safe_point.services.clone();
        let start = proto::Timestamp(self.oracle.lock().tso.last().0 + 1);
        let Some(after) = service_safe_points::with_recoveries(&before, plans, start) else { return Ok(()) };

        self.write(vec![meta::put(keys::service_safe_points(), &after)]).await?;
        tracing::warn!(%start, "an unsafe recovery has begun a new timeline: slots and subscriptions cannot go on");
        self.state.lock().safe_point.services = after;
        Ok(())
    }

    /// Changes the service safe points durably, or lists them.
    pub(super) async fn service_safe_points(
        &self,
        request: &wire::ServiceSafePointsRequest,
    ) -> Answer<wire::ServiceSafePointsResponse> {
        // The lock also keeps the GC safe point from advancing between the check of a claim and its write.
        let _writer = self.write_lock.lock().await;
        let (before, safe_point) = {
            let state = self.state.lock();
            (state.safe_point.services.clone(), state.safe_point.now().refuse_below)
        };
        let now = self.oracle.lock().tso.last();

        let Some(change) = &request.change else {
            let points = service_safe_points::live(&before, now).cloned().collect();
            let timeline_start = before.timeline_start;
            return Ok(wire::ServiceSafePointsResponse { obstacle: None, points, timeline_start });
        };
        let obstacle = match service_safe_points::changed(&before, change, now, safe_point) {
            Ok(after) if after == before => None,
            Ok(after) => {
                self.write(vec![meta::put(keys::service_safe_points(), &after)]).await?;
                self.state.lock().safe_point.services = after;
                None
            }
            Err(Refusal::Obstacle(ts)) => Some(ts.0),
            Err(Refusal::Limit(limit)) => return Err(RequestError::Refused(limit)),
        };
        Ok(wire::ServiceSafePointsResponse { obstacle, ..Default::default() })
    }

    /// Records a node's GC report, and returns the safe points to send to that node. The caller must confirm PD's
    /// leadership afterwards ([`crate::MetaStore::confirm`]), because a deposed PD's result may be outdated.
    pub(super) fn on_gc_report(
        &self,
        now: ClockReading,
        store: StoreId,
        report: Option<&wire::SafePointReport>,
    ) -> wire::SafePointGrant {
        let mut state = self.state.lock();
        let now_ts = self.oracle.lock().tso.floor();
        if let Some(report) = report {
            let report = Report {
                oldest: proto::Timestamp(report.oldest_snapshot),
                known: proto::Timestamp(report.known),
                garbage: report.garbage,
            };
            state.safe_point.report(store, now.monotonic_ms, now_ts, report);
        }
        let grant = state.safe_point.grant(store, now.monotonic_ms);
        to_wire(grant, state.rules.gc.lease_ms)
    }

    /// Returns the current GC safe points, for display. The grant's lease duration is zero, so no store may rely on it.
    pub(super) fn safe_point(&self) -> wire::SafePointGrant {
        to_wire(self.state.lock().safe_point.now(), 0)
    }

    /// Tells how far garbage collection has come, and begins the purge that the request may ask for.
    pub(super) fn gc_status(&self, request: &wire::GcStatusRequest) -> wire::GcStatus {
        let now = self.oracle.lock().tso.floor();
        let safe_point = &mut self.state.lock().safe_point;
        safe_point.purge(now.min(proto::Timestamp(request.purge_until)));

        let SafePointGrant { refuse_below, collect_below } = safe_point.now();
        let retention_ms = safe_point.rules().retention_ms;
        wire::GcStatus { refuse_below: refuse_below.0, collect_below: collect_below.0, retention_ms }
    }

    /// Chooses and persists the next safe point when it is due; call it about once a second. If it returns `Some`, the
    /// caller must resolve the locks of all older transactions and then call [`Service::locks_cleared`].
    pub async fn next_safe_point(&self, now: ClockReading) -> Result<Option<proto::Timestamp>, MetaError> {
        let _writer = self.write_lock.lock().await;
        // The members may have changed, and with them the flags.
        self.write_and_adopt_flags(None).await?;

        let next = {
            let state = self.state.lock();
            let stores = state.cluster.member_ids();
            state.safe_point.next(now.monotonic_ms, self.oracle.lock().tso.floor(), &stores)
        };

        // The safe point is durable before any store hears of it, so that a new PD never goes back below it.
        if let Some(next) = next {
            self.state.lock().safe_point.assert_may_follow(next);
            self.write(vec![(keys::safe_point(), Some(keys::encode_u64(next.0)))]).await?;
            tracing::debug!(safe_point = %next, "older snapshots are refused from now on");
            self.state.lock().safe_point.chosen(next, now.monotonic_ms);
        }
        Ok(self.state.lock().safe_point.refused(now.monotonic_ms))
    }

    /// Allows garbage collection below `safe_point`, once no transaction that started before it has a lock left.
    pub fn locks_cleared(&self, safe_point: proto::Timestamp) {
        tracing::debug!(%safe_point, "versions that nobody at or above sees go");
        self.state.lock().safe_point.cleared(safe_point);
    }
}

fn to_wire(grant: SafePointGrant, lease_ms: u64) -> wire::SafePointGrant {
    wire::SafePointGrant { refuse_below: grant.refuse_below.0, collect_below: grant.collect_below.0, lease_ms }
}
