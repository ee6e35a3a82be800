//! Keeps the cluster's time: the physical part of timestamps, and its offset from Unix time.
//!
//! The physical part counts elapsed time, by PD's monotonic clock. So no wall clock can stop or hasten a lock's TTL, a
//! lease or garbage collection. Wall clocks have three limited effects:
//!
//! - While PD's own is within [`MAX_SKEW_MS`] of cluster time, it gives the exact reading, as it does for `now()`.
//! - A small difference from the majority of the stores' clocks is slewed away.
//! - A large one is a *jump*, which changes only the offset in the [`ClockHistory`].
//!
//! A new PD learns the elapsed time from the nodes' estimates. If no node has one, because all machines have rebooted,
//! it goes on from the persisted bound of timestamps, and the gap is a jump.

use std::collections::BTreeMap;

use proto::{StoreId, Timestamp, clock_history::ClockHistory, wire::TimeEstimate};

use super::WINDOW_MS;
use crate::ClockReading;

/// A wall clock that differs from cluster time by more than this many ms is *far off*, and is not used.
pub const MAX_SKEW_MS: u64 = 500;
/// Wall clocks agree if their reports are within this many ms of each other.
const AGREEMENT_MS: u64 = 1_000;
/// A larger difference between the majority's clocks and cluster time is a jump, in ms.
const MAX_SLEW_MS: u64 = 2_000;
/// Slewing corrects one millisecond in this many.
const SLEW_DIVISOR: u64 = 20;
/// A report that took longer than this many ms is ignored, because its delay would look like a jump back.
const MAX_REPORT_DELAY_MS: u64 = 750;
/// How long a store's report of its clock counts, in ms.
const REPORT_LIFETIME_MS: u64 = 3_000;
/// How long a new PD without an estimate waits for a majority of clocks that agree, in ms.
const START_PATIENCE_MS: u64 = 3_000;

/// Another clock, as its difference in ms from PD's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Origin(i64);

impl Origin {
    /// Returns the clock that shows `reading_ms` at `now`.
    fn of(reading_ms: u64, now: ClockReading) -> Origin {
        Origin(reading_ms.cast_signed().saturating_sub(now.monotonic_ms.cast_signed()))
    }

    fn read(self, now: ClockReading) -> u64 {
        now.monotonic_ms.saturating_add_signed(self.0)
    }
}

#[derive(Clone, Copy, Debug)]
struct ClockReport {
    received_ms: u64,
    wall: Origin,
    /// The revision of the store's clock history, and its estimate of the physical time.
    estimate: Option<(u64, Origin)>,
}

/// A change of the cluster's time. Persist its history, and then pass it to [`Timekeeper::apply`].
#[derive(Clone, Debug)]
pub struct Adjustment {
    physical: Origin,
    /// The clock history from now on, if it changes.
    pub history: Option<ClockHistory>,
}

/// The cluster's time during one PD's term.
#[derive(Clone, Debug)]
pub struct Timekeeper {
    /// The physical time; `None` until this PD has learned it.
    physical: Option<Origin>,
    history: ClockHistory,
    /// The persisted bound of timestamps when this PD started, in ms; 0 in a new cluster.
    inherited_bound_ms: u64,
    started_ms: u64,
    last_slew_ms: u64,
    reports: BTreeMap<StoreId, ClockReport>,
    /// The stores whose clocks count.
    members: Vec<StoreId>,
}

impl Timekeeper {
    /// Starts from PD's durable state, and from the estimate that PD's node has at `now`.
    pub fn restore(now: ClockReading, bound_ms: u64, history: ClockHistory, estimate: Option<TimeEstimate>) -> Self {
        let mut keeper = Timekeeper {
            physical: None,
            history,
            inherited_bound_ms: bound_ms,
            started_ms: now.monotonic_ms,
            last_slew_ms: now.monotonic_ms,
            reports: BTreeMap::new(),
            members: Vec::new(),
        };

        if let Some(estimate) = estimate
            && estimate.history_revision >= keeper.history.revision()
        {
            keeper.physical = Some(Origin::of(estimate.physical_ms, now).max(keeper.earliest_start()));
        }
        keeper
    }

    /// The clock history, as it is persisted.
    pub fn history(&self) -> &ClockHistory {
        &self.history
    }

