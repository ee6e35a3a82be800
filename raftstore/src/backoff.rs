//! Pauses between attempts that double up to a limit.

use std::time::Duration;

/// The pauses of one series of attempts. It reads no clock: the caller sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Returns pauses that begin with `first`, and double up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Backoff { first, max, next: first }
    }

    /// Returns the pause before the next attempt, and lengthens the one after it.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// Returns the pause that follows `earlier_pauses` others, for callers that count their attempts themselves.
    pub fn pause_after(self, earlier_pauses: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier_pauses)).min(self.max)
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let mut backoff = Backoff::new(Duration::from_millis(3), Duration::from_millis(20));
        for (earlier_pauses, expected_ms) in (0..).zip([3, 6, 12, 20, 20]) {
            assert_eq!(backoff.pause_after(earlier_pauses).as_millis(), expected_ms);
            assert_eq!(backoff.next_pause().as_millis(), expected_ms);
        }
        assert_eq!(backoff.pause_after(u32::MAX).as_millis(), 20);

        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 3);
    }
}
