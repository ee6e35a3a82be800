//! PostgreSQL's built-in trigger functions (manual, 9.28).

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Value, oid};

pub use crate::functions::trigger_call::{SystemColumns, TriggerCall};
use crate::{Runtime, functions::compat::kernels::call_builtin, interrupt, parse::parsed::not_yet};

/// The `pg_proc.oid` of built-in trigger functions, and of functions that they call.
const SUPPRESS_REDUNDANT_UPDATES: u32 = 1291;
const TO_TSVECTOR: u32 = 3745;
const TSVECTOR_UPDATE: u32 = 3752;
const TSVECTOR_UPDATE_COLUMN: u32 = 3753;

/// Runs a built-in trigger function. Returns the row to write, or `None` to skip it. Fails with 39P01 if the trigger is
/// of the wrong kind for the function, and with 0A000 for an unsupported function.
pub fn call(session: &Runtime<'_>, call: TriggerCall<'_>) -> Result<Option<Vec<Value>>> {
    match (call.trigger.function, call.when, &call.old, &call.new) {
        (SUPPRESS_REDUNDANT_UPDATES, "BEFORE", Some(old), Some(new)) => {
            // Compare the representations, because equal values may differ in form: 1.0 and 1.00.
            Ok((format!("{old:?}") != format!("{new:?}")).then(|| new.clone()))
        }
        (TSVECTOR_UPDATE | TSVECTOR_UPDATE_COLUMN, "BEFORE", _, Some(new)) => {
            update_tsvector(session, &call, new.clone()).map(Some)
        }
        (SUPPRESS_REDUNDANT_UPDATES | TSVECTOR_UPDATE | TSVECTOR_UPDATE_COLUMN, ..) => {
            let message = format!(
                "the function of trigger \"{}\" cannot fire {} {} FOR EACH {}",
                call.trigger.name, call.when, call.op, call.level
            );
            Err(Error::new(SqlState::parse("39P01").unwrap_or(SqlState::INTERNAL_ERROR), message))
        }
        _ => Err(not_yet("a trigger function in another language than PL/pgSQL")),
    }
}

/// Implements `tsvector_update_trigger`: returns the row with its `tsvector` column recomputed. The trigger's arguments
/// name that column, the text search configuration (or a column holding it), and the source text columns.
fn update_tsvector(session: &Runtime<'_>, call: &TriggerCall<'_>, mut row: Vec<Value>) -> Result<Vec<Value>> {
    let [vector, configuration, texts @ ..] = call.trigger.arguments.as_slice() else {
        let message = "tsvector_update_trigger needs a tsvector column, a configuration and text columns";
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    };

    let columns = &call.table.columns;
    let position = |name: &str, types: &[u32], kind: &str| match columns.iter().position(|column| column.name == name) {
        Some(at) if types.contains(&columns[at].ty) => Ok(at),
        Some(_) => Err(pg_error!(DATATYPE_MISMATCH, "column \"{name}\" is not of {kind} type")),
        None => Err(pg_error!(UNDEFINED_COLUMN, "column \"{name}\" does not exist")),
    };

    let language = match call.trigger.function {
        TSVECTOR_UPDATE => session.input(oid::REGCONFIG, configuration, -1)?,
        _ => row[position(configuration, &[oid::REGCONFIG], "regconfig")?].clone(),
    };
    if language.is_null() {
        pg_bail!(NULL_VALUE_NOT_ALLOWED, "configuration column \"{configuration}\" must not be null");
    }

    let mut document = String::new();
    for name in texts {
        if let Value::Text(text) = &row[position(name, &[oid::TEXT, oid::VARCHAR], "a character")?] {
            interrupt::allocate(2 * (document.len() + text.len()))?;
            document.extend([text, " "]);
        }
    }

    let args = &[oid::REGCONFIG, oid::TEXT];
    let of_kernel = rupg_func::Call { session, args, ret: oid::TSVECTOR, variadic: false, want: None };
    row[position(vector, &[oid::TSVECTOR], "tsvector")?] =
        call_builtin(TO_TSVECTOR, &of_kernel, &[language, Value::Text(document)])?;
    Ok(row)
}
