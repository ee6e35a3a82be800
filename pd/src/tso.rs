//! The timestamp oracle (TSO): strictly increasing 64-bit timestamps, also across a fail-over of PD.
//!
//! ```text
//!            handed out                    window, persisted ahead
//!  ──────────────────────────●─────────────────────────┤bound
//!                            last                       no timestamp at or above it is issued
//! ```
//!
//! A timestamp is physical milliseconds << 18 | logical. Before one at or above `bound` is issued, a larger bound is
//! persisted in region 1. A new PD starts at the persisted bound, and so above everything that the old one may have
//! issued. The wall clock only moves the physical part forward: if it steps back, or a millisecond's 2^18 timestamps
//! are used up, the counter simply continues.
//!
//! A broken wall clock must not move the cluster's time into the future, because that cannot be undone. The physical
//! part therefore follows it to at most [`MAX_AHEAD_MS`] beyond the median of the stores' clocks. Until a majority has
//! reported, the last known median or the persisted bound takes the median's place.

use proto::{Timestamp, timestamp::LOGICAL_BITS};

/// How far ahead of the current time the upper bound of timestamps is persisted, in ms. The window must outlast a slow
/// disk write. But it should end before a fail-over does, so that a new PD's wall clock is already past the old bound.
pub const WINDOW_MS: u64 = 1_500;
/// While timestamps are being requested, PD raises their persisted upper bound in the background once it is less than
/// this many milliseconds ahead.
pub const REFRESH_BELOW_MS: u64 = 1_000;
/// How far the physical part of timestamps may run ahead of the stores' median wall clock, in ms. This is far more than
/// normal drift (NTP keeps it within tens of milliseconds), and far less than would do lasting harm.
pub const MAX_AHEAD_MS: u64 = 10_000;
/// The maximum number of timestamps in one request: a quarter of one millisecond's logical range.
pub const MAX_COUNT: u32 = 1 << 16;

/// The wall clock time according to the stores. The timestamp oracle uses it to limit the effect of a wrong wall clock
/// on PD's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockWitness {
    /// The lower median of the wall clocks that a majority of the stores has reported, in ms, extrapolated to the
    /// present.
    Median(u64),
    /// Fewer than a majority of the stores have reported their wall clocks to this PD.
    Unknown,
}

/// The reason why timestamps cannot be allocated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TsoUnavailable {
    /// Persist this new upper bound of timestamps (milliseconds), call [`Tso::extended`], then ask again.
    Extend(u64),
    /// A majority of the stores must report their wall clocks first. A new cluster has no persisted timestamp bound
    /// against which PD's own clock could be checked.
    ClocksUnknown,
}

/// The timestamp oracle. It issues nothing before the first call of [`Tso::extended`].
#[derive(Clone, Debug)]
pub struct Tso {
    /// The highest wall clock reading that is trusted for the physical part of timestamps, in ms. `None` in a new
    /// cluster until the stores have reported their clocks.
    ceiling_ms: Option<u64>,
    /// The persisted upper bound of the timestamps' physical part, in ms. All issued timestamps are below `bound_ms <<
    /// 18`.
    bound_ms: u64,
    /// The last timestamp issued, or the last that the previous PD may have issued.
    last: u64,
    /// Whether a timestamp was issued since the last call of [`Tso::refresh`].
    used: bool,
    /// The number of requests served, and of timestamps issued.
    served: (u64, u64),
}

impl Tso {
    /// Creates a new PD's oracle from the persisted bound (0 if there is none yet).
    pub fn restore(durable_bound_ms: u64) -> Self {
        Tso {
            ceiling_ms: (durable_bound_ms > 0).then_some(durable_bound_ms + MAX_AHEAD_MS),
            bound_ms: durable_bound_ms,
            last: (durable_bound_ms << LOGICAL_BITS).saturating_sub(1),
            used: false,
            served: (0, 0),
        }
    }

    /// Returns the physical time to use: the wall clock, capped at `MAX_AHEAD_MS` beyond the stores' median.
    fn physical_ms(&mut self, wall_ms: u64, witness: ClockWitness) -> Option<u64> {
        if let ClockWitness::Median(median) = witness {
            self.ceiling_ms = Some(median.saturating_add(MAX_AHEAD_MS));
        }
        self.ceiling_ms.map(|ceiling| wall_ms.min(ceiling))
    }

