//! The text and binary forms of values that are, or contain, names of objects or values of extensions' types.

use std::borrow::Cow;

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::{Array, Recv, Value, oid};

use super::{
    FIRST_OTHER_TYPE,
    base_type::{BaseType, find_by_oid, find_through_arrays, find_through_domains},
    element_type, input_values, names,
    types::register_type,
};
use crate::{
    catalog,
    functions::native::system::{name_cost, type_io},
    interrupt,
};

/// Transforms one value of an extension-defined type, given as its output text. `None` leaves the value unchanged.
pub(crate) type ValueTransform<'a> = &'a dyn Fn(&BaseType, &str) -> Result<Option<Value>>;

/// Applies `change` to each value of an extension-defined type inside `value`, including array elements and row fields.
/// A row also records its fields' types, and each of those is replaced with `field(type)`.
pub(crate) fn transform_each(
    type_oid: u32,
    value: &mut Value,
    change: ValueTransform<'_>,
    field: fn(u32) -> u32,
) -> Result<()> {
    match value {
        Value::Text(text) => {
            if let Some((_, base)) = find_through_domains(type_oid)
                && let Some(new) = change(base, text)?
            {
                *value = new;
            }
        }
        Value::Array(array) => {
            let element_type = element_type(type_oid).unwrap_or_default();
            array
                .values
                .iter_mut()
                .flatten()
                .try_for_each(|value| transform_each(element_type, value, change, field))?;
        }
        Value::Record(record) => {
            for (field_type, value) in record.types.iter_mut().zip(&mut record.values) {
                transform_each(*field_type, value, change, field)?;
                *field_type = field(*field_type);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Checks a value, or an array of values, against a type modifier.
pub(crate) fn check_typmod(type_oid: u32, mut value: Value, type_mod: i32) -> Result<Value> {
    let check = |base: &BaseType, text: &str| match &base.modifier {
        Some(modifier) if type_mod >= 0 => (modifier.fit)(text, type_mod).map(|new| new.map(Value::Text)),
        _ => Ok(None),
    };
    transform_each(type_oid, &mut value, &check, |field_type| field_type)?;
    Ok(value)
}

/// Parses the text form of a value of any type. The constraints of domains are not checked. Fails like the type's
/// input function, and like [`Cost::admit`](crate::functions::native::Cost::admit).
pub(crate) fn input(type_oid: u32, text: &str, type_mod: i32, session: &dyn Session) -> Result<Value> {
    let (base_oid, type_mod) =
        if type_oid < FIRST_OTHER_TYPE { (type_oid, type_mod) } else { catalog::base_type(type_oid, type_mod) };
    if let Some(kind) = names::kind_of(base_oid) {
        name_cost(text.len()).admit()?;
        return names::input(kind, text, session);
    }
    if let Some(base) = find_by_oid(base_oid) {
        interrupt::allocate(type_io::EXTENSION_FACTOR * text.len())?;
        return check_typmod(base_oid, Value::Text((base.input)(text)?), type_mod);
    }

    register_type(type_oid);
    if let Some(value) = crate::functions::native::arrays::input(base_oid, text, type_mod, session)? {
        return Ok(value);
    }
    let value = type_io::input(base_oid, text, type_mod, session)?;
    input_values::validate_parsed(base_oid, text, value)
}

fn array_of<T>(array: Array<T>, read: impl Fn(T) -> Result<Value>) -> Result<Value> {
    let values = array.values.into_iter().map(|item| item.map(&read).transpose()).collect::<Result<_>>()?;
    Ok(Value::Array(Box::new(Array { dims: array.dims, values })))
}

/// Decodes the binary format of an extension-defined type or its array type. `None` for any other type.
pub(crate) fn receive(type_oid: u32, type_mod: i32, bytes: &[u8]) -> Option<Result<Value>> {
    let (_, base) = find_through_arrays(type_oid)?;
    let one = |bytes: &[u8]| decode_exactly(bytes, |bytes| (base.receive)(bytes).map(Value::Text));
    let value = match element_type(type_oid) {
        None => one(bytes),
        Some(element) => decode_exactly(bytes, |bytes| {
            array_of(rupg_types::array_recv(bytes, element, |item| Ok(item.rest()))?, one)
        }),
    };
    Some(value.and_then(|value| check_typmod(type_oid, value, type_mod)))
}

/// Decodes one value from `bytes` with `read`. Fails with 22P03 if any bytes are left over.
fn decode_exactly(bytes: &[u8], read: impl FnOnce(&mut Recv<'_>) -> Result<Value>) -> Result<Value> {
    let mut bytes = Recv::new(bytes);
    let value = read(&mut bytes)?;
    match bytes.remaining() {
        0 => Ok(value),
        _ => Err(pg_error!(INVALID_BINARY_REPRESENTATION, "incorrect binary data format")),
    }
}

/// Replaces each nested value of an extension-defined type with its binary format, which the rupg library then sends
/// unchanged.
pub(crate) fn to_binary_values(type_oid: u32, value: &Value) -> Result<Cow<'_, Value>> {
    if type_oid < FIRST_OTHER_TYPE && !matches!(type_oid, oid::RECORD | oid::RECORD_ARRAY) {
        return Ok(Cow::Borrowed(value));
    }
    let mut value = value.clone();
    transform_each(type_oid, &mut value, &|base, text| Ok(Some(Value::Bytea((base.send)(text)?))), |field_type| {
        field_type
    })?;
    Ok(Cow::Owned(value))
}
