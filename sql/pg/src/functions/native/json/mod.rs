//! `json`, `jsonb` and `jsonpath`.
//!
//! A `json` value is its text. A `jsonb` value is its normalised text, such as `{"a": 1, "b": [2, 3]}`. So cloning and
//! dropping never recurse, and a document may have any depth, wherever it came from. To look into one, parse it into a
//! [`Document`], which is flat too, and walk that with [`Node::events`]. Code that recurses over a document instead must
//! bound its depth, as containment and `json_populate_record` do.
//!
//! ```text
//!   scanner, document   check a text, and find its values
//!   input, print        make values of texts, and write documents anew
//!   read, compare, edit the functions and operators
//!   path                jsonpath
//!   memory              vectors and texts that ask before they grow
//!   cost                the functions that stay rupg's: those that print SQL values, casts and hashes
//! ```

mod compare;
mod cost;
mod document;
mod edit;
mod input;
mod memory;
pub(crate) mod path;
mod print;
mod read;
mod scanner;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Session};
use rupg_types::Value;

use self::compare::order;
pub(crate) use self::{
    cost::building_cost,
    document::{Document, Event, Kind, Node, Span, unescape},
    edit::assign,
    input::{BINARY_VERSION, check_syntax, has_unique_keys, receive},
    memory::{Output, push},
    print::{normalize, parse_number},
    read::{find_path, has_keys},
};
use super::{Cost, Entry};
use crate::functions::jsonb_index::JsonbText;

const BUILDING: Cost = Cost::Estimated(|_, arguments| building_cost(arguments));

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(
        Cost::Constant,
        "json_build_array_noargs json_build_object_noargs jsonb_build_array_noargs jsonb_build_object_noargs",
    ),
    Entry::cost(Cost::Linear(2), "gin_compare_jsonb json_out json_send json_typeof jsonb_out jsonb_send"),
    Entry::cost(Cost::Linear(12), "jsonpath_out jsonpath_send"),
    Entry::cost(
        BUILDING,
        "array_to_json array_to_json_pretty json_build_array json_build_object json_object json_object_two_arg
         row_to_json row_to_json_pretty to_json to_jsonb",
    ),
    // `eval::element` compiles the calls of those that read a part. They get here only under another name.
    Entry::cost(
        Cost::Estimated(cost::parsing),
        "jsonb_array_element jsonb_array_element_text jsonb_bool jsonb_exists jsonb_extract_path jsonb_extract_path_text
         jsonb_float4 jsonb_float8 jsonb_hash jsonb_hash_extended jsonb_int2 jsonb_int4 jsonb_int8 jsonb_numeric
         jsonb_object_field jsonb_object_field_text jsonb_typeof",
    ),
    // `receive` and `functions::json_rows` have their bodies.
    Entry::cost(
        Cost::Checked,
        "json_recv jsonb_recv json_populate_record json_populate_recordset json_to_record json_to_recordset
         jsonb_populate_record jsonb_populate_record_valid jsonb_populate_recordset jsonb_to_record jsonb_to_recordset",
    ),
    Entry::cost(Cost::Estimated(cost::parsing_path), "jsonpath_recv"),
    Entry::own("json_in", input::json_in),
    Entry::own("jsonb_in", input::jsonb_in),
    Entry::own("jsonpath_in", input::jsonpath_in).costing(Cost::Estimated(cost::parsing_path)),
    Entry::own("jsonb_build_array", input::build_jsonb::<3198, 3271>).costing(BUILDING),
    Entry::own("jsonb_build_object", input::build_jsonb::<3200, 3273>).costing(BUILDING),
    Entry::own("jsonb_object", input::build_jsonb::<3202, 3263>).costing(BUILDING),
    Entry::own("jsonb_object_two_arg", input::build_jsonb::<3203, 3264>).costing(BUILDING),
    Entry::own("jsonb_pretty", print::pretty),
    Entry::own("json_strip_nulls", print::strip_nulls::<true>),
    Entry::own("jsonb_strip_nulls", print::strip_nulls::<false>),
    Entry::own("json_object_field", read::field::<false>),
    Entry::own("json_object_field_text", read::field::<true>),
    Entry::own("json_array_element", read::element::<false>),
    Entry::own("json_array_element_text", read::element::<true>),
    Entry::own("json_extract_path", read::extract_path::<false>),
    Entry::own("json_extract_path_text", read::extract_path::<true>),
    Entry::own("json_array_length jsonb_array_length", read::array_length),
    Entry::own("jsonb_exists_all", read::exists::<true>),
    Entry::own("jsonb_exists_any", read::exists::<false>),
    Entry::own_set("json_each", read::each::<true, false>),
    Entry::own_set("json_each_text", read::each::<true, true>),
    Entry::own_set("jsonb_each", read::each::<false, false>),
    Entry::own_set("jsonb_each_text", read::each::<false, true>),
    Entry::own_set("json_object_keys", read::object_keys::<true>),
    Entry::own_set("jsonb_object_keys", read::object_keys::<false>),
    Entry::own_set("json_array_elements", read::elements::<true, false>),
    Entry::own_set("json_array_elements_text", read::elements::<true, true>),
    Entry::own_set("jsonb_array_elements", read::elements::<false, false>),
    Entry::own_set("jsonb_array_elements_text", read::elements::<false, true>),
    Entry::own("jsonb_cmp", |_, pair| Ok(Value::Int4(order(pair)? as i32))),
    Entry::own("jsonb_eq", |_, pair| Ok(Value::Bool(order(pair)?.is_eq()))),
    Entry::own("jsonb_ne", |_, pair| Ok(Value::Bool(order(pair)?.is_ne()))),
    Entry::own("jsonb_lt", |_, pair| Ok(Value::Bool(order(pair)?.is_lt()))),
    Entry::own("jsonb_le", |_, pair| Ok(Value::Bool(order(pair)?.is_le()))),
    Entry::own("jsonb_gt", |_, pair| Ok(Value::Bool(order(pair)?.is_gt()))),
    Entry::own("jsonb_ge", |_, pair| Ok(Value::Bool(order(pair)?.is_ge()))),
    Entry::own("jsonb_contains", |call, arguments| search(compare::containment, call, arguments)),
    Entry::own("jsonb_contained", |call, pair| compare::containment(unindexed(pair, 1)?, pair, call.session)),
    Entry::own("jsonb_concat", edit::concatenate),
    Entry::own("jsonb_delete jsonb_delete_array", edit::delete_keys),
    Entry::own("jsonb_delete_idx", edit::delete_element),
    Entry::own("jsonb_delete_path", edit::delete_path),
    Entry::own("jsonb_insert", edit::jsonb_insert),
    Entry::own("jsonb_set", edit::jsonb_set),
    Entry::own("jsonb_set_lax", edit::jsonb_set_lax),
    Entry::own("jsonb_path_exists jsonb_path_exists_opr", |call, arguments| search(path::exists::<false>, call, arguments)),
    Entry::own("jsonb_path_exists_tz", |call, arguments| search(path::exists::<true>, call, arguments)),
    Entry::own("jsonb_path_match jsonb_path_match_opr", |call, arguments| search(path::matches::<false>, call, arguments)),
    Entry::own("jsonb_path_match_tz", |call, arguments| search(path::matches::<true>, call, arguments)),
    Entry::own_set("jsonb_path_query", path::query::<false>),
    Entry::own_set("jsonb_path_query_tz", path::query::<true>),
    Entry::own("jsonb_path_query_array", |call, arguments| search(path::query_array::<false>, call, arguments)),
    Entry::own("jsonb_path_query_array_tz", |call, arguments| search(path::query_array::<true>, call, arguments)),
    Entry::own("jsonb_path_query_first", |call, arguments| search(path::query_first::<false>, call, arguments)),
    Entry::own("jsonb_path_query_first_tz", |call, arguments| search(path::query_first::<true>, call, arguments)),
];

