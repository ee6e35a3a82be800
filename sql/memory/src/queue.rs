//! Decides which large statement may allocate while memory is short. Pure logic, without I/O.
//!
//! Statements that grow concurrently would all reach the limit before any of them ends. So under pressure, only one
//! statement at a time may grow, and the others wait in arrival order.
//!
//! The next statement gets its turn when the current one ends, or when the process stops growing. The latter is needed
//! because a statement may stream results for hours, or wait for a row lock that a queued statement holds.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// An increase of the process's memory use by at most this many bytes is ignored as noise.
const LEAST_GROWTH: usize = 4 << 20;
/// While memory is short, statements take turns to allocate. The turn passes to the next statement once the process's
/// memory use has not grown for this long. The first value is for high memory pressure, the second for critical.
const LEVEL_FOR: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(12));
/// A waiter that has not retried for this long is removed from the queue.
const SILENT_FOR: Duration = Duration::from_secs(5);
/// How long a statement that has hit the process's memory limit waits for other large statements to end, before it
/// fails.
const AT_LIMIT_FOR: Duration = Duration::from_secs(10);

/// How close the process's memory use, excluding caches, is to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPressure {
    /// Memory is plentiful: all statements may allocate.
    Low,
    /// Memory is short: only one large statement at a time may allocate.
    High,
    /// Memory is nearly exhausted. Only one large statement at a time may allocate, and what is left may barely suffice
    /// for it.
    Critical,
}

/// The one statement that may allocate while memory is short.
struct AllocationPermit {
    statement: u64,
    /// The process's peak memory use, in bytes, since this statement got the right to allocate, and the time of that
    /// peak.
    peak: (usize, Duration),
    /// When the statement first had to wait because the process had reached its memory limit.
    at_limit: Option<Duration>,
}

/// The queue in which statements that use much memory wait for permission to allocate more. The caller identifies each
/// statement by a number, and takes all times from one monotonic clock.
pub(super) struct MemoryQueue {
    statements: BTreeSet<u64>,
    /// The waiting statements in arrival order, each with the time of its last request.
    waiters: VecDeque<(u64, Duration)>,
    permit: Option<AllocationPermit>,
}

impl MemoryQueue {
    pub const fn new() -> Self {
        MemoryQueue { statements: BTreeSet::new(), waiters: VecDeque::new(), permit: None }
    }

    /// Returns whether a statement may grow now. If not, the caller retries soon. `used` is the process's memory use in
    /// bytes.
    pub fn admits(&mut self, statement: u64, (pressure, used): (MemoryPressure, usize), now: Duration) -> bool {
        self.statements.insert(statement);
        if let Some(permit) = &mut self.permit {
            if used > permit.peak.0 + LEAST_GROWTH {
                permit.peak = (used, now);
            }
            if permit.statement == statement {
                return true;
            }
        }

        let level_for = match pressure {
            MemoryPressure::Low => {
                self.stop_waiting(statement);
                return true;
            }
            MemoryPressure::High => LEVEL_FOR.0,
            MemoryPressure::Critical => LEVEL_FOR.1,
        };

        match self.waiters.iter_mut().find(|(waiter, _)| *waiter == statement) {
            Some((_, asked_at)) => *asked_at = now,
            None => self.waiters.push_back((statement, now)),
        }
        self.waiters.retain(|(_, asked_at)| now < *asked_at + SILENT_FOR);

        let is_free = self.permit.as_ref().is_none_or(|permit| now >= permit.peak.1 + level_for);
        let is_next = is_free && self.waiters.pop_front_if(|(first, _)| *first == statement).is_some();
        if is_next {
            self.permit = Some(AllocationPermit { statement, peak: (used, now), at_limit: None });
        }
        is_next
    }

    /// Decides what a statement does if its next allocation would exceed the process's memory limit. Returns true if it
    /// should wait for other statements to end, and false if it must fail.
    pub fn waits_at_limit(&mut self, statement: u64, now: Duration) -> bool {
        let Some(permit) = self.permit.as_mut().filter(|permit| permit.statement == statement) else { return false };
        self.statements.len() > 1 && now < *permit.at_limit.get_or_insert(now) + AT_LIMIT_FOR
    }

    /// Returns how many statements wait ahead of this one; 0 if it does not wait.
    pub fn waiters_ahead(&self, statement: u64) -> usize {
        self.waiters.iter().position(|(waiter, _)| *waiter == statement).unwrap_or(0)
    }

    /// Gives up the statement's place, because it was granted its memory without a turn.
    pub fn stop_waiting(&mut self, statement: u64) {
        self.waiters.retain(|(waiter, _)| *waiter != statement);
    }

    /// Removes a statement that has ended.
    pub fn leave(&mut self, statement: u64) {
        self.statements.remove(&statement);
        self.stop_waiting(statement);
        self.permit.take_if(|permit| permit.statement == statement);
    }
}

#[cfg(test)]
mod tests {
    use super::{MemoryPressure::*, *};

    /// Lets the statements 1, 2 and 3 ask for memory, in this order, and returns those that are admitted.
    fn admitted(queue: &mut MemoryQueue, pressure: MemoryPressure, mib: usize, second: u64) -> Vec<u64> {
        let now = Duration::from_secs(second);
        Vec::from_iter((1..=3).filter(|statement| queue.admits(*statement, (pressure, mib << 20), now)))
    }

    #[test]
    fn under_pressure_one_statement_grows_until_it_ends() {
        let mut queue = MemoryQueue::new();
        assert_eq!(admitted(&mut queue, Low, 100, 0), [1, 2, 3]);
        for second in 1..20 {
            assert_eq!(admitted(&mut queue, High, 400 + 10 * second as usize, second), [1]);
        }
        queue.leave(1);
        assert_eq!(admitted(&mut queue, High, 400, 20), [2], "a new statement goes behind the waiters");
        assert_eq!(admitted(&mut queue, Low, 100, 21), [1, 2, 3]);
    }

    #[test]
    fn a_statement_that_does_not_grow_loses_its_turn() {
        for (pressure, seconds) in [(High, 3), (Critical, 12)] {
            let mut queue = MemoryQueue::new();
            assert!((0..seconds).all(|second| admitted(&mut queue, pressure, 500, second) == [1]));
            assert_eq!(admitted(&mut queue, pressure, 500, seconds), [1, 2]);
            assert_eq!(admitted(&mut queue, pressure, 500, seconds), [2]);
        }
    }

    #[test]
    fn a_waiter_that_has_given_up_holds_nobody_back() {
        let mut queue = MemoryQueue::new();
        assert_eq!(admitted(&mut queue, High, 500, 0), [1]);
        queue.leave(1);
        let asks_at = |second| queue.admits(3, (High, 500 << 20), Duration::from_secs(second));
        assert_eq!([4, 5].map(asks_at), [false, true]);
    }

    #[test]
    fn at_the_limit_a_statement_waits_only_while_others_may_end() {
        let mut queue = MemoryQueue::new();
        let at = Duration::from_secs;
        assert!(queue.admits(1, (Critical, 0), at(0)) && !queue.waits_at_limit(1, at(0)));
        assert_eq!(admitted(&mut queue, Critical, 0, 1), [1]);
        assert_eq!([1, 10, 11].map(|second| queue.waits_at_limit(1, at(second))), [true, true, false]);
    }
}
