//! The stores' CPU usage since the last move of a group.
//!
//! A single measurement varies by tens of points under a steady load, and among many stores some pair always differs.
//! So groups move by averages, and only by the part of a difference that noise does not explain. No margin shrinks
//! with time, so a placement that passes the first averages also passes the later and better ones.

use std::collections::{BTreeMap, BTreeSet};

use proto::StoreId;

use crate::SchedulingView;

/// The time over which a store measures its CPU usage, in ms.
const WINDOW_MS: u64 = 10_000;
/// How long after a move the stores' measurements show its effect, in ms.
pub(super) const CPU_SHOWS_MOVE_AFTER_MS: u64 = 2 * WINDOW_MS;
/// The time over which the usage is averaged, in ms.
const AVERAGE_MS: u64 = 60_000;
/// The percentage points by which averages may differ by chance.
pub(super) const CPU_NOISE: f64 = 20.0;
/// The percentage points, beyond the noise, by which one usage is clearly above another.
const GAP: f64 = 25.0;
/// Below this percentage, a store that has given a group away takes groups again.
const COUNTS_FROM: u32 = 40;

/// The average CPU usage of the stores that can take groups, in percent.
#[derive(Debug, Default)]
pub(super) struct CpuUsage {
    averages: BTreeMap<StoreId, f64>,
    /// The time that the averages cover, in ms. `None` while they do not show the effect of all moves.
    observed_ms: Option<u64>,
    /// The stores that have given a group away for want of CPU, and have not had CPU to spare since.
    relieved_stores: BTreeSet<StoreId>,
}

fn is_clearly_above(usage: f64, other: f64) -> bool {
    usage >= other + GAP + CPU_NOISE
}

impl CpuUsage {
    /// Adds the latest measurements. If they do not show the effect of all moves, the averages begin anew.
    pub(super) fn observe(&mut self, view: &SchedulingView<'_>, elapsed_ms: u64, shows_moves: bool) {
        let history_ms = self.observed_ms.filter(|_| shows_moves).unwrap_or(0);
        let history_weight = history_ms as f64 / (history_ms + elapsed_ms).max(1) as f64;
        let average = |store: StoreId| {
            let latest = f64::from(view.cluster.cpu_percent(store));
            self.averages.get(&store).map_or(latest, |earlier| latest + (earlier - latest) * history_weight)
        };
        let sites = view.sites().filter(|site| site.takes_groups());
        self.averages = sites.map(|site| (site.store, average(site.store))).collect();
        self.observed_ms = shows_moves.then_some((history_ms + elapsed_ms.min(WINDOW_MS)).min(AVERAGE_MS));

        let mut relieved_stores = std::mem::take(&mut self.relieved_stores);
        relieved_stores.retain(|store| {
            view.cluster.cpu_percent(*store) >= COUNTS_FROM
                && !is_clearly_above(self.mean_of_others(*store), self.of(*store))
        });
        self.relieved_stores = relieved_stores;
    }

    /// Returns whether the averages show the effect of all moves, and cover two measurements of each store.
    pub(super) fn is_known(&self) -> bool {
        self.observed_ms.is_some_and(|ms| ms >= WINDOW_MS)
    }

    /// Returns whether the averages show the effect of all moves, and cover three measurements of each store.
    pub(super) fn is_stable(&self) -> bool {
        self.observed_ms.is_some_and(|ms| ms >= 2 * WINDOW_MS)
    }

    pub(super) fn of(&self, store: StoreId) -> f64 {
        self.averages.get(&store).copied().unwrap_or_default()
    }

    pub(super) fn total(&self) -> f64 {
        self.averages.values().sum()
    }

    pub(super) fn mean(&self) -> f64 {
        self.total() / self.averages.len().max(1) as f64
    }

    /// Returns the mean usage of all stores but `store`.
    fn mean_of_others(&self, store: StoreId) -> f64 {
        (self.total() - self.of(store)) / self.averages.len().saturating_sub(1).max(1) as f64
    }

    /// Returns whether the store uses clearly more CPU than the others do on average.
    pub(super) fn is_outlier(&self, store: StoreId) -> bool {
        is_clearly_above(self.of(store), self.mean_of_others(store))
    }

    /// Notes that `store` has given a group away for want of CPU.
    pub(super) fn note_relief(&mut self, store: StoreId) {
        self.relieved_stores.insert(store);
    }

    /// Returns whether `to` has the CPU to take load from `from`.
    pub(super) fn has_room(&self, from: StoreId, to: StoreId) -> bool {
        !self.relieved_stores.contains(&to) && !is_clearly_above(self.of(to), self.of(from))
    }
}
