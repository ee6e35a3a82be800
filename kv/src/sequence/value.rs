//! The stored state of a sequence, and the blocks of values that are drawn from it.

use bytes::Bytes;
use proto::wire::SequenceDefinition;

/// The state of a sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Value {
    /// The last value returned, or the next value to return if `called` is false.
    pub last: i64,
    /// Whether `nextval` has already returned `last` (PostgreSQL's `is_called`).
    pub called: bool,
}

impl Value {
    /// Returns the stored form: `called u8 ‖ last i64`.
    pub fn encode(self) -> Bytes {
        [&[u8::from(self.called)][..], &self.last.to_be_bytes()].concat().into()
    }

    /// Reads the stored form; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Value> {
        let (called, last) = bytes.split_first()?;
        Some(Value { last: i64::from_be_bytes(last.try_into().ok()?), called: *called != 0 })
    }

    /// Returns the next `count` values: at least one, and fewer if the limit comes first. Returns `None` if a sequence
    /// that does not cycle has reached its limit.
    pub fn next_block(self, definition: &SequenceDefinition, count: u64) -> Option<Block> {
        let SequenceDefinition { increment, min, max, cycle, .. } = *definition;
        let (start, limit) = if increment > 0 { (min, max) } else { (max, min) };
        let next = self.last.checked_add(increment).filter(|next| (min..=max).contains(next));
        let first = match next {
            _ if !self.called => self.last,
            Some(next) => next,
            None if cycle => start,
            None => return None,
        };

        let first = i128::from(first);
        // The block is cut short at the limit, also if the sequence cycles.
        let room = (i128::from(limit) - first).checked_div(increment.into())? + 1;
        let count = room.min(count.into()).max(1);
        // The block lies within the limits, so the casts cannot overflow.
        Some(Block { last: (first + i128::from(increment) * (count - 1)) as i64, increment, count: count as u64 })
    }
}

/// A run of consecutive values of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The last value.
    pub last: i64,
    /// The step between the values.
    pub increment: i64,
    /// The number of values; at least 1.
    pub count: u64,
}

impl Block {
    /// Iterates over the values, in order.
    pub fn values(self) -> impl Iterator<Item = i64> {
        (0..self.count).rev().map(move |rest| self.state_without(rest).last)
    }

    /// Returns the sequence's state after the block.
    pub fn end(self) -> Value {
        self.state_without(0)
    }

    /// Returns the sequence's state after all but the last `unused` values, which must be fewer than the block has.
    pub fn state_without(self, unused: u64) -> Value {
        Value { last: self.last.wrapping_sub(self.increment.wrapping_mul(unused.cast_signed())), called: true }
    }
}
