//! DISTINCT, DISTINCT ON and UNION: the first row of each key.
//!
//! Unsorted rows stream through a hash table. Once it is out of memory, rows with new keys go to an external sort and
//! are returned last.

use catalog::error::SqlResult;
use planner::plan::Distinct;
use table::spill::{Reservation, Sorter};

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    hash_table::KeyTable,
    incomparable::RecordComparabilityCheck,
};

#[derive(Default)]
pub(super) struct DistinctState {
    input: OperatorInput,
    key_buffer: Vec<u8>,
    previous_key: Option<Vec<u8>>,
    returned_keys: KeyTable,
    memory_reservation: Option<Reservation>,
    spilled_rows: Option<Sorter>,
    comparability_check: RecordComparabilityCheck,
}

impl Operator for DistinctState {
    type Node = Distinct;

    fn rescan(&mut self, _: TypedPlanNode<Distinct>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        *self = DistinctState { input: std::mem::take(&mut self.input), ..Self::default() };
        self.input.rescan(demand.loose());
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Distinct>, execution: &mut Execution) -> SqlResult<bool> {
        while self.input.next(&node.input, execution)? {
            execution.encode_group(&node.keys, &mut self.key_buffer)?;
            self.comparability_check.check_current(&node.keys, execution)?;

            if node.is_sorted {
                if starts_group(&mut self.previous_key, &self.key_buffer) {
                    return Ok(true);
                }
            } else if let Some(overflow) = &mut self.spilled_rows {
                // The table is full, but still filters out the keys that were already returned.
                if self.returned_keys.find(&self.key_buffer).is_none() {
                    overflow.push(&self.key_buffer, execution.row_writer(&node.header.output)?)?;
                }
            } else {
                let (_, is_new) = self.returned_keys.insert(&self.key_buffer);
                if !is_new {
                    continue;
                }

                let spill = &execution.state.spill;
                let reservation = self.memory_reservation.get_or_insert_with(|| spill.reservation());
                if !reservation.try_resize(self.returned_keys.bytes()) {
                    self.spilled_rows = Some(Sorter::new(spill, None));
                    execution.record(node.header, |metrics| metrics.has_spilled = true);
                }
                return Ok(true);
            }
        }

        // The input has ended. The spilled rows come back sorted, so their duplicates are adjacent.
        let Some(overflow) = &mut self.spilled_rows else { return Ok(false) };
        while let Some((key, row)) = overflow.read()? {
            execution.tick()?;
            if starts_group(&mut self.previous_key, key) {
                return execution.deserialize(&node.header.output, row).map(|()| true);
            }
        }
        Ok(false)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Distinct>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, demand.loose());
    }
}

/// For sorted rows: returns whether `key` differs from `last_key`, and stores it there.
pub(super) fn starts_group(last_key: &mut Option<Vec<u8>>, key: &[u8]) -> bool {
    let differs = last_key.as_deref() != Some(key);
    if differs {
        key.clone_into(last_key.get_or_insert_default());
    }
    differs
}
