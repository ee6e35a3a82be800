//! Delays logins after failed attempts. Pure logic, without I/O.
//!
//! After a failed attempt, the next attempt for the same user and address is answered only after a pause. Successful
//! attempts wait too, so an attacker gains nothing from parallel connections or from hanging up early. Other addresses
//! are not slowed.

use core::net::IpAddr;
use std::{num::NonZeroUsize, time::Duration};

use kv::{Backoff, Instant};
use lru::LruCache;
use sha2::{Digest, Sha256};

/// The pauses after the first failure and after each further one.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(3200));
/// The longest delay of a login attempt. One that would wait longer is refused, even with the right password. Must be
/// shorter than the login timeout.
const LONGEST_WAIT: Duration = Duration::from_secs(8);
/// Failures are forgotten after this time without another one.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of (user, address) pairs remembered, a few megabytes in all.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(50_000).expect("not zero");

/// A node's failed logins by address and user: their count, and the earliest time to answer the next attempt.
pub struct Throttle(LruCache<(IpAddr, [u8; 32]), (u32, Instant)>);

impl Default for Throttle {
    fn default() -> Self {
        Throttle(LruCache::new(REMEMBERED))
    }
}

impl Throttle {
    /// Counts an attempt, and returns how long to delay its result. `None` means that the client is refused regardless
    /// of its password.
    pub fn attempt(&mut self, now: Instant, address: IpAddr, user: &str, succeeded: bool) -> Option<Duration> {
        // Hash the user name, so that a long name takes no more memory.
        let key = (address, Sha256::digest(user).into());
        let entry = self.0.get(&key).copied().filter(|(_, next)| now.since(*next) < FORGET_AFTER);
        let (failures, next) = entry.unwrap_or((0, now));
        let wait = Some(next.since(now)).filter(|wait| *wait <= LONGEST_WAIT)?;
        if !succeeded {
            self.0.put(key, (failures.saturating_add(1), now + wait + PAUSES.pause_after(failures)));
        }
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_guesses_queue_up_and_other_clients_do_not() {
        let mut throttle = Throttle::default();
        let now = Instant::default();
        let here = IpAddr::from([10, 0, 0, 1]);
        let there = IpAddr::from([10, 0, 0, 2]);

        let waits = (0..20).map_while(|_| throttle.attempt(now, here, "ann", false));
        assert_eq!(Vec::from_iter(waits.map(|wait| wait.as_millis())), [0, 50, 150, 350, 750, 1550, 3150, 6350]);
        assert_eq!(throttle.attempt(now, here, "ann", true), None, "the right password tells nothing either");

        assert_eq!(throttle.attempt(now, there, "ann", true), Some(Duration::ZERO));
        assert_eq!(throttle.attempt(now, here, "bob", true), Some(Duration::ZERO));
        assert_eq!(throttle.attempt(now + Duration::from_secs(10), here, "ann", true), Some(Duration::ZERO));
    }
}
