//! The result of a call: RETURN, RETURN NEXT and RETURN QUERY (manual, 43.6.1).

use std::{collections::VecDeque, rc::Rc};

use pg::{
    Error, Result, Runtime, SqlState, Value, ValueStream,
    column_definitions::{self, ResultColumn},
    eval::{copy_of, value_bytes},
    host::ValueStore,
    oid, pg_error,
};
use plpgsql::{Command, Sql, TypeClass};

use super::{
    FunctionCall,
    compiled::CompiledFunction,
    query::{ResultUsage, parse_mode_and_sql_text, with_sql_error_context},
    types::{RowShape, TypedValue, cast},
};
use crate::routine::{data_type, frame::CallFrame};

/// The bytes of a set that are kept as values. The rest goes to a store that can spill to disk. It is PostgreSQL's
/// default `work_mem`.
const MAX_BUFFERED_BYTES: usize = 4 << 20;

/// The values that a call has returned.
#[derive(Default)]
pub(in crate::routine) struct ResultSet {
    buffered_values: VecDeque<Value>,
    buffered_bytes: usize,
    /// The values behind `buffered_values`. `None` without a session, and for a function that returns no set.
    spilled_values: Option<Box<dyn ValueStore>>,
}

impl ResultSet {
    /// Creates a set whose values can spill to disk, if there is a session.
    fn new_spillable(frame: &CallFrame<'_>) -> Self {
        ResultSet { spilled_values: frame.session().ok().map(|session| session.new_store()), ..ResultSet::default() }
    }

    #[inline]
    fn push(&mut self, value: Value) -> Result<()> {
        match &mut self.spilled_values {
            Some(rest) if self.buffered_bytes > MAX_BUFFERED_BYTES => return rest.push(&value),
            Some(_) => self.buffered_bytes += size_of::<Value>() + value_bytes(&value),
            None => {}
        }
        self.buffered_values.push_back(value);
        Ok(())
    }

    pub(in crate::routine) fn pop_front(&mut self) -> Result<Option<Value>> {
        match (self.buffered_values.pop_front(), &mut self.spilled_values) {
            (None, Some(rest)) => rest.pop(),
            (value, _) => Ok(value),
        }
    }

    pub(in crate::routine) fn into_values(mut self) -> Result<Vec<Value>> {
        match self.spilled_values {
            Some(_) => std::iter::from_fn(|| self.pop_front().transpose()).collect(),
            None => Ok(self.buffered_values.into()),
        }
    }
}

impl ValueStream for ResultSet {
    fn next(&mut self, max_values: usize, _: &Runtime<'_>) -> Result<Vec<Value>> {
        if self.buffered_values.len() >= max_values {
            return Ok(self.buffered_values.drain(..max_values).collect());
        }
        std::iter::from_fn(|| self.pop_front().transpose()).take(max_values).collect()
    }

    fn is_complete(&self) -> bool {
        true
    }
}

/// What a call must return, and what it has returned so far.
#[derive(Default)]
pub(super) struct ReturnValueCollector {
    pub values: ResultSet,
    /// Whether the function returns rows rather than scalars.
    returns_composite: bool,
    /// The fields that those rows must have; `None` if any will do.
    expected_shape: Option<Rc<RowShape>>,
}

impl ReturnValueCollector {
    /// `listed_columns` is the column definition list of a call in FROM.
    pub(super) fn for_function(
        frame: &CallFrame<'_>,
        function: &CompiledFunction,
        listed_columns: Option<Vec<ResultColumn>>,
    ) -> Result<Self> {
        // The fields of a `record` result come from the output parameters, or else from the caller's column list.
        let expected = match function.result_type {
            oid::RECORD => function
                .output_row
                .clone()
                .or_else(|| listed_columns.map(|columns| RowShape::new(oid::RECORD, columns))),
            result_type if function.returns_composite => Some(RowShape::of_type(frame, result_type)?),
            _ => None,
        };
        let values = if function.is_set { ResultSet::new_spillable(frame) } else { ResultSet::default() };
        Ok(ReturnValueCollector {
            values,
            returns_composite: expected.is_some() || function.result_type == oid::RECORD,
            expected_shape: expected,
        })
    }

    pub(super) fn for_trigger(table: Rc<RowShape>) -> Self {
        ReturnValueCollector { returns_composite: true, expected_shape: Some(table), ..ReturnValueCollector::default() }
    }
}

/// Fails with 42804 and `message` unless the types are those of the expected fields.
fn check_result_column_types(returned: &[u32], expected: &[ResultColumn], message: &str) -> Result<()> {
    let detail = if returned.len() != expected.len() {
        let count = returned.len();
        let expected = expected.len();
        format!("Number of returned columns ({count}) does not match expected column count ({expected}).")
    } else if let Some(index) = column_definitions::first_mismatch(returned, expected) {
        let [from, to] = [returned[index], expected[index].oid].map(data_type::name);
        let column = &expected[index].name;
        format!(
            "Returned type {from} does not match expected type {to} in column \"{column}\" (position {}).",
            index + 1
        )
    } else {
        return Ok(());
    };
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
}

impl FunctionCall<'_, '_> {
    /// Fails with 42804 if the function returns rows and `typed` is neither a row nor NULL.
    pub(super) fn check_result_is_row(&self, typed: &TypedValue) -> Result<()> {
        if !self.call_result.returns_composite || matches!(typed.value, Value::Null | Value::Record(_)) {
            return Ok(());
        }
        Err(pg_error!(DATATYPE_MISMATCH, "cannot return non-composite value from function returning composite type"))
    }

