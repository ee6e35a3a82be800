//! Calls of PL/pgSQL functions: the host of the interpreter in the crate `plpgsql`.
//!
//! ```text
//!   parse       the declared types, and the checks of a new function
//!   compiled    the session's cache of parsed functions
//!   bind        turns the variables in a statement into parameters
//!               element_reads: and the reads of their elements into further ones
//!   query       analyses statements, and keeps them while they are valid
//!               row_versions: and follows `xmin` through their variables
//!   arithmetic  a shortcut for expressions over integers
//!   dynamic     EXECUTE and utility statements
//!   variables   reads and assigns variables;   values: holds them;   types: the fields of rows, and casts
//!   rows        FOR loops and cursors;   results: RETURN and its sets
//! ```

mod arithmetic;
mod bind;
mod compiled;
mod dynamic;
mod element_reads;
mod host;
mod parse;
mod query;
mod results;
mod row_versions;
mod rows;
pub(super) mod syntax;
mod types;
mod values;
mod variables;

use std::{rc::Rc, sync::Arc};

use pg::{
    Array, Result, Statement, Value,
    catalog::{Attribute, Function},
    eval::Operand,
    oid,
    trigger_functions::{SystemColumns, TriggerCall},
};
use plpgsql::TypeClass;

pub use self::parse::validate;
use self::{
    compiled::CompiledFunction,
    results::ReturnValueCollector,
    types::{RowShape, TypedValue},
    values::VariableValues,
};
pub(super) use self::{
    compiled::clear_cache,
    dynamic::DynamicQueryCache,
    parse::{DO_BLOCK_NAME, validate_do_block},
    results::ResultSet,
    types::TypeCache,
};
use super::frame::CallFrame;

/// One running call of a function.
struct FunctionCall<'a, 'b> {
    frame: &'a CallFrame<'b>,
    function: &'a CompiledFunction,
    /// The values of the variables. A simple expression reads them in place, as its registers.
    variable_values: VariableValues<'a>,
    /// For each variable that is not a scalar: the type and the fields of its current value.
    variable_row_shapes: Vec<Option<Rc<RowShape>>>,
    call_result: ReturnValueCollector,
    /// The number of running FOR loops over a statement that writes.
    data_modifying_loop_count: usize,
    /// The statement of the cursor that was fetched from last, with its columns.
    last_fetched_cursor_query: Option<(Arc<dyn AsRef<Statement>>, Rc<RowShape>)>,
    /// In a trigger function: the system columns of the first two variables, NEW and OLD. Otherwise empty.
    new_old_system_columns: &'a [SystemColumns],
}

impl<'a, 'b> FunctionCall<'a, 'b> {
    fn new(frame: &'a CallFrame<'b>, function: &'a CompiledFunction, results: ReturnValueCollector) -> Self {
        let count = function.program.variables.len();
        let values = VariableValues::new(count);
        let shapes = vec![None; count];
        FunctionCall {
            frame,
            function,
            variable_values: values,
            variable_row_shapes: shapes,
            call_result: results,
            data_modifying_loop_count: 0,
            last_fetched_cursor_query: None,
            new_old_system_columns: &[],
        }
    }

    fn run(mut self) -> Result<ResultSet> {
        let function = self.function;
        plpgsql::run(&function.program, &function.name, &mut self)?;
        Ok(self.call_result.values)
    }
}

/// Runs a function or a procedure.
pub(super) fn run_function<'a>(
    frame: &CallFrame<'_>,
    form: analyzer::FunctionCall<'_>,
    arguments: impl Iterator<Item = Operand<'a>>,
) -> Result<ResultSet> {
    let types = form.argument_types;
    let column_definitions = form.columns.map(<[_]>::to_vec);
    let collation = Some(form.collation).filter(|oid| *oid != 0);
    let function = CompiledFunction::get_or_compile(frame, form.function, types, form.result, collation, None)?;
    let mut call =
        FunctionCall::new(frame, &function, ReturnValueCollector::for_function(frame, &function, column_definitions)?);

    // Output parameters start as NULL. The inputs come second, so that an INOUT parameter gets its argument.
    let outputs = function.outputs.iter().map(|id| (*id, Operand { value: &Value::Null, index: None }, oid::RECORD));
    let inputs = function.inputs.iter().zip(arguments).zip(types);
    let inputs = inputs.map(|((id, argument), argument_type)| (*id, argument, *argument_type));
    for (id, argument, argument_type) in outputs.chain(inputs) {
        let declared = function.program.variables[id].data_type;
        let copy = |type_oid| TypedValue::new(argument.value.clone(), type_oid);
        match declared.class {
            TypeClass::Scalar => call.variable_values.set_argument(id, argument),
            TypeClass::Composite => call.assign_variable(id, copy(declared.oid))?,
            TypeClass::Record | TypeClass::Any => call.assign_variable(id, copy(argument_type))?,
        }
    }

    call.run()
}

