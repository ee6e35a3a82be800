//! Timestamps from PD, the only clock that orders transactions.

use std::fmt;

/// How many low bits count events within a millisecond.
pub const LOGICAL_BITS: u32 = 18;

/// A timestamp from PD, which orders transactions. The high bits count milliseconds, and the low 18 bits are a logical
/// counter. Zero means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// A timestamp below all that PD issues. It also stands for "none".
    pub const ZERO: Timestamp = Timestamp(0);
    /// A timestamp above all that PD issues.
    pub const MAX: Timestamp = Timestamp(u64::MAX);

    /// Builds a timestamp from its two parts; `logical` must be below 2^18.
    pub fn new(physical_ms: u64, logical: u64) -> Self {
        debug_assert!(logical < 1 << LOGICAL_BITS);
        Timestamp(physical_ms << LOGICAL_BITS | logical)
    }
    /// Returns the first timestamp of a microsecond. Each microsecond has its share of the logical counter, so that a
    /// time tells apart the commits of one millisecond. A time beyond the range of timestamps is after all of them.
    pub fn at_micros(physical_us: u64) -> Self {
        let physical_ms = physical_us / 1_000;
        if physical_ms > Timestamp::MAX.physical_ms() {
            return Timestamp::MAX;
        }
        Timestamp::new(physical_ms, ((physical_us % 1_000) << LOGICAL_BITS) / 1_000)
    }
    /// Elapsed milliseconds. They equal Unix time unless the wall clocks have jumped; see [`crate::clock_history`].
    pub fn physical_ms(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }
    /// Elapsed microseconds: the first time for which [`Timestamp::at_micros`] is not before this timestamp.
    pub fn physical_us(self) -> u64 {
        self.physical_ms() * 1_000 + (self.logical() * 1_000).div_ceil(1 << LOGICAL_BITS)
    }
    /// Returns the logical part, which orders the timestamps within one millisecond.
    pub fn logical(self) -> u64 {
        self.0 & ((1 << LOGICAL_BITS) - 1)
    }
    /// Returns the next timestamp, saturating at `MAX`.
    pub fn next(self) -> Self {
        Timestamp(self.0.saturating_add(1))
    }
    /// Returns the previous timestamp, saturating at `ZERO`.
    pub fn prev(self) -> Self {
        Timestamp(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.physical_ms(), self.logical())
    }
}
