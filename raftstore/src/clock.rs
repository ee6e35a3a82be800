//! The monotonic clock that leases are measured on.

use std::{ops::Add, time::Duration};

/// A reading of a clock that never steps back and does not stop while the machine is suspended
/// (CLOCK_BOOTTIME). Only comparable within one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub Duration);

impl Instant {
    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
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
}
