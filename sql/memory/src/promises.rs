//! Memory that statements were granted, and that a measurement of the process may not show yet. Pure logic, without I/O.
//!
//! Without it, a hundred statements that ask at the same moment would all be granted the same free memory.
//! A promise is an upper estimate, and counts twice once its pages are written. So it only ever makes others wait.

use std::{collections::BTreeMap, time::Duration};

/// A statement has written the memory that it asked for after this long.
const VALID_FOR: Duration = Duration::from_secs(1);

struct Promise {
    group: usize,
    bytes: usize,
    valid_until: Duration,
}

/// The largest recent grant of each statement. The caller takes all times from one monotonic clock.
pub(super) struct Promises {
    by_statement: BTreeMap<u64, Promise>,
}

impl Promises {
    pub const fn new() -> Self {
        Promises { by_statement: BTreeMap::new() }
    }

    /// Returns the bytes that are promised to all statements but this one.
    pub fn bytes_of_others(&mut self, statement: u64, now: Duration) -> usize {
        self.by_statement.retain(|_, promise| now < promise.valid_until);
        let others = self.by_statement.iter().filter(|(holder, _)| **holder != statement);
        others.fold(0, |sum, (_, promise)| sum.saturating_add(promise.bytes))
    }

    /// Returns the bytes that are promised to the statements of `group`, which is any number that identifies it.
    pub fn bytes_of_group(&self, group: usize, now: Duration) -> usize {
        let valid = self.by_statement.values().filter(|promise| promise.group == group && now < promise.valid_until);
        valid.fold(0, |sum, promise| sum.saturating_add(promise.bytes))
    }

    /// Promises `bytes` to a statement, unless it has a larger promise. Returns [`Self::bytes_of_others`].
    pub fn add(&mut self, statement: u64, group: usize, bytes: usize, now: Duration) -> usize {
        let bytes_of_others = self.bytes_of_others(statement, now);
        if self.by_statement.get(&statement).is_none_or(|promise| promise.bytes <= bytes) {
            self.by_statement.insert(statement, Promise { group, bytes, valid_until: now + VALID_FOR });
        }
        bytes_of_others
    }

    /// Ends the promise of a statement that has ended or must wait.
    pub fn withdraw(&mut self, statement: u64) {
        self.by_statement.remove(&statement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_counts_for_others_until_it_lapses_or_is_withdrawn() {
        let mut promises = Promises::new();
        let now = Duration::ZERO;
        assert_eq!(promises.add(1, 7, 100, now), 0);
        assert_eq!(promises.add(1, 7, 5, now), 0);
        assert_eq!(promises.add(2, 8, 30, now), 100);
        assert_eq!(promises.bytes_of_others(3, now), 130);
        assert_eq!(promises.bytes_of_group(8, now), 30);

        promises.withdraw(1);
        assert_eq!(promises.bytes_of_others(3, now), 30);
        assert_eq!(promises.bytes_of_others(3, now + VALID_FOR), 0);
    }
}
