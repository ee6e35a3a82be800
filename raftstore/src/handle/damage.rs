//! Damaged files as the store's users see them: a failed read moves the region's leadership to another copy, and a
//! table file is repaired step by step.

use std::{sync::Arc, time::Duration};

use proto::{KeyRange, PeerRole, Region, RegionId};

use super::StoreHandle;
use crate::{
    config::Planted,
    damage::DamageSlot,
    effect::Event,
    engine::{Cf, EngineError, WriteBatch, WriteOp},
    region::Role,
};

/// If a region's leadership returns to a store within this time after a failed read, no replica can serve that read.
const FAILED_READ_LEADER_RETURN_WINDOW: Duration = Duration::from_secs(10);

impl StoreHandle {
    /// The damage that is known of this store's files.
    pub fn damage(&self) -> &DamageSlot {
        self.shared.engine.damage()
    }

    /// Returns a region whose leader has contradicted entries that this store knows to be committed. That happens only
    /// if a quorum has lost acknowledged writes.
    pub fn diverged_region(&self) -> Option<RegionId> {
        self.shared.diverged_region.get().copied()
    }

    /// Tells the store that it must be replaced, so that it hands its leaderships over.
    pub fn mark_damaged(&self) {
        self.complete(Event::Damaged);
    }

    /// Does the next step in the repair of a damaged table file, if there is one. Call it a few times a second, from
    /// one thread that may block. After an error the next call tries again.
    pub fn repair_table(&self) -> Result<(), EngineError> {
        if !self.damage().is_under_repair() {
            return Ok(());
        }

        let ranges = self.shared.engine.repair_table()?;
        if self.config().has_planted_bug(Planted::RepairWithoutSnapshot) {
            let delete = |range: KeyRange| WriteOp::DeleteRange(Cf::Data, range.start, range.end);
            return self.shared.engine.write(WriteBatch { ops: ranges.into_iter().map(delete).collect() });
        }
        self.complete(Event::UnreadableRanges(ranges));
        Ok(())
    }

    /// Loads the ranges that earlier processes have quarantined. Call it before the store serves reads.
    pub fn load_quarantine(&self) -> Result<(), EngineError> {
        self.shared.quarantine.load(&*self.shared.engine)
    }

    /// Durably makes `ranges` the only ones within `scope` whose reads fail, because the store differs from other
    /// replicas there. Blocks for a sync if that is a change.
    pub fn set_quarantine(&self, scope: &KeyRange, ranges: &[KeyRange]) -> Result<(), EngineError> {
        if !self.shared.quarantine.replace(&*self.shared.engine, scope, ranges)? {
            return Ok(());
        }

        if ranges.is_empty() {
            tracing::info!(?scope, "a replica is released from quarantine");
        } else {
            tracing::error!(?ranges, "a replica differs from others, and answers no more reads of these ranges");
        }
        Ok(())
    }

    /// Returns the ranges in which the store answers no read.
    pub fn quarantined_ranges(&self) -> Arc<[KeyRange]> {
        self.shared.quarantine.ranges()
    }

    /// Returns whether some keys of `range` are quarantined.
    pub fn is_quarantined(&self, range: &KeyRange) -> bool {
        self.shared.quarantine.overlaps(range)
    }

    /// Reports that the engine has failed a read of `region`, and hands the region's leadership over. Returns whether
    /// the reader should retry. It should not if there is no other voter, or if all have just been tried.
    pub fn read_failed(&self, region: RegionId) -> bool {
        let has_other_voter = |region: &Region| {
            region.peers.iter().any(|peer| peer.store != self.store() && peer.role != PeerRole::Learner)
        };
        let Some(view) = self.status(region).map(|status| status.view) else {
            // The read was for all regions that this store leads.
            let is_impaired = self.damage().is_set() || self.is_quarantined(&KeyRange::default());
            return is_impaired && self.views().iter().any(|view| has_other_voter(&view.region));
        };
        if view.role != Role::Leader {
            return true;
        }

        // Find the term in which reads of this region began to fail here. Failures older than the window are forgotten.
        let now = self.shared.clock.now();
        let first_term = {
            let mut failures = self.shared.failed_reads_by_region.lock();
            failures.retain(|_, (_, time)| now.since(*time) < FAILED_READ_LEADER_RETURN_WINDOW);
            failures.entry(region).or_insert((view.term, now)).0
        };

        // If the leadership has come back after a term for each voter, the others have failed too. Sooner, PD may have
        // moved it back.
        let voters = view.region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).count() as u64;
        let may_retry = view.term.0 < first_term.0 + voters && has_other_voter(&view.region);
        if may_retry {
            self.complete(Event::Unreadable(region));
        }
        may_retry
    }
}
