//! The linearizability checker: searches for an order of the operations on one register that explains every answer.
//!
//! This is Wing and Gong's search, with Lowe's memoization of visited states (set of ordered operations, value). Each
//! operation takes effect at one instant between its call and its return. An operation whose answer was lost may take
//! effect at any time after its call, or never.
//!
//! Two rules keep the search short when writes pile up, as during a disk stall. A write of unknown outcome that was
//! never read is dropped. A read that may come next and matches the value is taken at once: it changes nothing, so
//! delaying it never helps.
//!
//! ```text
//! write 1  ├────┤
//! read → 1        ├──┤          fine: 1, then the read
//! read → 0             ├──┤     not linearizable: 1 was there before this read began
//! ```

use std::{collections::HashSet, time::Duration};

/// A write or a read of a register, with the value written or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A write of this value.
    Write(u64),
    /// A read that returned this value. 0 means that the register had never been written.
    Read(u64),
}

impl Action {
    fn read_value(self) -> Option<u64> {
        match self {
            Action::Read(value) => Some(value),
            Action::Write(_) => None,
        }
    }
}

/// One write or read of a register, as its client saw it. Callers must leave out reads that got no answer, because they
/// carry no information.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The time at which the client started the operation.
    pub called: Duration,
    /// When the operation returned, or `None` if its outcome is unknown.
    pub returned: Option<Duration>,
    /// The write or read, with its value.
    pub action: Action,
}

/// The maximum number of states that the linearizability search visits before it gives up. Reaching it takes minutes
/// and about 1 GiB. That happens with about a hundred concurrent writes of unknown outcome whose values were read.
const VISITED_MAX: usize = 5_000_000;

/// Checks that the operations on one register are linearizable.
///
/// # Errors
/// Fails if no valid order exists, and names the operation at which the search got stuck. Also fails if the search
/// gives up because it takes too long.
pub fn check(history: &[Operation]) -> Result<(), String> {
    let read_values: HashSet<u64> = history.iter().filter_map(|op| op.action.read_value()).collect();
    let matters = |op: &&Operation| match op.action {
        Action::Write(value) => op.returned.is_some() || read_values.contains(&value),
        Action::Read(_) => true,
    };
    let mut operations: Vec<Operation> = history.iter().filter(matters).copied().collect();
    operations.sort_by_key(|op| (op.called, op.returned.unwrap_or(Duration::MAX)));

    let answered_count: usize = operations.iter().filter(|op| op.returned.is_some()).count();
    let mut search = Search {
        operations,
        linearized: OperationSet::default(),
        value: 0,
        visited: HashSet::new(),
        max_linearized: 0,
        stuck_operation: None,
    };
    search.linearized.0 = vec![0; search.operations.len().div_ceil(64)];

    if search.linearize(answered_count) {
        return Ok(());
    }
    if search.visited.len() >= VISITED_MAX {
        return Err(format!("undecided: gave up after {VISITED_MAX} steps, too many operations at one time"));
    }

    let stuck_operation = search.stuck_operation.map(|i| format!("{:?}", search.operations[i])).unwrap_or_default();
    Err(format!(
        "not linearizable: {} of {answered_count} answered operations have an order; stuck at {stuck_operation}",
        search.max_linearized
    ))
}

/// A bit set of the operations that the search has already linearized.
#[derive(Default)]
struct OperationSet(Vec<u64>);

impl OperationSet {
    fn has(&self, i: usize) -> bool {
        self.0[i / 64] >> (i % 64) & 1 == 1
    }
    /// Returns an index `n`, a multiple of 64, such that all operations before `n` are in the set. Searches can skip
    /// them.
    fn full_prefix(&self) -> usize {
        64 * self.0.iter().take_while(|&&word| word == u64::MAX).count()
    }
    fn flip(&mut self, i: usize) {
        self.0[i / 64] ^= 1 << (i % 64);
    }
    /// Returns the bit set in compact form, without its leading all-ones words and its trailing zero words. The first
    /// result is the number of leading words that were dropped.
    fn window(&self) -> (usize, Vec<u64>) {
        let from = self.full_prefix() / 64;
        let upto = self.0.iter().rposition(|&word| word != 0).map_or(from, |last| last + 1);
        (from, self.0[from..upto.max(from)].to_vec())
    }
}

struct Search {
    operations: Vec<Operation>,
    linearized: OperationSet,
    value: u64,
    visited: HashSet<(usize, Vec<u64>, u64)>,
    max_linearized: usize,
    stuck_operation: Option<usize>,
}

