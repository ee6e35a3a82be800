//! Pauses between attempts: doubling, bounded, with jitter from a seed.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The client's source of jitter: splitmix64 from a seed, so that a simulation repeats.
pub(crate) struct Jitter(AtomicU64);

impl Jitter {
    pub(crate) fn new(seed: u64) -> Self {
        Jitter(AtomicU64::new(seed))
    }

    fn next(&self) -> u64 {
        let mut z = self.0.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed).wrapping_add(0x9E37_79B9_7F4A_7C15);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a random duration between half of `pause` and all of it, so that callers that failed together do not
    /// retry together.
    fn randomize_pause(&self, pause: Duration) -> Duration {
        let half = pause / 2;
        half + Duration::from_nanos(self.next() % (half.as_nanos() as u64 + 1))
    }
}

/// The retry state of one operation: its next pause and its request timeout.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pauses: raftstore::Backoff,
    unanswered_attempts: u32,
}

/// The timeout of a request's first attempt. It is short, so that the client soon turns from a hung leader to the new
/// one. A store that is merely slow gets a longer timeout on the next attempt.
pub(crate) const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the timeout of an attempt that follows `unanswered_attempts` others.
pub(crate) fn timeout_for_attempt(unanswered_attempts: u32) -> Duration {
    FIRST_ATTEMPT_TIMEOUT * (1 << unanswered_attempts.min(5))
}

/// A write with at least this many keys counts as large.
pub(crate) const LARGE_WRITE_KEYS: usize = 512;

/// Returns the timeout for a write of `keys` keys. Retrying a large write early only adds to the load that made it
/// slow.
pub(crate) fn write_timeout(keys: usize, usual: Duration) -> Duration {
    // A large write starts with the timeout of a third attempt, four times that of a first one.
    if keys >= LARGE_WRITE_KEYS { usual.max(timeout_for_attempt(2)) } else { usual }
}

impl Backoff {
    /// Backoff while searching for a leader. An election takes about a second, so pauses grow to a tenth of that.
    pub(crate) const ROUTING: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
    /// Backoff while waiting for another transaction's lock. Most locks are gone within the time of one commit.
    pub(crate) const LOCK: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(40));

    const fn new(first_pause: Duration, max_pause: Duration) -> Self {
        Backoff { pauses: raftstore::Backoff::new(first_pause, max_pause), unanswered_attempts: 0 }
    }

    /// Returns the timeout of the next attempt.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        timeout_for_attempt(self.unanswered_attempts)
    }

    /// Returns the number of unanswered attempts.
    pub(crate) fn unanswered_attempts(&self) -> u32 {
        self.unanswered_attempts
    }

    /// Records that an attempt got no response, which lengthens the timeout of the next one.
    pub(crate) fn record_no_response(&mut self) {
        self.unanswered_attempts += 1;
    }

    /// Returns the pause before the next attempt, and doubles the following pause up to the maximum.
    pub(crate) fn next_pause(&mut self, jitter: &Jitter) -> Duration {
        jitter.randomize_pause(self.pauses.next_pause())
    }

    /// Returns the pause before retry number `count`, which starts at 1.
    pub(crate) fn pause_before_retry(self, count: u32, jitter: &Jitter) -> Duration {
        jitter.randomize_pause(self.pauses.pause_after(count.saturating_sub(1)))
    }
}
