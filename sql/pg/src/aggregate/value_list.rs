//! Collects values of any type into an `anyarray`, as the system tables of statistics list them.

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Array, Value};

use crate::{
    Runtime, SessionSnapshot,
    extensions::base_type::runtime::with_json_casts,
    oids::FIRST_USER,
    values::{any_array, io::append_json},
};

/// Returns the `anyarray` with these values of the type `type_oid`, or NULL if there are none. Arrays, and the values
/// of a user's type, are listed by their texts and their JSON forms under the settings `session_snapshot`.
pub fn value_list(type_oid: u32, values: Vec<Value>, session_snapshot: &SessionSnapshot) -> Result<Value> {
    if values.is_empty() {
        return Ok(Value::Null);
    }

    let array = |values: Vec<Value>| Value::Array(Box::new(Array::one(values.into_iter().map(Some).collect())));
    let array_type =
        builtin::type_by_oid(type_oid).map(|row| row.array).filter(|array| (1..FIRST_USER).contains(array));
    if let Some(array_type) = array_type {
        return Ok(any_array::wrap(array_type, array(values)));
    }

    let runtime = Runtime::for_type(session_snapshot, type_oid);
    let mut texts = Vec::new();
    let mut documents = Vec::new();
    for value in values {
        texts.push(Value::Text(runtime.output(type_oid, &value)?));

        let (cast_type, value) = with_json_casts(type_oid, value)?;
        let mut json = String::new();
        append_json(cast_type, &value, false, &runtime, &mut json)?;
        documents.push(Value::Text(json));
    }

    Ok(any_array::wrap_text_and_json(array(texts), array(documents)))
}
