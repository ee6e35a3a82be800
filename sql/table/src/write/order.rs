//! Orders the updates of a batch so that a subscriber can apply them one by one. Pure logic, without I/O.
//!
//! The rows of one UPDATE may take each other's unique keys, as in `SET id = id + 1`. A subscriber checks its unique
//! indexes after each row, so the row that frees a key must come before the row that takes it. If rows swap keys, no
//! such order exists. One of them is then deleted first, and inserted again after the others.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The unique keys that the update of one row frees and takes.
#[derive(Clone, Debug, Default)]
pub struct KeyChanges {
    /// The keys that only the old row has.
    pub freed: Vec<Bytes>,
    /// The keys that only the new row has.
    pub taken: Vec<Bytes>,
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
enum RowState {
    Unvisited,
    /// The row waits for rows that hold its new keys.
    Waiting,
    /// The row still waits, but has freed its old keys by a delete.
    Deleted,
    Done,
}

/// Returns steps that apply all `updates` without ever duplicating a unique key. Independent rows keep their order.
pub fn applicable_steps(updates: &[&KeyChanges]) -> Vec<Step> {
    let freed = updates.iter().enumerate().flat_map(|(at, update)| update.freed.iter().map(move |key| (key, at)));
    let holders = BTreeMap::from_iter(freed);
    let (mut states, mut steps) = (vec![RowState::Unvisited; updates.len()], Vec::with_capacity(updates.len()));
    let mut stack = Vec::from_iter((0..updates.len()).rev());
    while let Some(at) = stack.pop() {
        match states[at] {
            RowState::Done => continue,
            RowState::Unvisited => states[at] = RowState::Waiting,
            RowState::Waiting | RowState::Deleted => {}
        }
        let holder = (updates[at].taken.iter().filter_map(|key| holders.get(key).copied()))
            .find(|holder| *holder != at && matches!(states[*holder], RowState::Unvisited | RowState::Waiting));
        match holder {
            Some(holder) if states[holder] == RowState::Waiting => {
                states[holder] = RowState::Deleted;
                steps.push(Step::Delete(holder));
                stack.push(at);
            }
            Some(holder) => stack.extend([at, holder]),
            None => {
                steps.push(if states[at] == RowState::Deleted { Step::Insert(at) } else { Step::Update(at) });
                states[at] = RowState::Done;
            }
        }
    }
    steps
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
        let only = |own: &Row, other: &Row| own.iter().filter(|key| !other.contains(key)).cloned().collect();
        let changes = old.iter().zip(new).map(|(old, new)| KeyChanges { freed: only(old, new), taken: only(new, old) });
        applicable_steps(&Vec::from_iter(&Vec::from_iter(changes)))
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
        let (update, old) = (Step::Update, rows([1, 2, 3]));
        assert_eq!(steps(&old, &old), [update(0), update(1), update(2)]);
        assert_eq!(steps(&old, &rows([2, 3, 4])), [update(2), update(1), update(0)]);
        assert_eq!(steps(&old, &rows([2, 1, 4])), [Step::Delete(0), update(1), Step::Insert(0), update(2)]);
    }
}
