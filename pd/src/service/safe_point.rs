//! The PD service's part of garbage collection: receives the nodes' GC reports, sends them the safe point, and advances
//! it.

use proto::{StoreId, wire};

use super::Service;
use crate::{
    ClockReading, MetaError, keys,
    safe_point::{Report, SafePointGrant},
};

impl Service {
    /// Records a node's GC report, and returns the safe points to send to that node. The caller must confirm PD's
    /// leadership afterwards ([`crate::MetaStore::confirm`]), because a deposed PD's result may be outdated.
    pub(super) fn safe_point_reported(
        &self,
        now: ClockReading,
        store: StoreId,
        report: Option<&wire::SafePointReport>,
    ) -> wire::SafePointGrant {
        let mut state = self.state.lock();
        let at = self.oracle.lock().tso.last();
        if let Some(report) = report {
            let report = Report {
                oldest: proto::Timestamp(report.oldest_snapshot),
                known: proto::Timestamp(report.known),
                garbage: report.garbage,
            };
            state.safe_point.report(store, now.monotonic_ms, at, report);
        }
        let grant = state.safe_point.grant(store, now.monotonic_ms);
        to_wire(grant, state.rules.gc.lease_ms)
    }

    /// Returns the current GC safe points, for display. The grant's lease duration is zero, so no store may rely on it.
    pub(super) fn safe_point(&self) -> wire::SafePointGrant {
        to_wire(self.state.lock().safe_point.now(), 0)
    }

    /// Chooses and persists the next safe point when it is due; call it about once a second. If it returns `Some`, the
    /// caller must resolve the locks of all older transactions and then call [`Service::locks_cleared`].
    pub async fn next_safe_point(&self, now: ClockReading) -> Result<Option<proto::Timestamp>, MetaError> {
        let _writer = self.writer.lock().await;
        let next = {
            let state = self.state.lock();
            let stores = state.cluster.member_ids();
            state.safe_point.next(now.monotonic_ms, self.oracle.lock().tso.last(), &stores)
        };
        if let Some(next) = next {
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
