//! The hash table of one grouping set. It returns its groups in the order in which they first appeared.
//!
//! Once the table is out of memory, rows with new keys go to an external sort. Their groups are returned last.

use catalog::error::SqlResult;
use planner::plan::{Aggregate, SortKey};
use table::spill::{Reservation, Sorter, SpillSpace};

use super::groups::{GroupStates, InputRow};
use crate::{
    execution::{Execution, TypedPlanNode},
    hash_table::KeyTable,
    incomparable::RecordComparabilityCheck,
};

pub(super) struct GroupTable {
    grouping_keys: Vec<SortKey>,
    group_index_by_key: KeyTable,
    groups: GroupStates,
    memory_reservation: Reservation,
    /// The rows whose groups did not fit in memory, sorted by key. `None` until the table is full.
    spilled_rows: Option<Sorter>,
    /// The number of groups that have already been returned.
    returned_group_count: usize,
    key_buffer: Vec<u8>,
    row_buffer: Vec<u8>,
    /// Whether `key_buffer` and `row_buffer` hold the first row of the next group from `spilled_rows`.
    has_next_spilled_group: bool,
    incomparable_key_detector: RecordComparabilityCheck,
}

impl GroupTable {
    pub fn new(keys: Vec<SortKey>, spill: &SpillSpace) -> Self {
        GroupTable {
            grouping_keys: keys,
            group_index_by_key: KeyTable::default(),
            groups: GroupStates::default(),
            memory_reservation: spill.reservation(),
            spilled_rows: None,
            returned_group_count: 0,
            key_buffer: Vec::new(),
            row_buffer: Vec::new(),
            has_next_spilled_group: false,
            incomparable_key_detector: RecordComparabilityCheck::default(),
        }
    }

    /// Returns the memory of the groups and of the buffers, in bytes.
    pub fn bytes(&self) -> usize {
        self.group_index_by_key.bytes() + self.groups.bytes() + self.key_buffer.capacity()
    }

    /// Returns whether the table takes no new groups.
    pub fn is_full(&self) -> bool {
        self.spilled_rows.is_some()
    }

    /// Adds the current input row to its group, or spills the row if its group is new and the table is full.
    #[inline]
    pub fn add(&mut self, node: TypedPlanNode<Aggregate>, row: &InputRow, execution: &mut Execution) -> SqlResult<()> {
        execution.encode_group(&self.grouping_keys, &mut self.key_buffer)?;
        // Encoded keys always compare, so PostgreSQL's errors for records that cannot be compared need a check of their
        // own.
        self.incomparable_key_detector.check_current(&self.grouping_keys, execution)?;

        // A full table still serves the groups that it has, but takes no new ones.
        if let Some(overflow) = &mut self.spilled_rows {
            if let Some(group) = self.group_index_by_key.find(&self.key_buffer) {
                return self.groups.advance(group, node, row, execution);
            }
            self.row_buffer.clear();
            row.serialize(node, execution, &mut self.row_buffer)?;
            return overflow.push(&self.key_buffer, |bytes| bytes.extend_from_slice(&self.row_buffer));
        }

        let (group, is_new) = self.group_index_by_key.insert(&self.key_buffer);
        if is_new {
            self.groups.push(node, row, execution)?;
        }

        // Reserve before the aggregates advance, because a user's transition function checks the statement's memory.
        if !self.memory_reservation.try_resize(self.group_index_by_key.bytes() + self.groups.bytes()) {
            self.spilled_rows = Some(Sorter::new(&execution.state.spill, None));
            self.groups.is_full = true;
            execution.record(node.header, |metrics| metrics.has_spilled = true);
        }
        self.groups.advance(group, node, row, execution)
    }

    /// Returns the next complete group; `None` at the end. May overwrite the input's registers (value slots).
    pub fn next(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<Option<(&mut GroupStates, usize)>> {
        // The empty grouping set has one group even if there was no input.
        if self.grouping_keys.is_empty() && self.groups.count == 0 {
            execution.set_null(&node.input.output);
            self.groups.push(node, row, execution)?;
        }

        // Once the groups in memory are returned, the spilled ones follow, one at a time.
        if self.returned_group_count == self.groups.count {
            if !self.has_next_spilled_group {
                self.read_spilled_row()?;
            }
            if !self.has_next_spilled_group {
                return Ok(None);
            }
            self.aggregate_next_spilled_group(node, row, execution)?;
        }

        self.returned_group_count += 1;
        Ok(Some((&mut self.groups, self.returned_group_count - 1)))
    }

    /// Clears the table, and aggregates the next group from `spilled_rows`.
    fn aggregate_next_spilled_group(
        &mut self,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        // The first spilled group frees the memory of the full table.
        if self.groups.is_full {
            self.group_index_by_key = KeyTable::default();
            self.groups = GroupStates::default();
            self.memory_reservation.try_resize(0);
        }
        self.groups.clear();
        self.returned_group_count = 0;

        // The spilled rows are sorted by key, so a group's rows are adjacent. Only that group is in memory, at index 0.
        loop {
            execution.tick()?;
            row.deserialize(node, execution, &self.row_buffer)?;
            if self.groups.count == 0 {
                self.groups.push(node, row, execution)?;
            }
            self.groups.advance(0, node, row, execution)?;

            let is_same_group = self.read_spilled_row()?;
            if !is_same_group {
                return Ok(());
            }
        }
    }

    /// Reads the next row from `spilled_rows`. Returns `true` if there is one and it has the same key as the previous
    /// row.
    fn read_spilled_row(&mut self) -> SqlResult<bool> {
        let Some((key, record)) = self.spilled_rows.as_mut().map_or(Ok(None), Sorter::read)? else {
            self.spilled_rows = None;
            self.has_next_spilled_group = false;
            return Ok(false);
        };

        let is_same_group = key == self.key_buffer;
        key.clone_into(&mut self.key_buffer);
        record.clone_into(&mut self.row_buffer);
        self.has_next_spilled_group = true;
        Ok(is_same_group)
    }
}
