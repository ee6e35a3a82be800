//! Orders the updates of a batch so that a subscriber can apply them one by one. Pure logic, without I/O.
//!
//! The rows of one UPDATE may take each other's unique keys, as in `SET id = id + 1`. A subscriber checks its unique
//! indexes after each row, so the row that frees a key must come before the row that takes it. If rows swap keys, no
//! such order exists. One of them is then deleted first, and inserted again after the others. The same
//! holds for the ranges of exclusion constraints.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{Table, error::SqlResult};

use super::Target;
use crate::codec::ExclusionKey;

/// The keys that the update of one row frees and takes.
#[derive(Clone, Debug, Default)]
pub struct KeyChanges {
    /// The unique keys that only the old row has, and its index entries for `exclusions`.
    pub freed: Vec<Bytes>,
    /// The unique keys that only the new row has.
    pub taken: Vec<Bytes>,
    /// The changes under exclusion constraints that are not deferrable.
    pub exclusions: Vec<ExclusionChange>,
}

/// The keys of an updated row in one exclusion constraint. A key is `None` if it conflicts with nothing.
#[derive(Clone, Debug)]
pub struct ExclusionChange {
    /// The row's table.
    pub table: Table,
    /// The position of the constraint's index in [`Target::indexes`].
    pub index: usize,
    /// The key before the update.
    pub old: Option<ExclusionKey>,
    /// The key after the update.
    pub new: Option<ExclusionKey>,
}

/// One change that a subscriber applies, with the position of its row in the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Replaces the old row with the new one.
    Update(usize),
    /// Deletes the old row, to break a cycle.
    Delete(usize),
    /// Inserts the new row, after its [`Step::Delete`].
    Insert(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum VisitState {
    Unvisited,
    /// The row waits for rows that hold its new keys.
    Waiting,
    /// The row still waits, but has freed its old keys by a delete.
    Deleted,
    Done,
}

/// Returns steps that apply all `updates` without ever violating a unique or exclusion constraint. Independent rows keep
/// their order. Fails if an operator of an exclusion constraint does.
pub fn applicable_steps(updates: &[&KeyChanges]) -> SqlResult<Vec<Step>> {
    let freed = updates.iter().enumerate().flat_map(|(at, update)| update.freed.iter().map(move |key| (&key[..], at)));
    let mut holders = BTreeMap::from_iter(freed);

    let mut states = vec![VisitState::Unvisited; updates.len()];
    let mut steps = Vec::with_capacity(updates.len());
    let mut stack = Vec::from_iter((0..updates.len()).rev());
    while let Some(at) = stack.pop() {
        match states[at] {
            VisitState::Done => continue,
            VisitState::Unvisited => states[at] = VisitState::Waiting,
            VisitState::Waiting | VisitState::Deleted => {}
        }

        let (row, state, step) = match blocking_row(at, updates, &holders)? {
            Some(holder) if states[holder] == VisitState::Waiting => {
                stack.push(at);
                (holder, VisitState::Deleted, Step::Delete(holder))
            }
            Some(holder) => {
                stack.extend([at, holder]);
                continue;
            }
            None if states[at] == VisitState::Deleted => (at, VisitState::Done, Step::Insert(at)),
            None => (at, VisitState::Done, Step::Update(at)),
        };

        states[row] = state;
        steps.push(step);
        for key in &updates[row].freed {
            holders.remove(&key[..]);
        }
    }
    Ok(steps)
}

/// Returns another row whose old version conflicts with the new version of the row `at`. `holders` has the rows that
/// still hold their old keys, by those keys.
fn blocking_row(at: usize, updates: &[&KeyChanges], holders: &BTreeMap<&[u8], usize>) -> SqlResult<Option<usize>> {
    let mut duplicates = updates[at].taken.iter().filter_map(|key| holders.get(&key[..]).copied());
    if let Some(holder) = duplicates.find(|holder| *holder != at) {
        return Ok(Some(holder));
    }

    for change in &updates[at].exclusions {
        let (Some(new), target) = (&change.new, Target::of(&change.table)) else { continue };
        let index = &target.indexes[change.index];
        for span in index.conflict_spans(new)? {
            let entries = holders.range(&span.start[..]..).take_while(|(entry, _)| span.contains(entry));
            for holder in entries.map(|(_, holder)| *holder).filter(|holder| *holder != at) {
                let other = updates[holder].exclusions.iter().find(|other| other.index == change.index);
                if let Some(old) = other.and_then(|other| other.old.as_ref())
                    && index.conflicts(new, old)?
                {
                    return Ok(Some(holder));
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const ROWS: usize = 6;

    /// A row's keys in two unique indexes.
    type Row = [Bytes; 2];

    fn table() -> impl Strategy<Value = Vec<Row>> {
        let column = || Just(Vec::from_iter(0..ROWS as u8 + 2)).prop_shuffle();
        (column(), column()).prop_map(|(first, second)| {
            (0..ROWS).map(|at| [Bytes::from(vec![0, first[at]]), Bytes::from(vec![1, second[at]])]).collect()
        })
    }

    fn steps(old: &[Row], new: &[Row]) -> Vec<Step> {
        let only = |row: &Row, other: &Row| row.iter().filter(|key| !other.contains(key)).cloned().collect();
        let changes = old.iter().zip(new).map(|(old, new)| KeyChanges {
            freed: only(old, new),
            taken: only(new, old),
            exclusions: Vec::new(),
        });
        applicable_steps(&Vec::from_iter(&Vec::from_iter(changes))).unwrap()
    }

    proptest! {
        #[test]
        fn a_subscriber_with_unique_indexes_applies_every_step(old in table(), new in table()) {
            let mut rows = Vec::from_iter(old.iter().map(Some));
            for step in steps(&old, &new) {
                let (at, before, after) = match step {
                    Step::Update(at) => (at, Some(&old[at]), Some(&new[at])),
                    Step::Delete(at) => (at, Some(&old[at]), None),
                    Step::Insert(at) => (at, None, Some(&new[at])),
                };
                prop_assert_eq!(std::mem::replace(&mut rows[at], after), before);
                let keys = Vec::from_iter(rows.iter().flatten().flat_map(|row| row.iter()));
                prop_assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len());
            }
            prop_assert_eq!(rows, Vec::from_iter(new.iter().map(Some)));
        }
    }

    #[test]
    fn only_a_cycle_needs_a_delete() {
        let rows = |ids: [u8; 3]| ids.map(|id| [Bytes::from(vec![0, id]), Bytes::from(vec![1, id])]);
        let update = Step::Update;
        let old = rows([1, 2, 3]);
        assert_eq!(steps(&old, &old), [update(0), update(1), update(2)]);
        assert_eq!(steps(&old, &rows([2, 3, 4])), [update(2), update(1), update(0)]);
        assert_eq!(steps(&old, &rows([2, 1, 4])), [Step::Delete(0), update(1), Step::Insert(0), update(2)]);
    }
}
