//! Remembers which region borders exist only because of size, or of placement groups. Unlike a border that a person or
//! a load has asked for, such a border may go as soon as the data has shrunk and the groups are gone. A new PD knows none.
//!
//! Estimates of sizes do not add up: two regions may seem small, and their union too large. So a border that returns
//! right after a merge has removed it is an ordinary one. Otherwise splits and merges would alternate every few seconds.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::{Region, RegionId};

use crate::operator::Plan;

/// The maximum number of planned regions that are remembered. Those of a failed split are never reported.
const PLANNED_REGIONS_MAX: usize = 4_096;
/// How long a border is remembered after a merge has removed it, in ms.
const REMOVAL_LASTS_MS: u64 = 30_000;

/// The borders that this PD's splits by size have made.
#[derive(Clone, Debug, Default)]
pub(crate) struct SizeBorders {
    planned_regions: BTreeSet<RegionId>,
    keys: BTreeSet<Bytes>,
    /// The borders that merges have removed lately, each with the time in ms on PD's monotonic clock.
    removed_keys: BTreeMap<Bytes, u64>,
}

impl SizeBorders {
    /// Records a plan that is about to run.
    pub(crate) fn note_plan(&mut self, plan: &Plan) {
        self.planned_regions.extend(plan.size_split_children().into_iter().flatten().map(|child| child.region));
        while self.planned_regions.len() > PLANNED_REGIONS_MAX {
            self.planned_regions.pop_first();
        }
    }

    /// Records a region that is new or has a new range.
    pub(super) fn observe(&mut self, now_ms: u64, region: &Region) {
        self.removed_keys.retain(|_, removed_ms| now_ms < *removed_ms + REMOVAL_LASTS_MS);

        let range = &region.range;
        let inside = self.keys.range(range.start.clone()..).take_while(|key| range.contains(key));
        for key in Vec::from_iter(inside.filter(|key| **key != range.start).cloned()) {
            self.keys.remove(&key);
            self.removed_keys.insert(key, now_ms);
        }

        if self.planned_regions.remove(&region.id) && !self.removed_keys.contains_key(&range.start) {
            self.keys.insert(range.start.clone());
        }
    }

    /// Returns whether a split by size has made the border at `key`.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }
}
