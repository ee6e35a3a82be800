//! Which of the large statements may grow while memory is short. PURE.
//!
//! Statements that grow side by side all reach the limit before one of them ends. So under pressure one statement has the turn, and
//! the others wait in the order of their arrival. The turn passes on when that statement ends, or when the process has stopped growing:
//! the statement may stream for hours, or wait for a row lock of a statement in the queue.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// Growth below so many bytes is noise.
const LEAST_GROWTH: usize = 4 << 20;
/// The turn passes on when the process has not grown for so long, under high and under critical pressure.
const LEVEL_FOR: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(12));
/// A waiter that has not asked for so long has given up.
const SILENT_FOR: Duration = Duration::from_secs(5);
/// How long the statement with the turn waits at the limit for other large statements to end.
const AT_LIMIT_FOR: Duration = Duration::from_secs(10);

/// How much of its limit the process uses for other things than caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPressure {
    /// All statements may grow.
    Low,
    /// One statement grows at a time.
    High,
    /// What is left may be just enough for that one.
    Critical,
}

/// The statement that may grow under pressure.
struct GrowthTurn {
    statement: u64,
    /// The most bytes that the process has used during the turn, and since when.
    peak: (usize, Duration),
    /// Since when it is refused memory.
    at_limit: Option<Duration>,
}

/// The large statements of a process, by numbers of the caller's. Times are of one monotonic clock.
pub(super) struct MemoryQueue {
    statements: BTreeSet<u64>,
    /// Each with the time of its last request.
    waiters: VecDeque<(u64, Duration)>,
    turn: Option<GrowthTurn>,
}

impl MemoryQueue {
    pub const fn new() -> Self {
        MemoryQueue { statements: BTreeSet::new(), waiters: VecDeque::new(), turn: None }
    }

    /// Whether a statement may grow now. If not, it asks again soon. `used` is the bytes from which `pressure` follows.
    pub fn admits(&mut self, statement: u64, (pressure, used): (MemoryPressure, usize), now: Duration) -> bool {
        self.statements.insert(statement);
        if let Some(turn) = &mut self.turn {
            if used > turn.peak.0 + LEAST_GROWTH {
                turn.peak = (used, now);
            }
            if turn.statement == statement {
                return true;
            }
        }
        let level_for = match pressure {
            MemoryPressure::Low => {
                self.waiters.retain(|(waiter, _)| *waiter != statement);
                return true;
            }
            MemoryPressure::High => LEVEL_FOR.0,
            MemoryPressure::Critical => LEVEL_FOR.1,
        };
        match self.waiters.iter_mut().find(|(waiter, _)| *waiter == statement) {
            Some((_, asked)) => *asked = now,
            None => self.waiters.push_back((statement, now)),
        }
        self.waiters.retain(|(_, asked)| now < *asked + SILENT_FOR);
        let is_free = self.turn.as_ref().is_none_or(|turn| now >= turn.peak.1 + level_for);
        let is_next = is_free && self.waiters.pop_front_if(|(first, _)| *first == statement).is_some();
        if is_next {
            self.turn = Some(GrowthTurn { statement, peak: (used, now), at_limit: None });
        }
        is_next
    }

    /// An admitted statement would take the process beyond its limit. Returns whether it waits for others to end; otherwise it fails.
    pub fn waits_at_limit(&mut self, statement: u64, now: Duration) -> bool {
        let Some(turn) = self.turn.as_mut().filter(|turn| turn.statement == statement) else { return false };
        self.statements.len() > 1 && now < *turn.at_limit.get_or_insert(now) + AT_LIMIT_FOR
    }

    /// A statement has ended.
    pub fn leave(&mut self, statement: u64) {
        self.statements.remove(&statement);
        self.waiters.retain(|(waiter, _)| *waiter != statement);
        self.turn.take_if(|turn| turn.statement == statement);
    }
}

#[cfg(test)]
mod tests {
    use super::{MemoryPressure::*, *};

    /// Which of the statements 1 to 3 may grow when they ask in this order.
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
        let (mut queue, at) = (MemoryQueue::new(), Duration::from_secs);
        assert!(queue.admits(1, (Critical, 0), at(0)) && !queue.waits_at_limit(1, at(0)));
        assert_eq!(admitted(&mut queue, Critical, 0, 1), [1]);
        assert_eq!([1, 10, 11].map(|second| queue.waits_at_limit(1, at(second))), [true, true, false]);
    }
}
