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
//! that the old PD issued.
//!
//! Timestamps also tell the time of a commit, for `AS OF SYSTEM TIME` and restores. So they follow the [`timekeeper`] to
//! the microsecond, and a new PD issues none that would be ahead of it. After a fail-over the bound is in the past by then.
//! A PD that leaves office alive sends a *handover* with its last timestamp, from which its successor goes on at once.
//! Each PD raises the bound before its first timestamp, so a handover with the inherited bound is that of the latest PD
//! that has issued any. Without one, as after a quick restart, the successor waits for the rest of the window.

pub mod timekeeper;

use proto::{Timestamp, timestamp::LOGICAL_BITS, wire::TimestampHandover};

/// How far ahead of the current time PD sets the persisted upper bound of timestamps, in ms. It is longer than a slow
/// disk write, so that requests need not wait for one. It is shorter than a fail-over, so that the bound is already in
/// the past when a new PD starts.
pub const WINDOW_MS: u64 = 1_500;
/// PD raises the persisted upper bound of timestamps in the background when it is less than this many ms away. An idle
/// PD skips that.
pub const REFRESH_BELOW_MS: u64 = 1_000;
/// The least distance of a new bound from the last timestamp, in ms, for a clock that has stepped back.
const MIN_WINDOW_MS: u64 = 20;
/// The maximum number of timestamps in one request: a quarter of one millisecond's logical range.
pub const MAX_COUNT: u32 = 1 << 16;

/// The reason why timestamps cannot be allocated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TsoUnavailable {
    /// Persist this new upper bound of timestamps (milliseconds), call [`Tso::extended`], then ask again.
    Extend(u64),
    /// PD does not know the time until the stores have reported their clocks.
    ClocksUnknown,
    /// The previous PD may have issued timestamps up to a time that has not come yet, or this PD has left office.
    ChangeOfOffice,
}

/// The timestamp oracle. It issues timestamps only below a persisted upper bound, so a new one issues none until the
/// caller has raised that bound and called [`Tso::extended`].
#[derive(Clone, Debug)]
pub struct Tso {
    /// The persisted upper bound of the timestamps' physical part, in ms. All issued timestamps are below it.
    bound_ms: u64,
    /// The last timestamp issued, or the last that the previous PD may have issued.
    last_issued: u64,
    phase: Phase,
    /// Whether a timestamp was issued since the last call of [`Tso::refresh`].
    issued_since_refresh: bool,
    /// The number of requests served, and of timestamps issued.
    served: (u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No timestamp was issued yet. The field is the previous PD's bound, in ms.
    Starting(u64),
    Serving,
    Resigned,
}

impl Tso {
    /// Creates the oracle of a newly elected PD. `durable_bound_ms` is the persisted upper bound of all timestamps
    /// issued so far, or 0 in a new cluster.
    pub fn restore(durable_bound_ms: u64) -> Self {
        Tso {
            bound_ms: durable_bound_ms,
            last_issued: (durable_bound_ms << LOGICAL_BITS).saturating_sub(1),
            phase: Phase::Starting(durable_bound_ms),
            issued_since_refresh: false,
            served: (0, 0),
        }
    }

    /// Goes on from the previous PD's last timestamp. Ignores a handover that is outdated, or comes too late.
    pub fn take_over(&mut self, handover: TimestampHandover) {
        if self.phase == Phase::Starting(handover.bound_ms) {
            self.last_issued = handover.last_issued.clamp(self.floor().0, self.last_issued);
        }
    }

    /// Issues no more timestamps, and returns what the next PD needs to know.
    pub fn resign(&mut self) -> TimestampHandover {
        self.phase = Phase::Resigned;
        TimestampHandover { bound_ms: self.bound_ms, last_issued: self.last_issued }
    }

    /// Takes `count` (1 ..= [`MAX_COUNT`]) consecutive timestamps, not before `clock`, and returns the last of them.
    pub fn allocate(&mut self, clock: Timestamp, count: u32) -> Result<Timestamp, TsoUnavailable> {
        assert!((1..=MAX_COUNT).contains(&count), "count {count} of timestamps is out of bounds");

        let physical_ms = clock.physical_ms();
        let first = (self.last_issued + 1).max(clock.0);
        match self.phase {
            Phase::Serving => {}
            Phase::Starting(inherited_ms) if self.bound_ms == inherited_ms => {
                return Err(TsoUnavailable::Extend((physical_ms + WINDOW_MS).max(inherited_ms + MIN_WINDOW_MS)));
            }
            Phase::Starting(_) if first == clock.0 => {}
            Phase::Starting(_) | Phase::Resigned => return Err(TsoUnavailable::ChangeOfOffice),
        }

        let last = first + u64::from(count) - 1;
        // Only timestamps below the durable bound are issued, because the next PD starts at that bound.
        if last >> LOGICAL_BITS >= self.bound_ms {
            let bound_ms = (physical_ms + WINDOW_MS).max((last >> LOGICAL_BITS) + MIN_WINDOW_MS);
            return Err(TsoUnavailable::Extend(bound_ms));
        }

        assert!(first > self.last_issued, "timestamps only grow");
        self.last_issued = last;
        self.phase = Phase::Serving;
        self.issued_since_refresh = true;
        self.served = (self.served.0 + 1, self.served.1 + u64::from(count));
        Ok(Timestamp(last))
    }