    /// Returns the physical time in ms; `None` until this PD has learned it.
    pub fn physical_ms(&self, now: ClockReading) -> Option<u64> {
        let elapsed_ms = self.physical?.read(now);
        let by_wall_ms = self.without_offset(now.wall_ms);
        Some(if by_wall_ms.abs_diff(elapsed_ms) <= MAX_SKEW_MS { by_wall_ms } else { elapsed_ms })
    }

    /// Like [`Timekeeper::physical_ms`], as a timestamp. It has the microseconds if PD's wall clock gives the reading.
    pub fn timestamp(&self, now: ClockReading) -> Option<Timestamp> {
        let physical_ms = self.physical_ms(now)?;
        let fraction_us = if physical_ms == self.without_offset(now.wall_ms) { now.wall_fraction_us } else { 0 };
        Some(Timestamp::at_micros(physical_ms * 1_000 + fraction_us))
    }

    /// Sets the stores of which a majority decides.
    pub fn set_members(&mut self, members: Vec<StoreId>) {
        self.reports.retain(|store, _| members.contains(store));
        self.members = members;
    }

    /// Records a store's wall clock and its estimate of the physical time, which it has read together.
    pub fn observe(&mut self, now: ClockReading, store: StoreId, wall_ms: u64, estimate: Option<TimeEstimate>) {
        if !self.members.contains(&store) {
            return;
        }
        if let Some(physical_ms) = self.physical_ms(now)
            && estimate.is_none_or(|estimate| estimate.physical_ms.abs_diff(physical_ms) > MAX_REPORT_DELAY_MS)
        {
            return;
        }

        let estimate = estimate.map(|estimate| (estimate.history_revision, Origin::of(estimate.physical_ms, now)));
        let report = ClockReport { received_ms: now.monotonic_ms, wall: Origin::of(wall_ms, now), estimate };
        self.reports.insert(store, report);
    }

    /// Moves the physical time a little towards the majority's clocks. Call it several times a second.
    pub fn slew(&mut self, now: ClockReading) {
        let interval_ms = now.monotonic_ms.saturating_sub(self.last_slew_ms).min(1_000);
        self.last_slew_ms = self.last_slew_ms.max(now.monotonic_ms);
        let (Some(physical), Some(wall_ms)) = (self.physical, self.majority_wall_ms(now)) else { return };

        let error_ms = Origin::of(self.without_offset(wall_ms), now).0.saturating_sub(physical.0);
        if error_ms.unsigned_abs() <= MAX_SLEW_MS {
            let max_step_ms = (interval_ms / SLEW_DIVISOR).cast_signed();
            self.physical = Some(Origin(physical.0 + error_ms.clamp(-max_step_ms, max_step_ms)));
        }
    }

    /// Returns the change that is due: the start of this PD's time, a jump, or the confirmation of downtime.
    pub fn due_adjustment(&self, now: ClockReading) -> Option<Adjustment> {
        let physical = self.physical.or_else(|| self.starting_time(now))?;
        let physical_ms = physical.read(now);

        let after_jump = self.history_after_jump(now, physical_ms);
        let history = after_jump.or_else(|| self.history.with_old_downtime_confirmed(physical_ms));
        (history.is_some() || self.physical.is_none()).then_some(Adjustment { physical, history })
    }

    /// Returns the change by which an operator confirms the present time; `None` if no jump is unconfirmed, or this PD
    /// does not know the time yet.
    pub fn confirmation(&self) -> Option<Adjustment> {
        let physical = self.physical.filter(|_| self.history.unconfirmed_jump_ms() > 0)?;
        Some(Adjustment { physical, history: Some(self.history.with_confirmation()) })
    }

    /// Makes a change whose history is durable.
    pub fn apply(&mut self, adjustment: Adjustment) {
        self.physical.get_or_insert(adjustment.physical);
        if let Some(history) = adjustment.history {
            self.history = history;
        }
    }

