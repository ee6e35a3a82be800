//! `min` and `max` over a moving window frame in amortised constant time, using a monotonic queue of candidates.

use std::{cmp::Ordering, collections::VecDeque};

use rupg_types::Value;

use crate::eval::{fast_path, value_bytes};

/// The memory limit for the inputs that a moving `min` or `max` keeps as candidates for its result. Beyond it, new
/// candidates are dropped, and the window frame must be rescanned when no candidate is left.
const MAX_BYTES: usize = 4 << 20;

#[derive(Clone)]
pub(super) struct MovingMinMax {
    /// The direction of the aggregate: `Less` for `min`, `Greater` for `max`.
    direction: Ordering,
    /// The inputs that may still become the minimum (or maximum) as older rows leave the window frame, each with its
    /// sequence number. The first is the current result.
    candidates: VecDeque<(u64, Value)>,
    bytes: usize,
    /// True if some recent inputs were left out of `candidates` to stay within the memory limit.
    is_truncated: bool,
    added_count: u64,
    removed_count: u64,
}

fn bytes_of(value: &Value) -> usize {
    size_of::<(u64, Value)>() + value_bytes(value)
}

impl MovingMinMax {
    pub fn new(keeps: Ordering) -> Self {
        MovingMinMax {
            direction: keeps,
            candidates: VecDeque::new(),
            bytes: 0,
            is_truncated: false,
            added_count: 0,
            removed_count: 0,
        }
    }

    pub fn add(&mut self, value: &Value) {
        self.added_count += 1;
        self.is_truncated |= self.bytes > MAX_BYTES;

        while let Some((_, beaten)) =
            self.candidates.pop_back_if(|(_, last)| fast_path::compare(last, value) != Some(self.direction))
        {
            // The new value is at least as good a minimum (or maximum) as this candidate. It is thus also better than
            // any input that was dropped for lack of memory, so the queue is no longer truncated.
            self.bytes -= bytes_of(&beaten);
            self.is_truncated = false;
        }

        if !self.is_truncated {
            let value = value.clone();
            self.bytes += bytes_of(&value);
            self.candidates.push_back((self.added_count, value));
        }
    }

    /// Removes the oldest input of the window frame. Returns `false` if the result is no longer known and the frame
    /// must be rescanned.
    pub fn remove_oldest(&mut self) -> bool {
        self.removed_count += 1;
        if let Some((_, oldest)) = self.candidates.pop_front_if(|(number, _)| *number == self.removed_count) {
            self.bytes -= bytes_of(&oldest);
        }
        !self.is_truncated || !self.candidates.is_empty()
    }

    pub fn result(&self) -> Value {
        self.candidates.front().map_or(Value::Null, |(_, value)| value.clone())
    }
}
