//! The size of a value's text form.
//!
//! It does not follow from the size of the value. Each level of rows, arrays and ranges doubles the quotes of the level
//! below it, and a `numeric` of one digit can print a hundred thousand zeros.

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{QueryItem, Range, Value};

use super::{element_type, wrong_arguments};
use crate::{eval::value_bytes, interrupt, native::Estimate};

/// The most that a date, an interval, an address or the like prints.
const FIXED_VALUE_BYTES: usize = 80;
/// The most that the bounds of an array print.
const BOUNDS_BYTES: usize = 160;

/// An upper bound for a text form.
#[derive(Clone, Copy)]
struct TextSize {
    bytes: f64,
    /// The quotation marks and backslashes among the bytes.
    quotes: f64,
}

impl TextSize {
    fn new(bytes: usize, quotes: usize) -> Self {
        TextSize { bytes: bytes as f64, quotes: quotes as f64 }
    }

    fn of(value: &Value) -> Self {
        match value {
            Value::Null | Value::Bool(_) | Value::Int2(_) | Value::Int4(_) => TextSize::new(11, 0),
            Value::Int8(_) | Value::Float4(_) | Value::Float8(_) => TextSize::new(27, 0),
            Value::Numeric(number) => {
                TextSize::new(4 * number.weight().max(0) as usize + usize::from(number.dscale()) + 9, 0)
            }
            Value::Text(text) => TextSize::new(text.len(), text.matches('"').count() + text.matches('\\').count()),
            // This covers the escape format, and the geometric types.
            Value::Bytea(bytes) => TextSize::new(4 * bytes.len() + 2, bytes.len() + 1),
            Value::Array(array) => {
                let elements =
                    array.values.iter().map(|element| TextSize::of(element.as_ref().unwrap_or(&Value::Null)));
                let braces = 2 * array.dims.len().saturating_sub(1) * array.values.len();
                TextSize::list(BOUNDS_BYTES + braces, elements)
            }
            Value::Record(row) => TextSize::list(2, row.values.iter().map(TextSize::of)),
            Value::Range(range) => TextSize::of_range(range),
            Value::Multirange(ranges) => {
                ranges.iter().map(TextSize::of_range).fold(TextSize::new(2, 0), TextSize::plus)
            }
            Value::TsVector(lexemes) => {
                let words = lexemes.iter().map(|lexeme| TextSize::of_word(&lexeme.word, 7 * lexeme.positions.len()));
                words.fold(TextSize::new(0, 0), TextSize::plus)
            }
            Value::TsQuery(items) => {
                let size = |item: &QueryItem| match item {
                    QueryItem::Operand { word, .. } => TextSize::of_word(word, 6),
                    QueryItem::Operator { .. } => TextSize::new(16, 0),
                };
                items.iter().map(size).fold(TextSize::new(0, 0), TextSize::plus)
            }
            Value::JsonPath(path) => {
                let mut text = Vec::new();
                rupg_types::jsonpath_deparse(path, &mut text);
                TextSize::new(text.len(), text.len())
            }
            // The label of an enum may consist of quotes.
            Value::Oid(_) => TextSize::new(FIXED_VALUE_BYTES, rupg_types::NAME_MAX_BYTES),
            _ => TextSize::new(FIXED_VALUE_BYTES, 1),
        }
    }

    fn of_range(range: &Range) -> Self {
        TextSize::list(3, [&range.lower, &range.upper].into_iter().map(TextSize::of))
    }

    /// Returns the size of a word of text search, with `suffix_bytes` of positions and weights.
    fn of_word(word: &str, suffix_bytes: usize) -> Self {
        TextSize::new(2 * word.len() + suffix_bytes + 4, 2 * word.len())
    }

    /// Returns the size of a list whose items are quoted, and followed by a delimiter.
    fn list(bracket_bytes: usize, items: impl Iterator<Item = TextSize>) -> Self {
        let quoted =
            |item: TextSize| TextSize { bytes: item.bytes + item.quotes + 3.0, quotes: 2.0 * item.quotes + 2.0 };
        items.map(quoted).fold(TextSize::new(bracket_bytes, 0), TextSize::plus)
    }

    fn plus(self, other: TextSize) -> Self {
        TextSize { bytes: self.bytes + other.bytes, quotes: self.quotes + other.quotes }
    }
}

/// Returns what it costs to print a value of any type.
pub(crate) fn text_cost(value: &Value) -> Estimate {
    /// A text that is longer than so many times the value counts as work beyond the value's size.
    const PROPORTIONAL_FACTOR: f64 = 8.0;
    /// A field is printed into one growing buffer, and quoted into another.
    const BUFFERS: f64 = 3.0;

    let bytes = TextSize::of(value).bytes;
    let excess = bytes - PROPORTIONAL_FACTOR * value_bytes(value) as f64;
    Estimate { steps: excess.max(0.0), bytes: BUFFERS * bytes }
}

pub(super) fn array_to_string(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (array, delimiter, null_text) = match arguments {
        [Value::Null, ..] | [_, Value::Null, ..] => return Ok(Value::Null),
        [Value::Array(array), Value::Text(delimiter), rest @ ..] => (array, delimiter, rest.first()),
        _ => return Err(wrong_arguments()),
    };
    let null_text = null_text.filter(|text| !text.is_null());
    let type_oid = element_type(call, 0);

    let mut text = Vec::new();
    let mut printed = Vec::new();
    let mut separator = "";
    for element in &array.values {
        let Some(element) = element.as_ref().filter(|element| !element.is_null()).or(null_text) else { continue };
        let item = match element {
            Value::Text(item) if type_oid != rupg_types::oid::XML => item.as_bytes(),
            _ => {
                text_cost(element).admit()?;
                printed.clear();
                rupg_func::output(type_oid, element, call.session, &mut printed)?;
                &printed[..]
            }
        };

        let length = text.len() + separator.len() + item.len();
        interrupt::allocate(if length > text.capacity() { 2 * length } else { 16 + length - text.len() })?;
        text.extend_from_slice(separator.as_bytes());
        text.extend_from_slice(item);
        separator = delimiter;
    }
    String::from_utf8(text).map(Value::Text).map_err(|_| Error::internal("an output is not UTF-8"))
}
