//! Resolves the argument and result types of one call of a user-defined function (manual, 38.2.5 and 38.5).
//!
//! This works around these faults of the rupg library:
//!
//! - the default of a polymorphic parameter gets no type;
//! - `anyelement` and `anycompatible` types are confused in OUT parameters;
//! - returned rows lack field names and type modifiers, and those of type `record` are not checked.

use std::sync::Arc;

use rupg_analyze::{Context, Env, resolve_polymorphic, types};
use rupg_catalog::Function;
use rupg_common::{Error, Result, SqlState};
use rupg_func::Session;
use rupg_types::{Record, Value, oid};

use super::column_definitions::{self, ResultColumn};
use crate::parse::plpgsql::is_output;

/// Resolves the argument types for a call of a polymorphic function with parameter defaults, which the rupg library
/// leaves untyped. Returns the resolved types, and `values` cast to them. Returns `None` for any other function.
pub(crate) fn resolve_argument_types(
    function: &Function,
    actual_types: &[u32],
    values: &[Value],
    session: &(impl Env + Session),
) -> Result<Option<(Vec<u32>, Vec<Value>)>> {
    if function.nargdefaults == 0 || !function.argtypes.iter().any(|type_oid| types::is_polymorphic(*type_oid)) {
        return Ok(None);
    }
    // FlareDB may have appended an extra argument that carries the collation, so split it off.
    let (actual_types, added) = actual_types.split_at(function.argtypes.len().min(actual_types.len()));
    let actual_types = Vec::from_iter(
        actual_types
            .iter()
            .map(|argument_type| if types::is_polymorphic(*argument_type) { oid::UNKNOWN } else { *argument_type }),
    );
    let mut resolved = function.argtypes.clone();
    resolve_polymorphic(&actual_types, &mut resolved, oid::VOID)?;
    let mut values = values.to_vec();
    for ((value, from), to) in values.iter_mut().zip(actual_types).zip(&mut resolved) {
        match &*value {
            _ if *to == oid::RECORD || types::is_polymorphic(*to) => *to = from,
            Value::Text(text) if from == oid::UNKNOWN => *value = session.input(*to, text, -1)?,
            _ if from == *to || value.is_null() => {}
            _ => cast_values([value], from, *to, -1, session)?,
        }
    }
    resolved.extend(added);
    Ok(Some((resolved, values)))
}

/// Returns the types of all parameters (`pg_proc.proallargtypes`), with polymorphic output parameters resolved for
/// arguments of the types `inputs`.
pub(crate) fn resolve_parameter_types(function: &Function, inputs: &[u32]) -> Result<Vec<u32>> {
    let inputs = inputs.get(..function.argtypes.len()).unwrap_or(inputs);
    let resolved = |(argument_type, mode): (&u32, &u8)| match types::is_polymorphic(*argument_type) && is_output(*mode)
    {
        true => resolve_polymorphic(inputs, &mut function.argtypes.clone(), *argument_type),
        false => Ok(*argument_type),
    };
    function.allargtypes.iter().zip(&function.argmodes).map(resolved).collect()
}

/// The fields of a function's rows, from its composite result type or its output parameters.
fn declared_fields(
    function: &Function,
    (inputs, result): (&[u32], u32),
    env: &dyn Env,
) -> Result<Option<Vec<ResultColumn>>> {
    if result != oid::RECORD {
        let fields = types::is_complex(result).then(|| rupg_analyze::row_type_fields(env, result)).flatten();
        return Ok(fields
            .map(|all| all.into_iter().map(|(name, oid, type_mod)| ResultColumn { name, oid, type_mod }).collect()));
    }
    let outputs = resolve_parameter_types(function, inputs)?
        .into_iter()
        .enumerate()
        .filter(|(at, _)| is_output(function.argmodes[*at]));
    let fields = Vec::from_iter(outputs.enumerate().map(|(number, (at, oid))| {
        let name = function.argnames.get(at).filter(|name| !name.is_empty()).cloned();
        ResultColumn { name: name.unwrap_or_else(|| format!("column{}", number + 1)), oid, type_mod: -1 }
    }));
    Ok((fields.len() > 1 || function.kind == b'p').then_some(fields))
}