    /// Returns a new timestamp bound to persist now, so that requests never have to wait for one. Returns `None` if the
    /// current bound is far enough ahead, or no timestamp was issued since the last call.
    pub fn refresh(&mut self, physical_ms: u64) -> Option<u64> {
        let used = std::mem::take(&mut self.issued_since_refresh);
        (used && physical_ms + REFRESH_BELOW_MS > self.bound_ms).then_some(physical_ms + WINDOW_MS)
    }

    /// Records that the upper bound of timestamps has been raised to `bound_ms` on disk. A lower value is ignored.
    pub fn extended(&mut self, bound_ms: u64) {
        self.bound_ms = self.bound_ms.max(bound_ms);
    }

    /// The last timestamp that may have been handed out.
    pub fn last(&self) -> Timestamp {
        assert!(
            self.last_issued == 0 || self.last_issued >> LOGICAL_BITS < self.bound_ms,
            "every issued timestamp is below the durable bound"
        );
        Timestamp(self.last_issued)
    }
    /// A recent timestamp that is below all future ones. That is [`Tso::last`], unless a handover may still lower it.
    pub fn floor(&self) -> Timestamp {
        match self.phase {
            Phase::Starting(inherited_ms) => Timestamp::new(inherited_ms.saturating_sub(2 * WINDOW_MS), 0),
            Phase::Serving => self.last(),
            Phase::Resigned => Timestamp::ZERO,
        }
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
        /// A request: the physical time in ms, and the number of timestamps.
        Ask(u64, u32),
        /// The background task that raises the persisted timestamp bound runs, at this physical time in ms.
        Refresh(u64),
        /// PD crashes. `lands` tells whether an in-flight write still becomes durable.
        Crash { lands: bool },
        /// The handover of an earlier PD arrives: so many PDs before the latest.
        Handover(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0..60_000u64, 1..=MAX_COUNT).prop_map(|(time, count)| Step::Ask(time, count)),
            2 => (0..60_000u64).prop_map(Step::Refresh),
            1 => any::<bool>().prop_map(|lands| Step::Crash { lands }),
            2 => (0..3usize).prop_map(Step::Handover),
        ]
    }

    proptest! {
        /// Timestamps increase and stay below the persisted bound, for any clock readings, crashes and handovers. The
        /// first of each PD is not ahead of its clock.
        #[test]
        fn timestamps_only_grow(steps in prop::collection::vec(step(), 1..200)) {
            let (mut durable, mut on_its_way, mut newest) = (0, None, Timestamp::ZERO);
            let mut tso = Tso::restore(0);
            let mut handovers = Vec::new();
            for step in steps {
                match step {
                    Step::Ask(time, count) => {
                        let floor = tso.floor();
                        match tso.allocate(Timestamp::new(time, 0), count) {
                            Ok(last) => {
                                let first = Timestamp(last.0 - u64::from(count) + 1);
                                prop_assert!(first > newest && first >= floor);
                                prop_assert!(tso.served().0 > 1 || first.physical_ms() == time);
                                prop_assert!(last.physical_ms() < durable);
                                newest = last;
                            }
                            Err(TsoUnavailable::Extend(bound)) => {
                                prop_assert!(bound > durable);
                                // Persisting the new bound either completes at once, or is still in flight when PD may
                                // crash.
                                on_its_way = Some(bound);
                                if time % 3 > 0 {
                                    durable = bound;
                                    tso.extended(bound);
                                }
                            }
                            Err(TsoUnavailable::ChangeOfOffice) => prop_assert_eq!(tso.served().0, 0),
                            Err(TsoUnavailable::ClocksUnknown) => prop_assert!(false, "the caller gave the time"),
                        }
                    }
                    Step::Refresh(time) => {
                        if let Some(bound) = tso.refresh(time) {
                            durable = durable.max(bound);
                            tso.extended(bound);
                        }
                    }
                    Step::Crash { lands } => {
                        durable = durable.max(on_its_way.take().filter(|_| lands).unwrap_or(0));
                        handovers.push(tso.resign());
                        tso = Tso::restore(durable);
                    }
                    Step::Handover(age) => {
                        if let Some(handover) = handovers.iter().nth_back(age) {
                            tso.take_over(*handover);
                        }
                    }
                }
            }
        }
    }
}
