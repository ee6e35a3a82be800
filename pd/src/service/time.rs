//! Drives the timekeeper: feeds it the stores' clocks, persists the clock history, and tells the time.

use proto::{StoreId, clock_history::ClockHistory, wire};

use super::{Answer, Service};
use crate::{ClockReading, MetaError, Records, keys, meta, tso::timekeeper::Adjustment};

/// Reads the clock history from PD's durable records.
pub(super) fn load(durable: &Records) -> Result<ClockHistory, MetaError> {
    Ok(meta::load::<wire::ClockHistory>(durable, &keys::clock_history())?.unwrap_or_default().into())
}

impl Service {
    /// Takes the clocks in a store's heartbeat into account.
    pub(super) async fn observe_clocks(
        &self,
        now: ClockReading,
        store: StoreId,
        request: &wire::HeartbeatRequest,
    ) -> Result<(), MetaError> {
        let members = self.state.lock().cluster.expected_ids();
        {
            let timekeeper = &mut self.oracle.lock().timekeeper;
            timekeeper.set_members(members);
            timekeeper.observe(now, store, request.wall_ms, request.time_estimate);
        }
        self.adjust_time(now).await
    }

    /// Makes the change of the cluster's time that is due, if any.
    pub(super) async fn adjust_time(&self, now: ClockReading) -> Result<(), MetaError> {
        let due_adjustment = || self.oracle.lock().timekeeper.due_adjustment(now);
        if due_adjustment().is_none() {
            return Ok(());
        }

        // Check again under the lock, because another heartbeat may have made the change meanwhile.
        let _writer = self.write_lock.lock().await;
        let Some(adjustment) = due_adjustment() else { return Ok(()) };
        self.apply_adjustment(adjustment).await
    }

    /// The caller must hold `write_lock`.
    async fn apply_adjustment(&self, adjustment: Adjustment) -> Result<(), MetaError> {
        if let Some(history) = &adjustment.history {
            self.write(vec![meta::put(keys::clock_history(), &history.to_wire())]).await?;
        }
        self.oracle.lock().timekeeper.apply(adjustment);
        Ok(())
    }

    pub(super) fn clock_history(&self) -> ClockHistory {
        self.oracle.lock().timekeeper.history().clone()
    }

    /// Returns the time for a heartbeat's response. It is 0 until this PD knows it.
    pub(super) fn time_sample(&self, now: ClockReading) -> wire::TimeSample {
        let oracle = self.oracle.lock();
        let physical_ms = oracle.timekeeper.physical_ms(now).unwrap_or(0);
        wire::TimeSample { physical_ms, history: Some(oracle.timekeeper.history().to_wire()) }
    }

    pub(super) async fn cluster_time(&self, now: ClockReading) -> Answer<wire::ClusterTime> {
        let timestamp = self.allocate(now, 1).await?;
        Ok(wire::ClusterTime { timestamp: timestamp.0, history: Some(self.clock_history().into()) })
    }

    pub(super) async fn confirm_time(&self, now: ClockReading) -> Answer<wire::ConfirmTimeResponse> {
        let timestamp = self.allocate(now, 1).await?;

        let _writer = self.write_lock.lock().await;
        let history = self.clock_history();
        let confirmation = self.oracle.lock().timekeeper.confirmation();
        if let Some(confirmation) = confirmation {
            self.apply_adjustment(confirmation).await?;
        }

        let unix_ms = timestamp.physical_ms().saturating_add_signed(history.offset_ms());
        Ok(wire::ConfirmTimeResponse { jump_ms: history.unconfirmed_jump_ms(), unix_ms })
    }
}
