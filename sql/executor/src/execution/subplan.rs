//! Subqueries in expressions (PostgreSQL manual, 9.23). A subquery's result is reused while the outer columns that it
//! reads keep their values.

use catalog::error::{SqlError, SqlResult, sql_error};
use pg::{Value, eval};
use planner::plan::{JoinKey, Scalar, Subplan, SubplanId, SubplanKind};
use table::spill::{RecordCursor, RecordStore};

use super::{CorrelatedValueChangeDetector, Demand, Execution, OperatorInput};
use crate::hash_table::KeySet;

#[derive(Default)]
pub(super) struct SubplanState {
    input: OperatorInput,
    outer_value_tracker: CorrelatedValueChangeDetector,
    /// The cached result of an EXISTS, scalar, row or array subquery.
    cached_result: Option<Value>,
    /// The index of [`SubplanState::cached_uncorrelated_result`].
    result_jsonb_index: eval::JsonbIndex,
    /// The rows read so far of an ANY, ALL or row-comparison subquery.
    cached_rows: Option<RecordStore>,
    /// For [`SubplanKind::Hashed`]: the set of keys without a NULL field, and the set of keys with one.
    hashed_key_sets: Option<(KeySet, KeySet)>,
    encode_buffer: Vec<u8>,
}

impl Execution<'_> {
    /// Returns the value of the subquery `id` for the current row of the outer query.
    pub(super) fn evaluate_subplan(&mut self, id: SubplanId) -> SqlResult<Value> {
        let plan = self.plan;
        let index = id.0 as usize;
        // The state is taken out while the subquery runs, because that borrows the whole execution.
        let mut state = self.state.subplan_states[index].take().unwrap_or_default();
        let value = state.evaluate(&plan.subplans[index], self)?;
        self.state.subplan_states[index] = Some(state);
        Ok(value)
    }
}

