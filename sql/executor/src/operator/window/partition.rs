//! Buffers the rows of the current window partition. They are read from the input on demand, and accessed by position.

use catalog::error::{SqlError, SqlResult};
use pg::{
    Value,
    aggregate::{AggregateFunction, AggregateInput},
    interrupt,
};
use planner::plan::{Scalar, Window};
use table::spill::{RecordStore, SpillSpace};

use crate::{
    execution::{Demand, Execution, OperatorInput, TypedPlanNode},
    operator::distinct::starts_group,
};

#[derive(Clone, Copy, Default, PartialEq)]
enum InputBoundaryState {
    /// The last row read from the input belongs to the current partition.
    #[default]
    Inside,
    /// The input is at the first row of the next partition.
    NextPartition,
    End,
}

#[derive(Default)]
pub(super) struct Partition {
    pub input: OperatorInput,
    input_boundary_state: InputBoundaryState,
    /// The partition's rows, each prefixed with its peer group number. `None` if the window functions never look at any
    /// row but the last one read.
    buffered_rows: Option<RecordStore>,
    row_count: usize,
    /// The peer group of the newest row.
    last_peer_group: i64,
    /// The position of the buffered row that is loaded into the registers (value slots), if any. While one is loaded,
    /// the input's current row is saved in `saved_input_row`.
    loaded_row_position: Option<usize>,
    saved_input_row: Vec<Value>,
    key_buffer: Vec<u8>,
    partition_key: Option<Vec<u8>>,
    order_key: Option<Vec<u8>>,
}

impl Partition {
    /// Restarts the window's input from its first row. Rows are buffered only if a memory pool (`space`) is given.
    pub fn rescan(&mut self, demand: Demand, space: Option<&SpillSpace>) {
        *self = Partition {
            input: std::mem::take(&mut self.input),
            buffered_rows: space.map(RecordStore::new),
            ..Self::default()
        };
        self.input.rescan(demand);
    }

    /// Returns the peer group number and the serialized values of a buffered row.
    fn peer_group_and_row_bytes(&mut self, row: usize) -> SqlResult<(i64, &[u8])> {
        let record = self.buffered_rows.as_mut().map_or(Ok(None), |store| store.get(row))?;
        let (group, bytes) =
            record.and_then(<[u8]>::split_first_chunk).ok_or_else(|| SqlError::internal("a window has lost a row"))?;
        // A row may be large, and is read again for each row whose frame has it.
        interrupt::allocate(bytes.len())?;
        Ok((i64::from_le_bytes(*group), bytes))
    }
}

/// A partition with the context needed to read further input rows.
pub(super) struct PartitionReader<'a, 'b> {
    pub partition: &'a mut Partition,
    pub node: TypedPlanNode<'a, Window>,
    pub execution: &'a mut Execution<'b>,
}

impl PartitionReader<'_, '_> {
    /// Starts the next partition, once the current one has been read to its end.
    pub fn next_partition(&mut self) -> SqlResult<bool> {
        if let Some(store) = &mut self.partition.buffered_rows {
            self.execution.record(self.node.header, |metrics| metrics.has_spilled |= store.spilled_bytes() > 0);
            store.clear();
        }

        if self.partition.input_boundary_state == InputBoundaryState::End {
            return Ok(false);
        }

        // The input is already on the new partition's first row, which only has to be appended.
        self.restore_input_row();
        self.partition.row_count = 0;
        self.partition.input_boundary_state = InputBoundaryState::Inside;
        self.append_input_row().map(|()| true)
    }

    /// Reads until the partition has `count` rows or ends. Returns the number of rows, at most `count`.
    pub fn read_up_to(&mut self, count: usize) -> SqlResult<usize> {
        while self.partition.row_count < count && self.partition.input_boundary_state == InputBoundaryState::Inside {
            // The input relies on its registers, in which a buffered row may have been loaded.
            self.restore_input_row();
            let partition = &mut *self.partition;
            if !partition.input.next(&self.node.input, self.execution)? {
                partition.input_boundary_state = InputBoundaryState::End;
                break;
            }

            self.execution.encode_group(&self.node.partition, &mut partition.key_buffer)?;
            let has_new_key = starts_group(&mut partition.partition_key, &partition.key_buffer);
            if has_new_key && partition.row_count > 0 {
                partition.input_boundary_state = InputBoundaryState::NextPartition;
            } else {
                self.append_input_row()?;
            }
        }
        Ok(self.partition.row_count.min(count))
    }

