//! The helper functions that cast, compare and sort values of extension-defined types at run time. The module `lower`
//! inserts calls of them into queries. Each function works for all such types.

use std::cmp::Ordering;

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{Array, Value, oid};

use crate::{
    extensions::{NativeFunction, int_argument, text_argument},
    interrupt,
    kernel::{
        base_type::{BaseType, Cast, find_through_arrays, find_through_domains},
        below_domains, element_type, forms,
    },
    node::Expr,
    parse::parsed::not_yet,
};

/// The helper functions that implement operations on extension-defined types. The variants are in the order of
/// [`FUNCTIONS`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HelperFunction {
    /// Converts a value of an extension type to its sort key, also inside arrays and rows.
    Key,
    /// A cast from or to an extension's type. The second argument is the type modifier.
    Cast,
    /// Converts a value of an extension type to JSON, also inside arrays and rows, if the type has a cast to `json`.
    Json,
    /// Lower-cases non-ASCII letters before a case-insensitive match, because the rupg library's regular expressions
    /// ignore case only for ASCII.
    FoldWide,
    /// NULLIF, comparing its arguments by their sort keys.
    NullIf,
    /// GREATEST, comparing its arguments by their sort keys.
    Greatest,
    /// LEAST, comparing its arguments by their sort keys.
    Least,
    /// `array_remove`, or `array_replace` if there is a third argument. Elements are compared by their sort keys.
    Replace,
}

/// The symbol (`pg_proc.prosrc`) and implementation of each helper function for extension types. An extension's script
/// may declare SQL functions with these symbols too.
pub(in crate::functions::extensions) const FUNCTIONS: [(&str, NativeFunction); 18] = [
    ("sort_key", |call, arguments| argument_sort_key(call, arguments, 0)),
    ("type_cast", cast),
    ("type_json", to_json),
    ("fold_wide", fold_non_ascii),
    ("type_nullif", null_if),
    ("type_greatest", |call, arguments| greatest_or_least(call, arguments, Ordering::Greater)),
    ("type_least", |call, arguments| greatest_or_least(call, arguments, Ordering::Less)),
    ("type_replace", replace_elements),
    ("type_in", |call, arguments| forms::input(call.ret, text_argument(arguments, 0), -1, call.session)),
    ("type_out", |_, arguments| Ok(Value::text(text_argument(arguments, 0)))),
    ("type_send", |call, arguments| {
        Ok(forms::to_binary_values(argument_type(call, 0), &value_at(arguments, 0))?.into_owned())
    }),
    ("type_cmp", |call, arguments| Ok(Value::Int4(compare_arguments(call, arguments, 0, 1)? as i32))),
    ("type_eq", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_eq()))),
    ("type_ne", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_ne()))),
    ("type_lt", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_lt()))),
    ("type_le", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_le()))),
    ("type_gt", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_gt()))),
    ("type_ge", |call, arguments| Ok(Value::Bool(compare_arguments(call, arguments, 0, 1)?.is_ge()))),
];

impl HelperFunction {
    /// Returns the helper function's `pg_proc` oid, which comes from a reserved range that no real object uses.
    pub(super) fn oid(self) -> u32 {
        crate::oids::FIRST_HELPER + self as u32
    }

    /// Builds a call of this function with the result type `result_type`.
    pub(super) fn make_call(self, args: Vec<Expr>, result_type: u32) -> Expr {
        Expr::call(self.oid(), args, result_type)
    }
}

fn argument_type(call: &Call<'_>, at: usize) -> u32 {
    call.args.get(at).copied().unwrap_or_default()
}

fn value_at(arguments: &[Value], at: usize) -> Value {
    arguments.get(at).cloned().unwrap_or(Value::Null)
}

/// Returns the type by which values of the type `type_oid` are sorted: `text` for an extension-defined type, `text[]`
/// for an array of one, and otherwise `type_oid` itself.
pub(super) fn key_type(type_oid: u32) -> u32 {
    find_through_arrays(type_oid)
        .map_or(type_oid, |_| if element_type(type_oid).is_some() { oid::TEXT_ARRAY } else { oid::TEXT })
}

fn argument_sort_key(call: &Call<'_>, arguments: &[Value], at: usize) -> Result<Value> {
    let mut value = value_at(arguments, at);
    let sort_key = |base: &BaseType, text: &str| {
        interrupt::step(text.len())?;
        Ok(Some(Value::Text((base.sort_key)(text)?)))
    };
    forms::transform_each(argument_type(call, at), &mut value, &sort_key, key_type)?;
    Ok(value)
}

/// Compares two non-NULL arguments, given by their positions, by their sort keys.
fn compare_arguments(call: &Call<'_>, arguments: &[Value], left: usize, right: usize) -> Result<Ordering> {
    let left_type = key_type(argument_type(call, left));
    rupg_func::compare(
        left_type,
        &argument_sort_key(call, arguments, left)?,
        left_type,
        &argument_sort_key(call, arguments, right)?,
    )
}

