//! Damaged files as the store's users see them: a failed read moves the region's leadership to another copy.

use std::time::Duration;

use proto::{PeerRole, Region, RegionId};

use super::StoreHandle;
use crate::{damage::DamageSlot, effect::Event, region::Role};

/// If a region's leadership returns to a store within this time after a failed read, no replica can serve that read.
const FAILED_READ_LEADER_RETURN_WINDOW: Duration = Duration::from_secs(10);

impl StoreHandle {
    /// The damage that is known of this store's files.
    pub fn damage(&self) -> &DamageSlot {
        self.shared.engine.damage()
    }

    /// Tells the store that its files are damaged, so that it hands its leaderships over.
    pub fn mark_damaged(&self) {
        self.complete(Event::Damaged);
    }

    /// Reports that the engine has failed a read of `region`, and hands the region's leadership over. Returns whether
    /// the reader should retry. It should not if there is no other voter, or if all have just been tried.
    pub fn read_failed(&self, region: RegionId) -> bool {
        let has_other_voter = |region: &Region| {
            region.peers.iter().any(|peer| peer.store != self.store() && peer.role != PeerRole::Learner)
        };
        let Some(view) = self.status(region).map(|status| status.view) else {
            // The read was for all regions that this store leads.
            return self.damage().is_set() && self.views().iter().any(|view| has_other_voter(&view.region));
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

        // A later term means that the leadership has come back, so the other voters have failed too.
        let may_retry = first_term == view.term && has_other_voter(&view.region);
        if may_retry {
            self.complete(Event::Unreadable(region));
        }
        may_retry
    }
}
