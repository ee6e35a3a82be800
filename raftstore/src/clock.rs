//! The monotonic clock that leases are measured on, and the pauses that it hides.
//!
//! A hypervisor may stop a guest's monotonic clock with the guest. A lease would then outlast its end by the length of
//! the pause. If the wall clock has gone on, its lead over the monotonic clock shows that:
//!
//! ```text
//!   true time    ├── lease ──┤    another node takes over
//!   monotonic    ├── lea                                    se ──┤
//!   wall's lead  ───────┘ paused                            └─ larger: no lease from before this moment counts
//! ```
//!
//! A pause cannot be told from a wall clock that was set forward. So the two sides of a lease use different readings:
//!
//! - The *holder* checks it with [`MonotonicClock::lease_time`]. After a step it only has to ask the grantor again.
//! - Whoever *waits it out* uses [`MonotonicClock::now`], so no wall clock hurries an election or a write.
//!
//! Each check reads both clocks, because a background task would notice a pause only after the first stale read.

use std::{
    ops::Add,
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

/// A change of the wall clock's lead up to this many ns is no step. The shortest lease, a read lease, has a margin of
/// 2.6 ms. A time service's slewing changes no lead, because Linux applies it to both clocks.
const MAX_LEAD_CHANGE_NS: i64 = 1_000_000;

/// A reading of a clock that never steps back and does not stop while the machine is suspended
/// (CLOCK_BOOTTIME). Only comparable within one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub Duration);

impl Instant {
    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the instant `duration` earlier, or the clock's zero.
    pub fn earlier_by(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(duration))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, d: Duration) -> Instant {
        Instant(self.0 + d)
    }
}

/// A source of `Instant`s. The simulator provides a virtual one.
pub trait MonotonicClock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Instant;

    /// Returns the current time for the holder of a lease. The default is for a clock that hides no pause.
    fn lease_time(&self) -> LeaseTime {
        LeaseTime { now: self.now(), resumed_at: Instant::default() }
    }
}

/// The time by which the holder of a lease judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    /// The reading of the monotonic clock.
    pub now: Instant,
    /// When the last possible pause was noticed. The monotonic clock has kept its pace since then.
    pub resumed_at: Instant,
}

impl LeaseTime {
    /// Returns whether the monotonic clock has counted all the time since `start`.
    #[inline]
    pub fn is_unpaused_since(self, start: Instant) -> bool {
        self.resumed_at <= start
    }

    /// Returns whether a lease that counts from `start` until `end` still holds.
    pub fn is_within(self, start: Instant, end: Instant) -> bool {
        self.now < end && self.is_unpaused_since(start)
    }
}

/// Notices when the wall clock steps ahead of the monotonic clock. Its first reading counts as such a step.
#[derive(Debug)]
pub struct PauseDetector {
    /// The wall clock minus the monotonic clock, as of the last step in either direction.
    wall_lead_ns: AtomicI64,
    resumed_at_ns: AtomicU64,
}

impl Default for PauseDetector {
    fn default() -> Self {
        PauseDetector::new()
    }
}

impl PauseDetector {
    /// Creates a detector that has read no clock yet.
    pub const fn new() -> Self {
        PauseDetector { wall_lead_ns: AtomicI64::new(i64::MIN), resumed_at_ns: AtomicU64::new(0) }
    }

    /// Reads the two clocks, which must have the same pace. `wall` is the time since any fixed date.
    pub fn read(&self, wall: &dyn Fn() -> Duration, monotonic: &dyn Fn() -> Instant) -> LeaseTime {
        // In this order, a delay between the readings makes the lead seem smaller, and never looks like a pause.
        let wall_time = wall();
        let now = monotonic();
        let lead_at = |wall_time: Duration| (wall_time.as_nanos() as i64).wrapping_sub(now.0.as_nanos() as i64);
        let lead_ns = lead_at(wall_time);

        let known_lead_ns = self.wall_lead_ns.load(Ordering::Acquire);
        let has_shrunk = |lead_ns: i64| lead_ns.saturating_sub(known_lead_ns) < -MAX_LEAD_CHANGE_NS;
        if lead_ns.saturating_sub(known_lead_ns) > MAX_LEAD_CHANGE_NS {
            // The pause is recorded first, so that a thread that sees the new lead sees it too.
            self.resumed_at_ns.fetch_max(now.0.as_nanos() as u64, Ordering::AcqRel);
            self.wall_lead_ns.store(lead_ns, Ordering::Release);
        } else if has_shrunk(lead_ns) && has_shrunk(lead_at(wall())) {
            // The second reading rules a delay out. A step back ends no lease, but must not hide a later pause.
            self.wall_lead_ns.store(lead_ns, Ordering::Release);
        }

        LeaseTime { now, resumed_at: Instant(Duration::from_nanos(self.resumed_at_ns.load(Ordering::Acquire))) }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    /// Returns when the last pause was noticed, after each pair of a monotonic and a wall time in ms.
    fn resumptions<const N: usize>(readings: [(u64, u64); N]) -> [u128; N] {
        let detector = PauseDetector::new();
        readings.map(|(now, wall)| detector.read(&|| at(wall).0, &|| at(now)).resumed_at.0.as_millis())
    }

    #[test]
    fn only_a_step_ahead_is_a_pause() {
        assert_eq!(resumptions([(10, 5010), (20, 5020), (30, 9030), (40, 9040)]), [10, 10, 30, 30]);
        assert_eq!(resumptions([(10, 5010), (20, 1020), (30, 1030)]), [10, 10, 10]);
    }

    #[test]
    fn neither_a_step_back_nor_small_steps_hide_a_pause() {
        assert_eq!(resumptions([(10, 5010), (20, 1020), (30, 3030)]), [10, 10, 30]);
        assert_eq!(resumptions([(10, 5010), (20, 5021), (30, 5032)]), [10, 10, 30]);
    }

    #[test]
    fn a_delay_between_the_readings_is_no_pause() {
        let detector = PauseDetector::new();
        let now_ms = Cell::new(10);
        let read = |delay_ms| {
            let delayed_reading = || {
                now_ms.set(now_ms.get() + delay_ms);
                at(now_ms.get())
            };
            detector.read(&|| at(now_ms.get() + 5000).0, &delayed_reading).resumed_at
        };
        assert_eq!([read(0), read(500), read(0)], [at(10); 3]);
    }

    #[test]
    fn a_lease_ends_at_its_end_or_with_a_pause() {
        let time = LeaseTime { now: at(50), resumed_at: at(20) };
        assert!(time.is_within(at(20), at(51)));
        assert!(!time.is_within(at(20), at(50)));
        assert!(!time.is_within(at(19), at(1000)));
    }
}
