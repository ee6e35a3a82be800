//! Builds a row of a system table from Rust values, in the order of the table's columns.

use pg::{Array, ArrayDim, Value};

/// A Rust value that stands for a column's value. A `u32` is an oid, and a `u8` a `"char"`.
pub(crate) trait IntoValue {
    fn into_value(self) -> Value;
}

macro_rules! into_value {
    ($($type:ty => $make:expr),*) => {
        $(impl IntoValue for $type {
            fn into_value(self) -> Value {
                $make(self)
            }
        })*
    };
}

into_value!(
    u32 => Value::Oid, u8 => Value::Char, bool => Value::Bool, i16 => Value::Int2, i32 => Value::Int4,
    f32 => Value::Float4, String => Value::Text, &String => Value::text, &str => Value::text,
    Value => std::convert::identity
);

impl<T: IntoValue> IntoValue for Option<T> {
    fn into_value(self) -> Value {
        self.map_or(Value::Null, T::into_value)
    }
}

/// Builds a `Vec<Value>` from values that implement [`IntoValue`].
macro_rules! row {
    ($($value:expr),* $(,)?) => {
        vec![$($crate::row::IntoValue::into_value($value)),*]
    };
}
pub(crate) use row;

fn with_lower_bound(items: impl IntoIterator<Item = impl IntoValue>, lower: i32) -> Array<Value> {
    let values = Vec::from_iter(items.into_iter().map(|item| Some(item.into_value())));
    Array { dims: vec![ArrayDim { len: values.len() as i32, lower }], values }
}

/// Builds an `oidvector` or an `int2vector`.
pub(crate) fn vector(items: impl IntoIterator<Item = impl IntoValue>) -> Value {
    Value::Array(Box::new(with_lower_bound(items, 0)))
}

/// Builds an array, or NULL if there are no items.
pub(crate) fn array(items: impl IntoIterator<Item = impl IntoValue>) -> Value {
    let array = with_lower_bound(items, 1);
    if array.values.is_empty() { Value::Null } else { Value::Array(Box::new(array)) }
}
