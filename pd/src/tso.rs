//! The timestamp oracle (TSO): strictly increasing 64-bit timestamps, also across a fail-over of PD.
//!
//! ```text
//!            handed out                    window, persisted ahead
//!  ──────────────────────────●─────────────────────────┤bound
//!                            last                       no timestamp at or above it is issued
//! ```
//!
//! A timestamp is `physical milliseconds << 18 | logical counter`. PD issues timestamps only below a `bound` that it
//! has persisted in region 1, and raises the bound as needed. A new PD starts at that bound, and so above everything
//! that the old PD issued. If the wall clock steps back, PD keeps counting up from the last timestamp.
//!
//! A wall clock that jumps ahead must not drag the timestamps with it, because that cannot be undone. The physical part
//! therefore stays within [`MAX_AHEAD_MS`] of the stores' median wall clock. Until a majority of the stores has
//! reported, the last known median or the persisted bound is used instead.

use proto::{Timestamp, timestamp::LOGICAL_BITS};

/// How far ahead of the current time PD sets the persisted upper bound of timestamps, in ms. It is longer than a slow
/// disk write, so that requests need not wait for one. It is shorter than a fail-over, so that the bound is already in
/// the past when a new PD starts.
pub const WINDOW_MS: u64 = 1_500;
/// PD raises the persisted upper bound of timestamps in the background when it is less than this many ms away. An idle
/// PD skips that.
pub const REFRESH_BELOW_MS: u64 = 1_000;
/// How far the physical part of timestamps may run ahead of the stores' median wall clock, in ms. This limits the
/// damage from a wrong clock on PD's node, and is still far above normal clock drift.
pub const MAX_AHEAD_MS: u64 = 10_000;
/// The maximum number of timestamps in one request: a quarter of one millisecond's logical range.
pub const MAX_COUNT: u32 = 1 << 16;

/// The wall clock time according to the stores. The timestamp oracle uses it to limit the effect of a wrong wall clock
/// on PD's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockWitness {
    /// The median of the stores' wall clocks, in ms, extrapolated from their last reports to the present.
    Median(u64),
    /// Fewer than a majority of the stores have reported their wall clocks to this PD.
    Unknown,
}

/// The reason why timestamps cannot be allocated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TsoUnavailable {
    /// Persist this new upper bound of timestamps (milliseconds), call [`Tso::extended`], then ask again.
    Extend(u64),
    /// The cluster is new, and PD cannot check its own wall clock until a majority of the stores has reported theirs.
    ClocksUnknown,
}

/// The timestamp oracle. It issues timestamps only below a persisted upper bound, so a new one issues none until the
/// caller has raised that bound and called [`Tso::extended`].
#[derive(Clone, Debug)]
pub struct Tso {
    /// The cap on wall clock readings, in ms, which keeps a wrong clock from pushing timestamps into the future. `None`
    /// in a new cluster until the stores have reported their clocks.
    ceiling_ms: Option<u64>,
    /// The persisted upper bound of the timestamps' physical part, in ms. All issued timestamps are below it.
    bound_ms: u64,
    /// The last timestamp issued, or the last that the previous PD may have issued.
    last_issued: u64,
    /// Whether a timestamp was issued since the last call of [`Tso::refresh`].
    issued_since_refresh: bool,
    /// The number of requests served, and of timestamps issued.
    served: (u64, u64),
}

impl Tso {
    /// Creates the oracle of a newly elected PD. `durable_bound_ms` is the persisted upper bound of all timestamps
    /// issued so far, or 0 in a new cluster.
    pub fn restore(durable_bound_ms: u64) -> Self {
        Tso {
            ceiling_ms: (durable_bound_ms > 0).then_some(durable_bound_ms + MAX_AHEAD_MS),
            bound_ms: durable_bound_ms,
            last_issued: (durable_bound_ms << LOGICAL_BITS).saturating_sub(1),
            issued_since_refresh: false,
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
        let first = (self.last_issued + 1).max(physical << LOGICAL_BITS);
        let last = first + u64::from(count) - 1;
        // Only timestamps below the durable bound are issued, because the next PD starts at that bound.
        if last >> LOGICAL_BITS >= self.bound_ms {
            return Err(TsoUnavailable::Extend((last >> LOGICAL_BITS) + WINDOW_MS));
        }

        assert!(first > self.last_issued, "timestamps only grow");
        self.last_issued = last;
        self.issued_since_refresh = true;
        self.served = (self.served.0 + 1, self.served.1 + u64::from(count));
        Ok(Timestamp(last))
    }

    /// Returns a new timestamp bound to persist now, so that requests never have to wait for one. Returns `None` if the
    /// current bound is far enough ahead, or no timestamp was issued since the last call.
    pub fn refresh(&mut self, wall_ms: u64, witness: ClockWitness) -> Option<u64> {
        let physical = self.physical_ms(wall_ms, witness)?.max(self.last_issued >> LOGICAL_BITS);
        let used = std::mem::take(&mut self.issued_since_refresh);
        (used && physical + REFRESH_BELOW_MS > self.bound_ms).then_some(physical + WINDOW_MS)
    }

    /// Records that the upper bound of timestamps has been raised to `bound_ms` on disk. A lower value is ignored.
    pub fn extended(&mut self, bound_ms: u64) {
        self.bound_ms = self.bound_ms.max(bound_ms);
    }

    /// The last timestamp that may have been handed out.
    pub fn last(&self) -> Timestamp {
        debug_assert!(
            self.last_issued == 0 || self.last_issued >> LOGICAL_BITS < self.bound_ms,
            "every issued timestamp is below the durable bound"
        );
        Timestamp(self.last_issued)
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

    /// One randomly generated event of the property test.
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
                                // Persisting the new bound either completes at once, or is still in flight when PD may
                                // crash.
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
