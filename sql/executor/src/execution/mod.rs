//! The state that all operators of one execution share: registers (one value slot per column), parameters, subplans,
//! WITH queries and the session.

mod cte;
mod input;
mod outer_row;
mod subplan;
mod write;

use std::{collections::BTreeMap, future::Future, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use pg::{
    Runtime, Value,
    eval::{self, Environment, JsonbIndex, Operand, Registers},
    interrupt,
};
use planner::plan::{Branch, ColumnId, Instrumentation, Node, Plan, Scalar, SortKey, SubplanId};
use table::{
    counters::SessionCounters,
    reader::Reader,
    spill::{RecordStore, SpillSpace},
};

pub use input::Demand;
pub(crate) use input::{AnyOperator, Operator, OperatorInput, TypedPlanNode};
pub(crate) use outer_row::CorrelatedValueChangeDetector;
pub use write::{CarriedKeys, WriteState};
pub(crate) use write::{ReadAndLockState, StatementWriteContext};

use crate::backend::Backend;

/// The number of execution steps (small units of work, such as one row) between two checks for query cancellation.
const INTERRUPT_CHECK_STEPS: u32 = 256;

/// The reader of a plan's tables. A plan that has no table may run without one.
pub struct TableAccess(Option<Reader>);

impl TableAccess {
    /// Returns the counters of the session, if the plan has a reader.
    pub(crate) fn session_counters(&self) -> Option<&Arc<SessionCounters>> {
        self.0.as_ref().map(Reader::counters)
    }
}

impl std::ops::Deref for TableAccess {
    type Target = Reader;

    #[inline]
    fn deref(&self) -> &Reader {
        self.0.as_ref().expect("a plan with a table has a reader")
    }
}

impl std::ops::DerefMut for TableAccess {
    fn deref_mut(&mut self) -> &mut Reader {
        self.0.as_mut().expect("a plan with a table has a reader")
    }
}

/// The state of an execution that persists between calls into the executor.
pub struct ExecutionState {
    /// The current value of each column, indexed by [`ColumnId`].
    pub(crate) registers: Registers,
    /// The values of `$1`, `$2`, ….
    pub parameters: Vec<Value>,
    /// Reads the tables at the statement's snapshot.
    pub reader: TableAccess,
    parameter_jsonb_index: JsonbIndex,
    /// The memory pool and spill files for operators that buffer rows.
    pub(crate) spill: SpillSpace,
    /// EXPLAIN ANALYZE metrics by [`Node::id`]. Collected only if the caller resizes this to [`Plan::node_count`].
    pub instrumentation: Vec<Instrumentation>,
    /// The work table of each running recursive query (the rows of its last iteration), keyed by the pseudo-column that
    /// identifies it.
    pub(crate) work_tables: Vec<(ColumnId, RecordStore)>,
    /// The statement's written row count, and its unique checks and triggers that are still pending.
    pub writes: WriteState,
    subplan_states: Vec<Option<Box<subplan::SubplanState>>>,
    cte_states: Vec<Option<Box<cte::CteState>>>,
    create_operator: fn(&Node) -> Box<dyn AnyOperator>,
    volatile_outer_row_tracker: outer_row::CurrentOuterRowTracker,
    /// For each table (by storage id), how many full scans were made to find `ctid`s whose keys were unknown.
    pub(crate) ctid_full_scans_by_table: BTreeMap<u64, u32>,
    interrupt_check_counter: u32,
    pub(crate) constant_subexpression_cache: eval::Memo,
    /// The error of a failed subplan. Expressions can only propagate a `pg::Error`, which loses details, so the
    /// original is saved here until the expression has returned.
    subplan_error: Option<SqlError>,
}

impl ExecutionState {
    pub(crate) fn new(
        plan: &Plan,
        parameters: Vec<Value>,
        reader: Option<Reader>,
        spill: SpillSpace,
        create: fn(&Node) -> Box<dyn AnyOperator>,
    ) -> Self {
        ExecutionState {
            registers: Registers::new(plan.columns.len()),
            parameters,
            parameter_jsonb_index: JsonbIndex::default(),
            reader: TableAccess(reader),
            spill,
            instrumentation: Vec::new(),
            work_tables: Vec::new(),
            writes: WriteState::default(),
            subplan_states: plan.subplans.iter().map(|_| None).collect(),
            cte_states: plan.ctes.iter().map(|_| None).collect(),
            create_operator: create,
            volatile_outer_row_tracker: Default::default(),
            ctid_full_scans_by_table: BTreeMap::new(),
            interrupt_check_counter: 0,
            constant_subexpression_cache: eval::Memo::default(),
            subplan_error: None,
        }
    }
}

/// The execution state together with the plan and the session, borrowed for one call.
pub(crate) struct Execution<'a> {
    pub plan: &'a Plan,
    pub backend: &'a dyn Backend,
    pub runtime: &'a Runtime<'a>,
    pub state: &'a mut ExecutionState,
}

