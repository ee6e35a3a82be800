//! Reads the buffer's changes over the engine's records.

use std::{cmp::Ordering, ops::Bound, sync::Arc};

use bytes::Bytes;
use parking_lot::RwLock;

use super::buffer::{Direction, KeyBounds, KeyChange, WriteBuffer};
use crate::engine::{Cf, Cursor, EngineError, Snapshot, run::RunIndex};

pub(super) struct BufferedSnapshot {
    buffer: Arc<RwLock<WriteBuffer>>,
    /// How many of the buffer's changes are visible.
    change_count: usize,
    stored: Arc<dyn Snapshot>,
}

impl BufferedSnapshot {
    pub(super) fn new(buffer: Arc<RwLock<WriteBuffer>>, change_count: usize, stored: Arc<dyn Snapshot>) -> Self {
        BufferedSnapshot { buffer, change_count, stored }
    }

    fn first_change(&self, cf: Cf, bounds: KeyBounds<'_>, direction: Direction) -> Option<KeyChange> {
        self.buffer.read().first_change(cf, bounds, direction, self.change_count)
    }

    /// Lays the changes of `lower..upper` over `stored`, the engine's cursor for those keys.
    fn merge<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8], stored: Box<dyn Cursor + 'a>) -> Box<dyn Cursor + 'a> {
        if self.first_change(cf, (Bound::Included(lower), upper_bound(upper)), Direction::Forward).is_none() {
            return stored;
        }

        Box::new(MergedCursor {
            snapshot: self,
            cf,
            lower: lower.into(),
            upper: upper.into(),
            direction: Direction::Forward,
            stored,
            is_stored_valid: false,
            change: None,
            searched_from: None,
            current: None,
        })
    }
}

fn upper_bound(upper: &[u8]) -> Bound<&[u8]> {
    if upper.is_empty() { Bound::Unbounded } else { Bound::Excluded(upper) }
}

impl Snapshot for BufferedSnapshot {
    fn runs(&self) -> &RunIndex {
        self.stored.runs()
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let buffered = self.buffer.read().get(cf, key, self.change_count);
        buffered.map_or_else(|| self.stored.get(cf, key), Ok)
    }

    fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        self.merge(cf, lower, upper, self.stored.cursor(cf, lower, upper))
    }

    fn group_cursor<'a>(&'a self, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        self.merge(Cf::Data, lower, upper, self.stored.group_cursor(lower, upper))
    }
}

#[derive(Clone, Copy)]
enum Source {
    Buffer,
    Engine,
}

/// Merges two sorted sources. One stands on the current record, and the other on its next key in `direction`.
struct MergedCursor<'a> {
    snapshot: &'a BufferedSnapshot,
    cf: Cf,
    lower: Vec<u8>,
    upper: Vec<u8>,
    direction: Direction,
    stored: Box<dyn Cursor + 'a>,
    is_stored_valid: bool,
    change: Option<KeyChange>,
    /// While the cursor moves forward: a key after which `change` is the first.
    searched_from: Option<Bytes>,
    current: Option<Source>,
}

