//! Hands out the values of one sequence from its reserve, and plans the writes that refill it.

use proto::{
    Timestamp,
    wire::{DrawId, SequenceDefinition, SequenceRequest, SequenceState},
};

use super::value::{Block, Value};

/// The size of a full reserve of a sequence that is seldom used: PostgreSQL's `SEQ_LOG_VALS`.
const MIN_RESERVED_VALUES: u64 = 32;
/// The largest reserve, and so the largest gap that a crash leaves.
const MAX_RESERVED_VALUES: u64 = 16_384;
/// A reserve grows to at most one in this many of the values that are left, so that crashes exhaust no short sequence.
const RESERVE_LIMIT_DIVISOR: u64 = 64;

/// A write of a sequence's key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SequenceWrite {
    /// The version that must still be the newest; zero if the key must have none.
    pub(crate) expected_commit_ts: Timestamp,
    pub(crate) value: Value,
    /// The number of values that the commit adds to the reserve.
    newly_reserved_count: u64,
}

/// What a leader knows of one sequence. Requests may be served during a write, but writes must not overlap with each
/// other or with [`SequenceAllocator::reset_to_stored_version`].
#[derive(Debug, Default)]
pub(crate) struct SequenceAllocator {
    /// The definition by which the reserve is counted.
    definition: SequenceDefinition,
    /// The commit timestamp of `stored_value`; zero if the key was never written.
    stored_value_commit_ts: Timestamp,
    stored_value: Value,
    current_value: Value,
    /// The number of values after `current_value` that may be handed out.
    reserved_count: u64,
    /// The number of values that were requested recently.
    recently_requested_count: u64,
    allocation_count: u64,
    /// The draw whose values can still be given back, and the state before it.
    last_returnable_allocation: Option<(DrawId, Block, Value)>,
}

impl SequenceAllocator {
    /// Returns whether the allocator's state rests on the stored version `version`.
    pub(crate) fn is_based_on_version(&self, version: Timestamp) -> bool {
        self.stored_value_commit_ts == version && version != Timestamp::ZERO
    }

    /// Starts over from a version that this allocator has not written.
    pub(crate) fn reset_to_stored_version(&mut self, version: Timestamp, stored: Value) {
        *self = SequenceAllocator {
            stored_value_commit_ts: version,
            stored_value: stored,
            current_value: stored,
            recently_requested_count: self.recently_requested_count,
            ..SequenceAllocator::default()
        };
    }

    /// Counts values that a request asks for. The reserve grows with this count.
    pub(crate) fn record_requested_values(&mut self, count: u64) {
        self.recently_requested_count =
            self.recently_requested_count.saturating_add(count).min(MAX_RESERVED_VALUES / 2);
    }

    /// Halves the count of requested values, as time passes.
    pub(crate) fn decay_requested_count(&mut self) {
        self.recently_requested_count /= 2;
    }

    /// Answers a request from memory. Returns `None` if the reserve is too small, or has another definition.
    pub(crate) fn serve_from_reserve(&mut self, request: &SequenceRequest) -> Option<SequenceState> {
        let mut count = 0;
        let mut draw = None;
        let definition = request.definition.unwrap_or_default();
        // A request returns the unused values of an earlier draw, draws new ones, or (with count 0) only reads the
        // state.
        if let Some(id) = request.give_back {
            self.return_unused_values(id, request.count);
        } else if request.count > 0
            && let Some(block) = self.current_value.next_block(&definition, request.count)
        {
            if definition != self.definition || block.count > self.reserved_count {
                return None;
            }
            draw = Some(self.allocate_block(block));
            count = block.count;
        }
        Some(SequenceState {
            last_value: self.current_value.last,
            is_called: self.current_value.called,
            count,
            draw,
            stored_ts: self.stored_value_commit_ts.0,
        })
    }

    /// Hands out `block`, the next values of the reserve.
    fn allocate_block(&mut self, block: Block) -> DrawId {
        self.reserved_count -= block.count;
        self.allocation_count += 1;
        let id = DrawId { version: self.stored_value_commit_ts.0, number: self.allocation_count };
        self.last_returnable_allocation = Some((id, block, self.current_value));
        self.current_value = block.end();
        id
    }