impl Execution<'_> {
    #[inline]
    pub fn get(&self, column: ColumnId) -> &Value {
        &self.state.registers[column.index()]
    }

    #[inline]
    pub fn set(&mut self, column: ColumnId, value: Value) {
        eval::overwrite(&mut self.state.registers[column.index()], value);
    }

    /// Returns the current values of the registers (value slots) `columns`.
    pub fn values<'b>(&'b self, columns: &'b [ColumnId]) -> impl Iterator<Item = &'b Value> {
        columns.iter().map(|column| self.get(*column))
    }

    /// Checks that the node has the memory to copy the registers `columns`, and returns their heap bytes. Each value
    /// has been admitted alone, but a row may repeat a long one in all of its columns.
    #[inline]
    pub fn reserve_copy(&self, columns: &[ColumnId]) -> SqlResult<usize> {
        let bytes = self.values(columns).map(eval::value_bytes).sum();
        interrupt::allocate(bytes)?;
        Ok(bytes)
    }

    /// Stores `values` in the registers (value slots) `columns`, one each. Surplus values stay in the iterator.
    pub fn assign(&mut self, columns: &[ColumnId], values: impl IntoIterator<Item = Value>) {
        for (column, value) in columns.iter().zip(values) {
            self.set(*column, value);
        }
    }

    pub fn set_null(&mut self, columns: &[ColumnId]) {
        for column in columns {
            self.set(*column, Value::Null);
        }
    }

    /// Copies the current row of an Append or set operation input to the parent node's registers (value slots)
    /// `columns`.
    pub fn copy_from(&mut self, branch: &Branch, columns: impl IntoIterator<Item = ColumnId>) -> SqlResult<()> {
        for (from, to) in branch.columns.iter().zip(columns).filter(|(from, to)| *from != to) {
            self.set(to, eval::copy_of(self.get(*from))?);
        }
        Ok(())
    }

    /// Appends a lossless encoding of the registers (value slots) `columns` to `bytes`.
    pub fn serialize(&self, columns: &[ColumnId], bytes: &mut Vec<u8>) {
        for value in self.values(columns) {
            eval::serialize(value, bytes);
        }
    }

    /// Returns a function that does [`Execution::serialize`] once. Fails like [`Execution::reserve_copy`].
    #[inline]
    pub fn row_writer<'b>(&'b self, columns: &'b [ColumnId]) -> SqlResult<impl FnOnce(&mut Vec<u8>) + 'b> {
        let heap_bytes = self.reserve_copy(columns)?;
        Ok(move |bytes: &mut Vec<u8>| {
            // A buffer that doubles on its way would need twice the memory.
            if heap_bytes >= eval::LARGE_VALUE_BYTES {
                bytes.reserve(heap_bytes + columns.len() * size_of::<Value>());
            }
            self.serialize(columns, bytes);
        })
    }

    /// Like [`Execution::serialize`], for a whole row. Fails like [`Execution::reserve_copy`].
    #[inline]
    pub fn write_row(&self, columns: &[ColumnId], bytes: &mut Vec<u8>) -> SqlResult<()> {
        self.row_writer(columns)?(bytes);
        Ok(())
    }

    /// Loads the registers (value slots) `columns` from bytes that [`Execution::serialize`] wrote.
    pub fn deserialize(&mut self, columns: &[ColumnId], bytes: &[u8]) -> SqlResult<()> {
        deserialize_into_registers(&mut self.state.registers, columns, bytes)
    }

    /// Encodes the current row's sort key into `bytes`, replacing their contents. Rows compare by these bytes as they
    /// do by `keys`.
    pub fn encode_key(&self, keys: &[SortKey], bytes: &mut Vec<u8>) -> SqlResult<()> {
        bytes.clear();
        for key in keys {
            let value = self.get(key.column);
            reserve_key_part(value, bytes)?;
            key.order.encode(value, self.runtime, bytes)?;
        }
        Ok(())
    }

    /// Like [`Execution::encode_key`], but the bytes tell only whether two rows have equal keys.
    pub fn encode_group(&self, keys: &[SortKey], bytes: &mut Vec<u8>) -> SqlResult<()> {
        bytes.clear();
        for key in keys {
            let value = self.get(key.column);
            reserve_key_part(value, bytes)?;
            key.order.encode_for_equality(value, self.runtime, bytes)?;
        }
        Ok(())
    }

    /// Appends one part of a hash key to `bytes`. For NULL it appends nothing and returns `false`.
    pub fn encode_part(&mut self, part: &Scalar, order: &eval::SortOrder, bytes: &mut Vec<u8>) -> SqlResult<bool> {
        // A plain column is encoded straight from its register, which saves a clone.
        let computed;
        let value = match eval::as_column(part.expr()) {
            Some(column) => self.get(column),
            None => {
                computed = self.eval(part)?;
                &computed
            }
        };
        if matches!(value, Value::Null) {
            return Ok(false);
        }

        reserve_key_part(value, bytes)?;
        order.encode(value, self.runtime, bytes)?;
        Ok(true)
    }

    #[inline]
    pub fn eval(&mut self, scalar: &Scalar) -> SqlResult<Value> {
        scalar.eval(self).map_err(|error| self.error(error))
    }

    /// Whether all conditions are true, tested in order.
    #[inline]
    pub fn passes(&mut self, conditions: &[Scalar]) -> SqlResult<bool> {
        for condition in conditions {
            if !condition.is_true(self).map_err(|error| self.error(error))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Converts the error of a failed expression to a `SqlError`. If a subquery in the expression failed, returns that
    /// subquery's original error, which has more details.
    #[cold]
    pub fn error(&mut self, error: pg::Error) -> SqlError {
        self.state.subplan_error.take().unwrap_or_else(|| error.into())
    }

    /// Returns the error to report for a failed expression. If a subquery in it failed, that is the subquery's saved
    /// error, which has more details. Otherwise it is `error`.
    #[cold]
    pub fn subplan_error_or(&mut self, error: SqlError) -> SqlError {
        self.state.subplan_error.take().unwrap_or(error)
    }

    /// Blocks the session's thread until a storage future completes, and converts its error to a `SqlError`.
    #[inline(always)]
    pub fn wait<T, E: Into<SqlError>>(&self, future: impl Future<Output = Result<T, E>>) -> SqlResult<T> {
        self.backend.wait(future)?.map_err(Into::into)
    }

    /// Counts one step of work, and periodically checks for cancellation. Loops that read no input must call it.
    #[inline]
    pub fn tick(&mut self) -> SqlResult<()> {
        self.state.interrupt_check_counter = self.state.interrupt_check_counter.wrapping_add(1);
        if self.state.interrupt_check_counter.is_multiple_of(INTERRUPT_CHECK_STEPS) {
            self.backend.check_interrupts()
        } else {
            Ok(())
        }
    }

    /// Updates a node's EXPLAIN ANALYZE metrics, if they are being collected.
    #[inline]
    pub fn record(&mut self, node: &Node, change: impl FnOnce(&mut Instrumentation)) {
        if let Some(metrics) = self.state.instrumentation.get_mut(node.id) {
            change(metrics);
        }
    }
}

/// Checks that the node has the memory to append `value` to `key`, and for the copy of the key that an operator keeps.
#[inline]
fn reserve_key_part(value: &Value, key: &[u8]) -> pg::Result<()> {
    match eval::value_bytes(value) {
        bytes @ ..eval::LARGE_VALUE_BYTES => interrupt::allocate(bytes),
        bytes => interrupt::allocate(key.len() + 2 * bytes),
    }
}

/// Loads the registers (value slots) `columns` from serialized `bytes`. Unlike [`Execution::deserialize`] it does not
/// borrow the whole execution, so `bytes` may be borrowed from another of its fields.
pub(crate) fn deserialize_into_registers(
    registers: &mut Registers,
    columns: &[ColumnId],
    mut bytes: &[u8],
) -> SqlResult<()> {
    interrupt::allocate(bytes.len())?;
    for column in columns {
        registers[column.index()] = eval::deserialize(&mut bytes)?;
    }
    Ok(())
}

impl Environment for Execution<'_> {
    fn registers(&self) -> &[Value] {
        &self.state.registers
    }

    fn register_index(&self, position: usize) -> Option<&JsonbIndex> {
        self.state.registers.jsonb_index(position)
    }

    fn parameter_index(&self) -> Option<&JsonbIndex> {
        Some(&self.state.parameter_jsonb_index)
    }

    fn stored_subplan(&self, id: SubplanId) -> Option<Operand<'_>> {
        self.state
            .subplan_states
            .get(id.index())?
            .as_ref()?
            .cached_uncorrelated_result(self.plan.subplans.get(id.index())?)
    }

    fn parameters(&self) -> &[Value] {
        &self.state.parameters
    }

    fn runtime(&self) -> &Runtime<'_> {
        self.runtime
    }

    fn memo(&mut self) -> Option<&mut eval::Memo> {
        Some(&mut self.state.constant_subexpression_cache)
    }

    fn subplan(&mut self, id: SubplanId) -> pg::Result<Value> {
        self.evaluate_subplan(id).map_err(|error| {
            self.state.subplan_error = Some(error.clone());
            catalog::error::outside(error)
        })
    }
}
