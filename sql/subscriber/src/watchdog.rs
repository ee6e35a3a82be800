//! Decides when a silent publisher counts as lost. Pure logic, without I/O.
//!
//! The time counts from a request for a keepalive, so a worker that was busy does not blame its publisher. Any byte is
//! an answer, so a long message on a slow link is no silence.

use std::time::Duration;

use kv::Instant;

/// Watches one stream.
pub(crate) struct Watchdog {
    reply_limit: Duration,
    received_bytes: u64,
    /// When the oldest unanswered request for a keepalive was sent.
    requested_at: Option<Instant>,
}

impl Watchdog {
    pub fn new(reply_limit: Duration) -> Self {
        Watchdog { reply_limit, received_bytes: 0, requested_at: None }
    }

    /// Records that the publisher was asked for a keepalive.
    pub fn expect_reply(&mut self, now: Instant) {
        self.requested_at = self.requested_at.or(Some(now));
    }

    /// Returns whether a reply is overdue. `received_bytes` is the connection's total, just after an attempt to read.
    pub fn is_publisher_lost(&mut self, now: Instant, received_bytes: u64) -> bool {
        if received_bytes != self.received_bytes {
            self.received_bytes = received_bytes;
            self.requested_at = None;
        }
        self.requested_at.is_some_and(|requested_at| now.since(requested_at) >= self.reply_limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unanswered_request_counts() {
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut watchdog = Watchdog::new(Duration::from_secs(4));
        assert!(!watchdog.is_publisher_lost(at(100), 0), "nothing was asked");

        watchdog.expect_reply(at(100));
        assert!(!watchdog.is_publisher_lost(at(200), 1), "a byte has come");

        watchdog.expect_reply(at(200));
        watchdog.expect_reply(at(202));
        assert!(!watchdog.is_publisher_lost(at(203), 1));
        assert!(watchdog.is_publisher_lost(at(204), 1));
    }
}