/// The body of a function that searches a `jsonb` value. It gets that with its index, and the other arguments.
pub(crate) type Search = fn(JsonbText<'_>, &[Value], &dyn Session) -> Result<Value>;

/// Returns the body of the function with this symbol if it is a [`Search`], and the position of the searched argument.
pub(crate) fn search_of(symbol: &str) -> Option<(Search, usize)> {
    let search: Search = match symbol {
        "jsonb_contains" | "jsonb_contained" => compare::containment,
        "jsonb_path_exists" | "jsonb_path_exists_opr" => path::exists::<false>,
        "jsonb_path_match" | "jsonb_path_match_opr" => path::matches::<false>,
        "jsonb_path_query_array" => path::query_array::<false>,
        "jsonb_path_query_first" => path::query_first::<false>,
        _ => return None,
    };
    Some((search, usize::from(symbol == "jsonb_contained")))
}

/// Runs a [`Search`] on the first argument.
fn search(body: Search, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    body(unindexed(arguments, 0)?, &arguments[1..], call.session)
}

fn unindexed(arguments: &[Value], at: usize) -> Result<JsonbText<'_>> {
    Ok(JsonbText { text: text_argument(arguments, at)?, index: None })
}

fn text_argument(arguments: &[Value], at: usize) -> Result<&str> {
    arguments.get(at).and_then(Value::as_str).ok_or_else(|| Error::internal("an argument is no text"))
}

/// Returns the elements of an argument of the type `text[]`.
fn array_argument(arguments: &[Value], at: usize) -> Result<impl ExactSizeIterator<Item = Option<&str>>> {
    let Some(Value::Array(array)) = arguments.get(at) else { return Err(Error::internal("an argument is no array")) };
    Ok(array.values.iter().map(|element| element.as_ref()?.as_str()))
}

fn invalid_error(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