/// Fails with 42804 unless the `record` values that an SQL function returned as a single column fit its output
/// parameters or its column definition `list`. Such rows get no casts.
pub(crate) fn check_whole_rows(
    values: &[Value],
    function: &Function,
    call: (&[u32], u32),
    list: Option<&[ResultColumn]>,
    env: &dyn Env,
) -> Result<()> {
    if call.1 != oid::RECORD {
        return Ok(());
    }
    let declared = declared_fields(function, call, env)?;
    let Some(fields) = declared.as_deref().or(list) else { return Ok(()) };
    let fields =
        Vec::from_iter(fields.iter().map(|field| ResultColumn { oid: types::base(field.oid), ..field.clone() }));
    values.iter().try_for_each(|value| match value {
        Value::Record(row) => {
            column_definitions::check(&Vec::from_iter(row.types.iter().copied().map(types::base)), &fields)
        }
        _ => Ok(()),
    })
}

/// Coerces the values that an SQL function returned to its result type, or to its column definition `list`. Columns get
/// assignment casts (42P13 if there is none).
pub(crate) fn coerce_results(
    values: &mut [Value],
    function: &Function,
    call: (&[u32], u32),
    list: Option<Vec<ResultColumn>>,
    session: &(impl Env + Session),
) -> Result<()> {
    // If the function is not set-returning and its column definition list has only one column, the rupg library expects
    // that column's value instead of a row.
    let is_bare = !function.retset && list.as_ref().is_some_and(|list| list.len() == 1);
    let Some(fields) = declared_fields(function, call, session)?.or(list) else { return Ok(()) };
    let mut rows: Vec<&mut Record> = values
        .iter_mut()
        .filter_map(|value| if let Value::Record(row) = value { Some(&mut **row) } else { None })
        .collect();
    let names: Option<Arc<[String]>> =
        (call.1 == oid::RECORD).then(|| fields.iter().map(|field| field.name.clone()).collect());
    for alike in rows.chunk_by_mut(|a, b| a.types == b.types) {
        let returned = alike[0].types.clone();
        check_castable(&returned, &fields)?;
        for (at, (from, field)) in returned.into_iter().zip(&fields).enumerate() {
            if field.oid != oid::RECORD && (from != field.oid || field.type_mod >= 0) {
                let column = alike.iter_mut().filter_map(|row| row.values.get_mut(at));
                cast_values(column, from, field.oid, field.type_mod, session)?;
                alike.iter_mut().for_each(|row| row.types[at] = field.oid);
            }
        }
        alike.iter_mut().filter(|_| names.is_some()).for_each(|row| row.names.clone_from(&names));
    }
    if let (true, [Value::Record(row)]) = (is_bare, &mut *values) {
        values[0] = row.values.pop().unwrap_or(Value::Null);
    }
    Ok(())
}

fn cast_values<'v>(
    values: impl IntoIterator<Item = &'v mut Value>,
    from: u32,
    to: u32,
    type_mod: i32,
    session: &(impl Env + Session),
) -> Result<()> {
    let plan = rupg_exec::prepare(rupg_analyze::plpgsql_cast(session, (from, -1), to, type_mod)?, session)?;
    for value in values {
        let rows = plan.run_unchecked(std::slice::from_ref(value), session)?;
        *value = rows.into_iter().flatten().next().unwrap_or(Value::Null);
    }
    Ok(())
}

fn check_castable(returned: &[u32], fields: &[ResultColumn]) -> Result<()> {
    let has_no_cast = |(actual, field): (&u32, &ResultColumn)| {
        !rupg_analyze::can_coerce(&[*actual], &[field.oid], Context::Assignment)
    };
    let detail = if returned.len() != fields.len() {
        format!("Final statement returns too {} columns.", if returned.len() < fields.len() { "few" } else { "many" })
    } else if let Some(at) = returned.iter().zip(fields).position(has_no_cast) {
        let [actual, expected] = [returned[at], fields[at].oid].map(types::name);
        format!("Final statement returns {actual} instead of {expected} at column {}.", at + 1)
    } else {
        return Ok(());
    };
    let message = "return type mismatch in function declared to return record";
    Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail))
}