impl SubplanState {
    /// Lends the result of an uncorrelated subquery, once it has run.
    pub(super) fn cached_uncorrelated_result(&self, plan: &Subplan) -> Option<eval::Operand<'_>> {
        let value = self.cached_result.as_ref().filter(|_| plan.outer_columns.is_empty() && !plan.reruns)?;
        Some(eval::Operand { value, index: Some(&self.result_jsonb_index) })
    }

    /// Returns the subquery's value: the cached one if it is still valid, or else a newly computed one.
    fn evaluate(&mut self, plan: &Subplan, execution: &mut Execution) -> SqlResult<Value> {
        // The cache is stale if the outer columns that the subquery reads have changed. A volatile subquery that reads
        // such columns (`reruns`) never uses it.
        if self.outer_value_tracker.update(&plan.root, &plan.outer_columns, execution) || plan.reruns {
            self.cached_result = None;
            self.cached_rows = None;
            self.hashed_key_sets = None;
            let demand = match plan.kind {
                SubplanKind::Exists => Demand::AtMost(1),
                // A second row is read only to report that there is more than one.
                SubplanKind::Scalar | SubplanKind::Row | SubplanKind::RowCompare(_) => Demand::AtMost(2),
                _ => Demand::All,
            };
            self.input.rescan(demand);
        }

        if let Some(value) = &self.cached_result {
            return Ok(eval::copy_of(value)?);
        }

        // A serial number tells this outer row from others with equal values, so that volatile results inside the
        // subquery are not reused for them.
        let row = execution.number_outer_row();
        execution.for_outer_row(row, &plan.row_columns, |execution| self.run_subquery(plan, execution))
    }

    /// Runs the subquery as its kind requires, and caches the result if only the subquery's rows determine it.
    fn run_subquery(&mut self, plan: &Subplan, execution: &mut Execution) -> SqlResult<Value> {
        let columns = &execution.plan.columns;
        let types = || plan.output.iter().map(|column| columns[column.index()].type_oid);

        let value = match &plan.kind {
            // These kinds compare with a value of the outer row, so they keep their rows instead of a result.
            SubplanKind::Any(test) | SubplanKind::All(test) => {
                // One true row decides ANY, and one false row decides ALL.
                let decisive = matches!(plan.kind, SubplanKind::Any(_));
                return self.evaluate_any_all(plan, test, decisive, execution);
            }
            SubplanKind::RowCompare(test) => return self.evaluate_row_comparison(plan, test, execution),
            SubplanKind::Hashed(keys) => return self.evaluate_hashed_in(plan, keys, execution),
            SubplanKind::Exists => Value::Bool(self.input.next(&plan.root, execution)?),
            SubplanKind::Scalar => self.value_of_single_row(plan, execution, |row| row.get(plan.output[0]).clone())?,
            SubplanKind::Row => self.value_of_single_row(plan, execution, |row| {
                eval::record_of(types().collect(), row.values(&plan.output).cloned().collect())
            })?,
            SubplanKind::Array => {
                eval::array_of(self.collect_array(plan, execution)?, types().next().unwrap_or_default())?
            }
        };

        Ok(eval::copy_of(self.cached_result.insert(value))?)
    }

    /// Collects the subquery's values for `ARRAY(SELECT …)`. They cannot spill to disk, so this fails with 53200 unless
    /// there is memory for twice their size.
    fn collect_array(&mut self, plan: &Subplan, execution: &mut Execution) -> SqlResult<Vec<Value>> {
        const MEMORY_CHECK_INTERVAL_BYTES: usize = 1 << 20;

        let mut values = Vec::new();
        let mut bytes = 0;
        let mut checked_bytes = 0;
        while self.input.next(&plan.root, execution)? {
            let value = execution.get(plan.output[0]);
            bytes += size_of::<Value>() + eval::value_bytes(value);
            // `reserve` only tests the total size against the memory limit, and keeps no account. So it is repeated as
            // the array grows.
            if bytes >= checked_bytes + MEMORY_CHECK_INTERVAL_BYTES {
                execution.runtime.host().reserve(2 * bytes)?;
                checked_bytes = bytes;
            }
            values.push(value.clone());
        }
        Ok(values)
    }

    /// Returns `value_of` the subquery's only row, or NULL if it has none. Fails with 21000 for a second row.
    fn value_of_single_row(
        &mut self,
        plan: &Subplan,
        execution: &mut Execution,
        value_of: impl FnOnce(&Execution) -> Value,
    ) -> SqlResult<Value> {
        if !self.input.next(&plan.root, execution)? {
            return Ok(Value::Null);
        }

        let value = value_of(execution);
        if self.input.next(&plan.root, execution)? {
            return Err(more_than_one_row_error());
        }
        Ok(value)
    }

    /// Loads the row at `position` into the registers (value slots), running the subquery further if that row is not
    /// stored yet.
    fn load_row_into_registers(
        &mut self,
        plan: &Subplan,
        position: &mut RecordCursor,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        let rows = self.cached_rows.get_or_insert_with(|| RecordStore::new(&execution.state.spill));
        execution.tick()?;

        loop {
            if let Some(record) = rows.read(position)? {
                return execution.deserialize(&plan.output, record).map(|()| true);
            }

            if !self.input.next(&plan.root, execution)? {
                return Ok(false);
            }
            self.encode_buffer.clear();
            execution.write_row(&plan.output, &mut self.encode_buffer)?;
            rows.push(&self.encode_buffer)?;
        }
    }

    /// Evaluates an ANY subquery (`decisive` is `true`) or an ALL subquery (`decisive` is `false`). Stops at the first
    /// row for which `test` yields `decisive`.
    fn evaluate_any_all(
        &mut self,
        plan: &Subplan,
        test: &Scalar,
        decisive: bool,
        execution: &mut Execution,
    ) -> SqlResult<Value> {
        let mut result = Value::Bool(!decisive);
        let mut position = RecordCursor::default();
        while self.load_row_into_registers(plan, &mut position, execution)? {
            match execution.eval(test)? {
                Value::Bool(outcome) if outcome == decisive => return Ok(Value::Bool(decisive)),
                Value::Bool(_) => {}
                // A NULL makes the result unknown, unless a later row decides it.
                _ => result = Value::Null,
            }
        }
        Ok(result)
    }

    /// Evaluates `test` on the subquery's only row; NULL if it has none. Fails with 21000 for a second row.
    fn evaluate_row_comparison(
        &mut self,
        plan: &Subplan,
        test: &Scalar,
        execution: &mut Execution,
    ) -> SqlResult<Value> {
        let mut position = RecordCursor::default();
        if !self.load_row_into_registers(plan, &mut position, execution)? {
            return Ok(Value::Null);
        }

        let result = execution.eval(test)?;
        if self.load_row_into_registers(plan, &mut position, execution)? {
            return Err(more_than_one_row_error());
        }
        Ok(result)
    }

    /// Evaluates a hashed IN: TRUE if a row is equal, NULL if a row is equal except for NULL fields, else FALSE.
    fn evaluate_hashed_in(&mut self, plan: &Subplan, keys: &[JoinKey], execution: &mut Execution) -> SqlResult<Value> {
        let key = &mut self.encode_buffer;
        let spill = &execution.state.spill;
        // `complete` has the subquery's keys without a NULL field, and `partial` those with one.
        let (complete, partial) = self.hashed_key_sets.get_or_insert_with(|| (KeySet::new(spill), KeySet::new(spill)));

        // Only the first probe finds rows here: it fills the sets.
        while self.input.next(&plan.root, execution)? {
            let is_complete = encode_key_fields(keys, |key| &key.inner, key, execution)?;
            if is_complete {
                complete.insert(key)?;
            } else {
                partial.insert(key)?;
            }
        }

        // Nothing is IN an empty set, not even NULL.
        if complete.is_empty() && partial.is_empty() {
            return Ok(Value::Bool(false));
        }

        let is_complete = encode_key_fields(keys, |key| &key.outer, key, execution)?;
        if is_complete && complete.contains(key)? {
            return Ok(Value::Bool(true));
        }

        // A NULL field could stand for any value, so a hash lookup cannot find these keys.
        let may_equal = |other: &[u8]| {
            decode_key_fields(key)
                .zip(decode_key_fields(other))
                .all(|(left, right)| left.is_empty() || right.is_empty() || left == right)
        };
        let is_unknown = partial.any(may_equal)? || (!is_complete && complete.any(may_equal)?);
        Ok(if is_unknown { Value::Null } else { Value::Bool(false) })
    }
}

/// Encodes the key with a length prefix on each field; length 0 means NULL. Returns `true` if no field is NULL.
fn encode_key_fields(
    keys: &[JoinKey],
    side: fn(&JoinKey) -> &Scalar,
    bytes: &mut Vec<u8>,
    execution: &mut Execution,
) -> SqlResult<bool> {
    bytes.clear();
    let mut is_complete = true;
    for key in keys {
        // Leave room for the length, which is known only afterwards.
        bytes.extend([0; 4]);
        let start = bytes.len();
        is_complete &= execution.encode_part(side(key), &key.order, bytes)?;

        let length = (bytes.len() - start) as u32;
        bytes[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }
    Ok(is_complete)
}

/// Splits a key from [`encode_key_fields`] into its fields. An empty field is NULL.
fn decode_key_fields(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some(field)
    })
}

fn more_than_one_row_error() -> SqlError {
    sql_error!(CARDINALITY_VIOLATION, "more than one row returned by a subquery used as an expression")
}