    fn without_offset(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.history.offset_ms().saturating_neg())
    }

    /// Returns the slowest clock that this PD may start with. Timestamps wait until the clock has reached the inherited
    /// bound, which is one window ahead of it, or two after an unsafe recovery.
    fn earliest_start(&self) -> Origin {
        let start = ClockReading { monotonic_ms: self.started_ms, ..ClockReading::default() };
        Origin::of(self.inherited_bound_ms.saturating_sub(2 * WINDOW_MS), start)
    }

    /// Returns the physical time of a PD whose own node has no current estimate, or `None` to wait for more reports.
    fn starting_time(&self, now: ClockReading) -> Option<Origin> {
        let majority_wall_ms = self.majority_wall_ms(now);
        let has_waited = now.monotonic_ms.saturating_sub(self.started_ms) >= START_PATIENCE_MS;
        let is_last_chance = majority_wall_ms.is_some() || has_waited;

        // An estimate with an older history may be from before a gap that the physical time has left out.
        if let Some((revision, estimate)) = self.reports.values().filter_map(|report| report.estimate).max()
            && (revision >= self.history.revision() || is_last_chance)
        {
            return Some(estimate.max(self.earliest_start()));
        }
        if !is_last_chance {
            return None;
        }

        let by_wall_ms = majority_wall_ms.map(|wall_ms| self.without_offset(wall_ms));
        if self.inherited_bound_ms == 0 {
            return by_wall_ms.map(|ms| Origin::of(ms, now)).or_else(|| self.median_wall(now));
        }
        let without_gap_ms = by_wall_ms.filter(|ms| ms.abs_diff(self.inherited_bound_ms) <= MAX_SLEW_MS);
        Some(Origin::of(without_gap_ms.unwrap_or(self.inherited_bound_ms), now))
    }

    fn history_after_jump(&self, now: ClockReading, physical_ms: u64) -> Option<ClockHistory> {
        let offset_ms = self.majority_wall_ms(now)?.cast_signed().saturating_sub(physical_ms.cast_signed());
        if offset_ms.abs_diff(self.history.offset_ms()) <= MAX_SLEW_MS {
            return None;
        }

        // Clocks that are set right again must not leave the error of the measurement as an unconfirmed jump.
        let earlier_offsets = [self.history.confirmed_offset_ms(), 0];
        let earlier_offset = earlier_offsets.into_iter().find(|earlier| earlier.abs_diff(offset_ms) <= MAX_SKEW_MS);
        let offset_ms = earlier_offset.unwrap_or(offset_ms);

        // Only a reboot takes a node's estimate away. A suspended virtual machine looks like a wrong clock.
        let have_all_rebooted =
            self.physical.is_none() && self.reports.values().all(|report| report.estimate.is_none());
        if have_all_rebooted {
            return Some(self.history.with_downtime(physical_ms, offset_ms));
        }
        Some(self.history.with_jump(physical_ms, offset_ms))
    }

    /// Returns the recently reported wall clocks, from the slowest to the fastest.
    fn wall_clocks(&self, now: ClockReading) -> Vec<Origin> {
        let is_recent = |report: &&ClockReport| now.monotonic_ms <= report.received_ms + REPORT_LIFETIME_MS;
        let mut clocks = Vec::from_iter(self.reports.values().filter(is_recent).map(|report| report.wall));
        clocks.sort_unstable();
        clocks
    }

    /// Returns the lower median of the wall clocks, if a majority has reported.
    fn median_wall(&self, now: ClockReading) -> Option<Origin> {
        let clocks = self.wall_clocks(now);
        (clocks.len() * 2 > self.members.len()).then(|| clocks[(clocks.len() - 1) / 2])
    }

    /// Returns the time on which a majority of the stores agrees. If PD's own clock is close to it, that gives the
    /// reading, because it has no delay.
    fn majority_wall_ms(&self, now: ClockReading) -> Option<u64> {
        let clocks = self.wall_clocks(now);
        let majority = self.members.len() / 2 + 1;
        let spread_ms = |group: &[Origin]| group[majority - 1].0.abs_diff(group[0].0);
        let closest_group = clocks.windows(majority).min_by_key(|group| spread_ms(group))?;
        if spread_ms(closest_group) > AGREEMENT_MS {
            return None;
        }

        let median_ms = closest_group[majority / 2].read(now);
        Some(if now.wall_ms.abs_diff(median_ms) <= MAX_SKEW_MS { now.wall_ms } else { median_ms })
    }
}

#[cfg(test)]
mod tests;
