//! The functions that print arrays, rows and ranges.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use super::{element_type, wrong_arguments};
use crate::{
    kernel,
    text_buffer::{append, finish},
};

/// Implements `array_out` and its kin.
pub(super) fn text_form(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([type_oid], [value]) = (call.args, arguments) else { return Err(wrong_arguments()) };
    let mut text = Vec::new();
    kernel::output(*type_oid, value, call.session, &mut text)?;
    finish(text).map(Value::Text)
}

pub(super) fn array_to_string(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (array, delimiter, null_text) = match arguments {
        [Value::Null, ..] | [_, Value::Null, ..] => return Ok(Value::Null),
        [Value::Array(array), Value::Text(delimiter), rest @ ..] => (array, delimiter, rest.first()),
        _ => return Err(wrong_arguments()),
    };
    let null_text = null_text.and_then(Value::as_str);
    let type_oid = element_type(call, 0);

    let mut text = Vec::new();
    let mut separator = "";
    for element in &array.values {
        let element = element.as_ref().filter(|element| !element.is_null());
        if element.is_none() && null_text.is_none() {
            continue;
        }

        append(&mut text, std::mem::replace(&mut separator, delimiter).as_bytes())?;
        match element {
            Some(element) => kernel::output(type_oid, element, call.session, &mut text)?,
            None => append(&mut text, null_text.unwrap_or_default().as_bytes())?,
        }
    }
    finish(text).map(Value::Text)
}