/// Runs the code of DO. `checks_syntax` is false if its SQL has been parsed before.
pub(super) fn run_do_block(frame: &CallFrame<'_>, code: &str, checks_syntax: bool) -> Result<ResultSet> {
    let function = CompiledFunction::compile_do_block(frame, code, checks_syntax)?;
    FunctionCall::new(frame, &function, ReturnValueCollector::for_function(frame, &function, None)?).run()
}

/// Runs a trigger function. Returns its row, or `None` for NULL.
pub(super) fn run_trigger(
    frame: &CallFrame<'_>,
    definition: &Arc<Function>,
    event: TriggerCall<'_>,
) -> Result<Option<Vec<Value>>> {
    let TriggerCall { trigger, when, level, op, table, schema, mut new, old, system_columns } = event;
    // Generated columns are not computed yet, whatever an earlier trigger has assigned to them.
    if let ("BEFORE", Some(row)) = (when, &mut new) {
        let is_reset = |column: &Attribute| column.generated.is_some() && (column.is_virtual || op == "UPDATE");
        for (value, column) in row.iter_mut().zip(&table.columns) {
            if is_reset(column) {
                *value = Value::Null;
            }
        }
    }

    let function = CompiledFunction::get_or_compile(frame, definition, &[], oid::TRIGGER, None, Some(trigger.oid))?;
    let shape = function.trigger_table_shape(table);
    let mut call = FunctionCall::new(frame, &function, ReturnValueCollector::for_trigger(Rc::clone(&shape)));
    call.new_old_system_columns = &system_columns;

    // Set the trigger's variables, in the order of `TRIGGER_VARIABLES`.
    let [new, old] = [new, old].map(|row| row.map_or(Value::Null, |row| shape.make_row(row)));
    let arguments = Vec::from_iter(trigger.arguments.iter().map(|argument| Some(Value::Text(argument.clone()))));
    let values: [Value; parse::TRIGGER_VARIABLES.len()] = [
        new,
        old,
        Value::text(trigger.name.as_str()),
        Value::text(when),
        Value::text(level),
        Value::text(op),
        Value::Oid(table.oid),
        Value::text(table.name.as_str()),
        Value::text(table.name.as_str()),
        Value::text(schema),
        Value::Int4(arguments.len() as i32),
        if arguments.is_empty() { Value::Null } else { Value::Array(Box::new(Array::vector(arguments))) },
    ];

    for (id, value) in values.into_iter().enumerate() {
        call.variable_values[id] = value;
    }
    // NEW and OLD have the table's shape even while they are NULL.
    for variable_shape in call.variable_row_shapes.iter_mut().take(2) {
        *variable_shape = Some(Rc::clone(&shape));
    }

    Ok(match call.run()?.into_values()?.pop() {
        Some(Value::Record(row)) => Some(row.values),
        _ => None,
    })
}

/// Runs the function of an event trigger. `variables` are the values of `TG_EVENT` and `TG_TAG`.
pub(super) fn run_event_trigger(frame: &CallFrame<'_>, definition: &Arc<Function>, variables: [&str; 2]) -> Result<()> {
    // An event trigger has no trigger oid. `Some(0)` still marks the call as one by a trigger.
    let function = CompiledFunction::get_or_compile(frame, definition, &[], oid::VOID, None, Some(0))?;
    let mut call = FunctionCall::new(frame, &function, ReturnValueCollector::for_function(frame, &function, None)?);
    for (id, value) in variables.into_iter().enumerate() {
        call.variable_values[id] = Value::text(value);
    }
    call.run().map(drop)
}