impl MergedCursor<'_> {
    /// Returns the first change in the cursor's direction and range, from `start` on.
    fn change_from(&self, start: Bound<&[u8]>) -> Option<KeyChange> {
        let is_within = |is_inside: fn(&Self, &[u8]) -> bool| match start {
            Bound::Included(key) | Bound::Excluded(key) => is_inside(self, key),
            Bound::Unbounded => false,
        };

        let mut bounds = (Bound::Included(&self.lower[..]), upper_bound(&self.upper));
        match self.direction {
            Direction::Forward if is_within(|this, key| *key >= *this.lower) => bounds.0 = start,
            Direction::Backward if is_within(|this, key| this.upper.is_empty() || *key < *this.upper) => {
                bounds.1 = start
            }
            _ => {}
        }
        self.snapshot.first_change(self.cf, bounds, self.direction)
    }

    fn is_before_next_change(&self, key: &[u8]) -> bool {
        self.searched_from.as_ref().is_some_and(|start| **start < *key)
            && self.change.as_ref().is_none_or(|(next, _)| *key <= **next)
    }

    /// Moves to the first record in `direction`, at or beyond `key` if there is one.
    fn seek_in(&mut self, direction: Direction, key: Option<&[u8]>) -> Result<bool, EngineError> {
        self.direction = direction;
        self.current = None;
        // A scan seeks past each row's old versions, and most of its seeks pass no change.
        let forward_target = key.filter(|_| direction == Direction::Forward);
        if !forward_target.is_some_and(|key| self.is_before_next_change(key)) {
            self.change = self.change_from(key.map_or(Bound::Unbounded, Bound::Included));
            self.searched_from = forward_target.map(Bytes::copy_from_slice);
        }

        self.is_stored_valid = match (direction, key) {
            (Direction::Forward, Some(key)) => self.stored.seek(key),
            (Direction::Forward, None) => self.stored.seek_to_first(),
            (Direction::Backward, Some(key)) => self.stored.seek_for_prev(key),
            (Direction::Backward, None) => self.stored.seek_to_last(),
        }?;
        self.choose_current()
    }

    fn step(&mut self, direction: Direction) -> Result<bool, EngineError> {
        // After a turn, the other source stands on the wrong side of the current record.
        if direction != self.direction && self.current.is_some() {
            let key = self.key().to_vec();
            self.seek_in(direction, Some(&key))?;
        }

        let Some(source) = self.current.take() else { return Ok(false) };
        self.advance(source)?;
        self.choose_current()
    }

    fn advance(&mut self, source: Source) -> Result<(), EngineError> {
        match (source, self.direction) {
            (Source::Buffer, _) => {
                let passed = self.change.take().map(|(key, _)| key);
                self.change = passed.as_ref().and_then(|key| self.change_from(Bound::Excluded(key)));
                self.searched_from = passed.filter(|_| self.direction == Direction::Forward);
            }
            (Source::Engine, Direction::Forward) => self.is_stored_valid = self.stored.next()?,
            (Source::Engine, Direction::Backward) => self.is_stored_valid = self.stored.prev()?,
        }
        Ok(())
    }

    /// Makes the source current that has the next record. Skips deletions, and the records that changes hide.
    fn choose_current(&mut self) -> Result<bool, EngineError> {
        while let Some((key, value)) = &self.change {
            let is_deletion = value.is_none();
            let order = match self.direction {
                _ if !self.is_stored_valid => Ordering::Less,
                Direction::Forward => key[..].cmp(self.stored.key()),
                Direction::Backward => self.stored.key().cmp(key),
            };
            match order {
                Ordering::Greater => break,
                Ordering::Equal => self.advance(Source::Engine)?,
                Ordering::Less => {}
            }

            if !is_deletion {
                self.current = Some(Source::Buffer);
                return Ok(true);
            }
            self.advance(Source::Buffer)?;
        }

        self.current = self.is_stored_valid.then_some(Source::Engine);
        Ok(self.is_stored_valid)
    }

    /// Returns the current record if it is the buffer's.
    fn buffered_record(&self) -> Option<(&[u8], &[u8])> {
        match (self.current.expect("the cursor stands on a record"), &self.change) {
            (Source::Buffer, Some((key, Some(value)))) => Some((key, value)),
            _ => None,
        }
    }
}

impl Cursor for MergedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        self.seek_in(Direction::Forward, Some(key))
    }
    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        self.seek_in(Direction::Backward, Some(key))
    }
    fn seek_to_first(&mut self) -> Result<bool, EngineError> {
        self.seek_in(Direction::Forward, None)
    }
    fn seek_to_last(&mut self) -> Result<bool, EngineError> {
        self.seek_in(Direction::Backward, None)
    }
    fn next(&mut self) -> Result<bool, EngineError> {
        self.step(Direction::Forward)
    }
    fn prev(&mut self) -> Result<bool, EngineError> {
        self.step(Direction::Backward)
    }
    fn key(&self) -> &[u8] {
        self.buffered_record().map_or_else(|| self.stored.key(), |(key, _)| key)
    }
    fn value(&self) -> &[u8] {
        self.buffered_record().map_or_else(|| self.stored.value(), |(_, value)| value)
    }
}