    /// Reads the partition to its end, and returns its number of rows.
    pub fn count(&mut self) -> SqlResult<usize> {
        self.read_up_to(usize::MAX)
    }

    /// Returns whether the partition has a row at this position, reading the input as far as needed.
    pub fn has(&mut self, row: usize) -> SqlResult<bool> {
        Ok(self.read_up_to(row + 1)? > row)
    }

    /// Returns the number of the peer group (rows with equal ORDER BY keys) that contains `row`; `None` if the
    /// partition has no such row.
    pub fn group_of(&mut self, row: usize) -> SqlResult<Option<i64>> {
        if !self.has(row)? {
            return Ok(None);
        }
        // The newest row's group is known even if rows are not buffered.
        if row + 1 == self.partition.row_count {
            return Ok(Some(self.partition.last_peer_group));
        }
        let (group, _) = self.partition.peer_group_and_row_bytes(row)?;
        Ok(Some(group))
    }

    /// Returns the first position at or after `row` whose peer group is at least `group`, or the end of the partition.
    pub fn find_group(&mut self, group: i64, mut row: usize) -> SqlResult<usize> {
        while self.group_of(row)?.is_some_and(|row_group| row_group < group) {
            row += 1;
        }
        Ok(row)
    }

    /// Loads a row of the partition, which must already have been read from the input, into the registers (value
    /// slots).
    pub fn load(&mut self, row: usize) -> SqlResult<()> {
        self.execution.tick()?;
        // The newest row is the one that the input is on, so it need not be decoded.
        if row + 1 == self.partition.row_count && self.partition.input_boundary_state == InputBoundaryState::Inside {
            self.restore_input_row();
            return Ok(());
        }

        // The first buffered row to be loaded displaces the input's current row, which is saved.
        match self.partition.loaded_row_position.replace(row) {
            Some(loaded_row) if loaded_row == row => return Ok(()),
            Some(_) => {}
            None => self.swap_registers_with_saved_row(),
        }
        self.execution.deserialize(&self.node.input.output, self.partition.peer_group_and_row_bytes(row)?.1)
    }

    pub fn eval(&mut self, scalar: &Scalar, row: usize) -> SqlResult<Value> {
        self.load(row)?;
        self.execution.eval(scalar)
    }

    /// Returns the value of the window's first ORDER BY key in the partition's row at position `row`.
    pub fn sort_key(&mut self, row: usize) -> SqlResult<&Value> {
        self.load(row)?;
        let key = self.node.order.first().ok_or_else(|| SqlError::internal("a RANGE offset has no ORDER BY"))?;
        Ok(self.execution.get(key.column))
    }

    /// Returns the aggregate's arguments for a row; `None` if FILTER rejects the row.
    pub fn aggregate_input<'a>(
        &'a mut self,
        function: &AggregateFunction,
        row: usize,
        input: &'a mut AggregateInput,
    ) -> SqlResult<Option<&'a [Value]>> {
        self.load(row)?;
        function.evaluate(self.execution, input).map_err(|error| self.execution.error(error))?;
        Ok(function.values(input, &self.execution.state.registers))
    }

    /// Appends the input's current row to the partition.
    fn append_input_row(&mut self) -> SqlResult<()> {
        let Partition {
            buffered_rows: store,
            row_count: length,
            last_peer_group: last_group,
            key_buffer: key,
            order_key,
            ..
        } = &mut *self.partition;
        // Rows with equal ORDER BY keys form a peer group. These are numbered from 0 in each partition.
        self.execution.encode_group(&self.node.order, key)?;
        let starts_peer_group = starts_group(order_key, key);
        *last_group = if *length == 0 { 0 } else { *last_group + i64::from(starts_peer_group) };
        *length += 1;

        let Some(store) = store else { return Ok(()) };
        let write_row = self.execution.row_writer(&self.node.input.output)?;
        store.push_with(|record| {
            record.extend_from_slice(&last_group.to_le_bytes());
            write_row(record);
        })
    }

    /// Puts the input's current row back into the registers, if a buffered row has taken its place.
    fn restore_input_row(&mut self) {
        if self.partition.loaded_row_position.take().is_some() {
            self.swap_registers_with_saved_row();
        }
    }

    /// Exchanges the input's registers with `saved_input_row`.
    fn swap_registers_with_saved_row(&mut self) {
        let columns = &self.node.input.output;
        self.partition.saved_input_row.resize(columns.len(), Value::Null);
        for (column, value) in columns.iter().zip(&mut self.partition.saved_input_row) {
            std::mem::swap(&mut self.execution.state.registers[column.index()], value);
        }
    }
}
