//! Values of the type `anyarray`, which `pg_statistic` has. rupg's arrays do not know the type of their elements, so
//! such a value is a row whose only field is the array with its real type.
//!
//! An array of arrays has no such type, and a statement may not know a user's type. So for those elements, the row has
//! two fields: their texts as a `text[]`, and their JSON forms as a `json[]`.

use std::borrow::Cow;

use rupg_types::{Record, Value, oid};

/// Returns the `anyarray` that holds an `array` of the type `type_oid`.
pub(crate) fn wrap(type_oid: u32, array: Value) -> Value {
    Value::Record(Box::new(Record::new(vec![type_oid], vec![array])))
}

/// Returns the `anyarray` whose elements have these texts and these JSON forms.
pub(crate) fn wrap_text_and_json(texts: Value, documents: Value) -> Value {
    Value::Record(Box::new(Record::new(vec![oid::TEXT_ARRAY, oid::JSON_ARRAY], vec![texts, documents])))
}

/// Returns whether a value of the type `type_oid` is or contains a result of [`wrap_text_and_json`].
fn has_text_and_json(type_oid: u32, value: &Value) -> bool {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY => row.values.len() > 1,
        Value::Record(row) => {
            row.types.iter().zip(&row.values).any(|(field_type, field)| has_text_and_json(*field_type, field))
        }
        Value::Array(array) => {
            let mut rows = array.values.iter().flatten().take_while(|item| matches!(item, Value::Record(_)));
            rows.any(|row| has_text_and_json(oid::RECORD, row))
        }
        _ => false,
    }
}

fn drop_texts(type_oid: u32, value: &mut Value) {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY && row.values.len() > 1 => {
            row.types.remove(0);
            row.values.remove(0);
        }
        Value::Record(row) => {
            row.types.iter().zip(&mut row.values).for_each(|(field_type, field)| drop_texts(*field_type, field))
        }
        Value::Array(array) => array.values.iter_mut().flatten().for_each(|item| drop_texts(oid::RECORD, item)),
        _ => {}
    }
}

/// Returns a value in which each result of [`wrap_text_and_json`] holds only its JSON forms.
pub(crate) fn keep_json_forms(type_oid: u32, value: &Value) -> Cow<'_, Value> {
    let mut value = Cow::Borrowed(value);
    if has_text_and_json(type_oid, &value) {
        drop_texts(type_oid, value.to_mut());
    }
    value
}

/// Applies [`keep_json_forms`] to the arguments of a function, if the type of its `result` is `json` or `jsonb`.
pub(crate) fn json_arguments<'a>(result: u32, types: &[u32], arguments: &'a [Value]) -> Cow<'a, [Value]> {
    let typed = || types.iter().zip(arguments);
    if matches!(result, oid::JSON | oid::JSONB)
        && typed().any(|(value_type, value)| has_text_and_json(*value_type, value))
    {
        return Cow::Owned(
            typed().map(|(value_type, value)| keep_json_forms(*value_type, value).into_owned()).collect(),
        );
    }
    Cow::Borrowed(arguments)
}

/// Returns the array in an `anyarray`, with its real type. Returns any other value as it is.
pub(crate) fn inner_array(type_oid: u32, value: &Value) -> (u32, &Value) {
    match value {
        Value::Record(row) if type_oid == oid::ANYARRAY => row.types.first().copied().zip(row.values.first()),
        _ => None,
    }
    .unwrap_or((type_oid, value))
}
