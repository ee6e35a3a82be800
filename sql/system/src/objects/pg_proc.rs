//! `pg_proc`, `pg_aggregate` and `pg_language`: functions, and the languages that they are written in.

use catalog::{CatalogSnapshot, error::SqlResult, oids::OWNER, system_table::SystemTable};
use pg::{
    Value,
    catalog::{
        Aggregate, ArgumentMode, Function, Transition,
        builtin::{PLPGSQL_FUNCTIONS, library_functions},
    },
};

use crate::{
    builtin,
    functions::expression_placeholder,
    row::{array, row, vector},
    scan::Selection,
};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, function_row)
}

/// The built-in functions.
pub fn builtin_rows() -> SystemTable {
    let mut table = builtin::table("pg_proc");
    if let Some(defaults) = table.place("proargdefaults") {
        for row in table.rows_mut().iter_mut().filter(|row| !row[defaults].is_null()) {
            row[defaults] = Value::Text(expression_placeholder(row[0].as_oid().unwrap_or_default()));
        }
    }
    table.extend(library_functions().iter().map(|function| function_row(function)).collect());
    table
}

pub(crate) fn function_row(function: &Function) -> Vec<Value> {
    let options = &function.options;
    let arguments = || function.arguments.iter();
    let has_modes = arguments().any(|argument| argument.mode != ArgumentMode::In);
    let has_names = arguments().any(|argument| !argument.name.is_empty());
    row![
        function.oid,
        &function.name,
        function.namespace,
        OWNER,
        function.language,
        options.cost,
        options.rows,
        function.variadic,
        options.support,
        function.kind as u8,
        options.is_security_definer,
        options.is_leakproof,
        function.is_strict,
        function.returns_set,
        function.volatility as u8,
        options.parallel,
        function.input_types.len() as i16,
        function.default_count() as i16,
        function.result,
        vector(function.input_types.iter().copied()),
        has_modes.then(|| array(arguments().map(|argument| argument.ty))),
        has_modes.then(|| array(arguments().map(|argument| argument.mode as u8))),
        has_names.then(|| array(arguments().map(|argument| &argument.name))),
        (function.default_count() > 0).then(|| expression_placeholder(function.oid)),
        Value::Null,
        &function.source,
        options.library.as_ref(),
        function.sql_body.as_ref().map(|body| body.text()),
        array(&options.settings),
        Value::Null,
    ]
}

pub fn aggregates(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, aggregate_row)
}

fn aggregate_row(aggregate: &Aggregate) -> Vec<Value> {
    let plain = &aggregate.plain;
    let default_modify = if aggregate.kind == pg::catalog::AggregateKind::Normal { b'r' } else { b'w' };
    let none = Transition { final_modify: default_modify, ..Transition::default() };
    let moving = aggregate.moving.as_ref().unwrap_or(&none);
    row![
        aggregate.oid,
        aggregate.kind as u8,
        aggregate.direct_arguments as i16,
        plain.function,
        plain.final_function,
        aggregate.combine,
        aggregate.serialize,
        aggregate.deserialize,
        moving.function,
        moving.inverse,
        moving.final_function,
        plain.final_extra,
        moving.final_extra,
        plain.final_modify,
        moving.final_modify,
        aggregate.sort_operator,
        plain.state_type,
        plain.state_size,
        moving.state_type,
        moving.state_size,
        plain.initial.as_ref(),
        moving.initial.as_ref(),
    ]
}

pub fn languages(rows: &mut SystemTable, _: &CatalogSnapshot) -> SqlResult<()> {
    rows.extend(builtin::table("pg_language").into_rows());
    let [handler, inline, validator] = PLPGSQL_FUNCTIONS;
    rows.extend(vec![row![pg::oids::PLPGSQL, "plpgsql", OWNER, true, true, handler, inline, validator, Value::Null]]);
    Ok(())
}