    /// Evaluates the expression of RETURN NEXT. Fails with 55000 for a record variable that has no value.
    pub(super) fn eval_return_next(&self, expression: &Sql) -> Result<TypedValue> {
        let is_record = |id: &usize| self.function.program.variables[*id].data_type.class == TypeClass::Record;
        if let Some(id) = expression.variable.filter(is_record) {
            self.variable_row_shape(id)?;
        }
        self.value_of_expression(expression)
    }

    /// Returns the current values of the output parameters, as one value.
    fn output_parameters_value(&self) -> Result<TypedValue> {
        match (&self.function.output_row, &self.function.outputs[..]) {
            (Some(shape), outputs) => {
                let values = outputs.iter().map(|id| copy_of(&self.variable_values[*id])).collect::<Result<_>>()?;
                Ok(TypedValue::new(shape.make_row(values), oid::RECORD))
            }
            (None, [only]) => self.variable_value(*only),
            (None, _) => Ok(TypedValue::new(Value::Text(String::new()), oid::VOID)),
        }
    }

    /// Converts a value to the type of the result. The fields of a row must have exactly the expected types.
    fn cast_to_result_type(&self, typed: TypedValue) -> Result<Value> {
        let frame = self.frame;
        let result_type = self.function.result_type;
        self.check_result_is_row(&typed)?;

        match (typed, &self.call_result.expected_shape) {
            (TypedValue { value: Value::Record(row), oid: row_type, .. }, Some(expected)) => {
                let message = match result_type {
                    oid::TRIGGER => "returned row structure does not match the structure of the triggering table",
                    _ => "returned record type does not match expected record type",
                };
                check_result_column_types(&row.types, &expected.fields, message)?;

                let row = if row_type == expected.oid && row_type != oid::RECORD {
                    Value::Record(row)
                } else {
                    expected.cast_row(frame, TypedValue::fields(*row))?
                };
                // The last cast checks the constraints of a domain over the row type.
                if result_type == oid::TRIGGER {
                    Ok(row)
                } else {
                    cast(frame, TypedValue::new(row, expected.oid), result_type, -1)
                }
            }
            _ if result_type == oid::TRIGGER => Ok(Value::Null),
            _ if result_type == oid::VOID => Ok(Value::Text(String::new())),
            (typed, _) => cast(frame, typed, result_type, -1),
        }
    }

    /// Adds the value of RETURN or RETURN NEXT to the result, or without one the output parameters.
    #[inline]
    pub(super) fn add_result(&mut self, typed: Option<TypedValue>) -> Result<()> {
        match typed {
            Some(typed)
                if !self.call_result.returns_composite
                    && typed.oid == self.function.result_type
                    && typed.oid != oid::VOID =>
            {
                self.call_result.values.push(typed.value)
            }
            typed => self.cast_and_add_result(typed),
        }
    }

    #[inline(never)]
    fn cast_and_add_result(&mut self, typed: Option<TypedValue>) -> Result<()> {
        let typed = typed.map_or_else(|| self.output_parameters_value(), Ok)?;
        let value = match (self.cast_to_result_type(typed)?, &self.call_result.expected_shape) {
            // In a set of rows, NULL stands for a row of NULLs.
            (Value::Null, Some(expected)) if self.function.is_set => expected.make_row(expected.null_values()),
            (value, _) => value,
        };
        self.call_result.values.push(value)
    }

    /// Runs RETURN QUERY. The rows go straight from the executor into the result, unless they need a cast.
    pub(super) fn run_return_query(&mut self, command: &Command<'_, TypedValue>) -> Result<u64> {
        let source = self.prepare_row_source(command, ResultUsage::ReturnQuery)?;
        let (mode, text) = parse_mode_and_sql_text(command);
        let frame = self.frame;
        let result_type = self.function.result_type;
        let is_row = self.call_result.returns_composite;

        let returned_shape = source.columns().ok_or_else(|| Error::internal("RETURN QUERY without rows"))?;
        let expected_shape = match &self.call_result.expected_shape {
            Some(expected_shape) => Rc::clone(expected_shape),
            None if is_row => Rc::clone(&returned_shape),
            None => {
                RowShape::new(result_type, vec![ResultColumn { name: String::new(), oid: result_type, type_mod: -1 }])
            }
        };

        with_sql_error_context(mode, text, || {
            let types = Vec::from_iter(returned_shape.fields.iter().map(|field| field.oid));
            check_result_column_types(
                &types,
                &expected_shape.fields,
                "structure of query does not match function result type",
            )?;

            let mut field_pairs = returned_shape.fields.iter().zip(&expected_shape.fields);
            let needs_no_cast = expected_shape.oid == result_type
                && field_pairs.all(|(from, to)| to.type_mod < 0 || to.type_mod == from.type_mod);
            if needs_no_cast {
                let values = &mut self.call_result.values;
                return source.send_rows_to(frame, None, &mut |mut row: Vec<Value>| {
                    values.push(if is_row { expected_shape.make_row(row) } else { row.pop().unwrap_or(Value::Null) })
                });
            }

            // A cast may call a function, which the session cannot run while it hands out rows.
            let mut rows = ResultSet::new_spillable(frame);
            let count = source.send_rows_to(frame, None, &mut |row| rows.push(returned_shape.make_row(row)))?;
            while let Some(row) = rows.pop_front()? {
                self.add_result(Some(TypedValue::new(row, oid::RECORD)))?;
            }
            Ok(count)
        })
    }
}