impl Search {
    /// Searches depth-first for a linearization that includes every answered operation, and returns whether there is
    /// one. `answered_count` is the number of answered operations.
    fn linearize(&mut self, answered_count: usize) -> bool {
        let mut answered = 0;
        let mut stack: Vec<(usize, u64)> = Vec::new();
        let mut from = 0;
        loop {
            if answered == answered_count {
                return true;
            }
            if self.visited.len() >= VISITED_MAX {
                return false;
            }

            if let Some(i) = self.candidate(from) {
                stack.push((i, self.value));
                self.linearized.flip(i);
                if let Action::Write(value) = self.operations[i].action {
                    self.value = value;
                }

                let (from_word, words) = self.linearized.window();
                if self.visited.insert((from_word, words, self.value)) {
                    answered += usize::from(self.operations[i].returned.is_some());
                    self.max_linearized = self.max_linearized.max(answered);
                    from = 0;
                    continue;
                }
                // This state was visited before and led to no solution, so backtrack.
                answered += usize::from(self.operations[i].returned.is_some());
            } else if answered == self.max_linearized {
                self.stuck_operation = self.first_unlinearized();
            }

            // Backtrack to the last write. Reads need no second try, because it is never wrong to place a read of the
            // current value as early as possible.
            loop {
                let Some((i, value)) = stack.pop() else { return false };
                answered -= usize::from(self.operations[i].returned.is_some());
                self.linearized.flip(i);
                self.value = value;
                from = i + 1;
                if matches!(self.operations[i].action, Action::Write(_)) {
                    break;
                }
            }
        }
    }

    /// Returns the next operation to try in the linearization. An operation is eligible if no other remaining operation
    /// returned before it was called.
    ///
    /// The first try (`from` is 0) prefers a read of the register's current value. Otherwise the result is the first
    /// eligible write at index `from` or later.
    fn candidate(&self, from: usize) -> Option<usize> {
        let mut write = None;
        let mut horizon = Duration::MAX;
        for (i, op) in self.operations.iter().enumerate().skip(self.linearized.full_prefix()) {
            // Some remaining operation returned before `op` was called, and so must be linearized first. That also
            // rules out all operations after `op`.
            if op.called > horizon {
                return write;
            }
            if self.linearized.has(i) {
                continue;
            }

            match op.action {
                Action::Read(seen) if from == 0 && seen == self.value => return Some(i),
                Action::Write(_) if i >= from => write = write.or(Some(i)),
                _ => {}
            }
            horizon = horizon.min(op.returned.unwrap_or(Duration::MAX));
        }
        write
    }

    fn first_unlinearized(&self) -> Option<usize> {
        (0..self.operations.len()).find(|&i| !self.linearized.has(i) && self.operations[i].returned.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(action: Action, called: u64, returned: u64) -> Operation {
        let returned = (returned != 0).then(|| Duration::from_millis(returned));
        Operation { called: Duration::from_millis(called), returned, action }
    }
    use Action::{Read, Write};

    #[test]
    fn good_histories_pass() {
        check(&[]).unwrap();
        check(&[op(Write(1), 1, 3), op(Read(1), 4, 5), op(Write(2), 6, 7), op(Read(2), 8, 9)]).unwrap();
        // A read concurrent with a write may see the old or the new value.
        check(&[op(Write(1), 1, 10), op(Read(0), 2, 3), op(Read(1), 4, 5)]).unwrap();
        // A write of unknown outcome may take effect late.
        check(&[op(Write(1), 1, 0), op(Write(2), 2, 3), op(Read(2), 4, 5), op(Read(1), 6, 7)]).unwrap();
        // A write of unknown outcome may never take effect.
        check(&[op(Write(1), 1, 0), op(Write(2), 2, 3), op(Read(2), 4, 5), op(Read(2), 6, 7)]).unwrap();
    }

    #[test]
    fn a_stale_read_is_found() {
        assert!(check(&[op(Write(1), 1, 3), op(Read(0), 4, 5)]).is_err());
        assert!(check(&[op(Write(1), 1, 2), op(Write(2), 3, 4), op(Read(2), 5, 6), op(Read(1), 7, 8)]).is_err());
    }

    #[test]
    fn a_lost_write_is_found() {
        assert!(check(&[op(Write(1), 1, 2), op(Write(2), 3, 4), op(Read(1), 5, 6)]).is_err());
    }

    #[test]
    fn a_value_from_nowhere_is_found() {
        assert!(check(&[op(Write(1), 1, 2), op(Read(7), 3, 4)]).is_err());
    }

    #[test]
    fn a_value_that_comes_and_goes_is_found() {
        // A write of unknown outcome takes effect at most once, so its value cannot come back after being overwritten.
        let history = [op(Write(1), 1, 0), op(Read(1), 2, 3), op(Write(2), 4, 5), op(Read(2), 6, 7), op(Read(1), 8, 9)];
        assert!(check(&history).is_err());
        // Reads that are concurrent with two writes must agree on the order of the writes.
        let history =
            [op(Write(1), 1, 20), op(Write(2), 1, 20), op(Read(1), 2, 3), op(Read(2), 4, 5), op(Read(1), 6, 7)];
        assert!(check(&history).is_err());
    }

    #[test]
    fn long_histories_of_many_clients_are_fast() {
        let mut history = Vec::new();
        for round in 0..100u64 {
            let at = round * 100 + 1;
            history.extend((0..8).map(|c| op(Write(round * 8 + c + 1), at, at + 50)));
            history.push(op(Read(round * 8 + 8), at + 60, at + 70));
        }
        check(&history).unwrap();
        history.push(op(Read(3), 30_000, 30_001));
        assert!(check(&history).is_err());
    }
}
