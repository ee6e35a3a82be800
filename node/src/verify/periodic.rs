//! The background replica check: PD's node compares the replicas of one region after another, in an endless cycle.
//!
//! The check wakes a hibernating region, and reads the region once on each of its stores. At one region a minute, a
//! thousand regions take most of a day. Where hashing is slow, the pauses grow with it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use kv::{Pd, PdError};
use proto::{
    KeyRange, Region, RegionId,
    wire::{VerifyOutcome, VerifyRegionRequest, VerifyRegionResponse},
};

use super::{Verifier, WAIT_MAX};
use crate::pd::role::PdRole;

/// The maximum number of times that one replica comparison polls for the hashes. Each poll waits a few seconds, and
/// hashing a large region on a slow disk takes a minute or two.
const LOOKS_AT_MOST: u32 = 24;
/// The shortest pause after a comparison of equal replicas, as a multiple of its duration.
const PAUSE_PER_COMPARISON: u32 = 20;

/// Counts the outcomes of the background comparisons since the node started.
#[derive(Debug, Default)]
pub struct VerifyCounts {
    /// Comparisons in which all replicas were identical.
    pub equal: AtomicU64,
    /// Comparisons in which some replicas differed.
    pub differs: AtomicU64,
    /// Comparisons in which some replicas did not answer, or that could not be started.
    pub incomplete: AtomicU64,
}

/// One node's task for the background replica check.
#[derive(Clone)]
pub struct PeriodicVerifier {
    /// Compares the replicas of one region.
    pub verifier: Arc<Verifier>,
    /// This node's PD role. The check runs only while this node is PD.
    pub role: Arc<PdRole>,
    /// Counts the comparisons whose replicas were equal, differed, or did not all answer.
    pub counts: Arc<VerifyCounts>,
}

impl PeriodicVerifier {
    /// Compares the replicas of one region after another, whenever this node is PD. Runs until the node stops.
    pub async fn run(self) {
        // The start key of the next region to check.
        let mut next_key = Bytes::new();
        let mut pause = Duration::ZERO;
        loop {
            self.wait_for_turn(std::mem::take(&mut pause)).await;
            if !self.role.is_running() {
                continue;
            }

            // If PD does not answer, try the same key again next time.
            if let Some(region) = self.region_at(&next_key).await {
                let began = self.verifier.clock.now();
                // Any other comparison may have spent its time waiting for a replica.
                if self.verify_region(region.id).await == VerifyOutcome::Equal {
                    pause = self.verifier.clock.now().since(began) * PAUSE_PER_COMPARISON;
                }
                next_key = region.range.end;
            }
        }
    }

    /// Waits for the cluster's `verify_every`, and at least for `pause`. While that setting is zero, the wait goes on.
    async fn wait_for_turn(&self, pause: Duration) {
        let mut settings = self.verifier.pd.settings().watch();
        loop {
            let every_ms = settings.borrow_and_update().verify_every_ms.unwrap_or(0);
            if every_ms == 0 {
                _ = settings.changed().await;
                continue;
            }

            let turn = self.verifier.clock.sleep(Duration::from_millis(every_ms).max(pause));
            if let Either::Left(_) = select(turn, Box::pin(settings.changed())).await {
                return;
            }
        }
    }

    async fn region_at(&self, key: &Bytes) -> Option<Region> {
        let here = self.verifier.pd.regions(&KeyRange::new(key.clone(), Bytes::new()), 1).await.ok()?;
        here.into_iter().next().and_then(|status| Region::try_from(status.region?).ok())
    }

    async fn verify_region(&self, region: RegionId) -> VerifyOutcome {
        let count = |counter: &AtomicU64| counter.fetch_add(1, Ordering::Relaxed);
        let answer = match self.verify_and_wait(region).await {
            Ok(answer) => answer,
            // Do not retry now. Either the region no longer exists, or the next cycle over all regions checks it.
            Err(error) => {
                count(&self.counts.incomplete);
                tracing::info!(region = region.0, %error, "a region was not verified");
                return VerifyOutcome::Incomplete;
            }
        };

        let silent: Vec<_> = answer.replicas.iter().filter(|r| !r.answered).map(|r| (r.store_id, &r.trouble)).collect();
        match answer.outcome() {
            VerifyOutcome::Equal => {
                count(&self.counts.equal);
                tracing::debug!(region = region.0, index = answer.index, "the replicas of a region hold the same");
            }
            VerifyOutcome::Incomplete => {
                count(&self.counts.incomplete);
                tracing::info!(region = region.0, ?silent, "not all replicas of a region could be verified");
            }
            VerifyOutcome::Differs => {
                count(&self.counts.differs);
                let index = answer.index;
                let differences = &answer.differences;
                tracing::error!(region = region.0, index, ?differences, ?silent, "REPLICAS OF A REGION DIFFER");
            }
        }
        answer.outcome()
    }

    async fn verify_and_wait(&self, region: RegionId) -> Result<VerifyRegionResponse, PdError> {
        let wait_ms = WAIT_MAX.as_millis() as u64;
        let mut request = VerifyRegionRequest { region_id: region.0, wait_ms, ..Default::default() };
        for _ in 1..LOOKS_AT_MOST {
            let answer = self.verifier.verify(&request).await?;
            if answer.ended {
                return Ok(answer);
            }
            request.mark = answer.mark;
        }
        self.verifier.verify(&request).await
    }
}
