//! The changes that have not reached the engine yet. Pure logic, without I/O.
//!
//! Changes are only appended, so their number at some moment is a snapshot of the buffer.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use crate::engine::{Cf, WriteOp};

/// A key with its new value, or with `None` if it is deleted.
pub(super) type KeyChange = (Bytes, Option<Bytes>);
pub(super) type KeyBounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The order in which keys are visited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

struct Change {
    value: Option<Bytes>,
    /// The position of the key's change before this one.
    previous: Option<usize>,
}

#[derive(Default)]
pub(super) struct WriteBuffer {
    changes: Vec<Change>,
    /// For each column family, the position of each key's last change.
    last_changes: [BTreeMap<Bytes, usize>; 3],
    bytes: usize,
}

impl WriteBuffer {
    pub(super) fn change_count(&self) -> usize {
        self.changes.len()
    }

    /// The bytes of the keys and values of all changes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Panics at a range deletion.
    pub(super) fn append(&mut self, ops: &[WriteOp]) {
        for op in ops {
            let (cf, key, value) = match op {
                WriteOp::Put(cf, key, value) => (cf, key, Some(value.clone())),
                WriteOp::Delete(cf, key) => (cf, key, None),
                WriteOp::DeleteRange(..) => unreachable!("range deletions are not buffered"),
            };
            self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            let previous = self.last_changes[*cf as usize].insert(key.clone(), self.changes.len());
            self.changes.push(Change { value, previous });
        }
    }

    /// Returns the changes of a key from the one at `last` backwards, with their positions.
    fn history(&self, last: usize) -> impl Iterator<Item = (usize, &Change)> {
        std::iter::successors(Some(last), |position| self.changes[*position].previous)
            .map(|position| (position, &self.changes[position]))
    }

    fn visible_change(&self, last: usize, change_count: usize) -> Option<&Change> {
        self.history(last).find(|(position, _)| *position < change_count).map(|(_, change)| change)
    }

    /// Returns what the first `change_count` changes make of `key`: `Some(None)` if they delete it, and `None` if they
    /// do not touch it.
    pub(super) fn get(&self, cf: Cf, key: &[u8], change_count: usize) -> Option<Option<Bytes>> {
        let last = *self.last_changes[cf as usize].get(key)?;
        Some(self.visible_change(last, change_count)?.value.clone())
    }

    /// Returns the first key within `bounds` that the first `change_count` changes touch.
    pub(super) fn first_change(
        &self,
        cf: Cf,
        bounds: KeyBounds<'_>,
        direction: Direction,
        change_count: usize,
    ) -> Option<KeyChange> {
        // A B-tree panics at such bounds.
        let is_empty = match bounds {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
                start >= end
            }
        };
        if is_empty {
            return None;
        }

        let mut visible_changes = self.last_changes[cf as usize]
            .range::<[u8], _>(bounds)
            .filter_map(|(key, last)| Some((key, self.visible_change(*last, change_count)?)));
        let (key, change) = match direction {
            Direction::Forward => visible_changes.next(),
            Direction::Backward => visible_changes.next_back(),
        }?;
        Some((key.clone(), change.value.clone()))
    }

    /// Returns one operation for each key, in key order. A lock that was written and then deleted gets none, unless the
    /// engine `has_lock` under its key.
    pub(super) fn net_effect(&self, mut has_lock: impl FnMut(&[u8]) -> bool, has_planted_bug: bool) -> Vec<WriteOp> {
        let mut ops = Vec::new();
        for cf in [Cf::Data, Cf::Lock, Cf::Meta] {
            for (key, last) in &self.last_changes[cf as usize] {
                let Change { value, previous } = &self.changes[*last];
                let is_transient_lock = cf == Cf::Lock && previous.is_some();
                match value {
                    Some(value) => ops.push(WriteOp::Put(cf, key.clone(), value.clone())),
                    None if is_transient_lock && (has_planted_bug || !has_lock(key)) => {}
                    None => ops.push(WriteOp::Delete(cf, key.clone())),
                }
            }
        }
        ops
    }
}
