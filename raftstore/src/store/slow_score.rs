//! Rates how slow the Raft log or the state engine is, from 0 to 100. PD uses the score to move leaders off a slow
//! store. This module does no I/O.
//!
//! ```text
//!   log writes   ▁▁▁▁▁▁▁▁▁▁▁▁████▁███████████▁▁▁▁▁▁▁▁▁▁▁▁▁▁      █ slow: at least a tenth of an election timeout
//!   score        0 ────────────╱╱──╱╱╱╱╱╱╱╱──────────╲           per second: +15 in slow writes, otherwise -1
//! ```
//!
//! The score depends on the time spent in slow writes and not on their number, so idle and busy disks are judged alike.
//! It rises fast, because a slow disk delays the commits of all regions. It falls slowly, because the fault may recur,
//! and each change of a store's state moves leaders.
//!
//! A slow state engine ([`crate::debt`]) delays large writes long before small ones, so it raises the score more slowly.

use std::time::Duration;

use crate::clock::Instant;

/// How much a disk's slowness score (0 to 100) rises per second of slow writes. With only slow writes, it takes four
/// seconds to reach 50, from which PD treats the store as slow.
const SCORE_RISE_PER_SECOND: f64 = 15.0;
/// How much the score rises per second with a slow state engine.
const ENGINE_SCORE_RISE_PER_SECOND: f64 = 5.0;
/// The score's decrease per second without slow writes.
const SCORE_DECAY_PER_SECOND: f64 = 1.0;
/// The maximum score.
const MAX_SLOW_SCORE: f64 = 100.0;
/// A log write counts as slow if it takes at least the election timeout divided by this value. That is 100 ms by
/// default, ten times what a busy spinning disk needs.
const SLOW_WRITE_TIMEOUT_DIVISOR: u32 = 10;
/// At most this much time in slow writes is counted per tick. Otherwise a paused process (in a debugger, or suspended)
/// would be mistaken for a slow disk.
const MAX_COUNTED_STALL_PER_TICK: Duration = Duration::from_secs(3);

/// Rates how slow one disk is, from 0 (healthy) to 100.
#[derive(Debug)]
pub(super) struct SlowScore {
    slow_write_threshold: Duration,
    score: f64,
    /// When the last log write ended. The next write is timed from here at the earliest, so that queueing is not
    /// counted.
    last_write_at: Instant,
    updated_at: Instant,
    /// The time spent in slow log writes since the score was last updated (`updated_at`).
    time_in_slow_writes: Duration,
    /// For how long the state engine has been slow since then.
    time_with_slow_engine: Duration,
}

impl SlowScore {
    pub(super) fn new(now: Instant, election: Duration) -> Self {
        SlowScore {
            slow_write_threshold: election / SLOW_WRITE_TIMEOUT_DIVISOR,
            score: 0.0,
            last_write_at: now,
            updated_at: now,
            time_in_slow_writes: Duration::ZERO,
            time_with_slow_engine: Duration::ZERO,
        }
    }

    /// Records that a write issued at `started_at` is durable. Writes complete in order.
    pub(super) fn record_write(&mut self, now: Instant, started_at: Instant) {
        let duration = now.since(started_at.max(self.last_write_at));
        self.last_write_at = now;
        if duration >= self.slow_write_threshold {
            self.time_in_slow_writes += duration;
        }
    }

    /// Records that the state engine has been slow for `duration`.
    pub(super) fn record_slow_engine(&mut self, duration: Duration) {
        self.time_with_slow_engine += duration;
    }

    /// Updates the disk's slowness score and returns it, from 0 (healthy) to 100. Call it every tick.
    pub(super) fn update_score(&mut self, now: Instant) -> u32 {
        let elapsed = now.since(std::mem::replace(&mut self.updated_at, now));
        let slow = std::mem::take(&mut self.time_in_slow_writes).min(MAX_COUNTED_STALL_PER_TICK);
        let slow_engine = std::mem::take(&mut self.time_with_slow_engine).min(MAX_COUNTED_STALL_PER_TICK);
        let healthy = elapsed.saturating_sub(slow.max(slow_engine));

        let log_rise = slow.as_secs_f64() * SCORE_RISE_PER_SECOND;
        let engine_rise = slow_engine.as_secs_f64() * ENGINE_SCORE_RISE_PER_SECOND;
        let change = log_rise.max(engine_rise) - healthy.as_secs_f64() * SCORE_DECAY_PER_SECOND;
        self.score = (self.score + change).clamp(0.0, MAX_SLOW_SCORE);
        self.score.round() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    /// Simulates back-to-back writes of `took` ms for `seconds`, and returns the score afterwards.
    fn write(slow_score: &mut SlowScore, from: u64, seconds: u64, took: u64) -> u32 {
        let end = from + seconds * 1000;
        let mut now = from;
        let mut score = 0;
        while now < end {
            slow_score.record_write(at(now + took), at(now));
            now += took;
            score = slow_score.update_score(at(now));
        }
        score
    }

    #[test]
    fn a_slow_disk_is_out_of_office_in_seconds_and_back_in_a_minute() {
        let mut slow_score = SlowScore::new(at(0), Duration::from_secs(1));
        assert_eq!(write(&mut slow_score, 0, 60, 20), 0, "a spinning disk is no slow one");
        assert!(write(&mut slow_score, 60_000, 3, 150) < 50);
        assert!(write(&mut slow_score, 63_150, 2, 150) > 50);
        assert_eq!(write(&mut slow_score, 65_400, 60, 150), 100);
        assert!(write(&mut slow_score, 126_000, 45, 5) > 50);
        assert_eq!(write(&mut slow_score, 171_000, 60, 5), 0);
    }

    #[test]
    fn a_slow_state_engine_counts_although_the_log_is_quick() {
        let mut slow_score = SlowScore::new(at(0), Duration::from_secs(1));
        for second in 1..=10 {
            slow_score.record_write(at(second * 1000), at(second * 1000 - 1));
            slow_score.record_slow_engine(Duration::from_secs(1));
            assert_eq!(u64::from(slow_score.update_score(at(second * 1000))), 5 * second);
        }
        assert_eq!(write(&mut slow_score, 10_000, 20, 5), 30);
    }

    #[test]
    fn one_long_write_is_a_hiccup_and_those_that_wait_for_it_are_not_counted_twice() {
        let mut slow_score = SlowScore::new(at(0), Duration::from_secs(1));
        for n in 0..10 {
            slow_score.record_write(at(2_000), at(n * 100));
        }
        assert_eq!(slow_score.update_score(at(2_000)), 30);
        slow_score.record_write(at(3_602_000), at(2_000));
        assert!(slow_score.update_score(at(3_602_000)) < 50, "the machine was asleep for an hour");
    }
}