/// Returns the cast from the type `from` to the type `to`, if either is an extension type that defines this cast.
pub(super) fn declared_cast(from: u32, to: u32) -> Option<&'static Cast> {
    let among = |casts: &'static [Cast], other| casts.iter().find(|(cast_type, _)| *cast_type == below_domains(other));
    find_through_domains(to)
        .and_then(|(_, base)| among(base.casts_from, from))
        .or_else(|| among(find_through_domains(from)?.1.casts_to, to))
        .or_else(|| crate::extensions::postgis::cast_between(from, to))
}

fn cast(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let from = argument_type(call, 0);
    let value = value_at(arguments, 0);
    let type_mod = int_argument(arguments, 1);
    match (declared_cast(from, call.ret), &value) {
        (Some((_, cast)), _) => forms::check_typmod(call.ret, cast(&value)?, type_mod),
        (None, Value::Text(text)) if from != call.ret => {
            let converted = crate::extensions::vector::sparse::cast(from, call.ret, text).transpose()?;
            forms::input(call.ret, converted.as_deref().unwrap_or(text), type_mod, call.session)
        }
        (None, _) => forms::check_typmod(call.ret, value, type_mod),
    }
}

/// Returns the type that a value of type `type_oid` has after [`HelperFunction::Json`]. An extension type with a cast to
/// `json` becomes `json`, and an array of it `json[]`. Other types are unchanged.
pub(super) fn json_type(type_oid: u32) -> u32 {
    let cast = find_through_arrays(type_oid).and_then(|(base, _)| declared_cast(base, oid::JSON));
    cast.map_or(type_oid, |_| if element_type(type_oid).is_some() { oid::JSON_ARRAY } else { oid::JSON })
}

fn to_json(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    with_json_casts(argument_type(call, 0), value_at(arguments, 0)).map(|(_, value)| value)
}

/// Applies the casts of extensions' types to `json` within a value of the type `type_oid`. Returns the new type and
/// value.
pub(crate) fn with_json_casts(type_oid: u32, mut value: Value) -> Result<(u32, Value)> {
    let cast = |base: &BaseType, text: &str| {
        interrupt::step(text.len())?;
        base.casts_to.iter().find(|(to, _)| *to == oid::JSON).map(|(_, cast)| cast(&Value::text(text))).transpose()
    };
    forms::transform_each(type_oid, &mut value, &cast, json_type)?;
    Ok((json_type(type_oid), value))
}

fn fold_non_ascii(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut value = value_at(arguments, 0);
    let fold = |base: &BaseType, text: &str| {
        interrupt::step(text.len())?;
        let lower = (base.sort_key)(text)?;
        let letters = text
            .chars()
            .zip(lower.chars())
            .map(|(character, lower)| if character.is_ascii() { character } else { lower });
        Ok(Some(Value::Text(letters.collect())))
    };
    forms::transform_each(argument_type(call, 0), &mut value, &fold, key_type)?;
    Ok(value)
}

fn null_if(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_equal = !arguments.iter().any(Value::is_null) && compare_arguments(call, arguments, 0, 1)?.is_eq();
    Ok(if is_equal { Value::Null } else { value_at(arguments, 0) })
}

fn greatest_or_least(call: &Call<'_>, arguments: &[Value], ordering: Ordering) -> Result<Value> {
    let mut places = (0..arguments.len()).filter(|at| !arguments[*at].is_null());
    let Some(mut best) = places.next() else { return Ok(Value::Null) };
    for at in places {
        if compare_arguments(call, arguments, at, best)? == ordering {
            best = at;
        }
    }
    Ok(value_at(arguments, best))
}

fn replace_elements(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (Value::Array(mut array), Value::Array(keys)) =
        (value_at(arguments, 0), argument_sort_key(call, arguments, 0)?)
    else {
        return Ok(Value::Null);
    };

    let needle = argument_sort_key(call, arguments, 1)?;
    let needle_type = key_type(argument_type(call, 1));
    let new = arguments.get(2).map(|new| Some(new.clone()).filter(|new| !new.is_null()));
    for (old, key) in std::mem::take(&mut array.values).into_iter().zip(keys.values) {
        let is_match = match key {
            Some(key) => !needle.is_null() && rupg_func::compare(needle_type, &key, needle_type, &needle)?.is_eq(),
            None => needle.is_null(),
        };
        match &new {
            _ if !is_match => array.values.push(old),
            Some(new) => array.values.push(new.as_ref().map(crate::functions::value::copy_of).transpose()?),
            None => {}
        }
    }

    match array.dims.as_mut_slice() {
        [_, _, ..] if new.is_none() => return Err(not_yet("array_remove of an array with several dimensions")),
        [_] if array.values.is_empty() => *array = Array::empty(),
        [only] => only.len = array.values.len().try_into().unwrap_or_default(),
        _ => {}
    }
    Ok(Value::Array(array))
}