    /// Takes `count` (1 ..= [`MAX_COUNT`]) consecutive timestamps and returns the last of them.
    pub fn allocate(&mut self, wall_ms: u64, witness: ClockWitness, count: u32) -> Result<Timestamp, TsoUnavailable> {
        assert!((1..=MAX_COUNT).contains(&count), "count {count} of timestamps is out of bounds");
        let physical = self.physical_ms(wall_ms, witness).ok_or(TsoUnavailable::ClocksUnknown)?;
        let first = (self.last + 1).max(physical << LOGICAL_BITS);
        let last = first + u64::from(count) - 1;
        if last >> LOGICAL_BITS >= self.bound_ms {
            return Err(TsoUnavailable::Extend((last >> LOGICAL_BITS) + WINDOW_MS));
        }
        assert!(first > self.last, "timestamps only grow");
        self.last = last;
        self.used = true;
        self.served = (self.served.0 + 1, self.served.1 + u64::from(count));
        Ok(Timestamp(last))
    }

    /// Returns a new timestamp bound to persist now, so that requests never have to wait for one. Returns `None` if the
    /// current bound is far enough ahead, or no timestamp was issued since the last call.
    pub fn refresh(&mut self, wall_ms: u64, witness: ClockWitness) -> Option<u64> {
        let physical = self.physical_ms(wall_ms, witness)?.max(self.last >> LOGICAL_BITS);
        let used = std::mem::take(&mut self.used);
        (used && physical + REFRESH_BELOW_MS > self.bound_ms).then_some(physical + WINDOW_MS)
    }

    /// Records that a bound has been persisted. A bound below the current one is ignored.
    pub fn extended(&mut self, bound_ms: u64) {
        self.bound_ms = self.bound_ms.max(bound_ms);
    }

    /// The last timestamp that may have been handed out.
    pub fn last(&self) -> Timestamp {
        Timestamp(self.last)
    }
    /// The number of requests served and of timestamps issued by this PD.
    pub fn served(&self) -> (u64, u64) {
        self.served
    }
    /// The persisted upper bound of issued timestamps, in milliseconds.
    pub fn bound_ms(&self) -> u64 {
        self.bound_ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// One event of a random schedule.
    #[derive(Clone, Debug)]
    enum Step {
        /// A request: the wall clock in ms, the number of timestamps, and whether the stores' clocks are known.
        Ask(u64, u32, bool),
        /// The background task that raises the persisted timestamp bound runs, at this wall clock time in ms.
        Refresh(u64),
        /// PD crashes. `lands` tells whether an in-flight write still becomes durable.
        Crash { lands: bool },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0..60_000u64, 1..=MAX_COUNT, any::<bool>()).prop_map(|(w, c, k)| Step::Ask(w, c, k)),
            2 => (0..60_000u64).prop_map(Step::Refresh),
            1 => any::<bool>().prop_map(|lands| Step::Crash { lands }),
        ]
    }

    proptest! {
        /// Timestamps increase and stay below the persisted bound, for any clock readings and crashes.
        #[test]
        fn timestamps_only_grow(steps in prop::collection::vec(step(), 1..200)) {
            let (mut durable, mut on_its_way, mut newest) = (0, None, Timestamp::ZERO);
            let mut tso = Tso::restore(0);
            for step in steps {
                match step {
                    Step::Ask(wall, count, known) => {
                        let witness = if known { ClockWitness::Median(30_000) } else { ClockWitness::Unknown };
                        match tso.allocate(wall, witness, count) {
                            Ok(last) => {
                                let first = Timestamp(last.0 - u64::from(count) + 1);
                                prop_assert!(first > newest);
                                prop_assert!(last.physical_ms() < durable);
                                newest = last;
                            }
                            Err(TsoUnavailable::Extend(bound)) => {
                                prop_assert!(bound > durable);
                                // The write either completes at once, or stays in flight while PD may crash.
                                on_its_way = Some(bound);
                                if wall % 3 > 0 {
                                    durable = bound;
                                    tso.extended(bound);
                                }
                            }
                            Err(TsoUnavailable::ClocksUnknown) => prop_assert!(!known && newest == Timestamp::ZERO),
                        }
                    }
                    Step::Refresh(wall) => {
                        if let Some(bound) = tso.refresh(wall, ClockWitness::Median(30_000)) {
                            durable = durable.max(bound);
                            tso.extended(bound);
                        }
                    }
                    Step::Crash { lands } => {
                        durable = durable.max(on_its_way.take().filter(|_| lands).unwrap_or(0));
                        tso = Tso::restore(durable);
                    }
                }
            }
        }
    }
}
