//! Serves timestamp requests. PD allocates timestamps below a persisted upper bound, which it raises when needed, and
//! confirms its leadership before it responds.

use proto::{Timestamp, wire::TimestampResponse};

use super::{Answer, RequestError, Service};
use crate::{
    ClockReading, MetaError, Tso, keys,
    tso::{MAX_COUNT, TsoUnavailable, timekeeper::Timekeeper},
};

/// The state needed to issue timestamps. It has its own lock, so that no transaction waits for a planning round.
pub(super) struct TimestampOracle {
    pub tso: Tso,
    pub timekeeper: Timekeeper,
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<crate::Planted>,
}

impl TimestampOracle {
    fn clock(&self, now: ClockReading) -> Option<Timestamp> {
        #[cfg(feature = "planted-bugs")]
        if self.planted == Some(crate::Planted::TimestampsFollowWallClock) {
            return Some(Timestamp::new(now.wall_ms, 0));
        }
        self.timekeeper.timestamp(now)
    }

    fn allocate(&mut self, now: ClockReading, count: u32) -> Result<Timestamp, TsoUnavailable> {
        let clock = self.clock(now).ok_or(TsoUnavailable::ClocksUnknown)?;
        self.tso.allocate(clock, count)
    }
}

impl Service {
    /// Allocates `count` timestamps without any I/O, and returns the last. Returns `None` if PD would first have to
    /// raise the persisted timestamp bound or confirm its leadership; use [`Service::call`] then.
    pub fn try_timestamps(&self, now: ClockReading, count: u32) -> Option<Timestamp> {
        if !(1..=MAX_COUNT).contains(&count) || self.has_failed() {
            return None;
        }
        let last = self.oracle.lock().allocate(now, count).ok()?;
        // Check the lease after allocating: if it is valid now, no newer PD can have issued a later timestamp.
        self.meta.holds_lease().then_some(last)
    }

    pub(super) async fn issue_timestamps(&self, now: ClockReading, count: u32) -> Answer<TimestampResponse> {
        if !(1..=MAX_COUNT).contains(&count) {
            return Err(RequestError::Refused(format!(
                "{count} timestamps were asked for, 1 to {MAX_COUNT} are given"
            )));
        }
        let last = self.allocate(now, count).await?;
        Ok(TimestampResponse { last: last.0, count })
    }

    /// Allocates `count` timestamps and returns the last. If they exceed the persisted upper bound of timestamps, it
    /// raises that bound first. The caller must confirm PD's leadership before it uses them.
    pub(super) async fn allocate(&self, now: ClockReading, count: u32) -> Answer<Timestamp> {
        loop {
            let shortage = match self.oracle.lock().allocate(now, count) {
                Ok(last) => return Ok(last),
                Err(shortage) => shortage,
            };
            match shortage {
                TsoUnavailable::ClocksUnknown => {
                    let description =
                        "the queue of timestamps (a majority of the stores has not reported its clock yet)";
                    return Err(RequestError::Busy(description.into()));
                }
                TsoUnavailable::ChangeOfOffice => {
                    return Err(RequestError::Busy("the queue of timestamps (PD has just moved)".into()));
                }
                TsoUnavailable::Extend(bound_ms) => self.extend_tso_window(bound_ms).await?,
            }
        }
    }

    /// Adjusts the cluster's time, and raises the persisted timestamp bound ahead of time if timestamps are being
    /// requested. Call it several times per [`crate::tso::REFRESH_BELOW_MS`].
    pub async fn tick(&self, now: ClockReading) -> Result<(), MetaError> {
        self.adjust_time(now).await?;

        let new_limit = {
            let mut oracle = self.oracle.lock();
            oracle.timekeeper.slew(now);
            oracle.clock(now).and_then(|clock| oracle.tso.refresh(clock.physical_ms()))
        };
        match new_limit {
            Some(bound_ms) => self.extend_tso_window(bound_ms).await,
            None => Ok(()),
        }
    }

    async fn extend_tso_window(&self, bound_ms: u64) -> Result<(), MetaError> {
        let _writer = self.write_lock.lock().await;
        if self.oracle.lock().tso.bound_ms() >= bound_ms {
            return Ok(());
        }
        if self.persists_window() {
            self.write(vec![(keys::window(), Some(keys::encode_u64(bound_ms)))]).await?;
        }
        self.oracle.lock().tso.extended(bound_ms);
        Ok(())
    }

    #[cfg(not(feature = "planted-bugs"))]
    fn persists_window(&self) -> bool {
        true
    }
    #[cfg(feature = "planted-bugs")]
    fn persists_window(&self) -> bool {
        self.settings.planted != Some(crate::Planted::TsoWindowNotPersisted)
    }
}