    /// Returns the last `count` values of the draw `id` to the reserve. Only the last draw can be given back, and only
    /// once.
    fn return_unused_values(&mut self, id: DrawId, count: u64) {
        let last_draw =
            self.last_returnable_allocation.take_if(|(last_id, block, _)| *last_id == id && count <= block.count);
        if let Some((_, block, state_before)) = last_draw {
            self.current_value = if count == block.count { state_before } else { block.state_without(count) };
            self.reserved_count += count;
        }
    }

    /// Returns the size of a full reserve. A reserve ends at the limit, also if the sequence cycles.
    fn target_reserved_value_count(&self) -> u64 {
        let values_left = self.current_value.next_block(&self.definition, u64::MAX).map_or(0, |block| block.count);
        (2 * self.recently_requested_count)
            .min(values_left / RESERVE_LIMIT_DIVISOR)
            .max(MIN_RESERVED_VALUES)
            .min(values_left)
    }

    /// Returns whether more than half of the reserve is used.
    pub(crate) fn needs_refill(&self) -> bool {
        self.reserved_count < self.target_reserved_value_count().div_ceil(2)
    }

    /// Counts values by `definition` from now on. A reserve by another definition is given up, without a gap.
    pub(crate) fn set_definition(&mut self, definition: SequenceDefinition) {
        if definition != self.definition {
            self.definition = definition;
            self.reserved_count = 0;
            self.last_returnable_allocation = None;
        }
    }

    /// Returns the write that provides for a draw of `count` values, and with `keeps_reserve` for a full reserve after
    /// it. Returns `None` if no write is needed.
    pub(crate) fn plan_refill_write(&self, count: u64, keeps_reserve: bool) -> Option<SequenceWrite> {
        let size = count.saturating_add(if keeps_reserve { self.target_reserved_value_count() } else { 0 });
        let block = self.current_value.next_block(&self.definition, size)?;
        let newly_reserved_count = block.count.min(size).saturating_sub(self.reserved_count);
        (newly_reserved_count > 0).then(|| SequenceWrite {
            expected_commit_ts: self.stored_value_commit_ts,
            value: block.end(),
            newly_reserved_count,
        })
    }

    /// Gives the reserve up, and returns the write that stores the exact state, unless that is stored.
    pub(crate) fn plan_flush_write(&mut self) -> Option<SequenceWrite> {
        self.reserved_count = 0;
        let write = SequenceWrite {
            expected_commit_ts: self.stored_value_commit_ts,
            value: self.current_value,
            newly_reserved_count: 0,
        };
        (self.current_value != self.stored_value).then_some(write)
    }

    /// Records that `write` has committed.
    pub(crate) fn on_write_committed(&mut self, write: SequenceWrite, commit_ts: Timestamp) {
        assert!(
            write.expected_commit_ts == self.stored_value_commit_ts,
            "no load or other write overlaps a write of the sequence"
        );
        self.stored_value_commit_ts = commit_ts;
        self.stored_value = write.value;
        self.reserved_count = self.reserved_count.saturating_add(write.newly_reserved_count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERIAL: SequenceDefinition = SequenceDefinition { first: 1, increment: 1, min: 1, max: 32_767, cycle: false };

    fn draw(allocator: &mut SequenceAllocator, count: u64) -> Option<i64> {
        let request = SequenceRequest { definition: Some(SERIAL), count, ..SequenceRequest::default() };
        allocator.serve_from_reserve(&request).map(|state| state.last_value)
    }

    #[test]
    fn draws_go_on_during_a_refill_but_never_pass_the_stored_state() {
        let mut allocator = SequenceAllocator::default();
        allocator.reset_to_stored_version(Timestamp(1), Value { last: 1, called: false });
        allocator.set_definition(SERIAL);
        allocator.on_write_committed(allocator.plan_refill_write(0, true).unwrap(), Timestamp(2));
        assert_eq!((draw(&mut allocator, 16), allocator.needs_refill()), (Some(16), false));
        assert_eq!((draw(&mut allocator, 1), allocator.needs_refill()), (Some(17), true));

        let refill = allocator.plan_refill_write(0, true).unwrap();
        assert_eq!([15, 1].map(|count| draw(&mut allocator, count)), [Some(32), None]);
        allocator.on_write_committed(refill, Timestamp(3));
        assert_eq!([17, 1].map(|count| draw(&mut allocator, count)), [Some(refill.value.last), None]);

        allocator.record_requested_values(u64::MAX);
        assert_eq!(allocator.target_reserved_value_count(), 511, "a crash loses a small part of a short sequence");
    }
}
