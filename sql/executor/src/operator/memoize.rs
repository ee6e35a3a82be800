//! The Memoize operator: caches a nested loop's inner rows for each value of the outer columns. When the cache is full,
//! it is emptied.

use std::ops::Range;

use catalog::error::SqlResult;
use pg::Value;
use planner::plan::Memoize;
use table::spill::Reservation;

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    hash_table::KeyTable,
};

#[derive(Default)]
struct Cache {
    cached_parameter_keys: KeyTable,
    /// For each key of `cached_parameter_keys`, in insertion order: the indexes of its cached rows.
    row_ranges_by_key: Vec<Range<usize>>,
    /// The column values of all cached rows, flattened into one vector.
    flat_row_values: Vec<Value>,
    row_count: usize,
    value_bytes: usize,
    memory_reservation: Option<Reservation>,
}

#[derive(Default)]
enum CacheLookupOutcome {
    /// A cache hit: the indexes of the cached rows that are still to be returned.
    Replay(Range<usize>),
    /// A cache miss: the input is running, and its rows are appended to the cache starting at this row index.
    Record(usize),
    /// The input is running, and its rows are not cached.
    #[default]
    Bypass,
}

#[derive(Default)]
pub(super) struct MemoizeState {
    input: OperatorInput,
    cache: Cache,
    cache_lookup_outcome: CacheLookupOutcome,
    parent_row_demand: Demand,
    cache_key: Vec<u8>,
}

impl Operator for MemoizeState {
    type Node = Memoize;

    fn rescan(&mut self, node: TypedPlanNode<Memoize>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.parent_row_demand = demand;
        self.cache_lookup_outcome = match self.look_up_cached_rows(&node, execution, demand) {
            Some(rows) => CacheLookupOutcome::Replay(rows),
            None => CacheLookupOutcome::Record(self.cache.row_count),
        };
        self.input.rescan(demand);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Memoize>, execution: &mut Execution) -> SqlResult<bool> {
        let columns = &node.input.output;
        let cache = &mut self.cache;
        if let CacheLookupOutcome::Replay(rows) = &mut self.cache_lookup_outcome {
            let Some(row) = rows.next() else { return Ok(false) };
            execution.assign(columns, cache.flat_row_values[row * columns.len()..].iter().cloned());
            return Ok(true);
        }

        let has_row = self.input.next(&node.input, execution)?;
        let CacheLookupOutcome::Record(first_row) = self.cache_lookup_outcome else { return Ok(has_row) };
        if has_row {
            cache.value_bytes += execution.reserve_copy(columns)?;
            cache.flat_row_values.extend(execution.values(columns).cloned());
            cache.row_count += 1;
        }

        // The entry is added only when it is complete: at the input's end, or at the consumer's limit.
        if !has_row || self.parent_row_demand == Demand::AtMost((cache.row_count - first_row) as u64) {
            cache.cached_parameter_keys.insert(&self.cache_key);
            cache.row_ranges_by_key.push(first_row..cache.row_count);
            self.cache_lookup_outcome = CacheLookupOutcome::Bypass;
        }

        // If the memory pool refuses the grown cache, drop it all and let the rest of this run pass uncached.
        let bytes = cache.cached_parameter_keys.bytes()
            + cache.value_bytes
            + cache.flat_row_values.capacity() * size_of::<Value>()
            + cache.row_ranges_by_key.capacity() * size_of::<Range<usize>>();
        let reservation = cache.memory_reservation.get_or_insert_with(|| execution.state.spill.reservation());
        if !reservation.try_resize(bytes) {
            self.cache = Cache::default();
            self.cache_lookup_outcome = CacheLookupOutcome::Bypass;
        }
        Ok(has_row)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Memoize>, execution: &mut Execution, demand: Demand) {
        if self.look_up_cached_rows(&node, execution, demand).is_none() {
            self.input.prefetch(&node.input, execution, demand);
        }
    }
}

impl MemoizeState {
    /// Looks up the cached rows for the current values of the outer columns. The consumer's row limit is part of the
    /// cache key, because a run under a limit caches only its first rows.
    fn look_up_cached_rows(&mut self, node: &Memoize, execution: &Execution, demand: Demand) -> Option<Range<usize>> {
        self.cache_key.clear();
        execution.serialize(&node.input.outer_columns, &mut self.cache_key);
        if let Demand::AtMost(rows) = demand {
            self.cache_key.extend(rows.to_le_bytes());
        }
        self.cache.cached_parameter_keys.find(&self.cache_key).map(|entry| self.cache.row_ranges_by_key[entry].clone())
    }
}
